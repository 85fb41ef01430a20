/* client_tls.h: TLS between a client and its socket, by OpenSSL. The server's certificate has to be signed by an
 * authority that is trusted, and to be for the host that was asked for. */
#ifndef DATACAKE_APP_CLIENT_TLS_H
#define DATACAKE_APP_CLIENT_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

typedef struct client_tls client_tls_t;

/* ca_file: certificates of the trusted authorities, in PEM; NULL: those of the system. CAKE_EINVAL: there are none in
 * it. CAKE_ENOMEM. */
int client_tls_new(const char *ca_file, client_tls_t **out);
void client_tls_free(client_tls_t *tls); /* NULL allowed */

/* Sets the flag and the URL scheme that error messages recommend. Default: "--http-ca" and "http://". */
void client_tls_set_advice(client_tls_t *tls, const char *ca_flag, const char *plain_scheme);

/* Presents a client certificate in later handshakes. Both files are PEM. Returns 0 or CAKE_EINVAL. */
int client_tls_use_certificate(client_tls_t *tls, const char *certificate_file, const char *key_file);

/* Returns whether decrypted bytes are waiting, which poll cannot see. */
bool client_tls_has_unread(const client_tls_t *tls);

/* Makes the handshake on a connected socket, within the socket's time-out. Returns NULL, or what is wrong. */
const char *client_tls_begin(client_tls_t *tls, int socket, const char *host);
void client_tls_end(client_tls_t *tls); /* before the socket is closed */

/* Like send and recv. */
ssize_t client_tls_send(client_tls_t *tls, const void *data, size_t len);
ssize_t client_tls_receive(client_tls_t *tls, void *out, size_t size);

#endif
