/* Whole keys, and strings. */
#include "resp/keys/evictor.h"
#include "resp/keys/parts.h"
#include "types/element.h"

#define WEIGHED_MAX 256u /* records of a collection */

void cake__let_go(cake__plan_t *plan, size_t read_count)
{
    while (plan->read_count > read_count)
        cake_doc_free(plan->read[--plan->read_count]);
}

/* ---- strings ------------------------------------------------------------------------------------------------------*/

/* Every command on a key of any kind comes here first. */
static void read_document(cake__plan_t *plan, cake_slice_t key, cake__string_t *out)
{
    cake__record_key_t room;
    cake_slice_t document;
    if (plan->db->evictor != NULL && !plan->is_only_looking)
        cake__evictor_used(plan->db, key);
    out->has_document = cake__document_of(key, &room, &document) && cake__plan_get(plan, document, &out->document);
    out->is_there = out->has_document;
    out->text = out->is_there ? out->document.value : cake__slice("", 0);
    out->expires_ms = out->is_there ? out->document.expires_ms : 0;
}

static void read_counter(const cake__parts_t *shares, cake__counter_t *out)
{
    out->prefix = shares->prefix;
    cake__counter_read(shares, out);
}

/* If the document is no number, shares do not show. */
static void add_counter(const cake__parts_t *shares, const cake__counter_t *counter, cake__string_t *string)
{
    const cake_slice_t *base = string->has_document ? &string->document.value : NULL;
    if (!counter->has_value || !cake__number_plus(base, counter->value, string->number, &string->text))
        return;
    string->expires_ms = string->has_document ? string->expires_ms : shares->ends_ms;
    string->is_there = true;
}

void cake__string_get(cake__plan_t *plan, cake_slice_t key, cake__string_t *out)
{
    cake__parts_t shares;
    cake__counter_t counter;
    read_document(plan, key, out);
    if (!cake__parts_find(plan, CAKE__KEY_STRING, key, &shares))
        return;
    read_counter(&shares, &counter);
    add_counter(&shares, &counter, out);
    cake__counter_free(&counter);
}

/* A register has no shares. */
static cake__added_t add_in_place(cake__plan_t *plan, cake_slice_t key, int64_t by, int64_t *sum)
{
    cake__string_t string;
    read_document(plan, key, &string);
    cake__added_t added = cake__number_add(string.is_there ? &string.text : NULL, by, sum);
    if (added == CAKE__ADDED && cake__number_plus(NULL, *sum, string.number, &string.text))
        cake__string_set(plan, key, string.text, string.expires_ms);
    return added;
}

/* What is added to a document ends with it. */
cake__added_t cake__string_add(cake__plan_t *plan, cake_slice_t key, int64_t by, int64_t *sum)
{
    cake__string_t string;
    cake__parts_t shares;
    cake__counter_t counter;
    *sum = 0;
    if (plan->copy != NULL)
        return add_in_place(plan, key, by, sum);
    if (!cake__parts_open(plan, CAKE__KEY_STRING, key, &shares))
        return CAKE__ADDED;
    read_document(plan, key, &string);
    read_counter(&shares, &counter);
    add_counter(&shares, &counter, &string);
    cake__added_t added = cake__number_add(string.is_there ? &string.text : NULL, by, sum);
    if (added == CAKE__ADDED && !cake__counter_add(&counter, by))
        added = CAKE__ADDED_TOO_MUCH;
    if (added == CAKE__ADDED)
        cake__parts_end_at(&shares, string.expires_ms);
    cake__counter_free(&counter);
    return added;
}

/* All that a key has beside its document, which is replaced by one with this deadline. Also records that stand for
 * nothing now: another node may have put off their end, or add to a share of them. */
static void take_parts(cake__plan_t *plan, cake_slice_t key, uint64_t expires_ms)
{
    cake__parts_t parts;
    cake__counter_t counter;
    if (cake__catalog_find(&plan->db->catalog, key) == NULL)
        return;
    for (cake__key_kind_t kind = CAKE__KEY_HASH; kind <= CAKE__KEY_LIST; kind++) {
        if (cake__parts_are_left(plan, kind, key, &parts))
            cake__plan_wipe(plan, cake__record_bytes(&parts.prefix), CAKE__PLANNED);
    }
    if (!cake__parts_find(plan, CAKE__KEY_STRING, key, &parts))
        return;
    read_counter(&parts, &counter);
    cake__counter_take(&counter);
    if (counter.has_value || parts.ends_ms != 0)
        cake__parts_end_at(&parts, expires_ms);
    cake__counter_free(&counter);
}

void cake__string_set(cake__plan_t *plan, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    cake__record_key_t room;
    cake_slice_t document;
    if (!cake__document_of(key, &room, &document))
        cake__refuse_key(plan);
    cake__plan_put(plan, document, value, expires_ms);
    take_parts(plan, key, expires_ms);
}

/* ---- whole keys ---------------------------------------------------------------------------------------------------*/

static cake__key_kind_t collection_kind(cake__plan_t *plan, cake_slice_t key)
{
    const cake__known_t *known = cake__catalog_find(&plan->db->catalog, key);
    for (cake__key_kind_t kind = CAKE__KEY_HASH; known != NULL && kind <= CAKE__KEY_LIST; kind++) {
        if ((known->has & CAKE__HAS_PARTS(kind)) != 0 && cake__elements_are_there(plan, kind, key))
            return kind;
    }
    return CAKE__KEY_NONE;
}

static bool is_string(cake__plan_t *plan, cake_slice_t key)
{
    cake__string_t string;
    size_t held = plan->read_count;
    cake__string_get(plan, key, &string);
    cake__let_go(plan, held);
    return string.is_there;
}

cake__key_kind_t cake__key_kind(cake__plan_t *plan, cake_slice_t key)
{
    return is_string(plan, key) ? CAKE__KEY_STRING : collection_kind(plan, key);
}

bool cake__key_fits(cake__plan_t *plan, cake_slice_t key, cake__key_kind_t kind)
{
    const cake__known_t *known = cake__catalog_find(&plan->db->catalog, key);
    bool may_be_other = false;
    for (cake__key_kind_t other = CAKE__KEY_HASH; known != NULL && other <= CAKE__KEY_LIST; other++)
        may_be_other |= other != kind && (known->has & CAKE__HAS_PARTS(other)) != 0;
    if (!may_be_other)
        return kind == CAKE__KEY_STRING || !is_string(plan, key);
    cake__key_kind_t found = cake__key_kind(plan, key);
    return found == CAKE__KEY_NONE || found == kind;
}

/* Also if it is not here: the stale value that a cache wants to be rid of may be on its way. */
bool cake__key_delete(cake__plan_t *plan, cake_slice_t key)
{
    cake__record_key_t room;
    cake_slice_t document;
    bool was_there = cake__key_kind(plan, key) != CAKE__KEY_NONE;
    if (cake__document_of(key, &room, &document))
        cake__plan_delete(plan, document);
    take_parts(plan, key, 0);
    return was_there;
}

bool cake__key_expires(cake__plan_t *plan, cake_slice_t key, uint64_t *expires_ms)
{
    cake__string_t string;
    cake__parts_t parts;
    size_t held = plan->read_count;
    cake__string_get(plan, key, &string);
    cake__let_go(plan, held);
    *expires_ms = string.expires_ms;
    if (string.is_there)
        return true;
    cake__key_kind_t kind = collection_kind(plan, key);
    if (kind == CAKE__KEY_NONE || !cake__parts_find(plan, kind, key, &parts))
        return false;
    *expires_ms = parts.ends_ms;
    return true;
}

void cake__key_expire(cake__plan_t *plan, cake_slice_t key, uint64_t expires_ms)
{
    cake__string_t string;
    cake__parts_t parts;
    cake__string_get(plan, key, &string);
    cake__key_kind_t kind = string.is_there ? CAKE__KEY_STRING : collection_kind(plan, key);
    if (string.has_document)
        cake__plan_extend(plan, &string.document, expires_ms);
    if (kind != CAKE__KEY_NONE && cake__parts_find(plan, kind, key, &parts))
        cake__parts_end_at(&parts, expires_ms);
}

static bool on_weighed(void *arg, const cake__found_t *found)
{
    *(uint64_t *)arg += found->key.len + found->value.len;
    return true;
}

uint64_t cake__key_weight(cake__plan_t *plan, cake_slice_t key)
{
    cake__string_t string;
    cake__parts_t parts;
    read_document(plan, key, &string);
    uint64_t bytes = string.has_document ? key.len + string.text.len : 0;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        cake__cursor_t cursor = {0};
        if (!cake__parts_find(plan, kind, key, &parts))
            continue;
        const cake__range_t range = {.prefix = cake__record_bytes(&parts.prefix), .most = WEIGHED_MAX};
        cake__plan_scan(plan, &range, &cursor, on_weighed, &bytes);
        if (!cursor.is_over)
            return UINT64_MAX;
    }
    return bytes;
}

/* ---- all keys -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__plan_t *plan;
    cake__cursor_t *cursor;
    cake_hlc_t since;
    cake__key_fn fn;
    void *arg;
} walk_t;

static bool is_of_others(const cake__plan_t *plan, const cake__string_t *string)
{
    return string->has_document && string->document.hlc != CAKE__PLANNED &&
           string->document.dot.actor != plan->store->actor;
}

/* A key is told where the records of its kind stand: a number with its document, if it has one. */
static bool on_record(void *arg, const cake__found_t *found)
{
    walk_t *walk = arg;
    cake__owner_t owner;
    cake__string_t string;
    if (!cake__owner_of(found->key, &owner) || owner.role == CAKE__ROLE_LEASE)
        return true;
    if (owner.role == CAKE__ROLE_DOCUMENT)
        return walk->fn(walk->arg, owner.key, CAKE__KEY_STRING);
    bool may_have_moved = walk->since != 0 && found->hlc >= walk->since;
    if (owner.role == CAKE__ROLE_WIPE && !may_have_moved)
        return true;
    size_t held = walk->plan->read_count;
    cake__string_get(walk->plan, owner.key, &string);
    cake__key_kind_t kind = string.is_there ? CAKE__KEY_STRING : collection_kind(walk->plan, owner.key);
    cake__let_go(walk->plan, held);
    bool is_here = owner.role == CAKE__ROLE_PART && kind == owner.kind && !string.has_document;
    /* What hides these records may have come from another node after the walk began, however old it is. */
    bool is_hidden =
        walk->since != 0 && owner.role == CAKE__ROLE_PART && (kind != owner.kind || is_of_others(walk->plan, &string));
    bool is_told = is_here || ((may_have_moved || is_hidden) && kind != CAKE__KEY_NONE);
    if (is_told || walk->since == 0 || owner.kind != CAKE__KEY_STRING) { /* else a later share may tell of a SET */
        size_t prefix_len = found->key.len - owner.rest.len;
        memset(walk->cursor->after + prefix_len, 0xff, CAKE_KEY_MAX - prefix_len);
        walk->cursor->len = CAKE_KEY_MAX;
    }
    return !is_told || walk->fn(walk->arg, owner.key, kind);
}

void cake__keys_walk(cake__plan_t *plan, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                     void *arg)
{
    cake__cursor_t whole = {0};
    walk_t walk = {plan, cursor != NULL ? cursor : &whole, cake_hlc_from_parts(since_ms, 0), fn, arg};
    bool may_pause = plan->may_pause;
    bool is_only_looking = plan->is_only_looking;
    size_t planned = plan->count;
    plan->is_only_looking = true;
    plan->may_pause = false; /* the cursor would be behind a key that was not told */
    cake__plan_scan(plan, &(cake__range_t){.most = most, .keys_only = true}, walk.cursor, on_record, &walk);
    plan->may_pause = may_pause && plan->count == planned;
    plan->is_only_looking = is_only_looking;
}
