/* archive.h lets the commands backup and restore use the archives in a location (catalog.h). Each function that returns
 * an int returns 0, or prints an error and returns the exit status. */
#ifndef DATACAKE_APP_BACKUP_ARCHIVE_H
#define DATACAKE_APP_BACKUP_ARCHIVE_H

#include "backup/chunks.h"
#include "backup/draft.h"

/* Prints the backups in a location. */
int archive_list(const args_t *args, const char *path);

/* Sets draft->is_archive if draft->from is an archive or a location with backups. For a location, draft->from becomes
 * its latest backup. */
int archive_find(draft_t *draft);

/* Unpacks the archive draft->from into the new directory dir, unless that is NULL. The chunks go only to the sink. */
int archive_unpack(const draft_t *draft, const char *dir, chunk_sink_t *chunks);

/* Checks that a location can be listed, so that a mistake shows before the snapshot is taken. */
int archive_check_location(const args_t *args, const char *path);

/* Adds the backup in dir to a location, and sets info->archive. */
int archive_store(const args_t *args, const char *dir, const char *path, backup_info_t *info);

#endif
