/* A page that has no room for an entry is replaced by a copy or by two halves. The old page stays intact until that
 * has succeeded on all levels, so a failed allocation changes nothing. Sparse pages shrink instead of being merged. */
#include "types/encoding/order.h"

#include <math.h>

#include "types/encoding/flat.h"
#include "types/encoding/run.h"

#define SIGN        (UINT64_C(1) << 63)
#define LEVELS_MAX  32u
#define ROOT_BYTES  272u /* A new root has room for its two links and any key. */
#define SHRINK_MIN  256u
#define LONG_LEAVES 16u /* In an order with this many leaves, a leaf at either end doubles when it grows. */
#define START_SHARE 8u  /* A new leaf at either end starts at this fraction of its neighbor. */

/* A path leads from the root to an entry, and is indexed by level. No snapshot shares its pages, and none is a run. */
typedef struct {
    cake__page_pool_t *pool;
    cake__order_t *order;
    cake__page_t *pages[LEVELS_MAX];
    size_t slots[LEVELS_MAX];
    const uint8_t *inserted; /* This is the new entry of the leaf. */
} order_path_t;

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

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

static bool search_page(const cake__page_t *page, cake__search_t *search, size_t *slot)
{
    return cake__page_is_run(page) ? cake__run_search(page, search, slot) : cake__page_search(page, search, slot);
}

static void read_entry(const cake__page_t *leaf, size_t slot, uint8_t *digit, cake__scored_t *out)
{
    if (cake__page_is_run(leaf))
        cake__run_read(leaf, slot, digit, out);
    else
        cake__entry_unpack(cake__page_entry(leaf, slot), out);
}

bool cake__order_find(const cake__order_t *order, uint64_t score, cake_slice_t name, cake__scored_t *out)
{
    const cake__page_t *page = order->root;
    cake__search_t search = {score, name};
    size_t slot;
    if (order->flat != NULL)
        return cake__flat_find(order->flat, name, out);
    for (; page != NULL && page->level > 0; page = cake__page_link(page, slot).child)
        (void)cake__page_search(page, &search, &slot);
    if (page == NULL || !search_page(page, &search, &slot))
        return false;
    read_entry(page, slot, NULL, out);
    out->name = out->name.data != NULL ? out->name : name;
    return true;
}

static size_t count_before(const cake__page_t *page, size_t slot)
{
    size_t count = page->level == 0 ? slot : 0;
    for (size_t i = 0; page->level > 0 && i < slot; i++)
        count += cake__page_link(page, i).count;
    return count;
}

size_t cake__order_place(const cake__order_t *order, uint64_t score, cake_slice_t name)
{
    cake__search_t search = {score, name};
    size_t rank = 0, slot;
    if (order->flat != NULL)
        return cake__flat_place(order->flat, score, name);
    for (const cake__page_t *page = order->root; page != NULL;) {
        (void)search_page(page, &search, &slot);
        rank += count_before(page, slot);
        page = page->level == 0 ? NULL : cake__page_link(page, slot).child;
    }
    return rank;
}

/* Each branch is searched from its nearer end, so both ends of a list are found quickly. */
static const cake__page_t *find_leaf(const cake__order_t *order, size_t rank, size_t *slot)
{
    cake__page_link_t link = {order->root, order->count};
    while (link.child->level > 0) {
        const cake__page_t *branch = link.child;
        if (rank <= link.count / 2) {
            for (size_t i = 0; rank >= (link = cake__page_link(branch, i)).count; i++)
                rank -= link.count;
            continue;
        }
        size_t start = link.count;
        for (size_t i = branch->count; start > rank; start -= link.count)
            link = cake__page_link(branch, --i);
        rank -= start;
    }
    *slot = rank;
    return link.child;
}

const cake__scored_t *cake__order_next(cake__order_walk_t *walk)
{
    if (walk->left == 0)
        return NULL;
    const size_t rank = walk->is_descending ? walk->left - 1 : walk->order.count - walk->left;
    walk->left--;
    if (walk->order.flat != NULL) {
        if (walk->slot == 0 || walk->is_descending)
            walk->slot = cake__flat_seek(walk->order.flat, rank);
        walk->slot = cake__flat_read(walk->order.flat, walk->slot, walk->digit, &walk->entry);
        return &walk->entry;
    }
    if (walk->leaf == NULL)
        walk->leaf = find_leaf(&walk->order, rank, &walk->slot);
    read_entry(walk->leaf, walk->slot, walk->digit, &walk->entry);
    if (walk->is_descending ? walk->slot-- == 0 : ++walk->slot == walk->leaf->count)
        walk->leaf = NULL;
    return &walk->entry;
}

cake__scored_t cake__order_at(const cake__order_t *order, size_t rank)
{
    cake__scored_t entry = {0};
    size_t slot;
    if (rank < order->count && order->flat != NULL) {
        (void)cake__flat_read(order->flat, cake__flat_seek(order->flat, rank), NULL, &entry);
    } else if (rank < order->count) {
        const cake__page_t *leaf = find_leaf(order, rank, &slot);
        read_entry(leaf, slot, NULL, &entry);
    }
    return entry;
}

/* ---- Paths ------------------------------------------------------------------------------------------------------- */

/* Replaces a page of the path with a copy that has room for more bytes. Returns false if there is no memory. */
static bool replace_page(order_path_t *path, unsigned level, size_t room)
{
    cake__page_t *page = path->pages[level];
    cake__page_t *copy = cake__page_is_run(page) ? cake__run_expand(path->pool, page)
                                                 : cake__page_copy(path->pool, page, 0, page->count, room);
    if (copy == NULL)
        return false;
    if (page == path->order->root) {
        path->order->root = copy;
    } else {
        const size_t count = cake__page_link(path->pages[level + 1], path->slots[level + 1]).count;
        cake__page_set_link(path->pages[level + 1], path->slots[level + 1], (cake__page_link_t){copy, count});
    }
    cake__page_retire(path->pool, page);
    path->pages[level] = copy;
    return true;
}

/* Finds the path down to a level that the order has. Returns 0, CAKE_ENOMEM, or CAKE_ENOTFOUND with the path to where
 * the key belongs. */
static int find_path(order_path_t *path, unsigned last_level, uint64_t score, cake_slice_t name)
{
    cake__search_t search = {score, name};
    unsigned level = path->order->root->level;
    for (path->pages[level] = path->order->root;; level--) {
        const cake__page_t *page = path->pages[level];
        if ((cake__page_is_run(page) || cake__page_pool_shares(path->pool, page->block.epoch)) &&
            !replace_page(path, level, 0))
            return CAKE_ENOMEM;
        const bool is_found = cake__page_search(path->pages[level], &search, &path->slots[level]);
        if (level == last_level)
            return is_found ? 0 : CAKE_ENOTFOUND;
        path->pages[level - 1] = cake__page_link(path->pages[level], path->slots[level]).child;
    }
}

static void change_counts(const order_path_t *path, int change)
{
    path->order->count += (size_t)change;
    for (unsigned level = path->order->root->level; level > 0; level--) {
        cake__page_link_t link = cake__page_link(path->pages[level], path->slots[level]);
        link.count += (size_t)change;
        cake__page_set_link(path->pages[level], path->slots[level], link);
    }
}

/* ---- Inserting --------------------------------------------------------------------------------------------------- */

static int insert_entry(order_path_t *path, unsigned level, size_t slot, const cake__packed_t *entry);

static void place_entry(order_path_t *path, cake__page_t *page, size_t slot, const cake__packed_t *entry)
{
    const uint8_t *stored = cake__page_insert(page, slot, entry);
    if (page->level == 0)
        path->inserted = stored;
}

static bool add_level(order_path_t *path)
{
    const cake__page_link_t link = {path->order->root, path->order->count};
    const unsigned level = link.child->level + 1u;
    cake__packed_t entry;
    cake__page_t *root = level < LEVELS_MAX ? cake__page_new(path->pool, level, ROOT_BYTES, 2) : NULL;
    if (root == NULL)
        return false;
    (void)cake__entry_pack(path->pool, &(cake__scored_t){.value = cake__slice(&link, sizeof link)}, &entry);
    (void)cake__page_insert(root, 0, &entry);
    path->order->root = path->pages[level] = root;
    path->slots[level] = 0;
    return true;
}

static cake__page_link_t link_to(cake__page_t *page)
{
    return (cake__page_link_t){page, count_before(page, page->count)};
}

/* Makes the parent refer to two pages instead of one. */
static int link_halves(order_path_t *path, unsigned level, cake__page_t *left, cake__page_t *right)
{
    if (path->pages[level] == path->order->root && !add_level(path))
        return CAKE_ENOMEM;
    cake__page_t *parent = path->pages[level + 1];
    const size_t slot = path->slots[level + 1];
    const cake__page_link_t old_link = cake__page_link(parent, slot), right_link = link_to(right);
    cake__scored_t first;
    cake__packed_t separator;
    cake__entry_unpack(cake__page_entry(right, 0), &first);
    if (!cake__entry_pack(path->pool,
                          &(cake__scored_t){first.score, first.name, cake__slice(&right_link, sizeof right_link)},
                          &separator))
        return CAKE_ENOMEM;
    cake__page_set_link(parent, slot, link_to(left));
    const int err = insert_entry(path, level + 1, slot + 1, &separator);
    if (err != 0) {
        cake__page_set_link(parent, slot, old_link);
        cake__entry_retire_blobs(path->pool, separator.bytes);
    }
    return err;
}

static bool is_at_end(const order_path_t *path, unsigned level, size_t slot)
{
    bool is_first = level == 0 && slot == 0, is_last = level == 0 && slot == path->pages[0]->count;
    for (unsigned above = path->order->root->level; above > 0; above--) {
        is_first &= path->slots[above] == 0;
        is_last &= path->slots[above] + 1 == path->pages[above]->count;
    }
    return is_first || is_last;
}

static cake__page_t *make_half(const order_path_t *path, cake__page_t *page, size_t from, size_t to, size_t room)
{
    if (to - from == page->count)
        return page;
    if (from < to)
        return cake__page_copy(path->pool, page, from, to, room);
    return cake__page_new(path->pool, 0, (size_t)cake__max_u64(cake__page_entry_bytes(page) / START_SHARE, room),
                          (size_t)cake__max_u64(page->count / START_SHARE, 1));
}

/* A full leaf at an end of a list stays as it is, so that pushes and pops there do not convert it again and again. Its
 * inner neighbor becomes a run. */
static void compact_neighbor(const order_path_t *path, bool is_at_head)
{
    if (path->order->root->level == 0 || path->pages[1]->count < 2)
        return;
    const size_t slot = is_at_head ? 1 : path->slots[1] - 1;
    const cake__page_link_t link = cake__page_link(path->pages[1], slot);
    cake__page_t *run = cake__page_is_run(link.child) ? NULL : cake__run_new(path->pool, link.child);
    if (run == NULL)
        return;
    cake__page_set_link(path->pages[1], slot, (cake__page_link_t){run, link.count});
    cake__page_retire(path->pool, link.child);
}

/* An entry at either end of the order starts a new leaf, so that lists and streams leave their pages full. */
static int split_page(order_path_t *path, unsigned level, size_t slot, const cake__packed_t *entry)
{
    cake__page_t *page = path->pages[level];
    const size_t cut = is_at_end(path, level, slot) ? slot : cake__page_middle(page);
    const bool goes_left = slot < cut || cut == 0;
    if (path->pool->makes_runs && (cut == 0 || cut == page->count))
        compact_neighbor(path, cut == 0);
    cake__page_t *halves[] = {make_half(path, page, 0, cut, goes_left ? entry->len : 0),
                              make_half(path, page, cut, page->count, goes_left ? 0 : entry->len)};
    int err = halves[0] == NULL || halves[1] == NULL ? CAKE_ENOMEM : 0;
    if (err == 0) {
        place_entry(path, halves[!goes_left], goes_left ? slot : slot - cut, entry);
        err = link_halves(path, level, halves[0], halves[1]);
    }
    for (size_t i = 0; i < CAKE_COUNT_OF(halves) && err != 0; i++) {
        if (halves[i] != NULL && halves[i] != page)
            cake__page_retire(path->pool, halves[i]);
    }
    if (err == 0 && halves[0] != page && halves[1] != page)
        cake__page_retire(path->pool, page);
    return err;
}

static bool grow_page(order_path_t *path, unsigned level, size_t slot, size_t room)
{
    const cake__page_t *root = path->order->root;
    const uint16_t page_min = path->pool->page_min;
    if (root->level > 0 && (root->level > 1 || root->count >= LONG_LEAVES) && is_at_end(path, level, slot))
        path->pool->page_min = (uint16_t)cake__max_u64(page_min, 2 * (uint64_t)path->pages[0]->used);
    const bool has_grown = replace_page(path, level, room);
    path->pool->page_min = page_min;
    return has_grown;
}

static int insert_entry(order_path_t *path, unsigned level, size_t slot, const cake__packed_t *entry)
{
    if (level == 0 && path->pool->makes_runs && (slot == 0 || slot == path->pages[0]->count) &&
        cake__page_fills_run(path->pages[0], entry))
        return split_page(path, level, slot, entry);
    if (level == 0 && (path->inserted = cake__page_fill_hole(path->pool, path->pages[0], slot, entry)) != NULL)
        return 0;
    if (!cake__page_has_room(path->pages[level], entry)) {
        if (cake__page_needs_split(path->pages[level], entry))
            return split_page(path, level, slot, entry);
        if (!grow_page(path, level, slot, entry->len))
            return CAKE_ENOMEM;
    }
    place_entry(path, path->pages[level], slot, entry);
    return 0;
}

static int add_entry(order_path_t *path, const cake__packed_t *entry)
{
    change_counts(path, 1);
    const int err = insert_entry(path, 0, path->slots[0], entry);
    if (err != 0)
        change_counts(path, -1);
    return err;
}

static int replace_entry(order_path_t *path, const cake__packed_t *entry, cake__scored_t *old)
{
    cake__page_t *leaf = path->pages[0];
    const uint8_t *old_entry = cake__page_entry(leaf, path->slots[0]);
    const uint16_t offset = cake__page_remove(leaf, path->slots[0]);
    const int err = insert_entry(path, 0, path->slots[0], entry);
    if (err != 0) {
        cake__page_restore(leaf, path->slots[0], offset);
        return err;
    }
    cake__page_note_hole(path->pool, leaf, offset);
    if (old != NULL)
        cake__entry_unpack(old_entry, old);
    cake__entry_retire_blobs(path->pool, old_entry);
    return 0;
}

int cake__order_put(cake__page_pool_t *pool, cake__order_t *order, cake__scored_t *entry, cake__scored_t *old)
{
    order_path_t path;
    cake__packed_t packed;
    path.pool = pool;
    path.order = order;
    if (old != NULL)
        *old = (cake__scored_t){0};
    if (!cake__entry_pack(pool, entry, &packed))
        return CAKE_ENOMEM;
    if (order->root == NULL)
        order->root = cake__page_new(pool, 0, packed.len, 1);
    int err = order->root == NULL ? CAKE_ENOMEM : find_path(&path, 0, entry->score, entry->name);
    if (err != CAKE_ENOMEM)
        err = err == 0 ? replace_entry(&path, &packed, old) : add_entry(&path, &packed);
    if (err == 0)
        cake__entry_unpack(path.inserted, entry);
    else
        cake__entry_retire_blobs(pool, packed.bytes);
    return err;
}

/* ---- Removing ---------------------------------------------------------------------------------------------------- */

static void remove_levels(cake__page_pool_t *pool, cake__order_t *order)
{
    for (cake__page_t *root; (root = order->root)->level > 0 && root->count == 1;) {
        order->root = cake__page_link(root, 0).child;
        cake__entry_retire_blobs(pool, cake__page_entry(root, 0));
        cake__page_retire(pool, root);
    }
}

static void remove_entry(order_path_t *path, unsigned level)
{
    for (;; level++) {
        cake__page_t *page = path->pages[level];
        cake__entry_retire_blobs(path->pool, cake__page_entry(page, path->slots[level]));
        cake__page_note_hole(path->pool, page, cake__page_remove(page, path->slots[level]));
        if (page->count > 0) {
            if (page->block.size > cake__max_u64(path->pool->page_min, SHRINK_MIN) && page->used < page->block.size / 4)
                (void)replace_page(path, level, 0);
            remove_levels(path->pool, path->order);
            return;
        }
        cake__page_retire(path->pool, page);
        if (page == path->order->root) {
            path->order->root = NULL;
            return;
        }
    }
}

int cake__order_remove(cake__page_pool_t *pool, cake__order_t *order, uint64_t score, cake_slice_t name,
                       cake__scored_t *old)
{
    order_path_t path;
    path.pool = pool;
    path.order = order;
    const int err = order->root == NULL ? CAKE_ENOTFOUND : find_path(&path, 0, score, name);
    if (err != 0)
        return err;
    if (old != NULL)
        cake__entry_unpack(cake__page_entry(path.pages[0], path.slots[0]), old);
    change_counts(&path, -1);
    remove_entry(&path, 0);
    return 0;
}

int cake__order_take_leaf(cake__page_pool_t *pool, cake__order_t *order, size_t rank, size_t most, cake__order_t *taken)
{
    order_path_t path;
    cake__scored_t first;
    uint8_t digit[CAKE__DIGIT_BYTES];
    size_t slot;
    const cake__page_t *leaf = find_leaf(order, rank, &slot);
    if (slot != 0 || leaf->count > most || leaf == order->root)
        return CAKE_ENOTFOUND;
    path.pool = pool;
    path.order = order;
    read_entry(leaf, 0, digit, &first);
    if (find_path(&path, 1, first.score, first.name) == CAKE_ENOMEM)
        return CAKE_ENOMEM;
    *taken = (cake__order_t){cake__page_link(path.pages[1], path.slots[1]).child, leaf->count};
    change_counts(&path, -(int)leaf->count);
    remove_entry(&path, 1);
    return 0;
}

bool cake__order_clone(cake__page_pool_t *pool, const cake__order_t *order, cake__order_t *clone)
{
    CAKE_ASSERT(order->flat == NULL && clone->root == NULL);
    clone->root = order->root == NULL ? NULL : cake__page_clone(pool, order->root);
    clone->count = clone->root == NULL ? 0 : order->count;
    return clone->count == order->count;
}

void cake__order_clear(cake__page_pool_t *pool, cake__order_t *order)
{
    if (order->root != NULL)
        cake__page_drop(pool, order->root);
    *order = (cake__order_t){0};
}
