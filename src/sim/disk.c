/* Disks of nodes: storages that survive their host, since they are not in its heap.
 *
 *      store --write--> [ errors drawn here ] --> one storage in memory per lane    (there at once, or not at all)
 *                              |
 *                              +--> pending: refused, but perhaps written. A restart finds it there or not; once the
 *                                   lane has written another batch, it is gone for good
 *
 * The work of a lane runs in one event. So a crash before it loses the batch, and a crash after it loses the answer.
 *
 * SQLite (files.c) or a user's storage may take the place of those in memory. It is opened at each start, and must then
 * have every row that it had said was written. */
#include "sim/workloads/groups.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"
#include "storage/checksum.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"

static cake__disk_t *disk_of(cake_storage_t *storage)
{
    return CAKE_CONTAINER_OF(storage, cake__disk_t, base);
}

static unsigned lane_of(cake__disk_t *disk, cake_slice_t keyspace)
{
    if (disk->rows != NULL)
        return disk->lanes[0]->ops->lane_of(disk->lanes[0], keyspace);
    return cake__lane_of(keyspace, disk->lane_count);
}

unsigned cake__disk_lane(cake__disk_t *disk, uint32_t keyspace, uint32_t key)
{
    char name[32];
    cake__stored_keyspace(disk->trial, keyspace, key, name);
    return lane_of(disk, cake__slice_str(name));
}

static cake_storage_t *storage_of(cake__disk_t *disk, cake_slice_t keyspace)
{
    return disk->lanes[lane_of(disk, keyspace)];
}

/* ---- batches that may turn up -------------------------------------------------------------------------------------*/

/* In place of the context of a document that was sent alone: the sender is out of reach once it turns up. */
static const cake_write_context_t came_alone = {.address = ""};

static uint8_t *copy(uint8_t *at, cake_slice_t *slice)
{
    bool is_absent = slice->data == NULL;
    if (slice->len > 0)
        memcpy(at, slice->data, slice->len);
    slice->data = is_absent ? NULL : at;
    return at + slice->len;
}

void cake__pending_keep(cake__pending_t *pending, const cake_batch_t *batch)
{
    size_t bytes = 1 + batch->write_count * sizeof *batch->writes + batch->meta_count * sizeof *batch->metas;
    for (size_t i = 0; i < batch->write_count; i++)
        bytes += batch->writes[i].keyspace.len + batch->writes[i].key.len + batch->writes[i].value.len;
    for (size_t i = 0; i < batch->meta_count; i++)
        bytes += batch->metas[i].name.len + batch->metas[i].value.len;
    cake__free(&cake__libc_alloc, pending->block);
    pending->block = cake__sim_alloc(bytes);
    cake_write_t *writes = pending->block;
    cake_meta_write_t *metas = (cake_meta_write_t *)(writes + batch->write_count);
    uint8_t *at = (uint8_t *)(metas + batch->meta_count);
    for (size_t i = 0; i < batch->write_count; i++) {
        writes[i] = batch->writes[i];
        writes[i].context = cake__is_as_sent(&batch->writes[i]) ? NULL : &came_alone;
        at = copy(at, &writes[i].keyspace);
        at = copy(at, &writes[i].key);
        at = copy(at, &writes[i].value);
    }
    for (size_t i = 0; i < batch->meta_count; i++) {
        metas[i] = batch->metas[i];
        at = copy(at, &metas[i].name);
        at = copy(at, &metas[i].value);
    }
    pending->batch = (cake_batch_t){0, writes, batch->write_count, metas, batch->meta_count};
}

void cake__pending_drop(cake__pending_t *pending)
{
    cake__free(&cake__libc_alloc, pending->block);
    *pending = (cake__pending_t){0};
}

/* The simulated lanes wait for a hung disk, and the event loop must not use that disk at all. */
static void check_thread(const cake__disk_t *disk)
{
    cake_env_t *env = cake__host_env(disk->node->host);
    if (env != NULL && cake__host_is_disk_hung(disk->node->host) && !cake__frees_expired_values(disk->trial))
        CAKE_ASSERT(!env->ops->on_loop(env));
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

bool cake__stamp_is_above(const cake__stamp_t *a, const cake__stamp_t *b)
{
    if (a->hlc != b->hlc)
        return a->hlc > b->hlc;
    return a->dot.actor != b->dot.actor ? a->dot.actor > b->dot.actor : a->dot.seq > b->dot.seq;
}

/* Finds the key by its id, since a write that erases may leave the key out. False: no key of these clients. */
static bool find_place(const cake__trial_t *trial, const cake_write_t *write, size_t *place)
{
    uint32_t keyspace, key = 0;
    if (!cake__keyspace_parse(trial, write->keyspace, &keyspace))
        return false;
    while (key < trial->plan.keys && memcmp(&trial->key_ids[key], &write->id, sizeof write->id) != 0)
        key++;
    *place = (size_t)keyspace * trial->plan.keys + key;
    return key < trial->plan.keys;
}

/* Notes the row that a key shows from now on. A document that is erased, rather than deleted, was killed: by a repair,
 * or as a node joins. */
static void note_row(cake__disk_t *disk, const cake_write_t *write)
{
    size_t place;
    uint32_t item;
    if (!find_place(disk->trial, write, &place))
        return;
    cake__stamp_t *seen = &disk->seen[place], now = {0};
    if (write->kind == CAKE_WRITE_ERASE)
        seen->was_killed = seen->hlc != 0 && !seen->is_tombstone;
    else
        now = (cake__stamp_t){write->hlc, write->dot, CAKE__OP_NONE, write->kind == CAKE_WRITE_TOMBSTONE, false};
    if (write->kind == CAKE_WRITE_PUT)
        (void)cake__value_parse(write->value, &now.op, &item);
    if (disk->rows != NULL)
        disk->rows[place] = now;
}

/* The copy of a shard ends with the batch that stores the marker of its erasure, although the rows go later. */
static void note_erasure(cake__disk_t *disk, const cake_meta_write_t *meta)
{
    const cake__trial_t *trial = disk->trial;
    const size_t head = strlen(CAKE__ERASING_META);
    if (meta->value.len == 0 || !cake__slice_has_prefix(meta->name, cake__slice_str(CAKE__ERASING_META)))
        return;
    const cake__observed_shard_t *shard =
        cake__observed_shard(trial, cake__slice((const char *)meta->name.data + head, meta->name.len - head));
    if (shard == NULL)
        return;
    cake__note_of(disk->node, CAKE__MARK_EVENT, "erases its copy of shard %u of %s", shard->index, shard->space->name);
    for (uint32_t place = 0; place < trial->plan.keyspaces * trial->plan.keys; place++) {
        if (cake__shard_of_key(trial, place / trial->plan.keys, place % trial->plan.keys) != shard)
            continue;
        if (cake__stamp_is_above(&disk->seen[place], &disk->erased[place]))
            disk->erased[place] = disk->seen[place];
        disk->seen[place] = (cake__stamp_t){0};
    }
}

/* The store only asks whether there is room (store/documents/room.c). */
static bool changes_nothing(const cake_batch_t *batch)
{
    const cake_write_t *writes = batch->writes;
    return batch->write_count == 2 && writes[0].kind == CAKE_WRITE_PUT && writes[1].kind == CAKE_WRITE_ERASE &&
           cake__slice_equal(writes[0].keyspace, writes[1].keyspace) &&
           memcmp(&writes[0].id, &writes[1].id, sizeof writes[0].id) == 0;
}

/* A restore stores a document of a shard with a header, which has the original timestamp. */
static cake_write_t without_header(const cake_write_t *write)
{
    cake_write_t plain = *write;
    if (write->kind == CAKE_WRITE_PUT) {
        const cake__row_contents_t contents = cake__row_contents(write->value, write->hlc, write->dot);
        plain.value = contents.value;
        plain.hlc = contents.hlc;
    }
    return plain;
}

static int apply(cake__disk_t *disk, unsigned lane, const cake_batch_t *batch)
{
    cake_batch_t inner = *batch;
    inner.lane = disk->rows != NULL ? lane : 0;
    int err = disk->lanes[lane]->ops->write(disk->lanes[lane], &inner);
    disk->is_unsure[lane] = err != 0;
    if (changes_nothing(batch))
        return err;
    for (size_t i = 0; i < batch->write_count; i++) {
        if (err == 0)
            cake__trace_row(disk->node, &batch->writes[i]);
        if (cake__is_foreign(disk->trial, batch->writes[i].keyspace)) {
            disk->has_hidden_rows |= !cake__is_shard_keyspace(batch->writes[i].keyspace);
            continue;
        }
        if (err != 0) {
            cake__check_may_turn_up(disk->trial, &batch->writes[i]);
            continue;
        }
        const cake_write_t write = without_header(&batch->writes[i]);
        if (write.kind != CAKE_WRITE_ERASE)
            cake__check_row(disk, &write);
        if (write.kind == CAKE_WRITE_ERASE || disk->rows != NULL)
            note_row(disk, &write);
    }
    for (size_t i = 0; err == 0 && i < batch->meta_count; i++)
        note_erasure(disk, &batch->metas[i]);
    for (size_t i = 0; err == 0 && i < batch->write_count; i++) {
        if (!cake__is_foreign(disk->trial, batch->writes[i].keyspace))
            cake__check_together(disk, &batch->writes[i]);
    }
    return err;
}

static int write_or_refuse(cake__disk_t *disk, const cake_batch_t *batch)
{
    cake__trial_t *trial = disk->trial;
    if (disk->is_full)
        return CAKE_ENOSPC;
    int fetched = trial->plan.has_fetches ? cake__fetch_batch(disk, batch) : 0;
    if (fetched != 0)
        return fetched;
    if (trial->disks_hold || !disk->may_fail || disk->files != NULL ||
        !cake__chance(trial, CAKE__TRIAL_DRAW_DISK, trial->plan.write_error_rate)) {
        int err = apply(disk, batch->lane, batch);
        if (err == 0)
            cake__pending_drop(&disk->pending[batch->lane]);
        return err;
    }
    trial->result->disk_errors++;
    bool is_ambiguous = cake__chance(trial, CAKE__TRIAL_DRAW_DISK, trial->plan.ambiguous_share);
    int err = is_ambiguous || cake__below(trial, CAKE__TRIAL_DRAW_DISK, 2) == 0 ? CAKE_EIO : CAKE_ENOSPC;
    cake__note_of(disk->node, CAKE__MARK_EVENT, "a write of %zu rows fails: %s%s", batch->write_count,
                  cake_err_name(err), is_ambiguous ? ", but may still be applied" : "");
    if (is_ambiguous)
        cake__pending_keep(&disk->pending[batch->lane], batch);
    for (size_t i = 0; is_ambiguous && i < batch->write_count; i++)
        cake__check_may_turn_up(trial, &batch->writes[i]);
    return err;
}

static int disk_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    cake__disk_t *disk = disk_of(storage);
    CAKE_ASSERT(disk->is_open && batch->lane < disk->lane_count);
    check_thread(disk);
    int err = write_or_refuse(disk, batch);
    for (size_t i = 0; err == CAKE_ENOSPC && i < batch->write_count; i++)
        cake__note_full_disk(disk->trial, &batch->writes[i]);
    if (err != 0)
        cake__host_record_fault(disk->node->host, CAKE__FAULT_DISK);
    disk->is_refusing[batch->lane] = err != 0;
    disk->batches[batch->lane] += err == 0;
    return err;
}

bool cake__disk_is_refusing(cake__disk_t *disk, uint32_t keyspace, uint32_t key, uint64_t *batches)
{
    unsigned lane = cake__disk_lane(disk, keyspace, key);
    *batches = disk->batches[lane];
    return disk->is_refusing[lane];
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

static int read_error(cake__disk_t *disk)
{
    cake__trial_t *trial = disk->trial;
    CAKE_ASSERT(disk->is_open);
    check_thread(disk);
    if (trial->disks_hold || !disk->may_fail ||
        !cake__chance(trial, CAKE__TRIAL_DRAW_DISK, trial->plan.read_error_rate))
        return 0;
    trial->result->disk_errors++;
    cake__host_record_fault(disk->node->host, CAKE__FAULT_DISK);
    disk->read_error_end_ns = cake__world_now_ns(trial->world) + 1;
    cake__note_of(disk->node, CAKE__MARK_EVENT, "a read fails");
    return CAKE_EIO;
}

static int disk_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    cake__disk_t *disk = disk_of(storage);
    cake_storage_t *inner = storage_of(disk, keyspace);
    cake_doc_t *found;
    *doc = NULL;
    int err = read_error(disk);
    if (err == 0)
        err = inner->ops->get(inner, keyspace, key, &found);
    if (err != 0)
        return err;
    *doc = cake__doc_copy(&cake__host_env(disk->node->host)->alloc, found);
    cake_doc_free(found);
    return *doc == NULL ? CAKE_ENOMEM : 0;
}

static int disk_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                      cake_row_fn fn, void *arg)
{
    cake_storage_t *inner = storage_of(disk_of(storage), keyspace);
    int err = read_error(disk_of(storage));
    return err != 0 ? err : inner->ops->fetch(inner, keyspace, ids, count, fn, arg);
}

static int disk_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                     void *arg)
{
    cake_storage_t *inner = storage_of(disk_of(storage), keyspace);
    int err = read_error(disk_of(storage));
    return err != 0 ? err : inner->ops->scan(inner, keyspace, range, fn, arg);
}

static int disk_metadata(cake_storage_t *storage, cake_slice_t keyspace, cake_row_fn fn, void *arg)
{
    cake_storage_t *inner = storage_of(disk_of(storage), keyspace);
    int err = read_error(disk_of(storage));
    return err != 0 ? err : inner->ops->metadata(inner, keyspace, fn, arg);
}

static int disk_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    cake__disk_t *disk = disk_of(storage);
    int err = read_error(disk);
    unsigned count = disk->rows != NULL ? 1 : disk->lane_count;
    for (unsigned i = 0; err == 0 && i < count; i++)
        err = disk->lanes[i]->ops->keyspaces(disk->lanes[i], fn, arg);
    return err;
}

static int disk_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    cake__disk_t *disk = disk_of(storage);
    CAKE_ASSERT(lane < disk->lane_count);
    if (cake__verifier_accept(&(cake__verifier_t){0}, prefix)) /* The backend outlives a crashed store. */
        return 0;
    int err = read_error(disk);
    unsigned inner = disk->rows != NULL ? lane : 0;
    return err != 0 ? err : disk->lanes[lane]->ops->metas(disk->lanes[lane], inner, prefix, fn, arg);
}

static unsigned disk_lanes(cake_storage_t *storage)
{
    return disk_of(storage)->lane_count;
}

static unsigned disk_lane_of(cake_storage_t *storage, cake_slice_t keyspace)
{
    return lane_of(disk_of(storage), keyspace);
}

static void disk_close(cake_storage_t *storage)
{
    cake__disk_t *disk = disk_of(storage);
    CAKE_ASSERT(disk->is_open && "closed twice");
    disk->is_open = false;
    if (disk->files != NULL)
        cake__files_end(disk->files, disk->lanes[0], CAKE__END_CLOSED);
    else if (disk->rows != NULL)
        cake_storage_close(disk->lanes[0]);
}

static const cake_storage_ops_t disk_ops = {
    .version = CAKE_STORAGE_VERSION,
    .flags = CAKE_STORAGE_CONCURRENT_READS | CAKE_STORAGE_WRITES_ANYWHERE,
    .lanes = disk_lanes,
    .lane_of = disk_lane_of,
    .write = disk_write,
    .get = disk_get,
    .fetch = disk_fetch,
    .scan = disk_scan,
    .metadata = disk_metadata,
    .keyspaces = disk_keyspaces,
    .metas = disk_metas,
    .close = disk_close,
};

/* ---- for checkers: without simulated errors -----------------------------------------------------------------------*/

static int on_row(void *arg, const cake_row_t *row)
{
    cake__stamp_t *out = arg;
    uint32_t item;
    *out = (cake__stamp_t){row->hlc, row->dot, CAKE__OP_NONE, row->is_tombstone, false};
    if (row->is_tombstone)
        return 0;
    const cake__row_contents_t contents = cake__row_contents(row->value, row->hlc, row->dot);
    out->hlc = contents.hlc;
    (void)cake__value_parse(contents.value, &out->op, &item);
    return 0;
}

bool cake__disk_row(cake__disk_t *disk, uint32_t keyspace, uint32_t key, cake__stamp_t *out)
{
    char name[32], text[64];
    cake_id_t id;
    cake__stored_keyspace(disk->trial, keyspace, key, name);
    size_t len = cake__key_text(disk->trial, key, text);
    int err = cake__key_id(cake__slice(text, len), &id);
    CAKE_ASSERT(err == 0 && (disk->rows == NULL || disk->is_open));
    cake_storage_t *inner = storage_of(disk, cake__slice_str(name));
    *out = (cake__stamp_t){0};
    bool may_fail = disk->may_fail;
    disk->may_fail = false;
    err = inner->ops->fetch(inner, cake__slice_str(name), &id, 1, on_row, out);
    disk->may_fail = may_fail;
    if (err != 0)
        cake__violation(disk->trial, "storage", "node %u cannot read key %u of %s: %s", disk->node->id, (unsigned)key,
                        name, cake_err_name(err));
    return out->hlc != 0;
}

void cake__disk_damage(cake__disk_t *disk, uint32_t keyspace, uint32_t key)
{
    char name[32];
    cake__stored_keyspace(disk->trial, keyspace, key, name);
    unsigned lane = lane_of(disk, cake__slice_str(name));
    const cake_write_t write = {
        .kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(name), .id = disk->trial->key_ids[key]};
    const cake_batch_t batch = {disk->rows != NULL ? lane : 0, &write, 1, NULL, 0};
    int err = disk->lanes[lane]->ops->write(disk->lanes[lane], &batch);
    CAKE_ASSERT(err == 0);
    cake__note_of(disk->node, CAKE__MARK_EVENT, "key %u of %s is damaged", (unsigned)key, name);
}

void cake__disk_age(cake__disk_t *disk)
{
    cake__note_of(disk->node, CAKE__MARK_EVENT, "is upgraded from version 0.1.0");
    const cake_meta_write_t base = {.name = cake__slice_str("base")}; /* store/replicas/settle.h */
    const cake_batch_t batch = {.metas = &base, .meta_count = 1};
    (void)disk->lanes[0]->ops->write(disk->lanes[0], &batch); /* if that fails, it keeps the base */
}

/* ---- life ---------------------------------------------------------------------------------------------------------*/

static void make_lanes(cake__disk_t *disk)
{
    for (unsigned i = 0; disk->rows == NULL && i < disk->lane_count; i++) {
        int err = cake_memory_open(&disk->lanes[i]);
        CAKE_ASSERT(err == 0);
    }
}

static void drop_lanes(cake__disk_t *disk)
{
    for (unsigned i = 0; i < disk->lane_count; i++) {
        if (disk->rows == NULL)
            cake_storage_close(disk->lanes[i]);
        cake__pending_drop(&disk->pending[i]);
    }
}

void cake__disk_new(cake__trial_t *trial, cake__trial_node_t *node)
{
    const cake_sim_workload_t *workload = trial->options.workload;
    cake__disk_t *disk = &node->disk;
    *disk = (cake__disk_t){.ops = disk_ops,
                           .trial = trial,
                           .node = node,
                           .lane_count = trial->plan.lanes,
                           .may_fail = !trial->plan.has_single_faults};
    disk->base.ops = &disk->ops;
    disk->ops.flags |= trial->plan.has_fetches ? CAKE_STORAGE_FETCHES : 0;
    disk->is_empty = true;
    cake__buf_init(&disk->shard_backup, &cake__libc_alloc);
    disk->seen = cake__sim_alloc(cake__seen_bytes(trial));
    disk->erased = cake__sim_alloc(cake__seen_bytes(trial));
    bool is_of_user = workload != NULL && workload->open_storage != NULL;
    if (is_of_user || trial->options.storage == CAKE_SIM_STORAGE_SQLITE) {
        disk->rows = cake__sim_alloc(cake__seen_bytes(trial));
        disk->lane_count = 0; /* until it is open */
    }
    if (disk->rows != NULL && !is_of_user)
        disk->files = cake__files_new(disk);
    make_lanes(disk);
    cake__votes_new(disk);
}

void cake__disk_free(cake__disk_t *disk)
{
    cake__disk_crash(disk, false);
    cake__files_free(disk->files);
    cake__backup_free(disk);
    cake__buf_free(&disk->shard_backup);
    cake__votes_free(disk->votes);
    cake__votes_free(disk->wal);
    cake__votes_free(disk->snapshots);
    drop_lanes(disk);
    cake__free(&cake__libc_alloc, disk->seen);
    cake__free(&cake__libc_alloc, disk->erased);
    cake__free(&cake__libc_alloc, disk->rows);
}

void cake__disk_crash(cake__disk_t *disk, bool with_power)
{
    const cake_sim_workload_t *workload = disk->trial->options.workload;
    if (disk->is_open && disk->files != NULL)
        cake__files_end(disk->files, disk->lanes[0], with_power ? CAKE__END_POWER : CAKE__END_KILLED);
    else if (disk->is_open && disk->rows != NULL && workload->crashed != NULL)
        workload->crashed(disk->trial->run, disk->trial, disk->node->id, disk->lanes[0]);
    else if (disk->is_open && disk->rows != NULL)
        cake_storage_close(disk->lanes[0]);
    disk->is_open = false;
}

void cake__disk_lose(cake__disk_t *disk)
{
    CAKE_ASSERT(!disk->is_open);
    drop_lanes(disk);
    make_lanes(disk);
    memset(disk->seen, 0, cake__seen_bytes(disk->trial));
    memset(disk->erased, 0, cake__seen_bytes(disk->trial));
    if (disk->rows != NULL)
        memset(disk->rows, 0, cake__seen_bytes(disk->trial));
    disk->is_empty = true;
    disk->generation++;
    cake__votes_lose(disk->votes);
    cake__trial_groups_lose(disk);
    if (disk->files != NULL)
        cake__files_lose(disk->files);
}

/* Opens SQLite's storage, or the user's. */
static int open_one(cake__disk_t *disk)
{
    cake__trial_t *trial = disk->trial;
    cake_storage_t *storage = NULL;
    int err = disk->files != NULL
                  ? cake__files_open(disk->files, &storage)
                  : trial->options.workload->open_storage(trial->run, trial, disk->node->id, disk->is_empty, &storage);
    if (err != 0)
        return err;
    disk->is_empty = false;
    disk->lane_count = storage->ops->lanes(storage);
    disk->ops.flags = storage->ops->flags;
    if (disk->lane_count == 0 || disk->lane_count > CAKE__TRIAL_LANES_MAX) {
        cake_storage_close(storage);
        disk->lane_count = 0;
        return CAKE_EINVAL;
    }
    for (unsigned i = 0; i < disk->lane_count; i++)
        disk->lanes[i] = storage;
    disk->is_open = true;
    return 0;
}

/* Notes what the storage turned out to have where its last write had failed. */
static void note_turned_up(cake__disk_t *disk, uint32_t place, const cake__stamp_t *found)
{
    const cake__stamp_t *row = &disk->rows[place];
    cake__stamp_t *seen = &disk->seen[place];
    if (found->hlc == 0 && row->hlc != 0 && !row->is_tombstone)
        seen->was_killed = true;
    if (found->hlc != 0 && found->op != CAKE__OP_NONE && found->op < disk->trial->op_count)
        disk->trial->ops[found->op]->was_seen = true;
    if (cake__stamp_is_above(found, seen))
        *seen = *found;
}

/* Checks that a storage that is opened again has what it had said was written. */
static void compare_rows(cake__disk_t *disk)
{
    cake__trial_t *trial = disk->trial;
    for (uint32_t i = 0; i < trial->plan.keyspaces * trial->plan.keys; i++) {
        cake__stamp_t found, *row = &disk->rows[i];
        char name[32];
        cake__stored_keyspace(trial, i / trial->plan.keys, i % trial->plan.keys, name);
        (void)cake__disk_row(disk, i / trial->plan.keys, i % trial->plan.keys, &found);
        if (!disk->is_unsure[lane_of(disk, cake__slice_str(name))] &&
            (found.hlc != row->hlc || found.is_tombstone != row->is_tombstone || found.op != row->op))
            cake__violation(trial, "storage",
                            "node %u restarted with key %u of %s at timestamp %llx, but had written %llx",
                            disk->node->id, (unsigned)(i % trial->plan.keys), name, (unsigned long long)found.hlc,
                            (unsigned long long)row->hlc);
        note_turned_up(disk, i, &found);
        *row = found;
    }
    memset(disk->is_unsure, 0, sizeof disk->is_unsure);
}

int cake__disk_open(cake__disk_t *disk)
{
    CAKE_ASSERT(!disk->is_open);
    int err = disk->rows != NULL ? open_one(disk) : 0;
    if (err != 0)
        return err;
    disk->is_open = true;
    memset(disk->is_refusing, 0, sizeof disk->is_refusing);
    if (disk->rows != NULL)
        compare_rows(disk);
    for (unsigned i = 0; i < disk->lane_count; i++) {
        cake__pending_t *pending = &disk->pending[i];
        if (pending->block != NULL && cake__below(disk->trial, CAKE__TRIAL_DRAW_DISK, 2) == 0) {
            cake__note_of(disk->node, CAKE__MARK_EVENT, "%zu rows of a failed write are applied after all",
                          pending->batch.write_count);
            err = apply(disk, i, &pending->batch);
            CAKE_ASSERT(err == 0 || disk->rows != NULL);
        }
        cake__pending_drop(pending);
    }
    return 0;
}
