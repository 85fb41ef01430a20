/* events.h: keyspace notifications (notify-keyspace-events).
 *
 * The class of an event is its letter in that setting. */
#ifndef CAKE_RESP_SESSION_EVENTS_H
#define CAKE_RESP_SESSION_EVENTS_H

#include "resp/session/context.h"

#define CAKE__EVENTS_TEXT 20u

/* Returns false if the text has an unknown class. */
bool cake__events_read(cake_slice_t classes, unsigned *events);
void cake__events_text(unsigned events, char out[CAKE__EVENTS_TEXT]);
bool cake__events_are_wanted(const cake__resp_context_t *context, char class);
/* Adds the messages of an event to context->messages. */
void cake__events_publish(cake__resp_context_t *context, unsigned db, const char *event, cake_slice_t key);

/* The next two functions implement `wants_events` and `notify` of cake__caller_ops_t. */
bool cake__is_notified(const cake__resp_call_t *call, char class);
void cake__notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key);

#endif
