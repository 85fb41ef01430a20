#include "types/encoding/run.h"

#include "base/bytes.h"

#define END_BYTES sizeof(uint16_t)
#define FIRST_AT  offsetof(cake__page_t, slots)
#define LENGTH_AT (FIRST_AT + CAKE__DIGIT_BYTES)
#define ENDS_AT   (LENGTH_AT + END_BYTES)

static uint64_t first_of(const cake__page_t *run)
{
    return cake__load_be((const uint8_t *)run + FIRST_AT, CAKE__DIGIT_BYTES);
}

static cake_slice_t value_at(const cake__page_t *run, size_t slot)
{
    const uint8_t *ends = (const uint8_t *)run + ENDS_AT;
    const size_t len = (size_t)cake__load_le((const uint8_t *)run + LENGTH_AT, END_BYTES);
    if (len != 0)
        return cake__slice(ends + slot * len, len);
    const size_t start = slot == 0 ? 0 : (size_t)cake__load_le(ends + (slot - 1) * END_BYTES, END_BYTES);
    return cake__slice(ends + run->count * END_BYTES + start,
                       (size_t)cake__load_le(ends + slot * END_BYTES, END_BYTES) - start);
}

void cake__run_read(const cake__page_t *run, size_t slot, uint8_t *digit, cake__scored_t *out)
{
    if (digit != NULL)
        cake__store_be(digit, first_of(run) + slot, CAKE__DIGIT_BYTES);
    *out = (cake__scored_t){0, cake__slice(digit, CAKE__DIGIT_BYTES), value_at(run, slot)};
}

/* A shorter name precedes the digit that it begins, and a longer name follows the digit with which it begins. */
bool cake__run_search(const cake__page_t *run, const cake__search_t *search, size_t *slot)
{
    uint8_t digit[CAKE__DIGIT_BYTES] = {0};
    if (search->name.len > 0)
        memcpy(digit, search->name.data, (size_t)cake__min_u64(search->name.len, sizeof digit));
    const uint64_t number = cake__load_be(digit, sizeof digit), first = first_of(run);
    if (search->score != 0 || number < first || number - first >= run->count) {
        *slot = search->score == 0 && number < first ? 0 : run->count;
        return false;
    }
    *slot = (size_t)(number - first) + (search->name.len > sizeof digit);
    return search->name.len == sizeof digit;
}

/* Returns the size of the leaf as a run, or 0 if it cannot be one. *len is 0 unless all values have that length. */
static size_t measure_run(const cake__page_t *leaf, uint64_t *first, size_t *len)
{
    size_t bytes = ENDS_AT;
    for (size_t slot = 0; slot < leaf->count; slot++) {
        cake__scored_t entry;
        cake__entry_unpack(cake__page_entry(leaf, slot), &entry);
        if (entry.name.len != CAKE__DIGIT_BYTES || entry.score != 0 || entry.expires_ms != 0 ||
            cake__entry_has_blob(cake__page_entry(leaf, slot)))
            return 0;
        const uint64_t number = cake__load_be(entry.name.data, CAKE__DIGIT_BYTES);
        *first = slot == 0 ? number : *first;
        if (number != *first + slot)
            return 0;
        *len = slot == 0 || entry.value.len == *len ? entry.value.len : 0;
        bytes += entry.value.len;
    }
    return bytes + (*len == 0 ? leaf->count * END_BYTES : 0);
}

cake__page_t *cake__run_new(cake__page_pool_t *pool, const cake__page_t *leaf)
{
    uint64_t first = 0;
    size_t len = 0;
    const size_t size = measure_run(leaf, &first, &len);
    uint8_t *bytes = size == 0 ? NULL : cake__page_pool_new(pool, size);
    if (bytes == NULL)
        return NULL;
    cake__page_t *run = (void *)bytes;
    *run = (cake__page_t){{NULL, pool->epoch, (uint32_t)size}, .count = leaf->count};
    cake__store_be(bytes + FIRST_AT, first, CAKE__DIGIT_BYTES);
    cake__store_le(bytes + LENGTH_AT, len, END_BYTES);
    uint8_t *values = bytes + ENDS_AT + (len == 0 ? leaf->count * END_BYTES : 0);
    for (size_t slot = 0, end = 0; slot < leaf->count; slot++) {
        cake__scored_t entry;
        cake__entry_unpack(cake__page_entry(leaf, slot), &entry);
        memcpy(values + end, entry.value.data, entry.value.len);
        end += entry.value.len;
        if (len == 0)
            cake__store_le(bytes + ENDS_AT + slot * END_BYTES, end, END_BYTES);
    }
    return run;
}

/* The values come from inside a page, so packing them again needs no blob. */
cake__page_t *cake__run_expand(cake__page_pool_t *pool, const cake__page_t *run)
{
    cake__page_pool_t packing = {.packs_values = true};
    size_t bytes = 0;
    for (size_t slot = 0; slot < run->count; slot++)
        bytes += CAKE__DIGIT_BYTES + cake__entry_value_bytes(value_at(run, slot).len);
    cake__page_t *leaf = cake__page_new(pool, 0, bytes, run->count);
    for (size_t slot = 0; leaf != NULL && slot < run->count; slot++) {
        uint8_t digit[CAKE__DIGIT_BYTES];
        cake__scored_t entry;
        cake__packed_t packed;
        cake__run_read(run, slot, digit, &entry);
        (void)cake__entry_pack(&packing, &entry, &packed);
        (void)cake__page_insert(leaf, slot, &packed);
    }
    return leaf;
}
