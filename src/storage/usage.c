#include "storage/usage.h"

#include "base/deadline.h"
#include "storage/storage.h"

#define TOMBSTONE_BUDGET_MIN (UINT64_C(16) << 20)

/* The store writes some tombstones as puts whose expiry time is CAKE__GONE_MS. */
static bool is_gone(bool expires, cake_slice_t value)
{
    return expires && value.len >= CAKE__DEADLINE_BYTES && cake__deadline_ms(value.data) == CAKE__GONE_MS;
}

cake__usage_t cake__usage_of_options(const cake_memory_options_t *options)
{
    const uint64_t footprint = options->max_footprint_bytes, budget = footprint / 4;
    if (footprint == 0)
        return (cake__usage_t){.max_bytes = options->max_bytes,
                               .tombstone_budget = cake__max_u64(options->max_bytes, TOMBSTONE_BUDGET_MIN)};
    /* Deletes may use 17/16 of max_bytes (cake__usage_allows), so max_bytes is 16/17 of the remaining space. */
    const uint64_t rest = footprint - budget;
    return (cake__usage_t){.max_bytes = rest - rest / 17, .tombstone_budget = budget, .counts_overhead = true};
}

static uint64_t row_bytes(const cake__usage_t *usage, const cake__memory_row_t *row)
{
    if (row == NULL)
        return 0;
    return (uint64_t)row->key_len + cake__row_value(row).len +
           (usage->counts_overhead ? cake__row_overhead(cake__row_key(row)) : 0);
}

static bool is_tombstone(const cake__memory_row_t *row)
{
    return row != NULL && (row->is_tombstone || is_gone(row->expires, cake__row_value(row)));
}

void cake__usage_replace(cake__usage_t *usage, const cake__memory_row_t *removed, const cake__memory_row_t *added)
{
    const uint64_t removed_bytes = row_bytes(usage, removed), added_bytes = row_bytes(usage, added);
    usage->bytes += added_bytes - removed_bytes;
    usage->tombstone_bytes += (is_tombstone(added) ? added_bytes : 0) - (is_tombstone(removed) ? removed_bytes : 0);
}

uint64_t cake__usage_charged(const cake__usage_t *usage)
{
    return usage->bytes - cake__min_u64(usage->tombstone_bytes, usage->tombstone_budget);
}

/* Deleting a counter writes a share that records the deletion. The layout is in types/encoding/share.c. */
static bool is_counter_reset(const cake_write_t *write)
{
    cake__reader_t reader = cake__reader(write->value.data, write->value.len);
    bool is_share = cake__get_u8(&reader) == 1 && cake__get_u64(&reader) == UINT64_MAX;
    return is_share && write->key.len > 0 && *(const uint8_t *)write->key.data == 0xff;
}

/* A TTL is another way to free memory. The layout of its key is in store/documents/lease.h. */
static bool is_collection_ttl(const cake_write_t *write)
{
    return cake__slice_has_prefix(write->key, cake__slice_str("\xffl"));
}

static bool only_deletes(const cake_batch_t *batch)
{
    for (size_t i = 0; i < batch->write_count; i++) {
        const cake_write_t *write = &batch->writes[i];
        if (write->kind == CAKE_WRITE_PUT && !is_gone((write->dot.seq & CAKE__SEQ_EXPIRES) != 0, write->value) &&
            !is_counter_reset(write) && !is_collection_ttl(write))
            return false;
    }
    return batch->write_count > 0;
}

/* A batch that puts a row and erases it again is the store's test for free space, so its peak counts.
 *
 * A delete can use space before it frees any: deleting a collection adds a tombstone, and the elements follow later.
 * A batch of deletes may therefore exceed the limit by a sixteenth, or a full backend would stay full.
 *
 * A replica that is catching up can receive all new data before it learns which of its old data is deleted. It may
 * therefore hold the data and the tombstones of two replicas, or a full replica could never catch up. */
bool cake__usage_allows(const cake__usage_t *before, const cake__usage_t *after, uint64_t peak,
                        const cake_batch_t *batch, bool may_overdraw)
{
    bool is_unchanged = after->bytes == before->bytes && after->tombstone_bytes == before->tombstone_bytes;
    uint64_t charge = is_unchanged ? peak : cake__usage_charged(after), limit = after->max_bytes;
    if (limit == 0 || charge <= limit || charge <= cake__usage_charged(before))
        return true;
    const uint64_t overdraft = 2 * limit + after->tombstone_budget;
    if (may_overdraw)
        return charge <= overdraft;
    const bool is_overdrawn = cake__usage_charged(before) > limit + limit / 16;
    return charge <= (is_overdrawn ? overdraft : limit) + limit / 16 &&
           (only_deletes(batch) || (is_overdrawn && batch->write_count == 0));
}

bool cake__usage_has_tombstones(const cake__usage_t *usage, unsigned percent)
{
    return usage->max_bytes != 0 && usage->tombstone_bytes > usage->tombstone_budget / 100 * percent;
}
