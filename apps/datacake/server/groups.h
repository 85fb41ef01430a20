/* groups.h opens the Raft groups of a server that has consistent Redis databases. Other servers host no groups. */
#ifndef DATACAKE_APP_GROUPS_H
#define DATACAKE_APP_GROUPS_H

#include <datacake/group.h>

#include "command.h"
#include "common/log.h"
#include "datadir/for_server.h"
#include "server/redis.h"

/* Compares the modes of the databases with those of earlier starts in dir (see conversion/record.h).
 * Returns 0, or prints an error and returns the exit status. */
int groups_check_modes(const args_t *args, const char *dir, const redis_flags_t *redis, const log_t *log);

/* Prints why a step of the start has failed for the groups, and returns the exit status. */
int groups_report_error(const args_t *args, log_t *log, const cake__start_t *start, int err);

/* Opens the groups, and logs what is durable. Returns 0, or prints an error and returns the exit status. */
int groups_open(const args_t *args, log_t *log, const redis_flags_t *redis, cake__start_t *start);

#endif
