#include "resp/server/batch.h"

#include "resp/session/rights.h"
#include "resp/commands/registry.h"
#include "resp/server/server.h"

#define REPLIES_MAX (64u << 20)
#define TIMEOUT_MS  60000u /* Without a timeout, CLIENT PAUSE could delay a batch indefinitely. */

typedef struct cake__batch {
    cake_post_t post;
    cake__resp_server_t *server;
    cake__resp_client_t *client; /* The client is NULL until the event loop thread has started the batch. */
    unsigned db;
    size_t count;
    uint64_t conversion;
    cake__buf_t commands; /* The client takes this buffer over. */
    cake__buf_t replies;
    bool has_user;
    char user_name[CAKE_USER_NAME_MAX + 1];
    cake_timer_t timeout;
    cake_deferred_t closed;
    cake_redis_batch_fn fn;
    bool (*is_abandoned)(void *arg);
    void *arg;
} cake__batch_t;

static void batch_free(cake__batch_t *batch)
{
    cake__buf_free(&batch->commands);
    cake__buf_free(&batch->replies);
    cake__free(batch->server->alloc, batch);
}

static void batch_report(cake__batch_t *batch, int err)
{
    batch->fn(err, err == 0 ? cake__buf_slice(&batch->replies) : cake__slice(NULL, 0), batch->arg);
    batch_free(batch);
}

/* ---- In place of a stream ---------------------------------------------------------------------------------------- */

void cake__batch_take_replies(cake__batch_t *batch)
{
    cake__resp_client_t *client = batch->client;
    cake__put_bytes(&batch->replies, client->session.out.data, client->session.out.len);
    cake__buf_reuse(&client->session.out);
    client->replies_end = 0;
    if (batch->replies.err != 0)
        cake__client_close(client);
}

bool cake__batch_is_abandoned(const cake__batch_t *batch)
{
    return batch->is_abandoned != NULL && batch->is_abandoned(batch->arg);
}

void cake__batch_close(cake__batch_t *batch)
{
    cake_env_t *env = batch->server->store->env;
    env->ops->timer_cancel(env, &batch->timeout);
    env->ops->defer(env, &batch->closed);
}

void cake__batch_finish(cake__batch_t *batch)
{
    const cake__resp_client_t *client = batch->client;
    const int err = batch->replies.err != 0 ? batch->replies.err : client->session.out.err;
    const bool is_complete = err == 0 && client->session.state.commands == batch->count && client->session.out.len == 0;
    batch_report(batch, is_complete ? 0 : err == CAKE_ETOOBIG ? err : CAKE_EUNCERTAIN);
}

/* ---- Starting ---------------------------------------------------------------------------------------------------- */

static void on_batch_timeout(void *client)
{
    cake__client_close(client);
}

/* Stores NULL if the batch has no user, and therefore all rights. */
static int batch_find_user(cake__batch_t *batch, const cake_user_t **out)
{
    const cake__resp_server_t *server = batch->server;
    *out = NULL;
    if (!batch->has_user)
        return 0;
    *out = server->context.users == NULL ? NULL
                                         : cake_users_find(server->context.users, cake__slice_str(batch->user_name));
    return *out != NULL && cake_user_has_keyspace(*out, server->context.dbs[batch->db].keys.keyspace)
               ? 0
               : CAKE_EUNAUTHENTICATED;
}

static int batch_start(cake__batch_t *batch)
{
    cake_env_t *env = batch->server->store->env;
    const cake_user_t *user = NULL;
    if (!batch->server->context.dbs[batch->db].exists) /* The database has just been removed. */
        return CAKE_ENOTFOUND;
    const int err = batch->server->ended != NULL ? CAKE_ECLOSED : batch_find_user(batch, &user);
    if (err != 0)
        return err;
    cake__resp_client_t *client = batch->client = cake__client_new(batch->server);
    if (client == NULL)
        return CAKE_ENOMEM;
    client->connection.batch = batch;
    client->session.user = user;
    client->session.access.user = user == NULL ? &cake__acl_superuser : NULL;
    client->session.state.db = batch->db;
    client->session.conversion = batch->conversion;
    client->session.in = batch->commands;
    client->session.out.max = REPLIES_MAX;
    client->connection.has_ended = true;
    batch->commands = (cake__buf_t){0};
    batch->closed = CAKE_DEFERRED_INIT(cake__client_closed, client);
    batch->timeout = CAKE_TIMER_INIT(on_batch_timeout, client);
    env->ops->timer_cancel(env, &client->connection.timer); /* The client does not have to log in. */
    cake__timer_arm_ms(env, &batch->timeout, TIMEOUT_MS);
    cake__latency_start(client);
    cake__client_resume(client);
    return 0;
}

static void on_batch_posted(void *arg)
{
    cake__batch_t *batch = arg;
    cake_store_t *store = batch->server->store;
    const int err = batch_start(batch);
    if (err != 0)
        batch_report(batch, err);
    cake__store_leave(store);
}

static bool has_name(const cake_redis_command_t *command)
{
    return command != NULL && command->words != NULL && command->count > 0;
}

/* The row is NULL for an unknown command. The port disconnects a client that sends POST or Host:, like a browser. */
static bool is_batchable(const cake__command_t *row, const cake_redis_command_t *command)
{
    if (row == NULL)
        return !cake__arg_is(command->words[0], "post") && !cake__arg_is(command->words[0], "host:");
    row = cake__command_resolve(row, command->words, command->count);
    return (cake__command_flags(row, command->words, command->count) & (CMD_NO_BATCH | CMD_BLOCKING)) == 0;
}

static const cake__command_t *search_lists(const cake__command_t *const *lists, cake_slice_t name)
{
    const cake__command_t *row = NULL;
    for (size_t i = 0; lists[i] != NULL && row == NULL; i++)
        row = cake__command_search(lists[i], name);
    return row;
}

/* The function has no server, and therefore no hash table of the commands. */
bool cake_redis_is_batchable(const cake_redis_command_t *command)
{
    if (!has_name(command))
        return false;
    const cake__command_t *row = search_lists(cake__data_commands, command->words[0]);
    return is_batchable(row != NULL ? row : search_lists(cake__server_commands, command->words[0]), command);
}

/* A request has the same encoding as a reply that is an array of strings. */
static int batch_encode(cake__command_table_t *table, const cake_redis_batch_t *from, cake__buf_t *out)
{
    const cake__reply_t encoder = {.out = out, .version = 2};
    for (size_t i = 0; i < from->count; i++) {
        const cake_redis_command_t *command = &from->commands[i];
        if (!has_name(command) || !is_batchable(cake__command_find(table, command->words[0]), command))
            return CAKE_EINVAL;
        if (command->count > CAKE__RESP_ARGS_MAX)
            return CAKE_ETOOBIG;
        cake__reply_array(&encoder, command->count);
        for (size_t k = 0; k < command->count; k++)
            cake__reply_bulk(&encoder, command->words[k]);
    }
    return out->err;
}

int cake_redis_run_async(cake_redis_t *redis, const cake_redis_batch_t *given, cake_redis_batch_fn fn, void *arg)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    cake_redis_batch_t from = {0};
    if (redis == NULL || given == NULL || fn == NULL || cake__options_copy(&from, sizeof from, given) != 0 ||
        (from.commands == NULL && from.count > 0) || (from.user != NULL && strlen(from.user) > CAKE_USER_NAME_MAX))
        return CAKE_EINVAL;
    if (!cake__is_db_in(&server->databases.served, from.db))
        return CAKE_ENOTFOUND;
    cake__batch_t *batch = cake__malloc(server->alloc, sizeof *batch);
    if (batch == NULL)
        return CAKE_ENOMEM;
    *batch = (cake__batch_t){.post = {.fn = on_batch_posted, .arg = batch},
                             .server = server,
                             .db = from.db,
                             .count = from.count,
                             .conversion = from.is_conversion ? CAKE__CONVERSION_BIT | from.fence : 0,
                             .commands = {.alloc = server->alloc, .max = CAKE__COMMAND_MAX},
                             .replies = {.alloc = server->alloc, .max = REPLIES_MAX},
                             .has_user = from.user != NULL,
                             .fn = fn,
                             .is_abandoned = from.is_abandoned,
                             .arg = arg};
    if (batch->has_user)
        memcpy(batch->user_name, from.user, strlen(from.user));
    int err = batch_encode(&server->context.runtime.table, &from, &batch->commands);
    if (err == 0)
        err = cake__store_enter(server->store);
    if (err != 0)
        batch_free(batch);
    else
        server->store->env->ops->post(server->store->env, &batch->post);
    return err;
}
