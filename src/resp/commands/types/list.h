/* list.h: the part of list.c that SORT also uses. */
#ifndef CAKE_RESP_COMMANDS_TYPES_LIST_H
#define CAKE_RESP_COMMANDS_TYPES_LIST_H

#include "resp/commands/call.h"

/* Adds items at the head or the tail of a list, without events. Returns the new length. */
size_t cake__list_add(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count,
                      bool in_front);

#endif
