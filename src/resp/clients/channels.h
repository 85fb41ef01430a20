/* channels.h: who has subscribed to what. Messages of a step go out once it is written. */
#ifndef CAKE_RESP_CHANNELS_H
#define CAKE_RESP_CHANNELS_H

#include "base/map.h"
#include "resp/clients/client.h"

/* Of a server. */
typedef struct cake__channels {
    cake__map_t names;    /* -> the first cake__subscription_t */
    cake__map_t patterns; /* the same */
    cake__buf_t messages; /* channel string, text string; until the step is written */
} cake__channels_t;

/* Of a client. */
typedef struct cake__subscription {
    struct cake__subscription *next_of_name, *next_of_client;
    cake__resp_client_t *client;
    bool is_pattern;
    cake_slice_t name; /* behind the struct */
} cake__subscription_t;

void cake__publish(struct cake__resp_server *server, cake_slice_t channel, cake_slice_t text); /* with this step */
size_t cake__publish_reaches(const struct cake__resp_server *server, cake_slice_t channel);
void cake__publish_now(struct cake__resp_server *server); /* those of the step */
void cake__unsubscribe_all(cake__resp_client_t *client);

/* Tells of a change of a key, if somebody has asked for that (CONFIG SET notify-keyspace-events). class: as there. */
void cake__notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key);
void cake__notify_expired(struct cake__resp_server *server, unsigned db, cake_slice_t key); /* on the loop */
bool cake__notify_set(struct cake__resp_server *server, cake_slice_t classes); /* false: there is no such one */

#endif
