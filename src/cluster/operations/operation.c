/* operation.c runs the steps of operations, and ends an operation on a timeout, a cancellation or the node's stop. */
#include "cluster/operations/operation.h"

#include "base/map.h"
#include "cluster/operations/replica_counts.h"
#include "node/features.h"
#include "register/view.h"

#include <stdarg.h>
#include <stdio.h>

#define EXTENSION          "datacake.operations"
#define OMISSION           "This message omits further lines. The callback on_line receives all lines.\n"
#define TICK_MS            50u
#define VERSION_MS         5000u
#define DEFAULT_TIMEOUT_MS 300000u

/* The first operation of a node adds this extension, so that the node's stop waits for the operations. */
typedef struct cake__operations {
    cake_node_t *node;
    size_t count;
    cake_event_fn stopped; /* This callback is set while the extension stops. */
    void *stopped_arg;
} operations_t;

/* The line follows a notice of the omission, and the message keeps as many of its first lines as fit. */
static void replace_last_line(cake__operation_t *operation, const char *line)
{
    char *message = operation->outcome.message;
    size_t kept = operation->last_line_at == 0 ? strlen(message) : operation->last_line_at - strlen(OMISSION);
    kept = cake__min_u64(kept, CAKE_CLUSTER_MESSAGE_MAX - sizeof OMISSION - strlen(line));
    while (kept > 0 && message[kept - 1] != '\n')
        kept--;
    (void)snprintf(message + kept, CAKE_CLUSTER_MESSAGE_MAX - kept, OMISSION "%s", line);
    operation->last_line_at = kept + strlen(OMISSION);
}

int cake__operation_say(cake__operation_t *operation, int result, const char *format, ...)
{
    char line[CAKE__OPERATION_LINE_MAX], *message = operation->outcome.message;
    va_list arguments;
    if (operation->is_silent)
        return result;
    va_start(arguments, format);
    (void)vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    if (operation->request.on_line != NULL)
        operation->request.on_line(line, operation->request.arg);
    const size_t len = strlen(message);
    if (operation->last_line_at == 0 && len + 1 + strlen(line) < CAKE_CLUSTER_MESSAGE_MAX)
        (void)snprintf(message + len, CAKE_CLUSTER_MESSAGE_MAX - len, "%s%s", len > 0 ? "\n" : "", line);
    else
        replace_last_line(operation, line);
    return result;
}

int cake__operation_wait(cake__operation_t *operation, const char *format, ...)
{
    char progress[sizeof operation->progress] = "";
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(progress, sizeof progress, format, arguments);
    va_end(arguments);
    if (strcmp(progress, operation->progress) == 0)
        return CAKE__OPERATION_WAITS;
    memcpy(operation->progress, progress, sizeof progress);
    if (operation->request.on_progress != NULL)
        operation->request.on_progress(progress, operation->request.arg);
    return CAKE__OPERATION_WAITS;
}

int cake__operation_ask_to_confirm(cake__operation_t *operation)
{
    operation->outcome.needs_confirm = true;
    return CAKE_ECONFLICT;
}

void cake__operation_begin_call(cake__operation_t *operation)
{
    operation->pending++;
}

void cake__operation_end_call(cake__operation_t *operation)
{
    CAKE_ASSERT(operation->pending > 0);
    operation->pending--;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

static void stop_if_idle(operations_t *all)
{
    if (all->stopped == NULL || all->count > 0)
        return;
    const cake_event_fn stopped = all->stopped;
    void *stopped_arg = all->stopped_arg;
    cake__free(all->node->alloc, all);
    stopped(stopped_arg);
}

static void finish(cake__operation_t *operation)
{
    operations_t *all = operation->all;
    CAKE_ASSERT(operation->pending == 0 && operation->result != CAKE__OPERATION_WAITS && all->count > 0);
    if (operation->action->release != NULL)
        operation->action->release(operation);
    if (operation->result != 0 && operation->outcome.message[0] == 0)
        cake__operation_say(operation, 0, "%s", cake_strerror(operation->result));
    operation->fn(operation->result, &operation->outcome, operation->arg);
    cake__buf_free(&operation->losses);
    cake__free(all->node->alloc, operation);
    all->count--;
    stop_if_idle(all);
}

static int interrupt(cake__operation_t *operation, int err, const char *cause)
{
    return cake__operation_say(operation, err, "%s%s%s", cause, operation->progress[0] != 0 ? ": " : "",
                               operation->progress);
}

static void note_members(cake__operation_t *operation)
{
    const cake_node_t *node = operation->node;
    uint64_t hash = 0;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        const uint64_t process[] = {hash, member->node_id, member->generation};
        if (cake__member_is_live(member))
            hash = cake__hash_bytes(process, sizeof process);
    }
    if (hash != operation->members_hash)
        operation->members_ns = cake__now_ns(node->env);
    operation->members_hash = hash;
}

/* Returns a live member that has published no version, or 0. */
static uint16_t find_unknown_version(const cake_node_t *node)
{
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        cake__version_t version;
        if (member->node_id != node->id && cake__member_is_live(member) &&
            !cake__node_version(node, member->node_id, &version))
            return member->node_id;
    }
    return 0;
}

/* Gossip brings the version of a starting node after the node itself, and a step would mistake that node for an old
 * one. The wait is limited, because version 0.1.0 publishes no version. A node that awaits the cluster's UUID knows no
 * voters yet, and a step would conclude that there are none. */
static int take_step(cake__operation_t *operation)
{
    cake_env_t *env = operation->node->env;
    note_members(operation);
    if (operation->request.action == CAKE_CLUSTER_WAIT)
        return operation->action->step(operation);
    const uint16_t unknown = find_unknown_version(operation->node);
    if (unknown == 0)
        operation->versions_ns = 0;
    else if (operation->versions_ns == 0)
        operation->versions_ns = cake__deadline_ns(env, VERSION_MS);
    if (cake__now_ns(env) < operation->versions_ns)
        return cake__operation_wait(operation, "waiting for node %u to report its version", unknown);
    if (operation->parts.registers != NULL && cake__registers_await_uuid(operation->parts.registers))
        return cake__operation_wait(operation, "waiting for the cluster's UUID from the other nodes");
    return operation->action->step(operation);
}

/* The timeout is checked after the step, so that even the shortest timeout allows one step. */
static int advance(cake__operation_t *operation)
{
    const cake_cluster_operation_t *request = &operation->request;
    if (operation->all->stopped != NULL)
        return interrupt(operation, CAKE_ECLOSED, "the node stopped before the operation had finished");
    if (request->is_canceled != NULL && request->is_canceled(request->arg))
        return interrupt(operation, CAKE_ECANCELED, "the operation was canceled");
    operation->parts = cake__cluster_parts(operation->node);
    const int result = operation->pending > 0 ? CAKE__OPERATION_WAITS : take_step(operation);
    if (result == CAKE__OPERATION_WAITS && cake__now_ns(operation->node->env) >= operation->deadline_ns)
        return interrupt(operation, CAKE_ETIMEDOUT, "the operation timed out");
    return result;
}

static void on_tick(void *arg)
{
    cake__operation_t *operation = arg;
    if (operation->result == CAKE__OPERATION_WAITS) {
        operation->result = advance(operation);
        if (operation->result != CAKE__OPERATION_WAITS && operation->pending > 0 && operation->action->cancel != NULL)
            operation->action->cancel(operation);
    }
    if (operation->result == CAKE__OPERATION_WAITS || operation->pending > 0)
        cake__timer_arm_ms(operation->node->env, &operation->tick, TICK_MS);
    else
        finish(operation);
}

/* ---- Starting ---------------------------------------------------------------------------------------------------- */

static int start_extension(cake_node_t *node, void *arg)
{
    return 0;
}

static void stop_extension(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    operations_t *all = arg;
    all->stopped = stopped;
    all->stopped_arg = stopped_arg;
    stop_if_idle(all);
}

static int find_operations(cake_node_t *node, operations_t **out)
{
    static const cake_extension_t extension = {EXTENSION, start_extension, stop_extension};
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    operations_t *all = *out = cake__node_extension_arg(node, EXTENSION);
    if (all != NULL)
        return 0;
    all = *out = cake__calloc(node->alloc, 1, sizeof *all);
    if (all == NULL)
        return CAKE_ENOMEM;
    all->node = node;
    const int err = cake_node_add_extension(node, &extension, all);
    if (err != 0)
        cake__free(node->alloc, all);
    return err;
}

static const cake__cluster_action_t *find_action(cake_cluster_action_t action)
{
    switch (action) {
    case CAKE_CLUSTER_WAIT:
        return &cake__cluster_wait;
    case CAKE_CLUSTER_FORGET:
        return &cake__cluster_forget;
    case CAKE_CLUSTER_REPLICAS:
        return &cake__cluster_replicas;
    case CAKE_CLUSTER_RECOVER:
        return &cake__cluster_recover;
    case CAKE_CLUSTER_CREATE_KEYSPACE:
        return &cake__cluster_create_keyspace;
    case CAKE_CLUSTER_ALTER_KEYSPACE:
        return &cake__cluster_alter_keyspace;
    case CAKE_CLUSTER_DELETE_KEYSPACE:
        return &cake__cluster_delete_keyspace;
    case CAKE_CLUSTER_PAUSE_MOVES:
        return &cake__cluster_pause;
    case CAKE_CLUSTER_RESUME_MOVES:
        return &cake__cluster_resume;
    }
    return NULL;
}

typedef struct {
    cake_node_t *node;
    const cake_cluster_operation_t *request;
    cake_cluster_outcome_fn fn;
    void *arg;
    const cake__cluster_action_t *action; /* If this is NULL, the request names the action. */
} operation_start_t;

typedef struct {
    cake__operation_t operation;
    max_align_t state[];
} operation_block_t;

static int start_operation(void *arg)
{
    const operation_start_t *start = arg;
    cake_node_t *node = start->node;
    cake_cluster_operation_t request;
    if (start->request == NULL || cake__options_copy(&request, sizeof request, start->request) != 0)
        return CAKE_EINVAL;
    const cake__cluster_action_t *action = start->action != NULL ? start->action : find_action(request.action);
    if (action == NULL || (request.group != NULL && strlen(request.group) > CAKE_GROUP_NAME_MAX))
        return CAKE_EINVAL;
    operations_t *all;
    const int err = find_operations(node, &all);
    if (err != 0 || all->count == CAKE__OPERATIONS_MAX)
        return err != 0 ? err : CAKE_EBUSY;
    operation_block_t *block = cake__calloc(node->alloc, 1, sizeof *block + action->state_size);
    if (block == NULL)
        return CAKE_ENOMEM;
    cake__operation_t *operation = &block->operation;
    *operation = (cake__operation_t){
        .node = node,
        .request = request,
        .started_ns = cake__now_ns(node->env),
        .state = block->state,
        .all = all,
        .action = action,
        .tick = CAKE_TIMER_INIT(on_tick, operation),
        .deadline_ns = cake__deadline_ns(node->env, request.timeout_ms != 0 ? request.timeout_ms : DEFAULT_TIMEOUT_MS),
        .losses.alloc = node->alloc,
        .result = CAKE__OPERATION_WAITS,
        .outcome = CAKE_CLUSTER_OUTCOME_INIT,
        .fn = start->fn,
        .arg = start->arg};
    if (request.group != NULL)
        operation->request.group = memcpy(operation->group, request.group, strlen(request.group) + 1);
    if (request.keyspace != NULL) /* A name that is cut here is still too long for a sharded keyspace. */
        (void)snprintf(operation->keyspace, sizeof operation->keyspace, "%s", request.keyspace);
    operation->request.keyspace = operation->keyspace;
    cake__counts_read(&request, &operation->counts);
    operation->request.data_centers = NULL;
    all->count++;
    cake__timer_arm_ms(node->env, &operation->tick, 0);
    return 0;
}

int cake__operation_start(cake_node_t *node, const cake__cluster_action_t *action,
                          const cake_cluster_operation_t *request, cake_cluster_outcome_fn fn, void *arg)
{
    operation_start_t start = {node, request, fn, arg, action};
    return fn == NULL ? CAKE_EINVAL : cake__node_call(node, start_operation, &start);
}

int cake_cluster_operate_async(cake_node_t *node, const cake_cluster_operation_t *operation, cake_cluster_outcome_fn fn,
                               void *arg)
{
    return cake__operation_start(node, NULL, operation, fn, arg);
}

/* ---- The blocking call ------------------------------------------------------------------------------------------- */

typedef struct {
    cake_env_t *env;
    cake_gate_t gate;
    int err;
    cake_cluster_outcome_t outcome;
} operation_waiter_t;

static void wake_waiter(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    operation_waiter_t *waiter = arg;
    waiter->err = err;
    waiter->outcome = *outcome;
    waiter->env->ops->gate_open(waiter->env, &waiter->gate);
}

int cake_cluster_operate(cake_node_t *node, const cake_cluster_operation_t *operation, cake_cluster_outcome_t *outcome)
{
    if (outcome != NULL && outcome->size < sizeof *outcome)
        return CAKE_EINVAL;
    operation_waiter_t waiter = {.outcome = CAKE_CLUSTER_OUTCOME_INIT};
    int err = cake__node_hold(node);
    if (err == 0) {
        operation_start_t start = {node, operation, wake_waiter, &waiter};
        waiter.env = node->env;
        err = cake__run_and_wait(node->env, start_operation, &start, &waiter.gate);
        cake__node_release(node);
    }
    if (err != 0)
        snprintf(waiter.outcome.message, sizeof waiter.outcome.message, "cannot start the operation: %s",
                 cake_strerror(err));
    if (outcome != NULL) {
        waiter.outcome.size = outcome->size;
        *outcome = waiter.outcome;
    }
    return err != 0 ? err : waiter.err;
}
