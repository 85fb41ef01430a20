/* Commands on keys of any type. */
#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/clients/client.h"
#include "resp/protocol/request.h"

#define ELEMENT_BYTES 200u

static void run_del(cake__resp_call_t *call)
{
    int64_t count = 0;
    for (size_t i = 1; i < call->count; i++) {
        bool was_there = cake__key_delete(call->plan, call->words[i]);
        if (was_there)
            cake__notify(call, 'g', "del", call->words[i]);
        count += was_there;
    }
    cake__reply_integer(&call->reply, count);
}

static void run_exists(cake__resp_call_t *call)
{
    int64_t count = 0;
    for (size_t i = 1; i < call->count; i++)
        count += cake__key_kind(call->plan, call->words[i]) != CAKE__KEY_NONE;
    cake__reply_integer(&call->reply, count);
}

const char *cake__kind_name(cake__key_kind_t kind)
{
    static const char *const names[] = {"none", "string", "hash", "set", "zset", "list"};
    return names[kind];
}

static void run_type(cake__resp_call_t *call)
{
    cake__reply_status(&call->reply, cake__kind_name(cake__key_kind(call->plan, call->words[1])));
}

/* ---- when they end ------------------------------------------------------------------------------------------------*/

static void reply_ttl(cake__resp_call_t *call, bool is_seconds, bool is_absolute)
{
    uint64_t expires_ms, now_ms = call->plan->now_ms;
    if (!cake__key_expires(call->plan, call->words[1], &expires_ms)) {
        cake__reply_integer(&call->reply, -2);
    } else if (expires_ms == 0) {
        cake__reply_integer(&call->reply, -1);
    } else {
        uint64_t ms = is_absolute ? expires_ms : expires_ms > now_ms ? expires_ms - now_ms : 0;
        cake__reply_integer(&call->reply, (int64_t)(is_seconds ? (ms + (is_absolute ? 0 : 500)) / 1000 : ms));
    }
}

static void run_ttl(cake__resp_call_t *call)
{
    reply_ttl(call, true, false);
}

static void run_pttl(cake__resp_call_t *call)
{
    reply_ttl(call, false, false);
}

static void run_expiretime(cake__resp_call_t *call)
{
    reply_ttl(call, true, true);
}

static void run_pexpiretime(cake__resp_call_t *call)
{
    reply_ttl(call, false, true);
}

typedef struct {
    bool is_new, is_old, is_later, is_earlier; /* NX, XX, GT, LT */
} when_t;

static bool read_when(cake__resp_call_t *call, when_t *out)
{
    for (size_t i = 3; i < call->count; i++) {
        const cake_slice_t option = call->words[i];
        bool is_known = cake__word_is(option, "nx") || cake__word_is(option, "xx") || cake__word_is(option, "gt") ||
                        cake__word_is(option, "lt");
        if (!is_known) {
            cake__reply_error(&call->reply, "ERR Unsupported option %.*s", (int)cake__min_u64(option.len, 64),
                              (const char *)option.data);
            return false;
        }
        out->is_new |= cake__word_is(option, "nx");
        out->is_old |= cake__word_is(option, "xx");
        out->is_later |= cake__word_is(option, "gt");
        out->is_earlier |= cake__word_is(option, "lt");
    }
    if (out->is_new && (out->is_old || out->is_later || out->is_earlier)) {
        cake__reply_error(&call->reply, "ERR NX and XX, GT or LT options at the same time are not compatible");
        return false;
    }
    if (out->is_later && out->is_earlier) {
        cake__reply_error(&call->reply, "ERR GT and LT options at the same time are not compatible");
        return false;
    }
    return true;
}

/* Without an end a key ends later than any time. */
static bool is_refused(const when_t *when, uint64_t now, int64_t then)
{
    bool is_later = now != 0 && then > (int64_t)now;
    return (when->is_new && now != 0) || (when->is_old && now == 0) || (when->is_later && !is_later) ||
           (when->is_earlier && now != 0 && then >= (int64_t)now);
}

static void expire(cake__resp_call_t *call, bool is_seconds, bool is_absolute)
{
    when_t when = {0};
    int64_t number, most = INT64_MAX / 4;
    uint64_t expires_ms;
    if (!cake__word_integer(call, call->words[2], &number) || !read_when(call, &when))
        return;
    if (number > most / (is_seconds ? 1000 : 1) || number < -most / (is_seconds ? 1000 : 1)) {
        char name[32] = "";
        for (size_t i = 0; i < call->words[0].len && i < sizeof name - 1; i++)
            name[i] = (char)(((const char *)call->words[0].data)[i] | 32);
        cake__reply_error(&call->reply, "ERR invalid expire time in '%s' command", name);
        return;
    }
    int64_t then = number * (is_seconds ? 1000 : 1) + (is_absolute ? 0 : (int64_t)call->plan->now_ms);
    bool is_there = cake__key_expires(call->plan, call->words[1], &expires_ms);
    if (!is_there || is_refused(&when, expires_ms, then)) {
        cake__reply_integer(&call->reply, 0);
        return;
    }
    bool is_over = then <= (int64_t)call->plan->now_ms;
    if (is_over)
        (void)cake__key_delete(call->plan, call->words[1]);
    else
        cake__key_expire(call->plan, call->words[1], (uint64_t)then);
    cake__notify(call, 'g', is_over ? "del" : "expire", call->words[1]);
    cake__reply_integer(&call->reply, 1);
}

static void run_expire(cake__resp_call_t *call)
{
    expire(call, true, false);
}

static void run_pexpire(cake__resp_call_t *call)
{
    expire(call, false, false);
}

static void run_expireat(cake__resp_call_t *call)
{
    expire(call, true, true);
}

static void run_pexpireat(cake__resp_call_t *call)
{
    expire(call, false, true);
}

static void run_persist(cake__resp_call_t *call)
{
    uint64_t expires_ms;
    bool has_end = cake__key_expires(call->plan, call->words[1], &expires_ms) && expires_ms != 0;
    if (has_end) {
        cake__key_expire(call->plan, call->words[1], 0);
        cake__notify(call, 'g', "persist", call->words[1]);
    }
    cake__reply_integer(&call->reply, has_end);
}

/* ---- all of them --------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__resp_call_t *call;
    cake_slice_t pattern;
    const char *type;
    cake__buf_t text;
    cake__reply_t reply;
    size_t count;
} list_t;

static bool on_listed(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    list_t *list = arg;
    if (list->type != NULL && strcmp(list->type, cake__kind_name(kind)) != 0)
        return true;
    if (list->pattern.data != NULL && !cake__glob(list->pattern, key))
        return true;
    cake__reply_bulk(&list->reply, key);
    list->count++;
    return list->text.err == 0;
}

static void end_list(list_t *list)
{
    if (list->text.err != 0)
        list->call->plan->err = list->text.err;
    cake__reply_array(&list->call->reply, list->count);
    cake__put_bytes(list->call->reply.out, list->text.data, list->text.len);
    cake__buf_free(&list->text);
}

static void begin_list(list_t *list, cake__resp_call_t *call)
{
    *list = (list_t){.call = call, .reply = {.out = &list->text, .version = call->reply.version}};
    cake__buf_init(&list->text, call->plan->alloc);
}

static void run_keys(cake__resp_call_t *call)
{
    list_t list;
    begin_list(&list, call);
    list.pattern = call->words[1];
    cake__keys_walk(call->plan, NULL, 0, 0, on_listed, &list);
    end_list(&list);
}

/* What is there in one answer, with a cursor that says so: repeats are allowed, gaps are not. */
static void run_scan(cake__resp_call_t *call)
{
    list_t list;
    int64_t cursor, count;
    char type[16] = "";
    if (!cake__resp_integer(call->words[1], &cursor) || cursor < 0) {
        cake__reply_error(&call->reply, "ERR invalid cursor");
        return;
    }
    begin_list(&list, call);
    for (size_t i = 2; i < call->count; i += 2) {
        bool has_value = i + 1 < call->count;
        if (has_value && cake__word_is(call->words[i], "match")) {
            list.pattern = call->words[i + 1];
        } else if (has_value && cake__word_is(call->words[i], "count")) {
            if (!cake__word_integer(call, call->words[i + 1], &count))
                return;
            if (count < 1) {
                cake__syntax_error(call);
                return;
            }
        } else if (has_value && cake__word_is(call->words[i], "type")) {
            size_t len = (size_t)cake__min_u64(call->words[i + 1].len, sizeof type - 1);
            for (size_t k = 0; k < len; k++)
                type[k] = (char)(((const char *)call->words[i + 1].data)[k] | 32);
            type[len] = '\0';
            list.type = type;
        } else {
            cake__syntax_error(call);
            return;
        }
    }
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, "0");
    cake__keys_walk(call->plan, NULL, 0, 0, on_listed, &list);
    end_list(&list);
}

static bool on_counted(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    (void)key, (void)kind;
    ++*(int64_t *)arg;
    return true;
}

static void run_dbsize(cake__resp_call_t *call)
{
    int64_t count = 0;
    cake__keys_walk(call->plan, NULL, 0, 0, on_counted, &count);
    cake__reply_integer(&call->reply, count);
}

typedef struct {
    uint64_t left;
    cake__buf_t key;
    cake__key_kind_t kind;
} pick_t;

static bool on_picked(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    pick_t *pick = arg;
    cake__buf_clear(&pick->key);
    cake__put_bytes(&pick->key, key.data, key.len);
    pick->kind = kind;
    return pick->left-- > 0;
}

static void run_randomkey(cake__resp_call_t *call)
{
    int64_t count = 0;
    pick_t pick = {0};
    cake__keys_walk(call->plan, NULL, 0, 0, on_counted, &count);
    if (count == 0) {
        cake__reply_null(&call->reply);
        return;
    }
    cake__buf_init(&pick.key, call->plan->alloc);
    pick.left = cake__draw_u64(call->plan->store->env) % (uint64_t)count;
    cake__keys_walk(call->plan, NULL, 0, 0, on_picked, &pick);
    cake__reply_bulk(&call->reply, cake__buf_slice(&pick.key));
    cake__buf_free(&pick.key);
}

/* ---- moving -------------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__resp_call_t *call;
    cake__key_kind_t kind;
    cake_slice_t to;
    size_t count, bytes;
} copy_t;

#define COPIED_MAX 32000u

static bool on_copied(void *arg, const cake__element_t *found)
{
    copy_t *copy = arg;
    cake__element_put(copy->call->plan, copy->kind, copy->to, found->name, found->value, found->expires_ms);
    copy->bytes += found->name.len + found->value.len;
    return ++copy->count < COPIED_MAX && copy->bytes < (48u << 20);
}

/* What is copied is read before it is planned: a walk would meet its own. */
static bool copy_key(cake__resp_call_t *call, cake_slice_t from, cake_slice_t to)
{
    uint64_t expires_ms;
    cake__string_t string;
    cake__key_kind_t kind = cake__key_kind(call->plan, from);
    (void)cake__key_expires(call->plan, from, &expires_ms);
    if (kind == CAKE__KEY_STRING) {
        cake__string_get(call->plan, from, &string);
        (void)cake__key_delete(call->plan, to);
        cake__string_set(call->plan, to, string.text, expires_ms);
        return true;
    }
    copy_t copy = {.call = call, .kind = kind, .to = to};
    if (cake__elements_count(call->plan, kind, from) >= COPIED_MAX) {
        cake__reply_error(&call->reply, "ERR it has more than %u elements, which is too many to move at once",
                          COPIED_MAX);
        return false;
    }
    (void)cake__key_delete(call->plan, to);
    cake__elements_walk(call->plan, kind, from, NULL, 0, on_copied, &copy);
    if (expires_ms != 0)
        cake__key_expire(call->plan, to, expires_ms);
    return true;
}

static bool is_missing(cake__resp_call_t *call, cake_slice_t key)
{
    if (cake__key_kind(call->plan, key) != CAKE__KEY_NONE)
        return false;
    cake__reply_error(&call->reply, "ERR no such key");
    return true;
}

static void run_rename(cake__resp_call_t *call)
{
    if (is_missing(call, call->words[1]))
        return;
    if (!cake__slice_equal(call->words[1], call->words[2])) {
        if (!copy_key(call, call->words[1], call->words[2]))
            return;
        (void)cake__key_delete(call->plan, call->words[1]);
        cake__notify(call, 'g', "rename_from", call->words[1]);
        cake__notify(call, 'g', "rename_to", call->words[2]);
    }
    cake__reply_status(&call->reply, "OK");
}

static void run_renamenx(cake__resp_call_t *call)
{
    if (is_missing(call, call->words[1]))
        return;
    bool is_there = cake__key_kind(call->plan, call->words[2]) != CAKE__KEY_NONE;
    if (!is_there) {
        if (!copy_key(call, call->words[1], call->words[2]))
            return;
        (void)cake__key_delete(call->plan, call->words[1]);
    }
    cake__reply_integer(&call->reply, !is_there);
}

static void run_copy(cake__resp_call_t *call)
{
    bool replaces = false;
    int64_t db = call->client->db;
    for (size_t i = 3; i < call->count; i++) {
        if (cake__word_is(call->words[i], "replace")) {
            replaces = true;
        } else if (cake__word_is(call->words[i], "db") && i + 1 < call->count) {
            if (!cake__word_integer(call, call->words[++i], &db))
                return;
        } else {
            cake__syntax_error(call);
            return;
        }
    }
    if (db != (int64_t)call->client->db) {
        cake__reply_error(&call->reply, "ERR keys are copied within one database only");
        return;
    }
    if (cake__slice_equal(call->words[1], call->words[2])) {
        cake__reply_error(&call->reply, "ERR source and destination objects are the same");
        return;
    }
    bool may = cake__key_kind(call->plan, call->words[1]) != CAKE__KEY_NONE &&
               (replaces || cake__key_kind(call->plan, call->words[2]) == CAKE__KEY_NONE);
    if (!may || copy_key(call, call->words[1], call->words[2]))
        cake__reply_integer(&call->reply, may);
}

static bool on_measured(void *arg, const cake__element_t *found)
{
    *(uint64_t *)arg += found->name.len + found->value.len + ELEMENT_BYTES;
    return true;
}

/* What a key takes in memory, some 200 bytes for each record beside its own. */
static void run_memory(cake__resp_call_t *call)
{
    cake__string_t string;
    uint64_t bytes = ELEMENT_BYTES;
    if (call->count < 3 || !cake__word_is(call->words[1], "usage")) {
        cake__syntax_error(call);
        return;
    }
    cake__key_kind_t kind = cake__key_kind(call->plan, call->words[2]);
    if (kind == CAKE__KEY_NONE) {
        cake__reply_null(&call->reply);
        return;
    }
    cake__string_get(call->plan, call->words[2], &string);
    if (kind == CAKE__KEY_STRING)
        bytes += call->words[2].len + string.text.len;
    else
        cake__elements_walk(call->plan, kind, call->words[2], NULL, 0, on_measured, &bytes);
    cake__reply_integer(&call->reply, (int64_t)bytes);
}

static void run_object(cake__resp_call_t *call)
{
    static const char *const names[] = {"", "embstr", "hashtable", "hashtable", "skiplist", "quicklist"};
    int64_t number;
    if (call->count != 3) {
        cake__syntax_error(call);
        return;
    }
    cake__key_kind_t kind = cake__key_kind(call->plan, call->words[2]);
    if (kind == CAKE__KEY_NONE) {
        cake__reply_null(&call->reply);
    } else if (cake__word_is(call->words[1], "encoding")) {
        cake__string_t string;
        cake__string_get(call->plan, call->words[2], &string);
        bool is_number = string.is_there && cake__resp_integer(string.text, &number);
        cake__reply_text(&call->reply, is_number ? "int" : string.text.len > 44 ? "raw" : names[kind]);
    } else if (cake__word_is(call->words[1], "refcount")) {
        cake__reply_integer(&call->reply, 1);
    } else if (cake__word_is(call->words[1], "idletime") || cake__word_is(call->words[1], "freq")) {
        cake__reply_integer(&call->reply, 0);
    } else {
        cake__syntax_error(call);
    }
}

const cake__command_t cake__key_commands[] = {
    {"copy", run_copy, -3, CAKE__COMMAND_WRITES, 1, 2, 1},
    {"dbsize", run_dbsize, 1, 0, 0, 0, 0},
    {"del", run_del, -2, CAKE__COMMAND_WRITES, 1, -1, 1},
    {"exists", run_exists, -2, 0, 1, -1, 1},
    {"expire", run_expire, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"expireat", run_expireat, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"expiretime", run_expiretime, 2, 0, 1, 1, 1},
    {"keys", run_keys, 2, 0, 0, 0, 0},
    {"memory", run_memory, -2, 0, 2, 2, 1},
    {"object", run_object, -2, 0, 2, 2, 1},
    {"persist", run_persist, 2, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"pexpire", run_pexpire, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"pexpireat", run_pexpireat, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"pexpiretime", run_pexpiretime, 2, 0, 1, 1, 1},
    {"pttl", run_pttl, 2, 0, 1, 1, 1},
    {"randomkey", run_randomkey, 1, 0, 0, 0, 0},
    {"rename", run_rename, 3, CAKE__COMMAND_WRITES, 1, 2, 1},
    {"renamenx", run_renamenx, 3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 2, 1},
    {"scan", run_scan, -2, 0, 0, 0, 0},
    {"touch", run_exists, -2, 0, 1, -1, 1},
    {"ttl", run_ttl, 2, 0, 1, 1, 1},
    {"type", run_type, 2, 0, 1, 1, 1},
    {"unlink", run_del, -2, CAKE__COMMAND_WRITES, 1, -1, 1},
    {NULL},
};
