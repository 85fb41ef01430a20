/* cleanups.h: rows that an acceptor has to come back to: a lease that ends, a deleted row that is to be collected.
 * Every acceptor does so by its own clock, the key's first proposer first; the others find that it is done.
 *
 * Only those that are due first are in memory. A row on disk says since when it waits (disk.h), so a scan finds the
 * others when their time comes, and none waits longer for having been left out.
 *
 *      due:   [ in memory, `most` at most ] left_ns [ on disk only ...  */
#ifndef CAKE_REGISTER_CLEANUPS_H
#define CAKE_REGISTER_CLEANUPS_H

#include "base/heap.h"
#include "register/disk.h"

#define CAKE__CLEANUPS_MAX 131072u /* of each kind */

/* Leases and deleted rows have one each: while an acceptor is away none of the latter goes, and they would leave no
 * room for a lock. Invariant: each such row has its cleanup, or is due at left_ns or later, or the scan under way will
 * come to it. */
typedef struct cake__agenda {
    cake__heap_t by_due; /* the last first */
    size_t count;
    uint64_t left_ns; /* CAKE_NEVER: none is left out */
    uint64_t from_ns; /* left_ns, when the scan began: earlier ones were done, even if this disk has not heard of it */
} cake__agenda_t;

typedef struct cake__cleanups {
    cake__map_t all; /* by name */
    cake__agenda_t leases, deleted;
    size_t most;      /* of an agenda; tests make it less */
    cake__list_t due; /* that wait for one of those that run */
    size_t running;
    enum { CAKE__SCAN_NONE, CAKE__SCAN_FAILED, CAKE__SCAN_WANTS_PAGE, CAKE__SCAN_READS_PAGE } scan;
    bool is_first_page;
} cake__cleanups_t;

void cake__cleanups_init(cake_registers_t *registers);
/* The row is on disk now, and has been waiting since then. No row: it was removed. */
void cake__cleanups_note(cake_registers_t *registers, cake_slice_t name, cake_slice_t row, uint64_t since_ms);
void cake__cleanups_tick(cake_registers_t *registers);
void cake__cleanups_reset(cake_registers_t *registers); /* the rows are others now, or the registers stop */

/* Before and after each batch of the writer. */
void cake__cleanups_ask_page(cake_registers_t *registers, cake__waiting_rows_t *page);
void cake__cleanups_take_page(cake_registers_t *registers, const cake__waiting_rows_t *page);

#endif
