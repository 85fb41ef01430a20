#include "types/engine/rank_index.h"

#define EMPTY_BYTES   5120u       /* This is the size of the struct and of the first block of its order. */
#define MEMBER_BYTES  140u        /* A member needs this much in addition to its name. */
#define SMALL_BYTES   (16u << 10) /* An index up to this size is small. */
#define SMALL_BUDGET  (32u << 20)
#define IDLE_MS       300000u
#define STALE_LEAST   1024u /* An index may have this many stale marks, plus one for every two elements. */
#define STALE_AWAITED (4u * CAKE__MANY_MAX) /* This replaces STALE_LEAST while a command waits for the index. */
#define FREED_MAX     256u                  /* So many members are freed after each command. */

/* One block holds the struct, an expiry_t if scored.may_end is set, the suffix unless it is the name, and the name. */
typedef struct {
    cake__scored_t scored;
} member_t;

typedef struct {
    cake__heap_node_t node; /* This must be the first member. */
    uint64_t expires_ms;
} expiry_t;

static uint64_t expires_ms_of(const member_t *member)
{
    return member->scored.may_end ? ((const expiry_t *)(member + 1))->expires_ms : 0;
}

static cake_slice_t suffix_of(const member_t *member)
{
    const uint8_t *bytes = (const uint8_t *)(member + 1) + (member->scored.may_end ? sizeof(expiry_t) : 0);
    const uint8_t *name = member->scored.name.data;
    return name == bytes ? member->scored.name : cake__slice(bytes, (size_t)(name - bytes));
}

static bool expires_before(const cake__heap_node_t *a, const cake__heap_node_t *b)
{
    return ((const expiry_t *)a)->expires_ms < ((const expiry_t *)b)->expires_ms;
}

/* ---- the indexes of a database ------------------------------------------------------------------------------------*/

void cake__rank_indexes_init(cake__rank_indexes_t *indexes, const cake_alloc_t *alloc)
{
    *indexes = (cake__rank_indexes_t){.alloc = alloc};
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
    cake__rank_index_t *index = cake__calloc(indexes->alloc, 1, sizeof *index);
    if (index == NULL)
        return NULL;
    index->home = home;
    index->bytes = EMPTY_BYTES;
    index->order.alloc = indexes->alloc;
    cake__map_init(&index->by_suffix, indexes->alloc);
    cake__heap_init(&index->expiring, expires_before);
    cake__buf_init(&index->stale, indexes->alloc);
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

static void free_dropped(cake__rank_indexes_t *indexes, size_t most)
{
    cake__rank_index_t *index;
    for (; most > 0 && (index = first_of(&indexes->dropped)) != NULL; most--) {
        member_t *member = cake__map_next(&index->by_suffix, &index->freed);
        cake__free(indexes->alloc, member);
        if (member != NULL)
            continue;
        cake__list_remove(&index->link);
        cake__order_free(&index->order);
        cake__map_free(&index->by_suffix);
        cake__buf_free(&index->stale);
        cake__free(indexes->alloc, index);
    }
}

static bool is_idle(const cake__rank_index_t *index, uint64_t now_ms)
{
    return index->used_ms + IDLE_MS <= now_ms;
}

void cake__rank_indexes_trim(cake__rank_indexes_t *indexes, uint64_t now_ms)
{
    cake__rank_index_t *index;
    size_t freed = FREED_MAX;
    while ((index = first_of(&indexes->small)) != NULL &&
           (indexes->small_bytes > SMALL_BUDGET || is_idle(index, now_ms))) {
        freed += index->order.count + 1;
        cake__rank_index_drop(indexes, index);
    }
    while ((index = first_of(&indexes->large)) != NULL && is_idle(index, now_ms))
        cake__rank_index_drop(indexes, index);
    free_dropped(indexes, freed);
}

void cake__rank_indexes_free(cake__rank_indexes_t *indexes)
{
    cake__rank_index_t *index;
    while ((index = first_of(&indexes->small)) != NULL || (index = first_of(&indexes->large)) != NULL)
        cake__rank_index_drop(indexes, index);
    free_dropped(indexes, SIZE_MAX);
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
    const cake__heap_node_t *node = cake__heap_least(&index->expiring);
    if (node == NULL)
        return 0;
    const member_t *member = (const member_t *)node - 1;
    *suffix = suffix_of(member);
    return expires_ms_of(member);
}

static size_t bytes_of(const member_t *member)
{
    return MEMBER_BYTES + member->scored.name.len;
}

void cake__rank_index_remove(cake__rank_indexes_t *indexes, cake__rank_index_t *index, cake_slice_t suffix)
{
    member_t *member = cake__map_remove(&index->by_suffix, suffix);
    if (member == NULL)
        return;
    if (member->scored.may_end)
        cake__heap_remove(&index->expiring, (cake__heap_node_t *)(member + 1));
    cake__order_remove(&index->order, &member->scored);
    index->bytes -= bytes_of(member);
    cake__free(indexes->alloc, member);
}

static member_t *new_member(const cake_alloc_t *alloc, const cake__ranked_t *element)
{
    const size_t expiry_size = element->expires_ms != 0 ? sizeof(expiry_t) : 0;
    const size_t suffix_size = cake__slice_equal(element->suffix, element->name) ? 0 : element->suffix.len;
    member_t *member = cake__malloc(alloc, sizeof *member + expiry_size + suffix_size + element->name.len);
    if (member == NULL)
        return NULL;
    uint8_t *bytes = (uint8_t *)(member + 1) + expiry_size;
    memcpy(bytes, element->suffix.data, suffix_size);
    memcpy(bytes + suffix_size, element->name.data, element->name.len);
    member->scored = (cake__scored_t){.score = element->score,
                                      .may_end = expiry_size != 0,
                                      .name = cake__slice(bytes + suffix_size, element->name.len)};
    if (expiry_size != 0)
        *(expiry_t *)(member + 1) = (expiry_t){.expires_ms = element->expires_ms};
    return member;
}

int cake__rank_index_put(cake__rank_indexes_t *indexes, cake__rank_index_t *index, const cake__ranked_t *element)
{
    member_t *member = cake__map_get(&index->by_suffix, element->suffix);
    if (member != NULL && member->scored.score == element->score && expires_ms_of(member) == element->expires_ms)
        return 0;
    if (member != NULL)
        cake__rank_index_remove(indexes, index, element->suffix);
    member = new_member(indexes->alloc, element);
    if (member == NULL)
        return CAKE_ENOMEM;
    int err = cake__map_put(&index->by_suffix, suffix_of(member), member);
    if (err == 0 && (err = cake__order_add(&index->order, &member->scored)) != 0)
        (void)cake__map_remove(&index->by_suffix, suffix_of(member));
    if (err != 0) {
        cake__free(indexes->alloc, member);
        return err;
    }
    if (member->scored.may_end)
        cake__heap_insert(&index->expiring, (cake__heap_node_t *)(member + 1));
    index->bytes += bytes_of(member);
    return 0;
}
