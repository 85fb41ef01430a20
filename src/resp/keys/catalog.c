#include "resp/keys/catalog.h"

#include "store/documents/lease.h"
#include "types/element.h"

#define LOOKS_EACH 3u   /* for a key that comes, or may have gone */
#define LOOKS_MAX  512u /* in one step, unless very many are due */

void cake__catalog_init(cake__catalog_t *catalog, const cake_alloc_t *alloc, uint64_t run)
{
    *catalog = (cake__catalog_t){.alloc = alloc, .run = run};
    cake__map_init(&catalog->keys, alloc);
    cake__outlines_init(&catalog->outlines, alloc);
}

void cake__catalog_free(cake__catalog_t *catalog)
{
    cake__known_t *known;
    cake__outlines_free(&catalog->outlines);
    for (size_t cursor = 0; (known = cake__map_next(&catalog->keys, &cursor)) != NULL;)
        cake__free(catalog->alloc, known);
    cake__map_free(&catalog->keys);
    cake__catalog_init(catalog, catalog->alloc, catalog->run);
}

static cake_slice_t key_of(const cake__known_t *known)
{
    return cake__slice(known->key, known->len);
}

static cake__known_t *add(cake__catalog_t *catalog, cake_slice_t key)
{
    cake__known_t *known = cake__malloc(catalog->alloc, sizeof *known + key.len);
    if (known == NULL)
        return NULL;
    *known = (cake__known_t){.len = (uint16_t)key.len, .era = catalog->era};
    memcpy(known->key, key.data, key.len);
    catalog->owed += LOOKS_EACH;
    if (cake__map_put(&catalog->keys, key_of(known), known) == 0)
        return known;
    cake__free(catalog->alloc, known);
    return NULL;
}

static void doubt(cake__catalog_t *catalog, cake__known_t *known)
{
    catalog->owed += known->era == catalog->era ? LOOKS_EACH : 0;
    known->era = (uint8_t)(catalog->era - 1);
}

static bool ends_with_run(cake_slice_t rest, uint64_t run)
{
    return rest.len >= sizeof run &&
           cake__load_be((const uint8_t *)rest.data + rest.len - sizeof run, sizeof run) == run;
}

int cake__catalog_touch(cake__catalog_t *catalog, cake_slice_t record, bool may_be_gone)
{
    cake__owner_t owner;
    if (!cake__owner_of(record, &owner) || owner.role == CAKE__ROLE_DOCUMENT)
        return 0;
    cake__known_t *known = cake__catalog_find(catalog, owner.key);
    if (known == NULL && (known = add(catalog, owner.key)) == NULL)
        return CAKE_ENOMEM;
    cake_slice_t element = owner.rest;
    bool is_part = owner.role == CAKE__ROLE_PART;
    known->has |= is_part ? CAKE__HAS_PARTS(owner.kind) : CAKE__HAS_LIFE(owner.kind);
    bool is_share = is_part && (owner.kind == CAKE__KEY_STRING || cake__element_is_share(owner.rest, &element));
    if (is_share && owner.kind != CAKE__KEY_STRING)
        known->has |= CAKE__HAS_SUMS;
    if (is_share && !ends_with_run(owner.rest, catalog->run))
        known->has |= CAKE__HAS_OTHERS;
    if (may_be_gone || owner.role == CAKE__ROLE_WIPE)
        doubt(catalog, known);
    if (known->outline == NULL || known->outline->kind != owner.kind)
        return 0;
    if (is_part)
        cake__outline_note(&catalog->outlines, known->outline, element);
    else if (owner.role == CAKE__ROLE_WIPE)
        cake__outline_drop(&catalog->outlines, known->outline);
    return 0;
}

/* ---- looks --------------------------------------------------------------------------------------------------------*/

static bool on_any(void *arg, const cake__found_t *found)
{
    (void)found;
    *(bool *)arg = true;
    return false;
}

static unsigned look_at_kind(cake__plan_t *plan, const cake__known_t *known, cake__key_kind_t kind)
{
    cake__record_key_t prefix;
    cake__wipe_key_t wipe, lease;
    cake__found_t found;
    bool has_parts = false;
    if ((known->has & (CAKE__HAS_PARTS(kind) | CAKE__HAS_LIFE(kind))) == 0 ||
        !cake__prefix_of(kind, key_of(known), &prefix) || !cake__wipe_key(cake__record_bytes(&prefix), &wipe))
        return 0;
    cake__lease_key(&wipe, &lease);
    const cake__range_t parts = {.prefix = cake__record_bytes(&prefix), .keys_only = true};
    cake__plan_scan(plan, &parts, NULL, on_any, &has_parts);
    bool has_life =
        (known->has & CAKE__HAS_LIFE(kind)) != 0 && (cake__plan_get(plan, cake__slice(wipe.data, wipe.len), &found) ||
                                                     cake__plan_get(plan, cake__slice(lease.data, lease.len), &found));
    return (has_parts ? CAKE__HAS_PARTS(kind) : 0) | (has_life ? CAKE__HAS_LIFE(kind) : 0);
}

/* Nobody tells when a wipe has taken its last record, or goes itself: so a key that has one stays in doubt. */
static void look_at(cake__catalog_t *catalog, cake__plan_t *plan, cake__known_t *known)
{
    unsigned has = 0;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++)
        has |= look_at_kind(plan, known, kind);
    if (plan->err != 0)
        return;
    known->has = (uint16_t)(has | (known->has & (CAKE__HAS_SUMS | CAKE__HAS_OTHERS)));
    known->era = has < CAKE__HAS_LIFE(CAKE__KEY_NONE) ? catalog->era : known->era;
    if (has != 0)
        return;
    cake__outline_drop(&catalog->outlines, known->outline);
    (void)cake__map_remove(&catalog->keys, key_of(known));
    cake__free(catalog->alloc, known);
    catalog->turn--; /* another one may have moved to its place */
}

static void look_around(cake__catalog_t *catalog, cake__plan_t *plan)
{
    size_t looks = (size_t)cake__min_u64(catalog->owed, LOOKS_MAX + catalog->owed / 1024);
    catalog->owed = (size_t)cake__min_u64(catalog->owed - looks, catalog->keys.count);
    for (; looks > 0 && catalog->keys.count > 0 && plan->err == 0; looks--) {
        cake__known_t *known = cake__map_next(&catalog->keys, &catalog->turn);
        if (known == NULL)
            catalog->turn = 0;
        else if (known->era != catalog->era)
            look_at(catalog, plan, known);
    }
}

typedef struct {
    cake__catalog_t *catalog;
    cake__plan_t *plan;
} reading_t;

static bool on_record(void *arg, const cake__found_t *found)
{
    reading_t *reading = arg;
    cake__plan_fail(reading->plan, cake__catalog_touch(reading->catalog, found->key, false));
    if (reading->plan->err != 0)
        reading->catalog->read.len = 0;
    return true;
}

void cake__catalog_open(cake__catalog_t *catalog, cake__plan_t *plan)
{
    const uint8_t mark = CAKE__RECORD_MARK;
    const cake__range_t records = {.prefix = cake__slice(&mark, 1), .most = 4 * CAKE__STEP_RECORDS, .keys_only = true};
    if (catalog->cleared_below != plan->cleared_below) {
        catalog->cleared_below = plan->cleared_below;
        catalog->era += 2;
        catalog->owed = catalog->keys.count;
    }
    if (catalog->read.is_over) {
        look_around(catalog, plan);
        return;
    }
    cake__plan_scan(plan, &records, &catalog->read, on_record, &(reading_t){catalog, plan});
    if (!catalog->read.is_over)
        cake__plan_fail(plan, CAKE__PAUSED);
}
