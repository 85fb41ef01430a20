#include "storage/shortcuts.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#define WAYS         6u
#define LINE_BYTES   64u
#define ROWS_LEAST   128u       /* a smaller tree is searched as quickly */
#define LINES_MAX    (1u << 17) /* 8 MiB: to clear more would hold up the writer */
#define LINES_CACHED 512u       /* The rows of so few lines stay in the caches of the processor. */

typedef struct cake__shortcut_line {
    uint16_t tags[8];
    cake__memory_row_t *rows[WAYS]; /* NULL: free */
} line_t;

static uint64_t hash_of(cake_slice_t key)
{
    return XXH3_64bits(key.data, key.len);
}

static line_t *line_of(const cake__shortcuts_t *shortcuts, uint64_t hash)
{
    return &shortcuts->lines[hash & shortcuts->mask];
}

/* NULL: this way has no row with that tag. */
static cake__memory_row_t *row_at(const line_t *line, unsigned way, uint64_t hash)
{
    bool fits = __atomic_load_n(&line->tags[way], __ATOMIC_RELAXED) == (uint16_t)(hash >> 48);
    return fits ? __atomic_load_n(&line->rows[way], __ATOMIC_RELAXED) : NULL;
}

static cake__memory_row_t *find(const line_t *line, uint64_t hash, cake_slice_t key)
{
    for (unsigned way = 0; way < WAYS; way++) {
        cake__memory_row_t *row = row_at(line, way, hash);
        if (row != NULL && cake__slice_equal(cake__row_key(row), key))
            return row;
    }
    return NULL;
}

static void add(line_t *line, uint64_t hash, cake__memory_row_t *row)
{
    unsigned way = 0;
    while (way < WAYS && __atomic_load_n(&line->rows[way], __ATOMIC_RELAXED) != NULL)
        way++;
    way = way < WAYS ? way : (unsigned)(hash >> 32) % WAYS;
    __atomic_store_n(&line->tags[way], (uint16_t)(hash >> 48), __ATOMIC_RELAXED);
    __atomic_store_n(&line->rows[way], row, __ATOMIC_RELAXED);
}

cake__memory_row_t *cake__shortcuts_find(const cake__shortcuts_t *shortcuts, cake_slice_t key)
{
    if (shortcuts->lines == NULL)
        return NULL;
    uint64_t hash = hash_of(key);
    return find(line_of(shortcuts, hash), hash, key);
}

cake__memory_row_t *cake__shortcuts_get(const cake__shortcuts_t *shortcuts, const cake__tree_t *tree, cake_slice_t key)
{
    if (shortcuts->lines == NULL)
        return cake__tree_get(tree, key);
    uint64_t hash = hash_of(key);
    line_t *line = line_of(shortcuts, hash);
    cake__memory_row_t *row = find(line, hash, key);
    if (row == NULL && (row = cake__tree_get(tree, key)) != NULL)
        add(line, hash, row);
    return row;
}

bool cake__shortcuts_need_prefetch(const cake__shortcuts_t *shortcuts)
{
    return shortcuts->mask >= LINES_CACHED;
}

void cake__shortcuts_prefetch(const cake__shortcuts_t *shortcuts, cake_slice_t key, bool of_row)
{
    uint64_t hash = hash_of(key);
    const line_t *line = line_of(shortcuts, hash);
    __builtin_prefetch(line);
    for (unsigned way = 0; of_row && way < WAYS; way++) {
        const char *row = (const char *)row_at(line, way, hash);
        for (size_t at = 0; row != NULL && at < 4 * LINE_BYTES; at += LINE_BYTES)
            __builtin_prefetch((const void *)((uintptr_t)row + at));
    }
}

void cake__shortcuts_replace(cake__shortcuts_t *shortcuts, const cake__memory_row_t *old, cake__memory_row_t *row)
{
    if (shortcuts->lines == NULL || (old == NULL && row == NULL))
        return;
    uint64_t hash = hash_of(cake__row_key(row != NULL ? row : old));
    line_t *line = line_of(shortcuts, hash);
    for (unsigned way = 0; old != NULL && way < WAYS; way++) /* two readers may have added it */
        line->rows[way] = line->rows[way] == old ? NULL : line->rows[way];
    if (row != NULL)
        add(line, hash, row);
}

void cake__shortcuts_free(cake__shortcuts_t *shortcuts, const cake_alloc_t *alloc)
{
    cake__free(alloc, shortcuts->block);
    *shortcuts = (cake__shortcuts_t){0};
}

/* A line for each two to four rows. A large table is not copied, because each of its rows is a cache miss. */
void cake__shortcuts_fit(cake__shortcuts_t *shortcuts, size_t rows, const cake_alloc_t *alloc)
{
    size_t had = shortcuts->lines == NULL ? 0 : shortcuts->mask + 1, lines = rows < ROWS_LEAST ? 0 : ROWS_LEAST / 4;
    if (rows >= had + had / 2 && (rows <= had * 4 || had == LINES_MAX || lines == 0))
        return;
    while (lines != 0 && lines * 4 < rows && lines < LINES_MAX)
        lines *= 2;
    cake__shortcuts_t fitted = {.block = lines == 0 ? NULL : cake__calloc(alloc, lines + 1, sizeof(line_t))};
    if (fitted.block != NULL) {
        fitted.lines = (line_t *)((char *)fitted.block + -(uintptr_t)fitted.block % LINE_BYTES);
        fitted.mask = lines - 1;
    }
    for (size_t i = 0; had <= LINES_CACHED && i < had * WAYS; i++)
        cake__shortcuts_replace(&fitted, NULL, shortcuts->lines[i / WAYS].rows[i % WAYS]);
    cake__shortcuts_free(shortcuts, alloc);
    *shortcuts = fitted;
}
