/* host.c is the smallest host that follows the contract of raft.h. */
#include "raft/model/cluster.h"

#include <stdio.h>

#define COMMAND_BYTES (sizeof(cake__raft_entry_t) + sizeof(uint64_t))

static void *resize_block(void *ctx, void *block, size_t size)
{
    if (size == 0 || cluster.failing_allocation == 0 || --cluster.failing_allocation > 0)
        return cake__libc_alloc.resize(cake__libc_alloc.ctx, block, size);
    cluster.counts.failed_allocations++;
    return NULL;
}

static void send_message(cake__raft_t *raft, const cake__raft_message_t *message)
{
    const raft_chunk_t chunk = {raft->self, node_of(name_of(raft->self))->disk.snapshot_state, message->chunk};
    cake__raft_message_t filled = *message;
    filled.chunk_data = cake__slice(&chunk, sizeof chunk);
    check_message(message);
    network_send(&filled);
}

static bool store_chunk(cake__raft_t *raft, const cake__raft_message_t *message)
{
    raft_node_t *node = node_of(name_of(raft->self));
    raft_chunk_t *chunk = &node->storing;
    if (cluster.failing_allocation == 1)
        return false;
    REQUIRE(chunk->author == 0, "a host stores one chunk at a time");
    memcpy(chunk, message->chunk_data.data, sizeof *chunk);
    REQUIRE(chunk->number == 0 || (chunk->number == node->stored.number + 1 && chunk->author == node->stored.author &&
                                   chunk->state == node->stored.state),
            "chunks arrive in order and belong to one snapshot");
    node->incoming = *message->snapshot;
    return true;
}

static unsigned count_window_chunks(cake__raft_t *raft, cake__raft_id_t member)
{
    return 2;
}

static const cake_alloc_t alloc = {resize_block, NULL};
static const cake__raft_host_t host = {.send = send_message,
                                       .store_chunk = store_chunk,
                                       .chunk_window = count_window_chunks,
                                       .message_bytes = 3 * COMMAND_BYTES,
                                       .window_bytes = WINDOW_ENTRIES * COMMAND_BYTES};

static void apply_entries(raft_node_t *node)
{
    REQUIRE(node->applied <= node->raft.commit, "the commit index never decreases");
    if (node->applied < node->raft.log.base) {
        node->applied = node->disk.snapshot.index;
        node->state = node->disk.snapshot_state;
    }
    while (node->applied < node->raft.commit)
        node->state = hash_entry(node->state, cake__raft_log_at(&node->raft.log, ++node->applied));
    REQUIRE(node->state == cluster.history[node->applied].state, "states are equal at equal indexes");
}

static void answer_read(raft_node_t *node)
{
    if (node->raft.role == CAKE__RAFT_LEADER && node->read.term == node->raft.hard.term) {
        if (cake__raft_confirmed_round(&node->raft) < node->read.round || node->applied < node->read.index)
            return;
        REQUIRE(node->read.index >= node->read_floor, "a read sees all entries that were committed before it arrived");
        cluster.counts.reads++;
    }
    node->read = (cake__raft_barrier_t){0};
    node->read_floor = 0;
}

int node_step(unsigned name, cake__raft_event_t event)
{
    raft_node_t *node = node_of(name);
    if (!(cluster.up & name))
        return CAKE_EUNAVAILABLE;
    const bool was_leader = is_leader(name);
    const int err = cake__raft_step(&node->raft, event);
    REQUIRE(err != CAKE_ECORRUPT, "correct members never report corruption");
    if (!cluster.is_batching && event.kind != CAKE__RAFT_FLUSH)
        (void)cake__raft_step(&node->raft, (cake__raft_event_t){.kind = CAKE__RAFT_FLUSH, .reachable = UINT8_MAX});
    cluster.counts.events++;
    if (is_traced) {
        printf("event %d returns %d on ", (int)event.kind, err);
        print_node(name);
    }
    check_node(name, was_leader);
    apply_entries(node);
    answer_read(node);
    return err;
}

/* ---- The disk ---------------------------------------------------------------------------------------------------- */

void node_start_write(unsigned name, uint64_t max_entries)
{
    const cake__raft_t *raft = raft_of(name);
    cake__buf_t *wal = &node_of(name)->disk.wal;
    if (is_writing(name) || !cake__raft_needs_write(raft))
        return;
    const uint64_t last = cake__min_u64(raft->log.last, raft->log.written + max_entries);
    cake__put_varint(wal, raft->hard.term);
    cake__put_varint(wal, raft->hard.voted_for);
    for (uint64_t index = raft->log.written + 1; index <= last; index++) {
        cake__put_varint(wal, index);
        cake__put_varint(wal, cake__raft_log_term(&raft->log, index - 1));
        cake__raft_entry_encode(cake__raft_log_at(&raft->log, index), wal);
    }
    cake__put_varint(wal, 0);
    STEP(name, WRITE_STARTED, .index = last);
}

/* Summarizes the records from an offset on, and replays them unless `raft` is NULL. */
static void read_wal(raft_disk_t *disk, size_t offset, cake__raft_t *raft)
{
    cake__reader_t reader = cake__reader(disk->wal.data, disk->synced);
    (void)cake__get_bytes(&reader, offset);
    while (cake__reader_left(&reader) > 0) {
        disk->hard.term = cake__get_varint(&reader);
        disk->hard.voted_for = cake__get_varint(&reader);
        if (raft != NULL)
            cake__raft_replay_hard_state(raft, disk->hard);
        for (uint64_t index; (index = cake__get_varint(&reader)) != 0;) {
            const uint64_t previous_term = cake__get_varint(&reader);
            cake__raft_entry_t entry;
            cake__raft_entry_decode(&reader, &entry);
            disk->terms[index] = entry.term;
            while (raft != NULL && cake__raft_replay_entry(raft, index, previous_term, &entry) == CAKE_ENOMEM)
                continue;
        }
        CAKE_ASSERT(reader.err == 0);
    }
}

void node_finish_write(unsigned name)
{
    raft_disk_t *disk = &node_of(name)->disk;
    const size_t offset = disk->synced;
    if (!is_writing(name) || (cluster.stalled & name))
        return;
    disk->synced = disk->wal.len;
    read_wal(disk, offset, NULL);
    STEP(name, WRITE_FINISHED);
}

void node_sync(unsigned name)
{
    do {
        node_finish_write(name);
        node_start_write(name, INDEX_LIMIT);
    } while (is_writing(name) && !(cluster.stalled & name));
}

static void boot_node(unsigned name, raft_disk_t disk)
{
    raft_node_t *node = node_of(name);
    cake__raft_free(&node->raft);
    *node = (raft_node_t){.disk = disk};
    node->disk.wal.len = disk.synced;
    cake__raft_init(&node->raft, &host, &alloc, disk.self, &disk.snapshot);
    read_wal(&node->disk, 0, &node->raft);

    /* An overwritten entry returns if it continues the snapshot and its replacement does not. */
    for (uint64_t index = node->raft.log.base; index <= node->raft.log.last; index++)
        node->disk.terms[index] = cake__raft_log_term(&node->raft.log, index);
    cluster.up |= name;
    STEP(name, FLUSH);
}

void node_join(cake__raft_id_t id)
{
    cake__buf_free(&node_of(name_of(id))->disk.wal);
    boot_node(name_of(id), (raft_disk_t){.self = id, .wal.alloc = &cake__libc_alloc, .snapshot = cluster.origin});
}

void node_restart(unsigned name)
{
    if (!(cluster.up & name))
        return;
    cluster.counts.crashes++;
    cluster.restarted |= name;
    boot_node(name, node_of(name)->disk);
}

static void store_snapshot(unsigned name, const cake__raft_snapshot_t *snapshot, uint64_t state)
{
    raft_disk_t *disk = &node_of(name)->disk;
    if (snapshot->index > disk->snapshot.index) {
        disk->snapshot = *snapshot;
        disk->snapshot_state = state;
    }
    STEP(name, SNAPSHOT_STORED, .snapshot = snapshot);
}

void node_finish_chunk(unsigned name, bool is_stored)
{
    raft_node_t *node = node_of(name);
    if (node->storing.author == 0)
        return;
    node->stored = is_stored ? node->storing : (raft_chunk_t){0}; /* A failure also loses the earlier chunks. */
    node->storing = (raft_chunk_t){0};
    if (node->stored.number == CHUNKS - 1) {
        cluster.counts.installs++;
        store_snapshot(name, &node->incoming, node->stored.state);
    }
    node_step(name, (cake__raft_event_t){.kind = is_stored ? CAKE__RAFT_CHUNK_STORED : CAKE__RAFT_CHUNK_FAILED});
}

void node_snapshot_at(unsigned name, uint64_t index)
{
    const cake__raft_t *raft = raft_of(name);
    if (index <= raft->snapshot.index || index > raft->commit)
        return;
    cake__raft_snapshot_t snapshot = {
        .index = index, .term = cake__raft_log_term(&raft->log, index), .chunk_count = CHUNKS};
    (void)cake__raft_config_at(raft, index, &snapshot.config);
    store_snapshot(name, &snapshot, cluster.history[index].state);
}

void node_snapshot(unsigned name)
{
    node_snapshot_at(name, node_of(name)->applied);
}

/* ---- Timers, clients and operators ------------------------------------------------------------------------------- */

void node_time_out(unsigned name)
{
    STEP(name, ELECTION_TIMEOUT);
}

void node_read(unsigned name)
{
    raft_node_t *node = node_of(name);
    const uint64_t committed = cluster.counts.committed;
    if (STEP(name, READ) != 0 || !is_leader(name))
        return;
    node->read = cake__raft_read_barrier(&node->raft);
    node->read_floor = committed;
    answer_read(node);
}

int node_propose(unsigned name)
{
    const uint64_t command = ++cluster.counts.commands;
    return STEP(name, PROPOSE, .command = cake__slice(&command, sizeof command));
}

cake__raft_set_t node_positions(unsigned name, unsigned nodes)
{
    const cake__raft_config_t *config = &raft_of(name)->config;
    cake__raft_set_t set = 0;
    for (unsigned i = 0; i < config->count; i++)
        set |= (name_of(config->members[i].id) & nodes) ? cake__raft_bit(i) : 0;
    return set;
}

int node_add_learner(unsigned name, unsigned learner)
{
    cake__raft_config_t config = raft_of(name)->config;
    if (node_positions(name, learner) != 0)
        return CAKE_EINVAL;
    (void)cake__raft_config_add(&config, (uint16_t)learner, 0);
    return STEP(name, RECONFIGURE, .config = &config);
}

int node_set_voters(unsigned name, unsigned voters)
{
    cake__raft_config_t config = raft_of(name)->config;
    config.new_voters = node_positions(name, voters);
    return STEP(name, RECONFIGURE, .config = &config);
}
