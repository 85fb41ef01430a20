/* Several processes with one node id: who stays, in virtual time. A seed that fails is printed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <xxhash.h>

#include "base/bytes.h"
#include "gossip/virtual.h"

#define OLD 2u /* the first process with the id; the last node is the second one */

#define CHECK(cluster, condition)                                                                                      \
    do {                                                                                                               \
        if (!(condition)) {                                                                                            \
            print_error("seed %llu at %.3f s: %s\n", (unsigned long long)(cluster)->seed,                              \
                        (double)(cluster)->now_ns / 1e9, #condition);                                                  \
            fail();                                                                                                    \
        }                                                                                                              \
    } while (0)

/* Starts all nodes but the last, and lets them know each other for a while. Every second time they are replicas, which
 * look for each other, also where the second process will be. */
static void settle(virtual_t *cluster, uint32_t count, uint64_t seed)
{
    virtual_init(cluster, count, seed);
    cluster->are_all_sought = seed % 2 == 0;
    for (uint32_t i = 0; i + 1 < count; i++)
        virtual_start(cluster, i, 2);
    virtual_run(cluster, 200 * VIRTUAL_SECOND);
}

/* Runs for a random time. Otherwise the nodes would always be about to try their seeds again when the test goes on. */
static void run_a_while(virtual_t *cluster)
{
    virtual_run(cluster, cake__random_below(&cluster->random, 10 * VIRTUAL_SECOND));
}

static void pause_old(virtual_t *cluster, uint64_t for_ns, bool does_clock_stand)
{
    virtual_node_t *old = &cluster->nodes[OLD];
    old->paused_until_ns = cluster->now_ns + for_ns;
    if (does_clock_stand) /* a suspended machine: nothing of it runs before the pause is over */
        old->zero_ns -= for_ns;
}

static virtual_node_t *start_second(virtual_t *cluster, int64_t generation_shift)
{
    virtual_node_t *old = &cluster->nodes[OLD], *second = &cluster->nodes[cluster->count - 1];
    second->who.node_id = old->who.node_id;
    second->who.generation = old->who.generation + (uint64_t)generation_shift;
    virtual_start(cluster, cluster->count - 1, 2);
    return second;
}

static bool do_all_hold(virtual_t *cluster, const virtual_node_t *holder)
{
    for (uint32_t i = 0; i < cluster->count; i++) {
        cake__gossip_member_t member;
        const virtual_node_t *node = &cluster->nodes[i];
        if (!node->is_up || node->is_refused)
            continue;
        if (!cake__gossip_find_member(node->gossip, holder->who.node_id, &member) ||
            member.status != CAKE__GOSSIP_ALIVE ||
            memcmp(member.who.nonce, holder->who.nonce, sizeof member.who.nonce) != 0)
            return false;
    }
    return true;
}

static void restart(virtual_t *cluster, uint32_t index)
{
    virtual_crash(cluster, index);
    cluster->nodes[index].who.generation += 100;
    virtual_start(cluster, index, 2);
    virtual_run(cluster, 5 * VIRTUAL_SECOND);
}

/* A process was stopped, or its machine suspended, until it was declared dead or even forgotten. Meanwhile a
 * replacement was started elsewhere on an empty disk, perhaps with a lower generation. The replacement, and all other
 * nodes, may have been restarted since. */
static void who_was_replaced_while_away_gives_way(void **state)
{
    for (uint64_t seed = 1; seed <= 80 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        settle(&cluster, 4 + (uint32_t)seed % 6, seed);
        bool does_clock_stand = seed % 2 == 0, is_forgotten = seed % 3 == 0, are_all_new = seed % 8 == 1;
        uint64_t until_second_ns = (is_forgotten ? 1000 : 10) * VIRTUAL_SECOND;
        uint64_t rest_ns = 3 * VIRTUAL_SECOND + cake__random_below(&cluster.random, 60 * VIRTUAL_SECOND);
        if (seed % 5 == 0 || are_all_new)
            rest_ns += 60 * VIRTUAL_SECOND;
        pause_old(&cluster, until_second_ns + rest_ns, does_clock_stand);
        virtual_run(&cluster, until_second_ns);
        virtual_node_t *second = start_second(&cluster, seed % 7 < 3 ? -400 : 400);
        uint64_t began_ns = cluster.now_ns;
        virtual_run(&cluster, 2 * VIRTUAL_SECOND);
        if (seed % 5 == 0)
            restart(&cluster, cluster.count - 1);
        for (uint32_t i = 0; i + 1 < cluster.count && are_all_new; i++)
            if (i != OLD)
                restart(&cluster, i);
        virtual_run(&cluster, began_ns + rest_ns - cluster.now_ns - 1);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        virtual_run(&cluster, 10 * VIRTUAL_SECOND);
        CHECK(&cluster, cluster.nodes[OLD].is_refused);
        CHECK(&cluster, !second->is_refused);
        CHECK(&cluster, do_all_hold(&cluster, second));
        virtual_free(&cluster);
    }
}

/* The old process was cut off alone, or together with others, which have held it alive all the time. */
static void who_was_replaced_while_cut_off_gives_way(void **state)
{
    for (uint64_t seed = 1; seed <= 80 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        settle(&cluster, 6 + (uint32_t)seed % 6, seed);
        for (uint32_t i = OLD; i <= OLD + seed % 3; i++)
            cluster.nodes[i].group = 1;
        virtual_run(&cluster, 20 * VIRTUAL_SECOND);
        const virtual_node_t *second = start_second(&cluster, seed % 7 < 3 ? -400 : 400);
        virtual_run(&cluster, 100 * VIRTUAL_SECOND);
        run_a_while(&cluster);
        for (uint32_t i = 0; i < cluster.count; i++)
            cluster.nodes[i].group = 0;
        virtual_run(&cluster, 20 * VIRTUAL_SECOND);
        CHECK(&cluster, cluster.nodes[OLD].is_refused);
        CHECK(&cluster, !second->is_refused);
        CHECK(&cluster, do_all_hold(&cluster, second));
        virtual_free(&cluster);
    }
}

/* The pause was too short for a death, so the process that was there first stays. */
static void a_second_process_started_in_a_short_pause_is_refused(void **state)
{
    for (uint64_t seed = 1; seed <= 80 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        settle(&cluster, 4 + (uint32_t)seed % 6, seed);
        pause_old(&cluster, cake__random_below(&cluster.random, 4 * VIRTUAL_SECOND), seed % 2 == 0);
        virtual_run(&cluster, cake__random_below(&cluster.random, 4 * VIRTUAL_SECOND));
        const virtual_node_t *second = start_second(&cluster, seed % 3 == 0 ? -400 : 400);
        virtual_run(&cluster, 15 * VIRTUAL_SECOND);
        CHECK(&cluster, second->is_refused);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]));
        virtual_free(&cluster);
    }
}

/* A supervisor starts the second process again and again. Each time it is refused, and the first one loses nothing by
 * that: afterwards it comes through a short pause as ever. */
static void a_second_process_is_refused_however_often_it_is_started(void **state)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        virtual_t cluster;
        settle(&cluster, 6, seed);
        int64_t shift = 100000; /* the time of day, in ms */
        for (int i = 0; i < 40; i++) {
            const virtual_node_t *second = start_second(&cluster, shift += 5000);
            virtual_run(&cluster, 5 * VIRTUAL_SECOND);
            CHECK(&cluster, second->is_refused);
            virtual_crash(&cluster, cluster.count - 1);
        }
        pause_old(&cluster, 2 * VIRTUAL_SECOND, false);
        virtual_run(&cluster, 300 * VIRTUAL_MS);
        (void)start_second(&cluster, shift + 5000);
        virtual_run(&cluster, 15 * VIRTUAL_SECOND);
        virtual_crash(&cluster, cluster.count - 1);
        virtual_run(&cluster, 15 * VIRTUAL_SECOND);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]));
        virtual_free(&cluster);
    }
}

/* Starts the last node as a second process, at the address of this number, with the time of day as its generation. */
static void start_second_at(virtual_t *cluster, uint32_t place)
{
    virtual_node_t *second = &cluster->nodes[cluster->count - 1];
    virtual_crash(cluster, cluster->count - 1);
    second->addr = virtual_addr((cluster->count - 1) * 32 + place);
    second->who.node_id = cluster->nodes[OLD].who.node_id;
    second->who.generation = cluster->now_ns / VIRTUAL_MS;
    virtual_start(cluster, cluster->count - 1, 2);
}

/* A member is dead, so the first process waits for witnesses before it claims its id. A second process has taken that
 * in a short pause, and is killed. Others follow it: elsewhere and in another pause, or in its place. None of them
 * comes to have the id by right because of the time that the first one takes. */
static void who_claims_its_id_is_not_away(void **state)
{
    for (uint64_t seed = 1; seed <= 160 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        virtual_init(&cluster, 5 + (uint32_t)seed % 5, seed);
        cluster.delay_max_ns = (1 + seed % 20) * VIRTUAL_MS;
        cluster.are_all_sought = true; /* the last one is the dead member */
        for (uint32_t i = 0; i + 1 < cluster.count; i++)
            virtual_start(&cluster, i, 2);
        virtual_run(&cluster, 10 * VIRTUAL_SECOND);
        run_a_while(&cluster);
        cluster.are_all_sought = false;
        pause_old(&cluster, 1500 * VIRTUAL_MS, false);
        for (int i = 0; i < (seed % 2 == 0 ? 1 : 6); i++) {
            start_second_at(&cluster, 1);
            virtual_run(&cluster, 1500 * VIRTUAL_MS + cake__random_below(&cluster.random, 3 * VIRTUAL_SECOND));
        }
        if (seed % 2 == 0)
            pause_old(&cluster, 2 * VIRTUAL_SECOND + cake__random_below(&cluster.random, 1500 * VIRTUAL_MS), false);
        start_second_at(&cluster, 2);
        virtual_run(&cluster, 15 * VIRTUAL_SECOND);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        CHECK(&cluster, cluster.nodes[cluster.count - 1].is_refused);
        CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]));
        virtual_free(&cluster);
    }
}

/* A second process has taken the id in a short pause, and is killed. While a third one asks it in vain, the first
 * gets its id back. The third does not take that from it. */
static void who_has_asked_an_ended_process_displaces_no_other(void **state)
{
    for (uint64_t seed = 1; seed <= 20; seed += 2) {
        virtual_t cluster;
        settle(&cluster, 5, seed);
        pause_old(&cluster, 1500 * VIRTUAL_MS, false);
        start_second_at(&cluster, 1);
        virtual_run(&cluster, (1200 + 10 * seed) * VIRTUAL_MS);
        start_second_at(&cluster, 2);
        const virtual_node_t *third = &cluster.nodes[cluster.count - 1];
        for (int ms = 0; ms < 5000; ms++) {
            cake__gossip_member_t member;
            virtual_run(&cluster, VIRTUAL_MS);
            CHECK(&cluster, cake__gossip_find_member(cluster.nodes[0].gossip, third->who.node_id, &member));
            CHECK(&cluster, !cake_addr_equal(&member.addr, &third->addr));
        }
        CHECK(&cluster, third->is_refused);
        CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]));
        virtual_free(&cluster);
    }
}

static bool is_claim(cake_slice_t frame)
{
    enum { TYPE_AT = 3, CLAIM = 5 };
    return ((const uint8_t *)frame.data)[TYPE_AT] == CLAIM;
}

static bool delay_claim(virtual_t *cluster, uint32_t from, uint32_t to, cake_slice_t frame, uint64_t most_s)
{
    if (!is_claim(frame))
        return false;
    virtual_item_t *item = virtual__item(VIRTUAL_DATAGRAM, frame.data, frame.len);
    item->from = cluster->nodes[from].addr;
    virtual__push(cluster, cluster->now_ns + cake__random_below(&cluster->random, most_s * VIRTUAL_SECOND), to, item);
    return true;
}

static bool delay_claims(virtual_t *cluster, uint32_t from, uint32_t to, cake_slice_t frame)
{
    return delay_claim(cluster, from, to, frame, 2);
}

/* A CLAIM comes when its sender no longer waits for the answer. */
static void late_claims_never_end_both(void **state)
{
    for (uint64_t seed = 1; seed <= 80 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        virtual_init(&cluster, 4, seed);
        for (uint32_t i = 0; i + 1 < cluster.count; i++)
            virtual_start(&cluster, i, 2);
        virtual_run(&cluster, 10 * VIRTUAL_SECOND);
        cluster.is_datagram_lost = delay_claims;
        pause_old(&cluster, 1100 * VIRTUAL_MS, false);
        const virtual_node_t *old = &cluster.nodes[OLD], *second = start_second(&cluster, seed % 4 == 0 ? 400 : -400);
        virtual_run(&cluster, 15 * VIRTUAL_SECOND);
        CHECK(&cluster, !old->is_refused || !second->is_refused);
        CHECK(&cluster, old->is_refused || second->is_refused);
        CHECK(&cluster, do_all_hold(&cluster, old->is_refused ? second : old));
        virtual_free(&cluster);
    }
}

/* Two halves were started apart, each with the id in one generation. So both processes are told of the other, and send
 * CLAIMs. Who has answered the first of them does not answer the next otherwise. */
static void claims_that_cross_never_end_both(void **state)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        virtual_t cluster;
        virtual_init(&cluster, 4, seed);
        cluster.is_datagram_lost = delay_claims;
        cluster.nodes[1].group = cluster.nodes[3].group = 1;
        for (uint32_t i = 0; i + 1 < cluster.count; i++)
            virtual_start(&cluster, i, 2);
        virtual_run(&cluster, 3 * VIRTUAL_SECOND);
        const virtual_node_t *old = &cluster.nodes[OLD], *second = start_second(&cluster, 0);
        run_a_while(&cluster);
        cluster.nodes[1].group = cluster.nodes[3].group = 0;
        virtual_run(&cluster, 25 * VIRTUAL_SECOND);
        CHECK(&cluster, old->is_refused != second->is_refused);
        virtual_free(&cluster);
    }
}

/* The two are nearly of one age, so a late CLAIM makes each take itself for the older one. Each says that it stays and
 * raises its generation, and the other asks again. */
static void an_answer_holds_for_later_generations(void **state)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        virtual_t cluster;
        virtual_init(&cluster, 4, seed);
        cluster.is_datagram_lost = delay_claims;
        for (uint32_t i = 0; i + 1 < cluster.count; i++)
            virtual_start(&cluster, i, 2);
        virtual_run(&cluster, 500 * VIRTUAL_MS);
        pause_old(&cluster, 1500 * VIRTUAL_MS, false);
        virtual_node_t *old = &cluster.nodes[OLD], *second = start_second(&cluster, 0);
        virtual_run(&cluster, 1200 * VIRTUAL_MS);
        second->paused_until_ns = cluster.now_ns + 1500 * VIRTUAL_MS;
        virtual_run(&cluster, 15 * VIRTUAL_SECOND);
        CHECK(&cluster, old->is_refused != second->is_refused);
        virtual_free(&cluster);
    }
}

static bool lose_or_delay_claims(virtual_t *cluster, uint32_t from, uint32_t to, cake_slice_t frame)
{
    bool is_lost = cake__random_below(&cluster->random, 4) < cluster->seed % 3;
    return (is_lost && is_claim(frame)) || delay_claim(cluster, from, to, frame, 5);
}

/* Starts processes with the id of OLD, which is one of them. All are paused now and then, also for so long that they
 * count as younger than they were. Their clocks differ, or they are copies with one generation. Every second time they
 * are nearly of one age, and each other's seeds: then they ask each other in a ring. */
static void run_rivals(virtual_t *cluster, uint32_t rivals)
{
    cake__random_t *random = &cluster->random;
    uint64_t generation = cluster->nodes[OLD].who.generation;
    uint32_t started = 1;
    bool is_ring = cluster->seed % 2 == 0;
    for (uint32_t i = 0; i < 3 * rivals || started < rivals; i++) {
        virtual_run(cluster, cake__random_below(random, (is_ring && started < rivals ? 100 : 2000) * VIRTUAL_MS));
        virtual_node_t *node = &cluster->nodes[OLD + cake__random_below(random, started)];
        if (node->paused_until_ns <= cluster->now_ns)
            node->paused_until_ns = cluster->now_ns + cake__random_below(random, (i % 3 == 2 ? 8 : 3) * VIRTUAL_SECOND);
        if (started == rivals)
            continue;
        cluster->nodes[OLD + started].who.node_id = node->who.node_id;
        cluster->nodes[OLD + started].who.generation = generation - 400 + 400 * cake__random_below(random, 3);
        virtual_start(cluster, OLD + started++, is_ring ? cluster->count : 2);
    }
}

/* Of two, three or four. */
static void check_one_is_left(uint64_t seed)
{
    virtual_t cluster;
    uint32_t rivals = 2 + (uint32_t)(seed / 3 % 3), left = 0, holder = OLD;
    virtual_init(&cluster, OLD + rivals, seed);
    cluster.is_datagram_lost = lose_or_delay_claims;
    for (uint32_t i = 0; i <= OLD; i++)
        virtual_start(&cluster, i, 2);
    run_rivals(&cluster, rivals);
    virtual_run(&cluster, 10 * VIRTUAL_SECOND);
    cluster.is_datagram_lost = NULL;
    virtual_run(&cluster, 15 * VIRTUAL_SECOND);
    for (uint32_t i = OLD; i < cluster.count; i++) {
        left += !cluster.nodes[i].is_refused;
        holder = cluster.nodes[i].is_refused ? holder : i;
    }
    CHECK(&cluster, left > 0);
    CHECK(&cluster, left == 1);
    CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[holder]));
    virtual_free(&cluster);
}

/* CAKE_GOSSIP_SEEDS runs more. */
static void one_is_left_in_any_order(void **state)
{
    const char *wanted = getenv("CAKE_GOSSIP_SEEDS");
    uint64_t seeds = wanted != NULL ? strtoull(wanted, NULL, 10) : 900 / CAKE_TEST_PART;
    for (uint64_t seed = 1; seed <= seeds; seed++)
        check_one_is_left(seed);
}

/* Makes the CLAIMs of OLD those of a process of 0.1.0 that has raised its generation as often as it can. */
static bool answer_as_old(virtual_t *cluster, uint32_t from, uint32_t to, cake_slice_t frame)
{
    enum { GENERATION_AT = 22, BORN_AT = 47, CHECK_LEN = 8 };
    if (from != OLD || !is_claim(frame))
        return false;
    virtual_item_t *item = virtual__item(VIRTUAL_DATAGRAM, frame.data, frame.len);
    size_t end = frame.len - CHECK_LEN;
    uint64_t cluster_hash = XXH3_64bits(cluster->cluster_id, strlen(cluster->cluster_id));
    cake__store_le(item->data + GENERATION_AT, 1, 8);
    cake__store_le(item->data + BORN_AT, 1, 8);
    cake__store_le(item->data + end, XXH3_64bits_withSeed(item->data, end, cluster_hash), CHECK_LEN);
    item->from = cluster->nodes[from].addr;
    virtual__push(cluster, cluster->now_ns + VIRTUAL_MS, to, item);
    return true;
}

static void the_answer_of_an_old_holder_is_enough(void **state)
{
    virtual_t cluster;
    settle(&cluster, 4, 1);
    cluster.is_datagram_lost = answer_as_old;
    const virtual_node_t *second = start_second(&cluster, 400);
    virtual_run(&cluster, 5 * VIRTUAL_SECOND);
    CHECK(&cluster, second->is_refused);
    CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]) && !cluster.nodes[OLD].is_refused);
    virtual_free(&cluster);
}

/* More are refused than members remember notices, each at another address. */
static void notices_of_second_processes_end(void **state)
{
    enum { STARTS = 20 };
    for (uint64_t seed = 1; seed <= 5; seed += 2) {
        virtual_t cluster;
        settle(&cluster, 6, seed);
        for (uint32_t i = 1; i <= STARTS; i++) {
            start_second_at(&cluster, i);
            virtual_run(&cluster, seed * 200 * VIRTUAL_MS);
        }
        virtual_run(&cluster, 100 * VIRTUAL_SECOND);
        for (uint32_t i = 0; i + 1 < cluster.count; i++)
            CHECK(&cluster, cluster.nodes[i].duplicates_seen > 0 && cluster.nodes[i].duplicates_seen <= 2 * STARTS);
        virtual_free(&cluster);
    }
}

/* They claim the id in turn, while another member is dead: so the holder first waits for what others may know. */
static void several_second_processes_are_refused_together(void **state)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        enum { MEMBERS = 6 };
        virtual_t cluster;
        uint32_t more = 2 + (uint32_t)seed % 15;
        virtual_init(&cluster, MEMBERS + more, seed);
        cluster.are_all_sought = seed % 2 == 0; /* also where the second processes are: other replicas were there */
        for (uint32_t i = 0; i < MEMBERS; i++)
            virtual_start(&cluster, i, 2);
        virtual_run(&cluster, 100 * VIRTUAL_SECOND);
        virtual_crash(&cluster, MEMBERS - 1);
        virtual_run(&cluster, 60 * VIRTUAL_SECOND);
        for (uint32_t i = MEMBERS; i < cluster.count; i++) {
            cluster.nodes[i].who.node_id = cluster.nodes[OLD].who.node_id;
            cluster.nodes[i].who.generation = 100000 + i;
            virtual_start(&cluster, i, 2);
            virtual_run(&cluster, 50 * VIRTUAL_MS);
        }
        virtual_run(&cluster, 10 * VIRTUAL_SECOND);
        for (uint32_t i = MEMBERS; i < cluster.count; i++)
            CHECK(&cluster, cluster.nodes[i].is_refused);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        virtual_free(&cluster);
    }
}

static void start_with_seed(virtual_t *cluster, uint32_t index, uint32_t seed)
{
    cake__gossip_event_t event = {.kind = CAKE__GOSSIP_SEEDS};
    event.seeds.addrs = &cluster->nodes[seed].addr;
    event.seeds.count = 1;
    if (!cluster->nodes[index].is_up)
        virtual_start(cluster, index, 0);
    (void)virtual_step(cluster, index, &event);
}

static bool lose_refusals(virtual_t *cluster, uint32_t from, uint32_t to, cake_slice_t frame)
{
    enum { FLAGS_AT = 46, STAY = 2, THIRD = 2 };
    return is_claim(frame) && (to == THIRD || (((const uint8_t *)frame.data)[FLAGS_AT] & STAY) != 0);
}

/* Starts a later process with the id of node 0, as the only seed of that. No member can tell it what it misses. */
static void start_as_seed(virtual_t *cluster, uint32_t index)
{
    start_with_seed(cluster, 0, index);
    virtual_run(cluster, 10 * VIRTUAL_SECOND);
    cluster->nodes[index].who.node_id = cluster->nodes[0].who.node_id;
    cluster->nodes[index].who.generation = UINT64_C(100000) * index;
    cluster->is_datagram_lost = lose_refusals;
    virtual_start(cluster, index, 0);
    virtual_run(cluster, 5 * VIRTUAL_SECOND);
    CHECK(cluster, !cluster->nodes[index].is_refused);
}

static void a_seed_that_misses_its_refusal_is_told_again(void **state)
{
    virtual_t cluster;
    virtual_init(&cluster, 2, 1);
    start_as_seed(&cluster, 1);
    cluster.is_datagram_lost = NULL;
    virtual_run(&cluster, 60 * VIRTUAL_SECOND);
    CHECK(&cluster, cluster.nodes[1].is_refused && !cluster.nodes[0].is_refused);
    virtual_free(&cluster);
}

/* The first process gets a member before its refusal is heard. That one does not know the seed, which the second time
 * raises its generation meanwhile, to refuse a third process. */
static void a_seed_is_told_again_by_who_has_members_now(void **state)
{
    for (uint32_t count = 3; count <= 4; count++) {
        virtual_t cluster;
        virtual_init(&cluster, count, count);
        start_as_seed(&cluster, 1);
        start_with_seed(&cluster, 2, 0);
        virtual_run(&cluster, VIRTUAL_SECOND);
        if (count == 4) {
            cluster.nodes[3].who.node_id = cluster.nodes[0].who.node_id;
            cluster.nodes[3].who.generation = 300000;
            start_with_seed(&cluster, 3, 1);
            virtual_run(&cluster, VIRTUAL_SECOND);
        }
        cluster.is_datagram_lost = NULL;
        virtual_run(&cluster, 60 * VIRTUAL_SECOND);
        CHECK(&cluster, cluster.nodes[1].is_refused && !cluster.nodes[0].is_refused);
        virtual_free(&cluster);
    }
}

/* After a refusal that is never heard, a process asks a third one in vain. Now its JOINs name this one, so that members
 * would not let it in. */
static void who_was_refused_in_vain_is_asked_again(void **state)
{
    virtual_t cluster;
    virtual_init(&cluster, 3, 1);
    start_as_seed(&cluster, 1);
    start_as_seed(&cluster, 2);
    virtual_crash(&cluster, 2);
    virtual_run(&cluster, 5 * VIRTUAL_SECOND);
    start_with_seed(&cluster, 0, 1);
    virtual_run(&cluster, 5 * VIRTUAL_SECOND);
    CHECK(&cluster, cluster.nodes[1].is_refused && !cluster.nodes[0].is_refused);
    virtual_free(&cluster);
}

/* The first process is cut off alone, and replaced. It refuses a third one, and so gets the highest generation.
 * That gives it no right to the place of the second. */
static void who_has_refused_one_process_displaces_no_other(void **state)
{
    for (uint64_t seed = 1; seed <= 40 / CAKE_TEST_PART; seed++) {
        enum { THIRD = 5 };
        virtual_t cluster;
        virtual_init(&cluster, THIRD + 2, seed);
        for (uint32_t i = 0; i < THIRD; i++)
            virtual_start(&cluster, i, 2);
        virtual_run(&cluster, 20 * VIRTUAL_SECOND);
        virtual_node_t *old = &cluster.nodes[OLD], *third = &cluster.nodes[THIRD];
        old->group = third->group = 1;
        virtual_run(&cluster, 30 * VIRTUAL_SECOND);
        const virtual_node_t *second = start_second(&cluster, 400);
        run_a_while(&cluster);
        virtual_run(&cluster, 10 * VIRTUAL_SECOND);
        third->who.node_id = old->who.node_id;
        third->who.generation = 100000;
        start_with_seed(&cluster, THIRD, OLD);
        virtual_run(&cluster, 5 * VIRTUAL_SECOND);
        CHECK(&cluster, third->is_refused);
        old->group = 0;
        virtual_run(&cluster, 20 * VIRTUAL_SECOND);
        CHECK(&cluster, old->is_refused && !second->is_refused);
        CHECK(&cluster, do_all_hold(&cluster, second));
        virtual_free(&cluster);
    }
}

/* A member that was cut off alone holds the others dead, and takes a second process for a replacement. But it was away
 * itself. So who was with the others stays, also if that member is the first that the second process meets. */
static void who_was_not_cut_off_stays(void **state)
{
    for (uint64_t seed = 1; seed <= 80 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        settle(&cluster, 5 + (uint32_t)seed % 6, seed);
        cluster.nodes[0].group = 1;
        virtual_run(&cluster, 20 * VIRTUAL_SECOND + cake__random_below(&cluster.random, 100 * VIRTUAL_SECOND));
        cluster.nodes[0].group = 0;
        virtual_node_t *second = &cluster.nodes[cluster.count - 1];
        second->who.node_id = cluster.nodes[OLD].who.node_id;
        second->who.generation = 100000;
        start_with_seed(&cluster, cluster.count - 1, 0);
        virtual_run(&cluster, 20 * VIRTUAL_SECOND);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        CHECK(&cluster, second->is_refused);
        CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]));
        virtual_free(&cluster);
    }
}

/* The same, but the second process ends while the first one still waits for witnesses, and a third one follows it. */
static void who_was_not_cut_off_stays_while_others_come_and_go(void **state)
{
    for (uint64_t seed = 1; seed <= 40 / CAKE_TEST_PART; seed++) {
        virtual_t cluster;
        settle(&cluster, 8, seed);
        virtual_crash(&cluster, 6);
        cluster.nodes[0].group = 1;
        virtual_run(&cluster, 30 * VIRTUAL_SECOND);
        cluster.nodes[0].group = 0;
        for (uint32_t i = 7; i >= 6; i--) {
            cluster.nodes[i].who.node_id = cluster.nodes[OLD].who.node_id;
            cluster.nodes[i].who.generation = UINT64_C(100000) * (8 - i);
        }
        start_with_seed(&cluster, 7, 0);
        virtual_run(&cluster, cake__random_below(&cluster.random, 3 * VIRTUAL_SECOND));
        virtual_crash(&cluster, 7);
        start_with_seed(&cluster, 6, 0);
        virtual_run(&cluster, 30 * VIRTUAL_SECOND);
        CHECK(&cluster, !cluster.nodes[OLD].is_refused);
        CHECK(&cluster, do_all_hold(&cluster, &cluster.nodes[OLD]));
        virtual_free(&cluster);
    }
}

/* Most others have died before. So who is left holds most members dead, but was with the second process. */
static void who_was_replaced_gives_way_also_if_few_are_left(void **state)
{
    for (uint64_t seed = 1; seed <= 40; seed++) {
        virtual_t cluster;
        settle(&cluster, 6, seed);
        virtual_crash(&cluster, 3);
        virtual_crash(&cluster, 4);
        virtual_run(&cluster, 60 * VIRTUAL_SECOND);
        cluster.nodes[OLD].group = 1;
        virtual_run(&cluster, 30 * VIRTUAL_SECOND);
        const virtual_node_t *second = start_second(&cluster, 400);
        virtual_run(&cluster, 100 * VIRTUAL_SECOND);
        run_a_while(&cluster);
        cluster.nodes[OLD].group = 0;
        virtual_run(&cluster, 30 * VIRTUAL_SECOND);
        CHECK(&cluster, cluster.nodes[OLD].is_refused);
        CHECK(&cluster, !second->is_refused);
        virtual_free(&cluster);
    }
}

/* Two clusters have the same node ids, as after copying a configuration. They meet because a node of the later one is
 * given a seed of the first. No node of the first cluster may give way, whatever those of the later one say about ids
 * that they have known for long. */
static void a_later_cluster_that_is_met_ends_nobody(void **state)
{
    for (uint64_t seed = 1; seed <= 80 / CAKE_TEST_PART; seed++) {
        enum { FIRST = 4, ALL = 8 };
        virtual_t cluster;
        virtual_init(&cluster, ALL, seed);
        for (uint32_t i = 0; i < FIRST; i++)
            start_with_seed(&cluster, i, i == 0 ? 1 : 0);
        virtual_run(&cluster, 100 * VIRTUAL_SECOND);
        for (uint32_t i = FIRST; i < ALL; i++) {
            cluster.nodes[i].who.node_id = (uint16_t)(i == ALL - 1 ? i + 1 : i - FIRST + 1);
            cluster.nodes[i].who.generation += 5000;
            start_with_seed(&cluster, i, i == FIRST ? FIRST + 1 : FIRST);
        }
        virtual_run(&cluster, 50 * VIRTUAL_SECOND);
        run_a_while(&cluster);
        start_with_seed(&cluster, ALL - 1 - (uint32_t)seed % 4, (uint32_t)seed % FIRST);
        virtual_run(&cluster, 60 * VIRTUAL_SECOND);
        for (uint32_t i = 0; i < FIRST; i++)
            CHECK(&cluster, !cluster.nodes[i].is_refused);
        virtual_free(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_was_replaced_while_away_gives_way),
        cmocka_unit_test(who_was_replaced_while_cut_off_gives_way),
        cmocka_unit_test(a_second_process_started_in_a_short_pause_is_refused),
        cmocka_unit_test(a_second_process_is_refused_however_often_it_is_started),
        cmocka_unit_test(who_claims_its_id_is_not_away),
        cmocka_unit_test(who_has_asked_an_ended_process_displaces_no_other),
        cmocka_unit_test(late_claims_never_end_both),
        cmocka_unit_test(claims_that_cross_never_end_both),
        cmocka_unit_test(an_answer_holds_for_later_generations),
        cmocka_unit_test(one_is_left_in_any_order),
        cmocka_unit_test(who_was_refused_in_vain_is_asked_again),
        cmocka_unit_test(the_answer_of_an_old_holder_is_enough),
        cmocka_unit_test(notices_of_second_processes_end),
        cmocka_unit_test(several_second_processes_are_refused_together),
        cmocka_unit_test(a_seed_that_misses_its_refusal_is_told_again),
        cmocka_unit_test(a_seed_is_told_again_by_who_has_members_now),
        cmocka_unit_test(who_has_refused_one_process_displaces_no_other),
        cmocka_unit_test(who_was_not_cut_off_stays),
        cmocka_unit_test(who_was_not_cut_off_stays_while_others_come_and_go),
        cmocka_unit_test(who_was_replaced_gives_way_also_if_few_are_left),
        cmocka_unit_test(a_later_cluster_that_is_met_ends_nobody),
    };
    if (getenv("CAKE_GOSSIP_TEST") != NULL) /* one alone */
        cmocka_set_test_filter(getenv("CAKE_GOSSIP_TEST"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
