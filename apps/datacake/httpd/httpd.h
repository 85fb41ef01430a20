/* httpd.h: HTTP/1.1 connections, below the routes of the server: libuv waits, parser.c reads, OpenSSL encrypts.
 *
 *   listener.c    takes connections, up to a limit, and gives each to the worker that has the fewest
 *   worker.c      a thread with a loop; all that happens to a connection happens there
 *   connection.c  one request after another:  head -> begin -> body ... -> finish -> answer -> end
 *   parser.c      bytes to heads and bodies;  answer.c  answers to bytes;  transport.c  a socket, with or without TLS
 *
 * A request that has to wait is suspended, and needs no thread until it is resumed. A small one takes one read and one
 * write of its socket. */
#ifndef DATACAKE_APP_HTTPD_H
#define DATACAKE_APP_HTTPD_H

#include <assert.h>
#include <sys/types.h>

#include <datacake/base.h>
#include <openssl/types.h>

#define HTTPD_WORKERS_MAX        4u
#define HTTPD_PIECE_BYTES        (64u << 10) /* of a body, that a connection may hold */
#define HTTPD_ANSWER_HEADERS_MAX 10u
#define HTTPD_MESSAGE_MAX        384
#define HTTPD_ADDRESS_MAX        128

typedef struct httpd httpd_t;
typedef struct httpd_connection httpd_connection_t;

typedef enum httpd_next { HTTPD_CUT, HTTPD_GO_ON } httpd_next_t;

/* All are called on the worker of the connection, and none while it is suspended.
 *   begin      the head is there; sets what the next three get. An answer from here ends the connection
 *   body       takes up to *len bytes, and sets *len to how many are left. Who takes none has to suspend
 *   finish     the body is complete. It answers; or suspends, and is called again
 *   end        the answer is out, or the connection is gone; only if begin has set something
 *   turn_ends  the worker has served all connections that were ready, and is about to sleep */
typedef struct httpd_handlers {
    httpd_next_t (*begin)(void *arg, httpd_connection_t *connection, void **own);
    httpd_next_t (*body)(void *own, const char *data, size_t *len);
    httpd_next_t (*finish)(void *own);
    void (*end)(void *own);
    void (*turn_ends)(void *arg);
} httpd_handlers_t;

typedef struct httpd_options {
    httpd_handlers_t handlers;
    void *arg;
    SSL_CTX *tls; /* retained; NULL: plain HTTP */
    unsigned workers;
    uint32_t max_connections; /* more wait in the kernel */
    uint32_t idle_s;          /* so long without a byte, or twice as long for a head: the connection is cut */
} httpd_options_t;

/* ---- the server -------------------------------------------------------------------------------------------------- */

/* Binds the address. Returns the socket; or CAKE_EADDRINUSE, CAKE_EPARSE, CAKE_EINVAL (no address of this machine) or
 * CAKE_EIO, with a message of one line. */
int httpd_listen(const char *address, char message[HTTPD_MESSAGE_MAX]);
/* The address of such a socket, with the port that it has got. A wildcard, such as 0.0.0.0, stays one. */
void httpd_address(int socket, char out[HTTPD_ADDRESS_MAX]);

/* Takes the socket over, also after an error. *out is set before any handler runs.
 * CAKE_ENOMEM; CAKE_EIO, with errno. */
int httpd_start(const httpd_options_t *options, int socket, httpd_t **out);
/* For new connections of a server that began with TLS. Retains it. */
void httpd_set_tls(httpd_t *httpd, SSL_CTX *tls);
/* Takes those who have connected already, and closes the socket. May be called again. */
void httpd_stop_listening(httpd_t *httpd);
/* Whether for so long no request has begun or ended, and all that are there are suspended. */
bool httpd_is_quiet(httpd_t *httpd, uint64_t for_ms);
/* Waits until none is suspended, sends what can be sent at once, and frees everything. NULL allowed. */
void httpd_stop(httpd_t *httpd);

typedef struct httpd_stats {
    uint64_t connections;
    uint64_t cut; /* as too slow, or by a handler */
} httpd_stats_t;

httpd_stats_t httpd_stats(httpd_t *httpd); /* NULL allowed */

/* ---- a request: from begin to end, on its worker ----------------------------------------------------------------- */

const char *httpd_method(const httpd_connection_t *connection);
const char *httpd_target(const httpd_connection_t *connection);                   /* as it came */
const char *httpd_header(const httpd_connection_t *connection, const char *name); /* the first; NULL: none */
int httpd_socket(const httpd_connection_t *connection);                           /* to ask for its addresses */

/* Lets the client read the next response as slowly as it likes. The connection is still cut if the client's machine
 * has acknowledged nothing for idle_s. */
void httpd_allow_slow_reader(httpd_connection_t *connection);

/* Nothing happens to a suspended connection, not even its end. Each suspend takes one resume, from any thread and at
 * any time after it; the request may be gone when that returns. */
void httpd_suspend(httpd_connection_t *connection);
void httpd_resume(httpd_connection_t *connection);
/* Returns whether the client has closed at least its sending side. Any thread may call this function while the
 * connection is suspended. */
bool httpd_has_gone(const httpd_connection_t *connection);

#define HTTPD_STREAM_ENDS   (-1)
#define HTTPD_STREAM_BREAKS (-2) /* the client sees that something is missing */

/* Gives the next bytes of an answer, and says how many; or suspends, and says 0; or one of the two above. */
typedef ssize_t (*httpd_stream_fn)(void *arg, char *out, size_t max);

typedef struct httpd_answer {
    unsigned status;
    struct {
        cake_slice_t name, value; /* copied by httpd_answer */
    } headers[HTTPD_ANSWER_HEADERS_MAX];
    size_t header_count;
    cake_slice_t body;          /* borrowed until release. To HEAD and with 304 only its length is sent */
    httpd_stream_fn stream;     /* in its place: a body of any length, made as the client reads it */
    uint64_t stream_len;        /* If this is not 0, the stream has exactly this length and is sent without chunks. */
    void (*release)(void *arg); /* called once, in any case; may be NULL */
    void *arg;
    bool is_last; /* of this connection */
} httpd_answer_t;

static inline void httpd_add_header(httpd_answer_t *answer, const char *name, const char *value)
{
    assert(answer->header_count < HTTPD_ANSWER_HEADERS_MAX);
    answer->headers[answer->header_count].name = cake_slice_str(name);
    answer->headers[answer->header_count++].value = cake_slice_str(value);
}

/* Once for each request, by begin or finish, which return its result. */
httpd_next_t httpd_answer(httpd_connection_t *connection, const httpd_answer_t *answer);

#endif
