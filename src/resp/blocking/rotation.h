/* rotation.h lets the nodes take turns at the elements for which their clients wait.
 *
 * The leader's node learns of a push first, so its clients would win every race. For each queue (waiters.h), the leader
 * therefore orders the nodes by the time at which they last took an element. Each result reports the node's *rank*,
 * which is the number of waiting nodes before it. The node defers that many wake-ups, so that those nodes win.
 *
 * A node counts as waiting if an attempt has found nothing since the node last took an element. Every push wakes such a
 * node, so a node that stays silent after another node's success has no waiters left.
 *
 * Ranks affect only fairness. The table is not replicated, and forgets the least recently used queues. */
#ifndef CAKE_RESP_BLOCKING_ROTATION_H
#define CAKE_RESP_BLOCKING_ROTATION_H

#include "base/bytes.h"
#include "resp/commands/command.h"

/* Initialize the struct with zeros, except for `alloc`. */
typedef struct cake__rotation {
    const cake_alloc_t *alloc;
    struct cake__contest *contests; /* The table is allocated when the first command blocks. */
} cake__rotation_t;

/* This struct describes an attempt of a blocking command. */
typedef struct cake__attempt {
    uint16_t node_id;
    unsigned db;
    cake__wait_t wait;
    bool has_blocked;
    cake_slice_t reply;
    uint64_t now_ns;
} cake__attempt_t;

/* Records an attempt. Unless `ranks` is NULL, appends one byte for each of the first keys, which is the node's rank. */
void cake__rotation_record(cake__rotation_t *rotation, const cake__attempt_t *attempt, cake__buf_t *ranks);
void cake__rotation_free(cake__rotation_t *rotation);

#endif
