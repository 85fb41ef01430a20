/* replica.h: the replica of one group on this node.
 *
 *   replica.c           its lifetime, its messages and its timers   apply.c         running the state machine
 *   serve.c             the requests that a replica receives        snapshots.c     taking and sending snapshots
 *   placement.c         which nodes are members, and who leads      speculation.c   the requests for an executor
 *   state_checksum.h    comparing the states of the replicas        log_cache.h     the part of the log in memory
 *   snapshot_policy.h   limiting garbage and the memory of a save   downgrade.c     members of earlier versions
 *   versions.h          the versions of the state machine           slots.h         queued requests and replies */
#ifndef CAKE_GROUP_REPLICA_H
#define CAKE_GROUP_REPLICA_H

#include "group/executor/state_checksum.h"
#include "group/log/snapshot_policy.h"
#include "group/machine.h"
#include "group/peers.h"
#include "group/log/log_cache.h"
#include "group/log/salvage.h"
#include "group/log/wal.h"
#include "raft/raft.h"

/* Real storage IDs are odd, so a replica with one of these IDs never votes. */
#define CAKE__STORAGE_DAMAGED 0u /* The snapshot of the replica is missing or unreadable. */
#define CAKE__STORAGE_UNKNOWN 2u /* Only the snapshot of the replica is left. */

/* A replica accepts no further entries while its committed but unapplied entries have this size. */
#define CAKE__GROUP_BACKLOG_BYTES (32u << 20)

typedef enum cake__group_machine_phase {
    CAKE__MACHINE_UNLOADED,
    CAKE__MACHINE_IDLE,
    CAKE__MACHINE_BUSY, /* A job owns the machine. */
} cake__group_machine_phase_t;

/* A read is a request of queries that waits for its barrier. A leader keeps at most one read per node. */
typedef struct cake__group_read {
    struct cake__group_read *next;
    cake__raft_barrier_t barrier;
    uint16_t node_id;
    size_t len;
    uint8_t request[];
} cake__group_read_t;

/* Only the replica of a group with an executor has this state. */
typedef struct cake__group_speculation {
    struct cake__group_slot *slots;
    cake__list_t ready_slots;
    uint64_t index; /* The machine includes the log up to the entry with this index and term, unless both are 0. */
    uint64_t term;
    uint64_t withheld;    /* A member of an earlier version needs a snapshot that covers this entry, unless it is 0. */
    uint64_t announce_ns; /* The followers learn the commit index at this time, unless it is 0. */
    uint64_t time_ms;     /* The latest entry or request of any leader has had this time. */
    bool is_loaded;       /* The latest request had so many items that another entry will probably follow soon. */
    bool is_draining;     /* No request runs until that entry is applied. */
    bool has_predecessor; /* A deleted group has had the same name. */
    cake__state_checks_t checks; /* The machine owns this member. */
    cake__state_checksum_t checksums;
    cake__snapshot_policy_t snapshot_policy;
    uint64_t hold_ns;    /* Until this time, a backup of the shards decides when to take a snapshot (export.h). */
    uint64_t hold_index; /* That backup needs a snapshot that covers this entry. */
    uint16_t holder;     /* That backup runs on this node. */
} cake__group_speculation_t;

struct cake__group_replica {
    cake__raft_t raft;
    cake_group_t *group;    /* The replica is retired if group->replica does not point back to it. */
    cake__raft_id_t origin; /* This was the replica's first member ID. Only a rescue gives it another member ID. */
    cake__raft_id_t newest_member; /* This is the highest member ID that a node has reported in a status. */
    uint64_t storage;

    /* These members hold the state of the core that the replica has last reacted to. */
    cake__raft_id_t seen_leader;
    uint64_t seen_term;
    uint64_t seen_config_index;
    uint64_t leader_changes;

    uint64_t election_ns; /* This is the election timeout, or 0 if none is set. */
    uint32_t election_count;
    uint32_t job_count; /* A retired replica is freed after its last job. */

    /* A leader uses these members. A replica without a leader also collects the reports. */
    uint64_t retry_ns;
    uint64_t review_ns;   /* The leader reviews the placement at this time. */
    uint64_t replan_ns;   /* Until this time, a shard waits for a plan without its draining voters. */
    uint64_t quorum_ns;   /* The leader steps down at this time, unless it is 0. */
    uint64_t transfer_ns; /* A running transfer is canceled at this time. Otherwise, no transfer starts before it. */
    cake__map_t reports;  /* This map holds the standing of the members that have reported a problem. */
    cake__group_read_t *reads;

    cake__group_machine_t machine;
    cake__group_machine_phase_t phase;
    int failure;       /* This error has stopped the machine. */
    uint64_t phase_ns; /* A busy machine counts as stalled at this time. An unloaded machine is loaded at this time. */
    uint64_t applied;
    uint64_t version; /* The machine had this version at that index. A job may be changing the machine's own member. */
    cake__residency_t residency;
    cake__log_salvage_t *salvage;           /* This may be NULL. */
    cake__group_speculation_t *speculation; /* This may be NULL. */
    cake__list_t worker_link;
    uint64_t starved_ns; /* A replica that still waits for a worker at this time is unfit. */

    cake__snapshot_file_t file;             /* This file holds raft.snapshot. */
    cake__snapshot_file_t incoming;         /* This file holds the chunks that have arrived from the leader. */
    struct cake__early_chunk *early_chunks; /* These messages have arrived while a chunk was being stored. */
    cake__list_t snapshot_link;
    uint64_t snapshot_ns; /* No snapshot is taken before this time. */
    int save_failure;     /* The latest attempt has failed with this error, if snapshot_ns is not 0. */
    bool is_snapshot_due; /* A snapshot is needed even though the log is short. */
    bool is_saving;
    atomic_bool is_save_urgent;     /* The running save must not pause. */
    uint64_t save_index;            /* The latest save covers the log up to this entry. */
    uint64_t save_start_ns;         /* The latest save has started at this time. */
    cake__snapshot_report_t report; /* The members that describe finished snapshots are kept here. */

    uint64_t settled_ns; /* Until this time, the replica is just being created or deleted. */
    bool has_diverged;
    bool has_reported_unfit;
};

/* A job is work of a replica on a lane. This struct is the first member of a larger allocation. */
typedef struct cake__group_job {
    cake_work_t work;
    cake__group_replica_t *replica;
    cake_groups_t *groups; /* A lane uses this member and the next one, because replica->group can change meanwhile. */
    const char *group_name;
    cake__group_worker_t *worker; /* This is NULL if the job runs on the snapshot lane. */
    cake_event_fn finish;         /* This callback runs on the event loop thread, even if the replica is retired. */
    int err;
} cake__group_job_t;

typedef void (*cake__replica_send_fn)(cake__group_replica_t *replica, const cake__raft_message_t *message);

/* Returns the group's replica if it takes part in Raft, or NULL. group may be NULL. */
static inline cake__group_replica_t *cake__group_active(const cake_group_t *group)
{
    cake__group_replica_t *replica = group == NULL ? NULL : group->replica;
    return replica != NULL && replica->storage == group->groups->wal->position.storage ? replica : NULL;
}

static inline bool cake__replica_is_active(const cake__group_replica_t *replica)
{
    return cake__group_active(replica->group) == replica;
}

static inline bool cake__replica_leads(const cake__group_replica_t *replica)
{
    return replica->raft.role == CAKE__RAFT_LEADER;
}

/* Returns whether the group has committed its deletion. */
static inline bool cake__replica_is_deleted(const cake__group_replica_t *replica)
{
    return replica->raft.config.is_deleted && replica->raft.config_index <= replica->raft.commit;
}

/* Returns whether the machine includes entries that are not known to be committed. */
static inline bool cake__replica_is_speculating(const cake__group_replica_t *replica)
{
    return replica->speculation != NULL && replica->speculation->index > replica->applied;
}

/* Returns a number that identifies the history of the log. A rescue raises the upper half of the term. */
static inline uint64_t cake__replica_history(const cake__group_replica_t *replica)
{
    return replica->group->id + (replica->raft.hard.term >> 32);
}

static inline bool cake__replica_is_stalled(const cake__group_replica_t *replica)
{
    return replica->phase == CAKE__MACHINE_BUSY && replica->phase_ns <= replica->group->groups->now_ns;
}

/* Returns whether the replica has waited too long for a worker. */
static inline bool cake__replica_is_starved(const cake__group_replica_t *replica)
{
    return cake__list_is_linked(&replica->worker_link) && replica->starved_ns <= replica->group->groups->now_ns;
}

static inline cake__group_peer_t *cake__replica_peer(const cake__group_replica_t *replica, cake__raft_id_t member)
{
    return cake__group_peer_find(replica->group->groups, cake__raft_node_of(member));
}

/* replica.c */
/* Returns NULL if the node does not have this kind of state machine. */
const cake_machine_t *cake__groups_find_kind(const cake_groups_t *groups, const char *name);
/* Gives the group an empty replica, and retires the previous one. Returns 0 or CAKE_ENOMEM. */
int cake__replica_create(cake_group_t *group, cake__raft_member_t member);
/* Removes the replica from its group. Unless the node is closing, the data of the replica is erased. */
void cake__replica_retire(cake__group_replica_t *replica);
void cake__replica_mark_damaged(cake__group_replica_t *replica);
/* Passes an event to the core and touches the group. */
int cake__replica_step(cake__group_replica_t *replica, cake__raft_event_t event);
void cake__replica_send(cake__group_replica_t *replica, const cake__raft_message_t *message);
void cake__replica_advance(cake__group_replica_t *replica);
/* Reacts to a peer that has failed, returned or changed. */
void cake__replica_reconnect(cake__group_replica_t *replica, const cake__group_peer_t *peer);
void cake__replica_on_message(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body);
/* Returns whether the replica could serve requests promptly as a leader. */
bool cake__replica_is_fit(const cake__group_replica_t *replica);
/* Returns whether the replica is fit and reaches a quorum. A handover skips the pre-vote, so a successor without a
 * quorum would depose the leader and then lose its election. */
bool cake__replica_can_take_over(const cake__group_replica_t *replica);
/* Runs run(job) on job->worker or on the snapshot lane, then calls job->finish(job), and frees the job. */
void cake__replica_submit(cake__group_job_t *job, cake_event_fn run);

/* placement.c */
/* Chooses the first members of a group. Returns false if too few nodes are available. */
bool cake__group_place(const cake_group_t *group, uint64_t group_id, cake__raft_config_t *config);
/* Returns the members that can exchange messages with this replica, including the replica itself. */
cake__raft_set_t cake__replica_reachable(const cake__group_replica_t *replica);
/* Returns whether the group has fewer voters than it should, although another node could vote. */
bool cake__replica_lacks_voters(const cake__group_replica_t *replica);
/* Returns the voters that could lead. */
cake__raft_set_t cake__replica_eligible(const cake__group_replica_t *replica);
/* Returns the number of eligible voters that are preferred to this replica as the leader. */
unsigned cake__replica_rank(const cake__group_replica_t *replica);
void cake__replica_note_standing(cake__group_replica_t *replica, const cake__group_status_t *status);
void cake__replica_review(cake__group_replica_t *replica);

/* serve.c */
void cake__replica_on_request(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body);
/* Returns the link to a read that may run once the index is applied, or NULL. */
cake__group_read_t **cake__replica_find_read(cake__group_replica_t *replica, uint64_t index);
void cake__replica_drop_read(cake__group_replica_t *replica, cake__group_read_t **link);
/* Returns whether the leader has to pause before it appends further commands. */
bool cake__replica_is_backlogged(const cake__group_replica_t *replica);
void cake__group_entry_encode(uint64_t time_ms, const cake__group_request_t *request, cake__buf_t *out);
/* Decodes the request and the leader's time from a log entry. Returns false if the entry has no request, or is
 * evicted. */
bool cake__group_entry_decode(const cake__raft_entry_t *entry, cake__group_request_t *request, uint64_t *time_ms);
void cake__group_send_reply(cake_group_t *group, const cake__group_reply_t *reply);
void cake__group_on_reply(cake_groups_t *groups, uint64_t group_id, cake_slice_t body);

/* speculation.c, slots.c and feed.c. These functions require replica->speculation, except for the one that drops. */
void cake__replica_queue_execution(cake__group_replica_t *replica, const cake__group_request_t *request);
/* Fills in the members that describe the state, for the first item of a request from this node. */
cake__execution_t cake__replica_describe_execution(const cake__group_replica_t *replica, uint16_t node_id);
/* Returns the time of a leader, which starts no earlier than the last entry of its predecessor. */
uint64_t cake__replica_advance_time(cake__group_replica_t *replica);
void cake__replica_execute(cake__group_replica_t *replica);
void cake__replica_drop_slots(cake__group_replica_t *replica);
void cake__replica_publish_effects(cake__group_replica_t *replica, const cake__group_outcome_t *outcome);

/* apply.c */
/* Discards a state that does not match the log. CAKE_ENOMEM counts as a failure of the machine. */
void cake__replica_rebuild_machine(cake__group_replica_t *replica, int cause);
void cake__replica_apply(cake__group_replica_t *replica);
void cake__replica_occupy_machine(cake__group_replica_t *replica);
/* Returns NULL if no worker is available. A turn then follows when that may have changed. */
cake__group_worker_t *cake__group_find_worker(cake_groups_t *groups);
/* Gives free workers to the replicas that wait for one. */
void cake__group_workers_dispatch(cake_groups_t *groups);

/* downgrade.c */
bool cake__downgrade_allows_effects(const cake_group_t *group, const cake__group_peer_t *peer, cake_slice_t effects);
/* Returns false if the message must be dropped. Its receiver then gets a snapshot. */
bool cake__downgrade_allows_message(cake__group_replica_t *replica, const cake__raft_message_t *message);
void cake__downgrade_advance(cake__group_replica_t *replica);
/* Returns whether the peer must not take part in the group, because it may not know that databases are sharded. If
 * is_certain is true, a peer whose version is unknown does not count. peer may be NULL. */
bool cake__downgrade_excludes(const cake_group_t *group, const cake__group_peer_t *peer, bool is_certain);
/* Returns whether the peer is known to drop the requests of a window. peer may be NULL. */
bool cake__downgrade_rejects_windows(const cake__group_peer_t *peer);
/* Updates has_shards and allows_windows. The function runs several times per second. */
void cake__downgrade_tick(cake_groups_t *groups);

/* snapshots.c */
uint64_t cake__group_default_threshold(const cake_groups_t *groups);
uint64_t cake__group_snapshot_threshold(const cake_groups_t *groups);
/* Returns whether snapshots have been failing for so long that the log must stop growing. */
bool cake__replica_is_log_full(const cake__group_replica_t *replica);
void cake__replica_save_if_due(cake__group_replica_t *replica);
/* Reads the chunk that the message names, and passes the complete message to `send`. */
void cake__replica_send_chunk(cake__group_replica_t *replica, const cake__raft_message_t *message,
                              cake__replica_send_fn send);
/* Returns the members that get no messages, because a new snapshot will serve them better than the log. */
cake__raft_set_t cake__replica_await_snapshot(cake__group_replica_t *replica);
unsigned cake__replica_chunk_window(cake__raft_t *raft, cake__raft_id_t member);
/* Keeps a message with a chunk until the previous chunk is stored, or drops the message. */
void cake__replica_keep_early_chunk(cake__group_replica_t *replica, cake__group_peer_t *peer, cake_slice_t message);
void cake__replica_drop_early_chunks(cake__group_replica_t *replica);
bool cake__replica_store_chunk(cake__raft_t *raft, const cake__raft_message_t *message);
/* Starts to append a chunk to a file of repair.c. Returns false if it cannot. */
bool cake__replica_store_fetched_chunk(cake__group_replica_t *replica, const cake__raft_message_t *message,
                                       cake__snapshot_file_t file);
/* Makes a complete file the replica's snapshot, or discards the file if it is outdated. */
void cake__replica_adopt_file(cake__group_replica_t *replica, cake__manifest_t *manifest);
void cake__group_snapshots_dispatch(cake_groups_t *groups);
/* Queues a file for erasing, and clears *file. */
void cake__group_discard_file(cake_groups_t *groups, cake__snapshot_file_t *file);
void cake__group_erase_garbage(cake_groups_t *groups);

#endif
