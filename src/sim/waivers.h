/* waivers.h: the one way in which a checker accepts an error or skips a comparison.
 *
 * Each such exception is a *waiver*. A run reports its waivers to options.waived, `datacake sim` prints their numbers,
 * and tests/sim_waivers_test.py fails if a number exceeds its limit. A checker therefore cannot become blind unnoticed.
 *
 * An error needs a *cause*, which is a fault of a node or a link that the request has needed (needs.h), during the
 * request. A fault lasts until the cluster has had the time to resume its work (cake__resumption_ns). The kinds of
 * faults that the plan has enabled excuse nothing. */
#ifndef CAKE_SIM_WAIVERS_H
#define CAKE_SIM_WAIVERS_H

#include "sim/env/faults.h"
#include "sim/needs.h"

/* The final rounds repeat a failed request until this time after the faults, but each error still needs a cause. */
#define CAKE__RECOVERY_NS (15 * CAKE__SECOND_NS)
/* A connection that has broken silently can stay in use for this long. */
#define CAKE__STALE_NS (30 * CAKE__SECOND_NS)

typedef enum cake__cause {
    CAKE__BY_HOST = 1 << 0,
    CAKE__BY_NETWORK = 1 << 1,
    CAKE__BY_DISK = 1 << 2,
    CAKE__BY_CLOCK = 1 << 3, /* A clock is so far off that timestamps may be rejected (CAKE__FAULT_SKEW). */
    CAKE__BY_ALLOC = 1 << 4,
    CAKE__BY_SILENT_BREAK = 1 << 5,
    /* The remaining faults affect their node for the rest of the run. */
    CAKE__BY_DUPLICATE = 1 << 6, /* Two processes have had the ID of the node. */
    CAKE__BY_LOST_DATA = 1 << 7, /* The node has lost its disk or a part of its log, or was removed. */
    CAKE__BY_ANY_FAULT = (CAKE__BY_LOST_DATA << 1) - 1,
} cake__cause_t;

/* Returns whether one of these causes on any node of `needs` explains an error, and counts a waiver with the name of
 * that cause. Use this function for an error that names its cause, such as CAKE_ENOMEM. */
bool cake__excuse_error(const cake__needs_t *needs, unsigned causes);

/* Returns whether `err` is CAKE_ENOMEM, and a failed allocation on the node explains that error. */
bool cake__excuse_no_memory(const cake__trial_node_t *node, uint64_t sent_ns, int err);

/* Works like cake__excuse_error for a timeout, a closed connection, a busy node or a lack of replicas. Any fault can
 * cause these errors, unless the request had to tolerate that fault. */
bool cake__excuse_unavailable(const cake__needs_t *needs);
/* Works like cake__excuse_unavailable for a request to the store, and also accepts an overload as the cause. */
bool cake__excuse_store_unavailable(const cake__needs_t *needs);

/* Calls the function above that suits this error of the store. */
bool cake__excuse_store_error(const cake__needs_t *needs, int err);

/* Returns whether a node may reject a request because it has, or may have, a replica of an older version. */
bool cake__may_miss_features(const cake__trial_t *trial);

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
