/* The storage in memory.
 *
 *      names: map name -> keyspace { rows: tree by key, and shortcuts; ids: id -> row, of keys that no id holds }
 *      metas: tree of rows whose key is the name
 *
 * A write puts a new row in the place of the old one. If both have one size, and no snapshot is being read, it
 * overwrites the old row instead, and keeps a copy in a pile. Rows with long values are made first, without the lock.
 * Then all writes are applied under the lock, and what was there is remembered.
 * If something fails on the way, everything is put back: that allocates nothing, so it cannot fail. Only then is the
 * lock released, so readers see all of a batch or nothing. Every map entry borrows its key from its value.
 *
 * Reads of many rows run their callbacks without the lock, on a snapshot of the tree (tree.h). So a callback may take
 * as long as it likes while the writer, which may be the node's loop, goes on. What batches take out of the trees
 * meanwhile is kept until no snapshot from before them is left:
 *
 *      snapshots:  3 - 3 - 7           versions are numbers of batches; a snapshot has all batches up to its own
 *      leftovers:  5 - 6 - 8 - 9       the end of both snapshots 3 frees 5 and 6 */
#include "storage/shortcuts.h"

#include <stdatomic.h>

#include "base/list.h"
#include "base/lock.h"
#include "base/map.h"
#include "base/pile.h"
#include "storage/id_index.h"
#include "storage/usage.h"

#define STAGED_KEPT 4096 /* entries of the work space kept between batches */
#define SHORT_VALUE 1024 /* bytes: to copy more takes longer than to find its place */
#define AHEAD       6    /* writes of a batch: so far ahead their rows are fetched, and their shortcuts twice as far */

typedef struct keyspace {
    cake__tree_t rows;
    cake__shortcuts_t shortcuts;
    cake__id_index_t ids;
    size_t row_count, name_len;
    char name[];
} keyspace_t;

/* One write of the batch under way. */
typedef struct staged {
    cake__memory_row_t *row; /* what was put; NULL: an erase, or not made yet */
    cake__memory_row_t *old; /* what stood there; for an erase: the row that goes */
    keyspace_t *keyspace;    /* NULL: metas, or nothing to do */
    bool is_new_keyspace;
    bool is_overwritten; /* `row` is the row that was there, and `old` is a copy of what it held. */
} staged_t;

/* A read under way, on the reader's stack. */
typedef struct snapshot {
    cake__list_t link;
    uint64_t version;
    cake__tree_t rows;
} snapshot_t;

/* What a batch replaced that snapshots may still read. */
typedef struct leftover {
    cake__list_t link;
    uint64_t version;
    cake__tree_node_t *nodes;
    size_t count;
    cake__memory_row_t *rows[];
} leftover_t;

typedef struct memory {
    cake_storage_t base;
    cake_alloc_t alloc;
    cake__usage_t usage;
    bool may_overdraw; /* Only the writer uses this. */
    cake__rwlock_t lock;
    cake__map_t names;
    keyspace_t *last_written; /* Most calls are for this keyspace. It may be NULL. */
    cake__tree_t metas;
    cake__spares_t spares;
    staged_t *staged;
    size_t staged_capacity;
    cake__pile_t pile;                 /* copies of the rows that the batch has overwritten */
    cake__lock_t snapshots_lock;       /* of what follows; taken within the other or alone */
    cake__list_t snapshots, leftovers; /* both by version */
    atomic_uint snapshot_count;
    cake__dot_bases_t dot_bases;
} memory_t;

static memory_t *memory_of(cake_storage_t *storage)
{
    return CAKE_CONTAINER_OF(storage, memory_t, base);
}

/* ---- rows -------------------------------------------------------------------------------------------------------- */

static cake__memory_row_t *new_row(memory_t *memory, const cake__row_layout_t *layout, const cake_write_t *write)
{
    cake__memory_row_t *row = cake__malloc(&memory->alloc, layout->size);
    if (row != NULL)
        cake__row_fill(row, layout, write);
    return row;
}

static cake__memory_row_t *find_by_id(const keyspace_t *keyspace, const cake_id_t *id)
{
    char room[CAKE_ID_KEY_MAX];
    if (cake_id_holds_key(id))
        return cake__shortcuts_get(&keyspace->shortcuts, &keyspace->rows, cake_id_key(id, room));
    return cake__id_index_get(&keyspace->ids, id);
}

/* ---- keyspaces --------------------------------------------------------------------------------------------------- */

static keyspace_t *find_keyspace(const memory_t *memory, cake_slice_t name)
{
    keyspace_t *last = memory->last_written;
    bool is_last = last != NULL && cake__slice_equal(cake__slice(last->name, last->name_len), name);
    return is_last ? last : cake__map_get(&memory->names, name);
}

static keyspace_t *add_keyspace(memory_t *memory, cake_slice_t name)
{
    keyspace_t *keyspace = cake__malloc(&memory->alloc, sizeof *keyspace + name.len + 1);
    if (keyspace == NULL)
        return NULL;
    *keyspace = (keyspace_t){.name_len = name.len};
    memcpy(keyspace->name, name.data, name.len);
    keyspace->name[name.len] = '\0';
    if (cake__map_put(&memory->names, cake__slice(keyspace->name, name.len), keyspace) != 0) {
        cake__free(&memory->alloc, keyspace);
        return NULL;
    }
    return keyspace;
}

static void free_keyspace(memory_t *memory, keyspace_t *keyspace)
{
    cake__tree_free(&keyspace->rows, &memory->alloc);
    cake__shortcuts_free(&keyspace->shortcuts, &memory->alloc);
    cake__id_index_free(&keyspace->ids, &memory->alloc);
    memory->last_written = NULL;
    cake__free(&memory->alloc, keyspace);
}

/* In the tree `row` has taken the place of `old`. Either may be NULL. */
static void note_replaced(keyspace_t *keyspace, const cake__memory_row_t *old, cake__memory_row_t *row)
{
    if (keyspace == NULL)
        return;
    keyspace->row_count = keyspace->row_count + (row != NULL) - (old != NULL);
    cake__shortcuts_replace(&keyspace->shortcuts, old, row);
    cake__id_index_replace(&keyspace->ids, old, row);
}

/* ---- snapshots --------------------------------------------------------------------------------------------------- */

/* False: there is nothing to read. */
static bool begin_snapshot(memory_t *memory, cake_slice_t name, snapshot_t *snapshot)
{
    cake__rwlock_read(&memory->lock);
    const keyspace_t *keyspace = find_keyspace(memory, name);
    bool has_rows = keyspace != NULL && keyspace->rows.root != NULL;
    if (has_rows) {
        snapshot->rows = keyspace->rows;
        snapshot->version = memory->spares.version;
        cake__list_init(&snapshot->link);
        cake__lock_take(&memory->snapshots_lock);
        cake__list_push_back(&memory->snapshots, &snapshot->link);
        atomic_fetch_add(&memory->snapshot_count, 1);
        cake__lock_give(&memory->snapshots_lock);
    }
    cake__rwlock_give(&memory->lock);
    return has_rows;
}

/* Takes what no snapshot has any more. Call it under snapshots_lock, and then free_leftovers() without that lock. */
static void take_unseen(memory_t *memory, cake__list_t *unseen)
{
    bool is_read = !cake__list_is_empty(&memory->snapshots);
    uint64_t oldest = is_read ? CAKE_CONTAINER_OF(memory->snapshots.next, snapshot_t, link)->version : UINT64_MAX;
    cake__list_init(unseen);
    while (!cake__list_is_empty(&memory->leftovers)) {
        cake__list_t *first = memory->leftovers.next;
        if (CAKE_CONTAINER_OF(first, leftover_t, link)->version > oldest)
            break;
        cake__list_remove(first);
        cake__list_push_back(unseen, first);
    }
}

static void free_leftovers(memory_t *memory, cake__list_t *unseen)
{
    cake__list_t *link;
    while ((link = cake__list_pop_front(unseen)) != NULL) {
        leftover_t *leftover = CAKE_CONTAINER_OF(link, leftover_t, link);
        for (size_t i = 0; i < leftover->count; i++)
            cake__free(&memory->alloc, leftover->rows[i]);
        cake__nodes_free(leftover->nodes, &memory->alloc);
        cake__free(&memory->alloc, leftover);
    }
}

static void end_snapshot(memory_t *memory, snapshot_t *snapshot)
{
    cake__list_t unseen;
    cake__lock_take(&memory->snapshots_lock);
    cake__list_remove(&snapshot->link);
    atomic_fetch_sub(&memory->snapshot_count, 1);
    take_unseen(memory, &unseen);
    cake__lock_give(&memory->snapshots_lock);
    free_leftovers(memory, &unseen);
}

/* Begins a batch: what snapshots have must stay. *leftover has room for all that the batch may replace; NULL: nobody
 * reads. */
static int freeze_snapshots(memory_t *memory, size_t count, leftover_t **leftover)
{
    cake__spares_t *spares = &memory->spares;
    *leftover = NULL;
    spares->version++;
    spares->frozen = 0;
    if (atomic_load(&memory->snapshot_count) == 0) /* none can begin now, but some may end */
        return 0;
    *leftover = cake__malloc(&memory->alloc, sizeof **leftover + count * sizeof(cake__memory_row_t *));
    if (*leftover == NULL)
        return CAKE_ENOMEM;
    **leftover = (leftover_t){.version = spares->version};
    cake__list_init(&(*leftover)->link);
    cake__lock_take(&memory->snapshots_lock);
    if (!cake__list_is_empty(&memory->snapshots))
        spares->frozen = CAKE_CONTAINER_OF(memory->snapshots.prev, snapshot_t, link)->version;
    cake__lock_give(&memory->snapshots_lock);
    return 0;
}

/* Ends a batch. If it has failed it has replaced no rows, but perhaps nodes by copies. */
static void keep_leftover(memory_t *memory, leftover_t *leftover, size_t count)
{
    cake__list_t unseen;
    for (size_t i = 0; i < count; i++) {
        if (memory->staged[i].old != NULL && !cake__pile_has(&memory->pile, memory->staged[i].old))
            leftover->rows[leftover->count++] = memory->staged[i].old;
    }
    leftover->nodes = memory->spares.replaced;
    memory->spares.replaced = NULL;
    if (leftover->count == 0 && leftover->nodes == NULL) {
        cake__free(&memory->alloc, leftover);
        return;
    }
    cake__lock_take(&memory->snapshots_lock);
    cake__list_push_back(&memory->leftovers, &leftover->link);
    take_unseen(memory, &unseen);
    cake__lock_give(&memory->snapshots_lock);
    free_leftovers(memory, &unseen);
}

/* ---- batches: stage without the lock, apply under it, then settle or take back ----------------------------------- */

static int reserve_staged(memory_t *memory, size_t count)
{
    if (count <= memory->staged_capacity)
        return 0;
    size_t capacity = count < 64 ? 64 : count, size;
    if (__builtin_mul_overflow(capacity, sizeof(staged_t), &size))
        return CAKE_ENOMEM;
    staged_t *staged = cake__realloc(&memory->alloc, memory->staged, size);
    if (staged == NULL)
        return CAKE_ENOMEM;
    memory->staged = staged;
    memory->staged_capacity = capacity;
    return 0;
}

static void trim_staged(memory_t *memory)
{
    cake__pile_clear(&memory->pile, &memory->alloc);
    if (memory->staged_capacity <= STAGED_KEPT)
        return;
    cake__free(&memory->alloc, memory->staged);
    memory->staged = NULL;
    memory->staged_capacity = 0;
}

/* Makes the rows of metas and of long values, so that readers do not wait while they are copied. */
static int stage(memory_t *memory, const cake_batch_t *batch)
{
    size_t count = batch->write_count + batch->meta_count;
    int err = reserve_staged(memory, count);
    for (size_t i = 0; i < count && err == 0; i++) {
        const cake_meta_write_t *meta = i < batch->write_count ? NULL : &batch->metas[i - batch->write_count];
        memory->staged[i] = (staged_t){0};
        if (meta != NULL ? meta->value.data == NULL
                         : batch->writes[i].kind != CAKE_WRITE_PUT || batch->writes[i].value.len <= SHORT_VALUE)
            continue;
        const cake_write_t write =
            meta == NULL ? batch->writes[i]
                         : (cake_write_t){.kind = CAKE_WRITE_PUT, .key = meta->name, .value = meta->value};
        const cake__row_layout_t layout = cake__row_layout(&memory->dot_bases, &write);
        memory->staged[i].row = new_row(memory, &layout, &write);
        if (memory->staged[i].row != NULL)
            continue;
        while (i-- > 0)
            cake__free(&memory->alloc, memory->staged[i].row);
        return CAKE_ENOMEM;
    }
    return err;
}

static int put_row(memory_t *memory, cake__tree_t *tree, staged_t *staged)
{
    cake__memory_row_t *row = staged->row;
    int err = cake__spares_fill(&memory->spares, tree);
    if (err == 0 && row->has_id)
        err = cake__id_index_reserve(&staged->keyspace->ids, &memory->alloc);
    if (err != 0)
        return err;
    staged->old = cake__tree_put(tree, &memory->spares, row);
    note_replaced(staged->keyspace, staged->old, row);
    bool had_old = staged->old != NULL && !staged->old->is_erased; /* an erased one was subtracted before */
    cake__usage_replace(&memory->usage, had_old ? staged->old : NULL, row);
    return 0;
}

/* That spares the way down the tree. */
static bool overwrite_row(memory_t *memory, const cake__row_layout_t *layout, const cake_write_t *write,
                          staged_t *staged)
{
    if (memory->spares.frozen != 0)
        return false;
    cake__memory_row_t *there = cake__shortcuts_find(&staged->keyspace->shortcuts, write->key);
    if (there == NULL || there->is_erased || cake__row_size(there) != layout->size ||
        (layout->has_id && !cake__row_stores_id(there, &write->id)))
        return false;
    cake__memory_row_t *copy = cake__pile_take(&memory->pile, &memory->alloc, layout->size);
    if (copy == NULL)
        return false;
    staged->old = memcpy(copy, there, layout->size);
    staged->row = there;
    staged->is_overwritten = true;
    cake__row_fill(there, layout, write);
    cake__usage_replace(&memory->usage, copy, there);
    return true;
}

static int erase_row(memory_t *memory, cake__tree_t *tree, cake__memory_row_t *row, staged_t *staged)
{
    if (row == NULL || row->is_erased)
        return 0;
    if (memory->spares.frozen != 0) { /* here, since settle_erases() must not fail */
        int err = cake__spares_fill(&memory->spares, tree);
        if (err != 0)
            return err;
        cake__tree_thaw(tree, &memory->spares, cake__row_key(row));
    }
    row->is_erased = true;
    staged->old = row;
    cake__usage_replace(&memory->usage, row, NULL);
    return 0;
}

static int apply_write(memory_t *memory, const cake_write_t *write, staged_t *staged)
{
    keyspace_t *keyspace = find_keyspace(memory, write->keyspace);
    if (write->kind == CAKE_WRITE_ERASE) {
        staged->keyspace = keyspace;
        if (keyspace != NULL)
            return erase_row(memory, &keyspace->rows, find_by_id(keyspace, &write->id), staged);
        return 0;
    }
    if (keyspace == NULL) {
        keyspace = add_keyspace(memory, write->keyspace);
        if (keyspace == NULL)
            return CAKE_ENOMEM;
        staged->is_new_keyspace = true;
    }
    memory->last_written = staged->keyspace = keyspace;
    cake__shortcuts_fit(&keyspace->shortcuts, keyspace->row_count, &memory->alloc);
    if (staged->row == NULL) {
        const cake__row_layout_t layout = cake__row_layout(&memory->dot_bases, write);
        if (overwrite_row(memory, &layout, write, staged))
            return 0;
        staged->row = new_row(memory, &layout, write);
    }
    return staged->row == NULL ? CAKE_ENOMEM : put_row(memory, &keyspace->rows, staged);
}

static int apply_meta(memory_t *memory, const cake_meta_write_t *meta, staged_t *staged)
{
    if (staged->row != NULL)
        return put_row(memory, &memory->metas, staged);
    return erase_row(memory, &memory->metas, cake__tree_get(&memory->metas, meta->name), staged);
}

/* Undoes one entry of the batch; `was_applied` is false for the one that failed. */
static void take_back(memory_t *memory, staged_t *staged, bool was_applied)
{
    keyspace_t *keyspace = staged->keyspace;
    cake__tree_t *tree = keyspace != NULL ? &keyspace->rows : &memory->metas;
    cake__memory_row_t *row = staged->row, *old = staged->old;
    if (row == NULL && old != NULL)
        old->is_erased = false;
    if (staged->is_overwritten) {
        memcpy(row, old, cake__row_size(old));
        cake__pile_give(&memory->pile, &memory->alloc, old);
        return;
    }
    if (row != NULL && was_applied) {
        note_replaced(keyspace, row, old);
        if (old != NULL)
            (void)cake__tree_put(tree, &memory->spares, old);
        else
            (void)cake__tree_remove(tree, &memory->spares, cake__row_key(row));
    }
    if (keyspace != NULL && staged->is_new_keyspace) {
        (void)cake__map_remove(&memory->names, cake__slice(keyspace->name, keyspace->name_len));
        free_keyspace(memory, keyspace);
    }
    cake__free(&memory->alloc, row);
}

/* Most batches are of one keyspace. */
static void prefetch(const keyspace_t *last, const cake_batch_t *batch, size_t done)
{
    if (last == NULL || !cake__shortcuts_need_prefetch(&last->shortcuts))
        return;
    if (done + 2 * AHEAD < batch->write_count)
        cake__shortcuts_prefetch(&last->shortcuts, batch->writes[done + 2 * AHEAD].key, false);
    if (done + AHEAD < batch->write_count)
        cake__shortcuts_prefetch(&last->shortcuts, batch->writes[done + AHEAD].key, true);
}

static int apply(memory_t *memory, const cake_batch_t *batch, leftover_t **leftover)
{
    size_t count = batch->write_count + batch->meta_count, done = 0;
    const cake__usage_t before = memory->usage;
    uint64_t peak = cake__usage_charged(&before);
    int err = freeze_snapshots(memory, count, leftover);
    for (; done < count && err == 0; done++) {
        staged_t *staged = &memory->staged[done];
        prefetch(memory->last_written, batch, done);
        err = done < batch->write_count ? apply_write(memory, &batch->writes[done], staged)
                                        : apply_meta(memory, &batch->metas[done - batch->write_count], staged);
        peak = cake__max_u64(peak, cake__usage_charged(&memory->usage));
    }
    bool last_failed = err != 0;
    if (err == 0 && !cake__usage_allows(&before, &memory->usage, peak, batch, memory->may_overdraw))
        err = CAKE_ENOSPC;
    if (err == 0)
        return 0;
    for (size_t i = count; i > done; i--)
        cake__free(&memory->alloc, memory->staged[i - 1].row);
    for (size_t i = done; i > 0; i--)
        take_back(memory, &memory->staged[i - 1], !(last_failed && i == done));
    memory->usage = before;
    return err;
}

/* Takes erased rows out of the trees. If a later write of the batch took the place of one, that write frees it. */
static void settle_erases(memory_t *memory, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        staged_t *staged = &memory->staged[i];
        cake__memory_row_t *old = staged->old;
        if (staged->row != NULL || old == NULL)
            continue;
        keyspace_t *keyspace = staged->keyspace;
        cake__tree_t *tree = keyspace != NULL ? &keyspace->rows : &memory->metas;
        if (cake__tree_get(tree, cake__row_key(old)) != old) {
            staged->old = NULL;
            continue;
        }
        (void)cake__tree_remove(tree, &memory->spares, cake__row_key(old));
        note_replaced(keyspace, old, NULL);
        if (keyspace != NULL)
            cake__id_index_trim(&keyspace->ids, &memory->alloc);
    }
}

static int memory_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    memory_t *memory = memory_of(storage);
    int err = cake__batch_check(batch, 1);
    if (err != 0)
        return err;
    err = stage(memory, batch);
    if (err != 0) {
        trim_staged(memory);
        return err;
    }
    size_t count = batch->write_count + batch->meta_count;
    leftover_t *leftover;
    cake__rwlock_write(&memory->lock);
    err = apply(memory, batch, &leftover);
    if (err == 0)
        settle_erases(memory, count);
    cake__rwlock_give(&memory->lock);
    if (leftover != NULL)
        keep_leftover(memory, leftover, err == 0 ? count : 0);
    for (size_t i = 0; leftover == NULL && err == 0 && i < count; i++)
        cake__pile_give(&memory->pile, &memory->alloc, memory->staged[i].old);
    trim_staged(memory);
    return err;
}

/* ---- reading ----------------------------------------------------------------------------------------------------- */

static int memory_get(cake_storage_t *storage, cake_slice_t name, cake_slice_t key, cake_doc_t **doc)
{
    memory_t *memory = memory_of(storage);
    int err = CAKE_ENOTFOUND;
    *doc = NULL;
    cake__rwlock_read(&memory->lock);
    const keyspace_t *keyspace = find_keyspace(memory, name);
    const cake__memory_row_t *row =
        keyspace == NULL ? NULL : cake__shortcuts_get(&keyspace->shortcuts, &keyspace->rows, key);
    if (row != NULL && !row->is_tombstone) {
        *doc =
            cake_doc_new(&memory->alloc, key, cake__row_value(row), row->hlc, cake__row_dot(&memory->dot_bases, row));
        err = *doc == NULL ? CAKE_ENOMEM : 0;
    }
    cake__rwlock_give(&memory->lock);
    return err;
}

static bool is_in_memory(const cake_storage_t *storage)
{
    return storage->ops->get == memory_get;
}

bool cake__memory_can_peek(const cake_storage_t *storage)
{
    return is_in_memory(storage);
}

bool cake__memory_peek(cake_storage_t *storage, cake_slice_t name, cake_slice_t key, cake_row_t *out)
{
    memory_t *memory = memory_of(storage);
    const keyspace_t *keyspace = find_keyspace(memory, name);
    const cake__memory_row_t *row =
        keyspace == NULL ? NULL : cake__shortcuts_get(&keyspace->shortcuts, &keyspace->rows, key);
    if (row == NULL || row->is_tombstone)
        return false;
    *out = (cake_row_t){.key = cake__row_key(row),
                        .value = cake__row_value(row),
                        .hlc = row->hlc,
                        .dot = cake__row_dot(&memory->dot_bases, row)};
    return true;
}

/* Returns all zeroes for any other backend. */
static cake__usage_t usage_of(cake_storage_t *storage)
{
    if (!is_in_memory(storage))
        return (cake__usage_t){0};
    memory_t *memory = memory_of(storage);
    cake__rwlock_read(&memory->lock);
    const cake__usage_t usage = memory->usage;
    cake__rwlock_give(&memory->lock);
    return usage;
}

CAKE_API uint64_t cake__memory_limit(cake_storage_t *storage)
{
    return usage_of(storage).max_bytes;
}

uint64_t cake__memory_bytes(cake_storage_t *storage)
{
    const cake__usage_t usage = usage_of(storage);
    return usage.bytes - usage.tombstone_bytes;
}

bool cake__memory_counts_overhead(cake_storage_t *storage)
{
    return usage_of(storage).counts_overhead;
}

bool cake__memory_has_tombstones(cake_storage_t *storage, unsigned percent)
{
    const cake__usage_t usage = usage_of(storage);
    return cake__usage_has_tombstones(&usage, percent);
}

void cake__memory_allow_overdraft(cake_storage_t *storage, bool is_allowed)
{
    if (is_in_memory(storage))
        memory_of(storage)->may_overdraw = is_allowed;
}

void cake__memory_prefetch(cake_storage_t *storage, cake_slice_t name, const cake_slice_t *keys, size_t count)
{
    if (!is_in_memory(storage))
        return;
    memory_t *memory = memory_of(storage);
    cake__rwlock_read(&memory->lock);
    const keyspace_t *keyspace = find_keyspace(memory, name);
    const bool is_needed = keyspace != NULL && cake__shortcuts_need_prefetch(&keyspace->shortcuts);
    for (size_t i = 0; is_needed && i < 2 * count; i++)
        cake__shortcuts_prefetch(&keyspace->shortcuts, keys[i < count ? i : i - count], i >= count);
    cake__rwlock_give(&memory->lock);
}

bool cake__memory_recall_id(cake_storage_t *storage, cake_slice_t name, cake_slice_t key, cake_id_t *id)
{
    if (!is_in_memory(storage))
        return false;
    memory_t *memory = memory_of(storage);
    cake__rwlock_read(&memory->lock);
    const keyspace_t *keyspace = find_keyspace(memory, name);
    const cake__memory_row_t *row = keyspace == NULL ? NULL : cake__shortcuts_find(&keyspace->shortcuts, key);
    const bool is_known = row != NULL && row->has_id;
    if (is_known)
        *id = cake__row_stored_id(row);
    cake__rwlock_give(&memory->lock);
    return is_known;
}

static int memory_fetch(cake_storage_t *storage, cake_slice_t name, const cake_id_t *ids, size_t count, cake_row_fn fn,
                        void *arg)
{
    memory_t *memory = memory_of(storage);
    int err = 0;
    cake__rwlock_read(&memory->lock);
    const keyspace_t *keyspace = find_keyspace(memory, name);
    for (size_t i = 0; keyspace != NULL && i < count && err == 0; i++) {
        const cake__memory_row_t *row = find_by_id(keyspace, &ids[i]);
        if (row == NULL)
            continue;
        cake_row_t out = cake__row_view(&memory->dot_bases, row, true);
        out.id = ids[i];
        err = fn(arg, &out);
    }
    cake__rwlock_give(&memory->lock);
    return err;
}

static int memory_scan(cake_storage_t *storage, cake_slice_t name, const cake_scan_t *range, cake_row_fn fn, void *arg)
{
    memory_t *memory = memory_of(storage);
    snapshot_t snapshot;
    if (!begin_snapshot(memory, name, &snapshot))
        return 0;
    int err = cake__tree_scan(&snapshot.rows, &memory->dot_bases, range, fn, arg);
    end_snapshot(memory, &snapshot);
    return err;
}

static int memory_metadata(cake_storage_t *storage, cake_slice_t name, cake_row_fn fn, void *arg)
{
    memory_t *memory = memory_of(storage);
    snapshot_t snapshot;
    cake__tree_cursor_t cursor;
    const cake__memory_row_t *row;
    int err = 0;
    if (!begin_snapshot(memory, name, &snapshot))
        return 0;
    cake__tree_seek(&snapshot.rows, cake__slice(NULL, 0), &cursor);
    while (err == 0 && (row = cake__tree_next(&cursor)) != NULL) {
        cake_row_t out = cake__row_view(&memory->dot_bases, row, false);
        (void)cake_id_of_key(out.key, &out.id);
        err = fn(arg, &out);
    }
    end_snapshot(memory, &snapshot);
    return err;
}

static int memory_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    memory_t *memory = memory_of(storage);
    const keyspace_t *keyspace;
    size_t cursor = 0;
    int err = 0;
    cake__rwlock_read(&memory->lock);
    while (err == 0 && (keyspace = cake__map_next(&memory->names, &cursor)) != NULL)
        err = fn(arg, keyspace->name);
    cake__rwlock_give(&memory->lock);
    return err;
}

static int memory_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    memory_t *memory = memory_of(storage);
    cake__tree_cursor_t cursor;
    const cake__memory_row_t *row;
    int err = 0;
    if (lane != 0)
        return CAKE_EINVAL;
    cake__rwlock_read(&memory->lock);
    cake__tree_seek(&memory->metas, prefix, &cursor);
    while (err == 0 && (row = cake__tree_next(&cursor)) != NULL) {
        if (!cake__slice_has_prefix(cake__row_key(row), prefix))
            break;
        err = fn(arg, cake__row_key(row), cake__row_value(row));
    }
    cake__rwlock_give(&memory->lock);
    return err;
}

static unsigned memory_lanes(cake_storage_t *storage)
{
    (void)storage;
    return 1;
}

static unsigned memory_lane_of(cake_storage_t *storage, cake_slice_t keyspace)
{
    (void)storage;
    (void)keyspace;
    return 0;
}

/* ---- open and close ---------------------------------------------------------------------------------------------- */

static void memory_close(cake_storage_t *storage)
{
    memory_t *memory = memory_of(storage);
    cake_alloc_t alloc = memory->alloc;
    keyspace_t *keyspace;
    size_t cursor = 0;
    CAKE_ASSERT(cake__list_is_empty(&memory->snapshots) && cake__list_is_empty(&memory->leftovers));
    while ((keyspace = cake__map_next(&memory->names, &cursor)) != NULL)
        free_keyspace(memory, keyspace);
    cake__map_free(&memory->names);
    cake__tree_free(&memory->metas, &memory->alloc);
    cake__spares_free(&memory->spares);
    cake__free(&alloc, memory->staged);
    cake__pile_free(&memory->pile, &alloc);
    cake__lock_destroy(&memory->snapshots_lock);
    cake__rwlock_destroy(&memory->lock);
    cake__free(&alloc, memory);
}

static const cake_storage_ops_t memory_ops = {
    .version = CAKE_STORAGE_VERSION,
    .flags = CAKE_STORAGE_CONCURRENT_READS | CAKE_STORAGE_INLINE,
    .lanes = memory_lanes,
    .lane_of = memory_lane_of,
    .write = memory_write,
    .get = memory_get,
    .fetch = memory_fetch,
    .scan = memory_scan,
    .metadata = memory_metadata,
    .keyspaces = memory_keyspaces,
    .metas = memory_metas,
    .close = memory_close,
};

int cake_memory_open_with(const cake_memory_options_t *options, cake_storage_t **storage)
{
    cake_memory_options_t chosen = CAKE_MEMORY_OPTIONS_INIT;
    if (storage == NULL)
        return CAKE_EINVAL;
    *storage = NULL;
    if (options != NULL && cake__options_copy(&chosen, sizeof chosen, options) != 0)
        return CAKE_EINVAL;
    if (chosen.max_bytes != 0 && chosen.max_footprint_bytes != 0)
        return CAKE_EINVAL;
    cake_alloc_t alloc = *cake__alloc_or_default(chosen.alloc);
    memory_t *memory = cake__malloc(&alloc, sizeof *memory);
    if (memory == NULL)
        return CAKE_ENOMEM;
    *memory = (memory_t){.base.ops = &memory_ops, .alloc = alloc, .usage = cake__usage_of_options(&chosen)};
    cake__rwlock_init(&memory->lock);
    cake__map_init(&memory->names, &memory->alloc);
    memory->spares.alloc = &memory->alloc;
    cake__lock_init(&memory->snapshots_lock);
    cake__list_init(&memory->snapshots);
    cake__list_init(&memory->leftovers);
    *storage = &memory->base;
    return 0;
}

int cake_memory_open(cake_storage_t **storage)
{
    return cake_memory_open_with(NULL, storage);
}
