#include "migration/layout.h"

#include "common/text.h"

#include <stdio.h>
#include <xxhash.h>

enum { FIELD_ID, FIELD_ADDRESS, FIELD_EPOCH = 6, FIELDS_BEFORE_SLOTS = 8 };

/* Removes and returns the text before the first separator, or all text if there is no separator. */
static cake_slice_t take_until(cake_slice_t *text, char separator)
{
    const char *start = text->data, *found = memchr(start, separator, text->len);
    const size_t len = found == NULL ? text->len : (size_t)(found - start), taken = len + (found != NULL);
    *text = (cake_slice_t){start + taken, text->len - taken};
    return (cake_slice_t){start, len};
}

static bool read_below(cake_slice_t text, int64_t limit, int64_t *out)
{
    return read_integer(text.data, text.len, out) && *out >= 0 && *out < limit;
}

/* An IPv6 address has no brackets here. A node that has never met another node does not know its own IP address. */
static bool parse_address(cake_slice_t text, const redis_address_t *asked, layout_node_t *out)
{
    cake_slice_t ports = take_until(&text, ',');
    const cake_slice_t name = take_until(&text, ','), endpoint = take_until(&ports, '@');
    const char *start = endpoint.data, *colon = memrchr(start, ':', endpoint.len);
    int64_t port = 0;
    if (colon == NULL)
        return false;
    cake_slice_t host = {start, (size_t)(colon - start)};
    if (!read_below((cake_slice_t){colon + 1, endpoint.len - host.len - 1}, UINT16_MAX + 1, &port))
        return false;
    if (asked->uses_tls && name.len > 0)
        host = name;
    else if (host.len == 0)
        host = cake_slice_str(asked->host);
    out->port = (uint16_t)port;
    return host.len < sizeof(out->host) &&
           snprintf(out->host, sizeof(out->host), "%.*s", (int)host.len, (const char *)host.data) > 0;
}

static bool parse_range(cake_slice_t text, layout_t *layout)
{
    const cake_slice_t start = take_until(&text, '-');
    int64_t first = 0, last = 0;
    if (!read_below(start, LAYOUT_SLOTS, &first) || !read_below(text.len > 0 ? text : start, LAYOUT_SLOTS, &last))
        return false;
    for (int64_t slot = first; slot <= last; slot++) {
        if (layout->owners[slot] != UINT8_MAX)
            return false;
        layout->owners[slot] = (uint8_t)layout->primary_count;
        layout->owned_slots++;
    }
    return first <= last;
}

static bool parse_line(cake_slice_t line, const redis_address_t *asked, layout_t *layout)
{
    layout_node_t *node = &layout->nodes[layout->node_count++];
    cake_slice_t fields[FIELDS_BEFORE_SLOTS];
    for (size_t i = 0; i < FIELDS_BEFORE_SLOTS; i++)
        if ((fields[i] = take_until(&line, ' ')).len == 0)
            return false;
    uint64_t hash = XXH64(fields[FIELD_ID].data, fields[FIELD_ID].len, 0);
    hash = XXH64(fields[FIELD_EPOCH].data, fields[FIELD_EPOCH].len, hash);
    node->has_slots = false;
    for (cake_slice_t range; (range = take_until(&line, ' ')).len > 0;) {
        if (*(const char *)range.data == '[') {
            layout->has_open_slot = true;
            continue;
        }
        if (!parse_range(range, layout))
            return false;
        hash = XXH64(range.data, range.len, hash);
        node->has_slots = true;
    }
    layout->digest += node->has_slots ? hash : 0;
    layout->primary_count += node->has_slots;
    return parse_address(fields[FIELD_ADDRESS], asked, node);
}

bool layout_parse(const char *text, const redis_address_t *asked, layout_t *out, problem_t *problem)
{
    out->node_count = out->primary_count = out->digest = out->owned_slots = 0;
    out->has_open_slot = false;
    memset(out->owners, UINT8_MAX, sizeof(out->owners));
    for (cake_slice_t rest = cake_slice_str(text); rest.len > 0;) {
        const cake_slice_t line = take_until(&rest, '\n');
        const bool is_full = out->node_count == LAYOUT_NODES_MAX;
        if (!is_full && !parse_line(line, asked, out))
            return problem_set(problem, PROBLEM_FATAL,
                               "the source %s has an invalid line in its reply to CLUSTER NODES: %s; check that the "
                               "source is a node of a Redis Cluster, and not a proxy",
                               asked->name, QUOTED(line));
        if (is_full || out->primary_count > PRIMARIES_MAX)
            return problem_set(problem, PROBLEM_FATAL,
                               "the cluster of %s has more than %u primaries or %u nodes; stop the writes, and load "
                               "the RDB file of each primary with \"datacake import\"",
                               asked->name, PRIMARIES_MAX, LAYOUT_NODES_MAX);
    }
    return true;
}
