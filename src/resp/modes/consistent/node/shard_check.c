/* A *unit* is a command, a script or a MULTI block. It can need a transaction across shards as soon as its keys are in
 * two hash slots. The undeclared keys of a script are found in the trace of its commands (trace.h), which has their
 * arguments while a check runs. */
#include "resp/modes/consistent/node/shard_check.h"

#include "resp/commands/args.h"
#include "resp/commands/slots.h"
#include "resp/modes/consistent/formats/trace.h"
#include "resp/modes/consistent/node/consistent.h"
#include "resp/session/multi.h"
#include "store/frontend.h"

#define ROWS_MAX      256u /* This number exceeds the possible combinations of a command, a reason and MULTI. */
#define EXAMPLE_BYTES 200u
#define WORD_BYTES    48u
#define TAG_BYTES     (WORD_BYTES + sizeof "{}")

#define SEVERAL_SLOTS  "the keys are in several hash slots"
#define UNDECLARED_KEY "the script uses an undeclared key of another hash slot"
#define WATCHED_KEY    "a watched key is in another hash slot"
#define SORT_PATTERN   "a pattern of BY or GET lacks the hash tag of the sorted key"
#define SEVERAL_DBS    "the keys are in several databases"
#define ALL_SHARDS     "a command covers the whole database"

typedef struct words {
    const cake__command_t *command;
    const cake_slice_t *argv;
    size_t argc;
} words_t;

typedef struct cake__shard_check {
    unsigned db;
    uint64_t until_ns;
    uint64_t commands, cross_shard_commands;
    size_t rejection_count, cost_count;
    cake_redis_rejection_t rejections[ROWS_MAX];
    cake_redis_cost_t costs[ROWS_MAX];
    char rejected_examples[ROWS_MAX][EXAMPLE_BYTES];
    char costly_examples[ROWS_MAX][EXAMPLE_BYTES];
    char tags[ROWS_MAX][TAG_BYTES];
} check_t;

/* This struct describes the part of a unit that has been examined. */
typedef struct unit {
    cake__resp_context_t *context;
    check_t *check;
    bool is_multi;
    int64_t db;         /* The current command has selected this database. */
    int64_t script_db;  /* The current script has begun in this database. */
    bool is_involved;   /* The current command uses the observed database. */
    bool is_rejected;   /* The current command or script has been counted as rejected, which happens once. */
    uint64_t commands;  /* So many commands use that database. Those within scripts do not count. */
    bool has_other_db;  /* The unit uses keys of another database. */
    unsigned slot;      /* The first key is in this slot. The value is CAKE__NO_SLOT before that key. */
    const char *reason; /* The pointer is NULL while one shard certainly suffices. */
    bool is_incurable;  /* No hash tag would help. */
    bool has_own_tag;   /* A key has a hash tag, which is in `tag`. Otherwise `tag` is the keys' common prefix. */
    char tag[WORD_BYTES];
    size_t tag_len;
    char example[EXAMPLE_BYTES];
} unit_t;

/* ---- Examples and hash tags -------------------------------------------------------------------------------------- */

static bool is_printable(uint8_t byte)
{
    return byte >= ' ' && byte <= '~';
}

static void append_text(char example[EXAMPLE_BYTES], const char *text)
{
    const size_t len = strlen(example);
    (void)snprintf(example + len, EXAMPLE_BYTES - len, "%s%s", len == 0 ? "" : " ", text);
}

static void append_word(char example[EXAMPLE_BYTES], cake_slice_t word)
{
    char text[WORD_BYTES + sizeof "..."] = "";
    const uint8_t *bytes = word.data;
    for (size_t i = 0; i < word.len && i < WORD_BYTES; i++)
        text[i] = (char)(is_printable(bytes[i]) ? bytes[i] : '?');
    if (word.len > WORD_BYTES)
        memcpy(text + WORD_BYTES, "...", sizeof "...");
    append_text(example, text);
}

/* An example has the name of the command, the script and the keys. It omits the values, which may be secret. */
static void append_command(char example[EXAMPLE_BYTES], const words_t *words)
{
    append_word(example, words->argv[0]);
    if (cake__runs_scripts(words->command) && words->argc > 1)
        append_word(example, words->argv[1]);
    for (size_t at = 0; (at = cake__command_next_key(words->command, words->argv, words->argc, at)) != 0;)
        append_word(example, words->argv[at]);
}

/* Shortens the example so that it has room for the command that has caused the cost or the rejection. */
static void append_culprit(char example[EXAMPLE_BYTES], const char *conjunction, const words_t *words)
{
    if (strlen(example) > EXAMPLE_BYTES / 2)
        memcpy(example + EXAMPLE_BYTES / 2, "...", sizeof "...");
    if (example[0] != '\0')
        append_text(example, conjunction);
    append_command(example, words);
}

/* The word "user:12" has two parts, "user" and "12". */
static bool is_in_part(cake_slice_t word, size_t at)
{
    const uint8_t byte = at < word.len ? ((const uint8_t *)word.data)[at] : 0;
    return (byte >= '0' && byte <= '9') || (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z');
}

/* Returns the number of leading bytes that a suggested hash tag can contain. */
static size_t measure_tag(cake_slice_t word)
{
    const uint8_t *bytes = word.data;
    size_t len = 0;
    while (len < word.len && len < WORD_BYTES && is_printable(bytes[len]) && bytes[len] != '{' && bytes[len] != '}')
        len++;
    return len;
}

/* Returns the hash tag of the key if it can be suggested, and otherwise an empty slice. */
static cake_slice_t find_own_tag(cake_slice_t key)
{
    const char *open = key.len == 0 ? NULL : memchr(key.data, '{', key.len);
    if (open == NULL)
        return cake__slice(NULL, 0);
    const cake_slice_t rest = cake__slice(open + 1, key.len - (size_t)(open + 1 - (const char *)key.data));
    const size_t len = measure_tag(rest);
    return cake__slice(rest.data, len < rest.len && open[1 + len] == '}' ? len : 0);
}

/* The suggestion is the first tag that a key already has. Otherwise, it consists of the leading parts that all keys
 * share: the keys "user:12:cart" and "user:12:orders" get {user:12}, but "user:12" and "user:13" get {user}. */
static void narrow_tag(unit_t *unit, cake_slice_t key)
{
    const cake_slice_t own = find_own_tag(key), known = cake__slice(unit->tag, unit->tag_len);
    const bool is_first = unit->slot == CAKE__NO_SLOT;
    if (unit->has_own_tag)
        return;
    unit->has_own_tag = own.len > 0;
    if (unit->has_own_tag) {
        memcpy(unit->tag, own.data, unit->tag_len = own.len);
        return;
    }
    const char *bytes = key.data;
    size_t len = 0;
    for (const size_t most = measure_tag(key); len < most; len++) {
        if (!is_first && (len == known.len || unit->tag[len] != bytes[len]))
            break;
        unit->tag[len] = bytes[len];
    }
    while (len > 0 && (!is_in_part(key, len - 1) || is_in_part(key, len) || is_in_part(known, len)))
        len--;
    unit->tag_len = len;
}

/* ---- Counting ---------------------------------------------------------------------------------------------------- */

/* `script` has called the rejected command, unless the pointer is NULL. */
static void count_rejection(const unit_t *unit, const words_t *words, const words_t *script, const char *reason)
{
    check_t *check = unit->check;
    const char *name = (script != NULL ? script : words)->command->name;
    for (size_t i = 0; i < check->rejection_count; i++) {
        cake_redis_rejection_t *known = &check->rejections[i];
        if (known->command == name && known->reason == reason && known->is_in_multi == unit->is_multi) {
            known->count++;
            return;
        }
    }
    if (check->rejection_count == ROWS_MAX)
        return;
    char *example = check->rejected_examples[check->rejection_count];
    check->rejections[check->rejection_count++] = (cake_redis_rejection_t){name, unit->is_multi, reason, example, 1};
    if (script != NULL)
        append_command(example, script);
    append_culprit(example, "calls", words);
}

static void count_cost(const unit_t *unit, const char *name)
{
    check_t *check = unit->check;
    check->cross_shard_commands += unit->commands;
    for (size_t i = 0; i < check->cost_count; i++) {
        if (strcmp(check->costs[i].command, name) == 0 && strcmp(check->costs[i].reason, unit->reason) == 0) {
            check->costs[i].count++;
            return;
        }
    }
    if (check->cost_count == ROWS_MAX)
        return;
    char *example = check->costly_examples[check->cost_count], *tag = check->tags[check->cost_count];
    check->costs[check->cost_count++] = (cake_redis_cost_t){name, unit->reason, example, tag, 1};
    memcpy(example, unit->example, EXAMPLE_BYTES);
    if (unit->tag_len > 0 && !unit->is_incurable)
        (void)snprintf(tag, TAG_BYTES, "{%.*s}", (int)unit->tag_len, unit->tag);
}

/* ---- Examining --------------------------------------------------------------------------------------------------- */

/* The keys that a pattern yields stay in one slot only if a hash tag precedes the star. */
static bool has_foreign_pattern(const words_t *words)
{
    if (strcmp(words->command->name, "sort") != 0 && strcmp(words->command->name, "sort_ro") != 0)
        return false;
    for (size_t i = 2; i + 1 < words->argc; i++) {
        const cake_slice_t pattern = words->argv[i + 1];
        const char *star = pattern.len == 0 ? NULL : memchr(pattern.data, '*', pattern.len);
        if (star == NULL || (!cake__arg_is(words->argv[i], "by") && !cake__arg_is(words->argv[i], "get")))
            continue;
        const cake_slice_t prefix = cake__slice(pattern.data, (size_t)(star - (const char *)pattern.data));
        if (memchr(prefix.data, '}', prefix.len) == NULL || cake__slot_of(prefix) != cake__slot_of(words->argv[1]))
            return true;
    }
    return false;
}

/* A unit keeps its first reason, except that a reason that no hash tag removes has priority. */
static void note_reason(unit_t *unit, const char *reason, bool is_incurable)
{
    if (unit->reason == NULL || (is_incurable && !unit->is_incurable))
        unit->reason = reason;
    unit->is_incurable |= is_incurable;
}

/* `reason` applies if the key is the first one in another slot. */
static void use_key(unit_t *unit, int64_t db, cake_slice_t key, const char *reason)
{
    if (db == unit->check->db) {
        const unsigned slot = cake__slot_of(key);
        narrow_tag(unit, key);
        if (unit->slot == CAKE__NO_SLOT)
            unit->slot = slot;
        else if (unit->slot != slot)
            note_reason(unit, reason, false);
    }
    unit->is_involved |= db == unit->check->db;
    unit->has_other_db |= db != unit->check->db;
    if (unit->has_other_db && unit->slot != CAKE__NO_SLOT)
        note_reason(unit, SEVERAL_DBS, true);
}

/* Returns the database of the key that MOVE or COPY creates, and otherwise the current database. */
static int64_t find_target_db(const unit_t *unit, const words_t *words)
{
    int64_t db = unit->db;
    if (words->command->spread == SPREAD_MOVE)
        (void)cake__resp_integer(words->argv[2], &db);
    for (size_t i = 3; words->command->spread == SPREAD_COPY && i + 1 < words->argc; i++) {
        if (cake__arg_is(words->argv[i], "db"))
            (void)cake__resp_integer(words->argv[i + 1], &db);
    }
    return db;
}

static bool concerns_db(const unit_t *unit, const words_t *words)
{
    int64_t first, second;
    if (words->command->spread != SPREAD_SWAP)
        return unit->db == unit->check->db;
    return cake__resp_integer(words->argv[1], &first) && cake__resp_integer(words->argv[2], &second) &&
           (first == unit->check->db || second == unit->check->db);
}

/* Outside a transaction or script, each shard lists or counts its keys on its own. */
static void use_data(unit_t *unit, const words_t *words, cake__nesting_t nesting)
{
    const cake__command_t *command = words->command;
    const bool is_observed = concerns_db(unit, words) || command->role == ROLE_FLUSHALL;
    const int64_t target_db = find_target_db(unit, words);
    const char *reason = nesting == CAKE__IN_SCRIPT ? UNDECLARED_KEY : SEVERAL_SLOTS;
    unit->is_involved |= is_observed;
    for (size_t at = 0; (at = cake__command_next_key(command, words->argv, words->argc, at)) != 0;)
        use_key(unit, unit->db, words->argv[at], reason);
    if (target_db != unit->db)
        use_key(unit, target_db, words->argv[1], reason);
    if (is_observed && has_foreign_pattern(words))
        note_reason(unit, SORT_PATTERN, false);
    if (is_observed && command->spread >= SPREAD_FLUSH &&
        (command->spread == SPREAD_FLUSH || command->spread == SPREAD_SWAP || nesting != CAKE__AT_TOP_LEVEL))
        note_reason(unit, ALL_SHARDS, true);
}

/* Returns whether a script has entered or left the observed database with SELECT, and now uses a key. A script that
 * declares no key is not bound to a shard, so it may leave. */
static bool changes_shard(const unit_t *unit, const words_t *words, const words_t *script)
{
    if (script == NULL || unit->db == unit->script_db ||
        cake__command_slot(words->command, words->argv, words->argc) == CAKE__NO_SLOT)
        return false;
    return unit->db == unit->check->db ||
           (unit->script_db == unit->check->db &&
            cake__command_slot(script->command, script->argv, script->argc) != CAKE__NO_SLOT);
}

/* While a node is too old for commands across shards, SWAPDB and most commands on several slots are rejected. */
static const char *find_rejection(const unit_t *unit, const words_t *words, const words_t *script,
                                  cake__nesting_t nesting)
{
    if (cake__store_may_ask(unit->context->store, CAKE__FEATURE_CROSS_SHARD))
        return NULL;
    if (changes_shard(unit, words, script))
        return "CROSSSLOT " SEVERAL_DBS;
    if (!concerns_db(unit, words))
        return NULL;
    const char *reason = cake__sharding_rejection(words->command, words->argv, words->argc, nesting);
    if (reason != NULL)
        return reason;
    if (has_foreign_pattern(words))
        return "CROSSSLOT " SORT_PATTERN;
    const unsigned slot = cake__command_slot(words->command, words->argv, words->argc);
    const bool is_undeclared = script != NULL && slot != CAKE__NO_SLOT &&
                               slot != cake__command_slot(script->command, script->argv, script->argc);
    return is_undeclared ? "CROSSSLOT " UNDECLARED_KEY : NULL;
}

/* `script` has called the command, unless the pointer is NULL. The example has the first command with keys, and the
 * command that has caused the cost. */
static void examine_command(unit_t *unit, const words_t *words, const words_t *script)
{
    const cake__nesting_t nesting = script != NULL   ? CAKE__IN_SCRIPT
                                    : unit->is_multi ? CAKE__IN_TRANSACTION
                                                     : CAKE__AT_TOP_LEVEL;
    const char *rejection = find_rejection(unit, words, script, nesting), *old_reason = unit->reason;
    const bool had_keys = unit->slot != CAKE__NO_SLOT || unit->has_other_db;
    if (rejection != NULL) {
        count_rejection(unit, words, script, rejection);
        unit->is_involved = unit->is_rejected = true;
        return;
    }
    use_data(unit, words, nesting);
    const bool has_first_keys = !had_keys && (unit->slot != CAKE__NO_SLOT || unit->has_other_db);
    if (has_first_keys || unit->reason != old_reason) {
        if (script != NULL && unit->example[0] == '\0')
            append_command(unit->example, script);
        append_culprit(unit->example, script != NULL && !(had_keys && unit->is_multi) ? "calls" : "and", words);
    }
    if (words->command->role == ROLE_SELECT)
        (void)cake__resp_integer(words->argv[1], &unit->db);
}

static void examine_nested(unit_t *unit, const cake__traced_t *traced, const words_t *script)
{
    cake_slice_t *argv = cake__traced_arguments(unit->context->alloc, traced);
    const words_t words = {traced->slot->command, argv, traced->count};
    if (argv != NULL && cake__arity_fits(words.command, words.argc))
        examine_command(unit, &words, script);
    cake__free(unit->context->alloc, argv);
}

/* Consumes the command's part of the trace. In a transaction, the entry of a script follows those of its commands. */
static void examine(unit_t *unit, const words_t *words, cake__reader_t *trace)
{
    const bool is_script = cake__runs_scripts(words->command);
    unit->is_involved = unit->is_rejected = false;
    examine_command(unit, words, NULL);
    unit->script_db = unit->db;
    cake__traced_t traced;
    for (cake__reader_t rest = *trace; cake__trace_next(unit->context, &rest, &traced);) {
        if (traced.slot == NULL)
            continue;
        const bool is_own_entry = traced.slot->command == words->command;
        if (is_own_entry || is_script)
            *trace = rest;
        if (is_own_entry || !is_script)
            break;
        if (!traced.is_rejected && !unit->is_rejected)
            examine_nested(unit, &traced, words);
    }
    unit->db = unit->script_db; /* A SELECT within a script ends with that script. */
    unit->commands += unit->is_involved;
}

static unit_t begin_unit(const cake__session_t *session, check_t *check, bool is_multi)
{
    return (unit_t){session->context, check, is_multi, session->state.db, .slot = CAKE__NO_SLOT};
}

static void end_unit(const unit_t *unit, const char *name)
{
    unit->check->commands += unit->commands;
    if (unit->reason != NULL)
        count_cost(unit, name);
}

/* WATCH itself reads each key on its own shard. */
static void examine_alone(const cake__session_t *session, check_t *check, const words_t *words, cake__reader_t *trace)
{
    unit_t unit = begin_unit(session, check, false);
    examine(&unit, words, trace);
    if ((words->command->flags & CMD_WATCH) != 0)
        unit.reason = NULL;
    end_unit(&unit, words->command->name);
}

static bool parse_words(cake__resp_context_t *context, const cake__resp_request_t *request, words_t *out)
{
    const cake__command_slot_t *slot =
        request->argc == 0 ? NULL : cake__command_slot_find(&context->runtime.table, request->argv[0]);
    *out = (words_t){slot == NULL ? NULL : slot->command, request->argv, request->argc};
    return out->command != NULL && cake__arity_fits(out->command, out->argc);
}

static void examine_watches(unit_t *unit, cake__session_t *session)
{
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        const char *old_reason = unit->reason;
        use_key(unit, watched->db, watched->topic->name, WATCHED_KEY);
        if (unit->reason != old_reason) {
            append_text(unit->example, "after WATCH");
            append_word(unit->example, watched->topic->name);
        }
    }
}

static void examine_transaction(cake__session_t *session, cake__reader_t *trace)
{
    cake__resp_context_t *context = session->context;
    cake__resp_request_t request = {.alloc = context->alloc};
    unit_t unit = begin_unit(session, context->shard_check, true);
    words_t words;
    for (size_t i = 0, at = session->state.multi.from; i < session->state.multi.count; i++) {
        if (!cake__multi_read(session, &request, &at) || !parse_words(context, &request, &words))
            break;
        examine(&unit, &words, trace);
    }
    cake__resp_free(&request);
    examine_watches(&unit, session);
    end_unit(&unit, "multi");
}

static bool is_running(cake__resp_context_t *context)
{
    context->is_checking_shards = cake__now_ns(context->store->env) < context->shard_check->until_ns;
    return context->is_checking_shards;
}

void cake__shard_check_note(const cake__resp_call_t *call, cake_slice_t trace)
{
    cake__session_t *session = cake__session_of(call);
    cake__resp_context_t *context = session->context;
    cake__reader_t reader = cake__reader(trace.data, trace.len);
    if (!is_running(context))
        return;
    if (call->command->role == ROLE_EXEC)
        examine_transaction(session, &reader);
    else if (cake__arity_fits(call->command, call->argc))
        examine_alone(session, context->shard_check, &(words_t){call->command, call->argv, call->argc}, &reader);
}

/* ---- Starting and reporting -------------------------------------------------------------------------------------- */

int cake__shard_check_start(cake__resp_context_t *context, unsigned db, uint64_t duration_ms)
{
    check_t *check = cake__calloc(context->alloc, 1, sizeof *check);
    if (check == NULL)
        return CAKE_ENOMEM;
    check->db = db;
    check->until_ns = cake__now_ns(context->store->env) + duration_ms * CAKE_NS_PER_MS;
    cake__free(context->alloc, context->shard_check);
    context->shard_check = check;
    context->is_checking_shards = true;
    return 0;
}

/* The worker of a job queue can wait in one BLPOP for longer than a check runs. */
static void examine_blocked_clients(cake__resp_context_t *context, check_t *check)
{
    CAKE_LIST_FOR_EACH(link, &context->sessions)
    {
        const cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        if (session->status == CAKE__SESSION_RUNNING || session->is_closing || session->state.blocked_until_ms == 0 ||
            session->state.db != check->db)
            continue;
        const size_t offset = session->state.offset;
        const cake_slice_t input = cake__slice(session->in.data + offset, session->in.len - offset);
        cake__resp_request_t request = {.alloc = context->alloc};
        size_t used;
        words_t words;
        if (cake__resp_read(&request, &cake__resp_widest_limits, input, &used) == 0 &&
            parse_words(context, &request, &words))
            examine_alone(session, check, &words, &(cake__reader_t){0});
        cake__resp_free(&request);
    }
}

/* The blocked clients are added to a copy, so that a second report does not count them twice. */
int cake__shard_check_report(cake__resp_context_t *context, cake_redis_shard_check_fn fn, void *arg)
{
    if (context->shard_check == NULL)
        return CAKE_ENOTFOUND;
    check_t *copy = cake__memdup(context->alloc, context->shard_check, sizeof *copy);
    if (copy == NULL)
        return CAKE_ENOMEM;
    examine_blocked_clients(context, copy);
    fn(&(cake_redis_shard_check_t){copy->db, is_running(context), copy->commands, copy->rejections,
                                   copy->rejection_count, copy->cross_shard_commands, copy->costs, copy->cost_count},
       arg);
    cake__free(context->alloc, copy);
    return 0;
}
