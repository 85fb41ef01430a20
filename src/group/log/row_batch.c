#include "group/log/row_batch.h"

bool cake__row_batch_add(cake__row_batch_t *batch, uint64_t number)
{
    CAKE_ASSERT(batch->row_count < CAKE__ROW_BATCH_ROWS);
    if (batch->row_count == 0 || batch->rows[batch->row_count - 1].number != number)
        batch->rows[batch->row_count++].number = number;
    return batch->row_count < CAKE__ROW_BATCH_ROWS;
}

static int read_row(cake_storage_t *storage, struct cake__read_row *row)
{
    uint8_t bytes[8];
    const cake_slice_t key = cake__slice(bytes, sizeof bytes);
    cake__store_be(bytes, row->number, sizeof bytes);
    const int err = storage->ops->get(storage, cake__slice_str(CAKE__WAL), key, &row->doc);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
    row->records = cake_doc_value(row->doc);
    return cake__group_row_unseal(key, &row->records) ? 0 : CAKE_ECORRUPT;
}

/* This function runs on a lane. */
static void read_rows(void *arg)
{
    cake__row_batch_t *batch = arg;
    for (size_t bytes = 0; batch->read_count < batch->row_count && bytes < CAKE__ROW_BATCH_BYTES; batch->read_count++) {
        if ((batch->err = read_row(batch->groups->wal->storage, &batch->rows[batch->read_count])) != 0)
            return;
        bytes += batch->rows[batch->read_count].records.len;
    }
}

/* The read gets its own lane (I/O thread) if the backend allows concurrent reads, and else queues behind the writes. */
void cake__row_batch_submit(cake__row_batch_t *batch, cake_event_fn done)
{
    cake_env_t *env = batch->groups->env;
    cake__wal_t *wal = batch->groups->wal;
    if (wal->refetch_lane == NULL && (wal->storage->ops->flags & CAKE_STORAGE_CONCURRENT_READS) != 0 &&
        env->ops->lane_open(env, "group-refetch", &wal->refetch_lane) != 0)
        wal->refetch_lane = NULL;
    batch->work = (cake_work_t){.run = read_rows, .done = done, .arg = batch};
    batch->groups->pending++;
    env->ops->lane_submit(wal->refetch_lane != NULL ? wal->refetch_lane : wal->lane, &batch->work);
}

void cake__row_batch_visit(const cake__row_batch_t *batch, cake__wal_entry_fn fn, void *arg)
{
    for (size_t i = 0; i < batch->read_count; i++)
        cake__wal_visit_entries(batch->groups, batch->rows[i].number, batch->rows[i].records, fn, arg);
}

void cake__row_batch_end(cake__row_batch_t *batch)
{
    for (size_t i = 0; i < batch->row_count; i++)
        cake_doc_free(batch->rows[i].doc);
    batch->groups->pending--;
}
