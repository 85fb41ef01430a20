/* backup_catch_up.h brings a node up to date before its snapshot. A write needs only a majority of the nodes, so
 * without this step a backup could lack writes that were acknowledged before it began. */
#ifndef DATACAKE_APP_SERVER_ADMIN_BACKUP_CATCH_UP_H
#define DATACAKE_APP_SERVER_ADMIN_BACKUP_CATCH_UP_H

#include "datadir/for_server.h"
#include "server/admin/backup_staging.h"
#include "server/options/http_options.h"

/* Fetches the registers and the consistent databases from the cluster, and waits until the node has stored the
 * documents of all live nodes. If a fetch fails, the snapshot takes the node's own files. Each thing that the backup
 * may then lack adds a line to the warnings. That is no error, because a backup is needed most when the cluster is in
 * trouble. The call blocks, and the store must stay open meanwhile. Returns 0, or CAKE_ECLOSED if staging->is_canceled
 * has ended the wait. The node's own files cannot replace sharded databases, so their snapshot then fails. */
int backup_catch_up(const http_options_t *server, staging_t *staging, char warnings[CAKE__BACKUP_WARNING_MAX]);

#endif
