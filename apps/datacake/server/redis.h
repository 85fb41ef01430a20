/* redis.h: --redis and its flags: for clients of Redis. */
#ifndef DATACAKE_APP_REDIS_H
#define DATACAKE_APP_REDIS_H

#include "command.h"
#include "common/text.h"
#include "common/log.h"
#include "resp/server/for_server.h"
#include "server/options/redis_flags.h"

/* 0, or EXIT_USAGE, and then it has said why. */
int redis_read(const args_t *args, redis_flags_t *out);
/* Fails if another process listens on the Unix socket, so that the node exits before it writes to its data directory or
 * joins a cluster. Returns 0 or the exit status. */
int redis_check_socket_is_free(const args_t *args, const redis_flags_t *flags);
/* 0, or the exit status. address: where it listens, for people */
int redis_open(const args_t *args, redis_flags_t *flags, const cake__redis_extras_t *extras, cake_store_t *store,
               log_t *log, char address[CAKE_ADDR_TEXT_MAX]);
/* Gives the open port the databases and the strong prefixes of other flags. Returns 0 or an error. */
int redis_set_modes(cake_redis_t *redis, const redis_flags_t *flags);
/* On SIGHUP, when flags->users may be others. Returns true if the port has reloaded its certificate. */
bool redis_reload(const args_t *args, redis_flags_t *flags, const log_t *log);
/* Returns how many file descriptors the Redis port needs for max_clients. */
uint64_t redis_count_files(const redis_flags_t *flags);
/* Lowers max_clients, and a default number of I/O threads, to fit this number of file descriptors. Returns how many
 * the Redis port may use. */
uint64_t redis_limit_clients(redis_flags_t *flags, uint64_t files, const log_t *log);

#endif
