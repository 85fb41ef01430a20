/* repair.h: decides when this node runs a repair pass, which lets acceptors catch up on the changes that they missed.
 *
 * A pass lists the rows of all live acceptors, a page at a time (moving.c). Each row that differs is written again in
 * an ordinary Paxos round, so a pass cannot affect safety. A pass runs when a voter that may be lagging is up:
 *
 * - An acceptor suspects itself after its start and after a change of the configuration.
 * - A proposer suspects every voter that a write did not reach.
 * - An acceptor also suspects itself once per hour, because a proposer may have crashed before its pass.
 *
 * An operator can also request a pass, to verify the registers. */
#ifndef CAKE_REGISTER_REPAIR_H
#define CAKE_REGISTER_REPAIR_H

#include "register/registers.h"

typedef struct cake__repair_pass {
    uint64_t number; /* The passes of a node are numbered from 1. */
    uint64_t epoch;
    uint64_t rewritten;    /* This many rows have differed. */
    cake__voters_t listed; /* These voters have listed every page. */
} cake__repair_pass_t;

typedef struct cake__repair {
    cake__voters_t lagging;        /* These voters may have missed a change since the last pass began. */
    uint64_t ended_ns;             /* This is when the last pass ended, or when the configuration changed. */
    uint64_t pause_ms;             /* The next pass begins at least this long after ended_ns. */
    bool is_running;               /* A pass has pages left. */
    bool is_requested;             /* The next pass begins without a pause, even if no voter is suspected. */
    cake__repair_pass_t current;   /* This pass has begun last. */
    cake__repair_pass_t completed; /* This pass is the latest one that has reached its last page. */
} cake__repair_t;

/* The node has started, or has learned a new configuration. */
void cake__repair_reset(cake_registers_t *registers);
/* Notes that these voters may have missed a change. */
void cake__repair_suspect(cake_registers_t *registers, cake__voters_t voters);
void cake__repair_request(cake_registers_t *registers);
/* Starts the next page, if one is due. The controller must be idle, and is then busy until the page has ended. */
void cake__repair_step(cake_registers_t *registers);
void cake__repair_page_ended(cake_registers_t *registers, bool has_succeeded);

#endif
