/* memory.h: what a process holds in memory. */
#ifndef DATACAKE_APP_MEMORY_H
#define DATACAKE_APP_MEMORY_H

#include <stdint.h>

/* Reports the allocated bytes and the size of the pages that hold them. Both are 0 without jemalloc. */
void memory_read_heap(uint64_t *allocated_bytes, uint64_t *active_bytes);

/* Gives back what only the start has needed: free heap, and pages of code that are read again from the page cache
 * if they are ever needed. To be called once, when the node is ready. */
void memory_release_start(void);

#endif
