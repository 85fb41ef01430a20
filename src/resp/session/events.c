#include "resp/session/events.h"

#include <stdio.h>

#include "resp/session/channels.h"
#include "types/engine/direct.h"

/* The position of a letter is the bit of its class. The letters have the same meaning as in Redis. */
static const char classes[] = "g$lshzxetdnKEm";
#define ALL_CLASSES 0x3ffu /* The letter A stands for these classes. */

static unsigned bit_of(char class)
{
    const char *at = class == '\0' ? NULL : strchr(classes, class);
    return at == NULL ? 0 : 1u << (at - classes);
}

bool cake__events_read(cake_slice_t text, unsigned *events)
{
    *events = 0;
    for (const char *at = text.data; at != (const char *)text.data + text.len; at++) {
        if (*at != 'A' && bit_of(*at) == 0)
            return false;
        *events |= *at == 'A' ? ALL_CLASSES : bit_of(*at);
    }
    return true;
}

void cake__events_text(unsigned events, char out[CAKE__EVENTS_TEXT])
{
    if ((events & ALL_CLASSES) == ALL_CLASSES) {
        *out++ = 'A';
        events &= ~ALL_CLASSES;
    }
    for (const char *at = classes; *at != '\0'; at++)
        if ((events & bit_of(*at)) != 0)
            *out++ = *at;
    *out = '\0';
}

bool cake__events_are_wanted(const cake__resp_context_t *context, char class)
{
    return context->events != 0 && (context->events & bit_of(class)) != 0 &&
           (context->txn.direct != NULL || cake__has_subscribers(context));
}

void cake__events_publish(cake__resp_context_t *context, unsigned db, const char *event, cake_slice_t key)
{
    char name[64];
    cake__message_t message = {
        .kind = CAKE__CHANNEL, .is_event = true, .db = db, .key = key, .origin = context->event_origin};
    if (context->event_alias != NULL && (strcmp(event, "del") == 0 || strcmp(event, "restore") == 0))
        event = context->event_alias;
    if ((context->events & bit_of('K')) != 0) {
        cake__buf_t channel = {.alloc = context->alloc};
        cake__put_text(&channel, "__keyspace@%u__:", db);
        cake__put_bytes(&channel, key.data, key.len);
        message.channel = cake__buf_slice(&channel);
        message.text = cake__slice_str(event);
        if (channel.err == 0)
            cake__message_add(context, &message);
        else if (context->txn.direct != NULL)
            cake__txn_fail(&context->txn, channel.err);
        cake__buf_free(&channel);
    }
    if ((context->events & bit_of('E')) != 0) {
        message.channel = cake__slice(name, (size_t)snprintf(name, sizeof name, "__keyevent@%u__:%s", db, event));
        message.text = key;
        cake__message_add(context, &message);
    }
}

bool cake__is_notified(const cake__resp_call_t *call, char class)
{
    return cake__events_are_wanted(cake__session_of(call)->context, class);
}

void cake__notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key)
{
    cake__resp_context_t *context = cake__session_of(call)->context;
    const unsigned db = call->txn->direct != NULL ? call->txn->direct->db : cake__session_of(call)->state.db;
    if (class != 'n' && class != 'm' && call->txn->copy == NULL &&
        cake__topic_find(&context->interests, CAKE__WATCHED, key) != NULL) {
        cake__put_u8(&context->changes.modified, (uint8_t)db);
        cake__put_string(&context->changes.modified, key);
        cake__txn_fail(call->txn, context->changes.modified.err);
    }
    if (cake__is_notified(call, class))
        cake__events_publish(context, db, event, key);
}
