/* read.c looks rows up in the index, and reads their values from the files. Readers never wait for an fsync. */
#include "segments/segments.h"

#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "storage/doc.h"
#include "storage/space.h"
#include "storage/storage.h"

typedef struct {
    cake__segments_t *segments;
    cake__segment_file_t *held;
    cake__segments_window_t window;
    cake_row_fn row_fn;
    cake_meta_fn meta_fn;
    void *arg;
    bool wants_values;
    bool wants_tombstones;
    size_t left;      /* The scan ends after this many further rows, unless the number is 0. */
    bool is_complete; /* The reader itself has stopped the index's scan. */
    cake_slice_t key; /* This member and the next one are for `get`. */
    cake_doc_t *doc;
} reading_t;

static reading_t begin_reading(cake_storage_t *storage, cake_row_fn fn, void *arg)
{
    cake__segments_t *segments = cake__segments_of(storage);
    return (reading_t){segments, cake__segments_hold(segments), cake__segments_window(segments), fn, .arg = arg};
}

static int end_reading(reading_t *reading, int err)
{
    cake__buf_free(&reading->window.bytes);
    cake__segments_release(reading->segments, reading->held);
    return reading->is_complete ? 0 : err;
}

static int verify(const cake__segments_t *segments, cake__segments_location_t location, cake_slice_t value)
{
    if (value.len == 0 || cake__segments_value_sum(value) == location.sum)
        return 0;
    return cake__segments_report(segments, location.file->number, "a value does not match its checksum",
                                 location.offset);
}

static int read_value(reading_t *reading, cake__segments_location_t location, bool is_row, cake_slice_t *out)
{
    const int err = cake__segments_view_value(&reading->window, location, out);
    const bool is_trusted = is_row && reading->segments->settings.given.caller_verifies_values;
    return err != 0 || is_trusted ? err : verify(reading->segments, location, *out);
}

static int visit_row(void *arg, const cake_row_t *indexed)
{
    reading_t *reading = arg;
    const cake__segments_location_t location = cake__segments_location_of(indexed->value);
    if (location.is_tombstone && !reading->wants_tombstones)
        return 0;
    cake_row_t row = *indexed;
    row.value = cake__slice(NULL, 0);
    row.is_tombstone = location.is_tombstone;
    (void)cake_id_of_key(row.key, &row.id);
    int err = reading->wants_values ? read_value(reading, location, true, &row.value) : 0;
    if (err == 0)
        err = reading->row_fn(reading->arg, &row);
    reading->is_complete = err == 0 && reading->left != 0 && --reading->left == 0;
    return reading->is_complete ? CAKE_ECANCELED : err;
}

/* The value goes directly into the document, unless it starts with an expiry time that has to be decoded. */
static int make_doc(reading_t *reading, cake_row_t row, cake__segments_location_t location)
{
    const cake__segments_t *segments = reading->segments;
    uint8_t *bytes;
    if ((row.dot.seq & CAKE__SEQ_EXPIRES) != 0) {
        const int err = read_value(reading, location, true, &row.value);
        reading->doc = err != 0 ? NULL : cake_doc_new(&segments->alloc, row.key, row.value, row.hlc, row.dot);
        return err == 0 && reading->doc == NULL ? CAKE_ENOMEM : err;
    }
    row.value.len = location.len;
    reading->doc = cake__doc_blank(&segments->alloc, &row, &bytes);
    if (reading->doc == NULL)
        return CAKE_ENOMEM;
    const int err = cake__segments_read(segments, location.file, bytes, location.len, location.offset);
    const bool is_trusted = segments->settings.given.caller_verifies_values;
    return err != 0 || is_trusted ? err : verify(segments, location, cake__slice(bytes, location.len));
}

static int visit_candidate(void *arg, const cake_row_t *indexed)
{
    reading_t *reading = arg;
    const cake__segments_location_t location = cake__segments_location_of(indexed->value);
    return cake__slice_equal(indexed->key, reading->key) && !location.is_tombstone
               ? make_doc(reading, *indexed, location)
               : 0;
}

/* A scan of the index holds no lock while the value is being read. */
int cake__segments_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    reading_t reading = begin_reading(storage, NULL, NULL);
    cake_storage_t *index = reading.segments->index;
    reading.key = key;
    const int err =
        index->ops->scan(index, keyspace, &(cake_scan_t){.prefix = key, .limit = 1}, visit_candidate, &reading);
    *doc = err == 0 ? reading.doc : NULL;
    if (err != 0)
        cake_doc_free(reading.doc);
    return end_reading(&reading, err == 0 && *doc == NULL ? CAKE_ENOTFOUND : err);
}

int cake__segments_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    reading_t reading = begin_reading(storage, fn, arg);
    cake_storage_t *index = reading.segments->index;
    reading.wants_values = reading.wants_tombstones = true;
    return end_reading(&reading, index->ops->fetch(index, keyspace, ids, count, visit_row, &reading));
}

int cake__segments_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg)
{
    reading_t reading = begin_reading(storage, fn, arg);
    cake_storage_t *index = reading.segments->index;
    const cake_scan_t unlimited = {.prefix = range->prefix, .after = range->after};
    reading.wants_values = !range->keys_only;
    reading.left = range->limit;
    return end_reading(&reading, index->ops->scan(index, keyspace, &unlimited, visit_row, &reading));
}

int cake__segments_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg)
{
    reading_t reading = begin_reading(storage, fn, arg);
    cake_storage_t *index = reading.segments->index;
    reading.wants_tombstones = true;
    return end_reading(&reading, index->ops->scan(index, keyspace, &(cake_scan_t){.limit = 0}, visit_row, &reading));
}

static int visit_meta(void *arg, cake_slice_t name, cake_slice_t indexed)
{
    reading_t *reading = arg;
    cake_slice_t value;
    const int err = read_value(reading, cake__segments_location_of(indexed), false, &value);
    return err != 0 ? err : reading->meta_fn(reading->arg, name, value);
}

static int report_space(cake__segments_t *segments, cake_meta_fn fn, void *arg)
{
    struct stat info;
    struct statvfs disk;
    cake__space_t space = {.held_bytes = atomic_load_explicit(&segments->held_bytes, memory_order_relaxed)};
    if (stat(segments->dir, &info) != 0 || statvfs(segments->dir, &disk) != 0)
        return CAKE_EIO;
    space.disk_id = (uint64_t)info.st_dev + 1;
    space.total_bytes = (uint64_t)disk.f_blocks * disk.f_frsize;
    space.free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    (void)snprintf(space.path, sizeof space.path, "%.*s", (int)sizeof space.path - 1, segments->dir);
    return cake__space_answer(&space, fn, arg);
}

int cake__segments_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    if (lane == 0 && cake__space_is_asked(prefix))
        return report_space(cake__segments_of(storage), fn, arg);
    reading_t reading = begin_reading(storage, NULL, arg);
    cake_storage_t *index = reading.segments->index;
    reading.meta_fn = fn;
    return end_reading(&reading, index->ops->metas(index, lane, prefix, visit_meta, &reading));
}
