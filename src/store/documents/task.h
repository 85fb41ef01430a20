/* task.h: what a lane does with a keyspace, and what it stages. */
#ifndef CAKE_STORE_TASK_H
#define CAKE_STORE_TASK_H

#include "base/deadline.h"
#include "crdt/extension.h"
#include "store/sending/origin.h"
#include "store/store.h"

/* `stage` adds to the change of the keyspace; it sees the set together with what was staged before in the same batch.
 * `finish` runs when the batch is durable and committed (err 0), or has failed (then nothing of it took effect here).
 * In `finish` the task belongs to its owner again, who may free it. */
typedef struct cake__task {
    cake__list_t link;
    cake__held_t *keyspace; /* NULL: metas only */
    size_t bytes;
    int (*stage)(struct cake__task *task, cake__set_change_t *change); /* an error fails the whole batch */
    void (*finish)(struct cake__task *task, int err);
    const cake_meta_write_t *metas; /* written with the batch; valid until finish */
    size_t meta_count;
    const cake_write_t *rows; /* written without a change to the set (verify.c, room.c); valid until finish */
    size_t row_count;
    const cake__origin_t *origin; /* of its writes; NULL: this node */
    bool is_apart;                /* gets a batch of its own */
    bool may_overdraw;            /* The batch may exceed a memory limit. This requires is_apart. */
    bool is_from_witness;         /* See cake__witness_t.owns_write. */
} cake__task_t;

/* Key and value of a staged record, whose tag points here (cake__staged_t). Valid until the task's finish. */
typedef struct cake__value {
    cake_slice_t key, value;
    const cake__origin_t *origin; /* NULL: a write of this node */
    bool expires;                 /* `value` begins with a head (base/deadline.h) */
} cake__value_t;

/* The seq of the row of a live document. */
static inline uint64_t cake__row_seq(uint64_t seq, bool expires)
{
    return seq | (expires ? CAKE__SEQ_EXPIRES : 0);
}

/* A row, as the store has it in memory. Without its value it is not known whether it is an extension. */
static inline cake_record_t cake__row_record(const cake_row_t *row)
{
    cake_record_t record = {.id = row->id,
                            .hlc = row->hlc,
                            .dot = {row->dot.actor, row->dot.seq & ~CAKE__SEQ_EXPIRES},
                            .is_tombstone = row->is_tombstone};
    if (row->dot.seq != record.dot.seq && cake__deadline_len(row->value) != 0)
        cake__set_since(&record, cake__deadline_since(row->value.data));
    return record;
}

static inline cake__value_t cake__row_value(const cake_row_t *row)
{
    bool expires = (row->dot.seq & CAKE__SEQ_EXPIRES) != 0 && cake__deadline_len(row->value) != 0; /* else damaged */
    return (cake__value_t){.key = row->key, .value = row->value, .expires = expires};
}

#endif
