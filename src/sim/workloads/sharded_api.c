/* sharded_api.c sends the requests of the sharded workload (sharded.h) that use cake_consistent_async.
 *
 * An append takes two requests. The first one reads the logs that are strings, and the second one writes longer values
 * on condition that the versions are unchanged. The checker treats both as transactions of a Redis client. */
#include "sim/workloads/sharded.h"
#include "sim/waivers.h"

#include <datacake/consistent.h>

#include <stdio.h>

#define STRING_LOGS (CAKE__LOGS - CAKE__LIST_LOGS)

static cake__consistent_run_t *run_of(const cake__demand_t *demand)
{
    return demand->node->trial->run;
}

/* Returns whether the request has succeeded. */
static bool note_result(cake__demand_t *demand, int err)
{
    cake__consistent_run_t *run = run_of(demand);
    cake__note_of(demand->node, CAKE__MARK_NONE, "reply %u: %s", (unsigned)demand->number,
                  err == 0 ? "ok" : cake_err_name(err));
    demand->reply_tick = ++run->ticks;
    cake__count_result(run->trial, err);
    demand->outcome = err == 0                 ? CAKE__DEMAND_SUCCEEDED
                      : err == CAKE_EUNCERTAIN ? CAKE__DEMAND_UNCERTAIN
                                               : CAKE__DEMAND_REJECTED;
    const cake__needs_t needs = cake__needs_of_demand(run, demand);
    const bool is_invalid = err == CAKE_EINVAL || err == CAKE_ECORRUPT;
    const bool is_regular = err == 0 || err == CAKE_ECONFLICT ||
                            cake__waive(run->trial, "error-over-maxmemory", err == CAKE_ENOSPC && run->policy != NULL);
    const bool is_excused =
        !is_regular && !is_invalid &&
        (err == CAKE_ENOMEM ? cake__excuse_error(&needs, CAKE__BY_ALLOC) : cake__excuse_outage(run, demand));
    (void)cake__demand_require(run, demand->number, is_regular || is_excused, "has failed unexpectedly");
    return err == 0;
}

static void submit(cake__demand_t *demand, const cake_consistent_request_t *request, cake_consistent_fn fn)
{
    cake__note_of(demand->node, CAKE__MARK_NONE,
                  "request %u: %zu conditions and %zu operations on %.*s through the API", (unsigned)demand->number,
                  request->condition_count, request->operation_count, (int)request->operations->key.len,
                  (const char *)request->operations->key.data);
    const int err =
        cake_consistent_async((cake_redis_t *)run_of(demand)->ports[demand->node->id - 1], request, fn, demand);
    if (err != 0)
        (void)note_result(demand, err);
}

static bool may_continue(const cake__demand_t *demand)
{
    return demand->node->state == CAKE__IS_UP && cake__may_send_more(run_of(demand));
}

/* ---- Appends ----------------------------------------------------------------------------------------------------- */

static void on_appended(int err, cake_consistent_result_t *result, void *demand)
{
    (void)note_result(demand, err);
    cake_consistent_result_free(result);
}

/* Some logs only have a condition. */
static void append_to_logs(const cake__demand_t *read, const cake_consistent_entry_t entries[CAKE__LOGS])
{
    cake__consistent_run_t *run = run_of(read);
    cake__demand_t *write =
        cake__demand_new(run, read->node, (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .reads = read->reads});
    cake_consistent_condition_t conditions[STRING_LOGS];
    cake_consistent_operation_t puts[STRING_LOGS] = {{0}};
    cake__buf_t values[STRING_LOGS] = {{0}};
    cake_consistent_request_t request = {sizeof request, .conditions = conditions, .operations = puts};
    char digits[16];
    snprintf(digits, sizeof digits, "%04u", (unsigned)write->number);
    memcpy(write->read_lengths, read->read_lengths, sizeof read->read_lengths);
    for (unsigned log = CAKE__LIST_LOGS; log < CAKE__LOGS; log++) {
        if ((read->reads >> log & 1) == 0)
            continue;
        const cake_consistent_entry_t entry = entries[log];
        const cake_slice_t key = cake__slice_str(run->log_keys[log]);
        conditions[request.condition_count++] = (cake_consistent_condition_t){.key = key, .version = entry.version};
        if (request.operation_count > 0 && cake__consistent_below(run, 3) == 0)
            continue;
        cake__buf_t *value = &values[request.operation_count];
        cake__buf_init(value, &cake__libc_alloc);
        cake__put_bytes(value, entry.value.data, entry.value.len);
        cake__put_bytes(value, digits, CAKE__NUMBER_DIGITS);
        puts[request.operation_count++] =
            (cake_consistent_operation_t){CAKE_CONSISTENT_PUT, key, cake__buf_slice(value)};
        write->appends |= 1u << log;
        write->reported_positions[log] = read->read_lengths[log] + 1;
    }
    submit(write, &request, on_appended);
    for (size_t i = 0; i < request.operation_count; i++)
        cake__buf_free(&values[i]);
}

/* A version grows with every change of its key, and a move is not a change. */
static void check_entry(cake__demand_t *read, unsigned log, const cake_consistent_entry_t *entry)
{
    cake__consistent_run_t *run = run_of(read);
    cake__check_string_log(run, read, log, entry->value);
    const uint32_t length = read->read_lengths[log], known_length = run->sharded->known_lengths[log];
    const uint64_t known_version = run->sharded->known_versions[log];
    (void)cake__demand_require(run, read->number,
                               (length > known_length) == (entry->version > known_version) &&
                                   (length == known_length) == (entry->version == known_version),
                               "has read a version that does not follow the changes of its key");
    run->sharded->known_lengths[log] = length;
    run->sharded->known_versions[log] = entry->version;
}

static void on_logs_read(int err, cake_consistent_result_t *result, void *arg)
{
    cake__demand_t *read = arg;
    cake_consistent_entry_t entries[CAKE__LOGS] = {{.version = 0}};
    const bool has_succeeded = note_result(read, err);
    for (unsigned log = CAKE__LIST_LOGS, index = 0; log < CAKE__LOGS && has_succeeded; log++) {
        if ((read->reads >> log & 1) == 0 || result->outcomes[index++].count == 0)
            continue;
        entries[log] = result->outcomes[index - 1].entries[0];
        check_entry(read, log, &entries[log]);
    }
    if (has_succeeded && may_continue(read))
        append_to_logs(read, entries);
    cake_consistent_result_free(result);
}

static void read_logs(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__demand_t *read = cake__demand_new(run, node, (cake__demand_t){.kind = CAKE__DEMAND_MULTI});
    cake_consistent_operation_t gets[STRING_LOGS] = {{0}};
    cake_consistent_request_t request = {sizeof request, .operations = gets};
    for (unsigned log = CAKE__LIST_LOGS; log < CAKE__LOGS; log++) {
        if (run->log_dbs[log] != 0)
            continue;
        read->reads |= 1u << log;
        gets[request.operation_count++] = (cake_consistent_operation_t){.key = cake__slice_str(run->log_keys[log])};
    }
    submit(read, &request, on_logs_read);
}

/* ---- Scans ------------------------------------------------------------------------------------------------------- */

static void scan_page(cake__consistent_run_t *run, cake__trial_node_t *node, uint32_t first, cake_slice_t after);

static void on_page(int err, cake_consistent_result_t *result, void *arg)
{
    cake__demand_t *demand = arg;
    cake__consistent_run_t *run = run_of(demand);
    cake__demand_t *first = demand->target != 0 ? run->demands[demand->target] : demand;
    const cake_consistent_outcome_t *page = note_result(demand, err) ? result->outcomes : NULL;
    for (size_t i = 0; page != NULL && i < page->count; i++) {
        const bool is_sorted = i == 0 || cake__slice_compare(page->entries[i - 1].key, page->entries[i].key) < 0;
        (void)cake__demand_require(run, demand->number,
                                   !cake__note_scanned(run, first, page->entries[i].key) && is_sorted,
                                   "has scanned a key twice or out of order");
    }
    if (page != NULL && !page->has_more)
        cake__check_complete_scan(run, first);
    else if (page != NULL && page->count > 0 && may_continue(demand))
        scan_page(run, demand->node, first->number, page->entries[page->count - 1].key);
    cake_consistent_result_free(result);
}

static void scan_page(cake__consistent_run_t *run, cake__trial_node_t *node, uint32_t first, cake_slice_t after)
{
    const cake_consistent_operation_t scan = {CAKE_CONSISTENT_SCAN, cake__slice_str("lasting"), .after = after,
                                              .limit = 10 + cake__consistent_below(run, 100)};
    const cake__demand_t demand = {.kind = CAKE__DEMAND_SPREAD, .verb = CAKE__SCAN_LASTING, .target = first};
    submit(cake__demand_new(run, node, demand),
           &(cake_consistent_request_t){sizeof(cake_consistent_request_t), .operations = &scan, .operation_count = 1},
           on_page);
}

void cake__send_api_request(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    if (cake__consistent_below(run, 8) == 0)
        scan_page(run, node, 0, cake__slice(NULL, 0));
    else
        read_logs(run, node);
}
