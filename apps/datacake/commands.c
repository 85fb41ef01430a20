/* commands.c: what the help, the man pages and completion are made of. */
#include "command.h"
#include "manual/manual.h"

static int run_manual(const args_t *args)
{
    return manual_write(args, &(program_t){commands, exit_status_help});
}

const command_t manual_command = {
    .name = "manual",
    .operands = "DIR",
    .least = 1,
    .most = 1,
    .summary = "write the man pages and the completion scripts for bash and zsh",
    .details = "Writes the files to man/man1, bash-completion/completions and zsh/site-functions under DIR, which is\n"
               "usually a directory such as ~/.local/share. A regular installation already includes them.",
    .flags = no_flags,
    .run = run_manual,
};

const command_t *const commands[] = {
    &serve_command,     &redis_command,     &put_command,
    &expire_command,    &get_command,       &del_command,
    &ls_command,        &keyspaces_command, &keyspace_command,
    &import_command,    &export_command,    &migrate_command,
    &convert_command,   &members_command,   &status_command,
    &doctor_command,    &watch_command,     &verify_command,
    &wait_command,      &forget_command,    &replicas_command,
    &recover_command,   &demo_command,      &bench_command,
    &sim_command,       &keygen_command,    &backup_command,
    &restore_command,   &count_command,     &drop_command,
    &user_command,      &register_command,  &lock_command,
    &acceptors_command, &groups_command,    &shards_command,
    &config_command,    &manual_command,    NULL,
};

const char exit_status_help[] =
    "0 success, 1 not found, 2 usage error, 3 the node is unreachable,\n"
    "4 the consistency level was not reached, 5 any other failure.\n"
    "The register and lock commands can also exit with 6 (the condition failed or the lock is held),\n"
    "7 (the outcome is unknown, also for a write to a sharded keyspace) or 8 (the lock was lost).\n"
    "The doctor command exits with 9 for a warning and with 10 for a critical problem.";
