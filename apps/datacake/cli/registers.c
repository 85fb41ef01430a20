/* registers.c: `datacake register`: reads, changes and follows one register. */
#include "client/nodes.h"
#include "common/clock.h"

#include <stdio.h>
#include <unistd.h>

#include <datacake/registers.h>
#include <openssl/rand.h>

#define ID_TEXT_LEN 36u

static const flag_t register_flags[] = {
    {"if-version", "VERSION",
     "Changes the register only if it has this version. Version 0 means that the register must not exist."},
    {"if-absent", NULL, "Changes the register only if it does not exist."},
    {"if-exists", NULL, "Changes the register only if it exists."},
    {"ttl", "TIME",
     "Sets a TTL, in seconds or with a unit (30m, 12h, 7d). With add, the TTL applies only if the register does not "
     "exist yet. Default: no expiry."},
    {"id", "UUID",
     "Sets the idempotency key, a version 7 UUID. A change that is sent again with the same key is applied only once. "
     "Default: a new UUID."},
    {"json", NULL,
     "Prints JSON. With get, the output contains the value and its version, as with watch. With put, del and add, the "
     "output is the node's response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

/* ---- reading ----------------------------------------------------------------------------------------------------- */

static int print_state(const nodes_t *nodes)
{
    const response_t *response = &nodes->response;
    text_t line = TEXT_INIT(0);
    if (response->status == 404) {
        text_add(&line, "{\"version\":\"0\"");
    } else {
        text_printf(&line, "{\"version\":\"%llu\",\"value\":", (unsigned long long)response->version);
        text_json_bytes(&line, (cake_slice_t){response->body.len == 0 ? "" : response->body.data, response->body.len});
    }
    if (response->ttl_s != 0)
        text_printf(&line, ",\"ttl\":%llu", (unsigned long long)response->ttl_s);
    text_add(&line, "}\n");
    int status = line.failed ? fail(nodes->args, EXIT_OTHER, "out of memory") : 0;
    if (status == 0 && (client_print(NULL, line.data, line.len) != 0 || fflush(stdout) != 0)) {
        end_without_reader();
        status = fail(nodes->args, EXIT_OTHER, "cannot write to standard output");
    }
    text_free(&line);
    return status;
}

static int run_get(nodes_t *nodes, text_t *path)
{
    if (nodes_ask(nodes, &(question_t){"GET", path, .try_ms = NODES_TRY_MS}) != 200)
        return nodes_fail(nodes);
    if (args_has(nodes->args, "json"))
        return print_state(nodes);
    if (nodes->response.body.len > 0)
        client_print(NULL, nodes->response.body.data, nodes->response.body.len);
    if (isatty(STDOUT_FILENO))
        putchar('\n');
    return 0;
}

static int run_watch(nodes_t *nodes, text_t *path)
{
    uint64_t shown = UINT64_MAX;
    int answer = nodes_ask(nodes, &(question_t){"GET", path, .try_ms = NODES_TRY_MS});
    while (answer == 200 || answer == 404 || answer == 304) {
        uint64_t version = answer == 304 ? shown : answer == 404 ? 0 : nodes->response.version;
        int status = version == shown ? 0 : print_state(nodes);
        if (status != 0)
            return status;
        shown = version;
        answer = nodes_wait(nodes, path, shown, NODES_WAIT_MS);
    }
    return nodes_fail(nodes);
}

/* ---- changing ---------------------------------------------------------------------------------------------------- */

/* The one that was given, or a new UUID of version 7 (RFC 9562). */
static int make_id(const args_t *args, char id[ID_TEXT_LEN + 1])
{
    const char *given = args_value(args, "id", NULL);
    unsigned long long now = wall_ms();
    uint16_t random[5];
    if (given != NULL && (strlen(given) != ID_TEXT_LEN || strspn(given, "0123456789abcdefABCDEF-") != ID_TEXT_LEN))
        return fail(args, EXIT_USAGE, "--id must be a version 7 UUID, not \"%s\"", given);
    if (given != NULL)
        memcpy(id, given, ID_TEXT_LEN + 1);
    else if (RAND_bytes((unsigned char *)random, sizeof(random)) == 1)
        snprintf(id, ID_TEXT_LEN + 1, "%08x-%04x-7%03x-%04x-%04x%04x%04x", (unsigned)(now >> 16), (uint16_t)now,
                 random[0] & 0xfffu, 0x8000u | (random[1] & 0x3fffu), random[2], random[3], random[4]);
    else
        return fail(args, EXIT_OTHER, "cannot get random numbers from the system");
    return 0;
}

static int add_condition(const args_t *args, text_t *headers)
{
    uint64_t version = 0;
    int conditions = args_has(args, "if-version") + args_has(args, "if-absent") + args_has(args, "if-exists");
    if (conditions > 1)
        return fail(args, EXIT_USAGE, "--if-version, --if-absent and --if-exists cannot be used together");
    int status = args_number(args, "if-version", 0, UINT64_MAX, &version);
    if (version != 0)
        text_printf(headers, "If-Match: \"%llu\"\r\n", (unsigned long long)version);
    else if (conditions > 0)
        text_add(headers, args_has(args, "if-exists") ? "If-Match: *\r\n" : "If-None-Match: *\r\n");
    return status;
}

/* After a try that was unclear only the register's own word counts: another error says nothing of that try. */
static int fail_change(const nodes_t *nodes, int answer, const char *id)
{
    char message[512];
    if (!nodes->was_unclear || answer == 412 || answer == 404)
        return nodes_fail(nodes);
    nodes_explain(nodes, message, sizeof(message));
    return fail(
        nodes->args, EXIT_UNCERTAIN,
        "the outcome is unknown, and the change may still be applied (%s); read the register, or retry with --id %s",
        message, id);
}

/* Prints the member `shown` of the answer. */
static int print_answer(const nodes_t *nodes, const char *shown)
{
    const text_t *body = &nodes->response.body;
    json_t *root = json_loadb(body->len == 0 ? "" : body->data, body->len, JSON_ALLOW_NUL, NULL);
    const json_t *member = json_object_get(root, shown);
    int status = 0;
    if (args_has(nodes->args, "json") && root != NULL)
        client_print(NULL, body->data, body->len);
    else if (json_is_string(member))
        printf("%s\n", json_string_value(member));
    else if (json_is_integer(member))
        printf("%lld\n", (long long)json_integer_value(member));
    else
        status = fail(nodes->args, EXIT_OTHER, "the node's response contains no %s", shown);
    json_decref(root);
    return status;
}

static int change(nodes_t *nodes, const char *method, text_t *path, const text_t *value, const char *shown)
{
    const args_t *args = nodes->args;
    text_t headers = TEXT_INIT(0);
    char id[ID_TEXT_LEN + 1] = "";
    uint64_t ttl_s = 0;
    int status = client_ttl(args, &ttl_s);
    if (status == 0)
        status = add_condition(args, &headers);
    if (status == 0)
        status = make_id(args, id);
    if (ttl_s != 0 && !path->failed)
        text_printf(path, "%cttl=%llu", strchr(path->data, '?') != NULL ? '&' : '?', (unsigned long long)ttl_s);
    text_printf(&headers, "Idempotency-Key: %s\r\n", id);
    path->failed |= headers.failed;
    if (status == 0) {
        int answer =
            nodes_ask(nodes, &(question_t){method, path, headers.data, value, NODES_TRY_MS, NODES_PATIENCE_MS});
        status = answer == 200 ? print_answer(nodes, shown) : fail_change(nodes, answer, id);
    }
    text_free(&headers);
    return status;
}

static int run_put(nodes_t *nodes, text_t *path)
{
    const args_t *args = nodes->args;
    text_t value = TEXT_INIT(CAKE_REGISTER_VALUE_MAX);
    int status = 0;
    if (args->operand_count < 4 || strcmp(args->operands[3], "-") == 0)
        status = client_read_stdin(args, "a register", &value);
    else
        text_add(&value, args->operands[3]);
    if (status == 0)
        status = change(nodes, "PUT", path, &value, "version");
    text_free(&value);
    return status;
}

static int run_del(nodes_t *nodes, text_t *path)
{
    return change(nodes, "DELETE", path, NULL, "version");
}

static int run_add(nodes_t *nodes, text_t *path)
{
    const char *given = nodes->args->operand_count < 4 ? "1" : nodes->args->operands[3];
    int64_t number;
    if (!read_integer(given, strlen(given), &number))
        return fail(nodes->args, EXIT_USAGE,
                    "the amount to add must be a whole number that fits in 64 bits, not \"%s\"", given);
    text_printf(path, "?add=%lld", (long long)number);
    return change(nodes, "POST", path, NULL, "value");
}

/* ---- the command ------------------------------------------------------------------------------------------------- */

typedef struct verb {
    const char *name;
    bool is_change, takes_value;
    int (*run)(nodes_t *nodes, text_t *path);
} verb_t;

static const verb_t verbs[] = {
    {"get", false, false, run_get}, {"put", true, true, run_put},       {"del", true, false, run_del},
    {"add", true, true, run_add},   {"watch", false, false, run_watch},
};

static int check_use(const args_t *args, const verb_t *verb)
{
    static const char *const of_changes[] = {"if-version", "if-absent", "if-exists", "id"};
    if (args->operand_count > 3 && !verb->takes_value)
        return fail(args, EXIT_USAGE, "%s accepts no value; omit the VALUE argument", verb->name);
    if (args_has(args, "ttl") && !verb->takes_value)
        return fail(args, EXIT_USAGE, "--ttl applies only to put and add");
    for (size_t i = 0; i < sizeof(of_changes) / sizeof(of_changes[0]); i++)
        if (args_has(args, of_changes[i]) && !verb->is_change)
            return fail(args, EXIT_USAGE, "--%s applies only to put, del and add", of_changes[i]);
    size_t keyspace_len = strlen(args->operands[1]), key_len = strlen(args->operands[2]);
    if (keyspace_len == 0 || key_len == 0 || keyspace_len + key_len > CAKE_REGISTER_NAME_MAX)
        return fail(args, EXIT_USAGE,
                    "the keyspace name and the key must not be empty, and together must be at most %u bytes long",
                    CAKE_REGISTER_NAME_MAX);
    return 0;
}

static int run_verb(const args_t *args, const verb_t *verb)
{
    nodes_t nodes;
    text_t path = TEXT_INIT(0);
    text_add(&path, "/registers/");
    percent_encode(&path, args->operands[1], strlen(args->operands[1]));
    text_add(&path, "/");
    percent_encode(&path, args->operands[2], strlen(args->operands[2]));
    int status = nodes_open(args, &nodes);
    if (status == 0)
        status = check_use(args, verb);
    if (status == 0)
        status = verb->run(&nodes, &path);
    nodes_close(&nodes);
    text_free(&path);
    return status;
}

static int run_register(const args_t *args)
{
    for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]); i++)
        if (strcmp(args->operands[0], verbs[i].name) == 0)
            return run_verb(args, &verbs[i]);
    return fail(args, EXIT_USAGE, "the action must be get, put, del, add or watch, not \"%s\"", args->operands[0]);
}

const command_t register_command = {
    .name = "register",
    .operands = "get|put|del|add|watch KEYSPACE KEY [VALUE]",
    .least = 3,
    .most = 4,
    .summary = "read, change or watch a register, a linearizable key with compare-and-set",
    .details = "\"get\" prints the value. \"put\" and \"del\" print the new version. \"put\" reads the value from\n"
               "standard input if VALUE is omitted or is -. \"add\" adds VALUE (1 by default) and prints the sum, so\n"
               "clients that each add 1 get unique numbers. \"watch\" prints the current state as a line of JSON,\n"
               "and another line after each change that it sees. Version 0 means that the register does not exist.\n\n"
               "If the outcome of a change is unknown, the command retries for 10 seconds, and the change is applied\n"
               "at most once.\n" NODES_DETAILS
               "\n\nThe exit status is 6 if the condition is not met, and 7 if the outcome is unknown.",
    .flags = register_flags,
    .run = run_register,
    .tries_several_nodes = true,
};
