/* node_settings.h has the cluster's settings as one node has applied them. The main thread applies them
 * (server/serve_cluster.c), and the routes describe and change them (admin/settings.h). */
#ifndef DATACAKE_APP_SERVER_OPTIONS_NODE_SETTINGS_H
#define DATACAKE_APP_SERVER_OPTIONS_NODE_SETTINGS_H

#include <pthread.h>

#include <datacake/redis.h>

#include "cluster/for_server.h"
#include "server/options/passwords.h"
#include "server/options/setting_table.h"

/* A node with a requirepass publishes this name from its start on, long before it serves the settings. */
#define HAS_PASSWORD_PUBLISHED "datacake.has-password"
/* This stored value is the UUID of the cluster that has stored backup-to. */
#define BACKUP_OWNER "backup-owner"

/* This struct is one revision of the stored values. It owns the object. */
typedef struct stored_settings {
    uint64_t revision;
    json_t *values;
} stored_settings_t;

typedef struct node_settings {
    const args_t *flags;     /* The node was given these flags. */
    const credential_t *own; /* The credential belongs to the node's requirepass, and is NULL without one. */
    bool has_fixed_password; /* The user "default" of the node's ACL rules ignores the ring. */
    bool has_derived_key;    /* The ring provides the cluster keys. */
    cake__cluster_settings_t *replica;
    /* Returns whether the node could honor the values after a change of one setting. A preview assumes that the keys
     * of a database will have been converted. Any thread may call the function. */
    bool (*check)(void *arg, const cluster_setting_t *setting, const json_t *values, bool is_preview,
                  char why[ARGS_MESSAGE_MAX]);
    void *arg;

    pthread_mutex_t lock; /* The main thread changes the remaining members while it holds the lock. */
    stored_settings_t applied;
    password_ring_t ring;
    char problem[ARGS_MESSAGE_MAX]; /* Unless this text is empty, it says which value the node cannot honor. */
} node_settings_t;

/* This is a cake__settings_copy_fn that replaces a stored_settings_t. Returns 0, or CAKE_EPARSE for an invalid body. */
int stored_settings_decode(cake__settings_copy_t copy, void *stored);

/* Copies the node's ring, and returns the revision that the node has applied. */
uint64_t node_settings_read_ring(node_settings_t *settings, password_ring_t *ring);

/* Returns a reference to the value that the node has applied, or NULL if the cluster stores none. */
json_t *node_settings_find_stored(node_settings_t *settings, const char *name);

/* Returns the settings that apply to this node, or NULL if the process is out of memory. `redis` may be NULL.
 *
 *   {"settings": [{"name": "backup-keep", "value": "30", "source": "cluster", "configured": "7"}, ...],
 *    "problem": "..."}
 *
 * The source is "cluster", "flag" or "default". A setting has "configured" if a stored value overrides another value of
 * this node. Passwords are never shown. */
json_t *node_settings_describe(node_settings_t *settings, cake_redis_t *redis);

#endif
