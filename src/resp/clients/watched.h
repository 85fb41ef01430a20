/* watched.h: keys that clients watch (WATCH), and whether one has changed since. While a step reads on another thread,
 * changes wait in `late`. */
#ifndef CAKE_RESP_WATCHED_H
#define CAKE_RESP_WATCHED_H

#include "base/map.h"
#include "resp/clients/client.h"

typedef struct cake__watched {
    cake__map_t by_key; /* hash of database and key -> the first cake__watched_key_t */
    cake__buf_t late;   /* such hashes */
} cake__watched_t;

/* Of a client. */
typedef struct cake__watched_key {
    struct cake__watched_key *next_of_key, *next_of_client;
    cake__resp_client_t *client;
    uint64_t hash;
    unsigned db;
    bool was_there;
    cake_slice_t key; /* behind the struct */
} cake__watched_key_t;

int cake__watch_key(cake__resp_call_t *call, cake_slice_t key); /* CAKE_ENOMEM */
void cake__unwatch(cake__resp_client_t *client);
/* Whether one of them has changed, or its time has come. */
bool cake__watch_has_changed(cake__resp_call_t *call);
/* A record of a database was written. */
void cake__watch_touch(cake__watched_t *watched, unsigned db, cake_slice_t record, bool is_reading);
void cake__watch_touch_late(cake__watched_t *watched);
void cake__watch_touch_all(cake__watched_t *watched, unsigned db); /* those that were there: it is dropped */

#endif
