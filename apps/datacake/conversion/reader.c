#include "conversion/reader.h"

#include "redis_client/redis_types.h"

#include <semaphore.h>
#include <stdlib.h>

#define PAGE_KEYS      256u
#define CHUNK_ELEMENTS 512u
#define REREADS_MAX    3u
#define SMALL_ELEMENTS 128u       /* A collection up to this length is read whole, in one batch with other keys. */
#define BATCH_BYTES    (1u << 20) /* The node holds three copies of the replies to a batch of about this size. */

/* ---- Names ------------------------------------------------------------------------------------------------------- */

static bool visit_names(const port_t *port, const redisReply *names, key_page_fn visit, void *arg)
{
    bool goes_on = true;
    stored_key_t *keys = calloc(PAGE_KEYS, sizeof *keys);
    if (keys == NULL)
        return problem_no_memory(port->problem);
    for (size_t at = 0, count; goes_on && at < names->elements; at += count) {
        for (count = 0; count < PAGE_KEYS && at + count < names->elements; count++)
            keys[count] = (stored_key_t){.name = reply_bytes(reply_at(names, at + count))};
        goes_on = visit(arg, keys, count);
    }
    free(keys);
    return goes_on;
}

static bool scan_keys(port_t *port, key_page_fn visit, void *arg)
{
    uint64_t cursor = 0;
    bool goes_on;
    do {
        port_queue(port, WORDS(WORD("SCAN"), NUMBER(cursor), WORD("COUNT"), NUMBER(PAGE_KEYS)));
        redisReply *replies = port_run(port);
        if (replies == NULL)
            return false;
        cursor = reply_number(reply_at(reply_at(replies, 0), 0));
        goes_on = visit_names(port, reply_at(reply_at(replies, 0), 1), visit, arg);
        freeReplyObject(replies);
    } while (goes_on && cursor != 0);
    return goes_on;
}

typedef struct register_page {
    sem_t done;
    int err;
    text_t names; /* The names form a RESP array. */
    text_t next;
} register_page_t;

static void on_register_page(int err, const cake_slice_t *keys, size_t count, cake_slice_t next, void *arg)
{
    register_page_t *page = arg;
    resp_add_command(&page->names, (resp_words_t){keys, count});
    text_append(&page->next, next.data, next.len);
    page->err = err == 0 && (page->names.failed || page->next.failed) ? CAKE_ENOMEM : err;
    sem_post(&page->done);
}

/* Returns the names after `after`, and replaces `after` with the position of the next page. */
static redisReply *list_registers(const key_source_t *source, const char *prefix, text_t *after)
{
    register_page_t page = {0};
    sem_init(&page.done, 0, 0);
    int err = cake_registers_list_async(source->registers, source->keyspace, WORD(prefix),
                                        (cake_slice_t){after->data, after->len}, on_register_page, &page);
    while (err == 0 && sem_wait(&page.done) != 0)
        continue;
    sem_destroy(&page.done);
    err = err != 0 ? err : page.err;
    redisReply *names = err != 0 ? NULL : resp_decode((cake_slice_t){page.names.data, page.names.len});
    if (names == NULL)
        problem_set(source->port->problem, PROBLEM_FATAL, "cannot list the strong keys: %s",
                    cake_strerror(err != 0 ? err : CAKE_ENOMEM));
    text_free(&page.names);
    text_free(after);
    *after = page.next;
    return names;
}

key_storage_t running_storage(const redis_modes_t *modes, const cake_redis_db_t *db)
{
    if (db == NULL)
        return STORAGE_NONE;
    return redis_modes_is_consistent(modes, db) ? STORAGE_DATASET : db->is_strong ? STORAGE_REGISTERS : STORAGE_STORE;
}

key_source_t source_in_storage(key_storage_t storage, const char *keyspace, const redis_modes_t *modes,
                               cake_registers_t *registers, port_t *port)
{
    static const char *const all_keys[] = {""};
    if (storage == STORAGE_REGISTERS)
        return (key_source_t){port, false, registers, keyspace, all_keys, 1};
    const size_t prefix_count = storage == STORAGE_STORE ? modes->prefix_count : 0;
    return (key_source_t){port, true, registers, keyspace, modes->prefixes, prefix_count};
}

key_source_t running_source(const redis_modes_t *modes, cake_registers_t *registers, port_t *port)
{
    const cake_redis_db_t *db = redis_modes_find(modes, port->db);
    return source_in_storage(running_storage(modes, db), db->keyspace, modes, registers, port);
}

bool walk_keys(const key_source_t *source, key_page_fn visit, void *arg)
{
    bool goes_on = !source->can_scan || scan_keys(source->port, visit, arg);
    text_t after = TEXT_INIT(0);
    for (size_t i = 0; goes_on && i < source->prefix_count; i += after.len == 0) {
        redisReply *names = list_registers(source, source->prefixes[i], &after);
        goes_on = names != NULL && visit_names(source->port, names, visit, arg);
        freeReplyObject(names);
    }
    text_free(&after);
    return goes_on;
}

/* ---- Types and sizes --------------------------------------------------------------------------------------------- */

static bool probe_lengths(port_t *port, stored_key_t *keys, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (keys[i].exists)
            port_queue(port, WORDS(WORD(redis_types[keys[i].type].length_command), keys[i].name));
    }
    redisReply *replies = port_run(port);
    if (replies == NULL)
        return false;
    for (size_t i = 0, at = 0; i < count; i++)
        keys[i].length = keys[i].exists ? (uint64_t)reply_at(replies, at++)->integer : 0;
    freeReplyObject(replies);
    return true;
}

/* The expiry time is read first. A key that expires between the two commands then counts as missing. */
bool probe_keys(port_t *port, stored_key_t *keys, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        port_queue(port, WORDS(WORD("PEXPIRETIME"), keys[i].name));
        port_queue(port, WORDS(WORD("TYPE"), keys[i].name));
    }
    redisReply *replies = port_run(port);
    if (replies == NULL)
        return false;
    for (size_t i = 0; i < count; i++) {
        const long long expires_ms = reply_at(replies, 2 * i)->integer;
        keys[i] = (stored_key_t){keys[i].name, .fingerprint.expires_ms = expires_ms > 0 ? (uint64_t)expires_ms : 0};
        for (size_t type = 0; redis_types[type].name != NULL && !keys[i].exists; type++) {
            keys[i].exists = reply_is_among(reply_at(replies, 2 * i + 1), redis_types[type].name);
            keys[i].type = keys[i].exists ? (cake_rdb_type_t)type : CAKE_RDB_STRING;
        }
    }
    freeReplyObject(replies);
    return probe_lengths(port, keys, count);
}

/* ---- Values ------------------------------------------------------------------------------------------------------ */

typedef struct visitor {
    chunk_fn visit;
    void *arg;
} visitor_t;

static bool take_chunk(const visitor_t *visitor, stored_key_t *key, const redisReply *chunk)
{
    if (chunk != NULL)
        fingerprint_add(&key->fingerprint, key->type, chunk);
    return visitor->visit == NULL || visitor->visit(visitor->arg, key, chunk);
}

/* A hash or a set has a cursor as its position, and is read whole if the limit is 0. */
static void queue_read(port_t *port, const stored_key_t *key, uint64_t position, uint64_t limit)
{
    const bool has_ranks = key->type == CAKE_RDB_LIST || key->type == CAKE_RDB_ZSET;
    const cake_slice_t command = WORD(redis_types[key->type].read_command);
    if (has_ranks)
        port_queue(port,
                   WORDS(command, key->name, NUMBER(position), limit == 0 ? WORD("-1") : NUMBER(position + limit - 1)));
    else if (key->type == CAKE_RDB_STRING || limit == 0)
        port_queue(port, WORDS(command, key->name));
    else
        port_queue(port, WORDS(WORD(key->type == CAKE_RDB_HASH ? "HSCAN" : "SSCAN"), key->name, NUMBER(position),
                               WORD("COUNT"), NUMBER(limit)));
    if (key->type == CAKE_RDB_ZSET)
        port_extend(port, WORD("WITHSCORES"));
}

static uint64_t chunk_length(const stored_key_t *key)
{
    const uint64_t element_bytes = key->bytes / (key->length + 1), length = BATCH_BYTES / (element_bytes + 1);
    return length > CHUNK_ELEMENTS ? CHUNK_ELEMENTS : length > 0 ? length : 1;
}

/* Some elements can be far larger than the estimate, so the chunks shrink until their replies fit.
 *
 * A new leader does not know the cursor, and restarts the scan. The fingerprint then counts some elements twice, so the
 * key is read again. */
static bool read_in_chunks(port_t *port, stored_key_t *key, const visitor_t *visitor)
{
    const bool has_cursor = key->type == CAKE_RDB_HASH || key->type == CAKE_RDB_SET;
    for (uint64_t position = 0, limit = chunk_length(key), rereads = 0;;) {
        queue_read(port, key, position, limit);
        redisReply *replies = port_run(port);
        if (replies == NULL && port->was_too_big && limit > 1) {
            limit = (limit + 7) / 8;
            continue;
        }
        if (replies == NULL)
            return false;
        const redisReply *reply = reply_at(replies, 0), *chunk = has_cursor ? reply_at(reply, 1) : reply;
        position = has_cursor ? reply_number(reply_at(reply, 0)) : position + limit;
        const bool is_last = has_cursor ? position == 0 : chunk->elements < limit * element_width(key->type);
        const bool goes_on = take_chunk(visitor, key, chunk);
        freeReplyObject(replies);
        if (goes_on && is_last && has_cursor && key->fingerprint.elements > key->length && rereads++ < REREADS_MAX)
            key->fingerprint = (fingerprint_t){.expires_ms = key->fingerprint.expires_ms};
        else if (!goes_on || is_last)
            return goes_on && take_chunk(visitor, key, NULL);
    }
}

static bool is_readable(const stored_key_t *key)
{
    return key->exists && key->type != CAKE_RDB_STREAM;
}

static bool is_small(const stored_key_t *key)
{
    return is_readable(key) && key->bytes <= BATCH_BYTES &&
           (key->type == CAKE_RDB_STRING || key->length <= SMALL_ELEMENTS);
}

static bool is_collection(const stored_key_t *key)
{
    return is_readable(key) && key->type != CAKE_RDB_STRING;
}

static bool estimate_sizes(port_t *port, stored_key_t *keys, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (is_collection(&keys[i]))
            port_queue(port, WORDS(WORD("MEMORY"), WORD("USAGE"), keys[i].name));
    }
    redisReply *replies = port_run(port);
    if (replies == NULL)
        return false;
    for (size_t i = 0, at = 0; i < count; i++)
        keys[i].bytes = is_collection(&keys[i]) ? (uint64_t)reply_at(replies, at++)->integer : keys[i].length;
    freeReplyObject(replies);
    return true;
}

/* Reads the small keys in one batch, and the other keys in chunks. */
static bool read_group(port_t *port, stored_key_t *keys, size_t count, const visitor_t *visitor)
{
    for (size_t i = 0; i < count; i++) {
        if (is_small(&keys[i]))
            queue_read(port, &keys[i], 0, 0);
    }
    redisReply *replies = port_run(port);
    bool goes_on = replies != NULL || port->was_too_big;
    for (size_t i = 0, at = 0; goes_on && i < count; i++) {
        stored_key_t *key = &keys[i];
        if (replies != NULL && is_small(key))
            goes_on = take_chunk(visitor, key, reply_at(replies, at++)) && take_chunk(visitor, key, NULL);
        else if (is_readable(key))
            goes_on = read_in_chunks(port, key, visitor);
    }
    freeReplyObject(replies);
    return goes_on;
}

bool read_values(port_t *port, stored_key_t *keys, size_t count, chunk_fn visit, void *arg)
{
    const visitor_t visitor = {visit, arg};
    bool goes_on = estimate_sizes(port, keys, count);
    for (size_t first = 0, end = 0; goes_on && first < count; first = end) {
        for (uint64_t bytes = 0; end < count && bytes < BATCH_BYTES; end++)
            bytes += is_small(&keys[end]) ? keys[end].bytes : 0;
        goes_on = read_group(port, keys + first, end - first, &visitor);
    }
    return goes_on;
}
