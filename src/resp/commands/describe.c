/* describe.c has COMMAND and ACL CAT, which describe the rows of the commands to clients and tools. */
#include "resp/commands/describe.h"

#include <limits.h>
#include <stdio.h>

#include "base/sort.h"
#include "resp/commands/args.h"
#include "resp/commands/registry.h"
#include "resp/commands/subcommand.h"
#include "resp/commands/syntax.h"

#define NAMES_MAX   4096u      /* A description takes up to 8 KiB, and other clients wait while the reply is written. */
#define KEY_CHANNEL (1u << 16) /* The argument is a shard channel. Only descriptions have this key flag. */

/* The struct identifies a command or a subcommand. */
typedef struct {
    const cake__command_t *container; /* A command has NULL. */
    const cake__command_t *row;
} described_t;

typedef struct {
    char text[64];
} full_name_t;

typedef struct {
    const cake__command_t *rows[CAKE__COMMAND_SLOTS / 2];
    size_t count;
} command_list_t;

/* ---- Finding commands -------------------------------------------------------------------------------------------- */

static full_name_t full_name(described_t command)
{
    full_name_t name;
    if (command.container == NULL)
        snprintf(name.text, sizeof name.text, "%s", command.row->name);
    else
        snprintf(name.text, sizeof name.text, "%s|%s", command.container->name, command.row->name);
    return name;
}

static size_t count_subcommands(const cake__command_t *row)
{
    size_t count = 0;
    while (row->subcommands != NULL && row->subcommands[count].name != NULL)
        count++;
    return count;
}

static int by_group_and_name(const void *a, const void *b)
{
    const cake__command_t *one = *(const cake__command_t *const *)a, *two = *(const cake__command_t *const *)b;
    return one->group != two->group ? (int)one->group - (int)two->group : strcmp(one->name, two->name);
}

static void list_commands(const cake__resp_call_t *call, command_list_t *out)
{
    const cake__command_slot_t *slots = call->caller->runtime->table.slots;
    out->count = 0;
    for (size_t i = 0; i < CAKE__COMMAND_SLOTS; i++) {
        if (slots[i].command != NULL && slots[i].command->group != GROUP_UNSUPPORTED)
            out->rows[out->count++] = slots[i].command;
    }
    cake__sort(out->rows, out->count, sizeof(const cake__command_t *), by_group_and_name);
}

/* Finds a name such as "get" or "client|list". The row of the result is NULL if the name is unknown. */
static described_t find_described(const cake__resp_call_t *call, cake_slice_t name)
{
    const char *bar = name.len == 0 ? NULL : memchr(name.data, '|', name.len);
    const size_t len = bar == NULL ? name.len : (size_t)(bar - (const char *)name.data);
    const cake__command_t *row = cake__command_find(&call->caller->runtime->table, cake__slice(name.data, len));
    if (row == NULL || row->group == GROUP_UNSUPPORTED || (bar != NULL && row->subcommands == NULL))
        return (described_t){NULL, NULL};
    if (bar == NULL)
        return (described_t){NULL, row};
    return (described_t){row, cake__command_search(row->subcommands, cake__slice(bar + 1, name.len - len - 1))};
}

static bool accepts_names(cake__resp_call_t *call)
{
    if (call->argc - 2 > NAMES_MAX)
        cake__reply_error(&call->reply, "ERR too many command names: the limit is %u", NAMES_MAX);
    return call->argc - 2 <= NAMES_MAX;
}

/* ---- Lists of names ---------------------------------------------------------------------------------------------- */

typedef bool (*filter_fn)(described_t command, cake_slice_t arg);

/* Returns the bit of a category, or 0 if the name is unknown. */
static unsigned find_category(cake_slice_t name)
{
    for (unsigned i = 0; cake__acl_category_names[i] != NULL; i++) {
        if (cake__arg_is(name, cake__acl_category_names[i] + 1))
            return 1u << i;
    }
    return 0;
}

static bool matches_category(described_t command, cake_slice_t name)
{
    return (cake__command_categories(command.row) & find_category(name)) != 0;
}

static bool matches_pattern(described_t command, cake_slice_t pattern)
{
    const full_name_t name = full_name(command);
    return cake__glob_match_name(pattern, name.text);
}

/* Counts the commands and subcommands that match. Unless `reply` is NULL, their names are written to it. */
static size_t filter_names(const command_list_t *list, filter_fn matches, cake_slice_t arg, const cake__reply_t *reply)
{
    size_t count = 0;
    for (size_t i = 0; i < list->count; i++) {
        const cake__command_t *row = list->rows[i];
        for (size_t k = 0, subcommands = count_subcommands(row); k <= subcommands; k++) {
            const described_t command =
                k == 0 ? (described_t){NULL, row} : (described_t){row, &row->subcommands[k - 1]};
            if (!matches(command, arg))
                continue;
            const full_name_t name = full_name(command);
            if (reply != NULL)
                cake__reply_text(reply, name.text);
            count++;
        }
    }
    return count;
}

static void reply_names(cake__resp_call_t *call, filter_fn matches, cake_slice_t arg)
{
    command_list_t list;
    list_commands(call, &list);
    cake__reply_array(&call->reply, filter_names(&list, matches, arg, NULL));
    (void)filter_names(&list, matches, arg, &call->reply);
}

static void reply_category_names(const cake__reply_t *reply)
{
    size_t count = 0;
    while (cake__acl_category_names[count] != NULL)
        count++;
    cake__reply_array(reply, count);
    for (size_t i = 0; i < count; i++)
        cake__reply_text(reply, cake__acl_category_names[i] + 1);
}

void cake__run_acl_cat(cake__resp_call_t *call)
{
    if (call->argc == 2)
        reply_category_names(&call->reply);
    else if (call->argc == 3 && find_category(call->argv[2]) != 0)
        reply_names(call, matches_category, call->argv[2]);
    else
        cake__reply_error(&call->reply, "ERR Unknown category '%.*s'", CAKE__QUOTED(call->argv[2]));
}

static void run_list(cake__resp_call_t *call)
{
    const bool has_filter = call->argc == 5 && cake__arg_is(call->argv[2], "filterby");
    if (call->argc == 2)
        reply_names(call, matches_pattern, cake__slice_str("*"));
    else if (has_filter && cake__arg_is(call->argv[3], "pattern"))
        reply_names(call, matches_pattern, call->argv[4]);
    else if (has_filter && cake__arg_is(call->argv[3], "aclcat"))
        reply_names(call, matches_category, call->argv[4]);
    else if (has_filter && cake__arg_is(call->argv[3], "module"))
        cake__reply_array(&call->reply, 0);
    else
        cake__syntax_error(call);
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

/* Replies with the set of the names whose bits are set. The list of names ends with NULL. */
static void reply_bits(const cake__reply_t *reply, unsigned bits, const char *const *names)
{
    const char *present[CHAR_BIT * sizeof bits];
    size_t count = 0;
    for (; names[count] != NULL; count++)
        present[count] = (bits >> count & 1) != 0 ? names[count] : NULL;
    cake__reply_flags(reply, present, count);
}

static void reply_key_flags(const cake__reply_t *reply, unsigned flags)
{
    static const char *const names[] = {"RO", "RW", "OW", "RM", "access", "insert", "update", "delete", NULL};
    if (flags == KEY_CHANNEL)
        cake__reply_flags(reply, (const char *const[]){"not_key"}, 1);
    else
        reply_bits(reply, flags, names);
}

/* The caller writes the fields of the step. */
static void begin_spec_step(const cake__reply_t *reply, const char *name, const char *type, size_t fields)
{
    cake__reply_text(reply, name);
    cake__reply_map(reply, 2);
    cake__reply_pair(reply, "type", type);
    cake__reply_text(reply, "spec");
    cake__reply_map(reply, fields);
}

static void reply_key_spec(const cake__reply_t *reply, const cake__key_spec_t *spec)
{
    const bool has_keyword = spec->search == CAKE__KEYS_BY_KEYWORD, has_count = spec->search == CAKE__KEYS_BY_COUNT;
    cake__reply_map(reply, 3);
    cake__reply_text(reply, "flags");
    reply_key_flags(reply, spec->flags);
    begin_spec_step(reply, "begin_search", has_keyword ? "keyword" : "index", has_keyword ? 2 : 1);
    if (has_keyword)
        cake__reply_pair(reply, "keyword", spec->keyword);
    cake__reply_field(reply, has_keyword ? "startfrom" : "index", spec->first);
    begin_spec_step(reply, "find_keys", has_count ? "keynum" : "range", 3);
    if (has_count) {
        cake__reply_field(reply, "keynumidx", 0);
        cake__reply_field(reply, "firstkey", 1);
        cake__reply_field(reply, "keystep", spec->step);
    } else {
        cake__reply_field(reply, "lastkey", spec->last < 0 ? spec->last : spec->last - spec->first);
        cake__reply_field(reply, "keystep", spec->step);
        cake__reply_field(reply, "limit", has_keyword && spec->last < 0 ? 2 : 0);
    }
}

/* The specification of a container has no flags, and only says where the keys of its subcommands are. */
static void reply_key_specs(const cake__reply_t *reply, const cake__command_t *row)
{
    size_t count = 0;
    while (count < CAKE__KEY_SPECS_MAX && row->keys[count].flags != 0)
        count++;
    cake__reply_array(reply, count);
    for (size_t i = 0; i < count; i++)
        reply_key_spec(reply, &row->keys[i]);
}

/* The first key, last key and step predate key specifications, and cover only the keys at fixed positions. */
static void reply_key_range(const cake__reply_t *reply, const cake__command_t *row)
{
    cake__key_spec_t range = {0};
    for (size_t i = 0; i < CAKE__KEY_SPECS_MAX && row->keys[i].first != 0 && row->keys[i].search == CAKE__KEYS_BY_RANGE;
         i++) {
        range = row->keys[0];
        range.last = row->keys[i].last;
    }
    cake__reply_integer(reply, range.first);
    cake__reply_integer(reply, range.last);
    cake__reply_integer(reply, range.step);
}

static bool has_movable_keys(const cake__command_t *row)
{
    bool are_movable = (row->flags & CMD_ANY_KEY) != 0;
    for (size_t i = 0; i < CAKE__KEY_SPECS_MAX; i++)
        are_movable |= row->keys[i].search != CAKE__KEYS_BY_RANGE;
    return are_movable;
}

static void reply_keys(cake__resp_call_t *call, bool with_flags)
{
    const cake_slice_t *argv = call->argv + 2;
    const size_t argc = call->argc - 2;
    const cake__command_t *command = cake__command_find(&call->caller->runtime->table, argv[0]);
    size_t count = 0;
    if (command == NULL || !cake__arity_fits(command, argc)) {
        cake__reply_error(&call->reply, command == NULL ? "ERR Invalid command specified"
                                                        : "ERR Invalid number of arguments specified for command");
        return;
    }
    for (size_t at = 0; (at = cake__command_next_key(command, argv, argc, at)) != 0;)
        count++;
    if (count == 0 && command->keys[0].search == CAKE__KEYS_BY_RANGE) {
        cake__reply_error(&call->reply, "ERR The command has no key arguments");
        return;
    }
    cake__reply_array(&call->reply, count);
    for (size_t at = 0; (at = cake__command_next_key(command, argv, argc, at)) != 0;) {
        if (with_flags)
            cake__reply_array(&call->reply, 2);
        cake__reply_bulk(&call->reply, argv[at]);
        if (with_flags)
            reply_key_flags(&call->reply, cake__command_key_flags(command, argv, argc, at));
    }
}

static void run_getkeys(cake__resp_call_t *call)
{
    reply_keys(call, false);
}

static void run_getkeysandflags(cake__resp_call_t *call)
{
    reply_keys(call, true);
}

/* ---- COMMAND INFO ------------------------------------------------------------------------------------------------ */

/* Cluster clients route a shard channel like a key. Everywhere else, such a command has no keys. */
static cake__command_t with_shard_channels(const cake__command_t *row)
{
    static const char *const names[] = {"spublish", "ssubscribe", "sunsubscribe", NULL};
    const int index = cake__arg_index(cake__slice_str(row->name), names);
    cake__command_t copy = *row;
    if (index >= 0)
        copy.keys[0] = (cake__key_spec_t)KEY_RANGE(1, index == 0 ? 1 : -1, 1, KEY_CHANNEL);
    return copy;
}

/* The tips tell Cluster clients where to send a command, and how to combine the replies. A command on state that all
 * nodes share, such as SCRIPT LOAD, needs no tips, because one node is enough. */
static void reply_tips(const cake__reply_t *reply, described_t command)
{
    typedef struct {
        const char *request, *response;
    } tips_t;
    static const tips_t by_spread[SPREAD_SWAP + 1] = {
        [SPREAD_VALUES] = {"request_policy:multi_shard"},
        [SPREAD_SUM] = {"request_policy:multi_shard", "response_policy:agg_sum"},
        [SPREAD_OK] = {"request_policy:multi_shard", "response_policy:all_succeeded"},
        [SPREAD_FLUSH] = {"request_policy:all_shards", "response_policy:all_succeeded"},
        [SPREAD_COUNT] = {"request_policy:all_shards", "response_policy:agg_sum"},
        [SPREAD_KEYS] = {"request_policy:all_shards"},
        [SPREAD_SCAN] = {"request_policy:special", "response_policy:special"},
        [SPREAD_RANDOM] = {"request_policy:all_shards", "response_policy:special"}};
    static const struct {
        const char *names[6];
        tips_t tips;
    } by_name[] = {{{"client|setinfo", "client|setname", "config|resetstat", "config|set", "slowlog|reset"},
                    {"request_policy:all_nodes", "response_policy:all_succeeded"}},
                   {{"cluster|slot-stats"}, {"request_policy:all_shards"}},
                   {{"slowlog|get"}, {"request_policy:all_nodes"}},
                   {{"slowlog|len"}, {"request_policy:all_nodes", "response_policy:agg_sum"}},
                   {{"ping"}, {"request_policy:all_shards", "response_policy:all_succeeded"}},
                   {{"info", "memory|stats"}, {"request_policy:all_shards", "response_policy:special"}},
                   {{"function|kill", "script|kill"}, {"request_policy:all_shards", "response_policy:one_succeeded"}},
                   {{"watch"}, {NULL}}};
    const full_name_t name = full_name(command);
    tips_t tips = by_spread[command.row->spread];
    for (size_t i = 0; i < CAKE_COUNT_OF(by_name); i++) {
        if (cake__arg_index(cake__slice_str(name.text), by_name[i].names) >= 0)
            tips = by_name[i].tips;
    }
    cake__reply_array(reply, (size_t)(tips.request != NULL) + (tips.response != NULL));
    if (tips.request != NULL)
        cake__reply_text(reply, tips.request);
    if (tips.response != NULL)
        cake__reply_text(reply, tips.response);
}

/* A subcommand runs as its container does, so it also has the flags of its container. */
static void reply_command_flags(const cake__reply_t *reply, described_t command)
{
    const cake__command_t *row = command.row, *outer = command.container != NULL ? command.container : row;
    const unsigned flags = row->flags | outer->flags;
    const bool may_store = cake__only_reads(row) && cake__may_write(row); /* GEORADIUS has the option STORE. */
    const bool is_readonly_script = cake__runs_scripts(row) && cake__has_keys(row) && !cake__may_write(row);
    const char *const names[] = {(flags & CMD_WRITE) != 0 || may_store ? "write" : NULL,
                                 ((flags & CMD_READONLY) != 0 && !may_store) || is_readonly_script ? "readonly" : NULL,
                                 cake__may_grow(outer) || may_store ? "denyoom" : NULL,
                                 (flags & CMD_ADMIN) != 0 ? "admin" : NULL,
                                 outer->group == GROUP_PUBSUB && outer->subcommands == NULL ? "pubsub" : NULL,
                                 (flags & (CMD_ON_LOOP | CMD_NO_SCRIPT)) != 0 ? "noscript" : NULL,
                                 (cake__command_categories(row) & ACL_BLOCKING) != 0 ? "blocking" : NULL,
                                 cake__needs_data(outer) ? NULL : "loading",
                                 (flags & CMD_FAST) != 0 ? "fast" : NULL,
                                 (flags & CMD_NO_AUTH) != 0 ? "no_auth" : NULL,
                                 has_movable_keys(row) ? "movablekeys" : NULL};
    cake__reply_flags(reply, names, CAKE_COUNT_OF(names));
}

static void reply_info(const cake__reply_t *reply, described_t command)
{
    const cake__command_t *row = command.row;
    const full_name_t name = full_name(command);
    const size_t subcommands = count_subcommands(row);
    const cake__command_t routed = with_shard_channels(row);
    cake__reply_array(reply, 10);
    cake__reply_text(reply, name.text);
    cake__reply_integer(reply, row->arity);
    reply_command_flags(reply, command);
    reply_key_range(reply, &routed);
    reply_bits(reply, cake__command_categories(row), cake__acl_category_names);
    reply_tips(reply, command);
    reply_key_specs(reply, &routed);
    cake__reply_array(reply, subcommands);
    for (size_t i = 0; i < subcommands; i++)
        reply_info(reply, (described_t){row, &row->subcommands[i]});
}

static void run_info(cake__resp_call_t *call)
{
    if (call->argc <= 2) {
        command_list_t list;
        list_commands(call, &list);
        cake__reply_array(&call->reply, list.count);
        for (size_t i = 0; i < list.count; i++)
            reply_info(&call->reply, (described_t){NULL, list.rows[i]});
        return;
    }
    if (!accepts_names(call))
        return;
    cake__reply_array(&call->reply, call->argc - 2);
    for (size_t i = 2; i < call->argc; i++) {
        const described_t command = find_described(call, call->argv[i]);
        if (command.row == NULL)
            cake__reply_null_array(&call->reply);
        else
            reply_info(&call->reply, command);
    }
}

static void run_count(cake__resp_call_t *call)
{
    command_list_t list;
    list_commands(call, &list);
    cake__reply_integer(&call->reply, (int64_t)list.count);
}

/* ---- COMMAND DOCS ------------------------------------------------------------------------------------------------ */

/* Writes one pair of a map. */
static void reply_docs(const cake__reply_t *reply, described_t command)
{
    const cake__command_t *row = command.row;
    const full_name_t name = full_name(command);
    const size_t subcommands = count_subcommands(row);
    const bool has_arguments = row->syntax[0] != '\0';
    cake__reply_text(reply, name.text);
    cake__reply_map(reply, 2 + (size_t)has_arguments + (subcommands > 0));
    cake__reply_pair(reply, "summary", row->summary);
    cake__reply_pair(reply, "group", cake__command_groups[row->group].name);
    if (has_arguments) {
        cake__reply_text(reply, "arguments");
        cake__syntax_reply(reply, row->syntax);
    }
    if (subcommands > 0) {
        cake__reply_text(reply, "subcommands");
        cake__reply_map(reply, subcommands);
    }
    for (size_t i = 0; i < subcommands; i++)
        reply_docs(reply, (described_t){row, &row->subcommands[i]});
}

static void run_docs(cake__resp_call_t *call)
{
    size_t count = 0;
    if (call->argc == 2) {
        command_list_t list;
        list_commands(call, &list);
        cake__reply_map(&call->reply, list.count);
        for (size_t i = 0; i < list.count; i++)
            reply_docs(&call->reply, (described_t){NULL, list.rows[i]});
        return;
    }
    if (!accepts_names(call))
        return;
    for (size_t i = 2; i < call->argc; i++)
        count += find_described(call, call->argv[i]).row != NULL;
    cake__reply_map(&call->reply, count);
    for (size_t i = 2; i < call->argc; i++) {
        const described_t command = find_described(call, call->argv[i]);
        if (command.row != NULL)
            reply_docs(&call->reply, command);
    }
}

static void run_command(cake__resp_call_t *call)
{
    if (call->argc == 1)
        run_info(call);
    else
        cake__run_subcommand(call);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
static const cake__command_t command_subcommands[] = {
    {"count", run_count, 2, 0, GROUP_SERVER, NO_KEYS, "", "Counts the commands.", .categories = ACL_CONNECTION},
    {"docs", run_docs, -2, 0, GROUP_SERVER, NO_KEYS,
     "[command...]", "Returns the summary and the arguments of commands.", .categories = ACL_CONNECTION},
    {"getkeys", run_getkeys, -3, 0, GROUP_SERVER, NO_KEYS,
     "command [argument...]", "Finds the keys among the arguments of a command.", .categories = ACL_CONNECTION},
    {"getkeysandflags", run_getkeysandflags, -3, 0, GROUP_SERVER, NO_KEYS,
     "command [argument...]", "Finds the keys of a command, and how it uses each key.", .categories = ACL_CONNECTION},
    {"info", run_info, -2, 0, GROUP_SERVER, NO_KEYS,
     "[command...]", "Returns the arity, flags and key positions of commands.", .categories = ACL_CONNECTION},
    {"list", run_list, -2, 0, GROUP_SERVER, NO_KEYS,
     "[FILTERBY (MODULE name|ACLCAT category|PATTERN pattern)]", "Lists the names of commands.",
     .categories = ACL_CONNECTION},
    {"help", cake__run_help, 2, 0, GROUP_SERVER, NO_KEYS, "", "Lists the subcommands.", .categories = ACL_CONNECTION},
    {NULL},
};

const cake__command_t cake__describe_commands[] = {
    {"command", run_command, -1, CMD_NO_DATA, GROUP_SERVER, NO_KEYS,
     "", "Returns the arity, flags and key positions of all commands.", .categories = ACL_CONNECTION,
     .subcommands = command_subcommands},
    {NULL},
};
/* clang-format on */
