/* Fields, members and items: their records (types/element.h), and the outlines that are made of them. */
#include "resp/keys/parts.h"
#include "storage/storage.h"
#include "store/documents/expiry.h"
#include "types/element.h"

#define GONE_MAX 64u /* records in a row that stand for nothing: then an outline is quicker to ask */

static cake_slice_t rest_of(const cake__parts_t *parts, cake_slice_t record)
{
    return cake__slice((const uint8_t *)record.data + parts->prefix.len, record.len - parts->prefix.len);
}

static void record_of_rest(const cake__parts_t *parts, cake_slice_t rest, cake__record_key_t *out)
{
    memcpy(out->data, parts->prefix.data, parts->prefix.len);
    memcpy(out->data + parts->prefix.len, rest.data, rest.len);
    out->len = parts->prefix.len + rest.len;
}

/* False: it can have none. */
static bool record_of_name(const cake__parts_t *parts, cake_slice_t name, cake__record_key_t *out)
{
    memcpy(out->data, parts->prefix.data, parts->prefix.len);
    out->len = parts->prefix.len;
    int err = cake__element_record(out, name);
    cake__plan_fail(parts->plan, err == CAKE_EINVAL ? 0 : err);
    return err == 0;
}

static bool has_sums(const cake__parts_t *parts)
{
    return parts->known != NULL && (parts->known->has & CAKE__HAS_SUMS) != 0;
}

/* False: it can have no shares. Else to be freed. */
static bool read_counter(const cake__parts_t *parts, const cake__record_key_t *record, cake__counter_t *out)
{
    out->prefix = *record;
    if (!cake__element_shares(&out->prefix, parts->prefix.len))
        return false;
    cake__counter_read(parts, out);
    return true;
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

/* Without its shares. False: it is gone, or not what it should be. */
static bool element_in(const cake__parts_t *parts, const cake__found_t *found, cake__element_t *out)
{
    out->name = rest_of(parts, found->key);
    out->value = found->value;
    out->expires_ms = found->expires_ms;
    if (found->hlc < parts->below)
        return false;
    if (cake__element_is_long(out->name) && !cake__element_split(found->value, &out->value, &out->name))
        return false;
    return parts->kind != CAKE__KEY_SORTED || out->value.len == sizeof(uint64_t);
}

static uint64_t sortable_of(const cake__element_t *member)
{
    return cake__load_be(member->value.data, sizeof(uint64_t));
}

/* is_there: it has a record. Returns whether it is there with its shares. */
static bool add_counter(const cake__parts_t *parts, const cake__counter_t *counter, bool is_there, cake__element_t *to)
{
    const cake_slice_t base = to->value;
    if (!counter->has_value)
        return is_there;
    to->expires_ms = is_there ? to->expires_ms : 0;
    if (parts->kind == CAKE__KEY_SORTED)
        to->value = cake__score_plus(is_there ? &base : NULL, counter->value, to->number);
    else
        (void)cake__number_plus(is_there ? &base : NULL, counter->value, to->number, &to->value);
    return true;
}

static bool add_shares(const cake__parts_t *parts, const cake__record_key_t *record, bool is_there, cake__element_t *to)
{
    cake__counter_t counter;
    if (!has_sums(parts) || !read_counter(parts, record, &counter))
        return is_there;
    is_there = add_counter(parts, &counter, is_there, to);
    cake__counter_free(&counter);
    return is_there;
}

static bool read_record(const cake__parts_t *parts, const cake__record_key_t *record, cake__element_t *out)
{
    cake__found_t found;
    return cake__plan_get(parts->plan, cake__record_bytes(record), &found) && element_in(parts, &found, out);
}

bool cake__element_get(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake__element_t *out)
{
    cake__parts_t parts;
    cake__record_key_t record;
    if (!cake__parts_find(plan, kind, key, &parts) || !record_of_name(&parts, name, &record))
        return false;
    bool is_there = add_shares(&parts, &record, read_record(&parts, &record, out), out);
    out->name = name;
    return is_there;
}

/* ---- walks --------------------------------------------------------------------------------------------------------*/

typedef struct {
    const cake__parts_t *parts;
    cake__cursor_t *cursor;
    bool (*fn)(void *arg, cake_slice_t rest, const cake__element_t *element);
    void *arg;
} walk_t;

/* An element is told with its record; if it has none, with the first of its shares. */
static bool on_record(void *arg, const cake__found_t *found)
{
    const walk_t *walk = arg;
    const cake__parts_t *parts = walk->parts;
    cake__record_key_t record;
    cake__element_t element;
    cake_slice_t rest = rest_of(parts, found->key);
    bool is_share = cake__element_is_share(rest, &rest);
    bool is_there = !is_share && element_in(parts, found, &element);
    if (is_share)
        memset(walk->cursor->after + walk->cursor->len - sizeof(uint64_t), 0xff, sizeof(uint64_t));
    if ((is_share || is_there) && has_sums(parts)) {
        record_of_rest(parts, rest, &record);
        if (is_share && read_record(parts, &record, &element))
            return true;
        element.name = is_share ? rest : element.name;
        is_there = add_shares(parts, &record, is_there, &element);
    }
    return !is_there || walk->fn(walk->arg, rest, &element);
}

static void walk_parts(walk_t *walk, size_t most)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&walk->parts->prefix),
                                 .most = most,
                                 .only_planned = walk->parts->below == CAKE__PLANNED};
    if (!cake__slice_has_prefix(cake__slice(walk->cursor->after, walk->cursor->len), range.prefix))
        walk->cursor->len = 0; /* it is of another collection */
    cake__plan_scan(walk->parts->plan, &range, walk->cursor, on_record, walk);
}

typedef struct {
    cake__element_fn fn;
    void *arg;
} caller_t;

static bool tell_caller(void *arg, cake_slice_t rest, const cake__element_t *element)
{
    const caller_t *caller = arg;
    (void)rest;
    return caller->fn(caller->arg, element);
}

void cake__elements_walk(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                         size_t most, cake__element_fn fn, void *arg)
{
    cake__parts_t parts;
    cake__cursor_t whole = {0};
    cursor = cursor != NULL ? cursor : &whole;
    if (cake__parts_find(plan, kind, key, &parts))
        walk_parts(&(walk_t){&parts, cursor, tell_caller, &(caller_t){fn, arg}}, most);
    else
        cursor->is_over |= plan->err == 0;
}

/* ---- outlines -----------------------------------------------------------------------------------------------------*/

static cake__outlines_t *outlines_of(const cake__parts_t *parts)
{
    return &parts->plan->db->catalog.outlines;
}

static bool put_in_outline(void *arg, cake_slice_t rest, const cake__element_t *element)
{
    const cake__parts_t *parts = arg;
    cake__outline_t *outline = parts->known->outline;
    uint64_t score = parts->kind == CAKE__KEY_SORTED ? sortable_of(element) : 0;
    if (element->expires_ms != 0 && (outline->soonest_ms == 0 || element->expires_ms < outline->soonest_ms))
        outline->soonest_ms = element->expires_ms;
    cake__plan_fail(parts->plan, cake__outline_put(outlines_of(parts), outline, rest, element->name, score));
    return true;
}

static void mend_stale(cake__parts_t *parts, cake__outline_t *outline)
{
    for (size_t i = 0; i < CAKE__STEP_RECORDS && outline->stale_count > 0 && parts->plan->err == 0; i++) {
        const cake_slice_t rest = cake__outline_stale(outline);
        cake__record_key_t record;
        cake__element_t element;
        size_t read_count = parts->plan->read_count;
        record_of_rest(parts, rest, &record);
        bool has_record = read_record(parts, &record, &element);
        element.name = has_record ? element.name : rest;
        if (add_shares(parts, &record, has_record, &element))
            (void)put_in_outline(parts, rest, &element);
        else
            cake__outline_remove(outlines_of(parts), outline, rest);
        cake__outline_mended(outline);
        cake__let_go(parts->plan, read_count);
    }
}

static bool has_outline(const cake__parts_t *parts)
{
    const cake__outline_t *outline = parts->known->outline;
    return outline != NULL && outline->kind == parts->kind && outline->below == parts->below &&
           outline->repairs == parts->plan->repairs && !cake__is_over(parts->plan->store, outline->soonest_ms);
}

static cake__outline_t *begin_outline(const cake__parts_t *parts)
{
    cake__outline_drop(outlines_of(parts), parts->known->outline);
    cake__outline_t *outline = cake__outline_new(outlines_of(parts), &parts->known->outline);
    if (outline == NULL) {
        cake__plan_fail(parts->plan, CAKE_ENOMEM);
        return NULL;
    }
    outline->kind = parts->kind;
    outline->below = parts->below;
    outline->repairs = parts->plan->repairs;
    return outline;
}

static const cake__order_t no_order = {0};

static const cake__order_t *order_of(cake__parts_t *parts)
{
    cake__plan_t *plan = parts->plan;
    cake__outline_t *outline = plan->err != 0       ? NULL
                               : has_outline(parts) ? parts->known->outline
                                                    : begin_outline(parts);
    if (outline == NULL)
        return &no_order;
    cake__outline_use(outlines_of(parts), outline, plan->now_ms);
    do {
        mend_stale(parts, outline);
        if (!outline->read.is_over)
            walk_parts(&(walk_t){parts, &outline->read, put_in_outline, parts}, CAKE__STEP_RECORDS);
        if (plan->err != 0) {
            cake__outline_drop(outlines_of(parts), outline);
            return &no_order;
        }
        if (outline->read.is_over && outline->stale_count == 0)
            return &outline->order;
    } while (!cake__plan_pause(plan));
    return &no_order;
}

const cake__order_t *cake__elements_order(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key)
{
    cake__parts_t parts;
    return cake__parts_find(plan, kind, key, &parts) ? order_of(&parts) : &no_order;
}

size_t cake__elements_count(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key)
{
    return cake__elements_order(plan, kind, key)->count;
}

static bool on_any(void *arg, cake_slice_t rest, const cake__element_t *element)
{
    (void)rest, (void)element;
    *(bool *)arg = true;
    return false;
}

static bool has_elements(cake__parts_t *parts)
{
    cake__cursor_t cursor;
    bool has_some = false;
    cursor.is_over = false;
    cursor.len = 0;
    if (!has_outline(parts) || !parts->known->outline->read.is_over)
        walk_parts(&(walk_t){parts, &cursor, on_any, &has_some}, GONE_MAX);
    return has_some || (!cursor.is_over && order_of(parts)->count > 0);
}

bool cake__elements_are_there(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key)
{
    cake__parts_t parts;
    return cake__parts_find(plan, kind, key, &parts) && has_elements(&parts);
}

/* ---- writing ------------------------------------------------------------------------------------------------------*/

static void take_shares(const cake__parts_t *parts, const cake__record_key_t *record)
{
    cake__counter_t counter;
    if (!has_sums(parts) || !read_counter(parts, record, &counter))
        return;
    cake__counter_take(&counter);
    cake__counter_free(&counter);
}

static bool open_element(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                         cake__parts_t *parts, cake__record_key_t *record)
{
    if (cake__parts_open(plan, kind, key, parts) && record_of_name(parts, name, record))
        return true;
    cake__refuse_key(plan);
    return false;
}

void cake__element_put(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake_slice_t value, uint64_t expires_ms)
{
    cake__parts_t parts;
    cake__record_key_t record;
    cake__buf_t joined;
    if (!open_element(plan, kind, key, name, &parts, &record))
        return;
    cake__buf_init(&joined, plan->alloc);
    if (cake__element_is_long(rest_of(&parts, cake__record_bytes(&record)))) {
        cake__element_join(value, name, &joined);
        cake__plan_fail(plan, joined.err);
        value = cake__buf_slice(&joined);
    }
    cake__plan_put(plan, cake__record_bytes(&record), value, expires_ms);
    cake__buf_free(&joined);
    take_shares(&parts, &record);
}

/* Also if its collection is not here: that may be on its way. With its last element a collection loses its end: what
 * is written next begins anew. */
void cake__element_delete(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name)
{
    cake__parts_t parts;
    cake__record_key_t record;
    if (!cake__prefix_of(kind, key, &record) || !cake__parts_open(plan, kind, key, &parts) ||
        !record_of_name(&parts, name, &record))
        return;
    cake__plan_delete(plan, cake__record_bytes(&record));
    take_shares(&parts, &record);
    if (parts.ends_ms != 0 && !has_elements(&parts))
        cake__parts_end_at(&parts, 0);
}

bool cake__element_may_add(cake_slice_t key, cake_slice_t name)
{
    cake__record_key_t record;
    if (!cake__prefix_of(CAKE__KEY_HASH, key, &record))
        return false;
    size_t prefix_len = record.len;
    return cake__element_record(&record, name) == 0 && cake__element_shares(&record, prefix_len);
}

/* A DEL that has found nothing to wipe takes what arrives later (db.c). */
static bool is_just_deleted(const cake__parts_t *parts, cake_slice_t key)
{
    cake__record_key_t room;
    cake_slice_t document;
    return parts->below == CAKE__PLANNED ||
           (cake__document_of(key, &room, &document) && cake__plan_deletes(parts->plan, document));
}

/* A share would have to begin after the DEL, whose stamp is not drawn yet. But nothing is left to add up with. */
static void put_sum(const cake__parts_t *parts, const cake__record_key_t *record, cake__element_t *element,
                    bool is_there, int64_t by)
{
    (void)add_counter(parts, &(cake__counter_t){.has_value = true, .value = by}, is_there, element);
    cake__plan_put(parts->plan, cake__record_bytes(record), element->value, 0);
}

cake__added_t cake__element_add(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                                int64_t by, int64_t *sum)
{
    cake__parts_t parts;
    cake__record_key_t record;
    cake__counter_t counter;
    cake__element_t element = {0};
    *sum = 0;
    if (!open_element(plan, kind, key, name, &parts, &record) || !read_counter(&parts, &record, &counter)) {
        cake__refuse_key(plan);
        return CAKE__ADDED;
    }
    bool is_there = add_counter(&parts, &counter, read_record(&parts, &record, &element), &element);
    cake__added_t added =
        kind == CAKE__KEY_SORTED ? CAKE__ADDED : cake__number_add(is_there ? &element.value : NULL, by, sum);
    if (added == CAKE__ADDED && !counter.has_value && is_just_deleted(&parts, key))
        put_sum(&parts, &record, &element, is_there, by);
    else if (added == CAKE__ADDED && !cake__counter_add(&counter, by))
        added = CAKE__ADDED_TOO_MUCH;
    cake__counter_free(&counter);
    return added;
}
