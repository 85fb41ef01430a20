/* sampling.h finds the buckets of the units that the sampler (shards/sampler.h) chooses from a route. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_SAMPLING_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_SAMPLING_H

#include "resp/modes/consistent/routing/route.h"

/* Call this function once for each item, between cake__pipeline_start and the first step. It cannot fail the route. */
void cake__route_sample(cake__routing_t *route);
/* Does the same for a script with undeclared keys, whose host has reported these u16 buckets. */
void cake__route_sample_buckets(cake__routing_t *route, cake_slice_t buckets);

#endif
