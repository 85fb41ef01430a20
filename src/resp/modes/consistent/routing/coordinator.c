/* coordinator.c runs one command, transaction or request on the shards that own its keys.
 *
 * With one part, the item just runs. Parts that only read see one point in time if no key has changed since the
 * versions that this node knew when it sent them. Otherwise, a second round confirms that no key has changed since the
 * first. Parts that write use the two-phase commit of participant.c. The coordinator stores nothing, because the shards
 * finish its transactions if it fails (resolver.c).
 *
 * A transaction never waits while it holds locks, so no deadlock can form. After a refusal, its locks become claims
 * (leader/claims.h), which keep younger transactions from taking its keys. Only leaders of version 0.5.0 need another
 * rule (may_wait_with_locks). */
#include <limits.h>

#include "group/group.h"
#include "resp/modes/consistent/routing/coordinator.h"
#include "resp/modes/consistent/shards/owners.h"
#include "resp/protocol/reply_reader.h"
#include "store/frontend.h"

#define READ_ATTEMPTS   3u    /* A read uses locks after this many attempts. */
#define PATIENCE_MAX_MS 4000u /* If this node fails, other commands wait this long for its locks. */
#define BUNDLE_MS       1500u /* A bundle gives up after waiting this long, because one key delays all its units. */
#define SHARED_MS       250u  /* A bundle of several pipelines gives up after this time, so that they try separately. */
#define SHARED_TRIPS    8u    /* That time grows by this many round trips. */
#define CONTENDED_MS    1000u /* If two bundles meet the same lock, its shard decides the bundles for this long. */
#define CLOCK_AGE_MS    250u /* An attempt that still waits after this time starts again, because its TTLs have aged. */
#define SAVED_MS        10u  /* A decider without keys costs further entries, so it has to save this much time. */

/* These envelopes wait so long for the node's next request to their shard, which saves a log entry and its syncs. */
#define COMMIT_SLACK_MS 1u
#define FORGET_SLACK_MS 20u

static void begin_attempt(cake__routing_t *route);

/* ---- Outcomes ---------------------------------------------------------------------------------------------------- */

static bool may_have_committed(const cake__routing_t *route)
{
    const cake__route_part_t *decider = route->decider;
    return decider != NULL && (decider->stage != CAKE__PART_DUE || cake__may_have_decided(decider->err));
}

/* Aborts the prepared parts. With keeps_claims, the transaction keeps its place in the queue of each shard. A part
 * with CAKE__RESERVES has had that place since its first request. */
static void release_locks(cake__routing_t *route, bool keeps_claims)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (!part->may_hold_locks)
            continue;
        CAKE_ASSERT(!may_have_committed(route));
        const bool claims = keeps_claims && (part->envelope.flags & CAKE__RESERVES) == 0;
        const cake__envelope_t envelope = {CAKE__VERB_ABORT, .id = route->id,
                                           .patience_ms = claims ? part->envelope.patience_ms : 0};
        (void)cake__shard_call(cake__shards_find(route->consistent, part->shard), &envelope, NULL, NULL);
        if (claims)
            cake__route_note_claim(route, part->shard);
        part->may_hold_locks = false;
    }
}

void cake__coordinator_abort(cake__routing_t *route)
{
    release_locks(route, false);
}

/* Returns whether the part's item commits without a decision. A probe or a prepare does not. */
static bool commits_alone(const cake__route_part_t *part)
{
    return part->envelope.verb == CAKE__VERB_RUN &&
           (part->route->isolation != CAKE__HOSTED || (part->envelope.flags & CAKE__HOSTS) != 0);
}

/* If the decision is unknown, the locks stay until their shards have asked the decider. */
void cake__coordinator_fail(cake__routing_t *route, const cake__route_part_t *part, int err)
{
    const bool is_in_doubt =
        part != NULL && part->envelope.verb == CAKE__VERB_DECIDE && cake__may_have_decided(part->err);
    if (err == CAKE_EUNCERTAIN && part != NULL && !commits_alone(part))
        err = CAKE_ENOTENOUGHNODES;
    if (!is_in_doubt)
        cake__coordinator_abort(route);
    route->failed_shard = part == NULL ? CAKE__HOME : part->shard;
    cake__route_answer(route, is_in_doubt ? CAKE_EUNCERTAIN : err);
}

/* Returns the error with which a bundle gives up, or 0. */
static int check_bundle_limits(cake__routing_t *route, const cake__route_part_t *part)
{
    const cake__shard_t *shard = cake__shards_find(route->consistent, part->shard);
    const uint64_t trips_ms = shard == NULL ? 0 : SHARED_TRIPS * shard->latency_ns / CAKE_NS_PER_MS;
    route->limit_ms = cake__is_shared_bundle(route) ? cake__min_u64(SHARED_MS + trips_ms, BUNDLE_MS) : BUNDLE_MS;
    if (cake__now_ns(route->consistent->store->env) - route->start_ns >= route->limit_ms * CAKE_NS_PER_MS)
        return CAKE_ENOTENOUGHNODES;
    return part->refusal == CAKE__REFUSED_FULL ? CAKE_EBUSY : 0;
}

/* A route must not hold up other keys while it awaits anything that may take long, such as a leader. */
static bool keeps_claims(const cake__routing_t *route, const cake__route_part_t *obstacle)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if ((part->wait_notes & CAKE__IS_OVERDUE) != 0)
            return false;
    }
    if (route->gets_wakeups || route->isolation != CAKE__HOSTED || obstacle->refusal != CAKE__REFUSED_LOCKED)
        return obstacle->wait_notes != 0;
    /* A leader of version 0.5.0 does not say whether its lock is overdue. */
    return cake__now_ns(route->consistent->store->env) - route->start_ns < CAKE__LOCK_PATIENCE_MS * CAKE_NS_PER_MS ||
           obstacle->wait_notes != 0;
}

/* Returns how many wakeups the route has to await, or 0 if it has to poll. A transaction needs all its shards at the
 * same time, whereas other parts can run one by one. */
static unsigned count_wakeups(const cake__routing_t *route, bool has_claims)
{
    unsigned count = 0;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const bool is_needed =
            count == 0 || part->envelope.verb == CAKE__VERB_PREPARE || route->isolation == CAKE__HOSTED;
        count += is_needed && (part->wait_notes & (has_claims ? CAKE__IS_QUEUED : CAKE__IS_OVERDUE)) != 0;
    }
    return count;
}

/* Takes the step after a delay, unless the route has to give up on the part. */
static void retry_step(cake__routing_t *route, const cake__route_part_t *part, void (*step)(cake__routing_t *route))
{
    const int err = route->is_bundle ? check_bundle_limits(route, part) : 0;
    const bool is_behind = cake__route_join_line(route);
    const bool keeps = !is_behind && keeps_claims(route, part);
    const unsigned wakeups = !is_behind && cake__part_is_queued(part) ? count_wakeups(route, keeps) : 0;
    release_locks(route, keeps);
    if (!keeps)
        cake__route_drop_claims(route, !is_behind);
    route->step = step;
    if (err != 0)
        cake__coordinator_fail(route, part, err);
    else if (!cake__route_wait(route, wakeups, part->refusal != CAKE__REFUSED_LOCKED))
        cake__coordinator_fail(route, part, CAKE_ENOTENOUGHNODES);
}

void cake__coordinator_retry(cake__routing_t *route, const cake__route_part_t *part)
{
    if (part->refusal == CAKE__REFUSED_FENCED)
        route->fenced_ms = (cake__now_ns(route->consistent->store->env) - route->attempt_ns) / CAKE_NS_PER_MS;
    retry_step(route, part, begin_attempt);
}

static void merge_results(cake__routing_t *route, const cake__route_part_t *veto)
{
    cake__buf_t uses = {.alloc = route->consistent->alloc}, strings = uses;
    cake__item_result_t result = {.db = route->item.db};
    route->splitter->merge(route, veto);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (veto != NULL || part->err != 0 || route->splitter == &cake__transfer_splitter)
            continue;
        cake__put_bytes(&uses, part->result.uses.data, part->result.uses.len);
        result.db = route->item.type == CAKE__ITEM_TRANSACTION ? part->result.db : result.db;
    }
    cake__put_string(&strings, route->trace.err == 0 ? cake__buf_slice(&route->trace) : cake__slice(NULL, 0));
    result.uses = cake__buf_slice(&uses);
    result.gaps = cake__buf_slice(&route->gaps);
    result.traces = cake__buf_slice(&strings);
    cake__item_result_encode(&result, &route->outcome);
    cake__put_string(&route->outcome, cake__buf_slice(&route->reply));
    if (route->err != 0 || route->reply.err != 0 || route->gaps.err != 0 || uses.err != 0 || strings.err != 0)
        route->outcome.err = CAKE_ENOMEM;
    cake__buf_free(&route->reply);
    cake__buf_free(&uses);
    cake__buf_free(&strings);
}

static void merge_all_results(cake__routing_t *route)
{
    if (!route->is_whole) { /* A listing on a node without slots has no parts. */
        merge_results(route, NULL);
        return;
    }
    cake__route_part_t *whole = route->decider != NULL ? route->decider : route->parts[0];
    cake__buf_free(&route->outcome);
    route->outcome = whole->bytes;
    whole->bytes = (cake__buf_t){.alloc = route->outcome.alloc};
}

static void answer_now(cake__routing_t *route)
{
    cake__route_answer(route, 0);
}

/* A client sends a missing script again, but cannot notice an outdated function. A change of the functions therefore
 * succeeds only if all shards have it. */
static void answer_with_catalog(cake__routing_t *route)
{
    CAKE__SHARDS_FOR_EACH(shard, &route->consistent->sharding)
    {
        if (route->lacks_functions && !cake__shard_is_ready(shard) &&
            cake__shards_own_buckets(route->consistent, shard->number))
            route->failed_shard = shard->number;
    }
    cake__route_answer(route, route->lacks_functions ? CAKE_EUNCERTAIN : 0);
}

static void answer_after_catalog(cake__routing_t *route)
{
    route->lacks_functions = route->changes_functions && !cake__reply_is_error(cake__part_reply(route->decider));
    route->step = answer_with_catalog;
    if (route->changes_catalog &&
        cake__catalog_spread(route->consistent, CAKE__HOME, route->lacks_functions ? &route->lacks_functions : NULL,
                             cake__route_resume, route) == 0)
        route->pending++;
    else
        answer_with_catalog(route);
}

void cake__coordinator_answer(cake__routing_t *route)
{
    if (route->is_whole) {
        merge_all_results(route);
        answer_after_catalog(route);
    } else {
        cake__route_compute(route, merge_all_results, answer_after_catalog);
    }
}

cake__route_part_t *cake__coordinator_review(cake__routing_t *route)
{
    cake__route_part_t *locked = NULL, *refused = NULL, *failed = NULL;
    CAKE_ASSERT(route->pending == 0);
    for (size_t i = 0; i <= route->count; i++) {
        cake__route_part_t *part = i < route->count ? route->parts[i] : &route->spare;
        if (part->stage != CAKE__PART_SENT)
            continue;
        const bool is_optional =
            route->isolation == CAKE__BEST_EFFORT && part->shard != CAKE__HOME && part->refusal != CAKE__REFUSED_LOCKED;
        if (is_optional && part->refusal != CAKE__ACCEPTED)
            part->err = CAKE_ENOTENOUGHNODES;
        const bool is_accepted = is_optional || (part->err == 0 && part->refusal == CAKE__ACCEPTED);
        part->stage = is_accepted ? CAKE__PART_ACCEPTED : CAKE__PART_DUE;
        part->may_hold_locks &= part->err != 0 || part->refusal == CAKE__ACCEPTED;
        cake__route_part_t **first = part->err != 0                          ? &failed
                                     : part->refusal == CAKE__REFUSED_LOCKED ? &locked
                                                                             : &refused;
        if (!is_accepted && *first == NULL)
            *first = part;
    }
    return failed != NULL ? failed : refused != NULL ? refused : locked;
}

/* ---- Without locks ----------------------------------------------------------------------------------------------- */

static void end_running(cake__routing_t *route);

static void run_parts(cake__routing_t *route)
{
    route->step = end_running;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        CAKE_ASSERT(part->stage != CAKE__PART_SENT && !part->may_hold_locks);
        if (part->stage != CAKE__PART_DUE)
            continue;
        if (part->envelope.version == 0) /* A listing does not wait for locks that are younger than its first try. */
            part->envelope.version = part->verdict.version;
        cake__part_send(part);
    }
}

/* Records the last known version of every shard before it sends any read, so that no version is newer than a read. */
static void start_reading(cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake__shard_t *shard = cake__shards_find(route->consistent, part->shard);
        part->envelope.known_version = shard == NULL ? 0 : shard->version;
    }
    run_parts(route);
}

/* If no key has changed since its known version, all parts have read the values of the moment at which they left. */
static bool are_all_unchanged(const cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (!part->verdict.is_unchanged)
            return false;
    }
    return true;
}

static void end_validation(cake__routing_t *route)
{
    const cake__route_part_t *part = cake__coordinator_review(route);
    if (part == NULL)
        cake__coordinator_answer(route);
    else if (part->err != 0)
        cake__coordinator_fail(route, part, part->err);
    else
        cake__coordinator_retry(route, part);
}

static bool has_old_time(const cake__routing_t *route)
{
    return route->is_timed &&
           cake__now_ns(route->consistent->store->env) - route->attempt_ns >= CLOCK_AGE_MS * CAKE_NS_PER_MS;
}

static void end_running(cake__routing_t *route)
{
    const cake__route_part_t *obstacle = cake__coordinator_review(route);
    if (obstacle != NULL && obstacle->err != 0) {
        cake__coordinator_fail(route, obstacle, obstacle->err);
    } else if (obstacle != NULL && obstacle->refusal == CAKE__REFUSED_LOCKED && !has_old_time(route)) {
        retry_step(route, obstacle, run_parts);
    } else if (obstacle != NULL) {
        cake__coordinator_retry(route, obstacle);
    } else if (route->isolation != CAKE__READS || route->count < 2 || are_all_unchanged(route)) {
        cake__coordinator_answer(route);
    } else {
        route->step = end_validation;
        CAKE__PARTS_FOR_EACH(part, route)
        {
            cake__envelope_t envelope = part->envelope;
            envelope.verb = CAKE__VERB_VALIDATE;
            envelope.version = part->verdict.version;
            cake__part_signal(part, &envelope, &part->item);
        }
    }
}

/* ---- Finishing a commit ------------------------------------------------------------------------------------------ */

static void forget_commit(const cake__routing_t *route)
{
    cake__shard_t *decider = cake__shards_find(route->consistent, route->decider->shard);
    if (cake__shard_call(decider, &(cake__envelope_t){CAKE__VERB_FORGET, .id = route->id}, NULL, NULL) == 0)
        cake__group_client_allow_delay(decider->executor.group, FORGET_SLACK_MS);
}

static void end_committing(cake__routing_t *route)
{
    if (cake__coordinator_review(route) == NULL)
        forget_commit(route);
    route->step = NULL;
    if (!route->is_answered)
        answer_after_catalog(route);
}

/* If the route has had to wait, others probably wait for its keys too. The client's next message must not overtake a
 * delayed one, and an older leader does not report messages. */
static bool may_delay_commit(const cake__route_part_t *part)
{
    const cake__routing_t *route = part->route;
    return route->is_answered && route->waits == 0 && route->knows_hosts &&
           (part->verdict.notes & CAKE__HAS_MESSAGES) == 0;
}

/* A deleted shard had no prepared transaction. */
static void commit_parts(cake__routing_t *route)
{
    const cake__envelope_t envelope = {CAKE__VERB_COMMIT, .id = route->id, .route = route->ticket};
    route->step = end_committing;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->may_hold_locks = false;
        if (part == route->decider || cake__plan_has_deleted(&route->consistent->sharding.plan, part->shard))
            continue;
        const size_t pending = route->pending;
        cake__part_signal(part, &envelope, NULL);
        if (route->pending > pending && may_delay_commit(part))
            cake__group_client_allow_delay(cake__shards_find(route->consistent, part->shard)->executor.group,
                                           COMMIT_SLACK_MS);
    }
}

void cake__route_complete(cake__consistent_t *consistent, uint64_t id, uint16_t decider, cake_slice_t others)
{
    cake__routing_t *route = cake__route_new(consistent, &(cake__item_t){.type = CAKE__ITEM_COMMANDS});
    if (route == NULL)
        return;
    route->id = id;
    route->is_answered = true;
    route->decider = cake__route_part(route, decider);
    for (cake__reader_t reader = cake__reader(others.data, others.len); cake__reader_left(&reader) > 0;)
        (void)cake__route_part(route, cake__get_u16(&reader));
    if (route->err == 0)
        cake__route_launch(route, commit_parts);
    cake__route_release(route);
}

/* ---- The two phases ---------------------------------------------------------------------------------------------- */

static void end_voting(cake__routing_t *route);

void cake__coordinator_vote(cake__route_part_t *part, cake__shard_verb_t verb, cake_slice_t data)
{
    const cake__routing_t *route = part->route;
    CAKE_ASSERT(route->id != 0 && part->stage == CAKE__PART_DUE && !part->may_hold_locks);
    CAKE_ASSERT((verb == CAKE__VERB_DECIDE) == (part == route->decider));
    part->envelope.verb = verb;
    part->envelope.id = route->id;
    part->envelope.peer = route->decider == NULL ? CAKE__HOME : route->decider->shard;
    part->envelope.fence = route->fence;
    part->envelope.patience_ms = route->patience_ms + route->item.body.len / CAKE__LOCKED_BYTES_PER_MS;
    part->envelope.data = data;
    part->may_hold_locks = verb == CAKE__VERB_PREPARE;
    cake__part_send(part);
}

void cake__coordinator_list_prepared(const cake__routing_t *route, cake__buf_t *out)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part == route->decider)
            continue;
        CAKE_ASSERT(part->stage == CAKE__PART_ACCEPTED && part->may_hold_locks);
        cake__put_u16(out, part->shard);
    }
}

/* The events of a single command precede those of all later commands on its slot, also on other keys. */
static bool has_bundled_events(const cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if ((part->verdict.notes & CAKE__HAS_MESSAGES) != 0)
            return route->is_bundle;
    }
    return false;
}

/* The message of a bundle would overtake the events and messages of the prepared parts. */
static void send_decision(cake__routing_t *route)
{
    cake__buf_t others = {.alloc = route->consistent->alloc};
    cake__coordinator_list_prepared(route, &others);
    route->step = end_voting;
    if (others.err != 0 || route->decider->body.err != 0)
        cake__coordinator_fail(route, route->decider, CAKE_ENOMEM);
    else if (route->needs_home && has_bundled_events(route))
        cake__coordinator_fail(route, route->decider, CAKE_EBUSY);
    else
        cake__coordinator_vote(route->decider, CAKE__VERB_DECIDE, cake__buf_slice(&others));
    cake__buf_free(&others);
}

static void collect_votes(cake__routing_t *route)
{
    bool has_sent = false;
    route->step = end_voting;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part == route->decider || part->stage != CAKE__PART_DUE || (has_sent && route->is_ordered))
            continue;
        cake__coordinator_vote(part, CAKE__VERB_PREPARE, cake__slice(NULL, 0));
        has_sent = true;
    }
    if (!has_sent && route->decider == NULL)
        answer_now(route);
    else if (!has_sent && route->splitter->complete_decider != NULL)
        cake__route_compute(route, route->splitter->complete_decider, send_decision);
    else if (!has_sent)
        send_decision(route);
}

/* The envelopes that commit precede the client's next command in the queues of the shards. */
static void announce_commit(cake__routing_t *route)
{
    CAKE_ASSERT(route->decider->stage == CAKE__PART_ACCEPTED && route->decider->envelope.verb == CAKE__VERB_DECIDE);
    if (!route->caller.awaits_commit && !route->changes_catalog && !has_bundled_events(route))
        answer_now(route);
    commit_parts(route);
}

void cake__coordinator_commit(cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    cake__route_forget_claim(route, part->shard);
    cake__route_compute(route, merge_all_results, announce_commit);
}

/* A decider takes no locks, so bundles that share a key need not wait for each other if its shard decides. The node
 * keeps its choice for a while, because the keys of several shards may be contended. */
static void note_contention(const cake__routing_t *route, const cake__route_part_t *locked)
{
    cake__sharding_t *sharding = &route->consistent->sharding;
    const bool is_repeated = sharding->conflict_hash == locked->verdict.key_hash;
    sharding->conflict_hash = locked->verdict.key_hash;
    if (!is_repeated || cake__now_ns(route->consistent->store->env) < sharding->contended_until_ns)
        return;
    sharding->contended_shard = locked->shard;
    sharding->contended_until_ns = cake__deadline_ns(route->consistent->store->env, CONTENDED_MS);
}

/* A leader of version 0.5.0 turns no lock into a claim, so a transaction that released its locks would need all its
 * shards to be free at once. The transaction keeps its locks if the order of the shards rules out a deadlock. */
static bool may_wait_with_locks(const cake__routing_t *route, const cake__route_part_t *obstacle)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part->wait_notes != 0 || (part->may_hold_locks && part->shard > obstacle->shard))
            return false;
    }
    return route->is_ordered && obstacle->refusal == CAKE__REFUSED_LOCKED && !has_old_time(route);
}

static void end_voting(cake__routing_t *route)
{
    const cake__route_part_t *obstacle = cake__coordinator_review(route);
    if (route->is_bundle && route->waits == 0 && obstacle != NULL && obstacle->refusal == CAKE__REFUSED_LOCKED)
        note_contention(route, obstacle);
    route->is_ordered |= !route->gets_wakeups && !route->is_bundle && route->woken_slot == 0 && obstacle != NULL &&
                         obstacle->refusal == CAKE__REFUSED_LOCKED && obstacle->wait_notes == 0;
    if (obstacle == NULL && route->decider != NULL && route->decider->stage == CAKE__PART_ACCEPTED) {
        cake__coordinator_commit(route);
    } else if (obstacle == NULL) {
        collect_votes(route);
    } else if (obstacle->err != 0) {
        cake__coordinator_fail(route, obstacle, obstacle->err);
    } else if (obstacle->refusal == CAKE__REFUSED_FULL && route->splitter == &cake__transfer_splitter) {
        cake__transfer_stream(route);
    } else if (obstacle->refusal == CAKE__REFUSED_VETOED && obstacle != &route->spare) {
        cake__coordinator_abort(route);
        merge_results(route, obstacle);
        answer_now(route);
    } else if (may_wait_with_locks(route, obstacle)) {
        route->step = collect_votes;
        if (!cake__route_wait(route, 0, false))
            cake__coordinator_fail(route, obstacle, CAKE_ENOTENOUGHNODES);
    } else {
        route->avoids_spare |= obstacle == &route->spare;
        cake__coordinator_retry(route, obstacle);
    }
}

bool cake__coordinator_reaches(cake__routing_t *route, uint16_t number)
{
    const cake__shard_t *shard = cake__shards_open(route->consistent, number);
    return shard != NULL && cake__feed_state(shard->executor.group).has_path;
}

cake__route_part_t *cake__coordinator_find_leaderless(cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (!cake__coordinator_reaches(route, part->shard))
            return part;
    }
    return NULL;
}

/* A transaction that cannot finish would keep its keys on the healthy shards locked, so it waits without locks. */
static bool awaits_leaders(cake__routing_t *route)
{
    const cake__route_part_t *part = cake__coordinator_find_leaderless(route);
    if (part != NULL)
        cake__coordinator_retry(route, part);
    return part != NULL;
}

/* The locks on the other shards wait for the decider, which therefore has to outlive this node. */
static bool may_decide_here(const cake__shard_t *shard)
{
    if (shard == NULL || cake__executor_leader(&shard->executor) != shard->consistent->store->node->id)
        return false;
    const cake__planned_shard_t *planned = cake__plan_find(&shard->consistent->sharding.plan, shard->number);
    return planned != NULL && !planned->is_leaving && planned->member_count >= 3 &&
           cake__executor_quorum(&shard->executor) >= 2;
}

/* A shard that this node leads saves a round trip, because the decision need not travel to its leader. If the highest
 * shard is distant, such a shard decides even without keys. For a bundle, a contended key matters most. */
static cake__route_part_t *choose_decider(cake__routing_t *route)
{
    cake__consistent_t *consistent = route->consistent;
    cake__route_part_t *highest = route->parts[route->count - 1];
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (route->is_bundle && part->shard == consistent->sharding.contended_shard &&
            cake__now_ns(consistent->store->env) < consistent->sharding.contended_until_ns)
            return part;
    }
    if (route->is_ordered)
        return highest;
    for (size_t i = route->count; i-- > 0;) {
        if (may_decide_here(cake__shards_find(consistent, route->parts[i]->shard)))
            return route->parts[i];
    }
    const uint64_t latency_ns = cake__shards_find(consistent, highest->shard)->latency_ns;
    if (route->avoids_spare || latency_ns < SAVED_MS * CAKE_NS_PER_MS)
        return highest;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (!may_decide_here(shard) || shard->latency_ns + SAVED_MS * CAKE_NS_PER_MS > latency_ns ||
            shard->executor.is_busy || shard->executor.group->is_split)
            continue;
        route->spare.shard = shard->number;
        route->spare.item = (cake__item_t){CAKE__ITEM_TRANSACTION, .db = route->item.db, .protocol = 2};
        return &route->spare;
    }
    return highest;
}

void cake__coordinator_begin_commit(cake__routing_t *route)
{
    const bool is_lock = route->decider == NULL;
    const cake__shard_t *decider = cake__shards_open(route->consistent, is_lock ? CAKE__HOME : route->decider->shard);
    route->id = cake__draw_u64(route->consistent->store->env) | 1;
    route->fence = decider == NULL ? 0 : decider->fence;
    /* The decision of a host follows within about a round, and a claim lasts for four. */
    const uint64_t least_ms = cake__max_u64(CAKE__LOCK_PATIENCE_MS, route->hosting.lease_ms / 2);
    if (!is_lock)
        route->patience_ms = cake__min_u64(least_ms + 2 * route->fenced_ms, PATIENCE_MAX_MS);
    route->attempt_ns = cake__now_ns(route->consistent->store->env);
}

static void begin_voting(cake__routing_t *route)
{
    if (awaits_leaders(route))
        return;
    if (route->decider == NULL && route->splitter != &cake__lock_splitter)
        route->decider = choose_decider(route);
    cake__coordinator_begin_commit(route);
    collect_votes(route);
}

/* ---- Starting ---------------------------------------------------------------------------------------------------- */

/* Clients that block on the same keys must share one FIFO queue, in whichever order they list those keys. */
static unsigned find_lowest_slot(const cake__command_t *command, const cake__resp_request_t *request)
{
    unsigned slot = UINT_MAX;
    for (size_t at = 0; (at = cake__command_next_key(command, request->argv, request->argc, at)) != 0;)
        slot = (unsigned)cake__min_u64(slot, cake__slot_of(request->argv[at]));
    return slot;
}

/* The route takes only the first command of a pipeline. */
static const cake__splitter_t *choose_for_command(cake__routing_t *route)
{
    const cake__command_t *command = NULL;
    size_t len = 0;
    if (cake__route_read(route, &len, &command))
        route->item.body.len = len;
    route->item.count = 1;
    if (command != NULL && route->item.attempt == CAKE__ATTEMPT_RESUMED && (command->flags & CMD_WRITE) != 0)
        route->woken_slot = (uint64_t)(route->item.db + 1) << 32 | find_lowest_slot(command, &route->request);
    if (command == NULL || command->spread < SPREAD_RENAME || command->spread == SPREAD_SWAP)
        return &cake__commands_splitter;
    return command->spread < SPREAD_FLUSH ? &cake__transfer_splitter : &cake__database_splitter;
}

static const cake__splitter_t *choose_splitter(cake__routing_t *route)
{
    const cake__item_type_t type = route->item.type;
    return type == CAKE__ITEM_COMMANDS      ? choose_for_command(route)
           : type == CAKE__ITEM_TRANSACTION ? &cake__commands_splitter
           : type == CAKE__ITEM_REQUEST     ? &cake__request_splitter
                                            : &cake__broadcast_splitter;
}

static void divide_item(cake__routing_t *route)
{
    if (route->splitter == NULL)
        route->splitter = choose_splitter(route);
    route->splitter->divide(route);
}

static void spread_scripts(cake__routing_t *route)
{
    const cake__command_t *command;
    cake__reader_t offsets = cake__reader(route->scripts.data, route->scripts.len);
    while (cake__reader_left(&offsets) > 0 && cake__route_read(route, &(size_t){cake__get_u64(&offsets)}, &command))
        cake__route_spread_script(route, command);
    cake__buf_clear(&route->scripts);
}

/* Clients of BLPOP and similar commands are served in the order in which they blocked. Returns whether this pop must
 * wait, because an earlier client's pop on the same slot has met a lock or a move and is still being retried. A pop
 * with a host needs several rounds, so it keeps its place in the line until it has its reply. */
static bool awaits_woken_clients(cake__routing_t *route)
{
    if (route->woken_slot != 0 && route->isolation == CAKE__HOSTED)
        return cake__route_join_line(route);
    if (route->woken_slot == 0 || route->waits > 0)
        return false;
    if (cake__route_join_line(route))
        return true;
    cake__route_leave_line(route);
    return false;
}

/* A node that has just started may not know all shards that need the changed functions. */
static bool awaits_plan(cake__routing_t *route)
{
    if (!route->changes_functions || cake__owners_are_current(route->consistent))
        return false;
    cake__shards_refresh(route->consistent);
    return true;
}

static void read_clock(cake__routing_t *route)
{
    if (route->isolation == CAKE__HOSTED)
        return;
    route->is_timed = route->knows_hosts && route->count > 1 && route->splitter != &cake__lock_splitter &&
                      (route->isolation == CAKE__READS || route->isolation == CAKE__WRITES);
    if (!route->is_timed) {
        route->clock_ms = 0; /* A move may have gathered the keys of an earlier attempt on one shard. */
        return;
    }
    if (!cake__route_keeps_time(route))
        route->clock_ms = cake__shards_time_ms(route->consistent);
    route->attempt_ns = cake__now_ns(route->consistent->store->env);
}

static void send_parts(cake__routing_t *route)
{
    const bool uses_locks =
        route->isolation == CAKE__WRITES || (route->isolation == CAKE__READS && route->attempts >= READ_ATTEMPTS);
    spread_scripts(route);
    read_clock(route);
    if (route->err != 0 || route->trail.err != 0)
        cake__coordinator_fail(route, NULL, route->err != 0 ? route->err : route->trail.err);
    else if (awaits_woken_clients(route) || awaits_plan(route))
        cake__coordinator_retry(route, route->parts[0]);
    else if (route->isolation == CAKE__HOSTED)
        cake__hosted_start(route);
    else if ((uses_locks && route->count > 1) || route->splitter == &cake__lock_splitter)
        begin_voting(route);
    else if (route->isolation != CAKE__READS || route->count < 2)
        run_parts(route);
    else if (!route->is_bundle || !awaits_leaders(route))
        start_reading(route);
    route->attempts++;
}

static void begin_attempt(cake__routing_t *route)
{
    CAKE_ASSERT(route->pending == 0 && !route->is_answered);
    CAKE__PARTS_FOR_EACH(part, route)
    CAKE_ASSERT(!part->may_hold_locks);
    cake__route_clear_parts(route);
    cake__buf_clear(&route->trail);
    route->is_whole = false;
    if (route->is_bundle && !route->awaits_time) { /* The clients of further pipelines may have seen a later time. */
        route->least_ms = 0;
        cake__bundle_grow(route);
    }
    cake__route_compute(route, divide_item, send_parts);
}

void cake__coordinator_start(cake__routing_t *route)
{
    begin_attempt(route);
}
