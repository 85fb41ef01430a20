#include "store/documents/expiry.h"

#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/documents/release.h"
#include "store/documents/stamps.h"
#include "store/documents/wipe.h"
#include "store/frontend.h"

#define TICK_MS     100u
#define AGAIN_MS    1u    /* after a step that has not done all */
#define STEP        250u  /* documents: the loop has other things to do */
#define LATER_MS    1000u /* without memory */
#define READ_MAX    256u  /* keys under way */
#define PUT_BACK_MS 1000u /* more would end documents that are written afterwards */
#define LEAST       1024u /* places that are kept */

/* ---- values -------------------------------------------------------------------------------------------------------*/

uint64_t cake__value_expires_ms(const cake__value_t *value)
{
    return value->expires ? cake__deadline_ms(value->value.data) : 0;
}

cake_slice_t cake__value_plain(const cake__value_t *value)
{
    if (!value->expires) /* The data of an empty value may be NULL, which allows no arithmetic. */
        return value->value;
    const size_t head = cake__deadline_len(value->value);
    return cake__slice((const uint8_t *)value->value.data + head, value->value.len - head);
}

cake_doc_t *cake__value_doc(const cake_alloc_t *alloc, const cake_record_t *record, const cake__value_t *value)
{
    const cake_dot_t dot = {record->dot.actor, cake__row_seq(record->dot.seq, value->expires)};
    return cake_doc_new(alloc, value->key, value->value, record->hlc, dot);
}

uint64_t cake__expiry_now_ms(const cake_store_t *store)
{
    uint64_t *last = &store->expiry->last_ms, known = __atomic_load_n(last, __ATOMIC_RELAXED);
    uint64_t wall_ms = cake__wall_ms(store->env);
    if (known <= wall_ms + PUT_BACK_MS)
        return cake__max_u64(known, wall_ms);
    __atomic_store_n(last, 0, __ATOMIC_RELAXED); /* the clock was wrong then */
    return wall_ms;
}

bool cake__is_over(const cake_store_t *store, uint64_t expires_ms)
{
    uint64_t *last = &store->expiry->last_ms;
    if (expires_ms == 0 || expires_ms > cake__expiry_now_ms(store))
        return false;
    uint64_t known = __atomic_load_n(last, __ATOMIC_RELAXED);
    while (known < expires_ms &&
           !__atomic_compare_exchange_n(last, &known, expires_ms, true, __ATOMIC_RELAXED, __ATOMIC_RELAXED))
        ;
    return true;
}

void cake__expiry_advance_clock(const cake_store_t *store)
{
    cake_clock_t *clock = cake_node_clock(store->node);
    uint64_t known = __atomic_load_n(&store->expiry->last_ms, __ATOMIC_RELAXED);
    if (known > cake_hlc_unix_ms(cake_clock_last(clock)) && known <= cake__expiry_now_ms(store))
        cake_clock_advance(clock, cake_hlc_from_parts(known, 0));
}

/* ---- the heap -----------------------------------------------------------------------------------------------------*/

static void sift_up(cake__deadline_t *heap, size_t at)
{
    const cake__deadline_t deadline = heap[at];
    for (; at > 0 && deadline.at < heap[(at - 1) / 2].at; at = (at - 1) / 2)
        heap[at] = heap[(at - 1) / 2];
    heap[at] = deadline;
}

static void sift_down(cake__deadline_t *heap, size_t count, size_t at)
{
    const cake__deadline_t deadline = heap[at];
    for (size_t child = 2 * at + 1; child < count; child = 2 * at + 1) {
        child += child + 1 < count && heap[child + 1].at < heap[child].at;
        if (deadline.at <= heap[child].at)
            break;
        heap[at] = heap[child];
        at = child;
    }
    heap[at] = deadline;
}

int cake__expiry_reserve(cake_store_t *store, size_t count)
{
    cake__expiry_t *expiry = store->expiry;
    size_t needed = expiry->count + expiry->reserved + count;
    size_t capacity = cake__max_u64(needed, expiry->capacity + expiry->capacity / 2);
    if (needed > expiry->capacity) {
        cake__deadline_t *deadlines = cake__realloc(store->alloc, expiry->deadlines, capacity * sizeof *deadlines);
        if (deadlines == NULL)
            return CAKE_ENOMEM;
        expiry->deadlines = deadlines;
        expiry->capacity = capacity;
    }
    expiry->reserved += count;
    return 0;
}

void cake__expiry_release(cake_store_t *store, size_t count)
{
    store->expiry->reserved -= count;
}

static void add(cake__expiry_t *expiry, const cake__deadline_t *deadline)
{
    CAKE_ASSERT(expiry->count < expiry->capacity);
    expiry->deadlines[expiry->count] = *deadline;
    sift_up(expiry->deadlines, expiry->count++);
}

static void take_out(cake__expiry_t *expiry, size_t at)
{
    expiry->deadlines[at] = expiry->deadlines[--expiry->count];
    if (at == expiry->count)
        return;
    sift_down(expiry->deadlines, expiry->count, at);
    sift_up(expiry->deadlines, at);
}

/* Those of documents that were written again would stay until they come. For each new one two others are looked at, so
 * that at most about half of all are such. */
static void drop_replaced(cake__expiry_t *expiry)
{
    for (int i = 0; i < 2 && expiry->count > 0; i++) {
        size_t at = expiry->looked_at < expiry->count ? expiry->looked_at : 0;
        const cake__deadline_t *deadline = &expiry->deadlines[at];
        cake_record_t record;
        bool is_needed = cake_orswot_get(deadline->keyspace->set, &deadline->id, &record) && !record.is_tombstone &&
                         record.hlc == deadline->hlc;
        expiry->looked_at = at + is_needed;
        if (!is_needed)
            take_out(expiry, at);
    }
}

/* 0: nothing ends with it. */
static uint64_t deadline_at(const cake__value_t *value)
{
    uint64_t ends_ms = cake__lease_of(value);
    return ends_ms != 0 ? 2 * ends_ms + 1 : 2 * cake__value_expires_ms(value);
}

void cake__expiry_add(cake__held_t *keyspace, const cake_write_t *write)
{
    const cake__value_t value = {.key = write->key, .value = write->value, .expires = true};
    const cake__deadline_t deadline = {deadline_at(&value), write->hlc, keyspace, write->id};
    if (deadline.at != 0)
        add(keyspace->store->expiry, &deadline);
    drop_replaced(keyspace->store->expiry);
}

void cake__expiry_free(cake_store_t *store)
{
    cake__free(store->alloc, store->expiry->deadlines);
}

/* ---- when deadlines come ------------------------------------------------------------------------------------------*/

static void tell(const cake__deadline_t *deadline, cake_slice_t key, cake_hlc_t version)
{
    cake__held_t *keyspace = deadline->keyspace;
    const cake_change_t change = {.keyspace = keyspace->name,
                                  .key = key,
                                  .timestamp = version,
                                  .is_delete = true,
                                  .is_expired = deadline->at != 0};
    const cake__witness_t *witness = keyspace->store->witness;
    if (witness != NULL)
        witness->on_ended(witness->arg, &change);
    if (deadline->at % 2 != 0) /* a lease stays until a wipe takes it */
        return;
    keyspace->store->hooks->on_expired(keyspace, &change);
}

/* The id of a long key does not hold it: it has to be read. */
typedef struct {
    cake_work_t work;
    cake__list_t link; /* The read stays in keyspace->key_reads while it runs, so that no purge erases its row. */
    cake__deadline_t deadline;
    cake_hlc_t version;
    uint64_t sweeps_ended; /* This many sweeps of the keyspace had ended when the read began. */
    uint8_t key[CAKE_KEY_MAX];
    size_t key_len;
} look_t;

static int on_row(void *arg, const cake_row_t *row)
{
    look_t *look = arg;
    look->key_len = row->key.len;
    memcpy(look->key, row->key.data, row->key.len);
    return 0;
}

static void read_key(void *arg)
{
    look_t *look = arg;
    cake_storage_t *storage = look->deadline.keyspace->store->storage;
    (void)storage->ops->fetch(storage, cake__slice_str(look->deadline.keyspace->name), &look->deadline.id, 1, on_row,
                              look);
}

static void on_key(void *arg)
{
    look_t *look = arg;
    cake__held_t *keyspace = look->deadline.keyspace;
    cake_store_t *store = keyspace->store;
    cake_record_t record; /* a later write of the document is told itself, and perhaps was already */
    bool is_replaced = cake_orswot_get(keyspace->set, &look->deadline.id, &record) && record.hlc != look->deadline.hlc;
    bool is_to_tell = !is_replaced && store->state == CAKE__STORE_RUNNING;
    if (is_to_tell && look->key_len > 0)
        tell(&look->deadline, cake__slice(look->key, look->key_len), look->version);
    else if (is_to_tell && look->deadline.at % 2 == 0)
        store->hooks->on_expired(keyspace, NULL);
    cake__list_remove(&look->link);
    store->expiry->keys_read--;
    cake__free(store->alloc, look);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

bool cake__expiry_is_reading_key(cake__held_t *keyspace, const cake_id_t *id)
{
    CAKE_LIST_FOR_EACH(link, &keyspace->key_reads)
    {
        if (memcmp(&CAKE_CONTAINER_OF(link, look_t, link)->deadline.id, id, sizeof *id) == 0)
            return true;
    }
    return false;
}

/* A drop or a sweep skips a document that has already expired, so the read for that expiry has to report the delete. */
bool cake__expiry_is_reading_deleted_key(const cake__held_t *keyspace, uint64_t sweeps)
{
    CAKE_LIST_FOR_EACH(link, &keyspace->key_reads)
    {
        const look_t *look = CAKE_CONTAINER_OF(link, look_t, link);
        if (look->deadline.at == 0 || look->version < keyspace->cleared_below || look->sweeps_ended < sweeps)
            return true;
    }
    return false;
}

static void tell_ended(const cake__deadline_t *deadline, cake_hlc_t version)
{
    cake__held_t *keyspace = deadline->keyspace;
    cake_store_t *store = keyspace->store;
    char room[CAKE_ID_KEY_MAX];
    cake_slice_t key = cake_id_key(&deadline->id, room);
    if (key.len > 0) {
        tell(deadline, key, version);
        return;
    }
    if (!store->hooks->has_watches(keyspace))
        return;
    look_t *look = cake__calloc(store->alloc, 1, sizeof *look);
    if (look == NULL) {
        store->hooks->on_expired(keyspace, NULL);
        return;
    }
    look->deadline = *deadline;
    look->version = version;
    look->sweeps_ended = keyspace->sweeps_ended;
    look->work = (cake_work_t){.run = read_key, .done = on_key, .arg = look};
    cake__list_init(&look->link);
    cake__list_push_back(&keyspace->key_reads, &look->link);
    store->expiry->keys_read++;
    store->lanes->reads_running++;
    cake__store_read(store, cake__slice_str(keyspace->name), &look->work);
}

static void note_loss(cake__held_t *keyspace)
{
    keyspace->losses++; /* a watch that comes back was not told */
    cake__keyspace_buried(keyspace);
    cake__purge_again(keyspace);
}

static void note_ended(const cake__deadline_t *deadline, cake_hlc_t version)
{
    note_loss(deadline->keyspace);
    cake__release_add(deadline);
    tell_ended(deadline, version);
}

static void end_document(const cake__deadline_t *deadline)
{
    cake__held_t *keyspace = deadline->keyspace;
    cake_record_t record;
    if (cake__orswot_expire(keyspace->set, &deadline->id, deadline->hlc) &&
        cake_orswot_get(keyspace->set, &deadline->id, &record))
        note_ended(deadline, cake__version_hlc(&record));
}

static bool end_lease(const cake__deadline_t *deadline)
{
    cake__held_t *keyspace = deadline->keyspace;
    cake_record_t record;
    if (!cake__lease_over(keyspace, &deadline->id, deadline->hlc, deadline->at / 2))
        return false;
    if (keyspace->store->witness != NULL && cake_orswot_get(keyspace->set, &deadline->id, &record) &&
        !record.is_tombstone && record.hlc == deadline->hlc)
        tell_ended(deadline, record.hlc);
    return true;
}

void cake__expiry_cleared(void *keyspace, const cake_record_t *record)
{
    const cake__deadline_t deadline = {0, record->hlc, keyspace, record->id};
    note_ended(&deadline, cake__version_hlc(record));
}

void cake__expiry_wiped(cake__held_t *keyspace, const cake_record_t *record, cake_slice_t key)
{
    const cake__deadline_t deadline = {0, record->hlc, keyspace, record->id};
    note_loss(keyspace);
    tell(&deadline, key, cake__version_hlc(record));
}

bool cake__expiry_has_room(const cake_store_t *store)
{
    return store->expiry->keys_read < READ_MAX;
}

static bool is_first_over(const cake_store_t *store)
{
    return store->expiry->count > 0 && cake__is_over(store, store->expiry->deadlines[0].at / 2);
}

/* A document that has become a tombstone is purged soon, and no session brings it back. An expiry is therefore final
 * only when the clocks of a majority have reached it. Until then, this node only hides the document. */
static bool is_first_final(const cake_store_t *store)
{
    return is_first_over(store) && cake__majority_has_reached(store, store->expiry->deadlines[0].at / 2);
}

bool cake__expiry_lags(const cake_store_t *store, uint64_t lag_ms)
{
    return is_first_final(store) && store->expiry->deadlines[0].at / 2 + lag_ms <= cake__expiry_now_ms(store);
}

/* Applies a bounded number of final expiries. Returns false if more are waiting. */
static bool run(cake_store_t *store)
{
    cake__expiry_t *expiry = store->expiry;
    for (size_t i = 0; is_first_final(store); i++) {
        if (i == STEP || !cake__expiry_has_room(store))
            return false;
        cake__deadline_t deadline = expiry->deadlines[0];
        take_out(expiry, 0);
        if (deadline.at % 2 == 0) {
            end_document(&deadline);
        } else if (!end_lease(&deadline)) {
            deadline.at += 2 * (uint64_t)LATER_MS;
            add(expiry, &deadline); /* in its old place */
        }
    }
    return true;
}

/* Walks through the part of the heap that is over. 0: the record's deadline is not there. */
static uint64_t find_over(const cake__held_t *keyspace, const cake_record_t *record)
{
    const cake_store_t *store = keyspace->store;
    const cake__expiry_t *expiry = store->expiry;
    uint64_t until_ms = cake__expiry_now_ms(store);
    for (size_t at = 0;;) {
        bool has_come = at < expiry->count && expiry->deadlines[at].at / 2 <= until_ms;
        const cake__deadline_t *deadline = &expiry->deadlines[has_come ? at : 0];
        if (has_come && deadline->hlc == record->hlc && deadline->keyspace == keyspace &&
            memcmp(&deadline->id, &record->id, sizeof record->id) == 0)
            return deadline->at;
        at = has_come ? 2 * at + 1 : at;
        while (!has_come && at > 0 && at % 2 == 0)
            at = (at - 1) / 2;
        if (!has_come && at == 0)
            return 0;
        at += !has_come;
    }
}

void cake__expiry_settle(cake_store_t *store)
{
    (void)run(store);
}

bool cake__expiry_hides(const cake__held_t *keyspace, const cake_record_t *record)
{
    uint64_t at = is_first_over(keyspace->store) ? find_over(keyspace, record) : 0;
    return at != 0 && at % 2 == 0;
}

uint64_t cake__expiry_of_lease(const cake__held_t *keyspace, const cake_record_t *lease)
{
    return is_first_over(keyspace->store) ? find_over(keyspace, lease) / 2 : 0;
}

/* Without memory for the smaller copy, the next tick tries again. */
static void give_back(cake_store_t *store)
{
    cake__expiry_t *expiry = store->expiry;
    size_t capacity = cake__max_u64(2 * (expiry->count + expiry->reserved), LEAST);
    if (capacity > expiry->capacity / 2)
        return;
    cake__deadline_t *deadlines = cake__realloc(store->alloc, expiry->deadlines, capacity * sizeof *deadlines);
    if (deadlines == NULL)
        return;
    expiry->deadlines = deadlines;
    expiry->capacity = capacity;
}

static void on_timer(void *arg)
{
    cake_store_t *store = arg;
    bool is_done = run(store);
    if (is_done)
        give_back(store);
    if (store->state != CAKE__STORE_RUNNING)
        return;
    cake__timer_arm_ms(store->env, &store->expiry->timer, is_done ? TICK_MS : AGAIN_MS);
    cake__release_due(store);
}

void cake__expiry_run_soon(cake_store_t *store)
{
    cake__timer_arm_ms(store->env, &store->expiry->timer, AGAIN_MS);
}

void cake__expiry_start(cake_store_t *store)
{
    store->expiry->timer = CAKE_TIMER_INIT(on_timer, store);
    cake__timer_arm_ms(store->env, &store->expiry->timer, TICK_MS);
}

/* ---- after a restart ----------------------------------------------------------------------------------------------*/

static int on_loaded(void *arg, const cake_row_t *row)
{
    cake__held_t *keyspace = arg;
    const cake__value_t value = cake__row_value(row);
    cake_record_t record = cake__row_record(row);
    const cake__deadline_t deadline = {deadline_at(&value), row->hlc, keyspace, row->id};
    /* What a wipe has taken waits for no deadline: the wipe may be dropped, and a repair would keep it. */
    record.is_tombstone = cake__is_wipe(&value) || cake__value_expires_ms(&value) == CAKE__GONE_MS;
    if (deadline.at != 0 && !record.is_tombstone)
        add(keyspace->store->expiry, &deadline);
    int err = cake__wipe_loaded(keyspace, row);
    return err != 0 ? err : cake__orswot_load_record(keyspace->set, &record);
}

int cake__expiry_load(cake__held_t *keyspace, const cake_id_t *ids, size_t count)
{
    cake_storage_t *storage = keyspace->store->storage;
    int err = cake__expiry_reserve(keyspace->store, count);
    if (err != 0)
        return err;
    err = storage->ops->fetch(storage, cake__slice_str(keyspace->name), ids, count, on_loaded, keyspace);
    cake__expiry_release(keyspace->store, count);
    return err;
}
