/* closure.c implements closure.h. */
#include "store/sharding/closure.h"

#include "store/documents/keyspace.h"

/* A write that is still in the lane or waits for its level may yet be acknowledged, although no node shows it. */
cake__copy_report_t cake__closure_report(cake_store_t *store)
{
    const cake__closure_t *closure = &store->sharding->closure;
    CAKE_ASSERT(closure->epoch != 0 && closure->epoch <= store->sharding->version);
    const cake__held_t *held = cake__keyspace_get(store, cake__slice_str(closure->name));
    const bool has_documents = held != NULL && cake_orswot_live(held->set) > 0;
    const bool is_final = store->sharding->stored_version >= closure->epoch &&
                          (held == NULL || has_documents || cake__keyspace_is_idle(held));
    return (cake__copy_report_t){
        .number = CAKE__CLOSURE_NUMBER, .has_copy = has_documents, .epoch = is_final ? closure->epoch : 0};
}

bool cake__closure_is_empty(const cake__closure_t *closure, const cake__store_survey_t *survey, uint16_t *occupied)
{
    bool is_empty = true;
    CAKE_ASSERT(closure->epoch != 0);
    *occupied = 0;
    for (size_t i = 0; i < survey->count; i++) {
        const cake__copy_report_t *report = cake__survey_copy(&survey->nodes[i], CAKE__CLOSURE_NUMBER);
        const bool is_final = report != NULL && report->epoch == closure->epoch;
        is_empty &= is_final && !report->has_copy;
        if (is_final && report->has_copy)
            *occupied = survey->nodes[i].node_id;
    }
    return is_empty;
}
