/* headroom.c implements headroom.h. */
#include "store/sharding/headroom.h"

#define ROW_OVERHEAD 64u /* A backend adds about this many bytes to a row, for its ID, timestamp, dot and indexes. */
#define SLACK_PART   8u  /* About this part of a page stays unused. */
#define GROWTH_PART  8u  /* After a move, the data of a node can still grow by this part, */
#define GROWTH_MAX   64u /* or by this multiple of the shard, so that a small shard also fits on a crowded disk. */
#define BYTES_MAX    (UINT64_C(1) << 50) /* Sums of larger sizes could overflow. */

static uint64_t records_of(const cake__copy_report_t *copy)
{
    return copy == NULL ? 0 : cake__min_u64(copy->live, BYTES_MAX) + cake__min_u64(copy->tombstones, BYTES_MAX);
}

static uint64_t product_of(uint64_t records, uint64_t row_bytes)
{
    return row_bytes != 0 && records > BYTES_MAX / row_bytes ? BYTES_MAX : records * row_bytes;
}

cake__shard_bulk_t cake__copy_bulk(const cake__node_report_t *node, size_t number)
{
    const cake__copy_report_t *copy = cake__survey_copy(node, number);
    const uint64_t records = records_of(copy);
    if (records == 0)
        return (cake__shard_bulk_t){0};
    if (copy->row_bytes == 0) {
        const uint64_t bytes = product_of(records, node->room.used_bytes / cake__max_u64(node->records, records));
        return (cake__shard_bulk_t){records, bytes, bytes};
    }
    const uint64_t bytes = product_of(records, copy->row_bytes), rows = bytes + product_of(records, ROW_OVERHEAD);
    return (cake__shard_bulk_t){records, bytes, rows + rows / SLACK_PART, true};
}

double cake__copied_part(const cake__shard_bulk_t *shard, const cake__node_report_t *node, size_t number)
{
    const uint64_t records = records_of(cake__survey_copy(node, number));
    return records >= shard->records ? 1 : (double)records / (double)shard->records;
}

bool cake__disk_fits(const cake__node_room_t *room, uint64_t promised_bytes, uint64_t bytes, bool is_forced)
{
    const uint64_t used = cake__min_u64(room->used_bytes, BYTES_MAX) + promised_bytes + bytes;
    const uint64_t headroom = is_forced ? 0 : cake__min_u64(used / GROWTH_PART, GROWTH_MAX * bytes);
    return !room->is_disk || bytes == 0 || promised_bytes + bytes + headroom <= room->free_bytes;
}
