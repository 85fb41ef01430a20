/* backends.c implements backends.h. */
#include "datadir/backends.h"

#include "base/base.h"
#include "datadir/datadir.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include <datacake/lmdb.h>
#include <datacake/segments.h>
#include <datacake/sqlite.h>

#define PART_PATH_MAX (CAKE__DATADIR_PATH_MAX + 48)
#define REPORT_MAX    (PART_PATH_MAX + 256)

int cake__open_backend(cake__backend_options_t options, const char *path, cake_storage_t **out)
{
    const cake_lmdb_options_t lmdb = {.size = sizeof lmdb,
                                      .log = options.log,
                                      .lanes = options.lanes,
                                      .never_shrinks = !options.shrinks,
                                      .omits_checksums = options.omits_checksums};
    const cake_sqlite_options_t sqlite = {.size = sizeof sqlite,
                                          .log = options.log,
                                          .lanes = options.lanes,
                                          .never_shrinks = !options.shrinks,
                                          .omits_checksums = options.omits_checksums};
    return strcmp(options.kind, "lmdb") == 0 ? cake_lmdb_open(path, &lmdb, out) : cake_sqlite_open(path, &sqlite, out);
}

int cake__open_register_backend(cake__backend_options_t options, const char *path, cake_storage_t **out)
{
    char report[REPORT_MAX] = "";
    int err = cake__open_backend(options, path, out);
    if (err == 0 && (err = (*out)->ops->check(*out, report, sizeof report)) != 0) {
        cake__log(options.log, CAKE_LOG_ERROR, "%s", report[0] != '\0' ? report : cake_strerror(err));
        cake_storage_close(*out);
        *out = NULL;
    }
    return err;
}

/* Version 0.3.0 kept the groups in SQLite, and so do backups. */
static int open_sqlite(const char *path, cake_storage_t **storage, void *arg)
{
    const cake_log_t *log = *(const cake_log_t **)arg;
    const cake_sqlite_options_t sqlite = {
        .size = sizeof sqlite, .log = log, .lanes = 1, .cache_mib = 4, .never_shrinks = true};
    return cake_sqlite_open(path, &sqlite, storage);
}

static int open_segments(const char *dir, const char *name, const cake_log_t *log, cake_storage_t **storage)
{
    if (dir == NULL)
        return cake_memory_open(storage);
    char path[PART_PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    const cake_segments_options_t options = {.size = sizeof options,
                                             .log = log,
                                             .caller_verifies_values = true,
                                             .open_previous = open_sqlite,
                                             .arg = &log,
                                             .discards_damaged_batches = strcmp(name, CAKE__DATADIR_WAL) == 0};
    return cake_segments_open(path, &options, storage);
}

static off_t sqlite_bytes(const char *dir, const char *name)
{
    char path[PART_PATH_MAX];
    struct stat info;
    snprintf(path, sizeof path, "%s/%s/lane-000.sqlite", dir, name);
    return stat(path, &info) == 0 ? info.st_size : 0;
}

/* The larger directory is migrated first, so that a disk without room leaves both in the previous format. */
int cake__open_group_backends(const char *dir, const cake_log_t *log, cake_groups_options_t *options)
{
    const char *const names[] = {CAKE__DATADIR_WAL, CAKE__DATADIR_SNAPSHOTS};
    cake_storage_t *storages[] = {NULL, NULL};
    const size_t first = dir != NULL && sqlite_bytes(dir, names[1]) > sqlite_bytes(dir, names[0]);
    int err = open_segments(dir, names[first], log, &storages[first]);
    if (err == 0 && (err = open_segments(dir, names[1 - first], log, &storages[1 - first])) != 0)
        cake_storage_close(storages[first]);
    options->wal = err == 0 ? storages[0] : NULL;
    options->snapshots = err == 0 ? storages[1] : NULL;
    return err;
}
