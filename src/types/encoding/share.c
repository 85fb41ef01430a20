#include "types/encoding/share.h"

#include "base/sort.h"

/* The value of a record is: FORMAT u8, since u64, writes varint, sum u64, flags u8, the setting u64 if IS_SET is set,
 * the number of seen entries as a varint, and the entries. store/documents/wipe.c and storage/usage.c read `since`. */
#define FORMAT     1u
#define IS_SET     1u
#define IS_DELETED 2u

static cake__part_t get_part(cake__reader_t *reader)
{
    uint64_t run = cake__get_u64(reader);
    uint64_t writes = cake__get_varint(reader);
    return (cake__part_t){run, writes, cake__get_u64(reader)};
}

void cake__baseline_encode(const cake__part_t *part, cake__buf_t *out)
{
    cake__put_u64(out, part->run);
    cake__put_varint(out, part->writes);
    cake__put_u64(out, part->sum);
}

bool cake__baseline_next(cake__reader_t *baseline, cake__part_t *out)
{
    if (baseline->err != 0 || cake__reader_left(baseline) == 0)
        return false;
    *out = get_part(baseline);
    return baseline->err == 0;
}

/* ---- all shares of a counter --------------------------------------------------------------------------------------*/

/* Returns the index of the run's share, or the index at which the share would be inserted. */
static size_t place_of(const cake__shares_t *shares, uint64_t run)
{
    size_t low = 0, high = shares->count;
    if (high > 0 && shares->items[high - 1]->part.run < run) /* A scan adds the shares in the order of their runs. */
        return high;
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

static void take_part(const cake__shares_t *shares, const cake__part_t *seen)
{
    cake__share_t **of = cake__shares_find(shares, seen->run);
    if (of != NULL && seen->writes > (*of)->taken.writes)
        (*of)->taken = *seen;
}

static void compute_taken(const cake__shares_t *shares, const cake__cutoff_t *cutoff)
{
    const cake__cutoff_t for_seen = {.written = cutoff->is_provisional ? cutoff->final : cutoff->written,
                                     .begun = cutoff->begun};
    for (size_t i = 0; i < shares->count; i++)
        shares->items[i]->taken = (cake__part_t){.run = shares->items[i]->part.run};
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *share = shares->items[i];
        for (uint32_t k = 0; k < share->seen_count && !cake__share_is_dropped(share, &for_seen); k++)
            take_part(shares, &share->seen[k]);
    }
    cake__reader_t baseline = cake__reader(cutoff->baseline.data, cutoff->baseline.len);
    for (cake__part_t seen; cake__baseline_next(&baseline, &seen);)
        take_part(shares, &seen);
}

/* Returns NULL if no setting counts. */
static const cake__share_t *latest_setting(const cake__shares_t *shares, const cake__cutoff_t *cutoff)
{
    const cake__share_t *last = NULL;
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *share = shares->items[i];
        bool counts = share->is_set && share->since >= cutoff->written && !cake__share_is_dropped(share, cutoff);
        if (counts && (last == NULL || share->since >= last->since))
            last = share;
    }
    return last;
}

int cake__shares_sum(const cake__shares_t *shares, const cake__cutoff_t *cutoff, cake__sum_t *out)
{
    const cake__share_t *last = latest_setting(shares, cutoff);
    bool exists = last != NULL && !last->is_deleted;
    cake__sum_t sum = exists ? last->set_to : 0;
    compute_taken(shares, cutoff);
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *share = shares->items[i];
        if (cake__share_is_dropped(share, cutoff) || !cake__share_has_remainder(share))
            continue;
        exists = true;
        sum += (int64_t)(share->part.sum - share->taken.sum);
    }
    *out = sum;
    return exists ? 0 : CAKE_ENOTFOUND;
}

int cake__shares_value(const cake__shares_t *shares, const cake__cutoff_t *cutoff, int64_t *value)
{
    cake__sum_t sum;
    const int err = cake__shares_sum(shares, cutoff, &sum);
    *value = cake__sum_saturate(sum);
    return err;
}

/* ---- changes ------------------------------------------------------------------------------------------------------*/

bool cake__share_is_reset(const cake__share_t *share)
{
    bool has_seen_all = false;
    for (uint32_t i = 0; i < share->seen_count; i++)
        has_seen_all |= share->seen[i].run == share->part.run && share->seen[i].writes >= share->part.writes;
    return has_seen_all && !cake__share_has_setting(share);
}

uint64_t cake__shares_writer(const cake__shares_t *shares, uint64_t run, const cake__cutoff_t *final,
                             cake_hlc_t expired)
{
    for (uint64_t writer = run;; writer += CAKE__SUCCESSOR) {
        cake__share_t **share = cake__shares_find(shares, writer);
        bool may_come_back = share != NULL && (*share)->since < expired && !cake__share_is_dropped(*share, final);
        if (!may_come_back || writer + CAKE__SUCCESSOR == run)
            return writer;
    }
}

int cake__share_begin(const cake_alloc_t *alloc, uint64_t run, cake_hlc_t since, uint64_t number, cake__share_t **out)
{
    cake__part_t part = {.run = run, .writes = number};
    return cake__share_make(alloc, &(cake__share_t){.written = UINT64_MAX, .part = part, .taken = part, .since = since},
                            &part, 1, out);
}

bool cake__share_hides_setting(const cake__shares_t *shares, const cake__share_t *share)
{
    for (size_t i = 0; i < shares->count && share->is_set; i++) {
        const cake__share_t *other = shares->items[i];
        if (other != share && cake__share_has_setting(other) && other->since <= share->since)
            return true;
    }
    return false;
}

/* A share of version 0.2.0 always has an entry for its own run, so there is room for `taken`. Another replica can have
 * seen more than the share has if the local disk has rejected a write that was already sent. */
void cake__share_rebase(cake__share_t *share, const cake__shares_t *shares, const cake__cutoff_t *cutoff)
{
    if (share->is_set && share != latest_setting(shares, cutoff))
        share->is_set = share->is_deleted = share->since >= cutoff->written && cake__share_hides_setting(shares, share);
    share->since = cake__max_u64(share->since, cutoff->written);
    if (share->taken.writes > share->part.writes)
        share->part = share->taken;
    for (uint32_t i = 0; i < share->seen_count; i++) {
        if (share->seen[i].run == share->part.run)
            share->seen[i] = share->taken;
    }
}

int cake__share_add(cake__share_t *share, int64_t by, uint64_t number, int64_t *value)
{
    int64_t remainder = (int64_t)(share->part.sum - share->taken.sum), sum;
    if (__builtin_add_overflow(*value, by, &sum) || __builtin_add_overflow(remainder, by, &remainder))
        return CAKE_ETOOBIG;
    share->part.sum += (uint64_t)by;
    share->part.writes = number;
    *value = sum;
    return 0;
}

/* Orders parts by run, with the latest part of a run first. */
static int compare_parts(const void *a, const void *b)
{
    const cake__part_t *one = a, *two = b;
    if (one->run != two->run)
        return one->run < two->run ? -1 : 1;
    return one->writes == two->writes ? 0 : one->writes > two->writes ? -1 : 1;
}

int cake__share_make(const cake_alloc_t *alloc, const cake__share_t *head, cake__part_t *seen, size_t count,
                     cake__share_t **out)
{
    size_t runs = 0;
    cake__sort(seen, count, sizeof *seen, compare_parts);
    for (size_t i = 0; i < count; i++) {
        if (runs == 0 || seen[runs - 1].run != seen[i].run)
            seen[runs++] = seen[i];
    }
    *out = runs > CAKE__SHARE_SEEN_MAX ? NULL : cake__malloc(alloc, sizeof *head + runs * sizeof *seen);
    if (*out == NULL)
        return runs > CAKE__SHARE_SEEN_MAX ? CAKE_ETOOBIG : CAKE_ENOMEM;
    **out = *head;
    (*out)->seen_count = (uint32_t)runs;
    memcpy((*out)->seen, seen, runs * sizeof *seen);
    return 0;
}

int cake__share_set(const cake_alloc_t *alloc, uint64_t run, const cake__shares_t *shares, const cake__cutoff_t *cutoff,
                    const cake__setting_t *setting, cake__share_t **out)
{
    size_t most = 1 + shares->count, count = 0;
    cake__share_t **last = cake__shares_find(shares, run);
    const cake__share_t head = {.written = UINT64_MAX,
                                .part = {run, setting->number, last == NULL ? 0 : (*last)->part.sum},
                                .since = setting->at,
                                .is_set = true,
                                .is_deleted = setting->is_deleted,
                                .set_to = setting->to};
    for (size_t i = 0; i < shares->count; i++)
        most += shares->items[i]->seen_count;
    cake__part_t *seen = cake__malloc(alloc, most * sizeof *seen);
    *out = NULL;
    if (seen == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < shares->count; i++) {
        const cake__share_t *from = shares->items[i];
        if (cake__share_is_dropped(from, cutoff))
            continue;
        seen[count++] = from->part;
        memcpy(&seen[count], from->seen, from->seen_count * sizeof *seen);
        count += from->seen_count;
    }
    seen[count++] = head.part;
    int err = cake__share_make(alloc, &head, seen, count, out);
    cake__free(alloc, seen);
    return err;
}

/* ---- records ------------------------------------------------------------------------------------------------------*/

void cake__share_write(const cake__share_t *share, cake__buf_t *out)
{
    cake__put_u8(out, FORMAT);
    cake__put_u64(out, share->since);
    cake__put_varint(out, share->part.writes);
    cake__put_u64(out, share->part.sum);
    cake__put_u8(out, (uint8_t)((share->is_set ? IS_SET : 0) | (share->is_deleted ? IS_DELETED : 0)));
    if (share->is_set)
        cake__put_u64(out, (uint64_t)share->set_to);
    cake__put_varint(out, share->seen_count);
    for (uint32_t i = 0; i < share->seen_count; i++)
        cake__baseline_encode(&share->seen[i], out);
}

static void get_seen(cake__reader_t *reader, cake__share_t *share, uint32_t count)
{
    for (uint32_t i = 0; i < count && reader->err == 0; i++) {
        share->seen[i] = get_part(reader);
        if (i > 0 && share->seen[i].run <= share->seen[i - 1].run)
            reader->err = CAKE_EPARSE;
    }
    share->seen_count = count;
}

bool cake__share_peek(cake_slice_t value, cake__share_head_t *out)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    const uint8_t format = cake__get_u8(&reader);
    out->since = cake__get_u64(&reader);
    (void)cake__get_varint(&reader);
    (void)cake__get_u64(&reader);
    out->is_deleted = (cake__get_u8(&reader) & IS_DELETED) != 0;
    return reader.err == 0 && format == FORMAT;
}

int cake__share_parse(const cake_alloc_t *alloc, uint64_t run, cake_slice_t value, cake_hlc_t written,
                      cake__share_t **out)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__share_t head = {.written = written, .part.run = run};
    *out = NULL;
    uint8_t format = cake__get_u8(&reader);
    if (format > FORMAT)
        return CAKE_EVERSION;
    head.since = cake__get_u64(&reader);
    head.since = head.since == CAKE__AS_WRITTEN ? written : head.since;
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
