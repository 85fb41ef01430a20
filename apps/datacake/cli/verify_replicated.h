/* verify_replicated.h is the part of `datacake verify` for the data outside the store: the registers, and the Raft
 * groups of the Redis databases and of programs. */
#ifndef DATACAKE_APP_CLI_VERIFY_REPLICATED_H
#define DATACAKE_APP_CLI_VERIFY_REPLICATED_H

#include "client/ask.h"

/* Compares the replicas, and returns an array of objects with the members "kind", "result" and "message". The result is
 * "equal", "different", "not_compared", "not_loaded", or "unsupported" if a node is too old. `known` is the response to
 * GET /status. Returns NULL if memory is short. */
json_t *verify_replicated(const args_t *args, const json_t *known);

void verify_replicated_print(const json_t *findings);
/* Returns 0 if nothing is left to be done. Otherwise, the function prints an error and returns the exit status. */
int verify_replicated_judge(const args_t *args, const json_t *findings);

#endif
