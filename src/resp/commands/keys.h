/* keys.h: the part of keys.c that belongs to a container of the server. */
#ifndef CAKE_RESP_COMMANDS_KEYS_H
#define CAKE_RESP_COMMANDS_KEYS_H

#include "resp/commands/call.h"

void cake__run_memory_usage(cake__resp_call_t *call);

#endif
