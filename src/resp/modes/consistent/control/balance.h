/* balance.h chooses the moves that give all shards the same amount of a database.
 *
 * Even an empty bucket has a weight (bucket_map.h), so a small database is balanced by the number of buckets. The
 * *load* of a shard is the sum of its weights, and its *share* is the load that it should have. */
#ifndef CAKE_RESP_MODES_CONSISTENT_CONTROL_BALANCE_H
#define CAKE_RESP_MODES_CONSISTENT_CONTROL_BALANCE_H

#include "resp/modes/consistent/formats/plan.h"

/* The arrays say for each shard of the plan whether it may take part in a move. */
typedef struct cake__balance {
    const cake__shard_plan_t *plan;
    const cake__bucket_maps_t *maps;
    cake__bucket_weights_t *const *weights; /* Each database has an element, which may be NULL. */
    bool may_send[CAKE__SHARDS_MAX];
    bool may_receive[CAKE__SHARDS_MAX];
} cake__balance_t;

typedef struct cake__planned_move {
    size_t source, target; /* These are positions in the plan. */
    unsigned db;
    cake__bucket_set_t buckets;
    uint64_t bytes; /* The buckets have at least this size. */
} cake__planned_move_t;

/* Returns false if no move would improve the balance, or if every load is within 4% of its share. */
bool cake__balance_choose(const cake__balance_t *balance, cake__planned_move_t *out);
/* Estimates how many buckets have to move. The result is 0 if no move would be chosen among all shards, unless a
 * database still waits for its first shard. */
uint32_t cake__balance_count_misplaced(const cake__shard_plan_t *plan, const cake__bucket_maps_t *maps,
                                       cake__bucket_weights_t *const *weights);

#endif
