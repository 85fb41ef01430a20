/* server.c opens and closes the Redis port. */
#include "resp/server/server.h"

#include "group/group.h"
#include "resp/server/auth.h"
#include "resp/server/settings.h"
#include "resp/session/commands.h"
#include "resp/session/events.h"
#include "resp/session/multi.h"

extern const cake__command_t cake__acl_commands[], cake__cluster_commands[], cake__shutdown_commands[];
extern const cake__command_t cake__auth_commands[], cake__client_commands[], cake__config_commands[],
    cake__handshake_commands[], cake__info_commands[], cake__pubsub_commands[], cake__sentinel_commands[],
    cake__subscribe_commands[], cake__sync_commands[];

const cake__command_t *const cake__server_commands[] = {
    cake__pubsub_commands,    cake__channel_commands,  cake__subscribe_commands,  cake__client_commands,
    cake__eval_commands,      cake__function_commands, cake__info_commands,       cake__level_commands,
    cake__multi_commands,     cake__auth_commands,     cake__sentinel_commands,   cake__session_commands,
    cake__handshake_commands, cake__config_commands,   cake__statistics_commands, cake__acl_commands,
    cake__sync_commands,      cake__cluster_commands,  cake__shutdown_commands,   NULL,
};

/* ---- Closing ----------------------------------------------------------------------------------------------------- */

static void free_server(cake__resp_server_t *server)
{
    cake__consistent_free(&server->consistent);
    cake__resp_context_free(&server->context);
    cake__merging_free(&server->merging);
    cake__strong_free(&server->strong);
    if (server->tls != NULL)
        server->store->env->ops->tls_close(server->tls);
    cake_users_release(server->next_users);
    cake__acl_set_release(server->configured_users);
    cake__acl_set_release(server->next_configured_users);
    cake__relay_free(server);
    cake__redirects_free(server);
    cake__cluster_map_free(server);
    cake__buf_free(&server->accepted_queries);
    cake__buf_free(&server->cluster_settings);
    cake__buf_free(&server->start_values);
    cake__free(server->alloc, server);
}

void cake__server_check_closed(cake__resp_server_t *server)
{
    cake_event_fn ended = server->ended;
    void *arg = server->ended_arg;
    cake_env_t *env = server->store->env;
    if (ended == NULL || server->closing_listeners > 0 || !cake__list_is_empty(&server->context.sessions) ||
        server->context.calls > 0 || server->relay.is_serving || cake__shards_are_busy(&server->consistent) ||
        !cake__merging_close(&server->merging))
        return;
    env->ops->defer_cancel(env, &server->relay.flush);
    env->ops->timer_cancel(env, &server->pause_timer);
    env->ops->timer_cancel(env, &server->redirects.timer);
    cake__protection_stop(server);
    cake__store_take_back(server->store);
    free_server(server);
    ended(arg);
}

static void on_listener_closed(void *arg)
{
    cake__resp_server_t *server = arg;
    server->closing_listeners--;
    cake__server_check_closed(server);
}

static void begin_closing(cake__resp_server_t *server, cake_event_fn ended, void *ended_arg)
{
    server->context.is_closing = true;
    server->ended = ended;
    server->ended_arg = ended_arg;
}

static void close_clients(cake__resp_server_t *server)
{
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    cake__client_close(CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link));
}

static void stop(cake_node_t *node, void *arg, cake_event_fn ended, void *ended_arg)
{
    cake__resp_server_t *server = arg;
    (void)node;
    begin_closing(server, ended, ended_arg);
    server->closing_listeners =
        cake__listeners_close(&server->listeners, server->store->env, on_listener_closed, server);
    close_clients(server);
    cake__databases_stop(server);
    cake__proxies_stop(server);
    cake__users_stop(server);
    cake__cluster_map_stop(server);
    cake__sentinel_stop(server);
    cake__mode_check_stop(server);
    cake__sentinel_detach(server);
    cake__consistent_stop(&server->consistent);
    cake__merging_stop(&server->merging);
    cake__relay_stop(server);
}

/* A private port has no listener, but counts one so that nothing frees the server before this function ends. */
static void stop_private(cake_node_t *node, void *arg, cake_event_fn ended, void *ended_arg)
{
    cake__resp_server_t *server = arg;
    (void)node;
    begin_closing(server, ended, ended_arg);
    server->closing_listeners = 1;
    close_clients(server);
    cake__proxies_stop(server);
    cake__merging_stop(&server->merging);
    on_listener_closed(server);
}

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

static void do_nothing(void *arg)
{
    (void)arg;
}

static int start(cake_node_t *node, void *arg)
{
    cake__resp_server_t *server = arg;
    cake_env_t *env = server->store->env;
    (void)node;
    int err = cake__listeners_open(&server->listeners, env, cake__client_accept, cake__client_accept_cluster, server);
    if (err != 0) {
        (void)cake__listeners_close(&server->listeners, env, do_nothing, NULL);
        return err;
    }
    server->context.addr = server->listeners.addr;
    err = cake__merging_attach(&server->merging);
    if (err == 0)
        err = cake__users_start(server);
    if (err == 0)
        err = cake__sentinel_attach(server);
    if (err == 0)
        err = cake__consistent_start(&server->consistent);
    if (err == 0)
        err = cake__mode_check_start(server);
    if (err == 0)
        err = cake__cluster_map_start(server);
    if (err == 0)
        err = cake__relay_start(server);
    if (err != 0) {
        cake__cluster_map_stop(server);
        cake__users_stop(server);
        cake__mode_check_stop(server);
        cake__sentinel_detach(server);
        cake__consistent_stop(&server->consistent);
        cake__merging_detach(&server->merging);
        (void)cake__listeners_close(&server->listeners, env, do_nothing, NULL);
        return err;
    }
    cake__merging_start(&server->merging);
    cake__proxies_start(server);
    cake__sentinel_start(server);
    if (server->protection.idle_timeout_s != 0)
        cake__protection_review(server);
    cake__store_lend(server->store);
    return 0;
}

static int start_private(cake_node_t *node, void *arg)
{
    cake__resp_server_t *server = arg;
    (void)node;
    const int err = cake__merging_attach(&server->merging);
    if (err != 0) {
        cake__merging_detach(&server->merging);
        return err;
    }
    cake__merging_start(&server->merging);
    cake__store_lend(server->store);
    return 0;
}

static int open_tls(cake_env_t *env, const char *cert_file, const char *key_file, cake_tls_t **out)
{
    if (cert_file == NULL && key_file == NULL)
        return 0;
    if (cert_file == NULL || key_file == NULL || env->ops->version < 6 || env->ops->tls_open_public == NULL)
        return CAKE_EINVAL;
    return env->ops->tls_open_public(env, cert_file, key_file, out);
}

static int take_options(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    server->max_clients = options->max_clients != 0 ? options->max_clients : 10000;
    server->is_private = options->is_private;
    atomic_store(&server->context.held_dbs, options->held_dbs);
    server->context.users = cake_users_retain(options->users);
    server->context.usage = options->usage;
    if (options->max_string_bytes > server->store->options.max_value_bytes)
        server->context.max_string_bytes = options->max_string_bytes;
    server->context.script_timeout_ms = options->script_timeout_ms != 0 ? (int64_t)options->script_timeout_ms : 5000;
    server->configured_limits =
        (cake__port_limits_t){options->max_string_bytes, (uint64_t)server->context.script_timeout_ms};
    if (cake__protection_init(server, options) != 0 || (options->is_private && options->consistent_dbs != 0) ||
        cake__listeners_init(&server->listeners, server->store->env, options) != 0 ||
        options->max_string_bytes > CAKE_REDIS_STRING_MAX ||
        options->script_timeout_ms > CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS ||
        (options->events != NULL && !cake__events_read(cake__slice_str(options->events), &server->context.events)))
        return CAKE_EINVAL;
    int err = cake__databases_init(server, options);
    if (err == 0)
        err = cake__cluster_map_init(server, options);
    return err != 0 ? err : open_tls(server->store->env, options->cert_file, options->key_file, &server->tls);
}

static int take_extras(cake__resp_server_t *server, const cake_redis_options_t *options,
                       const cake__redis_extras_t *extras)
{
    server->shut_down = extras->shut_down;
    server->acl_load.request = extras->load_acl;
    server->awaits_admission = extras->awaits_admission;
    int err = cake__listeners_add(&server->listeners, options, extras);
    if (err == 0)
        err = cake__sentinel_init(server, extras);
    if (err == 0)
        err = cake__users_init(server, extras);
    return err != 0 ? err : cake__settings_init(server, extras);
}

/* Returns a server that has no databases and does not listen, or NULL if there is no memory. */
static cake__resp_server_t *new_server(cake_store_t *store)
{
    cake__resp_server_t *server = cake__calloc(store->alloc, 1, sizeof *server);
    if (server == NULL)
        return NULL;
    const int err = cake__resp_context_init(&server->context, store, cake__server_commands);
    server->context.host = &cake__server_host;
    server->store = store;
    server->alloc = store->alloc;
    server->pause_timer = CAKE_TIMER_INIT(cake__pause_end, server);
    cake__merging_init(&server->merging, &server->context);
    cake__list_init(&server->waiting_proxies);
    cake__relay_init(server);
    cake__redirects_init(server);
    cake__buf_init(&server->accepted_queries, server->alloc);
    /* A random start keeps an ID from before a restart from naming a new client. Half of the range is left to grow. */
    server->last_id = cake__draw_u64(store->env) >> (64 - (CAKE__CLIENT_SEQUENCE_BITS - 1));
    if (err == 0)
        return server;
    free_server(server);
    return NULL;
}

typedef struct {
    cake__resp_server_t *server;
    bool is_added; /* The node now frees the server, and may have done so already. */
} opening_t;

static const cake_extension_t *extension_of(const cake__resp_server_t *server)
{
    static const cake_extension_t public_port = {CAKE__RESP_EXTENSION, start, stop};
    static const cake_extension_t private_port = {CAKE__PRIVATE_PORT, start_private, stop_private};
    return server->is_private ? &private_port : &public_port;
}

static int open_on_loop(void *arg)
{
    opening_t *opening = arg;
    cake_node_t *node = opening->server->store->node;
    const cake_extension_t *extension = extension_of(opening->server);
    int err = cake_node_add_extension(node, extension, opening->server);
    opening->is_added = err == 0;
    if (err == 0 && opening->server->strong.registers != NULL)
        cake__node_extension_use(node, extension->name, CAKE__REGISTERS);
    if (err == 0 && opening->server->consistent.groups != NULL)
        cake__node_extension_use(node, extension->name, CAKE__GROUPS);
    if (err == 0)
        cake__redis_follow_limits(node);
    return err != 0 ? err : cake__merging_start_evictor(&opening->server->merging);
}

int cake_redis_open(cake_store_t *store, const cake_redis_options_t *options, cake_redis_t **redis)
{
    return cake__redis_open_with(store, options, &(cake__redis_extras_t){0}, redis);
}

int cake__redis_open_with(cake_store_t *store, const cake_redis_options_t *given, const cake__redis_extras_t *extras,
                          cake_redis_t **redis)
{
    cake_redis_options_t options = {0};
    if (store == NULL || given == NULL || redis == NULL)
        return CAKE_EINVAL;
    *redis = NULL;
    int err = cake__options_copy(&options, sizeof options, given);
    if (err == 0)
        err = cake__store_enter(store);
    if (err != 0)
        return err;
    opening_t opening = {.server = new_server(store)};
    err = opening.server == NULL ? CAKE_ENOMEM : take_options(opening.server, &options);
    if (err == 0)
        err = take_extras(opening.server, &options, extras);
    if (err == 0)
        err = cake__run_on_loop(store->env, open_on_loop, &opening);
    if (err == 0)
        *redis = (cake_redis_t *)opening.server;
    else if (opening.is_added)
        (void)cake_node_remove_extension(store->node, options.is_private ? CAKE__PRIVATE_PORT : CAKE__RESP_EXTENSION);
    else if (opening.server != NULL)
        free_server(opening.server);
    cake__store_leave(store);
    return err;
}

/* ---- While the port is open -------------------------------------------------------------------------------------- */

typedef struct {
    cake__resp_server_t *server;
    cake_users_t *users;
    cake_tls_t *tls;
} renewal_t;

/* Swaps the users or the certificate, and leaves the old ones in the argument for the caller to release. */
static int renew(void *arg)
{
    renewal_t *renewal = arg;
    cake__resp_server_t *server = renewal->server;
    const renewal_t old = {server, server->next_users, server->tls};
    if (renewal->tls != NULL && server->tls == NULL)
        return CAKE_EINVAL;
    if (renewal->tls != NULL) {
        server->tls = renewal->tls;
        renewal->tls = old.tls;
    } else {
        server->next_users = renewal->users;
        renewal->users = old.users;
        cake__step_request(&server->merging);
    }
    return 0;
}

int cake_redis_set_users(cake_redis_t *redis, cake_users_t *users)
{
    if (redis == NULL || users == NULL)
        return CAKE_EINVAL;
    renewal_t renewal = {(cake__resp_server_t *)redis, cake_users_retain(users), NULL};
    int err = cake__store_run(renewal.server->store, renew, &renewal);
    cake_users_release(renewal.users);
    return err;
}

int cake_redis_reload_tls(cake_redis_t *redis, const char *cert_file, const char *key_file)
{
    if (redis == NULL || cert_file == NULL)
        return CAKE_EINVAL;
    renewal_t renewal = {(cake__resp_server_t *)redis, NULL, NULL};
    cake_store_t *store = renewal.server->store;
    int err = open_tls(store->env, cert_file, key_file, &renewal.tls);
    if (err != 0)
        return err;
    err = cake__store_run(store, renew, &renewal);
    store->env->ops->tls_close(renewal.tls);
    return err;
}

static int admit_clients(void *arg)
{
    cake__resp_server_t *server = arg;
    server->awaits_admission = false;
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        if (client->connection.stream != NULL)
            cake__client_resume(client);
    }
    return 0;
}

int cake__redis_admit_clients(cake_redis_t *redis)
{
    return cake__store_run(((cake__resp_server_t *)redis)->store, admit_clients, redis);
}

void cake_redis_addr(const cake_redis_t *redis, cake_addr_t *out)
{
    *out = ((const cake__resp_server_t *)redis)->context.addr;
}

void cake_redis_cluster_addr(const cake_redis_t *redis, cake_addr_t *out)
{
    *out = ((const cake__resp_server_t *)redis)->listeners.cluster_addr;
}

int cake_redis_close(cake_redis_t *redis)
{
    const cake__resp_server_t *server = (cake__resp_server_t *)redis;
    return redis == NULL ? 0 : cake_node_remove_extension(server->store->node, extension_of(server)->name);
}
