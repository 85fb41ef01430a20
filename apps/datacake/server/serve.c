/* serve.c: `datacake serve`: a node, its store, registers and HTTP side, from start to the end of the process. */
#include "command.h"
#include "common/clock.h"
#include "common/output.h"
#include "common/text.h"
#include "diagnosis/configuration.h"
#include "diagnosis/report.h"
#include "input/token.h"
#include "input/users_file.h"
#include "server/addresses.h"
#include "server/check.h"
#include "server/datadir.h"
#include "server/faults.h"
#include "server/groups.h"
#include "server/http.h"
#include "server/http_diagnosis.h"
#include "server/memory.h"
#include "server/place.h"
#include "server/redis.h"
#include "server/security.h"
#include "server/serve_flags.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/resource.h>
#include <unistd.h>

#include <datacake/lmdb.h>
#include <datacake/sqlite.h>
#include <datacake/uv.h>
#include <openssl/ssl.h>

#define SEEDS_MAX        64u
#define NAME_MAX_BYTES   63u
#define VALUE_MAX_MIB    46u /* of the 48 that the store takes at once, as with a bulk's other lines */
#define PROCESS_BASE_MIB 24u
#define PROCESS_MIN_MIB  64u
#define OTHER_FILES      256u /* that a node has open beside HTTP connections: other nodes' and those of its storage */
#define LEAST_FILES      40u  /* with the registers and one HTTP worker; without clients, other nodes and lanes */
#define LANE_FILES       5u
#define FILES_PER_WORKER 64u      /* each has four itself */
#define LOOK_FIRST_NS    10000000 /* between two looks whether the node is ready */
#define LOOK_LAST_NS     200000000
#define DAY_MS           (24u * 3600u * 1000u)
#define UNREADY_TOLD_MS  10000u

typedef struct server {
    const args_t *args;
    log_t log;
    cake_log_t hook;
    datadir_t datadir;
    cake_env_t *env;
    cake_storage_t *storage; /* until the store or the registers have it */
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers; /* NULL: there was no room for them */
    unsigned max_workers;
    bool has_manual_acceptors;
    uint64_t patience_s, max_tombstones; /* 0: the default */
    http_t *http;
    diagnosis_t diagnosis;
    uint64_t wanted_files; /* This open file limit would allow all configured connections. */
    int http_socket;       /* -1: none, or the HTTP side's */
    char http_address[HTTPD_ADDRESS_MAX];
    const char *http_names[HTTP_NAMES_MAX + 2]; /* the host of --http first, NULL at the end */
    const char *storage_name;
    tokens_t tokens;
    cake_users_t *users;  /* NULL: none */
    security_t security;  /* of the start */
    SSL_CTX *certificate; /* of the start; NULL: plain HTTP */
    redis_flags_t redis;
    char redis_address[CAKE_ADDR_TEXT_MAX];
    const char *scheme; /* http, or https by that certificate */
    uint64_t node_id, lanes, timeout_ms, max_memory_mib, max_process_mib, max_value_mib, max_body_mib, max_connections,
        idle_s, drain_s;
} server_t;

/* ---- flags ------------------------------------------------------------------------------------------------------- */

static int read_tokens(server_t *server)
{
    const char *path = args_value(server->args, "http-token", NULL);
    char message[PLAIN_MESSAGE_MAX];
    if (path == NULL || tokens_read(path, &server->tokens, message) == 0)
        return 0;
    return fail(server->args, EXIT_USAGE, "--http-token %s: %s", path, message);
}

static int read_users(server_t *server)
{
    const char *path = args_value(server->args, "users", NULL);
    char message[PLAIN_MESSAGE_MAX];
    if (path != NULL && users_file_read(path, &server->users, message) != 0)
        return fail(server->args, EXIT_USAGE, "--users %s: %s; see: datacake help user", path, message);
    server->redis.users = server->users;
    return 0;
}

static int read_numbers(server_t *server)
{
    const args_t *args = server->args;
    server->lanes = 1;
    server->timeout_ms = 2000;
    server->max_value_mib = 16;
    server->max_body_mib = 256;
    server->max_connections = 1024;
    server->idle_s = 30;
    server->drain_s = 10;
    if (!args_has(args, "node-id"))
        return fail(args, EXIT_USAGE,
                    "--node-id is required; choose a number from 1 to 65535 that no other node of the cluster uses");
    if (args_number(args, "node-id", 1, UINT16_MAX, &server->node_id) != 0 ||
        args_number(args, "lanes", 1, CAKE_STORAGE_LANES_MAX, &server->lanes) != 0 ||
        args_number(args, "timeout-ms", 1, 3600000, &server->timeout_ms) != 0 ||
        args_number(args, "max-memory-mib", 1, 1u << 30, &server->max_memory_mib) != 0 ||
        args_number(args, "max-process-memory-mib", PROCESS_MIN_MIB, 1u << 30, &server->max_process_mib) != 0 ||
        args_number(args, "max-value-mib", 1, VALUE_MAX_MIB, &server->max_value_mib) != 0 ||
        args_number(args, "max-body-mib", 4, 1u << 20, &server->max_body_mib) != 0 ||
        args_number(args, "max-connections", 1, 1u << 20, &server->max_connections) != 0 ||
        args_number(args, "acceptors-patience-s", 1, 86400, &server->patience_s) != 0 ||
        args_number(args, "max-tombstones", 1, UINT64_C(1) << 40, &server->max_tombstones) != 0 ||
        args_number(args, "idle-s", 1, 3600, &server->idle_s) != 0 ||
        args_number(args, "drain-s", 0, 3600, &server->drain_s) != 0)
        return EXIT_USAGE;
    if (server->max_body_mib < server->max_value_mib)
        return fail(args, EXIT_USAGE, "--max-body-mib must be at least --max-value-mib");
    return 0;
}

static int check_name(const args_t *args, const char *flag)
{
    const char *name = args_value(args, flag, "default");
    size_t len = strlen(name);
    if (len > 0 && len <= NAME_MAX_BYTES && is_utf8_name(name, len))
        return 0;
    return fail(args, EXIT_USAGE, "--%s must be 1 to %u bytes of UTF-8 without control characters", flag,
                NAME_MAX_BYTES);
}

static const char *const storages[] = {"sqlite", "lmdb", "memory"};

static bool is_in_memory(const server_t *server)
{
    return strcmp(server->storage_name, "memory") == 0;
}

static int read_storage(server_t *server)
{
    const args_t *args = server->args;
    const char *name = args_value(args, "storage", storages[0]);
    for (size_t i = 0; i < sizeof(storages) / sizeof(storages[0]); i++)
        if (strcasecmp(name, storages[i]) == 0)
            server->storage_name = storages[i];
    if (server->storage_name == NULL)
        return fail(args, EXIT_USAGE, "--storage must be sqlite, lmdb or memory, not \"%s\"", name);
    if (!is_in_memory(server) && !args_has(args, "data-dir"))
        return fail(args, EXIT_USAGE, "--data-dir is required; to run without persistence, use --storage memory");
    const char *limit = args_has(args, "max-memory-mib") ? "max-memory-mib" : "max-process-memory-mib";
    if (!is_in_memory(server) && args_has(args, limit))
        return fail(args, EXIT_USAGE, "--%s requires --storage memory; %s is limited only by disk space", limit,
                    server->storage_name);
    if (args_has(args, "max-memory-mib") && args_has(args, "max-process-memory-mib"))
        return fail(args, EXIT_USAGE, "--max-memory-mib and --max-process-memory-mib cannot be used together");
    return 0;
}

static int read_flags(server_t *server)
{
    const args_t *args = server->args;
    const char *level = args_value(args, "log-level", "info"), *format = args_value(args, "log-format", "text");
    server->log.is_json = strcasecmp(format, "json") == 0;
    if (log_level_parse(level, &server->log.least) != 0)
        return fail(args, EXIT_USAGE, "--log-level must be debug, info, warn or error, not \"%s\"", level);
    if (!server->log.is_json && strcasecmp(format, "text") != 0)
        return fail(args, EXIT_USAGE, "--log-format must be text or json, not \"%s\"", format);
    const char *acceptors = args_value(args, "acceptors", "auto");
    server->has_manual_acceptors = strcasecmp(acceptors, "manual") == 0;
    if (!server->has_manual_acceptors && strcasecmp(acceptors, "auto") != 0)
        return fail(args, EXIT_USAGE, "--acceptors must be auto or manual, not \"%s\"; see: datacake help acceptors",
                    acceptors);
    if (read_storage(server) != 0)
        return EXIT_USAGE;
    if (args_values(args, "seed", NULL, 0) > SEEDS_MAX)
        return fail(args, EXIT_USAGE, "too many --seed flags; the maximum is %u", SEEDS_MAX);
    if (args_values(args, "http-name", server->http_names + 1, HTTP_NAMES_MAX) > HTTP_NAMES_MAX)
        return fail(args, EXIT_USAGE, "too many --http-name flags; the maximum is %u", HTTP_NAMES_MAX);
    server->http_names[0] = args_value(args, "http", DEFAULT_HTTP_ADDRESS);
    server->hook = log_hook(&server->log);
    int err = addresses_check_syntax(args);
    if (err == 0)
        err = check_name(args, "cluster-id");
    if (err == 0)
        err = check_name(args, "data-center");
    if (err == 0)
        err = read_numbers(server);
    if (err == 0)
        err = read_users(server);
    if (err == 0)
        err = redis_read(args, &server->redis);
    if (err == 0 && (security_read(&server->security, args) != 0 ||
                     security_read_http(&server->security, args, &server->certificate) != 0))
        err = fail(args, EXIT_USAGE, "%s", server->security.message);
    if (err == 0) {
        security_warn(args, &server->log);
        server->scheme = server->certificate == NULL ? "http" : "https";
    }
    return err != 0 ? err : read_tokens(server);
}

/* ---- start ------------------------------------------------------------------------------------------------------- */

/* --max-process-memory-mib is divided as follows. The program and its buffers get PROCESS_BASE_MIB. The registers and
 * the replication queues each get a sixteenth of the limit, and the store gets the rest. All parts are 0 without it. */
static uint64_t process_sixteenth(const server_t *server)
{
    return (server->max_process_mib << 20) / 16;
}

static uint64_t store_footprint(const server_t *server)
{
    return server->max_process_mib == 0 ? 0 : 14 * process_sixteenth(server) - ((uint64_t)PROCESS_BASE_MIB << 20);
}

static int open_storage(server_t *server, const char *path, unsigned lanes, uint64_t footprint)
{
    if (is_in_memory(server)) {
        cake_memory_options_t memory = CAKE_MEMORY_OPTIONS_INIT;
        memory.max_bytes = server->max_memory_mib << 20;
        memory.max_footprint_bytes = footprint;
        return cake_memory_open_with(&memory, &server->storage);
    }
    if (strcmp(server->storage_name, "lmdb") == 0) {
        cake_lmdb_options_t lmdb = CAKE_LMDB_OPTIONS_INIT;
        lmdb.lanes = lanes;
        lmdb.log = &server->hook;
        return cake_lmdb_open(path, &lmdb, &server->storage);
    }
    cake_sqlite_options_t sqlite = CAKE_SQLITE_OPTIONS_INIT;
    sqlite.lanes = lanes;
    sqlite.log = &server->hook;
    return cake_sqlite_open(path, &sqlite, &server->storage);
}

static int fail_storage(server_t *server, const char *path, int err)
{
    const char *hint = "";
    if (err == CAKE_ECORRUPT)
        hint =
            "; move the damaged directory away and restart the node, which then copies the data from the other nodes";
    else if (err == CAKE_ECONFLICT)
        hint = "; use the --lanes value that the data directory was created with, or a different --data-dir";
    char kept[LOG_KEPT_MAX];
    log_kept(&server->log, "", kept);
    if (kept[0] != 0)
        return fail(server->args, EXIT_OTHER, "%s%s", kept, hint);
    return fail(server->args, EXIT_OTHER, "cannot open the storage backend in %s: %s%s",
                is_in_memory(server) ? "memory" : path, cake_strerror(err), hint);
}

static int open_data(server_t *server)
{
    const args_t *args = server->args;
    const char *path = args_value(args, "data-dir", NULL);
    if (path != NULL && datadir_open(&server->datadir, path, (uint16_t)server->node_id,
                                     args_value(args, "cluster-id", "datacake"), server->storage_name) != 0)
        return fail(args, EXIT_OTHER, "%s", server->datadir.message);
    int status =
        is_in_memory(server) ? 0 : groups_check_modes(args, server->datadir.path, &server->redis, &server->log);
    if (status != 0)
        return status;
    int err = open_storage(server, server->datadir.store_path, (unsigned)server->lanes, store_footprint(server));
    return err == 0 ? 0 : fail_storage(server, server->datadir.store_path, err);
}

static int fail_node(server_t *server, const cake_node_config_t *config, int err)
{
    const args_t *args = server->args;
    char why[LOG_KEPT_MAX];
    log_kept(&server->log, "", why);
    if (err == CAKE_EADDRINUSE)
        return fail(args, EXIT_OTHER,
                    "the address %s is in use; stop the process that listens there, or use a different --listen",
                    config->listen_addr);
    if (err == CAKE_EINVAL)
        return fail(args, EXIT_OTHER,
                    "--listen %s is not an address of this machine; behind a port mapping (NAT), set the external "
                    "address with --public",
                    config->listen_addr);
    if (why[0] != 0 && err == CAKE_EIO) /* the address, and what the system has against it */
        return fail(args, EXIT_OTHER,
                    "%s; use a different --listen, or give the process permission to bind this address", why);
    return fail(args, EXIT_OTHER, "cannot start the node: %s", why[0] != 0 ? why : cake_strerror(err));
}

static int open_env(server_t *server)
{
    cake_uv_options_t options = CAKE_UV_OPTIONS_INIT;
    options.log = &server->hook;
    int err = cake_uv_env_new(&options, &server->env);
    if (err == 0)
        return check_certificates(server->args, server->env, &server->security, &server->log);
    char why[LOG_KEPT_MAX];
    log_kept(&server->log, cake_strerror(err), why);
    return fail(server->args, EXIT_OTHER, "%s", why);
}

static int start_node(server_t *server)
{
    const args_t *args = server->args;
    const char *seeds[SEEDS_MAX];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = (uint16_t)server->node_id;
    config.listen_addr = args_value(args, "listen", DEFAULT_LISTEN_ADDRESS);
    config.public_addr = args_value(args, "public", NULL);
    config.seeds = seeds;
    config.seed_count = args_values(args, "seed", seeds, SEEDS_MAX);
    config.cluster_id = args_value(args, "cluster-id", "datacake");
    config.data_center = args_value(args, "data-center", "default");
    config.generation = server->datadir.generation;
    security_configure(&server->security, &config);
    if (args_has(args, "demo-faults") && faults_install(server->env) != 0)
        return fail(args, EXIT_OTHER, "out of memory");
    config.env = server->env;
    int err = cake_node_start(&config, &server->node);
    security_wipe(&server->security);
    /* Opening the data can take minutes. Until then, the inventory of the groups must not pass over this node. */
    if (err == 0 && server->redis.consistent_dbs != 0)
        err = cake_node_publish(server->node, CAKE_GROUPS_PUBLISHED, "", 1);
    return err == 0 ? 0 : fail_node(server, &config, err);
}

/* Whoever starts it again, as systemd does after other failures, would take the id when the other is down. */
static int fail_duplicate(server_t *server)
{
    char why[LOG_KEPT_MAX];
    log_kept(&server->log, "another node of the cluster has the same node ID", why);
    return fail(server->args, EXIT_USAGE, "%s; start this node with a different --node-id and an empty --data-dir",
                why);
}

/* what: "store" or "registers", which has refused the storage in path */
static int fail_to_open(server_t *server, const char *what, const char *path, int err)
{
    char why[LOG_KEPT_MAX];
    log_kept(&server->log, cake_strerror(err), why);
    if (err == CAKE_ECONFLICT)
        return fail(server->args, EXIT_OTHER,
                    "%s holds the data of another node or cluster (%s); use a different --data-dir", path, why);
    if (err == CAKE_ECORRUPT)
        return fail(server->args, EXIT_OTHER,
                    "the data in %s is damaged (%s); move the damaged directory away and restart the node, which then "
                    "copies the data from the other nodes",
                    path, why);
    return fail(server->args, EXIT_OTHER, "cannot open the %s: %s", what, why);
}

static int open_store(server_t *server)
{
    cake_store_options_t options = CAKE_STORE_OPTIONS_INIT;
    options.timeout_ms = server->timeout_ms;
    options.max_value_bytes = server->max_value_mib << 20;
    options.max_tombstones = server->max_tombstones;
    options.tombstone_min_age_ms = server->max_process_mib != 0 ? 1000 : 0; /* Tombstones use a part of the limit. */
    options.queue_bytes =
        process_sixteenth(server) / 2; /* Each peer has a queue, and most clusters have three nodes. */
    int err = cake_store_open(server->node, server->storage, &options, &server->store);
    if (err != 0)
        return fail_to_open(server, "store", server->datadir.store_path, err);
    server->storage = NULL; /* the store's now */
    return datadir_own(&server->datadir) == 0 ? 0 : fail(server->args, EXIT_OTHER, "%s", server->datadir.message);
}

static int open_registers(server_t *server)
{
    const char *path = server->datadir.registers_path;
    cake_registers_options_t options = CAKE_REGISTERS_OPTIONS_INIT;
    place_t place = {0};
    if (!is_in_memory(server) && !datadir_has_room_for_registers(&server->datadir)) {
        log_line(&server->log, CAKE_LOG_WARN, "%s", HTTP_NO_REGISTERS);
        return 0;
    }
    int err = open_storage(server, path, 1, process_sixteenth(server));
    if (err != 0)
        return fail_storage(server, path, err);
    if (!is_in_memory(server) && place_find(path, &place) != 0)
        return fail(server->args, EXIT_OTHER, "cannot use %s/place: %s", path, strerror(errno));
    if (!is_in_memory(server) && place.marks.born_ns == 0 && place.marks.inode == 0)
        log_line(&server->log, CAKE_LOG_INFO,
                 "on this file system, the node cannot tell %s from a copy of it; copy it only with datacake backup",
                 path);
    options.store = server->store;
    options.timeout_ms = server->timeout_ms;
    options.is_manual = server->has_manual_acceptors;
    options.patience_ms = server->patience_s * 1000;
    options.place = place.number;
    err = cake_registers_open(server->node, server->storage, &options, &server->registers);
    if (err != 0)
        return cake_node_is_duplicate(server->node) ? fail_duplicate(server)
                                                    : fail_to_open(server, "registers", path, err);
    server->storage = NULL;
    server->redis.registers = server->registers;
    return 0;
}

static int open_groups(server_t *server)
{
    const groups_setup_t setup = {.args = server->args,
                                  .log = &server->log,
                                  .hook = &server->hook,
                                  .node = server->node,
                                  .registers = server->registers,
                                  .dir = is_in_memory(server) ? NULL : server->datadir.path,
                                  .diverged_dir = server->datadir.diverged_path};
    return groups_open(&setup, &server->redis.groups);
}

static int open_http(server_t *server)
{
    char message[HTTPD_MESSAGE_MAX] = "";
    int err = httpd_listen(server->http_names[0], message);
    if (err < 0)
        return fail(server->args, err == CAKE_EPARSE ? EXIT_USAGE : EXIT_OTHER, "%s", message);
    server->http_socket = err;
    httpd_address(err, server->http_address);
    return 0;
}

/* Where others reach the HTTP side: behind a wildcard, that is where they reach the node. */
static void tell_address(const server_t *server, char out[HTTPD_ADDRESS_MAX])
{
    cake_addr_t http, node;
    snprintf(out, HTTPD_ADDRESS_MAX, "%s", server->http_address);
    if (!address_is_wildcard(out) || cake_addr_parse(out, &http) != 0 ||
        cake_addr_parse(cake_node_address(server->node), &node) != 0)
        return;
    node.port = http.port;
    cake_addr_format(&node, out);
}

static int describe_configuration(server_t *server)
{
    const char *listen = args_value(server->args, "listen", DEFAULT_LISTEN_ADDRESS);
    const configuration_source_t source = {
        .args = server->args,
        .redis = &server->redis,
        .listen_address = args_has(server->args, "public") ? listen : cake_node_address(server->node),
        .http_address = server->http_address,
        .max_value_mib = server->max_value_mib,
        .wanted_files = server->wanted_files,
        .has_manual_acceptors = server->has_manual_acceptors,
    };
    server->diagnosis.configuration = configuration_describe(&source);
    return server->diagnosis.configuration != NULL ? 0 : fail(server->args, EXIT_OTHER, "out of memory");
}

static int start_http(server_t *server)
{
    http_options_t options = {
        .tokens = &server->tokens,
        .users = server->users,
        .node = server->node,
        .store = server->store,
        .registers = server->registers,
        .groups = server->redis.groups,
        .data_dir = is_in_memory(server) ? NULL : server->datadir.path,
        .args = server->args,
        .diagnosis = &server->diagnosis,
        .log = &server->log,
        .max_value_bytes = server->max_value_mib << 20,
        .max_body_bytes = server->max_body_mib << 20,
        .max_connections = (uint32_t)server->max_connections,
        .max_workers = server->max_workers,
        .idle_s = (uint32_t)server->idle_s,
        .storage_name = server->storage_name,
        .names = server->http_names,
        .redis = server->redis.redis,
        .redis_dbs = server->redis.dbs,
        .redis_db_count = server->redis.db_count,
        .consistent_dbs = server->redis.consistent_dbs,
        .strong_prefixes = server->redis.prefixes,
        .strong_prefix_count = server->redis.prefix_count,
        .certificate = server->certificate,
    };
    char address[HTTPD_ADDRESS_MAX], published[sizeof(address) + 8];
    tell_address(server, address);
    snprintf(published, sizeof(published), "%s%s", server->certificate == NULL ? "" : "https://", address);
    int err = cake_node_publish(server->node, "http", published, strlen(published)); /* first: whoever asks finds it */
    if (err == 0) {
        err = http_start(&options, server->http_socket, &server->http);
        server->http_socket = -1;
    }
    if (err == 0)
        err = report_service_start(server->http);
    if (err != 0 && cake_node_is_duplicate(server->node))
        return fail_duplicate(server);
    if (err == 0)
        return 0;
    char why[LOG_KEPT_MAX];
    log_kept(&server->log, cake_strerror(err), why);
    return fail(server->args, EXIT_OTHER, "cannot start the HTTP server: %s", why);
}

/* HTTP clients must not take the files that other nodes' connections need. */
static int share_files(server_t *server)
{
    struct rlimit limit;
    uint64_t least = LEAST_FILES + LANE_FILES * server->lanes;
    server->max_workers = HTTPD_WORKERS_MAX;
    server->wanted_files = OTHER_FILES + server->max_connections + redis_count_files(&server->redis);
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return 0;
    limit.rlim_cur = limit.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &limit);
    uint64_t files = limit.rlim_max, most = files > 2 * OTHER_FILES ? files - OTHER_FILES : files / 2;
    if (files < least)
        return fail(server->args, EXIT_OTHER,
                    "this process may open only %llu files, but a node needs at least %llu files; raise the limit to "
                    "several thousand (ulimit -n, LimitNOFILE=)",
                    (unsigned long long)files, (unsigned long long)least);
    if (files / FILES_PER_WORKER < HTTPD_WORKERS_MAX)
        server->max_workers = files < FILES_PER_WORKER ? 1 : (unsigned)(files / FILES_PER_WORKER);
    most -= redis_limit_clients(
        &server->redis, most - (server->max_connections < most / 2 ? server->max_connections : most / 2), &server->log);
    if (files == RLIM_INFINITY || server->max_connections <= most)
        return 0;
    log_line(&server->log, CAKE_LOG_WARN,
             "allowing only %llu HTTP connections instead of %llu, because the open file limit is %llu; raise it "
             "(ulimit -n, LimitNOFILE=)",
             (unsigned long long)most, (unsigned long long)server->max_connections, (unsigned long long)files);
    server->max_connections = most;
    return 0;
}

static void say_ready(const server_t *server)
{
    char line[256];
    int len =
        snprintf(line, sizeof(line), "datacake: node %u is ready: listen %s, http %s://%s\n",
                 cake_node_id(server->node), cake_node_address(server->node), server->scheme, server->http_address);
    output_line(STDOUT_FILENO, line, (size_t)len < sizeof(line) ? (size_t)len : sizeof(line) - 1);
    log_line(&server->log, CAKE_LOG_INFO, "node %u is ready: listen %s, http %s://%s, storage %s",
             cake_node_id(server->node), cake_node_address(server->node), server->scheme, server->http_address,
             server->storage_name);
}

/* What the log says of readiness. Joining and restarts take a moment, which nobody needs to hear of. */
typedef struct {
    bool was_ready; /* once: standard output has the line */
    int told_err;   /* why it is not ready, as the log has it; 0: nothing */
    uint64_t ready_ms;
} watch_t;

static void look_whether_ready(const server_t *server, watch_t *watch)
{
    cake_readiness_t readiness;
    http_readiness(server->http, &readiness);
    if (readiness.err == 0) {
        if (!watch->was_ready) {
            say_ready(server);
            memory_release_start();
        } else if (watch->told_err != 0) {
            log_line(&server->log, CAKE_LOG_INFO, "this node accepts quorum writes again");
        }
        *watch = (watch_t){.was_ready = true, .ready_ms = monotonic_ms()};
    } else if (watch->told_err != readiness.err && monotonic_ms() - watch->ready_ms > UNREADY_TOLD_MS) {
        watch->told_err = readiness.err;
        cake_readiness_t store = CAKE_READINESS_INIT; /* The reason may concern only the Redis port. */
        const bool is_store_ready = cake_store_readiness(server->store, &store) == 0 && store.err == 0;
        log_line(&server->log, CAKE_LOG_WARN, "this node %s: %s",
                 is_store_ready ? "is not ready" : "cannot accept quorum writes", readiness.why);
    }
}

static void read_faults(server_t *server)
{
    char path[DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/blocked", server->datadir.path);
    size_t count = faults_read(server->env, path);
    log_line(&server->log, CAKE_LOG_WARN, "blocked addresses: %zu, listed in %s", count, path);
    snprintf(path, sizeof(path), "%s/clock-offset-ms", server->datadir.path);
    const long long offset_ms = faults_read_clock_offset(path);
    if (offset_ms != 0)
        log_line(&server->log, CAKE_LOG_WARN, "the clock is shifted by %lld ms, as set in %s", offset_ms, path);
}

/* Lets HTTP clients go: a proxy has sent requests here, and passes the next ones to other nodes since this one
 * takes no new connections. A second signal ends that. */
static void drain(server_t *server, const sigset_t *signals)
{
    const struct timespec pause = {.tv_nsec = 10000000};
    uint64_t end_ms = monotonic_ms() + 1000 * server->drain_s;
    http_drain(server->http);
    while (!http_is_drained(server->http) && monotonic_ms() < end_ms) {
        int received = sigtimedwait(signals, NULL, &pause);
        if (received == SIGINT || received == SIGTERM)
            break;
    }
}

static void reload_users(server_t *server)
{
    const char *path = args_value(server->args, "users", NULL);
    char message[PLAIN_MESSAGE_MAX];
    cake_users_t *users = NULL;
    if (path != NULL && users_file_read(path, &users, message) != 0)
        log_line(&server->log, CAKE_LOG_ERROR, "cannot reload the users, keeping the old ones: %s: %s", path, message);
    if (users != NULL) {
        http_set_users(server->http, users);
        cake_users_release(server->users);
        server->redis.users = server->users = users;
    }
    if (server->redis.redis != NULL && redis_reload(server->args, &server->redis, &server->log))
        http_note_certificate(server->http, CERTIFICATE_REDIS);
    if (users != NULL)
        log_line(&server->log, CAKE_LOG_INFO, "reloaded %zu user%s", cake_users_count(users),
                 cake_users_count(users) == 1 ? "" : "s");
}

static void reload_security(server_t *server)
{
    if (!security_reload(server->node, server->args, &server->log))
        return;
    http_note_certificate(server->http, CERTIFICATE_NODE);
    http_note_certificate(server->http, CERTIFICATE_CA);
}

/* What HTTP clients meet changes without an end of their connections. */
static void reload_http(server_t *server)
{
    const log_t *log = &server->log;
    const char *path = args_value(server->args, "http-token", NULL);
    char message[PLAIN_MESSAGE_MAX];
    security_t security;
    SSL_CTX *certificate;
    tokens_t tokens;
    if (path != NULL && tokens_read(path, &tokens, message) != 0) {
        log_line(log, CAKE_LOG_ERROR, "cannot reload the HTTP tokens, keeping the old ones: %s: %s", path, message);
    } else if (path != NULL) {
        http_set_tokens(server->http, &tokens);
        log_line(log, CAKE_LOG_INFO, "reloaded %zu HTTP token%s", tokens.count, tokens.count == 1 ? "" : "s");
    }
    if (server->certificate == NULL)
        return;
    if (security_read_http(&security, server->args, &certificate) != 0) {
        log_line(log, CAKE_LOG_ERROR, "cannot reload the HTTPS certificate, keeping the old one: %s", security.message);
        return;
    }
    http_set_certificate(server->http, certificate);
    SSL_CTX_free(certificate);
    log_line(log, CAKE_LOG_INFO, "reloaded the HTTPS certificate");
}

/* Until SIGINT or SIGTERM, or until another node with our id turns out to have been there first. On SIGHUP what may
 * change without a restart is read again; it is nothing to end for. */
static int wait_for_end(server_t *server, const sigset_t *signals)
{
    const struct timespec second = {.tv_sec = 1};
    struct timespec look = {.tv_nsec = LOOK_FIRST_NS}; /* a start of ten seconds may be told of a little late */
    watch_t watch = {.ready_ms = monotonic_ms()};
    uint64_t certificates_ms = 0; /* when to look next */
    for (;;) {
        int received = sigtimedwait(signals, NULL, watch.was_ready ? &second : &look);
        look.tv_nsec += look.tv_nsec < LOOK_LAST_NS ? look.tv_nsec / 16 : 0;
        if (received == SIGTERM)
            drain(server, signals);
        if (received == SIGINT || received == SIGTERM)
            return EXIT_DONE;
        if (received == SIGHUP && args_has(server->args, "demo-faults") && server->datadir.path[0] != 0)
            read_faults(server);
        if (received == SIGHUP) {
            reload_security(server);
            reload_http(server);
            reload_users(server);
        }
        if (received == SIGHUP || monotonic_ms() >= certificates_ms) {
            security_warn_of_ends(server->args, &server->log);
            certificates_ms = monotonic_ms() + DAY_MS;
        }
        if (cake_node_is_duplicate(server->node))
            return fail_duplicate(server);
        look_whether_ready(server, &watch);
    }
}

/* ---- end --------------------------------------------------------------------------------------------------------- */

/* In the order that lets each finish what it does with the next. */
static void stop(server_t *server)
{
    http_quiesce(server->http); /* /metrics reads from the Redis port. */
    report_service_stop(server->http);
    cake_redis_close(server->redis.redis);
    cake_groups_close(server->redis.groups);
    cake_registers_close(server->registers);
    cake_store_close(server->store);
    http_stop(server->http);
    diagnosis_free(&server->diagnosis);
    cake_node_stop(server->node);
    cake_storage_close(server->storage);
    if (server->http_socket >= 0)
        close(server->http_socket);
    SSL_CTX_free(server->certificate);
    cake_users_release(server->users);
    if (server->env != NULL)
        server->env->ops->close(server->env);
    datadir_close(&server->datadir);
}

static int serve(server_t *server, const sigset_t *signals)
{
    int status = open_http(server);
    if (status == 0)
        status = open_data(server);
    if (status == 0)
        status = start_node(server);
    if (status == 0)
        status = open_store(server);
    if (status == 0)
        status = open_registers(server);
    if (status == 0 && server->redis.consistent_dbs != 0)
        status = open_groups(server);
    if (status == 0 && server->redis.address != NULL)
        status = redis_open(server->args, &server->redis, server->store, server->redis_address);
    if (status == 0)
        status = describe_configuration(server);
    if (status == 0)
        status = start_http(server);
    if (status != 0)
        atomic_store(&server->log.keeps_errors, false);
    if (status == 0) {
        log_release_errors(&server->log);
        log_line(&server->log, CAKE_LOG_INFO, "node %u serves %s://%s, version %s", cake_node_id(server->node),
                 server->scheme, server->http_address, cake_version());
        if (server->redis.address != NULL)
            log_line(&server->log, CAKE_LOG_INFO, "clients of Redis are served at %s", server->redis_address);
        status = wait_for_end(server, signals);
        log_line(&server->log, CAKE_LOG_INFO, "node %u is shutting down", cake_node_id(server->node));
        pthread_sigmask(SIG_UNBLOCK, signals, NULL); /* a second signal ends the process at once */
    }
    return status;
}

static int check_only(server_t *server)
{
    const check_setup_t setup = {.args = server->args,
                                 .log = &server->log,
                                 .redis = &server->redis,
                                 .node_id = (uint16_t)server->node_id,
                                 .storage_name = server->storage_name,
                                 .lanes = (unsigned)server->lanes};
    security_wipe(&server->security);
    atomic_store(&server->log.keeps_errors, false);
    return check_without_starting(&setup);
}

static int run(const args_t *given)
{
    args_t args = *given;
    server_t server = {.args = &args, .datadir = {.lock = -1}, .http_socket = -1, .log = LOG_INIT};
    sigset_t signals;
    atomic_store(&server.log.keeps_errors, true);
    /* Before any thread starts, so that all of them leave the signals to this one. */
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGHUP);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    output_begin();

    const char *file = args_value(&args, "config", NULL);
    int status = file == NULL ? 0 : args_read_file(&args, file);
    if (status == 0)
        status = read_flags(&server);
    if (status == 0)
        status = share_files(&server);
    if (status == 0)
        status = open_env(&server);
    if (status == 0)
        status = args_has(&args, "check") ? check_only(&server) : serve(&server, &signals);
    stop(&server);
    if (args.file != given->file)
        args_free(&args);
    return status;
}

const command_t serve_command = {
    .name = "serve",
    .operands = "",
    .summary = "run a Datacake node (the server)",
    .details = "When the node is ready, it prints one line with its addresses on standard output. It logs to\n"
               "standard error. SIGINT or SIGTERM shuts the node down gracefully. SIGHUP reloads cluster keys,\n"
               "certificates, HTTP tokens and users.\n\n"
               "To validate a configuration before a start or a restart, add --check.",
    .flags = serve_flags,
    .run = run,
};
