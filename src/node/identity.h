/* identity: which cluster a node belongs to. The cluster ID is only a name, so each cluster also has a UUID.
 *
 *   identity_rules.h  what is stored and exchanged, and the rules for two clusters that meet (pure)
 *   identity.c        the node's identity, and its copies in the storage backends
 *   meeting.c         the identities of members and strangers
 *
 * The first UUID is made of the random ID and the creation time of the first set of acceptors. New and upgraded
 * clusters therefore agree on it without a further round, and a cluster without registers has none. Other nodes adopt
 * the UUID from gossip. Gossip admits no node with another UUID, and the RPC server rejects its calls. A node without a
 * UUID, such as an empty node or one of version 0.3.0, is accepted.
 *
 * All functions run on the event loop thread unless their comment says otherwise. */
#ifndef CAKE_NODE_IDENTITY_H
#define CAKE_NODE_IDENTITY_H

#include "node/identity_rules.h"
#include "node/node.h"

#define CAKE__CONFLICT_TEXT_MAX 512u

/* A conflict is the result of the latest meeting with a cluster that stays separate. */
typedef struct cake__conflict {
    cake__ruling_t verdict;
    bool is_stopped;   /* This node has stopped serving. The verdict is then SUPERSEDED or LOST_DISK. */
    bool has_majority; /* The other cluster has reported a majority of its voters within the last 30 seconds. */
    cake__rival_t rival;
    char cause[CAKE__CONFLICT_TEXT_MAX];  /* This sentence has no capital letter and no final period. */
    char remedy[CAKE__CONFLICT_TEXT_MAX]; /* This one has neither. */
} cake__conflict_t;

/* Returns NULL while the node has no UUID. */
const cake__identity_t *cake__identity(const cake_node_t *node);
/* Returns whether the node has stopped serving because of a conflict. Any thread may call this function. */
bool cake__identity_is_stopped(const cake_node_t *node);
/* Returns false if the node has not stopped, and has not met another cluster within the last 30 seconds. */
bool cake__identity_conflict(const cake_node_t *node, cake__conflict_t *out);

/* Gives the cluster a new UUID that supersedes all of its earlier ones, and ends a stop. The survivors, which include
 * this node, adopt the UUID as soon as they hear of it, even after a restart. Any other node with an earlier UUID
 * stops, and so does a survivor that returns with another disk after it has stored the new UUID. Repeated and
 * concurrent calls converge on one UUID. Returns 0, CAKE_EINVAL, CAKE_ETOOBIG, or CAKE_ECONFLICT if the node has
 * stopped and the other cluster has a majority. */
int cake__identity_supersede(cake_node_t *node, const uint16_t *survivors, size_t count);
/* Returns whether a member, or this node, has this node's UUID in all of its open storage backends. */
bool cake__identity_is_shared(const cake_node_t *node, uint16_t node_id);

/* ---- For the store, the registers and the groups ----------------------------------------------------------------- */

#define CAKE__CLUSTER_META "cluster" /* This names the meta or the row that holds the identity. */

typedef enum cake__holder_kind {
    CAKE__HOLDER_STORE,
    CAKE__HOLDER_REGISTERS,
    CAKE__HOLDER_GROUPS,
    CAKE__HOLDER_KINDS,
} cake__holder_kind_t;

/* A holder is an extension that stores the identity. Each callback gets the argument of the extension while the
 * extension is open. Only save is required. */
typedef struct cake__holder_ops {
    cake__holder_kind_t kind;
    const char *extension;
    const char *name; /* Messages use this name for the storage backend. */
    /* Starts to write the identity. If the result is 0, cake__identity_saved must follow. */
    int (*save)(void *holder);
    /* Discards the state of a cluster without client writes, which has adopted another UUID. */
    int (*abandon)(void *holder);
    /* Returns whether a write, which may be the first one of a client, has an unknown outcome so far. */
    bool (*is_writing)(void *holder);
    bool (*has_majority)(void *holder);
    bool (*has_documents)(void *holder);
    bool (*has_member)(void *holder, uint16_t node_id);
} cake__holder_ops_t;

/* Checks a storage backend before its extension is added. stored is NULL if the backend has no identity. Returns 0,
 * CAKE_ECLOSED, or CAKE_ECONFLICT with a log message if another backend of the node belongs to another cluster. Any
 * thread may call this function. */
int cake__identity_load(cake_node_t *node, const cake__holder_ops_t *ops, const cake__identity_t *stored,
                        bool has_writes);
/* Undoes cake__identity_load after an open has failed. An open extension of that kind is not affected. Any thread may
 * call this function, even if the load has not happened. */
void cake__identity_unload(cake_node_t *node, cake__holder_kind_t kind);
/* Appends the identity to out, and returns the version that cake__identity_saved needs. The node must have a UUID. */
uint64_t cake__identity_snapshot(const cake_node_t *node, cake__buf_t *out);
uint64_t cake__identity_version(const cake_node_t *node);
void cake__identity_saved(cake_node_t *node, cake__holder_kind_t kind, uint64_t version, int err);
/* Returns whether the node supports UUIDs, but neither has one nor has heard of one. A set of acceptors from another
 * node then does not identify the cluster, because a restore or a recovery keeps the set and changes the UUID. */
bool cake__identity_is_unknown(const cake_node_t *node);
/* A node without a UUID takes this one. Returns false while the node waits for another one that it has heard of. */
bool cake__identity_propose(cake_node_t *node, const cake__uuid_t *uuid);
/* Records the UUID that is derived from the node's set of acceptors. The caller passes a UUID of zero bytes if the set
 * has lost against another set, and therefore no longer identifies the cluster. */
void cake__identity_note_set(cake_node_t *node, const cake__uuid_t *implied);
/* Records that a client has written to the registers or to a group, which rules out rule 3 for good. */
void cake__identity_note_write(cake_node_t *node);

#endif
