#include "resp/commands/items.h"

#include "base/sort.h"
#include "types/order.h"

void cake__items_init(cake__items_t *items, const cake_alloc_t *alloc)
{
    *items = (cake__items_t){.alloc = alloc};
    cake__buf_init(&items->bytes, alloc);
}

void cake__items_free(cake__items_t *items)
{
    cake__free(items->alloc, items->all);
    cake__buf_free(&items->bytes);
}

/* Until they are sorted, the data of a slice is its place in `bytes`, which may move. */
static cake_slice_t keep(cake__items_t *items, cake_slice_t from)
{
    const cake_slice_t kept = cake__slice((const void *)(uintptr_t)items->bytes.len, from.len);
    cake__put_bytes(&items->bytes, from.data, from.len);
    return kept;
}

void cake__items_add(cake__items_t *items, const cake__item_t *item)
{
    cake__item_t *all = cake__grow(items->alloc, items->all, items->count, &items->capacity, sizeof *all);
    if (all == NULL) {
        items->err = CAKE_ENOMEM;
        return;
    }
    items->all = all;
    all[items->count] = *item;
    all[items->count].name = keep(items, item->name);
    all[items->count++].value = keep(items, item->value);
}

static int by_name(const void *a, const void *b)
{
    const cake_slice_t one = ((const cake__item_t *)a)->name, two = ((const cake__item_t *)b)->name;
    size_t len = (size_t)cake__min_u64(one.len, two.len);
    int order = len == 0 ? 0 : memcmp(one.data, two.data, len);
    return order != 0 ? order : (one.len > two.len) - (one.len < two.len);
}

static int by_score(const void *a, const void *b)
{
    double one = ((const cake__item_t *)a)->score, two = ((const cake__item_t *)b)->score;
    return one == two ? by_name(a, b) : one < two ? -1 : 1;
}

void cake__items_sort(cake__items_t *items, bool has_scores)
{
    for (size_t i = 0; i < items->count; i++) {
        items->all[i].name.data = items->bytes.data + (uintptr_t)items->all[i].name.data;
        items->all[i].value.data = items->bytes.data + (uintptr_t)items->all[i].value.data;
    }
    if (items->count > 1)
        cake__sort(items->all, items->count, sizeof *items->all, has_scores ? by_score : by_name);
}

void cake__items_order(cake__items_t *items)
{
    if (items->count > 1)
        cake__sort(items->all, items->count, sizeof *items->all, by_score);
}

static bool on_found(void *arg, const cake__element_t *found)
{
    cake__items_t *items = arg;
    cake__item_t item = {.name = found->name, .value = found->value, .expires_ms = found->expires_ms};
    if (found->value.len == sizeof(uint64_t))
        item.score = cake__score_of(cake__load_be(found->value.data, sizeof(uint64_t)));
    cake__items_add(items, &item);
    return items->err == 0;
}

cake__items_t cake__items_of(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key)
{
    cake__items_t items;
    cake__items_init(&items, call->plan->alloc);
    cake__elements_walk(call->plan, kind, key, NULL, 0, on_found, &items);
    if (items.err != 0 || items.bytes.err != 0) {
        call->plan->err = CAKE_ENOMEM;
        items.count = 0;
    }
    cake__items_sort(&items, kind == CAKE__KEY_SORTED);
    return items;
}

bool cake__items_range(size_t count, int64_t from, int64_t to, size_t *first, size_t *last)
{
    int64_t len = (int64_t)count;
    from = from < 0 ? (from + len < 0 ? 0 : from + len) : from;
    to = to < 0 ? to + len : to >= len ? len - 1 : to;
    *first = (size_t)from;
    *last = (size_t)to;
    return to >= 0 && from <= to && from < len;
}
