/* outline.h: the names of a collection's elements in memory, and their order: for its size, for places and ranges, and
 * to draw one. It is made when a command first needs it (elements.c), and dropped when none has for long.
 *
 * Changes are not applied, only noted: who asks next reads these elements again. So it does not matter in which order
 * the notes come, nor whether what was planned is written in the end.
 *
 * Invariant: up to `read`, it has exactly the elements that are there, but for those whose records are `stale`. */
#ifndef CAKE_RESP_KEYS_OUTLINE_H
#define CAKE_RESP_KEYS_OUTLINE_H

#include "resp/keys/plan.h"
#include "resp/keys/record.h"

typedef struct cake__outline {
    cake__list_t link;           /* in outlines->used, or ->dropped */
    struct cake__outline **home; /* where the catalog has it; NULL: it was dropped */
    cake__key_kind_t kind;
    cake_hlc_t below;    /* older elements were gone when it began */
    uint64_t repairs;    /* of the store by then: they do not tell what they remove */
    uint64_t soonest_ms; /* at which an element ends; 0: none does */
    uint64_t used_ms;
    size_t bytes;
    cake__order_t order;
    cake__map_t by_record; /* what follows the prefix -> each of the order */
    size_t freed;          /* once it is dropped: places of by_record */
    cake__buf_t stale;     /* each: what follows the prefix, then its length as 16 bits */
    size_t stale_count;
    cake__cursor_t read;
} cake__outline_t;

/* Of a database. */
typedef struct cake__outlines {
    const cake_alloc_t *alloc;
    cake__list_t used;    /* the one that was used last, last */
    cake__list_t dropped; /* being freed, a part after each command: a running one may still look at them */
    size_t bytes;         /* of those in use */
} cake__outlines_t;

void cake__outlines_init(cake__outlines_t *outlines, const cake_alloc_t *alloc);
void cake__outlines_trim(cake__outlines_t *outlines, uint64_t now_ms); /* between commands */
void cake__outlines_free(cake__outlines_t *outlines);

cake__outline_t *cake__outline_new(cake__outlines_t *outlines, cake__outline_t **home); /* NULL: no memory */
void cake__outline_use(cake__outlines_t *outlines, cake__outline_t *outline, uint64_t now_ms);
void cake__outline_drop(cake__outlines_t *outlines, cake__outline_t *outline); /* NULL allowed */

/* `record` is what follows the prefix. It is dropped if it costs less to read all again. */
void cake__outline_note(cake__outlines_t *outlines, cake__outline_t *outline, cake_slice_t record);
cake_slice_t cake__outline_stale(const cake__outline_t *outline); /* the last one that was noted */
void cake__outline_mended(cake__outline_t *outline);              /* that one */
int cake__outline_put(cake__outlines_t *outlines, cake__outline_t *outline, cake_slice_t record, cake_slice_t name,
                      uint64_t score); /* CAKE_ENOMEM: it has lost the element */
void cake__outline_remove(cake__outlines_t *outlines, cake__outline_t *outline, cake_slice_t record);

#endif
