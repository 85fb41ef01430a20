#include "store/documents/lease.h"

#include "hlc/classes.h"
#include "store/documents/agent.h"
#include "store/documents/expiry.h"
#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/settled.h"
#include "store/documents/stamps.h"
#include "store/frontend.h"

#define MARK_1      "datacake lease 1"
#define MARK_2      "datacake lease 2"
#define MARK_COPY   "datacake lease c"
#define ENDS_AT     16u /* These are the offsets of the members of a stored lease. */
#define UNTIL_AT    24u
#define FLOOR_AT    32u
#define ANCHOR_AT   40u
#define BASELINE_AT 56u

#define TICK_MS     1000u
#define AGAIN_MS    1u
#define LOOKS       4096u  /* leases in one turn of the event loop */
#define RUNNING_MAX 64u    /* wipes under way */
#define OTHERS_MS   20000u /* after which other nodes than the writer do it: */
#define APART_MS    1000u  /* each so much later */
#define SCANNED_MAX 10000u /* documents of a collection that has copies: with more, all stay */

/* ---- the document -------------------------------------------------------------------------------------------------*/

void cake__lease_key(const cake__wipe_key_t *wipe, cake__wipe_key_t *out)
{
    *out = *wipe;
    out->data[1] = CAKE__LEASE_KIND;
}

static void put_number(cake__buf_t *out, uint64_t number)
{
    uint8_t bytes[sizeof number];
    cake__store_be(bytes, number, sizeof bytes);
    cake__put_bytes(out, bytes, sizeof bytes);
}

void cake__lease_encode(const cake__lease_t *lease, cake__buf_t *out)
{
    cake__put_bytes(out, !lease->is_format_2 ? MARK_1 : lease->is_copy ? MARK_COPY : MARK_2, ENDS_AT);
    put_number(out, lease->ends_ms);
    if (!lease->is_format_2)
        return;
    put_number(out, lease->until);
    put_number(out, lease->floor);
    put_number(out, lease->anchor.actor);
    put_number(out, lease->anchor.seq);
    cake__put_bytes(out, lease->baseline.data, lease->baseline.len);
}

bool cake__is_lease(cake_slice_t key, cake_slice_t value)
{
    return cake__names_collection(key, CAKE__LEASE_KIND) &&
           (value.len == UNTIL_AT ? memcmp(value.data, MARK_1, ENDS_AT) == 0
                                  : value.len >= BASELINE_AT && (memcmp(value.data, MARK_2, ENDS_AT) == 0 ||
                                                                 memcmp(value.data, MARK_COPY, ENDS_AT) == 0));
}

bool cake__lease_decode(cake_slice_t key, cake_slice_t value, cake__lease_t *out)
{
    const uint8_t *bytes = value.data;
    *out = (cake__lease_t){0};
    if (!cake__is_lease(key, value))
        return false;
    out->ends_ms = cake__min_u64(cake__load_be(bytes + ENDS_AT, sizeof(uint64_t)), UINT64_MAX / 4);
    out->until = cake_hlc_from_parts(out->ends_ms, 0);
    out->is_format_2 = value.len >= BASELINE_AT;
    if (out->is_format_2) {
        out->is_copy = memcmp(bytes, MARK_COPY, ENDS_AT) == 0;
        out->until = cake__max_u64(out->until, cake__load_be(bytes + UNTIL_AT, sizeof(uint64_t)));
        out->floor = cake__load_be(bytes + FLOOR_AT, sizeof(uint64_t));
        out->anchor.actor = cake__load_be(bytes + ANCHOR_AT, sizeof(uint64_t));
        out->anchor.seq = cake__load_be(bytes + ANCHOR_AT + sizeof(uint64_t), sizeof(uint64_t));
        out->baseline = cake__slice(bytes + BASELINE_AT, value.len - BASELINE_AT);
    }
    return true;
}

uint64_t cake__lease_at(cake_slice_t key, cake_slice_t value)
{
    cake__lease_t lease;
    return cake__lease_decode(key, value, &lease) ? lease.ends_ms : 0;
}

uint64_t cake__lease_of(const cake__value_t *document)
{
    return document->expires ? cake__lease_at(document->key, cake__value_plain(document)) : 0;
}

bool cake__needs_format_2(const cake__value_t *document)
{
    cake__lease_t lease;
    if (cake__is_wipe(document))
        return cake__wipe_is_format_2(cake__value_plain(document));
    return document->expires && cake__lease_decode(document->key, cake__value_plain(document), &lease) &&
           lease.is_format_2;
}

/* Format 1 has only one time, so a timestamp that is ahead postpones the expiry. */
void cake__lease_cover(const cake__value_t *document, cake_hlc_t stamp)
{
    const cake_slice_t value = cake__value_plain(document);
    uint8_t *bytes = (uint8_t *)(uintptr_t)value.data;
    cake__lease_t lease;
    if (!cake__lease_decode(document->key, value, &lease) || lease.ends_ms == 0)
        return;
    if (!lease.is_format_2 && lease.until <= stamp)
        cake__store_be(bytes + ENDS_AT, cake_hlc_unix_ms(stamp) + 1, sizeof(uint64_t));
    else if (lease.is_format_2 && cake__load_be(bytes + UNTIL_AT, sizeof(uint64_t)) == 0)
        cake__store_be(bytes + UNTIL_AT, stamp + 1, sizeof(uint64_t));
}

/* ---- its end ------------------------------------------------------------------------------------------------------*/

typedef struct {
    const cake__held_t *keyspace;
    cake_id_t id;
} place_t;

typedef struct {
    cake__list_t link; /* in leases->over, unless it is being wiped */
    place_t place;     /* its key in leases->by_id */
    cake__held_t *keyspace;
    cake_hlc_t hlc;
    cake_hlc_t wiped;                /* the one that the wipe under way is for */
    uint64_t wiped_ms, wiped_copies; /* and what was known of that: for the thread that reads */
    uint64_t ends_ms, writer;
    uint64_t over_ns; /* CAKE_NEVER: most replicas are not known to have that time of day yet */
    uint64_t copies;  /* a sum over the ids of what this node wrote, and a repair wrote anew after the end. 0: none */
    bool has_others;  /* than these, that are older than the end */
    cake_hlc_t read_until; /* The reading thread sets this member and the next one from the lease's value. */
    bool is_agents_task;   /* The lease belongs to a counter and has format 2. */
    uint64_t delegated_ns; /* The lease was first left to an agent at this time. */
    uint64_t resume_ns;    /* The lease is not looked at before this time. */
    cake_work_t work;
    cake__wipe_key_t *wipe; /* This is NULL while the lease only waits, and empty if its row has not been found. */
} ending_t;

static void look_after(cake_store_t *store)
{
    cake__leases_t *leases = store->leases;
    if (cake__list_is_empty(&leases->over) || store->state != CAKE__STORE_RUNNING)
        return;
    if (leases->is_full && leases->timer.is_armed)
        store->env->ops->timer_cancel(store->env, &leases->timer);
    if (!leases->timer.is_armed)
        cake__timer_arm_ms(store->env, &leases->timer, leases->is_full ? 0 : TICK_MS);
}

static cake_slice_t place_of(const ending_t *ending)
{
    return cake__slice(&ending->place, sizeof ending->place);
}

static void forget(ending_t *ending)
{
    cake_store_t *store = ending->keyspace->store;
    cake__list_remove(&ending->link);
    cake__map_remove(&store->leases->by_id, place_of(ending));
    cake__free(store->alloc, ending->wipe);
    cake__free(store->alloc, ending);
}

/* Many leases can be waiting, so each gets space for its key only when necessary. Returns false without memory. */
static bool reserve_key(ending_t *ending)
{
    if (ending->wipe == NULL)
        ending->wipe = cake__calloc(ending->keyspace->store->alloc, 1, sizeof *ending->wipe);
    return ending->wipe != NULL;
}

/* Of this version of the lease. NULL: no memory. */
static ending_t *ending_of(cake__held_t *keyspace, const cake_record_t *lease, uint64_t ends_ms)
{
    cake_store_t *store = keyspace->store;
    const place_t place = {keyspace, lease->id};
    ending_t *ending = cake__map_get(&store->leases->by_id, cake__slice(&place, sizeof place));
    if (ending == NULL) {
        ending = cake__calloc(store->alloc, 1, sizeof *ending);
        if (ending == NULL)
            return NULL;
        ending->keyspace = keyspace;
        ending->place = place;
        cake__list_init(&ending->link);
        if (cake__map_put(&store->leases->by_id, place_of(ending), ending) != 0) {
            cake__free(store->alloc, ending);
            return NULL;
        }
        cake__list_push_back(&store->leases->over, &ending->link);
    }
    if (ending->hlc != lease->hlc) {
        ending->copies = ending->delegated_ns = ending->resume_ns = 0;
        ending->over_ns = CAKE_NEVER;
    }
    ending->hlc = lease->hlc;
    ending->ends_ms = ends_ms;
    ending->writer = lease->dot.actor;
    look_after(store);
    return ending;
}

bool cake__lease_over(cake__held_t *keyspace, const cake_id_t *id, cake_hlc_t hlc, uint64_t ends_ms)
{
    cake_record_t record;
    if (!cake_orswot_get(keyspace->set, id, &record) || record.is_tombstone || record.hlc != hlc)
        return true;
    ending_t *ending = ending_of(keyspace, &record, ends_ms);
    if (ending != NULL)
        ending->over_ns = cake__now_ns(keyspace->store->env);
    return ending != NULL;
}

/* When the collection of this document has ended, and by which lease. 0: it has not. */
static uint64_t ended_ms(const cake__held_t *keyspace, cake_slice_t key, cake_record_t *by)
{
    cake__wipe_key_t wipe, lease_key;
    cake_record_t lease;
    place_t place = {.keyspace = keyspace};
    if (!keyspace->has_deadlines || !cake__wipe_key(key, &wipe))
        return 0;
    cake__lease_key(&wipe, &lease_key);
    if (cake__key_id(cake__slice(lease_key.data, lease_key.len), &place.id) != 0 ||
        !cake_orswot_get(keyspace->set, &place.id, &lease) || lease.is_tombstone)
        return 0;
    *by = lease;
    const ending_t *ending = cake__map_get(&keyspace->store->leases->by_id, cake__slice(&place, sizeof place));
    return ending != NULL && ending->hlc == lease.hlc ? ending->ends_ms : cake__expiry_of_lease(keyspace, &lease);
}

bool cake__lease_hides(const cake__held_t *keyspace, cake_slice_t key, const cake_record_t *record)
{
    cake_record_t lease;
    return cake_hlc_unix_ms(cake__version_hlc(record)) < ended_ms(keyspace, key, &lease);
}

static bool has_wipe_of(cake_slice_t lease, const cake__value_t *values, size_t count)
{
    cake__wipe_key_t wipe;
    bool has = false;
    (void)cake__wipe_key(lease, &wipe);
    for (size_t i = 0; i < count && !has; i++)
        has = cake__slice_equal(values[i].key, cake__slice(wipe.data, wipe.len));
    return has;
}

/* Whether its writer may have had the wipe: one of its own is missing here, or there was time for that of another. One
 * whose clock is just a little behind has only put the end off. */
static bool may_follow_wipe(const cake__set_change_t *change, const cake_record_t *first, uint64_t ends_ms)
{
    bool has_gap = cake__context_base(cake__change_context(change), first->dot.actor) + 1 < first->dot.seq;
    return cake_hlc_unix_ms(first->hlc) >= ends_ms + (has_gap ? 0 : TICK_MS);
}

bool cake__lease_overtakes_wipe(const cake__held_t *keyspace, const cake__set_change_t *change,
                                const cake_record_t *records, const cake__value_t *values, size_t count)
{
    for (size_t i = 0; keyspace->has_deadlines && i < count; i++) {
        const cake_slice_t key = values[i].key;
        cake_record_t held;
        bool lacks_floor = cake__names_collection(key, CAKE__LEASE_KIND) && !cake__needs_format_2(&values[i]);
        uint64_t ends_ms = lacks_floor ? ended_ms(keyspace, key, &held) : 0;
        if (ends_ms != 0 && may_follow_wipe(change, &records[0], ends_ms) && cake__beats(&records[i], &held) &&
            !cake__wipe_takes(keyspace, change, key, &held) && !has_wipe_of(key, values, count))
            return true;
    }
    return false;
}

/* ---- a lease that a repair removes --------------------------------------------------------------------------------
 * What goes wrong here, be it an allocation, a batch that comes twice or a restart, leaves the sums different: then
 * all stays. */

static uint64_t summand(const cake_id_t *id)
{
    return cake__hash_bytes(id->bytes, sizeof id->bytes);
}

/* It is older than the end, and its stamp is not. */
static bool has_outlived(const cake__value_t *document, const cake_record_t *record, uint64_t ends_ms)
{
    return cake_hlc_unix_ms(cake__wipe_age(document, record)) < ends_ms &&
           cake_hlc_unix_ms(cake__version_hlc(record)) >= ends_ms;
}

void cake__lease_note_copy(cake__held_t *keyspace, const cake__staged_t *staged)
{
    const cake__value_t *copy = staged->tag;
    cake_record_t held, lease;
    if (staged->is_new || !cake_orswot_get(keyspace->set, &staged->record.id, &held) || held.is_tombstone ||
        (held.dot.actor - keyspace->actor) % CAKE__STAMP_CLASSES != 0 ||
        cake__wipe_age(copy, &staged->record) > cake__version_hlc(&held))
        return;
    uint64_t ends_ms = ended_ms(keyspace, copy->key, &lease);
    if (cake_hlc_unix_ms(cake__version_hlc(&held)) >= ends_ms || !has_outlived(copy, &staged->record, ends_ms))
        return;
    ending_t *ending = ending_of(keyspace, &lease, ends_ms);
    if (ending == NULL || !cake__list_is_linked(&ending->link) || !reserve_key(ending))
        return;
    ending->copies += summand(&held.id);
    (void)cake__wipe_key(copy->key, ending->wipe);
}

static bool is_removed_with_copies(const ending_t *ending)
{
    cake_record_t record;
    return ending->copies != 0 && !cake_orswot_get(ending->keyspace->set, &ending->place.id, &record);
}

typedef struct {
    const ending_t *ending;
    uint64_t older; /* as ending->copies, over all that is older than the end */
    size_t count;
} summing_t;

static int on_summed(void *arg, const cake_row_t *row)
{
    summing_t *summing = arg;
    const cake__value_t value = cake__row_value(row);
    const cake_record_t record = cake__row_record(row);
    cake_id_t id;
    if (cake__scanned_row_id(row, &id) != 0)
        return CAKE_EINTERNAL;
    if (cake_hlc_unix_ms(cake__wipe_age(&value, &record)) < summing->ending->wiped_ms &&
        cake__value_expires_ms(&value) != CAKE__GONE_MS)
        summing->older += summand(&id);
    return ++summing->count < SCANNED_MAX ? 0 : CAKE_ETOOBIG;
}

/* On the thread that reads. No wipe follows if anything is older than the end but for the copies. */
static void look_for_others(void *arg)
{
    ending_t *ending = arg;
    cake_storage_t *storage = ending->keyspace->store->storage;
    cake__wipe_key_t prefix = *ending->wipe;
    summing_t summing = {ending};
    prefix.data[1] = prefix.data[0];
    const cake_scan_t range = {.prefix = cake__slice(prefix.data + 1, prefix.len - 1)};
    int err = storage->ops->scan(storage, cake__slice_str(ending->keyspace->name), &range, on_summed, &summing);
    ending->has_others = err != 0 || summing.older != ending->wiped_copies;
}

/* ---- its wipe -----------------------------------------------------------------------------------------------------*/

static bool is_current(const ending_t *ending)
{
    cake_record_t record;
    return cake_orswot_get(ending->keyspace->set, &ending->place.id, &record) && !record.is_tombstone &&
           record.hlc == ending->hlc;
}

/* The nodes take turns, beginning with the writer. */
static uint64_t due_ms(const ending_t *ending)
{
    uint64_t own = cake_node_id(ending->keyspace->store->node);
    uint64_t turn = (own - ending->writer) % CAKE__STAMP_CLASSES;
    return ending->ends_ms + (turn == 0 ? 0 : OTHERS_MS + turn * APART_MS);
}

/* A replica whose clock is slow keeps writing to the key until its own clock reaches the expiry time, and those writes
 * have to expire too. A node that is alone does not know which other nodes may extend the TTL (join.c). */
static bool is_settled(const ending_t *ending)
{
    const cake_store_t *store = ending->keyspace->store;
    if (store->is_alone || ending->over_ns == CAKE_NEVER)
        return false;
    const uint64_t over_everywhere_ns = ending->over_ns + cake__slowest_clock_lag_ms(store) * CAKE_NS_PER_MS;
    return cake__now_ns(store->env) >= cake__max_u64(ending->resume_ns, over_everywhere_ns) &&
           cake__settled_since(ending->keyspace, over_everywhere_ns);
}

/* So that nothing is missing here which tells that the end was taken away. */
static bool is_repaired(const ending_t *ending)
{
    return ending->keyspace->pull == NULL && cake__majority_has_reached(ending->keyspace->store, ending->ends_ms);
}

static void end(ending_t *ending, bool is_done)
{
    cake_store_t *store = ending->keyspace->store;
    store->leases->running--;
    store->leases->is_full &= is_done; /* what is refused would be so again at once */
    if (is_done && ending->hlc == ending->wiped)
        forget(ending);
    else
        cake__list_push_back(&store->leases->over, &ending->link);
    look_after(store);
}

static void on_wiped(const cake_result_t *result, void *arg)
{
    end(arg, result->err == 0 || result->err == CAKE_ECONSISTENCY);
}

static int on_row(void *arg, const cake_row_t *row)
{
    ending_t *ending = arg;
    const uint8_t *key = row->key.data;
    const cake__value_t value = cake__row_value(row);
    cake__lease_t lease;
    if (!value.expires || !cake__lease_decode(value.key, cake__value_plain(&value), &lease))
        return 0;
    ending->read_until = lease.until;
    ending->is_agents_task = lease.is_format_2 && key[2] == CAKE__SHARE_KIND;
    memcpy(ending->wipe->data, key, row->key.len);
    ending->wipe->data[1] = CAKE__WIPE_KIND;
    ending->wipe->len = row->key.len;
    return 0;
}

static void read_key(void *arg)
{
    ending_t *ending = arg;
    cake_storage_t *storage = ending->keyspace->store->storage;
    (void)storage->ops->fetch(storage, cake__slice_str(ending->keyspace->name), &ending->place.id, 1, on_row, ending);
}

/* Only the data types know which increments survive the expiry of a counter. A node without an agent for the keyspace
 * gives the other nodes time to do the work, and then deletes the whole counter. */
static bool delegate(ending_t *ending)
{
    cake_store_t *store = ending->keyspace->store;
    cake__agent_t *agent = cake__agent_find(store, ending->keyspace->name);
    uint64_t now_ns = cake__now_ns(store->env);
    if (ending->delegated_ns == 0)
        ending->delegated_ns = now_ns;
    if (agent == NULL && now_ns - ending->delegated_ns >= OTHERS_MS * CAKE_NS_PER_MS)
        return false;
    if (agent != NULL)
        agent->on_expired(agent, cake__slice(ending->wipe->data, ending->wipe->len), ending->read_until);
    ending->resume_ns = now_ns + TICK_MS * CAKE_NS_PER_MS;
    store->leases->running--;
    cake__list_push_back(&store->leases->over, &ending->link);
    look_after(store);
    return true;
}

static void on_key(void *arg)
{
    ending_t *ending = arg;
    cake_store_t *store = ending->keyspace->store;
    store->lanes->reads_running--;
    bool is_running = store->state == CAKE__STORE_RUNNING;
    bool is_same = ending->hlc == ending->wiped; /* a later lease that has run out meanwhile is not settled yet */
    int err = is_running && is_same && ending->wipe->len > 0 && !ending->has_others ? 0 : CAKE_ENOTFOUND;
    if (err == 0 && !(ending->is_agents_task && delegate(ending)))
        err = store->hooks->delete_collection(store, ending->keyspace->name, ending->wipe, ending->read_until, on_wiped,
                                              ending);
    if (err != 0)
        end(ending, ending->has_others);
    cake__store_check_stopped(store);
}

static void begin(ending_t *ending, void (*read)(void *ending))
{
    cake_store_t *store = ending->keyspace->store;
    cake__list_remove(&ending->link);
    ending->wiped = ending->hlc;
    ending->wiped_ms = ending->ends_ms;
    ending->wiped_copies = ending->copies;
    ending->has_others = ending->is_agents_task = false;
    ending->read_until = cake_hlc_from_parts(ending->ends_ms, 0);
    store->leases->running++;
    store->lanes->reads_running++;
    ending->work = (cake_work_t){.run = read, .done = on_key, .arg = ending};
    cake__store_read(store, cake__slice_str(ending->keyspace->name), &ending->work);
}

static void on_timer(void *arg)
{
    cake_store_t *store = arg;
    uint64_t now_ms = cake__wall_ms(store->env);
    uint32_t looks = 0, waiting = 0;
    cake__list_t later;
    cake__list_init(&later);
    while (!cake__list_is_empty(&store->leases->over) && looks++ < LOOKS && store->leases->running < RUNNING_MAX) {
        ending_t *ending = CAKE_CONTAINER_OF(store->leases->over.next, ending_t, link);
        bool is_removed = is_removed_with_copies(ending);
        if (!is_current(ending) && !is_removed) {
            forget(ending);
        } else if ((is_removed ? is_repaired(ending) : now_ms >= due_ms(ending) && is_settled(ending)) &&
                   reserve_key(ending)) {
            begin(ending, is_removed ? look_for_others : read_key);
        } else {
            cake__list_remove(&ending->link);
            cake__list_push_back(&later, &ending->link);
            waiting++;
        }
    }
    store->leases->is_full = store->leases->running == RUNNING_MAX; /* the next one that ends has others begin */
    cake__list_splice(&store->leases->over, &later);
    /* The checks continue immediately while they clear enough entries, so the list keeps up with any rate of expiry. */
    if (looks > LOOKS && waiting < LOOKS / 4 * 3 && store->state == CAKE__STORE_RUNNING)
        cake__timer_arm_ms(store->env, &store->leases->timer, AGAIN_MS);
    else if (!store->leases->is_full)
        look_after(store);
}

void cake__leases_forget_copies(const cake__held_t *keyspace)
{
    CAKE_LIST_FOR_EACH(link, &keyspace->store->leases->over)
    {
        ending_t *ending = CAKE_CONTAINER_OF(link, ending_t, link);
        ending->copies = ending->keyspace == keyspace ? 0 : ending->copies;
    }
}

void cake__leases_start(cake_store_t *store)
{
    store->leases->timer = CAKE_TIMER_INIT(on_timer, store);
    look_after(store);
}

void cake__leases_free(cake_store_t *store)
{
    while (!cake__list_is_empty(&store->leases->over))
        forget(CAKE_CONTAINER_OF(store->leases->over.next, ending_t, link));
    cake__map_free(&store->leases->by_id);
}
