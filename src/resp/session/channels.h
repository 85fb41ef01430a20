/* channels.h: messages, and who has subscribed to them. Those of a step go out once it is written. */
#ifndef CAKE_RESP_SESSION_CHANNELS_H
#define CAKE_RESP_SESSION_CHANNELS_H

#include "resp/session/context.h"

extern const cake__command_t cake__channel_commands[];

typedef struct cake__message {
    cake__interest_kind_t kind; /* CAKE__CHANNEL, _SHARD, or _MONITOR */
    cake_slice_t channel, text;
    bool is_event; /* A keyspace notification stays on this node, and goes to the users who may read `key`. */
    unsigned db;   /* Only users with access to this database receive the message. It is CAKE__NO_DB if unknown. */
    cake_slice_t key;
} cake__message_t;

/* Appends the message in the encoding of server->messages. */
void cake__message_encode(const cake__message_t *message, cake__buf_t *messages);

bool cake__has_subscribers(const struct cake__resp_context *context); /* subscriptions change on the loop only */

bool cake__message_add(struct cake__resp_context *context, const cake__message_t *message); /* false: no room */
/* ---- between steps ---- */
/* Delivers messages in the encoding of server->messages, and may also relay them to the other nodes. */
void cake__messages_deliver(struct cake__resp_context *context, cake_slice_t messages, bool relays);
void cake__messages_flush(struct cake__resp_context *context); /* those that were added */
void cake__message_deliver(struct cake__resp_context *context,
                           const cake__message_t *message); /* this node's clients */

#endif
