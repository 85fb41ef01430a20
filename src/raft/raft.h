/* raft: one member of a Raft group, as a deterministic state machine.
 *
 * "Section" refers to "In Search of an Understandable Consensus Algorithm (Extended Version)" by Ongaro and Ousterhout.
 * "Thesis" refers to "Consensus: Bridging Theory and Practice" by Ongaro. Both are from 2014.
 *
 *   raft.c        the step function, terms and recovery      config.h    members and quorums
 *   election.c    pre-vote and leader election               log.h       the log in memory
 *   leader.c      replication, commitment, reads, transfer   message.h   messages and their encoding
 *   follower.c    the receiving side of replication          snapshot.c  log compaction and snapshot transfer
 *   membership.c  configuration changes
 *
 * The core has no clock, no randomness and no I/O. Its caller, the *host*, repeats these steps:
 *
 *   1. Pass any number of events to cake__raft_step, and then a FLUSH event.
 *   2. If cake__raft_needs_write returns true and no write is running, store the hard state and the entries after
 *      log.written atomically. Report the write with WRITE_STARTED and WRITE_FINISHED.
 *   3. Apply the entries up to `commit`. If the next entry has been compacted, load the snapshot first.
 *
 * Messages may be lost, duplicated, delayed and reordered. The core withholds a message until the state that the
 * message promises is on disk, so the host can send every message immediately.
 *
 * The core sends no heartbeats, because the host detects failures once for all groups. Failure detection affects only
 * liveness: every event is safe at any time, except RESCUE. */
#ifndef CAKE_RAFT_RAFT_H
#define CAKE_RAFT_RAFT_H

#include "raft/message.h"

typedef struct cake__raft cake__raft_t;

/* The callbacks must not call cake__raft_step. A message is valid only during the callback. */
typedef struct cake__raft_host {
    void (*send)(cake__raft_t *raft, const cake__raft_message_t *message);
    /* Starts storing the chunk of an INSTALL_SNAPSHOT message, or returns false. Chunks arrive in order, and chunk 0
     * starts a new snapshot. The host finishes with CHUNK_STORED or CHUNK_FAILED. After the last chunk, the host
     * reports SNAPSHOT_STORED first. After CHUNK_FAILED, the transfer starts over with chunk 0. */
    bool (*store_chunk)(cake__raft_t *raft, const cake__raft_message_t *message);
    uint64_t message_bytes; /* This limits the size of a message that has several entries. */
    uint64_t window_bytes;  /* A leader pauses when a follower has this many unacknowledged bytes. */
    /* Returns how many chunks may be on their way to the member. NULL means one chunk. The core drops a chunk that
     * arrives while is_storing_chunk is true, so the member's host has to delay such messages. */
    unsigned (*chunk_window)(cake__raft_t *raft, cake__raft_id_t member);
} cake__raft_host_t;

typedef enum cake__raft_role {
    CAKE__RAFT_FOLLOWER,
    CAKE__RAFT_PRE_CANDIDATE,
    CAKE__RAFT_CANDIDATE,
    CAKE__RAFT_LEADER,
} cake__raft_role_t;

/* This state must survive a restart, together with the log (figure 2). */
typedef struct cake__raft_hard_state {
    uint64_t term;
    cake__raft_id_t voted_for;
} cake__raft_hard_state_t;

static inline bool cake__raft_hard_state_equal(cake__raft_hard_state_t a, cake__raft_hard_state_t b)
{
    return a.term == b.term && a.voted_for == b.voted_for;
}

typedef enum cake__raft_flow {
    CAKE__RAFT_PROBING,      /* The leader searches for the last matching entry, with one message at a time. */
    CAKE__RAFT_PIPELINING,   /* The leader sends new entries without waiting for replies. */
    CAKE__RAFT_SNAPSHOTTING, /* The follower needs compacted entries, so the leader sends its snapshot. */
} cake__raft_flow_t;

/* This struct holds what a leader knows about one follower. Invariant: match < next <= log.last + 1. */
typedef struct cake__raft_progress {
    uint64_t match;      /* The follower's disk matches the leader's log up to this index. */
    uint64_t next;       /* This is the index of the next entry to send. */
    uint64_t commit;     /* This is the commit index that the follower has reported. */
    uint64_t round;      /* This is the latest read round that the follower has echoed. */
    uint32_t chunk;      /* This is the chunk that the follower expects. */
    uint32_t next_chunk; /* The chunks before this one are on their way. */
    uint32_t idle_ticks; /* This many RETRY events have passed since the follower made progress. */
    cake__raft_flow_t flow;
    bool is_due;          /* The next FLUSH sends a message even if there are no new entries. */
    bool is_chunk_prompt; /* The follower has stored its latest chunk promptly, so several chunks may be sent. */
} cake__raft_progress_t;

typedef struct cake__raft_leading {
    uint64_t first_index;       /* This is the index of the no-op entry that started the term. */
    uint64_t round;             /* This is the latest read round. Every READ event starts a new round. */
    cake__raft_id_t transferee; /* Leadership is being transferred to this member, unless it is 0. */
    bool is_timeout_now_due;
    cake__raft_progress_t progress[]; /* progress[i] belongs to config.members[i]. */
} cake__raft_leading_t;

/* This struct holds what a follower knows about the leader of the current term. */
typedef struct cake__raft_following {
    uint64_t match;          /* The log in memory matches the leader's log up to this index. */
    uint64_t commit;         /* This is the leader's commit index. */
    uint64_t acknowledged;   /* This is the index in the last reply. */
    uint64_t round;          /* This is the latest read round that has arrived. */
    uint64_t snapshot_index; /* This is the index of the snapshot that is arriving. */
    uint64_t chunk;          /* This is the next chunk of that snapshot. */
    bool is_reply_due;       /* The next FLUSH replies even if no further entry has reached the disk. */
    bool blocks_election;    /* A candidate has needed this member's vote, but has an older log. */
} cake__raft_following_t;

/* The host may read all members. Invariant: log.base <= snapshot.index <= commit <= log.last. */
struct cake__raft {
    const cake__raft_host_t *host;
    cake__raft_id_t self;
    cake__raft_id_t leader; /* This is 0 if the leader is unknown or suspected to have failed. */
    cake__raft_role_t role;
    cake__raft_set_t votes; /* These members have granted the current vote or pre-vote. */
    bool is_vote_unsent;    /* The messages for hard.voted_for are waiting for the disk. */
    bool is_storing_chunk;
    cake__raft_hard_state_t hard;
    cake__raft_hard_state_t written; /* This hard state is in the latest write. */
    cake__raft_hard_state_t stable;  /* This hard state is on disk. */
    cake__raft_log_t log;
    uint64_t commit;
    cake__raft_snapshot_t snapshot; /* This is the latest snapshot on disk. */
    cake__raft_config_t config;     /* This is the latest configuration in the log, committed or not. */
    uint64_t config_index;
    cake__raft_following_t following;
    cake__raft_leading_t *leading; /* Only a leader has this state. */
};

typedef enum cake__raft_event_kind {
    /* `message` has arrived. */
    CAKE__RAFT_RECEIVE,
    /* The core sends what the earlier events have made due. A leader sends only to the members in `reachable`. */
    CAKE__RAFT_FLUSH,
    /* The host has started to store the hard state and the entries up to `index`, which is at least log.written. */
    CAKE__RAFT_WRITE_STARTED,
    /* That write is durable. The host must repeat a failed write until it succeeds. */
    CAKE__RAFT_WRITE_FINISHED,
    /* The leader seems to have failed, so this member may support other candidates. A leader steps down. */
    CAKE__RAFT_LEADER_LOST,
    /* The election timeout has passed, so a follower forgets its leader, and a voter starts a pre-vote. */
    CAKE__RAFT_ELECTION_TIMEOUT,
    /* `snapshot` is durable. The host has either received it or taken it at a committed index. A leader restarts its
     * snapshot transfers, so the host should postpone a new snapshot while a transfer makes progress. */
    CAKE__RAFT_SNAPSHOT_STORED,
    CAKE__RAFT_CHUNK_STORED,
    CAKE__RAFT_CHUNK_FAILED,
    /* This member takes the identity of the only voter of `config`. Committed entries that it lacks are lost. */
    CAKE__RAFT_RESCUE,

    /* The remaining events require a leader. */

    /* The leader appends `command` to its log. */
    CAKE__RAFT_PROPOSE,
    /* The leader appends `config`, whose old voters must be the current voters. The leader
     * leaves joint consensus automatically. */
    CAKE__RAFT_RECONFIGURE,
    /* A read has arrived. cake__raft_read_barrier then returns what the read has to wait for. */
    CAKE__RAFT_READ,
    /* The leader transfers its leadership to `member`. The member 0 cancels the transfer. */
    CAKE__RAFT_TRANSFER,
    /* The leader steps down unless it forms a quorum with the members in `reachable`. */
    CAKE__RAFT_CHECK_QUORUM,
    /* Some time has passed. The host repeats this event while cake__raft_lagging contains a reachable member. */
    CAKE__RAFT_RETRY,
    /* The followers learn the commit index now, instead of with the next entry. */
    CAKE__RAFT_ANNOUNCE_COMMIT,
    /* `member` may have restarted or forgotten its leader, so the leader contacts it again. */
    CAKE__RAFT_RECONNECT,
} cake__raft_event_kind_t;

typedef struct cake__raft_event {
    cake__raft_event_kind_t kind;
    union {
        const cake__raft_message_t *message;
        const cake__raft_snapshot_t *snapshot;
        const cake__raft_config_t *config;
        cake_slice_t command;
        cake__raft_id_t member;
        cake__raft_set_t reachable;
        uint64_t index;
    };
    bool gives_command; /* If the event succeeds, the log takes over the allocation of `command`. */
} cake__raft_event_t;

/* A read is linearizable once a quorum has confirmed `round` in `term` and the state machine has applied `index`. */
typedef struct cake__raft_barrier {
    uint64_t term;
    uint64_t round;
    uint64_t index;
} cake__raft_barrier_t;

/* Starts a follower. All members, including those that join later, begin with the same snapshot at index 0, which holds
 * the group's first configuration. After a restart, pass the latest snapshot and then replay the writes. */
void cake__raft_init(cake__raft_t *raft, const cake__raft_host_t *host, const cake_alloc_t *alloc, cake__raft_id_t self,
                     const cake__raft_snapshot_t *snapshot);
void cake__raft_free(cake__raft_t *raft);

/* These functions replay stored writes in their original order. previous_term is the term of the entry that preceded
 * the entry when it was written. Entries that do not continue the log are obsolete and are skipped. */
void cake__raft_replay_hard_state(cake__raft_t *raft, cake__raft_hard_state_t hard);
int cake__raft_replay_entry(cake__raft_t *raft, uint64_t index, uint64_t previous_term,
                            const cake__raft_entry_t *entry);

/* Appends an entry that has followed the last entry in some leader's log. The member must have no leader. Returns 0,
 * CAKE_ENOMEM, or CAKE_EINVAL if the term of the entry is too low. */
int cake__raft_extend_log(cake__raft_t *raft, const cake__raft_entry_t *entry);

/* Processes one event. Returns 0 or one of these errors, after which the member remains usable:
 *
 * - CAKE_EUNAVAILABLE: The event requires a leader.
 * - CAKE_EBUSY: A leadership transfer or an earlier configuration change is in progress.
 * - CAKE_EINVAL: The configuration or the member is not acceptable.
 * - CAKE_ECORRUPT: The message contradicts a committed entry, or comes from a second leader of the same term.
 * - CAKE_ENOMEM: An entry was not appended. */
int cake__raft_step(cake__raft_t *raft, cake__raft_event_t event);

bool cake__raft_needs_write(const cake__raft_t *raft);
/* Returns the configuration at an index, which must be at least snapshot.index, and the index where it starts. */
uint64_t cake__raft_config_at(const cake__raft_t *raft, uint64_t index, cake__raft_config_t *out);

/* The following functions require a leader. */

/* Returns the followers that have not acknowledged all entries, the commit index and the latest read round. During
 * joint consensus it returns all followers, so that the host retries until the leader has appended the next entry. */
cake__raft_set_t cake__raft_lagging(const cake__raft_t *raft);
bool cake__raft_may_reconfigure(const cake__raft_t *raft);
cake__raft_barrier_t cake__raft_read_barrier(const cake__raft_t *raft);
/* Returns the latest read round that a quorum has echoed. */
uint64_t cake__raft_confirmed_round(const cake__raft_t *raft);

#endif
