/* redundancy.c implements redundancy.h. */
#include "server/redundancy.h"

static unsigned failure_tolerance(unsigned up, unsigned total)
{
    const unsigned majority = total / 2 + 1;
    return up > majority ? up - majority : 0;
}

unsigned replicas_failure_tolerance(const cake_readiness_t *readiness)
{
    return failure_tolerance(readiness->replicas - readiness->replicas_away, readiness->replicas);
}

/* During a change of the acceptors, registers need a majority of both the old and the new acceptors. */
unsigned acceptors_failure_tolerance(const cake_registers_state_t *state)
{
    unsigned old_up = 0, old_total = 0, new_up = 0, new_total = 0;
    for (size_t i = 0; i < state->count; i++) {
        const cake_acceptor_t *acceptor = &state->acceptors[i];
        old_total += !acceptor->is_joining;
        old_up += !acceptor->is_joining && acceptor->is_alive;
        new_total += !acceptor->is_leaving;
        new_up += !acceptor->is_leaving && acceptor->is_alive;
    }
    const unsigned before = failure_tolerance(old_up, old_total), after = failure_tolerance(new_up, new_total);
    return before < after ? before : after;
}

unsigned group_voters(const cake_group_state_t *state)
{
    unsigned count = 0;
    for (size_t i = 0; i < state->member_count; i++)
        count += state->members[i].is_voter;
    return count;
}

unsigned group_reachable_voters(const cake_group_state_t *state)
{
    unsigned count = 0;
    for (size_t i = 0; i < state->member_count; i++)
        count += state->members[i].is_voter && state->members[i].is_reachable;
    return count;
}

unsigned group_failure_tolerance(const cake_group_state_t *state)
{
    return failure_tolerance(group_reachable_voters(state), group_voters(state));
}
