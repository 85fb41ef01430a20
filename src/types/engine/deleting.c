/* Deletes a whole collection, either record by record or with a collection tombstone (elements.h). */
#include "types/encoding/element.h"
#include "types/engine/elements.h"

#define SMALL_RECORDS 256u

static bool on_counted(void *arg, const cake__found_t *found)
{
    return true;
}

bool cake__elements_are_deleted_singly(cake__parts_t *parts)
{
    const cake__range_t range = {
        .prefix = cake__record_bytes(&parts->prefix), .most = SMALL_RECORDS, .keys_only = true};
    cake__txn_t *txn = parts->txn;
    cake__cursor_t cursor = {0};
    bool may_be_incremented = (parts->kind == CAKE__KEY_HASH || parts->kind == CAKE__KEY_SORTED) &&
                              (!txn->has_directory || txn->db->directory.has_sums);
    bool has_shared_ttl = parts->expires_ms != 0 && txn->has_peers;
    if (!(may_be_incremented || has_shared_ttl) || !txn->writes_format_2 || parts->is_expired ||
        txn->count > CAKE__MANY_MAX / 8)
        return false;
    cake__txn_scan(txn, &range, &cursor, on_counted, NULL);
    return cursor.is_over;
}

typedef struct {
    cake__parts_t *parts;
    cake__cursor_t cursor;
    cake_hlc_t as_of;
} deletion_t;

static bool delete_seen(void *arg, const cake__found_t *found)
{
    deletion_t *deletion = arg;
    cake__parts_t *parts = deletion->parts;
    cake__record_key_t record;
    cake_slice_t suffix = cake__element_suffix(parts, found->key);
    if (!cake__element_is_share(suffix, &suffix)) {
        cake__txn_delete(parts->txn, found->key);
        return true;
    }
    cake__element_record_key(parts, suffix, &record);
    cake__element_reset_counter(parts, &record);
    memset(deletion->cursor.after + deletion->cursor.len - sizeof(uint64_t), 0xff, sizeof(uint64_t));
    return true;
}

static bool delete_older(void *arg, const cake__found_t *found)
{
    const deletion_t *deletion = arg;
    if (found->hlc < deletion->as_of && !cake__is_element_share(found->key))
        cake__txn_delete_version(deletion->parts->txn, found->key, found->version);
    return true;
}

static void delete_records(deletion_t *deletion, cake__found_fn fn)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&deletion->parts->prefix), .keys_only = true};
    cake__txn_scan(deletion->parts->txn, &range, &deletion->cursor, fn, deletion);
}

/* The store would reject a mark during a repair, so the reclaimer writes the mark afterward. */
void cake__elements_delete_seen(cake__parts_t *parts)
{
    delete_records(&(deletion_t){.parts = parts}, delete_seen);
    if (!cake__parts_lease_is_in_repair(parts))
        cake__parts_leave_expiry(parts);
}

void cake__elements_clear(cake__parts_t *parts)
{
    cake__parts_clear(parts);
    cake__parts_restore_expiry(parts, CAKE__PENDING);
}

void cake__elements_delete_older(cake__parts_t *parts, cake_hlc_t as_of)
{
    delete_records(&(deletion_t){.parts = parts, .as_of = as_of}, delete_older);
}
