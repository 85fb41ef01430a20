/* The public functions that need the order of a sorted set. They use the engine's rank index. */
#include "types/api/forwarding.h"
#include "types/api/query.h"
#include "types/engine/elements.h"

#define LIMIT     1000u
#define LIMIT_MAX 100000u

/* The input of a query is one of these values, is_descending u8, and the arguments. */
typedef enum question {
    ASK_SIZE,
    ASK_RANK, /* The argument is the suffix of the member's record key. */
    ASK_RANGE /* The arguments are two sortable scores u64, of which the second is excluded, skip and limit varint. */
} question_t;

/* The output has the name string and the sortable score u64 of each member. The value is the first rank. */
static void copy_range(cake__call_t *call, const cake__order_t *order, bool is_descending, cake__reader_t *input)
{
    const size_t from = cake__order_place(order, cake__get_u64(input), cake__slice("", 0));
    const size_t to = cake__order_place(order, cake__get_u64(input), cake__slice("", 0));
    const uint64_t skip = cake__get_varint(input), limit = cake__min_u64(cake__get_varint(input), LIMIT_MAX);
    if (!cake__call_input_is_valid(call, input) || to <= from || to - from <= skip)
        return;
    const size_t rank = (is_descending ? order->count - to : from) + (size_t)skip;
    cake__order_walk_t walk = cake__order_from(order, rank, is_descending);
    for (uint64_t left = cake__min_u64(limit, to - from - skip); left > 0; left--) {
        const cake__scored_t *member = cake__order_next(&walk);
        cake__put_string(call->output, member->name);
        cake__put_u64(call->output, member->score);
    }
    call->value = (int64_t)rank;
}

static int find_rank(const cake__rank_index_t *index, cake_slice_t suffix, bool is_descending, int64_t *rank)
{
    cake__scored_t member;
    if (!cake__rank_index_find(index, suffix, &member))
        return CAKE_ENOTFOUND;
    size_t place = cake__order_place(&index->order, member.score, member.name);
    *rank = (int64_t)(is_descending ? index->order.count - 1 - place : place);
    return 0;
}

void cake__run_ranks(cake__call_t *call, cake__txn_t *txn)
{
    cake__reader_t input = cake__call_input(call);
    const unsigned question = cake__get_u8(&input);
    const bool is_descending = cake__get_u8(&input) != 0;
    cake__parts_t parts;
    cake__txn_fail(
        txn, cake__directory_pin(&txn->db->directory, call->key, __atomic_load_n(&txn->db->assumed, __ATOMIC_RELAXED)));
    const cake__order_t *order =
        cake__parts_find(txn, CAKE__KEY_SORTED, call->key, &parts) ? cake__ranks_of(&parts) : NULL;
    if (order == NULL || txn->err != 0)
        return;
    if (question == ASK_RANGE)
        copy_range(call, order, is_descending, &input);
    else if (question == ASK_RANK)
        call->result.err =
            find_rank(parts.entry->index, cake__get_string(&input, CAKE_KEY_MAX), is_descending, &call->value);
    else
        call->value = (int64_t)order->count;
}

static int open_query(cake__query_t *query, cake_types_t *types, cake_key_t set, question_t question,
                      bool is_descending)
{
    const int err =
        types == NULL ? CAKE_EINVAL : cake__query_open(query, types, cake__run_ranks, CAKE__KEY_SORTED, set);
    if (err != 0)
        return err;
    cake__put_u8(&query->input, (uint8_t)question);
    cake__put_u8(&query->input, is_descending);
    return 0;
}

static int finish_query(cake__query_t *query, uint64_t *number)
{
    const int err = cake__queries_run(query, 1);
    *number = (uint64_t)query->value;
    cake__query_close(query);
    return err;
}

int cake_sorted_range(cake_types_t *types, cake_key_t set, const cake_score_range_t *given, cake_scored_fn fn,
                      void *arg)
{
    cake_score_range_t range = {0};
    uint64_t least = 0, most = UINT64_MAX - 1;
    cake__query_t query;
    int err = given == NULL ? 0 : cake__options_copy(&range, sizeof range, given);
    if (err != 0 || fn == NULL || (range.has_least && !cake__score_sortable(range.least, &least)) ||
        (range.has_most && !cake__score_sortable(range.most, &most)))
        return CAKE_EINVAL;
    err = open_query(&query, types, set, ASK_RANGE, range.is_descending);
    if (err != 0)
        return err;
    cake__put_u64(&query.input, least);
    cake__put_u64(&query.input, most + 1);
    cake__put_varint(&query.input, range.skip);
    cake__put_varint(&query.input, range.limit == 0 ? LIMIT : range.limit);
    err = cake__queries_run(&query, 1);
    cake__reader_t output = cake__query_output(&query);
    cake_scored_t scored = {.place = (uint64_t)query.value};
    for (; err == 0 && cake__reader_left(&output) > 0; scored.place++) {
        scored.member = cake__get_string(&output, SIZE_MAX);
        scored.score = cake__score_of(cake__get_u64(&output));
        err = output.err != 0 ? output.err : fn(arg, &scored);
    }
    cake__query_close(&query);
    return err;
}

int cake_sorted_place(cake_types_t *types, cake_key_t set, cake_key_t member, bool is_descending, uint64_t *place)
{
    cake__record_key_t record;
    cake__query_t query;
    if (place == NULL || !cake__prefix_of(CAKE__KEY_SORTED, cake_key_slice(&set), &record))
        return CAKE_EINVAL;
    const size_t prefix_len = record.len;
    *place = 0;
    int err = cake__record_of_name(&record, cake_key_slice(&member));
    if (err == 0)
        err = open_query(&query, types, set, ASK_RANK, is_descending);
    if (err != 0)
        return err;
    cake__put_string(&query.input, cake__slice(record.data + prefix_len, record.len - prefix_len));
    return finish_query(&query, place);
}

int cake_sorted_size(cake_types_t *types, cake_key_t set, uint64_t *size)
{
    cake__query_t query;
    if (size == NULL)
        return CAKE_EINVAL;
    *size = 0;
    const int err = open_query(&query, types, set, ASK_SIZE, false);
    return err != 0 ? err : finish_query(&query, size);
}
