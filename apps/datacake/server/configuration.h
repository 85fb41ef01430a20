/* configuration.h describes the flags of a server for the diagnosis. The description contains no secrets and no paths.
 *
 *   {"settings": {"--max-value-mib": "16", "--redis-db": "0=data", ...},
 *    "ports": {"listen": {"address": "10.0.0.1:7001", "is_authenticated": true, "is_encrypted": true}, "http": ...},
 *    "seeds": 3, "other_seeds": 2, "wanted_files": 11280}
 *
 * "settings" has the flags that should agree on all nodes, in a canonical spelling and with their defaults. "ports" has
 * only the ports that other machines can reach. "other_seeds" does not count the node's own address. */
#ifndef DATACAKE_APP_SERVER_CONFIGURATION_H
#define DATACAKE_APP_SERVER_CONFIGURATION_H

#include "server/options/redis_modes.h"
#include "server/redis.h"

/* This struct holds the values that the server has derived from its flags. */
typedef struct configuration_source {
    const args_t *args;
    const redis_flags_t *redis;
    const redis_modes_t *modes;
    /* These are the addresses on which the node listens. */
    const char *listen_address, *http_address;
    uint64_t max_value_mib;
    /* This open file limit would allow all configured connections. */
    uint64_t wanted_files;
    bool has_manual_acceptors;
    bool has_derived_key; /* The cluster key comes from a password. */
    bool has_acl_login;   /* The users of a redis.conf make Redis clients log in. */
} configuration_source_t;

/* Returns the description, or NULL if the process is out of memory. */
json_t *configuration_describe(const configuration_source_t *source);

#endif
