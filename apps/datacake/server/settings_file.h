/* settings_file.h finds the cluster's settings before a node starts, and keeps them in its data directory.
 * The key in that file (src/datadir/settings_file.h) opens the sealed passwords among the values (options/passwords.h),
 * whatever requirepass the node is given. */
#ifndef DATACAKE_APP_SERVER_SETTINGS_FILE_H
#define DATACAKE_APP_SERVER_SETTINGS_FILE_H

#include "server/options/node_settings.h"
#include "server/security.h"

/* Reads the file into *stored, and replaces a ring that is not empty with the stored one. A missing file changes
 * nothing, and a file with a key requires a ring. Returns 0, or prints an error and returns the exit status. */
int settings_file_read(const args_t *args, const char *dir, stored_settings_t *stored, password_ring_t *ring);
/* Returns 0 or an error. */
int settings_file_write(const char *dir, const stored_settings_t *stored, const password_ring_t *ring);

/* Creates the file of a restored cluster from its registers, so that the first start has the modes. The file has no
 * key. Returns 0 or an error. */
int settings_file_restore(const char *dir);

/* Reads the UUID of the cluster from a data directory. Returns false if the UUID is unknown, or a node runs there. */
bool settings_find_uuid(const char *dir, char uuid[CAKE_UUID_TEXT_MAX]);

/* Asks the seeds for the settings until *stored has a revision, but at most for a few seconds. Unless `uuid` is NULL,
 * the seeds of other clusters do not reply. Returns whether a seed has replied. */
bool settings_fetch(const args_t *args, const security_t *security, const char *uuid, stored_settings_t *stored);

#endif
