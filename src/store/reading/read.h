/* read.h: reads of this node's storage, and those with a level. */
#ifndef CAKE_STORE_READ_H
#define CAKE_STORE_READ_H

#include "store/frontend.h"
#include "store/documents/dead_ranges.h"

/* Of a store. */
typedef struct cake__reading {
    size_t bytes;   /* atomic: memory of calls that are not done */
    uint64_t count; /* atomic */
} cake__reading_t;

/* As cake_store_get_many, and finds wipes, too, which are hidden otherwise (documents/wipe.h). */
int cake__store_get_with_wipes(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                               cake_doc_t **docs);
/* These functions run inside the work of cake__store_read. Gets and scans also find collection tombstones and leases.
 * They hide the documents that had expired at as_of_ms (cake__was_over). */
int cake__store_get_one(cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms,
                        cake_doc_t **doc); /* or NULL */
/* Calls fn if the document exists, without copying the value, and otherwise returns CAKE_ENOTFOUND. fn runs inside
 * the backend, and must not use the store. */
typedef void (*cake__visit_fn)(void *arg, cake_slice_t value, uint64_t expires_ms);
int cake__store_visit(cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms,
                      cake__visit_fn fn, void *arg);
int cake__store_scan(cake_store_t *store, const char *keyspace, const cake_scan_t *range, uint64_t as_of_ms,
                     cake_doc_fn fn, void *arg);
/* Works like cake__store_scan, but passes the rows of the backend instead of copies. */
int cake__store_scan_rows(cake_store_t *store, cake_slice_t keyspace, const cake_scan_t *range, uint64_t as_of_ms,
                          cake_row_fn fn, void *arg);
/* Passes the rows of the documents that cake_store_scan would report. */
int cake__store_scan_visible(cake_store_t *store, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                             void *arg);
/* Works like cake__store_scan_visible, but outside cake__store_read, on any thread that has entered the store. */
int cake__store_scan_copy(cake_store_t *store, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                          void *arg);
/* Works like cake__store_get_one, under the rules of cake__memory_peek. Returns CAKE_ENOTFOUND if there is no row. */
int cake__store_peek(cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms, cake_row_t *out);

/* Returns whether the key is one that only the functions above can read. */
bool cake__is_wipe_or_lease(cake_slice_t key);

void cake__handle_read(cake_rpc_call_t *call, void *store);

#endif
