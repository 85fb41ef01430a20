/* What a watch that is behind is told next. */
#include "store/watching/round.h"

#include "base/sort.h"

#define GATHER_RECORDS 512u

int cake__by_stamp(const void *a, const void *b)
{
    const cake_record_t *left = a, *right = b;
    if (left->hlc != right->hlc)
        return left->hlc < right->hlc ? -1 : 1;
    if (left->dot.actor != right->dot.actor)
        return left->dot.actor < right->dot.actor ? -1 : 1;
    return left->dot.seq < right->dot.seq ? -1 : left->dot.seq > right->dot.seq;
}

void cake__round_init(cake__round_t *round, const cake_alloc_t *alloc)
{
    *round = (cake__round_t){0};
    cake__context_init(&round->seen, alloc);
    cake__summary_init(&round->target, alloc);
}

void cake__round_free(cake__round_t *round, const cake_alloc_t *alloc)
{
    cake__context_free(&round->seen);
    cake__summary_free(&round->target);
    cake__free(alloc, round->records);
    cake__free(alloc, round->replaced);
}

/* The next record of the document is beyond the target, so a round keeps at most one record for each document. */
void cake__round_keep(cake__round_t *round, const cake_record_t *record, const cake_alloc_t *alloc)
{
    if (!cake__context_contains(&round->target.context, record->dot) ||
        cake__context_contains(&round->seen, record->dot) || cake__by_stamp(record, &round->told) <= 0)
        return;
    cake_record_t *replaced =
        cake__grow(alloc, round->replaced, round->replaced_count, &round->replaced_capacity, sizeof *replaced);
    round->has_overwrites |= replaced == NULL;
    if (replaced == NULL)
        return;
    round->replaced = replaced;
    replaced[round->replaced_count++] = *record;
}

void cake__round_end(cake__round_t *round, const cake_alloc_t *alloc)
{
    cake__free(alloc, round->replaced);
    round->replaced = NULL;
    round->replaced_count = round->replaced_capacity = 0;
    round->has_target = round->has_old_tombstones = round->is_gathered = false;
    round->has_overwrites = round->has_gaps = round->has_later_dots = false;
    round->told = (cake_record_t){0};
    round->count = round->at = 0;
}

void cake__round_rest(cake__round_t *round, const cake_alloc_t *alloc)
{
    CAKE_ASSERT(round->count == 0);
    cake__free(alloc, round->records);
    round->records = NULL;
    round->capacity = 0;
}

bool cake__round_knows_nothing(const cake__round_t *round)
{
    return cake__context_is_empty(&round->seen) && round->told.hlc == 0;
}

bool cake__round_needs(const cake__round_t *round, const cake_record_t *record)
{
    bool is_of_round = round->has_target && cake__context_contains(&round->target.context, record->dot);
    return !cake__round_knows_nothing(round) && !cake__context_contains(&round->seen, record->dot) &&
           !(is_of_round && cake__by_stamp(record, &round->told) <= 0);
}

static bool is_ordered(const cake__round_t *round)
{
    size_t i = 1;
    while (i < round->count && cake__by_stamp(&round->records[i - 1], &round->records[i]) < 0)
        i++;
    return i >= round->count;
}

/* Keeps the records with the lowest stamps, in order. */
static void cut_round(cake__round_t *round)
{
    if (!is_ordered(round)) /* as the records of one actor are */
        cake__sort(round->records, round->count, sizeof *round->records, cake__by_stamp);
    if (round->count > CAKE__ROUND_RECORDS) {
        round->count = CAKE__ROUND_RECORDS;
        round->is_cut = true;
    }
}

/* The first seq of the actor, whose unseen records begin at `first`, that was not told yet. An actor's stamps rise with
 * its seqs. */
static uint64_t first_untold(const cake_orswot_t *set, const cake__round_t *round, uint64_t index,
                             const cake_record_t *first)
{
    uint64_t low = first->dot.seq, high = cake__context_highest(&round->target.context, first->dot.actor) + 1;
    while (low < high) {
        uint64_t middle = low + (high - low) / 2;
        cake_orswot_cursor_t cursor = {{index, middle}};
        cake_record_t record;
        bool is_there =
            cake__orswot_unseen(set, &round->seen, &cursor, &record, 1) == 1 && record.dot.actor == first->dot.actor;
        if (is_there && cake__by_stamp(&record, &round->told) <= 0)
            low = record.dot.seq + 1;
        else
            high = middle;
    }
    return low;
}

/* Makes room for GATHER_RECORDS more records. A node may have a lagging watch for each shard and follower, so the array
 * grows only with its records. */
static int make_room(cake__round_t *round, const cake_alloc_t *alloc)
{
    if (round->count > 2 * CAKE__ROUND_RECORDS - GATHER_RECORDS)
        cut_round(round);
    if (round->count + GATHER_RECORDS <= round->capacity)
        return 0;
    const size_t capacity = cake__max_u64(2 * round->capacity, GATHER_RECORDS);
    CAKE_ASSERT(capacity <= 2 * CAKE__ROUND_RECORDS);
    cake_record_t *records = cake__realloc(alloc, round->records, capacity * sizeof *records);
    if (records == NULL)
        return CAKE_ENOMEM;
    round->records = records;
    round->capacity = capacity;
    return 0;
}

static bool is_late(const cake__round_t *round, const cake_record_t *record)
{
    return round->is_cut && cake__by_stamp(record, &round->records[CAKE__ROUND_RECORDS - 1]) > 0;
}

/* Returns 0 or CAKE_ENOMEM. */
static int gather_replaced(cake__round_t *round, const cake_alloc_t *alloc)
{
    for (size_t i = round->replaced_count; i-- > 0;) {
        if (make_room(round, alloc) != 0)
            return CAKE_ENOMEM;
        if (cake__by_stamp(&round->replaced[i], &round->told) <= 0)
            round->replaced[i] = round->replaced[--round->replaced_count];
        else if (!is_late(round, &round->replaced[i]))
            round->records[round->count++] = round->replaced[i];
    }
    return 0;
}

/* Adds what the round needs of one actor, from that seq on. Returns 0 or CAKE_ENOMEM. */
static int gather_actor(const cake_orswot_t *set, cake__round_t *round, const cake_alloc_t *alloc, uint64_t index,
                        uint64_t actor, uint64_t seq)
{
    cake_orswot_cursor_t cursor = {{index, seq}};
    uint64_t last = cake__context_highest(&round->target.context, actor);
    for (;;) {
        if (make_room(round, alloc) != 0)
            return CAKE_ENOMEM;
        cake_record_t *records = round->records + round->count;
        size_t count = cake__orswot_unseen(set, &round->seen, &cursor, records, GATHER_RECORDS);
        for (size_t i = 0; i < count; i++) {
            const cake_record_t record = records[i];
            if (record.dot.actor != actor || record.dot.seq > last || is_late(round, &record))
                return 0;
            if (cake__context_contains(&round->target.context, record.dot) && cake__by_stamp(&record, &round->told) > 0)
                round->records[round->count++] = record;
        }
        if (count < GATHER_RECORDS)
            return 0;
    }
}

int cake__round_gather(cake__round_t *round, cake_orswot_t *set, const cake_alloc_t *alloc)
{
    cake_record_t first;
    if (!round->has_target && cake__summary_copy(&round->target, cake__orswot_summary(set)) != 0)
        return CAKE_ENOMEM;
    if (!round->has_target)
        round->has_old_tombstones = cake__orswot_has_old_tombstones(set);
    round->has_target = true;
    round->has_gaps |= round->has_overwrites;
    round->count = round->at = 0;
    round->is_gathered = round->is_cut = false;
    for (cake_orswot_cursor_t cursor = {{0}}; cake__orswot_unseen(set, &round->seen, &cursor, &first, 1) == 1;) {
        uint64_t index = cursor.place[0];
        if (gather_actor(set, round, alloc, index, first.dot.actor, first_untold(set, round, index, &first)) != 0) {
            round->count = 0;
            return CAKE_ENOMEM;
        }
        cursor = (cake_orswot_cursor_t){{index + 1, 0}};
    }
    if (gather_replaced(round, alloc) != 0) {
        round->count = 0;
        return CAKE_ENOMEM;
    }
    cut_round(round);
    round->is_gathered = true;
    return 0;
}
