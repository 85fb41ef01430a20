/* read.c: calls that ask all acceptors, and promise nothing: reads (rule 5), waits, and the collector (rule 10). */
#include "register/calls.h"

#define DIFFER_MS     5u  /* for the last answers, once a quorum has given different ones */
#define MISSED_MS     20u /* until they are asked again */
#define POLL_MS       100u
#define POLL_VOTER_MS 500u /* an acceptor hears of changes by itself */

/* ---- reads ------------------------------------------------------------------------------------------------------- */

/* A round of the key's proposer settles it. One of this node would stop the write that the read has met. */
static void go_on(cake__register_call_t *call)
{
    const cake__configuration_t *configuration = cake__configuration(call->registers);
    const cake__poll_t *poll = &call->poll;
    if (cake__poll_is_lost(poll, configuration))
        cake__register_pause(call, MISSED_MS);
    else if ((poll->yes | poll->missed) == cake__all_voters(configuration))
        cake__register_propose(call);
    else if (cake__is_quorum(configuration, poll->yes))
        cake__register_wake_at(call, DIFFER_MS);
}

static void on_row(cake__question_t *question, unsigned voter, const cake__register_answer_t *answer,
                   const cake__paxos_row_t *row)
{
    cake__register_call_t *call = CAKE_CONTAINER_OF(question, cake__register_call_t, question);
    if (answer->verdict != CAKE__SAYS_YES) {
        call->poll.missed |= 1u << voter;
        go_on(call);
        return;
    }
    const cake__found_t found = cake__found_in(row);
    cake__poll_add(&call->poll, voter, row->ballot);
    if (cake__poll_agrees(&call->poll, cake__configuration(call->registers), row->ballot))
        cake__register_end(call, &found);
    else
        go_on(call);
}

/* ---- the collector ----------------------------------------------------------------------------------------------- */

/* The deleted row has the ballot whose number is change.expected, and whose run is change.number. Acceptors that differ
 * get it anew, and are asked again some time later. */
static void on_deleted_row(cake__question_t *question, unsigned voter, const cake__register_answer_t *answer,
                           const cake__paxos_row_t *row)
{
    cake__register_call_t *call = CAKE_CONTAINER_OF(question, cake__register_call_t, question);
    const cake__configuration_t *configuration = cake__configuration(call->registers);
    const cake__ballot_t deleted = {call->change.expected, (uint64_t)call->change.number};
    if (answer->verdict != CAKE__SAYS_YES) {
        cake__register_fail(call, CAKE_EBUSY);
        return;
    }
    cake__poll_add(&call->poll, voter, row->ballot);
    call->floors[voter] = answer->floor;
    if (call->poll.yes != cake__all_voters(configuration))
        return;
    if (!cake__poll_may_collect(&call->poll, configuration, deleted, call->floors)) {
        cake__register_propose(call);
        return;
    }
    const cake__register_item_t item = {.kind = CAKE__ITEM_COLLECT, .name = call->name, .ballot = deleted};
    (void)cake__question_ask(call->registers, NULL, &item);
    cake__register_end(call, NULL);
}

/* ---- waits ------------------------------------------------------------------------------------------------------- */

static bool join_waits(cake__register_call_t *call)
{
    if (call->key == NULL && (call->key = cake__key_get(call->registers, call->name)) != NULL) {
        cake__list_push_back(&call->key->waits, &call->wait_link);
        call->registers->calls->wait_count++;
    }
    return call->key != NULL;
}

void cake__wait_go_on(cake__register_call_t *call)
{
    const uint64_t most_ms = cake__own_voter(call->registers) >= 0 ? POLL_VOTER_MS : POLL_MS;
    call->has_read = true;
    call->forwards = 0;
    call->peer = NULL;
    call->pause_ms = cake__min_u64(2 * call->pause_ms + DIFFER_MS, most_ms);
    cake__register_pause(call, call->pause_ms);
}

/* What this acceptor has may not be chosen yet: so they ask often for a while. */
void cake__waits_wake(cake_registers_t *registers, cake_slice_t name)
{
    cake__register_key_t *key = registers->calls->wait_count == 0 ? NULL : cake__map_get(&registers->calls->keys, name);
    if (key == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &key->waits)
    {
        cake__register_call_t *call = CAKE_CONTAINER_OF(link, cake__register_call_t, wait_link);
        call->pause_ms = 0;
        if (call->state == CAKE__CALL_PAUSED)
            cake__register_wake_at(call, 0);
    }
}

void cake__read_ask(cake__register_call_t *call)
{
    cake_registers_t *registers = call->registers;
    const bool collects = call->kind == CAKE__CALL_COLLECT;
    if (collects && call->floors == NULL)
        call->floors = cake__calloc(registers->alloc, CAKE__VOTERS_MAX, sizeof *call->floors);
    if ((collects && call->floors == NULL) || (call->kind == CAKE__CALL_WAIT && !join_waits(call))) {
        cake__register_pause(call, MISSED_MS);
        return;
    }
    call->state = CAKE__CALL_ASKING;
    call->question.answered = collects ? on_deleted_row : on_row;
    registers->env->ops->timer_arm(registers->env, &call->timer, call->deadline_ns);
    cake__poll_begin(&call->poll);
    call->poll.missed = cake__question_ask(registers, &call->question,
                                           &(cake__register_item_t){.kind = CAKE__ITEM_ASK, .name = call->name});
    if (call->poll.missed != 0)
        go_on(call);
}
