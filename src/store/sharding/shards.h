/* shards.h declares the sharded keyspaces of a store. docs/internals/store-sharding.md has the rules.
 *
 * A sharded keyspace consists of a fixed number of *shards*. Each shard is an ordinary keyspace with a reserved name
 * and its own replicas. A call with that name works only on a voter of the shard, and is never forwarded.
 *
 *     layout.h      the replicas of one shard, and its quorums       plan.h       the layouts of all shards
 *     placement.h   the decisions of the planner                     survey.h     what the nodes report to the planner
 *     adoption.c    how a node learns, stores and follows the plan   shards.c     names, lookups and this node's roles
 *     levels.h      the responses that a write or a read requires    poll.h       anti-entropy among the members
 *     forward.h     requests that run on a voter                     route.h      the store's calls on top of them
 *     erase.h       how a former replica deletes its copy            lineage.h    copies that must not be merged
 *     router.c      the table of common/router.h                     replica_set.c  the replica set of a shard
 *     closure.h     names that are about to become sharded           sizes.h      the last known size of each shard
 *     sampling.h    the bytes of the local copies                    headroom.h   whether a shard fits on a disk
 *     marks.h       a set of shards, for confirmations
 *
 * All functions run on the event loop thread, unless a comment says otherwise. */
#ifndef CAKE_STORE_SHARDS_H
#define CAKE_STORE_SHARDS_H

#include <stdatomic.h>

#include "crdt/context.h"
#include "store/common/router.h"
#include "store/sharding/plan.h"
#include "store/store.h"

#define CAKE__SHARD_CLOSED (UINT32_C(1) << 31)

/* This struct holds what the polls of the current epoch have shown about another member. */
typedef struct cake__member_progress {
    cake__context_t awaited; /* The member had this context after awaited_ns, and some of it is missing here. */
    uint64_t awaited_ns;     /* The time is 0 if no context is awaited. */
    uint64_t caught_up_ns;   /* This node has all writes that the member had at this time, unless it is 0. */
    uint64_t whole_due_ns;   /* From this time on, a poll may ask for a context with many gaps as a whole. */
    uint64_t subset_ns;      /* At this time, the member reported a part of its context, all of which is here. */
    uint64_t behind_ns;      /* Until this time, requests avoid the member, because it has said that it is behind. */
    uint64_t declined_ns;    /* Until this time, polls and sessions are urgent, because a write has been declined. */
    bool has_reported;
    bool has_writes; /* The member can be the source of a session, and its context is not empty. */
    bool is_joined;  /* The member accepts single writes (rule 7). */
} cake__member_progress_t;

/* These are the states of the local copy, in the order in which they follow each other (lineage.h). */
typedef enum cake__copy_state {
    CAKE__COPY_CURRENT,   /* The copy is empty, or belongs to the lineage of the layout. */
    CAKE__COPY_OUTDATED,  /* The copy belongs to an older lineage. */
    CAKE__COPY_ERASED,    /* The outdated copy is gone, but the disk still has its mark. */
    CAKE__COPY_UNMARKING, /* The running write of the plan removes that mark. */
} cake__copy_state_t;

/* This struct is the last known size of a shard (sizes.h). */
typedef struct cake__shard_size {
    uint64_t documents;
    uint64_t time_ms; /* The planner has counted the documents at this Unix time. The size is unknown if it is 0. */
} cake__shard_size_t;

/* This struct is the latest estimate of the rows of the local copy (sampling.h). */
typedef struct cake__shard_sample {
    uint64_t row_bytes;    /* An average row has this many bytes of key and value. The size is unknown if it is 0. */
    uint64_t records;      /* The copy had this many records, */
    uint64_t context_hash; /* and this context, */
    uint64_t time_ns;      /* at this time. */
} cake__shard_sample_t;

/* A shard lives as long as its store. Any thread may read the members of the first group. */
typedef struct cake__store_shard {
    cake_store_t *store;
    struct cake__sharded *keyspace;
    unsigned index;
    char name[CAKE_KEYSPACE_NAME_MAX + 1];
    atomic_uint pins; /* This is the number of pins, plus CAKE__SHARD_CLOSED unless this node is a voter. */

    cake__held_t *held; /* This is the local copy, which is empty on most nodes. */
    cake__layout_t layout;
    cake__members_t own; /* This node is this member. The set is empty if the layout lists another disk. */
    uint64_t generation; /* The number increases whenever the local copy is discarded. */
    cake__copy_state_t copy_state;
    cake__member_progress_t progress[CAKE__MEMBERS_MAX];
    uint64_t quorum_ns; /* The copy has every write that a quorum had acknowledged at this time, unless it is 0. */
    uint64_t scan_ns;   /* The latest quorum scan of this node began at this time (forward.h). */
    cake__shard_size_t size;
    cake__shard_sample_t sample;
    bool may_have_staged; /* A write that was not forwarded may still wait for its timestamp. */
} cake__store_shard_t;

/* A sharded keyspace lives as long as its store, even after it has left the plan, because other threads may still use
 * it. Any thread may read it, but of its definition only the name and the count of shards never change. */
typedef struct cake__sharded {
    _Atomic(struct cake__sharded *) next; /* The list is in descending order of the serial numbers. */
    uint64_t serial;                      /* The store numbers its sharded keyspaces from 1, as it learns of them. */
    struct cake__sharded *next_removed;
    bool is_removed; /* The keyspace has left the plan and the list. Its layouts stay deleted. */
    bool is_served;  /* A Redis database of this node uses the keyspace. */
    struct cake__move_counts {
        unsigned started, ended;
    } moves; /* So many moves of its shards have started and ended since the server has last asked. */
    cake__planned_keyspace_t definition;
    cake__store_shard_t shards[];
} cake__sharded_t;

static inline bool cake__sharded_is_deleted(const cake__sharded_t *keyspace)
{
    return cake__layout_is_deleted(&keyspace->shards[0].layout);
}

/* `changed` runs when a shard is new, when its layout or this node's role has changed, and when its copy is discarded.
 * The callback may remove its own listener. */
typedef struct cake__shard_listener {
    cake__list_t link;
    void (*changed)(struct cake__shard_listener *listener, cake__store_shard_t *shard);
} cake__shard_listener_t;

/* A survey reports these facts about the shard services of a node (services/services.h). */
typedef struct cake__service_report {
    bool has_service; /* The node runs a service on the keyspace. */
    bool declines;    /* A state has recently failed during a move to the node. */
    bool has_states;  /* A current replica has a working state, or a new replica has built all its states. */
} cake__service_report_t;

/* This struct is the state of sharding in one store. */
typedef struct cake__store_sharding {
    cake__buf_t plan; /* This is the latest known plan, encoded. */
    uint64_t version;
    uint64_t renumbered; /* A node with an older version than this one gives the shards other numbers. */
    uint64_t stored_version;
    bool is_storing;
    uint64_t next_fetch_ns;       /* Until this time, the node waits for the peer that it has asked for the plan. */
    int plan_err;                 /* The latest plan could not be followed because of this error. */
    cake__store_shard_t **shards; /* These are all shards of the plan, by their numbers. */
    size_t shard_count;
    uint64_t serial;          /* This is the serial number of the latest keyspace. */
    cake__sharded_t *removed; /* These keyspaces have left the plan. */
    cake__closure_t closure;
    uint64_t closed_ns; /* This node has learned of the closure at this time. */
    uint32_t disk;      /* The roles of this node were computed for this disk. */
    uint32_t zone;
    uint64_t steady_changes; /* All shards were steady at this count of changes (cake__shards_are_steady). */
    cake__list_t listeners;
    cake__service_report_t (*report_services)(cake__store_shard_t *shard);
    cake_timer_t timer;
    cake_deferred_t refresh;
    struct cake__forwarding *forwarding;
    struct cake__eraser *eraser;
    struct cake__capacity *capacity;
    struct cake__sizes *sizes;
    struct cake__sampler *sampler;
    struct cake__surveying *surveys; /* These surveys are running (survey.c). */
} cake__store_sharding_t;

/* ---- Any thread -------------------------------------------------------------------------------------------------- */

/* Returns the first element of the list of sharded keyspaces, or NULL. */
static inline cake__sharded_t *cake__sharded_first(const cake_store_t *store)
{
    return __atomic_load_n(&store->sharded, __ATOMIC_ACQUIRE);
}

/* Returns NULL if the keyspace is not sharded. */
static inline cake__sharded_t *cake__sharded_find(const cake_store_t *store, cake_slice_t name)
{
    cake__sharded_t *keyspace = cake__sharded_first(store);
    while (keyspace != NULL && !cake__slice_equal(cake__slice_str(keyspace->definition.name), name))
        keyspace = keyspace->next;
    return keyspace;
}

/* Returns the hash slot of a document. The records of a counter or collection have the slot of its key. */
unsigned cake__record_slot(cake_slice_t key);

/* Each shard has a contiguous range of slots. */
cake__store_shard_t *cake__shard_of_slot(cake__sharded_t *keyspace, unsigned slot);
/* Returns the first hash slot of a shard. The index may equal the count. */
unsigned cake__first_slot(unsigned index, unsigned shard_count);

static inline cake__store_shard_t *cake__shard_of_record(cake__sharded_t *keyspace, cake_slice_t key)
{
    return cake__shard_of_slot(keyspace, cake__record_slot(key));
}

/* A pin keeps the local copy from being erased. This function takes a pin regardless of the role of this node. */
static inline void cake__shard_retain(cake__store_shard_t *shard)
{
    atomic_fetch_add(&shard->pins, 1);
}

static inline void cake__shard_unpin(cake__store_shard_t *shard)
{
    atomic_fetch_sub(&shard->pins, 1);
}

/* Takes a pin if this node is a voter, and returns whether it is. */
static inline bool cake__shard_pin(cake__store_shard_t *shard)
{
    if (atomic_fetch_add(&shard->pins, 1) < CAKE__SHARD_CLOSED)
        return true;
    cake__shard_unpin(shard);
    return false;
}

/* Returns whether this node is a voter, so that requests can run on the local copy. */
static inline bool cake__shard_is_local(const cake__store_shard_t *shard)
{
    return atomic_load(&shard->pins) < CAKE__SHARD_CLOSED;
}

/* Writes "shard 17 of keyspace orders: ", followed by the formatted text, and returns `out`. */
const char *cake__shard_say(const cake__store_shard_t *shard, char out[CAKE__SHARD_TEXT_MAX], const char *format, ...)
    CAKE_PRINTF(3, 4);

/* ---- shards.c ---------------------------------------------------------------------------------------------------- */

/* Returns the shard with this reserved name, or NULL. */
cake__store_shard_t *cake__shard_named(cake_store_t *store, cake_slice_t name);

/* Returns whether a node with this version of the plan is known to give the shards the same numbers as this node. The
 * high half of a version counts the recoveries, and a recovery may have lost a deletion. */
static inline bool cake__has_same_numbers(const cake__store_sharding_t *sharding, uint64_t version)
{
    return sharding->renumbered == 0 || (version >= sharding->renumbered && version >> 32 == sharding->version >> 32);
}

/* Returns a number that identifies this node's disk, or 0 while the node is no part of a cluster. */
uint32_t cake__own_disk(const cake_store_t *store);

/* Returns the peer of a member, or NULL for this node. */
cake__peer_t *cake__shard_peer(const cake__store_shard_t *shard, unsigned position);

/* Returns the members that are not known to be down, and have not set their copies aside. */
cake__members_t cake__shard_live_members(const cake__store_shard_t *shard);

/* Returns whether this node accepts the writes of other nodes. */
bool cake__shard_receives(const cake__store_shard_t *shard);

/* Returns whether this node is a voter. Unlike cake__shard_is_local, the result is also true during a load. */
bool cake__shard_is_voter(const cake__store_shard_t *shard);

/* Returns the members whose nodes have another disk than the layout names. */
cake__members_t cake__shard_replaced_members(const cake__store_shard_t *shard);

/* Returns whether the shard has lost most or all of its replicas, and waits for an operator to accept that loss. */
bool cake__shard_is_lost(const cake__store_shard_t *shard);

/* Returns whether this peer is a voter of a shard whose other voters have all been removed or have lost their disks. */
bool cake__peer_has_last_copy(const cake__peer_t *peer);

/* Returns the message for a request on a shard that has a load. */
const char *cake__shard_say_closed(const cake__store_shard_t *shard, char out[CAKE__SHARD_TEXT_MAX]);

/* Returns whether anything of the shard is on this node. */
bool cake__shard_has_copy(const cake__store_shard_t *shard);

/* Returns a number that increases with every change of a shard (cake__documents_t.shard_changes). */
uint64_t cake__shard_changes(const cake_store_t *store);

/* Returns whether all shards are *steady*: no shard moves, and this node is either a voter or has no copy. The result
 * is cached until the next change of a shard. */
bool cake__shards_are_steady(cake_store_t *store);

/* Returns the number of shards that list this node or have a current copy here. A drain waits until it is 0. */
size_t cake__shards_held(const cake_store_t *store);

/* Writes node IDs as in "node 2" or "nodes 2, 4, 5", and returns `out`. */
#define CAKE__MEMBERS_TEXT_MAX (8u + 7u * CAKE__MEMBERS_MAX)
const char *cake__members_text(const cake__layout_t *layout, cake__members_t members, char out[CAKE__MEMBERS_TEXT_MAX]);

void cake__shards_listen(cake_store_t *store, cake__shard_listener_t *listener); /* cake__list_remove ends it. */

/* Logs what the operator should know about the next layout of the shard. */
void cake__shard_log_change(const cake__store_shard_t *shard, const cake__layout_t *next);

/* Computes this node's role from the layout and the state of the copy, and notifies the listeners. */
void cake__shard_take_role(cake__store_shard_t *shard);

/* ---- adoption.c -------------------------------------------------------------------------------------------------- */

/* The first function returns 0 or CAKE_ENOMEM. The second one blocks, and runs after the keyspaces have been loaded. */
int cake__sharding_init(cake_store_t *store);
int cake__sharding_load(cake_store_t *store);
void cake__sharding_start(cake_store_t *store);
void cake__sharding_stop(cake_store_t *store);
void cake__sharding_free(cake_store_t *store);

/* Follows an encoded plan, unless this node knows a later one. Returns 0 or an error of cake__store_plan_decode. */
int cake__plan_adopt(cake_store_t *store, cake_slice_t plan);

/* Notes that the peer knows this version of the plan, and fetches the plan if it is newer. */
void cake__plan_heard(cake__peer_t *peer, uint64_t version);

/* Computes the roles again at the end of this turn, because this node's disk may have another number. */
void cake__sharding_refresh(cake_store_t *store);

/* Discards what depends on a process of the peer that has ended. */
void cake__sharding_forget_run(cake__peer_t *peer);

void cake__handle_plan(cake_rpc_call_t *call, void *store);

#endif
