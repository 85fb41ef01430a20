/* closure.h is a node's side of the closure in the plan (plan.h), which precedes the creation of a sharded keyspace.
 *
 * A node delays its writes to the closed name, and reports whether the keyspace has documents. The next plan either has
 * the sharded keyspace or has only opened the name again, and the delayed writes then run accordingly. */
#ifndef CAKE_STORE_CLOSURE_H
#define CAKE_STORE_CLOSURE_H

#include "store/sharding/erase.h"
#include "store/sharding/survey.h"

/* A survey has the report about the closed keyspace under this number, which no shard has. */
#define CAKE__CLOSURE_NUMBER CAKE__PLAN_SHARDS_MAX

/* Writes also wait while the name belongs to an orphan (erase.h). */
static inline bool cake__name_is_closed(const cake_store_t *store, cake_slice_t name)
{
    const cake__closure_t *closure = &store->sharding->closure;
    if (store->sharding->eraser->may_have_orphans && cake__name_is_orphaned(store, name))
        return true;
    return closure->epoch != 0 && cake__slice_equal(name, cake__slice_str(closure->name));
}

/* Returns this node's report about the closed keyspace, in which has_copy says that the keyspace has documents. The
 * epoch of the report is that of the closure once the closure is on disk and the earlier writes have finished. */
cake__copy_report_t cake__closure_report(cake_store_t *store);

/* Returns whether all nodes of the survey have finished their writes under this closure, and have no documents.
 * *occupied receives the ID of a node that has documents, or 0. */
bool cake__closure_is_empty(const cake__closure_t *closure, const cake__store_survey_t *survey, uint16_t *occupied);

#endif
