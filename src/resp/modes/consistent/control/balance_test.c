/* Tests of the choice of moves. Each case carries out the moves until the planner is satisfied. */
#include "resp/modes/consistent/control/balance.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define MOVES_MAX 3000u

typedef struct {
    cake__shard_plan_t plan;
    cake__bucket_map_t map;
    cake__bucket_weights_t weights;
    unsigned busy_shard; /* This shard takes part in no move, unless the number is 0. */
    unsigned moved;      /* The latest call of settle has moved this many buckets. */
} layout_t;

static void add_shards(layout_t *layout, unsigned count)
{
    layout->plan.alloc = &cake__libc_alloc;
    layout->plan.wanted_dbs = layout->plan.sharded_dbs = 1;
    while (layout->plan.count <= count)
        assert_non_null(cake__plan_add(&layout->plan, (uint16_t)layout->plan.count));
}

static void settle(layout_t *layout)
{
    const cake__bucket_maps_t maps = {.dbs = {&layout->map}};
    cake__bucket_weights_t *weights[CAKE_REDIS_DBS_MAX] = {&layout->weights};
    cake__balance_t balance = {&layout->plan, &maps, weights};
    cake__planned_move_t move;
    for (size_t i = 0; i < layout->plan.count; i++)
        balance.may_send[i] = balance.may_receive[i] = i == 0 || i != layout->busy_shard;
    layout->moved = 0;
    for (unsigned moves = 0; cake__balance_choose(&balance, &move); moves++) {
        assert_true(moves < MOVES_MAX);
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            if (!cake__bucket_set_has(&move.buckets, bucket))
                continue;
            assert_int_equal(layout->map.owners[bucket], move.source);
            layout->map.owners[bucket] = (uint16_t)move.target;
            layout->moved++;
        }
    }
}

/* A bucket without a weight counts as 1. */
static uint64_t load_of(const layout_t *layout, unsigned shard)
{
    uint64_t load = 0;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        load += layout->map.owners[bucket] == shard ? cake__max_u64(layout->weights.of[bucket], 1) : 0;
    return load;
}

static void each_new_shard_receives_its_share_and_only_the_remainder_moves_too(void **state)
{
    layout_t layout = {0};
    for (unsigned count = 1; count <= 40; count++) {
        add_shards(&layout, count);
        settle(&layout);
        assert_int_equal(load_of(&layout, CAKE__HOME), 0);
        assert_in_range(layout.moved, load_of(&layout, count), load_of(&layout, count) + CAKE__BUCKETS % count);
        for (unsigned shard = 1; shard <= count; shard++)
            assert_in_range(load_of(&layout, shard), CAKE__BUCKETS / count, (CAKE__BUCKETS + count - 1) / count);
    }
    cake__plan_free(&layout.plan);
}

static void leaving_shards_are_emptied_and_the_home_group_gets_all_back(void **state)
{
    layout_t layout = {0};
    add_shards(&layout, 6);
    settle(&layout);
    layout.plan.shards[2].is_leaving = layout.plan.shards[5].is_leaving = true;
    settle(&layout);
    for (unsigned shard = 1; shard <= 6; shard++)
        assert_int_equal(load_of(&layout, shard), layout.plan.shards[shard].is_leaving ? 0 : CAKE__BUCKETS / 4);
    layout.plan.wanted_dbs = 0;
    settle(&layout);
    assert_int_equal(load_of(&layout, CAKE__HOME), CAKE__BUCKETS);
    cake__plan_free(&layout.plan);
}

static void uneven_buckets_are_balanced_by_size(void **state)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        layout_t layout = {0};
        const unsigned count = 2 + (unsigned)(seed % 8);
        uint64_t total = 0;
        add_shards(&layout, count);
        settle(&layout);
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
            total += layout.weights.of[bucket] = 1 + (uint32_t)(cake__mix64(seed << 16 | bucket) % (bucket + 1));
        settle(&layout);
        for (unsigned shard = 1; shard <= count; shard++)
            assert_in_range(load_of(&layout, shard), total / count * 95 / 100, total / count * 105 / 100);
        cake__plan_free(&layout.plan);
    }
}

static void a_huge_bucket_gets_a_shard_of_its_own(void **state)
{
    layout_t layout = {0};
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        layout.weights.of[bucket] = bucket == 500 ? 1000000 : 10;
    add_shards(&layout, 3);
    settle(&layout);
    add_shards(&layout, 5);
    settle(&layout);
    for (unsigned shard = 1; shard <= 5; shard++) {
        if (shard == layout.map.owners[500])
            assert_in_range(load_of(&layout, shard), 1000000, 1000150);
        else
            assert_in_range(load_of(&layout, shard), 2400, 2700);
    }
    cake__plan_free(&layout.plan);
}

static void full_shards_receive_nothing_while_a_lighter_shard_is_busy(void **state)
{
    layout_t layout = {0};
    add_shards(&layout, 4);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS * 3 / 4; bucket++)
        layout.map.owners[bucket] = (uint16_t)(1 + bucket % 3);
    layout.busy_shard = 4;
    settle(&layout);
    assert_int_equal(layout.moved, 0);
    layout.busy_shard = 0;
    settle(&layout);
    assert_int_equal(layout.moved, CAKE__BUCKETS / 4);
    cake__plan_free(&layout.plan);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_new_shard_receives_its_share_and_only_the_remainder_moves_too),
        cmocka_unit_test(leaving_shards_are_emptied_and_the_home_group_gets_all_back),
        cmocka_unit_test(uneven_buckets_are_balanced_by_size),
        cmocka_unit_test(a_huge_bucket_gets_a_shard_of_its_own),
        cmocka_unit_test(full_shards_receive_nothing_while_a_lighter_shard_is_busy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
