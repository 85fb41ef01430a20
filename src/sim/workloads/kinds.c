/* The clients of the C API (kinds.h), and their writes. */
#include "sim/workloads/kinds.h"
#include "sim/waivers.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"

#include <stdio.h>

#define MEAN_MS      100u
#define SHORT_MS     500u
#define TTL_MS       20000u
#define LONG_MS      7200000u /* longer than any run, unless a day passes at once */
#define HORIZON_MS   1800000u /* what ends later is not waited for */
#define FOLDS_ONE_IN 3u       /* of the runs with partitions */
#define CUT_MS       4000u
#define BUSY_FOR     24u /* calls */

const char *const cake__kind_spaces[CAKE__KIND_SPACES] = {"kinds-1", "kinds-2"};
const char *const cake__kind_names[CAKE__KIND_COUNT] = {"document", "field", "member", "score", "counter"};
static const char *const act_names[CAKE__ACT_COUNT] = {
    "puts", "deletes", "changes the TTL of", "clears", "drops", "expires", "adds to", "sets", "deletes"};

static const cake__verb_t verbs[CAKE__ACT_COUNT] = {CAKE__VERB_PUT,   CAKE__VERB_REMOVE, CAKE__VERB_EXTEND,
                                                    CAKE__VERB_CLEAR, CAKE__VERB_FLUSH,  CAKE__VERB_EXPIRE,
                                                    CAKE__VERB_ADD,   CAKE__VERB_PUT,    CAKE__VERB_DEL};

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_KINDS, bound);
}

bool cake__is_of_kinds(cake_slice_t keyspace)
{
    bool is_it = false;
    for (uint32_t i = 0; i < CAKE__KIND_SPACES; i++)
        is_it |= cake__slice_equal(keyspace, cake__slice_str(cake__kind_spaces[i]));
    return is_it;
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

static cake__fate_t fate_after(int err)
{
    switch (err) {
    case 0:
    case CAKE_ECONSISTENCY:
        return CAKE__IS_DONE;
    case CAKE_ENOTFOUND:
    case CAKE_ENOTENOUGHNODES:
    case CAKE_EDRIFT:
    case CAKE_EBUSY:
    case CAKE_ECONFLICT:
    case CAKE_EVERSION:
    case CAKE_ENOTJOINED:
        return CAKE__IS_REFUSED;
    default:
        return CAKE__MAY_BE;
    }
}

static bool is_expected(const cake__ask_t *ask, int err)
{
    const cake__needs_t needs =
        cake__kind_needs(ask->node, ask->span.asked_ns, ask->place, ask->act.has_quorum ? CAKE_QUORUM : CAKE_NONE);
    switch (err) {
    case 0:
    case CAKE_ENOTFOUND:
    case CAKE_ECONFLICT:
        return true;
    case CAKE_EUNAVAILABLE: /* A voter that is starting has not opened its data types yet. */
        return ask->span.is_forwarded && cake__excuse_error(&needs, CAKE__BY_HOST | CAKE__BY_DUPLICATE);
    case CAKE_EBUSY: /* After a clock was set back, a node can show an expired collection, and rejects writes to it. */
        return cake__excuse_store_error(&needs, err) ||
               cake__waive(ask->node->trial, "error-on-expired-key", ask->node->trial->result->jumps > 0);
    case CAKE_EVERSION:
        return cake__waive(ask->node->trial, "error-of-old-version", cake__may_miss_features(ask->node->trial));
    default:
        return cake__excuse_store_error(&needs, err);
    }
}

/* The process has not given later timestamps, so the act has none. */
static void end_act(cake__ask_t *ask, int err, cake_hlc_t timestamp)
{
    struct cake__kinds *kinds = ask->node->trial->kinds;
    cake__act_t *act = &ask->act;
    cake__span_end(&ask->span, ask->node, ++kinds->events);
    if (!is_expected(ask, err))
        cake__violation(ask->node->trial, "answers", "operation %u on a data type failed unexpectedly with %s",
                        (unsigned)act->number, cake_err_name(err));
    act->fate = fate_after(err);
    cake__count_result(ask->node->trial, err);
    act->has_quorum = act->has_quorum && err == 0;
    const bool has_parts = ask->span.is_forwarded && ask->kind == CAKE__ACT_DROP; /* Each shard gives a timestamp. */
    if (has_parts && err != 0)
        act->fate = CAKE__MAY_BE;
    if (ask->node->node != NULL)
        ask->span.most = cake_clock_last(cake_node_clock(ask->node->node));
    if (ask->span.is_forwarded && act->fate == CAKE__MAY_BE) { /* A voter may still run the act. */
        ask->span.ended = 0;
        ask->span.most = UINT64_MAX;
    } else if (ask->kind == CAKE__ACT_EXTEND) {
        act->has_target = timestamp != 0;
        act->target = (cake__shown_t){.put = CAKE__ANY_PUT, .hlc = timestamp};
    } else if (act->fate == CAKE__IS_DONE && ask->kind <= CAKE__ACT_DROP && !has_parts) {
        /* A call reports the timestamp of its last record. A clear may write the TTL after its tombstone. */
        ask->span.least = timestamp - (ask->kind == CAKE__ACT_CLEAR ? CAKE__STAMP_CLASSES : 0);
        ask->span.most = timestamp;
    }
    cake__note_of(ask->node, CAKE__MARK_NONE, "operation %u completes: %s %llx", (unsigned)act->number,
                  err == 0 ? "ok" : cake_err_name(err), (unsigned long long)timestamp);
    cake__list_remove(&ask->link);
    cake__list_push_back(&kinds->completed, &ask->link);
}

static void on_written(const cake_result_t *result, void *arg)
{
    cake__ask_t *ask = arg;
    if (ask->kind == CAKE__ACT_EXTEND && result->err == CAKE_ENOTFOUND)
        cake__kinds_check(ask, (cake__shown_t){0});
    end_act(ask, result->err, result->timestamp);
}

/* The value shows all increments in the node's share, except for those that have failed or were overwritten. */
static cake_hlc_t share_began_after(const cake__ask_t *addition, int64_t value)
{
    const cake__history_t *history = cake__kind_history(addition->node, addition->place);
    cake_hlc_t since = addition->span.least;
    for (uint32_t i = 0; i < history->count; i++) {
        const cake__act_t *act = history->acts[i];
        if (act->verb == CAKE__VERB_PUT || act->verb == CAKE__VERB_DEL || act->span->is_forwarded)
            return 0;
        if (act->verb == CAKE__VERB_ADD && act->span->node_id == addition->span.node_id &&
            ((value & act->value) != 0 || act->fate != CAKE__IS_DONE))
            since = cake__min_u64(since, act->span->least);
    }
    return since - 1;
}

/* Nothing is written if there is no counter to delete here. */
static void on_counted(const cake_result_t *result, int64_t value, void *arg)
{
    cake__ask_t *ask = arg;
    bool was_there = result->err != 0 || result->timestamp != 0;
    if (ask->kind == CAKE__ACT_ADD && result->err == 0) {
        ask->act.since = share_began_after(ask, value);
        ask->act.has_kept_ttl = value != ask->act.value;
    }
    if (ask->kind == CAKE__ACT_UNSET && !was_there)
        end_act(ask, CAKE_ENOTFOUND, 0);
    else
        end_act(ask, result->err, result->timestamp);
}

static int write_one(const cake__ask_t *ask, const cake_edit_t *edit, const cake_write_options_t *options)
{
    cake_types_t *types = cake__kind_types(ask->node, ask->place);
    void *arg = (void *)(uintptr_t)ask;
    switch (cake__kind_of(ask->place)) {
    case CAKE__OF_DOCUMENTS:
        return cake_store_write_async(ask->node->store, cake__kind_keyspace(ask->place), edit, 1, options, on_written,
                                      arg);
    case CAKE__OF_FIELDS:
        return cake_map_write_async(types, cake__kind_collection(), edit, 1, options, on_written, arg);
    case CAKE__OF_MEMBERS:
        return cake_set_write_async(types, cake__kind_collection(), edit, 1, options, on_written, arg);
    default:
        return cake_sorted_write_async(types, cake__kind_collection(), edit, 1, options, on_written, arg);
    }
}

/* The value is the number of the act; members of a set have none. */
static int write(const cake__ask_t *ask, const cake__act_t *act, const cake_write_options_t *options)
{
    const cake__kind_t kind = cake__kind_of(ask->place);
    const double score = act->number;
    cake_edit_t edit = {.key = cake__kind_key(ask->place),
                        .is_delete = ask->kind == CAKE__ACT_DEL,
                        .ttl_ms = act->ttl_ms,
                        .value = &act->number};
    if (kind == CAKE__OF_SCORES)
        edit.value = &score;
    if (!edit.is_delete && kind != CAKE__OF_MEMBERS)
        edit.len = kind == CAKE__OF_SCORES ? sizeof score : sizeof act->number;
    return write_one(ask, &edit, options);
}

static int extend(cake__ask_t *ask, uint64_t ttl_ms, const cake_write_options_t *options)
{
    cake_types_t *types = cake__kind_types(ask->node, ask->place);
    const cake_key_t name = cake__kind_key(ask->place);
    switch (cake__kind_of(ask->place)) {
    case CAKE__OF_DOCUMENTS:
        return cake_store_expire_async(ask->node->store, cake__kind_keyspace(ask->place), name, ttl_ms, options,
                                       on_written, ask);
    case CAKE__OF_FIELDS:
        return cake_map_expire_async(types, cake__kind_collection(), name, ttl_ms, options, on_written, ask);
    case CAKE__OF_MEMBERS:
        return cake_set_expire_async(types, cake__kind_collection(), name, ttl_ms, options, on_written, ask);
    default:
        return cake_sorted_expire_async(types, cake__kind_collection(), name, ttl_ms, options, on_written, ask);
    }
}

static int clear(cake__ask_t *ask, cake_consistency_t level)
{
    cake_types_t *types = cake__kind_types(ask->node, ask->place);
    const cake__kind_t kind = cake__kind_of(ask->place);
    return kind == CAKE__OF_FIELDS    ? cake_map_clear_async(types, cake__kind_collection(), level, on_written, ask)
           : kind == CAKE__OF_MEMBERS ? cake_set_clear_async(types, cake__kind_collection(), level, on_written, ask)
                                      : cake_sorted_clear_async(types, cake__kind_collection(), level, on_written, ask);
}

static int call(cake__ask_t *ask, const cake__act_t *act, cake_consistency_t level)
{
    cake_types_t *types = cake__kind_types(ask->node, ask->place);
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    switch (ask->kind) {
    case CAKE__ACT_PUT:
    case CAKE__ACT_DEL:
        return write(ask, act, &options);
    case CAKE__ACT_EXTEND:
        return extend(ask, act->ttl_ms, &options);
    case CAKE__ACT_CLEAR:
        return clear(ask, level);
    case CAKE__ACT_DROP:
        return cake_store_drop_async(ask->node->store, cake__kind_keyspace(ask->place), &options, on_written, ask);
    case CAKE__ACT_END:
        return cake_types_expire_async(types, cake__kind_public(ask->place), cake__kind_whole_key(ask->place),
                                       act->ttl_ms, level, on_written, ask);
    case CAKE__ACT_ADD:
        return cake_counter_add_async(types, cake__kind_key(ask->place), act->value, level, on_counted, ask);
    case CAKE__ACT_SET:
        return cake_counter_set_async(types, cake__kind_key(ask->place), act->value, level, on_counted, ask);
    default:
        return cake_counter_del_async(types, cake__kind_key(ask->place), level, on_counted, ask);
    }
}

/* ---- acts ---------------------------------------------------------------------------------------------------------*/

/* It takes many acts on one counter until some node adds to it after an end that another one has put off. So some
 * runs have node 1 put off what the others end, without drops and settings, which would take what shows that. */
static bool is_about_ends(const struct cake__kinds *kinds)
{
    return (kinds->allowed >> CAKE__ACT_END & 1) != 0 && (kinds->allowed >> CAKE__ACT_DROP & 1) == 0;
}

static uint64_t draw_ttl(cake__trial_t *trial)
{
    switch (below(trial, 5)) {
    case 0:
        return 1 + below(trial, SHORT_MS);
    case 1:
        return 1 + below(trial, TTL_MS);
    case 2:
        return LONG_MS + below(trial, LONG_MS);
    default:
        return 0;
    }
}

/* CAKE__ACT_COUNT: none, as this kind is not allowed in this run. */
static cake__act_kind_t draw_act(cake__trial_t *trial, uint32_t place)
{
    static const uint8_t of_documents[] = {CAKE__ACT_PUT,   CAKE__ACT_PUT, CAKE__ACT_PUT,    CAKE__ACT_PUT,
                                           CAKE__ACT_PUT,   CAKE__ACT_DEL, CAKE__ACT_EXTEND, CAKE__ACT_EXTEND,
                                           CAKE__ACT_CLEAR, CAKE__ACT_END};
    static const uint8_t of_counters[] = {CAKE__ACT_ADD, CAKE__ACT_ADD, CAKE__ACT_ADD,   CAKE__ACT_ADD,
                                          CAKE__ACT_ADD, CAKE__ACT_SET, CAKE__ACT_UNSET, CAKE__ACT_END};
    const struct cake__kinds *kinds = trial->kinds;
    const cake__kind_t of = cake__kind_of(place);
    cake__act_kind_t kind = of == CAKE__OF_COUNTERS ? (cake__act_kind_t)of_counters[below(trial, sizeof of_counters)]
                                                    : (cake__act_kind_t)of_documents[below(trial, sizeof of_documents)];
    if (below(trial, 25) == 0)
        kind = CAKE__ACT_DROP;
    bool is_possible = (kind != CAKE__ACT_CLEAR && kind != CAKE__ACT_END) || of != CAKE__OF_DOCUMENTS;
    return is_possible && (kinds->allowed >> kind & 1) != 0 ? kind : CAKE__ACT_COUNT;
}

static cake__ask_t *new_act(cake__trial_node_t *node, uint32_t place, cake__act_kind_t kind)
{
    struct cake__kinds *kinds = node->trial->kinds;
    cake__ask_t *ask = cake__kinds_ask(node, place);
    ask->kind = kind;
    node->trial->requests++;
    ask->span.dropped_below = cake__cleared_below(node->store, cake__slice_str(cake__kind_keyspace(place)));
    ask->act.verb = verbs[kind];
    ask->act.value = ask->act.number = ++kinds->count;
    for (uint32_t other = 0; other < CAKE__KIND_PLACES; other++) {
        const bool is_dropped =
            kind == CAKE__ACT_DROP && cake__kind_space(other) == cake__kind_space(place) && cake__kind_name(other) == 0;
        cake__history_t *history = &kinds->keys[other];
        if (is_dropped || history == cake__kind_history(node, place))
            history->acts[history->count++] = &ask->act;
    }
    return ask;
}

static void act_on(cake__trial_node_t *node, uint32_t place, cake__act_kind_t kind)
{
    cake__trial_t *trial = node->trial;
    struct cake__kinds *kinds = trial->kinds;
    if (is_about_ends(kinds) && (kind == CAKE__ACT_SET || kind == CAKE__ACT_UNSET))
        kind = node->id == 1 ? CAKE__ACT_END : CAKE__ACT_COUNT;
    if (is_about_ends(kinds) && kind == CAKE__ACT_END && node->id != 1 && below(trial, 3) != 0)
        kind = CAKE__ACT_COUNT; /* to end what is over makes that final */
    const cake_consistency_t level = below(trial, 2) == 0 ? CAKE_NONE : CAKE_QUORUM;
    const bool is_full = (kind == CAKE__ACT_ADD && kinds->additions[place] == CAKE__ADDITIONS_MAX) ||
                         (kind == CAKE__ACT_SET && kinds->settings[place] == CAKE__SETTINGS_MAX);
    if (kind == CAKE__ACT_COUNT || is_full || kinds->count == CAKE__ACTS_MAX)
        return;
    cake__ask_t *ask = new_act(node, place, kind);
    cake__act_t *act = &ask->act;
    act->has_quorum = level == CAKE_QUORUM;
    if (kind == CAKE__ACT_PUT || kind == CAKE__ACT_EXTEND || kind == CAKE__ACT_END)
        act->ttl_ms = draw_ttl(trial);
    if (kind == CAKE__ACT_END && is_about_ends(kinds))
        act->ttl_ms = node->id == 1 ? LONG_MS : 1 + below(trial, SHORT_MS);
    if (kind == CAKE__ACT_ADD)
        act->value = cake__addition(kinds->additions[place]++);
    if (kind == CAKE__ACT_SET)
        act->value = ++kinds->settings[place];
    cake__note_of(node, CAKE__MARK_NONE, "operation %u %s %s %u, for %llu ms, at %s", (unsigned)act->number,
                  act_names[kind], cake__kind_names[cake__kind_of(place)], (unsigned)place,
                  (unsigned long long)act->ttl_ms, cake_consistency_name(level));
    int err = call(ask, act, level);
    if (err != 0)
        end_act(ask, err, 0);
}

/* ---- clients ------------------------------------------------------------------------------------------------------*/

/* Half of all deletes race with a write to the same key on another node. */
static void change(cake__trial_node_t *node, uint32_t place)
{
    cake__trial_t *trial = node->trial;
    const cake__act_kind_t kind = draw_act(trial, place);
    const bool deletes = kind == CAKE__ACT_DEL || kind == CAKE__ACT_CLEAR || kind == CAKE__ACT_UNSET;
    cake__trial_node_t *other = trial->nodes[below(trial, trial->node_count)];
    act_on(node, place, kind);
    if (!deletes || below(trial, 2) == 0 || other->state != CAKE__IS_UP || other->waiting != 0)
        return;
    if (kind == CAKE__ACT_UNSET)
        act_on(other, place, CAKE__ACT_ADD);
    else
        act_on(other, place - place % CAKE__KIND_NAMES + (place + 1) % CAKE__KIND_NAMES, CAKE__ACT_PUT);
}

static bool is_about_counters(const struct cake__kinds *kinds)
{
    return kinds->is_about_folds || is_about_ends(kinds);
}

bool cake__kinds_replace_handle(cake__trial_node_t *node, uint32_t place)
{
    cake_types_t *old = cake__kind_types(node, place), *next;
    if (cake_types_open(node->store, cake__kind_keyspace(place), NULL, &next) != 0)
        return false;
    node->types[cake__kind_space(place)] = next;
    (void)cake_types_close(old);
    return true;
}

/* A closed handle leaves its shares behind, as a restart does. All nodes then fold and delete the shares of one counter
 * concurrently, which restarts alone would rarely achieve. */
static void add_and_replace_handle(cake__trial_node_t *node, uint32_t place)
{
    struct cake__kinds *kinds = node->trial->kinds;
    act_on(node, place, CAKE__ACT_ADD);
    if (kinds->is_waiting)
        return;
    kinds->is_waiting = true;
    node->waiting++;
    (void)cake__kinds_replace_handle(node, place);
    node->waiting--;
    kinds->is_waiting = false;
}

static void mend_link(void *arg)
{
    cake__trial_t *trial = arg;
    struct cake__kinds *kinds = trial->kinds;
    if (trial->is_chaotic)
        cake__world_cut_both(trial->world, kinds->cut_from, kinds->cut_to, false);
    kinds->cut_from = kinds->cut_to = 0;
}

/* If a compaction deletes the share of another node, one link is cut. A third node then lacks the delete while the
 * share's writer acts on it. */
void cake__kinds_changed(const cake__trial_node_t *node, const cake_change_t *change)
{
    cake__trial_t *trial = node->trial;
    struct cake__kinds *kinds = trial->kinds;
    if (kinds == NULL || !kinds->is_about_folds || !trial->is_chaotic || kinds->cut_from != 0 || !change->is_local ||
        change->expires_ms != CAKE__GONE_MS || !cake__is_of_kinds(cake__slice_str(change->keyspace)))
        return;
    const cake__trial_node_t *other = trial->nodes[below(trial, trial->node_count)];
    const uint64_t writer = change->timestamp % CAKE__STAMP_CLASSES;
    if (other->id == node->id || writer == node->id || writer == other->id)
        return;
    kinds->cut_from = cake__host_number(node->host);
    kinds->cut_to = cake__host_number(other->host);
    trial->result->partitions++;
    cake__note(trial, "the link between nodes %u and %u is cut", node->id, other->id);
    cake__world_cut_both(trial->world, kinds->cut_from, kinds->cut_to, true);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + below(trial, CUT_MS) * CAKE_NS_PER_MS, mend_link,
                   trial);
}

static void choose_busy(cake__trial_t *trial)
{
    struct cake__kinds *kinds = trial->kinds;
    if (!is_about_counters(kinds) && below(trial, BUSY_FOR) == 0)
        kinds->busy = (uint32_t)below(trial, CAKE__KIND_PLACES);
    while (is_about_counters(kinds) && kinds->busy + 1 < CAKE__KIND_PLACES &&
           (cake__kind_of(kinds->busy) != CAKE__OF_COUNTERS || kinds->additions[kinds->busy] == CAKE__ADDITIONS_MAX))
        kinds->busy++;
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_KINDS, MEAN_MS, on_client);
    if (node == NULL || node->waiting != 0)
        return;
    choose_busy(trial);
    uint32_t place = below(trial, is_about_counters(trial->kinds) ? 8 : 2) != 1
                         ? trial->kinds->busy
                         : (uint32_t)below(trial, CAKE__KIND_PLACES);
    if (below(trial, 2) == 0)
        cake__kinds_read(node, place);
    else if (trial->kinds->is_about_folds && cake__kind_of(place) == CAKE__OF_COUNTERS)
        add_and_replace_handle(node, place);
    else
        change(node, place);
}

void cake__kinds_start(cake__trial_t *trial)
{
    if (trial->kinds == NULL)
        return;
    trial->kinds->allowed = (1u << CAKE__ACT_PUT | 1u << CAKE__ACT_ADD) |
                            (uint32_t)below(trial, 1u << CAKE__ACT_COUNT) |
                            (uint32_t)below(trial, 1u << CAKE__ACT_COUNT);
    trial->kinds->is_about_folds = below(trial, FOLDS_ONE_IN) == 0 && trial->plan.partition_ms != 0;
    if (trial->kinds->is_about_folds)
        trial->kinds->allowed = 1u << CAKE__ACT_ADD;
    on_client(trial);
}

void cake__kinds_new(cake__trial_t *trial)
{
    if (!trial->plan.has_kinds)
        return;
    trial->kinds = cake__sim_alloc(sizeof *trial->kinds);
    cake__list_init(&trial->kinds->running);
    cake__list_init(&trial->kinds->completed);
}

int cake__kinds_open(cake__trial_node_t *node)
{
    int err = 0;
    for (uint32_t i = 0; node->trial->kinds != NULL && i < CAKE__KIND_SPACES && err == 0; i++)
        err = cake_types_open(node->store, cake__kind_spaces[i], NULL, &node->types[i]);
    return err;
}

void cake__kinds_gone(const cake__trial_node_t *node)
{
    if (node->trial->kinds == NULL)
        return;
    CAKE_LIST_FOR_EACH_SAFE(link, &node->trial->kinds->running)
    {
        cake__ask_t *ask = CAKE_CONTAINER_OF(link, cake__ask_t, link);
        if (ask->node == node && ask->kind != CAKE__ACT_COUNT)
            end_act(ask, CAKE_ECLOSED, 0);
        else if (ask->node == node)
            cake__kinds_free_ask(ask);
    }
}

void cake__kinds_free(cake__trial_t *trial)
{
    if (trial->kinds != NULL)
        cake__list_splice(&trial->kinds->running, &trial->kinds->completed);
    while (trial->kinds != NULL && !cake__list_is_empty(&trial->kinds->running))
        cake__free(&cake__libc_alloc,
                   CAKE_CONTAINER_OF(cake__list_pop_front(&trial->kinds->running), cake__ask_t, link));
    cake__free(&cake__libc_alloc, trial->kinds);
}

/* ---- the end ------------------------------------------------------------------------------------------------------*/

uint64_t cake__kinds_live(const cake__trial_node_t *node)
{
    cake__held_t *keyspace;
    uint64_t live = 0;
    for (uint32_t i = 0; i < CAKE__KIND_SPACES; i++) {
        if (cake__keyspace_find(node->store, cake__slice_str(cake__kind_spaces[i]), false, &keyspace) == 0)
            live += cake_orswot_live(keyspace->set);
    }
    return live;
}

/* Nothing is left whose time has come. */
bool cake__are_kinds_over(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; trial->kinds != NULL && i < trial->node_count; i++) {
        const cake__trial_node_t *node = trial->nodes[i];
        const cake__expiry_t *expiry = node->store->expiry;
        bool is_over =
            expiry->count == 0 || expiry->deadlines[0].at / 2 > cake__world_wall_ms(trial->world) + HORIZON_MS;
        if (is_over && cake__list_is_empty(&trial->kinds->running))
            continue;
        snprintf(why, size,
                 is_over ? "calls on counters, collections or documents with a TTL never completed"
                         : "node %u still has expired documents",
                 (unsigned)node->id);
        return false;
    }
    return true;
}
