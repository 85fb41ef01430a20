/* for_server.h: what the server needs from the Redis port in order to honor a redis.conf. Other programs use only
 * <datacake/redis.h>. */
#ifndef CAKE_RESP_SERVER_FOR_SERVER_H
#define CAKE_RESP_SERVER_FOR_SERVER_H

#include <datacake/redis.h>

#define CAKE__REDIS_MORE_ADDRS_MAX 15u  /* Redis accepts 16 addresses in all. */
#define CAKE__REDIS_SETTINGS_MAX   32u  /* The port has at most this many settings. */
#define CAKE__REDIS_HOST_MAX       256u /* The size of a host name includes the zero byte. */
#define CAKE__REDIS_MESSAGE_MAX    600u
/* CONFIG SET with this name deletes the stored value of the setting that its argument names. */
#define CAKE__REDIS_UNSET "unset-setting"

/* This struct describes a setting of CONFIG GET. */
typedef struct cake__redis_setting {
    const char *name;
    int64_t least, most; /* The value is an integer in this range, unless both members are 0. */
} cake__redis_setting_t;

typedef struct cake__redis_value {
    const cake__redis_setting_t *setting;
    const char *text;
} cake__redis_value_t;

/* This struct defines the configured users of a node (acl/file.h). Without a text, the node has none. */
typedef struct cake__redis_acl {
    const char *text;          /* The text has the format of an ACL file of Redis. */
    const char *denials;       /* Optional. These rules, such as "-keys -flushall", restrict every user. */
    const char *password_rule; /* Optional. These rules give the default user passwords, if that user needs none. */
    bool opens_channels;       /* The users start with all channels, as with acl-pubsub-default allchannels. */
} cake__redis_acl_t;

typedef struct cake__redis_acl_summary {
    bool requires_login;
    /* The text denies the default user some rights, or gives that user other credentials than password_rule. */
    bool limits_default;
    char message[CAKE__REDIS_MESSAGE_MAX]; /* After an error, the message has the reason. */
} cake__redis_acl_summary_t;

/* These options complete cake_redis_options_t. A zeroed struct changes nothing. */
typedef struct cake__redis_extras {
    /* The port also listens on these addresses. Those with the port of cluster_addr serve Cluster clients. */
    cake_addr_t more_addrs[CAKE__REDIS_MORE_ADDRS_MAX];
    size_t more_addr_count;
    /* The port starts with these values, which override the options. A value that the cluster has stored still wins. */
    cake__redis_value_t values[CAKE__REDIS_SETTINGS_MAX];
    size_t value_count;
    cake__redis_acl_t acl;
    /* SENTINEL reports this host and this port in place of those of listen_addr. */
    const char *announced_host;
    uint16_t announced_port;
    /* SHUTDOWN calls this function on the event loop thread. Without the function, the command fails. */
    void (*shut_down)(void);
    /* ACL LOAD calls this optional function on the event loop thread, and waits for cake__redis_end_acl_load. */
    void (*load_acl)(uint64_t number);
    /* If this member is true, the commands of clients wait until cake__redis_admit_clients is called. */
    bool awaits_admission;
    /* The user has not asked for the I/O threads. A few connections then stay on the event loop thread, where a lone
     * client is faster, and the port also opens if the threads cannot start. */
    bool has_default_threads;
} cake__redis_extras_t;

/* Works like cake_redis_open, and copies the extras. Invalid extras cause CAKE_EINVAL. */
int cake__redis_open_with(cake_store_t *store, const cake_redis_options_t *options, const cake__redis_extras_t *extras,
                          cake_redis_t **redis);

/* Ends the wait of awaits_admission. The call blocks, and returns 0 or CAKE_ECLOSED. */
int cake__redis_admit_clients(cake_redis_t *redis);

/* Returns the setting with this name in any case, or NULL unless CONFIG SET can change the setting. */
const cake__redis_setting_t *cake__redis_find_setting(const char *name);
/* Returns why the setting cannot have this value, or NULL. */
const char *cake__redis_check_value(cake__redis_value_t value);

/* This struct describes a setting that the consistent databases can store for the whole cluster. */
typedef struct cake__redis_shared {
    const char *name, *value;
    const char *configured; /* This node was started with this value. */
    bool is_default;        /* That value is the default, which the node's configuration may also have named. */
    bool is_stored;
} cake__redis_shared_t;

/* A function of this type runs on the event loop thread. The strings are valid only during the call. */
typedef void (*cake__redis_shared_fn)(const cake__redis_shared_t *setting, void *arg);
/* Reports those settings as this node last saw them. The call blocks. Returns 0 or CAKE_ECLOSED. */
CAKE_API int cake__redis_list_shared(cake_redis_t *redis, cake__redis_shared_fn fn, void *arg);

/* Updates those settings on a node without a replica. The call blocks, but needs no majority. */
CAKE_API void cake__redis_refresh_shared(cake_redis_t *redis);
/* Stores such a setting, or deletes the stored value if `value` is NULL. The call blocks. Returns 0, CAKE_ENOTFOUND if
 * the port has no consistent database or no such setting, or an error whose reason may be in `why`, which has
 * CAKE__SETTINGS_REASON_TEXT bytes. */
CAKE_API int cake__redis_set_shared(cake_redis_t *redis, const char *name, const char *value, char *why);
/* Returns the Redis port of a node, or NULL. The call blocks. */
CAKE_API cake_redis_t *cake__redis_find(cake_node_t *node);

/* Gives CONFIG the other cluster settings of the server. `pairs` has the name and the value of each setting, with a
 * zero byte after each string. The call blocks. Returns 0, CAKE_ENOMEM or CAKE_ECLOSED. */
int cake__redis_set_cluster_settings(cake_redis_t *redis, cake_slice_t pairs);

/* Gives the databases the modes, levels, keyspaces and strong prefixes of the options, as databases.h describes. The
 * option held_dbs applies to the databases that change, and may also close those of the modes data and cache. The first
 * consistent database also gets the options of that mode.
 *
 * The call blocks. Returns 0, CAKE_EINVAL, CAKE_EBUSY during another change, or CAKE_ECLOSED. After another error, the
 * databases that change reject commands until the call has been repeated. */
int cake__redis_set_modes(cake_redis_t *redis, const cake_redis_options_t *options);

/* Replaces the option sharded_dbs. The call blocks. Returns 0, CAKE_ENOMEM, CAKE_ENOSPC or CAKE_ECLOSED. */
int cake__redis_set_sharded(cake_redis_t *redis, uint32_t sharded_dbs);

typedef struct cake__redis_limits {
    uint64_t max_string_bytes; /* Change max_value_bytes of the store first. */
    uint64_t script_timeout_ms;
    uint64_t lua_time_limit_ms; /* This is the setting of CONFIG SET. The value 0 leaves it unchanged. */
} cake__redis_limits_t;

/* Replaces the options with the same names. The call blocks. Returns 0 or CAKE_ECLOSED. */
int cake__redis_set_limits(cake_redis_t *redis, cake__redis_limits_t limits);

/* Returns the script timeout with which the port was opened. Any thread may call this function. */
CAKE_API uint64_t cake__redis_configured_script_timeout(const cake_redis_t *redis);

/* Gives the port of an instance the limits that the cluster stores, in place of its options. The function runs on the
 * event loop thread, and does nothing if the node has no port or is no instance. */
CAKE_API void cake__redis_follow_limits(cake_node_t *node);

/* Returns how a member serves a database: "consistent", "consistent,sharded", "strong", or "data", which includes the
 * mode cache. Returns NULL if the member does not serve the database. Any thread may call this function. */
const char *cake__redis_published_mode(cake_node_t *node, uint16_t node_id, unsigned db);

/* Checks and describes the users. Returns 0 or CAKE_EPARSE. */
int cake__redis_check_acl(const cake__redis_acl_t *acl, cake__redis_acl_summary_t *summary);
/* Replaces the configured users. A connection closes if its user is gone or rejects its password. The call blocks.
 * Returns 0, CAKE_EPARSE or CAKE_ECLOSED. */
int cake__redis_set_acl(cake_redis_t *redis, const cake__redis_acl_t *acl);
/* Replies to the requests of load_acl up to this number. `problem` is empty if cake__redis_set_acl has succeeded. The
 * call blocks, and returns 0 or CAKE_ECLOSED. */
int cake__redis_end_acl_load(cake_redis_t *redis, uint64_t number, const char *problem);

#endif
