#include "types/engine/directory.h"

#include "store/documents/lease.h"
#include "types/encoding/element.h"

#define LOOKS_EACH 3u   /* So many entries are checked for each key that is new or may be gone. */
#define LOOKS_MAX  512u /* One transaction checks about this many entries. */

void cake__directory_init(cake__directory_t *directory, const cake_alloc_t *alloc, uint64_t run)
{
    *directory = (cake__directory_t){.alloc = alloc, .run = run};
    cake__map_init(&directory->keys, alloc);
    cake__rank_indexes_init(&directory->indexes, alloc);
    cake__buf_init(&directory->moved.log, alloc);
}

void cake__directory_free(cake__directory_t *directory)
{
    cake__directory_entry_t *entry;
    cake__rank_indexes_free(&directory->indexes);
    for (size_t cursor = 0; (entry = cake__map_next(&directory->keys, &cursor)) != NULL;)
        cake__free(directory->alloc, entry);
    cake__map_free(&directory->keys);
    cake__dead_keys_free(&directory->dead);
    cake__moved_keys_drop(&directory->moved);
    const cake__moved_keys_t moved = directory->moved;
    const uint64_t seed = directory->keys.seed;
    bool is_partial = directory->is_partial;
    cake__directory_init(directory, directory->alloc, directory->run);
    directory->is_partial = is_partial;
    directory->moved = moved;
    cake__map_seed(&directory->keys, seed);
}

static cake_slice_t key_of(const cake__directory_entry_t *entry)
{
    return cake__slice(entry->key, entry->len);
}

static cake__directory_entry_t *add(cake__directory_t *directory, cake_slice_t key)
{
    cake__directory_entry_t *entry = cake__malloc(directory->alloc, sizeof *entry + key.len);
    if (entry == NULL)
        return NULL;
    *entry = (cake__directory_entry_t){.len = (uint16_t)key.len, .era = directory->era};
    memcpy(entry->key, key.data, key.len);
    directory->owed += LOOKS_EACH;
    if (cake__map_put(&directory->keys, key_of(entry), entry) == 0)
        return entry;
    cake__free(directory->alloc, entry);
    return NULL;
}

static void doubt(cake__directory_t *directory, cake__directory_entry_t *entry)
{
    directory->owed += entry->era == directory->era ? LOOKS_EACH : 0;
    directory->doubted += entry->era == directory->era;
    entry->era = (uint8_t)(directory->era - 1);
}

static bool ends_with_run(cake_slice_t rest, uint64_t run)
{
    return rest.len >= sizeof run &&
           cake__load_be((const uint8_t *)rest.data + rest.len - sizeof run, sizeof run) == run;
}

/* Returns whether the record may replace parts of the key that are stored elsewhere in the keyspace. */
static bool may_move_key(const cake__directory_entry_t *entry, const cake__owner_t *owner)
{
    const unsigned parts = entry->has & (CAKE__HAS_COLLECTION | CAKE__HAS_PARTS(CAKE__KEY_STRING));
    return owner->role == CAKE__ROLE_PART ? (parts & ~CAKE__HAS_PARTS(owner->kind)) != 0
                                          : owner->role == CAKE__ROLE_DOCUMENT && parts != 0;
}

int cake__directory_touch_owner(cake__directory_t *directory, const cake__owner_t *owner, cake__touch_t touch)
{
    cake__directory_entry_t *entry = cake__directory_find(directory, owner->key);
    cake__dead_keys_touch(&directory->dead, owner);
    if (entry != NULL && touch == CAKE__TOUCH_PUT && may_move_key(entry, owner))
        cake__moved_keys_add(&directory->moved, owner->key);
    if (entry != NULL && owner->role == CAKE__ROLE_DOCUMENT)
        entry->lacks_document = false;
    if (owner->role == CAKE__ROLE_DOCUMENT || (entry == NULL && directory->is_partial))
        return 0;
    if (entry == NULL && (entry = add(directory, owner->key)) == NULL)
        return CAKE_ENOMEM;
    cake_slice_t element = owner->rest;
    bool is_part = owner->role == CAKE__ROLE_PART;
    entry->has |= is_part ? CAKE__HAS_PARTS(owner->kind) : CAKE__HAS_LIFE(owner->kind);
    bool is_share = is_part && (owner->kind == CAKE__KEY_STRING || cake__element_is_share(owner->rest, &element));
    if (is_share && owner->kind != CAKE__KEY_STRING) {
        entry->has |= CAKE__HAS_SUMS;
        directory->has_sums = true;
    }
    if (is_share && !ends_with_run(owner->rest, directory->run))
        entry->has |= CAKE__HAS_OTHERS;
    if (touch == CAKE__TOUCH_DELETE || owner->role == CAKE__ROLE_WIPE)
        doubt(directory, entry);
    if (entry->index == NULL || entry->index->kind != owner->kind)
        return 0;
    if (is_part && touch != CAKE__TOUCH_COMMIT)
        cake__rank_index_mark_stale(&directory->indexes, entry->index, element);
    else if (owner->role == CAKE__ROLE_WIPE)
        cake__rank_index_drop(&directory->indexes, entry->index);
    return 0;
}

int cake__directory_touch(cake__directory_t *directory, cake_slice_t record, cake__touch_t touch)
{
    cake__owner_t owner;
    return cake__owner_of(record, &owner) ? cake__directory_touch_owner(directory, &owner, touch) : 0;
}

/* ---- checking entries ---------------------------------------------------------------------------------------------*/

/* Returns whether the rank index proves that the key has an element of this type. A scan would have to pass the
 * tombstones of all popped items to find that element. The index does not follow the TTL of the whole collection, a
 * drop of the keyspace or a repair, and each of its stale or expiring elements may be gone. */
static bool has_indexed_element(const cake__txn_t *txn, const cake__directory_entry_t *entry, cake__key_kind_t kind)
{
    const cake__rank_index_t *index = entry->index;
    return index != NULL && index->kind == kind && (entry->has & CAKE__HAS_LIFE(kind)) == 0 &&
           index->cutoff >= txn->cleared_below && index->repairs == txn->repairs &&
           index->order.count > index->stale_count + index->expiring.count;
}

/* Returns the bits of this type that the key really has. Sets *has_wipe if the key has a collection tombstone. */
static unsigned look_at_kind(cake__txn_t *txn, const cake__directory_entry_t *entry, cake__key_kind_t kind,
                             bool *has_wipe)
{
    cake__record_key_t prefix;
    cake__wipe_key_t wipe, lease;
    cake__found_t found;
    if (has_indexed_element(txn, entry, kind))
        return CAKE__HAS_PARTS(kind);
    if ((entry->has & (CAKE__HAS_PARTS(kind) | CAKE__HAS_LIFE(kind))) == 0 ||
        !cake__prefix_of(kind, key_of(entry), &prefix) || !cake__wipe_key(cake__record_bytes(&prefix), &wipe))
        return 0;
    cake__lease_key(&wipe, &lease);
    const cake__range_t parts = {.prefix = cake__record_bytes(&prefix), .keys_only = true};
    const bool has_parts = cake__txn_has_any(txn, &parts);
    const bool may_have_life = (entry->has & CAKE__HAS_LIFE(kind)) != 0;
    const bool is_wiped = may_have_life && cake__txn_get(txn, cake__slice(wipe.data, wipe.len), &found);
    const bool has_life = is_wiped || (may_have_life && cake__txn_get(txn, cake__slice(lease.data, lease.len), &found));
    *has_wipe |= is_wiped;
    return (has_parts ? CAKE__HAS_PARTS(kind) : 0) | (has_life ? CAKE__HAS_LIFE(kind) : 0);
}

static void remove_entry(cake__directory_t *directory, cake__directory_entry_t *entry)
{
    cake__rank_index_drop(&directory->indexes, entry->index);
    (void)cake__map_remove(&directory->keys, key_of(entry));
    cake__free(directory->alloc, entry);
    directory->recent = NULL;
    directory->turn--; /* Another entry may have moved into this position. */
}

/* No event reports that a collection tombstone has been purged, so a key that has one is checked again and again. */
static void look_at(cake__directory_t *directory, cake__txn_t *txn, cake__directory_entry_t *entry)
{
    unsigned has = 0;
    bool has_wipe = false;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++)
        has |= look_at_kind(txn, entry, kind, &has_wipe);
    if (txn->err != 0)
        return;
    entry->has = (uint16_t)(has | (entry->has & (CAKE__HAS_SUMS | CAKE__HAS_OTHERS)));
    if (has_wipe)
        return;
    entry->era = directory->era;
    directory->doubted--;
    if (has == 0)
        remove_entry(directory, entry);
}

static void look_around(cake__directory_t *directory, cake__txn_t *txn)
{
    size_t looks = (size_t)cake__min_u64(directory->owed, LOOKS_MAX + directory->owed / 1024);
    directory->owed = (size_t)cake__min_u64(directory->owed - looks, directory->keys.count);
    for (; looks > 0 && directory->keys.count > 0 && txn->err == 0; looks--) {
        cake__directory_entry_t *entry = cake__map_next(&directory->keys, &directory->turn);
        if (entry == NULL)
            directory->turn = 0;
        else if (entry->era != directory->era)
            look_at(directory, txn, entry);
    }
}

typedef struct {
    cake__directory_t *directory;
    cake__txn_t *txn;
} reading_t;

static bool on_record(void *arg, const cake__found_t *found)
{
    reading_t *reading = arg;
    cake__txn_fail(reading->txn, cake__directory_touch(reading->directory, found->key, CAKE__TOUCH_PUT));
    if (reading->txn->err != 0)
        reading->directory->read.len = 0;
    return true;
}

void cake__directory_open(cake__directory_t *directory, cake__txn_t *txn)
{
    const uint8_t mark = CAKE__RECORD_MARK;
    const cake__range_t records = {.prefix = cake__slice(&mark, 1), .most = 4 * CAKE__STEP_RECORDS, .keys_only = true};
    if (directory->cleared_below != txn->cleared_below) {
        directory->cleared_below = txn->cleared_below;
        directory->era += 2;
        directory->owed = directory->doubted = directory->keys.count;
    }
    if (directory->read.is_over) {
        look_around(directory, txn);
        return;
    }
    cake__txn_scan(txn, &records, &directory->read, on_record, &(reading_t){directory, txn});
    if (!directory->read.is_over)
        cake__txn_fail(txn, CAKE__PAUSED);
}

cake__cleanup_t cake__directory_trim(cake__directory_t *directory, uint64_t now_ms)
{
    cake__moved_keys_trim(&directory->moved, now_ms);
    cake__dead_keys_trim(&directory->dead, directory->keys.count);
    cake__rank_indexes_trim(&directory->indexes, now_ms);
    if (directory->doubted > directory->keys.count / 8)
        directory->owed = (size_t)cake__max_u64(directory->owed, cake__min_u64(directory->keys.count + 1, LOOKS_MAX));
    if (directory->owed > LOOKS_MAX || !cake__list_is_empty(&directory->indexes.dropped))
        return CAKE__CLEANUP_URGENT;
    return directory->owed > 0 ? CAKE__CLEANUP_DUE : CAKE__CLEANUP_NONE;
}

int cake__directory_pin(cake__directory_t *directory, cake_slice_t key, unsigned has)
{
    cake__directory_entry_t *entry = cake__directory_find(directory, key);
    for (unsigned i = 0; entry == NULL && i < LOOKS_EACH; i++) {
        cake__directory_entry_t *other = cake__map_next(&directory->keys, &directory->turn);
        if (other == NULL)
            directory->turn = 0;
        else if (other->index == NULL)
            remove_entry(directory, other);
    }
    if (entry == NULL && (entry = add(directory, key)) == NULL)
        return CAKE_ENOMEM;
    entry->has = (uint16_t)has;
    return 0;
}
