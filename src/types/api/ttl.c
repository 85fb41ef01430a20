/* The public functions for the TTL of a whole counter or collection. */
#include "types/api/forwarding.h"
#include "types/engine/counter.h"
#include "types/engine/elements.h"
#include "types/engine/reclaimer.h"

/* Returns false, and fails the call, if the counter or collection does not exist. */
static bool open_existing(cake__call_t *call, cake__txn_t *txn, cake__parts_t *parts)
{
    cake__counter_t counter;
    bool exists = cake__parts_find(txn, call->kind, call->key, parts);
    if (exists && call->kind == CAKE__KEY_STRING) {
        cake__counter_open(&counter, parts, NULL);
        exists = counter.has_value;
        cake__counter_free(&counter);
    } else if (exists) {
        exists = cake__elements_exist(parts);
    }
    call->result.err = exists ? 0 : CAKE_ENOTFOUND;
    return exists;
}

/* As for a document, the TTL counts from the timestamp of the write. In a Redis database, a counter and the document
 * with its key are one string, and have one TTL. */
void cake__run_expire(cake__call_t *call, cake__txn_t *txn)
{
    const uint64_t expires_ms = call->number == 0 ? 0 : cake_hlc_unix_ms(cake__txn_now(txn)) + (uint64_t)call->number;
    cake__string_t string = {0};
    cake__parts_t parts;
    if (!open_existing(call, txn, &parts))
        return;
    if (call->kind == CAKE__KEY_STRING && cake__reclaimer_has_one_type_per_key(txn->db->reclaimer))
        cake__string_get_document(txn, call->key, &string);
    if (string.has_document)
        cake__txn_extend(txn, &string.document, expires_ms);
    cake__parts_write_expiry(&parts, expires_ms);
}

void cake__run_ends(cake__call_t *call, cake__txn_t *txn)
{
    cake__parts_t parts;
    if (open_existing(call, txn, &parts))
        call->value = (int64_t)parts.expires_ms;
}

static int create_expire(cake_types_t *types, cake_kind_t kind, const cake_key_t *key, uint64_t ttl_ms,
                         cake_consistency_t level, cake__call_t **out)
{
    int err =
        ttl_ms > CAKE_TTL_MAX_MS ? CAKE_EINVAL : cake__call_create(types, cake__key_kind_of(kind), key, level, 0, out);
    if (err != 0)
        return err;
    __atomic_store_n(&types->has_leases, true, __ATOMIC_RELAXED); /* Later writes must queue up behind this call. */
    (*out)->run = cake__run_expire;
    (*out)->access = CAKE__ACCESS_EXCLUSIVE;
    (*out)->number = (int64_t)ttl_ms;
    return 0;
}

static int create_ends(cake_types_t *types, cake_kind_t kind, const cake_key_t *key, cake__call_t **out)
{
    int err = cake__call_create(types, cake__key_kind_of(kind), key, CAKE_NONE, 0, out);
    if (err != 0)
        return err;
    (*out)->run = cake__run_ends;
    (*out)->access = CAKE__ACCESS_UNORDERED;
    return 0;
}

int cake_types_expire_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms,
                            cake_consistency_t level, cake_done_fn fn, void *arg)
{
    cake__call_t *call;
    int err = fn == NULL ? CAKE_EINVAL : create_expire(types, kind, &key, ttl_ms, level, &call);
    if (err != 0)
        return err;
    call->on_done = fn;
    call->arg = arg;
    cake__call_post(call);
    return 0;
}

int cake_types_ends_async(cake_types_t *types, cake_kind_t kind, cake_key_t key, cake_counter_fn fn, void *arg)
{
    cake__call_t *call;
    int err = fn == NULL ? CAKE_EINVAL : create_ends(types, kind, &key, &call);
    if (err != 0)
        return err;
    call->on_value = fn;
    call->arg = arg;
    cake__call_post(call);
    return 0;
}

int cake_types_expire(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t ttl_ms, cake_consistency_t level)
{
    cake__call_t *call;
    int err = create_expire(types, kind, &key, ttl_ms, level, &call);
    return err != 0 ? err : cake__call_wait(call, NULL, NULL);
}

int cake_types_ends(cake_types_t *types, cake_kind_t kind, cake_key_t key, uint64_t *ends_ms)
{
    cake__call_t *call;
    int64_t value = 0;
    if (ends_ms == NULL)
        return CAKE_EINVAL;
    int err = create_ends(types, kind, &key, &call);
    if (err == 0)
        err = cake__call_wait(call, NULL, &value);
    *ends_ms = (uint64_t)value;
    return err;
}
