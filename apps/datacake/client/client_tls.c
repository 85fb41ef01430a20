/* client_tls.c: see client_tls.h. */
#include "client/client_tls.h"

#include <errno.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509_vfy.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/base.h>

struct client_tls {
    SSL_CTX *context;
    SSL *session; /* NULL: none */
    const char *ca_flag, *plain_scheme;
    char message[200]; /* of client_tls_begin */
};

int client_tls_new(const char *ca_file, client_tls_t **out)
{
    *out = NULL;
    client_tls_t *tls = calloc(1, sizeof(*tls));
    if (tls == NULL || (tls->context = SSL_CTX_new(TLS_client_method())) == NULL) {
        client_tls_free(tls);
        return CAKE_ENOMEM;
    }
    SSL_CTX_set_min_proto_version(tls->context, TLS1_2_VERSION);
    SSL_CTX_set_verify(tls->context, SSL_VERIFY_PEER, NULL);
    int is_good = ca_file == NULL ? SSL_CTX_set_default_verify_paths(tls->context)
                                  : SSL_CTX_load_verify_locations(tls->context, ca_file, NULL);
    if (is_good != 1) {
        client_tls_free(tls);
        return CAKE_EINVAL;
    }
    client_tls_set_advice(tls, "--http-ca", "http://");
    *out = tls;
    return 0;
}

void client_tls_set_advice(client_tls_t *tls, const char *ca_flag, const char *plain_scheme)
{
    tls->ca_flag = ca_flag;
    tls->plain_scheme = plain_scheme;
}

int client_tls_use_certificate(client_tls_t *tls, const char *certificate_file, const char *key_file)
{
    const bool is_loaded = SSL_CTX_use_certificate_chain_file(tls->context, certificate_file) == 1 &&
                           SSL_CTX_use_PrivateKey_file(tls->context, key_file, SSL_FILETYPE_PEM) == 1;
    return is_loaded ? 0 : CAKE_EINVAL;
}

bool client_tls_has_unread(const client_tls_t *tls)
{
    return SSL_pending(tls->session) > 0;
}

void client_tls_free(client_tls_t *tls)
{
    if (tls == NULL)
        return;
    SSL_free(tls->session);
    SSL_CTX_free(tls->context);
    free(tls);
}

/* Of a handshake that failed. A plain HTTP server takes one for a bad request. */
static const char *explain(client_tls_t *tls, int result, int system_error)
{
    int kind = SSL_get_error(tls->session, result), reason = ERR_GET_REASON(ERR_peek_error());
    long verified = SSL_get_verify_result(tls->session);
    if (verified != X509_V_OK) {
        bool is_of_other = verified == X509_V_ERR_HOSTNAME_MISMATCH || verified == X509_V_ERR_IP_ADDRESS_MISMATCH;
        char advice[64];
        snprintf(advice, sizeof(advice), " (use %s FILE to trust its CA)", tls->ca_flag);
        snprintf(tls->message, sizeof(tls->message), "the server's certificate was rejected: %s%s",
                 X509_verify_cert_error_string(verified), is_of_other ? "" : advice);
        return tls->message;
    }
    if (kind == SSL_ERROR_WANT_READ)
        return "the TLS handshake timed out";
    bool has_ended = reason == SSL_R_UNEXPECTED_EOF_WHILE_READING || (reason == 0 && system_error == ECONNRESET);
    if (reason == SSL_R_WRONG_VERSION_NUMBER || reason == SSL_R_HTTP_REQUEST)
        snprintf(tls->message, sizeof(tls->message), "the server does not use TLS; try %s", tls->plain_scheme);
    else if (has_ended) /* it was faster with closing than with its answer, or is no HTTP server */
        snprintf(tls->message, sizeof(tls->message),
                 "the server closed the connection, probably because it does not use TLS; try %s", tls->plain_scheme);
    else
        snprintf(tls->message, sizeof(tls->message), "the TLS handshake failed: %s",
                 reason != 0 ? ERR_reason_error_string(ERR_peek_error()) : strerror(system_error));
    return tls->message;
}

const char *client_tls_begin(client_tls_t *tls, int socket, const char *host)
{
    ERR_clear_error();
    tls->session = SSL_new(tls->context);
    if (tls->session == NULL || SSL_set_fd(tls->session, socket) != 1)
        return "out of memory";
    X509_VERIFY_PARAM *wanted = SSL_get0_param(tls->session);
    bool is_address = X509_VERIFY_PARAM_set1_ip_asc(wanted, host) == 1;
    if (!is_address && (X509_VERIFY_PARAM_set1_host(wanted, host, 0) != 1 ||
                        SSL_set_tlsext_host_name(tls->session, (uintptr_t)host) != 1))
        return "out of memory";
    ERR_clear_error();
    int result = SSL_connect(tls->session), system_error = errno;
    return result == 1 ? NULL : explain(tls, result, system_error);
}

void client_tls_end(client_tls_t *tls)
{
    SSL_free(tls->session);
    tls->session = NULL;
}

/* A result of OpenSSL as one of the system: what ends without TLS's own end has been cut. */
static ssize_t as_system(client_tls_t *tls, int result)
{
    int system_error = errno;
    if (result > 0)
        return result;
    switch (SSL_get_error(tls->session, result)) {
    case SSL_ERROR_ZERO_RETURN:
        return 0;
    case SSL_ERROR_WANT_READ: /* the socket's timeout, or a signal */
    case SSL_ERROR_WANT_WRITE:
    case SSL_ERROR_SYSCALL:
        errno = system_error != 0 ? system_error : ECONNRESET;
        return -1;
    default:
        errno = ERR_GET_REASON(ERR_peek_error()) == SSL_R_UNEXPECTED_EOF_WHILE_READING ? ECONNRESET : EPROTO;
        return -1;
    }
}

ssize_t client_tls_send(client_tls_t *tls, const void *data, size_t len)
{
    ERR_clear_error();
    return as_system(tls, SSL_write(tls->session, data, len < INT_MAX ? (int)len : INT_MAX));
}

ssize_t client_tls_receive(client_tls_t *tls, void *out, size_t size)
{
    ERR_clear_error();
    return as_system(tls, SSL_read(tls->session, out, size < INT_MAX ? (int)size : INT_MAX));
}
