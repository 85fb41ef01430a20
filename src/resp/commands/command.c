#include "resp/commands/command.h"

#include "resp/commands/args.h"
#include "resp/commands/registry.h"

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

static size_t next_key_of_spec(const cake__command_t *command, const cake__key_spec_t *spec, const cake_slice_t *argv,
                               size_t argc, size_t after)
{
    size_t first = (size_t)spec->first;
    size_t end = spec->last < 0 ? argc + 1 - (size_t)-spec->last : (size_t)spec->last + 1;
    if (first >= argc)
        return 0;
    if (spec->search == CAKE__KEYS_BY_KEYWORD)
        return command->find_key(command, argv, argc, after);
    if (spec->search == CAKE__KEYS_BY_COUNT) {
        int64_t count;
        if (!cake__resp_integer(argv[first++], &count) || count < 0 ||
            (uint64_t)count > (argc - first) / (size_t)spec->step)
            return 0;
        end = first + (size_t)count * (size_t)spec->step;
    }
    const size_t next = after < first ? first : after + (size_t)spec->step;
    return next < end && next < argc ? next : 0;
}

size_t cake__command_next_key(const cake__command_t *command, const cake_slice_t *argv, size_t argc, size_t after)
{
    for (size_t i = 0; i < CAKE__KEY_SPECS_MAX && command->keys[i].first != 0; i++) {
        const size_t next = next_key_of_spec(command, &command->keys[i], argv, argc, after);
        if (next != 0)
            return next;
    }
    return 0;
}

unsigned cake__command_key_flags(const cake__command_t *command, const cake_slice_t *argv, size_t argc, size_t position)
{
    const cake__key_spec_t *specs = cake__command_resolve(command, argv, argc)->keys;
    size_t i = 0;
    while (i + 1 < CAKE__KEY_SPECS_MAX && specs[i + 1].first != 0 && position >= (size_t)specs[i + 1].first)
        i++;
    if ((specs[i].flags & KEY_VARIABLE) != 0 && (cake__command_flags(command, argv, argc) & CMD_IGNORES_VALUE) != 0)
        return (specs[i].flags & KEY_DELETE) != 0 ? KEY_RM | KEY_DELETE : KEY_OW | KEY_UPDATE;
    return specs[i].flags & ~(unsigned)KEY_VARIABLE;
}

/* ---- ACL categories ---------------------------------------------------------------------------------------------- */

/* As in Redis, a container leaves the categories of its group and its flags to its subcommands. */
unsigned cake__command_categories(const cake__command_t *command)
{
    unsigned categories = command->categories;
    if (command->subcommands != NULL)
        return categories | ACL_SLOW;
    if (categories == 0)
        categories = cake__command_groups[command->group].category;
    if ((command->flags & CMD_WRITE) != 0)
        categories |= ACL_WRITE;
    if ((command->flags & CMD_READONLY) != 0 && (categories & ACL_WRITE) == 0)
        categories |= ACL_READ;
    if ((command->flags & CMD_BLOCKING) != 0)
        categories |= ACL_BLOCKING;
    if ((categories & ACL_ADMIN) != 0)
        categories |= ACL_DANGEROUS;
    return categories | ((command->flags & CMD_FAST) != 0 ? ACL_FAST : ACL_SLOW);
}

/* ---- Searching rows ---------------------------------------------------------------------------------------------- */

const cake__command_t *cake__command_search(const cake__command_t *rows, cake_slice_t name)
{
    for (const cake__command_t *row = rows; row->name != NULL; row++) {
        if (cake__arg_is(name, row->name))
            return row;
    }
    return NULL;
}

const cake__command_t *cake__command_resolve(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    const cake__command_t *subcommand =
        command->subcommands == NULL || argc < 2 ? NULL : cake__command_search(command->subcommands, argv[1]);
    return subcommand != NULL ? subcommand : command;
}
