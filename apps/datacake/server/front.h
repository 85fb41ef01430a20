/* front.h lets another command run the server of `datacake serve`, with settings that no flag can express. */
#ifndef DATACAKE_APP_SERVER_FRONT_H
#define DATACAKE_APP_SERVER_FRONT_H

#include <stdatomic.h>

#include <datacake/node.h>
#include <datacake/users.h>

#include "command.h"
#include "common/text.h"
#include "server/acl_file.h"
#include "server/log_file.h"
#include "server/options/passwords.h"

/* A zeroed struct changes nothing. The caller owns all members. */
typedef struct server_front {
    bool has_password;     /* The credential belongs to requirepass. The next two members require it. */
    bool has_default_user; /* The password is that of the administrator "default", also over HTTP. */
    bool has_cluster_key;  /* The password provides the cluster key. */
    credential_t credential;
    char password_rules[RING_MAX * PASSWORD_RULE_MAX]; /* acl_sources points to the rules of the valid passwords. */
    bool trusts_network;                               /* The Redis port may listen on any address without users. */
    bool announces_redis;                              /* The line on standard output also names the Redis port. */
    text_t warnings, notes;                            /* The server logs these lines once it has started. */
    text_t seeds; /* Unless this text is empty, the server writes it to the file CAKE__DATADIR_SEEDS. */
    cake__redis_extras_t redis;
    /* The caller has read `acl` from these sources, and the server reads them again on SIGHUP and ACL LOAD. */
    acl_sources_t acl_sources;
    acl_file_t acl;
    log_file_t log_file;
    /* The caller can choose another node ID. If the cluster rejects the ID before the node has been ready, the server
     * then sets is_id_taken. */
    bool can_change_id;
    bool is_id_taken;
    atomic_bool was_ready;
} server_front_t;

/* Implements load_acl of cake__redis_extras_t for a front that has an aclfile. */
void server_request_acl_load(uint64_t number);

/* Sets the credential and the rules. Returns false if the process lacks memory or random bytes. */
bool server_front_set_password(server_front_t *front, const char *password);

/* Returns whether the ACL rules give the user "default" other credentials than requirepass. */
bool server_front_has_fixed_password(const server_front_t *front);

/* Returns the last lua-time-limit or busy-reply-threshold among the values for the Redis port, or 0. */
uint64_t server_front_lua_time_limit(const server_front_t *front);

/* Runs the server until a signal stops it, and returns the exit status. The caller has already read --config. */
int server_serve(const args_t *given, server_front_t *front);

#endif
