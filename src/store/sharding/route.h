/* route.h runs the calls of <datacake/store.h> on a sharded keyspace. Each call is divided by shard, and the parts are
 * forwarded (forward.h). The voter makes the same call with the name of the shard. */
#ifndef CAKE_STORE_ROUTE_H
#define CAKE_STORE_ROUTE_H

#include "store/sharding/forward.h"

/* ---- Results on the wire (route.c) ------------------------------------------------------------------------------- */

void cake__put_doc(cake__buf_t *out, const cake_doc_t *doc); /* doc may be NULL. */

/* Stores a document for cake_doc_free, or NULL, in *doc. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. */
int cake__get_doc(cake__reader_t *reader, cake_doc_t **doc);

/* These two functions cover everything but the documents. The message of *out is stored in `text`. */
void cake__put_result(cake__buf_t *out, const cake_result_t *result);
void cake__get_result(cake__reader_t *reader, cake_result_t *out, char text[CAKE__SHARD_TEXT_MAX]);

/* Returns whether a call of the voter has failed without an effect, and may succeed on another voter. */
bool cake__is_refusal(const cake_result_t *result);

/* This callback ends the cake__forwarded_t in `arg` with a result and its documents, and frees the documents. */
void cake__reply_with_result(const cake_result_t *result, void *arg);

/* Turns the outcome of a request into a result. *reader is then at the documents. */
void cake__open_result(const cake__forward_outcome_t *forwarded, cake__reader_t *reader, cake_result_t *out,
                       char text[CAKE__SHARD_TEXT_MAX]);

void cake__route_add_handlers(cake_store_t *store);

/* ---- Writes (route_write.c) -------------------------------------------------------------------------------------- */

/* Returns false if the write is to run here. write->shard is then set if the write belongs to a shard. Otherwise, the
 * write has been forwarded or has failed. */
bool cake__route_write(cake__write_call_t *write);
void cake__serve_write(cake__forwarded_t *request, void *arg);

/* ---- Calls on single documents (route_keys.c) -------------------------------------------------------------------- */

/* Starts the call from any thread that has entered the store. Returns 0, CAKE_EBUSY or CAKE_ENOMEM. */
int cake__route_keys(cake__sharded_t *keyspace, const cake__keyed_call_t *call);
void cake__serve_keys(cake__forwarded_t *request, void *arg);

#endif
