/* chores.h: rows that an acceptor has to come back to: a lease that ends, a deleted row that is to be collected. Every
 * acceptor does so by its own clock, the key's first proposer first; the others find that it is done. */
#ifndef CAKE_REGISTER_CHORES_H
#define CAKE_REGISTER_CHORES_H

#include "register/registers.h"

/* Invariant: each row with a lease, and each deleted one, has its chore, or a scan will come to it. */
typedef struct cake__chores {
    cake__map_t all;  /* by name */
    cake__list_t due; /* that wait for one of those that run */
    size_t running;
    bool wants_scan, is_scanning;
    char after[CAKE__NAME_MAX]; /* the last name of the scan */
    size_t after_len;
} cake__chores_t;

void cake__chores_init(cake_registers_t *registers);
void cake__chores_note(cake_registers_t *registers, cake_slice_t name, cake_slice_t row); /* no row: it was removed */
void cake__chores_tick(cake_registers_t *registers);
void cake__chores_reset(cake_registers_t *registers); /* the rows are others now, or the registers stop */

#endif
