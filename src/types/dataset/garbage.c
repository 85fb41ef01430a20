#include "types/dataset/garbage.h"

#include "types/dataset/dataset.h"

#define ITEMS_KEPT 1024u

void cake__garbage_init(cake__garbage_t *garbage, const cake_alloc_t *alloc)
{
    cake__cells_init(&garbage->cells, alloc);
    garbage->pages = (cake__page_pool_t){alloc, &garbage->cells, .hold = &garbage->hold, .part = CAKE__NO_PART};
    garbage->index_pages = (cake__page_pool_t){alloc};
}

static bool reserve_items(const cake_alloc_t *alloc, cake__garbage_list_t *list, size_t count)
{
    while (list->capacity < list->count + count) {
        void *larger = cake__grow(alloc, list->items, list->capacity, &list->capacity, sizeof *list->items);
        if (larger == NULL)
            return false;
        list->items = larger;
    }
    return true;
}

static void free_list(const cake_alloc_t *alloc, cake__garbage_list_t *list)
{
    cake__free(alloc, list->items);
    *list = (cake__garbage_list_t){0};
}

bool cake__garbage_reserve(cake__garbage_t *garbage, size_t count)
{
    return reserve_items(garbage->pages.alloc, &garbage->arrivals, count);
}

/* The function takes constant time, because the pool and free_databases do the rest. */
static void dispose_item(cake__garbage_t *garbage, cake__garbage_item_t item)
{
    cake__database_t *database = item.block;
    switch (item.kind) {
    case CAKE__GARBAGE_BLOCK:
        cake__free(garbage->pages.alloc, item.block);
        break;
    case CAKE__GARBAGE_STRING:
        cake__body_free(item.block, CAKE__KEY_STRING, &garbage->cells);
        break;
    case CAKE__GARBAGE_OBJECT:
        cake__object_free(item.block, &garbage->pages);
        break;
    case CAKE__GARBAGE_LEAF:
        cake__order_clear(&garbage->pages, &(cake__order_t){item.block});
        break;
    case CAKE__GARBAGE_DATABASE:
        cake__order_clear(&garbage->index_pages, &database->by_name);
        cake__order_clear(&garbage->index_pages, &database->by_expiry);
        cake__order_clear(&garbage->index_pages, &database->by_field_expiry);
        database->next_garbage = garbage->databases;
        garbage->databases = database;
        break;
    }
}

void cake__garbage_hold(cake__garbage_t *garbage, cake__garbage_item_t item, uint64_t bytes)
{
    CAKE_ASSERT(garbage->arrivals.count < garbage->arrivals.capacity);
    garbage->arrivals.items[garbage->arrivals.count++] = item;
    garbage->hold.bytes[item.part] += bytes + sizeof item;
}

void cake__garbage_add(cake__garbage_t *garbage, cake__garbage_item_t item, uint64_t bytes)
{
    if (cake__page_hold_covers(&garbage->hold, item.part))
        cake__garbage_hold(garbage, item, bytes);
    else
        dispose_item(garbage, item);
}

uint64_t cake__garbage_held_bytes(const cake__garbage_t *garbage)
{
    uint64_t bytes = 0;
    for (unsigned part = atomic_load(&garbage->hold.unsaved_parts); part > 0; part--)
        bytes += garbage->hold.bytes[part - 1];
    return bytes;
}

/* ---- Collecting -------------------------------------------------------------------------------------------------- */

/* Without memory for its list, an item stays among the arrivals. */
static void sort_arrivals(cake__garbage_t *garbage)
{
    cake__garbage_list_t *arrivals = &garbage->arrivals;
    for (; arrivals->count > 0; arrivals->count--) {
        const cake__garbage_item_t item = arrivals->items[arrivals->count - 1];
        cake__garbage_list_t *held = &garbage->held[item.part];
        if (!cake__page_hold_covers(&garbage->hold, item.part)) {
            dispose_item(garbage, item);
            continue;
        }
        if (!reserve_items(garbage->pages.alloc, held, 1))
            return;
        held->items[held->count++] = item;
        garbage->held_count++;
    }
    if (arrivals->capacity > ITEMS_KEPT)
        free_list(garbage->pages.alloc, arrivals);
}

/* The next two functions return the rest of the budget. */
static size_t free_saved_parts(cake__garbage_t *garbage, size_t budget)
{
    for (unsigned part = atomic_load(&garbage->hold.unsaved_parts);
         part < CAKE__SNAPSHOT_PARTS && garbage->held_count > 0 && budget > 0; part++) {
        cake__garbage_list_t *held = &garbage->held[part];
        for (; held->count > 0 && budget > 0; budget--, garbage->held_count--)
            dispose_item(garbage, held->items[--held->count]);
        if (held->count == 0 && held->capacity > 0)
            free_list(garbage->pages.alloc, held);
    }
    return budget;
}

static size_t free_databases(cake__garbage_t *garbage, size_t budget)
{
    for (cake__database_t *database; budget > 0 && (database = garbage->databases) != NULL; budget--) {
        cake__object_t *object = cake__key_table_drain(&database->objects, garbage->pages.alloc);
        cake__object_free(object, &garbage->pages);
        if (object == NULL) {
            garbage->databases = database->next_garbage;
            cake__free(garbage->pages.alloc, database->census);
            cake__free(garbage->pages.alloc, database);
        }
    }
    return budget;
}

bool cake__garbage_collect(cake__garbage_t *garbage, size_t budget)
{
    sort_arrivals(garbage);
    budget = free_databases(garbage, free_saved_parts(garbage, budget));
    return cake__page_pool_collect(&garbage->index_pages, cake__page_pool_collect(&garbage->pages, budget)) == 0;
}

void cake__garbage_free(cake__garbage_t *garbage)
{
    (void)cake__garbage_collect(garbage, SIZE_MAX);
    free_list(garbage->pages.alloc, &garbage->arrivals);
}
