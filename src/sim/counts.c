/* Counters have exactly the additions that no setting or deletion had seen. A drop of the keyspace takes what was added
 * before it, and perhaps what was added later on nodes that did not know of it. */
#include "sim/kinds.h"

#include <stdio.h>

#define SETTING 0xff /* the bits of a value that tell which setting it has */

static bool is_setting(const cake__act_t *act, uint32_t place)
{
    return (act->kind == CAKE__ACT_SET || act->kind == CAKE__ACT_UNSET) && act->place == place &&
           act->fate != CAKE__IS_REFUSED;
}

static bool is_drop(const cake__act_t *act, uint32_t place)
{
    return act->kind == CAKE__ACT_DROP && cake__kind_space(act->place) == cake__kind_space(place) &&
           act->fate != CAKE__IS_REFUSED;
}

static void check_counted(const cake__ledger_t *ledger, const cake__act_t *addition, const cake__viewer_t *viewer,
                          char why[160])
{
    if (addition->fate == CAKE__IS_REFUSED)
        snprintf(why, 160, "includes increment %u, which was rejected", (unsigned)addition->number);
    if (cake__has_ended(ledger, addition->place, addition->most, addition, viewer))
        snprintf(why, 160, "includes increment %u, although the counter has expired since", (unsigned)addition->number);
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (!cake__has_to_know(viewer, act))
            continue;
        if (is_setting(act, addition->place) && (act->saw >> addition->number & 1) != 0)
            snprintf(why, 160, "includes increment %u, which set operation %u had overwritten",
                     (unsigned)addition->number, (unsigned)act->number);
        if (is_drop(act, addition->place) && act->least > addition->most)
            snprintf(why, 160, "includes increment %u, which keyspace drop %u had deleted", (unsigned)addition->number,
                     (unsigned)i);
    }
}

static bool may_be_gone(const cake__ledger_t *ledger, const cake__act_t *addition, const cake__viewer_t *viewer)
{
    if (cake__may_have_ended(ledger, addition, viewer))
        return true;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if ((is_setting(act, addition->place) && (act->ended == 0 || act->ended > addition->asked)) ||
            (is_drop(act, addition->place) && act->most > addition->knew))
            return true;
    }
    return false;
}

/* Whether something may have come after the setting that leaves 0. */
static bool may_be_undone(const cake__ledger_t *ledger, const cake__act_t *setting, const cake__viewer_t *viewer)
{
    if (cake__may_have_ended(ledger, setting, viewer))
        return true;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        bool is_deletion = act->kind == CAKE__ACT_UNSET && is_setting(act, setting->place);
        if ((is_deletion && act->most > setting->least) || (is_drop(act, setting->place) && act->most > setting->knew))
            return true;
    }
    return false;
}

static void check_setting(const cake__ledger_t *ledger, uint32_t place, uint32_t number, const cake__viewer_t *viewer,
                          char why[160])
{
    const cake__act_t *set = NULL;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (act->kind != CAKE__ACT_SET || !is_setting(act, place))
            continue;
        if (act->number == number)
            set = act;
        if (number == 0 && cake__has_to_know(viewer, act) && !may_be_undone(ledger, act, viewer))
            snprintf(why, 160, "lacks set operation %u", (unsigned)act->number);
    }
    if (number != 0 && set == NULL)
        snprintf(why, 160, "has the value of set operation %u, which never happened", (unsigned)number);
    for (uint32_t i = 0; i < ledger->count && set != NULL; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if ((is_setting(act, place) || is_drop(act, place)) && cake__has_to_know(viewer, act) && act->least > set->most)
            snprintf(why, 160, "has the value of set operation %u, although operation %u came later", (unsigned)number,
                     (unsigned)i);
    }
}

/* The value shows all that is in the sum, but for what has failed, and what settings have seen. */
cake_hlc_t cake__counts_since(const cake__ledger_t *ledger, const cake__act_t *addition, int64_t value)
{
    cake_hlc_t since = addition->least;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (act->place == addition->place && (act->kind == CAKE__ACT_SET || act->kind == CAKE__ACT_UNSET))
            return 0;
        if (act->kind == CAKE__ACT_ADD && act->place == addition->place && act->node_id == addition->node_id &&
            ((value & cake__addition(act->number)) != 0 || act->fate != CAKE__IS_DONE))
            since = cake__min_u64(since, act->least);
    }
    return since - 1;
}

void cake__counts_check(const cake__ledger_t *ledger, uint32_t place, int64_t value, const cake__viewer_t *who,
                        char why[160])
{
    cake__viewer_t shown = *who;
    const cake__viewer_t *viewer = &shown;
    uint64_t added = 0;
    shown.shown = (uint64_t)value / (uint64_t)cake__addition(0);
    why[0] = '\0';
    check_setting(ledger, place, (uint32_t)(value & SETTING), viewer, why);
    for (uint32_t i = 0; i < ledger->count && why[0] == '\0'; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (act->kind != CAKE__ACT_ADD || act->place != place)
            continue;
        int64_t by = cake__addition(act->number);
        added |= (uint64_t)by;
        if ((value & by) != 0)
            check_counted(ledger, act, viewer, why);
        else if (cake__has_to_know(viewer, act) && !may_be_gone(ledger, act, viewer))
            snprintf(why, 160, "lacks increment %u", (unsigned)act->number);
    }
    if (why[0] == '\0' && ((uint64_t)value & ~added & ~(uint64_t)SETTING) != 0)
        snprintf(why, 160, "is %llx, which is more than was added", (unsigned long long)value);
}
