/* serve_signals.c runs the main thread of a started server, which logs readiness and handles signals. */
#include "common/clock.h"
#include "common/output.h"
#include "input/users_file.h"
#include "server/http/health.h"
#include "server/faults.h"
#include "server/memory.h"
#include "server/server.h"
#include "server/systemd.h"

#include <stdio.h>
#include <unistd.h>

#define LOOK_FIRST_NS   10000000 /* between two looks whether the node is ready */
#define LOOK_LAST_NS    200000000
#define DAY_MS          (24u * 3600u * 1000u)
#define UNREADY_TOLD_MS 10000u

/* This is the sequence number of the latest ACL LOAD that the main thread has yet to serve, or 0 if there is none. */
static _Atomic uint64_t awaited_acl_load;

/* Whoever starts it again, as systemd does after other failures, would take the id when the other is down. */
int server_fail_duplicate(server_t *server)
{
    char why[LOG_KEPT_MAX];
    server->front->is_id_taken = server->front->can_change_id && !atomic_load(&server->front->was_ready);
    if (server->front->is_id_taken) {
        log_line(&server->log, CAKE_LOG_WARN,
                 "another node has the ID %u, so this new node starts again with another ID",
                 cake_node_id(server->node));
        return EXIT_USAGE;
    }
    log_kept(&server->log, "another node of the cluster has the same node ID", why);
    return fail(server->args, EXIT_USAGE, "%s; start this node with a different --node-id and an empty --data-dir",
                why);
}

void server_say_ready(void *arg)
{
    const server_t *server = arg;
    const bool names_redis = server->front->announces_redis && server->redis.address != NULL;
    const bool names_cluster = server->front->announces_redis && server->redis.cluster_address != NULL;
    char line[400];
    atomic_store(&server->front->was_ready, true);
    int len =
        snprintf(line, sizeof(line), "datacake: node %u is ready: listen %s, http %s://%s%s%s%s%s\n",
                 cake_node_id(server->node), cake_node_address(server->node), server->scheme, server->http_address,
                 names_redis ? ", redis " : "", names_redis ? server->redis_address : "",
                 names_cluster ? ", redis-cluster " : "", names_cluster ? server->redis.open_cluster_address : "");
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
    const cake_signal_state_t readiness = health_read_readiness(server->http);
    if (readiness.err == 0) {
        if (!watch->was_ready) {
            memory_release_start();
        } else if (watch->told_err != 0) {
            log_line(&server->log, CAKE_LOG_INFO, "this node is ready, and accepts quorum writes again");
        }
        if (!watch->was_ready || watch->told_err != 0)
            systemd_notify("READY=1\nSTATUS=Ready to accept connections");
        *watch = (watch_t){.was_ready = true, .ready_ms = monotonic_ms()};
    } else if (watch->told_err != readiness.err && monotonic_ms() - watch->ready_ms > UNREADY_TOLD_MS) {
        watch->told_err = readiness.err;
        cake_readiness_t store = CAKE_READINESS_INIT; /* The reason may not concern the store. */
        const bool is_store_ready = cake_store_readiness(server->store, &store) == 0 && store.err == 0;
        log_line(&server->log, CAKE_LOG_WARN, "this node %s: %s",
                 is_store_ready ? "is not ready" : "cannot accept quorum writes", readiness.why);
        systemd_notify("STATUS=Not ready: %s", readiness.why);
    }
}

static void read_faults(server_t *server)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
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

/* The addresses of the Redis port, and the secrets of the other ports, were chosen for the users of the start. The
 * function replies to the requests of ACL LOAD up to `number`, unless that is 0. */
static void reload_acl(const server_t *server, uint64_t number)
{
    server_front_t *front = server->front;
    const cake__redis_acl_summary_t *first = &front->acl.summary;
    acl_file_t file;
    if (front->acl_sources.path == NULL)
        return;
    const char *problem = acl_file_read(&front->acl_sources, &file) ? NULL : file.summary.message;
    if (problem == NULL && first->requires_login && !file.summary.requires_login && server->users == NULL)
        problem = "the default user would need no password; restart the node if you want that";
    const int err = problem == NULL ? cake__redis_set_acl(server->redis.redis, &file.users) : 0;
    if (problem != NULL || err != 0)
        log_line(&server->log, CAKE_LOG_ERROR, "cannot reload the aclfile, keeping the old users: %s",
                 problem != NULL ? problem : cake_strerror(err));
    else if (file.summary.limits_default && !first->limits_default)
        log_line(&server->log, CAKE_LOG_WARN,
                 "reloaded the aclfile %s, but its limits on the default user do not protect the HTTP port and the "
                 "port for other nodes; restart the node",
                 front->acl_sources.path);
    else
        log_line(&server->log, CAKE_LOG_INFO, "reloaded the aclfile %s", front->acl_sources.path);
    const bool is_loaded = problem == NULL && err == 0;
    if (number != 0)
        (void)cake__redis_end_acl_load(server->redis.redis, number,
                                       is_loaded         ? ""
                                       : problem != NULL ? problem
                                                         : cake_strerror(err));
    acl_file_free(is_loaded ? &front->acl : &file);
    if (is_loaded) /* A new password is applied to the text that was loaded last. */
        front->acl = (acl_file_t){file.text, file.users, *first};
    front->redis.acl = front->acl.users;
}

void server_request_acl_load(uint64_t number)
{
    atomic_store(&awaited_acl_load, number);
    (void)kill(getpid(), SETTINGS_SIGNAL);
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
int server_run(server_t *server, const sigset_t *signals)
{
    const struct timespec second = {.tv_sec = 1};
    struct timespec look = {.tv_nsec = LOOK_FIRST_NS}; /* a start of ten seconds may be told of a little late */
    watch_t watch = {.ready_ms = monotonic_ms()};
    uint64_t certificates_ms = 0; /* when to look next */
    for (;;) {
        int received = sigtimedwait(signals, NULL, watch.was_ready ? &second : &look);
        look.tv_nsec += look.tv_nsec < LOOK_LAST_NS ? look.tv_nsec / 16 : 0;
        log_file_follow(&server->front->log_file, &server->log);
        if (received == SIGINT || received == SIGTERM)
            systemd_notify("STOPPING=1");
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
        const uint64_t acl_load = atomic_exchange(&awaited_acl_load, 0);
        if (received == SIGHUP || acl_load != 0)
            reload_acl(server, acl_load);
        if (received == SIGHUP || monotonic_ms() >= certificates_ms) {
            security_warn_of_ends(server->args, &server->log);
            certificates_ms = monotonic_ms() + DAY_MS;
        }
        if (cake_node_is_duplicate(server->node))
            return server_fail_duplicate(server);
        (void)server_apply_settings(server);
        look_whether_ready(server, &watch);
        server_log_settings(server);
    }
}
