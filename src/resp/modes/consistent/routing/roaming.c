#include "resp/modes/consistent/routing/roaming.h"

#define WAYS       4u /* A script can be in so many entries of the table. */
#define HAS_ROAMED 1u /* An entry is the ID of a script, whose lowest bit is 0, and this bit. */

uint64_t cake__roaming_id(const cake__routing_t *route, const cake__command_t *command)
{
    const cake__resp_request_t *request = &route->request;
    if (!route->may_cross || !cake__has_undeclared_keys(command))
        return 0;
    if ((command->flags & CMD_ANY_KEY) != 0)
        return request->argc > 3 ? CAKE__ALWAYS_ROAMS : 0; /* A pattern needs two arguments. */
    return cake__command_slot(command, request->argv, request->argc) == CAKE__MANY_SLOTS
               ? CAKE__ALWAYS_ROAMS
               : cake__script_id(request->argv[1]);
}

/* Returns the entry of the script, or else an empty one, or else one to replace. */
static _Atomic uint64_t *find_entry(const cake__routing_t *route, uint64_t id)
{
    _Atomic uint64_t *set = &route->consistent->sharding.known_scripts[(id >> 8) % (CAKE__KNOWN_SCRIPTS / WAYS) * WAYS];
    for (size_t i = 0; i < WAYS; i++) {
        const uint64_t entry = atomic_load_explicit(&set[i], memory_order_relaxed);
        if (entry == 0 || (entry & ~(uint64_t)HAS_ROAMED) == id)
            return &set[i];
    }
    return &set[cake__mix64(id + route->start_ns) % WAYS];
}

bool cake__may_roam(const cake__routing_t *route, uint64_t id)
{
    return id != 0 &&
           (id == CAKE__ALWAYS_ROAMS || atomic_load_explicit(find_entry(route, id), memory_order_relaxed) != id);
}

void cake__roaming_note(const cake__routing_t *route, uint64_t id, bool has_roamed)
{
    if (id == 0 || (id & HAS_ROAMED) != 0)
        return;
    _Atomic uint64_t *entry = find_entry(route, id);
    if (atomic_load_explicit(entry, memory_order_relaxed) != (id | HAS_ROAMED))
        atomic_store_explicit(entry, has_roamed ? id | HAS_ROAMED : id, memory_order_relaxed);
}
