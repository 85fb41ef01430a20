/* http.c: the daemon of the REST side: its socket, its threads, the connections it has, and how it ends. */
#include "server/http_request.h"

#include <assert.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

/* Without a request, or while one waits for other nodes: by then a proxy has let go of a connection. */
#define QUIET_MS       1000u
#define TLS_PRIORITIES "NORMAL:-VERS-ALL:+VERS-TLS1.3:+VERS-TLS1.2"

bool http_enter(http_t *http)
{
    atomic_fetch_add(&http->inside, 1);
    if (!atomic_load(&http->is_stopping))
        return true;
    atomic_fetch_sub(&http->inside, 1);
    return false;
}

void http_leave(http_t *http)
{
    int before = atomic_fetch_sub(&http->inside, 1);
    assert(before > 0);
    (void)before;
}

void http_add_event(http_t *http, const char *kind, const char *format, ...)
{
    pthread_mutex_lock(&http->lock);
    event_t *event = &http->events[http->event_count % HTTP_EVENTS_MAX];
    event->unix_ms = wall_ms();
    snprintf(event->kind, sizeof(event->kind), "%s", kind);
    va_list list;
    va_start(list, format);
    vsnprintf(event->text, sizeof(event->text), format, list);
    va_end(list);
    http->event_count++;
    pthread_mutex_unlock(&http->lock);
}

/* On the loop of the node. */
static void membership_changed(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    http_t *http = arg;
    const char *what = kind == CAKE_MEMBER_JOINED ? "joined" : kind == CAKE_MEMBER_LEFT ? "left" : "changed";
    if (kind == CAKE_MEMBER_LEFT && member->status == CAKE_DEAD)
        what = "died";
    http_add_event(http, what, "node %u at %s in %s is %s", member->node_id, member->address, member->data_center,
                   cake_status_name(member->status));
    log_line(http->options.log, member->status == CAKE_DEAD ? CAKE_LOG_WARN : CAKE_LOG_INFO, "node %u at %s is %s",
             member->node_id, member->address, cake_status_name(member->status));
}

/* One event for all sessions of a while: many may end in a row, and joins and deaths are to stay in sight. */
static void tell_sessions(http_t *http)
{
    cake_store_stats_t now = {0}, *told = &http->sessions_told;
    if (monotonic_ms() < http->sessions_next_ms || !http_enter(http))
        return;
    int err = cake_store_stats(http->options.store, &now);
    http_leave(http);
    uint64_t finished = now.sessions_finished - told->sessions_finished;
    uint64_t failed = now.sessions_failed - told->sessions_failed;
    uint64_t repairs = now.repairs_finished - told->repairs_finished;
    if (err != 0 || finished + failed + repairs == 0)
        return;
    http_add_event(http, "sync", "syncs with other nodes: %llu done, %llu failed; repairs: %llu",
                   (unsigned long long)finished, (unsigned long long)failed, (unsigned long long)repairs);
    *told = now;
    http->sessions_next_ms = monotonic_ms() + HTTP_SESSIONS_MS;
}

/* ---- connections ------------------------------------------------------------------------------------------------- */

/* A client that lost its power or its network says no goodbye. The kernel then ends the connection once what was sent,
 * such as the signs of life of a watch, has not been acknowledged for idle_s. */
static void notice_silence(int handle, unsigned idle_s)
{
    int on = 1, idle = (int)idle_s, between = idle_s < 3 ? 1 : (int)idle_s / 3;
    unsigned silent_ms = idle_s * 1000;
    setsockopt(handle, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
    setsockopt(handle, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof(idle));
    setsockopt(handle, IPPROTO_TCP, TCP_KEEPINTVL, &between, sizeof(between));
    setsockopt(handle, IPPROTO_TCP, TCP_USER_TIMEOUT, &silent_ms, sizeof(silent_ms));
}

static void connection_changed(void *cls, struct MHD_Connection *handle, void **own,
                               enum MHD_ConnectionNotificationCode code)
{
    http_t *http = cls;
    connection_t *connection = *own;
    pthread_mutex_lock(&http->lock);
    if (code == MHD_CONNECTION_NOTIFY_STARTED) {
        connection = calloc(1, sizeof(*connection));
        *own = connection;
        http->given_count -= http->given_count > 0;
        if (connection != NULL) {
            connection->socket = MHD_get_connection_info(handle, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
            connection->since_ms = monotonic_ms();
            pthread_mutex_init(&connection->lock, NULL);
            notice_silence(connection->socket, http->options.idle_s);
            connection->next = http->connections;
            if (connection->next != NULL)
                connection->next->previous = connection;
            http->connections = connection;
            http->connection_count++;
        }
    } else if (connection != NULL) {
        if (connection->previous != NULL)
            connection->previous->next = connection->next;
        else
            http->connections = connection->next;
        if (connection->next != NULL)
            connection->next->previous = connection->previous;
        http->connection_count--;
        http_accept_wake(http);
        pthread_mutex_destroy(&connection->lock);
        free(connection);
    }
    pthread_mutex_unlock(&http->lock);
}

/* Whether the client has gone in the middle of a body: libmicrohttpd does not see that when it comes together with the
 * last bytes, and would keep what there is of the body until the connection is idle for too long. */
static bool is_given_up(connection_t *connection)
{
    request_t *request = connection->request;
    uint64_t received = atomic_load(&request->body_len);
    bool has_stopped = received == connection->received;
    char next;
    connection->received = received;
    return has_stopped && !atomic_load(&request->is_whole) && !atomic_load(&request->is_waiting) &&
           recv(connection->socket, &next, 1, MSG_PEEK | MSG_DONTWAIT) == 0;
}

/* libmicrohttpd's own timeout starts anew with every byte: a client that sends one now and then would stay for ever. */
static void cut_idle_connections(http_t *http)
{
    uint64_t now_ms = monotonic_ms();
    pthread_mutex_lock(&http->lock);
    for (connection_t *connection = http->connections; connection != NULL; connection = connection->next) {
        pthread_mutex_lock(&connection->lock);
        bool is_over = connection->request != NULL ? is_given_up(connection)
                                                   : now_ms >= connection->since_ms + 2000u * http->options.idle_s;
        if (is_over) {
            shutdown(connection->socket, SHUT_RDWR);
            connection->since_ms = now_ms;
            atomic_fetch_add(&http->connections_cut, 1);
        }
        pthread_mutex_unlock(&connection->lock);
    }
    pthread_mutex_unlock(&http->lock);
}

static void *run_ticks(void *arg)
{
    http_t *http = arg;
    pthread_mutex_lock(&http->lock);
    while (!atomic_load(&http->is_stopping)) {
        struct timespec next; /* from now: a process that was paused has no ticks to make up for */
        clock_gettime(CLOCK_MONOTONIC, &next);
        next.tv_sec++;
        int err = 0;
        while (err == 0 && !atomic_load(&http->is_stopping))
            err = pthread_cond_timedwait(&http->tick_wake, &http->lock, &next);
        if (atomic_load(&http->is_stopping))
            break;
        pthread_mutex_unlock(&http->lock);
        cut_idle_connections(http);
        http_wake_for_room(http);
        tell_sessions(http);
        http_tell_tokens(http);
        watch_tick(http);
        pthread_mutex_lock(&http->lock);
    }
    pthread_mutex_unlock(&http->lock);
    return NULL;
}

/* ---- start ------------------------------------------------------------------------------------------------------- */

static int open_socket(const char *address, const struct addrinfo *where, char message[HTTP_MESSAGE_MAX])
{
    int on = 1, handle = socket(where->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (handle < 0) {
        snprintf(message, HTTP_MESSAGE_MAX, "no socket for the HTTP address: %s", strerror(errno));
        return CAKE_EIO;
    }
    setsockopt(handle, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    if (bind(handle, where->ai_addr, where->ai_addrlen) == 0 && listen(handle, 1024) == 0)
        return handle;
    int err = errno == EADDRINUSE ? CAKE_EADDRINUSE : errno == EADDRNOTAVAIL ? CAKE_EINVAL : CAKE_EIO;
    if (err == CAKE_EADDRINUSE)
        snprintf(message, HTTP_MESSAGE_MAX,
                 "the HTTP address %s is in use; stop what listens there, or give another --http", address);
    else
        snprintf(message, HTTP_MESSAGE_MAX, "cannot listen on the HTTP address %s: %s", address, strerror(errno));
    close(handle);
    return err;
}

void http_address(int socket, char out[HTTP_ADDRESS_MAX])
{
    struct sockaddr_storage bound;
    socklen_t len = sizeof(bound);
    char host[64] = "?", port[8] = "?";
    if (getsockname(socket, (struct sockaddr *)&bound, &len) == 0)
        getnameinfo((struct sockaddr *)&bound, len, host, sizeof(host), port, sizeof(port),
                    NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(out, HTTP_ADDRESS_MAX, bound.ss_family == AF_INET6 ? "[%s]:%s" : "%s:%s", host, port);
}

int http_listen(const char *address, char message[HTTP_MESSAGE_MAX])
{
    char host[128];
    struct addrinfo *found = NULL, hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
    const char *colon = strrchr(address, ':');
    size_t len = colon == NULL ? 0 : (size_t)(colon - address);
    bool is_bracketed = len > 2 && address[0] == '[' && address[len - 1] == ']';
    if (is_bracketed)
        snprintf(host, sizeof(host), "%.*s", (int)len - 2, address + 1);
    else
        snprintf(host, sizeof(host), "%.*s", (int)len, address);
    if (colon == NULL || colon[1] == 0 || strlen(colon) > 6 || len == 0 || len >= sizeof(host) ||
        (!is_bracketed && strchr(host, ':') != NULL) || getaddrinfo(host, colon + 1, &hints, &found) != 0) {
        snprintf(message, HTTP_MESSAGE_MAX, "\"%s\" is no HTTP address; give --http HOST:PORT, like 127.0.0.1:8001",
                 address);
        return CAKE_EPARSE;
    }
    int handle = open_socket(address, found, message);
    freeaddrinfo(found);
    return handle;
}

static void log_of_daemon(void *cls, const char *format, va_list list)
{
    const http_t *http = cls;
    char line[512];
    vsnprintf(line, sizeof(line), format, list);
    line[strcspn(line, "\n")] = 0;
    log_line(http->options.log, CAKE_LOG_DEBUG, "http: %s", line);
}

/* Escapes stay as they are: routes decode their own parts, so that %2F and %00 may be in keys. */
static size_t keep_escapes(void *cls, struct MHD_Connection *handle, char *text)
{
    return strlen(text);
}

void *request_new(void *cls, const char *uri, struct MHD_Connection *handle);
enum MHD_Result request_handle(void *cls, struct MHD_Connection *handle, const char *url, const char *method,
                               const char *version, const char *data, size_t *len, void **own);
void request_completed(void *cls, struct MHD_Connection *handle, void **own, enum MHD_RequestTerminationCode code);

/* Reads of a disk keep their thread waiting. Without one, threads beyond the processors only take turns, each with
 * fewer requests for being woken. */
static unsigned count_threads(const http_t *http)
{
    cpu_set_t usable;
    if (!http->is_in_memory || sched_getaffinity(0, sizeof(usable), &usable) != 0)
        return HTTP_THREADS;
    unsigned count = (unsigned)CPU_COUNT(&usable);
    return count < 2 ? 2 : count < HTTP_THREADS ? count : HTTP_THREADS;
}

struct MHD_Daemon *http_start_daemon(http_t *http, const http_certificate_t *certificate)
{
    bool is_plain = certificate->chain == NULL;
    /* http_accept.c keeps to the limit. A thread that is given more than its share would keep a lock for ever. */
    unsigned connections = (HTTP_THREADS + 1) * http->options.max_connections;
    unsigned flags = MHD_USE_EPOLL_INTERNAL_THREAD | MHD_USE_NO_LISTEN_SOCKET | MHD_USE_ITC | MHD_ALLOW_SUSPEND_RESUME |
                     MHD_USE_ERROR_LOG;
    return MHD_start_daemon(
        flags | (is_plain ? 0 : MHD_USE_TLS), 0, NULL, NULL, request_handle, http, MHD_OPTION_EXTERNAL_LOGGER,
        log_of_daemon, http, MHD_OPTION_THREAD_POOL_SIZE, count_threads(http), MHD_OPTION_CONNECTION_LIMIT, connections,
        MHD_OPTION_CONNECTION_TIMEOUT, http->options.idle_s, MHD_OPTION_CONNECTION_MEMORY_LIMIT,
        (size_t)HTTP_CONNECTION_MEMORY, MHD_OPTION_UNESCAPE_CALLBACK, keep_escapes, http, MHD_OPTION_URI_LOG_CALLBACK,
        request_new, http, MHD_OPTION_NOTIFY_COMPLETED, request_completed, http, MHD_OPTION_NOTIFY_CONNECTION,
        connection_changed, http, is_plain ? MHD_OPTION_END : MHD_OPTION_HTTPS_PRIORITIES, TLS_PRIORITIES,
        MHD_OPTION_HTTPS_MEM_CERT, certificate->chain, MHD_OPTION_HTTPS_MEM_KEY, certificate->key, MHD_OPTION_END);
}

int http_start(const http_options_t *options, int socket, http_t **out)
{
    *out = NULL;
    http_t *http = calloc(1, sizeof(*http));
    if (http == NULL) {
        close(socket);
        return CAKE_ENOMEM;
    }
    http->options = *options;
    http->listen_socket = socket;
    http->accept_wake = -1;
    char address[HTTP_ADDRESS_MAX];
    http_address(socket, address);
    snprintf(http->address, sizeof(http->address), "%s%s", options->certificate.chain == NULL ? "" : "https://",
             address);
    http->is_in_memory = strcmp(options->storage_name, "memory") == 0;
    http->started_ms = monotonic_ms();
    http->node_id = cake_node_id(options->node);
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_mutex_init(&http->lock, NULL);
    pthread_mutex_init(&http->daemon_lock, NULL);
    pthread_mutex_init(&http->counted_lock, NULL);
    pthread_mutex_init(&http->gather_lock, NULL);
    pthread_cond_init(&http->tick_wake, &monotonic);
    for (size_t i = 0; i < HTTP_GATHER_ENDS; i++)
        pthread_cond_init(&http->gather_ends[i], &monotonic);
    pthread_cond_init(&http->has_ended, NULL);
    pthread_condattr_destroy(&monotonic);

    bool has_ticks = false;
    http->tokens = *options->tokens;
    http->users = cake_users_retain(options->users);
    http->has_users = options->users != NULL;
    http->asks_token = options->tokens->count > 0;
    int err = cake_node_watch(options->node, membership_changed, http, &http->membership_watch);
    if (err == 0 && pthread_create(&http->tick_thread, NULL, run_ticks, http) != 0)
        err = CAKE_EINTERNAL;
    has_ticks = err == 0;
    if (err == 0)
        http->daemon = http_start_daemon(http, &options->certificate);
    if (err == 0)
        err = http->daemon == NULL ? CAKE_EIO : http_accept_start(http);
    if (err == CAKE_EIO)
        log_line(options->log, CAKE_LOG_ERROR, "%s", strerror(errno));
    if (err == 0) {
        *out = http;
        return 0;
    }
    if (!has_ticks)
        http->tick_thread = 0;
    http_quiesce(http);
    http_stop(http);
    return err;
}

/* ---- end --------------------------------------------------------------------------------------------------------- */

static void wait_for_zero(const atomic_int *counter)
{
    const struct timespec pause = {.tv_nsec = 1000000};
    while (atomic_load(counter) > 0)
        nanosleep(&pause, NULL);
}

void http_drain(http_t *http)
{
    /* Who connects is refused, and goes to another node. This comes first: a client that connects while the socket
     * closes is reset, and those whose connections end would connect just then. */
    http_accept_stop(http);
    atomic_store(&http->is_draining, true);
    watch_end_older(http, UINT64_MAX); /* only the streams: their threads may be asking the store for more */
}

bool http_is_drained(http_t *http)
{
    uint64_t now_ms = monotonic_ms();
    bool is_drained = true;
    pthread_mutex_lock(&http->lock);
    for (connection_t *connection = http->connections; connection != NULL; connection = connection->next) {
        pthread_mutex_lock(&connection->lock);
        bool is_working = connection->request != NULL && !atomic_load(&connection->request->is_waiting);
        is_drained = is_drained && !is_working && now_ms >= connection->since_ms + QUIET_MS;
        pthread_mutex_unlock(&connection->lock);
    }
    pthread_mutex_unlock(&http->lock);
    return is_drained;
}

void http_quiesce(http_t *http)
{
    if (http == NULL)
        return;
    http_accept_stop(http);
    pthread_mutex_lock(&http->lock);
    atomic_store(&http->is_stopping, true);
    pthread_cond_broadcast(&http->tick_wake);
    pthread_mutex_unlock(&http->lock);
    if (http->tick_thread != 0)
        pthread_join(http->tick_thread, NULL);
    http->tick_thread = 0;
    cake_watch_stop(http->membership_watch);
    http->membership_watch = NULL;
    http_wake_for_room(http);
    wait_for_zero(&http->inside); /* no more watchers are made... */
    watch_end_all(http);
    wait_for_zero(&http->inside); /* ...and those that are freed meanwhile have let the store go */
    counters_close(http);
}

void http_stop(http_t *http)
{
    if (http == NULL)
        return;
    assert(atomic_load(&http->is_stopping));
    /* libmicrohttpd must not be stopped while a connection is suspended. */
    wait_for_zero(&http->waiting);
    http_free_daemons(http);
    if (http->listen_socket >= 0)
        close(http->listen_socket);
    assert(http->watchers == NULL);
    counters_free(http);
    pthread_cond_destroy(&http->tick_wake);
    for (size_t i = 0; i < HTTP_GATHER_ENDS; i++)
        pthread_cond_destroy(&http->gather_ends[i]);
    pthread_cond_destroy(&http->has_ended);
    pthread_mutex_destroy(&http->lock);
    pthread_mutex_destroy(&http->daemon_lock);
    pthread_mutex_destroy(&http->counted_lock);
    pthread_mutex_destroy(&http->gather_lock);
    if (http->accept_wake >= 0)
        close(http->accept_wake);
    cake_users_release(http->users);
    explicit_bzero(&http->tokens, sizeof(http->tokens));
    free(http);
}
