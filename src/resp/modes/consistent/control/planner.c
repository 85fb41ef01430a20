/* planner.c gives each node a shard, and orders the moves that balance the buckets. It runs on the leader of the home
 * group. The shards check every order against their own state, so a deposed planner can only waste work. */
#include "group/peers.h"
#include "group/placement/ring.h"
#include "resp/modes/consistent/control/control.h"
#include "store/frontend.h"

#define SURVEY_MS   1000u /* A shard that takes part in a move is surveyed at every tick instead. */
#define FRESH_MS    3000u
#define SETTLE_MS   6000u  /* No move starts this long after a node has appeared, because its shard is yet to come. */
#define ANNOUNCE_MS 1500u  /* All nodes know a new shard, and listen to it, before it receives buckets. */
#define REST_MS     1000u  /* A target rests this long after a failed move, or ten times as long if it is full. */
#define RETIRE_MS   15000u /* The requests that were on their way to an emptied shard have ended after this time. */
#define SPREAD_MS   2000u  /* The moves that spread the commands start at least this far apart. */

static bool has_passed(const cake__consistent_t *consistent, uint64_t since_ns, uint64_t delay_ms)
{
    return cake__now_ns(consistent->store->env) >= since_ns + delay_ms * CAKE_NS_PER_MS;
}

static bool has_reported(const cake__shard_t *shard)
{
    return shard != NULL && shard->reported_ns != 0 && !has_passed(shard->consistent, shard->reported_ns, FRESH_MS);
}

/* No shard may take part in a move yet. */
static cake__balance_t describe_balance(const cake__consistent_t *consistent, const cake__shard_plan_t *plan)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    const uint64_t max_bytes = consistent->status.settings[CAKE__SETTING_MAX_MEMORY];
    return (cake__balance_t){plan, &sharding->maps, sharding->planner.weights, sharding->planner.traffic,
                             max_bytes == 0 ? 0 : cake__max_u64(max_bytes / cake__max_u64(plan->memory_share, 1), 1)};
}

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

/* A shard deletes its keys of a bucket only for a successor that has the bucket, and so never deletes the last copy. */
static bool may_learn(const cake__shard_t *shard, unsigned db, unsigned bucket)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    const uint16_t owner = cake__bucket_owner(&sharding->maps, db, bucket);
    const cake__shard_t *successor = cake__shards_find(shard->consistent, owner);
    if (cake__bucket_epoch(&sharding->maps, db, bucket) <= cake__bucket_epoch(&shard->holdings.claims, db, bucket) ||
        successor == NULL || cake__shard_is_outside(successor))
        return false;
    if (owner == shard->number)
        return true;
    /* The home group keeps the whole map, so that a new node finds every owner. A shard needs only its own buckets. */
    if (!cake__shard_claims(shard, db, bucket))
        return shard->number == CAKE__HOME;
    return cake__shard_claims(successor, db, bucket);
}

static void on_reconciled(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    const cake__shard_t *shard = arg;
    if (err == 0 && verdict->has_opened_buckets)
        cake__log(shard->consistent->store->node->log, CAKE_LOG_ERROR,
                  "shard %u has lost some of its buckets in a recovery, and now serves them without their keys; see: "
                  "datacake shards",
                  shard->number);
}

void cake__shard_encode_news(const cake__shard_t *shard, cake__buf_t *out)
{
    const cake__bucket_maps_t *known = &shard->consistent->sharding.maps;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__bucket_map_t news = {{0}};
        bool has_news = false;
        for (unsigned bucket = 0; known->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (!may_learn(shard, db, bucket))
                continue;
            news.owners[bucket] = known->dbs[db]->owners[bucket];
            news.epochs[bucket] = known->dbs[db]->epochs[bucket];
            has_news = true;
        }
        if (has_news)
            cake__bucket_map_encode(&news, db, out);
    }
}

bool cake__shard_repeats_swaps(cake__shard_t *shard, const cake__bucket_maps_t *claims)
{
    const cake__bucket_maps_t *known = &shard->consistent->sharding.maps;
    cake__buf_t encoded = {.alloc = shard->consistent->alloc};
    if (cake__shard_is_outside(shard) || cake__swaps_find_missed(claims, shard->number, known).dbs == 0)
        return false;
    cake__bucket_maps_encode(known, &encoded);
    if (encoded.err == 0)
        (void)cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_REPEAT_SWAPS, .data = cake__buf_slice(&encoded)},
                               NULL, NULL);
    cake__buf_free(&encoded);
    return true;
}

void cake__shard_reconcile(cake__shard_t *shard, unsigned flags)
{
    cake__buf_t encoded = {.alloc = shard->consistent->alloc};
    if (cake__shard_repeats_swaps(shard, &shard->holdings.claims))
        return;
    cake__shard_encode_news(shard, &encoded);
    if (encoded.len > 0 && encoded.err == 0)
        (void)cake__shard_call(shard,
                               &(cake__envelope_t){CAKE__VERB_RECONCILE, flags, .data = cake__buf_slice(&encoded)},
                               on_reconciled, shard);
    cake__buf_free(&encoded);
}

static void on_survey(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__shard_t *shard = arg;
    cake__consistent_t *consistent = shard->consistent;
    const bool was_moving = shard->report.moving_buckets != 0;
    shard->is_surveying = false;
    if (err != 0 || verdict->refusal != CAKE__ACCEPTED)
        return;
    cake__reader_t reader = cake__reader(verdict->data.data, verdict->data.len);
    cake__shard_report_decode(&reader, &shard->report);
    const cake_slice_t weights = cake__get_string(&reader, SIZE_MAX);
    const cake_slice_t maps = cake__get_rest(&reader);
    shard->reported_ns = cake__now_ns(consistent->store->env);
    const bool has_claims = cake__holdings_note_survey(shard, maps);
    if (cake__shard_is_outside(shard))
        return;
    cake__weights_merge(consistent->sharding.planner.weights, consistent->alloc, weights);
    cake__shards_learn_maps(consistent, maps);
    if (consistent->sharding.planner.since_ns == 0)
        return;
    if (has_claims && !shard->report.is_unsettled)
        cake__shard_reconcile(shard, CAKE__KEEPS_LOSSES);
    cake__shard_t *target = cake__shards_find(consistent, (uint16_t)shard->report.move_target);
    if (target != NULL && was_moving && shard->report.moving_buckets == 0 && shard->report.obstacle != 0)
        target->rest_ns = cake__deadline_ns(consistent->store->env,
                                            shard->report.obstacle == CAKE__MOVE_TARGET_FULL ? 10 * REST_MS : REST_MS);
}

void cake__shard_survey(cake__shard_t *shard, const cake__planned_move_t *move)
{
    cake__envelope_t envelope = {CAKE__VERB_SURVEY};
    if (shard->is_surveying)
        return;
    if (move != NULL) {
        envelope.db = move->db;
        envelope.least_bytes = move->bytes;
        envelope.dbs = 1u << move->db;
        envelope.sets = cake__slice(&move->buckets, sizeof move->buckets);
        envelope.peer = shard->consistent->sharding.plan.shards[move->target].number;
        shard->report.moving_buckets = cake__bucket_set_count(&move->buckets);
        shard->report.move_target = envelope.peer;
    }
    shard->surveyed_ns = cake__now_ns(shard->consistent->store->env);
    shard->is_surveying = cake__shard_call(shard, &envelope, on_survey, shard) == 0;
}

/* ---- Shards and their members ------------------------------------------------------------------------------------ */

static cake__host_state_t state_of(const cake__consistent_t *consistent, uint16_t node_id)
{
    return cake__groups_host_state(consistent->groups, node_id, CAKE_REDIS_SHARD_KIND);
}

static bool has_shard(const cake__shard_plan_t *plan, uint16_t node_id)
{
    for (size_t i = 1; i < plan->count; i++) {
        if (!plan->shards[i].is_leaving && plan->shards[i].members[0] == node_id)
            return true;
    }
    return false;
}

bool cake__planner_adopt_owners(const cake__consistent_t *consistent, cake__shard_plan_t *plan)
{
    const cake__bucket_maps_t *maps = &consistent->sharding.maps;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; maps->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            const uint16_t owner = maps->dbs[db]->owners[bucket];
            if (cake__plan_find(plan, owner) == NULL && cake__plan_add(plan, owner) == NULL)
                return false;
        }
    }
    return true;
}

/* A shard that exists outside the plan has been abandoned (disputes.c). No new shard may get its number. */
static void follow_reports(const cake__consistent_t *consistent, cake__shard_plan_t *plan)
{
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__shard_report_t *report = &shard->report;
        cake__planned_shard_t *listed = cake__plan_find(plan, shard->number);
        if (shard->holdings.replica_ns != 0 && shard->number < CAKE__STRAY)
            plan->last_number = (uint16_t)cake__max_u64(plan->last_number, shard->number);
        if (listed == NULL || !has_reported(shard))
            continue;
        if (report->loss_ms != 0)
            cake__plan_add_loss(plan,
                                (cake__shard_loss_t){shard->number, (uint32_t)report->loss_buckets, report->loss_ms});
        if (report->is_retired && shard->number != CAKE__HOME)
            cake__plan_remove(plan, listed);
    }
}

/* A new node takes over a leaving shard that still has buckets, so those buckets need not move. */
static void give_shard(cake__consistent_t *consistent, cake__shard_plan_t *plan, uint16_t node_id)
{
    cake__planned_shard_t *shard = NULL;
    for (size_t i = 1; i < plan->count && shard == NULL; i++) {
        if (plan->shards[i].is_leaving && cake__shards_own_buckets(consistent, plan->shards[i].number))
            shard = &plan->shards[i];
    }
    if (shard == NULL && plan->last_number < CAKE__STRAY - 1)
        shard = cake__plan_add(plan, (uint16_t)(plan->last_number + 1));
    if (shard != NULL)
        *shard = (cake__planned_shard_t){.number = shard->number, .member_count = 1, .members = {node_id}};
}

/* Returns whether every shard holds its share of the keys, and no copies that a move has left over. */
static bool is_balanced(const cake__consistent_t *consistent, const cake__shard_plan_t *plan)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        if (!has_reported(shard) || shard->report.moving_buckets != 0 || shard->report.is_sweeping)
            return false;
    }
    const cake__balance_t balance = describe_balance(consistent, plan);
    return cake__balance_count_misplaced(&balance) == 0;
}

/* The limit of a shard falls only after the moves. Otherwise a new node would make the old shards evict keys. */
static void share_memory(const cake__consistent_t *consistent, cake__shard_plan_t *plan, size_t share)
{
    if (share < plan->memory_share || plan->memory_share == 0 ||
        (share > plan->memory_share && is_balanced(consistent, plan)))
        plan->memory_share = (uint8_t)share;
}

static bool is_paused(const cake__consistent_t *consistent)
{
    return consistent->sharding.plan.is_paused || cake__groups_are_paused(consistent->groups);
}

/* Returns whether the shard has its number of members, and all their nodes stay. */
static bool is_staffed(const cake__planned_shard_t *shard, const uint16_t *ring, size_t count, unsigned replicas)
{
    size_t staying = 0;
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < shard->member_count; k++)
            staying += shard->members[k] == ring[i];
    }
    return shard->member_count == replicas && staying == replicas;
}

/* Returns a hash of the inputs. Choosing takes cubic time, so it is skipped while that hash is unchanged. */
static uint64_t choose_members(const cake__consistent_t *consistent, cake__shard_plan_t *plan, unsigned replicas)
{
    uint16_t ring[CAKE__SHARDS_MAX];
    size_t count = 0;
    uint64_t stamp = cake__mix64(plan->version + ((uint64_t)is_paused(consistent) << 63)) + replicas;
    for (size_t i = 1; i < plan->count; i++) {
        if (!plan->shards[i].is_leaving)
            stamp = cake__mix64(stamp) + (ring[count++] = plan->shards[i].members[0]);
    }
    share_memory(consistent, plan, cake__min_u64(replicas, cake__max_u64(count, 1)));
    if (stamp == consistent->sharding.planner.ring_stamp || cake__groups_ring(consistent->groups, ring, count) != count)
        return stamp;
    for (cake__planned_shard_t *shard = plan->shards + 1; shard < plan->shards + plan->count; shard++) {
        size_t position = 0;
        if (is_paused(consistent) && is_staffed(shard, ring, count, replicas))
            continue;
        while (!shard->is_leaving && ring[position] != shard->members[0])
            position++;
        const size_t chosen = shard->is_leaving ? 0
                                                : cake__groups_choose_members(consistent->groups, ring, count, position,
                                                                              replicas, shard->members);
        shard->member_count = chosen != 0 ? (uint8_t)chosen : shard->member_count;
    }
    return stamp;
}

/* Returns the stamp of the members. */
static uint64_t revise_plan(cake__consistent_t *consistent, cake__shard_plan_t *plan, unsigned replicas)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    if (cake__store_understands(consistent->store, CAKE__FEATURE_SHARDS))
        plan->wanted_dbs |= sharding->agreed_dbs;
    if (has_passed(consistent, sharding->planner.since_ns, SETTLE_MS))
        plan->wanted_dbs &= sharding->asked_dbs;
    if ((plan->wanted_dbs | atomic_load(&sharding->dbs)) == 0 && plan->count == 0)
        return 0;
    if (plan->count == 0 && cake__plan_add(plan, CAKE__HOME) == NULL) {
        plan->wanted_dbs = 0; /* A plan that wants shards must list the home group. */
        return 0;
    }
    if (plan->seed == 0)
        plan->seed = sharding->seed != 0 ? sharding->seed : consistent->home.executor.group->id;
    (void)cake__planner_adopt_owners(consistent, plan);
    follow_reports(consistent, plan);
    for (cake__planned_shard_t *shard = plan->shards + 1; shard < plan->shards + plan->count; shard++)
        shard->is_leaving |= plan->wanted_dbs == 0 || shard->member_count == 0 ||
                             state_of(consistent, shard->members[0]) == CAKE__HOST_GONE;
    CAKE__GROUP_PEERS_FOR_EACH(peer, consistent->groups)
    {
        if (plan->wanted_dbs != 0 && !has_shard(plan, peer->node_id) &&
            state_of(consistent, peer->node_id) == CAKE__HOST_READY)
            give_shard(consistent, plan, peer->node_id);
    }
    return choose_members(consistent, plan, replicas);
}

/* ---- Storing the plan -------------------------------------------------------------------------------------------- */

static void on_stored(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__consistent_t *consistent = arg;
    consistent->sharding.planner.is_storing = false;
    if (err == 0 && verdict->is_stored)
        cake__shards_refresh(consistent);
}

/* The count includes the shares of the new nodes that still wait for their shards. */
static uint32_t count_misplaced(const cake__consistent_t *consistent, const cake__shard_plan_t *plan)
{
    const cake__balance_t balance = describe_balance(consistent, plan);
    const size_t buckets = CAKE__BUCKETS * (size_t)__builtin_popcount(plan->wanted_dbs);
    size_t nodes = 0, waiting = 0;
    CAKE__GROUP_PEERS_FOR_EACH(peer, consistent->groups)
    {
        const bool is_served = has_shard(plan, peer->node_id);
        const bool is_waiting = !is_served && state_of(consistent, peer->node_id) == CAKE__HOST_NEW;
        nodes += is_served || is_waiting;
        waiting += is_waiting;
    }
    const size_t misplaced = cake__balance_count_misplaced(&balance);
    return (uint32_t)cake__max_u64(misplaced, waiting == 0 ? 0 : buckets * waiting / nodes);
}

/* `plan` is the encoding of `next`, or empty if the plan is unchanged. */
static void store_plan(cake__consistent_t *consistent, const cake__shard_plan_t *next, cake_slice_t plan)
{
    cake__planner_t *planner = &consistent->sharding.planner;
    cake__buf_t data = {.alloc = consistent->alloc};
    cake__put_string(&data, plan);
    cake__put_varint(&data, count_misplaced(consistent, next));
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (!has_reported(shard))
            continue;
        cake__put_u16(&data, shard->number);
        cake__shard_report_encode(&shard->report, &data);
    }
    const cake__envelope_t envelope = {CAKE__VERB_PUT_PLAN, .data = cake__buf_slice(&data)};
    planner->report_ns = cake__deadline_ns(consistent->store->env, SURVEY_MS / 2);
    planner->is_storing = data.err == 0 && cake__shard_call(&consistent->home, &envelope, on_stored, consistent) == 0;
    cake__buf_free(&data);
}

/* The home group computes sharded_dbs whenever it stores the plan. */
static bool may_change_sharded_dbs(const cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    return has_passed(consistent, sharding->planner.report_ns, 0) &&
           ((sharding->plan.wanted_dbs | sharding->scattered_dbs) != sharding->plan.sharded_dbs);
}

/* Returns whether the plan is up to date. */
static bool update_plan(cake__consistent_t *consistent, unsigned replicas)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__shard_plan_t next = {.alloc = consistent->alloc};
    cake__buf_t before = {.alloc = next.alloc}, after = before;
    cake__plan_encode(&sharding->plan, &before);
    const bool has_copy = before.err == 0 && cake__plan_decode(cake__buf_slice(&before), &next) == 0;
    const uint64_t stamp = has_copy ? revise_plan(consistent, &next, replicas) : 0;
    cake__plan_encode(&next, &after);
    const bool is_valid = has_copy && after.err == 0;
    const bool is_same = is_valid && cake__slice_equal(cake__buf_slice(&before), cake__buf_slice(&after));
    consistent->home.executor.needs_shards |= next.wanted_dbs != 0;
    if (is_same)
        sharding->planner.ring_stamp = stamp;
    if (is_valid && (!is_same || may_change_sharded_dbs(consistent)))
        store_plan(consistent, &next, cake__buf_slice(&after));
    else if (sharding->plan.count > 0 && has_passed(consistent, sharding->planner.report_ns, 0))
        store_plan(consistent, &sharding->plan, cake__slice(NULL, 0));
    cake__plan_free(&next);
    cake__buf_free(&before);
    cake__buf_free(&after);
    return is_same;
}

/* ---- Orders ------------------------------------------------------------------------------------------------------ */

static void on_catalog_copied(void *arg)
{
    cake__shard_t *shard = arg;
    shard->calls--;
    shard->is_updating = false;
    shard->report.catalog_digest = 0;
    cake__shard_survey(shard, NULL);
}

static void tend_shard(cake__shard_t *shard, const cake__planned_shard_t *planned)
{
    cake__consistent_t *consistent = shard->consistent;
    const uint64_t digest = shard->report.catalog_digest;
    if (!has_reported(shard) || !has_reported(&consistent->home))
        return;
    if (digest != 0 && digest != consistent->home.report.catalog_digest && !shard->is_updating) {
        shard->is_updating = cake__catalog_spread(consistent, shard->number, NULL, on_catalog_copied, shard) == 0;
        shard->calls += shard->is_updating;
        cake__shard_survey(&consistent->home, NULL);
    }
    if (!planned->is_leaving || cake__shards_own_buckets(consistent, shard->number))
        shard->empty_ns = 0;
    else if (shard->empty_ns == 0)
        shard->empty_ns = cake__now_ns(consistent->store->env);
    else if (has_passed(consistent, shard->empty_ns, RETIRE_MS) && !shard->is_surveying)
        (void)cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_RETIRE}, NULL, NULL);
}

static bool awaits_new_node(const cake__consistent_t *consistent)
{
    CAKE__GROUP_PEERS_FOR_EACH(peer, consistent->groups)
    {
        if (peer->is_up && !has_passed(consistent, peer->changed_ns, SETTLE_MS) &&
            consistent->sharding.plan.wanted_dbs != 0 && !has_shard(&consistent->sharding.plan, peer->node_id))
            return true;
    }
    return false;
}

static bool may_receive(const cake__shard_t *shard, const cake__planned_shard_t *planned)
{
    const cake__consistent_t *consistent = shard->consistent;
    const cake__shard_report_t *report = &shard->report;
    return !report->is_receiving && !report->is_sweeping && has_passed(consistent, shard->rest_ns, 0) &&
           (shard->number == CAKE__HOME || (report->quorum > planned->member_count / 2u &&
                                            report->catalog_digest == consistent->home.report.catalog_digest &&
                                            has_passed(consistent, shard->attached_ns, ANNOUNCE_MS)));
}

static void spread_commands(cake__consistent_t *consistent, const cake__balance_t *balance)
{
    cake__planner_t *planner = &consistent->sharding.planner;
    cake__planned_move_t move;
    if (!has_passed(consistent, planner->spread_ns, 0))
        return;
    const bool has_move = cake__balance_spread(balance, &move);
    planner->spread_ns = cake__deadline_ns(consistent->store->env, has_move ? SPREAD_MS : CAKE__REVIEW_MS);
    if (has_move)
        cake__shard_survey(cake__shards_find(consistent, balance->plan->shards[move.source].number), &move);
}

/* A shard takes part in one move at a time, so the buckets of the others are known. */
static void order_moves(cake__consistent_t *consistent)
{
    cake__shard_plan_t *plan = &consistent->sharding.plan;
    cake__balance_t balance = describe_balance(consistent, plan);
    bool *senders = balance.may_send, *receivers = balance.may_receive, is_moving = false;
    cake__planned_move_t move;
    for (size_t i = 0; i < plan->count; i++) {
        const cake__shard_t *shard = cake__shards_find(consistent, plan->shards[i].number);
        const bool is_free = has_reported(shard) && shard->report.moving_buckets == 0 &&
                             shard->report.lost_buckets == 0 && !shard->report.is_unsettled;
        if (is_free && cake__count_disputed(shard, &shard->holdings.claims) > 0)
            return;    /* A move would raise the epoch of one owner, and the other owner would then delete its keys. */
        if (is_free) { /* The reports in the plan can be older than several moves. */
            plan->shards[i].report.bytes = shard->report.bytes;
            plan->shards[i].report.is_sweeping = shard->report.is_sweeping;
        }
        senders[i] = is_free && !shard->is_surveying;
        receivers[i] = is_free && may_receive(shard, &plan->shards[i]);
    }
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__planned_shard_t *target = cake__plan_find(plan, (uint16_t)shard->report.move_target);
        if (has_reported(shard) && shard->report.moving_buckets != 0 && target != NULL) {
            senders[target - plan->shards] = receivers[target - plan->shards] = false;
            is_moving = true;
        }
    }
    for (; cake__balance_choose(&balance, &move); is_moving = true) {
        senders[move.source] = receivers[move.source] = senders[move.target] = receivers[move.target] = false;
        cake__shard_survey(cake__shards_find(consistent, plan->shards[move.source].number), &move);
        /* A short move can end before the next survey of its target. */
        cake__shards_find(consistent, plan->shards[move.target].number)->report.bytes += move.bytes;
    }
    if (!is_moving)
        spread_commands(consistent, &balance);
}

static void survey_shards(cake__consistent_t *consistent)
{
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        const cake__shard_report_t *report = &shard->report;
        const bool is_changing = report->moving_buckets != 0 || report->is_receiving || report->is_sweeping ||
                                 !has_passed(consistent, shard->attached_ns, FRESH_MS);
        if (is_changing || has_passed(consistent, shard->surveyed_ns, SURVEY_MS))
            cake__shard_survey(shard, NULL);
    }
}

void cake__planner_tick(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__planner_t *planner = &sharding->planner;
    const unsigned replicas = cake__groups_wanted_replicas(consistent->groups);
    if (cake__executor_leader(&consistent->home.executor) != consistent->store->node->id ||
        consistent->home.holdings.unsettled_ms != 0) {
        planner->since_ns = 0;
        cake__traffic_free(&planner->traffic);
        return;
    }
    if (planner->since_ns == 0)
        planner->since_ns = cake__now_ns(consistent->store->env);
    if (has_passed(consistent, planner->reviewed_ns, CAKE__REVIEW_MS)) {
        planner->reviewed_ns = cake__now_ns(consistent->store->env);
        cake__traffic_review(planner->traffic);
    }
    if (sharding->polled_ns < planner->since_ns || replicas == 0)
        return;
    if (sharding->plan.count > 1 && sharding->owners->roll.started_ns < planner->since_ns)
        cake__owners_call_roll(consistent, false);
    const bool is_settled = !planner->is_storing && update_plan(consistent, replicas);
    for (size_t i = 1; i < sharding->plan.count; i++) {
        cake__shard_t *shard = cake__shards_find(consistent, sharding->plan.shards[i].number);
        if (shard == NULL)
            continue;
        cake__executor_create(&shard->executor, CAKE_REDIS_SHARD_KIND);
        tend_shard(shard, &sharding->plan.shards[i]);
    }
    if (is_settled && !is_paused(consistent) && !awaits_new_node(consistent))
        order_moves(consistent);
    if (sharding->plan.count > 0 || sharding->by_number.count > 0)
        survey_shards(consistent);
}
