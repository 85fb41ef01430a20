/* transfer.c copies all live rows into new segments, for a backup or for a migration from another backend. */
#include "segments/segments.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "disk/copy.h"
#include "storage/space.h"

#define BATCH_BYTES   (1u << 20)
#define LOAD_ATTEMPTS 16u
#define MESSAGE_BYTES 512u

typedef struct {
    cake__segments_t *to; /* If this is NULL, the rows are only read. */
    bool is_backup;
    cake_slice_t keyspace;
    cake__buf_t values; /* The draft points into this buffer, which therefore never grows. */
} transfer_t;

static int flush(transfer_t *transfer)
{
    cake__buf_clear(&transfer->values);
    return cake__segments_commit(transfer->to, transfer->to->first->number, false);
}

/* Small values are collected, and a large one is written while its slice is valid. */
static int add_record(transfer_t *transfer, cake__segments_record_t record, cake_slice_t value)
{
    if (transfer->to == NULL)
        return 0;
    cake__segments_draft_t *draft = &transfer->to->appender.draft;
    const bool is_full = draft->records.len + draft->value_bytes + value.len > BATCH_BYTES;
    record.value_len = (uint32_t)value.len;
    record.value_sum = cake__segments_value_sum(value);
    if (!is_full) {
        cake__put_bytes(&transfer->values, value.data, value.len);
        value.data = transfer->values.data + transfer->values.len - value.len;
    }
    cake__segments_draft_add(draft, &record, (cake__segments_source_t){.data = value.data});
    return is_full ? flush(transfer) : 0;
}

static int add_row(void *arg, const cake_row_t *row)
{
    transfer_t *transfer = arg;
    cake__segments_record_t record = {row->is_tombstone ? CAKE__RECORD_TOMBSTONE : CAKE__RECORD_PUT,
                                      transfer->keyspace,
                                      row->key,
                                      row->id,
                                      row->hlc,
                                      row->dot};
    (void)cake_id_of_key(row->key, &record.id);
    return add_record(transfer, record, row->is_tombstone ? cake__slice(NULL, 0) : row->value);
}

static int add_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    transfer_t *transfer = arg;
    const bool is_changed = transfer->is_backup && cake__slice_equal(name, cake__slice_str(CAKE_JOINED_META));
    return add_record(transfer, (cake__segments_record_t){CAKE__RECORD_META, .key = name},
                      is_changed ? cake__slice_str(CAKE_JOINED_IN_COPY) : value);
}

static int collect_id(void *ids, const cake_row_t *row)
{
    cake__put_bytes(ids, &row->id, sizeof row->id);
    return ((const cake__buf_t *)ids)->err;
}

static int collect_name(void *names, const char *name)
{
    cake__put_bytes(names, name, strlen(name) + 1);
    return ((const cake__buf_t *)names)->err;
}

static int add_keyspace(transfer_t *transfer, cake_storage_t *from, const char *name)
{
    cake__buf_t ids = {.alloc = transfer->values.alloc};
    transfer->keyspace = cake__slice_str(name);
    int err = add_record(transfer, (cake__segments_record_t){CAKE__RECORD_KEYSPACE, transfer->keyspace},
                         cake__slice(NULL, 0));
    if (err == 0)
        err = from->ops->metadata(from, transfer->keyspace, collect_id, &ids);
    if (err == 0 && ids.len > 0)
        err = from->ops->fetch(from, transfer->keyspace, (const cake_id_t *)ids.data, ids.len / sizeof(cake_id_t),
                               add_row, transfer);
    cake__buf_free(&ids);
    return err;
}

/* Nobody may write to `from` meanwhile. */
static int transfer_all(cake_storage_t *from, cake__segments_t *to, bool is_backup, const cake_alloc_t *alloc)
{
    transfer_t transfer = {.to = to, .is_backup = is_backup, .values.alloc = alloc};
    cake__buf_t names = {.alloc = alloc};
    int err = to == NULL || cake__buf_reserve(&transfer.values, BATCH_BYTES) ? 0 : CAKE_ENOMEM;
    if (err == 0)
        err = from->ops->keyspaces(from, collect_name, &names);
    for (size_t at = 0; at < names.len && err == 0; at += transfer.keyspace.len + 1)
        err = add_keyspace(&transfer, from, (const char *)names.data + at);
    if (err == 0)
        err = from->ops->metas(from, 0, cake__slice("", 0), add_meta, &transfer);
    if (err == 0 && to != NULL)
        err = flush(&transfer);
    cake__buf_free(&names);
    cake__buf_free(&transfer.values);
    return err;
}

static int fill_directory(cake_storage_t *from, const char *dir, const cake__segments_settings_t *settings,
                          bool is_backup)
{
    cake__segments_t *to;
    int err = cake__segments_new(dir, settings, &to);
    if (err != 0)
        return err;
    err = cake__segments_create(to);
    if (err == 0)
        err = transfer_all(from, to, is_backup, &to->alloc);
    cake_storage_close(&to->base);
    return err;
}

/* ---- Backups and checks ------------------------------------------------------------------------------------------ */

static void keep_message(void *message, cake_log_level_t level, const char *text)
{
    if (level == CAKE_LOG_ERROR)
        (void)snprintf(message, MESSAGE_BYTES, "%s", text);
}

/* Loads a second, read-only view of a directory. The view stays as it is, because frames never change and the files
 * stay open. A writer can make the directory look damaged for a moment, so a load is repeated if there was a write.
 * `message` receives the view's errors, and must outlive the view. */
static int load_view(const char *dir, const cake_alloc_t *alloc, char message[MESSAGE_BYTES], cake__segments_t **view)
{
    const cake_log_t log = {keep_message, message, CAKE_LOG_ERROR};
    const cake__segments_settings_t settings = {.given = {.alloc = alloc, .log = &log}};
    for (unsigned attempt = 1;; attempt++) {
        cake__segments_position_t before, after;
        message[0] = '\0';
        (void)cake__segments_read_position(dir, &before);
        int err = cake__segments_new(dir, &settings, view);
        if (err != 0 || (err = cake__segments_load(*view, NULL)) == 0)
            return err;
        cake_storage_close(&(*view)->base);
        (void)cake__segments_read_position(dir, &after);
        const bool has_changed = before.number != after.number || before.end != after.end;
        if (err != CAKE_ECORRUPT || attempt == LOAD_ATTEMPTS || (attempt > 1 && !has_changed))
            return err;
    }
}

static int copy_directory(const char *from, const char *to, const cake__segments_settings_t *settings)
{
    const cake_log_t *log = settings->given.log;
    char message[MESSAGE_BYTES];
    cake__segments_t *view;
    cake__copy_t copy;
    bool is_renamed;
    int err = cake__copy_begin(&copy, to, log);
    if (err != 0)
        return err;
    err = load_view(from, settings->given.alloc, message, &view);
    if (err == 0) {
        err = fill_directory(&view->base, copy.draft, settings, true);
        cake_storage_close(&view->base);
    }
    if (message[0] != '\0')
        cake__log(log, CAKE_LOG_ERROR, "%s", message);
    return cake__copy_end(&copy, err != 0 ? err : cake__segments_mark(copy.draft, NULL, &is_renamed), log);
}

int cake__segments_backup(cake_storage_t *storage, const char *dir)
{
    const cake__segments_t *segments = cake__segments_of(storage);
    return copy_directory(segments->dir, dir, &segments->settings);
}

int cake_segments_copy(const char *from, const char *to, const cake_log_t *log)
{
    if (from == NULL || to == NULL)
        return CAKE_EINVAL;
    return cake_segments_exist(from) ? copy_directory(from, to, &(cake__segments_settings_t){.given.log = log})
                                     : CAKE_ENOTFOUND;
}

int cake__segments_check(cake_storage_t *storage, char *report, size_t size)
{
    const cake__segments_t *segments = cake__segments_of(storage);
    char message[MESSAGE_BYTES];
    cake__segments_t *view;
    int err = load_view(segments->dir, &segments->alloc, message, &view);
    if (err == 0) {
        err = transfer_all(&view->base, NULL, false, &segments->alloc);
        cake_storage_close(&view->base);
    }
    if (size > 0)
        (void)snprintf(report, size, "%s", message);
    return err;
}

/* ---- Migration --------------------------------------------------------------------------------------------------- */

static void report_full_disk(cake_storage_t *previous, const char *dir, const cake_log_t *log)
{
    cake__space_t space;
    char numbers[96] = "";
    if (cake__storage_space(previous, &space) == 0)
        (void)snprintf(numbers, sizeof numbers, " (about %" PRIu64 " MiB are needed, and %" PRIu64 " MiB are free)",
                       ((space.held_bytes - space.reusable_bytes) >> 20) + 1, space.free_bytes >> 20);
    cake__log(log, CAKE_LOG_ERROR,
              "the disk has no room to migrate %s to segment files%s; the directory is unchanged, so free some space "
              "and start again",
              dir, numbers);
}

/* The previous backend holds the lock of the directory. Returns CAKE_ECORRUPT if that backend is damaged. */
static int copy_previous(cake_storage_t *previous, const char *dir, const char *name,
                         const cake__segments_settings_t *settings)
{
    const cake_log_t *log = settings->given.log;
    char report[MESSAGE_BYTES] = "a row cannot be read";
    if (previous->ops->lanes(previous) != 1) {
        cake__log(log, CAKE_LOG_ERROR, "cannot migrate %s, because it has more than one lane", dir);
        return CAKE_ECONFLICT;
    }
    cake__log(log, CAKE_LOG_INFO, "migrating %s to segment files", dir);
    int err = cake__segments_begin_migration(dir, name, log);
    if (err == 0) {
        err = previous->ops->check != NULL ? previous->ops->check(previous, report, sizeof report) : 0;
        if (err == 0)
            err = fill_directory(previous, dir, settings, false);
        if (err != 0)
            cake__segments_cancel_migration(dir);
    }
    if (err == CAKE_ENOSPC)
        report_full_disk(previous, dir, log);
    else if (err == CAKE_ECORRUPT)
        cake__log(log, CAKE_LOG_WARN, "%s is damaged, so it keeps its previous format: %s", dir, report);
    return err;
}

/* One rename replaces the previous backend's file with the marker. Until then, the segments are ignored. */
int cake__segments_migrate(const char *dir, const cake__segments_settings_t *settings, cake_storage_t **damaged)
{
    const cake_segments_options_t *options = &settings->given;
    const char *name = cake__segments_find_previous(dir);
    cake_storage_t *previous = NULL;
    cake__dir_lock_t lock;
    bool is_renamed = false;
    if (name == NULL)
        return 0;
    if (options->open_previous == NULL)
        return cake__dir_refuse_other(dir, name, options->log);
    int err = options->open_previous(dir, &previous, options->arg);
    if (err != 0)
        return err;
    err = copy_previous(previous, dir, name, settings);
    if (err == CAKE_ECORRUPT) {
        *damaged = previous;
        return 0;
    }
    cake_storage_close(previous);
    if (err != 0 || (err = cake__dir_lock(dir, options->log, &lock)) != 0)
        return err;
    (void)cake__reserves_give_up(dir);
    err = cake__segments_mark(dir, name, &is_renamed);
    if (!is_renamed)
        cake__segments_cancel_migration(dir);
    cake__dir_unlock(&lock);
    return err;
}
