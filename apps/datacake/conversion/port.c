#include "conversion/port.h"

#include <semaphore.h>

#define FULL_BYTES (1u << 20)
#define FULL_WORDS 8192u

typedef struct batch_result {
    sem_t done;
    int err;
    text_t replies;
} batch_result_t;

void port_free(port_t *port)
{
    text_free(&port->bytes);
    text_free(&port->words);
    text_free(&port->commands);
}

static cake_redis_command_t *queued_commands(const port_t *port, size_t *count)
{
    *count = port->commands.len / sizeof(cake_redis_command_t);
    return (cake_redis_command_t *)(void *)port->commands.data;
}

void port_extend(port_t *port, cake_slice_t word)
{
    size_t count;
    cake_redis_command_t *list = queued_commands(port, &count);
    text_append(&port->bytes, word.data, word.len);
    text_append(&port->words, &word, sizeof word);
    if (count > 0)
        list[count - 1].count++;
}

void port_queue(port_t *port, resp_words_t command)
{
    text_append(&port->commands, &(cake_redis_command_t){0}, sizeof(cake_redis_command_t));
    for (size_t i = 0; i < command.count; i++)
        port_extend(port, command.words[i]);
}

bool port_is_full(const port_t *port)
{
    return port->bytes.len >= FULL_BYTES || port->words.len >= FULL_WORDS * sizeof(cake_slice_t);
}

static void on_replies(int err, cake_slice_t replies, void *arg)
{
    batch_result_t *result = arg;
    result->err = err;
    text_append(&result->replies, replies.data, replies.len);
    sem_post(&result->done);
}

/* Runs the queued commands, and appends their replies to result->replies as one RESP array. */
static int run_queue(port_t *port, batch_result_t *result)
{
    cake_redis_batch_t batch = {.size = sizeof batch, .db = port->db, .is_conversion = true, .fence = port->fence};
    cake_redis_command_t *list = queued_commands(port, &batch.count);
    cake_slice_t *word = (cake_slice_t *)(void *)port->words.data;
    const char *bytes = port->bytes.data;
    if (port->bytes.failed || port->words.failed || port->commands.failed)
        return CAKE_ENOMEM;
    if (atomic_load(port->is_stopping))
        return CAKE_ECLOSED;
    for (size_t i = 0; i < batch.count; i++) {
        list[i].words = word;
        for (size_t k = 0; k < list[i].count; k++, word++) {
            word->data = bytes;
            bytes += word->len;
        }
    }
    batch.commands = list;
    resp_add_header(&result->replies, batch.count);
    if (batch.count == 0)
        return 0;
    sem_init(&result->done, 0, 0);
    const int err = cake_redis_run_async(port->redis, &batch, on_replies, result);
    while (err == 0 && sem_wait(&result->done) != 0)
        continue;
    sem_destroy(&result->done);
    return err != 0 ? err : result->err;
}

static bool check_replies(port_t *port, const redisReply *replies)
{
    size_t count;
    const cake_redis_command_t *list = queued_commands(port, &count);
    for (size_t i = 0; i < count; i++) {
        const redisReply *reply = reply_at(replies, i);
        if (reply->type != REDIS_REPLY_ERROR || (port->tolerated != NULL && reply_has_code(reply, port->tolerated)))
            continue;
        const cake_slice_t name = list[i].words[0], key = list[i].count > 1 ? list[i].words[1] : WORD("");
        port->was_too_big = strstr(reply->str, "the reply would exceed") != NULL;
        return problem_set(port->problem, PROBLEM_FATAL, "%.*s %s failed: %s", (int)name.len, (const char *)name.data,
                           QUOTED(key), reply->str);
    }
    return true;
}

redisReply *port_run(port_t *port)
{
    batch_result_t result = {0};
    const int err = run_queue(port, &result);
    redisReply *replies =
        err != 0 || result.replies.failed ? NULL : resp_decode((cake_slice_t){result.replies.data, result.replies.len});
    text_free(&result.replies);
    port->was_too_big = err == CAKE_ETOOBIG;
    if (err == CAKE_ECLOSED) {
        problem_set(port->problem, PROBLEM_NODE_DOWN, "this node is stopping");
    } else if (replies == NULL) {
        problem_set(port->problem, PROBLEM_FATAL, "a batch of Redis commands failed: %s",
                    cake_strerror(err != 0 ? err : CAKE_ENOMEM));
    } else if (!check_replies(port, replies)) {
        freeReplyObject(replies);
        replies = NULL;
    }
    text_clear(&port->bytes);
    text_clear(&port->words);
    text_clear(&port->commands);
    return replies;
}

bool port_flush(port_t *port)
{
    redisReply *replies = port_run(port);
    const bool has_run = replies != NULL;
    freeReplyObject(replies);
    return has_run;
}
