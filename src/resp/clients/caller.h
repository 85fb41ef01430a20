/* caller.h: the client as commands and scripts see it. */
#ifndef CAKE_RESP_CLIENTS_CALLER_H
#define CAKE_RESP_CLIENTS_CALLER_H

#include "resp/scripts/caller.h"

extern const cake__script_ops_t cake__client_ops;

/* The list has the rows of all commands besides cake__data_commands, and ends with NULL. */
extern const cake__command_t *const cake__server_commands[];

#endif
