#include "resp/modes/consistent/node/lookahead.h"

#include "resp/commands/slots.h"
#include "resp/modes/consistent/node/forward.h"
#include "resp/session/multi.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"
#include "store/frontend.h"

#define PIPELINE_UNITS    1024u
#define PIPELINE_BYTES    (256u << 10)
#define SEARCHED_COMMANDS 16u
#define MULTI_COMMAND     "*1\r\n$5\r\nMULTI\r\n"

/* Offsets count the bytes of the session's input from the current command on. */
typedef struct {
    cake__session_t *session;
    cake_slice_t input;
    cake__lookahead_t found;
    cake__buf_t *buffer;
    size_t copied; /* The body consists of the buffer, and the input between this offset and the next one. */
    size_t units_end;
    size_t at; /* The next command begins at this offset. */
    uint64_t position;
    bool has_caching_flag;
    bool has_ping; /* A caching client has sent PING before the next command. */
    bool is_sharded;

    /* The remaining members describe the command that was read last. */
    const cake__command_t *command;
    cake_slice_t bytes;
    cake_slice_t key; /* This is the first argument after the name. */
    size_t argc;
    cake__resp_request_t request; /* The request has no arguments unless the command has been parsed in full. */
} scan_t;

/* This struct sums up the commands of one unit. */
typedef struct {
    uint64_t pushed;
    cake_slice_t pushed_key;
    bool pops; /* A command takes an element from a key for which clients of this node wait. */
    bool may_write;
    bool may_read;
    bool needs_leader;
} unit_t;

/* ---- Reading commands -------------------------------------------------------------------------------------------- */

/* The command must be a complete array in RESP. */
static size_t count_arguments(const uint8_t *command)
{
    size_t count = 0;
    while (*++command != '\r')
        count = count * 10 + (size_t)(*command - '0');
    return count;
}

static size_t parse_command(scan_t *scan, cake_slice_t bytes)
{
    static const cake__resp_limits_t limits = {PIPELINE_BYTES, PIPELINE_BYTES, PIPELINE_BYTES, false};
    size_t used = 0;
    if (bytes.len > 0 && cake__resp_read(&scan->request, &limits, bytes, &used) == 0 && scan->request.argc > 0)
        return used;
    cake__resp_free(&scan->request);
    scan->request = (cake__resp_request_t){.alloc = scan->session->context->alloc};
    return 0;
}

/* Advances by one command. Returns false if that command is incomplete, long or unknown. */
static bool read_command(scan_t *scan)
{
    const cake_slice_t left = cake__slice((const uint8_t *)scan->input.data + scan->at, scan->input.len - scan->at);
    cake_slice_t args[CAKE__RESP_PEEKED];
    size_t len = left.len == 0 ? 0 : cake__resp_peek(left, args);
    scan->request.argc = 0;
    if (len > 0) {
        scan->argc = count_arguments(left.data);
    } else if ((len = parse_command(scan, left)) > 0) {
        scan->argc = scan->request.argc;
        args[0] = scan->request.argv[0];
        args[1] = scan->request.argv[scan->argc > 1];
    } else {
        return false;
    }
    scan->command = cake__command_find(&scan->session->context->runtime.table, args[0]);
    scan->bytes = cake__slice(left.data, len);
    scan->key = args[1];
    scan->at += len;
    scan->position++;
    return scan->command != NULL;
}

static bool is_named(const cake__command_t *command, const char *name)
{
    return strcmp(command->name, name) == 0;
}

static bool has_rights(scan_t *scan)
{
    const cake__resp_request_t *request = &scan->request;
    return cake__has_all_rights(scan->session) ||
           (cake__arity_fits(scan->command, scan->argc) &&
            (request->argc > 0 || parse_command(scan, scan->bytes) > 0) &&
            cake__would_have_rights(scan->session, request->argv, request->argc));
}

/* Returns whether the session would accept the command that was read last. */
static bool passes_checks(scan_t *scan)
{
    const cake__resp_request_t *request = &scan->request;
    if (!cake__arity_fits(scan->command, scan->argc))
        return false;
    if (cake__has_all_rights(scan->session) && scan->command->subcommands == NULL && !scan->is_sharded)
        return true;
    if (request->argc == 0 && parse_command(scan, scan->bytes) == 0)
        return false;
    cake__buf_t discarded = {.err = CAKE_ETOOBIG}; /* A buffer that has failed accepts no bytes. */
    cake__resp_call_t call = cake__call_with(scan->session, scan->command, request->argv, request->argc);
    const cake__command_t *subcommand = call.caller->subcommand;
    call.reply.out = &discarded;
    scan->session->access.is_probing = true;
    const bool has_subcommand = cake__subcommand_check(&call);
    scan->session->access.is_probing = false;
    call.caller->subcommand = subcommand;
    return has_subcommand && has_rights(scan) && (!scan->is_sharded || cake__consistent_queue_rejection(&call) == NULL);
}

/* ---- Kinds of commands ------------------------------------------------------------------------------------------- */

static bool runs_on_leader(const cake__command_t *command)
{
    return (command->flags & CMD_NO_QUEUE) == 0 && (cake__needs_data(command) || cake__may_write(command));
}

static bool only_replies(const cake__command_t *command)
{
    return command->group == GROUP_CONNECTION && (is_named(command, "ping") || is_named(command, "echo"));
}

/* The leader leaves a gap for a command of the connection, and SELECT would change the database of later units. */
static bool fits_transaction(const cake__command_t *command)
{
    return (runs_on_leader(command) || only_replies(command)) && (command->flags & (CMD_NO_MULTI | CMD_ON_LOOP)) == 0;
}

/* Only the leader knows the cursors of scans, and the idle times that OBJECT reports and TOUCH resets. */
static bool suits_replica(const cake__command_t *command)
{
    if (!cake__only_reads(command) || !cake__has_keys(command) || command->subcommands != NULL ||
        (command->flags & (CMD_MAY_WRITE | CMD_INDIRECT | CMD_BLOCKING)) != 0)
        return false;
    return command->group == GROUP_STRING || !(is_named(command, "touch") || strcmp(command->name + 1, "scan") == 0);
}

static bool may_bypass_port(const scan_t *scan)
{
    const cake__session_t *session = scan->session;
    return !session->is_cluster || session->context->host->may_bypass_port(session, scan->command, scan->bytes);
}

/* ---- Units ------------------------------------------------------------------------------------------------------- */

static void add_command(const cake__session_t *session, const cake__command_t *command, cake_slice_t key, size_t argc,
                        unit_t *unit)
{
    unit->may_write |= cake__may_write(command);
    unit->may_read |= (command->flags & (CMD_READONLY | CMD_INDIRECT)) != 0;
    unit->needs_leader = unit->needs_leader || !suits_replica(command);
    if ((command->flags & CMD_WRITE) == 0 || !cake__is_key_awaited(&session->context->waiters, key))
        return;
    if ((command->flags & CMD_ATOMIC) != 0) {
        unit->pops = true;
        return;
    }
    unit->pushed += cake__max_u64(argc, 3) - 2;
    if (cake__may_grow(command) && command->group != GROUP_STRING && command->group != GROUP_GENERIC)
        unit->pushed_key = cake__awaited_key(&session->context->waiters, key);
}

static bool will_cache(const scan_t *scan)
{
    const cake__tracking_t *tracking = &scan->session->tracking;
    return !tracking->is_broadcast && cake__tracking_applies(tracking, scan->has_caching_flag);
}

/* Adds the unit that begins at `start`, and ends with the command that was read last. */
static void add_unit(scan_t *scan, size_t start, const unit_t *unit)
{
    cake__lookahead_t *found = &scan->found;
    if (start != scan->units_end) {
        cake__put_bytes(scan->buffer, (const uint8_t *)scan->input.data + scan->copied, scan->units_end - scan->copied);
        scan->copied = start;
    }
    scan->units_end = scan->at;
    found->units++;
    found->last_position = scan->position;
    found->pushed += unit->pushed;
    if (unit->pushed_key.data != NULL)
        found->pushed_key = unit->pushed_key;
    found->may_write |= unit->may_write;
    found->is_tracked |= unit->may_read && will_cache(scan);
    found->has_ping = scan->has_ping;
    found->suits_replica &= !unit->needs_leader;
    scan->has_caching_flag = false;
}

/* In Redis, a push serves the blocked clients before the next command runs. An item therefore ends between a push to a
 * key for which clients of this node wait, and a pop from such a key. */
static bool would_overtake(const scan_t *scan, const unit_t *unit)
{
    return unit->pops && scan->found.pushed > 0;
}

/* The node starts to track the keys of an item after its last reply, which is too late if a PING among those replies
 * has to follow the invalidations of the item's own writes. */
static bool would_outrun_ping(const scan_t *scan, const unit_t *unit)
{
    return scan->has_ping && (scan->found.may_write || unit->may_write) &&
           (scan->found.is_tracked || (unit->may_read && will_cache(scan)));
}

/* The result of a blocked command does not say which effects the earlier writes of a caching client have had. */
static bool take_command(scan_t *scan, size_t start)
{
    unit_t unit = {0};
    if (!may_bypass_port(scan) ||
        (scan->found.may_write && scan->session->tracking.is_on && (scan->command->flags & CMD_BLOCKING) != 0))
        return false;
    add_command(scan->session, scan->command, scan->key, scan->argc, &unit);
    if (would_overtake(scan, &unit)) {
        scan->found.yielding_position = scan->position;
        return false;
    }
    if (would_outrun_ping(scan, &unit))
        return false;
    add_unit(scan, start, &unit);
    return true;
}

/* EXEC ends the watches, so a transaction with watches is an item of its own. */
static bool allows_transactions(const scan_t *scan)
{
    const cake__session_t *session = scan->session;
    return scan->found.has_transactions || (session->interests.counts[CAKE__WATCHED] == 0 &&
                                            cake__store_understands(session->context->store, CAKE__FEATURE_PIPELINES));
}

/* MULTI was read last. */
static bool take_transaction(scan_t *scan, size_t start)
{
    unit_t unit = {0};
    bool has_data = false;
    if (!allows_transactions(scan) || !passes_checks(scan))
        return false;
    while (scan->at - start < PIPELINE_BYTES && read_command(scan) && passes_checks(scan)) {
        if (scan->command->role == ROLE_EXEC) {
            if (!has_data || would_overtake(scan, &unit) || would_outrun_ping(scan, &unit))
                return false;
            add_unit(scan, start, &unit);
            scan->found.has_transactions = true;
            return true;
        }
        if (!fits_transaction(scan->command) || !may_bypass_port(scan))
            return false;
        has_data |= runs_on_leader(scan->command);
        add_command(scan->session, scan->command, scan->key, scan->argc, &unit);
    }
    return false;
}

static bool skip_local_command(scan_t *scan)
{
    const cake__tracking_t *tracking = &scan->session->tracking;
    if (only_replies(scan->command)) {
        const bool is_ping = tracking->is_on && scan->command->role == ROLE_PING;
        /* An item for the home group alone cannot cover the keys that the client has cached from the shards. */
        if (is_ping && !scan->is_sharded && atomic_load(&scan->session->context->consistent->sharding.dbs) != 0)
            return false;
        scan->has_ping |= is_ping;
        scan->has_caching_flag = false;
        return passes_checks(scan);
    }
    if (scan->command->role != ROLE_CLIENT || scan->argc != 3 || !cake__arg_is(scan->key, "caching") ||
        !(tracking->opts_in || tracking->opts_out) || !passes_checks(scan))
        return false;
    scan->has_caching_flag = true;
    return cake__arg_is(scan->request.argv[2], tracking->opts_in ? "yes" : "no");
}

/* An older leader does not report whether an item with cached reads has effects. */
static void take_further_units(scan_t *scan)
{
    if (scan->session->tracking.is_on &&
        !cake__store_understands(scan->session->context->store, CAKE__FEATURE_PIPELINES))
        return;
    while (scan->found.units < PIPELINE_UNITS && scan->at < cake__min_u64(scan->input.len, PIPELINE_BYTES)) {
        const size_t start = scan->at;
        if (!read_command(scan))
            return;
        if (runs_on_leader(scan->command)) {
            /* A route may divide or rewrite the command, so that no leader could check its rights. */
            if ((scan->is_sharded && !has_rights(scan)) || !take_command(scan, start))
                return;
        } else if (is_named(scan->command, "multi")) {
            if (!take_transaction(scan, start))
                return;
        } else if (!skip_local_command(scan)) {
            return;
        }
    }
}

/* ---- The first unit ---------------------------------------------------------------------------------------------- */

static bool is_queued_fit(const cake__resp_call_t *call)
{
    return call->command != NULL && fits_transaction(call->command);
}

/* Returns false if there is no memory. */
static bool add_queued_commands(scan_t *scan, unit_t *unit)
{
    cake__session_t *session = scan->session;
    for (size_t i = 0, at = session->state.multi.from; i < session->state.multi.count; i++) {
        if (!cake__multi_read(session, &scan->request, &at))
            return false;
        const cake__resp_call_t call = cake__call_of(session, scan->request.argv, scan->request.argc);
        add_command(session, call.command, call.argv[call.argc > 1], call.argc, unit);
    }
    return true;
}

/* A transaction that is an item of its own has no units, but a blocked client can still share its commit. */
static void find_pushed_key(scan_t *scan)
{
    const cake__session_t *session = scan->session;
    unit_t unit = {0};
    if (cake__waiters_exist(&session->context->waiters) && session->state.multi.count <= SEARCHED_COMMANDS &&
        cake__multi_all(scan->session, is_queued_fit) && add_queued_commands(scan, &unit))
        scan->found.pushed_key = unit.pushed_key;
}

/* The session has already checked and queued the commands, and is at their EXEC. */
static bool take_queued_transaction(scan_t *scan)
{
    cake__session_t *session = scan->session;
    const cake__multi_t *multi = &session->state.multi;
    unit_t unit = {0};
    if ((multi->writes && session->command_len >= scan->input.len) || multi->db == CAKE__NO_DB ||
        session->queued.len - multi->from > PIPELINE_BYTES || !allows_transactions(scan) ||
        !cake__multi_all(session, is_queued_fit))
        return false;
    if (!add_queued_commands(scan, &unit) || !read_command(scan))
        return false;
    cake__put_bytes(scan->buffer, MULTI_COMMAND, strlen(MULTI_COMMAND));
    cake__put_bytes(scan->buffer, session->queued.data + multi->from, session->queued.len - multi->from);
    add_unit(scan, 0, &unit);
    scan->found.has_transactions = true;
    return true;
}

/* Returns the length of the current command if the client has sent it as an array, and otherwise 0. */
static size_t measure_long_command(const scan_t *scan, const cake__resp_call_t *call)
{
    const cake_slice_t last = call->argv[call->argc - 1];
    const uint8_t *start = scan->input.data;
    const uintptr_t end = (uintptr_t)last.data - (uintptr_t)start + last.len + 2;
    const bool is_array = scan->input.len > 0 && *start == '*' && end > last.len && end <= scan->input.len;
    return is_array && count_arguments(start) == call->argc ? end : 0;
}

/* The command is long, may not be pipelined, or differs from the client's bytes because the Cluster port has
 * rewritten it. */
static void take_lone_command(scan_t *scan, const cake__resp_call_t *call)
{
    const cake__reply_t to = {.out = scan->buffer, .version = 2};
    const size_t len = measure_long_command(scan, call);
    unit_t unit = {0};
    scan->at = len > PIPELINE_BYTES ? len : 0;
    scan->position = 1;
    if (scan->at == 0) {
        cake__reply_array(&to, call->argc);
        for (size_t i = 0; i < call->argc; i++)
            cake__reply_bulk(&to, call->argv[i]);
    }
    add_command(scan->session, call->command, call->argv[call->argc > 1], call->argc, &unit);
    add_unit(scan, 0, &unit);
}

/* Works like read_command for the current command, which the session has parsed. The Cluster port may rewrite it. */
static bool read_current_command(scan_t *scan, const cake__resp_call_t *call)
{
    if (scan->session->is_cluster || scan->session->command_len > PIPELINE_BYTES)
        return read_command(scan);
    scan->command = call->command;
    scan->bytes = cake__slice(scan->input.data, scan->session->command_len);
    scan->key = call->argv[call->argc > 1];
    scan->argc = call->argc;
    scan->at = scan->bytes.len;
    scan->position = 1;
    return true;
}

static void take_units(scan_t *scan, const cake__resp_call_t *call)
{
    const cake__session_t *session = scan->session;
    const bool is_alone = session->state.blocked_until_ms != 0 || session->context->pause != CAKE__PAUSE_NONE;
    if (call->command->role == ROLE_EXEC) {
        if (!is_alone && take_queued_transaction(scan))
            take_further_units(scan);
        else
            find_pushed_key(scan);
        if (scan->found.units == 1 && !scan->found.suits_replica)
            scan->found.units = 0;
    } else if (!read_current_command(scan, call) || !runs_on_leader(scan->command) || !take_command(scan, 0)) {
        take_lone_command(scan, call);
    } else if (!is_alone) {
        take_further_units(scan);
    }
}

cake__lookahead_t cake__look_ahead(const cake__resp_call_t *call, cake__buf_t *buffer)
{
    cake__session_t *session = cake__session_of(call);
    const forward_t *forward = session->consistent->forward;
    scan_t scan = {.session = session,
                   .input =
                       cake__slice(session->in.data + session->state.offset, session->in.len - session->state.offset),
                   .found.suits_replica = true,
                   .buffer = buffer,
                   .has_caching_flag = session->state.has_caching_flag,
                   .is_sharded = (forward != NULL && forward->needs_route) ||
                                 cake__consistent_is_sharded(session->context->consistent, session->state.db),
                   .request.alloc = session->context->alloc};
    take_units(&scan, call);
    if (scan.request.capacity > 0 || scan.request.line.data != NULL)
        cake__resp_free(&scan.request);
    const cake_slice_t rest = cake__slice((const uint8_t *)scan.input.data + scan.copied, scan.units_end - scan.copied);
    if (buffer->len > 0)
        cake__put_bytes(buffer, rest.data, rest.len);
    scan.found.body = buffer->len > 0 ? cake__buf_slice(buffer) : rest;
    return scan.found;
}

/* No command blocks inside a transaction. */
uint64_t cake__find_last_blocking(const cake__session_t *session, uint64_t count)
{
    cake__resp_request_t request = {.alloc = session->context->alloc};
    bool is_in_multi = session->state.is_in_multi;
    size_t at = session->state.offset, used = 0;
    uint64_t last = 0;
    for (uint64_t position = 1; position <= count; position++, at += used) {
        const cake_slice_t left = cake__slice(session->in.data + at, session->in.len - at);
        if (cake__resp_read(&request, &cake__resp_widest_limits, left, &used) != 0 || request.argc == 0)
            break;
        const cake__command_t *command = cake__command_find(&session->context->runtime.table, request.argv[0]);
        if (command == NULL)
            continue;
        is_in_multi = is_in_multi ? command->role != ROLE_EXEC : is_named(command, "multi");
        if (!is_in_multi && (cake__command_flags(command, request.argv, request.argc) & CMD_BLOCKING) != 0)
            last = position;
    }
    cake__resp_free(&request);
    return last;
}
