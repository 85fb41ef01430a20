/* settlement.c lets the leader of an unsettled home group find out which shards exist, and which buckets they own. */
#include "resp/modes/consistent/owners.h"
#include "resp/modes/consistent/runner.h"
#include "store/frontend.h"

#define ROLL_MS 1000u /* A roll call is repeated after this time, because nodes and replicas may have died. */

static unsigned count_home_buckets(const cake__sharding_t *sharding, uint32_t dbs)
{
    unsigned count = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t buckets = cake__buckets_of(&sharding->maps, db, CAKE__HOME);
        count += (dbs >> db & 1) != 0 ? cake__bucket_set_count(&buckets) : 0;
    }
    return count;
}

/* A bucket may have left the home group after the nodes last stored their records. Only its new owner knows that, so
 * the home group keeps a bucket of a sharded database only after all surviving shards have reported their claims. */
static bool has_all_claims(cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    const uint32_t dbs = sharding->asked_dbs | sharding->plan.sharded_dbs | sharding->scattered_dbs;
    bool has_all = true;
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        if (shard->number == CAKE__HOME || !cake__shard_has_replica(shard) || cake__shard_is_outside(shard) ||
            shard->holdings.claimed_ns >= sharding->owners->noticed_ns)
            continue;
        has_all = false;
        cake__shard_survey(shard, NULL);
    }
    return has_all || (dbs != 0 && count_home_buckets(sharding, dbs) == 0);
}

/* Adds the surviving shards and the owners of buckets to a copy of the newest plan. Returns false without memory. */
static bool complete_plan(const cake__consistent_t *consistent, const cake__ledger_t *ledger, cake__shard_plan_t *plan)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    const unsigned emptied = ledger->is_new ? count_home_buckets(sharding, sharding->scattered_dbs) : 0;
    if (plan->count == 0 && cake__plan_add(plan, CAKE__HOME) == NULL)
        return false;
    plan->seed = sharding->seed;
    plan->sharded_dbs |= sharding->scattered_dbs;
    if (emptied > 0)
        cake__plan_add_loss(plan, (cake__shard_loss_t){CAKE__HOME, emptied, ledger->unsettled_ms});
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
    cake__consistent_t *consistent = arg;
    consistent->sharding.owners->is_settling = false;
    if (err != 0 || !verdict->is_true)
        return;
    if (consistent->sharding.seed != 0)
        cake__log(consistent->store->node->log, CAKE_LOG_INFO,
                  "the home group has learned the shards and their buckets from the live nodes");
    cake__shards_refresh(consistent);
}

static void send_settlement(cake__consistent_t *consistent, const cake__ledger_t *ledger)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    cake__shard_plan_t plan = {.alloc = consistent->alloc};
    cake__buf_t encoded = {.alloc = plan.alloc}, data = encoded;
    cake__plan_encode(&sharding->plan, &encoded);
    const bool has_plan = encoded.err == 0 && cake__plan_decode(cake__buf_slice(&encoded), &plan) == 0 &&
                          (sharding->seed == 0 || complete_plan(consistent, ledger, &plan));
    cake__buf_clear(&encoded);
    cake__plan_encode(&plan, &encoded);
    cake__put_string(&data, cake__buf_slice(&encoded));
    cake__bucket_maps_encode(&sharding->maps, &data);
    const cake__envelope_t envelope = {CAKE__VERB_SETTLE, .id = ledger->unsettled_ms, .data = cake__buf_slice(&data)};
    sharding->owners->is_settling = has_plan && encoded.err == 0 && data.err == 0 &&
                                    cake__shard_call(&consistent->home, &envelope, on_settled, consistent) == 0;
    cake__plan_free(&plan);
    cake__buf_free(&encoded);
    cake__buf_free(&data);
}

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

bool cake__settlement_tick(cake__consistent_t *consistent)
{
    cake__owners_t *owners = consistent->sharding.owners;
    const cake__owners_roll_t *roll = &owners->roll;
    const cake__ledger_t *ledger = cake__shard_ledger(&consistent->home);
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    if (ledger == NULL || owners->is_settling)
        return owners->unsettled_ms != 0;
    if (owners->unsettled_ms != ledger->unsettled_ms)
        owners->noticed_ns = now_ns;
    owners->unsettled_ms = ledger->unsettled_ms;
    if (owners->unsettled_ms == 0)
        return false;
    if (roll->fanout != NULL || !learn_from_home(consistent, ledger->dataset))
        return true;
    const bool is_complete = roll->started_ns >= owners->noticed_ns && roll->silent == 0;
    if (is_complete && has_all_claims(consistent))
        send_settlement(consistent, ledger);
    else if (!is_complete || now_ns >= roll->ended_ns + ROLL_MS * CAKE_NS_PER_MS)
        cake__owners_call_roll(consistent, false);
    return true;
}
