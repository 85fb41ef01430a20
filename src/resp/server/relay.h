/* relay.h: carries published messages to the other nodes, at most once and in order.
 *
 *      request    version 1, the sender's ID u16, its run u64, a number u64; each message: flags u8, channel, text
 *      response   whether the node has subscribers, u8
 *
 * Bit 0 of the flags marks a shard channel. The other bits are the publisher's database plus 1. They are 0 if either
 * node runs version 0.2.0. The flags 128 mark a record of redirect.h instead of a message. A call with such records has
 * version 2, which older nodes refuse.
 *
 * Each node has one call in flight, and further messages accumulate meanwhile. A node without subscribers is skipped
 * for a second, or until it makes a call. A node makes an empty call when it gets its first subscriber. */
#ifndef CAKE_RESP_SERVER_RELAY_H
#define CAKE_RESP_SERVER_RELAY_H

#include "resp/session/channels.h"

struct cake__resp_server;

typedef struct cake__relay {
    cake__list_t lines;   /* The list has a link to each other node. */
    cake__buf_t received; /* The messages of other nodes wait here for the end of a step. */
    cake_deferred_t flush;
    uint64_t number; /* The last call had this number. */
    uint64_t sent;   /* A message counts once for each node, here and in `lost`. */
    uint64_t lost;

    bool is_serving;
} cake__relay_t;

void cake__relay_init(struct cake__resp_server *server);
int cake__relay_start(struct cake__resp_server *server);
/* The relay has stopped once is_serving is false and no calls are in flight. */
void cake__relay_stop(struct cake__resp_server *server);
void cake__relay_free(struct cake__resp_server *server);
/* Queues a record of redirect.h for one node. Like a message, the record may be lost. */
void cake__relay_add_record(struct cake__resp_server *server, uint16_t node_id, cake_slice_t header, cake_slice_t keys);

/* ---- Between steps ---- */
void cake__relay_add(struct cake__resp_server *server, const cake__message_t *message);
/* Informs the other nodes that this node gets its first subscriber. */
void cake__relay_listen(struct cake__resp_server *server);
/* Delivers the messages that other nodes have sent. */
void cake__relay_deliver(struct cake__resp_server *server);

#endif
