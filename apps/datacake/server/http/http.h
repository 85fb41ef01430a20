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

#include <datacake/group.h>
#include <datacake/node.h>
#include <datacake/redis.h>
#include <datacake/registers.h>
#include <datacake/store.h>
#include <datacake/users.h>

#include "command.h"
#include "httpd/httpd.h"
#include "input/token.h"
#include "server/log.h"

typedef struct http http_t;

typedef struct http_options {
    const tokens_t *tokens; /* copied; of none, none is asked for */
    cake_users_t *users;    /* retained; NULL: none */
    SSL_CTX *certificate;   /* retained; NULL: plain HTTP */
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers; /* NULL: HTTP_NO_REGISTERS */
    cake_groups_t *groups;       /* This is NULL unless a database is consistent. */
    const char *data_dir;        /* This is NULL if the data is in memory. The caller keeps the string. */
    const args_t *args;          /* These are the flags of the server. The caller keeps them. */
    struct diagnosis *diagnosis; /* This is the state of GET /diagnosis. The caller keeps it. */
    const log_t *log;
    uint64_t max_value_bytes; /* of one document */
    uint64_t max_body_bytes;  /* held for all requests together */
    uint32_t max_connections;
    unsigned max_workers; /* 1 to HTTPD_WORKERS_MAX */
    uint32_t idle_s;      /* so long without a request, or in the middle of one: the connection is cut */
    const char *storage_name;
    uint64_t backup_interval_s; /* This is 0 without --backup-to. */
    const char *const *names;   /* NULL at the end: HOST or HOST:PORT by which browsers reach it; kept by the caller */
    cake_redis_t *redis;        /* This is NULL if the node has no Redis port. */
    const cake_redis_db_t *redis_dbs; /* of --redis; the same */
    size_t redis_db_count;
    uint32_t consistent_dbs;            /* Bit N is set if database N is consistent. */
    const char *const *strong_prefixes; /* These are the values of --redis-strong. The caller keeps them. */
    size_t strong_prefix_count;
    /* This callback runs once, on any thread, before the server first reports that it is ready. */
    void (*on_ready)(void *arg);
    void *arg;
} http_options_t;

#define HTTP_NAMES_MAX 16u
#define HTTP_NO_REGISTERS                                                                                              \
    "registers are disabled on this node because its disk was nearly full at startup; free some disk space and "       \
    "restart the node"

/* Takes the socket of httpd_listen over, also after an error. CAKE_ENOMEM, CAKE_EIO, CAKE_EINTERNAL. */
int http_start(const http_options_t *options, int socket, http_t **out);

/* Replaces the tokens that clients have to send. */
void http_set_tokens(http_t *http, const tokens_t *tokens);
/* Replaces the users of a server that began with some. Retains them. */
void http_set_users(http_t *http, cake_users_t *users);
/* For new connections; those that are there go on with the old one. Retains it. */
void http_set_certificate(http_t *http, SSL_CTX *certificate);

typedef enum certificate_use {
    CERTIFICATE_NODE,
    CERTIFICATE_CA,
    CERTIFICATE_HTTP,
    CERTIFICATE_REDIS,
    CERTIFICATE_USES
} certificate_use_t;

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
