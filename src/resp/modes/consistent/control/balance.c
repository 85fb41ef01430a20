#include "resp/modes/consistent/control/balance.h"

#define MOVE_BUCKETS    256u /* A move has at most this many buckets, so a failure wastes little. */
#define TOLERANCE_PARTS 25
#define SMALL_BYTES     (64u << 20) /* A group of this size may be gathered even if it exceeds a share. */
#define MEMORY_PARTS    16u         /* A group may use this part of the memory limit. Optional moves leave it free. */
#define HOT_RATE        (INT64_C(8) * CAKE__RATE_SCALE) /* The samples cannot tell lower rates apart. */
#define BUSY_RATE       (INT64_C(1000) * CAKE__RATE_SCALE)
#define GAIN_PARTS      8
#define TRIED_SHARDS    3u  /* Spreading considers this many of the busiest shards, and as many of the idlest. */
#define TRIED_MOVES     16u /* Spreading may cause this many further moves. */

/* A *parcel* moves as a whole. It is a single bucket, or the buckets of a group that one shard owns. */
typedef struct {
    int64_t weight;
    int64_t rate;
    uint16_t position; /* The owner has this position in the plan. A missing owner has the count of the shards. */
    uint16_t next;     /* This is the next higher bucket of the parcel, or 0. */
    uint16_t count;    /* The lowest bucket describes the whole parcel. The others have the count and the weight 0. */
    bool is_hot;       /* The parcel belongs to a group, or has far more than the mean rate. */
} parcel_t;

/* This struct describes one database. */
typedef struct {
    const cake__balance_t *balance;
    unsigned db;
    const cake__bucket_usage_t *usage; /* The pointer may be NULL. */
    bool are_all_free;                 /* Every shard may take part in a move, whatever `balance` says. */
    unsigned holders; /* So many shards share the database. If there are none, it belongs in the home group. */
    parcel_t parcels[CAKE__BUCKETS];
    cake__bucket_set_t scattered; /* These are the lowest buckets of the groups that should be gathered. */
    int64_t share;
    int64_t loads[CAKE__SHARDS_MAX + 1];
    int64_t rates[CAKE__SHARDS_MAX + 1];
} scales_t;

#define PARCELS_FOR_EACH(parcel, scales)                                                                               \
    for (const parcel_t *parcel = (scales)->parcels + CAKE__BUCKETS; (parcel) > (scales)->parcels;)                    \
        if ((--(parcel))->count > 0)

/* ---- Weighing ---------------------------------------------------------------------------------------------------- */

static uint32_t known_weight(const scales_t *scales, unsigned bucket)
{
    const cake__bucket_weights_t *weights = scales->balance->weights[scales->db];
    return weights == NULL ? 0 : weights->of[bucket];
}

/* Makes each bucket a parcel, and returns the sum of the weights. */
static int64_t fill_parcels(scales_t *scales)
{
    const cake__shard_plan_t *plan = scales->balance->plan;
    const cake__planned_shard_t *owner = NULL;
    int64_t sum = 0, count = 0, rates = 0, total = 0;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const uint16_t number = cake__bucket_owner(scales->balance->maps, scales->db, bucket);
        parcel_t *parcel = &scales->parcels[bucket];
        if (owner == NULL || owner->number != number)
            owner = cake__plan_find(plan, number);
        parcel->position = (uint16_t)(owner == NULL ? plan->count : (size_t)(owner - plan->shards));
        parcel->count = 1;
        rates += parcel->rate = scales->usage == NULL ? 0 : scales->usage->rates[bucket];
        sum += parcel->weight = known_weight(scales, bucket);
        count += parcel->weight != 0;
    }
    for (parcel_t *parcel = scales->parcels; parcel < scales->parcels + CAKE__BUCKETS; parcel++) {
        if (parcel->weight == 0)
            parcel->weight = count == 0 ? 1 : sum / count;
        parcel->is_hot = parcel->rate >= HOT_RATE && parcel->rate > rates * 3 / 2 / CAKE__BUCKETS;
        total += parcel->weight;
    }
    return total;
}

/* Returns the weight that a group may add to its heaviest bucket, which has to be on some shard anyway. */
static int64_t find_group_limit(const scales_t *scales, int64_t total)
{
    const uint64_t share = (uint64_t)total / cake__max_u64(scales->holders, 1), max_bytes = scales->balance->max_bytes;
    const uint64_t limit = cake__max_u64(share / 2, SMALL_BYTES / CAKE__WEIGHT_BYTES);
    const uint64_t fitting = CAKE__GROUP_BUCKETS + max_bytes / MEMORY_PARTS / CAKE__WEIGHT_BYTES;
    return (int64_t)(max_bytes == 0 ? limit : cake__min_u64(limit, fitting));
}

/* Adds a bucket to the parcel of its group on the same shard. Returns false if it is the first bucket there. */
static bool join_parcel(scales_t *scales, unsigned first, unsigned bucket)
{
    parcel_t *member = &scales->parcels[bucket];
    member->is_hot = true;
    while (scales->parcels[first].position != member->position)
        first = scales->usage->next[first];
    if (first == bucket)
        return false;
    parcel_t *parcel = &scales->parcels[first], *last = parcel;
    while (last->next != 0)
        last = &scales->parcels[last->next];
    last->next = (uint16_t)bucket;
    parcel->weight += member->weight;
    parcel->rate += member->rate;
    parcel->count++;
    *member = (parcel_t){.position = member->position};
    return true;
}

/* A group is gathered up to the limit, and divided only at twice the limit, so a changing size causes no moves. */
static void pack_groups(scales_t *scales, int64_t limit)
{
    cake__bucket_set_t seen = {{0}};
    for (unsigned first = 0; scales->usage != NULL && first < CAKE__BUCKETS; first++) {
        if (scales->usage->next[first] == 0 || cake__bucket_set_has(&seen, first))
            continue;
        int64_t sum = 0, heaviest = 0;
        unsigned parcels = 0, bucket = first;
        bool is_steady = false;
        do {
            const int64_t weight = scales->parcels[bucket].weight;
            cake__bucket_set_add(&seen, bucket);
            sum += weight;
            heaviest = weight > heaviest ? weight : heaviest;
            is_steady |= cake__bucket_set_has(&scales->usage->steady, bucket);
        } while ((bucket = scales->usage->next[bucket]) != 0);
        if (sum - heaviest > 2 * limit)
            continue;
        bucket = first;
        do
            parcels += !join_parcel(scales, first, bucket);
        while ((bucket = scales->usage->next[bucket]) != 0);
        if (parcels > 1 && is_steady && sum - heaviest <= limit)
            cake__bucket_set_add(&scales->scattered, first);
    }
}

/* A parcel that is larger than a share fills a whole shard, and the other shards divide the rest. */
static void find_share(scales_t *scales)
{
    int64_t earlier = INT64_MAX;
    for (scales->share = INT64_MAX - 1; scales->share < earlier;) {
        int64_t rest = 0, holders = (int64_t)cake__max_u64(scales->holders, 1);
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            const bool is_huge = scales->parcels[bucket].weight > scales->share && holders > 1;
            holders -= is_huge;
            rest += is_huge ? 0 : scales->parcels[bucket].weight;
        }
        earlier = scales->share;
        scales->share = (int64_t)cake__max_u64(cake__min_u64((uint64_t)(rest / holders), (uint64_t)earlier), 1);
    }
}

/* A huge parcel counts as exactly one share, because no move could divide its excess. */
static int64_t load_of(const scales_t *scales, const parcel_t *parcel)
{
    return parcel->weight < scales->share ? parcel->weight : scales->share;
}

static void weigh_shards(scales_t *scales)
{
    const cake__shard_plan_t *plan = scales->balance->plan;
    for (size_t i = 1; i < plan->count && (plan->wanted_dbs >> scales->db & 1) != 0; i++)
        scales->holders += !plan->shards[i].is_leaving;
    scales->usage = cake__traffic_usage(scales->balance->traffic, scales->db);
    pack_groups(scales, find_group_limit(scales, fill_parcels(scales)));
    find_share(scales);
    PARCELS_FOR_EACH(parcel, scales)
    {
        scales->loads[parcel->position] += load_of(scales, parcel);
        scales->rates[parcel->position] += parcel->rate;
    }
}

static void add_parcel(const scales_t *scales, const parcel_t *parcel, cake__planned_move_t *move)
{
    CAKE_ASSERT(parcel->count > 0 && parcel->position == move->source);
    unsigned bucket = (unsigned)(parcel - scales->parcels);
    do {
        cake__bucket_set_add(&move->buckets, bucket);
        move->bytes += (cake__max_u64(known_weight(scales, bucket), 1) - 1) * CAKE__WEIGHT_BYTES;
    } while ((bucket = scales->parcels[bucket].next) != 0);
}

static bool has_parcel(const scales_t *scales, const cake__planned_move_t *move, const parcel_t *parcel)
{
    return cake__bucket_set_has(&move->buckets, (unsigned)(parcel - scales->parcels));
}

/* A move that the loads do not require must not make its target evict keys or refuse writes. */
static bool has_room(const scales_t *scales, size_t position, uint64_t bytes)
{
    const uint64_t max_bytes = scales->balance->max_bytes;
    return max_bytes == 0 ||
           scales->balance->plan->shards[position].report.bytes + bytes <= max_bytes - max_bytes / MEMORY_PARTS;
}

/* ---- Even loads -------------------------------------------------------------------------------------------------- */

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

/* Takes the hot or the cold parcels of the source up to this load. Returns whether it has found any. */
static bool fill_move(const scales_t *scales, cake__planned_move_t *move, int64_t left, bool is_hot)
{
    unsigned count = 0;
    PARCELS_FOR_EACH(parcel, scales)
    {
        if (parcel->position != move->source || parcel->is_hot != is_hot || load_of(scales, parcel) > left ||
            count + parcel->count > MOVE_BUCKETS)
            continue;
        add_parcel(scales, parcel, move);
        left -= load_of(scales, parcel);
        count += parcel->count;
    }
    return count > 0;
}

/* Takes parcels up to the smaller of the excess and the deficit. If none is that light, the lightest parcel moves,
 * provided that the two loads come closer together. Moves between holders therefore never undo each other. While a
 * lighter shard is merely busy, the target must stay within its share, or else the parcel would move again. */
static bool choose_buckets(const scales_t *scales, cake__planned_move_t *move)
{
    const int64_t excess = excess_of(scales, move->source), deficit = -excess_of(scales, move->target);
    const int64_t left = excess < deficit ? excess : deficit;
    const parcel_t *lightest = NULL;
    if (fill_move(scales, move, left, false) || fill_move(scales, move, left, true))
        return true;
    PARCELS_FOR_EACH(parcel, scales)
    {
        if (parcel->position == move->source &&
            (lightest == NULL || parcel->weight < lightest->weight ||
             (parcel->weight == lightest->weight && lightest->is_hot && !parcel->is_hot)))
            lightest = parcel;
    }
    if (lightest == NULL || (is_holder(scales, move->source) && load_of(scales, lightest) >= excess + deficit))
        return false;
    if (load_of(scales, lightest) > deficit && !is_lightest_holder(scales, move->target))
        return false;
    add_parcel(scales, lightest, move);
    return true;
}

/* Returns the position of the lightest holder that may receive buckets, or the count of the shards. */
static size_t choose_target(const scales_t *scales)
{
    const size_t count = scales->balance->plan->count;
    size_t target = count;
    for (size_t i = 0; i < count; i++) {
        if ((scales->are_all_free || scales->balance->may_receive[i]) && is_holder(scales, i) &&
            excess_of(scales, i) <= 0 && (target == count || scales->loads[i] < scales->loads[target]))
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
            if ((scales->are_all_free || scales->balance->may_send[i]) && !is_tried[i] && excess_of(scales, i) > 0 &&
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

/* ---- Gathering --------------------------------------------------------------------------------------------------- */

/* Returns the heaviest parcel of a group whose shard stays and has room for the others, or NULL. That parcel only grows
 * while the others arrive, so the choice does not change. */
static const parcel_t *find_anchor(const scales_t *scales, unsigned first)
{
    const parcel_t *anchor = NULL;
    int64_t sum = 0;
    unsigned bucket = first;
    do
        sum += scales->parcels[bucket].weight - scales->parcels[bucket].count;
    while ((bucket = scales->usage->next[bucket]) != 0);
    bucket = first;
    do {
        const parcel_t *parcel = &scales->parcels[bucket];
        if (parcel->count > 0 && parcel->position < scales->balance->plan->count &&
            is_holder(scales, parcel->position) && (anchor == NULL || parcel->weight > anchor->weight) &&
            has_room(scales, parcel->position, (uint64_t)(sum - parcel->weight + parcel->count) * CAKE__WEIGHT_BYTES))
            anchor = parcel;
    } while ((bucket = scales->usage->next[bucket]) != 0);
    return anchor;
}

static bool gather_group(const scales_t *scales, cake__planned_move_t *move)
{
    const cake__balance_t *balance = scales->balance;
    for (unsigned first = 0; scales->usage != NULL && first < CAKE__BUCKETS; first++) {
        const parcel_t *anchor = cake__bucket_set_has(&scales->scattered, first) ? find_anchor(scales, first) : NULL;
        unsigned bucket = first;
        if (anchor == NULL || !balance->may_receive[anchor->position])
            continue;
        do {
            const parcel_t *parcel = &scales->parcels[bucket];
            if (parcel->count == 0 || parcel == anchor || parcel->position == balance->plan->count ||
                !balance->may_send[parcel->position])
                continue;
            *move = (cake__planned_move_t){parcel->position, anchor->position, scales->db};
            add_parcel(scales, parcel, move);
            return true;
        } while ((bucket = scales->usage->next[bucket]) != 0);
    }
    return false;
}

/* ---- Exchanging -------------------------------------------------------------------------------------------------- */

/* Returns whether the home group and the shards need each other's memory. That happens when SWAPDB has exchanged a
 * sharded and an unsharded database. The maps show that before the plan does. */
static bool is_exchanging(const cake__balance_t *balance)
{
    bool is_leaving = false, is_returning = false;
    for (unsigned db = 0; balance->max_bytes != 0 && db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t at_home = cake__buckets_of(balance->maps, db, CAKE__HOME);
        if ((balance->plan->wanted_dbs >> db & 1) != 0)
            is_leaving |= cake__bucket_set_count(&at_home) > 0;
        else
            is_returning |= cake__bucket_set_count(&at_home) < CAKE__BUCKETS;
    }
    return is_leaving && is_returning;
}

/* Keeps the parcels that fill half of the free memory of the target, and returns whether any are left. The weights
 * still describe the keys from before the swap, so the estimate divides the source's bytes among its buckets. */
static bool shrink_to_fit(const scales_t *scales, cake__planned_move_t *move)
{
    const cake__shard_plan_t *plan = scales->balance->plan;
    const cake__planned_shard_t *source = &plan->shards[move->source], *target = &plan->shards[move->target];
    const cake__bucket_set_t owned = cake__buckets_of(scales->balance->maps, scales->db, source->number);
    const uint64_t bucket_bytes = 1 + source->report.bytes / cake__max_u64(cake__bucket_set_count(&owned), 1);
    const uint64_t max_bytes =
        scales->balance->max_bytes * (target->number == CAKE__HOME ? cake__max_u64(plan->memory_share, 1) : 1);
    const uint64_t fitting = (max_bytes - cake__min_u64(target->report.bytes, max_bytes)) / 2 / bucket_bytes;
    cake__planned_move_t kept = {move->source, move->target, move->db};
    uint64_t count = 0;
    PARCELS_FOR_EACH(parcel, scales)
    {
        if (!has_parcel(scales, move, parcel) || count + parcel->count > fitting)
            continue;
        add_parcel(scales, parcel, &kept);
        count += parcel->count;
    }
    kept.bytes = count * bucket_bytes;
    *move = kept;
    return count > 0;
}

/* Chooses the largest move that fits its target. Each move makes room for one in the other direction. */
static bool choose_exchange(const cake__balance_t *balance, bool are_all_free, cake__planned_move_t *out)
{
    bool has_move = false;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((balance->plan->sharded_dbs >> db & 1) == 0)
            continue;
        scales_t scales = {balance, db, .are_all_free = are_all_free};
        cake__planned_move_t move;
        weigh_shards(&scales);
        if (choose_move(&scales, &move) && shrink_to_fit(&scales, &move) && (!has_move || move.bytes > out->bytes)) {
            *out = move;
            has_move = true;
        }
    }
    return has_move;
}

static bool is_any_sweeping(const cake__shard_plan_t *plan)
{
    for (size_t i = 0; i < plan->count; i++) {
        if (plan->shards[i].report.is_sweeping)
            return true;
    }
    return false;
}

/* An exchange waits for busy shards and for sweeps. If no move fits even then, the target evicts keys or refuses. */
bool cake__balance_choose(const cake__balance_t *balance, cake__planned_move_t *out)
{
    if (is_exchanging(balance)) {
        if (is_any_sweeping(balance->plan))
            return false;
        if (choose_exchange(balance, false, out))
            return true;
        if (choose_exchange(balance, true, out))
            return false;
    }
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((balance->plan->sharded_dbs >> db & 1) == 0)
            continue;
        scales_t scales = {balance, db};
        weigh_shards(&scales);
        if (gather_group(&scales, out) || choose_move(&scales, out))
            return true;
    }
    return false;
}

/* ---- Spreading --------------------------------------------------------------------------------------------------- */

static bool is_steady(const scales_t *scales, const parcel_t *parcel)
{
    return cake__bucket_set_has(&scales->usage->steady, (unsigned)(parcel - scales->parcels));
}

/* Takes the hottest parcels first. A parcel with most of the difference between the two rates stays, because it would
 * only make the target the busy shard. Returns whether the move has any parcel. */
static bool choose_hot_buckets(const scales_t *scales, cake__planned_move_t *move)
{
    int64_t difference = scales->rates[move->source] - scales->rates[move->target], left = scales->share / 2;
    for (unsigned count = 0;;) {
        const parcel_t *hottest = NULL;
        PARCELS_FOR_EACH(parcel, scales)
        {
            if (parcel->position == move->source && parcel->is_hot && is_steady(scales, parcel) &&
                !has_parcel(scales, move, parcel) && parcel->rate <= difference * 3 / 4 && parcel->weight <= left &&
                count + parcel->count <= MOVE_BUCKETS && (hottest == NULL || parcel->rate > hottest->rate))
                hottest = parcel;
        }
        if (hottest == NULL)
            return count > 0;
        add_parcel(scales, hottest, move);
        difference -= 2 * hottest->rate;
        left -= hottest->weight;
        count += hottest->count;
    }
}

static void apply_move(scales_t *scales, const cake__planned_move_t *move)
{
    for (parcel_t *parcel = scales->parcels; parcel < scales->parcels + CAKE__BUCKETS; parcel++) {
        if (!has_parcel(scales, move, parcel))
            continue;
        parcel->position = (uint16_t)move->target;
        scales->loads[move->source] -= load_of(scales, parcel);
        scales->loads[move->target] += load_of(scales, parcel);
        scales->rates[move->source] -= parcel->rate;
        scales->rates[move->target] += parcel->rate;
    }
}

/* Plays the move through, together with the moves that even out the loads afterward. Those moves could return the hot
 * buckets, or bring others that are as hot. */
static bool is_gain(const scales_t *scales, const cake__planned_move_t *move)
{
    const int64_t limit = scales->rates[move->source] - scales->rates[move->source] / GAIN_PARTS;
    scales_t after = *scales;
    cake__planned_move_t next = *move;
    unsigned moves = 0;
    do
        apply_move(&after, &next);
    while (choose_move(&after, &next) && ++moves <= TRIED_MOVES);
    for (size_t i = 0; i < scales->balance->plan->count; i++) {
        if (after.rates[i] > limit && (i == move->source || after.rates[i] > scales->rates[i]))
            return false;
    }
    return moves <= TRIED_MOVES;
}

/* Lists the busiest holders that may send, or the idlest that may receive. Returns their number. */
static size_t rank_holders(const scales_t *scales, bool are_sources, size_t out[TRIED_SHARDS])
{
    const bool *is_free = are_sources ? scales->balance->may_send : scales->balance->may_receive;
    const int64_t sign = are_sources ? 1 : -1;
    size_t count = 0;
    for (size_t i = 0; i < scales->balance->plan->count; i++) {
        size_t rank = count;
        if (!is_free[i] || !is_holder(scales, i))
            continue;
        for (; rank > 0 && sign * scales->rates[i] > sign * scales->rates[out[rank - 1]]; rank--) {
            if (rank < TRIED_SHARDS)
                out[rank] = out[rank - 1];
        }
        if (rank < TRIED_SHARDS)
            out[rank] = i;
        count += count < TRIED_SHARDS;
    }
    return count;
}

static bool spread_commands(const scales_t *scales, cake__planned_move_t *move)
{
    size_t sources[TRIED_SHARDS], targets[TRIED_SHARDS];
    const size_t source_count = rank_holders(scales, true, sources);
    const size_t target_count = rank_holders(scales, false, targets);
    for (size_t i = 0; i < source_count && scales->rates[sources[i]] >= BUSY_RATE; i++) {
        for (size_t k = 0; k < target_count && scales->rates[targets[k]] < scales->rates[sources[i]]; k++) {
            *move = (cake__planned_move_t){sources[i], targets[k], scales->db};
            if (choose_hot_buckets(scales, move) && has_room(scales, move->target, move->bytes) &&
                is_gain(scales, move))
                return true;
        }
    }
    return false;
}

bool cake__balance_spread(const cake__balance_t *balance, cake__planned_move_t *out)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((balance->plan->sharded_dbs >> db & 1) == 0 || cake__traffic_usage(balance->traffic, db) == NULL)
            continue;
        scales_t scales = {balance, db, .are_all_free = true};
        weigh_shards(&scales);
        if (!choose_move(&scales, out) && spread_commands(&scales, out))
            return true;
    }
    return false;
}

/* ---- Progress ---------------------------------------------------------------------------------------------------- */

/* Each shard gives away the fraction of its buckets that its excess is of its load. */
uint32_t cake__balance_count_misplaced(const cake__balance_t *balance)
{
    const cake__shard_plan_t *plan = balance->plan;
    uint32_t count = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (((plan->sharded_dbs | plan->wanted_dbs) >> db & 1) == 0)
            continue;
        scales_t scales = {balance, db, .are_all_free = true};
        cake__planned_move_t move;
        weigh_shards(&scales);
        const bool lacks_shards = scales.holders == 0 && (plan->wanted_dbs >> db & 1) != 0;
        count += lacks_shards ? CAKE__BUCKETS : 0;
        if (lacks_shards || !choose_move(&scales, &move))
            continue;
        uint64_t leaving = 0;
        for (size_t i = 0; i < plan->count; i++) {
            const cake__bucket_set_t owned = cake__buckets_of(balance->maps, db, plan->shards[i].number);
            if (excess_of(&scales, i) > 0)
                leaving += (uint64_t)(excess_of(&scales, i) * cake__bucket_set_count(&owned) / scales.loads[i]);
        }
        count += (uint32_t)cake__max_u64(leaving, 1);
    }
    return count;
}
