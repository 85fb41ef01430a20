/* Checker "kinds" (kinds.h): a node shows what the acts give that it has to know of, and so does a read at quorum. In
 * the end all nodes show what all acts give, and the order of a sorted set is that of its members. */
#include "crdt/extension.h"
#include "sim/workloads/kinds.h"
#include "sim/waivers.h"
#include "store/documents/keyspace.h"

static const cake__model_type_t model_types[CAKE__KIND_COUNT] = {CAKE__MODEL_STRING, CAKE__MODEL_HASH, CAKE__MODEL_SET,
                                                                 CAKE__MODEL_SORTED, CAKE__MODEL_COUNTER};

/* ---- looking ------------------------------------------------------------------------------------------------------*/

static void begin_ask(cake__ask_t *ask, cake__trial_node_t *node, uint32_t place)
{
    *ask = (cake__ask_t){.node = node, .place = place, .kind = CAKE__ACT_COUNT};
    ask->act = (cake__act_t){.span = &ask->span,
                             .verb = CAKE__VERB_LOOK,
                             .type = model_types[cake__kind_of(place)],
                             .name = cake__kind_name(place)};
    cake__span_begin(&ask->span, node, ++node->trial->kinds->events);
}

cake__ask_t *cake__kinds_ask(cake__trial_node_t *node, uint32_t place)
{
    cake__ask_t *ask = cake__sim_alloc(sizeof *ask);
    begin_ask(ask, node, place);
    cake__list_init(&ask->link);
    cake__list_push_back(&node->trial->kinds->running, &ask->link);
    return ask;
}

void cake__kinds_free_ask(cake__ask_t *ask)
{
    cake__list_remove(&ask->link);
    cake__free(&cake__libc_alloc, ask);
}

static void show(const cake_doc_t *doc, double score, cake__shown_t *out)
{
    const cake_slice_t value = cake_doc_value(doc);
    uint32_t number = (uint32_t)score;
    if (value.len == sizeof number)
        memcpy(&number, value.data, sizeof number);
    *out = (cake__shown_t){.exists = true,
                           .put = value.len > 0 ? (int64_t)number : CAKE__ANY_PUT,
                           .hlc = cake_doc_timestamp(doc),
                           .ends_ms = cake_doc_expires(doc) != 0 ? cake_doc_expires(doc) : CAKE__NEVER_MS};
}

static cake__shown_t show_counter(int64_t value)
{
    const int64_t setting = value & CAKE__SETTINGS_MAX;
    return (cake__shown_t){
        .exists = value != 0, .put = setting, .increments = value - setting, .ends_ms = CAKE__NEVER_MS};
}

static int read_place(const cake__trial_node_t *node, uint32_t place, cake__shown_t *out)
{
    cake_doc_t *doc = NULL;
    double score = 0;
    int err;
    *out = (cake__shown_t){0};
    switch (cake__kind_of(place)) {
    case CAKE__OF_DOCUMENTS:
        err = cake_store_get(node->store, cake__kind_keyspace(place), cake__kind_key(place), &doc);
        break;
    case CAKE__OF_FIELDS:
        err = cake_map_get(cake__kind_types(node, place), cake__kind_collection(), cake__kind_key(place), &doc);
        break;
    case CAKE__OF_MEMBERS:
        err = cake_set_get(cake__kind_types(node, place), cake__kind_collection(), cake__kind_key(place), &doc);
        break;
    default:
        err = cake_sorted_get_doc(cake__kind_types(node, place), cake__kind_collection(), cake__kind_key(place), &score,
                                  &doc);
    }
    if (err == 0)
        show(doc, score, out);
    cake_doc_free(doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static void check_sight(cake__ask_t *ask, cake__sight_t *sight)
{
    cake__trial_node_t *node = ask->node;
    char why[CAKE__WHY_BYTES];
    sight->type = ask->act.type;
    cake__span_end(&ask->span, node, ++node->trial->kinds->events);
    cake__model_check(cake__kind_history(node, ask->place), &ask->act, sight, why);
    if (why[0] != '\0')
        cake__violation(node->trial, "kinds", "node %u, reading %s %u%s, %s", node->id,
                        cake__kind_names[cake__kind_of(ask->place)], (unsigned)ask->place,
                        ask->span.reads_quorum ? " at quorum" : "", why);
}

void cake__kinds_check(cake__ask_t *ask, cake__shown_t shown)
{
    cake__sight_t sight = {.names = 1u << ask->act.name};
    sight.places[ask->act.name] = shown;
    check_sight(ask, &sight);
}

static void check_ttl(cake__ask_t *ask, uint64_t ends_ms)
{
    check_sight(ask, &(cake__sight_t){.ends_ms = ends_ms != 0 ? ends_ms : CAKE__NEVER_MS});
}

/* ---- reads --------------------------------------------------------------------------------------------------------*/

static void on_value(const cake_result_t *result, int64_t value, void *arg)
{
    cake__ask_t *ask = arg;
    cake__note_of(ask->node, CAKE__MARK_NONE, "counter %u is %llx", (unsigned)ask->place, (unsigned long long)value);
    if (result->err == 0 || result->err == CAKE_ENOTFOUND)
        cake__kinds_check(ask, show_counter(value));
    cake__kinds_free_ask(ask);
}

static void on_ttl(const cake_result_t *result, int64_t ends_ms, void *arg)
{
    cake__ask_t *ask = arg;
    if (result->err == 0) {
        cake__note_of(ask->node, CAKE__MARK_NONE, "the key of %s %u expires at %lld",
                      cake__kind_names[cake__kind_of(ask->place)], (unsigned)ask->place, (long long)ends_ms);
        check_ttl(ask, (uint64_t)ends_ms);
    }
    cake__kinds_free_ask(ask);
}

static void on_read(const cake_result_t *result, void *arg)
{
    cake__ask_t *ask = arg;
    cake_doc_t *doc = result->doc_count > 0 ? result->docs[0] : NULL;
    cake__shown_t shown = {0};
    if (doc != NULL)
        show(doc, 0, &shown);
    if (result->err == 0 || result->err == CAKE_ENOTFOUND)
        cake__kinds_check(ask, shown);
    cake_doc_free(doc);
    cake__kinds_free_ask(ask);
}

static void read_at_quorum(cake__trial_node_t *node, uint32_t place)
{
    cake__ask_t *ask = cake__kinds_ask(node, place);
    ask->span.reads_quorum = true;
    if (cake_store_get_at_async(node->store, cake__kind_keyspace(place), cake__kind_key(place), CAKE_QUORUM, on_read,
                                ask) != 0)
        cake__kinds_free_ask(ask);
}

static void read_value(cake__trial_node_t *node, uint32_t place)
{
    cake__ask_t *ask = cake__kinds_ask(node, place);
    if (cake_counter_get_async(cake__kind_types(node, place), cake__kind_key(place), on_value, ask) != 0)
        cake__kinds_free_ask(ask);
}

static void read_ttl(cake__trial_node_t *node, uint32_t place)
{
    cake__ask_t *ask = cake__kinds_ask(node, place);
    if (cake_types_ends_async(cake__kind_types(node, place), cake__kind_public(place), cake__kind_whole_key(place),
                              on_ttl, ask) != 0)
        cake__kinds_free_ask(ask);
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
    (void)cake_sorted_size(cake__kind_types(node, place), cake__kind_collection(), &size);
    node->waiting--;
    kinds->is_waiting = false;
}

static void read_here(cake__trial_node_t *node, uint32_t place)
{
    cake__shown_t shown;
    cake__ask_t ask;
    begin_ask(&ask, node, place);
    node->waiting++;
    int err = read_place(node, place, &shown);
    node->waiting--;
    if (err == 0)
        cake__kinds_check(&ask, shown);
}

typedef struct {
    cake__sight_t sight;
    bool has_others;
} scanned_t;

static int on_scanned(void *arg, const cake_doc_t *doc)
{
    scanned_t *scanned = arg;
    uint32_t at = cake__kind_find_key(cake_doc_key(doc));
    scanned->has_others |= at == CAKE__KIND_NAMES || scanned->sight.places[at % CAKE__KIND_NAMES].hlc != 0;
    show(doc, 0, &scanned->sight.places[at % CAKE__KIND_NAMES]);
    return 0;
}

static void scan(cake__trial_node_t *node, uint32_t place)
{
    bool is_map = cake__kind_of(place) == CAKE__OF_FIELDS;
    uint32_t first = place / CAKE__KIND_NAMES * CAKE__KIND_NAMES;
    scanned_t scanned = {.sight.names = (1u << CAKE__KIND_NAMES) - 1};
    cake__ask_t ask;
    begin_ask(&ask, node, first);
    node->waiting++;
    int err = (is_map ? cake_map_scan : cake_set_scan)(cake__kind_types(node, place), cake__kind_collection(), NULL,
                                                       on_scanned, &scanned);
    node->waiting--;
    if (scanned.has_others)
        cake__violation(node->trial, "kinds", "node %u listed %s %u twice, or listed unknown entries", node->id,
                        cake__kind_names[cake__kind_of(place)], (unsigned)first);
    if (err == 0)
        check_sight(&ask, &scanned.sight);
}

void cake__kinds_read(cake__trial_node_t *node, uint32_t place)
{
    const cake__kind_t kind = cake__kind_of(place);
    bool is_other = cake__below(node->trial, CAKE__TRIAL_DRAW_KINDS, 4) == 0;
    if (kind != CAKE__OF_DOCUMENTS && cake__below(node->trial, CAKE__TRIAL_DRAW_KINDS, 2) == 0)
        read_ttl(node, place);
    if (kind == CAKE__OF_COUNTERS)
        read_value(node, place);
    else if (kind == CAKE__OF_DOCUMENTS && is_other)
        read_at_quorum(node, place);
    else if (kind == CAKE__OF_SCORES && is_other)
        ask_for_order(node, place);
    else if ((kind == CAKE__OF_FIELDS || kind == CAKE__OF_MEMBERS) &&
             cake__below(node->trial, CAKE__TRIAL_DRAW_KINDS, 2) == 0)
        scan(node, place);
    else
        read_here(node, place);
}

/* ---- the end ------------------------------------------------------------------------------------------------------*/

typedef struct {
    const cake__trial_node_t *node;
    const cake__shown_t *shown; /* of the members */
    uint64_t count;
    double last;
} ordered_t;

static int on_scored(void *arg, const cake_scored_t *scored)
{
    ordered_t *ordered = arg;
    uint32_t at = cake__kind_find_key(scored->member);
    const cake__shown_t *member = &ordered->shown[at % CAKE__KIND_NAMES];
    if (at == CAKE__KIND_NAMES || member->hlc == 0 || member->put != (int64_t)scored->score ||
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
    int err = cake_sorted_range(cake__kind_types(node, place), cake__kind_collection(), NULL, on_scored, &ordered);
    if (err != 0 || ordered.count != count)
        cake__violation(node->trial, "kinds", "node %u returned %llu of %llu members of a sorted set: %s", node->id,
                        (unsigned long long)ordered.count, (unsigned long long)count, cake_err_name(err));
}

static int check_place(cake__trial_node_t *node, uint32_t place, cake__shown_t *shown)
{
    const cake__kind_t kind = cake__kind_of(place);
    uint64_t ends_ms = 0;
    int64_t value = 0;
    cake__ask_t ask;
    begin_ask(&ask, node, place);
    ask.span.is_final = true;
    int err = kind == CAKE__OF_COUNTERS ? cake_counter_get(cake__kind_types(node, place), cake__kind_key(place), &value)
                                        : read_place(node, place, shown);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    if (kind == CAKE__OF_COUNTERS)
        *shown = show_counter(value);
    cake__kinds_check(&ask, *shown);
    if (kind == CAKE__OF_DOCUMENTS || !shown->exists)
        return 0;
    err =
        cake_types_ends(cake__kind_types(node, place), cake__kind_public(place), cake__kind_whole_key(place), &ends_ms);
    if (err == 0)
        check_ttl(&ask, ends_ms);
    shown->key_ends_ms = ends_ms;
    return err;
}

static void check_node(cake__trial_node_t *node, cake__shown_t shown[CAKE__KIND_PLACES])
{
    for (uint32_t place = 0; place < CAKE__KIND_PLACES; place++) {
        const int err = check_place(node, place, &shown[place]);
        if (err != 0)
            cake__violation(node->trial, "kinds", "a read on node %u failed: %s", node->id, cake_err_name(err));
        if (cake__kind_of(place) == CAKE__OF_SCORES && place % CAKE__KIND_NAMES == CAKE__KIND_NAMES - 1)
            check_order(node, place, &shown[place + 1 - CAKE__KIND_NAMES]);
    }
}

/* Returns whether the node shows a value with a TTL that has already become a tombstone on this very node. The manual
 * allows that after the node's clock has been set back. The model has checked that the clock has not reached the expiry
 * time again. */
static bool shows_expired_value(const cake__trial_node_t *node, uint32_t place)
{
    cake__shown_t shown;
    cake__held_t *keyspace;
    cake_orswot_cursor_t cursor = {0};
    if (!cake__world_has_had_fault(node->trial->world, CAKE__FAULT_CLOCK, 0) ||
        cake__kind_of(place) == CAKE__OF_COUNTERS || read_place(node, place, &shown) != 0 || !shown.exists ||
        shown.ends_ms == CAKE__NEVER_MS)
        return false;
    if (node->trial->shards != NULL)
        return true; /* The tombstone is on an unknown voter. */
    if (cake__keyspace_find(node->store, cake__slice_str(cake__kind_keyspace(place)), false, &keyspace) != 0)
        return false;
    for (cake_record_t record; cake_orswot_next(keyspace->set, &cursor, &record, 1) == 1;)
        if (record.is_tombstone && cake__version_hlc(&record) == shown.hlc)
            return true;
    return false;
}

/* Forwarded reads need time, so a value can expire between the final reads of two nodes. The model has checked each of
 * these reads. */
static bool has_expired_since(const cake__trial_node_t *node, const cake__shown_t *earlier)
{
    const uint64_t now_ms = cake__wall_ms(node->store->env);
    return node->trial->shards != NULL && earlier->exists &&
           (earlier->ends_ms <= now_ms || (earlier->key_ends_ms != 0 && earlier->key_ends_ms <= now_ms));
}

static bool are_equal(const cake__shown_t *a, const cake__shown_t *b)
{
    return a->hlc == b->hlc && a->ends_ms == b->ends_ms && a->key_ends_ms == b->key_ends_ms && a->put == b->put &&
           a->increments == b->increments;
}

void cake__check_kinds(cake__trial_t *trial)
{
    cake__shown_t first[CAKE__KIND_PLACES] = {0}, shown[CAKE__KIND_PLACES] = {0};
    for (uint32_t i = 0; trial->kinds != NULL && i < trial->node_count; i++) {
        check_node(trial->nodes[i], i == 0 ? first : shown);
        for (uint32_t place = 0; i > 0 && place < CAKE__KIND_PLACES; place++) {
            if (shown[place].exists != first[place].exists &&
                cake__waive(trial, "unchecked-expired-value",
                            shows_expired_value(trial->nodes[shown[place].exists ? i : 0], place)))
                continue;
            if (!are_equal(&shown[place], &first[place]) &&
                !cake__waive(trial, "unchecked-expired-value", has_expired_since(trial->nodes[i], &first[place])))
                cake__violation(trial, "kinds", "nodes 1 and %u disagree about %s %u", trial->nodes[i]->id,
                                cake__kind_names[cake__kind_of(place)], (unsigned)place);
        }
    }
}
