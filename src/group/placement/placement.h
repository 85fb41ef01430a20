/* placement.h declares how the groups follow the intents of operators (register/record.h). intents.c implements the
 * functions unless their comment says otherwise, and replica.h declares the rest of placement.c.
 *
 * The *database* is the group of the consistent Redis databases. Once every member is upgraded, its leader moves the
 * registers to the database's nodes, and notes that in the cluster record. From then on, the database follows the
 * voters of the registers. */
#ifndef CAKE_GROUP_PLACEMENT_PLACEMENT_H
#define CAKE_GROUP_PLACEMENT_PLACEMENT_H

#include "group/replica.h"
#include "node/domain.h"
#include "register/voters.h"

/* A request to transfer the leadership has an item of two bytes. With an item of this size, the request concerns the
 * replica count instead: the item holds the count, 1 to set the count or 0 to check it, and a zero byte. The result is
 * 0 once the group has that many voters, CAKE_EBUSY until then, CAKE_ECONFLICT if a check finds another count, and
 * CAKE_ENOTENOUGHNODES if too few nodes could host the group. */
#define CAKE__COUNT_REQUEST_BYTES 3u
#define CAKE__STEADY_MS           5000u /* A node that has returned gets replicas and leaderships after this time. */

/* Returns the number of nodes that the planner prefers for a shard, or 0. */
unsigned cake__group_preferred_count(const cake_group_t *group);
bool cake__group_follows_voters(const cake_group_t *group);
/* Returns the count that an operator has chosen, or 0. Only such a count can lower the number of voters. */
unsigned cake__replica_chosen_voters(const cake__group_replica_t *replica);
unsigned cake__replica_wanted_voters(const cake__group_replica_t *replica);
/* Returns whether a quorum of the group counts a previous disk of this node, or this node is expected to vote but does
 * not yet. The result is false if this node does not know the group's ID. */
bool cake__group_awaits_vote(const cake_group_t *group);
/* The leader handles a request about the replica count. Returns the result, or 1 if the client has to resend. */
int cake__replica_request_count(cake__group_replica_t *replica, cake__reader_t item);
/* The leader of the database makes it follow the voters. Returns whether another attempt is needed soon. */
bool cake__replica_adopt_voters(cake__group_replica_t *replica);
/* Lets the leaders react to changes of the voters and of the record. The function runs several times per second. */
void cake__placement_tick(cake_groups_t *groups);

/* placement.c */
/* Works like cake__node_domain, but a node that is restarting keeps the machine of its latest announcement. */
cake__domain_t cake__groups_domain_of(const cake_groups_t *groups, uint16_t node_id);
/* Returns whether the peer could get a replica of the group now. */
bool cake__group_peer_can_host(const cake__group_peer_t *peer, const cake_group_t *group);

#endif
