/* check.h implements `datacake serve --check`.
 *
 * A check and a real start share their first steps: reading the flags and the files that they name, applying the open
 * file limit, and loading the certificates. A real start then binds the ports and opens the data directory. A check
 * instead inspects both without side effects, because a running node may be using them. */
#ifndef DATACAKE_APP_CHECK_H
#define DATACAKE_APP_CHECK_H

#include "datadir/for_server.h"
#include "server/redis.h"
#include "server/security.h"

/* Loads the certificates of the cluster port and of the Redis port, and discards them. A real start calls this function
 * too, so that it fails before it has created any file. Returns 0, or prints an error and returns the exit status. */
int check_certificates(const args_t *args, cake_env_t *env, const security_t *security, log_t *log);

/* This struct holds the values that the server has derived from its flags. */
typedef struct check_setup {
    const args_t *args;
    const log_t *log;
    const redis_flags_t *redis;
    uint16_t node_id;
    const char *storage_name;
    unsigned lanes;
} check_setup_t;

/* Checks the addresses and the data directory, prints the result, and returns the exit status. */
int check_without_starting(const check_setup_t *setup);

/* The errors of the data directory name these flags. */
extern const cake__setting_names_t datadir_flags;

#endif
