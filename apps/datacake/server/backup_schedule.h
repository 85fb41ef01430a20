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

#include "backup/location.h"
#include "server/http/http.h"

typedef struct backup_schedule backup_schedule_t;

typedef struct backup_settings {
    char path[LOCATION_PATH_MAX];   /* The path is empty without --backup-to. */
    char owner[CAKE_UUID_TEXT_MAX]; /* Unless this text is empty, only the cluster with this UUID may use the path. */
    uint64_t interval_s, keep;
} backup_settings_t;

/* The next three functions return 0, or report an error through `fail` and return the exit status. */

int backup_schedule_read(const args_t *args, backup_settings_t *settings);
/* Checks the location and the credentials, but contacts nothing. */
int backup_schedule_check(const args_t *args, bool is_in_memory);
/* Checks that the node can write to the location, if that is a directory. */
int backup_schedule_check_directory(const args_t *args);

/* Gives the schedule new settings, which apply after a running backup. The first location creates *schedule, which is
 * NULL until then. Returns 0 or CAKE_ENOMEM. */
int backup_schedule_set(http_t *http, const backup_settings_t *settings, backup_schedule_t **schedule);

/* Waits for the thread, and frees the schedule, which may be NULL. Call it between http_quiesce and http_stop. */
void backup_schedule_stop(backup_schedule_t *schedule);

#endif
