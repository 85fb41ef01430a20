#include "group/group.h"
#include "register/registers.h"
#include "resp/modes/consistent/shards/owners.h"
#include "resp/modes/consistent/routing/exclusive_run.h"
#include "resp/modes/consistent/routing/roaming.h"
#include "resp/modes/consistent/routing/sampling.h"
#include "resp/modes/consistent/leader/runner.h"
#include "store/frontend.h"

#define OPERATION_BYTES 8u /* Dividing or merging this many bytes counts as one operation of the loop's budget. */
#define REPORTED_BYTES  (64u << 10) /* The caller does not hear of fewer bytes of early replies. */

/* ---- Parts ------------------------------------------------------------------------------------------------------- */

static void init_part(cake__route_part_t *part, cake__routing_t *route, uint16_t shard)
{
    *part = (cake__route_part_t){.route = route, .shard = shard, .item = route->item};
    part->sets.alloc = part->watches.alloc = part->body.alloc = part->bytes.alloc = route->consistent->alloc;
}

static void free_buffers(cake__route_part_t *part)
{
    cake__buf_free(&part->sets);
    cake__buf_free(&part->watches);
    cake__buf_free(&part->body);
    cake__buf_free(&part->bytes);
}

cake__route_part_t *cake__route_part(cake__routing_t *route, uint16_t shard)
{
    const cake_alloc_t *alloc = route->consistent->alloc;
    size_t at = 0;
    while (at < route->count && route->parts[at]->shard < shard)
        at++;
    if (at < route->count && route->parts[at]->shard == shard)
        return route->parts[at];
    cake__route_part_t **parts = (cake__route_part_t **)cake__grow(alloc, (void *)route->parts, route->count,
                                                                   &route->capacity, sizeof(cake__route_part_t *));
    cake__route_part_t *part = parts == NULL ? NULL : cake__malloc(alloc, sizeof *part);
    route->parts = parts != NULL ? parts : route->parts;
    if (part == NULL) {
        route->err = CAKE_ENOMEM;
        return &route->spare;
    }
    init_part(part, route, shard);
    memmove((void *)(parts + at + 1), (void *)(parts + at), (route->count++ - at) * sizeof(cake__route_part_t *));
    return parts[at] = part;
}

void cake__route_remove_part(cake__route_part_t *part)
{
    cake__routing_t *route = part->route;
    size_t at = --route->count;
    while (route->parts[at] != part)
        at--;
    memmove((void *)(route->parts + at), (void *)(route->parts + at + 1),
            (route->count - at) * sizeof(cake__route_part_t *));
    free_buffers(part);
    cake__free(route->consistent->alloc, part);
}

void cake__route_clear_parts(cake__routing_t *route)
{
    while (route->count > 0)
        cake__route_remove_part(route->parts[route->count - 1]);
    if (route->decider == &route->spare)
        cake__part_reuse(&route->spare);
    free_buffers(&route->spare);
    route->decider = NULL;
}

void cake__part_reuse(cake__route_part_t *part)
{
    const bool has_replied = part->has_replied;
    const uint64_t first_number = part->first_number, last_number = part->last_number;
    free_buffers(part);
    init_part(part, part->route, part->shard);
    part->has_replied = has_replied;
    part->first_number = first_number;
    part->last_number = last_number;
}

void cake__part_note_reply(cake__route_part_t *part, uint64_t number)
{
    part->first_number = part->has_replied ? cake__min_u64(part->first_number, number) : number;
    part->has_replied = true;
}

const cake__bucket_maps_t *cake__route_maps(const cake__routing_t *route)
{
    return route->compute != NULL ? &route->maps : &route->consistent->sharding.maps;
}

uint16_t cake__route_owner(const cake__routing_t *route, unsigned db, cake_slice_t key)
{
    const cake__bucket_map_t *map = cake__route_maps(route)->dbs[db];
    return map == NULL ? CAKE__HOME : map->owners[cake__bucket_of(key)];
}

bool cake__route_read(cake__routing_t *route, size_t *at, const cake__command_t **command)
{
    const cake_slice_t body = route->item.body;
    cake__resp_request_t *request = &route->request;
    size_t used;
    if (*at >= body.len || route->err != 0)
        return false;
    const int err = cake__resp_read(request, &cake__resp_widest_limits,
                                    cake__slice((const uint8_t *)body.data + *at, body.len - *at), &used);
    if (err != 0 || request->argc == 0) {
        route->err = err == CAKE_ENOMEM ? err : CAKE_EPARSE;
        return false;
    }
    *at += used;
    *command = cake__command_find(&route->consistent->context->runtime.table, request->argv[0]);
    if (*command != NULL && !cake__arity_fits(*command, request->argc))
        *command = NULL;
    return true;
}

cake_slice_t cake__part_reply(const cake__route_part_t *part)
{
    cake__reader_t replies = cake__reader(part->result.replies.data, part->result.replies.len);
    return cake__get_string(&replies, SIZE_MAX);
}

/* ---- Rounds ------------------------------------------------------------------------------------------------------ */

static void free_route(cake__routing_t *route)
{
    const cake_alloc_t *alloc = route->consistent->alloc;
    cake__buf_t *const buffers[] = {&route->bytes,         &route->outcome,
                                    &route->reply,         &route->trace,
                                    &route->gaps,          &route->trail,
                                    &route->scripts,       &route->slots,
                                    &route->uses,          &route->hosting.scripts,
                                    &route->hosting.bytes, &route->hosting.transcript,
                                    &route->claims,        &route->hosting.new_owners};
    route->consistent->store->env->ops->timer_cancel(route->consistent->store->env, &route->timer);
    cake__list_remove(&route->link);
    cake__route_clear_parts(route);
    for (size_t i = 0; i < CAKE_COUNT_OF(buffers); i++)
        cake__buf_free(buffers[i]);
    cake__resp_free(&route->request);
    cake__free(alloc, (void *)route->parts);
    cake__free(alloc, route->units);
    cake__free(alloc, route);
}

/* A step whose envelopes could not be sent, or that has answered during the start, continues from the timer. */
static void settle_route(cake__routing_t *route)
{
    const bool has_work = route->step != NULL || route->has_outcome;
    if (route->pending == 0 && route->is_released && !has_work)
        free_route(route);
    else if (route->pending == 0 && has_work && !route->timer.is_armed)
        cake__timer_arm_ms(route->consistent->store->env, &route->timer, 0);
}

static void deliver_outcome(cake__routing_t *route)
{
    if (!route->has_outcome)
        return;
    route->has_outcome = false;
    route->pending++; /* The caller may release the route. */
    route->caller.fn(route->outcome_err, cake__buf_slice(&route->outcome), route->caller.arg);
    route->pending--;
    cake__buf_reuse(&route->outcome);
}

static void advance_route(void *arg)
{
    cake__routing_t *route = arg;
    if (route->step != NULL && !route->has_outcome)
        route->step(route);
    deliver_outcome(route);
    settle_route(route);
}

static void on_timer(void *route)
{
    if (cake__route_end_wait(route))
        advance_route(route);
}

void cake__route_resume(void *arg)
{
    cake__routing_t *route = arg;
    if (--route->pending == 0)
        advance_route(route);
    else if (route->caller.on_early_replies != NULL && cake__route_early_bytes(route) >= REPORTED_BYTES)
        route->caller.on_early_replies(route->caller.arg);
}

/* A pipeline makes no attempt itself, and its children count instead. Between its rounds, a host is the only part. */
static void count_crossing(const cake__routing_t *route)
{
    cake__sharding_t *sharding = &route->consistent->sharding;
    const bool is_atomic = route->isolation == CAKE__READS || route->isolation == CAKE__WRITES;
    const bool is_divided = route->splitter != NULL && route->splitter != &cake__lock_splitter && route->count > 1;
    if (route->hosting.rounds == 0 && !(is_atomic && is_divided))
        return;
    sharding->crossings++;
    sharding->crossing_rounds += route->hosting.rounds;
    sharding->crossing_retries += route->waits;
}

void cake__route_answer(cake__routing_t *route, int err)
{
    count_crossing(route);
    if (route->hosting.exclusivity.run != NULL)
        (void)cake__exclusive_run_end(route);
    cake__exclusive_end_turn(route);
    cake__route_leave_line(route);
    cake__route_drop_claims(route, false);
    if (route->stream.id != 0)
        cake__transfer_end(route);
    route->step = NULL;
    route->has_outcome = route->is_answered = true;
    route->outcome_err = err != 0 || route->outcome.err == 0 ? err : CAKE_EUNCERTAIN;
}

static void stop_route(cake__routing_t *route)
{
    route->consistent->store->env->ops->timer_cancel(route->consistent->store->env, &route->timer);
    if (!route->is_answered)
        cake__route_answer(route, CAKE_EUNCERTAIN);
    route->step = NULL;
    advance_route(route);
}

/* ---- The worker -------------------------------------------------------------------------------------------------- */

static void on_lane_closed(void *arg)
{
    cake__resp_context_t *context = arg;
    context->calls--;
    cake__resp_context_check_closed(context);
}

/* All routes of a node share one worker, which exists only while it has work. Returns NULL if it cannot start. */
static cake_lane_t *take_lane(cake__consistent_t *consistent)
{
    cake_lane_t *lane = NULL;
    CAKE_LIST_FOR_EACH(link, &consistent->sharding.routes)
    {
        cake__routing_t *holder = CAKE_CONTAINER_OF(link, cake__routing_t, link);
        if ((lane = holder->lane) != NULL) {
            holder->lane = NULL;
            return lane;
        }
    }
    if (consistent->store->env->ops->lane_open(consistent->store->env, "cake-route", &lane) != 0)
        return NULL;
    consistent->context->calls++;
    return lane;
}

static bool copy_maps(cake__routing_t *route)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_map_t *map = route->consistent->sharding.maps.dbs[db];
        if (map == NULL)
            continue;
        if ((route->maps.dbs[db] = cake__malloc(route->maps.alloc, sizeof *map)) == NULL)
            return false;
        *route->maps.dbs[db] = *map;
    }
    return true;
}

static bool needs_worker(const cake__routing_t *route)
{
    const cake__item_type_t type = route->item.type;
    size_t bytes = route->bytes.len + route->hosting.bytes.len;
    CAKE__PARTS_FOR_EACH(part, route)
    bytes += part->bytes.len;
    return bytes / OPERATION_BYTES > route->consistent->home.runner->loop_budget &&
           (type == CAKE__ITEM_COMMANDS || type == CAKE__ITEM_TRANSACTION || type == CAKE__ITEM_REQUEST);
}

static void run_computation(void *arg)
{
    cake__routing_t *route = arg;
    route->compute(route);
}

static void end_computation(void *arg)
{
    cake__routing_t *route = arg;
    if (route->lane != NULL)
        route->consistent->store->env->ops->lane_close(route->lane, on_lane_closed, route->consistent->context);
    route->lane = NULL;
    route->compute = NULL;
    route->pending--;
    cake__bucket_maps_free(&route->maps);
    if (route->consistent->sharding.is_stopped)
        stop_route(route);
    else
        advance_route(route);
}

/* A transaction that has committed needs its reply, so the event loop thread does the work if no worker can start. */
void cake__route_compute(cake__routing_t *route, void (*compute)(cake__routing_t *route),
                         void (*step)(cake__routing_t *route))
{
    route->step = step;
    if (needs_worker(route) && !route->consistent->sharding.is_stopped) {
        if (copy_maps(route) && (route->lane = take_lane(route->consistent)) != NULL) {
            route->compute = compute;
            route->work = (cake_work_t){.run = run_computation, .done = end_computation, .arg = route};
            route->pending++;
            route->consistent->store->env->ops->lane_submit(route->lane, &route->work);
            return;
        }
        cake__bucket_maps_free(&route->maps);
    }
    compute(route);
    step(route);
}

/* ---- Sending ----------------------------------------------------------------------------------------------------- */

/* A shard that does not exist has given its buckets away, which the next plan will show. */
static void note_error(cake__route_part_t *part, int err)
{
    part->err = err == CAKE_ENOTFOUND ? 0 : err;
    part->wait_notes = 0;
    part->refusal = err == CAKE_ENOTFOUND ? CAKE__REFUSED_MOVED : CAKE__ACCEPTED;
    if (err == CAKE_ENOTFOUND)
        cake__shards_refresh(part->route->consistent);
}

/* An envelope that has run ends its claim, unless it pins its keys for further rounds. */
static void note_verdict(cake__route_part_t *part, int err, const cake__shard_verdict_t *verdict, bool pins)
{
    note_error(part, err);
    if (err != 0)
        return;
    part->refusal = verdict->refusal;
    part->last_number = cake__max_u64(part->last_number, verdict->number);
    part->verdict.held_locks = verdict->held_locks;
    part->wait_notes = verdict->notes & (CAKE__IS_QUEUED | CAKE__IS_OVERDUE | CAKE__IS_UNTIMELY);
    if (cake__part_is_queued(part))
        cake__route_note_claim(part->route, part->shard);
    else if (verdict->refusal == CAKE__ACCEPTED && !pins)
        cake__route_forget_claim(part->route, part->shard);
}

static void on_signal_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__route_part_t *part = arg;
    note_verdict(part, err, verdict, false);
    cake__route_resume(part->route);
}

static void note_timing(const cake__route_part_t *part, const cake__shard_verdict_t *verdict)
{
    cake__routing_t *route = part->route;
    const bool is_untimely = (verdict->notes & CAKE__IS_UNTIMELY) != 0;
    if (is_untimely && verdict->refusal == CAKE__REFUSED_LOCKED) {
        route->awaits_time = true;
        route->lagging_shard = part->shard;
    } else if (part->shard == route->lagging_shard ||
               (verdict->refusal != CAKE__ACCEPTED && verdict->refusal != CAKE__REFUSED_REMOTE)) {
        route->awaits_time = false;
    }
    route->is_outdated |= is_untimely && (verdict->notes & CAKE__HAS_NEWER_KEYS) != 0;
}

bool cake__route_keeps_time(cake__routing_t *route)
{
    return route->awaits_time && route->clock_ms != 0 && route->clock_ms <= cake__shards_time_ms(route->consistent);
}

static void on_item_verdict(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__route_part_t *part = arg;
    note_verdict(part, err, verdict, (part->envelope.flags & (CAKE__RESERVES | CAKE__HOSTS)) == CAKE__RESERVES);
    if (err == 0)
        note_timing(part, verdict);
    if (err == 0 && (verdict->notes & CAKE__HAS_ROAMED) != 0)
        cake__roaming_note(part->route, verdict->script_id, true);
    if (err == 0 && verdict->refusal == CAKE__ACCEPTED && verdict->script_id != 0)
        cake__route_sample_buckets(part->route, verdict->data);
    if (err == 0 && part->item.type == CAKE__ITEM_CALLS && verdict->refusal != CAKE__REFUSED_MOVED &&
        verdict->data.len == sizeof(uint32_t))
        part->failed_call = (uint32_t)cake__load_le(verdict->data.data, sizeof(uint32_t)) + 1;
    if (err == 0 && verdict->refusal == CAKE__REFUSED_REMOTE) {
        cake__buf_clear(&part->bytes);
        cake__put_bytes(&part->bytes, verdict->data.data, verdict->data.len);
        part->refusal = part->bytes.err == 0 ? part->refusal : CAKE__REFUSED_FAILED;
    } else if (err == 0 && (part->route->unit_count == 0 || part->route->trail.err == 0)) {
        cake__buf_clear(&part->bytes);
        cake__put_bytes(&part->bytes, verdict->result.data, verdict->result.len);
        part->verdict = *verdict;
        part->verdict.data = cake__slice(NULL, 0);
        part->verdict.result = cake__buf_slice(&part->bytes);
        if (part->bytes.err != 0 || !cake__item_result_decode(part->verdict.result, &part->result))
            part->err = CAKE_EUNCERTAIN;
        else if (verdict->refusal == CAKE__REFUSED_MOVED && part->result.replies.len == 0 &&
                 cake__owners_have_lost(part->route->consistent, part->shard))
            note_error(part, CAKE_ENOTENOUGHNODES);
        else if (verdict->refusal == CAKE__ACCEPTED || part->result.replies.len > 0)
            cake__part_note_reply(part, verdict->number);
        /* A client with CLIENT TRACKING must also wait for the invalidations that its own writes cause. */
        if (part->err == 0)
            part->last_number = cake__max_u64(part->last_number, cake__item_result_own_number(&part->result));
    }
    if (part->route->hosting.exclusivity.run != NULL)
        cake__exclusive_run_note_verdict(part);
    cake__route_resume(part->route);
}

static bool is_part_abandoned(void *arg, bool is_delayed)
{
    const cake__route_part_t *part = arg;
    const cake__route_caller_t *caller = &part->route->caller;
    const bool is_optional = part->route->isolation == CAKE__BEST_EFFORT && part->shard != CAKE__HOME;
    return (is_delayed && is_optional) ||
           (caller->is_abandoned != NULL && caller->is_abandoned(caller->arg, is_delayed));
}

static void send_envelope(cake__route_part_t *part, const cake__envelope_t *envelope, const cake__item_t *item,
                          cake__verdict_fn fn)
{
    cake__routing_t *route = part->route;
    const int err = cake__shard_send(cake__shards_open(route->consistent, part->shard), envelope, item, fn,
                                     item != NULL ? is_part_abandoned : NULL, part);
    part->stage = CAKE__PART_SENT;
    route->pending += err == 0;
    note_error(part, err);
}

static void stamp_envelope(cake__routing_t *route, cake__envelope_t *envelope)
{
    cake__consistent_t *consistent = route->consistent;
    if (route->shares_time && cake__cluster_time_is_known(consistent->groups)) {
        route->least_ms = route->least_ms != 0 ? route->least_ms : cake__shards_time_ms(consistent);
        envelope->flags |= CAKE__HAS_LEAST_TIME;
        envelope->least_ms = route->least_ms;
    }
    /* A route that may have claims on several shards needs the same age on all of them. */
    if (!route->is_timed && !(route->knows_hosts && (route->isolation == CAKE__HOSTED || route->id != 0)))
        return;
    route->begun_ms = route->begun_ms != 0 ? route->begun_ms : cake__shards_time_ms(consistent) - envelope->waited_ms;
    envelope->flags |= CAKE__IS_TIMED;
    envelope->begun_ms = route->begun_ms;
    envelope->clock_ms = route->clock_ms;
}

void cake__part_send(cake__route_part_t *part)
{
    cake__routing_t *route = part->route;
    cake_env_t *env = route->consistent->store->env;
    part->result = (cake__item_result_t){.db = part->item.db};
    part->envelope.flags |= (route->is_bundle ? CAKE__BUNDLE | CAKE__SHORT_REPLY : 0) |
                            (route->knows_hosts ? CAKE__KNOWS_HOSTS : 0) |
                            (route->gets_wakeups ? CAKE__AWAITS_WAKEUP : 0);
    /* A read on several shards needs the versions of their leaders, and a route that waits has a claim there. */
    part->item.suits_replica &=
        part->envelope.verb == CAKE__VERB_RUN && route->waits == 0 && (route->unit_count > 0 || route->count == 1);
    part->envelope.route = route->ticket;
    part->envelope.patience_ms = part->envelope.patience_ms != 0 ? part->envelope.patience_ms : CAKE__CLAIM_MS;
    part->envelope.waited_ms = (cake__now_ns(env) - route->start_ns) / CAKE_NS_PER_MS;
    stamp_envelope(route, &part->envelope);
    if (part->sets.len > 0)
        part->envelope.sets = cake__buf_slice(&part->sets);
    if (part->watches.len > 0)
        part->item.watches = cake__buf_slice(&part->watches);
    if (part->body.len > 0)
        part->item.body = cake__buf_slice(&part->body);
    if (part->sets.err == 0 && part->watches.err == 0 && part->body.err == 0) {
        send_envelope(part, &part->envelope, &part->item, on_item_verdict);
    } else {
        part->stage = CAKE__PART_SENT;
        note_error(part, CAKE_ENOMEM);
    }
}

void cake__part_signal(cake__route_part_t *part, const cake__envelope_t *envelope, const cake__item_t *item)
{
    send_envelope(part, envelope, item, on_signal_verdict);
}

/* ---- The caller -------------------------------------------------------------------------------------------------- */

cake__routing_t *cake__route_new(cake__consistent_t *consistent, const cake__item_t *item)
{
    const cake_alloc_t *alloc = consistent->alloc;
    cake__routing_t *route = consistent->sharding.is_stopped ? NULL : cake__calloc(alloc, 1, sizeof *route);
    if (route == NULL)
        return NULL;
    route->consistent = consistent;
    route->timer = CAKE_TIMER_INIT(on_timer, route);
    route->start_ns = cake__now_ns(consistent->store->env);
    route->bytes.alloc = route->outcome.alloc = route->reply.alloc = route->trace.alloc = route->gaps.alloc = alloc;
    route->trail.alloc = route->scripts.alloc = route->request.alloc = route->maps.alloc = alloc;
    route->slots.alloc = route->uses.alloc = route->hosting.scripts.alloc = route->hosting.bytes.alloc = alloc;
    route->hosting.transcript.alloc = route->claims.alloc = route->hosting.new_owners.alloc = alloc;
    route->knows_hosts = cake__store_may_ask(consistent->store, CAKE__FEATURE_CROSS_SHARD);
    route->shares_time = route->knows_hosts && cake__store_may_ask(consistent->store, CAKE__FEATURE_CLUSTER_TIME);
    route->gets_wakeups = route->shares_time && cake__store_may_ask(consistent->store, CAKE__FEATURE_WAKEUPS);
    route->limit_ms = UINT64_MAX;
    route->ticket = ++consistent->sharding.last_ticket;
    route->may_cross = route->knows_hosts && !item->has_one_db;
    init_part(&route->spare, route, CAKE__HOME);
    cake__list_init(&route->link);
    cake__list_push_back(&consistent->sharding.routes, &route->link);
    cake__item_encode(item, &route->bytes);
    if (route->bytes.err == 0 && cake__item_decode(cake__buf_slice(&route->bytes), &route->item))
        return route;
    free_route(route);
    return NULL;
}

/* The body is the end of the encoded item. */
bool cake__route_append(cake__routing_t *route, const cake__item_t *item)
{
    const size_t len = route->bytes.len;
    const uint64_t count = route->item.count + item->count;
    cake__put_bytes(&route->bytes, item->body.data, item->body.len);
    if (!cake__buf_keep(&route->bytes, len))
        return false;
    (void)cake__item_decode(cake__buf_slice(&route->bytes), &route->item);
    route->item.count = count;
    route->spare.item = route->item;
    return true;
}

void cake__route_launch(cake__routing_t *route, void (*step)(cake__routing_t *route))
{
    route->step = step;
    step(route);
    settle_route(route);
}

int cake__route_start(cake__consistent_t *consistent, const cake__item_t *item, const cake__route_caller_t *caller,
                      cake__routing_t **out)
{
    cake__routing_t *route = *out = cake__route_new(consistent, item);
    if (route == NULL)
        return consistent->sharding.is_stopped ? CAKE_ECLOSED : CAKE_ENOMEM;
    route->caller = *caller;
    route->item.suits_replica = item->suits_replica;
    route->item.has_slot_order = item->has_slot_order;
    route->item.staleness = item->staleness;
    const bool is_pipeline = cake__pipeline_start(route);
    cake__route_sample(route);
    cake__route_launch(route, is_pipeline ? cake__pipeline_step : cake__coordinator_start);
    return 0;
}

size_t cake__route_unanswered(const cake__routing_t *route)
{
    return route->unit_count - route->answered;
}

size_t cake__route_answered(const cake__routing_t *route)
{
    return route->latest_count;
}

size_t cake__route_early_bytes(const cake__routing_t *route)
{
    if (route->unit_count == 0)
        return 0;
    size_t bytes = route->trail.len;
    CAKE__PARTS_FOR_EACH(part, route)
    bytes += part->bytes.len;
    return bytes;
}

void cake__route_discard_replies(cake__routing_t *route)
{
    if (route == NULL || route->unit_count == 0)
        return;
    cake__buf_free(&route->trail);
    route->trail.err = CAKE_ECLOSED;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        cake__buf_free(&part->bytes);
        part->result = (cake__item_result_t){.db = part->item.db};
    }
}

int cake__route_continue(cake__routing_t *route)
{
    if (route->consistent->sharding.is_stopped)
        return CAKE_ECLOSED;
    route->is_answered = false;
    route->waits = 0;
    route->awaits_time = false;
    route->start_ns = cake__now_ns(route->consistent->store->env);
    cake__route_launch(route, cake__pipeline_step);
    return 0;
}

void cake__route_release(cake__routing_t *route)
{
    if (route == NULL)
        return;
    route->is_released = true;
    route->caller.is_abandoned = NULL; /* The route may outlive its caller, because it awaits its parts and children. */
    route->caller.on_early_replies = NULL;
    settle_route(route);
}

uint16_t cake__route_failed_shard(const cake__routing_t *route)
{
    return route->failed_shard;
}

void cake__routes_stop(cake__consistent_t *consistent)
{
    for (cake__list_t *link; (link = cake__list_pop_front(&consistent->sharding.routes)) != NULL;) {
        cake__routing_t *route = CAKE_CONTAINER_OF(link, cake__routing_t, link);
        if (route->compute == NULL) /* Any other route stops when it returns from the worker. */
            stop_route(route);
    }
}

/* ---- The effects of the shards ----------------------------------------------------------------------------------- */

bool cake__route_is_applied(const cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake__shard_t *shard = cake__shards_find(route->consistent, part->shard);
        if (shard != NULL && shard->noted < part->last_number)
            return false;
    }
    return true;
}

static bool has_accepted(const cake__routing_t *route, uint16_t shard)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part->shard == shard)
            return part->stage == CAKE__PART_ACCEPTED && part->err == 0;
    }
    return false;
}

bool cake__route_misses_shards(const cake__routing_t *route)
{
    if (!route->caller.sees_all_shards || route->unit_count > 0)
        return route->caller.sees_all_shards && !route->has_seen_all_shards;
    CAKE__SHARDS_FOR_EACH(shard, &route->consistent->sharding)
    {
        if (cake__shard_may_be_cached(shard) && !has_accepted(route, shard->number))
            return true;
    }
    return false;
}

bool cake__route_is_overtaken(const cake__routing_t *route)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake__shard_t *shard = cake__shards_find(route->consistent, part->shard);
        if (part->has_replied && (shard == NULL || shard->passed > part->first_number))
            return true;
    }
    return false;
}

void cake__route_listen(const cake__routing_t *route, bool is_first_subscription)
{
    CAKE__SHARDS_FOR_EACH(shard, &route->consistent->sharding)
    {
        if (is_first_subscription) {
            shard->undated_until = UINT64_MAX;
            shard->early_reports = shard->subscription_reports;
        }
    }
    CAKE__PARTS_FOR_EACH(part, route)
    {
        cake__shard_t *shard = cake__shards_find(route->consistent, part->shard);
        if (shard != NULL && is_first_subscription && part->has_replied) {
            shard->subscribed_at = cake__max_u64(shard->subscribed_at, part->first_number);
            shard->undated_until = 0;
        }
        if (shard != NULL && shard->number != CAKE__HOME)
            cake__executor_listen_now(&shard->executor);
    }
}
