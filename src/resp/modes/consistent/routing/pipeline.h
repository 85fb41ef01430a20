/* pipeline.h: the route of a pipeline, whose *units* are commands and whole transactions (item.h).
 *
 *   pipeline_units.c   reading the units, and choosing their paths      pipeline.c   the rounds and the replies
 *
 * Each round chooses a *path* for every unit that has not run. The units of one slot take the same path in their order,
 * or wait for a later round, so they keep their order even while the slot moves.
 *
 *      SET a  GET b  MSET c d  INCR c  MGET e f  MGET f g  RENAME h i  GET h
 *      └── parts ─┘  └─── writes ───┘  └───── reads ────┘  └─ alone ┘  held
 *
 * A unit on one shard travels in that shard's part. The shard runs a prefix of its part, and the rest joins the next
 * round. A unit on several shards needs a *child*, which is a route of its own (coordinator.c). A *bundle* is a child
 * that runs several units as one transaction, so they share one two-phase commit, and may share keys. A bundle that
 * meets an obstacle has no effects, and the next round tries a smaller one.
 *
 * A unit that may roam (roaming.h) can share a key with any other unit. It therefore joins a bundle with all earlier
 * units, or else waits for them, and the units after it join that bundle too, or wait.
 *
 * The pipeline ends before a command that blocks, or that uses more than its slots of one database. Such a command
 * thereby waits for the earlier ones. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_PIPELINE_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_PIPELINE_H

#include "resp/modes/consistent/routing/route_parts.h"

typedef enum cake__unit_path {
    CAKE__PATH_NONE, /* The unit waits for a later round. */
    CAKE__PATH_PART,
    CAKE__PATH_WRITES, /* This bundle has the writes on several shards, and the other units of their slots. */
    CAKE__PATH_READS,  /* This bundle takes no locks. */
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
    bool may_bundle;     /* The unit has the same outcome within a larger transaction as on its own. */
    bool is_large;       /* The reply has exceeded CAKE__SHORT_REPLY_MAX. */
    uint64_t roaming_id; /* The unit may roam if the script with this ID may. */

    uint16_t shard; /* In the current round, this shard owns the first slot. */
    bool is_spread; /* Another shard owns one of the further slots. */
    cake__unit_path_t path;
    bool follows; /* An earlier unit of the round has one of the slots. */
    cake__route_part_t *part;

    bool is_done;
    size_t kept_at; /* The trace and the reply of a unit that is done are two strings in route->trail. */
} cake__routed_unit_t;

/* Visits the units that have no reply yet, from the position `first` on. */
#define CAKE__OPEN_UNITS_FOR_EACH(unit, route, first)                                                                  \
    for (cake__routed_unit_t *unit = (route)->units + (first); (unit) < (route)->units + (route)->unit_count;          \
         (unit)++)                                                                                                     \
        if (!(unit)->is_done)

/* Sets the shard and the path of each unit that is not done. The first such unit never has to wait. */
void cake__pipeline_choose_paths(cake__routing_t *route);
/* Returns true and sets *shard if the unit needs a shard whose leader this node cannot reach. */
bool cake__pipeline_find_unreachable(const cake__routing_t *route, const cake__routed_unit_t *unit, uint16_t *shard);
/* Returns whether both units use one of the slots that the shard owns. */
bool cake__pipeline_share_slot(const cake__routing_t *route, const cake__routed_unit_t *a, const cake__routed_unit_t *b,
                               uint16_t shard);
/* Returns the route's item with this unit as its only command, or as its transaction. */
cake__item_t cake__pipeline_item_of(const cake__routing_t *route, const cake__routed_unit_t *unit);

#endif
