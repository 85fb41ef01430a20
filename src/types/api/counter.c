/* The public functions for counters. */
#include "types/engine/counter.h"

#include "base/number.h"
#include "store/sharding/route.h"
#include "types/api/for_server.h"
#include "types/api/forwarding.h"
#include "types/api/query.h"
#include "types/encoding/element.h"

/* In a Redis database, the counter is part of a string, and the string's document determines the TTL. */
static bool open_shares(cake__txn_t *txn, cake_slice_t key, cake__string_t *string, cake__parts_t *shares)
{
    cake__string_get_for_counter(txn, key, string);
    return cake__string_find_shares(txn, key, string, shares);
}

static int read_counter(cake__txn_t *txn, cake_slice_t key, int64_t *value)
{
    cake__string_t string;
    cake__parts_t shares;
    cake__counter_t counter;
    *value = 0;
    if (!open_shares(txn, key, &string, &shares))
        return CAKE_ENOTFOUND;
    cake__counter_open(&counter, &shares, NULL);
    *value = txn->err == 0 ? counter.value : 0;
    cake__counter_free(&counter);
    return counter.has_value ? 0 : CAKE_ENOTFOUND;
}

void cake__run_get(cake__call_t *call, cake__txn_t *txn)
{
    call->result.err = read_counter(txn, call->key, &call->value);
}

/* `base` is the number in the document of a Redis string, or 0. Redis clients read its sum with the counter. */
static void add_one(cake__call_t *call, cake__counter_t *counter, int64_t base)
{
    const cake__sum_t sum = (cake__sum_t)base + counter->value + call->number;
    const bool fits = sum >= INT64_MIN && sum <= INT64_MAX && cake__counter_add(counter, call->number);
    call->result = (cake_result_t){.err = fits ? 0 : CAKE_ETOOBIG};
    call->value = counter->value;
}

/* Returns false, and fails the call, if the string has a document that is not a number. */
static bool read_base(cake__call_t *call, const cake__string_t *string, int64_t *base)
{
    if (cake__number_add(string->has_document ? &string->document.value : NULL, 0, base) == CAKE__ADDED)
        return true;
    call->result = (cake_result_t){.err = CAKE_EINVAL, .message = "the key holds a string that is not an integer"};
    return false;
}

void cake__run_add(cake__call_t *call, cake__txn_t *txn)
{
    cake__string_t string;
    cake__parts_t shares;
    cake__counter_t counter;
    if (!open_shares(txn, call->key, &string, &shares))
        return;
    cake__counter_open(&counter, &shares, NULL);
    int64_t base = 0;
    const bool may_add = (counter.has_value || cake__call_fits_key(call, txn)) && read_base(call, &string, &base);
    if (may_add)
        add_one(call, &counter, base);
    CAKE_LIST_FOR_EACH(link, &call->merged)
    {
        cake__call_t *later = CAKE_CONTAINER_OF(link, cake__call_t, link);
        if (may_add)
            add_one(later, &counter, base);
        else
            later->result = call->result;
    }
    cake__string_flush_counter(&string, &counter);
    cake__counter_free(&counter);
}

static bool may_set(cake__call_t *call, const cake__string_t *string, int64_t value)
{
    int64_t base, sum;
    if (!read_base(call, string, &base))
        return false;
    call->result.err = __builtin_add_overflow(base, value, &sum) ? CAKE_ETOOBIG : 0;
    return call->result.err == 0;
}

void cake__run_set(cake__call_t *call, cake__txn_t *txn)
{
    cake__string_t string;
    cake__parts_t shares;
    cake__counter_t counter;
    call->value = call->number;
    if (!open_shares(txn, call->key, &string, &shares))
        return;
    cake__counter_open(&counter, &shares, NULL);
    if ((counter.has_value ? txn->as_of == 0 : cake__call_fits_key(call, txn)) &&
        may_set(call, &string, call->number)) {
        cake__counter_set(&counter, &call->number);
        cake__parts_set_expiry(&shares, string.has_document ? string.expires_ms : 0);
    }
    cake__counter_free(&counter);
}

void cake__run_del(cake__call_t *call, cake__txn_t *txn)
{
    cake__string_t string;
    cake__parts_t shares;
    cake__counter_t counter;
    if (!open_shares(txn, call->key, &string, &shares))
        return;
    cake__counter_open(&counter, &shares, NULL);
    const bool is_deleted = !string.has_document && cake__counter_delete_with_ttl(&counter);
    if (!is_deleted && counter.shares.count > 0) {
        cake__counter_set(&counter, NULL);
        cake__parts_set_expiry(&shares, 0);
    }
    cake__counter_free(&counter);
}

/* ---- making calls -------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__run_fn run;
    cake_key_t key;
    int64_t number;
    cake_consistency_t level;
    cake_hlc_t as_of;
} request_t;

static int create_call(cake_types_t *types, const request_t *request, cake__call_t **out)
{
    int err = cake__call_create(types, CAKE__KEY_STRING, &request->key, request->level, 0, out);
    if (err != 0)
        return err;
    (*out)->run = request->run;
    (*out)->number = request->number;
    (*out)->options.as_of = request->as_of;
    (*out)->access = request->run == cake__run_add   ? (cake__access_t)request->level
                     : request->run == cake__run_get ? CAKE__ACCESS_READ
                                                     : CAKE__ACCESS_EXCLUSIVE;
    return 0;
}

static int post_request(cake_types_t *types, const request_t *request, cake_counter_fn fn, void *arg)
{
    cake__call_t *call;
    int err = fn == NULL ? CAKE_EINVAL : create_call(types, request, &call);
    if (err != 0)
        return err;
    call->on_value = fn;
    call->arg = arg;
    cake__call_post(call);
    return 0;
}

static int wait_for_request(cake_types_t *types, const request_t *request, int64_t *value)
{
    cake__call_t *call;
    if (value != NULL)
        *value = 0;
    int err = create_call(types, request, &call);
    return err != 0 ? err : cake__call_wait(call, NULL, value);
}

int cake_counter_add_async(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level,
                           cake_counter_fn fn, void *arg)
{
    return post_request(types, &(request_t){cake__run_add, key, by, level}, fn, arg);
}

int cake_counter_get_async(cake_types_t *types, cake_key_t key, cake_counter_fn fn, void *arg)
{
    return post_request(types, &(request_t){cake__run_get, key, 0, CAKE_NONE}, fn, arg);
}

int cake__counter_write_async(cake_types_t *types, cake_key_t key, int64_t value, const cake_write_options_t *options,
                              cake_counter_fn fn, void *arg)
{
    return post_request(types, &(request_t){cake__run_set, key, value, options->level, options->as_of}, fn, arg);
}

int cake_counter_set_async(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level,
                           cake_counter_fn fn, void *arg)
{
    return post_request(types, &(request_t){cake__run_set, key, value, level}, fn, arg);
}

int cake_counter_del_async(cake_types_t *types, cake_key_t key, cake_consistency_t level, cake_counter_fn fn, void *arg)
{
    return post_request(types, &(request_t){cake__run_del, key, 0, level}, fn, arg);
}

int cake_counter_add(cake_types_t *types, cake_key_t key, int64_t by, cake_consistency_t level, int64_t *now)
{
    return wait_for_request(types, &(request_t){cake__run_add, key, by, level}, now);
}

int cake_counter_set(cake_types_t *types, cake_key_t key, int64_t value, cake_consistency_t level)
{
    return wait_for_request(types, &(request_t){cake__run_set, key, value, level}, NULL);
}

int cake_counter_del(cake_types_t *types, cake_key_t key, cake_consistency_t level)
{
    return wait_for_request(types, &(request_t){cake__run_del, key, 0, level}, NULL);
}

/* ---- reading on the caller's thread -------------------------------------------------------------------------------*/

int cake_counter_get(cake_types_t *types, cake_key_t key, int64_t *value)
{
    cake__record_key_t prefix;
    cake__txn_t txn;
    if (types == NULL || value == NULL)
        return CAKE_EINVAL;
    *value = 0;
    if (types->store->env->ops->on_loop(types->store->env))
        return CAKE_EDEADLK;
    if (cake__types_sharded(types) != NULL)
        return wait_for_request(types, &(request_t){cake__run_get, key, 0, CAKE_NONE}, value);
    int err = cake__prefix_of(CAKE__KEY_STRING, cake_key_slice(&key), &prefix) ? cake__types_begin_read(types, &txn)
                                                                               : CAKE_EINVAL;
    if (err != 0)
        return err;
    return cake__types_end_read(types, &txn, read_counter(&txn, cake_key_slice(&key), value));
}

/* Sets *sum to NULL if the counter adds nothing to the document, which may be NULL. */
static int read_sum(cake__txn_t *txn, cake_slice_t key, const cake_doc_t *doc, cake_doc_t **sum)
{
    cake__string_t string = {.has_document = doc != NULL};
    *sum = NULL;
    if (doc != NULL)
        string.document = cake__found_stored(doc);
    cake__string_add_counter(txn, key, &string);
    if (string.counted == 0 || txn->err != 0)
        return 0;
    *sum = cake__doc_make(txn->alloc, key, string.text, cake__max_u64(string.counted, cake_doc_timestamp(doc)),
                          cake_doc_dot(doc), doc != NULL ? cake_doc_expires(doc) : string.expires_ms);
    return *sum == NULL ? CAKE_ENOMEM : 0;
}

/* The input is the document, and the output is the sum. */
void cake__run_sum(cake__call_t *call, cake__txn_t *txn)
{
    cake__reader_t input = cake__call_input(call);
    cake_doc_t *doc, *sum = NULL;
    call->result.err = cake__get_doc(&input, &doc);
    if (call->result.err == 0)
        call->result.err = read_sum(txn, call->key, doc, &sum);
    cake__put_doc(call->output, sum);
    cake_doc_free(doc);
    cake_doc_free(sum);
}

static int query_sum(cake_types_t *types, cake_key_t key, const cake_doc_t *doc, cake_doc_t **sum)
{
    cake__query_t query;
    if (doc != NULL && !cake__number_of(cake_doc_value(doc), &(int64_t){0}))
        return 0;
    int err = cake__query_open(&query, types, cake__run_sum, CAKE__KEY_STRING, key);
    if (err != 0)
        return err;
    cake__put_doc(&query.input, doc);
    err = cake__queries_run(&query, 1);
    cake__reader_t output = cake__query_output(&query);
    if (err == 0)
        err = cake__get_doc(&output, sum);
    cake__query_close(&query);
    return err;
}

int cake_counter_sum(cake_types_t *types, cake_key_t key, cake_doc_t **doc)
{
    const cake_slice_t name = cake_key_slice(&key);
    cake__record_key_t prefix;
    cake__txn_t txn;
    cake_doc_t *sum = NULL;
    int err;
    if (types == NULL || doc == NULL)
        return CAKE_EINVAL;
    if (!cake__prefix_of(CAKE__KEY_STRING, name, &prefix))
        return 0; /* No counter has such a key. */
    if (cake__types_sharded(types) != NULL) {
        err = query_sum(types, key, *doc, &sum);
    } else if ((err = cake__types_begin_read(types, &txn)) == 0) {
        err = cake__types_end_read(types, &txn, read_sum(&txn, name, *doc, &sum));
    }
    if (sum != NULL) {
        cake_doc_free(*doc);
        *doc = sum;
    }
    return err;
}
