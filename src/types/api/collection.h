/* collection.h: writes to a map, a set or a sorted set. */
#ifndef CAKE_TYPES_COLLECTION_H
#define CAKE_TYPES_COLLECTION_H

#include "types/api/handle.h"

/* If `fn` is NULL, the call blocks and stores its result in `result`, which may be NULL. */
typedef struct cake__completion {
    cake_result_t *result;
    cake_done_fn fn;
    void *arg;
} cake__completion_t;

typedef struct cake__element_edits {
    cake__key_kind_t kind;
    cake_key_t key;         /* This is the key of the collection. */
    const cake_edit_t *all; /* The key of each edit is the name of an element. */
    size_t count;
} cake__element_edits_t;

/* These functions work like cake_map_write and cake_map_clear, or like their asynchronous variants. */
int cake__collection_write(cake_types_t *types, const cake__element_edits_t *elements,
                           const cake_write_options_t *options, const cake__completion_t *completion);
int cake__collection_clear(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_consistency_t level,
                           const cake__completion_t *completion);

#endif
