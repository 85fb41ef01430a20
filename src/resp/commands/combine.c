/* Sets and sorted sets that are made of others: what these have together, in common, or only the first. Plain sets may
 * stand for sorted ones: their members have a score of 1.
 *
 * A union reads all of them; the others read one, and look its members up in the rest. An answer is read in steps.
 * What is stored is read in one, since the key that it replaces may be among those that it is made of. */
#include <math.h>

#include "resp/commands/rows.h"

typedef enum { UNION, INTER, DIFF } how_t;
typedef enum { SUM, MIN, MAX } aggregate_t;

typedef struct {
    cake__key_kind_t kind;
    double weight;
} source_t;

typedef struct {
    cake__resp_call_t *call;
    cake__key_kind_t kind;
    how_t how;
    bool is_stored, is_counted, has_scores;
    aggregate_t aggregate;
    int64_t limit; /* of what is counted; 0: none */
    const cake_slice_t *keys;
    source_t *sources;
    size_t count;
    cake__listing_t listing;
} terms_t;

/* ---- its words ----------------------------------------------------------------------------------------------------*/

static bool read_keys(cake__resp_call_t *call, const char *name, terms_t *terms)
{
    size_t at = terms->is_stored ? 2 : 1;
    int64_t count = (int64_t)(call->count - at);
    if (terms->kind == CAKE__KEY_SORTED) {
        if (!cake__word_integer(call, call->words[at++], &count))
            return false;
        if (count < 1) {
            cake__reply_error(&call->reply, "ERR at least 1 input key is needed for '%s' command", name);
            return false;
        }
    } else if (terms->is_counted &&
               !cake__word_at_least(call, call->words[at++], 1, "ERR numkeys should be greater than 0", &count)) {
        return false;
    }
    if ((uint64_t)count > call->count - at)
        return terms->kind == CAKE__KEY_SORTED
                   ? cake__syntax_error(call)
                   : cake__answer_error(call, "ERR Number of keys can't be greater than number of args");
    terms->keys = call->words + at;
    terms->count = (size_t)count;
    return true;
}

static bool read_sources(cake__resp_call_t *call, terms_t *terms)
{
    terms->sources = cake__calloc(call->txn->alloc, terms->count, sizeof *terms->sources);
    if (terms->sources == NULL) {
        cake__txn_fail(call->txn, CAKE_ENOMEM);
        return false;
    }
    for (size_t i = 0; i < terms->count; i++) {
        cake__key_kind_t kind = cake__key_kind(call->txn, terms->keys[i]);
        if (kind != CAKE__KEY_NONE && kind != CAKE__KEY_SET && kind != terms->kind)
            return cake__wrong_type(call);
        terms->sources[i] = (source_t){.kind = kind == CAKE__KEY_NONE ? terms->kind : kind, .weight = 1};
    }
    return true;
}

static bool read_weights(cake__resp_call_t *call, size_t first, const terms_t *terms)
{
    for (size_t i = 0; i < terms->count; i++) {
        if (!cake__double_of(call->words[first + i], &terms->sources[i].weight))
            return cake__answer_error(call, "ERR weight value is not a float");
    }
    return true;
}

static bool read_options(cake__resp_call_t *call, terms_t *terms)
{
    static const char *const aggregates[] = {"sum", "min", "max", NULL};
    bool has_weights = !terms->is_counted && terms->how != DIFF;
    for (size_t i = (size_t)(terms->keys - call->words) + terms->count; i < call->count; i++) {
        const cake_slice_t option = call->words[i];
        size_t left = call->count - i - 1;
        int aggregate = left > 0 ? cake__word_among(call->words[i + 1], aggregates) : -1;
        if (has_weights && left >= terms->count && cake__word_is(option, "weights")) {
            if (!read_weights(call, i + 1, terms))
                return false;
            i += terms->count;
        } else if (has_weights && aggregate >= 0 && cake__word_is(option, "aggregate")) {
            terms->aggregate = (aggregate_t)aggregate;
            i++;
        } else if (!terms->is_counted && !terms->is_stored && cake__word_is(option, "withscores")) {
            terms->has_scores = true;
        } else if (terms->is_counted && left > 0 && cake__word_is(option, "limit")) {
            if (!cake__word_at_least(call, call->words[++i], 0, "ERR LIMIT can't be negative", &terms->limit))
                return false;
        } else {
            return cake__syntax_error(call);
        }
    }
    return true;
}

/* ---- its members --------------------------------------------------------------------------------------------------*/

static double score_in(const source_t *source, const cake__element_t *member)
{
    double score = source->weight * (source->kind == CAKE__KEY_SET ? 1 : cake__entry_of(source->kind, member).score);
    return isnan(score) ? 0 : score;
}

static double together(aggregate_t aggregate, double one, double two)
{
    if (aggregate == SUM)
        return isnan(one + two) ? 0 : one + two;
    return (one < two) == (aggregate == MIN) ? one : two;
}

/* Until the duplicates are merged, a union may list each member once for every source. */
static bool result_can_be_stored(const terms_t *terms)
{
    const cake__listing_t *listing = &terms->listing;
    const size_t copies = terms->how == UNION ? listing->source + 1 : 1;
    return cake__txn_has_room(listing->txn, listing->count / copies, listing->bytes.len / copies);
}

static bool on_member(void *arg, const cake__element_t *member)
{
    terms_t *terms = arg;
    cake__listing_t *listing = &terms->listing;
    cake__entry_t entry = {.name = member->name, .score = score_in(&terms->sources[listing->source], member)};
    for (size_t i = 0, held = listing->txn->read_count; i < terms->count && terms->how != UNION; i++) {
        cake__element_t other;
        if (i == listing->source)
            continue;
        bool is_there = cake__element_get(listing->txn, terms->sources[i].kind, terms->keys[i], entry.name, &other);
        if (is_there)
            entry.score = together(terms->aggregate, entry.score, score_in(&terms->sources[i], &other));
        cake__txn_release_to(listing->txn, held);
        if (is_there != (terms->how == INTER))
            return true;
    }
    if (!terms->is_counted)
        return cake__listing_add(listing, &entry) && (!terms->is_stored || result_can_be_stored(terms));
    listing->cursor.is_over = ++listing->total == (uint64_t)terms->limit;
    return !listing->cursor.is_over;
}

static size_t smallest_source(const terms_t *terms)
{
    size_t smallest = 0, least = SIZE_MAX;
    for (size_t i = 0; i < terms->count && terms->count > 1 && least > 0; i++) {
        size_t count = cake__elements_count(terms->call->txn, terms->sources[i].kind, terms->keys[i]);
        smallest = count < least ? i : smallest;
        least = count < least ? count : least;
    }
    return smallest;
}

static void merge_twins(cake__listing_t *listing, aggregate_t aggregate)
{
    size_t kept = 0;
    cake__listing_sort(listing, false);
    for (size_t i = 0; i < listing->count; i++) {
        if (kept > 0 && cake__slice_equal(listing->all[kept - 1].name, listing->all[i].name))
            listing->all[kept - 1].score = together(aggregate, listing->all[kept - 1].score, listing->all[i].score);
        else
            listing->all[kept++] = listing->all[i];
    }
    listing->count = kept;
}

static void gather(cake__resp_call_t *call, terms_t *terms)
{
    cake__listing_t *listing = &terms->listing;
    (void)cake__listing_resume(listing, call);
    if (terms->how == INTER && listing->records == 0)
        listing->source = smallest_source(terms);
    call->txn->may_pause &= !terms->is_stored;
    for (size_t records; (records = cake__listing_next(listing, UINT64_MAX)) > 0;) {
        size_t i = listing->source;
        cake__elements_walk(call->txn, terms->sources[i].kind, terms->keys[i], &listing->cursor, records, on_member,
                            terms);
        if (terms->how == UNION && listing->cursor.is_over && i + 1 < terms->count) {
            listing->source++;
            listing->cursor = (cake__cursor_t){0};
            listing->has_read = listing->count - listing->total >= CAKE__STEP_RECORDS; /* small ones share a step */
            listing->total = listing->has_read ? listing->count : listing->total;
        }
    }
    if (terms->how == UNION && terms->count > 1 && call->txn->err == 0)
        merge_twins(listing, terms->aggregate);
}

static void answer(cake__resp_call_t *call, const char *name, terms_t *terms)
{
    cake__listing_t *listing = &terms->listing;
    if (terms->is_counted) {
        cake__reply_integer(&call->reply, (int64_t)listing->total);
    } else if (terms->is_stored) {
        cake__listing_store(listing, call, terms->kind, call->words[1], name);
    } else if (terms->kind == CAKE__KEY_SET) {
        cake__listing_reply(listing, &call->reply, CAKE__SHOW_NAMES | CAKE__SHOW_SET);
    } else {
        cake__listing_sort(listing, true);
        cake__listing_reply(listing, &call->reply,
                            CAKE__SHOW_NAMES | CAKE__SHOW_PAIRS_3 | (terms->has_scores ? CAKE__SHOW_SCORES : 0));
    }
}

/* The name of a command says how it combines, and what becomes of that. */
static void run_combine(cake__resp_call_t *call)
{
    const cake__command_name_t name = cake__command_name(call);
    terms_t terms = {.call = call,
                     .kind = cake__kind_of_command(call),
                     .how = strstr(name.text, "union") != NULL   ? UNION
                            : strstr(name.text, "inter") != NULL ? INTER
                                                                 : DIFF,
                     .is_stored = strstr(name.text, "store") != NULL,
                     .is_counted = strstr(name.text, "card") != NULL};
    if (read_keys(call, name.text, &terms) && read_sources(call, &terms) && read_options(call, &terms)) {
        gather(call, &terms);
        answer(call, name.text, &terms);
        cake__listing_leave(&terms.listing, call);
    }
    cake__free(call->txn->alloc, terms.sources);
}

const cake__command_t cake__combine_rows[] = {
    {"sdiff", run_combine, -2, READS, 1, -1, 1},
    {"sdiffstore", run_combine, -3, STORES, 1, -1, 1},
    {"sinter", run_combine, -2, READS, 1, -1, 1},
    {"sintercard", run_combine, -3, READS | COUNTED, 1, 1, 1},
    {"sinterstore", run_combine, -3, STORES, 1, -1, 1},
    {"sunion", run_combine, -2, READS, 1, -1, 1},
    {"sunionstore", run_combine, -3, STORES, 1, -1, 1},
    {"zdiff", run_combine, -3, READS | COUNTED, 1, 1, 1},
    {"zdiffstore", run_combine, -4, STORES | COUNTED, 2, 2, 1},
    {"zinter", run_combine, -3, READS | COUNTED, 1, 1, 1},
    {"zintercard", run_combine, -3, READS | COUNTED, 1, 1, 1},
    {"zinterstore", run_combine, -4, STORES | COUNTED, 2, 2, 1},
    {"zunion", run_combine, -3, READS | COUNTED, 1, 1, 1},
    {"zunionstore", run_combine, -4, STORES | COUNTED, 2, 2, 1},
    {NULL},
};
