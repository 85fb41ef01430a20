/* dataset.h: the keys of the consistent Redis databases, in memory. A dataset is the state machine of a Raft group.
 *
 *   dataset.c    the lifetime, lookups and applying effects   effects.h    the encoding of changes
 *   strings.c    changes of strings                           snapshot.h   saving and loading
 *   members.c    changes of collections                       checksum.h   the running checksum
 *   steps.h      the undo log, commits and rollbacks          garbage.h    freeing memory
 *   database.c   the indexes of a database                    usage.h      the uses of a key, for eviction
 *   deletions.h  the latest deletions, for WATCH              expiry_index.h   the keys by expiry time
 *
 *      dataset ──▶ database ──▶ key table (key_table.h) ──▶ object (object.h)
 *
 * All changes are *effects*, and cake__dataset_change is the only function that makes them. The leader runs a command
 * against its dataset and records the effects. The followers apply the same effects. A dataset therefore has no clock,
 * and never expires a key.
 *
 * Changes are provisional until cake__dataset_commit. Whatever they replace stays allocated until then, or until
 * cake__dataset_end_command, so a command may keep pointers to the bytes that it has read. The exception is a long
 * string, which the effects PATCH and EXTEND change in place. */
#ifndef CAKE_TYPES_DATASET_H
#define CAKE_TYPES_DATASET_H

#include "types/dataset/deletions.h"
#include "types/dataset/effects.h"
#include "types/dataset/key_table.h"
#include "types/encoding/slot.h"

/* Cloning this many bytes takes about as long as any other change. */
#define CAKE__CLONED_BYTES_PER_STEP 256u

#define CAKE__DATASET_META 16u /* This hidden database holds scripts, functions, settings and subscriptions. */
#define CAKE__DATASET_DBS  (CAKE__DATASET_META + 1)
#define CAKE__STAMPED_BYTES                                                                                            \
    (512u << 10)                    /* A commit visits the keys of a flushed or swapped database up to this size. */
#define CAKE__STREAM_ENTRY_TAG 0xf0 /* The name of a stream's entry begins with at least this byte. */

/* A census counts the keys whose hashes are less than `until`, by bucket. */
typedef struct cake__key_census {
    uint64_t until;
    uint64_t counts[CAKE__BUCKETS];
} cake__key_census_t;

typedef struct cake__database {
    cake__key_table_t objects;
    cake__order_t by_expiry;       /* This order has the keys with a TTL (expiry_index.h). */
    cake__order_t by_field_expiry; /* This order has the hashes by the earliest expiry time of their fields. */
    /* Only ordered scans need the keys by name, so they build this order. It has the keys whose hashes are less than
     * named_until. The order of the hidden database is always complete. */
    cake__order_t by_name;
    uint64_t named_until;
    uint64_t scanned_ms;        /* An ordered scan has last used the order at this time. */
    cake__key_census_t *census; /* The census is NULL until DBSIZE has to leave out the keys of other shards. */
    uint64_t bytes;             /* This is an estimate of the memory of all objects. */
    uint64_t checksum;          /* This is the sum over the keys (checksum.h). */
    uint64_t version;           /* This version of the dataset has last swapped the database with another. */
    /* This is the latest search for a long key in the pinned bytes. Any exchange of an object clears the key. */
    cake_slice_t searched_key;
    uint64_t searched_pin;
    cake__object_t *searched_object;
    struct cake__database *next_garbage;
} cake__database_t;

typedef struct cake__dataset {
    const cake_alloc_t *alloc;
    cake__database_t *dbs[CAKE__DATASET_DBS];
    /* Every command with effects raises this number. Effects from another shard lower it within one log entry, so that
     * their keys keep their versions. */
    uint64_t version;
    uint64_t highest_version; /* No committed object has a higher version. */
    uint64_t frozen_version;  /* No object of the latest snapshot has a higher version. */
    uint64_t unsaved_count;   /* This many commands have had effects since this node began or loaded a snapshot. */
    uint64_t misfit_count;    /* cake__dataset_apply has met this many effects that did not fit. */
    bool has_seed;
    /* A leader has loaded its shard state from this dataset, and not just from an earlier one at the same address. */
    bool has_shard_state;
    bool is_broken; /* An allocation has failed in the middle of a change. The dataset can only be freed. */

    /* The changes have copied or hashed about this many bytes that their effects do not contain. The sum only grows. */
    uint64_t unlogged_bytes;
    uint64_t cloned_bytes; /* The effect COPY has duplicated this much data since the latest snapshot began. */
    uint64_t wasted_bytes; /* The undo log holds this much of strings and flat collections that were never committed. */

    cake_slice_t pinned; /* See cake__dataset_pin. */
    uint64_t pin_count;

    struct cake__undo *undo;
    size_t undo_count, undo_capacity;
    size_t steps_without_undo;   /* This many provisional steps have no entry in the undo log. */
    cake__object_t **superseded; /* The current command has replaced these provisional objects. */
    size_t superseded_count, superseded_capacity;
    uint64_t superseded_bytes;

    cake__garbage_t garbage;
    cake__deletions_t deletions;
} cake__dataset_t;

/* Returns how many names in an order by name are less than this name. */
static inline size_t cake__name_rank(const cake__order_t *order, cake_slice_t name)
{
    return cake__order_place(order, 0, name);
}

/* Returns the effect that writes this member. The caller fills in the database and the key. */
static inline cake__effect_t cake__member_effect(const cake__scored_t *member, cake__key_kind_t kind)
{
    return (cake__effect_t){CAKE__EFFECT_PUT, .name = member->name, .value = member->value,
                            .expires_ms = member->expires_ms, .kind = kind};
}

/* Returns the version that has last changed a key. A provisional new object has the next version. */
static inline uint64_t cake__dataset_version_of(const cake__dataset_t *dataset, const cake__object_t *object)
{
    return cake__min_u64(object->version, dataset->version + 1);
}

/* Promises that the bytes stay unchanged until the next call. A command looks up its key once for each element, and a
 * long key in these bytes is then recognized by its address, without being read again. */
static inline void cake__dataset_pin(cake__dataset_t *dataset, cake_slice_t bytes)
{
    dataset->pinned = bytes;
    dataset->pin_count++;
}

#define CAKE__LONG_KEY 1024u
cake__object_t *cake__dataset_search(const cake__dataset_t *dataset, unsigned db, cake_slice_t key);

/* Returns the object, even if its expiry time has passed, or NULL. */
static inline cake__object_t *cake__dataset_find(const cake__dataset_t *dataset, unsigned db, cake_slice_t key)
{
    return key.len < CAKE__LONG_KEY ? cake__key_table_find(&dataset->dbs[db]->objects, key)
                                    : cake__dataset_search(dataset, db, key);
}

/* dataset.c */
/* Returns NULL if there is no memory. */
cake__dataset_t *cake__dataset_new(const cake_alloc_t *alloc);
void cake__dataset_free(cake__dataset_t *dataset);
/* Sets the seed of the key tables, which must be empty. Later calls have no effect. Replicas with the same seed load
 * each other's snapshots in the order of their own tables, which is faster. */
void cake__dataset_seed(cake__dataset_t *dataset, uint64_t seed);
/* Returns 0, CAKE_ENOMEM, or CAKE_ECORRUPT if the effect does not fit the dataset. After an error, roll back. */
int cake__dataset_change(cake__dataset_t *dataset, const cake__effect_t *effect);
/* Applies and commits recorded effects. An effect that does not fit is counted, and applied as far as possible. After
 * an error, the dataset can only be freed. */
int cake__dataset_apply(cake__dataset_t *dataset, cake_slice_t effects);
uint64_t cake__dataset_bytes(const cake__dataset_t *dataset);

/* steps.c */
/* Frees provisional values that have been replaced again. No pointer into the dataset may be in use. */
void cake__dataset_end_command(cake__dataset_t *dataset);
/* Makes the provisional changes final. Their keys get the current version. */
void cake__dataset_commit(cake__dataset_t *dataset);
/* Undoes the provisional changes. If there is no memory for that, the dataset is broken. */
void cake__dataset_roll_back(cake__dataset_t *dataset);
/* Returns whether the key has changed since a version, at which it did or did not exist. As for WATCH in Redis, the
 * work of consumer groups does not count as a change of a stream. */
cake__change_verdict_t cake__dataset_change_since(const cake__dataset_t *dataset, unsigned db, cake_slice_t key,
                                                  uint64_t version, bool has_existed);

/* database.c */
/* Adds about `most` further keys to the order by name. Returns 0 or CAKE_ENOMEM. */
int cake__dataset_name_keys(cake__dataset_t *dataset, unsigned db, size_t most);
/* Adds about `most` further keys to the census. Returns 0, CAKE_EBUSY if it is still incomplete, or CAKE_ENOMEM. */
int cake__dataset_count_keys(cake__dataset_t *dataset, unsigned db, size_t most);
/* Frees the order by name. */
void cake__dataset_drop_names(cake__dataset_t *dataset, unsigned db);

#endif
