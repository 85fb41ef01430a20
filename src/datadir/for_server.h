/* for_server.h: the data directory and the backup format, which the server, Python and C programs share. The server
 * includes this header. All other programs use <datacake/instance.h>.
 *
 *   datadir.h   the layout, the lock, the owner and the generation    draft.h      a copy that is not complete yet
 *   place.h     the detection of copied directories                   manifest.h   the files of a backup, and checksums
 *   backends.h  the storage backends                                  chunks.h     the sharded keyspaces of a backup
 *   instance.c  opening a node with all its parts                     snapshot.h   copying and checking databases
 *   instance_backup.c   the backups and restores of programs          json.h       the JSON of the manifests
 *   instance_settings.c the cluster settings of programs              digest.h     SHA-256
 *   follower.h  applying those settings                               settings_file.h   their copy on disk
 *   start.h     the start sequence of a node                          settings/    the table of all settings
 *   row_copy.h  copying rows between backends
 *
 * The layer calls the operating system directly, and its functions block, except those of the follower. */
#ifndef CAKE_DATADIR_FOR_SERVER_H
#define CAKE_DATADIR_FOR_SERVER_H

#include "datadir/chunks.h"
#include "datadir/backends.h"
#include "datadir/digest.h"
#include "datadir/place.h"
#include "datadir/settings_file.h"
#include "datadir/snapshot.h"
#include "datadir/start.h"

#endif
