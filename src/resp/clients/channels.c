#include "resp/clients/channels.h"

#include <stdio.h>

#include "resp/commands/table.h"
#include "resp/server.h"

static cake__map_t *map_of(cake__channels_t *channels, bool is_pattern)
{
    return is_pattern ? &channels->patterns : &channels->names;
}

/* ---- messages -----------------------------------------------------------------------------------------------------*/

static void tell(cake__resp_client_t *client, const cake__subscription_t *by, cake_slice_t channel, cake_slice_t text)
{
    const cake__reply_t push = {.out = &client->out, .version = client->version};
    cake__reply_push(&push, by->is_pattern ? 4 : 3);
    cake__reply_text(&push, by->is_pattern ? "pmessage" : "message");
    if (by->is_pattern)
        cake__reply_bulk(&push, by->name);
    cake__reply_bulk(&push, channel);
    cake__reply_bulk(&push, text);
    cake__client_pushed(client);
}

static size_t tell_all(cake__channels_t *channels, cake_slice_t channel, const cake_slice_t *text)
{
    size_t count = 0;
    cake__subscription_t *by = cake__map_get(&channels->names, channel);
    for (; by != NULL; by = by->next_of_name, count++) {
        if (text != NULL)
            tell(by->client, by, channel, *text);
    }
    for (size_t cursor = 0; (by = cake__map_next(&channels->patterns, &cursor)) != NULL;) {
        for (bool fits = cake__glob(by->name, channel); fits && by != NULL; by = by->next_of_name, count++) {
            if (text != NULL)
                tell(by->client, by, channel, *text);
        }
    }
    return count;
}

size_t cake__publish_reaches(const cake__resp_server_t *server, cake_slice_t channel)
{
    return tell_all((cake__channels_t *)(uintptr_t)&server->channels, channel, NULL);
}

void cake__publish(cake__resp_server_t *server, cake_slice_t channel, cake_slice_t text)
{
    cake__put_string(&server->channels.messages, channel);
    cake__put_string(&server->channels.messages, text);
}

void cake__publish_now(cake__resp_server_t *server)
{
    cake__buf_t messages = server->channels.messages;
    cake__reader_t reader = cake__reader(messages.data, messages.len);
    if (messages.len == 0)
        return;
    cake__buf_init(&server->channels.messages, server->alloc);
    while (cake__reader_left(&reader) > 0 && reader.err == 0) {
        const cake_slice_t channel = cake__get_string(&reader, SIZE_MAX), text = cake__get_string(&reader, SIZE_MAX);
        (void)tell_all(&server->channels, channel, &text);
    }
    cake__buf_free(&messages);
}

#define CLASSES "g$lshzxetdn"
#define ALL     9u /* of them are meant by A */

bool cake__notify_set(cake__resp_server_t *server, cake_slice_t classes)
{
    static const char known[] = CLASSES "KE";
    const char *given = classes.data;
    bool has[sizeof known] = {false}, has_all = true;
    char *out = server->notifies;
    for (size_t i = 0; i < classes.len; i++) {
        const char *at = given[i] == '\0' ? NULL : strchr(known, given[i]);
        if (at == NULL && given[i] != 'A')
            return false;
        for (size_t k = 0; k < ALL && given[i] == 'A'; k++)
            has[k] = true;
        if (at != NULL)
            has[at - known] = true;
    }
    for (size_t k = 0; k < ALL; k++)
        has_all &= has[k];
    if (has_all)
        *out++ = 'A';
    for (size_t k = has_all ? ALL : 0; known[k] != '\0'; k++) {
        if (has[k])
            *out++ = known[k];
    }
    *out = '\0';
    return true;
}

static bool is_told(const cake__resp_server_t *server, char class)
{
    return server->notifies[0] != '\0' && (strchr(server->notifies, class) != NULL ||
                                           (strchr(server->notifies, 'A') != NULL && class != 'n' && class != 'd'));
}

static void notify(cake__resp_server_t *server, unsigned db, char class, const char *event, cake_slice_t key)
{
    const char *told = server->notifies;
    char name[CAKE_KEY_MAX + 64];
    if (!is_told(server, class))
        return;
    if (strchr(told, 'K') != NULL) {
        int len = snprintf(name, sizeof name, "__keyspace@%u__:", db);
        memcpy(name + len, key.data, key.len);
        cake__publish(server, cake__slice(name, (size_t)len + key.len), cake__slice_str(event));
    }
    if (strchr(told, 'E') != NULL) {
        int len = snprintf(name, sizeof name, "__keyevent@%u__:%s", db, event);
        cake__publish(server, cake__slice(name, (size_t)len), key);
    }
}

/* g: any key, $ l s h z: of that type, x: its time came, n: a new one; K E: under the key's name, or the event's. */
void cake__notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key)
{
    notify(call->client->server, call->client->db, class, event, key);
}

void cake__notify_expired(cake__resp_server_t *server, unsigned db, cake_slice_t key)
{
    if (server->is_reading)
        return; /* the messages are those of a step */
    notify(server, db, 'x', "expired", key);
    if (!server->is_running)
        cake__publish_now(server);
}

/* ---- subscriptions ------------------------------------------------------------------------------------------------*/

static cake__subscription_t *find(const cake__resp_client_t *client, bool is_pattern, cake_slice_t name)
{
    cake__subscription_t *at = client->subscribed;
    while (at != NULL && (at->is_pattern != is_pattern || !cake__slice_equal(at->name, name)))
        at = at->next_of_client;
    return at;
}

static bool subscribe(cake__resp_client_t *client, bool is_pattern, cake_slice_t name)
{
    cake__map_t *map = map_of(&client->server->channels, is_pattern);
    if (find(client, is_pattern, name) != NULL)
        return true;
    cake__subscription_t *made = cake__malloc(client->server->alloc, sizeof *made + name.len);
    if (made == NULL)
        return false;
    *made = (cake__subscription_t){.next_of_name = cake__map_get(map, name),
                                   .next_of_client = client->subscribed,
                                   .client = client,
                                   .is_pattern = is_pattern,
                                   .name = cake__slice(made + 1, name.len)};
    if (name.len > 0)
        memcpy(made + 1, name.data, name.len);
    if (cake__map_put(map, made->name, made) != 0) {
        cake__free(client->server->alloc, made);
        return false;
    }
    client->subscribed = made;
    client->subscriptions++;
    return true;
}

static void end_one(cake__subscription_t *ended)
{
    cake__resp_client_t *client = ended->client;
    cake__map_t *map = map_of(&client->server->channels, ended->is_pattern);
    cake__subscription_t *first = cake__map_get(map, ended->name), **at = &client->subscribed;
    while (*at != ended)
        at = &(*at)->next_of_client;
    *at = ended->next_of_client;
    client->subscriptions--;
    if (first == ended && ended->next_of_name == NULL) {
        (void)cake__map_remove(map, ended->name);
    } else if (first == ended) {
        (void)cake__map_put(map, ended->next_of_name->name, ended->next_of_name); /* replacing never fails */
    } else {
        while (first->next_of_name != ended)
            first = first->next_of_name;
        first->next_of_name = ended->next_of_name;
    }
    cake__free(client->server->alloc, ended);
}

void cake__unsubscribe_all(cake__resp_client_t *client)
{
    while (client->subscribed != NULL)
        end_one(client->subscribed);
}

static void confirm(cake__resp_call_t *call, const char *what, const cake_slice_t *name)
{
    cake__reply_push(&call->reply, 3);
    cake__reply_text(&call->reply, what);
    if (name != NULL)
        cake__reply_bulk(&call->reply, *name);
    else
        cake__reply_null(&call->reply);
    cake__reply_integer(&call->reply, (int64_t)call->client->subscriptions);
}

static void subscribe_to(cake__resp_call_t *call, bool is_pattern)
{
    for (size_t i = 1; i < call->count; i++) {
        if (!subscribe(call->client, is_pattern, call->words[i])) {
            cake__reply_error(&call->reply, "OOM out of memory");
            return;
        }
        confirm(call, is_pattern ? "psubscribe" : "subscribe", &call->words[i]);
    }
}

static void unsubscribe_from(cake__resp_call_t *call, bool is_pattern)
{
    const char *what = is_pattern ? "punsubscribe" : "unsubscribe";
    if (call->client->subscriptions == 0 && call->count > 1) {
        cake__reply_error(&call->reply, "NOSUB '%s' command executed not in subscribed mode", what);
        return;
    }
    cake__subscription_t *found;
    size_t told = 0;
    for (size_t i = 1; i < call->count; i++, told++) {
        if ((found = find(call->client, is_pattern, call->words[i])) != NULL)
            end_one(found);
        confirm(call, what, &call->words[i]);
    }
    for (cake__subscription_t *at = call->client->subscribed, *next; call->count == 1 && at != NULL; at = next) {
        next = at->next_of_client;
        if (at->is_pattern != is_pattern)
            continue;
        uint8_t room[256];
        size_t len = (size_t)cake__min_u64(at->name.len, sizeof room);
        memcpy(room, at->name.data, len);
        const cake_slice_t name = cake__slice(room, len);
        end_one(at);
        confirm(call, what, &name);
        told++;
    }
    if (told == 0)
        confirm(call, what, NULL);
}

static void run_subscribe(cake__resp_call_t *call)
{
    subscribe_to(call, false);
}

static void run_psubscribe(cake__resp_call_t *call)
{
    subscribe_to(call, true);
}

static void run_unsubscribe(cake__resp_call_t *call)
{
    unsubscribe_from(call, false);
}

static void run_punsubscribe(cake__resp_call_t *call)
{
    unsubscribe_from(call, true);
}

static void run_publish(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)cake__publish_reaches(call->client->server, call->words[1]));
    cake__publish(call->client->server, call->words[1], call->words[2]);
}

static void run_pubsub(cake__resp_call_t *call)
{
    cake__channels_t *channels = &call->client->server->channels;
    cake__subscription_t *at;
    size_t count = 0;
    if (cake__word_is(call->words[1], "channels") && call->count <= 3) {
        for (int tells = 0; tells < 2; tells++) {
            for (size_t cursor = 0; (at = cake__map_next(&channels->names, &cursor)) != NULL;) {
                if (call->count == 3 && !cake__glob(call->words[2], at->name))
                    continue;
                count += !tells;
                if (tells)
                    cake__reply_bulk(&call->reply, at->name);
            }
            if (!tells)
                cake__reply_array(&call->reply, count);
        }
    } else if (cake__word_is(call->words[1], "numsub")) {
        cake__reply_array(&call->reply, 2 * (call->count - 2));
        for (size_t i = 2; i < call->count; i++) {
            count = 0;
            for (at = cake__map_get(&channels->names, call->words[i]); at != NULL; at = at->next_of_name)
                count++;
            cake__reply_bulk(&call->reply, call->words[i]);
            cake__reply_integer(&call->reply, (int64_t)count);
        }
    } else if (cake__word_is(call->words[1], "numpat") && call->count == 2) {
        cake__reply_integer(&call->reply, (int64_t)channels->patterns.count);
    } else {
        cake__reply_error(&call->reply, "ERR unknown subcommand '%.*s'. Try PUBSUB HELP.",
                          (int)cake__min_u64(call->words[1].len, 128), (const char *)call->words[1].data);
    }
}

const cake__command_t cake__channel_commands[] = {
    {"psubscribe", run_psubscribe, -2, CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {"publish", run_publish, 3, 0, 0, 0, 0},
    {"pubsub", run_pubsub, -2, 0, 0, 0, 0},
    {"punsubscribe", run_punsubscribe, -1, CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {"subscribe", run_subscribe, -2, CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {"unsubscribe", run_unsubscribe, -1, CAKE__COMMAND_STATE | CAKE__COMMAND_SUBSCRIBED, 0, 0, 0},
    {NULL},
};
