/* plan.h: what the commands of one step read, and what they will write. Commands run one after another, and each sees
 * what those before it have planned; then all of it is one atomic write.
 *
 *      get, scan ──▶ what is planned, and below it the storage
 *      put, delete, extend ──▶ the plan
 *
 * So commands are plain functions. They run where the storage may be read: on the loop with the one in memory, else on
 * a thread that reads. A step that fails has changed nothing, and may run again. */
#ifndef CAKE_RESP_PLAN_H
#define CAKE_RESP_PLAN_H

#include "base/list.h"
#include "base/map.h"
#include "resp/keys/kinds.h"
#include "store/store.h"

/* A document. Its bytes are valid until the plan is written, or cake__plan_release. */
typedef struct cake__found {
    cake_slice_t key, value;
    uint64_t expires_ms; /* Unix; 0: never */
    cake_hlc_t hlc;      /* of a planned one: above all others */
    cake_dot_t dot;
} cake__found_t;

typedef struct cake__plan {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    const char *keyspace;
    const cake__kinds_t *kinds; /* what there is beside plain documents */
    uint64_t now_ms;
    cake__kinds_t planned; /* and what of that this step adds */
    cake__map_t by_key;    /* what is planned */
    cake__list_t edits;    /* in order */
    size_t count, bytes, wipes;
    uint64_t last;               /* number of an edit */
    cake__list_t read, replaced; /* documents of the storage, and earlier edits, which the command may still use */
    int err;                     /* the first one: nothing of this step may be written */
    const char *problem;         /* what to tell instead of it */
} cake__plan_t;

void cake__plan_begin(cake__plan_t *plan);
void cake__plan_release(cake__plan_t *plan); /* what was read */
void cake__plan_refuse(cake__plan_t *plan, const char *problem);
void cake__plan_clear(cake__plan_t *plan); /* and what is planned */

/* Whether there may be records with this prefix. */
bool cake__plan_may_have(const cake__plan_t *plan, cake_slice_t prefix);
bool cake__plan_get(cake__plan_t *plan, cake_slice_t key, cake__found_t *out);
/* In no order. fn returns false to stop. */
typedef bool (*cake__found_fn)(void *arg, const cake__found_t *found);
void cake__plan_scan(cake__plan_t *plan, cake_slice_t prefix, bool keys_only, cake__found_fn fn, void *arg);

void cake__plan_put(cake__plan_t *plan, cake_slice_t key, cake_slice_t value, uint64_t expires_ms); /* 0: never */
void cake__plan_delete(cake__plan_t *plan, cake_slice_t key);
void cake__plan_wipe(cake__plan_t *plan, cake_slice_t prefix); /* all of a collection so far (store/documents/wipe.h) */
void cake__plan_extend(cake__plan_t *plan, const cake__found_t *found, uint64_t expires_ms); /* of a document */

/* On the loop. fn is called once the plan is written, or has failed; a plan without edits has to go elsewhere. */
int cake__plan_write(cake__plan_t *plan, cake_done_fn fn, void *arg);

#endif
