/* sentinel.h lets Sentinel-aware clients find a node that can serve them, and leave a node that no longer can.
 *
 * Every available node names itself as the master, and an unavailable node names no master. A client that has all nodes
 * as its sentinels therefore connects to an available node. A node with consistent databases is unavailable while it
 * knows no leader of any key, except during the first seconds, in which a normal election ends. A node is also
 * unavailable while other nodes overrule the mode of one of its databases (mode_check.h).
 *
 * Clients ask the sentinels again only when they reconnect. A node that has named itself therefore closes its
 * connections when it becomes unavailable, as a Redis Sentinel does on a master that it demotes.
 *
 * Some clients, such as Jedis and ioredis, wait for the message +switch-master instead. When a member fails or leaves,
 * a node with consistent databases therefore announces itself to its own subscribers. */
#ifndef CAKE_RESP_SERVER_SENTINEL_H
#define CAKE_RESP_SERVER_SENTINEL_H

#include <stdatomic.h>

#include <datacake/node.h>

#include "env/env.h"
#include "resp/server/for_server.h"

#define CAKE__SENTINEL_SERVICES_MAX 16u
#define CAKE__SENTINEL_SERVICE_TEXT 128u

struct cake__resp_server;

/* A client has asked for the master under this name, and ignores the announcements for other names. */
typedef struct cake__sentinel_service {
    atomic_bool is_claimed, is_set;
    char name[CAKE__SENTINEL_SERVICE_TEXT]; /* The name does not change once is_set is true. */
} cake__sentinel_service_t;

typedef struct cake__sentinel {
    /* The node names this address as that of the master. The members do not change while the port is open. */
    char host[CAKE__REDIS_HOST_MAX];
    uint16_t port;      /* The port is 0 if the node has no TCP port. */
    bool is_host_local; /* The host is a loopback address that stands for a wildcard, so it suits only local clients. */

    cake_timer_t timer;
    /* The node counts as having a leader until this time. The value is 0 before the first leader. */
    uint64_t grace_until_ns;

    /* The failure of the member with this host and port is still to be announced, unless the string is empty. */
    char failed_address[CAKE__REDIS_HOST_MAX + sizeof " 65535"];
    bool has_published; /* The other nodes can read the address that this node gives to Sentinel clients. */
    bool is_confirming; /* A request to the leader is in flight, and the announcement follows its reply. */
    uint64_t
        opened_ns; /* Until this time, the first consistent database of a running port does not affect its health. */
    /* SENTINEL can run on another thread, where it uses only the next three members. */
    atomic_bool is_leaderless;
    atomic_bool has_named_itself;
    cake__sentinel_service_t services[CAKE__SENTINEL_SERVICES_MAX];
} cake__sentinel_t;

/* Copies the announced address. Returns 0 or CAKE_EINVAL. */
int cake__sentinel_init(struct cake__resp_server *server, const cake__redis_extras_t *extras);
/* Reports the state of the port to the health of its node, even without consistent databases. */
int cake__sentinel_attach(struct cake__resp_server *server);
void cake__sentinel_detach(struct cake__resp_server *server);
/* Starts to watch the leader, if the server has consistent databases. */
void cake__sentinel_start(struct cake__resp_server *server);
/* Starts or stops watching after a change of the databases. */
void cake__sentinel_follow_dbs(struct cake__resp_server *server);
void cake__sentinel_stop(struct cake__resp_server *server);

/* Schedules the message +switch-master for a member that is dead or has left. */
void cake__sentinel_note_failure(struct cake__resp_server *server, const cake_member_t *member);

#endif
