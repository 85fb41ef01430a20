#include "store/documents/release.h"

#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/documents/wipe.h"

#define BATCH_MAX 250u  /* The event loop thread handles about this many entries before it does other work. */
#define DELAY_MS  1000u /* While all replicas are up, most expired documents are purged within this time. */

void cake__release_add(const cake__deadline_t *document)
{
    cake_store_t *store = document->keyspace->store;
    cake__releases_t *releases = store->releases;
    if (!releases->is_enabled)
        return;
    cake__deadline_t *queue =
        cake__grow(store->alloc, releases->queue, releases->count, &releases->capacity, sizeof *queue);
    if (queue == NULL)
        return;
    releases->queue = queue;
    queue[releases->count++] = *document;
}

static int append_key(void *keys, const cake_row_t *row)
{
    static const uint8_t header[CAKE__DEADLINE_BYTES];
    cake__put_bytes(keys, row->key.data, row->key.len);
    cake__put_bytes(keys, header, sizeof header);
    return ((cake__buf_t *)keys)->err;
}

/* A document that has been purged or written again since it was queued needs nothing. The rows get their keys in a
 * second pass, because the buffer of keys moves while it grows. */
static int stage_batch(cake__task_t *task, cake__set_change_t *change)
{
    cake__releases_t *releases = CAKE_CONTAINER_OF(task, cake__releases_t, task);
    cake_storage_t *storage = task->keyspace->store->storage;
    const cake_slice_t keyspace = cake__slice_str(task->keyspace->name);
    cake_record_t records[BATCH_MAX];
    size_t count = 0;
    for (size_t i = 0; i < releases->batch_count; i++) {
        const cake__deadline_t *document = &releases->queue[releases->first + i];
        cake_record_t *record = &records[count];
        size_t before = releases->keys.len;
        if (!cake__change_find(change, &document->id, record, NULL) || !record->is_tombstone ||
            record->hlc != document->hlc)
            continue;
        int err = storage->ops->fetch(storage, keyspace, &document->id, 1, append_key, &releases->keys);
        if (err != 0 || releases->keys.len == before)
            continue; /* An error here would fail the other writes of the lane's batch. */
        const cake_slice_t key =
            cake__slice(releases->keys.data + before, releases->keys.len - before - CAKE__DEADLINE_BYTES);
        if (document->at != 0 && cake__may_be_collected(key)) {
            releases->keys.len = before; /* Verification could not tell this row from one that a sweep has written. */
            continue;
        }
        releases->rows[count++] = (cake_write_t){
            .keyspace = keyspace, .key.len = key.len, .id = record->id, .hlc = record->hlc, .dot = record->dot};
    }
    uint8_t *key = releases->keys.data;
    for (size_t i = 0; i < count; i++) {
        cake_write_t *row = &releases->rows[i];
        row->key.data = key;
        cake__row_make_tombstone(row, &records[i], key + row->key.len);
        key += row->key.len + CAKE__DEADLINE_BYTES;
    }
    task->row_count = count;
    return 0;
}

static void drop_finished(cake_store_t *store)
{
    cake__releases_t *releases = store->releases;
    size_t left = releases->count - releases->first;
    if (left == 0) {
        cake__releases_free(store);
    } else if (releases->first >= left) {
        memcpy(releases->queue, releases->queue + releases->first, left * sizeof *releases->queue);
        releases->first = 0;
        releases->count = left;
    }
}

static void submit_batch(cake_store_t *store);

/* A batch ends early where the queue changes to another keyspace, so several batches may share one turn. */
static void finish_batch(cake__task_t *task, int err)
{
    cake_store_t *store = task->keyspace->store;
    cake__releases_t *releases = store->releases;
    releases->first += err == 0 ? releases->batch_count : 0;
    releases->turn_count += releases->batch_count;
    releases->batch_count = 0;
    cake__buf_free(&releases->keys);
    drop_finished(store);
    if (err != 0 || store->state != CAKE__STORE_RUNNING)
        return;
    if (releases->turn_count < BATCH_MAX)
        submit_batch(store);
    else
        cake__expiry_run_soon(store);
}

static bool is_due(const cake__deadline_t *document)
{
    bool is_dropped = document->at == 0;
    return is_dropped || cake__majority_has_reached(document->keyspace->store, document->at / 2 + DELAY_MS);
}

static void submit_batch(cake_store_t *store)
{
    cake__releases_t *releases = store->releases;
    if (releases->batch_count != 0 || releases->first == releases->count)
        return;
    if (releases->rows == NULL &&
        (releases->rows = cake__malloc(store->alloc, BATCH_MAX * sizeof(cake_write_t))) == NULL)
        return;
    const cake__deadline_t *waiting = releases->queue + releases->first;
    size_t most = (size_t)cake__min_u64(releases->count - releases->first, BATCH_MAX), count = 0;
    while (count < most && waiting[count].keyspace == waiting->keyspace && is_due(&waiting[count]))
        count++;
    if (count == 0)
        return;
    releases->batch_count = count;
    releases->task = (cake__task_t){
        .keyspace = waiting->keyspace, .stage = stage_batch, .finish = finish_batch, .rows = releases->rows};
    cake__buf_init(&releases->keys, store->alloc);
    cake__lane_submit(waiting->keyspace->lane, &releases->task);
}

void cake__release_due(cake_store_t *store)
{
    store->releases->turn_count = 0;
    submit_batch(store);
}

void cake__releases_free(cake_store_t *store)
{
    cake__releases_t *releases = store->releases;
    cake__free(store->alloc, releases->queue);
    cake__free(store->alloc, releases->rows);
    releases->queue = NULL;
    releases->rows = NULL;
    releases->first = releases->count = releases->capacity = 0;
}
