/* redis_types.h: the data types of Redis, with the commands that read and write a value on another server. */
#ifndef DATACAKE_APP_REDIS_CLIENT_REDIS_TYPES_H
#define DATACAKE_APP_REDIS_CLIENT_REDIS_TYPES_H

#include <datacake/rdb.h>

typedef struct redis_type {
    const char *name; /* TYPE replies with this name. */
    const char *length_command;
    const char *read_command;
    const char *add_command; /* The command adds elements to a collection. */
} redis_type_t;

/* The index is a cake_rdb_type_t. The last row has no name. */
extern const redis_type_t redis_types[];

#endif
