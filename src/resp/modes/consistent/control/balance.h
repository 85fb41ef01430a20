/* balance.h chooses the moves of buckets. A move has one of three purposes, which rank in this order:
 *
 * 1. It *gathers* a group (traffic.h) on the shard that already has most of the group.
 * 2. It gives all shards the same amount of a database.
 * 3. It *spreads* the commands, by taking hot buckets from a busy shard.
 *
 * Even an empty bucket has a weight (bucket_map.h), so a small database is balanced by the number of buckets. The
 * *load* of a shard is the sum of its weights, and its *share* is the load that it should have.
 *
 * The moves do not undo each other. No move divides a group, the loads are evened out with cold buckets first, and hot
 * buckets move only if a gain remains after the loads are even again.
 *
 * After a SWAPDB, one database may have to leave the home group while another returns to it. Both sides can be nearly
 * full, so the moves then shrink to the free memory of their targets, and alternate between the two directions. */
#ifndef CAKE_RESP_MODES_CONSISTENT_CONTROL_BALANCE_H
#define CAKE_RESP_MODES_CONSISTENT_CONTROL_BALANCE_H

#include "resp/modes/consistent/control/traffic.h"
#include "resp/modes/consistent/formats/plan.h"

/* The last two arrays say for each shard of the plan whether it may take part in a move. */
typedef struct cake__balance {
    const cake__shard_plan_t *plan;
    const cake__bucket_maps_t *maps;
    cake__bucket_weights_t *const *weights; /* Each database has an element, which may be NULL. */
    const cake__traffic_t *traffic;         /* The pointer may be NULL. */
    uint64_t max_bytes;                     /* Each shard may use this much memory, unless the number is 0. */
    bool may_send[CAKE__SHARDS_MAX];
    bool may_receive[CAKE__SHARDS_MAX];
} cake__balance_t;

typedef struct cake__planned_move {
    size_t source, target; /* These are positions in the plan. */
    unsigned db;
    cake__bucket_set_t buckets;
    uint64_t bytes; /* The buckets have at least this size. */
} cake__planned_move_t;

/* Chooses a move for the first two purposes. Returns false if no group can be gathered, and if no move would improve
 * the balance or every load is within 4% of its share. */
bool cake__balance_choose(const cake__balance_t *balance, cake__planned_move_t *out);
/* Chooses a move for the third purpose, in a database whose loads are even. No other move may be under way. Returns
 * false unless a shard with 1,000 units per second would lose an eighth of them, and no other would become as busy. */
bool cake__balance_spread(const cake__balance_t *balance, cake__planned_move_t *out);
/* Estimates how many buckets have to move for the second purpose. The result is 0 if no such move would be chosen among
 * all shards, unless a database still waits for its first shard. */
uint32_t cake__balance_count_misplaced(const cake__balance_t *balance);

#endif
