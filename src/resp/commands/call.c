#include "resp/commands/call.h"

#include "resp/commands/registry.h"

bool cake__block(cake__resp_call_t *call, uint64_t until_ms)
{
    const cake__caller_ops_t *ops = call->caller->ops;
    return until_ms != 0 && call->txn->err == 0 && ops->block_state(call) != CAKE__BLOCK_FORBIDDEN &&
           ops->block(call, until_ms);
}

/* ---- Errors ------------------------------------------------------------------------------------------------------ */

bool cake__reject(cake__resp_call_t *call, const char *error)
{
    cake__reply_error(&call->reply, "%s", error);
    return false;
}

bool cake__syntax_error(cake__resp_call_t *call)
{
    return cake__reject(call, "ERR syntax error");
}

bool cake__wrong_type(cake__resp_call_t *call)
{
    return cake__reject(call, "WRONGTYPE Operation against a key holding the wrong kind of value");
}

bool cake__wrong_arity(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", call->command->name);
    return false;
}

bool cake__require_atomic(cake__resp_call_t *call)
{
    return call->db.allows_atomic ||
           cake__reject(call, "ERR this operation must be atomic, but in database mode data two nodes could run it "
                              "concurrently and both succeed. Use mode consistent, which behaves like one Redis "
                              "server: run datacake config set db.N consistent; see: datacake help convert");
}

bool cake__require_dataset(cake__resp_call_t *call)
{
    if (call->db.has_dataset)
        return true;
    cake__reply_error(
        &call->reply,
        "ERR '%s' requires a database in mode consistent (--redis-db N=consistent); see: datacake help convert",
        call->command->name);
    return false;
}

bool cake__check_type(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind)
{
    return cake__key_fits(call->txn, key, kind) || cake__wrong_type(call);
}

/* ---- The size of a result ---------------------------------------------------------------------------------------- */

static size_t result_limit(const cake__txn_t *txn)
{
    return txn->result_max != 0 ? txn->result_max : CAKE__REPLY_MAX;
}

bool cake__result_fits(cake__txn_t *txn, size_t bytes)
{
    if (bytes > result_limit(txn))
        cake__txn_refuse(txn, txn->result_max != 0 ? CAKE__SCRIPT_TOO_LARGE : CAKE__REPLY_TOO_LONG);
    return txn->err == 0;
}

/* jemalloc copies a block to enlarge it, so gradual growth would need twice the size of the result. The unused part of
 * the block needs only address space. The margin is for replies that are checked after they have been written. */
void *cake__result_reserve(const cake__txn_t *txn, void *items, size_t count, size_t *capacity, size_t size)
{
    const size_t bytes = result_limit(txn) + result_limit(txn) / 4;
    if (count * size < CAKE__LARGE_RESULT || *capacity >= bytes / size)
        return items;
    void *larger = cake__realloc(txn->alloc, items, bytes);
    if (larger == NULL)
        return items;
    *capacity = bytes / size;
    return larger;
}

bool cake__reply_fits(cake__resp_call_t *call, size_t more)
{
    cake__buf_t *out = call->reply.out;
    if (!cake__result_fits(call->txn, out->len + more))
        return false;
    out->data = cake__result_reserve(call->txn, out->data, out->len, &out->capacity, 1);
    return true;
}

void cake__reply_value(cake__resp_call_t *call, const cake_slice_t *value)
{
    if (value == NULL)
        cake__reply_null(&call->reply);
    else if (cake__reply_fits(call, value->len))
        cake__reply_bulk(&call->reply, *value);
}

/* ---- Keyspace events --------------------------------------------------------------------------------------------- */

void cake__notify_new(cake__resp_call_t *call, cake_slice_t key)
{
    if (call->caller->ops->wants_events(call, 'n') && (key.len <= CAKE_KEY_MAX || call->db.has_dataset) &&
        cake__key_kind(call->txn, key) == CAKE__KEY_NONE)
        call->caller->ops->notify(call, 'n', "new", key);
}

void cake__notify_change(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key)
{
    if (call->txn->err == 0)
        call->caller->ops->notify(call, cake__data_types[kind].event_class, event, key);
}

void cake__notify_removed(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key)
{
    cake__notify_change(call, kind, event, key);
    if (call->caller->ops->wants_events(call, 'g') && cake__key_kind(call->txn, key) == CAKE__KEY_NONE)
        cake__notify_change(call, CAKE__KEY_NONE, "del", key);
}

/* ---- Changes of whole keys --------------------------------------------------------------------------------------- */

bool cake__delete(cake__resp_call_t *call, cake_slice_t key)
{
    bool existed = cake__key_delete(call->txn, key);
    if (existed)
        cake__notify_change(call, CAKE__KEY_NONE, "del", key);
    return existed;
}

void cake__expire(cake__resp_call_t *call, cake_slice_t key, int64_t unix_ms)
{
    if (unix_ms <= (int64_t)call->txn->now_ms) {
        (void)cake__delete(call, key);
        return;
    }
    cake__key_expire(call->txn, key, (uint64_t)unix_ms);
    cake__notify_change(call, CAKE__KEY_NONE, "expire", key);
}

bool cake__persist(cake__resp_call_t *call, cake_slice_t key)
{
    uint64_t expires_ms;
    if (!cake__key_expires(call->txn, key, &expires_ms) || expires_ms == 0)
        return false;
    cake__key_expire(call->txn, key, 0);
    cake__notify_change(call, CAKE__KEY_NONE, "persist", key);
    return true;
}
