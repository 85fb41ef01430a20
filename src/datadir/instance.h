/* instance.h has the private members of an instance. */
#ifndef CAKE_DATADIR_INSTANCE_H
#define CAKE_DATADIR_INSTANCE_H

#include <datacake/instance.h>

#include "base/lock.h"
#include "cluster/outcome.h"
#include "datadir/datadir.h"
#include "datadir/follower.h"

struct cake__instance;

/* libdatacake-http provides these functions, so that an instance without an endpoint does not link that library. */
struct cake_http_library {
    /* Opens the endpoint of a preparing instance. After an error, the outcome has the message. */
    int (*open)(struct cake__instance *instance, const struct cake_http_options *options, void **endpoint,
                cake_cluster_outcome_t *outcome);
    /* Ends all requests, and frees the endpoint. The node is still running. */
    void (*close)(void *endpoint);
};

/* cake_http_options_t begins with these members. */
typedef struct cake__http_head {
    size_t size;
    const struct cake_http_library *library;
} cake__http_head_t;

typedef struct cake__instance {
    cake_instance_t parts; /* This member is first, so that the program's pointer leads to the struct. */
    bool has_directory;
    cake__datadir_t directory;
    /* The node and the backends use `log`, which passes each line on to the program. It also collects the first errors,
     * because the part that refuses a setting logs the reason, and a failed start returns that reason. */
    cake_log_t log, program_log;
    cake__lock_t errors_lock;
    char errors[CAKE_CLUSTER_MESSAGE_MAX / 2];
    cake_storage_t *custom_store; /* The store owns this result of cake__share_backend. It may be NULL. */
    cake__settings_follower_t follower;
    const struct cake_http_library *http; /* This member is NULL unless the endpoint is open. */
    void *endpoint;
} cake__instance_t;

#endif
