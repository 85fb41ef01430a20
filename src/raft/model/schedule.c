/* raft-schedule runs random schedules, and heals the cluster after each schedule.
 *
 *   CAKE_RAFT_SEEDS=N   Runs the seeds from 1 to N.
 *   CAKE_RAFT_SEED=N    Runs one seed and prints its events.
 *
 * ctest: no-tsan: it has one thread */
#include "raft/model/cluster.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/random.h"

#define DEFAULT_SEEDS (200u / CAKE_TEST_PART)
#define ACTIONS       5000u

typedef enum raft_fault {
    LOSE_PACKET,
    DUPLICATE_PACKET,
    PARTITION,
    CRASH,
    CRASH_AFTER_SYNC,
    STALL_DISKS,
    FAIL_CHUNK,
    FAIL_ALLOCATION,
    SUSPECT_LEADER,
    MISJUDGE_QUORUM,
    FAULT_KINDS
} raft_fault_t;

static cake__random_t generator;
static unsigned separated; /* Packets between these nodes and the other nodes are delayed. */

static unsigned draw(uint64_t bound)
{
    return (unsigned)cake__random_below(&generator, bound);
}

static unsigned draw_node(void)
{
    return 1u << draw(NODES);
}

/* Each node is in the set with a probability of one quarter. */
static unsigned draw_few_nodes(void)
{
    const unsigned half = draw(ALL + 1);
    return half & draw(ALL + 1);
}

static void inject_fault(raft_fault_t fault, unsigned name)
{
    switch (fault) {
    case LOSE_PACKET:
        while (cluster.packet_count > 0 && draw(4) != 0)
            (void)network_take(draw(cluster.packet_count));
        break;
    case DUPLICATE_PACKET:
        if (cluster.packet_count > 0)
            network_deliver(cluster.packets[draw(cluster.packet_count)]);
        break;
    case PARTITION:
        separated = draw_few_nodes();
        break;
    case CRASH_AFTER_SYNC:
        node_of(name)->disk.synced = node_of(name)->disk.wal.len;
        node_restart(name);
        break;
    case CRASH:
        node_restart(name);
        break;
    case STALL_DISKS:
        cluster.stalled = draw_few_nodes();
        break;
    case FAIL_CHUNK:
        node_finish_chunk(name, false);
        break;
    case FAIL_ALLOCATION:
        cluster.failing_allocation = 1 + draw(3);
        break;
    case SUSPECT_LEADER:
        FOR_EACH_NODE(other, draw(ALL + 1))
        {
            node_time_out(other);
        }
        break;
    default:
        STEP(name, CHECK_QUORUM, .reachable = (cake__raft_set_t)draw(ALL + 1));
    }
}

static void remove_learners(unsigned name)
{
    cake__raft_config_t config = raft_of(name)->config;
    cake__raft_config_remove(&config, (cake__raft_set_t)~cake__raft_config_voters(&config));
    STEP(name, RECONFIGURE, .config = &config);
}

static void act_as_leader(unsigned name, bool changes_members)
{
    const unsigned choice = draw(changes_members ? 44 : 32);
    if (choice < 10)
        STEP(name, RETRY);
    else if (choice < 14)
        node_read(name);
    else if (choice < 16)
        STEP(name, RECONNECT, .member = raft_of(draw_node())->self);
    else if (choice < 22)
        STEP(name, TRANSFER, .member = choice == 16 ? raft_of(draw_node())->self : 0);
    else if (choice < 32)
        node_propose(name);
    else if (choice < 40)
        node_add_learner(name, draw_node());
    else if (choice < 43)
        node_set_voters(name, ALL & ~draw_few_nodes());
    else
        remove_learners(name);
}

static void deliver_any_packet(void)
{
    const size_t start = draw(cluster.packet_count);
    for (size_t i = 0; i < cluster.packet_count; i++) {
        const size_t at = (start + i) % cluster.packet_count;
        if (!(cluster.packets[at].from & separated) == !(cluster.packets[at].to & separated)) {
            network_deliver(network_take(at));
            return;
        }
    }
}

static bool reaches_leader(unsigned name)
{
    const unsigned leader = name_of(raft_of(name)->leader);
    return leader != 0 && is_leader(leader) && !(leader & separated) == !(name & separated);
}

static void act_normally(unsigned name, bool changes_members)
{
    const unsigned choice = draw(100);
    if (choice < 30) {
        deliver_any_packet();
    } else if (choice < 65) {
        node_finish_write(name);
        node_start_write(name, draw(4) == 0 ? draw(2) : INDEX_LIMIT);
    } else if (choice < 75) {
        node_finish_chunk(name, true);
    } else if (choice < 78) {
        node_snapshot_at(name, node_of(name)->applied - draw(3));
    } else if (choice < 81) {
        STEP(name, FLUSH, .reachable = (cake__raft_set_t)~draw_few_nodes());
    } else if (is_leader(name)) {
        act_as_leader(name, changes_members);
    } else if (choice < 86 && !reaches_leader(name)) {
        node_time_out(name);
    }
}

/* The rest of the history is reserved for healing. */
static bool has_room(void)
{
    uint64_t used = cluster.counts.leaders;
    FOR_EACH_NODE(name, cluster.up)
    {
        used = cake__max_u64(used, raft_of(name)->log.last);
    }
    return used < INDEX_LIMIT * 3 / 4;
}

/* Each seed enables a different subset of the faults, because some faults hide the effects of other faults. */
static void run_schedule(uint64_t seed)
{
    static const unsigned groups[] = {A, A | B, A | B | C, A | B | C, A | B | C, A | B | C | D, ALL, ALL};
    (void)snprintf(run_name, sizeof run_name, "seed %" PRIu64, seed);
    cake__random_init(&generator, seed);
    cluster_start(groups[draw(CAKE_COUNT_OF(groups))]);
    separated = 0;
    const unsigned faults = draw(1u << FAULT_KINDS), fault_period = 4u << draw(4);
    const bool changes_members = draw(3) != 0;
    for (unsigned i = 0; i < ACTIONS && has_room(); i++) {
        const unsigned name = draw_node(), fault = draw((uint64_t)FAULT_KINDS * fault_period);
        cluster.is_batching = draw(8) == 0;
        if (fault < FAULT_KINDS && (faults >> fault & 1))
            inject_fault((raft_fault_t)fault, name);
        else
            act_normally(name, changes_members);
    }
    cluster.is_batching = false;
    FOR_EACH_NODE(name, cluster.up)
    {
        STEP(name, FLUSH, .reachable = UINT8_MAX);
    }
    cluster_heal();
    cluster_free();
}

int main(void)
{
    const char *seed = getenv("CAKE_RAFT_SEED"), *seeds = getenv("CAKE_RAFT_SEEDS");
    const uint64_t count = seeds != NULL ? strtoull(seeds, NULL, 10) : DEFAULT_SEEDS;
    struct {
        const char *name;
        const uint64_t *count;
        uint64_t sum;
    } totals[] = {
        {"events", &cluster.counts.events},
        {"leaders", &cluster.counts.leaders},
        {"committed entries", &cluster.counts.committed},
        {"committed configurations", &cluster.counts.configs},
        {"reads", &cluster.counts.reads},
        {"installed snapshots", &cluster.counts.installs},
        {"crashes", &cluster.counts.crashes},
        {"failed allocations", &cluster.counts.failed_allocations},
    };
    if (seed != NULL) {
        is_traced = true;
        run_schedule(strtoull(seed, NULL, 10));
        return 0;
    }
    for (uint64_t number = 1; number <= count; number++) {
        run_schedule(number);
        for (size_t i = 0; i < CAKE_COUNT_OF(totals); i++)
            totals[i].sum += *totals[i].count;
    }
    for (size_t i = 0; i < CAKE_COUNT_OF(totals); i++) {
        printf("%12" PRIu64 " %s\n", totals[i].sum, totals[i].name);
        REQUIRE(totals[i].sum > 0 || count < DEFAULT_SEEDS, "the schedules exercise every feature");
    }
    return 0;
}
