/* keys.c has the commands on whole keys of any type, and on whole databases. */
#include "resp/commands/keys.h"

#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "resp/commands/registry.h"
#include "resp/commands/subcommand.h"
#include "types/dataset/expiry_index.h"
#include "types/engine/direct.h"

#define MOVED_MAX    32000u /* The store writes and deletes each element of a renamed key in one batch. */
#define RECORD_BYTES 200u   /* A record needs about this much memory besides its key and value. */
#define SAMPLES      5
#define EXPIRED_MAX  1000u /* DBSIZE deletes at most this many expired keys, and subtracts the others. */
#define SAMPLE_BYTES (128u << 20)
#define EMBEDDED_MAX 44u /* Redis calls a string of at most this many bytes "embstr". */
#define OBJECT_USAGE "OBJECT ENCODING|REFCOUNT|IDLETIME|FREQ <key>"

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
    for (size_t i = 1; i < call->argc && call->db.has_dataset; i++) {
        cake__object_t *object = cake__direct_peek(call->txn, call->argv[i]);
        if (object != NULL)
            cake__direct_touch(call->txn, object); /* CLIENT NO-TOUCH does not apply to this command. */
    }
    run_exists(call);
}

static void run_type(cake__resp_call_t *call)
{
    cake__reply_status(&call->reply, cake__data_types[cake__key_kind(call->txn, call->argv[1])].name);
}

/* ---- Transfers in the store -------------------------------------------------------------------------------------- */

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
        call->caller->ops->notify(call, 'n', "new", to);
    if (moves)
        cake__notify_change(call, CAKE__KEY_NONE, "rename_from", from);
    cake__notify_change(call, CAKE__KEY_NONE, moves ? "rename_to" : "copy_to", to);
    return true;
}

/* ---- Transfers in a dataset. RENAME and MOVE log a single effect, so a value may have any size. ------------------ */

/* The destination of a transfer must differ from its source. */
typedef struct {
    unsigned db;
    cake_slice_t key;
    bool replaces;          /* An existing destination is overwritten. */
    const char *from_event; /* If the event is NULL, the source is copied. Otherwise the source is removed. */
    const char *to_event;
} transfer_t;

/* Makes keys and events refer to another database of the dataset, and returns the previous one. */
static unsigned switch_db(cake__resp_call_t *call, unsigned db)
{
    const unsigned previous = call->txn->direct->db;
    call->txn->direct->db = db;
    return previous;
}

/* The eviction policy decides which of the two numbers is kept. */
static void set_usage(cake__txn_t *txn, cake_slice_t key, uint64_t idle_s, unsigned frequency)
{
    cake__object_t *object = cake__direct_peek(txn, key);
    if (object != NULL && txn->direct->counts_uses)
        cake__usage_set_frequency(object, frequency, txn->now_ms);
    else if (object != NULL)
        cake__usage_set_time(object, txn->now_ms - 1000 * cake__min_u64(idle_s, CAKE__USAGE_MAX - 1));
}

/* Transfers the key in argument 1, with its TTL. Returns false if the source is missing, or if the destination exists
 * and may not be replaced. */
static bool transfer_key(cake__resp_call_t *call, const transfer_t *transfer)
{
    cake__txn_t *txn = call->txn;
    const cake__object_t *source = cake__direct_find(txn, call->argv[1]);
    if (source == NULL)
        return false;
    const unsigned frequency =
        transfer->from_event == NULL ? CAKE__LFU_INITIAL : cake__usage_frequency(source, txn->now_ms);
    const unsigned source_db = switch_db(call, transfer->db);
    const bool is_free = transfer->replaces || cake__direct_peek(txn, transfer->key) == NULL;
    if (is_free) {
        (void)cake__direct_delete(txn, transfer->key);
        cake__notify_new(call, transfer->key);
        const bool crosses_shards = cake__direct_is_copy(txn->direct, source_db, call->argv[1]) ||
                                    cake__direct_is_copy(txn->direct, transfer->db, transfer->key);
        if (transfer->from_event == NULL || crosses_shards)
            cake__direct_copy(txn, source, source_db, transfer->key);
        else
            cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_RENAME, .key = transfer->key, .name = call->argv[1],
                                                      .other_db = source_db});
        set_usage(txn, transfer->key, 0, frequency);
        (void)switch_db(call, source_db);
        if (transfer->from_event != NULL && crosses_shards)
            (void)cake__direct_delete(txn, call->argv[1]);
        if (transfer->from_event != NULL)
            cake__notify_change(call, CAKE__KEY_NONE, transfer->from_event, call->argv[1]);
        (void)switch_db(call, transfer->db);
        cake__notify_change(call, CAKE__KEY_NONE, transfer->to_event, transfer->key);
    }
    (void)switch_db(call, source_db);
    return is_free;
}

/* ---- RENAME, COPY and MOVE --------------------------------------------------------------------------------------- */

enum { IF_MISSING = 1 }; /* RENAMENX has this variant. */

static void run_rename(cake__resp_call_t *call)
{
    const bool is_nx = call->command->variant == IF_MISSING;
    cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[1]);
    if (kind == CAKE__KEY_NONE) {
        (void)cake__reject(call, "ERR no such key");
        return;
    }
    bool moves = is_nx ? cake__key_kind(call->txn, call->argv[2]) == CAKE__KEY_NONE
                       : !cake__slice_equal(call->argv[1], call->argv[2]);
    if (moves && call->db.has_dataset)
        (void)transfer_key(call, &(transfer_t){call->txn->direct->db, call->argv[2], true, "rename_from", "rename_to"});
    else if (moves && !copy_key(call, kind, true))
        return;
    if (is_nx)
        cake__reply_integer(&call->reply, moves);
    else
        cake__reply_status(&call->reply, "OK");
}

static bool parse_copy(cake__resp_call_t *call, transfer_t *copy)
{
    int64_t db = copy->db;
    size_t db_at = 0;
    for (size_t i = 3; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], "replace"))
            copy->replaces = true;
        else if (!cake__arg_is(call->argv[i], "db") || i + 1 == call->argc)
            return cake__syntax_error(call);
        else if (!cake__arg_integer(call, call->argv[db_at = ++i], &db))
            return false;
    }
    if (db != (int64_t)copy->db && call->db.has_dataset)
        return call->caller->ops->parse_target_db(call, call->argv[db_at], copy->key, &copy->db);
    if (db != (int64_t)copy->db)
        return cake__reject(call, "ERR copying a key to another database requires that both databases are in "
                                  "mode consistent (--redis-db N=consistent); see: datacake help convert");
    return !cake__slice_equal(call->argv[1], call->argv[2]) ||
           cake__reject(call, "ERR source and destination objects are the same");
}

static void run_copy(cake__resp_call_t *call)
{
    transfer_t copy = {call->caller->ops->selected_db(call), call->argv[2], .to_event = "copy_to"};
    if (!parse_copy(call, &copy))
        return;
    if (call->db.has_dataset) {
        cake__reply_integer(&call->reply, transfer_key(call, &copy));
        return;
    }
    cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[1]);
    bool is_allowed =
        kind != CAKE__KEY_NONE && (copy.replaces || cake__key_kind(call->txn, call->argv[2]) == CAKE__KEY_NONE);
    if (!is_allowed || copy_key(call, kind, false))
        cake__reply_integer(&call->reply, is_allowed);
}

static void run_move(cake__resp_call_t *call)
{
    transfer_t move = {.key = call->argv[1], .from_event = "move_from", .to_event = "move_to"};
    if (!cake__require_dataset(call) || !call->caller->ops->parse_target_db(call, call->argv[2], move.key, &move.db))
        return;
    if (move.db == call->txn->direct->db)
        (void)cake__reject(call, "ERR source and destination objects are the same");
    else
        cake__reply_integer(&call->reply, transfer_key(call, &move));
}

/* ---- DUMP and RESTORE -------------------------------------------------------------------------------------------- */

typedef struct {
    bool replaces;
    bool is_absolute;
    int64_t idle_s;
    int64_t frequency;
    int64_t expires_ms; /* The value 0 means that the key gets no TTL. */
} restore_options_t;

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
            *(is_idle ? &out->idle_s : &out->frequency) = number;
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
    restore_options_t options = {.frequency = CAKE__LFU_INITIAL};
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
    set_usage(txn, key, (uint64_t)options.idle_s, (unsigned)options.frequency);
    if (cake__direct_peek(txn, key) != NULL) {
        call->caller->ops->notify(call, 'n', "new", key);
        cake__notify_change(call, CAKE__KEY_NONE, "restore", key);
    } else if (has_existed) {
        cake__notify_change(call, CAKE__KEY_NONE, "del", key);
    }
    cake__reply_ok(&call->reply);
}

/* ---- Whole databases --------------------------------------------------------------------------------------------- */

static void run_keys(cake__resp_call_t *call)
{
    cake__reply_all(call, CAKE__KEY_NONE, &call->argv[1], CAKE__WITH_NAMES);
}

static size_t find_keys_pattern(const cake_slice_t *argv, size_t argc)
{
    return 1;
}

static void run_scan(cake__resp_call_t *call)
{
    cake__reply_page(call, CAKE__KEY_NONE, 0);
}

/* The last MATCH option counts. */
static size_t find_scan_pattern(const cake_slice_t *argv, size_t argc)
{
    size_t position = 0;
    for (size_t i = 2; i + 1 < argc; i += 2)
        position = cake__arg_is(argv[i], "match") ? i + 1 : position;
    return position;
}

static size_t count_live_keys(cake__txn_t *txn)
{
    const cake__database_t *database = txn->direct->dataset->dbs[txn->direct->db];
    (void)cake__direct_expire_due(txn, EXPIRED_MAX, SIZE_MAX);
    size_t expired = cake__order_place(&database->by_expiry, txn->now_ms + 1, cake__slice("", 0));
    if (txn->direct->guard == NULL)
        return database->objects.count - expired;
    size_t count = txn->direct->guard->count(txn);
    for (cake__order_walk_t walk = cake__order_from(&database->by_expiry, 0, false);
         expired > 0 && cake__direct_spend(txn, 1); expired--) {
        const cake__object_t *object =
            cake__expiry_index_object(database, &database->by_expiry, cake__order_next(&walk));
        count -= cake__direct_lists(txn->direct, cake__object_key(object));
    }
    return count;
}

static void run_dbsize(cake__resp_call_t *call)
{
    if (call->db.has_dataset)
        cake__reply_integer(&call->reply, (int64_t)count_live_keys(call->txn));
    else
        cake__reply_all(call, CAKE__KEY_NONE, NULL, 0);
}

/* Returns the next key after a random hash that the guard lists, or NULL. */
static const cake__object_t *pick_listed_key(cake__txn_t *txn, const cake__key_table_t *keys)
{
    const uint64_t start = cake__txn_random(txn) % CAKE__HASH_END;
    cake__key_walk_t walks[] = {cake__key_table_walk(keys, start, CAKE__HASH_END),
                                cake__key_table_walk(keys, 0, start)};
    for (size_t i = 0; i < CAKE_COUNT_OF(walks); i++) {
        for (const cake__object_t *object;
             cake__direct_spend(txn, 1) && (object = cake__key_table_next(&walks[i])) != NULL;) {
            if (cake__direct_lists(txn->direct, cake__object_key(object)))
                return object;
        }
    }
    return NULL;
}

/* A key that has expired is deleted, and another key is picked. */
static void run_randomkey(cake__resp_call_t *call)
{
    cake__txn_t *txn = call->txn;
    if (!call->db.has_dataset) {
        cake__reply_random_stored_key(call);
        return;
    }
    const cake__key_table_t *keys = &txn->direct->dataset->dbs[txn->direct->db]->objects;
    const cake__object_t *object = NULL;
    while (object == NULL && keys->count > 0 && txn->err == 0) {
        const cake__object_t *picked = cake__key_table_pick(keys, cake__txn_random(txn));
        if (!cake__direct_lists(txn->direct, cake__object_key(picked)) && (picked = pick_listed_key(txn, keys)) == NULL)
            break;
        object = cake__direct_peek(txn, cake__object_key(picked));
    }
    const cake_slice_t key = object == NULL ? cake__slice("", 0) : cake__object_key(object);
    cake__reply_value(call, object == NULL ? NULL : &key);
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
        !call->caller->ops->parse_target_db(call, call->argv[1], all_keys, &first) ||
        !call->caller->ops->parse_target_db(call, call->argv[2], all_keys, &second))
        return;
    const unsigned selected = switch_db(call, first);
    if (first != second)
        cake__direct_change(call->txn, (cake__effect_t){CAKE__EFFECT_SWAP, .other_db = second});
    (void)switch_db(call, selected);
    cake__reply_ok(&call->reply);
}

static void flush_dataset(cake__txn_t *txn, bool is_all)
{
    cake__direct_t *direct = txn->direct;
    const unsigned selected = direct->db;
    for (direct->db = 0; direct->db < CAKE__DATASET_META; direct->db++) {
        if (direct->db == selected || (is_all && direct->dataset->dbs[direct->db]->objects.count > 0))
            cake__direct_change(txn, (cake__effect_t){.type = CAKE__EFFECT_FLUSH});
    }
    direct->db = selected;
}

static void run_flush(cake__resp_call_t *call)
{
    static const char *const options[] = {"async", "sync", NULL};
    const bool is_all = call->command->role == ROLE_FLUSHALL && !call->caller->has_one_db;
    if (call->argc > 2 || (call->argc == 2 && cake__arg_index(call->argv[1], options) < 0)) {
        (void)cake__syntax_error(call);
        return;
    }
    if (call->db.has_dataset)
        flush_dataset(call->txn, is_all);
    else
        call->caller->ops->drop_keyspaces(call, is_all);
    cake__reply_ok(&call->reply);
}

/* ---- MEMORY USAGE and OBJECT ------------------------------------------------------------------------------------- */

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
void cake__run_memory_usage(cake__resp_call_t *call)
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
    } else if (call->db.has_dataset) {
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

/* Uses are not replicated, so a key that this node has never used counts as idle since the node started. */
static int64_t idle_seconds(const cake__resp_call_t *call, const cake__object_t *object)
{
    const uint64_t now_ms = call->txn->now_ms;
    if (cake__usage_of(object) != 0)
        return cake__usage_idle_seconds(object, now_ms);
    return (int64_t)((now_ms - cake__min_u64(call->caller->runtime->started_ms, now_ms)) / 1000);
}

/* Returns the type of the key of an OBJECT subcommand. The function has replied if the key does not exist. */
static cake__key_kind_t find_object(cake__resp_call_t *call)
{
    const cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[2]);
    if (kind == CAKE__KEY_NONE)
        cake__reply_null(&call->reply);
    return kind;
}

/* Looking at a string in a dataset must not reset its idle time. */
static const char *string_encoding(cake__resp_call_t *call, cake_slice_t key)
{
    const cake__object_t *object = call->db.has_dataset ? cake__direct_peek(call->txn, key) : NULL;
    cake__string_t string = {0};
    int64_t number;
    if (!call->db.has_dataset)
        cake__string_get(call->txn, key, &string);
    else if (object != NULL)
        string.text = cake__object_string(object);
    if (cake__resp_integer(string.text, &number))
        return "int";
    return string.text.len > EMBEDDED_MAX ? "raw" : cake__data_types[CAKE__KEY_STRING].encoding;
}

static void run_object_encoding(cake__resp_call_t *call)
{
    const cake__key_kind_t kind = find_object(call);
    if (kind != CAKE__KEY_NONE)
        cake__reply_text(&call->reply, kind == CAKE__KEY_STRING ? string_encoding(call, call->argv[2])
                                                                : cake__data_types[kind].encoding);
}

static void run_object_freq(cake__resp_call_t *call)
{
    if (find_object(call) == CAKE__KEY_NONE)
        return;
    const bool counts_uses = call->db.has_dataset && call->txn->direct->counts_uses;
    const cake__object_t *object = counts_uses ? cake__direct_peek(call->txn, call->argv[2]) : NULL;
    cake__reply_integer(&call->reply, object == NULL ? 0 : cake__usage_frequency(object, call->txn->now_ms));
}

/* Only a dataset has idle times. */
static void run_object_idletime(cake__resp_call_t *call)
{
    if (find_object(call) == CAKE__KEY_NONE)
        return;
    const cake__object_t *object = call->db.has_dataset ? cake__direct_peek(call->txn, call->argv[2]) : NULL;
    if (object != NULL && call->txn->direct->counts_uses)
        (void)cake__reject(call, "ERR An LFU maxmemory policy is selected, idle time not tracked.");
    else
        cake__reply_integer(&call->reply, object == NULL ? 0 : idle_seconds(call, object));
}

static void run_object_refcount(cake__resp_call_t *call)
{
    if (find_object(call) != CAKE__KEY_NONE)
        cake__reply_integer(&call->reply, 1);
}

static void run_object_help(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, 2);
    cake__reply_status(&call->reply, "OBJECT <subcommand> [<arg> ...]. Subcommands are:");
    cake__reply_status(&call->reply, OBJECT_USAGE);
}

static void run_object(cake__resp_call_t *call)
{
    if (!cake__try_subcommand(call))
        cake__reply_error(&call->reply, "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s",
                          (int)cake__min_u64(call->argv[1].len, 64), (const char *)call->argv[1].data, OBJECT_USAGE);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
static const cake__command_t object_subcommands[] = {
    {"encoding", run_object_encoding, 3, CMD_READONLY, GROUP_GENERIC, {KEY(2, KEY_RO)},
     "key", "Returns the nearest encoding of Redis."},
    {"freq", run_object_freq, 3, CMD_READONLY, GROUP_GENERIC, {KEY(2, KEY_RO)},
     "key", "Returns the LFU counter of a key, or 0."},
    {"idletime", run_object_idletime, 3, CMD_READONLY, GROUP_GENERIC, {KEY(2, KEY_RO)},
     "key", "Returns the seconds since a key was used."},
    {"refcount", run_object_refcount, 3, CMD_READONLY, GROUP_GENERIC, {KEY(2, KEY_RO)},
     "key", "Returns 1, because keys share no values."},
    {"help", run_object_help, 2, 0, GROUP_GENERIC, NO_KEYS, "", "Lists the subcommands."},
    {NULL},
};

const cake__command_t cake__keys_commands[] = {
    {"copy", run_copy, -3, CMD_WRITE | CMD_VALIDATED, GROUP_GENERIC,
     {KEY(1, KEY_RO | KEY_ACCESS), KEY(2, KEY_OW | KEY_UPDATE)},
     "source destination [DB db] [REPLACE]", "Copies a key with its TTL.", .spread = SPREAD_COPY},
    {"dbsize", run_dbsize, 1, CMD_READONLY | CMD_FAST, GROUP_SERVER, NO_KEYS,
     "", "Counts the keys of the selected database.", .categories = ACL_KEYSPACE, .spread = SPREAD_COUNT},
    {"del", run_del, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE, GROUP_GENERIC,
     {KEY_RANGE(1, -1, 1, KEY_RM | KEY_DELETE)}, "key...", "Deletes keys.", .spread = SPREAD_SUM},
    {"dump", run_dump, 2, CMD_READONLY | CMD_DATASET, GROUP_GENERIC, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Encodes a value for RESTORE."},
    {"exists", run_exists, -2, CMD_READONLY | CMD_FAST | CMD_VALIDATED | CMD_STRONG, GROUP_GENERIC,
     {KEY_RANGE(1, -1, 1, KEY_RO)}, "key...", "Counts how many of the keys exist.", .spread = SPREAD_SUM},
    {"flushall", run_flush, -1, CMD_WRITE | CMD_ALLOW_OOM | CMD_FLUSH | CMD_BLIND, GROUP_SERVER, NO_KEYS,
     "[ASYNC|SYNC]", "Deletes the keys of all databases.", .role = ROLE_FLUSHALL,
     .categories = ACL_KEYSPACE | ACL_DANGEROUS, .spread = SPREAD_FLUSH},
    {"flushdb", run_flush, -1, CMD_WRITE | CMD_ALLOW_OOM | CMD_FLUSH | CMD_BLIND, GROUP_SERVER, NO_KEYS,
     "[ASYNC|SYNC]", "Deletes the keys of the selected database.", .categories = ACL_KEYSPACE | ACL_DANGEROUS,
     .spread = SPREAD_FLUSH},
    {"keys", run_keys, 2, CMD_READONLY, GROUP_GENERIC, NO_KEYS,
     "pattern", "Lists all keys that match.", .categories = ACL_KEYSPACE | ACL_DANGEROUS,
     .find_pattern = find_keys_pattern, .spread = SPREAD_KEYS},
    {"move", run_move, 3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_GENERIC,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key db", "Moves a key to another database.",
     .spread = SPREAD_MOVE},
    {"object", run_object, -2, CMD_READONLY | CMD_OWN_DISPATCH, GROUP_GENERIC, {KEY(2, 0)},
     "", "Inspects how a key is stored.", .subcommands = object_subcommands},
    {"randomkey", run_randomkey, 1, CMD_READONLY, GROUP_GENERIC, NO_KEYS, "", "Picks a key at random.",
     .spread = SPREAD_RANDOM},
    {"rename", run_rename, 3, CMD_WRITE | CMD_ALLOW_OOM | CMD_VALIDATED, GROUP_GENERIC,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_OW | KEY_UPDATE)},
     "source destination", "Renames a key, replacing the destination.", .spread = SPREAD_RENAME},
    {"renamenx", run_rename, 3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED, GROUP_GENERIC,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_OW | KEY_INSERT)},
     "source destination", "Renames a key unless the destination exists.", .variant = IF_MISSING,
     .spread = SPREAD_RENAME_IF_ABSENT},
    {"restore", run_restore, -4, CMD_WRITE | CMD_DATASET, GROUP_GENERIC, {KEY(1, KEY_OW | KEY_UPDATE)},
     "key milliseconds dump [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ count]",
     "Writes a key from the output of DUMP.", .categories = ACL_KEYSPACE | ACL_DANGEROUS},
    {"scan", run_scan, -2, CMD_READONLY, GROUP_GENERIC, NO_KEYS,
     "cursor [MATCH pattern] [COUNT count] [TYPE type]", "Returns the next page of keys.",
     .find_pattern = find_scan_pattern, .spread = SPREAD_SCAN},
    {"swapdb", run_swapdb, 3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_SERVER, NO_KEYS,
     "db other-db", "Exchanges the keys of two databases.", .categories = ACL_KEYSPACE | ACL_DANGEROUS,
     .spread = SPREAD_SWAP},
    {"touch", run_touch, -2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_GENERIC, {KEY_RANGE(1, -1, 1, KEY_RO)},
     "key...", "Resets the idle time of keys.", .spread = SPREAD_SUM},
    {"type", run_type, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_GENERIC, {KEY(1, KEY_RO)},
     "key", "Returns the data type of a key."},
    {"unlink", run_del, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_GENERIC, {KEY_RANGE(1, -1, 1, KEY_RM | KEY_DELETE)}, "key...", "Works like DEL.", .spread = SPREAD_SUM},
    {NULL},
};
/* clang-format on */
