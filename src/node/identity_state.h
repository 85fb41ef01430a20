/* identity_state.h declares what identity.c and meeting.c share, and what the rest of the node calls. */
#ifndef CAKE_NODE_IDENTITY_STATE_H
#define CAKE_NODE_IDENTITY_STATE_H

#include "node/identity.h"

#define CAKE__IDENTITY_KEY "cluster" /* A node gossips its card under this key. */

typedef struct cake__holder {
    const cake__holder_ops_t *ops; /* This is NULL unless a storage backend has been loaded. */
    bool is_open;                  /* The extension has started. */
    bool is_saving;
    bool must_abandon;
    uint64_t saved_version;
    uint64_t retry_ns;
} cake__holder_t;

typedef struct cake__identity_state {
    cake__identity_t identity; /* The node has no identity while its UUID is 0. */
    uint64_t version;          /* This counts the changes of the identity. */
    atomic_bool is_stopped;
    cake__holder_t holders[CAKE__HOLDER_KINDS];
    uint64_t loaded_ns; /* The latest holder was loaded at this time. */
    cake_timer_t timer;

    /* Gossip and RPC check this UUID. A node without an identity may have heard it from the first node that it met.
     * The node then refuses other clusters, and so cannot connect two of them while it waits for a card. */
    cake__uuid_t fenced;
    uint64_t fenced_ns;
    cake__rpc_fence_t fence;
    bool must_disconnect; /* Open connections may lead to nodes of another cluster. */
    bool must_forget_all; /* The members belong to another cluster. */
    bool is_reviewing;

    cake__ruling_t verdict; /* This member and the next three describe the latest conflict. */
    cake__rival_t rival;
    uint64_t met_ns;
    uint64_t rival_majority_ns;
    uint64_t next_meeting_ns;
    uint64_t next_visit_ns; /* A stopped node asks its rival for a card at this time. */
    uint64_t next_log_ns;
    unsigned meeting_count; /* This many calls are in flight. */
} cake__identity_state_t;

/* identity.c */
/* The state must exist before the node opens its ports, because every datagram and connection consults the identity. */
int cake__identity_create(cake_node_t *node);
void cake__identity_start(cake_node_t *node);
void cake__identity_close(cake_node_t *node);
void cake__identity_on_extension(cake_node_t *node, const char *name, bool is_open);
bool cake__identity_is_enabled(const cake_node_t *node);
void cake__identity_wake(cake_node_t *node);
/* Replaces the identity with that of another node. */
void cake__identity_take(cake_node_t *node, const cake__identity_t *identity);
/* Applies rule 3, unless a storage backend may still turn out to have a client's write or an earlier UUID. */
void cake__identity_adopt(cake_node_t *node, const cake__card_t *other);
/* Learns from an identity with the same UUID which survivors have stored that UUID. */
void cake__identity_note_arrivals(cake_node_t *node, const cake__identity_t *same);
void cake__identity_stop(cake_node_t *node, cake__ruling_t verdict, const cake__rival_t *rival);
void cake__identity_set_fence(cake_node_t *node, const cake__uuid_t *uuid);
/* Fills in what the node publishes. The node must have an identity. */
void cake__identity_card(const cake_node_t *node, cake__card_t *out);
/* Returns the argument of the extension, or NULL unless it is open. */
void *cake__holder_arg(cake_node_t *node, const cake__holder_t *holder);

/* meeting.c */
bool cake__meeting_admit_call(void *node, cake_slice_t path, cake_slice_t uuid);
void cake__meeting_serve(cake_rpc_call_t *call, void *node);
void cake__meeting_begin(cake_node_t *node, uint16_t node_id, const cake_addr_t *addr);
void cake__meeting_on_stranger(cake_node_t *node, const cake__gossip_action_t *action);
/* Compares the cards of all members with this node's identity, before the watchers hear of those members. */
void cake__meeting_review(cake_node_t *node);

/* membership.c */
void cake__membership_forget(cake_node_t *node, uint16_t node_id);
void cake__membership_knock(cake_node_t *node, const cake_addr_t *addr);

#endif
