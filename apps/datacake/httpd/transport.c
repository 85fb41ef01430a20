/* transport.c: see transport.h. */
#include "httpd/transport.h"

#include <errno.h>
#include <limits.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <datacake/base.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

/* A client that lost its power or its network says no goodbye. The kernel then ends the connection once what was sent,
 * such as the signs of life of a watch, has not been acknowledged for idle_s. */
static void notice_silence(int socket, unsigned idle_s)
{
    int on = 1, idle = (int)idle_s, between = idle_s < 3 ? 1 : (int)idle_s / 3;
    unsigned silent_ms = idle_s * 1000;
    setsockopt(socket, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
    setsockopt(socket, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof(idle));
    setsockopt(socket, IPPROTO_TCP, TCP_KEEPINTVL, &between, sizeof(between));
    setsockopt(socket, IPPROTO_TCP, TCP_USER_TIMEOUT, &silent_ms, sizeof(silent_ms));
}

int transport_open(transport_t *transport, int socket, SSL_CTX *tls, unsigned idle_s)
{
    int on = 1;
    setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
    notice_silence(socket, idle_s);
    *transport = (transport_t){socket, tls == NULL ? NULL : SSL_new(tls)};
    if (tls == NULL)
        return 0;
    if (transport->tls == NULL || SSL_set_fd(transport->tls, socket) != 1) {
        ERR_clear_error();
        transport_close(transport);
        return CAKE_ENOMEM;
    }
    SSL_set_mode(transport->tls,
                 SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_RELEASE_BUFFERS);
    SSL_set_accept_state(transport->tls);
    return 0;
}

void transport_allow_stalls(transport_t *transport)
{
    const unsigned none = 0;
    setsockopt(transport->socket, IPPROTO_TCP, TCP_USER_TIMEOUT, &none, sizeof(none));
}

bool transport_is_unanswered(const transport_t *transport)
{
    struct tcp_info info = {0};
    socklen_t len = sizeof(info);
    if (getsockopt(transport->socket, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 || info.tcpi_last_ack_recv < 1000)
        return false;
    return info.tcpi_probes > 0 || (info.tcpi_unacked > 0 && info.tcpi_last_ack_recv > info.tcpi_last_data_sent);
}

static ssize_t result_of_socket(ssize_t moved, ssize_t wants)
{
    if (moved >= 0)
        return moved;
    return errno == EAGAIN || errno == EINTR ? wants : TRANSPORT_IS_OVER;
}

static ssize_t result_of_tls(const transport_t *transport, int moved)
{
    if (moved > 0)
        return moved;
    int err = SSL_get_error(transport->tls, moved);
    ERR_clear_error(); /* it would be taken for that of the next connection of this thread */
    if (err == SSL_ERROR_WANT_READ)
        return TRANSPORT_WANTS_READ;
    return err == SSL_ERROR_WANT_WRITE ? TRANSPORT_WANTS_WRITE : TRANSPORT_IS_OVER;
}

ssize_t transport_read(transport_t *transport, void *out, size_t size)
{
    if (transport->tls != NULL)
        return result_of_tls(transport, SSL_read(transport->tls, out, (int)size));
    return result_of_socket(recv(transport->socket, out, size, 0), TRANSPORT_WANTS_READ);
}

ssize_t transport_write(transport_t *transport, const void *data, size_t len)
{
    if (transport->tls != NULL)
        return result_of_tls(transport, SSL_write(transport->tls, data, len < INT_MAX ? (int)len : INT_MAX));
    return result_of_socket(send(transport->socket, data, len, MSG_NOSIGNAL), TRANSPORT_WANTS_WRITE);
}

void transport_end(transport_t *transport)
{
    if (transport->tls != NULL) {
        SSL_shutdown(transport->tls);
        ERR_clear_error();
        SSL_free(transport->tls);
        transport->tls = NULL;
    }
    shutdown(transport->socket, SHUT_WR);
}

void transport_break(transport_t *transport)
{
    const struct linger reset = {.l_onoff = 1, .l_linger = 0};
    setsockopt(transport->socket, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
}

void transport_close(transport_t *transport)
{
    SSL_free(transport->tls);
    close(transport->socket);
}
