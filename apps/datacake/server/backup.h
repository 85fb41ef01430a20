/* backup.h has the forms of `datacake restore` that restore a node or a whole cluster. */
#ifndef DATACAKE_APP_SERVER_BACKUP_H
#define DATACAKE_APP_SERVER_BACKUP_H

#include "command.h"

/* Returns the exit status. */
int restore_node_run(const args_t *args);

#endif
