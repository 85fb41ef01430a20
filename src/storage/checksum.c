/* checksum.c implements checksum.h with XXH3. */
#include "storage/checksum.h"

#define XXH_INLINE_ALL
#define XXH_NO_STDLIB
#include <xxhash.h>

#include "base/bytes.h"

#define LISTEN_PREFIX "\377damage"

typedef struct {
    char name[sizeof LISTEN_PREFIX];
    const cake__damage_listener_t *listener;
} listen_request_t;

uint64_t cake__stored_hash(cake_slice_t bytes, uint64_t seed)
{
    return XXH3_64bits_withSeed(bytes.len == 0 ? "" : bytes.data, bytes.len, seed);
}

static uint32_t head_checksum(cake_slice_t keyspace, const cake_row_t *row)
{
    uint64_t seed = cake__mix64(row->hlc) + row->dot.actor;
    seed = cake__stored_hash(keyspace, cake__mix64(seed) + row->dot.seq) + row->is_tombstone;
    return (uint32_t)cake__stored_hash(row->key, seed);
}

static uint32_t value_checksum(const cake_row_t *row)
{
    return (uint32_t)cake__stored_hash(row->value, 0);
}

uint64_t cake__write_checksum(const cake_write_t *write)
{
    CAKE_ASSERT(write->kind != CAKE_WRITE_ERASE);
    const bool is_tombstone = write->kind == CAKE_WRITE_TOMBSTONE;
    const cake_slice_t value = is_tombstone ? cake__slice(NULL, 0) : write->value;
    const cake_row_t row = {write->id, write->key, value, write->hlc, write->dot, is_tombstone};
    return (uint64_t)head_checksum(write->keyspace, &row) << 32 | value_checksum(&row);
}

uint64_t cake__meta_checksum(cake_slice_t name, cake_slice_t value)
{
    return cake__stored_hash(value, cake__stored_hash(name, 0));
}

bool cake__row_is_intact(cake_slice_t keyspace, const cake_row_t *row, bool has_value, uint64_t checksum)
{
    return head_checksum(keyspace, row) == checksum >> 32 && (!has_value || value_checksum(row) == (uint32_t)checksum);
}

int cake__verify_row(cake__verifier_t *verifier, cake_slice_t keyspace, const cake_row_t *row, bool has_value,
                     uint64_t checksum)
{
    if (verifier->is_off || cake__row_is_intact(keyspace, row, has_value, checksum))
        return 0;
    const bool has_head = cake__row_is_intact(keyspace, row, false, checksum);
    const cake__damage_listener_t *listener = atomic_load(&verifier->listener);
    if (listener != NULL)
        listener->fn(listener->arg, keyspace, row);
    else
        cake__log(verifier->log, CAKE_LOG_ERROR, "%s: the %s of a row in keyspace %.*s does not match its checksum",
                  verifier->dir, has_head ? "value" : "key or version", (int)keyspace.len, (const char *)keyspace.data);
    return CAKE_ECORRUPT;
}

int cake__verify_meta(const cake__verifier_t *verifier, cake_slice_t name, cake_slice_t value, uint64_t checksum)
{
    if (verifier->is_off || cake__meta_checksum(name, value) == checksum)
        return 0;
    cake__log(verifier->log, CAKE_LOG_ERROR, "%s: a metadata entry does not match its checksum", verifier->dir);
    return CAKE_ECORRUPT;
}

static int ignore_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    return 0;
}

int cake__storage_listen(cake_storage_t *storage, const cake__damage_listener_t *listener)
{
    const listen_request_t request = {LISTEN_PREFIX, listener};
    return storage->ops->metas(storage, 0, cake__slice(&request, sizeof request), ignore_meta, NULL);
}

bool cake__verifier_accept(cake__verifier_t *verifier, cake_slice_t prefix)
{
    listen_request_t request;
    if (prefix.len != sizeof request || memcmp(prefix.data, LISTEN_PREFIX, sizeof LISTEN_PREFIX) != 0)
        return false;
    memcpy(&request, prefix.data, sizeof request);
    atomic_store(&verifier->listener, request.listener);
    return true;
}
