/* Calls between the nodes, beside those of the store. Their services answer at once, later, from a worker thread, or
 * with an error. Checker "calls": an answer belongs to its question, an error is the one that the handler gave, each
 * call ends once and in its time, and no handler runs twice for one call. */
#include "sim/sim.h"
#include "sim/waivers.h"

#include <stdio.h>

#define PAYLOAD_HEAD 16u /* number u64, kind u32, what u32 */
#define PAYLOAD_MAX  100000u
#define LATENESS_NS  (1500 * CAKE_NS_PER_MS)
#define SERVICE      "trial"

typedef enum { ECHO, LATE, WORKER, FAILURE, KIND_COUNT } kind_t;

struct cake__asked {
    cake__trial_t *trial;
    uint64_t number, asked_ns;
    uint32_t size, timeout_ms, what; /* what: for LATE, milliseconds; for FAILURE, the error */
    const cake__trial_node_t *from;
    uint16_t to;
    kind_t kind;
    uint32_t starts; /* of the node that asks */
    bool is_done, was_disturbed;
    uint32_t runs;     /* of the handler */
    cake_hlc_t served; /* the clock of the handler's node at that time */
};

/* ---- serving ------------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_timer_t timer;
    cake_rpc_call_t *call;
    cake_env_t *env;
    cake__trial_node_t *node;
} late_t;

static cake__asked_t *find(cake__trial_t *trial, cake_slice_t body)
{
    uint64_t number = body.len >= PAYLOAD_HEAD ? cake__load_le(body.data, 8) : UINT64_MAX;
    if (number < trial->asked_count && body.len == trial->asked[number]->size)
        return trial->asked[number];
    cake__violation(trial, "calls", "a handler received a call that was never made (%zu bytes)", body.len);
    return NULL;
}

static uint8_t byte_of(uint64_t number, size_t at)
{
    return (uint8_t)(number * 13 + at * 5 + 1);
}

static void answer(const cake__trial_node_t *node, cake_rpc_call_t *call)
{
    cake__trial_t *trial = node->trial;
    cake_slice_t body = cake_rpc_body(call);
    cake__asked_t *asked = find(trial, body);
    if (asked == NULL) {
        cake_rpc_fail(call, CAKE_EINTERNAL, NULL);
        return;
    }
    for (size_t i = PAYLOAD_HEAD; i < body.len; i++) {
        if (((const uint8_t *)body.data)[i] == byte_of(asked->number, i))
            continue;
        cake__violation(trial, "calls", "call %llu arrived with a corrupted body", (unsigned long long)asked->number);
        break;
    }
    if (++asked->runs > 1)
        cake__violation(trial, "calls", "the handler of call %llu ran twice", (unsigned long long)asked->number);
    asked->served = cake_clock_last(cake_node_clock(node->node));
    if (asked->kind == FAILURE)
        cake_rpc_fail(call, -(int)asked->what, "as asked for");
    else
        cake_rpc_reply(call, body.data, body.len);
}

static void on_call(cake_rpc_call_t *call, void *arg)
{
    answer(arg, call);
}

static void on_late(void *arg)
{
    late_t *late = arg;
    answer(late->node, late->call);
    cake__free(&late->env->alloc, late);
}

static void on_call_later(cake_rpc_call_t *call, void *arg)
{
    cake__trial_node_t *node = arg;
    cake_env_t *env = cake__host_env(node->host);
    cake_slice_t body = cake_rpc_body(call);
    late_t *late = cake__calloc(&env->alloc, 1, sizeof *late);
    if (late == NULL || body.len < PAYLOAD_HEAD) {
        cake__free(&env->alloc, late);
        cake_rpc_fail(call, CAKE_ENOMEM, NULL);
        return;
    }
    *late = (late_t){CAKE_TIMER_INIT(on_late, late), call, env, node};
    cake__timer_arm_ms(env, &late->timer, cake__load_le((const uint8_t *)body.data + 12, 4));
}

int cake__calls_serve(cake__trial_node_t *node)
{
    static const cake_rpc_method_t methods[] = {{"echo", on_call, 0},
                                                {"late", on_call_later, 0},
                                                {"worker", on_call, CAKE_RPC_BLOCKING},
                                                {"failure", on_call, 0}};
    cake_rpc_service_t service = {SERVICE, methods, CAKE_COUNT_OF(methods), node, NULL};
    return node->trial->plan.calls == 0 ? 0 : cake_node_add_service(node->node, &service);
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

static void check_body(cake__trial_t *trial, const cake__asked_t *asked, cake_slice_t body)
{
    const uint8_t *at = body.data;
    bool is_same = asked->kind != FAILURE && body.len == asked->size && cake__load_le(at, 8) == asked->number;
    for (size_t i = PAYLOAD_HEAD; i < body.len && is_same; i++)
        is_same = at[i] == byte_of(asked->number, i);
    if (!is_same)
        cake__violation(trial, "calls", "call %llu of %u bytes received the wrong response (%zu bytes)",
                        (unsigned long long)asked->number, (unsigned)asked->size, body.len);
    else if (asked->runs == 0)
        cake__violation(trial, "calls", "call %llu received a response although no handler ran",
                        (unsigned long long)asked->number);
}

/* The time covers the setup of a connection, and the transfer of a large body. */
static uint64_t network_ns(const cake__trial_t *trial)
{
    return 16 * trial->plan.latency_max_ns;
}

static bool is_expected(const cake__trial_t *trial, const cake__asked_t *asked, int err)
{
    const uint64_t needed_ns = asked->what * CAKE_NS_PER_MS + network_ns(trial);
    const cake__needs_t needs = cake__needs_of_call(asked->from, asked->asked_ns, asked->to);
    switch (err) {
    case CAKE_ETIMEDOUT:
        if (asked->kind == LATE && needed_ns >= asked->timeout_ms * CAKE_NS_PER_MS)
            return true; /* The call has asked for a reply after its timeout. */
        return cake__excuse_unavailable(&needs);
    case CAKE_ECONNECTION:
    case CAKE_ECLOSED:
    case CAKE_EUNAVAILABLE: /* it is still starting */
    case CAKE_EBUSY:
        return cake__excuse_unavailable(&needs);
    case CAKE_ENOMEM:
        return cake__excuse_error(&needs, CAKE__BY_ALLOC);
    default:
        return asked->kind == FAILURE && err == -(int)asked->what;
    }
}

static void on_reply(cake_reply_t *reply, void *arg)
{
    cake__asked_t *asked = arg;
    cake__trial_t *trial = asked->trial;
    const cake__trial_node_t *node = asked->from;
    uint64_t took_ns = cake__world_now_ns(trial->world) - asked->asked_ns;
    int err = cake_reply_err(reply);
    if (asked->is_done)
        cake__violation(trial, "calls", "call %llu completed twice", (unsigned long long)asked->number);
    asked->is_done = true;
    trial->result->calls++;
    trial->result->calls_failed += err != 0;
    bool is_slowed = asked->was_disturbed || node->is_slow || node->is_paused || node->pauses != 0;
    if (!is_slowed && took_ns > asked->timeout_ms * CAKE_NS_PER_MS + LATENESS_NS)
        cake__violation(trial, "calls", "call %llu took %llu ms, but its timeout is %u ms",
                        (unsigned long long)asked->number, (unsigned long long)(took_ns / CAKE_NS_PER_MS),
                        (unsigned)asked->timeout_ms);
    uint64_t most_ms = cake__wall_ms(cake__host_env(node->host)) + CAKE_CLOCK_MAX_DRIFT_MS; /* beyond: not followed */
    bool is_followed = !trial->was_tomorrow; /* else the clock may have jumped before the answer left */
    if (err == 0 && is_followed && cake_hlc_unix_ms(asked->served) < most_ms &&
        cake_clock_last(cake_node_clock(node->node)) < asked->served)
        cake__violation(
            trial, "clock",
            "call %llu received a response, but the clock of node %u is behind the timestamp of that response",
            (unsigned long long)asked->number, node->id);
    if (err == 0)
        check_body(trial, asked, cake_reply_body(reply));
    else if (!is_expected(trial, asked, err))
        cake__violation(trial, "calls", "call %llu with a timeout of %u ms failed unexpectedly with %s",
                        (unsigned long long)asked->number, (unsigned)asked->timeout_ms, cake_err_name(err));
    cake_reply_free(reply);
}

static cake__asked_t *new_asked(cake__trial_t *trial, cake__trial_node_t *node)
{
    static const uint16_t errors[] = {1, 7, 300, 4000};
    cake__asked_t *asked = cake__sim_alloc(sizeof *asked);
    trial->asked = cake__realloc(&cake__libc_alloc, trial->asked, (trial->asked_count + 1) * sizeof(cake__asked_t *));
    CAKE_ASSERT(trial->asked != NULL);
    asked->trial = trial;
    asked->number = trial->asked_count;
    asked->asked_ns = cake__world_now_ns(trial->world);
    asked->from = node;
    asked->starts = node->starts;
    asked->was_disturbed = node->is_slow || node->is_paused;
    asked->to = trial->nodes[cake__below(trial, CAKE__TRIAL_DRAW_CALLS, trial->node_count)]->id;
    asked->kind = (kind_t)cake__below(trial, CAKE__TRIAL_DRAW_CALLS, KIND_COUNT);
    asked->timeout_ms = 200 + (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_CALLS, 5000);
    if (asked->kind != LATE) /* Without a fault, only a call whose handler delays its reply may time out. */
        asked->timeout_ms = (uint32_t)cake__max_u64(asked->timeout_ms, network_ns(trial) / CAKE_NS_PER_MS);
    asked->what = (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_CALLS, 3000);
    if (asked->kind == FAILURE)
        asked->what = errors[asked->what % CAKE_COUNT_OF(errors)];
    uint64_t most = cake__below(trial, CAKE__TRIAL_DRAW_CALLS, 8) == 0 ? PAYLOAD_MAX : 300;
    asked->size = PAYLOAD_HEAD + (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_CALLS, most);
    trial->asked[trial->asked_count++] = asked;
    return asked;
}

/* On the loop of the node. */
static void ask(void *arg)
{
    static const char *const paths[] = {"/trial/echo", "/trial/late", "/trial/worker", "/trial/failure"};
    cake__trial_node_t *node = arg;
    cake__trial_t *trial = node->trial;
    cake_channel_t *channel;
    node->is_asking = false;
    if (node->state != CAKE__IS_UP)
        return;
    cake__asked_t *asked = new_asked(trial, node);
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = asked->timeout_ms;
    asked->is_done = true; /* until it is under way */
    if (cake_node_channel(node->node, asked->to, &channel) != 0)
        return;
    uint8_t *bytes = cake__sim_alloc(asked->size);
    cake__store_le(bytes, asked->number, 8);
    cake__store_le(bytes + 8, asked->kind, 4);
    cake__store_le(bytes + 12, asked->what, 4);
    for (size_t i = PAYLOAD_HEAD; i < asked->size; i++)
        bytes[i] = byte_of(asked->number, i);
    cake_slice_t part = cake__slice(bytes, asked->size);
    asked->is_done =
        cake_channel_call_async(channel, paths[asked->kind], &part, 1, &options, on_reply, asked, NULL) != 0;
    cake__free(&cake__libc_alloc, bytes);
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    uint64_t now_ns = cake__world_now_ns(trial->world);
    if (!trial->is_chaotic || trial->asked_count >= trial->plan.calls || cake__has_failed(trial))
        return;
    if (now_ns >= trial->chaos_ends_ns)
        return; /* the chaos ends as soon as a waiting thread goes on */
    uint64_t left_ns = trial->chaos_ends_ns - now_ns;
    uint64_t mean_ns = left_ns / (trial->plan.calls - trial->asked_count + 1);
    cake__trial_node_t *node = trial->nodes[cake__below(trial, CAKE__TRIAL_DRAW_CALLS, trial->node_count)];
    cake__world_at(trial->world, now_ns + cake__below(trial, CAKE__TRIAL_DRAW_CALLS, mean_ns * 2 + 2), on_client,
                   trial);
    if (node->state != CAKE__IS_UP || node->is_asking)
        return;
    node->is_asking = true;
    node->ask_post = (cake_post_t){.fn = ask, .arg = node};
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &node->ask_post);
}

void cake__calls_start(cake__trial_t *trial)
{
    if (trial->plan.calls > 0)
        cake__world_at(trial->world, cake__world_now_ns(trial->world), on_client, trial);
}

/* Every call has ended, except for those of processes that died. */
bool cake__are_calls_over(cake__trial_t *trial, char *why, size_t size)
{
    for (uint64_t i = 0; i < trial->asked_count; i++) {
        const cake__asked_t *asked = trial->asked[i];
        const cake__trial_node_t *node = asked->from;
        if (asked->is_done || node->starts != asked->starts || node->state != CAKE__IS_UP)
            continue;
        snprintf(why, size, "call %llu never completed", (unsigned long long)asked->number);
        return false;
    }
    return cake__are_streams_over(trial, why, size);
}

void cake__calls_free(cake__trial_t *trial)
{
    for (uint64_t i = 0; i < trial->asked_count; i++)
        cake__free(&cake__libc_alloc, trial->asked[i]);
    cake__free(&cake__libc_alloc, trial->asked);
}
