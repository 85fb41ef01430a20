/* cursors.h: the positions of running scans. Clients expect a numeric cursor, so the node remembers which position each
 * number stands for.
 *
 *      cursor:  48 random bits | 5 bits: how often the scan has restarted          (exact in a double)
 *
 * An unknown cursor, which has been evicted or comes from another node or process, restarts the scan, because a scan
 * may repeat keys but must not miss any. Each restart makes the pages four times as long, so a scan ends even if no
 * cursor is ever known. */
#ifndef CAKE_RESP_COMMANDS_CURSORS_H
#define CAKE_RESP_COMMANDS_CURSORS_H

#include "types/engine/transaction.h"

/* A scan keeps its last two cursors. Beyond this limit, the oldest cursor is evicted. */
#define CAKE__CURSORS_MAX 16384u

/* The cursors of a shard have only this many bits, so that the client's node can add the index of the shard. */
#define CAKE__SHARD_CURSOR_BITS 43u

typedef struct cake__cursors {
    cake__map_t by_number;
    cake__list_t all;          /* The oldest cursor comes first. */
    cake__cursor_t random_key; /* RANDOMKEY continues after this position. */
} cake__cursors_t;

typedef struct cake__scan_state {
    uint64_t number;   /* The client has sent this cursor. The value 0 starts a scan. */
    uint64_t since_ms; /* The scan has started at this time. */
    unsigned restarts;
} cake__scan_state_t;

void cake__cursors_init(cake__cursors_t *cursors, const cake_alloc_t *alloc);
void cake__cursors_free(cake__cursors_t *cursors);

cake__scan_state_t cake__cursors_find(const cake__cursors_t *cursors, uint64_t number, uint64_t now_ms,
                                      cake__cursor_t *out);
/* Returns the cursor with which the scan continues, or 0 if the scan is complete or the transaction has failed. */
uint64_t cake__cursors_keep(cake__cursors_t *cursors, cake__txn_t *txn, const cake__scan_state_t *from,
                            const cake__cursor_t *cursor);
/* Returns a cursor that restarts the scan. */
uint64_t cake__cursors_restart(const cake__scan_state_t *from);

/* All shards of a database sort their keys by the same hash. A *shared cursor* holds the next hash, so it needs no
 * saved state and survives moves. Its number differs from those of saved cursors, and a cursor of the other kind
 * restarts the scan. */
uint64_t cake__shared_cursor_hash(uint64_t number);
cake__scan_state_t cake__shared_cursor_read(uint64_t number, cake__cursor_t *out);
uint64_t cake__shared_cursor_write(const cake__cursor_t *cursor);

#endif
