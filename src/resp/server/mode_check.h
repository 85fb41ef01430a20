/* mode_check.h detects nodes that disagree on whether a database is consistent, or on which of its keys are strong.
 * Such nodes would keep two unrelated values under one key, so only one side may serve the database.
 *
 * Each Redis port publishes its modes by gossip. For each database, the side with more live nodes continues, and the
 * nodes of the other side reject commands. In a tie, the side with the longest-running Redis port continues. Therefore,
 * a node that is started with wrong flags never stops the nodes that were already running. A node does not count if it
 * has no Redis port, or does not serve the database. Version 0.4.0 does not publish its strong keys, so it takes no
 * side on them. A node that lacks one of the consistent databases of the cluster leaves the leadership to other
 * nodes.
 *
 * Gossip takes time, so the side that loses continues for a moment. A database that has changed its mode on a running
 * node therefore *settles*: it rejects commands until no other node serves the old mode. Meanwhile the node takes no
 * side, so a slower node stays ready. If the other nodes do not follow within SETTLE_MS, the sides decide. */
#ifndef CAKE_RESP_SERVER_MODE_CHECK_H
#define CAKE_RESP_SERVER_MODE_CHECK_H

#include <stdatomic.h>

#include <datacake/redis.h>

#include "resp/protocol/reply.h"

struct cake__resp_server;

typedef struct cake__mode_check {
    cake_watch_t *watch;
    cake_timer_t retry; /* The timer runs while a database settles, and after a lack of memory. */
    /* Each element is the ID of a node whose mode overrules this node's mode of the database, or 0. The event loop
     * writes the array, and steps read it. */
    _Atomic uint16_t overruled_by[CAKE_REDIS_DBS_MAX];
    /* Bit N is set while a live node disagrees about database N, whichever side continues. */
    uint32_t disputed_dbs;
    /* Bit N is set if the latest dispute about database N concerns its strong keys. */
    _Atomic uint32_t strong_disputes;
    uint64_t prefixes_hash; /* The hash identifies this node's strong prefixes, and is 0 without any. */
    bool is_published;
    uint32_t settling_dbs;
    uint64_t settled_ns; /* Those databases stop waiting at this time. */
} cake__mode_check_t;

/* Publishes the modes, and warns about keys that a change of mode has hidden. Call cake__mode_check_stop even after an
 * error. */
int cake__mode_check_start(struct cake__resp_server *server);
void cake__mode_check_stop(struct cake__resp_server *server);
/* Publishes the new modes of these databases, and lets them settle. Returns 0 or CAKE_ENOMEM. */
int cake__mode_check_renew(struct cake__resp_server *server, uint32_t dbs);

/* Returns a mask in which bit N is set if this node must not serve database N. */
uint32_t cake__overruled_dbs(const struct cake__resp_server *server);

/* Returns false, and replies with the error, if this node must not serve the database. */
bool cake__mode_check_admit(const struct cake__resp_server *server, const cake__reply_t *reply, unsigned db);

#endif
