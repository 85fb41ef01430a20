/* listener.c: the listening socket, and a thread that takes connections from it: a worker may wait for a disk. */
#include "httpd/connection.h"

#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#define BACKLOG  1024
#define RETRY_NS 10000000 /* when the process has no file left */

static int open_socket(const char *address, const struct addrinfo *where, char message[HTTPD_MESSAGE_MAX])
{
    int on = 1, handle = socket(where->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (handle < 0) {
        snprintf(message, HTTPD_MESSAGE_MAX, "cannot create a socket for the HTTP address: %s", strerror(errno));
        return CAKE_EIO;
    }
    setsockopt(handle, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    if (bind(handle, where->ai_addr, where->ai_addrlen) == 0 && listen(handle, BACKLOG) == 0)
        return handle;
    int err = errno == EADDRINUSE ? CAKE_EADDRINUSE : errno == EADDRNOTAVAIL ? CAKE_EINVAL : CAKE_EIO;
    if (err == CAKE_EADDRINUSE)
        snprintf(message, HTTPD_MESSAGE_MAX,
                 "the HTTP address %s is in use; stop the process that listens there, or use a different --http",
                 address);
    else
        snprintf(message, HTTPD_MESSAGE_MAX, "cannot listen on the HTTP address %s: %s", address, strerror(errno));
    close(handle);
    return err;
}

void httpd_address(int socket, char out[HTTPD_ADDRESS_MAX])
{
    struct sockaddr_storage bound = {0};
    socklen_t len = sizeof(bound);
    char host[64] = "?", port[8] = "?";
    if (getsockname(socket, (struct sockaddr *)&bound, &len) == 0)
        getnameinfo((struct sockaddr *)&bound, len, host, sizeof(host), port, sizeof(port),
                    NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(out, HTTPD_ADDRESS_MAX, bound.ss_family == AF_INET6 ? "[%s]:%s" : "%s:%s", host, port);
}

int httpd_listen(const char *address, char message[HTTPD_MESSAGE_MAX])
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
        snprintf(message, HTTPD_MESSAGE_MAX,
                 "\"%s\" is not a valid HTTP address; use --http HOST:PORT, for example 127.0.0.1:8001", address);
        return CAKE_EPARSE;
    }
    int handle = open_socket(address, found, message);
    freeaddrinfo(found);
    return handle;
}

/* ---- the thread -------------------------------------------------------------------------------------------------- */

static worker_t *least_busy(httpd_t *httpd)
{
    worker_t *least = &httpd->workers[0];
    for (worker_t *worker = least + 1; worker < httpd->workers + httpd->worker_count; worker++)
        if (atomic_load(&worker->connection_count) < atomic_load(&least->connection_count))
            least = worker;
    return least;
}

static void begin_connection(httpd_t *httpd, int client)
{
    httpd_connection_t *connection = calloc(1, sizeof(*connection));
    if (connection == NULL) {
        close(client);
        return;
    }
    pthread_mutex_lock(&httpd->tls_lock);
    int err = transport_open(&connection->transport, client, httpd->options.tls, httpd->options.idle_s);
    pthread_mutex_unlock(&httpd->tls_lock);
    if (err == 0)
        worker_add(least_busy(httpd), connection);
    else
        free(connection);
}

/* False: nobody waits, or none can be taken. */
static bool take_connection(httpd_t *httpd)
{
    int client = accept4(httpd->socket, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC), err = errno;
    if (client >= 0) {
        begin_connection(httpd, client);
        return true;
    }
    if (err == EMFILE || err == ENFILE || err == ENOMEM || err == ENOBUFS)
        nanosleep(&(struct timespec){.tv_nsec = RETRY_NS}, NULL);
    return err == ECONNABORTED || err == EINTR;
}

static void *run(void *arg)
{
    httpd_t *httpd = arg;
    while (atomic_load(&httpd->is_listening)) {
        bool is_full = httpd_stats(httpd).connections >= httpd->options.max_connections;
        struct pollfd files[2] = {{is_full ? -1 : httpd->socket, POLLIN, 0}, {httpd->listener_wake, POLLIN, 0}};
        eventfd_t ignored;
        poll(files, 2, -1);
        if (files[1].revents != 0)
            eventfd_read(httpd->listener_wake, &ignored);
        if (files[0].revents != 0)
            take_connection(httpd);
    }
    /* Who has connected already may have sent a request. */
    for (unsigned i = 0; i <= BACKLOG && take_connection(httpd); i++)
        continue;
    return NULL;
}

int listener_start(httpd_t *httpd)
{
    httpd->listener_wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (httpd->listener_wake < 0)
        return CAKE_EIO;
    atomic_store(&httpd->is_listening, true);
    errno = pthread_create(&httpd->listener, NULL, run, httpd);
    if (errno == 0)
        return 0;
    atomic_store(&httpd->is_listening, false);
    return CAKE_EIO;
}

void listener_wake(httpd_t *httpd)
{
    eventfd_write(httpd->listener_wake, 1);
}

void httpd_stop_listening(httpd_t *httpd)
{
    if (atomic_exchange(&httpd->is_listening, false)) {
        listener_wake(httpd);
        pthread_join(httpd->listener, NULL);
    }
    if (httpd->socket >= 0)
        close(httpd->socket);
    httpd->socket = -1;
}
