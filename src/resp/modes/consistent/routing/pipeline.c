/* pipeline.c sends the units of a pipeline in rounds, and returns their replies in order. See pipeline.h. */
#include "resp/modes/consistent/routing/pipeline.h"

#include "resp/modes/consistent/routing/roaming.h"
#include "resp/protocol/reply_reader.h"
#include "store/frontend.h"

#define BUNDLE_SHRINKING 4u /* After a bundle has given up, the next one has at most this fraction of its units. */

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static void keep_reply(cake__routing_t *route, cake__routed_unit_t *unit, cake_slice_t trace, cake_slice_t reply)
{
    unit->is_done = true;
    unit->kept_at = route->trail.len;
    cake__put_string(&route->trail, trace);
    cake__put_string(&route->trail, reply);
}

static void keep_failure(cake__routing_t *route, cake__routed_unit_t *unit, int err, uint16_t shard)
{
    const cake__failed_reply_t failure = {0, (uint8_t)-err, shard};
    keep_reply(route, unit, cake__slice(NULL, 0), cake__slice(&failure, sizeof failure));
}

/* A reply goes into the result if all earlier ones have arrived, and otherwise waits in route->trail. */
static void take_reply(cake__routing_t *route, cake__routed_unit_t *unit, cake_slice_t trace, cake_slice_t reply)
{
    if (unit != &route->units[route->answered]) {
        keep_reply(route, unit, trace, reply);
        return;
    }
    cake__put_string(&route->trace, trace);
    cake__put_string(&route->reply, reply);
    route->answered++;
}

/* The replies that still have to wait are copied, so the memory of the others is freed. */
static void collect_replies(cake__routing_t *route)
{
    cake__buf_t kept = route->trail;
    if (kept.err != 0)
        return;
    route->trail = (cake__buf_t){.alloc = kept.alloc};
    for (size_t i = route->answered; i < route->unit_count; i++) {
        cake__routed_unit_t *unit = &route->units[i];
        cake__route_part_t *part = unit->part;
        unit->part = NULL;
        if (unit->is_done) {
            cake__reader_t reader = cake__reader(kept.data + unit->kept_at, kept.len - unit->kept_at);
            const cake_slice_t trace = cake__get_string(&reader, SIZE_MAX);
            take_reply(route, unit, trace, cake__get_string(&reader, SIZE_MAX));
        } else if (part != NULL && part->err != 0) {
            const cake__failed_reply_t failure = {0, (uint8_t)-part->err, part->shard};
            take_reply(route, unit, cake__slice(NULL, 0), cake__slice(&failure, sizeof failure));
        } else if (part != NULL && cake__reader_left(&part->replies) > 0) {
            const cake_slice_t trace = cake__get_string(&part->traces, SIZE_MAX);
            take_reply(route, unit, trace, cake__get_string(&part->replies, SIZE_MAX));
        } else if (part != NULL && unit->roaming_id != 0 && (part->verdict.notes & CAKE__HAS_ROAMED) != 0) {
            unit->roaming_id = CAKE__ALWAYS_ROAMS;
        }
    }
    cake__buf_free(&kept);
}

/* An invalidation that overtakes a waiting reply ends the client's interest in the key, although the client then
 * caches that reply. The results therefore repeat their `uses` until no reply waits. */
static void answer_with_replies(cake__routing_t *route, size_t earlier_count)
{
    const cake__item_result_t result = {.db = route->item.db,
                                        .uses = cake__buf_slice(&route->uses),
                                        .traces = cake__buf_slice(&route->trace),
                                        .replies = cake__buf_slice(&route->reply)};
    cake__item_result_encode(&result, &route->outcome);
    const bool is_complete = route->trace.err == 0 && route->reply.err == 0 && route->trail.err == 0 &&
                             route->uses.err == 0 && route->outcome.err == 0;
    if (!is_complete)
        route->answered = earlier_count;
    route->latest_count = route->answered - earlier_count;
    cake__buf_reuse(&route->trace);
    cake__buf_reuse(&route->reply);
    if (route->trail.len == 0)
        cake__buf_reuse(&route->uses);
    cake__route_answer(route, is_complete ? 0 : CAKE_EUNCERTAIN);
}

static void fail_open_units(cake__routing_t *route, int err)
{
    const size_t earlier_count = route->answered;
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        keep_failure(route, unit, err, unit->shard);
    }
    collect_replies(route);
    answer_with_replies(route, earlier_count);
}

/* The later units have already waited for as long as the unit that has timed out. If they need a shard without a
 * leader, they would otherwise time out one after the other. */
static void fail_unreachable_units(cake__routing_t *route)
{
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        uint16_t shard;
        if (cake__pipeline_find_unreachable(route, unit, &shard))
            keep_failure(route, unit, CAKE_ENOTENOUGHNODES, shard);
    }
    collect_replies(route);
}

/* A caller that gives up on every delayed unit has already waited long enough. */
static bool is_timeout(const cake__routing_t *route, int err)
{
    const cake__route_caller_t *caller = &route->caller;
    const bool is_overdue = err != 0 && caller->is_abandoned != NULL && caller->is_abandoned(caller->arg, true);
    return cake__consistent_has_timed_out(route->consistent, err, is_overdue ? 0 : route->start_ns);
}

/* The parts release their results, because the route may be idle for as long as its client reads nothing. */
static void end_round(cake__routing_t *route)
{
    const size_t earlier_count = route->answered;
    const cake__route_part_t *first = route->units[route->answered].part;
    const bool is_urgent = first == NULL || first->refusal == CAKE__REFUSED_MOVED;
    CAKE_ASSERT(route->pending == 0);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->replies = cake__reader(part->result.replies.data, part->result.replies.len);
        part->traces = cake__reader(part->result.traces.data, part->result.traces.len);
        if (part->err == 0 && part->result.replies.len > 0)
            cake__put_bytes(&route->uses, part->result.uses.data, part->result.uses.len);
        route->has_timed_out |= part->count > 0 && is_timeout(route, part->err);
    }
    collect_replies(route);
    if (route->has_timed_out)
        fail_unreachable_units(route);
    route->has_timed_out = false;
    CAKE__PARTS_FOR_EACH(part, route)
    cake__part_reuse(part);
    route->step = cake__pipeline_step;
    if (route->answered > earlier_count || route->trail.err != 0)
        answer_with_replies(route, earlier_count);
    else if (!cake__route_wait(route, is_urgent))
        fail_open_units(route, CAKE_ENOTENOUGHNODES);
}

/* ---- The results of the children --------------------------------------------------------------------------------- */

/* The parent's parts stand for the effects that the child has seen (route.h). */
static void adopt_uses(cake__routing_t *route, const cake__routing_t *child, cake_slice_t uses)
{
    cake__put_bytes(&route->uses, uses.data, uses.len);
    CAKE__PARTS_FOR_EACH(seen, child)
    {
        cake__route_part_t *part = cake__route_part(route, seen->shard);
        if (part == &route->spare)
            route->uses.err = CAKE_ENOMEM;
        if (seen->has_replied)
            cake__part_note_reply(part, seen->first_number);
        part->last_number = cake__max_u64(part->last_number, seen->last_number);
    }
}

/* The client's node counts a command outside of a transaction itself, so only the commands of its script are traced.
 * The child no longer needs its buffers. */
static void keep_bundled_reply(cake__routing_t *child, cake__routed_unit_t *unit, cake__reader_t *traces,
                               cake__reader_t *replies)
{
    cake__buf_t *trace = &child->trace, *reply = &child->reply;
    cake__buf_clear(trace);
    cake__buf_clear(reply);
    if (unit->is_transaction)
        cake__reply_array(&(cake__reply_t){reply, child->item.protocol}, unit->command_count);
    for (uint32_t i = 0; i < unit->command_count; i++) {
        const cake_slice_t nested = cake__get_string(traces, SIZE_MAX), own = cake__get_string(traces, SIZE_MAX);
        const cake_slice_t bytes = cake__reply_take(replies);
        cake__put_bytes(trace, nested.data, nested.len);
        cake__put_bytes(trace, own.data, unit->is_transaction ? own.len : 0);
        cake__put_bytes(reply, bytes.data, bytes.len);
    }
    if (reply->err != 0 || replies->err != 0)
        keep_failure(child->parent, unit, CAKE_EUNCERTAIN, unit->shard);
    else
        keep_reply(child->parent, unit, trace->err == 0 ? cake__buf_slice(trace) : cake__slice(NULL, 0),
                   cake__buf_slice(reply));
}

/* One unit must not make the others fail, so the units of a bundle that has had no effects are sent again, with their
 * full time. If the bundle's transaction has failed, its reply is an error. */
static void end_bundle(cake__routing_t *child, int err, cake_slice_t trace, cake_slice_t reply)
{
    cake__routing_t *route = child->parent;
    const cake__unit_path_t path = route->units[child->first_unit].path;
    cake__reader_t traces = cake__reader(trace.data, trace.len), replies = cake__reader(reply.data, reply.len);
    size_t count = 0;
    (void)cake__reply_take_number(&replies);
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, child->first_unit)
    {
        if (unit->path != path)
            continue;
        if (err == CAKE_EUNCERTAIN && path == CAKE__PATH_WRITES)
            keep_failure(route, unit, err, child->failed_shard);
        else if (err == 0 && !cake__reply_is_error(reply))
            keep_bundled_reply(child, unit, &traces, &replies);
        else
            count++;
    }
    if (count == 0)
        return;
    const cake__shard_t *obstacle = cake__shards_find(route->consistent, child->failed_shard);
    const bool is_hopeless =
        err == CAKE_EBUSY ? child->is_chain && obstacle != NULL && !cake__shard_is_ready(obstacle) : err != 0;
    route->bundle_max = is_hopeless ? 0 : cake__min_u64(route->bundle_max, count / BUNDLE_SHRINKING);
    route->start_ns = cake__now_ns(route->consistent->store->env);
}

/* The unit has timed out on the shard, probably because of a lock. The units that have waited for its slots there would
 * meet the same lock, one after the other. */
static void fail_successors(cake__routing_t *route, const cake__routed_unit_t *failed, uint16_t shard)
{
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, failed - route->units)
    {
        if (unit->path == CAKE__PATH_NONE && cake__pipeline_share_slot(route, failed, unit, shard))
            keep_failure(route, unit, CAKE_ENOTENOUGHNODES, shard);
    }
}

static void on_child_result(int err, cake_slice_t bytes, void *arg)
{
    cake__routing_t *child = arg, *route = child->parent;
    cake__routed_unit_t *unit = &route->units[child->first_unit];
    cake__item_result_t result = {.db = 0};
    if (err == 0 && (!cake__item_result_decode(bytes, &result) || result.replies.len == 0))
        err = CAKE_EUNCERTAIN;
    cake__reader_t traces = cake__reader(result.traces.data, result.traces.len);
    cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
    const cake_slice_t trace = cake__get_string(&traces, SIZE_MAX), reply = cake__get_string(&replies, SIZE_MAX);
    if (err == 0)
        adopt_uses(route, child, result.uses);
    const bool has_timed_out = is_timeout(route, err);
    route->has_timed_out |= has_timed_out;
    if ((child->limits & CAKE__BUNDLE) != 0) {
        end_bundle(child, err, trace, reply);
    } else if (err == CAKE_EBUSY && child->limits != 0) {
        unit->is_large = true;
        unit->may_bundle = false;
    } else if (err != 0) {
        keep_failure(route, unit, err, child->failed_shard);
        if (has_timed_out)
            fail_successors(route, unit, child->failed_shard);
    } else {
        keep_reply(route, unit, trace, reply);
    }
    cake__route_release(child);
    cake__route_resume(route);
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

static bool is_child_abandoned(void *arg, bool is_delayed)
{
    const cake__route_caller_t *caller = &((const cake__routing_t *)arg)->parent->caller;
    return caller->is_abandoned != NULL && caller->is_abandoned(caller->arg, is_delayed);
}

/* Returns NULL if there is no memory, or if the node is stopping. */
static cake__routing_t *new_child(cake__routing_t *route, const cake__routed_unit_t *first, const cake__item_t *item)
{
    cake__routing_t *child = cake__route_new(route->consistent, item);
    if (child == NULL)
        return NULL;
    child->caller = (cake__route_caller_t){on_child_result, is_child_abandoned, child,
                                           .awaits_commit = route->caller.awaits_commit};
    child->parent = route;
    child->first_unit = (size_t)(first - route->units);
    route->pending++;
    return child;
}

/* Only the reply that the client receives next has no size limit, because later replies wait in memory. */
static void send_alone(cake__routing_t *route, cake__routed_unit_t *unit)
{
    const cake__item_t item = cake__pipeline_item_of(route, unit);
    cake__routing_t *child = new_child(route, unit, &item);
    if (child == NULL) {
        keep_failure(route, unit, CAKE_ENOMEM, unit->shard);
        return;
    }
    child->limits = unit == &route->units[route->answered] ? 0 : CAKE__SHORT_REPLY;
    cake__route_launch(child, cake__coordinator_start);
}

/* The events of a write on one slot precede those of all later commands on that slot, also on other keys. A bundle
 * with such a write therefore replies only after its shards have applied it. */
static void send_bundle(cake__routing_t *route, cake__routed_unit_t *first)
{
    cake__item_t item = cake__pipeline_item_of(route, first);
    cake__buf_t body = {.alloc = route->consistent->alloc};
    size_t units = 0, followers = 0;
    bool awaits_commit = false;
    item.type = CAKE__ITEM_TRANSACTION;
    item.count = 0;
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, first - route->units)
    {
        if (unit->path != first->path)
            continue;
        cake__put_bytes(&body, unit->commands.data, unit->commands.len);
        item.count += unit->command_count;
        units++;
        followers += unit->follows;
        awaits_commit |= unit->writes && unit->slot_count == 1;
    }
    item.body = cake__buf_slice(&body);
    cake__routing_t *child = units == 1 || body.err != 0 ? NULL : new_child(route, first, &item);
    cake__buf_free(&body);
    if (child != NULL) {
        child->caller.awaits_commit |= awaits_commit;
        child->limits = CAKE__BUNDLE | CAKE__SHORT_REPLY;
        child->is_chain = followers > units / 2;
        cake__route_launch(child, cake__coordinator_start);
    } else if (units == 1) {
        send_alone(route, first);
    } else {
        route->bundle_max = 0;
    }
}

static void add_to_part(cake__routing_t *route, cake__routed_unit_t *unit)
{
    cake__route_part_t *part = unit->part = cake__route_part(route, unit->shard);
    part->item.has_transactions = unit->is_transaction || (part->count > 0 && part->item.has_transactions);
    part->item.count = ++part->count;
    cake__put_bytes(&part->body, unit->bytes.data, unit->bytes.len);
}

/* Even after a failure, the parts of the child have the latest effects of the shards that have replied. */
static void on_shards_seen(int err, cake_slice_t bytes, void *arg)
{
    cake__routing_t *child = arg, *route = child->parent;
    CAKE__PARTS_FOR_EACH(part, child)
    part->has_replied = false; /* No reply to the client rests on these parts. */
    adopt_uses(route, child, cake__slice(NULL, 0));
    cake__route_release(child);
    cake__route_resume(route);
}

static bool is_abandoned_if_delayed(void *arg, bool is_delayed)
{
    return is_delayed || is_child_abandoned(arg, false);
}

/* A child asks all shards for their latest effects, as a PING outside a pipeline does. */
static void ask_all_shards(cake__routing_t *route)
{
    cake__routing_t *child = new_child(route, route->units, &(cake__item_t){CAKE__ITEM_SETTINGS});
    if (child == NULL) {
        route->uses.err = CAKE_ENOMEM;
        return;
    }
    child->caller = (cake__route_caller_t){on_shards_seen, is_abandoned_if_delayed, child, .sees_all_shards = true};
    cake__route_launch(child, cake__coordinator_start);
    cake__route_listen(child, false);
}

/* While replies wait, the parts keep the numbers of the effects that those replies have seen. */
void cake__pipeline_step(cake__routing_t *route)
{
    unsigned sent_paths = 0;
    CAKE_ASSERT(route->answered < route->unit_count && !route->units[route->answered].is_done);
    if (route->trail.len == 0)
        cake__route_clear_parts(route);
    cake__pipeline_choose_paths(route);
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (unit->path == CAKE__PATH_PART)
            add_to_part(route, unit);
    }
    if (route->err != 0) {
        fail_open_units(route, route->err);
        return;
    }
    route->step = end_round;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part->count > 0)
            cake__part_send(part);
    }
    if (route->caller.sees_all_shards && route->answered == 0)
        ask_all_shards(route);
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, route->answered)
    {
        if (unit->path == CAKE__PATH_ALONE)
            send_alone(route, unit);
        else if (unit->path > CAKE__PATH_PART && (sent_paths >> unit->path & 1) == 0)
            send_bundle(route, unit);
        sent_paths |= 1u << unit->path;
    }
}
