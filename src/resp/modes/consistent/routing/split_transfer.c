/* split_transfer.c runs RENAME, RENAMENX, COPY and MOVE between two shards. The source prepares a transaction that
 * dumps and perhaps deletes the key, and the target decides by restoring the dump.
 *
 * The source refuses to dump a large value, which then travels in pieces first (leader/transfer.h). Another attempt
 * follows, whose commands only delete the key and rename the staged copy. */
#include <inttypes.h>
#include <stdio.h>

#include "resp/commands/args.h"
#include "resp/modes/consistent/routing/coordinator.h"
#include "resp/protocol/reply_reader.h"
#include "storage/storage.h"
#include "store/frontend.h"
#include "types/dataset/staged.h"

#define UNTIMED_STREAMS 3u /* The pieces of so many attempts do not count against the timeout of the route. */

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
    if (part->route->stream.id != 0) {
        part->envelope.flags |= CAKE__IS_STAGED;
        part->envelope.checksum = part->route->stream.checksum;
    }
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
    if (route->stream.id != 0) {
        add_command(source, (cake_slice_t[]){cake__slice_str(copies ? "dump" : "del"), transfer.source}, 2);
        return;
    }
    add_command(source, (cake_slice_t[]){cake__slice_str("dump"), transfer.source}, 2);
    add_command(source, (cake_slice_t[]){cake__slice_str("pexpiretime"), transfer.source}, 2);
    if (!copies)
        add_command(source, (cake_slice_t[]){cake__slice_str("del"), transfer.source}, 2);
}

static cake__route_part_t *source_of(const cake__routing_t *route)
{
    CAKE_ASSERT(route->count == 2);
    return route->parts[route->parts[0] == route->decider];
}

/* Returns the dump, whose data is NULL if the key is missing. */
static cake_slice_t read_source(const cake__routing_t *route, int64_t *expires_ms)
{
    const cake__route_part_t *source = source_of(route);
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
    int64_t expires_ms = 0;
    char time[CAKE__NUMBER_TEXT];
    uint8_t id[sizeof route->stream.id];
    cake__store_le(id, route->stream.id, sizeof id);
    const cake_slice_t dump = route->stream.id != 0 ? cake__slice(id, sizeof id) : read_source(route, &expires_ms);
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
    if (route->stream.is_rejected)
        copy_error(route, cake__buf_slice(&route->decider->bytes));
    else if (veto != NULL && !cake__slice_has_prefix(error, cake__slice_str("-BUSYKEY")))
        copy_error(route, error);
    else if (veto == NULL && route->decider->item.count == 0 && transfer.spread < SPREAD_COPY)
        cake__reply_error(&to, "ERR no such key");
    else if (transfer.spread == SPREAD_RENAME)
        cake__reply_ok(&to);
    else
        cake__reply_integer(&to, veto == NULL && route->decider->item.count > 0);
}

const cake__splitter_t cake__transfer_splitter = {divide_transfer, add_restore, merge_transfer};

/* ---- Pieces ------------------------------------------------------------------------------------------------------ */

void cake__transfer_end(cake__routing_t *route)
{
    cake__value_stream_t *stream = &route->stream;
    const cake__envelope_t envelope = {CAKE__VERB_END_TRANSFER, .id = stream->id, .key_hash = stream->key_hash};
    const bool has_committed = route->decider != NULL && route->decider->stage == CAKE__PART_ACCEPTED;
    if (stream->id != 0 && !has_committed && !route->consistent->sharding.is_stopped) {
        (void)cake__shard_call(cake__shards_find(route->consistent, stream->source), &envelope, NULL, NULL);
        (void)cake__shard_call(cake__shards_find(route->consistent, stream->target), &envelope, NULL, NULL);
    }
    stream->id = 0;
}

/* No piece changes a key of a client, so an error never leaves the outcome in doubt. */
static void note_piece_error(cake__route_part_t *part, int err)
{
    part->err = err == CAKE_ENOTFOUND ? 0 : err == CAKE_EUNCERTAIN ? CAKE_ENOTENOUGHNODES : err;
    part->refusal = err == CAKE_ENOTFOUND ? CAKE__REFUSED_MOVED : CAKE__ACCEPTED;
}

/* The bytes of the part become the data of the verdict. */
static void on_piece_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__route_part_t *part = arg;
    note_piece_error(part, err);
    if (err == 0) {
        cake__buf_clear(&part->bytes);
        cake__put_bytes(&part->bytes, verdict->data.data, verdict->data.len);
        part->refusal = part->bytes.err == 0 ? verdict->refusal : CAKE__REFUSED_FAILED;
        part->verdict.offset = verdict->offset;
        part->verdict.is_last_piece = verdict->is_last_piece;
    }
    cake__route_resume(part->route);
}

static void send_piece(cake__route_part_t *part, const cake__envelope_t *envelope)
{
    const int err =
        cake__shard_call(cake__shards_open(part->route->consistent, part->shard), envelope, on_piece_verdict, part);
    part->route->pending += err == 0;
    note_piece_error(part, err);
}

static void end_round(cake__routing_t *route);

/* Each round stores the piece of the previous round, and meanwhile reads the next one. */
static void begin_round(cake__routing_t *route)
{
    cake__value_stream_t *stream = &route->stream;
    cake__route_part_t *source = source_of(route);
    transfer_t transfer;
    if (!parse_transfer(route, &transfer)) {
        cake__coordinator_fail(route, NULL, CAKE_ENOMEM);
        return;
    }
    route->step = end_round;
    stream->round_ns = cake__now_ns(route->consistent->store->env);
    stream->is_last_round = source->verdict.is_last_piece;
    if (stream->offset == 0)
        stream->id |= source->verdict.offset >> CAKE__STAGED_LENGTH_SHIFT << CAKE__STAGED_LENGTH_SHIFT;
    if (source->bytes.len > 0)
        send_piece(route->decider,
                   &(cake__envelope_t){CAKE__VERB_STORE_PIECE, transfer.replaces ? 0 : CAKE__ZERO_VETOES, transfer.db,
                                       .id = stream->id, .offset = stream->offset,
                                       .data = cake__buf_slice(&source->bytes), .item = transfer.target});
    stream->offset = source->verdict.offset;
    if (!stream->is_last_round)
        send_piece(source, &(cake__envelope_t){CAKE__VERB_READ_PIECE, .db = route->item.db, .offset = stream->offset,
                                               .checksum = stream->checksum, .item = transfer.source});
}

/* If the destination exists and may not be replaced, only the transaction can tell that the command has no effect. */
static void end_round(cake__routing_t *route)
{
    cake__value_stream_t *stream = &route->stream;
    const cake__route_part_t *source = source_of(route), *target = route->decider;
    const cake__route_part_t *obstacle = source->err != 0 || source->refusal != CAKE__ACCEPTED ? source : target;
    if (stream->count <= UNTIMED_STREAMS)
        route->untimed_ns += cake__now_ns(route->consistent->store->env) - stream->round_ns;
    if (obstacle->err != 0) {
        cake__coordinator_fail(route, obstacle, obstacle->err);
    } else if (obstacle->refusal == CAKE__REFUSED_VETOED) {
        stream->is_rejected = true;
        cake__coordinator_answer(route);
    } else if (obstacle->refusal != CAKE__ACCEPTED && obstacle->refusal != CAKE__REFUSED_CHANGED) {
        cake__transfer_end(route);
        cake__coordinator_retry(route, obstacle);
    } else if (stream->is_last_round || obstacle->refusal == CAKE__REFUSED_CHANGED) {
        cake__coordinator_start(route);
    } else {
        begin_round(route);
    }
}

void cake__transfer_stream(cake__routing_t *route)
{
    cake__route_part_t *source = source_of(route);
    transfer_t transfer;
    if (route->stream.id != 0) {
        cake__coordinator_abort(route);
        cake__transfer_end(route);
        cake__coordinator_retry(route, source);
        return;
    }
    CAKE_ASSERT(!source->may_hold_locks);
    (void)parse_transfer(route, &transfer);
    cake__route_drop_claims(route, false);
    route->stream = (cake__value_stream_t){.id = route->id & UINT32_MAX,
                                           .checksum = source->verdict.checksum,
                                           .key_hash = cake__key_hash(route->item.db, transfer.source),
                                           .source = source->shard,
                                           .target = route->decider->shard,
                                           .count = route->stream.count + 1};
    cake__buf_clear(&source->bytes);
    source->verdict = (cake__shard_verdict_t){CAKE__ACCEPTED};
    begin_round(route);
}
