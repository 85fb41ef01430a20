/* shard_batch.h: what the client's node sends to a voter of a shard, and what it gets back (routing.h).
 *
 * The members are encoded in the order of their declaration. Numbers are varints, and strings have a varint length. The
 * decoding functions return false if the bytes are malformed, and their results point into those bytes. */
#ifndef CAKE_RESP_MODES_MERGING_SHARD_BATCH_H
#define CAKE_RESP_MODES_MERGING_SHARD_BATCH_H

#include "store/frontend.h"

typedef enum cake__shard_task {
    CAKE__TASK_READ,    /* The commands change nothing, so the batch may be sent again. */
    CAKE__TASK_WRITE,   /* The commands may write. */
    CAKE__TASK_WATCH,   /* The only command is WATCH. */
    CAKE__TASK_COUNT,   /* INFO needs the number of keys. The batch has no commands. */
    CAKE__TASK_HOLDERS, /* WAIT needs the number of voters that have `dot`. The batch has no commands. */
} cake__shard_task_t;

typedef struct cake__shard_batch {
    cake__shard_task_t task;
    unsigned protocol;
    cake_consistency_t level;
    bool keeps_idle_times;
    cake_hlc_t as_of;          /* A voter without the feature BACKDATING ignores this member. */
    uint64_t blocked_until_ms; /* The value is 0 in a first attempt, 1 after the timeout, and otherwise UINT64_MAX. */
    unsigned slot;             /* A transaction stays in this slot. Other batches have CAKE__NO_SLOT. */
    unsigned skips;            /* The first commands, which are MULTI and the queued ones, get no reply. */
    cake_dot_t dot;            /* A dot without an actor stands for the voter's latest write. */
    uint64_t copy_id;          /* WATCH has seen this copy of the shard. */
    cake_slice_t watches;      /* The transaction runs only if none of these keys (cake__shard_watch_t) has changed. */
    cake_slice_t user;         /* The bytes are those of cake__user_for_leader. They apply to nested commands. */
    cake_slice_t commands;     /* The commands are in RESP. */
    bool is_conversion;        /* The batch prefers the voter's private port. Only the value true is encoded. */
} cake__shard_batch_t;

typedef struct cake__shard_result {
    uint64_t wait_ms; /* Unless the time is 0, the only command has found nothing, and blocks for this long. */
    cake_dot_t dot;   /* No write of the batch has a later dot. The actor is 0 if the batch has not written. */
    uint64_t holders;
    uint64_t voters;
    uint64_t records;
    uint64_t keys;
    uint64_t expiring;
    uint64_t ttl_sum_ms;
    uint64_t copy_id;
    cake_slice_t watches;
    cake_slice_t replies; /* The replies are in RESP. The remaining commands have not run. */
} cake__shard_result_t;

typedef struct cake__shard_watch {
    uint64_t version;    /* The voter had counted this many changes before WATCH (shard_dbs.h). */
    uint64_t expires_ms; /* The key had this expiry time then, or 0. */
    cake_slice_t key;
} cake__shard_watch_t;

void cake__shard_batch_encode(const cake__shard_batch_t *batch, cake__buf_t *out);
bool cake__shard_batch_decode(cake_slice_t bytes, cake__shard_batch_t *out);
void cake__shard_result_encode(const cake__shard_result_t *result, cake__buf_t *out);
bool cake__shard_result_decode(cake_slice_t bytes, cake__shard_result_t *out);
void cake__shard_watch_encode(const cake__shard_watch_t *watch, cake__buf_t *out);
/* Also returns false at the end. */
bool cake__shard_watch_decode(cake__reader_t *reader, cake__shard_watch_t *out);

#endif
