/* server.h declares the state of `datacake serve`, which six files share:
 *
 *   serve_settings.c   reads the flags                      serve.c          opens and closes the parts
 *   serve_cluster.c    applies the settings of the cluster  serve_signals.c  runs until a signal
 *   serve_passwords.c  applies the passwords                serve_modes.c    applies the modes of the databases */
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
/* New settings wake the main thread with this signal, which a process ignores by default. */
#define SETTINGS_SIGNAL SIGURG

typedef struct server {
    const args_t *args; /* After server_load_settings, these are the merged flags. */
    merged_flags_t merged;
    node_settings_t settings;
    pthread_t main_thread;
    atomic_bool are_settings_due; /* The main thread has not applied the newest settings. */
    bool is_ring_due;             /* The ports have not received the passwords of settings.ring. */
    uint64_t lua_time_limit_ms;   /* The configuration has last given the Redis port this value. */
    uint64_t warnings_hash;       /* The log has the warnings about settings that have this hash. */
    server_front_t *front;
    log_t log;
    cake_log_t hook;
    cake__datadir_t datadir;
    cake_env_t *env;
    cake__start_t start;
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers; /* NULL: there was no room for them */
    unsigned max_workers;
    backup_settings_t backups;
    cake__cluster_options_t options;
    uint64_t patience_s;       /* 0: the default */
    uint64_t bootstrap_expect; /* as in cake_node_config_t */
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
    const redis_modes_t *redis_modes; /* The Redis port runs with these modes. Those in `redis` are of the start. */
    redis_modes_t *kept_modes;
    bool are_modes_due; /* The latest change of the modes has failed. */
    char redis_address[CAKE_ADDR_TEXT_MAX];
    const char *scheme; /* http, or https by that certificate */
    uint64_t node_id, lanes, timeout_ms, max_memory_mib, max_process_mib, max_value_mib, max_body_mib, max_connections,
        idle_s, drain_s;
} server_t;

static inline bool is_in_memory(const server_t *server)
{
    return strcmp(server->storage_name, "memory") == 0;
}

/* These functions return an exit status, and have printed a message if the status is not 0. */
int server_read_flags(server_t *server);
/* Reads the flags that stored settings can replace. It needs only `args`, max_body_mib and the users of `redis`. */
int server_read_cluster_flags(server_t *server);
/* Finds the stored settings, and merges them into the flags, the users and the cluster keys. */
int server_load_settings(server_t *server);
/* Explains a failure that the stored settings may have caused, and returns the same status. */
int server_blame_settings(const server_t *server, int status);
/* Starts to follow the settings of the cluster. */
int server_open_settings(server_t *server);
/* Returns whether the node needs the Raft groups with these flags. */
bool server_needs_groups(const server_t *server, const redis_flags_t *redis, bool has_registers);
/* Opens the Raft groups if they are not open, and if the node needs them with these flags. */
int server_open_groups(server_t *server, const args_t *args, const redis_flags_t *redis);
/* Checks whether the node could run with the modes of a candidate (serve_cluster.c). Its records forbid a mode other
 * than consistent until the keys have been converted. Any thread may call this function. */
int server_check_modes(const server_t *server, const server_t *candidate, bool checks_records);
int server_fail_duplicate(server_t *server);
int server_run(server_t *server, const sigset_t *signals);

/* The next six functions return 0 or an error. */

/* Derives the cluster keys, the users and the ACL rules from settings.ring. */
int server_expand_ring(server_t *server);
/* Does the same for a running node, and passes the results to its ports. */
int server_apply_ring(server_t *server);
/* Writes the settings to the data directory. */
int server_save_settings(server_t *server, const stored_settings_t *stored, const password_ring_t *ring);
/* Applies the newest settings if they are due. After an error, they stay due. */
int server_apply_settings(server_t *server);
/* Applies the modes of a candidate. After CAKE_EINVAL, the message of the candidate says why the node refuses them. */
int server_apply_modes(server_t *server, server_t *candidate, const json_t *values);
/* Renews the description of the flags that the diagnosis compares. */
int server_describe_configuration(server_t *server);

/* Logs the warnings about settings if they have changed. */
void server_log_settings(server_t *server);
void server_free_settings(server_t *server);

/* Logs each line of the text. */
void server_log_lines(const log_t *log, cake_log_level_t level, const text_t *lines);
/* Prints the line that scripts wait for. The argument is the server. */
void server_say_ready(void *arg);

#endif
