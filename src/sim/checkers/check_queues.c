/* check_queues.c implements the checker "queues" for the claims of the shards (leader/claims.h).
 *
 * Safety never depends on claims, so the replies to the clients cannot show a missed wakeup. The order of the
 * locks is an assertion of the product (leader/participant.c). */
#include "sim/workloads/sharded.h"

#include "resp/modes/consistent/leader/runner.h"

/* The oldest claim of a shard can wait only for a lock. */
void cake__check_wakeups(cake__consistent_run_t *run)
{
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    for (size_t left = cake__list_leaders(run, leaders); left > 0; left--) {
        const cake__shard_state_t *shard_state = &leaders[left - 1]->runner->shard_state;
        const cake__claims_t *claims = &shard_state->claims;
        if (claims->has_changed || cake__list_is_empty(&claims->list))
            continue;
        const cake__claim_t *oldest = CAKE_CONTAINER_OF(claims->list.next, cake__claim_t, link);
        if (oldest->need.kind != CAKE__NEEDS_NOTHING && !cake__waiting_meets_lock(shard_state, &oldest->need))
            cake__violation(run->trial, "queues", "shard %u has not woken up node %u, although its claim is free",
                            leaders[left - 1]->number, oldest->node_id);
    }
}
