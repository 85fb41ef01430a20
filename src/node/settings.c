/* settings.c: a cake_node_config_t that is filled in by names, and owns all that it points to. */
#include "base/base.h"

#include <datacake/node.h>

#define SEEDS_MAX 64u /* that cake_node_start takes */

typedef struct text {
    struct text *next;
    char bytes[];
} text_t;

typedef struct {
    cake_node_config_t config; /* first: programs get its address */
    cake_tls_config_t tls;
    cake_log_t log;
    const char *seeds[SEEDS_MAX];
    uint8_t keys[CAKE_CLUSTER_KEYS_MAX][CAKE_CLUSTER_KEY_LEN];
    text_t *texts;
} settings_t;

cake_node_config_t *cake_node_config_new(void)
{
    settings_t *settings = cake__calloc(&cake__libc_alloc, 1, sizeof *settings);
    if (settings == NULL)
        return NULL;
    settings->config.size = sizeof settings->config;
    return &settings->config;
}

void cake_node_config_free(cake_node_config_t *config)
{
    settings_t *settings = (settings_t *)config;
    if (settings == NULL)
        return;
    for (text_t *text = settings->texts, *next; text != NULL; text = next) {
        next = text->next;
        cake__free(&cake__libc_alloc, text);
    }
    cake__free(&cake__libc_alloc, settings);
}

int cake_node_config_set_number(cake_node_config_t *config, const char *name, uint64_t number)
{
    if (config == NULL || name == NULL)
        return CAKE_EINVAL;
    cake_node_config_t changed = *config;
    uint64_t kept; /* what the member makes of the number */
    if (strcmp(name, "node_id") == 0)
        kept = changed.node_id = (uint16_t)number;
    else if (strcmp(name, "generation") == 0)
        kept = changed.generation = number;
    else if (strcmp(name, "max_drift_ms") == 0)
        kept = changed.max_drift_ms = number;
    else if (strcmp(name, "gossip_over_rpc") == 0)
        kept = changed.gossip_over_rpc = number != 0;
    else if (strcmp(name, "connect_timeout_ms") == 0)
        kept = changed.connect_timeout_ms = number;
    else if (strcmp(name, "worker_lanes") == 0)
        kept = changed.worker_lanes = (uint32_t)number;
    else if (strcmp(name, "max_blocking") == 0)
        kept = changed.max_blocking = (uint32_t)number;
    else if (strcmp(name, "bootstrap_expect") == 0)
        kept = changed.bootstrap_expect = number;
    else
        return CAKE_ENOTFOUND;
    if (kept != number)
        return CAKE_EINVAL;
    *config = changed;
    return 0;
}

static int set_text(settings_t *settings, const char **member, const void *data, size_t len)
{
    if (len > 0 && memchr(data, 0, len) != NULL)
        return CAKE_EINVAL;
    text_t *text = cake__calloc(&cake__libc_alloc, 1, sizeof *text + len + 1);
    if (text == NULL)
        return CAKE_ENOMEM;
    if (len > 0)
        memcpy(text->bytes, data, len);
    text->next = settings->texts;
    settings->texts = text;
    *member = text->bytes;
    return 0;
}

static int add_seed(settings_t *settings, const void *data, size_t len)
{
    cake_node_config_t *config = &settings->config;
    if (config->seed_count == SEEDS_MAX)
        return CAKE_ETOOBIG;
    const int err = set_text(settings, &settings->seeds[config->seed_count], data, len);
    if (err != 0)
        return err;
    config->seeds = settings->seeds;
    config->seed_count++;
    return 0;
}

static int add_key(settings_t *settings, const void *data, size_t len)
{
    cake_node_config_t *config = &settings->config;
    if (len != CAKE_CLUSTER_KEY_LEN)
        return CAKE_EINVAL;
    if (config->cluster_key_count == CAKE_CLUSTER_KEYS_MAX)
        return CAKE_ETOOBIG;
    memcpy(settings->keys[config->cluster_key_count++], data, len);
    config->cluster_keys = (const uint8_t(*)[CAKE_CLUSTER_KEY_LEN])settings->keys;
    return 0;
}

int cake_node_config_set_bytes(cake_node_config_t *config, const char *name, const void *data, size_t len)
{
    settings_t *settings = (settings_t *)config;
    if (config == NULL || name == NULL || (data == NULL && len > 0))
        return CAKE_EINVAL;
    if (strcmp(name, "seed") == 0)
        return add_seed(settings, data, len);
    if (strcmp(name, "cluster_key") == 0)
        return add_key(settings, data, len);
    const struct {
        const char *name, **member;
        bool is_of_tls;
    } texts[] = {{"listen_addr", &config->listen_addr, false},  {"public_addr", &config->public_addr, false},
                 {"cluster_id", &config->cluster_id, false},    {"data_center", &config->data_center, false},
                 {"cert_file", &settings->tls.cert_file, true}, {"key_file", &settings->tls.key_file, true},
                 {"ca_file", &settings->tls.ca_file, true},     {"peer_name", &settings->tls.peer_name, true}};
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        if (strcmp(name, texts[i].name) != 0)
            continue;
        const int err = set_text(settings, texts[i].member, data, len);
        if (err == 0 && texts[i].is_of_tls)
            config->tls = &settings->tls;
        return err;
    }
    return CAKE_ENOTFOUND;
}

int cake_node_config_set_log(cake_node_config_t *config, const cake_log_t *log)
{
    settings_t *settings = (settings_t *)config;
    if (config == NULL)
        return CAKE_EINVAL;
    if (log != NULL)
        settings->log = *log;
    config->log = log == NULL ? NULL : &settings->log;
    return 0;
}
