/* A command's declared keys decide most rejections. The undeclared keys of a script are found in the trace of its
 * commands (trace.h), which has their arguments while a check runs. */
#include "resp/modes/consistent/node/shard_check.h"

#include "resp/commands/args.h"
#include "resp/commands/slots.h"
#include "resp/modes/consistent/formats/trace.h"
#include "resp/modes/consistent/node/consistent.h"
#include "resp/session/multi.h"

#define REJECTIONS_MAX 256u /* This number exceeds the possible combinations of a command, a reason and MULTI. */
#define EXAMPLE_BYTES  200u
#define WORD_BYTES     48u

#define UNDECLARED_KEY "CROSSSLOT the script uses a key outside the slot of its declared keys"
#define SORT_PATTERN   "CROSSSLOT a pattern of BY or GET lacks the hash tag of the sorted key"

typedef struct words {
    const cake__command_t *command;
    const cake_slice_t *argv;
    size_t argc;
} words_t;

typedef struct cake__shard_check {
    unsigned db;
    uint64_t until_ns;
    uint64_t commands;
    size_t count;
    cake_redis_rejection_t rejections[REJECTIONS_MAX];
    char examples[REJECTIONS_MAX][EXAMPLE_BYTES];
} check_t;

/* ---- Counting ---------------------------------------------------------------------------------------------------- */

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
        text[i] = (char)(bytes[i] >= ' ' && bytes[i] <= '~' ? bytes[i] : '?');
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

/* `culprit` is the example of a script's rejected command, or the empty string. */
static void count_rejection(check_t *check, const words_t *words, bool is_in_multi, const char *reason,
                            const char *culprit)
{
    for (size_t i = 0; i < check->count; i++) {
        cake_redis_rejection_t *known = &check->rejections[i];
        if (known->command == words->command->name && known->reason == reason && known->is_in_multi == is_in_multi) {
            known->count++;
            return;
        }
    }
    if (check->count == REJECTIONS_MAX)
        return;
    char *example = check->examples[check->count];
    check->rejections[check->count++] = (cake_redis_rejection_t){words->command->name, is_in_multi, reason, example, 1};
    append_command(example, words);
    if (culprit[0] != '\0') {
        example[EXAMPLE_BYTES / 2] = '\0';
        append_text(example, "calls");
        append_text(example, culprit);
    }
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

static const char *find_rejection(const words_t *words, cake__nesting_t nesting)
{
    const char *reason = cake__sharding_rejection(words->command, words->argv, words->argc, nesting);
    return reason == NULL && has_foreign_pattern(words) ? SORT_PATTERN : reason;
}

/* Examines one command of a script whose declared keys are in `slot`. */
static const char *examine_nested(cake__resp_context_t *context, const cake__traced_t *traced, unsigned slot,
                                  char culprit[EXAMPLE_BYTES])
{
    cake_slice_t *argv = cake__traced_arguments(context->alloc, traced);
    const words_t words = {traced->slot->command, argv, traced->count};
    const char *reason = NULL;
    if (argv != NULL && cake__arity_fits(words.command, words.argc)) {
        const unsigned used = cake__command_slot(words.command, argv, words.argc);
        reason = find_rejection(&words, CAKE__IN_SCRIPT);
        if (reason == NULL && used != CAKE__NO_SLOT && used != slot)
            reason = UNDECLARED_KEY;
    }
    if (reason != NULL)
        append_command(culprit, &words);
    cake__free(context->alloc, argv);
    return reason;
}

/* Consumes the command's part of the trace. In a transaction, the entry of a script follows those of its commands. */
static void examine(cake__resp_context_t *context, const words_t *words, bool is_in_multi, bool is_counted,
                    cake__reader_t *trace)
{
    const bool is_script = cake__runs_scripts(words->command);
    const char *reason = find_rejection(words, is_in_multi ? CAKE__IN_TRANSACTION : CAKE__AT_TOP_LEVEL);
    const unsigned slot = cake__command_slot(words->command, words->argv, words->argc);
    char culprit[EXAMPLE_BYTES] = "";
    cake__traced_t traced;
    for (cake__reader_t rest = *trace; cake__trace_next(context, &rest, &traced);) {
        if (traced.slot == NULL)
            continue;
        const bool is_own_entry = traced.slot->command == words->command;
        if (is_own_entry || is_script)
            *trace = rest;
        if (is_own_entry || !is_script)
            break;
        if (reason == NULL && !traced.is_rejected)
            reason = examine_nested(context, &traced, slot, culprit);
    }
    context->shard_check->commands += is_counted;
    if (reason != NULL && is_counted)
        count_rejection(context->shard_check, words, is_in_multi, reason, culprit);
}

static bool parse_words(cake__resp_context_t *context, const cake__resp_request_t *request, words_t *out)
{
    const cake__command_slot_t *slot =
        request->argc == 0 ? NULL : cake__command_slot_find(&context->runtime.table, request->argv[0]);
    *out = (words_t){slot == NULL ? NULL : slot->command, request->argv, request->argc};
    return out->command != NULL && cake__arity_fits(out->command, out->argc);
}

static void examine_transaction(cake__session_t *session, cake__reader_t *trace)
{
    cake__resp_context_t *context = session->context;
    cake__resp_request_t request = {.alloc = context->alloc};
    int64_t db = session->state.db;
    words_t words;
    for (size_t i = 0, at = session->state.multi.from; i < session->state.multi.count; i++) {
        if (!cake__multi_read(session, &request, &at) || !parse_words(context, &request, &words))
            break;
        examine(context, &words, true, db == context->shard_check->db, trace);
        if (words.command->role == ROLE_SELECT)
            (void)cake__resp_integer(words.argv[1], &db);
    }
    cake__resp_free(&request);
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
    else if (session->state.db == context->shard_check->db && cake__arity_fits(call->command, call->argc))
        examine(context, &(words_t){call->command, call->argv, call->argc}, false, true, &reader);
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
            parse_words(context, &request, &words)) {
            const char *reason = find_rejection(&words, CAKE__AT_TOP_LEVEL);
            check->commands++;
            if (reason != NULL)
                count_rejection(check, &words, false, reason, "");
        }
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
    fn(&(cake_redis_shard_check_t){copy->db, is_running(context), copy->commands, copy->rejections, copy->count}, arg);
    cake__free(context->alloc, copy);
    return 0;
}
