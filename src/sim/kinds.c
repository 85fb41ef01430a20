/* Checker "kinds" (kinds.h): a node shows what the acts give that it has to know of, and so does a read at quorum. In
 * the end all nodes show what all acts give, and the order of a sorted set is that of its members. */
#include "sim/kinds.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"

#include <stdio.h>

#define MEAN_MS    100u
#define ACTS_MAX   4096u
#define SHORT_MS   500u
#define TTL_MS     20000u
#define LONG_MS    7200000u /* longer than any run, unless a day passes at once */
#define HORIZON_MS 1800000u /* what ends later is not waited for */
#define NO_ACT     UINT32_MAX
#define BUSY_FOR   24u /* calls */

static const char *const spaces[CAKE__KIND_SPACES] = {"kinds-1", "kinds-2"};
static const char *const kind_names[CAKE__KIND_COUNT] = {"document", "field", "member", "score", "counter"};
static const char *const act_names[CAKE__ACT_COUNT] = {
    "puts", "deletes", "changes the TTL of", "clears", "drops", "expires", "adds to", "sets", "deletes"};

typedef struct ask {
    cake__list_t link;
    cake__trial_node_t *node;
    uint32_t act, place; /* act NO_ACT: it reads */
    cake__viewer_t viewer;
} ask_t;

struct cake__kinds {
    cake__list_t asks;
    cake__ledger_t ledger;
    cake__act_t acts[ACTS_MAX];
    uint32_t allowed; /* bits of acts; a run has not all of them */
    bool is_waiting;  /* a call on a thread of its own */
    uint32_t busy;    /* a place that many work on just now */
    uint32_t additions[CAKE__KIND_PLACES], settings[CAKE__KIND_PLACES];
    uint64_t known[CAKE__TRIAL_NODES_MAX][CAKE__KIND_PLACES]; /* additions that a node has shown, or made */
};

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_KINDS, bound);
}

bool cake__is_of_kinds(cake_slice_t keyspace)
{
    bool is_it = false;
    for (uint32_t i = 0; i < CAKE__KIND_SPACES; i++)
        is_it |= cake__slice_equal(keyspace, cake__slice_str(spaces[i]));
    return is_it;
}

/* ---- keys ---------------------------------------------------------------------------------------------------------*/

static const char *space_of(uint32_t place)
{
    return spaces[cake__kind_space(place)];
}

static cake_types_t *types_of(const cake__trial_node_t *node, uint32_t place)
{
    return node->types[cake__kind_space(place)];
}

static cake_key_t name_of(uint32_t place)
{
    static const char *const names[CAKE__KIND_NAMES] = {"a", "b", "ab"};
    return cake_key_str(names[place % CAKE__KIND_NAMES]);
}

/* CAKE__KIND_NAMES: it is no name of ours. */
static uint32_t place_of(cake_slice_t name)
{
    for (uint32_t i = 0; i < CAKE__KIND_NAMES; i++) {
        const cake_key_t known = name_of(i);
        if (cake__slice_equal(name, cake_key_slice(&known)))
            return i;
    }
    return CAKE__KIND_NAMES;
}

/* Of all maps, sets and sorted sets; its zero byte is escaped in records. */
static cake_key_t collection(void)
{
    return cake_key_bytes("c\0d", 3);
}

/* ---- looking ------------------------------------------------------------------------------------------------------*/

static void look_now(const cake__trial_node_t *node, cake__viewer_t *viewer)
{
    cake__trial_t *trial = node->trial;
    bool is_right = (trial->plan.kinds & CAKE_SIM_CLOCK) == 0;
    uint64_t now_ms = cake__wall_ms(cake__host_env(node->host));
    uint64_t off_ms = is_right ? 0 : 2 * trial->plan.clock_offset_ms + 1000; /* some clock may have ended it before */
    viewer->from_ms = viewer->from_ms == 0 ? now_ms : cake__min_u64(viewer->from_ms, now_ms);
    now_ms = cake__max_u64(now_ms, cake__world_wall_ms(trial->world)) + off_ms;
    viewer->now_ms = cake__max_u64(viewer->now_ms, now_ms);
    viewer->is_lenient = cake__may_lose_writes(trial);
    viewer->has_format_2 = !trial->plan.has_versions && trial->result->joins + trial->result->disk_losses == 0;
}

static cake__viewer_t view_of(const cake__trial_node_t *node)
{
    cake__viewer_t viewer = {.node_id = node->id, .asked = ++node->trial->kinds->ledger.events};
    look_now(node, &viewer);
    return viewer;
}

static void show(const cake_doc_t *doc, double score, cake__shown_t *out)
{
    cake_slice_t value = cake_doc_value(doc);
    *out = (cake__shown_t){.hlc = cake_doc_timestamp(doc), .ends_ms = cake_doc_expires(doc), .number = UINT32_MAX};
    if (out->ends_ms == 0)
        out->ends_ms = CAKE__NEVER_MS;
    if (value.len == sizeof out->number)
        memcpy(&out->number, value.data, sizeof out->number);
    else if (value.len > 0)
        out->number = (uint32_t)score;
}

static int read_place(const cake__trial_node_t *node, uint32_t place, cake__shown_t *out)
{
    cake_doc_t *doc = NULL;
    double score = 0;
    int err;
    *out = (cake__shown_t){0};
    switch (cake__kind_of(place)) {
    case CAKE__OF_DOCUMENTS:
        err = cake_store_get(node->store, space_of(place), name_of(place), &doc);
        break;
    case CAKE__OF_FIELDS:
        err = cake_map_get(types_of(node, place), collection(), name_of(place), &doc);
        break;
    case CAKE__OF_MEMBERS:
        err = cake_set_get(types_of(node, place), collection(), name_of(place), &doc);
        break;
    default:
        err = cake_sorted_get_doc(types_of(node, place), collection(), name_of(place), &score, &doc);
    }
    if (err == 0)
        show(doc, score, out);
    cake_doc_free(doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static void check(const cake__trial_node_t *node, uint32_t place, const cake__shown_t *shown,
                  const cake__viewer_t *viewer)
{
    char why[160];
    cake__ledger_check(&node->trial->kinds->ledger, place, shown, viewer, why);
    if (why[0] != '\0')
        cake__violation(node->trial, "kinds", "node %u, reading %s %u%s, returned %s", node->id,
                        kind_names[cake__kind_of(place)], (unsigned)place, viewer->is_at_quorum ? " at quorum" : "",
                        why);
}

static void check_value(const cake__trial_node_t *node, uint32_t place, int64_t value, const cake__viewer_t *viewer)
{
    char why[160];
    cake__counts_check(&node->trial->kinds->ledger, place, value, viewer, why);
    if (why[0] != '\0')
        cake__violation(node->trial, "kinds", "counter %u on node %u %s", (unsigned)place, node->id, why);
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

static ask_t *new_ask(cake__trial_node_t *node, uint32_t place, uint32_t act)
{
    ask_t *ask = cake__sim_alloc(sizeof *ask);
    *ask = (ask_t){.node = node, .place = place, .act = act, .viewer = view_of(node)};
    cake__list_init(&ask->link);
    cake__list_push_back(&node->trial->kinds->asks, &ask->link);
    return ask;
}

static void end(ask_t *ask)
{
    cake__list_remove(&ask->link);
    cake__free(&cake__libc_alloc, ask);
}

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

/* The process has not given later timestamps, so the act has none. */
static void end_act(ask_t *ask, int err, cake_hlc_t timestamp)
{
    struct cake__kinds *kinds = ask->node->trial->kinds;
    cake__act_t *act = &kinds->acts[ask->act];
    act->ended = ++kinds->ledger.events;
    act->fate = fate_after(err);
    act->is_at_quorum = act->is_at_quorum && err == 0;
    if (ask->node->node != NULL)
        act->most = cake_clock_last(cake_node_clock(ask->node->node));
    if (act->kind == CAKE__ACT_EXTEND)
        act->version = timestamp;
    else if (act->fate == CAKE__IS_DONE && act->kind <= CAKE__ACT_DROP)
        act->least = act->most = timestamp;
    if (act->kind == CAKE__ACT_ADD && act->fate == CAKE__IS_DONE)
        kinds->known[act->node_id - 1][act->place] |= UINT64_C(1) << act->number;
    cake__note_of(ask->node, CAKE__MARK_NONE, "operation %u completes: %s %llx", (unsigned)ask->act,
                  err == 0 ? "ok" : cake_err_name(err), (unsigned long long)timestamp);
    end(ask);
}

static void on_written(const cake_result_t *result, void *arg)
{
    ask_t *ask = arg;
    const cake__act_t *act = &ask->node->trial->kinds->acts[ask->act];
    look_now(ask->node, &ask->viewer);
    if (act->kind == CAKE__ACT_EXTEND && result->err == CAKE_ENOTFOUND)
        check(ask->node, ask->place, &(cake__shown_t){0}, &ask->viewer);
    end_act(ask, result->err, result->timestamp);
}

/* Nothing is written if there is no counter to delete here. */
static void on_counted(const cake_result_t *result, int64_t value, void *arg)
{
    const ask_t *ask = arg;
    bool was_there = result->err != 0 || result->timestamp != 0;
    cake__act_t *act = &ask->node->trial->kinds->acts[ask->act];
    if (act->kind == CAKE__ACT_ADD && result->err == 0)
        act->since = cake__counts_since(&ask->node->trial->kinds->ledger, act, value);
    if (act->kind == CAKE__ACT_UNSET && !was_there)
        end_act(arg, CAKE_ENOTFOUND, 0);
    else
        end_act(arg, result->err, result->timestamp);
}

static int write_one(const ask_t *ask, const cake_edit_t *edit, const cake_write_options_t *options)
{
    cake_types_t *types = types_of(ask->node, ask->place);
    void *arg = (void *)(uintptr_t)ask;
    switch (cake__kind_of(ask->place)) {
    case CAKE__OF_DOCUMENTS:
        return cake_store_write_async(ask->node->store, space_of(ask->place), edit, 1, options, on_written, arg);
    case CAKE__OF_FIELDS:
        return cake_map_write_async(types, collection(), edit, 1, options, on_written, arg);
    case CAKE__OF_MEMBERS:
        return cake_set_write_async(types, collection(), edit, 1, options, on_written, arg);
    default:
        return cake_sorted_write_async(types, collection(), edit, 1, options, on_written, arg);
    }
}

/* The value is the number of the act; members of a set have none. */
static int write(const ask_t *ask, const cake__act_t *act, const cake_write_options_t *options)
{
    const cake__kind_t kind = cake__kind_of(ask->place);
    const double score = ask->act;
    cake_edit_t edit = {
        .key = name_of(ask->place), .is_delete = act->kind == CAKE__ACT_DEL, .ttl_ms = act->ttl_ms, .value = &ask->act};
    if (kind == CAKE__OF_SCORES)
        edit.value = &score;
    if (!edit.is_delete && kind != CAKE__OF_MEMBERS)
        edit.len = kind == CAKE__OF_SCORES ? sizeof score : sizeof ask->act;
    return write_one(ask, &edit, options);
}

static int extend(ask_t *ask, uint64_t ttl_ms, const cake_write_options_t *options)
{
    cake_types_t *types = types_of(ask->node, ask->place);
    const cake_key_t name = name_of(ask->place);
    switch (cake__kind_of(ask->place)) {
    case CAKE__OF_DOCUMENTS:
        return cake_store_expire_async(ask->node->store, space_of(ask->place), name, ttl_ms, options, on_written, ask);
    case CAKE__OF_FIELDS:
        return cake_map_expire_async(types, collection(), name, ttl_ms, options, on_written, ask);
    case CAKE__OF_MEMBERS:
        return cake_set_expire_async(types, collection(), name, ttl_ms, options, on_written, ask);
    default:
        return cake_sorted_expire_async(types, collection(), name, ttl_ms, options, on_written, ask);
    }
}

static int clear(ask_t *ask, cake_consistency_t level)
{
    cake_types_t *types = types_of(ask->node, ask->place);
    const cake__kind_t kind = cake__kind_of(ask->place);
    return kind == CAKE__OF_FIELDS    ? cake_map_clear_async(types, collection(), level, on_written, ask)
           : kind == CAKE__OF_MEMBERS ? cake_set_clear_async(types, collection(), level, on_written, ask)
                                      : cake_sorted_clear_async(types, collection(), level, on_written, ask);
}

static cake_kind_t public_kind(uint32_t place)
{
    static const cake_kind_t kinds[] = {[CAKE__OF_FIELDS] = CAKE_MAP,
                                        [CAKE__OF_MEMBERS] = CAKE_SET,
                                        [CAKE__OF_SCORES] = CAKE_SORTED,
                                        [CAKE__OF_COUNTERS] = CAKE_COUNTER};
    return kinds[cake__kind_of(place)];
}

static cake_key_t whole_of(uint32_t place)
{
    return cake__kind_of(place) == CAKE__OF_COUNTERS ? name_of(place) : collection();
}

static int call(ask_t *ask, const cake__act_t *act, cake_consistency_t level)
{
    cake_types_t *types = types_of(ask->node, ask->place);
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    switch (act->kind) {
    case CAKE__ACT_PUT:
    case CAKE__ACT_DEL:
        return write(ask, act, &options);
    case CAKE__ACT_EXTEND:
        return extend(ask, act->ttl_ms, &options);
    case CAKE__ACT_CLEAR:
        return clear(ask, level);
    case CAKE__ACT_DROP:
        return cake_store_drop_async(ask->node->store, space_of(ask->place), &options, on_written, ask);
    case CAKE__ACT_END:
        return cake_types_expire_async(types, public_kind(ask->place), whole_of(ask->place), act->ttl_ms, level,
                                       on_written, ask);
    case CAKE__ACT_ADD:
        return cake_counter_add_async(types, name_of(ask->place), cake__addition(act->number), level, on_counted, ask);
    case CAKE__ACT_SET:
        return cake_counter_set_async(types, name_of(ask->place), act->number, level, on_counted, ask);
    default:
        return cake_counter_del_async(types, name_of(ask->place), level, on_counted, ask);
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

/* CAKE__ACT_COUNT: none, as this kind is not allowed in this run, or the counter has had all that it can tell apart. */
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
    bool is_full = (kind == CAKE__ACT_ADD && kinds->additions[place] == CAKE__ADDITIONS_MAX) ||
                   (kind == CAKE__ACT_SET && kinds->settings[place] == CAKE__SETTINGS_MAX);
    bool is_possible = (kind != CAKE__ACT_CLEAR && kind != CAKE__ACT_END) || of != CAKE__OF_DOCUMENTS;
    return is_possible && !is_full && (kinds->allowed >> kind & 1) != 0 ? kind : CAKE__ACT_COUNT;
}

static void act_on(cake__trial_node_t *node, uint32_t place)
{
    cake__trial_t *trial = node->trial;
    struct cake__kinds *kinds = trial->kinds;
    cake__act_kind_t kind = draw_act(trial, place);
    if (is_about_ends(kinds) && (kind == CAKE__ACT_SET || kind == CAKE__ACT_UNSET))
        kind = node->id == 1 ? CAKE__ACT_END : CAKE__ACT_COUNT;
    if (is_about_ends(kinds) && kind == CAKE__ACT_END && node->id != 1 && below(trial, 3) != 0)
        kind = CAKE__ACT_COUNT; /* to end what is over makes that final */
    const cake_consistency_t level = below(trial, 2) == 0 ? CAKE_NONE : CAKE_QUORUM;
    if (kind == CAKE__ACT_COUNT || kinds->ledger.count == ACTS_MAX)
        return;
    uint32_t number = kinds->ledger.count++;
    ask_t *ask = new_ask(node, place, number);
    cake__act_t *act = &kinds->acts[number];
    *act = (cake__act_t){.kind = kind,
                         .place = place,
                         .node_id = node->id,
                         .is_at_quorum = level == CAKE_QUORUM,
                         .asked = ask->viewer.asked,
                         .least = cake_clock_last(cake_node_clock(node->node)) + 1,
                         .most = UINT64_MAX,
                         .wall_ms = ask->viewer.from_ms,
                         .saw = kinds->known[node->id - 1][place],
                         .knew = cake__cleared_below(node->store, cake__slice_str(space_of(place)))};
    if (kind == CAKE__ACT_PUT || kind == CAKE__ACT_EXTEND || kind == CAKE__ACT_END)
        act->ttl_ms = draw_ttl(trial);
    if (kind == CAKE__ACT_END && is_about_ends(kinds))
        act->ttl_ms = node->id == 1 ? LONG_MS : 1 + below(trial, SHORT_MS);
    if (kind == CAKE__ACT_ADD)
        act->number = kinds->additions[place]++;
    if (kind == CAKE__ACT_SET)
        act->number = ++kinds->settings[place];
    cake__note_of(node, CAKE__MARK_NONE, "operation %u %s %s %u, for %llu ms, at %s", (unsigned)number, act_names[kind],
                  kind_names[cake__kind_of(place)], (unsigned)place, (unsigned long long)act->ttl_ms,
                  cake_consistency_name(level));
    int err = call(ask, act, level);
    if (err != 0)
        end_act(ask, err, 0);
}

/* ---- reads --------------------------------------------------------------------------------------------------------*/

static void on_value(const cake_result_t *result, int64_t value, void *arg)
{
    ask_t *ask = arg;
    struct cake__kinds *kinds = ask->node->trial->kinds;
    look_now(ask->node, &ask->viewer);
    uint64_t *known = &kinds->known[ask->node->id - 1][ask->place];
    if (result->err == 0 || result->err == CAKE_ENOTFOUND)
        check_value(ask->node, ask->place, value, &ask->viewer);
    for (uint32_t i = 0; i < kinds->ledger.count; i++) {
        const cake__act_t *act = &kinds->acts[i];
        if (act->kind == CAKE__ACT_ADD && act->place == ask->place && (value & cake__addition(act->number)) != 0 &&
            act->node_id != ask->node->id) /* what it adds itself may still fail */
            *known |= UINT64_C(1) << act->number;
    }
    end(ask);
}

static void on_read(const cake_result_t *result, void *arg)
{
    ask_t *ask = arg;
    cake_doc_t *doc = result->doc_count > 0 ? result->docs[0] : NULL;
    cake__shown_t shown = {0};
    look_now(ask->node, &ask->viewer);
    if (doc != NULL)
        show(doc, 0, &shown);
    if (result->err == 0 || result->err == CAKE_ENOTFOUND)
        check(ask->node, ask->place, &shown, &ask->viewer);
    cake_doc_free(doc);
    end(ask);
}

static void read_at_quorum(cake__trial_node_t *node, uint32_t place)
{
    ask_t *ask = new_ask(node, place, NO_ACT);
    ask->viewer.is_at_quorum = true;
    if (cake_store_get_at_async(node->store, space_of(place), name_of(place), CAKE_QUORUM, on_read, ask) != 0)
        end(ask);
}

static void read_value(cake__trial_node_t *node, uint32_t place)
{
    ask_t *ask = new_ask(node, place, NO_ACT);
    if (cake_counter_get_async(types_of(node, place), name_of(place), on_value, ask) != 0)
        end(ask);
}

/* Has the node keep the set in memory from now on. */
static void ask_for_order(cake__trial_node_t *node, uint32_t place)
{
    struct cake__kinds *kinds = node->trial->kinds;
    uint64_t size;
    if (kinds->is_waiting)
        return;
    kinds->is_waiting = true;
    node->waiting++;
    (void)cake_sorted_size(types_of(node, place), collection(), &size);
    node->waiting--;
    kinds->is_waiting = false;
}

static void read_here(cake__trial_node_t *node, uint32_t place)
{
    cake__shown_t shown;
    cake__viewer_t viewer = view_of(node);
    node->waiting++;
    int err = read_place(node, place, &shown);
    node->waiting--;
    look_now(node, &viewer);
    if (err == 0)
        check(node, place, &shown, &viewer);
}

typedef struct {
    cake__shown_t shown[CAKE__KIND_NAMES];
    bool has_others;
} scanned_t;

static int on_scanned(void *arg, const cake_doc_t *doc)
{
    scanned_t *scanned = arg;
    uint32_t at = place_of(cake_doc_key(doc));
    scanned->has_others |= at == CAKE__KIND_NAMES || scanned->shown[at % CAKE__KIND_NAMES].hlc != 0;
    show(doc, 0, &scanned->shown[at % CAKE__KIND_NAMES]);
    return 0;
}

static void scan(cake__trial_node_t *node, uint32_t place)
{
    bool is_map = cake__kind_of(place) == CAKE__OF_FIELDS;
    uint32_t first = place / CAKE__KIND_NAMES * CAKE__KIND_NAMES;
    scanned_t scanned = {0};
    cake__viewer_t viewer = view_of(node);
    node->waiting++;
    int err = (is_map ? cake_map_scan : cake_set_scan)(types_of(node, place), collection(), NULL, on_scanned, &scanned);
    node->waiting--;
    look_now(node, &viewer);
    if (scanned.has_others)
        cake__violation(node->trial, "kinds", "node %u listed %s %u twice, or listed unknown entries", node->id,
                        kind_names[cake__kind_of(place)], (unsigned)first);
    for (uint32_t i = 0; i < CAKE__KIND_NAMES && err == 0; i++)
        check(node, first + i, &scanned.shown[i], &viewer);
}

static void read(cake__trial_node_t *node, uint32_t place)
{
    const cake__kind_t kind = cake__kind_of(place);
    bool is_other = below(node->trial, 4) == 0;
    if (kind == CAKE__OF_COUNTERS)
        read_value(node, place);
    else if (kind == CAKE__OF_DOCUMENTS && is_other)
        read_at_quorum(node, place);
    else if (kind == CAKE__OF_SCORES && is_other)
        ask_for_order(node, place);
    else if ((kind == CAKE__OF_FIELDS || kind == CAKE__OF_MEMBERS) && below(node->trial, 2) == 0)
        scan(node, place);
    else
        read_here(node, place);
}

/* ---- clients ------------------------------------------------------------------------------------------------------*/

static void choose_busy(cake__trial_t *trial)
{
    struct cake__kinds *kinds = trial->kinds;
    if (!is_about_ends(kinds) && below(trial, BUSY_FOR) == 0)
        kinds->busy = (uint32_t)below(trial, CAKE__KIND_PLACES);
    while (is_about_ends(kinds) && kinds->busy + 1 < CAKE__KIND_PLACES &&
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
    uint32_t place = below(trial, is_about_ends(trial->kinds) ? 8 : 2) != 1 ? trial->kinds->busy
                                                                            : (uint32_t)below(trial, CAKE__KIND_PLACES);
    if (below(trial, 2) == 0)
        read(node, place);
    else
        act_on(node, place);
}

void cake__kinds_start(cake__trial_t *trial)
{
    if (trial->kinds == NULL)
        return;
    trial->kinds->allowed = (1u << CAKE__ACT_PUT | 1u << CAKE__ACT_ADD) |
                            (uint32_t)below(trial, 1u << CAKE__ACT_COUNT) |
                            (uint32_t)below(trial, 1u << CAKE__ACT_COUNT);
    on_client(trial);
}

void cake__kinds_new(cake__trial_t *trial)
{
    if (!trial->plan.has_kinds)
        return;
    trial->kinds = cake__sim_alloc(sizeof *trial->kinds);
    trial->kinds->ledger.acts = trial->kinds->acts;
    cake__list_init(&trial->kinds->asks);
}

int cake__kinds_open(cake__trial_node_t *node)
{
    int err = 0;
    for (uint32_t i = 0; node->trial->kinds != NULL && i < CAKE__KIND_SPACES && err == 0; i++)
        err = cake_types_open(node->store, spaces[i], NULL, &node->types[i]);
    return err;
}

void cake__kinds_gone(const cake__trial_node_t *node)
{
    if (node->trial->kinds == NULL)
        return;
    CAKE_LIST_FOR_EACH_SAFE(link, &node->trial->kinds->asks)
    {
        ask_t *ask = CAKE_CONTAINER_OF(link, ask_t, link);
        if (ask->node == node && ask->act != NO_ACT)
            end_act(ask, CAKE_ECLOSED, 0);
        else if (ask->node == node)
            end(ask);
    }
}

void cake__kinds_free(cake__trial_t *trial)
{
    while (trial->kinds != NULL && !cake__list_is_empty(&trial->kinds->asks))
        cake__free(&cake__libc_alloc, CAKE_CONTAINER_OF(cake__list_pop_front(&trial->kinds->asks), ask_t, link));
    cake__free(&cake__libc_alloc, trial->kinds);
}

/* ---- the end ------------------------------------------------------------------------------------------------------*/

uint64_t cake__kinds_live(const cake__trial_node_t *node)
{
    cake__held_t *keyspace;
    uint64_t live = 0;
    for (uint32_t i = 0; i < CAKE__KIND_SPACES; i++) {
        if (cake__keyspace_find(node->store, cake__slice_str(spaces[i]), false, &keyspace) == 0)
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
        if (is_over && cake__list_is_empty(&trial->kinds->asks))
            continue;
        snprintf(why, size,
                 is_over ? "calls on counters, collections or documents with a TTL never completed"
                         : "node %u still has expired documents",
                 (unsigned)node->id);
        return false;
    }
    return true;
}

typedef struct {
    const cake__trial_node_t *node;
    const cake__shown_t *shown; /* of the members */
    uint64_t count;
    double last;
} ordered_t;

static int on_scored(void *arg, const cake_scored_t *scored)
{
    ordered_t *ordered = arg;
    uint32_t at = place_of(scored->member);
    const cake__shown_t *member = &ordered->shown[at % CAKE__KIND_NAMES];
    if (at == CAKE__KIND_NAMES || member->hlc == 0 || member->number != (uint32_t)scored->score ||
        scored->place != ordered->count || scored->score < ordered->last)
        cake__violation(ordered->node->trial, "kinds",
                        "node %u returned score %g at rank %llu, which matches no member in that position",
                        ordered->node->id, scored->score, (unsigned long long)scored->place);
    ordered->last = scored->score;
    ordered->count++;
    return 0;
}

static void check_order(const cake__trial_node_t *node, uint32_t place, const cake__shown_t *shown)
{
    ordered_t ordered = {.node = node, .shown = shown};
    uint64_t count = 0;
    for (uint32_t i = 0; i < CAKE__KIND_NAMES; i++)
        count += shown[i].hlc != 0;
    int err = cake_sorted_range(types_of(node, place), collection(), NULL, on_scored, &ordered);
    if (err != 0 || ordered.count != count)
        cake__violation(node->trial, "kinds", "node %u returned %llu of %llu members of a sorted set: %s", node->id,
                        (unsigned long long)ordered.count, (unsigned long long)count, cake_err_name(err));
}

static void check_node(const cake__trial_node_t *node, cake__shown_t shown[CAKE__KIND_PLACES])
{
    cake__viewer_t viewer = view_of(node);
    uint64_t ends_ms;
    viewer.node_id = 0;
    for (uint32_t place = 0; place < CAKE__KIND_PLACES; place++) {
        int64_t value = 0;
        int err;
        if (cake__kind_of(place) != CAKE__OF_COUNTERS) {
            err = read_place(node, place, &shown[place]);
            if (err == 0)
                check(node, place, &shown[place], &viewer);
        } else {
            err = cake_counter_get(types_of(node, place), name_of(place), &value);
            shown[place] = (cake__shown_t){.hlc = (cake_hlc_t)value};
            err = err == CAKE_ENOTFOUND ? 0 : err;
            if (err == 0)
                check_value(node, place, value, &viewer);
        }
        if (cake__kind_of(place) != CAKE__OF_DOCUMENTS && shown[place].hlc != 0 && err == 0) {
            err = cake_types_ends(types_of(node, place), public_kind(place), whole_of(place), &ends_ms);
            shown[place].ends_ms ^= cake__mix64(ends_ms); /* to compare nodes by */
        }
        if (err != 0)
            cake__violation(node->trial, "kinds", "a read on node %u failed: %s", node->id, cake_err_name(err));
        if (cake__kind_of(place) == CAKE__OF_SCORES && place % CAKE__KIND_NAMES == CAKE__KIND_NAMES - 1)
            check_order(node, place, &shown[place + 1 - CAKE__KIND_NAMES]);
    }
}

void cake__check_kinds(cake__trial_t *trial)
{
    cake__shown_t first[CAKE__KIND_PLACES], shown[CAKE__KIND_PLACES];
    for (uint32_t i = 0; trial->kinds != NULL && i < trial->node_count; i++) {
        check_node(trial->nodes[i], i == 0 ? first : shown);
        for (uint32_t place = 0; i > 0 && place < CAKE__KIND_PLACES; place++) {
            if (shown[place].hlc != first[place].hlc || shown[place].ends_ms != first[place].ends_ms)
                cake__violation(trial, "kinds", "nodes 1 and %u disagree about %s %u", trial->nodes[i]->id,
                                kind_names[cake__kind_of(place)], (unsigned)place);
        }
    }
}
