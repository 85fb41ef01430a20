#include "group/machine.h"

#include "group/executor/references.h"

#define RESULT_HEADER_BYTES 8u
#define CHECKSUM_FORMAT     1u /* A state machine that defines its checksum differently needs another number. */

/* The snapshot of a state machine above version 1 has a session with this length, which Datacake 0.3.0 rejects. Its run
 * is the version of the group, and its sequence is the version of the code that has saved the state. */
#define VERSIONS_LEN UINT64_MAX

struct cake__group_session {
    cake__group_session_t *next;
    uint64_t run;
    uint64_t generation;
    uint64_t sequence;
    uint32_t results_len;
    uint16_t node_id;
    uint8_t results[];
};

/* Returns the link that points to the node's session, or the link at the end of the list. */
static cake__group_session_t **find_session(cake__group_machine_t *machine, uint16_t node_id)
{
    cake__group_session_t **link = &machine->sessions;
    while (*link != NULL && (*link)->node_id != node_id)
        link = &(*link)->next;
    return link;
}

/* Records the request in its session, and makes room for the results. Returns NULL if there is no memory. */
static cake__group_session_t *update_session(cake__group_machine_t *machine, const cake__group_request_t *request,
                                             size_t results_len)
{
    cake__group_session_t **link = find_session(machine, request->node_id), *session = *link;
    cake__group_session_t *next = session == NULL ? NULL : session->next;
    if (session == NULL || session->results_len != results_len)
        session = cake__realloc(machine->alloc, session, sizeof *session + results_len);
    if (session == NULL)
        return NULL;
    *session = (cake__group_session_t){.next = next,
                                       .run = request->run,
                                       .generation = request->generation,
                                       .sequence = request->sequence,
                                       .results_len = (uint32_t)results_len,
                                       .node_id = request->node_id};
    *link = session;
    return session;
}

/* ---- Checksums --------------------------------------------------------------------------------------------------- */

static cake__state_summary_t summarize_state(const cake__group_machine_t *machine)
{
    uint8_t bytes[4 * sizeof(uint64_t)] = {0};
    cake__buf_t buffer = {.data = bytes, .capacity = sizeof bytes};
    cake_output_t output = {.buffer = &buffer, .limit = sizeof bytes};
    const int err = machine->kind->query(machine->state, cake__slice_str(CAKE__EXECUTED_SUMMARY), &output);
    if (err != 0 || (buffer.len != sizeof bytes && buffer.len != sizeof bytes / 2))
        return (cake__state_summary_t){.exists = false};
    return (cake__state_summary_t){.exists = true,
                                   .checksum = cake__load_le(bytes, 8),
                                   .misfit_count = cake__load_le(bytes + 8, 8),
                                   .has_sizes = buffer.len == sizeof bytes,
                                   .live_bytes = cake__load_le(bytes + 16, 8),
                                   .held_bytes = cake__load_le(bytes + 24, 8)};
}

void cake__group_machine_sign(const cake__group_machine_t *machine, cake__group_request_t *header)
{
    header->previous_sequence |= machine->checks->summary.exists ? CHECKSUM_FORMAT : 0;
    header->previous_hash = machine->checks->summary.checksum;
}

bool cake__group_machine_is_intact(const cake__group_machine_t *machine)
{
    return summarize_state(machine).checksum == machine->checks->summary.checksum;
}

/* An entry without a checksum shows a difference only if its effects did not fit. */
static void compare_state(cake__group_machine_t *machine, const cake__group_request_t *header, uint64_t misfit_count)
{
    const cake__state_summary_t *summary = &machine->checks->summary;
    const bool is_signed = (uint8_t)header->previous_sequence == CHECKSUM_FORMAT;
    if (summary->exists && (is_signed || summary->misfit_count != misfit_count))
        machine->checks->comparison = (cake__state_comparison_t){
            machine->command_count, header->term, is_signed && header->previous_hash == summary->checksum};
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

/* Appends the result of one command or query. Returns an error only if no result can be given. */
static int run_item(cake__group_machine_t *machine, bool is_query, cake_slice_t item, cake__buf_t *results)
{
    if (cake__buf_extend(results, RESULT_HEADER_BYTES) == NULL)
        return CAKE_ENOMEM;
    const size_t start = results->len;
    cake_output_t output = {.buffer = results, .limit = start + CAKE_GROUP_DATA_MAX};
    int err;
    if (is_query) {
        err = machine->kind->query(machine->state, item, &output);
        err = output.err != 0 ? output.err : err;
    } else {
        const cake_entry_t entry = {++machine->command_count, machine->time_ms, item, machine->version};
        err = machine->kind->apply(machine->state, &entry, &output);
        if (output.err == CAKE_ENOMEM || (err != 0 && err != output.err))
            return output.err == CAKE_ENOMEM ? CAKE_ENOMEM : err;
        err = output.err == CAKE_ETOOBIG ? CAKE_EUNCERTAIN : 0;
    }
    if (err != 0)
        results->len = start;
    cake__store_le(results->data + start - RESULT_HEADER_BYTES, (uint32_t)err, 4);
    cake__store_le(results->data + start - 4, results->len - start, 4);
    return 0;
}

/* Large results end the batch early, which limits the size of a session. The client sends the other items again. */
static int run_items(cake__group_machine_t *machine, const cake__group_request_t *request, cake__buf_t *results)
{
    cake__reader_t items = cake__reader(request->items.data, request->items.len);
    int err = 0;
    cake__buf_clear(results);
    while (err == 0 && results->len < CAKE__GROUP_BATCH_BYTES) {
        const cake_slice_t item = cake__get_string(&items, CAKE_GROUP_DATA_MAX);
        if (items.err != 0)
            break;
        err = run_item(machine, request->kind == CAKE__GROUP_QUERY, item, results);
    }
    return err;
}

bool cake__group_machine_admits(cake__group_machine_t *machine, const cake__group_request_t *request,
                                cake__group_reply_t *reply)
{
    const cake__group_session_t *session = *find_session(machine, request->node_id);
    reply->generation = session == NULL ? 0 : session->generation;
    if (session == NULL || session->run != request->run || session->generation != request->generation)
        return request->generation == reply->generation + 1;
    const cake_slice_t results = cake__slice(session->results, session->results_len);
    if (request->is_windowed && request->sequence > session->sequence) {
        cake__reader_t later = cake__reader(results.data, results.len);
        (void)cake__group_skip_results(&later, request->sequence - session->sequence);
        reply->results = cake__group_get_rest(&later);
        return reply->results.len == 0;
    }
    if (request->sequence <= session->sequence) {
        reply->sequence = session->sequence;
        reply->results = results;
        return false;
    }
    if (request->previous_sequence == session->sequence)
        machine->has_diverged |= request->previous_hash != cake__group_checksum(results, 0);
    return true;
}

static int store_results(cake__group_machine_t *machine, const cake__group_request_t *request, cake_slice_t results)
{
    cake__group_session_t *session = update_session(machine, request, results.len);
    if (session != NULL && results.len > 0)
        memcpy(session->results, results.data, results.len);
    return session == NULL ? CAKE_ENOMEM : 0;
}

/* Stores the results after those that the entry keeps. */
static int append_results(cake__group_machine_t *machine, const cake__group_request_t *header, cake_slice_t results)
{
    cake__group_session_t *session = *find_session(machine, header->node_id);
    const uint64_t wanted = header->previous_sequence >> CAKE__KEPT_RESULTS_SHIFT;
    if (wanted == 0 || session == NULL || session->run != header->run || session->sequence >= header->sequence)
        return store_results(machine, header, results);
    const uint64_t count = cake__min_u64(wanted, header->sequence - session->sequence);
    cake__group_request_t first = *header;
    first.sequence -= count;
    cake__reader_t stored = cake__reader(session->results, session->results_len);
    (void)cake__group_skip_results(&stored, first.sequence - session->sequence);
    const cake_slice_t kept = cake__slice(stored.at, cake__reader_left(&stored));
    if (cake__group_skip_results(&stored, UINT64_MAX) != count || stored.err != 0)
        return store_results(machine, header, results);
    memmove(session->results, kept.data, kept.len);
    if ((session = update_session(machine, &first, kept.len + results.len)) == NULL)
        return CAKE_ENOMEM;
    if (results.len > 0)
        memcpy(session->results + kept.len, results.data, results.len);
    return 0;
}

static int refuse_version(cake__group_machine_t *machine, uint64_t version)
{
    machine->missing_version = version;
    return CAKE_EVERSION;
}

static int run_commands(cake__group_machine_t *machine, const cake__group_request_t *request, cake__buf_t *scratch,
                        cake__group_reply_t *reply)
{
    if (!cake__group_machine_admits(machine, request, reply))
        return 0;
    if (request->items.len > 0) {
        const uint64_t version = cake__max_u64(machine->version, request->version);
        if (version > machine->kind->version || version < machine->kind->oldest_version)
            return refuse_version(machine, version);
        machine->version = version;
    }
    const int err = run_items(machine, request, scratch);
    reply->generation = request->generation;
    reply->results = cake__buf_slice(scratch);
    return err != 0 ? err : store_results(machine, request, reply->results);
}

int cake__group_machine_record(cake__group_machine_t *machine, const cake__group_request_t *request,
                               const cake__group_outcome_t *outcome)
{
    machine->command_count = outcome->number;
    machine->checks->summary = summarize_state(machine);
    return append_results(machine, request, outcome->results);
}

int cake__group_machine_replay(cake__group_machine_t *machine, const cake__group_request_t *request,
                               const cake__group_outcome_t *outcome)
{
    const cake_entry_t entry = {.index = outcome->number, .command = outcome->effects, .version = 1};
    const uint64_t misfit_count = machine->checks->summary.misfit_count;
    cake__group_outcome_t resolved = *outcome;
    cake__buf_t results = {.alloc = machine->alloc};
    if (cake__results_have_references(outcome->results)) {
        cake__references_resolve(outcome->results, machine->kind, machine->state, &results);
        resolved.results = cake__buf_slice(&results);
    }
    int err = results.err != 0 ? results.err : machine->kind->apply(machine->state, &entry, NULL);
    if (err == 0)
        err = cake__group_machine_record(machine, request, &resolved);
    cake__buf_free(&results);
    if (err == 0)
        compare_state(machine, request, misfit_count);
    return err;
}

int cake__group_machine_run(cake__group_machine_t *machine, const cake__group_request_t *request, uint64_t time_ms,
                            cake__buf_t *scratch, cake__group_reply_t *reply)
{
    *reply = (cake__group_reply_t){.node_id = request->node_id, .run = request->run, .sequence = request->sequence};
    if (request->kind == CAKE__GROUP_SUBMIT) {
        machine->time_ms = cake__max_u64(machine->time_ms, time_ms);
        return run_commands(machine, request, scratch, reply);
    }
    if (run_items(machine, request, scratch) != 0)
        reply->sequence = 0;
    reply->results = cake__buf_slice(scratch);
    return 0;
}

/* ---- Snapshots --------------------------------------------------------------------------------------------------- */

/* All numbers have 64 bits. The generation 0 ends the list of sessions. */
void cake__group_machine_encode_sessions(const cake__group_machine_t *machine, cake__buf_t *out)
{
    cake__put_u64(out, machine->command_count);
    cake__put_u64(out, machine->time_ms);
    if (machine->kind->version > 1) {
        const uint64_t session[] = {1, 0, machine->version, machine->kind->version, VERSIONS_LEN};
        for (size_t i = 0; i < CAKE_COUNT_OF(session); i++)
            cake__put_u64(out, session[i]);
    }
    for (const cake__group_session_t *session = machine->sessions; session != NULL; session = session->next) {
        cake__put_u64(out, session->generation);
        cake__put_u64(out, session->node_id);
        cake__put_u64(out, session->run);
        cake__put_u64(out, session->sequence);
        cake__put_u64(out, session->results_len);
        cake__put_bytes(out, session->results, session->results_len);
    }
    cake__put_u64(out, 0);
}

static uint64_t read_number(cake_input_t *snapshot)
{
    uint8_t bytes[8];
    (void)cake_input_read(snapshot, bytes, sizeof bytes);
    return cake__load_le(bytes, sizeof bytes);
}

static int load_sessions(cake__group_machine_t *machine, cake_input_t *snapshot)
{
    cake__group_request_t latest = {.kind = CAKE__GROUP_SUBMIT};
    machine->loaded_count = machine->command_count = read_number(snapshot);
    machine->time_ms = read_number(snapshot);
    while ((latest.generation = read_number(snapshot)) != 0) {
        latest.node_id = (uint16_t)read_number(snapshot);
        latest.run = read_number(snapshot);
        latest.sequence = read_number(snapshot);
        const uint64_t len = read_number(snapshot);
        if (len == VERSIONS_LEN) {
            if (latest.sequence > machine->kind->version)
                return refuse_version(machine, latest.sequence);
            machine->version = latest.run;
            continue;
        }
        if (len > CAKE__GROUP_RECORD_MAX)
            return CAKE_EPARSE;
        cake__group_session_t *session = update_session(machine, &latest, (size_t)len);
        if (session == NULL)
            return CAKE_ENOMEM;
        (void)cake_input_read(snapshot, session->results, (size_t)len);
    }
    return snapshot->err;
}

static int load_snapshot(cake__group_machine_t *machine, cake_input_t *snapshot)
{
    int err = load_sessions(machine, snapshot);
    if (err == 0)
        err = machine->kind->load(machine->state, snapshot);
    return snapshot->err != 0 ? snapshot->err : err;
}

static void seed_state(const cake__group_machine_t *machine)
{
    uint8_t query[sizeof CAKE__EXECUTED_SEED - 1 + sizeof(uint64_t)];
    cake__buf_t ignored = {.alloc = machine->alloc};
    cake_output_t output = {.buffer = &ignored, .limit = 0};
    memcpy(query, CAKE__EXECUTED_SEED, sizeof CAKE__EXECUTED_SEED - 1);
    cake__store_le(query + sizeof CAKE__EXECUTED_SEED - 1, machine->group_id, sizeof(uint64_t));
    (void)machine->kind->query(machine->state, cake__slice(query, sizeof query), &output);
}

int cake__group_machine_load(cake__group_machine_t *machine, const char *group, cake_input_t *snapshot)
{
    cake__group_machine_destroy(machine);
    machine->version = 1;
    int err = machine->kind->create(machine->kind->arg, group, &machine->state);
    machine->is_created = err == 0;
    if (err == 0 && machine->checks != NULL)
        seed_state(machine);
    if (err == 0 && snapshot != NULL)
        err = load_snapshot(machine, snapshot);
    if (err == 0 && machine->checks != NULL)
        *machine->checks = (cake__state_checks_t){.summary = summarize_state(machine)};
    return err;
}

void cake__group_machine_destroy(cake__group_machine_t *machine)
{
    if (machine->is_created)
        machine->kind->destroy(machine->state);
    while (machine->sessions != NULL) {
        cake__group_session_t *session = machine->sessions;
        machine->sessions = session->next;
        cake__free(machine->alloc, session);
    }
    machine->is_created = machine->has_diverged = false;
    machine->loaded_count = machine->command_count = machine->time_ms = 0;
}
