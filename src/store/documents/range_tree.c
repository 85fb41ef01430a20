#include "store/documents/range_tree.h"

#include "storage/tree.h"

/* The key of a row is the end of its range. The value is the cake__dead_range_t, followed by the bytes of the start. */
struct cake__range_tree {
    cake__tree_t rows;
    cake__spares_t spares;
    size_t count;
    size_t name_len;
    char name[];
};

cake__range_tree_t *cake__range_tree_new(const cake_alloc_t *alloc, cake_slice_t name)
{
    cake__range_tree_t *tree = cake__malloc(alloc, sizeof *tree + name.len);
    if (tree == NULL)
        return NULL;
    *tree = (cake__range_tree_t){.spares = {.alloc = alloc, .version = 1}, .name_len = name.len};
    memcpy(tree->name, name.data, name.len);
    return tree;
}

void cake__range_tree_free(cake__range_tree_t *tree)
{
    cake__tree_free(&tree->rows, tree->spares.alloc);
    cake__spares_free(&tree->spares);
    cake__free(tree->spares.alloc, tree);
}

cake_slice_t cake__range_tree_name(const cake__range_tree_t *tree)
{
    return cake__slice(tree->name, tree->name_len);
}

size_t cake__range_tree_count(const cake__range_tree_t *tree)
{
    return tree->count;
}

bool cake__range_tree_find(const cake__range_tree_t *tree, cake_slice_t key, cake__dead_range_t *out)
{
    cake__tree_cursor_t cursor;
    cake__tree_seek(&tree->rows, key, &cursor);
    const cake__memory_row_t *row = cake__tree_next(&cursor);
    if (row != NULL && cake__slice_equal(cake__row_key(row), key))
        row = cake__tree_next(&cursor);
    if (row == NULL)
        return false;
    const cake_slice_t value = cake__row_value(row);
    memcpy(out, value.data, sizeof *out);
    out->start.data = (const uint8_t *)value.data + sizeof *out;
    out->end.data = cake__row_key(row).data;
    return true;
}

static void insert_range(cake__range_tree_t *tree, const cake__dead_range_t *range)
{
    const size_t value_len = sizeof *range + range->start.len;
    if (cake__spares_fill(&tree->spares, &tree->rows) != 0)
        return;
    cake__memory_row_t *row = cake__malloc(tree->spares.alloc, sizeof *row + range->end.len + value_len);
    if (row == NULL)
        return;
    *row = (cake__memory_row_t){.key_len = range->end.len & CAKE_KEY_MAX, .value_len = (uint16_t)value_len};
    memcpy(row->bytes, range->end.data, range->end.len);
    memcpy(row->bytes + range->end.len, range, sizeof *range);
    memcpy(row->bytes + range->end.len + sizeof *range, range->start.data, range->start.len);
    const cake__memory_row_t *replaced = cake__tree_put(&tree->rows, &tree->spares, row);
    CAKE_ASSERT(replaced == NULL);
    tree->count++;
}

/* The caller frees the result, which holds the bounds of the range. */
static void *take_range(cake__range_tree_t *tree, const cake__dead_range_t *range)
{
    tree->count--;
    return cake__tree_remove(&tree->rows, &tree->spares, range->end);
}

void cake__range_tree_add(cake__range_tree_t *tree, const cake__dead_range_t *range)
{
    cake__dead_range_t old;
    while (cake__range_tree_find(tree, range->start, &old) && cake__slice_compare(old.start, range->end) < 0)
        cake__free(tree->spares.alloc, take_range(tree, &old));
    insert_range(tree, range);
}

void cake__range_tree_split(cake__range_tree_t *tree, cake_slice_t key)
{
    cake__dead_range_t below;
    if (!cake__range_tree_find(tree, key, &below) || cake__slice_compare(below.start, key) >= 0)
        return;
    void *bounds = take_range(tree, &below);
    cake__dead_range_t above = below;
    below.end = above.start = key;
    insert_range(tree, &below);
    insert_range(tree, &above);
    cake__free(tree->spares.alloc, bounds);
}
