/* fitness.h: the conditions under which a node should not lead, as facts for the health report. clocks.h and
 * disk_reserve.h detect them, and cake__replica_is_fit acts on them. */
#ifndef CAKE_GROUP_PLACEMENT_FITNESS_H
#define CAKE_GROUP_PLACEMENT_FITNESS_H

#include "group/group.h"

/* The strings are valid until the caller returns to the event loop. */
typedef struct cake__fitness {
    /* Unless this member is 0, the node's clock is wrong: no majority confirms it. The clock is this far ahead of the
     * clock of clock_witness, or behind it if the number is negative. */
    int64_t clock_offset_ms;
    uint16_t clock_witness;
    /* This is the path of the disk that has only its reserve left, or NULL. Reads and deletes still work. */
    const char *full_disk;
    int wal_err; /* The latest write to the write-ahead log has failed with this error, unless it is 0. */
} cake__fitness_t;

/* Visits all groups of the node, so the call is too slow for each request. It runs on the event loop thread. */
cake__fitness_t cake__groups_fitness(cake_groups_t *groups);
/* Lets all replicas react to a change of a clock or a disk. */
void cake__groups_review_fitness(cake_groups_t *groups);

#endif
