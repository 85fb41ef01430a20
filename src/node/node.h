/* node: a running node. It has the RPC server, the channels, the clock and the extensions, drives the gossip core over
 * datagrams, and tells watchers about members. It knows nothing of documents: the store is an extension.
 *
 *   node.c        start and stop                    members.c     watchers, cake_node_wait_for, lists of members
 *   membership.c  drives the gossip core            seeds.c       seeds and their names; why a node is refused
 *   carrier.c     gossip over RPC                   security.c    cluster keys and TLS, and changing them
 *   seal.c        encrypts gossip                   channels.c    one channel per member
 *   extensions.c  adds and stops extensions         select.c      consistency levels and the default selector
 *   features.h    versions, and what each understands
 *   identity.h    the cluster's UUID, and meetings with other clusters
 *   tasks.c       timers and background work        bootstrap.h   when empty nodes create a cluster
 *
 *      application threads ──post──> [ loop thread: gossip <─ datagrams, timer; rpc server; channels; extensions ] */
#ifndef CAKE_NODE_NODE_H
#define CAKE_NODE_NODE_H

#include <stdatomic.h>

#include <datacake/node.h>

#include "base/bytes.h"
#include "base/callers.h"
#include "base/list.h"
#include "base/map.h"
#include "env/env.h"
#include "gossip/gossip.h"
#include "node/bootstrap.h"
#include "node/features.h"
#include "rpc/rpc.h"

#define CAKE__NODE_NAME_MAX    63u /* bytes of the name of a cluster, a data centre, a published key */
#define CAKE__NODE_SEEDS_MAX   64u
#define CAKE__NODE_KEY_PREFIX  "app:" /* before the names of published keys; others are for the node itself */
#define CAKE__SEED_RESOLVE_MS  10000u
#define CAKE__SEED_ADDRS_MAX   8u /* of one name */
#define CAKE__GOSSIP_SERVICE   "datacake.gossip"
#define CAKE__GOSSIP_PING_PATH "/" CAKE__GOSSIP_SERVICE "/ping"
#define CAKE__WHO_LEN          26u /* bytes of a run: node id, generation, nonce */
#define CAKE__RETRY_TOLD_MS    100u

struct cake_watch {
    cake_env_t *env;
    void (*stop)(cake_watch_t *watch); /* on the loop; frees it */
};

/* The cluster keys: the first one encrypts, and all are tried to decrypt. None: gossip is plain. */
typedef struct cake__node_keys {
    uint8_t keys[CAKE_CLUSTER_KEYS_MAX][CAKE_CLUSTER_KEY_LEN];
    size_t count;
    cake_env_t *env; /* its random numbers make the nonces */
    uint64_t sealed; /* frames that this process has encrypted with the first key */
    bool is_worn;    /* and the log says that this is too much */
} cake__node_keys_t;

static inline bool cake__addr_is_loopback(const cake_addr_t *addr)
{
    static const uint8_t loopback[16] = {[15] = 1};
    return addr->family == 4 ? addr->ip[0] == 127 : memcmp(addr->ip, loopback, sizeof loopback) == 0;
}

/* A seed as it was given, and its addresses. */
typedef struct cake__seed {
    cake_node_t *node;
    char *text;
    cake_addr_t addrs[CAKE__SEED_ADDRS_MAX]; /* as last found; kept while a look-up fails */
    size_t addr_count;
    bool is_missing; /* the last look-up failed, and the log says so */
    cake_resolve_t *resolve;
} cake__seed_t;

/* For the log: why no seed answers, and whom this node does not listen to. Has the call that asks a seed, and what was
 * logged last, so that it is not repeated all the time. */
typedef struct cake__refusal {
    cake_timer_t timer;
    cake_channel_t *channel; /* to the seed that is asked; NULL: none */
    char seed[CAKE_ADDR_TEXT_MAX];
    char said[CAKE_ADDR_TEXT_MAX + 256];
    size_t next;
    uint64_t said_ns, stranger_ns, strangers;
} cake__refusal_t;

typedef struct cake__node_watch {
    cake_watch_t base;
    cake__list_t link;
    cake_node_t *node;
    cake_membership_fn fn;
    void *arg;
    uint64_t first_change; /* it is told of this one and later ones; those before were in its first events */
    bool is_stopped;
} cake__node_watch_t;

/* What watchers were last told of a member. */
typedef struct cake__told {
    cake_member_t member;
    uint64_t version; /* of its published keys; 0 for this node, whose own keys are no news */
} cake__told_t;

typedef struct cake__node_extension {
    cake__list_t link;
    cake_node_t *node;
    cake_extension_t extension;
    char *name;
    void *arg;
    bool is_stopping;
    const char *used[2]; /* These extensions cannot be removed before this one. The names may be NULL. */
    cake_deferred_t stop;
    cake_event_fn removed; /* tells the caller of cake_node_remove_extension; NULL: the node stops */
    void *removed_arg;
} cake__node_extension_t;

/* The shared channel to a member. One that was given to a thread of the application stays open until the node stops,
 * since the thread may be about to call over it. When its member moves to another address, so does the channel. */
typedef struct cake__node_channel {
    cake_node_t *node;
    bool is_lent;
    uint16_t node_id;
    cake_addr_t addr;
    cake_channel_t *channel;
} cake__node_channel_t;

#define CAKE__ROUTES_MAX           16u   /* channels for gossip to addresses that no member has */
#define CAKE__FRAMES_IN_FLIGHT_MAX 1024u /* frames under way over RPC; further ones are dropped like datagrams */

/* A channel to an address that no member has. */
typedef struct cake__route {
    cake_addr_t addr;
    cake_channel_t *channel; /* NULL: free */
    uint64_t used_ns;
} cake__route_t;

typedef struct cake__carrier {
    bool is_for_all; /* carries all frames; false: only those that are too large for a datagram */
    size_t in_flight;
    cake__route_t routes[CAKE__ROUTES_MAX];
} cake__carrier_t;

typedef enum cake__node_state {
    CAKE__NODE_STARTING,
    CAKE__NODE_RUNNING,
    CAKE__NODE_STOPPING_SERVICES,
    CAKE__NODE_STOPPING_EXTENSIONS,
    CAKE__NODE_LEAVING,
    CAKE__NODE_CLOSING,
} cake__node_state_t;

/* Invariants: `told` is sorted by node id, and is what all watchers have been told. It differs from the gossip core
 * only during a step, or when there was no memory, and then retry_timer is armed. closing_count is the number of things
 * that are still closing. */
struct cake_node {
    cake_env_t *env;
    const cake_alloc_t *alloc;
    const cake_log_t *log;
    cake__node_state_t state;
    bool owns_env;

    uint16_t id;
    char *cluster_id, *data_center;
    cake_addr_t listen_addr, public_addr;
    char address[CAKE_ADDR_TEXT_MAX];
    uint64_t generation;
    cake__version_t version; /* that it tells the others */
    cake_select_fn selector;
    void *selector_arg;
    uint64_t rotation;
    cake_rpc_limits_t rpc_limits;
    uint64_t connect_timeout_ms;
    uint32_t worker_lanes, max_blocking;
    cake_clock_t clock;

    cake_rpc_server_t *server;
    cake_datagram_t *datagram;
    cake__map_t channels; /* node id -> cake__node_channel_t */

    cake__gossip_t *gossip;
    cake__node_keys_t keys;
    cake_tls_t *tls;                             /* lent to server and channels; NULL: calls are plain */
    bool is_sealed, has_own_tls, is_tls_by_keys; /* as it was started */
    char *cert_file, *ca_file;                   /* The node was started with these files. Either path may be NULL. */
    cake__refusal_t refusal;
    struct cake__identity_state *identity;
    cake_timer_t gossip_timer, retry_timer, resolve_timer;
    uint64_t resolved_ns; /* All names of seeds were last looked up at this time. */
    cake__bootstrap_t bootstrap;
    cake__seed_t *seeds;
    size_t seed_count;
    cake__told_t *told;
    size_t told_count, told_capacity;
    uint64_t change_count; /* changes told so far, including the one that is being told */
    bool is_telling, tell_again;
    cake__list_t watches, waits;
    bool is_isolated, is_stepping;
    bool has_instance; /* Only cake_instance_close may stop the node. The member changes only during that call. */
    /* The start sequence is still opening parts. The node gossips, but its other parts serve no peer. */
    atomic_bool is_preparing;
    atomic_bool is_duplicate; /* never false again; read by any thread */
    cake__carrier_t carrier;

    cake__list_t extensions; /* in the order in which they were added */
    bool is_extending;       /* one is being added: the services that it adds end with it */
    bool has_cut_calls;      /* of handlers that the stop waits for */
    size_t closing_count;
    cake__callers_t callers; /* calls under way on threads of the application */
    cake_event_fn stopped;
    void *stopped_arg;
};

/* cake_node_stop for the loop thread, which must not wait: stopped(arg) is called later, after the node was freed. Only
 * for a node with a borrowed environment. */
void cake__node_stop(cake_node_t *node, cake_event_fn stopped, void *arg);

/* Calls of the application that need the loop run between cake__node_hold and cake__node_release, which keep the node
 * and its environment alive. CAKE_EINVAL: node is NULL. CAKE_ECLOSED: it is about to be freed. After an error there is
 * nothing to release. */
static inline void cake__node_release(cake_node_t *node)
{
    cake__callers_leave(&node->callers);
}

static inline int cake__node_hold(cake_node_t *node)
{
    return node == NULL ? CAKE_EINVAL : cake__callers_enter(&node->callers);
}

int cake__node_call(cake_node_t *node, cake__loop_fn fn, void *arg); /* holds the node and runs fn on the loop */

static inline bool cake__node_is_stopping(const cake_node_t *node)
{
    return node->state > CAKE__NODE_RUNNING;
}

/* A random number of this process, never 0. It differs even if another process has copied the id, address and data. */
uint32_t cake__node_run(const cake_node_t *node);
/* Whether membership takes this process for the holder of the id. False for a second process with the same id, and for
 * a new one until this node has heard of it. Loop thread. */
bool cake__node_is_run(const cake_node_t *node, uint16_t id, uint32_t run);

static inline bool cake__member_is_live(const cake_member_t *member)
{
    return member->status == CAKE_ALIVE || member->status == CAKE_SUSPECT;
}

/* The member as watchers were last told of it; NULL: they were not. Valid until gossip's next step. Loop thread. */
const cake_member_t *cake__node_told(const cake_node_t *node, uint16_t id);
/* The first seed that is neither this node nor a live member; NULL: there is none. A seed is a member if it has
 * addresses of one IP version that are all members' or this node's. Loop thread. */
const char *cake__node_missing_seed(const cake_node_t *node);
/* Whether there are seeds besides this node's own address. A name other than localhost always counts as another node,
 * since it may lead elsewhere tomorrow. Any thread. */
bool cake__node_has_other_seeds(const cake_node_t *node);
/* Returns the number of other nodes that the seeds name. Loop thread. */
size_t cake__node_count_seed_nodes(const cake_node_t *node);

/* Chooses nodes by the node's selector. The caller sets level, candidates, count and nodes. */
int cake__node_select(cake_node_t *node, cake_selection_t *selection);

/* ---- parts of the node, for node.c ------------------------------------------------------------------------------- */
int cake__node_parse_addr(const char *text, cake_addr_t *out);    /* also "localhost:7001"; CAKE_EINVAL, CAKE_EPARSE */
cake__gossip_sealer_t cake__node_sealer(cake__node_keys_t *keys); /* valid as long as keys */
int cake__node_keys_copy(cake__node_keys_t *keys, const uint8_t (*from)[CAKE_CLUSTER_KEY_LEN], size_t count);
void cake__node_keys_wipe(cake__node_keys_t *keys);
void cake__node_keys_check(cake_node_t *node); /* has the log say when the key is to be changed */
int cake__security_start(cake_node_t *node, const cake_node_config_t *config); /* any thread; reads files */
void cake__security_free(cake_node_t *node);
int cake__seeds_copy(cake_node_t *node, const cake_node_config_t *config);
void cake__seeds_start(cake_node_t *node);
void cake__seeds_close(cake_node_t *node);
void cake__seeds_free(cake_node_t *node);
void cake__stranger_heard(cake_node_t *node, const cake_addr_t *from, cake_slice_t frame);

int cake__membership_start(cake_node_t *node);
void cake__membership_seeds(cake_node_t *node, const cake_addr_t *addrs, size_t count);
bool cake__who_read(cake_slice_t bytes, cake__gossip_who_t *out);
/* value.data NULL: removes it. Those of the node itself have no prefix. */
int cake__membership_set_key(cake_node_t *node, cake_slice_t key, cake_slice_t value);
void cake__membership_leave(cake_node_t *node); /* calls cake__node_left when the others were told */
void cake__membership_close(cake_node_t *node); /* no callbacks afterwards; cake__membership_free frees the memory */
void cake__membership_free(cake_node_t *node);
void cake__node_left(cake_node_t *node);
void cake__tell_watchers(cake_node_t *node); /* if node->tell_again is set */
void cake__tell_again(void *node);           /* the retry timer */
void cake__waits_close(cake_node_t *node);
void cake__watches_close(cake_node_t *node);
/* The channel to a member. node_id 0: to an address that no member has. Our own id: to another process that has it, by
 * the address. NULL: no memory. */
cake_channel_t *cake__carrier_channel(cake_node_t *node, const cake_addr_t *to, uint16_t node_id);
void cake__carrier_send(cake_node_t *node, const cake_addr_t *to, uint16_t node_id, cake_slice_t frame);
bool cake__carrier_read(cake_slice_t body, cake_addr_t *from, cake_slice_t *frame); /* false: malformed */
void cake__carrier_lend_tls(cake_node_t *node);
void cake__carrier_close(cake_node_t *node);
void cake__membership_received(void *arg, const cake_addr_t *from, const void *data, size_t len);

cake_rpc_hooks_t cake__node_hooks(cake_node_t *node); /* the cluster clock, for servers and channels */
cake_channel_t *cake__channel_to(cake_node_t *node, uint16_t id, const cake_addr_t *addr); /* NULL: no memory */
void cake__channel_drop(cake_node_t *node, uint16_t id);                                   /* its calls end at once */
cake_channel_t *cake__channel_make(cake_node_t *node, const cake_addr_t *addr, char text[CAKE_ADDR_TEXT_MAX]);
void cake__channel_end(cake_node_t *node, cake_channel_t *channel); /* closes one that cake__channel_make has made */
void cake__channels_lend_tls(cake_node_t *node);
void cake__channels_reset(cake_node_t *node); /* their calls end at once */
void cake__channels_close(cake_node_t *node);

/* Returns the argument of an extension, or NULL if the extension is missing or stopping. Loop thread. */
void *cake__node_extension_arg(cake_node_t *node, const char *name);
/* Records that an extension, which must exist, keeps pointers to another one. The name `used` must be a literal. */
void cake__node_extension_use(cake_node_t *node, const char *name, const char *used);
void cake__extensions_stop(cake_node_t *node);  /* calls cake__extensions_stopped once all have */
void cake__extensions_hurry(cake_node_t *node); /* stops the application's last one before its time */
void cake__extensions_stopped(cake_node_t *node);

/* Call this before something is closed asynchronously, with cake__node_closed and the node as its callback. The node is
 * freed after the last such callback. */
void cake__node_closing(cake_node_t *node);
void cake__node_closed(void *arg);

#endif
