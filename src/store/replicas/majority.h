/* The question on which the replicas' rule stands (docs/internals/quorums.md): has a node caught up with enough of them
 * to count by the registry that it knows now, and no longer by its base? Pure, so that the model in
 * tests/replicas_test.c explores the same function that the store calls. */
#ifndef CAKE_STORE_MAJORITY_H
#define CAKE_STORE_MAJORITY_H

#include <stdbool.h>
#include <stdint.h>

#include "store/store.h"

/* The lengths of a disk begin above a multiple of this (registry.c), and grow by one when it is forgotten, and when it
 * comes back. It still has what it acknowledged. Version 0.1.0 has smaller ones, which tell nothing. */
#define CAKE__DISK_STEP 64u

static inline bool cake__is_same_disk(uint32_t before, uint32_t now)
{
    return before >= CAKE__DISK_STEP && before / CAKE__DISK_STEP == now / CAKE__DISK_STEP;
}

/* How the replicas of an earlier and a later registry differ, and with whom of the later one this node has caught up
 * since they know it; this node itself is one of them. */
typedef struct cake__transition {
    uint32_t kept, kept_caught;       /* in both, with the same disk */
    uint32_t added, added_caught;     /* only in the later one, or forgotten in between */
    uint32_t added_replaced;          /* of added_caught: those that may have had another disk in between */
    uint32_t changed, changed_caught; /* in both, but with another disk */
    uint32_t dropped;                 /* forgotten since, also if it was added in between */
} cake__transition_t;

/* `replaced` is the greatest length that an earlier disk of the replica may have had. The two registries cannot show a
 * disk that was both added and replaced between them. */
static inline void cake__transition_count(cake__transition_t *transition, uint32_t before, uint32_t replaced,
                                          uint32_t now, bool is_caught)
{
    bool was = before % 2 == 1, is = now % 2 == 1;
    if (was && before == now) {
        transition->kept++;
        transition->kept_caught += is_caught;
    } else if (is && (!was || cake__is_same_disk(before, now))) {
        transition->added++;
        transition->added_caught += is_caught;
        transition->added_replaced += is_caught && replaced > before;
    } else if (is) {
        transition->changed++;
        transition->changed_caught += is_caught;
    } else if (now != before) {
        transition->dropped++;
    }
}

/* Others may have counted any set between the two registries, and made quorums of it. This node has caught up with more
 * than half of each such set: of the worst one, which has everybody who was forgotten, the old disks, and of the added
 * ones only those with whom it has not caught up.
 *
 * The earlier disks of the added replicas were in such sets too. Half of the set that includes them suffices, because
 * half of a set overlaps each of its majorities. A single added replica therefore never depends on `replaced`. */
static inline bool cake__transition_has_majority(const cake__transition_t *transition)
{
    uint32_t others = transition->added - transition->added_caught + transition->changed + transition->dropped;
    return 2 * transition->kept_caught > transition->kept + others &&
           2 * transition->kept_caught >= transition->kept + others + transition->added_replaced;
}

/* This node has caught up with such a majority, or with every replica that there is. */
static inline bool cake__transition_is_open(const cake__transition_t *transition)
{
    bool is_all = transition->kept == transition->kept_caught && transition->added == transition->added_caught &&
                  transition->changed == transition->changed_caught;
    return is_all || cake__transition_has_majority(transition);
}

#endif
