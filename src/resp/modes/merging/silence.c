/* silence.c notifies the clients that depend on a silent or lost shard of a keyspace (session/outage.h).
 *
 * A shard is *silent* if this node is no voter, and its feed has reached no voter for CAKE__OUTAGE_MS. A local shard is
 * never silent, because its clients read the same copy whose changes they await.
 *
 * When a shard becomes silent or lost, the caches are flushed, and the subscribers of keyspace events lose their
 * connections. A client that subscribes again stays connected, so that it hears the other shards. Blocked commands need
 * no notification, because they are retried regularly (shard_dbs.c) and then fail. */
#include "base/bits.h"
#include "resp/modes/merging/merging.h"
#include "resp/session/outage.h"

#define REVIEW_MS 1000u

/* A pattern may match such channels unless its first characters rule that out. */
static bool may_match_events(cake_slice_t name, bool is_pattern)
{
    const cake_slice_t prefix = cake__slice_str(CAKE__KEYSPACE_EVENTS);
    const char *text = name.data;
    size_t len = 0;
    while (len < name.len && len < prefix.len && text[len] == CAKE__KEYSPACE_EVENTS[len])
        len++;
    if (len == prefix.len)
        return true;
    return is_pattern && len < name.len && text[len] != '\0' && strchr("*?[\\", text[len]) != NULL;
}

static bool awaits_events(const cake__session_t *session)
{
    for (cake__interest_kind_t kind = CAKE__CHANNEL; kind <= CAKE__PATTERN && session->context->events != 0; kind++) {
        const cake__list_t *interests = &session->interests.lists[kind];
        for (cake__list_t *link = interests->next; link != interests; link = link->next) {
            if (may_match_events(cake__interest_of_session(link)->topic->name, kind == CAKE__PATTERN))
                return true;
        }
    }
    return false;
}

/* A client whose command is in flight first receives the reply, which may say whether the command has run. */
static void release_clients(cake__merging_t *merging, bool has_new_trouble)
{
    merging->shard_dbs.has_uninformed = false;
    CAKE_LIST_FOR_EACH(link, &merging->context->sessions)
    {
        cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        bool *is_uninformed = &session->merging->routing.is_uninformed;
        *is_uninformed = (*is_uninformed || has_new_trouble) && !session->is_closing && !session->closes_after_reply &&
                         !cake__is_proxy(session) && awaits_events(session);
        merging->shard_dbs.has_uninformed |= *is_uninformed;
        if (!*is_uninformed || session->merging->routing.scatter != NULL)
            continue;
        session->closes_after_reply = true;
        cake__session_resume(session);
    }
}

/* A cache continues immediately after a loss, so the times of the losses may be the only sign of that loss. Returns
 * whether there is new trouble. */
static bool review_db(cake__merging_t *merging, cake__merging_db_t *db, bool *has_silence)
{
    const cake__shard_set_t earlier = db->troubled;
    const cake__shard_set_t silent = cake__watch_silent_shards(merging->store, db->watch, CAKE__OUTAGE_MS);
    bool has_new_shard = false;
    uint64_t losses = 0;
    db->troubled = (cake__shard_set_t){0};
    for (unsigned i = 0; i < db->sharded->definition.shard_count; i++) {
        const cake__store_shard_t *shard = &db->sharded->shards[i];
        const bool is_silent = cake__bits_have(silent.words, i) && !cake__shard_is_local(shard);
        *has_silence |= is_silent;
        losses += shard->layout.loss_ms;
        if (!is_silent && !cake__shard_is_lost(shard))
            continue;
        cake__bits_set(db->troubled.words, i, true);
        has_new_shard |= !cake__bits_have(earlier.words, i);
    }
    const bool is_new = db->is_reviewed && (has_new_shard || losses != db->losses);
    db->losses = losses;
    db->is_reviewed = true;
    if (is_new)
        cake__log(merging->store->log, CAKE_LOG_WARN,
                  "a shard of keyspace %s is silent or lost; client caches are flushed, and the subscribers of "
                  "keyspace events are disconnected",
                  db->sharded->definition.name);
    return is_new;
}

void cake__silence_review(cake__merging_t *merging, uint64_t now_ns)
{
    cake__shard_dbs_t *dbs = &merging->shard_dbs;
    bool has_new_trouble = false, has_silence = false;
    if (now_ns < dbs->review_ns)
        return;
    dbs->review_ns = now_ns + REVIEW_MS * CAKE_NS_PER_MS;
    for (unsigned i = 0; dbs->sharded_dbs >> i != 0; i++) {
        cake__merging_db_t *db = &merging->dbs[i];
        if (db->sharded != NULL && now_ns < dbs->feed_until_ns)
            has_new_trouble |= review_db(merging, db, &has_silence);
        else
            db->is_reviewed = false;
    }
    /* Reads may succeed although the feed fails, and would fill the caches again. */
    if (has_new_trouble || (has_silence && now_ns >= dbs->flush_ns)) {
        dbs->flush_ns = now_ns + CAKE__OUTAGE_MS * CAKE_NS_PER_MS;
        merging->watcher.has_missed_changes = true;
    }
    if (has_new_trouble || dbs->has_uninformed)
        release_clients(merging, has_new_trouble);
}
