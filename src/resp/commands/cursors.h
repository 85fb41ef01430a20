/* cursors.h: where scans stand. Clients want a number, so this node remembers the place that each stands for.
 *
 *      number:  48 bits that are drawn | 5 bits: how often the scan has begun again         exact in a double, too
 *
 * A number that is not known (it was forgotten, or is of another node or run) begins the scan again: repeats are
 * allowed, gaps are not. Each time its pages get four times as long, so it ends even if no number is ever known. */
#ifndef CAKE_RESP_COMMANDS_CURSORS_H
#define CAKE_RESP_COMMANDS_CURSORS_H

#include "types/engine/transaction.h"

#define CAKE__CURSORS_MAX 16384u /* then the oldest is forgotten; a scan keeps its last two */

typedef struct cake__cursors {
    cake__map_t by_number;
    cake__list_t all;     /* the oldest first */
    cake__cursor_t drawn; /* behind the keys of which RANDOMKEY took one last */
} cake__cursors_t;

typedef struct cake__scan_place {
    uint64_t number;   /* by which it was found; 0: it begins */
    uint64_t since_ms; /* when it began */
    unsigned restarts;
} cake__scan_place_t;

void cake__cursors_init(cake__cursors_t *cursors, const cake_alloc_t *alloc);
void cake__cursors_free(cake__cursors_t *cursors);

cake__scan_place_t cake__cursors_find(const cake__cursors_t *cursors, uint64_t number, uint64_t now_ms,
                                      cake__cursor_t *out);
/* The number with which the scan that was at `from` continues; 0: it is over, or the transaction has failed. */
uint64_t cake__cursors_keep(cake__cursors_t *cursors, cake__txn_t *txn, const cake__scan_place_t *from,
                            const cake__cursor_t *cursor);
/* Returns a number with which the scan that was at `from` begins again. */
uint64_t cake__cursors_restart(const cake__scan_place_t *from);

#endif
