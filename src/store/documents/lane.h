/* lane.h: group commit. A lane puts what has arrived for its keyspaces into one batch. */
#ifndef CAKE_STORE_LANE_H
#define CAKE_STORE_LANE_H

#include "store/documents/room.h"
#include "store/documents/task.h"
#include "store/store.h"

#define CAKE__LANE_BATCH_TASKS 4096u
#define CAKE__LANE_BATCH_BYTES (8u << 20)

/* A meta of the batch that is being made. It has offsets, since the lane's scratch buffer may move while it grows. */
typedef struct cake__meta_piece {
    size_t name_at, name_len, value_at, value_len;
} cake__meta_piece_t;

/* Invariants: is_busy exactly while a batch is between stage and finish; `batch` and `touched` are empty otherwise. */
struct cake__commit_lane {
    cake_store_t *store;
    unsigned index;
    cake_lane_t *worker;     /* NULL: the storage never blocks, batches run on the loop */
    cake__list_t ready_link; /* in store->lanes->ready */
    cake__list_t tasks;      /* waiting */
    bool is_busy;
    uint64_t busy_since_ns;
    cake__room_t room;

    cake__list_t batch;     /* tasks of the batch under way */
    cake__held_t **touched; /* keyspaces with a change in it */
    size_t touched_count, touched_capacity;
    cake_write_t *writes;
    size_t write_count, write_capacity;
    size_t deadlines; /* of these, how many have one, or may have */
    bool has_wiped;   /* some are of documents that a wipe takes (wipe.h) */
    cake__list_t sweepings;
    cake__meta_piece_t *pieces;
    size_t piece_count, piece_capacity;
    cake_meta_write_t *metas;
    size_t meta_count, meta_capacity;
    cake__buf_t scratch;    /* encoded metas */
    cake__buf_t reissued;   /* keys and values of our own records that get new dots (rule 5) */
    cake_hlc_t clock_bound; /* written with this batch; 0: none */
    bool raises_format;     /* This batch changes the stored data to format 2. */
    bool may_overdraw;      /* This batch may exceed a memory limit. */
    bool has_reissued;      /* this batch has such records */
    bool is_ahead;          /* it was given to peers before it was durable: they may have it, whatever becomes of it */
    bool has_failed;        /* the batch before this one did */
    int result;
    int *caller_err; /* set: the calling thread writes this batch, and gets the result here; NULL: the worker does */
    cake_work_t work;
};

/* Each batch that is refused after it was sent ahead leaves something for good: an actor, and a share in each counter
 * that Redis adds to afterwards. So after that many, nothing is sent ahead until the store is opened again. */
#define CAKE__REFUSED_AHEAD_MAX 32u

/* Of a store. */
typedef struct cake__lanes {
    cake__commit_lane_t *all;
    unsigned count;
    cake_lane_t *reader;    /* for reads that the loop starts; NULL: the storage never blocks */
    uint32_t reads_running; /* The store does not close before these reads have ended. */
    cake__list_t ready;
    cake_deferred_t drain;
    size_t pending_bytes;   /* of tasks */
    cake_hlc_t clock_bound; /* above all stamps that were given; on disk */
    bool has_format_2;      /* The stored data has format 2. */
    unsigned refused_ahead; /* batches that peers may have all the same */
    cake_histogram_t commit_duration;
} cake__lanes_t;

#define CAKE__LANE_HANGS_MS 10000u /* A node is not ready while a batch has taken longer. */

int cake__lanes_open(cake_store_t *store);
void cake__lane_submit(cake__commit_lane_t *lane, cake__task_t *task);
bool cake__lanes_are_idle(const cake_store_t *store);
bool cake__lanes_refuse(const cake_store_t *store); /* the storage of one of them takes no documents (room.h) */
/* Returns how long the running batch has taken, or 0. A storage that fetches values from other nodes may take long. */
uint64_t cake__lane_busy_ms(const cake__commit_lane_t *lane);
/* Returns whether the storage cannot acknowledge a write in time, because it is full, fails, lags or hangs. The other
 * nodes then avoid this node, and do not count it when they decide whether they are safe to stop. */
bool cake__lanes_are_stuck(const cake_store_t *store);
void cake__lanes_free(cake_store_t *store);
void cake__drain_lanes(void *store);

#endif
