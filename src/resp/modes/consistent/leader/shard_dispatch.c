/* shard_dispatch.c opens an envelope on the leader, passes it to the function of its verb, and writes the verdict. */
#include "resp/modes/consistent/leader/runner.h"

static bool (*const servers[CAKE__VERBS])(cake__runner_t *runner) = {
    [CAKE__VERB_COMMIT] = cake__serve_finish,
    [CAKE__VERB_ABORT] = cake__serve_finish,
    [CAKE__VERB_RESOLVE] = cake__serve_resolve,
    [CAKE__VERB_FORGET] = cake__serve_forget,
    [CAKE__VERB_OPEN] = cake__serve_open,
    [CAKE__VERB_PULL] = cake__serve_pull,
    [CAKE__VERB_STAGE] = cake__serve_stage,
    [CAKE__VERB_SEAL] = cake__serve_seal,
    [CAKE__VERB_TAKE] = cake__serve_stage,
    [CAKE__VERB_SURVEY] = cake__serve_survey,
    [CAKE__VERB_RECONCILE] = cake__serve_reconcile,
    [CAKE__VERB_RETIRE] = cake__serve_retire,
    [CAKE__VERB_GET_PLAN] = cake__serve_get_plan,
    [CAKE__VERB_PUT_PLAN] = cake__serve_put_plan,
    [CAKE__VERB_PAUSE] = cake__serve_pause,
    [CAKE__VERB_GET_CATALOG] = cake__serve_get_catalog,
    [CAKE__VERB_PUT_CATALOG] = cake__serve_put_catalog,
    [CAKE__VERB_CACHE_SCRIPT] = cake__serve_cache_script,
    [CAKE__VERB_SETTLE] = cake__serve_settle,
    [CAKE__VERB_LIST_TRANSACTIONS] = cake__serve_list_transactions,
    [CAKE__VERB_READ_PIECE] = cake__serve_read_piece,
    [CAKE__VERB_STORE_PIECE] = cake__serve_store_piece,
    [CAKE__VERB_END_TRANSFER] = cake__serve_end_transfer,
    [CAKE__VERB_REPEAT_SWAPS] = cake__serve_repeat_swaps,
};

/* Leaves only the other shards in the data of the envelope. */
static bool take_transcript(cake__shard_state_t *shard_state)
{
    cake_slice_t *data = &shard_state->invocation.envelope.data;
    cake__reader_t reader = cake__reader(data->data, data->len);
    const size_t len = data->len == 0 ? 0 : cake__get_u32(&reader);
    shard_state->host.transcript = cake__slice(cake__get_bytes(&reader, len), len);
    *data = cake__get_rest(&reader);
    return reader.err == 0;
}

/* The Cluster port keeps the errors of Redis Cluster. */
static bool open_item(cake__runner_t *runner, cake__item_t *item)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    if (!cake__item_decode(envelope->item, item))
        return false;
    invocation->unadmitted = item->count;
    invocation->has_calls = item->type == CAKE__ITEM_CALLS;
    invocation->may_cross =
        !item->has_one_db && (!invocation->is_wrapped || (envelope->flags & CAKE__KNOWS_HOSTS) != 0);
    if ((envelope->flags & CAKE__HOSTS) != 0 &&
        ((envelope->verb != CAKE__VERB_RUN && envelope->verb != CAKE__VERB_DECIDE) ||
         item->type > CAKE__ITEM_TRANSACTION || !invocation->may_cross || !take_transcript(&runner->shard_state)))
        return false;
    if (cake__is_exclusive(&runner->shard_state) &&
        envelope->verb != ((envelope->flags & CAKE__HOSTS) != 0 ? CAKE__VERB_DECIDE
                           : invocation->has_calls              ? CAKE__VERB_PREPARE
                                                                : CAKE__VERBS))
        return false;
    cake__shared_time_adopt(runner);
    return true;
}

bool cake__invocation_begin(cake__runner_t *runner, cake_slice_t bytes, cake__item_t *item)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__invocation_t *invocation = &shard_state->invocation;
    invocation->is_wrapped = cake__is_envelope(bytes);
    const bool needs_guard = invocation->is_wrapped || shard_state->sharded_dbs != 0 || !shard_state->is_valid ||
                             shard_state->prepared_by_id.count > 0 || shard_state->expects_shards ||
                             shard_state->unsettled_ms != 0;
    if (needs_guard || runner->direct.guard != NULL) {
        invocation->envelope = (cake__envelope_t){CAKE__VERB_RUN, .item = bytes};
        invocation->verdict = (cake__shard_verdict_t){CAKE__ACCEPTED};
        invocation->has_voted = invocation->has_crossed = false;
        invocation->claimant.ticket = 0;
        invocation->need.kind = CAKE__NEEDS_NOTHING;
        cake__buf_reuse(&invocation->data);
        runner->context.event_origin = (shard_state->sharded_dbs & 1) != 0 ? runner->context.store->node->id : 0;
    }
    runner->direct.guard = needs_guard ? &cake__shard_guard : NULL;
    if (!needs_guard)
        return cake__item_decode(bytes, item) && item->type != CAKE__ITEM_CALLS;
    *item = (cake__item_t){CAKE__ITEM_ENVELOPE};
    return (!invocation->is_wrapped || cake__envelope_decode(bytes, &invocation->envelope)) &&
           (servers[invocation->envelope.verb] != NULL || open_item(runner, item));
}

/* These verbs would publish or change a plan, a catalog or an ownership that may be outdated. */
static bool needs_settlement(const cake__shard_state_t *shard_state, cake__shard_verb_t verb)
{
    if (verb == CAKE__VERB_GET_CATALOG)
        return shard_state->number == CAKE__HOME;
    return (verb >= CAKE__VERB_OPEN && verb <= CAKE__VERB_TAKE) ||
           (verb >= CAKE__VERB_RECONCILE && verb <= CAKE__VERB_PAUSE);
}

bool cake__invocation_serve(cake__runner_t *runner)
{
    const cake__shard_verb_t verb = runner->shard_state.invocation.envelope.verb;
    const bool only_reads = verb == CAKE__VERB_SURVEY || verb == CAKE__VERB_GET_PLAN || verb == CAKE__VERB_GET_CATALOG;
    runner->context.txn.err = 0;
    if (!runner->shard_state.is_valid || (runner->is_split && !only_reads))
        return cake__decline(runner, CAKE__REFUSED_FAILED);
    if (runner->shard_state.unsettled_ms != 0 && needs_settlement(&runner->shard_state, verb))
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    return servers[verb](runner);
}

void cake__invocation_end(cake__runner_t *runner, uint64_t number, cake__buf_t *out)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__invocation_t *invocation = &shard_state->invocation;
    cake__shard_verdict_t *verdict = &invocation->verdict;
    const cake__shard_verb_t verb = invocation->envelope.verb;
    if ((verb == CAKE__VERB_PREPARE || verb == CAKE__VERB_DECIDE) && !invocation->has_voted &&
        verdict->refusal == CAKE__ACCEPTED)
        verdict->refusal = CAKE__REFUSED_VETOED;
    /* An item that has failed may not have looked at all of its keys. */
    if (verb == CAKE__VERB_VALIDATE && !invocation->has_voted && verdict->refusal == CAKE__ACCEPTED)
        verdict->refusal = CAKE__REFUSED_CHANGED;
    if (verdict->refusal == CAKE__REFUSED_LOCKED && invocation->need.kind != CAKE__NEEDS_NOTHING)
        cake__waiting_enqueue(runner);
    if (verdict->refusal == CAKE__REFUSED_MOVED)
        cake__bucket_maps_encode(&shard_state->maps, &invocation->data);
    if (invocation->data.err != 0 && verdict->refusal == CAKE__ACCEPTED)
        verdict->refusal = CAKE__REFUSED_FAILED;
    cake__shared_time_report(runner);
    if ((invocation->envelope.flags & CAKE__KNOWS_HOSTS) == 0)
        verdict->notes = 0;
    verdict->sharded_dbs = shard_state->sharded_dbs;
    verdict->number = number;
    if (verdict->version == 0)
        verdict->version = runner->direct.dataset->version;
    verdict->fence = shard_state->stored.fence;
    verdict->data = invocation->data.err == 0 ? cake__buf_slice(&invocation->data) : cake__slice(NULL, 0);
    cake__shard_verdict_encode(verdict, out);
    cake__buf_reuse(&invocation->data);
}
