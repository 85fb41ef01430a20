/* serve.c: `datacake serve`: a node, its store, registers and HTTP side, from start to the end of the process. */
#include "common/output.h"
#include "conversion/private_port.h"
#include "conversion/record.h"
#include "server/configuration.h"
#include "server/admin/report.h"
#include "server/admin/server_host.h"
#include "server/admin/settings_service.h"
#include "server/addresses.h"
#include "server/check.h"
#include "server/faults.h"
#include "server/groups.h"
#include "server/http/relay.h"
#include "datadir/for_server.h"
#include "server/routes.h"
#include "command.h"
#include "server/server.h"
#include "server/settings_file.h"
#include "server/systemd.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include <datacake/uv.h>
#include <openssl/ssl.h>

#define PROCESS_BASE_MIB 24u
#define OTHER_FILES      256u /* that a node has open beside HTTP connections: other nodes' and those of its storage */
#define LEAST_FILES      40u  /* with the registers and one HTTP worker; without clients, other nodes and lanes */
#define LANE_FILES       5u
#define FILES_PER_WORKER 64u /* each has four itself */
/* A node is not ready while it opens its data or waits for a majority. A restart by systemd would not help then. */
#define START_MAX_S 86400u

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
    if (path != NULL && cake__datadir_open(&server->datadir, &datadir_flags, path, (uint16_t)server->node_id,
                                           args_setting(args, "cluster-id"), server->storage_name) != 0)
        return fail(args, EXIT_OTHER, "%s", server->datadir.message);
    const text_t *seeds = &server->front->seeds;
    if (path != NULL && seeds->len > 0 && cake__datadir_write_file(path, CAKE__DATADIR_SEEDS, seeds->data) != 0)
        return fail(args, EXIT_OTHER, "cannot write %s/" CAKE__DATADIR_SEEDS ": %s", path, strerror(errno));
    if (server_save_settings(server, &server->settings.applied, &server->settings.ring) != 0)
        return fail(args, EXIT_OTHER, "cannot write %s/" CAKE__DATADIR_SETTINGS ": %s", path, strerror(errno));
    int status =
        is_in_memory(server) ? 0 : groups_check_modes(args, server->datadir.path, &server->redis, &server->log);
    return server_blame_settings(server, status);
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

/* what: "store" or "registers", which has refused the storage in path */
static int fail_to_open(server_t *server, const char *what, const char *path, int err)
{
    char why[LOG_KEPT_MAX];
    if (cake_node_is_duplicate(server->node))
        return server_fail_duplicate(server);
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

static int fail_start(server_t *server, int err)
{
    const cake__datadir_t *datadir = &server->datadir;
    switch (server->start.step) {
    case CAKE__START_STORE_BACKEND:
        return fail_storage(server, datadir->store_path, err);
    case CAKE__START_NODE:
        if (server->node != NULL && cake_node_is_duplicate(server->node))
            return server_fail_duplicate(server);
        return fail_node(server, &server->start.node, err);
    case CAKE__START_REGISTER_BACKEND:
    case CAKE__START_REGISTER_RECORDS:
        return fail_storage(server, datadir->registers_path, err);
    case CAKE__START_STORE:
        return fail_to_open(server, "store", datadir->store_path, err);
    case CAKE__START_OWNER:
        return fail(server->args, EXIT_OTHER, "%s", datadir->message);
    case CAKE__START_REGISTER_PLACE:
        return fail(server->args, EXIT_OTHER, "cannot use %s/place: %s", datadir->registers_path, strerror(errno));
    case CAKE__START_REGISTERS:
        return fail_to_open(server, "registers", datadir->registers_path, err);
    default:
        return groups_report_error(server->args, &server->log, &server->start, err);
    }
}

static int on_node(void *arg)
{
    server_t *server = arg;
    cake_node_t *node = server->start.parts.node;
    security_wipe(&server->security);
    int err = cake_node_publish(node, CAKE__SETTINGS_SERVER, &(uint8_t){redis_is_enabled(&server->redis)}, 1);
    return err == 0 && server->front->has_password ? cake_node_publish(node, HAS_PASSWORD_PUBLISHED, "", 1) : err;
}

static int on_registers(cake_storage_t *storage, void *arg)
{
    server_t *server = arg;
    return record_find_registers(&server->modes, storage, &server->redis);
}

static cake_node_config_t configure_node(server_t *server, const char *seeds[SEEDS_MAX])
{
    const args_t *args = server->args;
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = (uint16_t)server->node_id;
    config.listen_addr = args_setting(args, "listen");
    config.public_addr = args_value(args, "public", NULL);
    config.seeds = seeds;
    config.seed_count = args_values(args, "seed", seeds, SEEDS_MAX);
    config.cluster_id = args_setting(args, "cluster-id");
    config.data_center = args_setting(args, "data-center");
    config.generation = server->datadir.generation;
    config.bootstrap_expect = server->bootstrap_expect;
    config.env = server->env;
    security_configure(&server->security, &config);
    return config;
}

static cake_store_options_t configure_store(const server_t *server)
{
    cake_store_options_t options = CAKE_STORE_OPTIONS_INIT;
    options.timeout_ms = server->timeout_ms;
    options.max_value_bytes = server->options.max_value_bytes;
    options.max_tombstones = server->options.max_tombstones;
    options.move_bytes_per_s = server->options.move_bytes_per_s;
    options.capacity_bytes = server->capacity_mib << 20;
    options.machine_name = server->machine_name;
    options.tombstone_min_age_ms = server->max_process_mib != 0 ? 1000 : 0; /* Tombstones use a part of the limit. */
    options.queue_bytes =
        process_sixteenth(server) / 2; /* Each peer has a queue, and most clusters have three nodes. */
    return options;
}

static cake_registers_options_t configure_registers(const server_t *server)
{
    cake_registers_options_t options = CAKE_REGISTERS_OPTIONS_INIT;
    options.timeout_ms = server->timeout_ms;
    options.is_manual = server->options.has_manual_voters;
    options.patience_ms = server->patience_s * 1000;
    options.replace_after_ms = server->options.replace_after_ms;
    return options;
}

/* Runs the start sequence of datadir/start.h with the flags, up to the registers. */
static int start_node(server_t *server)
{
    const args_t *args = server->args;
    const char *seeds[SEEDS_MAX];
    const cake_store_options_t store = configure_store(server);
    cake_memory_options_t store_memory = CAKE_MEMORY_OPTIONS_INIT, register_memory = CAKE_MEMORY_OPTIONS_INIT;
    store_memory.max_bytes = register_memory.max_bytes = server->max_memory_mib << 20;
    store_memory.max_footprint_bytes = store_footprint(server);
    register_memory.max_footprint_bytes = process_sixteenth(server);
    if (args_has(args, "demo-faults") && faults_install(server->env) != 0)
        return fail(args, EXIT_OTHER, "out of memory");
    const bool has_room = !is_in_memory(server) && cake__datadir_has_room_for_registers(&server->datadir);
    server->start =
        (cake__start_t){.directory = is_in_memory(server) ? NULL : &server->datadir,
                        .backend = {server->storage_name, (unsigned)server->lanes, !args_has(args, "no-shrink"),
                                    args_has(args, "no-checksums"), &server->hook},
                        .store_memory = &store_memory,
                        .register_memory = &register_memory,
                        .node = configure_node(server, seeds),
                        .store = &store,
                        .registers = configure_registers(server),
                        .groups = CAKE_GROUPS_OPTIONS_INIT,
                        .checks_groups = server_needs_groups(server, &server->redis, has_room),
                        .may_omit_registers = true,
                        .on_node = on_node,
                        .on_registers = on_registers,
                        .arg = server};
    int err = cake__start_node(&server->start);
    if (err == 0 && is_in_memory(server)) { /* Such a node can still have a directory, for its generation. */
        server->start.step = CAKE__START_OWNER;
        err = cake__datadir_own(&server->datadir);
    }
    security_wipe(&server->security);
    server->node = server->start.parts.node;
    server->store = server->start.parts.store;
    server->registers = server->redis.registers = server->start.parts.registers;
    if (err == 0 && server->registers == NULL)
        log_line(&server->log, CAKE_LOG_WARN, "%s", HTTP_NO_REGISTERS);
    return err == 0 ? 0 : fail_start(server, err);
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

int server_describe_configuration(server_t *server)
{
    const char *listen = args_setting(server->args, "listen");
    const configuration_source_t source = {
        .args = server->args,
        .redis = &server->redis,
        .modes = server->redis_modes,
        .listen_address = args_has(server->args, "public") ? listen : cake_node_address(server->node),
        .http_address = server->http_address,
        .max_value_mib = server->max_value_mib,
        .wanted_files = server->wanted_files,
        .has_manual_acceptors = server->options.has_manual_voters,
        .has_derived_key = server->front->has_cluster_key,
        .has_acl_login = server->front->acl.summary.requires_login,
    };
    json_t *configuration = configuration_describe(&source);
    if (configuration == NULL)
        return CAKE_ENOMEM;
    pthread_mutex_lock(&server->settings.lock);
    json_decref(server->diagnosis.configuration);
    server->diagnosis.configuration = configuration;
    pthread_mutex_unlock(&server->settings.lock);
    return 0;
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
        .host = &server_host,
        .certificate_files = {[CERTIFICATE_NODE] = args_value(server->args, "tls-cert", NULL),
                              [CERTIFICATE_CA] = args_value(server->args, "tls-ca", NULL),
                              [CERTIFICATE_HTTP] = args_value(server->args, "http-cert", NULL),
                              [CERTIFICATE_REDIS] = args_value(server->args, "redis-cert", NULL)},
        .max_process_bytes = server->max_process_mib << 20,
        .max_memory_policy = args_setting(server->args, "redis-maxmemory-policy"),
        .diagnosis = &server->diagnosis,
        .modes = &server->modes,
        .routes = http_routes,
        .route_count = http_route_count,
        .log = &server->log,
        .max_value_bytes = server->options.max_value_bytes,
        .max_body_bytes = server->max_body_mib << 20,
        .max_connections = (uint32_t)server->max_connections,
        .max_workers = server->max_workers,
        .idle_s = (uint32_t)server->idle_s,
        .settings = &server->settings,
        .storage_name = server->storage_name,
        .names = server->http_names,
        .redis = server->redis.redis,
        .redis_modes = server->redis_modes,
        .certificate = server->certificate,
        .on_ready = server_say_ready,
        .arg = server,
    };
    /* first: whoever asks finds it */
    int err = http_publish_address(server->node, server->http_address, server->certificate != NULL);
    if (err == 0)
        err = http_start(&options, server->http_socket, &server->http);
    if (err == 0) {
        /* The node must not serve a client before its settings apply. The main loop repeats a failed attempt. */
        (void)server_apply_settings(server);
        err = cake__cluster_admit_peers(server->node);
    }
    if (err == 0) {
        if (server->redis.redis != NULL) /* The call fails only if the node has stopped. */
            (void)cake__redis_admit_clients(server->redis.redis);
        err = http_accept(server->http, server->http_socket);
        server->http_socket = -1;
    }
    if (err == 0)
        err = report_service_start(server->http);
    if (err == 0)
        err = settings_service_start(server->http);
    if (err == 0)
        err = relay_service_start(server->http);
    if (err != 0 && cake_node_is_duplicate(server->node))
        return server_fail_duplicate(server);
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

/* ---- end --------------------------------------------------------------------------------------------------------- */

/* In the order that lets each finish what it does with the next. */
static void stop(server_t *server)
{
    cake__cluster_settings_stop(server->settings.replica);
    http_quiesce(server->http); /* /metrics reads from the Redis port. */
    report_service_stop(server->http);
    if (server->http != NULL)
        replica_port_close(&server->http->options);
    settings_service_stop(server->http);
    cake__cluster_settings_free(server->settings.replica);
    cake_redis_close(server->redis.redis);
    cake_groups_close(server->redis.groups);
    cake_registers_close(server->registers);
    cake_store_close(server->store);
    backup_schedule_stop(server->backup_schedule);
    relay_service_stop(server->http);
    http_stop(server->http);
    diagnosis_free(&server->diagnosis);
    cake_node_stop(server->node);
    cake__start_end(&server->start);
    if (server->http_socket >= 0)
        close(server->http_socket);
    SSL_CTX_free(server->certificate);
    cake_users_release(server->users);
    if (server->env != NULL)
        server->env->ops->close(server->env);
    cake__datadir_close(&server->datadir);
    redis_modes_free(server->kept_modes);
    server_free_settings(server);
}

void server_log_lines(const log_t *log, cake_log_level_t level, const text_t *lines)
{
    for (size_t at = 0, len = 0; at < lines->len; at += len + 1) {
        len = strcspn(lines->data + at, "\n");
        log_line(log, level, "%.*s", (int)len, lines->data + at);
    }
}

static void log_front(const server_t *server)
{
    server_log_lines(&server->log, CAKE_LOG_INFO, &server->front->notes);
    server_log_lines(&server->log, CAKE_LOG_WARN, &server->front->warnings);
    size_t position = 0;
    for (const flag_t *flag; (flag = args_find_repeated(server->args, &position)) != NULL;)
        log_line(&server->log, CAKE_LOG_WARN, "ignoring a value of --%s, because the flag is given again", flag->name);
    if (server->redis.overridden_db != NULL)
        log_line(&server->log, CAKE_LOG_WARN, "ignoring a part of --redis-db %s, because that part is given again",
                 server->redis.overridden_db);
}

static int serve(server_t *server, const sigset_t *signals)
{
    log_file_follow(&server->front->log_file, &server->log);
    systemd_notify("EXTEND_TIMEOUT_USEC=%llu", (unsigned long long)START_MAX_S * 1000000);
    record_read_stored_modes(&server->modes, server->settings.applied.values);
    server->redis_modes = redis_modes_keep(&server->kept_modes, &server->redis);
    int status = server->redis_modes == NULL ? fail(server->args, EXIT_OTHER, "out of memory") : open_http(server);
    if (status == 0)
        status = redis_check_socket_is_free(server->args, &server->redis);
    if (status == 0)
        status = open_data(server);
    if (status == 0)
        status = start_node(server);
    if (status == 0)
        status = record_start(server->args, is_in_memory(server) ? NULL : server->datadir.path, server->store,
                              &server->modes, &server->redis, &server->log);
    if (status == 0)
        status = server_open_groups(server, server->args, &server->redis);
    server->front->redis.awaits_admission = true;
    if (status == 0 && redis_is_enabled(&server->redis))
        status = redis_open(server->args, &server->redis, &server->front->redis, server->store, &server->log,
                            server->redis_address);
    if (status == 0 && server_describe_configuration(server) != 0)
        status = fail(server->args, EXIT_OTHER, "out of memory");
    if (status == 0)
        status = server_open_settings(server);
    if (status == 0)
        status = start_http(server);
    if (status != 0)
        atomic_store(&server->log.keeps_errors, false);
    /* The rejection of the node ID can make any step fail. */
    const bool is_rejected = status != 0 && server->node != NULL && cake_node_is_duplicate(server->node);
    if (is_rejected && server->front->can_change_id && !server->front->is_id_taken)
        status = server_fail_duplicate(server);
    if (status == 0) {
        log_release_errors(&server->log);
        log_front(server);
        log_line(&server->log, CAKE_LOG_INFO, "node %u serves %s://%s, version %s", cake_node_id(server->node),
                 server->scheme, server->http_address, cake_version());
        if (server->redis.address != NULL)
            log_line(&server->log, CAKE_LOG_INFO, "clients of Redis are served at %s", server->redis_address);
        if (server->redis.cluster_address != NULL)
            log_line(&server->log, CAKE_LOG_INFO, "the Cluster port listens on %s", server->redis.open_cluster_address);
        if (server->redis.socket_path != NULL)
            log_line(&server->log, CAKE_LOG_INFO, "the Redis port listens on the Unix socket %s",
                     server->redis.socket_path);
        status = server_run(server, signals);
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
    const int status = check_without_starting(&setup);
    if (status == 0)
        log_front(server);
    return status;
}

int server_serve(const args_t *given, server_front_t *front)
{
    args_t args = *given;
    char expanded[ARGS_VALUES_MAX][SHORT_ADDRESS_MAX];
    server_t server = {.args = &args,
                       .front = front,
                       .datadir = {.lock = -1},
                       .http_socket = -1,
                       .log = LOG_INIT,
                       .settings.lock = PTHREAD_MUTEX_INITIALIZER};
    sigset_t signals;
    atomic_store(&server.log.keeps_errors, true);
    /* Before any thread starts, so that all of them leave the signals to this one. */
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGHUP);
    sigaddset(&signals, SETTINGS_SIGNAL);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    output_begin();

    addresses_expand(&args, expanded);
    int status = server_read_flags(&server);
    if (status == 0)
        status = share_files(&server);
    if (status == 0)
        status = open_env(&server);
    if (status == 0)
        status = args_has(&args, "check") ? check_only(&server) : serve(&server, &signals);
    stop(&server);
    return status;
}

static int run(const args_t *given)
{
    args_t args = *given;
    server_front_t front = {0};
    const char *file = args_value(&args, "config", NULL);
    int status = file == NULL ? 0 : args_read_file(&args, file);
    if (status == 0)
        status = server_serve(&args, &front);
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
    .flags = cake__flags,
    .allows_overrides = true,
    .run = run,
};
