/* hooks.c passes the events of the documents (documents/hooks.h) to the writes, the watches and the sessions. */
#include "store/documents/hooks.h"

#include "store/catching_up/pulse.h"
#include "store/catching_up/want.h"
#include "store/documents/keyspace.h"
#include "store/watching/watch.h"
#include "store/watching/watch_from.h"
#include "store/writing/write.h"

static void on_written(cake__held_t *keyspace)
{
    size_t count;
    const cake__staged_t *puts = cake__change_puts(keyspace->change, &count);
    if (!cake__list_is_empty(&keyspace->store->watching->all) || keyspace->shard != NULL) {
        for (size_t i = 0; i < count; i++)
            cake__tell_change(keyspace, &puts[i]);
    }
}

static void on_expired(cake__held_t *keyspace, const cake_change_t *change)
{
    if (change == NULL) {
        cake__watches_lose(keyspace);
        return;
    }
    cake__tell_all(keyspace, change);
    cake__watches_expire(keyspace, change);
}

static void on_freeing(cake__held_t *keyspace)
{
    cake__keyspace_watches_free(keyspace);
    cake__wants_free(keyspace);
}

static int fetch_writes(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *context)
{
    return cake__want(keyspace, node_id, context, 0, CAKE__WANT_URGENT);
}

const cake__document_hooks_t cake__document_hooks = {
    .offer_batch = cake__caller_takes,
    .on_writing = cake__writes_send_ahead,
    .on_written = on_written,
    .on_committing = cake__watches_commit,
    .on_expired = on_expired,
    .delete_collection = cake__wipe_as_of_async,
    .fetch_writes = fetch_writes,
    .on_declined = cake__want_declined,
    .send_contexts = cake__pulse_all,
    .on_relisted = cake__watches_wake,
    .on_discarded = cake__wants_free,
    .on_freeing = on_freeing,
    .has_watches = cake__has_watches,
    .holds_purges = cake__watches_hold,
};
