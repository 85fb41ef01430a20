/* repairs.h repairs the rows whose checksum has failed in a read, with the copy of another replica.
 *
 *      any thread: a read fails ──> the list ──post──> a worker lane runs the repair of verify.c for each row
 *
 * The lane exists only during a round. A row stays in the list until it is intact, because a replica may be down. */
#ifndef CAKE_STORE_REPAIRS_H
#define CAKE_STORE_REPAIRS_H

#include "storage/checksum.h"
#include "store/store.h"

#define CAKE__REPAIRS_MAX 64u /* A row that has left a full list is reported again by its next read. */

typedef struct cake__repairs {
    cake__damage_listener_t listener;
    cake__lock_t lock; /* The lock guards the next five members. */
    struct cake__damaged_row *rows[CAKE__REPAIRS_MAX];
    size_t count;
    struct cake__damaged_row *current; /* The lane is repairing this row. */
    size_t replaced;                   /* The row at this index has last been replaced by a new row. */
    bool is_active;                    /* A round is posted or running, or the timer is armed. */
    cake_post_t post;
    cake_timer_t timer;
    cake_lane_t *lane;
    cake_work_t work;
} cake__repairs_t;

void cake__repairs_init(cake_store_t *store);
/* Gives the backend the listener, or takes it back. No other call of the backend may be running. */
void cake__repairs_listen(cake_store_t *store, bool listens);
/* Copies the key of a row in the list, and returns its length, or 0. Any thread may call this function. */
size_t cake__repairs_find_key(cake_store_t *store, const char *keyspace, const cake_id_t *id,
                              uint8_t key[CAKE_KEY_MAX]);
void cake__repairs_free(cake_store_t *store);

#endif
