/* export_rdb.c implements `datacake export --format rdb`. It scans each database through the Redis port, and reads each
 * key together with its expiry time in a transaction. */
#include "migration/rdb_commands.h"

#include "redis_client/keys.h"
#include "redis_client/target.h"

#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define ALL_DBS UINT64_MAX

/* A key is read again if its type changes between the probe and the read. */
#define READ_ATTEMPTS 10u

/* These bits of a node's SCAN cursor count how often the node has lost the cursor and restarted the scan. */
#define CURSOR_RESTARTS 31u

typedef struct rdb_export {
    problem_t problem;
    target_t *target;
    cake_rdb_writer_t *writer;
    text_t pattern;
    key_page_t page;
    json_t *seen; /* The names of this object are the keys of the current database that have been written. */
    unsigned db;
    uint64_t keys;
    bool reads_quorum, is_catching_up;
    bool has_old_node; /* The node is older than version 0.5.0, and cannot read a quorum. */
} rdb_export_t;

static int write_output(void *arg, const void *data, size_t len)
{
    if (fwrite(data, 1, len, stdout) == len && fflush(stdout) == 0)
        return 0;
    end_without_reader();
    problem_set(arg, PROBLEM_FATAL, "cannot write to standard output: %s", strerror(errno));
    return CAKE_ECANCELED;
}

static bool export_check(rdb_export_t *export, int err)
{
    if (err != 0 && err != CAKE_ECANCELED)
        problem_set(&export->problem, PROBLEM_FATAL, "cannot encode the data: %s%s", cake_strerror(err),
                    err == CAKE_ENOMEM ? "" : "; check that all nodes run the version of this command");
    return err == 0;
}

static int on_element(void *arg, const cake_rdb_element_t *element)
{
    return cake_rdb_write_element(arg, element);
}

static value_form_t export_form(const rdb_export_t *export)
{
    return target_mode(export->target, export->db) == DB_CONSISTENT ? VALUE_DUMP : VALUE_ELEMENTS;
}

static bool export_key(rdb_export_t *export, const probed_key_t *key, long long expires_ms, const redisReply *value)
{
    const cake_rdb_record_t record = {.kind = CAKE_RDB_KEY,
                                      .name = key->name,
                                      .type = key->type,
                                      .db = export->db,
                                      .expires_ms = expires_ms > 0 ? (uint64_t)expires_ms : 0};
    if (value->type == REDIS_REPLY_ERROR)
        return problem_set(&export->problem, PROBLEM_FATAL, "cannot read key %s in database %u: %s", QUOTED(key->name),
                           export->db, value->str);
    if (value->type == REDIS_REPLY_NIL || (value->type == REDIS_REPLY_ARRAY && value->elements == 0))
        return true;
    if (export_form(export) != VALUE_DUMP) {
        /* In the modes data and cache, SCAN can return a key twice, and Redis cannot load a file that repeats a key. */
        if (json_object_getn(export->seen, key->name.data, key->name.len) != NULL)
            return true;
        if (json_object_setn_new_nocheck(export->seen, key->name.data, key->name.len, json_true()) != 0)
            return problem_no_memory(&export->problem);
    }
    export->keys++;
    if (export_form(export) == VALUE_DUMP)
        return export_check(export, cake_rdb_write_dump(export->writer, &record, reply_bytes(value)));
    return export_check(export, cake_rdb_write(export->writer, &record)) &&
           export_check(export, value_visit(value, key->type, on_element, export->writer));
}

/* Leaves the expiry times and the values of the keys in the link's reply. */
static bool export_read(rdb_export_t *export, probed_key_t *keys, size_t count)
{
    redis_link_t *link = &export->target->link;
    for (unsigned attempt = 1;; attempt++) {
        bool is_outdated = false;
        link_queue(link, WORDS(WORD("MULTI")));
        for (size_t i = 0; i < count; i++)
            key_queue_read(link, &keys[i], "PEXPIRETIME", export_form(export));
        if (!keys_execute(link, 2 * count))
            return false;
        for (size_t i = 0; i < count; i++)
            is_outdated |= reply_has_code(reply_at(link->reply, 2 * i + 1), "WRONGTYPE");
        if (!is_outdated || attempt == READ_ATTEMPTS)
            return true;
        if (!keys_probe(link, keys, count, false))
            return false;
    }
}

static bool export_page(rdb_export_t *export)
{
    redis_link_t *link = &export->target->link;
    key_page_t *page = &export->page;
    if (!keys_probe(link, page->keys, page->count, true))
        return false;
    for (size_t count; (count = page_batch_size(page)) > 0; page->next += count) {
        probed_key_t *keys = page->keys + page->next;
        if (export->target->has_sharded_keyspace[export->db])
            count = 1; /* A transaction must stay in one hash slot. */
        if (!export_read(export, keys, count))
            return false;
        for (size_t i = 0; i < count; i++)
            if (!export_key(export, &keys[i], reply_at(link->reply, 2 * i)->integer, reply_at(link->reply, 2 * i + 1)))
                return false;
    }
    return true;
}

/* Redis rejects a file that has a key twice, so a scan that restarts cannot continue. The scan of a shard restarts
 * whenever the shard moves, and relies on export->seen. */
static bool export_db(rdb_export_t *export, unsigned db)
{
    const cake_slice_t pattern = {export->pattern.data, export->pattern.len};
    uint64_t cursor = 0;
    export->db = db;
    json_decref(export->seen);
    if ((export->seen = json_object()) == NULL)
        return problem_no_memory(&export->problem);
    if (!target_select(export->target, db))
        return false;
    do {
        if (!keys_scan(&export->target->link, &cursor, pattern, &export->page))
            return false;
        if ((cursor & CURSOR_RESTARTS) != 0 && !export->target->has_sharded_keyspace[db])
            return problem_set(&export->problem, PROBLEM_FATAL,
                               "the node lost the scan of database %u because of many other scans; run the export "
                               "again, or use another node",
                               db);
        if (!export_page(export))
            return false;
    } while (cursor != 0);
    return true;
}

static bool export_libraries(rdb_export_t *export, unsigned db)
{
    redis_link_t *link = &export->target->link;
    if (!target_select(export->target, db) || !link_call(link, WORDS(WORD("FUNCTION"), WORD("LIST"), WORD("WITHCODE"))))
        return false;
    for (size_t i = 0; i < link->reply->elements; i++) {
        const redisReply *code = reply_field(reply_at(link->reply, i), "library_code");
        const cake_rdb_record_t record = {.kind = CAKE_RDB_FUNCTION, .value = reply_bytes(code)};
        if (!export_check(export, cake_rdb_write(export->writer, &record)))
            return false;
    }
    return true;
}

/* Returns the mask of the databases to export, or 0 after a problem. */
static uint32_t export_choose_dbs(rdb_export_t *export, uint64_t only_db)
{
    uint32_t dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if ((only_db != ALL_DBS && only_db != db) || target_mode(export->target, db) == DB_MISSING)
            continue;
        if (!target_can_list(export->target, db))
            return problem_set(&export->problem, PROBLEM_FATAL,
                               "the keys of database %u cannot be listed, because its mode is strong; export the other "
                               "databases with --db N",
                               db);
        dbs |= 1u << db;
    }
    if (dbs == 0)
        problem_set(&export->problem, PROBLEM_FATAL,
                    "the node does not have the database, or the user may not access it; check --db");
    return dbs;
}

static bool export_catch_up(rdb_export_t *export, unsigned db)
{
    export->is_catching_up = export->reads_quorum && !target_catch_up(export->target, db, &export->has_old_node);
    return !export->is_catching_up;
}

/* The file has the function libraries of its first database. */
static bool export_all(rdb_export_t *export, uint32_t dbs)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if ((dbs >> db & 1) != 0 && !export_catch_up(export, db))
            return false;
    if (!export_libraries(export, (unsigned)__builtin_ctz(dbs)))
        return false;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        if ((dbs >> db & 1) != 0 && !export_db(export, db))
            return false;
    return export_check(export, cake_rdb_write(export->writer, &(cake_rdb_record_t){.kind = CAKE_RDB_END}));
}

static bool export_set_prefix(rdb_export_t *export, const char *prefix)
{
    for (; *prefix != 0; prefix++)
        text_printf(&export->pattern, strchr("*?[]\\", *prefix) != NULL ? "\\%c" : "%c", *prefix);
    text_add(&export->pattern, "*");
    return !export->pattern.failed || problem_no_memory(&export->problem);
}

static void print_result(const rdb_export_t *export, bool is_for_valkey)
{
    const unsigned long long ttl_hashes = cake_rdb_writer_ttl_hashes(export->writer);
    fprintf(stderr, "exported %llu keys\n", (unsigned long long)export->keys);
    if (export->target->has_strong_prefixes && target_first_db(export->target, false) < CAKE_REDIS_DBS_MAX)
        fputs("warning: the file lacks the strong keys that match --redis-strong; use datacake backup to save them\n",
              stderr);
    if (export->has_old_node)
        fputs("warning: the node runs a version before 0.5.0, so the export may lack recent writes\n", stderr);
    if (ttl_hashes > 0 && !is_for_valkey)
        fprintf(stderr,
                "warning: %llu hashes have field TTLs, so the file requires Redis 7.4 or later; for Valkey 9, use "
                "--format valkey\n",
                ttl_hashes);
}

int export_rdb_run(const args_t *args, bool is_for_valkey, bool reads_quorum)
{
    rdb_export_t export = {.reads_quorum = reads_quorum};
    node_addresses_t addresses;
    uint64_t only_db = ALL_DBS;
    uint32_t dbs = 0;
    if (args->operand_count > 0)
        return fail(args, EXIT_USAGE,
                    "an RDB file contains databases, so omit the keyspace; --db N selects a database");
    if (args_number(args, "db", 0, CAKE_REDIS_DBS_MAX - 1, &only_db) != 0 || node_addresses_read(args, &addresses) != 0)
        return EXIT_USAGE;
    if (isatty(STDOUT_FILENO))
        return fail(args, EXIT_USAGE, "an RDB file is binary; redirect the output, as in: >dump.rdb");
    const bool has_succeeded =
        export_set_prefix(&export, args_value(args, "prefix", "")) &&
        target_open(&addresses, &export.problem, &export.target) && (dbs = export_choose_dbs(&export, only_db)) != 0 &&
        export_check(&export,
                     cake_rdb_writer_open(write_output, &export.problem,
                                          is_for_valkey ? CAKE_RDB_VALKEY : CAKE_RDB_REDIS, NULL, &export.writer)) &&
        export_all(&export, dbs);
    if (has_succeeded)
        print_result(&export, is_for_valkey);
    cake_rdb_writer_close(export.writer);
    json_decref(export.seen);
    page_free(&export.page);
    text_free(&export.pattern);
    target_close(export.target);
    const char *consequence = export.is_catching_up ? "nothing was exported; to read any copy, add --consistency none"
                                                    : "the output is incomplete";
    return has_succeeded ? 0 : problem_report(args, &export.problem, consequence);
}
