/* describe.h: the part of describe.c that belongs to a container of the server. */
#ifndef CAKE_RESP_COMMANDS_DESCRIBE_H
#define CAKE_RESP_COMMANDS_DESCRIBE_H

#include "resp/commands/call.h"

void cake__run_acl_cat(cake__resp_call_t *call);

#endif
