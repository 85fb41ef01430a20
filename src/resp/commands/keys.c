/* keys.c has the commands on whole keys of any type, and on whole databases. */
#include "resp/clients/news.h"
#include "resp/clients/session.h"
#include "resp/commands/rows.h"
#include "resp/commands/transfers.h"
#include "resp/protocol/request.h"
#include "resp/server.h"
#include "types/engine/direct.h"

#define MOVED_MAX    32000u /* The store writes and deletes each element of a renamed key in one batch. */
#define RECORD_BYTES 200u   /* A record needs about this much memory besides its key and value. */
#define SAMPLES      5
#define SAMPLE_BYTES (128u << 20)

static void run_del(cake__resp_call_t *call)
{
    int64_t count = 0;
    for (size_t i = 1; i < call->argc; i++)
        count += cake__delete(call, call->argv[i]);
    cake__reply_integer(&call->reply, count);
}

static void run_exists(cake__resp_call_t *call)
{
    int64_t count = 0;
    for (size_t i = 1; i < call->argc; i++)
        count += cake__key_kind(call->txn, call->argv[i]) != CAKE__KEY_NONE;
    cake__reply_integer(&call->reply, count);
}

static void run_touch(cake__resp_call_t *call)
{
    for (size_t i = 1; i < call->argc && call->is_consistent; i++) {
        cake__object_t *object = cake__direct_peek(call->txn, call->argv[i]);
        if (object != NULL)
            object->used_ms = call->txn->now_ms; /* CLIENT NO-TOUCH does not apply to this command. */
    }
    run_exists(call);
}

static void run_type(cake__resp_call_t *call)
{
    cake__reply_status(&call->reply, cake__kind_name(cake__key_kind(call->txn, call->argv[1])));
}

/* ---- RENAME and COPY in the store -------------------------------------------------------------------------------- */

typedef struct {
    cake__listing_t listing;
    cake__key_kind_t kind;
} copied_t;

static bool on_element(void *arg, const cake__element_t *element)
{
    copied_t *copied = arg;
    const cake__entry_t entry = cake__entry_of(copied->kind, element);
    return cake__listing_add(&copied->listing, &entry) && copied->listing.count <= MOVED_MAX &&
           cake__txn_has_room(copied->listing.txn, 0, copied->listing.bytes.len);
}

/* The elements of a renamed key are deleted one by one, because a DEL would also delete elements that have not reached
 * this node yet. */
static bool copy_elements(cake__resp_call_t *call, cake__key_kind_t kind, bool moves)
{
    const cake_slice_t from = call->argv[1], to = call->argv[2];
    copied_t copied = {.kind = kind};
    uint64_t expires_ms;
    (void)cake__key_expires(call->txn, from, &expires_ms);
    cake__listing_init(&copied.listing, call);
    cake__elements_walk(call->txn, kind, from, NULL, 0, on_element, &copied);
    size_t count = copied.listing.count;
    if (count <= MOVED_MAX) {
        (void)cake__key_delete(call->txn, to);
        for (size_t i = 0; i < count; i++)
            cake__entry_put(call->txn, kind, to, &copied.listing.entries[i]);
        if (expires_ms != 0)
            cake__key_expire(call->txn, to, expires_ms);
        /* Each delete looks for the first remaining element, so the last goes first. */
        for (size_t i = count; i > 0 && moves; i--)
            cake__element_delete(call->txn, kind, from, copied.listing.entries[i - 1].name);
    } else {
        cake__reply_error(&call->reply, "ERR the key has more than %u elements, which is too many to rename or copy",
                          MOVED_MAX);
    }
    cake__listing_free(&copied.listing);
    return count <= MOVED_MAX;
}

static bool copy_key(cake__resp_call_t *call, cake__key_kind_t kind, bool moves)
{
    const cake_slice_t from = call->argv[1], to = call->argv[2];
    cake__string_t string;
    if (kind == CAKE__KEY_STRING) {
        cake__string_get(call->txn, from, &string);
        cake__string_set(call->txn, to, string.text, string.expires_ms);
        if (moves)
            (void)cake__key_delete(call->txn, from);
    } else if (!copy_elements(call, kind, moves)) {
        return false;
    }
    if (call->txn->err == 0)
        cake__notify(call, 'n', "new", to);
    if (moves)
        cake__notify_change(call, CAKE__KEY_NONE, "rename_from", from);
    cake__notify_change(call, CAKE__KEY_NONE, moves ? "rename_to" : "copy_to", to);
    return true;
}

static void run_rename(cake__resp_call_t *call)
{
    bool is_nx = cake__is_named(call, "renamenx");
    cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[1]);
    if (kind == CAKE__KEY_NONE) {
        (void)cake__reject(call, "ERR no such key");
        return;
    }
    bool moves = is_nx ? cake__key_kind(call->txn, call->argv[2]) == CAKE__KEY_NONE
                       : !cake__slice_equal(call->argv[1], call->argv[2]);
    if (moves && call->is_consistent)
        (void)cake__transfer_key(
            call, &(cake__transfer_t){call->txn->direct->db, call->argv[2], true, "rename_from", "rename_to"});
    else if (moves && !copy_key(call, kind, true))
        return;
    if (is_nx)
        cake__reply_integer(&call->reply, moves);
    else
        cake__reply_status(&call->reply, "OK");
}

static bool parse_copy(cake__resp_call_t *call, cake__transfer_t *copy)
{
    int64_t db = call->client->db;
    size_t db_at = 0;
    for (size_t i = 3; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], "replace"))
            copy->replaces = true;
        else if (!cake__arg_is(call->argv[i], "db") || i + 1 == call->argc)
            return cake__syntax_error(call);
        else if (!cake__arg_integer(call, call->argv[db_at = ++i], &db))
            return false;
    }
    if (db != (int64_t)call->client->db && call->is_consistent)
        return cake__word_target_db(call, call->argv[db_at], copy->key, &copy->db);
    if (db != (int64_t)call->client->db)
        return cake__reject(call, "ERR copying a key to another database requires that both databases are in "
                                  "mode consistent (--redis-db N=consistent)");
    return !cake__slice_equal(call->argv[1], call->argv[2]) ||
           cake__reject(call, "ERR source and destination objects are the same");
}

static void run_copy(cake__resp_call_t *call)
{
    cake__transfer_t copy = {call->client->db, call->argv[2], .to_event = "copy_to"};
    if (!parse_copy(call, &copy))
        return;
    if (call->is_consistent) {
        cake__reply_integer(&call->reply, cake__transfer_key(call, &copy));
        return;
    }
    cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[1]);
    bool is_allowed =
        kind != CAKE__KEY_NONE && (copy.replaces || cake__key_kind(call->txn, call->argv[2]) == CAKE__KEY_NONE);
    if (!is_allowed || copy_key(call, kind, false))
        cake__reply_integer(&call->reply, is_allowed);
}

/* ---- MEMORY USAGE and OBJECT ------------------------------------------------------------------------------------- */

static bool is_subcommand(cake__resp_call_t *call, bool is_known, const char *help)
{
    if (cake__arg_is(call->argv[1], "help") && call->argc == 2) {
        cake__reply_array(&call->reply, 2);
        cake__reply_status(&call->reply, "OBJECT <subcommand> [<arg> ...]. Subcommands are:");
        cake__reply_status(&call->reply, help);
        return false;
    }
    if (!is_known)
        cake__reply_error(&call->reply, "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s",
                          (int)cake__min_u64(call->argv[1].len, 64), (const char *)call->argv[1].data, help);
    return is_known;
}

typedef struct {
    cake__key_kind_t kind;
    size_t most;
    size_t count;
    uint64_t bytes;
} sample_t;

static bool add_to_sample(void *arg, const cake__element_t *element)
{
    sample_t *sample = arg;
    sample->bytes += element->name.len + cake__entry_of(sample->kind, element).value.len;
    return ++sample->count < sample->most && sample->bytes < SAMPLE_BYTES;
}

/* The size of a collection in the store is estimated from its first elements. */
static void tell_usage(cake__resp_call_t *call)
{
    int64_t samples = SAMPLES;
    cake__string_t string;
    bool has_samples = call->argc == 5 && cake__arg_is(call->argv[3], "samples");
    if ((call->argc > 3 && !has_samples && !cake__syntax_error(call)) ||
        (has_samples && !cake__arg_at_least(call, call->argv[4], 0, "ERR syntax error", &samples)))
        return;
    const cake_slice_t key = call->argv[2];
    sample_t sample = {.kind = cake__key_kind(call->txn, key),
                       .most = samples == 0 ? CAKE__STEP_RECORDS
                                            : (size_t)cake__min_u64((uint64_t)samples, CAKE__STEP_RECORDS)};
    if (sample.kind == CAKE__KEY_NONE) {
        cake__reply_null(&call->reply);
    } else if (call->is_consistent) {
        const cake__object_t *object = cake__direct_peek(call->txn, key);
        cake__reply_integer(&call->reply, object == NULL ? 0 : (int64_t)cake__object_bytes(object));
    } else if (sample.kind == CAKE__KEY_STRING) {
        cake__string_get(call->txn, key, &string);
        cake__reply_integer(&call->reply, (int64_t)(RECORD_BYTES + key.len + string.text.len));
    } else {
        size_t count = cake__elements_count(call->txn, sample.kind, key);
        cake__elements_walk(call->txn, sample.kind, key, NULL, 0, add_to_sample, &sample);
        uint64_t each = RECORD_BYTES + key.len + sample.bytes / cake__max_u64(sample.count, 1);
        cake__reply_integer(&call->reply, (int64_t)(count * each));
    }
}

static void run_memory(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {{"purge", cake__run_ok, 2, false},
                                              {"stats", cake__run_memory_stats, 2, false},
                                              {"usage", tell_usage, -3, false},
                                              {NULL}};
    cake__run_subcommand(call, "memory", rows);
}

/* Uses are not replicated, so a key that this node has never used counts as idle since the node started. */
static int64_t idle_seconds(const cake__resp_call_t *call, const cake__object_t *object)
{
    const uint64_t used_ms = object->used_ms != 0 ? object->used_ms : call->client->server->started_ms;
    return (int64_t)((call->txn->now_ms - cake__min_u64(used_ms, call->txn->now_ms)) / 1000);
}

static void run_object(cake__resp_call_t *call)
{
    static const char *const questions[] = {"encoding", "refcount", "idletime", "freq", NULL};
    static const char *const encodings[] = {"", "embstr", "hashtable", "hashtable", "skiplist", "quicklist", "stream"};
    int question = cake__arg_index(call->argv[1], questions);
    cake__string_t string = {0};
    int64_t number;
    if (!is_subcommand(call, question >= 0 && call->argc == 3, "OBJECT ENCODING|REFCOUNT|IDLETIME|FREQ <key>"))
        return;
    cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[2]);
    const cake__object_t *object = call->is_consistent ? cake__direct_peek(call->txn, call->argv[2]) : NULL;
    if (!call->is_consistent)
        cake__string_get(call->txn, call->argv[2], &string);
    else if (object != NULL && kind == CAKE__KEY_STRING)
        string.text = cake__object_string(object);
    if (kind == CAKE__KEY_NONE)
        cake__reply_null(&call->reply);
    else if (object != NULL && cake__arg_is(call->argv[1], "idletime"))
        cake__reply_integer(&call->reply, idle_seconds(call, object));
    else if (question > 0)
        cake__reply_integer(&call->reply, question == 1);
    else
        cake__reply_text(&call->reply, cake__resp_integer(string.text, &number) ? "int"
                                       : string.text.len > 44                   ? "raw"
                                                                                : encodings[kind]);
}

const cake__command_t cake__key_rows[] = {
    {"copy", run_copy, -3, WRITES, 1, 2, 1},
    {"del", run_del, -2, WRITES, 1, -1, 1},
    {"exists", run_exists, -2, READS, 1, -1, 1},
    {"memory", run_memory, -2, READS, 2, 2, 1},
    {"object", run_object, -2, READS, 2, 2, 1},
    {"rename", run_rename, 3, WRITES, 1, 2, 1},
    {"renamenx", run_rename, 3, WINS, 1, 2, 1},
    {"touch", run_touch, -2, READS, 1, -1, 1},
    {"type", run_type, 2, READS, 1, 1, 1},
    {"unlink", run_del, -2, WRITES, 1, -1, 1},
    {NULL},
};
