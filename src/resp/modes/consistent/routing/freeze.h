/* freeze.h makes the leaders of all shards take snapshots of one point in time, for SYNC (server/sync.c).
 *
 *      HOLD, one leader after the other ─▶ lock ─▶ FREEZE ─▶ unlock ─▶ the caller fetches, and renews the holds
 *
 * A backup uses the same lock and the same steps (group/remote/export.h), but blocks its thread. This module runs on
 * the event loop thread, and has at most one call in flight. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_FREEZE_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_FREEZE_H

#include "group/remote/export.h"
#include "resp/modes/consistent/shards/shards.h"

typedef struct cake__frozen_shard {
    uint16_t number;
    uint16_t leader;
    cake__export_request_t request; /* After the freeze, this request fetches the first chunk. */
    /* The shard owns these buckets. The other keys of its snapshot were arriving or had left. */
    cake__bucket_set_t buckets[CAKE_REDIS_DBS_MAX];
} cake__frozen_shard_t;

typedef enum cake__freeze_phase {
    CAKE__FREEZE_STARTING,
    CAKE__FREEZE_HOLDING,
    CAKE__FREEZE_LOCKING,
    CAKE__FREEZE_FREEZING,
    CAKE__FREEZE_UNLOCKING,
    CAKE__FREEZE_RENEWING,
} cake__freeze_phase_t;

/* The caller sets the first three members, and zeroes the others. */
typedef struct cake__freeze {
    cake__consistent_t *consistent;
    void (*done)(int err, void *arg); /* The function is called from a timer, and may free the struct. */
    void *arg;

    cake__frozen_shard_t *shards; /* The home group comes first. */
    size_t count, capacity;

    cake__freeze_phase_t phase;
    size_t next;  /* The shard with this index gets the next call. */
    bool is_busy; /* A leader has not begun its snapshot in the current pass over the shards. */
    bool is_canceled;
    int err; /* The current attempt has failed with this error. */
    unsigned lost_locks;
    uint64_t deadline_ns; /* The leaders must complete the current phase by this time. */
    uint64_t give_up_ns;  /* No attempt starts after this time. The value is 0 until an attempt has failed. */
    uint64_t renewal_ns;
    cake_call_t *call;
    cake_timer_t timer;
} cake__freeze_t;

/* `done` receives 0, CAKE_ECANCELED, CAKE_ENOMEM, CAKE_EINVAL if a group is split, CAKE_ETIMEDOUT if a leader has not
 * taken its snapshot in time, CAKE_EIO if a leader cannot write it, or CAKE_ENOTENOUGHNODES. */
void cake__freeze_start(cake__freeze_t *freeze);
/* Renews the holds of the shards from this index on, if that is due. Returns whether `done` will be called. */
bool cake__freeze_renew(cake__freeze_t *freeze, size_t first);
/* Makes the pending call of `done` come soon. */
void cake__freeze_cancel(cake__freeze_t *freeze);
/* No call of `done` may be pending. The holds expire by themselves. */
void cake__freeze_free(cake__freeze_t *freeze);

#endif
