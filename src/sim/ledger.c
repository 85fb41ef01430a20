#include "sim/kinds.h"

#include <stdio.h>

/* ---- which acts matter --------------------------------------------------------------------------------------------*/

static bool is_put(const cake__act_t *act, uint32_t place)
{
    return act->kind == CAKE__ACT_PUT && act->place == place;
}

/* Whether the act ends what is older in this place. */
static bool takes(const cake__act_t *act, uint32_t place)
{
    switch (act->kind) {
    case CAKE__ACT_PUT:
    case CAKE__ACT_DEL:
        return act->place == place;
    case CAKE__ACT_CLEAR:
        return cake__is_one_whole(act->place, place);
    case CAKE__ACT_DROP:
        return cake__kind_space(act->place) == cake__kind_space(place);
    default:
        return false;
    }
}

static bool may_extend(const cake__act_t *act, const cake__act_t *put, const cake__viewer_t *viewer)
{
    return act->kind == CAKE__ACT_EXTEND && act->place == put->place && act->fate != CAKE__IS_REFUSED &&
           (act->version == 0 || (put->least <= act->version && (act->version <= put->most || viewer->is_lenient)));
}

/* ---- deadlines ----------------------------------------------------------------------------------------------------*/

static bool ends_within(const cake__act_t *by, uint64_t from_ms, uint64_t to_ms)
{
    if (by->ttl_ms == 0)
        return to_ms == CAKE__NEVER_MS;
    uint64_t most_ms = by->most == UINT64_MAX ? CAKE__NEVER_MS - 1 : cake_hlc_unix_ms(by->most) + by->ttl_ms;
    return cake_hlc_unix_ms(by->least) + by->ttl_ms <= to_ms && from_ms <= most_ms;
}

/* Of the extensions of one version the last one counts. */
static bool is_last(const cake__ledger_t *ledger, const cake__act_t *put, const cake__act_t *extension,
                    const cake__viewer_t *viewer)
{
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *other = &ledger->acts[i];
        if (may_extend(other, put, viewer) && cake__has_to_know(viewer, other) && other->least > extension->most)
            return false;
    }
    return true;
}

/* Whether the deadline of what was put may be one of these. */
static bool may_end(const cake__ledger_t *ledger, const cake__act_t *put, uint64_t from_ms, uint64_t to_ms,
                    const cake__viewer_t *viewer)
{
    bool is_extended = false;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (!may_extend(act, put, viewer))
            continue;
        if (ends_within(act, from_ms, to_ms) && is_last(ledger, put, act, viewer))
            return true;
        is_extended |= put->least == put->most && cake__has_to_know(viewer, act);
    }
    return !is_extended && ends_within(put, from_ms, to_ms);
}

/* ---- collections and counters that end as a whole -----------------------------------------------------------------*/

static bool is_end(const cake__act_t *act, uint32_t place)
{
    return act->kind == CAKE__ACT_END && act->fate != CAKE__IS_REFUSED && act->ttl_ms != 0 &&
           cake__is_one_whole(act->place, place);
}

static uint64_t latest_end_ms(const cake__act_t *end)
{
    return end->most == UINT64_MAX ? CAKE__NEVER_MS : cake_hlc_unix_ms(end->most) + end->ttl_ms;
}

/* By a node that did not know of the end, after it had come. */
static bool is_put_off_late(const cake__ledger_t *ledger, uint32_t place, uint64_t end_ms)
{
    for (const cake__act_t *act = ledger->acts; act < ledger->acts + ledger->count; act++) {
        if (act->kind == CAKE__ACT_END && act->fate != CAKE__IS_REFUSED && cake__is_one_whole(act->place, place) &&
            cake_hlc_unix_ms(act->most) >= end_ms)
            return true;
    }
    return false;
}

/* A node whose wall clock has not reached the expiry time makes the expiry cover its own writes, and with them all
 * writes that have lower timestamps. */
static uint64_t covered_until_ms(const cake__ledger_t *ledger, const cake__act_t *end)
{
    uint64_t until_ms = latest_end_ms(end);
    for (const cake__act_t *act = ledger->acts; act < ledger->acts + ledger->count; act++) {
        if ((act->kind == CAKE__ACT_PUT || act->kind == CAKE__ACT_ADD) && act->fate != CAKE__IS_REFUSED &&
            cake__is_one_whole(act->place, end->place) && act->wall_ms <= latest_end_ms(end))
            until_ms = cake__max_u64(until_ms, cake_hlc_unix_ms(act->most));
    }
    return until_ms;
}

/* In format 1, an expiry deletes a whole counter share, including increments after the expiry time. */
bool cake__may_have_ended(const cake__ledger_t *ledger, const cake__act_t *written, const cake__viewer_t *viewer)
{
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        uint64_t earliest_ms = cake_hlc_unix_ms(act->least) + act->ttl_ms;
        /* A node whose clock is not yet there, or that has a later end, hears of this one from others, perhaps of one
         * share before another. */
        bool sees_parts = viewer->node_id != 0 && is_end(act, written->place) &&
                          (viewer->from_ms < earliest_ms || is_put_off_late(ledger, act->place, earliest_ms));
        bool is_put_off = !sees_parts && (viewer->shown & act->saw) != 0;
        bool is_whole_share = written->kind == CAKE__ACT_ADD && !viewer->has_format_2;
        if (is_end(act, written->place) && earliest_ms <= viewer->now_ms && !is_put_off &&
            cake_hlc_unix_ms(is_whole_share ? written->since : written->least) <= covered_until_ms(ledger, act))
            return true;
    }
    return false;
}

/* A collection loses its TTL together with its last element. Returns whether the act may have removed an element
 * between the TTL change and the expiry time. */
static bool may_empty_collection(const cake__act_t *act, const cake__act_t *end)
{
    if (!cake__is_one_whole(act->place, end->place) || act->fate == CAKE__IS_REFUSED)
        return false;
    if (act->kind == CAKE__ACT_DEL)
        return act->most > end->least && act->wall_ms <= latest_end_ms(end);
    return (act->kind == CAKE__ACT_PUT || act->kind == CAKE__ACT_EXTEND) && act->ttl_ms != 0 &&
           latest_end_ms(act) >= cake__min_u64(end->wall_ms, cake_hlc_unix_ms(end->least)) &&
           cake_hlc_unix_ms(act->least) + act->ttl_ms <= latest_end_ms(end);
}

/* Returns whether the act is a keyspace drop that the TTL change had not seen. Even with a lower timestamp,
 * the drop deletes the key that the TTL was meant for, and a new key must not inherit that TTL. */
static bool is_unseen_drop(const cake__act_t *act, const cake__act_t *end)
{
    return act->kind == CAKE__ACT_DROP && act->most > end->knew;
}

/* Returns whether the act creates the counter again after the delete, so that the TTL belongs to the new counter. The
 * ledger does not record which set operations a node has seen, so only those of the two nodes count. */
static bool is_recreated_before(const cake__act_t *act, const cake__act_t *deletion, const cake__act_t *end)
{
    if (act->place != end->place)
        return false;
    if (act->kind == CAKE__ACT_ADD)
        return (end->saw >> act->number & 1) != 0;
    return act->kind == CAKE__ACT_SET && act->fate == CAKE__IS_DONE && act->ended <= end->asked &&
           act->least > deletion->most && (act->node_id == end->node_id || act->node_id == deletion->node_id);
}

/* Returns whether the act deletes the counter on another node, and the TTL change has seen only older writes. The
 * TTL then belongs to the deleted counter, whichever of the two has the later timestamp. */
static bool is_unseen_delete(const cake__ledger_t *ledger, const cake__act_t *act, const cake__act_t *end)
{
    if (act->kind != CAKE__ACT_UNSET || act->place != end->place || act->node_id == end->node_id ||
        act->fate == CAKE__IS_REFUSED)
        return false;
    for (const cake__act_t *later = act + 1; later < ledger->acts + ledger->count; later++) {
        if (is_recreated_before(later, act, end))
            return false;
    }
    return true;
}

/* Ending, setting, clearing and emptying it, and dropping its keyspace, put the end off. */
static bool may_be_put_off(const cake__ledger_t *ledger, const cake__act_t *end)
{
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (is_unseen_delete(ledger, act, end))
            return true;
        bool is_for_it = act->kind == CAKE__ACT_DROP
                             ? cake__kind_space(act->place) == cake__kind_space(end->place)
                             : cake__is_one_whole(act->place, end->place) &&
                                   (act->kind == CAKE__ACT_END || act->kind == CAKE__ACT_CLEAR ||
                                    act->kind == CAKE__ACT_SET || act->kind == CAKE__ACT_UNSET);
        if ((act != end && is_for_it && act->fate != CAKE__IS_REFUSED &&
             (act->most > end->least || is_unseen_drop(act, end))) ||
            may_empty_collection(act, end))
            return true;
    }
    return false;
}

/* Returns whether the node may have incremented the same share again after the expiry time. */
static bool is_continued(const cake__ledger_t *ledger, const cake__act_t *increment, const cake__act_t *end)
{
    for (const cake__act_t *act = ledger->acts; act < ledger->acts + ledger->count; act++) {
        if (act->kind == CAKE__ACT_ADD && act->place == increment->place && act->node_id == increment->node_id &&
            act->fate != CAKE__IS_REFUSED && cake_hlc_unix_ms(act->most) >= cake_hlc_unix_ms(end->least) + end->ttl_ms)
            return true;
    }
    return false;
}

bool cake__has_ended(const cake__ledger_t *ledger, uint32_t place, cake_hlc_t written, const cake__act_t *increment,
                     const cake__viewer_t *viewer)
{
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (increment != NULL && (act->saw >> increment->number & 1) == 0 && is_continued(ledger, increment, act))
            continue;
        if (is_end(act, place) && cake__has_to_know(viewer, act) && latest_end_ms(act) < viewer->from_ms &&
            cake_hlc_unix_ms(written) < cake_hlc_unix_ms(act->least) + act->ttl_ms && !may_be_put_off(ledger, act))
            return true;
    }
    return false;
}

/* ---- what is there, and what is not -------------------------------------------------------------------------------*/

static const char *const names[] = {"put", "delete", "TTL change", "clear", "drop"};

static void check_shown(const cake__ledger_t *ledger, uint32_t place, const cake__shown_t *shown,
                        const cake__viewer_t *viewer, char why[160])
{
    bool was_written = false, is_as_long = false;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (is_put(act, place) && act->fate != CAKE__IS_REFUSED && act->least <= shown->hlc &&
            (shown->hlc <= act->most || viewer->is_lenient) && (shown->number == UINT32_MAX || shown->number == i)) {
            was_written = true;
            is_as_long |= may_end(ledger, act, shown->ends_ms, shown->ends_ms, viewer);
        }
        if (takes(act, place) && cake__has_to_know(viewer, act) && act->least > shown->hlc)
            snprintf(why, 160, "a value older than %s %u", names[act->kind], (unsigned)i);
    }
    if (!was_written)
        snprintf(why, 160, "a value that was never written");
    else if (!is_as_long)
        snprintf(why, 160, "a value with the wrong expiry time %llu", (unsigned long long)shown->ends_ms);
    else if (cake__has_ended(ledger, place, shown->hlc, NULL, viewer))
        snprintf(why, 160, "a value whose collection has expired");
    else if (shown->ends_ms < viewer->from_ms)
        snprintf(why, 160, "a value that expired %llu ms ago", (unsigned long long)(viewer->from_ms - shown->ends_ms));
}

/* What was put is gone if its time has come, or if something may have come after it that is gone itself. */
static bool may_be_gone(const cake__ledger_t *ledger, const cake__act_t *put, const cake__viewer_t *viewer)
{
    if (may_end(ledger, put, 0, viewer->now_ms, viewer) || cake__may_have_ended(ledger, put, viewer))
        return true;
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (act != put && takes(act, put->place) && act->fate != CAKE__IS_REFUSED && act->most > put->least &&
            (act->kind != CAKE__ACT_PUT || may_end(ledger, act, 0, viewer->now_ms, viewer)))
            return true;
    }
    return false;
}

void cake__ledger_check(const cake__ledger_t *ledger, uint32_t place, const cake__shown_t *shown,
                        const cake__viewer_t *viewer, char why[160])
{
    why[0] = '\0';
    if (shown->hlc != 0) {
        check_shown(ledger, place, shown, viewer, why);
        return;
    }
    for (uint32_t i = 0; i < ledger->count; i++) {
        const cake__act_t *act = &ledger->acts[i];
        if (is_put(act, place) && cake__has_to_know(viewer, act) && !may_be_gone(ledger, act, viewer))
            snprintf(why, 160, "nothing, so put %u is missing", (unsigned)i);
    }
}
