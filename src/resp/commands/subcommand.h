/* subcommand.h: running containers such as CLIENT and XGROUP, whose first argument names a subcommand. */
#ifndef CAKE_RESP_COMMANDS_SUBCOMMAND_H
#define CAKE_RESP_COMMANDS_SUBCOMMAND_H

#include "resp/commands/call.h"

/* clang-format off */
#define HELP_SUBCOMMAND(group) {"help", cake__run_help, 2, 0, group, NO_KEYS, "", "Lists the subcommands."}
/* clang-format on */

/* The row of a container has this function, which checks and runs the subcommand. */
void cake__run_subcommand(cake__resp_call_t *call);
/* Replies with the names of the other subcommands. */
void cake__run_help(cake__resp_call_t *call);
/* Returns false after an error reply if cake__run_subcommand would reject the call. Other commands always pass. */
bool cake__subcommand_check(cake__resp_call_t *call);

/* A container with CMD_OWN_DISPATCH calls this function. It runs the subcommand without an access check, or returns
 * false without a reply if the name or the number of arguments is wrong. */
bool cake__try_subcommand(cake__resp_call_t *call);

#endif
