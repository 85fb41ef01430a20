#include "storage/usage.h"

#include "base/deadline.h"

#define TOMBSTONE_BUDGET_MIN (UINT64_C(16) << 20)

/* The store writes some tombstones as puts whose expiry time is CAKE__GONE_MS. */
static bool is_gone(uint64_t seq, cake_slice_t value)
{
    return (seq & CAKE__SEQ_EXPIRES) != 0 && value.len >= CAKE__DEADLINE_BYTES &&
           cake__deadline_ms(value.data) == CAKE__GONE_MS;
}

static uint64_t row_bytes(const cake__memory_row_t *row)
{
    return row == NULL ? 0 : (uint64_t)row->key_len + row->value_len;
}

static uint64_t tombstone_bytes(const cake__memory_row_t *row)
{
    return row != NULL && (row->is_tombstone || is_gone(row->dot.seq, cake__row_value(row))) ? row_bytes(row) : 0;
}

void cake__usage_replace(cake__usage_t *usage, const cake__memory_row_t *removed, const cake__memory_row_t *added)
{
    usage->bytes += row_bytes(added) - row_bytes(removed);
    usage->tombstone_bytes += tombstone_bytes(added) - tombstone_bytes(removed);
}

static uint64_t tombstone_budget(const cake__usage_t *usage)
{
    return cake__max_u64(usage->max_bytes, TOMBSTONE_BUDGET_MIN);
}

uint64_t cake__usage_charged(const cake__usage_t *usage)
{
    return usage->bytes - cake__min_u64(usage->tombstone_bytes, tombstone_budget(usage));
}

/* Deleting a counter writes a share that records the deletion. The layout is in types/encoding/share.c. */
static bool is_counter_reset(const cake_write_t *write)
{
    cake__reader_t reader = cake__reader(write->value.data, write->value.len);
    bool is_share = cake__get_u8(&reader) == 1 && cake__get_u64(&reader) == UINT64_MAX;
    return is_share && write->key.len > 0 && *(const uint8_t *)write->key.data == 0xff;
}

static bool only_deletes(const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->write_count; i++) {
        const cake_write_t *write = &batch->writes[i];
        if (write->kind == CAKE_WRITE_PUT && !is_gone(write->dot.seq, write->value) && !is_counter_reset(write))
            return false;
    }
    return batch->write_count > 0;
}

/* A batch that puts a row and erases it again is the store's test for free space, so its peak counts.
 *
 * A delete can use space before it frees any: deleting a collection adds a tombstone, and the elements follow later.
 * A batch of deletes may therefore exceed the limit by a sixteenth, or a full backend would stay full. */
bool cake__usage_allows(const cake__usage_t *before, const cake__usage_t *after, uint64_t peak,
                        const cake_batch_t *batch)
{
    bool is_unchanged = after->bytes == before->bytes && after->tombstone_bytes == before->tombstone_bytes;
    uint64_t charge = is_unchanged ? peak : cake__usage_charged(after), limit = after->max_bytes;
    if (limit == 0 || charge <= limit || charge <= cake__usage_charged(before))
        return true;
    return charge <= limit + limit / 16 && only_deletes(batch);
}

bool cake__usage_has_many_tombstones(const cake__usage_t *usage)
{
    return usage->max_bytes != 0 && usage->tombstone_bytes > tombstone_budget(usage) / 2;
}
