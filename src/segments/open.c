/* open.c opens and closes the backend, and keeps the chain of its segments. */
#include "segments/segments.h"

#include <unistd.h>

#define SEGMENT_BYTES (2u << 20)
#define NAME_BYTES    32u /* The name of every file in the directory is shorter than this. */

/* ---- The chain of segments --------------------------------------------------------------------------------------- */

int cake__segments_add_file(cake__segments_t *segments, uint64_t number, int fd)
{
    cake__segment_file_t *file = cake__malloc(&segments->alloc, sizeof *file);
    if (file == NULL) {
        close(fd);
        return CAKE_ENOMEM;
    }
    *file = (cake__segment_file_t){.references = 1, .number = number, .fd = fd, .end = CAKE__SEGMENTS_HEADER_BYTES};
    *(segments->last != NULL ? &segments->last->next : &segments->first) = file;
    segments->last = file;
    return 0;
}

cake__segment_file_t *cake__segments_hold(cake__segments_t *segments)
{
    cake__lock_take(&segments->first_lock);
    cake__segment_file_t *file = segments->first;
    atomic_fetch_add(&file->references, 1);
    cake__lock_give(&segments->first_lock);
    return file;
}

void cake__segments_release(cake__segments_t *segments, cake__segment_file_t *file)
{
    while (file != NULL && atomic_fetch_sub(&file->references, 1) == 1) {
        cake__segment_file_t *next = file->next;
        close(file->fd);
        cake__free(&segments->alloc, file);
        file = next;
    }
}

/* ---- The interface ----------------------------------------------------------------------------------------------- */

static unsigned count_lanes(cake_storage_t *storage)
{
    return 1;
}

static unsigned find_lane(cake_storage_t *storage, cake_slice_t keyspace)
{
    return 0;
}

static int list_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    cake_storage_t *index = cake__segments_of(storage)->index;
    return index->ops->keyspaces(index, fn, arg);
}

static void close_segments(cake_storage_t *storage)
{
    cake__segments_t *segments = cake__segments_of(storage);
    const cake_alloc_t alloc = segments->alloc;
    cake__segments_stop_reclaimer(segments);
    cake__segments_close_appender(segments);
    cake__segments_release(segments, segments->first);
    cake_storage_close(segments->index);
    cake__buf_free(&segments->scratch);
    pthread_cond_destroy(&segments->reclaimer.wake);
    cake__lock_destroy(&segments->first_lock);
    cake__lock_destroy(&segments->write_lock);
    cake__dir_unlock(&segments->dir_lock);
    cake__free(&alloc, segments);
}

static const cake_storage_ops_t segments_ops = {
    .version = CAKE_STORAGE_VERSION,
    .flags = CAKE_STORAGE_CONCURRENT_READS | CAKE_STORAGE_WRITES_ANYWHERE,
    .lanes = count_lanes,
    .lane_of = find_lane,
    .write = cake__segments_write,
    .get = cake__segments_get,
    .fetch = cake__segments_fetch,
    .scan = cake__segments_scan,
    .metadata = cake__segments_metadata,
    .keyspaces = list_keyspaces,
    .metas = cake__segments_metas,
    .check = cake__segments_check,
    .close = close_segments,
    .backup = cake__segments_backup,
};

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

static void init_locks(cake__segments_t *segments)
{
    pthread_condattr_t attributes;
    const bool is_ready = pthread_condattr_init(&attributes) == 0 &&
                          pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC) == 0 &&
                          pthread_cond_init(&segments->reclaimer.wake, &attributes) == 0;
    CAKE_ASSERT(is_ready);
    pthread_condattr_destroy(&attributes);
    cake__lock_init(&segments->first_lock);
    cake__lock_init(&segments->write_lock);
}

static int set_dir(cake__segments_t *segments, const char *dir)
{
    if (strlen(dir) + NAME_BYTES >= CAKE__PATH_MAX)
        return CAKE_ETOOBIG;
    memcpy(segments->dir, dir, strlen(dir) + 1);
    return 0;
}

int cake__segments_new(const char *dir, const cake__segments_settings_t *settings, cake__segments_t **out)
{
    const cake_alloc_t *alloc = cake__alloc_or_default(settings->given.alloc);
    cake__segments_t *segments = cake__calloc(alloc, 1, sizeof *segments);
    if (segments == NULL)
        return CAKE_ENOMEM;
    segments->base.ops = &segments_ops;
    segments->alloc = *alloc;
    if (settings->given.log != NULL)
        segments->log = *settings->given.log;
    segments->settings = *settings;
    segments->settings.given.alloc = &segments->alloc;
    segments->settings.given.log = &segments->log;
    if (settings->segment_bytes == 0)
        segments->settings.segment_bytes = SEGMENT_BYTES;
    segments->dir_lock = CAKE__DIR_UNLOCKED;
    segments->scratch.alloc = &segments->alloc;
    segments->appender.fd = segments->appender.position_fd = -1;
    segments->appender.draft.records.alloc = segments->appender.draft.values.alloc = &segments->alloc;
    segments->appender.reserve.bytes = CAKE__SEGMENTS_RESERVE_BYTES;
    init_locks(segments);
    const cake_memory_options_t index = {.size = sizeof index, .alloc = alloc};
    int err = set_dir(segments, dir);
    if (err == 0)
        err = cake_memory_open_with(&index, &segments->index);
    if (err != 0)
        close_segments(&segments->base);
    *out = err == 0 ? segments : NULL;
    return err;
}

/* The marker is written last. Rows without a marker may be a part of an unfinished migration. */
static int finish_creation(cake__segments_t *segments)
{
    bool is_renamed;
    if (cake_segments_exist(segments->dir))
        return 0;
    if (segments->last->number == 1 && segments->last->end == CAKE__SEGMENTS_HEADER_BYTES)
        return cake__segments_mark(segments->dir, NULL, &is_renamed);
    cake__log(&segments->log, CAKE_LOG_ERROR, "%s/" CAKE__SEGMENTS_MARKER " is missing", segments->dir);
    return CAKE_ECORRUPT;
}

static void remove_stray_segments(const cake__segments_t *segments)
{
    cake__buf_t list = {.alloc = &segments->alloc};
    (void)cake__segments_list(segments->dir, &list);
    const uint64_t *numbers = (const uint64_t *)list.data;
    for (size_t i = 0; i < list.len / sizeof *numbers && numbers[i] < segments->first->number; i++) {
        char path[CAKE__PATH_MAX];
        cake__segments_path(segments->dir, numbers[i], path);
        (void)unlink(path);
    }
    cake__buf_free(&list);
}

static int open_files(cake__segments_t *segments, cake__buf_t *gaps)
{
    const char *previous = cake__segments_find_previous(segments->dir);
    if (previous != NULL)
        return cake__dir_refuse_other(segments->dir, previous, &segments->log);
    int err = cake__segments_load(segments, segments->settings.given.discards_damaged_batches ? gaps : NULL);
    const bool is_new = err == CAKE_ENOTFOUND;
    if (is_new)
        err = cake__segments_create(segments);
    if (err == 0)
        err = finish_creation(segments);
    if (err == 0)
        err = cake__segments_sweep(segments->dir);
    if (err == 0 && !is_new)
        err = cake__segments_resume(segments);
    if (err != 0)
        return err;
    remove_stray_segments(segments);
    err = cake__reserve_open(&segments->appender.reserve, segments->dir, 0);
    if (err == 0 && segments->settings.given.discards_damaged_batches)
        err = cake__segments_discard_damage(segments, gaps);
    return err != 0 ? err : cake__segments_start_reclaimer(segments);
}

int cake__segments_open(const char *dir, const cake__segments_settings_t *settings, cake_storage_t **storage)
{
    cake__segments_t *segments;
    *storage = NULL;
    int err = cake__segments_migrate(dir, settings, storage);
    if (err != 0 || *storage != NULL || (err = cake__segments_new(dir, settings, &segments)) != 0)
        return err;
    err = cake__dir_lock(dir, &segments->log, &segments->dir_lock);
    if (err == 0)
        err = set_dir(segments, segments->dir_lock.path);
    cake__buf_t gaps = {.alloc = &segments->alloc};
    if (err == 0)
        err = open_files(segments, &gaps);
    cake__buf_free(&gaps);
    if (err == 0)
        *storage = &segments->base;
    else
        close_segments(&segments->base);
    return err;
}

int cake_segments_open(const char *dir, const cake_segments_options_t *options, cake_storage_t **storage)
{
    cake__segments_settings_t settings = {.given = CAKE_SEGMENTS_OPTIONS_INIT};
    if (storage == NULL)
        return CAKE_EINVAL;
    *storage = NULL;
    if (dir == NULL || dir[0] == '\0' ||
        (options != NULL && cake__options_copy(&settings.given, sizeof settings.given, options) != 0))
        return CAKE_EINVAL;
    if (settings.given.log == NULL)
        settings.given.log = &cake__log_default;
    return cake__segments_open(dir, &settings, storage);
}
