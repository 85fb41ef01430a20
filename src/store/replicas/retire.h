/* retire.h declares how the store of a running node leaves the cluster without losing a write. */
#ifndef CAKE_STORE_RETIRE_H
#define CAKE_STORE_RETIRE_H

#include "store/documents/task.h"
#include "store/store.h"

/* A store with this metadata entry has left its cluster, and cannot be opened. */
#define CAKE__RETIRED_META "retired"
/* A store with this metadata entry rejects writes, because the other nodes may have removed it while it was down. */
#define CAKE__RETIRING_META "retiring"

/* The state of CAKE__RETIRING_META, which follows store->is_retiring. */
typedef struct cake__retiring_mark {
    cake__task_t task;
    cake_meta_write_t write;
    bool is_stored, is_writing;
    uint32_t failures; /* This many writes have failed in a row. */
} cake__retiring_mark_t;

/* Rejects all further writes, also after a restart, and returns whether every live replica has everything that this
 * node had by then. At least one replica must be live. The caller repeats the call until it returns true. */
bool cake__store_deliver(cake_store_t *store);
/* Ends all calls to other nodes, and marks the storage backend. Returns whether the attempt to write the mark is over.
 * The caller repeats the call until it returns true. cake__store_deliver must have been called. */
bool cake__store_retire(cake_store_t *store);
/* Accepts writes again after cake__store_deliver, unless cake__store_retire has been called. */
void cake__store_stay(cake_store_t *store);

/* Logs why the store cannot be opened, and returns the error. */
int cake__retirement_refuse(const cake_store_t *store);
void cake__retirement_free(cake_store_t *store);

#endif
