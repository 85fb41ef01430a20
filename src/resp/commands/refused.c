/* Commands of Redis that have no meaning here. Each says why. */
#include "resp/commands/rows.h"

static void refuse(cake__resp_call_t *call, const char *why)
{
    const cake__command_name_t name = cake__command_name(call);
    cake__reply_error(&call->reply, "ERR '%s' is not supported: %s", name.text, why);
}

static void no_dumps(cake__resp_call_t *call)
{
    refuse(call, "a node does not connect to other Redis servers; use datacake export and datacake import");
}

static void no_links(cake__resp_call_t *call)
{
    refuse(call, "there is no primary, and every node accepts writes; connect nodes with --seed");
}

static void no_modules(cake__resp_call_t *call)
{
    if (call->count == 2 && cake__word_is(call->words[1], "list")) {
        cake__reply_array(&call->reply, 0);
    } else if (call->count == 2 && cake__word_is(call->words[1], "help")) {
        cake__reply_array(&call->reply, 2);
        cake__reply_status(&call->reply, "MODULE <subcommand> [<arg> ...]. Subcommands are:");
        cake__reply_status(&call->reply, "LIST");
    } else {
        refuse(call, "Redis modules depend on the internals of Redis");
    }
}

static void no_files(cake__resp_call_t *call)
{
    refuse(call,
           "the on-disk storage backends persist each write as it happens; use datacake backup to make a snapshot");
}

static void no_shutdown(cake__resp_call_t *call)
{
    refuse(call, "clients cannot stop a node; send SIGTERM to its process");
}

const cake__command_t cake__refused_rows[] = {
    {"bgrewriteaof", no_files, -1, READS, 0, 0, 0}, {"bgsave", no_files, -1, READS, 0, 0, 0},
    {"failover", no_links, -1, READS, 0, 0, 0},     {"lastsave", no_files, -1, READS, 0, 0, 0},
    {"migrate", no_dumps, -1, READS, 0, 0, 0},      {"module", no_modules, -1, READS, 0, 0, 0},
    {"psync", no_links, -1, READS, 0, 0, 0},        {"replconf", no_links, -1, READS, 0, 0, 0},
    {"replicaof", no_links, -1, READS, 0, 0, 0},    {"save", no_files, -1, READS, 0, 0, 0},
    {"shutdown", no_shutdown, -1, READS, 0, 0, 0},  {"slaveof", no_links, -1, READS, 0, 0, 0},
    {"sync", no_links, -1, READS, 0, 0, 0},         {NULL},
};
