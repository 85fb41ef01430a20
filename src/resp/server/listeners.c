#include "resp/server/listeners.h"

#include "env/env.h"
#include "node/node.h"

#define LOOP_CLIENTS 4u

static int init_socket(cake__listeners_t *listeners, cake_env_t *env, const cake_redis_options_t *options)
{
    const size_t len = strlen(options->unix_socket);
    if (len == 0 || len > CAKE_UNIX_PATH_MAX || options->unix_socket_mode > 0777 || env->ops->version < 8 ||
        env->ops->listen_unix == NULL)
        return CAKE_EINVAL;
    memcpy(listeners->socket_path, options->unix_socket, len + 1);
    listeners->socket_mode = options->unix_socket_mode;
    return 0;
}

static bool may_listen_on(const cake_redis_options_t *options, const cake_addr_t *addr)
{
    return options->users != NULL || options->trusts_network || cake__addr_is_loopback(addr);
}

static int init_tcp(const cake_redis_options_t *options, const char *text, cake_addr_t *out)
{
    return cake_addr_parse(text, out) == 0 && may_listen_on(options, out) ? 0 : CAKE_EINVAL;
}

int cake__listeners_init(cake__listeners_t *listeners, cake_env_t *env, const cake_redis_options_t *options)
{
    *listeners = (cake__listeners_t){.io_threads = options->io_threads};
    if (options->io_threads > CAKE_REDIS_IO_THREADS_MAX ||
        (options->unix_socket != NULL && init_socket(listeners, env, options) != 0))
        return CAKE_EINVAL;
    if (options->cluster_addr != NULL && init_tcp(options, options->cluster_addr, &listeners->cluster_addr) != 0)
        return CAKE_EINVAL;
    if (options->cluster_addr != NULL && options->listen_addr == NULL)
        return 0;
    if (options->unix_socket != NULL && options->listen_addr == NULL)
        return options->cert_file == NULL ? 0 : CAKE_EINVAL; /* The caller must not believe that TLS is in use. */
    return init_tcp(options, options->listen_addr != NULL ? options->listen_addr : "127.0.0.1:6379", &listeners->addr);
}

int cake__listeners_add(cake__listeners_t *listeners, const cake_redis_options_t *options,
                        const cake__redis_extras_t *extras)
{
    CAKE_ASSERT(extras->more_addr_count <= CAKE__REDIS_MORE_ADDRS_MAX);
    listeners->has_default_threads = extras->has_default_threads;
    for (size_t i = 0; i < extras->more_addr_count; i++) {
        if (extras->more_addrs[i].port == 0 || !may_listen_on(options, &extras->more_addrs[i]))
            return CAKE_EINVAL;
        listeners->more_addrs[listeners->more_count++] = extras->more_addrs[i];
    }
    return 0;
}

/* In an environment of an earlier version, each listener has its own threads. */
static int start_threads(const cake__listeners_t *listeners, cake_env_t *env)
{
    cake_listener_t *open[3 + CAKE__REDIS_MORE_ADDRS_MAX] = {listeners->tcp, listeners->socket, listeners->cluster};
    size_t count = 0;
    int err = 0;
    memcpy((void *)(open + 3), (const void *)listeners->more, sizeof listeners->more);
    for (size_t i = 0; i < CAKE_COUNT_OF(open); i++) {
        if (open[i] != NULL)
            open[count++] = open[i];
    }
    if (listeners->io_threads == 0 || count == 0 || env->ops->version < 7 || env->ops->listener_offload == NULL)
        return 0;
    if (env->ops->version >= 10 && env->ops->listeners_offload != NULL)
        return env->ops->listeners_offload(open, count, listeners->io_threads,
                                           listeners->has_default_threads ? LOOP_CLIENTS : 0);
    for (size_t i = 0; i < count && err == 0; i++)
        err = env->ops->listener_offload(open[i], listeners->io_threads);
    return err;
}

static int open_tcp(cake_env_t *env, cake_addr_t *addr, cake_accept_fn accept, void *arg, cake_listener_t **out)
{
    if (addr->family == 0)
        return 0;
    const int err = env->ops->listen(env, addr, accept, arg, out);
    if (err == 0)
        env->ops->listener_addr(*out, addr);
    return err;
}

static int open_more(cake__listeners_t *listeners, cake_env_t *env, unsigned family, cake_accept_fn accept,
                     cake_accept_fn accept_cluster, void *arg)
{
    int err = 0;
    for (size_t i = 0; i < listeners->more_count && err == 0; i++) {
        const cake_addr_t *addr = &listeners->more_addrs[i];
        if (addr->family == family)
            err = env->ops->listen(env, addr, addr->port == listeners->cluster_addr.port ? accept_cluster : accept, arg,
                                   &listeners->more[i]);
    }
    return err;
}

/* The IPv4 addresses come first, because the wildcard of IPv6 would otherwise occupy the port for IPv4 too. */
int cake__listeners_open(cake__listeners_t *listeners, cake_env_t *env, cake_accept_fn accept,
                         cake_accept_fn accept_cluster, void *arg)
{
    int err = open_more(listeners, env, 4, accept, accept_cluster, arg);
    if (err == 0)
        err = open_tcp(env, &listeners->addr, accept, arg, &listeners->tcp);
    if (err == 0)
        err = open_tcp(env, &listeners->cluster_addr, accept_cluster, arg, &listeners->cluster);
    if (err == 0)
        err = open_more(listeners, env, 6, accept, accept_cluster, arg);
    if (err == 0 && listeners->socket_path[0] != '\0')
        err = env->ops->listen_unix(env, listeners->socket_path, listeners->socket_mode, NULL, accept, arg,
                                    &listeners->socket);
    if (err != 0)
        return err;
    err = start_threads(listeners, env);
    if (err == 0 && listeners->io_threads > 0)
        cake__log(&env->log, CAKE_LOG_INFO, "the Redis port has %u I/O threads", listeners->io_threads);
    if (err == 0 || !listeners->has_default_threads)
        return err;
    cake__log(&env->log, CAKE_LOG_WARN,
              "cannot start %u I/O threads for the Redis port: %s; the event loop serves all clients",
              listeners->io_threads, cake_strerror(err));
    return 0;
}

/* Returns whether the listener was open. */
static bool close_listener(cake_listener_t **listener, cake_env_t *env, cake_event_fn closed, void *arg)
{
    cake_listener_t *open = *listener;
    *listener = NULL;
    if (open != NULL)
        env->ops->listener_close(open, closed, arg);
    return open != NULL;
}

unsigned cake__listeners_close(cake__listeners_t *listeners, cake_env_t *env, cake_event_fn closed, void *arg)
{
    cake_listener_t **const fixed[] = {&listeners->tcp, &listeners->socket, &listeners->cluster};
    unsigned count = 0;
    for (size_t i = 0; i < CAKE_COUNT_OF(fixed); i++)
        count += close_listener(fixed[i], env, closed, arg);
    for (size_t i = 0; i < listeners->more_count; i++)
        count += close_listener(&listeners->more[i], env, closed, arg);
    return count;
}
