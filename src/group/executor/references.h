/* references.h keeps large values out of the results in the log.
 *
 * The log needs the results of a request with effects, so that the next leader can answer a resent copy. Such a result
 * may repeat a value of the state, as that of GETDEL does. Every replica still has the value just before it applies
 * the entry, so the entry holds only a *reference*, and the replica asks its state machine for the bytes:
 *
 *      on the leader   0                  | length | bytes before | value                | bytes after
 *      in the log      CAKE__GROUP_REFERS | length | string before | value's length, name | string after
 *
 * The sessions hold whole results. A replica of version 0.4.0 stores the logged form, and a client that receives that
 * form reports an uncertain outcome. */
#ifndef CAKE_GROUP_EXECUTOR_REFERENCES_H
#define CAKE_GROUP_EXECUTOR_REFERENCES_H

#include "group/executor/executor.h"

/* This code replaces the code 0 of a result that has references. */
#define CAKE__GROUP_REFERS 2
/* The state machine answers this query, which a name follows, with the value that has the name. */
#define CAKE__EXECUTED_VALUE "value"

/* Reports that `len` bytes at this offset of the item's result had this name before the request. The offsets of an
 * item must ascend. The name consists of two parts. */
void cake__reference_add(const cake__execution_t *execution, size_t offset, size_t len, const cake_slice_t name[2]);
/* Returns the results as the log stores them, which may be in `out`. Without memory, no value is left out. */
cake_slice_t cake__references_insert(cake_slice_t results, const cake__buf_t *references, cake__buf_t *out);
bool cake__results_have_references(cake_slice_t results);
/* Appends the whole results. A result whose value the state lacks becomes CAKE_EUNCERTAIN. */
void cake__references_resolve(cake_slice_t results, const cake_machine_t *kind, void *state, cake__buf_t *out);

#endif
