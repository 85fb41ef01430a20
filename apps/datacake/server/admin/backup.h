/* admin/backup.h serves GET /backup, which responds with a backup of this node as a tar archive. */
#ifndef DATACAKE_APP_SERVER_ADMIN_BACKUP_H
#define DATACAKE_APP_SERVER_ADMIN_BACKUP_H

#include "server/admin/backup_staging.h"
#include "server/http/request.h"

typedef struct backup_job {
    staging_t staging;
    char warnings[CAKE__BACKUP_WARNING_MAX];
    /* This is the snapshot, or NULL if it has not been taken. */
    tar_packer_t *archive;
    /* The archive reads the sharded keyspaces from this export, which is NULL if there are none. */
    cake_shard_export_t *shards;
    /* The archive of a program instead reads each chunk from the staging directory, which backup_close removes. */
    cake__chunk_file_t chunk;
    bool keeps_staging;
    cake_cluster_outcome_t outcome;
    http_t *http;
    bool has_sent_failure;
} backup_job_t;

/* Lets the node catch up, and takes a snapshot. The call blocks. The caller must be inside http_enter, and must own
 * http->is_backing_up until it has called backup_close, also after an error. Returns the result of the host's
 * take_backup (host.h). */
int backup_prepare(http_t *http, backup_job_t *job, bool (*is_canceled)(void *arg), void *arg);
void backup_close(backup_job_t *job);

/* These functions are the finish and end handlers of the route. */
httpd_next_t backup_send(request_t *request);
void backup_end(request_t *request);

#endif
