/* shrink.c returns the unused space of a lane's file to the file system, in the steps of disk/shrinker.h.
 *
 *      before   [# . # # . . # . | # . . # # . #]          # is a used page, and | is the limit.
 *      after    [# # # # # # # # |]
 *
 * A round walks through all tables, and writes one row again on each page beyond the limit. LMDB then copies that page
 * and its ancestors to the lowest free pages, because free_list.c has sorted the free list. At the end of the round,
 * free_list.c truncates the file. A pass has several rounds, because a concurrent batch can put a page beyond the
 * limit, and because a large value may find a gap only when the other pages have left.
 *
 * The large tables begin their keys with the keyspace, so erasing a shard frees whole pages. */
#include <errno.h>
#include <sys/stat.h>

#include "disk/space.h"
#include "lmdb/pages.h"

#define STEP_MOVES        UINT64_C(256) /* A step ends when it has moved this many pages. */
#define STEP_READS        1024u
#define ROUNDS_MAX        4u
#define SPARE_SHARE       64u /* The limit leaves this fraction of the file free, for concurrent batches. */
#define WORKING_COPIES    3u  /* LMDB reuses a page two commits after it has been freed. */
#define WORKING_BYTES_MAX (UINT64_C(256) << 20)

/* ---- Measuring --------------------------------------------------------------------------------------------------- */

static int measure_file(cake__lmdb_lane_t *lane, MDB_txn *txn, cake__space_t *space)
{
    struct stat file;
    uint64_t used_bytes = 0;
    for (unsigned i = 0; i < CAKE__TABLES; i++) {
        MDB_stat table;
        const int code = mdb_stat(txn, lane->tables[i], &table);
        if (code != 0)
            return cake__lmdb_err(code);
        used_bytes += (table.ms_branch_pages + table.ms_leaf_pages + table.ms_overflow_pages) * table.ms_psize;
    }
    if (stat(lane->path, &file) != 0)
        return CAKE_EIO;
    return cake__disk_space(lane->storage->dir, (uint64_t)file.st_size, used_bytes, space);
}

int cake__lmdb_report_space(cake__lmdb_lane_t *lane, cake_meta_fn fn, void *arg)
{
    cake__lmdb_reader_t *reader;
    cake__space_t space;
    int err = cake__lmdb_reader_take(lane, &reader);
    if (err != 0)
        return err;
    err = measure_file(lane, reader->txn, &space);
    cake__lmdb_reader_give(reader);
    return err != 0 ? err : cake__space_answer(&space, fn, arg);
}

/* The function takes no reader slot, because waiting for a slot would delay the writes. */
static int measure(void *arg, cake__file_usage_t *usage)
{
    cake__lmdb_lane_t *lane = arg;
    cake__space_t space = {0};
    MDB_txn *txn = NULL;
    int err = lane->env == NULL ? CAKE_EIO : cake__lmdb_err(mdb_txn_begin(lane->env, NULL, MDB_RDONLY, &txn));
    if (err != 0)
        return err;
    err = measure_file(lane, txn, &space);
    mdb_txn_abort(txn);
    const uint64_t used_bytes = space.held_bytes - space.reusable_bytes;
    *usage = (cake__file_usage_t){space.held_bytes, used_bytes,
                                  cake__min_u64(WORKING_COPIES * used_bytes, WORKING_BYTES_MAX), false};
    return err;
}

/* ---- Moving pages ------------------------------------------------------------------------------------------------ */

/* A walk is one step. It reads the pages of the latest commit, which its own transaction never overwrites. */
typedef struct walk {
    cake__page_file_t file;
    cake__lmdb_position_t position; /* The lane adopts this position after the commit. */
    MDB_txn *txn;
    MDB_dbi table;
    uint8_t *path;        /* The buffer has one page for each level of the tree. */
    uint64_t pending_end; /* If this is not 0, the current path has a page beyond the limit, which ends here. */
    uint64_t moves;
    uint64_t moves_max;
    uint64_t reads;
    bool has_overflow; /* The table has overflow pages, which only its leaves reveal. */
    bool is_paused;
} walk_t;

/* LMDB requires that integer keys are aligned. */
static MDB_val copy_key(cake__lmdb_key_t *copy, cake_slice_t key)
{
    copy->len = key.len;
    memcpy(copy->words, key.data, key.len);
    return cake__val(copy->words, key.len);
}

static int compare_with_position(const walk_t *walk, cake_slice_t key)
{
    cake__lmdb_key_t copy;
    const MDB_val first = copy_key(&copy, key), second = cake__val(walk->position.key.words, walk->position.key.len);
    return mdb_cmp(walk->txn, walk->table, &first, &second);
}

static void pause_at(walk_t *walk, cake_slice_t key, bool is_key_done)
{
    (void)copy_key(&walk->position.key, key);
    walk->position.is_key_done = is_key_done;
    walk->is_paused = true;
}

/* Writes a row again, in order to vacate the pages before `old_end`. A large value needs consecutive free pages. If it
 * finds none that are lower, the function cancels the transaction. */
static int move_row(walk_t *walk, const cake__page_node_t *node, uint64_t old_end)
{
    cake__lmdb_key_t copy;
    cake__page_header_t header = {0};
    MDB_val key = copy_key(&copy, node->key), from = cake__val(node->value.data, node->value.len);
    MDB_val to = cake__val(NULL, node->value.len);
    const uint64_t pages = cake__overflow_pages(&walk->file, node->value.len);
    int code = node->value.data != NULL ? 0 : mdb_get(walk->txn, walk->table, &key, &from);
    if (code == 0)
        code = from.mv_size == to.mv_size ? mdb_put(walk->txn, walk->table, &key, &to, MDB_RESERVE) : MDB_CORRUPTED;
    if (code != 0)
        return code;
    memcpy(to.mv_data, from.mv_data, from.mv_size);
    if (pages > 1) /* The value follows the header of its first overflow page. */
        memcpy(&header, (const uint8_t *)to.mv_data - sizeof header, sizeof header);
    if (header.number + pages > old_end) {
        pause_at(walk, node->key, true);
        return ECANCELED;
    }
    walk->moves += pages;
    walk->pending_end = 0;
    if (walk->moves >= walk->moves_max)
        pause_at(walk, node->key, true);
    return 0;
}

static int visit_leaf(walk_t *walk, const uint8_t *page, size_t count)
{
    cake__page_node_t node, smallest = {.value = {NULL, SIZE_MAX}};
    for (size_t i = 0; i < count; i++) {
        int code = cake__lmdb_page_node(&walk->file, page, i, &node);
        if (code != 0)
            return code;
        if (walk->position.is_key_done && compare_with_position(walk, node.key) <= 0)
            continue;
        if (node.value.len < smallest.value.len)
            smallest = node;
        const uint64_t end = node.page + cake__overflow_pages(&walk->file, node.value.len);
        if (node.page == 0 || end <= walk->position.limit)
            continue;
        code = move_row(walk, &node, end);
        if (code != 0 || walk->is_paused)
            return code;
    }
    const bool must_move = walk->pending_end > walk->position.limit && smallest.key.data != NULL;
    return must_move ? move_row(walk, &smallest, walk->pending_end) : 0;
}

/* Finds the child of a branch that has the key of the position. The key of the first child is empty. */
static int find_child(walk_t *walk, const uint8_t *page, size_t count, size_t *child)
{
    for (*child = 0; *child + 1 < count && walk->position.key.len > 0; ++*child) {
        cake__page_node_t node;
        const int code = cake__lmdb_page_node(&walk->file, page, *child + 1, &node);
        if (code != 0 || compare_with_position(walk, node.key) > 0)
            return code;
    }
    return 0;
}

/* The recursion is at most CAKE__TREE_DEPTH levels deep. */
static int visit_page(walk_t *walk, uint64_t number, unsigned height)
{
    uint8_t *page = walk->path + height * walk->file.page_bytes;
    size_t count = 0, first = 0;
    if (number >= walk->position.limit)
        walk->pending_end = cake__max_u64(walk->pending_end, number + 1);
    if (height == 0 && walk->pending_end == 0 && !walk->has_overflow)
        return 0;
    walk->reads++;
    int code = cake__lmdb_page_read(&walk->file, number, height == 0, page, &count);
    if (code != 0 || height == 0)
        return code != 0 ? code : visit_leaf(walk, page, count);
    code = find_child(walk, page, count, &first);
    for (size_t i = first; i < count && code == 0 && !walk->is_paused; i++) {
        cake__page_node_t node;
        code = cake__lmdb_page_node(&walk->file, page, i, &node);
        if (code == 0 && i > first && walk->reads >= STEP_READS)
            pause_at(walk, node.key, false);
        else if (code == 0)
            code = visit_page(walk, node.page, height - 1);
    }
    return code;
}

/* LMDB's main table has the root of every other table. */
static int visit_table(cake__lmdb_lane_t *lane, walk_t *walk)
{
    const char *name = cake__lmdb_table_name((cake__lmdb_table_t)walk->position.table);
    MDB_val key = cake__val(name, strlen(name)), value = {0, NULL};
    MDB_dbi main_table;
    cake__tree_t tree;
    int code = mdb_dbi_open(walk->txn, NULL, 0, &main_table);
    if (code == 0)
        code = mdb_get(walk->txn, main_table, &key, &value);
    if (code != 0 || value.mv_size != sizeof tree)
        return code != 0 ? code : MDB_CORRUPTED;
    memcpy(&tree, value.mv_data, sizeof tree);
    if (tree.depth == 0 || tree.depth > CAKE__TREE_DEPTH)
        return tree.depth == 0 ? 0 : MDB_CORRUPTED;
    walk->table = lane->tables[walk->position.table];
    walk->has_overflow = tree.overflow_pages > 0;
    return visit_page(walk, tree.root, tree.depth - 1u);
}

/* The writer may run a transaction twice, so each run starts from the position of the lane. */
static int move_pages(cake__lmdb_lane_t *lane, MDB_txn *txn, void *arg)
{
    walk_t *walk = arg;
    *walk = (walk_t){.position = lane->shrink.position, .txn = txn, .moves_max = lane->shrink.moves_max};
    int code = cake__page_file_open(lane, &walk->file);
    if (code != 0)
        return code;
    walk->path = cake__malloc(&lane->storage->alloc, CAKE__TREE_DEPTH * walk->file.page_bytes);
    code = walk->path == NULL ? ENOMEM : visit_table(lane, walk);
    cake__free(&lane->storage->alloc, walk->path);
    if (!walk->is_paused)
        walk->position = (cake__lmdb_position_t){.table = walk->position.table + 1, .limit = walk->position.limit};
    return code;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

/* Sorts the free list, truncates the file, and begins a round if the last round has ended. */
static int rebuild(cake__lmdb_lane_t *lane, bool *is_done)
{
    cake__lmdb_shrink_t *shrink = &lane->shrink;
    cake__file_usage_t usage = {0};
    cake__page_file_t file;
    int err = cake__free_list_rebuild(lane);
    if (err == 0)
        err = measure(lane, &usage);
    if (err == 0)
        err = cake__lmdb_err(cake__page_file_open(lane, &file));
    if (err != 0)
        return err;
    const uint64_t pages = file.meta.last_page + 1, spare = pages / SPARE_SHARE + 2 * STEP_MOVES;
    const uint64_t limit = usage.used_bytes / file.page_bytes + spare;
    if (shrink->position.table == CAKE__TABLES) {
        *is_done = pages <= limit + spare / 2 || shrink->rounds++ == ROUNDS_MAX;
        shrink->position = (cake__lmdb_position_t){.limit = limit};
    }
    shrink->position.limit = cake__max_u64(shrink->position.limit, limit);
    shrink->is_sorted = true;
    return 0;
}

static int take_step(void *arg, bool is_first, bool *is_done)
{
    cake__lmdb_lane_t *lane = arg;
    cake__lmdb_shrink_t *shrink = &lane->shrink;
    walk_t walk = {.moves = 0};
    if (is_first)
        *shrink = (cake__lmdb_shrink_t){.position.table = CAKE__TABLES, .moves_max = STEP_MOVES};
    if (lane->env == NULL)
        return CAKE_EIO;
    cake__lmdb_readers_reset_idle(lane);
    if (shrink->position.table == CAKE__TABLES ||
        (!shrink->is_sorted && !cake__free_list_begins_below(lane, shrink->position.limit, STEP_MOVES))) {
        const int err = rebuild(lane, is_done);
        if (err != CAKE_EVERSION)
            return err;
        cake__shrinker_note_unsupported(&lane->shrinker, "LMDB uses an unknown page layout on this machine");
        *is_done = true;
        return 0;
    }
    shrink->is_sorted = false;
    const int err = cake__lmdb_write_change(lane, &(cake__lmdb_change_t){move_pages, &walk}, true);
    /* A canceled step is repeated up to the value that has found no gap. The step after that one skips the value. */
    const bool must_repeat = err == CAKE_ECANCELED && walk.moves > 0;
    shrink->moves_max = must_repeat ? walk.moves : STEP_MOVES;
    if ((err == 0 || err == CAKE_ECANCELED) && !must_repeat)
        shrink->position = walk.position;
    return err == CAKE_ECANCELED ? 0 : err;
}

const cake__shrinker_ops_t cake__lmdb_shrinker_ops = {measure, take_step};
