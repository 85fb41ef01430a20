/* state_checksum.h: how the replicas of a group with an executor notice that their states differ, and become equal
 * again.
 *
 *   state_checksum.c   noticing a difference, and the vote
 *   repair.c           reloading, keeping a copy, and fetching a snapshot
 *
 * Each log entry has the checksum of the leader's state after its effects (machine.h). A replica that computes another
 * checksum *differs*, but does not know yet which side is wrong. It avoids leading, takes no snapshot of its state, and
 * asks the leader for a vote. The leader then logs a *checkpoint*, which is an entry without effects, and every replica
 * reports its checksum at that entry. A leader also logs a checkpoint when its term starts and when a member returns.
 *
 *      a majority has the leader's checksum   The other replicas are outvoted.
 *      a majority has another checksum        The leader is outvoted, runs no further request, and hands over.
 *      no majority                            The replicas that disagree reload, including the leader. If all voters
 *                                             have voted and still form no majority, the leader's state counts.
 *
 * An outvoted replica first *reloads*: it rebuilds its state from its own snapshot and log. If it is outvoted again,
 * its snapshot is wrong. It then backs up its files, and replaces its snapshot with the leader's. If it is outvoted a
 * third time, it only keeps reporting the difference. Its log is never in doubt, so it remains a voter of Raft. */
#ifndef CAKE_GROUP_EXECUTOR_STATE_CHECKSUM_H
#define CAKE_GROUP_EXECUTOR_STATE_CHECKSUM_H

#include "group/group.h"

/* A repair passes through these stages in this order. */
typedef enum cake__repair_stage {
    CAKE__REPAIR_NONE,     /* The replica agrees with the latest checksum that it knows. */
    CAKE__REPAIR_SUSPECT,  /* The replica differs. */
    CAKE__REPAIR_RELOADED, /* The replica has begun to reload. */
    CAKE__REPAIR_COPYING,  /* A worker backs up the files. A failure leads back to the previous stage. */
    CAKE__REPAIR_COPIED,
    CAKE__REPAIR_FETCHING, /* A new term leads back to the previous stage. */
    CAKE__REPAIR_REPLACED, /* The replica has the leader's snapshot. */
    CAKE__REPAIR_FAILED,
} cake__repair_stage_t;

typedef struct cake__state_checksum_vote {
    cake__raft_id_t member;
    uint64_t checksum;
    bool has_reloaded;
} cake__state_checksum_vote_t;

/* A poll is the leader's side of one vote. */
typedef struct cake__state_checksum_poll {
    uint64_t term;
    uint64_t number;  /* This is the number of the checkpoint's effects, or 0 if no vote counts. */
    uint64_t end_ns;  /* The poll is undecided at this time, unless it is 0. Later votes can still decide it. */
    uint64_t next_ns; /* The next poll does not start before this time. */
    unsigned doubles; /* The pause between polls has doubled this many times. */
    bool is_wanted;   /* A member has asked for another poll, or has returned. */
    unsigned count;   /* The first vote is the leader's. */
    cake__state_checksum_vote_t votes[CAKE__RAFT_MEMBERS_MAX];
} cake__state_checksum_poll_t;

typedef struct cake__state_checksum_fetch {
    uint64_t term;
    uint64_t min_index; /* An older snapshot than this may predate the leader's own repair. */
    uint64_t index;     /* `file` has the first chunks of the snapshot with this index. */
    cake__snapshot_file_t file;
    uint64_t retry_ns;
    bool is_storing;
} cake__state_checksum_fetch_t;

typedef struct cake__state_checksum {
    cake__repair_stage_t stage;
    uint64_t differing_number; /* The state has differed after these effects, so earlier matches prove nothing. */
    uint64_t differing_term; /* The leader of this term has written the latest entry at which the state has differed. */
    uint64_t void_term;      /* The leader of this term was outvoted, so the checksums up to this term are void. */
    uint64_t reloaded_term;  /* As the leader of this term, the replica has reloaded after an undecided poll. */
    uint64_t voted_number;   /* The replica has voted at this checkpoint since it last reloaded. */
    uint64_t dispute_ns;     /* A follower that differs asks for a vote at this time. */
    uint64_t patience_ns;    /* A suspect follower reloads, and an outvoted leader steps down, at this time. */
    uint64_t calm_ns;        /* A follower does not reload again before this time. */
    uint64_t serving_ns;     /* Until this time, a follower is probably fetching the leader's snapshot. */
    int copy_failure;        /* The latest backup of this repair has failed with this error. */
    unsigned partial_copy;   /* A failure has left the backup with this number incomplete. It may be 0. */
    bool is_reload_due;
    bool is_counted;         /* The metrics include the current difference. */
    bool has_logged_misfits; /* The log has reported effects that did not fit. */
    cake__state_checksum_poll_t poll;
    cake__state_checksum_fetch_t fetch;
} cake__state_checksum_t;

typedef enum cake__state_checksum_kind {
    CAKE__CHECKSUM_DISPUTE,   /* A follower differs, and asks for a vote. */
    CAKE__CHECKSUM_VOTE,      /* A follower has `checksum` at the checkpoint `number`. */
    CAKE__CHECKSUM_OUTVOTED,  /* The follower's vote at the checkpoint `number` has lost. */
    CAKE__CHECKSUM_CONFIRMED, /* The follower's vote at the checkpoint `number` has won against the leader's. */
    CAKE__CHECKSUM_FETCH, /* A follower wants `chunk` of the snapshot `index`, or a snapshot of at least `number`. */
    CAKE__CHECKSUM_CHUNK, /* `rest` is an INSTALL_SNAPSHOT message of Raft. */
} cake__state_checksum_kind_t;

/* This is the body of a CHECKSUM record. Version 0.3.0 skips such records, and so never votes. */
typedef struct cake__state_checksum_message {
    cake__state_checksum_kind_t kind;
    cake__raft_id_t from;
    uint64_t term; /* The receiver ignores a message of another term. */
    uint64_t number;
    uint64_t checksum;
    uint64_t index;
    uint64_t chunk;
    bool has_reloaded;
    cake_slice_t rest;
} cake__state_checksum_message_t;

/* state_checksum.c. The functions that take a replica do nothing unless it belongs to a group with an executor. */
void cake__state_checksum_message_encode(const cake__state_checksum_message_t *message, cake__buf_t *out);
bool cake__state_checksum_message_decode(cake_slice_t bytes, cake__state_checksum_message_t *out);
/* Fills in the sender and the term. raft is NULL except for a chunk. */
void cake__state_checksum_send(const cake__group_replica_t *replica, cake__raft_id_t to,
                               cake__state_checksum_message_t message, const cake__raft_message_t *raft);
void cake__replica_on_checksums(cake__group_peer_t *peer, uint64_t group_id, cake_slice_t body);
/* Reacts to the checksums of the entries that the machine has just applied. */
void cake__state_checksum_compare(cake__group_replica_t *replica);
/* Returns false, and starts a reload, if the idle machine's state has changed without a log entry. */
bool cake__state_checksum_verify(cake__group_replica_t *replica);
/* Votes if the entry that the machine has just applied is a checkpoint. */
void cake__state_checksum_vote(cake__group_replica_t *replica, const cake__group_request_t *request,
                               const cake__group_outcome_t *outcome);
/* The next two functions require a leader that could run a request. The second one follows the new checkpoint. */
bool cake__state_checksum_needs_checkpoint(cake__group_replica_t *replica);
void cake__state_checksum_open_poll(cake__group_replica_t *replica);
void cake__state_checksum_advance(cake__group_replica_t *replica);
/* Returns a description of the difference for the operator, or NULL if the replica does not differ. */
const char *cake__state_checksum_problem(const cake__group_replica_t *replica);
/* Returns whether the leader's state is in doubt, so that it must not reach clients or other replicas. */
bool cake__state_checksum_doubts_leader(const cake__group_replica_t *replica);

/* repair.c */
/* Counts the current difference in the metrics, unless they include it. */
void cake__repair_count(cake__group_replica_t *replica);
/* Ends the repair. If is_confirmed is false, the state counts only because this replica leads. */
void cake__repair_end(cake__group_replica_t *replica, bool is_confirmed);
/* Starts the next stage after a vote that the replica has lost. */
void cake__repair_escalate(cake__group_replica_t *replica);
void cake__repair_advance(cake__group_replica_t *replica);
/* Returns whether a new snapshot would replace one that the repair needs, or that is being fetched. */
bool cake__repair_holds_snapshot(const cake__group_replica_t *replica);
void cake__repair_on_fetch(cake__group_replica_t *replica, const cake__state_checksum_message_t *request);
void cake__repair_on_chunk(cake__group_replica_t *replica, cake_slice_t bytes);
/* manifest->file includes the chunk, even after an error. */
void cake__repair_on_chunk_stored(cake__group_replica_t *replica, cake__manifest_t *manifest, bool is_last, int err);

#endif
