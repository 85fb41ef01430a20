/* registry.h: the lists of all data types, command groups, ACL categories and files of commands. */
#ifndef CAKE_RESP_COMMANDS_REGISTRY_H
#define CAKE_RESP_COMMANDS_REGISTRY_H

#include "resp/commands/dump.h"

typedef struct cake__data_type {
    const char *name;     /* TYPE replies with this name. */
    const char *encoding; /* OBJECT ENCODING replies with this name, which is that of the closest encoding in Redis. */
    char event_class;     /* notify-keyspace-events has this letter for the type. */
    bool is_sortable;     /* SORT accepts the type. */
    cake_rdb_type_t rdb_type;
    cake__dump_fn *dump;
    cake__restore_fn *restore;
} cake__data_type_t;

/* The index is a cake__key_kind_t. The row of CAKE__KEY_NONE describes a missing key, and has the generic class. */
extern const cake__data_type_t cake__data_types[CAKE__KEY_KINDS];

typedef struct cake__group_description {
    const char *name;
    unsigned category;     /* The commands of the group have this ACL category, unless their rows have others. */
    cake__key_kind_t kind; /* The commands work on this data type. */
} cake__group_description_t;

/* The index is a cake__command_group_t. */
extern const cake__group_description_t cake__command_groups[];

/* The index is the bit of a cake__acl_category_t. Each name begins with "@", and the list ends with NULL. */
extern const char *const cake__acl_category_names[];

/* The list has the rows of each file of this module, and ends with NULL. */
extern const cake__command_t *const cake__data_commands[];

/* Returns the data type of a command that shares its function with the commands of other types. */
static inline cake__key_kind_t cake__kind_of_command(const cake__resp_call_t *call)
{
    return cake__command_groups[call->command->group].kind;
}

#endif
