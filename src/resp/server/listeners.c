#include "resp/server/listeners.h"

#include "env/env.h"
#include "node/node.h"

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

static int init_tcp(const cake_redis_options_t *options, const char *text, cake_addr_t *out)
{
    if (cake_addr_parse(text, out) != 0)
        return CAKE_EINVAL;
    return options->users != NULL || options->trusts_network || cake__addr_is_loopback(out) ? 0 : CAKE_EINVAL;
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

static int start_threads(const cake__listeners_t *listeners, cake_env_t *env, cake_listener_t *listener)
{
    if (listeners->io_threads == 0 || env->ops->version < 7 || env->ops->listener_offload == NULL)
        return 0;
    return env->ops->listener_offload(listener, listeners->io_threads);
}

static int open_tcp(const cake__listeners_t *listeners, cake_env_t *env, cake_addr_t *addr, cake_accept_fn accept,
                    void *arg, cake_listener_t **out)
{
    if (addr->family == 0)
        return 0;
    const int err = env->ops->listen(env, addr, accept, arg, out);
    if (err != 0)
        return err;
    env->ops->listener_addr(*out, addr);
    return start_threads(listeners, env, *out);
}

int cake__listeners_open(cake__listeners_t *listeners, cake_env_t *env, cake_accept_fn accept,
                         cake_accept_fn accept_cluster, void *arg)
{
    int err = open_tcp(listeners, env, &listeners->addr, accept, arg, &listeners->tcp);
    if (err == 0)
        err = open_tcp(listeners, env, &listeners->cluster_addr, accept_cluster, arg, &listeners->cluster);
    if (err != 0 || listeners->socket_path[0] == '\0')
        return err;
    err = env->ops->listen_unix(env, listeners->socket_path, listeners->socket_mode, listeners->tcp, accept, arg,
                                &listeners->socket);
    return err != 0 || listeners->tcp != NULL ? err : start_threads(listeners, env, listeners->socket);
}

unsigned cake__listeners_close(cake__listeners_t *listeners, cake_env_t *env, cake_event_fn closed, void *arg)
{
    cake_listener_t *const all[] = {listeners->tcp, listeners->socket, listeners->cluster};
    unsigned count = 0;
    listeners->tcp = listeners->socket = listeners->cluster = NULL;
    for (size_t i = 0; i < CAKE_COUNT_OF(all); i++) {
        if (all[i] == NULL)
            continue;
        env->ops->listener_close(all[i], closed, arg);
        count++;
    }
    return count;
}
