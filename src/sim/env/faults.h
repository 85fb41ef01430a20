/* faults.h: when each class of faults has last affected a simulated world. The checkers use this record to decide
 * whether a fault explains an error (sim/waivers.h). */
#ifndef CAKE_SIM_ENV_FAULTS_H
#define CAKE_SIM_ENV_FAULTS_H

#include "sim/env/simenv.h"

typedef enum cake__fault_class {
    CAKE__FAULT_HOST,    /* A process starts, exits, is paused or is slow, or one of its threads stalls. */
    CAKE__FAULT_NETWORK, /* A link is cut or slow, a connection stalls or breaks, or a datagram is lost or late. */
    CAKE__FAULT_DISK,    /* A disk fails or is full. The world has no disks, so their owner records these faults. */
    CAKE__FAULT_CLOCK,   /* A wall clock is wrong. */
    CAKE__FAULT_ALLOC,   /* An allocation fails. */
    CAKE__FAULT_CLASSES
} cake__fault_class_t;

/* Records a fault that happens now, or that ends now. */
void cake__world_record_fault(cake__world_t *world, cake__fault_class_t fault);
/* Returns whether a fault of this class still lasts, or has happened or ended at since_ns or later. A host that stays
 * down does not count as a lasting fault, because only the caller knows whether that host is still needed. */
bool cake__world_has_had_fault(const cake__world_t *world, cake__fault_class_t fault, uint64_t since_ns);
/* Returns whether a connection has become half-open or has reached a black hole at since_ns or later. One end of such a
 * connection is not notified. Each such break is also a fault of the network. */
bool cake__world_has_had_silent_break(const cake__world_t *world, uint64_t since_ns);

#endif
