/* settlement.c lets the leader of an unsettled group find out which shards exist, and which buckets they own. */
#include "resp/modes/consistent/control/control.h"
#include "store/frontend.h"

#define CATALOG_MS  10000u /* A new home group waits this long for any surviving shard to respond. */
#define CALLING_MS  5000u  /* A call waits this long for the home group to settle. */
#define MAJORITY_MS 3000u
#define ROLL_MS     300u  /* A roll call is repeated after this time, because nodes and replicas may have died. */
#define RECOVERY_MS 4000u /* A recovery needs its roll call for at most this long, and then starts the next one. */

static unsigned count_home_buckets(const cake__sharding_t *sharding, uint32_t dbs)
{
    unsigned count = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t buckets = cake__buckets_of(&sharding->maps, db, CAKE__HOME);
        count += (dbs >> db & 1) != 0 ? cake__bucket_set_count(&buckets) : 0;
    }
    return count;
}

/* Returns whether the nodes know of a move to the successor that the rescued shard has forgotten. */
static bool has_forgotten_move(const cake__shard_t *rescued, const cake__shard_t *successor)
{
    const cake__bucket_maps_t *known = &rescued->consistent->sharding.maps, *own = &cake__shard_state_of(rescued)->maps;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; known->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (known->dbs[db]->owners[bucket] == successor->number &&
                cake__bucket_owner(own, db, bucket) == rescued->number &&
                known->dbs[db]->epochs[bucket] > cake__bucket_epoch(own, db, bucket))
                return true;
        }
    }
    return false;
}

/* A bucket may have moved after the nodes last stored their records, and only its new owner knows that. The group
 * therefore waits for the claims of all surviving shards. A rescued shard does not wait long for a shard without a
 * majority, unless that shard is known to have one of its buckets: the rescued shard would later delete the writes that
 * it has acknowledged for that bucket. The home group does not wait if it keeps no bucket of a sharded database. */
static bool has_all_claims(const cake__shard_t *unsettled, uint64_t now_ns)
{
    const cake__sharding_t *sharding = &unsettled->consistent->sharding;
    const uint32_t dbs = sharding->asked_dbs | sharding->plan.sharded_dbs | sharding->scattered_dbs;
    const uint64_t noticed_ns = unsettled->holdings.noticed_ns;
    const bool is_patient = unsettled->number == CAKE__HOME || now_ns < noticed_ns + MAJORITY_MS * CAKE_NS_PER_MS;
    bool has_all = true;
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        const bool has_leader = shard->holdings.leader_ns >= sharding->owners->roll.started_ns;
        if (!cake__shard_has_replica(shard) || cake__shard_is_outside(shard) ||
            shard->holdings.claimed_ns >= noticed_ns)
            continue;
        has_all &= !has_leader && !is_patient && !has_forgotten_move(unsettled, shard);
        cake__shard_survey(shard, NULL);
    }
    return has_all || (unsettled->number == CAKE__HOME && dbs != 0 && count_home_buckets(sharding, dbs) == 0);
}

static bool has_moved_to_home(const cake__shard_t *owner, unsigned db, unsigned bucket)
{
    return owner->number == CAKE__HOME && cake__bucket_epoch(&owner->consistent->sharding.maps, db, bucket) > 0;
}

static bool claims_home_buckets(const cake__shard_t *shard)
{
    const cake__consistent_t *consistent = shard->consistent;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; shard->holdings.claims.dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (cake__bucket_owner(&consistent->sharding.maps, db, bucket) == CAKE__HOME &&
                cake__shard_claims(shard, db, bucket))
                return true;
        }
    }
    return false;
}

/* A rescued shard may have forgotten that it has given buckets to the lost home group, and then serves them again. If
 * the new home group opened those buckets too, the shard would later delete the writes that it has acknowledged.
 * Returns false while such a shard may still give the buckets away, because its move is sealed. */
static bool return_buckets_to_sources(cake__consistent_t *consistent)
{
    bool is_done = true;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->number == CAKE__HOME || !cake__shard_has_replica(shard) || cake__shard_is_outside(shard) ||
            shard->holdings.claimed_ns < consistent->home.holdings.noticed_ns || !claims_home_buckets(shard))
            continue;
        if (shard->report.is_sealed)
            cake__shard_survey(shard, NULL);
        else
            (void)cake__shard_revive_buckets(shard, has_moved_to_home);
        is_done &= !shard->report.is_sealed;
    }
    return is_done;
}

/* Adds the surviving shards and the owners of buckets to a copy of the newest plan. Returns false without memory. */
static bool complete_plan(const cake__consistent_t *consistent, const cake__shard_state_t *shard_state,
                          cake__shard_plan_t *plan)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    const unsigned emptied = shard_state->is_new ? count_home_buckets(sharding, sharding->scattered_dbs) : 0;
    if (plan->count == 0 && cake__plan_add(plan, CAKE__HOME) == NULL)
        return false;
    plan->seed = sharding->seed;
    plan->sharded_dbs |= sharding->scattered_dbs;
    if (emptied > 0)
        cake__plan_add_loss(plan, (cake__shard_loss_t){CAKE__HOME, emptied, shard_state->unsettled_ms});
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        if (cake__shard_has_replica(shard) && !cake__shard_is_outside(shard) &&
            cake__plan_find(plan, shard->number) == NULL && cake__plan_add(plan, shard->number) == NULL)
            return false;
    }
    return cake__planner_adopt_owners(consistent, plan);
}

static void on_settled(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__shard_t *shard = arg;
    shard->holdings.is_settling = false;
    if (err != 0 || !verdict->is_stored)
        return;
    if (shard->consistent->sharding.seed != 0)
        cake__log(shard->consistent->store->node->log, CAKE_LOG_INFO,
                  "shard %u has compared its buckets with those of the live nodes, and serves again", shard->number);
    if (shard->number == CAKE__HOME)
        cake__shards_refresh(shard->consistent);
}

/* A new home group owns every bucket that its maps omit, so it gets the maps of lost shards too. */
static void encode_for_home(const cake__consistent_t *consistent, const cake__shard_state_t *shard_state,
                            cake__buf_t *out)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    cake__shard_plan_t plan = {.alloc = consistent->alloc};
    cake__buf_t encoded = {.alloc = plan.alloc};
    cake__plan_encode(&sharding->plan, &encoded);
    const bool has_plan = encoded.err == 0 && cake__plan_decode(cake__buf_slice(&encoded), &plan) == 0 &&
                          (sharding->seed == 0 || complete_plan(consistent, shard_state, &plan));
    cake__buf_clear(&encoded);
    cake__plan_encode(&plan, &encoded);
    cake__put_string(out, cake__buf_slice(&encoded));
    cake__bucket_maps_encode(&sharding->maps, out);
    if (!has_plan || encoded.err != 0)
        out->err = CAKE_ENOMEM;
    cake__plan_free(&plan);
    cake__buf_free(&encoded);
}

static void send_settlement(cake__shard_t *shard, const cake__shard_state_t *shard_state)
{
    cake__buf_t data = {.alloc = shard->consistent->alloc};
    if (!shard_state->is_new && cake__shard_repeats_swaps(shard, &shard_state->maps)) {
        shard->holdings.noticed_ns = cake__now_ns(shard->consistent->store->env); /* The claims will change. */
        return;
    }
    if (shard->number == CAKE__HOME)
        encode_for_home(shard->consistent, shard_state, &data);
    else
        cake__put_string(&data, cake__slice(NULL, 0));
    if (shard->number != CAKE__HOME && !cake__shard_is_outside(shard))
        cake__shard_encode_news(shard, &data);
    const cake__envelope_t envelope = {CAKE__VERB_SETTLE, .unsettled_ms = shard_state->unsettled_ms,
                                       .data = cake__buf_slice(&data)};
    shard->holdings.is_settling = data.err == 0 && cake__shard_call(shard, &envelope, on_settled, shard) == 0;
    cake__buf_free(&data);
}

/* ---- The catalog ------------------------------------------------------------------------------------------------- */

static void on_catalog_stored(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__consistent_t *consistent = arg;
    consistent->home.holdings.is_settling = false;
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED)
        consistent->sharding.owners->inherited_ms = consistent->home.holdings.unsettled_ms;
}

static void on_catalog(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__consistent_t *consistent = arg;
    consistent->home.holdings.is_settling = false;
    if (err != 0 || verdict->refusal != CAKE__ACCEPTED)
        return;
    const cake__envelope_t envelope = {CAKE__VERB_PUT_CATALOG, CAKE__ONLY_ADDS, .data = verdict->data};
    consistent->home.holdings.is_settling =
        cake__shard_call(&consistent->home, &envelope, on_catalog_stored, consistent) == 0;
}

/* The shards have copies of the scripts, functions and settings, which the planner would replace with the empty catalog
 * of a new home group. Returns whether the home group has inherited those copies, or no shard has survived. */
static bool inherit_catalog(cake__consistent_t *consistent)
{
    cake__holdings_t *home = &consistent->home.holdings;
    bool has_survivor = false;
    if (consistent->sharding.owners->inherited_ms == home->unsettled_ms)
        return true;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->number == CAKE__HOME || !cake__shard_has_replica(shard) ||
            !cake__shards_own_buckets(consistent, shard->number))
            continue;
        has_survivor = true;
        if (shard->holdings.claimed_ns < home->noticed_ns || !cake__shard_is_ready(shard) ||
            shard->holdings.lost_buckets > 0)
            continue;
        home->is_settling =
            cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_GET_CATALOG}, on_catalog, consistent) == 0;
        return false;
    }
    if (!has_survivor)
        return true;
    if (cake__now_ns(consistent->store->env) < home->noticed_ns + CATALOG_MS * CAKE_NS_PER_MS)
        return false;
    cake__log(consistent->store->node->log, CAKE_LOG_WARN,
              "the new home group starts without scripts, functions and settings, because no surviving shard has "
              "responded for %u seconds; load the functions and repeat CONFIG SET",
              CATALOG_MS / 1000);
    consistent->sharding.owners->inherited_ms = home->unsettled_ms;
    return true;
}

/* ---- The steps --------------------------------------------------------------------------------------------------- */

/* A rescued home group may know more than the records of the nodes. */
static bool learn_from_home(cake__consistent_t *consistent, const cake__dataset_t *dataset)
{
    const bool has_learned =
        cake__owners_learn_plan(consistent, cake__record_value(dataset, cake__slice_str(CAKE__PLAN_RECORD))) == 0 &&
        cake__bucket_maps_merge(&consistent->sharding.maps,
                                cake__record_value(dataset, cake__slice_str(CAKE__MAPS_RECORD))) == 0;
    cake__shards_learn_maps(consistent, cake__slice(NULL, 0));
    return has_learned;
}

void cake__settlement_tick(cake__shard_t *shard)
{
    cake__consistent_t *consistent = shard->consistent;
    cake__holdings_t *holdings = &shard->holdings;
    const cake__owners_roll_t *roll = &consistent->sharding.owners->roll;
    const cake__shard_state_t *shard_state = cake__shard_state_of(shard);
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    if (cake__executor_leader(&shard->executor) != consistent->store->node->id)
        holdings->unsettled_ms = 0;
    if (shard_state == NULL || holdings->is_settling)
        return;
    if (holdings->unsettled_ms != shard_state->unsettled_ms)
        holdings->noticed_ns = now_ns;
    holdings->unsettled_ms = shard_state->unsettled_ms;
    if (holdings->unsettled_ms == 0 || roll->fanout != NULL ||
        (shard->number == CAKE__HOME && !learn_from_home(consistent, shard_state->dataset)))
        return;
    CAKE_ASSERT(!shard_state->is_new || shard->number == CAKE__HOME);
    const bool is_current = roll->started_ns >= holdings->noticed_ns;
    if (is_current && roll->silent == 0 && has_all_claims(shard, now_ns) &&
        (!shard_state->is_new || (return_buckets_to_sources(consistent) && inherit_catalog(consistent))))
        send_settlement(shard, shard_state);
    else if (!is_current || now_ns >= roll->ended_ns + (roll->is_for_recovery ? RECOVERY_MS : ROLL_MS) * CAKE_NS_PER_MS)
        cake__owners_call_roll(consistent, false);
}

/* ---- Calls that wait for the settlement -------------------------------------------------------------------------- */

typedef struct {
    cake__list_t link;
    cake__consistent_t *consistent;
    cake__envelope_t envelope;
    uint64_t until_ns;
    cake__verdict_fn fn;
    void *arg;
} home_call_t;

static void on_home_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    home_call_t *call = arg;
    cake__consistent_t *consistent = call->consistent;
    if (err == 0 && verdict->refusal == CAKE__REFUSED_LOCKED && !consistent->sharding.is_stopped &&
        cake__now_ns(consistent->store->env) < call->until_ns) {
        cake__list_push_back(&consistent->sharding.owners->refused_calls, &call->link);
        return;
    }
    const home_call_t ended = *call;
    cake__free(consistent->alloc, call);
    ended.fn(err, verdict, ended.arg);
}

static int send_home_call(home_call_t *call)
{
    return call->consistent->sharding.is_stopped
               ? CAKE_ECLOSED
               : cake__shard_call(&call->consistent->home, &call->envelope, on_home_verdict, call);
}

int cake__settlement_call_home(cake__consistent_t *consistent, const cake__envelope_t *envelope, cake__verdict_fn fn,
                               void *arg)
{
    CAKE_ASSERT(envelope->data.len == 0);
    home_call_t *call = cake__malloc(consistent->alloc, sizeof *call);
    if (call == NULL)
        return CAKE_ENOMEM;
    *call = (home_call_t){{0}, consistent, *envelope, cake__deadline_ns(consistent->store->env, CALLING_MS), fn, arg};
    cake__list_init(&call->link);
    const int err = send_home_call(call);
    if (err != 0)
        cake__free(consistent->alloc, call);
    return err;
}

void cake__settlement_repeat_calls(cake__consistent_t *consistent)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &consistent->sharding.owners->refused_calls)
    {
        home_call_t *call = CAKE_CONTAINER_OF(link, home_call_t, link);
        cake__list_remove(link);
        const int err = send_home_call(call);
        if (err != 0)
            on_home_verdict(err, NULL, call);
    }
}
