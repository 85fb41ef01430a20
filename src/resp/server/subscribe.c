/* subscribe.c implements SUBSCRIBE, UNSUBSCRIBE and their variants. */
#include "resp/server/server.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"

/* The names of the commands and their replies begin with this letter. */
static const char *const letters[] = {[CAKE__CHANNEL] = "", [CAKE__PATTERN] = "p", [CAKE__SHARD] = "s"};

static cake__interest_kind_t kind_of(const cake__resp_call_t *call)
{
    return (cake__interest_kind_t)call->command->variant;
}

/* The name is NULL if the client had no subscription. The count in the reply omits `ended` subscriptions. */
static void confirm(cake__resp_call_t *call, const char *what, const cake_slice_t *name, size_t ended)
{
    cake__interest_kind_t kind = kind_of(call);
    const size_t *counts = cake__session_of(call)->interests.counts;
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
    if (cake__session_of(call)->interests.counts[kind] + call->argc - 1 > CAKE__INTERESTS_MAX) {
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
    if (!cake__has_subscribers(&cake__client_of(call)->server->context))
        cake__relay_listen(cake__client_of(call)->server);
    for (size_t i = 1; i < call->argc; i++) {
        cake__interest_t *subscription = cake__interest_add(cake__session_of(call), kind, call->argv[i], 0);
        if (subscription == NULL) {
            cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
            return;
        }
        subscription->selected_db = cake__session_of(call)->state.db;
        confirm(call, "subscribe", &call->argv[i], 0);
    }
}

static void run_unsubscribe(cake__resp_call_t *call)
{
    cake__interest_kind_t kind = kind_of(call);
    cake__list_t *all = &cake__session_of(call)->interests.lists[kind];
    if (call->argc == 1 && cake__list_is_empty(all))
        confirm(call, "unsubscribe", NULL, 0);
    while (call->argc == 1 && !cake__list_is_empty(all)) {
        confirm(call, "unsubscribe", &cake__interest_of_session(all->next)->topic->name, 1);
        cake__interest_end(cake__interest_of_session(all->next));
    }
    for (size_t i = 1; i < call->argc; i++) {
        cake__interest_t *interest = cake__interest_find(cake__session_of(call), kind, call->argv[i], 0);
        if (interest != NULL)
            cake__interest_end(interest);
        confirm(call, "unsubscribe", &call->argv[i], 0);
    }
}

/* clang-format off */
const cake__command_t cake__subscribe_commands[] = {
    {"psubscribe", run_subscribe, -2, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "pattern...", "Subscribes to the channels that match.", .variant = CAKE__PATTERN, .role = ROLE_SUBSCRIBE},
    {"punsubscribe", run_unsubscribe, -1, CMD_ON_LOOP | CMD_PUSHES | CMD_NO_BATCH | CMD_ALLOW_SUBSCRIBED, GROUP_PUBSUB,
     NO_KEYS, "[pattern...]", "Cancels subscriptions to patterns.", .variant = CAKE__PATTERN},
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
