/* isolation.h: isolates commands from writes that do not come from this Redis port.
 *
 * The Redis clients of a node never run concurrently, but peers, HTTP clients and the application can write while a
 * step reads or while its write is queued. Scripts, transactions and commands with CMD_VALIDATED use
 * optimistic concurrency control. Their keys form the step's *read set*, which is validated after the reads
 * and again when the write is staged. If one of the keys has changed, the part of the step that has
 * used the key is rolled back.
 *
 * The client that had the conflict repeats its commands while the keyspace is locked against other writers, so a stream
 * of writes cannot starve it. Other clients are served until the lock is granted. A lock lasts for one step.
 *
 * For example, a script reads k = 1, and an HTTP client then writes k = 10. The script's write of k + 1 is discarded,
 * and its second run writes 11. An HTTP write during the second run is applied after the script. */
#ifndef CAKE_RESP_MODES_MERGING_ISOLATION_H
#define CAKE_RESP_MODES_MERGING_ISOLATION_H

#include "resp/modes/merging/parts.h"
#include "store/frontend.h"

/* Each member whose name ends in _dbs has one bit per database. */
typedef struct cake__read_set {
    /* The thread that reads owns these members. */
    struct cake__key_use *uses;
    size_t count, capacity;
    uint32_t used_dbs;

    /* The event loop thread owns these members. */
    bool is_open;        /* Changes are being recorded. */
    cake__map_t changed; /* The map has the hashes of the keys that have changed since the reads began. */
    uint32_t changed_dbs;
    uint32_t wholly_changed_dbs; /* All keys count as changed, after a drop or because `changed` is full. */
    cake_hlc_t cleared_below[CAKE_REDIS_DBS_MAX];
} cake__read_set_t;

typedef struct cake__isolation {
    cake__read_set_t of_step;
    cake__read_set_t of_overtakers;
    size_t unstaged;      /* So many writes of the step have not had the second validation. */
    cake__list_t waiting; /* The sessions in this list wait for the locks of wanted_dbs. */
    uint32_t wanted_dbs;
    uint32_t locked_dbs; /* The current step has these locks. */
    cake__keyspace_lock_t *locks[CAKE_REDIS_DBS_MAX];
    /* The lock of a sharded database covers one shard database, and the next lock may cover another one. */
    const cake__resp_db_t *locked_shards[CAKE_REDIS_DBS_MAX], *wanted_shards[CAKE_REDIS_DBS_MAX];
    unsigned pending_locks; /* So many locks have not been granted yet. */
} cake__isolation_t;

void cake__isolation_init(cake__isolation_t *isolation, const cake_alloc_t *alloc);
void cake__isolation_free(cake__isolation_t *isolation, const cake_alloc_t *alloc);

/* ---- In a command ------------------------------------------------------------------------------------------------ */

/* Returns whether the command needs validation even outside a script or transaction. */
bool cake__needs_validation(const cake__resp_call_t *call);
void cake__read_set_add_command(const cake__resp_call_t *call);
void cake__read_set_add_key(const cake__resp_call_t *call, unsigned db, cake_slice_t key);
/* Returns whether the client's next command has had a conflict, and needs a lock that the step does not have. */
bool cake__isolation_lacks_lock(const cake__session_t *session);

/* ---- On the event loop thread ------------------------------------------------------------------------------------ */

/* Starts the read set of a step, or of a round of overtaking reads. */
void cake__isolation_begin_reading(struct cake__merging *merging);
void cake__isolation_note_change(struct cake__merging *merging, unsigned db, cake_slice_t record);
/* Validates that read set. If a key has changed, sets has_conflict in its sessions and is_stale in their parts. */
void cake__isolation_end_reading(struct cake__merging *merging);
/* Keeps the keys of the clients that are still in the step, for the second validation. */
void cake__isolation_begin_writing(struct cake__merging *merging);
/* Validates the keys of a part for the second time, just before its write is staged. */
bool cake__isolation_may_stage(cake__step_part_t *part);
/* Stops recording changes and releases the locks of the step. */
void cake__isolation_end_step(struct cake__merging *merging);

/* Adds the session to the waiting sessions, and requests its locks. */
void cake__isolation_await_lock(cake__session_t *session);
bool cake__isolation_has_granted_locks(const cake__isolation_t *isolation);
/* Gives the granted locks to the step that begins, which must serve the waiting clients first. */
void cake__isolation_claim_locks(cake__isolation_t *isolation);

#endif
