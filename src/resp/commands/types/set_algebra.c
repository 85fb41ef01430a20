/* set_algebra.c computes the union, intersection and difference of sets and sorted sets. A plain set may take the place
 * of a sorted set, and its members then have the score 1.
 *
 * A union reads all sources. The other operations read one source, and look its members up in the rest. A command that
 * only replies may pause. A command that stores its result may not, because the destination may be a source. */
#include <math.h>

#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "resp/commands/registry.h"

typedef enum { SUM, MIN, MAX } aggregate_t;

typedef struct {
    cake__key_kind_t kind;
    double weight;
} source_t;

typedef struct {
    cake__resp_call_t *call;
    cake__key_kind_t kind;
    cake__set_operator_t op;
    bool is_stored, is_counted, has_scores;
    aggregate_t aggregate;
    int64_t limit; /* Counting stops at this number, unless it is 0. */
    const cake_slice_t *keys;
    source_t *sources;
    size_t count;
    cake__listing_t listing;
} operation_t;

/* ---- Arguments --------------------------------------------------------------------------------------------------- */

static bool parse_keys(cake__resp_call_t *call, operation_t *operation)
{
    size_t at = operation->is_stored ? 2 : 1;
    int64_t count = (int64_t)(call->argc - at);
    if (operation->kind == CAKE__KEY_SORTED) {
        if (!cake__arg_integer(call, call->argv[at++], &count))
            return false;
        if (count < 1) {
            cake__reply_error(&call->reply, "ERR at least 1 input key is needed for '%s' command", call->command->name);
            return false;
        }
    } else if (operation->is_counted &&
               !cake__arg_at_least(call, call->argv[at++], 1, "ERR numkeys should be greater than 0", &count)) {
        return false;
    }
    if ((uint64_t)count > call->argc - at)
        return operation->kind == CAKE__KEY_SORTED
                   ? cake__syntax_error(call)
                   : cake__reject(call, "ERR Number of keys can't be greater than number of args");
    operation->keys = call->argv + at;
    operation->count = (size_t)count;
    return true;
}

static bool check_sources(cake__resp_call_t *call, operation_t *operation)
{
    operation->sources = cake__calloc(call->txn->alloc, operation->count, sizeof *operation->sources);
    if (operation->sources == NULL) {
        cake__txn_fail(call->txn, CAKE_ENOMEM);
        return false;
    }
    for (size_t i = 0; i < operation->count; i++) {
        cake__key_kind_t kind = cake__key_kind(call->txn, operation->keys[i]);
        if (kind != CAKE__KEY_NONE && kind != CAKE__KEY_SET && kind != operation->kind)
            return cake__wrong_type(call);
        operation->sources[i] = (source_t){.kind = kind == CAKE__KEY_NONE ? operation->kind : kind, .weight = 1};
    }
    return true;
}

static bool parse_weights(cake__resp_call_t *call, size_t first, const operation_t *operation)
{
    for (size_t i = 0; i < operation->count; i++) {
        if (!cake__parse_double(call->argv[first + i], &operation->sources[i].weight))
            return cake__reject(call, "ERR weight value is not a float");
    }
    return true;
}

static bool parse_options(cake__resp_call_t *call, operation_t *operation)
{
    static const char *const aggregates[] = {"sum", "min", "max", NULL};
    bool has_weights = !operation->is_counted && operation->op != CAKE__DIFFERENCE;
    for (size_t i = (size_t)(operation->keys - call->argv) + operation->count; i < call->argc; i++) {
        const cake_slice_t option = call->argv[i];
        size_t left = call->argc - i - 1;
        int aggregate = left > 0 ? cake__arg_index(call->argv[i + 1], aggregates) : -1;
        if (has_weights && left >= operation->count && cake__arg_is(option, "weights")) {
            if (!parse_weights(call, i + 1, operation))
                return false;
            i += operation->count;
        } else if (has_weights && aggregate >= 0 && cake__arg_is(option, "aggregate")) {
            operation->aggregate = (aggregate_t)aggregate;
            i++;
        } else if (!operation->is_counted && !operation->is_stored && cake__arg_is(option, "withscores")) {
            operation->has_scores = true;
        } else if (operation->is_counted && left > 0 && cake__arg_is(option, "limit")) {
            if (!cake__arg_at_least(call, call->argv[++i], 0, "ERR LIMIT can't be negative", &operation->limit))
                return false;
        } else {
            return cake__syntax_error(call);
        }
    }
    return true;
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

static double score_in(const source_t *source, const cake__element_t *member)
{
    double score = source->weight * (source->kind == CAKE__KEY_SET ? 1 : cake__entry_of(source->kind, member).score);
    return isnan(score) ? 0 : score;
}

static double aggregate_scores(aggregate_t aggregate, double one, double two)
{
    if (aggregate == SUM)
        return isnan(one + two) ? 0 : one + two;
    return (one < two) == (aggregate == MIN) ? one : two;
}

/* Until the duplicates are merged, a union may list each member once for every source. */
static bool result_can_be_stored(const operation_t *operation)
{
    const cake__listing_t *listing = &operation->listing;
    const size_t copies = operation->op == CAKE__UNION ? listing->source + 1 : 1;
    return cake__txn_has_room(listing->txn, listing->count / copies, listing->bytes.len / copies);
}

static bool on_member(void *arg, const cake__element_t *member)
{
    operation_t *operation = arg;
    cake__listing_t *listing = &operation->listing;
    cake__entry_t entry = {.name = member->name, .score = score_in(&operation->sources[listing->source], member)};
    for (size_t i = 0, read_mark = listing->txn->read_count; i < operation->count && operation->op != CAKE__UNION;
         i++) {
        cake__element_t other;
        if (i == listing->source)
            continue;
        bool exists =
            cake__element_get(listing->txn, operation->sources[i].kind, operation->keys[i], entry.name, &other);
        if (exists)
            entry.score = aggregate_scores(operation->aggregate, entry.score, score_in(&operation->sources[i], &other));
        cake__txn_release_to(listing->txn, read_mark);
        if (exists != (operation->op == CAKE__INTERSECTION))
            return true;
    }
    if (!operation->is_counted)
        return cake__listing_add(listing, &entry) && (!operation->is_stored || result_can_be_stored(operation));
    listing->cursor.is_over = ++listing->total == (uint64_t)operation->limit;
    return !listing->cursor.is_over;
}

static size_t smallest_source(const operation_t *operation)
{
    size_t smallest = 0, minimum = SIZE_MAX;
    for (size_t i = 0; i < operation->count && operation->count > 1 && minimum > 0; i++) {
        size_t count = cake__elements_count(operation->call->txn, operation->sources[i].kind, operation->keys[i]);
        smallest = count < minimum ? i : smallest;
        minimum = count < minimum ? count : minimum;
    }
    return smallest;
}

static void merge_duplicates(cake__listing_t *listing, aggregate_t aggregate)
{
    size_t kept = 0;
    cake__listing_sort(listing, false);
    for (size_t i = 0; i < listing->count; i++) {
        if (kept > 0 && cake__slice_equal(listing->entries[kept - 1].name, listing->entries[i].name))
            listing->entries[kept - 1].score =
                aggregate_scores(aggregate, listing->entries[kept - 1].score, listing->entries[i].score);
        else
            listing->entries[kept++] = listing->entries[i];
    }
    listing->count = kept;
}

static void collect(cake__resp_call_t *call, operation_t *operation)
{
    cake__listing_t *listing = &operation->listing;
    (void)cake__listing_resume(listing, call);
    if (operation->op == CAKE__INTERSECTION && listing->records == 0)
        listing->source = smallest_source(operation);
    call->txn->may_pause &= !operation->is_stored;
    for (size_t records; (records = cake__listing_next(listing, UINT64_MAX)) > 0;) {
        size_t i = listing->source;
        cake__elements_walk(call->txn, operation->sources[i].kind, operation->keys[i], &listing->cursor, records,
                            on_member, operation);
        if (operation->op == CAKE__UNION && listing->cursor.is_over && i + 1 < operation->count) {
            listing->source++;
            listing->cursor = (cake__cursor_t){0};
            /* Small sources share one transaction. */
            listing->has_read = listing->count - listing->total >= CAKE__STEP_RECORDS;
            listing->total = listing->has_read ? listing->count : listing->total;
        }
    }
    if (operation->op == CAKE__UNION && operation->count > 1 && call->txn->err == 0)
        merge_duplicates(listing, operation->aggregate);
}

static void deliver_result(cake__resp_call_t *call, operation_t *operation)
{
    cake__listing_t *listing = &operation->listing;
    if (operation->is_counted) {
        cake__reply_integer(&call->reply, (int64_t)listing->total);
    } else if (operation->is_stored) {
        cake__listing_store(listing, call, operation->kind, call->argv[1], call->command->name);
    } else if (operation->kind == CAKE__KEY_SET) {
        cake__listing_reply(listing, &call->reply, CAKE__WITH_NAMES | CAKE__AS_SET);
    } else {
        cake__listing_sort(listing, true);
        cake__listing_reply(listing, &call->reply,
                            CAKE__WITH_NAMES | CAKE__AS_RESP3_PAIRS | (operation->has_scores ? CAKE__WITH_SCORES : 0));
    }
}

void cake__set_algebra_narrow_excerpt(const cake__resp_call_t *call, cake_slice_t key, cake__excerpt_t *excerpt)
{
    const size_t first = cake__next_key(call, cake__has_flag(call, CMD_WRITE) ? 1 : 0);
    excerpt->has_string = false;
    if (first == 0 || call->command->variant == CAKE__UNION)
        return;
    excerpt->filters = &call->argv[first];
    excerpt->filter_count = 1;
    for (size_t at = first; call->command->variant != CAKE__DIFFERENCE && (at = cake__next_key(call, at)) != 0;)
        excerpt->filter_count++;
}

void cake__run_set_algebra(cake__resp_call_t *call)
{
    const cake__set_operator_t op = (cake__set_operator_t)call->command->variant;
    operation_t operation = {.call = call,
                             .kind = cake__kind_of_command(call),
                             .op = op == CAKE__INTERSECTION_SIZE ? CAKE__INTERSECTION : op,
                             .is_stored = cake__has_flag(call, CMD_WRITE),
                             .is_counted = op == CAKE__INTERSECTION_SIZE};
    if (parse_keys(call, &operation) && check_sources(call, &operation) && parse_options(call, &operation)) {
        collect(call, &operation);
        deliver_result(call, &operation);
        cake__listing_leave(&operation.listing, call);
    }
    cake__free(call->txn->alloc, operation.sources);
}
