/* http_renew.c: certificates that change while the server runs. libmicrohttpd cannot change a
 * certificate. So new connections go to another daemon, and the one before it serves its own until they have gone.
 * Those who watch may stay for ever: when all places for such daemons are taken, the streams of the oldest one end. */
#include "server/http_request.h"

#include <string.h>

static bool has_clients(struct MHD_Daemon *daemon)
{
    const union MHD_DaemonInfo *info = MHD_get_daemon_info(daemon, MHD_DAEMON_INFO_CURRENT_CONNECTIONS);
    return info == NULL || info->num_connections > 0;
}

/* The place of a daemon that has no clients any more, and is ended, or HTTP_OLD_MAX. */
static size_t find_place(http_t *http)
{
    size_t place = HTTP_OLD_MAX;
    for (size_t i = 0; i < HTTP_OLD_MAX; i++) {
        if (http->old[i].daemon != NULL && !has_clients(http->old[i].daemon)) {
            MHD_stop_daemon(http->old[i].daemon);
            http_certificate_free(&http->old[i].certificate);
            http->old[i].daemon = NULL;
        }
        place = http->old[i].daemon == NULL ? i : place;
    }
    return place;
}

static void make_room(http_t *http)
{
    uint64_t oldest_ms = UINT64_MAX;
    for (size_t i = 0; i < HTTP_OLD_MAX; i++) {
        if (http->old[i].daemon == NULL)
            return;
        oldest_ms = http->old[i].until_ms < oldest_ms ? http->old[i].until_ms : oldest_ms;
    }
    watch_end_older(http, oldest_ms);
}

int http_set_certificate(http_t *http, http_certificate_t *certificate)
{
    const http_certificate_t *now = http->certificate.chain != NULL ? &http->certificate : &http->options.certificate;
    if (strcmp(certificate->chain, now->chain) == 0 && strcmp(certificate->key, now->key) == 0) {
        http_certificate_free(certificate);
        return 0;
    }
    size_t place = find_place(http);
    struct MHD_Daemon *daemon = place == HTTP_OLD_MAX ? NULL : http_start_daemon(http, certificate);
    if (daemon == NULL)
        return place == HTTP_OLD_MAX ? CAKE_EBUSY : CAKE_EINVAL;
    http->old[place].daemon = http->daemon;
    http->old[place].certificate = http->certificate;
    http->old[place].until_ms = monotonic_ms();
    pthread_mutex_lock(&http->daemon_lock);
    http->daemon = daemon;
    pthread_mutex_unlock(&http->daemon_lock);
    http->certificate = *certificate;
    make_room(http);
    return 0;
}

void http_free_daemons(http_t *http)
{
    for (size_t i = 0; i < HTTP_OLD_MAX; i++) {
        if (http->old[i].daemon != NULL)
            MHD_stop_daemon(http->old[i].daemon);
        http_certificate_free(&http->old[i].certificate);
    }
    if (http->daemon != NULL)
        MHD_stop_daemon(http->daemon);
    http_certificate_free(&http->certificate);
}
