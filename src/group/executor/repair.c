/* repair.c gives a replica that differs the state of the other replicas. See state_checksum.h. */
#include "group/replica.h"

#include <stdio.h>

#define CALM_MS    30000u
#define FETCH_MS   1000u /* A follower repeats its request for a chunk after this time. */
#define SERVING_MS 5000u
#define COPIES_MAX 3u /* No copy is ever overwritten, so a further repair waits until the operator has deleted one. */
#define PATH_BYTES 1024u

typedef struct {
    cake__group_job_t job;
    unsigned partial; /* The job completes the copy with this number, unless it is 0. A failure sets the number. */
    char dir[PATH_BYTES];
} copy_job_t;

void cake__repair_count(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    replica->group->groups->stats.divergences += !checksums->is_counted;
    checksums->is_counted = true;
}

/* The new snapshot keeps a restart from replaying the entries at which the state has differed. */
void cake__repair_end(cake__group_replica_t *replica, bool is_confirmed)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    cake__log(replica->group->groups->node->log, CAKE_LOG_WARN, "this replica of group \"%s\" %s", replica->group->name,
              is_confirmed ? "agrees with the other replicas again"
                           : "continues to lead with the state from its own files, which no majority has confirmed");
    checksums->stage = CAKE__REPAIR_NONE;
    checksums->differing_number = checksums->partial_copy = 0;
    checksums->copy_failure = 0;
    checksums->is_counted = false;
    replica->is_snapshot_due = true;
    cake__group_touch(replica->group);
}

bool cake__repair_holds_snapshot(const cake__group_replica_t *replica)
{
    const cake__state_checksum_t *checksums = replica->speculation == NULL ? NULL : &replica->speculation->checksums;
    return checksums != NULL && (checksums->is_reload_due || checksums->stage == CAKE__REPAIR_SUSPECT ||
                                 checksums->stage == CAKE__REPAIR_COPYING || checksums->stage == CAKE__REPAIR_FETCHING);
}

/* ---- Keeping a copy ---------------------------------------------------------------------------------------------- */

static void fail_copy(cake__group_replica_t *replica, int err)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    const cake_groups_t *groups = replica->group->groups;
    const char *dir = groups->options.diverged_dir;
    if (checksums->copy_failure != err)
        cake__log(groups->node->log, CAKE_LOG_ERROR,
                  "this replica of group \"%s\" differs from the majority, but is not repaired until it can keep a "
                  "copy of its data in %s: %s",
                  replica->group->name, dir != NULL ? dir : "the directory of the option diverged_dir",
                  err == CAKE_ECONFLICT ? "the directory has three copies already; delete one" : cake_strerror(err));
    checksums->copy_failure = err;
    checksums->stage = CAKE__REPAIR_RELOADED;
}

/* This function runs on a worker. */
static void run_copy(void *arg)
{
    copy_job_t *copy = arg;
    const cake_groups_t *groups = copy->job.groups;
    const bool is_resumed = copy->partial != 0;
    unsigned number = is_resumed ? copy->partial - 1 : 0;
    do {
        const int len = snprintf(copy->dir, sizeof copy->dir, "%s/%u", groups->options.diverged_dir, ++number);
        copy->job.err = len < 0 || (size_t)len >= sizeof copy->dir
                            ? CAKE_EINVAL
                            : cake__groups_back_up(groups, copy->dir, is_resumed);
    } while (copy->job.err == CAKE_ECONFLICT && number < COPIES_MAX);
    copy->partial = copy->job.err == 0 || copy->job.err == CAKE_ECONFLICT ? 0 : number;
}

static void start_fetch(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    checksums->stage = CAKE__REPAIR_FETCHING;
    checksums->fetch.term = replica->raft.hard.term;
    checksums->fetch.min_index = replica->applied;
    checksums->fetch.index = checksums->fetch.retry_ns = 0;
}

/* The vote may be outdated by now, so the fetch waits for the next one. */
static void finish_copy(void *arg)
{
    const copy_job_t *copy = arg;
    cake__group_replica_t *replica = copy->job.replica;
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    if (copy->job.err == 0)
        cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR,
                  "this replica of group \"%s\" differs from the majority; it has kept a copy of its data in %s, and "
                  "will fetch the leader's snapshot",
                  replica->group->name, copy->dir);
    if (checksums->stage != CAKE__REPAIR_COPYING || replica->group->replica != replica)
        return;
    checksums->partial_copy = copy->partial;
    if (copy->job.err != 0) {
        fail_copy(replica, copy->job.err);
        return;
    }
    checksums->copy_failure = 0;
    checksums->stage = CAKE__REPAIR_COPIED;
}

/* Data that is only in memory needs no copy. Without a worker or memory, the next vote starts another attempt. */
static void start_copy(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    if (groups->options.diverged_dir == NULL) {
        if (groups->options.wal->ops->flags & CAKE_STORAGE_INLINE)
            start_fetch(replica);
        else
            fail_copy(replica, CAKE_EINVAL);
        return;
    }
    cake__group_worker_t *worker = cake__group_find_worker(groups);
    copy_job_t *copy = worker == NULL ? NULL : cake__malloc(groups->alloc, sizeof *copy);
    if (copy == NULL)
        return;
    *copy = (copy_job_t){.job = {.replica = replica, .worker = worker, .finish = finish_copy},
                         .partial = replica->speculation->checksums.partial_copy};
    replica->speculation->checksums.stage = CAKE__REPAIR_COPYING;
    cake__replica_submit(&copy->job, run_copy);
}

/* ---- Fetching the leader's snapshot ------------------------------------------------------------------------------ */

/* Raft sends no snapshot to a follower whose log is complete, so the follower asks for each chunk itself. */
static void request_chunk(cake__group_replica_t *replica)
{
    cake__state_checksum_fetch_t *fetch = &replica->speculation->checksums.fetch;
    const cake__state_checksum_message_t request = {
        CAKE__CHECKSUM_FETCH, .number = cake__max_u64(fetch->min_index, replica->raft.snapshot.index + 1),
        .index = fetch->index, .chunk = fetch->file.chunk_count};
    cake__state_checksum_send(replica, replica->raft.leader, request, NULL);
    fetch->retry_ns = cake__group_wake_after(replica->group, FETCH_MS);
}

static void send_chunk(cake__group_replica_t *replica, const cake__raft_message_t *message)
{
    if (message->term == replica->raft.hard.term)
        cake__state_checksum_send(replica, message->to, (cake__state_checksum_message_t){CAKE__CHECKSUM_CHUNK},
                                  message);
}

void cake__repair_on_fetch(cake__group_replica_t *replica, const cake__state_checksum_message_t *request)
{
    const cake__raft_t *raft = &replica->raft;
    if (cake__state_checksum_doubts_leader(replica))
        return;
    if (raft->snapshot.index < request->number) {
        replica->is_snapshot_due |= replica->applied >= request->number;
        return;
    }
    const bool is_resumed = request->index == raft->snapshot.index && request->chunk < raft->snapshot.chunk_count;
    const cake__raft_message_t message = {CAKE__RAFT_INSTALL_SNAPSHOT, .from = raft->self,
                                          .to = request->from,         .term = raft->hard.term,
                                          .snapshot = &raft->snapshot, .chunk = is_resumed ? request->chunk : 0};
    replica->speculation->checksums.serving_ns = cake__groups_after_ms(replica->group->groups, SERVING_MS);
    cake__replica_send_chunk(replica, &message, send_chunk);
}

/* For Raft, a snapshot of entries that the replica knows to be committed is like one that it has taken itself. */
void cake__repair_on_chunk(cake__group_replica_t *replica, cake_slice_t bytes)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    cake__state_checksum_fetch_t *fetch = &checksums->fetch;
    cake_groups_t *groups = replica->group->groups;
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__raft_decoded_t decoded;
    const cake__raft_message_t *message = &decoded.message;
    cake__raft_message_decode(&reader, &decoded);
    if (reader.err != 0 || message->kind != CAKE__RAFT_INSTALL_SNAPSHOT || checksums->stage != CAKE__REPAIR_FETCHING ||
        fetch->is_storing || fetch->term != replica->raft.hard.term ||
        message->snapshot->index > replica->raft.commit ||
        message->snapshot->index < cake__max_u64(fetch->min_index, fetch->index))
        return;
    if (message->chunk == 0 && message->snapshot->index != fetch->index) {
        cake__group_discard_file(groups, &fetch->file);
        fetch->file.id = cake__draw_u64(groups->env) | 1;
        fetch->index = message->snapshot->index;
    }
    if (message->snapshot->index == fetch->index && message->chunk == fetch->file.chunk_count)
        fetch->is_storing = cake__replica_store_fetched_chunk(replica, message, fetch->file);
}

/* A snapshot of the wrong state that is still being saved could replace the fetched one. */
void cake__repair_on_chunk_stored(cake__group_replica_t *replica, cake__manifest_t *manifest, bool is_last, int err)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    cake__state_checksum_fetch_t *fetch = &checksums->fetch;
    fetch->is_storing = false;
    fetch->file = manifest->file;
    if (err != 0 || checksums->stage != CAKE__REPAIR_FETCHING || fetch->index != manifest->snapshot.index ||
        fetch->index <= replica->raft.snapshot.index || (is_last && replica->is_saving)) {
        cake__group_discard_file(replica->group->groups, &fetch->file);
        fetch->index = 0;
    } else if (is_last) {
        fetch->file = (cake__snapshot_file_t){0};
        replica->group->groups->stats.snapshots_received++;
        cake__replica_adopt_file(replica, manifest);
        checksums->stage = CAKE__REPAIR_REPLACED;
        checksums->is_reload_due = true;
    } else {
        fetch->retry_ns = 0;
    }
}

static void advance_fetch(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    cake__state_checksum_fetch_t *fetch = &checksums->fetch;
    if (checksums->stage == CAKE__REPAIR_FETCHING && fetch->term != replica->raft.hard.term)
        checksums->stage = CAKE__REPAIR_COPIED;
    if (fetch->is_storing)
        return;
    if (checksums->stage != CAKE__REPAIR_FETCHING)
        cake__group_discard_file(replica->group->groups, &fetch->file);
    else if (replica->raft.leader != 0 && cake__group_is_due(replica->group, fetch->retry_ns))
        request_chunk(replica);
}

/* ---- Stages ------------------------------------------------------------------------------------------------------ */

void cake__repair_escalate(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    const cake_groups_t *groups = replica->group->groups;
    cake__repair_count(replica);
    if (checksums->is_reload_due)
        return;
    if (checksums->stage == CAKE__REPAIR_SUSPECT) {
        checksums->is_reload_due = checksums->calm_ns <= groups->now_ns;
    } else if (checksums->stage == CAKE__REPAIR_RELOADED) {
        start_copy(replica);
    } else if (checksums->stage == CAKE__REPAIR_COPIED) {
        start_fetch(replica);
    } else if (checksums->stage == CAKE__REPAIR_REPLACED) {
        checksums->stage = CAKE__REPAIR_FAILED;
        cake__log(groups->node->log, CAKE_LOG_ERROR,
                  "this replica of group \"%s\" still differs from the majority with the leader's snapshot, and stops "
                  "repairing itself; check the memory of this machine, and replace the node",
                  replica->group->name);
    }
}

/* A leader's poll has counted the state that the reload discards, so the leader needs a new one. */
static void reload_state(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    const cake_groups_t *groups = replica->group->groups;
    if (checksums->stage != CAKE__REPAIR_NONE)
        cake__repair_count(replica);
    if (checksums->stage == CAKE__REPAIR_SUSPECT) {
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "this replica of group \"%s\" rebuilds its state from its snapshot and its log",
                  replica->group->name);
        checksums->stage = CAKE__REPAIR_RELOADED;
    }
    checksums->is_reload_due = false;
    checksums->voted_number = checksums->poll.number = 0;
    checksums->calm_ns = cake__groups_after_ms(groups, CALM_MS);
    cake__replica_rebuild_machine(replica, 0);
}

/* A suspect follower also reloads without a verdict, because there may be no majority, or the leader may be too old. */
void cake__repair_advance(cake__group_replica_t *replica)
{
    cake__state_checksum_t *checksums = &replica->speculation->checksums;
    if (checksums->stage == CAKE__REPAIR_SUSPECT && !cake__replica_leads(replica) &&
        cake__group_is_due(replica->group, cake__max_u64(checksums->patience_ns, checksums->calm_ns)))
        checksums->is_reload_due = true;
    if (checksums->is_reload_due && replica->phase != CAKE__MACHINE_BUSY)
        reload_state(replica);
    if (checksums->stage == CAKE__REPAIR_FETCHING || checksums->fetch.file.id != 0)
        advance_fetch(replica);
}
