/* Operations on whole keys of any type, and iteration over all keys. */
#include "types/engine/counter.h"
#include "types/engine/engine.h"
#include "types/engine/elements.h"

static cake__key_kind_t collection_kind(cake__txn_t *txn, cake_slice_t key)
{
    cake__directory_entry_t *entry;
    cake__parts_t parts;
    const unsigned has = cake__db_lookup(txn, key, &entry);
    for (cake__key_kind_t kind = CAKE__KEY_HASH; has != 0 && kind <= CAKE__KEY_LIST; kind++) {
        if ((has & CAKE__HAS_PARTS(kind)) != 0 && cake__parts_find(txn, kind, key, &parts) &&
            cake__elements_exist(&parts))
            return kind;
    }
    return CAKE__KEY_NONE;
}

static void keep_expiry(void *out, cake_slice_t text, uint64_t expires_ms)
{
    *(uint64_t *)out = expires_ms;
}

static bool is_string(cake__txn_t *txn, cake_slice_t key)
{
    uint64_t expires_ms;
    return cake__string_visit(txn, key, keep_expiry, &expires_ms);
}

cake__key_kind_t cake__merging_key_kind(cake__txn_t *txn, cake_slice_t key)
{
    return is_string(txn, key) ? CAKE__KEY_STRING : collection_kind(txn, key);
}

bool cake__merging_key_fits(cake__txn_t *txn, cake_slice_t key, cake__key_kind_t kind)
{
    cake__directory_entry_t *entry;
    if ((cake__db_lookup(txn, key, &entry) & CAKE__HAS_COLLECTION & ~CAKE__HAS_PARTS(kind)) == 0)
        return kind == CAKE__KEY_STRING || !is_string(txn, key);
    cake__key_kind_t found = cake__merging_key_kind(txn, key);
    return found == CAKE__KEY_NONE || found == kind;
}

static void delete_collection(cake__parts_t *parts)
{
    if (cake__elements_are_emptied(parts))
        return;
    if (cake__elements_are_deleted_singly(parts))
        cake__elements_delete_seen(parts);
    else
        cake__elements_clear(parts);
}

/* Parts that have expired are deleted too, because another node may have extended their TTL. */
static void delete_parts(cake__txn_t *txn, cake_slice_t key, bool is_replaced, uint64_t expires_ms)
{
    cake__directory_entry_t *entry;
    cake__parts_t parts;
    if (cake__db_lookup(txn, key, &entry) == 0)
        return;
    for (cake__key_kind_t kind = CAKE__KEY_HASH; kind <= CAKE__KEY_LIST; kind++) {
        if (!cake__parts_are_left(txn, kind, key, &parts))
            continue;
        if (is_replaced)
            cake__parts_clear(&parts);
        else
            delete_collection(&parts);
    }
    cake__string_remove_counter(txn, key, is_replaced, expires_ms);
}

void cake__key_replace_parts(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms)
{
    delete_parts(txn, key, true, expires_ms);
}

/* The tombstone is written even if the key does not exist here, because an older value may still be on its way. */
bool cake__merging_key_delete(cake__txn_t *txn, cake_slice_t key)
{
    cake__record_key_t room;
    cake_slice_t document;
    bool existed = cake__merging_key_kind(txn, key) != CAKE__KEY_NONE;
    if (cake__document_of(key, &room, &document))
        cake__txn_delete(txn, document);
    delete_parts(txn, key, false, 0);
    return existed;
}

bool cake__merging_key_expires(cake__txn_t *txn, cake_slice_t key, uint64_t *expires_ms)
{
    cake__parts_t parts;
    *expires_ms = 0;
    if (cake__string_visit(txn, key, keep_expiry, expires_ms))
        return true;
    cake__key_kind_t kind = collection_kind(txn, key);
    if (kind == CAKE__KEY_NONE || !cake__parts_find(txn, kind, key, &parts))
        return false;
    *expires_ms = parts.expires_ms;
    return true;
}

void cake__merging_key_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms)
{
    cake__string_t string;
    cake__parts_t parts;
    cake__merging_string_get(txn, key, &string);
    cake__key_kind_t kind = string.exists ? CAKE__KEY_STRING : collection_kind(txn, key);
    if (string.has_document)
        cake__txn_extend(txn, &string.document, expires_ms);
    if (string.exists ? cake__string_find_shares(txn, key, &string, &parts)
                      : kind != CAKE__KEY_NONE && cake__parts_find(txn, kind, key, &parts))
        cake__parts_set_expiry(&parts, expires_ms);
}

/* A rate limiter sets its TTL only after INCR has returned 1. Suppose that node 1 returns 1 and node 2 returns 2, and
 * that node 3 removes the first increment before node 1 runs EXPIRE. Node 1 finds no key, but the second increment is
 * on its way and would never expire. The TTL is therefore stored, and a compaction removes it if nothing arrives. */
void cake__key_expire_survivors(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms)
{
    cake__parts_t parts;
    if (!txn->has_peers || !txn->writes_format_2)
        return;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        if (!cake__parts_find(txn, kind, key, &parts) || parts.expires_ms != 0 ||
            !cake__counters_show_removed_increment(&parts))
            continue;
        cake__parts_write_expiry(&parts, expires_ms);
        if (kind != CAKE__KEY_STRING && cake__parts_find(txn, kind, key, &parts))
            cake__parts_leave_expiry(&parts);
    }
}

/* ---- all keys -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__txn_t *txn;
    cake__cursor_t *cursor;
    bool is_paged;
    cake__key_fn fn;
    void *arg;
} walk_t;

/* A disk has the write of a peer a moment before the directory learns of it. */
static bool is_from_peer(const cake__txn_t *txn, const cake__string_t *string)
{
    return !cake__db_reads_on_loop(txn->db) && string->has_document && string->document.hlc != CAKE__PENDING &&
           string->document.dot.actor != txn->store->actor;
}

/* Moves the cursor past all records that share its first `prefix_len` bytes. */
static void skip_records(cake__cursor_t *cursor, size_t prefix_len)
{
    memset(cursor->after + prefix_len, 0xff, CAKE_KEY_MAX - prefix_len);
    cursor->len = CAKE_KEY_MAX;
}

/* A key is reported at the first record of its type. For a number, that is its document if it has one. A paged scan
 * also reports a key at the records of a type that is losing a conflict, because the winner may still change. */
static bool on_record(void *arg, const cake__found_t *found)
{
    walk_t *walk = arg;
    cake__owner_t owner;
    cake__string_t string;
    if (!cake__owner_of(found->key, &owner))
        return true;
    if (owner.role == CAKE__ROLE_LEASE || owner.role == CAKE__ROLE_WIPE) {
        skip_records(walk->cursor, 2); /* All records with one of these roles share their first two bytes. */
        return true;
    }
    if (owner.role == CAKE__ROLE_DOCUMENT)
        return walk->fn(walk->arg, owner.key, CAKE__KEY_STRING);
    cake__dead_keys_t *dead = &walk->txn->db->directory.dead;
    const cake_slice_t prefix = cake__slice(found->key.data, found->key.len - owner.rest.len);
    if (cake__dead_keys_skip(dead, walk->txn, prefix, walk->cursor))
        return true;
    size_t held = walk->txn->read_count;
    cake__merging_string_get(walk->txn, owner.key, &string);
    cake__key_kind_t kind = string.exists ? CAKE__KEY_STRING : collection_kind(walk->txn, owner.key);
    cake__txn_release_to(walk->txn, held);
    skip_records(walk->cursor, prefix.len);
    cake__dead_keys_note(dead, walk->txn, prefix, kind == CAKE__KEY_NONE);
    bool is_first = !string.has_document && kind == owner.kind;
    bool may_have_moved = walk->is_paged && (kind != owner.kind || is_from_peer(walk->txn, &string));
    bool is_reported = kind != CAKE__KEY_NONE && (is_first || may_have_moved);
    return !is_reported || walk->fn(walk->arg, owner.key, kind);
}

static void on_moved(void *arg, cake_slice_t key)
{
    walk_t *walk = arg;
    const size_t held = walk->txn->read_count;
    const cake__key_kind_t kind = cake__merging_key_kind(walk->txn, key);
    cake__txn_release_to(walk->txn, held);
    if (kind != CAKE__KEY_NONE)
        (void)walk->fn(walk->arg, key, kind);
}

void cake__merging_keys_walk(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                             void *arg)
{
    walk_t walk = {txn, cursor, since_ms != 0, fn, arg};
    bool may_pause = txn->may_pause;
    bool is_only_looking = txn->is_only_looking;
    size_t pending = txn->count;
    txn->is_only_looking = true;
    txn->may_pause = false; /* A pause would leave the cursor after a key that was not reported. */
    cake__dead_keys_begin_page(&txn->db->directory.dead, txn, walk.cursor);
    cake__txn_scan(txn, &(cake__range_t){.most = most, .keys_only = true}, walk.cursor, on_record, &walk);
    cake__dead_keys_end_page(&txn->db->directory.dead, txn);
    if (since_ms != 0 && txn->has_directory)
        cake__moved_keys_after_page(&txn->db->directory.moved, txn->now_ms, walk.cursor->is_over ? since_ms : 0,
                                    on_moved, &walk);
    txn->may_pause = may_pause && txn->count == pending;
    txn->is_only_looking = is_only_looking;
}

bool cake__merging_keys_walk_is_complete(const cake__txn_t *txn, uint64_t since_ms)
{
    return !txn->has_directory || since_ms > txn->db->directory.moved.lost_ms;
}

typedef struct {
    cake_hlc_t as_of;
    bool is_found;
} restored_t;

static bool find_restored(void *arg, const cake__found_t *found)
{
    restored_t *restored = arg;
    restored->is_found = found->hlc <= restored->as_of && !cake__is_element_share(found->key);
    return !restored->is_found;
}

/* A restored element gets a later timestamp than as_of if the purge horizon has passed that time. The horizon is never
 * younger than the minimum age of tombstones, so the scan passes only the elements of the last seconds. */
bool cake__key_is_newer(cake__txn_t *txn, cake_slice_t key)
{
    const cake__key_kind_t kind = cake__key_kind(txn, key);
    const uint64_t purged_ms = txn->now_ms - cake__min_u64(txn->now_ms, txn->store->options.tombstone_min_age_ms);
    restored_t restored = {cake__max_u64(txn->as_of, cake_hlc_from_parts(purged_ms + 1, 0))};
    cake__parts_t parts;
    if (kind == CAKE__KEY_NONE || kind == CAKE__KEY_STRING || !cake__parts_find(txn, kind, key, &parts))
        return kind != CAKE__KEY_NONE;
    const cake__range_t range = {.prefix = cake__record_bytes(&parts.prefix), .keys_only = true};
    cake__txn_scan(txn, &range, NULL, find_restored, &restored);
    return !restored.is_found;
}
