/* features: which version each node has, and what it understands. Nodes publish both with their membership, except for
 * version 0.1.0, the first that was released. Every later version works together with it.
 *
 * A message, field or stored form that 0.1.0 does not know gets a line in CAKE__FEATURES, and is used only where these
 * functions say that it is understood:
 *   one node is concerned       cake__node_understands, or cake__peer_understands for a peer of the store
 *   all replicas will have it   cake__replicas_understand (store/replicas/features.h)
 *
 * They tell what was last heard. A node may be replaced by one of an older version at any moment, which then gets what
 * was meant for its predecessor. So a new form has to be one that older versions refuse as a whole (a method, a version
 * byte that they do not know), and its sender has to fall back or try again. */
#ifndef CAKE_NODE_FEATURES_H
#define CAKE_NODE_FEATURES_H

#include <datacake/node.h>

#include "gossip/gossip.h"

/* Name, bit, and what a node that lacks it does not understand. Nodes exchange and store the bits: none is ever used
 * again.
 *
 *   TELLS             publishes its version and features
 *   SETTLES           tells whether it has caught up since the replicas changed (store/replicas/settle.h)
 *   LONG_PARTS        takes parts of sessions with over 1,024 records, and begins with small ones
 *   TIMES             tells in answers to pulses what it holds stamps against (store/documents/stamps.h)
 *   CONTACTS          says where others were seen last (store/replicas/whereabouts.c)
 *   SHORT_POSITIONS   reads them (store/watching/position.h)
 *   DEADLINES         takes documents that have one (store/documents/expiry.h)
 *   DROPS             knows that a drop of a keyspace takes all that is older (store/documents/clearing.h), and a wipe
 *                     what is older of a collection (store/documents/wipe.h)
 *   SUMS              notes that a keyspace has shares of fields or scores (types/encoding/element.h)
 *   FORMAT_2          reads format 2 of collection tombstones and TTLs, and allows counter shares to be reclaimed
 *                     (docs/internals/types.md)
 *   IDENTITY          stores the UUID of its cluster, and refuses other clusters (identity.h)
 *   VOTERS            honors the cluster record (register/record.h), and reads replica counts in the logs of groups
 *   FEEDS             answers the records LISTEN and RECEIPT of the groups (group/executor/feed.h, group/stream.c)
 *   CLIENTS           has unique client IDs, and serves CLIENT for other nodes (resp/server/query.h, redirect.h)
 *   USERS             stores and enforces the users of ACL SETUSER (resp/acl/replica.h)
 *   RANGES            applies the effects that trim a collection or pad a string (types/dataset/effects.h), and repeats
 *                     an ordered scan while the leader sorts the keys
 *   BOUNDS            repeats a call whose result the log has omitted (group/wire.h), and accepts larger entries
 *   SHARDS            knows which shard owns a key (resp/modes/consistent/shards/shards.h)
 *   STORE_SHARDS      follows the plan of the sharded keyspaces (store/sharding/shards.h)
 *   OWNERS            records who owns the buckets of a sharded database, and reports that after a recovery
 *   LINEAGES          records the lost shards of keyspaces and the lineage of each copy, closes a keyspace's name,
 *                     and refuses forwarded requests while its copy lags
 *   SETTINGS          follows the settings of the cluster, if it is a server (cluster/for_server.h), deletes a
 *                     stored setting of the consistent databases, and obeys the pause in the cluster record
 *   PIPELINES         runs transactions inside a pipeline (resp/modes/consistent/formats/item.h), confirms the
 *                     reads of followers (group/executor/replica_reads.h), and applies the effect COPY
 *   CROSS_SHARD       runs any command across the shards of a database (resp/modes/consistent/formats/transcript.h)
 *   KEYSPACE_CHANGES  reads format 3 of the plan (store/sharding/plan.h), and the sizes of shards in a survey, and
 *                     compares the digests of shards (store/sharding/poll.c)
 *   READ_BARRIERS     answers read barriers (store/reading/barrier.h), and runs them for forwarded requests
 *   REPLACED_DISKS    lists the replaced disks of the replicas when it exchanges registries
 *                     (store/replicas/registry.c)
 *   BACKDATING        obeys cake_write_options_t.as_of in forwarded calls of data types and Redis commands
 *   DELETIONS         applies the effect that carries the deletions of moving buckets (types/dataset/deletions.h)
 *   SHARED_LOCKS      lets several prepared transactions read one key (resp/modes/consistent/leader/shard_state.h), and
 *                     reads users with the rule pipeline-order
 *   CLUSTER_TIME      exchanges the cluster time in envelopes (resp/modes/consistent/leader/shared_time.c)
 *   WAKEUPS           wakes up the requests that wait for locks (resp/modes/consistent/routing/wakeups.h)
 *   EXCLUSIVE_RUNS    keeps a unit open for the calls of a host (resp/modes/consistent/routing/exclusive_run.h)
 *   SERVICES          answers the calls of shard services, and reports their states (store/services/services.h) */
#define CAKE__FEATURES(X)                                                                                              \
    X(TELLS, 0, "versions")                                                                                            \
    X(SETTLES, 1, "settling")                                                                                          \
    X(LONG_PARTS, 2, "long parts")                                                                                     \
    X(TIMES, 3, "times")                                                                                               \
    X(CONTACTS, 4, "contacts")                                                                                         \
    X(SHORT_POSITIONS, 5, "short positions")                                                                           \
    X(DEADLINES, 6, "documents with a TTL")                                                                            \
    X(DROPS, 7, "keyspace drops and collection tombstones")                                                            \
    X(SUMS, 8, "increments of fields and scores")                                                                      \
    X(FORMAT_2, 9, "format 2 of collection tombstones and TTLs")                                                       \
    X(IDENTITY, 16, "cluster UUIDs")                                                                                   \
    X(VOTERS, 19, "draining and replica counts")                                                                       \
    X(FEEDS, 22, "feeds of effects, and receipts for large records")                                                   \
    X(CLIENTS, 28, "CLIENT commands across nodes")                                                                     \
    X(USERS, 29, "replicated users")                                                                                   \
    X(RANGES, 30, "effects on ranges")                                                                                 \
    X(BOUNDS, 31, "large strings")                                                                                     \
    X(SHARDS, 32, "sharded databases")                                                                                 \
    X(STORE_SHARDS, 33, "sharded keyspaces")                                                                           \
    X(OWNERS, 34, "recorded owners of buckets")                                                                        \
    X(LINEAGES, 35, "lost shards and lineages of keyspaces")                                                           \
    X(SETTINGS, 36, "cluster settings")                                                                                \
    X(PIPELINES, 37, "mixed pipelines and reads on followers")                                                         \
    X(CROSS_SHARD, 38, "commands and scripts across shards")                                                           \
    X(KEYSPACE_CHANGES, 39, "changes and deletions of sharded keyspaces")                                              \
    X(READ_BARRIERS, 40, "consistency levels for scans and types")                                                     \
    X(REPLACED_DISKS, 41, "lists of replaced disks")                                                                   \
    X(BACKDATING, 42, "restores of missing keys into shards")                                                          \
    X(DELETIONS, 43, "watches across moves of buckets")                                                                \
    X(SHARED_LOCKS, 44, "ordered pipelines across shards")                                                             \
    X(CLUSTER_TIME, 45, "one time for all shards")                                                                     \
    X(WAKEUPS, 46, "queues for locked keys")                                                                           \
    X(EXCLUSIVE_RUNS, 47, "exclusive runs of scripts")                                                                 \
    X(SERVICES, 48, "shard services")

typedef enum cake__feature {
#define CAKE__FEATURE_ENUM(name, bit, text) CAKE__FEATURE_##name = (bit),
    CAKE__FEATURES(CAKE__FEATURE_ENUM)
#undef CAKE__FEATURE_ENUM
} cake__feature_t;

const char *cake__feature_text(cake__feature_t feature);

#define CAKE__VERSION_TEXT_MAX 24u /* with the zero byte */

/* A version of Datacake. Compared by memcmp: no padding, and zeroes behind the text. */
typedef struct cake__version {
    uint64_t features;
    char text[CAKE__VERSION_TEXT_MAX];
} cake__version_t;

#define CAKE__VERSION_RELEASED ((cake__version_t){0, "0.1.0"}) /* what a node has that publishes nothing */

static inline bool cake__version_understands(const cake__version_t *version, cake__feature_t feature)
{
    return (version->features >> feature & 1) != 0;
}

cake__version_t cake__version_own(void); /* of this code */

/* cake_node_start for tests and the simulator: the node tells that it has this version, and uses no feature that is not
 * among those. With CAKE__VERSION_RELEASED it publishes nothing. */
int cake__node_start_as(const cake_node_config_t *config, const cake__version_t *version, cake_node_t **out);

/* What it has told in its present run; CAKE__VERSION_RELEASED: nothing (yet). */
cake__version_t cake__member_version(const cake__gossip_member_t *member);
/* The same by the id of a member. False: nothing (yet), or there is no such member. Loop thread. */
bool cake__node_version(const cake_node_t *node, uint16_t id, cake__version_t *out);
/* Also for this node itself. Loop thread. */
bool cake__node_understands(const cake_node_t *node, uint16_t id, cake__feature_t feature);

/* As nodes publish and store it: a text of 1 to 23 printable ASCII characters, a zero byte, and 8 bytes of features. */
#define CAKE__VERSION_BYTES_MAX (8u + CAKE__VERSION_TEXT_MAX)
size_t cake__version_put(const cake__version_t *version, uint8_t out[CAKE__VERSION_BYTES_MAX]);
bool cake__version_read(cake_slice_t bytes, cake__version_t *out); /* false: malformed, and *out is as it was */

/* For node.c and membership.c. The version gives way if a program publishes as many names as there is room for. Members
 * that have heard it before go by that; to others the node has told nothing. */
int cake__features_publish(cake_node_t *node);  /* nothing changes if it is published already */
int cake__features_withdraw(cake_node_t *node); /* CAKE_ENOTFOUND: it was not published */

#endif
