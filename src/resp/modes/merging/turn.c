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

static bool is_full(const cake__merging_t *merging)
{
    const cake__step_t *step = &merging->step;
    return merging->context->txn.err != 0 || step->wakes || merging->context->phase.drops != CAKE__DROPS_NONE ||
           merging->context->txn.count >= EDITS_MAX ||
           merging->context->txn.bytes + merging->context->messages.len >= BYTES_MAX || step->is_isolated;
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

void cake__turn_in_step(cake__session_t *session)
{
    cake__merging_t *merging = session->context->merging;
    cake__step_t *step = &merging->step;
    uint64_t until_ns = merging->context->phase.now_ns + TURN_NS;
    cake__outcome_t outcome = CAKE__DONE;
    if (merging->context->phase.now_ns >= step->until_ns)
        return;
    cake__txn_read_clock(cake__current_txn(merging->context));
    for (size_t i = 0, seen = 0;
         outcome == CAKE__DONE && i < TURN_COMMANDS && merging->context->phase.now_ns < until_ns; i++) {
        if (session->state.offset >= seen)
            seen = look_ahead(session);
        outcome = has_more(session) && (merging->context->phase.is_writing || !is_full(merging))
                      ? session->context->host->run_next(session)
                      : CAKE__ELSEWHERE;
        session->merging->has_had_turn |= outcome != CAKE__ELSEWHERE;
    }
    session->merging->is_independent =
        !session->merging->has_written &&
        merging->context->txn.count + merging->context->messages.len + session->gaps.len == 0;
    if (outcome == CAKE__AGAIN && !session->needs_input)
        merging->context->phase.now_ns = cake__now_ns(merging->store->env);
}
