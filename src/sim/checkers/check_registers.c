/* Checker "registers": the calls for a key have an order that agrees with their answers, and with time. The search for
 * it (Wing and Gong, with a memory of where it has been) knows values only. A change of unknown outcome happens at any
 * time after its first try, or never; a time to live ends at any time once it is over, counted from when its change and
 * all before it had begun.
 *
 * Versions are checked apart from that: each value has one, and they grow, over deletes too. Only in a history with
 * touches, which no value shows, does the search follow the versions as well. */
#include "base/map.h"
#include "sim/workloads/registers.h"

typedef struct {
    uint64_t done; /* bits of wishes */
    int64_t value;
    uint64_t version;  /* 0: nobody has been told it so far, or the history has no touches */
    uint64_t ends_ns;  /* at the earliest; 0: it stays */
    uint64_t began_ns; /* the latest of the changes in `done` */
} moment_t;

typedef struct {
    const cake__history_t *history;
    uint64_t answered, open; /* bits of wishes: that have to happen; that may */
    cake__map_t been;
    uint64_t furthest; /* the most of `answered` that any order has explained */
} search_t;

static int refusal_of(const cake__wish_t *wish, const moment_t *moment)
{
    const cake_register_request_t *request = &wish->request;
    const int64_t value = moment->value;
    const bool is_touched = wish->history->has_touches && value != 0 && moment->version != request->expected;
    if ((request->condition == CAKE_REGISTER_IF_VERSION && (value != wish->expected || is_touched)) ||
        (request->condition == CAKE_REGISTER_IF_EXISTS && value == 0))
        return CAKE_ECONFLICT;
    bool needs_one = request->verb != CAKE_REGISTER_PUT && request->verb != CAKE_REGISTER_ADD;
    return needs_one && value == 0 ? CAKE_ENOTFOUND : 0;
}

static uint64_t version_told(const cake__wish_t *wish)
{
    return wish->history->has_touches && wish->request.verb != CAKE_REGISTER_DEL ? wish->shown.version : 0;
}

/* False: it cannot have happened at this moment. */
static bool happen(const cake__wish_t *wish, moment_t *moment)
{
    const cake_register_request_t *request = &wish->request;
    if (cake__is_reading(wish)) {
        moment->version = moment->version != 0 ? moment->version : version_told(wish);
        return moment->value == wish->shown.value && moment->version == version_told(wish);
    }
    int err = refusal_of(wish, moment);
    if (err != 0 || (wish->ended_ns != 0 && wish->err != 0))
        return wish->ended_ns != 0 && wish->err == err;
    moment->began_ns = cake__max_u64(moment->began_ns, wish->began_ns);
    if (!request->keeps_ttl || moment->value == 0)
        moment->ends_ns = request->ttl_ms == 0 ? 0 : moment->began_ns + request->ttl_ms * CAKE_NS_PER_MS;
    if (request->verb != CAKE_REGISTER_EXPIRE)
        moment->version = version_told(wish);
    if (request->verb != CAKE_REGISTER_EXPIRE && request->verb != CAKE_REGISTER_TOUCH)
        moment->value = request->number + (request->verb == CAKE_REGISTER_ADD ? moment->value : 0);
    return wish->ended_ns == 0 || request->verb != CAKE_REGISTER_ADD || moment->value == wish->shown.value;
}

static bool is_new(search_t *search, const moment_t *moment)
{
    uint64_t hash = cake__mix64(cake__mix64(cake__mix64(moment->done) + (uint64_t)moment->value) + moment->ends_ns);
    hash = cake__mix64(hash + moment->version);
    if (cake__map_get_u64(&search->been, hash) != NULL)
        return false;
    int err = cake__map_put_u64(&search->been, hash, search);
    CAKE_ASSERT(err == 0);
    return true;
}

/* The first answer of those that are left. What happens next does so no later. */
static const cake__wish_t *most_urgent(const search_t *search, uint64_t done)
{
    const cake__wish_t *first = NULL;
    for (uint64_t left = search->answered & ~done; left != 0; left &= left - 1) {
        const cake__wish_t *wish = &search->history->wishes[__builtin_ctzll(left)];
        first = first == NULL || wish->ended_ns < first->ended_ns ? wish : first;
    }
    return first;
}

/* As deep as a history is long. */
static bool has_order(search_t *search, moment_t moment) /* NOLINT(misc-no-recursion) */
{
    const cake__wish_t *urgent = most_urgent(search, moment.done);
    if (urgent == NULL || !is_new(search, &moment))
        return urgent == NULL;
    if (__builtin_popcountll(moment.done & search->answered) > __builtin_popcountll(search->furthest))
        search->furthest = moment.done & search->answered;
    const uint64_t kinds[] = {search->answered, search->open};
    for (size_t kind = 0; kind < CAKE_COUNT_OF(kinds); kind++) {
        for (uint64_t left = kinds[kind] & ~moment.done; left != 0; left &= left - 1) {
            const cake__wish_t *wish = &search->history->wishes[__builtin_ctzll(left)];
            moment_t next = {moment.done | (left & -left), moment.value, moment.version, moment.ends_ns,
                             moment.began_ns};
            if (wish->began_ns > urgent->ended_ns || !happen(wish, &next))
                continue;
            if (has_order(search, next))
                return true;
            if (kind == 0 && (cake__is_reading(wish) || wish->err != 0) && next.version == moment.version)
                return false; /* what changes nothing is no better later */
        }
    }
    return moment.ends_ns != 0 && moment.ends_ns <= urgent->ended_ns &&
           has_order(search, (moment_t){.done = moment.done, .began_ns = moment.began_ns});
}

static void check_order(const cake__history_t *history)
{
    search_t search = {.history = history};
    for (unsigned i = 0; i < history->count; i++) {
        const cake__wish_t *wish = &history->wishes[i];
        if (wish->ended_ns != 0)
            search.answered |= UINT64_C(1) << i;
        else if (!cake__is_reading(wish) && (wish->may_happen || wish->under_way > 0))
            search.open |= UINT64_C(1) << i;
    }
    cake__map_init(&search.been, &cake__libc_alloc);
    if (!has_order(&search, (moment_t){0}))
        cake__violation(history->trial, "registers",
                        "the history of register %u is not linearizable: no order of the calls explains call %u",
                        (unsigned)history->key, (unsigned)most_urgent(&search, search.furthest)->number);
    cake__map_free(&search.been);
}

static const char *fault_of_versions(const cake__wish_t *a, const cake__wish_t *b)
{
    bool makes_one = b->err == 0 && !cake__is_reading(b) && b->request.verb != CAKE_REGISTER_EXPIRE;
    if (b->ended_ns == 0 || a->ended_ns == 0 || (b->shown.version == 0 && !makes_one))
        return NULL;
    if (a->ended_ns < b->began_ns && b->shown.version < a->shown.version + makes_one)
        return "a version that has not increased since";
    bool have_values = a->shown.value != 0 && b->shown.value != 0;
    bool is_same = a->shown.value == b->shown.value;
    if (have_values && is_same != (a->shown.version == b->shown.version) && !(is_same && a->history->has_touches))
        return "a version and value that are inconsistent with those of";
    return NULL;
}

void cake__check_history(const cake__history_t *history)
{
    if (history->is_lock)
        cake__check_lock(history);
    check_order(history);
    for (const cake__wish_t *a = history->wishes; a < history->wishes + history->count; a++) {
        for (const cake__wish_t *b = history->wishes; b < history->wishes + history->count; b++) {
            const char *fault = fault_of_versions(a, b);
            if (fault != NULL)
                cake__violation(history->trial, "registers", "call %u on register %u returned %s call %u",
                                (unsigned)b->number, (unsigned)history->key, fault, (unsigned)a->number);
        }
    }
}
