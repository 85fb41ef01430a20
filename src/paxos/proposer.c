/* proposer.c: see proposer.h. */
#include "paxos/proposer.h"

void cake__poll_add(cake__poll_t *poll, unsigned voter, cake__ballot_t ballot)
{
    CAKE_ASSERT(voter < CAKE__VOTERS_MAX);
    poll->yes |= 1u << voter;
    poll->ballots[voter] = ballot;
}

cake__voters_t cake__poll_holders(const cake__poll_t *poll, cake__ballot_t ballot)
{
    cake__voters_t holders = 0;
    for (unsigned i = 0; poll->yes >> i != 0; i++)
        if ((poll->yes >> i & 1) != 0 && cake__ballot_compare(poll->ballots[i], ballot) == 0)
            holders |= 1u << i;
    return holders;
}

bool cake__poll_agrees(const cake__poll_t *poll, const cake__configuration_t *configuration, cake__ballot_t ballot)
{
    return cake__is_quorum(configuration, cake__poll_holders(poll, ballot));
}

bool cake__poll_is_lost(const cake__poll_t *poll, const cake__configuration_t *configuration)
{
    return !cake__is_quorum(configuration, ~poll->missed);
}

bool cake__poll_may_collect(const cake__poll_t *poll, const cake__configuration_t *configuration,
                            cake__ballot_t deleted, const uint64_t floors[CAKE__VOTERS_MAX])
{
    cake__voters_t past_it = cake__poll_holders(poll, deleted), empty = cake__poll_holders(poll, CAKE__BALLOT_NONE);
    for (unsigned i = 0; i < configuration->count; i++)
        if ((empty >> i & 1) != 0 && floors[i] >= deleted.number)
            past_it |= 1u << i;
    return configuration->new == 0 && past_it == configuration->old;
}

/* ---- rounds ------------------------------------------------------------------------------------------------------ */

bool cake__proposer_is_ready(const cake__proposer_t *proposer, const cake__configuration_t *configuration)
{
    return proposer->phase == CAKE__READY && proposer->epoch == configuration->epoch;
}

void cake__proposer_prepare(cake__proposer_t *proposer, const cake__configuration_t *configuration,
                            cake__ballot_t ballot)
{
    proposer->phase = CAKE__PREPARING;
    proposer->epoch = configuration->epoch;
    proposer->ballot = ballot;
    proposer->newest = CAKE__BALLOT_NONE;
    proposer->gone = 0;
    proposer->has_latecomer = false;
    cake__buf_clear(&proposer->row);
    cake__poll_begin(&proposer->poll);
}

void cake__proposer_join(cake__proposer_t *proposer)
{
    proposer->has_latecomer = true;
}

/* Rule 6. */
cake__round_step_t cake__proposer_promised(cake__proposer_t *proposer, const cake__configuration_t *configuration,
                                           unsigned voter, cake_slice_t row, uint64_t gone)
{
    CAKE_ASSERT(proposer->phase == CAKE__PREPARING);
    cake__reader_t reader = cake__reader(row.data, row.len);
    const cake__ballot_t ballot = cake__get_ballot(&reader);
    if (cake__ballot_compare(ballot, proposer->newest) > 0) {
        proposer->newest = ballot;
        cake__buf_clear(&proposer->row);
        cake__put_bytes(&proposer->row, row.data, row.len);
    }
    if (proposer->row.err != 0) {
        cake__proposer_give_up(proposer);
        return CAKE__ROUND_FAILS;
    }
    proposer->gone = cake__max_u64(proposer->gone, gone);
    cake__poll_add(&proposer->poll, voter, ballot);
    if (!cake__is_quorum(configuration, proposer->poll.yes))
        return CAKE__ROUND_WAITS;
    proposer->is_chosen = proposer->is_agreed = cake__poll_agrees(&proposer->poll, configuration, proposer->newest);
    proposer->phase = CAKE__READY;
    return CAKE__ROUND_DECIDES;
}

/* Rule 7. A read gets here because acceptors differ: the accept mends that. */
static bool needs_accept(const cake__proposer_t *proposer, cake__paxos_change_t *const *changes, size_t count)
{
    bool needs = !proposer->is_agreed || proposer->has_latecomer;
    for (size_t i = 0; i < count; i++)
        needs |= changes[i]->is_noted || changes[i]->was_sent ||
                 (changes[i]->verb == CAKE__PAXOS_READ && (proposer->newest.number != 0 || changes[i]->needs_row));
    return needs;
}

cake__round_step_t cake__proposer_decide(cake__proposer_t *proposer, cake__paxos_change_t *const *changes, size_t count,
                                         cake__ballot_t next, uint64_t wall_ms, cake__buf_t *spare)
{
    CAKE_ASSERT(proposer->phase == CAKE__READY && cake__ballot_compare(next, proposer->ballot) > 0);
    cake__paxos_making_t making = {
        .gone = proposer->gone, .is_base_chosen = proposer->is_chosen, .ballot = proposer->ballot, .wall_ms = wall_ms};
    cake__paxos_row_t made;
    bool is_read = cake__paxos_row_read(cake__buf_slice(&proposer->row), &making.base);
    CAKE_ASSERT(is_read);
    cake__buf_clear(spare);
    cake__paxos_row_make(&making, changes, count, spare);
    const cake__buf_t before = proposer->row;
    proposer->row = *spare;
    *spare = before;
    proposer->phase = CAKE__IDLE;
    if (proposer->row.err != 0 || !cake__paxos_row_read(cake__buf_slice(&proposer->row), &made))
        return CAKE__ROUND_FAILS;
    if (!needs_accept(proposer, changes, count))
        return CAKE__ROUND_ANSWERS;
    for (size_t i = 0; i < count; i++)
        changes[i]->was_sent |= changes[i]->is_noted;
    /* Rule 8. Proposers that take turns would pay three round trips, and a deleted row is to be collected. */
    bool goes_on = making.base.ballot.run == proposer->ballot.run && !made.is_deleted;
    proposer->next = goes_on ? next : CAKE__BALLOT_NONE;
    proposer->phase = CAKE__ACCEPTING;
    cake__poll_begin(&proposer->poll);
    return CAKE__ROUND_ACCEPTS;
}

cake__round_step_t cake__proposer_accepted(cake__proposer_t *proposer, const cake__configuration_t *configuration,
                                           unsigned voter)
{
    CAKE_ASSERT(proposer->phase == CAKE__ACCEPTING);
    cake__poll_add(&proposer->poll, voter, proposer->ballot);
    if (!cake__is_quorum(configuration, proposer->poll.yes))
        return CAKE__ROUND_WAITS;
    proposer->phase = proposer->next.number != 0 ? CAKE__READY : CAKE__IDLE;
    proposer->newest = proposer->ballot;
    proposer->ballot = proposer->next;
    proposer->is_chosen = true;
    proposer->is_agreed = false; /* others may have changed it since: nothing is answered without asking */
    return CAKE__ROUND_ANSWERS;
}

void cake__proposer_give_up(cake__proposer_t *proposer)
{
    proposer->phase = CAKE__IDLE;
}
