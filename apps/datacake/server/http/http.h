/* http.h: the server's REST side: what it answers. Its connections are those of httpd/.
 *
 * A few workers run all requests. A request that has to wait for other nodes is suspended, until the store calls back
 * on the node's loop, which resumes it. So thousands of requests can wait without a thread. Reads of this node's own
 * storage run on the request's worker, and small writes go to the loop together (http/gather.c). With a certificate the
 * server speaks only HTTPS.
 *
 * These are limited: connections, the size of a body, all bodies together, watchers and what waits for each, and the
 * time that a connection may be idle or slow. */
#ifndef DATACAKE_APP_HTTP_H
#define DATACAKE_APP_HTTP_H

#include "server/options/http_options.h"

typedef struct http http_t;

#define HTTP_NAMES_MAX 16u
#define HTTP_NO_REGISTERS                                                                                              \
    "registers are disabled on this node because its disk was nearly full at startup; free some disk space and "       \
    "restart the node"

/* Publishes the result of httpd_address to the other nodes. Returns the result of cake_node_publish. */
int http_publish_address(cake_node_t *node, const char *bound, bool is_encrypted);
/* Creates the server for a socket of httpd_listen. Clients wait in the socket's queue until http_accept, so the caller
 * can apply its settings first. With the socket -1, the server has no clients. Errors: CAKE_ENOMEM, CAKE_EINTERNAL. */
int http_start(const http_options_t *options, int socket, http_t **out);
/* Begins to serve clients. The server owns the socket, also after an error. Errors: CAKE_ENOMEM, CAKE_EIO. */
int http_accept(http_t *http, int socket);

/* Replaces the tokens that clients have to send. */
void http_set_tokens(http_t *http, const tokens_t *tokens);
/* Replaces the users of a server that began with some. Retains them. */
void http_set_users(http_t *http, cake_users_t *users);
/* Changes the maximum size of a document. */
void http_set_max_value(http_t *http, uint64_t bytes);
/* For new connections; those that are there go on with the old one. Retains it. */
void http_set_certificate(http_t *http, SSL_CTX *certificate);

/* Records the expiry time of a certificate file. Call this function after the node has reloaded the file successfully.
 * A renewed file that the node has not loaded must not silence the alert about the certificate that is still in use. */
void http_note_certificate(http_t *http, certificate_use_t use);
/* Returns the expiry time of the certificate in use, in seconds since the Unix epoch, or 0 if there is none. */
int64_t http_certificate_expiry(http_t *http, certificate_use_t use);

/* Takes no new connections, and ends each with its next answer. The server does its full work until http_quiesce. */
void http_drain(http_t *http);
/* Whether no client has asked anything for a while, or all wait for other nodes. */
bool http_is_drained(http_t *http);

/* From now on takes no new requests. Returns once no worker is inside the store. Requests that still
 * wait for other nodes end when the registers and the store close. */
void http_quiesce(http_t *http);
/* To be called after these are closed. Waits for the last answers, and frees everything. NULL allowed. */
void http_stop(http_t *http);

#endif
