#include "types/encoding/page.h"

#include "base/bytes.h"

#define HEADER_BYTES offsetof(cake__page_t, slots)
#define SLOT_BYTES   sizeof(uint16_t)
#define NAME_SHIFT   7u /* The first two bytes of an entry hold the length of the value, that of the name, and flags. */
#define HAS_SCORE    (1u << 14)
#define HAS_EXPIRY   (1u << 15)

#define MEDIUM_CODE (CAKE__BLOB_LENGTH - 1) /* A value with this code starts with a u16 that holds its length. */

#define ENTRIES_PER_FREE 32u /* Visiting this many entries takes about as long as freeing one block. */
#define ENTRIES_MIN      24u /* A full page has about this many entries or more, so its unused end is small. */

static cake__pooled_t *load_blob(const uint8_t *at)
{
    void *blob;
    memcpy(&blob, at, sizeof blob);
    return blob;
}

static cake_slice_t bytes_of(const cake__pooled_t *blob)
{
    return cake__slice(blob + 1, blob->size - sizeof *blob);
}

/* Writes the address of a new blob with these bytes. Returns false if there is no memory. */
static bool store_blob(const cake__page_pool_t *pool, cake_slice_t bytes, uint8_t *at)
{
    const size_t size = sizeof(cake__pooled_t) + bytes.len;
    cake__pooled_t *blob = size > UINT32_MAX ? NULL : cake__page_pool_new(pool, size);
    if (blob == NULL)
        return false;
    *blob = (cake__pooled_t){NULL, pool->epoch, (uint32_t)size};
    memcpy(blob + 1, bytes.data, bytes.len);
    memcpy(at, (const void *)&blob, sizeof(void *));
    return true;
}

static void push_block(cake__pooled_t **list, cake__pooled_t *block)
{
    block->next = *list;
    *list = block;
}

static cake__pooled_t *pop_block(cake__pooled_t **list)
{
    cake__pooled_t *block = *list;
    *list = block->next;
    return block;
}

static void retire_block(cake__page_pool_t *pool, cake__pooled_t *block)
{
    if (pool->hold == NULL || !cake__page_pool_shares(pool, block->epoch)) {
        push_block(&pool->retired, block);
        return;
    }
    push_block(&pool->hold->pages[pool->part], block);
    pool->hold->bytes[pool->part] += block->size;
    pool->hold->count++;
}

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

static unsigned load_u16(const uint8_t *at)
{
    uint16_t number;
    memcpy(&number, at, sizeof number);
    return number;
}

static unsigned flags_of(const uint8_t *packed)
{
    return load_u16(packed);
}

static unsigned value_code(unsigned flags)
{
    return flags & CAKE__BLOB_LENGTH;
}

static unsigned name_code(unsigned flags)
{
    return flags >> NAME_SHIFT & CAKE__BLOB_LENGTH;
}

static size_t name_bytes(unsigned flags)
{
    return name_code(flags) == CAKE__BLOB_LENGTH ? sizeof(void *) : name_code(flags);
}

static inline size_t name_offset(const uint8_t *packed)
{
    const unsigned code = value_code(flags_of(packed));
    if (code < MEDIUM_CODE)
        return sizeof(uint16_t) + code;
    return code == MEDIUM_CODE ? 2 * sizeof(uint16_t) + load_u16(packed + sizeof(uint16_t))
                               : sizeof(uint16_t) + sizeof(void *);
}

static size_t entry_bytes(const uint8_t *packed)
{
    const unsigned flags = flags_of(packed);
    return name_offset(packed) + name_bytes(flags) + (flags & HAS_SCORE ? sizeof(uint64_t) : 0) +
           (flags & HAS_EXPIRY ? sizeof(uint64_t) : 0);
}

static inline cake_slice_t read_value(const uint8_t *packed)
{
    const unsigned code = value_code(flags_of(packed));
    const uint8_t *at = packed + sizeof(uint16_t);
    if (code < MEDIUM_CODE)
        return cake__slice(at, code);
    return code == MEDIUM_CODE ? cake__slice(at + sizeof(uint16_t), load_u16(at)) : bytes_of(load_blob(at));
}

static inline cake_slice_t read_name(const uint8_t **at, unsigned flags)
{
    const uint8_t *name = *at;
    *at += name_bytes(flags);
    return name_code(flags) != CAKE__BLOB_LENGTH ? cake__slice(name, name_code(flags)) : bytes_of(load_blob(name));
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
    const uint8_t *at = packed + name_offset(packed);
    out->value = read_value(packed);
    out->name = read_name(&at, flags);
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
        if (!store_blob(pool, field, out->bytes + out->len))
            return false;
        out->len += sizeof(void *);
    }
    *flags |= (uint16_t)(cake__min_u64(field.len, CAKE__BLOB_LENGTH) << shift);
    return true;
}

static bool append_value(cake__page_pool_t *pool, cake_slice_t value, uint16_t *flags, cake__packed_t *out)
{
    if (value.len < MEDIUM_CODE || value.len > (pool->packs_values ? CAKE__PACKED_VALUE_MAX : MEDIUM_CODE))
        return append_field(pool, value, 0, flags, out);
    append_bytes(out, &(uint16_t){(uint16_t)value.len}, sizeof(uint16_t));
    append_bytes(out, value.data, value.len);
    *flags |= MEDIUM_CODE;
    return true;
}

bool cake__entry_pack(cake__page_pool_t *pool, const cake__scored_t *entry, cake__packed_t *out)
{
    uint16_t flags = (uint16_t)((entry->score != 0 ? HAS_SCORE : 0) | (entry->expires_ms != 0 ? HAS_EXPIRY : 0));
    out->len = sizeof flags;
    const bool has_memory =
        append_value(pool, entry->value, &flags, out) && append_field(pool, entry->name, NAME_SHIFT, &flags, out);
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
        retire_block(pool, load_blob(packed + sizeof(uint16_t)));
    if (name_code(flags) == CAKE__BLOB_LENGTH)
        retire_block(pool, load_blob(packed + name_offset(packed)));
}

bool cake__entry_has_blob(const uint8_t *packed)
{
    return value_code(flags_of(packed)) == CAKE__BLOB_LENGTH || name_code(flags_of(packed)) == CAKE__BLOB_LENGTH;
}

size_t cake__entry_value_bytes(size_t len)
{
    return (len < MEDIUM_CODE ? 1 : 2) * sizeof(uint16_t) + len;
}

/* The first *common bytes of the names are known to be equal, and the function raises that number. Comparing eight
 * bytes at a time is faster than a call of memcmp for the usual short names. */
static inline int compare_names(cake_slice_t left, cake_slice_t right, size_t *common)
{
    const uint8_t *a = left.data, *b = right.data;
    const size_t len = left.len < right.len ? left.len : right.len;
    if (len < sizeof(uint64_t) || len >= CAKE__BLOB_LENGTH)
        return cake__slice_compare(left, right);
    const size_t last = len - sizeof(uint64_t);
    for (size_t at = *common;; at += sizeof(uint64_t)) {
        at = at < last ? at : last;
        const uint64_t x = cake__load_be(a + at, sizeof x), y = cake__load_be(b + at, sizeof y);
        if (x != y || at == last) {
            *common = at;
            return x != y ? (x < y ? -1 : 1) : (left.len > right.len) - (left.len < right.len);
        }
    }
}

/* Works like compare_names. An entry with another score has no bytes in common with the key. */
static inline int compare_entry(const uint8_t *packed, const cake__search_t *search, size_t *common)
{
    const unsigned flags = flags_of(packed);
    const uint8_t *at = packed + name_offset(packed);
    const cake_slice_t name = read_name(&at, flags);
    const uint64_t score = read_number(&at, flags & HAS_SCORE);
    if (score == search->score)
        return compare_names(name, search->name, common);
    *common = 0;
    return score < search->score ? -1 : 1;
}

/* ---- Pages ------------------------------------------------------------------------------------------------------- */

/* A search that has stayed at one end of the order so far tries that end first, which suits lists and streams. */
bool cake__page_search(const cake__page_t *page, cake__search_t *search, size_t *slot)
{
    const size_t ignored = page->level > 0;
    size_t from = ignored, to = page->count, low_common = search->low_common, high_common = search->high_common;
    size_t probe = search->has_low == search->has_high ? (from + to) / 2 : search->has_low ? to - 1 : from;
    int order = -1;
    for (; order != 0 && from < to; probe = (from + to) / 2) {
        size_t common = low_common < high_common ? low_common : high_common;
        __builtin_prefetch(cake__page_entry(page, (from + probe) / 2));
        __builtin_prefetch(cake__page_entry(page, (probe + to) / 2));
        order = compare_entry(cake__page_entry(page, probe), search, &common);
        if (order <= 0) {
            from = probe + 1;
            low_common = common;
        } else {
            to = probe;
            high_common = common;
        }
    }
    search->low_common = low_common;
    search->high_common = high_common;
    search->has_low |= from > ignored;
    search->has_high |= from < page->count;
    *slot = from - (order == 0 ? 1 : ignored);
    return order == 0;
}

/* Returns the largest size of a page whose entries have this average size. */
static size_t limit_for(size_t bytes, size_t count)
{
    if (bytes * ENTRIES_MIN <= count * CAKE__PAGE_BYTES)
        return CAKE__PAGE_BYTES;
    return cake__size_class((size_t)cake__min_u64(bytes * ENTRIES_MIN / count, CAKE__SMALL_BLOCK_MAX));
}

/* A page that is more than seven eighths full would soon be copied again. */
bool cake__page_needs_split(const cake__page_t *page, const cake__packed_t *entry)
{
    const size_t bytes = page->used + SLOT_BYTES + entry->len;
    return bytes > limit_for(bytes, page->count + 1u) / 8 * 7;
}

/* A run is a little smaller than its leaf, so the run of a full leaf could waste most of a size step.
 * The estimate leaves out the slots, names and lengths, and adds two bytes for the end of each value. */
bool cake__page_fills_run(const cake__page_t *page, const cake__packed_t *entry)
{
    const size_t count = page->count + 1u, bytes = page->used + SLOT_BYTES + entry->len, size = page->block.size;
    const size_t saved = CAKE__DIGIT_BYTES + (value_code(flags_of(entry->bytes)) == MEDIUM_CODE ? 2 : 1) * SLOT_BYTES;
    const size_t smaller_class = size - cake__size_step(size);
    return bytes + CAKE__DIGIT_BYTES + SLOT_BYTES > smaller_class + count * saved && size >= limit_for(bytes, count) &&
           page->count > 1;
}

size_t cake__page_middle(const cake__page_t *page)
{
    size_t slot = 0;
    CAKE_ASSERT(page->count > 1);
    for (size_t bytes = 0; bytes < page->used / 2 && slot + 1 < page->count; slot++)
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

const uint8_t *cake__page_fill_hole(const cake__page_pool_t *pool, cake__page_t *page, size_t slot,
                                    const cake__packed_t *entry)
{
    uint8_t *hole = (uint8_t *)page + page->hole;
    if (page->hole == 0 || page->hole_age == pool->age || entry_bytes(hole) < entry->len ||
        HEADER_BYTES + (page->count + 1u) * SLOT_BYTES > page->heap)
        return NULL;
    insert_slot(page, slot, page->hole, entry->len);
    page->hole = 0;
    return memcpy(hole, entry->bytes, entry->len);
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
cake__page_t *cake__page_new(cake__page_pool_t *pool, unsigned level, size_t bytes, size_t count)
{
    const size_t needed = HEADER_BYTES + count * SLOT_BYTES + bytes;
    const uint64_t wanted = cake__max_u64(needed + needed / 8, cake__max_u64(pool->page_min, 64));
    const size_t size =
        cake__size_class((size_t)cake__max_u64(needed, cake__min_u64(wanted, limit_for(needed, count))));
    CAKE_ASSERT(size <= CAKE__SMALL_BLOCK_MAX);
    cake__page_t *page = cake__page_pool_new(pool, size);
    if (page != NULL)
        *page = (cake__page_t){{NULL, pool->epoch, (uint32_t)size},
                               .heap = (uint16_t)size,
                               .used = HEADER_BYTES,
                               .level = (uint16_t)level};
    return page;
}

cake__page_t *cake__page_copy(cake__page_pool_t *pool, const cake__page_t *page, size_t from, size_t to, size_t room)
{
    const bool is_whole = to - from == page->count;
    size_t bytes = is_whole ? cake__page_entry_bytes(page) : 0;
    for (size_t slot = from; !is_whole && slot < to; slot++)
        bytes += entry_bytes(cake__page_entry(page, slot));
    cake__page_t *copy = cake__page_new(pool, page->level, bytes + room, to - from + (room > 0));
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
    copy->used = (uint16_t)(HEADER_BYTES + (to - from) * SLOT_BYTES + bytes);
    copy->count = (uint16_t)(to - from);
    return copy;
}

/* ---- The pool ---------------------------------------------------------------------------------------------------- */

void cake__page_retire(cake__page_pool_t *pool, cake__page_t *page)
{
    retire_block(pool, &page->block);
}

void cake__page_drop(cake__page_pool_t *pool, cake__page_t *page)
{
    push_block(&pool->dropped, &page->block);
}

/* Gives an entry its own blobs. Returns false, and leaves the entry without any, if there is no memory. */
static bool clone_blobs(cake__page_pool_t *pool, uint8_t *entry)
{
    const bool has_long_value = value_code(flags_of(entry)) == CAKE__BLOB_LENGTH;
    uint8_t *value = entry + sizeof(uint16_t), *name = entry + name_offset(entry);
    if (has_long_value && !store_blob(pool, bytes_of(load_blob(value)), value))
        return false;
    if (name_code(flags_of(entry)) != CAKE__BLOB_LENGTH || store_blob(pool, bytes_of(load_blob(name)), name))
        return true;
    if (has_long_value)
        retire_block(pool, load_blob(value));
    return false;
}

/* The clone counts only the entries that it already owns, so the pool can take it apart after a failure. */
cake__page_t *cake__page_clone(cake__page_pool_t *pool, const cake__page_t *page)
{
    cake__page_t *clone = cake__page_pool_new(pool, page->block.size);
    if (clone == NULL)
        return NULL;
    memcpy(clone, page, page->block.size);
    clone->block.epoch = pool->epoch;
    if (cake__page_is_run(page))
        return clone;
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
    cake__page_drop(pool, clone);
    return NULL;
}

/* Frees the pages and blobs of a list, and returns the rest of the budget. */
static size_t free_pages(const cake__page_pool_t *pool, cake__pooled_t **list, size_t budget)
{
    for (; budget > 0 && *list != NULL; budget--) {
        cake__pooled_t *block = pop_block(list);
        if (pool->cells != NULL)
            cake__cells_free(pool->cells, block, block->size);
        else
            cake__free(pool->alloc, block);
    }
    return budget;
}

static void take_apart(cake__page_pool_t *pool, cake__page_t *page)
{
    for (size_t slot = 0; !cake__page_is_run(page) && slot < page->count; slot++) {
        cake__entry_retire_blobs(pool, cake__page_entry(page, slot));
        if (page->level > 0)
            cake__page_drop(pool, cake__page_link(page, slot).child);
    }
    cake__page_retire(pool, page);
}

size_t cake__page_pool_collect(cake__page_pool_t *pool, size_t budget)
{
    cake__page_hold_t *hold = pool->hold;
    pool->age++;
    pool->part = CAKE__NO_PART;
    (void)free_pages(pool, &pool->retired, SIZE_MAX);
    if (hold != NULL && hold->count > 0) {
        const size_t given = budget;
        for (unsigned part = atomic_load(&hold->unsaved_parts); part < CAKE__SNAPSHOT_PARTS; part++)
            budget = free_pages(pool, &hold->pages[part], budget);
        hold->count -= given - budget;
    }
    while (budget > 0 && pool->dropped != NULL) {
        cake__page_t *page = CAKE_CONTAINER_OF(pop_block(&pool->dropped), cake__page_t, block);
        const size_t cost = page->count / ENTRIES_PER_FREE;
        take_apart(pool, page);
        budget -= (size_t)cake__min_u64(budget, cost + (SIZE_MAX - free_pages(pool, &pool->retired, SIZE_MAX)));
    }
    return budget;
}
