/* nested.c replays a trace (trace.h) on the client's node, which counts its commands and shows them to monitors. */
#include "resp/modes/consistent/formats/trace.h"
#include "resp/modes/consistent/node/consistent.h"
#include "resp/modes/consistent/node/shard_check.h"
#include "resp/session/rights.h"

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

/* cake__count_command measures a command from phase.now_ns, so an earlier start adds the leader's time to it. */
static void add_duration(cake__resp_context_t *context, cake__reader_t args)
{
    (void)cake__get_string(&args, 0);
    if (cake__get_varint(&args) == sizeof(uint64_t))
        context->phase.now_ns -= cake__get_u64(&args);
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
            if (traced.count == CAKE__TRACE_DENIAL_ARGC)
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
