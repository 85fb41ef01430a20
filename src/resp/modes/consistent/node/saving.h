/* saving.h: BGSAVE, and what LASTSAVE and INFO report about the snapshots of the consistent databases.
 *
 * BGSAVE is a write. It stores a *request* in the dataset, which is the number of its own effects
 * (group/executor/executor.h). Every replica takes a snapshot while its latest one does not include that number. A
 * request therefore survives a failover and a restart, and it also reaches a replica that was down. */
#ifndef CAKE_RESP_MODES_CONSISTENT_NODE_SAVING_H
#define CAKE_RESP_MODES_CONSISTENT_NODE_SAVING_H

#include "resp/modes/consistent/node/consistent.h"
#include "types/dataset/dataset.h"

/* The functions run on the event loop thread. */

/* Starts the snapshot that the local replica owes, and samples the state of its snapshots. */
void cake__saving_tick(cake__consistent_t *consistent);
/* Returns the Unix time of the latest snapshot in seconds. As in Redis, the start of a node counts as a snapshot. */
uint64_t cake__saving_last_time(const cake__consistent_t *consistent);
/* Appends the rdb_ fields of INFO persistence, except for rdb_last_bgsave_status. */
void cake__saving_put_info(const cake__consistent_t *consistent, cake__buf_t *text);
bool cake__saving_has_failed(const cake__consistent_t *consistent);
/* Starts a snapshot of a shard's local replica after SAVE or BGSAVE. The request reaches the shard with the copy of the
 * scripts and settings (catalog.c). */
void cake__saving_follow(cake__shard_t *shard, const cake__dataset_t *dataset);

#endif
