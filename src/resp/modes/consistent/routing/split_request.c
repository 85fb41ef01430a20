/* split_request.c divides a request of the C API (request.h) by the owners of its keys. A scan goes to all shards,
 * whose entries are merged by name. The trail has the shard of each condition, and then of each operation except the
 * scans. */
#include "resp/modes/consistent/formats/request.h"
#include "resp/modes/consistent/routing/route_parts.h"

/* ---- Dividing ---------------------------------------------------------------------------------------------------- */

static cake__route_part_t *choose_part(cake__routing_t *route, cake_slice_t key)
{
    const uint16_t shard = cake__route_owner(route, route->item.db, key);
    cake__put_u16(&route->trail, shard);
    return cake__route_part(route, shard);
}

static void choose_parts(cake__routing_t *route)
{
    cake__reader_t reader = cake__reader(route->item.body.data, route->item.body.len);
    cake_consistent_condition_t condition;
    cake_consistent_operation_t operation;
    bool scans = false, reads = false, writes = false;
    for (uint64_t left = cake__get_varint(&reader); left > 0 && cake__request_read_condition(&reader, &condition);
         left--) {
        choose_part(route, condition.key)->count++;
        reads = true;
    }
    while (cake__reader_left(&reader) > 0 && cake__request_read_operation(&reader, &operation)) {
        scans |= operation.verb == CAKE_CONSISTENT_SCAN;
        reads |= operation.verb == CAKE_CONSISTENT_GET;
        writes |= operation.verb != CAKE_CONSISTENT_SCAN && operation.verb != CAKE_CONSISTENT_GET;
        if (operation.verb != CAKE_CONSISTENT_SCAN)
            (void)choose_part(route, operation.key);
    }
    route->isolation = writes ? CAKE__WRITES : reads ? CAKE__READS : CAKE__INDEPENDENT;
    if (scans)
        cake__route_cover(route, 1u << route->item.db);
    if (route->count == 0)
        (void)cake__route_part(route, CAKE__HOME);
}

static void divide_request(cake__routing_t *route)
{
    choose_parts(route);
    route->is_whole = route->count == 1;
    if (route->is_whole || route->err != 0 || route->trail.err != 0)
        return;
    cake__reader_t reader = cake__reader(route->item.body.data, route->item.body.len);
    cake__reader_t trail = cake__reader(route->trail.data, route->trail.len);
    cake_consistent_condition_t condition;
    cake_consistent_operation_t operation = {CAKE_CONSISTENT_GET};
    CAKE__PARTS_FOR_EACH(part, route)
    cake__put_varint(&part->body, part->count);
    for (uint64_t i = 0, conditions = cake__get_varint(&reader); cake__reader_left(&reader) > 0; i++) {
        const uint8_t *start = reader.at;
        if (i < conditions ? !cake__request_read_condition(&reader, &condition)
                           : !cake__request_read_operation(&reader, &operation))
            break;
        const cake__route_part_t *owner =
            operation.verb == CAKE_CONSISTENT_SCAN ? NULL : cake__route_part(route, cake__get_u16(&trail));
        CAKE__PARTS_FOR_EACH(part, route)
        {
            if (owner == NULL || part == owner)
                cake__put_bytes(&part->body, start, (size_t)(reader.at - start));
        }
    }
}

/* ---- Merging ----------------------------------------------------------------------------------------------------- */

/* Converts the index of a condition within one shard's part to its index within the client's request. */
static size_t find_condition(const cake__routing_t *route, const cake__route_part_t *part, size_t index)
{
    cake__reader_t trail = cake__reader(route->trail.data, route->trail.len);
    size_t position = 0;
    for (; cake__reader_left(&trail) > 0; position++) {
        if (cake__get_u16(&trail) == part->shard && index-- == 0)
            break;
    }
    return position;
}

/* Writes the header of the merged reply, and leaves each reader at its outcomes. Returns false after an error. */
static bool merge_headers(cake__routing_t *route, const cake__route_part_t *veto)
{
    cake_consistent_result_t merged = {.message = ""};
    int merged_err = 0;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake_slice_t reply = cake__part_reply(part);
        cake_consistent_result_t header;
        if (veto != NULL && part->refusal != CAKE__REFUSED_VETOED)
            continue;
        part->replies = cake__reader(reply.data, reply.len);
        const int err = cake__request_read_header(&part->replies, &header);
        if (part->replies.err != 0) {
            route->err = CAKE_EPARSE;
            return false;
        }
        if (err == CAKE_ECONFLICT)
            header.failed_condition = find_condition(route, part, header.failed_condition);
        if (err != 0 &&
            (merged_err == 0 || (err == CAKE_ECONFLICT && header.failed_condition < merged.failed_condition))) {
            merged_err = err;
            merged = header;
        }
    }
    cake__request_write_header(merged_err, &merged, &route->reply);
    return merged_err == 0;
}

/* Skips the rest of an outcome, and returns its flag has_more. *last becomes the key of its last entry. */
static bool skip_outcome(cake__reader_t *reader, cake_slice_t *last)
{
    for (cake_consistent_entry_t entry; cake__request_read_entry(reader, &entry);)
        *last = entry.key;
    return cake__get_u8(reader) != 0;
}

/* Returns the part whose next entry has the lowest key, or NULL. */
static cake__route_part_t *find_lowest(const cake__routing_t *route, cake_slice_t *key)
{
    cake__route_part_t *lowest = NULL;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        cake__reader_t reader = part->values;
        cake_consistent_entry_t entry;
        if (cake__request_read_entry(&reader, &entry) && (lowest == NULL || cake__slice_compare(entry.key, *key) < 0)) {
            lowest = part;
            *key = entry.key;
        }
    }
    return lowest;
}

/* A shard that has stopped early may have further keys directly after its last one, so the merged page ends there. */
static void merge_scan(cake__routing_t *route, const cake_consistent_operation_t *scan)
{
    const size_t end_len = route->reply.len + CAKE__SCAN_BYTES;
    cake_slice_t bound = {NULL, 0}, key = bound;
    bool has_more = false;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->values = part->replies;
        if (skip_outcome(&part->replies, &key) && (!has_more || cake__slice_compare(key, bound) < 0)) {
            bound = key;
            has_more = true;
        }
    }
    size_t left = scan->limit != 0 ? scan->limit : CAKE__SCAN_KEYS;
    for (cake__route_part_t *part; (part = find_lowest(route, &key)) != NULL; left--) {
        const uint8_t *start = part->values.at;
        if (left == 0 || route->reply.len >= end_len || (has_more && cake__slice_compare(key, bound) > 0)) {
            has_more = true;
            break;
        }
        (void)cake__request_read_entry(&part->values, &(cake_consistent_entry_t){.version = 0});
        cake__put_bytes(&route->reply, start, (size_t)(part->values.at - start));
    }
    cake__put_u8(&route->reply, 0);
    cake__put_u8(&route->reply, has_more);
}

static void merge_request(cake__routing_t *route, const cake__route_part_t *veto)
{
    cake__reader_t reader = cake__reader(route->item.body.data, route->item.body.len);
    cake__reader_t trail = cake__reader(route->trail.data, route->trail.len);
    cake_consistent_condition_t condition;
    cake_consistent_operation_t operation;
    if (!merge_headers(route, veto))
        return;
    for (uint64_t left = cake__get_varint(&reader); left > 0 && cake__request_read_condition(&reader, &condition);
         left--)
        (void)cake__get_u16(&trail);
    while (cake__reader_left(&reader) > 0 && cake__request_read_operation(&reader, &operation)) {
        if (operation.verb == CAKE_CONSISTENT_SCAN) {
            merge_scan(route, &operation);
            continue;
        }
        cake__reader_t *outcomes = &cake__route_part(route, cake__get_u16(&trail))->replies;
        const uint8_t *start = outcomes->at;
        (void)skip_outcome(outcomes, &operation.key);
        cake__put_bytes(&route->reply, start, (size_t)(outcomes->at - start));
    }
}

const cake__splitter_t cake__request_splitter = {.divide = divide_request, .merge = merge_request};
