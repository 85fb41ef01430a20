/* skipping.h: the caller's side of cake_scan_skip_key.
 *
 * The caller passes cake__skipping_row and a cake__skipping_t to the backend's scan. The backend recognizes that
 * callback, so the table of backend functions needs no new entry. A wrapper that substitutes its own callback gets an
 * ordinary scan, and never sees a tombstone that it does not expect.
 *
 * Backends must use nothing in this header. They are separate libraries, and would get their own copy of the callback,
 * with another address. */
#ifndef CAKE_STORAGE_SKIPPING_H
#define CAKE_STORAGE_SKIPPING_H

#include <datacake/storage.h>

typedef struct cake__skipping {
    cake_row_fn fn;
    void *arg;
    cake_slice_t key;  /* fn sets this key to make the scan continue there. It is emptied before each row. */
    bool is_supported; /* The backend reports tombstones and follows `key`. */
} cake__skipping_t;

CAKE_API int cake__skipping_row(void *skipping, const cake_row_t *row);

#endif
