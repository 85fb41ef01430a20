/* destination.h writes keys into a running cluster, in batches of bounded size. Each kind of data implements the same
 * operations, so the restore of a part decides in one place which keys it writes:
 *
 *   destination_redis.c   a Redis database in any mode, through the Redis port
 *   destination_http.c    a keyspace or its registers, through the HTTP API
 *
 * Each function returns 0, or prints an error and returns the exit status. */
#ifndef DATACAKE_APP_MIGRATION_DESTINATION_H
#define DATACAKE_APP_MIGRATION_DESTINATION_H

#include "client/client.h"

#include <datacake/hlc.h>
#include <datacake/rdb.h>

#include <stdio.h>

#define BATCH_KEYS_MAX 2000u

typedef struct batch_key {
    size_t name_at, name_len;
    size_t value_at; /* The encoding of the key begins at this offset of `values`, and ends where the next begins. */
    cake_rdb_type_t type;
    bool is_counter;
    uint64_t expires_ms;
    bool exists;
    bool is_atomic; /* The probe has found that one MULTI/EXEC can replace this existing collection. */
    size_t element_count, element_bytes; /* A destination may count the elements, and their names and values. */
    size_t largest_len; /* The largest value among the elements has this many bytes. A destination may set it. */
} batch_key_t;

/* A key is never divided between batches. */
typedef struct key_batch {
    batch_key_t keys[BATCH_KEYS_MAX];
    size_t count;
    text_t names;
    text_t values; /* The destination chooses the encoding. */
} key_batch_t;

static inline cake_slice_t batch_name(const key_batch_t *batch, size_t index)
{
    const batch_key_t *key = &batch->keys[index];
    return (cake_slice_t){key->name_len == 0 ? "" : batch->names.data + key->name_at, key->name_len};
}

/* Prints a line with `verb` and the escaped name of the key. */
void batch_print_key(FILE *file, const char *verb, const key_batch_t *batch, size_t index);

/* Compares two keys bytewise, like memcmp. */
static inline int key_compare(cake_slice_t a, cake_slice_t b)
{
    const int order = a.len == 0 || b.len == 0 ? 0 : memcmp(a.data, b.data, a.len < b.len ? a.len : b.len);
    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

typedef struct destination destination_t;

typedef struct destination_ops {
    /* If this member is true, the keys of a batch must have one type and ascending names. */
    bool needs_order;
    /* Encodes an element of the last key of the batch. */
    int (*add)(destination_t *destination, bool is_first, const cake_rdb_element_t *element);
    /* Completes the encoding, and sets `exists` for each key by the writes that a quorum has acknowledged. */
    int (*probe)(destination_t *destination);
    /* This optional function fails unless the cluster can hold all keys of the probed batch. It writes nothing. */
    int (*check)(destination_t *destination);
    /* Writes the keys of the probed batch that do not exist, or all keys if `replaces` is true. */
    int (*write)(destination_t *destination);
    void (*close)(destination_t *destination);
} destination_ops_t;

struct destination {
    const destination_ops_t *ops;
    const args_t *args;
    bool replaces;
    bool has_atomic_keys;   /* A failed write leaves no key incomplete. */
    bool may_have_torn_key; /* A command may have failed inside the transaction of a key with is_atomic. */
    bool merges;            /* The data is always available, so no condition can see the writes of all nodes. */
    bool may_have_remnants; /* A check has seen a key whose earlier restore may have left a temporary key. */
    /* Unless this timestamp is empty, the writes must lose against all writes after it. */
    char as_of[CAKE_HLC_TEXT_MAX];
    key_batch_t batch;
    uint64_t overtaken; /* Clients have created this many keys between the probe and the write, and have kept them. */
};

/* Returns whether the operation `write` writes this key of the probed batch. */
static inline bool destination_writes(const destination_t *destination, size_t index)
{
    return !destination->batch.keys[index].exists || destination->replaces;
}

/* The caller passes *out to destination_close in any case. */
int destination_open_database(const args_t *args, unsigned db, destination_t **out);
int destination_open_keyspace(const args_t *args, const char *keyspace, bool has_registers, destination_t **out);

/* Presents a load fence to a database, and empties the database as soon as all its shards have that fence. With the
 * fence 0, the function only waits until all shards serve clients. */
int destination_await_fence(destination_t *database, uint64_t fence);

/* Calls the operation `probe`. A batch can be probed again. */
int destination_probe(destination_t *destination);

void destination_close(destination_t *destination);

#endif
