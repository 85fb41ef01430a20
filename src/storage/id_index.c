#include "storage/id_index.h"

#include "base/bytes.h"

#define ENTRIES      7u
#define ROWS_MOST    6u /* The index grows when its groups have this many rows on average. */
#define ROWS_RESIZED 4u /* A new table has this many. */
#define GROUPS_KEPT  8u /* An index of this size does not shrink. */
#define GROUPS_AHEAD 4u /* A resize fetches the rows of a later group, because each is a cache miss. */

typedef struct cake__id_group {
    uint8_t tags[ENTRIES]; /* The tag of a free entry is 0. */
    uint8_t passed;        /* This count stays at UINT8_MAX once it has reached that. */
    cake__memory_row_t *rows[ENTRIES];
} id_group_t;

typedef struct id_probe {
    size_t at;
    uint8_t tag;
} id_probe_t;

static id_probe_t first_probe(const cake__id_index_t *index, const uint8_t *id)
{
    const uint64_t seeded = cake__mix64(cake__load_le(id, 8) ^ (uintptr_t)index->groups);
    const uint64_t hash = cake__mix64(seeded ^ cake__load_le(id + CAKE__ROW_ID_BYTES - 8, 8));
    return (id_probe_t){(size_t)((unsigned __int128)hash * index->group_count >> 64), (uint8_t)(hash | 1)};
}

static id_group_t *next_group(const cake__id_index_t *index, id_probe_t *probe)
{
    id_group_t *group = &index->groups[probe->at];
    probe->at = probe->at + 1 == index->group_count ? 0 : probe->at + 1;
    return group;
}

/* Returns the first entry from `from` on that has the tag, or ENTRIES. All tags are compared at once. */
static unsigned find_tag(const id_group_t *group, uint8_t tag, unsigned from)
{
    const uint64_t low_bits = UINT64_C(0x7f7f7f7f7f7f7f7f);
    const uint64_t differences = cake__load_le((const uint8_t *)group, 8) ^ tag * UINT64_C(0x0101010101010101);
    const uint64_t matches = ~(((differences & low_bits) + low_bits) | differences | low_bits);
    return (unsigned)__builtin_ctzll((matches & UINT64_MAX << 8 * from) | UINT64_C(1) << 63) / 8;
}

cake__memory_row_t *cake__id_index_get(const cake__id_index_t *index, const cake_id_t *id)
{
    id_probe_t probe = first_probe(index, id->bytes);
    for (size_t left = index->group_count; left > 0; left--) {
        const id_group_t *group = next_group(index, &probe);
        for (unsigned i = find_tag(group, probe.tag, 0); i < ENTRIES; i = find_tag(group, probe.tag, i + 1)) {
            if (cake__row_stores_id(group->rows[i], id))
                return group->rows[i];
        }
        if (group->passed == 0)
            break;
    }
    return NULL;
}

static void add_row(cake__id_index_t *index, cake__memory_row_t *row)
{
    CAKE_ASSERT(index->row_count < index->group_count * ENTRIES);
    index->row_count++;
    for (id_probe_t probe = first_probe(index, row->bytes + row->key_len);;) {
        id_group_t *group = next_group(index, &probe);
        const unsigned i = find_tag(group, 0, 0);
        if (i < ENTRIES) {
            group->tags[i] = probe.tag;
            group->rows[i] = row;
            return;
        }
        group->passed += group->passed < UINT8_MAX;
    }
}

static void remove_row(cake__id_index_t *index, const cake__memory_row_t *row)
{
    index->row_count--;
    for (id_probe_t probe = first_probe(index, row->bytes + row->key_len);;) {
        id_group_t *group = next_group(index, &probe);
        for (unsigned i = find_tag(group, probe.tag, 0); i < ENTRIES; i = find_tag(group, probe.tag, i + 1)) {
            if (group->rows[i] == row) {
                group->tags[i] = 0;
                group->rows[i] = NULL;
                return;
            }
        }
        CAKE_ASSERT(group->passed > 0);
        group->passed -= group->passed < UINT8_MAX;
    }
}

void cake__id_index_replace(cake__id_index_t *index, const cake__memory_row_t *old, cake__memory_row_t *row)
{
    if (old != NULL && old->has_id)
        remove_row(index, old);
    if (row != NULL && row->has_id)
        add_row(index, row);
}

static int resize_index(cake__id_index_t *index, const cake_alloc_t *alloc)
{
    cake__id_index_t resized = {.group_count = index->row_count / ROWS_RESIZED + 1};
    resized.groups = cake__calloc(alloc, resized.group_count, sizeof *resized.groups);
    if (resized.groups == NULL)
        return CAKE_ENOMEM;
    for (size_t at = 0; at < index->group_count; at++) {
        const id_group_t *later = &index->groups[at + GROUPS_AHEAD < index->group_count ? at + GROUPS_AHEAD : at];
        for (unsigned i = 0; i < ENTRIES; i++) {
            __builtin_prefetch(later->rows[i]);
            __builtin_prefetch((const void *)((uintptr_t)later->rows[i] + 64));
            if (index->groups[at].rows[i] != NULL)
                add_row(&resized, index->groups[at].rows[i]);
        }
    }
    cake__free(alloc, index->groups);
    *index = resized;
    return 0;
}

int cake__id_index_reserve(cake__id_index_t *index, const cake_alloc_t *alloc)
{
    return index->row_count < index->group_count * ROWS_MOST ? 0 : resize_index(index, alloc);
}

void cake__id_index_trim(cake__id_index_t *index, const cake_alloc_t *alloc)
{
    if (index->group_count > GROUPS_KEPT && index->row_count < index->group_count)
        (void)resize_index(index, alloc);
}

void cake__id_index_free(cake__id_index_t *index, const cake_alloc_t *alloc)
{
    cake__free(alloc, index->groups);
    *index = (cake__id_index_t){0};
}
