/* http_options.h: the open parts of a node and their settings, as the routes, the metrics and a conversion use them. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_HTTP_OPTIONS_H
#define DATACAKE_APP_SERVER_OPTIONS_HTTP_OPTIONS_H

#include <datacake/group.h>
#include <datacake/node.h>
#include <datacake/redis.h>
#include <datacake/registers.h>
#include <datacake/store.h>
#include <datacake/users.h>

#include "command.h"
#include "httpd/httpd.h"
#include "input/token.h"
#include "common/log.h"
#include "server/options/node_settings.h"
#include "server/options/redis_modes.h"

typedef enum certificate_use {
    CERTIFICATE_NODE,
    CERTIFICATE_CA,
    CERTIFICATE_HTTP,
    CERTIFICATE_REDIS,
    CERTIFICATE_USES
} certificate_use_t;

typedef struct http_options {
    const tokens_t *tokens; /* copied; of none, none is asked for */
    cake_users_t *users;    /* retained; NULL: none */
    SSL_CTX *certificate;   /* retained; NULL: plain HTTP */
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers;     /* NULL: HTTP_NO_REGISTERS */
    _Atomic(cake_groups_t *) groups; /* This is NULL until a database is consistent. */
    const char *data_dir;            /* This is NULL if the data is in memory. The caller keeps the string. */
    const struct http_host *host;    /* These functions differ between the server and a program (admin/host.h). */
    struct diagnosis *diagnosis;     /* This is the state of GET /diagnosis. The caller keeps it. */
    struct mode_record *modes;       /* This is the record of the modes (conversion/record.h). The caller keeps it. */
    const struct route *routes;      /* This is the table of server/routes.h. */
    size_t route_count;
    const log_t *log;
    _Atomic uint64_t max_value_bytes; /* of one document */
    uint64_t max_body_bytes;          /* held for all requests together */
    uint32_t max_connections;
    unsigned max_workers; /* 1 to HTTPD_WORKERS_MAX */
    uint32_t idle_s;      /* so long without a request, or in the middle of one: the connection is cut */
    const char *storage_name;
    const char *certificate_files[CERTIFICATE_USES]; /* A path is NULL if the node has no such certificate. */
    uint64_t max_process_bytes;                      /* The value 0 means that the process has no limit of its own. */
    const char *max_memory_policy;                   /* This is the maxmemory-policy of the Redis port. */
    node_settings_t *settings;                       /* Only the server has these settings, and keeps them. */
    const char *const *names; /* NULL at the end: HOST or HOST:PORT by which browsers reach it; kept by the caller */
    _Atomic(cake_redis_t *) redis;              /* This is NULL if the node has no Redis port. */
    _Atomic(const redis_modes_t *) redis_modes; /* The modes can change, so read the pointer once. */
    /* This optional callback runs once, on any thread, before the server first reports that it is ready. */
    void (*on_ready)(void *arg);
    void *arg;
} http_options_t;

#endif
