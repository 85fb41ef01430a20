/* Deletes a small collection with ordinary deletes of its records (elements.h). */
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
    if (!may_be_incremented || !txn->writes_format_2 || parts->is_expired || txn->count > CAKE__MANY_MAX / 8)
        return false;
    cake__txn_scan(txn, &range, &cursor, on_counted, NULL);
    return cursor.is_over;
}

typedef struct {
    cake__parts_t *parts;
    cake__cursor_t cursor;
    cake_hlc_t as_of;
    bool has_values; /* A deleted record was not a counter share. */
} deletion_t;

static bool delete_seen(void *arg, const cake__found_t *found)
{
    deletion_t *deletion = arg;
    cake__parts_t *parts = deletion->parts;
    cake__record_key_t record;
    cake_slice_t suffix = cake__element_suffix(parts, found->key);
    if (!cake__element_is_share(suffix, &suffix)) {
        cake__txn_delete(parts->txn, found->key);
        deletion->has_values = true;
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

/* A collection that consists of counters keeps its TTL for concurrent increments, as a single counter does
 * (cake__counter_delete_with_ttl). The other nodes remove the TTL if no increment has survived. */
void cake__elements_delete_seen(cake__parts_t *parts)
{
    deletion_t deletion = {.parts = parts};
    delete_records(&deletion, delete_seen);
    if (deletion.has_values || !cake__parts_have_shares(parts) || !parts->txn->has_peers)
        cake__parts_set_expiry(parts, 0);
}

void cake__elements_delete_older(cake__parts_t *parts, cake_hlc_t as_of)
{
    delete_records(&(deletion_t){.parts = parts, .as_of = as_of}, delete_older);
}
