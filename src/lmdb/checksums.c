/* checksums.c stores the checksums of metas (storage/checksum.h), and changes a file between versions 3 and 4.
 *
 * In version 4, every meta ends with its checksum. A record says itself whether it has one (rows.c), so the records of
 * version 3 stay as they are. A file changes to version 4 before its first put, and not when it is opened, because a
 * full disk must not prevent reads and deletes. Older versions of Datacake refuse a file of version 4. */
#include "lmdb/lmdb.h"

#include <errno.h>

#include "base/bytes.h"

int cake__lmdb_verify_meta(const cake__verifier_t *verifier, uint32_t version, MDB_val name, MDB_val *value)
{
    if (version <= CAKE__LMDB_PLAIN)
        return 0;
    if (value->mv_size < CAKE__CHECKSUM_BYTES)
        return MDB_CORRUPTED;
    value->mv_size -= CAKE__CHECKSUM_BYTES;
    const uint64_t checksum = cake__load_le((const uint8_t *)value->mv_data + value->mv_size, CAKE__CHECKSUM_BYTES);
    const int err = cake__verify_meta(verifier, cake__val_slice(name), cake__val_slice(*value), checksum);
    return err == 0 ? 0 : MDB_CORRUPTED;
}

int cake__lmdb_put_meta(MDB_txn *txn, MDB_dbi metas, uint32_t version, cake_slice_t name, cake_slice_t value)
{
    const size_t checksum_bytes = version > CAKE__LMDB_PLAIN ? CAKE__CHECKSUM_BYTES : 0;
    MDB_val key = cake__val(name.data, name.len), stored = cake__val(NULL, value.len + checksum_bytes);
    const int code = mdb_put(txn, metas, &key, &stored, MDB_RESERVE);
    if (code == 0 && value.data != NULL)
        memcpy(stored.mv_data, value.data, value.len);
    if (code == 0 && checksum_bytes > 0)
        cake__store_le((uint8_t *)stored.mv_data + value.len, cake__meta_checksum(name, value), CAKE__CHECKSUM_BYTES);
    return code;
}

/* ---- Changing the version ---------------------------------------------------------------------------------------- */

/* The meta is copied first, because LMDB may move it during the put. */
static int rewrite_meta(cake__lmdb_lane_t *lane, MDB_txn *txn, uint32_t version, MDB_val name, MDB_val value)
{
    cake__buf_t copy = {.alloc = &lane->storage->alloc};
    int code = cake__lmdb_verify_meta(&lane->storage->verifier, lane->version, name, &value);
    cake__put_bytes(&copy, name.mv_data, name.mv_size);
    cake__put_bytes(&copy, value.mv_data, value.mv_size);
    if (code == 0 && copy.err != 0)
        code = ENOMEM;
    if (code == 0)
        code = cake__lmdb_put_meta(txn, lane->tables[CAKE__TABLE_METAS], version, cake__slice(copy.data, name.mv_size),
                                   cake__slice(copy.data + name.mv_size, value.mv_size));
    cake__buf_free(&copy);
    return code;
}

/* A put replaces the node under the cursor, so the walk finds its position again by the name. */
static int rewrite_metas(cake__lmdb_lane_t *lane, MDB_txn *txn, uint32_t version)
{
    uint8_t last[CAKE__META_NAME_MAX];
    MDB_cursor *cursor;
    MDB_val name, value;
    int code = mdb_cursor_open(txn, lane->tables[CAKE__TABLE_METAS], &cursor);
    if (code != 0)
        return code;
    while (code == 0 && (code = mdb_cursor_get(cursor, &name, &value, MDB_NEXT)) == 0) {
        code = name.mv_size > sizeof last ? MDB_CORRUPTED : 0;
        if (code == 0)
            name.mv_data = memcpy(last, name.mv_data, name.mv_size);
        if (code == 0)
            code = rewrite_meta(lane, txn, version, name, value);
        if (code == 0)
            code = mdb_cursor_get(cursor, &name, &value, MDB_SET);
    }
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? 0 : code;
}

static int apply_version(cake__lmdb_lane_t *lane, MDB_txn *txn, void *arg)
{
    const uint32_t version = *(const uint32_t *)arg;
    int code = rewrite_metas(lane, txn, version);
    if (code == 0 && version == CAKE__LMDB_PLAIN)
        code = cake__lmdb_drop_checksums(lane, txn);
    return code != 0 ? code : cake__lmdb_put_version(txn, lane->tables[CAKE__TABLE_ABOUT], version);
}

int cake__lmdb_change_version(cake__lmdb_lane_t *lane, uint32_t version)
{
    if (lane->version == version)
        return 0;
    const int err = cake__lmdb_write_change(lane, &(cake__lmdb_change_t){apply_version, &version}, false);
    if (err != 0)
        return err;
    lane->version = version;
    cake__log(&lane->storage->log, CAKE_LOG_INFO, "%s: changed to format version %u, which has %s", lane->path, version,
              version == CAKE__LMDB_PLAIN ? "no checksums" : "checksums");
    return 0;
}

/* ---- Verifying a whole file -------------------------------------------------------------------------------------- */

typedef struct {
    cake__verifier_t *verifier;
    cake_slice_t keyspace;
} verification_t;

static int verify_row(void *arg, const cake_row_t *row)
{
    const verification_t *verification = arg;
    return cake__lmdb_verify_row(verification->verifier, verification->keyspace, row, true);
}

static int verify_keyspace(cake__table_ref_t *ref, cake__verifier_t *verifier, MDB_val name, MDB_val number)
{
    verification_t verification = {verifier, cake__val_slice(name)};
    int err = 0;
    if (number.mv_size != sizeof ref->keyspace)
        return MDB_CORRUPTED;
    ref->keyspace = (uint32_t)cake__load_le(number.mv_data, sizeof ref->keyspace);
    const int code = cake__lmdb_each_row(ref, cake__slice(NULL, 0), verify_row, &verification, &err);
    return err != 0 ? MDB_CORRUPTED : code;
}

static int verify_table(cake__table_ref_t *ref, cake__verifier_t *verifier, cake__lmdb_table_t table)
{
    MDB_cursor *cursor;
    MDB_val name, value;
    int code = mdb_cursor_open(ref->txn, ref->lane->tables[table], &cursor);
    if (code != 0)
        return code;
    while (code == 0 && (code = mdb_cursor_get(cursor, &name, &value, MDB_NEXT)) == 0)
        code = table == CAKE__TABLE_NAMES ? verify_keyspace(ref, verifier, name, value)
                                          : cake__lmdb_verify_meta(verifier, CAKE__LMDB_VERSION, name, &value);
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? 0 : code;
}

int cake__lmdb_verify_checksums(cake__lmdb_lane_t *lane, MDB_txn *txn, cake__verifier_t *verifier, bool has_rows)
{
    cake__table_ref_t ref = {lane, txn, 0, NULL};
    uint32_t version = 0;
    int code = cake__lmdb_get_version(txn, lane->tables[CAKE__TABLE_ABOUT], &version);
    if (code != 0 || version != CAKE__LMDB_VERSION || verifier->is_off)
        return code;
    code = verify_table(&ref, verifier, CAKE__TABLE_METAS);
    return code != 0 || !has_rows ? code : verify_table(&ref, verifier, CAKE__TABLE_NAMES);
}

int cake__lmdb_remove_checksums(cake__lmdb_lane_t *lane)
{
    cake__verifier_t verifier = {.dir = lane->storage->dir, .log = &lane->storage->log};
    cake__lmdb_reader_t *reader;
    if (lane->version == CAKE__LMDB_PLAIN)
        return 0;
    int err = cake__lmdb_err(cake__lmdb_check_pages(lane));
    if (err == 0 && (err = cake__lmdb_reader_take(lane, &reader)) == 0) {
        err = cake__lmdb_err(cake__lmdb_verify_checksums(lane, reader->txn, &verifier, true));
        cake__lmdb_reader_give(reader);
        cake__lmdb_readers_reset_idle(lane);
    }
    if (err != CAKE_ECORRUPT)
        return err != 0 ? err : cake__lmdb_change_version(lane, CAKE__LMDB_PLAIN);
    cake__log(
        verifier.log, CAKE_LOG_WARN,
        "%s is damaged, so it keeps its checksums, and older versions cannot open it; reads may return changed values",
        lane->path);
    return 0;
}
