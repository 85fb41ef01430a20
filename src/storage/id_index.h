/* id_index.h: a hash table that finds the rows whose id is a hash of their key. It takes 11 to 16 bytes per row.
 *
 *      groups   [ tag x 7 | passed | row x 7 ]  ...
 *
 * A row is in the first group from its home on that had a free entry. Each group counts the rows that have passed it,
 * so a search ends at the first group whose count is 0, and a removal leaves no tombstone.
 *
 * Clients can search for keys whose ids are similar. The hash therefore depends on the address of the table, which they
 * do not know. Nothing iterates over the table, and its size depends only on the number of rows, so simulations stay
 * deterministic. */
#ifndef CAKE_STORAGE_ID_INDEX_H
#define CAKE_STORAGE_ID_INDEX_H

#include "storage/row.h"

/* An index of zeroes is empty. */
typedef struct cake__id_index {
    struct cake__id_group *groups;
    size_t group_count;
    size_t row_count;
} cake__id_index_t;

cake__memory_row_t *cake__id_index_get(const cake__id_index_t *index, const cake_id_t *id);

/* Makes room for one more row. Returns 0 or CAKE_ENOMEM. */
int cake__id_index_reserve(cake__id_index_t *index, const cake_alloc_t *alloc);
/* Removes `old` and adds `row`. Either may be NULL or a row without a stored id. This function cannot fail. */
void cake__id_index_replace(cake__id_index_t *index, const cake__memory_row_t *old, cake__memory_row_t *row);
/* Gives memory back if most of the index is empty. */
void cake__id_index_trim(cake__id_index_t *index, const cake_alloc_t *alloc);
void cake__id_index_free(cake__id_index_t *index, const cake_alloc_t *alloc);

#endif
