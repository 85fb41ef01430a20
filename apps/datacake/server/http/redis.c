/* http/redis.c translates between JSON and a batch of the Redis port:
 *
 *   {"commands": [["SET", "k", {"base64": "/w=="}], ["STRLEN", "k"], ["LLEN", "k"]]}
 *   {"replies": ["OK", 1, {"error": "WRONGTYPE ..."}]}
 *
 * The Redis port checks the user's rights for each command. Requests from the pages of other sites never get here,
 * because http/request.c refuses them for every method but GET. */
#include "server/http/redis.h"

#include "command.h"
#include "common/json_view.h"

#include <stdlib.h>

#define COMMANDS_MAX 10000u
#define DEPTH_MAX    64u /* A script can nest arrays more deeply than JSON parsers accept. */

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

typedef struct redis_input {
    cake_redis_command_t *commands;
    cake_slice_t *words; /* This array has the words of all commands. */
    size_t word_count;
    text_t decoded; /* This buffer holds the words with escapes or in base64. It is reserved once, and never moves. */
} redis_input_t;

/* Counts the words up to the first one that cannot be valid, where input_add_command stops. */
static size_t count_words(json_view_t list)
{
    size_t count = 0;
    for (json_view_iterator_t command = json_view_iterate(list); json_view_next(&command);) {
        for (json_view_iterator_t word = json_view_iterate(command.value); json_view_next(&word); count++)
            if (!json_view_is(word.value, JSON_STRING) && !json_view_is(word.value, JSON_OBJECT))
                return count + 1;
    }
    return count;
}

static void input_add_command(request_t *request, redis_input_t *input, json_view_t words, size_t index)
{
    cake_redis_command_t *command = &input->commands[index];
    *command = (cake_redis_command_t){input->words + input->word_count, 0};
    int err = json_view_is(words, JSON_ARRAY) ? 0 : CAKE_EINVAL;
    for (json_view_iterator_t word = json_view_iterate(words); err == 0 && json_view_next(&word); command->count++)
        err = json_view_bytes(word.value, &input->decoded, &input->words[input->word_count++]);
    if (err == CAKE_ENOMEM)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    else if (err != 0 || command->count == 0)
        request_refuse(request, 400, "invalid_argument",
                       "commands[%zu] is invalid; a command is a non-empty array of strings or {\"base64\": \"...\"}",
                       index);
    else if (!cake_redis_is_batchable(command))
        request_refuse(request, 400, "invalid_argument",
                       "commands[%zu] (%.*s) blocks, subscribes or changes the connection; send it to the Redis port",
                       index, (int)command->words[0].len, (const char *)command->words[0].data);
}

/* The replies wait in request->body, so that a worker converts them instead of the event loop thread. */
static void on_replies(int err, cake_slice_t replies, void *arg)
{
    request_t *request = arg;
    text_append(&request->body, replies.data, replies.len);
    request->answer.err = err == 0 && request->body.failed ? CAKE_EUNCERTAIN : err;
    request_resume(request);
}

static void submit_commands(request_t *request, const cake_redis_command_t *list, size_t count)
{
    const char *user = request->user == NULL ? NULL : cake_user_name(request->user);
    const cake_redis_batch_t batch = {sizeof(batch), request->db, user, list, count, request_is_abandoned};
    request_suspend(request);
    const int err = cake_redis_run_async(request->http->options.redis, &batch, on_replies, request);
    if (err != 0)
        request_not_started(request, err);
}

/* Returns false if the request has been refused. Otherwise the request may already be freed. */
static bool start_commands(request_t *request, const text_t *body)
{
    static const char *const names[] = {"commands", NULL};
    json_view_t root;
    if (json_view_open(&root, body->data, body->len, JSON_REJECT_DUPLICATES, NULL) == CAKE_ENOMEM)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    const json_view_members_t members = json_view_find(root, names);
    const json_view_t list = json_view_get(&members, "commands");
    const size_t count = json_view_size(list);
    if (!json_view_is(list, JSON_ARRAY) || members.size != 1 || count > COMMANDS_MAX) {
        request_refuse(request, 400, "invalid_argument",
                       "the body must be a JSON object like {\"commands\": [[\"GET\", \"key\"]]}, with at most %u "
                       "commands",
                       COMMANDS_MAX);
        return false;
    }
    redis_input_t input = {calloc(count + 1, sizeof(*input.commands)),
                           calloc(count_words(list) + 1, sizeof(*input.words))};
    const bool has_memory = input.commands != NULL && input.words != NULL && text_reserve(&input.decoded, list.len);
    if (!has_memory)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    json_view_iterator_t command = json_view_iterate(list);
    for (size_t i = 0; has_memory && request->refusal == 0 && json_view_next(&command); i++)
        input_add_command(request, &input, command.value, i);
    const bool is_valid = request->refusal == 0;
    if (is_valid)
        submit_commands(request, input.commands, count);
    text_free(&input.decoded);
    free(input.words);
    free(input.commands);
    return is_valid;
}

/* Sets request->db from the path, or refuses the request. */
static bool select_database(request_t *request)
{
    const http_options_t *options = &request->http->options;
    uint64_t number = 0;
    const bool is_number = parse_number(request->keyspace, 0, CAKE_REDIS_DBS_MAX - 1, &number) == 0;
    const cake_redis_db_t *db = is_number ? redis_modes_find(options->redis_modes, (unsigned)number) : NULL;
    if (db != NULL) {
        request->db = (unsigned)number;
        if (request->user != NULL && !cake_user_has_keyspace(request->user, db->keyspace))
            request_refuse(request, 403, "not_permitted", "user %s may not use database %u",
                           cake_user_name(request->user), request->db);
        return request->refusal == 0;
    }
    if (options->redis == NULL)
        request_refuse(request, 404, "not_found", "this node has no Redis databases; start it with --redis");
    else
        request_refuse(request, 404, "not_found", "this node has no Redis database %.20s; see --redis-db",
                       request->keyspace);
    return false;
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

/* Appends one RESP2 reply as JSON, and returns the position after it, or NULL if the reply is nested too deeply. The
 * Redis port has written the reply, so its syntax is valid. */
static const char *add_reply(text_t *json, const char *at, const char *end, unsigned depth)
{
    const char *line_end = memchr(at, '\r', (size_t)(end - at));
    const cake_slice_t line = {at + 1, (size_t)(line_end - at - 1)};
    const char type = *at;
    const long long len = type == '$' || type == '*' ? strtoll(at + 1, NULL, 10) : 0;
    at = line_end + 2;
    if (len < 0) {
        text_add(json, "null");
    } else if (type == '$') {
        text_json_bytes(json, (cake_slice_t){at, (size_t)len});
        at += len + 2;
    } else if (type == '*') {
        text_add(json, "[");
        for (long long i = 0; i < len && at != NULL; i++) {
            text_add(json, i == 0 ? "" : ",");
            at = depth < DEPTH_MAX ? add_reply(json, at, end, depth + 1) : NULL;
        }
        text_add(json, "]");
    } else if (type == ':') {
        text_append(json, line.data, line.len);
    } else {
        text_add(json, type == '-' ? "{\"error\":" : "");
        text_json_bytes(json, line);
        text_add(json, type == '-' ? "}" : "");
    }
    return at;
}

static httpd_next_t answer_batch_error(request_t *request, int err)
{
    if (err == CAKE_EUNAUTHENTICATED)
        request_refuse(request, 403, "not_permitted", "the users have just been reloaded; try again");
    if (err == CAKE_ETOOBIG)
        request_refuse(request, 413, "too_large",
                       "the commands or their replies exceed 64 MiB or %u levels of nesting, and the commands may have "
                       "run; read less data in one request",
                       DEPTH_MAX);
    if (err == CAKE_EUNCERTAIN)
        request_refuse(request, 504, "uncertain",
                       "the commands were interrupted or took over 60 seconds, and some may have run; read the keys to "
                       "find out");
    return request_error(request, err, NULL);
}

static httpd_next_t answer_replies(request_t *request)
{
    const char *at = request->body.data, *end = at + request->body.len;
    text_t json = TEXT_INIT(0);
    text_add(&json, "{\"replies\":[");
    while (at != NULL && at < end) {
        text_add(&json, at == request->body.data ? "" : ",");
        at = add_reply(&json, at, end, 0);
    }
    text_add(&json, "]}\n");
    request_drop_body(request);
    if (at != NULL)
        return request_text(request, 200, "application/json", &json);
    text_free(&json);
    return answer_batch_error(request, CAKE_ETOOBIG);
}

httpd_next_t redis_run_commands(request_t *request)
{
    if (request->is_started)
        return request->answer.err != 0 ? answer_batch_error(request, request->answer.err) : answer_replies(request);
    if (!select_database(request))
        return request_error(request, 0, NULL);
    text_t body = request->body; /* The words point into the body, which on_replies must not reuse. */
    request->body = TEXT_INIT(0);
    const bool has_started = start_commands(request, &body);
    text_free(&body);
    return has_started ? HTTPD_GO_ON : request_error(request, 0, NULL);
}
