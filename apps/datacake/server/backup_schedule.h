/* backup_schedule.h makes the backups of --backup-to, on a thread of its own.
 *
 * Time is divided into intervals of --backup-every, which begin at multiples of that duration since the Unix epoch. A
 * backup is due while the current interval has no complete backup of the cluster.
 *
 * Each node publishes a *status* by gossip. Among the live nodes with the same location, the available node with the
 * lowest ID makes the backup, unless another node is already making it. A node whose attempt has failed is unavailable
 * for a while, so the next node takes over. The choice needs no quorum, and at worst causes an additional backup. A
 * node lists the location before each backup, so a restart of the whole cluster does not repeat a backup either. */
#ifndef DATACAKE_APP_BACKUP_SCHEDULE_H
#define DATACAKE_APP_BACKUP_SCHEDULE_H

#include "server/http/http.h"

typedef struct backup_schedule backup_schedule_t;

/* Checks the flags and the credentials, but contacts nothing. Sets *interval_s, which is 0 without --backup-to.
 * Returns 0, or prints an error and returns the exit status. */
int backup_schedule_check(const args_t *args, bool is_in_memory, uint64_t *interval_s);

/* Starts the thread if --backup-to is set. Returns 0, or prints an error and returns the exit status. */
int backup_schedule_start(http_t *http, backup_schedule_t **out);

/* Waits for the thread, and frees the schedule, which may be NULL. Call it between http_quiesce and http_stop. */
void backup_schedule_stop(backup_schedule_t *schedule);

#endif
