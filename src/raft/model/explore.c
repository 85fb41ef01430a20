/* raft-explore visits all interleavings of small cases by depth-first search, and heals each final state.
 *
 * A case is a starting state and a few actions, which happen in the listed order. Between the actions, any packet may
 * arrive and any disk may sync. For the safety checks, a lost packet is the same as a packet that arrives last.
 *
 *   CAKE_RAFT_LONG=1   Also runs the large cases.
 *   CAKE_RAFT_CASE=N   Runs only this case.
 *
 * ctest: no-tsan: it has one thread */
#include "raft/internal.h"
#include "raft/model/cluster.h"

#include <stdio.h>
#include <stdlib.h>

#define HASH(hash, ...) hash_bytes(hash, (const uint64_t[]){__VA_ARGS__}, sizeof((const uint64_t[]){__VA_ARGS__}))

typedef struct raft_action {
    void (*run)(unsigned name);
    unsigned name;
} raft_action_t;

typedef struct raft_case {
    const char *name;
    bool is_large;
    unsigned voters;
    void (*prepare)(void);
    raft_action_t actions[5]; /* An empty action terminates the list. */
} raft_case_t;

static uint64_t *seen; /* This hash table holds the fingerprints of the visited states. */
static size_t seen_slots;
static size_t seen_count;

static uint64_t hash_leading(uint64_t hash, const cake__raft_t *raft)
{
    const cake__raft_leading_t *leading = raft->leading;
    for (unsigned i = 0; i < raft->config.count; i++) {
        const cake__raft_progress_t *p = &leading->progress[i];
        hash = HASH(hash, p->match, p->next, p->commit, p->round, p->chunk, p->idle_ticks, p->flow, p->is_due);
        hash = HASH(hash, p->next_chunk, p->is_chunk_prompt);
    }
    return HASH(hash, leading->first_index, leading->round, leading->transferee, leading->is_timeout_now_due);
}

static uint64_t hash_node(uint64_t hash, const raft_node_t *node)
{
    const cake__raft_t *raft = &node->raft;
    const cake__raft_following_t *f = &raft->following;
    hash = HASH(hash, raft->self, raft->leader, raft->role, raft->votes, raft->is_vote_unsent, raft->hard.term,
                raft->hard.voted_for, raft->commit, raft->snapshot.index, raft->log.base, raft->log.stable);
    hash = HASH(hash, f->match, f->commit, f->acknowledged, f->round, f->snapshot_index, f->chunk, f->is_reply_due);
    hash = HASH(hash, f->blocks_election);
    hash = HASH(hash, node->storing.author, node->storing.state, node->storing.number, node->stored.author,
                node->stored.state, node->stored.number, node->read.round, node->read.index, node->read_floor);
    for (uint64_t index = raft->log.base + 1; index <= raft->log.last; index++)
        hash = hash_entry(hash, cake__raft_log_at(&raft->log, index));
    hash = hash_bytes(hash, node->disk.wal.data, node->disk.wal.len);
    return raft->leading == NULL ? hash : hash_leading(hash, raft);
}

static bool visit_state(size_t actions_done)
{
    uint64_t hash = HASH(0, actions_done, cluster.counts.leaders, cluster.history[cluster.counts.committed].state);
    FOR_EACH_NODE(name, cluster.up)
    {
        hash = hash_node(hash, node_of(name));
    }
    for (size_t i = 0; i < cluster.packet_count; i++) /* A sum ignores the order of the packets. */
        hash += hash_bytes(0, cluster.packets[i].bytes, cluster.packets[i].len);
    size_t slot = hash % seen_slots;
    for (; seen[slot] != 0; slot = (slot + 1) % seen_slots) {
        if (seen[slot] == hash)
            return false;
    }
    seen[slot] = hash;
    seen_count++;
    REQUIRE(seen_count < seen_slots / 2, "the states of a case fit into the table");
    return true;
}

static void *copy_block(const void *block, size_t size)
{
    void *copy = block == NULL ? NULL : cake__memdup(&cake__libc_alloc, block, size);
    CAKE_ASSERT(block == NULL || copy != NULL);
    return copy;
}

/* Gives the cluster its own heap blocks, so that a saved copy of the struct keeps the original blocks. */
static void unshare_cluster(void)
{
    FOR_EACH_NODE(name, cluster.up)
    {
        cake__raft_t *raft = raft_of(name);
        cake__buf_t *wal = &node_of(name)->disk.wal;
        wal->data = copy_block(wal->data, wal->capacity);
        raft->leading = copy_block(raft->leading, cake__raft_leading_bytes(raft->config.count));
        raft->log.entries = copy_block(raft->log.entries, raft->log.capacity * sizeof *raft->log.entries);
        for (uint64_t i = 0; raft->log.entries != NULL && i < raft->log.last - raft->log.base; i++) {
            cake_slice_t *data = &raft->log.entries[i].data;
            data->data = copy_block(data->data, data->len);
        }
    }
}

static void deliver_packet(unsigned position)
{
    network_deliver(network_take(position));
}

static void write_log(unsigned name)
{
    node_start_write(name, INDEX_LIMIT);
    node_finish_write(name);
}

static void write_chunk(unsigned name)
{
    node_finish_chunk(name, true);
}

static size_t list_moves(raft_action_t *moves)
{
    size_t count = 0;
    for (unsigned i = 0; i < cluster.packet_count; i++)
        moves[count++] = (raft_action_t){deliver_packet, i};
    FOR_EACH_NODE(name, cluster.up)
    {
        if (cake__raft_needs_write(raft_of(name)))
            moves[count++] = (raft_action_t){write_log, name};
        if (raft_of(name)->is_storing_chunk)
            moves[count++] = (raft_action_t){write_chunk, name};
    }
    return count;
}

static void explore_state(const raft_action_t *actions, size_t done)
{
    raft_action_t moves[PACKETS_MAX + 2 * NODES + 1];
    if (!visit_state(done))
        return;
    const size_t background = list_moves(moves), count = background + (actions[done].run != NULL);
    const size_t size = offsetof(raft_cluster_t, packets) + cluster.packet_count * sizeof(raft_packet_t);
    void *saved = copy_block(&cluster, size);
    moves[background] = actions[done];
    for (size_t i = 0; i < count; i++) {
        unshare_cluster();
        moves[i].run(moves[i].name);
        explore_state(actions, done + (i == background));
        cluster_free();
        memcpy(&cluster, saved, size);
    }
    cake__free(&cake__libc_alloc, saved);
    if (count == 0)
        cluster_heal();
}

/* ---- The cases --------------------------------------------------------------------------------------------------- */

static void elect_a(void)
{
    node_time_out(A);
    cluster_settle(ALL);
}

static void compact_without_c(void)
{
    elect_a();
    for (unsigned i = 0; i < 2; i++) {
        node_propose(A);
        cluster_settle(A | B);
        node_snapshot(A);
    }
    STEP(A, RECONNECT, .member = raft_of(C)->self);
}

static void propose_command(unsigned name)
{
    node_propose(name);
}

static void transfer_to_b(unsigned name)
{
    STEP(name, TRANSFER, .member = raft_of(B)->self);
}

static void remove_self(unsigned name)
{
    node_set_voters(name, ALL & ~name);
}

static const raft_case_t cases[] = {
    {"two candidates and a crash", false, A | B, NULL, {{node_time_out, A}, {node_time_out, B}, {node_restart, A}}},
    {"a write, a read and a crash",
     true,
     A | B | C,
     elect_a,
     {{propose_command, A}, {node_read, A}, {node_restart, A}}},
    {"a write and two crashes",
     false,
     A | B | C,
     elect_a,
     {{propose_command, A}, {node_restart, B}, {node_restart, A}}},
    {"a snapshot transfer and two crashes",
     false,
     A | B | C,
     compact_without_c,
     {{node_restart, C}, {node_restart, A}}},
    {"the leader leaves and crashes", false, A | B, elect_a, {{remove_self, A}, {node_restart, A}, {node_time_out, B}}},
    {"a transfer and a read", true, A | B | C, elect_a, {{transfer_to_b, A}, {node_read, A}}},
    {"an election and a crashing voter", true, A | B | C, NULL, {{node_time_out, A}, {node_restart, B}}},
    {"a failover during a write",
     true,
     A | B | C,
     elect_a,
     {{propose_command, A}, {node_restart, A}, {node_time_out, B}}},
    {"a failover during a snapshot transfer",
     true,
     A | B | C,
     compact_without_c,
     {{node_snapshot, B}, {node_restart, B}, {node_restart, A}, {node_time_out, B}}},
    {"a failover during joint consensus",
     true,
     A | B | C,
     elect_a,
     {{remove_self, A}, {node_restart, A}, {node_time_out, B}}},
};

int main(void)
{
    const char *only = getenv("CAKE_RAFT_CASE");
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        if (only != NULL ? strtoul(only, NULL, 10) != i : cases[i].is_large && getenv("CAKE_RAFT_LONG") == NULL)
            continue;
        (void)snprintf(run_name, sizeof run_name, "case %zu (%s)", i, cases[i].name);
        seen_slots = (size_t)1 << (cases[i].is_large ? 23 : 17);
        seen_count = 0;
        seen = calloc(seen_slots, sizeof *seen);
        CAKE_ASSERT(seen != NULL);
        cluster_start(cases[i].voters);
        if (cases[i].prepare != NULL)
            cases[i].prepare();
        explore_state(cases[i].actions, 0);
        printf("%s: %zu states\n", run_name, seen_count);
        cluster_free();
        free(seen);
    }
    return 0;
}
