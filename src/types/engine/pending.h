/* pending.h: an edit of a transaction that has not been written yet. Only transaction.c and scan.c use this header. */
#ifndef CAKE_TYPES_PENDING_H
#define CAKE_TYPES_PENDING_H

#include "types/engine/transaction.h"

/* The key and the value follow the struct in the same block. A transaction keeps only the last edit of each key. */
typedef struct cake__pending {
    cake_slice_t key;
    cake__list_t link;           /* This links the edit into txn->edits or txn->replaced. */
    cake__list_t unordered_link; /* If this is not linked, the edit is in txn->order. */
    cake_slice_t value;
    uint64_t expires_ms;
    cake_dot_t extended; /* The seq is 0 unless the edit is a TTL change. */
    cake__lineage_t lineage;
    cake_hlc_t as_of; /* If this is not 0, the edit replaces the version with this timestamp. */
    bool is_delete;
} cake__pending_t;

cake__found_t cake__found_pending(const cake__pending_t *pending);
/* Returns the first edit with this prefix whose key is above `after`, or NULL. `after` may be empty. */
cake__pending_t *cake__pending_after(cake__txn_t *txn, cake_slice_t prefix, cake_slice_t after);

#endif
