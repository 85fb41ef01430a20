/* scan.c iterates over all keys, or over all elements of one key, either completely or page by page. */
#include <stdio.h>

#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "resp/commands/registry.h"
#include "types/engine/direct.h"
#include "types/encoding/slot.h"

#define KEYS_PAGE     10u  /* A page covers this many records, unless the command has COUNT. */
#define ELEMENTS_PAGE 256u /* Programs rely on getting a small collection in one page. */
#define RANDOM_AMONG  64u
#define ALL           UINT64_MAX

typedef struct {
    cake__listing_t listing;
    cake__key_kind_t kind;              /* The collection is in argument 1. CAKE__KEY_NONE iterates over keys. */
    const cake_slice_t *pattern, *type; /* A filter that is NULL accepts everything. */
    unsigned format;                    /* If the format is 0, the entries are only counted. */
    const unsigned *slot;
    uint64_t slot_keys_max; /* A walk with a slot collects at most this many keys. */
} walk_t;

static bool add_entry(walk_t *walk, const cake__entry_t *entry)
{
    if (walk->pattern != NULL && !cake__glob_match(*walk->pattern, entry->name))
        return true;
    walk->listing.total++;
    return walk->format == 0 || cake__listing_add(&walk->listing, entry);
}

static bool on_key(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    walk_t *walk = arg;
    bool is_other = walk->type != NULL && !cake__arg_is(*walk->type, cake__data_types[kind].name);
    if (walk->slot != NULL)
        is_other = cake__slot_of(key) != *walk->slot || walk->listing.total == walk->slot_keys_max;
    return is_other || add_entry(walk, &(cake__entry_t){.name = key});
}

static bool on_element(void *arg, const cake__element_t *element)
{
    walk_t *walk = arg;
    cake__entry_t entry = cake__entry_of(walk->kind, element);
    entry.value.len = (walk->format & CAKE__WITH_VALUES) != 0 ? entry.value.len : 0;
    return add_entry(walk, &entry);
}

static void collect(cake__resp_call_t *call, walk_t *walk, uint64_t most)
{
    cake__listing_t *listing = &walk->listing;
    for (size_t records; (records = cake__listing_next(listing, most)) > 0;) {
        if (walk->kind == CAKE__KEY_NONE)
            cake__keys_walk(call->txn, &listing->cursor, records, listing->scan.since_ms, on_key, walk);
        else
            cake__elements_stream(call->txn, walk->kind, call->argv[1], &listing->cursor, records, on_element, walk);
    }
    /* Version 0.3.0 returned the keys of a dataset by name. Programs may rely on that within one reply. */
    if (walk->kind == CAKE__KEY_NONE && call->db.has_dataset)
        cake__listing_sort(listing, false);
}

/* ---- Complete iterations ----------------------------------------------------------------------------------------- */

static void reply_walk(cake__resp_call_t *call, walk_t *walk)
{
    (void)cake__listing_resume(&walk->listing, call);
    collect(call, walk, ALL);
    if (walk->format == 0)
        cake__reply_integer(&call->reply, (int64_t)walk->listing.total);
    else
        cake__listing_reply(&walk->listing, &call->reply, walk->format);
    cake__listing_leave(&walk->listing, call);
}

void cake__reply_all(cake__resp_call_t *call, cake__key_kind_t kind, const cake_slice_t *pattern, unsigned format)
{
    walk_t walk = {.kind = kind, .pattern = pattern, .format = format};
    if (kind != CAKE__KEY_NONE && !cake__check_type(call, call->argv[1], kind))
        return;
    if (kind != CAKE__KEY_NONE && call->db.has_dataset) {
        cake__reply_span(call, kind, call->argv[1], (cake__span_t){.count = SIZE_MAX}, format);
        return;
    }
    reply_walk(call, &walk);
}

void cake__reply_slot_keys(cake__resp_call_t *call, unsigned slot, uint64_t most, unsigned format)
{
    reply_walk(call, &(walk_t){.format = format, .slot = &slot, .slot_keys_max = most});
}

/* A storage backend cannot find a key by its rank. Each call therefore picks one of the next few keys, and the position
 * wraps around at the end. */
void cake__reply_random_stored_key(cake__resp_call_t *call)
{
    walk_t walk = {.format = CAKE__WITH_NAMES};
    cake__listing_t *listing = &walk.listing;
    cake__cursor_t *random_key = &call->caller->runtime->cursors.random_key;
    if (!cake__listing_resume(listing, call)) {
        listing->cursor = *random_key;
        listing->source = random_key->len > 0; /* The keys before the position are still to be tried. */
    }
    while (listing->count == 0 && call->txn->err == 0 && (!listing->cursor.is_over || listing->source > 0)) {
        if (listing->cursor.is_over)
            cake__listing_init(listing, call);
        collect(call, &walk, listing->records + (listing->records == 0 ? RANDOM_AMONG : CAKE__STEP_RECORDS));
    }
    if (call->txn->err == 0)
        *random_key = listing->cursor.is_over ? (cake__cursor_t){0} : listing->cursor;
    uint64_t at = cake__draw_u64(call->txn->store->env);
    cake__reply_value(call, listing->count == 0 ? NULL : &listing->entries[at % listing->count].name);
    cake__listing_leave(listing, call);
}

/* ---- Pages ------------------------------------------------------------------------------------------------------- */

bool cake__arg_cursor(cake__resp_call_t *call, cake_slice_t arg, uint64_t *out)
{
    bool is_number = arg.len > 0;
    *out = 0;
    for (size_t i = 0; i < arg.len && is_number; i++) {
        uint64_t digit = (uint64_t)((const uint8_t *)arg.data)[i] - '0';
        is_number = digit <= 9 && !__builtin_mul_overflow(*out, 10, out) && !__builtin_add_overflow(*out, digit, out);
    }
    return is_number || cake__reject(call, "ERR invalid cursor");
}

static bool is_type_name(cake_slice_t name)
{
    for (size_t kind = CAKE__KEY_STRING; kind < CAKE__KEY_KINDS; kind++) {
        if (cake__arg_is(name, cake__data_types[kind].name))
            return true;
    }
    return false;
}

static bool parse_options(cake__resp_call_t *call, size_t i, walk_t *walk, int64_t *page)
{
    for (; i < call->argc; i++) {
        const cake_slice_t option = call->argv[i];
        bool has_value = i + 1 < call->argc;
        if (has_value && cake__arg_is(option, "match")) {
            walk->pattern = &call->argv[++i];
        } else if (has_value && cake__arg_is(option, "count")) {
            if (!cake__arg_integer(call, call->argv[++i], page) || (*page < 1 && !cake__syntax_error(call)))
                return false;
        } else if (has_value && walk->kind == CAKE__KEY_NONE && cake__arg_is(option, "type")) {
            walk->type = &call->argv[++i];
            if (!is_type_name(*walk->type))
                return cake__reject(call, "ERR unknown type name");
        } else if ((walk->kind == CAKE__KEY_HASH && cake__arg_is(option, "novalues")) ||
                   (walk->kind == CAKE__KEY_SORTED && cake__arg_is(option, "noscores"))) {
            walk->format = CAKE__WITH_NAMES;
        } else {
            return cake__syntax_error(call);
        }
    }
    return true;
}

void cake__reply_page(cake__resp_call_t *call, cake__key_kind_t kind, unsigned format)
{
    walk_t walk = {.kind = kind, .format = CAKE__WITH_NAMES | format};
    cake__listing_t *listing = &walk.listing;
    cake__cursors_t *cursors = &call->caller->runtime->cursors;
    size_t at = kind == CAKE__KEY_NONE ? 1 : 2;
    int64_t page = kind == CAKE__KEY_NONE ? KEYS_PAGE : ELEMENTS_PAGE;
    uint64_t number, most;
    char text[CAKE__NUMBER_TEXT];
    if (!cake__arg_cursor(call, call->argv[at], &number) || !parse_options(call, at + 1, &walk, &page) ||
        (kind != CAKE__KEY_NONE && !cake__check_type(call, call->argv[1], kind)))
        return;
    const bool is_shared = kind == CAKE__KEY_NONE && call->db.has_dataset && call->txn->direct->has_shared_cursors;
    if (!cake__listing_resume(listing, call))
        listing->scan = is_shared ? cake__shared_cursor_read(number, &listing->cursor)
                                  : cake__cursors_find(cursors, number, call->txn->now_ms, &listing->cursor);
    collect(call, &walk, __builtin_mul_overflow(page, UINT64_C(1) << 2 * listing->scan.restarts, &most) ? ALL : most);
    number = is_shared ? cake__shared_cursor_write(&listing->cursor)
                       : cake__cursors_keep(cursors, call->txn, &listing->scan, &listing->cursor);
    if (number == 0 && kind == CAKE__KEY_NONE && listing->scan.number != 0 &&
        !cake__keys_walk_is_complete(call->txn, listing->scan.since_ms))
        number = cake__cursors_restart(&listing->scan);
    (void)snprintf(text, sizeof text, "%llu", (unsigned long long)number);
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, text);
    cake__listing_reply(listing, &(cake__reply_t){.out = call->reply.out, .version = 2},
                        walk.format); /* Scores are strings in both protocols. */
    cake__listing_leave(listing, call);
}
