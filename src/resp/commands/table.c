#include "resp/commands/table.h"

#define NAME_MAX_BYTES 32u

static size_t place_of(cake_slice_t name)
{
    uint32_t hash = 0;
    for (size_t i = 0; i < name.len; i++)
        hash = hash * 31 + (((const uint8_t *)name.data)[i] | 32);
    return hash % CAKE__COMMAND_PLACES;
}

static void add_rows(cake__commands_t *commands, const cake__command_t *const *files)
{
    for (; *files != NULL; files++) {
        for (const cake__command_t *command = *files; command->name != NULL; command++) {
            size_t at = place_of(cake__slice_str(command->name));
            while (commands->places[at] != NULL)
                at = (at + 1) % CAKE__COMMAND_PLACES;
            commands->places[at] = command;
            commands->count++;
        }
    }
}

void cake__commands_init(cake__commands_t *commands)
{
    const cake__command_t *const files[] = {cake__channel_commands, cake__client_commands, cake__script_commands, NULL};
    *commands = (cake__commands_t){0};
    add_rows(commands, files);
    add_rows(commands, cake__data_commands);
    CAKE_ASSERT(commands->count < CAKE__COMMAND_PLACES / 2);
}

const cake__command_t *cake__command_find(const cake__commands_t *commands, cake_slice_t name)
{
    if (name.len > NAME_MAX_BYTES)
        return NULL;
    size_t at = place_of(name);
    while (commands->places[at] != NULL && !cake__word_is(name, commands->places[at]->name))
        at = (at + 1) % CAKE__COMMAND_PLACES;
    return commands->places[at];
}
