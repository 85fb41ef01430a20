#include "types/engine/pending.h"

#include "store/value_limit.h"
#include "types/engine/db.h"
#include "types/engine/engine.h"
#include "storage/storage.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/reading/read.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/writing/write.h"

#define READ_KEPT   256u /* txn->read keeps this many slots between commands. */
#define WRITER_BITS (UINT64_C(0xffffffff) << 24)
#define RUN_SPACING 16u

uint64_t cake__run_renew(const cake_store_t *store, uint64_t run)
{
    uint64_t random = cake__draw_u64(store->env) & ~WRITER_BITS;
    return (random - random % RUN_SPACING) | (run & WRITER_BITS);
}

void cake__txn_init_reader(cake__txn_t *txn, cake_store_t *store)
{
    *txn = (cake__txn_t){
        .store = store, .alloc = store->alloc, .engine = &cake__merging_engine, .stamp_limit = UINT64_MAX};
    txn->pages.alloc = txn->alloc;
    txn->pages.page_min = CAKE__PAGE_BYTES;
    cake__map_init_unordered(&txn->by_key, txn->alloc);
    cake__buf_init(&txn->snapshot, txn->alloc);
    cake__buf_init(&txn->scratch, txn->alloc);
    cake__list_init(&txn->edits);
    cake__list_init(&txn->unordered);
    cake__list_init(&txn->replaced);
}

void cake__txn_init(cake__txn_t *txn, cake_store_t *store)
{
    cake__txn_init_reader(txn, store);
    txn->run = cake__run_renew(store, cake__draw_u64(store->env));
}

void cake__txn_read_clock(cake__txn_t *txn)
{
    txn->now_ms = cake__expiry_now_ms(txn->store);
}

bool cake__txn_is_over(const cake__txn_t *txn, uint64_t expires_ms)
{
    return cake__was_over(txn->store, expires_ms, txn->now_ms);
}

void cake__txn_begin(cake__txn_t *txn)
{
    CAKE_ASSERT(txn->db == NULL && txn->count == 0);
    txn->refused_ahead = txn->store->lanes->refused_ahead;
    txn->repairs = txn->store->documents->untold;
    cake__txn_read_clock(txn);
    txn->has_peers = txn->store->peers->count > 0;
    txn->writes_format_2 = cake__replicas_understand(txn->store, CAKE__FEATURE_FORMAT_2);
}

void cake__txn_open_foreign(cake__txn_t *txn, cake__db_t *db)
{
    cake__txn_init_reader(txn, db->store);
    txn->is_foreign = true;
    cake__db_open_unindexed(db, txn);
}

int cake__txn_close(cake__txn_t *txn)
{
    cake__txn_release_to(txn, 0);
    cake__free(txn->alloc, txn->read);
    return txn->err;
}

static cake__pending_t *pending_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__pending_t, link);
}

void cake__txn_release_to(cake__txn_t *txn, size_t read_count)
{
    while (txn->read_count > read_count)
        cake_doc_free(txn->read[--txn->read_count]);
}

void cake__txn_release(cake__txn_t *txn)
{
    while (!cake__list_is_empty(&txn->replaced))
        cake__pile_give(&txn->pile, txn->alloc, pending_of(cake__list_pop_front(&txn->replaced)));
    cake__txn_release_to(txn, 0);
    txn->nonempty = NULL;
    if (txn->read_capacity > READ_KEPT) {
        cake__free(txn->alloc, txn->read);
        txn->read = NULL;
        txn->read_capacity = 0;
    }
    if (txn->has_directory)
        cake__rank_indexes_trim(&txn->db->directory.indexes, txn->now_ms);
}

void cake__txn_clear(cake__txn_t *txn)
{
    cake__list_splice(&txn->replaced, &txn->edits);
    cake__txn_release(txn);
    cake__list_init(&txn->unordered);
    cake__order_clear(&txn->pages, &txn->order);
    cake__page_pool_collect(&txn->pages, SIZE_MAX);
    if (txn->count > 0) /* Clearing an empty map would free its slots, which the next write needs again. */
        cake__map_clear(&txn->by_key);
    cake__pile_clear(&txn->pile, txn->alloc);
    cake__buf_free(&txn->snapshot);
    cake__buf_free(&txn->scratch);
    txn->snapshot_id = 0;
    txn->db = NULL;
    txn->copy = NULL;
    txn->has_directory = txn->borrows_rows = txn->has_shares = txn->has_backdated = false;
    txn->stamp_limit = UINT64_MAX;
    txn->count = txn->bytes = 0;
    txn->err = 0;
    txn->problem = NULL;
}

bool cake__txn_was_sent_ahead(const cake__txn_t *txn)
{
    return txn->refused_ahead != txn->store->lanes->refused_ahead;
}

/* Peers may have received a write that the local disk has rejected. The next version of its shares would lack those
 * increments, so the writer continues under a new run. */
void cake__txn_end(cake__txn_t *txn, bool is_written)
{
    if (!is_written && txn->has_shares && cake__txn_was_sent_ahead(txn))
        txn->run = cake__run_renew(txn->store, txn->run);
    const bool may_be_wrong = txn->has_directory && (!is_written || txn->has_backdated);
    for (cake__list_t *link = txn->edits.next; link != &txn->edits && may_be_wrong; link = link->next)
        (void)cake__directory_touch(&txn->db->directory, pending_of(link)->key, CAKE__TOUCH_DELETE);
    cake__txn_clear(txn);
}

void cake__txn_free(cake__txn_t *txn)
{
    CAKE_ASSERT(txn->db == NULL);
    cake__map_free(&txn->by_key);
    cake__pile_free(&txn->pile, txn->alloc);
    cake__free(txn->alloc, txn->read);
}

cake_hlc_t cake__txn_now(const cake__txn_t *txn)
{
    cake_hlc_t after = cake_clock_last(cake_node_clock(txn->store->node)) + 1;
    return cake__max_u64(cake_hlc_from_parts(txn->now_ms, 0), after);
}

void cake__txn_refuse(cake__txn_t *txn, const char *problem)
{
    if (txn->err == 0)
        txn->problem = problem;
    cake__txn_fail(txn, CAKE_EINVAL);
}

bool cake__txn_pause(cake__txn_t *txn)
{
    if (txn->may_pause)
        cake__txn_fail(txn, CAKE__PAUSED);
    return txn->may_pause;
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

cake__found_t cake__found_pending(const cake__pending_t *pending)
{
    return (cake__found_t){.key = pending->key,
                           .value = pending->value,
                           .expires_ms = pending->expires_ms,
                           .hlc = pending->as_of != 0 ? pending->as_of : CAKE__PENDING,
                           .version = CAKE__PENDING,
                           .dot = pending->extended,
                           .lineage = pending->lineage};
}

cake__found_t cake__found_stored(const cake_doc_t *doc)
{
    return (cake__found_t){.key = cake_doc_key(doc),
                           .value = cake_doc_value(doc),
                           .expires_ms = cake_doc_expires(doc),
                           .hlc = cake__doc_written(doc),
                           .version = cake_doc_timestamp(doc),
                           .dot = cake_doc_dot(doc),
                           .lineage = cake__doc_next_lineage(doc, 0)};
}

void cake__found_of_row(const cake_row_t *row, cake__found_t *out)
{
    const cake__row_contents_t contents = cake__row_contents(row->value, row->hlc, row->dot);
    out->key = row->key;
    out->value = contents.value.len > 0 ? contents.value : cake__slice("", 0);
    out->expires_ms = contents.expires_ms;
    out->hlc = contents.lineage.original.version != 0 ? contents.lineage.original.version : contents.hlc;
    out->version = contents.hlc;
    out->dot = contents.dot;
    out->lineage = cake__lineage_next(contents.lineage, contents.dot, contents.expires_ms, 0);
}

static bool borrow_stored(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    cake_row_t row;
    const int err = cake__store_peek(txn->store, txn->db->name, key, txn->now_ms, &row);
    if (err == 0)
        cake__found_of_row(&row, out);
    else if (err != CAKE_ENOTFOUND)
        cake__txn_fail(txn, err);
    return err == 0;
}

static int read_stored(const cake__txn_t *txn, cake_slice_t key, cake_doc_t **doc)
{
    const cake_key_t foreign_key = cake_key_bytes(key.data, key.len);
    if (!txn->is_foreign)
        return cake__store_get_one(txn->store, txn->db->name, key, txn->now_ms, doc);
    if (cake__is_wipe_or_lease(key))
        return cake__store_get_with_wipes(txn->store, txn->db->keyspace, &foreign_key, 1, doc);
    int err = cake_store_get(txn->store, txn->db->keyspace, foreign_key, doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static bool copy_stored(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    cake_doc_t **read = cake__grow(txn->alloc, txn->read, txn->read_count, &txn->read_capacity, sizeof(void *));
    cake_doc_t *doc = NULL;
    txn->read = read != NULL ? read : txn->read;
    cake__txn_fail(txn, read == NULL ? CAKE_ENOMEM : read_stored(txn, key, &doc));
    if (doc == NULL)
        return false;
    txn->read[txn->read_count++] = doc;
    *out = cake__found_stored(doc);
    return true;
}

bool cake__txn_get(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    if (txn->err != 0)
        return false;
    const cake__pending_t *pending = txn->count == 0 ? NULL : cake__map_get(&txn->by_key, key);
    if (pending != NULL) {
        *out = cake__found_pending(pending);
        return !pending->is_delete;
    }
    if (txn->copy != NULL) {
        *out = txn->copy->found;
        return txn->copy->version != 0;
    }
    return txn->borrows_rows ? borrow_stored(txn, key, out) : copy_stored(txn, key, out);
}

static int keep_dot(void *out, const cake_row_t *row)
{
    *(cake_dot_t *)out = cake__row_record(row).dot;
    return 0;
}

bool cake__txn_get_last_dot(cake__txn_t *txn, cake_slice_t key, cake_dot_t *out)
{
    cake_storage_t *storage = txn->store->storage;
    cake_id_t id;
    *out = (cake_dot_t){0};
    cake__txn_fail(txn, cake__key_id(key, &id));
    if (txn->err == 0)
        txn->err = storage->ops->fetch(storage, txn->db->name, &id, 1, keep_dot, out);
    return out->seq != 0;
}

bool cake__txn_deletes(const cake__txn_t *txn, cake_slice_t key)
{
    const cake__pending_t *pending = txn->count == 0 ? NULL : cake__map_get(&txn->by_key, key);
    return pending != NULL && pending->is_delete;
}

bool cake__txn_writes(const cake__txn_t *txn, const cake_change_t *change)
{
    const cake__pending_t *pending = cake__map_get(&txn->by_key, change->key);
    return pending != NULL && (change->is_delete || change->expires_ms == CAKE__GONE_MS
                                   ? pending->is_delete
                                   : !pending->is_delete && cake__slice_equal(pending->value, change->value));
}

int cake__txn_list_keys(const cake__txn_t *txn, cake__map_t *hashes)
{
    cake__owner_t owner;
    int err = 0;
    for (cake__list_t *link = txn->edits.next; link != &txn->edits && err == 0; link = link->next) {
        if (cake__owner_of(pending_of(link)->key, &owner))
            err = cake__map_put_u64(hashes, cake__hash_bytes(owner.key.data, owner.key.len), link);
    }
    return err;
}

/* Most transactions scan nothing, so the edits are sorted only on demand. */
cake__pending_t *cake__pending_after(cake__txn_t *txn, cake_slice_t prefix, cake_slice_t after)
{
    while (!cake__list_is_empty(&txn->unordered) && txn->err == 0) {
        cake__pending_t *pending = CAKE_CONTAINER_OF(txn->unordered.next, cake__pending_t, unordered_link);
        cake__scored_t entry = {.name = pending->key, .value = cake__slice((const void *)&pending, sizeof(void *))};
        cake__txn_fail(txn, cake__order_put(&txn->pages, &txn->order, &entry, NULL));
        if (txn->err == 0)
            cake__list_remove(&pending->unordered_link);
    }
    if (txn->err != 0 || txn->count == 0)
        return NULL;
    size_t place = cake__order_place(&txn->order, 0, after.len > 0 ? after : prefix);
    cake__order_walk_t walk = cake__order_from(&txn->order, place, false);
    const cake__scored_t *next = cake__order_next(&walk);
    if (next != NULL && cake__slice_equal(next->name, after))
        next = cake__order_next(&walk);
    if (next == NULL || !cake__slice_has_prefix(next->name, prefix))
        return NULL;
    return cake__order_pointer(next);
}

/* ---- editing ------------------------------------------------------------------------------------------------------*/

/* The caller removes the edit from txn->by_key. */
static void take_out(cake__txn_t *txn, cake__pending_t *pending)
{
    if (cake__list_is_linked(&pending->unordered_link))
        cake__list_remove(&pending->unordered_link);
    else
        (void)cake__order_remove(&txn->pages, &txn->order, 0, pending->key, NULL);
    cake__list_remove(&pending->link);
    cake__list_push_back(&txn->replaced, &pending->link);
    txn->count--;
    txn->bytes -= pending->key.len + pending->value.len;
}

bool cake__merging_has_room(cake__txn_t *txn, size_t edits, size_t bytes)
{
    if (cake__max_u64(txn->count, edits) > CAKE__MANY_MAX || cake__max_u64(txn->bytes, bytes) > CAKE__UNIT_BYTES_MAX)
        cake__txn_refuse(
            txn,
            "the write is too large: a command, transaction or script can write at most 65536 elements and 48 MiB");
    return txn->err == 0;
}

static void add(cake__txn_t *txn, cake_slice_t key, const cake__pending_t *from)
{
    if (txn->err != 0)
        return;
    cake__pending_t *last = txn->count == 0 ? NULL : cake__map_get(&txn->by_key, key);
    cake__pending_t *pending = cake__pile_take(&txn->pile, txn->alloc, sizeof *from + key.len + from->value.len);
    if (pending == NULL) {
        txn->err = CAKE_ENOMEM;
        return;
    }
    uint8_t *bytes = (uint8_t *)(pending + 1);
    *pending = *from;
    memcpy(bytes, key.data, key.len);
    if (from->value.len > 0)
        memcpy(bytes + key.len, from->value.data, from->value.len);
    pending->key = cake__slice(bytes, key.len);
    pending->value = cake__slice(bytes + key.len, from->value.len);
    txn->err = cake__map_put(&txn->by_key, pending->key, pending);
    if (txn->err != 0) {
        cake__pile_give(&txn->pile, txn->alloc, pending);
        return;
    }
    if (last != NULL)
        take_out(txn, last);
    cake__list_init(&pending->link);
    cake__list_init(&pending->unordered_link);
    cake__list_push_back(&txn->edits, &pending->link);
    cake__list_push_back(&txn->unordered, &pending->unordered_link);
    txn->count++;
    txn->edits_made++;
    txn->bytes += key.len + from->value.len;
    txn->may_pause = false;
    if (from->is_delete || from->expires_ms == CAKE__GONE_MS)
        txn->nonempty = NULL;
    if (txn->has_directory)
        txn->err =
            cake__directory_touch(&txn->db->directory, key, from->is_delete ? CAKE__TOUCH_DELETE : CAKE__TOUCH_PUT);
    (void)cake__merging_has_room(txn, 0, 0);
}

static void put(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms, cake_hlc_t as_of)
{
    if (value.len > cake__store_value_limit(txn->store))
        cake__txn_refuse(txn, "string exceeds maximum allowed size (--max-value-mib)");
    if (txn->copy != NULL)
        txn->copy->is_put = true;
    add(txn, key, &(cake__pending_t){.value = value, .expires_ms = expires_ms, .as_of = as_of});
}

void cake__txn_put(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    put(txn, key, value, expires_ms, 0);
}

void cake__txn_put_value(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    const cake__pending_t *last = txn->as_of == 0 || txn->count == 0 ? NULL : cake__map_get(&txn->by_key, key);
    if (last != NULL && (last->as_of == 0 || last->as_of > txn->as_of))
        return; /* The put would replace that later edit before the store could compare the two. */
    txn->has_backdated |= txn->as_of != 0;
    put(txn, key, value, expires_ms, txn->as_of);
}

void cake__txn_put_as_of(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, cake_hlc_t version)
{
    add(txn, key, &(cake__pending_t){.value = value, .as_of = version == CAKE__PENDING ? 0 : version});
}

void cake__txn_delete(cake__txn_t *txn, cake_slice_t key)
{
    add(txn, key, &(cake__pending_t){.is_delete = true});
}

/* A tombstone cannot say which version it replaces, so the delete is written as a version that has already expired. */
void cake__txn_delete_version(cake__txn_t *txn, cake_slice_t key, cake_hlc_t version)
{
    if (version == CAKE__PENDING || !txn->writes_format_2)
        cake__txn_delete(txn, key);
    else
        add(txn, key, &(cake__pending_t){.is_delete = true, .as_of = version, .expires_ms = CAKE__GONE_MS});
}

void cake__txn_extend(cake__txn_t *txn, const cake__found_t *found, uint64_t expires_ms)
{
    cake__lineage_t lineage = found->lineage;
    if (found->hlc != CAKE__PENDING)
        lineage = cake__lineage_next(lineage, found->dot, found->expires_ms, cake__wall_ms(txn->store->env));
    if (txn->copy != NULL)
        txn->copy->is_renewed = true;
    add(txn, found->key,
        &(cake__pending_t){
            .value = found->value, .expires_ms = expires_ms, .extended = found->dot, .lineage = lineage});
}

static void forget_edits(cake__txn_t *txn, cake_slice_t prefix)
{
    cake__pending_t *pending;
    while ((pending = cake__pending_after(txn, prefix, cake__slice(NULL, 0))) != NULL) {
        (void)cake__map_remove(&txn->by_key, pending->key);
        take_out(txn, pending);
    }
}

/* The rank index may already contain the discarded edits, and cake__txn_end can no longer mark them as stale. The
 * directory therefore learns of the collection tombstone first, and drops the index even if the transaction fails. */
static void discard_collection_edits(cake__txn_t *txn, cake_slice_t prefix, const cake__wipe_key_t *wipe)
{
    cake__wipe_key_t lease;
    if (txn->err != 0 || txn->count == 0)
        return;
    if (txn->has_directory)
        txn->err = cake__directory_touch(&txn->db->directory, cake__slice(wipe->data, wipe->len), CAKE__TOUCH_PUT);
    cake__lease_key(wipe, &lease);
    forget_edits(txn, prefix);
    forget_edits(txn, cake__slice(lease.data, lease.len));
}

/* The pending edits of the collection are discarded, so every pending edit that a later read finds is newer. */
void cake__txn_wipe(cake__txn_t *txn, cake_slice_t prefix, cake_hlc_t as_of, cake__wipe_mode_t mode)
{
    cake__wipe_key_t wipe;
    CAKE_ASSERT(mode == CAKE__WIPE_WHOLE_SHARES || txn->writes_format_2);
    if (!cake__wipe_key(prefix, &wipe))
        return;
    if (as_of == CAKE__PENDING)
        discard_collection_edits(txn, prefix, &wipe);
    if (as_of == CAKE__PENDING && txn->as_of != 0) /* The elements that the command restores must survive. */
        as_of = txn->as_of;
    add(txn, cake__slice(wipe.data, wipe.len),
        &(cake__pending_t){.value =
                               cake__slice_str(mode == CAKE__WIPE_SEEN_SHARES ? CAKE__WIPE_VALUE_2 : CAKE__WIPE_VALUE),
                           .expires_ms = CAKE__GONE_MS,
                           .as_of = as_of == CAKE__PENDING ? 0 : as_of});
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

int cake__txn_commit(cake__txn_t *txn, const cake__commit_t *commit, cake_done_fn fn, void *arg)
{
    const size_t total = txn->count + commit->appended_count;
    cake_edit_t *edits = cake__malloc(txn->alloc, total * (sizeof *edits + sizeof(cake__edit_terms_t)));
    if (edits == NULL)
        return CAKE_ENOMEM;
    cake__edit_terms_t *terms = (cake__edit_terms_t *)(edits + total);
    size_t count = 0;
    for (cake__list_t *link = txn->edits.next; link != &txn->edits; link = link->next) {
        const cake__pending_t *pending = pending_of(link);
        terms[count] = (cake__edit_terms_t){.extended = pending->extended,
                                            .lineage = pending->lineage,
                                            .as_of = pending->as_of,
                                            .ends_ms = pending->expires_ms};
        edits[count++] = (cake_edit_t){.key = cake_key_bytes(pending->key.data, pending->key.len),
                                       .value = pending->value.data,
                                       .len = pending->value.len,
                                       .is_delete = pending->is_delete && pending->as_of == 0};
    }
    for (size_t i = 0; i < commit->appended_count; i++) {
        terms[count] = (cake__edit_terms_t){.as_of = commit->options.as_of};
        edits[count++] = commit->appended[i];
    }
    const cake__transaction_t write = {edits, terms, count, commit->options, txn->stamp_limit, commit->committed};
    int err = cake__transaction_write(txn->store, txn->db->keyspace, &write, fn, arg);
    cake__free(txn->alloc, edits);
    return err;
}

int cake__txn_write(cake__txn_t *txn, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return cake__txn_commit(txn, &(cake__commit_t){.options.level = level}, fn, arg);
}
