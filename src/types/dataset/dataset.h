/* dataset.h: the keys of the consistent Redis databases, in memory. A dataset is the state machine of a Raft group.
 *
 *   dataset.c   changes, and their commit or rollback      effects.h    the encoding of changes
 *   objects.c   allocating and freeing keys and members    snapshot.h   saving and loading
 *   dump.h      the value of one key, for DUMP and RESTORE
 *
 *      dataset ──▶ database ──▶ object ──▶ the bytes of a string, or
 *                                          collection ──▶ member, member, ...
 *
 * All changes are *effects*, and cake__dataset_change is the only function that makes them. The leader runs a command
 * against its dataset and records the effects. The followers apply the same effects. A dataset therefore has no clock,
 * and never expires a key.
 *
 * Changes are provisional until cake__dataset_commit. Replaced objects and members stay allocated at least until then,
 * so a command may keep pointers to whatever it has read.
 *
 * A snapshot shares the objects of the dataset. While a snapshot is being saved, a shared object is copied before it
 * changes, and no garbage is freed. The copy of a collection shares its members, which never change. */
#ifndef CAKE_TYPES_DATASET_H
#define CAKE_TYPES_DATASET_H

#include <stdatomic.h>

#include "base/map.h"
#include "types/dataset/effects.h"
#include "types/encoding/order.h"

#define CAKE__DATASET_META     16u /* This hidden database holds scripts, functions, settings and subscriptions. */
#define CAKE__DATASET_DBS      (CAKE__DATASET_META + 1)
#define CAKE__DELETION_BUCKETS 4096u

/* A member is a field, a member of a set, an item of a list, or a row of a stream. Its value follows its name. */
typedef struct cake__member {
    cake__scored_t by_name; /* The score is cake__name_score. may_end says whether the member has by_rank. */
    size_t value_len;
    cake__scored_t by_rank; /* The score is that of a member of a sorted set, or the expiry time of a field. */
} cake__member_t;

/* Invariant: outside cake__dataset_change, a collection that belongs to a key is not empty. */
typedef struct cake__collection {
    cake__order_t by_name;
    cake__order_t by_rank;
    uint64_t bytes;
} cake__collection_t;

/* An object is a key with its value. The bytes of a string follow those of the key. */
typedef struct cake__object {
    cake__scored_t by_name;
    cake__scored_t by_due; /* The score is the earliest expiry time of the key or of a field, or 0 if there is none. */
    uint64_t expires_ms;
    uint64_t version; /* This version of the dataset has last changed the key. */
    uint64_t used_ms; /* This is when a command on this node has last used the key. It is not replicated. */
    uint32_t epoch;   /* A snapshot may share the object if this is not the epoch of the dataset. */
    cake__key_kind_t kind;
    union {
        size_t string_len;
        cake__collection_t *collection;
    };
} cake__object_t;

typedef struct cake__database {
    cake__map_t objects;
    cake__order_t by_name;
    cake__order_t by_due;
    uint64_t bytes;   /* This is an estimate of the memory of all objects. */
    uint64_t version; /* This version of the dataset has last swapped the database with another. */
} cake__database_t;

typedef enum cake__garbage_kind {
    CAKE__GARBAGE_MEMBER,
    CAKE__GARBAGE_OBJECT,
    CAKE__GARBAGE_SHELL, /* The members of this object belong to its copy. */
    CAKE__GARBAGE_DATABASE,
} cake__garbage_kind_t;

typedef struct cake__garbage {
    void *item;
    size_t freed; /* This many members or objects of the item have been freed. */
    cake__garbage_kind_t kind;
} cake__garbage_t;

typedef struct cake__dataset {
    const cake_alloc_t *alloc;
    cake__database_t *dbs[CAKE__DATASET_DBS];
    uint64_t version;       /* This many commands have had effects. */
    uint64_t saved_version; /* The latest snapshot that this node has begun or loaded has this version. */
    /* A key with one of these hashes was last deleted by this version, or earlier if a snapshot was loaded. */
    uint64_t deleted[CAKE__DELETION_BUCKETS];
    bool is_broken; /* An allocation has failed in the middle of a change. The dataset can only be freed. */

    struct cake__undo *undo;
    size_t undo_count, undo_capacity;

    uint32_t epoch;
    atomic_bool is_shared; /* A snapshot is being saved. The thread that saves clears this member. */
    cake__garbage_t *garbage;
    size_t garbage_count, garbage_capacity;
} cake__dataset_t;

/* Ordering by this score and then by name gives the order of the names, and most comparisons need only the score. */
static inline uint64_t cake__name_score(cake_slice_t name)
{
    uint8_t start[8] = {0};
    if (name.len > 0)
        memcpy(start, name.data, (size_t)cake__min_u64(name.len, sizeof start));
    return cake__load_be(start, sizeof start);
}

/* Returns how many names in an order by name are less than this name. */
static inline size_t cake__name_rank(const cake__order_t *order, cake_slice_t name)
{
    return cake__order_place(order, cake__name_score(name), name);
}

/* Returns the entry at a position of an order, or NULL. */
static inline const cake__scored_t *cake__order_at(const cake__order_t *order, size_t position)
{
    cake__order_walk_t walk = cake__order_from(order, position, false);
    return cake__order_next(&walk);
}

/* The next two functions accept an entry of an order by name. */
static inline cake__member_t *cake__member_of(const cake__scored_t *entry)
{
    return (void *)(uintptr_t)entry;
}

static inline cake__object_t *cake__object_of(const cake__scored_t *entry)
{
    return (void *)(uintptr_t)entry;
}

static inline cake_slice_t cake__member_value(const cake__member_t *member)
{
    return cake__slice((const char *)member->by_name.name.data + member->by_name.name.len, member->value_len);
}

static inline uint64_t cake__member_expires_ms(const cake__member_t *member, cake__key_kind_t kind)
{
    return kind != CAKE__KEY_SORTED && member->by_name.may_end ? member->by_rank.score : 0;
}

/* Returns the effect that writes this member. The caller fills in the database and the key. */
static inline cake__effect_t cake__member_effect(const cake__member_t *member, cake__key_kind_t kind)
{
    return (cake__effect_t){CAKE__EFFECT_PUT, .name = member->by_name.name, .value = cake__member_value(member),
                            .expires_ms = cake__member_expires_ms(member, kind), .kind = kind};
}

static inline cake_slice_t cake__object_string(const cake__object_t *object)
{
    return cake__slice((const char *)object->by_name.name.data + object->by_name.name.len, object->string_len);
}

/* Returns the object, even if its expiry time has passed, or NULL. */
static inline cake__object_t *cake__dataset_find(const cake__dataset_t *dataset, unsigned db, cake_slice_t key)
{
    return cake__map_get(&dataset->dbs[db]->objects, key);
}

/* dataset.c */
cake__member_t *cake__collection_find(const cake__collection_t *collection, cake_slice_t name);
/* Returns 0, CAKE_ENOMEM, or CAKE_ECORRUPT if the effect does not fit the dataset. After an error, roll back. */
int cake__dataset_change(cake__dataset_t *dataset, const cake__effect_t *effect);
/* Makes the provisional changes final. Their keys get the current version. */
void cake__dataset_commit(cake__dataset_t *dataset);
/* Undoes the provisional changes. If there is no memory for that, the dataset is broken. */
void cake__dataset_roll_back(cake__dataset_t *dataset);
/* Applies and commits recorded effects. After an error, the dataset can only be freed. */
int cake__dataset_apply(cake__dataset_t *dataset, cake_slice_t effects);
uint64_t cake__dataset_bytes(const cake__dataset_t *dataset);
/* Returns whether the key may have changed since a version, at which it did or did not exist. */
bool cake__dataset_has_changed(const cake__dataset_t *dataset, unsigned db, cake_slice_t key, uint64_t version,
                               bool has_existed);

/* objects.c. The functions that allocate return NULL if there is no memory. */
cake__dataset_t *cake__dataset_new(const cake_alloc_t *alloc);
void cake__dataset_free(cake__dataset_t *dataset);
cake__database_t *cake__database_new(const cake_alloc_t *alloc);
/* The caller fills in the bytes of a string. */
cake__object_t *cake__object_new(const cake__dataset_t *dataset, cake__key_kind_t kind, cake_slice_t key,
                                 size_t string_len);
cake__object_t *cake__object_copy(const cake__dataset_t *dataset, const cake__object_t *object);
cake__member_t *cake__member_new(const cake_alloc_t *alloc, const cake__effect_t *put);
uint64_t cake__object_bytes(const cake__object_t *object);
uint64_t cake__member_bytes(const cake__member_t *member);
/* Makes room for this many calls of cake__dataset_discard. */
bool cake__dataset_reserve_garbage(cake__dataset_t *dataset, size_t count);
/* item may be NULL. */
void cake__dataset_discard(cake__dataset_t *dataset, cake__garbage_kind_t kind, void *item);
/* Frees about this many allocations of garbage, unless a snapshot is being saved. Call it between commands. */
void cake__dataset_collect(cake__dataset_t *dataset, size_t count);

#endif
