/* group_workload.c is the built-in workload for Raft groups, with the checker "history".
 *
 * Every request has a unique number. The state of a replica is the count and a running hash of its commands, and every
 * result contains the request's number and that state. The first replica that applies a position appends it to the
 * group's history, and all other replicas must then reach the same hash at that position.
 *
 * A command enters the history between its call and its result, so the history is a linearization of the commands. A
 * query must return a state of the history that is at least as new as every result that preceded its call. These rules
 * check linearizability in constant time per request. */
#include "group/wire.h"
#include "sim/workloads/groups.h"
#include "sim/waivers.h"

#include <inttypes.h>
#include <stdio.h>

#define GROUPS_MAX     5u
#define BLOCK_WORDS    512u /* Commands and snapshots are padded with blocks of this many 64-bit words. */
#define COMMAND_BYTES  (96u << 10)
#define FINAL_ROUND_NS (15 * CAKE__SECOND_NS)

typedef struct chain_run chain_run_t;

typedef struct chain_value {
    uint64_t count;
    uint64_t hash;
    uint64_t time_ms;
} chain_value_t;

typedef struct chain_group {
    chain_run_t *run;
    char name[2];
    const char *kind;
    cake_group_options_t options;
    uint64_t snapshot_blocks;
    cake__observed_group_t *observed;
    bool is_rescued; /* A rescue may lose commands, so the history is no longer checked. */
    cake_group_t *handles[CAKE__TRIAL_NODES_MAX];
    uint64_t *hashes; /* hashes[i] is the hash after the command at position i + 1. */
    size_t count;
    size_t capacity;
    uint64_t returned;                            /* This is the greatest position that a client has received. */
    uint64_t last_applied[CAKE__TRIAL_NODES_MAX]; /* This is the greatest applied request number of each node. */
} chain_group_t;

typedef struct chain_state {
    chain_group_t *group;
    chain_value_t value;
} chain_state_t;

typedef struct chain_result {
    uint64_t number;
    chain_value_t value;
} chain_result_t;

typedef enum chain_outcome { CHAIN_PENDING, CHAIN_SUCCEEDED, CHAIN_REJECTED, CHAIN_UNCERTAIN } chain_outcome_t;

typedef struct chain_request {
    chain_group_t *group;
    cake__trial_node_t *node;
    uint32_t starts; /* This number identifies the process of the node. */
    uint64_t number;
    uint64_t sent_ns;
    uint64_t checksum;
    uint64_t floor;    /* This was group->returned at the time of the call. */
    uint64_t position; /* This is the command's position in the history, or 0. */
    chain_outcome_t outcome;
    bool is_query;
    bool must_succeed;
} chain_request_t;

struct chain_run {
    cake__trial_t *trial;
    cake__deletion_run_t *deletions; /* This is NULL in runs that delete no group. */
    chain_group_t groups[GROUPS_MAX];
    size_t group_count;
    chain_request_t **requests;
    size_t request_count;
    size_t request_capacity;
    size_t pending;
    size_t failures;
    uint64_t query_percent;
    uint64_t padding_max;
    uint8_t command[COMMAND_BYTES];
};

static uint64_t draw_below(const chain_run_t *run, uint64_t bound)
{
    return cake__below(run->trial, CAKE__TRIAL_DRAW_WORKLOAD, bound);
}

/* Reports a violation unless `holds` is true. The message consists of the subject, its number and the problem. */
static bool require(const chain_group_t *group, bool holds, const char *subject, uint64_t number, const char *problem)
{
    if (!holds && !cake__waive(group->run->trial, "unchecked-rescued-group", group->is_rescued) &&
        !cake__waive_second_group(group->run->trial))
        cake__violation(group->run->trial, "history", "%s %" PRIu64 " of group %s %s", subject, number, group->name,
                        problem);
    return holds;
}

static void require_of(const chain_request_t *request, bool holds, const char *problem)
{
    (void)require(request->group, holds, request->is_query ? "query" : "command", request->number, problem);
}

static bool is_in_history(const chain_group_t *group, chain_value_t value)
{
    return value.count <= group->count && value.hash == (value.count == 0 ? 0 : group->hashes[value.count - 1]);
}

/* ---- The state machine ------------------------------------------------------------------------------------------- */

static bool is_out_of_memory(const chain_run_t *run)
{
    return cake__world_fails_alloc(run->trial->world);
}

static int chain_copy(void *state, void **out)
{
    const chain_state_t *original = state;
    if (is_out_of_memory(original->group->run))
        return CAKE_ENOMEM;
    *out = memcpy(cake__sim_alloc(sizeof *original), original, sizeof *original);
    return 0;
}

static int chain_create(void *arg, const char *name, void **state)
{
    chain_run_t *run = arg;
    return chain_copy(&(chain_state_t){.group = &run->groups[name[0] - 'A']}, state);
}

static void chain_free(void *state)
{
    cake__free(&cake__libc_alloc, state);
}

/* Returns the request that a client sent with these bytes, or NULL after reporting a violation. */
static chain_request_t *find_request(const chain_group_t *group, cake_slice_t bytes, bool is_query)
{
    uint64_t number = UINT64_MAX;
    if (bytes.len >= sizeof number)
        memcpy(&number, bytes.data, sizeof number);
    chain_request_t *request = number < group->run->request_count ? group->run->requests[number] : NULL;
    const bool is_intact = request != NULL && request->group == group && request->is_query == is_query &&
                           request->checksum == cake__group_checksum(bytes, 0);
    return require(group, is_intact, "request", number, "was not sent by any client") ? request : NULL;
}

static void extend_history(chain_group_t *group, chain_request_t *request, uint64_t hash)
{
    uint64_t *last = &group->last_applied[request->node->id - 1];
    require_of(request, request->position == 0, "was applied twice");
    require_of(request, request->outcome != CHAIN_REJECTED, "was applied after a definite error");
    require_of(request, *last <= request->number || group->run->requests[*last]->starts != request->starts,
               "was applied after a later command of the same process");
    *last = cake__max_u64(*last, request->number);
    group->hashes = cake__grow(&cake__libc_alloc, group->hashes, group->count, &group->capacity, sizeof hash);
    CAKE_ASSERT(group->hashes != NULL);
    group->hashes[group->count++] = hash;
    request->position = group->count;
}

/* A callback may either return or ignore an error of its stream, so this machine does both. */
static int write_result(const chain_state_t *state, const chain_request_t *request, cake_output_t *output)
{
    const chain_result_t result = {request->number, state->value};
    const int err = cake_output_write(output, &result, sizeof result);
    return request->number % 2 == 0 ? err : 0;
}

static int chain_apply(void *arg, const cake_entry_t *entry, cake_output_t *output)
{
    chain_state_t *state = arg;
    chain_value_t *value = &state->value;
    chain_request_t *request = find_request(state->group, entry->command, false);
    if (request == NULL)
        return CAKE_EINVAL;
    require_of(request, entry->index == ++value->count, "has an index that does not follow the previous index");
    require_of(request, entry->time_ms >= value->time_ms, "has an earlier time than the previous command");
    if (is_out_of_memory(state->group->run)) /* The state is half changed, so the replica must discard it. */
        return CAKE_ENOMEM;
    value->time_ms = entry->time_ms;
    value->hash = cake__mix64(value->hash ^ request->checksum) + entry->time_ms;
    if (value->count == state->group->count + 1)
        extend_history(state->group, request, value->hash);
    (void)require(state->group, is_in_history(state->group, *value), "position", value->count,
                  "differs between two replicas");
    return write_result(state, request, output);
}

static int chain_query(void *arg, cake_slice_t query, cake_output_t *output)
{
    const chain_state_t *state = arg;
    const chain_request_t *request = find_request(state->group, query, true);
    return request == NULL ? CAKE_EINVAL : write_result(state, request, output);
}

/* Each snapshot has its own salt, so that chain_load detects a mix of chunks from two snapshots of the same state. */
static int chain_save(void *view, cake_output_t *output)
{
    const chain_state_t *state = view;
    const chain_result_t header = {cake_sim_draw(state->group->run->trial), state->value};
    uint64_t block[BLOCK_WORDS] = {0};
    (void)cake_output_write(output, &header, sizeof header);
    for (uint64_t i = 0; i < state->group->snapshot_blocks; i++) {
        block[0] = header.number + i;
        (void)cake_output_write(output, block, sizeof block);
    }
    return is_out_of_memory(state->group->run) ? CAKE_ENOMEM : 0;
}

static int chain_load(void *arg, cake_input_t *input)
{
    chain_state_t *state = arg;
    chain_result_t header;
    uint64_t block[BLOCK_WORDS];
    int err = cake_input_read(input, &header, sizeof header);
    bool is_intact = state->value.count == 0 && is_in_history(state->group, header.value);
    for (uint64_t i = 0; i < state->group->snapshot_blocks && err == 0; i++) {
        err = cake_input_read(input, block, sizeof block);
        is_intact &= block[0] == header.number + i;
    }
    state->value = header.value;
    (void)require(state->group, err == 0 ? is_intact && cake_input_left(input) == 0 : err != CAKE_EPARSE,
                  "the snapshot at position", header.value.count, "was not loaded as it was saved");
    return err;
}

#define CHAIN_MACHINE(name, freeze_fn, nonblocking)                                                                    \
    {                                                                                                                  \
        .size = sizeof(cake_machine_t), .kind = (name), .create = chain_create, .destroy = chain_free,                 \
        .apply = chain_apply, .query = chain_query, .save = chain_save, .load = chain_load, .freeze = (freeze_fn),     \
        .release = chain_free, .is_nonblocking = (nonblocking)                                                         \
    }

static const cake_machine_t kinds[] = {
    CHAIN_MACHINE("blocking", NULL, false),
    CHAIN_MACHINE("blocking-freeze", chain_copy, false),
    CHAIN_MACHINE("nonblocking", NULL, true),
    CHAIN_MACHINE("nonblocking-freeze", chain_copy, true),
};

/* ---- Clients ----------------------------------------------------------------------------------------------------- */

static bool must_succeed(const cake__trial_t *trial)
{
    return trial->plan.kinds == 0 ||
           (!trial->is_chaotic && cake__world_now_ns(trial->world) >= trial->calm_since_ns + CAKE__RECOVERY_NS);
}

static void check_result(const chain_request_t *request, cake_slice_t bytes)
{
    chain_group_t *group = request->group;
    chain_result_t result = {.number = UINT64_MAX};
    if (bytes.len == sizeof result)
        memcpy(&result, bytes.data, sizeof result);
    require_of(request, result.number == request->number, "received a result that is not its own");
    require_of(request, is_in_history(group, result.value), "returned a state that is not in the history");
    require_of(request, request->is_query || result.value.count == request->position, "returned the wrong position");
    require_of(request, result.value.count >= request->floor, "returned a stale state");
    group->returned = cake__max_u64(group->returned, result.value.count);
}

static bool is_error_explained(const chain_request_t *request, int err)
{
    cake__trial_t *trial = request->node->trial;
    const cake__needs_t needs =
        cake__needs_of_groups(request->node, request->sent_ns, cake__observed_group(trial, request->group->name));
    if (cake__waive_second_group(trial))
        return true;
    if (request->must_succeed) /* A rescue may have lost the node's session. */
        return cake__waive(trial, "unchecked-rescued-group", request->group->is_rescued && err == CAKE_EUNCERTAIN);
    if (err == CAKE_ENOTENOUGHNODES || (err == CAKE_EUNCERTAIN && !request->is_query))
        return cake__excuse_unavailable(&needs);
    if (err == CAKE_ECLOSED)
        return request->node->state != CAKE__IS_UP && cake__excuse_error(&needs, CAKE__BY_HOST);
    return err == CAKE_ENOMEM && cake__excuse_error(&needs, CAKE__BY_ALLOC);
}

static void finish_request(chain_request_t *request, chain_outcome_t outcome)
{
    cake_sim_result_t *totals = request->node->trial->result;
    require_of(request, request->outcome == CHAIN_PENDING, "completed twice");
    require_of(request, outcome != CHAIN_REJECTED || request->position == 0, "was applied, but got a definite error");
    request->outcome = outcome;
    request->node->trial->successes += outcome == CHAIN_SUCCEEDED;
    request->group->run->pending--;
    request->group->run->failures += outcome != CHAIN_SUCCEEDED;
    if (request->is_query) {
        totals->reads += outcome == CHAIN_SUCCEEDED;
        return;
    }
    totals->writes_asked++;
    totals->writes_acked += outcome == CHAIN_SUCCEEDED;
    totals->writes_refused += outcome == CHAIN_REJECTED;
    totals->writes_unknown += outcome == CHAIN_UNCERTAIN;
}

static void send_request(chain_group_t *group, cake__trial_node_t *node, bool is_query);

static void send_any_request(chain_group_t *group, cake__trial_node_t *node)
{
    if (node->trial->is_chaotic && node->state == CAKE__IS_UP)
        send_request(group, node, draw_below(group->run, 100) < group->run->query_percent);
}

/* A stale read is most likely right after a result, so a client often continues immediately, on any node. */
static void on_result(int err, cake_slice_t result, void *arg)
{
    chain_request_t *request = arg;
    chain_group_t *group = request->group;
    cake__trial_t *trial = group->run->trial;
    cake__note_of(request->node, CAKE__MARK_NONE, "request %" PRIu64 " to group %s: %s", request->number, group->name,
                  err == 0 ? "ok" : cake_err_name(err));
    finish_request(request, err == 0 ? CHAIN_SUCCEEDED : err == CAKE_EUNCERTAIN ? CHAIN_UNCERTAIN : CHAIN_REJECTED);
    if (err == 0)
        check_result(request, result);
    else if (!is_error_explained(request, err))
        cake__violation(trial, "answers", "request %" PRIu64 " of node %u to group %s failed unexpectedly with %s",
                        request->number, request->node->id, group->name, cake_err_name(err));
    if (err != 0 || draw_below(group->run, 3) != 0)
        return;
    cake__trial_node_t *next = trial->nodes[draw_below(group->run, trial->node_count)];
    if (next == request->node)
        send_any_request(group, next);
    else if (trial->is_chaotic && next->state == CAKE__IS_UP && group->handles[next->id - 1] != NULL)
        send_request(group, next, true);
}

/* Opening waits for the node's event loop, so the loop of another node can use only a handle that is already open. */
static int open_handle(chain_group_t *group, const cake__trial_node_t *node, cake_group_t **out)
{
    cake_group_t **handle = &group->handles[node->id - 1];
    const int err = *handle != NULL
                        ? 0
                        : cake_group_open(node->group_host->groups, group->name, group->kind, &group->options, handle);
    *out = *handle;
    return err;
}

static void send_request(chain_group_t *group, cake__trial_node_t *node, bool is_query)
{
    chain_run_t *run = group->run;
    cake_group_t *handle;
    int err = open_handle(group, node, &handle);
    chain_request_t *request = cake__sim_alloc(sizeof *request);
    const uint64_t number = run->request_count;
    const size_t len = sizeof number + draw_below(run, run->padding_max);
    memcpy(run->command, &number, sizeof number);
    *request = (chain_request_t){.group = group,
                                 .node = node,
                                 .starts = node->starts,
                                 .number = number,
                                 .checksum = cake__group_checksum(cake__slice(run->command, len), 0),
                                 .sent_ns = cake__world_now_ns(run->trial->world),
                                 .floor = group->returned,
                                 .is_query = is_query,
                                 .must_succeed = must_succeed(run->trial)};
    run->requests = cake__grow(&cake__libc_alloc, run->requests, number, &run->request_capacity, sizeof(void *));
    CAKE_ASSERT(run->requests != NULL);
    run->requests[run->request_count++] = request;
    run->pending++;
    run->trial->requests++;
    cake__note_of(node, CAKE__MARK_NONE, "request %" PRIu64 " to group %s is a %s", number, group->name,
                  is_query ? "query" : "command");
    if (err == 0)
        err = (is_query ? cake_group_query_async : cake_group_submit_async)(handle, run->command, len, on_result,
                                                                            request);
    if (err != 0)
        on_result(err, cake__slice(NULL, 0), request);
}

/* ---- Hooks ------------------------------------------------------------------------------------------------------- */

static void draw_group(chain_run_t *run, size_t index)
{
    static const uint8_t replicas[] = {1, 3, 3, 3, 5};
    cake__trial_t *trial = run->trial;
    chain_group_t *group = &run->groups[index];
    *group = (chain_group_t){.run = run, .name = {(char)('A' + index)}, .options = CAKE_GROUP_OPTIONS_INIT};
    group->kind = kinds[draw_below(run, CAKE_COUNT_OF(kinds))].kind;
    group->options.replicas = replicas[draw_below(run, CAKE_COUNT_OF(replicas))];
    group->options.min_replicas =
        1 + (uint32_t)draw_below(run, cake__min_u64(group->options.replicas, trial->options.nodes));
    if (index == 0 && draw_below(run, run->padding_max > BLOCK_WORDS ? 2 : 12) == 0)
        group->snapshot_blocks = 250 + draw_below(run, 600);
    group->observed = cake__observed_group(trial, group->name);
    group->observed->replicas = group->options.replicas;
    cake__note(trial, "group %s has the kind %s, %u replicas and %" PRIu64 " blocks per snapshot", group->name,
               group->kind, (unsigned)group->options.replicas, group->snapshot_blocks);
}

static void *begin_run(cake_sim_t *sim, void *arg)
{
    chain_run_t *run = cake__sim_alloc(sizeof *run);
    run->trial = sim;
    run->group_count = 1 + draw_below(run, GROUPS_MAX);
    run->query_percent = 10 + draw_below(run, 40);
    run->padding_max = draw_below(run, 32) == 0 ? COMMAND_BYTES - sizeof(uint64_t) : 100;
    for (size_t i = 0; i < run->group_count; i++)
        draw_group(run, i);
    for (size_t i = 0; i < CAKE_COUNT_OF(kinds); i++)
        sim->groups->machines[i].arg = run;
    if (draw_below(run, 3) == 0)
        run->deletions = cake__deletion_run_begin(sim);
    return run;
}

static void end_run(void *arg)
{
    chain_run_t *run = arg;
    for (size_t i = 0; i < run->request_count; i++)
        cake__free(&cake__libc_alloc, run->requests[i]);
    for (size_t i = 0; i < run->group_count; i++)
        cake__free(&cake__libc_alloc, run->groups[i].hashes);
    cake__deletion_run_end(run->deletions);
    cake__free(&cake__libc_alloc, run->requests);
    cake__free(&cake__libc_alloc, run);
}

/* The first group is busy, and the last group is idle most of the time. */
static void send_burst(void *arg, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    chain_run_t *run = arg;
    for (uint64_t left = 1 + draw_below(run, 2 + sim->plan.crowd); left > 0; left--)
        send_any_request(&run->groups[draw_below(run, 1 + draw_below(run, run->group_count))], sim->nodes[node_id - 1]);
    if (run->deletions != NULL && sim->is_chaotic && sim->nodes[node_id - 1]->state == CAKE__IS_UP)
        cake__deletion_run_step(run->deletions, sim->nodes[node_id - 1]);
}

static void abandon_requests(void *arg, cake_sim_t *sim, uint16_t node_id)
{
    chain_run_t *run = arg;
    for (size_t i = 0; i < run->group_count; i++)
        run->groups[i].handles[node_id - 1] = NULL;
    for (size_t i = 0; i < run->request_count; i++) {
        chain_request_t *request = run->requests[i];
        if (request->node->id != node_id || request->outcome != CHAIN_PENDING)
            continue;
        require_of(request, !request->node->is_stopped, "did not complete before its node stopped");
        finish_request(request, CHAIN_UNCERTAIN);
    }
}

static bool is_round_over(void *arg)
{
    const chain_run_t *run = arg;
    return run->pending == 0 || cake__has_failed(run->trial);
}

/* Rescues the replica with the newest log. Returns false if no replica is left. */
static bool rescue_group(chain_group_t *group)
{
    cake__trial_node_t *best = cake__newest_replica(group->run->trial, group->observed);
    cake_group_t *handle;
    if (best == NULL || open_handle(group, best, &handle) != 0)
        return false;
    const int err = cake__rescue_replica(best, group->observed, handle);
    group->is_rescued |= err == 0;
    return err == 0 || err == CAKE_ECONFLICT; /* After CAKE_ECONFLICT, the group has its majority and must serve. */
}

/* The transfer races with the requests of the final round. Its target may not be a voter. */
static void transfer_leadership(chain_group_t *group)
{
    cake__trial_t *trial = group->run->trial;
    cake_group_t *handle = group->handles[draw_below(group->run, trial->node_count)];
    const uint16_t target = (uint16_t)draw_below(group->run, trial->node_count + 1);
    const bool is_required = must_succeed(trial);
    const int err = cake_group_transfer(handle, target);
    if (is_required && err != 0 && err != CAKE_EUNAVAILABLE)
        cake__violation(trial, "answers", "the transfer of group %s to node %u failed with %s", group->name, target,
                        cake_err_name(err));
}

static void run_final_round(chain_run_t *run)
{
    cake__trial_t *sim = run->trial;
    run->failures = 0;
    for (chain_group_t *group = run->groups; group < run->groups + run->group_count; group++) {
        if (cake__is_group_lost(sim, group->observed) && !rescue_group(group))
            continue;
        for (uint32_t i = 0; i < sim->node_count; i++) {
            send_request(group, sim->nodes[i], true);
            send_request(group, sim->nodes[i], false);
        }
        if (draw_below(run, 4) == 0)
            transfer_leadership(group);
    }
    (void)cake__world_run_until(sim->world, is_round_over, run, cake__world_now_ns(sim->world) + FINAL_ROUND_NS);
    for (size_t i = 0; i < run->request_count; i++)
        require_of(run->requests[i], run->requests[i]->outcome != CHAIN_PENDING, "never completed");
}

static void check_run(void *arg, cake_sim_t *sim)
{
    chain_run_t *run = arg;
    for (bool is_last = false; !is_last && !cake__has_failed(sim); is_last |= run->failures == 0) {
        is_last = must_succeed(sim);
        run_final_round(run);
    }
    for (uint32_t i = 0; i < sim->node_count; i++)
        cake__check_wal_size(sim->nodes[i]);
}

const cake_sim_workload_t *cake_sim_group_workload(void)
{
    static const cake_machine_t *const machines[] = {&kinds[0], &kinds[1], &kinds[2], &kinds[3],
                                                     &cake__deletion_machine};
    static const cake_sim_workload_t workload = {.size = sizeof workload,
                                                 .name = "groups",
                                                 .begin = begin_run,
                                                 .end = end_run,
                                                 .gone = abandon_requests,
                                                 .step = send_burst,
                                                 .check = check_run,
                                                 .machines = machines,
                                                 .machine_count = CAKE_COUNT_OF(machines)};
    return &workload;
}

bool cake__has_group_workload(const cake__trial_t *trial)
{
    return trial->workload.begin == begin_run;
}
