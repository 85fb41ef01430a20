/* operations.c implements the commands that operate the whole cluster: wait, forget, replicas, recover and
 * keyspace. */
#include "backup/copy.h"
#include "client/ask.h"
#include "common/clock.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include <datacake/group.h>

#define DEFAULT_TIMEOUT_MS 300000u
#define TIMEOUT_MAX_MS     (7u * 24 * 3600 * 1000)
#define GRACE_MS           30000u /* The node reports its own timeout within this additional time. */
#define POLL_NS            50000000
#define POLL_TIMEOUT_MS    5000u
#define LINE_MAX_BYTES     (256u << 20) /* The last line of a response lists all losses. */
#define REASON_MAX         1024u

#define TIMEOUT_FLAG                                                                                                   \
    {                                                                                                                  \
        "timeout", "TIME", "Stops waiting after this time, in seconds or with a unit (500ms, 30m). Default: 5m."       \
    }
#define OPERATION_FLAGS TIMEOUT_FLAG, {"json", NULL, "Prints the node's JSON response."}, CLIENT_FLAGS

static int read_timeout(const args_t *args, uint64_t *timeout_ms)
{
    *timeout_ms = DEFAULT_TIMEOUT_MS;
    return args_time(args, "timeout", 1, TIMEOUT_MAX_MS, timeout_ms);
}

/* ---- wait -------------------------------------------------------------------------------------------------------- */

/* A node can pass the check of a load balancer while one of its databases rejects all commands. */
static int read_obstacle(const response_t *response, char reason[REASON_MAX])
{
    json_t *body = json_loadb(response->body.data, response->body.len, 0, NULL);
    const char *obstacle = json_string_value(json_object_get(body, "obstacle"));
    const int status = obstacle == NULL ? EXIT_DONE : EXIT_OTHER;
    if (obstacle != NULL)
        snprintf(reason, REASON_MAX, "%s", obstacle);
    json_decref(body);
    return status;
}

/* Returns EXIT_DONE if the node gives the signal. Otherwise, *is_final says whether waiting cannot help. */
static int poll_signal(client_t *client, const char *path, char reason[REASON_MAX], bool *is_final)
{
    response_t response;
    int status = EXIT_UNREACHABLE;
    const int err = client_request(client, "GET", path, NULL, 0, NULL, NULL, &response);
    if (err != 0)
        snprintf(reason, REASON_MAX, "cannot reach %s: %s", client_url(client), client_message(client));
    else
        status =
            response.status == 200 ? read_obstacle(&response, reason) : client_explain(&response, reason, REASON_MAX);
    *is_final = err == 0 && response.status != 200 && response.status < 500;
    if (err == 0 && response.status == 400)
        snprintf(
            reason, REASON_MAX,
            "versions before 0.4.0 do not give this signal; check with datacake members and datacake doctor instead");
    response_free(&response);
    return status == EXIT_DONE || status == EXIT_UNREACHABLE ? status : EXIT_OTHER;
}

/* Returns whether two reasons differ in more than their numbers, which often count down. */
static bool is_new_reason(const char *a, const char *b)
{
    for (;; a++, b++) {
        a += strspn(a, "0123456789");
        b += strspn(b, "0123456789");
        if (*a != *b || *a == 0)
            return *a != *b;
    }
}

static int await_signal(const args_t *args, client_t *client, const char *path, const char *name, uint64_t timeout_ms)
{
    const uint64_t deadline_ms = monotonic_ms() + timeout_ms;
    char reason[REASON_MAX], printed[REASON_MAX] = "";
    client_set_timeout(client, timeout_ms < POLL_TIMEOUT_MS ? timeout_ms + 1000 : POLL_TIMEOUT_MS);
    for (;;) {
        bool is_final;
        const int status = poll_signal(client, path, reason, &is_final);
        if (status == EXIT_DONE)
            return printf("the node is %s\n", name) < 0 ? EXIT_OTHER : EXIT_DONE;
        if (is_final || monotonic_ms() >= deadline_ms)
            return fail(args, status, "the node is not %s: %s", name, reason);
        if (is_new_reason(reason, printed))
            fprintf(stderr, "waiting: %s\n", (char *)memcpy(printed, reason, sizeof printed));
        nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
    }
}

static int run_wait(const args_t *args)
{
    const bool is_serving = args_has(args, "serving"), is_safe = args_has(args, "safe-to-stop");
    uint64_t timeout_ms;
    client_t *client = NULL;
    if (is_serving && is_safe)
        return fail(args, EXIT_USAGE, "--serving and --safe-to-stop cannot be used together");
    int status = read_timeout(args, &timeout_ms);
    if (status == 0)
        status = client_from_args(args, &client);
    if (status == 0 && is_serving)
        status = await_signal(args, client, "/readyz?serving", "serving", timeout_ms);
    else if (status == 0 && is_safe)
        status = await_signal(args, client, "/readyz?safe-to-stop", "safe to stop", timeout_ms);
    else if (status == 0)
        status = await_signal(args, client, "/readyz", "ready", timeout_ms);
    client_close(client);
    return status;
}

/* ---- Operations that the node runs ------------------------------------------------------------------------------- */

typedef struct {
    text_t line;     /* This text is the incomplete last line of the response. */
    json_t *outcome; /* This object is the line that has ended the operation. */
} operation_reader_t;

static int read_lines(void *arg, const char *data, size_t len)
{
    operation_reader_t *reader = arg;
    for (const char *end; (end = memchr(data, '\n', len)) != NULL; data = end + 1) {
        len -= (size_t)(end + 1 - data);
        text_append(&reader->line, data, (size_t)(end + 1 - data));
        json_t *line = reader->line.failed ? NULL : json_loadb(reader->line.data, reader->line.len, 0, NULL);
        if (line == NULL)
            return CAKE_EPARSE;
        reader->line.len = 0;
        if (json_object_get(line, "progress") != NULL)
            fprintf(stderr, "%s\n", text_of(line, "progress"));
        else if (reader->outcome == NULL)
            reader->outcome = json_incref(line);
        json_decref(line);
    }
    text_append(&reader->line, data, len);
    return 0;
}

static int exit_status_of(const char *code)
{
    if (strcmp(code, "not_found") == 0)
        return EXIT_NOT_FOUND;
    if (strcmp(code, "invalid_argument") == 0 || strcmp(code, "needs_confirm") == 0)
        return EXIT_USAGE;
    if (strcmp(code, "closing") == 0)
        return EXIT_UNREACHABLE;
    return strcmp(code, "not_enough_nodes") == 0 ? EXIT_CONSISTENCY : EXIT_OTHER;
}

/* The last line of an error's message is its reason. Earlier lines are a report, such as a list of possible losses. */
static int print_outcome(const args_t *args, const json_t *outcome)
{
    const json_t *error = json_object_get(outcome, "error");
    const char *message = text_of(error != NULL ? error : outcome, "message");
    const char *last_break = error != NULL ? strrchr(message, '\n') : NULL;
    if (args_has(args, "json") && json_dumpf(outcome, stdout, JSON_COMPACT) == 0)
        putchar('\n');
    else if (error == NULL || last_break != NULL)
        printf("%.*s\n", (int)(error == NULL ? strlen(message) : (size_t)(last_break - message)), message);
    if (error == NULL)
        return EXIT_DONE;
    fflush(stdout);
    return fail(args, exit_status_of(text_of(error, "code")), "%s", last_break != NULL ? last_break + 1 : message);
}

/* Returns an exit status, or -1 if the node does not have the route. */
static int send_operation(const args_t *args, client_t *client, const char *path, const char *body)
{
    operation_reader_t reader = {.line = TEXT_INIT(LINE_MAX_BYTES)};
    response_t response;
    const int err = client_request(client, "POST", path, body, strlen(body), read_lines, &reader, &response);
    int status;
    if (reader.outcome != NULL)
        status = print_outcome(args, reader.outcome);
    else if (response.status == 200)
        status =
            fail(args, EXIT_UNREACHABLE,
                 "the connection to %s ended during the operation; repeat the command against any node to continue",
                 client_url(client));
    else
        status = err == 0 && response.status == 404 ? -1 : client_fail(args, client, err, &response);
    json_decref(reader.outcome);
    text_free(&reader.line);
    response_free(&response);
    return status;
}

/* Takes over the body, which may be NULL after a failed allocation. If the node runs a version before 0.4.0, the
 * command runs `fallback` instead, unless that is NULL. */
static int run_operation(const args_t *args, const char *path, json_t *body, int (*fallback)(const args_t *args))
{
    uint64_t timeout_ms;
    client_t *client = NULL;
    int status = read_timeout(args, &timeout_ms);
    const bool is_complete = json_object_set_new(body, "timeout_ms", json_integer((json_int_t)timeout_ms)) == 0;
    char *text = is_complete ? json_dumps(body, JSON_COMPACT) : NULL;
    if (status == 0)
        status = text == NULL ? fail(args, EXIT_OTHER, "out of memory") : client_from_args(args, &client);
    if (status == 0 && text != NULL) {
        client_set_timeout(client, timeout_ms + GRACE_MS);
        status = send_operation(args, client, path, text);
    }
    client_close(client);
    free(text);
    json_decref(body);
    if (status < 0 && fallback != NULL)
        return fallback(args);
    return status >= 0 ? status : fail(args, EXIT_OTHER, "the node does not know this operation; upgrade it to 0.4.0");
}

static int forget_on_old_node(const args_t *args)
{
    char path[64];
    json_t *root;
    snprintf(path, sizeof path, "/members/%s", args->operands[0]);
    const int status = ask(args, "DELETE", path, &root);
    if (root != NULL && !args_has(args, "json"))
        printf("node %lld was removed from the cluster\n", number_of(root, "forgotten"));
    json_decref(root);
    return status;
}

/* The token of a listing is the operand at this position, so that the command reads --confirm TOKEN. */
static int read_token(const args_t *args, size_t position, const char **token)
{
    *token = args->operand_count > position ? args->operands[position] : NULL;
    if (*token == NULL || (parse_token(*token) != 0 && args_has(args, "confirm")))
        return 0;
    return fail(
        args, EXIT_USAGE,
        "too many arguments; only the token of a listing, which has 8 hexadecimal digits, may follow --confirm");
}

static int run_forget(const args_t *args)
{
    const bool drains = args_has(args, "drain");
    uint64_t id;
    if (parse_number(args->operands[0], 1, UINT16_MAX, &id) != 0)
        return fail(args, EXIT_USAGE, "the node ID must be a number from 1 to 65535, not \"%s\"", args->operands[0]);
    const char *token;
    if (read_token(args, 1, &token) != 0)
        return EXIT_USAGE;
    json_t *body = json_pack("{s:i,s:b,s:b,s:s*}", "node", (int)id, "drain", drains, "confirm",
                             args_has(args, "confirm"), "token", token);
    return run_operation(args, "/cluster/forget?progress=1", body, drains ? NULL : forget_on_old_node);
}

static int run_replicas(const args_t *args)
{
    const char *group = args_value(args, "group", NULL);
    uint64_t count;
    if (parse_number(args->operands[0], 1, UINT16_MAX, &count) != 0)
        return fail(args, EXIT_USAGE, "the count must be a positive number, not \"%s\"", args->operands[0]);
    if (group != NULL && (group[0] == 0 || strlen(group) > CAKE_GROUP_NAME_MAX || !is_utf8_name(group, strlen(group))))
        return fail(args, EXIT_USAGE, "--group must be 1 to %u bytes of UTF-8 without control characters",
                    CAKE_GROUP_NAME_MAX);
    return run_operation(args, "/cluster/replicas?progress=1",
                         json_pack("{s:i,s:s*}", "count", (int)count, "group", group), NULL);
}

static int run_recover(const args_t *args)
{
    const char *keep = args_value(args, "keep", NULL);
    if (keep != NULL && parse_group_id(keep) == 0)
        return fail(args, EXIT_USAGE, "--keep must be the 16 hexadecimal digits of a group's ID, not \"%s\"", keep);
    const char *token;
    if (read_token(args, 0, &token) != 0)
        return EXIT_USAGE;
    json_t *body = json_pack("{s:s*,s:b,s:s*}", "keep", keep, "confirm", args_has(args, "confirm"), "token", token);
    return run_operation(args, "/cluster/recover?progress=1", body, NULL);
}

/* Returns the value of --replicas as a number, or as an object for "east=3,west=3". Returns NULL after a message. */
static json_t *parse_replicas(const args_t *args)
{
    const char *text = args_value(args, "replicas", "3");
    uint64_t count = 3;
    if (strchr(text, '=') == NULL)
        return args_number(args, "replicas", 1, 7, &count) == 0 ? json_integer((json_int_t)count) : NULL;
    json_t *counts = json_object();
    for (const char *at = text, *end = at; *end != '\0'; at = end + 1) {
        end = at + strcspn(at, ",");
        const size_t len = end - at > 2 ? (size_t)(end - at) - 2 : 0;
        if (len == 0 || at[len] != '=' || end[-1] < '1' || end[-1] > '7' || json_object_getn(counts, at, len) != NULL ||
            json_object_setn_new(counts, at, len, json_integer(end[-1] - '0')) != 0) {
            json_decref(counts);
            (void)fail(
                args, EXIT_USAGE,
                "--replicas must give each data center once with 1 to 7 replicas, as in east=3,west=3, not \"%s\"",
                text);
            return NULL;
        }
    }
    return counts;
}

static int create_keyspace(const args_t *args, const char *name)
{
    uint64_t shards = 64;
    json_t *replicas = args_number(args, "shards", 1, 1024, &shards) == 0 ? parse_replicas(args) : NULL;
    if (replicas == NULL)
        return EXIT_USAGE;
    return run_operation(args, "/cluster/keyspaces?progress=1",
                         json_pack("{s:s,s:i,s:o}", "name", name, "shards", (int)shards, "replicas", replicas), NULL);
}

static int alter_keyspace(const args_t *args, const char *name)
{
    if (args_has(args, "shards"))
        return fail(args, EXIT_USAGE, "the number of shards cannot change; use datacake keyspace copy instead");
    if (!args_has(args, "replicas"))
        return fail(args, EXIT_USAGE, "alter requires --replicas");
    json_t *replicas = parse_replicas(args);
    if (replicas == NULL)
        return EXIT_USAGE;
    return run_operation(
        args, "/cluster/keyspaces/alter?progress=1",
        json_pack("{s:s,s:o,s:b}", "name", name, "replicas", replicas, "confirm", args_has(args, "confirm")), NULL);
}

static int delete_keyspace(const args_t *args, const char *name)
{
    if (args_has(args, "shards") || args_has(args, "replicas"))
        return fail(args, EXIT_USAGE,
                    "delete removes the whole keyspace, so it accepts neither --shards nor --replicas");
    return run_operation(args, "/cluster/keyspaces/delete?progress=1", json_pack("{s:s}", "name", name), NULL);
}

static int run_keyspace(const args_t *args)
{
    static const struct {
        const char *verb;
        int (*run)(const args_t *args, const char *name);
    } actions[] = {{"create", create_keyspace}, {"alter", alter_keyspace}, {"delete", delete_keyspace}};
    const char *name = args->operands[1];
    if (strcmp(args->operands[0], "copy") == 0)
        return keyspace_copy(args);
    if (args_has(args, "until-idle") || args_has(args, "unverified"))
        return fail(args, EXIT_USAGE, "--%s applies only to copy",
                    args_has(args, "unverified") ? "unverified" : "until-idle");
    for (size_t i = 0; i < sizeof actions / sizeof actions[0] && args->operand_count == 2; i++) {
        if (strcmp(args->operands[0], actions[i].verb) != 0)
            continue;
        if (!is_utf8_name(name, strlen(name)))
            return fail(args, EXIT_USAGE, "a keyspace name must be UTF-8 without control characters");
        return actions[i].run(args, name);
    }
    return fail(args, EXIT_USAGE, "the operands must be %s; see: datacake help keyspace", args->command->operands);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static const flag_t wait_flags[] = {
    {"serving", NULL, "Waits only until the node serves reads."},
    {"safe-to-stop", NULL, "Waits until every quorum survives the loss of the node."},
    TIMEOUT_FLAG,
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

static const flag_t forget_flags[] = {
    {"drain", NULL, "Removes a running node, after it has handed over its votes, its shards and its queued writes."},
    {"confirm", NULL,
     "Shrinks the quorums if no other node can take over the votes or shards, and accepts the loss of a shard's last "
     "copy or majority. A listing limits that loss, as for datacake recover. With --drain, it also accepts the risk "
     "that a node fills up, but not a certain lack of room."},
    OPERATION_FLAGS,
    {NULL, NULL, NULL},
};

static const flag_t replicas_flags[] = {
    {"group", "NAME", "Changes only the number of replicas of this group."},
    OPERATION_FLAGS,
    {NULL, NULL, NULL},
};

static const flag_t recover_flags[] = {
    {"confirm", NULL,
     "Recovers the cluster if the listing with this TOKEN has all of its losses. Without a TOKEN, the latest listing "
     "of the last hour counts. If there is none, any loss is accepted."},
    {"keep", "ID", "Ends a split of a group by keeping the side with this ID."},
    OPERATION_FLAGS,
    {NULL, NULL, NULL},
};

static const flag_t keyspace_flags[] = {
    {"shards", "N", "The number of shards of the new keyspace, from 1 to 1024. It cannot change later. Default: 64."},
    {"replicas", "N",
     "The number of nodes that store each shard, from 1 to 7. create and alter also accept a number for each data "
     "center, as in east=3,west=3. Default: 3."},
    {"confirm", NULL,
     "Accepts a copy even if it has missed changes of its source, or its target awaits a restore. Lets "
     "alter proceed while shards are moving."},
    {"until-idle", "SECONDS", "Makes copy follow the changes of FROM until FROM has not changed for this time."},
    {"unverified", NULL, "Lets copy succeed while FROM keeps changing, although TO then lacks the latest writes."},
    OPERATION_FLAGS,
    {NULL, NULL, NULL},
};

const command_t wait_command = {
    .name = "wait",
    .operands = "",
    .summary = "wait until a node is ready, serving or safe to stop",
    .details = "A ready node accepts writes, and holds its data and votes. The command also waits for a node that is\n"
               "not listening yet. It prints each new reason for the wait on standard error.",
    .flags = wait_flags,
    .run = run_wait,
};

const command_t forget_command = {
    .name = "forget",
    .operands = "NODE_ID [--confirm [TOKEN]]",
    .least = 1,
    .most = 2,
    .summary = "remove (decommission) a node, and move its votes and shards to other nodes",
    .details = "The node must be stopped, unless you add --drain. If the command is interrupted, repeat it.",
    .flags = forget_flags,
    .run = run_forget,
};

const command_t replicas_command = {
    .name = "replicas",
    .operands = "COUNT",
    .least = 1,
    .most = 1,
    .summary = "change the number of voters, which hold the registers and the consistent databases",
    .details = "Three voters tolerate one failure, and five tolerate two. If the command is interrupted, repeat it.",
    .flags = replicas_flags,
    .run = run_replicas,
};

const command_t recover_command = {
    .name = "recover",
    .operands = "[--confirm [TOKEN]]",
    .most = 1,
    .summary = "continue a cluster on its surviving nodes after a majority has been lost",
    .details = "Without --confirm, the command lists the lost nodes and the possible losses, and changes nothing. If\n"
               "the command is interrupted, repeat it.",
    .flags = recover_flags,
    .run = run_recover,
};

const command_t keyspace_command = {
    .name = "keyspace",
    .operands = "create NAME | alter NAME | delete NAME | copy FROM TO",
    .least = 2,
    .most = 3,
    .summary = "create, change, delete or fill a sharded keyspace, of which each node stores only a part",
    .details =
        "create requires a name without documents, and all nodes must be up. Other keyspaces need no creation.\n\n"
        "alter changes the number of replicas while the keyspace keeps serving. delete erases the keyspace with\n"
        "all its data on all nodes, and cannot be undone.\n\n"
        "copy creates TO if necessary, and fills it with the documents, counters, collections and TTLs of\n"
        "FROM. FROM may change meanwhile, but must be idle at the end, so that the copy can be verified. TO\n"
        "rejects all requests until then. If FROM and TO are equal, each node moves the documents that it\n"
        "stored before it knew that TO is sharded. A copy has no time limit, and rejects --timeout.",
    .flags = keyspace_flags,
    .run = run_keyspace,
};
