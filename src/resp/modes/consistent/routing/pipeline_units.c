/* pipeline_units.c reads the units of a pipeline, and chooses their paths for each round. See pipeline.h. */
#include "resp/acl/check.h"
#include "resp/modes/consistent/routing/pipeline.h"
#include "resp/modes/consistent/routing/roaming.h"
#include "store/frontend.h"

#define KEPT_MAX       (4u << 20) /* Above this size of early replies, only the path of the next reply gets units. */
#define CHILDREN_MAX   128u       /* This limit and CAKE__SHORT_REPLY_MAX bound the memory of a round. */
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

/* A message within a bundle would move to another shard, and lose its order among the messages of its slot. */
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
    unit->may_bundle &=
        (has_keys || (command->flags & CMD_PRIVATE) != 0) && (command->flags & (CMD_NO_MULTI | CMD_NO_QUEUE)) == 0;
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
        /* The trace of a bundle would be too short for a monitor, and a conversion checks each command's memory. */
        route->bundle_max = item->is_monitored || (item->author & CAKE__CONVERSION_BIT) != 0 ? 0 : count;
    }
    if (route->unit_count == 0 && item->has_transactions) {
        cake__routed_unit_t first;
        (void)read_unit(route, &(size_t){0}, &first);
        route->item = cake__pipeline_item_of(route, &first);
    }
    return route->unit_count > 0;
}

/* ---- Choosing the paths ------------------------------------------------------------------------------------------ */

/* A slot has the bit 1 << path for each path of its earlier units in this round, and these two marks. */
#define SLOT_IS_SPREAD  (1u << 6) /* A unit that may be bundled uses this slot and another shard. */
#define SLOT_IS_WRITTEN (1u << 7)
#define SLOT_PATHS      (SLOT_IS_SPREAD - 1)

typedef struct {
    cake__routing_t *route;
    bool may_overlap;   /* Children may run ahead of the next reply. */
    bool is_home_ahead; /* All earlier units are in the part of the home group. */
    size_t counts[CAKE__PATH_ALONE + 1];
    uint8_t *slots; /* The array is NULL if no unit is spread, because each slot then has only one possible path. */
} round_t;

static unsigned slot_at(const cake__routing_t *route, const cake__routed_unit_t *unit, size_t index)
{
    return index == 0 ? unit->first_slot
                      : (unsigned)cake__load_le(route->slots.data + unit->slots_at + (index - 1) * sizeof(uint16_t),
                                                sizeof(uint16_t));
}

static void mark_slots(const round_t *round, const cake__routed_unit_t *unit, unsigned bits)
{
    for (size_t i = 0; round->slots != NULL && i < unit->slot_count; i++)
        round->slots[slot_at(round->route, unit, i)] |= (uint8_t)bits;
}

static uint16_t owner_at(const cake__routing_t *route, const cake__routed_unit_t *unit, size_t index)
{
    return cake__bucket_owner(&route->consistent->sharding.maps, route->item.db,
                              slot_at(route, unit, index) / CAKE__SLOTS_PER_BUCKET);
}

/* A unit without keys runs in the home group. */
bool cake__pipeline_find_unreachable(const cake__routing_t *route, const cake__routed_unit_t *unit, uint16_t *shard)
{
    for (size_t i = 0; i < cake__max_u64(unit->slot_count, 1); i++) {
        *shard = unit->slot_count == 0 ? CAKE__HOME : owner_at(route, unit, i);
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
            if (slot_at(route, a, i) == slot_at(route, b, j) && owner_at(route, a, i) == shard)
                return true;
        }
    }
    return false;
}

static void find_shards(const cake__routing_t *route, cake__routed_unit_t *unit)
{
    unit->shard = CAKE__HOME;
    unit->is_spread = false;
    for (size_t i = 0; i < unit->slot_count && !unit->is_spread; i++) {
        const uint16_t owner = owner_at(route, unit, i);
        unit->shard = i == 0 ? owner : unit->shard;
        unit->is_spread = owner != unit->shard;
    }
}

/* A read joins the writes only for the sake of its order, because it would lock keys that others may read often. */
static cake__unit_path_t choose_bundle(const cake__routed_unit_t *unit, unsigned bits, bool meets_spread_write)
{
    if (!unit->may_bundle)
        return CAKE__PATH_NONE;
    if (meets_spread_write || (bits >> CAKE__PATH_WRITES & 1) != 0)
        return CAKE__PATH_WRITES;
    return !unit->writes && (bits & (SLOT_IS_SPREAD | 1u << CAKE__PATH_READS)) != 0 ? CAKE__PATH_READS
                                                                                    : CAKE__PATH_NONE;
}

/* A message often announces the writes before it, and waits for them. The units after a message need not wait. */
static cake__unit_path_t choose_path(const round_t *round, cake__routed_unit_t *unit)
{
    const cake__routing_t *route = round->route;
    const cake__routed_unit_t *first = &route->units[route->answered];
    unsigned bits = 0;
    bool meets_spread_write = false;
    if (unit->slot_count == 0)
        return round->is_home_ahead ? CAKE__PATH_PART : CAKE__PATH_NONE;
    for (size_t i = 0; round->slots != NULL && i < unit->slot_count; i++) {
        const unsigned slot = round->slots[slot_at(route, unit, i)];
        meets_spread_write |= (slot & ~SLOT_PATHS) == (SLOT_IS_SPREAD | SLOT_IS_WRITTEN);
        bits |= slot;
    }
    unit->follows = (bits & SLOT_PATHS) != 0;
    cake__unit_path_t path = choose_bundle(unit, bits, meets_spread_write);
    if (path == CAKE__PATH_NONE || !round->may_overlap || round->counts[path] >= route->bundle_max)
        path = unit->is_spread ? CAKE__PATH_ALONE : CAKE__PATH_PART;
    if ((bits & SLOT_PATHS & ~(path == CAKE__PATH_ALONE ? 0 : 1u << path)) != 0)
        return CAKE__PATH_NONE;
    const bool has_room = path == CAKE__PATH_ALONE
                              ? round->may_overlap && !unit->is_large && round->counts[path] < CHILDREN_MAX
                              : route->trail.len <= KEPT_MAX || unit->shard == first->shard;
    return has_room || unit == first ? path : CAKE__PATH_NONE;
}

static cake__routed_unit_t *find_roaming_unit(const cake__routing_t *route)
{
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (cake__may_roam(route, unit->roaming_id))
            return unit;
    }
    return NULL;
}

/* Returns whether the first units form a bundle that includes the roaming one. The later units then have no path. */
static bool bundle_in_order(cake__routing_t *route, const cake__routed_unit_t *roaming)
{
    const cake__routed_unit_t *last = NULL;
    size_t count = 0;
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (!unit->may_bundle || count == route->bundle_max || route->trail.len > KEPT_MAX)
            break;
        last = unit;
        count++;
    }
    if (count < 2 || last < roaming)
        return false;
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        unit->path = unit <= last ? CAKE__PATH_WRITES : CAKE__PATH_NONE;
        unit->follows = true;
    }
    return true;
}

/* An older leader would ignore the limits of the children. */
void cake__pipeline_choose_paths(cake__routing_t *route)
{
    uint8_t slots[CAKE__SLOTS];
    round_t round = {route, .is_home_ahead = true};
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        find_shards(route, unit);
        round.slots = unit->is_spread ? slots : round.slots;
    }
    const cake__routed_unit_t *roaming = find_roaming_unit(route);
    if (roaming != NULL && bundle_in_order(route, roaming))
        return;
    if (round.slots != NULL) {
        memset(slots, 0, sizeof slots);
        round.may_overlap =
            route->trail.len <= KEPT_MAX && cake__store_understands(route->consistent->store, CAKE__FEATURE_PIPELINES);
        CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
        {
            mark_slots(&round, unit,
                       (unit->is_spread && unit->may_bundle ? SLOT_IS_SPREAD : 0) |
                           (unit->writes ? SLOT_IS_WRITTEN : 0));
        }
    }
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (roaming == NULL || unit < roaming)
            unit->path = choose_path(&round, unit);
        else
            unit->path = unit == &route->units[route->answered] ? CAKE__PATH_ALONE : CAKE__PATH_NONE;
        round.counts[unit->path]++;
        round.is_home_ahead &= unit->path == CAKE__PATH_PART && unit->shard == CAKE__HOME;
        mark_slots(&round, unit, 1u << unit->path);
    }
    CAKE_ASSERT(route->units[route->answered].path != CAKE__PATH_NONE);
}
