#include "resp/commands/table.h"

#include "resp/commands/args.h"

#define NAME_MAX_BYTES 32u

/* A tag has the first and the last bytes of a name, in lower case. Together with the length, it identifies a name of
 * at most 8 letters. The name must not be empty. */
static inline uint64_t tag_of(cake_slice_t name)
{
    const uint8_t *bytes = name.data;
    const uint64_t tag = name.len < 4
                             ? bytes[0] | (uint64_t)bytes[name.len / 2] << 8 | (uint64_t)bytes[name.len - 1] << 16
                             : cake__load_le(bytes, 4) | cake__load_le(bytes + name.len - 4, 4) << 32;
    return tag | UINT64_C(0x2020202020202020);
}

static size_t first_slot(uint64_t tag, size_t len)
{
    return (size_t)((tag + len) * UINT64_C(0x9e3779b97f4a7c15) / (UINT64_MAX / CAKE__COMMAND_SLOTS + 1));
}

static void add_command(cake__command_table_t *table, const cake__command_t *command)
{
    const cake_slice_t name = cake__slice_str(command->name);
    const bool has_tag =
        name.len <= sizeof(uint64_t) && strspn(command->name, "abcdefghijklmnopqrstuvwxyz") == name.len;
    size_t at = first_slot(tag_of(name), name.len);
    CAKE_ASSERT(cake__command_find(table, name) == NULL && table->count < CAKE__COMMAND_SLOTS / 2);
    while (table->slots[at].command != NULL)
        at = (at + 1) % CAKE__COMMAND_SLOTS;
    table->slots[at] = (cake__command_slot_t){command, name.len, has_tag ? tag_of(name) : 0};
    table->count++;
}

void cake__command_table_init(cake__command_table_t *table)
{
    memset(table, 0, sizeof *table);
}

void cake__command_table_add(cake__command_table_t *table, const cake__command_t *const *lists)
{
    for (size_t i = 0; lists[i] != NULL; i++) {
        for (const cake__command_t *command = lists[i]; command->name != NULL; command++)
            add_command(table, command);
    }
}

static CAKE__NOINLINE cake__command_slot_t *search_from(cake__command_table_t *table, size_t at, cake_slice_t name)
{
    for (; table->slots[at].command != NULL; at = (at + 1) % CAKE__COMMAND_SLOTS) {
        cake__command_slot_t *slot = &table->slots[at];
        if (slot->name_len == name.len &&
            (slot->tag != 0 ? slot->tag == tag_of(name) : cake__arg_is(name, slot->command->name)))
            return slot;
    }
    return NULL;
}

/* Most names have a tag and are in their first slot. */
cake__command_slot_t *cake__command_slot_find(cake__command_table_t *table, cake_slice_t name)
{
    if (name.len == 0 || name.len > NAME_MAX_BYTES)
        return NULL;
    const uint64_t tag = tag_of(name);
    const size_t at = first_slot(tag, name.len);
    cake__command_slot_t *slot = &table->slots[at];
    return slot->tag == tag && slot->name_len == name.len ? slot : search_from(table, at, name);
}

const cake__command_t *cake__command_find(cake__command_table_t *table, cake_slice_t name)
{
    const cake__command_slot_t *slot = cake__command_slot_find(table, name);
    return slot == NULL ? NULL : slot->command;
}
