/* lookahead.h decides which of the commands that a client has pipelined travel in one item.
 *
 * An item consists of *units*. A unit is a command or a whole transaction, and gets one reply from the leader. A few
 * *local* commands, which change nothing that the leader needs, may stand between the units, and stay on this node:
 *
 *      the client sends    SET a 1    PING    MULTI  INCR b  EXEC    CLIENT CACHING YES    GET c
 *      the item has        SET a 1            MULTI  INCR b  EXEC                          GET c
 *
 * The leader may have run a unit by the time the session reaches the commands before it, so the session must not
 * reject those commands. They are therefore checked here, and the item ends before a command that fails a check. */
#ifndef CAKE_RESP_MODES_CONSISTENT_NODE_LOOKAHEAD_H
#define CAKE_RESP_MODES_CONSISTENT_NODE_LOOKAHEAD_H

#include "resp/session/context.h"

/* Positions count the client's commands, and the current command has the position 1. */
typedef struct cake__lookahead {
    cake_slice_t body; /* The body is the client's own bytes if possible, and otherwise points into the buffer. */
    uint64_t units;
    uint64_t last_position; /* The last unit ends with the command at this position. */
    /* The command at this position would take an element for which other clients wait, unless the position is 0. */
    uint64_t yielding_position;
    uint64_t pushed;         /* The units push about this many elements to keys for which clients of this node wait. */
    cake_slice_t pushed_key; /* A unit probably adds an element to this one of those keys, unless its data is NULL. */
    bool has_transactions;
    bool may_write;
    bool is_tracked;    /* The client caches the result of at least one unit. */
    bool has_ping;      /* A caching client has sent PING between two units. */
    bool suits_replica; /* Any replica can run all units. */
} cake__lookahead_t;

/* Describes the item that begins with the current command. If that command is EXEC, the first unit is its transaction,
 * and the result has no units if that transaction has to be an item of its own. */
cake__lookahead_t cake__look_ahead(const cake__resp_call_t *call, cake__buf_t *buffer);
/* Returns the position of the last command that may block among the session's next `count` commands, or 0. */
uint64_t cake__find_last_blocking(const cake__session_t *session, uint64_t count);

#endif
