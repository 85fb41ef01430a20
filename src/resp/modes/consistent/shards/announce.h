/* announce.h: the mover tells all nodes the new owner of its buckets, as soon as the target has taken them.
 *
 * A move also reaches every node through the planner, which takes about a second. Meanwhile, the Cluster ports would
 * show different maps. A lost announcement is not repeated.
 *
 *      announcement   u64 seed of the shards | maps (bucket_map.h) */
#ifndef CAKE_RESP_MODES_CONSISTENT_SHARDS_ANNOUNCE_H
#define CAKE_RESP_MODES_CONSISTENT_SHARDS_ANNOUNCE_H

#include "resp/modes/consistent/shards/shards.h"

void cake__announce_move(cake__consistent_t *consistent, const cake__mover_t *mover);
void cake__announce_serve(cake_rpc_call_t *call, cake__consistent_t *consistent);

#endif
