/* index.c applies frames to the index, and counts the live bytes of each segment.
 *
 * The index is an in-memory backend, which provides ordered scans and isolates readers from the writer. That backend
 * drops the value of a tombstone, so a tombstone is indexed as a live row whose location has a flag. */
#include "segments/segments.h"

#include "base/sort.h"
#include "storage/storage.h"

#define RECORD_BYTES      48u /* This is an estimate for the size of a record. It also gives empty values a weight. */
#define SCRATCH_KEPT      (64u << 10)
#define KEYSPACE_ONLY_KEY "\377the index writes and erases this key to create a keyspace"

typedef struct {
    cake__segments_record_t record;
    cake__segments_location_t location;
    cake__segments_location_t replaced; /* The file is NULL unless this is the frame's first change of a stored row. */
} change_t;

/* The arrays are parts of the scratch buffer. */
typedef struct {
    change_t *changes;
    change_t **sorted;
    cake_write_t *writes;
    cake_meta_write_t *metas;
    size_t count;
} plan_t;

cake__segments_location_t cake__segments_location_of(cake_slice_t indexed_value)
{
    cake__segments_location_t location;
    CAKE_ASSERT(indexed_value.len == sizeof location);
    memcpy(&location, indexed_value.data, sizeof location);
    return location;
}

static int keep_row(void *out, const cake_row_t *row)
{
    *(cake__segments_location_t *)out = cake__segments_location_of(row->value);
    return 0;
}

typedef struct {
    cake_slice_t name;
    cake__segments_location_t *out;
} meta_search_t;

static int keep_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    const meta_search_t *search = arg;
    if (cake__slice_equal(name, search->name))
        *search->out = cake__segments_location_of(value);
    return CAKE_ECANCELED;
}

void cake__segments_locate(const cake__segments_t *segments, const cake__segments_record_t *record,
                           cake__segments_location_t *out)
{
    cake_storage_t *index = segments->index;
    *out = (cake__segments_location_t){.file = NULL};
    if (cake__segments_is_meta(record->kind))
        (void)index->ops->metas(index, 0, record->key, keep_meta, &(meta_search_t){record->key, out});
    else if (record->kind != CAKE__RECORD_KEYSPACE)
        (void)index->ops->fetch(index, record->keyspace, &record->id, 1, keep_row, out);
}

static int decode_changes(cake__buf_t *scratch, cake__segment_file_t *file, const cake__segments_frame_t *frame,
                          plan_t *plan)
{
    cake__reader_t reader = cake__reader(frame->records.data, frame->records.len);
    const uint64_t end = file->end + cake__segments_frame_size(frame);
    uint64_t offset = end - frame->value_bytes;
    change_t change = {.location.file = file};
    cake__buf_clear(scratch);
    while (cake__segments_record_decode(&reader, &change.record)) {
        change.location.offset = (uint32_t)offset;
        change.location.len = change.record.value_len & CAKE__SEGMENTS_VALUE_MAX;
        change.location.is_tombstone = change.record.kind == CAKE__RECORD_TOMBSTONE;
        change.location.sum = change.record.value_sum;
        offset += change.record.value_len;
        cake__put_bytes(scratch, &change, sizeof change);
    }
    if (reader.err != 0 || offset != end || end > UINT32_MAX)
        return CAKE_ECORRUPT;
    const size_t count = scratch->len / sizeof change;
    const size_t more = sizeof(change_t *) + 2 * sizeof(cake_write_t) + sizeof(cake_meta_write_t);
    if (cake__buf_extend(scratch, count * more + 1) == NULL)
        return CAKE_ENOMEM;
    *plan = (plan_t){.changes = (change_t *)scratch->data, .count = count};
    plan->sorted = (change_t **)(plan->changes + count);
    plan->writes = (cake_write_t *)(plan->sorted + count);
    plan->metas = (cake_meta_write_t *)(plan->writes + 2 * count);
    return 0;
}

static int compare_rows(const change_t *a, const change_t *b)
{
    int order = memcmp(&a->record.id, &b->record.id, sizeof a->record.id);
    if (order == 0)
        order = cake__slice_compare(a->record.keyspace, b->record.keyspace);
    if (order == 0)
        order = (a->record.kind == CAKE__RECORD_KEYSPACE) - (b->record.kind == CAKE__RECORD_KEYSPACE);
    return order == 0 && a->record.keyspace.len == 0 ? cake__slice_compare(a->record.key, b->record.key) : order;
}

static int compare_changes(const void *left, const void *right)
{
    const change_t *a = *(change_t *const *)left, *b = *(change_t *const *)right;
    const int order = compare_rows(a, b);
    return order != 0 ? order : (a > b) - (a < b);
}

/* A frame may change a row several times, so the changes of each row are brought together. */
static void find_replaced(const cake__segments_t *segments, const plan_t *plan)
{
    for (size_t i = 0; i < plan->count; i++)
        plan->sorted[i] = &plan->changes[i];
    cake__sort((void *)plan->sorted, plan->count, sizeof(change_t *), compare_changes);
    for (size_t i = 0; i < plan->count; i++) {
        cake__segments_location_t replaced = {.file = NULL};
        if (i == 0 || compare_rows(plan->sorted[i - 1], plan->sorted[i]) != 0)
            cake__segments_locate(segments, &plan->sorted[i]->record, &replaced);
        plan->sorted[i]->replaced = replaced;
    }
}

static int update_index(cake_storage_t *index, const plan_t *plan)
{
    cake_batch_t batch = {.writes = plan->writes, .metas = plan->metas};
    for (size_t i = 0; i < plan->count; i++) {
        const change_t *change = &plan->changes[i];
        const cake__segments_record_t *record = &change->record;
        const bool is_stored = cake__segments_is_stored(record->kind);
        const cake_slice_t value =
            is_stored ? cake__slice(&change->location, sizeof change->location) : (cake_slice_t){0};
        if (cake__segments_is_meta(record->kind)) {
            plan->metas[batch.meta_count++] = (cake_meta_write_t){record->key, value};
            continue;
        }
        cake_write_t write = {.kind = is_stored ? CAKE_WRITE_PUT : CAKE_WRITE_ERASE,
                              .keyspace = record->keyspace,
                              .key = record->key,
                              .value = value,
                              .id = record->id,
                              .hlc = record->hlc,
                              .dot = record->dot};
        if (record->kind == CAKE__RECORD_KEYSPACE) {
            write.key = cake__slice_str(KEYSPACE_ONLY_KEY);
            memset(&write.id, 0xff, sizeof write.id);
            plan->writes[batch.write_count] = write;
            plan->writes[batch.write_count++].kind = CAKE_WRITE_PUT;
        }
        plan->writes[batch.write_count++] = write;
    }
    const int err = index->ops->write(index, &batch);
    return err == 0 || err == CAKE_ENOMEM ? err : CAKE_ECORRUPT;
}

static void count_bytes(cake__segments_t *segments, const plan_t *plan)
{
    segments->has_erased = false;
    for (size_t i = 0; i < plan->count; i++) {
        const change_t *change = plan->sorted[i];
        const bool is_row = !cake__segments_is_meta(change->record.kind);
        const bool is_final = i + 1 == plan->count || compare_rows(change, plan->sorted[i + 1]) != 0;
        if (change->replaced.file != NULL) {
            const uint64_t bytes = (uint64_t)change->replaced.len + RECORD_BYTES;
            change->replaced.file->live_bytes -= bytes;
            change->replaced.file->erased_bytes += is_row ? bytes : 0;
            segments->live_bytes -= bytes;
            segments->has_erased |= is_row;
        }
        if (!cake__segments_is_stored(change->record.kind))
            continue;
        const uint64_t bytes = (uint64_t)change->location.len + RECORD_BYTES;
        change->location.file->live_bytes += is_final ? bytes : 0;
        change->location.file->erased_bytes += is_row && !is_final ? bytes : 0;
        segments->live_bytes += is_final ? bytes : 0;
        segments->has_erased |= is_row && !is_final;
    }
}

int cake__segments_apply(cake__segments_t *segments, cake__segment_file_t *file, const cake__segments_frame_t *frame)
{
    plan_t plan;
    int err = decode_changes(&segments->scratch, file, frame, &plan);
    if (err == 0) {
        find_replaced(segments, &plan);
        err = update_index(segments->index, &plan);
    }
    if (err == 0) {
        count_bytes(segments, &plan);
        file->end += cake__segments_frame_size(frame);
    }
    if (segments->scratch.capacity > SCRATCH_KEPT)
        cake__buf_free(&segments->scratch);
    return err;
}
