/* waiting.c decides whether a request has to wait for a lock or an older claim (claims.h), and when it may continue.
 *
 * A request that has to wait is refused, and leaves a claim. The leader wakes up the request's node as soon as the
 * obstacle has gone. Requests wait only for older claims, and for locks, whose holders never wait. No cycle can
 * therefore form. */
#include "resp/modes/consistent/leader/runner.h"

#define LEASE_MIN_MS   50u  /* A sender that polls retries more often than this. */
#define LEASE_SWAPS_MS 150u /* This lease outlasts the planner's interval for resending a missed SWAPDB. */
#define LEASE_MAX_MS   4000u

/* These special hashes stand for all keys of the shard, and for the keys of the move that is waiting for its seal. */
#define WHOLE_SHARD    UINT64_MAX
#define MOVING_BUCKETS (UINT64_MAX - 1)

/* The coordinator of an overdue lock has probably failed, so the lock may last for a long time. */
typedef enum { NO_OBSTACLE, OBSTACLE, OVERDUE_LOCK } obstacle_t;

/* ---- Obstacles --------------------------------------------------------------------------------------------------- */

static obstacle_t rate_lock(const cake__prepared_t *prepared)
{
    return prepared->asked_ns != 0 ? OVERDUE_LOCK : OBSTACLE;
}

static obstacle_t rate_all_locks(const cake__shard_state_t *shard_state)
{
    CAKE_LIST_FOR_EACH(link, &shard_state->prepared)
    {
        if (rate_lock(CAKE_CONTAINER_OF(link, cake__prepared_t, link)) == OVERDUE_LOCK)
            return OVERDUE_LOCK;
    }
    return cake__list_is_empty(&shard_state->prepared) ? NO_OBSTACLE : OBSTACLE;
}

static obstacle_t find_lock(const cake__shard_state_t *shard_state, const cake__wait_need_t *need)
{
    const cake__prepared_t *move = shard_state->bucket_lock;
    if (shard_state->shard_lock != NULL)
        return rate_lock(shard_state->shard_lock);
    if (need->kind != CAKE__NEEDS_KEY)
        return need->kind == CAKE__NEEDS_SHARD ? rate_all_locks(shard_state) : NO_OBSTACLE;
    if (move != NULL && move->db == need->db && cake__bucket_set_has(&move->buckets, need->bucket))
        return rate_lock(move);
    if (cake__key_lock_find(shard_state, need->key_hash) < need->weakest)
        return NO_OBSTACLE;
    return cake__key_lock_is_overdue(shard_state, need->key_hash) ? OVERDUE_LOCK : OBSTACLE;
}

static bool meets_claim(const cake__shard_state_t *shard_state, const cake__claimant_t *claimant,
                        const cake__wait_need_t *need)
{
    const cake__claims_t *claims = &shard_state->claims;
    if (need->yield == CAKE__YIELDS_TO_NONE || cake__list_is_empty(&claims->list))
        return false;
    if (need->kind == CAKE__NEEDS_SHARD)
        return cake__claims_precede(claims, claimant);
    if (need->kind == CAKE__NEEDS_ENTRY)
        return cake__claims_hold_key(claims, claimant, WHOLE_SHARD, need->yield);
    return cake__claims_hold_key(claims, claimant, need->key_hash, need->yield) ||
           (cake__move_covers(&shard_state->outflow.move, need->db, need->bucket) &&
            cake__claims_hold_key(claims, claimant, MOVING_BUCKETS, need->yield));
}

static bool must_wait(const cake__shard_state_t *shard_state, const cake__claimant_t *claimant,
                      const cake__wait_need_t *need)
{
    return find_lock(shard_state, need) != NO_OBSTACLE || meets_claim(shard_state, claimant, need);
}

bool cake__waiting_meets_lock(const cake__shard_state_t *shard_state, const cake__wait_need_t *need)
{
    return find_lock(shard_state, need) != NO_OBSTACLE;
}

bool cake__waiting_admit(cake__runner_t *runner, const cake__wait_need_t *need)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (!must_wait(&runner->shard_state, &invocation->claimant, need))
        return true;
    if (!cake__runner_has_refused(runner)) {
        invocation->need = *need;
        invocation->verdict.key_hash = need->key_hash;
    }
    return cake__refuse(runner, CAKE__REFUSED_LOCKED);
}

/* ---- Claims ------------------------------------------------------------------------------------------------------ */

/* The age that the leader derives from waited_ms varies with the delay of each envelope, so a claim keeps its first
 * age. A transaction across shards names its age, which is the same on all shards. */
void cake__waiting_identify(cake__runner_t *runner, uint64_t begun_ms, bool is_named)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const uint64_t ticket = runner->is_on_replica ? 0 : shard_state->invocation.envelope.route;
    const cake__claim_t *claim = cake__claims_find(&shard_state->claims, ticket);
    shard_state->invocation.claimant =
        claim != NULL && !is_named ? claim->holder : (cake__claimant_t){ticket, begun_ms};
    if (claim != NULL && is_named && claim->holder.begun_ms != begun_ms)
        cake__claims_end(&shard_state->claims, ticket);
}

static cake__claim_t *open_claim(cake__runner_t *runner, const cake__claimant_t *claimant, uint64_t lease_ms)
{
    lease_ms = cake__min_u64(cake__max_u64(lease_ms, LEASE_MIN_MS), LEASE_MAX_MS);
    return cake__claims_open(&runner->shard_state.claims, claimant,
                             cake__deadline_ns(runner->context.store->env, lease_ms));
}

/* Claims the keys, and the whole shard if locks_all is true. Returns NULL if the claimant cannot have a claim. A sender
 * that only polls may never end its claim, so that claim gets the shortest lease. */
static cake__claim_t *claim_keys(cake__runner_t *runner, const cake__claimant_t *claimant, cake_slice_t keys, bool pins,
                                 bool locks_all)
{
    cake__claims_t *claims = &runner->shard_state.claims;
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    const bool names_lease = envelope->verb == CAKE__VERB_ABORT ||
                             (envelope->flags & (CAKE__AWAITS_WAKEUP | CAKE__RESERVES | CAKE__HOSTS)) != 0;
    cake__claim_t *claim = open_claim(runner, claimant, names_lease ? envelope->patience_ms : 0);
    if (claim != NULL && locks_all)
        cake__claims_add_key(claims, claim, WHOLE_SHARD, false);
    cake__reader_t reader = cake__reader(keys.data, keys.len);
    for (uint64_t hash; claim != NULL && cake__key_hash_read(&reader, &hash);)
        cake__claims_add_key(claims, claim, hash, pins);
    return claim;
}

/* A request that meets an overdue lock must not hold up other keys meanwhile. A host's next run will probably pin its
 * keys, so the hosts that wait for one key are woken up one at a time. */
void cake__waiting_enqueue(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__invocation_t *invocation = &shard_state->invocation;
    const unsigned flags = invocation->envelope.flags;
    cake__wait_need_t need = invocation->need, any_lock = need;
    any_lock.weakest = CAKE__KEY_IS_SHARED; /* The request may wait behind a write that waits for a shared lock. */
    const bool is_overdue = find_lock(shard_state, &any_lock) == OVERDUE_LOCK;
    const bool pins = (flags & CAKE__RESERVES) != 0 && !is_overdue;
    if (is_overdue)
        cake__claims_end(&shard_state->claims, invocation->claimant.ticket);
    cake__claim_t *claim = claim_keys(runner, &invocation->claimant,
                                      is_overdue ? cake__slice(NULL, 0) : cake__buf_slice(&invocation->keys), pins,
                                      need.kind == CAKE__NEEDS_SHARD && !is_overdue);
    if (claim == NULL)
        return;
    if (need.kind == CAKE__NEEDS_KEY)
        cake__claims_add_key(&shard_state->claims, claim, need.key_hash, pins);
    invocation->verdict.notes |= is_overdue ? 0 : CAKE__IS_QUEUED;
    if ((flags & CAKE__AWAITS_WAKEUP) == 0)
        return;
    invocation->verdict.notes |= is_overdue ? CAKE__IS_OVERDUE : 0;
    if ((flags & CAKE__HOSTS) != 0 && need.yield == CAKE__YIELDS_TO_PINS)
        need.yield = CAKE__YIELDS_TO_ALL;
    claim->need = need;
    claim->node_id = runner->node_id;
}

/* A host that has not asked for pins has run like a single write, and only now turns out to need further rounds.
 * Returns whether its report has become a refusal, because an older request waits for one of its keys. */
static bool yields_instead_of_report(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    cake__reader_t keys = cake__reader(invocation->keys.data, invocation->keys.len);
    if (invocation->verdict.refusal != CAKE__REFUSED_REMOTE || cake__list_is_empty(&runner->shard_state.claims.list))
        return false;
    for (uint64_t hash; cake__key_hash_read(&keys, &hash);) {
        if (!cake__claims_hold_key(&runner->shard_state.claims, &invocation->claimant, hash, CAKE__YIELDS_TO_ALL))
            continue;
        invocation->need = (cake__wait_need_t){CAKE__NEEDS_KEY, CAKE__YIELDS_TO_ALL, CAKE__KEY_IS_EXCLUSIVE,
                                               .db = CAKE_REDIS_DBS_MAX, .key_hash = hash};
        invocation->verdict.refusal = CAKE__REFUSED_LOCKED;
        invocation->verdict.key_hash = hash;
        cake__buf_clear(&invocation->data);
        return true;
    }
    return false;
}

/* A host that writes pins its keys on its own, because the node learns of the writes only from the report. */
void cake__waiting_end_unit(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__invocation_t *invocation = &shard_state->invocation;
    const unsigned flags = invocation->envelope.flags;
    const bool is_asked = (flags & CAKE__RESERVES) != 0;
    const bool continues = invocation->verdict.refusal == CAKE__REFUSED_REMOTE ||
                           ((flags & CAKE__HOSTS) != 0 && (invocation->verdict.notes & CAKE__IS_UNTIMELY) != 0);
    const bool pins = runner->context.txn.err == 0 ? is_asked && invocation->has_calls
                                                   : continues && (is_asked || shard_state->host.report.has_writes);
    if (pins && (is_asked || !yields_instead_of_report(runner)))
        (void)claim_keys(runner, &invocation->claimant, cake__buf_slice(&invocation->keys), true,
                         (flags & CAKE__LOCKS_ALL) != 0);
    else if (!cake__runner_has_refused(runner) && runner->context.txn.err != CAKE__PAUSED)
        cake__claims_end(&shard_state->claims, invocation->claimant.ticket);
}

void cake__waiting_keep_claims(cake__runner_t *runner, const cake__prepared_t *prepared)
{
    (void)claim_keys(runner, &prepared->claimant, prepared->keys, false, prepared->kind == CAKE__LOCKS_SHARD);
}

void cake__waiting_hold_back(cake__runner_t *runner, uint64_t ticket, cake__lock_kind_t kind)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const uint64_t lease_ms = kind == CAKE__LOCKS_SHARD ? LEASE_SWAPS_MS : LEASE_MIN_MS;
    cake__claim_t *claim = rate_all_locks(shard_state) == OVERDUE_LOCK
                               ? NULL
                               : open_claim(runner, &(cake__claimant_t){ticket, runner->wall_ms}, lease_ms);
    if (claim != NULL)
        cake__claims_add_key(&shard_state->claims, claim, kind == CAKE__LOCKS_SHARD ? WHOLE_SHARD : MOVING_BUCKETS,
                             false);
    (void)cake__refuse(runner, CAKE__REFUSED_LOCKED);
}

void cake__waiting_wake(cake__shard_state_t *shard_state, void (*wake)(void *arg, uint16_t node_id, uint64_t ticket),
                        void *arg)
{
    shard_state->claims.has_changed = false;
    CAKE_LIST_FOR_EACH(link, &shard_state->claims.list)
    {
        cake__claim_t *claim = CAKE_CONTAINER_OF(link, cake__claim_t, link);
        if (claim->need.kind == CAKE__NEEDS_NOTHING || must_wait(shard_state, &claim->holder, &claim->need))
            continue;
        claim->need.kind = CAKE__NEEDS_NOTHING;
        wake(arg, claim->node_id, claim->holder.ticket);
    }
}
