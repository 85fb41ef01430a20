/* hosted.h: the steps that the rounds of a unit with a host (hosted.c) share with its exclusive run. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_HOSTED_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_HOSTED_H

#include "resp/modes/consistent/routing/coordinator.h"

#define CAKE__READS_TOO_MUCH                                                                                           \
    "-ERR the command, script or transaction reads more than 128 MiB from other shards; nothing was written. "         \
    "Give the keys the same hash tag\r\n"

/* These three functions fill in the envelope and the item of a part. */
void cake__hosted_address_host(cake__route_part_t *part);
void cake__hosted_address_owner(cake__route_part_t *part);
void cake__hosted_ask_for_pins(cake__route_part_t *part);

bool cake__hosted_is_overdue(const cake__routing_t *route);
/* Returns whether an owner has used a key that has changed after the time of the unit. */
bool cake__hosted_has_newer_keys(const cake__routing_t *route);

/* Returns whether the attempt has ended with an error, because a node may be too old for its SWAPDB. */
bool cake__hosted_rejects_swap(cake__routing_t *route);

/* Both remaining functions end the attempt. */
/* The obstacle is the part that has failed or refused, or NULL if the host's run stands. */
void cake__hosted_conclude(cake__routing_t *route, const cake__route_part_t *obstacle);
/* Answers with an error reply. */
void cake__hosted_reject(cake__routing_t *route, cake_slice_t error);

#endif
