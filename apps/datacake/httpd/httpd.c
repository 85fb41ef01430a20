/* httpd.c: the server as a whole: its start, what other threads ask of it, its end. */
#include "httpd/connection.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include <openssl/ssl.h>

int httpd_start(const httpd_options_t *options, int socket, httpd_t **out)
{
    assert(options->workers > 0 && options->workers <= HTTPD_WORKERS_MAX);
    httpd_t *httpd = *out = calloc(1, sizeof(*httpd));
    if (httpd == NULL) {
        close(socket);
        return CAKE_ENOMEM;
    }
    httpd->options = *options;
    httpd->socket = socket;
    httpd->listener_wake = -1;
    pthread_mutex_init(&httpd->tls_lock, NULL);
    if (options->tls != NULL)
        SSL_CTX_up_ref(options->tls);
    int err = 0;
    while (httpd->worker_count < options->workers &&
           (err = worker_start(&httpd->workers[httpd->worker_count], httpd)) == 0)
        httpd->worker_count++;
    if (err == 0 && (err = listener_start(httpd)) == 0)
        return 0;
    int why = errno;
    httpd_stop(httpd);
    *out = NULL;
    errno = why;
    return err;
}

void httpd_set_tls(httpd_t *httpd, SSL_CTX *tls)
{
    SSL_CTX_up_ref(tls);
    pthread_mutex_lock(&httpd->tls_lock);
    SSL_CTX *before = httpd->options.tls;
    httpd->options.tls = tls;
    pthread_mutex_unlock(&httpd->tls_lock);
    SSL_CTX_free(before); /* its connections keep it */
}

httpd_stats_t httpd_stats(httpd_t *httpd)
{
    if (httpd == NULL)
        return (httpd_stats_t){0};
    httpd_stats_t stats = {.cut = atomic_load(&httpd->cut_count)};
    for (unsigned i = 0; i < httpd->worker_count; i++)
        stats.connections += atomic_load(&httpd->workers[i].connection_count);
    return stats;
}

bool httpd_is_quiet(httpd_t *httpd, uint64_t for_ms)
{
    const uint64_t now_ms = uv_hrtime() / 1000000;
    bool is_quiet = true;
    for (worker_t *worker = httpd->workers; worker < httpd->workers + httpd->worker_count; worker++) {
        pthread_mutex_lock(&worker->lock);
        for (httpd_connection_t *at = worker->connections; is_quiet && at != NULL; at = at->next)
            is_quiet = now_ms >= for_ms && atomic_load(&at->quiet_since_ms) <= now_ms - for_ms;
        pthread_mutex_unlock(&worker->lock);
    }
    return is_quiet;
}

void httpd_stop(httpd_t *httpd)
{
    if (httpd == NULL)
        return;
    httpd_stop_listening(httpd);
    for (unsigned i = 0; i < httpd->worker_count; i++)
        worker_stop(&httpd->workers[i]);
    if (httpd->listener_wake >= 0)
        close(httpd->listener_wake);
    SSL_CTX_free(httpd->options.tls);
    pthread_mutex_destroy(&httpd->tls_lock);
    free(httpd);
}
