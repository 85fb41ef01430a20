/* planned.h: an edit of a plan, for plan.c and scan.c. */
#ifndef CAKE_RESP_KEYS_PLANNED_H
#define CAKE_RESP_KEYS_PLANNED_H

#include "resp/keys/plan.h"

/* One block: the struct, key and value. The last edit of a key stands for all. */
typedef struct cake__planned {
    cake__scored_t place;        /* its name is the key */
    cake__list_t link;           /* in plan->edits, or ->replaced */
    cake__list_t unordered_link; /* not linked: it is in plan->order */
    cake_slice_t value;
    uint64_t expires_ms;
    cake_dot_t extended; /* seq 0: this is no extension */
    cake__lineage_t lineage;
    cake_hlc_t as_of; /* of a wipe; 0: it is as of its own stamp */
    bool is_delete;
} cake__planned_t;

cake__found_t cake__found_planned(const cake__planned_t *planned);
cake__found_t cake__found_stored(const cake_doc_t *doc);
/* The first edit with this prefix behind `after`, which may be empty. NULL: there is none. */
cake__planned_t *cake__planned_after(cake__plan_t *plan, cake_slice_t prefix, cake_slice_t after);

#endif
