#include "resp/modes/consistent/leader/running_script.h"

#include <stdio.h>

#include "resp/modes/consistent/leader/runner.h"

#define THRESHOLD_MAX_MS 5000u /* A command that waited much longer would time out with a misleading error. */

/* FUNCTION LOAD runs Lua code too, but calls no function. */
static void publish_function(const cake__resp_call_t *call, cake__script_kind_t kind)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__function_stats_t function = {.is_read_only = !cake__may_write(call->command)};
    if (kind == CAKE__SCRIPT_FUNCTION && call->command->role != ROLE_FUNCTION) {
        cake__function_stats_count(runner->direct.dataset, &function);
        (void)snprintf(function.running, sizeof function.running, "%.*s", (int)call->argv[1].len,
                       (const char *)call->argv[1].data);
    }
    const uint64_t now_ns = cake__now_ns(runner->context.store->env);
    while (atomic_exchange(&runner->script.is_locked, true))
        continue;
    runner->script.function = function;
    runner->script.since_ns = now_ns;
    atomic_store(&runner->script.is_locked, false);
}

/* Only a script on a worker can be killed. A script whose time limit equals the threshold causes no BUSY errors. */
static void begin_script(cake__resp_call_t *call, cake__script_kind_t kind, cake__script_start_t *out)
{
    cake__runner_t *runner = cake__runner_of(call);
    const uint64_t threshold_ms = cake__min_u64(runner->script.threshold_ms, THRESHOLD_MAX_MS);
    cake__session_ops.begin(call, kind, out);
    if (!runner->is_on_worker)
        return;
    publish_function(call, kind);
    atomic_store(&runner->script.threshold_ns, threshold_ms < (uint64_t)runner->context.script_timeout_ms
                                                   ? cake__deadline_ns(runner->context.store->env, threshold_ms)
                                                   : CAKE_NEVER);
    atomic_store(&runner->script.activity, kind == CAKE__SCRIPT_FUNCTION ? CAKE__RUNS_FUNCTION : CAKE__RUNS_SCRIPT);
}

/* A guessed or probed reply can make a script loop forever. */
static bool is_script_killed(const cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    const cake__host_run_t *host = &runner->shard_state.host;
    return atomic_load(&runner->script.activity) == CAKE__RUNS_KILLED ||
           (host->is_active && host->cutoff_ns != 0 && cake__now_ns(runner->context.store->env) >= host->cutoff_ns);
}

static bool end_script(cake__resp_call_t *call, const cake__script_start_t *start, bool has_timed_out)
{
    cake__runner_t *runner = cake__runner_of(call);
    (void)cake__session_ops.end(call, start, has_timed_out);
    const bool is_killed =
        runner->is_on_worker && atomic_exchange(&runner->script.activity, CAKE__RUNS_NOTHING) == CAKE__RUNS_KILLED;
    runner->shard_state.host.is_killed |= is_killed;
    return is_killed;
}

cake__script_ops_t cake__killable_script_ops(void)
{
    cake__script_ops_t ops = cake__session_ops;
    ops.begin = begin_script;
    ops.is_killed = is_script_killed;
    ops.end = end_script;
    return ops;
}
