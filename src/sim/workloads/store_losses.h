/* store_losses.h makes the decisions about sharded keyspaces that a real cluster leaves to its operator. */
#ifndef CAKE_SIM_WORKLOADS_STORE_LOSSES_H
#define CAKE_SIM_WORKLOADS_STORE_LOSSES_H

#include "sim/workloads/store_shards.h"

/* Discards the copies that are set aside. In a run without an operator, the function also accepts the loss of every
 * lost shard. The caller repeats the call while it waits for the healed cluster. */
void cake__store_losses_resolve(cake__trial_t *trial);

#endif
