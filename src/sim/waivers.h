/* waivers.h: the one way in which a checker accepts an error or skips a comparison.
 *
 * Each such exception is a *waiver*. A run reports its waivers to options.waived, `datacake sim` prints their numbers,
 * and tests/sim_waivers_test.py fails if a number exceeds its limit. A checker therefore cannot become blind unnoticed.
 *
 * An error needs a *cause*, which is a fault that has happened near the request. The kinds of faults that the plan has
 * enabled excuse nothing. */
#ifndef CAKE_SIM_WAIVERS_H
#define CAKE_SIM_WAIVERS_H

#include "sim/env/faults.h"
#include "sim/sim.h"

/* A request may fail if it starts within this time after a fault. */
#define CAKE__RECOVERY_NS (15 * CAKE__SECOND_NS)
/* A connection that has broken silently can stay in use for this long. */
#define CAKE__STALE_NS (30 * CAKE__SECOND_NS)

typedef enum cake__cause {
    CAKE__BY_HOST = 1 << CAKE__FAULT_HOST,
    CAKE__BY_NETWORK = 1 << CAKE__FAULT_NETWORK,
    CAKE__BY_DISK = 1 << CAKE__FAULT_DISK,
    CAKE__BY_CLOCK = 1 << CAKE__FAULT_CLOCK,
    CAKE__BY_ALLOC = 1 << CAKE__FAULT_ALLOC,
    /* Once one of the remaining faults has happened, it lasts for the rest of the run. */
    CAKE__BY_DELAY = 1 << CAKE__FAULT_CLASSES,    /* The links have a high latency. */
    CAKE__BY_DUPLICATE = CAKE__BY_DELAY << 1,     /* Two processes have had the same node ID. */
    CAKE__BY_LOST_DATA = CAKE__BY_DUPLICATE << 1, /* A disk or the registers are lost, or a node was removed. */
    CAKE__BY_ANY_FAULT = (CAKE__BY_LOST_DATA << 1) - 1,
} cake__cause_t;

/* Returns whether one of these causes explains an error of a request that was sent at sent_ns, and counts a waiver with
 * the name of that cause. */
bool cake__excuse_error(const cake__trial_t *trial, unsigned causes, uint64_t sent_ns);

/* Works like cake__excuse_error for a timeout, a closed connection, a busy node or a lack of replicas. Any fault can
 * cause these errors. */
bool cake__excuse_unavailable(const cake__trial_t *trial, uint64_t sent_ns);
/* Works like cake__excuse_unavailable for a request to the store, and also accepts an overload as the cause. */
bool cake__excuse_store_unavailable(const cake__trial_t *trial, uint64_t sent_ns);

/* Returns whether a recent network fault explains a failed request. Its connection may still be stalled, or may have
 * broken without a reset. */
bool cake__excuse_stale_connection(const cake__trial_t *trial, uint64_t sent_ns);

/* Returns whether the limits of the store are so small that a request can be late or be rejected without a fault. */
bool cake__may_be_overloaded(const cake__trial_t *trial);

/* Returns whether any fault has happened since the first start of the nodes. */
bool cake__has_had_any_fault(const cake__trial_t *trial);

/* Returns whether the run has registers, and no node has learned their first voters yet. */
bool cake__lacks_first_voters(const cake__trial_t *trial);

/* Returns whether an operator has removed a node, or whether the nodes may have removed a silent node. */
bool cake__may_have_removed_node(const cake__trial_t *trial);

/* Counts a request as successful if `err` is a result, such as a missing key or a failed condition. */
void cake__count_result(cake__trial_t *trial, int err);

/* Counts a waiver with this name if `applies` is true, and returns `applies`. The name must be a string literal. */
bool cake__waive(const cake__trial_t *trial, const char *name, bool applies);

/* Counts a waiver and returns true if lost registers and lost replicas may have let a group form a second time. */
bool cake__waive_second_group(const cake__trial_t *trial);

#endif
