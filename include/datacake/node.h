/* datacake/node.h: a node of a cluster, in this program. Nodes find each other by gossip, call each other's services,
 * and share a clock. The replicated store runs on a node (store.h).
 *
 *   const char *seeds[] = {"10.0.0.1:7001"};
 *   cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
 *   config.node_id = 2;
 *   config.listen_addr = "10.0.0.2:7001";
 *   config.seeds = seeds;
 *   config.seed_count = 1;
 *   cake_node_t *node;
 *   int err = cake_node_start(&config, &node);
 *   ...
 *   cake_node_stop(node);
 *
 * What to know first
 *   - A node has one loop thread. Callbacks run on it unless said otherwise, and must not block.
 *   - Any thread may call. On the loop what would wait returns CAKE_EDEADLK; in a forked process all is CAKE_ECLOSED.
 *   - A node, store, keyspace handle, watch or callback that is NULL is CAKE_EINVAL to calls that return errors, unless
 *     they say that NULL is allowed; nothing was done then. Other calls must not get NULL. */
#ifndef DATACAKE_NODE_H
#define DATACAKE_NODE_H

#include <datacake/env.h>
#include <datacake/hlc.h>
#include <datacake/rpc.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_node cake_node_t;
typedef struct cake_watch cake_watch_t;

/* ---- consistency levels and selectors ---------------------------------------------------------------------------- */

/* The consistency level of a write: how many replicas must have it on disk before the call returns. The quorums and ALL
 * count all known replicas, alive or not, this node included. ONE, TWO and THREE count other nodes only. */
typedef enum cake_consistency {
    CAKE_NONE, /* this node only; the others get it soon after */
    CAKE_ONE,
    CAKE_TWO,
    CAKE_THREE,
    CAKE_QUORUM,       /* more than half of all replicas */
    CAKE_LOCAL_QUORUM, /* more than half of the replicas in this node's data centre */
    CAKE_EACH_QUORUM,  /* more than half in every data centre */
    CAKE_ALL
} cake_consistency_t;

CAKE_API const char *cake_consistency_name(cake_consistency_t level);           /* "each_quorum"; NULL for no level */
CAKE_API int cake_consistency_parse(const char *text, cake_consistency_t *out); /* CAKE_EPARSE */

typedef enum cake_status { CAKE_ALIVE, CAKE_SUSPECT, CAKE_DEAD, CAKE_LEFT } cake_status_t;
CAKE_API const char *cake_status_name(cake_status_t status); /* "alive" */

/* A node that can be chosen. */
typedef struct cake_candidate {
    uint16_t node_id;
    cake_status_t status;
    bool is_degraded; /* it keeps going away and coming back: taken last */
    const char *data_center;
} cake_candidate_t;

/* What a selector gets and gives. It chooses the nodes that a call at a level waits for: as many other nodes as the
 * level takes, each once, and none that is DEAD or LEFT. If there are too few it returns CAKE_ENOTENOUGHNODES, with how
 * many replicas are there (live) and how many the level takes (required). Both include this node if the level counts
 * it. */
typedef struct cake_selection {
    uint16_t local_id;
    const char *local_data_center;
    const cake_candidate_t *candidates; /* all known replicas but this node, ordered by node id */
    size_t count;
    cake_consistency_t level;
    uint64_t rotation;       /* grows with every selection, so that equal choices can take turns */
    uint16_t *nodes;         /* out: node ids; there is room for `count` */
    size_t node_count;       /* out */
    uint32_t live, required; /* out, with CAKE_ENOTENOUGHNODES */
} cake_selection_t;

typedef int (*cake_select_fn)(cake_selection_t *selection, void *arg);

/* The default selector. For ONE, TWO and THREE it takes nodes of other data centres first, each of a different one, and
 * healthy nodes before others. Equal choices take turns. */
CAKE_API int cake_select_data_center_aware(cake_selection_t *selection, void *arg);

/* ---- the node ---------------------------------------------------------------------------------------------------- */

#define CAKE_CLUSTER_KEY_LEN  32
#define CAKE_CLUSTER_KEYS_MAX 8
/* This value of bootstrap_expect forbids the node to create a cluster. */
#define CAKE_BOOTSTRAP_NEVER UINT64_MAX

typedef struct cake_node_config {
    size_t size;
    cake_env_t *env;          /* borrowed; NULL: an environment of the node's own */
    uint16_t node_id;         /* 1 to 65535, unique in the cluster */
    const char *listen_addr;  /* "127.0.0.1:7001", for TCP and UDP; port 0: any free one, see cake_node_address */
    const char *public_addr;  /* where others reach it; default: listen_addr; required with 0.0.0.0 or [::] */
    const char *const *seeds; /* "host:port" of other nodes; they need not be up, and this node may be among them */
    size_t seed_count;
    const char *cluster_id;  /* default "datacake"; nodes of different clusters ignore each other */
    const char *data_center; /* default "default" */
    /* Has to grow with each restart. 0: the wall clock in ms. A program that keeps the last one on disk gives the
     * greater of last + 1 and the wall clock. */
    uint64_t generation;
    cake_select_fn selector; /* NULL: cake_select_data_center_aware */
    void *selector_arg;
    uint64_t max_drift_ms; /* how far timestamps may be ahead of the wall clock; default 60,000 */
    cake_rpc_limits_t rpc_limits;
    const cake_log_t *log; /* only with env NULL */
    /* Keys that all members know and nobody else. They encrypt gossip, and calls between nodes if `tls` is NULL and the
     * environment has TLS (the simulated one has not). The first key encrypts, all decrypt: so keys can be changed one
     * node after the other (cake_node_reload_keys). None: gossip is in plain text. */
    const uint8_t (*cluster_keys)[CAKE_CLUSTER_KEY_LEN];
    size_t cluster_key_count; /* at most CAKE_CLUSTER_KEYS_MAX */
    /* For calls between nodes, both ways: certificates, or a key of their own. Files are read during the call. NULL:
     * see cluster_keys. */
    const cake_tls_config_t *tls;
    bool gossip_over_rpc;        /* where UDP is blocked: gossip goes by RPC. The same on all nodes of a cluster. */
    uint64_t connect_timeout_ms; /* default 2,000; of channels to members, as in cake_channel_config_t */
    uint32_t worker_lanes;       /* default 2; threads for blocking methods, as in cake_rpc_server_config_t */
    uint32_t max_blocking;       /* default 1,024; as in cake_rpc_server_config_t */
    /* Empty nodes create a new cluster once all seeds have been up for about one second. This option also requires that
     * many empty nodes, including this node. With CAKE_BOOTSTRAP_NEVER, the node only joins an existing cluster.
     * Default: 0, which requires only the seeds. A lone in-memory node without seeds that listens on port 0 then
     * serves immediately, because no earlier cluster can know its address. */
    uint64_t bootstrap_expect;
} cake_node_config_t;

#define CAKE_NODE_CONFIG_INIT CAKE_SIZED(cake_node_config_t)

/* A configuration for bindings of other languages, which then need no copy of the struct. Settings have the names of
 * its members, and are copied. An error changes nothing. cake_node_start judges them as a whole.
 *   numbers  node_id, generation, max_drift_ms, gossip_over_rpc, connect_timeout_ms, worker_lanes, max_blocking,
 *            bootstrap_expect
 *   bytes    listen_addr, public_addr, cluster_id, data_center; of tls: cert_file, key_file, ca_file, peer_name;
 *            seed and cluster_key, of which each call adds one
 * CAKE_ENOTFOUND: there is no such setting of this kind. CAKE_EINVAL: a number out of range, a zero byte in text, a key
 * of another length. CAKE_ETOOBIG: too many seeds or keys. CAKE_ENOMEM. All take only what cake_node_config_new has
 * made, and one thread at a time. */
CAKE_API cake_node_config_t *cake_node_config_new(void);         /* NULL: out of memory */
CAKE_API void cake_node_config_free(cake_node_config_t *config); /* NULL allowed */
CAKE_API int cake_node_config_set_number(cake_node_config_t *config, const char *name, uint64_t number);
CAKE_API int cake_node_config_set_bytes(cake_node_config_t *config, const char *name, const void *data, size_t len);
CAKE_API int cake_node_config_set_log(cake_node_config_t *config, const cake_log_t *log); /* NULL: the default */

/* Starts a node. The strings and arrays of config are copied. After an error *node is NULL.
 *   CAKE_EINVAL        node id 0, a name out of bounds, 0.0.0.0 without public_addr, an address that is not this
 *                      machine's, keys, tls
 *   CAKE_EPARSE        an address, or a file of tls
 *   CAKE_ENOTFOUND     a file of tls
 *   CAKE_ETOOBIG       more than 64 seeds
 *   CAKE_EUNAVAILABLE  tls, and the environment has none
 *   CAKE_EADDRINUSE, CAKE_ENOMEM, CAKE_EDEADLK */
CAKE_API int cake_node_start(const cake_node_config_t *config, cake_node_t **node);

/* Ends services, then extensions (the store is one: handlers may use it until they have answered), leaves the cluster,
 * and frees everything. When this returns, no callback will run again, and the ports are free. NULL allowed.
 * CAKE_EDEADLK on the loop thread. Calls that wait for members end with CAKE_ECLOSED at once. If handlers have not
 * answered after 5 s, calls over the node's channels end with CAKE_ECONNECTION, since they may be waiting for these.
 * They may also be waiting for an extension: every 10 s from then on one more is told to stop, the last one first,
 * whether or not later ones have stopped. The library's own (their names begin with "datacake.") stay until all have
 * answered.
 * Must not be called from a CAKE_RPC_BLOCKING handler, not even after its answer: it would wait for itself. Have
 * another thread do it. CAKE_EBUSY: the node belongs to an instance, which cake_instance_close stops. */
CAKE_API int cake_node_stop(cake_node_t *node);

/* Changes keys or certificates while the node runs. Open connections go on as they are. An error changes nothing.
 *   keys   Only for a node that was started with keys (else CAKE_EINVAL). To change a key without an outage, give every
 *          node (old, new), then every node (new, old), then every node (new).
 *   tls    Only for a node that was started with tls (else CAKE_EINVAL). The files are read again: CAKE_ENOTFOUND,
 *          CAKE_EPARSE. */
CAKE_API int cake_node_reload_keys(cake_node_t *node, const uint8_t (*keys)[CAKE_CLUSTER_KEY_LEN], size_t count);
CAKE_API int cake_node_reload_tls(cake_node_t *node, const cake_tls_config_t *tls);

CAKE_API uint16_t cake_node_id(const cake_node_t *node);
/* Where others reach it, "127.0.0.1:7001"; lives as long as the node. */
CAKE_API const char *cake_node_address(const cake_node_t *node);
CAKE_API const char *cake_node_data_center(const cake_node_t *node);
CAKE_API const char *cake_node_cluster_id(const cake_node_t *node);
CAKE_API cake_env_t *cake_node_env(const cake_node_t *node);

/* This is the size of a UUID as text, including the final zero byte. */
#define CAKE_UUID_TEXT_MAX 37u

/* Writes the UUID of the node's cluster to text. Unlike the cluster ID, the UUID differs between any two clusters, and
 * changes with a recovery. Returns 0, CAKE_EINVAL, CAKE_ECLOSED, or CAKE_ENOTFOUND if the node has no UUID yet. A
 * cluster in which no node opens registers gets one only from a recovery. */
CAKE_API int cake_node_cluster_uuid(cake_node_t *node, char text[CAKE_UUID_TEXT_MAX]);

/* ---- the cluster's clock: never blocks --------------------------------------------------------------------------- */
CAKE_API cake_hlc_t cake_node_now(cake_node_t *node);             /* greater than all that this node has seen before */
CAKE_API int cake_node_observe(cake_node_t *node, cake_hlc_t ts); /* CAKE_EDRIFT: too far ahead, and ignored */
CAKE_API cake_clock_t *cake_node_clock(cake_node_t *node);

/* ---- members ----------------------------------------------------------------------------------------------------- */
typedef struct cake_member {
    uint16_t node_id;
    uint64_t generation; /* grows with each restart */
    char address[CAKE_ADDR_TEXT_MAX];
    char data_center[64];
    cake_status_t status;
    bool is_self, is_degraded;
    double phi;       /* how much the failure detector suspects it; 0 if this node does not watch it */
    char version[24]; /* of its libdatacake: "0.2.0" */
} cake_member_t;

/* All members, ordered by node id, this node included, and DEAD and LEFT ones as long as they are remembered. *members
 * is one block, for cake_members_free. */
CAKE_API int cake_node_members(cake_node_t *node, cake_member_t **members, size_t *count)
    CAKE_SYMBOL("cake_node_members_0_2");
CAKE_API void cake_members_free(cake_member_t *members);

/* Waits until this node sees all of ids ALIVE. CAKE_ETIMEDOUT, CAKE_ECLOSED (the node stops), CAKE_EDEADLK. */
CAKE_API int cake_node_wait_for(cake_node_t *node, const uint16_t *ids, size_t count, uint64_t timeout_ms);

typedef enum cake_membership_kind {
    CAKE_MEMBER_JOINED,  /* a new member, or one that is back from DEAD or LEFT, or was restarted */
    CAKE_MEMBER_UPDATED, /* its status, is_degraded, address or a published key has changed */
    CAKE_MEMBER_LEFT     /* it is DEAD or LEFT: see member->status */
} cake_membership_kind_t;

/* member is complete for members that left, too; valid for the call. */
typedef void (*cake_membership_fn)(void *arg, cake_membership_kind_t kind, const cake_member_t *member);

/* Tells JOINED for each live member first, and then every change, in order. On the loop thread. *watch is set before
 * the first call of fn. */
CAKE_API int cake_node_watch(cake_node_t *node, cake_membership_fn fn, void *arg, cake_watch_t **watch);
/* When this returns, fn will not run again, and the watch is freed. NULL allowed. It ends the watches of store.h, too.
 * Stop a watch before its node stops or its store closes: these free it. */
CAKE_API void cake_watch_stop(cake_watch_t *watch);

/* Publishes a name and its value to all members by gossip, for as long as the node runs. value NULL: removes it. Names
 * have 1 to 63 bytes, values up to 16 KiB. CAKE_ENOSPC: there are 256 already. CAKE_ENOTFOUND: there is none to
 * remove. */
CAKE_API int cake_node_publish(cake_node_t *node, const char *name, const void *value, size_t len);
/* Copies what a member has published. *len is the room at value, and then the length of what is published.
 * CAKE_ENOTFOUND. CAKE_ETOOBIG: there is not enough room, and nothing was copied. */
CAKE_API int cake_node_published(cake_node_t *node, uint16_t id, const char *name, void *value, size_t *len);

/* ---- services and channels --------------------------------------------------------------------------------------- */
/* As cake_rpc_add_service and cake_rpc_remove_service, on the node's own server. */
CAKE_API int cake_node_add_service(cake_node_t *node, const cake_rpc_service_t *service);
CAKE_API int cake_node_remove_service(cake_node_t *node, const char *name);

/* The channel to a member. The node owns it, and all share it. It is valid until the node stops; if you ask for it on
 * the loop thread, until the callback returns. Ask again for each use: the member may have moved to another address.
 *
 * Its calls carry the cluster's clock. They end with CAKE_ECONNECTION when the member is found dead. CAKE_ENOTFOUND:
 * there is no such member. */
CAKE_API int cake_node_channel(cake_node_t *node, uint16_t id, cake_channel_t **channel);

/* ---- extensions -----------------------------------------------------------------------------------------------------
 * A part that lives with the node, as the store does: it can add services, watch members and publish keys. init and
 * stop run on the loop thread. Services that init adds end with the extension. Those added later count as the
 * application's, which a node ends first: answer their calls once they are canceled, not only in stop. */
typedef struct cake_extension {
    const char *name;
    int (*init)(cake_node_t *node, void *arg); /* after an error it is not added, and adding it returns that error */
    /* The node stops, or the extension is removed. End everything, and then call stopped(stopped_arg), now or later.
     * The extension that was added last stops first, unless handlers are late (cake_node_stop). It is never called
     * from within another callback. */
    void (*stop)(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg);
} cake_extension_t;

CAKE_API int cake_node_add_extension(cake_node_t *node, const cake_extension_t *extension,
                                     void *arg);                              /* CAKE_EDUPLICATE */
CAKE_API int cake_node_remove_extension(cake_node_t *node, const char *name); /* waits until it has stopped */

typedef struct {
    uint32_t alive, suspect, dead, data_centers;
    uint64_t gossip_sent_bytes, gossip_received_bytes, gossip_bad_frames;
    uint64_t rpc_connections, rpc_calls_started, rpc_calls_failed;
    bool is_isolated; /* at least half of this node's probes go unanswered */
    /* Another process has this node's id: it was there first, or came while this node was away. The other nodes do not
     * listen to this one. */
    bool is_duplicate;
} cake_node_stats_t;

CAKE_API int cake_node_stats(cake_node_t *node, cake_node_stats_t *out);
CAKE_API bool cake_node_is_duplicate(const cake_node_t *node); /* the same as in the statistics, without waiting */

#ifdef __cplusplus
}
#endif
#endif
