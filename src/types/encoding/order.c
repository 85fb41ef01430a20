#include "types/encoding/order.h"

#include <math.h>

/* With its score, so that a search has to fetch only members of the same one. */
typedef struct entry {
    uint64_t score;
    const cake__scored_t *member;
} entry_t;

struct cake__order_block {
    size_t count;
    size_t capacity; /* The only block of a small order has room for fewer than CAKE__ORDER_BLOCK entries. */
    size_t sum;      /* Block n, counting from 1, has the sum of the counts of the last lowest_bit(n) blocks up to n. */
    entry_t entries[];
};

#define SIGN           (UINT64_C(1) << 63)
#define FIRST_CAPACITY 4u

bool cake__score_sortable(double score, uint64_t *out)
{
    uint64_t bits;
    score = score == 0 ? 0 : score; /* of both signs */
    memcpy(&bits, &score, sizeof bits);
    *out = (bits & SIGN) != 0 ? ~bits : bits | SIGN;
    return !isnan(score);
}

double cake__score_of(uint64_t sortable)
{
    double score;
    uint64_t bits = (sortable & SIGN) != 0 ? sortable & ~SIGN : ~sortable;
    memcpy(&score, &bits, sizeof score);
    return score;
}

static bool is_before(entry_t entry, uint64_t score, cake_slice_t name)
{
    if (entry.score != score)
        return entry.score < score;
    const cake_slice_t own = entry.member->name;
    size_t common = own.len < name.len ? own.len : name.len;
    int order = common == 0 ? 0 : memcmp(own.data, name.data, common);
    return order != 0 ? order < 0 : own.len < name.len;
}

/* The last block that begins before, or the first one. */
static size_t find_block(const cake__order_t *order, uint64_t score, cake_slice_t name)
{
    size_t from = 0, to = order->block_count;
    while (to - from > 1) {
        size_t middle = from + (to - from) / 2;
        if (is_before(order->blocks[middle]->entries[0], score, name))
            from = middle;
        else
            to = middle;
    }
    return from;
}

/* Where it is in the block, or would be. */
static size_t find_in(const cake__order_block_t *block, uint64_t score, cake_slice_t name)
{
    size_t from = 0, to = block->count;
    while (from < to) {
        size_t middle = from + (to - from) / 2;
        if (is_before(block->entries[middle], score, name))
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

static size_t lowest_bit(size_t number)
{
    return number & (0 - number);
}

/* Call this function after a block has been inserted or removed at the index. */
static void rebuild_sums(const cake__order_t *order, size_t index)
{
    for (size_t n = index + 1; n <= order->block_count; n++) {
        size_t sum = order->blocks[n - 1]->count;
        for (size_t step = 1; step < lowest_bit(n); step *= 2)
            sum += order->blocks[n - step - 1]->sum;
        order->blocks[n - 1]->sum = sum;
    }
}

static void change_count(cake__order_t *order, size_t index, int by)
{
    order->count += (size_t)by;
    order->blocks[index]->count += (size_t)by;
    for (size_t n = index + 1; n <= order->block_count; n += lowest_bit(n))
        order->blocks[n - 1]->sum += (size_t)by;
}

static size_t block_bytes(size_t capacity)
{
    return sizeof(cake__order_block_t) + capacity * sizeof(entry_t);
}

/* A new block at this index. */
static cake__order_block_t *insert_block(cake__order_t *order, size_t index)
{
    const size_t capacity = order->block_count == 0 ? FIRST_CAPACITY : CAKE__ORDER_BLOCK;
    if (order->capacity == 0 && (order->blocks = cake__malloc(order->alloc, sizeof(void *))) != NULL)
        order->capacity = 1;
    cake__order_block_t **blocks =
        cake__grow(order->alloc, order->blocks, order->block_count, &order->capacity, sizeof(void *));
    if (blocks == NULL)
        return NULL;
    order->blocks = blocks;
    cake__order_block_t *block = cake__malloc(order->alloc, block_bytes(capacity));
    if (block == NULL)
        return NULL;
    block->count = block->sum = 0;
    block->capacity = capacity;
    memmove(blocks + index + 1, blocks + index, (order->block_count - index) * sizeof(void *));
    blocks[index] = block;
    order->block_count++;
    return block;
}

int cake__order_add(cake__order_t *order, cake__scored_t *member)
{
    if (order->block_count == 0 && insert_block(order, 0) == NULL)
        return CAKE_ENOMEM;
    size_t index = find_block(order, member->score, member->name);
    cake__order_block_t *block = order->blocks[index];
    if (block->count == block->capacity && block->capacity < CAKE__ORDER_BLOCK) {
        if ((block = cake__realloc(order->alloc, block, block_bytes(2 * block->capacity))) == NULL)
            return CAKE_ENOMEM;
        block->capacity *= 2;
        order->blocks[index] = block;
    } else if (block->count == CAKE__ORDER_BLOCK) {
        cake__order_block_t *next = insert_block(order, index + 1);
        if (next == NULL)
            return CAKE_ENOMEM;
        size_t half = block->count / 2;
        next->count = block->count - half;
        memcpy(next->entries, block->entries + half, next->count * sizeof(entry_t));
        block->count = half;
        rebuild_sums(order, index);
        if (is_before(next->entries[0], member->score, member->name))
            block = order->blocks[++index];
    }
    size_t at = find_in(block, member->score, member->name);
    memmove(block->entries + at + 1, block->entries + at, (block->count - at) * sizeof(entry_t));
    block->entries[at] = (entry_t){member->score, member};
    change_count(order, index, 1);
    return 0;
}

/* Returns the index of the block that has the member, and stores the position within that block in *at. */
static size_t find_member(const cake__order_t *order, const cake__scored_t *member, size_t *at)
{
    size_t index = find_block(order, member->score, member->name);
    /* a block that begins with it is not before it */
    if (index + 1 < order->block_count && order->blocks[index + 1]->entries[0].member == member)
        index++;
    const cake__order_block_t *block = order->blocks[index];
    *at = find_in(block, member->score, member->name);
    CAKE_ASSERT(*at < block->count && block->entries[*at].member == member);
    return index;
}

void cake__order_replace(cake__order_t *order, const cake__scored_t *member, const cake__scored_t *next)
{
    size_t at;
    const size_t index = find_member(order, member, &at);
    order->blocks[index]->entries[at].member = next;
}

int cake__order_copy(const cake__order_t *order, cake__order_t *copy)
{
    *copy = (cake__order_t){.alloc = order->alloc, .count = order->count, .capacity = order->block_count};
    if (order->block_count > 0 && (copy->blocks = cake__calloc(order->alloc, copy->capacity, sizeof(void *))) == NULL)
        copy->capacity = 0;
    for (; copy->block_count < copy->capacity; copy->block_count++) {
        const cake__order_block_t *block = order->blocks[copy->block_count];
        cake__order_block_t *twin = cake__malloc(order->alloc, block_bytes(block->capacity));
        if (twin == NULL)
            break;
        copy->blocks[copy->block_count] = memcpy(twin, block, block_bytes(block->count));
    }
    if (copy->block_count == order->block_count)
        return 0;
    cake__order_free(copy);
    return CAKE_ENOMEM;
}

void cake__order_remove(cake__order_t *order, const cake__scored_t *member)
{
    size_t at;
    const size_t index = find_member(order, member, &at);
    cake__order_block_t *block = order->blocks[index];
    change_count(order, index, -1);
    memmove(block->entries + at, block->entries + at + 1, (block->count - at) * sizeof(entry_t));
    if (block->count > 0)
        return;
    cake__free(order->alloc, block);
    order->block_count--;
    memmove(order->blocks + index, order->blocks + index + 1, (order->block_count - index) * sizeof(void *));
    rebuild_sums(order, index);
}

void cake__order_free(cake__order_t *order)
{
    for (size_t i = 0; order->blocks != NULL && i < order->block_count; i++)
        cake__free(order->alloc, order->blocks[i]);
    cake__free(order->alloc, order->blocks);
    *order = (cake__order_t){.alloc = order->alloc};
}

size_t cake__order_place(const cake__order_t *order, uint64_t score, cake_slice_t name)
{
    if (order->block_count == 0)
        return 0;
    size_t index = find_block(order, score, name), before = find_in(order->blocks[index], score, name);
    for (size_t n = index; n > 0; n -= lowest_bit(n))
        before += order->blocks[n - 1]->sum;
    return before;
}

cake__order_walk_t cake__order_from(const cake__order_t *order, size_t place, bool is_descending)
{
    cake__order_walk_t walk = {.order = order, .is_descending = is_descending};
    if (place >= order->count)
        return walk;
    walk.left = order->count - place;
    walk.at = is_descending ? walk.left - 1 : place;
    for (size_t step = (size_t)1 << (63 - __builtin_clzll(order->block_count)); step > 0; step /= 2) {
        const size_t n = walk.block + step;
        if (n <= order->block_count && order->blocks[n - 1]->sum <= walk.at) {
            walk.at -= order->blocks[n - 1]->sum;
            walk.block = n;
        }
    }
    return walk;
}

const cake__scored_t *cake__order_next(cake__order_walk_t *walk)
{
    if (walk->left == 0)
        return NULL;
    const cake__order_block_t *block = walk->order->blocks[walk->block];
    const cake__scored_t *member = block->entries[walk->at].member;
    if (--walk->left == 0)
        return member;
    if (walk->is_descending && walk->at == 0)
        walk->at = walk->order->blocks[--walk->block]->count - 1;
    else if (walk->is_descending)
        walk->at--;
    else if (++walk->at == block->count) {
        walk->block++;
        walk->at = 0;
    }
    return member;
}
