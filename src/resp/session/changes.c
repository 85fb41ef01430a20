#include "resp/session/changes.h"

#include "resp/session/channels.h"
#include "resp/session/events.h"
#include "resp/session/tracking.h"

/* The first letter of each name is the class of the event. */
static const char *const events[] = {[CAKE__EVENT_EXPIRED] = "xexpired",
                                     [CAKE__EVENT_DELETED] = "gdel",
                                     [CAKE__EVENT_SET] = "$set",
                                     [CAKE__EVENT_PARTS + 2 * CAKE__KEY_STRING] = "$incrby",
                                     [CAKE__EVENT_PARTS + 2 * CAKE__KEY_HASH] = "hhset",
                                     "hhdel",
                                     [CAKE__EVENT_PARTS + 2 * CAKE__KEY_SET] = "ssadd",
                                     "ssrem",
                                     [CAKE__EVENT_PARTS + 2 * CAKE__KEY_SORTED] = "zzadd",
                                     "zzrem",
                                     [CAKE__EVENT_PARTS + 2 * CAKE__KEY_LIST + 1] = NULL};

void cake__changed_encode(const cake__changed_t *changed, cake__buf_t *out)
{
    cake__put_u8(out, (uint8_t)changed->db);
    cake__put_u8(out, (uint8_t)changed->event);
    cake__put_u8(out, (uint8_t)(changed->is_delete | changed->is_rewrite << 1 | changed->is_element << 2 |
                                changed->is_signaled << 3));
    cake__put_varint(out, changed->author_id);
    cake__put_varint(out, changed->number);
    cake__put_string(out, changed->key);
}

bool cake__changed_next(cake__reader_t *changes, cake__changed_t *out)
{
    out->db = cake__get_u8(changes);
    out->event = cake__get_u8(changes);
    unsigned bits = cake__get_u8(changes);
    out->is_delete = (bits & 1) != 0;
    out->is_rewrite = (bits & 2) != 0;
    out->is_element = (bits & 4) != 0;
    out->is_signaled = (bits & 8) != 0;
    out->author_id = cake__get_varint(changes);
    out->number = cake__get_varint(changes);
    out->key = cake__get_string(changes, SIZE_MAX);
    return changes->err == 0;
}

/* ---- Delivery ---------------------------------------------------------------------------------------------------- */

/* Breaks the watches of a key in the databases of the mask. Deleting a missing key changes nothing.
 * `number` is the position of the change among the noted ones, or UINT64_MAX. */
static void touch(cake__topic_t *topic, uint32_t dbs, bool is_delete, uint64_t number)
{
    if (topic == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &topic->interests)
    {
        const cake__interest_t *interest = cake__interest_of_topic(link);
        if ((dbs >> interest->db & 1) != 0)
            interest->session->is_watch_broken |= number >= interest->first_change && (interest->existed || !is_delete);
    }
}

/* The records of a step do not show what its commands have changed. SADD rewrites a member that exists, and SET
 * followed by DEL leaves only a tombstone. WATCH therefore follows the events of the commands, as in Redis. */
void cake__changes_end_step(cake__resp_context_t *context, bool is_written)
{
    cake__reader_t modified = cake__reader(context->changes.modified.data, context->changes.modified.len);
    while (is_written && cake__reader_left(&modified) > 0) {
        const unsigned db = cake__get_u8(&modified);
        touch(cake__topic_find(&context->interests, CAKE__WATCHED, cake__get_string(&modified, SIZE_MAX)), 1u << db,
              false, UINT64_MAX);
    }
    cake__buf_free(&context->changes.modified);
}

void cake__changes_touch_all(cake__resp_context_t *context, uint32_t dbs, bool is_delete)
{
    CAKE_LIST_FOR_EACH(link, &context->interests.topics[CAKE__WATCHED])
    touch(cake__topic_at(link), dbs, is_delete, UINT64_MAX);
    if (!is_delete)
        cake__waiters_doubt_all(&context->waiters, dbs);
    cake__invalidate_all(context);
}

/* Any record other than an element, such as a TTL, may make any number of elements visible. */
static void signal_waiters(cake__resp_context_t *context, const cake__changed_t *changed)
{
    const cake__signal_type_t type = changed->is_element ? CAKE__SIGNAL_ELEMENTS : CAKE__SIGNAL_REPLACED;
    cake__waiters_signal(&context->waiters, &(cake__signal_t){type, changed->db, changed->key, .count = 1});
}

void cake__changes_deliver(cake__resp_context_t *context, cake_slice_t changes)
{
    cake__reader_t reader = cake__reader(changes.data, changes.len);
    cake__changed_t changed, last = {.event = CAKE__EVENT_NONE};
    for (uint64_t number = context->changes.delivered; cake__changed_next(&reader, &changed); number++) {
        const char *event = events[changed.event];
        if (!changed.is_rewrite)
            touch(cake__topic_find(&context->interests, CAKE__WATCHED, changed.key), 1u << changed.db,
                  changed.is_delete, number);
        if (!changed.is_delete && !changed.is_signaled)
            signal_waiters(context, &changed);
        cake__invalidate(context, changed.key,
                         changed.author_id != 0 ? cake__map_get_u64(&context->by_id, changed.author_id) : NULL,
                         changed.number);
        bool is_same = changed.event == last.event && changed.db == last.db && cake__slice_equal(changed.key, last.key);
        if (event != NULL && !is_same && cake__events_are_wanted(context, event[0]))
            cake__events_publish(context, changed.db, event + 1, changed.key);
        last = changed;
    }
    cake__invalidate_prefixes(context, changes);
    cake__messages_flush(context);
}
