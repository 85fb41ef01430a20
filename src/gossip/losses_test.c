/* Small clusters in which two or three processes have one node id, with any seeds: each scene is played again for each
 * of its datagrams, without that one. Chance seldom loses the one frame that is never sent again. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "gossip/virtual.h"

#define NODES_MAX  5u
#define SHARED_ID  9u
#define PATIENCE_S 800u /* a member asks one seed in 10 s, by chance, and may draw a refused one again and again */
#define NONE       UINT32_MAX

typedef struct play {
    uint32_t lost[2]; /* numbers of datagrams, or NONE */
    uint32_t sent;
    uint32_t seeds[NODES_MAX];      /* bit n: node n is a seed of this one */
    uint32_t refused_by[NODES_MAX]; /* the last node that this one has told to give way, as a bit */
} play_t;

static bool lose(virtual_t *cluster, uint32_t from, uint32_t to, cake_slice_t frame)
{
    enum { TYPE_AT = 3, CLAIM = 5, FLAGS_AT = 46, STAY = 2 };
    const uint8_t *bytes = frame.data;
    play_t *play = cluster->arg;
    uint32_t number = play->sent++;
    if (bytes[TYPE_AT] == CLAIM && (bytes[FLAGS_AT] & STAY) != 0)
        play->refused_by[from] = 1u << to;
    return number == play->lost[0] || number == play->lost[1];
}

static bool is_rival(const virtual_node_t *node)
{
    return node->who.node_id == SHARED_ID;
}

/* Whether one node has to find the other. A process that has members begins no claim on the word of another one. */
static bool leads_to(virtual_t *cluster, uint32_t from, uint32_t to)
{
    const play_t *play = cluster->arg;
    const virtual_node_t *node = &cluster->nodes[from], *other = &cluster->nodes[to];
    if (node->is_refused || other->is_refused)
        return false;
    cake__gossip_counters_t counters;
    cake__gossip_member_t member;
    cake__gossip_counters(node->gossip, &counters);
    bool is_ignored = is_rival(node) && is_rival(other) && counters.live > 1 && play->refused_by[from] != 1u << to;
    if ((play->seeds[from] >> to & 1) != 0 && !is_ignored)
        return true;
    return cake__gossip_find_member(node->gossip, other->who.node_id, &member) && member.status == CAKE__GOSSIP_ALIVE &&
           cake_addr_equal(&member.addr, &other->addr);
}

/* The nodes that are joined to this one, as bits. Those that only a refused process has joined need never meet. */
static uint32_t part_of(virtual_t *cluster, uint32_t index)
{
    uint32_t part = 1u << index;
    for (uint32_t round = 1; round < cluster->count; round++)
        for (uint32_t i = 0; i < cluster->count; i++)
            for (uint32_t j = 0; j < cluster->count; j++)
                if ((part >> i & 1) != (part >> j & 1) && leads_to(cluster, i, j))
                    part |= 1u << i | 1u << j;
    return part;
}

/* A process is left, and all that are joined to it take it for the holder of the id: so no other one is among them. */
static bool is_decided(virtual_t *cluster)
{
    bool is_one_left = false;
    for (uint32_t i = 0; i < cluster->count; i++) {
        const virtual_node_t *holder = &cluster->nodes[i];
        if (!is_rival(holder) || holder->is_refused)
            continue;
        is_one_left = true;
        uint32_t part = part_of(cluster, i);
        for (uint32_t j = 0; j < cluster->count; j++) {
            cake__gossip_member_t member;
            if ((part >> j & 1) != 0 &&
                (!cake__gossip_find_member(cluster->nodes[j].gossip, SHARED_ID, &member) ||
                 member.status != CAKE__GOSSIP_ALIVE || !cake_addr_equal(&member.addr, &holder->addr)))
                return false;
        }
    }
    return is_one_left;
}

static void start(virtual_t *cluster, uint32_t index)
{
    const play_t *play = cluster->arg;
    cake_addr_t seeds[NODES_MAX];
    cake__gossip_event_t event = {.kind = CAKE__GOSSIP_SEEDS};
    event.seeds.addrs = seeds;
    for (uint32_t i = 0; i < cluster->count; i++)
        if ((play->seeds[index] >> i & 1) != 0)
            seeds[event.seeds.count++] = cluster->nodes[i].addr;
    virtual_start(cluster, index, 0);
    (void)virtual_step(cluster, index, &event);
}

/* Draws who has the id, the generations, the seeds, the times between the starts, and in half of the scenes pauses. */
static void start_scene(virtual_t *cluster, play_t *play, uint64_t scene)
{
    static const uint32_t gaps_ms[] = {0, 0, 1, 300, 1500, 6000};
    uint32_t rivals = 2 + (uint32_t)(scene % 2), count = rivals + (uint32_t)(scene / 2 % 3);
    uint64_t all_run_ns = 0;
    cake__random_t random; /* not that of the cluster, whose draws depend on what is lost */
    cake__random_init(&random, ~scene);
    virtual_init(cluster, count, scene);
    cluster->arg = play;
    cluster->is_datagram_lost = lose;
    cluster->are_all_sought = cake__random_below(&random, 4) == 0;
    for (uint32_t i = 0; i < count; i++) {
        if (cake__random_below(&random, count - i) < rivals) {
            rivals--;
            cluster->nodes[i].who.node_id = SHARED_ID;
            cluster->nodes[i].who.generation = 1000 + 400 * cake__random_below(&random, 3);
        }
        bool has_one = cake__random_below(&random, 2) == 0;
        play->seeds[i] =
            has_one ? 1u << cake__random_below(&random, count) : (uint32_t)cake__random_below(&random, 1u << count);
    }
    for (uint32_t i = 0; i < count; i++) {
        virtual_run(cluster, gaps_ms[cake__random_below(&random, CAKE_COUNT_OF(gaps_ms))] * VIRTUAL_MS);
        start(cluster, i);
        if (scene / 6 % 2 == 0 || cake__random_below(&random, 2) == 0)
            continue;
        uint64_t until_ns = cluster->now_ns + (cake__random_below(&random, 2) == 0 ? 1500 : 7500) * VIRTUAL_MS;
        cluster->nodes[cake__random_below(&random, i + 1)].paused_until_ns = until_ns;
        all_run_ns = cake__max_u64(all_run_ns, until_ns);
    }
    virtual_run(cluster, cake__max_u64(all_run_ns, cluster->now_ns) - cluster->now_ns);
}

/* Returns how many datagrams it took. */
static uint32_t play_without(uint64_t scene, uint32_t first, uint32_t second)
{
    virtual_t cluster;
    play_t play = {.lost = {first, second}};
    start_scene(&cluster, &play, scene);
    uint32_t calm = 0; /* a decision has to last, since claims may still be under way */
    while (calm < 3 && cluster.now_ns < PATIENCE_S * VIRTUAL_SECOND) {
        virtual_run(&cluster, 250 * VIRTUAL_MS);
        calm = is_decided(&cluster) ? calm + 1 : 0;
    }
    virtual_free(&cluster);
    if (calm < 3)
        fail_msg("scene %llu without datagrams %d and %d", (unsigned long long)scene, (int)first, (int)second);
    return play.sent;
}

/* CAKE_GOSSIP_SEEDS runs more. */
static uint64_t scenes(void)
{
    const char *wanted = getenv("CAKE_GOSSIP_SEEDS");
    return wanted != NULL ? strtoull(wanted, NULL, 10) : 96 / CAKE_TEST_PART;
}

static void one_is_left_whichever_datagram_is_lost(void **state)
{
    for (uint64_t scene = 0; scene < scenes(); scene++) {
        uint32_t sent = play_without(scene, NONE, NONE);
        for (uint32_t i = 0; i < sent; i++)
            (void)play_without(scene, i, NONE);
    }
}

/* Only the short scenes. */
static void one_is_left_whichever_two_are_lost(void **state)
{
    enum { SHORT = 40 };
    for (uint64_t scene = 0; scene < scenes(); scene++) {
        uint32_t sent = play_without(scene, NONE, NONE);
        for (uint32_t i = 0; i < sent && sent <= SHORT; i++) {
            uint32_t then_sent = play_without(scene, i, NONE);
            for (uint32_t j = i + 1; j < then_sent; j++)
                (void)play_without(scene, i, j);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_is_left_whichever_datagram_is_lost),
        cmocka_unit_test(one_is_left_whichever_two_are_lost),
    };
    if (getenv("CAKE_GOSSIP_TEST") != NULL) /* one alone */
        cmocka_set_test_filter(getenv("CAKE_GOSSIP_TEST"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
