/* peers.h: the nodes that have opened their groups. peers.c detects their failures, and stream.c carries the records.
 *
 * A node has one outgoing RPC stream to each peer. Records may be dropped at any time, because every sender retries.
 * The local node is a peer too, whose records are delivered within the turn. */
#ifndef CAKE_GROUP_PEERS_H
#define CAKE_GROUP_PEERS_H

#include "group/placement/clocks.h"
#include "group/placement/cluster_time.h"
#include "group/placement/lateness.h"

/* Two nodes compare hashes of the same set of replicas: those that one of the nodes leads on the other. */
typedef struct cake__group_comparison {
    uint64_t ours;
    uint64_t theirs;
    uint64_t difference; /* This was the difference at the previous tick. */
    uint32_t suspicion;  /* This number grows while the hashes differ. */
} cake__group_comparison_t;

struct cake__group_peer {
    cake_groups_t *groups;
    cake__list_t link;
    uint16_t node_id;
    uint8_t flags;
    bool is_up;          /* Records travel in both directions. */
    bool is_announced;   /* Gossip reports that the peer is alive and has opened its groups. */
    bool shares_groups;  /* The write-ahead log records the position of this peer. */
    uint64_t changed_ns; /* This is when is_up last changed. */
    uint64_t heard_ns;   /* This is when the last bytes arrived, or 0 if the peer is silent. */
    cake__wal_position_t position;
    cake__buf_t kinds; /* Each name ends with a zero byte. */
    cake__peer_clock_t clock;
    cake__peer_lateness_t lateness;
    uint64_t room_bytes; /* The peer's disk has this much room (disk_reserve.h). The disk is full if the number is 0. */
    char disk_path[CAKE__SPACE_PATH_BYTES];
    cake__group_comparison_t led;
    cake__group_comparison_t followed;
    cake__group_peer_t *relay; /* This node has last forwarded a request of the peer. It may be NULL. */

    cake_call_t *stream;
    cake__buf_t outbox;
    size_t written_len;  /* The stream has taken this much of the outbox. */
    size_t record_start; /* The record that is being written starts at this offset of the outbox. */
    uint64_t inbound;    /* This is the number of the peer's latest incoming stream. */

    struct cake__transit *transit; /* These large records may still be on their way (stream.c). It may be NULL. */
};

typedef struct cake__group_peers {
    cake__list_t all;
    cake__map_t by_id;
    cake__group_peer_t *self;
    cake__group_clocks_t clocks;
    cake__cluster_time_t time;
    cake__lateness_check_t lateness;
    cake_timer_t tick;
    uint64_t copying_ns; /* This node sends the flag CAKE__GROUP_COPYING until this time. */
    uint64_t patient_ns; /* Until this time, this node or a peer has that flag. */
    cake_watch_t *watch;
    bool is_gossip_stale;
    bool are_hashes_stale;
    bool has_service;
    bool allows_windows; /* No node is known to lack CAKE__FEATURE_PIPELINES (downgrade.c). */
    cake__list_t inbounds;
    uint64_t inbound_count;
    cake__group_limits_t limits; /* Tests may lower these limits after the groups have opened. */
} cake__group_peers_t;

#define CAKE__GROUP_PEERS_FOR_EACH(peer, groups)                                                                       \
    for (cake__group_peer_t *peer = cake__group_peers_next(groups, &(groups)->peers->all); (peer) != NULL;             \
         (peer) = cake__group_peers_next(groups, &(peer)->link))

static inline cake__group_peer_t *cake__group_peers_next(const cake_groups_t *groups, const cake__list_t *link)
{
    return link->next == &groups->peers->all ? NULL : CAKE_CONTAINER_OF(link->next, cake__group_peer_t, link);
}

static inline cake__group_peer_t *cake__group_peer_find(const cake_groups_t *groups, uint16_t node_id)
{
    return cake__map_get_u64(&groups->peers->by_id, node_id);
}

/* Returns whether the peer is up and not late (lateness.h). peer may be NULL. */
static inline bool cake__group_peer_is_prompt(const cake__group_peer_t *peer)
{
    return peer != NULL && peer->is_up && !peer->lateness.is_late;
}

static inline bool cake__groups_are_patient(const cake_groups_t *groups)
{
    return groups->peers->patient_ns > groups->now_ns;
}

/* peers.c */
/* Finds or adds a peer. Returns NULL if there is no memory. Peers stay until the groups close. */
cake__group_peer_t *cake__group_peer_add(cake_groups_t *groups, uint16_t node_id);
/* Each name in kinds ends with a zero byte. */
bool cake__group_kinds_have(cake_slice_t kinds, const char *kind);

static inline bool cake__group_peer_has_kind(const cake__group_peer_t *peer, const char *kind)
{
    return cake__group_kinds_have(cake__buf_slice(&peer->kinds), kind);
}

/* Recomputes whether the peer is up, and informs the groups of a change. */
void cake__group_peer_update(cake__group_peer_t *peer);
/* Notes that bytes have arrived from the peer. */
void cake__group_peer_hear(cake__group_peer_t *peer);
void cake__group_peer_encode_heartbeat(const cake__group_peer_t *peer, cake__buf_t *out);
/* Returns the sender, or NULL if the records that follow the heartbeat must be ignored. */
cake__group_peer_t *cake__group_on_heartbeat(cake_groups_t *groups, uint64_t inbound, cake_slice_t body);
int cake__group_peers_start(cake_groups_t *groups);
void cake__group_peers_stop(cake_groups_t *groups);
void cake__group_peers_free(cake_groups_t *groups);

/* stream.c */
/* Returns whether the peer is up and has room in its outbox. peer may be NULL. */
bool cake__group_peer_can_send(const cake__group_peer_t *peer);
/* Starts a record and returns the buffer for its body, or returns NULL if the record cannot be sent. */
cake__buf_t *cake__group_record_begin(cake__group_peer_t *peer, cake__group_record_kind_t kind, uint64_t group_id);
void cake__group_record_end(cake__group_peer_t *peer);
/* Opens the stream if necessary, and sends a heartbeat unless one is waiting. */
void cake__group_stream_beat(cake__group_peer_t *peer);
void cake__group_streams_deliver_local(cake_groups_t *groups);
/* Discards the unsent records. A stream that has taken a part of a record cannot continue, and is closed. */
void cake__group_stream_drop_outbox(cake__group_peer_t *peer);
void cake__group_streams_flush(cake_groups_t *groups);
int cake__group_streams_start(cake_groups_t *groups);
void cake__group_streams_stop(cake_groups_t *groups);

#endif
