/* row_batch.h reads rows of the write-ahead log again, on a lane, for the log cache and for the repair of logs. */
#ifndef CAKE_GROUP_LOG_ROW_BATCH_H
#define CAKE_GROUP_LOG_ROW_BATCH_H

#include "group/replica.h"

#define CAKE__ROW_BATCH_ROWS  256u /* This limit and the next one keep the work of one batch short. */
#define CAKE__ROW_BATCH_BYTES (2u << 20)

/* The owner sets `groups`, and zeroes the other members. */
typedef struct cake__row_batch {
    cake_groups_t *groups;
    cake_work_t work;
    int err; /* The row after the last one that was read has this error. A missing row causes CAKE_ECORRUPT. */
    size_t read_count;
    size_t row_count;
    struct cake__read_row {
        uint64_t number;
        cake_doc_t *doc;
        cake_slice_t records;
    } rows[CAKE__ROW_BATCH_ROWS];
} cake__row_batch_t;

/* Adds a row, unless it is the last one that was added. Returns false if the batch is full afterward. */
bool cake__row_batch_add(cake__row_batch_t *batch, uint64_t number);
/* Reads the rows, and then calls done(batch) on the event loop thread. That function calls cake__row_batch_end. */
void cake__row_batch_submit(cake__row_batch_t *batch, cake_event_fn done);
/* Visits the entries of the rows that were read. */
void cake__row_batch_visit(const cake__row_batch_t *batch, cake__wal_entry_fn fn, void *arg);
void cake__row_batch_end(cake__row_batch_t *batch);

#endif
