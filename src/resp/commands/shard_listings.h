/* shard_listings.h merges the replies of several shards to a command on a whole database. */
#ifndef CAKE_RESP_COMMANDS_SHARD_LISTINGS_H
#define CAKE_RESP_COMMANDS_SHARD_LISTINGS_H

#include "resp/commands/command.h"
#include "resp/protocol/reply.h"

/* Appends the reply of one shard, and the seed of its key table, to the input of cake__listings_merge. */
void cake__listings_add(cake__buf_t *listings, uint64_t table_seed, cake_slice_t reply);
/* `random` chooses the shard for RANDOMKEY. An error is left in the buffer of the reply. */
void cake__listings_merge(cake_slice_t listings, cake__spread_t spread, uint64_t random, const cake__reply_t *to);

#endif
