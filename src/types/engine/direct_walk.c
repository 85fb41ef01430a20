/* direct_walk.c iterates over the keys of a dataset, or over the members of one key. A scan reports everything that
 * exists from its first page to its last, and ends however clients write in between. */
#include "storage/storage.h"
#include "types/engine/direct.h"

#define CATCH_UP_BYTES (16u << 20) /* A page that has this size does not grow beyond the requested count. */

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

/* Continues a walk after a change of the table. `skipped` keys with the walk's latest hash have been reported. */
static void resume_keys(cake__key_walk_t *walk, size_t skipped)
{
    *walk = cake__key_table_walk(walk->table, walk->hash, CAKE__HASH_END);
    while (skipped-- > 0)
        (void)cake__key_table_next(walk);
}

/* The cursor is the next hash, so a page ends only between two hashes. */
void cake__direct_walk_keys(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                            void *arg)
{
    const cake__direct_t *direct = txn->direct;
    uint64_t hash = cursor->len == 0 ? 0 : cake__load_le(cursor->after, sizeof(uint32_t));
    cake__key_walk_t walk = cake__key_table_walk(&direct->dataset->dbs[direct->db]->objects, hash, CAKE__HASH_END);
    const cake__object_t *object = NULL;
    size_t reported = 0; /* This many keys with the latest hash have been reported. */
    for (size_t count = 0; cake__direct_spend(txn, 1) && (object = cake__key_table_next(&walk)) != NULL; count++) {
        const uint64_t changes = direct->changes;
        const bool is_new_hash = walk.hash != hash;
        reported = is_new_hash ? 0 : reported;
        hash = walk.hash;
        if (is_new_hash && most != 0 && count >= most)
            break;
        const bool is_listed = cake__direct_lists(direct, cake__object_key(object));
        if (is_listed && cake__direct_is_due(txn, object))
            (void)cake__direct_peek(txn, cake__object_key(object));
        else if (!is_listed || fn(arg, cake__object_key(object), object->kind))
            reported++;
        else
            break;
        if (direct->changes != changes && txn->err == 0)
            resume_keys(&walk, reported);
    }
    cursor->is_over |= object == NULL && txn->err == 0;
    cursor->len = sizeof(uint32_t);
    cake__store_le(cursor->after, hash, cursor->len);
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

static cake__order_t members_of(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    return object != NULL && object->kind == kind ? cake__object_members(object) : (cake__order_t){0};
}

/* Starts after the name. With is_prefix, the walk also skips all longer names that begin with the name. */
static cake__order_walk_t walk_after(const cake__order_t *order, cake_slice_t name, bool is_prefix)
{
    size_t rank = cake__name_rank(order, name);
    for (cake__order_walk_t walk = cake__order_from(order, rank, false); walk.left > 0; rank++) {
        const cake_slice_t next = cake__order_next(&walk)->name;
        if (!(is_prefix ? cake__slice_has_prefix(next, name) : cake__slice_equal(next, name)))
            break;
    }
    return cake__order_from(order, rank, false);
}

/* A cursor holds only the beginning of a long name, and cannot hold the empty name. A page therefore ends only before
 * a name that the cursor can distinguish from the last one. */
static bool can_end_between(cake_slice_t last, cake_slice_t next)
{
    return last.len > 0 &&
           (last.len < CAKE_KEY_MAX || !cake__slice_has_prefix(next, cake__slice(last.data, CAKE_KEY_MAX)));
}

/* A flat collection is one page, as in Redis. Other collections are walked by name. If clients add names ahead of the
 * cursor, the next page grows by their number, so each page brings the end closer by `most` members. */
void cake__direct_walk_members(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                               cake__range_t range, cake__element_fn fn, void *arg)
{
    cake__order_t members = members_of(txn, kind, key);
    const bool is_flat = members.flat != NULL;
    const cake_slice_t after = cake__slice(cursor->after, is_flat ? 0 : cursor->len);
    cake__order_walk_t walk =
        after.len == 0 ? cake__order_from(&members, 0, false) : walk_after(&members, after, after.len == CAKE_KEY_MAX);
    const uint64_t left = after.len == 0 ? walk.left : cake__min_u64(walk.left, cursor->left);
    const size_t most = is_flat || range.most == 0 ? SIZE_MAX : range.most;
    cursor->left = left - cake__min_u64(left, most);
    cake_slice_t last = cake__slice("", 0);
    uint8_t digit[CAKE__DIGIT_BYTES];
    const cake__scored_t *entry = NULL;
    for (size_t count = 0, bytes = 0; cake__direct_spend(txn, 1) && (entry = cake__order_next(&walk)) != NULL;
         count++) {
        const uint64_t changes = txn->direct->changes;
        if (count >= most && (walk.left < cursor->left || bytes >= CATCH_UP_BYTES) &&
            can_end_between(last, entry->name))
            break;
        last = entry->name;
        if (last.data == walk.digit)
            last.data = memcpy(digit, walk.digit, sizeof digit);
        bytes += sizeof *entry + entry->name.len + entry->value.len;
        if (!fn(arg, &(cake__element_t){.name = entry->name, .value = entry->value, .expires_ms = entry->expires_ms}) ||
            txn->err != 0)
            break;
        if (txn->direct->changes != changes && !is_flat) {
            members = members_of(txn, kind, key);
            walk = walk_after(&members, last, false);
        }
    }
    cursor->is_over |= entry == NULL && txn->err == 0;
    if (last.len > 0) {
        cursor->len = (size_t)cake__min_u64(last.len, CAKE_KEY_MAX);
        memcpy(cursor->after, last.data, cursor->len);
    }
}

/* ---- Raw records ------------------------------------------------------------------------------------------------- */

void cake__direct_scan_records(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg)
{
    const cake__order_t *order = &txn->direct->dataset->dbs[CAKE__DATASET_META]->by_name;
    cake__order_walk_t walk = cake__order_from(order, cake__name_rank(order, range->prefix), false);
    for (const cake__scored_t *entry; txn->err == 0 && (entry = cake__order_next(&walk)) != NULL;) {
        const uint64_t changes = txn->direct->changes;
        const cake_slice_t key = entry->name;
        cake__found_t found;
        if (!cake__slice_has_prefix(key, range->prefix) || !cake__raw_get(txn, key, &found) || !fn(arg, &found) ||
            txn->err != 0)
            return;
        if (txn->direct->changes != changes)
            walk = walk_after(order, key, false);
    }
}
