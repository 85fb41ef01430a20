/* api.c: the calls of <datacake/registers.h> for one register: checked on the caller's thread, begun on the loop. */
#include "register/calls.h"

#include <stdio.h>

#define UUID_VERSION 7u

static int take_name(const cake_register_request_t *request, bool is_private, char out[CAKE__NAME_MAX], size_t *len)
{
    const cake_slice_t keyspace = cake_slice_str(request->keyspace), key = cake_key_slice(&request->key);
    if ((!is_private && !cake__is_name(keyspace, CAKE_KEYSPACE_NAME_MAX)) || key.len == 0 ||
        key.len > CAKE_REGISTER_NAME_MAX - keyspace.len)
        return CAKE_EINVAL;
    memcpy(out, keyspace.data, keyspace.len + 1);
    memcpy(out + keyspace.len + 1, key.data, key.len);
    *len = keyspace.len + 1 + key.len;
    return 0;
}

/* An id from far ahead would lift the versions of its key for good. */
static int take_id(cake_registers_t *registers, const uint8_t *id, cake__paxos_change_t *change)
{
    if (id[6] >> 4 != UUID_VERSION)
        return CAKE_EINVAL;
    change->since = cake_hlc_from_parts(cake__load_be(id, 6), 0);
    change->twins = CAKE__TWINS_GIVEN;
    memcpy(change->id, id, sizeof change->id);
    bool is_ahead = cake_clock_is_too_far_ahead(&registers->node->clock, cake__wall_ms(registers->env), change->since);
    return is_ahead || change->since > CAKE__PAXOS_CLOCK ? CAKE_EDRIFT : 0;
}

static int take_change(cake_registers_t *registers, const cake_register_request_t *request,
                       cake__paxos_change_t *change)
{
    static const cake__paxos_verb_t verbs[] = {
        [CAKE_REGISTER_GET] = CAKE__PAXOS_READ,     [CAKE_REGISTER_PUT] = CAKE__PAXOS_PUT,
        [CAKE_REGISTER_DEL] = CAKE__PAXOS_DELETE,   [CAKE_REGISTER_ADD] = CAKE__PAXOS_ADD,
        [CAKE_REGISTER_EXPIRE] = CAKE__PAXOS_RENEW, [CAKE_REGISTER_WAIT] = CAKE__PAXOS_READ,
        [CAKE_REGISTER_TOUCH] = CAKE__PAXOS_TOUCH};
    static const cake__paxos_condition_t conditions[] = {[CAKE_REGISTER_ALWAYS] = CAKE__PAXOS_ALWAYS,
                                                         [CAKE_REGISTER_IF_VERSION] = CAKE__PAXOS_IF_VERSION,
                                                         [CAKE_REGISTER_IF_EXISTS] = CAKE__PAXOS_IF_EXISTS};
    if ((unsigned)request->verb >= CAKE_COUNT_OF(verbs) || (unsigned)request->condition >= CAKE_COUNT_OF(conditions) ||
        (request->value.data == NULL && request->value.len > 0) || request->ttl_ms > CAKE_TTL_MAX_MS)
        return CAKE_EINVAL;
    if (request->value.len > CAKE_REGISTER_VALUE_MAX)
        return CAKE_ETOOBIG;
    const bool has_value = request->verb == CAKE_REGISTER_PUT || request->verb == CAKE_REGISTER_ADD;
    *change = (cake__paxos_change_t){.verb = verbs[request->verb],
                                     .condition = conditions[request->condition],
                                     .expected = request->expected,
                                     .number = request->number,
                                     .ttl_ms = request->ttl_ms,
                                     .keeps_lease = request->keeps_ttl && has_value};
    if (request->verb == CAKE_REGISTER_PUT)
        change->value = request->value;
    return request->id == NULL || change->verb == CAKE__PAXOS_READ ? 0 : take_id(registers, request->id, change);
}

static void begin_posted(void *arg)
{
    cake__register_call_t *call = arg;
    cake_registers_t *registers = call->registers;
    cake__register_begin(call);
    cake__callers_leave(&registers->callers);
}

int cake__register_start(cake_registers_t *registers, const cake_register_request_t *given,
                         cake__register_extras_t extras, cake_register_fn fn, void *arg)
{
    cake_register_request_t request = CAKE_REGISTER_REQUEST_INIT;
    if (registers == NULL || given == NULL || fn == NULL || cake__options_copy(&request, sizeof request, given) != 0)
        return CAKE_EINVAL;
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    char name[CAKE__NAME_MAX];
    size_t name_len;
    cake__paxos_change_t change;
    cake__register_call_t *call;
    if ((err = take_name(&request, extras.is_private, name, &name_len)) != 0 ||
        (err = take_change(registers, &request, &change)) != 0 ||
        (err = cake__register_new(registers, cake__slice(name, name_len), &change,
                                  request.timeout_ms != 0 ? request.timeout_ms : registers->options.timeout_ms,
                                  &call)) != 0) {
        cake__callers_leave(&registers->callers);
        return err;
    }
    call->kind = request.verb == CAKE_REGISTER_WAIT ? CAKE__CALL_WAIT : CAKE__CALL_PLAIN;
    call->is_counted = !extras.is_private;
    call->fn = fn;
    call->arg = arg;
    call->ends_with_rescue = extras.ends_with_rescue;
    call->awaits_outcome = extras.awaits_outcome;
    call->is_abandoned = request.is_abandoned;
    if (call->is_abandoned != NULL)
        call->delayed_ns =
            extras.delayed_ns != 0 ? extras.delayed_ns : cake__deadline_ns(registers->env, CAKE__DELAYED_MS);
    call->post = (cake_post_t){.fn = begin_posted, .arg = call};
    if (registers->env->ops->on_loop(registers->env))
        begin_posted(call);
    else
        registers->env->ops->post(registers->env, &call->post);
    return 0;
}

int cake_register_async(cake_registers_t *registers, const cake_register_request_t *request, cake_register_fn fn,
                        void *arg)
{
    return cake__register_start(registers, request, (cake__register_extras_t){0}, fn, arg);
}

void cake_register_id(cake_registers_t *registers, uint8_t out[CAKE_REGISTER_ID_LEN])
{
    registers->env->ops->random(registers->env, out, CAKE_REGISTER_ID_LEN);
    cake__store_be(out, cake_hlc_unix_ms(cake__registers_time(registers)), 6);
    out[6] = UUID_VERSION << 4 | (out[6] & 0x0f);
    out[8] = 0x80 | (out[8] & 0x3f); /* the variant of RFC 9562 */
}

/* ---- calls that wait --------------------------------------------------------------------------------------------- */

typedef struct waiting {
    cake_env_t *env;
    cake_gate_t gate;
    cake_register_result_t *result;
    bool (*is_canceled)(void *arg);
    void *arg;
} waiting_t;

static bool is_waiter_canceled(void *arg)
{
    const waiting_t *waiting = arg;
    return waiting->is_canceled(waiting->arg);
}

static void wake_waiter(const cake_register_result_t *result, void *arg)
{
    waiting_t *waiting = arg;
    *waiting->result = *result;
    waiting->env->ops->gate_open(waiting->env, &waiting->gate);
}

static int wait_for(cake_registers_t *registers, const cake_register_request_t *given, waiting_t *waiting)
{
    cake_register_request_t request = CAKE_REGISTER_REQUEST_INIT;
    if (registers == NULL || given == NULL || cake__options_copy(&request, sizeof request, given) != 0)
        return CAKE_EINVAL;
    request.is_abandoned = waiting->is_canceled != NULL ? is_waiter_canceled : NULL;
    int err = cake__callers_enter(&registers->callers);
    if (err != 0)
        return err;
    cake_env_t *env = waiting->env = registers->env;
    const cake__register_extras_t extras = {.awaits_outcome = true,
                                            .delayed_ns = 1}; /* The polling begins immediately. */
    env->ops->gate_init(env, &waiting->gate);
    err =
        env->ops->on_loop(env) ? CAKE_EDEADLK : cake__register_start(registers, &request, extras, wake_waiter, waiting);
    cake__callers_leave(&registers->callers);
    if (err == 0)
        env->ops->gate_wait(env, &waiting->gate);
    env->ops->gate_destroy(env, &waiting->gate);
    return err;
}

int cake__register_call_cancelable(cake_registers_t *registers, const cake_register_request_t *request,
                                   bool (*is_canceled)(void *arg), void *arg, cake_register_result_t *result)
{
    waiting_t waiting = {.result = result, .is_canceled = is_canceled, .arg = arg};
    const int err = wait_for(registers, request, &waiting);
    if (err != 0) {
        *result = (cake_register_result_t){.err = err};
        snprintf(result->message, sizeof result->message, "%s", cake_strerror(err));
    }
    return result->err;
}

int cake_register_call(cake_registers_t *registers, const cake_register_request_t *request,
                       cake_register_result_t *result)
{
    return result == NULL ? CAKE_EINVAL : cake__register_call_cancelable(registers, request, NULL, NULL, result);
}

/* doc and version may be NULL. */
static int run(cake_registers_t *registers, cake_register_request_t request, cake_doc_t **doc, uint64_t *version)
{
    cake_register_result_t result;
    request.size = sizeof request;
    int err = cake_register_call(registers, &request, &result);
    if (version != NULL)
        *version = result.version;
    if (doc != NULL)
        *doc = result.doc;
    else
        cake_doc_free(result.doc);
    return err;
}

int cake_register_get(cake_registers_t *registers, const char *keyspace, cake_key_t key, cake_doc_t **doc)
{
    return doc == NULL ? CAKE_EINVAL
                       : run(registers, (cake_register_request_t){.keyspace = keyspace, .key = key}, doc, NULL);
}

int cake_register_put(cake_registers_t *registers, const char *keyspace, cake_key_t key, const void *value, size_t len,
                      uint64_t *version)
{
    const cake_register_request_t request = {
        .verb = CAKE_REGISTER_PUT, .keyspace = keyspace, .key = key, .value = {value, len}};
    return run(registers, request, NULL, version);
}

int cake_register_put_if(cake_registers_t *registers, const char *keyspace, cake_key_t key, const void *value,
                         size_t len, uint64_t expected, uint64_t *version)
{
    const cake_register_request_t request = {.verb = CAKE_REGISTER_PUT,
                                             .condition = CAKE_REGISTER_IF_VERSION,
                                             .expected = expected,
                                             .keyspace = keyspace,
                                             .key = key,
                                             .value = {value, len}};
    return run(registers, request, NULL, version);
}

int cake_register_del_if(cake_registers_t *registers, const char *keyspace, cake_key_t key, uint64_t expected)
{
    const cake_register_request_t request = {.verb = CAKE_REGISTER_DEL,
                                             .condition = CAKE_REGISTER_IF_VERSION,
                                             .expected = expected,
                                             .keyspace = keyspace,
                                             .key = key};
    return run(registers, request, NULL, NULL);
}

int cake_register_add(cake_registers_t *registers, const char *keyspace, cake_key_t key, int64_t number, int64_t *sum)
{
    const cake_register_request_t request = {.size = sizeof request,
                                             .verb = CAKE_REGISTER_ADD,
                                             .keyspace = keyspace,
                                             .key = key,
                                             .number = number,
                                             .keeps_ttl = true};
    cake_register_result_t result;
    int err = cake_register_call(registers, &request, &result);
    if (sum != NULL)
        *sum = result.number;
    return err;
}

int cake_register_wait(cake_registers_t *registers, const char *keyspace, cake_key_t key, uint64_t version,
                       uint64_t timeout_ms, cake_doc_t **doc)
{
    const cake_register_request_t request = {
        .verb = CAKE_REGISTER_WAIT, .expected = version, .keyspace = keyspace, .key = key, .timeout_ms = timeout_ms};
    return run(registers, request, doc, NULL);
}

/* *is_overtaken: another change came between. */
static int update_once(cake_registers_t *registers, cake_register_request_t request, cake_update_fn fn, void *arg,
                       uint64_t *version, bool *is_overtaken)
{
    cake_doc_t *present;
    int err = run(registers, request, &present, &request.expected);
    if (err == 0 || err == CAKE_ENOTFOUND)
        err = fn(arg, present, &request.value);
    request.verb = request.value.data == NULL ? CAKE_REGISTER_DEL : CAKE_REGISTER_PUT;
    request.condition = CAKE_REGISTER_IF_VERSION;
    request.keeps_ttl = true;
    *is_overtaken = false;
    if (err == 0 && (present != NULL || request.verb == CAKE_REGISTER_PUT))
        *is_overtaken = (err = run(registers, request, NULL, version)) == CAKE_ECONFLICT;
    cake_doc_free(present);
    return err;
}

int cake_register_update(cake_registers_t *registers, const char *keyspace, cake_key_t key, cake_update_fn fn,
                         void *arg, uint64_t *version)
{
    int err = registers == NULL || fn == NULL ? CAKE_EINVAL : cake__callers_enter(&registers->callers);
    if (version != NULL)
        *version = 0;
    if (err != 0)
        return err;
    const uint64_t deadline_ns = cake__deadline_ns(registers->env, registers->options.timeout_ms);
    bool is_overtaken;
    do {
        err = update_once(registers, (cake_register_request_t){.keyspace = keyspace, .key = key}, fn, arg, version,
                          &is_overtaken);
    } while (is_overtaken && cake__now_ns(registers->env) < deadline_ns);
    cake__callers_leave(&registers->callers);
    return is_overtaken ? CAKE_EBUSY : err;
}
