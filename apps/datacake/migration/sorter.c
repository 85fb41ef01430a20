#include "migration/sorter.h"

#include <assert.h>
#include <stdlib.h>

#define FULL_BYTES   (6u << 20)
#define MEMORY_BYTES (FULL_BYTES + sizeof(sorted_item_t) + SORTER_ITEM_MAX)

static cake_slice_t slice_copy(char *to, cake_slice_t from)
{
    if (from.len > 0)
        memcpy(to, from.data, from.len);
    return (cake_slice_t){to, from.len};
}

bool sorter_add(sorter_t *sorter, const sorted_item_t *item)
{
    const size_t len = item->name.len + item->value.len, alignment = _Alignof(sorted_item_t);
    assert(!sorter_is_full(sorter) && len <= SORTER_ITEM_MAX);
    if (sorter->memory == NULL)
        sorter->memory = malloc(MEMORY_BYTES);
    if (sorter->items == NULL)
        sorter->items = calloc(MEMORY_BYTES / sizeof(sorted_item_t), sizeof(sorted_item_t *));
    if (sorter->memory == NULL || sorter->items == NULL)
        return false;
    sorted_item_t *copy = (void *)(sorter->memory + sorter->used);
    char *bytes = (char *)(copy + 1);
    *copy = *item;
    copy->name = slice_copy(bytes, item->name);
    copy->value = slice_copy(bytes + item->name.len, item->value);
    sorter->items[sorter->count++] = copy;
    sorter->used += sizeof(*copy) + (len + alignment - 1) / alignment * alignment;
    return true;
}

bool sorter_is_full(const sorter_t *sorter)
{
    return sorter->used >= FULL_BYTES;
}

static int compare_items(const void *first, const void *second)
{
    const cake_slice_t a = (*(sorted_item_t *const *)first)->name, b = (*(sorted_item_t *const *)second)->name;
    const int order = memcmp(a.data, b.data, a.len < b.len ? a.len : b.len);
    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

void sorter_sort(sorter_t *sorter)
{
    if (sorter->count > 1)
        qsort(sorter->items, sorter->count, sizeof(sorted_item_t *), compare_items);
}

void sorter_clear(sorter_t *sorter)
{
    sorter->used = sorter->count = 0;
}

void sorter_free(sorter_t *sorter)
{
    free(sorter->memory);
    free(sorter->items);
    *sorter = (sorter_t){0};
}
