/* moved_keys.h: the keys that have changed their type while a SCAN was in progress.
 *
 * SCAN goes through the records in order, and the records of each type are stored together. Suppose that the counter k
 * is ahead of the cursor, and that SET replaces it with a document, which is behind the cursor. The scan would miss k,
 * although k existed all the time. The last page of a scan therefore also reports the keys in this log.
 *
 * The log is kept until ten minutes after the last page of any scan. When it reaches 1 MiB, its older half is
 * dropped. A scan that needed a dropped entry has to begin again. */
#ifndef CAKE_TYPES_MOVED_KEYS_H
#define CAKE_TYPES_MOVED_KEYS_H

#include "base/bytes.h"

typedef struct cake__moved_keys {
    cake__buf_t log;     /* Each entry is the value of scanned_ms at the time of the change, and the key. */
    size_t last_at;      /* The last entry begins at this offset. */
    uint64_t scanned_ms; /* This is the Unix time of the last page, or 0 if no scan can be in progress. */
    uint64_t lost_ms;    /* The log is incomplete for scans that began at or before this Unix time. */
} cake__moved_keys_t;

/* Logs the key if a scan may be in progress. */
void cake__moved_keys_add(cake__moved_keys_t *moved, cake_slice_t key);
/* Frees the log, which is then incomplete for all scans in progress. */
void cake__moved_keys_drop(cake__moved_keys_t *moved);
/* Frees the log if no scan has continued for a long time. */
void cake__moved_keys_trim(cake__moved_keys_t *moved, uint64_t now_ms);

/* Call this after each page of a scan. since_ms is the start of the scan if this was its last page, and otherwise 0.
 * After the last page, fn receives the keys that have moved since the start. fn must not write. */
typedef void (*cake__moved_key_fn)(void *arg, cake_slice_t key);
void cake__moved_keys_after_page(cake__moved_keys_t *moved, uint64_t now_ms, uint64_t since_ms, cake__moved_key_fn fn,
                                 void *arg);

#endif
