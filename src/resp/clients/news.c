#include "resp/clients/news.h"

#include <stdio.h>

#include "resp/clients/tracking.h"
#include "resp/server.h"
#include "store/frontend.h"
#include "types/engine/direct.h"
#include "types/engine/reclaimer.h"

#define CHANGES_MAX  (64u << 20) /* bytes */
#define CHANGES_KEPT (1u << 20)

/* ---- events -------------------------------------------------------------------------------------------------------*/

/* Each has the bit of its place. g: any key, $ l s h z: of that type, x: its time came, n: a new one; K, E: under the
 * key's name, the event's. */
static const char classes[] = "g$lshzxetdnKEm";
#define ALL_CLASSES 0x3ffu /* that A stands for */

static unsigned bit_of(char class)
{
    const char *at = class == '\0' ? NULL : strchr(classes, class);
    return at == NULL ? 0 : 1u << (at - classes);
}

bool cake__events_read(cake_slice_t text, unsigned *events)
{
    *events = 0;
    for (const char *at = text.data; at != (const char *)text.data + text.len; at++) {
        if (*at != 'A' && bit_of(*at) == 0)
            return false;
        *events |= *at == 'A' ? ALL_CLASSES : bit_of(*at);
    }
    return true;
}

void cake__events_text(unsigned events, char out[CAKE__EVENTS_TEXT])
{
    if ((events & ALL_CLASSES) == ALL_CLASSES) {
        *out++ = 'A';
        events &= ~ALL_CLASSES;
    }
    for (const char *at = classes; *at != '\0'; at++)
        if ((events & bit_of(*at)) != 0)
            *out++ = *at;
    *out = '\0';
}

static bool is_told(const cake__resp_server_t *server, char class)
{
    return server->events != 0 && (server->events & bit_of(class)) != 0 &&
           (server->txn.direct != NULL || cake__has_subscribers(server));
}

static void notify(cake__resp_server_t *server, unsigned db, const char *event, cake_slice_t key)
{
    char name[64];
    cake__message_t message = {.kind = CAKE__CHANNEL, .is_event = true, .db = db, .key = key};
    if ((server->events & bit_of('K')) != 0) {
        cake__buf_t channel = {.alloc = server->alloc};
        cake__put_text(&channel, "__keyspace@%u__:", db);
        cake__put_bytes(&channel, key.data, key.len);
        message.channel = cake__buf_slice(&channel);
        message.text = cake__slice_str(event);
        if (channel.err == 0)
            cake__message_add(server, &message);
        else if (server->txn.direct != NULL)
            cake__txn_fail(&server->txn, channel.err);
        cake__buf_free(&channel);
    }
    if ((server->events & bit_of('E')) != 0) {
        message.channel = cake__slice(name, (size_t)snprintf(name, sizeof name, "__keyevent@%u__:%s", db, event));
        message.text = key;
        cake__message_add(server, &message);
    }
}

bool cake__is_notified(const cake__resp_call_t *call, char class)
{
    return is_told(cake__client_of(call)->server, class);
}

void cake__notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    const unsigned db = call->txn->direct != NULL ? call->txn->direct->db : cake__client_of(call)->db;
    if (class != 'n' && class != 'm' && call->txn->copy == NULL &&
        cake__topic_find(&server->interests, CAKE__WATCHED, key) != NULL) {
        cake__put_u8(&server->news.modified, (uint8_t)db);
        cake__put_string(&server->news.modified, key);
        cake__txn_fail(call->txn, server->news.modified.err);
    }
    if (cake__is_notified(call, class))
        notify(server, db, event, key);
}

/* ---- noting -------------------------------------------------------------------------------------------------------*/

/* What no command of this node has told. The first letter is the class. */
enum { NO_EVENT, EXPIRED, DELETED, SET, PARTS };
static const char *const events[] = {[EXPIRED] = "xexpired",
                                     [DELETED] = "gdel",
                                     [SET] = "$set",
                                     [PARTS + 2 * CAKE__KEY_STRING] = "$incrby",
                                     [PARTS + 2 * CAKE__KEY_HASH] = "hhset",
                                     "hhdel",
                                     [PARTS + 2 * CAKE__KEY_SET] = "ssadd",
                                     "ssrem",
                                     [PARTS + 2 * CAKE__KEY_SORTED] = "zzadd",
                                     "zzrem",
                                     [PARTS + 2 * CAKE__KEY_LIST + 1] = NULL};

static unsigned event_of(const cake__resp_db_t *db, const cake_change_t *change, const cake__owner_t *owner)
{
    if (change->is_expired && owner->role == CAKE__ROLE_LEASE) /* The TTL of a deleted key may run out too. */
        return cake__reclaimer_is_emptied(db->keys.reclaimer, owner) ? NO_EVENT : EXPIRED;
    if (change->is_expired)
        return owner->role == CAKE__ROLE_DOCUMENT ? EXPIRED : NO_EVENT;
    if (change->is_local || db->server->news.is_sweeping || change->expires_ms == CAKE__GONE_MS)
        return NO_EVENT;
    if (owner->role == CAKE__ROLE_DOCUMENT)
        return change->is_delete ? DELETED : SET;
    return owner->role == CAKE__ROLE_PART ? PARTS + 2u * owner->kind + change->is_delete : NO_EVENT;
}

/* A step that reads may be adding interests just now. */
static bool may_matter(const cake__resp_server_t *server)
{
    const size_t *counts = server->interests.counts;
    return server->step.is_reading || (server->events != 0 && cake__has_subscribers(server)) ||
           counts[CAKE__WATCHED] + counts[CAKE__AWAITED] + counts[CAKE__TRACKER] + counts[CAKE__CACHED] > 0;
}

static void note(cake__resp_db_t *db, const cake_change_t *change)
{
    cake__resp_server_t *server = db->server;
    const cake__step_t *step = &server->step;
    cake__buf_t *changes = &server->news.changes;
    cake__owner_t owner;
    if (!change->is_expired) /* The time stands still for a command, so an expiry is not a conflict. */
        cake__isolation_note_change(server, (unsigned)(db - server->dbs), change->key);
    if (!may_matter(server) || !cake__owner_of(change->key, &owner))
        return;
    bool is_authors = change->is_local && step->is_writing && step->writers == 1 && step->db == db &&
                      step->writer->tracking.skips_own && cake__map_get(&server->txn.by_key, change->key) != NULL;
    const bool is_rewrite =
        (owner.role == CAKE__ROLE_PART || (owner.role == CAKE__ROLE_DOCUMENT && !change->is_delete)) &&
        change->is_local && step->is_writing && step->db == db && cake__txn_writes(&server->txn, change);
    cake__put_u8(changes, (uint8_t)(db - server->dbs));
    cake__put_u8(changes, (uint8_t)(server->events == 0 ? NO_EVENT : event_of(db, change, &owner)));
    cake__put_u8(changes,
                 (uint8_t)((change->is_delete || change->expires_ms == CAKE__GONE_MS || owner.role == CAKE__ROLE_WIPE) |
                           is_authors << 1 | is_rewrite << 2));
    cake__put_string(changes, owner.key);
    server->news.noted++;
    cake__step_want(server);
}

/* The change counts as a rewrite, because the leader checks the watched keys. */
void cake__changed_encode(unsigned db, cake_slice_t key, uint64_t author_id, cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)db);
    cake__put_u8(out, NO_EVENT);
    cake__put_u8(out, 1u << 2 | 1u << 3);
    cake__put_varint(out, author_id);
    cake__put_string(out, key);
}

/* The lookup is skipped if no key has parts, because then a document cannot conflict with anything. */
static bool is_from_own_step(const cake__resp_db_t *db, const cake_change_t *change)
{
    const cake__txn_t *txn = &db->server->txn;
    return change->is_local && db->server->step.is_writing && txn->db == &db->keys &&
           ((!db->server->step.is_reading && db->keys.directory.keys.count == 0 &&
             !cake__may_be_collected(change->key)) ||
            cake__map_get(&txn->by_key, change->key) != NULL);
}

/* A wipe was told itself, and so was a drop by this node. Of those by others there is no word but by documents. */
void cake__news_note(void *arg, const cake_change_t *change)
{
    cake__resp_db_t *db = arg;
    cake__resp_server_t *server = db->server;
    cake__db_changed(&db->keys, change,
                     (server->step.is_reading ? CAKE__CHANGED_DURING_READ : 0u) |
                         (is_from_own_step(db, change) ? CAKE__CHANGED_BY_OWNER : 0u));
    bool is_dropped = change->timestamp < cake__cleared_below(server->store, db->keys.name);
    if (is_dropped ? change->timestamp >= db->flushed_below : !server->news.is_sweeping)
        note(db, change);
    server->news.is_sweeping = false;
}

void cake__news_note_ended(void *arg, const cake_change_t *change)
{
    cake__resp_server_t *server = arg;
    cake__owner_t owner;
    for (cake__resp_db_t *db = server->dbs; db < server->dbs + CAKE_REDIS_DBS_MAX; db++) {
        if (!db->is_there || strcmp(db->keys.keyspace, change->keyspace) != 0)
            continue;
        server->news.is_sweeping = !change->is_expired;
        if (!change->is_expired || !cake__owner_of(change->key, &owner))
            continue;
        server->news.expired_keys += event_of(db, change, &owner) == EXPIRED;
        if (owner.role == CAKE__ROLE_LEASE)
            note(db, change);
    }
}

bool cake__changed_next(cake__reader_t *changes, cake__changed_t *out)
{
    out->db = cake__get_u8(changes);
    out->event = cake__get_u8(changes);
    unsigned bits = cake__get_u8(changes);
    out->is_delete = (bits & 1) != 0;
    out->is_authors = (bits & 2) != 0;
    out->is_rewrite = (bits & 4) != 0;
    out->author_id = (bits & 8) != 0 ? cake__get_varint(changes) : 0;
    out->key = cake__get_string(changes, SIZE_MAX);
    return changes->err == 0;
}

void cake__news_init(cake__news_t *news, const cake_alloc_t *alloc)
{
    cake__buf_init(&news->changes, alloc);
    cake__buf_init(&news->modified, alloc);
    news->changes.max = CHANGES_MAX;
}

/* ---- telling ------------------------------------------------------------------------------------------------------*/

/* Of a key that is watched or waited for. dbs: a bit for each. To delete what was not there changes nothing.
 * `number` is the position of the change among the noted ones, or UINT64_MAX. */
static void touch(cake__topic_t *topic, uint32_t dbs, bool is_delete, uint64_t number)
{
    if (topic == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    {
        const cake__interest_t *interest = cake__interest_of_topic(link);
        if ((dbs >> interest->db & 1) == 0)
            continue;
        if (topic->kind == CAKE__WATCHED)
            interest->client->has_changed |= number >= interest->first_change && (interest->was_there || !is_delete);
        else if (!is_delete)
            cake__client_wake(interest->client);
    }
}

/* The records of a step do not show what its commands have changed. SADD rewrites a member that exists, and SET
 * followed by DEL leaves only a tombstone. WATCH therefore follows the events of the commands, as in Redis. */
void cake__news_end_step(cake__resp_server_t *server, bool is_written)
{
    cake__reader_t modified = cake__reader(server->news.modified.data, server->news.modified.len);
    while (is_written && cake__reader_left(&modified) > 0) {
        const unsigned db = cake__get_u8(&modified);
        touch(cake__topic_find(&server->interests, CAKE__WATCHED, cake__get_string(&modified, SIZE_MAX)), 1u << db,
              false, UINT64_MAX);
    }
    cake__buf_free(&server->news.modified);
}

void cake__news_touch_all(cake__resp_server_t *server, uint32_t dbs, bool is_delete)
{
    for (cake__interest_kind_t kind = CAKE__WATCHED; kind <= CAKE__AWAITED; kind++) {
        CAKE_LIST_FOR_EACH(link, &server->interests.topics[kind])
        touch(cake__topic_at(link), dbs, is_delete, UINT64_MAX);
    }
    cake__invalidate_all(server);
}

void cake__news_tell_changes(cake__resp_server_t *server, cake_slice_t changes)
{
    cake__reader_t reader = cake__reader(changes.data, changes.len);
    cake__changed_t changed, last = {.event = NO_EVENT};
    for (uint64_t number = server->news.told; cake__changed_next(&reader, &changed); number++) {
        const char *event = events[changed.event];
        for (cake__interest_kind_t kind = changed.is_rewrite ? CAKE__AWAITED : CAKE__WATCHED; kind <= CAKE__AWAITED;
             kind++)
            touch(cake__topic_find(&server->interests, kind, changed.key), 1u << changed.db, changed.is_delete, number);
        cake__invalidate(server, changed.key,
                         changed.is_authors       ? server->step.writer
                         : changed.author_id != 0 ? cake__map_get_u64(&server->by_id, changed.author_id)
                                                  : NULL);
        bool is_same = changed.event == last.event && changed.db == last.db && cake__slice_equal(changed.key, last.key);
        if (event != NULL && !is_same && is_told(server, event[0]))
            notify(server, changed.db, event + 1, changed.key);
        last = changed;
    }
    cake__invalidate_prefixes(server, changes);
    cake__messages_send(server);
}

void cake__news_tell(cake__resp_server_t *server)
{
    cake__news_t *news = &server->news;
    for (unsigned i = 0; news->dropped >> i != 0; i++) {
        if ((news->dropped >> i & 1) != 0)
            server->dbs[i].flushed_below = cake__cleared_below(server->store, server->dbs[i].keys.name);
    }
    if (news->dropped != 0)
        cake__news_touch_all(server, news->dropped, true);
    if (news->changes.err != 0)
        cake__news_touch_all(server, UINT32_MAX, false);
    if (news->changes.len > 0)
        cake__news_tell_changes(server, cake__buf_slice(&news->changes));
    if (news->has_receipts)
        cake__waits_check(server);
    cake__tracking_trim(server);
    if (news->changes.capacity > CHANGES_KEPT) {
        cake__buf_free(&news->changes);
        cake__news_init(news, server->alloc);
    }
    cake__buf_clear(&news->changes);
    news->told = news->noted;
    news->dropped = 0;
    news->has_receipts = false;
}
