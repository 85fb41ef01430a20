/* storage: what all storages share, the storage in memory, the conformance suite and two wrappers for tests. Uses base
 * and hlc. Does no file I/O and starts no threads, except in the suite, which is a test tool.
 *
 *   doc.c        documents
 *   checksum.c   the checksums of rows in files
 *   storage.c    checks and rules that all storages share
 *   memory.c     the storage in memory, on row.c, tree.c, shortcuts.c and id_index.c
 *   skipping.c   scans that skip deleted rows
 *   wrap.c       the wrappers: one reports every call, the other makes calls fail
 *   suite*.c     the conformance suite */
#ifndef CAKE_STORAGE_STORAGE_H
#define CAKE_STORAGE_STORAGE_H

#include <datacake/storage.h>

#include "base/deadline.h"

#define CAKE__META_NAME_MAX  255u
#define CAKE__VALUE_HARD_MAX UINT32_C(990000000) /* what every storage of ours can keep; stores set a lower limit */

/* What is wrong with the batch: 0, CAKE_EINVAL or CAKE_ETOOBIG. Ids of short keys must hold the key. */
int cake__batch_check(const cake_batch_t *batch, unsigned lanes);

/* The lane of a keyspace: FNV-1a of its name, mixed. It must never change, since data directories depend on it. */
unsigned cake__lane_of(cake_slice_t keyspace, unsigned lanes);

/* This is a row without the head of its value (base/deadline.h). */
typedef struct cake__row_contents {
    cake_slice_t value;
    cake_hlc_t hlc;
    cake_dot_t dot;
    uint64_t expires_ms;
    cake__lineage_t lineage;
} cake__row_contents_t;

static inline cake__row_contents_t cake__row_contents(cake_slice_t value, cake_hlc_t hlc, cake_dot_t dot)
{
    const size_t head = dot.seq / CAKE__SEQ_EXPIRES == 1 ? cake__deadline_len(value) : 0; /* No seq has higher bits. */
    if (head == 0)
        return (cake__row_contents_t){.value = value, .hlc = hlc, .dot = dot};
    return (cake__row_contents_t){.value = cake__slice((const uint8_t *)value.data + head, value.len - head),
                                  .hlc = hlc - cake__deadline_since(value.data),
                                  .dot = {dot.actor, dot.seq - CAKE__SEQ_EXPIRES},
                                  .expires_ms = cake__deadline_ms(value.data),
                                  .lineage = cake__deadline_lineage(value)};
}

cake_doc_t *cake__doc_copy(const cake_alloc_t *alloc, const cake_doc_t *doc); /* NULL: out of memory */
/* Its timestamp, or that of the original if a repair has written it anew: what a wipe or a lease is held against. */
cake_hlc_t cake__doc_written(const cake_doc_t *doc);
cake__lineage_t cake__doc_next_lineage(const cake_doc_t *doc, uint64_t now_ms); /* of an extension of it */

static inline bool cake__slice_has_prefix(cake_slice_t text, cake_slice_t prefix)
{
    return text.len >= prefix.len && (prefix.len == 0 || memcmp(text.data, prefix.data, prefix.len) == 0);
}

/* These return the in-memory backend's limit (0 if it has none) and its bytes of live keys and values, without
 * tombstones. Both return 0 for any other backend. */
uint64_t cake__memory_limit(cake_storage_t *storage);
uint64_t cake__memory_bytes(cake_storage_t *storage);
/* Returns whether the limit and the bytes include the overhead of each row (max_footprint_bytes). */
bool cake__memory_counts_overhead(cake_storage_t *storage);

/* A row costs the process this much memory in addition to its key and value: in the backend, in the CRDT and in the
 * index of expiry times. A record of a counter or collection may also need an entry in the key directory. Both numbers
 * were measured just after the hash tables had doubled. */
#define CAKE__DOCUMENT_OVERHEAD 192u
#define CAKE__PART_OVERHEAD     352u

static inline uint64_t cake__row_overhead(cake_slice_t key)
{
    return key.len > 0 && *(const uint8_t *)key.data == 0xff ? CAKE__PART_OVERHEAD : CAKE__DOCUMENT_OVERHEAD;
}

/* Above this percentage of the tombstone budget, writes slow down and a replica that is down may be removed. */
#define CAKE__MANY_TOMBSTONES_PERCENT 50u

/* Returns whether this is an in-memory backend with a limit, whose tombstones use more than this percentage of their
 * budget. */
bool cake__memory_has_tombstones(cake_storage_t *storage, unsigned percent);
/* Lets the following batches of an in-memory backend exceed its limit (usage.c). Only the writer may call this. */
void cake__memory_allow_overdraft(cake_storage_t *storage, bool is_allowed);
/* Returns whether this is the in-memory backend. */
bool cake__memory_can_peek(const cake_storage_t *storage);
/* Finds a live row of the in-memory backend without a lock or a copy. Only the thread that writes may call this
 * function, and the row is valid until the next write. The row has no id. */
bool cake__memory_peek(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_row_t *out);
/* These keys will be asked for soon: the processor fetches their rows side by side, not one after another. Does
 * nothing unless this is the storage in memory. */
void cake__memory_prefetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_slice_t *keys, size_t count);
/* Copies the id from the key's row, if this is the in-memory backend and it has a shortcut to that row. */
bool cake__memory_recall_id(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_id_t *id);

#endif
