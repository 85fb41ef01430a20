#include "store/documents/dead_ranges.h"

#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"

#define SEEK_COST         4u         /* A seek costs about as much as reading this many rows. */
#define RECORDED_COST     16u        /* A run that costs at least this much becomes a range. */
#define ROWS_PER_RANGE    8u         /* A keyspace keeps at most one range for this many dead rows. */
#define WRITTEN_BYTES_MAX (8u << 20) /* A scan during which more keys are written records nothing. */
#define SEARCHED_KEYS_MAX 4096u      /* A scan during which more keys are written uses no newer ranges. */

typedef struct {
    cake__list_t link;
    const cake_batch_t *batch;
} running_batch_t;

static cake__dead_ranges_t *ranges_of(const cake_store_t *store)
{
    return store->dead_ranges;
}

/* The caller holds the lock. */
static void split_at_puts(cake__dead_ranges_t *ranges, const cake_batch_t *batch)
{
    cake__range_tree_t *tree = NULL;
    cake_slice_t name = {0};
    for (size_t i = 0; i < batch->write_count; i++) {
        const cake_write_t *write = &batch->writes[i];
        if (write->kind != CAKE_WRITE_PUT)
            continue;
        if (write->keyspace.data != name.data || write->keyspace.len != name.len) {
            name = write->keyspace;
            tree = cake__map_get(&ranges->keyspaces, name);
        }
        if (tree != NULL)
            cake__range_tree_split(tree, write->key);
    }
}

/* The caller holds the lock. Returns NULL if memory runs out. */
static cake__range_tree_t *open_tree(const cake_store_t *store, cake_slice_t name)
{
    cake__dead_ranges_t *ranges = ranges_of(store);
    cake__range_tree_t *tree = cake__map_get(&ranges->keyspaces, name);
    if (tree != NULL)
        return tree;
    tree = cake__range_tree_new(store->alloc, name);
    if (tree == NULL)
        return NULL;
    if (cake__map_put(&ranges->keyspaces, cake__range_tree_name(tree), tree) != 0) {
        cake__range_tree_free(tree);
        return NULL;
    }
    __atomic_store_n(&ranges->has_any, true, __ATOMIC_RELAXED);
    return tree;
}

/* ---- the store ----------------------------------------------------------------------------------------------------*/

void cake__dead_ranges_init(cake_store_t *store)
{
    cake__dead_ranges_t *ranges = ranges_of(store);
    *ranges = (cake__dead_ranges_t){0};
    cake__lock_init(&ranges->lock);
    cake__map_init(&ranges->keyspaces, store->alloc);
    cake__list_init(&ranges->scans);
    cake__list_init(&ranges->batches);
}

void cake__dead_ranges_free(cake_store_t *store)
{
    cake__dead_ranges_t *ranges = ranges_of(store);
    cake__range_tree_t *tree;
    for (size_t cursor = 0; (tree = cake__map_next(&ranges->keyspaces, &cursor)) != NULL;)
        cake__range_tree_free(tree);
    cake__map_free(&ranges->keyspaces);
    cake__lock_destroy(&ranges->lock);
}

static void collect_keys(cake__dead_scan_t *scan, const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->write_count && scan->written.err == 0; i++) {
        const cake_write_t *write = &batch->writes[i];
        if (!cake__slice_equal(write->keyspace, scan->keyspace))
            continue;
        scan->written_count++;
        if (write->kind == CAKE_WRITE_ERASE)
            scan->has_erasures = true;
        else
            cake__put_string(&scan->written, write->key);
        if (scan->written.len > WRITTEN_BYTES_MAX)
            scan->written.err = CAKE_ETOOBIG;
    }
}

/* A scan that ends during the write finds the batch in ranges->batches. All other scans get its keys afterwards. */
int cake__dead_ranges_write(cake_store_t *store, const cake_batch_t *batch)
{
    cake__dead_ranges_t *ranges = ranges_of(store);
    running_batch_t running = {.batch = batch};
    cake__list_init(&running.link);
    cake__lock_take(&ranges->lock);
    if (ranges->keyspaces.count > 0)
        split_at_puts(ranges, batch);
    cake__list_push_back(&ranges->batches, &running.link);
    cake__lock_give(&ranges->lock);

    const int err = store->storage->ops->write(store->storage, batch);

    cake__lock_take(&ranges->lock);
    cake__list_remove(&running.link);
    CAKE_LIST_FOR_EACH(link, &ranges->scans)
    {
        collect_keys(CAKE_CONTAINER_OF(link, cake__dead_scan_t, link), batch);
    }
    cake__lock_give(&ranges->lock);
    return err;
}

/* An expired row becomes a tombstone only when a majority agrees, so a node that is cut off has more dead rows than
 * tombstones. */
static size_t most_dead_rows(const cake__held_t *keyspace)
{
    const cake__expiry_t *expiry = keyspace->store->expiry;
    const bool has_expired = expiry->count > 0 && expiry->deadlines[0].at / 2 <= cake__expiry_last_ms(keyspace->store);
    return cake_orswot_tombstones(keyspace->set) + (has_expired ? expiry->count : 0);
}

void cake__dead_ranges_trim(const cake__held_t *keyspace)
{
    cake__dead_ranges_t *ranges = ranges_of(keyspace->store);
    if (!__atomic_load_n(&ranges->has_any, __ATOMIC_RELAXED))
        return;
    const cake_slice_t name = cake__slice_str(keyspace->name);
    const size_t allowed = most_dead_rows(keyspace) / ROWS_PER_RANGE;
    cake__lock_take(&ranges->lock);
    cake__range_tree_t *found = cake__map_get(&ranges->keyspaces, name);
    const bool is_discarded = found != NULL && (allowed == 0 || cake__range_tree_count(found) > allowed);
    if (is_discarded)
        (void)cake__map_remove(&ranges->keyspaces, name);
    __atomic_store_n(&ranges->has_any, ranges->keyspaces.count > 0, __ATOMIC_RELAXED);
    cake__lock_give(&ranges->lock);
    if (is_discarded)
        cake__range_tree_free(found);
}

/* ---- scans --------------------------------------------------------------------------------------------------------*/

void cake__dead_scan_begin(cake__dead_scan_t *scan, cake_store_t *store, cake_slice_t keyspace, uint64_t as_of_ms,
                           bool hides_wipes)
{
    cake__dead_ranges_t *ranges = ranges_of(store);
    scan->store = store;
    scan->keyspace = keyspace;
    scan->as_of_ms = as_of_ms;
    scan->hides_wipes = hides_wipes;
    scan->run_cost = scan->written_count = 0;
    scan->has_erasures = false;
    cake__buf_init(&scan->written, store->alloc);
    cake__buf_init(&scan->found, store->alloc);
    cake__list_init(&scan->link);
    cake__lock_take(&ranges->lock);
    scan->generation = ranges->generation;
    scan->has_ranges = ranges->keyspaces.count > 0;
    cake__list_push_back(&ranges->scans, &scan->link);
    cake__lock_give(&ranges->lock);
    scan->cleared_below = cake__cleared_below(store, keyspace); /* No earlier range may stem from a later drop. */
}

static void set_bound(cake__dead_bound_t *bound, cake_slice_t key)
{
    bound->len = key.len;
    memcpy(bound->data, key.data, key.len);
}

static cake_slice_t bound_key(const cake__dead_bound_t *bound)
{
    return cake__slice(bound->data, bound->len);
}

void cake__dead_scan_note_live(cake__dead_scan_t *scan)
{
    if (scan->run_cost >= RECORDED_COST) {
        cake__put_string(&scan->found, bound_key(&scan->run_start));
        cake__put_string(&scan->found, bound_key(&scan->run_end));
        cake__put_u64(&scan->found, scan->run_condition.expires_ms);
        cake__put_u8(&scan->found, scan->run_condition.hides_wipes);
    }
    scan->run_cost = 0;
}

int cake__dead_scan_run(cake__dead_scan_t *scan, const cake_scan_t *range, cake_row_fn fn, void *arg)
{
    cake_storage_t *storage = scan->store->storage;
    scan->skipping = (cake__skipping_t){.fn = fn, .arg = arg};
    const int err = storage->ops->scan(storage, scan->keyspace, range, cake__skipping_row, &scan->skipping);
    cake__dead_scan_note_live(scan);
    return err;
}

static bool may_skip(const cake__dead_scan_t *scan, const cake__dead_range_t *range)
{
    const uint64_t expires_ms = range->condition.expires_ms;
    return (scan->hides_wipes || !range->condition.hides_wipes) &&
           (expires_ms == 0 || cake__was_over(scan->store, expires_ms, scan->as_of_ms));
}

static void stop_at(cake__dead_range_t *range, cake_slice_t position, cake_slice_t written)
{
    if (cake__slice_compare(written, position) > 0 && cake__slice_compare(written, range->end) < 0)
        range->end = written;
}

/* The keys are counted before any is searched, because a scan that cannot use a range asks again every few rows. */
static size_t count_written(const cake__dead_scan_t *scan)
{
    size_t count = scan->written_count;
    CAKE_LIST_FOR_EACH(link, &ranges_of(scan->store)->batches)
    {
        count += CAKE_CONTAINER_OF(link, running_batch_t, link)->batch->write_count;
    }
    return count;
}

/* Shortens a range that is newer than the scan, so that it ends at the first key after `position` that may be live in
 * the scan's snapshot. Returns false if those keys are unknown. */
static bool fit_to_snapshot(const cake__dead_scan_t *scan, cake_slice_t position, cake__dead_range_t *range)
{
    if (scan->has_erasures || scan->written.err != 0 || count_written(scan) > SEARCHED_KEYS_MAX ||
        scan->cleared_below != cake__cleared_below(scan->store, scan->keyspace))
        return false;
    cake__reader_t keys = cake__reader(scan->written.data, scan->written.len);
    while (cake__reader_left(&keys) > 0)
        stop_at(range, position, cake__get_string(&keys, CAKE_KEY_MAX));
    CAKE_LIST_FOR_EACH(link, &ranges_of(scan->store)->batches)
    {
        const cake_batch_t *batch = CAKE_CONTAINER_OF(link, running_batch_t, link)->batch;
        for (size_t i = 0; i < batch->write_count; i++) {
            const cake_write_t *write = &batch->writes[i];
            if (write->kind == CAKE_WRITE_ERASE)
                return false;
            stop_at(range, position, write->key);
        }
    }
    return true;
}

/* Extends the run over the range that continues it, and returns false if there is no such range. */
static bool extend_run(cake__dead_scan_t *scan, cake_slice_t key)
{
    const cake__range_tree_t *tree = cake__map_get(&ranges_of(scan->store)->keyspaces, scan->keyspace);
    cake__dead_range_t range;
    if (tree == NULL || !cake__range_tree_find(tree, key, &range) || cake__slice_compare(range.start, key) > 0 ||
        !may_skip(scan, &range))
        return false;
    if (range.generation > scan->generation && !fit_to_snapshot(scan, key, &range))
        return false;
    if (cake__slice_compare(range.start, bound_key(&scan->run_start)) < 0)
        set_bound(&scan->run_start, range.start);
    set_bound(&scan->run_end, range.end);
    scan->run_condition.expires_ms = cake__max_u64(scan->run_condition.expires_ms, range.condition.expires_ms);
    scan->run_condition.hides_wipes |= range.condition.hides_wipes;
    return true;
}

/* Collection tombstones get runs of their own, so that the scans that report them can use the neighboring ranges. */
void cake__dead_scan_note_dead(cake__dead_scan_t *scan, cake_slice_t key, cake__dead_if_t condition)
{
    if (!scan->skipping.is_supported)
        return;
    if (scan->run_cost > 0 && scan->run_condition.hides_wipes != condition.hides_wipes)
        cake__dead_scan_note_live(scan);
    if (scan->run_cost == 0) {
        set_bound(&scan->run_start, key);
        scan->run_condition = condition;
        scan->lookup_cost = SEEK_COST;
    }
    set_bound(&scan->run_end, key);
    scan->run_condition.expires_ms = cake__max_u64(scan->run_condition.expires_ms, condition.expires_ms);
    if (++scan->run_cost < scan->lookup_cost || !scan->has_ranges)
        return;
    cake__lock_take(&ranges_of(scan->store)->lock);
    const bool skips = extend_run(scan, key);
    cake__lock_give(&ranges_of(scan->store)->lock);
    scan->lookup_cost = scan->run_cost + SEEK_COST;
    if (skips) {
        scan->run_cost += SEEK_COST;
        scan->skipping.key = bound_key(&scan->run_end);
    }
}

/* A new range replaces the ranges that it overlaps. The scan has normally skipped those, so it contains them. */
static void record_found(cake__dead_ranges_t *ranges, cake__range_tree_t *tree, const cake__dead_scan_t *scan)
{
    cake__reader_t found = cake__reader(scan->found.data, scan->found.len);
    ranges->generation++;
    while (cake__reader_left(&found) > 0) {
        cake__dead_range_t range = {.generation = ranges->generation};
        range.start = cake__get_string(&found, CAKE_KEY_MAX);
        range.end = cake__get_string(&found, CAKE_KEY_MAX);
        range.condition.expires_ms = cake__get_u64(&found);
        range.condition.hides_wipes = cake__get_u8(&found) != 0;
        if (cake__slice_compare(range.start, range.end) >= 0) /* A damaged backend can return keys out of order. */
            continue;
        cake__range_tree_add(tree, &range);
    }
    for (cake__reader_t keys = cake__reader(scan->written.data, scan->written.len); cake__reader_left(&keys) > 0;)
        cake__range_tree_split(tree, cake__get_string(&keys, CAKE_KEY_MAX));
    CAKE_LIST_FOR_EACH(link, &ranges->batches)
    {
        split_at_puts(ranges, CAKE_CONTAINER_OF(link, running_batch_t, link)->batch);
    }
}

void cake__dead_scan_end(cake__dead_scan_t *scan)
{
    cake__dead_ranges_t *ranges = ranges_of(scan->store);
    cake__lock_take(&ranges->lock);
    cake__list_remove(&scan->link);
    const bool has_found = scan->found.len > 0 && scan->found.err == 0 && scan->written.err == 0;
    cake__range_tree_t *tree = has_found ? open_tree(scan->store, scan->keyspace) : NULL;
    if (tree != NULL)
        record_found(ranges, tree, scan);
    cake__lock_give(&ranges->lock);
    cake__buf_free(&scan->written);
    cake__buf_free(&scan->found);
}
