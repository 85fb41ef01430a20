/* port.h runs batches of Redis commands on one database of the local node, and blocks until they have finished. */
#ifndef DATACAKE_APP_CONVERSION_PORT_H
#define DATACAKE_APP_CONVERSION_PORT_H

#include "redis_client/problem.h"
#include "redis_client/resp.h"

#include <stdatomic.h>

#include <datacake/redis.h>

/* The creator sets the members up to `problem`, and leaves the others zero. */
typedef struct port {
    cake_redis_t *redis;
    unsigned db;
    uint64_t fence;
    const char *tolerated; /* Error replies with these codes are no problem. The pointer may be NULL. */
    const atomic_bool *is_stopping;
    problem_t *problem;

    bool was_too_big; /* The latest batch has failed only because of the size of its replies. */
    text_t bytes;     /* These are the words of the queued commands, without separators. */
    text_t words;     /* This is an array of cake_slice_t, whose pointers are set when the batch runs. */
    text_t commands;  /* This is an array of cake_redis_command_t, whose pointers are set likewise. */
} port_t;

void port_free(port_t *port);

/* Queues a command. port_extend adds a word to the command that was queued last. */
void port_queue(port_t *port, resp_words_t command);
void port_extend(port_t *port, cake_slice_t word);

/* Returns whether the queue should run before it gets more commands. */
bool port_is_full(const port_t *port);

/* Runs and empties the queue. Returns the array of the replies, which the caller frees, or NULL after a problem. */
redisReply *port_run(port_t *port);

/* Works like port_run, but discards the replies. */
bool port_flush(port_t *port);

#endif
