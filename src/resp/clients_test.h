/* clients_test.h: clients of Redis in a simulated cluster, each of whose nodes answers them. A client is a host of its
 * own, so that it outlives its node. */
#ifndef CAKE_RESP_CLIENTS_TEST_H
#define CAKE_RESP_CLIENTS_TEST_H

#include "resp/server/server.h"
#include "store/cluster_test.h"

#define REDIS_PORT 6379

typedef struct client {
    cluster_t *cluster;
    cake_env_t *env;
    cake_stream_t *stream;
    int node;
    cake__buf_t in, out; /* answers; what is to be sent */
    uint8_t piece[4096];
    size_t awaits;
    bool is_connected, is_closed;
    int err;
} client_t;

static inline void client_connected(void *arg, int err)
{
    ((client_t *)arg)->is_connected = true;
    ((client_t *)arg)->err = err;
}

static inline void client_buffer(void *arg, void **data, size_t *size)
{
    client_t *client = arg;
    *data = client->piece;
    *size = sizeof client->piece;
}

static inline void client_read(void *arg, void *data, intptr_t len)
{
    client_t *client = arg;
    if (len > 0)
        cake__put_bytes(&client->in, data, (size_t)len);
    else
        client->env->ops->stream_close(client->stream);
}

static inline void client_written(void *arg, int err)
{
    client_t *client = arg;
    client->err = err;
    cake__buf_clear(&client->out);
}

static inline void client_closed(void *arg)
{
    client_t *client = arg;
    client->is_closed = true;
    client->stream = NULL;
}

static inline int client_begin(void *arg)
{
    static const cake_stream_handlers_t handlers = {client_connected, client_buffer, client_read, client_written,
                                                    client_closed};
    client_t *client = arg;
    cake_addr_t addr;
    cake__host_addr(client->cluster->members[client->node].host, REDIS_PORT, &addr);
    return client->env->ops->connect(client->env, &addr, &handlers, client, &client->stream);
}

static inline bool client_is_there(void *arg)
{
    return ((client_t *)arg)->is_connected;
}

static inline bool client_is_sent(void *arg)
{
    const client_t *client = arg;
    return client->out.len == 0 || client->is_closed;
}

static inline bool client_is_answered(void *arg)
{
    const client_t *client = arg;
    return client->in.len >= client->awaits || client->is_closed;
}

static inline bool client_is_closed(void *arg)
{
    return ((client_t *)arg)->is_closed;
}

static inline bool client_wait(client_t *client, bool (*done)(void *arg))
{
    cake__world_t *world = client->cluster->world;
    return cake__world_run_until(world, done, client, cake__world_now_ns(world) + 60 * SECOND_NS);
}

static inline void client_open(client_t *client, cluster_t *cluster, int node)
{
    memset(client, 0, sizeof *client);
    client->cluster = cluster;
    client->node = node;
    client->env = cake__host_env(cake__world_add_host(cluster->world));
    cake__buf_init(&client->in, &cake__libc_alloc);
    cake__buf_init(&client->out, &cake__libc_alloc);
    assert_int_equal(cake__run_on_loop(client->env, client_begin, client), 0);
    assert_true(client_wait(client, client_is_there));
    assert_int_equal(client->err, 0);
}

static inline int client_write(void *arg)
{
    client_t *client = arg;
    const cake_slice_t bytes = cake__buf_slice(&client->out);
    return client->env->ops->stream_write(client->stream, &bytes, 1);
}

/* Any bytes, and what comes back of them is not awaited. */
static inline void client_send(client_t *client, cake_slice_t bytes)
{
    if (client->is_closed || bytes.len == 0)
        return;
    cake__put_bytes(&client->out, bytes.data, bytes.len);
    if (cake__run_on_loop(client->env, client_write, client) == 0)
        assert_true(client_wait(client, client_is_sent));
    else
        cake__buf_clear(&client->out);
}

static inline int client_end(void *arg)
{
    client_t *client = arg;
    client->env->ops->stream_close(client->stream);
    return 0;
}

static inline void client_close(client_t *client)
{
    if (!client->is_closed)
        assert_int_equal(cake__run_on_loop(client->env, client_end, client), 0);
    assert_true(client_wait(client, client_is_closed));
    cake__buf_free(&client->in);
    cake__buf_free(&client->out);
}

/* A line, as people type it, gets this answer. */
static inline void assert_answer(client_t *client, const char *line, const char *answer)
{
    cake__buf_clear(&client->in);
    client->awaits = strlen(answer);
    client_send(client, cake__slice_str(line));
    client_send(client, cake__slice_str("\r\n"));
    (void)client_wait(client, client_is_answered);
    cake__put_u8(&client->in, 0);
    assert_string_equal(client->in.data, answer);
    cake__buf_clear(&client->in);
}

/* Each node of the cluster answers clients, in the same databases: 0 and 1 are caches, 2 is not, 3 has a level.
 * With registers, 4 is strong. */
static inline cake_redis_t *cluster_answer_with(cluster_t *cluster, int id, cake_redis_options_t options)
{
    static const cake_redis_db_t dbs[] = {{0, "cache", true, CAKE_NONE, false},
                                          {1, "other", true, CAKE_NONE, false},
                                          {2, "data", false, CAKE_NONE, false},
                                          {3, "safe", false, CAKE_QUORUM, false},
                                          {4, "ks", false, CAKE_NONE, true}};
    char addr[32];
    cake_redis_t *redis;
    snprintf(addr, sizeof addr, "10.0.0.%d:%d", id, REDIS_PORT);
    options.listen_addr = addr;
    options.trusts_network = true;
    options.dbs = dbs;
    options.script_timeout_ms = options.script_timeout_ms != 0 ? options.script_timeout_ms : 50;
    options.db_count = CAKE_COUNT_OF(dbs) - (options.registers == NULL);
    assert_int_equal(cake_redis_open(cluster->members[id].store, &options, &redis), 0);
    return redis;
}

static inline void cluster_answer(cluster_t *cluster, int id)
{
    const cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    (void)cluster_answer_with(cluster, id, options);
}

#endif
