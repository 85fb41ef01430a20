/* server.h declares the state of `datacake serve`, which three files share:
 *
 *   serve_settings.c  reads the flags    serve.c  opens and closes the parts    serve_signals.c  runs until a signal */
#ifndef DATACAKE_SERVER_SERVER_H
#define DATACAKE_SERVER_SERVER_H

#include "command.h"
#include "conversion/record.h"
#include "input/token.h"
#include "server/backup_schedule.h"
#include "datadir/for_server.h"
#include "server/front.h"
#include "server/http/http.h"
#include "server/admin/diagnosis.h"
#include "server/redis.h"
#include "server/security.h"

#include <signal.h>
#include <string.h>

#include <openssl/ssl.h>

#define SEEDS_MAX 64u

typedef struct server {
    const args_t *args;
    server_front_t *front;
    log_t log;
    cake_log_t hook;
    cake__datadir_t datadir;
    cake_env_t *env;
    cake_storage_t *storage; /* until the store or the registers have it */
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers; /* NULL: there was no room for them */
    unsigned max_workers;
    uint64_t backup_interval_s; /* This is 0 without --backup-to. */
    bool has_manual_acceptors;
    uint64_t patience_s, max_tombstones; /* 0: the default */
    uint64_t replace_after_s;            /* 0: the default */
    uint64_t bootstrap_expect;           /* as in cake_node_config_t */
    http_t *http;
    backup_schedule_t *backup_schedule;
    diagnosis_t diagnosis;
    mode_record_t modes;
    uint64_t wanted_files; /* This open file limit would allow all configured connections. */
    int http_socket;       /* -1: none, or the HTTP side's */
    char http_address[HTTPD_ADDRESS_MAX];
    const char *http_names[HTTP_NAMES_MAX + 2]; /* the host of --http first, NULL at the end */
    const char *storage_name;
    const char *machine_name; /* This is --machine, or host_name, or NULL. */
    char host_name[256];
    uint64_t capacity_mib; /* 0: the default */
    tokens_t tokens;
    cake_users_t *users;  /* NULL: none */
    security_t security;  /* of the start */
    SSL_CTX *certificate; /* of the start; NULL: plain HTTP */
    redis_flags_t redis;
    char redis_address[CAKE_ADDR_TEXT_MAX];
    const char *scheme;        /* http, or https by that certificate */
    uint64_t max_document_mib; /* Only the strings of consistent databases may be larger, up to max_value_mib. */
    uint64_t node_id, lanes, timeout_ms, max_memory_mib, max_process_mib, max_value_mib, max_body_mib, max_connections,
        idle_s, drain_s;
} server_t;

static inline bool is_in_memory(const server_t *server)
{
    return strcmp(server->storage_name, "memory") == 0;
}

/* These functions return an exit status, and have printed a message if the status is not 0. */
int server_read_flags(server_t *server);
int server_fail_duplicate(server_t *server);
int server_run(server_t *server, const sigset_t *signals);

/* Logs each line of the text. */
void server_log_lines(const log_t *log, cake_log_level_t level, const text_t *lines);
/* Prints the line that scripts wait for. The argument is the server. */
void server_say_ready(void *arg);

#endif
