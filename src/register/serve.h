/* serve.h: the acceptor on the loop. Requests wait while a batch runs on its lane, and are the next one together. */
#ifndef CAKE_REGISTER_SERVE_H
#define CAKE_REGISTER_SERVE_H

#include "register/disk.h"

/* Gets the answers, one for each item as far as they go; none: it was refused. */
typedef void (*cake__answers_fn)(void *arg, cake_slice_t answers);

typedef struct cake__register_lane {
    cake_registers_t *registers;
    cake_lane_t *thread; /* NULL: the storage does not block */
    cake__list_t waiting;
    size_t waiting_bytes;
    cake_deferred_t start;
    cake_work_t work;
    bool is_running;
    uint64_t started_ns; /* The writer has started its current batch at this time. */
    cake__register_batch_t batch;
} cake__register_lane_t;

typedef struct cake__serving {
    cake__acceptor_disk_t disk; /* the writer's, while that runs */
    cake__register_lane_t reader, writer;
    /* As of the last batch that has ended. */
    cake__acceptor_t acceptor;
    uint64_t serial, first_serial;
    uint64_t stored_id; /* The acceptor status on disk has this storage ID. */
    int err;
    uint64_t next_full_log_ns;

    uint64_t uptime_offset_ns; /* This is the uptime clock minus the monotonic clock, modulo 2^64. */
    uint64_t uptime_saved_ms;  /* This is the last reading of the uptime clock that is on disk. */

    bool has_news;      /* for the next one */
    cake_timer_t again; /* a storage that has failed is tried again, and old rows go, a batch at a time */
} cake__serving_t;

/* The uptime clock measures TTLs. It is saved with every batch, and continues from the saved reading after a restart.
 * The clock therefore never runs faster than real time, whatever the wall clock does. */
static inline uint64_t cake__uptime_ns(const cake_registers_t *registers)
{
    return cake__now_ns(registers->env) + registers->serving->uptime_offset_ns;
}

/* Saves the uptime clock if a crash would otherwise lose too much of it. */
void cake__uptime_checkpoint(cake_registers_t *registers);

int cake__serving_load(cake_registers_t *registers, cake_storage_t *storage); /* blocks */
int cake__serving_start(cake_registers_t *registers);
void cake__serving_save(cake_registers_t *registers); /* the acceptor status has changed */
void cake__serving_stop(cake_registers_t *registers);
void cake__serving_close(cake_registers_t *registers, bool closes_storage); /* once nothing is pending */

/* Items that were made for the configuration of this set and epoch, and for the storage `target`. They are borrowed
 * until done runs, which is once and later. After an error it does not. */
int cake__serve(cake_registers_t *registers, cake__way_t way, const cake__register_head_t *head, cake_slice_t items,
                cake__answers_fn done, void *arg);

#endif
