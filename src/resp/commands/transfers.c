#include "resp/commands/transfers.h"

#include "resp/clients/news.h"
#include "resp/clients/rights.h"
#include "resp/clients/session.h"
#include "resp/commands/dump.h"
#include "resp/commands/rows.h"
#include "resp/protocol/request.h"
#include "types/engine/direct.h"

typedef struct {
    bool replaces;
    bool is_absolute;
    int64_t idle_s;
    int64_t expires_ms; /* The value 0 means that the key gets no TTL. */
} restore_options_t;

/* Makes keys and events refer to another database, and returns the previous one. */
static unsigned switch_db(cake__resp_call_t *call, unsigned db)
{
    const unsigned previous = call->txn->direct->db;
    call->txn->direct->db = call->client->db = db;
    return previous;
}

bool cake__word_target_db(cake__resp_call_t *call, cake_slice_t arg, cake_slice_t key, unsigned *db)
{
    int64_t number;
    if (!cake__arg_integer(call, arg, &number))
        return false;
    if (number >= 0 && number < CAKE_REDIS_DBS_MAX && !call->client->server->dbs[number].is_consistent) {
        cake__reply_error(&call->reply,
                          "ERR database %u is not in mode consistent. A command can change two databases only if both "
                          "are (--redis-db N=consistent)",
                          (unsigned)number);
        return false;
    }
    if (!cake__arg_db(call, arg, db))
        return false;
    if (cake__may_update(call->client, *db, key))
        return true;
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to change these keys of database %u",
                      cake__user_name(call->client), *db);
    return false;
}

static void set_used(cake__txn_t *txn, cake_slice_t key, uint64_t used_ms)
{
    cake__object_t *object = cake__direct_peek(txn, key);
    if (object != NULL)
        object->used_ms = used_ms;
}

/* A copy is logged member by member. Followers rely on the size of a log entry to tell how long applying it takes. */
static void copy_value(cake__txn_t *txn, const cake__object_t *source, cake_slice_t key)
{
    if (source->kind == CAKE__KEY_STRING) {
        cake__direct_set_string(txn, key, cake__object_string(source), source->expires_ms);
        return;
    }
    cake__order_walk_t walk = cake__order_from(&source->collection->by_name, 0, false);
    while (txn->err == 0 && walk.left > 0) {
        cake__effect_t put = cake__member_effect(cake__order_next(&walk), source->kind);
        put.key = key;
        cake__direct_change(txn, put);
    }
    if (source->expires_ms != 0)
        cake__direct_expire(txn, key, source->expires_ms);
}

bool cake__transfer_key(cake__resp_call_t *call, const cake__transfer_t *transfer)
{
    cake__txn_t *txn = call->txn;
    const cake__object_t *source = cake__direct_find(txn, call->argv[1]);
    if (source == NULL)
        return false;
    const unsigned source_db = switch_db(call, transfer->db);
    const bool is_free = transfer->replaces || cake__direct_peek(txn, transfer->key) == NULL;
    if (is_free) {
        (void)cake__direct_delete(txn, transfer->key);
        cake__notify_new(call, transfer->key);
        if (transfer->from_event == NULL)
            copy_value(txn, source, transfer->key);
        else
            cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_RENAME, .key = transfer->key, .name = call->argv[1],
                                                      .other_db = source_db});
        set_used(txn, transfer->key, txn->now_ms);
        (void)switch_db(call, source_db);
        if (transfer->from_event != NULL)
            cake__notify_change(call, CAKE__KEY_NONE, transfer->from_event, call->argv[1]);
        (void)switch_db(call, transfer->db);
        cake__notify_change(call, CAKE__KEY_NONE, transfer->to_event, transfer->key);
    }
    (void)switch_db(call, source_db);
    return is_free;
}

static void run_move(cake__resp_call_t *call)
{
    cake__transfer_t move = {.key = call->argv[1], .from_event = "move_from", .to_event = "move_to"};
    if (!cake__require_dataset(call) || !cake__word_target_db(call, call->argv[2], move.key, &move.db))
        return;
    if (move.db == call->txn->direct->db)
        (void)cake__reject(call, "ERR source and destination objects are the same");
    else
        cake__reply_integer(&call->reply, cake__transfer_key(call, &move));
}

static bool check_index(cake__resp_call_t *call, cake_slice_t arg, const char *error)
{
    int64_t number;
    return (cake__resp_integer(arg, &number) && number >= INT32_MIN && number <= INT32_MAX) ||
           cake__reject(call, error);
}

static void run_swapdb(cake__resp_call_t *call)
{
    const cake_slice_t all_keys = cake__slice("", 0);
    unsigned first = 0, second = 0;
    if (!cake__require_dataset(call) || !check_index(call, call->argv[1], "ERR invalid first DB index") ||
        !check_index(call, call->argv[2], "ERR invalid second DB index") ||
        !cake__word_target_db(call, call->argv[1], all_keys, &first) ||
        !cake__word_target_db(call, call->argv[2], all_keys, &second))
        return;
    const unsigned selected = switch_db(call, first);
    if (first != second)
        cake__direct_change(call->txn, (cake__effect_t){CAKE__EFFECT_SWAP, .other_db = second});
    (void)switch_db(call, selected);
    cake__reply_ok(&call->reply);
}

/* ---- DUMP and RESTORE -------------------------------------------------------------------------------------------- */

static void run_dump(cake__resp_call_t *call)
{
    cake__txn_t *txn = call->txn;
    cake__buf_t dump = {.alloc = txn->alloc};
    if (!cake__require_dataset(call))
        return;
    const cake__object_t *object = cake__direct_find(txn, call->argv[1]);
    if (object == NULL) {
        cake__reply_null(&call->reply);
    } else if (cake__result_fits(txn, (size_t)cake__object_bytes(object) / 8)) {
        cake__dump_write(call, object, &dump);
        const cake_slice_t bytes = cake__buf_slice(&dump);
        cake__reply_value(call, &bytes);
    }
    cake__buf_free(&dump);
}

/* FREQ is accepted and ignored, because eviction does not count how often a key is used. */
static bool parse_restore_options(cake__resp_call_t *call, restore_options_t *out)
{
    bool has_usage = false;
    int64_t number;
    for (size_t i = 4; i < call->argc; i++) {
        const bool is_idle = cake__arg_is(call->argv[i], "idletime");
        if (cake__arg_is(call->argv[i], "replace")) {
            out->replaces = true;
        } else if (cake__arg_is(call->argv[i], "absttl")) {
            out->is_absolute = true;
        } else if (has_usage || i + 1 == call->argc || !(is_idle || cake__arg_is(call->argv[i], "freq"))) {
            return cake__syntax_error(call);
        } else if (!cake__arg_integer(call, call->argv[++i], &number)) {
            return false;
        } else if (number < 0 || (!is_idle && number > UINT8_MAX)) {
            return cake__reject(call, is_idle ? "ERR Invalid IDLETIME value, must be >= 0"
                                              : "ERR Invalid FREQ value, must be >= 0 and <= 255");
        } else {
            out->idle_s = is_idle ? number : 0;
            has_usage = true;
        }
    }
    return true;
}

static bool parse_restore_ttl(cake__resp_call_t *call, restore_options_t *options)
{
    if (!cake__arg_integer(call, call->argv[2], &options->expires_ms))
        return false;
    if (options->expires_ms < 0)
        return cake__reject(call, "ERR Invalid TTL value, must be >= 0");
    return options->expires_ms == 0 ||
           cake__arg_expiry(call, call->argv[2], options->is_absolute ? CAKE__PXAT : CAKE__PX, 1, &options->expires_ms);
}

static void run_restore(cake__resp_call_t *call)
{
    cake__txn_t *txn = call->txn;
    const cake_slice_t key = call->argv[1];
    restore_options_t options = {0};
    if (!cake__require_dataset(call) || !parse_restore_options(call, &options))
        return;
    if (!options.replaces && cake__direct_peek(txn, key) != NULL) {
        (void)cake__reject(call, "BUSYKEY Target key name already exists.");
        return;
    }
    if (!parse_restore_ttl(call, &options) || !cake__dump_check(call, call->argv[3]))
        return;
    const bool has_existed = cake__direct_delete(txn, key);
    if (options.expires_ms == 0 || (uint64_t)options.expires_ms > txn->now_ms)
        cake__dump_restore(call, key, call->argv[3]);
    if (options.expires_ms != 0)
        cake__direct_expire(txn, key, (uint64_t)options.expires_ms);
    set_used(txn, key, txn->now_ms - 1000 * cake__min_u64((uint64_t)options.idle_s, (txn->now_ms - 1) / 1000));
    if (cake__direct_peek(txn, key) != NULL) {
        cake__notify(call, 'n', "new", key);
        cake__notify_change(call, CAKE__KEY_NONE, "restore", key);
    } else if (has_existed) {
        cake__notify_change(call, CAKE__KEY_NONE, "del", key);
    }
    cake__reply_ok(&call->reply);
}

const cake__command_t cake__transfer_rows[] = {
    {"dump", run_dump, 2, READS, 1, 1, 1},
    {"move", run_move, 3, WRITES, 1, 1, 1},
    {"restore", run_restore, -4, WRITES, 1, 1, 1},
    {"swapdb", run_swapdb, 3, WRITES, 0, 0, 0},
    {NULL},
};
