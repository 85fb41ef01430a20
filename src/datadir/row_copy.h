/* row_copy.h copies all rows and metas of a storage backend into a backend of another kind.
 *
 * A custom backend has no snapshots, and its store must keep writing during a backup. The store therefore gets a
 * *shared* backend, which wraps the custom one. During a copy, two producers append to one queue:
 *
 *   the store  ── each batch that it has written ───────┐
 *                                                        ├─▶ queue ──▶ the target
 *   the copy   ── pages of rows, and at last the metas ─┘
 *
 * Each producer excludes the other one while it calls the backend and appends. The last entry of a row is therefore its
 * latest state, and the target equals the backend at the moment when the copy has read the metas. */
#ifndef CAKE_DATADIR_ROW_COPY_H
#define CAKE_DATADIR_ROW_COPY_H

#include "datadir/reporter.h"

#include <datacake/storage.h>

/* Replaces *storage with a shared backend, which owns the original one. Returns 0 or CAKE_ENOMEM. */
int cake__share_backend(cake_storage_t **storage);

/* Returns 0 if the backend is empty, CAKE_ECONFLICT if it is not, or an error of the backend. */
int cake__check_empty(cake_storage_t *storage);

/* Copies `from`, which must be shared or unused, into `to`, which must have at least as many lanes. The call blocks.
 * Returns 0, CAKE_ECONFLICT if `to` is not empty, CAKE_EBUSY if another copy is running or the store has outrun this
 * copy, CAKE_EIO if a write of the store has failed meanwhile, or an error of a backend. The optional reporter
 * can end the copy with CAKE_ECANCELED. The copy never calls the reporter while it excludes the store. */
int cake__copy_rows(cake_storage_t *from, cake_storage_t *to, const cake__reporter_t *reporter);

#endif
