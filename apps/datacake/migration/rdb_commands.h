/* rdb_commands.h has the forms of `datacake import` and `datacake export` that use RDB files. */
#ifndef DATACAKE_APP_RDB_COMMANDS_H
#define DATACAKE_APP_RDB_COMMANDS_H

#include "migration/address.h"

/* Both functions return the exit status. */
int import_rdb_run(const args_t *args, const char *path);
int export_rdb_run(const args_t *args, bool is_for_valkey, bool reads_quorum);

#endif
