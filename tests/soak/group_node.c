/* This is the node of groups.py and ../group_nodes.py. It keeps versioned keys in groups, through the public API.
 *
 * The program accepts the flags that nodes.py passes to `datacake serve`, and just enough HTTP for the test's clients:
 *
 *   GET, PUT, DELETE /keys/kN   These routes behave like those of registers, including If-Match and If-None-Match.
 *   GET /healthz, /status       The status lists the node's replicas as JSON.
 *   PUT, GET /acceptors         PUT makes nodes 1, 2 and 3 the acceptors. GET fails while an acceptor is lost.
 *   PUT /drain/0, /drain/1      Calls cake_groups_drain.
 *   PUT /transfer/GROUP/NODE    Calls cake_group_transfer.
 *
 * Every applied command adds a line to the file DATA_DIR.applied, so that groups.py can compare the replicas. */
#include <arpa/inet.h>
#include <fcntl.h>
#include <getopt.h>
#include <inttypes.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <datacake/group.h>
#include <datacake/segments.h>
#include <datacake/sqlite.h>

#include "unsynced.h"

#define GROUPS         8u
#define KEYS_PER_GROUP 15u
#define VALUE_MAX      24u
#define SEEDS_MAX      16u

/* Group 0 pads its commands and snapshots, so that the log is compacted and a snapshot has several chunks. */
#define COMMAND_PADDING 8192u
#define SNAPSHOT_COPIES 3000u

/* This exit status means that a storage backend has rejected its files as damaged. */
#define EXIT_DAMAGED 3

typedef enum { IF_ANY, IF_ABSENT, IF_EXISTS, IF_VERSION } condition_t;

/* A key with version 0 does not exist. */
typedef struct {
    uint64_t version;
    char value[VALUE_MAX];
} cell_t;

/* A command with an empty value deletes the key. */
typedef struct {
    uint32_t slot;
    condition_t condition;
    uint64_t expected;
    char value[VALUE_MAX];
} table_command_t;

typedef struct {
    uint64_t status;
    cell_t cell;
} table_result_t;

typedef struct {
    uint64_t group;
    uint64_t applied;
    /* This hash covers all commands so far, and the state after each command. */
    uint64_t hash;
    cell_t cells[KEYS_PER_GROUP];
} table_t;

static struct {
    cake_node_t *node;
    cake_registers_t *registers;
    cake_groups_t *groups;
    cake_group_t *handles[GROUPS];
    /* Requests share this lock. The shutdown acquires it exclusively before it frees the handles. */
    pthread_rwlock_t lock;
    int applied_fd;
    int listener;
} server = {.lock = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP};

static void check(int err, const char *what)
{
    if (err == 0)
        return;
    fprintf(stderr, "soak-group-node: %s: %s\n", what, cake_strerror(err));
    _exit(1);
}

/* ---- The state machine ------------------------------------------------------------------------------------------- */

static int table_copy(void *state, void **copy)
{
    *copy = malloc(sizeof(table_t));
    if (*copy == NULL)
        return CAKE_ENOMEM;
    memcpy(*copy, state, sizeof(table_t));
    return 0;
}

static int table_create(void *arg, const char *group, void **state)
{
    return table_copy(&(table_t){.group = strtoul(group, NULL, 10)}, state);
}

static void table_hash(table_t *table, const void *data, size_t len)
{
    for (size_t i = 0; i < len; i++)
        table->hash = table->hash * 1000003 + ((const uint8_t *)data)[i];
}

/* Applies a command to a key, and returns the HTTP status. */
static unsigned cell_change(cell_t *cell, const table_command_t *command, uint64_t index)
{
    const bool exists = cell->version != 0, is_delete = command->value[0] == 0;
    if (command->condition == (exists ? IF_ABSENT : IF_EXISTS) ||
        (command->condition == IF_VERSION && command->expected != cell->version))
        return 412;
    if (is_delete && !exists)
        return 404;
    cell->version = is_delete ? 0 : index;
    memcpy(cell->value, command->value, VALUE_MAX);
    return 200;
}

static int table_apply(void *state, const cake_entry_t *entry, cake_output_t *output)
{
    table_t *table = state;
    table_command_t command;
    check(entry->index == ++table->applied ? 0 : CAKE_ECORRUPT, "the index of a command");
    memcpy(&command, entry->command.data, sizeof command);
    table_result_t result = {.status = cell_change(&table->cells[command.slot], &command, entry->index)};
    result.cell = table->cells[command.slot];
    table_hash(table, entry->command.data, entry->command.len);
    table_hash(table, table->cells, sizeof table->cells);
    /* A line of 128 bytes never crosses a page boundary, where SIGKILL could interrupt the write. */
    dprintf(server.applied_fd, "%20" PRIu64 " %20" PRIu64 " %20" PRIu64 " %20" PRIu64 " %43s\n", table->group,
            entry->index, entry->time_ms, table->hash, command.value[0] == 0 ? "-" : command.value);
    return cake_output_write(output, &result, sizeof result);
}

static int table_query(void *state, cake_slice_t query, cake_output_t *output)
{
    uint32_t slot;
    memcpy(&slot, query.data, sizeof slot);
    const cell_t *cell = &((table_t *)state)->cells[slot];
    const table_result_t result = {cell->version == 0 ? 404 : 200, *cell};
    return cake_output_write(output, &result, sizeof result);
}

static int table_save(void *view, cake_output_t *snapshot)
{
    const table_t *table = view;
    int err = 0;
    for (unsigned i = 0; err == 0 && i < (table->group == 0 ? SNAPSHOT_COPIES : 1); i++)
        err = cake_output_write(snapshot, table, sizeof *table);
    return err;
}

static int table_load(void *state, cake_input_t *snapshot)
{
    table_t copy;
    int err = cake_input_read(snapshot, state, sizeof copy);
    while (err == 0 && cake_input_left(snapshot) > 0) {
        err = cake_input_read(snapshot, &copy, sizeof copy);
        check(err == 0 && memcmp(&copy, state, sizeof copy) != 0 ? CAKE_ECORRUPT : 0, "the contents of a snapshot");
    }
    return err;
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

typedef struct {
    char method[8];
    char path[64];
    table_command_t command;
} soak_request_t;

/* Returns the text that follows a prefix, or NULL if the text has another prefix. */
static const char *skip_prefix(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : NULL;
}

static bool request_read(FILE *input, soak_request_t *request)
{
    char line[256];
    size_t len = 0;
    memset(request, 0, sizeof *request);
    if (fgets(line, sizeof line, input) == NULL || sscanf(line, "%7s %63s", request->method, request->path) != 2)
        return false;
    for (const char *rest; fgets(line, sizeof line, input) != NULL;) {
        if (line[0] == '\r')
            return len < VALUE_MAX && fread(request->command.value, 1, len, input) == len;
        if ((rest = skip_prefix(line, "Content-Length: ")) != NULL)
            len = strtoul(rest, NULL, 10);
        if (skip_prefix(line, "If-None-Match: *") != NULL)
            request->command.condition = IF_ABSENT;
        if ((rest = skip_prefix(line, "If-Match: ")) != NULL) {
            request->command.condition = rest[0] == '*' ? IF_EXISTS : IF_VERSION;
            request->command.expected = strtoull(rest + 1, NULL, 10);
        }
    }
    return false;
}

static int key_serve(soak_request_t *request, unsigned long key, table_result_t *result, FILE *body)
{
    cake_group_t *group = server.handles[key % GROUPS];
    table_command_t *command = &request->command;
    uint8_t padded[sizeof *command + COMMAND_PADDING] = {0};
    cake_doc_t *doc;
    command->slot = (uint32_t)(key / GROUPS % KEYS_PER_GROUP);
    memcpy(padded, command, sizeof *command);
    const int err = strcmp(request->method, "GET") == 0
                        ? cake_group_query(group, &command->slot, sizeof command->slot, &doc)
                        : cake_group_submit(group, padded, key % GROUPS == 0 ? sizeof padded : sizeof *command, &doc);
    if (err != 0)
        return err;
    check(cake_doc_value(doc).len == sizeof *result ? 0 : CAKE_ECORRUPT, "the size of a result");
    memcpy(result, cake_doc_value(doc).data, sizeof *result);
    cake_doc_free(doc);
    if (result->status == 412)
        fprintf(body, "{\"error\": {\"version\": %" PRIu64 "}}", result->cell.version);
    else
        fputs(result->cell.value, body);
    return 0;
}

static void replica_print(const cake_group_state_t *state, void *body)
{
    fprintf(body,
            "%s{\"group\": %s, \"leader\": %u, \"term\": %" PRIu64 ", \"last\": %" PRIu64 ", \"applied\": %" PRIu64
            ", \"err\": %d, \"members\": [",
            ftell(body) > 1 ? ", " : "", state->name, state->leader, state->term, state->last_index,
            state->applied_index, state->err);
    for (size_t i = 0; i < state->member_count; i++)
        fprintf(body, "%s{\"node\": %u, \"votes\": %d, \"reachable\": %d}", i > 0 ? ", " : "",
                state->members[i].node_id, state->members[i].is_voter, state->members[i].is_reachable);
    fputs("]}", body);
}

/* Returns 0 if the registers would survive the loss of another disk. */
static int acceptors_check(void)
{
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    check(cake_registers_state(server.registers, &state), "the state of the registers");
    for (size_t i = 0; i < state.count; i++)
        if (state.acceptors[i].is_lost || state.acceptors[i].is_joining || state.acceptors[i].is_leaving)
            return CAKE_ENOTENOUGHNODES;
    return state.err;
}

static int request_serve(soak_request_t *request, table_result_t *result, FILE *body)
{
    const char *rest;
    char group[8], node[8];
    if ((rest = skip_prefix(request->path, "/keys/k")) != NULL)
        return key_serve(request, strtoul(rest, NULL, 10), result, body);
    if ((rest = skip_prefix(request->path, "/drain/")) != NULL)
        return cake_groups_drain(server.groups, rest[0] == '1');
    if (sscanf(request->path, "/transfer/%7[0-9]/%7[0-9]", group, node) == 2)
        return cake_group_transfer(server.handles[strtoul(group, NULL, 10) % GROUPS],
                                   (uint16_t)strtoul(node, NULL, 10));
    if (strcmp(request->path, "/acceptors") == 0)
        return strcmp(request->method, "GET") == 0
                   ? acceptors_check()
                   : cake_registers_change(server.registers, (const uint16_t[]){1, 2, 3}, 3, NULL);
    if (strcmp(request->path, "/status") == 0) {
        fputc('[', body);
        const int err = cake_groups_list(server.groups, replica_print, body);
        fputc(']', body);
        return err;
    }
    return strcmp(request->path, "/healthz") == 0 ? 0 : CAKE_EINVAL;
}

static void *connection_serve(void *input)
{
    for (soak_request_t request; request_read(input, &request);) {
        char text[8192] = "";
        table_result_t result = {.status = 200};
        FILE *body = fmemopen(text, sizeof text, "w");
        check(body == NULL ? CAKE_ENOMEM : 0, "a response");
        pthread_rwlock_rdlock(&server.lock);
        const int err = request_serve(&request, &result, body);
        pthread_rwlock_unlock(&server.lock);
        if (err != 0) {
            result.status = err == CAKE_EUNCERTAIN ? 504 : err == CAKE_ENOTENOUGHNODES ? 503 : 500;
            fputs(cake_strerror(err), body);
        }
        fclose(body);
        dprintf(fileno(input), "HTTP/1.1 %" PRIu64 " -\r\nETag: \"%" PRIu64 "\"\r\nContent-Length: %zu\r\n\r\n%s",
                result.status, result.cell.version, strlen(text), text);
    }
    fclose(input);
    return NULL;
}

static void thread_start(void *(*fn)(void *), void *arg)
{
    pthread_t thread;
    check(pthread_create(&thread, NULL, fn, arg) == 0 ? 0 : CAKE_ENOMEM, "a thread");
    pthread_detach(thread);
}

static void *connections_accept(void *arg)
{
    for (FILE *input; (input = fdopen(accept(server.listener, NULL, NULL), "r")) != NULL;)
        thread_start(connection_serve, input);
    check(CAKE_EIO, "accept");
    return NULL;
}

/* ---- Starting and stopping --------------------------------------------------------------------------------------- */

static void http_listen(const char *text)
{
    cake_addr_t parsed;
    check(cake_addr_parse(text, &parsed), "--http");
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(parsed.port)};
    memcpy(&address.sin_addr, parsed.ip, sizeof address.sin_addr);
    server.listener = socket(AF_INET, SOCK_STREAM, 0);
    if (setsockopt(server.listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)) != 0 ||
        bind(server.listener, (struct sockaddr *)&address, sizeof address) != 0 || listen(server.listener, 1024) != 0)
        check(CAKE_EIO, text);
    thread_start(connections_accept, NULL);
}

static void check_opened(int err, const char *what)
{
    if (err == CAKE_ECORRUPT) {
        fprintf(stderr, "soak-group-node: %s: the files are damaged\n", what);
        _exit(EXIT_DAMAGED);
    }
    check(err, what);
}

static cake_storage_t *storage_open(const char *dir)
{
    cake_storage_t *storage;
    check_opened(cake_sqlite_open(dir, NULL, &storage), dir);
    return storage;
}

static int open_previous(const char *dir, cake_storage_t **storage, void *arg)
{
    return cake_sqlite_open(dir, NULL, storage);
}

static cake_storage_t *segments_open(const char *dir)
{
    const cake_segments_options_t options = {
        .size = sizeof options, .caller_verifies_values = true, .open_previous = open_previous};
    cake_storage_t *storage;
    check_opened(cake_segments_open(dir, &options, &storage), dir);
    return storage;
}

/* The four kinds cover apply on worker threads and on the event loop, each with and without freeze. */
static void groups_start(void)
{
    static const char *const kinds[] = {"worker-freeze", "worker", "loop-freeze", "loop"};
    cake_machine_t machines[4];
    for (unsigned i = 0; i < 4; i++)
        machines[i] = (cake_machine_t){.size = sizeof machines[i],
                                       .kind = kinds[i],
                                       .create = table_create,
                                       .destroy = free,
                                       .apply = table_apply,
                                       .query = table_query,
                                       .save = table_save,
                                       .load = table_load,
                                       .freeze = i % 2 == 0 ? table_copy : NULL,
                                       .release = i % 2 == 0 ? free : NULL,
                                       .is_nonblocking = i >= 2};
    const cake_machine_t *const pointers[] = {&machines[0], &machines[1], &machines[2], &machines[3]};
    const cake_groups_options_t options = {.size = sizeof options,
                                           .registers = server.registers,
                                           .wal = segments_open("wal"),
                                           .snapshots = segments_open("snapshots"),
                                           .machines = pointers,
                                           .machine_count = 4,
                                           .timeout_ms = 2500,
                                           .replace_after_ms = 4000,
                                           .snapshot_after_bytes = 4096};
    check_opened(cake_groups_open(server.node, &options, &server.groups), "cake_groups_open");
    for (unsigned i = 0; i < GROUPS; i++) {
        const char name[] = {(char)('0' + i), 0};
        check(cake_group_open(server.groups, name, kinds[i % 4], NULL, &server.handles[i]), "cake_group_open");
    }
}

static void directory_enter(const char *dir)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s.applied", dir);
    mkdir(dir, 0700);
    server.applied_fd = open(path, O_WRONLY | O_CREAT | O_APPEND, 0600);
    check(server.applied_fd < 0 || chdir(dir) != 0 ? CAKE_EIO : 0, dir);
}

static void log_write(void *ctx, cake_log_level_t level, const char *message)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    fprintf(stderr, "%lld.%03ld %s\n", (long long)now.tv_sec, now.tv_nsec / 1000000, message);
}

int main(int argc, char **argv)
{
    static const struct option flags[] = {{"node-id", required_argument, NULL, 'n'},
                                          {"data-dir", required_argument, NULL, 'd'},
                                          {"listen", required_argument, NULL, 'l'},
                                          {"http", required_argument, NULL, 'h'},
                                          {"seed", required_argument, NULL, 's'},
                                          {"generation", required_argument, NULL, 'g'},
                                          {"cluster-id", required_argument, NULL, 'c'},
                                          {"timeout-ms", required_argument, NULL, 't'}, /* This flag is ignored. */
                                          {0}};
    static const cake_log_t log = {.write = log_write, .least = CAKE_LOG_INFO};
    const char *seeds[SEEDS_MAX], *http = "";
    cake_node_config_t config = {.size = sizeof config, .seeds = seeds, .log = &log};
    for (int flag; (flag = getopt_long(argc, argv, "", flags, NULL)) != -1;) {
        if (flag == 'n')
            config.node_id = (uint16_t)strtoul(optarg, NULL, 10);
        else if (flag == 'g')
            config.generation = strtoull(optarg, NULL, 10);
        else if (flag == 'c')
            config.cluster_id = optarg;
        else if (flag == 'd')
            directory_enter(optarg);
        else if (flag == 'l')
            config.listen_addr = optarg;
        else if (flag == 'h')
            http = optarg;
        else if (flag == 's' && config.seed_count < SEEDS_MAX)
            seeds[config.seed_count++] = optarg;
        else if (flag != 't')
            check(CAKE_EINVAL, "the flags");
    }
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    signal(SIGPIPE, SIG_IGN);

    const cake_registers_options_t options = {.size = sizeof options, .patience_ms = 1000};
    check(cake_node_start(&config, &server.node), "cake_node_start");
    check(cake_registers_open(server.node, storage_open("registers"), &options, &server.registers), "the registers");
    groups_start();
    http_listen(http);

    sigwait(&signals, &(int){0});
    pthread_rwlock_wrlock(&server.lock);
    check(cake_node_stop(server.node), "cake_node_stop");
    return 0;
}
