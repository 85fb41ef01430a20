/* snapshots.c takes, sends, receives and erases snapshots. Snapshots have a storage backend of their own, so the log
 * never queues behind them. A save runs on a worker, where a callback that hangs delays no other group. The remaining
 * work runs on the snapshot lane, whose order ensures that a file is erased only after the jobs that send it. */
#include "group/replica.h"
#include "node/features.h"

#define LOGS_BYTES      (64u << 20) /* By default, all replicas together collect this much log between snapshots. */
#define THRESHOLD_MIN   (16u << 10)
#define THRESHOLD_MAX   (16u << 20)
#define TRANSFER_FACTOR 4u    /* The log may grow this many times longer while a follower receives the snapshot. */
#define REPAIR_FACTOR   8u    /* The log may grow this many times longer while a repair needs the old snapshot. */
#define ENTRY_WEIGHT    4096u /* Every entry stays in memory without its data, so it counts as at least this size. */
#define QUIET_SHARE     4u    /* A quiet replica tolerates garbage up to this fraction of its next snapshot. */
#define QUIET_BYTES     (1u << 20) /* Less garbage is not worth an early snapshot or an early erasing of rows. */
#define SAVE_RETRY_MS   1000u
#define SAVES_MAX       (CAKE__GROUP_WORKERS / 4) /* Saves leave most workers to the state machines. */
#define FULL_FACTOR     16u          /* While snapshots fail, the log may grow to this many times its normal length. */
#define SAVING_BYTES    (256u << 20) /* The log may grow by this much more while a slow snapshot is being saved. */
#define CHUNK_WINDOW    3u /* A stream carries more chunks in one round trip, so other records do not wait for these. */

typedef struct cake__early_chunk {
    struct cake__early_chunk *next;
    cake__group_peer_t *peer;
    size_t len;
    uint8_t message[];
} early_chunk_t;

typedef struct {
    cake__group_job_t job;
    cake__manifest_t manifest;
    cake__buf_t chunk;
    void *view;
    uint64_t command_count; /* The view includes this many commands. */
    uint64_t live_bytes;
    bool is_last_chunk;
    cake__raft_message_t message; /* This message is sent when its chunk has been read into `doc`. */
    cake__replica_send_fn send;
    cake_doc_t *doc;
    uint8_t descriptor[]; /* A deletion frees the group's descriptor, so the job has a copy. */
} snapshot_job_t;

static snapshot_job_t *new_job(cake__group_replica_t *replica, cake_event_fn finish)
{
    const cake_group_t *group = replica->group;
    snapshot_job_t *job = cake__malloc(group->groups->alloc, sizeof *job + group->descriptor_len);
    if (job == NULL)
        return NULL;
    *job = (snapshot_job_t){
        .job = {.replica = replica, .finish = finish},
        .manifest = {.descriptor = cake__slice(job->descriptor, group->descriptor_len), .origin = replica->origin},
        .chunk.alloc = group->groups->alloc};
    memcpy(job->descriptor, group->descriptor, group->descriptor_len);
    return job;
}

static void abandon_job(snapshot_job_t *job)
{
    cake__buf_free(&job->chunk);
    cake__free(job->chunk.alloc, job);
}

/* Recovery takes a snapshot without a member record for a sign of damage, so the record has to be written first. */
static bool is_recorded(const cake__group_replica_t *replica)
{
    return replica->raft.stable.term > 0;
}

void cake__replica_adopt_file(cake__group_replica_t *replica, cake__manifest_t *manifest)
{
    cake_group_t *group = replica->group;
    if (group->replica != replica || manifest->snapshot.index <= replica->raft.snapshot.index) {
        cake__group_discard_file(group->groups, &manifest->file);
        return;
    }
    const cake__raft_log_t *log = &replica->raft.log;
    group->groups->wal->is_release_due |=
        cake__raft_log_bytes(log, replica->raft.snapshot.index, cake__min_u64(manifest->snapshot.index, log->last)) >=
        QUIET_BYTES;
    cake__group_discard_file(group->groups, &replica->file);
    replica->file = manifest->file;
    replica->is_snapshot_due = false;
    replica->snapshot_ns = 0;
    replica->report.stored_ms = cake__wall_ms(group->groups->env);
    group->is_member_dirty = true;
    (void)cake__replica_step(replica,
                             (cake__raft_event_t){CAKE__RAFT_SNAPSHOT_STORED, .snapshot = &manifest->snapshot});
}

/* ---- Taking snapshots -------------------------------------------------------------------------------------------- */

uint64_t cake__group_default_threshold(const cake_groups_t *groups)
{
    return cake__min_u64(cake__max_u64(LOGS_BYTES / (groups->stats.replicas + 1), THRESHOLD_MIN), THRESHOLD_MAX);
}

uint64_t cake__group_snapshot_threshold(const cake_groups_t *groups)
{
    const uint64_t option = groups->options.snapshot_after_bytes;
    return option != 0 ? option : cake__group_default_threshold(groups);
}

/* A follower that is catching up from evicted entries would have to start over after a new snapshot too. */
static bool is_being_sent(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    if (replica->speculation != NULL && replica->speculation->checksums.serving_ns > replica->group->groups->now_ns)
        return true;
    for (unsigned i = 0; raft->leading != NULL && i < raft->config.count; i++) {
        const cake__raft_progress_t *progress = &raft->leading->progress[i];
        const cake__group_peer_t *peer = cake__replica_peer(replica, raft->config.members[i].id);
        if (progress->flow == CAKE__RAFT_SNAPSHOTTING)
            return true;
        if (progress->flow == CAKE__RAFT_PIPELINING && peer != NULL && peer->is_up &&
            progress->match < replica->residency.evicted && raft->config.members[i].id != raft->self)
            return true;
    }
    return false;
}

/* Raft thesis 5.1.2: waiting until the log has outgrown the snapshot keeps the cost of snapshots proportional. */
static uint64_t normal_log_bytes(const cake__group_replica_t *replica)
{
    return cake__max_u64(cake__group_snapshot_threshold(replica->group->groups),
                         cake__max_u64(replica->file.bytes, cake__snapshot_policy_next_snapshot(replica)));
}

/* Returns the size of the entries that a new snapshot would release. */
static uint64_t releasable_bytes(const cake__group_replica_t *replica)
{
    return cake__raft_log_bytes(&replica->raft.log, replica->raft.snapshot.index, replica->applied);
}

bool cake__replica_is_log_full(const cake__group_replica_t *replica)
{
    const bool has_failed = replica->snapshot_ns != 0;
    return (has_failed || replica->is_saving || cake__list_is_linked(&replica->snapshot_link)) &&
           releasable_bytes(replica) >= FULL_FACTOR * normal_log_bytes(replica) + (has_failed ? 0 : SAVING_BYTES);
}

/* Returns the size of the data on disk that a new snapshot would free (snapshot_policy.h). */
static uint64_t garbage_bytes(const cake__group_replica_t *replica)
{
    const uint64_t stored = replica->file.bytes + releasable_bytes(replica);
    return stored - cake__min_u64(stored, cake__snapshot_policy_next_snapshot(replica));
}

/* Returns whether the log is at least `factor` times as long as a snapshot requires. Waiting for garbage of 1.5 times
 * the next snapshot limits the snapshots to two thirds of the bytes of the log. */
static bool has_outgrown(const cake__group_replica_t *replica, unsigned factor)
{
    const cake_groups_t *groups = replica->group->groups;
    const uint64_t threshold = cake__group_snapshot_threshold(groups),
                   next = cake__snapshot_policy_next_snapshot(replica);
    const uint64_t bytes = releasable_bytes(replica) / factor;
    const uint64_t weight = (replica->applied - replica->raft.snapshot.index) * ENTRY_WEIGHT / factor;
    if (garbage_bytes(replica) / factor >= cake__max_u64(threshold, next + next / 2))
        return true;
    return bytes >= threshold &&
           (weight >= next || (groups->options.snapshot_after_bytes != 0 && bytes >= replica->file.bytes));
}

static bool has_idle_garbage(cake__group_replica_t *replica)
{
    if (replica->speculation == NULL || !replica->speculation->snapshot_policy.is_known)
        return false;
    const uint64_t least = cake__min_u64(cake__group_snapshot_threshold(replica->group->groups), QUIET_BYTES);
    return garbage_bytes(replica) >= cake__max_u64(least, cake__snapshot_policy_next_snapshot(replica) / QUIET_SHARE) &&
           cake__snapshot_policy_is_quiet(replica);
}

static bool needs_snapshot(cake__group_replica_t *replica)
{
    const uint64_t bytes = releasable_bytes(replica), threshold = normal_log_bytes(replica);
    if (cake__repair_holds_snapshot(replica))
        return bytes >= REPAIR_FACTOR * cake__max_u64(threshold, THRESHOLD_MAX);
    if (replica->speculation != NULL && !cake__group_is_due(replica->group, replica->speculation->hold_ns))
        return (replica->raft.snapshot.index < replica->speculation->hold_index &&
                replica->speculation->hold_index <= replica->applied) ||
               bytes >= REPAIR_FACTOR * cake__max_u64(threshold, THRESHOLD_MAX);
    if (replica->is_snapshot_due || bytes == 0)
        return bytes > 0;
    if (!has_outgrown(replica, 1) && !has_idle_garbage(replica))
        return false;
    return !is_being_sent(replica) ||
           (bytes / TRANSFER_FACTOR >= cake__group_snapshot_threshold(replica->group->groups) &&
            has_outgrown(replica, TRANSFER_FACTOR));
}

/* This function runs on a worker. job->chunk holds the encoded sessions. */
static void run_save(void *arg)
{
    snapshot_job_t *job = arg;
    const cake_machine_t *kind = job->job.replica->machine.kind;
    cake__snapshot_disk_t *disk = &job->job.groups->disk;
    cake__buf_t chunk = {.alloc = disk->alloc};
    cake_output_t output = {.buffer = &chunk,
                            .limit = CAKE__SNAPSHOT_CHUNK_BYTES,
                            .is_paced = kind->freeze != NULL,
                            .is_urgent = &job->job.replica->is_save_urgent,
                            .disk = disk,
                            .manifest = &job->manifest};
    int err = cake_output_write(&output, job->chunk.data, job->chunk.len);
    if (err == 0)
        err = kind->save(job->view, &output);
    if (kind->freeze != NULL)
        kind->release(job->view);
    if (err == 0)
        err = output.err;
    job->job.err = err != 0 ? err : cake__chunks_append(disk, &job->manifest, &chunk, true);
    cake__buf_free(&chunk);
    cake__buf_free(&job->chunk);
}

static void note_save_failure(cake__group_replica_t *replica, int err)
{
    if (replica->snapshot_ns == 0 && err != CAKE_ECLOSED)
        cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR,
                  "cannot take a snapshot of group \"%s\": %s; the replica will try again, and rejects commands once "
                  "its log is full",
                  replica->group->name, cake_strerror(err));
    replica->save_failure = err;
    replica->is_snapshot_due = true; /* The retry must happen even if the threshold rises meanwhile. */
    replica->snapshot_ns = cake__group_wake_after(replica->group, SAVE_RETRY_MS);
}

static void finish_save(void *arg)
{
    snapshot_job_t *job = arg;
    cake__group_replica_t *replica = job->job.replica;
    cake_groups_t *groups = replica->group->groups;
    replica->is_saving = false;
    groups->save_count--;
    if (replica->machine.kind->freeze == NULL)
        replica->phase = CAKE__MACHINE_IDLE;
    if (job->job.err != 0) {
        if (job->manifest.snapshot.index > replica->raft.snapshot.index)
            note_save_failure(replica, job->job.err);
        cake__group_discard_file(groups, &job->manifest.file);
        return;
    }
    groups->stats.snapshots_taken++;
    if (replica->speculation != NULL)
        replica->speculation->snapshot_policy.saved_bytes = job->live_bytes;
    replica->report.save_count++;
    replica->report.number = job->command_count;
    replica->report.last_save_ms = (cake__now_ns(groups->env) - replica->save_start_ns) / CAKE_NS_PER_MS;
    cake__replica_adopt_file(replica, &job->manifest);
}

static int start_save(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    const cake_machine_t *kind = replica->machine.kind;
    snapshot_job_t *job = new_job(replica, finish_save);
    if (job == NULL)
        return CAKE_ENOMEM;
    cake__group_machine_encode_sessions(&replica->machine, &job->chunk);
    job->view = replica->machine.state;
    const int err = job->chunk.err == 0 && kind->freeze != NULL ? kind->freeze(job->view, &job->view) : job->chunk.err;
    if (err != 0) {
        abandon_job(job);
        return err;
    }
    job->manifest.file.id = cake__draw_u64(groups->env) | 1;
    job->manifest.snapshot.index = replica->save_index = replica->applied;
    job->manifest.snapshot.term = cake__raft_log_term(&replica->raft.log, replica->applied);
    (void)cake__raft_config_at(&replica->raft, replica->applied, &job->manifest.snapshot.config);
    if (kind->freeze == NULL)
        cake__replica_occupy_machine(replica);
    job->job.worker = cake__snapshot_disk_is_shared(&groups->disk) ? cake__group_find_worker(groups) : NULL;
    job->command_count = replica->machine.command_count;
    job->live_bytes = replica->speculation == NULL ? 0 : replica->speculation->snapshot_policy.live_bytes;
    atomic_store(&replica->is_save_urgent, false);
    replica->save_start_ns = cake__now_ns(groups->env);
    replica->is_saving = true;
    groups->save_count++;
    cake__replica_submit(&job->job, run_save);
    return 0;
}

static bool can_start_save(cake_groups_t *groups)
{
    if (!cake__snapshot_disk_is_shared(&groups->disk))
        return groups->save_count == 0;
    return groups->save_count < SAVES_MAX && cake__group_find_worker(groups) != NULL;
}

/* A replica keeps applying while it waits for its turn. */
void cake__replica_save_if_due(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    if (replica->phase != CAKE__MACHINE_IDLE || replica->is_saving || cake__list_is_linked(&replica->snapshot_link) ||
        !needs_snapshot(replica) || !is_recorded(replica) || !cake__group_is_due(replica->group, replica->snapshot_ns))
        return;
    if (cake__replica_is_speculating(replica)) {
        replica->speculation->is_draining = true;
        return;
    }
    if (!can_start_save(groups)) {
        cake__list_push_back(&groups->snapshot_queue, &replica->snapshot_link);
        return;
    }
    const int err = cake__state_checksum_verify(replica) ? start_save(replica) : 0;
    if (err != 0)
        note_save_failure(replica, err);
}

void cake__group_snapshots_dispatch(cake_groups_t *groups)
{
    while (!cake__list_is_empty(&groups->snapshot_queue) && can_start_save(groups))
        cake__replica_save_if_due(
            CAKE_CONTAINER_OF(cake__list_pop_front(&groups->snapshot_queue), cake__group_replica_t, snapshot_link));
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

/* A long log would have to be read back from rows that all groups share. The new member would then write it to its own
 * write-ahead log, and apply it on its event loop thread. A snapshot avoids both, and its save blocks no command. */
static bool is_snapshot_cheaper(const cake__group_replica_t *replica)
{
    return replica->speculation != NULL && replica->speculation->snapshot_policy.is_known &&
           releasable_bytes(replica) >= cake__max_u64(2 * cake__log_cache_recent_bytes(replica->group->groups),
                                                      cake__snapshot_policy_next_snapshot(replica) / 2);
}

/* A learner waits for at most one snapshot after its configuration, and only while saves are possible. */
cake__raft_set_t cake__replica_await_snapshot(cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const unsigned last = raft->config.count - 1u;
    const cake__raft_progress_t *progress = &raft->leading->progress[last];
    if (progress->flow != CAKE__RAFT_PROBING || progress->next > raft->snapshot.index + 1 ||
        cake__raft_config_is_voter(&raft->config, raft->config.members[last].id) ||
        raft->snapshot.index >= raft->config_index || !is_snapshot_cheaper(replica) || replica->failure != 0 ||
        replica->snapshot_ns != 0 || cake__repair_holds_snapshot(replica) ||
        replica->speculation->hold_ns > replica->group->groups->now_ns)
        return 0;
    replica->is_snapshot_due |= replica->applied >= raft->config_index;
    return cake__raft_bit(last);
}

/* On a fast network, one chunk at a time leaves most of the disk to the log. An earlier version drops early chunks. */
unsigned cake__replica_chunk_window(cake__raft_t *raft, cake__raft_id_t member)
{
    const cake__group_replica_t *replica = CAKE_CONTAINER_OF(raft, cake__group_replica_t, raft);
    const cake_groups_t *groups = replica->group->groups;
    const cake__group_peer_t *peer = cake__replica_peer(replica, member);
    const bool is_far = peer != NULL && peer->clock.trip_ns >= groups->peers->limits.long_trip_ns;
    return is_far && cake__node_understands(groups->node, peer->node_id, CAKE__FEATURE_PIPELINES) ? CHUNK_WINDOW : 1;
}

/* This function runs on the lane. */
static void run_read(void *arg)
{
    snapshot_job_t *job = arg;
    job->job.err = cake__chunks_read(&job->job.groups->disk, job->manifest.file.id, (uint32_t)job->message.chunk,
                                     &job->doc, &job->message.chunk_data);
}

/* The state in memory is intact, so a new snapshot replaces a damaged one. An empty entry gives it a new index. */
static void replace_damaged_file(cake__group_replica_t *replica)
{
    if (!replica->is_snapshot_due)
        cake__log(replica->group->groups->node->log, CAKE_LOG_WARN,
                  "the snapshot of group \"%s\" is damaged, so the replica takes a new one", replica->group->name);
    replica->is_snapshot_due = true;
    if (replica->raft.log.last == replica->raft.snapshot.index)
        (void)cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_PROPOSE, .command = {NULL, 0}});
}

static void finish_read(void *arg)
{
    snapshot_job_t *job = arg;
    cake__group_replica_t *replica = job->job.replica;
    const bool is_current = cake__replica_is_active(replica) && replica->file.id == job->manifest.file.id;
    if (is_current && job->job.err == 0)
        job->send(replica, &job->message);
    else if (is_current && job->job.err == CAKE_ECORRUPT)
        replace_damaged_file(replica);
    cake_doc_free(job->doc);
}

void cake__replica_send_chunk(cake__group_replica_t *replica, const cake__raft_message_t *message,
                              cake__replica_send_fn send)
{
    snapshot_job_t *job = replica->job_count > CAKE__RAFT_MEMBERS_MAX ? NULL : new_job(replica, finish_read);
    if (job == NULL)
        return;
    job->manifest.file = replica->file;
    job->manifest.snapshot = *message->snapshot;
    job->send = send;
    job->message = *message;
    job->message.snapshot = &job->manifest.snapshot;
    cake__replica_submit(&job->job, run_read);
}

/* ---- Receiving --------------------------------------------------------------------------------------------------- */

/* This function runs on the lane. */
static void run_store(void *arg)
{
    snapshot_job_t *job = arg;
    job->job.err = cake__chunks_append(&job->job.groups->disk, &job->manifest, &job->chunk, job->is_last_chunk);
    cake__buf_free(&job->chunk);
}

static void submit_store(snapshot_job_t *job, const cake__raft_message_t *message, cake__snapshot_file_t file)
{
    cake__put_bytes(&job->chunk, message->chunk_data.data, message->chunk_data.len);
    job->manifest.file = file;
    job->manifest.snapshot = *message->snapshot;
    job->is_last_chunk = message->chunk + 1 == message->snapshot->chunk_count;
    cake__replica_submit(&job->job, run_store);
}

void cake__replica_keep_early_chunk(cake__group_replica_t *replica, cake__group_peer_t *peer, cake_slice_t message)
{
    early_chunk_t **link = &replica->early_chunks;
    unsigned count = 0;
    for (; *link != NULL; link = &(*link)->next)
        count++;
    if (count == CHUNK_WINDOW || (*link = cake__malloc(peer->groups->alloc, sizeof **link + message.len)) == NULL)
        return;
    **link = (early_chunk_t){.peer = peer, .len = message.len};
    memcpy((*link)->message, message.data, message.len);
}

void cake__replica_drop_early_chunks(cake__group_replica_t *replica)
{
    for (early_chunk_t *chunk; (chunk = replica->early_chunks) != NULL;) {
        replica->early_chunks = chunk->next;
        cake__free(replica->group->groups->alloc, chunk);
    }
}

/* For the core, these messages have merely been delayed. */
static void receive_early_chunks(cake__group_replica_t *replica)
{
    for (early_chunk_t *chunk; !replica->raft.is_storing_chunk && (chunk = replica->early_chunks) != NULL;) {
        replica->early_chunks = chunk->next;
        cake__replica_on_message(chunk->peer, replica->group->id, cake__slice(chunk->message, chunk->len));
        cake__free(replica->group->groups->alloc, chunk);
    }
}

static void finish_store(void *arg)
{
    snapshot_job_t *job = arg;
    cake__group_replica_t *replica = job->job.replica;
    if (job->job.err == 0 && job->is_last_chunk) {
        replica->incoming = (cake__snapshot_file_t){0};
        replica->group->groups->stats.snapshots_received++;
        cake__replica_adopt_file(replica, &job->manifest);
    } else if (job->job.err == 0) {
        replica->incoming = job->manifest.file;
    }
    const cake__raft_event_t event = {.kind = job->job.err == 0 ? CAKE__RAFT_CHUNK_STORED : CAKE__RAFT_CHUNK_FAILED};
    if (replica->group->replica != replica)
        return;
    (void)cake__replica_step(replica, event);
    receive_early_chunks(replica);
}

bool cake__replica_store_chunk(cake__raft_t *raft, const cake__raft_message_t *message)
{
    cake__group_replica_t *replica = CAKE_CONTAINER_OF(raft, cake__group_replica_t, raft);
    cake_groups_t *groups = replica->group->groups;
    snapshot_job_t *job = is_recorded(replica) ? new_job(replica, finish_store) : NULL;
    if (job == NULL)
        return false;
    if (message->chunk == 0) {
        cake__group_discard_file(groups, &replica->incoming);
        replica->incoming.id = cake__draw_u64(groups->env) | 1;
    }
    submit_store(job, message, replica->incoming);
    return true;
}

static void finish_fetched_store(void *arg)
{
    snapshot_job_t *job = arg;
    cake__repair_on_chunk_stored(job->job.replica, &job->manifest, job->is_last_chunk, job->job.err);
}

bool cake__replica_store_fetched_chunk(cake__group_replica_t *replica, const cake__raft_message_t *message,
                                       cake__snapshot_file_t file)
{
    snapshot_job_t *job = is_recorded(replica) ? new_job(replica, finish_fetched_store) : NULL;
    if (job != NULL)
        submit_store(job, message, file);
    return job != NULL;
}

/* ---- Erasing ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__list_t link;
    cake_work_t work;
    cake_groups_t *groups;
    cake__snapshot_file_t file;
    int err;
} garbage_t;

/* This function runs on the lane. */
static void run_erase(void *arg)
{
    garbage_t *garbage = arg;
    garbage->err = cake__chunks_erase(&garbage->groups->disk, &garbage->file);
}

static void on_erased(void *arg)
{
    garbage_t *garbage = arg;
    cake_groups_t *groups = garbage->groups;
    if (garbage->err == 0 && garbage->file.chunk_count > 0 && groups->phase == CAKE__GROUPS_RUNNING) {
        groups->env->ops->lane_submit(groups->snapshot_lane, &garbage->work);
        return;
    }
    groups->pending--;
    groups->garbage_count -= garbage->err == 0;
    if (garbage->err != 0)
        cake__list_push_back(&groups->garbage, &garbage->link);
    else
        cake__free(groups->alloc, garbage);
}

/* A failed write may have stored one more chunk. If there is no memory, the file stays until the next start. */
void cake__group_discard_file(cake_groups_t *groups, cake__snapshot_file_t *file)
{
    garbage_t *garbage = file->id == 0 ? NULL : cake__malloc(groups->alloc, sizeof *garbage);
    if (garbage != NULL) {
        *garbage =
            (garbage_t){.work = {.run = run_erase, .done = on_erased, .arg = garbage}, .groups = groups, .file = *file};
        garbage->file.chunk_count++;
        groups->garbage_count++;
        cake__list_init(&garbage->link);
        cake__list_push_back(&groups->garbage, &garbage->link);
    }
    *file = (cake__snapshot_file_t){0};
}

void cake__group_erase_garbage(cake_groups_t *groups)
{
    for (cake__list_t *link; (link = cake__list_pop_front(&groups->garbage)) != NULL;) {
        garbage_t *garbage = CAKE_CONTAINER_OF(link, garbage_t, link);
        if (groups->phase != CAKE__GROUPS_RUNNING) {
            cake__free(groups->alloc, garbage);
            continue;
        }
        groups->pending++;
        groups->env->ops->lane_submit(groups->snapshot_lane, &garbage->work);
    }
}
