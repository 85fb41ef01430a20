/* The commands COMMAND and ACL CAT, which describe the supported commands to clients and tools. */
#include "resp/clients/rights.h"
#include "resp/clients/session.h"
#include "resp/commands/catalog.h"

#define NAMES_MAX 4096u /* A description takes up to 8 KiB, and other clients wait while the reply is written. */

typedef const cake__catalog_entry_t described_t;

/* ---- The catalog ------------------------------------------------------------------------------------------------- */

static bool is_subcommand(described_t *entry)
{
    return entry->name != NULL && strchr(entry->name, '|') != NULL;
}

static size_t count_subcommands(described_t *entry)
{
    size_t count = 0;
    while (!is_subcommand(entry) && is_subcommand(entry + count + 1))
        count++;
    return count;
}

static size_t count_commands(void)
{
    size_t count = 0;
    for (described_t *entry = cake__catalog; entry->name != NULL; entry++)
        count += !is_subcommand(entry);
    return count;
}

static described_t *find_entry(cake_slice_t name)
{
    for (described_t *entry = cake__catalog; entry->name != NULL; entry++) {
        if (cake__arg_is(name, entry->name))
            return entry;
    }
    return NULL;
}

/* Returns the entry of the command table (table.h). A subcommand shares the entry of its parent command. */
static const cake__listed_t *row_of(const cake__resp_call_t *call, described_t *entry)
{
    return cake__listed_find(&call->client->server->table, cake__slice(entry->name, strcspn(entry->name, "|")));
}

static int arity_of(const cake__listed_t *listed, described_t *entry)
{
    if (!is_subcommand(entry))
        return listed->command->words;
    const int words = 2 + (int)cake__syntax_required(entry->syntax);
    return cake__syntax_is_variable(entry->syntax) ? -words : words;
}

static bool accepts_names(cake__resp_call_t *call)
{
    if (call->argc - 2 > NAMES_MAX)
        cake__reply_error(&call->reply, "ERR too many command names: the limit is %u", NAMES_MAX);
    return call->argc - 2 <= NAMES_MAX;
}

/* ---- ACL categories ---------------------------------------------------------------------------------------------- */

/* The categories read and write come from the flags in the command table, and slow is the opposite of fast. */
static const struct {
    const char *name;
    const char *group;
    unsigned trait;
} categories[] = {
    {"@read", "", 0},
    {"@write", "", 0},
    {"@admin", "", CAKE__TRAIT_ADMIN},
    {"@keyspace", "generic", CAKE__TRAIT_KEYSPACE},
    {"@string", "string", 0},
    {"@bitmap", "bitmap", 0},
    {"@hyperloglog", "hyperloglog", 0},
    {"@hash", "hash", 0},
    {"@list", "list", 0},
    {"@set", "set", 0},
    {"@sortedset", "sorted-set", 0},
    {"@geo", "geo", 0},
    {"@stream", "stream", 0},
    {"@pubsub", "pubsub", 0},
    {"@connection", "connection", CAKE__TRAIT_CONNECTION},
    {"@transaction", "transactions", 0},
    {"@scripting", "scripting", 0},
    {"@fast", "", CAKE__TRAIT_FAST},
    {"@slow", "", 0},
    {"@blocking", "", CAKE__TRAIT_BLOCKING},
    {"@dangerous", "", CAKE__TRAIT_DANGEROUS},
};

/* Returns an index of `categories`, or the length of that array. */
static size_t find_category(cake_slice_t name)
{
    size_t i = 0;
    while (i < CAKE_COUNT_OF(categories) && !cake__arg_is(name, categories[i].name + 1))
        i++;
    return i;
}

static bool is_in_category(const cake__listed_t *listed, described_t *entry, size_t category)
{
    const char *name = categories[category].name;
    if (strcmp(name, "@read") == 0)
        return cake__only_reads(listed);
    if (strcmp(name, "@write") == 0)
        return (listed->flags & CAKE__COMMAND_WRITES) != 0;
    if (strcmp(name, "@slow") == 0)
        return (entry->traits & CAKE__TRAIT_FAST) == 0;
    if (strcmp(name, "@keyspace") == 0 && (entry->traits & CAKE__TRAIT_CONNECTION) != 0) /* WAIT uses no keys. */
        return false;
    return (entry->traits & categories[category].trait) != 0 || strcmp(entry->group, categories[category].group) == 0;
}

static bool matches_category(const cake__resp_call_t *call, described_t *entry, cake_slice_t name)
{
    const size_t category = find_category(name);
    return category < CAKE_COUNT_OF(categories) && is_in_category(row_of(call, entry), entry, category);
}

static bool matches_pattern(const cake__resp_call_t *call, described_t *entry, cake_slice_t pattern)
{
    return cake__glob_match_name(pattern, entry->name);
}

static void reply_names(cake__resp_call_t *call,
                        bool (*matches)(const cake__resp_call_t *call, described_t *entry, cake_slice_t word),
                        cake_slice_t word)
{
    size_t count = 0;
    for (described_t *entry = cake__catalog; entry->name != NULL; entry++)
        count += matches(call, entry, word);
    cake__reply_array(&call->reply, count);
    for (described_t *entry = cake__catalog; entry->name != NULL; entry++) {
        if (matches(call, entry, word))
            cake__reply_text(&call->reply, entry->name);
    }
}

void cake__run_acl_cat(cake__resp_call_t *call)
{
    if (call->argc == 2) {
        cake__reply_array(&call->reply, CAKE_COUNT_OF(categories));
        for (size_t i = 0; i < CAKE_COUNT_OF(categories); i++)
            cake__reply_text(&call->reply, categories[i].name + 1);
    } else if (call->argc == 3 && find_category(call->argv[2]) < CAKE_COUNT_OF(categories)) {
        reply_names(call, matches_category, call->argv[2]);
    } else {
        cake__reply_error(&call->reply, "ERR Unknown category '%.*s'", CAKE__QUOTED(call->argv[2]));
    }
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

/* A key specification tells a client how to find some of the keys of a command. */
typedef struct key_spec {
    cake__key_usage_t usage;
    const char *keyword; /* The keys follow this word. If it is NULL, they start at `index`. */
    int index;           /* With a keyword, the search starts here. */
    bool is_counted;     /* The first word is the number of keys. */
    int last;            /* This position is relative to the first key, or to the end if it is negative. */
    int step;
    int limit; /* If this is 2, only the first half of the remaining words are keys. */
} key_spec_t;

enum { KEY_SPECS_MAX = 3 };

static void reply_usage(const cake__reply_t *reply, cake__key_usage_t usage)
{
    static const char *const flags[][3] = {[CAKE__USAGE_CHECKS] = {"RO"},
                                           [CAKE__USAGE_READS] = {"RO", "access"},
                                           [CAKE__USAGE_CREATES] = {"OW", "insert"},
                                           [CAKE__USAGE_REPLACES] = {"OW", "update"},
                                           [CAKE__USAGE_ADDS] = {"RW", "insert"},
                                           [CAKE__USAGE_CHANGES] = {"RW", "update"},
                                           [CAKE__USAGE_REMOVES] = {"RW", "delete"},
                                           [CAKE__USAGE_MERGES] = {"RW", "access", "insert"},
                                           [CAKE__USAGE_UPDATES] = {"RW", "access", "update"},
                                           [CAKE__USAGE_POPS] = {"RW", "access", "delete"},
                                           [CAKE__USAGE_DELETES] = {"RM", "delete"}};
    cake__reply_flags(reply, flags[usage], CAKE_COUNT_OF(flags[usage]));
}

/* The specifications follow cake__command_next_key. Returns their number. */
static size_t list_key_specs(const cake__listed_t *listed, described_t *entry, key_spec_t specs[KEY_SPECS_MAX])
{
    const cake__command_t *row = listed->command;
    const cake__key_usage_t first = entry->usage[0], later = entry->usage[1];
    specs[0] = (key_spec_t){first, .index = row->first, .step = row->step};
    if (first == CAKE__USAGE_NONE)
        return 0;
    if ((row->flags & CAKE__COMMAND_STREAM_KEYS) != 0) {
        const int options = (row->flags & CAKE__COMMAND_WRITES) != 0 ? 4 : 1; /* XREADGROUP starts with GROUP. */
        specs[0] = (key_spec_t){first, "STREAMS", options, .last = -1, .step = 1, .limit = 2};
        return 1;
    }
    const bool is_counted = (row->flags & CAKE__COMMAND_COUNTED) != 0;
    if (later == CAKE__USAGE_NONE) {
        specs[0].is_counted = is_counted;
        specs[0].last = row->last < 0 ? row->last : row->last - row->first;
        return 1;
    }
    if (is_counted) {
        specs[0].index = 1;
        specs[1] = (key_spec_t){later, .index = row->first, .is_counted = true, .step = 1};
        return 2;
    }
    if (row->last != row->first) {
        specs[1] = (key_spec_t){later, .index = row->first + 1, .last = row->last < 0 ? row->last : 0, .step = 1};
        return 2;
    }
    specs[1] = (key_spec_t){later, "STORE", -row->words, .step = 1};
    specs[2] = (key_spec_t){later, "STOREDIST", -row->words, .step = 1};
    return (row->flags & CAKE__COMMAND_GEO_TARGET) != 0 ? 3 : 2;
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

static void reply_key_spec(const cake__reply_t *reply, const key_spec_t *spec)
{
    const bool has_keyword = spec->keyword != NULL;
    cake__reply_map(reply, 3);
    cake__reply_text(reply, "flags");
    reply_usage(reply, spec->usage);
    begin_spec_step(reply, "begin_search", has_keyword ? "keyword" : "index", has_keyword ? 2 : 1);
    if (has_keyword)
        cake__reply_pair(reply, "keyword", spec->keyword);
    cake__reply_field(reply, has_keyword ? "startfrom" : "index", spec->index);
    begin_spec_step(reply, "find_keys", spec->is_counted ? "keynum" : "range", 3);
    if (spec->is_counted) {
        cake__reply_field(reply, "keynumidx", 0);
        cake__reply_field(reply, "firstkey", 1);
        cake__reply_field(reply, "keystep", spec->step);
    } else {
        cake__reply_field(reply, "lastkey", spec->last);
        cake__reply_field(reply, "keystep", spec->step);
        cake__reply_field(reply, "limit", spec->limit);
    }
}

/* Returns the entry of a command with its arguments. The entry is that of the subcommand if there is one. */
static described_t *find_invocation(const cake_slice_t *words, size_t count)
{
    described_t *entry = find_entry(words[0]);
    if (entry == NULL || is_subcommand(entry))
        return NULL;
    for (size_t i = count > 1 ? count_subcommands(entry) : 0; i > 0; i--) {
        if (cake__arg_is(words[1], strchr(entry[i].name, '|') + 1))
            return &entry[i];
    }
    return entry;
}

/* SET reveals the old value only with an option. */
static cake__key_usage_t usage_of_key(described_t *entry, const cake_slice_t *words, size_t count, bool is_first)
{
    bool is_blind_set = strcmp(entry->name, "set") == 0;
    for (size_t i = 3; i < count && is_blind_set; i++)
        is_blind_set = !cake__arg_is(words[i], "get") && !cake__arg_is(words[i], "ifeq");
    return is_blind_set ? CAKE__USAGE_REPLACES : entry->usage[!is_first && entry->usage[1] != CAKE__USAGE_NONE];
}

static void run_getkeys(cake__resp_call_t *call)
{
    const cake_slice_t *words = call->argv + 2;
    const cake__command_t *command = cake__command_find(&call->client->server->table, words[0]);
    const size_t count = call->argc - 2;
    described_t *entry = find_invocation(words, count);
    const bool has_flags = cake__arg_is(call->argv[1], "getkeysandflags");
    size_t keys = 0;
    if (command == NULL || !cake__words_fit(command->words, count)) {
        cake__reply_error(&call->reply, command == NULL ? "ERR Invalid command specified"
                                                        : "ERR Invalid number of arguments specified for command");
        return;
    }
    for (size_t at = 0; (at = cake__command_next_key(command, words, count, at)) != 0;)
        keys++;
    if (entry == NULL || (keys == 0 && (command->flags & (CAKE__COMMAND_COUNTED | CAKE__COMMAND_STREAM_KEYS)) == 0)) {
        cake__reply_error(&call->reply, "ERR The command has no key arguments");
        return;
    }
    cake__reply_array(&call->reply, keys);
    for (size_t at = 0, i = 0; (at = cake__command_next_key(command, words, count, at)) != 0; i++) {
        if (has_flags)
            cake__reply_array(&call->reply, 2);
        cake__reply_bulk(&call->reply, words[at]);
        if (has_flags)
            reply_usage(&call->reply, usage_of_key(entry, words, count, i == 0));
    }
}

/* ---- COMMAND INFO ------------------------------------------------------------------------------------------------ */

static void reply_command_flags(const cake__reply_t *reply, const cake__listed_t *listed, described_t *entry)
{
    const unsigned movable =
        CAKE__COMMAND_COUNTED | CAKE__COMMAND_STREAM_KEYS | CAKE__COMMAND_ANY_KEY | CAKE__COMMAND_GEO_TARGET;
    const char *const flags[] = {
        (listed->flags & CAKE__COMMAND_WRITES) != 0 ? "write" : NULL,
        cake__only_reads(listed) ? "readonly" : NULL,
        cake__may_grow(listed) ? "denyoom" : NULL,
        (entry->traits & CAKE__TRAIT_ADMIN) != 0 ? "admin" : NULL,
        strstr(entry->name, "publish") != NULL || strstr(entry->name, "subscribe") != NULL ? "pubsub" : NULL,
        (listed->flags & (CAKE__COMMAND_STATE | CAKE__COMMAND_NO_SCRIPT)) != 0 ? "noscript" : NULL,
        (entry->traits & CAKE__TRAIT_BLOCKING) != 0 ? "blocking" : NULL,
        cake__needs_data(listed) ? NULL : "loading",
        (entry->traits & CAKE__TRAIT_FAST) != 0 ? "fast" : NULL,
        (listed->flags & CAKE__COMMAND_OPEN) != 0 ? "no_auth" : NULL,
        (listed->flags & movable) != 0 ? "movablekeys" : NULL};
    cake__reply_flags(reply, flags, CAKE_COUNT_OF(flags));
}

/* These three numbers are older than the key specifications, and cover only the keys at fixed positions. */
static void reply_key_range(const cake__reply_t *reply, const cake__command_t *row, described_t *entry)
{
    const bool is_fixed = (row->flags & (CAKE__COMMAND_COUNTED | CAKE__COMMAND_STREAM_KEYS)) == 0 &&
                          (!is_subcommand(entry) || entry->usage[0] != CAKE__USAGE_NONE);
    const bool stores = (row->flags & CAKE__COMMAND_STORES) != 0;
    cake__reply_integer(reply, is_fixed ? row->first : stores);
    cake__reply_integer(reply, is_fixed ? row->last : stores);
    cake__reply_integer(reply, is_fixed ? row->step : stores);
}

static void reply_info(const cake__resp_call_t *call, described_t *entry)
{
    const cake__reply_t *reply = &call->reply;
    const cake__listed_t *listed = row_of(call, entry);
    const char *own_categories[CAKE_COUNT_OF(categories)];
    key_spec_t specs[KEY_SPECS_MAX];
    const size_t spec_count = list_key_specs(listed, entry, specs), subcommands = count_subcommands(entry);
    for (size_t i = 0; i < CAKE_COUNT_OF(categories); i++)
        own_categories[i] = is_in_category(listed, entry, i) ? categories[i].name : NULL;
    cake__reply_array(reply, 10);
    cake__reply_text(reply, entry->name);
    cake__reply_integer(reply, arity_of(listed, entry));
    reply_command_flags(reply, listed, entry);
    reply_key_range(reply, listed->command, entry);
    cake__reply_flags(reply, own_categories, CAKE_COUNT_OF(own_categories));
    cake__reply_array(reply, 0); /* Tips are for the clients of Redis Cluster. */
    cake__reply_array(reply, spec_count);
    for (size_t i = 0; i < spec_count; i++)
        reply_key_spec(reply, &specs[i]);
    cake__reply_array(reply, subcommands);
    for (size_t i = 1; i <= subcommands; i++)
        reply_info(call, entry + i);
}

static void run_info(cake__resp_call_t *call)
{
    if (call->argc <= 2) {
        cake__reply_array(&call->reply, count_commands());
        for (described_t *entry = cake__catalog; entry->name != NULL; entry += 1 + count_subcommands(entry))
            reply_info(call, entry);
        return;
    }
    if (!accepts_names(call))
        return;
    cake__reply_array(&call->reply, call->argc - 2);
    for (size_t i = 2; i < call->argc; i++) {
        described_t *entry = find_entry(call->argv[i]);
        if (entry == NULL)
            cake__reply_null_array(&call->reply);
        else
            reply_info(call, entry);
    }
}

static void run_count(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, (int64_t)count_commands());
}

/* ---- COMMAND DOCS ------------------------------------------------------------------------------------------------ */

/* Writes one pair of a map. */
static void reply_docs(const cake__reply_t *reply, described_t *entry)
{
    const size_t subcommands = count_subcommands(entry);
    const bool has_arguments = entry->syntax[0] != '\0';
    cake__reply_text(reply, entry->name);
    cake__reply_map(reply, 2 + (size_t)has_arguments + (subcommands > 0));
    cake__reply_pair(reply, "summary", entry->summary);
    cake__reply_pair(reply, "group", entry->group);
    if (has_arguments) {
        cake__reply_text(reply, "arguments");
        cake__syntax_reply(reply, entry->syntax);
    }
    if (subcommands > 0) {
        cake__reply_text(reply, "subcommands");
        cake__reply_map(reply, subcommands);
    }
    for (size_t i = 1; i <= subcommands; i++)
        reply_docs(reply, entry + i);
}

static void run_docs(cake__resp_call_t *call)
{
    size_t count = 0;
    if (call->argc == 2) {
        cake__reply_map(&call->reply, count_commands());
        for (described_t *entry = cake__catalog; entry->name != NULL; entry += 1 + count_subcommands(entry))
            reply_docs(&call->reply, entry);
        return;
    }
    if (!accepts_names(call))
        return;
    for (size_t i = 2; i < call->argc; i++)
        count += find_entry(call->argv[i]) != NULL;
    cake__reply_map(&call->reply, count);
    for (size_t i = 2; i < call->argc; i++) {
        described_t *entry = find_entry(call->argv[i]);
        if (entry != NULL)
            reply_docs(&call->reply, entry);
    }
}

static void run_command(cake__resp_call_t *call)
{
    static const cake__subcommand_t rows[] = {
        {"count", run_count, 2, false},
        {"docs", run_docs, -2, false},
        {"getkeys", run_getkeys, -3, false},
        {"getkeysandflags", run_getkeys, -3, false},
        {"info", run_info, -2, false},
        {"list", run_list, -2, false},
        {NULL},
    };
    if (call->argc == 1)
        run_info(call);
    else
        cake__run_subcommand(call, "command", rows);
}

const cake__command_t cake__about_commands[] = {
    {"command", run_command, -1, CAKE__COMMAND_NO_DATA, 0, 0, 0},
    {NULL},
};
