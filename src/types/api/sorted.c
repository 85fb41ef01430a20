/* The public functions that need the order of a sorted set. They use the engine's rank index. */
#include "types/api/handle.h"
#include "types/engine/elements.h"

#define LIMIT     1000u
#define LIMIT_MAX 100000u

/* This struct is on the stack of the thread that waits for the call. */
typedef struct {
    const cake_score_range_t *range; /* If this is NULL, the query asks for the rank of `member`, or for the size. */
    const cake__record_key_t *member;
    bool is_descending;
    cake_scored_t *scored; /* These are the members of the range. Their names are in `names`. */
    size_t count;
    cake__buf_t names;
} query_t;

static int copy_range(query_t *query, const cake__order_t *order)
{
    const cake_score_range_t *range = query->range;
    uint64_t least = 0, most = 0;
    size_t from = 0, to = order->count;
    if (range->has_least && cake__score_sortable(range->least, &least))
        from = cake__order_place(order, least, cake__slice("", 0));
    if (range->has_most && cake__score_sortable(range->most, &most))
        to = cake__order_place(order, most + 1, cake__slice("", 0));
    uint64_t limit = range->limit == 0 ? LIMIT : cake__min_u64(range->limit, LIMIT_MAX);
    size_t available = to > from && to - from > range->skip ? to - from - (size_t)range->skip : 0;
    size_t count = (size_t)cake__min_u64(limit, available);
    size_t rank = (range->is_descending ? order->count - to : from) + (size_t)range->skip;
    query->scored = cake__malloc(query->names.alloc, count * sizeof *query->scored);
    if (query->scored == NULL)
        return CAKE_ENOMEM;
    cake__order_walk_t walk = cake__order_from(order, rank, range->is_descending);
    for (; query->count < count; query->count++) {
        const cake__scored_t *member = cake__order_next(&walk);
        cake__put_bytes(&query->names, member->name.data, member->name.len);
        query->scored[query->count] =
            (cake_scored_t){{NULL, member->name.len}, cake__score_of(member->score), rank + query->count};
    }
    return query->names.err;
}

static int find_rank(const query_t *query, const cake__parts_t *parts, int64_t *rank)
{
    const cake__rank_index_t *index = parts->entry->index;
    cake__scored_t member;
    if (!cake__rank_index_find(index, cake__element_suffix(parts, cake__record_bytes(query->member)), &member))
        return CAKE_ENOTFOUND;
    size_t place = cake__order_place(&index->order, member.score, member.name);
    *rank = (int64_t)(query->is_descending ? index->order.count - 1 - place : place);
    return 0;
}

static void run_query(cake__call_t *call, cake__txn_t *txn)
{
    query_t *query = call->context;
    cake__parts_t parts;
    cake__txn_fail(
        txn, cake__directory_pin(&txn->db->directory, call->key, __atomic_load_n(&txn->db->assumed, __ATOMIC_RELAXED)));
    const cake__order_t *order =
        cake__parts_find(txn, CAKE__KEY_SORTED, call->key, &parts) ? cake__ranks_of(&parts) : NULL;
    if (order == NULL || txn->err != 0)
        return;
    if (query->range != NULL)
        call->result.err = copy_range(query, order);
    else if (query->member != NULL)
        call->result.err = find_rank(query, &parts, &call->value);
    else
        call->value = (int64_t)order->count;
}

static int wait_for_query(cake_types_t *types, const cake_key_t *key, query_t *query, uint64_t *number)
{
    cake__call_t *call;
    int64_t value = 0;
    int err = cake__call_create(types, CAKE__KEY_SORTED, key, CAKE_NONE, 0, &call);
    if (err == 0) {
        call->run = run_query;
        call->access = CAKE__ACCESS_UNORDERED;
        call->uses_directory = true;
        call->context = query;
        err = cake__call_wait(call, NULL, &value);
    }
    *number = (uint64_t)value;
    return err;
}

static bool is_number_or_none(bool is_given, double score)
{
    uint64_t sortable;
    return !is_given || cake__score_sortable(score, &sortable);
}

int cake_sorted_range(cake_types_t *types, cake_key_t set, const cake_score_range_t *given, cake_scored_fn fn,
                      void *arg)
{
    cake_score_range_t range = {0};
    int err = given == NULL ? 0 : cake__options_copy(&range, sizeof range, given);
    if (err != 0 || fn == NULL || !is_number_or_none(range.has_least, range.least) ||
        !is_number_or_none(range.has_most, range.most))
        return CAKE_EINVAL;
    query_t query = {.range = &range};
    uint64_t unused;
    err = types == NULL ? CAKE_EINVAL : cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    cake__buf_init(&query.names, types->alloc);
    err = wait_for_query(types, &set, &query, &unused);
    const uint8_t *at = query.names.data;
    for (size_t i = 0; i < query.count && err == 0; i++) {
        query.scored[i].member.data = at;
        at += query.scored[i].member.len;
        err = fn(arg, &query.scored[i]);
    }
    cake__free(types->alloc, query.scored);
    cake__buf_free(&query.names);
    cake__callers_leave(&types->callers);
    return err;
}

int cake_sorted_place(cake_types_t *types, cake_key_t set, cake_key_t member, bool is_descending, uint64_t *place)
{
    cake__record_key_t record;
    if (place == NULL || !cake__prefix_of(CAKE__KEY_SORTED, cake_key_slice(&set), &record))
        return CAKE_EINVAL;
    int err = cake__record_of_name(&record, cake_key_slice(&member));
    return err != 0 ? err
                    : wait_for_query(types, &set, &(query_t){.member = &record, .is_descending = is_descending}, place);
}

int cake_sorted_size(cake_types_t *types, cake_key_t set, uint64_t *size)
{
    return size == NULL ? CAKE_EINVAL : wait_for_query(types, &set, &(query_t){0}, size);
}
