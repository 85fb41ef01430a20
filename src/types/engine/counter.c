#include "types/engine/counter.h"

#include "base/number.h"
#include "types/encoding/element.h"
#include "types/engine/reclaimer.h"

/* Clearing a collection that has increments examines at most this many records. */
#define CLEARED_RECORDS_MAX 4096u
#define OWN_SHARES_MAX      256u /* A run has this many successors, including itself. */

/* ---- reading ------------------------------------------------------------------------------------------------------*/

static int parse_share(const cake__txn_t *txn, const cake__found_t *found, cake__share_t **out)
{
    const uint64_t run = cake__load_be((const uint8_t *)found->key.data + found->key.len - sizeof run, sizeof run);
    return cake__share_parse(txn->alloc, run, found->value, found->hlc, out);
}

static bool add_stored_share(void *arg, const cake__found_t *found)
{
    cake__counter_t *counter = arg;
    cake__txn_t *txn = counter->parts->txn;
    cake__share_t *share;
    if (found->key.len != counter->prefix.len + sizeof(uint64_t))
        return true;
    int err = parse_share(txn, found, &share);
    if (err == 0) {
        share->version = found->version;
        share->dot = found->dot;
        err = cake__shares_put(txn->alloc, &counter->shares, share);
    }
    if (err != 0)
        cake__free(txn->alloc, share);
    cake__txn_fail(txn, err);
    return true;
}

static cake_slice_t share_key(const cake__counter_t *counter, uint64_t run, uint8_t room[CAKE_KEY_MAX])
{
    memcpy(room, counter->prefix.data, counter->prefix.len);
    cake__store_be(room + counter->prefix.len, run, sizeof run);
    return cake__slice(room, counter->prefix.len + sizeof run);
}

/* A lookup is much faster than a scan, and suffices if the directory knows only the share of its own run. A disk has a
 * batch before the directory learns of it, so the shortcut is limited to the in-memory backend. */
static void read_shares(cake__counter_t *counter)
{
    const cake__parts_t *parts = counter->parts;
    cake__txn_t *txn = parts->txn;
    uint8_t room[CAKE_KEY_MAX];
    cake__found_t found;
    size_t held = txn->read_count;
    if ((parts->has & CAKE__HAS_OTHERS) != 0 || !cake__db_reads_on_loop(txn->db)) {
        const cake__range_t range = {.prefix = cake__record_bytes(&counter->prefix),
                                     .is_streamed = txn->count == 0,
                                     .snapshot_id = parts->snapshot_id};
        cake__txn_scan(txn, &range, NULL, add_stored_share, counter);
    } else if (cake__txn_get(txn, share_key(counter, txn->db->directory.run, room), &found)) {
        (void)add_stored_share(counter, &found);
        cake__txn_release_to(txn, held);
    }
}

static void init_counter(cake__counter_t *counter, cake__parts_t *parts, cake_slice_t prefix)
{
    counter->parts = parts;
    counter->shares = (cake__shares_t){0};
    counter->changed = NULL;
    counter->sum = 0;
    memcpy(counter->prefix.data, prefix.data, prefix.len);
    counter->prefix.len = prefix.len;
}

void cake__counter_open(cake__counter_t *counter, cake__parts_t *parts, const cake__record_key_t *prefix)
{
    init_counter(counter, parts, cake__record_bytes(prefix != NULL ? prefix : &parts->prefix));
    if (cake__parts_have_shares(parts))
        read_shares(counter);
    counter->has_value = cake__shares_sum(&counter->shares, &parts->current, &counter->sum) == 0;
    counter->value = cake__sum_saturate(counter->sum);
    counter->is_new = !counter->has_value;
}

void cake__counter_free(cake__counter_t *counter)
{
    cake__shares_free(counter->parts->txn->alloc, &counter->shares);
}

/* Returns the newest share that adds to the value, or NULL. */
static const cake__share_t *find_newest_share(const cake__counter_t *counter)
{
    const cake__share_t *newest = NULL;
    for (size_t i = 0; counter->has_value && i < counter->shares.count; i++) {
        const cake__share_t *share = counter->shares.items[i];
        if (!cake__share_is_dropped(share, &counter->parts->current) &&
            (cake__share_has_remainder(share) || cake__share_has_setting(share)) &&
            (newest == NULL || share->written > newest->written))
            newest = share;
    }
    return newest;
}

cake_hlc_t cake__counter_written(const cake__counter_t *counter)
{
    const cake__share_t *newest = find_newest_share(counter);
    return newest == NULL ? 0 : newest->written;
}

bool cake__counter_find_anchor(cake__parts_t *parts, cake_dot_t *out)
{
    cake__counter_t counter;
    cake__counter_open(&counter, parts, NULL);
    const cake__share_t *newest = find_newest_share(&counter);
    if (newest != NULL)
        *out = newest->written == CAKE__PENDING ? (cake_dot_t){0} : newest->dot;
    cake__counter_free(&counter);
    return newest != NULL;
}

/* ---- incrementing -------------------------------------------------------------------------------------------------*/

void cake__counter_put_share(const cake__counter_t *counter, const cake__share_t *share)
{
    cake__txn_t *txn = counter->parts->txn;
    uint8_t room[CAKE_KEY_MAX];
    cake__buf_clear(&txn->scratch);
    cake__share_write(share, &txn->scratch);
    cake__txn_fail(txn, txn->scratch.err);
    txn->has_shares = true;
    if (counter->shares.count > 1 && txn->db->reclaimer != NULL)
        cake__reclaimer_note_added_share(txn->db->reclaimer, share->since);
    cake__txn_put(txn, share_key(counter, share->part.run, room), cake__buf_slice(&txn->scratch), 0);
}

void cake__counter_delete_share(const cake__counter_t *counter, const cake__share_t *share)
{
    uint8_t room[CAKE_KEY_MAX];
    cake__txn_delete_version(counter->parts->txn, share_key(counter, share->part.run, room), share->version);
}

bool cake__counter_get_last_dot(const cake__counter_t *counter, uint64_t run, cake_dot_t *out)
{
    uint8_t room[CAKE_KEY_MAX];
    return cake__txn_get_last_dot(counter->parts->txn, share_key(counter, run, room), out);
}

/* Returns the first of this run and its successors whose share may be changed. */
static uint64_t writer_from(const cake__counter_t *counter, uint64_t run)
{
    const cake__parts_t *parts = counter->parts;
    return cake__shares_writer(&counter->shares, run, &parts->final, parts->is_expired ? parts->lease.until : 0);
}

static cake_hlc_t next_stamp(const cake__parts_t *parts)
{
    return cake__max_u64(cake__txn_now(parts->txn), parts->current.written);
}

/* Returns NULL if the transaction has failed. */
static cake__share_t *open_own_share(cake__counter_t *counter, uint64_t first_run)
{
    const cake__parts_t *parts = counter->parts;
    cake__txn_t *txn = parts->txn;
    const uint64_t run = writer_from(counter, first_run);
    cake__share_t *share, **last = cake__shares_find(&counter->shares, run);
    if (last != NULL && !cake__share_is_dropped(*last, &parts->current)) {
        cake__share_rebase(*last, &counter->shares, &parts->current);
        return *last;
    }
    int err = cake__share_begin(txn->alloc, run, next_stamp(parts), ++txn->changes, &share);
    if (err == 0 && (err = cake__shares_put(txn->alloc, &counter->shares, share)) != 0)
        cake__free(txn->alloc, share);
    cake__txn_fail(txn, err);
    return err == 0 ? share : NULL;
}

/* One share holds 64 bits. If node 1 keeps adding what node 2 subtracts, the share of node 1 fills up although the
 * counter is small, and the increments continue in the share of a successor. */
bool cake__counter_add(cake__counter_t *counter, int64_t by)
{
    cake__txn_t *txn = counter->parts->txn;
    const cake__sum_t value = (cake__sum_t)counter->value + by;
    if (counter->parts->kind == CAKE__KEY_STRING && value != cake__sum_saturate(value))
        return false;
    cake__share_t *share = counter->changed != NULL ? counter->changed : open_own_share(counter, txn->run);
    for (unsigned full = 1; share != NULL && cake__share_add(share, by, ++txn->changes, &(int64_t){0}) != 0; full++) {
        if (full == OWN_SHARES_MAX)
            return false;
        share = open_own_share(counter, share->part.run + CAKE__SUCCESSOR);
    }
    if (share == NULL)
        return true;
    if (counter->changed != NULL && counter->changed != share)
        cake__counter_put_share(counter, counter->changed);
    counter->changed = share;
    counter->has_value = true;
    counter->value = cake__sum_saturate(value);
    counter->sum += by;
    return true;
}

void cake__counter_flush(cake__counter_t *counter)
{
    if (counter->changed == NULL)
        return;
    cake__parts_cover_write(counter->parts);
    cake__counter_put_share(counter, counter->changed);
    counter->changed = NULL;
}

cake__added_t cake__number_add(const cake_slice_t *number, int64_t by, int64_t *sum)
{
    *sum = 0;
    if (number != NULL && !cake__number_of(*number, sum))
        return CAKE__ADDED_TO_NO_NUMBER;
    return __builtin_add_overflow(*sum, by, sum) ? CAKE__ADDED_TOO_MUCH : CAKE__ADDED;
}

/* ---- resetting ----------------------------------------------------------------------------------------------------*/

/* A seen entry is needed only for a writer that may be incrementing concurrently. This writer is not, and a share that
 * is itself a reset has already seen its own part. An entry for a later part stays, because this node lacks that
 * version of the share. Returns whether an entry for another writer is left. */
static bool prune_seen(const cake__counter_t *counter, cake__share_t *reset)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < reset->seen_count; i++) {
        const uint64_t run = reset->seen[i].run;
        cake__share_t **share = cake__shares_find(&counter->shares, run);
        bool is_reset = share != NULL && cake__share_is_reset(*share) && reset->seen[i].writes <= (*share)->part.writes;
        bool is_redundant = cake__run_is_successor(run, counter->parts->txn->run) || is_reset;
        if (run == reset->part.run || !is_redundant)
            reset->seen[kept++] = reset->seen[i];
    }
    reset->seen_count = kept;
    return kept > 1;
}

/* Creates a share that has seen all shares, including those that have only expired: another node may have extended
 * their TTL. Returns NULL if the transaction has failed. */
static cake__share_t *make_setting(const cake__counter_t *counter, uint64_t run, const int64_t *value)
{
    const cake__parts_t *parts = counter->parts;
    cake__txn_t *txn = parts->txn;
    cake__share_t *share;
    const cake__setting_t setting = {.at = txn->writes_format_2 && value == NULL ? CAKE__AS_WRITTEN : next_stamp(parts),
                                     .to = value == NULL ? 0 : *value,
                                     .is_deleted = value == NULL,
                                     .number = ++txn->changes};
    cake__txn_fail(txn, cake__share_set(txn->alloc, run, &counter->shares, &parts->final, &setting, &share));
    return share;
}

/* The old shares are deleted immediately, so a delete frees memory. If no other writer had a share, nothing remains. */
static void replace_shares(cake__counter_t *counter, const int64_t *value, bool overrides_settings)
{
    cake__txn_t *txn = counter->parts->txn;
    cake__share_t *setting = make_setting(counter, writer_from(counter, txn->run), value);
    uint8_t room[CAKE_KEY_MAX];
    if (setting == NULL)
        return;
    bool is_needed = !txn->writes_format_2 || prune_seen(counter, setting) || overrides_settings;
    for (size_t i = 0; i < counter->shares.count && txn->writes_format_2; i++) {
        const cake__share_t *share = counter->shares.items[i];
        if (cake__run_is_successor(share->part.run, txn->run))
            cake__txn_delete(txn, share_key(counter, share->part.run, room));
        else
            cake__counter_delete_share(counter, share);
    }
    if (is_needed)
        cake__counter_put_share(counter, setting);
    cake__free(txn->alloc, setting);
}

void cake__counter_reset(cake__counter_t *counter)
{
    int64_t value;
    if (cake__shares_value(&counter->shares, &counter->parts->final, &value) == 0)
        replace_shares(counter, NULL, false);
}

void cake__counter_set(cake__counter_t *counter, const int64_t *value)
{
    replace_shares(counter, value, true);
}

/* Suppose that a rate limiter is at 5. Node 1 deletes it while node 2 increments it. The client of node 2 gets the
 * reply 6 and therefore sets no TTL. If the delete removed the TTL, the surviving increment would never expire. So the
 * delete leaves the TTL next to a reset, and a compaction removes both if no increment has survived. */
bool cake__counter_delete_with_ttl(cake__counter_t *counter)
{
    const cake__txn_t *txn = counter->parts->txn;
    if (counter->parts->expires_ms == 0 || !txn->writes_format_2 || !txn->has_peers)
        return false;
    if (counter->has_value || counter->shares.count == 0)
        cake__counter_set(counter, NULL);
    return true;
}

/* Returns whether the share shows that another node has removed an increment of this writer. That node has either
 * deleted the counter, or has renewed an expired lease because its clock is slow (cake__parts_cover_write). */
static bool shows_removed_increment(const cake__parts_t *parts, const cake__share_t *share)
{
    const uint64_t run = parts->txn->run;
    if (cake__run_is_successor(share->part.run, run))
        return parts->is_expired && cake_hlc_unix_ms(share->since) >= parts->lease.ends_ms &&
               !cake__share_is_reset(share);
    for (uint32_t i = 0; i < share->seen_count && share->is_deleted && !parts->is_expired; i++) {
        if (cake__run_is_successor(share->seen[i].run, run))
            return true;
    }
    return false;
}

typedef struct {
    const cake__parts_t *parts;
    bool is_found;
} removal_search_t;

static bool on_searched_record(void *arg, const cake__found_t *found)
{
    removal_search_t *search = arg;
    const cake__parts_t *parts = search->parts;
    cake__share_t *share;
    if (parts->kind == CAKE__KEY_STRING ? found->key.len != parts->prefix.len + sizeof(uint64_t)
                                        : !cake__is_element_share(found->key))
        return true;
    cake__txn_fail(parts->txn, parse_share(parts->txn, found, &share));
    search->is_found = share != NULL && shows_removed_increment(parts, share);
    cake__free(parts->txn->alloc, share);
    return !search->is_found;
}

bool cake__counters_show_removed_increment(const cake__parts_t *parts)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&parts->prefix), .most = CLEARED_RECORDS_MAX};
    removal_search_t search = {parts, false};
    if (cake__parts_have_shares(parts))
        cake__txn_scan(parts->txn, &range, NULL, on_searched_record, &search);
    return search.is_found;
}

/* ---- expiry -------------------------------------------------------------------------------------------------------*/

/* Suppose that node 1 has added 5, and that node 2 sets a TTL while it is cut off. After the expiry time, node 1 adds
 * 10 to the same share. The baseline of 5 lets those 10 survive. The baseline also includes this writer, which may
 * continue its share under a TTL extension that another node lacks. */
void cake__counter_append_baseline(cake__parts_t *parts, cake__buf_t *out)
{
    cake__counter_t counter;
    const bool has_peers = parts->txn->has_peers;
    if (!has_peers && (parts->has & CAKE__HAS_OTHERS) == 0)
        return;
    cake__counter_open(&counter, parts, NULL);
    for (size_t i = 0; i < counter.shares.count; i++) {
        const cake__share_t *share = counter.shares.items[i];
        if ((has_peers || !cake__run_is_successor(share->part.run, parts->txn->run)) && !cake__share_is_reset(share))
            cake__baseline_encode(&share->part, out);
    }
    cake__counter_free(&counter);
}

/* The collection tombstone will delete the expired shares and the lease, and with them the knowledge of how much of a
 * continued share has expired. The reset preserves that knowledge, also for a share whose writer has read it before the
 * expiry time but writes it much later. It uses a new run, because this writer's own share
 * may already count for the next life of the key. */
void cake__counter_reset_expired(cake__parts_t *parts)
{
    cake__txn_t *txn = parts->txn;
    cake__counter_t counter;
    cake__buf_t seen;
    const cake__part_t own = {.run = cake__mix64(txn->run + ++txn->changes), .writes = 1};
    cake__counter_open(&counter, parts, NULL);
    cake__buf_init(&seen, txn->alloc);
    cake__put_bytes(&seen, &own, sizeof own);
    for (size_t i = 0; i < counter.shares.count; i++) {
        const cake__share_t *share = counter.shares.items[i];
        if (share->since >= parts->lease.until || cake__share_is_dropped(share, &parts->final))
            continue;
        if (!cake__share_is_dropped(share, &parts->current)) {
            cake__put_bytes(&seen, &share->taken, sizeof share->taken);
            continue;
        }
        for (uint32_t k = 0; k < share->seen_count; k++) {
            if (share->seen[k].run != share->part.run && !cake__run_is_successor(share->seen[k].run, txn->run))
                cake__put_bytes(&seen, &share->seen[k], sizeof share->seen[k]);
        }
        if (!cake__run_is_successor(share->part.run, txn->run) && !cake__share_is_reset(share))
            cake__put_bytes(&seen, &share->part, sizeof share->part);
    }
    /* A node that is catching up may lack a share of the baseline, or have an older version of that share. */
    cake__reader_t baseline = cake__reader(parts->lease.baseline.data, parts->lease.baseline.len);
    for (cake__part_t part; cake__baseline_next(&baseline, &part);) {
        if (!cake__run_is_successor(part.run, txn->run))
            cake__put_bytes(&seen, &part, sizeof part);
    }
    const cake__share_t head = {.part = own, .since = parts->lease.until, .is_set = true, .is_deleted = true};
    cake__share_t *reset = NULL;
    cake__txn_fail(txn, seen.err);
    if (txn->err == 0 && seen.len > sizeof own)
        cake__txn_fail(txn, cake__share_make(txn->alloc, &head, (void *)seen.data, seen.len / sizeof own, &reset));
    if (reset != NULL)
        cake__counter_put_share(&counter, reset);
    cake__free(txn->alloc, reset);
    cake__buf_free(&seen);
    cake__counter_free(&counter);
}

/* ---- clearing a collection ----------------------------------------------------------------------------------------*/

typedef struct {
    cake__counter_t counter; /* The scan is collecting the shares of this counter. */
    cake__buf_t *resets;     /* Each reset is its key, the length of its value as 32 bits, and the value. */
    cake_hlc_t as_of;
} clearing_t;

static void finish_counter(clearing_t *clearing)
{
    cake__counter_t *counter = &clearing->counter;
    cake__txn_t *txn = counter->parts->txn;
    cake__buf_t *out = clearing->resets;
    uint8_t room[CAKE_KEY_MAX];
    cake__share_t *reset = counter->shares.count == 0 ? NULL : make_setting(counter, txn->run, NULL);
    if (reset != NULL && prune_seen(counter, reset)) {
        cake__put_string(out, share_key(counter, txn->run, room));
        const size_t length_at = out->len;
        cake__put_u32(out, 0);
        cake__share_write(reset, out);
        if (out->err == 0)
            cake__store_le(out->data + length_at, out->len - length_at - sizeof(uint32_t), sizeof(uint32_t));
    }
    cake__free(txn->alloc, reset);
    cake__counter_free(counter);
}

static bool on_cleared_record(void *arg, const cake__found_t *found)
{
    clearing_t *clearing = arg;
    cake__counter_t *counter = &clearing->counter;
    if (!cake__is_element_share(found->key))
        return true;
    const cake_slice_t prefix = cake__slice(found->key.data, found->key.len - sizeof(uint64_t));
    const uint64_t run = cake__load_be((const uint8_t *)prefix.data + prefix.len, sizeof run);
    if (clearing->as_of != CAKE__PENDING && found->hlc >= clearing->as_of && run != counter->parts->txn->run)
        return true;
    if (!cake__slice_equal(prefix, cake__record_bytes(&counter->prefix))) {
        finish_counter(clearing);
        init_counter(counter, counter->parts, prefix);
    }
    return add_stored_share(counter, found);
}

bool cake__counters_prepare_resets(cake__parts_t *parts, cake_hlc_t as_of, cake__buf_t *resets)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&parts->prefix), .most = CLEARED_RECORDS_MAX};
    clearing_t clearing = {.resets = resets, .as_of = as_of};
    cake__cursor_t cursor = {0};
    if (!cake__parts_have_shares(parts))
        return true;
    init_counter(&clearing.counter, parts, range.prefix);
    cake__txn_scan(parts->txn, &range, &cursor, on_cleared_record, &clearing);
    finish_counter(&clearing);
    cake__txn_fail(parts->txn, resets->err);
    return cursor.is_over && parts->txn->err == 0;
}

void cake__counters_put_resets(cake__txn_t *txn, cake_slice_t resets)
{
    cake__reader_t reader = cake__reader(resets.data, resets.len);
    while (cake__reader_left(&reader) > 0) {
        const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        const size_t len = cake__get_u32(&reader);
        cake__txn_put(txn, key, cake__slice(cake__get_bytes(&reader, len), len), 0);
        txn->has_shares = true;
    }
}
