/* The sustained load phase. Redis clients run common usage patterns for a minute on a healthy cluster with skewed
 * clocks. Each tick sends about thirty commands to two nodes, and some of these commands race for the same keys.
 *
 *      memory   The records and the heap of a node do not grow after the warm-up, and no record is left at the end.
 *      ttl      Every node reports the same expiry time for a key, and the key is gone after that time. No rate
 *               limiter stays behind without a TTL.
 *      redis    A counter that all nodes increment has every increment. */
#include "crdt/set.h"
#include "sim/workloads/redis.h"
#include "storage/storage.h"
#include "store/catching_up/serve.h"
#include "store/documents/keyspace.h"

#include <stdarg.h>
#include <stdio.h>

#define TICK_NS       (100 * CAKE_NS_PER_MS)
#define WARM_UP_TICKS 250u
#define WINDOW_TICKS  175u /* The averages of two windows of this length are compared. */
#define TICKS         (WARM_UP_TICKS + 2 * WINDOW_TICKS)
#define SHARED_TICKS  20u /* A key has reached all nodes after this many ticks. */
#define DELETED_TICKS 40u /* Keys without a TTL are deleted at this age. */
#define EXPIRED_TICKS 70u /* Keys with a TTL have expired on all nodes at this age. */
#define TTL_MS        5000u
#define SKEW_MS       600u
#define COMMANDS_MAX  48u
#define RECORDS_SLACK 200u
#define HEAP_SLACK    (512u << 10)
#define NOT_REPORTED  INT64_MIN /* An error has replaced the reply with the expiry time. */

typedef enum {
    ANY_REPLY,
    SETS_TTL_IF_FIRST, /* The client acts as a rate limiter: it sets a TTL if INCR returns 1. */
    REPORTS_EXPIRY,    /* The reply is the expiry time of the key of `tick`. */
    SAME_EXPIRY,
    NO_KEY,
    TOTAL,
    NO_KEYS
} expectation_t;

typedef struct {
    uint64_t records, heap_bytes;
} usage_t;

typedef struct cake__load {
    cake__trial_t *trial;
    uint32_t tick;
    int64_t total; /* This is the number of increments that were sent to the hot counter. */
    int64_t expires_ms[TICKS];
    usage_t sums[2][CAKE__TRIAL_NODES_MAX];
    uint64_t live_before[CAKE__TRIAL_NODES_MAX];
    bool leaves_gap[CAKE__TRIAL_NODES_MAX]; /* The disk has rejected the node's last write before the load. */
    cake__list_t pipelines;
} load_t;

/* These commands go to one node on one connection. */
typedef struct {
    cake__list_t link;
    load_t *load;
    cake__talk_t *talk;
    struct {
        expectation_t expectation;
        uint32_t tick;
        char text[48];
    } commands[COMMANDS_MAX];
} pipeline_t;

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_LOAD, bound);
}

/* ---- pipelines and their replies ----------------------------------------------------------------------------------*/

static void check_replies(cake__talk_t *talk);

static pipeline_t *open_pipeline(load_t *load, cake__trial_node_t *node)
{
    pipeline_t *pipeline = cake__sim_alloc(sizeof *pipeline);
    pipeline->load = load;
    pipeline->talk = cake__talk_new(node);
    pipeline->talk->check = check_replies;
    pipeline->talk->arg = pipeline;
    cake__list_init(&pipeline->link);
    cake__list_push_back(&load->pipelines, &pipeline->link);
    return pipeline;
}

static void add(pipeline_t *pipeline, expectation_t expectation, uint32_t tick, const char *format, ...)
    CAKE_PRINTF(4, 5);

static void add(pipeline_t *pipeline, expectation_t expectation, uint32_t tick, const char *format, ...)
{
    const uint32_t at = pipeline->talk->commands;
    va_list list;
    CAKE_ASSERT(at < COMMANDS_MAX);
    va_start(list, format);
    vsnprintf(pipeline->commands[at].text, sizeof pipeline->commands[at].text, format, list);
    va_end(list);
    pipeline->commands[at].expectation = expectation;
    pipeline->commands[at].tick = tick;
    cake__talk_add(pipeline->talk, "%s", pipeline->commands[at].text);
    cake__note_of(pipeline->talk->node, CAKE__MARK_NONE, "load: %s", pipeline->commands[at].text);
}

static void set_ttl(const pipeline_t *after, const char *increment)
{
    pipeline_t *pipeline = open_pipeline(after->load, after->talk->node);
    add(pipeline, ANY_REPLY, 0, "PEXPIRE %s %u", increment + strlen("INCR "), TTL_MS);
    cake__talk_begin(pipeline->talk);
}

/* The first write after a disk error leaves a gap in the dots of its node, which peers close only in a sync session. A
 * command that changes nothing waits for all earlier writes of its node, and the timeout may be too short for that. */
static bool may_be_uncertain(const pipeline_t *pipeline, const cake__answer_t *reply)
{
    const load_t *load = pipeline->load;
    bool has_gap = false;
    for (uint32_t i = 0; i < load->trial->node_count; i++)
        has_gap |= load->leaves_gap[i] && load->trial->nodes[i] == pipeline->talk->node;
    return has_gap && load->tick < WARM_UP_TICKS && reply->kind == '-' &&
           cake__slice_has_prefix(reply->text, cake__slice_str("UNCERTAIN"));
}

static void check_reply(const pipeline_t *pipeline, uint32_t at, const cake__answer_t *reply, cake_slice_t rest)
{
    load_t *load = pipeline->load;
    const char *command = pipeline->commands[at].text;
    const expectation_t expectation = pipeline->commands[at].expectation;
    int64_t *expires_ms = &load->expires_ms[pipeline->commands[at].tick];
    const unsigned id = pipeline->talk->node->id;
    cake__answer_t key;
    if (may_be_uncertain(pipeline, reply)) {
        if (expectation == SETS_TTL_IF_FIRST)
            set_ttl(pipeline, command);
        else if (expectation == REPORTS_EXPIRY)
            *expires_ms = NOT_REPORTED;
        return;
    }
    if (reply->kind == '-')
        cake__violation(load->trial, "redis", "%s failed on node %u without any fault: %.*s", command, id,
                        (int)reply->text.len, (const char *)reply->text.data);
    else if (expectation == SETS_TTL_IF_FIRST && reply->number == 1)
        set_ttl(pipeline, command);
    else if (expectation == REPORTS_EXPIRY)
        *expires_ms = reply->number;
    else if ((expectation == SAME_EXPIRY && *expires_ms != NOT_REPORTED && reply->number != *expires_ms) ||
             (expectation == NO_KEY && reply->number != -2))
        cake__violation(load->trial, "ttl", "%s returned %lld on node %u %s the reported expiry time %lld", command,
                        (long long)reply->number, id, expectation == NO_KEY ? "after" : "before",
                        (long long)*expires_ms);
    else if (expectation == TOTAL && reply->number != load->total)
        cake__violation(load->trial, "redis", "node %u counts %lld of %lld increments", id, (long long)reply->number,
                        (long long)load->total);
    else if (expectation == NO_KEYS && reply->number != 0 && cake__answer_next(&rest, &key))
        cake__violation(load->trial, "ttl", "node %u still has the key %.*s, which should have expired", id,
                        (int)key.text.len, (const char *)key.text.data);
}

static void check_replies(cake__talk_t *talk)
{
    const pipeline_t *pipeline = talk->arg;
    cake_slice_t bytes = cake__buf_slice(&talk->in);
    cake__answer_t reply;
    for (uint32_t at = 0; at < talk->commands && cake__answer_next(&bytes, &reply); at++)
        check_reply(pipeline, at, &reply, bytes);
}

/* ---- usage patterns -----------------------------------------------------------------------------------------------*/

static void add_hot_keys(pipeline_t *pipeline, uint32_t tick)
{
    pipeline->load->total++;
    add(pipeline, ANY_REPLY, 0, "INCR total");
    add(pipeline, SETS_TTL_IF_FIRST, 0, "INCR load:limiter:%u", (unsigned)below(pipeline->load->trial, 3));
    add(pipeline, ANY_REPLY, 0, "ZINCRBY load:board %u player:%u", tick, tick / 4);
    add(pipeline, ANY_REPLY, 0, "ZREMRANGEBYRANK load:board 0 -6");
    add(pipeline, ANY_REPLY, 0, "LPUSH load:feed %u", tick);
    add(pipeline, ANY_REPLY, 0, "LTRIM load:feed 0 4");
}

/* A session is a hash, a counter, or a number that was set and then incremented. */
static void add_sessions(pipeline_t *one, pipeline_t *other, uint32_t tick)
{
    if (tick % 3 == 2)
        add(one, ANY_REPLY, 0, "SET load:session:%u 5", tick);
    add(one, ANY_REPLY, 0, "%s load:session:%u%s", tick % 3 == 0 ? "HSET" : "INCR", tick, tick % 3 == 0 ? " f v" : "");
    add(one, ANY_REPLY, 0, "PEXPIRE load:session:%u %u", tick, TTL_MS);
    add(one, REPORTS_EXPIRY, tick, "PEXPIRETIME load:session:%u", tick);
    if (tick >= SHARED_TICKS) {
        const uint32_t old = tick - SHARED_TICKS;
        add(other, ANY_REPLY, 0, "%s load:session:%u%s", old % 3 == 0 ? "HINCRBY" : "INCR", old,
            old % 3 == 0 ? " n 1" : "");
        add(other, SAME_EXPIRY, old, "PEXPIRETIME load:session:%u", old);
    }
    if (tick >= EXPIRED_TICKS)
        add(other, NO_KEY, tick - EXPIRED_TICKS, "PEXPIRETIME load:session:%u", tick - EXPIRED_TICKS);
}

/* One node deletes a rate limiter while another node increments it. */
static void add_deleted_limiters(pipeline_t *one, pipeline_t *other, uint32_t tick)
{
    add(one, SETS_TTL_IF_FIRST, 0, "INCR load:attempts:%u", tick);
    if (tick < DELETED_TICKS)
        return;
    add(one, ANY_REPLY, 0, "DEL load:attempts:%u", tick - DELETED_TICKS);
    add(other, SETS_TTL_IF_FIRST, 0, "INCR load:attempts:%u", tick - DELETED_TICKS);
}

/* Two nodes write a counter and a hash, and a third node may be the one that deletes them. */
static void add_deleted_keys(pipeline_t *one, pipeline_t *other, uint32_t tick)
{
    add(one, ANY_REPLY, 0, "INCR load:logins:%u", tick);
    add(other, ANY_REPLY, 0, "INCR load:logins:%u", tick);
    add(one, ANY_REPLY, 0, "HINCRBY load:cart:%u apples 1", tick);
    add(other, ANY_REPLY, 0, "SADD load:tags:%u red", tick);
    if (tick < DELETED_TICKS)
        return;
    add(other, ANY_REPLY, 0, "DEL load:logins:%u load:cart:%u", tick - DELETED_TICKS, tick - DELETED_TICKS);
    add(one, ANY_REPLY, 0, "DEL load:tags:%u", tick - DELETED_TICKS);
}

static void send_tick(load_t *load, uint32_t tick)
{
    cake__trial_t *trial = load->trial;
    const uint64_t first = below(trial, trial->node_count), distance = 1 + below(trial, trial->node_count - 1);
    pipeline_t *one = open_pipeline(load, trial->nodes[first]);
    pipeline_t *other = open_pipeline(load, trial->nodes[(first + distance) % trial->node_count]);
    add_hot_keys(one, tick);
    add_hot_keys(other, tick);
    add_sessions(one, other, tick);
    add_deleted_limiters(one, other, tick);
    add_deleted_keys(one, other, tick);
    cake__talk_begin(one->talk);
    cake__talk_begin(other->talk);
}

/* ---- memory -------------------------------------------------------------------------------------------------------*/

static void measure(load_t *load, usage_t *sums)
{
    for (uint32_t i = 0; i < load->trial->node_count; i++) {
        cake__trial_node_t *node = load->trial->nodes[i];
        const cake__held_t *keyspace = cake__keyspace_get(node->store, cake__slice_str(CAKE__REDIS_KEYSPACE));
        cake__heap_stats_t heap;
        cake__host_heap_stats(node->host, &heap);
        sums[i].heap_bytes += heap.live_bytes;
        const uint64_t live = keyspace == NULL ? 0 : cake_orswot_live(keyspace->set);
        const uint64_t tombstones = keyspace == NULL ? 0 : cake_orswot_tombstones(keyspace->set);
        sums[i].records += live + tombstones;
        cake__note_of(node, CAKE__MARK_NONE, "load: %llu live records, %llu tombstones", (unsigned long long)live,
                      (unsigned long long)tombstones);
    }
}

static void check_growth(const load_t *load, uint32_t node, const char *unit, uint64_t early, uint64_t late,
                         uint64_t slack)
{
    if (late > early + early / 5 + slack)
        cake__violation(load->trial, "memory", "node %u grew from %llu to %llu %s under a steady load",
                        (unsigned)load->trial->nodes[node]->id, (unsigned long long)early, (unsigned long long)late,
                        unit);
}

static void run_ticks(load_t *load)
{
    cake__trial_t *trial = load->trial;
    for (uint32_t tick = 0; tick < TICKS && !cake__has_failed(trial); tick++) {
        load->tick = tick;
        send_tick(load, tick);
        cake__world_run_for(trial->world, TICK_NS);
        if (tick >= WARM_UP_TICKS)
            measure(load, load->sums[(tick - WARM_UP_TICKS) / WINDOW_TICKS]);
    }
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const usage_t *early = &load->sums[0][i], *late = &load->sums[1][i];
        check_growth(load, i, "records", early->records / WINDOW_TICKS, late->records / WINDOW_TICKS, RECORDS_SLACK);
        check_growth(load, i, "bytes", early->heap_bytes / WINDOW_TICKS, late->heap_bytes / WINDOW_TICKS, HEAP_SLACK);
    }
}

/* ---- the phase ----------------------------------------------------------------------------------------------------*/

static void send_and_wait(pipeline_t *pipeline)
{
    cake__talk_begin(pipeline->talk);
    cake__world_run_for(pipeline->load->trial->world, SHARED_TICKS * TICK_NS);
}

/* Deletes the keys that have no TTL, and checks that all other keys have expired. */
static void finish(load_t *load)
{
    cake__trial_t *trial = load->trial;
    cake__world_run_for(trial->world, (SHARED_TICKS + EXPIRED_TICKS) * TICK_NS);
    pipeline_t *pipeline = open_pipeline(load, trial->nodes[0]);
    for (uint32_t tick = TICKS - DELETED_TICKS; tick < TICKS; tick++)
        add(pipeline, ANY_REPLY, 0, "DEL load:logins:%u load:cart:%u load:tags:%u", tick, tick, tick);
    add(pipeline, ANY_REPLY, 0, "DEL load:board load:feed");
    send_and_wait(pipeline);
    for (uint32_t i = trial->node_count; i-- > 0;) {
        pipeline = open_pipeline(load, trial->nodes[i]);
        add(pipeline, TOTAL, 0, "GET total");
        if (i == 0)
            add(pipeline, ANY_REPLY, 0, "DEL total");
        add(pipeline, NO_KEYS, 0, "KEYS load:*");
        send_and_wait(pipeline);
    }
    CAKE_LIST_FOR_EACH(link, &load->pipelines)
    {
        const cake__talk_t *talk = CAKE_CONTAINER_OF(link, pipeline_t, link)->talk;
        if (!talk->is_answered)
            cake__violation(trial, "redis", "node %u did not reply without any fault", (unsigned)talk->node->id);
    }
}

/* Nodes of version 0.1.0 keep garbage, and small queues or a slow network would make commands fail. */
static bool is_for_this_run(cake__trial_t *trial)
{
    const cake__plan_t *plan = &trial->plan;
    return trial->redis != NULL && below(trial, plan->load_one_in) == 0 && trial->node_count > 1 &&
           trial->shards == NULL && !plan->has_versions && !plan->has_fetches && plan->queue_bytes == 0 &&
           plan->latency_max_ns <= TICK_NS / 2;
}

static bool has_rejected_dots(const cake__trial_node_t *node)
{
    const cake__held_t *keyspace = cake__keyspace_get(node->store, cake__slice_str(CAKE__REDIS_KEYSPACE));
    return keyspace != NULL &&
           keyspace->set->last_seq > cake__context_highest(cake__keyspace_context(keyspace), keyspace->actor);
}

bool cake__sustain_load(cake__trial_t *trial)
{
    if (!is_for_this_run(trial))
        return false;
    load_t *load = trial->load = cake__sim_alloc(sizeof *load);
    load->trial = trial;
    cake__list_init(&load->pipelines);
    cake__use_connections(trial);
    cake__note(trial, "the sustained load begins");
    for (uint32_t i = 0; i < trial->node_count; i++) {
        /* With the tiny chunks of most runs, a sync session could never catch up with this load. */
        trial->nodes[i]->store->options.chunk_records = CAKE__CHUNK_RECORDS;
        load->live_before[i] = cake__redis_live(trial->nodes[i]);
        load->leaves_gap[i] = has_rejected_dots(trial->nodes[i]);
        cake__host_jump_clock(trial->nodes[i]->host, (int64_t)below(trial, SKEW_MS));
    }
    run_ticks(load);
    if (!cake__has_failed(trial))
        finish(load);
    for (uint32_t i = 0; i < trial->node_count; i++)
        cake__host_mend_clock(trial->nodes[i]->host);
    trial->calm_since_ns = cake__world_now_ns(trial->world);
    return true;
}

bool cake__is_load_reclaimed(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const uint64_t live = cake__redis_live(trial->nodes[i]), before = trial->load->live_before[i];
        if (live <= before)
            continue;
        snprintf(why, size, "node %u still has %llu records of the sustained load", (unsigned)trial->nodes[i]->id,
                 (unsigned long long)(live - before));
        return false;
    }
    return cake__are_tombstones_gone(trial, why, size);
}

void cake__load_free(cake__trial_t *trial)
{
    while (trial->load != NULL && !cake__list_is_empty(&trial->load->pipelines))
        cake__free(&cake__libc_alloc,
                   CAKE_CONTAINER_OF(cake__list_pop_front(&trial->load->pipelines), pipeline_t, link));
    cake__free(&cake__libc_alloc, trial->load);
}
