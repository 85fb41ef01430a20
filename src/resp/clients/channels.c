#include "resp/clients/channels.h"

#include "resp/clients/rights.h"
#include "resp/clients/tracking.h"

#define MESSAGES_KEPT (1u << 20) /* bytes */

/* The names of commands and messages begin with it. */
static const char *const letters[] = {[CAKE__CHANNEL] = "", [CAKE__PATTERN] = "p", [CAKE__SHARD] = "s"};

bool cake__has_subscribers(const cake__resp_server_t *server)
{
    const size_t *counts = server->interests.counts;
    return counts[CAKE__CHANNEL] + counts[CAKE__PATTERN] + counts[CAKE__SHARD] > 0;
}

/* ---- messages -----------------------------------------------------------------------------------------------------*/

static bool may_receive(const cake__resp_client_t *client, const cake__message_t *message)
{
    return message->is_event ? cake__may_read(client, message->db, message->key)
                             : message->db == CAKE__NO_DB || cake__may_see_db(client, message->db);
}

static void tell_one(cake__resp_client_t *client, const cake__topic_t *topic, const cake__message_t *message)
{
    const cake__reply_t push = cake__reply_to(client);
    bool is_pattern = topic->kind == CAKE__PATTERN;
    if (client->is_closing)
        return;
    if (topic->kind == CAKE__MONITOR) {
        cake__put_bytes(&client->out, message->text.data, message->text.len);
    } else {
        cake__reply_push(&push, is_pattern ? 4 : 3);
        cake__reply_text(&push, is_pattern ? "pmessage" : topic->kind == CAKE__SHARD ? "smessage" : "message");
        if (is_pattern)
            cake__reply_bulk(&push, topic->name);
        cake__reply_bulk(&push, message->channel);
        cake__reply_bulk(&push, message->text);
    }
    cake__client_pushed(client);
}

static size_t reach_topic(cake__topic_t *topic, const cake__message_t *message, bool tells)
{
    if (topic == NULL)
        return 0;
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    {
        cake__resp_client_t *client = cake__interest_of_topic(link)->client;
        if (!may_receive(client, message))
            continue;
        count++;
        if (tells)
            tell_one(client, topic, message);
    }
    return count;
}

/* How many subscriptions it is for. */
static size_t reach(cake__resp_server_t *server, const cake__message_t *message, bool tells)
{
    cake__list_t *patterns = &server->interests.topics[CAKE__PATTERN];
    size_t count = reach_topic(cake__topic_find(&server->interests, message->kind, message->channel), message, tells);
    for (cake__list_t *link = patterns->next; message->kind == CAKE__CHANNEL && link != patterns; link = link->next)
        if (cake__glob_match(cake__topic_at(link)->name, message->channel))
            count += reach_topic(cake__topic_at(link), message, tells);
    return count;
}

void cake__message_tell(cake__resp_server_t *server, const cake__message_t *message)
{
    (void)reach(server, message, true);
}

void cake__message_encode(const cake__message_t *message, cake__buf_t *messages)
{
    cake__put_u8(messages, (uint8_t)message->kind);
    cake__put_u8(messages, (uint8_t)message->db);
    cake__put_u8(messages, message->is_event);
    cake__put_string(messages, message->key);
    cake__put_string(messages, message->channel);
    cake__put_string(messages, message->text);
}

bool cake__message_add(cake__resp_server_t *server, const cake__message_t *message)
{
    cake__buf_t *messages = &server->messages;
    size_t len = messages->len;
    if (len > CAKE__COMMAND_MAX)
        return false;
    cake__message_encode(message, messages);
    if (server->txn.direct != NULL) /* A consistent write must not commit without its messages. */
        cake__txn_fail(&server->txn, messages->err);
    messages->len = messages->err == 0 ? messages->len : len;
    messages->err = 0;
    return messages->len > len;
}

void cake__messages_tell(cake__resp_server_t *server, cake_slice_t messages, bool relays)
{
    cake__reader_t reader = cake__reader(messages.data, messages.len);
    while (cake__reader_left(&reader) > 0) {
        cake__message_t message = {.kind = (cake__interest_kind_t)cake__get_u8(&reader)};
        message.db = cake__get_u8(&reader);
        message.is_event = cake__get_u8(&reader) != 0;
        message.key = cake__get_string(&reader, SIZE_MAX);
        message.channel = cake__get_string(&reader, SIZE_MAX);
        message.text = cake__get_string(&reader, SIZE_MAX);
        if (reader.err != 0 || message.kind >= CAKE__INTEREST_KINDS || message.db > CAKE__NO_DB)
            return;
        cake__message_tell(server, &message);
        if (relays && !message.is_event && message.kind != CAKE__MONITOR)
            cake__relay_add(server, &message);
    }
}

void cake__messages_send(cake__resp_server_t *server)
{
    cake__messages_tell(server, cake__buf_slice(&server->messages), true);
    if (server->messages.capacity > MESSAGES_KEPT)
        cake__buf_free(&server->messages);
    cake__buf_clear(&server->messages);
}

/* ---- commands -----------------------------------------------------------------------------------------------------*/

static cake__interest_kind_t kind_of(const cake__resp_call_t *call)
{
    return (cake__interest_kind_t)call->command->variant;
}

static void run_publish(cake__resp_call_t *call)
{
    const cake__message_t message = {
        .kind = kind_of(call), .channel = call->argv[1], .text = call->argv[2], .db = cake__client_of(call)->db};
    if (!cake__may_use_channel(call, CAKE_MAY_WRITE, message.channel, false))
        return;
    if (cake__message_add(cake__client_of(call)->server, &message))
        cake__reply_integer(&call->reply, (int64_t)(call->txn->direct != NULL
                                                        ? cake__subscriptions_count(call->txn, &message)
                                                        : reach(cake__client_of(call)->server, &message, false)));
    else
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
}

/* name NULL: there was none. ended: so many of the client's subscriptions count no longer. */
static void confirm(cake__resp_call_t *call, const char *what, const cake_slice_t *name, size_t ended)
{
    cake__interest_kind_t kind = kind_of(call);
    const size_t *counts = cake__client_of(call)->interests.counts;
    size_t count = kind == CAKE__SHARD ? counts[CAKE__SHARD] : counts[CAKE__CHANNEL] + counts[CAKE__PATTERN];
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    cake__put_text(&text, "%s%s", letters[kind], what);
    cake__reply_push(&call->reply, 3);
    cake__reply_buffer(&call->reply, &text);
    if (name != NULL)
        cake__reply_bulk(&call->reply, *name);
    else
        cake__reply_null(&call->reply);
    cake__reply_integer(&call->reply, (int64_t)(count - ended));
}

static bool may_subscribe(cake__resp_call_t *call, cake__interest_kind_t kind)
{
    if (cake__client_of(call)->interests.counts[kind] + call->argc - 1 > CAKE__INTERESTS_MAX) {
        cake__reply_error(&call->reply, "ERR too many subscriptions: the limit is %u per connection",
                          CAKE__INTERESTS_MAX);
        return false;
    }
    for (size_t i = 1; i < call->argc; i++)
        if (!cake__slice_equal(call->argv[i], cake__slice_str(CAKE__INVALIDATIONS)) &&
            !cake__may_use_channel(call, CAKE_MAY_READ, call->argv[i], kind == CAKE__PATTERN))
            return false;
    return true;
}

static void run_subscribe(cake__resp_call_t *call)
{
    cake__interest_kind_t kind = kind_of(call);
    if (!may_subscribe(call, kind)) {
        cake__client_of(call)->server->consistent.epoch = 0; /* The leader has already counted these subscriptions. */
        return;
    }
    if (!cake__has_subscribers(cake__client_of(call)->server))
        cake__relay_listen(cake__client_of(call)->server);
    for (size_t i = 1; i < call->argc; i++) {
        cake__interest_t *subscription = cake__interest_add(cake__client_of(call), kind, call->argv[i], 0);
        if (subscription == NULL) {
            cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
            return;
        }
        subscription->selected_db = cake__client_of(call)->db;
        confirm(call, "subscribe", &call->argv[i], 0);
    }
}

static void run_unsubscribe(cake__resp_call_t *call)
{
    cake__interest_kind_t kind = kind_of(call);
    cake__list_t *all = &cake__client_of(call)->interests.lists[kind];
    if (call->argc == 1 && cake__list_is_empty(all))
        confirm(call, "unsubscribe", NULL, 0);
    while (call->argc == 1 && !cake__list_is_empty(all)) {
        confirm(call, "unsubscribe", &cake__interest_of_client(all->next)->topic->name, 1);
        cake__interest_end(cake__interest_of_client(all->next));
    }
    for (size_t i = 1; i < call->argc; i++) {
        cake__interest_t *interest = cake__interest_find(cake__client_of(call), kind, call->argv[i], 0);
        if (interest != NULL)
            cake__interest_end(interest);
        confirm(call, "unsubscribe", &call->argv[i], 0);
    }
}

/* clang-format off */
const cake__command_t cake__channel_commands[] = {
    {"psubscribe", run_subscribe, -2, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "pattern...", "Subscribes to the channels that match.", .variant = CAKE__PATTERN, .role = ROLE_SUBSCRIBE},
    {"publish", run_publish, 3, CMD_MAY_WRITE | CMD_NO_DATA | CMD_FAST, GROUP_PUBSUB, NO_KEYS,
     "channel message", "Sends a message to the subscribers on all nodes.", .variant = CAKE__CHANNEL,
     .role = ROLE_PUBLISH},
    {"punsubscribe", run_unsubscribe, -1, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "[pattern...]", "Cancels subscriptions to patterns.", .variant = CAKE__PATTERN},
    {"spublish", run_publish, 3, CMD_MAY_WRITE | CMD_NO_DATA | CMD_FAST, GROUP_PUBSUB, NO_KEYS,
     "channel message", "Sends a message on a shard channel.", .variant = CAKE__SHARD, .role = ROLE_PUBLISH},
    {"ssubscribe", run_subscribe, -2, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "channel...", "Subscribes to shard channels.", .variant = CAKE__SHARD, .role = ROLE_SUBSCRIBE},
    {"subscribe", run_subscribe, -2, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "channel...", "Subscribes to channels.", .variant = CAKE__CHANNEL, .role = ROLE_SUBSCRIBE},
    {"sunsubscribe", run_unsubscribe, -1, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "[channel...]", "Cancels subscriptions to shard channels.", .variant = CAKE__SHARD},
    {"unsubscribe", run_unsubscribe, -1, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "[channel...]", "Cancels subscriptions to channels.", .variant = CAKE__CHANNEL},
    {NULL},
};
/* clang-format on */
