/* http.c: the REST side as a whole: its start, what it does once a second, and how it ends. */
#include "common/address.h"
#include "server/http/group_metrics.h"
#include "server/http/move_events.h"
#include "server/http/certificate.h"
#include "server/http/request.h"
#include "store/for_server.h"

#include <assert.h>
#include <errno.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* Without a request, or while one waits for other nodes: by then a proxy has let go of a connection. */
#define QUIET_MS 1000u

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

/* Returns whether the member has become suspect, or is no longer suspect. */
static bool note_suspicion(http_t *http, const cake_member_t *member)
{
    uint8_t *bits = &http->suspects[member->node_id / 8];
    const uint8_t bit = (uint8_t)(1u << member->node_id % 8), before = *bits;
    *bits = (uint8_t)(member->status == CAKE_SUSPECT ? before | bit : before & ~bit);
    return *bits != before;
}

/* On the loop of the node. */
static void membership_changed(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    http_t *http = arg;
    if (!note_suspicion(http, member) && kind == CAKE_MEMBER_UPDATED)
        return; /* Most updates concern published keys, and would repeat the previous line. */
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
    int err = cake__store_event_counts(http->options.store, &now);
    http_leave(http);
    uint64_t finished = now.sessions_finished - told->sessions_finished;
    uint64_t failed = now.sessions_failed - told->sessions_failed;
    uint64_t repairs = now.repairs_finished - told->repairs_finished;
    if (err != 0 || finished + failed + repairs == 0)
        return;
    http_add_event(http, "sync", "sync sessions: %llu finished, %llu failed; repair sessions: %llu",
                   (unsigned long long)finished, (unsigned long long)failed, (unsigned long long)repairs);
    *told = now;
    http->sessions_next_ms = monotonic_ms() + HTTP_SESSIONS_MS;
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
        http_wake_for_room(http);
        tell_sessions(http);
        move_events_tick(http);
        http_tell_tokens(http);
        watch_tick(http);
        group_metrics_tick(http);
        pthread_mutex_lock(&http->lock);
    }
    pthread_mutex_unlock(&http->lock);
    return NULL;
}

/* ---- start ------------------------------------------------------------------------------------------------------- */

/* Reads of a disk keep their worker waiting. Without one, workers beyond the processors only take turns, each with
 * fewer requests for being woken. */
static unsigned count_workers(const http_options_t *options)
{
    cpu_set_t usable;
    if (strcmp(options->storage_name, "memory") != 0 || sched_getaffinity(0, sizeof(usable), &usable) != 0)
        return options->max_workers;
    /* One is for the loop of the node, unless TLS is most of the work. */
    unsigned count = (unsigned)CPU_COUNT(&usable) - (options->certificate == NULL);
    return count == 0 ? 1 : count < options->max_workers ? count : options->max_workers;
}

static void log_failed_start(const http_options_t *options, int error)
{
    log_line(options->log, CAKE_LOG_ERROR, "%s%s", strerror(error),
             error == EAGAIN ? "; raise the limits on memory (ulimit -d and -v) or threads (ulimit -u)" : "");
}

/* Where others reach the HTTP side: behind a wildcard, that is where they reach the node. */
int http_publish_address(cake_node_t *node, const char *bound, bool is_encrypted)
{
    char address[HTTPD_ADDRESS_MAX], published[sizeof(address) + 8];
    cake_addr_t http, reachable;
    snprintf(address, sizeof(address), "%s", bound);
    if (address_is_wildcard(bound) && cake_addr_parse(bound, &http) == 0 &&
        cake_addr_parse(cake_node_address(node), &reachable) == 0) {
        reachable.port = http.port;
        cake_addr_format(&reachable, address);
    }
    snprintf(published, sizeof(published), "%s%s", is_encrypted ? "https://" : "", address);
    return cake_node_publish(node, "http", published, strlen(published));
}

int http_start(const http_options_t *options, int socket, http_t **out)
{
    *out = NULL;
    http_t *http = calloc(1, sizeof(*http));
    if (http == NULL)
        return CAKE_ENOMEM;
    http->options = *options;
    char address[HTTPD_ADDRESS_MAX];
    if (socket >= 0) {
        httpd_address(socket, address);
        snprintf(http->address, sizeof(http->address), "%s%s", options->certificate == NULL ? "" : "https://", address);
    }
    http->started_ms = monotonic_ms();
    http->started_wall_ms = wall_ms();
    http->node_id = cake_node_id(options->node);
    for (certificate_use_t use = 0; use < CERTIFICATE_USES; use++)
        http_note_certificate(http, use);
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_mutex_init(&http->lock, NULL);
    pthread_mutex_init(&http->counted_lock, NULL);
    pthread_cond_init(&http->tick_wake, &monotonic);
    pthread_cond_init(&http->has_ended, NULL);
    pthread_condattr_destroy(&monotonic);

    http->tokens = *options->tokens;
    http->users = cake_users_retain(options->users);
    http->has_users = options->users != NULL;
    http->asks_token = options->tokens->count > 0;
    int err = cake_node_watch(options->node, membership_changed, http, &http->membership_watch);
    const int thread_error = err == 0 ? pthread_create(&http->tick_thread, NULL, run_ticks, http) : 0;
    if (thread_error != 0) {
        log_failed_start(options, thread_error);
        err = CAKE_EINTERNAL;
    }
    if (err == 0) {
        *out = http;
        return 0;
    }
    http->tick_thread = 0;
    http_quiesce(http);
    http_stop(http);
    return err;
}

int http_accept(http_t *http, int socket)
{
    const http_options_t *given = &http->options;
    const httpd_options_t options = {.handlers = request_handlers,
                                     .arg = http,
                                     .tls = given->certificate,
                                     .workers = count_workers(given),
                                     .max_connections = given->max_connections,
                                     .idle_s = given->idle_s};
    int err = httpd_start(&options, socket, &http->httpd);
    if (err == CAKE_EIO)
        log_failed_start(given, errno);
    return err;
}

void http_set_certificate(http_t *http, SSL_CTX *certificate)
{
    httpd_set_tls(http->httpd, certificate);
    http_note_certificate(http, CERTIFICATE_HTTP);
}

void http_note_certificate(http_t *http, certificate_use_t use)
{
    const char *path = http->options.certificate_files[use];
    atomic_store(&http->certificate_expiry[use], path == NULL ? 0 : certificate_expiry(path));
}

int64_t http_certificate_expiry(http_t *http, certificate_use_t use)
{
    return atomic_load(&http->certificate_expiry[use]);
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
    httpd_stop_listening(http->httpd);
    atomic_store(&http->is_draining, true);
    watch_end_streams(http); /* only these: their workers may be asking the store for more */
}

bool http_is_drained(http_t *http)
{
    return httpd_is_quiet(http->httpd, QUIET_MS);
}

void http_quiesce(http_t *http)
{
    if (http == NULL)
        return;
    if (http->httpd != NULL)
        httpd_stop_listening(http->httpd);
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
    httpd_stop(http->httpd);
    assert(http->watchers == NULL);
    counters_free(http);
    text_free(&http->group_hosts);
    pthread_cond_destroy(&http->tick_wake);
    pthread_cond_destroy(&http->has_ended);
    pthread_mutex_destroy(&http->lock);
    pthread_mutex_destroy(&http->counted_lock);
    cake_users_release(http->users);
    explicit_bzero(&http->tokens, sizeof(http->tokens));
    free(http);
}

void http_set_max_value(http_t *http, uint64_t bytes)
{
    http->options.max_value_bytes = bytes;
}
