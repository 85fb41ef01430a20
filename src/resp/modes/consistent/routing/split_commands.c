/* split_commands.c divides a command, or the commands between MULTI and EXEC, by the owners of their keys.
 *
 * Each part gets its own commands in their order, every SELECT, and its share of the keys of a command like MSET. The
 * trail has a destination_t for each command. A shard follows TO_SHARD, and TO_OWNERS is followed by a shard for each
 * key. A command on the connection stays with the client's node, as a gap in the reply (session/multi.c).
 *
 * The trace of a bundle (pipeline.h) has two strings for each command: the entries of the commands that its script has
 * run, and its own entry. */
#include "resp/acl/check.h"
#include "resp/modes/consistent/formats/trace.h"
#include "resp/modes/consistent/routing/roaming.h"
#include "resp/protocol/reply_reader.h"

typedef enum { TO_SHARD, TO_FIRST, TO_ALL, TO_NODE, TO_OWNERS } destination_t;

static bool is_transaction(const cake__routing_t *route)
{
    return route->item.type == CAKE__ITEM_TRANSACTION;
}

static size_t step_of(const cake__command_t *command)
{
    return (size_t)command->keys[0].step;
}

/* An ACL user may have lost rights since the command was queued. Only the leaders check the users file (nested.c). */
static bool is_denied(const cake__routing_t *route, const cake__command_t *command)
{
    cake__acl_user_t user;
    return is_transaction(route) && cake__acl_read_ticket(route->item.user, &user) &&
           cake__acl_check(user.permissions, command, route->request.argv, route->request.argc).reason !=
               CAKE__ACL_ALLOWED;
}

/* A command that the leader will reject goes to one shard unchanged. */
static bool is_splittable(const cake__routing_t *route, const cake__command_t *command)
{
    const cake__spread_t last = is_transaction(route) ? SPREAD_OK : SPREAD_IF_ABSENT;
    return command->spread != SPREAD_NONE && command->spread <= last && route->request.argc > 1 + step_of(command) &&
           (route->request.argc - 1) % step_of(command) == 0 && !is_denied(route, command);
}

/* ---- Choosing the shards ----------------------------------------------------------------------------------------- */

static void choose_shard(cake__routing_t *route, uint16_t shard)
{
    (void)cake__route_part(route, shard);
    cake__put_u16(&route->trail, shard);
}

static bool needs_host(cake__routing_t *route, const cake__command_t *command, unsigned db, size_t first_key)
{
    const cake__resp_request_t *request = &route->request;
    const uint64_t id = cake__roaming_id(route, command);
    if (cake__may_roam(route, id)) {
        cake__put_u64(&route->hosting.scripts, id);
        return true;
    }
    if (command->spread >= SPREAD_MOVE || (command->spread == SPREAD_COPY && request->argc > 4))
        return true;
    for (size_t at = first_key;
         at != 0 && (at = cake__command_next_key(command, request->argv, request->argc, at)) != 0;) {
        if (cake__route_owner(route, db, request->argv[at]) != cake__route_owner(route, db, request->argv[first_key]))
            return true;
    }
    return false;
}

/* Returns whether the command changes the database of the later ones. */
static bool selects_db(const cake__routing_t *route, const cake__command_t *command, unsigned *db)
{
    int64_t number;
    if (command == NULL || command->role != ROLE_SELECT)
        return false;
    if (cake__resp_integer(route->request.argv[1], &number) && number >= 0 && number < CAKE_REDIS_DBS_MAX)
        *db = (unsigned)number;
    return true;
}

/* Returns false if the command needs a host. */
static bool choose_destination(cake__routing_t *route, const cake__command_t *command, unsigned *db)
{
    const cake__resp_request_t *request = &route->request;
    const size_t key = command == NULL ? 0 : cake__command_next_key(command, request->argv, request->argc, 0);
    if (selects_db(route, command, db)) {
        cake__put_u8(&route->trail, TO_ALL);
    } else if (command != NULL && is_transaction(route) && !cake__needs_data(command)) {
        cake__put_u8(&route->trail, (command->flags & CMD_ON_LOOP) != 0 ? TO_NODE : TO_FIRST);
    } else if (command != NULL && is_splittable(route, command)) {
        cake__put_u8(&route->trail, TO_OWNERS);
        for (size_t i = 1; i < request->argc; i += step_of(command))
            choose_shard(route, cake__route_owner(route, *db, request->argv[i]));
    } else {
        cake__put_u8(&route->trail, TO_SHARD);
        choose_shard(route, key == 0 ? CAKE__HOME : cake__route_owner(route, *db, request->argv[key]));
        return command == NULL || !route->may_cross || !needs_host(route, command, *db, key);
    }
    return true;
}

static bool changes_catalog(const cake__routing_t *route, const cake__command_t *command)
{
    static const char *const writers[] = {"delete", "flush", "load", "restore", NULL};
    return command->run == cake__run_bgsave || (cake__runs_scripts(command) && command->subcommands != NULL &&
                                                cake__arg_index(route->request.argv[1], writers) >= 0);
}

/* The keys vote for their owners as the host. A key that is only overwritten need not travel, and a pop rarely needs
 * any key but its first. The parts count the votes, and *favorite is the first one to have reached the most. */
static void count_votes(cake__routing_t *route, const cake__command_t *command, unsigned db,
                        const cake__route_part_t **favorite)
{
    const cake__resp_request_t *request = &route->request;
    for (size_t at = 0; (at = cake__command_next_key(command, request->argv, request->argc, at)) != 0;) {
        cake__route_part_t *part = cake__route_part(route, cake__route_owner(route, db, request->argv[at]));
        part->count += (cake__command_key_flags(command, request->argv, request->argc, at) & KEY_OW) != 0 ? 1 : 2;
        *favorite = *favorite == NULL || part->count > (*favorite)->count ? part : *favorite;
        if (command->describe_wait != NULL)
            break;
    }
}

/* Returns false if the item needs a host. Any later command of a transaction may turn out to need one. */
static bool choose_destinations(cake__routing_t *route, const cake__route_part_t **favorite)
{
    const cake__command_t *command;
    unsigned db = route->item.db;
    bool is_divisible = route->hosting.rounds == 0 && !route->is_outdated;
    cake__buf_clear(&route->hosting.scripts);
    route->isolation = CAKE__READS;
    route->changes_catalog = route->item.settings.len > 0;
    route->needs_home = false;
    for (size_t at = 0, end = 0; cake__route_read(route, &end, &command); at = end) {
        is_divisible &= choose_destination(route, command, &db);
        if (command == NULL || (command->flags & CMD_ON_LOOP) != 0)
            continue;
        if (!is_divisible || (route->may_cross && is_transaction(route)))
            count_votes(route, command, db, favorite);
        if (cake__runs_scripts(command))
            cake__put_u64(&route->scripts, at);
        route->changes_catalog |= changes_catalog(route, command);
        route->needs_home |= route->is_bundle && command->role == ROLE_PUBLISH && !cake__has_keys(command);
        route->changes_functions |= command->role == ROLE_FUNCTION && changes_catalog(route, command);
        if (!cake__has_no_effects(command))
            route->isolation = CAKE__WRITES;
        else if ((command->flags & CMD_WATCH) != 0)
            route->isolation = CAKE__INDEPENDENT;
    }
    cake__reader_t watches = cake__reader(route->item.watches.data, route->item.watches.len);
    for (cake__key_read_t watch; cake__key_read_decode(&watches, &watch);)
        cake__key_read_encode(&watch, &cake__route_part(route, cake__route_owner(route, watch.db, watch.key))->watches);
    if (route->item.settings.len > 0)
        route->isolation = CAKE__WRITES;
    route->needs_home |= route->changes_catalog; /* A shard that only prepares discards its changes of the catalog. */
    if (route->needs_home)
        route->decider = cake__route_part(route, CAKE__HOME);
    else if (route->count == 0)
        (void)cake__route_part(route, CAKE__HOME);
    return is_divisible;
}

static void choose_host(cake__routing_t *route, const cake__route_part_t *favorite)
{
    cake__hosting_t *hosting = &route->hosting;
    if (route->needs_home)
        hosting->host = CAKE__HOME;
    else if (!hosting->has_moved)
        hosting->host = favorite == NULL ? CAKE__HOME : favorite->shard;
    cake__route_clear_parts(route);
    route->decider = cake__route_part(route, hosting->host);
    route->isolation = CAKE__HOSTED;
    route->is_whole = !route->is_bundle;
}

/* ---- Dividing ---------------------------------------------------------------------------------------------------- */

/* Sets the count of each part to the number of its keys in the command. */
static void count_keys(cake__routing_t *route, const cake__command_t *command, cake__reader_t trail)
{
    CAKE__PARTS_FOR_EACH(part, route)
    part->count = 0;
    for (size_t i = 1; i < route->request.argc; i += step_of(command))
        cake__route_part(route, cake__get_u16(&trail))->count++;
}

static void divide_keys(cake__routing_t *route, const cake__command_t *command, cake__reader_t *trail)
{
    const cake__resp_request_t *request = &route->request;
    count_keys(route, command, *trail);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake__reply_t to = {&part->body, 2};
        if (part->count == 0)
            continue;
        part->item.count++;
        part->envelope.flags |= command->spread == SPREAD_IF_ABSENT ? CAKE__ZERO_VETOES : 0;
        cake__reply_array(&to, 1 + part->count * step_of(command));
        cake__reply_bulk(&to, request->argv[0]);
    }
    for (size_t i = 1; i < request->argc; i += step_of(command)) {
        const cake__reply_t to = {&cake__route_part(route, cake__get_u16(trail))->body, 2};
        for (size_t k = 0; k < step_of(command); k++)
            cake__reply_bulk(&to, request->argv[i + k]);
    }
}

/* Returns the only part of a command, or NULL. */
static cake__route_part_t *find_receiver(cake__routing_t *route, destination_t destination, cake__reader_t *trail)
{
    if (destination == TO_SHARD)
        return cake__route_part(route, cake__get_u16(trail));
    return destination == TO_FIRST ? route->parts[0] : NULL;
}

static void divide_commands(cake__routing_t *route)
{
    const cake__route_part_t *favorite = NULL;
    if (!choose_destinations(route, &favorite)) {
        choose_host(route, favorite);
        return;
    }
    route->is_whole = route->count == 1 && !route->is_bundle;
    if (route->is_whole || route->err != 0 || route->trail.err != 0)
        return;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->item.count = part->item.body.len = part->item.watches.len = 0;
        part->item.settings.len = part->shard == CAKE__HOME ? part->item.settings.len : 0;
    }
    cake__reader_t trail = cake__reader(route->trail.data, route->trail.len);
    const cake__command_t *command;
    for (size_t at = 0, end = 0; cake__route_read(route, &end, &command); at = end) {
        const destination_t destination = (destination_t)cake__get_u8(&trail);
        const cake__route_part_t *receiver = find_receiver(route, destination, &trail);
        if (destination == TO_OWNERS)
            divide_keys(route, command, &trail);
        CAKE__PARTS_FOR_EACH(part, route)
        {
            if (part != receiver && destination != TO_ALL)
                continue;
            part->item.count++;
            cake__put_bytes(&part->body, (const uint8_t *)route->item.body.data + at, end - at);
        }
    }
}

/* ---- Merging ----------------------------------------------------------------------------------------------------- */

static void copy_reply(cake__routing_t *route, cake_slice_t reply)
{
    cake__put_bytes(&route->reply, reply.data, reply.len);
    if (reply.len == 0)
        route->err = CAKE_EPARSE;
}

static void merge_keys(cake__routing_t *route, const cake__command_t *command, cake__reader_t *trail)
{
    const cake__reply_t to = {&route->reply, route->item.protocol};
    const size_t key_count = (route->request.argc - 1) / step_of(command);
    cake_slice_t error = {NULL, 0}, reply = error;
    int64_t sum = 0;
    count_keys(route, command, *trail);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part->count == 0)
            continue;
        reply = cake__reply_take(&part->replies);
        error = cake__reply_is_error(reply) ? reply : error;
        part->values = cake__reader(reply.data, reply.len);
        sum += cake__reply_take_number(&part->values);
    }
    const bool has_values = error.data == NULL && command->spread == SPREAD_VALUES;
    if (has_values)
        cake__reply_array(&to, key_count);
    else if (error.data == NULL && command->spread == SPREAD_SUM)
        cake__reply_integer(&to, sum);
    else
        copy_reply(route, error.data != NULL ? error : reply);
    for (size_t i = 0; i < key_count; i++) {
        cake__route_part_t *part = cake__route_part(route, cake__get_u16(trail));
        if (has_values)
            copy_reply(route, cake__reply_take(&part->values));
    }
}

/* Returns the part whose reply ends the whole transaction, or NULL. */
static const cake__route_part_t *open_replies(cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake_slice_t reply = cake__part_reply(part);
        cake__reader_t traces = cake__reader(part->result.traces.data, part->result.traces.len);
        part->replies = cake__reader(reply.data, reply.len);
        if (!is_transaction(route))
            continue;
        if (cake__reply_is_error(reply) || cake__reply_is_null(reply))
            return part;
        (void)cake__reply_take_number(&part->replies);
        const cake_slice_t trace = cake__get_string(&traces, SIZE_MAX);
        part->traces = cake__reader(trace.data, trace.len);
        if (!route->is_bundle)
            cake__put_bytes(&route->trace, trace.data, trace.len);
    }
    return NULL;
}

/* The entry of a script follows those of its commands. Each part of a divided command has an entry, but the command
 * counts only once. */
static void merge_bundled_trace(cake__routing_t *route, const cake__command_t *command,
                                const cake__route_part_t *receiver)
{
    bool has_entry = false;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (receiver != NULL ? part != receiver : part->count == 0)
            continue;
        const uint8_t *start = part->traces.at, *own = start;
        for (cake__traced_t traced; cake__trace_next(route->consistent->context, &part->traces, &traced) &&
                                    (traced.slot == NULL || traced.slot->command != command);)
            own = part->traces.at;
        if (has_entry)
            continue;
        cake__put_string(&route->trace, cake__slice(start, (size_t)(own - start)));
        cake__put_string(&route->trace, cake__slice(own, (size_t)(part->traces.at - own)));
        has_entry = true;
    }
}

static void merge_hosted_bundle(cake__routing_t *route)
{
    cake__route_part_t *host = route->decider;
    cake__reader_t traces = cake__reader(host->result.traces.data, host->result.traces.len);
    const cake_slice_t trace = cake__get_string(&traces, SIZE_MAX);
    const cake__command_t *command;
    host->traces = cake__reader(trace.data, trace.len);
    copy_reply(route, cake__part_reply(host));
    for (size_t end = 0; cake__route_read(route, &end, &command);)
        merge_bundled_trace(route, command, host);
}

static void merge_commands(cake__routing_t *route, const cake__route_part_t *veto)
{
    if (route->isolation == CAKE__HOSTED) {
        merge_hosted_bundle(route);
        return;
    }
    if (veto != NULL || (veto = open_replies(route)) != NULL) {
        copy_reply(route, cake__part_reply(veto));
        return;
    }
    if (is_transaction(route))
        cake__reply_array(&(cake__reply_t){&route->reply, route->item.protocol}, (size_t)route->item.count);
    cake__reader_t trail = cake__reader(route->trail.data, route->trail.len);
    const cake__command_t *command;
    for (size_t at = 0, end = 0; cake__route_read(route, &end, &command); at = end) {
        const destination_t destination = (destination_t)cake__get_u8(&trail);
        cake__route_part_t *receiver =
            destination == TO_ALL ? route->parts[0] : find_receiver(route, destination, &trail);
        for (size_t i = 1; destination == TO_ALL && i < route->count; i++)
            (void)cake__reply_take(&route->parts[i]->replies);
        if (receiver != NULL) {
            copy_reply(route, cake__reply_take(&receiver->replies));
        } else if (destination == TO_OWNERS) {
            merge_keys(route, command, &trail);
        } else {
            cake__put_u64(&route->gaps, route->reply.len);
            cake__put_u64(&route->gaps, at);
        }
        if (route->is_bundle)
            merge_bundled_trace(route, command, receiver);
    }
}

const cake__splitter_t cake__commands_splitter = {.divide = divide_commands, .merge = merge_commands};
