/* contents.c implements contents.h. A positive result is an exit status, whose error has been printed. */
#include "backup/contents.h"

#include "backup/source.h"
#include "cluster/backup/for_server.h"
#include "common/clock.h"
#include "resp/modes/consistent/leader/for_server.h"

#include <stdio.h>
#include <string.h>

#include <datacake/lmdb.h>
#include <datacake/redis.h>
#include <datacake/segments.h>
#include <datacake/sqlite.h>

#define CACHE_MIB 8u

static int explain(const contents_t *contents, int err)
{
    if (err >= 0)
        return err;
    return fail(contents->job->args, EXIT_OTHER, "cannot read %s: %s%s", contents->job->draft.from, cake_strerror(err),
                err == CAKE_ENOSPC ? "; set TMPDIR to a larger disk" : "");
}

static bool is_selected(void *arg, cake_slice_t key)
{
    const contents_t *contents = arg;
    return (contents->pattern == NULL || cake__key_matches(cake_slice_str(contents->pattern), key)) &&
           !contents->omits_slot[cake_redis_slot(key)];
}

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

static int open_database(const contents_t *contents, const char *name, bool is_lmdb, cake_storage_t **storage)
{
    const cake_sqlite_options_t sqlite = {.size = sizeof sqlite, .cache_mib = CACHE_MIB};
    char path[CAKE__BACKUP_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", contents->job->draft.path, name);
    return is_lmdb ? cake_lmdb_open(path, NULL, storage) : cake_sqlite_open(path, &sqlite, storage);
}

static int add_page(void *arg, cake_slice_t page)
{
    contents_t *contents = arg;
    const int err = contents->pages != NULL ? 0 : open_database(contents, CAKE__CHUNKS_DIR, false, &contents->pages);
    contents->stored.storage = contents->pages;
    return err != 0 ? err : cake__stored_keyspace_add_page(&contents->stored, page);
}

static int take_chunk(cake__chunk_sink_t *sink, uint64_t number, cake_slice_t chunk)
{
    contents_t *contents = sink->arg;
    (void)number;
    return explain(contents, cake__backup_read_pages(chunk, contents->keyspace, add_page, contents));
}

/* Only a node can apply a log to its snapshot. A backup through a node never has segment files. */
static int open_snapshots(contents_t *contents)
{
    const draft_job_t *job = contents->job;
    char path[CAKE__BACKUP_PATH_MAX];
    cake_storage_t *wal = NULL;
    snprintf(path, sizeof path, "%s/" CAKE__DATADIR_WAL, job->draft.path);
    bool has_log = cake_segments_exist(path);
    int err = has_log ? 0 : open_database(contents, CAKE__DATADIR_WAL, false, &wal);
    err = err != 0 || has_log ? err : cake__backup_has_log(wal, &has_log);
    cake_storage_close(wal);
    if (err == 0 && has_log && contents->is_consistent)
        return fail(
            job->args, EXIT_OTHER,
            "%s has the consistent databases as the files of one node, which only a node can read; restore it "
            "with --new-cluster into a scratch directory, start a node there, and back up that node with --http",
            job->draft.from);
    return err != 0 || has_log ? err : open_database(contents, CAKE__DATADIR_SNAPSHOTS, false, &contents->snapshots);
}

static int open_databases(contents_t *contents, const cake__backup_info_t *info)
{
    const cake__draft_t *draft = &contents->job->draft;
    cake__datadir_owner_t owner;
    uint32_t consistent_dbs = 0;
    int err = cake__datadir_read_owner(draft->path, &owner);
    const bool is_lmdb = err == 0 && strcmp(owner.storage, "lmdb") == 0;
    err = err != 0 ? err : cake__datadir_read_consistent(draft->path, &consistent_dbs);
    err = err != 0 ? err : open_database(contents, "store", is_lmdb, &contents->store);
    if (err == 0 && cake__datadir_has(draft->path, "registers"))
        err = open_database(contents, "registers", is_lmdb, &contents->registers);
    err = err != 0 ? err : cake__backup_read_uuid(contents->store, contents->registers, contents->uuid);
    if (err != 0 || contents->kind != PART_DATABASE)
        return err;
    contents->is_consistent = (consistent_dbs >> contents->db & 1) != 0;
    if (contents->is_consistent && !info->has_consistent_dbs)
        return fail(contents->job->args, EXIT_OTHER, "%s lacks the consistent databases; use another backup",
                    draft->from);
    return info->has_consistent_dbs ? open_snapshots(contents) : 0;
}

int contents_open(contents_t *contents, cake__backup_info_t *info)
{
    cake__chunk_sink_t chunks = CAKE__CHUNK_SINK_INIT(&contents->job->draft);
    chunks.take = contents->kind == PART_REGISTERS ? NULL : take_chunk;
    chunks.arg = contents;
    contents->stored = (cake__stored_keyspace_t){.name = contents->keyspace,
                                                 .is_redis = contents->kind == PART_DATABASE,
                                                 .selects = is_selected,
                                                 .arg = contents};
    const int status = job_exit_status(source_copy(contents->job, true, &chunks, info));
    return status != 0 ? status : explain(contents, open_databases(contents, info));
}

void contents_close(contents_t *contents)
{
    cake_storage_close(contents->store);
    cake_storage_close(contents->registers);
    cake_storage_close(contents->snapshots);
    cake_storage_close(contents->pages);
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

static int pass_on(const contents_t *contents, const cake_rdb_record_t *key, bool is_counter,
                   const cake_rdb_element_t *element)
{
    const uint64_t now_ms = contents->stored.now_ms;
    if ((key->expires_ms != 0 && key->expires_ms <= now_ms) ||
        (element->expires_ms != 0 && element->expires_ms <= now_ms))
        return 0;
    return contents->visit(contents->arg, key, is_counter, element);
}

static int take_consistent_element(void *contents, const cake_rdb_record_t *key, const cake_rdb_element_t *element)
{
    return pass_on(contents, key, false, element);
}

static int take_stored_element(void *arg, const cake__stored_element_t *stored)
{
    static const cake_rdb_type_t types[] = {[CAKE_COUNTER] = CAKE_RDB_STRING,
                                            [CAKE_MAP] = CAKE_RDB_HASH,
                                            [CAKE_SET] = CAKE_RDB_SET,
                                            [CAKE_SORTED] = CAKE_RDB_ZSET,
                                            [CAKE_LIST] = CAKE_RDB_LIST};
    const contents_t *contents = arg;
    const cake_rdb_record_t key = {.name = stored->key,
                                   .type = stored->is_document ? CAKE_RDB_STRING : types[stored->kind],
                                   .db = contents->db,
                                   .expires_ms = stored->key_expires_ms};
    const cake_rdb_element_t element = {
        .name = stored->name, .value = stored->value, .score = stored->score, .expires_ms = stored->expires_ms};
    return pass_on(contents, &key, !stored->is_document && stored->kind == CAKE_COUNTER, &element);
}

static int take_register(void *arg, cake_slice_t name, cake_slice_t value, uint64_t expires_ms)
{
    contents_t *contents = arg;
    const cake_rdb_record_t key = {.name = name, .db = contents->db, .expires_ms = expires_ms};
    return is_selected(contents, name) ? pass_on(contents, &key, false, &(cake_rdb_element_t){.value = value}) : 0;
}

static int read_registers(contents_t *contents)
{
    const draft_job_t *job = contents->job;
    const int err = contents->registers == NULL
                        ? 0
                        : cake__backup_read_registers(contents->registers, contents->keyspace, take_register, contents);
    if (err != CAKE_EUNAVAILABLE)
        return err;
    if (contents->kind == PART_DATABASE)
        return fail(job->args, 0, "warning: %s has no strong keys, because its node was no voter", job->draft.from);
    return fail(job->args, EXIT_OTHER, "%s lacks the registers, because its node was no voter; use another backup",
                job->draft.from);
}

/* A node without Redis databases does not record which of them are consistent, so all sources are then read. */
int contents_read(contents_t *contents)
{
    const cake__stored_database_t database = {contents->snapshots, contents->db, is_selected, take_consistent_element,
                                              contents};
    contents->stored.storage = contents->pages != NULL ? contents->pages : contents->store;
    contents->stored.visit = take_stored_element;
    contents->stored.now_ms = wall_ms();
    int err = contents->snapshots != NULL ? cake__stored_database_read(&database) : 0;
    if (err == 0 && !contents->is_consistent && contents->kind != PART_REGISTERS)
        err = cake__stored_keyspace_read(&contents->stored);
    if (err == 0 && !contents->is_consistent && contents->kind != PART_KEYSPACE)
        err = read_registers(contents);
    return explain(contents, err);
}

bool contents_has_registers(const contents_t *contents)
{
    return contents->registers != NULL &&
           cake_registers_find_stored(contents->registers, contents->keyspace, cake_slice_str("")) == 0;
}
