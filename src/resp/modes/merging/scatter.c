#include "resp/modes/merging/scatter.h"

#include "resp/commands/slots.h"
#include "resp/modes/merging/merging.h"
#include "resp/protocol/reply_reader.h"
#include "resp/session/rights.h"

#define PROBE_MS   1000u
#define EXTENSIONS 2u          /* Each extension makes the timeout of a read four times as long. */
#define EARLY_MAX  (64u << 20) /* Above this size of replies, reads that are not needed yet are repeated later. */

static cake__scatter_part_t *part_at(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__scatter_part_t, link);
}

cake__scatter_t *cake__scatter_begin(cake__session_t *session)
{
    const cake_alloc_t *alloc = session->context->alloc;
    cake__scatter_t *scatter = cake__malloc(alloc, sizeof *scatter);
    if (scatter == NULL)
        return NULL;
    *scatter = (cake__scatter_t){.context = session->context,
                                 .session = session,
                                 .batch = {.protocol = session->protocol,
                                           .level = cake__selected_db(session)->level,
                                           .keeps_idle_times = session->keeps_idle_times,
                                           .slot = CAKE__NO_SLOT},
                                 .watches.alloc = alloc,
                                 .cached.alloc = alloc,
                                 .invalidations = session->tracking.sent};
    cake__list_init(&scatter->parts);
    cake__map_init_unordered(&scatter->by_shard, alloc);
    session->merging->routing.scatter = scatter;
    return scatter;
}

static void free_scatter(cake__scatter_t *scatter)
{
    CAKE_ASSERT(scatter->in_flight == 0);
    const cake_alloc_t *alloc = scatter->context->alloc;
    while (!cake__list_is_empty(&scatter->parts)) {
        cake__scatter_part_t *part = part_at(cake__list_pop_front(&scatter->parts));
        cake__buf_free(&part->commands);
        cake__buf_free(&part->replies);
        cake__buf_free(&part->problem);
        cake__free(alloc, part);
    }
    cake__map_free(&scatter->by_shard);
    cake__buf_free(&scatter->watches);
    cake__buf_free(&scatter->cached);
    cake__free(alloc, scatter->pieces);
    cake__free(alloc, scatter);
}

void cake__scatter_end(cake__session_t *session)
{
    cake__scatter_t *scatter = session->merging->routing.scatter;
    if (scatter == NULL)
        return;
    session->merging->routing.scatter = NULL;
    scatter->session = NULL;
    if (scatter->in_flight == 0)
        free_scatter(scatter);
}

/* ---- Assembling -------------------------------------------------------------------------------------------------- */

cake__scatter_part_t *cake__scatter_add_part(cake__scatter_t *scatter, cake__store_shard_t *shard)
{
    const cake_alloc_t *alloc = scatter->context->alloc;
    cake__scatter_part_t *part = cake__malloc(alloc, sizeof *part);
    if (part == NULL) {
        scatter->err = CAKE_ENOMEM;
        return NULL;
    }
    *part = (cake__scatter_part_t){
        .scatter = scatter, .shard = shard, .commands.alloc = alloc, .replies.alloc = alloc, .problem.alloc = alloc};
    cake__list_init(&part->link);
    cake__list_push_back(&scatter->parts, &part->link);
    return part;
}

cake__scatter_part_t *cake__scatter_part(cake__scatter_t *scatter, cake__store_shard_t *shard)
{
    cake__scatter_part_t *part = cake__map_get_u64(&scatter->by_shard, shard->index);
    if (part != NULL || (part = cake__scatter_add_part(scatter, shard)) == NULL ||
        cake__map_put_u64(&scatter->by_shard, shard->index, part) == 0)
        return part;
    scatter->err = CAKE_ENOMEM;
    return NULL;
}

bool cake__scatter_add_piece(cake__scatter_t *scatter, cake__scatter_part_t *part)
{
    cake__scatter_piece_t *pieces = part == NULL ? NULL
                                                 : cake__grow(scatter->context->alloc, scatter->pieces, scatter->count,
                                                              &scatter->capacity, sizeof *pieces);
    if (pieces == NULL) {
        scatter->err = CAKE_ENOMEM;
        return false;
    }
    scatter->pieces = pieces;
    pieces[scatter->count++] = (cake__scatter_piece_t){part, part->commands.len, part->pieces++, false};
    return true;
}

/* ---- Sending and receiving --------------------------------------------------------------------------------------- */

static void fail_part(cake__scatter_part_t *part, int err, const char *problem)
{
    part->err = err;
    cake__put_bytes(&part->problem, problem, strlen(problem) + 1);
}

/* Returns false if the result is malformed or does not fit into memory. */
static bool keep_result(cake__scatter_part_t *part, const cake__forward_outcome_t *outcome)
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
    cake__put_bytes(&part->scatter->watches, result->watches.data, result->watches.len);
    result->replies = result->watches = cake__slice(NULL, 0);
    if (replies.err != 0 || part->replies.err != 0 || part->scatter->watches.err != 0)
        return false;
    part->replied += count;
    part->scatter->reply_bytes += outcome_bytes;
    part->voter = outcome->node_id;
    return count > 0 || result->wait_ms != 0 || part->scatter->is_probe;
}

static void take_outcome(cake__scatter_part_t *part, const cake__forward_outcome_t *outcome)
{
    const cake__scatter_t *scatter = part->scatter;
    char text[CAKE__SHARD_TEXT_MAX];
    if (outcome->err == 0 && scatter->reply_bytes > EARLY_MAX && part->task == CAKE__TASK_READ && !part->is_awaited)
        return;
    if (outcome->err == CAKE_EBUSY && part->task == CAKE__TASK_READ && part->extensions < EXTENSIONS)
        part->extensions++;
    else if (outcome->err != 0)
        fail_part(part, outcome->err, outcome->message);
    else if (scatter->reply_bytes > CAKE__REPLY_MAX)
        fail_part(part, part->task == CAKE__TASK_WRITE ? CAKE_EUNCERTAIN : CAKE_ETOOBIG, CAKE__REPLY_TOO_LONG);
    else if (!keep_result(part, outcome))
        fail_part(part, CAKE_EUNCERTAIN,
                  cake__shard_say(part->shard, text, "the reply of node %u could not be read", outcome->node_id));
    else if (scatter->session != NULL && part->task == CAKE__TASK_WRITE && part->result.dot.actor != 0)
        cake__probes_note_write(scatter->session, part->shard, part->result.dot, part->voter);
}

static void on_outcome(const cake__forward_outcome_t *outcome, void *arg)
{
    cake__scatter_part_t *part = arg;
    cake__scatter_t *scatter = part->scatter;
    cake__resp_context_t *context = scatter->context;
    CAKE_ASSERT(part->is_in_flight && scatter->in_flight > 0);
    take_outcome(part, outcome);
    part->is_in_flight = part->is_awaited = false;
    context->calls--;
    if (--scatter->in_flight == 0 && scatter->session != NULL)
        cake__session_resume(scatter->session);
    else if (scatter->in_flight == 0)
        free_scatter(scatter);
    cake__resp_context_check_closed(context);
}

static void send_part(cake__scatter_part_t *part, size_t from)
{
    CAKE_ASSERT(!part->is_in_flight && part->err == 0); /* Otherwise, a write could run twice. */
    cake__scatter_t *scatter = part->scatter;
    cake__resp_context_t *context = scatter->context;
    cake__shard_batch_t batch = scatter->batch;
    cake__buf_t body = {.alloc = context->alloc};
    batch.task = part->task;
    batch.dot = part->dot;
    batch.as_of = scatter->session->as_of;
    batch.is_conversion = scatter->session->conversion != 0;
    batch.watches = cake__buf_slice(&scatter->watches);
    if (part->has_nested)
        batch.user = cake__user_for_leader(scatter->session);
    if (!scatter->is_probe)
        batch.commands = cake__slice(part->commands.data + from, part->commands.len - from);
    cake__shard_batch_encode(&batch, &body);
    const uint64_t script_ms = part->has_nested ? (uint64_t)context->script_timeout_ms : 0;
    const uint64_t timeout_ms = cake__min_u64(context->store->options.timeout_ms, UINT32_MAX) << 2 * part->extensions;
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_REDIS,
                                             .body = cake__buf_slice(&body),
                                             .timeout_ms = scatter->is_probe ? PROBE_MS : timeout_ms + script_ms,
                                             .is_repeatable = part->task != CAKE__TASK_WRITE,
                                             .preferred = part->voter,
                                             .quorum_ns = scatter->session->quorum_ns,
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
    scatter->in_flight++;
    context->calls++;
}

int cake__scatter_send(cake__scatter_t *scatter)
{
    int err = scatter->err != 0 ? scatter->err : scatter->watches.err != 0 ? scatter->watches.err : scatter->cached.err;
    CAKE_LIST_FOR_EACH(link, &scatter->parts)
    err = err != 0 ? err : part_at(link)->commands.err;
    if (err != 0)
        return err;
    CAKE_LIST_FOR_EACH(link, &scatter->parts)
    send_part(part_at(link), 0);
    return 0;
}

size_t cake__scatter_collect(cake__scatter_t *scatter)
{
    size_t count = 0;
    for (bool is_last = false; !is_last; count++) {
        const cake__scatter_piece_t *piece = &scatter->pieces[scatter->next + count];
        cake__scatter_part_t *part = piece->part;
        if (piece->position == part->replied && part->err == 0 && !part->is_in_flight)
            send_part(part, piece->at);
        part->is_awaited |= part->is_in_flight && piece->position >= part->replied;
        is_last = piece->is_last;
    }
    return scatter->in_flight == 0 ? count : 0;
}

cake_slice_t cake__scatter_take(cake__scatter_t *scatter)
{
    CAKE_ASSERT(scatter->next < scatter->count);
    const cake__scatter_piece_t *piece = &scatter->pieces[scatter->next++];
    cake__scatter_part_t *part = piece->part;
    if (piece->position >= part->replied)
        return cake__slice(NULL, 0);
    cake__reader_t replies = cake__reader(part->replies.data + part->taken, part->replies.len - part->taken);
    const cake_slice_t reply = cake__reply_take(&replies);
    part->taken += reply.len;
    scatter->reply_bytes -= reply.len;
    return reply;
}
