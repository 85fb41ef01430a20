/* dump.h: the value of a key as a payload in the format of Redis (src/rdb), which DUMP returns and RESTORE accepts. A
 * payload has the expiry times of hash fields, but not that of the key. Failures are left in the transaction. */
#ifndef CAKE_RESP_COMMANDS_DUMP_H
#define CAKE_RESP_COMMANDS_DUMP_H

#include <datacake/rdb.h>

#include "resp/commands/stream.h"

/* Writes the payload of an object of the current database to an empty buffer. */
void cake__dump_write(cake__resp_call_t *call, const cake__object_t *object, cake__buf_t *out);
/* Validates a payload from a client without changing anything. Replies with an error before it returns false. */
bool cake__dump_check(cake__resp_call_t *call, cake_slice_t dump);
/* Creates a key that does not exist from a valid payload. Fields that have expired are left out. Sends no events. */
void cake__dump_restore(cake__resp_call_t *call, cake_slice_t key, cake_slice_t dump);

/* ---- Streams (stream_dump.c) ------------------------------------------------------------------------------------- */

/* The group and the consumer are those of the latest elements. */
typedef struct cake__stream_restorer {
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_consumer_t consumer;
} cake__stream_restorer_t;

void cake__stream_visit(cake__resp_call_t *call, cake_slice_t key, cake_rdb_visit_fn visit, void *arg);
/* Writes the records of one element. The other stream files trust their records, and src/rdb has validated the element. */
void cake__stream_restore(cake__stream_restorer_t *restorer, const cake_rdb_element_t *element);

#endif
