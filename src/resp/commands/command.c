#include "resp/commands/table.h"
#include "resp/protocol/request.h"

const cake__command_t *const cake__data_commands[] = {
    cake__bit_commands, cake__combine_commands, cake__hash_commands,   cake__key_commands,    cake__list_commands,
    cake__pop_commands, cake__set_commands,     cake__sorted_commands, cake__string_commands, NULL};

size_t cake__command_key(const cake__command_t *command, const cake_slice_t *words, size_t count, size_t after)
{
    size_t first = (size_t)command->first;
    size_t end = command->last < 0 ? count + 1 - (size_t)-command->last : (size_t)command->last + 1;
    if (first == 0 || first >= count)
        return 0;
    if ((command->flags & CAKE__COMMAND_COUNTED) != 0) {
        int64_t keys;
        if (after == 0 && (command->flags & CAKE__COMMAND_STORES) != 0)
            return 1;
        if (!cake__resp_integer(words[first++], &keys) || keys < 0 || (uint64_t)keys > count - first)
            return 0;
        end = first + (size_t)keys;
    }
    size_t next = after < first ? first : after + (size_t)command->step;
    return next < end && next < count ? next : 0;
}
