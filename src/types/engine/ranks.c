/* Loads the rank index of a collection (rank_index.h) and brings it up to date. */
#include "store/documents/expiry.h"
#include "types/engine/engine.h"
#include "types/engine/elements.h"

static const cake__order_t empty_order = {0};

static cake__rank_indexes_t *indexes_of(const cake__parts_t *parts)
{
    return &parts->txn->db->directory.indexes;
}

static bool add_to_index(void *arg, cake_slice_t suffix, const cake__element_t *element)
{
    const cake__parts_t *parts = arg;
    const cake__ranked_t ranked = {
        .suffix = suffix,
        .name = element->name,
        .score = parts->kind == CAKE__KEY_SORTED ? cake__load_be(element->value.data, sizeof(uint64_t)) : 0,
        .expires_ms = element->expires_ms};
    cake__txn_fail(parts->txn, cake__rank_index_put(indexes_of(parts), parts->entry->index, &ranked));
    return true;
}

static void reread_element(cake__parts_t *parts, cake_slice_t suffix)
{
    cake__record_key_t record;
    cake__element_t element;
    size_t read_count = parts->txn->read_count;
    cake__element_record_key(parts, suffix, &record);
    suffix = cake__element_suffix(parts, cake__record_bytes(&record));
    if (cake__element_read(parts, &record, &element))
        (void)add_to_index(parts, suffix, &element);
    else
        cake__rank_index_remove(indexes_of(parts), parts->entry->index, suffix);
    cake__txn_release_to(parts->txn, read_count);
}

/* Rereads elements that have changed or expired. Returns false if more are left. The changes since the last pause do
 * not count toward the limit, so that no writer can keep the command from finishing. */
static bool refresh_index(cake__parts_t *parts, cake__rank_index_t *index)
{
    const size_t most = CAKE__STEP_RECORDS + (index->is_awaited ? index->stale_count - index->stale_at_pause : 0);
    for (size_t i = 0; i < most && parts->txn->err == 0; i++) {
        cake_slice_t suffix;
        if (index->stale_count > 0) {
            reread_element(parts, cake__rank_index_last_stale(index));
            cake__rank_index_pop_stale(index);
        } else if (cake__txn_is_over(parts->txn, cake__rank_index_next_expiry(index, &suffix))) {
            reread_element(parts, suffix);
        } else {
            return true;
        }
    }
    return false;
}

/* If the wall clock has been set back, reads show elements again that the index has dropped as expired. */
static bool is_index_valid(const cake__parts_t *parts)
{
    const cake__rank_index_t *index = parts->entry->index;
    return index != NULL && index->kind == parts->kind && index->cutoff == parts->current.written &&
           index->repairs == parts->txn->repairs &&
           (index->expired_ms == 0 || cake__txn_is_over(parts->txn, index->expired_ms));
}

bool cake__ranks_are_loaded(const cake__parts_t *parts)
{
    return is_index_valid(parts) && parts->entry->index->loaded.is_over;
}

/* Every command on a list uses the index, so a stale mark would only make the next command read the item back. If the
 * write fails, cake__txn_end marks the item as stale again. */
void cake__ranks_follow_edit(cake__parts_t *parts, const cake__record_key_t *record, const cake__element_t *element)
{
    if (parts->kind != CAKE__KEY_LIST || parts->txn->err != 0 || parts->entry == NULL || !cake__ranks_are_loaded(parts))
        return;
    cake__rank_index_t *index = parts->entry->index;
    const cake_slice_t suffix = cake__element_suffix(parts, cake__record_bytes(record));
    if (index->stale_count == 0 || !cake__slice_equal(cake__rank_index_last_stale(index), suffix))
        return;
    cake__rank_index_pop_stale(index);
    if (element == NULL)
        cake__rank_index_remove(indexes_of(parts), index, suffix);
    else
        (void)add_to_index(parts, suffix, element);
    if (parts->txn->err != 0)
        cake__rank_index_drop(indexes_of(parts), index);
}

static cake__rank_index_t *replace_index(const cake__parts_t *parts)
{
    cake__rank_index_drop(indexes_of(parts), parts->entry->index);
    cake__rank_index_t *index = cake__rank_index_new(indexes_of(parts), &parts->entry->index);
    if (index == NULL) {
        cake__txn_fail(parts->txn, CAKE_ENOMEM);
        return NULL;
    }
    index->kind = parts->kind;
    index->cutoff = parts->current.written;
    index->repairs = parts->txn->repairs;
    return index;
}

const cake__order_t *cake__ranks_of(cake__parts_t *parts)
{
    cake__txn_t *txn = parts->txn;
    const cake__range_t range = {
        .prefix = cake__record_bytes(&parts->prefix), .most = CAKE__STEP_RECORDS, .is_streamed = true};
    cake__rank_index_t *index = txn->err != 0           ? NULL
                                : is_index_valid(parts) ? parts->entry->index
                                                        : replace_index(parts);
    if (index == NULL)
        return &empty_order;
    do {
        if (!index->loaded.is_over)
            cake__elements_scan(parts, &range, &index->loaded, add_to_index, parts);
        bool is_fresh = refresh_index(parts, index);
        index->expired_ms = cake__expiry_last_ms(txn->store);
        cake__rank_index_use(indexes_of(parts), index, txn->now_ms);
        if (txn->err != 0) {
            cake__rank_index_drop(indexes_of(parts), index);
            return &empty_order;
        }
        index->is_awaited = !index->loaded.is_over || !is_fresh;
        index->stale_at_pause = index->stale_count;
        if (!index->is_awaited)
            return &index->order;
    } while (!cake__txn_pause(txn));
    return &empty_order;
}

const cake__order_t *cake__merging_elements_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    cake__parts_t parts;
    return cake__parts_find(txn, kind, key, &parts) ? cake__ranks_of(&parts) : &empty_order;
}
