#include "resp/modes/merging/trip.h"

#include "resp/commands/slots.h"
#include "resp/modes/merging/merging.h"
#include "resp/protocol/reply_reader.h"
#include "resp/session/rights.h"

#define PROBE_MS   1000u
#define EXTENSIONS 2u          /* Each extension makes the timeout of a read four times as long. */
#define EARLY_MAX  (64u << 20) /* Above this size of replies, reads that are not needed yet are repeated later. */

static cake__trip_part_t *part_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__trip_part_t, link);
}

cake__trip_t *cake__trip_begin(cake__session_t *session)
{
    const cake_alloc_t *alloc = session->context->alloc;
    cake__trip_t *trip = cake__malloc(alloc, sizeof *trip);
    if (trip == NULL)
        return NULL;
    *trip = (cake__trip_t){.context = session->context,
                           .session = session,
                           .batch = {.protocol = session->protocol,
                                     .level = cake__selected_db(session)->level,
                                     .keeps_idle_times = session->keeps_idle_times,
                                     .slot = CAKE__NO_SLOT},
                           .watches.alloc = alloc,
                           .cached.alloc = alloc,
                           .invalidations = session->tracking.sent};
    cake__list_init(&trip->parts);
    cake__map_init_unordered(&trip->by_shard, alloc);
    session->merging->routing.trip = trip;
    return trip;
}

static void free_trip(cake__trip_t *trip)
{
    CAKE_ASSERT(trip->in_flight == 0);
    const cake_alloc_t *alloc = trip->context->alloc;
    while (!cake__list_is_empty(&trip->parts)) {
        cake__trip_part_t *part = part_at(cake__list_pop_front(&trip->parts));
        cake__buf_free(&part->commands);
        cake__buf_free(&part->replies);
        cake__buf_free(&part->problem);
        cake__free(alloc, part);
    }
    cake__map_free(&trip->by_shard);
    cake__buf_free(&trip->watches);
    cake__buf_free(&trip->cached);
    cake__free(alloc, trip->pieces);
    cake__free(alloc, trip);
}

void cake__trip_end(cake__session_t *session)
{
    cake__trip_t *trip = session->merging->routing.trip;
    if (trip == NULL)
        return;
    session->merging->routing.trip = NULL;
    trip->session = NULL;
    if (trip->in_flight == 0)
        free_trip(trip);
}

/* ---- Assembling -------------------------------------------------------------------------------------------------- */

cake__trip_part_t *cake__trip_add_part(cake__trip_t *trip, cake__store_shard_t *shard)
{
    const cake_alloc_t *alloc = trip->context->alloc;
    cake__trip_part_t *part = cake__malloc(alloc, sizeof *part);
    if (part == NULL) {
        trip->err = CAKE_ENOMEM;
        return NULL;
    }
    *part = (cake__trip_part_t){
        .trip = trip, .shard = shard, .commands.alloc = alloc, .replies.alloc = alloc, .problem.alloc = alloc};
    cake__list_init(&part->link);
    cake__list_push_back(&trip->parts, &part->link);
    return part;
}

cake__trip_part_t *cake__trip_part(cake__trip_t *trip, cake__store_shard_t *shard)
{
    cake__trip_part_t *part = cake__map_get_u64(&trip->by_shard, shard->index);
    if (part != NULL || (part = cake__trip_add_part(trip, shard)) == NULL ||
        cake__map_put_u64(&trip->by_shard, shard->index, part) == 0)
        return part;
    trip->err = CAKE_ENOMEM;
    return NULL;
}

bool cake__trip_add_piece(cake__trip_t *trip, cake__trip_part_t *part)
{
    cake__trip_piece_t *pieces =
        part == NULL ? NULL
                     : cake__grow(trip->context->alloc, trip->pieces, trip->count, &trip->capacity, sizeof *pieces);
    if (pieces == NULL) {
        trip->err = CAKE_ENOMEM;
        return false;
    }
    trip->pieces = pieces;
    pieces[trip->count++] = (cake__trip_piece_t){part, part->commands.len, part->pieces++, false};
    return true;
}

/* ---- Sending and receiving --------------------------------------------------------------------------------------- */

static void fail_part(cake__trip_part_t *part, int err, const char *problem)
{
    part->err = err;
    cake__put_bytes(&part->problem, problem, strlen(problem) + 1);
}

/* Returns false if the result is malformed or does not fit into memory. */
static bool keep_result(cake__trip_part_t *part, const cake__forward_outcome_t *outcome)
{
    cake__shard_result_t *result = &part->result;
    size_t count = 0;
    if (!cake__shard_result_decode(outcome->body, result))
        return false;
    const size_t outcome_bytes = result->replies.len;
    cake__reader_t replies = cake__reader(result->replies.data, result->replies.len);
    for (; replies.err == 0 && cake__reader_left(&replies) > 0; count++)
        (void)cake__reply_take(&replies);
    if (part->taken == part->replies.len)
        part->taken = part->replies.len = 0;
    cake__put_bytes(&part->replies, result->replies.data, result->replies.len);
    cake__put_bytes(&part->trip->watches, result->watches.data, result->watches.len);
    result->replies = result->watches = cake__slice(NULL, 0);
    if (replies.err != 0 || part->replies.err != 0 || part->trip->watches.err != 0)
        return false;
    part->replied += count;
    part->trip->reply_bytes += outcome_bytes;
    part->voter = outcome->node_id;
    return count > 0 || result->wait_ms != 0 || part->trip->is_probe;
}

static void take_outcome(cake__trip_part_t *part, const cake__forward_outcome_t *outcome)
{
    const cake__trip_t *trip = part->trip;
    char text[CAKE__SHARD_TEXT_MAX];
    if (outcome->err == 0 && trip->reply_bytes > EARLY_MAX && part->task == CAKE__TASK_READ && !part->is_awaited)
        return;
    if (outcome->err == CAKE_EBUSY && part->task == CAKE__TASK_READ && part->extensions < EXTENSIONS)
        part->extensions++;
    else if (outcome->err != 0)
        fail_part(part, outcome->err, outcome->message);
    else if (trip->reply_bytes > CAKE__REPLY_MAX)
        fail_part(part, part->task == CAKE__TASK_WRITE ? CAKE_EUNCERTAIN : CAKE_ETOOBIG, CAKE__REPLY_TOO_LONG);
    else if (!keep_result(part, outcome))
        fail_part(part, CAKE_EUNCERTAIN,
                  cake__shard_say(part->shard, text, "the reply of node %u could not be read", outcome->node_id));
    else if (trip->session != NULL && part->task == CAKE__TASK_WRITE && part->result.dot.actor != 0)
        cake__probes_note_write(trip->session, part->shard, part->result.dot, part->voter);
}

static void on_outcome(const cake__forward_outcome_t *outcome, void *arg)
{
    cake__trip_part_t *part = arg;
    cake__trip_t *trip = part->trip;
    cake__resp_context_t *context = trip->context;
    CAKE_ASSERT(part->is_in_flight && trip->in_flight > 0);
    take_outcome(part, outcome);
    part->is_in_flight = part->is_awaited = false;
    context->calls--;
    if (--trip->in_flight == 0 && trip->session != NULL)
        cake__session_resume(trip->session);
    else if (trip->in_flight == 0)
        free_trip(trip);
    cake__resp_context_check_closed(context);
}

static void send_part(cake__trip_part_t *part, size_t from)
{
    CAKE_ASSERT(!part->is_in_flight && part->err == 0); /* Otherwise, a write could run twice. */
    cake__trip_t *trip = part->trip;
    cake__resp_context_t *context = trip->context;
    cake__shard_batch_t batch = trip->batch;
    cake__buf_t body = {.alloc = context->alloc};
    batch.task = part->task;
    batch.dot = part->dot;
    batch.watches = cake__buf_slice(&trip->watches);
    if (part->has_nested)
        batch.user = cake__user_for_leader(trip->session);
    if (!trip->is_probe)
        batch.commands = cake__slice(part->commands.data + from, part->commands.len - from);
    cake__shard_batch_encode(&batch, &body);
    const uint64_t script_ms = part->has_nested ? (uint64_t)context->script_timeout_ms : 0;
    const uint64_t timeout_ms = cake__min_u64(context->store->options.timeout_ms, UINT32_MAX) << 2 * part->extensions;
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_REDIS,
                                             .body = cake__buf_slice(&body),
                                             .timeout_ms = trip->is_probe ? PROBE_MS : timeout_ms + script_ms,
                                             .is_repeatable = part->task != CAKE__TASK_WRITE,
                                             .preferred = part->voter,
                                             .quorum_ns = trip->session->quorum_ns,
                                             .is_local_quorum =
                                                 part->task == CAKE__TASK_WRITE && batch.level == CAKE_LOCAL_QUORUM};
    const int err = body.err != 0 ? body.err : cake__shard_forward(part->shard, &request, on_outcome, part);
    char text[CAKE__SHARD_TEXT_MAX];
    cake__buf_free(&body);
    if (err != 0) {
        fail_part(part, err, cake__shard_say(part->shard, text, "the command was not sent: %s", cake_strerror(err)));
        return;
    }
    part->is_in_flight = true;
    trip->in_flight++;
    context->calls++;
}

int cake__trip_send(cake__trip_t *trip)
{
    int err = trip->err != 0 ? trip->err : trip->watches.err != 0 ? trip->watches.err : trip->cached.err;
    CAKE_LIST_FOR_EACH(link, &trip->parts)
    err = err != 0 ? err : part_at(link)->commands.err;
    if (err != 0)
        return err;
    CAKE_LIST_FOR_EACH(link, &trip->parts)
    send_part(part_at(link), 0);
    return 0;
}

size_t cake__trip_collect(cake__trip_t *trip)
{
    size_t count = 0;
    for (bool is_last = false; !is_last; count++) {
        const cake__trip_piece_t *piece = &trip->pieces[trip->next + count];
        cake__trip_part_t *part = piece->part;
        if (piece->position == part->replied && part->err == 0 && !part->is_in_flight)
            send_part(part, piece->at);
        part->is_awaited |= part->is_in_flight && piece->position >= part->replied;
        is_last = piece->is_last;
    }
    return trip->in_flight == 0 ? count : 0;
}

cake_slice_t cake__trip_take(cake__trip_t *trip)
{
    CAKE_ASSERT(trip->next < trip->count);
    const cake__trip_piece_t *piece = &trip->pieces[trip->next++];
    cake__trip_part_t *part = piece->part;
    if (piece->position >= part->replied)
        return cake__slice(NULL, 0);
    cake__reader_t replies = cake__reader(part->replies.data + part->taken, part->replies.len - part->taken);
    const cake_slice_t reply = cake__reply_take(&replies);
    part->taken += reply.len;
    trip->reply_bytes -= reply.len;
    return reply;
}
