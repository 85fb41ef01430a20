/* for_server.h lets the server keep its settings in the cluster. The settings are a replicated configuration
 * (config_replica.h) whose *body* only the server and instances interpret. They also store the local copy themselves,
 * because the server needs the settings before it opens any data.
 *
 * All functions block, and any thread except the event loop thread may call them. */
#ifndef CAKE_CLUSTER_FOR_SERVER_H
#define CAKE_CLUSTER_FOR_SERVER_H

#include <datacake/store.h>

#define CAKE__CLUSTER_SETTINGS_MAX      (64u << 10) /* The limit applies to the body. */
#define CAKE__CLUSTER_SETTINGS_WHY_TEXT 200u
#define CAKE__SETTINGS_REASON_TEXT      600u /* A server's reason for refusing a change has this size. */
/* A server changes settings for other nodes through this service (settings_request.h). From its start on, it also
 * publishes this name, with one byte that is 1 if the server has a Redis port. */
#define CAKE__SETTINGS_SERVER "datacake.config"
/* An instance has an extension with this name, whose argument begins with a cake__port_limits_t. */
#define CAKE__SETTINGS_FOLLOWER "datacake.settings"

/* The cluster stores these limits of the Redis port. A member is 0 if the cluster stores no value. */
typedef struct cake__port_limits {
    uint64_t max_string_bytes, script_timeout_ms;
} cake__port_limits_t;

typedef struct cake__cluster_settings cake__cluster_settings_t;

/* The revision 0 means that nothing has ever been stored. Its body is empty. */
typedef struct cake__settings_copy {
    uint64_t revision;
    cake_slice_t body;
} cake__settings_copy_t;

/* The body is valid only during the call. The result of this function becomes the result of its caller. */
typedef int (*cake__settings_copy_fn)(cake__settings_copy_t copy, void *arg);

/* Requests the settings of the node at the end of a channel, for a node that has not started yet. Unless `uuid` is
 * NULL, the call fails if that node belongs to a cluster with another UUID. No other call may use the channel. */
int cake__cluster_settings_fetch(cake_channel_t *channel, const char *uuid, cake__settings_copy_fn fn, void *arg);

/* Reads the settings from the backend of a voter's registers, which no node has opened. Returns the result of fn,
 * CAKE_ENOTFOUND, CAKE_EUNAVAILABLE if the node was no voter, or an error of the backend. */
int cake__cluster_settings_read_stored(cake_storage_t *registers, cake__settings_copy_fn fn, void *arg);

/* Starts to follow the cluster. `changed` runs on the event loop thread whenever the node has a newer copy. */
CAKE_API int cake__cluster_settings_open(cake_store_t *store, cake__settings_copy_t stored, cake_event_fn changed,
                                         void *arg, cake__cluster_settings_t **out);
/* Passes this node's newest copy to fn, which runs on the event loop thread. */
CAKE_API int cake__cluster_settings_read(cake__cluster_settings_t *settings, cake__settings_copy_fn fn, void *arg);
/* Reports that this node has stored and applied the revision. */
CAKE_API int cake__cluster_settings_confirm(cake__cluster_settings_t *settings, uint64_t revision);

/* Replaces the body, if next.revision is still the newest revision, and waits until every live node has confirmed the
 * result. After an error, `why` has the reason. Returns 0 or one of these errors:
 *
 * - CAKE_EUNCERTAIN: The change may have been committed, or it is committed and a node has not confirmed it.
 * - CAKE_ECONFLICT: There is a newer revision, and this node has it now.
 * - CAKE_EVERSION: A node runs a version that would ignore the settings.
 * - Any other error: Nothing has changed. */
CAKE_API int cake__cluster_settings_write(cake__cluster_settings_t *settings, cake__settings_copy_t next,
                                          char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT]);

/* Checks that no node is too old for a write. Returns 0, CAKE_ECLOSED, or CAKE_EVERSION with the reason. */
int cake__cluster_settings_check_versions(cake__cluster_settings_t *settings,
                                          char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT]);

/* A change starts again after CAKE_ECONFLICT, but must not overwrite a concurrent change of the same setting. Returns
 * true, with the reason, if the `current` value is neither the one that the change has `seen` nor the `wanted` one.
 * NULL stands for no value. */
CAKE_API bool cake__setting_is_contested(const char *name, const char *seen, const char *current, const char *wanted,
                                         char why[CAKE__SETTINGS_REASON_TEXT]);

/* Ends the writes and the calls of `changed`. Later calls return CAKE_ECLOSED. The settings may be NULL. */
CAKE_API void cake__cluster_settings_stop(cake__cluster_settings_t *settings);
/* Frees the stopped settings, which may be NULL. Call this function before the store closes. */
CAKE_API void cake__cluster_settings_free(cake__cluster_settings_t *settings);

/* A program or a Redis client sends this request to a server (settings_request.h). */
typedef struct cake__settings_request {
    const char *author; /* The log names this client. */
    const char *name;
    const char *value; /* The value ends with a zero byte, and may contain others. NULL unsets the setting. */
    size_t value_len;
} cake__settings_request_t;

/* Decodes a request. Its strings point into `text`, which has `size` bytes and may hold a password afterward. Returns
 * 0, CAKE_EPARSE, or CAKE_ETOOBIG unless the body is shorter than `size`. Any thread may call this function. */
int cake__settings_read_request(cake_slice_t body, char *text, size_t size, cake__settings_request_t *out);

/* Lets a server set a setting, or unset it if `value` is NULL. Sets *has_server, and does nothing if no server is up.
 * The call ends within a minute, however many servers it tries. After an error, `why` may have the reason. */
CAKE_API int cake__cluster_settings_ask_servers(cake_store_t *store, const char *name, const char *value,
                                                bool *has_server, char why[CAKE__SETTINGS_REASON_TEXT]);

/* These options of the store, the registers and the groups can change while the parts are open. */
typedef struct cake__cluster_options {
    /* The first time applies to voters, and the second to the replicas of groups. The value 0 selects the default. */
    uint64_t replace_after_ms, replace_replicas_after_ms;
    uint64_t max_tombstones;
    uint64_t move_bytes_per_s;
    size_t max_value_bytes;
    bool has_manual_voters;
    cake__port_limits_t port; /* The next two functions ignore this member. */
} cake__cluster_options_t;

CAKE_API int cake__cluster_get_options(cake_node_t *node, cake__cluster_options_t *options);
CAKE_API int cake__cluster_set_options(cake_node_t *node, cake__cluster_options_t options);

/* Ends the preparation of a node whose parts are all open (datadir/start.h). After an error, the node must stop. */
CAKE_API int cake__cluster_admit_peers(cake_node_t *node);

#endif
