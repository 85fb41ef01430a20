/* page_check.c checks the structure of a file before LMDB reads it. LMDB trusts every offset and every page number, so
 * one changed byte could hide rows, end the process, or let a later write overwrite a page that is in use.
 *
 * The check reads each branch and each leaf once. It proves that the nodes of a page fill that page without gaps, that
 * the keys are in order, that each tree has its number of entries, and that no page has two owners. */
#include "lmdb/pages.h"

#include <errno.h>
#include <unistd.h>

#include "base/bytes.h"

#define NODE_TABLE 2u /* The value of a node with this flag is a cake__tree_t. */
#define NO_PAGE    UINT64_MAX

typedef struct page_check {
    cake__page_file_t file;
    const cake_alloc_t *alloc;
    uint8_t *owned; /* A set bit means that a tree or the free list has the page. */
} page_check_t;

typedef enum { FREE_LIST, TABLES, ROWS } tree_kind_t;

typedef struct tree_check {
    page_check_t *check;
    tree_kind_t kind;
    bool has_numbers; /* The keys are native numbers of 64 bits. */
    uint64_t entries;
    uint8_t *path; /* The buffer has one page for each level. */
} tree_check_t;

/* The keys of a subtree are at least `low`, and less than `high`. A bound without data is open. */
typedef struct bounds {
    cake_slice_t low, high;
} bounds_t;

static int check_tree(page_check_t *check, const cake__tree_t *tree, tree_kind_t kind);

static int own_page(page_check_t *check, uint64_t page)
{
    if (page < 2 || page > check->file.meta.last_page || (check->owned[page / 8] >> page % 8 & 1) != 0)
        return MDB_CORRUPTED;
    check->owned[page / 8] |= (uint8_t)(1u << page % 8);
    return 0;
}

static int compare_keys(const tree_check_t *tree, cake_slice_t a, cake_slice_t b)
{
    if (!tree->has_numbers)
        return cake__slice_compare(a, b);
    const uint64_t left = cake__load_le(a.data, sizeof left), right = cake__load_le(b.data, sizeof right);
    return (left > right) - (left < right);
}

static int check_overflow(page_check_t *check, const cake__page_node_t *node)
{
    cake__page_header_t header;
    int code = own_page(check, node->page);
    if (code == 0)
        code = cake__page_file_read(&check->file, node->page, &header, sizeof header);
    if (code == 0 && (header.flags != CAKE__PAGE_OVERFLOW ||
                      header.overflow_pages < cake__overflow_pages(&check->file, node->value.len)))
        code = MDB_CORRUPTED;
    for (uint64_t i = 1; code == 0 && i < header.overflow_pages; i++)
        code = own_page(check, node->page + i);
    return code;
}

/* The value is an array of numbers, and the first number counts the pages that follow. */
static int check_free_pages(page_check_t *check, const cake__page_node_t *node)
{
    const size_t size = sizeof(cake__page_header_t) + node->value.len, room = node->value.len / sizeof(uint64_t);
    const uint8_t *numbers = node->value.data;
    uint8_t *overflow = NULL;
    int code = room == 0 ? MDB_CORRUPTED : 0;
    if (code == 0 && numbers == NULL) {
        overflow = cake__malloc(check->alloc, size);
        code = overflow == NULL ? ENOMEM : cake__page_file_read(&check->file, node->page, overflow, size);
        numbers = code == 0 ? overflow + sizeof(cake__page_header_t) : NULL;
    }
    const uint64_t count = code == 0 ? cake__load_le(numbers, sizeof count) : 0;
    if (code == 0 && count >= room)
        code = MDB_CORRUPTED;
    for (uint64_t i = 1; code == 0 && i <= count; i++)
        code = own_page(check, cake__load_le(numbers + i * sizeof i, sizeof i));
    cake__free(check->alloc, overflow);
    return code;
}

static int check_value(tree_check_t *tree, const cake__page_node_t *node)
{
    cake__tree_t table;
    tree->entries++;
    if (tree->kind == TABLES) {
        if (node->flags != NODE_TABLE || node->value.len != sizeof table)
            return MDB_CORRUPTED;
        memcpy(&table, node->value.data, sizeof table);
        return check_tree(tree->check, &table, ROWS);
    }
    if ((node->flags & ~CAKE__NODE_OVERFLOW) != 0)
        return MDB_CORRUPTED;
    const int code = node->value.data == NULL ? check_overflow(tree->check, node) : 0;
    return code == 0 && tree->kind == FREE_LIST ? check_free_pages(tree->check, node) : code;
}

/* LMDB ignores the first key of a branch. */
static int check_nodes(const tree_check_t *tree, const uint8_t *page, size_t count, bool is_leaf, bounds_t bounds)
{
    const cake__page_file_t *file = &tree->check->file;
    cake__page_header_t header;
    memcpy(&header, page, sizeof header);
    size_t used = 0;
    for (size_t i = 0; i < count; i++) {
        cake__page_node_t node;
        if (cake__lmdb_page_node(file, page, i, &node) != 0 || (const uint8_t *)node.key.data < page + header.upper)
            return MDB_CORRUPTED;
        const size_t value_bytes = !is_leaf ? 0 : node.value.data == NULL ? sizeof node.page : node.value.len;
        used += (sizeof(cake__node_header_t) + node.key.len + value_bytes + 1) / 2 * 2;
        if (!is_leaf && i == 0)
            continue;
        if ((tree->has_numbers && node.key.len != sizeof(uint64_t)) ||
            (bounds.low.data != NULL && compare_keys(tree, node.key, bounds.low) < (i > 0)) ||
            (bounds.high.data != NULL && compare_keys(tree, node.key, bounds.high) >= 0))
            return MDB_CORRUPTED;
        bounds.low = node.key;
    }
    const bool has_flags = header.flags == (is_leaf ? CAKE__PAGE_LEAF : CAKE__PAGE_BRANCH);
    return has_flags && header.lower <= header.upper && header.upper + used == file->page_bytes ? 0 : MDB_CORRUPTED;
}

static int check_page(tree_check_t *tree, uint64_t number, unsigned height, bounds_t bounds)
{
    const cake__page_file_t *file = &tree->check->file;
    uint8_t *page = tree->path + height * file->page_bytes;
    size_t count = 0;
    int code = own_page(tree->check, number);
    if (code == 0)
        code = cake__lmdb_page_read(file, number, height == 0, page, &count);
    if (code == 0)
        code = check_nodes(tree, page, count, height == 0, bounds);
    for (size_t i = 0; code == 0 && i < count; i++) {
        cake__page_node_t node, next = {.key = bounds.high};
        code = cake__lmdb_page_node(file, page, i, &node);
        if (code == 0 && height > 0 && i + 1 < count)
            code = cake__lmdb_page_node(file, page, i + 1, &next);
        if (code == 0)
            code = height == 0
                       ? check_value(tree, &node)
                       : check_page(tree, node.page, height - 1, (bounds_t){i > 0 ? node.key : bounds.low, next.key});
    }
    return code;
}

static int check_tree(page_check_t *check, const cake__tree_t *tree, tree_kind_t kind)
{
    if (tree->depth > CAKE__TREE_DEPTH || (kind != FREE_LIST && (tree->flags & ~MDB_INTEGERKEY) != 0))
        return MDB_CORRUPTED;
    if (tree->depth == 0)
        return tree->root == NO_PAGE && tree->entries == 0 ? 0 : MDB_CORRUPTED;
    tree_check_t walk = {check, kind, kind == FREE_LIST || tree->flags != 0};
    walk.path = cake__malloc(check->alloc, tree->depth * check->file.page_bytes);
    const int code = walk.path == NULL ? ENOMEM : check_page(&walk, tree->root, tree->depth - 1u, (bounds_t){0});
    cake__free(check->alloc, walk.path);
    return code == 0 && walk.entries != tree->entries ? MDB_CORRUPTED : code;
}

/* LMDB uses the meta page with the higher transaction, so a changed number could undo the last commit. */
static int check_meta_pages(const cake__page_file_t *file)
{
    cake__meta_page_t other;
    const int code = cake__page_file_read(file, (file->meta.transaction + 1) % 2, &other, sizeof other);
    return code == 0 && file->meta.transaction - other.transaction > 1 ? MDB_CORRUPTED : code;
}

int cake__lmdb_check_pages(cake__lmdb_lane_t *lane)
{
    page_check_t check = {.alloc = &lane->storage->alloc};
    int code = cake__page_file_open(lane, &check.file);
    if (code == MDB_VERSION_MISMATCH) /* Without a descriptor, the machine has another layout of pages. */
        return check.file.fd < 0 ? 0 : MDB_CORRUPTED;
    if (code == 0)
        code = check_meta_pages(&check.file);
    if (code == 0 && (check.owned = cake__calloc(check.alloc, check.file.meta.last_page / 8 + 1, 1)) == NULL)
        code = ENOMEM;
    if (code == 0)
        code = check_tree(&check, &check.file.meta.free_list, FREE_LIST);
    if (code == 0)
        code = check_tree(&check, &check.file.meta.main, TABLES);
    cake__free(check.alloc, check.owned);
    return code;
}
