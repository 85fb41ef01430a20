/* The keys of a command, and what commands on any kind of them share. */
#include "resp/clients/news.h"
#include "resp/commands/rows.h"
#include "resp/protocol/request.h"

const cake__command_t *const cake__data_commands[] = {cake__bit_rows,
                                                      cake__combine_rows,
                                                      cake__draw_rows,
                                                      cake__element_rows,
                                                      cake__expiry_rows,
                                                      cake__field_ttl_rows,
                                                      cake__geo_rows,
                                                      cake__hash_rows,
                                                      cake__hyperloglog_rows,
                                                      cake__key_rows,
                                                      cake__list_rows,
                                                      cake__pop_rows,
                                                      cake__range_rows,
                                                      cake__refused_rows,
                                                      cake__scan_rows,
                                                      cake__score_rows,
                                                      cake__set_rows,
                                                      cake__sort_rows,
                                                      cake__stream_entry_rows,
                                                      cake__stream_group_rows,
                                                      cake__stream_info_rows,
                                                      cake__stream_pending_rows,
                                                      cake__stream_read_rows,
                                                      cake__string_rows,
                                                      cake__text_rows,
                                                      cake__transfer_rows,
                                                      NULL};

size_t cake__command_next_key(const cake__command_t *command, const cake_slice_t *words, size_t count, size_t after)
{
    size_t first = (size_t)command->first;
    size_t end = command->last < 0 ? count + 1 - (size_t)-command->last : (size_t)command->last + 1;
    if (first == 0 || first >= count)
        return 0;
    if (command == &cake__sort_rows[0] && after == first)
        return cake__sort_target(words, count);
    if ((command->flags & CAKE__COMMAND_GEO_TARGET) != 0 && after == first)
        return cake__geo_target(words, count);
    if ((command->flags & CAKE__COMMAND_STREAM_KEYS) != 0)
        return cake__stream_read_key(words, count, after);
    if ((command->flags & CAKE__COMMAND_COUNTED) != 0) {
        int64_t keys;
        if (after == 0 && (command->flags & CAKE__COMMAND_STORES) != 0)
            return 1;
        if (!cake__resp_integer(words[first++], &keys) || keys < 0 || (uint64_t)keys > count - first)
            return 0;
        end = first + (size_t)keys;
    }
    size_t next = after < first ? first : after + (size_t)command->step;
    return next < end && next < count ? next : 0;
}

bool cake__command_writes(const cake__command_t *command, const cake_slice_t *words, size_t count)
{
    return (command->flags & CAKE__COMMAND_WRITES) != 0 ||
           ((command->flags & CAKE__COMMAND_GEO_TARGET) != 0 && cake__geo_target(words, count) != 0);
}

bool cake__require_atomic(cake__resp_call_t *call)
{
    return call->is_cache || call->is_strong || call->is_consistent ||
           cake__reject(call, "ERR this operation must be atomic, but in database mode data two nodes could run it "
                              "concurrently and both succeed. Use mode consistent (--redis-db N=consistent), which "
                              "behaves like one Redis server");
}

bool cake__require_dataset(cake__resp_call_t *call)
{
    if (call->is_consistent)
        return true;
    const cake__command_name_t name = cake__command_name(call);
    cake__reply_error(&call->reply, "ERR '%s' requires a database in mode consistent (--redis-db N=consistent)",
                      name.text);
    return false;
}

bool cake__block(cake__resp_call_t *call, uint64_t until_ms)
{
    cake__resp_client_t *client = call->client;
    if (until_ms == 0 || client->is_in_multi || call->txn->err != 0)
        return false;
    if (client->waits_until_ms == 0)
        client->waits_until_ms = until_ms;
    client->wants_to_wait = call->txn->now_ms < client->waits_until_ms;
    return client->wants_to_wait;
}

bool cake__check_type(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind)
{
    return cake__key_fits(call->txn, key, kind) || cake__wrong_type(call);
}

bool cake__read_string(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out)
{
    cake__string_get(call->txn, key, out);
    return out->exists || cake__check_type(call, key, CAKE__KEY_STRING);
}

void cake__visit_string(cake__resp_call_t *call, cake__text_fn fn, void *arg)
{
    if (!cake__string_visit(call->txn, call->argv[1], fn, arg) &&
        cake__check_type(call, call->argv[1], CAKE__KEY_STRING))
        fn(arg, cake__slice("", 0), 0);
}

const char *cake__kind_name(cake__key_kind_t kind)
{
    static const char *const names[] = {"none", "string", "hash", "set", "zset", "list", "stream"};
    return names[kind];
}

/* B stands before those that block. */
cake__key_kind_t cake__kind_of_command(const cake__resp_call_t *call)
{
    const char *name = call->argv[0].data;
    int letter = name[(name[0] | 32) == 'b'] | 32;
    return letter == 'h'   ? CAKE__KEY_HASH
           : letter == 's' ? CAKE__KEY_SET
           : letter == 'z' ? CAKE__KEY_SORTED
                           : CAKE__KEY_LIST;
}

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

/* ---- events -------------------------------------------------------------------------------------------------------*/

void cake__notify_new(cake__resp_call_t *call, cake_slice_t key)
{
    if (cake__is_notified(call, 'n') && (key.len <= CAKE_KEY_MAX || call->is_consistent) &&
        cake__key_kind(call->txn, key) == CAKE__KEY_NONE)
        cake__notify(call, 'n', "new", key);
}

void cake__notify_change(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key)
{
    static const char classes[] = {
        [CAKE__KEY_NONE] = 'g',   [CAKE__KEY_STRING] = '$', [CAKE__KEY_HASH] = 'h',  [CAKE__KEY_SET] = 's',
        [CAKE__KEY_SORTED] = 'z', [CAKE__KEY_LIST] = 'l',   [CAKE__KEY_STREAM] = 't'};
    if (call->txn->err == 0)
        cake__notify(call, classes[kind], event, key);
}

void cake__notify_removed(cake__resp_call_t *call, cake__key_kind_t kind, const char *event, cake_slice_t key)
{
    cake__notify_change(call, kind, event, key);
    if (cake__is_notified(call, 'g') && cake__key_kind(call->txn, key) == CAKE__KEY_NONE)
        cake__notify_change(call, CAKE__KEY_NONE, "del", key);
}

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
