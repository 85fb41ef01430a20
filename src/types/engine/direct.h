/* direct.h: the operations of key.h on a dataset (dataset/dataset.h), which one writer changes directly.
 *
 * Nothing has to merge in this engine (engine.h): numbers are added in place, and a key may have any length. Every
 * change is applied to the dataset immediately, and is recorded as an effect.
 *
 * A key whose expiry time has passed is deleted, by a recorded effect, when a command looks it up. No command ever sees
 * a key as missing that the log still has, so a later leader with a slower clock cannot bring the key back. */
#ifndef CAKE_TYPES_DIRECT_H
#define CAKE_TYPES_DIRECT_H

#include "types/dataset/dataset.h"
#include "types/engine/key.h"

#define CAKE__EFFECTS_MAX      (256u << 20) /* This limits the effects of one command, transaction or script. */
#define CAKE__FIELD_EXPIRY_MAX ((UINT64_C(1) << 48) - 1) /* Redis has the same limit for the expiry time of a field. */

typedef struct cake__direct {
    cake__dataset_t *dataset;
    unsigned db; /* Keys refer to this database. */
    cake__effect_writer_t effects;
    size_t command_start; /* The effects of the current command start at this offset. */
    /* The transaction pauses after this many more operations. The caller then rolls the command back, and repeats it
     * where it may take longer. */
    size_t budget;
    const char *full_disk; /* If the disk is full, a command that may add data fails with this error. */
    bool is_full;          /* The dataset is over its memory limit, and the current command has not begun to write. */
    bool keeps_idle_times; /* Looking up a key does not count as a use. */
    uint64_t changes;      /* This number grows with every change. */
    uint64_t expiries;     /* This many of those changes have deleted a key or a field that had expired. */
    uint64_t script_uses;  /* This counter orders the stored scripts for eviction. */
    /* This callback reports that a key has expired, or that fields of a hash have. */
    void (*on_expired)(struct cake__direct *direct, cake_slice_t key, bool are_fields);
} cake__direct_t;

/* Makes a transaction work on the dataset instead of the store. */
void cake__direct_attach(cake__txn_t *txn, cake__direct_t *direct);

/* Charges this many operations to the budget. Returns whether the transaction may continue. */
bool cake__direct_spend(cake__txn_t *txn, size_t operations);
/* Refuses the transaction unless it may write a string of this length, and this many more bytes of effects. */
void cake__direct_check_size(cake__txn_t *txn, uint64_t string_len, uint64_t effect_bytes);
/* Applies and records an effect in the current database. */
void cake__direct_change(cake__txn_t *txn, cake__effect_t effect);
/* Returns the object of a key that has not expired, or NULL. */
cake__object_t *cake__direct_find(cake__txn_t *txn, cake_slice_t key);
/* Works like cake__direct_find, but does not count as a use of the key. */
cake__object_t *cake__direct_peek(cake__txn_t *txn, cake_slice_t key);

bool cake__direct_delete(cake__txn_t *txn, cake_slice_t key);
void cake__direct_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);
void cake__direct_set_string(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);

bool cake__direct_get(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                      cake__element_t *out);
void cake__direct_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name, cake_slice_t value,
                      uint64_t expires_ms);
/* Except for a sorted set, the entries have the values of the members, and cake__name_rank searches the order. */
const cake__order_t *cake__direct_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key);

/* Fails the transaction, because the disk has no room for its data. */
static inline void cake__direct_reject_growth(cake__txn_t *txn, const char *problem)
{
    if (txn->err == 0)
        txn->problem = problem;
    cake__txn_fail(txn, CAKE_ENOSPC);
}

#endif
