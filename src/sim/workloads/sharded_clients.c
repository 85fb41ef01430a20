/* sharded_clients.c sends the requests that span slots (sharded.h), and checks each reply. */
#include "sim/workloads/sharded.h"

#include <stdio.h>
#include <stdlib.h>

#define KEYS_BYTES          960u
#define LASTING_VALUE_BYTES 120u
#define MIXED_REQUESTS_MAX  12u
#define INCREMENT_LUA       "return\tredis.call('INCRBY',KEYS[1],ARGV[1])"
#define AUDIT_LUA                                                                                                      \
    "local\tr,sum={},0;for\ti,k\tin\tipairs(KEYS)\tdo\tr[i]=redis.call('GET',k);sum=sum+(r[i]\tor\t0)\tend;"           \
    "if\tsum~=0\tthen\t" CAKE__FAILING_LUA "end;return\tr"

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* A second token may be created only if the first one has been rejected. */
cake__demand_t cake__draw_spread(cake__consistent_run_t *run)
{
    static const uint8_t weights[CAKE__SPREAD_VERBS] = {
        [CAKE__TRANSFER] = 8,   [CAKE__READ_ACCOUNTS] = 8, [CAKE__SET_CELLS] = 5,    [CAKE__DELETE_CELLS] = 2,
        [CAKE__READ_CELLS] = 6, [CAKE__RENAME_TOKEN] = 6,  [CAKE__COUNT_TOKENS] = 4, [CAKE__ADD_LASTING] = 3,
        [CAKE__COUNT_KEYS] = 1, [CAKE__LIST_LASTING] = 1,  [CAKE__SCAN_LASTING] = 1};
    cake__sharded_run_t *sharded = run->sharded;
    cake__demand_t demand = {.kind = CAKE__DEMAND_SPREAD};
    do
        demand.verb = draw_below(run, CAKE__SPREAD_VERBS);
    while ((sharded->verbs >> demand.verb & 1) == 0 ||
           draw_below(run, weights[CAKE__TRANSFER]) >= weights[demand.verb]);
    if (demand.verb == CAKE__RENAME_TOKEN &&
        (sharded->token == 0 || run->demands[sharded->token]->outcome == CAKE__DEMAND_REJECTED)) {
        demand.verb = CAKE__CREATE_TOKEN;
        sharded->token = run->demand_count;
    }
    if (demand.verb == CAKE__SET_CELLS)
        demand.target = draw_below(run, 3) == 0;
    return demand;
}

typedef struct key_list {
    char text[KEYS_BYTES];
} key_list_t;

/* Returns the keys of a family in a random rotation. The value follows each key. */
static key_list_t list_keys(const cake__consistent_run_t *run, const char *family, unsigned number, unsigned count,
                            const char *value)
{
    key_list_t list = {""};
    const unsigned first = draw_below(run, count);
    for (unsigned i = 0, len = 0; i < count; i++)
        len += (unsigned)snprintf(list.text + len, sizeof list.text - len, " %s%u.%u %s", family, number,
                                  (first + i) % count, value);
    return list;
}

static void add_transfer(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const cake__consistent_run_t *run = pipeline->run;
    const unsigned salt = run->sharded->salt, number = demand->number;
    const unsigned payees = 1 + draw_below(run, 2);
    cake__pipeline_command(pipeline, "MULTI");
    cake__pipeline_command(pipeline, "DECRBY account%u.%u %u", salt, draw_below(run, CAKE__ACCOUNTS), payees * number);
    for (unsigned i = 0; i < payees; i++) {
        const char *command =
            !cake__may_scripts_fail(run) && draw_below(run, 4) == 0 ? "EVAL " INCREMENT_LUA " 1" : "INCRBY";
        cake__pipeline_command(pipeline, "%s account%u.%u %u", command, salt, draw_below(run, CAKE__ACCOUNTS), number);
    }
    cake__pipeline_command(pipeline, "EXEC");
    demand->replies_before = 2 + payees;
}

/* A quarter of the commands that MULTI accepts are sent in a transaction of their own. */
static void add_maybe_queued(cake__pipeline_t *pipeline, cake__demand_t *demand, const char *name, key_list_t keys)
{
    demand->is_queued = draw_below(pipeline->run, 4) == 0;
    if (demand->is_queued)
        cake__pipeline_command(pipeline, "MULTI");
    cake__pipeline_command(pipeline, "%s%s", name, keys.text);
    if (demand->is_queued)
        cake__pipeline_command(pipeline, "EXEC");
    demand->replies_before += demand->is_queued ? 2 : 0;
}

/* The script fails if it sees half of a transfer. No client may get that error, because no such state has existed. */
static void add_account_read(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const cake__consistent_run_t *run = pipeline->run;
    const key_list_t keys = list_keys(run, "account", run->sharded->salt, CAKE__ACCOUNTS, "");
    if (cake__crosses_slots(run) && !cake__may_scripts_fail(run) && demand->number % 2 == 0)
        cake__pipeline_command(pipeline, "EVAL " AUDIT_LUA " %u%s", CAKE__ACCOUNTS, keys.text);
    else
        add_maybe_queued(pipeline, demand, "MGET", keys);
}

static void add_cell_command(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const cake__consistent_run_t *run = pipeline->run;
    const unsigned db = run->sharded->cell_db;
    char value[16] = "";
    if (demand->verb == CAKE__SET_CELLS)
        snprintf(value, sizeof value, "%u", (unsigned)demand->number);
    const key_list_t keys = list_keys(run, "cell", run->sharded->salt, CAKE__CELLS, value);
    demand->replies_before = demand->replies_after = db != 0;
    if (db != 0)
        cake__pipeline_command(pipeline, "SELECT %u", db);
    if (demand->verb == CAKE__SET_CELLS && demand->target == 1)
        cake__pipeline_command(pipeline, "MSETNX%s", keys.text);
    else if (demand->verb == CAKE__DELETE_CELLS && db != 0 && draw_below(run, 2) == 0)
        cake__pipeline_command(pipeline, "FLUSHDB");
    else
        add_maybe_queued(pipeline, demand,
                         demand->verb == CAKE__SET_CELLS    ? "MSET"
                         : demand->verb == CAKE__READ_CELLS ? "MGET"
                                                            : "DEL",
                         keys);
    if (db != 0)
        cake__pipeline_command(pipeline, "SELECT 0");
}

static void add_rename(cake__pipeline_t *pipeline)
{
    const cake__consistent_run_t *run = pipeline->run;
    const unsigned salt = run->sharded->salt, from = draw_below(run, CAKE__TOKEN_NAMES);
    const unsigned to = (from + 1 + draw_below(run, CAKE__TOKEN_NAMES - 1)) % CAKE__TOKEN_NAMES;
    cake__pipeline_command(pipeline, "RENAME%s token%u.%u token%u.%u", draw_below(run, 3) == 0 ? "NX" : "", salt, from,
                           salt, to);
}

static void add_lasting_keys(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    char value[LASTING_VALUE_BYTES + 1];
    snprintf(value, sizeof value, "%0*u", (int)draw_below(pipeline->run, LASTING_VALUE_BYTES),
             (unsigned)demand->number);
    add_maybe_queued(pipeline, demand, "MSET",
                     list_keys(pipeline->run, "lasting", demand->number, CAKE__LASTING_KEYS, value));
}

void cake__add_spread_commands(cake__pipeline_t *pipeline, cake__demand_t *demand)
{
    const cake__consistent_run_t *run = pipeline->run;
    const unsigned salt = run->sharded->salt;
    if (demand->verb >= CAKE__SWAP_DATABASES)
        cake__add_swap_commands(pipeline, demand);
    else if (demand->verb >= CAKE__READ_CACHED)
        cake__add_cache_commands(pipeline, demand);
    else if (demand->verb >= CAKE__WATCH_MISSING)
        cake__add_watch_commands(pipeline, demand);
    else if (demand->verb > CAKE__SPREAD_VERBS)
        cake__add_program_commands(pipeline, demand);
    else if (demand->verb == CAKE__TRANSFER)
        add_transfer(pipeline, demand);
    else if (demand->verb == CAKE__READ_ACCOUNTS)
        add_account_read(pipeline, demand);
    else if (demand->verb <= CAKE__READ_CELLS)
        add_cell_command(pipeline, demand);
    else if (demand->verb == CAKE__CREATE_TOKEN)
        cake__pipeline_command(pipeline, "RPUSH token%u.0 a b c", salt);
    else if (demand->verb == CAKE__RENAME_TOKEN)
        add_rename(pipeline);
    else if (demand->verb == CAKE__COUNT_TOKENS)
        add_maybe_queued(pipeline, demand, "EXISTS", list_keys(run, "token", salt, CAKE__TOKEN_NAMES, ""));
    else if (demand->verb == CAKE__ADD_LASTING)
        add_lasting_keys(pipeline, demand);
    else if (demand->verb == CAKE__COUNT_KEYS)
        cake__pipeline_command(pipeline, "DBSIZE");
    else if (demand->verb == CAKE__LIST_LASTING)
        cake__pipeline_command(pipeline, "KEYS lasting*");
    else
        cake__pipeline_command(pipeline, "SCAN %llu MATCH lasting* COUNT %u", (unsigned long long)demand->cursor,
                               20 + draw_below(run, 200));
}

/* ---- Mixed pipelines --------------------------------------------------------------------------------------------- */

/* SELECT would end the item, so the requests use only the logs of database 0. Log 0 is always among them. */
static unsigned draw_log(const cake__consistent_run_t *run)
{
    const unsigned log = draw_below(run, CAKE__LOGS);
    return 1u << (run->log_dbs[log] == 0 ? log : 0);
}

/* An append to log 0 also publishes a message, so a single command never appends there. */
static cake__demand_t draw_mixed(cake__consistent_run_t *run)
{
    const unsigned choice = draw_below(run, 10), log = draw_log(run);
    const unsigned appends = draw_below(run, 3) == 0 ? 0 : log;
    if (choice < 3)
        return cake__draw_spread(run);
    if (choice == 3)
        return (cake__demand_t){.kind = CAKE__DEMAND_PUBLISH};
    if (choice == 4)
        return (cake__demand_t){.kind = CAKE__DEMAND_SCRIPT, .reads = log, .appends = appends};
    if (choice < 8)
        return (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .reads = draw_log(run), .appends = appends};
    return (cake__demand_t){.kind = CAKE__DEMAND_COMMAND, .reads = appends > 1 ? 0 : log, .appends = appends & ~1u};
}

void cake__send_mixed_pipeline(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    for (uint32_t count = 2 + draw_below(run, MIXED_REQUESTS_MAX - 1); count > 0; count--) {
        const uint32_t number = cake__pipeline_add(pipeline, draw_mixed(run));
        if (draw_below(run, 4) != 0)
            continue;
        cake__pipeline_command(pipeline, "PING");
        run->demands[number]->replies_after++;
    }
    cake__pipeline_send(pipeline, CAKE__PATIENCE_MS);
}

/* ---- Scans ------------------------------------------------------------------------------------------------------- */

static bool has_verb(const cake__demand_t *demand, cake__spread_verb_t verb)
{
    return demand->kind == CAKE__DEMAND_SPREAD && demand->verb == verb;
}

static bool precedes(const cake__demand_t *earlier, const cake__demand_t *later)
{
    return earlier->outcome == CAKE__DEMAND_SUCCEEDED && earlier->reply_tick < later->sent_tick;
}

bool cake__note_scanned(cake__consistent_run_t *run, cake__demand_t *first, cake_slice_t key)
{
    char text[32], *dot;
    snprintf(text, sizeof text, "%.*s", (int)key.len, (const char *)key.data);
    const unsigned long number = strtoul(text + strcspn(text, "0123456789"), &dot, 10);
    cake__demand_t *writer = number < run->demand_count ? run->demands[number] : NULL;
    if (writer == NULL || !has_verb(writer, CAKE__ADD_LASTING))
        return cake__demand_require(run, first->number, false, "has scanned a key that no client has written");
    if (first->scanned == NULL)
        first->scanned = cake__sim_alloc(CAKE__DEMANDS_MAX);
    const unsigned bit = 1u << (dot[1] - '0');
    const bool is_repeated = (first->scanned[number] & bit) != 0;
    first->scanned[number] |= (uint8_t)bit;
    writer->is_found = true;
    return is_repeated;
}

void cake__check_complete_scan(cake__consistent_run_t *run, const cake__demand_t *first)
{
    char problem[64];
    for (uint32_t i = 1; i < first->number; i++) {
        if (!has_verb(run->demands[i], CAKE__ADD_LASTING) || !precedes(run->demands[i], first) ||
            (first->scanned != NULL && first->scanned[i] == (1u << CAKE__LASTING_KEYS) - 1))
            continue;
        snprintf(problem, sizeof problem, "has scanned all keys, but has missed a key of request %u", (unsigned)i);
        (void)cake__demand_require(run, first->number, false, problem);
    }
}

static void check_listed_keys(cake__consistent_run_t *run, cake__demand_t *first, cake_slice_t bytes)
{
    for (int64_t left = cake__next_answer(&bytes).number; left > 0; left--) {
        const bool is_repeated = cake__note_scanned(run, first, cake__next_answer(&bytes).text);
        (void)cake__demand_require(run, first->number, !is_repeated || first->verb == CAKE__SCAN_LASTING,
                                   "has listed a key twice");
    }
}

/* A cursor is valid only in the process that has returned it, so a scan ends when its node restarts. */
static void continue_scan(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes)
{
    cake__demand_t *first = demand->target != 0 ? run->demands[demand->target] : demand;
    (void)cake__next_answer(&bytes);
    const uint64_t cursor = (uint64_t)cake__next_answer(&bytes).number;
    check_listed_keys(run, first, bytes);
    if (first->node->starts != first->starts)
        return;
    if (cursor == 0)
        cake__check_complete_scan(run, first);
    else if (cake__may_send_more(run))
        (void)cake__send_alone(
            run, first->node,
            (cake__demand_t){
                .kind = CAKE__DEMAND_SPREAD, .verb = demand->verb, .target = first->number, .cursor = cursor},
            CAKE__PATIENCE_MS);
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static void check_accounts(cake__consistent_run_t *run, const cake__demand_t *demand, cake_slice_t bytes)
{
    int64_t sum = 0;
    for (int64_t left = cake__next_answer(&bytes).number; left > 0; left--) {
        const size_t len = bytes.len;
        const cake__answer_t balance = cake__next_answer(&bytes);
        sum += len - bytes.len == strlen("$-1\r\n") ? 0 : balance.number; /* A balance of -1 has a longer reply. */
    }
    (void)cake__demand_require(run, demand->number, sum == 0, "has read accounts whose sum is not 0");
}

static void check_cells(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes)
{
    (void)cake__next_answer(&bytes);
    const int64_t number = cake__next_answer(&bytes).number;
    for (unsigned i = 1; i < CAKE__CELLS; i++)
        (void)cake__demand_require(run, demand->number, cake__next_answer(&bytes).number == number,
                                   "has read cells that differ");
    demand->element = number < 0 ? 0 : (uint32_t)number;
}

/* A rename that runs during DBSIZE can hide the token, so only the lasting keys give a bound. */
static void check_key_count(cake__consistent_run_t *run, const cake__demand_t *demand, int64_t count)
{
    int64_t least = 0;
    for (uint32_t i = 1; i < demand->number; i++)
        least +=
            has_verb(run->demands[i], CAKE__ADD_LASTING) && precedes(run->demands[i], demand) ? CAKE__LASTING_KEYS : 0;
    (void)cake__demand_require(run, demand->number, count >= least, "has counted too few keys");
}

static void check_token_count(cake__consistent_run_t *run, const cake__demand_t *demand, int64_t count)
{
    const uint32_t token = run->sharded->token;
    (void)cake__demand_require(run, demand->number, count <= 1, "has found the token twice");
    (void)cake__demand_require(run, demand->number, count > 0 || token == 0 || !precedes(run->demands[token], demand),
                               "has not found the token");
}

void cake__check_spread_reply(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes)
{
    if (demand->verb >= CAKE__SWAP_DATABASES) {
        cake__check_swap_reply(run, demand, bytes);
        return;
    }
    if (demand->verb >= CAKE__READ_CACHED) {
        cake__check_cache_reply(run, demand);
        return;
    }
    if (demand->verb >= CAKE__WATCH_MISSING) {
        cake__check_watch_reply(run, demand, bytes);
        return;
    }
    if (demand->verb == CAKE__RUN_PROGRAM) {
        cake__keep_program_reply(demand, bytes);
        return;
    }
    if (demand->is_queued)
        (void)cake__next_answer(&bytes);
    const cake__answer_t answer = cake__next_answer(&(cake_slice_t){bytes.data, bytes.len});
    (void)cake__demand_require(run, demand->number, answer.kind != '-', "has failed inside a transaction");
    if (demand->verb == CAKE__READ_ACCOUNTS)
        check_accounts(run, demand, bytes);
    else if (demand->verb == CAKE__SET_CELLS && answer.kind == ':' && answer.number == 0)
        demand->outcome = CAKE__DEMAND_REJECTED;
    else if (demand->verb == CAKE__DELETE_CELLS)
        (void)cake__demand_require(run, demand->number, answer.number % CAKE__CELLS == 0,
                                   "has deleted only some cells");
    else if (demand->verb == CAKE__READ_CELLS)
        check_cells(run, demand, bytes);
    else if (demand->verb == CAKE__COUNT_TOKENS)
        check_token_count(run, demand, answer.number);
    else if (demand->verb == CAKE__COUNT_KEYS)
        check_key_count(run, demand, answer.number);
    else if (demand->verb == CAKE__SCAN_LASTING)
        continue_scan(run, demand, bytes);
    if (demand->verb != CAKE__LIST_LASTING)
        return;
    check_listed_keys(run, demand, bytes);
    cake__check_complete_scan(run, demand);
}

/* ---- The history of the cells ------------------------------------------------------------------------------------ */

/* Returns the latest tick at which a write was sent that has succeeded before the read, or 0. */
static uint32_t latest_write_before(const cake__consistent_run_t *run, const cake__demand_t *read)
{
    uint32_t tick = 0;
    for (uint32_t i = 1; i < read->number; i++) {
        const cake__demand_t *write = run->demands[i];
        if ((has_verb(write, CAKE__SET_CELLS) || has_verb(write, CAKE__DELETE_CELLS)) && precedes(write, read))
            tick = write->sent_tick;
    }
    return tick;
}

/* A write explains a read if it may have run, and no other write lies entirely between the two. */
static bool is_explained(const cake__consistent_run_t *run, const cake__demand_t *read)
{
    const uint32_t overwrite_tick = latest_write_before(run, read);
    for (uint32_t i = 1; i < run->demand_count && run->demands[i]->sent_tick < read->reply_tick; i++) {
        const cake__demand_t *write = run->demands[i];
        const bool has_value = read->element == 0 ? has_verb(write, CAKE__DELETE_CELLS)
                                                  : has_verb(write, CAKE__SET_CELLS) && i == read->element;
        if (has_value && (write->outcome == CAKE__DEMAND_UNCERTAIN ||
                          (write->outcome == CAKE__DEMAND_SUCCEEDED && write->reply_tick > overwrite_tick)))
            return true;
    }
    return read->element == 0 && overwrite_tick == 0;
}

void cake__check_cell_history(cake__consistent_run_t *run)
{
    for (uint32_t i = 1; i < run->demand_count; i++) {
        const cake__demand_t *read = run->demands[i];
        if (has_verb(read, CAKE__READ_CELLS) && read->outcome == CAKE__DEMAND_SUCCEEDED)
            (void)cake__demand_require(run, i, is_explained(run, read), "has read cells that are stale or uncommitted");
    }
}
