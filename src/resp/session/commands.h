/* commands.h: the commands that need only a session, and parsers that the commands of the server share. */
#ifndef CAKE_RESP_SESSION_COMMANDS_H
#define CAKE_RESP_SESSION_COMMANDS_H

#include "resp/session/context.h"

extern const cake__command_t cake__session_commands[];

void cake__run_ok(cake__resp_call_t *call);
/* The next two functions return false after an error reply. */
bool cake__arg_db(cake__resp_call_t *call, cake_slice_t arg, unsigned *db);
bool cake__arg_name(cake__resp_call_t *call, cake_slice_t arg, const char *what, char out[CAKE__CLIENT_NAME_MAX]);

#endif
