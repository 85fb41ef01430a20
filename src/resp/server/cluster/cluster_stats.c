/* cluster_stats.c implements CLUSTER SLOT-STATS. The only statistic is the number of keys.
 *
 * Writes keep no counts, so the leaders walk the keys of the node's slots, as they do for KEYS. Each leader replies
 * with an array of one string, and the router joins those arrays. The client's node then orders the slots. The string
 * also lists the empty slots, so a slot that moves to the node meanwhile cannot appear with a count of 0.
 *
 *      counts    for each slot that the leader has covered: varint slot | varint number of keys */
#include "base/sort.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/protocol/reply_reader.h"
#include "resp/server/server.h"

typedef enum { BY_SLOT, BY_FEWEST_KEYS, BY_MOST_KEYS } slot_order_t;

typedef struct {
    int64_t first; /* The range includes its first and its last slot. */
    int64_t last;
    int64_t limit; /* The reply has at most this many slots. */
    slot_order_t order;
} stats_query_t;

typedef struct {
    int64_t rank; /* A lower rank comes first in the reply. */
    int64_t slot;
    int64_t keys;
} slot_stats_t;

/* ---- Arguments, which start after the word SLOT-STATS (see cake__cluster_rewrite) -------------------------------- */

static bool parse_slot(cake__resp_call_t *call, cake_slice_t arg, int64_t *out)
{
    return (cake__resp_integer(arg, out) && *out >= 0 && *out < CAKE__SLOTS) ||
           cake__reject(call, "ERR Invalid or out of range slot");
}

static bool parse_range(cake__resp_call_t *call, stats_query_t *out)
{
    return parse_slot(call, call->argv[2], &out->first) && parse_slot(call, call->argv[3], &out->last) &&
           (out->first <= out->last || cake__reject(call, "ERR Start slot number is greater than end slot number"));
}

static bool parse_order(cake__resp_call_t *call, stats_query_t *out)
{
    bool has_limit = false, has_direction = false;
    if (!cake__arg_is(call->argv[2], "key-count"))
        return cake__reject(call, "ERR Unrecognized sort metric for ORDERBY. The only metric is KEY-COUNT");
    out->order = BY_MOST_KEYS;
    for (size_t i = 3; i < call->argc; i++) {
        const bool is_ascending = cake__arg_is(call->argv[i], "asc");
        if (!has_direction && (is_ascending || cake__arg_is(call->argv[i], "desc"))) {
            has_direction = true;
            out->order = is_ascending ? BY_FEWEST_KEYS : BY_MOST_KEYS;
            continue;
        }
        if (has_limit || !cake__arg_is(call->argv[i], "limit") || ++i == call->argc)
            return cake__syntax_error(call);
        has_limit = true;
        if (!cake__resp_integer(call->argv[i], &out->limit) || out->limit < 1 || out->limit > CAKE__SLOTS)
            return cake__reject(call, "ERR Limit must be between 1 and 16384");
    }
    return true;
}

static bool parse_query(cake__resp_call_t *call, stats_query_t *out)
{
    *out = (stats_query_t){.last = CAKE__SLOTS - 1, .limit = CAKE__SLOTS, .order = BY_SLOT};
    if (cake__arg_is(call->argv[1], "orderby"))
        return parse_order(call, out);
    if (cake__arg_is(call->argv[1], "slotsrange") && call->argc == 4)
        return parse_range(call, out);
    return cake__syntax_error(call);
}

/* ---- The leader -------------------------------------------------------------------------------------------------- */

static bool count_key(void *counts, cake_slice_t key, cake__key_kind_t kind)
{
    ((uint64_t *)counts)[cake__slot_of(key)]++;
    return true;
}

/* Returns the buckets whose keys a walk reports, or NULL if the walk covers the whole database. */
static const cake__bucket_set_t *find_covered_buckets(const cake__resp_call_t *call)
{
    const cake__direct_t *direct = call->txn->direct;
    if (direct->guard == NULL)
        return NULL;
    return cake__envelope_set(&cake__runner_of(call)->shard_state.invocation.envelope, direct->db);
}

static void reply_counts(const cake__resp_call_t *call, const stats_query_t *query, const uint64_t *counts)
{
    const cake__bucket_set_t *covered = find_covered_buckets(call);
    cake__buf_t text = {.alloc = call->txn->alloc};
    for (unsigned slot = (unsigned)query->first; slot <= query->last; slot++) {
        if (covered != NULL && !cake__bucket_set_has(covered, slot / CAKE__SLOTS_PER_BUCKET))
            continue;
        cake__put_varint(&text, slot);
        cake__put_varint(&text, counts[slot]);
    }
    cake__txn_fail(call->txn, text.err);
    cake__reply_array(&call->reply, 1);
    cake__reply_bulk(&call->reply, cake__buf_slice(&text));
    cake__buf_free(&text);
}

void cake__cluster_run_slot_stats(cake__resp_call_t *call)
{
    stats_query_t query;
    if (!cake__require_dataset(call) || !parse_query(call, &query))
        return;
    uint64_t *counts = cake__calloc(call->txn->alloc, CAKE__SLOTS, sizeof *counts);
    if (counts == NULL) {
        cake__txn_fail(call->txn, CAKE_ENOMEM);
        return;
    }
    cake__keys_walk(call->txn, NULL, 0, 0, count_key, counts);
    if (call->txn->err == 0)
        reply_counts(call, &query, counts);
    cake__free(call->txn->alloc, counts);
}

/* ---- The client's node ------------------------------------------------------------------------------------------- */

static int by_rank_and_slot(const void *a, const void *b)
{
    const slot_stats_t *one = a, *two = b;
    if (one->rank != two->rank)
        return one->rank < two->rank ? -1 : 1;
    return (one->slot > two->slot) - (one->slot < two->slot);
}

/* Fills an array of CAKE__SLOTS entries with the counts of all leaders, and returns the number of slots. */
static size_t read_counts(cake__reader_t reply, slot_stats_t *stats)
{
    size_t count = 0;
    for (int64_t left = cake__reply_take_number(&reply); left > 0 && reply.err == 0; left--) {
        const cake_slice_t text = cake__reply_take_bulk(&reply);
        cake__reader_t counts = cake__reader(text.data, text.len);
        for (; cake__reader_left(&counts) > 0 && counts.err == 0 && count < CAKE__SLOTS; count++) {
            stats[count].slot = (int64_t)(cake__get_varint(&counts) % CAKE__SLOTS);
            stats[count].keys = (int64_t)cake__min_u64(cake__get_varint(&counts), INT64_MAX);
        }
    }
    return count;
}

static void reply_stats(const cake__reply_t *reply, const stats_query_t *query, slot_stats_t *stats, size_t count)
{
    for (size_t i = 0; i < count && query->order != BY_SLOT; i++)
        stats[i].rank = query->order == BY_FEWEST_KEYS ? stats[i].keys : -stats[i].keys;
    cake__sort(stats, count, sizeof *stats, by_rank_and_slot);
    count = (size_t)cake__min_u64(count, (uint64_t)query->limit);
    cake__reply_array(reply, count);
    for (size_t i = 0; i < count; i++) {
        cake__reply_array(reply, 2);
        cake__reply_integer(reply, stats[i].slot);
        cake__reply_map(reply, 1);
        cake__reply_field(reply, "key-count", stats[i].keys);
    }
}

void cake__cluster_finish_slot_stats(cake__resp_call_t *call, size_t reply_start)
{
    cake__buf_t *out = call->reply.out;
    stats_query_t query;
    slot_stats_t *stats = cake__calloc(call->txn->alloc, CAKE__SLOTS, sizeof *stats);
    const size_t count =
        stats == NULL ? 0 : read_counts(cake__reader(out->data + reply_start, out->len - reply_start), stats);
    out->len = reply_start;
    if (stats == NULL)
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
    else if (parse_query(call, &query))
        reply_stats(&call->reply, &query, stats, count);
    cake__free(call->txn->alloc, stats);
}
