/* cluster.h: one Raft group in memory. Nothing happens unless a test delivers a message or completes a write.
 *
 *   host.c     a node: disk, state machine, snapshots      stories.c   scripted tests
 *   cluster.c  the network, and healing                    schedule.c  random schedules
 *   check.c    the checkers, which run after each event    explore.c   all interleavings of small cases */
#ifndef CAKE_RAFT_MODEL_CLUSTER_H
#define CAKE_RAFT_MODEL_CLUSTER_H

#include "raft/raft.h"

#define NODES          5u
#define INDEX_LIMIT    192u
#define PACKETS_MAX    64u /* A full network loses its oldest packet. */
#define CHUNKS         3u
#define WINDOW_ENTRIES 6u

/* Each node is one bit, so that A | B is a set of nodes. */
enum { A = 1, B = 2, C = 4, D = 8, E = 16, ALL = 31 };

#define FOR_EACH_NODE(name, set) for (unsigned rest = (set), name; (name = rest & -rest) != 0; rest -= name)
#define STEP(name, ...)          node_step(name, (cake__raft_event_t){.kind = CAKE__RAFT_##__VA_ARGS__})

typedef struct raft_chunk {
    uint64_t author; /* Each node encodes the same state differently. */
    uint64_t state;
    uint64_t number;
} raft_chunk_t;

typedef struct raft_disk {
    cake__raft_id_t self; /* This is 0 until the node joins the group. */
    cake__buf_t wal;      /* Each record holds a hard state and some entries. */
    size_t synced;        /* A crash loses the bytes of the WAL after this offset. */
    cake__raft_snapshot_t snapshot;
    uint64_t snapshot_state;
    cake__raft_hard_state_t hard; /* This member and the next one summarize the synced records for the checkers. */
    uint64_t terms[INDEX_LIMIT];
} raft_disk_t;

typedef struct raft_node {
    cake__raft_t raft;
    raft_disk_t disk;
    uint64_t applied;
    uint64_t state;                 /* The state machine is a hash of all applied entries. */
    cake__raft_snapshot_t incoming; /* This snapshot is arriving. */
    raft_chunk_t storing;
    raft_chunk_t stored;
    cake__raft_barrier_t read; /* A read is pending unless the term is 0. */
    uint64_t read_floor;       /* This index was committed when the read arrived. */
} raft_node_t;

typedef struct raft_packet {
    unsigned from;
    unsigned to;
    size_t len;
    uint8_t bytes[256];
} raft_packet_t;

typedef struct raft_commitment {
    uint64_t entry_term;
    uint64_t commit_term; /* The leader of this term committed the entry. */
    uint64_t state;
} raft_commitment_t;

typedef struct raft_counts {
    uint64_t events;
    uint64_t messages;
    uint64_t commands;
    uint64_t leaders;
    uint64_t committed;
    uint64_t configs; /* This counts committed configurations. */
    uint64_t reads;   /* This counts answered reads. */
    uint64_t installs;
    uint64_t crashes;
    uint64_t failed_allocations;
} raft_counts_t;

typedef struct raft_cluster {
    raft_node_t nodes[NODES];
    cake__raft_snapshot_t origin;
    unsigned up;                 /* These nodes are running. */
    unsigned restarted;          /* These nodes have lost their commit index. */
    unsigned stalled;            /* The WAL writes of these nodes do not finish. */
    unsigned failing_allocation; /* This counts down to an allocation that fails, unless it is 0. */
    bool is_batching;            /* No FLUSH follows an event. */
    raft_counts_t counts;
    raft_commitment_t history[INDEX_LIMIT];
    uint64_t led_terms[INDEX_LIMIT];
    size_t packet_count;
    raft_packet_t packets[PACKETS_MAX];
} raft_cluster_t;

extern raft_cluster_t cluster;
extern char run_name[100]; /* A failed check prints this name. */
extern bool is_traced;

static inline raft_node_t *node_of(unsigned name)
{
    return &cluster.nodes[__builtin_ctz(name)];
}

static inline cake__raft_t *raft_of(unsigned name)
{
    return &node_of(name)->raft;
}

static inline unsigned name_of(cake__raft_id_t id)
{
    return cake__raft_node_of(id);
}

static inline bool is_leader(unsigned name)
{
    return raft_of(name)->role == CAKE__RAFT_LEADER;
}

static inline bool is_writing(unsigned name)
{
    return node_of(name)->disk.wal.len > node_of(name)->disk.synced;
}

/* host.c. An action does nothing if it is impossible in the node's state. */
int node_step(unsigned name, cake__raft_event_t event);
/* Starts the node as a new member with an empty disk. */
void node_join(cake__raft_id_t id);
/* Crashes the node and replays its disk. */
void node_restart(unsigned name);
void node_start_write(unsigned name, uint64_t max_entries);
void node_finish_write(unsigned name);
void node_sync(unsigned name);
void node_finish_chunk(unsigned name, bool is_stored);
void node_snapshot_at(unsigned name, uint64_t index);
void node_snapshot(unsigned name);
void node_time_out(unsigned name);
void node_read(unsigned name);
int node_propose(unsigned name);
int node_add_learner(unsigned name, unsigned learner);
int node_set_voters(unsigned name, unsigned voters);
/* Translates a set of nodes into positions in the configuration of the named node. */
cake__raft_set_t node_positions(unsigned name, unsigned nodes);

/* cluster.c */
void cluster_start(unsigned voters);
void cluster_free(void);
void network_send(const cake__raft_message_t *message);
raft_packet_t network_take(size_t position);
void network_deliver(raft_packet_t packet);
/* Runs the disks of these nodes and delivers the oldest packet between them. Returns false if there is no packet. */
bool cluster_advance(unsigned nodes);
/* Advances until these nodes are idle. All other packets are lost. */
void cluster_settle(unsigned nodes);
/* Ends all faults. Checks that a write reaches all members, a read succeeds, and the group then stays silent. */
void cluster_heal(void);

/* check.c */
#define REQUIRE(condition, rule) ((condition) ? (void)0 : report_violation(rule))
void report_violation(const char *rule) __attribute__((noreturn));
void print_node(unsigned name);
uint64_t hash_bytes(uint64_t hash, const void *data, size_t len);
uint64_t hash_entry(uint64_t hash, const cake__raft_entry_t *entry);
void check_message(const cake__raft_message_t *message);
void check_node(unsigned name, bool was_leader);

#endif
