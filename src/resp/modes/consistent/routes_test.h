/* This header provides a database with three shards, and sends whole pipelines through the routes of node 1. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTES_TEST_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTES_TEST_H

#include "resp/modes/consistent/formats/trace.h"
#include "resp/modes/consistent/routing/route.h"
#include "resp/modes/consistent/site_test.h"

#define ROUND_TRIP_MS UINT64_C(40)
#define SHOWN_BYTES   40u

typedef struct {
    char text[16];
} test_key_t;

/* The commands are in the inline format of RESP. */
typedef struct {
    cake__consistent_t *consistent;
    cake__item_t item;
    cake__buf_t body;
    bool is_in_multi;
    bool sees_all_shards;
    cake_post_t post;
    cake__routing_t *route;
    bool is_done;
    bool was_applied;    /* The node had all effects that the latest result includes. */
    size_t count;        /* So many units have their replies. */
    size_t uncertain;    /* So many units have failed with an unknown outcome. */
    size_t largest;      /* The largest result has this many bytes. */
    char replies[16384]; /* Each reply has its first bytes here without line breaks, and then a semicolon. */
    char traces[16384];  /* Each reply has the names of its traced commands here, and then a semicolon. */
    char uses[1024];     /* The latest result has named these keys. */
} test_pipeline_t;

static inline cake__consistent_t *consistent_of(const site_t *site, int id)
{
    return &server_on(site, id)->consistent;
}

static inline void open_shards(site_t *site)
{
    *site = (site_t){.is_sharded = true};
    open_site(site);
    wait_ms(&site->test, 15000);
}

static inline void move_nodes_apart(site_t *site)
{
    for (uint32_t from = 1; from <= NODES; from++) {
        for (uint32_t to = 1; to <= NODES; to++)
            cake__world_slow_link(site->test.voting.cluster.world, from, to,
                                  from == to ? 0 : ROUND_TRIP_MS / 2 * CAKE_NS_PER_MS);
    }
    wait_ms(&site->test, 2000);
}

/* Returns the shard that a node leads, as the node `viewer` sees it. */
static inline cake__shard_t *shard_led_by(const site_t *site, int id, int viewer)
{
    CAKE__SHARDS_FOR_EACH(shard, &consistent_of(site, viewer)->sharding)
    {
        if (shard->number != CAKE__HOME && cake__executor_leader(&shard->executor) == id)
            return shard;
    }
    fail();
    return NULL;
}

/* Returns a key of the shard that a node leads. Each index gives another key. */
static inline test_key_t key_on(const site_t *site, int id, unsigned index)
{
    test_key_t key;
    for (unsigned number = 0;; number++) {
        (void)snprintf(key.text, sizeof key.text, "%u.%u", index, number);
        if (cake__consistent_slot_leader(consistent_of(site, 1), 0, cake__slot_of(S(key.text))) == id)
            return key;
    }
}

static inline test_pipeline_t *new_pipeline(const site_t *site)
{
    test_pipeline_t *pipeline = cake__malloc(&cake__libc_alloc, sizeof *pipeline);
    assert_non_null(pipeline);
    *pipeline =
        (test_pipeline_t){consistent_of(site, 1), {CAKE__ITEM_COMMANDS, .protocol = 2}, {.alloc = &cake__libc_alloc}};
    return pipeline;
}

static inline void free_pipeline(test_pipeline_t *pipeline)
{
    cake__buf_free(&pipeline->body);
    cake__free(&cake__libc_alloc, pipeline);
}

CAKE_PRINTF(2, 3) static inline void queue_command(test_pipeline_t *pipeline, const char *format, ...)
{
    char line[256];
    va_list list;
    va_start(list, format);
    (void)vsnprintf(line, sizeof line, format, list);
    va_end(list);
    cake__put_bytes(&pipeline->body, line, strlen(line));
    cake__put_bytes(&pipeline->body, "\r\n", 2);
    pipeline->is_in_multi = pipeline->is_in_multi ? strcmp(line, "EXEC") != 0 : strcmp(line, "MULTI") == 0;
    pipeline->item.has_transactions |= pipeline->is_in_multi;
    pipeline->item.count += !pipeline->is_in_multi;
}

static inline void append_text(char *text, size_t size, cake_slice_t bytes, char end)
{
    size_t len = strlen(text);
    for (size_t i = 0; i < bytes.len && i < SHOWN_BYTES && len + 2 < size; i++) {
        const char byte = ((const char *)bytes.data)[i];
        if (byte != '\r' && byte != '\n' && byte != 0)
            text[len++] = byte;
    }
    (void)snprintf(text + len, size - len, "%c", end);
}

static inline void take_routed_replies(int err, cake_slice_t bytes, void *arg)
{
    test_pipeline_t *pipeline = arg;
    cake__item_result_t result;
    assert_int_equal(err, 0);
    assert_true(cake__item_result_decode(bytes, &result));
    pipeline->largest = cake__max_u64(pipeline->largest, bytes.len);
    cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
    cake__reader_t traces = cake__reader(result.traces.data, result.traces.len);
    cake__reader_t uses = cake__reader(result.uses.data, result.uses.len);
    for (; cake__reader_left(&replies) > 0; pipeline->count++) {
        const cake_slice_t reply = cake__get_string(&replies, SIZE_MAX), trace = cake__get_string(&traces, SIZE_MAX);
        cake__reader_t entries = cake__reader(trace.data, trace.len);
        append_text(pipeline->replies, sizeof pipeline->replies, *(const char *)reply.data == 0 ? S("failed") : reply,
                    ';');
        pipeline->uncertain += memcmp(reply.data, (uint8_t[]){0, (uint8_t)-CAKE_EUNCERTAIN}, 2) == 0;
        for (cake__traced_t traced; cake__trace_next(pipeline->consistent->context, &entries, &traced);)
            append_text(pipeline->traces, sizeof pipeline->traces, traced.name, ' ');
        append_text(pipeline->traces, sizeof pipeline->traces, S(""), ';');
    }
    pipeline->uses[0] = 0;
    for (cake__key_read_t use; cake__key_read_decode(&uses, &use);)
        append_text(pipeline->uses, sizeof pipeline->uses, use.key, ' ');
    pipeline->was_applied = cake__route_is_applied(pipeline->route);
    pipeline->is_done = cake__route_unanswered(pipeline->route) == 0;
    if (pipeline->is_done)
        cake__route_release(pipeline->route);
    else
        pipeline->consistent->store->env->ops->post(pipeline->consistent->store->env, &pipeline->post);
}

static inline void advance_pipeline(void *arg)
{
    test_pipeline_t *pipeline = arg;
    const cake__route_caller_t caller = {
        .fn = take_routed_replies, .arg = pipeline, .sees_all_shards = pipeline->sees_all_shards};
    assert_int_equal(pipeline->route != NULL
                         ? cake__route_continue(pipeline->route)
                         : cake__route_start(pipeline->consistent, &pipeline->item, &caller, &pipeline->route),
                     0);
}

static inline void start_pipeline(test_pipeline_t *pipeline)
{
    pipeline->item.body = cake__buf_slice(&pipeline->body);
    pipeline->post = (cake_post_t){.fn = advance_pipeline, .arg = pipeline};
    pipeline->consistent->store->env->ops->post(pipeline->consistent->store->env, &pipeline->post);
}

/* Returns the simulated time that the pipeline has needed, in milliseconds. */
static inline uint64_t finish_pipeline(site_t *site, test_pipeline_t *pipeline)
{
    uint64_t ms = 0;
    if (pipeline->post.fn == NULL)
        start_pipeline(pipeline);
    for (; !pipeline->is_done; ms++)
        wait_ms(&site->test, 1);
    return ms;
}

/* Runs the pipeline, checks its replies, and frees it. */
static inline void assert_replies(site_t *site, test_pipeline_t *pipeline, const char *replies)
{
    (void)finish_pipeline(site, pipeline);
    assert_string_equal(pipeline->replies, replies);
    free_pipeline(pipeline);
}

typedef struct {
    cake__shard_t *shard;
    cake__envelope_t envelope;
    const char *command;
    bool is_done;
    cake__shard_verdict_t verdict; /* Only the numbers and the lengths are valid. */
} test_envelope_t;

static inline void keep_test_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    test_envelope_t *call = arg;
    assert_int_equal(err, 0);
    call->verdict = *verdict;
    call->is_done = true;
}

static inline void post_envelope(void *arg)
{
    test_envelope_t *call = arg;
    const cake__item_t item = {CAKE__ITEM_TRANSACTION, .protocol = 2, .count = *call->command != 0,
                               .body = S(call->command)};
    assert_int_equal(cake__shard_send(call->shard, &call->envelope, &item, keep_test_verdict, NULL, call), 0);
}

/* The item is a transaction with one command, or with none if the command is empty. */
static inline cake__shard_verdict_t call_shard(site_t *site, cake__shard_t *shard, cake__envelope_t envelope,
                                               const char *command)
{
    test_envelope_t call = {shard, envelope, command};
    cake_post_t post = {.fn = post_envelope, .arg = &call};
    shard->consistent->store->env->ops->post(shard->consistent->store->env, &post);
    while (!call.is_done)
        wait_ms(&site->test, 1);
    return call.verdict;
}

#endif
