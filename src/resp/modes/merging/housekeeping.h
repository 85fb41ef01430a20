/* housekeeping.h: work on the databases that runs in steps without clients.
 *
 * Commands clean up the key directory of their database. A replica that receives no commands needs these steps for
 * that, or its directory would keep every key that other nodes have ever written.
 *
 * The steps also count keys for INFO, one page at a time. The store knows only the number of records. */
#ifndef CAKE_RESP_MODES_MERGING_HOUSEKEEPING_H
#define CAKE_RESP_MODES_MERGING_HOUSEKEEPING_H

#include "resp/session/context.h"

typedef struct cake__key_count {
    uint64_t keys;
    uint64_t expiring; /* So many of the keys have a TTL. */
    double ttl_sum_ms;
} cake__key_count_t;

/* A counter counts the keys of one database, one page in each step. */
typedef struct cake__key_counter {
    bool is_running;
    cake__cursor_t cursor;
    uint64_t pages;
    cake__key_count_t partial;
    cake__key_count_t last; /* INFO shows the last complete count, or the partial one if that is larger. */
    uint64_t next_ns;       /* The next count does not start before this time. */
} cake__key_counter_t;

#define CAKE__HOUSEKEEPING_DBS (2u * CAKE_REDIS_DBS_MAX)

typedef struct cake__housekeeping {
    cake_timer_t timer;
    bool is_due;
    bool has_failed; /* The last step could not read a database. */
    size_t count;
    cake__resp_db_t *dbs[CAKE__HOUSEKEEPING_DBS]; /* The step works on these databases. */
} cake__housekeeping_t;

void cake__housekeeping_start(struct cake__merging *merging);
/* Returns whether the next step has to run cake__housekeeping_read. Call this function between steps. */
bool cake__housekeeping_prepare(struct cake__merging *merging);
void cake__housekeeping_read(void *arg);
/* Starts to count the keys of the databases whose count is outdated, and returns whether there is such a database. */
bool cake__housekeeping_count_keys(struct cake__merging *merging);
/* Works like that function for one database. */
bool cake__housekeeping_count_db(cake__resp_db_t *db);

#endif
