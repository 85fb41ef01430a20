#include "resp/keys/outline.h"

#define EMPTY_BYTES  5120u       /* the struct, and the first block of its order */
#define MEMBER_BYTES 140u        /* beside the name */
#define KEPT_BYTES   (32u << 20) /* beyond, those go that are quickly made again, or were not used lately */
#define SMALL_BYTES  (128u << 10)
#define LATELY_MS    10000u
#define IDLE_MS      300000u
#define STALE_LEAST  1024u /* notes that each may have, beside one for two of its elements */
#define FREED_MAX    256u  /* members after one command */

/* One block: the struct, the name, and the record if that is another. */
typedef struct {
    cake__scored_t scored;
    cake_slice_t record;
} member_t;

void cake__outlines_init(cake__outlines_t *outlines, const cake_alloc_t *alloc)
{
    *outlines = (cake__outlines_t){.alloc = alloc};
    cake__list_init(&outlines->used);
    cake__list_init(&outlines->dropped);
}

static cake__outline_t *first_of(const cake__list_t *list)
{
    return cake__list_is_empty(list) ? NULL : CAKE_CONTAINER_OF(list->next, cake__outline_t, link);
}

cake__outline_t *cake__outline_new(cake__outlines_t *outlines, cake__outline_t **home)
{
    cake__outline_t *outline = cake__calloc(outlines->alloc, 1, sizeof *outline);
    if (outline == NULL)
        return NULL;
    outline->home = home;
    outline->bytes = EMPTY_BYTES;
    outline->order.alloc = outlines->alloc;
    cake__map_init(&outline->by_record, outlines->alloc);
    cake__buf_init(&outline->stale, outlines->alloc);
    cake__list_init(&outline->link);
    cake__list_push_back(&outlines->used, &outline->link);
    outlines->bytes += outline->bytes;
    return *home = outline;
}

void cake__outline_use(cake__outlines_t *outlines, cake__outline_t *outline, uint64_t now_ms)
{
    outline->used_ms = now_ms;
    cake__list_remove(&outline->link);
    cake__list_push_back(&outlines->used, &outline->link);
}

void cake__outline_drop(cake__outlines_t *outlines, cake__outline_t *outline)
{
    if (outline == NULL)
        return;
    CAKE_ASSERT(*outline->home == outline && outlines->bytes >= outline->bytes);
    *outline->home = NULL;
    outline->home = NULL;
    outlines->bytes -= outline->bytes;
    cake__list_remove(&outline->link);
    cake__list_push_back(&outlines->dropped, &outline->link);
}

static void free_dropped(cake__outlines_t *outlines, size_t most)
{
    cake__outline_t *outline;
    for (; most > 0 && (outline = first_of(&outlines->dropped)) != NULL; most--) {
        member_t *member = cake__map_next(&outline->by_record, &outline->freed);
        cake__free(outlines->alloc, member);
        if (member != NULL)
            continue;
        cake__list_remove(&outline->link);
        cake__order_free(&outline->order);
        cake__map_free(&outline->by_record);
        cake__buf_free(&outline->stale);
        cake__free(outlines->alloc, outline);
    }
}

/* A large one that is in use stays whatever it takes: to drop it would only have it read again. */
void cake__outlines_trim(cake__outlines_t *outlines, uint64_t now_ms)
{
    size_t small_bytes = outlines->bytes, freed = FREED_MAX;
    CAKE_LIST_FOR_EACH_SAFE(link, &outlines->used)
    {
        cake__outline_t *outline = CAKE_CONTAINER_OF(link, cake__outline_t, link);
        uint64_t idle_ms = now_ms - cake__min_u64(now_ms, outline->used_ms);
        if (small_bytes <= KEPT_BYTES && idle_ms < IDLE_MS)
            break;
        small_bytes -= outline->bytes;
        if (outline->bytes > SMALL_BYTES && idle_ms < LATELY_MS)
            continue;
        freed += outline->bytes <= SMALL_BYTES ? outline->order.count + 1 : 0;
        cake__outline_drop(outlines, outline);
    }
    free_dropped(outlines, freed);
}

void cake__outlines_free(cake__outlines_t *outlines)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &outlines->used)
    cake__outline_drop(outlines, CAKE_CONTAINER_OF(link, cake__outline_t, link));
    free_dropped(outlines, SIZE_MAX);
}

/* ---- what has changed ---------------------------------------------------------------------------------------------*/

void cake__outline_note(cake__outlines_t *outlines, cake__outline_t *outline, cake_slice_t record)
{
    cake__put_bytes(&outline->stale, record.data, record.len);
    cake__put_u16(&outline->stale, (uint16_t)record.len);
    if (outline->stale.err != 0 || ++outline->stale_count > STALE_LEAST + outline->order.count / 2)
        cake__outline_drop(outlines, outline);
}

cake_slice_t cake__outline_stale(const cake__outline_t *outline)
{
    const uint8_t *end = outline->stale.data + outline->stale.len - sizeof(uint16_t);
    size_t len = (size_t)cake__load_le(end, sizeof(uint16_t));
    return cake__slice(end - len, len);
}

void cake__outline_mended(cake__outline_t *outline)
{
    outline->stale.len -= cake__outline_stale(outline).len + sizeof(uint16_t);
    outline->stale_count--;
}

static size_t bytes_of(const member_t *member)
{
    return MEMBER_BYTES + member->scored.name.len;
}

void cake__outline_remove(cake__outlines_t *outlines, cake__outline_t *outline, cake_slice_t record)
{
    member_t *member = cake__map_remove(&outline->by_record, record);
    if (member == NULL)
        return;
    cake__order_remove(&outline->order, &member->scored);
    outline->bytes -= bytes_of(member);
    outlines->bytes -= bytes_of(member);
    cake__free(outlines->alloc, member);
}

int cake__outline_put(cake__outlines_t *outlines, cake__outline_t *outline, cake_slice_t record, cake_slice_t name,
                      uint64_t score)
{
    member_t *member = cake__map_get(&outline->by_record, record);
    if (member != NULL && member->scored.score == score)
        return 0;
    if (member != NULL)
        cake__outline_remove(outlines, outline, record);
    size_t apart = cake__slice_equal(record, name) ? 0 : name.len;
    member = cake__malloc(outlines->alloc, sizeof *member + apart + record.len);
    if (member == NULL)
        return CAKE_ENOMEM;
    uint8_t *bytes = (uint8_t *)(member + 1);
    memcpy(bytes, name.data, apart);
    memcpy(bytes + apart, record.data, record.len);
    *member = (member_t){.scored = {.score = score, .name = cake__slice(bytes, name.len)},
                         .record = cake__slice(bytes + apart, record.len)};
    int err = cake__map_put(&outline->by_record, member->record, member);
    if (err == 0 && (err = cake__order_add(&outline->order, &member->scored)) != 0)
        (void)cake__map_remove(&outline->by_record, member->record);
    if (err != 0) {
        cake__free(outlines->alloc, member);
        return err;
    }
    outline->bytes += bytes_of(member);
    outlines->bytes += bytes_of(member);
    return 0;
}
