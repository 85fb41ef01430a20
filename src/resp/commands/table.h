/* table.h: all commands by name. Each file that has some ends with their rows, the last of which has no name. */
#ifndef CAKE_RESP_COMMANDS_TABLE_H
#define CAKE_RESP_COMMANDS_TABLE_H

#include "resp/commands/command.h"

#define CAKE__COMMAND_PLACES 1024u /* a power of two, and more than twice as many as there are commands */

extern const cake__command_t cake__channel_commands[];
extern const cake__command_t cake__client_commands[];
extern const cake__command_t cake__script_commands[];

/* By the hash of the name; where that place is taken, at the next free one. */
typedef struct cake__commands {
    const cake__command_t *places[CAKE__COMMAND_PLACES]; /* NULL: free */
    size_t count;
} cake__commands_t;

void cake__commands_init(cake__commands_t *commands);
const cake__command_t *cake__command_find(const cake__commands_t *commands, cake_slice_t name); /* in any case; NULL */

#endif
