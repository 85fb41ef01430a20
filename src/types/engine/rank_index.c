#include "types/engine/rank_index.h"

#define EMPTY_BYTES   (sizeof(cake__rank_index_t) + 256u)
#define ENTRY_BYTES   16u         /* An entry of an order needs about this much in addition to its name and value. */
#define SMALL_BYTES   (16u << 10) /* An index up to this size is small. */
#define SMALL_BUDGET  (32u << 20)
#define IDLE_MS       300000u
#define STALE_LEAST   1024u /* An index may have this many stale marks, plus one for every two elements. */
#define STALE_AWAITED (4u * CAKE__MANY_MAX) /* This replaces STALE_LEAST while a command waits for the index. */
#define FREED_PAGES   8u                    /* So many pages of large indexes are freed after each command. */

/* ---- the indexes of a database ------------------------------------------------------------------------------------*/

void cake__rank_indexes_init(cake__rank_indexes_t *indexes, const cake_alloc_t *alloc)
{
    *indexes = (cake__rank_indexes_t){.pool.alloc = alloc};
    cake__list_init(&indexes->small);
    cake__list_init(&indexes->large);
    cake__list_init(&indexes->dropped);
}

static cake__rank_index_t *first_of(const cake__list_t *list)
{
    return cake__list_is_empty(list) ? NULL : CAKE_CONTAINER_OF(list->next, cake__rank_index_t, link);
}

cake__rank_index_t *cake__rank_index_new(cake__rank_indexes_t *indexes, cake__rank_index_t **home)
{
    cake__rank_index_t *index = cake__calloc(indexes->pool.alloc, 1, sizeof *index);
    if (index == NULL)
        return NULL;
    index->home = home;
    index->bytes = EMPTY_BYTES;
    cake__buf_init(&index->stale, indexes->pool.alloc);
    cake__list_init(&index->link);
    cake__list_push_back(&indexes->small, &index->link);
    return *home = index;
}

static void move_index(cake__rank_indexes_t *indexes, cake__rank_index_t *index, cake__list_t *list)
{
    indexes->small_bytes -= index->small_bytes;
    index->small_bytes = list == &indexes->small ? index->bytes : 0;
    indexes->small_bytes += index->small_bytes;
    cake__list_remove(&index->link);
    cake__list_push_back(list, &index->link);
}

void cake__rank_index_use(cake__rank_indexes_t *indexes, cake__rank_index_t *index, uint64_t now_ms)
{
    index->used_ms = now_ms;
    move_index(indexes, index, index->bytes <= SMALL_BYTES ? &indexes->small : &indexes->large);
}

void cake__rank_index_drop(cake__rank_indexes_t *indexes, cake__rank_index_t *index)
{
    if (index == NULL)
        return;
    CAKE_ASSERT(index->home != NULL && *index->home == index);
    *index->home = NULL;
    index->home = NULL;
    move_index(indexes, index, &indexes->dropped);
}

static void free_dropped(cake__rank_indexes_t *indexes, size_t pages)
{
    for (cake__rank_index_t *index; (index = first_of(&indexes->dropped)) != NULL;) {
        pages += (size_t)cake__min_u64(index->order.count, SMALL_BYTES / ENTRY_BYTES);
        cake__list_remove(&index->link);
        cake__order_clear(&indexes->pool, &index->order);
        cake__order_clear(&indexes->pool, &index->by_suffix);
        cake__order_clear(&indexes->pool, &index->expiring);
        cake__buf_free(&index->stale);
        cake__free(indexes->pool.alloc, index);
    }
    cake__page_pool_collect(&indexes->pool, pages);
}

static bool is_idle(const cake__rank_index_t *index, uint64_t now_ms)
{
    return index->used_ms + IDLE_MS <= now_ms;
}

void cake__rank_indexes_trim(cake__rank_indexes_t *indexes, uint64_t now_ms)
{
    cake__rank_index_t *index;
    while ((index = first_of(&indexes->small)) != NULL &&
           (indexes->small_bytes > SMALL_BUDGET || is_idle(index, now_ms)))
        cake__rank_index_drop(indexes, index);
    while ((index = first_of(&indexes->large)) != NULL && is_idle(index, now_ms))
        cake__rank_index_drop(indexes, index);
    free_dropped(indexes, FREED_PAGES);
}

void cake__rank_indexes_free(cake__rank_indexes_t *indexes)
{
    cake__rank_index_t *index;
    while ((index = first_of(&indexes->small)) != NULL || (index = first_of(&indexes->large)) != NULL)
        cake__rank_index_drop(indexes, index);
    free_dropped(indexes, 0);
    cake__page_pool_collect(&indexes->pool, SIZE_MAX);
}

/* ---- one index ----------------------------------------------------------------------------------------------------*/

void cake__rank_index_mark_stale(cake__rank_indexes_t *indexes, cake__rank_index_t *index, cake_slice_t suffix)
{
    cake__put_bytes(&index->stale, suffix.data, suffix.len);
    cake__put_u16(&index->stale, (uint16_t)suffix.len);
    if (index->stale.err != 0 ||
        ++index->stale_count > (index->is_awaited ? STALE_AWAITED : STALE_LEAST) + index->order.count / 2)
        cake__rank_index_drop(indexes, index);
}

cake_slice_t cake__rank_index_last_stale(const cake__rank_index_t *index)
{
    const uint8_t *end = index->stale.data + index->stale.len - sizeof(uint16_t);
    size_t len = (size_t)cake__load_le(end, sizeof(uint16_t));
    return cake__slice(end - len, len);
}

void cake__rank_index_pop_stale(cake__rank_index_t *index)
{
    index->stale.len -= cake__rank_index_last_stale(index).len + sizeof(uint16_t);
    index->stale_count--;
}

uint64_t cake__rank_index_next_expiry(const cake__rank_index_t *index, cake_slice_t *suffix)
{
    const cake__scored_t first = cake__order_at(&index->expiring, 0);
    *suffix = first.name;
    return first.score;
}

bool cake__rank_index_find(const cake__rank_index_t *index, cake_slice_t suffix, cake__scored_t *out)
{
    cake__scored_t mapping;
    if (!cake__order_find(&index->by_suffix, 0, suffix, &mapping))
        return cake__order_find(&index->order, 0, suffix, out) && out->value.len == 0;
    const uint8_t *value = mapping.value.data;
    const cake_slice_t name = cake__slice(value + sizeof out->score, mapping.value.len - sizeof out->score);
    *out = (cake__scored_t){.name = name.len > 0 ? name : mapping.name,
                            .value = cake__slice(mapping.name.data, name.len > 0 ? mapping.name.len : 0),
                            .expires_ms = mapping.expires_ms};
    memcpy(&out->score, value, sizeof out->score);
    return true;
}

static bool needs_mapping(const cake__scored_t *entry)
{
    return entry->score != 0 || entry->value.len > 0;
}

static size_t bytes_of(const cake__scored_t *entry)
{
    return (ENTRY_BYTES + entry->name.len + entry->value.len) * (1u + needs_mapping(entry) + (entry->expires_ms != 0));
}

static void remove_entry(cake__page_pool_t *pool, cake__rank_index_t *index, cake_slice_t suffix,
                         const cake__scored_t *entry)
{
    (void)cake__order_remove(pool, &index->order, entry->score, entry->name, NULL);
    if (entry->expires_ms != 0)
        (void)cake__order_remove(pool, &index->expiring, entry->expires_ms, suffix, NULL);
    index->bytes -= bytes_of(entry);
}

void cake__rank_index_remove(cake__rank_indexes_t *indexes, cake__rank_index_t *index, cake_slice_t suffix)
{
    cake__scored_t entry;
    if (!cake__rank_index_find(index, suffix, &entry))
        return;
    remove_entry(&indexes->pool, index, suffix, &entry);
    (void)cake__order_remove(&indexes->pool, &index->by_suffix, 0, suffix, NULL);
}

static int put_mapping(cake__page_pool_t *pool, cake__rank_index_t *index, cake_slice_t suffix,
                       const cake__scored_t *entry)
{
    cake__scored_t mapping = {0, suffix, cake__slice(&entry->score, sizeof entry->score), entry->expires_ms};
    cake__buf_t value = {.alloc = pool->alloc};
    if (entry->value.len > 0) {
        cake__put_bytes(&value, &entry->score, sizeof entry->score);
        cake__put_bytes(&value, entry->name.data, entry->name.len);
        mapping.value = cake__buf_slice(&value);
    }
    const int err = value.err != 0 ? value.err : cake__order_put(pool, &index->by_suffix, &mapping, NULL);
    cake__buf_free(&value);
    return err;
}

int cake__rank_index_put(cake__rank_indexes_t *indexes, cake__rank_index_t *index, const cake__ranked_t *element)
{
    cake__page_pool_t *pool = &indexes->pool;
    const cake_slice_t suffix = element->suffix;
    cake__scored_t old, entry = {element->score, element->name, suffix, element->expires_ms};
    if (cake__slice_equal(suffix, entry.name))
        entry.value.len = 0;
    if (cake__rank_index_find(index, suffix, &old)) {
        if (old.score == entry.score && old.expires_ms == entry.expires_ms)
            return 0;
        remove_entry(pool, index, suffix, &old);
    }
    index->bytes += bytes_of(&entry);
    int err = cake__order_put(pool, &index->order, &entry, NULL);
    if (err == 0 && needs_mapping(&entry))
        err = put_mapping(pool, index, suffix, &entry);
    if (err == 0 && entry.expires_ms != 0)
        err = cake__order_put(pool, &index->expiring, &(cake__scored_t){entry.expires_ms, suffix}, NULL);
    return err;
}
