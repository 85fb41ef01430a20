/* follower.h applies the replication stream of the source to the target, from one checkpoint to the next.
 *
 * A *checkpoint* is a transaction on the source that returns its time and its replication offset, and may also read
 * keys. When the stream has been applied exactly up to that offset, the target must have the values that the
 * transaction has read. Keys can therefore be compared or copied while the source keeps changing.
 *
 * A key is *dirty* if the stream cannot be trusted to have produced its value, for example because the target has
 * rejected a command. The verifier copies dirty keys again. A command that combines a dirty key with other keys makes
 * those keys dirty too.
 *
 * Each primary of a cluster has its own stream and its own checkpoints. The import clock follows the slowest stream.
 *
 * If the source forbids replication, the stream consists of keyspace events, and each event only makes its key dirty. A
 * checkpoint then publishes a numbered *mark*, which arrives after the events of all earlier writes. */
#ifndef DATACAKE_APP_FOLLOWER_H
#define DATACAKE_APP_FOLLOWER_H

#include "migration/events.h"
#include "migration/sources.h"
#include "redis_client/target.h"

/* A follower applies the replication stream of the source to Datacake. The caller fills in the members from `target` to
 * `arg`. The remaining members are internal state, and must start as zero. */
typedef struct follower {
    target_t *target;
    sources_t *sources;
    uint32_t allowed_dbs;                         /* The migration may write to the databases in this mask. */
    bool (*poll)(void *arg);                      /* This is called during long work, and may set a problem. */
    void (*warn)(void *arg, const char *message); /* This shows a warning. */
    void *arg;

    uint32_t used_dbs;                 /* The migration has written to the databases in this mask. */
    json_t *dirty[CAKE_REDIS_DBS_MAX]; /* The names of these objects are the dirty keys. */
    size_t dirty_bytes;
    json_t *consumed[CAKE_REDIS_DBS_MAX]; /* The names of these objects are the streams that consumers may read. */
    json_t *warned;         /* The names of this object are the commands whose rejection has been reported. */
    bool needs_full_check;  /* The target may differ in keys that are not known. */
    bool needs_libraries;   /* The function libraries have to be copied again. */
    bool has_lost_writes;   /* The target has lost writes, so its errors say nothing about the application. */
    bool has_new_write;     /* A write that cannot have been an expiry has been applied since the last checkpoint. */
    uint64_t writes;        /* This many commands have been applied. */
    uint64_t last_write_ms; /* This is the monotonic time of the last checkpoint that had such a write. */

    bool uses_events;
    /* Each checkpoint publishes its number on this pub/sub channel of the source. When that message (the mark) arrives,
     * the keyspace events of all earlier writes have arrived too. */
    char channel[64];
    uint64_t sent_mark;
    uint64_t received_mark;
    source_counters_t counters; /* INFO of the source had these counters at the last checkpoint. */
    bool is_source_idle;        /* The source's count of changes has not grown since the last checkpoint. */
    bool may_miss_writes;       /* A write may go unnoticed, so the finish must compare all keys again. */
} follower_t;

/* Forgets the dirty keys. Call this function before each new snapshot, and at the end. */
void follower_reset(follower_t *follower);

/* Records that the migration writes to a database. Fails if the target cannot accept that. */
bool follower_use_db(follower_t *follower, uint64_t db);

/* Subscribes to keyspace events instead of replicating. The source's link must hold a reply to INFO. */
bool follower_subscribe(follower_t *follower, source_t *source);

/* Records a stream whose consumer groups need attention at the end. */
void follower_note_stream(follower_t *follower, unsigned db, cake_slice_t key);

/* Makes the recorded streams dirty, because consumers change a stream without a keyspace event. */
void follower_mark_streams_dirty(follower_t *follower);

/* Queues the deletion of all keys in the databases that the migration uses. */
bool follower_flush_dbs(follower_t *follower);

/* Counts the keys of the target that belong to the slots of a source. */
bool follower_count_keys(follower_t *follower, const source_t *source, uint64_t *count);

typedef struct checkpoint {
    redisReply *replies; /* The array begins with the replies to the reads. The caller frees it in any case. */
    size_t reads;
    uint64_t asked_ms; /* The checkpoint was queued at this monotonic time. */
    uint64_t time_ms;  /* The source ran the transaction at this time of its own clock. */
    uint64_t offset;
} checkpoint_t;

/* Completes the transaction of a checkpoint, for which the caller has queued MULTI and `reads` commands. */
void follower_queue_checkpoint(follower_t *follower, source_t *source, size_t reads, checkpoint_t *out);

/* Reads the replies of the oldest checkpoint that has been queued. */
bool follower_receive_checkpoint(const follower_t *follower, source_t *source, checkpoint_t *checkpoint);

/* Applies the stream of the source exactly up to a checkpoint. */
bool follower_reach_checkpoint(follower_t *follower, source_t *source, const checkpoint_t *checkpoint);

/* Makes a checkpoint without reads, and applies the stream up to that checkpoint. */
bool follower_catch_up(follower_t *follower, source_t *source);

/* Applies the parts of all streams that have arrived, without contacting the sources. */
bool follower_apply_received(follower_t *follower);

/* Warns if the clocks of a source and of the target differ. */
bool follower_check_clock(follower_t *follower, redis_link_t *source);

/* Warns if the source uses min-replicas-to-write. The source's link must hold a reply to INFO. */
void follower_check_min_replicas(follower_t *follower, const source_t *source);

/* Describes how far the target lags, followed by `rate`, which is the number of writes per second. */
void follower_describe_lag(const follower_t *follower, uint64_t rate, char *out, size_t size);

/* Returns the time in a reply to TIME, in milliseconds. */
uint64_t reply_time_ms(const redisReply *time);

void follower_mark_dirty(follower_t *follower, unsigned db, cake_slice_t key);
void follower_mark_clean(follower_t *follower, unsigned db, cake_slice_t key);
bool follower_is_dirty(const follower_t *follower, unsigned db, cake_slice_t key);

#endif
