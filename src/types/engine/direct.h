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
#include "types/dataset/usage.h"
#include "types/engine/key.h"

#define CAKE__EFFECTS_MAX      (256u << 20) /* This limits the effects of one command, transaction or script. */
#define CAKE__STRING_SLACK     (65u << 20)  /* The effects of the largest string also have room for its key. */
#define CAKE__FIELD_EXPIRY_MAX ((UINT64_C(1) << 48) - 1) /* Redis has the same limit for the expiry time of a field. */

/* The table of a shard may contain keys of other shards, and keys that transactions have locked. Its *guard* decides
 * which keys a command may use. */
typedef struct cake__guard {
    /* Returns false, and fails the transaction, if the command may not read or write the key now. */
    bool (*admits)(cake__txn_t *txn, cake_slice_t key);
    /* Returns whether a command on the whole database covers the key. */
    bool (*lists)(const struct cake__direct *direct, cake_slice_t key);
    /* Returns whether the key may expire or be evicted. */
    bool (*may_drop)(const struct cake__direct *direct, unsigned db, cake_slice_t key);
    /* Returns the number of the keys that `lists` accepts. The transaction may fail instead. */
    size_t (*count)(cake__txn_t *txn);
    /* Returns whether `admits` has provided a copy of this key from another shard. */
    bool (*is_copy)(const struct cake__direct *direct, unsigned db, cake_slice_t key);
    /* Runs a command on the original of such a key. Returns the reply, which is empty while it is unknown. */
    cake_slice_t (*call_owner)(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *argv, size_t argc,
                               unsigned protocol);
} cake__guard_t;

typedef struct cake__direct {
    cake__dataset_t *dataset;
    unsigned db;                /* Keys refer to this database. */
    const cake__guard_t *guard; /* The guard is NULL unless a database is sharded. */
    bool has_shared_cursors;    /* SCAN uses a hash as its cursor, which all shards understand. */
    cake__effect_writer_t effects;
    size_t command_start; /* The effects of the current command start at this offset. */
    /* The transaction pauses after this many more operations. The caller then rolls the command back, and repeats it
     * where it may take longer. */
    size_t budget;
    /* Unless it is 0, a lookup deletes at most this many expired fields, because the undo log holds them all. A hash
     * with more pauses the transaction and sets is_overdue. */
    size_t expired_fields_max;
    bool is_overdue;
    /* Unless it is 0, this limit for strings replaces the store's, and one such string fits into the effects. */
    uint64_t max_string_bytes;
    /* The current command may copy a value whose size is in this range with the effect COPY, which lowers the
     * maximum. Any other copy is logged with its contents. */
    uint64_t clone_min_bytes, clone_max_bytes;
    const char *full_disk;  /* If the disk is full, a command that may add data fails with this error. */
    bool is_full;           /* The dataset is over its memory limit, and the current command has not begun to write. */
    bool keeps_idle_times;  /* Looking up a key does not count as a use. */
    bool counts_uses;       /* The eviction policy is LFU. */
    bool has_ranges;        /* All nodes understand the effects that require the feature RANGES. */
    const void *used_key;   /* The current command has counted a use of the key at this address. */
    uint64_t random_state;  /* The commands derive their random numbers from this odd number, unless it is 0. */
    uint64_t use_count;     /* This counter stands in for the random numbers of LFU. */
    uint64_t script_uses;   /* This counter orders the stored scripts for eviction. */
    uint64_t unlogged_work; /* The effects take this many more operations to apply than their size suggests. */
    cake__order_t members;  /* The result of cake__direct_order may point here. */
    uint64_t changes;       /* This number grows with every change. */
    uint64_t expiries;      /* This many of those changes have deleted a key or a field that had expired. */
    /* This callback reports that a key has expired, or that fields of a hash have. */
    void (*on_expired)(struct cake__direct *direct, cake_slice_t key, bool are_fields, uint64_t expires_ms);
} cake__direct_t;

/* Makes a transaction work on the dataset instead of the store. */
void cake__direct_attach(cake__txn_t *txn, cake__direct_t *direct);

/* Call this function before each command, also a nested one. Pointers into the dataset become invalid. */
static inline void cake__direct_begin_command(cake__direct_t *direct)
{
    direct->used_key = NULL;
    if (direct->dataset->superseded_count > 0)
        cake__dataset_end_command(direct->dataset);
}

static inline bool cake__direct_lists(const cake__direct_t *direct, cake_slice_t key)
{
    return direct->guard == NULL || direct->guard->lists(direct, key);
}

static inline bool cake__direct_may_drop(const cake__direct_t *direct, unsigned db, cake_slice_t key)
{
    return direct->guard == NULL || direct->guard->may_drop(direct, db, key);
}

static inline bool cake__direct_is_copy(const cake__direct_t *direct, unsigned db, cake_slice_t key)
{
    return direct != NULL && direct->guard != NULL && direct->guard->is_copy(direct, db, key);
}

/* Returns a random number. A transaction across shards gets the same numbers in each of its runs. The transaction may
 * be of any mode. */
uint64_t cake__txn_random(cake__txn_t *txn);
/* Charges this many operations to the budget. Returns whether the transaction may continue. */
bool cake__direct_spend(cake__txn_t *txn, size_t operations);
/* Returns the maximum length of a string. The transaction may be of any mode. */
uint64_t cake__max_string_bytes(const cake__txn_t *txn);
/* Refuses the transaction unless it may write a string of this length, and this many more bytes of effects. */
void cake__direct_check_size(cake__txn_t *txn, uint64_t string_len, uint64_t effect_bytes);
/* Applies and records an effect in the database that it names. */
void cake__direct_apply(cake__txn_t *txn, const cake__effect_t *effect);
/* Applies and records an effect in the current database. With a guard, the command must have looked up the key. */
void cake__direct_change(cake__txn_t *txn, cake__effect_t effect);
/* Returns the object of a key that has not expired, or NULL. */
cake__object_t *cake__direct_find(cake__txn_t *txn, cake_slice_t key);
/* Works like cake__direct_find, but does not count as a use of the key. */
cake__object_t *cake__direct_peek(cake__txn_t *txn, cake_slice_t key);
/* Records a use of the key, for eviction. */
void cake__direct_touch(cake__txn_t *txn, cake__object_t *object);
/* Deletes at most `most` keys and fields of the current database that have expired, and returns their number. No
 * further key is started once the deletions have taken `most_operations`. */
size_t cake__direct_expire_due(cake__txn_t *txn, size_t most, size_t most_operations);

bool cake__direct_delete(cake__txn_t *txn, cake_slice_t key);
/* Copies the object of a key in the database source_db, with its TTL, to a key that does not exist. */
void cake__direct_copy(cake__txn_t *txn, const cake__object_t *source, unsigned source_db, cake_slice_t key);
void cake__direct_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms);
void cake__direct_set_string(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
/* The next two functions change a key that is a string or does not exist, and keep its TTL. Earlier pointers to the
 * string become invalid. The first one writes at an offset, after padding the string with zeros if necessary. The
 * second one replaces the string, but logs only the part that differs. */
void cake__direct_write_at(cake__txn_t *txn, cake_slice_t key, uint64_t at, cake_slice_t part);
void cake__direct_revise_string(cake__txn_t *txn, cake_slice_t key, cake_slice_t value);

bool cake__direct_get(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                      cake__element_t *out);
void cake__direct_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name, cake_slice_t value,
                      uint64_t expires_ms);
/* Removes a range of ranks from a list, a stream or a sorted set. */
void cake__direct_trim(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, size_t first, size_t count);
/* Except for a sorted set, the entries have the values of the members. In a stream, cake__name_rank searches the order.
 * The result is valid until the next call or change. */
const cake__order_t *cake__direct_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key);

/* direct_walk.c has these members of the engine. */
void cake__direct_walk_keys(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                            void *arg);
void cake__direct_walk_members(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                               cake__range_t range, cake__element_fn fn, void *arg);
void cake__direct_scan_records(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg);

/* The expiry time 0 means that there is no TTL. */
static inline bool cake__has_expired(uint64_t expires_ms, uint64_t now_ms)
{
    return expires_ms - 1 < now_ms;
}

/* Returns whether the key or one of its fields has expired. */
static inline bool cake__direct_is_due(const cake__txn_t *txn, const cake__object_t *object)
{
    return object->has_expiry && (cake__has_expired(cake__object_expiry(object), txn->now_ms) ||
                                  cake__has_expired(cake__object_field_expiry(object), txn->now_ms));
}

/* Fails the transaction, because the disk has no room for its data. */
static inline void cake__direct_reject_growth(cake__txn_t *txn, const char *problem)
{
    if (txn->err == 0)
        txn->problem = problem;
    cake__txn_fail(txn, CAKE_ENOSPC);
}

#endif
