/* consistent.h lets the commands for documents also work on the keys of consistent Redis databases. */
#ifndef DATACAKE_APP_CLI_CONSISTENT_H
#define DATACAKE_APP_CLI_CONSISTENT_H

#include "client/client.h"

/* Works like client_ask. If the node rejects a path under /kv/ because the keyspace is that of a consistent database,
 * the function repeats the request under /consistent/, and the response then has no timestamp. */
int ask_for_keys(const args_t *args, const char *method, const text_t *path, const text_t *body, client_body_fn take,
                 void *arg, response_t *response);

/* Deletes all keys of the Redis database in --db, and returns an exit status. */
int drop_database(const args_t *args);

/* Prints the version in the response to a write of a consistent key. */
void print_key_version(const response_t *response);

#endif
