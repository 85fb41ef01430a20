/* redundancy.h computes how many more nodes can fail before a majority is lost. Each function returns 0 both if the
 * next failure loses the majority and if the majority is already lost. */
#ifndef DATACAKE_APP_REDUNDANCY_H
#define DATACAKE_APP_REDUNDANCY_H

#include <datacake/group.h>

unsigned replicas_failure_tolerance(const cake_readiness_t *readiness);
unsigned acceptors_failure_tolerance(const cake_registers_state_t *state);
unsigned group_failure_tolerance(const cake_group_state_t *state);

/* These functions count the voters of a group, and the voters that the replica can reach, including itself. */
unsigned group_voters(const cake_group_state_t *state);
unsigned group_reachable_voters(const cake_group_state_t *state);

#endif
