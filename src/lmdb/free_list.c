/* free_list.c replaces LMDB's list of free pages, which LMDB's interface can only read.
 *
 * The list is a tree. Its keys are transactions, and its values are the pages that each transaction has freed. LMDB
 * reuses the oldest entry first, so writes cycle through all free pages, and would refill any hole in the file. The new
 * list omits the free pages at the end of the file. With N as the latest transaction, it has two entries:
 *
 *      N - 1   all other free pages, of which LMDB takes the lowest first
 *      N       the pages of the old list, which a reader of N in another process may still need
 *
 * The new list is written to free pages and synced. One sector then changes the meta page of N to the new list and the
 * new last page. Both versions of that sector describe the same rows, so a crash at any point loses nothing. The result
 * is an ordinary LMDB file. */
#include <errno.h>
#include <unistd.h>

#include "lmdb/pages.h"

#define FREE_LIST 0u /* This is LMDB's handle of the list. */
#define ENTRIES   2u

typedef struct rebuild {
    cake__page_file_t file;
    uint64_t pages;            /* The file has this many pages. */
    uint8_t *bitmaps[ENTRIES]; /* Each bitmap has the pages of one entry of the new list. */
    uint8_t *path;             /* The buffer has one page for each level of the old list. */
    uint64_t old_pages;        /* The old list occupies this many pages. */
} rebuild_t;

static bool has_page(const uint8_t *bitmap, uint64_t page)
{
    return (bitmap[page / 8] >> page % 8 & 1) != 0;
}

static uint64_t count_pages(const uint8_t *bitmap, uint64_t end)
{
    uint64_t count = 0;
    for (uint64_t page = 0; page < end; page++)
        count += has_page(bitmap, page);
    return count;
}

static int add_page(rebuild_t *rebuild, unsigned entry, uint64_t page)
{
    if (page < 2 || page >= rebuild->pages || has_page(rebuild->bitmaps[0], page) ||
        has_page(rebuild->bitmaps[1], page))
        return MDB_CORRUPTED;
    rebuild->bitmaps[entry][page / 8] |= (uint8_t)(1u << page % 8);
    rebuild->old_pages += entry;
    return 0;
}

/* ---- Reading the old list ---------------------------------------------------------------------------------------- */

/* A value is an array of numbers. The first number counts the pages that follow, in descending order. */
static uint64_t number_at(MDB_val value, uint64_t index)
{
    uint64_t number = 0;
    if (index < value.mv_size / sizeof number)
        memcpy(&number, (const uint8_t *)value.mv_data + index * sizeof number, sizeof number);
    return number;
}

/* Passes the entries in the order of their reuse, until `visit` returns a code. MDB_NOTFOUND is not an error. */
static int each_entry(cake__lmdb_lane_t *lane, int (*visit)(void *arg, uint64_t freed_by, MDB_val pages), void *arg)
{
    MDB_txn *txn;
    MDB_cursor *cursor = NULL;
    MDB_val key, value;
    int code = mdb_txn_begin(lane->env, NULL, MDB_RDONLY, &txn);
    if (code != 0)
        return code;
    code = mdb_cursor_open(txn, FREE_LIST, &cursor);
    while (code == 0 && (code = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == 0) {
        const bool is_sound = number_at(value, 0) < value.mv_size / sizeof(uint64_t);
        code = is_sound ? visit(arg, number_at(key, 0), value) : MDB_CORRUPTED;
    }
    if (cursor != NULL)
        mdb_cursor_close(cursor);
    mdb_txn_abort(txn);
    return code == MDB_NOTFOUND ? 0 : code;
}

typedef struct beginning {
    uint64_t oldest_reader;
    uint64_t limit;
    uint64_t wanted;
    uint64_t found;
} beginning_t;

static int count_low_pages(void *arg, uint64_t freed_by, MDB_val pages)
{
    beginning_t *beginning = arg;
    if (freed_by >= beginning->oldest_reader)
        return MDB_NOTFOUND;
    for (uint64_t i = number_at(pages, 0); i > 0; i--) {
        if (number_at(pages, i) >= beginning->limit || ++beginning->found >= beginning->wanted)
            return MDB_NOTFOUND;
    }
    return 0;
}

bool cake__free_list_begins_below(cake__lmdb_lane_t *lane, uint64_t limit, uint64_t count)
{
    beginning_t beginning = {cake__lmdb_env_oldest_reader(lane), limit, count, 0};
    return each_entry(lane, count_low_pages, &beginning) == 0 && beginning.found >= count;
}

static int add_free_pages(void *arg, uint64_t freed_by, MDB_val pages)
{
    int code = 0;
    for (uint64_t i = number_at(pages, 0); i > 0 && code == 0; i--)
        code = add_page(arg, 0, number_at(pages, i));
    return code;
}

static int add_overflow_pages(rebuild_t *rebuild, uint64_t first)
{
    cake__page_header_t header = {0};
    int code = cake__page_file_read(&rebuild->file, first, &header, sizeof header);
    for (uint64_t i = 0; code == 0 && i < header.overflow_pages; i++)
        code = add_page(rebuild, 1, first + i);
    return code;
}

/* The recursion is at most CAKE__TREE_DEPTH levels deep. */
static int add_old_list(rebuild_t *rebuild, uint64_t number, unsigned height)
{
    uint8_t *page = rebuild->path + height * rebuild->file.page_bytes;
    size_t count = 0;
    int code = add_page(rebuild, 1, number);
    if (code == 0)
        code = cake__lmdb_page_read(&rebuild->file, number, height == 0, page, &count);
    for (size_t i = 0; i < count && code == 0; i++) {
        cake__page_node_t node;
        code = cake__lmdb_page_node(&rebuild->file, page, i, &node);
        if (code == 0 && node.page != 0)
            code = height == 0 ? add_overflow_pages(rebuild, node.page) : add_old_list(rebuild, node.page, height - 1);
    }
    return code;
}

static int read_old_list(cake__lmdb_lane_t *lane, rebuild_t *rebuild)
{
    const cake__tree_t *tree = &rebuild->file.meta.free_list;
    if (tree->depth == 0 || tree->depth > CAKE__TREE_DEPTH) /* The last commit has freed pages. */
        return MDB_CORRUPTED;
    int code = each_entry(lane, add_free_pages, rebuild);
    if (code == 0)
        code = add_old_list(rebuild, tree->root, tree->depth - 1u);
    const bool is_complete = rebuild->old_pages == tree->branch_pages + tree->leaf_pages + tree->overflow_pages;
    return code == 0 && !is_complete ? MDB_CORRUPTED : code;
}

/* ---- Writing the new list -------------------------------------------------------------------------------------------
 * The new list occupies consecutive pages: its only leaf, and then the overflow pages of each entry. */

typedef struct layout {
    uint64_t first;
    uint64_t pages;
    uint64_t entry_pages[ENTRIES];
    uint64_t end; /* The file keeps this many pages. */
} layout_t;

static layout_t plan_layout(const rebuild_t *rebuild)
{
    layout_t layout = {.pages = 1, .end = rebuild->pages};
    while (has_page(rebuild->bitmaps[0], layout.end - 1))
        layout.end--;
    for (unsigned i = 0; i < ENTRIES; i++) {
        const uint64_t numbers = 1 + count_pages(rebuild->bitmaps[i], layout.end);
        layout.entry_pages[i] = cake__overflow_pages(&rebuild->file, numbers * sizeof(uint64_t));
        layout.pages += layout.entry_pages[i];
    }
    for (uint64_t page = 0; page < layout.end && page < layout.first + layout.pages; page++) {
        if (!has_page(rebuild->bitmaps[0], page))
            layout.first = page + 1;
    }
    layout.end = cake__max_u64(layout.end, layout.first + layout.pages);
    return layout;
}

/* Returns the size of the value. */
static uint32_t encode_pages(const uint8_t *bitmap, const layout_t *layout, uint8_t *value)
{
    uint64_t count = 0;
    for (uint64_t page = layout->end; page-- > 0;) {
        if ((page < layout->first || page >= layout->first + layout->pages) && has_page(bitmap, page))
            memcpy(value + ++count * sizeof page, &page, sizeof page);
    }
    memcpy(value, &count, sizeof count);
    return (uint32_t)((count + 1) * sizeof count);
}

static void encode_list(const rebuild_t *rebuild, const layout_t *layout, uint8_t *bytes)
{
    const size_t page_bytes = rebuild->file.page_bytes;
    cake__page_header_t leaf = {.number = layout->first, .flags = CAKE__PAGE_LEAF};
    uint64_t number = layout->first + 1;
    leaf.lower = sizeof leaf;
    leaf.upper = (uint16_t)page_bytes;
    for (unsigned i = 0; i < ENTRIES; i++) {
        uint8_t *overflow = bytes + (number - layout->first) * page_bytes;
        const cake__page_header_t header = {
            .number = number, .flags = CAKE__PAGE_OVERFLOW, .overflow_pages = (uint32_t)layout->entry_pages[i]};
        memcpy(overflow, &header, sizeof header);
        const struct {
            cake__node_header_t head;
            uint64_t key;
            uint64_t page;
        } node = {
            {encode_pages(rebuild->bitmaps[i], layout, overflow + sizeof header), CAKE__NODE_OVERFLOW, sizeof number},
            rebuild->file.meta.transaction - 1 + i,
            number};
        leaf.upper -= sizeof node;
        memcpy(bytes + leaf.upper, &node, sizeof node);
        memcpy(bytes + leaf.lower, &leaf.upper, sizeof leaf.upper);
        leaf.lower += sizeof leaf.upper;
        number += layout->entry_pages[i];
    }
    memcpy(bytes, &leaf, sizeof leaf);
}

static int write_pages(const cake__page_file_t *file, uint64_t first, const void *bytes, size_t len)
{
    for (size_t done = 0; done < len;) {
        const off_t at = (off_t)(first * file->page_bytes + done);
        const ssize_t written = pwrite(file->fd, (const uint8_t *)bytes + done, len - done, at);
        if (written <= 0)
            return written < 0 ? errno : EIO;
        done += (size_t)written;
    }
    return 0;
}

static int sync_file(const cake__page_file_t *file)
{
    return fdatasync(file->fd) == 0 ? 0 : errno;
}

/* The first sync makes transaction N durable under MDB_NOMETASYNC, because N - 1 uses some of the free pages. */
static int write_list(cake__lmdb_lane_t *lane, const rebuild_t *rebuild, const layout_t *layout)
{
    const cake__page_file_t *file = &rebuild->file;
    const size_t len = layout->pages * file->page_bytes;
    uint8_t *bytes = cake__calloc(&lane->storage->alloc, 1, len);
    if (bytes == NULL)
        return ENOMEM;
    encode_list(rebuild, layout, bytes);
    int code = sync_file(file);
    if (code == 0)
        code = write_pages(file, layout->first, bytes, len);
    if (cake__lmdb_err(code) == CAKE_ENOSPC && cake__reserve_give_up(&lane->reserve))
        code = write_pages(file, layout->first, bytes, len);
    cake__free(&lane->storage->alloc, bytes);
    return code != 0 ? code : sync_file(file);
}

/* The readers of this process pause while the sector changes, so that none of them copies half of each version. */
static int switch_lists(cake__lmdb_lane_t *lane, cake__page_file_t *file, const layout_t *layout)
{
    cake__meta_page_t *meta = &file->meta;
    meta->free_list = (cake__tree_t){.page_bytes = meta->free_list.page_bytes,
                                     .flags = meta->free_list.flags,
                                     .depth = 1,
                                     .leaf_pages = 1,
                                     .overflow_pages = layout->pages - 1,
                                     .entries = ENTRIES,
                                     .root = layout->first};
    meta->last_page = layout->end - 1;
    if (!cake__lmdb_readers_stop_short(lane))
        return EBUSY;
    int code = write_pages(file, meta->header.number, meta, sizeof *meta);
    cake__lmdb_readers_go(lane);
    if (code == 0)
        code = sync_file(file);
    if (code == 0 && ftruncate(file->fd, (off_t)(layout->end * file->page_bytes)) != 0)
        code = errno;
    return code;
}

static int replace_list(cake__lmdb_lane_t *lane)
{
    rebuild_t rebuild = {.pages = 0};
    int code = cake__page_file_open(lane, &rebuild.file);
    if (code != 0)
        return code;
    rebuild.pages = rebuild.file.meta.last_page + 1;
    const size_t bitmap_bytes = rebuild.pages / 8 + 1;
    uint8_t *memory =
        cake__calloc(&lane->storage->alloc, 1, ENTRIES * bitmap_bytes + CAKE__TREE_DEPTH * rebuild.file.page_bytes);
    if (memory == NULL)
        return ENOMEM;
    rebuild.bitmaps[0] = memory;
    rebuild.bitmaps[1] = memory + bitmap_bytes;
    rebuild.path = memory + ENTRIES * bitmap_bytes;
    code = read_old_list(lane, &rebuild);
    if (code == 0) {
        const layout_t layout = plan_layout(&rebuild);
        code = write_list(lane, &rebuild, &layout);
        if (code == 0)
            code = switch_lists(lane, &rebuild.file, &layout);
        lane->is_sure = code == 0; /* After a failure, the next commit first writes the meta pages again. */
    }
    cake__free(&lane->storage->alloc, memory);
    return code;
}

/* Returns whether all readers, also those of other processes, see the latest commit. Later readers then do too. */
static bool are_readers_current(cake__lmdb_lane_t *lane)
{
    MDB_envinfo info;
    return mdb_env_info(lane->env, &info) == 0 && cake__lmdb_env_oldest_reader(lane) == info.me_last_txnid;
}

static int keep_rows(cake__lmdb_lane_t *lane, MDB_txn *txn, void *arg)
{
    return cake__lmdb_env_touch(lane, txn);
}

/* The first commit supersedes any commit that has failed. In the second commit, LMDB splits the long entry, which would
 * otherwise delay a batch. */
int cake__free_list_rebuild(cake__lmdb_lane_t *lane)
{
    const cake__lmdb_change_t touch = {keep_rows, NULL};
    if (!are_readers_current(lane)) /* A lane without commits clears dead readers nowhere else. */
        cake__lmdb_clear_dead_readers(lane);
    if (!are_readers_current(lane))
        return CAKE_EBUSY;
    int err = cake__lmdb_write_change(lane, &touch, true);
    if (err != 0)
        return err;
    if (!cake__lmdb_readers_stop_short(lane))
        return CAKE_EBUSY;
    const bool are_current = are_readers_current(lane);
    cake__lmdb_readers_go(lane);
    err = are_current ? cake__lmdb_err(replace_list(lane)) : CAKE_EBUSY;
    return err != 0 ? err : cake__lmdb_write_change(lane, &touch, true);
}
