/* peer_sharding.h declares the part of a peer (replicas/peers.h) that concerns shards. */
#ifndef CAKE_STORE_COMMON_PEER_SHARDING_H
#define CAKE_STORE_COMMON_PEER_SHARDING_H

#include "base/list.h"

typedef struct cake__peer_sharding {
    uint64_t plan_version;   /* This is the latest version of the plan that the peer's process has reported. */
    uint64_t stored_version; /* The peer had this version on its disk at the latest survey. */
    bool is_fetching;        /* This node has asked the peer for the plan. */

    /* The members of this group belong to poll.c. */
    bool is_polling;
    uint64_t poll_all_ns;      /* A poll covers all shards at this time, and otherwise only those that are moving. */
    uint64_t reported_changes; /* At this count of changes of the shards, no shard needed an urgent poll. */
    uint64_t equal_changes;    /* At this count, a poll found all shared shards equal, unless the count is 0. */
    uint64_t equal_end_ns;     /* The digest can replace the polls until this time. */
    uint64_t equal_ns;         /* At this time, this node had all writes that the peer had in their shared shards. */
    uint64_t digest;           /* This is the digest of the local copies of the shared shards, */
    uint64_t digest_changes;   /* at this count of changes. */

    /* The members of this group belong to sizes.c. */
    bool is_sending_sizes;
    uint64_t sizes_serial; /* The peer's process has been sent this state of the table. */

    /* The members of this group belong to forward.c. */
    cake__list_t requests; /* These requests wait for the next message to the peer. */
    cake__list_t replies;
    uint64_t message_count; /* This many messages have been sent. */
    uint64_t refusals;      /* This node has refused this many requests of the peer. */
    unsigned messages_in_flight;
    uint64_t next_message_ns; /* While a message is in flight, the next one waits until this time. */
    uint64_t failed_ns;       /* Requests avoid the peer until it has been heard after this time. */
} cake__peer_sharding_t;

#endif
