/* room.h: whether the storage takes documents. */
#ifndef CAKE_STORE_ROOM_H
#define CAKE_STORE_ROOM_H

#include "store/documents/task.h"
#include "store/store.h"

/* Whether the storage takes documents (room.c). */
typedef struct cake__room {
    cake__task_t task;
    cake__held_t *keyspace; /* in which it is tried; NULL: never yet */
    cake_timer_t timer;
    bool is_trying;
    int err;            /* of the last time; 0: it does */
    size_t refused_len; /* The largest value of the refused batch had this size. */
    void *large_value;  /* The running attempt writes this value of refused_len bytes, unless it is NULL. */
    cake_write_t rows[2];
    char key[24];
    size_t key_len;
} cake__room_t;

void cake__room_start(cake_store_t *store);
void cake__room_stop(cake_store_t *store);
void cake__room_look(cake__held_t *keyspace); /* a batch with changes of this keyspace was refused */

#endif
