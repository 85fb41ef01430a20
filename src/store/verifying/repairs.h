/* repairs.h repairs the rows whose checksum has failed in a read, with the copy of another replica.
 *
 *      any thread: a read fails ──> the list ──post──> a worker lane runs the repair of verify.c for each row
 *
 * The lane exists only during a round. A row stays in the list until it is intact, because a replica may be down.
 *
 * The meta "damage" keeps the list and the losses across a restart:
 *
 *      loss time u64, lost documents varint, (keyspace string, ID)... */
#ifndef CAKE_STORE_REPAIRS_H
#define CAKE_STORE_REPAIRS_H

#include "storage/checksum.h"
#include "store/documents/task.h"

#define CAKE__LOSS_SHOWN_MS (UINT64_C(24) * 3600 * 1000) /* A loss of data stays a finding for this long. */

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

    /* The remaining members belong to the event loop thread. */
    uint64_t loss_ms;    /* A verification has last removed a document at this Unix time, unless it is 0. */
    uint64_t lost_count; /* The node has removed this many documents, each within a day of the previous one. */
    cake__buf_t stored;  /* This is the value of the meta, or of its running write. It is empty if that has failed. */
    cake_meta_write_t meta;
    cake__task_t task;
    bool is_storing;
} cake__repairs_t;

void cake__repairs_init(cake_store_t *store);
/* Gives the backend the listener, or takes it back. No other call of the backend may be running. */
void cake__repairs_listen(cake_store_t *store, bool listens);
/* Reads the rows that the previous run has not repaired, while the store is opening and has its listener. */
int cake__repairs_load(cake_store_t *store);
void cake__repairs_start(cake_store_t *store);
/* Records that a verification has removed a document. The function runs on the event loop thread, and returns 0. */
int cake__repairs_note_loss(void *store);
/* Copies the key of a row in the list, and returns its length, or 0. Any thread may call this function. */
size_t cake__repairs_find_key(cake_store_t *store, const char *keyspace, const cake_id_t *id,
                              uint8_t key[CAKE_KEY_MAX]);
void cake__repairs_free(cake_store_t *store);

#endif
