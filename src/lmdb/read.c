/* Reads: each in one read transaction, so each sees whole batches only. Rows are handed to callbacks where they lie
 * in the map, without a copy; only get() copies, into the document. */
#include "lmdb/lmdb.h"

#include <errno.h>
#include <time.h>

#include "base/bytes.h"
#include "storage/space.h"

#define LOOKS   2500u /* at slots in use, before what is read there is taken for long */
#define LOOK_NS 50000

/* ---- slots ------------------------------------------------------------------------------------------------------- */

void cake__lmdb_readers_init(cake__lmdb_lane_t *lane)
{
    cake__lock_init(&lane->entry);
    cake__lock_init(&lane->entry_of_long);
    atomic_init(&lane->wanted, CAKE__LMDB_SLOTS);
    for (unsigned i = 0; i < CAKE__LMDB_SLOTS; i++) {
        cake__lock_init(&lane->readers[i].lock);
        atomic_init(&lane->readers[i].is_open, false);
        atomic_init(&lane->readers[i].since, UINT64_MAX);
    }
}

void cake__lmdb_readers_destroy(cake__lmdb_lane_t *lane)
{
    for (unsigned i = 0; i < CAKE__LMDB_SLOTS; i++)
        cake__lock_destroy(&lane->readers[i].lock);
    cake__lock_destroy(&lane->entry_of_long);
    cake__lock_destroy(&lane->entry);
}

/* The caller holds the slot. The transaction is kept, because renewing one is much cheaper than beginning one. */
static void reset_reader(cake__lmdb_reader_t *reader)
{
    if (atomic_exchange(&reader->is_open, false))
        mdb_txn_reset(reader->txn);
}

void cake__lmdb_readers_reset_idle(cake__lmdb_lane_t *lane)
{
    for (cake__lmdb_reader_t *reader = lane->readers; reader < lane->readers + CAKE__LMDB_SLOTS; reader++) {
        if (atomic_load(&reader->is_open) && cake__lock_try(&reader->lock)) {
            reset_reader(reader);
            cake__lock_give(&reader->lock);
        }
    }
}

/* Takes all slots, or none: then it tells which one is in use after so many looks. A free lock goes to whoever asks
 * first, not to whoever has waited longest: so meanwhile nobody begins to read, or threads that read all the time would
 * keep the writer waiting. */
static bool take_slots(cake__lmdb_lane_t *lane, unsigned looks, unsigned *busy)
{
    const struct timespec pause = {.tv_nsec = LOOK_NS};
    unsigned count = 0;
    cake__lock_take(&lane->entry);
    atomic_store(&lane->is_entry_shut, true);
    while (count < CAKE__LMDB_SLOTS && looks > 0) {
        if (cake__lock_try(&lane->readers[count].lock))
            reset_reader(&lane->readers[count++]);
        else if (--looks > 0)
            nanosleep(&pause, NULL);
    }
    if (count == CAKE__LMDB_SLOTS)
        return true;
    *busy = count;
    while (count > 0)
        cake__lock_give(&lane->readers[--count].lock);
    atomic_store(&lane->is_entry_shut, false);
    cake__lock_give(&lane->entry);
    return false;
}

/* While long reads go on, a backup perhaps, short ones may begin, but no more long ones: so these come to an end. */
void cake__lmdb_readers_stop(cake__lmdb_lane_t *lane)
{
    unsigned busy;
    if (take_slots(lane, LOOKS, &busy))
        return;
    cake__lock_take(&lane->entry_of_long);
    do {
        atomic_store(&lane->wanted, busy);
        cake__lock_take(&lane->readers[busy].lock);
        cake__lock_give(&lane->readers[busy].lock);
        atomic_store(&lane->wanted, CAKE__LMDB_SLOTS);
    } while (!take_slots(lane, LOOKS, &busy));
    cake__lock_give(&lane->entry_of_long);
}

bool cake__lmdb_readers_try_stop(cake__lmdb_lane_t *lane)
{
    unsigned busy;
    return take_slots(lane, 1, &busy);
}

bool cake__lmdb_readers_stop_short(cake__lmdb_lane_t *lane)
{
    unsigned busy;
    return take_slots(lane, LOOKS / 25, &busy);
}

void cake__lmdb_readers_go(cake__lmdb_lane_t *lane)
{
    for (unsigned i = 0; i < CAKE__LMDB_SLOTS; i++)
        cake__lock_give(&lane->readers[i].lock);
    atomic_store(&lane->is_entry_shut, false);
    cake__lock_give(&lane->entry);
}

/* A reader that has not stored `since` yet begins its transaction later than this. */
uint64_t cake__lmdb_readers_oldest(cake__lmdb_lane_t *lane)
{
    uint64_t oldest = atomic_load(&lane->commits);
    for (unsigned i = 0; i < CAKE__LMDB_SLOTS; i++) {
        uint64_t since = atomic_load(&lane->readers[i].since);
        oldest = since < oldest ? since : oldest;
    }
    return oldest;
}

static void drop_reader(cake__lmdb_reader_t *reader)
{
    if (reader->txn != NULL)
        mdb_txn_abort(reader->txn);
    reader->txn = NULL;
    atomic_store(&reader->is_open, false);
}

void cake__lmdb_readers_close(cake__lmdb_lane_t *lane)
{
    for (unsigned i = 0; i < CAKE__LMDB_SLOTS; i++)
        drop_reader(&lane->readers[i]);
}

/* LMDB takes a snapshot by reading the last transaction's number, then the meta page of that parity. A reader that
 * is held up in between may find the page of two transactions later there, before that one is committed, and the
 * next read would go back in time. The page was its own while no transaction two ahead shows. */
static int settle_snapshot(cake__lmdb_lane_t *lane, MDB_txn *txn)
{
    MDB_envinfo info;
    int status = mdb_env_info(lane->env, &info);
    while (status == 0 && info.me_last_txnid > mdb_txn_id(txn) + 1) {
        mdb_txn_reset(txn);
        status = mdb_txn_renew(txn);
        if (status == 0)
            status = mdb_env_info(lane->env, &info);
    }
    return status;
}

/* Gives the slot a snapshot of the latest commit. Returns a code of LMDB. */
static int refresh_reader(cake__lmdb_lane_t *lane, cake__lmdb_reader_t *reader)
{
    MDB_envinfo info;
    if (atomic_load(&reader->is_open) && mdb_env_info(lane->env, &info) == 0 &&
        info.me_last_txnid == mdb_txn_id(reader->txn))
        return 0;
    reset_reader(reader);
    int code =
        reader->txn == NULL ? mdb_txn_begin(lane->env, NULL, MDB_RDONLY, &reader->txn) : mdb_txn_renew(reader->txn);
    atomic_store(&reader->is_open, code == 0);
    return code == 0 ? settle_snapshot(lane, reader->txn) : code;
}

/* Each thread looks for a free slot from another one on, which its stack tells: so they seldom meet. If all are in use
 * it looks again, and does not wait for a certain one: what is read there may take for ever. */
static cake__lmdb_reader_t *take_slot(cake__lmdb_lane_t *lane)
{
    const struct timespec pause = {.tv_nsec = LOOK_NS};
    uintptr_t place = (uintptr_t)&lane; /* on this thread's stack */
    unsigned first = (unsigned)(cake__mix64(place >> 16) % CAKE__LMDB_SLOTS);
    for (;; nanosleep(&pause, NULL)) {
        if (atomic_load_explicit(&lane->is_entry_shut, memory_order_relaxed)) {
            cake__lock_take(&lane->entry);
            cake__lock_give(&lane->entry);
        }
        for (unsigned i = 0; i < CAKE__LMDB_SLOTS; i++) {
            unsigned at = (first + i) % CAKE__LMDB_SLOTS;
            if (at != atomic_load_explicit(&lane->wanted, memory_order_relaxed) &&
                cake__lock_try(&lane->readers[at].lock))
                return &lane->readers[at];
        }
    }
}

int cake__lmdb_reader_take(cake__lmdb_lane_t *lane, cake__lmdb_reader_t **out)
{
    cake__lmdb_reader_t *reader = take_slot(lane);
    atomic_store(&reader->since, atomic_load(&lane->commits));
    int code = lane->env == NULL ? EIO : refresh_reader(lane, reader); /* EIO: it could not be opened again */
    *out = code == 0 ? reader : NULL;
    if (code != 0) {
        drop_reader(reader);
        atomic_store(&reader->since, UINT64_MAX);
        cake__lock_give(&reader->lock);
    }
    return cake__lmdb_err(code);
}

int cake__lmdb_reader_take_long(cake__lmdb_lane_t *lane, cake__lmdb_reader_t **out)
{
    cake__lock_take(&lane->entry_of_long);
    cake__lock_give(&lane->entry_of_long);
    return cake__lmdb_reader_take(lane, out);
}

void cake__lmdb_reader_give(cake__lmdb_reader_t *reader)
{
    atomic_store_explicit(&reader->since, UINT64_MAX, memory_order_release);
    cake__lock_give(&reader->lock);
}

/* ---- reads ------------------------------------------------------------------------------------------------------- */

/* MDB_NOTFOUND when this snapshot does not have it. */
static int find_fresh(cake__lmdb_lane_t *lane, MDB_txn *txn, cake_slice_t keyspace, int64_t *number)
{
    MDB_val key = cake__val(keyspace.data, keyspace.len), value;
    int code = mdb_get(txn, lane->tables[CAKE__TABLE_NAMES], &key, &value);
    if (code == 0 && value.mv_size != 4)
        code = MDB_CORRUPTED;
    if (code == 0)
        *number = (int64_t)cake__load_le(value.mv_data, 4);
    return code;
}

static int begin(cake_storage_t *storage, cake_slice_t keyspace, bool is_long, cake__table_ref_t *ref,
                 cake__lmdb_reader_t **reader)
{
    cake__lmdb_t *lmdb = cake__lmdb_of(storage);
    int64_t number = cake__names_number(&lmdb->names, keyspace);
    if (number == CAKE__NAME_UNKNOWN)
        return CAKE_ENOTFOUND;
    cake__lmdb_lane_t *lane = &lmdb->lanes[cake__lane_of(keyspace, lmdb->lane_count)];
    int err = is_long ? cake__lmdb_reader_take_long(lane, reader) : cake__lmdb_reader_take(lane, reader);
    if (err == 0 && number == CAKE__NAME_FRESH) {
        err = cake__lmdb_err(find_fresh(lane, (*reader)->txn, keyspace, &number));
        if (err != 0)
            cake__lmdb_reader_give(*reader);
    }
    if (err == 0)
        *ref = (cake__table_ref_t){lane, (*reader)->txn, (uint32_t)number, NULL};
    return err;
}

static int finish(const cake__table_ref_t *ref, cake__lmdb_reader_t *reader, int code, int from_fn)
{
    if (code != 0 && code != MDB_NOTFOUND)
        cake__log(&ref->lane->storage->log, CAKE_LOG_ERROR, "%s: %s", ref->lane->path, mdb_strerror(code));
    cake__lmdb_reader_give(reader);
    return from_fn != 0 ? from_fn : cake__lmdb_err(code);
}

int cake__lmdb_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    cake__table_ref_t ref;
    cake__lmdb_reader_t *reader;
    cake__lmdb_row_t stored;
    const cake_row_t *row = &stored.row;
    *doc = NULL;
    int err = begin(storage, keyspace, false, &ref, &reader), from_doc = 0;
    if (err != 0)
        return err;
    int code = cake__lmdb_get_row(&ref, key, &stored);
    if (code == 0)
        from_doc = cake__lmdb_verify_row(&ref.lane->storage->verifier, keyspace, row, true);
    if (code == 0 && row->is_tombstone) {
        code = MDB_NOTFOUND;
    } else if (code == 0 && from_doc == 0) {
        *doc = cake_doc_new(&ref.lane->storage->alloc, key, row->value, row->hlc, row->dot);
        from_doc = *doc == NULL ? CAKE_ENOMEM : 0;
    }
    return finish(&ref, reader, code, from_doc);
}

int cake__lmdb_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count, cake_row_fn fn,
                     void *arg)
{
    cake__table_ref_t ref;
    cake__lmdb_reader_t *reader;
    int code = 0, from_fn = 0, err = begin(storage, keyspace, false, &ref, &reader);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? 0 : err;
    for (size_t i = 0; i < count && code == 0 && from_fn == 0; i++) {
        cake__lmdb_row_t stored;
        uint8_t key[CAKE_KEY_MAX];
        code = cake__lmdb_fetch_row(&ref, &ids[i], key, &stored);
        if (code == 0)
            from_fn = cake__lmdb_verify_row(&ref.lane->storage->verifier, keyspace, &stored.row, true);
        if (code == 0 && from_fn == 0)
            from_fn = fn(arg, &stored.row);
        else if (code == MDB_NOTFOUND)
            code = 0;
    }
    return finish(&ref, reader, code, from_fn);
}

/* Between the walk through all rows and the callback. done: stops the walk without being an error. */
typedef struct scan {
    const cake_scan_t *range;
    cake__verifier_t *verifier;
    cake_slice_t keyspace;
    cake_row_fn fn;
    void *arg;
    size_t count;
    bool is_done;
    const cake_slice_t *skip_key; /* See cake_scan_skip_key. */
    bool is_skipping;             /* The walk has stopped in order to continue at skip_key. */
} scan_t;

static int tell_key(const scan_t *scan, const cake_row_t *row)
{
    cake_row_t out = *row;
    out.value = cake__slice(NULL, 0);
    return scan->fn(scan->arg, &out);
}

static int scan_row(void *arg, const cake_row_t *row)
{
    scan_t *scan = arg;
    const cake_scan_t *range = scan->range;
    scan->is_done = !cake__slice_has_prefix(row->key, range->prefix);
    if (scan->is_done)
        return CAKE_ECANCELED;
    if (range->after.len > 0 && cake__slice_equal(row->key, range->after))
        return 0;
    int err = cake__lmdb_verify_row(scan->verifier, scan->keyspace, row, !range->keys_only);
    if (err != 0 || (row->is_tombstone && scan->skip_key == NULL))
        return err;
    err = range->keys_only ? tell_key(scan, row) : scan->fn(scan->arg, row);
    scan->is_done = err == 0 && !row->is_tombstone && ++scan->count == range->limit;
    scan->is_skipping = err == 0 && !scan->is_done && scan->skip_key != NULL && scan->skip_key->len > 0;
    return scan->is_done || scan->is_skipping ? CAKE_ECANCELED : err;
}

int cake__lmdb_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn, void *arg)
{
    cake__table_ref_t ref;
    cake__lmdb_reader_t *reader;
    scan_t scan = {range, &cake__lmdb_of(storage)->verifier,      keyspace, fn,
                   arg,   .skip_key = cake_scan_skip_key(fn, arg)};
    int from_fn, err = begin(storage, keyspace, true, &ref, &reader);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? 0 : err;
    bool from_after = cake__slice_compare(range->after, range->prefix) >= 0;
    int code = cake__lmdb_each_row(&ref, from_after ? range->after : range->prefix, scan_row, &scan, &from_fn);
    while (code == 0 && scan.is_skipping) {
        uint8_t from[CAKE_KEY_MAX]; /* The walk still reads its start key after fn has overwritten skip_key. */
        memcpy(from, scan.skip_key->data, scan.skip_key->len);
        scan.is_skipping = false;
        code = cake__lmdb_each_row(&ref, cake__slice(from, scan.skip_key->len), scan_row, &scan, &from_fn);
    }
    return finish(&ref, reader, code, scan.is_done ? 0 : from_fn);
}

static int metadata_row(void *arg, const cake_row_t *row)
{
    const scan_t *scan = arg;
    const int err = cake__lmdb_verify_row(scan->verifier, scan->keyspace, row, false);
    return err != 0 ? err : tell_key(scan, row);
}

int cake__lmdb_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg)
{
    cake__table_ref_t ref;
    cake__lmdb_reader_t *reader;
    scan_t scan = {NULL, &cake__lmdb_of(storage)->verifier, keyspace, fn, arg};
    int from_fn, err = begin(storage, keyspace, true, &ref, &reader);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? 0 : err;
    int code = cake__lmdb_each_row(&ref, cake__slice(NULL, 0), metadata_row, &scan, &from_fn);
    return finish(&ref, reader, code, from_fn);
}

int cake__lmdb_metas(cake_storage_t *storage, unsigned number, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    cake__lmdb_t *lmdb = cake__lmdb_of(storage);
    cake__lmdb_reader_t *reader;
    MDB_cursor *cursor;
    if (number >= lmdb->lane_count)
        return CAKE_EINVAL;
    cake__lmdb_lane_t *lane = &lmdb->lanes[number];
    if (cake__space_is_asked(prefix))
        return cake__lmdb_report_space(lane, fn, arg);
    if (cake__verifier_accept(&lmdb->verifier, prefix))
        return 0;
    int from_fn = 0, err = cake__lmdb_reader_take(lane, &reader);
    if (err != 0)
        return err;
    cake__table_ref_t ref = {lane, reader->txn, 0, NULL};
    uint32_t version = 0;
    int code = cake__lmdb_get_version(reader->txn, lane->tables[CAKE__TABLE_ABOUT], &version);
    if (code == 0)
        code = mdb_cursor_open(reader->txn, lane->tables[CAKE__TABLE_METAS], &cursor);
    if (code == 0) {
        MDB_val name = cake__val(prefix.data, prefix.len), value;
        code = mdb_cursor_get(cursor, &name, &value, prefix.len == 0 ? MDB_FIRST : MDB_SET_RANGE);
        while (code == 0 && from_fn == 0 && cake__slice_has_prefix(cake__val_slice(name), prefix)) {
            if ((code = cake__lmdb_verify_meta(&lmdb->verifier, version, name, &value)) != 0)
                break;
            from_fn = fn(arg, cake__val_slice(name), cake__val_slice(value));
            code = mdb_cursor_get(cursor, &name, &value, MDB_NEXT);
        }
        mdb_cursor_close(cursor);
    }
    return finish(&ref, reader, code == MDB_NOTFOUND ? 0 : code, from_fn);
}
