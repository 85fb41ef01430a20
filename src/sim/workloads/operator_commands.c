/* operator_commands.c runs the commands of the simulated operator (operator.h), and implements the checker "progress".
 * No thread waits for a command, so its node can crash at any step. */
#include "sim/workloads/operator.h"
#include "sim/signals.h"

#include <stdio.h>

#define POLL_MS        20u
#define REPEAT_NS      (300 * CAKE_NS_PER_MS)
#define TIMEOUT_MS     20000u
#define INTERRUPTS_MAX 2u

static void describe(const cake_cluster_operation_t *operation, char *text, size_t size)
{
    static const char *const signals[] = {
        [CAKE_SIGNAL_READY] = "", [CAKE_SIGNAL_SERVING] = " --serving", [CAKE_SIGNAL_SAFE_TO_STOP] = " --safe-to-stop"};
    const char *confirm = operation->confirm ? " --confirm" : "";
    if (operation->action == CAKE_CLUSTER_WAIT)
        snprintf(text, size, "wait%s", signals[operation->signal]);
    else if (operation->action == CAKE_CLUSTER_FORGET)
        snprintf(text, size, "forget %u%s%s", operation->node_id, operation->drain ? " --drain" : "", confirm);
    else if (operation->action == CAKE_CLUSTER_REPLICAS)
        snprintf(text, size, "replicas %u%s", (unsigned)operation->count, confirm);
    else if (operation->action == CAKE_CLUSTER_CREATE_KEYSPACE)
        snprintf(text, size, "keyspace create %s", operation->keyspace);
    else
        snprintf(text, size, "recover%s", confirm);
}

/* ---- One attempt ------------------------------------------------------------------------------------------------- */

static void end_attempt(cake__instruction_t *command, int err, const char *message)
{
    char name[48];
    describe(&command->operation, name, sizeof name);
    cake__note_of(command->node, CAKE__MARK_EVENT, "`%s` ends with %s: %s", name, err == 0 ? "ok" : cake_err_name(err),
                  message);
    snprintf(command->message, sizeof command->message, "%.*s", (int)sizeof command->message - 1, message);
    for (char *line_end; (line_end = strchr(command->message, '\n')) != NULL;)
        *line_end = ' ';
    command->err = err;
    command->state = err == 0 || command->is_tried_once ? CAKE__ATTEMPT_DONE : CAKE__ATTEMPT_DUE;
    command->due_ns = cake__world_now_ns(command->node->trial->world) + REPEAT_NS;
}

static void on_progress(const char *message, void *arg)
{
    cake__instruction_t *command = arg;
    snprintf(command->message, sizeof command->message, "%s", message);
    cake__note_of(command->node, CAKE__MARK_NONE, "progress: %s", message);
}

static void on_line(const char *line, void *arg)
{
    cake__instruction_t *command = arg;
    const size_t len = strlen(command->lines);
    (void)snprintf(command->lines + len, sizeof command->lines - len, "%s ", line + strspn(line, " "));
}

/* A lone survivor may have crashed before its slow disk had stored the voters. Its recovery then chooses a new set. */
static void accept_new_voters(const cake__trial_node_t *node)
{
    if (node->registers != NULL && cake__member_count(node->trial) == 1 && cake__register_voters(node) == 0)
        cake__acceptors_forget(node->trial);
}

/* `forget` succeeds even if the votes of a stopped node cannot move yet. A second line then says what to do.
 * Such a line remains after --confirm if a sharded keyspace has more replicas than there are nodes. */
static void on_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    cake__instruction_t *command = arg;
    const bool may_remain = command->operation.confirm && command->node->trial->shards != NULL &&
                            strstr(outcome->message, "repeat this command") == NULL;
    const bool has_advice = err == 0 && command->operation.action == CAKE_CLUSTER_FORGET && !command->operation.drain &&
                            strchr(outcome->message, '\n') != NULL && !may_remain;
    command->outcome = *outcome;
    end_attempt(command, has_advice ? CAKE_ECONFLICT : err, outcome->message);
    command->operation.confirm |= (outcome->needs_confirm || has_advice) && command->may_confirm;
    if (outcome->needs_confirm && command->operation.action == CAKE_CLUSTER_RECOVER)
        accept_new_voters(command->node);
    if (err == 0 && command->operation.action == CAKE_CLUSTER_WAIT && command->operation.signal == CAKE_SIGNAL_READY)
        cake__check_ready(command->node);
}

static void on_posted(void *arg)
{
    cake__instruction_t *command = arg;
    command->lines[0] = 0;
    const int err = command->node->state == CAKE__IS_UP
                        ? cake_cluster_operate_async(command->node->node, &command->operation, on_outcome, command)
                        : CAKE_ECLOSED;
    if (err != 0)
        end_attempt(command, err, "the command could not start");
}

/* A node that is being removed is not a good place for the command, because it may have left before a repetition. */
static void start_attempt(cake__operator_run_t *run, cake__instruction_t *command)
{
    char name[48];
    cake__trial_node_t *node = command->through;
    if (node == NULL)
        node = cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
    for (size_t i = 0; i < CAKE__OPERATORS; i++) {
        if (run->commands[i].operation.node_id == node->id)
            return;
    }
    if (node->state != CAKE__IS_UP)
        return;
    describe(&command->operation, name, sizeof name);
    cake__note_of(node, CAKE__MARK_EVENT, "runs `%s`", name);
    command->state = CAKE__ATTEMPT_RUNNING;
    command->node = node;
    command->starts = node->starts;
    command->post = (cake_post_t){.fn = on_posted, .arg = command};
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &command->post);
}

/* ---- Repetitions ------------------------------------------------------------------------------------------------- */

/* Random crashes seldom hit the short time in which a command changes the cluster. */
static bool try_to_interrupt(cake__operator_run_t *run, const cake__instruction_t *command)
{
    if (command->state != CAKE__ATTEMPT_RUNNING || command->operation.action == CAKE_CLUSTER_WAIT ||
        cake__operator_below(run, 16) != 0)
        return false;
    cake__trial_node_t *coordinator = cake__first_member(run->trial);
    cake__chaos_crash(cake__operator_below(run, 2) == 0 ? command->node : coordinator);
    return true;
}

static void advance(cake__operator_run_t *run, cake__instruction_t *command, uint64_t began_ns)
{
    cake__trial_t *trial = run->trial;
    const uint64_t now_ns = cake__world_now_ns(trial->world);
    if (command->state == CAKE__ATTEMPT_RUNNING &&
        (command->node->starts != command->starts || command->node->state == CAKE__IS_DOWN))
        end_attempt(command, CAKE_ECLOSED, "the node has crashed");
    if (command->state == CAKE__ATTEMPT_DUE && now_ns >= command->due_ns)
        start_attempt(run, command);
    if (command->state == CAKE__ATTEMPT_DONE || trial->is_chaotic ||
        now_ns < cake__max_u64(began_ns, trial->calm_since_ns) + CAKE__OPERATOR_NS)
        return;
    char name[48];
    describe(&command->operation, name, sizeof name);
    cake__violation(trial, "progress", "`%s` on node %u has not finished within a minute without faults: %s", name,
                    command->node != NULL ? command->node->id : 0u, command->message);
}

bool cake__operate_together(cake__operator_run_t *run, const cake__instruction_t *commands, size_t count)
{
    const uint64_t began_ns = cake__world_now_ns(run->trial->world);
    unsigned interrupts_left = cake__operator_below(run, INTERRUPTS_MAX + 1);
    if (cake__has_failed(run->trial))
        return false;
    memset(run->commands, 0, sizeof run->commands);
    for (size_t i = 0; i < count; i++) {
        cake__instruction_t *command = &run->commands[i];
        *command = commands[i];
        command->state = CAKE__ATTEMPT_DUE;
        command->operation.size = sizeof command->operation;
        command->operation.on_progress = on_progress;
        command->operation.on_line = on_line;
        command->operation.arg = command;
        if (command->operation.timeout_ms == 0)
            command->operation.timeout_ms = TIMEOUT_MS;
    }
    while (!cake__has_failed(run->trial)) {
        bool is_done = true;
        for (size_t i = 0; i < count; i++) {
            if (interrupts_left > 0 && try_to_interrupt(run, &run->commands[i]))
                interrupts_left--;
            advance(run, &run->commands[i], began_ns);
            is_done &= run->commands[i].state == CAKE__ATTEMPT_DONE;
        }
        if (is_done)
            return true;
        cake__operator_pass(run, POLL_MS);
    }
    return false;
}

bool cake__operate(cake__operator_run_t *run, cake__instruction_t command)
{
    return cake__operate_together(run, &command, 1);
}

bool cake__await_signal(cake__operator_run_t *run, cake__trial_node_t *node, cake_signal_t signal)
{
    return cake__operate(
        run, (cake__instruction_t){.operation = {.action = CAKE_CLUSTER_WAIT, .signal = signal}, .through = node});
}

bool cake__await_signal_of_all(cake__operator_run_t *run, cake_signal_t signal)
{
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        if (!cake__await_signal(run, node, signal))
            return false;
    }
    return true;
}
