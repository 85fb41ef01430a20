#include "types/engine/dead_keys.h"

#include "storage/storage.h"

#define RECORDED_COST  16u /* A run that costs at least this much becomes a range. */
#define KEYS_PER_RANGE 8u  /* A database keeps at most one range for this many counters and collections. */
#define TYPE_BYTES     2u  /* The prefixes of one type share their first bytes. */

void cake__dead_keys_free(cake__dead_keys_t *dead)
{
    if (dead->ranges != NULL)
        cake__range_tree_free(dead->ranges);
    dead->ranges = NULL;
    dead->run_cost = 0;
}

void cake__dead_keys_touch(cake__dead_keys_t *dead, const cake__owner_t *owner)
{
    cake__record_key_t room;
    if ((dead->ranges == NULL && dead->run_cost == 0) || owner->role == CAKE__ROLE_DOCUMENT ||
        !cake__prefix_of(owner->kind, owner->key, &room))
        return;
    const cake_slice_t prefix = cake__record_bytes(&room);
    if (dead->ranges != NULL)
        cake__range_tree_split(dead->ranges, prefix);
    if (cake__slice_compare(prefix, cake__record_bytes(&dead->run_start)) >= 0 &&
        cake__slice_compare(prefix, cake__record_bytes(&dead->run_end)) <= 0)
        dead->run_cost = 0;
}

void cake__dead_keys_trim(cake__dead_keys_t *dead, size_t key_count)
{
    if (dead->ranges != NULL && cake__range_tree_count(dead->ranges) > key_count / KEYS_PER_RANGE)
        cake__dead_keys_free(dead);
}

static void record_run(cake__dead_keys_t *dead, const cake__txn_t *txn)
{
    const cake__dead_range_t range = {.start = cake__record_bytes(&dead->run_start),
                                      .end = cake__record_bytes(&dead->run_end),
                                      .condition.expires_ms = dead->run_ms};
    if (dead->run_cost < RECORDED_COST || cake__slice_compare(range.start, range.end) >= 0)
        return;
    if (dead->ranges == NULL)
        dead->ranges = cake__range_tree_new(txn->alloc, cake__slice("", 0));
    if (dead->ranges != NULL)
        cake__range_tree_add(dead->ranges, &range);
}

static void end_run(cake__dead_keys_t *dead, const cake__txn_t *txn)
{
    record_run(dead, txn);
    dead->run_cost = 0;
}

static void set_bound(cake__record_key_t *bound, cake_slice_t prefix)
{
    memcpy(bound->data, prefix.data, prefix.len);
    bound->len = prefix.len;
}

/* A key that is dead only because of an uncommitted edit must not become part of a run. */
static bool reads_committed_state(const cake__txn_t *txn)
{
    return txn->err == 0 && txn->count == 0 && !txn->ignores_ranks;
}

static void extend_run(cake__dead_keys_t *dead, const cake__txn_t *txn, cake_slice_t start, cake_slice_t end,
                       size_t cost)
{
    if (dead->run_cost > 0 && memcmp(dead->run_start.data, start.data, TYPE_BYTES) != 0)
        end_run(dead, txn);
    if (dead->run_cost == 0 || cake__slice_compare(start, cake__record_bytes(&dead->run_start)) < 0)
        set_bound(&dead->run_start, start);
    set_bound(&dead->run_end, end);
    dead->run_ms = cake__max_u64(dead->run_cost == 0 ? 0 : dead->run_ms, txn->now_ms);
    dead->run_cost += cost;
}

void cake__dead_keys_begin_page(cake__dead_keys_t *dead, const cake__txn_t *txn, const cake__cursor_t *cursor)
{
    const cake_slice_t position = cake__slice(cursor->after, cursor->len), end = cake__record_bytes(&dead->run_end);
    if (dead->repairs != txn->repairs || dead->cleared_below != txn->cleared_below)
        cake__dead_keys_free(dead);
    dead->repairs = txn->repairs;
    dead->cleared_below = txn->cleared_below;
    if (!(dead->is_end_dead ? cake__slice_has_prefix(position, end) : cake__slice_equal(position, end)))
        dead->run_cost = 0;
}

void cake__dead_keys_end_page(cake__dead_keys_t *dead, const cake__txn_t *txn)
{
    record_run(dead, txn);
}

bool cake__dead_keys_skip(cake__dead_keys_t *dead, const cake__txn_t *txn, cake_slice_t prefix, cake__cursor_t *cursor)
{
    cake__dead_range_t range;
    cake__record_key_t start;
    if (dead->ranges == NULL || !cake__range_tree_find(dead->ranges, prefix, &range) ||
        cake__slice_compare(range.start, prefix) >= 0 || range.condition.expires_ms > txn->now_ms)
        return false;
    set_bound(&start, range.start); /* The bounds are copied, because the end of a run changes the tree. */
    memcpy(cursor->after, range.end.data, range.end.len);
    cursor->len = range.end.len;
    dead->is_end_dead = false;
    if (reads_committed_state(txn))
        extend_run(dead, txn, cake__record_bytes(&start), cake__slice(cursor->after, cursor->len), RECORDED_COST);
    else
        end_run(dead, txn);
    return true;
}

void cake__dead_keys_note(cake__dead_keys_t *dead, const cake__txn_t *txn, cake_slice_t prefix, bool is_dead)
{
    dead->is_end_dead = true;
    if (is_dead && reads_committed_state(txn))
        extend_run(dead, txn, prefix, prefix, 1);
    else
        end_run(dead, txn);
}
