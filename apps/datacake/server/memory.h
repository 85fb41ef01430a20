/* memory.h: what a process holds in memory. */
#ifndef DATACAKE_APP_MEMORY_H
#define DATACAKE_APP_MEMORY_H

#include <datacake/store.h>

/* Gives back what only the start has needed: free heap, and pages of code that are read again from the page cache
 * if they are ever needed. To be called once, when the node is ready. */
void memory_release_start(void);

/* This struct follows the number of records in the store. Start with a zeroed one. */
typedef struct memory_watch {
    uint64_t peak, previous;
    unsigned calls_left; /* The heap is trimmed from time to time during so many more calls. */
} memory_watch_t;

/* Returns free heap to the system after the number of records has fallen, for example after an outage in which
 * tombstones had piled up. Call this function about once a second, and not on the event loop thread. */
void memory_release_after_shrinking(memory_watch_t *watch, cake_store_t *store);

#endif
