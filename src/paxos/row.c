/* row.c: see row.h.
 *
 *   row     ballot, version, top, lost, lost_given, foreign (u64 each), flags u8, [lease: id, ttl_ms, ends_ms],
 *           entries u8, value
 *   entry   id, mark u64, result u64, flags u8, -err u8
 *   result  the sum; or, with ENTRY_KEPT, the version that stayed */
#include "paxos/row.h"

#include "base/map.h"
#include "base/number.h"

#include <inttypes.h>
#include <stdio.h>

#define ENTRY_BYTES    (CAKE__CHANGE_ID_LEN + 18u)
#define GIVEN_ID_LASTS (10 * CAKE__PAXOS_SECOND)
#define NUMBER_MAX     21u /* "-9223372036854775808" and a zero */

enum { ROW_DELETED = 1, ROW_LEASED = 2 };
enum { ENTRY_KEPT = 1, ENTRY_GIVEN = 2 };

bool cake__paxos_row_read(cake_slice_t bytes, cake__paxos_row_t *out)
{
    *out = (cake__paxos_row_t){.is_deleted = true};
    if (bytes.len == 0)
        return true;
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->ballot = cake__get_ballot(&reader);
    out->version = cake__get_u64(&reader);
    out->top = cake__get_u64(&reader);
    out->lost = cake__get_u64(&reader);
    out->lost_given = cake__get_u64(&reader);
    out->foreign = cake__get_u64(&reader);
    uint8_t flags = cake__get_u8(&reader);
    out->is_deleted = (flags & ROW_DELETED) != 0;
    if ((flags & ROW_LEASED) != 0) {
        out->lease.id = cake__get_u64(&reader);
        out->lease.ttl_ms = cake__get_u64(&reader);
        out->lease.ends_ms = cake__get_u64(&reader);
    }
    out->history.len = (size_t)cake__get_u8(&reader) * ENTRY_BYTES;
    out->history.data = cake__get_bytes(&reader, out->history.len);
    out->value = cake__slice(reader.at, cake__reader_left(&reader));
    return reader.err == 0 && flags <= ROW_LEASED && out->ballot.number != 0 &&
           out->is_deleted == (out->version == 0) && (out->ballot.number | out->top) < 2 * CAKE__PAXOS_CLOCK;
}

/* ---- the history ------------------------------------------------------------------------------------------------- */

static uint64_t mark_of(const uint8_t *entry)
{
    return cake__load_le(entry + CAKE__CHANGE_ID_LEN, 8);
}

static uint8_t flags_of(const uint8_t *entry)
{
    return entry[ENTRY_BYTES - 2];
}

static bool find(cake_slice_t history, cake__paxos_change_t *change)
{
    for (size_t at = 0; at < history.len; at += ENTRY_BYTES) {
        const uint8_t *entry = (const uint8_t *)history.data + at;
        if (memcmp(entry, change->id, CAKE__CHANGE_ID_LEN) != 0)
            continue;
        uint64_t result = cake__load_le(entry + CAKE__CHANGE_ID_LEN + 8, 8);
        bool is_kept = (flags_of(entry) & ENTRY_KEPT) != 0;
        change->outcome = (cake__paxos_outcome_t){-(int)entry[ENTRY_BYTES - 1], is_kept ? result : mark_of(entry),
                                                  is_kept ? 0 : (int64_t)result};
        return true;
    }
    return false;
}

static void write_entry(uint8_t *entry, const cake__paxos_change_t *change, uint64_t mark)
{
    const cake__paxos_outcome_t *outcome = &change->outcome;
    bool is_kept = outcome->version != mark;
    memcpy(entry, change->id, CAKE__CHANGE_ID_LEN);
    cake__store_le(entry + CAKE__CHANGE_ID_LEN, mark, 8);
    cake__store_le(entry + CAKE__CHANGE_ID_LEN + 8, is_kept ? outcome->version : (uint64_t)outcome->number, 8);
    entry[ENTRY_BYTES - 2] = (is_kept ? ENTRY_KEPT : 0) | (change->twins == CAKE__TWINS_GIVEN ? ENTRY_GIVEN : 0);
    entry[ENTRY_BYTES - 1] = (uint8_t)-outcome->err;
}

/* Drops the oldest entries to make room for so many. A client that tries again takes longer than a node. */
static void shorten(cake__paxos_row_t *row, size_t added)
{
    const uint8_t *entry = row->history.data;
    size_t count = row->history.len / ENTRY_BYTES;
    for (; added > 0 && count > CAKE__HISTORY_LEAST; count--, entry += ENTRY_BYTES) {
        bool is_young = (flags_of(entry) & ENTRY_GIVEN) != 0 && row->top - mark_of(entry) < GIVEN_ID_LASTS;
        if (is_young && count + added <= CAKE__HISTORY_MAX)
            break;
        row->lost = mark_of(entry);
        if ((flags_of(entry) & ENTRY_GIVEN) != 0)
            row->lost_given = row->lost;
    }
    row->history = cake__slice(entry, count * ENTRY_BYTES);
}

/* Whether a change that is not in the history may be among what that has lost. */
static bool is_in_doubt(const cake__paxos_row_t *row, const cake__paxos_change_t *change)
{
    if ((change->twins == CAKE__TWINS_GIVEN ? row->lost_given : row->lost) <= change->since)
        return false;
    if (change->was_sent || change->twins >= CAKE__TWINS_ANYWHERE)
        return true;
    return change->twins == CAKE__TWINS_ELSEWHERE && row->foreign > change->since;
}

/* ---- changes ----------------------------------------------------------------------------------------------------- */

typedef struct draft {
    cake__paxos_row_t row;
    char number[NUMBER_MAX]; /* the value, after an addition */
    uint8_t entries[CAKE__ROUND_CHANGES_MAX * ENTRY_BYTES];
    size_t entries_len;
} draft_t;

static int check(const cake__paxos_row_t *row, const cake__paxos_change_t *change, int64_t *sum)
{
    if ((change->condition == CAKE__PAXOS_IF_VERSION && row->version != change->expected) ||
        (change->condition == CAKE__PAXOS_IF_EXISTS && row->is_deleted) ||
        (change->verb == CAKE__PAXOS_END && row->lease.id != change->expected))
        return CAKE_ECONFLICT;
    if (change->verb == CAKE__PAXOS_PUT)
        return 0;
    if (change->verb != CAKE__PAXOS_ADD)
        return row->is_deleted ? CAKE_ENOTFOUND : 0;
    if (!row->is_deleted && !cake__number_of(row->value, sum))
        return CAKE_EPARSE;
    return __builtin_add_overflow(*sum, change->number, sum) ? CAKE_ETOOBIG : 0;
}

/* An acceptor counts a lease from when it first saw it, maybe in a row that was never chosen. So a change that is made
 * again, after others, has another lease. Neither its id nor its mark would do for that: both can come again. */
static cake__paxos_lease_t lease_of(const cake__paxos_change_t *change, cake__ballot_t ballot, uint64_t wall_ms)
{
    if (change->ttl_ms == 0)
        return (cake__paxos_lease_t){0};
    const uint64_t round = cake__mix64(cake__mix64(ballot.number) ^ ballot.run);
    return (cake__paxos_lease_t){(cake__hash_bytes(change->id, CAKE__CHANGE_ID_LEN) ^ round) | 1, change->ttl_ms,
                                 wall_ms + change->ttl_ms};
}

static void apply(draft_t *draft, cake__paxos_change_t *change, uint64_t mark, uint64_t wall_ms)
{
    cake__paxos_row_t *row = &draft->row;
    bool deletes = change->verb == CAKE__PAXOS_DELETE || change->verb == CAKE__PAXOS_END;
    if (deletes)
        row->lease = (cake__paxos_lease_t){0};
    else if (!change->keeps_lease || row->is_deleted)
        row->lease = lease_of(change, row->ballot, wall_ms);
    if (change->verb == CAKE__PAXOS_RENEW)
        return;
    change->outcome.version = mark;
    row->is_deleted = deletes;
    row->version = deletes ? 0 : mark;
    if (change->verb != CAKE__PAXOS_TOUCH)
        row->value = deletes ? cake__slice(NULL, 0) : change->value;
    if (change->verb == CAKE__PAXOS_ADD)
        row->value =
            cake__slice(draft->number, (size_t)snprintf(draft->number, NUMBER_MAX, "%" PRId64, change->outcome.number));
}

static void take(draft_t *draft, const cake__paxos_making_t *making, cake__paxos_change_t *change)
{
    cake__paxos_row_t *row = &draft->row;
    change->is_noted = false;
    change->outcome = (cake__paxos_outcome_t){.version = row->version};
    if (change->verb == CAKE__PAXOS_READ || find(row->history, change) ||
        find(cake__slice(draft->entries, draft->entries_len), change))
        return;
    if (is_in_doubt(row, change)) {
        change->outcome = (cake__paxos_outcome_t){.err = CAKE_EUNCERTAIN, .version = row->top};
        return;
    }
    if (change->twins == CAKE__TWINS_NONE && !change->was_sent)
        change->since = cake__max_u64(change->since, row->top);
    else if (making->is_base_chosen) /* all rows to come are made of it */
        change->since = cake__max_u64(change->since, making->base.top);
    int64_t sum = 0;
    change->outcome.err = check(row, change, &sum);
    if (change->outcome.err != 0 && change->twins < CAKE__TWINS_ANYWHERE)
        return;
    row->top = cake__max_u64(row->top, change->since) + 1;
    if (change->outcome.err == 0) {
        change->outcome.number = sum;
        apply(draft, change, row->top, making->wall_ms);
    }
    write_entry(draft->entries + draft->entries_len, change, row->top);
    draft->entries_len += ENTRY_BYTES;
    change->is_noted = true;
}

static void write_row(const draft_t *draft, cake__buf_t *out)
{
    const cake__paxos_row_t *row = &draft->row;
    cake__put_ballot(out, row->ballot);
    cake__put_u64(out, row->version);
    cake__put_u64(out, row->top);
    cake__put_u64(out, row->lost);
    cake__put_u64(out, row->lost_given);
    cake__put_u64(out, row->foreign);
    cake__put_u8(out, (row->is_deleted ? ROW_DELETED : 0) | (row->lease.id != 0 ? ROW_LEASED : 0));
    if (row->lease.id != 0) {
        cake__put_u64(out, row->lease.id);
        cake__put_u64(out, row->lease.ttl_ms);
        cake__put_u64(out, row->lease.ends_ms);
    }
    cake__put_u8(out, (uint8_t)((row->history.len + draft->entries_len) / ENTRY_BYTES));
    cake__put_bytes(out, row->history.data, row->history.len);
    cake__put_bytes(out, draft->entries, draft->entries_len);
    cake__put_bytes(out, row->value.data, row->value.len);
}

void cake__paxos_row_make(const cake__paxos_making_t *making, cake__paxos_change_t *const *changes, size_t count,
                          cake__buf_t *out)
{
    CAKE_ASSERT(count <= CAKE__ROUND_CHANGES_MAX);
    draft_t draft;
    cake__paxos_row_t *row = &draft.row;
    draft.entries_len = 0;
    *row = making->base;
    if (row->ballot.number == 0) /* it may have been there, and removed */
        row->lost_given = row->top = row->lost = making->gone;
    if (row->ballot.number == 0 || row->ballot.run != making->ballot.run)
        row->foreign = row->top;
    row->ballot = making->ballot;
    for (size_t i = 0; i < count; i++)
        take(&draft, making, changes[i]);
    shorten(row, draft.entries_len / ENTRY_BYTES);
    write_row(&draft, out);
}
