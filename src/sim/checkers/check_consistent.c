/* check_consistent.c implements the checker "consistent" for the workload of consistent.h.
 *
 * The history is strictly serializable if its dependency graph has no cycle. An append precedes the next append to its
 * log. A read follows the last append that it has seen, and precedes the first one that it has missed. The ticks are
 * vertices too: they form a chain, and each request lies between the tick of its call and the tick of its reply. That
 * chain represents the real-time order with a linear number of edges. */
#include "sim/workloads/sharded.h"
#include "sim/waivers.h"

#include "storage/storage.h"

#include <stdio.h>

bool cake__demand_require(cake__consistent_run_t *run, uint32_t number, bool holds, const char *problem)
{
    if (!holds && !cake__waive_second_group(run->trial))
        cake__violation(run->trial, "consistent", "request %u %s", (unsigned)number, problem);
    return holds;
}

static cake__demand_t *find_demand(const cake__consistent_run_t *run, cake_slice_t element)
{
    uint32_t number = 0;
    for (size_t i = 0; i < element.len && element.len == CAKE__NUMBER_DIGITS; i++)
        number = number * 10 + (uint32_t)(((const char *)element.data)[i] - '0');
    return number < run->demand_count ? run->demands[number] : NULL;
}

void cake__check_log_element(cake__consistent_run_t *run, uint32_t reader, unsigned log, uint32_t position,
                             cake_slice_t element)
{
    cake__log_values_t *values = &run->logs[log];
    cake__demand_t *writer = find_demand(run, element);
    const bool is_known = writer != NULL && (writer->appends >> log & 1) != 0;
    if (!cake__demand_require(run, reader, is_known, "has read an element that no client has appended"))
        return;
    if (position <= values->length) {
        (void)cake__demand_require(run, values->numbers[position - 1], values->numbers[position - 1] == writer->number,
                                   "was read, but another request has replaced it");
    } else if (cake__demand_require(run, writer->number, writer->positions[log] == 0, "has run twice")) {
        values->numbers[values->length++] = (uint16_t)writer->number;
        writer->positions[log] = values->length;
    }
}

void cake__check_string_log(cake__consistent_run_t *run, cake__demand_t *reader, unsigned log, cake_slice_t value)
{
    reader->read_lengths[log] = (uint32_t)value.len / CAKE__NUMBER_DIGITS;
    for (uint32_t i = 0; i < reader->read_lengths[log]; i++)
        cake__check_log_element(run, reader->number, log, i + 1,
                                cake__slice((const char *)value.data + i * CAKE__NUMBER_DIGITS, CAKE__NUMBER_DIGITS));
}

uint32_t cake__check_queue_element(cake__consistent_run_t *run, unsigned queue, cake_slice_t element)
{
    cake__demand_t *push = find_demand(run, element);
    const bool is_known = push != NULL && push->kind == CAKE__DEMAND_PUSH && push->target == queue;
    if (!cake__demand_require(run, 0, is_known, "is in a queue, but no client has pushed it"))
        return 0;
    (void)cake__demand_require(run, push->number, !push->is_found, "has pushed an element that was found twice");
    push->is_found = true;
    return push->number;
}

/* ---- Datasets ---------------------------------------------------------------------------------------------------- */

const cake__object_t *cake__find_final_key(const cake__consistent_run_t *run, const cake__dataset_t *dataset,
                                           unsigned db, const char *key)
{
    return run->sharded != NULL ? cake__find_in_shards(run, db, cake__slice_str(key))
                                : cake__dataset_find(dataset, db, cake__slice_str(key));
}

static uint32_t count_elements(const cake__object_t *object)
{
    if (object == NULL)
        return 0;
    return (uint32_t)(object->kind == CAKE__KEY_STRING ? cake__object_string(object).len / CAKE__NUMBER_DIGITS
                                                       : cake__object_members(object).count);
}

static cake_slice_t element_at(const cake__object_t *object, size_t index)
{
    if (object->kind != CAKE__KEY_STRING) {
        const cake__order_t members = cake__object_members(object);
        return cake__order_at(&members, index).value;
    }
    return cake__slice((const char *)cake__object_string(object).data + index * CAKE__NUMBER_DIGITS,
                       CAKE__NUMBER_DIGITS);
}

/* ---- Outcomes ---------------------------------------------------------------------------------------------------- */

void cake__check_outcome(cake__consistent_run_t *run, const cake__demand_t *demand, bool has_run)
{
    (void)cake__demand_require(run, demand->number, has_run || demand->outcome != CAKE__DEMAND_SUCCEEDED,
                               "was acknowledged, but is lost");
    (void)cake__demand_require(run, demand->number, !has_run || demand->outcome != CAKE__DEMAND_REJECTED,
                               demand->is_abandoned ? "has run, but its connection was closed before it could be sent"
                                                    : "has run, but got a definite error");
}

/* An earlier request without a reply may have been delayed in the network, and have run as late as the lost ones. */
static void forget_tail(cake__consistent_run_t *run, unsigned log, uint32_t first)
{
    cake__log_values_t *values = &run->logs[log];
    while (values->length > 0) {
        cake__demand_t *last = run->demands[values->numbers[values->length - 1]];
        if (last->number < first && last->outcome != CAKE__DEMAND_UNCERTAIN)
            return;
        last->positions[log] = 0;
        values->numbers[--values->length] = 0;
    }
}

void cake__forget_outcomes(cake__consistent_run_t *run, uint32_t first)
{
    (void)cake__waive(run->trial, "unchecked-lost-outcomes", true);
    for (unsigned log = 0; log < CAKE__LOGS; log++)
        forget_tail(run, log, first);
    for (uint32_t i = first; i < run->demand_count; i++) {
        cake__demand_t *demand = run->demands[i];
        if (demand->outcome == CAKE__DEMAND_REJECTED)
            continue;
        demand->outcome = CAKE__DEMAND_UNCERTAIN;
        demand->present_tick = demand->expired_tick = 0;
        demand->is_found = false;
        demand->predecessor = 0;
        memset(demand->positions, 0, sizeof demand->positions);
    }
}

static void check_appends(cake__consistent_run_t *run, const cake__demand_t *demand)
{
    unsigned found = 0;
    for (unsigned log = 0; log < CAKE__LOGS; log++)
        found |= (unsigned)(demand->positions[log] != 0) << log;
    cake__check_outcome(run, demand, found != 0);
    (void)cake__demand_require(run, demand->number, found == 0 || found == demand->appends, "has run only in part");
    (void)cake__demand_require(run, demand->number, found == 0 || demand->kind != CAKE__DEMAND_FAILING_SCRIPT,
                               "has failed, but was not rolled back");
    (void)cake__demand_require(run, demand->number,
                               demand->outcome != CAKE__DEMAND_SUCCEEDED ||
                                   memcmp(demand->positions, demand->reported_positions, sizeof demand->positions) == 0,
                               "has returned a wrong length");
}

static void check_logs(cake__consistent_run_t *run, const cake__dataset_t *dataset)
{
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        const cake__object_t *object = cake__find_final_key(run, dataset, run->log_dbs[log], run->log_keys[log]);
        const uint32_t length = count_elements(object);
        for (uint32_t i = 0; i < length; i++)
            cake__check_log_element(run, 0, log, i + 1, element_at(object, i));
        (void)cake__demand_require(run, run->logs[log].numbers[length], length == run->logs[log].length,
                                   "was read, but is lost");
    }
    for (uint32_t i = 1; i < run->demand_count; i++) {
        if (run->demands[i]->appends != 0)
            check_appends(run, run->demands[i]);
    }
}

static void check_move(cake__consistent_run_t *run, const cake__demand_t *move, const cake__dataset_t *dataset)
{
    char key[32];
    snprintf(key, sizeof key, "%skey%u", run->move_tag, (unsigned)move->number);
    const cake__object_t *destination = cake__find_final_key(run, dataset, 0, key);
    const uint32_t element = destination == NULL ? 0 : cake__check_queue_element(run, 1, element_at(destination, 0));
    (void)cake__demand_require(run, move->number, count_elements(destination) <= 1, "has run twice");
    if (element != 0)
        cake__check_outcome(run, move, true);
    (void)cake__demand_require(run, move->number, move->outcome == CAKE__DEMAND_UNCERTAIN || element == move->element,
                               "has not returned the element that it has moved");
}

/* Each pop with an unknown outcome explains the loss of one element. */
static void check_queues(cake__consistent_run_t *run, const cake__dataset_t *dataset)
{
    uint32_t uncertain_pops = 0;
    for (unsigned queue = 0; queue < 2; queue++) {
        const cake__object_t *object = cake__find_final_key(run, dataset, 0, queue == 0 ? "queue0" : "queue1");
        for (uint32_t i = 0; i < count_elements(object); i++)
            (void)cake__check_queue_element(run, queue, element_at(object, i));
    }
    for (uint32_t i = 1; i < run->demand_count; i++) {
        const cake__demand_t *demand = run->demands[i];
        uncertain_pops += demand->kind == CAKE__DEMAND_POP && demand->outcome == CAKE__DEMAND_UNCERTAIN;
        if (demand->kind == CAKE__DEMAND_MOVE)
            check_move(run, demand, dataset);
    }
    for (uint32_t i = 1; i < run->demand_count; i++) {
        const cake__demand_t *demand = run->demands[i];
        const bool is_missing = demand->outcome == CAKE__DEMAND_SUCCEEDED && !demand->is_found;
        if (demand->kind == CAKE__DEMAND_PUSH && is_missing && demand->target == 0 && uncertain_pops > 0)
            uncertain_pops--;
        else if (demand->kind == CAKE__DEMAND_PUSH)
            cake__check_outcome(run, demand, demand->is_found);
    }
}

/* A later limit replaces an earlier one, so an acknowledged limit may never have been seen. */
static void check_scripts_and_limits(cake__consistent_run_t *run, const cake__dataset_t *dataset)
{
    for (cake__order_walk_t walk = cake__order_from(&dataset->dbs[CAKE__DATASET_META]->by_name, 0, false);
         walk.left > 0;) {
        const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, cake__order_next(&walk)->name);
        const cake_slice_t text = cake__object_string(record);
        if (!cake__slice_has_prefix(cake__object_key(record), cake__slice_str("script/loaded/")))
            continue;
        cake__demand_t *load = find_demand(
            run, cake__slice((const char *)text.data + text.len - CAKE__NUMBER_DIGITS, CAKE__NUMBER_DIGITS));
        if (cake__demand_require(run, 0, load != NULL, "is a stored script, but no client has loaded it"))
            load->is_found = true;
    }
    for (uint32_t i = 1; i < run->demand_count; i++) {
        const cake__demand_t *demand = run->demands[i];
        if (demand->kind == CAKE__DEMAND_LOAD_SCRIPT || (demand->kind == CAKE__DEMAND_LIMIT_MEMORY && demand->is_found))
            cake__check_outcome(run, demand, demand->is_found);
    }
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

/* Returns the first position of log 0 whose request was sent after this tick. */
static uint32_t first_position_after(const cake__consistent_run_t *run, uint32_t tick)
{
    uint32_t position = 1;
    while (position <= run->logs[0].length && run->demands[run->logs[0].numbers[position - 1]]->sent_tick < tick)
        position++;
    return position;
}

/* After some faults, a client cannot know that its connection is gone. */
static bool is_surely_connected(const cake__pipeline_t *pipeline)
{
    const cake__trial_t *trial = pipeline->run->trial;
    const uint64_t sent_ns = pipeline->run->demands[pipeline->first]->sent_ns;
    return !pipeline->is_closed && pipeline->starts == pipeline->node->starts &&
           !cake__waive(
               trial, "unchecked-last-messages",
               cake__link_has_had_fault(pipeline->run->host, pipeline->node->host, CAKE__FAULT_SILENT_BREAK, sent_ns));
}

/* A sharded database orders only the messages of one slot. */
static bool is_ordered_message(const cake__consistent_run_t *run, const cake__demand_t *sender)
{
    const cake__demand_t *watch = sender->number > 2 ? run->demands[sender->number - 2] : NULL;
    const unsigned watched = watch != NULL && watch->kind == CAKE__DEMAND_WATCH ? 1u << watch->target : 0;
    return run->sharded == NULL || cake__slots_of_logs(run, sender->reads | sender->appends | watched) == 1;
}

typedef struct reception {
    uint32_t subscriber;
    uint32_t position; /* The latest ordered message belongs to this position of log 0, unless it is 0. */
    uint32_t events;   /* So many keyspace events have followed that message. */
    bool has_received[CAKE__DEMANDS_MAX];
} reception_t;

/* The keyspace event of an append to log 0 directly precedes the message of the same transaction. */
static void check_message_order(cake__consistent_run_t *run, reception_t *reception, const cake__demand_t *sender)
{
    const uint32_t position = sender->positions[0];
    const bool is_first = reception->position == 0;
    const uint32_t appends = position == 0                                   ? 0
                             : !is_first                                     ? position - reception->position
                             : run->sharded != NULL && reception->events > 1 ? reception->events
                                                                             : 1;
    (void)cake__demand_require(run, reception->subscriber, position == 0 || position > reception->position,
                               "has received messages out of order");
    (void)cake__demand_require(run, reception->subscriber, reception->events == (run->has_events ? appends : 0),
                               "has not received exactly the keyspace events of the writes");
    reception->events = 0;
    reception->position = position != 0 ? position : reception->position;
}

/* A subscriber that has lost its connection may lack the last messages, and any unordered ones. */
static void check_gaps(cake__consistent_run_t *run, const cake__pipeline_t *pipeline, const reception_t *reception)
{
    const bool is_connected = is_surely_connected(pipeline);
    const uint32_t first = first_position_after(run, run->demands[pipeline->first]->reply_tick);
    bool is_due = false;
    for (uint32_t position = 1; position <= (is_connected ? run->logs[0].length : reception->position); position++) {
        const cake__demand_t *sender = run->demands[run->logs[0].numbers[position - 1]];
        const bool is_ordered = is_ordered_message(run, sender), is_received = reception->has_received[sender->number];
        is_due |= position >= first || (is_ordered && is_received);
        (void)cake__demand_require(run, pipeline->first,
                                   is_received || !(is_ordered ? is_due : is_connected && position >= first),
                                   "has missed a message");
    }
    const uint32_t last_appends = run->has_events ? run->logs[0].length - reception->position : 0;
    (void)cake__demand_require(run, pipeline->first,
                               reception->position == 0 || (is_connected ? reception->events == last_appends
                                                                         : reception->events <= last_appends),
                               "has not received exactly the keyspace events of the last writes");
}

static void check_subscriber(cake__consistent_run_t *run, const cake__pipeline_t *pipeline)
{
    const uint32_t subscriber = pipeline->first;
    reception_t reception = {.subscriber = subscriber};
    cake__reader_t messages = cake__reader(pipeline->messages.data, pipeline->messages.len);
    while (cake__reader_left(&messages) > 0) {
        const uint32_t number = cake__get_u16(&messages);
        reception.events += number == 0;
        if (number == 0)
            continue;
        const cake__demand_t *sender = number < run->demand_count ? run->demands[number] : NULL;
        const bool is_committed = sender != NULL && (sender->kind == CAKE__DEMAND_PUBLISH || sender->positions[0] != 0);
        if (!cake__demand_require(run, subscriber, is_committed, "has received a message that was not committed") ||
            !cake__demand_require(run, subscriber, !reception.has_received[number], "has received a message twice"))
            return;
        reception.has_received[number] = true;
        cake__check_outcome(run, sender, true);
        if (is_ordered_message(run, sender))
            check_message_order(run, &reception, sender);
    }
    check_gaps(run, pipeline, &reception);
}

/* ---- The dependency graph ---------------------------------------------------------------------------------------- */

typedef struct dependency {
    uint32_t from;
    uint32_t next; /* This is the index of the next edge to the same vertex, or 0. */
} dependency_t;

typedef enum visit_stage { NOT_VISITED, BEING_VISITED, VISITED } visit_stage_t;

typedef struct vertex {
    uint32_t edge; /* This is the index of the next incoming edge that the search has not followed, or 0. */
    uint32_t successor;
    visit_stage_t stage;
} vertex_t;

/* The requests are the first vertices, and the ticks follow. */
typedef struct dependency_graph {
    vertex_t *vertices;
    dependency_t *edges;
    uint32_t edge_count;
} dependency_graph_t;

static void add_edge(dependency_graph_t *graph, uint32_t from, uint32_t to)
{
    if (from == 0 || to == 0 || from == to)
        return;
    graph->edges[++graph->edge_count] = (dependency_t){from, graph->vertices[to].edge};
    graph->vertices[to].edge = graph->edge_count;
}

static void add_dependencies(dependency_graph_t *graph, const cake__consistent_run_t *run, const cake__demand_t *demand)
{
    const bool has_succeeded = demand->outcome == CAKE__DEMAND_SUCCEEDED;
    add_edge(graph, run->demand_count + demand->sent_tick, demand->number);
    if (has_succeeded)
        add_edge(graph, demand->number, run->demand_count + demand->reply_tick);
    add_edge(graph, demand->predecessor, demand->number);
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        const uint16_t *numbers = run->logs[log].numbers;
        const uint32_t length = demand->read_lengths[log];
        if (demand->positions[log] > 1)
            add_edge(graph, numbers[demand->positions[log] - 2], demand->number);
        if (!has_succeeded || (demand->reads >> log & 1) == 0)
            continue;
        add_edge(graph, length > 0 ? numbers[length - 1] : 0, demand->number);
        add_edge(graph, demand->number, numbers[length]);
    }
}

/* Searches depth first against the direction of the edges. Returns a vertex of a cycle, or 0. The members `successor`
 * then lead around the cycle. */
static uint32_t find_cycle(dependency_graph_t *graph, uint32_t start)
{
    for (uint32_t at = start; at != 0 && graph->vertices[start].stage != VISITED;) {
        vertex_t *vertex = &graph->vertices[at];
        vertex->stage = vertex->edge == 0 ? VISITED : BEING_VISITED;
        if (vertex->edge == 0) {
            at = vertex->successor;
            continue;
        }
        const dependency_t edge = graph->edges[vertex->edge];
        vertex->edge = edge.next;
        if (graph->vertices[edge.from].stage == VISITED)
            continue;
        graph->vertices[edge.from].successor = at;
        if (graph->vertices[edge.from].stage == BEING_VISITED)
            return edge.from;
        at = edge.from;
    }
    return 0;
}

static void report_cycle(cake__consistent_run_t *run, const dependency_graph_t *graph, uint32_t start)
{
    char problem[200] = "is not strictly serializable: the dependencies form the cycle";
    uint32_t at = start, last = 0;
    do {
        const size_t len = strlen(problem);
        if (at < run->demand_count)
            snprintf(problem + len, sizeof problem - len, " %u", (unsigned)(last = at));
        at = graph->vertices[at].successor;
    } while (at != start);
    (void)cake__demand_require(run, last, false, problem);
}

static void check_serializability(cake__consistent_run_t *run)
{
    const uint32_t count = run->demand_count + run->ticks + 1;
    dependency_graph_t graph = {
        .vertices = cake__sim_alloc(count * sizeof(vertex_t)),
        .edges = cake__sim_alloc((count + run->demand_count * (2 + 4 * CAKE__LOGS)) * sizeof(dependency_t))};
    uint32_t cycle = 0;
    for (uint32_t tick = run->demand_count + 1; tick < count; tick++)
        add_edge(&graph, tick - 1, tick);
    for (uint32_t i = 1; i < run->demand_count; i++)
        add_dependencies(&graph, run, run->demands[i]);
    for (uint32_t i = 1; i < count && cycle == 0; i++)
        cycle = find_cycle(&graph, i);
    if (cycle != 0)
        report_cycle(run, &graph, cycle);
    cake__free(&cake__libc_alloc, graph.vertices);
    cake__free(&cake__libc_alloc, graph.edges);
}

void cake__check_consistent_history(cake__consistent_run_t *run, const cake__dataset_t *dataset)
{
    check_logs(run, dataset);
    check_queues(run, dataset);
    check_scripts_and_limits(run, dataset);
    if (cake__has_failed(run->trial))
        return;
    check_serializability(run);
    CAKE__PIPELINES_FOR_EACH(pipeline, run)
    {
        const cake__demand_t *first = run->demands[pipeline->first];
        if (first->kind == CAKE__DEMAND_SUBSCRIBE && first->outcome == CAKE__DEMAND_SUCCEEDED)
            check_subscriber(run, pipeline);
    }
}
