/* commands.c: what the help, the man pages and completion are made of. */
#include "command.h"

const command_t *const commands[] = {
    &serve_command,    &redis_command,
    &put_command,      &expire_command,
    &get_command,      &del_command,
    &ls_command,       &keyspaces_command,
    &keyspace_command, &import_command,
    &export_command,   &migrate_command,
    &convert_command,  &members_command,
    &status_command,   &doctor_command,
    &watch_command,    &verify_command,
    &wait_command,     &forget_command,
    &replicas_command, &recover_command,
    &demo_command,     &bench_command,
    &sim_command,      &keygen_command,
    &backup_command,   &restore_command,
    &count_command,    &drop_command,
    &user_command,     &register_command,
    &lock_command,     &acceptors_command,
    &groups_command,   &shards_command,
    &manual_command,   NULL,
};

const char exit_status_help[] =
    "0 success, 1 not found, 2 usage error, 3 the node is unreachable,\n"
    "4 the consistency level was not reached, 5 any other failure.\n"
    "The register and lock commands can also exit with 6 (the condition failed or the lock is held),\n"
    "7 (the outcome is unknown, also for a write to a sharded keyspace) or 8 (the lock was lost).\n"
    "The doctor command exits with 9 for a warning and with 10 for a critical problem.";
