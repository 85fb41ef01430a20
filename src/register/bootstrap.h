/* bootstrap.h: decides when a node may choose the first acceptors automatically.
 *
 * Seeds that have lost their disks look exactly like a new cluster until a node of the existing cluster contacts them.
 * A node therefore waits until the membership has been complete and unchanged for some time:
 *
 * - The short wait applies if this node listens on a loopback address and has a store, and every member has published
 *   that it has registers. No partition can hide an existing cluster, whose replicas contact each missing replica about
 *   once per second.
 * - The long wait, which is half of the patience, applies otherwise. Nodes without a store retry a seed only every
 *   10 seconds, and a member that has published nothing may still be opening its registers.
 *
 * Both waits count timer events and not clock time, because a paused node has not listened to anybody. */
#ifndef CAKE_REGISTER_BOOTSTRAP_H
#define CAKE_REGISTER_BOOTSTRAP_H

#include "register/registers.h"

typedef struct cake__bootstrap {
    cake_timer_t timer; /* This timer drives the short wait. */
    bool is_on_one_machine;
    uint64_t members_hash; /* Both waits start again when this hash of the live members changes. */
    unsigned long_ticks;   /* This is the number of keeper ticks that have seen these members. */
    unsigned short_ticks;  /* This is the number of events of the timer that have seen these members. */
} cake__bootstrap_t;

void cake__bootstrap_init(cake_registers_t *registers);
/* The keeper calls this function on each of its ticks. */
void cake__bootstrap_tick(cake_registers_t *registers);
/* Resumes the short wait, because the members may have changed. */
void cake__bootstrap_wake(cake_registers_t *registers);
/* Returns the time that is left to wait, or 0 if the node may choose the acceptors now. */
uint64_t cake__bootstrap_wait_ms(cake_registers_t *registers);

#endif
