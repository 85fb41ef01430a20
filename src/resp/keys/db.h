/* db.h: a database: a keyspace, and what is known of it in memory. That belongs to the step while one reads, which may
 * be on another thread, and else to the loop. */
#ifndef CAKE_RESP_KEYS_DB_H
#define CAKE_RESP_KEYS_DB_H

#include "resp/keys/catalog.h"

#define CAKE__DB_OVERTAKEN 64u
#define CAKE__DB_FORESEEN  32u

typedef struct cake__db {
    cake_store_t *store;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    cake_slice_t name; /* the same */
    cake__catalog_t catalog;
    cake__buf_t late; /* changes that came while a step was reading: each a byte, 1 for a delete, and the record */
    uint64_t overtaken[CAKE__DB_OVERTAKEN]; /* hashes of wipes that were begun lately */
    /* of a cache whose storage has a limit (evictor.h) */
    struct cake__evictor *evictor; /* NULL: it is none */
    cake__cursor_t hand;
    bool has_evicted; /* since the hand began */
} cake__db_t;

/* ---- on the loop ---- */
void cake__db_init(cake__db_t *db, cake_store_t *store, const char *keyspace, uint64_t run);
void cake__db_free(cake__db_t *db);
/* Each change that a watch of the keyspace tells. is_read: by a step just now; then cake__db_catch_up follows it. */
void cake__db_changed(cake__db_t *db, const cake_change_t *change, bool is_read);
void cake__db_catch_up(cake__db_t *db);

/* Within a step, before each command that needs it; all of a step have the same. It may pause (plan.h). */
void cake__db_open(cake__db_t *db, cake__plan_t *plan);

typedef struct cake__foreseen {
    cake_slice_t key, name; /* words 1 and 2 of a command: of a collection, the second is likely to name an element */
} cake__foreseen_t;

/* Within a step: these commands are about to run, up to CAKE__DB_FORESEEN. To fetch from memory what they need takes
 * most of their time, and little more for all of them than for one. */
void cake__db_foresee(const cake__db_t *db, const cake__foreseen_t *all, size_t count);

#endif
