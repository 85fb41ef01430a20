/* Counters against a plain model: random schedules of runs that add, set, delete, drop the keyspace, hear of each other
 * in any order, and end. What was added counts unless a setting had seen it or a drop has taken it; the latest setting
 * wins. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/encoding/share.h"

#define NODES     3u
#define RUNS_MAX  12u
#define STEPS     60u
#define ADDED_MAX 64u

/* What was added, and whether a setting has seen it. */
typedef struct added {
    uint32_t run;
    uint64_t writes;
    int64_t by;
    cake_hlc_t at, below; /* its time, and the drop that its node knew of */
    cake_hlc_t since;     /* of its share */
    bool is_seen;
} added_t;

typedef struct setting {
    cake_hlc_t at;
    uint32_t run;
    bool exists;
    int64_t to;
} setting_t;

typedef struct node {
    uint32_t run;            /* its present one */
    uint64_t writes;         /* in all counters of the run */
    cake_hlc_t clock, below; /* of the last drop that it has heard of */
    cake__shares_t shares;   /* copies, as far as it knows them */
} node_t;

typedef struct world {
    cake__random_t random;
    node_t nodes[NODES];
    uint32_t runs;
    added_t added[ADDED_MAX];
    size_t added_count;
    setting_t set[STEPS];
    size_t set_count;
} world_t;

#define DROP(below) (&(cake__cutoff_t){.written = (below), .begun = (below)})

/* By way of its record. */
static void take(node_t *node, const cake__share_t *share)
{
    cake__buf_t record;
    cake__share_t *copy, **here = cake__shares_find(&node->shares, share->part.run);
    node->clock = cake__max_u64(node->clock, share->written);
    if (here != NULL && (*here)->part.writes >= share->part.writes)
        return;
    cake__buf_init(&record, &cake__libc_alloc);
    cake__share_write(share, &record);
    assert_int_equal(
        cake__share_parse(&cake__libc_alloc, share->part.run, cake__buf_slice(&record), share->written, &copy), 0);
    cake__buf_free(&record);
    assert_int_equal(cake__shares_put(&cake__libc_alloc, &node->shares, copy), 0);
}

/* As counter.c does it. */
static cake__share_t *own_share(node_t *node)
{
    cake__share_t *share, **own = cake__shares_find(&node->shares, node->run);
    int64_t value;
    (void)cake__shares_value(&node->shares, DROP(node->below), &value);
    if (own != NULL && !cake__share_is_dropped(*own, DROP(node->below))) {
        cake__share_rebase(*own, &node->shares, DROP(node->below));
        return *own;
    }
    uint64_t seen = ++node->writes;
    assert_int_equal(cake__share_begin(&cake__libc_alloc, node->run, ++node->clock, seen, &share), 0);
    assert_int_equal(cake__shares_put(&cake__libc_alloc, &node->shares, share), 0);
    return share;
}

static void add(world_t *world, node_t *node)
{
    int64_t by = (int64_t)cake__random_below(&world->random, 9) - 3, value, now;
    cake__share_t *share = own_share(node);
    (void)cake__shares_value(&node->shares, DROP(node->below), &value);
    assert_int_equal(cake__share_add(share, by, ++node->writes, &value), 0);
    share->written = ++node->clock;
    world->added[world->added_count++] = (added_t){.run = node->run,
                                                   .writes = share->part.writes,
                                                   .by = by,
                                                   .at = share->written,
                                                   .below = node->below,
                                                   .since = share->since};
    assert_int_equal(cake__shares_value(&node->shares, DROP(node->below), &now), 0);
    assert_int_equal(now, value);
}

static void set(world_t *world, node_t *node, bool is_deleted)
{
    cake__share_t *share;
    const cake__setting_t setting = {++node->clock, (int64_t)cake__random_below(&world->random, 100), is_deleted,
                                     ++node->writes};
    for (size_t i = 0; i < world->added_count; i++) {
        cake__share_t **known = cake__shares_find(&node->shares, world->added[i].run);
        world->added[i].is_seen |= known != NULL && (*known)->part.writes >= world->added[i].writes;
    }
    assert_int_equal(cake__share_set(&cake__libc_alloc, node->run, &node->shares, DROP(node->below), &setting, &share),
                     0);
    share->written = ++node->clock;
    take(node, share);
    cake__free(&cake__libc_alloc, share);
    world->set[world->set_count++] = (setting_t){setting.at, node->run, !is_deleted, is_deleted ? 0 : setting.to};
}

/* The store forgets the records that are older than the drop. */
static void bury(node_t *node)
{
    cake__shares_t all = node->shares;
    node->shares = (cake__shares_t){0};
    for (size_t i = 0; i < all.count; i++) {
        if (all.items[i]->written >= node->below)
            take(node, all.items[i]);
    }
    cake__shares_free(&cake__libc_alloc, &all);
}

/* What a node hears of others' records and of a drop comes in any order. */
static void step(world_t *world)
{
    node_t *node = &world->nodes[cake__random_below(&world->random, NODES)];
    node_t *other = &world->nodes[cake__random_below(&world->random, NODES)];
    uint64_t draw = cake__random_below(&world->random, 100);
    if (draw < 45)
        add(world, node);
    else if (draw < 50)
        set(world, node, false);
    else if (draw < 55)
        set(world, node, true);
    else if (draw < 58 && world->runs < RUNS_MAX - 1)
        node->run = ++world->runs;
    else if (draw < 60)
        node->below = ++node->clock + 1;
    else if (draw < 65) {
        node->below = cake__max_u64(node->below, other->below);
        node->clock = cake__max_u64(node->clock, node->below);
    } else if (draw < 68)
        bury(node);
    else if (other->shares.count > 0)
        take(node, other->shares.items[cake__random_below(&world->random, other->shares.count)]);
}

/* Nothing from before the last drop counts, and all that was added where it was known. */
static bool counts(const added_t *added, cake_hlc_t below)
{
    assert_true(added->at >= below || added->since < below);
    assert_true(added->below < below || added->since >= below);
    return !added->is_seen && added->since >= below;
}

static void check(world_t *world)
{
    setting_t last = {0};
    cake_hlc_t below = 0;
    int64_t expected = 0, value;
    bool exists = false;
    for (uint32_t i = 0; i < NODES; i++)
        below = cake__max_u64(below, world->nodes[i].below);
    for (size_t i = 0; i < world->added_count; i++) {
        exists |= counts(&world->added[i], below);
        expected += counts(&world->added[i], below) ? world->added[i].by : 0;
    }
    for (size_t i = 0; i < world->set_count; i++) {
        const setting_t *set = &world->set[i];
        if (set->at >= below && (set->at > last.at || (set->at == last.at && set->run > last.run)))
            last = *set;
    }
    exists |= last.exists;
    for (uint32_t i = 0; i < NODES * NODES; i++) {
        for (size_t k = 0; k < world->nodes[i / NODES].shares.count; k++)
            take(&world->nodes[i % NODES], world->nodes[i / NODES].shares.items[k]);
    }
    for (uint32_t i = 0; i < NODES; i++) {
        int err = cake__shares_value(&world->nodes[i].shares, DROP(below), &value);
        assert_int_equal(err, exists ? 0 : CAKE_ENOTFOUND);
        assert_int_equal(value, exists ? expected + last.to : 0);
    }
}

static void everything_added_counts_unless_a_setting_had_seen_it(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < 20000 / CAKE_TEST_PART; seed++) {
        world_t world = {.runs = NODES - 1};
        cake__random_init(&world.random, seed);
        for (uint32_t i = 0; i < NODES; i++)
            world.nodes[i].run = i;
        for (uint32_t i = 0; i < STEPS; i++)
            step(&world);
        check(&world);
        for (uint32_t i = 0; i < NODES; i++)
            cake__shares_free(&cake__libc_alloc, &world.nodes[i].shares);
    }
}

/* Each node sets the counter in turn. Node 0 receives the next increment of node 1 before the last setting. */
static void an_overwritten_setting_does_not_return_on_a_lagging_node(void **state)
{
    world_t world = {.nodes = {{.run = 0}, {.run = 1}, {.run = 2}}};
    node_t *nodes = world.nodes;
    int64_t value;
    (void)state;
    cake__random_init(&world.random, 1);
    for (uint32_t i = 0; i < NODES; i++) {
        for (uint32_t earlier = 0; earlier < i; earlier++)
            take(&nodes[i], *cake__shares_find(&nodes[earlier].shares, earlier));
        set(&world, &nodes[i], false);
    }
    take(&nodes[1], *cake__shares_find(&nodes[2].shares, 2));
    add(&world, &nodes[1]);
    take(&nodes[0], *cake__shares_find(&nodes[1].shares, 1));
    assert_int_not_equal(world.set[0].to, 0);
    assert_int_equal(cake__shares_value(&nodes[0].shares, DROP(0), &value), 0);
    assert_int_equal(value, world.added[0].by);
    check(&world);
    for (uint32_t i = 0; i < NODES; i++)
        cake__shares_free(&cake__libc_alloc, &nodes[i].shares);
}

static void sums_stay_within_64_bits(void **state)
{
    cake__share_t one = {.part = {1, 1, INT64_MAX - 1}}, two = {.part = {2, 1, 5}};
    cake__share_t *items[] = {&one, &two};
    cake__shares_t shares = {.items = items, .count = 1};
    int64_t value;
    (void)state;
    assert_int_equal(cake__shares_value(&shares, DROP(0), &value), 0);
    assert_int_equal(cake__share_add(&one, 1, 2, &value), 0);
    assert_int_equal(value, INT64_MAX);
    assert_int_equal(cake__share_add(&one, 1, 3, &value), CAKE_ETOOBIG);
    shares.count = 2;
    assert_int_equal(cake__shares_value(&shares, DROP(0), &value), 0); /* of two sides of a split */
    assert_int_equal(value, INT64_MAX);
}

static void damaged_records_are_refused(void **state)
{
    static const uint8_t seen[] = {1, 7, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 1, 3, 0, 0, 0,
                                   0, 0, 0, 0, 1, 5, 0, 0, 0, 0, 0, 0, 0, 7, 1, 0, 0, 0, 0, 0, 0, 0};
    cake__share_t *share;
    (void)state;
    assert_int_equal(cake__share_parse(&cake__libc_alloc, 5, cake__slice(seen, sizeof seen), 0, &share), 0);
    assert_int_equal(share->seen[0].writes, 7);
    cake__free(&cake__libc_alloc, share);
    for (size_t len = 0; len < sizeof seen; len++)
        assert_int_equal(cake__share_parse(&cake__libc_alloc, 5, cake__slice(seen, len), 0, &share), CAKE_EPARSE);
    assert_int_equal(cake__share_parse(&cake__libc_alloc, 5, cake__slice("\2", 1), 0, &share), CAKE_EVERSION);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(everything_added_counts_unless_a_setting_had_seen_it),
        cmocka_unit_test(an_overwritten_setting_does_not_return_on_a_lagging_node),
        cmocka_unit_test(sums_stay_within_64_bits),
        cmocka_unit_test(damaged_records_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
