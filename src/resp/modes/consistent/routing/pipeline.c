/* pipeline.c routes a pipeline whose commands have one slot each, or no keys at all.
 *
 * Each round sends every shard its commands in their order. A shard runs a prefix of them, and the rest joins the next
 * round. The commands of one slot are always in one part, so they keep their order even while the slot moves. The
 * pipeline ends before a command that blocks or needs several shards, which thereby waits for the earlier ones. */
#include "resp/acl/check.h"
#include "resp/modes/consistent/routing/route_parts.h"

#define KEYLESS  CAKE__BUCKETS
#define KEPT_MAX (4u << 20) /* Above this size of early replies, only the shard of the next reply gets commands. */

typedef enum { COMMAND_DUE, COMMAND_SENT, COMMAND_DONE } command_stage_t;

typedef struct cake__routed_command {
    uint32_t at, len; /* The command has these bytes of the item's body. */
    uint16_t bucket;
    command_stage_t stage;
    cake__route_part_t *part;
    size_t kept_at; /* The trace and the reply of a command that is done are two strings in route->trail. */
} command_t;

/* The client's node has checked only the first command of a pipeline. A user without EVAL must not add scripts. */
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

/* Returns the bucket of the command in route->request, KEYLESS, or a greater number if it needs the coordinator. */
static unsigned find_bucket(const cake__routing_t *route, const cake__command_t *command)
{
    const cake__resp_request_t *request = &route->request;
    if (command == NULL || (command->flags & CMD_BLOCKING) != 0 || command->spread >= SPREAD_COPY)
        return KEYLESS + 1;
    const unsigned slot = cake__command_slot(command, request->argv, request->argc);
    if (slot == CAKE__NO_SLOT)
        return cake__runs_scripts(command) ? KEYLESS + 1 : KEYLESS;
    return slot == CAKE__MANY_SLOTS ? KEYLESS + 1 : slot / CAKE__SLOTS_PER_BUCKET;
}

bool cake__pipeline_start(cake__routing_t *route)
{
    const cake__command_t *command;
    if (route->item.type != CAKE__ITEM_COMMANDS || route->item.count < 2 ||
        (route->commands = cake__calloc(route->consistent->alloc, route->item.count, sizeof(command_t))) == NULL)
        return false;
    size_t count = 0;
    for (size_t at = 0, end = 0; count < route->item.count && cake__route_read(route, &end, &command); at = end) {
        const unsigned bucket = find_bucket(route, command);
        if (bucket > KEYLESS || (count > 0 && (bucket == KEYLESS) != (route->commands[0].bucket == KEYLESS)))
            break;
        cake__route_spread_script(route, command);
        route->commands[count++] = (command_t){(uint32_t)at, (uint32_t)(end - at), (uint16_t)bucket};
    }
    route->command_count = count < 2 ? 0 : count;
    return count >= 2;
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static void keep_reply(cake__routing_t *route, command_t *command, cake_slice_t trace, cake_slice_t reply)
{
    command->stage = COMMAND_DONE;
    command->kept_at = route->trail.len;
    cake__put_string(&route->trail, trace);
    cake__put_string(&route->trail, reply);
}

static void append_reply(cake__routing_t *route, cake_slice_t trace, cake_slice_t reply)
{
    CAKE_ASSERT(route->answered < route->command_count);
    cake__put_string(&route->trace, trace);
    cake__put_string(&route->reply, reply);
    route->answered++;
}

/* A reply goes into the result if all earlier ones have arrived, and otherwise waits in route->trail. */
static void take_reply(cake__routing_t *route, command_t *command, cake_slice_t trace, cake_slice_t reply)
{
    if (command == &route->commands[route->answered])
        append_reply(route, trace, reply);
    else
        keep_reply(route, command, trace, reply);
}

static void fail_command(cake__routing_t *route, command_t *command, int err, uint16_t shard)
{
    const cake__failed_reply_t failure = {0, (uint8_t)-err, shard};
    take_reply(route, command, cake__slice(NULL, 0), cake__slice(&failure, sizeof failure));
}

/* The replies that still have to wait are copied, so the memory of the others is freed. */
static void collect_replies(cake__routing_t *route)
{
    cake__buf_t kept = route->trail;
    route->trail = (cake__buf_t){.alloc = kept.alloc};
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->replies = cake__reader(part->result.replies.data, part->result.replies.len);
        part->values = cake__reader(part->result.traces.data, part->result.traces.len);
    }
    for (size_t i = route->answered; i < route->command_count; i++) {
        command_t *command = &route->commands[i];
        cake__route_part_t *part = command->part;
        if (command->stage == COMMAND_DONE) {
            cake__reader_t reader = cake__reader(kept.data + command->kept_at, kept.len - command->kept_at);
            const cake_slice_t trace = cake__get_string(&reader, SIZE_MAX);
            take_reply(route, command, trace, cake__get_string(&reader, SIZE_MAX));
        } else if (command->stage == COMMAND_SENT && part->err != 0) {
            fail_command(route, command, part->err, part->shard);
        } else if (command->stage == COMMAND_SENT && cake__reader_left(&part->replies) > 0) {
            const cake_slice_t trace = cake__get_string(&part->values, SIZE_MAX);
            take_reply(route, command, trace, cake__get_string(&part->replies, SIZE_MAX));
        } else {
            command->stage = COMMAND_DUE;
        }
    }
    cake__buf_free(&kept);
}

static void answer_with_replies(cake__routing_t *route, size_t earlier_count)
{
    const cake__item_result_t result = {
        .db = route->item.db, .traces = cake__buf_slice(&route->trace), .replies = cake__buf_slice(&route->reply)};
    cake__item_result_encode(&result, &route->outcome);
    const bool is_complete =
        route->trace.err == 0 && route->reply.err == 0 && route->trail.err == 0 && route->outcome.err == 0;
    if (!is_complete)
        route->answered = earlier_count;
    route->latest_count = route->answered - earlier_count;
    cake__buf_reuse(&route->trace);
    cake__buf_reuse(&route->reply);
    cake__route_answer(route, is_complete ? 0 : CAKE_EUNCERTAIN);
}

static uint16_t find_shard(const cake__routing_t *route, const command_t *command)
{
    return command->bucket == KEYLESS
               ? CAKE__HOME
               : cake__bucket_owner(&route->consistent->sharding.maps, route->item.db, command->bucket);
}

static void fail_due_commands(cake__routing_t *route, int err)
{
    const size_t earlier_count = route->answered;
    cake__route_clear_parts(route);
    for (size_t i = route->answered; i < route->command_count; i++) {
        if (route->commands[i].stage == COMMAND_DONE)
            continue;
        const cake__failed_reply_t failure = {0, (uint8_t)-err, find_shard(route, &route->commands[i])};
        keep_reply(route, &route->commands[i], cake__slice(NULL, 0), cake__slice(&failure, sizeof failure));
    }
    if (route->trail.err == 0)
        collect_replies(route);
    answer_with_replies(route, earlier_count);
}

static void end_round(cake__routing_t *route)
{
    const size_t earlier_count = route->answered;
    CAKE_ASSERT(route->pending == 0 && route->commands[route->answered].stage == COMMAND_SENT);
    const bool has_moved = route->commands[route->answered].part->refusal == CAKE__REFUSED_MOVED;
    collect_replies(route);
    route->step = cake__pipeline_step;
    if (route->answered > earlier_count || route->trail.err != 0)
        answer_with_replies(route, earlier_count);
    else if (!cake__route_wait(route, has_moved))
        fail_due_commands(route, CAKE_ENOTENOUGHNODES);
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

void cake__pipeline_step(cake__routing_t *route)
{
    const uint8_t *body = route->item.body.data;
    CAKE_ASSERT(route->answered < route->command_count);
    const uint16_t first_shard = find_shard(route, &route->commands[route->answered]);
    cake__route_clear_parts(route);
    for (size_t i = route->answered; i < route->command_count; i++) {
        command_t *command = &route->commands[i];
        const uint16_t shard = find_shard(route, command);
        if (command->stage == COMMAND_DONE || (route->trail.len > KEPT_MAX && shard != first_shard))
            continue;
        command->stage = COMMAND_SENT;
        command->part = cake__route_part(route, shard);
        command->part->item.count = ++command->part->count;
        cake__put_bytes(&command->part->body, body + command->at, command->len);
    }
    if (route->err != 0) {
        fail_due_commands(route, route->err);
        return;
    }
    route->step = end_round;
    CAKE__PARTS_FOR_EACH(part, route)
    cake__part_send(part);
}
