/* The merge rules (model.h). A name with "may" asks whether some possibility gives a result. All other predicates hold
 * for every possibility. */
#include "sim/model.h"

#include <stdio.h>

typedef cake__act_t act_t;

/* A view is the history as one act can have seen it. */
typedef struct {
    const cake__history_t *history;
    const act_t *read;
    const cake__sight_t *sight;
    const cake__span_t *now; /* This is the span of the read that is being checked. */
    const act_t *ignored;    /* The view leaves out this act, if it is not NULL. */
} view_t;

/* Visits the acts that may have run before the read, from the newest to the oldest. */
#define FOR_EACH_ACT(act, view)                                                                                        \
    for (act_t *const *act##_at = (view)->history->acts + (view)->history->count, *act;                                \
         act##_at > (view)->history->acts && (act = *--act##_at) != NULL;)                                             \
        if (may_precede_read(view, act))

/* ---- order and knowledge ------------------------------------------------------------------------------------------*/

/* Compares timestamps. */
static bool is_older(const act_t *one, const act_t *other)
{
    return one->span == other->span ? one->number < other->number : one->span->most < other->span->least;
}

/* Compares real time. */
static bool is_earlier(const act_t *one, const act_t *other)
{
    return one->span == other->span ? one->number < other->number
                                    : one->span->ended != 0 && one->span->ended < other->span->asked;
}

static bool may_precede_read(const view_t *view, const act_t *act)
{
    return act->fate != CAKE__IS_REFUSED && act != view->read && act != view->ignored && !is_earlier(view->read, act);
}

static bool is_on_same_node(const act_t *one, const act_t *other)
{
    return !one->span->is_forwarded && one->span->node_id == other->span->node_id;
}

/* Returns whether `by` had all records of the act, or records that have replaced them. */
static bool has_records(const view_t *view, const act_t *by, const act_t *act)
{
    const bool is_covered = by->span->reads_quorum ? act->has_quorum : is_on_same_node(by, act);
    return !view->now->may_lose_writes && act->fate == CAKE__IS_DONE &&
           (by->span->is_final || (is_covered && is_earlier(act, by)));
}

/* A node also knows an act that it has shown, although a node that is catching up may lack the act's other records. */
static bool knows(const view_t *view, const act_t *by, const act_t *act)
{
    const cake__span_t *span = by->span;
    const size_t at = span->node_id - 1u;
    if (has_records(view, by, act))
        return true;
    return !view->now->may_lose_writes && !span->reads_quorum && span->ended != 0 && !span->has_restarted &&
           at < CAKE_COUNT_OF(act->shown) && act->shown[at].since != 0 && act->shown[at].since < span->asked &&
           act->shown[at].starts == span->starts;
}

static void note_shown(const view_t *view, act_t *act)
{
    const cake__span_t *span = view->read->span;
    const size_t at = span->node_id - 1u;
    if (at >= CAKE_COUNT_OF(act->shown) || span->reads_quorum || span->is_forwarded || span->has_restarted ||
        (act->span->node_id == span->node_id && act->span->ended == 0) ||
        (act->shown[at].since != 0 && act->shown[at].starts == span->starts))
        return;
    act->shown[at].since = span->ended;
    act->shown[at].starts = span->starts;
}

static bool follows_drop(const view_t *view, const act_t *act, const act_t *drop)
{
    return drop->span->most < act->span->dropped_below || (is_older(drop, act) && knows(view, act, drop));
}

/* ---- kinds of acts ------------------------------------------------------------------------------------------------*/

static bool is_write(const act_t *act)
{
    return act->verb == CAKE__VERB_PUT || act->verb == CAKE__VERB_ADD;
}

static bool is_document(const act_t *act)
{
    return act->verb == CAKE__VERB_PUT && act->type == CAKE__MODEL_STRING;
}

static bool is_collection(cake__model_type_t type)
{
    return type != CAKE__MODEL_STRING && type != CAKE__MODEL_COUNTER;
}

static bool is_same_place(const act_t *one, const act_t *other)
{
    return one->type == other->type && one->name == other->name && one->type != CAKE__MODEL_LIST;
}

static bool overwrites_place(const act_t *act, const act_t *write)
{
    return (act->verb == CAKE__VERB_PUT || act->verb == CAKE__VERB_REMOVE) && is_same_place(act, write);
}

/* A Redis command deletes its key if it sets an expiry time that has already passed. */
static bool may_delete_key(const view_t *view, const act_t *act)
{
    const cake__span_t *span = act->span->ended != 0 ? act->span : view->now;
    return act->verb == CAKE__VERB_DEL || act->verb == CAKE__VERB_CLEAR || act->verb == CAKE__VERB_FLUSH ||
           (act->ends_ms != 0 && act->ends_ms <= span->to_ms);
}

static bool may_be_shown_as(const view_t *view, const act_t *put, const cake__shown_t *shown)
{
    return (shown->put == CAKE__ANY_PUT || shown->put == put->value) &&
           (shown->hlc == 0 ||
            (put->span->least <= shown->hlc && (shown->hlc <= put->span->most || view->now->may_lose_writes)));
}

/* A member of a set has no value, so only its timestamp can identify the put. */
static bool is_shown_as(const view_t *view, const act_t *put, const cake__shown_t *shown)
{
    return may_be_shown_as(view, put, shown) &&
           (shown->put != CAKE__ANY_PUT || (shown->hlc != 0 && put->span->least == put->span->most));
}

static bool is_increment_shown(const view_t *view, const act_t *act)
{
    return act->verb == CAKE__VERB_ADD && act->type == view->sight->type &&
           (view->sight->places[act->name].increments & act->value) != 0;
}

/* ---- expiry times -------------------------------------------------------------------------------------------------*/

static uint64_t expiry_ms(const act_t *act, cake_hlc_t timestamp)
{
    if (act->ttl_ms != 0)
        return cake_hlc_unix_ms(timestamp) + act->ttl_ms;
    return act->ends_ms != 0 ? act->ends_ms : CAKE__NEVER_MS;
}

static uint64_t earliest_ms(const act_t *act)
{
    return expiry_ms(act, act->span->least);
}

/* The TTL of a collection or counter counts from the clock of the call. If that clock jumps back before the write gets
 * its timestamp, the expiry time is later than the timestamp suggests. After a jump, `from_ms` of the span is 0. */
static uint64_t latest_ms(const act_t *act)
{
    if (act->verb == CAKE__VERB_EXPIRE && act->ttl_ms != 0 && act->span->from_ms == 0) {
        const uint64_t called_ms = cake__min_u64(act->span->to_ms, cake_hlc_unix_ms(UINT64_MAX));
        return cake__max_u64(called_ms + act->ttl_ms, expiry_ms(act, act->span->most));
    }
    return expiry_ms(act, act->span->most);
}

/* A collection or counter does not expire before the timestamp of its TTL change. */
static uint64_t latest_key_ms(const act_t *act)
{
    return cake__max_u64(latest_ms(act), cake_hlc_unix_ms(act->span->most) + 1);
}

/* ---- the TTL of one version of a document or element --------------------------------------------------------------*/

/* A TTL change applies only to the version that its node has. Suppose that node 1 runs EXPIRE while node 2 runs SET.
 * The new value has the TTL that SET gave it, and so do all increments on top of that value. */
static bool may_extend(const view_t *view, const act_t *change, const act_t *put)
{
    const bool is_for_place = change->verb == CAKE__VERB_EXPIRE
                                  ? is_document(put) && (!change->has_target || change->type == CAKE__MODEL_STRING)
                                  : change->verb == CAKE__VERB_EXTEND && is_same_place(change, put);
    return is_for_place && (!change->has_target || may_be_shown_as(view, put, &change->target));
}

static bool is_extended_after(const view_t *view, const act_t *put, const act_t *since)
{
    FOR_EACH_ACT(change, view)
    {
        if (may_extend(view, change, put) && change->has_target && is_shown_as(view, put, &change->target) &&
            has_records(view, view->read, change) && (since == put || is_older(since, change)))
            return true;
    }
    return false;
}

/* The last TTL change of a version wins. */
static bool may_version_expire_within(const view_t *view, const act_t *put, uint64_t from_ms, uint64_t to_ms)
{
    FOR_EACH_ACT(act, view)
    {
        if ((act == put || may_extend(view, act, put)) && from_ms <= latest_ms(act) && earliest_ms(act) <= to_ms &&
            !is_extended_after(view, put, act))
            return true;
    }
    return false;
}

static bool may_version_have_expired(const view_t *view, const act_t *put)
{
    return may_version_expire_within(view, put, 0, view->read->span->to_ms);
}

/* ---- the expiry of a whole key ------------------------------------------------------------------------------------*/

/* Returns whether the act may have given the key of the write a TTL. The increments of a Redis string get the TTL of
 * its document. */
static bool may_set_key_ttl(const act_t *act, const act_t *write)
{
    return (act->verb == CAKE__VERB_EXPIRE || is_document(act)) &&
           (act->type == write->type || act->type == CAKE__MODEL_NONE);
}

/* Clearing a collection writes the TTL that its node has again, which can undo a concurrent change of that TTL. */
static bool may_be_undone_by_clear(const view_t *view, const act_t *change)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_CLEAR && act != change && !is_older(act, change) && !knows(view, act, change))
            return true;
    }
    return false;
}

/* Returns the last TTL change of the whole key that the read knows, or NULL. EXPIRE gives the increments of a Redis
 * string a TTL only if it has found some. */
static const act_t *known_ttl_change(const view_t *view, cake__model_type_t type)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_EXPIRE && act->type == type && knows(view, view->read, act) &&
            (act->ends_ms == 0 || cake_hlc_unix_ms(act->span->most) < act->ends_ms) &&
            (type != CAKE__MODEL_STRING || act->target.increments != 0))
            return may_be_undone_by_clear(view, act) ? NULL : act;
    }
    return NULL;
}

static bool is_last_ttl_change(const view_t *view, const act_t *change)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_EXPIRE && act != change && !is_older(act, change))
            return false;
    }
    return true;
}

/* An expiry of a collection does not happen if the last TTL change came before the expiry time. */
static bool is_extended_in_time(const view_t *view, const act_t *change, cake__model_type_t type)
{
    const act_t *last = is_collection(type) ? known_ttl_change(view, type) : NULL;
    return last != NULL && last != change && cake_hlc_unix_ms(last->span->most) < earliest_ms(change) &&
           is_last_ttl_change(view, last);
}

/* An expiry deletes all increments that the TTL change had seen, so a final read that shows one of them is not affected
 * by it. Before that, a node may have received only some of the TTL change, the collection tombstone, its reset and the
 * shares that began after the expiry. */
static bool is_expiry_disproved(const view_t *view, const act_t *change)
{
    if (change->type != CAKE__MODEL_COUNTER || view->sight == NULL || !view->read->span->is_final)
        return false;
    FOR_EACH_ACT(act, view)
    {
        if (is_increment_shown(view, act) && knows(view, change, act))
            return true;
    }
    return false;
}

/* A node whose wall clock has not reached the expiry time makes the expiry cover its own writes, and with them all
 * writes that have lower timestamps. Only a counter in format 2 always keeps the later increments of an old share. */
static bool may_expiry_cover(const view_t *view, const act_t *change, const act_t *write)
{
    const bool is_whole_share =
        write->verb == CAKE__VERB_ADD && (write->type != CAKE__MODEL_COUNTER || !view->now->has_only_format_2);
    const uint64_t written_ms = cake_hlc_unix_ms(is_whole_share ? write->since : write->span->least);
    if (written_ms <= latest_key_ms(change))
        return true;
    FOR_EACH_ACT(act, view)
    {
        if (is_write(act) && act->type == write->type && act->span->from_ms <= latest_ms(change) &&
            written_ms <= cake_hlc_unix_ms(act->span->most))
            return true;
    }
    return false;
}

static bool may_expire_write(const view_t *view, const act_t *change, const act_t *write)
{
    return !is_document(write) && may_set_key_ttl(change, write) && earliest_ms(change) <= view->read->span->to_ms &&
           may_expiry_cover(view, change, write) && !is_extended_in_time(view, change, write->type) &&
           !is_expiry_disproved(view, change);
}

/* ---- writes that a read may lack ----------------------------------------------------------------------------------*/

/* Rule 3: of two types that were written concurrently, the type with the later write replaces the other one. */
static bool may_replace_type(const act_t *act, const act_t *write)
{
    return is_write(act) && act->type != write->type && !is_older(act, write);
}

/* An increment of an element directly after the delete of its key may be written as a put of the sum. */
static bool may_be_written_as_put(const view_t *view, const act_t *increment)
{
    FOR_EACH_ACT(act, view)
    {
        if (act->span == increment->span && act->number < increment->number &&
            (is_document(act) || may_delete_key(view, act)))
            return is_collection(increment->type);
    }
    return false;
}

/* Rule 2: an overwrite removes only the increments that it has seen. A bulk delete can also remove concurrent ones. */
static bool may_remove_increment(const view_t *view, const act_t *act, const act_t *increment)
{
    const bool is_for_key = is_document(act) || may_delete_key(view, act);
    if (act->verb == CAKE__VERB_FLUSH || (is_for_key && is_collection(increment->type)))
        return !follows_drop(view, increment, act);
    if (!is_for_key && !overwrites_place(act, increment))
        return false;
    return !is_earlier(act, increment) || (!is_older(act, increment) && may_be_written_as_put(view, increment));
}

/* The later change of a place wins. A put that replaces this one leaves the place without a value only by expiring.
 * Setting a counter changes a share, so the new value can be lost with a keyspace drop that its node has not seen. */
static bool may_remove_put(const view_t *view, const act_t *act, const act_t *put)
{
    if (act->verb == CAKE__VERB_FLUSH && put->type == CAKE__MODEL_COUNTER)
        return !follows_drop(view, put, act);
    if (is_older(act, put))
        return false;
    if (may_delete_key(view, act) || (is_document(act) && !is_document(put)))
        return true;
    return overwrites_place(act, put) && (act->verb == CAKE__VERB_REMOVE || may_version_have_expired(view, act));
}

static bool may_remove(const view_t *view, const act_t *act, const act_t *write)
{
    return act != write && (may_replace_type(act, write) ||
                            (write->verb == CAKE__VERB_ADD ? may_remove_increment : may_remove_put)(view, act, write));
}

/* Setting a counter deletes the old shares and writes a new one. A sync session can deliver a part of that batch, so
 * another node may briefly have neither the old value nor the new one. */
static bool may_be_half_replaced(const view_t *view, const act_t *act, const act_t *put)
{
    return put->type == CAKE__MODEL_COUNTER && put->verb == CAKE__VERB_PUT && act != put &&
           overwrites_place(act, put) && !is_older(act, put) && !view->read->span->is_final &&
           !is_on_same_node(act, view->read);
}

/* A read may lack a put if it may find no put at all in that place. */
static bool may_lack(const view_t *view, const act_t *write)
{
    FOR_EACH_ACT(act, view)
    {
        if (may_remove(view, act, write) || may_expire_write(view, act, write) ||
            may_be_half_replaced(view, act, write))
            return true;
    }
    return write->verb == CAKE__VERB_PUT && may_version_have_expired(view, write);
}

/* ---- the TTLs that a key may have ---------------------------------------------------------------------------------*/

static bool may_replace_key(const view_t *view, const act_t *act, cake__model_type_t type)
{
    return (is_write(act) && act->type != type) || may_delete_key(view, act);
}

/* Returns whether the TTL change has seen a write that came after the act and has survived it. */
static bool is_for_later_key(const view_t *view, const act_t *change, const act_t *act)
{
    FOR_EACH_ACT(write, view)
    {
        if (is_write(write) && write->type == change->type && is_older(act, write) && knows(view, change, write) &&
            !may_remove(view, act, write) && !may_expire_write(view, act, write))
            return true;
    }
    return false;
}

/* Returns whether the act may have removed content that the TTL change has found, or that was written later. */
static bool may_empty_key(const view_t *view, const act_t *act, const act_t *change)
{
    if (act->ttl_ms != 0 && act->verb != CAKE__VERB_EXPIRE)
        return earliest_ms(act) <= latest_key_ms(change) &&
               latest_ms(act) >= cake__min_u64(change->span->from_ms, cake_hlc_unix_ms(change->span->least));
    const bool may_have_expired = act->verb == CAKE__VERB_EXPIRE && earliest_ms(act) != CAKE__NEVER_MS &&
                                  earliest_ms(act) <= cake_hlc_unix_ms(change->span->most);
    if (act == change ||
        (act->verb != CAKE__VERB_REMOVE && !may_have_expired && !may_replace_key(view, act, change->type)))
        return false;
    if (!is_older(act, change))
        return true;
    return (may_have_expired || !has_records(view, change, act)) && !is_for_later_key(view, change, act);
}

/* The expiry of `change` does not count, because a write to a key that has expired leaves the old TTL in force. */
static bool has_found_content(const view_t *view, const act_t *write, const act_t *change)
{
    const view_t before = {view->history, write, NULL, view->now, change};
    if (write->span->ended == 0)
        return false;
    FOR_EACH_ACT(earlier, &before)
    {
        if (is_write(earlier) && earlier->type == write->type && knows(&before, write, earlier) &&
            !may_lack(&before, earlier))
            return true;
    }
    return false;
}

/* A write that finds no key creates a new one, which has no TTL. For example, node 1 sets the TTL of a hash, deletes
 * the only field, and then puts another field. Nothing is lost if the hash had two fields. In format 1, a node that
 * receives the TTL before the fields cannot tell these cases apart. */
static bool may_be_created_again(const view_t *view, const act_t *change)
{
    bool may_be_empty = !change->span->has_format_2, may_be_replaced = false;
    FOR_EACH_ACT(act, view)
    {
        const bool may_empty = may_empty_key(view, act, change);
        may_be_empty |= may_empty;
        may_be_replaced |= may_empty && is_older(act, change) && may_replace_key(view, act, change->type);
    }
    FOR_EACH_ACT(write, view)
    {
        if (may_be_empty && is_write(write) && !is_older(write, change) &&
            write->span->from_ms <= latest_key_ms(change) && (!write->has_kept_ttl || may_be_replaced) &&
            !has_found_content(view, write, change))
            return true;
    }
    return false;
}

/* Returns whether the act, which may be later than the TTL change, may leave a key that exists without a TTL. In
 * format 2, a delete leaves the TTL for concurrent writes (rule 4). A delete of a whole collection can do so only for a
 * TTL that its node has received. */
static bool may_remove_ttl(const view_t *view, const act_t *act, const act_t *change)
{
    switch (act->verb) {
    case CAKE__VERB_PUT:
    case CAKE__VERB_ADD:
        return act->type != change->type || (act->verb == CAKE__VERB_PUT && act->type == CAKE__MODEL_COUNTER);
    case CAKE__VERB_REMOVE:
        return !act->span->has_format_2;
    case CAKE__VERB_DEL:
    case CAKE__VERB_CLEAR:
        return !act->span->has_format_2 || (is_collection(change->type) && !knows(view, act, change));
    case CAKE__VERB_EXPIRE:
        return earliest_ms(act) == CAKE__NEVER_MS;
    default:
        return act->verb == CAKE__VERB_FLUSH;
    }
}

static bool may_lose_ttl(const view_t *view, const act_t *change)
{
    FOR_EACH_ACT(act, view)
    {
        if (act != change && !is_older(act, change) && may_remove_ttl(view, act, change))
            return true;
    }
    return may_be_created_again(view, change);
}

/* Returns the TTL change that has replaced all older ones, or NULL. Any later write to a Redis string can copy the TTL
 * of a document to the increments. */
static const act_t *ttl_change_in_force(const view_t *view, cake__model_type_t type)
{
    const act_t *change = known_ttl_change(view, type);
    if (change == NULL || type != CAKE__MODEL_STRING)
        return change;
    FOR_EACH_ACT(act, view)
    {
        if (act != change && !is_older(act, change))
            return NULL;
    }
    return change;
}

static bool may_race_with_write(const view_t *view, const act_t *deletion, cake__model_type_t type)
{
    FOR_EACH_ACT(act, view)
    {
        if (is_write(act) && act->type == type && !knows(view, deletion, act) && !knows(view, act, deletion))
            return true;
    }
    return false;
}

/* A new key does not inherit the TTL of a deleted one. Only a write that races with the delete can keep that TTL. */
static bool is_ttl_removed(const view_t *view, const act_t *change, cake__model_type_t type)
{
    FOR_EACH_ACT(act, view)
    {
        if (!is_older(change, act) || !has_records(view, view->read, act))
            continue;
        const bool deletes = act->verb == CAKE__VERB_DEL || act->verb == CAKE__VERB_CLEAR;
        const bool removes_ttl = act->verb == CAKE__VERB_FLUSH ||
                                 (act->has_found_no_key && act->type == type && has_records(view, act, change)) ||
                                 (deletes && knows(view, act, change) && !may_race_with_write(view, act, type));
        if (removes_ttl && !may_be_undone_by_clear(view, act))
            return true;
    }
    return false;
}

/* The increments of a Redis string can have any TTL that a document had, unless a TTL change has seen that document.
 * The copy may expire later. */
static bool may_give_key_ttl(const view_t *view, const act_t *act, const act_t *in_force, uint64_t ends_ms)
{
    const cake__model_type_t type = view->sight->type;
    if ((act->verb != CAKE__VERB_EXPIRE && !is_document(act)) || ends_ms < earliest_ms(act))
        return false;
    if (type == CAKE__MODEL_STRING && (in_force == NULL || (is_document(act) && !has_records(view, in_force, act))))
        return true;
    return ends_ms <= latest_key_ms(act) && (in_force == NULL || act == in_force || !is_older(act, in_force)) &&
           (type == CAKE__MODEL_STRING || !is_ttl_removed(view, act, type));
}

/* A key that was written after an expiry has no TTL. */
static bool may_have_no_ttl(const view_t *view, const act_t *in_force)
{
    if (in_force == NULL || earliest_ms(in_force) == CAKE__NEVER_MS)
        return true;
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_EXPIRE && (act == in_force || !is_older(act, in_force)) &&
            earliest_ms(act) <= view->read->span->to_ms)
            return true;
    }
    return may_lose_ttl(view, in_force);
}

/* ---- writes that a read may show ----------------------------------------------------------------------------------*/

/* SET and DEL remove the elements that their node has, and other elements may stay. */
static bool removes(const view_t *view, const act_t *act, const act_t *write)
{
    const bool is_for_key = act->verb == CAKE__VERB_DEL || is_document(act);
    const bool is_for_place = is_for_key ? !is_collection(write->type) : overwrites_place(act, write);
    if (act->verb == CAKE__VERB_FLUSH || act->verb == CAKE__VERB_CLEAR ||
        (is_for_place && write->verb == CAKE__VERB_PUT))
        return is_older(write, act);
    return (is_for_key || is_for_place) && knows(view, act, write);
}

static const act_t *known_removal(const view_t *view, const act_t *write)
{
    FOR_EACH_ACT(act, view)
    {
        const bool is_same_record = write->verb == CAKE__VERB_PUT && is_same_place(act, write);
        if (act->number != write->number && (is_same_record ? knows : has_records)(view, view->read, act) &&
            removes(view, act, write))
            return act;
    }
    return NULL;
}

/* A write to a counter that the TTL change has not seen survives if its node adds to the same share after the expiry
 * time. In a Redis string, such an increment may also belong to another version of the document. */
static bool may_outlive_expiry(const view_t *view, const act_t *write, const act_t *change)
{
    if (is_collection(write->type) || knows(view, change, write))
        return false;
    FOR_EACH_ACT(act, view)
    {
        if (act->verb == CAKE__VERB_ADD && (act->span->is_forwarded || is_on_same_node(act, write)) &&
            cake_hlc_unix_ms(act->span->most) >= earliest_ms(change))
            return true;
    }
    return write->type == CAKE__MODEL_STRING;
}

/* Returns the TTL change by which the write has expired, or NULL. A string with a document has that document's TTL. */
static const act_t *known_expiry(const view_t *view, const act_t *write)
{
    if (write->type == CAKE__MODEL_STRING && view->sight->places[0].put != 0)
        return NULL;
    const act_t *change = ttl_change_in_force(view, write->type);
    if (change == NULL || latest_key_ms(change) >= view->read->span->from_ms ||
        cake_hlc_unix_ms(write->span->most) >= earliest_ms(change) || !is_last_ttl_change(view, change) ||
        may_outlive_expiry(view, write, change))
        return NULL;
    return may_lose_ttl(view, change) ? NULL : change;
}

static bool may_show(const view_t *view, const act_t *write, char why[CAKE__WHY_BYTES])
{
    const act_t *removal = known_removal(view, write);
    const act_t *cause = removal != NULL ? removal : known_expiry(view, write);
    if (cause != NULL)
        snprintf(why, CAKE__WHY_BYTES, "returned write %u, which %soperation %u had removed", (unsigned)write->number,
                 removal != NULL ? "" : "the TTL from ", (unsigned)cause->number);
    return cause == NULL;
}

/* ---- comparing a sight with the allowed results -------------------------------------------------------------------*/

static void check_lacking(const view_t *view, const act_t *write, char why[CAKE__WHY_BYTES])
{
    if (why[0] == '\0' && knows(view, view->read, write) && !may_lack(view, write))
        snprintf(why, CAKE__WHY_BYTES, "lacks write %u", (unsigned)write->number);
}

static bool may_show_put(const view_t *view, const act_t *put, const cake__shown_t *shown, char why[CAKE__WHY_BYTES])
{
    cake__span_t span = *put->span;
    act_t exact = *put;
    span.least = span.most = shown->hlc;
    exact.span = shown->hlc != 0 ? &span : put->span;
    if (!may_show(view, &exact, why))
        return false;
    if (may_version_expire_within(view, put, shown->ends_ms, shown->ends_ms))
        return true;
    snprintf(why, CAKE__WHY_BYTES, "returned write %u with the wrong expiry time", (unsigned)put->number);
    return false;
}

/* The value of a counter is part of a share, which a node may delete before it has the share that replaces it. */
static void check_put(const view_t *view, uint32_t name, char why[CAKE__WHY_BYTES])
{
    const cake__shown_t *shown = &view->sight->places[name];
    char reason[CAKE__WHY_BYTES] = "returned a value that was never written";
    FOR_EACH_ACT(put, view)
    {
        if (put->verb != CAKE__VERB_PUT || put->type != view->sight->type || put->name != name ||
            !may_be_shown_as(view, put, shown) || !may_show_put(view, put, shown, reason))
            continue;
        if (put->type != CAKE__MODEL_COUNTER && is_shown_as(view, put, shown))
            note_shown(view, put);
        return;
    }
    memcpy(why, reason, sizeof reason);
}

static uint32_t times_shown(const view_t *view, const act_t *write)
{
    uint32_t times = is_increment_shown(view, write);
    for (uint32_t i = 0; write->type == CAKE__MODEL_LIST && i < view->sight->item_count; i++)
        times += view->sight->items[i] == write->value;
    return times;
}

/* Checks the increments, the items of a list, and the puts of all places that show none. */
static void check_writes(const view_t *view, char why[CAKE__WHY_BYTES])
{
    const cake__sight_t *sight = view->sight;
    int64_t increments[CAKE__MODEL_NAMES] = {0};
    uint32_t items = 0;
    FOR_EACH_ACT(write, view)
    {
        const bool is_replaced =
            write->verb == CAKE__VERB_PUT && write->type == sight->type && sight->places[write->name].put != 0;
        if (!is_write(write) || write->type > sight->type || (sight->names >> write->name & 1) == 0 || is_replaced)
            continue;
        const uint32_t times = times_shown(view, write);
        if (times == 0)
            check_lacking(view, write, why);
        else if (times > 1)
            snprintf(why, CAKE__WHY_BYTES, "returned write %u twice", (unsigned)write->number);
        else if (may_show(view, write, why))
            note_shown(view, write);
        increments[write->name] |= times > 0 && write->verb == CAKE__VERB_ADD ? write->value : 0;
        items += write->type == CAKE__MODEL_LIST ? times : 0;
    }
    for (uint32_t name = 0; name < CAKE__MODEL_NAMES; name++) {
        if (increments[name] != sight->places[name].increments)
            snprintf(why, CAKE__WHY_BYTES, "returned the increments %llx, which nobody has added",
                     (unsigned long long)(sight->places[name].increments & ~increments[name]));
    }
    if (items < sight->item_count)
        snprintf(why, CAKE__WHY_BYTES, "returned items that were never written");
}

/* A node knows a TTL change if it shows an expiry time that no other change can have given. */
static void check_key_ttl(const view_t *view, char why[CAKE__WHY_BYTES])
{
    const uint64_t ends_ms = view->sight->ends_ms;
    const act_t *in_force = ttl_change_in_force(view, view->sight->type);
    act_t *source = NULL;
    uint32_t sources = 0;
    if (ends_ms == CAKE__NEVER_MS) {
        if (!may_have_no_ttl(view, in_force))
            snprintf(why, CAKE__WHY_BYTES, "lacks the TTL from operation %u", (unsigned)in_force->number);
        return;
    }
    FOR_EACH_ACT(act, view)
    {
        if (!may_give_key_ttl(view, act, in_force, ends_ms))
            continue;
        source = act;
        sources++;
    }
    if (sources == 0)
        snprintf(why, CAKE__WHY_BYTES, "returned a key with the wrong expiry time %llu", (unsigned long long)ends_ms);
    else if (sources == 1 && source->type == view->sight->type && source->type != CAKE__MODEL_STRING)
        note_shown(view, source);
}

static void check_not_expired(const view_t *view, uint64_t ends_ms, char why[CAKE__WHY_BYTES])
{
    if (ends_ms < view->read->span->from_ms)
        snprintf(why, CAKE__WHY_BYTES, "returned a value that expired %llu ms ago",
                 (unsigned long long)(view->read->span->from_ms - ends_ms));
}

void cake__model_check(const cake__history_t *history, const act_t *read, const cake__sight_t *sight,
                       char why[CAKE__WHY_BYTES])
{
    const view_t view = {history, read, sight, read->span, NULL};
    why[0] = '\0';
    check_writes(&view, why);
    for (uint32_t name = 0; name < CAKE__MODEL_NAMES && why[0] == '\0'; name++) {
        const cake__shown_t *shown = &sight->places[name];
        if (shown->put != 0) {
            check_put(&view, name, why);
            check_not_expired(&view, shown->ends_ms, why);
        } else if (shown->exists && shown->increments == 0) {
            snprintf(why, CAKE__WHY_BYTES, "returned a value that was never written");
        }
    }
    if (why[0] != '\0' || sight->ends_ms == 0 || (sight->type == CAKE__MODEL_STRING && sight->places[0].put != 0))
        return;
    check_key_ttl(&view, why);
    check_not_expired(&view, sight->ends_ms, why);
}

/* A SET on the scanning node replaces the key atomically, but a SET from another node may arrive in parts. */
const act_t *cake__model_stayed(const cake__history_t *history, const act_t *first, const act_t *last)
{
    const view_t view = {history, last, NULL, last->span, NULL};
    FOR_EACH_ACT(write, &view)
    {
        bool stays = is_write(write) && knows(&view, first, write);
        FOR_EACH_ACT(act, &view)
        {
            const bool is_own_set = is_document(act) && is_on_same_node(act, last) && act->fate == CAKE__IS_DONE;
            stays = stays && (is_own_set || !may_remove(&view, act, write)) && earliest_ms(act) > last->span->to_ms;
        }
        if (stays)
            return write;
    }
    return NULL;
}
