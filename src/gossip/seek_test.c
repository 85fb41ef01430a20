/* Nodes that have to be found are found, by everybody and however long they were away; and what is told of them stays
 * until they are. In virtual time; a seed that fails is printed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "gossip/virtual.h"

#define MINUTE (60 * VIRTUAL_SECOND)

#define CHECK(cluster, condition)                                                                                      \
    do {                                                                                                               \
        if (!(condition)) {                                                                                            \
            print_error("seed %llu at %.3f s: %s\n", (unsigned long long)(cluster)->seed,                              \
                        (double)(cluster)->now_ns / 1e9, #condition);                                                  \
            fail();                                                                                                    \
        }                                                                                                              \
    } while (0)

/* As the store does it for the replicas that it knows. */
static void seek_others(virtual_t *cluster, uint32_t index)
{
    const cake__gossip_event_t tick = {.kind = CAKE__GOSSIP_TICK};
    for (uint32_t i = 0; i < cluster->count; i++) {
        const virtual_node_t *other = &cluster->nodes[i];
        if (i != index)
            assert_int_equal(cake__gossip_seek(cluster->nodes[index].gossip, other->who.node_id, other->data_center,
                                               &other->addr, 1),
                             0);
    }
    (void)virtual_step(cluster, index, &tick);
}

static void settle(virtual_t *cluster, uint32_t count, uint32_t seeds, uint64_t seed)
{
    virtual_init(cluster, count, seed);
    virtual_start_all(cluster, seeds);
    CHECK(cluster, virtual_until(cluster, virtual_all_see_all, 5 * VIRTUAL_SECOND));
    for (uint32_t i = 0; i < count; i++)
        seek_others(cluster, i);
    virtual_run(cluster, 5 * VIRTUAL_SECOND);
}

static void restart(virtual_t *cluster, uint32_t index, uint32_t seeds)
{
    cluster->nodes[index].who.generation += 100;
    virtual_start(cluster, index, seeds);
}

/* Five nodes with two seeds; the power fails, and any three come back. */
static void any_that_return_find_each_other(void **state)
{
    uint64_t worst_ns = 0;
    for (uint32_t set = 0; set < 32; set++) {
        virtual_t cluster;
        if (__builtin_popcount(set) != 3)
            continue;
        settle(&cluster, 5, 2, set);
        for (uint32_t i = 0; i < 5; i++)
            virtual_crash(&cluster, i);
        for (uint32_t i = 0; i < 5; i++) {
            if ((set >> i & 1) == 0)
                continue;
            virtual_run(&cluster, cake__random_below(&cluster.random, VIRTUAL_SECOND));
            restart(&cluster, i, 2);
            seek_others(&cluster, i);
        }
        uint64_t start_ns = cluster.now_ns;
        CHECK(&cluster, virtual_until(&cluster, virtual_all_see_all, 1500 * VIRTUAL_MS));
        worst_ns = cake__max_u64(worst_ns, cluster.now_ns - start_ns);
        virtual_free(&cluster);
    }
    print_message("three of five without seeds see each other in %.0f ms at worst\n", (double)worst_ns / 1e6);
}

/* The seeds are gone for good. */
static void halves_find_each_other_after_any_time(void **state)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        virtual_t cluster;
        uint32_t count = 5 + (uint32_t)seed % 5;
        settle(&cluster, count, 1, seed);
        virtual_crash(&cluster, 0);
        for (uint32_t i = 1; i < count; i++)
            cluster.nodes[i].group = i % 2;
        virtual_run(&cluster, seed % 2 == 0 ? 100 * MINUTE : 16 * MINUTE);
        for (uint32_t i = 1; i < count; i++)
            cluster.nodes[i].group = 0;
        CHECK(&cluster, virtual_until(&cluster, virtual_all_see_all, 3 * VIRTUAL_SECOND));
        virtual_free(&cluster);
    }
}

/* One node is cut off for longer than a death is told of. Another one leaves meanwhile, which is told of for longer. */
static void a_goodbye_renews_an_old_death(void **state)
{
    virtual_t cluster;
    const cake__gossip_event_t leave = {.kind = CAKE__GOSSIP_LEAVE};
    settle(&cluster, 4, 1, 1);
    cluster.nodes[3].group = 1;
    virtual_run(&cluster, 16 * MINUTE);
    (void)virtual_step(&cluster, 2, &leave);
    virtual_run(&cluster, 3 * VIRTUAL_SECOND);
    virtual_crash(&cluster, 2);
    cluster.nodes[3].group = 0;
    virtual_run(&cluster, MINUTE);
    CHECK(&cluster, virtual_status(&cluster, 3, 2) == CAKE__GOSSIP_LEFT);
    CHECK(&cluster, virtual_all_equal(&cluster));
    virtual_free(&cluster);
}

static bool is_first_known(virtual_t *cluster)
{
    for (uint32_t i = 1; i < cluster->count; i++)
        if (virtual_status(cluster, i, 0) != CAKE__GOSSIP_ALIVE)
            return false;
    return true;
}

/* A seed has lost its disk, knows nobody and asks nobody. It had crashed, or left. */
static void who_runs_meets_who_returns(void **state)
{
    uint64_t worst_ns = 0;
    for (uint64_t seed = 1; seed <= 12; seed++) {
        virtual_t cluster;
        settle(&cluster, seed % 6 == 0 ? 40 : 5, 1, seed);
        cake__gossip_event_t leave = {.kind = CAKE__GOSSIP_LEAVE};
        if (seed % 2 == 0)
            (void)virtual_step(&cluster, 0, &leave);
        virtual_run(&cluster, 3 * VIRTUAL_SECOND);
        virtual_crash(&cluster, 0);
        virtual_run(&cluster, seed % 3 * 35 * MINUTE + cake__random_below(&cluster.random, MINUTE));
        restart(&cluster, 0, 0);
        uint64_t start_ns = cluster.now_ns;
        CHECK(&cluster, virtual_until(&cluster, is_first_known, 3 * VIRTUAL_SECOND));
        CHECK(&cluster, cluster.count > 5 || cluster.now_ns - start_ns < 700 * VIRTUAL_MS);
        worst_ns = cake__max_u64(worst_ns, cluster.now_ns - start_ns);
        virtual_free(&cluster);
    }
    print_message("who returns without seeds is known to all in %.0f ms at worst\n", (double)worst_ns / 1e6);
}

static bool has_first_joined(virtual_t *cluster)
{
    return virtual_status(cluster, 0, 1) == CAKE__GOSSIP_ALIVE;
}

/* The nodes have no stores and therefore no contacts, and they have forgotten the seed. */
static void a_missing_seed_is_contacted_every_300_ms(void **state)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        virtual_t cluster;
        virtual_init(&cluster, 3, seed);
        virtual_start_all(&cluster, 1);
        CHECK(&cluster, virtual_until(&cluster, virtual_all_see_all, 5 * VIRTUAL_SECOND));
        virtual_crash(&cluster, 0);
        virtual_run(&cluster, 20 * MINUTE + cake__random_below(&cluster.random, MINUTE));
        restart(&cluster, 0, 0);
        CHECK(&cluster, virtual_until(&cluster, has_first_joined, 350 * VIRTUAL_MS));
        virtual_free(&cluster);
    }
}

/* Looking for others takes little, also when most are away for good. */
static void seeking_costs_little(void **state)
{
    virtual_t cluster;
    settle(&cluster, 60, 1, 1);
    for (uint32_t i = 20; i < 60; i++)
        virtual_crash(&cluster, i);
    virtual_run(&cluster, 20 * MINUTE);
    uint64_t before = cluster.nodes[0].bytes_out;
    virtual_run(&cluster, MINUTE);
    uint64_t with = cluster.nodes[0].bytes_out - before;
    for (uint32_t i = 0; i < 20; i++)
        for (uint32_t j = 20; j < 60; j++)
            assert_int_equal(cake__gossip_seek(cluster.nodes[i].gossip, (uint16_t)(j + 1), "", NULL, 0), 0);
    before = cluster.nodes[0].bytes_out;
    virtual_run(&cluster, MINUTE);
    uint64_t without = cluster.nodes[0].bytes_out - before;
    print_message("40 of 60 nodes are sought: %.0f B/s instead of %.0f\n", (double)with / 60, (double)without / 60);
    CHECK(&cluster, with < without + 60 * 3000);
    virtual_free(&cluster);
}

static cake__gossip_counters_t counters_of(virtual_t *cluster, uint32_t index)
{
    cake__gossip_counters_t counters;
    cake__gossip_counters(cluster->nodes[index].gossip, &counters);
    return counters;
}

/* One node is cut off, perhaps restarted meanwhile. Its figures say so until it is back, or until the others are no
 * longer sought. */
static void figures_stay_until_their_cause_is_gone(void **state)
{
    static const uint32_t counts[] = {2, 3, 5, 12};
    for (uint64_t seed = 1; seed <= 12; seed++) {
        virtual_t cluster;
        uint32_t count = counts[seed % CAKE_COUNT_OF(counts)], last = count - 1;
        settle(&cluster, count, 1, seed);
        CHECK(&cluster, !cluster.nodes[last].is_isolated && counters_of(&cluster, last).dead == 0);
        cluster.nodes[last].group = 1;
        virtual_run(&cluster, 5 * VIRTUAL_SECOND);
        if (seed % 3 == 0) {
            virtual_crash(&cluster, last);
            restart(&cluster, last, 1);
            seek_others(&cluster, last);
            virtual_run(&cluster, 6 * VIRTUAL_SECOND);
        }
        for (int i = 0; i < 500; i++) {
            CHECK(&cluster, cluster.nodes[last].is_isolated);
            CHECK(&cluster, count == 2 || !cluster.nodes[0].is_isolated);
            CHECK(&cluster, i < 60 || counters_of(&cluster, last).dead == count - 1);
            CHECK(&cluster, i < 60 || counters_of(&cluster, 0).dead == 1);
            virtual_run(&cluster, 2 * VIRTUAL_SECOND);
        }
        if (seed % 2 == 0) {
            cluster.nodes[last].group = 0;
            CHECK(&cluster, virtual_until(&cluster, virtual_all_see_all, 3 * VIRTUAL_SECOND));
            virtual_run(&cluster, 2 * VIRTUAL_SECOND);
        } else {
            for (uint32_t i = 0; i < last; i++)
                assert_int_equal(cake__gossip_seek(cluster.nodes[last].gossip, (uint16_t)(i + 1), "", NULL, 0), 0);
            virtual_run(&cluster, VIRTUAL_SECOND);
        }
        CHECK(&cluster, !cluster.nodes[last].is_isolated && counters_of(&cluster, last).dead == 0);
        virtual_free(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_that_return_find_each_other),
        cmocka_unit_test(halves_find_each_other_after_any_time),
        cmocka_unit_test(a_goodbye_renews_an_old_death),
        cmocka_unit_test(who_runs_meets_who_returns),
        cmocka_unit_test(a_missing_seed_is_contacted_every_300_ms),
        cmocka_unit_test(seeking_costs_little),
        cmocka_unit_test(figures_stay_until_their_cause_is_gone),
    };
    if (getenv("CAKE_GOSSIP_TEST") != NULL) /* one alone */
        cmocka_set_test_filter(getenv("CAKE_GOSSIP_TEST"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
