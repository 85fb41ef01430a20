#include "resp/modes/merging/merging.h"
#include "resp/session/changes.h"
#include "resp/session/channels.h"
#include "resp/session/tracking.h"
#include "store/frontend.h"
#include "types/engine/reclaimer.h"

#define CHANGES_MAX  (64u << 20) /* Beyond this many bytes of changes, all keys count as changed. */
#define CHANGES_KEPT (1u << 20)

static unsigned event_of(const cake__resp_db_t *db, const cake_change_t *change, const cake__owner_t *owner)
{
    if (change->is_expired && owner->role == CAKE__ROLE_LEASE) /* The TTL of a deleted key may run out too. */
        return cake__reclaimer_is_emptied(db->keys.reclaimer, owner) ? CAKE__EVENT_NONE : CAKE__EVENT_EXPIRED;
    if (change->is_expired)
        return owner->role == CAKE__ROLE_DOCUMENT ? CAKE__EVENT_EXPIRED : CAKE__EVENT_NONE;
    if (change->is_local || db->context->merging->watcher.is_sweeping || change->expires_ms == CAKE__GONE_MS)
        return CAKE__EVENT_NONE;
    if (owner->role == CAKE__ROLE_DOCUMENT)
        return change->is_delete ? CAKE__EVENT_DELETED : CAKE__EVENT_SET;
    return owner->role == CAKE__ROLE_PART ? CAKE__EVENT_PARTS + 2u * owner->kind + change->is_delete : CAKE__EVENT_NONE;
}

/* A step that reads may be adding interests just now. */
static bool may_matter(const cake__merging_t *merging)
{
    const size_t *counts = merging->context->interests.counts;
    return merging->context->phase.is_reading ||
           (merging->context->events != 0 && cake__has_subscribers(merging->context)) ||
           cake__waiters_exist(&merging->context->waiters) ||
           counts[CAKE__WATCHED] + counts[CAKE__TRACKER] + counts[CAKE__CACHED] > 0;
}

static void note(cake__resp_db_t *db, const cake_change_t *change)
{
    cake__merging_t *merging = db->context->merging;
    cake__owner_t owner;
    if (!change->is_expired) /* The time stands still for a command, so an expiry is not a conflict. */
        cake__isolation_note_change(merging, cake__db_number(db), change->key);
    if (db->merging->shard != NULL && !cake__shard_is_local(db->merging->shard))
        return;
    if (!may_matter(merging) || !cake__owner_of(change->key, &owner))
        return;
    const cake__step_part_t *part = change->is_local ? cake__writing_part(db) : NULL;
    const bool is_own = part != NULL && part->writers == 1 && part->writer->tracking.is_noloop &&
                        cake__map_get(&part->txn->by_key, change->key) != NULL;
    const bool is_rewrite =
        (owner.role == CAKE__ROLE_PART || (owner.role == CAKE__ROLE_DOCUMENT && !change->is_delete)) && part != NULL &&
        cake__txn_writes(part->txn, change);
    const cake__changed_t changed = {
        .key = owner.key,
        .db = cake__db_number(db),
        .event = merging->context->events == 0 ? CAKE__EVENT_NONE : event_of(db, change, &owner),
        .is_delete = change->is_delete || change->expires_ms == CAKE__GONE_MS || owner.role == CAKE__ROLE_WIPE,
        .is_rewrite = is_rewrite,
        .is_element = owner.role == CAKE__ROLE_PART,
        .author_id = is_own ? part->writer->id : 0};
    cake__changed_encode(&changed, &merging->watcher.changes);
    merging->watcher.noted++;
    cake__step_request(merging);
}

/* The lookup is skipped if no key has parts, because then a document cannot conflict with anything. */
static bool is_from_own_step(const cake__resp_db_t *db, const cake_change_t *change)
{
    const cake__step_part_t *part = change->is_local ? cake__writing_part(db) : NULL;
    return part != NULL && ((!db->context->phase.is_reading && db->keys.directory.keys.count == 0 &&
                             !cake__may_be_collected(change->key)) ||
                            cake__map_get(&part->txn->by_key, change->key) != NULL);
}

/* A collection tombstone and a drop by this node have already been reported, so the records that they remove are
 * skipped. A drop by another node is known only through its records. */
void cake__watcher_on_change(void *arg, const cake_change_t *change)
{
    cake__resp_db_t *db = arg;
    cake__merging_t *merging = db->context->merging;
    cake__db_changed(&db->keys, change,
                     (merging->context->phase.is_reading ? CAKE__CHANGED_DURING_READ : 0u) |
                         (is_from_own_step(db, change) ? CAKE__CHANGED_BY_OWNER : 0u));
    if (db->merging->shard != NULL) {
        cake__versions_note(merging, change->key);
        if (merging->context->phase.is_reading && !cake__list_is_linked(&db->merging->late_link))
            cake__list_push_back(&merging->shard_dbs.late, &db->merging->late_link);
    }
    bool is_dropped = change->timestamp < cake__cleared_below(merging->store, db->keys.name);
    if (is_dropped ? change->timestamp >= db->merging->flushed_below : !merging->watcher.is_sweeping)
        note(db, change);
    merging->watcher.is_sweeping = false;
}

static void on_fed(void *arg, const cake_change_t *change)
{
    cake__resp_db_t *db = arg;
    cake_change_t remote = *change;
    remote.is_local = false;
    if (!cake__shard_is_local(cake__shard_of_record(db->merging->sharded, change->key)))
        note(db, &remote);
}

static void on_gap(void *arg, unsigned shard)
{
    cake__resp_db_t *db = arg;
    if (cake__shard_is_local(&db->merging->sharded->shards[shard]))
        return;
    db->context->merging->watcher.has_missed_changes = true;
    cake__step_request(db->context->merging);
}

void cake__watcher_open_feed(cake__resp_db_t *db)
{
    (void)cake__store_watch_keys(db->context->store, db->keys.keyspace, on_fed, on_gap, db, &db->merging->watch);
}

static void note_removal(cake__resp_db_t *db, const cake_change_t *change)
{
    cake__owner_t owner;
    db->context->merging->watcher.is_sweeping = !change->is_expired;
    if (!change->is_expired || !cake__owner_of(change->key, &owner))
        return;
    db->context->statistics.expired_keys += event_of(db, change, &owner) == CAKE__EVENT_EXPIRED;
    if (owner.role == CAKE__ROLE_LEASE)
        note(db, change);
}

void cake__watcher_on_removed(void *arg, const cake_change_t *change)
{
    cake__merging_t *merging = arg;
    cake__resp_db_t *shard_db =
        cake__shard_db_find(merging, cake__shard_named(merging->store, cake__slice_str(change->keyspace)));
    if (shard_db != NULL)
        note_removal(shard_db, change);
    for (cake__resp_db_t *db = merging->context->dbs; db < merging->context->dbs + CAKE_REDIS_DBS_MAX; db++) {
        if (db->exists && db->merging->sharded == NULL && strcmp(db->keys.keyspace, change->keyspace) == 0)
            note_removal(db, change);
    }
}

void cake__watcher_init(cake__watcher_t *watcher, const cake_alloc_t *alloc)
{
    cake__buf_init(&watcher->changes, alloc);

    watcher->changes.max = CHANGES_MAX;
}

void cake__watcher_deliver(cake__merging_t *merging)
{
    cake__watcher_t *watcher = &merging->watcher;
    for (unsigned i = 0; watcher->dropped >> i != 0; i++) {
        if ((watcher->dropped >> i & 1) != 0)
            merging->context->dbs[i].merging->flushed_below =
                cake__cleared_below(merging->store, merging->context->dbs[i].keys.name);
    }
    if (watcher->dropped != 0)
        cake__changes_touch_all(merging->context, watcher->dropped, true);
    if (watcher->changes.err != 0)
        cake__changes_touch_all(merging->context, UINT32_MAX, false);
    if (watcher->has_missed_changes) {
        cake__waiters_doubt_all(&merging->context->waiters, merging->shard_dbs.sharded_dbs);
        cake__invalidate_all(merging->context);
    }
    if (watcher->changes.len > 0)
        cake__changes_deliver(merging->context, cake__buf_slice(&watcher->changes));
    if (watcher->has_receipts)
        cake__waits_check(merging);
    cake__tracking_trim(merging->context);
    if (watcher->changes.capacity > CHANGES_KEPT) {
        cake__buf_free(&watcher->changes);
        cake__watcher_init(watcher, merging->alloc);
    }
    cake__buf_clear(&watcher->changes);
    merging->context->changes.delivered = watcher->noted;
    watcher->dropped = 0;
    watcher->has_receipts = watcher->has_missed_changes = false;
}
