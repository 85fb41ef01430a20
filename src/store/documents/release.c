#include "store/documents/release.h"

#include "store/documents/keyspace.h"
#include "store/documents/lane.h"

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
    cake__put_bytes(keys, row->key.data, row->key.len);
    return ((cake__buf_t *)keys)->err;
}

/* Appends the key of the record and its new TTL header to releases->bytes, and describes them in `row`. The buffer may
 * still move, so the row gets only their lengths. Returns false if the key cannot be read. */
static bool make_row(cake__releases_t *releases, const cake_record_t *record, cake_write_t *row)
{
    cake_storage_t *storage = releases->task.keyspace->store->storage;
    const cake_slice_t keyspace = cake__slice_str(releases->task.keyspace->name);
    const size_t before = releases->bytes.len;
    int err = storage->ops->fetch(storage, keyspace, &record->id, 1, append_key, &releases->bytes);
    const size_t key_len = releases->bytes.len - before;
    uint8_t *header = err == 0 && key_len > 0 ? cake__buf_extend(&releases->bytes, CAKE__DEADLINE_BYTES) : NULL;
    if (header == NULL) {
        releases->bytes.len = before;
        return false;
    }
    cake__deadline_put(header, CAKE__GONE_MS, cake__since(record));
    *row = (cake_write_t){.kind = CAKE_WRITE_PUT,
                          .keyspace = keyspace,
                          .key.len = key_len,
                          .value.len = CAKE__DEADLINE_BYTES,
                          .id = record->id,
                          .hlc = record->hlc,
                          .dot = {record->dot.actor, cake__row_seq(record->dot.seq, true)}};
    return true;
}

/* A document that has been purged or written again since it was queued needs nothing. A document whose key cannot be
 * read is left to the purge, because an error here would fail the other writes of the lane's batch. */
static int stage_batch(cake__task_t *task, cake__set_change_t *change)
{
    cake__releases_t *releases = CAKE_CONTAINER_OF(task, cake__releases_t, task);
    for (size_t i = 0; i < releases->batch_count; i++) {
        const cake__deadline_t *document = &releases->queue[releases->first + i];
        cake_record_t record;
        if (cake__change_find(change, &document->id, &record, NULL) && record.is_tombstone &&
            record.hlc == document->hlc)
            task->row_count += make_row(releases, &record, &releases->rows[task->row_count]);
    }
    const uint8_t *at = releases->bytes.data;
    for (cake_write_t *row = releases->rows; row < releases->rows + task->row_count; row++) {
        row->key.data = at;
        row->value.data = at + row->key.len;
        at += row->key.len + row->value.len;
    }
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
    cake__buf_free(&releases->bytes);
    drop_finished(store);
    if (err != 0 || store->state != CAKE__STORE_RUNNING)
        return;
    if (releases->turn_count < BATCH_MAX)
        submit_batch(store);
    else
        cake__expiry_run_soon(store);
}

/* A dropped document has the expiry time 0, so it is always due. */
static bool is_due(const cake__deadline_t *document)
{
    return document->at / 2 + DELAY_MS <= cake__wall_ms(document->keyspace->store->env);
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
    cake__buf_init(&releases->bytes, store->alloc);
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
