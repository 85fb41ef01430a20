/* acceptor.h: rules 1 to 4. Only a row and `bound` and `gone` are on disk; whatever a step has changed of these has to
 * be there before its answer leaves. */
#ifndef CAKE_PAXOS_ACCEPTOR_H
#define CAKE_PAXOS_ACCEPTOR_H

#include "paxos/row.h"

#define CAKE__BOUND_AHEAD (3 * CAKE__PAXOS_SECOND)

/* For all keys together. Invariant: floor <= bound, and no promise is above bound. */
typedef struct cake__acceptor {
    uint64_t floor; /* numbers up to it are refused, so promises up to it may be forgotten */
    uint64_t bound;
    uint64_t gone; /* the greatest `top` of a row that was removed */
} cake__acceptor_t;

/* For one key. */
typedef struct cake__key_state {
    cake__ballot_t accepted; /* of its row */
    cake__ballot_t promised;
} cake__key_state_t;

typedef enum cake__vote {
    CAKE__VOTE_NO,
    CAKE__VOTE_YES,
    CAKE__VOTE_WRITE /* yes, and the row is to be written, or removed */
} cake__vote_t;

cake__vote_t cake__acceptor_prepare(cake__acceptor_t *acceptor, cake__key_state_t *key_state, cake__ballot_t ballot);
/* next: the ballot of the proposer's next round, promised with it; or none. */
cake__vote_t cake__acceptor_accept(cake__acceptor_t *acceptor, cake__key_state_t *key_state, cake__ballot_t ballot,
                                   cake__ballot_t next);
/* Of a row that a majority of the old acceptors has. Only while the set changes. */
cake__vote_t cake__acceptor_copy(cake__key_state_t *key_state, cake__ballot_t ballot);
/* row: what the key has here. Not while the set changes. */
cake__vote_t cake__acceptor_collect(cake__acceptor_t *acceptor, cake__key_state_t *key_state,
                                    const cake__paxos_row_t *row, cake__ballot_t ballot);

/* What new acceptors get from the old, and by what room is made among the promises. */
void cake__acceptor_raise(cake__acceptor_t *acceptor, uint64_t floor, uint64_t gone);
/* All promises are forgotten: after a restart, and after a write that failed. */
void cake__acceptor_forget(cake__acceptor_t *acceptor);
/* Something is written anyway: the bound moves on early, so that no promise has to wait for it. */
void cake__acceptor_look_ahead(cake__acceptor_t *acceptor, uint64_t highest);

/* The greatest number in the way of a ballot that was refused. */
static inline uint64_t cake__acceptor_obstacle(const cake__acceptor_t *acceptor, const cake__key_state_t *key_state)
{
    return cake__max_u64(acceptor->floor, cake__max_u64(key_state->accepted.number, key_state->promised.number));
}

#endif
