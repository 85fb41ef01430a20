/* Calls with streaming bodies between the nodes. The handler sends back what it gets, as it gets it; some calls are
 * canceled. Checker "streams": what comes back is what was sent, in order. Each call ends once and in its time, and
 * nothing comes after that. If it ends well, all has come back. */
#include "sim/sim.h"
#include "sim/waivers.h"

#include <stdio.h>
#include <stdlib.h>

#define PIECE_MAX    20000u
#define LATENESS_NS  (1500 * CAKE_NS_PER_MS)
#define WINDOW_BYTES (256u << 10) /* A simulated connection carries this much in each round trip. */
#define SETUP_TRIPS  4u
#define SERVICE      "streams"
#define NUMBER       "stream-number" /* a header */

struct cake__streaming {
    cake__trial_t *trial;
    cake_call_t *call;
    cake_timer_t cancel;
    uint64_t number, asked_ns, timeout_ms;
    size_t size, sent, received;
    const cake__trial_node_t *from;
    uint16_t to;
    uint32_t starts; /* of the node that asks */
    bool is_done, was_disturbed, was_canceled;
    uint32_t runs; /* of the handler */
};

static uint8_t byte_of(uint64_t number, size_t at)
{
    return (uint8_t)(number * 7 + at * 3 + (at >> 8));
}

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_STREAMS, bound);
}

/* ---- serving: what cannot be sent back yet is held, and not consumed ----------------------------------------------*/

typedef struct {
    cake_rpc_call_t *call;
    cake_env_t *env;
    cake__buf_t held;
    bool has_all;
} echo_t;

static void end_echo(echo_t *echo, int err)
{
    cake_rpc_call_t *call = echo->call;
    cake__buf_free(&echo->held);
    cake__free(&echo->env->alloc, echo);
    if (err == 0)
        (void)cake_rpc_reply(call, NULL, 0);
    else
        (void)cake_rpc_fail(call, err, NULL);
}

static void send_back(void *arg)
{
    echo_t *echo = arg;
    int err = echo->held.len > 0 ? cake_rpc_write(echo->call, echo->held.data, echo->held.len) : 0;
    if (err == CAKE_EBUSY)
        return;
    if (err == 0) {
        cake_rpc_consume(echo->call, echo->held.len);
        echo->held.len = 0;
    }
    if (err != 0 || echo->has_all)
        end_echo(echo, err);
}

static void on_request(void *arg, cake_slice_t data)
{
    echo_t *echo = arg;
    cake__put_bytes(&echo->held, data.data, data.len);
    if (echo->held.err != 0)
        end_echo(echo, echo->held.err);
    else
        send_back(echo);
}

static void on_request_end(void *arg, int err)
{
    echo_t *echo = arg;
    echo->has_all = true;
    if (err != 0)
        end_echo(echo, err);
    else
        send_back(echo);
}

static void note_run(cake__trial_t *trial, const char *text)
{
    uint64_t number = text == NULL ? UINT64_MAX : strtoull(text, NULL, 10);
    if (number >= trial->streaming_count)
        cake__violation(trial, "streams", "a handler received a stream that was never started");
    else if (++trial->streaming[number]->runs > 1)
        cake__violation(trial, "streams", "the handler of stream %llu ran twice", (unsigned long long)number);
}

static void on_stream(cake_rpc_call_t *call, void *arg)
{
    static const cake_stream_events_t events = {on_request, on_request_end, send_back};
    cake__trial_node_t *node = arg;
    cake_env_t *env = cake__host_env(node->host);
    echo_t *echo = cake__calloc(&env->alloc, 1, sizeof *echo);
    note_run(node->trial, cake_rpc_header(call, NUMBER));
    if (echo == NULL) {
        (void)cake_rpc_fail(call, CAKE_ENOMEM, NULL);
        return;
    }
    *echo = (echo_t){.call = call, .env = env};
    cake__buf_init(&echo->held, &env->alloc);
    cake_rpc_stream(call, &events, echo);
}

int cake__streams_serve(cake__trial_node_t *node)
{
    static const cake_rpc_method_t method = {"echo", on_stream, CAKE_RPC_STREAM};
    const cake_rpc_service_t service = {SERVICE, &method, 1, node, NULL};
    return node->trial->plan.streams == 0 ? 0 : cake_node_add_service(node->node, &service);
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

static void on_writable(void *arg)
{
    cake__streaming_t *streaming = arg;
    uint8_t piece[PIECE_MAX];
    while (streaming->sent < streaming->size) {
        size_t len = streaming->size - streaming->sent;
        len = len > PIECE_MAX ? PIECE_MAX : len;
        for (size_t i = 0; i < len; i++)
            piece[i] = byte_of(streaming->number, streaming->sent + i);
        if (cake_call_write(streaming->call, piece, len) != 0)
            return; /* later, or it ends */
        streaming->sent += len;
    }
    (void)cake_call_finish(streaming->call);
}

static void on_data(void *arg, cake_slice_t data)
{
    cake__streaming_t *streaming = arg;
    const uint8_t *at = data.data;
    bool is_same = !streaming->is_done && streaming->received + data.len <= streaming->sent;
    for (size_t i = 0; i < data.len && is_same; i++)
        is_same = at[i] == byte_of(streaming->number, streaming->received + i);
    streaming->received += data.len;
    if (!is_same)
        cake__violation(streaming->trial, "streams", "stream %llu delivered data that was not sent (%zu of %zu bytes)",
                        (unsigned long long)streaming->number, streaming->received, streaming->sent);
    cake_call_consume(streaming->call, data.len);
}

static bool is_expected(const cake__streaming_t *streaming, int err)
{
    const cake__needs_t needs = cake__needs_of_call(streaming->from, streaming->asked_ns, streaming->to);
    switch (err) {
    case 0:
        return streaming->received == streaming->size && streaming->runs == 1;
    case CAKE_ECANCELED:
        return streaming->was_canceled;
    case CAKE_ECONNECTION:
    case CAKE_ETIMEDOUT:
    case CAKE_ECLOSED:
    case CAKE_EUNAVAILABLE:
    case CAKE_EBUSY:
        return cake__excuse_unavailable(&needs);
    default:
        return err == CAKE_ENOMEM && cake__excuse_error(&needs, CAKE__BY_ALLOC);
    }
}

static void on_done(cake_reply_t *reply, void *arg)
{
    cake__streaming_t *streaming = arg;
    cake__trial_t *trial = streaming->trial;
    const cake__trial_node_t *node = streaming->from;
    unsigned long long number = streaming->number;
    uint64_t took_ns = cake__world_now_ns(trial->world) - streaming->asked_ns;
    bool is_slowed = streaming->was_disturbed || node->is_slow || node->is_paused || node->pauses != 0;
    int err = cake_reply_err(reply);
    if (streaming->is_done)
        cake__violation(trial, "streams", "stream %llu completed twice", number);
    if (!is_expected(streaming, err))
        cake__violation(trial, "streams", "stream %llu completed unexpectedly with %s after %zu of %zu bytes", number,
                        err == 0 ? "ok" : cake_err_name(err), streaming->received, streaming->size);
    if (!is_slowed && took_ns > streaming->timeout_ms * CAKE_NS_PER_MS + LATENESS_NS)
        cake__violation(trial, "streams", "stream %llu took %llu ms, but its timeout is %llu ms", number,
                        (unsigned long long)(took_ns / CAKE_NS_PER_MS), (unsigned long long)streaming->timeout_ms);
    streaming->is_done = true;
    trial->result->calls++;
    trial->result->calls_failed += err != 0;
    cake_env_t *env = cake__host_env(node->host);
    env->ops->timer_cancel(env, &streaming->cancel);
    cake_call_free(streaming->call);
    cake_reply_free(reply);
}

static void on_cancel(void *arg)
{
    cake__streaming_t *streaming = arg;
    streaming->was_canceled = true;
    cake_call_cancel(streaming->call);
}

/* Without faults, a stream of this size ends within this time. */
static uint64_t needed_ms(const cake__trial_t *trial, size_t size)
{
    return 2 * (SETUP_TRIPS + size / WINDOW_BYTES) * trial->plan.latency_max_ns / CAKE_NS_PER_MS;
}

static cake__streaming_t *new_streaming(cake__trial_t *trial, const cake__trial_node_t *node)
{
    cake__streaming_t *streaming = cake__sim_alloc(sizeof *streaming);
    trial->streaming =
        cake__realloc(&cake__libc_alloc, trial->streaming, (trial->streaming_count + 1) * sizeof(cake__streaming_t *));
    CAKE_ASSERT(trial->streaming != NULL);
    uint64_t most = below(trial, 8) == 0 ? 1000000 : 50000;
    *streaming = (cake__streaming_t){.trial = trial,
                                     .number = trial->streaming_count,
                                     .asked_ns = cake__world_now_ns(trial->world),
                                     .timeout_ms = 200 + below(trial, 5000),
                                     .size = below(trial, most),
                                     .from = node,
                                     .starts = node->starts,
                                     .was_disturbed = node->is_slow || node->is_paused,
                                     .is_done = true}; /* until it is under way */
    streaming->timeout_ms = cake__max_u64(streaming->timeout_ms, needed_ms(trial, streaming->size));
    trial->streaming[trial->streaming_count++] = streaming;
    return streaming;
}

/* On the loop of the node. */
static void ask(void *arg)
{
    static const cake_stream_events_t events = {on_data, NULL, on_writable};
    cake__trial_node_t *node = arg;
    cake__trial_t *trial = node->trial;
    cake_channel_t *channel;
    node->is_streaming = false;
    if (node->state != CAKE__IS_UP)
        return;
    cake__streaming_t *streaming = new_streaming(trial, node);
    streaming->to = trial->nodes[below(trial, trial->node_count)]->id;
    uint64_t cancel_ms = below(trial, 4) == 0 ? below(trial, 1000) : CAKE_NO_TIMEOUT;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    char number[24];
    snprintf(number, sizeof number, "%llu", (unsigned long long)streaming->number);
    const cake_header_t header = {NUMBER, number};
    options.timeout_ms = streaming->timeout_ms;
    options.headers = &header;
    options.header_count = 1;
    if (cake_node_channel(node->node, streaming->to, &channel) != 0 ||
        cake_channel_stream(channel, "/" SERVICE "/echo", &options, &events, on_done, streaming, &streaming->call) != 0)
        return;
    streaming->is_done = false;
    streaming->cancel = CAKE_TIMER_INIT(on_cancel, streaming);
    if (cancel_ms != CAKE_NO_TIMEOUT)
        cake__timer_arm_ms(cake__host_env(node->host), &streaming->cancel, cancel_ms);
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    uint64_t now_ns = cake__world_now_ns(trial->world);
    if (!trial->is_chaotic || trial->streaming_count >= trial->plan.streams || cake__has_failed(trial) ||
        now_ns >= trial->chaos_ends_ns)
        return;
    uint64_t mean_ns = (trial->chaos_ends_ns - now_ns) / (trial->plan.streams - trial->streaming_count + 1);
    cake__trial_node_t *node = trial->nodes[below(trial, trial->node_count)];
    cake__world_at(trial->world, now_ns + below(trial, mean_ns * 2 + 2), on_client, trial);
    if (node->state != CAKE__IS_UP || node->is_streaming)
        return;
    node->is_streaming = true;
    node->stream_post = (cake_post_t){.fn = ask, .arg = node};
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &node->stream_post);
}

void cake__streams_start(cake__trial_t *trial)
{
    if (trial->plan.streams > 0)
        cake__world_at(trial->world, cake__world_now_ns(trial->world), on_client, trial);
}

/* Every stream has ended, except for those of processes that died. */
bool cake__are_streams_over(const cake__trial_t *trial, char *why, size_t size)
{
    for (uint64_t i = 0; i < trial->streaming_count; i++) {
        const cake__streaming_t *streaming = trial->streaming[i];
        const cake__trial_node_t *node = streaming->from;
        if (streaming->is_done || node->starts != streaming->starts || node->state != CAKE__IS_UP)
            continue;
        snprintf(why, size, "stream %llu never completed", (unsigned long long)i);
        return false;
    }
    return true;
}

void cake__streams_free(cake__trial_t *trial)
{
    for (uint64_t i = 0; i < trial->streaming_count; i++)
        cake__free(&cake__libc_alloc, trial->streaming[i]);
    cake__free(&cake__libc_alloc, trial->streaming);
}
