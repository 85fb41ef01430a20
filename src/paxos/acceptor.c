/* acceptor.c: see acceptor.h. */
#include "paxos/acceptor.h"

static void reserve(cake__acceptor_t *acceptor, uint64_t number)
{
    if (number > acceptor->bound)
        acceptor->bound = number + CAKE__BOUND_AHEAD;
}

static void promise(cake__acceptor_t *acceptor, cake__key_state_t *key_state, cake__ballot_t ballot)
{
    if (cake__ballot_compare(ballot, key_state->promised) > 0)
        key_state->promised = ballot;
    reserve(acceptor, ballot.number);
}

/* Rule 1. */
cake__vote_t cake__acceptor_prepare(cake__acceptor_t *acceptor, cake__key_state_t *key_state, cake__ballot_t ballot)
{
    if (ballot.number <= acceptor->floor || ballot.number <= key_state->accepted.number ||
        cake__ballot_compare(ballot, key_state->promised) <= 0)
        return CAKE__VOTE_NO;
    promise(acceptor, key_state, ballot);
    return CAKE__VOTE_YES;
}

/* Rule 2. */
cake__vote_t cake__acceptor_accept(cake__acceptor_t *acceptor, cake__key_state_t *key_state, cake__ballot_t ballot,
                                   cake__ballot_t next)
{
    int order = cake__ballot_compare(ballot, key_state->accepted);
    if (order == 0 && ballot.number != 0)
        return CAKE__VOTE_YES; /* what it has promised then still holds */
    if (ballot.number <= acceptor->floor || order < 0 || cake__ballot_compare(ballot, key_state->promised) < 0)
        return CAKE__VOTE_NO;
    key_state->accepted = ballot;
    promise(acceptor, key_state, ballot);
    promise(acceptor, key_state, next);
    return CAKE__VOTE_WRITE;
}

/* Promises and the floor do not matter: whoever has prepared a later ballot has asked a majority of the old, too. */
cake__vote_t cake__acceptor_copy(cake__key_state_t *key_state, cake__ballot_t ballot)
{
    if (cake__ballot_compare(ballot, key_state->accepted) <= 0)
        return CAKE__VOTE_YES;
    key_state->accepted = ballot;
    return CAKE__VOTE_WRITE;
}

/* The floor keeps out what is still on its way, and was meant for the time before the delete. The promise stays. */
cake__vote_t cake__acceptor_collect(cake__acceptor_t *acceptor, cake__key_state_t *key_state,
                                    const cake__paxos_row_t *row, cake__ballot_t ballot)
{
    if (!row->is_deleted || row->ballot.number == 0 || cake__ballot_compare(ballot, row->ballot) != 0)
        return CAKE__VOTE_NO;
    cake__acceptor_raise(acceptor, row->ballot.number, row->top);
    key_state->accepted = CAKE__BALLOT_NONE;
    return CAKE__VOTE_WRITE;
}

void cake__acceptor_raise(cake__acceptor_t *acceptor, uint64_t floor, uint64_t gone)
{
    acceptor->floor = cake__max_u64(acceptor->floor, floor);
    acceptor->gone = cake__max_u64(acceptor->gone, gone);
    reserve(acceptor, floor);
}

void cake__acceptor_forget(cake__acceptor_t *acceptor)
{
    acceptor->floor = acceptor->bound;
}

void cake__acceptor_look_ahead(cake__acceptor_t *acceptor, uint64_t highest)
{
    acceptor->bound = cake__max_u64(acceptor->bound, highest + CAKE__BOUND_AHEAD);
}
