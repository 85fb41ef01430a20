/* transport.h: the bytes of a connection: a socket that never blocks, with TLS on it or without. */
#ifndef DATACAKE_APP_HTTPD_TRANSPORT_H
#define DATACAKE_APP_HTTPD_TRANSPORT_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include <openssl/types.h>

typedef struct transport {
    int socket;
    SSL *tls; /* NULL: none */
} transport_t;

/* What reads and writes say when they move no bytes. TLS may have to write for a read, and read for a write. */
enum { TRANSPORT_IS_OVER = 0, TRANSPORT_WANTS_READ = -1, TRANSPORT_WANTS_WRITE = -2 };

/* Takes the socket over, also after an error. tls may be NULL. CAKE_ENOMEM. */
int transport_open(transport_t *transport, int socket, SSL_CTX *tls, unsigned idle_s);
/* Disables the kernel's timeout, which also ends a connection whose receive window stays closed. */
void transport_allow_stalls(transport_t *transport);
/* Returns whether the peer owes an acknowledgment, and has sent none for a second. */
bool transport_is_unanswered(const transport_t *transport);
/* size holds a record of TLS: so what is not read yet is in the socket, where a loop sees it. */
ssize_t transport_read(transport_t *transport, void *out, size_t size);
/* What could not be written has to be the next that is. */
ssize_t transport_write(transport_t *transport, const void *data, size_t len);
/* Says that nothing more is written. What comes from then on is read as it is, without TLS. */
void transport_end(transport_t *transport);
/* Makes the close an error for the other side. */
void transport_break(transport_t *transport);
void transport_close(transport_t *transport);

#endif
