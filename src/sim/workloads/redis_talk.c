/* The connections of the clients of Redis (redis.h). They have a host of their own, which outlives the nodes, and whose
 * streams have the faults of the net. */
#include "base/number.h"
#include "sim/workloads/redis.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define PIECE       1024u
#define PATIENCE_NS (15 * CAKE__SECOND_NS)
#define LATE_NS     (10 * CAKE__SECOND_NS) /* what was sent may run so long after its connection has ended */

static cake_env_t *env_of(const cake__talk_t *talk)
{
    return cake__host_env(talk->node->trial->redis->host);
}

static void later(cake__talk_t *talk, uint64_t after_ns, cake_event_fn fn)
{
    cake__world_t *world = talk->node->trial->world;
    cake__world_at(world, cake__world_now_ns(world) + after_ns, fn, talk);
}

/* ---- the protocol -------------------------------------------------------------------------------------------------*/

static void put_length(cake__buf_t *out, char kind, size_t length)
{
    char text[CAKE__INTEGER_TEXT];
    cake__put_u8(out, (uint8_t)kind);
    cake__put_bytes(out, text, cake__number_text((int64_t)length, text));
    cake__put_bytes(out, "\r\n", 2);
}

void cake__put_redis_command(cake__buf_t *out, const char *line)
{
    size_t count = 0;
    for (const char *at = line; *at != '\0'; at += strspn(at, " "), count++)
        at += strcspn(at, " ");
    put_length(out, '*', count);
    for (const char *at = line; *at != '\0'; at += strspn(at, " ")) {
        size_t len = strcspn(at, " ");
        put_length(out, '$', len);
        cake__put_bytes(out, at, len);
        cake__put_bytes(out, "\r\n", 2);
        at += len;
    }
}

void cake__talk_add(cake__talk_t *talk, const char *format, ...)
{
    char line[128];
    va_list list;
    va_start(list, format);
    vsnprintf(line, sizeof line, format, list);
    va_end(list);
    cake__put_redis_command(&talk->out, line);
    talk->commands++;
}

static bool take_line(cake_slice_t *bytes, cake_slice_t *line)
{
    const char *begin = bytes->data, *end = bytes->len == 0 ? NULL : memchr(begin, '\n', bytes->len);
    if (end == NULL || end == begin)
        return false;
    *line = cake__slice(begin, (size_t)(end - begin) - 1);
    *bytes = cake__slice(end + 1, bytes->len - line->len - 2);
    return true;
}

/* No value of ours has the end of a line in it. */
bool cake__answer_next(cake_slice_t *bytes, cake__answer_t *out)
{
    cake_slice_t line;
    if (!take_line(bytes, &line) || line.len == 0)
        return false;
    const char *text = line.data;
    *out = (cake__answer_t){.kind = text[0], .text = cake__slice(text + 1, line.len - 1)};
    if (out->kind == '$' && text[1] != '-' && !take_line(bytes, &out->text))
        return false;
    out->number = (int64_t)strtoull(out->text.data, NULL, 10);
    return true;
}

static bool has_all(const cake__talk_t *talk)
{
    cake_slice_t bytes = cake__buf_slice(&talk->in);
    cake__answer_t answer;
    int64_t left = talk->commands;
    while (left > 0 && cake__answer_next(&bytes, &answer))
        left += answer.kind == '*' && answer.number > 0 ? answer.number - 1 : -1;
    return left == 0;
}

/* ---- its time -----------------------------------------------------------------------------------------------------*/

static bool is_idle(const cake__talk_t *talk)
{
    const cake__trial_node_t *node = talk->node;
    return !talk->span.is_forwarded && node->state == CAKE__IS_UP && node->starts == talk->span.starts &&
           node->store->lanes->pending_bytes == 0 &&
           node->trial->redis->changes[node->id] + node->store->documents->untold == talk->changes;
}

cake__talk_t *cake__talk_new(cake__trial_node_t *node)
{
    struct cake__redis *redis = node->trial->redis;
    cake__talk_t *talk = cake__sim_alloc(sizeof *talk);
    *talk = (cake__talk_t){.node = node,
                           .check = cake__check_answers,
                           .first = redis->count,
                           .changes = redis->changes[node->id] + node->store->documents->untold};
    cake__span_begin(&talk->span, node, ++redis->events);
    cake__buf_init(&talk->in, &cake__libc_alloc);
    cake__buf_init(&talk->out, &cake__libc_alloc);
    cake__list_init(&talk->link);
    cake__list_push_back(&redis->talks, &talk->link);
    redis->open++;
    return talk;
}

/* Nothing of it runs any more. */
static void end(cake__talk_t *talk)
{
    const cake__trial_node_t *node = talk->node;
    cake__span_end(&talk->span, node, ++node->trial->redis->events);
    node->trial->redis->open--;
}

static void on_late(void *arg)
{
    cake__talk_t *talk = arg;
    const cake__trial_node_t *node = talk->node;
    /* A backend that fetches values blocks its lane while the source does not respond, like a hung disk. */
    const bool may_fetch =
        node->trial->plan.has_fetches && node->state == CAKE__IS_UP && node->store->lanes->pending_bytes > 0;
    if (node->is_paused || node->is_slow || may_fetch)
        later(talk, LATE_NS, on_late);
    else
        end(talk);
}

/* ---- its stream ---------------------------------------------------------------------------------------------------*/

static void hang_up(void *arg)
{
    cake__talk_t *talk = arg;
    if (talk->stream != NULL)
        env_of(talk)->ops->stream_close(talk->stream);
}

static void on_connect(void *arg, int err)
{
    cake__talk_t *talk = arg;
    const cake_slice_t bytes = cake__buf_slice(&talk->out);
    talk->is_sent = err == 0 && env_of(talk)->ops->stream_write(talk->stream, &bytes, 1) == 0;
    if (!talk->is_sent)
        hang_up(talk);
}

static void on_buffer(void *arg, void **data, size_t *size)
{
    cake__talk_t *talk = arg;
    *size = cake__buf_reserve(&talk->in, PIECE) ? talk->in.capacity - talk->in.len : 0;
    *data = talk->in.data + talk->in.len;
}

static void on_read(void *arg, void *data, intptr_t len)
{
    cake__talk_t *talk = arg;
    (void)data;
    talk->in.len += len > 0 ? (size_t)len : 0;
    if (len > 0 && !has_all(talk))
        return;
    hang_up(talk);
    if (len <= 0)
        return;
    talk->is_answered = true;
    talk->is_calm = is_idle(talk);
    end(talk);
    talk->check(talk);
}

static void on_written(void *arg, int err)
{
    if (err != 0)
        hang_up(arg);
}

static void on_closed(void *arg)
{
    cake__talk_t *talk = arg;
    talk->stream = NULL;
    cake__buf_free(&talk->in);
    cake__buf_free(&talk->out);
    if (talk->is_answered)
        return;
    cake__check_unanswered(talk);
    if (talk->is_sent)
        later(talk, LATE_NS, on_late);
    else
        end(talk);
}

int cake__dial_redis(cake_env_t *env, const cake__trial_node_t *node, const cake_stream_handlers_t *handlers, void *arg,
                     cake_stream_t **stream)
{
    cake_addr_t addr;
    cake__host_addr(node->host, CAKE__REDIS_PORT, &addr);
    int err = CAKE_ENOMEM;
    while (err == CAKE_ENOMEM) /* Allocations also fail on the client's host, which says nothing about the cluster. */
        err = env->ops->connect(env, &addr, handlers, arg, stream);
    return err;
}

static void dial(void *arg)
{
    static const cake_stream_handlers_t handlers = {on_connect, on_buffer, on_read, on_written, on_closed};
    cake__talk_t *talk = arg;
    if (cake__dial_redis(env_of(talk), talk->node, &handlers, talk, &talk->stream) != 0)
        on_closed(talk);
}

static void post(cake__talk_t *talk, cake_event_fn fn)
{
    talk->post = (cake_post_t){.fn = fn, .arg = talk};
    env_of(talk)->ops->post(env_of(talk), &talk->post);
}

static void on_impatient(void *arg)
{
    cake__talk_t *talk = arg;
    if (talk->stream != NULL)
        post(talk, hang_up);
}

void cake__talk_begin(cake__talk_t *talk)
{
    talk->node->trial->requests += talk->count;
    post(talk, dial);
    later(talk, PATIENCE_NS, on_impatient);
}
