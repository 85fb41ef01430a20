#include "resp/session/channels.h"

#include "resp/session/rights.h"
#include "resp/session/tracking.h"

#define MESSAGES_KEPT (1u << 20) /* An empty buffer of messages keeps at most this capacity. */
#define HAS_ORIGIN    2u         /* A u16 origin follows this value of the encoded is_event. */

bool cake__has_subscribers(const cake__resp_context_t *context)
{
    const size_t *counts = context->interests.counts;
    return counts[CAKE__CHANNEL] + counts[CAKE__PATTERN] + counts[CAKE__SHARD] > 0;
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

/* Cluster clients subscribe to the keyspace events of every primary. The nodes learn of moves and of new leaders at
 * different times, so only the origin in the log lets all nodes choose the same primary for an event. */
static bool may_receive(const cake__session_t *session, const cake__message_t *message)
{
    if (message->origin != 0 && session->is_cluster &&
        session->context->host->is_mapped_elsewhere(session->context, message->origin))
        return false;
    return message->is_event ? cake__may_read(session, message->db, message->key)
                             : message->db == CAKE__NO_DB || cake__may_see_db(session, message->db);
}

static void deliver_to(cake__session_t *session, const cake__topic_t *topic, const cake__message_t *message)
{
    const cake__reply_t push = cake__reply_to(session);
    bool is_pattern = topic->kind == CAKE__PATTERN;
    if (session->is_closing)
        return;
    if (topic->kind == CAKE__MONITOR) {
        cake__put_bytes(&session->out, message->text.data, message->text.len);
    } else {
        cake__reply_push(&push, is_pattern ? 4 : 3);
        cake__reply_text(&push, is_pattern ? "pmessage" : topic->kind == CAKE__SHARD ? "smessage" : "message");
        if (is_pattern)
            cake__reply_bulk(&push, topic->name);
        cake__reply_bulk(&push, message->channel);
        cake__reply_bulk(&push, message->text);
    }
    cake__session_pushed(session);
}

static size_t reach_topic(cake__topic_t *topic, const cake__message_t *message, bool delivers)
{
    if (topic == NULL)
        return 0;
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    {
        cake__session_t *session = cake__interest_of_topic(link)->session;
        if (!may_receive(session, message))
            continue;
        count++;
        if (delivers)
            deliver_to(session, topic, message);
    }
    return count;
}

/* Returns the number of subscriptions that match the message. */
static size_t reach(cake__resp_context_t *context, const cake__message_t *message, bool delivers)
{
    cake__list_t *patterns = &context->interests.topics[CAKE__PATTERN];
    size_t count =
        reach_topic(cake__topic_find(&context->interests, message->kind, message->channel), message, delivers);
    for (cake__list_t *link = patterns->next; message->kind == CAKE__CHANNEL && link != patterns; link = link->next)
        if (cake__glob_match(cake__topic_at(link)->name, message->channel))
            count += reach_topic(cake__topic_at(link), message, delivers);
    return count;
}

void cake__message_deliver(cake__resp_context_t *context, const cake__message_t *message)
{
    (void)reach(context, message, true);
}

void cake__message_encode(const cake__message_t *message, cake__buf_t *messages)
{
    cake__put_u8(messages, (uint8_t)message->kind);
    cake__put_u8(messages, (uint8_t)message->db);
    cake__put_u8(messages, message->origin != 0 ? HAS_ORIGIN : message->is_event);
    if (message->origin != 0)
        cake__put_u16(messages, message->origin);
    cake__put_string(messages, message->key);
    cake__put_string(messages, message->channel);
    cake__put_string(messages, message->text);
}

static bool read_message(cake__reader_t *reader, cake__message_t *message)
{
    if (cake__reader_left(reader) == 0)
        return false;
    message->kind = (cake__interest_kind_t)cake__get_u8(reader);
    message->db = cake__get_u8(reader);
    const uint8_t event = cake__get_u8(reader);
    message->is_event = event != 0;
    message->origin = event == HAS_ORIGIN ? cake__get_u16(reader) : 0;
    message->key = cake__get_string(reader, SIZE_MAX);
    message->channel = cake__get_string(reader, SIZE_MAX);
    message->text = cake__get_string(reader, SIZE_MAX);
    return reader->err == 0 && message->kind < CAKE__INTEREST_KINDS && message->db <= CAKE__NO_DB;
}

bool cake__message_add(cake__resp_context_t *context, const cake__message_t *message)
{
    cake__buf_t *messages = &context->messages;
    size_t len = messages->len;
    if (len > CAKE__COMMAND_MAX)
        return false;
    cake__message_encode(message, messages);
    if (context->txn.direct != NULL) /* A consistent write must not commit without its messages. */
        cake__txn_fail(&context->txn, messages->err);
    messages->len = messages->err == 0 ? messages->len : len;
    messages->err = 0;
    return messages->len > len;
}

void cake__messages_deliver(cake__resp_context_t *context, cake_slice_t messages, bool relays)
{
    cake__reader_t reader = cake__reader(messages.data, messages.len);
    for (cake__message_t message; read_message(&reader, &message);) {
        cake__message_deliver(context, &message);
        if (relays && !message.is_event && message.kind != CAKE__MONITOR)
            context->host->relay(context, &message);
    }
}

void cake__messages_flush(cake__resp_context_t *context)
{
    cake__messages_deliver(context, cake__buf_slice(&context->messages), true);
    if (context->messages.capacity > MESSAGES_KEPT)
        cake__buf_free(&context->messages);
    cake__buf_clear(&context->messages);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static void run_publish(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__mode_t *mode = cake__selected_db(session)->mode;
    const cake__message_t message = {.kind = (cake__interest_kind_t)call->command->variant,
                                     .channel = call->argv[1],
                                     .text = call->argv[2],
                                     .db = session->state.db};
    if (!cake__may_use_channel(call, CAKE_MAY_WRITE, message.channel, false))
        return;
    if (!cake__message_add(session->context, &message))
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
    else if (mode->count_subscribers != NULL)
        cake__reply_integer(&call->reply, (int64_t)mode->count_subscribers(call->txn, &message));
    else
        cake__reply_integer(&call->reply, (int64_t)reach(session->context, &message, false));
}

/* clang-format off */
const cake__command_t cake__channel_commands[] = {
    {"publish", run_publish, 3, CMD_MAY_WRITE | CMD_NO_DATA | CMD_FAST, GROUP_PUBSUB, NO_KEYS,
     "channel message", "Sends a message to the subscribers on all nodes.", .variant = CAKE__CHANNEL,
     .role = ROLE_PUBLISH},
    {"spublish", run_publish, 3, CMD_MAY_WRITE | CMD_NO_DATA | CMD_FAST, GROUP_PUBSUB, NO_KEYS,
     "channel message", "Sends a message on a shard channel.", .variant = CAKE__SHARD, .role = ROLE_PUBLISH},
    {NULL},
};
/* clang-format on */
