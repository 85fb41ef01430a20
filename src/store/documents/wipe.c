#include "store/documents/wipe.h"

#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/frontend.h"

#define STEP     500u /* documents: other writes wait meanwhile */
#define TOGETHER 64u  /* small collections */
#define AGAIN_MS 1u
#define RETRY_MS 1000u /* after an error of the storage, or without memory */

bool cake__names_collection(cake_slice_t key, uint8_t kind)
{
    const uint8_t *at = key.data;
    size_t len = 5;
    if (!cake__may_be_collected(key) || at[1] != kind || at[2] == CAKE__WIPE_KIND || at[2] == CAKE__LEASE_KIND)
        return false;
    while (len <= key.len && (at[len - 2] != 0 || at[len - 1] != 0))
        len++;
    return len == key.len && len > 5;
}

bool cake__is_wipe(const cake__value_t *document)
{
    return document->expires && cake__names_collection(document->key, CAKE__WIPE_KIND) &&
           cake__is_wipe_value(cake__value_plain(document));
}

bool cake__wipe_key(cake_slice_t document, cake__wipe_key_t *out)
{
    const uint8_t *from = document.data;
    if (!cake__may_be_collected(document) || from[1] == CAKE__WIPE_KIND)
        return false;
    size_t skipped = from[1] == CAKE__LEASE_KIND ? 2 : 1, len = 4;
    while (len <= document.len && (from[len - 2] != 0 || from[len - 1] != 0))
        len++;
    if (len > document.len || len + 2 - skipped > sizeof out->data)
        return false;
    out->data[0] = from[0];
    out->data[1] = CAKE__WIPE_KIND;
    memcpy(out->data + 2, from + skipped, len - skipped);
    out->len = len + 2 - skipped;
    return true;
}

bool cake__is_element_share(cake_slice_t document)
{
    const size_t mark = sizeof CAKE__SHARE_MARK - 1, end = mark + sizeof(uint64_t);
    cake__wipe_key_t wipe;
    return document.len > end &&
           memcmp((const uint8_t *)document.data + document.len - end, CAKE__SHARE_MARK, mark) == 0 &&
           cake__wipe_key(document, &wipe) && wipe.len - 1 <= document.len - end && /* the mark is no part of NAME */
           ((const uint8_t *)document.data)[1] != CAKE__LEASE_KIND;
}

static bool is_share(cake_slice_t document)
{
    return ((const uint8_t *)document.data)[1] == CAKE__SHARE_KIND || cake__is_element_share(document);
}

/* Of the documents that begin with FF, and go on as the key does behind so many bytes. */
static cake__sweeping_t *new_sweeping(cake__held_t *keyspace, cake_slice_t key, size_t skipped, cake_hlc_t below)
{
    size_t len = 1 + key.len - skipped;
    cake__sweeping_t *sweeping = cake__malloc(keyspace->store->alloc, sizeof *sweeping + len);
    if (sweeping == NULL)
        return NULL;
    *sweeping = (cake__sweeping_t){.keyspace = keyspace, .below = below, .prefix_len = len};
    cake__list_init(&sweeping->link);
    memcpy(sweeping->prefix, key.data, 1);
    memcpy(sweeping->prefix + 1, (const uint8_t *)key.data + skipped, len - 1);
    sweeping->has_shares = sweeping->prefix[1] == CAKE__SHARE_KIND;
    __atomic_store_n(&keyspace->has_wipes, true, __ATOMIC_RELEASE); /* Sessions read the flag on another thread. */
    return sweeping;
}

/* The stamp of the wipe for a document. 0: none is known here. One that the change drops still counts: what was staged
 * before that was not held off by H. */
static cake_hlc_t wiped_below(const cake__held_t *keyspace, const cake__set_change_t *change, cake_slice_t key)
{
    cake__wipe_key_t wipe_key;
    cake_record_t wipe;
    cake_id_t id;
    if (!keyspace->has_wipes || !cake__wipe_key(key, &wipe_key) ||
        cake__key_id(cake__slice(wipe_key.data, wipe_key.len), &id) != 0)
        return 0;
    bool is_known =
        (change != NULL && cake__change_find(change, &id, &wipe, NULL)) || cake_orswot_get(keyspace->set, &id, &wipe);
    return is_known ? cake__version_hlc(&wipe) : 0;
}

bool cake__wipe_takes(const cake__held_t *keyspace, const cake__set_change_t *change, cake_slice_t key,
                      const cake_record_t *record)
{
    return cake__version_hlc(record) < wiped_below(keyspace, change, key);
}

static cake_hlc_t original_version(const cake__value_t *document) /* 0: it is not written anew */
{
    return document->expires ? cake__deadline_original(document->value).version : 0;
}

/* A share has all that its run has added (types/encoding/share.h): what counts is when it began. */
static cake_record_t aged(const cake__value_t *document, const cake_record_t *record)
{
    cake_record_t aged = *record;
    cake_slice_t value = cake__value_plain(document);
    uint64_t since = 0;
    if (!is_share(document->key) || value.len < 1 + sizeof since)
        return aged;
    since = cake__load_le((const uint8_t *)value.data + 1, sizeof since);
    aged.hlc = cake__min_u64(since, cake__version_hlc(record));
    cake__set_since(&aged, 0);
    return aged;
}

bool cake__wipe_takes_share(const cake__held_t *keyspace, const cake__set_change_t *change,
                            const cake__value_t *document)
{
    if (!keyspace->has_wipes || !cake__may_be_collected(document->key) || !is_share(document->key))
        return false;
    const cake_record_t age = aged(document, &(cake_record_t){.hlc = UINT64_MAX});
    return cake__wipe_takes(keyspace, change, document->key, &age);
}

cake_hlc_t cake__wipe_age(const cake__value_t *document, const cake_record_t *record)
{
    const cake_record_t age = aged(document, record);
    return original_version(document) != 0 ? original_version(document) : cake__version_hlc(&age);
}

/* Whether a wipe takes the document though its version is not older: by its original, or by when a share began. */
static bool is_taken_by_age(const cake__value_t *document, const cake_record_t *record, cake_hlc_t below)
{
    const cake_record_t age = aged(document, record);
    cake_hlc_t original = original_version(document);
    return cake__version_hlc(record) >= below &&
           (cake__version_hlc(&age) < below || (original != 0 && original < below));
}

/* ---- what a batch writes ------------------------------------------------------------------------------------------*/

/* The row of a document that is gone. If its deadline was changed, a tombstone would not say which version that was of,
 * and win over later ones: so it stays, with a deadline that has passed. head: has room for one. */
static void make_gone(cake_write_t *row, const cake_record_t *record, void *head)
{
    uint64_t since = cake__since(record);
    row->kind = since == 0 ? CAKE_WRITE_TOMBSTONE : CAKE_WRITE_PUT;
    row->dot.seq = cake__row_seq(record->dot.seq, since != 0);
    row->value = cake__slice(head, since == 0 ? 0 : CAKE__DEADLINE_BYTES);
    if (since != 0)
        cake__deadline_put(head, CAKE__GONE_MS, since);
}

static bool is_gone(const cake_write_t *row)
{
    return row->kind == CAKE_WRITE_TOMBSTONE ||
           ((row->dot.seq & CAKE__SEQ_EXPIRES) != 0 && cake__deadline_ms(row->value.data) == CAKE__GONE_MS);
}

bool cake__may_be_swept(const cake_record_t *record, const cake__value_t *document, cake__wipe_key_t *wipe)
{
    return (record->is_tombstone || cake__value_expires_ms(document) == CAKE__GONE_MS) &&
           cake__wipe_key(document->key, wipe);
}

static int sweep_later(cake__commit_lane_t *lane, cake__sweeping_t *sweeping)
{
    if (sweeping == NULL)
        return CAKE_ENOMEM;
    cake__list_push_back(&lane->sweepings, &sweeping->link);
    return 0;
}

/* What is taken by its age may come after its collection was swept here, and its writer may never get the wipe. Its end
 * takes a write, so it gets a sweep of its own. */
int cake__wipe_row(cake__commit_lane_t *lane, cake__held_t *keyspace, const cake__staged_t *staged, cake_write_t *row)
{
    const cake_record_t *record = &staged->record;
    if (cake__is_wipe(staged->tag))
        return sweep_later(lane, new_sweeping(keyspace, row->key, 2, cake__version_hlc(record)));
    if (cake__is_element_share(row->key))
        keyspace->has_sums = keyspace->writes_sums = true;
    if (keyspace->pull != NULL)
        cake__lease_note_copy(keyspace, staged);
    cake_hlc_t below = wiped_below(keyspace, keyspace->change, row->key);
    if (cake__version_hlc(record) < below)
        make_gone(row, record, (void *)(uintptr_t)row->value.data);
    else if (!is_gone(row) && is_taken_by_age(staged->tag, record, below))
        return sweep_later(lane, new_sweeping(keyspace, row->key, 1, below));
    lane->has_wiped |= is_gone(row); /* also by a wipe that only others have had: no repair may find it live */
    return 0;
}

/* The record is live, and its row is not. */
static void end_document(cake__held_t *keyspace, const cake_write_t *row)
{
    cake_record_t record;
    if (cake__orswot_expire(keyspace->set, &row->id, row->hlc) && cake_orswot_get(keyspace->set, &row->id, &record))
        cake__expiry_wiped(keyspace, &record, row->key);
}

static void end_wiped(const cake__commit_lane_t *lane)
{
    cake__held_t *keyspace;
    for (size_t i = 0; i < lane->write_count; i++) {
        const cake_write_t *row = &lane->writes[i];
        if (cake__may_be_collected(row->key) && is_gone(row) &&
            cake__keyspace_find(lane->store, row->keyspace, false, &keyspace) == 0)
            end_document(keyspace, row);
    }
}

static void free_all(const cake_alloc_t *alloc, cake__list_t *sweepings)
{
    while (!cake__list_is_empty(sweepings))
        cake__free(alloc, CAKE_CONTAINER_OF(cake__list_pop_front(sweepings), cake__sweeping_t, link));
}

static void give_back(cake_store_t *store)
{
    cake__free(store->alloc, store->wipes->rows);
    cake__free(store->alloc, store->wipes->ends);
    store->wipes->rows = NULL;
    store->wipes->ends = NULL;
    cake__buf_free(&store->wipes->keys);
}

static void look_after(cake_store_t *store, uint64_t delay_ms)
{
    cake__wipes_t *wipes = store->wipes;
    bool has_none = cake__list_is_empty(&wipes->running) && cake__list_is_empty(&wipes->waiting);
    if (has_none && !wipes->is_running)
        give_back(store);
    else if (store->state == CAKE__STORE_RUNNING && !wipes->timer.is_armed && !wipes->is_running)
        cake__timer_arm_ms(store->env, &wipes->timer, delay_ms);
}

void cake__wipes_finish(cake__commit_lane_t *lane, int err)
{
    if (!lane->has_wiped && cake__list_is_empty(&lane->sweepings))
        return;
    if (err == 0 && lane->has_wiped)
        end_wiped(lane);
    lane->has_wiped = false;
    if (err != 0)
        free_all(lane->store->alloc, &lane->sweepings);
    CAKE_LIST_FOR_EACH(link, &lane->sweepings)
    CAKE_CONTAINER_OF(link, cake__sweeping_t, link)->keyspace->sweeps_begun++;
    cake__list_splice(&lane->store->wipes->waiting, &lane->sweepings);
    look_after(lane->store, AGAIN_MS);
}

/* ---- what is there already ----------------------------------------------------------------------------------------*/

static int on_row(void *arg, const cake_row_t *row)
{
    cake__wipes_t *wipes = arg;
    if (!wipes->has_values && is_share(row->key)) {
        wipes->has_values = true;
        return CAKE_EBUSY;
    }
    cake_write_t *found = &wipes->rows[wipes->row_count++];
    const cake__value_t value = cake__row_value(row);
    const cake_record_t record = cake__row_record(row);
    *found = (cake_write_t){.kind = CAKE_WRITE_TOMBSTONE, .key.len = row->key.len, .hlc = wipes->below};
    bool has_head = (row->dot.seq & CAKE__SEQ_EXPIRES) != 0;
    if (row->hlc >= wipes->below &&
        (has_head || (!wipes->spares_shares && is_taken_by_age(&value, &record, wipes->below))))
        found->kind = CAKE_WRITE_PUT; /* read_heads decides: the value may not have been read */
    static const uint8_t head[CAKE__DEADLINE_BYTES];
    cake__put_bytes(&wipes->keys, row->key.data, row->key.len);
    cake__put_bytes(&wipes->keys, head, sizeof head);
    int err = cake__scanned_row_id(row, &found->id);
    return err != 0 ? err : wipes->keys.err;
}

static int on_head(void *arg, const cake_row_t *row)
{
    cake_write_t *found = arg;
    const cake__value_t value = cake__row_value(row);
    const cake_record_t record = cake__row_record(row);
    if (is_taken_by_age(&value, &record, found->hlc))
        found->dot = record.dot;
    else
        found->kind = CAKE_WRITE_TOMBSTONE;
    return 0;
}

/* Afterwards only those rows are puts that are taken by their age. */
static int read_heads(cake_store_t *store, const cake__held_t *keyspace)
{
    cake__wipes_t *wipes = store->wipes;
    int err = 0;
    for (cake_write_t *found = wipes->rows; err == 0 && found < wipes->rows + wipes->row_count; found++) {
        if (found->kind != CAKE_WRITE_PUT)
            continue;
        err =
            store->storage->ops->fetch(store->storage, cake__slice_str(keyspace->name), &found->id, 1, on_head, found);
        if (err == 0 && found->kind == CAKE_WRITE_PUT && wipes->ends == NULL) {
            wipes->ends = cake__malloc(store->alloc, STEP * sizeof *wipes->ends);
            err = wipes->ends == NULL ? CAKE_ENOMEM : 0;
        }
    }
    return err;
}

static int scan(const cake_store_t *store, const cake__sweeping_t *sweeping, const cake_scan_t *range)
{
    return store->storage->ops->scan(store->storage, cake__slice_str(sweeping->keyspace->name), range, on_row,
                                     store->wipes);
}

static int on_wipe(void *arg, const cake_row_t *row)
{
    const cake__value_t value = cake__row_value(row);
    *(bool *)arg = cake__wipe_is_format_2(cake__value_plain(&value));
    return 0;
}

/* The batch that brought a share may also have purged the collection tombstone. The share is then spared, as it would
 * have been if it had arrived a moment later. */
static int read_wipe_format(const cake_store_t *store, const cake__sweeping_t *sweeping)
{
    cake__wipe_key_t wipe;
    cake_id_t id;
    if (!cake__wipe_key(cake__slice(sweeping->prefix, sweeping->prefix_len), &wipe))
        return CAKE_EINVAL;
    store->wipes->spares_shares = true;
    int err = cake__key_id(cake__slice(wipe.data, wipe.len), &id);
    return err != 0 ? err
                    : store->storage->ops->fetch(store->storage, cake__slice_str(sweeping->keyspace->name), &id, 1,
                                                 on_wipe, &store->wipes->spares_shares);
}

/* Values may be large, and are read only where there are shares. */
static int scan_collection(const cake_store_t *store, cake__sweeping_t *sweeping)
{
    cake__wipes_t *wipes = store->wipes;
    const size_t row_count = wipes->row_count, keys_len = wipes->keys.len;
    cake_scan_t range = {.prefix = cake__slice(sweeping->prefix, sweeping->prefix_len),
                         .after = cake__slice(wipes->last.data, wipes->last.len),
                         .limit = STEP - row_count,
                         .keys_only = !sweeping->has_shares};
    wipes->below = sweeping->below;
    wipes->has_values = sweeping->has_shares;
    int err = sweeping->has_shares ? read_wipe_format(store, sweeping) : 0;
    if (err == 0)
        err = scan(store, sweeping, &range);
    if (wipes->has_values == sweeping->has_shares)
        return err;
    sweeping->has_shares = true;
    wipes->row_count = row_count;
    wipes->keys.len = keys_len;
    return scan_collection(store, sweeping);
}

static void make_lease_key(const cake__sweeping_t *sweeping, cake__wipe_key_t *out)
{
    cake__wipe_key_t wipe;
    (void)cake__wipe_key(cake__slice(sweeping->prefix, sweeping->prefix_len), &wipe);
    cake__lease_key(&wipe, out);
}

/* Finds documents of the next collections, until there is enough to do. Only the first may have been begun before. */
static void run(void *arg)
{
    cake_store_t *store = arg;
    cake__wipes_t *wipes = store->wipes;
    wipes->err = 0;
    wipes->row_count = 0;
    cake__buf_clear(&wipes->keys);
    for (cake__list_t *at = wipes->running.next; at != &wipes->running && wipes->row_count < STEP; at = at->next) {
        cake__sweeping_t *sweeping = CAKE_CONTAINER_OF(at, cake__sweeping_t, link);
        cake__wipe_key_t lease;
        wipes->err = scan_collection(store, sweeping);
        sweeping->is_done = wipes->row_count < STEP;
        if (wipes->err == 0 && sweeping->is_done) {
            make_lease_key(sweeping, &lease);
            const cake_scan_t range = {.prefix = cake__slice(lease.data, lease.len), .limit = 1, .keys_only = true};
            wipes->err = scan(store, sweeping, &range);
        }
        if (wipes->err != 0)
            return;
        wipes->last.len = sweeping->is_done ? 0 : wipes->rows[STEP - 1].key.len;
        if (wipes->last.len > 0)
            memcpy(wipes->last.data, wipes->keys.data + wipes->keys.len - CAKE__DEADLINE_BYTES - wipes->last.len,
                   wipes->last.len);
    }
    wipes->err = read_heads(store, CAKE_CONTAINER_OF(wipes->running.next, cake__sweeping_t, link)->keyspace);
}

static bool has_one_of(const cake__list_t *sweepings, const void *keyspace, cake_hlc_t stamp)
{
    CAKE_LIST_FOR_EACH(link, sweepings)
    {
        const cake__sweeping_t *sweeping = CAKE_CONTAINER_OF(link, cake__sweeping_t, link);
        if (sweeping->keyspace == keyspace && sweeping->below <= stamp)
            return true;
    }
    return false;
}

bool cake__wipes_are_taking(const void *keyspace, cake_hlc_t stamp)
{
    const cake__held_t *held = keyspace;
    const cake__wipes_t *wipes = held->store->wipes;
    return has_one_of(&wipes->waiting, keyspace, stamp) || has_one_of(&wipes->running, keyspace, stamp);
}

cake_hlc_t cake__wipes_latest(const cake__held_t *keyspace)
{
    const cake__list_t *const lists[] = {&keyspace->store->wipes->waiting, &keyspace->store->wipes->running};
    cake_hlc_t latest = 0;
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++) {
        CAKE_LIST_FOR_EACH(link, lists[i])
        {
            const cake__sweeping_t *sweeping = CAKE_CONTAINER_OF(link, cake__sweeping_t, link);
            latest = sweeping->keyspace == keyspace ? cake__max_u64(latest, sweeping->below) : latest;
        }
    }
    return latest;
}

/* Those of other keyspaces go first. Its own keep their order, since they are only counted (settled.c). A repair lets
 * no end be written, and does not finish before that: so the next one has to wait. */
static void put_off(cake__wipes_t *wipes, int err)
{
    cake__held_t *keyspace = CAKE_CONTAINER_OF(wipes->running.next, cake__sweeping_t, link)->keyspace;
    keyspace->sweeps_first = err == CAKE_EBUSY && keyspace->pull != NULL ? keyspace->sweeps_begun : 0;
    CAKE_LIST_FOR_EACH_SAFE(link, &wipes->waiting)
    {
        if (CAKE_CONTAINER_OF(link, cake__sweeping_t, link)->keyspace != keyspace)
            continue;
        cake__list_remove(link);
        cake__list_push_back(&wipes->running, link);
    }
    cake__list_splice(&wipes->waiting, &wipes->running);
    wipes->last.len = 0; /* the first of them begins anew */
}

static void end_step(cake_store_t *store, int err)
{
    cake__wipes_t *wipes = store->wipes;
    CAKE_LIST_FOR_EACH_SAFE(link, &wipes->running)
    {
        cake__sweeping_t *sweeping = CAKE_CONTAINER_OF(link, cake__sweeping_t, link);
        sweeping->is_done &= err == 0;
        if (!sweeping->is_done)
            continue;
        sweeping->keyspace->sweeps_ended++;
        cake__list_remove(link);
        cake__free(store->alloc, sweeping);
    }
    if (err != 0)
        put_off(wipes, err);
    wipes->is_running = false;
    look_after(store, err != 0 ? RETRY_MS : AGAIN_MS);
}

/* If that cannot be written now, the step is repeated. A set that has not joined leaves it to the others: the repair
 * by which it joins waits for this sweep. */
static int stage_end(cake__wipes_t *wipes, cake__set_change_t *change, size_t at, uint8_t *key)
{
    const cake_write_t *found = &wipes->rows[at];
    uint8_t *head = key + found->key.len;
    cake_record_t made;
    cake__deadline_put(head, CAKE__GONE_MS, 0);
    wipes->ends[at] = (cake__value_t){
        .key = cake__slice(key, found->key.len), .value = cake__slice(head, CAKE__DEADLINE_BYTES), .expires = true};
    int err = cake__change_extend(change, &found->id, &wipes->ends[at], &made);
    wipes->err = err != 0 && err != CAKE_ENOTJOINED ? err : wipes->err;
    return err == CAKE_ENOMEM ? err : 0;
}

/* Also what has expired gets a row that is gone: as it is, it would be live where that deadline has not come. */
static int stage(cake__task_t *task, cake__set_change_t *change)
{
    cake__wipes_t *wipes = CAKE_CONTAINER_OF(task, cake__wipes_t, task);
    uint8_t *key = wipes->keys.data;
    size_t count = 0;
    int err = 0;
    for (size_t i = 0; err == 0 && i < wipes->row_count; i++) {
        const cake_write_t found = wipes->rows[i];
        cake_record_t record;
        bool is_there = cake__change_find(change, &found.id, &record, NULL);
        if (is_there && !record.is_tombstone && found.kind == CAKE_WRITE_PUT &&
            cake__dot_equal(record.dot, found.dot)) {
            err = stage_end(wipes, change, i, key);
        } else if (is_there && cake__version_hlc(&record) < found.hlc) {
            cake_write_t *row = &wipes->rows[count++];
            *row = (cake_write_t){.keyspace = cake__slice_str(task->keyspace->name),
                                  .key = cake__slice(key, found.key.len),
                                  .id = found.id,
                                  .hlc = record.hlc,
                                  .dot = record.dot};
            make_gone(row, &record, key + found.key.len);
        }
        key += found.key.len + CAKE__DEADLINE_BYTES;
    }
    task->row_count = count;
    return err;
}

static void finish(cake__task_t *task, int err)
{
    for (size_t i = 0; err == 0 && i < task->row_count; i++)
        end_document(task->keyspace, &task->rows[i]);
    end_step(task->keyspace->store, err != 0 ? err : task->keyspace->store->wipes->err);
}

static void done(void *arg)
{
    cake_store_t *store = arg;
    cake__wipes_t *wipes = store->wipes;
    store->lanes->reads_running--;
    if (store->state != CAKE__STORE_RUNNING) /* it is not over: the end of a repair may still wait in the lane */
        wipes->err = CAKE_ECLOSED;
    if (wipes->err == 0 && wipes->row_count > 0) {
        cake__held_t *keyspace = CAKE_CONTAINER_OF(wipes->running.next, cake__sweeping_t, link)->keyspace;
        wipes->task = (cake__task_t){.keyspace = keyspace, .stage = stage, .finish = finish, .rows = wipes->rows};
        cake__lane_submit(keyspace->lane, &wipes->task);
    } else {
        end_step(store, wipes->err);
    }
    cake__store_check_stopped(store);
}

/* The next collections that are of one keyspace. */
static void take_next(cake__wipes_t *wipes)
{
    const cake__held_t *keyspace = CAKE_CONTAINER_OF(wipes->waiting.next, cake__sweeping_t, link)->keyspace;
    for (uint32_t i = 0; i < TOGETHER && !cake__list_is_empty(&wipes->waiting); i++) {
        cake__list_t *link = wipes->waiting.next;
        if (CAKE_CONTAINER_OF(link, cake__sweeping_t, link)->keyspace != keyspace)
            return;
        cake__list_remove(link);
        cake__list_push_back(&wipes->running, link);
    }
}

static void on_timer(void *arg)
{
    cake_store_t *store = arg;
    cake__wipes_t *wipes = store->wipes;
    if (wipes->is_running || store->state != CAKE__STORE_RUNNING)
        return;
    if (cake__list_is_empty(&wipes->running))
        take_next(wipes);
    if (wipes->rows == NULL) {
        wipes->rows = cake__malloc(store->alloc, STEP * sizeof *wipes->rows);
        cake__buf_init(&wipes->keys, store->alloc);
    }
    if (wipes->rows == NULL) {
        look_after(store, RETRY_MS);
        return;
    }
    wipes->is_running = true;
    store->lanes->reads_running++;
    wipes->work = (cake_work_t){.run = run, .done = done, .arg = store};
    cake__store_read(store,
                     cake__slice_str(CAKE_CONTAINER_OF(wipes->running.next, cake__sweeping_t, link)->keyspace->name),
                     &wipes->work);
}

/* ---- beginning and end --------------------------------------------------------------------------------------------*/

int cake__wipe_loaded(cake__held_t *keyspace, const cake_row_t *row)
{
    const cake_record_t record = cake__row_record(row);
    const cake__value_t value = cake__row_value(row);
    if (!cake__is_wipe(&value))
        return 0;
    cake__sweeping_t *sweeping = new_sweeping(keyspace, row->key, 2, cake__version_hlc(&record));
    if (sweeping == NULL)
        return CAKE_ENOMEM;
    keyspace->sweeps_begun++;
    cake__list_push_back(&keyspace->store->wipes->waiting, &sweeping->link);
    return 0;
}

void cake__wipes_start(cake_store_t *store)
{
    store->wipes->timer = CAKE_TIMER_INIT(on_timer, store);
    look_after(store, AGAIN_MS);
}

void cake__wipes_free(cake_store_t *store)
{
    cake__wipes_t *wipes = store->wipes;
    free_all(store->alloc, &wipes->waiting);
    free_all(store->alloc, &wipes->running);
    give_back(store);
}
