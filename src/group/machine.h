/* machine.h: the replicated state of a group, which consists of the program's state and the client sessions.
 *
 * Sessions make each command run exactly once (Raft thesis, section 6.3). A group has one session for each node that
 * has submitted to it. A session has the sequence number and the results of the latest request. A resent request gets
 * those results again.
 *
 * In a window (client.c), every call has a number, and the session has the results of consecutive calls from its
 * sequence number on. An entry says how many of the stored results are still unacknowledged, and appends its own:
 *
 *      session              entry                              new session
 *      10: a b c            13: d e, keeps 2                   11: b c d e
 *
 * Version 0.4.0 keeps only the results of the entry. A call before the start of the session has an unknown outcome.
 *
 * A restarted node takes over its session by claiming the next generation. For example:
 *
 *      session              request                            effect
 *      generation 4, run A  generation 0, run B, no commands   Nothing runs. The reply reveals generation 4.
 *      generation 4, run A  generation 5, run B                Run B takes over, and its commands run.
 *      generation 5, run B  generation 4, run A, delayed       Nothing runs.
 *
 * Sessions therefore never expire, and their number is limited by the number of node IDs.
 *
 * The state machine of an executor may answer CAKE__EXECUTED_SUMMARY (executor.h). The log entry of an executed request
 * then carries the checksum of the leader's state after its effects. The checksum takes the place of previous_hash, and
 * the lowest byte of previous_sequence names its definition. Version 0.3.0 writes zeros there, and never reads them.
 * The other bytes are the number of kept results. If there are any, version 0.4.0 ignores the checksum.
 *
 * The functions here are deterministic. Any thread may call them, but only one thread at a time for each machine. */
#ifndef CAKE_GROUP_MACHINE_H
#define CAKE_GROUP_MACHINE_H

#include "group/log/chunks.h"

#define CAKE__KEPT_RESULTS_SHIFT 8u

typedef struct cake__group_session cake__group_session_t;

typedef struct cake__state_summary {
    bool exists; /* The state machine has answered the query. */
    uint64_t checksum;
    uint64_t misfit_count; /* This many effects did not fit the state since it was created. */
    bool has_sizes;        /* The answer has included the next two members. */
    uint64_t live_bytes;
    uint64_t held_bytes; /* A running snapshot keeps this much memory from being freed. */
} cake__state_summary_t;

/* This struct describes the latest replayed entry that has shown whether the state equals that of its leader. */
typedef struct cake__state_comparison {
    uint64_t number; /* This is the number of the entry's effects, or 0 if there is no such entry. */
    uint64_t term;
    bool is_equal;
} cake__state_comparison_t;

typedef struct cake__state_checks {
    cake__state_summary_t summary; /* The state had this summary after it was loaded, or after the latest entry. */
    cake__state_comparison_t comparison;
} cake__state_checks_t;

typedef struct cake__group_machine {
    const cake_machine_t *kind; /* This is NULL if the node does not have the group's kind. */
    const cake_alloc_t *alloc;
    uint64_t group_id;
    void *state;
    cake__group_session_t *sessions;
    uint64_t command_count;
    uint64_t loaded_count; /* The loaded snapshot has included this many commands. */
    uint64_t time_ms;
    uint64_t version;             /* The latest command was applied with this version (versions.h). */
    uint64_t missing_version;     /* The machine has failed because it lacks this version, unless it is 0. */
    cake__state_checks_t *checks; /* This is NULL unless the group has an executor. */
    bool is_created;
    bool has_diverged; /* A client has received results that differ from the results of this machine. */
} cake__group_machine_t;

/* Replaces the state with that of a snapshot, or with an empty state if snapshot is NULL. */
int cake__group_machine_load(cake__group_machine_t *machine, const char *group, cake_input_t *snapshot);
void cake__group_machine_destroy(cake__group_machine_t *machine);
/* Encodes the part of a snapshot that precedes the program's state. */
void cake__group_machine_encode_sessions(const cake__group_machine_t *machine, cake__buf_t *out);

/* Returns whether the commands of the request may run. If not, *reply is their reply. In a window, that reply may
 * continue with later calls. A later sequence number means that the session has lost the results before that number. */
bool cake__group_machine_admits(cake__group_machine_t *machine, const cake__group_request_t *request,
                                cake__group_reply_t *reply);
/* Updates the sessions for an executed request whose effects are in the state. Returns 0 or CAKE_ENOMEM. */
int cake__group_machine_record(cake__group_machine_t *machine, const cake__group_request_t *request,
                               const cake__group_outcome_t *outcome);
/* Puts the checksum of the recorded state into the header of a log entry. */
void cake__group_machine_sign(const cake__group_machine_t *machine, cake__group_request_t *header);
/* Returns whether the state still has the checksum that it had when it was last loaded or recorded. */
bool cake__group_machine_is_intact(const cake__group_machine_t *machine);
/* Applies the effects of an executed request, and records it. After an error, the machine must be loaded again. */
int cake__group_machine_replay(cake__group_machine_t *machine, const cake__group_request_t *request,
                               const cake__group_outcome_t *outcome);

/* Runs a request. The results point into the machine or into the scratch buffer, and are valid until the next call.
 * reply->sequence is 0 if there is nothing to reply. After an error, the machine must be loaded again. */
int cake__group_machine_run(cake__group_machine_t *machine, const cake__group_request_t *request, uint64_t time_ms,
                            cake__buf_t *scratch, cake__group_reply_t *reply);

#endif
