/* faults.h: when each class of faults has last affected each host and each link of a simulated world. The checkers use
 * this record to decide whether a fault explains an error (sim/waivers.h). */
#ifndef CAKE_SIM_ENV_FAULTS_H
#define CAKE_SIM_ENV_FAULTS_H

#include "sim/env/simenv.h"

/* A wall clock that is wrong by less than this is no reason to reject a timestamp, even if another clock errs in the
 * opposite direction. */
#define CAKE__SKEW_MS 25000

typedef enum cake__fault_class {
    CAKE__FAULT_HOST,  /* A process starts, exits, is paused or is slow, or one of its threads stalls. */
    CAKE__FAULT_DISK,  /* A disk fails, hangs, or is slow or full. The owner of a disk records its errors. */
    CAKE__FAULT_CLOCK, /* A wall clock is wrong by any amount. */
    CAKE__FAULT_SKEW,  /* A wall clock is CAKE__SKEW_MS away from the true time, or behind its own earlier time. */
    CAKE__FAULT_ALLOC, /* An allocation fails. */
    /* The remaining classes affect links. */
    CAKE__FAULT_NETWORK,      /* A link is cut or slow, or a connection stalls, is reset or is refused. */
    CAKE__FAULT_SILENT_BREAK, /* A connection breaks or cannot be opened, and one of its ends is not notified. */
    CAKE__FAULT_DATAGRAM,     /* A datagram is lost or late. */
    CAKE__FAULT_CLASSES
} cake__fault_class_t;

/* Records a fault that happens now, or that ends now. */
void cake__host_record_fault(cake__host_t *host, cake__fault_class_t fault);
/* Copies the record of faults, except those of links, to a new host. Faults that still last end now. */
void cake__host_inherit_faults(cake__host_t *host, const cake__host_t *former);

/* The next three functions return whether a fault of this class still lasts, or has happened or ended at since_ns or
 * later. A host that stays down does not count as a lasting fault, because only the caller knows whether that host is
 * still needed. A link includes both of its directions. */
bool cake__host_has_had_fault(const cake__host_t *host, cake__fault_class_t fault, uint64_t since_ns);
bool cake__link_has_had_fault(const cake__host_t *a, const cake__host_t *b, cake__fault_class_t fault,
                              uint64_t since_ns);
bool cake__world_has_had_fault(const cake__world_t *world, cake__fault_class_t fault, uint64_t since_ns);

#endif
