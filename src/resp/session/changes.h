/* changes.h: informs the sessions that watch, await or cache a key about its changes, wherever they were made.
 *
 *      a mode encodes changes at any time ──▶ cake__changes_deliver, between steps
 *
 * The commands of this node publish their own keyspace events. For a write of another node, only the records are known,
 * so the event says what has become of the key: set, del, hset, hdel, sadd, srem, zadd, zrem or incrby. */
#ifndef CAKE_RESP_SESSION_CHANGES_H
#define CAKE_RESP_SESSION_CHANGES_H

#include "resp/session/context.h"

/* The event for a part of a collection is CAKE__EVENT_PARTS + 2 * kind, plus 1 if the part was deleted. */
enum { CAKE__EVENT_NONE, CAKE__EVENT_EXPIRED, CAKE__EVENT_DELETED, CAKE__EVENT_SET, CAKE__EVENT_PARTS };

typedef struct cake__changed {
    cake_slice_t key;
    unsigned db;
    unsigned event;
    bool is_delete;
    bool is_rewrite;    /* The record may have had the same value before, so the change does not affect WATCH. */
    bool is_element;    /* The record is an element of a collection. */
    bool is_signaled;   /* The mode informs the waiters itself. */
    uint64_t author_id; /* Unless the ID is 0, this session has made the change and ignores its own changes. */
    uint64_t number;    /* Unless the number is 0, a read that has seen this number includes the change. */
} cake__changed_t;

void cake__changed_encode(const cake__changed_t *changed, cake__buf_t *out);
bool cake__changed_next(cake__reader_t *changes, cake__changed_t *out);

/* Informs the sessions about encoded changes. */
void cake__changes_deliver(cake__resp_context_t *context, cake_slice_t changes);
/* Treats all keys of the databases in the mask as changed. */
void cake__changes_touch_all(cake__resp_context_t *context, uint32_t dbs, bool is_delete);
/* Aborts the transactions that watch a key which the step has modified, if the step has been written. */
void cake__changes_end_step(cake__resp_context_t *context, bool is_written);

#endif
