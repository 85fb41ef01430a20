/* channels.h: published messages and their delivery. The messages of a step are delivered once the step is written. */
#ifndef CAKE_RESP_SESSION_CHANNELS_H
#define CAKE_RESP_SESSION_CHANNELS_H

#include "resp/session/context.h"

extern const cake__command_t cake__channel_commands[];

typedef struct cake__message {
    cake__interest_kind_t kind; /* The kind is CAKE__CHANNEL, CAKE__SHARD or CAKE__MONITOR. */
    cake_slice_t channel, text;
    bool is_event; /* A keyspace notification stays on this node, and goes to the users who may read `key`. */
    unsigned db;   /* Only users with access to this database receive the message. CAKE__NO_DB means unknown. */
    cake_slice_t key;
    uint16_t origin; /* Unless the ID is 0, only the Cluster port for this leader delivers the keyspace notification. */
} cake__message_t;

/* Appends the message in the encoding of context->messages. */
void cake__message_encode(const cake__message_t *message, cake__buf_t *messages);

/* Subscriptions change only on the event loop, so a step may call this function. */
bool cake__has_subscribers(const struct cake__resp_context *context);

/* Adds a message to context->messages. Returns false if there is no room. */
bool cake__message_add(struct cake__resp_context *context, const cake__message_t *message);
/* ---- Between steps ---- */
/* Delivers messages in the encoding of context->messages, and may also relay them to the other nodes. */
void cake__messages_deliver(struct cake__resp_context *context, cake_slice_t messages, bool relays);
/* Delivers and relays the messages that were added. */
void cake__messages_flush(struct cake__resp_context *context);
/* Delivers a message to the subscribers of this node. */
void cake__message_deliver(struct cake__resp_context *context, const cake__message_t *message);

#endif
