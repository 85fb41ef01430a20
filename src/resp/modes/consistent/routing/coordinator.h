/* coordinator.h: the steps of the two-phase commit that coordinator.c shares with hosted.c. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_COORDINATOR_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_COORDINATOR_H

#include "resp/modes/consistent/routing/route_parts.h"

/* Returns the part that ends the attempt, or else a locked one, or NULL. The other parts become accepted. */
cake__route_part_t *cake__coordinator_review(cake__routing_t *route);
/* Returns a part whose shard has no reachable leader, or NULL. */
cake__route_part_t *cake__coordinator_find_leaderless(cake__routing_t *route);
/* Returns whether this node can currently send to the leader of the shard with this number. */
bool cake__coordinator_reaches(cake__routing_t *route, uint16_t number);
/* Gives the transaction its ID and its fence. route->decider is NULL only for the lock of a backup. */
void cake__coordinator_begin_commit(cake__routing_t *route);
/* Sends PREPARE or DECIDE. */
void cake__coordinator_vote(cake__route_part_t *part, cake__shard_verb_t verb, cake_slice_t data);
/* Appends the shards that have prepared, as the decider stores them. */
void cake__coordinator_list_prepared(const cake__routing_t *route, cake__buf_t *out);
void cake__coordinator_abort(cake__routing_t *route);

/* Each of the remaining functions ends the attempt. */
/* The decider has committed. */
void cake__coordinator_commit(cake__routing_t *route);
/* The parts hold no locks, and their results stand. */
void cake__coordinator_answer(cake__routing_t *route);
/* Starts another attempt after a delay, unless the route has to give up on the part. */
void cake__coordinator_retry(cake__routing_t *route, const cake__route_part_t *part);
/* The part has an error. It may be NULL, and its error may mean that the transaction has committed. */
void cake__coordinator_fail(cake__routing_t *route, const cake__route_part_t *part, int err);

#endif
