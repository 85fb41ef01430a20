/* snapshot.c compacts the log, and transfers snapshots in chunks (section 7 and figure 13). Each reply names the chunk
 * that the follower expects, so a transfer resumes after a lost message and starts over after a restart. */
#include "raft/internal.h"

#define TRAILING_BYTES (32u << 20)
/* A chunk that takes this many RETRY events shows a slow link, where further chunks would only delay other messages. */
#define SLOW_TICKS 5u

static void request_chunk(cake__raft_t *raft)
{
    const cake__raft_message_t reply = {
        .kind = CAKE__RAFT_SNAPSHOT_REPLY, .index = raft->following.snapshot_index, .chunk = raft->following.chunk};
    cake__raft_send(raft, raft->leader, reply);
}

void cake__raft_on_install_snapshot(cake__raft_t *raft, const cake__raft_message_t *request)
{
    const cake__raft_snapshot_t *snapshot = request->snapshot;
    cake__raft_following_t *following = &raft->following;

    /* A follower that has the last entry of the snapshot has all of its entries, and needs no chunks. */
    if (snapshot->index <= raft->commit || cake__raft_log_contains(&raft->log, snapshot->index, snapshot->term)) {
        following->match = cake__max_u64(following->match, snapshot->index);
        following->commit = cake__max_u64(following->commit, snapshot->index);
        following->is_reply_due = true;
        return;
    }
    if (raft->is_storing_chunk || snapshot->index < following->snapshot_index)
        return;
    if (snapshot->index > following->snapshot_index) {
        following->snapshot_index = snapshot->index;
        following->chunk = 0;
    }

    /* The term must reach the disk before the snapshot is complete, as cake__raft_flush_follower explains. */
    if (request->chunk + 1 == snapshot->chunk_count && raft->stable.term < raft->hard.term)
        return;
    if (request->chunk != following->chunk)
        request_chunk(raft);
    else if (request->chunk < snapshot->chunk_count)
        raft->is_storing_chunk = raft->host->store_chunk(raft, request);
}

/* Two leaders may encode the same state differently, so their chunks must never be mixed. A new term has therefore
 * cleared following.snapshot_index. */
void cake__raft_finish_chunk(cake__raft_t *raft, bool is_stored)
{
    raft->is_storing_chunk = false;
    if (!is_stored) /* The earlier chunks may be lost too. The next retransmission restarts the transfer. */
        raft->following.chunk = 0;
    if (!is_stored || raft->following.snapshot_index <= raft->commit)
        return;
    raft->following.chunk++;
    if (raft->leader != 0)
        request_chunk(raft);
}

void cake__raft_on_snapshot_reply(cake__raft_t *raft, const cake__raft_message_t *reply)
{
    cake__raft_progress_t *progress = cake__raft_progress_of(raft, reply->from);
    if (progress == NULL || progress->flow != CAKE__RAFT_SNAPSHOTTING || reply->index != raft->snapshot.index ||
        reply->chunk == progress->chunk || reply->chunk >= raft->snapshot.chunk_count)
        return;
    progress->is_due = reply->chunk < progress->chunk;
    progress->is_chunk_prompt = progress->idle_ticks < SLOW_TICKS;
    progress->chunk = (uint32_t)reply->chunk;
    progress->next_chunk = (uint32_t)cake__max_u64(progress->next_chunk, progress->chunk);
    progress->idle_ticks = 0;
}

static void restart_transfers(cake__raft_t *raft)
{
    for (unsigned i = 0; raft->leading != NULL && i < raft->config.count; i++) {
        cake__raft_progress_t *progress = &raft->leading->progress[i];
        progress->chunk = 0;
        progress->is_due |= progress->flow == CAKE__RAFT_SNAPSHOTTING;
    }
}

/* Some entries before a new snapshot stay, so that a follower that lags slightly does not need the whole snapshot.
 * These are the entries since the previous snapshot, up to a size that does not grow with the state. An
 * evicted entry cannot stay, because the host may now erase its stored copy. */
static uint64_t last_unneeded_index(const cake__raft_log_t *log, uint64_t previous, uint64_t index)
{
    while (cake__raft_log_bytes(log, previous, index) > TRAILING_BYTES)
        previous++;
    while (index > log->base && !cake__raft_is_evicted(cake__raft_log_at(log, index)))
        index--;
    return cake__max_u64(previous, index);
}

void cake__raft_adopt_snapshot(cake__raft_t *raft, const cake__raft_snapshot_t *snapshot)
{
    cake__raft_log_t *log = &raft->log;
    const uint64_t previous = raft->snapshot.index;
    if (snapshot->index <= previous)
        return;
    raft->snapshot = *snapshot;
    raft->commit = cake__max_u64(raft->commit, snapshot->index);

    /* Figure 13, step 6: a log that contains the last entry of the snapshot stays. */
    if (cake__raft_log_contains(log, snapshot->index, snapshot->term)) {
        log->stable = cake__max_u64(log->stable, snapshot->index);
        log->written = cake__max_u64(log->written, snapshot->index);
        cake__raft_log_compact(log, last_unneeded_index(log, previous, snapshot->index));
        restart_transfers(raft);
        return;
    }

    /* Figure 13, step 7: any other log is discarded. A campaign that was based on that log ends. */
    if (raft->role != CAKE__RAFT_FOLLOWER)
        cake__raft_become_follower(raft, raft->hard.term, 0);
    raft->following.match = 0;
    cake__raft_log_reset(log, snapshot->index, snapshot->term);
    cake__raft_reload_config(raft);
}
