/* run.h: a compact, read-only form of a leaf (page.h) for the items of a list.
 *
 *      run   header | u64 first name | u16 length of all values, or 0 | u16 end of each value, if that is 0 | values
 *
 * Pushed items have consecutive numbers as their names, so a *run* stores only the first name. An order turns a leaf
 * into a run when pushes have moved on, and turns it back before any change. */
#ifndef CAKE_TYPES_RUN_H
#define CAKE_TYPES_RUN_H

#include "types/encoding/page.h"

/* Returns the leaf as a run. Returns NULL if its entries do not form a run, or if there is no memory. */
cake__page_t *cake__run_new(cake__page_pool_t *pool, const cake__page_t *leaf);
/* Returns an ordinary leaf with the entries of the run, or NULL. */
cake__page_t *cake__run_expand(cake__page_pool_t *pool, const cake__page_t *run);
/* Works like cake__page_search. */
bool cake__run_search(const cake__page_t *run, const cake__search_t *search, size_t *slot);
/* Reads an entry, whose name is written to `digit`. If `digit` is NULL, so is the data of the name. */
void cake__run_read(const cake__page_t *run, size_t slot, uint8_t *digit, cake__scored_t *out);

#endif
