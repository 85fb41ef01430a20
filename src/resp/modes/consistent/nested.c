/* nested.c reports the commands within scripts and transactions to the client's node, for its statistics and MONITOR.
 *
 *      trace   for each command: u8 outcome | the beginning of its reply if that is an error | varint count | argv
 *
 * Unless the node has a monitor or runs a check (shard_check.h), the only argument is the name of the command.
 *
 * A last entry can report how long the whole unit ran on the leader, for the slow log. Its argv is an empty name and
 * the nanoseconds as a u64. Older nodes skip that entry, like any command that they do not know.
 * A denial for ACL LOG has three arguments: an empty name, its reason and context (one byte each), and its object. */
#include "resp/modes/consistent/runner.h"
#include "resp/modes/consistent/shard_check.h"
#include "resp/session/rights.h"

#define TRACE_MAX   (64u << 10) /* The commands after this many bytes are not reported. */
#define ERROR_BYTES 16u
#define DENIAL_ARGC 3u

void cake__nested_record(const cake__resp_call_t *call, bool is_rejected, size_t reply_start)
{
    if (call->argc == 0)
        return;
    cake__runner_t *runner = cake__runner_of(call);
    const cake__buf_t *out = call->reply.out;
    const bool is_error = out->len > reply_start && out->data[reply_start] == '-';
    const size_t count = runner->is_monitored ? call->argc : 1;
    if (runner->trace.len >= TRACE_MAX)
        return;
    cake__put_u8(&runner->trace, is_rejected);
    cake__put_string(&runner->trace, is_error ? cake__slice(out->data + reply_start,
                                                            (size_t)cake__min_u64(out->len - reply_start, ERROR_BYTES))
                                              : cake__slice(NULL, 0));
    cake__put_varint(&runner->trace, count);
    for (size_t i = 0; i < count; i++)
        cake__put_string(&runner->trace,
                         cake__slice(call->argv[i].data, (size_t)cake__min_u64(call->argv[i].len, TRACE_MAX)));
}

/* Each leader reads its own users file, so another shard may allow its piece of the same MSET or DEL. */
static bool may_be_divided_write(const cake__resp_call_t *call)
{
    const cake__runner_t *runner = cake__runner_of(call);
    const cake__shard_verb_t verb = runner->ledger.passage.envelope.verb;
    return runner->session.user != NULL && (verb == CAKE__VERB_PREPARE || verb == CAKE__VERB_DECIDE) &&
           (call->command->spread == SPREAD_OK || call->command->spread == SPREAD_SUM) &&
           cake__has_flag(call, CMD_WRITE);
}

void cake__nested_record_denial(const cake__resp_call_t *call, cake__acl_denial_t denial)
{
    cake__buf_t *trace = &cake__runner_of(call)->trace;
    const uint8_t kind[] = {(uint8_t)denial.reason, (uint8_t)denial.context};
    if (denial.context == CAKE__ACL_IN_MULTI && may_be_divided_write(call))
        cake__txn_refuse(call->txn, "the users file no longer allows a write of the transaction; nothing was written");
    if (trace->len >= TRACE_MAX)
        return;
    cake__put_u8(trace, true);
    cake__put_string(trace, cake__slice(NULL, 0));
    cake__put_varint(trace, DENIAL_ARGC);
    cake__put_string(trace, cake__slice(NULL, 0));
    cake__put_string(trace, cake__slice(kind, sizeof kind));
    cake__put_string(trace,
                     cake__slice(denial.object.data, (size_t)cake__min_u64(denial.object.len, CAKE__ACL_LOG_TEXT)));
}

static void replay_denial(const cake__resp_call_t *call, cake__reader_t args)
{
    const cake__session_t *session = cake__session_of(call);
    (void)cake__get_string(&args, 0);
    const bool has_kind = cake__get_varint(&args) == 2;
    const unsigned reason = cake__get_u8(&args), context = cake__get_u8(&args);
    const cake__acl_denial_t denial = {(cake__acl_reason_t)reason, (cake__acl_context_t)context,
                                       cake__get_string(&args, SIZE_MAX), cake__slice_str(cake__user_name(session))};
    if (has_kind && reason > CAKE__ACL_ALLOWED && reason < CAKE__ACL_DENIED_LOGIN && context <= CAKE__ACL_IN_SCRIPT)
        session->context->access.on_denial(call, denial);
}

void cake__nested_record_duration(cake__runner_t *runner, uint64_t start_ns)
{
    const uint64_t ns = cake__now_ns(runner->context.store->env) - start_ns;
    if (ns < CAKE_NS_PER_MS)
        return;
    cake__put_u8(&runner->trace, false);
    cake__put_string(&runner->trace, cake__slice(NULL, 0));
    cake__put_varint(&runner->trace, 2);
    cake__put_string(&runner->trace, cake__slice(NULL, 0));
    cake__put_varint(&runner->trace, sizeof ns);
    cake__put_u64(&runner->trace, ns);
}

/* cake__count_command measures a command from phase.now_ns, so an earlier start adds the leader's time to it. */
static void add_duration(cake__resp_context_t *context, cake__reader_t args)
{
    (void)cake__get_string(&args, 0);
    if (cake__get_varint(&args) == sizeof(uint64_t))
        context->phase.now_ns -= cake__get_u64(&args);
}

bool cake__trace_next(cake__resp_context_t *context, cake__reader_t *trace, cake__traced_t *out)
{
    if (cake__reader_left(trace) == 0)
        return false;
    out->is_rejected = cake__get_u8(trace) != 0;
    out->error = cake__get_string(trace, ERROR_BYTES);
    out->count = (size_t)cake__get_varint(trace);
    out->args = *trace;
    out->name = cake__get_string(trace, SIZE_MAX);
    out->slot = cake__command_slot_find(&context->runtime.table, out->name);
    for (size_t i = 1; i < out->count && trace->err == 0; i++)
        (void)cake__get_string(trace, SIZE_MAX);
    return trace->err == 0 && out->count > 0;
}

cake_slice_t *cake__traced_arguments(const cake_alloc_t *alloc, const cake__traced_t *traced)
{
    cake_slice_t *all = cake__calloc(alloc, traced->count, sizeof *all);
    cake__reader_t args = traced->args;
    for (size_t i = 0; all != NULL && i < traced->count; i++)
        all[i] = cake__get_string(&args, SIZE_MAX);
    return all;
}

/* A monitor shows "lua" as the origin of a command whose reply does not go to the connection. */
static void show_command(const cake__resp_call_t *outer, const cake__traced_t *traced)
{
    cake_slice_t *all = cake__traced_arguments(outer->txn->alloc, traced);
    cake__resp_call_t call = *outer;
    call.command = traced->slot->command;
    call.argv = all;
    call.argc = traced->count;
    call.reply.out = cake__session_of(outer)->state.is_in_multi ? outer->reply.out : NULL;
    if (all != NULL)
        cake__monitor(&call);
    cake__free(outer->txn->alloc, all);
}

bool cake__nested_replay(const cake__resp_call_t *call, cake_slice_t trace)
{
    cake__resp_context_t *context = cake__session_of(call)->context;
    cake__reader_t reader = cake__reader(trace.data, trace.len);
    bool has_failed = false;
    if (context->is_checking_shards)
        cake__shard_check_note(call, trace);
    for (cake__traced_t traced; trace.len > 0 && cake__trace_next(context, &reader, &traced);) {
        const bool is_rejected = traced.is_rejected;
        cake__command_slot_t *slot = traced.slot;
        if (traced.name.len == 0) {
            if (traced.count == DENIAL_ARGC)
                replay_denial(call, traced.args);
            else
                add_duration(context, traced.args);
            continue;
        }
        const cake__buf_t error = {.data = (uint8_t *)(uintptr_t)traced.error.data, .len = traced.error.len};
        has_failed = cake__count_error(context, &error, 0);
        if (slot == NULL)
            continue;
        cake__stat_add(is_rejected ? &slot->rejected : &slot->calls, 1);
        cake__stat_add(&slot->failed, !is_rejected && has_failed);
        context->statistics.commands += !is_rejected;
        cake__session_of(call)->nested_commands += !is_rejected && !cake__session_of(call)->state.is_in_multi;
        if (!is_rejected && context->interests.counts[CAKE__MONITOR] > 0)
            show_command(call, &traced);
    }
    return has_failed;
}
