/* forwarding.c implements forwarding.h.
 *
 *     request   operation u8, type u8, level u8, key string, number u64, as_of u64?, and that many edits or bytes
 *     edit      is_delete u8, has_condition u8, expected, TTL varint, key string, value string
 *     reply     result (store/sharding/route.h), value u64, and then the output of a query
 */
#include "types/api/forwarding.h"

#include <stdio.h>

#include "base/slot.h"
#include "storage/storage.h"
#include "store/sharding/route.h"
#include "types/api/query.h"

#define EDIT_BYTES_MIN 6u
#define HAS_AS_OF      0x80u /* Older voters refuse a level with this flag. */
#define OUTPUT_MAX     (CAKE__FORWARD_BYTES_MAX - 2 * CAKE__SHARD_TEXT_MAX)

typedef enum form { FORM_NUMBER, FORM_EDITS, FORM_QUERY } form_t;

typedef struct operation {
    cake__run_fn run;
    form_t form;
    bool writes;
    cake__access_t access; /* This applies to FORM_NUMBER, except that an increment has the access of its level. */
} operation_t;

/* Messages contain the positions in this table. */
static const operation_t operations[] = {
    {cake__run_add, FORM_NUMBER, true, 0},
    {cake__run_get, FORM_NUMBER, false, CAKE__ACCESS_READ},
    {cake__run_set, FORM_NUMBER, true, CAKE__ACCESS_EXCLUSIVE},
    {cake__run_del, FORM_NUMBER, true, CAKE__ACCESS_EXCLUSIVE},
    {cake__run_expire, FORM_NUMBER, true, CAKE__ACCESS_EXCLUSIVE},
    {cake__run_ends, FORM_NUMBER, false, CAKE__ACCESS_UNORDERED},
    {cake__run_clear, FORM_NUMBER, true, CAKE__ACCESS_EXCLUSIVE},
    {cake__run_write, FORM_EDITS, true, 0},
    {cake__run_overwrite, FORM_EDITS, true, 0},
    {cake__run_sum, FORM_QUERY, false, 0},
    {cake__run_element, FORM_QUERY, false, 0},
    {cake__run_scan, FORM_QUERY, false, 0},
    {cake__run_ranks, FORM_QUERY, false, 0},
    {cake__run_list, FORM_QUERY, false, 0},
    {cake__run_list_hidden, FORM_QUERY, false, 0},
};

static const operation_t *operation_of(const cake__call_t *call)
{
    const operation_t *operation = operations;
    for (; operation->run != call->run; operation++)
        CAKE_ASSERT(operation + 1 < operations + CAKE_COUNT_OF(operations));
    return operation;
}

bool cake__call_only_reads(const cake__call_t *call)
{
    return !operation_of(call)->writes;
}

/* ---- The origin -------------------------------------------------------------------------------------------------- */

/* Only a write of documents can have several parts. Its result is that of the first part that fails. */
typedef struct {
    cake__call_t *call;
    const operation_t *operation;
    uint64_t timeout_ms;
    size_t pending;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
} parts_t;

static void release(parts_t *parts)
{
    if (--parts->pending > 0)
        return;
    const cake_alloc_t *alloc = parts->call->types->alloc;
    cake__call_end_forwarding(parts->call, &parts->result);
    cake__free(alloc, parts);
}

static void note_result(parts_t *parts, const cake_result_t *result)
{
    if (parts->result.err != 0 || (result->err == 0 && result->timestamp < parts->result.timestamp))
        return;
    parts->result = *result;
    parts->result.message = NULL;
    if (result->err == 0 || result->message == NULL)
        return;
    (void)snprintf(parts->text, sizeof parts->text, "%s", result->message);
    parts->result.message = parts->text;
}

static void on_part_done(const cake__forward_outcome_t *forwarded, void *arg)
{
    parts_t *parts = arg;
    cake__call_t *call = parts->call;
    cake__reader_t reader;
    cake_result_t result;
    char text[CAKE__SHARD_TEXT_MAX];
    cake__open_result(forwarded, &reader, &result, text);
    call->value = (int64_t)cake__get_u64(&reader);
    if (result.err == 0 && call->output != NULL) {
        const size_t len = cake__reader_left(&reader);
        cake__put_bytes(call->output, cake__get_bytes(&reader, len), len);
        result = (cake_result_t){.err = call->output->err};
    }
    note_result(parts, &result);
    release(parts);
}

static void put_edit(cake__buf_t *out, const cake_edit_t *edit)
{
    cake__put_u8(out, edit->is_delete);
    cake__put_u8(out, edit->has_condition);
    cake__put_varint(out, edit->expected);
    cake__put_varint(out, edit->ttl_ms);
    cake__put_string(out, cake_key_slice(&edit->key));
    cake__put_string(out, cake__slice(edit->value, edit->len));
}

static void list_slots(const cake__call_t *call, const uint64_t *entries, uint64_t count, cake__buf_t *out)
{
    const cake_edit_t *edits = call->context;
    for (size_t i = 0; i < (entries != NULL ? count : 1); i++) {
        const uint16_t slot =
            (uint16_t)(entries != NULL ? cake__record_slot(cake_key_slice(&edits[(uint32_t)entries[i]].key))
                                       : cake__slot_of(call->key));
        cake__put_bytes(out, &slot, sizeof slot);
    }
}

/* If `entries` is set, the part has only these edits. The low half of an entry is the position of an edit. */
static void send_part(parts_t *parts, cake__store_shard_t *shard, const uint64_t *entries, uint64_t number)
{
    const cake__call_t *call = parts->call;
    const cake_edit_t *edits = call->context;
    cake__buf_t out = {.alloc = call->types->alloc};
    cake__put_u8(&out, (uint8_t)(parts->operation - operations));
    cake__put_u8(&out, (uint8_t)call->kind);
    cake__put_u8(&out, (uint8_t)(call->options.level | (call->options.as_of != 0 ? HAS_AS_OF : 0)));
    cake__put_string(&out, call->key);
    cake__put_u64(&out, number);
    if (call->options.as_of != 0)
        cake__put_u64(&out, call->options.as_of);
    for (size_t i = 0; parts->operation->form == FORM_EDITS && i < number; i++)
        put_edit(&out, &edits[entries == NULL ? i : (uint32_t)entries[i]]);
    if (parts->operation->form == FORM_QUERY)
        cake__put_bytes(&out, call->context, (size_t)number);
    cake__buf_t slots = {.alloc = out.alloc};
    if (parts->operation->writes)
        list_slots(call, entries, number, &slots);
    const cake__forward_request_t request = {
        .kind = CAKE__FORWARD_TYPES,
        .body = cake__buf_slice(&out),
        .timeout_ms = parts->timeout_ms,
        .is_repeatable = !parts->operation->writes,
        .patience_ms = call->uses_directory ? call->types->store->options.timeout_ms / 2 + 1 : 0,
        .is_local_quorum = call->options.level == CAKE_LOCAL_QUORUM,
        .read_level = parts->operation->writes ? CAKE_NONE : call->types->read_level,
        .slots = (const uint16_t *)slots.data,
        .slot_count = slots.len / sizeof(uint16_t)};
    const int err = out.err != 0     ? out.err
                    : slots.err != 0 ? slots.err
                                     : cake__shard_forward(shard, &request, on_part_done, parts);
    if (err != 0) /* An earlier part may still be written. */
        note_result(parts, &(cake_result_t){.err = parts->pending > 1 ? CAKE_EUNCERTAIN : err});
    parts->pending += err == 0;
    cake__buf_free(&out);
    cake__buf_free(&slots);
}

/* The store rejects an atomic write across slots, and explains why. */
static void on_rejected(const cake_result_t *result, void *arg)
{
    note_result(arg, result);
    release(arg);
}

static void send_documents(parts_t *parts, cake__sharded_t *keyspace)
{
    const cake__call_t *call = parts->call;
    const cake_edit_t *edits = call->context;
    const size_t count = (size_t)call->number;
    uint64_t *entries = cake__malloc(call->types->alloc, count * sizeof *entries);
    const unsigned first_slot = cake__record_slot(cake_key_slice(&edits->key));
    bool is_atomic = !call->options.may_split, has_one_slot = true;
    int err = entries == NULL ? CAKE_ENOMEM : 0;
    for (size_t i = 0; i < count && err == 0; i++) {
        const unsigned slot = cake__record_slot(cake_key_slice(&edits[i].key));
        entries[i] = (uint64_t)cake__shard_of_slot(keyspace, slot)->index << 32 | i;
        has_one_slot &= slot == first_slot;
        is_atomic |= edits[i].has_condition;
    }
    if (err == 0 && is_atomic && !has_one_slot) {
        err = cake_store_write_async(call->types->store, keyspace->definition.name, edits, count, &call->options,
                                     on_rejected, parts);
        parts->pending += err == 0;
    } else if (err == 0) {
        cake__sort(entries, count, sizeof *entries, cake__compare_u64);
        for (size_t first = 0, end = 0; first < count && parts->result.err == 0; first = end) {
            while (end < count && entries[end] >> 32 == entries[first] >> 32)
                end++;
            send_part(parts, &keyspace->shards[entries[first] >> 32], entries + first, end - first);
        }
    }
    note_result(parts, &(cake_result_t){.err = err});
    cake__free(call->types->alloc, entries);
}

void cake__call_forward(cake__call_t *call, cake__sharded_t *keyspace)
{
    const uint64_t now_ns = cake__now_ns(call->types->store->env);
    const bool is_overdue = now_ns >= call->deadline_ns;
    parts_t *parts = is_overdue ? NULL : cake__malloc(call->types->alloc, sizeof *parts);
    if (parts == NULL) {
        cake__call_end_forwarding(call, &(cake_result_t){.err = is_overdue ? CAKE_EBUSY : CAKE_ENOMEM});
        return;
    }
    parts->timeout_ms = (call->deadline_ns - now_ns) / CAKE_NS_PER_MS + 1;
    parts->call = call;
    parts->pending = 1;
    parts->result = (cake_result_t){0};
    parts->operation = operation_of(call);
    if (call->writes_documents)
        send_documents(parts, keyspace);
    else
        send_part(parts, call->shard != NULL ? call->shard : cake__shard_of_slot(keyspace, cake__slot_of(call->key)),
                  NULL, (uint64_t)call->number);
    release(parts);
}

/* ---- The voter --------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__forwarded_t *request;
    bool writes;
    cake__buf_t output;
} served_t;

/* A write that the voter's shutdown has interrupted may already be on its disk. */
static void on_served(const cake_result_t *result, int64_t value, void *arg)
{
    served_t *served = arg;
    cake__forwarded_t *request = served->request;
    const cake_alloc_t *alloc = request->shard->store->alloc;
    const bool is_closed = result->err == CAKE_ECLOSED;
    const bool is_refused = cake__is_refusal(result) || result->err == CAKE_EBUSY || (is_closed && !served->writes);
    char text[CAKE__SHARD_TEXT_MAX];
    cake_result_t told = *result;
    if (is_closed) {
        told.err = CAKE_EUNCERTAIN;
        told.message = cake__shard_say(request->shard, text, "node %u has stopped, so the outcome is unknown",
                                       request->shard->store->node->id);
    }
    cake__buf_t out = {.alloc = alloc};
    cake__put_result(&out, &told);
    cake__put_u64(&out, (uint64_t)value);
    cake__put_bytes(&out, served->output.data, result->err == 0 ? served->output.len : 0);
    cake__buf_free(&served->output);
    cake__free(alloc, served);
    if (is_refused)
        cake__forwarded_refuse(request, is_closed ? CAKE_ENOTJOINED : result->err);
    else
        cake__forwarded_reply(request, &out);
    cake__buf_free(&out);
}

typedef struct {
    const operation_t *operation;
    cake__key_kind_t kind;
    cake_key_t key;
    uint64_t number;
    cake_write_options_t options;
} head_t;

/* Returns false if the key of the edit does not begin with the prefix. */
static bool get_edit(cake__reader_t *reader, cake_slice_t prefix, cake_edit_t *edit)
{
    edit->is_delete = cake__get_u8(reader) != 0;
    edit->has_condition = cake__get_u8(reader) != 0;
    edit->expected = cake__get_varint(reader);
    edit->ttl_ms = cake__get_varint(reader);
    const cake_slice_t key = cake__get_string(reader, CAKE_KEY_MAX);
    const cake_slice_t value = cake__get_string(reader, CAKE__UNIT_BYTES_MAX);
    edit->key = cake_key_bytes(key.data, key.len);
    edit->value = value.data;
    edit->len = value.len;
    return key.len > prefix.len && cake__slice_has_prefix(key, prefix);
}

static int get_write(cake_types_t *types, const head_t *head, cake__reader_t *reader, cake__call_t **out)
{
    cake__record_key_t prefix = {.len = 0};
    if (head->number == 0 || head->number > CAKE__MANY_MAX ||
        head->number > cake__reader_left(reader) / EDIT_BYTES_MIN ||
        (head->kind != CAKE__KEY_STRING && !cake__prefix_of(head->kind, cake_key_slice(&head->key), &prefix)))
        return CAKE_EPARSE;
    cake_edit_t *edits = cake__calloc(types->alloc, head->number, sizeof *edits);
    int err = edits == NULL ? CAKE_ENOMEM : 0;
    for (size_t i = 0; i < head->number && err == 0; i++)
        err = get_edit(reader, cake__record_bytes(&prefix), &edits[i]) ? 0 : CAKE_EPARSE;
    if (err == 0)
        err = cake__reader_done(reader)
                  ? cake__call_create_write(types, head->kind, &head->key, edits, head->number, &head->options, out)
                  : CAKE_EPARSE;
    cake__free(types->alloc, edits);
    return err;
}

static int get_plain(cake_types_t *types, const head_t *head, cake__call_t **out)
{
    const cake__run_fn run = head->operation->run;
    if (run == cake__run_expire && head->number > CAKE_TTL_MAX_MS)
        return CAKE_EPARSE;
    const int err = cake__call_create(types, head->kind, &head->key, head->options.level, 0, out);
    if (err != 0)
        return err;
    (*out)->run = run;
    (*out)->access = run == cake__run_add ? (cake__access_t)head->options.level : head->operation->access;
    (*out)->number = (int64_t)head->number;
    (*out)->options = head->options;
    return 0;
}

static int get_call(cake_types_t *types, served_t *served, cake__call_t **out)
{
    cake__reader_t reader = cake__reader(served->request->body.data, served->request->body.len);
    head_t head = {.options = {.size = sizeof head.options, .timeout_ms = served->request->timeout_ms}};
    const unsigned position = cake__get_u8(&reader), kind = cake__get_u8(&reader), flags = cake__get_u8(&reader);
    const unsigned level = flags & ~HAS_AS_OF;
    const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
    head.number = cake__get_u64(&reader);
    head.options.as_of = (flags & HAS_AS_OF) != 0 ? cake__get_u64(&reader) : 0;
    if (reader.err != 0 || kind < CAKE__KEY_STRING || kind > CAKE__KEY_LIST || level > CAKE_ALL)
        return CAKE_EPARSE;
    if (position >= CAKE_COUNT_OF(operations))
        return CAKE_EVERSION;
    head.operation = &operations[position];
    head.kind = (cake__key_kind_t)kind;
    head.key = cake_key_bytes(key.data, key.len);
    head.options.level = cake__forwarded_level(served->request, (cake_consistency_t)level);
    served->writes = head.operation->writes;
    if (head.operation->form == FORM_EDITS)
        return get_write(types, &head, &reader, out);
    const size_t len = cake__reader_left(&reader);
    if (len != (head.operation->form == FORM_QUERY ? head.number : 0))
        return CAKE_EPARSE;
    return head.operation->form == FORM_NUMBER
               ? get_plain(types, &head, out)
               : cake__call_create_query(types, head.operation->run, head.kind, &head.key,
                                         cake__slice(cake__get_bytes(&reader, len), len), out);
}

void cake__call_serve(cake_types_t *types, cake__forwarded_t *request)
{
    served_t *served = cake__malloc(types->alloc, sizeof *served);
    cake__call_t *call;
    if (served == NULL) {
        cake__forwarded_refuse(request, CAKE_ENOMEM);
        return;
    }
    *served = (served_t){.request = request, .output = {.alloc = types->alloc, .max = OUTPUT_MAX}};
    const int err = get_call(types, served, &call);
    if (err != 0) {
        cake__free(types->alloc, served);
        cake__forwarded_refuse(request, err);
        return;
    }
    call->stamp_limit = request->stamp_limit;
    call->output = &served->output;
    call->on_value = on_served;
    call->arg = served;
    cake__call_enqueue(call);
}
