/* request_run.c runs a request (request.h) on the leader, as one unit (runner.h). */
#include "resp/commands/dump.h"
#include "resp/modes/consistent/formats/request.h"
#include "storage/storage.h"
#include "resp/modes/consistent/leader/for_server.h"
#include "resp/modes/consistent/leader/runner.h"

#include <inttypes.h>
#include <stdio.h>

#define HEADER_MAX 1024u /* A reply needs at most this much besides its outcomes. */

#define NAME_OPERATIONS 3u /* Adding a key to the order by name takes as long as this many operations. */

typedef struct {
    cake__resp_call_t call;
    cake__buf_t outcomes;
    bool has_conflict;
    uint64_t failed_condition;
    uint64_t current_version;
} request_run_t;

/* The object is NULL, and the version is 0, if the key does not exist. */
typedef struct {
    const cake__object_t *object;
    uint64_t version;
} versioned_key_t;

/* A lookup changes a hash if it removes expired fields. SWAPDB changes all keys, but only the database's version. */
static versioned_key_t look_up_key(cake__txn_t *txn, cake_slice_t key, bool is_use)
{
    const cake__direct_t *direct = txn->direct;
    const uint64_t changes = direct->changes;
    const cake__object_t *object = is_use ? cake__direct_find(txn, key) : cake__direct_peek(txn, key);
    if (object == NULL)
        return (versioned_key_t){NULL, 0};
    if (direct->changes != changes)
        return (versioned_key_t){object, direct->dataset->version + 1};
    return (versioned_key_t){object, cake__max_u64(cake__dataset_version_of(direct->dataset, object),
                                                   direct->dataset->dbs[direct->db]->version)};
}

static bool is_condition_true(const cake_consistent_condition_t *condition, versioned_key_t found)
{
    switch (condition->test) {
    case CAKE_CONSISTENT_IF_VERSION:
        return found.version == condition->version;
    case CAKE_CONSISTENT_IF_ABSENT:
        return found.object == NULL;
    case CAKE_CONSISTENT_IF_EXISTS:
        return found.object != NULL;
    case CAKE_CONSISTENT_IF_VALUE:
        break;
    }
    return found.object != NULL && found.object->kind == CAKE__KEY_STRING &&
           cake__slice_equal(cake__object_string(found.object), condition->value);
}

/* Returns whether the key exists. */
static bool add_entry(request_run_t *run, versioned_key_t found, cake_consistent_content_t content)
{
    const cake__object_t *object = found.object;
    cake__txn_t *txn = run->call.txn;
    cake__buf_t dump = {.alloc = txn->alloc, .max = run->outcomes.max};
    if (object == NULL)
        return false;
    const bool is_string = object->kind == CAKE__KEY_STRING;
    if (!is_string && content == CAKE_CONSISTENT_DUMPS)
        cake__dump_write(&run->call, object, &dump);
    cake__put_u8(&run->outcomes, (uint8_t)object->kind);
    cake__put_string(&run->outcomes, cake__object_key(object));
    cake__put_string(&run->outcomes, is_string && content != CAKE_CONSISTENT_KEYS_ONLY ? cake__object_string(object)
                                                                                       : cake__buf_slice(&dump));
    cake__put_varint(&run->outcomes, found.version);
    cake__put_varint(&run->outcomes, cake__object_expiry(object));
    cake__txn_fail(txn, run->outcomes.err);
    cake__buf_free(&dump);
    return true;
}

/* Continues to build the order by name. If that takes more than one unit, the request fails with CAKE_EBUSY, and its
 * node sends it again, so other clients run in between. While an older node exists, a worker builds the order. */
static bool prepare_names(cake__txn_t *txn)
{
    cake__direct_t *direct = txn->direct;
    cake__database_t *database = direct->dataset->dbs[direct->db];
    const size_t most = direct->has_ranges ? direct->budget / (2 * NAME_OPERATIONS) + 1 : database->objects.count;
    database->scanned_ms = txn->now_ms;
    if (database->named_until == CAKE__HASH_END)
        return true;
    if (cake__direct_spend(txn, NAME_OPERATIONS * (size_t)cake__min_u64(most, database->objects.count)))
        cake__txn_fail(txn, cake__dataset_name_keys(direct->dataset, direct->db, most));
    cake__txn_fail(txn, database->named_until < CAKE__HASH_END ? CAKE_EBUSY : 0);
    return txn->err == 0;
}

/* Returns whether more keys may follow. A key that has expired leaves the order, so its rank passes to the next key. */
static bool scan_keys(request_run_t *run, const cake_consistent_operation_t *scan)
{
    cake__txn_t *txn = run->call.txn;
    const cake__order_t *order = &txn->direct->dataset->dbs[txn->direct->db]->by_name;
    const size_t end_len = run->outcomes.len + CAKE__SCAN_BYTES;
    if ((txn->direct->guard != NULL && !cake__guard_admit_listing(cake__runner_of(&run->call), txn->direct->db)) ||
        !prepare_names(txn))
        return false;
    size_t rank = cake__name_rank(order, scan->key);
    if (scan->after.data != NULL && cake__slice_compare(scan->after, scan->key) >= 0)
        rank = cake__name_rank(order, scan->after) +
               (cake__dataset_find(txn->direct->dataset, txn->direct->db, scan->after) != NULL);
    for (size_t left = scan->limit != 0 ? scan->limit : CAKE__SCAN_KEYS; txn->err == 0;) {
        const cake_slice_t key = cake__order_at(order, rank).name;
        if (rank >= order->count || !cake__slice_has_prefix(key, scan->key))
            return false;
        if (left == 0 || run->outcomes.len >= end_len)
            return true;
        if (!cake__direct_lists(txn->direct, key)) {
            rank += cake__direct_spend(txn, 1);
        } else if (add_entry(run, look_up_key(txn, key, false), scan->content)) {
            rank++;
            left--;
        }
    }
    return false;
}

/* The command RESTORE validates the dump and publishes the events. */
static void restore_key(cake__resp_call_t *outer, const cake_consistent_operation_t *restore, uint64_t expires_ms)
{
    cake__session_t *session = cake__session_of(outer);
    char time[CAKE__NUMBER_TEXT];
    (void)snprintf(time, sizeof time, "%" PRIu64, expires_ms);
    const cake_slice_t args[] = {cake__slice_str("restore"), restore->key,
                                 cake__slice_str(time),      restore->value,
                                 cake__slice_str("absttl"),  cake__slice_str("replace")};
    cake__resp_call_t call = cake__call_of(session, args, CAKE_COUNT_OF(args));
    call.command->run(&call);
    cake__txn_fail(call.txn, session->out.err);
    if (call.txn->err == 0 && session->out.len > 0 && session->out.data[0] == '-')
        cake__txn_refuse(call.txn, "the dump is damaged, or has a type or version that is not supported");
    cake__buf_reuse(&session->out);
}

static void write_key(request_run_t *run, const cake_consistent_operation_t *write)
{
    cake__resp_call_t *call = &run->call;
    cake__txn_t *txn = call->txn;
    const uint64_t expires_ms =
        write->expires_ms != 0 || write->ttl_ms == 0 ? write->expires_ms : txn->now_ms + write->ttl_ms;
    if (txn->direct->full_disk != NULL) {
        cake__direct_reject_growth(txn, txn->direct->full_disk);
        return;
    }
    if (write->verb == CAKE_CONSISTENT_RESTORE) {
        restore_key(call, write, expires_ms);
    } else if (expires_ms != 0 && expires_ms <= txn->now_ms) {
        (void)cake__delete(call, write->key);
    } else {
        cake__notify_new(call, write->key);
        cake__direct_set_string(txn, write->key, write->value, expires_ms);
        cake__notify_change(call, CAKE__KEY_STRING, "set", write->key);
        if (expires_ms != 0)
            cake__notify_change(call, CAKE__KEY_NONE, "expire", write->key);
    }
    (void)add_entry(run, look_up_key(txn, write->key, false), CAKE_CONSISTENT_KEYS_ONLY);
}

static void run_operation(request_run_t *run, const cake_consistent_operation_t *operation)
{
    cake__txn_t *txn = run->call.txn;
    bool has_more = false;
    cake__direct_begin_command(txn->direct);
    if (operation->verb == CAKE_CONSISTENT_GET)
        (void)add_entry(run, look_up_key(txn, operation->key, true), operation->content);
    else if (operation->verb == CAKE_CONSISTENT_SCAN)
        has_more = scan_keys(run, operation);
    else if (operation->verb != CAKE_CONSISTENT_DELETE)
        write_key(run, operation);
    else if (add_entry(run, look_up_key(txn, operation->key, false), CAKE_CONSISTENT_KEYS_ONLY))
        (void)cake__delete(&run->call, operation->key);
    cake__put_u8(&run->outcomes, CAKE__KEY_NONE);
    cake__put_u8(&run->outcomes, has_more);
    cake__txn_fail(txn, run->outcomes.err);
}

/* A false condition does not fail the unit, because keys that have been found expired must stay deleted. */
static void run_body(request_run_t *run, cake_slice_t body)
{
    cake__txn_t *txn = run->call.txn;
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake_consistent_condition_t condition;
    cake_consistent_operation_t operation;
    const uint64_t count = cake__get_varint(&reader);
    for (uint64_t i = 0; i < count && txn->err == 0 && cake__request_read_condition(&reader, &condition); i++) {
        const versioned_key_t found = look_up_key(txn, condition.key, true);
        if (is_condition_true(&condition, found))
            continue;
        run->has_conflict = true;
        run->failed_condition = i;
        run->current_version = found.version;
        return;
    }
    while (txn->err == 0 && cake__reader_left(&reader) > 0 && cake__request_read_operation(&reader, &operation))
        run_operation(run, &operation);
    cake__txn_fail(txn, reader.err);
}

static void write_reply(const request_run_t *run, int err, cake__buf_t *out)
{
    const char *message = run->call.txn->problem != NULL ? run->call.txn->problem : cake_strerror(err);
    if (err == 0 && run->has_conflict) {
        err = CAKE_ECONFLICT;
        message = "a condition is false, so nothing was written";
    }
    const cake_consistent_result_t header = {.failed_condition = (size_t)run->failed_condition,
                                             .current_version = run->current_version,
                                             .message = err == 0 ? "" : message};
    cake__request_write_header(err, &header, out);
    if (err == 0)
        cake__put_bytes(out, run->outcomes.data, run->outcomes.len);
}

bool cake__request_run(cake__runner_t *runner, const cake__item_t *item, cake__buf_t *reply)
{
    request_run_t run = {.call = cake__call_of(&runner->session, NULL, 0),
                         .outcomes = {.alloc = reply->alloc, .max = reply->max - HEADER_MAX}};
    cake__txn_t *txn = run.call.txn;
    const uint64_t bytes = cake__runner_evict(runner) ? UINT64_MAX : cake__dataset_bytes(runner->direct.dataset);
    if (cake__runner_is_entry_full(runner))
        return false;
    cake__guard_begin_unit(runner);
    runner->command_count++;
    if (runner->fences[item->db] != 0) {
        txn->err = CAKE_EUNAVAILABLE;
        txn->problem = cake__is_load_fence(runner->fences[item->db]) ? "the database " CAKE__NOT_LOADED
                                                                     : "the database " CAKE__FENCED_PROBLEM;
    } else if (runner->context.dbs[item->db].exists) {
        run_body(&run, item->body);
    } else {
        cake__txn_refuse(txn, "the database is not consistent on the leader; use the same database modes on all nodes");
    }
    if (txn->err == 0 && cake__dataset_bytes(runner->direct.dataset) > bytes) {
        txn->err = CAKE_ENOSPC;
        txn->problem = "the consistent databases have reached maxmemory, so nothing was written; delete keys or raise "
                       "the limit";
    }
    if (txn->err == CAKE_ETOOBIG && !runner->is_on_worker) /* A worker may return more. */
        txn->err = CAKE__PAUSED;
    cake__runner_check_room(runner);
    if (txn->err == 0 && runner->is_split && cake__runner_has_written(runner)) {
        txn->err = CAKE_EUNAVAILABLE;
        txn->problem = CAKE__SPLIT_PROBLEM;
    }
    const int err = cake__guard_end_unit(runner, run.has_conflict);
    if (err != CAKE__PAUSED && !cake__runner_has_refused(runner))
        write_reply(&run, err, reply);
    cake__buf_free(&run.outcomes);
    return err != CAKE__PAUSED;
}
