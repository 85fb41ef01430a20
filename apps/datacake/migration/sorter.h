/* sorter.h collects a few megabytes of keys or elements, and sorts them by name.
 *
 * An RDB file has its keys in random order, and a node keeps them in B+ trees. Neighboring names go into the same page
 * of a tree, so a node inserts a sorted run with far fewer cache misses. */
#ifndef DATACAKE_APP_SORTER_H
#define DATACAKE_APP_SORTER_H

#include "common/text.h"

typedef struct sorted_item {
    cake_slice_t name;
    cake_slice_t value;
    uint64_t expires_ms;
    bool is_dump; /* The value is a payload for RESTORE. */
} sorted_item_t;

/* A sorter whose members are all zero is empty. */
typedef struct sorter {
    char *memory;          /* Each item is stored here, followed by its name and its value. */
    size_t used;           /* This many bytes of the memory are in use. */
    sorted_item_t **items; /* After sorter_sort, these pointers are in the order of the names. */
    size_t count;
} sorter_t;

/* The name and the value of an item may have this many bytes together. */
#define SORTER_ITEM_MAX (512u << 10)

/* Copies an item into a sorter that is not full. Returns false if there is no memory. */
bool sorter_add(sorter_t *sorter, const sorted_item_t *item);
bool sorter_is_full(const sorter_t *sorter);
void sorter_sort(sorter_t *sorter);
void sorter_clear(sorter_t *sorter);
void sorter_free(sorter_t *sorter);

#endif
