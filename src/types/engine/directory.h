/* directory.h: the keys of a database that have more records than a plain document. Most keys have none, and commands
 * on those keys then need a single lookup in the store.
 *
 * A scan builds the directory. Afterward, every pending or committed record is noted in it. Entries are removed by
 * checking the store: each new or shrinking key causes a few other entries to be checked. The number of outdated
 * entries therefore stays proportional to the number of live ones.
 *
 * Invariant: once the scan has finished, a key that has a record of some kind has the bit for that kind.
 *
 * A *partial* directory has no such invariant. It only holds the rank indexes of the keys that were pinned. */
#ifndef CAKE_TYPES_DIRECTORY_H
#define CAKE_TYPES_DIRECTORY_H

#include "types/engine/dead_keys.h"
#include "types/engine/moved_keys.h"
#include "types/engine/rank_index.h"

#define CAKE__HAS_PARTS(kind) (1u << (kind))       /* The key has elements, or for a string, shares. */
#define CAKE__HAS_LIFE(kind)  (1u << (8 + (kind))) /* Those parts have a collection tombstone or a lease. */
#define CAKE__HAS_SUMS        1u                   /* Elements of the key have shares. */
#define CAKE__HAS_OTHERS      (1u << 7)            /* The key has a share that is not of the directory's run. */

#define CAKE__HAS_COLLECTION (CAKE__HAS_PARTS(CAKE__KEY_LIST + 1) - CAKE__HAS_PARTS(CAKE__KEY_HASH))
#define CAKE__HAS_ANY_PARTS  (CAKE__HAS_COLLECTION | CAKE__HAS_PARTS(CAKE__KEY_STRING) | CAKE__HAS_OTHERS)
#define CAKE__HAS_ANY_LIFE   (CAKE__HAS_LIFE(CAKE__KEY_LIST + 1) - CAKE__HAS_LIFE(CAKE__KEY_STRING))

typedef struct cake__directory_entry {
    cake__rank_index_t *index; /* This may be NULL. */
    uint16_t has;
    uint16_t len;
    /* If this differs from the directory's era, records of the key may have been deleted, and `has` is checked
     * again. */
    uint8_t era;
    bool lacks_document; /* A read has found no document, and none has been written since (string.c). */
    uint8_t key[];
} cake__directory_entry_t;

typedef struct cake__directory {
    const cake_alloc_t *alloc;
    uint64_t run; /* The owner of the directory writes the shares of this run. */
    bool is_partial;
    bool has_sums;                   /* Some key has had CAKE__HAS_SUMS. */
    bool has_large_strings;          /* A transaction has read a string that is expensive to copy. */
    cake__map_t keys;                /* This maps keys to entries. */
    cake__directory_entry_t *recent; /* This entry was found last, and may be NULL. */
    cake__rank_indexes_t indexes;
    cake__cursor_t read;
    cake_hlc_t cleared_below;
    uint8_t era;    /* This changes with every drop of the keyspace. */
    size_t turn;    /* The entry at this position of `keys` is checked next. */
    size_t owed;    /* So many checks are due. */
    size_t doubted; /* So many entries have another era than the directory. A partial directory ignores this. */
    cake__moved_keys_t moved;
    cake__dead_keys_t dead;
} cake__directory_t;

void cake__directory_init(cake__directory_t *directory, const cake_alloc_t *alloc, uint64_t run);
/* Empties the directory. It is rebuilt on its next use. */
void cake__directory_free(cake__directory_t *directory);
typedef enum cake__touch {
    CAKE__TOUCH_PUT,
    CAKE__TOUCH_DELETE, /* The record may be gone. */
    CAKE__TOUCH_COMMIT  /* The record was noted while it was pending, so a rank index already follows it. */
} cake__touch_t;

/* Notes that a record is pending, has been committed, or has not been written after all. Returns 0 or CAKE_ENOMEM. */
int cake__directory_touch(cake__directory_t *directory, cake_slice_t record, cake__touch_t touch);
/* Works like cake__directory_touch, for a record key that has been parsed. */
int cake__directory_touch_owner(cake__directory_t *directory, const cake__owner_t *owner, cake__touch_t touch);
/* Call this before the first command of a transaction. It pauses the transaction until the directory is complete. */
void cake__directory_open(cake__directory_t *directory, cake__txn_t *txn);

typedef enum cake__cleanup {
    CAKE__CLEANUP_NONE,
    CAKE__CLEANUP_DUE,   /* One transaction should open the directory, even if there is no command. */
    CAKE__CLEANUP_URGENT /* More work is due than one transaction does. */
} cake__cleanup_t;

/* Frees memory that has not been used for long, and returns how much work is left. Call it between transactions. */
cake__cleanup_t cake__directory_trim(cake__directory_t *directory, uint64_t now_ms);
/* Gives a key of a partial directory an entry with these bits. Returns 0 or CAKE_ENOMEM. */
int cake__directory_pin(cake__directory_t *directory, cake_slice_t key, unsigned has);

/* Returns NULL if the key has no entry. A command asks for its key several times, and hashes it only once. */
static inline cake__directory_entry_t *cake__directory_find(cake__directory_t *directory, cake_slice_t key)
{
    cake__directory_entry_t *recent = directory->recent;
    if (directory->keys.count == 0 || (recent != NULL && cake__slice_equal(cake__slice(recent->key, recent->len), key)))
        return recent;
    return directory->recent = cake__map_get(&directory->keys, key);
}

#endif
