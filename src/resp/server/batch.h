/* batch.h: a client inside the process, which runs the commands of cake_redis_run_async.
 *
 * The client has no stream. It starts with all commands in its input buffer and with its input ended, like a client
 * that has sent a pipeline and shut down its side of the socket. Rights, database modes, scripts and the slow log
 * therefore work as for every other client. connection.c calls these functions where it would use the stream. */
#ifndef CAKE_RESP_SERVER_BATCH_H
#define CAKE_RESP_SERVER_BATCH_H

#include <datacake/redis.h>

struct cake__batch;

/* Moves the pending replies from the client to the batch. */
void cake__batch_take_replies(struct cake__batch *batch);
/* Calls cake__client_closed later, as a stream does. */
void cake__batch_close(struct cake__batch *batch);
/* Reports the outcome and frees the batch. The client is about to be freed. */
void cake__batch_finish(struct cake__batch *batch);
/* Returns whether the caller of the batch no longer waits for the replies. */
bool cake__batch_is_abandoned(const struct cake__batch *batch);

#endif
