/* tracing.c writes the trace (trace.h) of the unit that is running. */
#include "resp/modes/consistent/formats/trace.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/session/rights.h"

#define TRACE_MAX (64u << 10) /* The commands after this many bytes are not reported. */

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
    cake__put_string(&runner->trace,
                     is_error ? cake__slice(out->data + reply_start,
                                            (size_t)cake__min_u64(out->len - reply_start, CAKE__TRACE_ERROR_BYTES))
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
    const cake__shard_verb_t verb = runner->shard_state.invocation.envelope.verb;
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
    cake__put_varint(trace, CAKE__TRACE_DENIAL_ARGC);
    cake__put_string(trace, cake__slice(NULL, 0));
    cake__put_string(trace, cake__slice(kind, sizeof kind));
    cake__put_string(trace,
                     cake__slice(denial.object.data, (size_t)cake__min_u64(denial.object.len, CAKE__ACL_LOG_TEXT)));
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
