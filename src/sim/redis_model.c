/* A plain model of one key (redis.h). Each put and each increment is judged alone: if it is shown, nothing may have
 * taken it for sure; if it is not, and the node has to know of it, something may have. */
#include "sim/redis.h"

#include <stdio.h>

typedef cake__redis_act_t act_t;

typedef struct {
    const cake__history_t *history;
    const act_t *look;
    const cake__sight_t *sight;
    bool is_lenient;
} view_t;

/* The acts that may have been done when it looked. */
#define FOR_EACH_ACT(act, view)                                                                                        \
    for (act_t *const *act##_at = (view)->history->acts, *act;                                                         \
         act##_at < (view)->history->acts + (view)->history->count && (act = *act##_at) != NULL; act##_at++)           \
        if (may_count(view, act))

/* ---- order and knowledge ------------------------------------------------------------------------------------------*/

static bool may_count(const view_t *view, const act_t *act)
{
    return act->fate != CAKE__IS_REFUSED && (act->talk != view->look->talk || act->number < view->look->number);
}

/* For sure: by their timestamps; and in time. */
static bool is_older(const act_t *one, const act_t *other)
{
    return one->talk == other->talk ? one->number < other->number : one->talk->most < other->talk->least;
}

static bool is_earlier(const act_t *one, const act_t *other)
{
    return one->talk == other->talk ? one->number < other->number
                                    : one->talk->ended != 0 && one->talk->ended < other->talk->asked;
}

/* Whether the node of `by` had all that the act has written for sure, or what has taken that. */
static bool has_whole(const view_t *view, const act_t *by, const act_t *act)
{
    return !view->is_lenient && act->fate == CAKE__IS_DONE &&
           (by->talk->is_final || (by->talk->node == act->talk->node && is_earlier(act, by)));
}

/* Or has shown its value. A node that catches up may lack the other records. */
static bool knows(const view_t *view, const act_t *by, const act_t *act)
{
    const cake__talk_t *talk = by->talk;
    size_t at = talk->node->id - 1u;
    return has_whole(view, by, act) || (!view->is_lenient && at < CAKE_COUNT_OF(act->shown) &&
                                        act->shown[at].since != 0 && act->shown[at].since < talk->asked &&
                                        act->shown[at].starts == talk->starts && talk->node->starts == talk->starts);
}

static bool is_set(const act_t *act)
{
    return act->verb == CAKE__VERB_PUT && act->type == CAKE__REDIS_STRING;
}

static bool is_same_place(const act_t *one, const act_t *other)
{
    return one->type == other->type && one->name == other->name && one->type != CAKE__REDIS_LIST;
}

/* Of the whole key. A deadline that has passed when its command runs makes that a DEL. */
static bool may_delete(const view_t *view, const act_t *act)
{
    const cake__talk_t *talk = act->talk->ended != 0 ? act->talk : view->look->talk;
    return act->verb == CAKE__VERB_DEL || act->verb == CAKE__VERB_FLUSH ||
           (act->ends_ms != 0 && act->ends_ms <= talk->to_ms);
}

/* ---- deadlines of strings: each version has its own ---------------------------------------------------------------*/

static bool may_extend(const act_t *act, const act_t *set)
{
    return act->verb == CAKE__VERB_EXPIRE &&
           (act->type == CAKE__REDIS_NONE ||
            (act->type == CAKE__REDIS_STRING && act->value % CAKE__REDIS_ACTS == set->value));
}

static bool is_extended_after(const view_t *view, const act_t *set, const act_t *since)
{
    FOR_EACH_ACT(act, view)
    {
        if (may_extend(act, set) && act->type == CAKE__REDIS_STRING && knows(view, view->look, act) &&
            (since == set || is_older(since, act)))
            return true;
    }
    return false;
}

/* Whether its deadline may be one of these. */
static bool may_end_within(const view_t *view, const act_t *set, uint64_t from_ms, uint64_t to_ms)
{
    FOR_EACH_ACT(act, view)
    {
        if ((act == set || may_extend(act, set)) && from_ms <= act->ends_ms && act->ends_ms <= to_ms &&
            !is_extended_after(view, set, act))
            return true;
    }
    return false;
}

/* ---- deadlines of collections and counters: a key has one, which takes all that is older --------------------------*/

/* It is not before its own timestamp. */
static uint64_t latest_end_ms(const act_t *act)
{
    return cake__max_u64(act->ends_ms, cake_hlc_unix_ms(act->talk->most) + 1);
}

/* Returns whether the node of a write may have found the key empty. Such a write removes a TTL that is left over. */
static bool may_create_key(const view_t *view, const act_t *write)
{
    FOR_EACH_ACT(earlier, view)
    {
        bool is_there = earlier != write && earlier->verb <= CAKE__VERB_ADD && earlier->type == write->type &&
                        knows(view, write, earlier);
        FOR_EACH_ACT(act, view)
        {
            bool only_adds = act->verb <= CAKE__VERB_ADD && act->type == write->type && !is_set(act);
            bool only_extends =
                act->verb == CAKE__VERB_EXPIRE && (act->ends_ms == 0 || act->ends_ms > write->talk->to_ms);
            is_there &= only_adds || only_extends || (act->verb != CAKE__VERB_EXPIRE && is_older(act, earlier));
        }
        if (is_there)
            return false;
    }
    return true;
}

/* Whether the extension is known to the look, and nothing may have changed the deadline since. An increment of a string
 * gives its counter the deadline of the version that its node has. */
static bool is_last_end(const view_t *view, const act_t *end, cake__redis_type_t type, bool but_increments)
{
    if (end->verb != CAKE__VERB_EXPIRE || end->type != type || !knows(view, view->look, end) ||
        (type == CAKE__REDIS_STRING && end->value < CAKE__REDIS_ACTS))
        return false;
    FOR_EACH_ACT(act, view)
    {
        bool is_harmless = act->type == CAKE__REDIS_STRING ? act->verb == CAKE__VERB_ADD && but_increments
                                                           : act->verb <= CAKE__VERB_ADD;
        if (act != end && !is_older(act, end) && (!is_harmless || act->type != type || may_create_key(view, act)))
            return false;
    }
    return true;
}

static const act_t *last_end(const view_t *view, cake__redis_type_t type, bool but_increments)
{
    const act_t *last = NULL;
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_EXPIRE)
            last = act;
    }
    return last != NULL && is_last_end(view, last, type, but_increments) ? last : NULL;
}

/* A TTL change applies to one version of a string. Suppose that node 1 runs INCR and EXPIRE while node 2 runs SET. The
 * increment survives on top of the new version, and it has the TTL of that version. */
static bool shows_another_version(const view_t *view, const act_t *end)
{
    const int64_t version = view->sight->values[0] % CAKE__REDIS_ACTS;
    return version != 0 && version != end->value % CAKE__REDIS_ACTS;
}

static bool has_ended(const view_t *view, const act_t *written)
{
    const act_t *end = is_set(written) ? NULL : last_end(view, written->type, false);
    return end != NULL && end->ends_ms != 0 && latest_end_ms(end) < view->look->talk->from_ms &&
           cake_hlc_unix_ms(written->talk->most) < end->ends_ms &&
           (written->type != CAKE__REDIS_STRING || (knows(view, end, written) && !shows_another_version(view, end)));
}

/* Returns whether an increment may have raced with a delete. Such an increment survives and keeps the key's TTL. */
static bool may_race_with_increment(const view_t *view, const act_t *deletion, cake__redis_type_t type)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_ADD && act->type == type && !knows(view, deletion, act) &&
            !knows(view, act, deletion))
            return true;
    }
    return false;
}

/* Whether the end of a collection was taken before it came, by a node that had it. */
static bool is_called_off(const view_t *view, const act_t *end)
{
    FOR_EACH_ACT(act, view)
    {
        bool takes_it = act->verb == CAKE__VERB_FLUSH || (act->verb == CAKE__VERB_DEL && knows(view, act, end) &&
                                                          !may_race_with_increment(view, act, end->type));
        if (takes_it && end->type != CAKE__REDIS_STRING && is_older(end, act) && knows(view, view->look, act) &&
            cake_hlc_unix_ms(act->talk->most) < end->ends_ms)
            return true;
    }
    return false;
}

/* A node whose wall clock has not reached the expiry time makes the expiry cover its own writes, and with them all
 * writes that have lower timestamps. */
static bool may_be_covered(const view_t *view, const act_t *written, const act_t *end)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->verb <= CAKE__VERB_ADD && act->type == written->type && act->talk->from_ms <= end->ends_ms &&
            !is_older(act, written))
            return true;
    }
    return false;
}

/* A node keeps what it adds as one sum. So an end takes also what it adds later, until it knows of that. */
static bool may_have_ended(const view_t *view, const act_t *written, const act_t *end)
{
    if (end->ends_ms == 0 || end->ends_ms > view->look->talk->to_ms ||
        (end->type != CAKE__REDIS_NONE && end->type != written->type))
        return false;
    const act_t *last = last_end(view, written->type, true);
    if (last != NULL && last != end && written->type != CAKE__REDIS_STRING &&
        cake_hlc_unix_ms(last->talk->most) < end->ends_ms)
        return false; /* it was put off in time */
    if (may_be_covered(view, written, end))
        return true;
    if (written->verb == CAKE__VERB_ADD)
        return last != end || !knows(view, written, end) || latest_end_ms(end) >= written->talk->from_ms;
    return cake_hlc_unix_ms(written->talk->least) <= latest_end_ms(end);
}

static bool may_be_its_end(const view_t *view)
{
    const cake__sight_t *sight = view->sight;
    const act_t *last = last_end(view, sight->type, false);
    if (last != NULL && (last->ends_ms == 0 || last->ends_ms > view->look->talk->to_ms))
        return last->ends_ms <= sight->ends_ms && sight->ends_ms <= (last->ends_ms == 0 ? 0 : latest_end_ms(last));
    FOR_EACH_ACT(act, view)
    {
        if (act->ends_ms != 0 && act->ends_ms <= sight->ends_ms &&
            (sight->type == CAKE__REDIS_STRING || (sight->ends_ms <= latest_end_ms(act) && !is_called_off(view, act))))
            return true;
    }
    return sight->ends_ms == 0;
}

/* ---- what takes a put or an increment -----------------------------------------------------------------------------*/

/* SET and DEL take the elements that their node has; others may stay. */
static bool takes(const view_t *view, const act_t *act, const act_t *written)
{
    bool is_whole = act->verb == CAKE__VERB_DEL || is_set(act);
    bool is_for_place =
        is_whole ? written->type == CAKE__REDIS_STRING
                 : (act->verb == CAKE__VERB_PUT || act->verb == CAKE__VERB_REMOVE) && is_same_place(act, written);
    if (act->verb == CAKE__VERB_FLUSH || (is_for_place && written->verb == CAKE__VERB_PUT))
        return is_older(written, act);
    return (is_whole || is_for_place) && knows(view, act, written);
}

static const act_t *taker_of(const view_t *view, const act_t *written)
{
    FOR_EACH_ACT(act, view)
    {
        bool is_its_record = written->verb == CAKE__VERB_PUT && is_same_place(act, written);
        if (act != written && (is_its_record ? knows : has_whole)(view, view->look, act) && takes(view, act, written))
            return act;
    }
    return NULL;
}

/* What is added to an element right after its key was deleted may be written as a put of the sum. */
static bool may_be_put(const view_t *view, const act_t *addition)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->talk == addition->talk && act->number < addition->number && (is_set(act) || may_delete(view, act)))
            return addition->type != CAKE__REDIS_STRING;
    }
    return false;
}

/* Of two types that were written concurrently, the type with the later write replaces the other one. */
static bool may_replace_type(const act_t *act, const act_t *written)
{
    return act->verb <= CAKE__VERB_ADD && act->type != written->type && !is_older(act, written);
}

static bool may_take_addition(const view_t *view, const act_t *act, const act_t *addition)
{
    bool is_whole = is_set(act) || may_delete(view, act);
    if (may_replace_type(act, addition))
        return true;
    if (act->verb == CAKE__VERB_FLUSH || (is_whole && addition->type != CAKE__REDIS_STRING))
        return !is_older(act, addition) || !knows(view, addition, act);
    if (!is_whole && ((act->verb != CAKE__VERB_PUT && act->verb != CAKE__VERB_REMOVE) || !is_same_place(act, addition)))
        return false;
    return !is_earlier(act, addition) || (!is_older(act, addition) && may_be_put(view, addition));
}

static bool may_take_put(const view_t *view, const act_t *act, const act_t *put)
{
    if (is_older(act, put))
        return false;
    if (may_replace_type(act, put) || may_delete(view, act) ||
        (act->verb == CAKE__VERB_REMOVE && is_same_place(act, put)))
        return true;
    return is_set(act) && (!is_set(put) || may_end_within(view, act, 1, view->look->talk->to_ms));
}

static bool may_be_gone(const view_t *view, const act_t *written)
{
    if (is_set(written) && may_end_within(view, written, 1, view->look->talk->to_ms))
        return true;
    FOR_EACH_ACT(act, view)
    {
        if (act != written && (written->verb == CAKE__VERB_ADD ? may_take_addition : may_take_put)(view, act, written))
            return true;
    }
    FOR_EACH_ACT(act, view)
    {
        if (!is_set(written) && may_have_ended(view, written, act))
            return true;
    }
    return false;
}

/* ---- what is shown ------------------------------------------------------------------------------------------------*/

static uint32_t times_shown(const cake__sight_t *sight, const act_t *written)
{
    int64_t value = sight->values[written->name];
    uint32_t times = 0;
    if (written->type != sight->type)
        return 0;
    for (uint32_t i = 0; i < sight->item_count; i++)
        times += sight->items[i] == written->value;
    if (value == CAKE__REDIS_ABSENT)
        return times;
    return written->verb == CAKE__VERB_ADD ? (value & written->value) != 0 : value % CAKE__REDIS_ACTS == written->value;
}

/* Of its own place: another put that is shown there answers for itself. */
static bool is_replaced(const cake__sight_t *sight, const act_t *written)
{
    int64_t value = sight->values[written->name];
    return written->verb == CAKE__VERB_PUT && written->type == sight->type && value != CAKE__REDIS_ABSENT &&
           (sight->type == CAKE__REDIS_SET || value % CAKE__REDIS_ACTS != 0);
}

static void check_shown(const view_t *view, act_t *written, char why[160])
{
    const cake__talk_t *talk = view->look->talk;
    const act_t *taker = taker_of(view, written);
    size_t at = talk->node->id - 1u;
    if (times_shown(view->sight, written) > 1)
        snprintf(why, 160, "returned the value of command %u twice", (unsigned)written->number);
    else if (taker != NULL)
        snprintf(why, 160, "returned the value of command %u, which command %u had removed", (unsigned)written->number,
                 (unsigned)taker->number);
    else if (has_ended(view, written))
        snprintf(why, 160, "returned the value of command %u, although its key has expired since",
                 (unsigned)written->number);
    else if (is_set(written) && !may_end_within(view, written, view->sight->ends_ms, view->sight->ends_ms))
        snprintf(why, 160, "returned the value of command %u with the wrong expiry time", (unsigned)written->number);
    if (at < CAKE_COUNT_OF(written->shown) && talk->node->starts == talk->starts &&
        (written->shown[at].since == 0 || written->shown[at].starts != talk->starts)) {
        written->shown[at].since = talk->ended;
        written->shown[at].starts = talk->starts;
    }
}

/* All that is shown is of some act. A member of a set does not tell of which. */
static void check_rest(const view_t *view, const int64_t explained[CAKE__REDIS_NAMES], uint32_t items, char why[160])
{
    const cake__sight_t *sight = view->sight;
    bool has_version = sight->type == CAKE__REDIS_STRING && sight->values[0] % CAKE__REDIS_ACTS != 0;
    for (uint32_t i = 0; i < CAKE__REDIS_NAMES; i++) {
        bool is_explained = explained[i] > 0 && (sight->type == CAKE__REDIS_SET || explained[i] == sight->values[i]);
        if (sight->values[i] != CAKE__REDIS_ABSENT && !is_explained)
            snprintf(why, 160, "returned at position %u a value that was never written or was removed", (unsigned)i);
    }
    if (items < sight->item_count)
        snprintf(why, 160, "returned items that were never written");
    if (sight->ends_ms != 0 && sight->ends_ms < view->look->talk->from_ms)
        snprintf(why, 160, "returned a key that expired %llu ms ago",
                 (unsigned long long)(view->look->talk->from_ms - sight->ends_ms));
    if (sight->type != CAKE__REDIS_NONE && !has_version && !may_be_its_end(view))
        snprintf(why, 160, "returned a key with the wrong expiry time");
}

void cake__model_check(const cake__history_t *history, const act_t *look, const cake__sight_t *sight, char why[160])
{
    const view_t view = {history, look, sight, cake__may_lose_writes(look->talk->node->trial)};
    int64_t explained[CAKE__REDIS_NAMES] = {0};
    uint32_t items = 0;
    why[0] = '\0';
    FOR_EACH_ACT(act, &view)
    {
        if (act->verb > CAKE__VERB_ADD || act->type > sight->type) /* hidden */
            continue;
        uint32_t times = times_shown(sight, act);
        explained[act->name] += times * act->value;
        items += times;
        if (times > 0)
            check_shown(&view, act, why);
        else if (is_replaced(sight, act) && act->type == CAKE__REDIS_SET)
            explained[act->name] = explained[act->name] > 0 || (!taker_of(&view, act) && !has_ended(&view, act));
        else if (!is_replaced(sight, act) && knows(&view, look, act) && !may_be_gone(&view, act))
            snprintf(why, 160, "lacks the write of command %u", (unsigned)act->number);
    }
    if (why[0] == '\0')
        check_rest(&view, explained, items, why);
}

/* A SET of its own node replaces the key at once; one of another node may arrive in parts. */
const act_t *cake__model_stayed(const cake__history_t *history, const act_t *first, const act_t *last)
{
    const view_t view = {history, last, NULL, cake__may_lose_writes(last->talk->node->trial)};
    FOR_EACH_ACT(written, &view)
    {
        bool stays = written->verb <= CAKE__VERB_ADD && knows(&view, first, written);
        FOR_EACH_ACT(act, &view)
        {
            bool is_own_set = is_set(act) && act->talk->node == last->talk->node && act->fate == CAKE__IS_DONE;
            bool may_take = written->verb == CAKE__VERB_ADD ? may_take_addition(&view, act, written)
                                                            : act != written && may_take_put(&view, act, written);
            stays &= (!may_take || is_own_set) && (act->ends_ms == 0 || act->ends_ms > last->talk->to_ms);
        }
        if (stays)
            return written;
    }
    return NULL;
}
