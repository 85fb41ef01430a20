/* route_keys.c sends reads and TTL changes to the shards of their keys.
 *
 *     request   kind u8, level u8, TTL varint, count varint, key strings          reply   result, documents
 */
#include <stdio.h>

#include "base/sort.h"
#include "store/reading/read.h"
#include "store/sharding/route.h"
#include "store/writing/write.h"
#include "store/sharding/levels.h"

typedef struct keyed keyed_t;

/* The entries of a call are sorted by shard. The first entry of each shard stands for its request. */
typedef struct {
    keyed_t *keyed;
    cake_slice_t key;
    uint32_t shard;
    uint32_t position; /* The key has this position in the call. */
} entry_t;

/* The documents and the bytes of the keys follow the entries in the same block. */
struct keyed {
    cake_post_t post;
    cake__sharded_t *keyspace;
    cake__keyed_call_t call;
    size_t size;
    size_t pending;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake_doc_t **docs;
    entry_t entries[];
};

static void release(keyed_t *keyed)
{
    cake_store_t *store = keyed->keyspace->shards[0].store;
    cake_result_t *result = &keyed->result;
    CAKE_ASSERT(keyed->pending > 0);
    if (--keyed->pending > 0)
        return;
    for (size_t i = 0; result->err != 0 && i < keyed->call.count; i++) {
        cake_doc_free(keyed->docs[i]);
        keyed->docs[i] = NULL;
    }
    if (keyed->call.kind != CAKE__FORWARD_EXPIRE) {
        result->docs = keyed->docs;
        result->doc_count = keyed->call.count;
    }
    if (result->err == 0 && keyed->docs[0] != NULL)
        result->timestamp = cake_doc_timestamp(keyed->docs[0]);
    result->message = result->err != 0 ? keyed->text : cake_strerror(0);
    keyed->call.done(result, keyed->call.arg);
    __atomic_fetch_sub(&store->reading->bytes, keyed->size, __ATOMIC_RELAXED);
    cake__free(store->alloc, keyed);
}

static void note_result(keyed_t *keyed, const cake_result_t *result)
{
    if (keyed->result.err != 0 || (result->err == CAKE_ENOTFOUND && keyed->call.count > 1))
        return;
    const cake__store_shard_t *shard = &keyed->keyspace->shards[keyed->entries[0].shard];
    keyed->result = *result;
    if (result->err == CAKE_ECONSISTENCY && result->timeout_ms == 0) /* No voter has replied. */
        keyed->result.timeout_ms = shard->store->options.timeout_ms;
    if (result->required != 0 && keyed->call.level != CAKE_NONE)
        keyed->result.required = cake__shard_required(shard, keyed->call.level);
    if (result->err != 0)
        (void)snprintf(keyed->text, sizeof keyed->text, "%s", result->message);
}

static void note_error(keyed_t *keyed, int err)
{
    note_result(keyed, &(cake_result_t){.err = err, .message = cake_strerror(err)});
}

static entry_t *end_of_part(entry_t *first)
{
    entry_t *end = first;
    while (end < first->keyed->entries + first->keyed->call.count && end->shard == first->shard)
        end++;
    return end;
}

static void on_part_done(const cake__forward_outcome_t *forwarded, void *arg)
{
    entry_t *entry = arg, *end = end_of_part(entry);
    keyed_t *keyed = entry->keyed;
    cake__reader_t reader;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake__open_result(forwarded, &reader, &result, text);
    note_result(keyed, &result);
    for (; result.err == 0 && keyed->call.kind != CAKE__FORWARD_EXPIRE && entry < end; entry++) {
        result.err = cake__get_doc(&reader, &keyed->docs[entry->position]);
        if (result.err != 0)
            note_error(keyed, result.err);
    }
    release(keyed);
}

static void send_part(entry_t *first, const entry_t *end)
{
    keyed_t *keyed = first->keyed;
    cake__store_shard_t *shard = &keyed->keyspace->shards[first->shard];
    cake__buf_t out = {.alloc = shard->store->alloc};
    cake__put_u8(&out, (uint8_t)keyed->call.kind);
    cake__put_u8(&out, (uint8_t)keyed->call.level);
    cake__put_varint(&out, keyed->call.ttl_ms);
    cake__put_varint(&out, (uint64_t)(end - first));
    for (const entry_t *entry = first; entry < end; entry++)
        cake__put_string(&out, entry->key);
    const uint16_t slot = (uint16_t)cake__record_slot(first->key);
    const cake__forward_request_t request = {.kind = keyed->call.kind,
                                             .body = cake__buf_slice(&out),
                                             .timeout_ms = keyed->call.timeout_ms,
                                             .is_repeatable = keyed->call.kind != CAKE__FORWARD_EXPIRE,
                                             .is_local_quorum = keyed->call.level == CAKE_LOCAL_QUORUM,
                                             .slots = &slot,
                                             .slot_count = keyed->call.kind == CAKE__FORWARD_EXPIRE};
    const int err = out.err != 0 ? out.err : cake__shard_forward(shard, &request, on_part_done, first);
    keyed->pending += err == 0;
    if (err != 0)
        note_error(keyed, err);
    cake__buf_free(&out);
}

static void on_posted(void *arg)
{
    keyed_t *keyed = arg;
    cake__store_leave(keyed->keyspace->shards[0].store);
    keyed->pending = 1;
    for (entry_t *first = keyed->entries; first < keyed->entries + keyed->call.count && keyed->result.err == 0;) {
        entry_t *end = end_of_part(first);
        send_part(first, end);
        first = end;
    }
    release(keyed);
}

static int compare_entries(const void *left, const void *right)
{
    const entry_t *a = left, *b = right;
    return a->shard != b->shard ? (int)a->shard - (int)b->shard : (int)a->position - (int)b->position;
}

int cake__route_keys(cake__sharded_t *keyspace, const cake__keyed_call_t *call)
{
    cake_store_t *store = keyspace->shards[0].store;
    const size_t fixed_size = sizeof(keyed_t) + call->count * (sizeof(entry_t) + sizeof(cake_doc_t *));
    size_t size = fixed_size;
    for (size_t i = 0; i < call->count; i++)
        size += call->keys[i].len;
    int err = 0;
    keyed_t *keyed = cake__call_new(store, &store->reading->bytes, size, &err);
    if (keyed == NULL)
        return err;
    memset(keyed, 0, fixed_size);
    keyed->keyspace = keyspace;
    keyed->call = *call;
    keyed->size = size;
    keyed->docs = (cake_doc_t **)(keyed->entries + call->count);
    uint8_t *at = (uint8_t *)keyed + fixed_size;
    for (size_t i = 0; i < call->count; i++) {
        const cake_slice_t key = cake_key_slice(&call->keys[i]);
        keyed->entries[i] = (entry_t){keyed, cake__slice(memcpy(at, key.data, key.len), key.len),
                                      cake__shard_of_record(keyspace, key)->index, (uint32_t)i};
        at += key.len;
    }
    cake__sort(keyed->entries, call->count, sizeof(entry_t), compare_entries);
    cake__callers_retain(&store->callers);
    keyed->post = (cake_post_t){.fn = on_posted, .arg = keyed};
    store->env->ops->post(store->env, &keyed->post);
    return 0;
}

/* ---- The voter --------------------------------------------------------------------------------------------------- */

/* A read that the voter's shutdown has interrupted can run elsewhere. */
static void on_read(const cake_result_t *result, void *arg)
{
    if (result->err == CAKE_ECLOSED)
        cake__forwarded_refuse(arg, CAKE_ENOTJOINED);
    else
        cake__reply_with_result(result, arg);
}

static int start_call(cake__forwarded_t *request, const cake__keyed_call_t *call)
{
    cake_store_t *store = request->shard->store;
    const char *name = request->shard->name;
    const cake_write_options_t options = {
        .size = sizeof options, .level = call->level, .timeout_ms = request->timeout_ms};
    if (call->kind == CAKE__FORWARD_EXPIRE)
        return cake__expire_async(store, name, call->keys[0], call->ttl_ms, &options, request->stamp_limit,
                                  cake__reply_with_result, request);
    if (call->kind == CAKE__FORWARD_GET_AT)
        return cake_store_get_at_async(store, name, call->keys[0], call->level, on_read, request);
    return cake_store_get_many_async(store, name, call->keys, call->count, on_read, request);
}

void cake__serve_keys(cake__forwarded_t *request, void *arg)
{
    const cake_alloc_t *alloc = request->shard->store->alloc;
    cake__reader_t reader = cake__reader(request->body.data, request->body.len);
    cake__keyed_call_t call = {.kind = (cake__forward_kind_t)(cake__get_u8(&reader) % CAKE__FORWARD_KINDS)};
    call.level = cake__forwarded_level(request, (cake_consistency_t)(cake__get_u8(&reader) % (CAKE_ALL + 1)));
    call.ttl_ms = cake__get_varint(&reader);
    const uint64_t count = cake__get_varint(&reader);
    if (count > CAKE__MANY_MAX || count > cake__reader_left(&reader)) {
        cake__forwarded_refuse(request, CAKE_EPARSE);
        return;
    }
    call.count = (size_t)count;
    cake_key_t *keys = cake__calloc(alloc, call.count + 1, sizeof *keys);
    for (size_t i = 0; keys != NULL && i < call.count; i++) {
        const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        keys[i] = cake_key_bytes(key.data, key.len);
    }
    call.keys = keys;
    const int err = keys == NULL ? CAKE_ENOMEM : cake__reader_done(&reader) ? start_call(request, &call) : CAKE_EPARSE;
    cake__free(alloc, keys);
    if (err != 0)
        cake__forwarded_refuse(request, err == CAKE_ECLOSED ? CAKE_ENOTJOINED : err);
}
