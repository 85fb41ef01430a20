#include "resp/clients/statistics.h"

#include "resp/server.h"
#include "store/histogram.h"
#include "types/engine/direct.h"

#define WORDS_KEPT 32u  /* of a slow command */
#define BYTES_KEPT 128u /* of each */

typedef struct slow {
    cake__list_t link;
    size_t len;
    uint8_t answer[]; /* its part of SLOWLOG GET */
} slow_t;

void cake__statistics_init(cake__statistics_t *statistics)
{
    *statistics = (cake__statistics_t){.slow_us = 10000, .slow_max = 128};
    cake__list_init(&statistics->slow);
}

void cake__statistics_reset(cake__resp_server_t *server)
{
    server->statistics.commands = server->statistics.errors = 0;
    server->rejected = server->bytes_in = server->bytes_out = server->news.expired_keys = 0;
    memset(server->statistics.codes, 0, sizeof server->statistics.codes);
    for (size_t i = 0; i < CAKE__COMMAND_SLOTS; i++) {
        cake__command_slot_t *slot = &server->runtime.table.slots[i];
        slot->calls = slot->ns = slot->rejected = slot->failed = 0;
    }
}

void cake__count_lookups(const cake__resp_call_t *call)
{
    cake__statistics_t *statistics = &cake__client_of(call)->server->statistics;
    const cake__direct_t *direct = call->txn->direct;
    if (direct == NULL || !cake__only_reads(call->command))
        return;
    const cake__key_table_t *table = &direct->dataset->dbs[direct->db]->objects;
    if (call->command->keys[0].last == -1 && call->argc > 2 && cake__key_table_is_large(table))
        cake__key_table_prefetch(table, call->argv + 1, (size_t)cake__min_u64(call->argc - 1, CAKE__PREFETCHED_KEYS));
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        const cake__object_t *object = cake__dataset_find(direct->dataset, direct->db, call->argv[at]);
        const bool is_hit = object != NULL && (object->expires_ms == 0 || object->expires_ms > call->txn->now_ms);
        cake__stat_add(is_hit ? &statistics->keyspace_hits : &statistics->keyspace_misses, 1);
    }
}

static cake_slice_t shown_word(const cake__resp_call_t *call, size_t at)
{
    bool is_secret =
        at > 0 && (cake__has_flag(call, CMD_SENSITIVE) || cake__arg_is(call->argv[at - 1], "requirepass") ||
                   cake__arg_is(call->argv[at - 1], "masterauth"));
    return is_secret ? cake__slice_str("(redacted)") : call->argv[at];
}

/* ---- SLOWLOG ------------------------------------------------------------------------------------------------------*/

void cake__slow_keep(cake__resp_server_t *server, uint64_t count)
{
    for (; server->statistics.slow_count > count; server->statistics.slow_count--) {
        slow_t *oldest = CAKE_CONTAINER_OF(server->statistics.slow.prev, slow_t, link);
        cake__list_remove(&oldest->link);
        cake__free(server->alloc, oldest);
    }
}

static void put_words(const cake__reply_t *to, const cake__resp_call_t *call)
{
    size_t count = (size_t)cake__min_u64(call->argc, WORDS_KEPT);
    cake__buf_t text;
    cake__buf_init(&text, call->txn->alloc);
    cake__reply_array(to, count);
    for (size_t i = 0; i < count; i++) {
        const cake_slice_t word = shown_word(call, i);
        if (i + 1 == count && count < call->argc) {
            cake__put_text(&text, "... (%zu more arguments)", call->argc - i);
        } else {
            cake__put_bytes(&text, word.data, (size_t)cake__min_u64(word.len, BYTES_KEPT));
            if (word.len > BYTES_KEPT)
                cake__put_text(&text, "... (%zu more bytes)", word.len - BYTES_KEPT);
        }
        cake__reply_buffer(to, &text);
    }
}

static void keep_slow(const cake__resp_call_t *call, uint64_t us)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    cake__statistics_t *statistics = &server->statistics;
    char addr[CAKE_ADDR_TEXT_MAX];
    cake__buf_t answer;
    const cake__reply_t to = {.out = &answer, .version = 2};
    cake__buf_init(&answer, server->alloc);
    cake_addr_format(&cake__client_of(call)->peer, addr);
    cake__reply_array(&to, 6);
    cake__reply_integer(&to, (int64_t)statistics->slow_id++);
    cake__reply_integer(&to, (int64_t)(call->txn->now_ms / 1000));
    cake__reply_integer(&to, (int64_t)us);
    put_words(&to, call);
    cake__reply_pair(&to, addr, cake__client_of(call)->name);
    slow_t *slow = answer.err != 0 ? NULL : cake__malloc(server->alloc, sizeof *slow + answer.len);
    if (slow != NULL) {
        slow->len = answer.len;
        memcpy(slow->answer, answer.data, answer.len);
        cake__list_init(&slow->link);
        cake__list_push_front(&statistics->slow, &slow->link);
        statistics->slow_count++;
        cake__slow_keep(server, (uint64_t)statistics->slow_max);
    }
    cake__buf_free(&answer);
}

static void get_slow(cake__resp_call_t *call)
{
    const cake__statistics_t *statistics = &cake__client_of(call)->server->statistics;
    int64_t most = 10;
    if (call->argc > 3 || (call->argc == 3 && (!cake__resp_integer(call->argv[2], &most) || most < -1))) {
        cake__reply_error(&call->reply, "ERR count should be greater than or equal to -1");
        return;
    }
    size_t count = (size_t)cake__min_u64((uint64_t)most, statistics->slow_count);
    cake__reply_array(&call->reply, count);
    for (cake__list_t *link = statistics->slow.next; count-- > 0; link = link->next) {
        const slow_t *slow = CAKE_CONTAINER_OF(link, slow_t, link);
        cake__put_bytes(call->reply.out, slow->answer, slow->len);
    }
}

static void count_slow(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)cake__client_of(call)->server->statistics.slow_count);
}

static void reset_slow(cake__resp_call_t *call)
{
    cake__slow_keep(cake__client_of(call)->server, 0);
    cake__reply_ok(&call->reply);
}

/* ---- MONITOR ------------------------------------------------------------------------------------------------------*/

static void put_quoted(cake__buf_t *text, cake_slice_t word)
{
    static const char bytes[] = "\\\"\n\r\t\a\b", names[] = "\\\"nrtab";
    cake__put_bytes(text, " \"", 2);
    for (size_t i = 0; i < word.len; i++) {
        uint8_t c = ((const uint8_t *)word.data)[i];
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

void cake__monitor(cake__resp_call_t *call)
{
    const cake__resp_client_t *client = cake__client_of(call);
    char addr[CAKE_ADDR_TEXT_MAX] = "lua";
    cake__buf_t text;
    if (client->server->interests.counts[CAKE__MONITOR] == 0 || cake__has_flag(call, CMD_ADMIN))
        return;
    if (call->reply.out == &client->out)
        cake_addr_format(&client->peer, addr);
    cake__buf_init(&text, call->txn->alloc);
    cake__put_text(&text, "+%llu.%03u000 [%u %s]", (unsigned long long)(call->txn->now_ms / 1000),
                   (unsigned)(call->txn->now_ms % 1000), client->db, addr);
    for (size_t i = 0; i < call->argc; i++)
        put_quoted(&text, shown_word(call, i));
    cake__put_bytes(&text, "\r\n", 2);
    if (text.err == 0)
        cake__message_add(client->server, &(cake__message_t){.kind = CAKE__MONITOR, .text = cake__buf_slice(&text)});
    cake__buf_free(&text);
}

static void run_monitor(cake__resp_call_t *call)
{
    if (cake__interest_add(cake__client_of(call), CAKE__MONITOR, cake__slice("", 0), 0) != NULL)
        cake__reply_ok(&call->reply);
    else
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
}

/* ---- counting -----------------------------------------------------------------------------------------------------*/

bool cake__count_error(cake__resp_server_t *server, const cake__buf_t *out, size_t answer)
{
    cake__statistics_t *statistics = &server->statistics;
    char code[sizeof statistics->codes[0].code] = "";
    if (answer >= out->len || out->data[answer] != '-')
        return false;
    const uint8_t *at = out->data + answer + 1, *end = out->data + out->len;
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
static void count_read(const cake__resp_call_t *call, size_t answer)
{
    cake__statistics_t *statistics = &cake__client_of(call)->server->statistics;
    if (call->hits + call->misses > 0) {
        cake__stat_add(&statistics->keyspace_hits, call->hits);
        cake__stat_add(&statistics->keyspace_misses, call->misses);
        return;
    }
    if (call->reply.out->len < answer + 2 || !cake__has_keys(call->command))
        return;
    const uint8_t type = call->reply.out->data[answer], length = call->reply.out->data[answer + 1];
    if (type == ':' || type == '+')
        return;
    const bool is_null = type == '_' || (length == '-' && type != ','); /* RESP2 gives a null the length -1. */
    const bool is_empty = length == '0' && (type == '*' || type == '%' || type == '~');
    cake__stat_add(is_null || is_empty ? &statistics->keyspace_misses : &statistics->keyspace_hits, 1);
}

void cake__latency_start(cake__resp_client_t *client)
{
    if (client->arrived_ns == 0)
        client->arrived_ns = cake__now_ns(client->server->store->env);
}

/* The clock is read per batch of commands, not per command. The rest of a pipeline is timed from the end of the
 * previous batch, or the latency of a client that always has commands waiting would grow without limit. */
void cake__latency_record(cake__resp_client_t *client)
{
    const uint64_t answered = client->commands - client->timed_commands;
    const bool is_idle = client->at == client->in.len || client->is_half || client->waits_until_ms != 0;
    if (answered > 0) {
        const uint64_t now_ns = cake__now_ns(client->server->store->env);
        if (client->arrived_ns != 0)
            cake__histogram_record(&client->server->command_duration, now_ns - client->arrived_ns, answered);
        client->timed_commands = client->commands;
        client->arrived_ns = now_ns;
    }
    if (is_idle)
        client->arrived_ns = 0;
}

void cake__count_command(cake__resp_call_t *call, cake__command_slot_t *slot, size_t answer)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    uint64_t now_ns = cake__now_ns(server->store->env), ns = now_ns - server->step.now_ns;
    server->step.now_ns = now_ns;
    server->statistics.commands++;
    cake__stat_add(&slot->calls, 1);
    cake__stat_add(&slot->ns, ns);
    const cake__buf_t *out = call->reply.out;
    if (answer < out->len && out->data[answer] == '-') {
        cake__stat_add(&slot->failed, 1);
        if (!call->is_error_counted)
            cake__count_error(server, out, answer);
    } else if (!server->dbs[cake__client_of(call)->db].is_consistent && cake__only_reads(call->command)) {
        count_read(call, answer);
    }
    if (ns / 1000 >= (uint64_t)server->statistics.slow_us)
        keep_slow(call, ns / 1000);
    if (!cake__runs_scripts(call->command) && cake__client_of(call)->waits_until_ms == 0)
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
