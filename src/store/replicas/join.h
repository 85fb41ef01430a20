/* join.h: becoming part of a cluster. */
#ifndef CAKE_STORE_JOIN_H
#define CAKE_STORE_JOIN_H

#include "store/documents/task.h"
#include "store/store.h"

/* What a node does until it is part of a cluster; join.c has what ends each step, and what comes next. */
typedef enum cake__join_step {
    CAKE__JOIN_LOOKS,   /* for a replica to join by */
    CAKE__JOIN_LISTS,   /* asks that one, `peer`, for its keyspaces */
    CAKE__JOIN_PULLS,   /* gets all that these have, and then settles */
    CAKE__JOIN_SETTLES, /* has joined; if it is alone, it still looks for the others */
} cake__join_step_t;

/* Of a store: how far it is with becoming part of a cluster. */
typedef struct cake__joining {
    cake_store_t *store;
    cake__join_step_t step;
    uint16_t peer;
    bool is_declaring;         /* "joined" is on its way to the disk; nothing else happens until then */
    bool is_stored_alone;      /* The node is no longer alone, but has not stored that yet. */
    uint64_t patience_ns;      /* until then only a replica that is settled is joined by; 0: no wait has begun */
    bool was_replica;          /* The store was a replica among others before this run, so its node is not empty. */
    bool is_listening;         /* The store began without seeds in this run, and a survivor may still appear. */
    bool sees_new;             /* this node and all that it knows are new or alone */
    uint64_t missing_told_ns;  /* when it was last logged that a seed, replica or store is missing; 0: never */
    uint64_t deadline_ns;      /* for finding whom to join */
    uint64_t part_deadline_ns; /* for becoming part of the cluster; 0: that has not begun */
    cake_timer_t timer;
    cake__task_t task;
    cake_meta_write_t meta;
} cake__joining_t;

void cake__join_start(cake_store_t *store);
void cake__join_leave(cake_store_t *store, uint16_t node_id); /* if this node joins by that one, it looks for another */
void cake__join_try(cake_store_t *store);                     /* something has changed that may help */
void cake__join_watch(cake_store_t *store);                   /* looks again and again until this node is settled */
/* Ends the wait of a restored or lone store for its seeds, because an operator has declared them lost. */
void cake__join_continue(cake_store_t *store);
/* Takes writes at all levels, or has waited join_timeout_ms for that. */
bool cake__join_is_over(const cake_store_t *store);
/* Returns whether the store is not part of the cluster yet. It may then know neither the plan nor the replicas. */
bool cake__join_is_outside(const cake_store_t *store);
/* Reports whether calls at this level must wait, because the node may be a replica that has lost its disk. */
bool cake__join_delays(const cake_store_t *store, cake_consistency_t level);
int cake__join_load(cake_store_t *store, cake_slice_t value); /* of CAKE_JOINED_META */

#endif
