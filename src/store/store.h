/* store: keyspaces of documents, with a copy on every node. This layer owns the sets, the lanes that write them to the
 * storage, the queues to the peers, and the sessions by which nodes catch up. It uses no sockets and no files itself:
 * the node and the storage do.
 *
 *   a put        writing ──task──> a lane ──batch──> storage        (group commit; durable before it takes effect here)
 *                   │                 └─commit─> set, watchers
 *                   └─────unit─────> sending ──batches──> peers     (beside the storage, when a level waits for one)
 *   from a peer  sending/receive.c ──task──> a lane ──> ... ──> answered once durable
 *
 * Its modules, each a folder, from the bottom up. CMakeLists.txt says which other modules each may include.
 *
 *   common        RPCs to peers, the state of a peer, and the two interfaces that hide sharding
 *   documents     the keyspaces of this node, the lanes that write them, tombstones that are dropped, timestamps
 *   replicas      which nodes there are, which of them count, and becoming one
 *   wire          messages: heads, operations, compression
 *   sending       batches to the peers, and from them
 *   writing       calls that write, until their level is reached
 *   reading       from this node's storage, and with a level
 *   catching_up   comparing contexts, and sessions that bring what is missing
 *   sharding      keyspaces whose shards are on only some of the nodes
 *   syncing       calls that wait until this node has caught up
 *   watching      changes from now on, or since a position
 *   services      the states that programs derive from shards, and calls to them
 *   verifying     looking for damage
 *
 * Here: opening and closing, statistics, handles of one keyspace, and the interface for the Redis port (frontend.h).
 * Everything runs on the loop thread unless it says otherwise. */
#ifndef CAKE_STORE_STORE_H
#define CAKE_STORE_STORE_H

#include <datacake/store.h>

#include "base/callers.h"
#include "base/list.h"
#include "base/lock.h"
#include "base/map.h"
#include "base/sort.h"
#include "crdt/session.h"
#include "env/env.h"
#include "node/node.h"

#define CAKE__MAX_TOMBSTONES 4000000u /* This is the default of the option max_tombstones. */

#define CAKE__STORE_SERVICE   "datacake.store"
#define CAKE__STORE_EXTENSION "datacake.store"
#define CAKE__MANY_MAX        65536u      /* documents in one call */
#define CAKE__UNIT_BYTES_MAX  (48u << 20) /* of one call, whose documents travel in one message */
#define CAKE__PURGE_TICK_MS   500u
#define CAKE__PURGE_COUNT     400u        /* tombstones dropped in one batch: the loop has other things to do */
#define CAKE__CROWDED_ACTORS  16u         /* a context that lists more, beside one per peer, is crowded (purge.c) */
#define CAKE__WANT_DELAY_MS   400u        /* before a session: batches under way may bring the same */
#define CAKE__PACK_MIN        1024u       /* smaller payloads are not packed */
#define CAKE__UNPACKED_MAX    (64u << 20) /* of a payload when it is unpacked */

typedef struct cake__held cake__held_t; /* a keyspace as this node holds it */
typedef struct cake__peer cake__peer_t;
typedef struct cake__commit_lane cake__commit_lane_t;
typedef struct cake__write_call cake__write_call_t;

/* An RPC to a peer that is under way, listed so that stopping can cancel it. It is freed before `done` runs. */
typedef struct cake__outcall {
    cake__list_t link;
    cake_store_t *store;
    cake_call_t *call;
    cake_reply_fn done;
    void *arg;
} cake__outcall_t;

typedef enum cake__store_state {
    CAKE__STORE_OPENING,
    CAKE__STORE_RUNNING,
    CAKE__STORE_STOPPING, /* calls end, lanes drain */
    CAKE__STORE_CLOSING   /* lanes and storage close */
} cake__store_state_t;

/* A layer above that follows what becomes of writes. All are called on the loop. */
struct cake__unit;
typedef struct cake__witness {
    void (*on_committed)(void *arg, void *write_arg); /* a write is on this node, and waits for its level */
    void (*on_delivered)(void *arg, const cake__peer_t *peer, const struct cake__unit *unit);
    /* A delete that nobody has written, just before watches get the same change; also the end of a lease, which they
     * do not get. */
    void (*on_ended)(void *arg, const cake_change_t *change);
    /* Returns whether the witness has made this write. Such a write does not wait for a keyspace lock (frontend.h). */
    bool (*owns_write)(void *arg, void *write_arg);
    /* This runs with write_arg before such a write is staged. If it returns false, the write gets CAKE_ECONFLICT. */
    bool (*may_stage)(void *arg);
    void *arg;
} cake__witness_t;

/* What all modules use, and what belongs to one of them. Each module has its part of the store in its own header. */
struct cake_store {
    cake_node_t *node;
    cake_env_t *env;
    const cake_alloc_t *alloc;
    const cake_log_t *log;
    cake_store_options_t options;
    cake__store_state_t state;
    cake_storage_t *storage;
    bool is_inline, reads_anywhere, writes_anywhere, storage_fetches;
    uint64_t actor; /* of this run */
    bool is_joined;
    bool is_alone;             /* joined, but not part of a cluster yet: takes writes at level NONE only (join.h) */
    bool lacks_data;           /* atomic: others have documents, and this node has not caught up for the first time */
    uint64_t foreign_told_ns;  /* when it was last logged that a node speaks another version of the protocol */
    uint64_t refused_stamp_ns; /* when one was last refused while this node led; 0: never (stamps.h) */
    bool was_behind;           /* its time of day, when a peer last told its own */
    bool is_confirmed;         /* its time of day: most replicas have agreed in this run (stamps.h) */
    bool is_retiring;          /* The store rejects writes, because its node is leaving the cluster. */
    bool is_retired;           /* The store no longer calls other nodes. */
    cake_store_stats_t stats;
    cake__callers_t callers; /* calls under way on threads of the application */
    uint32_t borrowers;      /* open types and Redis servers; only the loop changes it */
    cake__list_t outcalls;
    const cake__witness_t *witness; /* NULL: none */
    cake__buf_t local_state;        /* frontend.h describes these bytes. */
    cake__map_t agents;             /* This maps keyspace names to agents (documents/agent.h). */

    /* The lower modules reach the higher ones through these four members. scripts/upward-calls has the exceptions. */
    const struct cake__document_hooks *hooks;  /* documents/hooks.h */
    const struct cake__replica_set *all_nodes; /* Each unsharded keyspace has this set (common/replica_set.h). */
    const struct cake__router *router;         /* common/router.h */
    void (*check_stopped)(cake_store_t *store);

    struct cake__documents *documents;
    struct cake__dead_ranges *dead_ranges;
    struct cake__lanes *lanes;
    struct cake__purges *purges;
    struct cake__expiry *expiry;
    struct cake__clearings *clearings;
    struct cake__releases *releases;
    struct cake__wipes *wipes;
    struct cake__leases *leases;
    struct cake__writing *writing;
    struct cake__sending *sending;
    struct cake__reading *reading;
    struct cake__peers *peers;
    struct cake__settling *settling;
    struct cake__joining *joining;
    struct cake__wants *wants;
    struct cake__servings *servings;
    struct cake__watching *watching;
    struct cake__services *services;
    struct cake__repairs *repairs;
    struct cake__store_sharding *sharding;
    struct cake__sharded *sharded; /* These are the sharded keyspaces of the plan. Access is atomic. */
    struct cake__retiring_mark *retiring_mark;
    struct cake__retirement *retirement; /* This is NULL unless the node is leaving (replicas/retire.h). */
    struct cake__ending *ending;         /* store.c */
};

static inline void cake__store_lend(cake_store_t *store)
{
    __atomic_fetch_add(&store->borrowers, 1, __ATOMIC_RELAXED);
}

static inline void cake__store_take_back(cake_store_t *store)
{
    __atomic_fetch_sub(&store->borrowers, 1, __ATOMIC_RELAXED);
}

/* Every call of the application runs between enter and leave. Until it has left, the store, its storage and its
 * environment stay. After an error there is nothing to leave: CAKE_EINVAL (store is NULL), CAKE_ECLOSED. An
 * asynchronous call leaves on the loop, in what it has posted there. */
static inline void cake__store_leave(cake_store_t *store)
{
    cake__callers_leave(&store->callers);
}

static inline int cake__store_enter(cake_store_t *store)
{
    return store == NULL ? CAKE_EINVAL : cake__callers_enter(&store->callers);
}

/* This metadata entry holds the format of the stored data, the node ID and the cluster ID. A store starts in format 1,
 * and changes to format 2 with its first lease or collection tombstone of that format (documents/lease.h). It changes
 * to format 3 with its first sharded keyspace. Older versions would misread that data, and refuse to open it. */
#define CAKE__IDENTITY_META "identity"
#define CAKE__STORE_FORMAT  3u
void cake__put_identity(const cake_store_t *store, uint8_t format, cake__buf_t *out);

/* Lets the store join its cluster and serve its peers, and ends the preparation of its node. A store does that when it
 * opens, unless its node is preparing. */
int cake__store_admit_peers(cake_store_t *store);

/* Runs fn on the loop, between enter and leave. */
int cake__store_run(cake_store_t *store, cake__loop_fn fn, void *arg);
/* Allocates the memory of a call and adds its size to *total, which is limited to options.pending_bytes. The call
 * subtracts the size when it is done. NULL: *err is CAKE_EBUSY or CAKE_ENOMEM. Any thread. */
void *cake__call_new(cake_store_t *store, size_t *total, size_t size, int *err);

static inline bool cake__store_is_stopping(const cake_store_t *store)
{
    return store->state >= CAKE__STORE_STOPPING;
}

/* Calls a method of a peer's store service. If it returns 0, `done` runs exactly once and has to free the reply; after
 * an error it never runs. */
int cake__store_call(cake_store_t *store, uint16_t node_id, const char *method, const cake_slice_t *parts, size_t count,
                     uint64_t timeout_ms, cake_reply_fn done, void *arg);
/* The same for any service of the peer. out may be NULL. */
int cake__store_call_path(cake_store_t *store, uint16_t node_id, const char *path, const cake_slice_t *parts,
                          size_t count, uint64_t timeout_ms, cake_reply_fn done, void *arg, cake__outcall_t **out);
/* As cake__store_call, for what may take long: it ends once nothing of it has moved for stall_ms (rpc.h). */
int cake__store_call_moving(cake_store_t *store, uint16_t node_id, const char *method, const cake_slice_t *parts,
                            size_t count, uint64_t stall_ms, cake_reply_fn done, void *arg, cake__outcall_t **out);

/* Call this function when something that a stopping store waits for has ended. */
static inline void cake__store_check_stopped(cake_store_t *store)
{
    if (store->state == CAKE__STORE_STOPPING)
        store->check_stopped(store);
}

#endif
