/* clearing.c: burying what a clearing has taken. */
#include "crdt/clearing.h"

#include "crdt/ranges.h"
#include "crdt/set.h"

/* A walk through all that was there when the clearing came. What comes later is buried at once (table.c). */
struct cake__burial {
    cake_hlc_t below;
    cake__context_t dots;
    cake__walk_t walk;
};

void cake__burial_free(cake_orswot_t *set)
{
    if (set->burial == NULL)
        return;
    cake__walk_free(&set->burial->walk);
    cake__context_free(&set->burial->dots);
    cake__free(set->alloc, set->burial);
    set->burial = NULL;
}

static int begin(cake_orswot_t *set)
{
    cake__burial_free(set);
    cake__burial_t *burial = cake__calloc(set->alloc, 1, sizeof *burial);
    if (burial == NULL)
        return CAKE_ENOMEM;
    burial->below = set->table.cleared_below;
    cake__context_init(&burial->dots, set->alloc);
    int err = cake__context_copy(&burial->dots, &set->summary.context);
    if (err == 0)
        err = cake__walk_init(&burial->walk, set->alloc, &burial->dots);
    set->burial = burial;
    if (err != 0)
        cake__burial_free(set);
    return err;
}

static void bury(cake_orswot_t *set, const cake_record_t *record)
{
    if (!cake__table_clears(&set->table, record) || !cake__orswot_expire(set, &record->id, record->hlc))
        return;
    if (set->owner != NULL)
        set->owner->buried(set->owner_arg, record);
}

int cake__orswot_bury(cake_orswot_t *set, size_t records, bool *has_more)
{
    int err = 0;
    *has_more = set->table.has_cleared;
    if (*has_more && (set->burial == NULL || set->burial->below != set->table.cleared_below))
        err = begin(set);
    for (size_t done = 0, count; err == 0 && *has_more && done < records; done += count + 16) {
        *has_more = cake__walk_next(&set->burial->walk, &set->table, &count);
        for (size_t i = 0; i < count; i++)
            bury(set, &set->burial->walk.records[i]);
    }
    if (err != 0 || *has_more)
        return err;
    set->table.has_cleared = false;
    cake__burial_free(set);
    return 0;
}

cake_hlc_t cake__orswot_cleared_below(const cake_orswot_t *set)
{
    return set->table.cleared_below;
}

/* ---- in an open change ------------------------------------------------------------------------------------------- */

bool cake__change_clears(const cake__set_change_t *change, const cake_record_t *record)
{
    return cake__version_hlc(record) < change->cleared_below;
}
