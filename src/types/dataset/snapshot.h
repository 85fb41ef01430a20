/* snapshot.h: saving and loading a dataset. A snapshot is a sequence of blocks, each of which has a 32-bit length and
 * the effects that create some keys. Every block ends with a commit of the saved version. The effects of a key are
 * consecutive, but the keys have no particular order.
 *
 * The first effect is a MESSAGE with the journal of deletions (deletions.h). Versions up to 0.5.0 do not write that
 * effect, and skip it when they load a snapshot. */
#ifndef CAKE_TYPES_SNAPSHOT_H
#define CAKE_TYPES_SNAPSHOT_H

#include "types/dataset/dataset.h"

typedef struct cake__dataset_view cake__dataset_view_t;

/* Returns an immutable view, or NULL if there is no memory. A dataset has at most one view, and must outlive it. */
cake__dataset_view_t *cake__dataset_freeze(cake__dataset_t *dataset);
/* Any thread may call the next two functions. A view can be saved only once, because it gives up the keys that it has
 * saved. Saving returns 0, CAKE_ENOMEM or the error of `write`. */
int cake__dataset_save(const cake__dataset_view_t *view, int (*write)(void *arg, const void *data, size_t len),
                       void *arg);
void cake__dataset_release(cake__dataset_view_t *view);

/* Appends blocks that create one key with its version. An error is left in blocks->err. */
void cake__dataset_save_key(const cake__dataset_t *dataset, unsigned db, const cake__object_t *object,
                            cake__buf_t *scratch, cake__buf_t *blocks);

/* Reads a snapshot of this many bytes into a new dataset. */
int cake__dataset_load(cake__dataset_t *dataset, uint64_t bytes, int (*read)(void *arg, void *data, size_t len),
                       void *arg);
/* Removes the first block from a part of a snapshot, and stores its effects. Returns false if it is incomplete. */
bool cake__dataset_take_block(cake_slice_t *bytes, cake_slice_t *effects);

#endif
