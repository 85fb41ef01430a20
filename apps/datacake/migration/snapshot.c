#include "migration/snapshot.h"

#include "input/unpack.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define EOF_MARK_BYTES 40u
#define NAME_THE_FILE  "it is append-only data, which has to be read twice; name the file or its directory instead"

/* This is the state of one pass over the file. */
typedef struct snapshot_pass {
    snapshot_t *snapshot;
    problem_t *problem;
    loader_t loader;
    bool writes;
    bool is_base;   /* The RDB data is the base of an append-only directory. */
    bool has_input; /* The reader has received the first bytes. */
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
    const uint64_t rest = snapshot->on_command == NULL ? UINT64_MAX : snapshot->end - pass->file_bytes;
    const size_t size = rest < sizeof(pass->block) ? (size_t)rest : sizeof(pass->block);
    ssize_t got = 0;
    do
        got = snapshot->start < 0 ? read(snapshot->file, pass->block, size)
                                  : pread(snapshot->file, pass->block, size, snapshot->start + (off_t)pass->file_bytes);
    while (got < 0 && errno == EINTR);
    if (got < 0)
        return pass_cannot_read(pass, strerror(errno));
    if (pass->writes)
        progress_show(snapshot->progress, snapshot->earlier_bytes + pass->file_bytes,
                      snapshot->commands != NULL ? *snapshot->commands : snapshot->earlier_keys + snapshot->keys);
    pass->unread = pass->block;
    pass->unread_len = (size_t)got;
    pass->file_bytes += (uint64_t)got;
    pass->is_at_end = got == 0;
    return snapshot->poll == NULL || snapshot->poll(snapshot->arg);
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

/* A pipe cannot be examined in advance, so its first bytes are examined here. */
static int pass_rdb_input(void *arg, void *data, size_t capacity, size_t *len)
{
    snapshot_pass_t *pass = arg;
    const int err = pass_input(pass, data, capacity, len);
    const bool is_first = !pass->has_input;
    pass->has_input = true;
    if (err != 0 || !is_first || !aof_is_file((cake_slice_t){data, *len}))
        return err;
    pass_cannot_read(pass, NAME_THE_FILE);
    return CAKE_ECANCELED;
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
    if (pass->writes)
        return loader_read(&pass->loader, pass->reader, key);
    if (snapshot->check_key != NULL && !snapshot->check_key(snapshot->arg, key->name))
        return CAKE_ECANCELED;
    const bool is_consistent = target_mode(pass->loader.target, key->db) == DB_CONSISTENT;
    return loader_check(pass->loader.target, pass->reader, key,
                        is_consistent ? &snapshot->consistent_size : &snapshot->other_size);
}

static bool record_is_named(const cake_rdb_record_t *record, const char *name)
{
    return record->name.len == strlen(name) && memcmp(record->name.data, name, record->name.len) == 0;
}

/* Redis marks the RDB data at the start of an append-only file: aof-base since version 7, and aof-preamble before. In
 * the older layout, the later writes are in the same file. */
static bool record_marks_append_only(const cake_rdb_record_t *record)
{
    int64_t is_set = 0;
    return record->kind == CAKE_RDB_AUX &&
           (record_is_named(record, "aof-base") || record_is_named(record, "aof-preamble")) &&
           read_integer(record->value.data, record->value.len, &is_set) && is_set != 0;
}

/* Returns whether the file begins with RDB data, and sets *has_commands if it begins with commands. */
static bool snapshot_begins_with_rdb(snapshot_t *snapshot, bool *has_commands)
{
    problem_t problem = {0};
    snapshot_pass_t pass = {.snapshot = snapshot, .problem = &problem, .unpack.accepts_rdb = true};
    char start[16];
    size_t len = 0;
    const bool is_rdb =
        pass_input(&pass, start, sizeof(start), &len) != 0 || cake_rdb_is_file((cake_slice_t){start, len});
    *has_commands = !is_rdb && aof_is_file((cake_slice_t){start, len});
    unpack_end(&pass.unpack);
    return is_rdb;
}

snapshot_format_t snapshot_detect(snapshot_t *snapshot)
{
    problem_t problem = {0};
    snapshot_pass_t pass = {.snapshot = snapshot, .problem = &problem, .unpack.accepts_rdb = true};
    cake_rdb_record_t record = {.kind = CAKE_RDB_AUX};
    bool is_aof = false;
    if (snapshot->start < 0)
        return SNAPSHOT_RDB;
    if (!snapshot_begins_with_rdb(snapshot, &is_aof))
        return is_aof ? SNAPSHOT_AOF : SNAPSHOT_UNKNOWN;
    if (cake_rdb_reader_open(pass_input, &pass, NULL, &pass.reader) == 0)
        while (!is_aof && record.kind == CAKE_RDB_AUX && cake_rdb_next(pass.reader, &record) == 0)
            is_aof = record_marks_append_only(&record);
    cake_rdb_reader_close(pass.reader);
    unpack_end(&pass.unpack);
    return is_aof ? SNAPSHOT_AOF : SNAPSHOT_RDB;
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
    pass->is_base |= record_marks_append_only(record) && record_is_named(record, "aof-base");
    if (record_marks_append_only(record) && pass->snapshot->on_command == NULL) {
        pass_cannot_read(pass, NAME_THE_FILE);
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
           pass_cannot_read(pass, "more data follows the RDB data; import each file alone");
}

static bool pass_read_rdb(snapshot_pass_t *pass)
{
    cake_rdb_record_t record = {0};
    if (cake_rdb_reader_open(pass_rdb_input, pass, NULL, &pass->reader) != 0)
        return problem_no_memory(pass->problem);
    int err = 0;
    while (err == 0 && (err = cake_rdb_next(pass->reader, &record)) == 0 && record.kind != CAKE_RDB_END)
        err = pass_take_record(pass, &record);
    if (err != 0 && err != CAKE_ECANCELED)
        pass_cannot_read(pass, cake_rdb_reader_error(pass->reader));
    return err == 0 && (pass->snapshot->on_command != NULL || pass_check_end(pass)) && loader_flush(&pass->loader);
}

static bool pass_read_append_only(snapshot_pass_t *pass)
{
    snapshot_t *snapshot = pass->snapshot;
    bool has_commands = false;
    if (snapshot_begins_with_rdb(snapshot, &has_commands) && !pass_read_rdb(pass))
        return false;
    if (pass->is_base && !snapshot->is_part)
        return pass_cannot_read(pass, "it is the base of an append-only directory, and lacks the writes since the last "
                                      "rewrite; import the whole directory");
    const aof_input_t input = {snapshot->name, cake_rdb_reader_offset(pass->reader), cake_rdb_reader_rest(pass->reader),
                               pass_input, pass};
    return aof_read(&input, snapshot->on_command, snapshot->command_arg, pass->problem);
}

static bool snapshot_read(snapshot_t *snapshot, target_t *target, bool writes)
{
    snapshot_pass_t pass = {.snapshot = snapshot,
                            .problem = target->problem,
                            .loader.target = target,
                            .writes = writes,
                            .unpack.accepts_rdb = true};
    snapshot->dbs = 0;
    snapshot->keys = snapshot->expired_keys = snapshot->libraries = snapshot->stream_db = 0;
    snapshot->consistent_size = snapshot->other_size = (data_size_t){0};
    const bool has_succeeded = snapshot->on_command == NULL ? pass_read_rdb(&pass) : pass_read_append_only(&pass);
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
