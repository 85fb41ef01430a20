/* call.c: where a call goes next, and how it ends. */
#include "register/calls.h"

#include "register/view.h"

#include <stdio.h>

#define OWN_MS        4000u /* at least: the set has to change, and leases to end, however short callers wait */
#define SKEW_MS       5000u /* A clock that is further ahead of the majority does not determine marks. */
#define LOOK_AGAIN_MS 20u   /* whether there are acceptors now */
#define ABANDON_MS    100u  /* A delayed call checks this often whether its caller has gone. */

/* ---- the end ----------------------------------------------------------------------------------------------------- */

/* Takes it out of whatever it waits in. */
static void detach(cake__register_call_t *call)
{
    cake__question_close(call->registers, &call->question);
    cake__list_remove(&call->link);
    if (call->state == CAKE__CALL_FORWARDED)
        cake__forward_forget(call);
    if (call->state == CAKE__CALL_QUEUED && call->kind != CAKE__CALL_WAIT) {
        cake__key_let_go(call->key);
        call->key = NULL;
    }
    call->state = CAKE__CALL_PAUSED;
}

static void explain(const cake__register_call_t *call, cake_register_result_t *result)
{
    const char *text = cake_strerror(result->err);
    if (result->err == CAKE_ECONFLICT)
        text = "the register does not match the condition; nothing was changed";
    else if (result->err == CAKE_ENOTFOUND)
        text = "the register does not exist";
    else if (result->err == CAKE_EPARSE)
        text = "the register's value is not an integer; nothing was changed";
    else if (result->err == CAKE_ETOOBIG)
        text = "the sum would overflow a 64-bit integer; nothing was changed";
    else if (result->err == CAKE_ENOTENOUGHNODES)
        text = "no majority of the voters responded in time; nothing was changed";
    bool is_of_set = result->err == CAKE_ENOTENOUGHNODES || result->err == CAKE_EDUPLICATE;
    if (!is_of_set || cake__registers_trouble(call->registers, result->message) == 0)
        snprintf(result->message, sizeof result->message, "%s", text);
}

static void count(const cake__register_call_t *call, int err)
{
    cake_registers_state_t *counts = &call->registers->counts;
    bool is_answer =
        err == 0 || err == CAKE_ENOTFOUND || err == CAKE_EPARSE || err == CAKE_ETOOBIG || err == CAKE_ETIMEDOUT;
    ++*(call->change.verb == CAKE__PAXOS_READ ? &counts->reads : &counts->changes);
    if (!is_answer)
        ++*(err == CAKE_ECONFLICT ? &counts->conflicts : err == CAKE_EUNCERTAIN ? &counts->uncertain : &counts->failed);
}

static void tell(cake__register_call_t *call, const cake__found_t *found)
{
    const cake__paxos_outcome_t *outcome = &call->change.outcome;
    cake_register_result_t result;
    result.err = outcome->err;
    result.version = found != NULL ? found->version : outcome->err == CAKE_EUNCERTAIN ? 0 : outcome->version;
    result.number = outcome->number;
    result.ends_ms = found != NULL ? found->ends_ms : 0;
    result.doc = NULL;
    result.message[0] = 0;
    if (found != NULL && found->version != 0) {
        const char *key = (const char *)memchr(call->name.data, 0, call->name.len) + 1;
        result.doc = cake_doc_new(NULL, cake__slice(key, (size_t)(call->bytes + call->name.len - key)), found->value,
                                  found->version, (cake_dot_t){0, 0});
        result.err = result.doc == NULL ? CAKE_ENOMEM : 0;
    } else if (found != NULL && call->kind != CAKE__CALL_WAIT) {
        result.err = CAKE_ENOTFOUND;
    }
    if (result.err != 0)
        explain(call, &result);
    if (call->is_counted)
        count(call, result.err);
    call->fn(&result, call->arg);
}

void cake__register_end(cake__register_call_t *call, const cake__found_t *found)
{
    cake_registers_t *registers = call->registers;
    detach(call);
    if (found != NULL && call->kind == CAKE__CALL_WAIT && found->version == call->change.expected) {
        cake__wait_go_on(call);
        return;
    }
    registers->env->ops->timer_cancel(registers->env, &call->timer);
    registers->env->ops->timer_cancel(registers->env, &call->abandon_timer);
    cake__list_remove(&call->all_link);
    if (call->key != NULL) {
        cake__list_remove(&call->wait_link);
        registers->calls->wait_count--;
        cake__key_let_go(call->key);
    }
    if (call->sender != NULL)
        cake__forward_result(call, found);
    else
        tell(call, found);
    atomic_fetch_sub(&registers->calls->bytes, call->size);
    cake__free(registers->alloc, call->floors);
    cake__free(registers->alloc, call);
}

static bool has_left(const cake__register_call_t *call)
{
    return call->change.was_sent || call->state == CAKE__CALL_FORWARDED || call->change.twins == CAKE__TWINS_ANYWHERE;
}

/* Whatever has left this node may yet be chosen. */
static bool may_be_chosen(const cake__register_call_t *call)
{
    return has_left(call) && call->change.verb != CAKE__PAXOS_READ;
}

void cake__register_fail(cake__register_call_t *call, int err)
{
    call->change.was_sent = has_left(call);
    call->change.outcome = (cake__paxos_outcome_t){.err = may_be_chosen(call) ? CAKE_EUNCERTAIN : err};
    cake__register_end(call, NULL);
}

static void end_if_abandoned(void *arg)
{
    cake__register_call_t *call = arg;
    if (call->awaits_outcome && may_be_chosen(call))
        return;
    if (call->is_abandoned(call->arg))
        cake__register_fail(call, CAKE_ENOTENOUGHNODES);
    else
        cake__timer_arm_ms(call->registers->env, &call->abandon_timer, ABANDON_MS);
}

/* ---- the way ----------------------------------------------------------------------------------------------------- */

void cake__register_wake_at(cake__register_call_t *call, uint64_t ms)
{
    cake_env_t *env = call->registers->env;
    env->ops->timer_arm(env, &call->timer, cake__min_u64(call->deadline_ns, cake__deadline_ns(env, ms)));
}

void cake__register_pause(cake__register_call_t *call, uint64_t ms)
{
    detach(call);
    cake__register_wake_at(call, ms);
}

/* The callbacks run from the timers, because the caller may be in the middle of a message. */
void cake__register_calls_on_rescue(cake_registers_t *registers)
{
    CAKE_LIST_FOR_EACH(link, &registers->calls->all)
    {
        cake__register_call_t *call = CAKE_CONTAINER_OF(link, cake__register_call_t, all_link);
        if (call->ends_with_rescue) {
            call->deadline_ns = cake__now_ns(registers->env);
            cake__register_pause(call, 0);
        }
    }
}

void cake__register_propose(cake__register_call_t *call)
{
    cake_registers_t *registers = call->registers;
    detach(call);
    if (call->kind <= CAKE__CALL_WAIT && !call->ends_with_rescue && cake__forward(call))
        return;
    cake__register_key_t *key = cake__key_get(registers, call->name);
    if (key == NULL) {
        cake__register_pause(call, LOOK_AGAIN_MS);
        return;
    }
    call->state = CAKE__CALL_QUEUED;
    cake__key_queue(key, call);
    registers->env->ops->timer_arm(registers->env, &call->timer, call->deadline_ns);
}

static bool is_hopeless(const cake__register_call_t *call, int *err)
{
    cake_registers_t *registers = call->registers;
    *err = registers->is_stopping ? CAKE_ECLOSED
           : call->has_future_id  ? CAKE_EDRIFT
                                  : cake__registers_refusal(registers);
    const bool needs_quorum = call->kind != CAKE__CALL_WAIT && call->kind != CAKE__CALL_REVERT;
    return *err != 0 && (*err != CAKE_ENOTENOUGHNODES || needs_quorum);
}

static void route(cake__register_call_t *call)
{
    if (cake__configuration(call->registers)->set == 0) {
        cake__acceptors_wanted(call->registers, call->is_counted);
        cake__register_pause(call, LOOK_AGAIN_MS);
    } else if (call->change.verb == CAKE__PAXOS_READ && call->kind != CAKE__CALL_HERE &&
               call->kind != CAKE__CALL_REWRITE && call->kind != CAKE__CALL_REVERT) {
        cake__read_ask(call);
    } else {
        cake__register_propose(call);
    }
}

static void on_timer(void *arg)
{
    cake__register_call_t *call = arg;
    int err;
    if (is_hopeless(call, &err))
        cake__register_fail(call, err);
    else if (cake__now_ns(call->registers->env) >= call->deadline_ns)
        cake__register_fail(call, call->has_read && err == 0 ? CAKE_ETIMEDOUT : CAKE_ENOTENOUGHNODES);
    else if (call->state == CAKE__CALL_FORWARDED)
        cake__forward_take_back(call);
    else if (call->state == CAKE__CALL_ASKING && call->question.ticket != 0)
        cake__register_propose(call); /* the last ones are slow, and the first ones differ */
    else
        route(call);
}

int cake__register_new(cake_registers_t *registers, cake_slice_t name, const cake__paxos_change_t *change,
                       uint64_t timeout_ms, cake__register_call_t **out)
{
    const size_t size = sizeof **out + name.len + change->value.len;
    bool has_room = atomic_fetch_add(&registers->calls->bytes, size) + size <= CAKE__CALLS_BYTES;
    cake__register_call_t *call = *out = has_room ? cake__malloc(registers->alloc, size) : NULL;
    if (call == NULL) {
        atomic_fetch_sub(&registers->calls->bytes, size);
        return has_room ? CAKE_ENOMEM : CAKE_EBUSY;
    }
    *call = (cake__register_call_t){.registers = registers,
                                    .timer = CAKE_TIMER_INIT(on_timer, call),
                                    .abandon_timer = CAKE_TIMER_INIT(end_if_abandoned, call),
                                    .deadline_ns = cake__deadline_ns(registers->env, timeout_ms),
                                    .name = {call->bytes, name.len},
                                    .change = *change,
                                    .question.again = &call->timer,
                                    .size = size};
    memcpy(call->bytes, name.data, name.len);
    if (change->value.len > 0)
        memcpy(call->bytes + name.len, change->value.data, change->value.len);
    call->change.value.data = call->bytes + name.len;
    cake__list_init(&call->all_link);
    cake__list_init(&call->link);
    cake__list_init(&call->wait_link);
    return 0;
}

void cake__register_begin(cake__register_call_t *call)
{
    cake_registers_t *registers = call->registers;
    cake__paxos_change_t *change = &call->change;
    int err;
    cake__list_push_back(&registers->calls->all, &call->all_link);
    if (call->is_abandoned != NULL)
        registers->env->ops->timer_arm(registers->env, &call->abandon_timer, call->delayed_ns);
    if (change->twins == CAKE__TWINS_NONE) {
        cake__store_le(change->id, registers->run, 8);
        cake__store_le(change->id + 8, ++registers->calls->last_id, 8);
        if (change->verb != CAKE__PAXOS_END) /* An expiry continues from the last mark of its row. */
            change->since = cake__plausible_time(registers, cake__registers_time(registers), SKEW_MS);
    } else if (call->sender == NULL) {
        call->has_future_id =
            cake__plausible_time(registers, change->since, registers->node->clock.max_drift_ms) != change->since;
    }
    if (is_hopeless(call, &err))
        cake__register_wake_at(call, 0);
    else
        route(call);
}

int cake__register_own(cake_registers_t *registers, cake__call_kind_t kind, cake_slice_t name,
                       const cake__paxos_change_t *change, cake_register_fn fn, void *arg)
{
    cake__register_call_t *call;
    const uint64_t timeout_ms = cake__max_u64(registers->options.timeout_ms, OWN_MS);
    int err = registers->is_stopping ? CAKE_ECLOSED : cake__register_new(registers, name, change, timeout_ms, &call);
    if (err != 0)
        return err;
    call->kind = kind;
    call->fn = fn;
    call->arg = arg;
    cake__register_begin(call);
    return 0;
}

void cake__register_calls_init(cake_registers_t *registers)
{
    cake__register_calls_t *calls = registers->calls;
    cake__list_t *lists[] = {&calls->all, &calls->due, &calls->idle, &calls->mailing};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    cake__map_init_unordered(&calls->keys, registers->alloc);
    cake__map_init(&calls->forwarded, registers->alloc);
    cake__buf_init(&calls->spare, registers->alloc);
    calls->start = CAKE_DEFERRED_INIT(cake__keys_start, registers);
    calls->mail = CAKE_DEFERRED_INIT(cake__forward_send, registers);
}

/* Again for those that were on their way to the loop. */
void cake__register_calls_stop(cake_registers_t *registers)
{
    cake__register_calls_t *calls = registers->calls;
    while (!cake__list_is_empty(&calls->all))
        cake__register_fail(CAKE_CONTAINER_OF(calls->all.next, cake__register_call_t, all_link), CAKE_ECLOSED);
    cake__keys_start(registers);
    cake__keys_tick(registers);
    registers->env->ops->defer_cancel(registers->env, &calls->start);
    registers->env->ops->defer_cancel(registers->env, &calls->mail);
    cake__map_free(&calls->keys);
    cake__map_free(&calls->forwarded);
    cake__buf_free(&calls->spare);
}
