/* serve_flags.h: the flags of `datacake serve`. */
#ifndef DATACAKE_APP_SERVE_FLAGS_H
#define DATACAKE_APP_SERVE_FLAGS_H

#include "command.h"

/* This table lists every flag of `datacake serve` with its help text. Its last entry has a NULL name. */
extern const flag_t serve_flags[];

#endif
