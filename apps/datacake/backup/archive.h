/* archive.h lets the commands backup and restore use the archives in a location (catalog.h). Each function that returns
 * an int returns 0, or prints an error and returns the exit status. */
#ifndef DATACAKE_APP_BACKUP_ARCHIVE_H
#define DATACAKE_APP_BACKUP_ARCHIVE_H

#include "datadir/for_server.h"
#include "backup/job.h"

/* Prints the backups in a location. */
int archive_list(const args_t *args, const char *path);

/* Sets job->is_archive if job->draft.from is an archive or a location with backups. For a location, job->draft.from
 * becomes its latest backup. */
int archive_find(draft_job_t *job);

/* Unpacks the archive job->draft.from into the new directory dir, unless that is NULL. The chunks go only to the
 * sink. */
int archive_unpack(const draft_job_t *job, const char *dir, cake__chunk_sink_t *chunks);

/* Checks that a location can be listed, so that a mistake shows before the snapshot is taken. */
int archive_check_location(const args_t *args, const char *path);

/* Adds the backup in dir to a location, and sets info->archive. */
int archive_store(const args_t *args, const char *dir, const char *path, cake__backup_info_t *info);

#endif
