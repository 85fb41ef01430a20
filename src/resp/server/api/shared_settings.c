/* shared_settings.c changes the settings of the consistent databases for the server and for instances. It sends the
 * same commands as a client. */
#include "cluster/for_server.h"
#include "node/node.h"
#include "resp/commands/args.h"
#include "resp/server/settings.h"
#include "store/frontend.h"

#include <inttypes.h>
#include <stdio.h>

#define GUARDED_BYTES (UINT64_C(1) << 20) /* A limit far below this much data is probably a mistake. */

typedef struct {
    cake__resp_server_t *server;
    cake_redis_command_t command;
    cake_gate_t gate;
    int err;
    char line[CAKE__SETTINGS_REASON_TEXT]; /* This is the first line of the reply. */
} command_call_t;

typedef struct {
    cake_node_t *node;
    cake_redis_t *redis;
} search_t;

static int find_port(void *arg)
{
    search_t *search = arg;
    search->redis = cake__node_extension_arg(search->node, CAKE__RESP_EXTENSION);
    return 0;
}

cake_redis_t *cake__redis_find(cake_node_t *node)
{
    search_t search = {node};
    (void)cake__node_call(node, find_port, &search);
    return search.redis;
}

static void on_reply(int err, cake_slice_t replies, void *arg)
{
    command_call_t *call = arg;
    cake_env_t *env = call->server->store->env;
    const char *text = replies.data, *end = err == 0 ? memchr(text, '\r', replies.len) : NULL;
    call->err = err;
    if (end != NULL)
        (void)snprintf(call->line, sizeof call->line, "%.*s", (int)(end - text), text);
    env->ops->gate_open(env, &call->gate);
}

static int start_command(void *arg)
{
    command_call_t *call = arg;
    const uint32_t dbs = call->server->consistent.dbs;
    if (dbs == 0)
        return CAKE_ENOTFOUND;
    const cake_redis_batch_t batch = {sizeof batch, (unsigned)__builtin_ctz(dbs), NULL, &call->command, 1};
    return cake_redis_run_async((cake_redis_t *)call->server, &batch, on_reply, call);
}

/* Runs the command in a consistent database, and waits for its reply. */
static int run_command(command_call_t *call)
{
    const int err = cake__run_and_wait(call->server->store->env, start_command, call, &call->gate);
    return err != 0 ? err : call->err;
}

/* The flag --redis-maxmemory counts MiB, so an operator can easily forget the unit, and evict nearly all keys. */
static int check_max_memory(cake_redis_t *redis, const char *value, char *why)
{
    cake_redis_stats_t stats = CAKE_REDIS_STATS_INIT;
    uint64_t bytes;
    if (!cake__parse_size(cake__slice_str(value), &bytes) || bytes == 0)
        return 0;
    cake__redis_refresh_shared(redis);
    const int err = cake_redis_stats(redis, &stats);
    if (err != 0 || stats.consistent_bytes < GUARDED_BYTES || bytes >= stats.consistent_bytes / 10)
        return err;
    (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT,
                   "a maxmemory of %" PRIu64 " bytes is less than a tenth of the %" PRIu64
                   " bytes in use, so nothing has changed; add a unit such as mb, or send CONFIG SET maxmemory to the "
                   "Redis port if you want this limit",
                   bytes, stats.consistent_bytes);
    return CAKE_EINVAL;
}

int cake__redis_set_shared(cake_redis_t *redis, const char *name, const char *value, char *why)
{
    const cake__port_setting_t *setting = cake__setting_find(cake__slice_str(name));
    const cake_slice_t words[] = {cake__slice_str("CONFIG"), cake__slice_str("SET"),
                                  cake__slice_str(value != NULL ? name : CAKE__REDIS_UNSET),
                                  cake__slice_str(value != NULL ? value : name)};
    command_call_t call = {(cake__resp_server_t *)redis, {words, CAKE_COUNT_OF(words)}};
    int err = setting == NULL || setting->parse_shared == NULL ? CAKE_ENOTFOUND : 0;
    if (err == 0 && value != NULL && strcmp(name, "maxmemory") == 0)
        err = check_max_memory(redis, value, why);
    if (err != 0 || (err = run_command(&call)) != 0 || call.line[0] == '+')
        return err;
    const char *reason = strstr(call.line, ") - ");
    (void)snprintf(why, CAKE__SETTINGS_REASON_TEXT, "%s: %.500s", name, reason != NULL ? reason + 4 : call.line + 1);
    return reason != NULL ? CAKE_EINVAL : CAKE_EUNCERTAIN;
}

/* A node without a replica learns the values from the leader's reply to INFO. That command needs no majority. */
void cake__redis_refresh_shared(cake_redis_t *redis)
{
    const cake_slice_t words[] = {cake__slice_str("INFO"), cake__slice_str("memory")};
    (void)run_command(&(command_call_t){(cake__resp_server_t *)redis, {words, CAKE_COUNT_OF(words)}});
}
