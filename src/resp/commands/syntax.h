/* syntax.h: the syntax in a command's row, as COMMAND DOCS returns it. */
#ifndef CAKE_RESP_COMMANDS_SYNTAX_H
#define CAKE_RESP_COMMANDS_SYNTAX_H

#include "resp/protocol/reply.h"

/* Replies with the array of arguments. */
void cake__syntax_reply(const cake__reply_t *reply, const char *syntax);

#endif
