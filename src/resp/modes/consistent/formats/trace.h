/* trace.h: a *trace* reports the commands within a script or transaction to the client's node, for its statistics and
 * MONITOR.
 *
 *      trace   for each command: u8 outcome | the beginning of its reply if that is an error | varint count | argv
 *
 * Unless the node has a monitor or runs a check (shard_check.h), the only argument is the name of the command.
 *
 * A last entry can report how long the whole unit ran on the leader, for the slow log. Its argv is an empty name and
 * the nanoseconds as a u64. Older nodes skip that entry, like any command that they do not know.
 * A denial for ACL LOG has three arguments: an empty name, its reason and context (one byte each), and its object. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_TRACE_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_TRACE_H

#include "resp/session/context.h"

#define CAKE__TRACE_ERROR_BYTES 16u
#define CAKE__TRACE_DENIAL_ARGC 3u

/* This struct is one entry of a trace. */
typedef struct cake__traced {
    bool is_rejected;
    cake_slice_t error, name;
    cake__command_slot_t *slot; /* The pointer is NULL unless the entry is a command that this node knows. */
    cake__reader_t args;
    size_t count;
} cake__traced_t;

/* Returns false at the end of the trace. */
bool cake__trace_next(cake__resp_context_t *context, cake__reader_t *trace, cake__traced_t *out);
/* Returns the entry's argv, which the caller frees, or NULL if there is no memory. */
cake_slice_t *cake__traced_arguments(const cake_alloc_t *alloc, const cake__traced_t *traced);

#endif
