#include "resp/modes/consistent/routing/exclusive_run.h"

#include "resp/modes/consistent/formats/dialog.h"
#include "resp/modes/consistent/routing/stops.h"
#include "store/frontend.h"

#define TICK_MS 200u /* The node shows the waiting leaders this often that it is alive. */

typedef enum { OPENING, HOST_RUNS, OWNERS_RUN, OWNERS_PREPARE, HOST_DECIDES } phase_t;

/* A member is the node's side of the dialog with one leader. */
typedef struct {
    cake_rpc_call_t *call; /* The leader waits for the response to this call, unless the pointer is NULL. */
    uint64_t sequence;
    bool is_awaited; /* The node expects a message of the leader. */
    cake__buf_t received;
    cake__piece_t unsent; /* These bytes lie in the run, or in `received` of another member. */
} member_t;

typedef struct cake__exclusive_run {
    cake__routing_t *route;
    phase_t phase;
    size_t awaited;            /* The phase ends after so many messages or verdicts. */
    cake__route_part_t *cause; /* The run has ended because of this shard, unless the pointer is NULL. */
    cake_timer_t timer;
    uint64_t start_ns;
    cake__swaps_t swaps;
    cake__buf_t results;
    uint64_t result_bytes; /* The results of all calls have this size so far. */
    member_t *host;
    member_t members[]; /* The members have the order of the route's parts. */
} run_t;

#define MEMBERS_FOR_EACH(member, run)                                                                                  \
    for (member_t *member = (run)->members; (member) < (run)->members + (run)->route->count; (member)++)

static cake__route_part_t *part_of(const run_t *run, const member_t *member)
{
    return run->route->parts[member - run->members];
}

/* Returns NULL if the run lacks the shard. */
static member_t *find_member(run_t *run, uint16_t shard)
{
    MEMBERS_FOR_EACH(member, run)
    {
        if (part_of(run, member)->shard == shard)
            return member;
    }
    return NULL;
}

/* ---- Dialogs ----------------------------------------------------------------------------------------------------- */

static void respond(const run_t *run, member_t *member)
{
    if (member->call == NULL)
        return;
    const size_t most_bytes = cake__runner_piece_bytes(run->route->consistent->home.runner);
    const cake__piece_t piece = cake__piece_take(&member->unsent, most_bytes);
    const uint8_t kind = (uint8_t)piece.kind;
    (void)cake_rpc_replyv(member->call, (const cake_slice_t[]){cake__slice(&kind, sizeof kind), piece.bytes}, 2);
    member->call = NULL;
}

/* The leader of a final message responds with its verdict. */
static void send_message(run_t *run, member_t *member, cake__piece_kind_t kind, cake_slice_t message)
{
    CAKE_ASSERT(!member->is_awaited && cake__piece_is_blank(&member->unsent));
    member->unsent = (cake__piece_t){kind, message};
    member->is_awaited = kind != CAKE__PIECE_FINAL;
    run->awaited++;
    respond(run, member);
}

/* Ends the run, successfully or not. Each leader that has not received its final answer rolls its changes back. */
static void end_dialogs(run_t *run, cake__route_part_t *cause)
{
    cake_env_t *env = run->route->consistent->store->env;
    if (run->cause != NULL)
        return;
    run->cause = cause;
    env->ops->timer_cancel(env, &run->timer);
    const uint64_t duration_ns = cake__now_ns(env) - run->start_ns;
    cake__stops_note(run->route, duration_ns);
    run->route->hosting.exclusivity.rest_ns = run->start_ns + 2 * duration_ns;
    MEMBERS_FOR_EACH(member, run)
    {
        if (member->call != NULL)
            (void)cake_rpc_fail(member->call, CAKE_ECANCELED, NULL);
        member->call = NULL;
    }
}

/* A leader that hangs or is cut off sends nothing, so the node has to notice that its shard has no leader. */
static void on_tick(void *arg)
{
    run_t *run = arg;
    cake__routing_t *route = run->route;
    cake_env_t *env = route->consistent->store->env;
    const bool is_late = cake__now_ns(env) - run->start_ns >= route->patience_ms * CAKE_NS_PER_MS;
    cake__timer_arm_ms(env, &run->timer, TICK_MS);
    if (cake__hosted_is_overdue(route))
        end_dialogs(run, route->decider);
    MEMBERS_FOR_EACH(member, run)
    {
        cake__route_part_t *part = part_of(run, member);
        if (!cake__coordinator_reaches(route, part->shard) || (is_late && member->sequence == 0))
            end_dialogs(run, part);
        respond(run, member);
    }
}

/* ---- Phases ------------------------------------------------------------------------------------------------------ */

/* Passes the results of the owners to the host. The first result is moved, because it is usually the only one. */
static void resume_host(run_t *run)
{
    cake__buf_reuse(&run->results);
    MEMBERS_FOR_EACH(member, run)
    {
        if (member != run->host && run->results.len == 0 && run->results.err == 0) {
            const cake__buf_t empty = run->results;
            run->results = member->received;
            member->received = empty;
        } else if (member != run->host) {
            cake__put_bytes(&run->results, member->received.data, member->received.len);
        }
        cake__buf_reuse(&member->received);
    }
    run->phase = HOST_RUNS;
    if (run->results.err != 0)
        end_dialogs(run, run->route->decider);
    else
        send_message(run, run->host, CAKE__PIECE_COMPLETE, cake__buf_slice(&run->results));
}

/* Returns whether a call needs a shard that the run has left out. The next attempt then waits for that shard. */
static bool lacks_owner(run_t *run, const cake__remote_call_t *call, unsigned origin, uint16_t owner)
{
    cake__exclusivity_t *exclusivity = &run->route->hosting.exclusivity;
    if (cake__is_for_all_shards(call)) {
        exclusivity->needed_dbs |=
            call->kind == CAKE__REMOTE_SWAP || call->key.len > 0 ? CAKE__ANY_SHARD : 1u << origin;
        return (exclusivity->needed_dbs & exclusivity->lacking_dbs) != 0;
    }
    if (find_member(run, owner) != NULL)
        return false;
    cake__exclusive_note_need(run->route, owner);
    return true;
}

/* If the maps have changed since the start, the next attempt has the new ones. */
static void pass_call(run_t *run)
{
    cake__routing_t *route = run->route;
    const cake_slice_t message = cake__buf_slice(&run->host->received);
    cake__reader_t reader = cake__reader(message.data, message.len);
    cake__remote_call_t call;
    if (!cake__remote_call_read(&reader, &call)) {
        end_dialogs(run, route->decider);
        return;
    }
    const bool is_global = cake__is_for_all_shards(&call);
    const unsigned origin = cake__swaps_origin(&run->swaps, call.db);
    const uint16_t owner = is_global ? CAKE__HOME : cake__route_owner(route, origin, call.key);
    if (lacks_owner(run, &call, origin, owner) || (!is_global && owner == route->decider->shard)) {
        end_dialogs(run, route->decider);
        return;
    }
    if (call.kind == CAKE__REMOTE_SWAP)
        cake__swaps_add(&run->swaps, call.db, cake__swapped_db(&call));
    run->phase = OWNERS_RUN;
    MEMBERS_FOR_EACH(member, run)
    {
        if (member != run->host && (is_global || part_of(run, member)->shard == owner))
            send_message(run, member, CAKE__PIECE_COMPLETE, message);
    }
}

/* The envelopes carry the new owners of swapped databases, so a run that swaps others has to be repeated. */
static void prepare_owners(run_t *run)
{
    cake__swaps_t *announced = &run->route->hosting.exclusivity.swaps;
    if (!cake__swaps_are_equal(announced, &run->swaps)) {
        *announced = run->swaps;
        end_dialogs(run, run->route->decider);
        return;
    }
    run->phase = OWNERS_PREPARE;
    MEMBERS_FOR_EACH(member, run)
    {
        if (member != run->host)
            send_message(run, member, CAKE__PIECE_FINAL, cake__slice(NULL, 0));
    }
}

static void let_host_decide(run_t *run)
{
    static const uint8_t states[] = {CAKE__TRANSCRIPT_CONFIRMED, CAKE__TRANSCRIPT_NEWER};
    run->phase = HOST_DECIDES;
    send_message(run, run->host, CAKE__PIECE_FINAL, cake__slice(&states[cake__hosted_has_newer_keys(run->route)], 1));
}

/* A phase without owners ends immediately. */
static void advance(run_t *run, bool has_host_finished)
{
    while (run->cause == NULL && run->awaited == 0) {
        if (run->phase == OPENING || run->phase == OWNERS_RUN)
            resume_host(run);
        else if (run->phase == OWNERS_PREPARE)
            let_host_decide(run);
        else if (has_host_finished)
            prepare_owners(run);
        else
            pass_call(run);
    }
}

/* A leader that runs its item a second time begins with the sequence number 0 again, and so does its successor. */
static bool is_expected(const run_t *run, const member_t *member, const cake__dialog_request_t *request)
{
    const bool may_speak = member->is_awaited && cake__piece_is_blank(&member->unsent);
    const bool may_finish = member == run->host && run->phase == HOST_RUNS;
    return member->call == NULL && request->sequence == member->sequence &&
           (may_speak || cake__piece_is_blank(&request->piece)) &&
           (may_finish || request->piece.kind != CAKE__PIECE_FINAL);
}

static void take_piece(run_t *run, member_t *member, const cake__piece_t *piece)
{
    cake__exclusivity_t *exclusivity = &run->route->hosting.exclusivity;
    const bool is_blank = cake__piece_is_blank(piece);
    member->sequence++;
    if (!is_blank)
        cake__put_bytes(&member->received, piece->bytes.data, piece->bytes.len);
    run->result_bytes += member == run->host ? 0 : piece->bytes.len;
    exclusivity->has_read_too_much = run->result_bytes > CAKE__REMOTE_BYTES_MAX;
    if (member->received.err != 0 || exclusivity->has_read_too_much) {
        end_dialogs(run, part_of(run, member));
    } else if (piece->kind != CAKE__PIECE_PARTIAL) {
        member->is_awaited = false;
        run->awaited--;
        advance(run, piece->kind == CAKE__PIECE_FINAL);
    } else if (!is_blank || !cake__piece_is_blank(&member->unsent)) {
        respond(run, member);
    }
}

void cake__routes_serve_dialog(cake_rpc_call_t *call, cake__consistent_t *consistent)
{
    const cake__routing_t *route = consistent->sharding.exclusive_route;
    cake__dialog_request_t request;
    const bool is_current =
        cake__dialog_request_decode(cake_rpc_body(call), &request) && route != NULL && route->id == request.id;
    run_t *run = is_current ? route->hosting.exclusivity.run : NULL;
    member_t *member = run != NULL && run->cause == NULL ? find_member(run, request.shard) : NULL;
    if (member != NULL && is_expected(run, member, &request)) {
        member->call = call;
        take_piece(run, member, &request.piece);
        return;
    }
    if (member != NULL)
        end_dialogs(run, part_of(run, member));
    (void)cake_rpc_fail(call, CAKE_ECANCELED, NULL);
}

/* ---- The route --------------------------------------------------------------------------------------------------- */

void cake__exclusive_run_note_verdict(cake__route_part_t *part)
{
    run_t *run = part->route->hosting.exclusivity.run;
    if (run->phase != OWNERS_PREPARE || part == part->route->decider || part->err != 0 ||
        part->refusal != CAKE__ACCEPTED) {
        end_dialogs(run, part);
        return;
    }
    run->awaited--;
    advance(run, true);
}

bool cake__exclusive_run_begin(cake__routing_t *route)
{
    const cake_alloc_t *alloc = route->consistent->alloc;
    cake_env_t *env = route->consistent->store->env;
    run_t *run = cake__calloc(alloc, 1, sizeof *run + route->count * sizeof *run->members);
    cake__buf_t data = {.alloc = alloc};
    cake__put_u32(&data, 0); /* The transcript is empty. */
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part != route->decider)
            cake__put_u16(&data, part->shard);
    }
    if (run == NULL || data.err != 0) {
        cake__free(alloc, run);
        cake__buf_free(&data);
        return false;
    }
    *run = (run_t){route,
                   OPENING,
                   route->count,
                   .timer = CAKE_TIMER_INIT(on_tick, run),
                   .start_ns = cake__now_ns(env),
                   .results.alloc = alloc};
    run->host = find_member(run, route->decider->shard);
    route->hosting.exclusivity.run = run;
    cake__timer_arm_ms(env, &run->timer, TICK_MS);
    MEMBERS_FOR_EACH(member, run)
    {
        cake__route_part_t *part = part_of(run, member);
        *member = (member_t){.is_awaited = true, .received.alloc = alloc};
        part->envelope.flags |= CAKE__IS_EXCLUSIVE;
        if (member == run->host)
            cake__coordinator_vote(part, CAKE__VERB_DECIDE, cake__buf_slice(&data));
        else
            cake__coordinator_vote(part, CAKE__VERB_PREPARE, cake__slice(NULL, 0));
        if (part->err != 0 || part->refusal != CAKE__ACCEPTED)
            end_dialogs(run, part);
    }
    cake__buf_free(&data);
    return true;
}

/* A host that has not received the order to decide has certainly not committed, whatever has become of its item. */
cake__route_part_t *cake__exclusive_run_end(cake__routing_t *route)
{
    run_t *run = route->hosting.exclusivity.run;
    cake__route_part_t *host = route->decider;
    end_dialogs(run, host);
    cake__route_part_t *cause = run->phase == HOST_DECIDES ? host : run->cause;
    CAKE_ASSERT(run->phase == HOST_DECIDES || route->pending > 0 || host->err != 0 || host->refusal != CAKE__ACCEPTED);
    if (run->phase != HOST_DECIDES && cake__may_have_decided(host->err))
        host->err = CAKE_ENOTENOUGHNODES;
    MEMBERS_FOR_EACH(member, run)
    cake__buf_free(&member->received);
    cake__buf_free(&run->results);
    cake__free(route->consistent->alloc, run);
    route->hosting.exclusivity.run = NULL;
    return cause;
}
