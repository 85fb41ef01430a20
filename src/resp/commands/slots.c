#include "resp/commands/slots.h"

#include <datacake/redis.h>

unsigned cake_redis_slot(cake_slice_t key)
{
    return cake__slot_of(key);
}

unsigned cake__command_slot(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    if (command->spread >= SPREAD_FLUSH)
        return CAKE__MANY_SLOTS;
    unsigned slot = CAKE__NO_SLOT;
    for (size_t at = 0; (at = cake__command_next_key(command, argv, argc, at)) != 0;) {
        const unsigned next = cake__slot_of(argv[at]);
        if (slot != CAKE__NO_SLOT && next != slot)
            return CAKE__MANY_SLOTS;
        slot = next;
    }
    return slot;
}

const char *cake__sharding_rejection(const cake__command_t *command, const cake_slice_t *argv, size_t argc,
                                     cake__nesting_t nesting)
{
    const cake__spread_t spread = command->spread;
    const cake__key_spec_t *keys = command->keys;
    if (nesting != CAKE__AT_TOP_LEVEL && (spread == SPREAD_MOVE || (spread == SPREAD_COPY && argc > 4)))
        return "CROSSSLOT MOVE and COPY with DB cannot run in MULTI or in a script if one of the databases is "
               "sharded" CAKE__CROSS_SLOT_CAUSE;
    const bool has_one_key =
        keys[0].search == CAKE__KEYS_BY_RANGE && keys[0].first == keys[0].last && keys[1].first == 0;
    if ((has_one_key && spread < SPREAD_FLUSH) || cake__command_slot(command, argv, argc) != CAKE__MANY_SLOTS)
        return NULL;
    if (spread == SPREAD_SWAP)
        return "ERR SWAPDB is not supported for a sharded database" CAKE__CROSS_SLOT_CAUSE;
    if (spread != SPREAD_NONE &&
        (nesting == CAKE__AT_TOP_LEVEL || (nesting == CAKE__IN_TRANSACTION && spread < SPREAD_IF_ABSENT)))
        return NULL;
    if (spread >= SPREAD_FLUSH)
        return "CROSSSLOT the command covers all slots of a sharded database, so it cannot run in MULTI or in a "
               "script" CAKE__CROSS_SLOT_CAUSE;
    return "CROSSSLOT Keys in request don't hash to the same slot; give them the same hash tag, as in "
           "{tag}:name" CAKE__CROSS_SLOT_CAUSE;
}
