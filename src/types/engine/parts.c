#include "types/engine/parts.h"

#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "types/engine/counter.h"

/* A write this close to the end of a lease would probably be rejected as stale, so it renews the lease immediately. */
#define RENEWAL_MARGIN_MS 20u
#define ANCHOR_RECORDS    4u   /* The anchor of a lease is the newest of this many parts. */
#define FLOOR_RECORDS     256u /* The removal of a floor examines at most this many parts. */

/* ---- opening ------------------------------------------------------------------------------------------------------*/

static cake_slice_t bytes_of(const cake__wipe_key_t *key)
{
    return cake__slice(key->data, key->len);
}

/* Returns false if the key is too long to have a collection tombstone and a lease. */
static bool make_keys(const cake__parts_t *parts, cake__wipe_key_t *wipe, cake__wipe_key_t *lease)
{
    if (!cake__wipe_key(cake__record_bytes(&parts->prefix), wipe))
        return false;
    cake__lease_key(wipe, lease);
    return true;
}

static void raise_cutoff(cake__cutoff_t *cutoff, cake_hlc_t stamp, bool spares_shares)
{
    cutoff->written = cake__max_u64(cutoff->written, stamp);
    cutoff->begun = cake__max_u64(cutoff->begun, spares_shares ? 0 : stamp);
}

/* Only the lease of a counter has a baseline. A lease that is still pending does not run out before it is written. */
static void apply_lease(cake__parts_t *parts)
{
    const cake__lease_t *lease = &parts->lease;
    raise_cutoff(&parts->final, lease->floor, true);
    parts->current = parts->final;
    parts->is_expired = parts->lease_record.hlc != CAKE__PENDING && cake__txn_is_over(parts->txn, lease->ends_ms);
    parts->expires_ms = parts->is_expired ? 0 : lease->ends_ms;
    if (!parts->is_expired)
        return;
    raise_cutoff(&parts->current, lease->until, lease->is_format_2 && parts->kind == CAKE__KEY_STRING);
    parts->current.baseline = lease->baseline;
    parts->current.is_provisional = true;
    parts->current.final = parts->final.written;
}

static void read_cutoffs(cake__parts_t *parts)
{
    cake__wipe_key_t wipe_key, lease_key;
    cake__found_t wipe, *lease = &parts->lease_record;
    if (!make_keys(parts, &wipe_key, &lease_key))
        return;
    bool has_lease = cake__txn_get(parts->txn, bytes_of(&lease_key), lease);
    if (cake__txn_get(parts->txn, bytes_of(&wipe_key), &wipe) && cake__is_wipe_value(wipe.value))
        raise_cutoff(&parts->final, wipe.hlc, cake__wipe_is_format_2(wipe.value));
    parts->current = parts->final;
    if (has_lease && lease->hlc >= parts->final.written && cake__lease_decode(lease->key, lease->value, &parts->lease))
        apply_lease(parts);
}

/* Returns false if the key has none of the `wanted` bits, unless `wanted` is 0. */
static bool open_parts(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, unsigned wanted, cake__parts_t *out)
{
    out->has = cake__db_lookup(txn, key, &out->entry);
    if ((wanted != 0 && (out->has & wanted) == 0) || txn->err != 0 || !cake__prefix_of(kind, key, &out->prefix))
        return false;
    out->entry = txn->ignores_ranks ? NULL : out->entry;
    out->snapshot_id = 0;
    out->txn = txn;
    out->kind = kind;
    out->key = key;
    out->final = out->current = (cake__cutoff_t){.written = txn->cleared_below, .begun = txn->cleared_below};
    out->expires_ms = 0;
    out->is_expired = false;
    if ((out->has & CAKE__HAS_LIFE(kind)) != 0)
        read_cutoffs(out);
    return true;
}

bool cake__parts_find(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    return open_parts(txn, kind, key, CAKE__HAS_PARTS(kind), out);
}

bool cake__parts_are_left(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    return open_parts(txn, kind, key, CAKE__HAS_PARTS(kind) | CAKE__HAS_LIFE(kind), out) &&
           ((out->has & CAKE__HAS_PARTS(kind)) != 0 || cake__parts_have_lease(out));
}

void cake__refuse_key(cake__txn_t *txn)
{
    cake__txn_refuse(txn, "a key must be 1 to 450 bytes long");
}

bool cake__parts_open(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    if (open_parts(txn, kind, key, 0, out))
        return true;
    cake__refuse_key(txn);
    return false;
}

/* ---- the TTL ------------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_hlc_t written;
    cake_dot_t dot;
} anchor_t;

static bool keep_newest(void *arg, const cake__found_t *found)
{
    anchor_t *anchor = arg;
    if (found->hlc >= anchor->written)
        *anchor = (anchor_t){found->hlc, found->hlc == CAKE__PENDING ? (cake_dot_t){0} : found->dot};
    return found->hlc != CAKE__PENDING;
}

/* A pending part is replicated together with the lease, so the lease then needs no anchor. */
static cake_dot_t find_anchor(cake__parts_t *parts)
{
    const cake__range_t range = {
        .prefix = cake__record_bytes(&parts->prefix), .most = ANCHOR_RECORDS, .keys_only = true};
    anchor_t anchor = {0};
    if (!parts->txn->has_peers || !parts->txn->writes_format_2)
        return (cake_dot_t){0};
    if (parts->kind != CAKE__KEY_STRING || !cake__counter_find_anchor(parts, &anchor.dot))
        cake__txn_scan(parts->txn, &range, NULL, keep_newest, &anchor);
    return anchor.dot;
}

/* The new lease repeats the final cutoff as its floor. A node that is catching up can receive the lease before the
 * collection tombstone, and would otherwise show the parts that had expired under the previous lease. */
static void put_lease(cake__parts_t *parts, uint64_t expires_ms, cake_hlc_t until, bool is_copy)
{
    cake__txn_t *txn = parts->txn;
    cake__wipe_key_t wipe_key, lease_key;
    cake__buf_t value;
    const cake__lease_t lease = {.ends_ms = expires_ms,
                                 .until = until,
                                 .floor = parts->final.written == CAKE__PENDING ? 0 : parts->final.written,
                                 .anchor = find_anchor(parts),
                                 .is_format_2 = txn->writes_format_2,
                                 .is_copy = is_copy};
    if (!make_keys(parts, &wipe_key, &lease_key)) {
        cake__refuse_key(txn);
        return;
    }
    cake__buf_init(&value, txn->alloc);
    cake__lease_encode(&lease, &value);
    if (lease.is_format_2 && parts->kind == CAKE__KEY_STRING && until == 0)
        cake__counter_append_baseline(parts, &value);
    cake__txn_fail(txn, value.err);
    cake__txn_put(txn, bytes_of(&lease_key), cake__buf_slice(&value), 0);
    cake__buf_free(&value);
    parts->lease_record.hlc = parts->lease_record.version = CAKE__PENDING;
    parts->lease.is_copy = is_copy;
}

typedef struct {
    cake__txn_t *txn;
    cake_hlc_t floor;
    bool hides_parts;
} floor_t;

static bool on_part_of_floor(void *arg, const cake__found_t *found)
{
    floor_t *floor = arg;
    floor->hides_parts |= found->hlc < floor->floor;
    if (found->hlc == floor->floor - 1)
        cake__txn_delete_version(floor->txn, found->key, found->version);
    return true;
}

/* A node that lacks a collection tombstone relies on the floor that repeats it, so the write that removes a floor
 * includes a collection tombstone. If this node has the original, the write repeats it for the other nodes.
 *
 * Otherwise, the format of the original is unknown, and the substitute must lose against it. The substitute is
 * therefore one timestamp older, and a part with that timestamp is deleted separately.
 *
 * During a repair, the store rejects old collection tombstones. The write then fails if the floor hides parts here. */
static void replace_floor(const cake__parts_t *parts, cake_slice_t wipe_key, cake_hlc_t stamp)
{
    cake__txn_t *txn = parts->txn;
    const cake__range_t range = {
        .prefix = cake__record_bytes(&parts->prefix), .most = FLOOR_RECORDS, .keys_only = true};
    floor_t floor = {.txn = txn, .floor = stamp};
    cake__found_t wipe;
    if (cake__txn_get(txn, wipe_key, &wipe) && wipe.hlc >= stamp) {
        if (wipe.version != CAKE__PENDING && txn->has_peers && wipe.hlc > txn->db->repair_floor)
            cake__txn_wipe(txn, range.prefix, wipe.hlc,
                           cake__wipe_is_format_2(wipe.value) ? CAKE__WIPE_SEEN_SHARES : CAKE__WIPE_WHOLE_SHARES);
        return;
    }
    cake__txn_scan(txn, &range, NULL, on_part_of_floor, &floor);
    if (floor.hides_parts || (txn->has_peers && stamp - 1 > txn->db->repair_floor))
        cake__txn_wipe(txn, range.prefix, stamp - 1, CAKE__WIPE_SEEN_SHARES);
}

static void delete_lease(const cake__parts_t *parts, cake_hlc_t version)
{
    cake__txn_t *txn = parts->txn;
    cake__wipe_key_t wipe_key, lease_key;
    cake__found_t found;
    cake__lease_t lease;
    if (!make_keys(parts, &wipe_key, &lease_key))
        return;
    if (txn->writes_format_2 && cake__txn_get(txn, bytes_of(&lease_key), &found) &&
        cake__lease_decode(found.key, found.value, &lease) && lease.floor > txn->cleared_below + 1)
        replace_floor(parts, bytes_of(&wipe_key), lease.floor);
    cake__txn_delete_version(txn, bytes_of(&lease_key), version);
}

static void replace_lease(cake__parts_t *parts, uint64_t expires_ms, bool is_copy)
{
    if (parts->is_expired)
        cake__parts_finish_expiry(parts);
    if (expires_ms != 0)
        put_lease(parts, expires_ms, 0, is_copy);
    else
        delete_lease(parts, CAKE__PENDING);
    parts->expires_ms = expires_ms;
}

void cake__parts_write_expiry(cake__parts_t *parts, uint64_t expires_ms)
{
    replace_lease(parts, expires_ms, false);
}

void cake__parts_set_expiry(cake__parts_t *parts, uint64_t expires_ms)
{
    if (expires_ms != parts->expires_ms)
        cake__parts_write_expiry(parts, expires_ms);
}

void cake__parts_copy_expiry(cake__parts_t *parts, uint64_t expires_ms)
{
    if (expires_ms != parts->expires_ms)
        replace_lease(parts, expires_ms, parts->expires_ms == 0 || parts->lease.is_copy);
}

void cake__parts_set_past_expiry(cake__parts_t *parts, uint64_t expires_ms)
{
    put_lease(parts, expires_ms, cake_hlc_from_parts(expires_ms, 0), false);
}

/* A mark (cake__parts_mark_emptied) has the version of its lease. The delete names the next version, so that a later
 * mark on another node cannot bring the TTL back for a collection that has been created again. */
void cake__parts_forget_expiry(cake__parts_t *parts)
{
    const bool may_be_marked = parts->kind != CAKE__KEY_STRING;
    if (parts->expires_ms != 0)
        delete_lease(parts, parts->lease_record.version +
                                (may_be_marked && parts->lease_record.version != CAKE__PENDING ? 1 : 0));
    parts->expires_ms = 0;
}

bool cake__parts_lease_is_in_repair(const cake__parts_t *parts)
{
    return parts->expires_ms != 0 && parts->lease_record.version <= parts->txn->db->repair_floor;
}

static int keep_delete_time(void *out, const cake_row_t *row)
{
    *(cake_hlc_t *)out = row->is_tombstone && (row->dot.seq & CAKE__SEQ_EXPIRES) == 0 ? row->hlc : 0;
    return 0;
}

/* Returns the timestamp of the tombstone that a DEL writes for the key's document, or 0. An expired document does not
 * count. */
static cake_hlc_t time_of_delete(const cake__parts_t *parts)
{
    cake__txn_t *txn = parts->txn;
    cake_storage_t *storage = txn->store->storage;
    cake__record_key_t room;
    cake_slice_t document;
    cake_id_t id;
    cake_hlc_t deleted = 0;
    if (!txn->db->has_one_type_per_key || !cake__document_of(parts->key, &room, &document))
        return 0;
    if (cake__txn_deletes(txn, document))
        return CAKE__PENDING;
    cake__txn_fail(txn, cake__key_id(document, &id));
    if (txn->err == 0)
        txn->err = storage->ops->fetch(storage, txn->db->name, &id, 1, keep_delete_time, &deleted);
    return deleted;
}

void cake__parts_forget_expiry_as_of_delete(cake__parts_t *parts)
{
    const cake_hlc_t deleted = time_of_delete(parts);
    if (deleted > parts->txn->db->repair_floor) {
        delete_lease(parts, deleted);
        parts->expires_ms = 0;
    } else {
        cake__parts_forget_expiry(parts);
    }
}

/* Encodes the lease with another anchor. If `until` is 0, the store raises it above the timestamps of the write. */
static cake_slice_t encode_renewal(cake__parts_t *parts, cake_dot_t anchor, cake_hlc_t until)
{
    cake__buf_t *value = &parts->txn->scratch;
    cake__lease_t lease = parts->lease;
    lease.until = until;
    lease.anchor = parts->lease.anchor = anchor;
    lease.is_format_2 = true;
    cake__buf_clear(value);
    cake__lease_encode(&lease, value);
    cake__txn_fail(parts->txn, value->err);
    return cake__buf_slice(value);
}

static void renew_lease(cake__parts_t *parts, cake_dot_t anchor, cake_hlc_t until)
{
    cake__found_t renewed = parts->lease_record;
    renewed.value = encode_renewal(parts, anchor, until);
    cake__txn_extend(parts->txn, &renewed, 0);
    parts->lease_record.hlc = CAKE__PENDING;
}

/* A mark must not change which parts expire. If it raised `until`, a node with a slow clock would make the next key
 * expire too. If it replaced a concurrent renewal (cake__parts_cover_write), a write would outlive its key. A lease
 * that is about to run out therefore gets no mark. */
void cake__parts_mark_emptied(cake__parts_t *parts, bool is_emptied)
{
    if (!cake__parts_need_renewal(parts))
        renew_lease(parts, is_emptied ? CAKE__ANCHOR_OF_EMPTIED : (cake_dot_t){0},
                    parts->lease_record.version == CAKE__PENDING ? 0 : parts->lease.until);
}

/* Version 0.2.0 would give a TTL that is left behind to the next collection with the key. */
static bool keeps_expiry(const cake__parts_t *parts)
{
    return parts->expires_ms != 0 && parts->txn->has_peers && parts->txn->writes_format_2;
}

void cake__parts_leave_expiry(cake__parts_t *parts)
{
    if (keeps_expiry(parts))
        cake__parts_mark_emptied(parts, true);
    else
        cake__parts_forget_expiry(parts);
}

/* After a pending collection tombstone, the lease may cover the whole write, because all older parts are gone
 * anyway. */
void cake__parts_restore_expiry(cake__parts_t *parts, cake_hlc_t deleted)
{
    const bool is_pending = deleted == CAKE__PENDING;
    if (!keeps_expiry(parts) || (!is_pending && (parts->lease_record.hlc >= deleted || parts->lease.until <= deleted)))
        return;
    const cake_slice_t value = encode_renewal(parts, CAKE__ANCHOR_OF_EMPTIED, is_pending ? 0 : parts->lease.until);
    cake__txn_put_as_of(parts->txn, parts->lease_record.key, value, deleted);
}

/* Suppose that node 1 creates a hash and node 2 sets its TTL. Node 3 may receive the TTL first. The hash then looks as
 * if it had been deleted, except that node 3 has never seen the anchor. */
bool cake__parts_are_in_transit(const cake__parts_t *parts)
{
    return parts->expires_ms != 0 && parts->lease_record.hlc != CAKE__PENDING && parts->lease.anchor.seq != 0 &&
           !cake__context_contains(&parts->txn->db->seen, parts->lease.anchor);
}

bool cake__parts_need_renewal(const cake__parts_t *parts)
{
    return parts->expires_ms != 0 &&
           cake__txn_now(parts->txn) + cake_hlc_from_parts(RENEWAL_MARGIN_MS, 0) >= parts->lease.until;
}

/* Suppose that a key expires at 10.0 s, and that another node's clock has pushed this node's timestamps to 10.3 s while
 * the wall clock shows 9.9 s. The reply treats the key as alive, so the write has to expire with the key. The lease is
 * therefore renewed with a later `until` and the same expiry time. The renewal loses against any real TTL change. */
void cake__parts_cover_write(cake__parts_t *parts)
{
    cake__txn_t *txn = parts->txn;
    if (parts->expires_ms == 0 || parts->lease_record.hlc == CAKE__PENDING || !parts->lease.is_format_2)
        return;
    if (cake__parts_need_renewal(parts))
        renew_lease(parts, parts->lease.anchor, 0);
    else
        txn->stamp_limit = cake__min_u64(txn->stamp_limit, parts->lease.until);
}

void cake__parts_finish_expiry(cake__parts_t *parts)
{
    const cake_hlc_t until = parts->lease.until;
    bool spares_shares = parts->kind == CAKE__KEY_STRING && parts->lease.is_format_2 && parts->txn->writes_format_2;
    if (spares_shares)
        cake__counter_reset_expired(parts);
    cake__txn_wipe(parts->txn, cake__record_bytes(&parts->prefix), until,
                   spares_shares ? CAKE__WIPE_SEEN_SHARES : CAKE__WIPE_WHOLE_SHARES);
    if (parts->lease_record.version >= until)
        delete_lease(parts, parts->lease_record.version);
    raise_cutoff(&parts->final, until, spares_shares);
    parts->current = parts->final;
    parts->is_expired = false;
}

/* ---- clearing -----------------------------------------------------------------------------------------------------*/

void cake__parts_clear(cake__parts_t *parts)
{
    cake__buf_t resets;
    cake__buf_init(&resets, parts->txn->alloc);
    bool spares_shares = parts->txn->writes_format_2 && cake__counters_prepare_resets(parts, CAKE__PENDING, &resets);
    cake__txn_wipe(parts->txn, cake__record_bytes(&parts->prefix), CAKE__PENDING,
                   spares_shares ? CAKE__WIPE_SEEN_SHARES : CAKE__WIPE_WHOLE_SHARES);
    if (spares_shares)
        cake__counters_put_resets(parts->txn, cake__buf_slice(&resets));
    cake__buf_free(&resets);
}
