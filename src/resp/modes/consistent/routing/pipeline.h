/* pipeline.h: the route of a pipeline, whose *units* are commands and whole transactions (item.h).
 *
 *   pipeline_units.c   reading the units, and choosing their paths      pipeline.c   the rounds and the replies
 *   bundles.c          several units as one transaction
 *
 * Each round gives the next units a *path*, and the other units wait for a later round. The units thereby take effect
 * in their order, even while slots move. In this example, the keys a and b are on different shards:
 *
 *      SET a  GET a  RENAME a b  SET a  GET b  MSET a b  PUBLISH
 *      └── part ──┘  └─ alone ┘  └─────────── bundle ──────────┘
 *
 * Units on one shard travel in that shard's part. The shard runs a prefix of its part, and the rest joins the next
 * round. Other units need a *child*, which is a route of its own (coordinator.c). A *bundle* is a child that runs
 * several units as one transaction, so they share one two-phase commit. A bundle that meets an obstacle has no effects,
 * and the next round tries a smaller one.
 *
 * If an item needs only the *order per slot*, a round has a part for each shard. That round ends before a unit that
 * uses several shards, or that may roam (roaming.h).
 *
 * The pipeline ends before a command that blocks, or that uses more than its slots of one database. Such a command
 * thereby waits for the earlier ones. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_PIPELINE_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_PIPELINE_H

#include "resp/modes/consistent/routing/route_parts.h"

typedef enum cake__unit_path {
    CAKE__PATH_NONE, /* The unit waits for a later round. */
    CAKE__PATH_PART,
    CAKE__PATH_BUNDLE,
    CAKE__PATH_ALONE,
} cake__unit_path_t;

typedef struct cake__routed_unit {
    cake_slice_t bytes;    /* The unit has these bytes of the item's body. */
    cake_slice_t commands; /* These bytes omit MULTI and EXEC. */
    uint32_t command_count;
    uint32_t slot_count; /* A slot may count more than once. */
    uint32_t slots_at;   /* The slots after the first one start at this offset of route->slots. */
    uint16_t first_slot;
    bool is_transaction;
    bool writes;
    bool publishes;
    bool may_bundle;     /* The unit has the same outcome within a larger transaction as on its own. */
    uint64_t roaming_id; /* The unit may roam if the script with this ID may. */

    uint16_t shard;   /* In the current round, this shard owns the first slot. */
    bool needs_child; /* Another shard owns one of the further slots, or the unit may roam. */
    cake__unit_path_t path;
    cake__route_part_t *part;

    bool is_done;
    size_t kept_at; /* The trace and the reply of a unit that is done are two strings in route->trail. */
} cake__routed_unit_t;

/* Visits the units that have no reply yet, from the position `first` on. */
#define CAKE__OPEN_UNITS_FOR_EACH(unit, route, first)                                                                  \
    for (cake__routed_unit_t *unit = (route)->units + (first); (unit) < (route)->units + (route)->unit_count;          \
         (unit)++)                                                                                                     \
        if (!(unit)->is_done)

/* A child has this result for the first reply of its item. */
typedef struct cake__child_result {
    int err;
    cake_slice_t uses;
    cake__reader_t trace, reply;
} cake__child_result_t;

/* pipeline_units.c */
/* Returns the owner of one of the unit's slots. */
uint16_t cake__pipeline_owner(const cake__routing_t *route, const cake__routed_unit_t *unit, size_t index);
/* Sets the shard and the path of each unit that is not done. The first such unit never has to wait. */
void cake__pipeline_choose_paths(cake__routing_t *route);
/* Returns true and sets *shard if the unit needs a shard whose leader this node cannot reach. */
bool cake__pipeline_find_unreachable(const cake__routing_t *route, const cake__routed_unit_t *unit, uint16_t *shard);
/* Returns whether both units use one of the slots that the shard owns. */
bool cake__pipeline_share_slot(const cake__routing_t *route, const cake__routed_unit_t *a, const cake__routed_unit_t *b,
                               uint16_t shard);
/* Returns the route's item with this unit as its only command, or as its transaction. */
cake__item_t cake__pipeline_item_of(const cake__routing_t *route, const cake__routed_unit_t *unit);

/* pipeline.c */
void cake__pipeline_keep_reply(cake__routing_t *route, cake__routed_unit_t *unit, cake_slice_t trace,
                               cake_slice_t reply);
void cake__pipeline_keep_failure(cake__routing_t *route, cake__routed_unit_t *unit, int err, uint16_t shard);
cake__child_result_t cake__child_result_decode(int err, cake_slice_t bytes);
/* Notes the effects that the child has seen, or its timeout. */
void cake__pipeline_note_result(cake__routing_t *route, const cake__routing_t *child,
                                const cake__child_result_t *result);

/* bundles.c. Sends the units that have the path CAKE__PATH_BUNDLE. */
void cake__bundle_send(cake__routing_t *route);

#endif
