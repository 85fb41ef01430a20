/* proposer.h: rules 5 to 8, for one key. Its owner sends what a step says, and gives it each answer to just that
 * question, in the configuration that it was asked in.
 *
 *   IDLE --prepare--> PREPARING --a quorum--> READY --decide--> ACCEPTING --a quorum--> IDLE, or READY with `next` */
#ifndef CAKE_PAXOS_PROPOSER_H
#define CAKE_PAXOS_PROPOSER_H

#include "paxos/row.h"

/* Who has answered a question, and with which row. */
typedef struct cake__poll {
    cake__voters_t yes, missed; /* missed: refused, or will not answer */
    cake__ballot_t ballots[CAKE__VOTERS_MAX];
} cake__poll_t;

static inline void cake__poll_begin(cake__poll_t *poll)
{
    poll->yes = poll->missed = 0;
}

void cake__poll_add(cake__poll_t *poll, unsigned voter, cake__ballot_t ballot);
cake__voters_t cake__poll_holders(const cake__poll_t *poll, cake__ballot_t ballot);
/* Rule 5: whether a quorum names this ballot, or none, so that its row is the answer to a read. */
bool cake__poll_agrees(const cake__poll_t *poll, const cake__configuration_t *configuration, cake__ballot_t ballot);
bool cake__poll_is_lost(const cake__poll_t *poll, const cake__configuration_t *configuration); /* no quorum is left */
/* Rule 10: whether a deleted row may be removed. floors: of those that have answered. */
bool cake__poll_may_collect(const cake__poll_t *poll, const cake__configuration_t *configuration,
                            cake__ballot_t deleted, const uint64_t floors[CAKE__VOTERS_MAX]);

typedef enum cake__phase { CAKE__IDLE, CAKE__PREPARING, CAKE__READY, CAKE__ACCEPTING } cake__phase_t;

typedef struct cake__proposer {
    cake__phase_t phase;
    uint64_t epoch;
    cake__ballot_t ballot, next;
    cake__poll_t poll;
    cake__buf_t row; /* the newest that was answered; from decide on the one that was made */
    cake__ballot_t newest;
    uint64_t gone;
    bool is_agreed; /* a quorum has just named the newest */
    bool is_chosen; /* that, or a quorum has accepted it before */
    bool has_latecomer;
} cake__proposer_t;

typedef enum cake__round_step {
    CAKE__ROUND_WAITS,
    CAKE__ROUND_DECIDES, /* call cake__proposer_decide */
    CAKE__ROUND_ACCEPTS, /* send accept(row, next) to all */
    CAKE__ROUND_ANSWERS, /* the outcomes hold, and `row` is what reads get */
    CAKE__ROUND_FAILS    /* no memory: IDLE again */
} cake__round_step_t;

/* Whether it may decide without a prepare (rule 8). */
bool cake__proposer_is_ready(const cake__proposer_t *proposer, const cake__configuration_t *configuration);
/* Then send prepare(ballot) to all. The ballot is greater than all that this run has used. */
void cake__proposer_prepare(cake__proposer_t *proposer, const cake__configuration_t *configuration,
                            cake__ballot_t ballot);
/* For each change that begins to wait: promises that are on their way may be older than what its caller has seen. */
void cake__proposer_join(cake__proposer_t *proposer);
/* row: well-formed, or empty. */
cake__round_step_t cake__proposer_promised(cake__proposer_t *proposer, const cake__configuration_t *configuration,
                                           unsigned voter, cake_slice_t row, uint64_t gone);
/* next: a new ballot, which it may ask for. spare: an empty buffer, which is exchanged for another. */
cake__round_step_t cake__proposer_decide(cake__proposer_t *proposer, cake__paxos_change_t *const *changes, size_t count,
                                         cake__ballot_t next, uint64_t wall_ms, cake__buf_t *spare);
cake__round_step_t cake__proposer_accepted(cake__proposer_t *proposer, const cake__configuration_t *configuration,
                                           unsigned voter);
/* After a refusal, a time-out, or news of another configuration: its ballot is never used again. */
void cake__proposer_give_up(cake__proposer_t *proposer);

#endif
