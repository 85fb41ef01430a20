/* config_replica.h replicates a small configuration to every node. The users and the settings are such configurations.
 *
 * A private register orders the changes. Every node also keeps a durable copy of the newest configuration that it has
 * seen, and acts only on that copy. A node therefore needs no majority to use it, not even after a restart.
 *
 *      QUEUED ──> READING ──> WRITING ──> SPREADING ──> DONE
 *         ^          the register │        until every live node has confirmed the revision
 *         └───────────────────────┘ after a conflict
 *
 * A copy never goes back to a lower revision. Nodes publish their revision by gossip, and a node that lags fetches the
 * copy of a peer. Every node also reads the register regularly, which finds a change whose author has crashed.
 *
 * A recovery can set the register back. A change therefore starts from the newest copy among the register and all live
 * nodes, and uses the register only for its compare-and-set. Revisions begin with the time of day, so that a change
 * after a recovery also outranks a lost change that a returning node still has. A node whose regular read finds an
 * older configuration writes its copy back, because backups contain only the register.
 *
 * The owner embeds the structs, and decodes, stores and applies the copy. Every encoding begins with a format byte and
 * the revision as a u64. All functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_CONFIG_REPLICA_H
#define CAKE_CLUSTER_CONFIG_REPLICA_H

#include <datacake/store.h>

#include "base/bytes.h"
#include "base/list.h"

#define CAKE__CONFIG_TIMEOUT_MS 15000u /* A change ends after this time, unless its register call is still running. */
#define CAKE__CONFIG_RETRY_MS   250u   /* A failed read, write or call is repeated after this time. */

typedef struct cake__config_replica cake__config_replica_t;
typedef struct cake__config_change cake__config_change_t;

typedef struct cake__config_kind {
    const char *name;           /* The service and the published revision have this name. */
    const char *path;           /* This is the path of the method "sync" of that service. */
    const char *keyspace, *key; /* These strings name the register. */
    /* Replaces the owner's copy with a newer configuration, and points replica->bytes to it. Returns 0 or an error. */
    int (*adopt)(cake__config_replica_t *replica, cake_slice_t bytes);
    /* Runs after every event that concerns the replica, and regularly while the copy is not confirmed. */
    void (*tick)(cake__config_replica_t *replica);
    /* Appends the configuration that results from the change, with change->revision, or nothing if the copy stays as it
     * is. The copy is the newest in the cluster. Returns 0, or the error with which the change fails. */
    int (*edit)(cake__config_change_t *change, cake__buf_t *out);
    /* Runs once for each change, which then belongs to the owner again. */
    void (*finish)(cake__config_change_t *change, int err);
    /* Frees the owner, after cake__config_close and the last callback. */
    void (*destroy)(cake__config_replica_t *replica);
} cake__config_kind_t;

typedef enum cake__config_stage {
    CAKE__CONFIG_QUEUED,
    CAKE__CONFIG_READING,
    CAKE__CONFIG_WRITING,
    CAKE__CONFIG_SPREADING,
    CAKE__CONFIG_DONE
} cake__config_stage_t;

struct cake__config_change {
    cake__list_t link; /* The change is in replica->changes until it is done. */
    cake__config_replica_t *replica;
    cake__config_stage_t stage;
    uint64_t deadline_ns;
    uint64_t revision;    /* From the write on, all nodes have to confirm this revision. */
    cake__buf_t proposal; /* These bytes are being written. */
    /* The next two members explain the error CAKE_ETIMEDOUT. A change that was not committed has not run. */
    bool is_committed;
    uint16_t unconfirmed_by; /* This node has not confirmed the committed change. */
};

struct cake__config_replica {
    const cake__config_kind_t *kind;
    cake_store_t *store;
    cake_env_t *env;
    const cake_alloc_t *alloc;
    cake_slice_t bytes; /* The owner keeps this encoding of the copy. It is empty until the first change. */
    uint64_t confirmed; /* The owner has stored and applied this revision. */
    bool was_empty;     /* The register has shown that there was no configuration. */
    bool is_closed;

    size_t holds; /* The owner, the service and each pending callback keep the replica alive. */
    cake_watch_t *watch;
    cake_timer_t timer;
    uint64_t published;
    bool is_register_called;
    cake__config_change_t *active; /* The register call belongs to this change. NULL means a regular call. */
    uint64_t next_poll_ns, next_attempt_ns;
    cake__list_t changes; /* The changes are in the order of their arrival. */
    size_t change_count;
    cake__list_t peers;
};

/* Returns the revision of an encoded configuration, or 0 if the bytes are too short. */
static inline uint64_t cake__config_revision(cake_slice_t bytes)
{
    return bytes.len < 9 ? 0 : cake__load_le((const uint8_t *)bytes.data + 1, 8);
}

/* Starts to follow the cluster with the owner's stored copy. Returns 0, CAKE_ENOMEM or an error of
 * cake_node_add_service. After an error, the function has destroyed the owner. */
int cake__config_open(cake__config_replica_t *replica, const cake__config_kind_t *kind, cake_store_t *store,
                      cake_slice_t stored);
/* Ends the changes and the calls of adopt, tick and edit. A change that waits for the register finishes later. */
void cake__config_close(cake__config_replica_t *replica);

/* Starts a change. It finishes with 0, an error of the edit or of the register, CAKE_ETIMEDOUT or CAKE_ECLOSED. */
void cake__config_submit(cake__config_replica_t *replica, cake__config_change_t *change);
void cake__config_confirm(cake__config_replica_t *replica, uint64_t revision);
/* Returns whether a live peer has a newer copy. */
bool cake__config_is_lagging(const cake__config_replica_t *replica);
/* Gives up a hold that the owner has added for a callback of its own. */
void cake__config_end_callback(cake__config_replica_t *replica);

/* Requests the copy of the node at the end of a channel, and appends it. Unlike the other functions, this one blocks
 * and needs no local node. Returns 0 or the error of the call. */
int cake__config_fetch(const cake__config_kind_t *kind, cake_channel_t *channel, cake__buf_t *out);

#endif
