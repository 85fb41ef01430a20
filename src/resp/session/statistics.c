#include "resp/session/address.h"
#include "resp/session/statistics.h"

#include "resp/session/context.h"

#include "resp/session/channels.h"

#define ARGUMENTS_KEPT 32u  /* SLOWLOG keeps this many arguments of a command. */
#define BYTES_KEPT     128u /* SLOWLOG keeps this many bytes of an argument. */

typedef struct slow {
    cake__list_t link;
    size_t len;
    uint8_t reply[]; /* The entry is encoded as SLOWLOG GET returns it. */
} slow_t;

void cake__statistics_init(cake__statistics_t *statistics)
{
    *statistics = (cake__statistics_t){.slow_us = 10000, .slow_max = 128};
    cake__list_init(&statistics->slow);
}

void cake__statistics_reset(cake__resp_context_t *context)
{
    context->statistics.commands = context->statistics.errors = 0;
    context->statistics.expired_keys = 0;
    memset(context->statistics.codes, 0, sizeof context->statistics.codes);
    for (size_t i = 0; i < CAKE__COMMAND_SLOTS; i++) {
        cake__command_slot_t *slot = &context->runtime.table.slots[i];
        slot->calls = slot->ns = slot->rejected = slot->failed = 0;
    }
}

static cake_slice_t shown_argument(const cake__resp_call_t *call, size_t at)
{
    bool is_secret =
        at > 0 && (cake__has_flag(call, CMD_SENSITIVE) || cake__arg_is(call->argv[at - 1], "requirepass") ||
                   cake__arg_is(call->argv[at - 1], "masterauth"));
    return is_secret ? cake__slice_str("(redacted)") : call->argv[at];
}

/* ---- INFO -------------------------------------------------------------------------------------------------------- */

void cake__info_put(cake__buf_t *text, const char *name, uint64_t number)
{
    cake__put_text(text, "%s:%llu\r\n", name, (unsigned long long)number);
}

void cake__info_put_size(cake__buf_t *text, const char *name, uint64_t bytes)
{
    cake__info_put(text, name, bytes);
    cake__put_text(text, "%s_human:%.2fM\r\n", name, (double)bytes / (1 << 20));
}

bool cake__info_includes(const cake__resp_call_t *call, const char *section)
{
    const bool is_default = strcmp(section, "commandstats") != 0;
    bool is_named = call->argc == 1 && is_default;
    for (const cake_slice_t *arg = call->argv + 1; arg < call->argv + call->argc; arg++)
        is_named |= cake__arg_is(*arg, section) || cake__arg_is(*arg, "all") || cake__arg_is(*arg, "everything") ||
                    (is_default && cake__arg_is(*arg, "default"));
    return is_named;
}

/* ---- SLOWLOG ------------------------------------------------------------------------------------------------------*/

void cake__slowlog_trim(cake__resp_context_t *context, uint64_t count)
{
    for (; context->statistics.slow_count > count; context->statistics.slow_count--) {
        slow_t *oldest = CAKE_CONTAINER_OF(context->statistics.slow.prev, slow_t, link);
        cake__list_remove(&oldest->link);
        cake__free(context->alloc, oldest);
    }
}

static void put_arguments(const cake__reply_t *to, const cake__resp_call_t *call)
{
    size_t count = (size_t)cake__min_u64(call->argc, ARGUMENTS_KEPT);
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    cake__reply_array(to, count);
    for (size_t i = 0; i < count; i++) {
        const cake_slice_t arg = shown_argument(call, i);
        if (i + 1 == count && count < call->argc) {
            cake__put_text(&text, "... (%zu more arguments)", call->argc - i);
        } else {
            cake__put_bytes(&text, arg.data, (size_t)cake__min_u64(arg.len, BYTES_KEPT));
            if (arg.len > BYTES_KEPT)
                cake__put_text(&text, "... (%zu more bytes)", arg.len - BYTES_KEPT);
        }
        cake__reply_buffer(to, &text);
    }
}

static CAKE__NOINLINE void keep_slow(const cake__resp_call_t *call, uint64_t us)
{
    cake__resp_context_t *context = cake__session_of(call)->context;
    cake__statistics_t *statistics = &context->statistics;
    char addr[CAKE__SESSION_ADDRESS_TEXT];
    cake__buf_t entry;
    const cake__reply_t to = {.out = &entry, .version = 2};
    cake__buf_init(&entry, context->alloc);
    cake__session_format_address(cake__session_of(call), &cake__session_of(call)->peer, addr);
    cake__reply_array(&to, 6);
    cake__reply_integer(&to, (int64_t)statistics->slow_id++);
    cake__reply_integer(&to, (int64_t)(call->txn->now_ms / 1000));
    cake__reply_integer(&to, (int64_t)us);
    put_arguments(&to, call);
    cake__reply_pair(&to, addr, cake__session_of(call)->name);
    slow_t *slow = entry.err != 0 ? NULL : cake__malloc(context->alloc, sizeof *slow + entry.len);
    if (slow != NULL) {
        slow->len = entry.len;
        memcpy(slow->reply, entry.data, entry.len);
        cake__list_init(&slow->link);
        cake__list_push_front(&statistics->slow, &slow->link);
        statistics->slow_count++;
        cake__slowlog_trim(context, (uint64_t)statistics->slow_max);
    }
    cake__buf_free(&entry);
}

static void get_slow(cake__resp_call_t *call)
{
    const cake__statistics_t *statistics = &cake__session_of(call)->context->statistics;
    int64_t most = 10;
    if (call->argc > 3 || (call->argc == 3 && (!cake__resp_integer(call->argv[2], &most) || most < -1))) {
        cake__reply_error(&call->reply, "ERR count should be greater than or equal to -1");
        return;
    }
    size_t count = (size_t)cake__min_u64((uint64_t)most, statistics->slow_count);
    cake__reply_array(&call->reply, count);
    for (cake__list_t *link = statistics->slow.next; count-- > 0; link = link->next) {
        const slow_t *slow = CAKE_CONTAINER_OF(link, slow_t, link);
        cake__put_bytes(call->reply.out, slow->reply, slow->len);
    }
}

static void count_slow(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)cake__session_of(call)->context->statistics.slow_count);
}

static void reset_slow(cake__resp_call_t *call)
{
    cake__slowlog_trim(cake__session_of(call)->context, 0);
    cake__reply_ok(&call->reply);
}

/* ---- MONITOR ------------------------------------------------------------------------------------------------------*/

static void put_quoted(cake__buf_t *text, cake_slice_t arg)
{
    static const char bytes[] = "\\\"\n\r\t\a\b", names[] = "\\\"nrtab";
    cake__put_bytes(text, " \"", 2);
    for (size_t i = 0; i < arg.len; i++) {
        uint8_t c = ((const uint8_t *)arg.data)[i];
        const char *known = c == 0 ? NULL : strchr(bytes, c);
        if (known != NULL)
            cake__put_text(text, "\\%c", names[known - bytes]);
        else if (c < ' ' || c > '~')
            cake__put_text(text, "\\x%02x", c);
        else
            cake__put_u8(text, c);
    }
    cake__put_u8(text, '"');
}

static CAKE__NOINLINE void publish_command(cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    char addr[CAKE__SESSION_ADDRESS_TEXT] = "lua";
    cake__buf_t text;
    if (call->reply.out == &session->out && session->socket_path != NULL)
        (void)snprintf(addr, sizeof addr, "unix:%s", session->socket_path);
    else if (call->reply.out == &session->out)
        cake_addr_format(&session->peer, addr);
    cake__buf_init(&text, call->txn->alloc);
    cake__put_text(&text, "+%llu.%03u000 [%u %s]", (unsigned long long)(call->txn->now_ms / 1000),
                   (unsigned)(call->txn->now_ms % 1000), session->state.db, addr);
    for (size_t i = 0; i < call->argc; i++)
        put_quoted(&text, shown_argument(call, i));
    cake__put_bytes(&text, "\r\n", 2);
    if (text.err == 0)
        cake__message_add(session->context, &(cake__message_t){.kind = CAKE__MONITOR, .text = cake__buf_slice(&text)});
    cake__buf_free(&text);
}

void cake__monitor(cake__resp_call_t *call)
{
    if (cake__session_of(call)->context->interests.counts[CAKE__MONITOR] > 0 && !cake__has_flag(call, CMD_ADMIN))
        publish_command(call);
}

static void run_monitor(cake__resp_call_t *call)
{
    if (cake__interest_add(cake__session_of(call), CAKE__MONITOR, cake__slice("", 0), 0) != NULL)
        cake__reply_ok(&call->reply);
    else
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
}

/* ---- Counting ---------------------------------------------------------------------------------------------------- */

bool cake__count_error(cake__resp_context_t *context, const cake__buf_t *out, size_t reply_start)
{
    cake__statistics_t *statistics = &context->statistics;
    char code[sizeof statistics->codes[0].code] = "";
    if (reply_start >= out->len || out->data[reply_start] != '-')
        return false;
    const uint8_t *at = out->data + reply_start + 1, *end = out->data + out->len;
    for (size_t i = 0; i + 1 < sizeof code && at + i < end && ((at[i] >= 'A' && at[i] <= 'Z') || at[i] == '_'); i++)
        code[i] = (char)at[i];
    statistics->errors++;
    for (size_t i = 0; i < CAKE__ERROR_CODES && code[0] != '\0'; i++) {
        if (statistics->codes[i].count == 0 || strcmp(statistics->codes[i].code, code) == 0) {
            memcpy(statistics->codes[i].code, code, sizeof code);
            statistics->codes[i].count++;
            break;
        }
    }
    return true;
}

/* Looking a key up again in the store could cost a disk read, so the reply decides whether a read was a hit. A null or
 * an empty collection is a miss. A number or a status, as from EXISTS or TYPE, is neither a hit nor a miss. */
static void count_read(const cake__resp_call_t *call, size_t reply_start)
{
    cake__statistics_t *statistics = &cake__session_of(call)->context->statistics;
    if (call->hits + call->misses > 0) {
        cake__stat_add(&statistics->keyspace_hits, call->hits);
        cake__stat_add(&statistics->keyspace_misses, call->misses);
        return;
    }
    if (call->reply.out->len < reply_start + 2 || !cake__has_keys(call->command))
        return;
    const uint8_t type = call->reply.out->data[reply_start], length = call->reply.out->data[reply_start + 1];
    if (type == ':' || type == '+')
        return;
    const bool is_null = type == '_' || (length == '-' && type != ','); /* RESP2 gives a null the length -1. */
    const bool is_empty = length == '0' && (type == '*' || type == '%' || type == '~');
    cake__stat_add(is_null || is_empty ? &statistics->keyspace_misses : &statistics->keyspace_hits, 1);
}

void cake__count_command(cake__resp_call_t *call, cake__command_slot_t *slot, size_t reply_start)
{
    cake__resp_context_t *context = cake__session_of(call)->context;
    uint64_t now_ns = cake__now_ns(context->store->env), ns = now_ns - context->phase.now_ns;
    context->phase.now_ns = now_ns;
    context->statistics.commands++;
    cake__stat_add(&slot->calls, 1);
    cake__stat_add(&slot->ns, ns);
    const cake__buf_t *out = call->reply.out;
    if (reply_start < out->len && out->data[reply_start] == '-') {
        cake__stat_add(&slot->failed, 1);
        if (!call->is_error_counted)
            cake__count_error(context, out, reply_start);
    } else if (!context->dbs[cake__session_of(call)->state.db].capabilities.has_dataset &&
               cake__only_reads(call->command)) {
        count_read(call, reply_start);
    }
    if (ns / 1000 >= (uint64_t)context->statistics.slow_us)
        keep_slow(call, ns / 1000);
    if (!cake__runs_scripts(call->command) && cake__session_of(call)->state.blocked_until_ms == 0)
        cake__monitor(call);
}

/* clang-format off */
static const cake__command_t slowlog_subcommands[] = {
    {"get", get_slow, -2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "[count]", "Returns the latest slow commands.", .categories = ACL_ADMIN},
    {"len", count_slow, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Counts the recorded slow commands.", .categories = ACL_ADMIN},
    {"reset", reset_slow, 2, CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Discards the recorded slow commands.", .categories = ACL_ADMIN},
    HELP_SUBCOMMAND(GROUP_SERVER),
    {NULL},
};

const cake__command_t cake__statistics_commands[] = {
    {"monitor", run_monitor, 1, CMD_ON_LOOP | CMD_NO_BATCH | CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Streams the commands of this node's clients.", .categories = ACL_ADMIN},
    {"slowlog", cake__run_subcommand, -2, CMD_ON_LOOP | CMD_ADMIN, GROUP_SERVER, NO_KEYS,
     "", "Inspects the slow commands of this node.", .subcommands = slowlog_subcommands},
    {NULL},
};
/* clang-format on */
