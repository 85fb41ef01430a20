#include "migration/snapshot.h"

#include "input/unpack.h"
#include "migration/loader.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define EOF_MARK_BYTES 40u

/* This is the state of one pass over the file. */
typedef struct snapshot_pass {
    snapshot_t *snapshot;
    problem_t *problem;
    loader_t loader;
    bool writes;
    cake_rdb_reader_t *reader;
    unpack_t unpack;
    uint64_t file_bytes; /* This many bytes of the file have been read. */
    bool is_at_end;
    const char *unread; /* These bytes of the block have not been decompressed. */
    size_t unread_len;
    char block[64u << 10];
} snapshot_pass_t;

static bool pass_cannot_read(const snapshot_pass_t *pass, const char *reason)
{
    return problem_set(pass->problem, PROBLEM_FATAL, "cannot read %s: %s", pass->snapshot->name, reason);
}

static bool pass_read_block(snapshot_pass_t *pass)
{
    const snapshot_t *snapshot = pass->snapshot;
    ssize_t got = 0;
    do
        got = snapshot->start < 0
                  ? read(snapshot->file, pass->block, sizeof(pass->block))
                  : pread(snapshot->file, pass->block, sizeof(pass->block), snapshot->start + (off_t)pass->file_bytes);
    while (got < 0 && errno == EINTR);
    if (got < 0)
        return pass_cannot_read(pass, strerror(errno));
    if (pass->writes)
        progress_show(snapshot->progress, pass->file_bytes, snapshot->keys);
    pass->unread = pass->block;
    pass->unread_len = (size_t)got;
    pass->file_bytes += (uint64_t)got;
    pass->is_at_end = got == 0;
    return snapshot->poll == NULL || snapshot->poll(snapshot->poll_arg);
}

static int pass_input(void *arg, void *data, size_t capacity, size_t *len)
{
    snapshot_pass_t *pass = arg;
    for (;;) {
        const int err =
            unpack_step(&pass->unpack, &pass->unread, &pass->unread_len, pass->is_at_end, data, capacity, len);
        if (err != 0)
            pass_cannot_read(pass, err == CAKE_EPARSE ? pass->unpack.message : cake_strerror(err));
        if (err == 0 && (*len > 0 || pass->is_at_end))
            return 0;
        if (err != 0 || !pass_read_block(pass))
            return CAKE_ECANCELED;
    }
}

bool snapshot_may_be_rdb(snapshot_t *snapshot)
{
    problem_t problem = {0};
    snapshot_pass_t pass = {.snapshot = snapshot, .problem = &problem, .unpack.accepts_rdb = true};
    char start[16];
    size_t len = 0;
    const bool may_be_rdb = snapshot->start < 0 || pass_input(&pass, start, sizeof(start), &len) != 0 ||
                            cake_rdb_is_file((cake_slice_t){start, len});
    unpack_end(&pass.unpack);
    return may_be_rdb;
}

static int pass_take_key(snapshot_pass_t *pass, const cake_rdb_record_t *key)
{
    snapshot_t *snapshot = pass->snapshot;
    if (snapshot->only_db != SNAPSHOT_ALL_DBS && snapshot->only_db != key->db)
        return 0;
    if (key->expires_ms != 0 && key->expires_ms <= snapshot->expired_ms) {
        snapshot->expired_keys++;
        return 0;
    }
    snapshot->keys++;
    snapshot->dbs |= key->db < CAKE_REDIS_DBS_MAX ? 1u << key->db : 0;
    return pass->writes ? loader_read(&pass->loader, pass->reader, key)
                        : loader_check(pass->loader.target, pass->reader, key);
}

static bool record_is_named(const cake_rdb_record_t *record, const char *name)
{
    return record->name.len == strlen(name) && memcmp(record->name.data, name, record->name.len) == 0;
}

/* Redis marks the RDB data at the start of an append-only file: aof-base since version 7, and aof-preamble before. In
 * the older layout, the later writes are in the same file, where pass_check_end finds them. */
static bool record_marks_append_only_base(const cake_rdb_record_t *record)
{
    int64_t is_base = 0;
    return record_is_named(record, "aof-base") && read_integer(record->value.data, record->value.len, &is_base) &&
           is_base != 0;
}

static int pass_take_record(snapshot_pass_t *pass, const cake_rdb_record_t *record)
{
    int64_t db = 0;
    if (record->kind == CAKE_RDB_KEY)
        return pass_take_key(pass, record);
    if (record->kind == CAKE_RDB_FUNCTION) {
        pass->snapshot->libraries++;
        return !pass->writes || loader_add_library(pass->loader.target, record->value) ? 0 : CAKE_ECANCELED;
    }
    if (record_marks_append_only_base(record)) {
        pass_cannot_read(pass, "it is the base of an append-only file, and lacks the writes since the last rewrite; "
                               "run SAVE on a Redis server that has loaded the directory, and import its dump.rdb");
        return CAKE_ECANCELED;
    }
    if (pass->writes && record_is_named(record, CAKE_RDB_AUX_MODULE)) {
        progress_clear(pass->snapshot->progress);
        fprintf(stderr,
                "warning: data that the module %s keeps outside of keys, such as index definitions, is not copied\n",
                QUOTED(record->value));
    }
    if (record_is_named(record, "repl-stream-db") && read_integer(record->value.data, record->value.len, &db) &&
        db >= 0)
        pass->snapshot->stream_db = (uint64_t)db;
    return 0;
}

/* A snapshot from a replica connection can end with the EOF mark, which consists of hexadecimal digits. Other data
 * after the checksum would be lost. */
static bool pass_check_end(snapshot_pass_t *pass)
{
    char rest[EOF_MARK_BYTES + 2] = "";
    const cake_slice_t buffered = cake_rdb_reader_rest(pass->reader);
    size_t total = buffered.len;
    if (total > 0 && total <= EOF_MARK_BYTES)
        memcpy(rest, buffered.data, total);
    for (size_t len = 1; len > 0 && total <= EOF_MARK_BYTES; total += len)
        if (pass_input(pass, rest + total, EOF_MARK_BYTES + 1 - total, &len) != 0)
            return false;
    return total == 0 || (total == EOF_MARK_BYTES && strspn(rest, "0123456789abcdef") == total) ||
           pass_cannot_read(
               pass,
               "more data follows the RDB data; import each file alone, and use SAVE instead of an append-only file");
}

static bool snapshot_read(snapshot_t *snapshot, target_t *target, bool writes)
{
    snapshot_pass_t pass = {.snapshot = snapshot,
                            .problem = target->problem,
                            .loader.target = target,
                            .writes = writes,
                            .unpack.accepts_rdb = true};
    cake_rdb_record_t record = {0};
    snapshot->dbs = 0;
    snapshot->keys = snapshot->expired_keys = snapshot->libraries = snapshot->stream_db = 0;
    if (cake_rdb_reader_open(pass_input, &pass, NULL, &pass.reader) != 0)
        return problem_no_memory(target->problem);
    int err = 0;
    while (err == 0 && (err = cake_rdb_next(pass.reader, &record)) == 0 && record.kind != CAKE_RDB_END)
        err = pass_take_record(&pass, &record);
    if (err != 0 && err != CAKE_ECANCELED)
        pass_cannot_read(&pass, cake_rdb_reader_error(pass.reader));
    const bool has_succeeded = err == 0 && pass_check_end(&pass) && loader_flush(&pass.loader);
    cake_rdb_reader_close(pass.reader);
    loader_free(&pass.loader);
    unpack_end(&pass.unpack);
    return has_succeeded;
}

bool snapshot_check(snapshot_t *snapshot, target_t *target)
{
    return snapshot_read(snapshot, target, false);
}

bool snapshot_load(snapshot_t *snapshot, target_t *target)
{
    return snapshot_read(snapshot, target, true) && target_check_evictions(target);
}
