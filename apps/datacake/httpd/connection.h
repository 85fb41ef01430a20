/* connection.h: what the files of httpd share: the server, its workers, their connections. */
#ifndef DATACAKE_APP_HTTPD_CONNECTION_H
#define DATACAKE_APP_HTTPD_CONNECTION_H

#include "httpd/httpd.h"
#include "httpd/parser.h"
#include "httpd/transport.h"

#include <pthread.h>
#include <stdatomic.h>
#include <time.h>
#include <uv.h>

#define DATE_BYTES 40u /* "Date: Fri, 25 Dec 2026 21:47:46 GMT" and the end of its line */

typedef enum stage {
    STAGE_NEW,    /* on its way to its worker */
    STAGE_HEAD,   /* none of a request is there, or not all of its head */
    STAGE_INVITE, /* "100 Continue" goes out */
    STAGE_BODY,
    STAGE_FINISH,
    STAGE_ANSWER,
    STAGE_LINGER, /* all is said. A close while the client still sends would take the answer from it */
    STAGE_CLOSED,
} stage_t;

/* An answer on its way: what is left of `text` goes first, then `body`, then all that `stream` gives. */
typedef struct outgoing {
    text_t text;
    size_t text_at;
    cake_slice_t body;
    httpd_stream_fn stream;
    void (*release)(void *arg);
    void *arg;
    bool is_chunked;
    bool is_last;
    bool waits_for_reader; /* The idle timeout does not apply to this response. */
} outgoing_t;

struct httpd_connection {
    struct worker *worker;
    httpd_connection_t *previous, *next, *next_woken; /* under the worker's lock */
    atomic_uint_fast64_t quiet_since_ms;              /* for httpd_is_quiet; UINT64_MAX: a request is at work */

    uv_poll_t poll;
    int polled; /* events; those of a suspended connection stay until one comes, which saves two system calls */
    transport_t transport;
    stage_t stage;
    bool is_suspended;
    bool is_lost; /* it is cut as soon as it is not suspended */
    void *own;
    unsigned silent_ticks, stage_ticks; /* seconds without a byte; and in STAGE_HEAD or STAGE_LINGER */
    bool checks_acks;                   /* The ticks replace the kernel's timeout for a client that has vanished. */
    unsigned unanswered_ticks;

    /* Read, and not taken yet: a piece of the body, and behind it bytes that the parser has not seen. Both lie in the
     * worker's buffer while the connection is served, and in `kept` if any is left after that. */
    cake_slice_t body;
    char *input;
    size_t input_len;
    char *kept;

    outgoing_t out;
    parser_t parser;
};

typedef struct worker {
    httpd_t *httpd;
    pthread_t thread;
    uv_loop_t loop;
    uv_async_t wake;
    uv_timer_t tick;
    uv_prepare_t before_sleep;
    size_t suspended_count;
    time_t date_s;
    char date[DATE_BYTES];
    atomic_uint connection_count;

    pthread_mutex_t lock; /* of the next four */
    httpd_connection_t *connections;
    httpd_connection_t *woken, **woken_end; /* new or resumed, in their order */
    bool is_stopping;

    char buffer[HTTPD_PIECE_BYTES];
} worker_t;

struct httpd {
    httpd_options_t options;
    pthread_mutex_t tls_lock; /* of options.tls */
    int socket;               /* -1: it listens no more */
    int listener_wake;        /* an eventfd */
    pthread_t listener;
    atomic_bool is_listening;
    atomic_uint_fast64_t cut_count;
    unsigned worker_count; /* that run */
    worker_t workers[HTTPD_WORKERS_MAX];
};

/* listener.c */
int listener_start(httpd_t *httpd);
void listener_wake(httpd_t *httpd); /* a place is free */

/* worker.c */
int worker_start(worker_t *worker, httpd_t *httpd);
void worker_add(worker_t *worker, httpd_connection_t *connection); /* any thread */
void worker_remove(httpd_connection_t *connection);
void worker_stop(worker_t *worker);

/* connection.c */
void connection_wake(httpd_connection_t *connection);
void connection_tick(httpd_connection_t *connection); /* once a second */
void connection_close(httpd_connection_t *connection);

/* answer.c */
void answer_refusal(httpd_connection_t *connection); /* of the parser */
/* The next bytes to send, and that so many of them are sent. None: all is out, or the connection is suspended.
 * CAKE_EIO: the answer breaks off. */
int answer_next(httpd_connection_t *connection, cake_slice_t *next);
void answer_sent(outgoing_t *out, size_t len);
void answer_end(outgoing_t *out);

#endif
