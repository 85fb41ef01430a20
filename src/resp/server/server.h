/* server.h: the Redis port of a node, which owns the clients and the modes.
 *
 *      connection.c ─▶ a turn in a step ─▶ dispatch.c ─▶ the mode of the database ─▶ the command ─▶ connection.c
 *
 *      server.c           opening and closing              host.c         the callbacks of sessions and modes
 *      connection.c       bytes in and out                 batch.h        clients inside the process
 *      dispatch.c         one command                      protection.h   limits on buffers
 *      handshake.c        HELLO, RESET and QUIT            auth.h         AUTH and ACL
 *      client_command.c   CLIENT                           config.c       CONFIG
 *      info.c             INFO                             metrics.c      the counters of the C API
 *      subscribe.c        SUBSCRIBE                        pubsub.h       PUBSUB, for the whole cluster
 *      query.h            requests to other nodes          redirect.h     invalidations for other nodes
 *      relay.h            messages between nodes           sentinel.h     SENTINEL and health
 *      mode_check.h       nodes with other modes           output_limits.h   client-output-buffer-limit
 *      listeners.h        TCP and the Unix socket          sync.c         RDB files for redis-cli --rdb
 *      settings.h         the table of the settings        shutdown.c     SHUTDOWN
 *      acl_load.c         ACL LOAD
 *      cluster_settings.h the cluster settings of the server, for CONFIG
 *      databases.h        the modes of the databases, and their change
 *      for_server.h       what redis.conf needs besides the public options
 *      proxy.h            commands on the local shards of a sharded keyspace
 *      cluster/           the Redis Cluster port
 *      api/               the C functions for consistent databases, conversions and shards */
#ifndef CAKE_RESP_SERVER_SERVER_H
#define CAKE_RESP_SERVER_SERVER_H

#include "cluster/for_server.h"
#include "resp/acl/file.h"
#include "resp/modes/strong/strong.h"
#include "resp/server/client.h"
#include "resp/server/cluster/cluster.h"
#include "resp/server/databases.h"
#include "resp/server/listeners.h"
#include "resp/server/mode_check.h"
#include "resp/server/protection.h"
#include "resp/server/proxy.h"
#include "resp/server/pubsub.h"
#include "resp/server/query.h"
#include "resp/server/redirect.h"
#include "resp/server/relay.h"
#include "resp/server/sentinel.h"

#define CAKE__RESP_EXTENSION "datacake.redis"

typedef struct cake__resp_server {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    bool is_private; /* The port serves only batches, and other nodes do not know of it. */
    cake__resp_context_t context;
    cake__merging_t merging;
    cake__strong_t strong;
    cake__consistent_t consistent;

    /* The remaining members always belong to the event loop. */
    uint32_t max_clients;
    cake__listeners_t listeners;
    unsigned closing_listeners;
    bool awaits_admission;    /* The commands of connections do not run yet (for_server.h). */
    cake_tls_t *tls;          /* The pointer is NULL without TLS. */
    cake_users_t *next_users; /* Unless the pointer is NULL, these users apply from the next step on. */
    /* The first set has the users of an ACL file (acl/file.h), and the second replaces it between two steps. */
    cake__acl_set_t *configured_users, *next_configured_users;
    /* The configured default user is NULL, is in the set, or is in the next member (auth.c). */
    const cake__acl_user_t *configured_default;
    cake__acl_composed_t composed_default;
    /* These members belong to acl_load.c. */
    struct {
        void (*request)(uint64_t number); /* The function may be NULL. */
        uint64_t requested, finished;
        char problem[CAKE__REDIS_MESSAGE_MAX]; /* The text is empty if the latest load has succeeded. */
    } acl_load;
    void (*shut_down)(void);               /* The function may be NULL. */
    cake__buf_t cluster_settings;          /* These are the pairs of cake__redis_set_cluster_settings. */
    cake__buf_t start_values;              /* A restart would give these values to the local settings (settings.c). */
    cake__port_limits_t configured_limits; /* The port was opened with these limits. */
    uint64_t stored_timeout_ms;            /* cake__redis_follow_limits has last seen this stored script timeout. */
    uint64_t last_id;
    uint64_t accepted; /* So many clients have connected. */
    uint64_t rejected; /* So many connections have exceeded max_clients. */
    uint64_t bytes_in;
    uint64_t bytes_out;
    cake_histogram_t command_duration;
    cake_timer_t pause_timer;
    cake__protection_t protection;
    cake__relay_t relay;
    cake__redirects_t redirects;
    cake__buf_t accepted_queries; /* These calls of other nodes wait for the end of a step (query.c). */
    cake__list_t waiting_proxies; /* These batches for local shards wait for the start of a step (proxy.h). */
    bool has_new_proxies;
    struct cake__sync *sync; /* The pointer is NULL unless a client is receiving an RDB file. */
    cake__databases_t databases;
    cake__mode_check_t modes;
    cake__sentinel_t sentinel;
    cake__cluster_map_t cluster;
    cake_event_fn ended; /* The function is set while the port closes, and is called at the end. */
    void *ended_arg;
} cake__resp_server_t;

static inline cake__resp_server_t *cake__server_of(const cake__resp_context_t *context)
{
    CAKE_ASSERT(context->host != NULL);
    return CAKE_CONTAINER_OF((uintptr_t)context, cake__resp_server_t, context);
}

/* Returns the address of the TCP port to which the session belongs. */
static inline const cake_addr_t *cake__local_addr(const cake__session_t *session)
{
    return session->is_cluster ? &cake__server_of(session->context)->listeners.cluster_addr : &session->context->addr;
}

/* server.c */

/* The list has the rows of all commands besides cake__data_commands, and ends with NULL. */
extern const cake__command_t *const cake__server_commands[];

/* Frees the server if it is closing and nothing is left to wait for. */
void cake__server_check_closed(cake__resp_server_t *server);

/* host.c */

extern const cake__host_t cake__server_host;

/* dispatch.c */

cake__outcome_t cake__dispatch_next(cake__session_t *session);

/* auth.c */

/* Returns false after an error reply. */
bool cake__login(cake__resp_call_t *call, cake_slice_t name, cake_slice_t password);
/* Switches to server->next_users and to the newest replicated users. Call this function between steps. */
void cake__users_renew(cake__resp_server_t *server);

/* client_command.c */

void cake__pause_end(void *server);
/* Serves CLIENT LIST, KILL and UNBLOCK for another node. */
void cake__clients_on_call(cake_rpc_call_t *call, void *server);
/* Ends the wait of a command that has blocked, as CLIENT UNBLOCK has requested. */
void cake__client_unblock(cake__resp_client_t *client);
/* Splits "HOST:PORT" or "[HOST]:PORT" in place. The text becomes the host, and the result is the port. */
const char *cake__split_address(char *text);
/* Writes the address without its port and brackets. */
void cake__format_ip(const cake_addr_t *addr, char out[CAKE_ADDR_TEXT_MAX]);

/* sync.c. Both functions do nothing unless the client is receiving an RDB file. */

/* Continues the transfer after the connection has written its bytes. */
void cake__sync_resume(const cake__resp_client_t *client);
/* Detaches a client that is about to be freed. */
void cake__sync_cancel(const cake__resp_client_t *client);

/* config.c */

/* If the command is a valid CONFIG SET, appends its settings of the consistent databases to the body of an item. */
void cake__config_list_shared(const cake__resp_call_t *call, cake__buf_t *body);

#endif
