/* parts.h: the parts of a key (the elements of a collection, or the shares of a string), and their common TTL.
 *
 * Two more records describe the parts as a whole. The collection tombstone (store/documents/wipe.h) deletes all older
 * parts, and the lease (store/documents/lease.h) holds the TTL. Opening the parts reads both records and reduces them
 * to cutoffs. Every interface decides by these cutoffs which parts exist.
 *
 * A delete never removes the TTL, because another node may be writing to the key. Suppose that a session has one field
 * and a TTL. Node 1 adds a second field while node 2 deletes the first one. The key has never been empty, so it must
 * still expire. Node 2 therefore only marks the lease as *emptied*. The lease is removed by a write that finds the key
 * empty and creates it again, or by a compaction when the mark is causally stable and no part has survived. */
#ifndef CAKE_TYPES_PARTS_H
#define CAKE_TYPES_PARTS_H

#include "store/documents/lease.h"
#include "types/encoding/share.h"
#include "types/engine/db.h"

typedef struct cake__parts {
    cake__txn_t *txn;
    cake__key_kind_t kind;
    cake_slice_t key;               /* In a dataset, only this member and the two before it are set. */
    unsigned has;                   /* These bits of directory.h say which records the key may have. */
    cake__directory_entry_t *entry; /* This is NULL if the key has no entry or the transaction has no directory. */
    cake__cutoff_t final;           /* This cutoff covers keyspace drops and collection tombstones. */
    cake__cutoff_t current;         /* This one adds an expiry, which a concurrent TTL extension can still undo. */
    uint64_t expires_ms;            /* This is in Unix milliseconds, or 0 if there is no TTL or it has run out. */
    bool is_expired;                /* The TTL has run out, and the lease still exists. */
    cake__lease_t lease;            /* This member and the next one are valid if cake__parts_have_lease. */
    cake__found_t lease_record;
    uint64_t snapshot_id; /* If this is not 0, scans of the shares use it (cake__range_t). */
    cake__record_key_t prefix;
} cake__parts_t;

static inline bool cake__parts_have_lease(const cake__parts_t *parts)
{
    return parts->expires_ms != 0 || parts->is_expired;
}

/* Returns whether the key may have counter shares, either as a string or for its elements. */
static inline bool cake__parts_have_shares(const cake__parts_t *parts)
{
    bool may_be_incremented = parts->kind == CAKE__KEY_HASH || parts->kind == CAKE__KEY_SORTED;
    return parts->kind == CAKE__KEY_STRING ? (parts->has & CAKE__HAS_PARTS(CAKE__KEY_STRING)) != 0
                                           : may_be_incremented && (parts->has & CAKE__HAS_SUMS) != 0;
}

/* Opens the parts for reading. Returns false if the key certainly has none. */
bool cake__parts_find(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
/* Works like cake__parts_find, but also returns true if only a lease is left. */
bool cake__parts_are_left(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
/* Opens the parts for writing. Fails the transaction and returns false if the key is empty or too long. */
bool cake__parts_open(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
void cake__refuse_key(cake__txn_t *txn);

/* Sets the TTL, or removes it if expires_ms is 0. Parts that have already expired stay deleted. */
void cake__parts_write_expiry(cake__parts_t *parts, uint64_t expires_ms);
/* Works like cake__parts_write_expiry, but writes nothing if the parts already have this expiry time. */
void cake__parts_set_expiry(cake__parts_t *parts, uint64_t expires_ms);
/* Gives the shares of a string the expiry time of its document. Unless the shares had a TTL of their own, the lease is
 * marked as a copy, which conflicts.c removes if another type replaces the document. */
void cake__parts_copy_expiry(cake__parts_t *parts, uint64_t expires_ms);
/* Sets an expiry time that has passed. Parts that were written after that time stay. */
void cake__parts_set_past_expiry(cake__parts_t *parts, uint64_t expires_ms);
/* Removes the TTL of a key that has no parts left. A concurrent TTL change on another node is kept. */
void cake__parts_forget_expiry(cake__parts_t *parts);
/* Returns whether a repair may still remove the lease. Until then, the store rejects writes that take its place. */
bool cake__parts_lease_is_in_repair(const cake__parts_t *parts);
/* Works like cake__parts_forget_expiry, for such a lease. If the key has been deleted during the repair, the removal
 * has the timestamp of that delete, and the store accepts it. A later TTL change on another node is kept. */
void cake__parts_forget_expiry_as_of_delete(cake__parts_t *parts);
/* Call this function when a delete has left a collection empty. The TTL stays for concurrent writes of other nodes. */
void cake__parts_leave_expiry(cake__parts_t *parts);
/* Sets or clears the mark of an emptied lease. The write loses against every change or removal of the TTL. */
void cake__parts_mark_emptied(cake__parts_t *parts, bool is_emptied);
/* Returns whether the key has a TTL that was set for parts which this node has not received yet. */
bool cake__parts_are_in_transit(const cake__parts_t *parts);
/* Ensures that the TTL covers the parts which this transaction writes. Call it for every write to an existing key. */
void cake__parts_cover_write(cake__parts_t *parts);
/* Returns whether the next timestamps may be too late for the lease to cover them. */
bool cake__parts_need_renewal(const cake__parts_t *parts);
/* Makes an expiry final. */
void cake__parts_finish_expiry(cake__parts_t *parts);
/* Deletes all parts and the TTL with a collection tombstone. */
void cake__parts_clear(cake__parts_t *parts);
/* Writes the TTL again after a collection tombstone with this timestamp, which may be CAKE__PENDING, has deleted it.
 * The TTL then stays as after cake__parts_leave_expiry. */
void cake__parts_restore_expiry(cake__parts_t *parts, cake_hlc_t deleted);

#endif
