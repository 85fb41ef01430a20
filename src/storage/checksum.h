/* checksum.h defines the checksums that the SQLite and LMDB backends store with each row and each meta.
 *
 *      checksum of a row    head 32 bits | value 32 bits
 *
 * The head covers the keyspace, the key, the timestamp, the dot and the tombstone flag. A read without values verifies
 * only that half, so a store can load its index without reading large values. A row whose head is intact can be
 * repaired, because the head says which write to fetch from another replica. The ID needs no checksum, because a
 * backend compares it with the copy in its index when it opens. */
#ifndef CAKE_STORAGE_CHECKSUM_H
#define CAKE_STORAGE_CHECKSUM_H

#include <stdatomic.h>

#include <datacake/storage.h>

#include "base/base.h"

#define CAKE__CHECKSUM_BYTES    8u
#define CAKE__CHECKSUM_MISMATCH "a row does not match its checksum"

/* This hash is part of the file formats, and must never change. */
uint64_t cake__stored_hash(cake_slice_t bytes, uint64_t seed);
uint64_t cake__write_checksum(const cake_write_t *write);
uint64_t cake__meta_checksum(cake_slice_t name, cake_slice_t value);

/* A backend calls fn when a read has found a damaged row. The call runs on the thread of that read. */
typedef struct cake__damage_listener {
    void (*fn)(void *arg, cake_slice_t keyspace, const cake_row_t *row);
    void *arg;
} cake__damage_listener_t;

/* Each backend has one verifier. Any thread may use it. */
typedef struct cake__verifier {
    bool is_off;
    const char *dir;
    const cake_log_t *log;
    _Atomic(const cake__damage_listener_t *) listener; /* Without a listener, the verifier logs the damage. */
} cake__verifier_t;

bool cake__row_is_intact(cake_slice_t keyspace, const cake_row_t *row, bool has_value, uint64_t checksum);
/* Both functions return 0, or report the damage and return CAKE_ECORRUPT. */
int cake__verify_row(cake__verifier_t *verifier, cake_slice_t keyspace, const cake_row_t *row, bool has_value,
                     uint64_t checksum);
int cake__verify_meta(const cake__verifier_t *verifier, cake_slice_t name, cake_slice_t value, uint64_t checksum);

/* Gives a backend a listener, which must live until it is replaced by NULL, or the backend is closed. Like the question
 * of space.h, the request is a call of `metas` with a reserved prefix, so wrappers pass it on, and other backends
 * ignore it. */
int cake__storage_listen(cake_storage_t *storage, const cake__damage_listener_t *listener);
/* Returns whether the prefix is such a request. If it is, the verifier gets the listener. */
bool cake__verifier_accept(cake__verifier_t *verifier, cake_slice_t prefix);

#endif
