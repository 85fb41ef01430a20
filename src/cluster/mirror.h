/* mirror.h applies the changes of a keyspace to the closed target of its copy.
 *
 *     source ── watch ──▶ pending records ── cake__mirror_apply ──▶ target
 *
 * The watch pauses while about one page is pending, so the memory is bounded. Every record keeps its timestamp, and
 * therefore changes and pages may reach the target in either order. */
#ifndef CAKE_CLUSTER_MIRROR_H
#define CAKE_CLUSTER_MIRROR_H

#include "cluster/transfer.h"

typedef struct cake__mirror {
    cake__transfer_t *transfer;
    cake_watch_t *watch; /* The member is NULL unless the mirror is open. */

    /* The event loop thread owns the next members. */
    cake__buf_t pending;
    uint64_t reported;
    bool is_paused, is_reset;

    /* cake__mirror_apply sets the remaining members. */
    cake__buf_t taken;
    uint64_t changes;    /* This many changes have been taken so far. */
    uint64_t changed_ns; /* The latest change was taken, or the mirror was opened, at this time. */
    bool has_backlog;
    bool has_gap; /* The watch has missed changes, and reports no further ones. */
} cake__mirror_t;

/* Starts to collect the changes that follow the call. The mirror must be zeroed. */
int cake__mirror_open(cake__mirror_t *mirror, cake__transfer_t *transfer, const char *source);

/* Writes the pending changes to a quorum of the target. Does nothing unless the mirror is open. */
int cake__mirror_apply(cake__mirror_t *mirror, cake__sharded_t *target, uint64_t load);

void cake__mirror_close(cake__mirror_t *mirror);

#endif
