/* row_copy.c implements row_copy.h. */
#include "datadir/row_copy.h"

#include "base/lock.h"
#include "datadir/keyspaces.h"
#include "storage/skipping.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"

#include <stdlib.h>

#define PAGE_ROWS   1024u
#define PAGE_BYTES  (1u << 20)
#define QUEUE_BYTES (256u << 20) /* The copy fails if the store writes more than this during one write of the target. */

typedef struct {
    cake_storage_t storage;
    cake_storage_ops_t ops;
    cake_storage_t *inner;
    cake__rwlock_t calls;    /* The store's calls share this lock. The copy holds it alone, but not while it writes. */
    cake__lock_t queue_lock; /* The lanes of the store take this lock in addition, because they append concurrently. */
    bool is_copying;
    size_t queued_writes; /* The store has added this many entries to the queue. */
    /* An entry is a cake_write_t, followed by the bytes of its keyspace, its key and its value. The entry of a meta has
     * no keyspace, has the name as its key, and has the lane in `hlc`. */
    cake__buf_t queue;
} shared_t;

static int enqueue(cake__buf_t *queue, const cake_write_t *write)
{
    cake__put_bytes(queue, write, sizeof *write);
    cake__put_bytes(queue, write->keyspace.data, write->keyspace.len);
    cake__put_bytes(queue, write->key.data, write->key.len);
    cake__put_bytes(queue, write->value.data, write->value.len);
    return queue->err;
}

static cake_write_t dequeue(cake__reader_t *reader)
{
    cake_write_t write;
    memcpy(&write, cake__get_bytes(reader, sizeof write), sizeof write);
    write.keyspace.data = cake__get_bytes(reader, write.keyspace.len);
    write.key.data = cake__get_bytes(reader, write.key.len);
    write.value.data = cake__get_bytes(reader, write.value.len);
    write.context = NULL;
    return write;
}

/* ---- The shared backend ------------------------------------------------------------------------------------------ */

#define SHARED(storage) ((shared_t *)(storage))
#define INNER(storage)  (SHARED(storage)->inner)
#define READ(storage, function, ...)                                                                                   \
    (begin_read(SHARED(storage)), end_read(SHARED(storage), INNER(storage)->ops->function(INNER(storage), __VA_ARGS__)))

static void begin_read(shared_t *shared)
{
    if ((shared->inner->ops->flags & CAKE_STORAGE_CONCURRENT_READS) == 0)
        cake__rwlock_read(&shared->calls);
}

static int end_read(shared_t *shared, int result)
{
    if ((shared->inner->ops->flags & CAKE_STORAGE_CONCURRENT_READS) == 0)
        cake__rwlock_give(&shared->calls);
    return result;
}

static int shared_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    shared_t *shared = SHARED(storage);
    cake__rwlock_read(&shared->calls);
    const int err = shared->inner->ops->write(shared->inner, batch);
    if (shared->is_copying) {
        cake__lock_take(&shared->queue_lock);
        if (err != 0 || shared->queue.len > QUEUE_BYTES) /* The backend may have stored a failed batch. */
            shared->queue.err = err != 0 ? CAKE_EIO : CAKE_EBUSY;
        for (size_t i = 0; i < batch->write_count; i++)
            (void)enqueue(&shared->queue, &batch->writes[i]);
        shared->queued_writes += batch->write_count;
        cake__lock_give(&shared->queue_lock);
    }
    cake__rwlock_give(&shared->calls);
    return err;
}

static unsigned shared_lanes(cake_storage_t *storage)
{
    return INNER(storage)->ops->lanes(INNER(storage));
}

static unsigned shared_lane_of(cake_storage_t *storage, cake_slice_t keyspace)
{
    return INNER(storage)->ops->lane_of(INNER(storage), keyspace);
}

static int shared_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    return READ(storage, get, keyspace, key, doc);
}

static int shared_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                        cake_row_fn fn, void *arg)
{
    return READ(storage, fetch, keyspace, ids, count, fn, arg);
}

static int shared_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                       void *arg)
{
    return READ(storage, scan, keyspace, range, fn, arg);
}

static int shared_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg)
{
    return READ(storage, metadata, keyspace, fn, arg);
}

static int shared_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    return READ(storage, keyspaces, fn, arg);
}

static int shared_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    return READ(storage, metas, lane, prefix, fn, arg);
}

static int shared_check(cake_storage_t *storage, char *report, size_t size)
{
    return READ(storage, check, report, size);
}

static int shared_backup(cake_storage_t *storage, const char *dir)
{
    return INNER(storage)->ops->backup(INNER(storage), dir);
}

static void free_shared(shared_t *shared)
{
    cake__rwlock_destroy(&shared->calls);
    cake__lock_destroy(&shared->queue_lock);
    free(shared);
}

static void shared_close(cake_storage_t *storage)
{
    cake_storage_close(INNER(storage));
    free_shared(SHARED(storage));
}

int cake__share_backend(cake_storage_t **storage)
{
    const cake_storage_ops_t *ops = (*storage)->ops;
    shared_t *shared = malloc(sizeof *shared);
    if (shared == NULL)
        return CAKE_ENOMEM;
    *shared = (shared_t){.storage.ops = &shared->ops,
                         .ops = {ops->version, ops->flags, shared_lanes, shared_lane_of, shared_write, shared_get,
                                 shared_fetch, shared_scan, shared_metadata, shared_keyspaces, shared_metas,
                                 ops->check != NULL ? shared_check : NULL, shared_close,
                                 ops->backup != NULL ? shared_backup : NULL},
                         .inner = *storage,
                         .queue.alloc = &cake__libc_alloc};
    /* A call can wait for the copy, which the event loop thread must not do. */
    shared->ops.flags &= ~CAKE_STORAGE_INLINE;
    cake__rwlock_init(&shared->calls);
    cake__lock_init(&shared->queue_lock);
    *storage = &shared->storage;
    return 0;
}

/* ---- The copy ---------------------------------------------------------------------------------------------------- */

typedef struct {
    shared_t *from;
    cake_storage_t *to;
    const cake__reporter_t *reporter;
    cake__buf_t ids;       /* These are the IDs of the rows in `keyspace`. */
    cake_slice_t keyspace; /* The copy is reading this keyspace, or the metas of `lane`. */
    unsigned lane;
} row_copy_t;

/* The store writes the metas of a keyspace in the lane of that keyspace, which depends on the backend. */
static unsigned find_lane(cake_storage_t *to, const cake_write_t *entry)
{
    static const char *const prefixes[] = {CAKE__KEYSPACE_META, CAKE__LATER_META, CAKE__RETIRED_ACTORS_META,
                                           CAKE__SUMS_META, CAKE__ERASING_META};
    if (entry->keyspace.len > 0)
        return to->ops->lane_of(to, entry->keyspace);
    for (size_t i = 0; i < CAKE_COUNT_OF(prefixes); i++) {
        const size_t len = strlen(prefixes[i]);
        if (cake__slice_has_prefix(entry->key, cake__slice(prefixes[i], len)))
            return to->ops->lane_of(to, cake__slice((const char *)entry->key.data + len, entry->key.len - len));
    }
    return (unsigned)entry->hlc;
}

static int write_lane(cake_storage_t *to, unsigned lane, const cake__buf_t *queue)
{
    cake__buf_t writes = {.alloc = queue->alloc}, metas = writes;
    for (cake__reader_t reader = cake__reader(queue->data, queue->len); cake__reader_left(&reader) > 0;) {
        const cake_write_t entry = dequeue(&reader);
        if (find_lane(to, &entry) != lane)
            continue;
        if (entry.keyspace.len > 0)
            cake__put_bytes(&writes, &entry, sizeof entry);
        else
            cake__put_bytes(&metas, &(cake_meta_write_t){entry.key, entry.value}, sizeof(cake_meta_write_t));
    }
    const cake_batch_t batch = {lane, (void *)writes.data, writes.len / sizeof(cake_write_t), (void *)metas.data,
                                metas.len / sizeof(cake_meta_write_t)};
    int err = writes.err != 0 ? writes.err : metas.err;
    if (err == 0 && writes.len + metas.len > 0)
        err = to->ops->write(to, &batch);
    cake__buf_free(&writes);
    cake__buf_free(&metas);
    return err;
}

static int check_canceled(const row_copy_t *copy)
{
    return copy->reporter != NULL ? cake__check_canceled(copy->reporter) : 0;
}

/* Empties the queue and releases the lock, so that the store continues while the target is written. */
static int unlock_and_write(row_copy_t *copy, int err)
{
    cake__buf_t queue = copy->from->queue;
    copy->from->queue = (cake__buf_t){.alloc = queue.alloc};
    copy->from->queued_writes = 0;
    cake__rwlock_give(&copy->from->calls);
    err = err != 0 ? err : queue.err;
    for (unsigned lane = 0; err == 0 && lane < copy->to->ops->lanes(copy->to); lane++)
        err = write_lane(copy->to, lane, &queue);
    cake__buf_free(&queue);
    return err != 0 ? err : check_canceled(copy);
}

static int take_row(void *arg, const cake_row_t *row)
{
    const row_copy_t *copy = arg;
    return enqueue(&copy->from->queue,
                   &(cake_write_t){row->is_tombstone ? CAKE_WRITE_TOMBSTONE : CAKE_WRITE_PUT, copy->keyspace, row->key,
                                   row->value, row->id, row->hlc, row->dot});
}

static int take_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    const row_copy_t *copy = arg;
    return enqueue(&copy->from->queue, &(cake_write_t){.key = name, .value = value, .hlc = copy->lane});
}

static int take_id(void *arg, const cake_row_t *row)
{
    row_copy_t *copy = arg;
    const bool is_unlocked = (copy->from->ops.flags & CAKE_STORAGE_CONCURRENT_READS) != 0;
    cake__put_bytes(&copy->ids, &row->id, sizeof row->id);
    const bool ends_page = copy->ids.len % (PAGE_ROWS * sizeof row->id) == 0;
    return copy->ids.err == 0 && is_unlocked && ends_page ? check_canceled(copy) : copy->ids.err;
}

typedef struct {
    row_copy_t *copy;
    cake__skipping_t skipping;
    cake_scan_t range;
    size_t rows_left;
    bool lacks_id;
    uint8_t last_key[CAKE_KEY_MAX];
} id_page_t;

#define PAGE_HAS_ENDED 1

static int take_scanned_id(void *arg, const cake_row_t *scanned)
{
    id_page_t *page = arg;
    cake_row_t row = *scanned;
    page->lacks_id = memcmp(&row.id, &(cake_id_t){0}, sizeof row.id) == 0 && !cake_id_of_key(row.key, &row.id);
    if (page->lacks_id || !page->skipping.is_supported)
        return PAGE_HAS_ENDED;
    const int err = take_id(page->copy, &row);
    if (err != 0 || --page->rows_left > 0)
        return err;
    if (row.key.len > sizeof page->last_key)
        return CAKE_ECORRUPT;
    page->range.after = cake__slice(memcpy(page->last_key, row.key.data, row.key.len), row.key.len);
    return PAGE_HAS_ENDED;
}

/* Lists the IDs while the store is excluded. A scan can do that in pages, if it reports all tombstones and IDs. */
static int list_ids_exclusively(row_copy_t *copy)
{
    cake_storage_t *inner = copy->from->inner;
    id_page_t page = {copy, {take_scanned_id, &page}, {.keys_only = true}};
    int err;
    do {
        cake__rwlock_write(&copy->from->calls);
        page.rows_left = PAGE_ROWS + copy->from->queued_writes; /* The scan must overtake a store that appends keys. */
        err = inner->ops->scan(inner, copy->keyspace, &page.range, cake__skipping_row, &page.skipping);
        if (err >= 0 && (page.lacks_id || !page.skipping.is_supported)) {
            copy->ids.len = 0;
            err = inner->ops->metadata(inner, copy->keyspace, take_id, copy);
        }
        err = unlock_and_write(copy, err == PAGE_HAS_ENDED ? 0 : err);
    } while (err == 0 && page.rows_left == 0);
    return err;
}

static int copy_keyspace(row_copy_t *copy)
{
    shared_t *from = copy->from;
    copy->ids = (cake__buf_t){.alloc = &cake__libc_alloc};
    int err = (from->ops.flags & CAKE_STORAGE_CONCURRENT_READS) != 0
                  ? from->inner->ops->metadata(from->inner, copy->keyspace, take_id, copy)
                  : list_ids_exclusively(copy);
    const cake_id_t *ids = (const void *)copy->ids.data;
    for (size_t next = 0, count = copy->ids.len / sizeof *ids; err == 0 && next < count;) {
        cake__rwlock_write(&from->calls);
        const size_t end = cake__min_u64(next + PAGE_ROWS, count), full = from->queue.len + PAGE_BYTES;
        while (err == 0 && next < end && from->queue.len < full)
            err = from->inner->ops->fetch(from->inner, copy->keyspace, &ids[next++], 1, take_row, copy);
        err = unlock_and_write(copy, err);
    }
    cake__buf_free(&copy->ids);
    return err;
}

static int copy_shared(shared_t *from, cake_storage_t *to, const cake__reporter_t *reporter)
{
    row_copy_t copy = {from, to, reporter};
    cake__buf_t names = {.alloc = &cake__libc_alloc};
    cake__rwlock_write(&from->calls);
    const bool was_copying = from->is_copying;
    from->is_copying = true;
    int err = was_copying ? CAKE_EBUSY : keyspaces_list(from->inner, &names);
    cake__rwlock_give(&from->calls);
    if (was_copying)
        return err;
    for (size_t at = 0; err == 0 && at < names.len; at += copy.keyspace.len + 1) {
        copy.keyspace = cake_slice_str((const char *)names.data + at);
        err = copy_keyspace(&copy);
    }
    cake__buf_free(&names);
    cake__rwlock_write(&from->calls);
    for (; err == 0 && copy.lane < from->inner->ops->lanes(from->inner); copy.lane++)
        err = from->inner->ops->metas(from->inner, copy.lane, cake_slice_str(""), take_meta, &copy);
    from->is_copying = false;
    return unlock_and_write(&copy, err);
}

static int refuse_keyspace(void *arg, const char *name)
{
    return CAKE_ECONFLICT;
}

static int refuse_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    return CAKE_ECONFLICT;
}

int cake__check_empty(cake_storage_t *storage)
{
    const int err = storage->ops->keyspaces(storage, refuse_keyspace, NULL);
    return err != 0 ? err : storage->ops->metas(storage, 0, cake_slice_str(""), refuse_meta, NULL);
}

int cake__copy_rows(cake_storage_t *from, cake_storage_t *to, const cake__reporter_t *reporter)
{
    const bool is_shared = from->ops->write == shared_write;
    CAKE_ASSERT(from->ops->lanes(from) <= to->ops->lanes(to));
    int err = cake__check_empty(to);
    if (err != 0 || (!is_shared && (err = cake__share_backend(&from)) != 0))
        return err;
    err = copy_shared(SHARED(from), to, reporter);
    if (!is_shared)
        free_shared(SHARED(from));
    return err;
}
