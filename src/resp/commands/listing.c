#include "resp/commands/listing.h"

#include "base/sort.h"
#include "types/engine/direct.h"

#define USUAL_ITEM_BYTES   128u /* Reading a range of a list preallocates this much for each item. */
#define RESERVED_ITEMS_MAX 512u

void cake__listing_init(cake__listing_t *listing, const cake__resp_call_t *call)
{
    *listing =
        (cake__listing_t){.txn = call->txn, .has_dataset = call->db.has_dataset, .replied = call->reply.out->len};
    cake__buf_init(&listing->bytes, call->txn->alloc);
}

void cake__listing_free(cake__listing_t *listing)
{
    cake__free(listing->txn->alloc, listing->entries);
    cake__buf_free(&listing->bytes);
}

/* Points the entries from `first` on to their bytes, which start at `at`. */
static void point_to_bytes(const cake__listing_t *listing, size_t first, const uint8_t *at)
{
    for (cake__entry_t *entry = listing->entries + first; entry < listing->entries + listing->count; entry++) {
        entry->name.data = at;
        entry->value.data = at + entry->name.len;
        at += entry->name.len + entry->value.len;
    }
}

bool cake__listing_add(cake__listing_t *listing, const cake__entry_t *entry)
{
    cake__txn_t *txn = listing->txn;
    cake__buf_t *bytes = &listing->bytes;
    size_t at = bytes->len, capacity = bytes->capacity;
    const size_t len = entry->name.len + entry->value.len;
    if (listing->has_dataset && !cake__direct_spend(txn, 1))
        return false;
    if (!cake__result_fits(txn, listing->replied + at + len + listing->count * sizeof *entry))
        return false;
    if (listing->count == listing->capacity)
        listing->entries =
            cake__result_reserve(txn, listing->entries, listing->count, &listing->capacity, sizeof *entry);
    cake__entry_t *entries =
        cake__grow(txn->alloc, listing->entries, listing->count, &listing->capacity, sizeof *entries);
    listing->entries = entries != NULL ? entries : listing->entries;
    if (entries != NULL && at + len >= capacity)
        bytes->data = cake__result_reserve(txn, bytes->data, at, &bytes->capacity, 1);
    if (entries == NULL || !cake__buf_reserve(bytes, len + 1)) {
        cake__txn_fail(txn, CAKE_ENOMEM);
        return false;
    }
    cake__put_bytes(bytes, entry->name.data, entry->name.len);
    cake__put_bytes(bytes, entry->value.data, entry->value.len);
    entries[listing->count++] = *entry;
    if (bytes->capacity != capacity)
        point_to_bytes(listing, 0, bytes->data);
    else
        point_to_bytes(listing, listing->count - 1, bytes->data + at);
    return true;
}

/* Entries with the same name keep their order, which the addresses of their bytes reveal. */
static int by_name(const void *a, const void *b)
{
    const cake__entry_t *one = a, *two = b;
    int order = cake__slice_compare(one->name, two->name);
    return order != 0 ? order : (one->name.data > two->name.data) - (one->name.data < two->name.data);
}

static int by_score_and_name(const void *a, const void *b)
{
    const cake__entry_t *one = a, *two = b;
    return one->score == two->score ? by_name(a, b) : one->score < two->score ? -1 : 1;
}

void cake__listing_sort(cake__listing_t *listing, bool by_score)
{
    if (listing->count > 1 && listing->txn->err == 0)
        cake__sort(listing->entries, listing->count, sizeof *listing->entries, by_score ? by_score_and_name : by_name);
}

cake__entry_t cake__entry_of(cake__key_kind_t kind, const cake__element_t *element)
{
    cake__entry_t entry = {.name = element->name, .expires_ms = element->expires_ms};
    if (kind == CAKE__KEY_SORTED)
        entry.score = cake__score_of(cake__load_be(element->value.data, sizeof(uint64_t)));
    else
        entry.value = element->value;
    return entry;
}

/* ---- Ranges of a collection -------------------------------------------------------------------------------------- */

cake__span_t cake__span_of(size_t count, int64_t from, int64_t to)
{
    int64_t len = (int64_t)count;
    from = from >= 0 ? from : from + len < 0 ? 0 : from + len;
    to = to < 0 ? to + len : to >= len ? len - 1 : to;
    return from > to ? (cake__span_t){0} : (cake__span_t){.first = (size_t)from, .count = (size_t)(to - from + 1)};
}

bool cake__listing_add_member(cake__listing_t *listing, cake__key_kind_t kind, cake_slice_t key,
                              const cake__scored_t *member)
{
    cake__entry_t entry = {.name = member->name, .score = kind == CAKE__KEY_SORTED ? cake__score_of(member->score) : 0};
    cake__element_t element;
    size_t read_mark = listing->txn->read_count;
    const bool has_value = !listing->omits_values && (kind == CAKE__KEY_HASH || kind == CAKE__KEY_LIST);
    if (has_value && listing->has_dataset) {
        entry.value = member->value;
    } else if (has_value) {
        /* Another node has just deleted the element. */
        if (!cake__element_get(listing->txn, kind, key, member->name, &element))
            return listing->txn->err == 0;
        entry.value = element.value;
    }
    bool is_added = cake__listing_add(listing, &entry);
    cake__txn_release_to(listing->txn, read_mark);
    return is_added;
}

static bool add_item(void *listing, const cake__element_t *item)
{
    return cake__listing_add(listing, &(cake__entry_t){.name = item->name, .value = item->value});
}

void cake__listing_add_span(cake__listing_t *listing, cake__key_kind_t kind, cake_slice_t key, cake__span_t span)
{
    cake__order_walk_t walk =
        cake__order_from(cake__elements_order(listing->txn, kind, key), span.first, span.is_descending);
    if (kind == CAKE__KEY_LIST && !listing->omits_values && !listing->has_dataset) {
        const size_t items = (size_t)cake__min_u64(cake__min_u64(span.count, walk.left), RESERVED_ITEMS_MAX);
        if (listing->count == 0 && items > 0)
            (void)cake__buf_reserve(&listing->bytes, items * USUAL_ITEM_BYTES);
        cake__list_read(listing->txn, key, &walk, span.count, add_item, listing);
        return;
    }
    for (size_t left = (size_t)cake__min_u64(span.count, walk.left); left > 0; left--) {
        if (!cake__listing_add_member(listing, kind, key, cake__order_next(&walk)))
            return;
    }
}

/* ---- Listings that pause ----------------------------------------------------------------------------------------- */

bool cake__listing_resume(cake__listing_t *listing, cake__resp_call_t *call)
{
    cake__listing_t *paused = call->caller->listing;
    if (paused == NULL) {
        cake__listing_init(listing, call);
        return false;
    }
    *listing = *paused;
    listing->txn = call->txn;
    listing->has_read = false;
    cake__free(call->txn->alloc, paused);
    call->caller->listing = NULL;
    return true;
}

size_t cake__listing_next(cake__listing_t *listing, uint64_t most)
{
    size_t records = (size_t)cake__min_u64(most - listing->records, CAKE__STEP_RECORDS);
    if (records == 0 || listing->cursor.is_over || listing->txn->err != 0 ||
        (listing->has_read && !listing->has_dataset && cake__txn_pause(listing->txn)))
        return 0;
    listing->has_read = true;
    listing->records += records;
    return records;
}

void cake__listing_leave(cake__listing_t *listing, cake__resp_call_t *call)
{
    if (call->txn->err == CAKE__PAUSED && !call->db.has_dataset) { /* A consistent command starts again. */
        call->caller->listing = cake__memdup(call->txn->alloc, listing, sizeof *listing);
        if (call->caller->listing != NULL)
            return;
        call->txn->err = CAKE_ENOMEM;
    }
    cake__listing_free(listing);
}

static CAKE__NOINLINE void drop_paused(cake__listing_t **paused)
{
    cake__listing_free(*paused);
    cake__free((*paused)->txn->alloc, *paused);
    *paused = NULL;
}

void cake__listing_drop(cake__listing_t **paused)
{
    if (*paused != NULL)
        drop_paused(paused);
}

/* ---- Using a listing --------------------------------------------------------------------------------------------- */

/* Returns whether each entry is an array of its own. */
static bool reply_header(const cake__reply_t *reply, size_t count, unsigned format)
{
    const size_t each = (size_t)((format & CAKE__WITH_NAMES) != 0) + ((format & CAKE__WITH_VALUES) != 0) +
                        ((format & CAKE__WITH_SCORES) != 0);
    const bool are_pairs =
        each == 2 && (format & (CAKE__AS_PAIRS | (reply->version > 2 ? CAKE__AS_RESP3_PAIRS : 0))) != 0;
    if ((format & CAKE__AS_MAP) != 0)
        cake__reply_map(reply, count);
    else if ((format & CAKE__AS_SET) != 0)
        cake__reply_set(reply, count);
    else if ((format & CAKE__AS_BARE) == 0)
        cake__reply_array(reply, count * (are_pairs ? 1 : each));
    else if (count == 0)
        cake__reply_null(reply);
    return are_pairs;
}

static inline void reply_entry(const cake__reply_t *reply, const cake__entry_t *entry, unsigned format, bool is_pair)
{
    if (is_pair)
        cake__reply_array(reply, 2);
    if ((format & CAKE__WITH_NAMES) != 0)
        cake__reply_bulk(reply, entry->name);
    if ((format & CAKE__WITH_VALUES) != 0)
        cake__reply_bulk(reply, entry->value);
    if ((format & CAKE__WITH_SCORES) != 0)
        cake__reply_double(reply, entry->score);
}

void cake__listing_reply(const cake__listing_t *listing, const cake__reply_t *reply, unsigned format)
{
    if (listing->txn->err != 0)
        return;
    const bool are_pairs = reply_header(reply, listing->count, format);
    for (size_t i = 0; i < listing->count; i++) {
        cake__buf_t *out = reply->out;
        if (out->len >= CAKE__LARGE_RESULT)
            out->data = cake__result_reserve(listing->txn, out->data, out->len, &out->capacity, 1);
        reply_entry(reply, &listing->entries[i], format, are_pairs);
    }
}

/* The order must have everything that is shown. */
static void reply_from_order(cake__resp_call_t *call, const cake__order_t *order, cake__span_t span, unsigned format)
{
    cake__order_walk_t walk = cake__order_from(order, span.first, span.is_descending);
    const size_t count = (size_t)cake__min_u64(span.count, walk.left);
    if (call->txn->err != 0 || (call->db.has_dataset && !cake__direct_spend(call->txn, count)))
        return;
    const bool are_pairs = reply_header(&call->reply, count, format);
    for (size_t i = 0; i < count; i++) {
        const cake__scored_t *member = cake__order_next(&walk);
        const cake__entry_t entry = {.name = member->name,
                                     .value = member->value,
                                     .score = (format & CAKE__WITH_SCORES) != 0 ? cake__score_of(member->score) : 0};
        const size_t len = entry.name.len + entry.value.len;
        if (call->reply.out->len + len >= CAKE__LARGE_RESULT && !cake__reply_fits(call, len))
            return;
        reply_entry(&call->reply, &entry, format, are_pairs);
    }
}

typedef struct {
    cake__resp_call_t *call;
    size_t count; /* So many items have been written to the reply. */
} item_reply_t;

static bool reply_item(void *arg, const cake__element_t *item)
{
    item_reply_t *items = arg;
    cake__resp_call_t *call = items->call;
    if (call->reply.out->len + item->value.len >= CAKE__LARGE_RESULT && !cake__reply_fits(call, item->value.len))
        return false;
    cake__reply_bulk(&call->reply, item->value);
    items->count++;
    return true;
}

/* Copies the values of a list from the store straight into the reply. The header comes first and has the count of the
 * rank index. If an item has been deleted meanwhile, that count is wrong, so the function removes what it has written
 * and returns false. */
static bool reply_from_store(cake__resp_call_t *call, cake_slice_t key, cake__span_t span, unsigned format)
{
    cake__order_walk_t walk =
        cake__order_from(cake__elements_order(call->txn, CAKE__KEY_LIST, key), span.first, span.is_descending);
    const size_t count = (size_t)cake__min_u64(span.count, walk.left), start = call->reply.out->len;
    item_reply_t items = {.call = call};
    (void)reply_header(&call->reply, count, format);
    cake__list_read(call->txn, key, &walk, count, reply_item, &items);
    if (items.count != count)
        call->reply.out->len = start;
    return items.count == count;
}

void cake__reply_span(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__span_t span,
                      unsigned format)
{
    cake__listing_t listing;
    if (call->db.has_dataset || (format & CAKE__WITH_VALUES) == 0) {
        reply_from_order(call, cake__elements_order(call->txn, kind, key), span, format);
        return;
    }
    if (kind == CAKE__KEY_LIST && reply_from_store(call, key, span, format))
        return;
    cake__listing_init(&listing, call);
    cake__listing_add_span(&listing, kind, key, span);
    cake__listing_reply(&listing, &call->reply, format);
    cake__listing_free(&listing);
}

void cake__entry_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, const cake__entry_t *entry)
{
    cake__parts_t parts;
    if (kind != CAKE__KEY_SORTED)
        cake__element_put(txn, kind, key, entry->name, entry->value, entry->expires_ms);
    else if (cake__elements_open(txn, kind, key, &parts))
        cake__elements_put_score(&parts, entry->name, entry->score, entry->expires_ms);
}

void cake__listing_store(const cake__listing_t *listing, cake__resp_call_t *call, cake__key_kind_t kind,
                         cake_slice_t key, const char *event)
{
    cake__reply_integer(&call->reply, (int64_t)listing->count);
    if (listing->count == 0) {
        (void)cake__delete(call, key);
        return;
    }
    cake__notify_new(call, key);
    (void)cake__key_delete(call->txn, key);
    for (size_t i = 0; i < listing->count; i++)
        cake__entry_put(call->txn, kind, key, &listing->entries[i]);
    cake__notify_change(call, kind, event, key);
}

void cake__listing_remove(const cake__listing_t *listing, cake__resp_call_t *call, cake__key_kind_t kind,
                          cake_slice_t key, const char *event)
{
    if (!cake__txn_has_room(call->txn, listing->count, 0))
        return;
    for (size_t i = 0; i < listing->count; i++) {
        const cake_slice_t name = listing->entries[i].name;
        if (listing->has_dataset) /* The elements exist, so a dataset need not look for them first. */
            cake__direct_change(call->txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = key, .name = name});
        else
            cake__element_delete(call->txn, kind, key, name);
    }
    if (listing->count > 0)
        cake__notify_removed(call, kind, event, key);
}
