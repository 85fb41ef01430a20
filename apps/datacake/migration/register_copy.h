/* register_copy.h exports, imports and drops registers through the HTTP API. A copy has the value and the expiry time
 * of a register, and gets a new version. Each function that returns an int returns 0, or prints an error and returns
 * the exit status. */
#ifndef DATACAKE_APP_MIGRATION_REGISTER_COPY_H
#define DATACAKE_APP_MIGRATION_REGISTER_COPY_H

#include "client/client.h"

typedef struct register_copy {
    const char *keyspace;
    cake_slice_t key, value;
    uint64_t expires_ms;
} register_copy_t;

/* Rejects the keyspaces of the locks and of the cluster's own registers. */
int register_copy_check_keyspace(const args_t *args, const char *keyspace);

/* Writes a register. If it exists and `replaces` is false, the result is EXIT_CONFLICT, and nothing is printed. */
int register_copy_put(const args_t *args, client_t *client, const register_copy_t *copy, bool replaces);

/* Prints the registers whose keys have the prefix, as lines of JSON. The result is EXIT_NOT_FOUND if there is neither a
 * prefix nor a register. */
int register_copy_export(const args_t *args, const char *keyspace, const char *prefix);

/* Deletes the registers of a keyspace one by one, and prints their number. */
int register_copy_drop(const args_t *args, const char *keyspace);

/* Returns whether a keyspace has registers. The result is false if the cluster cannot tell, and nothing is printed. */
bool register_copy_finds_any(const args_t *args, const char *keyspace);

#endif
