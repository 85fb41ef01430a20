#include "resp/commands/table.h"

#include <stdio.h>

#include "resp/clients/rights.h"
#include "resp/commands/rows.h"
#include "resp/server.h"

#define NAME_MAX_BYTES 32u

/* What only the server needs to know of commands on data. */
static const struct {
    unsigned flag;
    const char *names;
} traits[] = {
    {CAKE__COMMAND_BLIND, "set setex psetex mset del unlink expire pexpire expireat pexpireat persist hset hmset hdel "
                          "sadd srem zrem lpush rpush pfadd flushdb flushall"},
    {CAKE__COMMAND_NO_KEYS, "eval evalsha eval_ro evalsha_ro fcall fcall_ro function script"},
    {CAKE__COMMAND_MAY_WRITE, "eval evalsha fcall function georadius georadiusbymember"},
    {CAKE__COMMAND_PRIVATE, "auth hello ping echo time select quit multi discard readonly readwrite role sentinel"},
    {CAKE__COMMAND_CONTAINER, "acl client command config latency memory pubsub sentinel slowlog"},
    {CAKE__COMMAND_SHRINKS,
     "del unlink delifeq getdel getex flushdb flushall expire expireat pexpire pexpireat persist rename renamenx move "
     "swapdb hdel hgetdel hgetex hexpire hexpireat hpexpire hpexpireat hpersist srem spop smove zrem zremrangebylex "
     "zremrangebyrank zremrangebyscore zpopmin zpopmax zmpop bzpopmin bzpopmax bzmpop lpop rpop lmpop blpop brpop "
     "blmpop lrem ltrim xdel xtrim xack xclaim xautoclaim xreadgroup"},
    {CAKE__COMMAND_ANY_KEY, "sort sort_ro"},
    {CAKE__COMMAND_VALIDATED,
     "mget exists hmget smismember zmscore lcs sort sort_ro sunion sinter sintercard sdiff zunion zinter zintercard "
     "zdiff sunionstore sinterstore sdiffstore zunionstore zinterstore zdiffstore zrangestore geosearchstore rename "
     "renamenx copy smove set setnx msetnx getset getdel delifeq incrbyfloat append setrange setbit bitfield bitop "
     "hsetnx hincrbyfloat"},
    {CAKE__COMMAND_STRONG | CAKE__COMMAND_PLAIN,
     "set setnx setex psetex mset msetnx del unlink expire pexpire expireat pexpireat"},
    {CAKE__COMMAND_STRONG | CAKE__COMMAND_ADDS, "incr incrby decr decrby"},
    {CAKE__COMMAND_STRONG, "get mget getset getdel getex delifeq incrbyfloat append setrange getrange substr strlen "
                           "getbit setbit bitcount bitpos bitfield bitfield_ro exists touch type persist ttl pttl "
                           "expiretime pexpiretime pfadd pfcount watch eval evalsha eval_ro evalsha_ro"},
};

/* A tag has the first and the last bytes of a name, in lower case. Together with the length, it identifies a name of
 * at most 8 letters. The name must not be empty. */
static uint64_t tag_of(cake_slice_t name)
{
    const uint8_t *bytes = name.data;
    const uint64_t tag = name.len < 4
                             ? bytes[0] | (uint64_t)bytes[name.len / 2] << 8 | (uint64_t)bytes[name.len - 1] << 16
                             : cake__load_le(bytes, 4) | cake__load_le(bytes + name.len - 4, 4) << 32;
    return tag | UINT64_C(0x2020202020202020);
}

static size_t place_of(cake_slice_t name)
{
    return (size_t)((tag_of(name) + name.len) * UINT64_C(0x9e3779b97f4a7c15) >> 40) % CAKE__COMMAND_PLACES;
}

static cake__listed_t describe_row(const cake__command_t *command)
{
    const cake_slice_t name = cake__slice_str(command->name);
    const bool has_tag =
        name.len <= sizeof(uint64_t) && strspn(command->name, "abcdefghijklmnopqrstuvwxyz") == name.len;
    return (cake__listed_t){command, command->flags, (unsigned)name.len, has_tag ? tag_of(name) : 0};
}

static void add_rows(cake__commands_t *commands, const cake__command_t *rows)
{
    for (const cake__command_t *command = rows; command->name != NULL; command++) {
        size_t at = place_of(cake__slice_str(command->name));
        CAKE_ASSERT(cake__listed_find(commands, cake__slice_str(command->name)) == NULL);
        while (commands->places[at].command != NULL)
            at = (at + 1) % CAKE__COMMAND_PLACES;
        commands->places[at] = describe_row(command);
        commands->places[at].flags |= rows == cake__refused_rows ? CAKE__COMMAND_UNSUPPORTED : 0u;
        commands->count++;
        CAKE_ASSERT(commands->count < CAKE__COMMAND_PLACES / 2);
    }
}

void cake__commands_init(cake__commands_t *commands)
{
    const cake__command_t *const files[] = {cake__about_commands,    cake__channel_commands,   cake__info_commands,
                                            cake__level_commands,    cake__multi_commands,     cake__other_commands,
                                            cake__rights_commands,   cake__script_commands,    cake__session_commands,
                                            cake__settings_commands, cake__statistics_commands};
    memset(commands, 0, sizeof *commands);
    for (size_t i = 0; cake__data_commands[i] != NULL; i++)
        add_rows(commands, cake__data_commands[i]);
    for (size_t i = 0; i < CAKE_COUNT_OF(files); i++)
        add_rows(commands, files[i]);
    for (size_t i = 0; i < CAKE_COUNT_OF(traits); i++) {
        for (const char *name = traits[i].names; *name != '\0'; name += *name == ' ') {
            size_t len = strcspn(name, " ");
            cake__listed_t *listed = cake__listed_find(commands, cake__slice(name, len));
            if (listed != NULL)
                listed->flags |= traits[i].flag;
            name += len;
        }
    }
}

cake__listed_t *cake__listed_find(cake__commands_t *commands, cake_slice_t name)
{
    if (name.len == 0 || name.len > NAME_MAX_BYTES)
        return NULL;
    const uint64_t tag = tag_of(name);
    for (size_t at = place_of(name); commands->places[at].command != NULL; at = (at + 1) % CAKE__COMMAND_PLACES) {
        cake__listed_t *listed = &commands->places[at];
        if (listed->name_len == name.len &&
            (listed->tag != 0 ? listed->tag == tag : cake__arg_is(name, listed->command->name)))
            return listed;
    }
    return NULL;
}

const cake__command_t *cake__command_find(cake__commands_t *commands, cake_slice_t name)
{
    const cake__listed_t *listed = cake__listed_find(commands, name);
    return listed == NULL ? NULL : listed->command;
}

/* ---- subcommands --------------------------------------------------------------------------------------------------*/

static const char *in_capitals(const char *name, char out[NAME_MAX_BYTES])
{
    snprintf(out, NAME_MAX_BYTES, "%s", name);
    for (char *at = out; *at != '\0'; at++)
        *at = (char)(*at >= 'a' && *at <= 'z' ? *at - 32 : *at);
    return out;
}

static void help(cake__resp_call_t *call, const char *name, const cake__subcommand_t *rows)
{
    char line[128], room[NAME_MAX_BYTES];
    size_t count = 0;
    while (rows[count].name != NULL)
        count++;
    snprintf(line, sizeof line, "%s <subcommand> [<arg> ...]. Subcommands are:", in_capitals(name, room));
    cake__reply_array(&call->reply, count + 1);
    cake__reply_status(&call->reply, line);
    for (size_t i = 0; i < count; i++)
        cake__reply_status(&call->reply, in_capitals(rows[i].name, room));
}

void cake__run_subcommand(cake__resp_call_t *call, const char *name, const cake__subcommand_t *rows)
{
    char room[NAME_MAX_BYTES];
    const cake__subcommand_t *row = rows;
    while (row->name != NULL && !cake__arg_is(call->argv[1], row->name))
        row++;
    call->client->last_subcommand = row->name;
    const bool is_help = row->name == NULL && cake__arg_is(call->argv[1], "help");
    if (is_help && call->argc > 2)
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s|help' command", name);
    else if (is_help && call->only_checks)
        return;
    else if (is_help)
        help(call, name, rows);
    else if (row->name == NULL)
        cake__reply_error(&call->reply, "ERR unknown subcommand '%.*s'. Try %s HELP.", CAKE__QUOTED(call->argv[1]),
                          in_capitals(name, room));
    else if (!cake__words_fit(row->words, call->argc))
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s|%s' command", name, row->name);
    else if ((!row->is_admins || cake__is_admin(call)) && !call->only_checks)
        row->run(call);
}

bool cake__subcommand_check(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    const size_t answered = call->reply.out->len;
    cake__resp_call_t check = *call;
    check.only_checks = true;
    if ((listed->flags & CAKE__COMMAND_CONTAINER) != 0 && call->argc > 1)
        listed->command->run(&check);
    return call->reply.out->len == answered;
}
