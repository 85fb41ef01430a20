/* group: Multi-Raft, a node extension that hosts the Raft core for many groups. docs/internals/raft.md has the design.
 *
 *   groups.c     startup, shutdown and the turn         replica.h    a replica on this node, and its files
 *   api.c        commands and queries from any thread   peers.h      heartbeats and streams between nodes
 *   handles.c    the lifetime of a group's struct       machine.h    the replicated state and its sessions
 *   client.c     batching, resending and timeouts       wire.h       the formats of records
 *   locate.c     finding leaders and inviting members   prefetch.c   overlapping cache misses
 *
 *   log/         the shared write-ahead log, snapshots, and the recovery of replicas at startup
 *   inventory/   which groups exist: names, creation and deletion, and groups that are split or lost
 *   placement/   which nodes hold a group, and which node leads it
 *   executor/    commands that run only on the leader, the feed of their effects, and checksums of their state
 *   remote/      listing, draining, backup and rescue, on this node and from other nodes
 *
 * An event, such as a message, a timer or a finished write, only changes state and *touches* the affected group. At the
 * end of the loop's step, the *turn* advances every touched group, which does whatever its state requires. The turn
 * then starts one write to the log and one write to each peer. A group that has nothing to do has no timer.
 *
 * The path of a large value has several copies, which together would silence the node for longer than its peers wait.
 * A turn therefore ends after one large copy, and the loop sends its heartbeats before the next turn. Even one
 * copy of a *huge* value, of 64 MiB or more, may take too long. A node therefore announces such a value in its
 * heartbeats, and all nodes are *patient* for the next seconds: they allow more silence, and calls get more time.
 *
 * All functions run on the event loop thread unless their comment says otherwise. */
#ifndef CAKE_GROUP_GROUP_H
#define CAKE_GROUP_GROUP_H

#include "group/log/chunks.h"
#include "group/executor/executor.h"
#include "node/node.h"

#define CAKE__GROUPS             "datacake.groups" /* This names the extension, service, gossip key and registers. */
#define CAKE__GROUP_KINDS_MAX    64u
#define CAKE__GROUP_WORKERS      16u /* This many workers can be busy, not counting those that have stalled. */
#define CAKE__GROUP_WORKERS_MAX  256u
#define CAKE__GROUP_STALL_MS     2000u /* A disk or a state machine that is busy for this long counts as stalled. */
#define CAKE__GROUP_RETRY_MS     100u
#define CAKE__GROUP_BYTES_PER_MS (32u << 10) /* A timeout grows by 1 ms for this many bytes of data. */
#define CAKE__GROUP_PREFETCH     16u         /* This many groups are prefetched together. */

typedef struct cake__group_peer cake__group_peer_t;
typedef struct cake__group_replica cake__group_replica_t;

/* A call is one command, query, transfer or deletion of the program. */
typedef struct cake__group_call {
    union {
        cake_post_t post;  /* The call travels to the event loop thread. */
        cake__list_t link; /* The call is in a queue. */
    };
    cake_group_t *group;
    cake_group_fn fn; /* This is NULL after the call has timed out. */
    void *arg;
    cake__group_abandoned_fn is_abandoned; /* This may be NULL. */
    uint64_t deadline_ns;
    cake__group_request_kind_t kind;
    uint32_t len;
    bool ends_request; /* The call is the last one of a request in flight. */
    uint8_t slack_ms;  /* The call waits this long for another call, with which it can share a request. */
    bool is_repeated;  /* The call has run in a window without effects, and waits to be sent again. */
    uint8_t data[];
} cake__group_call_t;

/* The first sent_count calls of a queue are in flight. They form one request, or the requests of a window. */
typedef struct cake__group_queue {
    cake__list_t calls;
    uint64_t sequence;  /* This is the number of the first request, or 0 if there is none. */
    uint64_t sent_term; /* The requests were last sent to the leader of this term. */
    uint64_t resend_ns;
    uint64_t sent_bytes;
    uint32_t sent_count;
    uint32_t attempts;
    uint64_t window_end;   /* The numbers of the window's calls are below this one. It is 0 without a window. */
    uint64_t trip_ns;      /* The window has this round trip. */
    uint64_t extend_ns;    /* The window gets no further request before this time. */
    uint64_t result_bytes; /* Results of this size have arrived since the latest acknowledgment. */
} cake__group_queue_t;

typedef enum __attribute__((packed)) cake__group_lookup {
    CAKE__LOOKUP_IDLE,
    CAKE__LOOKUP_RUNNING,  /* A call to the group's register is running. */
    CAKE__LOOKUP_OUTDATED, /* The group has been deleted since that call began, so its result is ignored. */
} cake__group_lookup_t;

/* These values say what the latest read of a group's register has shown. */
typedef enum __attribute__((packed)) cake__group_naming {
    CAKE__NAMING_OWN,       /* The register names the group, or has not been read yet. */
    CAKE__NAMING_EARLIER,   /* The register names a group with an earlier incarnation. */
    CAKE__NAMING_RIVAL,     /* The register names another group with the same incarnation. */
    CAKE__NAMING_RECLAIMED, /* The named group is obsolete, so the next read is followed by a write. */
    CAKE__NAMING_LATER,     /* The register has a later incarnation, so the group is either deleted or split. */
} cake__group_naming_t;

/* This struct sums up what the members have reported about a group's name in the current census (inventory.h). */
typedef struct cake__group_tally {
    cake__raft_set_t holders; /* These members of the local replica's configuration have a replica. */
    bool is_counted : 1;      /* The group has had its ID since the census began. */
    bool has_replica : 1;
    bool has_rival : 1;
    bool has_successor : 1; /* A replica has a later incarnation. */
    bool has_unknown : 1;   /* A replica is on a node of version 0.3.0, which does not report IDs. */
} cake__group_tally_t;

/* A client has this state only while calls are in progress, which keeps idle groups small. */
typedef struct cake__group_calls {
    cake__group_queue_t queues[CAKE__GROUP_REQUEST_KINDS];
    uint64_t search_ns; /* The next search for the group or for its leader starts at this time. */
    uint64_t sweep_ns;  /* The next search for abandoned calls starts at this time. */
} cake__group_calls_t;

typedef struct cake__group_client {
    cake__list_t arrivals;      /* The next turn moves these calls to their queues. */
    cake__group_calls_t *calls; /* This is NULL while all queues are empty. */
    uint64_t generation;        /* This is the generation of this run's session, or 0 if it is not known yet. */
    uint64_t previous_sequence;
    uint64_t previous_hash;
    uint64_t leader_term;
    uint16_t leader; /* According to a status record, this node leads in leader_term. It may be 0. */
    uint16_t relay;  /* This node has sent that record, and can forward requests to the leader. */
} cake__group_client_t;

/* A node has this struct for every group that it has opened or hosted. The struct stands for a name, so it represents
 * the next group with that name after a deletion. */
struct cake_group {
    cake_groups_t *groups;
    cake__list_t touched_link;
    cake__list_t wal_link;
    uint64_t id;                    /* This is 0 while the descriptor is unknown. */
    cake__group_replica_t *replica; /* This is NULL if the node has no replica. */
    cake__executor_t *executor;     /* This may be NULL. */
    cake__group_client_t client;
    bool is_member_dirty;   /* The next write includes a new member record. */
    bool is_copy_due;       /* The next write includes all live entries again, so that their old rows can be erased. */
    bool has_kind_conflict; /* The program has opened the group with a kind that differs from the descriptor's. */
    bool has_count_option;  /* The program has passed a replica count to cake_group_open. */
    uint8_t replicas;
    uint8_t opened_replicas; /* This member and the next one are the options of cake_group_open, or 0 without a kind. */
    uint8_t min_replicas;
    cake__group_lookup_t lookup;
    cake__group_naming_t naming;
    bool is_shard;        /* The name begins with CAKE__SHARD_PREFIX. */
    bool is_split;        /* Another group has the same name, so this group rejects commands and deletions. */
    bool is_doubted;      /* A census has to find out whether the group is split, lost or deleted. */
    bool has_no_rival;    /* This node has created the group, or a census has found no other group with its name. */
    uint8_t empty_counts; /* This many censuses in a row have reached all members and found no replica. */
    cake__group_tally_t tally;
    uint32_t references; /* This counts the program's handles and the retired replicas that still have jobs. */
    uint32_t descriptor_len;
    uint8_t *descriptor;
    const char *kind; /* This name belongs to groups->kind_names. */
    cake_timer_t timer;
    cake__list_t link;
    cake__list_t check_link; /* The inventory has yet to compare the group with its register. */
    cake_group_t *namesake;  /* This is the next group with the same name. Only the first one is in by_name. */
    uint64_t lookup_ns;      /* The latest read of the group's register began at this time. */
    uint64_t voters_ns;      /* A creation waits until this time for members that have no groups yet. It may be 0. */
    uint64_t confirmed_ns;   /* A read that began at this time has shown that the group is not deleted. It may be 0. */
    /* This is the node's latest member ID. It outlives the replica, so that a delayed invitation cannot revive a member
     * that has forgotten its votes. */
    cake__raft_id_t member;
    uint64_t member_row; /* This row of the write-ahead log has the latest member record, unless it is 0. */
    char name[];
};

typedef enum cake__groups_phase {
    CAKE__GROUPS_LOADING, /* The thread that opens the groups still owns all state. */
    CAKE__GROUPS_RUNNING,
    CAKE__GROUPS_LEAVING, /* The node hands over its leaderships and finishes its calls. */
    CAKE__GROUPS_CLOSING, /* The node waits for its jobs and streams. */
    CAKE__GROUPS_CLOSED,  /* The node waits for its lanes. */
} cake__groups_phase_t;

typedef struct cake__group_worker {
    cake_lane_t *lane; /* The lane is opened when it is first needed. */
    uint64_t stall_ns; /* The running job counts as stalled at this time. It is 0 while the worker is free. */
} cake__group_worker_t;

struct cake_groups {
    cake_node_t *node;
    cake_env_t *env;
    const cake_alloc_t *alloc;
    cake_groups_options_t options;
    cake_machine_t *kinds;
    cake_group_t *database; /* This is the group of the consistent Redis databases if it has an executor, or NULL. */
    bool has_shards;        /* The cluster may have sharded databases (downgrade.c). */
    uint64_t sharded_ns;    /* This node has last had a reason for that assumption at this time. */
    cake__groups_phase_t phase;
    bool is_draining;
    cake__callers_t callers;
    atomic_size_t call_bytes; /* This is the memory of all calls in progress. */
    size_t pending;           /* This many callbacks must still arrive before the groups can be freed. */
    uint64_t now_ns;          /* This is the time at which the current event began. */
    uint64_t start_ns;
    uint64_t warning_ns; /* No further warning about an unresolved group is logged before this time. */
    uint64_t last_sequence;
    uint64_t voters_stamp; /* The leaders have reviewed their groups for this value of cake__voters_stamp. */
    uint8_t warned_count;  /* The count option of the database has been compared with this count. */
    size_t lookup_count;   /* This many calls to the registers are running. */
    cake_groups_stats_t stats;

    cake__list_t all;
    cake__map_t by_id;
    cake__map_t by_name;
    cake__map_t kind_names; /* This map holds one copy of the name of each kind that a group has had. */
    cake__list_t touched;
    cake_deferred_t turn;
    cake_timer_t next_turn;
    uint64_t turn_count;
    bool is_in_turn;
    bool has_copied;      /* This step of the loop has copied a large record, so further large copies have to wait. */
    unsigned short_turns; /* This many turns in a row have ended early for that reason. */
    uint64_t turn_bytes;  /* The current turn has applied effects of this size. */
    uint64_t read_bytes;  /* The local replicas have returned results of this size in the current turn. */
    cake__buf_t scratch;

    struct cake__group_peers *peers;
    struct cake__wal *wal;
    struct cake__inventory *inventory;
    cake__group_worker_t workers[CAKE__GROUP_WORKERS_MAX];
    cake__list_t worker_queue; /* These replicas wait for a free worker. */
    cake__snapshot_disk_t disk;
    cake_lane_t *snapshot_lane;
    cake__list_t snapshot_queue; /* These replicas wait until a running snapshot is saved. */
    unsigned save_count;
    cake__list_t disposals; /* These retired replicas wait until their state machines are destroyed. */
    cake_work_t disposal;   /* This work destroys the first of them. */
    cake__list_t garbage;   /* These snapshot files wait to be erased. */
    size_t garbage_count;   /* This number also includes the files that are being erased. */
};

#define CAKE__GROUPS_FOR_EACH(group, groups)                                                                           \
    for (cake_group_t *group = cake__groups_next(groups, &(groups)->all); (group) != NULL;                             \
         (group) = cake__groups_next(groups, &(group)->link))

static inline cake_group_t *cake__groups_next(const cake_groups_t *groups, const cake__list_t *link)
{
    return link->next == &groups->all ? NULL : CAKE_CONTAINER_OF(link->next, cake_group_t, link);
}

static inline uint64_t cake__groups_after_ms(const cake_groups_t *groups, uint64_t delay_ms)
{
    return groups->now_ns + delay_ms * CAKE_NS_PER_MS;
}

/* Returns the executor of the group, or NULL. */
static inline cake__executor_t *cake__group_executor(const cake_group_t *group)
{
    return group->executor;
}

/* groups may be NULL. */
static inline cake_group_t *cake__groups_database(const cake_groups_t *groups)
{
    return groups == NULL ? NULL : groups->database;
}

static inline bool cake__groups_have_shards(const cake_groups_t *groups)
{
    return groups->has_shards || (groups->database != NULL && groups->database->executor->needs_shards);
}

static inline bool cake__group_is_database(const cake_group_t *group)
{
    return strcmp(group->name, CAKE__DATABASE_GROUP) == 0;
}

static inline bool cake__is_shard_name(const char *name)
{
    return strncmp(name, CAKE__SHARD_PREFIX, strlen(CAKE__SHARD_PREFIX)) == 0;
}

/* api.c. Any thread may call these functions. */
int cake__group_start_joined_call(cake_group_t *group, cake__group_request_kind_t kind, const cake_slice_t parts[2],
                                  cake_group_fn fn, void *arg);
int cake__group_start_call(cake_group_t *group, cake__group_request_kind_t kind, cake_slice_t data, cake_group_fn fn,
                           void *arg);

/* peers.c */
/* Makes the nodes patient if a value of this size is huge. */
void cake__groups_expect_copies(cake_groups_t *groups, size_t bytes);

/* groups.c */
/* Notes that the event loop thread has copied this many bytes. */
void cake__groups_note_copy(cake_groups_t *groups, size_t bytes);
void cake__groups_schedule_turn(cake_groups_t *groups);
void cake__group_touch(cake_group_t *group);
/* Returns whether the time has come. If it has not, the group will be touched at that time. */
bool cake__group_is_due(cake_group_t *group, uint64_t time_ns);
/* Touches the group after the delay, and returns that time. */
uint64_t cake__group_wake_after(cake_group_t *group, uint64_t delay_ms);
/* Runs fn on the event loop thread, unless the groups are closing. Any thread may call this function. */
int cake__groups_run(cake_groups_t *groups, cake__loop_fn fn, void *arg);

/* handles.c */
/* Finds or adds the group that has this descriptor. Returns 0, CAKE_ECORRUPT or CAKE_ENOMEM. If another incarnation
 * has the name, the function stores that group in *out and returns CAKE_ECONFLICT. */
int cake__group_learn(cake_groups_t *groups, cake_slice_t descriptor, cake_group_t **out);
/* The group must have a descriptor. */
cake__group_descriptor_t cake__group_describe(const cake_group_t *group);
/* Discards the replica and the descriptor of a deleted group. Returns 0, or CAKE_ENOMEM without any change. */
int cake__group_discard(cake_group_t *group);
/* Frees the group if nothing refers to it. Only the turn may call this function. */
void cake__group_collect(cake_group_t *group);
void cake__group_free(cake_group_t *group);

/* directory.c */
/* Handles a peer's notice that the group has been deleted. */
void cake__group_on_deleted(cake_group_t *group, cake_slice_t body);
/* Starts to read the group's register. The result creates a missing group, or completes a deletion. */
void cake__group_look_up(cake_group_t *group);
/* Works like cake__group_look_up, but limits the rate of calls to the registers. */
void cake__group_recheck(cake_group_t *group);
/* Reads the group's register, and discards the group if it has been deleted. Returns 0, CAKE_ENOTFOUND for a deleted
 * group, or an error of the registers. The call blocks, so it must not run on the event loop thread. */
int cake__group_check_deletion(cake_group_t *group);

/* inventory.c */
#define CAKE__GROUP_OBSTACLE_BYTES sizeof(((cake_groups_stats_t *)NULL)->inventory_delay)
/* Returns whether the group is lost or cannot be created yet. If so, the function writes the cause to why. */
bool cake__group_obstacle(const cake_group_t *group, char why[CAKE__GROUP_OBSTACLE_BYTES]);

/* operator.c */
void cake__groups_list_lost(const cake_groups_t *groups, cake_group_state_fn fn, void *arg);
/* Works like cake_groups_backup, for a caller that keeps the groups open. The call blocks. If is_resumed is true, the
 * call completes a backup that has failed, and keeps the parts that exist. */
int cake__groups_back_up(const cake_groups_t *groups, const char *dir, bool is_resumed);

/* prefetch.c */
void cake__groups_prefetch(cake_group_t *const *groups, size_t count);
/* Prefetches the first groups of a list, and returns their number. */
size_t cake__groups_prefetch_list(cake__list_t *list, size_t link_offset);

/* client.c */
void cake__group_client_add(cake__group_call_t *call);
/* Passes a result to a call that is in none of the queues, and frees the call. */
void cake__group_call_finish(cake__group_call_t *call, cake_slice_t result);
/* Lets the group drop the call that the event loop thread has just started, if is_abandoned returns true. The call then
 * fails with CAKE_ENOTENOUGHNODES, or with CAKE_EUNCERTAIN if it has been sent before. */
void cake__group_client_allow_drop(cake_group_t *group, cake__group_abandoned_fn is_abandoned);
/* Lets the call that the event loop thread has just started wait for a further call, so that both share a log entry. */
void cake__group_client_allow_delay(cake_group_t *group, uint8_t slack_ms);
void cake__group_client_advance(cake_group_t *group);
/* Returns the number of the first request of this kind that is in flight, or 0. */
uint64_t cake__group_client_sequence(const cake_group_t *group, cake__group_request_kind_t kind);
/* Forgets the leader if the peer is that leader or its relay, and lets the next search start immediately. */
void cake__group_client_reconnect(cake_group_t *group, uint16_t node_id);
/* Ends the session and the requests in flight, because the group has been deleted. */
void cake__group_client_reset(cake_group_t *group);
/* Fails the calls that cannot run without a group. Returns whether the remaining calls should create it. */
bool cake__group_client_miss(cake_group_t *group);
void cake__group_client_fail(cake_group_t *group, int err);
void cake__group_client_receive(cake_group_t *group, const cake__group_reply_t *reply);

/* locate.c */
/* Asks one peer for its status, or all peers if peer is NULL. */
void cake__group_locate(cake_group_t *group, cake__group_peer_t *peer);
/* asker is the peer's member ID, or 0. This node does not have to know the group. */
void cake__group_send_status(cake__group_peer_t *peer, uint64_t group_id, cake__raft_id_t asker);
/* Sends this node's status to all peers. */
void cake__group_announce(cake_group_t *group);
void cake__group_on_locate(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body);
void cake__group_on_status(cake_group_t *group, cake__group_peer_t *peer, cake_slice_t body);
void cake__group_on_invite(cake_groups_t *groups, cake_slice_t body);

#endif
