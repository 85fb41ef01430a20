/* serve_flags.h: the flags of `datacake serve`. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_SERVE_FLAGS_H
#define DATACAKE_APP_SERVER_OPTIONS_SERVE_FLAGS_H

#include "command.h"

#define SECURITY_KEY_VARIABLE "DATACAKE_CLUSTER_KEY"

/* This table lists every flag of `datacake serve`. Its last entry has a NULL name. */
extern const flag_t serve_flags[];

/* Both functions return NULL if no flag has the name. The second one searches the names that Redis uses. */
const flag_t *serve_flag_find(const char *name);
const flag_t *serve_flag_of_directive(const char *name);

#endif
