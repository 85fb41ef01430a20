/* COMMAND: what there is, for clients that look for the keys among its words. */
#include "resp/clients/rights.h"
#include "resp/clients/session.h"

static bool is_supported(const cake__listed_t *listed)
{
    return listed != NULL && listed->command != NULL && (listed->flags & CAKE__COMMAND_UNSUPPORTED) == 0;
}

static size_t count_supported(const cake__commands_t *table)
{
    size_t count = 0;
    for (size_t i = 0; i < CAKE__COMMAND_PLACES; i++)
        count += is_supported(&table->places[i]);
    return count;
}

static void describe(const cake__reply_t *reply, const cake__listed_t *listed)
{
    if (!is_supported(listed)) {
        cake__reply_null_array(reply);
        return;
    }
    const cake__command_t *command = listed->command;
    bool is_counted = (listed->flags & (CAKE__COMMAND_COUNTED | CAKE__COMMAND_STREAM_KEYS)) != 0,
         stores = (listed->flags & CAKE__COMMAND_STORES) != 0;
    bool reads = cake__only_reads(listed);
    bool writes = (listed->flags & CAKE__COMMAND_WRITES) != 0, is_admins = (listed->flags & CAKE__COMMAND_ADMIN) != 0;
    const char *const flags[] = {
        writes ? "write" : NULL,
        reads ? "readonly" : NULL,
        is_admins ? "admin" : NULL,
        strstr(command->name, "publish") != NULL || strstr(command->name, "subscribe") != NULL ? "pubsub" : NULL,
        (listed->flags & (CAKE__COMMAND_STATE | CAKE__COMMAND_NO_SCRIPT)) != 0 ? "noscript" : NULL,
        cake__needs_data(listed) ? NULL : "loading",
        (listed->flags & CAKE__COMMAND_OPEN) != 0 ? "no_auth" : NULL,
        is_counted || (listed->flags & CAKE__COMMAND_ANY_KEY) != 0 ? "movablekeys" : NULL};
    const char *const categories[] = {writes ? "@write" : NULL, reads ? "@read" : NULL, is_admins ? "@admin" : NULL};
    cake__reply_array(reply, 10);
    cake__reply_text(reply, command->name);
    cake__reply_integer(reply, command->words);
    cake__reply_flags(reply, flags, CAKE_COUNT_OF(flags));
    cake__reply_integer(reply, is_counted ? stores : command->first);
    cake__reply_integer(reply, is_counted ? stores : command->last);
    cake__reply_integer(reply, is_counted ? stores : command->step);
    cake__reply_flags(reply, categories, CAKE_COUNT_OF(categories));
    for (int i = 0; i < 3; i++) /* tips, specifications of keys, subcommands */
        cake__reply_array(reply, 0);
}

static void run_info(cake__resp_call_t *call)
{
    cake__commands_t *table = &call->client->server->table;
    cake__reply_array(&call->reply, call->count > 2 ? call->count - 2 : count_supported(table));
    for (size_t i = 2; i < call->count; i++)
        describe(&call->reply, cake__listed_find(table, call->words[i]));
    for (size_t i = 0; i < CAKE__COMMAND_PLACES && call->count <= 2; i++)
        if (is_supported(&table->places[i]))
            describe(&call->reply, &table->places[i]);
}

static void run_count(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)count_supported(&call->client->server->table));
}

/* Returns the command's group in the manual of Redis. The first row with a matching pattern applies. */
static const char *group_of(const cake__listed_t *listed)
{
    static const struct {
        const char *group, *patterns;
    } rows[] = {{"connection", "auth client echo hello ping quit reset select"},
                {"cluster", "readonly readwrite"},
                {"sentinel", "sentinel"},
                {"server", "acl command config dbsize flush* info latency memory monitor role slowlog swapdb time "
                           "lastsave *save bgrewriteaof debug"},
                {"transactions", "discard exec multi *watch"},
                {"scripting", "eval* fcall* function script"},
                {"pubsub", "*subscribe *publish pubsub"},
                {"generic", "copy del dump exists expire* keys move object persist pexpire* pttl randomkey rename* "
                            "restore scan sort* touch ttl type unlink wait*"},
                {"bitmap", "bit* [gs]etbit"},
                {"string", "append decr* delifeq incr* lcs [gs]et* [mp][gs]et* strlen substr"},
                {"geo", "geo*"},
                {"hyperloglog", "pf*"},
                {"stream", "x*"},
                {"hash", "h*"},
                {"set", "s*"},
                {"sorted-set", "z* bz*"},
                {"list", "[lr]* b[lr]*"}};
    for (size_t i = 0; i < CAKE_COUNT_OF(rows); i++) {
        for (const char *pattern = rows[i].patterns; *pattern != '\0'; pattern += *pattern == ' ') {
            const size_t len = strcspn(pattern, " ");
            if (cake__glob(cake__slice(pattern, len), cake__slice_str(listed->command->name)))
                return rows[i].group;
            pattern += len;
        }
    }
    return "server";
}

/* The server has no descriptions of arguments. redis-cli asks for the documentation of all commands, and uses its own,
 * complete help only if that request fails. */
static void run_docs(cake__resp_call_t *call)
{
    cake__commands_t *table = &call->client->server->table;
    size_t count = 0;
    if (call->count == 2) {
        cake__reply_error(&call->reply, "ERR COMMAND DOCS requires command names on this server");
        return;
    }
    for (size_t i = 2; i < call->count; i++)
        count += is_supported(cake__listed_find(table, call->words[i]));
    cake__reply_map(&call->reply, count);
    for (size_t i = 2; i < call->count; i++) {
        const cake__listed_t *listed = cake__listed_find(table, call->words[i]);
        if (!is_supported(listed))
            continue;
        cake__reply_text(&call->reply, listed->command->name);
        cake__reply_map(&call->reply, 1);
        cake__reply_pair(&call->reply, "group", group_of(listed));
    }
}

void cake__reply_names(cake__resp_call_t *call, bool (*fits)(const cake__listed_t *listed, cake_slice_t word),
                       cake_slice_t word)
{
    const cake__listed_t *places = call->client->server->table.places;
    size_t count = 0;
    for (size_t i = 0; i < CAKE__COMMAND_PLACES; i++)
        count += is_supported(&places[i]) && fits(&places[i], word);
    cake__reply_array(&call->reply, count);
    for (size_t i = 0; i < CAKE__COMMAND_PLACES; i++)
        if (is_supported(&places[i]) && fits(&places[i], word))
            cake__reply_text(&call->reply, places[i].command->name);
}

static bool is_named(const cake__listed_t *listed, cake_slice_t pattern)
{
    return cake__name_fits(pattern, listed->command->name);
}

static void run_list(cake__resp_call_t *call)
{
    bool has_filter = call->count == 5 && cake__word_is(call->words[2], "filterby");
    if (call->count == 2)
        cake__reply_names(call, is_named, cake__slice_str("*"));
    else if (has_filter && cake__word_is(call->words[3], "pattern"))
        cake__reply_names(call, is_named, call->words[4]);
    else if (has_filter && cake__word_is(call->words[3], "aclcat"))
        cake__reply_names(call, cake__is_of_category, call->words[4]);
    else if (has_filter && cake__word_is(call->words[3], "module"))
        cake__reply_array(&call->reply, 0);
    else
        cake__syntax_error(call);
}

static void run_getkeys(cake__resp_call_t *call)
{
    const cake_slice_t *words = call->words + 2;
    const cake__command_t *command = cake__command_find(&call->client->server->table, words[0]);
    size_t count = call->count - 2, keys = 0;
    if (command == NULL || !cake__words_fit(command->words, count)) {
        cake__reply_error(&call->reply, command == NULL ? "ERR Invalid command specified"
                                                        : "ERR Invalid number of arguments specified for command");
        return;
    }
    for (size_t at = 0; (at = cake__command_key(command, words, count, at)) != 0;)
        keys++;
    if (keys == 0 && (command->flags & (CAKE__COMMAND_COUNTED | CAKE__COMMAND_STREAM_KEYS)) == 0) {
        cake__reply_error(&call->reply, "ERR The command has no key arguments");
        return;
    }
    cake__reply_array(&call->reply, keys);
    for (size_t at = 0; (at = cake__command_key(command, words, count, at)) != 0;)
        cake__reply_bulk(&call->reply, words[at]);
}

static void run_command(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {
        {"count", run_count, 2, false}, {"docs", run_docs, -2, false}, {"getkeys", run_getkeys, -3, false},
        {"info", run_info, -2, false},  {"list", run_list, -2, false}, {NULL},
    };
    if (call->count == 1)
        run_info(call);
    else
        cake__run_subcommand(call, "command", rows);
}

const cake__command_t cake__about_commands[] = {
    {"command", run_command, -1, CAKE__COMMAND_NO_DATA, 0, 0, 0},
    {NULL},
};
