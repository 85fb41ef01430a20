/* archive.c lists, selects, unpacks and stores archives for the commands, as archive.h describes. */
#include "backup/archive.h"

#include "backup/catalog.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

static int close_location(const args_t *args, location_t *location, int status)
{
    location_close(location);
    return status == 0 ? 0 : fail(args, status, "%s", location->message);
}

static void print_delay(void *arg, const char *message)
{
    (void)fprintf(stderr, "waiting: %s\n", message);
}

static int open_location(location_t *location, const char *path)
{
    const int status = location_open(location, path);
    location->on_delay = print_delay;
    return status;
}

static int read_catalog(const args_t *args, const char *path, location_t *location, catalog_t *catalog)
{
    *catalog = (catalog_t){0};
    const int status = open_location(location, path);
    return close_location(args, location, status != 0 ? status : catalog_list(location, catalog));
}

static bool has_archive_suffix(const char *path)
{
    const char *suffix = strrchr(path, '.');
    return suffix != NULL && strcmp(suffix, CATALOG_SUFFIX) == 0;
}

int archive_check_location(const args_t *args, const char *path)
{
    location_t location;
    catalog_t catalog;
    if (has_archive_suffix(path))
        return fail(args, EXIT_USAGE, "the command chooses the name of the archive; give only s3://BUCKET/PREFIX");
    const int status = read_catalog(args, path, &location, &catalog);
    catalog_free(&catalog);
    return status;
}

int archive_list(const args_t *args, const char *path)
{
    location_t location;
    catalog_t catalog;
    int status = read_catalog(args, path, &location, &catalog);
    if (status == 0 && catalog.count == 0)
        status = fail(args, EXIT_NOT_FOUND, "%s has no backups; check the location", location.path);
    for (size_t i = 0; i < catalog.count && status == 0; i++) {
        const catalog_entry_t *entry = &catalog.entries[i];
        const char *state = entry->is_partial ? "partial" : "complete";
        char name[LOCATION_NAME_MAX];
        catalog_format_name(entry, name);
        printf("%-10s %10.1f MiB  %s/%s\n", catalog_is_verified(entry) ? state : "unfinished",
               (double)entry->size / (1 << 20), location.path, name);
    }
    catalog_free(&catalog);
    return status;
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

/* A cluster that has lost all data can start again empty, with a new UUID, and can back itself up. The latest backup
 * would then be the wrong one, so the user must choose between clusters. */
static int select_latest(draft_job_t *job, const char *path, const catalog_t *catalog)
{
    const catalog_entry_t *newest = NULL, *complete = NULL;
    const char *cluster = NULL;
    char name[LOCATION_NAME_MAX];
    for (size_t i = 0; i < catalog->count; i++) {
        const catalog_entry_t *entry = &catalog->entries[i];
        if (!catalog_is_verified(entry))
            continue;
        newest = entry;
        complete = entry->is_partial ? complete : entry;
        if (strcmp(entry->owner, CATALOG_MANUAL) == 0)
            continue;
        if (cluster != NULL && strcmp(cluster, entry->owner) != 0)
            return fail(job->args, EXIT_USAGE,
                        "%s has backups of several clusters; name one of the archives that datacake backup --list %s "
                        "shows",
                        path, path);
        cluster = entry->owner;
    }
    if (newest == NULL)
        return fail(job->args, EXIT_NOT_FOUND, "%s has no finished backup; check the location", path);
    catalog_format_name(newest, name);
    if (complete != NULL && complete != newest) {
        fail(job->args, 0, "warning: using the latest complete backup, although the partial backup %s is newer", name);
        catalog_format_name(complete, name);
    }
    snprintf(job->draft.from, sizeof job->draft.from, "%s/%s", path, name);
    return 0;
}

int archive_find(draft_job_t *job)
{
    const bool is_url = location_is_url(job->draft.from);
    struct stat file;
    cake__datadir_owner_t owner;
    if (!is_url && (stat(job->draft.from, &file) != 0 || strlen(job->draft.from) >= LOCATION_PATH_MAX))
        return 0;
    if (is_url || !S_ISDIR(file.st_mode)) {
        job->is_archive = has_archive_suffix(job->draft.from);
        if (job->is_archive || !is_url)
            return 0;
    } else if (cake__manifest_read_owner(job->draft.from, &owner) != CAKE_ENOTFOUND) {
        return 0;
    }
    location_t location;
    catalog_t catalog;
    int status = read_catalog(job->args, job->draft.from, &location, &catalog);
    job->is_archive = is_url || catalog.count > 0;
    if (status == 0 && job->is_archive)
        status = select_latest(job, location.path, &catalog);
    catalog_free(&catalog);
    return status;
}

typedef struct unpacking {
    const draft_job_t *job;
    location_t location;
    tar_unpacker_t unpacker;
    int sink_status; /* The sink has failed with this status, and has printed the error. */
} unpacking_t;

static int report_unpacking(unpacking_t *unpacking, int err)
{
    const draft_job_t *job = unpacking->job;
    if (err == CAKE_ECORRUPT || err == CAKE_ECANCELED)
        return location_fail(&unpacking->location, EXIT_OTHER, "%s is damaged or incomplete; use another backup",
                             job->draft.from);
    return location_fail(&unpacking->location, EXIT_OTHER,
                         "cannot unpack %s in %s: %s; the disk needs room for two copies of the backup",
                         job->draft.from, job->draft.path, strerror(errno));
}

static int unpack_piece(void *arg, const char *data, size_t len)
{
    unpacking_t *unpacking = arg;
    const int err = tar_unpacker_write(&unpacking->unpacker, data, len);
    unpacking->sink_status = err > 0 ? err : 0;
    return err >= 0 ? err : report_unpacking(unpacking, err);
}

int archive_unpack(const draft_job_t *job, const char *dir, cake__chunk_sink_t *chunks)
{
    unpacking_t unpacking = {.job = job, .unpacker = TAR_UNPACKER_INIT(dir, chunks)};
    location_t *location = &unpacking.location;
    const char *slash = strrchr(job->draft.from, '/'), *name = slash != NULL ? slash + 1 : job->draft.from;
    char parent[CAKE__DATADIR_PATH_MAX] = ".";
    if (slash != NULL)
        snprintf(parent, sizeof parent, "%.*s", (int)(name - job->draft.from), job->draft.from);
    int status = open_location(location, parent);
    if (status == 0 && dir != NULL && mkdir(dir, 0700) != 0)
        status = report_unpacking(&unpacking, CAKE_EIO);
    if (status == 0)
        status = location->ops->get(location, name, unpack_piece, &unpacking);
    if (status == 0 && !unpacking.unpacker.is_complete)
        status = report_unpacking(&unpacking, CAKE_ECORRUPT);
    tar_unpacker_close(&unpacking.unpacker);
    status = close_location(job->args, location, unpacking.sink_status != 0 ? 0 : status);
    return status != 0 ? status : unpacking.sink_status;
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

/* Names have whole seconds, and a second backup within the same second must not replace the first. */
static int choose_time(location_t *location, catalog_entry_t *entry)
{
    catalog_t catalog;
    const int status = catalog_list(location, &catalog);
    for (size_t i = 0; i < catalog.count && status == 0; i++)
        entry->created_s += catalog.entries[i].created_s == entry->created_s;
    catalog_free(&catalog);
    return status;
}

typedef struct stored_chunks {
    const char *dir;
    cake__chunk_file_t chunk;
    char failure[LOCATION_MESSAGE_MAX];
} stored_chunks_t;

static const char *read_chunk(void *arg, uint64_t number, cake_slice_t *chunk)
{
    stored_chunks_t *chunks = arg;
    const bool is_read = cake__chunks_read_file(chunks->dir, number, &chunks->chunk);
    *chunk = (cake_slice_t){chunks->chunk.data, chunks->chunk.len};
    if (!is_read)
        snprintf(chunks->failure, sizeof chunks->failure, "cannot read the downloaded shards: %s", strerror(errno));
    return is_read ? NULL : chunks->failure;
}

int archive_store(const args_t *args, const char *dir, const char *path, cake__backup_info_t *info)
{
    struct tm parts = {0};
    const bool has_time = strptime(info->created, "%Y-%m-%dT%H:%M:%SZ", &parts) != NULL;
    catalog_entry_t entry = {.created_s = (uint64_t)(has_time ? timegm(&parts) : time(NULL)),
                             .node_id = info->node_id,
                             .owner = CATALOG_MANUAL,
                             .is_partial = *info->warnings != 0};
    location_t location;
    tar_packer_t *archive = tar_packer_open(dir);
    if (archive == NULL)
        return fail(args, EXIT_OTHER, "cannot read %s: %s", dir, strerror(errno));
    stored_chunks_t chunks = {.dir = dir};
    cake_slice_t first;
    if (read_chunk(&chunks, 0, &first) != NULL || first.len > 0) /* An archive without chunks has an exact size. */
        tar_packer_add_chunks(archive, read_chunk, &chunks);
    int status = open_location(&location, path);
    if (status == 0)
        status = choose_time(&location, &entry);
    if (status == 0)
        status = catalog_add(&location, &entry, archive);
    tar_packer_close(archive);
    free(chunks.chunk.data);
    _Static_assert(sizeof info->archive == LOCATION_NAME_MAX, "The name of the archive must fit.");
    catalog_format_name(&entry, info->archive);
    return close_location(args, &location, status);
}
