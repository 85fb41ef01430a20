/* reclaimer.h: the background work that keeps the data types of one keyspace correct and small.
 *
 * The reclaimer has three kinds of jobs, and does each of them with ordinary replicated writes:
 *
 *      conflict     Concurrent writes have given a Redis key two types or two TTLs (conflicts.c).
 *      expiry       The TTL of a counter has run out for good (parts.c).
 *      compaction   A key has resets, a TTL or shares of ended runs that may no longer be needed (compaction.c).
 *
 * Changes queue the jobs. A compaction waits behind a barrier until the records are causally stable. A scan of all
 * counters and TTLs, at the start and then every few hours, finds garbage whose writer is gone or ran an older
 * version. The reclaimer of a shard works only while this node is a voter, and pins the shard while it reads. */
#ifndef CAKE_TYPES_RECLAIMER_H
#define CAKE_TYPES_RECLAIMER_H

#include "crdt/context.h"
#include "types/encoding/owner.h"
#include "types/engine/transaction.h"

typedef struct cake__reclaimer cake__reclaimer_t;

/* This struct holds what the check for conflicts needs to know about a change. */
typedef struct cake__key_change {
    cake_hlc_t timestamp;
    uint64_t expires_ms;
    bool is_delete;
    bool is_local;
    bool may_conflict;
} cake__key_change_t;

/* ---- on the event loop thread -------------------------------------------------------------------------------------*/

/* Sets db->reclaimer to the keyspace's reclaimer, which starts if necessary and lives as long as the store. Returns 0,
 * CAKE_ENOMEM or CAKE_ECLOSED. */
int cake__reclaimer_attach(struct cake__db *db, bool has_one_type_per_key);
/* The writer of the database has finished its last write, so its shares may be folded. */
void cake__reclaimer_detach(struct cake__db *db);
/* The layout or this node's role in the shard with this name has changed, so its reclaimer starts a new scan. */
void cake__reclaimer_note_move(cake_store_t *store, const char *shard);
/* Returns whether the keyspace is being served as a Redis database. Any thread may call this function. */
bool cake__reclaimer_has_one_type_per_key(const cake__reclaimer_t *reclaimer);

/* Queues a job for a lease whose key may be empty. */
void cake__reclaimer_check_lease(cake__reclaimer_t *reclaimer, cake__key_kind_t kind, cake_slice_t key);
/* Call this for every change of a lease. It queues a job if a delete has left the lease behind (parts.h). */
void cake__reclaimer_note_lease(cake__reclaimer_t *reclaimer, const cake__owner_t *owner, const cake_change_t *change);
/* Returns whether a delete has left this lease behind, and the lease is waiting for its job. */
bool cake__reclaimer_is_emptied(const cake__reclaimer_t *reclaimer, const cake__owner_t *owner);
/* Queues a job if the change may have caused a conflict. `has` are the key's directory bits before the change. */
void cake__reclaimer_check_conflicts(cake__reclaimer_t *reclaimer, const cake__owner_t *owner,
                                     const cake__key_change_t *change, unsigned has);
/* Queues a job if the written part is a share that will become garbage. */
void cake__reclaimer_check_share(cake__reclaimer_t *reclaimer, const cake__owner_t *owner, const cake_change_t *change);

/* ---- the jobs -----------------------------------------------------------------------------------------------------*/

/* This struct holds what only the event loop thread can find out about a key. */
typedef struct cake__conflict {
    cake_hlc_t document_version;  /* This is the last write or delete of the key's document, or 0. */
    uint64_t document_expires_ms; /* This is the expiry time of that version, if it is known. */
    uint64_t document_actor;      /* This actor has written that version. */
    bool is_document_ours;        /* This process has written that version. */
    bool has_seen_all;            /* It was written on this node by another interface, which left the parts alone. */
    uint64_t actor;               /* This process writes the keyspace under this actor. */
    unsigned to_compact;          /* The job sets CAKE__HAS_PARTS here for each type whose lease needs a compaction. */
} cake__conflict_t;

void cake__conflict_resolve(cake__txn_t *txn, cake_slice_t key, cake__conflict_t *conflict);

typedef struct cake__compaction {
    const cake__context_t *stable; /* These writes are causally stable. */
    cake__buf_t writers;           /* These are the writers in this process, each as 32 bits (cake__writer_of_run). */
    bool may_fold;                 /* All replicas took part in the barrier, and no other node has our actor class. */
} cake__compaction_t;

/* Compacts the counter or collection whose parts have this prefix. Returns whether more can be done after another
 * barrier. */
bool cake__compact(cake__txn_t *txn, cake_slice_t prefix, const cake__compaction_t *compaction);

/* Notes that a share is written for a counter that has several, so that there may be shares to fold. Any thread may
 * call this function. */
void cake__reclaimer_note_added_share(struct cake__reclaimer *reclaimer, cake_hlc_t since);

#endif
