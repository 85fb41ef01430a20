#include "resp/commands/cursors.h"

#include "store/shard_frontend.h"
#include "types/engine/db.h"

#define RESTARTS_MASK UINT64_C(31)
#define RESTARTS_MAX  20u                 /* After this many restarts, one page holds everything. */
#define RESTART_FLAG  (RESTARTS_MASK + 1) /* Numbers up to this flag and the mask are never known. */
#define NUMBER_MASK   ((UINT64_C(1) << 53) - 1)
#define SHARED_SHIFT  6u
#define SHARED_FLAG   (UINT64_C(1) << (32 + SHARED_SHIFT))

typedef struct {
    cake__list_t link;
    uint64_t number, before; /* `before` is the previous cursor of the scan, which a client may send again. */
    uint64_t since_ms;
    uint64_t left;
    size_t len;
    uint8_t after[];
} saved_cursor_t;

void cake__cursors_init(cake__cursors_t *cursors, const cake_alloc_t *alloc)
{
    cake__map_init(&cursors->by_number, alloc);
    cake__list_init(&cursors->all);
}

static void remove_cursor(cake__cursors_t *cursors, uint64_t number)
{
    saved_cursor_t *saved = cake__map_remove_u64(&cursors->by_number, number);
    if (saved != NULL)
        cake__list_remove(&saved->link);
    cake__free(cursors->by_number.alloc, saved);
}

static void evict_oldest(cake__cursors_t *cursors)
{
    remove_cursor(cursors, CAKE_CONTAINER_OF(cursors->all.next, saved_cursor_t, link)->number);
}

void cake__cursors_free(cake__cursors_t *cursors)
{
    while (cursors->by_number.count > 0)
        evict_oldest(cursors);
    cake__map_free(&cursors->by_number);
}

cake__scan_state_t cake__cursors_find(const cake__cursors_t *cursors, uint64_t number, uint64_t now_ms,
                                      cake__cursor_t *out)
{
    const saved_cursor_t *saved = cake__map_get_u64(&cursors->by_number, number);
    unsigned restarts =
        (unsigned)cake__min_u64((number & RESTARTS_MASK) + (saved == NULL && number != 0), RESTARTS_MAX);
    out->is_over = false;
    out->len = 0;
    if (saved == NULL)
        return (cake__scan_state_t){.since_ms = now_ms, .restarts = restarts};
    memcpy(out->after, saved->after, saved->len);
    out->len = saved->len;
    out->left = saved->left;
    return (cake__scan_state_t){.number = number, .since_ms = saved->since_ms, .restarts = restarts};
}

uint64_t cake__cursors_keep(cake__cursors_t *cursors, cake__txn_t *txn, const cake__scan_state_t *from,
                            const cake__cursor_t *cursor)
{
    if (txn->err != 0)
        return 0;
    const saved_cursor_t *last = cake__map_get_u64(&cursors->by_number, from->number);
    if (last != NULL)
        remove_cursor(cursors, last->before);
    if (cursor->is_over)
        return 0;
    const bool is_shard = txn->db != NULL && cake__is_shard_keyspace(txn->db->name);
    const uint64_t mask = is_shard ? (UINT64_C(1) << CAKE__SHARD_CURSOR_BITS) - 1 : NUMBER_MASK;
    uint64_t number = 0;
    while (number < 2 * SHARED_FLAG || cake__map_get_u64(&cursors->by_number, number) != NULL)
        number = (cake__draw_u64(txn->store->env) & mask & ~RESTARTS_MASK) | from->restarts;
    saved_cursor_t *saved = cake__malloc(cursors->by_number.alloc, sizeof *saved + cursor->len);
    if (saved == NULL || cake__map_put_u64(&cursors->by_number, number, saved) != 0) {
        cake__free(cursors->by_number.alloc, saved);
        cake__txn_fail(txn, CAKE_ENOMEM);
        return 0;
    }
    *saved = (saved_cursor_t){
        .number = number, .before = from->number, .since_ms = from->since_ms, .left = cursor->left, .len = cursor->len};
    memcpy(saved->after, cursor->after, cursor->len);
    cake__list_init(&saved->link);
    cake__list_push_back(&cursors->all, &saved->link);
    if (cursors->by_number.count > CAKE__CURSORS_MAX)
        evict_oldest(cursors);
    return number;
}

uint64_t cake__cursors_restart(const cake__scan_state_t *from)
{
    return RESTART_FLAG | from->restarts;
}

/* ---- Shared cursors ---------------------------------------------------------------------------------------------- */

uint64_t cake__shared_cursor_hash(uint64_t number)
{
    return number / SHARED_FLAG == 1 ? (uint32_t)(number >> SHARED_SHIFT) : 0;
}

cake__scan_state_t cake__shared_cursor_read(uint64_t number, cake__cursor_t *out)
{
    out->is_over = false;
    out->len = sizeof(uint32_t);
    cake__store_le(out->after, cake__shared_cursor_hash(number), out->len);
    return (cake__scan_state_t){.number = 0};
}

uint64_t cake__shared_cursor_write(const cake__cursor_t *cursor)
{
    return cursor->is_over ? 0 : SHARED_FLAG | cake__load_le(cursor->after, sizeof(uint32_t)) << SHARED_SHIFT;
}
