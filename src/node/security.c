/* security.c: the cluster keys and TLS, which keep strangers out.
 *
 *      cluster keys --seal.c--> gossip
 *            '--(unless there are certificates)--> TLS context --> RPC
 *
 * The server and all channels share one TLS context, so a change of keys or certificates replaces it for all at once.
 * Invariant: node->tls is that context, or NULL. It is replaced on the loop thread only. */
#include "node/node.h"
#include "node/start.h"

static bool has_tls(const cake_env_t *env)
{
    return env->ops->version >= 2 && env->ops->tls_open != NULL;
}

/* Peers are offered the first key. The others, which are being introduced or given up, are accepted from them. */
static int tls_of_keys(cake_env_t *env, const cake__node_keys_t *keys, cake_tls_t **out)
{
    cake_slice_t others[CAKE_CLUSTER_KEYS_MAX];
    cake_tls_config_t config = {.cluster_key = keys->keys[0],
                                .cluster_key_len = CAKE_CLUSTER_KEY_LEN,
                                .other_keys = others,
                                .other_key_count = keys->count - 1};
    CAKE_ASSERT(keys->count > 0 && keys->count - 1 <= CAKE_TLS_OTHER_KEYS_MAX);
    for (size_t i = 1; i < keys->count; i++)
        others[i - 1] = cake__slice(keys->keys[i], CAKE_CLUSTER_KEY_LEN);
    return env->ops->tls_open(env, &config, out);
}

static bool keep_path(cake_node_t *node, const char *path, char **out)
{
    return path == NULL || (*out = cake__strdup(node->alloc, path)) != NULL;
}

/* The environment logs why it cannot use a file. No message may show a key. */
static int open_own_tls(cake_node_t *node, const cake_tls_config_t *tls)
{
    const int err = has_tls(node->env) ? node->env->ops->tls_open(node->env, tls, &node->tls) : CAKE_EUNAVAILABLE;
    const char *why =
        err == CAKE_EINVAL ? "set either all three files, or only keys of at least 16 bytes" : cake_strerror(err);
    if (err != 0 && tls->cluster_key != NULL)
        return CAKE__REFUSE(node->log, err, "cannot use tls with cluster_key_len %zu and other_key_count %zu: %s",
                            tls->cluster_key_len, tls->other_key_count, why);
    if (err != 0)
        return CAKE__REFUSE(node->log, err, "cannot use tls with cert_file %s, key_file %s and ca_file %s: %s",
                            cake__shown(tls->cert_file), cake__shown(tls->key_file), cake__shown(tls->ca_file), why);
    return 0;
}

int cake__security_start(cake_node_t *node, const cake_node_config_t *config)
{
    int err = cake__node_keys_copy(&node->keys, config->cluster_keys, config->cluster_key_count);
    if (err != 0)
        return CAKE__REFUSE(node->log, err,
                            "cluster_keys must be an array of up to %u keys, and cluster_key_count is %zu",
                            CAKE_CLUSTER_KEYS_MAX, config->cluster_key_count);
    node->is_sealed = node->keys.count > 0;
    node->has_own_tls = config->tls != NULL;
    if (node->has_own_tls && !(keep_path(node, config->tls->cert_file, &node->cert_file) &&
                               keep_path(node, config->tls->ca_file, &node->ca_file)))
        return CAKE_ENOMEM;
    if (node->has_own_tls)
        return open_own_tls(node, config->tls);
    node->is_tls_by_keys = node->is_sealed && has_tls(node->env);
    return node->is_tls_by_keys ? tls_of_keys(node->env, &node->keys, &node->tls) : 0;
}

void cake__security_free(cake_node_t *node)
{
    if (node->tls != NULL)
        node->env->ops->tls_close(node->tls);
    node->tls = NULL;
    cake__free(node->alloc, node->cert_file);
    cake__free(node->alloc, node->ca_file);
    node->cert_file = node->ca_file = NULL;
    cake__node_keys_wipe(&node->keys);
}

/* ---- while it runs ----------------------------------------------------------------------------------------------- */

typedef struct {
    cake_node_t *node;
    const cake__node_keys_t *keys; /* NULL: no change */
    cake_tls_t *tls;               /* NULL: no change */
} exchange_t;

static int exchange(void *arg)
{
    exchange_t *request = arg;
    cake_node_t *node = request->node;
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    if (request->keys != NULL)
        (void)cake__node_keys_copy(&node->keys, request->keys->keys, request->keys->count);
    if (request->tls == NULL)
        return 0;
    cake_tls_t *before = node->tls;
    node->tls = request->tls;
    cake__rpc_server_lend_tls(node->server, node->tls);
    cake__channels_lend_tls(node);
    node->env->ops->tls_close(before); /* open connections go on with it */
    return 0;
}

static int exchange_or_undo(exchange_t *request)
{
    cake_env_t *env = request->node->env;
    int err = cake__run_on_loop(env, exchange, request);
    if (err != 0 && request->tls != NULL)
        env->ops->tls_close(request->tls);
    return err;
}

int cake_node_reload_keys(cake_node_t *node, const uint8_t (*keys)[CAKE_CLUSTER_KEY_LEN], size_t count)
{
    int err = keys == NULL || count == 0 ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    cake__node_keys_t ring = {.env = node->env};
    exchange_t request = {.node = node, .keys = &ring};
    err = node->is_sealed ? cake__node_keys_copy(&ring, keys, count) : CAKE_EINVAL;
    if (err == 0 && node->is_tls_by_keys)
        err = tls_of_keys(node->env, &ring, &request.tls);
    if (err == 0)
        err = exchange_or_undo(&request);
    cake__node_keys_wipe(&ring);
    cake__node_release(node);
    return err;
}

int cake_node_reload_tls(cake_node_t *node, const cake_tls_config_t *tls)
{
    exchange_t request = {.node = node};
    int err = tls == NULL ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    err = node->has_own_tls ? node->env->ops->tls_open(node->env, tls, &request.tls) : CAKE_EINVAL;
    if (err == 0)
        err = exchange_or_undo(&request);
    cake__node_release(node);
    return err;
}
