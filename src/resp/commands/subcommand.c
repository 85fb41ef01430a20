#include "resp/commands/subcommand.h"

#include <stdio.h>

#define NAME_MAX_BYTES 32u

static const char *to_uppercase(const char *name, char out[NAME_MAX_BYTES])
{
    snprintf(out, NAME_MAX_BYTES, "%s", name);
    for (char *at = out; *at != '\0'; at++)
        *at = (char)(*at >= 'a' && *at <= 'z' ? *at - 32 : *at);
    return out;
}

/* HELP is the last subcommand. */
void cake__run_help(cake__resp_call_t *call)
{
    const cake__command_t *rows = call->command->subcommands;
    char line[128], name[NAME_MAX_BYTES];
    size_t count = 0;
    while (rows[count + 1].name != NULL)
        count++;
    snprintf(line, sizeof line,
             "%s <subcommand> [<arg> ...]. Subcommands are:", to_uppercase(call->command->name, name));
    cake__reply_array(&call->reply, count + 1);
    cake__reply_status(&call->reply, line);
    for (size_t i = 0; i < count; i++)
        cake__reply_status(&call->reply, to_uppercase(rows[i].name, name));
}

/* Returns the subcommand, or NULL after an error reply. */
static const cake__command_t *admit_subcommand(cake__resp_call_t *call)
{
    const cake__command_t *container = call->command;
    const cake__command_t *subcommand = cake__command_search(container->subcommands, call->argv[1]);
    char name[NAME_MAX_BYTES];
    call->caller->subcommand = subcommand;
    if (subcommand == NULL)
        cake__reply_error(&call->reply, "ERR unknown subcommand '%.*s'. Try %s HELP.", CAKE__QUOTED(call->argv[1]),
                          to_uppercase(container->name, name));
    else if (!cake__arity_fits(subcommand, call->argc))
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s|%s' command", container->name,
                          subcommand->name);
    else if (call->caller->ops->may_run_subcommand(call, subcommand))
        return subcommand;
    return NULL;
}

void cake__run_subcommand(cake__resp_call_t *call)
{
    const cake__command_t *subcommand = admit_subcommand(call);
    if (subcommand != NULL)
        subcommand->run(call);
}

bool cake__subcommand_check(cake__resp_call_t *call)
{
    return call->command->subcommands == NULL || cake__has_flag(call, CMD_OWN_DISPATCH) || call->argc < 2 ||
           admit_subcommand(call) != NULL;
}

bool cake__try_subcommand(cake__resp_call_t *call)
{
    const cake__command_t *subcommand = cake__command_search(call->command->subcommands, call->argv[1]);
    if (subcommand == NULL || !cake__arity_fits(subcommand, call->argc))
        return false;
    subcommand->run(call);
    return true;
}
