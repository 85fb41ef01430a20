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

/* A zeroed struct changes nothing. The caller owns all members. */
typedef struct server_front {
    cake_users_t *users; /* Without --users, the server authenticates clients as these users. */
    bool has_cluster_key;
    uint8_t cluster_key[CAKE_CLUSTER_KEY_LEN];
    bool trusts_network;    /* The Redis port may listen on any address without users. */
    bool announces_redis;   /* The line on standard output also names the Redis port. */
    text_t warnings, notes; /* The server logs these lines once it has started. */
    text_t seeds;           /* Unless this text is empty, the server writes it to the file CAKE__DATADIR_SEEDS. */
    cake__redis_extras_t redis;
    /* The caller has read `acl` from these sources, and the server reads them again on SIGHUP. */
    acl_sources_t acl_sources;
    acl_file_t acl;
    log_file_t log_file;
    /* The caller can choose another node ID. If the cluster rejects the ID before the node has been ready, the server
     * then sets is_id_taken. */
    bool can_change_id;
    bool is_id_taken;
    atomic_bool was_ready;
} server_front_t;

/* Runs the server until a signal stops it, and returns the exit status. The caller has already read --config. */
int server_serve(const args_t *given, server_front_t *front);

#endif
