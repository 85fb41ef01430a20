/* restore_shards.h loads the sharded databases and keyspaces of a backup into the cluster that was restored from it. */
#ifndef DATACAKE_APP_CLI_RESTORE_SHARDS_H
#define DATACAKE_APP_CLI_RESTORE_SHARDS_H

#include "command.h"

/* Runs datacake restore --shards, and returns the exit status. */
int restore_shards_run(const args_t *args);

#endif
