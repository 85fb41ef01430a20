#include "storage/tree.h"

#include "base/bytes.h"

#define NODE_ENTRIES 64u
#define PREFIX_MAX   68u /* With this length a node leaves no unused bytes in a block of malloc. */
#define TAG_BYTES    4u
#define SPARES_KEPT  8

typedef union target {
    cake__memory_row_t *row;
    cake__tree_node_t *child;
} target_t;

/* The parts of the entries are in arrays of their own. A search reads the tags, which fill few cache lines, and seldom
 * more. */
struct cake__tree_node {
    cake__tree_node_t *next; /* in the list of spares, or of replaced nodes; readers of snapshots do not use it */
    uint64_t version;
    uint8_t count;
    uint8_t level;         /* 0: leaf */
    uint8_t last_inserted; /* This is the position of the newest entry. It helps to choose where the node splits. */
    uint8_t prefix_len;
    uint8_t prefix[PREFIX_MAX];
    uint32_t tags[NODE_ENTRIES];
    target_t to[NODE_ENTRIES];
};

typedef cake__tree_cursor_t path_t;

/* The key must have the node's prefix. */
static inline uint32_t tag_of(const cake__tree_node_t *node, cake_slice_t key)
{
    const uint8_t *rest = (const uint8_t *)key.data + node->prefix_len;
    const size_t len = key.len - node->prefix_len;
    if (len >= TAG_BYTES)
        return (uint32_t)cake__load_be(rest, TAG_BYTES);
    uint32_t tag = 0;
    for (size_t i = 0; i < len; i++)
        tag |= (uint32_t)rest[i] << 8 * (TAG_BYTES - 1 - i);
    return tag;
}

/* Returns the lowest key below entry i. */
static cake_slice_t entry_key(const cake__tree_node_t *node, unsigned i)
{
    target_t to = node->to[i];
    for (unsigned level = node->level; level > 0; level--)
        to = to.child->to[0];
    return cake__row_key(to.row);
}

/* The first entry of an inner node has no lower bound, and need not have the prefix. */
static unsigned first_tagged(const cake__tree_node_t *node)
{
    return node->level > 0;
}

/* Returns 0 if the key has the node's prefix, and otherwise the order of the key relative to the prefix. */
static inline int compare_with_prefix(const cake__tree_node_t *node, cake_slice_t key)
{
    const cake_slice_t start = cake__slice(key.data, (size_t)cake__min_u64(key.len, node->prefix_len));
    return cake__slice_compare(start, cake__slice(node->prefix, node->prefix_len));
}

/* The first tagged entry that is not below the key. *found: it is the key. */
static inline unsigned lower_bound(const cake__tree_node_t *node, cake_slice_t key, bool *found)
{
    size_t low = first_tagged(node), high = node->count;
    const int side = compare_with_prefix(node, key);
    *found = false;
    if (side != 0)
        return (unsigned)(side < 0 ? low : high);
    const uint32_t tag = tag_of(node, key);
    while (low < high) {
        const size_t middle = (low + high) / 2;
        bool is_below = node->tags[middle] < tag;
        if (node->tags[middle] == tag) {
            const int order = cake__slice_compare(entry_key(node, (unsigned)middle), key);
            if ((*found = order == 0))
                return (unsigned)middle;
            is_below = order < 0;
        }
        if (is_below)
            low = middle + 1;
        else
            high = middle;
    }
    return (unsigned)low;
}

/* A search would wait for one line after another. */
static void prefetch(const cake__tree_node_t *node)
{
#pragma GCC unroll 16
    for (size_t at = 0; at < sizeof *node; at += 64)
        __builtin_prefetch((const char *)node + at);
}

/* Down to the leaf that has the key, or would. */
static bool descend(const cake__tree_t *tree, cake_slice_t key, path_t *path)
{
    if (key.len == 0)
        key.data = "";
    for (cake__tree_node_t *node = tree->root;; prefetch(node)) {
        bool found;
        unsigned at = lower_bound(node, key, &found);
        at -= node->level > 0 && !found;
        path->nodes[node->level] = node;
        path->at[node->level] = at;
        if (node->level == 0)
            return found;
        node = node->to[at].child;
    }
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
    node->count = node->prefix_len = node->last_inserted = 0;
    node->level = (uint8_t)level;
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

/* Returns a new node with the entries from `first` on. */
static cake__tree_node_t *copy_entries(cake__spares_t *spares, const cake__tree_node_t *node, unsigned first)
{
    cake__tree_node_t *copy = take_spare(spares, node->level);
    copy->count = (uint8_t)(node->count - first);
    copy->prefix_len = node->prefix_len;
    memcpy(copy->prefix, node->prefix, node->prefix_len);
    memcpy(copy->tags, &node->tags[first], copy->count * sizeof node->tags[0]);
    memcpy(copy->to, &node->to[first], copy->count * sizeof node->to[0]);
    return copy;
}

static cake__tree_node_t *copy_node(cake__spares_t *spares, cake__tree_node_t *node)
{
    cake__tree_node_t *copy = copy_entries(spares, node, 0);
    copy->last_inserted = node->last_inserted;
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

/* Returns the prefix that the keys of all tagged entries share. The node must have such an entry. */
static cake_slice_t shared_prefix(const cake__tree_node_t *node)
{
    const cake_slice_t first = entry_key(node, first_tagged(node)), last = entry_key(node, node->count - 1u);
    const size_t most = (size_t)cake__min_u64(cake__min_u64(first.len, last.len), PREFIX_MAX);
    size_t len = 0;
    while (len < most && ((const uint8_t *)first.data)[len] == ((const uint8_t *)last.data)[len])
        len++;
    return cake__slice(first.data, len);
}

static void set_prefix(cake__tree_node_t *node, cake_slice_t prefix)
{
    node->prefix_len = (uint8_t)prefix.len;
    memcpy(node->prefix, prefix.data, prefix.len);
    for (unsigned i = first_tagged(node); i < node->count; i++)
        node->tags[i] = tag_of(node, entry_key(node, i));
}

/* After a split the keys of a node may share more bytes than before. */
static void extend_prefix(cake__tree_node_t *node)
{
    if (node->count <= first_tagged(node))
        return;
    const cake_slice_t prefix = shared_prefix(node);
    if (prefix.len > node->prefix_len)
        set_prefix(node, prefix);
}

static void insert_at(cake__tree_node_t *node, unsigned at, target_t to)
{
    CAKE_ASSERT(node->count < NODE_ENTRIES && at <= node->count);
    size_t above = node->count - at;
    memmove(&node->tags[at + 1], &node->tags[at], above * sizeof node->tags[0]);
    memmove(&node->to[at + 1], &node->to[at], above * sizeof node->to[0]);
    node->to[at] = to;
    node->last_inserted = (uint8_t)at;
    node->count++;
    const cake_slice_t key = entry_key(node, at);
    if (at < first_tagged(node))
        node->tags[at] = 0;
    else if (compare_with_prefix(node, key) == 0)
        node->tags[at] = tag_of(node, key);
    else
        set_prefix(node, shared_prefix(node));
}

/* Returns how many entries stay in a full node that gets a new entry at `at`. Keys that arrive in ascending or
 * descending order, as the items of a list do, split the node where they arrive, and so leave full nodes behind. */
static unsigned split_point(const cake__tree_node_t *node, unsigned at)
{
    const unsigned half = NODE_ENTRIES / 2;
    const bool is_ascending = at == node->last_inserted + 1u, is_descending = at == node->last_inserted;
    return (is_ascending && at > half) || (is_descending && at < half) ? at : half;
}

/* Inserts into a full node, and returns its new right neighbour. */
static cake__tree_node_t *split(cake__tree_node_t *node, unsigned at, target_t to, cake__spares_t *spares)
{
    const unsigned keep = split_point(node, at);
    cake__tree_node_t *right = copy_entries(spares, node, keep);
    node->count = (uint8_t)keep;
    if (at <= keep && keep < NODE_ENTRIES)
        insert_at(node, at, to);
    else
        insert_at(right, at - keep, to);
    extend_prefix(node);
    extend_prefix(right);
    return right;
}

static void insert_and_split(cake__tree_t *tree, cake__spares_t *spares, path_t *path, target_t to)
{
    unsigned top = tree->root->level;
    for (unsigned level = 0; level <= top; level++) {
        cake__tree_node_t *node = path->nodes[level];
        unsigned at = path->at[level] + (level > 0); /* a new child goes to the right of the one that was split */
        if (node->count < NODE_ENTRIES) {
            insert_at(node, at, to);
            return;
        }
        to.child = split(node, at, to, spares);
    }
    cake__tree_node_t *root = take_spare(spares, top + 1);
    CAKE_ASSERT(root->level < CAKE__TREE_HEIGHT_MAX);
    insert_at(root, 0, (target_t){.child = tree->root});
    insert_at(root, 1, to);
    extend_prefix(root);
    tree->root = root;
}

cake__memory_row_t *cake__tree_put(cake__tree_t *tree, cake__spares_t *spares, cake__memory_row_t *row)
{
    const target_t entry = {.row = row};
    if (tree->root == NULL) {
        tree->root = take_spare(spares, 0);
        insert_at(tree->root, 0, entry);
        extend_prefix(tree->root);
        return NULL;
    }
    path_t path;
    bool is_there = descend(tree, cake__row_key(row), &path);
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
    memmove(&node->tags[at], &node->tags[at + 1], above * sizeof node->tags[0]);
    memmove(&node->to[at], &node->to[at + 1], above * sizeof node->to[0]);
}

cake__memory_row_t *cake__tree_remove(cake__tree_t *tree, cake__spares_t *spares, cake_slice_t key)
{
    path_t path;
    if (tree->root == NULL || !descend(tree, key, &path))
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
    bool is_there = descend(tree, key, &path);
    CAKE_ASSERT(is_there);
    thaw(tree, spares, &path);
}

cake__memory_row_t *cake__tree_get(const cake__tree_t *tree, cake_slice_t key)
{
    path_t path;
    if (tree->root == NULL || !descend(tree, key, &path))
        return NULL;
    return path.nodes[0]->to[path.at[0]].row;
}

void cake__tree_seek(const cake__tree_t *tree, cake_slice_t from, cake__tree_cursor_t *cursor)
{
    cursor->levels = tree->root == NULL ? 0 : tree->root->level + 1u;
    if (tree->root != NULL)
        (void)descend(tree, from, cursor);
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
    const cake__tree_node_t *leaf = cursor->nodes[0];
    const unsigned at = cursor->at[0]++;
    /* Rows are scattered over the heap, so a scan that has reached a new leaf loads all of its rows in parallel. */
    for (unsigned i = 1; at == 0 && i < leaf->count; i++)
        __builtin_prefetch(leaf->to[i].row);
    return leaf->to[at].row;
}

int cake__tree_scan(const cake__tree_t *tree, const cake__dot_bases_t *bases, const cake_scan_t *range, cake_row_fn fn,
                    void *arg)
{
    const cake_slice_t *skip_key = cake_scan_skip_key(fn, arg);
    bool from_after = cake__slice_compare(range->after, range->prefix) >= 0;
    cake__tree_cursor_t cursor;
    const cake__memory_row_t *row;
    size_t count = 0;
    cake__tree_seek(tree, from_after ? range->after : range->prefix, &cursor);
    while ((row = cake__tree_next(&cursor)) != NULL) {
        cake_slice_t key = cake__row_key(row);
        if (!cake__slice_has_prefix(key, range->prefix))
            return 0;
        if ((row->is_tombstone && skip_key == NULL) || (range->after.len > 0 && cake__slice_equal(key, range->after)))
            continue;
        cake_row_t out = cake__row_view(bases, row, !range->keys_only);
        if (!row->has_id && !row->is_tombstone)
            (void)cake_id_of_key(key, &out.id);
        int err = fn(arg, &out);
        if (err != 0)
            return err;
        if (!row->is_tombstone && ++count == range->limit)
            return 0;
        if (skip_key != NULL && skip_key->len > 0)
            cake__tree_seek(tree, *skip_key, &cursor);
    }
    return 0;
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
