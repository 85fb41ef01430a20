#include "types/share.h"

#include "base/sort.h"

/* Of the value of a record: 1, writes, sum, since, flags; with SET: to what; how many runs it has seen, their parts. */
#define FORMAT     1u
#define IS_SET     1u
#define IS_DELETED 2u

/* ---- all of a counter ---------------------------------------------------------------------------------------------*/

/* The place of the run's share, or where it would be. */
static size_t place_of(const cake__shares_t *shares, uint64_t run)
{
    size_t low = 0, high = shares->count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (shares->items[middle]->part.run < run)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

cake__share_t **cake__shares_find(const cake__shares_t *shares, uint64_t run)
{
    size_t at = place_of(shares, run);
    return at < shares->count && shares->items[at]->part.run == run ? &shares->items[at] : NULL;
}

int cake__shares_put(const cake_alloc_t *alloc, cake__shares_t *shares, cake__share_t *share)
{
    cake__share_t **last = cake__shares_find(shares, share->part.run);
    if (last != NULL) {
        cake__free(alloc, *last);
        *last = share;
        return 0;
    }
    cake__share_t **items = cake__grow(alloc, shares->items, shares->count, &shares->capacity, sizeof(void *));
    if (items == NULL)
        return CAKE_ENOMEM;
    shares->items = items;
    size_t at = place_of(shares, share->part.run);
    memmove(&items[at + 1], &items[at], (shares->count - at) * sizeof(void *));
    items[at] = share;
    shares->count++;
    return 0;
}

void cake__shares_free(const cake_alloc_t *alloc, cake__shares_t *shares)
{
    for (size_t i = 0; i < shares->count; i++)
        cake__free(alloc, shares->items[i]);
    cake__free(alloc, shares->items);
    *shares = (cake__shares_t){0};
}

static void take_seen(const cake__shares_t *shares, const cake__share_t *by)
{
    for (uint32_t i = 0; i < by->seen_count; i++) {
        cake__share_t **of = cake__shares_find(shares, by->seen[i].run);
        if (of != NULL && by->seen[i].writes > (*of)->taken.writes)
            (*of)->taken = by->seen[i];
    }
}

int cake__shares_value(const cake__shares_t *shares, cake_hlc_t below, int64_t *value)
{
    const cake__share_t *last = NULL;
    bool has_more = false;
    __extension__ __int128 sum = 0;
    *value = 0;
    for (size_t i = 0; i < shares->count; i++)
        shares->items[i]->taken = (cake__part_t){0};
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *share = shares->items[i];
        if (cake__share_is_dropped(share, below))
            continue;
        take_seen(shares, share);
        if (share->is_set && (last == NULL || share->since >= last->since))
            last = share;
    }
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *share = shares->items[i];
        if (cake__share_is_dropped(share, below) || share->part.writes <= share->taken.writes)
            continue;
        has_more = true;
        sum += (int64_t)(share->part.sum - share->taken.sum);
    }
    if (!has_more && (last == NULL || last->is_deleted))
        return CAKE_ENOTFOUND;
    sum += last == NULL || last->is_deleted ? 0 : last->set_to;
    *value = sum > INT64_MAX ? INT64_MAX : sum < INT64_MIN ? INT64_MIN : (int64_t)sum;
    return 0;
}

int cake__share_add(const cake__share_t *share, int64_t by, int64_t *value)
{
    int64_t own = share == NULL ? 0 : (int64_t)(share->part.sum - share->taken.sum);
    return __builtin_add_overflow(*value, by, value) || __builtin_add_overflow(own, by, &own) ? CAKE_ETOOBIG : 0;
}

int cake__shares_add(const cake__shares_t *shares, cake_hlc_t below, uint64_t run, int64_t by, int64_t *value)
{
    (void)cake__shares_value(shares, below, value);
    cake__share_t **share = cake__shares_find(shares, run);
    return cake__share_add(share == NULL ? NULL : *share, by, value);
}

/* ---- changes ------------------------------------------------------------------------------------------------------*/

uint64_t cake__shares_writer(const cake__shares_t *shares, uint64_t run, cake_hlc_t gone, cake_hlc_t below)
{
    for (uint64_t writer = run;; writer += CAKE__SUCCESSOR) {
        cake__share_t **share = cake__shares_find(shares, writer);
        bool may_come_back =
            share != NULL && cake__share_is_dropped(*share, below) && !cake__share_is_dropped(*share, gone);
        if (!may_come_back || writer + CAKE__SUCCESSOR == run)
            return writer;
    }
}

int cake__share_begin(const cake_alloc_t *alloc, uint64_t run, cake_hlc_t since, uint64_t seen, cake__share_t **out)
{
    cake__share_t *share = cake__calloc(alloc, 1, sizeof *share + sizeof share->seen[0]);
    *out = share;
    if (share == NULL)
        return CAKE_ENOMEM;
    share->part = (cake__part_t){.run = run, .writes = seen};
    share->stored = seen; /* as long as nothing is added there is nothing to store */
    share->since = since;
    share->seen[0] = share->part;
    share->seen_count = seen != 0;
    return 0;
}

/* By run, its latest part first. */
static int compare_parts(const void *a, const void *b)
{
    const cake__part_t *one = a, *two = b;
    if (one->run != two->run)
        return one->run < two->run ? -1 : 1;
    return one->writes == two->writes ? 0 : one->writes > two->writes ? -1 : 1;
}

int cake__share_set(const cake_alloc_t *alloc, uint64_t run, const cake__shares_t *shares, cake_hlc_t below,
                    const cake__setting_t *setting, cake__share_t **out)
{
    size_t most = 1 + shares->count, count = 0;
    cake__share_t **last = cake__shares_find(shares, run);
    for (size_t i = 0; i < shares->count; i++)
        most += shares->items[i]->seen_count;
    cake__share_t *share = cake__calloc(alloc, 1, sizeof *share + most * sizeof share->seen[0]);
    *out = share;
    if (share == NULL)
        return CAKE_ENOMEM;
    share->part = (cake__part_t){run, setting->number, last == NULL ? 0 : (*last)->part.sum};
    share->since = setting->at;
    share->is_set = true;
    share->set_to = setting->to;
    share->is_deleted = setting->is_deleted;
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *from = shares->items[i];
        if (cake__share_is_dropped(from, below))
            continue;
        share->seen[count++] = from->part;
        memcpy(&share->seen[count], from->seen, from->seen_count * sizeof share->seen[0]);
        count += from->seen_count;
    }
    share->seen[count++] = share->part;
    cake__sort(share->seen, count, sizeof share->seen[0], compare_parts);
    for (size_t i = 0; i < count; i++) {
        if (share->seen_count == 0 || share->seen[share->seen_count - 1].run != share->seen[i].run)
            share->seen[share->seen_count++] = share->seen[i];
    }
    cake__share_t *smaller = cake__realloc(alloc, share, sizeof *share + share->seen_count * sizeof share->seen[0]);
    *out = share = smaller != NULL ? smaller : share;
    if (share->seen_count <= CAKE__SHARE_SEEN_MAX)
        return 0;
    cake__free(alloc, share);
    *out = NULL;
    return CAKE_ETOOBIG;
}

/* ---- records ------------------------------------------------------------------------------------------------------*/

void cake__share_write(const cake__share_t *share, cake__buf_t *out)
{
    cake__put_u8(out, FORMAT);
    cake__put_u64(out, share->since); /* wipes look for it here (store/documents/wipe.c) */
    cake__put_varint(out, share->part.writes);
    cake__put_u64(out, share->part.sum);
    cake__put_u8(out, (uint8_t)((share->is_set ? IS_SET : 0) | (share->is_deleted ? IS_DELETED : 0)));
    if (share->is_set)
        cake__put_u64(out, (uint64_t)share->set_to);
    cake__put_varint(out, share->seen_count);
    for (uint32_t i = 0; i < share->seen_count; i++) {
        cake__put_u64(out, share->seen[i].run);
        cake__put_varint(out, share->seen[i].writes);
        cake__put_u64(out, share->seen[i].sum);
    }
}

static void get_seen(cake__reader_t *reader, cake__share_t *share, uint32_t count)
{
    for (uint32_t i = 0; i < count && reader->err == 0; i++) {
        uint64_t run = cake__get_u64(reader);
        uint64_t writes = cake__get_varint(reader);
        share->seen[i] = (cake__part_t){run, writes, cake__get_u64(reader)};
        if (i > 0 && run <= share->seen[i - 1].run)
            reader->err = CAKE_EPARSE;
    }
    share->seen_count = count;
}

uint64_t cake__share_number(cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    uint8_t format = cake__get_u8(&reader);
    (void)cake__get_u64(&reader);
    uint64_t number = cake__get_varint(&reader);
    return reader.err == 0 && format == FORMAT ? number : 0;
}

int cake__share_parse(const cake_alloc_t *alloc, uint64_t run, cake_slice_t value, cake__share_t **out)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__share_t head = {.part.run = run};
    *out = NULL;
    uint8_t format = cake__get_u8(&reader);
    if (format > FORMAT)
        return CAKE_EVERSION;
    head.since = cake__get_u64(&reader);
    head.part.writes = cake__get_varint(&reader);
    head.part.sum = cake__get_u64(&reader);
    uint8_t flags = cake__get_u8(&reader);
    head.is_set = (flags & IS_SET) != 0;
    head.is_deleted = (flags & IS_DELETED) != 0;
    head.set_to = head.is_set ? (int64_t)cake__get_u64(&reader) : 0;
    uint64_t count = cake__get_varint(&reader);
    bool is_known = format == FORMAT && flags <= (IS_SET | IS_DELETED) && flags != IS_DELETED;
    if (reader.err != 0 || !is_known || count > CAKE__SHARE_SEEN_MAX || count > cake__reader_left(&reader))
        return CAKE_EPARSE;
    cake__share_t *share = cake__malloc(alloc, sizeof *share + count * sizeof share->seen[0]);
    if (share == NULL)
        return CAKE_ENOMEM;
    *share = head;
    get_seen(&reader, share, (uint32_t)count);
    if (cake__reader_done(&reader)) {
        *out = share;
        return 0;
    }
    cake__free(alloc, share);
    return CAKE_EPARSE;
}
