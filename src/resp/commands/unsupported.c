/* unsupported.c has the commands of Redis that have no meaning here. Each command replies with the reason. */
#include "resp/commands/args.h"

static void refuse(cake__resp_call_t *call, const char *why)
{
    cake__reply_error(&call->reply, "ERR '%s' is not supported: %s", call->command->name, why);
}

static void refuse_migration(cake__resp_call_t *call)
{
    refuse(call, "a node does not connect to other Redis servers; use datacake export and datacake import");
}

static void refuse_replication(cake__resp_call_t *call)
{
    refuse(call, "there is no primary, and every node accepts writes; connect nodes with --seed");
}

static void run_module(cake__resp_call_t *call)
{
    if (call->argc == 2 && cake__arg_is(call->argv[1], "list")) {
        cake__reply_array(&call->reply, 0);
    } else if (call->argc == 2 && cake__arg_is(call->argv[1], "help")) {
        cake__reply_array(&call->reply, 2);
        cake__reply_status(&call->reply, "MODULE <subcommand> [<arg> ...]. Subcommands are:");
        cake__reply_status(&call->reply, "LIST");
    } else {
        refuse(call, "Redis modules depend on the internals of Redis");
    }
}

static void refuse_persistence(cake__resp_call_t *call)
{
    refuse(call,
           "the on-disk storage backends persist each write as it happens; use BGSAVE, or datacake backup for a copy");
}

/* clang-format off */
const cake__command_t cake__unsupported_commands[] = {
    {"bgrewriteaof", refuse_persistence, -1, CMD_READONLY, GROUP_UNSUPPORTED},
    {"failover", refuse_replication, -1, CMD_READONLY, GROUP_UNSUPPORTED},
    {"migrate", refuse_migration, -1, CMD_READONLY | CMD_SENSITIVE, GROUP_UNSUPPORTED},
    {"module", run_module, -1, CMD_READONLY, GROUP_UNSUPPORTED},
    {"psync", refuse_replication, -1, CMD_READONLY | CMD_NO_MULTI, GROUP_UNSUPPORTED},
    {"replicaof", refuse_replication, -1, CMD_READONLY, GROUP_UNSUPPORTED},
    {"save", refuse_persistence, -1, CMD_READONLY | CMD_NO_MULTI, GROUP_UNSUPPORTED},
    {"slaveof", refuse_replication, -1, CMD_READONLY, GROUP_UNSUPPORTED},
    {NULL},
};
/* clang-format on */
