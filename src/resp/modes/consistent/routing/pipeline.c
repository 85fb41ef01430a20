/* pipeline.c sends the units of a pipeline in rounds, and returns their replies in order. See pipeline.h. */
#include "resp/modes/consistent/routing/pipeline.h"

#include "resp/modes/consistent/routing/roaming.h"
#include "store/frontend.h"

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

void cake__pipeline_keep_reply(cake__routing_t *route, cake__routed_unit_t *unit, cake_slice_t trace,
                               cake_slice_t reply)
{
    unit->is_done = true;
    unit->kept_at = route->trail.len;
    cake__put_string(&route->trail, trace);
    cake__put_string(&route->trail, reply);
}

void cake__pipeline_keep_failure(cake__routing_t *route, cake__routed_unit_t *unit, int err, uint16_t shard)
{
    const cake__failed_reply_t failure = {0, (uint8_t)-err, shard};
    cake__pipeline_keep_reply(route, unit, cake__slice(NULL, 0), cake__slice(&failure, sizeof failure));
}

/* A reply goes into the result if all earlier ones have arrived, and otherwise waits in route->trail. */
static void take_reply(cake__routing_t *route, cake__routed_unit_t *unit, cake_slice_t trace, cake_slice_t reply)
{
    if (unit != &route->units[route->answered]) {
        cake__pipeline_keep_reply(route, unit, trace, reply);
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
        cake__pipeline_keep_failure(route, unit, err, unit->shard);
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
            cake__pipeline_keep_failure(route, unit, CAKE_ENOTENOUGHNODES, shard);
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
    const bool is_queued = first != NULL && cake__part_is_queued(first);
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
    if (route->answered > earlier_count)
        route->bundle_max = cake__min_u64(route->bundle_max + route->bundle_max / 2 + 1, route->unit_count);
    if (route->answered > earlier_count || route->trail.err != 0)
        answer_with_replies(route, earlier_count);
    else if (!cake__route_wait(route, is_queued, is_urgent))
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

cake__child_result_t cake__child_result_decode(int err, cake_slice_t bytes)
{
    cake__item_result_t result = {.db = 0};
    if (err == 0 && (!cake__item_result_decode(bytes, &result) || result.replies.len == 0))
        err = CAKE_EUNCERTAIN;
    cake__reader_t traces = cake__reader(result.traces.data, result.traces.len);
    cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
    const cake_slice_t trace = cake__get_string(&traces, SIZE_MAX), reply = cake__get_string(&replies, SIZE_MAX);
    return (cake__child_result_t){err, result.uses, cake__reader(trace.data, trace.len),
                                  cake__reader(reply.data, reply.len)};
}

void cake__pipeline_note_result(cake__routing_t *route, const cake__routing_t *child,
                                const cake__child_result_t *result)
{
    if (result->err == 0)
        adopt_uses(route, child, result->uses);
    route->has_timed_out |= is_timeout(route, result->err);
}

/* The unit has timed out on the shard, probably because of a lock. The units that have waited for its slots there would
 * meet the same lock, one after the other. */
static void fail_successors(cake__routing_t *route, const cake__routed_unit_t *failed, uint16_t shard)
{
    CAKE__OPEN_UNITS_FOR_EACH(unit, route, failed - route->units)
    {
        if (cake__pipeline_share_slot(route, failed, unit, shard))
            cake__pipeline_keep_failure(route, unit, CAKE_ENOTENOUGHNODES, shard);
    }
}

static void on_child_result(int err, cake_slice_t bytes, void *arg)
{
    cake__routing_t *child = arg, *route = child->parent;
    cake__routed_unit_t *unit = &route->units[route->answered];
    const cake__child_result_t result = cake__child_result_decode(err, bytes);
    cake__pipeline_note_result(route, child, &result);
    if (result.err == 0)
        cake__pipeline_keep_reply(route, unit, cake__get_rest(&result.trace), cake__get_rest(&result.reply));
    else
        cake__pipeline_keep_failure(route, unit, result.err, child->failed_shard);
    if (is_timeout(route, result.err))
        fail_successors(route, unit, child->failed_shard);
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
static cake__routing_t *new_child(cake__routing_t *route, const cake__item_t *item)
{
    cake__routing_t *child = cake__route_new(route->consistent, item);
    if (child == NULL)
        return NULL;
    child->caller = (cake__route_caller_t){on_child_result, is_child_abandoned, child,
                                           .awaits_commit = route->caller.awaits_commit};
    child->parent = route;
    route->pending++;
    return child;
}

static void send_alone(cake__routing_t *route, cake__routed_unit_t *unit)
{
    const cake__item_t item = cake__pipeline_item_of(route, unit);
    cake__routing_t *child = new_child(route, &item);
    if (child == NULL)
        cake__pipeline_keep_failure(route, unit, CAKE_ENOMEM, unit->shard);
    else
        cake__route_launch(child, cake__coordinator_start);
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
    route->has_seen_all_shards = err == 0 && !cake__route_misses_shards(child);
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
    cake__routing_t *child = new_child(route, &(cake__item_t){CAKE__ITEM_SETTINGS});
    if (child == NULL) {
        route->uses.err = CAKE_ENOMEM;
        return;
    }
    child->caller = (cake__route_caller_t){on_shards_seen, is_abandoned_if_delayed, child, .sees_all_shards = true,
                                           .awaits_leaders = true};
    cake__route_launch(child, cake__coordinator_start);
    cake__route_listen(child, false);
}

/* While replies wait, the parts keep the numbers of the effects that those replies have seen. */
void cake__pipeline_step(cake__routing_t *route)
{
    cake__routed_unit_t *first = &route->units[route->answered];
    CAKE_ASSERT(route->answered < route->unit_count && !first->is_done);
    if (route->trail.len == 0)
        cake__route_clear_parts(route);
    route->least_ms = route->awaits_time ? route->least_ms : 0;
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
    if (first->path != CAKE__PATH_PART) /* The child is younger, and would wait for the claims of its parent. */
        cake__route_drop_claims(route, false);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part->count > 0)
            cake__part_send(part);
    }
    if (route->caller.sees_all_shards && route->answered == 0)
        ask_all_shards(route);
    if (first->path == CAKE__PATH_ALONE)
        send_alone(route, first);
    else if (first->path == CAKE__PATH_BUNDLE)
        cake__bundle_send(route);
}
