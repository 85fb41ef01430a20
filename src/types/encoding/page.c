#include "types/encoding/page.h"

#define HEADER_BYTES offsetof(cake__page_t, slots)
#define SLOT_BYTES   sizeof(uint16_t)
#define NAME_SHIFT   7u /* The first two bytes of an entry hold the length of the value, that of the name, and flags. */
#define HAS_SCORE    (1u << 14)
#define HAS_EXPIRY   (1u << 15)

#define ENTRIES_PER_FREE 32u /* Visiting this many entries takes about as long as freeing one block. */

typedef struct {
    size_t len;
    uint8_t bytes[];
} blob_body_t;

/* A blob is the header of a page with the size 0, followed by a body. */
static blob_body_t *body_of(cake__page_t *blob)
{
    return (void *)(blob + 1);
}

static cake__page_t *load_blob(const uint8_t *at)
{
    void *blob;
    memcpy(&blob, at, sizeof blob);
    return blob;
}

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

static unsigned flags_of(const uint8_t *packed)
{
    uint16_t flags;
    memcpy(&flags, packed, sizeof flags);
    return flags;
}

static unsigned value_code(unsigned flags)
{
    return flags & CAKE__BLOB_LENGTH;
}

static unsigned name_code(unsigned flags)
{
    return flags >> NAME_SHIFT & CAKE__BLOB_LENGTH;
}

static size_t field_bytes(unsigned code)
{
    return code == CAKE__BLOB_LENGTH ? sizeof(void *) : code;
}

static size_t entry_bytes(const uint8_t *packed)
{
    const unsigned flags = flags_of(packed);
    return sizeof(uint16_t) + field_bytes(value_code(flags)) + field_bytes(name_code(flags)) +
           (flags & HAS_SCORE ? sizeof(uint64_t) : 0) + (flags & HAS_EXPIRY ? sizeof(uint64_t) : 0);
}

static inline cake_slice_t read_field(const uint8_t **at, unsigned code)
{
    const uint8_t *field = *at;
    *at += field_bytes(code);
    if (code != CAKE__BLOB_LENGTH)
        return cake__slice(field, code);
    const blob_body_t *body = body_of(load_blob(field));
    return cake__slice(body->bytes, body->len);
}

static inline uint64_t read_number(const uint8_t **at, bool is_stored)
{
    uint64_t number = 0;
    if (is_stored) {
        memcpy(&number, *at, sizeof number);
        *at += sizeof number;
    }
    return number;
}

void cake__entry_unpack(const uint8_t *packed, cake__scored_t *out)
{
    const unsigned flags = flags_of(packed);
    const uint8_t *at = packed + sizeof(uint16_t);
    out->value = read_field(&at, value_code(flags));
    out->name = read_field(&at, name_code(flags));
    out->score = read_number(&at, flags & HAS_SCORE);
    out->expires_ms = read_number(&at, flags & HAS_EXPIRY);
}

static void append_bytes(cake__packed_t *out, const void *data, size_t len)
{
    if (len > 0)
        memcpy(out->bytes + out->len, data, len);
    out->len += len;
}

/* Appends a name or a value, and then records its length in the flags. */
static bool append_field(cake__page_pool_t *pool, cake_slice_t field, unsigned shift, uint16_t *flags,
                         cake__packed_t *out)
{
    if (field.len < CAKE__BLOB_LENGTH) {
        append_bytes(out, field.data, field.len);
    } else {
        cake__page_t *blob = cake__malloc(pool->alloc, sizeof *blob + sizeof(blob_body_t) + field.len);
        if (blob == NULL)
            return false;
        *blob = (cake__page_t){.epoch = pool->epoch};
        body_of(blob)->len = field.len;
        memcpy(body_of(blob)->bytes, field.data, field.len);
        append_bytes(out, (const void *)&blob, sizeof(void *));
    }
    *flags |= (uint16_t)(cake__min_u64(field.len, CAKE__BLOB_LENGTH) << shift);
    return true;
}

bool cake__entry_pack(cake__page_pool_t *pool, const cake__scored_t *entry, cake__packed_t *out)
{
    uint16_t flags = (uint16_t)((entry->score != 0 ? HAS_SCORE : 0) | (entry->expires_ms != 0 ? HAS_EXPIRY : 0));
    out->len = sizeof flags;
    const bool has_memory =
        append_field(pool, entry->value, 0, &flags, out) && append_field(pool, entry->name, NAME_SHIFT, &flags, out);
    memcpy(out->bytes, &flags, sizeof flags);
    if (!has_memory)
        cake__entry_retire_blobs(pool, out->bytes);
    if (entry->score != 0)
        append_bytes(out, &entry->score, sizeof entry->score);
    if (entry->expires_ms != 0)
        append_bytes(out, &entry->expires_ms, sizeof entry->expires_ms);
    return has_memory;
}

void cake__entry_retire_blobs(cake__page_pool_t *pool, const uint8_t *packed)
{
    const unsigned flags = flags_of(packed);
    if (value_code(flags) == CAKE__BLOB_LENGTH)
        cake__page_retire(pool, load_blob(packed + sizeof(uint16_t)));
    if (name_code(flags) == CAKE__BLOB_LENGTH)
        cake__page_retire(pool, load_blob(packed + sizeof(uint16_t) + field_bytes(value_code(flags))));
}

/* Comparing eight bytes at a time is faster than a call of memcmp for the usual short names. */
static inline int compare_names(cake_slice_t left, cake_slice_t right)
{
    const uint8_t *a = left.data, *b = right.data;
    const size_t common = left.len < right.len ? left.len : right.len;
    if (common < sizeof(uint64_t) || common >= CAKE__BLOB_LENGTH)
        return cake__slice_compare(left, right);
    const size_t last = common - sizeof(uint64_t);
    for (size_t at = 0;; at += sizeof(uint64_t)) {
        uint64_t x, y;
        at = at < last ? at : last;
        memcpy(&x, a + at, sizeof x);
        memcpy(&y, b + at, sizeof y);
        if (x != y && __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__)
            return __builtin_bswap64(x) < __builtin_bswap64(y) ? -1 : 1;
        if (x != y)
            return x < y ? -1 : 1;
        if (at == last)
            return (left.len > right.len) - (left.len < right.len);
    }
}

static inline int compare_entry(const uint8_t *packed, uint64_t score, cake_slice_t name)
{
    const unsigned flags = flags_of(packed);
    const uint8_t *at = packed + sizeof(uint16_t) + field_bytes(value_code(flags));
    const cake_slice_t own_name = read_field(&at, name_code(flags));
    const uint64_t own_score = read_number(&at, flags & HAS_SCORE);
    return own_score != score ? (own_score < score ? -1 : 1) : compare_names(own_name, name);
}

/* ---- Pages ------------------------------------------------------------------------------------------------------- */

bool cake__page_search(const cake__page_t *page, uint64_t score, cake_slice_t name, size_t *slot)
{
    const size_t ignored = page->level > 0;
    size_t from = ignored, to = page->count;
    while (from < to) {
        const size_t middle = (from + to) / 2;
        const int order = compare_entry(cake__page_entry(page, middle), score, name);
        if (order == 0) {
            *slot = middle;
            return true;
        }
        if (order < 0)
            from = middle + 1;
        else
            to = middle;
    }
    *slot = from - ignored;
    return false;
}

size_t cake__page_middle(const cake__page_t *page)
{
    size_t slot = 0;
    for (size_t bytes = 0; bytes < page->used / 2; slot++)
        bytes += SLOT_BYTES + entry_bytes(cake__page_entry(page, slot));
    return slot;
}

static void insert_slot(cake__page_t *page, size_t slot, uint16_t offset, size_t len)
{
    memmove(page->slots + slot + 1, page->slots + slot, (page->count - slot) * SLOT_BYTES);
    page->slots[slot] = offset;
    page->count++;
    page->used = (uint16_t)(page->used + SLOT_BYTES + len);
}

const uint8_t *cake__page_insert(cake__page_t *page, size_t slot, const cake__packed_t *entry)
{
    page->heap = (uint16_t)(page->heap - entry->len);
    insert_slot(page, slot, page->heap, entry->len);
    return memcpy((uint8_t *)page + page->heap, entry->bytes, entry->len);
}

uint16_t cake__page_remove(cake__page_t *page, size_t slot)
{
    const uint16_t offset = page->slots[slot];
    page->used = (uint16_t)(page->used - SLOT_BYTES - entry_bytes(cake__page_entry(page, slot)));
    page->count--;
    memmove(page->slots + slot, page->slots + slot + 1, (page->count - slot) * SLOT_BYTES);
    return offset;
}

void cake__page_restore(cake__page_t *page, size_t slot, uint16_t offset)
{
    insert_slot(page, slot, offset, entry_bytes((const uint8_t *)page + offset));
}

/* A page gets an eighth more than it needs, so that many changes share the cost of a copy. */
static size_t size_for(const cake__page_pool_t *pool, size_t bytes)
{
    const size_t wanted = (size_t)cake__max_u64(bytes + bytes / 8, cake__max_u64(pool->page_min, 64));
    return (size_t)cake__min_u64(cake__size_class(wanted), CAKE__PAGE_BYTES);
}

cake__page_t *cake__page_new(cake__page_pool_t *pool, unsigned level, size_t bytes)
{
    const uint16_t size = (uint16_t)size_for(pool, HEADER_BYTES + SLOT_BYTES + bytes);
    cake__page_t *page = cake__malloc(pool->alloc, size);
    if (page != NULL)
        *page = (cake__page_t){NULL, pool->epoch, size, .heap = size, .used = HEADER_BYTES, .level = (uint16_t)level};
    return page;
}

cake__page_t *cake__page_copy(cake__page_pool_t *pool, const cake__page_t *page, size_t from, size_t to, size_t room)
{
    const bool is_whole = to - from == page->count;
    size_t bytes = is_whole ? page->used - HEADER_BYTES : 0;
    for (size_t slot = from; !is_whole && slot < to; slot++)
        bytes += SLOT_BYTES + entry_bytes(cake__page_entry(page, slot));
    cake__page_t *copy = cake__page_new(pool, page->level, bytes + room);
    if (copy == NULL)
        return NULL;
    size_t heap = copy->heap;
    for (size_t slot = from; slot < to; slot++) {
        const uint8_t *entry = cake__page_entry(page, slot);
        const size_t len = entry_bytes(entry);
        heap -= len;
        memcpy((uint8_t *)copy + heap, entry, len);
        copy->slots[slot - from] = (uint16_t)heap;
    }
    copy->heap = (uint16_t)heap;
    copy->used = (uint16_t)(HEADER_BYTES + bytes);
    copy->count = (uint16_t)(to - from);
    return copy;
}

/* ---- The pool ---------------------------------------------------------------------------------------------------- */

static void push_page(cake__page_t **list, cake__page_t *page)
{
    page->next = *list;
    *list = page;
}

static cake__page_t *pop_page(cake__page_t **list)
{
    cake__page_t *page = *list;
    *list = page->next;
    return page;
}

void cake__page_retire(cake__page_pool_t *pool, cake__page_t *page)
{
    if (pool->hold == NULL || !cake__page_pool_shares(pool, page->epoch)) {
        push_page(&pool->retired, page);
        return;
    }
    push_page(&pool->hold->pages[pool->part], page);
    pool->hold->bytes[pool->part] += page->size != 0 ? page->size : body_of(page)->len;
    pool->hold->count++;
}

/* Gives an entry its own blobs. Returns false if there is no memory. */
static bool clone_blobs(cake__page_pool_t *pool, uint8_t *entry)
{
    const unsigned flags = flags_of(entry);
    cake__scored_t fields;
    cake__packed_t packed;
    if (value_code(flags) != CAKE__BLOB_LENGTH && name_code(flags) != CAKE__BLOB_LENGTH)
        return true;
    cake__entry_unpack(entry, &fields);
    if (!cake__entry_pack(pool, &fields, &packed))
        return false;
    memcpy(entry, packed.bytes, packed.len);
    return true;
}

/* The clone counts only the entries that it already owns, so the pool can take it apart after a failure. */
cake__page_t *cake__page_clone(cake__page_pool_t *pool, const cake__page_t *page)
{
    cake__page_t *clone = cake__memdup(pool->alloc, page, page->size);
    if (clone == NULL)
        return NULL;
    clone->epoch = pool->epoch;
    for (clone->count = 0; clone->count < page->count; clone->count++) {
        uint8_t *entry = (uint8_t *)clone + clone->slots[clone->count];
        if (!clone_blobs(pool, entry))
            break;
        if (page->level == 0)
            continue;
        cake__page_link_t link = cake__page_link(page, clone->count);
        if ((link.child = cake__page_clone(pool, link.child)) == NULL) {
            cake__entry_retire_blobs(pool, entry);
            break;
        }
        cake__page_set_link(clone, clone->count, link);
    }
    if (clone->count == page->count)
        return clone;
    push_page(&pool->dropped, clone);
    return NULL;
}

/* Frees the pages and blobs of a list, and returns the rest of the budget. */
static size_t free_pages(const cake__page_pool_t *pool, cake__page_t **list, size_t budget)
{
    for (; budget > 0 && *list != NULL; budget--)
        cake__free(pool->alloc, pop_page(list));
    return budget;
}

static void take_apart(cake__page_pool_t *pool, cake__page_t *page)
{
    for (size_t slot = 0; slot < page->count; slot++) {
        cake__entry_retire_blobs(pool, cake__page_entry(page, slot));
        if (page->level > 0)
            push_page(&pool->dropped, cake__page_link(page, slot).child);
    }
    cake__page_retire(pool, page);
}

size_t cake__page_pool_collect(cake__page_pool_t *pool, size_t budget)
{
    cake__page_hold_t *hold = pool->hold;
    pool->part = CAKE__NO_PART;
    (void)free_pages(pool, &pool->retired, SIZE_MAX);
    if (hold != NULL && hold->count > 0) {
        const size_t given = budget;
        for (unsigned part = atomic_load(&hold->unsaved_parts); part < CAKE__SNAPSHOT_PARTS; part++)
            budget = free_pages(pool, &hold->pages[part], budget);
        hold->count -= given - budget;
    }
    while (budget > 0 && pool->dropped != NULL) {
        const size_t cost = pool->dropped->count / ENTRIES_PER_FREE;
        take_apart(pool, pop_page(&pool->dropped));
        budget -= (size_t)cake__min_u64(budget, cost + (SIZE_MAX - free_pages(pool, &pool->retired, SIZE_MAX)));
    }
    return budget;
}
