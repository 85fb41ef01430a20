/* apply.c loads a replica's state machine, and passes it the committed entries and the confirmed reads.
 *
 * A blocking state machine runs on whichever worker is free, so a machine that hangs occupies only one worker. Once
 * that worker has stalled, the pool may start another one. The effects of a large executed request are applied on a
 * worker too. */
#include "group/executor/references.h"
#include "group/versions.h"

#define JOB_BYTES   (1u << 20)
#define TURN_BYTES  (256u << 10) /* A turn applies about this many bytes of effects on the event loop thread. */
#define SAVE_WEIGHT 8u           /* Applying effects takes up to this many times longer during a save. */
#define JOB_ENTRIES 256u
#define SUCCESSORS  64u /* The search for a node's next request examines this many entries. */
#define RELOAD_MS   1000u

typedef struct {
    cake__group_job_t job;
    uint64_t index; /* After the job, the machine has applied the log up to this index. */
    cake_input_t snapshot;
    cake__buf_t requests;           /* Each element is a time and a request. */
    cake__buf_t replies;            /* Each element is a 32-bit length and a reply. */
    cake__group_request_t executed; /* A replay has only this request. Its outcome is in `requests`. */
    cake__group_outcome_t outcome;
    bool omits_results;
} machine_job_t;

/* ---- Workers ----------------------------------------------------------------------------------------------------- */

cake__group_worker_t *cake__group_find_worker(cake_groups_t *groups)
{
    cake_env_t *env = groups->env;
    uint64_t retry_ns = CAKE_NEVER;
    for (size_t i = 0, running = 0; i < CAKE__GROUP_WORKERS_MAX && running < CAKE__GROUP_WORKERS; i++) {
        cake__group_worker_t *worker = &groups->workers[i];
        if (worker->lane == NULL && env->ops->lane_open(env, "group-apply", &worker->lane) != 0) {
            retry_ns = cake__groups_after_ms(groups, CAKE__GROUP_RETRY_MS);
            break;
        }
        if (worker->stall_ns == 0)
            return worker;
        if (worker->stall_ns > groups->now_ns) {
            running++;
            retry_ns = cake__min_u64(retry_ns, worker->stall_ns);
        }
    }
    if (retry_ns < (groups->next_turn.is_armed ? groups->next_turn.deadline_ns : CAKE_NEVER))
        env->ops->timer_arm(env, &groups->next_turn, retry_ns);
    return NULL;
}

void cake__group_workers_dispatch(cake_groups_t *groups)
{
    while (!cake__list_is_empty(&groups->worker_queue) && cake__group_find_worker(groups) != NULL)
        cake__replica_apply(
            CAKE_CONTAINER_OF(cake__list_pop_front(&groups->worker_queue), cake__group_replica_t, worker_link));
}

void cake__replica_occupy_machine(cake__group_replica_t *replica)
{
    replica->phase = CAKE__MACHINE_BUSY;
    replica->phase_ns = cake__group_wake_after(replica->group, CAKE__GROUP_STALL_MS);
}

/* ---- Jobs -------------------------------------------------------------------------------------------------------- */

static void stop_machine(cake__group_replica_t *replica, int err)
{
    const bool is_transient = err == CAKE_ENOMEM || err == CAKE_EIO || err == CAKE_ENOSPC || err == CAKE_EBUSY;
    const bool is_new = replica->failure != err;
    char mismatch[CAKE__VERSION_MISMATCH_BYTES];
    replica->failure = err;
    if (cake__versions_explain(replica, mismatch))
        cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR, "group \"%s\" has stopped on this node. %s",
                  replica->group->name, mismatch);
    else if (is_new)
        cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR,
                  "the state machine of group \"%s\" has failed: %s; %s", replica->group->name, cake_strerror(err),
                  is_transient ? "the replica will rebuild its state"
                               : "the replica is stopped until the node restarts");
    replica->phase = CAKE__MACHINE_UNLOADED;
    replica->phase_ns = is_transient ? cake__group_wake_after(replica->group, RELOAD_MS) : CAKE_NEVER;
}

void cake__replica_rebuild_machine(cake__group_replica_t *replica, int cause)
{
    replica->phase = CAKE__MACHINE_UNLOADED;
    replica->phase_ns = 0;
    if (cause == CAKE_ENOMEM)
        stop_machine(replica, cause);
    cake__group_touch(replica->group);
}

static void finish_run(cake__group_replica_t *replica, uint64_t index, int err)
{
    if (replica->machine.has_diverged && !replica->has_diverged)
        cake__log(replica->group->groups->node->log, CAKE_LOG_ERROR,
                  "this replica of group \"%s\" has computed other results than the replica that answered the client; "
                  "either replica may be wrong, because the state machine is not deterministic",
                  replica->group->name);
    replica->has_diverged |= replica->machine.has_diverged;
    if (err != 0) {
        stop_machine(replica, err);
        return;
    }
    replica->phase = CAKE__MACHINE_IDLE;
    replica->applied = index;
    replica->version = replica->machine.version;
    replica->failure = 0;
    cake__snapshot_policy_update(replica);
    cake__state_checksum_compare(replica);
}

/* A follower answers its own node too, in case the leader fails between committing and replying. */
static void deliver_reply(const cake__group_replica_t *replica, const cake__group_reply_t *reply)
{
    cake_group_t *group = replica->group;
    const bool is_awaited_here = reply->node_id == group->groups->node->id &&
                                 reply->sequence == cake__group_client_sequence(group, CAKE__GROUP_SUBMIT);
    if (reply->sequence != 0 && (cake__replica_leads(replica) || is_awaited_here))
        cake__group_send_reply(group, reply);
}

static void use_job(machine_job_t *job)
{
    cake__group_replica_t *replica = job->job.replica;
    cake__reader_t replies = cake__reader(job->replies.data, job->replies.len);
    cake__group_reply_t reply;
    if (job->snapshot.err == CAKE_ECORRUPT && job->snapshot.file_id == replica->file.id) {
        cake__replica_mark_damaged(replica);
    } else if (job->snapshot.err == CAKE_ECORRUPT) { /* A newer snapshot has replaced the file during the load. */
        replica->phase = CAKE__MACHINE_UNLOADED;
        replica->phase_ns = 0;
    } else {
        finish_run(replica, job->index, job->job.err);
    }
    while (cake__reader_left(&replies) > 0) {
        const size_t len = cake__get_u32(&replies);
        if (cake__group_reply_decode(cake__slice(cake__get_bytes(&replies, len), len), &reply))
            deliver_reply(replica, &reply);
    }
}

static void finish_job(void *arg)
{
    machine_job_t *job = arg;
    if (job->job.replica->group->replica == job->job.replica)
        use_job(job);
    cake__buf_free(&job->requests);
    cake__buf_free(&job->replies);
}

/* Returns NULL if the replica has to wait for a worker or for memory. */
static machine_job_t *new_job(cake__group_replica_t *replica, uint64_t index, bool needs_worker)
{
    cake_groups_t *groups = replica->group->groups;
    cake__group_worker_t *worker = needs_worker ? cake__group_find_worker(groups) : NULL;
    if (needs_worker && worker == NULL) {
        cake__list_push_back(&groups->worker_queue, &replica->worker_link);
        replica->starved_ns = cake__group_wake_after(replica->group, CAKE__GROUP_STALL_MS);
        return NULL;
    }
    machine_job_t *job = cake__malloc(groups->alloc, sizeof *job);
    if (job == NULL) {
        (void)cake__group_wake_after(replica->group, CAKE__GROUP_RETRY_MS);
        return NULL;
    }
    *job = (machine_job_t){.job = {.replica = replica, .worker = worker, .finish = finish_job},
                           .index = index,
                           .requests.alloc = groups->alloc,
                           .replies.alloc = groups->alloc};
    return job;
}

static void submit_job(machine_job_t *job, cake_event_fn run)
{
    cake__replica_occupy_machine(job->job.replica);
    cake__replica_submit(&job->job, run);
}

/* ---- Loading ----------------------------------------------------------------------------------------------------- */

/* This function runs on a lane. */
static void run_load(void *arg)
{
    machine_job_t *job = arg;
    cake__group_replica_t *replica = job->job.replica;
    job->job.err =
        cake__group_machine_load(&replica->machine, job->job.group_name, job->index == 0 ? NULL : &job->snapshot);
    cake_doc_free(job->snapshot.doc);
}

static void finish_load(void *arg)
{
    cake__group_replica_t *replica = ((machine_job_t *)arg)->job.replica;
    finish_job(arg);
    if (replica->speculation != NULL)
        replica->speculation->snapshot_policy.saved_bytes = replica->speculation->snapshot_policy.live_bytes;
}

static void start_load(cake__group_replica_t *replica)
{
    const uint64_t index = replica->raft.snapshot.index;
    const bool needs_worker = index == 0 || cake__snapshot_disk_is_shared(&replica->group->groups->disk);
    machine_job_t *job = replica->is_saving ? NULL : new_job(replica, index, needs_worker);
    if (job == NULL)
        return;
    job->snapshot =
        (cake_input_t){.disk = &replica->group->groups->disk, .file_id = replica->file.id, .left = replica->file.bytes};
    if (replica->speculation != NULL)
        replica->speculation->index = replica->speculation->term = 0;
    job->job.finish = finish_load;
    submit_job(job, run_load);
}

/* ---- Applying ---------------------------------------------------------------------------------------------------- */

/* Runs the request now if job is NULL, or else adds a copy to the job, because the log may change meanwhile. */
static int pass_request(cake__group_replica_t *replica, machine_job_t *job, const cake__group_request_t *request,
                        uint64_t time_ms)
{
    cake__buf_t *scratch = &replica->group->groups->scratch;
    cake__group_reply_t reply;
    if (job != NULL) {
        cake__put_u64(&job->requests, time_ms);
        cake__put_bytes(&job->requests, request, sizeof *request);
        cake__put_bytes(&job->requests, request->items.data, request->items.len);
        return job->requests.err;
    }
    const int err = cake__group_machine_run(&replica->machine, request, time_ms, scratch, &reply);
    if (err == 0)
        deliver_reply(replica, &reply);
    return err;
}

/* The leader's slot or the log of the client's own node answers a client. Only a session has the results whose values
 * the log leaves out, so the client gets those by resending its request. */
static void announce_outcome(cake__group_replica_t *replica, const cake__group_request_t *request,
                             const cake__group_outcome_t *outcome)
{
    cake_group_t *group = replica->group;
    cake__replica_publish_effects(replica, outcome);
    cake__state_checksum_vote(replica, request, outcome);
    if (!cake__replica_leads(replica) && request->node_id == group->groups->node->id &&
        request->sequence == cake__group_client_sequence(group, CAKE__GROUP_EXECUTE) &&
        !cake__results_have_references(outcome->results))
        cake__group_send_reply(group, &(cake__group_reply_t){request->node_id, request->run, request->sequence,
                                                             request->generation, outcome->results, 0});
}

/* Returns whether a later committed entry removes the results of this one from the session of its node. */
static bool is_superseded(const cake__group_replica_t *replica, uint64_t index, const cake__group_request_t *request)
{
    cake__group_request_t later;
    cake__group_outcome_t outcome;
    uint64_t time_ms;
    if (!cake__group_outcome_decode(request->items, &outcome))
        return false;
    cake__reader_t results = cake__reader(outcome.results.data, outcome.results.len);
    const uint64_t end = request->sequence + cake__group_skip_results(&results, UINT64_MAX);
    for (const uint64_t last = cake__min_u64(replica->raft.commit, index + SUCCESSORS); index < last;) {
        if (!cake__group_entry_decode(cake__raft_log_at(&replica->raft.log, ++index), &later, &time_ms) ||
            later.node_id != request->node_id)
            continue;
        const uint64_t kept = later.previous_sequence >> CAKE__KEPT_RESULTS_SHIFT;
        if (kept == 0 || later.sequence - kept >= end)
            return true;
    }
    return false;
}

static bool has_references(const cake__group_request_t *request)
{
    cake__group_outcome_t outcome;
    return request->kind == CAKE__GROUP_EXECUTE && cake__group_outcome_decode(request->items, &outcome) &&
           cake__results_have_references(outcome.results);
}

/* The size of the log does not limit the values that its references copy. A replica that catches up therefore skips the
 * results that no client awaits anymore. */
static bool may_omit_results(const cake__group_replica_t *replica, uint64_t index, const cake__group_request_t *request)
{
    return index < replica->raft.commit && has_references(request) && is_superseded(replica, index, request);
}

/* The node that has executed a request has its effects already. */
static int pass_outcome(cake__group_replica_t *replica, const cake__group_request_t *request, uint64_t index,
                        uint64_t time_ms)
{
    cake__group_outcome_t outcome;
    if (replica->speculation == NULL || !cake__group_outcome_decode(request->items, &outcome))
        return CAKE_EPARSE;
    int err = 0;
    if (index > replica->speculation->index) {
        cake__group_outcome_t needed = outcome;
        replica->speculation->time_ms = time_ms;
        if (may_omit_results(replica, index, request))
            needed.results.len = 0;
        err = cake__group_machine_replay(&replica->machine, request, &needed);
    }
    if (err == 0)
        announce_outcome(replica, request, &outcome);
    return err;
}

static int pass_requests(cake__group_replica_t *replica, machine_job_t *job, uint64_t until)
{
    cake__group_request_t request;
    uint64_t time_ms;
    int err = 0;
    for (uint64_t index = replica->applied + 1; index <= until && err == 0; index++) {
        if (cake__group_entry_decode(cake__raft_log_at(&replica->raft.log, index), &request, &time_ms))
            err = request.kind == CAKE__GROUP_EXECUTE ? pass_outcome(replica, &request, index, time_ms)
                                                      : pass_request(replica, job, &request, time_ms);
    }
    for (cake__group_read_t **read; err == 0 && (read = cake__replica_find_read(replica, until)) != NULL;) {
        if (cake__group_request_decode(cake__slice((*read)->request, (*read)->len), &request))
            err = pass_request(replica, job, &request, 0);
        cake__replica_drop_read(replica, read);
    }
    return err;
}

/* This function runs on a worker. Replies beyond the limit are dropped, and their clients resend the requests. */
static void run_requests(void *arg)
{
    machine_job_t *job = arg;
    cake__reader_t requests = cake__reader(job->requests.data, job->requests.len);
    cake__buf_t scratch = {.alloc = job->requests.alloc};
    while (cake__reader_left(&requests) > 0 && job->job.err == 0) {
        cake__group_request_t request;
        cake__group_reply_t reply;
        const uint64_t time_ms = cake__get_u64(&requests);
        memcpy(&request, requests.at, sizeof request);
        requests.at += sizeof request;
        request.items.data = cake__get_bytes(&requests, request.items.len);
        job->job.err = cake__group_machine_run(&job->job.replica->machine, &request, time_ms, &scratch, &reply);
        if (job->job.err != 0 || job->replies.len >= CAKE__GROUP_BACKLOG_BYTES)
            continue;
        const size_t start = job->replies.len;
        cake__put_u32(&job->replies, 0);
        cake__group_reply_encode(&reply, &job->replies);
        if (cake__buf_keep(&job->replies, start))
            cake__store_le(job->replies.data + start, job->replies.len - start - 4, 4);
    }
    cake__buf_free(&scratch);
}

/* This function runs on a worker. */
static void run_replay(void *arg)
{
    machine_job_t *job = arg;
    if (job->requests.err != 0 || !cake__group_outcome_decode(cake__buf_slice(&job->requests), &job->outcome)) {
        job->job.err = job->requests.err != 0 ? job->requests.err : CAKE_EPARSE;
        return;
    }
    cake__group_outcome_t needed = job->outcome;
    if (job->omits_results)
        needed.results.len = 0;
    job->job.err = cake__group_machine_replay(&job->job.replica->machine, &job->executed, &needed);
}

static void finish_replay(void *arg)
{
    machine_job_t *job = arg;
    cake__group_replica_t *replica = job->job.replica;
    if (replica->group->replica == replica && job->job.err == 0 && cake__replica_is_active(replica))
        announce_outcome(replica, &job->executed, &job->outcome);
    finish_job(job);
}

/* During a save, a change first has to copy the memory that it shares with the snapshot. */
static unsigned weight_of_effects(const cake__group_replica_t *replica)
{
    return replica->is_saving && !cake__replica_is_speculating(replica) ? SAVE_WEIGHT : 1;
}

/* Returns whether the entry has effects that the event loop thread must not apply. If so, *request is its request. */
static bool is_slow(const cake__group_replica_t *replica, uint64_t index, cake__group_request_t *request)
{
    const uint64_t snapshot_bytes = replica->group->groups->options.snapshot_after_bytes;
    const uint64_t inline_bytes = snapshot_bytes == 0 ? TURN_BYTES : cake__min_u64(snapshot_bytes / 16, TURN_BYTES);
    cake__group_outcome_t outcome;
    uint64_t time_ms;
    if (replica->speculation == NULL || index <= replica->speculation->index || index > replica->raft.commit ||
        !cake__group_entry_decode(cake__raft_log_at(&replica->raft.log, index), request, &time_ms) ||
        request->kind != CAKE__GROUP_EXECUTE)
        return false;
    return weight_of_effects(replica) * cake__raft_log_bytes(&replica->raft.log, index - 1, index) > inline_bytes ||
           (cake__group_outcome_decode(request->items, &outcome) && outcome.effects.len > 0 &&
            *(const uint8_t *)outcome.effects.data == CAKE__EXECUTED_SLOW);
}

/* Returns whether the next entry belongs on a worker. */
static bool offload_outcome(cake__group_replica_t *replica)
{
    const uint64_t index = replica->applied + 1;
    cake__group_request_t request;
    if (!is_slow(replica, index, &request))
        return false;
    machine_job_t *job = new_job(replica, index, true);
    if (job != NULL) {
        cake__put_bytes(&job->requests, request.items.data, request.items.len);
        cake__groups_note_copy(replica->group->groups, request.items.len);
        job->omits_results = may_omit_results(replica, index, &request);
        job->executed = request;
        job->executed.items = cake__buf_slice(&job->requests);
        job->job.finish = finish_replay;
        submit_job(job, run_replay);
    }
    return true;
}

static bool copies_values(const cake__group_replica_t *replica, uint64_t index)
{
    cake__group_request_t request;
    uint64_t time_ms;
    return index > replica->speculation->index &&
           cake__group_entry_decode(cake__raft_log_at(&replica->raft.log, index), &request, &time_ms) &&
           has_references(&request) && !is_superseded(replica, index, &request);
}

/* Returns the index up to which the machine may apply the log now. A leader's state has its own effects already. */
static uint64_t choose_entries(cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    cake_groups_t *groups = replica->group->groups;
    const size_t most = (size_t)cake__min_u64(raft->commit - replica->applied, JOB_ENTRIES);
    if (most == 0 || replica->speculation == NULL)
        return replica->applied + cake__raft_log_fit(&raft->log, replica->applied, most, JOB_BYTES);
    if (!cake__replica_is_speculating(replica) && cake__snapshot_policy_delays_writers(replica))
        return replica->applied;
    if (groups->turn_bytes >= TURN_BYTES) {
        cake__group_touch(replica->group);
        return replica->applied;
    }
    const unsigned weight = weight_of_effects(replica);
    const size_t count =
        cake__raft_log_fit(&raft->log, replica->applied, most, (TURN_BYTES - groups->turn_bytes) / weight);
    uint64_t until = replica->applied + (count > 0);
    for (cake__group_request_t request; until < replica->applied + count && !is_slow(replica, until + 1, &request);
         until++) {
        if (copies_values(replica, until)) {
            groups->turn_bytes += TURN_BYTES;
            break;
        }
    }
    groups->turn_bytes += weight * cake__raft_log_bytes(&raft->log, replica->applied, until);
    return until;
}

static void start_run(cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const uint64_t until = choose_entries(replica);
    if ((until == replica->applied && cake__replica_find_read(replica, until) == NULL) || offload_outcome(replica))
        return;
    if (replica->machine.kind->is_nonblocking) {
        finish_run(replica, until, pass_requests(replica, NULL, until));
        cake__replica_save_if_due(replica);
        if (until < raft->commit && cake__log_cache_find_evicted(replica, until, until + 1) == 0)
            cake__group_touch(replica->group);
        return;
    }
    machine_job_t *job = new_job(replica, until, true);
    if (job == NULL)
        return;
    job->job.err = pass_requests(replica, job, until);
    submit_job(job, run_requests);
}

static bool matches_log(const cake__group_replica_t *replica)
{
    const cake__raft_log_t *log = &replica->raft.log;
    return replica->applied >= log->base &&
           (!cake__replica_is_speculating(replica) ||
            cake__raft_log_contains(log, replica->speculation->index, replica->speculation->term));
}

void cake__replica_apply(cake__group_replica_t *replica)
{
    if (!cake__replica_is_active(replica))
        return;
    if (cake__list_is_linked(&replica->worker_link)) { /* A leader must wake up to hand over if no worker comes. */
        (void)cake__group_is_due(replica->group, replica->starved_ns);
        return;
    }
    switch (replica->phase) {
    case CAKE__MACHINE_UNLOADED:
        if (cake__group_is_due(replica->group, replica->phase_ns))
            start_load(replica);
        break;
    case CAKE__MACHINE_IDLE:
        if (matches_log(replica))
            start_run(replica);
        else
            cake__replica_rebuild_machine(replica, 0);
        break;
    case CAKE__MACHINE_BUSY: /* A leader must wake up to hand over if the machine stalls. */
        (void)cake__group_is_due(replica->group, replica->phase_ns);
        break;
    }
}
