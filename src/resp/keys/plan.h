/* plan.h: what the commands of one step read, and what they will write. Commands run one after another, and each sees
 * what those before it have planned; then all of it is one atomic write.
 *
 *      get, scan ──▶ what is planned, and below it the storage
 *      put, delete, extend, wipe ──▶ the plan
 *
 * So commands are plain functions. They run where the storage may be read: on the loop with the one in memory, else on
 * a thread that reads. A step that fails has changed nothing, and may run again.
 *
 * Once `err` is set nothing is found, and nothing planned: a command need not look at it. That is also how a command
 * *pauses* that has to read much before it can begin: what it has answered is thrown away, and it runs again in the
 * next step, where the reading goes on. */
#ifndef CAKE_RESP_KEYS_PLAN_H
#define CAKE_RESP_KEYS_PLAN_H

#include "base/list.h"
#include "base/map.h"
#include "base/pile.h"
#include "store/documents/wipe.h"
#include "store/store.h"
#include "types/order.h"

#define CAKE__PAUSED       1          /* in place of an error */
#define CAKE__PLANNED      UINT64_MAX /* the stamp of what is not written yet */
#define CAKE__STEP_RECORDS 2048u      /* that a command reads before it lets others have their turn */

/* A document. Its bytes are valid until cake__plan_release; those that a scan tells, for the call. */
typedef struct cake__found {
    cake_slice_t key, value;
    uint64_t expires_ms; /* Unix; 0: never */
    cake_hlc_t hlc;
    cake_dot_t dot;
    cake__lineage_t lineage; /* of an extension of it */
} cake__found_t;

/* How far a scan has come. Zeroes: it has not begun. */
typedef struct cake__cursor {
    bool is_over;
    size_t len;
    uint8_t after[CAKE_KEY_MAX]; /* the last record */
} cake__cursor_t;

/* A register, in place of the storage: commands run on it alone, and the plan is never written (clients/errand.c). */
typedef struct cake__copy {
    cake_slice_t key;
    uint64_t version; /* 0: there is none */
    cake__found_t found;
    bool is_put, is_renewed; /* a command has set its value; its deadline, be it the same */
} cake__copy_t;

typedef struct cake__plan {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    uint64_t run, changes; /* whose shares of counters it writes; the number of its last change of any */
    bool has_shares;       /* of that run are planned */
    /* of the step */
    struct cake__db *db; /* NULL: no command has needed one yet */
    cake__copy_t *copy;  /* NULL */
    cake_hlc_t cleared_below;
    uint64_t repairs;              /* that had removed documents by its beginning, which watches are not told */
    unsigned refused_ahead;        /* batches, by its beginning (store/documents/lane.h) */
    cake__map_t by_key;            /* what is planned */
    cake__list_t edits, unordered; /* in the order of writing; those of them that no scan has needed yet */
    cake__order_t order;           /* the others, by their keys */
    cake__pile_t pile;             /* has them */
    size_t count, bytes;
    int err;             /* the first one: nothing of this step may be written */
    const char *problem; /* what to tell instead of it */
    /* of the command */
    uint64_t now_ms;
    bool may_pause;        /* it has planned nothing so far, and is no part of another one */
    bool is_only_looking;  /* at keys: that is no use of them (evictor.h) */
    cake__list_t replaced; /* edits that it may still use, */
    cake_doc_t **read;     /* and documents of the storage */
    size_t read_count, read_capacity;
} cake__plan_t;

/* ---- on the loop ---- */
void cake__plan_init(cake__plan_t *plan, cake_store_t *store);
void cake__plan_free(cake__plan_t *plan);
void cake__plan_begin(cake__plan_t *plan); /* a step */
/* fn is called once the plan is written at that level, or has failed. It has edits. */
int cake__plan_write(cake__plan_t *plan, cake_consistency_t level, cake_done_fn fn, void *arg);
void cake__plan_end(cake__plan_t *plan, bool is_written);

/* ---- within a step ---- */
void cake__plan_release(cake__plan_t *plan); /* after each command */
void cake__plan_fail(cake__plan_t *plan, int err);
void cake__plan_refuse(cake__plan_t *plan, const char *problem);
bool cake__plan_pause(cake__plan_t *plan); /* false: the command has to go on */

bool cake__plan_get(cake__plan_t *plan, cake_slice_t key, cake__found_t *out);
bool cake__plan_deletes(const cake__plan_t *plan, cake_slice_t key);

typedef struct cake__range {
    cake_slice_t prefix;
    size_t most; /* records to tell; 0: all */
    bool keys_only, only_planned;
} cake__range_t;

/* In the order of their keys, from behind the cursor on. fn returns false to stop; it may read and plan, and may move
 * the cursor on. cursor may be NULL. */
typedef bool (*cake__found_fn)(void *arg, const cake__found_t *found);
void cake__plan_scan(cake__plan_t *plan, const cake__range_t *range, cake__cursor_t *cursor, cake__found_fn fn,
                     void *arg);

void cake__plan_put(cake__plan_t *plan, cake_slice_t key, cake_slice_t value, uint64_t expires_ms); /* 0: never */
void cake__plan_delete(cake__plan_t *plan, cake_slice_t key);
void cake__plan_extend(cake__plan_t *plan, const cake__found_t *found, uint64_t expires_ms); /* of a document */
/* Of a collection all that is older than as_of (store/documents/wipe.h); CAKE__PLANNED: all so far. */
void cake__plan_wipe(cake__plan_t *plan, cake_slice_t prefix, cake_hlc_t as_of);

#endif
