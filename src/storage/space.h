/* space.h: asks a storage backend how much room its disk has.
 *
 * The question is a call of `metas` with a reserved prefix, which a backend answers with one made-up meta. A new member
 * of cake_storage_ops_t would break the wrappers of released programs, which copy that struct with its version. A
 * backend that does not know the prefix finds no meta, and wrappers pass the question on. */
#ifndef CAKE_STORAGE_SPACE_H
#define CAKE_STORAGE_SPACE_H

#include <datacake/storage.h>

#include "base/bytes.h"

#define CAKE__SPACE_META       "\377space"
#define CAKE__SPACE_PATH_BYTES 160u

typedef struct cake__space {
    uint64_t disk_id;        /* Backends with the same number share free_bytes. The number 0 is never shared. */
    uint64_t total_bytes;    /* This is the size of the disk. */
    uint64_t free_bytes;     /* The files of the backend can grow by this much. */
    uint64_t held_bytes;     /* The files have this much room for rows, used or not. */
    uint64_t reusable_bytes; /* This part of held_bytes is unused. */
    char path[CAKE__SPACE_PATH_BYTES];
} cake__space_t;

static inline bool cake__space_is_asked(cake_slice_t prefix)
{
    return cake__slice_equal(prefix, cake__slice_str(CAKE__SPACE_META));
}

/* A backend answers with this function. fn and arg are the arguments of `metas`. */
static inline int cake__space_answer(const cake__space_t *space, cake_meta_fn fn, void *arg)
{
    return fn(arg, cake__slice_str(CAKE__SPACE_META), cake__slice(space, sizeof *space));
}

/* Returns 0, CAKE_ENOTFOUND if the backend does not know its space, or an error of the backend. The call is a read. */
int cake__storage_space(cake_storage_t *storage, cake__space_t *space);
/* Works like cake__storage_space, which measures lane 0, but adds the other lanes if any thread may read them. */
int cake__storage_space_of_all_lanes(cake_storage_t *storage, cake__space_t *space);

#endif
