/* Opening and closing. */
#include "resp/server.h"

#include "resp/clients/caller.h"
#include "resp/clients/session.h"
#include "resp/clients/tracking.h"
#include "resp/commands/registry.h"
#include "resp/scripts/script.h"
#include "types/engine/reclaimer.h"

#define NAME "datacake.redis"

/* ---- closing ------------------------------------------------------------------------------------------------------*/

void cake__server_free(cake__resp_server_t *server)
{
    cake__consistent_free(server);
    for (size_t i = 0; i < CAKE_COUNT_OF(server->dbs); i++) {
        if (server->dbs[i].is_there)
            cake__db_free(&server->dbs[i].keys);
    }
    if (server->tls != NULL)
        server->store->env->ops->tls_close(server->tls);
    cake_users_release(server->users);
    cake_users_release(server->next_users);
    cake__levels_free(server);
    cake__relay_free(server);
    cake__slow_keep(server, 0);
    cake__cursors_free(&server->runtime.cursors);
    cake__txn_free(&server->txn);
    cake__txn_free(&server->overtaking_txn);
    cake__map_free(&server->step.written_keys);
    cake__isolation_free(&server->isolation, server->alloc);
    if (server->c_locale != (locale_t)0)
        freelocale(server->c_locale);
    cake__interests_free(&server->interests);
    cake__map_free(&server->by_id);
    cake__buf_free(&server->news.changes);
    cake__buf_free(&server->news.modified);
    cake__buf_free(&server->messages);
    cake__buf_free(&server->strong.prefixes);
    cake__scripts_free(server->scripts);
    cake__free(server->alloc, server);
}

static void on_script_thread_closed(void *arg)
{
    cake__resp_server_t *server = arg;
    server->step.script_thread = NULL;
    server->step.is_running = false;
    cake__server_check_ended(server);
}

void cake__server_check_ended(cake__resp_server_t *server)
{
    cake_event_fn ended = server->ended;
    void *arg = server->ended_arg;
    cake_env_t *env = server->store->env;
    if (ended == NULL || server->listener != NULL || server->step.is_wanted || server->step.is_running ||
        !cake__list_is_empty(&server->clients) || server->levels.holds > 0 || server->relay.calls > 0 ||
        server->relay.is_serving || server->evictor != NULL || server->strong.calls > 0 ||
        server->isolation.wanted_dbs != 0 || server->consistent.executor.is_busy)
        return;
    if (server->step.script_thread != NULL) {
        server->step.is_running = true;
        env->ops->lane_close(server->step.script_thread, on_script_thread_closed, server);
        return;
    }
    env->ops->defer_cancel(env, &server->relay.flush);
    env->ops->timer_cancel(env, &server->pause_timer);
    env->ops->timer_cancel(env, &server->protection.login_timer);
    env->ops->timer_cancel(env, &server->housekeeping.timer);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        cake_watch_stop(server->dbs[i].watch);
    cake__store_take_back(server->store);
    cake__server_free(server);
    ended(arg);
}

static void on_listener_closed(void *arg)
{
    cake__resp_server_t *server = arg;
    server->listener = NULL;
    cake__server_check_ended(server);
}

static void on_evictor_ended(void *arg)
{
    cake__resp_server_t *server = arg;
    server->evictor = NULL;
    cake__server_check_ended(server);
}

static void stop(cake_node_t *node, void *arg, cake_event_fn ended, void *ended_arg)
{
    cake__resp_server_t *server = arg;
    (void)node;
    server->ended = ended;
    server->ended_arg = ended_arg;
    server->store->env->ops->listener_close(server->listener, on_listener_closed, server);
    CAKE_LIST_FOR_EACH(link, &server->clients)
    cake__client_close(CAKE_CONTAINER_OF(link, cake__resp_client_t, link));
    cake__sentinel_stop(server);
    cake__modes_stop(server);
    cake__consistent_stop(server);
    if (server->evictor != NULL)
        cake__evictor_stop(server->evictor, on_evictor_ended, server);
    cake__relay_stop(server);
}

/* ---- opening ------------------------------------------------------------------------------------------------------*/

static void do_nothing(void *arg)
{
    (void)arg;
}

static int start(cake_node_t *node, void *arg)
{
    cake__resp_server_t *server = arg;
    cake_env_t *env = server->store->env;
    (void)node;
    int err = env->ops->listen(env, &server->addr, cake__client_accept, server, &server->listener);
    if (err != 0)
        return err;
    if (server->io_threads > 0 && env->ops->version >= 7 && env->ops->listener_offload != NULL)
        err = env->ops->listener_offload(server->listener, server->io_threads);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX && err == 0; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        if (db->is_consistent)
            continue;
        if (db->is_there && !db->is_strong)
            err = cake__reclaimer_attach(&db->keys, true);
        if (db->is_there && err == 0)
            err = cake_store_watch(server->store, db->keys.keyspace, cake__news_note, db, &db->watch);
    }
    if (err == 0)
        err = cake__consistent_start(server);
    if (err == 0)
        err = cake__modes_start(server);
    if (err == 0)
        err = cake__relay_start(server);
    if (err != 0) {
        cake__modes_stop(server);
        cake__consistent_stop(server);
        for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
            cake_watch_stop(server->dbs[i].watch);
            if (server->dbs[i].keys.reclaimer != NULL)
                cake__reclaimer_detach(&server->dbs[i].keys);
        }
        env->ops->listener_close(server->listener, do_nothing, NULL);
        return err;
    }
    env->ops->listener_addr(server->listener, &server->addr);
    cake__levels_start(server);
    cake__housekeeping_start(server);
    cake__sentinel_start(server);
    cake__store_lend(server->store);
    return 0;
}

static int start_evictor(cake__resp_server_t *server)
{
    cake__db_t *caches[CAKE_REDIS_DBS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        if (server->dbs[i].is_cache)
            caches[count++] = &server->dbs[i].keys;
    }
    return cake__evictor_start(server->store, caches, count, &server->evictor);
}

void cake__server_add_db(cake__resp_server_t *server, const cake_redis_db_t *from)
{
    cake__resp_db_t *db = &server->dbs[from->number];
    cake__db_init(&db->keys, server->store, from->keyspace, server->txn.run);
    db->server = server;
    db->is_there = true;
    db->is_cache = from->is_cache;
    db->capabilities.allows_atomic = from->is_cache;
    db->is_strong = from->is_strong;
    db->level = from->level;
}

static int take_dbs(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    for (size_t i = 0; i < options->db_count; i++) {
        const cake_redis_db_t *from = &options->dbs[i];
        bool is_known = from->number < CAKE_REDIS_DBS_MAX && from->keyspace != NULL &&
                        cake__is_name(cake__slice_str(from->keyspace), CAKE_KEYSPACE_NAME_MAX) &&
                        cake_consistency_name(from->level) != NULL &&
                        (!from->is_strong || (!from->is_cache && from->level == CAKE_NONE));
        for (size_t k = 0; k < i && is_known; k++)
            is_known = strcmp(options->dbs[k].keyspace, from->keyspace) != 0;
        if (!is_known || server->dbs[from->number].is_there)
            return CAKE_EINVAL;
        cake__server_add_db(server, from);
    }
    cake__server_add_db(server, &(cake_redis_db_t){.number = CAKE__FUNCTIONS_DB, .keyspace = CAKE_FUNCTIONS_KEYSPACE});
    return server->dbs[0].is_there ? 0 : CAKE_EINVAL;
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
    const char *addr = options->listen_addr != NULL ? options->listen_addr : "127.0.0.1:6379";
    server->max_clients = options->max_clients != 0 ? options->max_clients : 10000;
    server->users = cake_users_retain(options->users);
    server->usage = options->usage;
    server->io_threads = options->io_threads;
    server->script_timeout_ms = options->script_timeout_ms != 0 ? (int64_t)options->script_timeout_ms : 5000;
    cake__protection_init(server, options->client_memory_bytes);
    if (cake_addr_parse(addr, &server->addr) != 0 || options->script_timeout_ms > CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS ||
        options->io_threads > CAKE_REDIS_IO_THREADS_MAX ||
        (options->users == NULL && !options->trusts_network && !cake__addr_is_loopback(&server->addr)) ||
        (options->events != NULL && !cake__events_read(cake__slice_str(options->events), &server->events)))
        return CAKE_EINVAL;
    int err = take_dbs(server, options);
    if (err == 0)
        err = cake__strong_init(&server->strong, options);
    if (err == 0)
        err = cake__consistent_init(server, options);
    return err != 0 ? err : open_tls(server->store->env, options->cert_file, options->key_file, &server->tls);
}

cake__resp_server_t *cake__server_new(cake_store_t *store)
{
    cake__resp_server_t *server = cake__calloc(store->alloc, 1, sizeof *server);
    if (server == NULL)
        return NULL;
    server->store = store;
    server->alloc = store->alloc;
    server->runtime.started_ms = cake__wall_ms(store->env);
    server->cached_max = CAKE__CACHED_MAX;
    server->pause_timer = CAKE_TIMER_INIT(cake__pause_end, server);
    cake__list_t *const lists[] = {&server->clients, &server->ready, &server->woken, &server->paused, &server->gone};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    cake__map_init(&server->by_id, store->alloc);
    cake__buf_init(&server->messages, store->alloc);
    cake__buf_init(&server->strong.prefixes, store->alloc);
    cake__command_table_init(&server->runtime.table);
    cake__command_table_add(&server->runtime.table, cake__data_commands);
    cake__command_table_add(&server->runtime.table, cake__server_commands);
    cake__cursors_init(&server->runtime.cursors, store->alloc);
    cake__interests_init(&server->interests, store->alloc);
    cake__news_init(&server->news, store->alloc);
    cake__statistics_init(&server->statistics);
    cake__txn_init(&server->txn, store);
    cake__random_init(&server->runtime.list_tags, server->txn.run);
    cake__txn_init_reader(&server->overtaking_txn, store);
    cake__relay_init(server);
    cake__step_init(server);
    cake__isolation_init(&server->isolation, store->alloc);
    server->c_locale = newlocale(LC_ALL_MASK, "C", (locale_t)0);
    if (server->c_locale != (locale_t)0)
        return server;
    cake__server_free(server);
    return NULL;
}

typedef struct {
    cake__resp_server_t *server;
    bool is_added; /* then the node frees it, and may have done so already */
} opening_t;

static int open_on_loop(void *arg)
{
    static const cake_extension_t extension = {NAME, start, stop};
    opening_t *opening = arg;
    int err = cake_node_add_extension(opening->server->store->node, &extension, opening->server);
    opening->is_added = err == 0;
    return err != 0 ? err : start_evictor(opening->server);
}

int cake_redis_open(cake_store_t *store, const cake_redis_options_t *given, cake_redis_t **redis)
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
    opening_t opening = {.server = cake__server_new(store)};
    err = opening.server == NULL ? CAKE_ENOMEM : take_options(opening.server, &options);
    if (err == 0)
        err = cake__run_on_loop(store->env, open_on_loop, &opening);
    if (err == 0)
        *redis = (cake_redis_t *)opening.server;
    else if (opening.is_added)
        (void)cake_node_remove_extension(store->node, NAME);
    else if (opening.server != NULL)
        cake__server_free(opening.server);
    cake__store_leave(store);
    return err;
}

/* ---- while it runs ------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__resp_server_t *server;
    cake_users_t *users;
    cake_tls_t *tls;
} renewal_t;

/* Leaves in it what is to be released. */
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
        cake__step_want(server);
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

void cake_redis_addr(const cake_redis_t *redis, cake_addr_t *out)
{
    *out = ((const cake__resp_server_t *)redis)->addr;
}

int cake_redis_close(cake_redis_t *redis)
{
    return redis == NULL ? 0 : cake_node_remove_extension(((cake__resp_server_t *)redis)->store->node, NAME);
}
