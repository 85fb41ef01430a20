/* shards.c implements `datacake shards`, which shows and controls the sharded databases. */
#include "client/ask.h"

#include <stdio.h>
#include <unistd.h>

#include <datacake/redis.h>

#define CHECK_DEFAULT_S 60u

static void append_ids(text_t *text, const json_t *ids)
{
    for (size_t i = 0; i < json_array_size(ids); i++)
        text_printf(text, "%s%lld", i == 0 ? "" : ",", (long long)json_integer_value(json_array_get(ids, i)));
    text_add(text, json_array_size(ids) == 0 ? "-" : "");
}

/* ---- --check ----------------------------------------------------------------------------------------------------- */

static void print_check(const json_t *result)
{
    const json_t *rejection;
    size_t i;
    long long rejected = 0;
    json_array_foreach(json_object_get(result, "rejections"), i, rejection)
    {
        rejected += number_of(rejection, "count");
        printf("%8lld  %s%s\n%10s%s\n%10sexample: %s\n\n", number_of(rejection, "count"), text_of(rejection, "command"),
               is_so(rejection, "in_multi") ? " in MULTI" : "", "", text_of(rejection, "reason"), "",
               text_of(rejection, "example"));
    }
    if (number_of(result, "commands") == 0)
        printf("No client has used database %lld. Repeat the check while the application runs.\n",
               number_of(result, "db"));
    else
        printf("Sharding would reject %lld of %lld commands on database %lld.\n", rejected,
               number_of(result, "commands"), number_of(result, "db"));
    fflush(stdout);
}

static int judge_check(const args_t *args, const json_t *result)
{
    const json_t *missing = json_object_get(result, "missing_nodes");
    if (json_array_size(missing) > 0) {
        text_t ids = TEXT_INIT(0);
        append_ids(&ids, missing);
        (void)fail(
            args, EXIT_WARNING,
            "the clients of these nodes were not observed: %s; such a node is down, has restarted, runs an older "
            "version or embeds the library",
            ids.failed ? "?" : ids.data);
        text_free(&ids);
        return EXIT_WARNING;
    }
    const bool is_fit =
        number_of(result, "commands") > 0 && json_array_size(json_object_get(result, "rejections")) == 0;
    return is_fit ? EXIT_DONE : EXIT_WARNING;
}

static int start_check(const args_t *args, uint64_t db, uint64_t seconds)
{
    text_t path = TEXT_INIT(0);
    response_t response;
    text_printf(&path, "/cluster/shards/check?db=%u&seconds=%u", (unsigned)db, (unsigned)seconds);
    const int status = client_ask(args, "POST", &path, NULL, NULL, NULL, &response);
    response_free(&response);
    text_free(&path);
    return status;
}

static int run_check(const args_t *args)
{
    uint64_t db = 0, seconds = CHECK_DEFAULT_S;
    if (args_number(args, "check", 0, CAKE_REDIS_DBS_MAX - 1, &db) != 0 ||
        args_number(args, "seconds", 1, CAKE_REDIS_SHARD_CHECK_MAX_MS / 1000, &seconds) != 0)
        return EXIT_USAGE;
    int status = start_check(args, db, seconds);
    if (status != 0)
        return status;
    fprintf(stderr, "Observing the commands on database %u for %u s.\n", (unsigned)db, (unsigned)seconds);
    for (unsigned left = (unsigned)seconds; left > 0;)
        left = sleep(left);
    json_t *result;
    status = ask(args, "GET", "/cluster/shards/check", &result);
    if (status == 0 && number_of(result, "db") != (long long)db)
        status = fail(args, EXIT_OTHER, "a check of database %lld has replaced this check; run one check at a time",
                      number_of(result, "db"));
    if (status == 0 && !args_has(args, "json"))
        print_check(result);
    if (status == 0)
        status = judge_check(args, result);
    json_decref(result);
    return status;
}

/* ---- The command ------------------------------------------------------------------------------------------------- */

static int run_shards(const args_t *args)
{
    if (!args_has(args, "check"))
        return fail(args, EXIT_USAGE, "use --check DATABASE");
    return run_check(args);
}

static const flag_t shards_flags[] = {
    {"check", "DATABASE",
     "Observes the commands on this consistent database on all nodes, and lists those that sharding would reject."},
    {"seconds", "N", "The duration of --check. Default: 60."},
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t shards_command = {
    .name = "shards",
    .operands = "",
    .summary = "show the shards, or check whether a database can be sharded",
    .details = "Before you shard database 0, run this command while the application is busy:\n\n"
               "  datacake shards --check 0\n\n"
               "The check exits with 9 if sharding would reject a command, if no command has arrived, or if a node\n"
               "was not observed.",
    .flags = shards_flags,
    .run = run_shards,
};
