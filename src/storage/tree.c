#include "storage/tree.h"

#include "base/bytes.h"

#define NODE_ENTRIES 48
#define SPARES_KEPT  8

typedef struct tag {
    uint64_t high, low;
} tag_t;

typedef union target {
    cake__memory_row_t *row;
    cake__tree_node_t *child;
} target_t;

typedef struct entry {
    tag_t tag;
    target_t to;
} entry_t;

/* The parts of the entries are in arrays of their own. A search reads the high halves of tags, which fill few cache
 * lines, and seldom more. */
struct cake__tree_node {
    cake__tree_node_t *next; /* in the list of spares, or of replaced nodes; readers of snapshots do not use it */
    uint64_t version;
    uint16_t count;
    uint16_t level; /* 0: leaf */
    uint64_t high[NODE_ENTRIES], low[NODE_ENTRIES];
    target_t to[NODE_ENTRIES];
};

typedef cake__tree_cursor_t path_t;

void cake__rows_swap(cake__memory_row_t *one, cake__memory_row_t *other)
{
    uint8_t piece[256], *a = (uint8_t *)one, *b = (uint8_t *)other;
    for (size_t left = cake__row_size(one), len; left > 0; left -= len) {
        len = left < sizeof piece ? left : sizeof piece;
        memcpy(piece, a, len);
        memcpy(a, b, len);
        memcpy(b, piece, len);
        a += len;
        b += len;
    }
}

static tag_t tag_of(cake_slice_t key)
{
    uint8_t bytes[16] = {0};
    size_t len = key.len < 15 ? key.len : 15;
    if (len > 0)
        memcpy(bytes, key.data, len);
    bytes[15] = key.len > 15 ? 0xff : (uint8_t)key.len;
    return (tag_t){cake__load_be(bytes, 8), cake__load_be(bytes + 8, 8)};
}

static const cake__memory_row_t *leftmost(target_t to, unsigned level)
{
    for (; level > 0; level--)
        to = to.child->to[0];
    return to.row;
}

/* Entry i against the key: below 0, 0 or above. */
static int compare(const cake__tree_node_t *node, unsigned i, tag_t tag, cake_slice_t key)
{
    if (node->high[i] != tag.high)
        return node->high[i] < tag.high ? -1 : 1;
    if (node->low[i] != tag.low)
        return node->low[i] < tag.low ? -1 : 1;
    if ((tag.low & 0xff) <= CAKE_ID_PLAIN_MAX)
        return 0;
    return cake__slice_compare(cake__row_key(leftmost(node->to[i], node->level)), key);
}

/* The first entry, from `low` on, that is not below the key. *found: it is the key. */
static unsigned lower_bound(const cake__tree_node_t *node, unsigned low, tag_t tag, cake_slice_t key, bool *found)
{
    unsigned high = node->count;
    *found = false;
    while (low < high) {
        unsigned middle = (low + high) / 2;
        int order = compare(node, middle, tag, key);
        if (order == 0) {
            *found = true;
            return middle;
        }
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* A search would wait for one line after another. */
static void prefetch(const cake__tree_node_t *node)
{
    for (size_t at = 0; at < sizeof *node; at += 64)
        __builtin_prefetch((const char *)node + at);
}

/* Down to the leaf that has the key, or would. */
static bool descend(const cake__tree_t *tree, tag_t tag, cake_slice_t key, path_t *path)
{
    bool found;
    cake__tree_node_t *node = tree->root;
    while (node->level > 0) {
        unsigned at = lower_bound(node, 1, tag, key, &found);
        at -= !found;
        path->nodes[node->level] = node;
        path->at[node->level] = at;
        node = node->to[at].child;
        prefetch(node);
    }
    path->nodes[0] = node;
    path->at[0] = lower_bound(node, 0, tag, key, &found);
    return found;
}

int cake__spares_fill(cake__spares_t *spares, const cake__tree_t *tree)
{
    unsigned levels = tree->root == NULL ? 0 : tree->root->level + 1u;
    unsigned need = 1 + levels + (spares->frozen != 0 ? levels : 0); /* each level splits; each is copied before */
    while (spares->count < need) {
        cake__tree_node_t *node = cake__malloc(spares->alloc, sizeof *node);
        if (node == NULL)
            return CAKE_ENOMEM;
        node->next = spares->first;
        spares->first = node;
        spares->count++;
    }
    return 0;
}

void cake__nodes_free(cake__tree_node_t *replaced, const cake_alloc_t *alloc)
{
    while (replaced != NULL) {
        cake__tree_node_t *node = replaced;
        replaced = node->next;
        cake__free(alloc, node);
    }
}

void cake__spares_free(cake__spares_t *spares)
{
    cake__nodes_free(spares->first, spares->alloc);
    spares->first = NULL;
    spares->count = 0;
}

static cake__tree_node_t *take_spare(cake__spares_t *spares, unsigned level)
{
    cake__tree_node_t *node = spares->first;
    CAKE_ASSERT(node != NULL);
    spares->first = node->next;
    spares->count--;
    node->next = NULL;
    node->version = spares->version;
    node->count = 0;
    node->level = (uint16_t)level;
    return node;
}

static void keep_replaced(cake__spares_t *spares, cake__tree_node_t *node)
{
    node->next = spares->replaced;
    spares->replaced = node;
}

static void give_spare(cake__spares_t *spares, cake__tree_node_t *node)
{
    if (node->version <= spares->frozen) {
        keep_replaced(spares, node);
        return;
    }
    if (spares->count >= SPARES_KEPT) {
        cake__free(spares->alloc, node);
        return;
    }
    node->next = spares->first;
    spares->first = node;
    spares->count++;
}

static cake__tree_node_t *copy_node(cake__spares_t *spares, cake__tree_node_t *node)
{
    cake__tree_node_t *copy = take_spare(spares, node->level);
    copy->count = node->count;
    memcpy(copy->high, node->high, node->count * sizeof node->high[0]);
    memcpy(copy->low, node->low, node->count * sizeof node->low[0]);
    memcpy(copy->to, node->to, node->count * sizeof node->to[0]);
    keep_replaced(spares, node);
    return copy;
}

/* Puts copies in the place of the frozen nodes of the path, so that all of it may be changed. */
static void thaw(cake__tree_t *tree, cake__spares_t *spares, path_t *path)
{
    unsigned top = tree->root->level;
    for (unsigned level = top + 1; level-- > 0;) {
        if (path->nodes[level]->version > spares->frozen)
            continue;
        path->nodes[level] = copy_node(spares, path->nodes[level]);
        if (level == top)
            tree->root = path->nodes[level];
        else
            path->nodes[level + 1]->to[path->at[level + 1]].child = path->nodes[level];
    }
}

static void insert_at(cake__tree_node_t *node, unsigned at, entry_t entry)
{
    CAKE_ASSERT(node->count < NODE_ENTRIES && at <= node->count);
    size_t above = node->count - at;
    memmove(&node->high[at + 1], &node->high[at], above * sizeof node->high[0]);
    memmove(&node->low[at + 1], &node->low[at], above * sizeof node->low[0]);
    memmove(&node->to[at + 1], &node->to[at], above * sizeof node->to[0]);
    node->high[at] = entry.tag.high;
    node->low[at] = entry.tag.low;
    node->to[at] = entry.to;
    node->count++;
}

/* Moves the upper half to a new right neighbour. An append moves nothing, so that growing keys leave full nodes
 * behind. */
static cake__tree_node_t *split(cake__tree_node_t *node, bool is_append, cake__spares_t *spares)
{
    cake__tree_node_t *right = take_spare(spares, node->level);
    unsigned keep = is_append ? NODE_ENTRIES : NODE_ENTRIES / 2;
    right->count = (uint16_t)(node->count - keep);
    memcpy(right->high, &node->high[keep], right->count * sizeof node->high[0]);
    memcpy(right->low, &node->low[keep], right->count * sizeof node->low[0]);
    memcpy(right->to, &node->to[keep], right->count * sizeof node->to[0]);
    node->count = (uint16_t)keep;
    return right;
}

static void insert_and_split(cake__tree_t *tree, cake__spares_t *spares, path_t *path, entry_t entry)
{
    unsigned top = tree->root->level;
    for (unsigned level = 0; level <= top; level++) {
        cake__tree_node_t *node = path->nodes[level];
        unsigned at = path->at[level] + (level > 0); /* a new child goes to the right of the one that was split */
        if (node->count < NODE_ENTRIES) {
            insert_at(node, at, entry);
            return;
        }
        cake__tree_node_t *right = split(node, at == NODE_ENTRIES, spares);
        if (at <= node->count && node->count < NODE_ENTRIES)
            insert_at(node, at, entry);
        else
            insert_at(right, at - node->count, entry);
        entry = (entry_t){.tag = {right->high[0], right->low[0]}, .to.child = right};
    }
    cake__tree_node_t *root = take_spare(spares, top + 1);
    CAKE_ASSERT(root->level < CAKE__TREE_HEIGHT_MAX);
    insert_at(root, 0, (entry_t){.to.child = tree->root});
    insert_at(root, 1, entry);
    tree->root = root;
}

cake__memory_row_t *cake__tree_put(cake__tree_t *tree, cake__spares_t *spares, cake__memory_row_t *row)
{
    cake_slice_t key = cake__row_key(row);
    entry_t entry = {.tag = tag_of(key), .to.row = row};
    if (tree->root == NULL) {
        tree->root = take_spare(spares, 0);
        insert_at(tree->root, 0, entry);
        return NULL;
    }
    path_t path;
    bool is_there = descend(tree, entry.tag, key, &path);
    thaw(tree, spares, &path);
    if (!is_there) {
        insert_and_split(tree, spares, &path, entry);
        return NULL;
    }
    target_t *place = &path.nodes[0]->to[path.at[0]];
    cake__memory_row_t *old = place->row;
    place->row = row;
    return old;
}

static void remove_at(cake__tree_node_t *node, unsigned at)
{
    CAKE_ASSERT(at < node->count);
    size_t above = --node->count - at;
    memmove(&node->high[at], &node->high[at + 1], above * sizeof node->high[0]);
    memmove(&node->low[at], &node->low[at + 1], above * sizeof node->low[0]);
    memmove(&node->to[at], &node->to[at + 1], above * sizeof node->to[0]);
}

cake__memory_row_t *cake__tree_remove(cake__tree_t *tree, cake__spares_t *spares, cake_slice_t key)
{
    path_t path;
    if (tree->root == NULL || !descend(tree, tag_of(key), key, &path))
        return NULL;
    thaw(tree, spares, &path);
    cake__memory_row_t *row = path.nodes[0]->to[path.at[0]].row;
    unsigned top = tree->root->level;
    for (unsigned level = 0; level <= top; level++) {
        cake__tree_node_t *node = path.nodes[level];
        unsigned at = path.at[level];
        remove_at(node, at);
        if (node->count > 0)
            break;
        if (level == top)
            tree->root = NULL;
        give_spare(spares, node);
    }
    while (tree->root != NULL && tree->root->level > 0 && tree->root->count == 1) {
        cake__tree_node_t *root = tree->root;
        tree->root = root->to[0].child;
        give_spare(spares, root);
    }
    return row;
}

void cake__tree_thaw(cake__tree_t *tree, cake__spares_t *spares, cake_slice_t key)
{
    path_t path;
    bool is_there = descend(tree, tag_of(key), key, &path);
    CAKE_ASSERT(is_there);
    thaw(tree, spares, &path);
}

cake__memory_row_t *cake__tree_get(const cake__tree_t *tree, cake_slice_t key)
{
    path_t path;
    if (tree->root == NULL || !descend(tree, tag_of(key), key, &path))
        return NULL;
    return path.nodes[0]->to[path.at[0]].row;
}

void cake__tree_seek(const cake__tree_t *tree, cake_slice_t from, cake__tree_cursor_t *cursor)
{
    cursor->levels = tree->root == NULL ? 0 : tree->root->level + 1u;
    if (tree->root != NULL)
        (void)descend(tree, tag_of(from), from, cursor);
}

/* On to the next leaf. */
static bool climb_over(cake__tree_cursor_t *cursor)
{
    unsigned level = 1;
    while (level < cursor->levels && ++cursor->at[level] >= cursor->nodes[level]->count)
        level++;
    if (level >= cursor->levels)
        return false;
    for (; level > 0; level--) {
        cursor->nodes[level - 1] = cursor->nodes[level]->to[cursor->at[level]].child;
        cursor->at[level - 1] = 0;
    }
    return true;
}

const cake__memory_row_t *cake__tree_next(cake__tree_cursor_t *cursor)
{
    if (cursor->levels == 0 || (cursor->at[0] == cursor->nodes[0]->count && !climb_over(cursor)))
        return NULL;
    return cursor->nodes[0]->to[cursor->at[0]++].row;
}

static void free_node(cake__tree_node_t *node, const cake_alloc_t *alloc)
{
    for (unsigned i = 0; i < node->count; i++) {
        if (node->level > 0)
            free_node(node->to[i].child, alloc);
        else
            cake__free(alloc, node->to[i].row);
    }
    cake__free(alloc, node);
}

void cake__tree_free(cake__tree_t *tree, const cake_alloc_t *alloc)
{
    if (tree->root != NULL)
        free_node(tree->root, alloc);
    tree->root = NULL;
}
