/* turn.c gives a session its turn, in which its commands run until one has to wait or the time is over. */
#include "resp/modes/merging/merging.h"
#include "resp/session/channels.h"
#include "resp/session/multi.h"

#define TURN_COMMANDS 1024u
#define TURN_NS       (CAKE_NS_PER_MS / 2)
#define EDITS_MAX     4096u      /* A step with this many edits is written. */
#define BYTES_MAX     (8u << 20) /* So is a step with this many bytes of edits and messages. */

static bool has_more(cake__session_t *session)
{
    return session->state.offset < session->in.len && !session->closes_after_reply &&
           session->out.len < CAKE__UNREAD_MAX && session->gaps.len == 0 &&
           (!cake__is_proxy(session) || cake__proxy_may_continue(session));
}

void cake__turn_on_loop(cake__session_t *session)
{
    cake__merging_t *merging = session->context->merging;
    uint64_t until_ns = merging->context->phase.now_ns + TURN_NS;
    cake__outcome_t outcome = CAKE__DONE;
    for (size_t i = 0; outcome == CAKE__DONE && i < TURN_COMMANDS && merging->context->phase.now_ns < until_ns; i++) {
        outcome = has_more(session) && !session->is_closing ? session->context->host->run_next(session) : CAKE__AGAIN;
        if (session->unwatches)
            cake__unwatch(session);
        if (merging->context->messages.len > 0 && !merging->context->phase.is_writing)
            cake__messages_flush(merging->context);
    }
    session->merging->has_had_turn = outcome != CAKE__ELSEWHERE;
}

static size_t bytes_of(const cake__step_part_t *part)
{
    return part->txn->bytes + part->merging->context->messages.len;
}

static bool is_full(const cake__resp_context_t *context, const cake__step_part_t *part)
{
    return part->txn->err != 0 || part->wakes || context->phase.drops != CAKE__DROPS_NONE ||
           part->txn->count >= EDITS_MAX || part->txn->bytes + context->messages.len >= BYTES_MAX || part->is_isolated;
}

/* Prefetches the keys of the next commands. Returns the offset after the last of them. */
static size_t look_ahead(const cake__session_t *session)
{
    cake__prefetch_t all[CAKE__PREFETCH_MAX];
    cake_slice_t args[CAKE__RESP_PEEKED];
    size_t count = 0, at = session->state.offset, len = 1;
    for (size_t i = 0; i < CAKE__PREFETCH_MAX && len > 0 && at < session->in.len; i++, at += len) {
        len = cake__resp_peek(cake__slice(session->in.data + at, session->in.len - at), args);
        all[count] = (cake__prefetch_t){.key = args[1], .name = args[2]};
        count += len > 0 && args[1].len > 0;
    }
    cake__db_prefetch(&cake__local_db(session)->keys, all, count);
    return at;
}

static void take_turn(cake__session_t *session, const cake__step_part_t *part)
{
    cake__merging_t *merging = session->context->merging;
    uint64_t until_ns = merging->context->phase.now_ns + TURN_NS;
    cake__outcome_t outcome = CAKE__DONE;
    cake__txn_read_clock(cake__current_txn(merging->context));
    for (size_t i = 0, seen = 0;
         outcome == CAKE__DONE && i < TURN_COMMANDS && merging->context->phase.now_ns < until_ns; i++) {
        if (session->state.offset >= seen)
            seen = look_ahead(session);
        outcome = has_more(session) && (merging->context->phase.is_writing || !is_full(merging->context, part))
                      ? session->context->host->run_next(session)
                      : CAKE__ELSEWHERE;
        session->merging->has_had_turn |= outcome != CAKE__ELSEWHERE;
    }
    session->merging->is_independent =
        !session->merging->has_written && part->txn->count + merging->context->messages.len + session->gaps.len == 0;
    if (outcome == CAKE__AGAIN && !session->needs_input)
        merging->context->phase.now_ns = cake__now_ns(merging->store->env);
}

void cake__turn_in_step(cake__session_t *session)
{
    cake__step_t *step = &session->context->merging->step;
    cake__step_part_t *part = session->merging->part;
    if (part == NULL || session->context->phase.now_ns >= step->until_ns)
        return;
    if (step->parts.count == 1 || session->context->phase.is_writing) {
        take_turn(session, part);
    } else if (step->edits < EDITS_MAX && step->bytes < BYTES_MAX) {
        cake__part_enter(part);
        step->edits -= part->txn->count;
        step->bytes -= bytes_of(part);
        take_turn(session, part);
        step->edits += part->txn->count;
        step->bytes += bytes_of(part);
        cake__part_leave(part);
    }
}
