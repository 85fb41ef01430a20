/* table.h: the hash table that finds a command by its name, and holds the statistics of each command. */
#ifndef CAKE_RESP_COMMANDS_TABLE_H
#define CAKE_RESP_COMMANDS_TABLE_H

#include "resp/commands/command.h"

#define CAKE__COMMAND_SLOTS 1024u /* The number is a power of two, and more than twice the number of commands. */

typedef struct cake__command_slot {
    const cake__command_t *command; /* NULL marks a free slot. */
    size_t name_len;
    uint64_t tag; /* Unless it is 0, this number identifies the name (table.c). */
    uint64_t calls, ns, rejected, failed;
} cake__command_slot_t;

/* The table uses linear probing. */
typedef struct cake__command_table {
    cake__command_slot_t slots[CAKE__COMMAND_SLOTS];
    size_t count;
} cake__command_table_t;

void cake__command_table_init(cake__command_table_t *table);
/* Adds the commands of several arrays of rows. The list ends with NULL. */
void cake__command_table_add(cake__command_table_t *table, const cake__command_t *const *lists);

/* The next two functions accept a name in any case, and return NULL if it is unknown. */
cake__command_slot_t *cake__command_slot_find(cake__command_table_t *table, cake_slice_t name);
const cake__command_t *cake__command_find(cake__command_table_t *table, cake_slice_t name);

#endif
