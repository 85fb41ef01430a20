/* steps.h: the undo log of a dataset. An effect consists of a few *steps*, and each step leaves an entry in the log. A
 * commit stamps the changed keys and discards what the steps have replaced. A rollback undoes the steps in reverse.
 *
 * A step changes the key table or an order by name first, and fails cleanly if there is no memory. A later failure
 * leaves another index incomplete, and breaks the dataset. Only the files of this directory include the header. */
#ifndef CAKE_TYPES_STEPS_H
#define CAKE_TYPES_STEPS_H

#include "types/dataset/checksum.h"
#include "types/dataset/expiry_index.h"

typedef enum cake__step_kind {
    CAKE__STEP_OBJECT,   /* `object` has replaced the object `item`. One of the two may be NULL. */
    CAKE__STEP_EXPIRY,   /* An object with a body has received another expiry time. */
    CAKE__STEP_BYTES,    /* A long string has changed in place, and `item` is a copy of the overwritten bytes. */
    CAKE__STEP_MEMBER,   /* A member of a collection has been written or removed. */
    CAKE__STEP_LEAF,     /* The leaf `item` and its members have been removed from a collection. */
    CAKE__STEP_HANDOVER, /* `object` has taken over the body of the object `item`, which has left `other_db`. */
    CAKE__STEP_FLUSH,    /* An empty database has replaced the database `item`. */
    CAKE__STEP_SWAP,
} cake__step_kind_t;

typedef struct cake__undo {
    cake__step_kind_t kind;
    unsigned db;
    cake__object_t *object;
    void *item;        /* The entry owns this memory until the commit or the rollback. */
    uint64_t checksum; /* The database had this checksum before the step. */
    union {
        bool is_new_collection; /* The members that directly follow need no entries. */
        uint64_t expires_ms;
        struct {
            uint32_t at, len; /* `item` has these bytes of the string. */
            uint32_t string_len;
            uint64_t string_checksum;
        };
        struct {
            cake__scored_t member; /* The rollback writes or removes this member. */
            bool is_removal;
        };
        unsigned leaf_part;
        struct {
            unsigned other_db;
            uint64_t other_checksum;
        };
    };
} cake__undo_t;

/* steps.c */
/* Makes room for the steps and the garbage of one change, so that neither a commit nor a rollback needs memory for
 * garbage. Returns false if there is no memory. */
bool cake__steps_reserve(cake__dataset_t *dataset);

/* Returns the next entry of the log, which counts once the caller has incremented dataset->undo_count. */
static inline cake__undo_t *cake__steps_next(cake__dataset_t *dataset, cake__step_kind_t kind, unsigned db,
                                             cake__object_t *object)
{
    cake__undo_t *step = &dataset->undo[dataset->undo_count];
    step->kind = kind;
    step->db = db;
    step->object = object;
    step->item = NULL;
    step->checksum = dataset->dbs[db]->checksum;
    return step;
}

/* Replaces an object, and adds `difference` to the checksum of the database. One of the two objects may be NULL. The
 * function owns the new object even if it fails. Returns 0 or CAKE_ENOMEM. */
int cake__steps_replace(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object, cake__object_t *object,
                        uint64_t difference);
/* Works like cake__steps_replace, and computes the difference. */
int cake__steps_exchange(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object, cake__object_t *object);
/* Returns the object, or a copy that has taken its place, with a body that may be changed. Returns NULL if there is no
 * memory. The copy is no visible change, so a rollback keeps it. */
cake__object_t *cake__steps_unshare(cake__dataset_t *dataset, unsigned db, cake__object_t *object);
/* The object must come from cake__steps_unshare. */
void cake__steps_set_expiry(cake__dataset_t *dataset, unsigned db, cake__object_t *object, uint64_t expires_ms);
/* Moves the body of an object to a key that does not exist, in constant time. Returns 0 or CAKE_ENOMEM. */
int cake__steps_hand_over(cake__dataset_t *dataset, unsigned source_db, cake__object_t *source, unsigned db,
                          cake_slice_t key);
/* Copies an object with a body to a key that does not exist. Returns 0 or CAKE_ENOMEM. */
int cake__steps_clone(cake__dataset_t *dataset, const cake__object_t *source, unsigned db, cake_slice_t key);

/* database.c */
/* Returns an empty database for this number, or NULL. */
cake__database_t *cake__database_new(const cake_alloc_t *alloc, unsigned db, uint64_t seed);
/* Exchanges two objects in the table and in the indexes. Returns false, without any change, if there is no memory. */
bool cake__database_exchange(cake__dataset_t *dataset, cake__database_t *database, const cake__object_t *old_object,
                             cake__object_t *object);

/* strings.c and members.c. The changes get the object of the effect's key, and return the errors of
 * cake__dataset_change. The object may be NULL only for the first two. */
int cake__string_change(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object);
int cake__member_put(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object);
int cake__member_remove(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object);
int cake__members_trim(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object);
/* Returns a long string with room for this many bytes, and without contents, or NULL. */
cake__long_string_t *cake__long_string_new(cake__dataset_t *dataset, size_t len);
void cake__string_undo(cake__dataset_t *dataset, const cake__undo_t *step);
/* Undoes a step of a member or a leaf. Returns false if there is no memory. */
bool cake__members_undo(cake__dataset_t *dataset, cake__undo_t *step);

#endif
