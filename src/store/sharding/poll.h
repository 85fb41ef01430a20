/* poll.h declares anti-entropy among the members of a shard. It replaces the pulses (catching_up/pulse.h), whose digest
 * assumes that all nodes have all keyspaces. Sessions are the same as in other keyspaces. */
#ifndef CAKE_STORE_POLL_H
#define CAKE_STORE_POLL_H

#include "store/sharding/shards.h"

/* Starts the polls that are due. */
void cake__polls_start(cake_store_t *store);
void cake__polls_hasten(cake_store_t *store); /* The next polls cover all shards. */

/* One node has declined a write of the other, which only a session can bring. Both nodes poll each other at every tick
 * for a second: the polls of the receiver start the session, and those of the writer find the acknowledgment. */
void cake__polls_follow_declined(cake__held_t *keyspace, uint16_t node_id);

void cake__polls_forget(cake__peer_t *peer);
void cake__member_progress_reset(cake__store_shard_t *shard);

/* Derives shard->quorum_ns from the progress of the members. The call must precede a change of the layout. */
void cake__shard_update_quorum_ns(cake__store_shard_t *shard);

/* Returns whether this node has every write that the member had at this time, and in the current epoch. */
bool cake__shard_has_caught_up(cake__store_shard_t *shard, uint16_t node_id, uint64_t since_ns);

/* Returns whether this node has caught up in the same way with the peer in all shards of which both are voters. */
bool cake__shards_have_caught_up(cake__peer_t *peer, uint64_t since_ns);

/* Returns whether this node has every write that a quorum had acknowledged age_ms ago. */
bool cake__shard_has_quorum_writes(cake__store_shard_t *shard, uint64_t age_ms);

/* Returns whether the local copy is *behind*: its disk rejects writes, or it may lack writes that a quorum acknowledged
 * more than CAKE__BEHIND_MS ago. Without a quorum, a copy is current if it keeps up with the other live voters. */
#define CAKE__BEHIND_MS 5000u
bool cake__shard_is_behind(cake__store_shard_t *shard);
/* Works like cake__shard_is_behind, for the writes that were acknowledged before this time. */
bool cake__shard_lags(cake__store_shard_t *shard, uint64_t since_ns);

/* Returns whether this node has every write that a quorum has acknowledged before the current epoch. */
bool cake__shard_has_earlier_writes(cake__store_shard_t *shard);

void cake__handle_poll(cake_rpc_call_t *call, void *store);
void cake__handle_digest(cake_rpc_call_t *call, void *store);

#endif
