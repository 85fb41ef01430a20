/* caller.h: the session as commands and scripts see it. */
#ifndef CAKE_RESP_SESSION_CALLER_H
#define CAKE_RESP_SESSION_CALLER_H

#include "resp/scripts/caller.h"

extern const cake__script_ops_t cake__session_ops;

#endif
