/* witnesses.c has the clients of a catastrophe (catastrophe.h). They use database 0, and the store at `quorum`. */
#include "sim/workloads/catastrophe.h"

#include "base/slot.h"

#include <stdio.h>

#define RANDOM_MAX    (CAKE__TESTIMONIES_MAX / 4) /* The remaining requests are reserved for the probes. */
#define PAUSE_MS      20u
#define NUMBER_DIGITS 4u

static uint32_t draw_below(const cake__catastrophe_t *catastrophe, uint64_t bound)
{
    return cake__operator_below(catastrophe->run, bound);
}

/* ---- Replies ----------------------------------------------------------------------------------------------------- */

static void end_request(cake__testimony_t *request, cake_slice_t error)
{
    request->is_pending = false;
    snprintf(request->error, sizeof request->error, "%.*s", (int)error.len, (const char *)error.data);
    cake__note_of(request->node, CAKE__MARK_NONE, "witness request %u ends: %s", (unsigned)request->number,
                  error.len == 0 ? "ok" : request->error);
    for (unsigned i = 0; i < 2 && request->is_write && error.len == 0; i++) {
        if (request->known_ticks[i] == 0)
            request->known_ticks[i] = ++request->catastrophe->ticks;
    }
}

static bool has_number(cake_slice_t value, uint32_t number)
{
    char text[16];
    snprintf(text, sizeof text, "%04u", (unsigned)number);
    for (size_t at = 0; at + NUMBER_DIGITS <= value.len; at += NUMBER_DIGITS) {
        if (memcmp((const char *)value.data + at, text, NUMBER_DIGITS) == 0)
            return true;
    }
    return false;
}

static void check_value(const cake__testimony_t *read, cake_slice_t value)
{
    const cake__catastrophe_t *catastrophe = read->catastrophe;
    for (uint32_t i = 0; i < catastrophe->testimony_count; i++) {
        cake__testimony_t *write = catastrophe->testimonies[i];
        if (write->is_write && (write->witnesses[0] == read->witnesses[0] || write->witnesses[1] == read->witnesses[0]))
            cake__check_presence(read, write, has_number(value, i));
    }
}

/* The reply to EXEC is an array, whose elements can be errors too. */
static void end_command(cake__testimony_t *request)
{
    cake_slice_t replies = cake__slice(request->batch.replies.data, request->batch.replies.len);
    cake_slice_t error = cake__slice_str(replies.len == 0 ? "no reply" : "");
    cake__answer_t answer = {0};
    for (uint32_t left = request->batch.count; left > 0 && error.len == 0; left--) {
        answer = cake__next_answer(&replies);
        if (answer.kind == '-' || (answer.kind == '*' && answer.number < 0))
            error = answer.text;
        else if (answer.kind == '*')
            left += (uint32_t)answer.number;
    }
    end_request(request, error);
    if (!request->is_write && error.len == 0)
        check_value(request, answer.text);
}

static void on_document(const cake_result_t *result, void *arg)
{
    cake__testimony_t *request = arg;
    const bool has_read = !request->is_write && (result->err == 0 || result->err == CAKE_ENOTFOUND);
    end_request(request, cake__slice_str(result->err == 0 || has_read ? "" : cake_err_name(result->err)));
    if (has_read)
        cake__check_presence(request, request->catastrophe->testimonies[request->document],
                             result->err == 0 && result->doc_count > 0 && result->docs[0] != NULL);
    for (size_t i = 0; i < result->doc_count; i++)
        cake_doc_free(result->docs[i]);
}

static void collect_replies(cake__catastrophe_t *catastrophe)
{
    for (uint32_t i = catastrophe->first_pending; i < catastrophe->testimony_count; i++) {
        cake__testimony_t *request = catastrophe->testimonies[i];
        const bool has_crashed = request->node->starts != request->starts || request->node->state == CAKE__IS_DOWN;
        if (request->is_pending && request->pipeline != NULL && request->pipeline->is_closed)
            end_command(request);
        else if (request->is_pending && request->pipeline == NULL && has_crashed)
            end_request(request, cake__slice_str("the node has crashed"));
        catastrophe->first_pending += i == catastrophe->first_pending && !request->is_pending;
    }
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

static void add_command(cake__testimony_t *request, const char *line)
{
    cake__put_redis_command(&request->batch.commands, line);
    request->batch.count++;
}

static void send_command(cake__testimony_t *request)
{
    const cake__catastrophe_t *catastrophe = request->catastrophe;
    const bool is_transaction = request->witnesses[0] != request->witnesses[1];
    if (is_transaction)
        add_command(request, "MULTI");
    for (unsigned i = 0; i < 1u + is_transaction; i++) {
        const char *key = catastrophe->witnesses[request->witnesses[i]].key;
        char line[48];
        if (request->is_write)
            snprintf(line, sizeof line, "APPEND %s %04u", key, (unsigned)request->number);
        else
            snprintf(line, sizeof line, "GET %s", key);
        add_command(request, line);
    }
    if (is_transaction)
        add_command(request, "EXEC");
    request->pipeline =
        cake__send_alone(catastrophe->run->database, request->node,
                         (cake__demand_t){.kind = CAKE__DEMAND_BATCH, .batch = &request->batch}, CAKE__PATIENCE_MS);
}

static void send_document_request(cake__testimony_t *request)
{
    cake_store_t *store = request->node->store;
    char text[32];
    const int len = snprintf(text, sizeof text, "%s%u", request->catastrophe->witnesses[request->witnesses[0]].key,
                             (unsigned)(request->is_write ? request->number : request->document));
    const cake_key_t key = cake_key_bytes(text, (size_t)len);
    int err = CAKE_ECLOSED;
    if (request->node->state == CAKE__IS_UP && request->is_write)
        err = cake_store_put_async(store, CAKE__WITNESS_KEYSPACE, key, "x", 1, CAKE_QUORUM, on_document, request);
    else if (request->node->state == CAKE__IS_UP)
        err = cake_store_get_at_async(store, CAKE__WITNESS_KEYSPACE, key, CAKE_QUORUM, on_document, request);
    if (err != 0)
        end_request(request, cake__slice_str(cake_err_name(err)));
}

static void send_request(cake__catastrophe_t *catastrophe, cake__trial_node_t *node, cake__testimony_t draft)
{
    CAKE_ASSERT(catastrophe->testimony_count < CAKE__TESTIMONIES_MAX);
    cake__testimony_t *request = cake__sim_alloc(sizeof *request);
    *request = draft;
    request->catastrophe = catastrophe;
    request->number = catastrophe->testimony_count++;
    request->node = node;
    request->starts = node->starts;
    request->sent_tick = ++catastrophe->ticks;
    request->is_pending = true;
    request->batch.commands.alloc = request->batch.replies.alloc = &cake__libc_alloc;
    catastrophe->testimonies[request->number] = request;
    cake__note_of(node, CAKE__MARK_NONE, "witness request %u %s %s %s", (unsigned)request->number,
                  draft.is_write ? "writes" : "reads", catastrophe->witnesses[draft.witnesses[0]].key,
                  draft.witnesses[0] != draft.witnesses[1] ? catastrophe->witnesses[draft.witnesses[1]].key : "");
    if (cake__is_database_witness(draft.witnesses[0]))
        send_command(request);
    else
        send_document_request(request);
}

/* A read of the store looks for the document of a random earlier write to its hash tag. Such a write always exists,
 * because the first requests of a catastrophe write all keys. */
static cake__testimony_t draw_request(const cake__catastrophe_t *catastrophe, unsigned witness, bool is_write)
{
    cake__testimony_t draft = {.witnesses = {witness, witness}, .is_write = is_write};
    if (is_write || cake__is_database_witness(witness))
        return draft;
    draft.document = draw_below(catastrophe, catastrophe->testimony_count);
    while (!catastrophe->testimonies[draft.document]->is_write ||
           catastrophe->testimonies[draft.document]->witnesses[0] != witness)
        draft.document = (draft.document + 1) % catastrophe->testimony_count;
    return draft;
}

static void on_client(void *arg)
{
    cake__catastrophe_t *catastrophe = arg;
    cake__trial_t *trial = catastrophe->trial;
    if (cake__has_failed(trial) || trial->is_over)
        return;
    const uint64_t delay_ms =
        catastrophe->client_ms == 0 ? PAUSE_MS : 1 + draw_below(catastrophe, 2 * catastrophe->client_ms);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ms * CAKE_NS_PER_MS, on_client, catastrophe);
    collect_replies(catastrophe);
    cake__trial_node_t *node = trial->nodes[draw_below(catastrophe, trial->node_count)];
    if (catastrophe->client_ms == 0 || catastrophe->testimony_count >= RANDOM_MAX || node->is_out_of_service ||
        node->state != CAKE__IS_UP)
        return;
    const unsigned witness = draw_below(catastrophe, CAKE__WITNESSES);
    cake__testimony_t draft = draw_request(catastrophe, witness, draw_below(catastrophe, 2) == 0);
    if (draft.is_write && witness < CAKE__PAIRED_WITNESSES)
        draft.witnesses[1] = draw_below(catastrophe, CAKE__PAIRED_WITNESSES);
    send_request(catastrophe, node, draft);
}

void cake__witnesses_start(cake__catastrophe_t *catastrophe)
{
    const unsigned salt = draw_below(catastrophe, 1000);
    for (unsigned i = 0; i < CAKE__WITNESSES; i++) {
        cake__witness_key_t *witness = &catastrophe->witnesses[i];
        snprintf(witness->key, sizeof witness->key, "{%u.%u}", salt % 1000, i);
        witness->slot = cake__slot_of(cake__slice_str(witness->key));
    }
    on_client(catastrophe);
}

/* ---- Probes ------------------------------------------------------------------------------------------------------ */

static bool have_requests_ended(cake__trial_t *trial, char *why, size_t size)
{
    cake__catastrophe_t *catastrophe = trial->catastrophe;
    collect_replies(catastrophe);
    snprintf(why, size, "witness request %u has not completed", (unsigned)catastrophe->first_pending);
    return catastrophe->first_pending == catastrophe->testimony_count;
}

uint32_t cake__witnesses_probe(cake__catastrophe_t *catastrophe, cake__trial_node_t *node, bool is_write)
{
    const uint32_t first = catastrophe->testimony_count;
    CAKE_ASSERT(catastrophe->client_ms == 0);
    for (unsigned witness = 0; witness < CAKE__WITNESSES; witness++)
        send_request(catastrophe, node, draw_request(catastrophe, witness, is_write));
    (void)cake__await(catastrophe->trial, "answers", have_requests_ended, CAKE__OPERATOR_NS);
    return first;
}

uint32_t cake__witnesses_read_documents(cake__catastrophe_t *catastrophe)
{
    const uint32_t first = catastrophe->testimony_count;
    for (uint32_t i = 0; i < first; i++) {
        const unsigned witness = catastrophe->testimonies[i]->witnesses[0];
        if (catastrophe->testimonies[i]->is_write && !cake__is_database_witness(witness))
            send_request(catastrophe, cake__draw_member(catastrophe->trial, CAKE__TRIAL_DRAW_WORKLOAD),
                         (cake__testimony_t){.witnesses = {witness, witness}, .document = i});
    }
    (void)cake__await(catastrophe->trial, "answers", have_requests_ended, CAKE__OPERATOR_NS);
    return first;
}

void cake__witnesses_free(cake__catastrophe_t *catastrophe)
{
    for (uint32_t i = 0; i < catastrophe->testimony_count; i++) {
        cake__buf_free(&catastrophe->testimonies[i]->batch.commands);
        cake__buf_free(&catastrophe->testimonies[i]->batch.replies);
        cake__free(&cake__libc_alloc, catastrophe->testimonies[i]);
    }
}
