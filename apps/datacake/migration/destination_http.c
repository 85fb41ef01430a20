/* destination_http.c writes batches to a keyspace, as the lines of a bulk write, or to registers, one at a time. A
 * document, a counter and each type of collection have separate names, so each type is probed in its own listing. */
#include "migration/destination.h"

#include "client/ask.h"
#include "client/query.h"
#include "common/lines.h"
#include "common/phrase.h"
#include "migration/register_copy.h"
#include "redis_client/problem.h"

#include <stdlib.h>

#define LISTED_MAX  4000u
#define PADDING_MAX 400u /* A longer cursor could exceed the limit of a collection's key. */

typedef struct {
    destination_t base;
    client_t *client;
    const char *keyspace;
    bool has_registers;
    text_t path, body;
    uint64_t value_max; /* The value is 0 until the first check. */
} keyspace_t;

static line_kind_t kind_of(const batch_key_t *key)
{
    static const line_kind_t kinds[] = {[CAKE_RDB_STRING] = LINE_DOCUMENT,
                                        [CAKE_RDB_LIST] = LINE_ITEM,
                                        [CAKE_RDB_SET] = LINE_MEMBER,
                                        [CAKE_RDB_ZSET] = LINE_SCORED,
                                        [CAKE_RDB_HASH] = LINE_FIELD};
    return key->is_counter ? LINE_COUNTER : kinds[key->type];
}

static void begin_path(keyspace_t *keyspace, line_kind_t kind)
{
    static const char *const roots[LINE_KINDS] = {
        [LINE_DOCUMENT] = "kv",   [LINE_FIELD] = "maps",       [LINE_MEMBER] = "sets",
        [LINE_SCORED] = "sorted", [LINE_COUNTER] = "counters", [LINE_ITEM] = "lists"};
    text_clear(&keyspace->path);
    text_printf(&keyspace->path, "/%s/", keyspace->has_registers ? "registers" : roots[kind]);
    percent_encode(&keyspace->path, keyspace->keyspace, strlen(keyspace->keyspace));
}

/* Call response_free in any case. */
static int request(keyspace_t *keyspace, const char *method, const text_t *body, response_t *response)
{
    *response = (response_t){0};
    if (keyspace->path.failed || body->failed)
        return fail(keyspace->base.args, EXIT_OTHER, "out of memory");
    const int err =
        client_request(keyspace->client, method, keyspace->path.data, body->data, body->len, NULL, NULL, response);
    return err == 0 && response->status == 200 ? 0 : client_fail(keyspace->base.args, keyspace->client, err, response);
}

static int add_element(destination_t *destination, bool is_first, const cake_rdb_element_t *element)
{
    key_batch_t *batch = &destination->batch;
    batch_key_t *key = &batch->keys[batch->count - 1];
    line_t line = {.kind = kind_of(key),
                   .key = batch_name(batch, batch->count - 1),
                   .name = element->name,
                   .value = element->value,
                   .score = element->score,
                   .expires_ms = element->expires_ms};
    (void)is_first;
    key->largest_len = element->value.len > key->largest_len ? element->value.len : key->largest_len;
    if (key->is_counter)
        (void)read_integer(element->value.data, element->value.len, &line.number);
    if (((keyspace_t *)destination)->has_registers)
        text_append(&batch->values, element->value.data, element->value.len);
    else if (line.kind == LINE_DOCUMENT)
        line_write(&batch->values, line.key, &line.value, 0, key->expires_ms);
    else
        line_write_element(&batch->values, &line, 0);
    return 0;
}

/* ---- Probing ----------------------------------------------------------------------------------------------------- */

/* Adds a cursor that is just below the key. */
static void add_cursor_before(text_t *path, cake_slice_t key)
{
    if (key.len == 0)
        return;
    const uint8_t last = ((const uint8_t *)key.data)[key.len - 1], below[] = {(uint8_t)(last - 1), 0xff};
    if (key.len > 1 || last != 0)
        text_add(path, "&after=");
    percent_encode(path, key.data, key.len - 1);
    percent_encode(path, below, last == 0 ? 0 : key.len < PADDING_MAX ? 2 : 1);
}

static int request_listing(keyspace_t *keyspace, size_t next, cake_slice_t listed, size_t limit, response_t *response)
{
    const key_batch_t *batch = &keyspace->base.batch;
    const cake_slice_t last = batch_name(batch, batch->count - 1);
    const line_kind_t kind = kind_of(&batch->keys[0]);
    begin_path(keyspace, kind);
    text_printf(&keyspace->path, "?limit=%zu%s", limit, keyspace->has_registers ? "" : "&consistency=quorum");
    if (!keyspace->has_registers && kind == LINE_DOCUMENT && last.len > 0 && *(const uint8_t *)last.data == 0xff)
        text_add(&keyspace->path, "&export=1");
    if (listed.len > 0) {
        text_add(&keyspace->path, "&after=");
        percent_encode(&keyspace->path, listed.data, listed.len);
    } else {
        add_cursor_before(&keyspace->path, batch_name(batch, next));
    }
    return request(keyspace, "GET", &TEXT_INIT(0), response);
}

/* Advances *next over the keys of the batch up to the last listed key, which `last` receives. */
static int merge_listing(keyspace_t *keyspace, const text_t *listing, size_t *next, size_t *count, text_t *last)
{
    key_batch_t *batch = &keyspace->base.batch;
    int err = 0;
    for (size_t at = 0, len; err == 0 && at < listing->len; at += len + 1) {
        line_t line = {0};
        len = strcspn(listing->data + at, "\n");
        if (len > 0 && (err = line_parse_key(&line, listing->data + at, len)) == 0) {
            for (int order; *next < batch->count && (order = key_compare(batch_name(batch, *next), line.key)) <= 0;)
                batch->keys[(*next)++].exists = order == 0;
            text_clear(last);
            text_append(last, line.key.data, line.key.len);
            ++*count;
        }
        line_free(&line);
    }
    err = last->failed ? CAKE_ENOMEM : err;
    return err == 0 ? 0 : fail(keyspace->base.args, EXIT_OTHER, "cannot read a listing: %s", cake_strerror(err));
}

/* The listing jumps to the next key of the batch, so it reads little of a keyspace that is much larger. If a page has
 * ended before that key, the next page continues it instead. */
static int probe_batch(destination_t *destination)
{
    keyspace_t *keyspace = (keyspace_t *)destination;
    text_t last = TEXT_INIT(0);
    size_t limit = destination->batch.count;
    int status = 0;
    for (size_t next = 0; status == 0 && next < destination->batch.count;) {
        const size_t first = next;
        size_t count = 0;
        response_t response;
        status = request_listing(keyspace, next, (cake_slice_t){last.data, last.len}, limit, &response);
        status = status != 0 ? status : merge_listing(keyspace, &response.body, &next, &count, &last);
        response_free(&response);
        if (count < limit)
            break;
        if (next > first)
            text_clear(&last);
        limit = LISTED_MAX;
    }
    text_free(&last);
    return status;
}

/* ---- Checking ---------------------------------------------------------------------------------------------------- */

static int read_value_limit(keyspace_t *keyspace)
{
    json_t *root;
    uint64_t mib = 0;
    const int status = fetch_json(keyspace->base.args, "GET", "/cluster/settings", &root);
    (void)cake__flag_read_number("-mib", text_of(query_find_setting(root, "max-value-mib"), "value"), 1, UINT32_MAX,
                                 &mib);
    json_decref(root);
    keyspace->value_max = mib << 20;
    return status != 0 || mib != 0 ? status
                                   : fail(keyspace->base.args, EXIT_OTHER, "the node has not reported max-value-mib");
}

/* Every node accepts a value of 1 MiB. A rejected element would leave its collection cleared. */
static int check_lines(destination_t *destination)
{
    keyspace_t *keyspace = (keyspace_t *)destination;
    const key_batch_t *batch = &destination->batch;
    for (size_t i = 0; i < batch->count; i++) {
        const batch_key_t *key = &batch->keys[i];
        if (key->largest_len <= 1u << 20 || !destination_writes(destination, i))
            continue;
        const int status = keyspace->value_max == 0 ? read_value_limit(keyspace) : 0;
        if (status != 0)
            return status;
        if (key->largest_len > keyspace->value_max)
            return fail(destination->args, EXIT_OTHER,
                        "key %s has a value of %zu bytes, but the node accepts at most %llu; raise that limit with "
                        "datacake config set max-value-mib N",
                        QUOTED(batch_name(batch, i)), key->largest_len, (unsigned long long)keyspace->value_max);
    }
    return 0;
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

static cake_slice_t value_of(const key_batch_t *batch, size_t index)
{
    const size_t start = batch->keys[index].value_at;
    const size_t end = index + 1 < batch->count ? batch->keys[index + 1].value_at : batch->values.len;
    return (cake_slice_t){start == end ? "" : batch->values.data + start, end - start};
}

static int write_registers(destination_t *destination)
{
    keyspace_t *keyspace = (keyspace_t *)destination;
    const key_batch_t *batch = &destination->batch;
    int status = 0;
    for (size_t i = 0; status == 0 && i < batch->count; i++) {
        const register_copy_t copy = {keyspace->keyspace, batch_name(batch, i), value_of(batch, i),
                                      batch->keys[i].expires_ms};
        if (destination_writes(destination, i))
            status = register_copy_put(destination->args, keyspace->client, &copy, destination->replaces);
        destination->overtaken += status == EXIT_CONFLICT;
        status = status == EXIT_CONFLICT ? 0 : status;
    }
    return status;
}

static bool needs_clearing(const keyspace_t *keyspace, size_t index)
{
    const batch_key_t *key = &keyspace->base.batch.keys[index];
    return key->exists && keyspace->base.replaces && key->type != CAKE_RDB_STRING;
}

static int clear_collection(keyspace_t *keyspace, line_kind_t kind, cake_slice_t name)
{
    response_t response;
    begin_path(keyspace, kind);
    text_add(&keyspace->path, "/");
    percent_encode(&keyspace->path, name.data, name.len);
    const int status = request(keyspace, "DELETE", &TEXT_INIT(0), &response);
    response_free(&response);
    return status;
}

static int send_lines(keyspace_t *keyspace)
{
    response_t response;
    const char *as_of = keyspace->base.as_of;
    begin_path(keyspace, LINE_DOCUMENT);
    if (*as_of != 0) {
        text_add(&keyspace->path, "?as_of=");
        percent_encode(&keyspace->path, as_of, strlen(as_of));
    }
    client_set_headers(keyspace->client, "Content-Type: application/x-ndjson\r\n");
    int status = request(keyspace, "POST", &keyspace->body, &response);
    client_set_headers(keyspace->client, NULL);
    json_t *root = status != 0 ? NULL : json_loadb(response.body.data, response.body.len, 0, NULL);
    const json_t *error = json_array_get(json_object_get(root, "errors"), 0);
    if (error != NULL) {
        const char *line = keyspace->body.data;
        for (long long number = number_of(error, "line"); number > 1 && strchr(line, '\n') != NULL; number--)
            line = strchr(line, '\n') + 1;
        const size_t len = strcspn(line, "\n");
        status = fail(keyspace->base.args, EXIT_OTHER, "the node has rejected %s, such as %.*s: %s",
                      phrase_count(number_of(root, "failed"), "line").text, (int)(len < 100 ? len : 100), line,
                      text_of(error, "message"));
    }
    json_decref(root);
    response_free(&response);
    return status;
}

/* The lines with TTLs follow all elements, because each change of the kind of line ends a write on the node. */
static int write_keys(keyspace_t *keyspace, size_t first, size_t end)
{
    const key_batch_t *batch = &keyspace->base.batch;
    const line_kind_t kind = kind_of(&batch->keys[0]);
    text_clear(&keyspace->body);
    for (size_t i = first; i < end; i++) {
        if (destination_writes(&keyspace->base, i))
            text_append(&keyspace->body, value_of(batch, i).data, value_of(batch, i).len);
    }
    for (size_t i = first; kind != LINE_DOCUMENT && i < end; i++) {
        const batch_key_t *key = &batch->keys[i];
        const line_t ttl = {.kind = kind, .key = batch_name(batch, i), .expires_ms = key->expires_ms, .is_end = true};
        if (key->expires_ms != 0 && destination_writes(&keyspace->base, i))
            line_write_element(&keyspace->body, &ttl, 0);
    }
    if (keyspace->body.failed)
        return fail(keyspace->base.args, EXIT_OTHER, "out of memory");
    const int status = needs_clearing(keyspace, first) ? clear_collection(keyspace, kind, batch_name(batch, first)) : 0;
    return status != 0 || keyspace->body.len == 0 ? status : send_lines(keyspace);
}

/* No request replaces a collection. Each one is therefore cleared just before its own lines are sent, so that a failure
 * leaves at most one collection without its old elements. */
static int write_lines(destination_t *destination)
{
    keyspace_t *keyspace = (keyspace_t *)destination;
    int status = 0;
    for (size_t first = 0, end = 1; status == 0 && end <= destination->batch.count; end++) {
        if (end < destination->batch.count && !needs_clearing(keyspace, end))
            continue;
        status = write_keys(keyspace, first, end);
        first = end;
    }
    return status;
}

static void close_keyspace(destination_t *destination)
{
    keyspace_t *keyspace = (keyspace_t *)destination;
    client_close(keyspace->client);
    text_free(&keyspace->path);
    text_free(&keyspace->body);
    free(keyspace);
}

int destination_open_keyspace(const args_t *args, const char *name, bool has_registers, destination_t **out)
{
    static const destination_ops_t lines = {true, add_element, probe_batch, check_lines, write_lines, close_keyspace};
    static const destination_ops_t registers = {true, add_element, probe_batch, NULL, write_registers, close_keyspace};
    keyspace_t *keyspace = calloc(1, sizeof *keyspace);
    if (keyspace == NULL)
        return fail(args, EXIT_OTHER, "out of memory");
    *out = &keyspace->base;
    keyspace->base.ops = has_registers ? &registers : &lines;
    keyspace->base.args = args;
    keyspace->base.merges = !has_registers;
    keyspace->keyspace = name;
    keyspace->has_registers = has_registers;
    return client_from_args(args, &keyspace->client);
}
