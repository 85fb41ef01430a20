/* loss_list.h binds the confirmation of an operation to the losses that the operator has seen.
 *
 * Without confirm, `recover` and `forget` print a *listing* of their losses. A node can fail while the operator reads
 * that listing, so the confirmed operation computes the losses again, and proceeds only if the listing has all of them.
 *
 * Each loss has a hash, and the *token* of a listing is the hash of all its losses. The node gossips its latest
 * listings, so the confirmation may go to any node. A confirmation with a token is bound even if no member has the
 * listing anymore, but then requires exactly the same losses. */
#ifndef CAKE_CLUSTER_OPERATIONS_LOSS_LIST_H
#define CAKE_CLUSTER_OPERATIONS_LOSS_LIST_H

#include "cluster/operations/operation.h"

/* A confirmation without a token is bound to the latest listing, unless that listing is older than this time. */
#define CAKE__LISTING_RECENT_MS (3600u * 1000)

/* The numbers are part of the tokens, which nodes of different versions compare. */
typedef enum cake__loss_kind {
    CAKE__LOSS_NODE = 1,      /* The node `number` would be removed. */
    CAKE__LOSS_REGISTERS,     /* The registers would continue with surviving voters, or empty if `number` is 0. */
    CAKE__LOSS_GROUP,         /* The group `name` would continue from the node `number`, or empty if that is 0. */
    CAKE__LOSS_SHARD_WRITES,  /* The shard `number` of the keyspace `name` would lose its majority. */
    CAKE__LOSS_SHARD_COPIES,  /* The shard `number` of the keyspace `name` would lose its last copy. */
    CAKE__LOSS_DATABASE_KEYS, /* The shard `number` of the databases has lost buckets, or may have. */
    CAKE__LOSS_SECOND_COPY,   /* The shard `number` of the databases would give up a second copy of buckets. */
    CAKE__LOSS_UNKNOWN,       /* A live node has not reported its shards. */
    CAKE__LOSS_LOG_END,       /* The group `name` would lose the entries after an index with these lower bits. */
} cake__loss_kind_t;

/* Adds a loss to the listing. Every function that reports a loss to the operator must also call this function. */
void cake__loss_list_add(cake__operation_t *operation, cake__loss_kind_t kind, const char *name, uint32_t number);

/* Clears request.confirm, and reports why, if a current loss is missing from the operator's listing. The function
 * `list` must report the current losses as it would without confirm. Its output is discarded. */
void cake__loss_list_check(cake__operation_t *operation, void (*list)(cake__operation_t *operation));

/* Gossips the losses that the operation has reported, and adds their token to its output. */
void cake__loss_list_publish(cake__operation_t *operation);

/* Discards the listing after a success, so that a confirmation after the next failure is not compared with it. */
void cake__loss_list_retire(cake__operation_t *operation);

#endif
