/* convert.c implements `datacake convert`. The node does the work (conversion/conversion.h). */
#include "client/ask.h"

#include <stdio.h>

#include <datacake/redis.h>

static void print_result(const args_t *args, unsigned db, const char *mode, const json_t *result)
{
    const long long copied = number_of(result, "copied"), kept = number_of(result, "kept");
    if (args_has(args, "to"))
        printf("moved %lld keys of database %u to mode %s; now run datacake config set db.%u %s, or restart each node "
               "with --redis-db %u=%s\n",
               copied, db, mode, db, mode, db, mode);
    else if (args_has(args, "discard"))
        printf("deleted the keys that database %u had in mode %s\n", db, mode);
    else
        printf("moved %lld keys of database %u from mode %s to mode consistent\n", copied, db, mode);
    if (kept > 0)
        printf("%lld more old keys were deleted, because their names are in use\n", kept);
}

static int run_convert(const args_t *args)
{
    const bool is_import = args_has(args, "from"), merges = args_has(args, "merge");
    const bool discards = args_has(args, "discard");
    const char *direction = is_import ? "from" : "to", *mode = args_value(args, direction, "");
    uint64_t db;
    if (parse_number(args->operands[0], 0, CAKE_REDIS_DBS_MAX - 1, &db) != 0)
        return fail(args, EXIT_USAGE, "the database must be a number from 0 to %u, not \"%s\"", CAKE_REDIS_DBS_MAX - 1,
                    args->operands[0]);
    if (is_import == args_has(args, "to") ||
        (strcmp(mode, "data") != 0 && strcmp(mode, "cache") != 0 && strcmp(mode, "strong") != 0))
        return fail(args, EXIT_USAGE,
                    "use --from MODE to make the database consistent, or --to MODE for the way back; MODE is data, "
                    "cache or strong");
    if ((merges && discards) || (!is_import && (merges || discards)))
        return fail(args, EXIT_USAGE, "--merge and --discard require --from, and exclude each other");
    char path[96];
    const char *old_keys = merges ? "&old_keys=merge" : "&old_keys=discard";
    snprintf(path, sizeof path, "/cluster/convert?db=%u&%s=%s%s", (unsigned)db, direction, mode,
             merges || discards ? old_keys : "");
    json_t *result;
    const int status = ask(args, "POST", path, &result);
    if (status == 0 && !args_has(args, "json"))
        print_result(args, (unsigned)db, mode, result);
    json_decref(result);
    return status;
}

static const flag_t convert_flags[] = {
    {"from", "MODE", "Moves the keys from this mode into the consistent database: data, cache or strong."},
    {"to", "MODE", "Moves the keys of the consistent database to this mode: data, cache or strong."},
    {"merge", NULL, "With --from, keeps the keys of the consistent database, and adds the old keys that it lacks."},
    {"discard", NULL, "With --from, deletes the old keys instead of moving them."},
    {"json", NULL, "Prints the result as JSON."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t convert_command = {
    .name = "convert",
    .operands = "DATABASE",
    .least = 1,
    .most = 1,
    .summary = "change the mode of a Redis database, and keep its keys",
    .details = "A stored mode (see: datacake help config) needs no restart, and moves the keys on its own. If the\n"
               "flags of the nodes select the modes, make database 0 consistent by restarting each node with\n"
               "--redis-db 0=consistent, and then run:\n\n"
               "  datacake convert 0 --from data\n\n"
               "For the way back, move the keys, and then restart each node with --redis-db 0=data:\n\n"
               "  datacake convert 0 --to data\n\n"
               "Between strong and data or cache, do both. A change between data and cache needs only the restart.\n"
               "All nodes must be up. The database rejects commands during the change. The old keys are deleted after\n"
               "their copy has been verified. After an interruption, run the command again.",
    .flags = convert_flags,
    .is_patient = true,
    .run = run_convert,
};
