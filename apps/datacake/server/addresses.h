/* addresses.h validates the addresses in the flags of `datacake serve`. */
#ifndef DATACAKE_APP_ADDRESSES_H
#define DATACAKE_APP_ADDRESSES_H

#include "command.h"
#include "common/address.h"

/* Replaces the short addresses in args by their full forms, which are stored in `expanded`. */
void addresses_expand(args_t *args, char expanded[ARGS_VALUES_MAX][SHORT_ADDRESS_MAX]);

/* Checks the syntax of the addresses. Returns 0, or prints an error and returns EXIT_USAGE. */
int addresses_check_syntax(const args_t *args);

/* Checks that the addresses to listen on belong to this machine and differ from each other. The function occupies no
 * port, so it also succeeds while the node is running. Returns 0, or prints an error and returns the exit status. */
int addresses_check_local(const args_t *args);

#endif
