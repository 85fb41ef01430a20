/* db.h: a keyspace as one user of the engine sees it. Each Redis database, each cake_types_t handle and each reclaimer
 * has its own struct. While a transaction reads, which may be on another thread, the transaction owns the struct.
 * Otherwise the event loop thread owns it. */
#ifndef CAKE_TYPES_DB_H
#define CAKE_TYPES_DB_H

#include "crdt/context.h"
#include "types/engine/directory.h"

#define CAKE__PREFETCH_MAX 32u

typedef struct cake__db {
    cake_store_t *store;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    cake_slice_t name; /* This is the keyspace as a slice. */
    cake__directory_t directory;
    unsigned assumed; /* A transaction without the directory assumes these bits for every key. Access is atomic. */
    cake__buf_t late; /* These changes arrived during a read. Each is a cake__key_change_t and a record key. */
    struct cake__reclaimer *reclaimer; /* This is NULL until cake__reclaimer_attach. */
    cake__list_t attached_link;        /* This links the struct into the list of the reclaimer. */
    bool has_one_type_per_key;         /* The keyspace is a Redis database. */
    cake__context_t seen;              /* The storage backend had these writes before the transaction began. */
    bool is_seen_current;    /* No part or lease has changed since `seen` was copied. Only the event loop uses this. */
    cake_hlc_t repair_floor; /* A repair may still remove the versions up to this timestamp. It is 0 if none runs. */
    bool is_off_loop; /* A transaction reads on another thread, although the backend could be read on the loop. */

    /* These members are used only by a cache with a memory limit (evictor.h). */
    struct cake__evictor *evictor;
    cake__cursor_t hand;
    cake__buf_t candidates; /* The hand has passed these unused keys, which the next rounds evict. */
    bool has_evicted;       /* A key has been evicted since the hand was at the start. */
} cake__db_t;

/* ---- on the event loop thread -------------------------------------------------------------------------------------*/

void cake__db_init(cake__db_t *db, cake_store_t *store, const char *keyspace, uint64_t run);
void cake__db_free(cake__db_t *db);

/* These flags describe a change. */
enum {
    CAKE__CHANGED_BY_OWNER = 1,   /* A transaction on this struct has made the change. */
    CAKE__CHANGED_DURING_READ = 2 /* A transaction owns the struct. Call cake__db_catch_up when it has finished. */
};

/* Call this function for every change that a watch of the keyspace reports. */
void cake__db_changed(cake__db_t *db, const cake_change_t *change, unsigned flags);
void cake__db_catch_up(cake__db_t *db);
/* Updates db->seen and db->repair_floor. Call this function before a transaction that runs the commands of clients. */
void cake__db_copy_context(cake__db_t *db);

/* ---- in a transaction ---------------------------------------------------------------------------------------------*/

/* Call this before each command. All commands of a transaction use the same database. The transaction may pause. */
void cake__db_open(cake__db_t *db, cake__txn_t *txn);
/* Works like cake__db_open, for a transaction that does not use the directory. */
void cake__db_open_unindexed(cake__db_t *db, cake__txn_t *txn);

/* Returns whether transactions read on the event loop thread, where no write can commit in the meantime. */
static inline bool cake__db_reads_on_loop(const cake__db_t *db)
{
    return db->store->is_inline && !db->is_off_loop;
}

/* Returns whether a write can commit between two reads of the transaction. */
static inline bool cake__txn_sees_commits(const cake__txn_t *txn)
{
    return txn->is_foreign || !cake__db_reads_on_loop(txn->db);
}

/* Returns the bits that say which records the key may have. *entry may be NULL. */
static inline unsigned cake__db_lookup(const cake__txn_t *txn, cake_slice_t key, cake__directory_entry_t **entry)
{
    *entry = txn->has_directory ? cake__directory_find(&txn->db->directory, key) : NULL;
    return *entry != NULL       ? (*entry)->has
           : txn->has_directory ? 0
                                : __atomic_load_n(&txn->db->assumed, __ATOMIC_RELAXED);
}

/* These are the first two arguments of a command. For a collection, the second one usually names an element. */
typedef struct cake__prefetch {
    cake_slice_t key, name;
} cake__prefetch_t;

/* Prefetches the records of up to CAKE__PREFETCH_MAX commands that are about to run. Cache misses take most of a
 * command's time, and several misses at once cost little more than one. */
void cake__db_prefetch(cake__db_t *db, const cake__prefetch_t *all, size_t count);

#endif
