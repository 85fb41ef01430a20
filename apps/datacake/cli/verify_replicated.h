/* verify_replicated.h is the part of `datacake verify` for the data outside the store: the registers, and the Raft
 * groups of the Redis databases and of programs. */
#ifndef DATACAKE_APP_CLI_VERIFY_REPLICATED_H
#define DATACAKE_APP_CLI_VERIFY_REPLICATED_H

#include "client/ask.h"

/* Compares the replicas, and returns an array of objects with the members "kind", "result" and "message". The result is
 * "equal", "different", "not_compared", or "unsupported" if the node is too old. Returns NULL if memory is short. */
json_t *verify_replicated(const args_t *args);

void verify_replicated_print(const json_t *findings);
/* Returns 0 if nothing is left to be done. Otherwise, the function prints an error and returns the exit status. */
int verify_replicated_judge(const args_t *args, const json_t *findings);

#endif
