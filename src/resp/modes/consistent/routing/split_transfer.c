/* split_transfer.c runs RENAME, RENAMENX, COPY and MOVE between two shards. The source prepares a transaction that
 * dumps and perhaps deletes the key, and the target decides by restoring the dump. */
#include <inttypes.h>
#include <stdio.h>

#include "resp/commands/args.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "resp/protocol/reply_reader.h"
#include "storage/storage.h"

typedef struct {
    cake__spread_t spread;
    cake_slice_t source, target;
    unsigned db; /* The target is in this database. */
    bool replaces;
} transfer_t;

static bool parse_db(const cake__routing_t *route, cake_slice_t text, unsigned *db)
{
    int64_t number;
    if (!cake__resp_integer(text, &number) || number < 0 || number >= CAKE_REDIS_DBS_MAX)
        return false;
    *db = (unsigned)number;
    return (route->consistent->dbs >> number & 1) != 0 && (number == 0 || !route->item.has_one_db);
}

/* Returns false if the command is invalid, which the shard of the source then reports. */
static bool parse_transfer(cake__routing_t *route, transfer_t *out)
{
    const cake__resp_request_t *request = &route->request;
    const cake__command_t *command;
    *out = (transfer_t){.source = {"", 0}};
    if (!cake__route_read(route, &(size_t){0}, &command) || command == NULL)
        return false;
    *out = (transfer_t){command->spread, request->argv[1], request->argv[command->spread == SPREAD_MOVE ? 1 : 2],
                        route->item.db, command->spread == SPREAD_RENAME};
    for (size_t i = 3; i < request->argc; i++) {
        if (cake__arg_is(request->argv[i], "replace"))
            out->replaces = true;
        else if (!cake__arg_is(request->argv[i], "db") || ++i == request->argc ||
                 !parse_db(route, request->argv[i], &out->db))
            return false;
    }
    return command->spread != SPREAD_MOVE || parse_db(route, request->argv[2], &out->db);
}

static void add_command(cake__route_part_t *part, const cake_slice_t *args, size_t count)
{
    const cake__reply_t to = {&part->body, 2};
    part->item.count++;
    cake__reply_array(&to, count);
    for (size_t i = 0; i < count; i++)
        cake__reply_bulk(&to, args[i]);
}

/* The client's node has checked the rights for the command, except in another database. Only the users file has rights
 * by database, and the rules of an ACL user would apply to RESTORE instead of the client's command. */
static void begin_part(cake__route_part_t *part, unsigned db, cake__event_alias_t alias)
{
    const cake__item_t *item = &part->route->item;
    part->item = (cake__item_t){CAKE__ITEM_TRANSACTION, .db = db, .protocol = 2, .author = item->author};
    if (db != item->db && !cake__acl_read_ticket(item->user, &(cake__acl_user_t){0}))
        part->item.user = item->user;
    part->envelope.flags = CAKE__ERROR_VETOES;
    part->envelope.event_alias = alias;
}

static void divide_transfer(cake__routing_t *route)
{
    transfer_t transfer;
    const bool is_valid = parse_transfer(route, &transfer);
    cake__route_part_t *source = cake__route_part(route, cake__route_owner(route, route->item.db, transfer.source));
    cake__route_part_t *target =
        is_valid ? cake__route_part(route, cake__route_owner(route, transfer.db, transfer.target)) : source;
    route->isolation = CAKE__WRITES;
    route->is_whole = source == target;
    if (route->is_whole)
        return;
    const bool moves = transfer.spread == SPREAD_MOVE, copies = transfer.spread == SPREAD_COPY;
    route->decider = target;
    begin_part(source, route->item.db, moves ? CAKE__AS_MOVE_FROM : CAKE__AS_RENAME_FROM);
    begin_part(target, transfer.db, moves ? CAKE__AS_MOVE_TO : copies ? CAKE__AS_COPY_TO : CAKE__AS_RENAME_TO);
    add_command(source, (cake_slice_t[]){cake__slice_str("dump"), transfer.source}, 2);
    add_command(source, (cake_slice_t[]){cake__slice_str("pexpiretime"), transfer.source}, 2);
    if (!copies)
        add_command(source, (cake_slice_t[]){cake__slice_str("del"), transfer.source}, 2);
}

/* Returns the dump, whose data is NULL if the key is missing. */
static cake_slice_t read_source(const cake__routing_t *route, int64_t *expires_ms)
{
    CAKE_ASSERT(route->count == 2);
    const cake__route_part_t *source = route->parts[route->parts[0] == route->decider];
    CAKE_ASSERT(source->stage == CAKE__PART_ACCEPTED && source->may_hold_locks);
    const cake_slice_t reply = cake__part_reply(source);
    cake__reader_t reader = cake__reader(reply.data, reply.len);
    (void)cake__reply_take_number(&reader);
    const cake_slice_t dump = cake__reply_take_bulk(&reader);
    *expires_ms = cake__reply_take_number(&reader);
    return dump;
}

/* If the key is missing, the empty transaction commits too, because the source may have found the key expired. */
static void add_restore(cake__routing_t *route)
{
    transfer_t transfer;
    int64_t expires_ms;
    char time[CAKE__NUMBER_TEXT];
    const cake_slice_t dump = read_source(route, &expires_ms);
    if (dump.data == NULL || route->decider->item.count > 0)
        return;
    if (!parse_transfer(route, &transfer))
        route->decider->body.err = CAKE_ENOMEM;
    (void)snprintf(time, sizeof time, "%" PRId64, expires_ms < 0 ? 0 : expires_ms);
    const cake_slice_t args[] = {cake__slice_str("restore"), transfer.target,           cake__slice_str(time), dump,
                                 cake__slice_str("absttl"),  cake__slice_str("replace")};
    add_command(route->decider, args, CAKE_COUNT_OF(args) - !transfer.replaces);
}

/* The client has sent no transaction, so its error does not mention one. */
static void copy_error(cake__routing_t *route, cake_slice_t error)
{
    const cake_slice_t aborted = cake__slice_str("-EXECABORT Transaction discarded because of: ");
    const size_t skipped = cake__slice_has_prefix(error, aborted) ? aborted.len : 0;
    if (skipped > 0)
        cake__put_u8(&route->reply, '-');
    cake__put_bytes(&route->reply, (const uint8_t *)error.data + skipped, error.len - skipped);
}

static void merge_transfer(cake__routing_t *route, const cake__route_part_t *veto)
{
    const cake__reply_t to = {&route->reply, route->item.protocol};
    cake_slice_t error = veto == NULL ? cake__slice(NULL, 0) : cake__part_reply(veto);
    cake__reader_t reader = cake__reader(error.data, error.len);
    transfer_t transfer;
    (void)parse_transfer(route, &transfer);
    if (veto != NULL && !cake__reply_is_error(error)) {
        (void)cake__reply_take_number(&reader);
        error = cake__reply_take(&reader);
    }
    if (veto != NULL && !cake__slice_has_prefix(error, cake__slice_str("-BUSYKEY")))
        copy_error(route, error);
    else if (veto == NULL && route->decider->item.count == 0 && transfer.spread < SPREAD_COPY)
        cake__reply_error(&to, "ERR no such key");
    else if (transfer.spread == SPREAD_RENAME)
        cake__reply_ok(&to);
    else
        cake__reply_integer(&to, veto == NULL && route->decider->item.count > 0);
}

const cake__splitter_t cake__transfer_splitter = {divide_transfer, add_restore, merge_transfer};
