/* pipeline_units.c reads the units of a pipeline, and chooses their paths for each round. See pipeline.h. */
#include "resp/acl/check.h"
#include "resp/modes/consistent/routing/pipeline.h"
#include "resp/modes/consistent/routing/roaming.h"
#include "store/frontend.h"

#define KEPT_MAX       (4u << 20) /* Above this size of early replies, only the shard of the next reply gets units. */
#define CHEAP_ROUNDS   2u         /* This many rounds with one part each cost less than a two-phase commit. */
#define COMPARED_SLOTS 16u        /* A comparison of two units covers only this many slots of the first one. */

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

/* The reach says what a command depends on. A unit has the greatest reach of its commands. */
typedef enum {
    REACHES_NOTHING, /* The command only publishes a message, or only replies. */
    REACHES_SLOTS,
    REACHES_HOME, /* The command needs data, but names no keys. */
    REACHES_ALL,  /* The command needs a route of its own. */
} reach_t;

/* A user without EVAL must not add scripts. */
void cake__route_spread_script(cake__routing_t *route, const cake__command_t *command)
{
    const cake__resp_request_t *request = &route->request;
    cake__acl_user_t user;
    if (!cake__runs_scripts(command) || (strcmp(command->name, "eval") != 0 && strcmp(command->name, "eval_ro") != 0))
        return;
    if (!cake__acl_read_ticket(route->item.user, &user) ||
        cake__acl_check(user.permissions, command, request->argv, request->argc).reason == CAKE__ACL_ALLOWED)
        cake__script_spread(route->consistent, request->argv[1]);
}

/* Returns whether the command in route->request has keys. */
static bool add_slots(cake__routing_t *route, cake__routed_unit_t *unit, const cake__command_t *command)
{
    const cake__resp_request_t *request = &route->request;
    unsigned last = CAKE__NO_SLOT;
    for (size_t at = 0; (at = cake__command_next_key(command, request->argv, request->argc, at)) != 0;) {
        const unsigned slot = cake__slot_of(request->argv[at]);
        if (last != CAKE__NO_SLOT && slot != last &&
            (command->spread == SPREAD_NONE ? !route->may_cross : command->spread > SPREAD_OK))
            unit->may_bundle = false;
        last = slot;
        if (unit->slot_count == 0)
            unit->first_slot = (uint16_t)slot;
        else if (slot != unit->first_slot)
            cake__put_u16(&route->slots, (uint16_t)slot);
        else
            continue;
        unit->slot_count++;
    }
    return last != CAKE__NO_SLOT;
}

/* The home group publishes the messages of a bundle, but a transaction publishes on the shard of its keys. */
static reach_t add_command(cake__routing_t *route, cake__routed_unit_t *unit, const cake__command_t *command)
{
    const cake__resp_request_t *request = &route->request;
    unit->command_count++;
    if (command == NULL || command->spread > SPREAD_COPY || (command->spread == SPREAD_COPY && request->argc > 4) ||
        (!unit->is_transaction && (cake__command_flags(command, request->argv, request->argc) & CMD_BLOCKING) != 0))
        return REACHES_ALL;
    const uint64_t id = cake__roaming_id(route, command);
    const bool has_keys = add_slots(route, unit, command) || cake__may_roam(route, id);
    if (id != 0 && id != unit->roaming_id)
        unit->roaming_id = cake__may_roam(route, unit->roaming_id) ? CAKE__ALWAYS_ROAMS : id;
    if (unit->slot_count == 0 && has_keys) /* No slot would order the unit after its script has become known. */
        unit->roaming_id = CAKE__ALWAYS_ROAMS;
    unit->writes |= !cake__has_no_effects(command);
    unit->publishes = command->role == ROLE_PUBLISH && !has_keys && !unit->is_transaction;
    unit->may_bundle &= (has_keys || unit->publishes || (command->flags & CMD_PRIVATE) != 0) &&
                        (command->flags & (CMD_NO_MULTI | CMD_NO_QUEUE)) == 0;
    if (route->item.is_monitored && (unit->is_transaction || cake__runs_scripts(command)))
        unit->may_bundle = false; /* The trace of a bundle may be too short for the nested commands. */
    cake__route_spread_script(route, command);
    if (has_keys || !cake__needs_data(command))
        return has_keys ? REACHES_SLOTS : REACHES_NOTHING;
    return unit->is_transaction || (cake__runs_scripts(command) && command->subcommands != NULL) ? REACHES_ALL
                                                                                                 : REACHES_HOME;
}

static bool is_multi(const cake__routing_t *route, const cake__command_t *command)
{
    return route->item.has_transactions && command != NULL && (command->flags & CMD_NO_QUEUE) != 0 &&
           strcmp(command->name, "multi") == 0;
}

/* Reads the unit at *at, and advances *at. The reach is REACHES_ALL at the end and after an error. */
static reach_t read_unit(cake__routing_t *route, size_t *at, cake__routed_unit_t *unit)
{
    const uint8_t *body = route->item.body.data;
    const cake__command_t *command;
    const size_t start = *at;
    *unit = (cake__routed_unit_t){.slots_at = (uint32_t)route->slots.len, .may_bundle = true};
    if (!cake__route_read(route, at, &command))
        return REACHES_ALL;
    unit->is_transaction = is_multi(route, command);
    reach_t reach = unit->is_transaction ? REACHES_NOTHING : add_command(route, unit, command);
    const size_t first = unit->is_transaction ? *at : start;
    size_t end = *at;
    for (; unit->is_transaction; end = *at) {
        if (!cake__route_read(route, at, &command)) {
            route->err = route->err != 0 ? route->err : CAKE_EPARSE;
            return REACHES_ALL;
        }
        if (command != NULL && command->role == ROLE_EXEC)
            break;
        const reach_t next = add_command(route, unit, command);
        reach = next > reach ? next : reach;
    }
    unit->bytes = cake__slice(body + start, *at - start);
    unit->commands = cake__slice(body + first, end - first);
    return route->slots.err != 0 ? REACHES_ALL : reach;
}

cake__item_t cake__pipeline_item_of(const cake__routing_t *route, const cake__routed_unit_t *unit)
{
    cake__item_t item = route->item;
    item.type = unit->is_transaction ? CAKE__ITEM_TRANSACTION : CAKE__ITEM_COMMANDS;
    item.has_transactions = false;
    item.count = unit->command_count;
    item.body = unit->commands;
    return item;
}

/* No slot orders a command that reaches the home group, so a pipeline has either such commands or keys. */
static size_t read_units(cake__routing_t *route)
{
    const unsigned unordered = 1u << REACHES_SLOTS | 1u << REACHES_HOME;
    unsigned reaches = 0;
    size_t count = 0;
    for (size_t at = 0; count < route->item.count; count++) {
        reaches |= 1u << read_unit(route, &at, &route->units[count]);
        if ((reaches >> REACHES_ALL & 1) != 0 || (reaches & unordered) == unordered)
            break;
    }
    return count;
}

bool cake__pipeline_start(cake__routing_t *route)
{
    const cake__item_t *item = &route->item;
    if (item->type != CAKE__ITEM_COMMANDS)
        return false;
    if (item->count >= 2 &&
        (route->units = cake__calloc(route->consistent->alloc, item->count, sizeof *route->units)) != NULL) {
        const size_t count = read_units(route);
        route->unit_count = count < 2 ? 0 : count;
        /* A conversion checks each command's memory, and an older leader would ignore the limits of a bundle. */
        route->has_bundles = (item->author & CAKE__CONVERSION_BIT) == 0 &&
                             cake__store_understands(route->consistent->store, CAKE__FEATURE_PIPELINES);
        route->shares_bundles = !route->caller.is_unverified;
        route->bundle_max = count;
    }
    if (route->unit_count == 0 && item->has_transactions) {
        cake__routed_unit_t first;
        (void)read_unit(route, &(size_t){0}, &first);
        route->item = cake__pipeline_item_of(route, &first);
    }
    return route->unit_count > 0;
}

/* ---- Choosing the paths ------------------------------------------------------------------------------------------ */

static unsigned slot_at(const cake__routing_t *route, const cake__routed_unit_t *unit, size_t index)
{
    return index == 0 ? unit->first_slot
                      : (unsigned)cake__load_le(route->slots.data + unit->slots_at + (index - 1) * sizeof(uint16_t),
                                                sizeof(uint16_t));
}

uint16_t cake__pipeline_owner(const cake__routing_t *route, const cake__routed_unit_t *unit, size_t index)
{
    return cake__bucket_owner(&route->consistent->sharding.maps, route->item.db,
                              slot_at(route, unit, index) / CAKE__SLOTS_PER_BUCKET);
}

/* A unit without keys runs in the home group. */
bool cake__pipeline_find_unreachable(const cake__routing_t *route, const cake__routed_unit_t *unit, uint16_t *shard)
{
    for (size_t i = 0; i < cake__max_u64(unit->slot_count, 1); i++) {
        *shard = unit->slot_count == 0 ? CAKE__HOME : cake__pipeline_owner(route, unit, i);
        const cake__shard_t *owner = cake__shards_find(route->consistent, *shard);
        if (owner != NULL && !cake__shard_is_ready(owner))
            return true;
    }
    return false;
}

bool cake__pipeline_share_slot(const cake__routing_t *route, const cake__routed_unit_t *a, const cake__routed_unit_t *b,
                               uint16_t shard)
{
    for (size_t i = 0; i < cake__min_u64(a->slot_count, COMPARED_SLOTS); i++) {
        for (size_t j = 0; j < b->slot_count; j++) {
            if (slot_at(route, a, i) == slot_at(route, b, j) && cake__pipeline_owner(route, a, i) == shard)
                return true;
        }
    }
    return false;
}

static void find_shards(const cake__routing_t *route, cake__routed_unit_t *unit)
{
    unit->shard = unit->slot_count == 0 ? CAKE__HOME : cake__pipeline_owner(route, unit, 0);
    unit->needs_child = cake__may_roam(route, unit->roaming_id);
    for (size_t i = 1; i < unit->slot_count && !unit->needs_child; i++)
        unit->needs_child = cake__pipeline_owner(route, unit, i) != unit->shard;
}

/* Without shared locks, the bundles of all clients that read one key would run one after the other. */
static bool needs_only_slot_order(const cake__routing_t *route)
{
    const cake__item_t *item = &route->item;
    return item->has_slot_order || item->has_one_db || (item->author & CAKE__CONVERSION_BIT) != 0 ||
           (item->suits_replica && item->staleness.max_ms != 0) ||
           !cake__store_may_ask(route->consistent->store, CAKE__FEATURE_SHARED_LOCKS);
}

/* A message often announces the writes before it, and waits for them. The units after a message need not wait. */
static void choose_parts_per_slot(cake__routing_t *route)
{
    const uint16_t first_shard = route->units[route->answered].shard;
    bool is_home_ahead = true; /* All earlier units are in the part of the home group. */
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (unit->needs_child)
            return;
        if (unit->slot_count == 0 ? is_home_ahead : route->trail.len <= KEPT_MAX || unit->shard == first_shard)
            unit->path = CAKE__PATH_PART;
        is_home_ahead &= unit->path == CAKE__PATH_PART && unit->shard == CAKE__HOME;
    }
}

static void choose_part_in_order(cake__routing_t *route)
{
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (unit->needs_child || unit->shard != route->units[route->answered].shard)
            return;
        unit->path = CAKE__PATH_PART;
    }
}

/* Returns false, and gives no unit a path, if the next units are better off without a bundle. With the order per slot,
 * the bundle ends with the last unit that needs a child. */
static bool choose_bundle(cake__routing_t *route, bool has_slot_order)
{
    const cake__routed_unit_t *first = &route->units[route->answered], *last = first;
    size_t count = 0, rounds = 1;
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (!route->has_bundles || !unit->may_bundle || count++ == route->bundle_max)
            break;
        rounds += unit->needs_child ? CHEAP_ROUNDS : last->shard != unit->shard;
        last = unit->needs_child || !has_slot_order ? unit : last;
    }
    if (last == first || rounds <= CHEAP_ROUNDS)
        return false;
    for (cake__routed_unit_t *unit = &route->units[route->answered]; unit <= last; unit++)
        unit->path = CAKE__PATH_BUNDLE;
    return true;
}

void cake__pipeline_choose_paths(cake__routing_t *route)
{
    cake__routed_unit_t *first = &route->units[route->answered];
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        find_shards(route, unit);
        unit->path = CAKE__PATH_NONE;
    }
    const bool has_slot_order = needs_only_slot_order(route);
    if (has_slot_order && !first->needs_child)
        choose_parts_per_slot(route);
    else if (!choose_bundle(route, has_slot_order))
        choose_part_in_order(route);
    if (first->path == CAKE__PATH_NONE)
        first->path = CAKE__PATH_ALONE;
    CAKE_ASSERT(first->path != CAKE__PATH_ALONE || first->needs_child);
}
