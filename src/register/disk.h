/* disk.h: an acceptor and its storage. These calls block: they run on a lane, or before the registers have started.
 *
 *   rows    keyspace "SET-SINCE", by the voter that this node is; key: the register's name. So who joins again begins
 *           with nothing at once, and the rows of before are erased at leisure.
 *           A row that waits, for the end of its lease or to be collected, has as its timestamp since when it does, by
 *           the uptime clock (serve.h), and as its actor the ID of that clock. A row with another ID waits since the
 *           start of this process.
 *   metas   "acceptor": format u8, serial, bound, gone (u64 each), then what serve.c has made of the acceptor status
 *           CAKE_JOINED_META: 1, or 4 if the set is checked (identity.h), or 5 if the node's groups also have replicas,
 *           or 2 in a backup, or CAKE__JOINED_FOUNDER. These facts share a meta, because version 0.3.0 ignores its
 *           value but refuses any further meta.
 *           CAKE__CLUSTER_META: see identity.h */
#ifndef CAKE_REGISTER_DISK_H
#define CAKE_REGISTER_DISK_H

#include "paxos/acceptor.h"
#include "register/registers.h"
#include "store/documents/keyspace.h"

#define CAKE__KEY_STATES_MAX  65536u
#define CAKE__ANSWERS_BYTES   (16u << 20) /* in one reply; items behind them get "not now" */
#define CAKE__ROWS_NAME_BYTES 36u

/* The items of one call. */
typedef struct cake__register_request {
    cake__list_t link;
    cake_slice_t items; /* well-formed, and for this way */
    cake__buf_t answers;
} cake__register_request_t;

static inline bool cake__row_waits(const cake__paxos_row_t *row)
{
    return row->ballot.number != 0 && (row->is_deleted || row->lease.id != 0);
}

/* A page of a scan for the rows that wait, as they are after the writes of its batch. */
typedef struct cake__waiting_rows {
    bool is_wanted, has_more;
    int err;
    char after[CAKE__NAME_MAX]; /* the last name of the pages so far */
    size_t after_len;
    cake__buf_t rows; /* each: name, since_ms u64, the row without its value */
} cake__waiting_rows_t;

/* Invariants: `key_states` has every promise above the floor. `saved` is on disk, unless is_dirty. */
typedef struct cake__acceptor_disk {
    cake_storage_t *storage;
    const cake_alloc_t *alloc;
    cake__acceptor_t acceptor, saved;
    uint64_t serial; /* batches that the storage has taken, ever */
    uint64_t highest;
    uint64_t run, began_ms; /* These are the ID of the uptime clock, and its reading at the start of the process. */
    uint64_t memory_limit;  /* This is the limit of an in-memory backend, or 0. */
    uint64_t memory_bytes;  /* This estimates the size of that backend after the current batch. */
    bool is_dirty;
    bool has_old_rows;     /* may have */
    bool is_founder;       /* The storage comes from the restore of a new cluster, and has not been written since. */
    bool is_set_unchecked; /* The loaded storage had no record that its set was checked (identity.h). */
    bool had_replicas;     /* The loaded storage recorded that the groups of the node have replicas. */
    char rows[CAKE__ROWS_NAME_BYTES];
    cake__map_t key_states;
    cake__key_hasher_t hasher;
    cake_write_t *writes; /* of the last batch; they point into its requests */
    size_t write_count, write_capacity;
} cake__acceptor_disk_t;

/* Requests that are answered together. */
typedef struct cake__register_batch {
    cake__list_t requests;
    char rows[CAKE__ROWS_NAME_BYTES];
    bool is_joint;
    cake__acceptor_t acceptor;   /* for reads: as it was before they began */
    cake__buf_t acceptor_status; /* for writes, like the next */
    uint64_t storage_id;         /* The acceptor status has this storage ID. */
    bool has_news;               /* the acceptor status has to be written, whatever else is */
    int err;                     /* then no answer may leave */
    cake__buf_t identity;        /* This is empty unless the identity needs a meta. */
    uint64_t identity_version;
    bool is_set_checked;
    bool has_replicas;
    bool has_written;
    bool has_rejected; /* A row did not fit into the memory limit. */
    uint64_t now_ms;   /* its requests have come by then */
    cake__waiting_rows_t waiting;
} cake__register_batch_t;

/* `acceptor_status` gets what was saved last; nothing, if the storage is new. */
int cake__acceptor_disk_load(cake__acceptor_disk_t *disk, cake__buf_t *acceptor_status, bool *is_backup);
void cake__acceptor_disk_write(cake__acceptor_disk_t *disk, cake__register_batch_t *batch);
/* Beside the other, if the storage allows that. */
void cake__acceptor_disk_read(cake_storage_t *storage, cake__register_batch_t *batch);
void cake__acceptor_disk_free(cake__acceptor_disk_t *disk); /* all but the storage */

#endif
