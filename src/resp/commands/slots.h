/* slots.h decides which commands need keys of one slot, on the Cluster port and while a node is too old to run commands
 * across shards. Only the command's keys matter, and never the layout of the shards. */
#ifndef CAKE_RESP_COMMANDS_SLOTS_H
#define CAKE_RESP_COMMANDS_SLOTS_H

#include "resp/commands/command.h"
#include "types/encoding/slot.h"

#define CAKE__NO_SLOT    CAKE__SLOTS       /* The command has no keys. */
#define CAKE__MANY_SLOTS (CAKE__SLOTS + 1) /* The keys are in different slots, or the command covers all slots. */

/* Each CROSSSLOT error of a consistent database ends with this text. */
#define CAKE__CROSS_SLOT_CAUSE ". This limit applies on the Cluster port, and while a node has version 0.4.0"

typedef enum cake__nesting { CAKE__AT_TOP_LEVEL, CAKE__IN_TRANSACTION, CAKE__IN_SCRIPT } cake__nesting_t;

/* Returns the slot of the command's keys, CAKE__NO_SLOT or CAKE__MANY_SLOTS. */
unsigned cake__command_slot(const cake__command_t *command, const cake_slice_t *argv, size_t argc);
/* Returns NULL if a sharded database accepts the command, and otherwise the error reply. A script or SORT may still
 * fail when it runs, if it uses an undeclared key of another slot. */
const char *cake__sharding_rejection(const cake__command_t *command, const cake_slice_t *argv, size_t argc,
                                     cake__nesting_t nesting);

#endif
