/* watch.h: watches of what changes from now on. */
#ifndef CAKE_STORE_WATCH_H
#define CAKE_STORE_WATCH_H

#include "crdt/clearing.h"
#include "store/documents/task.h"
#include "store/sharding/shards.h"
#include "store/store.h"

#define CAKE__SHARD_WATCH_LISTS 256u
#define CAKE__CREDIT_DEFAULT    1024u

/* Of a store: watches that begin now. Those from a position are in their keyspace (watch_from.h). */
typedef struct cake__watching {
    cake__list_t all;
    cake__list_t of_shards[CAKE__SHARD_WATCH_LISTS]; /* A watch with the name of a shard is here, by the name's hash. */
    const cake__list_t *telling;                     /* The watches in this list are being called. */

    /* The remaining members serve the watches of sharded keyspaces (feed.h). */
    cake__list_t feeds, relays, waiters;
    cake__list_t by_shard; /* These watches report single shards (shard_watch.h). */
    cake__map_t relays_by_key;
    uint64_t serial;       /* All watches have their feeds for the sharded keyspaces up to this serial number. */
    uint64_t reset_log_ns; /* The next reset of a watch may be logged at this time. */
    cake__shard_listener_t listener;
    cake_deferred_t sweep;
    cake_timer_t timer;
} cake__watching_t;

void cake__watching_init(cake_store_t *store);
void cake__watching_stop(cake_store_t *store);
void cake__handle_signal(cake_rpc_call_t *call, void *store);

/* Opens the feeds that these watches lack. Returns 0 or CAKE_ENOMEM. */
int cake__watches_add_feeds(cake_store_t *store);

void cake__tell_change(cake__held_t *keyspace, const cake__staged_t *staged);
/* Not one of our records under a new dot: the document is unchanged. Nor the drop of a keyspace: documents are told. */
static inline bool cake__is_to_tell(const cake__staged_t *staged)
{
    return staged->tag != NULL && !cake__id_clears(&staged->record.id);
}
/* As cake__change_of, for a record of the change that is being committed. */
cake_change_t cake__change_of_staged(const cake__held_t *keyspace, const cake__staged_t *staged);
/* What a program is told of a record. */
cake_change_t cake__change_of(const cake__held_t *keyspace, const cake_record_t *record, const cake__value_t *value);
void cake__tell_all(cake__held_t *keyspace, const cake_change_t *change); /* these watches */
bool cake__has_watches(const cake__held_t *keyspace);                     /* of either kind */
void cake__watches_free(cake_store_t *store);

#endif
