/* The storages of registers: one in memory for each disk, which fails, fills, is lost and is restored with that disk.
 * As there (disk.c), a batch that was refused may turn up at the next start, unless a later one was written.
 * The WAL and the snapshots of groups use two more storages of this type. */
#include "group/log/wal.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/registers.h"
#include "sim/waivers.h"
#include "storage/copy.h"
#include "storage/space.h"

#define DISK_BYTES (UINT64_C(64) << 20)

static cake__votes_t *votes_of(cake_storage_t *storage)
{
    return CAKE_CONTAINER_OF(storage, cake__votes_t, base);
}

static bool fails(const cake__votes_t *votes, double rate)
{
    cake__trial_t *trial = votes->disk->trial;
    bool does = !trial->disks_hold && votes->disk->may_fail && cake__chance(trial, CAKE__TRIAL_DRAW_REGISTERS, rate);
    trial->result->disk_errors += does;
    if (does)
        cake__host_record_fault(votes->disk->node->host, CAKE__FAULT_DISK);
    return does;
}

/* Rule 11. A renewal that is made again later under the same name ends a lock early at an acceptor that has counted
 * since the first time, but only after a rare chain of faults. The name shows it at once. */
static void check_lease(cake__trial_t *trial, cake_slice_t bytes)
{
    cake__paxos_row_t row;
    if (!cake__paxos_row_read(bytes, &row) || row.lease.id == 0)
        return;
    uint64_t *ends_ms = cake__map_get_u64(&trial->registers->leases, row.lease.id);
    if (ends_ms == NULL) {
        ends_ms = cake__sim_alloc(sizeof *ends_ms);
        *ends_ms = row.lease.ends_ms;
        int err = cake__map_put_u64(&trial->registers->leases, row.lease.id, ends_ms);
        CAKE_ASSERT(err == 0);
    }
    if (*ends_ms != row.lease.ends_ms)
        cake__violation(
            trial, "locks",
            "a lease was renewed with a new expiry time but the same ID, which the acceptors are already timing");
}

static bool has_reserve(const cake__votes_t *votes)
{
    return votes->disk->trial->plan.has_reserve && votes != votes->disk->votes;
}

static int votes_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    cake__votes_t *votes = votes_of(storage);
    cake__trial_t *trial = votes->disk->trial;
    CAKE_ASSERT(votes->is_open);
    cake__acceptors_see(votes->disk->node);
    if (votes == votes->disk->wal)
        cake__trial_groups_visit(votes->disk->node);
    for (size_t i = 0; votes == votes->disk->votes && i < batch->write_count; i++)
        check_lease(trial, batch->writes[i].value);
    if (votes->disk->is_full)
        cake__host_record_fault(votes->disk->node->host, CAKE__FAULT_DISK);
    if (votes->disk->is_full && !has_reserve(votes))
        return CAKE_ENOSPC;
    if (!fails(votes, trial->plan.write_error_rate)) {
        cake__pending_drop(&votes->pending);
        return votes->kept->ops->write(votes->kept, batch);
    }
    bool is_ambiguous = cake__chance(trial, CAKE__TRIAL_DRAW_REGISTERS, trial->plan.ambiguous_share);
    cake__note_of(votes->disk->node, CAKE__MARK_EVENT, "a write of %zu %s fails%s", batch->write_count, votes->rows,
                  is_ambiguous ? ", but may still be applied" : "");
    if (is_ambiguous)
        cake__pending_keep(&votes->pending, batch);
    return CAKE_EIO;
}

/* NULL: this read fails. */
static cake_storage_t *to_read(cake_storage_t *storage)
{
    cake__votes_t *votes = votes_of(storage);
    CAKE_ASSERT(votes->is_open);
    return fails(votes, votes->disk->trial->plan.read_error_rate) ? NULL : votes->kept;
}

static bool is_hidden(const cake__votes_t *votes, cake_slice_t key)
{
    return votes->hidden_from != 0 && key.len == 8 && cake__load_be(key.data, 8) >= votes->hidden_from;
}

static int votes_get(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    cake_storage_t *kept = to_read(storage);
    cake_doc_t *found;
    *doc = NULL;
    if (is_hidden(votes_of(storage), key))
        return CAKE_ENOTFOUND;
    int err = kept == NULL ? CAKE_EIO : kept->ops->get(kept, keyspace, key, &found);
    if (err != 0)
        return err;
    *doc = cake__doc_copy(&cake__host_env(votes_of(storage)->disk->node->host)->alloc, found);
    cake_doc_free(found);
    return *doc == NULL ? CAKE_ENOMEM : 0;
}

typedef struct filtered_scan {
    const cake__votes_t *votes;
    cake_row_fn fn;
    void *arg;
} filtered_scan_t;

static int pass_visible_row(void *arg, const cake_row_t *row)
{
    const filtered_scan_t *scan = arg;
    return is_hidden(scan->votes, row->key) ? 0 : scan->fn(scan->arg, row);
}

static int votes_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                      void *arg)
{
    cake_storage_t *kept = to_read(storage);
    filtered_scan_t scan = {votes_of(storage), fn, arg};
    return kept == NULL ? CAKE_EIO : kept->ops->scan(kept, keyspace, range, pass_visible_row, &scan);
}

static int votes_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    cake_storage_t *kept = to_read(storage);
    return kept == NULL ? CAKE_EIO : kept->ops->keyspaces(kept, fn, arg);
}

static int votes_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    const cake__votes_t *votes = votes_of(storage);
    const cake__space_t space = {.disk_id = 1,
                                 .total_bytes = DISK_BYTES,
                                 .free_bytes = votes->disk->is_full ? 0 : DISK_BYTES / 2,
                                 .path = "disk"};
    if (votes->disk->is_full)
        cake__host_record_fault(votes->disk->node->host, CAKE__FAULT_DISK);
    if (has_reserve(votes) && cake__space_is_asked(prefix))
        return cake__space_answer(&space, fn, arg);
    cake_storage_t *kept = to_read(storage);
    return kept == NULL ? CAKE_EIO : kept->ops->metas(kept, lane, prefix, fn, arg);
}

static unsigned votes_lanes(cake_storage_t *storage)
{
    return 1;
}

static void votes_close(cake_storage_t *storage)
{
    CAKE_ASSERT(votes_of(storage)->is_open && "closed twice");
    votes_of(storage)->is_open = false;
}

/* Only what registers and groups call. */
static const cake_storage_ops_t votes_ops = {
    .version = CAKE_STORAGE_VERSION,
    .flags = CAKE_STORAGE_CONCURRENT_READS | CAKE_STORAGE_WRITES_ANYWHERE,
    .lanes = votes_lanes,
    .write = votes_write,
    .get = votes_get,
    .scan = votes_scan,
    .keyspaces = votes_keyspaces,
    .metas = votes_metas,
    .close = votes_close,
};

/* ---- life ---------------------------------------------------------------------------------------------------------*/

cake__votes_t *cake__votes_create(cake__disk_t *disk, const char *rows)
{
    cake__votes_t *votes = cake__sim_alloc(sizeof *votes);
    *votes = (cake__votes_t){.base.ops = &votes_ops, .disk = disk, .rows = rows};
    cake__votes_lose(votes);
    return votes;
}

void cake__votes_new(cake__disk_t *disk)
{
    if (disk->trial->registers == NULL)
        return;
    disk->votes = cake__votes_create(disk, "registers");
    if (disk->trial->groups == NULL)
        return;
    disk->wal = cake__votes_create(disk, "WAL rows");
    disk->snapshots = cake__votes_create(disk, "snapshot rows");
}

void cake__votes_open(cake__votes_t *votes)
{
    CAKE_ASSERT(!votes->is_open);
    votes->is_open = true;
    if (votes->pending.block != NULL && cake__register_below(votes->disk->trial, 2) == 0) {
        cake__note_of(votes->disk->node, CAKE__MARK_EVENT, "%zu %s of a failed write are applied after all",
                      votes->pending.batch.write_count, votes->rows);
        int err = votes->kept->ops->write(votes->kept, &votes->pending.batch);
        CAKE_ASSERT(err == 0);
    }
    cake__pending_drop(&votes->pending);
}

void cake__votes_lose(cake__votes_t *votes)
{
    if (votes == NULL)
        return;
    cake__pending_drop(&votes->pending);
    cake_storage_close(votes->kept);
    int err = cake_memory_open(&votes->kept);
    CAKE_ASSERT(err == 0);
}

void cake__votes_lose_tail(cake__votes_t *wal, uint64_t first_row, uint64_t last_row, bool is_lasting)
{
    wal->hidden_from = is_lasting ? 0 : first_row;
    for (uint64_t row = first_row; is_lasting && row <= last_row; row++) {
        uint8_t key[8];
        cake__store_be(key, row, sizeof key);
        const cake_write_t erase = cake__group_row_write(CAKE__WAL, cake__slice(key, sizeof key), cake__slice(NULL, 0));
        const int err = wal->kept->ops->write(wal->kept, &(cake_batch_t){.writes = &erase, .write_count = 1});
        CAKE_ASSERT(err == 0);
    }
}

void cake__votes_back_up(cake__votes_t *votes)
{
    if (votes == NULL)
        return;
    cake_storage_close(votes->backup);
    int err = cake__memory_copy(votes->kept, &votes->backup);
    CAKE_ASSERT(err == 0);
}

void cake__votes_restore(cake__votes_t *votes)
{
    if (votes == NULL)
        return;
    cake__pending_drop(&votes->pending);
    cake_storage_close(votes->kept);
    votes->kept = votes->backup;
    votes->backup = NULL;
}

void cake__votes_free(cake__votes_t *votes)
{
    if (votes == NULL)
        return;
    cake__pending_drop(&votes->pending);
    cake_storage_close(votes->kept);
    cake_storage_close(votes->backup);
    cake__free(&cake__libc_alloc, votes);
}
