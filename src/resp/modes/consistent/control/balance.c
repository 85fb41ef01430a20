#include "resp/modes/consistent/control/balance.h"

#define MOVE_BUCKETS    256u /* A move has at most this many buckets, so a failure wastes little. */
#define TOLERANCE_PARTS 25

/* This struct describes one database. */
typedef struct {
    const cake__balance_t *balance;
    unsigned db;
    unsigned holders; /* So many shards share the database. If there are none, it belongs in the home group. */
    int64_t weights[CAKE__BUCKETS];
    int64_t share;
    int64_t loads[CAKE__SHARDS_MAX];
} scales_t;

static uint32_t known_weight(const scales_t *scales, unsigned bucket)
{
    const cake__bucket_weights_t *weights = scales->balance->weights[scales->db];
    return weights == NULL ? 0 : weights->of[bucket];
}

static void fill_weights(scales_t *scales)
{
    int64_t sum = 0, count = 0;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        sum += scales->weights[bucket] = known_weight(scales, bucket);
        count += scales->weights[bucket] != 0;
    }
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (scales->weights[bucket] == 0)
            scales->weights[bucket] = count == 0 ? 1 : sum / count;
    }
}

/* A bucket that is larger than a share fills a whole shard, and the other shards divide the rest. Such a bucket
 * counts as exactly one share, because no move could divide its excess. */
static void find_share(scales_t *scales)
{
    int64_t earlier = INT64_MAX;
    for (scales->share = INT64_MAX - 1; scales->share < earlier;) {
        int64_t rest = 0, holders = (int64_t)cake__max_u64(scales->holders, 1);
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            const bool is_huge = scales->weights[bucket] > scales->share && holders > 1;
            holders -= is_huge;
            rest += is_huge ? 0 : scales->weights[bucket];
        }
        earlier = scales->share;
        scales->share = (int64_t)cake__max_u64(cake__min_u64((uint64_t)(rest / holders), (uint64_t)earlier), 1);
    }
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        scales->weights[bucket] = (int64_t)cake__min_u64((uint64_t)scales->weights[bucket], (uint64_t)scales->share);
}

static void weigh_shards(scales_t *scales)
{
    const cake__shard_plan_t *plan = scales->balance->plan;
    for (size_t i = 1; i < plan->count && (plan->wanted_dbs >> scales->db & 1) != 0; i++)
        scales->holders += !plan->shards[i].is_leaving;
    fill_weights(scales);
    find_share(scales);
    const cake__planned_shard_t *owner = NULL;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const uint16_t number = cake__bucket_owner(scales->balance->maps, scales->db, bucket);
        if (owner == NULL || owner->number != number)
            owner = cake__plan_find(plan, number);
        if (owner != NULL)
            scales->loads[owner - plan->shards] += scales->weights[bucket];
    }
}

static bool is_holder(const scales_t *scales, size_t position)
{
    return position == 0 ? scales->holders == 0
                         : scales->holders > 0 && !scales->balance->plan->shards[position].is_leaving;
}

static int64_t excess_of(const scales_t *scales, size_t position)
{
    return scales->loads[position] - (is_holder(scales, position) ? scales->share : 0);
}

static bool is_lightest_holder(const scales_t *scales, size_t position)
{
    for (size_t i = 0; i < scales->balance->plan->count; i++) {
        if (is_holder(scales, i) && scales->loads[i] < scales->loads[position])
            return false;
    }
    return true;
}

/* Takes buckets up to the smaller of the excess and the deficit. If none is that light, the lightest bucket moves,
 * provided that the two loads come closer together. Moves between holders therefore never undo each other. While a
 * lighter shard is merely busy, the target must stay within its share, or else the bucket would move again. */
static bool choose_buckets(const scales_t *scales, cake__planned_move_t *move)
{
    const uint16_t source = scales->balance->plan->shards[move->source].number;
    const int64_t excess = excess_of(scales, move->source), deficit = -excess_of(scales, move->target);
    int64_t left = excess < deficit ? excess : deficit;
    unsigned count = 0, lightest = CAKE__BUCKETS;
    for (unsigned bucket = CAKE__BUCKETS; count < MOVE_BUCKETS && bucket-- > 0;) {
        if (cake__bucket_owner(scales->balance->maps, scales->db, bucket) != source)
            continue;
        if (lightest == CAKE__BUCKETS || scales->weights[bucket] < scales->weights[lightest])
            lightest = bucket;
        if (scales->weights[bucket] > left)
            continue;
        cake__bucket_set_add(&move->buckets, bucket);
        left -= scales->weights[bucket];
        count++;
    }
    if (count > 0)
        return true;
    if (lightest == CAKE__BUCKETS || (is_holder(scales, move->source) && scales->weights[lightest] >= excess + deficit))
        return false;
    if (scales->weights[lightest] > deficit && !is_lightest_holder(scales, move->target))
        return false;
    cake__bucket_set_add(&move->buckets, lightest);
    return true;
}

/* Returns the position of the lightest holder that may receive buckets, or the count of the shards. */
static size_t choose_target(const scales_t *scales)
{
    const size_t count = scales->balance->plan->count;
    size_t target = count;
    for (size_t i = 0; i < count; i++) {
        if (scales->balance->may_receive[i] && is_holder(scales, i) && excess_of(scales, i) <= 0 &&
            (target == count || scales->loads[i] < scales->loads[target]))
            target = i;
    }
    return target;
}

/* The shard with the largest excess sends, unless it has no bucket that would help. */
static bool choose_move(const scales_t *scales, cake__planned_move_t *move)
{
    const size_t count = scales->balance->plan->count, target = choose_target(scales);
    const bool has_sizes = scales->share * scales->holders > CAKE__BUCKETS;
    const int64_t tolerance = has_sizes ? scales->share / TOLERANCE_PARTS : 0;
    bool is_tried[CAKE__SHARDS_MAX] = {false};
    while (target < count) {
        size_t source = count;
        for (size_t i = 0; i < count; i++) {
            if (scales->balance->may_send[i] && !is_tried[i] && excess_of(scales, i) > 0 &&
                (source == count || excess_of(scales, i) > excess_of(scales, source)))
                source = i;
        }
        if (source == count)
            return false;
        is_tried[source] = true;
        *move = (cake__planned_move_t){source, target, scales->db};
        if ((!is_holder(scales, source) || excess_of(scales, source) > tolerance ||
             -excess_of(scales, target) > tolerance) &&
            choose_buckets(scales, move))
            return true;
    }
    return false;
}

bool cake__balance_choose(const cake__balance_t *balance, cake__planned_move_t *out)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((balance->plan->sharded_dbs >> db & 1) == 0)
            continue;
        scales_t scales = {balance, db};
        weigh_shards(&scales);
        if (!choose_move(&scales, out))
            continue;
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            if (cake__bucket_set_has(&out->buckets, bucket) && known_weight(&scales, bucket) > 1)
                out->bytes += (uint64_t)(known_weight(&scales, bucket) - 1) * CAKE__WEIGHT_BYTES;
        }
        return true;
    }
    return false;
}

/* Each shard gives away the fraction of its buckets that its excess is of its load. */
uint32_t cake__balance_count_misplaced(const cake__shard_plan_t *plan, const cake__bucket_maps_t *maps,
                                       cake__bucket_weights_t *const *weights)
{
    cake__balance_t balance = {plan, maps, weights};
    uint32_t count = 0;
    for (size_t i = 0; i < plan->count; i++)
        balance.may_send[i] = balance.may_receive[i] = true;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (((plan->sharded_dbs | plan->wanted_dbs) >> db & 1) == 0)
            continue;
        scales_t scales = {&balance, db};
        cake__planned_move_t move;
        weigh_shards(&scales);
        const bool lacks_shards = scales.holders == 0 && (plan->wanted_dbs >> db & 1) != 0;
        count += lacks_shards ? CAKE__BUCKETS : 0;
        if (lacks_shards || !choose_move(&scales, &move))
            continue;
        uint64_t leaving = 0;
        for (size_t i = 0; i < plan->count; i++) {
            const cake__bucket_set_t owned = cake__buckets_of(maps, db, plan->shards[i].number);
            if (excess_of(&scales, i) > 0)
                leaving += (uint64_t)(excess_of(&scales, i) * cake__bucket_set_count(&owned) / scales.loads[i]);
        }
        count += (uint32_t)cake__max_u64(leaving, 1);
    }
    return count;
}
