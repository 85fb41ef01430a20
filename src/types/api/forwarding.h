/* forwarding.h: the calls of a handle on a sharded keyspace.
 *
 *      origin   a call is created as in any keyspace, but leaves its queue as a request to a voter
 *      voter    the same call is created again, and queued in the handle of the shard (service.h)
 *
 * The origin may be a voter itself. A message names the operation by its position in a table of the functions below. */
#ifndef CAKE_TYPES_FORWARDING_H
#define CAKE_TYPES_FORWARDING_H

#include "store/sharding/forward.h"
#include "types/api/handle.h"

bool cake__call_only_reads(const cake__call_t *call);

/* Sends the call to a voter of its shard, and calls cake__call_end_forwarding with the result. */
void cake__call_forward(cake__call_t *call, cake__sharded_t *keyspace);
/* Runs a forwarded call in the handle of its shard, and ends the request. */
void cake__call_serve(cake_types_t *types, cake__forwarded_t *request);

/* These operations have call->number as their only argument. */
void cake__run_add(cake__call_t *call, cake__txn_t *txn);
void cake__run_get(cake__call_t *call, cake__txn_t *txn);
void cake__run_set(cake__call_t *call, cake__txn_t *txn);
void cake__run_del(cake__call_t *call, cake__txn_t *txn);
void cake__run_expire(cake__call_t *call, cake__txn_t *txn);
void cake__run_ends(cake__call_t *call, cake__txn_t *txn);
void cake__run_clear(cake__call_t *call, cake__txn_t *txn);

/* These operations have edits. */
void cake__run_write(cake__call_t *call, cake__txn_t *txn);
void cake__run_overwrite(cake__call_t *call, cake__txn_t *txn);

/* Creates a call that has a copy of the edits in call->context, and their count in call->number. The kind is
 * CAKE__KEY_STRING for documents that replace counters. */
int cake__call_create_write(cake_types_t *types, cake__key_kind_t kind, const cake_key_t *key, const cake_edit_t *edits,
                            size_t count, const cake_write_options_t *options, cake__call_t **out);

/* These operations are queries (query.h). */
void cake__run_sum(cake__call_t *call, cake__txn_t *txn);
void cake__run_element(cake__call_t *call, cake__txn_t *txn);
void cake__run_scan(cake__call_t *call, cake__txn_t *txn);
void cake__run_ranks(cake__call_t *call, cake__txn_t *txn);
void cake__run_list(cake__call_t *call, cake__txn_t *txn);
void cake__run_list_hidden(cake__call_t *call, cake__txn_t *txn);

#endif
