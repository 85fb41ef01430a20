/* feed.h brings the committed effects of an executor's group to every node, and shows a node when they stop arriving.
 *
 * A node whose replica is *current* takes the effects from its own log. Every other node is a *listener*: it has no
 * replica, its replica is still catching up, or its link to the leader is broken. A listener sends LISTEN to a *source*
 * twice a second, even when it is idle. The source is the leader if possible, and otherwise any current follower.
 *
 *      LISTEN      u64 history | varint number of the listener's latest effects | u8 wants effects
 *      EFFECTS     u64 history | varint number | effects
 *      PROGRESS    u64 history | varint number of the source's latest effects | u8 includes effects | u16 leader
 *
 * A source first sends the effects that a new listener has missed, as far as its log has them, and then all new effects
 * for as long as the listener keeps asking. PROGRESS follows those effects on the same stream, so it is both the
 * leader's heartbeat and the proof that nothing is missing. A listener asks for effects only while it has a use for
 * them, because they would compete with its snapshot for a slow link.
 *
 * Version 0.3.0 is no source. Its leader sends effects to all nodes without a replica, and its STATUS records serve as
 * heartbeats. Later leaders do the same, except in a shard. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_EXECUTOR_FEED_H
#define CAKE_GROUP_EXECUTOR_FEED_H

#include "group/wire.h"

struct cake__group_peer;

/* Each time is 0 before the event has first happened. */
typedef struct cake__feed {
    uint64_t number;     /* The executor has received or skipped the effects up to this number. */
    uint64_t published;  /* The local replica has done the same up to this number. */
    uint64_t heard_ns;   /* Another node has last shown at this time that the group has a leader. */
    uint64_t fed_ns;     /* The effects were last known to arrive at this time. */
    uint64_t current_ns; /* The local replica has applied all entries that it knew to be committed at this time. */
    uint64_t goal;       /* The local replica knew this index to be committed at goal_ns. */
    uint64_t goal_ns;
    uint64_t listen_ns; /* The node sends its next LISTEN records at this time. */
    uint64_t wanted_ns; /* cake__executor_listen_now was last called at this time. */
    uint64_t attached_ns;
    cake__buf_t leases; /* This array has an element for each listener that has asked this node for effects. */
    uint16_t source;    /* This member and the next one are node IDs from the latest PROGRESS record. */
    uint16_t leader;
    unsigned searches; /* So many rounds of LISTEN records have had no source. */
    bool has_asked;    /* The latest LISTEN has asked for effects. */
} cake__feed_t;

typedef struct cake__feed_state {
    bool hears_leader; /* The group has a leader that this node can reach, directly or through a follower. */
    bool has_path;     /* In addition, the connection to that leader or follower is still up. */
    bool is_fed;       /* The effects have arrived without interruption, or with one that an election explains. */
    bool is_silent;    /* The node has heard no leader for longer than an election or a search needs. */
} cake__feed_state_t;

/* group may be NULL. */
cake__feed_state_t cake__feed_state(const cake_group_t *group);
/* The turn calls this function for every touched group. */
void cake__feed_advance(cake_group_t *group);

void cake__feed_on_listen(cake_group_t *group, struct cake__group_peer *peer, cake_slice_t body);
void cake__feed_on_effects(const cake_group_t *group, cake_slice_t body);
void cake__feed_on_progress(cake_group_t *group, const struct cake__group_peer *peer, cake_slice_t body);
void cake__feed_on_status(const cake_group_t *group, const struct cake__group_peer *peer,
                          const cake__group_status_t *status);

#endif
