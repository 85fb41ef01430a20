/* What is beyond a limit ends with the error that rpc.h names, and what is within goes on.
 * ctest: no-tsan: one thread */
#include "rpc/raw.h"

static void start(fixture_t *fixture, cake_rpc_server_config_t server, cake_channel_config_t channel)
{
    fixture_envs(fixture, true, 1);
    fixture_listen(fixture, server, NULL);
    fixture_open(fixture, channel);
}

static int echo(fixture_t *fixture, const char *tag)
{
    const cake_header_t header = {"x-tag", tag};
    cake_call_options_t options = {.size = sizeof options, .headers = &header, .header_count = 1};
    return cake_channel_call(fixture->channel, "/test/echo", "x", 1, &options, NULL);
}

static void connections_and_their_headers(void **state)
{
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    cake_rpc_server_stats_t stats;
    fixture_t fixture;
    char tag[3000] = "";
    memset(tag, 'a', sizeof tag - 1);
    server.limits.max_connections = 1;
    server.limits.max_header_bytes = 1000;
    server.limits.idle_ms = 2000;
    start(&fixture, server, usual_channel);
    assert_int_equal(echo(&fixture, tag), CAKE_ETOOBIG);
    assert_int_equal(echo(&fixture, "a"), 0);
    cake_channel_t *first = fixture.channel;
    fixture_open(&fixture, usual_channel);
    assert_int_equal(echo(&fixture, "a"), CAKE_ECONNECTION);
    cake__world_run_for(fixture.world, 6000 * CAKE_NS_PER_MS);
    assert_int_equal(cake_rpc_server_stats(fixture.server, &stats), 0);
    assert_true(stats.connections == 0 && stats.connections_refused == 1); /* the first was idle for too long */
    assert_int_equal(echo(&fixture, "a"), 0);
    assert_int_equal(cake_channel_close(first), 0);
    fixture_stop(&fixture);
}

/* Of three calls at once, the first succeeds, and the last one passes a limit. */
static void calls_and_bytes_at_once(void **state)
{
    static const char body[80000];
    static const char *const paths[] = {"/test/park", "/test/slow-echo", "/test/echo"};
    for (int which = 0; which < 3; which++) {
        cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
        cake_channel_config_t channel = CAKE_CHANNEL_CONFIG_INIT;
        cake_slice_t part = cake__slice(body, which == 0 ? sizeof body : 1);
        fixture_t fixture;
        outcome_t outcomes[3] = {0};
        server.limits.max_input_bytes = 100000;
        server.max_blocking = server.worker_lanes = 1;
        channel.max_waiting = which == 2 ? 2 : 100;
        start(&fixture, server, channel);
        for (int i = 0; i < 3; i++)
            assert_int_equal(
                cake_channel_call_async(fixture.channel, paths[which], &part, 1, NULL, note, &outcomes[i], NULL), 0);
        fixture_wait(&fixture, is_done, &outcomes[2]);
        assert_int_equal(outcomes[2].err, CAKE_EBUSY);
        for (int i = 0; i < fixture.parked_count; i++)
            cake_rpc_reply(fixture.parked[i], NULL, 0);
        fixture_wait(&fixture, is_done, &outcomes[0]);
        assert_int_equal(outcomes[0].err, 0);
        assert_int_equal(echo(&fixture, "a"), 0);
        fixture_stop(&fixture);
    }
}

/* ---- what waits for a peer to read ---- */

#define ASKED_BYTES 524288u /* by each of the requests below */
#define ASKED_COUNT 40u
#define OUTPUT_MAX  1048576u

/* `count` requests for long replies. */
static void put_requests(cake__buf_t *bytes, uint32_t first_id, uint32_t count)
{
    for (uint32_t id = first_id; id < first_id + 2 * count; id += 2) {
        put_frame(bytes, 1, 4, id, MAKE, sizeof MAKE);
        put_frame(bytes, 0, 1, id, "\0\0\x08\0", 4); /* ASKED_BYTES */
    }
}

static void start_greedy(fixture_t *fixture, raw_t *raw, cake__buf_t *bytes)
{
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    server.limits.max_output_bytes = OUTPUT_MAX;
    start(fixture, server, usual_channel);
    cake__buf_init(bytes, &cake__libc_alloc);
    cake__put_bytes(bytes, PREFACE, sizeof PREFACE - 1);
    put_frame(bytes, 4, 0, 0, "\0\4\x7f\xff\xff\xff", 6); /* INITIAL_WINDOW_SIZE */
    put_frame(bytes, 8, 0, 0, "\x7f\xff\0\0", 4);
    *raw = (raw_t){.is_deaf = true};
}

static cake_rpc_server_stats_t stats_of(fixture_t *fixture)
{
    cake_rpc_server_stats_t stats;
    assert_int_equal(cake_rpc_server_stats(fixture->server, &stats), 0);
    return stats;
}

static void read_all(fixture_t *fixture, raw_t *raw)
{
    raw->is_deaf = false;
    cake__run_on_loop(fixture->client_env, raw_listen, raw);
    cake__world_run_for(fixture->world, 5000 * CAKE_NS_PER_MS);
}

static void send_more(fixture_t *fixture, raw_t *raw, const cake__buf_t *bytes)
{
    raw->bytes = bytes->data;
    raw->len = bytes->len;
    cake__run_on_loop(fixture->client_env, raw_again, raw);
    cake__world_run_for(fixture->world, 50 * CAKE_NS_PER_MS);
}

/* While too much waits for a peer, its requests are not read. They are answered once it reads again. */
static void who_does_not_read_is_not_read_from(void **state)
{
    const uint32_t first = 1, all = 8; /* of OUTPUT_MAX / 2 each */
    cake__buf_t bytes;
    fixture_t fixture;
    raw_t raw;
    start_greedy(&fixture, &raw, &bytes);
    put_requests(&bytes, 1, first);
    raw_start(&fixture, &raw, &bytes);
    cake__world_run_for(fixture.world, 50 * CAKE_NS_PER_MS);
    for (uint32_t i = first; i < all; i++) {
        cake__buf_free(&bytes);
        put_requests(&bytes, 2 * i + 1, 1);
        send_more(&fixture, &raw, &bytes);
    }
    assert_true(stats_of(&fixture).calls_started <= 3);
    read_all(&fixture, &raw);
    assert_int_equal(stats_of(&fixture).calls_started, all);
    assert_int_equal(raw.body_bytes, all * ASKED_BYTES);
    assert_int_equal(raw.frames[NGHTTP2_RST_STREAM], 0);
    cake__run_on_loop(fixture.client_env, raw_close, &raw);
    fixture_stop(&fixture);
    cake__buf_free(&bytes);
}

/* All requests come in one read. Those far beyond the limit are refused, and may be sent again later. */
static void requests_beyond_what_may_wait_are_refused(void **state)
{
    cake__buf_t bytes;
    fixture_t fixture;
    raw_t raw;
    start_greedy(&fixture, &raw, &bytes);
    put_requests(&bytes, 1, ASKED_COUNT);
    raw_start(&fixture, &raw, &bytes);
    cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
    uint64_t started = stats_of(&fixture).calls_started;
    assert_true(started >= 4 * OUTPUT_MAX / ASKED_BYTES && started <= 4 * OUTPUT_MAX / ASKED_BYTES + 4);
    read_all(&fixture, &raw);
    assert_int_equal(raw.frames[NGHTTP2_RST_STREAM], ASKED_COUNT - started);
    assert_int_equal(raw.reset_code, NGHTTP2_REFUSED_STREAM);
    assert_int_equal(raw.body_bytes, started * ASKED_BYTES);
    cake__buf_free(&bytes);
    put_requests(&bytes, 2 * ASKED_COUNT + 1, 2);
    send_more(&fixture, &raw, &bytes);
    assert_int_equal(raw.body_bytes, (started + 2) * ASKED_BYTES);
    assert_int_equal(stats_of(&fixture).connections_abused, 0);
    cake__run_on_loop(fixture.client_env, raw_close, &raw);
    fixture_stop(&fixture);
    cake__buf_free(&bytes);
}

/* Calls are made before the server has said how few it accepts at once. Those that it refuses are sent again. */
static void more_calls_than_a_server_takes_wait(void **state)
{
    static outcome_t outcomes[1500];
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    cake_channel_config_t channel = CAKE_CHANNEL_CONFIG_INIT;
    fixture_t fixture;
    server.limits.max_streams = 10;
    channel.limits.max_streams = CAKE_COUNT_OF(outcomes);
    start(&fixture, server, channel);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++)
        assert_int_equal(
            cake_channel_call_async(fixture.channel, "/test/echo", NULL, 0, NULL, note, &outcomes[i], NULL), 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++) {
        fixture_wait(&fixture, is_done, &outcomes[i]);
        assert_int_equal(outcomes[i].err, 0);
    }
    assert_int_equal(stats_of(&fixture).connections_accepted, 1);
    fixture_stop(&fixture);
}

static void nothing(void *arg)
{
}

/* A client that learns that its body is too long resets the call. That must not count as abuse. */
static void calls_that_are_refused_early_are_no_abuse(void **state)
{
    static const char body[1u << 20];
    static outcome_t outcomes[1020];
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    cake_slice_t part = cake__slice(body, sizeof body);
    fixture_t fixture;
    server.limits.max_body_bytes = 1000;
    start(&fixture, server, usual_channel);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++)
        assert_int_equal(cake_channel_call_borrowed(fixture.channel, "/test/echo", &part, 1, NULL, nothing, note,
                                                    &outcomes[i], NULL),
                         0);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++) {
        fixture_wait(&fixture, is_done, &outcomes[i]);
        assert_int_equal(outcomes[i].err, CAKE_ETOOBIG);
    }
    assert_int_equal(echo(&fixture, "a"), 0);
    assert_int_equal(stats_of(&fixture).connections_accepted, 1);
    fixture_stop(&fixture);
}

/* ---- texts ---- */

static char long_text[3001];

static void handle_long_header(cake_rpc_call_t *call, void *arg)
{
    if (cake_rpc_body(call).len > 0)
        assert_int_equal(cake_rpc_set_header(call, "x-long", long_text), 0);
    cake_rpc_reply(call, "x", 1);
}

static void handle_long_failure(cake_rpc_call_t *call, void *arg)
{
    cake_rpc_fail(call, CAKE_ECONFLICT, long_text);
}

static void handle_late_failure(cake_rpc_call_t *call, void *arg)
{
    static const cake_stream_events_t events = {.on_data = NULL};
    cake_rpc_stream(call, &events, NULL);
    assert_int_equal(cake_rpc_write(call, "begun", 5), 0);
    cake_rpc_fail(call, CAKE_ECONFLICT, NULL);
}

/* Paths as long as REQUEST's: /long/head, /long/fail, /long/late. */
static void start_long(fixture_t *fixture, cake_rpc_server_config_t server, cake_channel_config_t channel)
{
    static const cake_rpc_method_t methods[] = {{"head", handle_long_header, 0},
                                                {"fail", handle_long_failure, 0},
                                                {"late", handle_late_failure, CAKE_RPC_STREAM}};
    cake_rpc_service_t service = {"long", methods, CAKE_COUNT_OF(methods), NULL, NULL};
    memset(long_text, 'a', sizeof long_text - 1);
    start(fixture, server, channel);
    assert_int_equal(cake_rpc_add_service(fixture->server, &service), 0);
}

static void reply_headers_beyond_the_limit_end_the_call(void **state)
{
    cake_channel_config_t channel = CAKE_CHANNEL_CONFIG_INIT;
    fixture_t fixture;
    char message[100];
    cake_call_options_t options = {.size = sizeof options, .message = message, .message_size = sizeof message};
    for (int is_within = 0; is_within <= 1; is_within++) {
        channel.limits.max_header_bytes = is_within ? 4000 : 1000;
        start_long(&fixture, usual_server, channel);
        int err = cake_channel_call(fixture.channel, "/long/head", "x", 1, &options, NULL);
        assert_int_equal(err, is_within ? 0 : CAKE_ETOOBIG);
        if (!is_within)
            assert_string_equal(message, "the response headers exceed the size limit");
        assert_int_equal(cake_channel_call(fixture.channel, "/long/head", NULL, 0, NULL, NULL), 0);
        assert_int_equal(stats_of(&fixture).connections_accepted, 1); /* the connection is none the worse */
        fixture_stop(&fixture);
    }
}

/* Has a raw peer request such a path, with header_len bytes of headers without a meaning. */
static void ask(fixture_t *fixture, raw_t *raw, const char *path, size_t header_len, size_t body_len, bool is_end)
{
    static const uint8_t zeroes[70000];
    cake__buf_t bytes, block;
    cake__buf_init(&block, &cake__libc_alloc);
    cake__put_bytes(&block, REQUEST, sizeof REQUEST);
    memcpy(block.data + 4, path, 10);
    for (size_t left = header_len; left > 0; left -= 100) {
        cake__put_bytes(&block, "\0\1x\x64", 4);
        memset(cake__buf_extend(&block, 100), 'a', 100);
    }
    put_preface(&bytes);
    put_frame(&bytes, 1, 4, 1, block.data, block.len);
    for (size_t left = body_len, len; left > 0; left -= len) {
        len = cake__min_u64(left, 16384);
        put_frame(&bytes, 0, 0, 1, zeroes, len);
    }
    if (is_end)
        put_frame(&bytes, 0, 1, 1, NULL, 0);
    *raw = (raw_t){.is_deaf = false};
    raw_start(fixture, raw, &bytes);
    cake__world_run_for(fixture->world, 1000 * CAKE_NS_PER_MS);
    cake__run_on_loop(fixture->client_env, raw_close, raw);
    cake__world_run_for(fixture->world, 1000 * CAKE_NS_PER_MS);
    cake__buf_free(&bytes);
    cake__buf_free(&block);
}

/* Beyond the limit any client gets a status; beyond four times the limit only a reset. */
static void request_headers_beyond_the_limit_have_a_status(void **state)
{
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    fixture_t fixture;
    raw_t raw;
    server.limits.max_header_bytes = 1000;
    start_long(&fixture, server, usual_channel);
    ask(&fixture, &raw, "/long/head", 500, 0, true);
    assert_int_equal(raw.status, 200);
    ask(&fixture, &raw, "/long/head", 900, 0, true);
    assert_int_equal(raw.status, 413);
    assert_int_equal(stats_of(&fixture).calls_started, 1); /* no handler sees it */
    ask(&fixture, &raw, "/long/head", 3900, 0, true);
    assert_int_equal(raw.status, -1);
    assert_int_equal(raw.reset_code, NGHTTP2_PROTOCOL_ERROR);
    assert_int_equal(raw.goaway_code, -1);
    fixture_stop(&fixture);
}

/* A refused call is answered at once, but its peer may still send up to 1 MiB of the body, since some clients would
 * otherwise lose the answer. */
static void bodies_of_refused_calls_are_cut_short(void **state)
{
    static const size_t most = 1u << 20;
    fixture_t fixture;
    raw_t raw;
    start_long(&fixture, usual_server, usual_channel);
    ask(&fixture, &raw, "/nope/nope", 0, 0, false);
    assert_true(raw.status == 404 && raw.frames[NGHTTP2_RST_STREAM] == 0);
    ask(&fixture, &raw, "/nope/nope", 0, most, false);
    assert_true(raw.status == 404 && raw.frames[NGHTTP2_RST_STREAM] == 0);
    ask(&fixture, &raw, "/nope/nope", 0, most, true);
    assert_true(raw.status == 404 && raw.frames[NGHTTP2_RST_STREAM] == 0);
    ask(&fixture, &raw, "/nope/nope", 0, most + 1, false);
    assert_true(raw.status == 404 && raw.frames[NGHTTP2_RST_STREAM] == 1);
    assert_int_equal(raw.reset_code, NGHTTP2_NO_ERROR);
    fixture_stop(&fixture);
}

/* A refused call is also reset if its peer sends nothing more, but does not end the body. */
static void refused_calls_that_do_not_end_are_ended(void **state)
{
    fixture_t fixture;
    raw_t raw = {.is_deaf = false};
    cake__buf_t bytes;
    put_preface(&bytes);
    put_frame(&bytes, 1, 4, 1, REQUEST, sizeof REQUEST);
    start(&fixture, usual_server, usual_channel);
    assert_int_equal(cake_rpc_remove_service(fixture.server, "test"), 0);
    raw_start(&fixture, &raw, &bytes);
    cake__world_run_for(fixture.world, 25000 * CAKE_NS_PER_MS);
    assert_true(raw.status == 404 && stats_of(&fixture).calls_running == 1);
    cake__world_run_for(fixture.world, 30000 * CAKE_NS_PER_MS);
    assert_int_equal(stats_of(&fixture).calls_running, 0);
    assert_true(raw.frames[NGHTTP2_RST_STREAM] == 1 && raw.reset_code == NGHTTP2_NO_ERROR);
    cake__run_on_loop(fixture.client_env, raw_close, &raw);
    fixture_stop(&fixture);
    cake__buf_free(&bytes);
}

/* The bodies have no content-length. Refused ones do not count any more: after many of them, one that fits is
 * accepted. */
static void bodies_beyond_the_limit_have_a_status(void **state)
{
    static const uint8_t zeroes[60001];
    for (uint32_t count = 1; count <= 31; count += 30) {
        cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
        fixture_t fixture;
        raw_t raw = {.is_deaf = false};
        cake__buf_t bytes;
        server.limits.max_body_bytes = 70000;
        server.limits.max_input_bytes = 150000;
        start(&fixture, server, usual_channel);
        put_preface(&bytes);
        for (uint32_t i = 0; i < count; i++) {
            bool is_fit = i == 30;
            put_frame(&bytes, 1, 4, 2 * i + 1, MAKE, sizeof MAKE);
            put_frame(&bytes, 0, 0, 2 * i + 1, zeroes, 10000);
            put_frame(&bytes, 0, 1, 2 * i + 1, zeroes, is_fit ? 60000 : 60001);
        }
        raw_start(&fixture, &raw, &bytes);
        cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
        assert_int_equal(raw.frames[NGHTTP2_HEADERS], count);
        assert_int_equal(raw.status, count == 1 ? 413 : 200);
        cake__run_on_loop(fixture.client_env, raw_close, &raw);
        fixture_stop(&fixture);
        cake__buf_free(&bytes);
    }
}

static void texts_of_errors_are_cut_by_the_server(void **state)
{
    fixture_t fixture;
    raw_t raw;
    start_long(&fixture, usual_server, usual_channel);
    ask(&fixture, &raw, "/long/fail", 0, 0, true);
    assert_true(raw.status == 409 && raw.body_bytes == 1000);
    ask(&fixture, &raw, "/long/late", 0, 0, true);
    assert_true(raw.status == 200 && raw.body_bytes == 5);
    assert_string_equal(raw.message, cake_strerror(CAKE_ECONFLICT)); /* in the trailers */
    fixture_stop(&fixture);
}

/* ---- a server that is not ours ---- */

static void keep_message_len(cake_reply_t *reply, void *arg)
{
    size_t *len = arg;
    assert_int_equal(cake_reply_err(reply), CAKE_EINTERNAL);
    *len = strlen(cake_reply_message(reply));
    cake_reply_free(reply);
}

static void texts_of_errors_are_cut_by_the_channel(void **state)
{
    static const uint8_t head[] = {0x8e}; /* :status 500 */
    cake_channel_config_t channel = CAKE_CHANNEL_CONFIG_INIT;
    char address[CAKE_ADDR_TEXT_MAX];
    fixture_t fixture;
    raw_t raw = {.is_deaf = false};
    cake__buf_t bytes;
    size_t message_len = 0;
    fixture_envs(&fixture, true, 1);
    memset(long_text, 'a', sizeof long_text - 1);
    cake__buf_init(&bytes, &cake__libc_alloc);
    put_frame(&bytes, 4, 0, 0, NULL, 0);
    raw.env = fixture.server_env;
    raw.bytes = bytes.data;
    raw.len = bytes.len;
    cake__host_addr(fixture.hosts[0], 7001, &raw.addr);
    cake_addr_format(&raw.addr, address);
    assert_int_equal(cake__run_on_loop(raw.env, raw_serve, &raw), 0);
    channel.env = fixture.client_env;
    assert_int_equal(cake_channel_open(address, &channel, &fixture.channel), 0);
    assert_int_equal(
        cake_channel_call_async(fixture.channel, "/a/b", NULL, 0, NULL, keep_message_len, &message_len, NULL), 0);
    cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
    cake__buf_free(&bytes);
    put_frame(&bytes, 1, 4, 1, head, sizeof head);
    put_frame(&bytes, 0, 1, 1, long_text, sizeof long_text - 1);
    raw.sent = 0;
    raw.bytes = bytes.data;
    raw.len = bytes.len;
    cake__run_on_loop(raw.env, raw_again, &raw);
    cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
    assert_int_equal(message_len, 1000);
    cake__run_on_loop(raw.env, raw_close, &raw);
    cake__run_on_loop(raw.env, raw_stop_serving, &raw);
    cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
    fixture_stop(&fixture);
    cake__buf_free(&bytes);
}

/* ---- what one peer asks for at once ---- */

/* A peer that reads its replies may have many long ones under way, and its short calls still succeed. */
static void many_long_replies_leave_room_for_short_ones(void **state)
{
    static outcome_t outcomes[12];
    const uint32_t len = 10000000;
    cake_slice_t part = cake__slice(&len, 4);
    fixture_t fixture;
    start(&fixture, usual_server, usual_channel);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++)
        assert_int_equal(
            cake_channel_call_async(fixture.channel, "/test/make", &part, 1, NULL, note, &outcomes[i], NULL), 0);
    while (!is_done(&outcomes[0]))
        assert_int_equal(echo(&fixture, "a"), 0);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++) {
        fixture_wait(&fixture, is_done, &outcomes[i]);
        assert_int_equal(outcomes[i].err, 0);
        assert_true(outcomes[i].is_right && outcomes[i].len == len);
    }
    fixture_stop(&fixture);
}

/* ---- calls that nobody waits for any more ---- */

static cake_rpc_call_t *kept[5001];
static size_t kept_count;

static void handle_keep(cake_rpc_call_t *call, void *arg)
{
    assert_true(kept_count < CAKE_COUNT_OF(kept));
    kept[kept_count++] = call;
}

static void start_keeping(fixture_t *fixture, cake_rpc_server_config_t server)
{
    static const cake_rpc_method_t method = {"call", handle_keep, 0};
    cake_rpc_service_t service = {"keep", &method, 1, NULL, NULL};
    kept_count = 0;
    start(fixture, server, usual_channel);
    assert_int_equal(cake_rpc_add_service(fixture->server, &service), 0);
}

static void answer_kept(void)
{
    while (kept_count > 0)
        cake_rpc_reply(kept[--kept_count], NULL, 0);
}

/* Many calls time out because the server is slow for a while. The other calls of the connection must go on. */
static void calls_that_time_out_leave_the_others(void **state)
{
    static outcome_t outcomes[CAKE_COUNT_OF(kept)];
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    fixture_t fixture;
    start_keeping(&fixture, usual_server);
    for (size_t i = 0; i < CAKE_COUNT_OF(outcomes); i++) {
        options.timeout_ms = i == 0 ? 10000 : 100;
        assert_int_equal(
            cake_channel_call_async(fixture.channel, "/keep/call", NULL, 0, &options, note, &outcomes[i], NULL), 0);
        if (i % 1000 == 0)
            cake__world_run_for(fixture.world, 150 * CAKE_NS_PER_MS);
    }
    for (size_t i = 1; i < CAKE_COUNT_OF(outcomes); i++)
        assert_int_equal(outcomes[i].err, CAKE_ETIMEDOUT);
    assert_int_equal(kept_count, CAKE_COUNT_OF(kept));
    answer_kept();
    fixture_wait(&fixture, is_done, &outcomes[0]);
    assert_int_equal(outcomes[0].err, 0);
    assert_int_equal(stats_of(&fixture).connections_abused, 0);
    fixture_stop(&fixture);
}

/* Begins a call, and cancels it after its handler was called. */
static int give_up(fixture_t *fixture, size_t len)
{
    static const char body[80000];
    cake_slice_t part = cake__slice(body, len);
    outcome_t outcome = {.done = 0};
    cake_call_t *call;
    assert_int_equal(cake_channel_call_async(fixture->channel, "/keep/call", &part, 1, NULL, note, &outcome, &call), 0);
    cake__world_run_for(fixture->world, 5000 * CAKE_NS_PER_MS);
    cake_call_cancel(call);
    cake_call_free(call);
    fixture_wait(fixture, is_done, &outcome);
    return outcome.err;
}

/* The handlers of canceled calls go on. When a connection has too many of them, further calls wait. */
static void calls_given_up_count_until_they_are_answered(void **state)
{
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    fixture_t fixture;
    server.limits.max_streams = 2;
    start_keeping(&fixture, server);
    for (int round = 0; round < 2; round++) {
        while (kept_count < 32)
            assert_int_equal(give_up(&fixture, 1), CAKE_ECANCELED);
        outcome_t late = {.done = 0};
        assert_int_equal(cake_channel_call_async(fixture.channel, "/keep/call", NULL, 0, NULL, note, &late, NULL), 0);
        cake__world_run_for(fixture.world, 5000 * CAKE_NS_PER_MS);
        assert_int_equal(kept_count, 32);
        answer_kept();
        cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
        assert_int_equal(kept_count, 1);
        answer_kept();
        fixture_wait(&fixture, is_done, &late);
        assert_int_equal(late.err, 0);
    }
    fixture_stop(&fixture);
}

static void bodies_given_up_count_until_they_are_let_go(void **state)
{
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    fixture_t fixture;
    server.limits.max_input_bytes = 100000;
    start_keeping(&fixture, server);
    for (size_t len = 80000; len > 1000; len /= 10) { /* those of one frame stay in the buffer that they were read to */
        while (kept_count < 100000 / len)
            assert_int_equal(give_up(&fixture, len), CAKE_ECANCELED);
        assert_int_equal(give_up(&fixture, len), CAKE_EBUSY);
        answer_kept();
    }
    assert_int_equal(give_up(&fixture, 80000), CAKE_ECANCELED);
    assert_int_equal(cake_channel_close(fixture.channel), 0); /* its connection goes first */
    fixture.channel = NULL;
    cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
    answer_kept();
    fixture_stop(&fixture);
}

static void count_waiting(void *ctx, cake_log_level_t level, const char *message)
{
    (void)level;
    *(int *)ctx +=
        strcmp(message, "shutdown is waiting for the handler of /test/park, which has not responded to 2 calls") == 0;
}

static void closing_names_the_handler_that_it_waits_for(void **state)
{
    cake_rpc_server_config_t server = CAKE_RPC_SERVER_CONFIG_INIT;
    fixture_t fixture;
    outcome_t outcomes[2] = {0};
    int lines = 0;
    server.drain_ms = 1000;
    start(&fixture, server, usual_channel);
    fixture.server_env->log = (cake_log_t){count_waiting, &lines, CAKE_LOG_WARN};
    for (int i = 0; i < 2; i++)
        assert_int_equal(
            cake_channel_call_async(fixture.channel, "/test/park", NULL, 0, NULL, note, &outcomes[i], NULL), 0);
    fixture_wait(&fixture, is_parked, &fixture);
    assert_int_equal(cake__rpc_server_close(fixture.server, nothing, NULL), 0);
    fixture.server = NULL;
    cake__world_run_for(fixture.world, 900 * CAKE_NS_PER_MS);
    assert_int_equal(lines, 0);
    cake__world_run_for(fixture.world, 15000 * CAKE_NS_PER_MS);
    assert_int_equal(lines, 2);
    for (int i = 0; i < 2; i++)
        cake_rpc_reply(fixture.parked[i], NULL, 0);
    cake__world_run_for(fixture.world, 1000 * CAKE_NS_PER_MS);
    assert_int_equal(fixture.removed, 1);
    fixture_stop(&fixture);
}

/* Its first bytes, and the rest when the test says so. */
static void handle_pieces(cake_rpc_call_t *call, void *arg)
{
    assert_int_equal(cake_rpc_write(call, long_text, 200), 0);
    handle_park(call, arg);
}

/* Of a reply that does not say its length, no piece is left out. */
static void replies_in_pieces_come_whole_up_to_the_limit(void **state)
{
    static const cake_rpc_method_t method = {"pieces", handle_pieces, CAKE_RPC_STREAM};
    for (size_t rest = 799; rest <= 1001; rest += rest < 801 ? 1 : 100) {
        cake_channel_config_t channel = CAKE_CHANNEL_CONFIG_INIT;
        outcome_t outcome = {.done = 0};
        fixture_t fixture;
        channel.limits.max_body_bytes = 1000;
        start(&fixture, usual_server, channel);
        cake_rpc_service_t service = {"slow", &method, 1, &fixture, NULL};
        assert_int_equal(cake_rpc_add_service(fixture.server, &service), 0);
        assert_int_equal(cake_channel_call_async(fixture.channel, "/slow/pieces", NULL, 0, NULL, note, &outcome, NULL),
                         0);
        cake__world_run_for(fixture.world, 100 * CAKE_NS_PER_MS);
        cake_rpc_reply(fixture.parked[0], long_text, rest);
        fixture_wait(&fixture, is_done, &outcome);
        assert_int_equal(outcome.err, rest <= 800 ? 0 : CAKE_ETOOBIG);
        assert_int_equal(outcome.len, rest <= 800 ? 200 + rest : 0);
        fixture_stop(&fixture);
    }
}

/* Though a short reply has its place, and an error's text is kept whatever the limit. */
static void small_limits_are_for_replies_not_for_errors(void **state)
{
    static const cake_rpc_method_t method = {"fail", handle_long_failure, 0};
    static const uint32_t limits[] = {4, 100, 255, 256, 257, 300};
    memset(long_text, 'a', sizeof long_text - 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(limits); i++) {
        cake_channel_config_t channel = CAKE_CHANNEL_CONFIG_INIT;
        fixture_t fixture;
        channel.limits.max_body_bytes = limits[i];
        start(&fixture, usual_server, channel);
        cake_rpc_service_t service = {"long", &method, 1, &fixture, NULL};
        assert_int_equal(cake_rpc_add_service(fixture.server, &service), 0);
        for (uint32_t len = limits[i]; len <= limits[i] + 1; len++)
            assert_int_equal(cake_channel_call(fixture.channel, "/test/make", &len, 4, NULL, NULL),
                             len > limits[i] ? CAKE_ETOOBIG : 0);
        assert_int_equal(cake_channel_call(fixture.channel, "/long/fail", NULL, 0, NULL, NULL), CAKE_ECONFLICT);
        fixture_stop(&fixture);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(connections_and_their_headers),
        cmocka_unit_test(calls_and_bytes_at_once),
        cmocka_unit_test(who_does_not_read_is_not_read_from),
        cmocka_unit_test(requests_beyond_what_may_wait_are_refused),
        cmocka_unit_test(more_calls_than_a_server_takes_wait),
        cmocka_unit_test(calls_that_are_refused_early_are_no_abuse),
        cmocka_unit_test(reply_headers_beyond_the_limit_end_the_call),
        cmocka_unit_test(request_headers_beyond_the_limit_have_a_status),
        cmocka_unit_test(bodies_of_refused_calls_are_cut_short),
        cmocka_unit_test(refused_calls_that_do_not_end_are_ended),
        cmocka_unit_test(bodies_beyond_the_limit_have_a_status),
        cmocka_unit_test(replies_in_pieces_come_whole_up_to_the_limit),
        cmocka_unit_test(small_limits_are_for_replies_not_for_errors),
        cmocka_unit_test(texts_of_errors_are_cut_by_the_server),
        cmocka_unit_test(texts_of_errors_are_cut_by_the_channel),
        cmocka_unit_test(many_long_replies_leave_room_for_short_ones),
        cmocka_unit_test(calls_that_time_out_leave_the_others),
        cmocka_unit_test(calls_given_up_count_until_they_are_answered),
        cmocka_unit_test(closing_names_the_handler_that_it_waits_for),
        cmocka_unit_test(bodies_given_up_count_until_they_are_let_go),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
