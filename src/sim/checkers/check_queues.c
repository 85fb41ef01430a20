/* check_queues.c implements the checker "queues" for the claims of the shards (leader/claims.h).
 *
 * Safety never depends on claims, so the replies to the clients cannot show that a queue is unfair. */
#include "sim/workloads/sharded.h"

#include "resp/modes/consistent/leader/runner.h"

static const cake__prepared_t *prepared_of(const cake__list_t *link)
{
    return CAKE_CONTAINER_OF((uintptr_t)link, cake__prepared_t, link);
}

uint64_t cake__latest_lock(const cake__shard_t *shard)
{
    const cake__list_t *locks = &shard->runner->shard_state.prepared;
    return cake__list_is_empty(locks) ? 0 : prepared_of(locks->prev)->id;
}

/* The executor has no access to the run, so a passed claim fails an assertion. */
void cake__check_new_lock(const cake__shard_t *shard, uint64_t earlier_id)
{
    const cake__shard_state_t *shard_state = &shard->runner->shard_state;
    const cake__invocation_t *invocation = &shard_state->invocation;
    if (!invocation->is_wrapped || invocation->envelope.verb != CAKE__VERB_PREPARE ||
        invocation->envelope.id == earlier_id || invocation->envelope.id != cake__latest_lock(shard))
        return;
    const cake__prepared_t *prepared = prepared_of(shard_state->prepared.prev);
    cake__reader_t keys = cake__reader(prepared->keys.data, prepared->keys.len);
    if (prepared->claimant.ticket == 0) /* The lock has been loaded from the dataset. */
        return;
    CAKE_ASSERT(prepared->kind != CAKE__LOCKS_SHARD ||
                !cake__claims_precede(&shard_state->claims, &prepared->claimant));
    for (uint64_t hash; cake__key_hash_read(&keys, &hash);)
        CAKE_ASSERT(!cake__claims_hold_key(&shard_state->claims, &prepared->claimant, hash, CAKE__YIELDS_TO_ALL));
}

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
