/* figures.c defines the tables of figures.h. */
#include "server/metrics/figures.h"

#include <datacake/registers.h>

#define STORE_FIGURE(name_, metric_, help_)                                                                            \
    {                                                                                                                  \
        .name = #name_, .metric = "datacake_" metric_, .help = help_, .offset = offsetof(cake_store_stats_t, name_)    \
    }

const figure_t store_figures[] = {
    STORE_FIGURE(keyspaces, "keyspaces", "Number of keyspaces on this node."),
    STORE_FIGURE(live, "documents", "Number of documents on this node, excluding tombstones."),
    STORE_FIGURE(
        tombstones, "tombstones",
        "Number of tombstones on this node. A tombstone is kept until every replica has acknowledged the delete."),
    STORE_FIGURE(replicas, "replicas", "Number of replicas that count for consistency levels, including this node."),
    STORE_FIGURE(writes, "writes_total", "Writes that clients sent to this node."),
    STORE_FIGURE(writes_failed, "writes_failed_total", "Writes that failed or did not reach their consistency level."),
    STORE_FIGURE(reads, "reads_total", "Reads that clients sent to this node."),
    STORE_FIGURE(writes_received, "writes_received_total", "Writes replicated to this node from other nodes."),
    STORE_FIGURE(batches_sent, "batches_sent_total", "Batches of writes sent to other nodes."),
    STORE_FIGURE(batches_received, "batches_received_total", "Batches of writes received from other nodes."),
    STORE_FIGURE(batches_failed, "batches_failed_total", "Batches of writes that a peer did not acknowledge."),
    STORE_FIGURE(batch_bytes_sent, "batch_sent_bytes_total", "Bytes sent to other nodes in batches of writes."),
    STORE_FIGURE(sessions_running, "sessions_running", "Anti-entropy sync sessions in progress."),
    STORE_FIGURE(sessions_finished, "sessions_finished_total",
                 "Anti-entropy sync sessions that completed successfully."),
    STORE_FIGURE(sessions_failed, "sessions_failed_total", "Anti-entropy sync sessions that failed."),
    STORE_FIGURE(repairs_finished, "repairs_finished_total",
                 "Anti-entropy repair sessions that completed successfully."),
    STORE_FIGURE(commits, "commits_total", "Commits to the storage backend."),
    STORE_FIGURE(commits_failed, "commits_failed_total", "Commits to the storage backend that failed."),
    STORE_FIGURE(tombstones_purged, "tombstones_purged_total",
                 "Tombstones purged after every replica had acknowledged them."),
};

const size_t store_figure_count = sizeof store_figures / sizeof store_figures[0];

#define REGISTER_FIGURE(name_, help_)                                                                                  \
    {                                                                                                                  \
        .name = #name_, .metric = "datacake_registers_" #name_ "_total", .help = help_,                                \
        .offset = offsetof(cake_registers_state_t, name_)                                                              \
    }

const figure_t register_figures[] = {
    REGISTER_FIGURE(reads, "Register reads that clients sent to this node."),
    REGISTER_FIGURE(changes, "Register changes that clients sent to this node."),
    REGISTER_FIGURE(conflicts, "Register changes rejected because their condition was not met."),
    REGISTER_FIGURE(uncertain, "Register changes whose outcome is unknown."),
    REGISTER_FIGURE(failed, "Register reads and changes that failed without changing anything."),
    REGISTER_FIGURE(rounds, "Paxos rounds that this node proposed."),
    REGISTER_FIGURE(rounds_again, "Paxos rounds that had to be retried."),
    REGISTER_FIGURE(taken_over, "Register changes that this node took over from a node that stopped responding."),
    REGISTER_FIGURE(commits, "Commits to the storage backend of the registers."),
    REGISTER_FIGURE(commits_failed, "Commits to the storage backend of the registers that failed."),
    REGISTER_FIGURE(collected, "Deleted registers that were purged from the storage backend."),
};

const size_t register_figure_count = sizeof register_figures / sizeof register_figures[0];

uint64_t figure_in(const void *stats, const figure_t *figure)
{
    uint64_t value;
    memcpy(&value, (const char *)stats + figure->offset, sizeof(value));
    return value;
}
