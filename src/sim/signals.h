/* signals.h declares the parts of the checker "signals" (check_signals.c) that need no operator. */
#ifndef CAKE_SIM_SIGNALS_H
#define CAKE_SIM_SIGNALS_H

#include "sim/sim.h"

/* Returns the name of the machine that the node shares with other nodes, or NULL if the run names no machines. */
const char *cake__machine_of(const cake__trial_node_t *node);
/* Requires that all voters use distinct failure domains, unless a node warns. Time passes in this function. */
void cake__check_domains(cake__trial_t *trial);
/* Compares the signals with the truth at the end of a run. Time passes, and two nodes may be down afterward. */
void cake__check_signals(cake__trial_t *trial);

/* acceptors.c. Returns the voters of the registers that the node knows. Bit i stands for the ID i + 1. */
uint64_t cake__register_voters(const cake__trial_node_t *node);
/* check_signals.c. Returns only the voters at these positions of the node's configuration. */
uint64_t cake__some_register_voters(const cake__trial_node_t *node, uint32_t positions);

#endif
