/* chaos.h connects the files that inject faults.
 *
 *   chaos.c          has the faults of processes and links, and runs all faults concurrently in a quarter of the runs
 *   single_faults.c  runs one fault at a time in the other runs
 *   gray.c           has the gray failures, in which a node is alive but its disk or its clock is not healthy */
#ifndef CAKE_SIM_CHAOS_H
#define CAKE_SIM_CHAOS_H

#include "sim/sim.h"

#define CAKE__DAY_MS INT64_C(86400000)

typedef struct cake__fault_kind {
    uint32_t mean_ms;                     /* This is the mean time between two overlapping faults, or 0 for none. */
    void (*inject)(cake__trial_t *trial); /* The fault ends automatically. The function may find no suitable node. */
} cake__fault_kind_t;

/* chaos.c */
/* Returns a random node in this state that no thread waits for, or NULL. */
cake__trial_node_t *cake__any_node(cake__trial_t *trial, cake__process_state_t state);

/* single_faults.c */
void cake__single_faults_start(cake__trial_t *trial, const cake__fault_kind_t *kinds, size_t count);
/* Returns whether a fault is due. In that case, the caller must inject one. */
bool cake__claim_fault(cake__trial_t *trial);

/* gray.c. The first four functions choose a random node. */
void cake__jump_clock(cake__trial_t *trial);
void cake__fill_disk(cake__trial_t *trial);
void cake__hang_disk(cake__trial_t *trial);
void cake__slow_disk(cake__trial_t *trial);
void cake__fill_disk_for(cake__trial_node_t *node, uint64_t duration_ms);
void cake__hang_disk_for(cake__trial_node_t *node, uint64_t duration_ms);
/* Makes a disk healthy that is full, hung or slow. */
void cake__heal_disk(cake__trial_node_t *node);

#endif
