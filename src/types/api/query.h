/* query.h: a blocking read that runs as a call of the queue. Its arguments and results are bytes, so it can also run on
 * another node (forwarding.h). */
#ifndef CAKE_TYPES_QUERY_H
#define CAKE_TYPES_QUERY_H

#include "types/api/handle.h"

typedef struct cake__query {
    cake_types_t *types;
    cake__run_fn run;
    cake__key_kind_t kind;
    cake_key_t key;
    cake__store_shard_t *shard; /* Default: the shard of the key, if the keyspace is sharded. */
    cake__buf_t input;          /* `run` reads these bytes with cake__call_input. */
    cake__buf_t output;         /* `run` writes these bytes to call->output. */
    int64_t value;
    struct cake__query_group *group;
} cake__query_t;

/* Keeps the handle open until cake__query_close. Returns 0 or CAKE_ECLOSED. */
int cake__query_open(cake__query_t *query, cake_types_t *types, cake__run_fn run, cake__key_kind_t kind,
                     cake_key_t key);
/* Runs the queries concurrently, and empties their inputs. Returns 0 or the first error. */
int cake__queries_run(cake__query_t *queries, size_t count);
void cake__query_close(cake__query_t *query);

static inline cake__reader_t cake__query_output(const cake__query_t *query)
{
    return cake__reader(query->output.data, query->output.len);
}

/* Creates the call of a query. The caller sets call->output. */
int cake__call_create_query(cake_types_t *types, cake__run_fn run, cake__key_kind_t kind, const cake_key_t *key,
                            cake_slice_t input, cake__call_t **out);

static inline cake__reader_t cake__call_input(const cake__call_t *call)
{
    return cake__reader(call->context, (size_t)call->number);
}

/* Returns false, and fails the call, if its input is malformed. */
static inline bool cake__call_input_is_valid(cake__call_t *call, const cake__reader_t *input)
{
    call->result.err = cake__reader_done(input) ? 0 : CAKE_EPARSE;
    return call->result.err == 0;
}

#endif
