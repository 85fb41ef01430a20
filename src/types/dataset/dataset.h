/* dataset.h: the keys of the consistent Redis databases, in memory. A dataset is the state machine of a Raft group.
 *
 *   dataset.c   changes, and their commit or rollback      effects.h    the encoding of changes
 *   objects.c   allocating and freeing keys                snapshot.h   saving and loading
 *   key_table.h the hash table of keys                     checksum.h   the running checksum
 *
 *      dataset ──▶ database ──▶ object ──▶ the bytes of a string, or
 *                                          collection ──▶ member, member, ...
 *
 * All changes are *effects*, and cake__dataset_change is the only function that makes them. The leader runs a command
 * against its dataset and records the effects. The followers apply the same effects. A dataset therefore has no clock,
 * and never expires a key.
 *
 * Changes are provisional until cake__dataset_commit. Whatever they replace stays allocated at least until then, so a
 * command may keep pointers to the bytes that it has read.
 *
 * A snapshot shares the objects of the dataset. While a snapshot is being saved, a shared object is copied before it
 * changes, and no garbage is freed. The copy shares the string or the pages of the object (encoding/order.h). */
#ifndef CAKE_TYPES_DATASET_H
#define CAKE_TYPES_DATASET_H

#include "types/dataset/effects.h"
#include "types/dataset/key_table.h"
#include "types/encoding/order.h"

#define CAKE__DATASET_META     16u /* This hidden database holds scripts, functions, settings and subscriptions. */
#define CAKE__DATASET_DBS      (CAKE__DATASET_META + 1)
#define CAKE__DELETION_BUCKETS 4096u
#define CAKE__STREAM_ENTRY_TAG 0xf0 /* The name of a stream's entry begins with at least this byte. */

/* A *member* is a field, a member of a set, an item of a list, or a row of a stream.
 * Invariant: outside cake__dataset_change, a collection that belongs to a key is not empty. */
typedef struct cake__collection {
    cake__order_t by_name; /* The members have the score 0 here. */
    cake__order_t by_rank; /* This order has the names of a sorted set by score, or the fields with a TTL by expiry. */
    uint64_t bytes;
    union {
        uint64_t field_due_ms;    /* A hash keeps the earliest expiry time of a field here, or 0. */
        uint64_t watched_version; /* A stream has last changed in this version, apart from its header and groups. */
    };
    uint64_t checksum; /* This is the sum over the members (checksum.h). */
    uint64_t weight;   /* This is the hash of the key, which may be too long to hash for each member. */
} cake__collection_t;

/* An object is a key with its value. The bytes of the key follow the struct, and then the collection. */
typedef struct cake__object {
    union {
        char *string;
        cake__collection_t *collection;
    };
    uint64_t expires_ms;
    uint64_t version; /* This version has last changed the key. A provisional new value has the next version. */
    uint64_t used_ms; /* This is when a command on this node has last used the key. It is not replicated. */
    uint32_t epoch;   /* A snapshot may share the object if this is not the epoch of the pool. */
    uint32_t key_len;
    uint32_t string_len;
    cake__key_kind_t kind;
} cake__object_t;

typedef struct cake__database {
    cake__key_table_t objects;
    cake__order_t by_name; /* The values are the addresses of the objects. */
    cake__order_t by_due;  /* The scores are the results of cake__object_due_ms, unless those are 0. */
    uint64_t bytes;        /* This is an estimate of the memory of all objects. */
    uint64_t checksum;     /* This is the sum over the keys (checksum.h). */
    uint64_t version;      /* This version of the dataset has last swapped the database with another. */
    /* This is the latest search for a long key in the pinned bytes. Any exchange of an object clears the key. */
    cake_slice_t searched_key;
    uint64_t searched_pin;
    cake__object_t *searched_object;
} cake__database_t;

typedef enum cake__garbage_kind {
    CAKE__GARBAGE_BLOCK, /* This is a string, or an object whose value belongs to its copy. */
    CAKE__GARBAGE_OBJECT,
    CAKE__GARBAGE_DATABASE,
} cake__garbage_kind_t;

typedef struct cake__garbage {
    void *item;
    size_t freed; /* This many objects of a database have been freed. */
    cake__garbage_kind_t kind;
} cake__garbage_t;

typedef struct cake__dataset {
    const cake_alloc_t *alloc;
    cake__database_t *dbs[CAKE__DATASET_DBS];
    uint64_t version;       /* Every command with effects raises this number. */
    uint64_t unsaved_count; /* This many commands have had effects since this node began or loaded a snapshot. */
    uint64_t misfit_count;  /* cake__dataset_apply has met this many effects that did not fit. */
    /* A key with one of these hashes was last deleted by this version, or earlier if a snapshot was loaded. */
    uint64_t deleted[CAKE__DELETION_BUCKETS];
    bool is_broken; /* An allocation has failed in the middle of a change. The dataset can only be freed. */

    cake_slice_t pinned; /* See cake__dataset_pin. */
    uint64_t pin_count;

    struct cake__undo *undo;
    size_t undo_count, undo_capacity;
    size_t steps_without_undo; /* This many provisional steps have no entry in the undo log. */

    cake__page_pool_t pages; /* The pool also says whether a snapshot is being saved. */
    cake__garbage_t *garbage;
    size_t garbage_count, garbage_capacity;
} cake__dataset_t;

/* Returns how many names in an order by name are less than this name. */
static inline size_t cake__name_rank(const cake__order_t *order, cake_slice_t name)
{
    return cake__order_place(order, 0, name);
}

static inline cake_slice_t cake__object_key(const cake__object_t *object)
{
    return cake__slice(object + 1, object->key_len);
}

static inline cake_slice_t cake__object_string(const cake__object_t *object)
{
    return cake__slice(object->string, object->string_len);
}

/* Returns the earliest expiry time of the key or of one of its fields, or 0 if there is none. */
static inline uint64_t cake__object_due_ms(const cake__object_t *object)
{
    const uint64_t field_ms = object->kind == CAKE__KEY_HASH ? object->collection->field_due_ms : 0;
    return field_ms != 0 && (object->expires_ms == 0 || field_ms < object->expires_ms) ? field_ms : object->expires_ms;
}

/* Returns the effect that writes this member. The caller fills in the database and the key. */
static inline cake__effect_t cake__member_effect(const cake__scored_t *member, cake__key_kind_t kind)
{
    return (cake__effect_t){CAKE__EFFECT_PUT, .name = member->name, .value = member->value,
                            .expires_ms = member->expires_ms, .kind = kind};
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
/* Returns 0, CAKE_ENOMEM, or CAKE_ECORRUPT if the effect does not fit the dataset. After an error, roll back. */
int cake__dataset_change(cake__dataset_t *dataset, const cake__effect_t *effect);
/* Makes the provisional changes final. Their keys get the current version. */
void cake__dataset_commit(cake__dataset_t *dataset);
/* Undoes the provisional changes. If there is no memory for that, the dataset is broken. */
void cake__dataset_roll_back(cake__dataset_t *dataset);
/* Applies and commits recorded effects. An effect that does not fit is counted, and applied as far as possible. After
 * an error, the dataset can only be freed. */
int cake__dataset_apply(cake__dataset_t *dataset, cake_slice_t effects);
uint64_t cake__dataset_bytes(const cake__dataset_t *dataset);
/* Returns whether the key may have changed since a version, at which it did or did not exist. As for WATCH in Redis,
 * the work of consumer groups does not count as a change of a stream. */
bool cake__dataset_has_changed(const cake__dataset_t *dataset, unsigned db, cake_slice_t key, uint64_t version,
                               bool has_existed);

/* objects.c. The functions that allocate return NULL if there is no memory. */
cake__dataset_t *cake__dataset_new(const cake_alloc_t *alloc);
void cake__dataset_free(cake__dataset_t *dataset);
cake__database_t *cake__database_new(const cake_alloc_t *alloc);
/* The new object has no string, or an empty collection. */
cake__object_t *cake__object_new(const cake__dataset_t *dataset, cake__key_kind_t kind, cake_slice_t key);
/* The copy shares the value of the object. */
cake__object_t *cake__object_copy(const cake__dataset_t *dataset, const cake__object_t *object);
/* The next two functions estimate memory, with the same result on all nodes. */
uint64_t cake__object_bytes(const cake__object_t *object);
uint64_t cake__member_bytes(const cake__scored_t *member, cake__key_kind_t kind);
/* Makes room for this many calls of cake__dataset_discard. */
bool cake__dataset_reserve_garbage(cake__dataset_t *dataset, size_t count);
/* item may be NULL. */
void cake__dataset_discard(cake__dataset_t *dataset, cake__garbage_kind_t kind, void *item);
/* Frees about this many allocations of garbage that no snapshot uses. Call it between commands. */
void cake__dataset_collect(cake__dataset_t *dataset, size_t count);

#endif
