/* dump.h: the value of a key as a payload in the format of Redis (src/rdb), which DUMP returns and RESTORE accepts. A
 * payload has the expiry times of hash fields, but not that of the key. Failures are left in the transaction. */
#ifndef CAKE_RESP_COMMANDS_DUMP_H
#define CAKE_RESP_COMMANDS_DUMP_H

#include <datacake/rdb.h>

#include "resp/commands/call.h"

struct cake__object;
struct cake__rdb_input;

/* Writes the payload of an object of the current database to an empty buffer. */
void cake__dump_write(cake__resp_call_t *call, const struct cake__object *object, cake__buf_t *out);
/* Validates a payload from a client without changing anything. Replies with an error before it returns false. */
bool cake__dump_check(cake__resp_call_t *call, cake_slice_t dump);
/* Creates a key that does not exist from a valid payload. Fields that have expired are left out. Sends no events. */
void cake__dump_restore(cake__resp_call_t *call, cake_slice_t key, cake_slice_t dump);

/* ---- The functions of each data type (registry.h) ---------------------------------------------------------------- */

/* Passes each element of an object to `visit`. */
typedef void cake__dump_fn(cake__resp_call_t *call, const struct cake__object *object, cake_rdb_visit_fn visit,
                           void *arg);
/* Decodes an opened payload, which is known to be valid, into a key that does not exist. */
typedef void cake__restore_fn(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key,
                              struct cake__rdb_input *input);

/* The functions for items serve every type whose elements are plain fields, members or list items. */
cake__dump_fn cake__dump_string, cake__dump_items, cake__dump_stream;
cake__restore_fn cake__restore_string, cake__restore_items, cake__restore_stream;

#endif
