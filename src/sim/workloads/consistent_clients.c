/* consistent_clients.c sends the requests of the workload (consistent.h) over simulated TCP, and checks each reply. */
#include "sim/workloads/sharded.h"
#include "sim/waivers.h"

#include <stdarg.h>
#include <stdio.h>

#define READ_BYTES  1024u
#define LINE_BYTES  1024u
#define CACHE_KEYS  64u
#define CACHE_TTL_S 1000000u /* No key expires, although clocks jump by a day. */
#define BULK_WRITES 32u
#define BULK_BYTES  8192u

/* The script exceeds the real budget of the event loop. */
#define LONG_LUA "local\tt={};for\ti=1,500\tdo\tt[i]='x'\tend;for\ti=1,62\tdo\tredis.call('MGET',unpack(t))\tend;"

/* In a sharded database, this script stays in the slot of its declared key. */
#define SLOT_LUA "for\ti=1,200\tdo\tredis.call('EXISTS',KEYS[1])\tend;"

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

void cake__pipeline_command(cake__pipeline_t *pipeline, const char *format, ...)
{
    char line[LINE_BYTES];
    va_list list;
    va_start(list, format);
    vsnprintf(line, sizeof line, format, list);
    va_end(list);
    cake__put_redis_command(&pipeline->out, line);
    cake__note_of(pipeline->node, CAKE__MARK_NONE, "request %u: %.200s", (unsigned)pipeline->end, line);
}

/* This struct holds the commands of a transaction. Each transaction starts and ends in database 0. */
typedef struct command_list {
    const char *gap; /* This text separates the words of a command. */
    unsigned db;
    size_t count;
    char lines[4 * CAKE__LOGS + 2][64];
} command_list_t;

/* Adds SELECT unless the database is already selected. */
static void list_select(command_list_t *list, unsigned db)
{
    if (db != list->db)
        snprintf(list->lines[list->count++], sizeof *list->lines, "SELECT%s%u", list->gap, db);
    list->db = db;
}

static command_list_t list_commands(const cake__consistent_run_t *run, const cake__demand_t *demand)
{
    const bool is_script = demand->kind >= CAKE__DEMAND_SCRIPT && demand->kind < CAKE__DEMAND_WATCH;
    const char *gap = is_script ? "','" : " ";
    const unsigned number = demand->number;
    command_list_t list = {gap};
    if (demand->kind == CAKE__DEMAND_WATCH) {
        list_select(&list, run->log_dbs[demand->target]);
        snprintf(list.lines[list.count++], sizeof *list.lines, "WATCH %s", run->log_keys[demand->target]);
    }
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        if ((demand->reads >> log & 1) == 0)
            continue;
        list_select(&list, run->log_dbs[log]);
        if (log < CAKE__LIST_LOGS)
            snprintf(list.lines[list.count++], sizeof *list.lines, "LRANGE%s%s%s0%s-1", gap, run->log_keys[log], gap,
                     gap);
        else
            snprintf(list.lines[list.count++], sizeof *list.lines, "GET%s%s", gap, run->log_keys[log]);
    }
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        if ((demand->appends >> log & 1) == 0)
            continue;
        list_select(&list, run->log_dbs[log]);
        snprintf(list.lines[list.count++], sizeof *list.lines, "%s%s%s%s%04u",
                 log < CAKE__LIST_LOGS ? "RPUSH" : "APPEND", gap, run->log_keys[log], gap, number);
    }
    if ((demand->appends & 1) != 0)
        snprintf(list.lines[list.count++], sizeof *list.lines, "PUBLISH%snews%s%04u", gap, gap, number);
    if (!is_script) /* The SELECT of a script does not affect its connection. */
        list_select(&list, 0);
    return list;
}

static void add_script(cake__pipeline_t *pipeline, const cake__demand_t *demand)
{
    const cake__consistent_run_t *run = pipeline->run;
    const command_list_t list = list_commands(run, demand);
    const char *long_lua = run->sharded != NULL ? SLOT_LUA : run->loop_budget == 0 ? LONG_LUA : CAKE__SHORT_LUA;
    const char *key = run->sharded != NULL ? run->log_keys[__builtin_ctz(demand->reads)] : "";
    char calls[LINE_BYTES] = "";
    for (size_t i = 0, len = 0; i < list.count; i++)
        len += (size_t)snprintf(calls + len, sizeof calls - len, "redis.call('%s'),", list.lines[i]);
    cake__pipeline_command(pipeline, "EVAL local\tr={%s};%sreturn\tr %d %s", calls,
                           demand->kind == CAKE__DEMAND_LONG_SCRIPT      ? long_lua
                           : demand->kind == CAKE__DEMAND_FAILING_SCRIPT ? CAKE__FAILING_LUA
                                                                         : "",
                           run->sharded != NULL, key);
}

/* A single command in the second database stands between two SELECT commands, whose replies carry no result. A
 * PING follows every third request, and must not end its item. */
static void add_transaction(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const command_list_t list = list_commands(pipeline->run, demand);
    const bool is_multi = demand->kind == CAKE__DEMAND_MULTI, has_ping = demand->number % 3 == 0;
    if (demand->staleness_ms != 0)
        cake__pipeline_command(pipeline, "CLIENT MAX-STALENESS %u", (unsigned)demand->staleness_ms);
    if (is_multi)
        cake__pipeline_command(pipeline, "MULTI");
    for (size_t i = 0; i < list.count; i++)
        cake__pipeline_command(pipeline, "%s", list.lines[i]);
    if (is_multi)
        cake__pipeline_command(pipeline, "EXEC");
    if (has_ping)
        cake__pipeline_command(pipeline, "PING");
    demand->replies_before = (uint32_t)(is_multi ? 1 + list.count : list.count / 2) + (demand->staleness_ms != 0);
    demand->replies_after = (uint32_t)(is_multi ? 0 : list.count / 2) + has_ping;
}

static void add_cache_writes(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    demand->replies_before = cake__consistent_below(pipeline->run, 8);
    for (uint32_t i = 0; i <= demand->replies_before; i++) {
        const unsigned key = cake__consistent_below(pipeline->run, CACHE_KEYS);
        const int len = (int)cake__consistent_below(pipeline->run, 400);
        cake__pipeline_command(pipeline, "SET cache%u %0*u EX %u", key, len, (unsigned)demand->number, CACHE_TTL_S);
    }
}

/* The result is the reply to the last write. */
static void add_bulk_writes(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    for (uint32_t i = 0; i < BULK_WRITES; i++) {
        cake__pipeline_command(pipeline, "SETRANGE bulk %u x", BULK_BYTES);
        cake__pipeline_command(pipeline, "DEL bulk");
    }
    demand->replies_before = 2 * BULK_WRITES - 2;
    demand->replies_after = 1;
}

/* A node forwards CONFIG SET in one way inside a transaction, and in another way outside. */
static void add_memory_limit(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const bool is_multi = cake__consistent_below(pipeline->run, 2) == 0;
    if (is_multi)
        cake__pipeline_command(pipeline, "MULTI");
    cake__pipeline_command(pipeline, "CONFIG SET maxmemory %u", (unsigned)demand->target);
    if (is_multi)
        cake__pipeline_command(pipeline, "EXEC");
    demand->replies_before = is_multi ? 2 : 0;
}

/* The checker finds the connection by its name. */
static void add_wait(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    cake__pipeline_command(pipeline, "CLIENT SETNAME %u", (unsigned)demand->number);
    cake__pipeline_command(pipeline, "BLPOP %skey%u 0", cake__crosses_slots(pipeline->run) ? "empty " : "",
                           (unsigned)demand->target);
    demand->replies_before = 1;
}

/* The result is the reply to a final PING, because the sender may expect any other reply to be an error. */
static void add_batch(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    cake__put_bytes(&pipeline->out, demand->batch->commands.data, demand->batch->commands.len);
    cake__pipeline_command(pipeline, "PING");
    demand->replies_before = demand->batch->count;
}

static void add_commands(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const unsigned number = demand->number, target = demand->target, ms = demand->duration_ms;
    if (demand->kind < CAKE__DEMAND_SCRIPT || demand->kind == CAKE__DEMAND_WATCH)
        add_transaction(pipeline, demand);
    else if (demand->kind < CAKE__DEMAND_WATCH)
        add_script(pipeline, demand);
    else if (demand->kind == CAKE__DEMAND_PUSH)
        cake__pipeline_command(pipeline, "RPUSH queue%u %04u", target, number);
    else if (demand->kind == CAKE__DEMAND_POP && ms == 0)
        cake__pipeline_command(pipeline, "LPOP queue0");
    else if (demand->kind == CAKE__DEMAND_POP)
        cake__pipeline_command(pipeline, "BLPOP queue0 %u.%03u", ms / 1000, ms % 1000);
    else if (demand->kind == CAKE__DEMAND_MOVE && ms == 0)
        cake__pipeline_command(pipeline, "LMOVE queue1 %skey%u LEFT RIGHT", pipeline->run->move_tag, number);
    else if (demand->kind == CAKE__DEMAND_MOVE)
        cake__pipeline_command(pipeline, "BLMOVE queue1 %skey%u LEFT RIGHT %u.%03u", pipeline->run->move_tag, number,
                               ms / 1000, ms % 1000);
    else if (demand->kind == CAKE__DEMAND_WAIT)
        add_wait(pipeline, demand);
    else if (demand->kind == CAKE__DEMAND_WAKE)
        cake__pipeline_command(pipeline, "RPUSH key%u%.*s", target, 2 * (int)demand->copies, " x x x x");
    else if (demand->kind == CAKE__DEMAND_SET_TTL)
        cake__pipeline_command(pipeline, "SET key%u 1 PX %u", number, ms);
    else if (demand->kind == CAKE__DEMAND_GET_TTL && cake__crosses_slots(pipeline->run) && number % 2 == 0)
        cake__pipeline_command(pipeline, "MGET key%u empty", target);
    else if (demand->kind == CAKE__DEMAND_GET_TTL)
        cake__pipeline_command(pipeline, "GET key%u", target);
    else if (demand->kind == CAKE__DEMAND_PUBLISH && target == 0)
        cake__pipeline_command(pipeline, "PUBLISH news %04u", number);
    else if (demand->kind == CAKE__DEMAND_PUBLISH)
        cake__pipeline_command(pipeline, "EVAL_RO return\tredis.call('PUBLISH','news',ARGV[1]) 0 %04u", number);
    else if (demand->kind == CAKE__DEMAND_LOAD_SCRIPT)
        cake__pipeline_command(pipeline, "SCRIPT LOAD return\t%04u", number);
    else if (demand->kind == CAKE__DEMAND_LIST_KEYS)
        cake__pipeline_command(pipeline, "KEYS log*");
    else if (demand->kind == CAKE__DEMAND_FILL_CACHE)
        add_cache_writes(pipeline, demand);
    else if (demand->kind == CAKE__DEMAND_LIMIT_MEMORY)
        add_memory_limit(pipeline, demand);
    else if (demand->kind == CAKE__DEMAND_BULK)
        add_bulk_writes(pipeline, demand);
    else if (demand->kind == CAKE__DEMAND_BATCH)
        add_batch(pipeline, demand);
    else if (demand->kind == CAKE__DEMAND_SPREAD)
        cake__add_spread_commands(pipeline, demand);
    else
        cake__pipeline_command(pipeline, "SUBSCRIBE news __keyspace@0__:%s", pipeline->run->log_keys[0]);
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static int64_t count_children(cake__answer_t answer)
{
    if (answer.kind == '%')
        return 2 * answer.number;
    return (answer.kind == '*' || answer.kind == '>') && answer.number > 0 ? answer.number : 0;
}

/* Returns false if the reply is incomplete. */
static bool skip_reply(cake_slice_t *bytes)
{
    cake__answer_t answer;
    int64_t left = 1;
    while (left > 0 && cake__answer_next(bytes, &answer))
        left += count_children(answer) - 1;
    return left == 0;
}

cake__answer_t cake__next_answer(cake_slice_t *bytes)
{
    cake__answer_t answer = {.text = {"", 0}};
    (void)cake__answer_next(bytes, &answer);
    return answer;
}

/* Skips the replies to SELECT in a transaction. */
static cake__answer_t next_result(cake_slice_t *bytes)
{
    const cake__answer_t answer = cake__next_answer(bytes);
    return answer.kind == '+' ? cake__next_answer(bytes) : answer;
}

static bool is_null(cake__answer_t answer)
{
    return (answer.kind == '$' || answer.kind == '*') && cake__slice_equal(answer.text, cake__slice_str("-1"));
}

static bool has_prefix(cake_slice_t text, const char *prefix)
{
    return text.len >= strlen(prefix) && memcmp(text.data, prefix, strlen(prefix)) == 0;
}

static void check_read(cake__consistent_run_t *run, cake__demand_t *demand, unsigned log, cake_slice_t *bytes)
{
    const cake__answer_t value = next_result(bytes);
    const bool is_list = log < CAKE__LIST_LOGS;
    if (!cake__demand_require(run, demand->number, value.kind == (is_list ? '*' : '$'), "has read a wrong type"))
        return;
    if (!is_list) {
        cake__check_string_log(run, demand, log, value.text);
        return;
    }
    demand->read_lengths[log] = (uint32_t)value.number;
    for (uint32_t i = 0; i < demand->read_lengths[log]; i++)
        cake__check_log_element(run, demand->number, log, i + 1, cake__next_answer(bytes).text);
}

/* If a transaction commits, the value that was read after WATCH is still current, and counts as its own read. */
static void adopt_watched_read(cake__consistent_run_t *run, cake__demand_t *demand)
{
    const cake__demand_t *watch = demand->number > 2 ? run->demands[demand->number - 2] : NULL;
    const cake__demand_t *read = run->demands[demand->number - 1];
    if (watch == NULL || watch->kind != CAKE__DEMAND_WATCH || watch->outcome != CAKE__DEMAND_SUCCEEDED ||
        read->outcome != CAKE__DEMAND_SUCCEEDED)
        return;
    demand->reads |= read->reads;
    demand->read_lengths[watch->target] = read->read_lengths[watch->target];
}

static void check_transaction(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes)
{
    (void)cake__demand_require(run, demand->number, demand->kind != CAKE__DEMAND_FAILING_SCRIPT, "should have failed");
    if (demand->kind != CAKE__DEMAND_COMMAND)
        (void)cake__next_answer(&bytes);
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        if ((demand->reads >> log & 1) != 0)
            check_read(run, demand, log, &bytes);
    }
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        if ((demand->appends >> log & 1) != 0)
            demand->reported_positions[log] =
                (uint32_t)next_result(&bytes).number / (log < CAKE__LIST_LOGS ? 1 : CAKE__NUMBER_DIGITS);
    }
    adopt_watched_read(run, demand);
}

static void check_ttl(cake__consistent_run_t *run, const cake__demand_t *read, bool exists)
{
    cake__demand_t *set = run->demands[read->target];
    const bool was_present = set->present_tick != 0 && set->present_tick < read->sent_tick;
    const bool was_expired = set->expired_tick != 0 && set->expired_tick < read->sent_tick;
    (void)cake__demand_require(run, read->number, !exists || !was_expired, "has found a key that had expired");
    if (exists && set->present_tick == 0)
        set->present_tick = read->reply_tick;
    if (!exists && was_present)
        cake__check_expiry(run, read);
    if (!exists && was_present && set->expired_tick == 0)
        set->expired_tick = read->reply_tick;
}

static void check_success(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes)
{
    if (demand->kind < CAKE__DEMAND_WATCH) {
        check_transaction(run, demand, bytes);
        return;
    }
    if (demand->kind == CAKE__DEMAND_SPREAD)
        cake__check_spread_reply(run, demand, bytes);
    cake__answer_t answer = cake__next_answer(&bytes);
    if (demand->kind == CAKE__DEMAND_SET_TTL && demand->present_tick == 0)
        demand->present_tick = demand->reply_tick;
    if (demand->kind == CAKE__DEMAND_GET_TTL)
        check_ttl(run, demand, !is_null(answer.kind == '*' ? cake__next_answer(&bytes) : answer));
    if (demand->kind == CAKE__DEMAND_WAIT)
        (void)cake__demand_require(run, demand->number, !is_null(answer), "has timed out without a timeout");
    if ((demand->kind != CAKE__DEMAND_POP && demand->kind != CAKE__DEMAND_MOVE) || is_null(answer))
        return;
    if (answer.kind == '*' && skip_reply(&bytes))
        answer = cake__next_answer(&bytes);
    demand->element =
        demand->kind == CAKE__DEMAND_MOVE ? (uint32_t)answer.number : cake__check_queue_element(run, 0, answer.text);
}

cake__needs_t cake__needs_of_demand(const cake__consistent_run_t *run, const cake__demand_t *demand)
{
    cake__needs_t needs = cake__needs_of_groups(demand->node, demand->sent_ns, NULL);
    needs.client = run->host;
    return needs;
}

bool cake__excuse_outage(const cake__consistent_run_t *run, const cake__demand_t *demand)
{
    const cake__needs_t needs = cake__needs_of_demand(run, demand);
    return cake__may_requests_fail(run) && cake__excuse_unavailable(&needs);
}

static bool contains(cake_slice_t text, const char *words)
{
    for (size_t at = 0; at < text.len; at++) {
        if (has_prefix(cake__slice((const char *)text.data + at, text.len - at), words))
            return true;
    }
    return false;
}

/* A node that has no memory for a queued command discards the transaction. That EXEC does not go to the leader, so a
 * node whose store has not joined yet rejects it with LOADING. Lua has its own message. */
static bool reports_failed_allocation(const cake__demand_t *demand, cake_slice_t error)
{
    const bool may_be_exec = demand->replies_before > 0;
    return has_prefix(error, "OOM ") || contains(error, "not enough memory") ||
           (may_be_exec && (has_prefix(error, "EXECABORT ") || has_prefix(error, "LOADING ")));
}

/* A rescue ends the history of a key, and the journal of deletions loses an entry if it has no memory. While a node has
 * version 0.5.0, a move leaves that journal behind. */
static bool may_have_lost_history(const cake__trial_t *trial)
{
    return cake__has_operator_workload(trial) || trial->result->rescues > 0 ||
           (cake__has_sharded_workload(trial) && cake__has_mixed_versions(trial)) ||
           cake__world_has_had_fault(trial->world, CAKE__FAULT_ALLOC, 0);
}

static bool is_error_expected(const cake__consistent_run_t *run, const cake__demand_t *demand, cake_slice_t error)
{
    const cake__needs_t needs = cake__needs_of_demand(run, demand);
    if (has_prefix(error, "MISCONF ") || has_prefix(error, "EXECABORT Transaction discarded because of: MISCONF "))
        return cake__excuse_error(&needs, CAKE__BY_DISK | CAKE__BY_CLOCK);
    if (has_prefix(error, CAKE__WATCH_TOO_OLD))
        return cake__waive(run->trial, "error-on-lost-history", may_have_lost_history(run->trial));
    if (has_prefix(error, "UNCERTAIN ") || has_prefix(error, "NOREPLICAS "))
        return cake__excuse_outage(run, demand);
    if (demand->kind == CAKE__DEMAND_FAILING_SCRIPT ||
        (demand->kind == CAKE__DEMAND_SPREAD && demand->verb == CAKE__RENAME_TOKEN &&
         has_prefix(error, "ERR no such key"))) {
        run->trial->successes++;
        return true; /* The request has asked for this error. */
    }
    if (contains(error, CAKE__OVER_MAXMEMORY))
        return cake__waive(run->trial, "error-over-maxmemory", run->policy != NULL);
    return reports_failed_allocation(demand, error) && cake__excuse_error(&needs, CAKE__BY_ALLOC);
}

/* A program may ask for an error, even after it has written. The reference must then report the same error. */
static bool is_result(const cake__demand_t *demand, cake_slice_t error)
{
    return demand->episode != NULL && !contains(error, "memory") &&
           (has_prefix(error, "ERR ") || has_prefix(error, "WRONGTYPE ") || contains(error, "GROUP "));
}

/* Every other error except UNCERTAIN promises that the request has not run. */
static void check_reply(cake__pipeline_t *pipeline, cake__demand_t *demand, cake_slice_t bytes)
{
    cake__consistent_run_t *run = pipeline->run;
    const cake__answer_t answer = cake__next_answer(&(cake_slice_t){bytes.data, bytes.len});
    cake__note_of(pipeline->node, CAKE__MARK_NONE, "reply %u: %c%.*s", (unsigned)demand->number, answer.kind,
                  (int)cake__min_u64(answer.text.len, 100), (const char *)answer.text.data);
    demand->reply_tick = ++run->ticks;
    if (answer.kind == '-' && !is_result(demand, answer.text)) {
        demand->outcome = has_prefix(answer.text, "UNCERTAIN ") ? CAKE__DEMAND_UNCERTAIN : CAKE__DEMAND_REJECTED;
        if (!is_error_expected(run, demand, answer.text) &&
            !cake__waive(run->trial, "error-on-removed-node", pipeline->node->is_out_of_service))
            cake__violation(run->trial, "consistent", "request %u on node %u has failed unexpectedly: %.*s",
                            (unsigned)demand->number, pipeline->node->id, (int)cake__min_u64(answer.text.len, 200),
                            (const char *)answer.text.data);
    } else if (demand->kind == CAKE__DEMAND_MULTI && is_null(answer)) {
        demand->outcome = CAKE__DEMAND_REJECTED;
        run->trial->successes++;
    } else {
        run->trial->successes++;
        demand->outcome = CAKE__DEMAND_SUCCEEDED;
        const bool has_slot_order = run->sharded != NULL && cake__has_mixed_versions(run->trial);
        if (pipeline->last_success != 0 && !cake__waive(run->trial, "unchecked-order", has_slot_order))
            demand->predecessor = pipeline->last_success;
        pipeline->last_success = demand->number;
        check_success(run, demand, bytes);
    }
}

/* Processes the replies to one request, or one message. Returns false if they have not arrived completely. */
static bool consume_reply(cake__pipeline_t *pipeline)
{
    cake__demand_t *demand = pipeline->next < pipeline->end ? pipeline->run->demands[pipeline->next] : NULL;
    cake_slice_t rest = cake__slice(pipeline->in.data + pipeline->parsed, pipeline->in.len - pipeline->parsed);
    cake_slice_t result = rest;
    const uint32_t before = demand == NULL ? 0 : demand->replies_before;
    const uint32_t after = demand == NULL ? 0 : demand->replies_after;
    for (uint32_t i = 0; i <= before + after; i++) {
        for (; has_prefix(rest, ">"); pipeline->has_push = true) {
            if (!skip_reply(&rest))
                return false;
        }
        if (i == before)
            result = rest;
        if (!skip_reply(&rest))
            return false;
        if (i == before)
            result.len -= rest.len;
    }
    pipeline->parsed = pipeline->in.len - rest.len;
    if (demand != NULL && demand->batch != NULL)
        cake__put_bytes(&demand->batch->replies, pipeline->in.data, pipeline->parsed);
    if (demand != NULL) {
        pipeline->next++;
        check_reply(pipeline, demand, result);
        return true;
    }
    if (has_prefix(result, "-")) { /* The subscription of the second channel has failed. */
        check_reply(pipeline, pipeline->run->demands[pipeline->first], result);
        return true;
    }
    (void)cake__next_answer(&result);
    if (!has_prefix(cake__next_answer(&result).text, "message")) /* This reply confirms the second channel. */
        return true;
    (void)cake__next_answer(&result);
    const cake__answer_t payload = cake__next_answer(&result);
    cake__put_u16(&pipeline->messages, (uint16_t)payload.number);
    cake__note_of(pipeline->node, CAKE__MARK_NONE, "subscriber %u receives %u", (unsigned)pipeline->first,
                  (unsigned)payload.number);
    return true;
}

/* ---- Connections ------------------------------------------------------------------------------------------------- */

static cake_env_t *env_of(const cake__pipeline_t *pipeline)
{
    return cake__host_env(pipeline->run->host);
}

static void close_stream(void *arg)
{
    cake__pipeline_t *pipeline = arg;
    if (pipeline->stream != NULL)
        env_of(pipeline)->ops->stream_close(pipeline->stream);
}

static void on_connect(void *arg, int err)
{
    cake__pipeline_t *pipeline = arg;
    const cake_slice_t bytes =
        cake__slice(pipeline->out.data, pipeline->held_from != 0 ? pipeline->held_from : pipeline->out.len);
    if (err == 0 && env_of(pipeline)->ops->stream_write(pipeline->stream, &bytes, 1) == 0)
        return;
    for (uint32_t i = pipeline->first; i < pipeline->end && err != 0; i++)
        pipeline->run->demands[i]->outcome = CAKE__DEMAND_REJECTED;
    close_stream(pipeline);
}

static void write_held_bytes(void *arg)
{
    cake__pipeline_t *pipeline = arg;
    if (pipeline->is_closed)
        return;
    const cake_slice_t bytes =
        cake__slice(pipeline->out.data + pipeline->held_from, pipeline->out.len - pipeline->held_from);
    if (env_of(pipeline)->ops->stream_write(pipeline->stream, &bytes, 1) != 0)
        close_stream(pipeline);
}

static void on_buffer(void *arg, void **data, size_t *size)
{
    cake__buf_t *in = &((cake__pipeline_t *)arg)->in;
    *size = cake__buf_reserve(in, READ_BYTES) ? in->capacity - in->len : 0;
    *data = in->data + in->len;
}

static void on_read(void *arg, void *data, intptr_t len)
{
    cake__pipeline_t *pipeline = arg;
    const cake__demand_t *first = pipeline->run->demands[pipeline->first];
    pipeline->in.len += len > 0 ? (size_t)len : 0;
    while (len > 0 && consume_reply(pipeline))
        continue;
    const bool is_subscribed = first->kind == CAKE__DEMAND_SUBSCRIBE && first->outcome == CAKE__DEMAND_SUCCEEDED;
    if (len <= 0 || (pipeline->next == pipeline->end && !is_subscribed))
        close_stream(pipeline);
}

static void on_written(void *pipeline, int err)
{
    if (err != 0)
        close_stream(pipeline);
}

static void release(cake__pipeline_t *pipeline)
{
    pipeline->stream = NULL;
    pipeline->is_closed = true;
    cake__buf_free(&pipeline->in);
    cake__buf_free(&pipeline->out);
}

/* A missing reply needs a cause like an error, unless an impatient client has closed the connection itself. */
static void on_closed(void *arg)
{
    cake__pipeline_t *pipeline = arg;
    cake__consistent_run_t *run = pipeline->run;
    release(pipeline);
    run->crowd -= pipeline->is_of_crowd;
    if (pipeline->next == pipeline->end || pipeline->has_given_up || run->trial->is_over)
        return;
    (void)cake__demand_require(run, pipeline->next, cake__excuse_outage(run, run->demands[pipeline->next]),
                               "has received no reply");
}

static void dial(void *arg)
{
    static const cake_stream_handlers_t handlers = {on_connect, on_buffer, on_read, on_written, on_closed};
    cake__pipeline_t *pipeline = arg;
    if (cake__dial_redis(env_of(pipeline), pipeline->node, &handlers, pipeline, &pipeline->stream) != 0)
        on_closed(pipeline);
}

static void on_impatient(void *arg)
{
    cake__pipeline_t *pipeline = arg;
    pipeline->has_given_up = pipeline->patience_ms < CAKE__PATIENCE_MS;
    if (!pipeline->is_closed)
        env_of(pipeline)->ops->post(env_of(pipeline), &pipeline->hang_up);
}

cake__pipeline_t *cake__pipeline_new(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__pipeline_t *pipeline = cake__sim_alloc(sizeof *pipeline);
    if (run->host == NULL)
        run->host = cake__world_add_host(run->trial->world);
    *pipeline = (cake__pipeline_t){.run = run,
                                   .node = node,
                                   .starts = node->starts,
                                   .first = run->demand_count,
                                   .end = run->demand_count,
                                   .next = run->demand_count,
                                   .dial = {.fn = dial, .arg = pipeline},
                                   .resume = {.fn = write_held_bytes, .arg = pipeline},
                                   .hang_up = {.fn = close_stream, .arg = pipeline},
                                   .in.alloc = &cake__libc_alloc,
                                   .out.alloc = &cake__libc_alloc,
                                   .messages.alloc = &cake__libc_alloc};
    cake__list_init(&pipeline->link);
    cake__list_push_back(&run->pipelines, &pipeline->link);
    return pipeline;
}

/* Returns a tick that is at least this old. */
static uint32_t find_old_tick(const cake__consistent_run_t *run, uint32_t age_ms)
{
    const uint64_t now_ns = cake__world_now_ns(run->trial->world);
    for (uint32_t number = run->demand_count - 1; number > 0; number--) {
        const cake__demand_t *demand = run->demands[number];
        if (demand->staleness_ms == 0 && demand->sent_ns + age_ms * CAKE_NS_PER_MS <= now_ns)
            return demand->sent_tick;
    }
    return 1;
}

cake__demand_t *cake__demand_new(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand)
{
    CAKE_ASSERT(run->demand_count < CAKE__DEMANDS_MAX);
    demand.sent_ns = cake__world_now_ns(run->trial->world);
    demand.sent_tick = ++run->ticks;
    if (demand.staleness_ms != 0)
        demand.sent_tick = find_old_tick(run, demand.staleness_ms);
    demand.number = run->demand_count++;
    run->trial->requests++;
    demand.node = node;
    demand.starts = node->starts;
    return run->demands[demand.number] = memcpy(cake__sim_alloc(sizeof demand), &demand, sizeof demand);
}

uint32_t cake__pipeline_add(cake__pipeline_t *pipeline, cake__demand_t demand)
{
    CAKE_ASSERT(pipeline->end == pipeline->run->demand_count);
    add_commands(pipeline, cake__demand_new(pipeline->run, pipeline->node, demand));
    return pipeline->end++;
}

static void hang_up_after(cake__pipeline_t *pipeline, uint64_t delay_ms)
{
    cake__world_t *world = pipeline->run->trial->world;
    cake__world_at(world, cake__world_now_ns(world) + delay_ms * CAKE_NS_PER_MS, on_impatient, pipeline);
}

void cake__pipeline_send(cake__pipeline_t *pipeline, uint64_t patience_ms)
{
    env_of(pipeline)->ops->post(env_of(pipeline), &pipeline->dial);
    pipeline->patience_ms = patience_ms;
    if (patience_ms != 0)
        hang_up_after(pipeline, patience_ms);
}

void cake__pipeline_hold(cake__pipeline_t *pipeline)
{
    pipeline->held_from = pipeline->out.len;
}

void cake__pipeline_resume(cake__pipeline_t *pipeline)
{
    env_of(pipeline)->ops->post(env_of(pipeline), &pipeline->resume);
    hang_up_after(pipeline, CAKE__PATIENCE_MS);
}

static bool is_pipeline_closed(void *pipeline)
{
    return ((const cake__pipeline_t *)pipeline)->is_closed;
}

void cake__pipeline_await(cake__pipeline_t *pipeline)
{
    (void)cake__world_run_until(pipeline->run->trial->world, is_pipeline_closed, pipeline, CAKE_NEVER);
}

void cake__run_batch(cake__consistent_run_t *run, cake__trial_node_t *node, cake__batch_t *batch)
{
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    cake__buf_clear(&batch->replies);
    (void)cake__pipeline_add(pipeline, (cake__demand_t){.kind = CAKE__DEMAND_BATCH, .batch = batch});
    cake__pipeline_send(pipeline, (uint64_t)batch->count * CAKE__PATIENCE_MS);
    cake__pipeline_await(pipeline);
}

void cake__pipeline_free(cake__pipeline_t *pipeline)
{
    cake__list_remove(&pipeline->link);
    release(pipeline);
    cake__buf_free(&pipeline->messages);
    cake__free(&cake__libc_alloc, pipeline);
}
