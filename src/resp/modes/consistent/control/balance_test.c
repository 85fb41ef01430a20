/* Tests of the choice of moves. Each case carries out the moves until the planner is satisfied. */
#include "resp/modes/consistent/control/balance.h"
#include "resp/modes/consistent/shards/sampler.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#define MOVES_MAX  3000u
#define MIB        ((1u << 20) / CAKE__WEIGHT_BYTES)
#define QUEUE_KEYS 10u

typedef struct {
    cake__shard_plan_t plan;
    cake__bucket_map_t map;
    cake__bucket_weights_t weights;
    unsigned busy_shard; /* This shard takes part in no move, unless the number is 0. */
    unsigned moved;      /* The latest call of settle has moved this many buckets. */
    uint64_t max_bytes;
    cake__sampler_t sampler;
    cake__traffic_t *traffic;
    uint64_t draws;
} layout_t;

/* Each member is a number of units per second. */
typedef struct {
    unsigned jobs;   /* These units use all keys of the queue, and the key of a job. */
    unsigned polls;  /* These units use one key of the queue. */
    unsigned random; /* These units use random_keys random buckets, or one if that number is 0. */
    unsigned random_keys;
    unsigned hot; /* So many units use each of the first hot_count buckets. */
    unsigned hot_count;
} clients_t;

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
    cake__balance_t balance = {&layout->plan, &maps, weights, layout->traffic, layout->max_bytes};
    cake__planned_move_t move;
    for (size_t i = 0; i < layout->plan.count; i++)
        balance.may_send[i] = balance.may_receive[i] = i == 0 || i != layout->busy_shard;
    layout->moved = 0;
    for (unsigned moves = 0; cake__balance_choose(&balance, &move) || cake__balance_spread(&balance, &move); moves++) {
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

/* ---- Traffic ----------------------------------------------------------------------------------------------------- */

/* Creates five shards with consecutive ranges of buckets, so the hot buckets all start on the first shard. */
static void open_layout(layout_t *layout)
{
    *layout = (layout_t){.sampler.report.alloc = &cake__libc_alloc};
    add_shards(layout, 5);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        layout->map.owners[bucket] = (uint16_t)(1 + bucket * 5 / CAKE__BUCKETS);
        layout->weights.of[bucket] = 1;
    }
}

static void close_layout(layout_t *layout)
{
    cake__plan_free(&layout->plan);
    cake__buf_free(&layout->sampler.report);
    cake__traffic_free(&layout->traffic);
}

/* Each shard begins with two keys of the queue. */
static unsigned queue_bucket(unsigned key)
{
    return 100 + 100 * key;
}

static unsigned draw(layout_t *layout, unsigned bound)
{
    return (unsigned)(cake__mix64(++layout->draws << 20) % bound);
}

static void run_units(layout_t *layout, unsigned count, cake__footprint_t fixed, unsigned random_keys)
{
    for (size_t i = 0; cake__sampler_find(&layout->sampler, &i, count); i++) {
        cake__footprint_t footprint = fixed;
        for (unsigned key = 0; key < random_keys; key++)
            cake__footprint_add(&footprint, draw(layout, CAKE__BUCKETS));
        cake__sampler_record(&layout->sampler, &footprint);
    }
}

/* Returns how many buckets have moved meanwhile. */
static unsigned run_clients(layout_t *layout, clients_t clients, unsigned seconds)
{
    cake__footprint_t queue = {0};
    unsigned moved = 0;
    for (unsigned key = 0; key < QUEUE_KEYS; key++)
        cake__footprint_add(&queue, queue_bucket(key));
    for (; seconds > 0; seconds--) {
        run_units(layout, clients.jobs, queue, 1);
        for (unsigned key = 0; key < QUEUE_KEYS; key++)
            run_units(layout, clients.polls / QUEUE_KEYS,
                      (cake__footprint_t){.count = 1, .buckets = {queue.buckets[key]}}, 0);
        for (unsigned bucket = 0; bucket < clients.hot_count; bucket++)
            run_units(layout, clients.hot, (cake__footprint_t){.count = 1, .buckets = {(uint16_t)bucket}}, 0);
        run_units(layout, clients.random, (cake__footprint_t){0}, (unsigned)cake__max_u64(clients.random_keys, 1));
        cake__traffic_add(&layout->traffic, &cake__libc_alloc, cake__buf_slice(&layout->sampler.report));
        cake__sampler_restart(&layout->sampler);
        cake__traffic_review(layout->traffic);
        settle(layout);
        moved += layout->moved;
    }
    return moved;
}

static unsigned count_queue_shards(const layout_t *layout)
{
    unsigned shards = 0;
    for (unsigned key = 0; key < QUEUE_KEYS; key++)
        shards |= 1u << layout->map.owners[queue_bucket(key)];
    return (unsigned)__builtin_popcount(shards);
}

static void assert_even_loads(const layout_t *layout)
{
    for (unsigned shard = 1; shard <= 5; shard++)
        assert_in_range(load_of(layout, shard), CAKE__BUCKETS / 5, CAKE__BUCKETS / 5 + 1);
}

static void the_fixed_keys_of_a_queue_gather_and_stay(void **state)
{
    static const clients_t cases[] = {
        {.jobs = 100}, {.jobs = 50000}, {.jobs = 1000, .polls = 20000, .random = 50000}, {.jobs = 500, .polls = 45000}};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        layout_t layout;
        open_layout(&layout);
        assert_in_range(run_clients(&layout, cases[i], 10), 16, 20);
        assert_int_equal(count_queue_shards(&layout), 1);
        assert_even_loads(&layout);
        assert_int_equal(run_clients(&layout, cases[i], 100), 0);
        assert_int_equal(run_clients(&layout, (clients_t){0}, 300), 0);
        assert_null(cake__traffic_usage(layout.traffic, 0));
        close_layout(&layout);
    }
}

static void random_keys_cause_no_moves(void **state)
{
    static const unsigned key_counts[] = {1, 2, 10, CAKE__FOOTPRINT_MAX, 200};
    for (size_t i = 0; i < CAKE_COUNT_OF(key_counts); i++) {
        for (unsigned rate = 30; rate <= 300000; rate *= 10) {
            layout_t layout;
            open_layout(&layout);
            assert_int_equal(run_clients(&layout, (clients_t){.random = rate, .random_keys = key_counts[i]}, 30), 0);
            close_layout(&layout);
        }
    }
}

/* One bucket is used with many others. Each pair has enough samples, but too small a share of that bucket's units. */
static void a_key_binds_none_of_many_partners(void **state)
{
    layout_t layout;
    open_layout(&layout);
    for (unsigned second = 0; second < 30; second++) {
        for (uint16_t account = 1; account <= 40; account++)
            run_units(&layout, 50, (cake__footprint_t){.count = 2, .buckets = {0, (uint16_t)(25 * account)}}, 0);
        (void)run_clients(&layout, (clients_t){0}, 1);
        assert_int_equal(cake__traffic_usage(layout.traffic, 0)->next[0], 0);
    }
    close_layout(&layout);
}

static void bursts_and_rare_units_cause_no_moves(void **state)
{
    layout_t layout;
    open_layout(&layout);
    assert_int_equal(run_clients(&layout, (clients_t){.hot = 20000, .hot_count = 4}, 2), 0);
    assert_int_equal(run_clients(&layout, (clients_t){0}, 200), 0);
    assert_int_equal(run_clients(&layout, (clients_t){.jobs = 5000}, 2), 0);
    assert_int_equal(run_clients(&layout, (clients_t){.polls = 200}, 100), 0);
    assert_int_equal(run_clients(&layout, (clients_t){.jobs = 50, .polls = 10000}, 60), 0);
    assert_int_equal(run_clients(&layout, (clients_t){0}, 200), 0);
    assert_int_equal(run_clients(&layout, (clients_t){.jobs = 4}, 100), 0);
    close_layout(&layout);
}

static void an_idle_group_stays_scattered(void **state)
{
    layout_t layout;
    open_layout(&layout);
    layout.plan.sharded_dbs = 0;
    (void)run_clients(&layout, (clients_t){.jobs = 500}, 10);
    layout.plan.sharded_dbs = 1;
    assert_int_equal(run_clients(&layout, (clients_t){0}, 100), 0);
    assert_true(count_queue_shards(&layout) > 1);
    close_layout(&layout);
}

static void a_unit_with_too_many_keys_binds_no_buckets(void **state)
{
    cake__footprint_t footprint = {0};
    layout_t layout;
    open_layout(&layout);
    for (unsigned key = 0; key <= CAKE__FOOTPRINT_MAX; key++)
        cake__footprint_add(&footprint, 40 * key);
    for (unsigned second = 0; second < 10; second++) {
        run_units(&layout, 100, footprint, 0);
        assert_int_equal(run_clients(&layout, (clients_t){0}, 1), 0);
    }
    close_layout(&layout);
}

static void a_weakened_group_moves_as_a_whole(void **state)
{
    layout_t layout;
    open_layout(&layout);
    (void)run_clients(&layout, (clients_t){.jobs = 500}, 10);
    (void)run_clients(&layout, (clients_t){.jobs = 100, .polls = 29000}, 100);
    for (unsigned leaving = 0; leaving < 3; leaving++) {
        const uint16_t owner = layout.map.owners[queue_bucket(0)];
        layout.plan.shards[owner].is_leaving = true;
        settle(&layout);
        assert_int_equal(load_of(&layout, owner), 0);
        assert_int_equal(count_queue_shards(&layout), 1);
        assert_int_not_equal(cake__traffic_usage(layout.traffic, 0)->next[queue_bucket(0)], 0);
    }
    close_layout(&layout);
}

static void a_new_shard_receives_cold_buckets(void **state)
{
    layout_t layout;
    open_layout(&layout);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        layout.map.owners[bucket] = 1;
    layout.busy_shard = 1;
    (void)run_clients(&layout, (clients_t){.jobs = 100}, 10);
    for (unsigned bucket = 0; bucket < queue_bucket(0); bucket++)
        layout.map.owners[bucket] = 2;
    layout.busy_shard = 0;
    settle(&layout);
    assert_even_loads(&layout);
    for (unsigned key = 0; key < QUEUE_KEYS; key++)
        assert_int_equal(layout.map.owners[queue_bucket(key)], 1);
    close_layout(&layout);
}

static void a_group_gathers_at_its_largest_key_unless_it_is_too_large(void **state)
{
    const clients_t clients = {.jobs = 100};
    layout_t layout;
    open_layout(&layout);
    layout.weights.of[queue_bucket(7)] = 1000 * MIB;
    layout.weights.of[queue_bucket(1)] = 100 * MIB;
    for (unsigned key = 4; key < 6; key++)
        layout.weights.of[queue_bucket(key)] = 50 * MIB;
    settle(&layout);
    const uint16_t owner = layout.map.owners[queue_bucket(7)];
    assert_int_equal(run_clients(&layout, clients, 10), 0);
    layout.weights.of[queue_bucket(1)] = 1;
    (void)run_clients(&layout, clients, 1);
    assert_int_equal(count_queue_shards(&layout), 1);
    assert_int_equal(layout.map.owners[queue_bucket(0)], owner);
    layout.weights.of[queue_bucket(1)] = 100 * MIB;
    assert_int_equal(run_clients(&layout, clients, 1), 0);
    layout.weights.of[queue_bucket(1)] = 1000 * MIB;
    (void)run_clients(&layout, clients, 1);
    assert_int_not_equal(layout.map.owners[queue_bucket(1)], layout.map.owners[queue_bucket(7)]);
    close_layout(&layout);
}

static void full_shards_receive_no_groups_and_no_hot_buckets(void **state)
{
    const clients_t clients = {.jobs = 100, .hot = 2000, .hot_count = 2};
    layout_t layout;
    open_layout(&layout);
    layout.max_bytes = 1u << 30;
    for (unsigned shard = 1; shard <= 5; shard++)
        layout.plan.shards[shard].report.bytes = layout.max_bytes;
    assert_int_equal(run_clients(&layout, clients, 20), 0);
    layout.plan.shards[4].report.bytes = 0;
    (void)run_clients(&layout, clients, 1);
    assert_int_equal(count_queue_shards(&layout), 1);
    assert_int_equal(layout.map.owners[queue_bucket(0)], 4);
    close_layout(&layout);
}

static void hot_buckets_spread_over_the_shards_and_stay(void **state)
{
    for (unsigned count = 5; count <= 200; count *= 6) {
        const clients_t clients = {.hot = 30000 / count, .hot_count = count, .random = 2000};
        unsigned counts[6] = {0};
        layout_t layout;
        open_layout(&layout);
        (void)run_clients(&layout, clients, 40);
        assert_even_loads(&layout);
        for (unsigned bucket = 0; bucket < count; bucket++)
            counts[layout.map.owners[bucket]]++;
        for (unsigned shard = 1; shard <= 5; shard++)
            assert_in_range(counts[shard], 1, count / 5 * 4 / 3);
        assert_int_equal(run_clients(&layout, clients, 200), 0);
        close_layout(&layout);
    }
}

static void a_single_hot_bucket_and_a_calm_shard_cause_no_moves(void **state)
{
    static const clients_t cases[] = {{.hot = 20000, .hot_count = 1},
                                      {.hot = 2000, .hot_count = 1, .random = 2000},
                                      {.hot = 5000, .hot_count = 1, .random = 50000},
                                      {.hot = 300, .hot_count = 4, .random = 50000},
                                      {.hot = 200, .hot_count = 4}};
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        layout_t layout;
        open_layout(&layout);
        assert_int_equal(run_clients(&layout, cases[i], 100), 0);
        close_layout(&layout);
    }
}

/* The shard of the huge bucket is the idlest, but would give every further bucket away again. */
static void hot_buckets_avoid_a_shard_that_cannot_keep_them(void **state)
{
    layout_t layout;
    open_layout(&layout);
    layout.weights.of[300] = 1000 * MIB;
    settle(&layout);
    (void)run_clients(&layout, (clients_t){.hot = 3000, .hot_count = 30}, 40);
    assert_int_equal(run_clients(&layout, (clients_t){.hot = 3000, .hot_count = 30}, 40), 0);
    assert_in_range(load_of(&layout, layout.map.owners[300]), 1000 * MIB, 1000 * MIB + 10);
    close_layout(&layout);
}

static void the_reports_stay_small_and_the_rates_right(void **state)
{
    for (unsigned rate = 1000; rate <= 1000000; rate *= 10) {
        layout_t layout;
        open_layout(&layout);
        (void)run_clients(&layout, (clients_t){.hot = rate, .hot_count = 1}, 80);
        assert_in_range(layout.sampler.report.capacity, 1, 2 * CAKE__SAMPLES_BYTES);
        assert_in_range(cake__traffic_usage(layout.traffic, 0)->rates[0] / CAKE__RATE_SCALE, rate / 10 * 9, rate);
        close_layout(&layout);
    }
}

static void a_chain_of_bonds_forms_groups_of_a_limited_size(void **state)
{
    layout_t layout;
    unsigned size = 1;
    open_layout(&layout);
    for (unsigned second = 0; second < 30; second++) {
        for (uint16_t bucket = 1; bucket < 500; bucket++)
            run_units(&layout, 50, (cake__footprint_t){.count = 2, .buckets = {(uint16_t)(bucket - 1), bucket}}, 0);
        (void)run_clients(&layout, (clients_t){0}, 1);
    }
    for (unsigned bucket = 0; (bucket = cake__traffic_usage(layout.traffic, 0)->next[bucket]) != 0;)
        size++;
    assert_in_range(size, 2, CAKE__GROUP_BUCKETS);
    assert_even_loads(&layout);
    close_layout(&layout);
}

static void malformed_reports_are_ignored(void **state)
{
    static const uint8_t reports[][5] = {{8, CAKE_REDIS_DBS_MAX, 1, 0, 0}, {8, 0, 1, 0, 4}, {8, 0, 2, 0, 0}};
    cake__traffic_t *traffic = NULL;
    for (size_t i = 0; i < CAKE_COUNT_OF(reports); i++)
        cake__traffic_add(&traffic, &cake__libc_alloc, cake__slice(reports[i], sizeof reports[i]));
    assert_null(cake__traffic_usage(traffic, 0));
    cake__traffic_add(&traffic, &cake__libc_alloc, cake__slice((const uint8_t[]){8, 0, 1, 0, 0}, 5));
    assert_non_null(cake__traffic_usage(traffic, 0));
    cake__traffic_free(&traffic);
}

/* Database 0 is in the home group, database 1 is in three shards, and each of them fills 90% of the memory. */
static void swapped_databases_change_places_within_the_memory_limit(void **state)
{
    layout_t layout = {0};
    cake__bucket_map_t returning = {{0}};
    const cake__bucket_maps_t maps = {.dbs = {&layout.map, &returning}};
    cake__bucket_weights_t *weights[CAKE_REDIS_DBS_MAX] = {NULL};
    cake__balance_t balance = {&layout.plan, &maps, weights, .max_bytes = (UINT64_C(380) << 20)};
    cake__planned_move_t move;
    add_shards(&layout, 3);
    layout.plan.memory_share = 3;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        returning.owners[bucket] = (uint16_t)(1 + bucket % 3);
        layout.plan.shards[0].report.bytes += 1u << 20;
        layout.plan.shards[returning.owners[bucket]].report.bytes += 1u << 20;
    }
    for (size_t i = 0; i < layout.plan.count; i++)
        balance.may_send[i] = balance.may_receive[i] = true;
    for (unsigned moves = 0; cake__balance_count_misplaced(&balance) > 0; moves++) {
        assert_true(moves < CAKE__BUCKETS);
        layout.plan.sharded_dbs = moves == 0 ? 1 : 3;
        balance.may_send[0] = moves % 64 < 32; /* The home group can only receive for a while. */
        if (!cake__balance_choose(&balance, &move))
            continue;
        const uint64_t bytes = (uint64_t)cake__bucket_set_count(&move.buckets) << 20;
        layout.plan.shards[move.source].report.bytes -= bytes;
        layout.plan.shards[move.target].report.bytes += bytes;
        assert_in_range(layout.plan.shards[move.target].report.bytes, 1,
                        balance.max_bytes * (move.target == 0 ? 3 : 1));
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            if (cake__bucket_set_has(&move.buckets, bucket))
                maps.dbs[move.db]->owners[bucket] = (uint16_t)move.target;
        }
    }
    assert_int_equal(load_of(&layout, CAKE__HOME), 0);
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
        cmocka_unit_test(the_fixed_keys_of_a_queue_gather_and_stay),
        cmocka_unit_test(random_keys_cause_no_moves),
        cmocka_unit_test(a_key_binds_none_of_many_partners),
        cmocka_unit_test(bursts_and_rare_units_cause_no_moves),
        cmocka_unit_test(an_idle_group_stays_scattered),
        cmocka_unit_test(a_unit_with_too_many_keys_binds_no_buckets),
        cmocka_unit_test(a_weakened_group_moves_as_a_whole),
        cmocka_unit_test(a_new_shard_receives_cold_buckets),
        cmocka_unit_test(a_group_gathers_at_its_largest_key_unless_it_is_too_large),
        cmocka_unit_test(full_shards_receive_no_groups_and_no_hot_buckets),
        cmocka_unit_test(hot_buckets_spread_over_the_shards_and_stay),
        cmocka_unit_test(a_single_hot_bucket_and_a_calm_shard_cause_no_moves),
        cmocka_unit_test(hot_buckets_avoid_a_shard_that_cannot_keep_them),
        cmocka_unit_test(the_reports_stay_small_and_the_rates_right),
        cmocka_unit_test(a_chain_of_bonds_forms_groups_of_a_limited_size),
        cmocka_unit_test(malformed_reports_are_ignored),
        cmocka_unit_test(swapped_databases_change_places_within_the_memory_limit),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
