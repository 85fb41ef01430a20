/* control.h: the control plane of the shards. Its work runs in the background, on the event loop thread.
 *
 *   control.c    the periodic work, and shutdown               resolver.c     finishing interrupted transactions
 *   planner.c    deciding which shards exist, and the moves    settlement.c   the start of a new or rescued group
 *   balance.h    choosing the next move                        losses.c       lost buckets: recovery and health
 *   mover.c      driving a move                                disputes.c     buckets with two owners
 *   traffic.h    the rates of buckets, and their groups */
#ifndef CAKE_RESP_MODES_CONSISTENT_CONTROL_CONTROL_H
#define CAKE_RESP_MODES_CONSISTENT_CONTROL_CONTROL_H

#include "cluster/operations/operation.h"
#include "cluster/shard_port.h"
#include "resp/modes/consistent/control/balance.h"
#include "resp/modes/consistent/routing/route.h"
#include "resp/modes/consistent/shards/owners.h"

/* control.c */
void cake__control_tick(cake__consistent_t *consistent);
/* Receives the report of another node's sampler (shards/sampler.h). */
void cake__control_serve_samples(cake_rpc_call_t *call, cake__consistent_t *consistent);
/* Also detaches the shards, and fails all routes. */
void cake__control_stop(cake__consistent_t *consistent);

/* planner.c */
void cake__planner_tick(cake__consistent_t *consistent);
/* Adds the owners of buckets to a plan that lists the home group. Returns false if there is no memory or no room. */
bool cake__planner_adopt_owners(const cake__consistent_t *consistent, cake__shard_plan_t *plan);
/* Appends the entries of this node's maps that a shard has lacked in its latest survey, and may learn. */
void cake__shard_encode_news(const cake__shard_t *shard, cake__buf_t *out);
/* Returns whether a shard with these maps has missed a swap, which the function then asks it to repeat. */
bool cake__shard_repeats_swaps(cake__shard_t *shard, const cake__bucket_maps_t *claims);
/* Sends a shard those entries. flags are those of the envelope. */
void cake__shard_reconcile(cake__shard_t *shard, unsigned flags);
/* Asks a shard for its report and its maps. A move, which may be NULL, is an order for that shard. */
void cake__shard_survey(cake__shard_t *shard, const cake__planned_move_t *move);

/* mover.c and resolver.c */
void cake__mover_tick(cake__shard_t *shard);
void cake__resolver_tick(cake__shard_t *shard);

/* settlement.c */
/* Does nothing unless this node leads the shard, and the shard is unsettled. */
void cake__settlement_tick(cake__shard_t *shard);
/* Works like cake__shard_call for the home group, but repeats the call for some seconds while that group is unsettled.
 * The envelope must have no data. */
int cake__settlement_call_home(cake__consistent_t *consistent, const cake__envelope_t *envelope, cake__verdict_fn fn,
                               void *arg);
/* Sends the refused calls again, or ends them with CAKE_ECLOSED if the shards have stopped. */
void cake__settlement_repeat_calls(cake__consistent_t *consistent);

/* losses.c */
extern const cake__shard_port_ops_t cake__shard_port_ops;
typedef bool (*cake__bucket_test_fn)(const cake__shard_t *shard, unsigned db, unsigned bucket);
/* The target of a move can lose its buckets, while the source still has the keys. Such buckets return to their source
 * with a higher epoch. is_gone is asked about the target. Returns whether the source has such buckets. A claim from
 * before a swap does not count, because its keys now belong to another database. */
bool cake__shard_revive_buckets(cake__shard_t *source, cake__bucket_test_fn is_gone);

/* disputes.c. `claims` are the maps of the shard. */
bool cake__bucket_is_disputed(const cake__shard_t *shard, const cake__bucket_maps_t *claims, unsigned db,
                              unsigned bucket);
unsigned cake__count_disputed(const cake__shard_t *shard, const cake__bucket_maps_t *claims);
/* Takes the next step after a survey of a recovery. Returns true if no dispute is left. */
bool cake__disputes_resolve(cake__consistent_t *consistent, cake__operation_t *operation);

#endif
