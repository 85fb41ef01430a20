/* commands.c: what the help, the man pages and completion are made of. */
#include "command.h"

const command_t *const commands[] = {
    &serve_command,  &put_command,       &expire_command,    &get_command,
    &del_command,    &ls_command,        &keyspaces_command, &import_command,
    &export_command, &members_command,   &status_command,    &watch_command,
    &verify_command, &forget_command,    &demo_command,      &bench_command,
    &sim_command,    &keygen_command,    &backup_command,    &restore_command,
    &count_command,  &drop_command,      &user_command,      &register_command,
    &lock_command,   &acceptors_command, &manual_command,    NULL,
};

const char exit_status_help[] =
    "0 done, 1 not found, 2 usage, 3 cannot reach the node, 4 consistency not reached, 5 other failure;\n"
    "of registers and locks also 6 another has won, 7 nobody can tell, 8 the lock was lost.";
