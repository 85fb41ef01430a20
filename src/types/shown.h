/* shown.h: fields and members as they show: under their names, with what was added to them (element.h), and without
 * what a wipe has cleared but not yet taken away. Any thread that may read the store.
 *
 * Most are one record, which is shown as it is. Shares are looked for only in keyspaces that have had some. */
#ifndef CAKE_TYPES_SHOWN_H
#define CAKE_TYPES_SHOWN_H

#include "types/types.h"

/* As cake__element_record, for a name that a program has given. */
int cake__record_of_name(cake__record_key_t *prefix, cake_slice_t name);

/* As cake_map_get and cake_map_scan, of the records of a kind. out may be NULL. */
int cake__collection_get(cake_types_t *types, uint8_t kind, cake_key_t key, cake_key_t name, cake_doc_t **out);
int cake__collection_scan(cake_types_t *types, uint8_t kind, cake_key_t key, const cake_scan_t *names, cake_doc_fn fn,
                          void *arg);

/* For edits of the records of a collection: appends one for each that has a sum, which takes that. There is room for
 * them; their keys and values go to `bytes`. Conditions, which are about what shows, become such about the records.
 * Between enter and leave. */
int cake__sums_take(cake_types_t *types, const cake__record_key_t *prefix, cake_edit_t *edits, size_t *count,
                    cake__buf_t *bytes);

#endif
