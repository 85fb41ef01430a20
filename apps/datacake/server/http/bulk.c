/* http/bulk.c: POST /kv/{keyspace}: documents and deletes as JSON, written in batches while the body arrives.
 *
 *   bytes -> input/ -> line -> batch (BATCH_ITEMS or BATCH_BYTES) -> the store, the connection suspended meanwhile
 *
 * A batch holds what can be written together (batch_kind_t): a line of another kind waits in `cutter` until the batch
 * before it is written.
 *
 * So a body of any length needs the memory of one line and one batch. Lines that are no document are counted and
 * named in the answer, and the rest goes on. When the store refuses a batch, nothing after it is put: the answer is
 * the store's error with the number of the batch's first line, from which a client resumes.
 *
 * The error of a batch does not say which key has a type conflict. Such a batch is therefore written again, one key at
 * a time, which is safe because writing a line twice has the same effect as writing it once. */
#include "server/http/consistent.h"
#include "server/http/elements.h"

#include "input/format.h"
#include "input/plain.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <datacake/shards.h>

#define BATCH_ITEMS      1000u
#define BATCH_BYTES      (1u << 20)
#define BATCH_ROOM       (3 * BATCH_BYTES) /* for one, as it grows, and its line */
#define LINE_ESCAPE_MAX  6u                /* characters of a line for a byte of its value: \u0000 */
#define LINE_SLACK_BYTES (64u << 10)       /* for the rest of it */
#define ERRORS_MAX       1000u             /* lines named in one answer */
#define KEY_SHOWN_MAX    130u              /* An error message cuts a key off at this offset. */

/* What a batch holds. Ends come behind what they are of. */
typedef enum batch_kind { BATCH_PUTS, BATCH_DELETES, BATCH_ELEMENTS, BATCH_ENDS } batch_kind_t;

/* A batch begins in STAGE_WHOLE, and may continue in STAGE_BY_KEY. */
typedef enum batch_stage {
    STAGE_WHOLE,  /* All items are written together. */
    STAGE_BY_KEY, /* The batch was rejected, and the items from `from` to `to` are written to find the cause. */
} batch_stage_t;

typedef struct bulk {
    plain_t *plain;
    cutter_t cutter; /* holds the line */
    format_t format;
    text_t converted, arena; /* the line, if it is of another format; what the batch has */
    struct {
        line_kind_t kind;
        bool is_dump;
        size_t key_at, key_len, name_len, value_len; /* name and value stand behind the key */
        double score;
        int64_t number;
        uint64_t expires_ms;
        uint64_t line;
    } items[BATCH_ITEMS];
    size_t count;
    batch_stage_t stage;
    size_t from, to;            /* The current write has these items. */
    const cake_redis_db_t *db;  /* This is NULL unless the node serves the keyspace to Redis clients. */
    elements_writing_t writing; /* the batch */
    uint64_t batch_line;        /* of the first one in the batch */
    uint64_t put, deleted, failed;
    uint64_t unknown;     /* deletes of documents that were not there */
    size_t unknown_count; /* in the batch */
    json_t *errors;
    bool has_begun;      /* the first text is there, and so cutter and format are */
    bool is_whole;       /* all text of the body is in `text` */
    bool has_complained; /* of the body as a whole */
    bool is_flushing;    /* a batch is with the store */
    bool is_over;        /* the store refused one */
    batch_kind_t holds;
    bool is_held;               /* the line is whole, and of another kind */
    bool is_converted;          /* the line is in `converted` */
    bool has_typed_records;     /* The keyspace is known to have counters or collections. */
    bool has_own_reserved_keys; /* The keyspace is known to have documents whose keys begin with FF. */
    const char *text_at;
    size_t text_left;
    char text[16u << 10];
} bulk_t;

/* In a Redis database, a restored document would add to the counter of a client. */
static void take_as_of(request_t *request, bool is_database, cake_hlc_t *as_of)
{
    text_t text = TEXT_INIT(0);
    if (request_query(request, "as_of") != NULL &&
        (request->is_consistent || is_database || request_query_bytes(request, "as_of", &text) != 0 || text.len == 0 ||
         cake_hlc_parse(text.data, as_of) != 0))
        request_refuse(request, 400, "invalid_argument",
                       "as_of must be a percent-encoded timestamp, and does not apply to Redis databases");
    text_free(&text);
}

void bulk_begin(request_t *request)
{
    request->wanted = request->announced < BATCH_ROOM / 2 ? 2 * request->announced : BATCH_ROOM;
    bulk_t *bulk = calloc(1, sizeof(*bulk));
    request->own = bulk;
    if (bulk != NULL) {
        bulk->writing.request = request;
        bulk->db = request->is_consistent
                       ? NULL
                       : redis_modes_find_keyspace(request->http->options.redis_modes, request->keyspace);
        take_as_of(request, bulk->db != NULL, &bulk->writing.as_of);
        bulk->errors = json_array();
        bulk->plain = plain_new(NULL);
    }
    if (bulk == NULL || bulk->errors == NULL || bulk->plain == NULL)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
}

static void free_text(bulk_t *bulk)
{
    plain_free(bulk->plain);
    bulk->plain = NULL;
    cutter_free(&bulk->cutter);
    format_free(&bulk->format);
    text_free(&bulk->converted);
    text_free(&bulk->arena);
}

void bulk_end(request_t *request)
{
    counters_end(request);
    bulk_t *bulk = request->own;
    if (bulk == NULL)
        return;
    free_text(bulk);
    json_decref(bulk->errors);
    free(bulk);
}

static void note_bad_line(bulk_t *bulk, const char *code, const char *message)
{
    bulk->failed++;
    if (json_array_size(bulk->errors) == ERRORS_MAX)
        return;
    json_t *error = json_pack("{s:I,s:s,s:s}", "line", (json_int_t)bulk->cutter.line, "code", code, "message", message);
    if (error == NULL)
        error = json_pack("{s:I,s:s,s:s}", "line", (json_int_t)bulk->cutter.line, "code", code, "message",
                          "the line was rejected");
    json_array_append_new(bulk->errors, error);
}

static batch_kind_t batch_of(const line_t *line)
{
    if (line->kind != LINE_DOCUMENT)
        return line->is_end ? BATCH_ENDS : BATCH_ELEMENTS;
    return line->is_delete ? BATCH_DELETES : BATCH_PUTS;
}

static void add_item(bulk_t *bulk, const line_t *line)
{
    size_t at = bulk->arena.len;
    if (bulk->count == 0)
        bulk->batch_line = bulk->cutter.line;
    text_append(&bulk->arena, line->key.data, line->key.len);
    text_append(&bulk->arena, line->name.data, line->name.len);
    text_append(&bulk->arena, line->value.data, line->value.len);
    bulk->items[bulk->count].kind = line->kind;
    bulk->items[bulk->count].is_dump = line->is_dump;
    bulk->items[bulk->count].key_at = at;
    bulk->items[bulk->count].key_len = line->key.len;
    bulk->items[bulk->count].name_len = line->name.len;
    bulk->items[bulk->count].value_len = line->value.len;
    bulk->items[bulk->count].score = line->score;
    bulk->items[bulk->count].number = line->number;
    bulk->items[bulk->count].expires_ms = line->expires_ms;
    bulk->items[bulk->count].line = bulk->cutter.line;
    bulk->count++;
    bulk->holds = batch_of(line);
}

/* The batch has a copy of the line, and the write makes further copies, so a long line gives up its buffers first. */
static void release_long_line(bulk_t *bulk)
{
    if (bulk->converted.len > BATCH_BYTES)
        text_free(&bulk->converted);
    if (bulk->cutter.piece.len > BATCH_BYTES && !format_has_more(&bulk->format))
        text_free(&bulk->cutter.piece);
}

/* Makes a line of ours from one of another format. */
static int convert(bulk_t *bulk, const text_t **line, const char **message)
{
    text_clear(&bulk->converted);
    *line = &bulk->converted;
    int err = format_line(&bulk->format, &bulk->cutter.piece, &bulk->converted);
    *message = bulk->format.message;
    return err;
}

static int note_key(void *arg, const cake_doc_t *doc)
{
    *(size_t *)arg = cake_doc_key(doc).len;
    return 1;
}

/* Returns NULL if the keyspace accepts keys that begin with FF. The check reads every shard, so it is not repeated once
 * the keyspace has such keys. */
static const char *check_reserved_key(const request_t *request, bulk_t *bulk)
{
    static const cake_scan_t first = {.prefix = {"\xff", 1}, .limit = 1, .keys_only = true};
    cake_store_t *store = request->http->options.store;
    int found = CAKE_ECLOSED, err = CAKE_ECLOSED;
    if (bulk->has_own_reserved_keys)
        return NULL;
    if (!bulk->has_typed_records && http_enter(request->http)) {
        found = cake_store_scan(store, request->keyspace, &first, note_key, &(size_t){0});
        err = found > 0 ? cake_types_allowed(store, request->keyspace) : found;
        http_leave(request->http);
    }
    bulk->has_typed_records |= found > 0 && err == 0;
    bulk->has_own_reserved_keys = err == CAKE_ECONFLICT;
    if (bulk->has_typed_records)
        return "the key begins with byte FF, which is reserved in a keyspace that has counters or collections";
    return err == 0 || bulk->has_own_reserved_keys
               ? NULL
               : "the key begins with byte FF, and the keyspace could not be checked for counters and collections; run "
                 "datacake doctor";
}

/* Rejects a line that the store would accept, but that clients could not read or that would hide other data. */
static int check_readable(const request_t *request, bulk_t *bulk, const line_t *line, const char **message)
{
    bool is_reserved = line->kind == LINE_DOCUMENT && *(const unsigned char *)line->key.data == 0xff;
    if (bulk->db != NULL &&
        (bulk->db->is_strong || redis_modes_has_strong_prefix(request->http->options.redis_modes, line->key)))
        *message = "the key is a strong Redis key, which cannot be imported; write it through the Redis port";
    else if (is_reserved && bulk->db != NULL)
        *message = "a Redis string whose key begins with byte FF cannot be imported; write it through the Redis port";
    else
        *message = is_reserved ? check_reserved_key(request, bulk) : NULL;
    return *message != NULL ? CAKE_EINVAL : 0;
}

/* Sets is_held, and leaves the line as it is, when the batch has to go first. */
static void end_line(request_t *request, bulk_t *bulk)
{
    line_t line = {0};
    const text_t *text = &bulk->cutter.piece;
    const char *message = NULL;
    int err = 0;
    bool was_held = bulk->is_held, is_converted = bulk->format.kind != FORMAT_JSON || bulk->format.is_guess;
    bulk->is_held = false;
    if (bulk->cutter.is_too_long) {
        note_bad_line(bulk, "too_large", "the line is too long");
        return;
    }
    if (strspn(text->data, " \t\r") == text->len)
        return;
    if (was_held && bulk->is_converted)
        text = &bulk->converted;
    else if (is_converted)
        err = convert(bulk, &text, &message);
    bulk->is_converted = text == &bulk->converted;
    if (err == CAKE_ENOTFOUND) /* The piece holds no document. */
        return;
    if (err == 0) {
        message = line.message;
        err = (request->is_consistent ? line_parse_consistent : line_parse)(&line, text->data, text->len,
                                                                            request->http->options.max_value_bytes);
    }
    if (err == 0 && line.kind == LINE_COUNTER && !line.is_end && request->ttl_ms != 0) {
        err = CAKE_EINVAL;
        message = "the ttl parameter does not apply to counters; set the counter's TTL with a separate {\"counter\", "
                  "\"expires\"} line";
    }
    if (err == 0 && request->user != NULL &&
        cake_user_check(request->user, CAKE_ACCESS_WRITE, request->keyspace, line.key) != CAKE_PERMITTED) {
        err = CAKE_EUNAUTHENTICATED;
        message = "this user may use only keys that start with one of its prefixes";
    }
    if (err == 0 && !line.is_delete && !request->is_consistent)
        err = check_readable(request, bulk, &line, &message);
    bulk->is_held = err == 0 && bulk->count > 0 && batch_of(&line) != bulk->holds;
    if (err != 0)
        note_bad_line(bulk,
                      err == CAKE_ETOOBIG            ? "too_large"
                      : err == CAKE_EUNAUTHENTICATED ? "not_permitted"
                                                     : "invalid_argument",
                      message);
    else if (!bulk->is_held)
        add_item(bulk, &line);
    line_free(&line);
    if (err == 0 && !bulk->is_held)
        release_long_line(bulk);
}

static void give_up(request_t *request, bulk_t *bulk, int err)
{
    bulk->is_over = true;
    if (bulk->count == 0)
        bulk->batch_line = bulk->has_begun ? bulk->cutter.line : 1;
    request->answer.err = err;
    snprintf(request->answer.message, sizeof(request->answer.message), "%s", cake_strerror(err));
}

/* The first key that begins with this one is itself, if it is there. */
static bool is_there(const request_t *request, cake_key_t key)
{
    const cake_scan_t range = {.prefix = {key.data, key.len}, .limit = 1, .keys_only = true};
    size_t found = 0;
    return cake_store_scan(request->http->options.store, request->keyspace, &range, note_key, &found) >= 0 &&
           found == key.len;
}

/* A line's own deadline goes before that of the request. One that has passed: the document takes the place of older
 * ones, and is gone. */
static uint64_t ttl_ms_of(const request_t *request, uint64_t expires_ms)
{
    uint64_t now_ms = wall_ms();
    uint64_t left_ms = expires_ms > now_ms ? expires_ms - now_ms : 1;
    left_ms = left_ms < CAKE_TTL_MAX_MS ? left_ms : CAKE_TTL_MAX_MS;
    return expires_ms != 0 ? left_ms : request->ttl_ms;
}

static int write_elements(request_t *request, bulk_t *bulk)
{
    element_t *elements = calloc(bulk->to - bulk->from, sizeof(*elements));
    int err = elements == NULL || bulk->arena.failed ? CAKE_ENOMEM : 0;
    for (size_t i = bulk->from; err == 0 && i < bulk->to; i++) {
        element_t *element = &elements[i - bulk->from];
        const char *key = bulk->arena.data + bulk->items[i].key_at, *name = key + bulk->items[i].key_len;
        element->kind = bulk->items[i].kind;
        element->key = (cake_slice_t){key, bulk->items[i].key_len};
        element->number = bulk->items[i].number;
        element->is_end = bulk->holds == BATCH_ENDS;
        element->edit.key = cake_key_bytes(name, bulk->items[i].name_len);
        element->edit.value = name + bulk->items[i].name_len;
        element->edit.len = bulk->items[i].value_len;
        if (element->kind != LINE_ITEM || element->is_end) /* An item cannot have a TTL of its own. */
            element->edit.ttl_ms = ttl_ms_of(request, bulk->items[i].expires_ms);
        if (element->kind == LINE_SCORED) {
            element->edit.value = &bulk->items[i].score;
            element->edit.len = sizeof(double);
        }
    }
    if (err == 0)
        err = elements_write(&bulk->writing, elements, bulk->to - bulk->from);
    free(elements);
    return err;
}

static cake_slice_t key_of_item(const bulk_t *bulk, size_t i)
{
    return (cake_slice_t){bulk->arena.data + bulk->items[i].key_at, bulk->items[i].key_len};
}

/* Returns the first item after `from` that belongs to another counter or collection. */
static size_t end_of_key(const bulk_t *bulk, size_t from)
{
    const cake_slice_t key = key_of_item(bulk, from);
    size_t to = from + 1;
    while (to < bulk->count && bulk->items[to].kind == bulk->items[from].kind && bulk->items[to].key_len == key.len &&
           memcmp(key_of_item(bulk, to).data, key.data, key.len) == 0)
        to++;
    return to;
}

/* Each write is one transaction. */
static int write_consistent(request_t *request, const bulk_t *bulk)
{
    cake_consistent_operation_t *operations = calloc(bulk->to - bulk->from, sizeof(*operations));
    const int err = operations == NULL || bulk->arena.failed ? CAKE_ENOMEM : 0;
    for (size_t i = bulk->from; err == 0 && i < bulk->to; i++) {
        const cake_slice_t key = key_of_item(bulk, i);
        const cake_consistent_verb_t verb = bulk->items[i].is_dump ? CAKE_CONSISTENT_RESTORE : CAKE_CONSISTENT_PUT;
        operations[i - bulk->from] =
            (cake_consistent_operation_t){bulk->holds == BATCH_DELETES ? CAKE_CONSISTENT_DELETE : verb, .key = key,
                                          .value = {(const char *)key.data + key.len, bulk->items[i].value_len},
                                          .ttl_ms = request->ttl_ms, .expires_ms = bulk->items[i].expires_ms};
    }
    if (err == 0)
        consistent_submit(request, NULL, 0, operations, bulk->to - bulk->from);
    free(operations);
    return err;
}

static int write_batch(request_t *request, bulk_t *bulk)
{
    bulk->to = bulk->stage == STAGE_BY_KEY ? end_of_key(bulk, bulk->from) : bulk->count;
    if (request->is_consistent)
        return write_consistent(request, bulk);
    if (bulk->holds == BATCH_ELEMENTS || bulk->holds == BATCH_ENDS)
        return write_elements(request, bulk);
    const bool is_delete = bulk->holds == BATCH_DELETES;
    /* In a sharded keyspace, looking for each deleted key would block this thread for a round trip. */
    const bool is_sharded = cake_store_shard_count(request->http->options.store, request->keyspace) > 0;
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cake_edit_t *edits = calloc(bulk->count, sizeof(*edits));
    int err = edits == NULL || bulk->arena.failed ? CAKE_ENOMEM : 0;
    for (size_t i = 0; err == 0 && i < bulk->count; i++) {
        edits[i].key = cake_key_bytes(bulk->arena.data + bulk->items[i].key_at, bulk->items[i].key_len);
        edits[i].value = bulk->arena.data + bulk->items[i].key_at + bulk->items[i].key_len;
        edits[i].len = bulk->items[i].value_len;
        edits[i].is_delete = is_delete;
        edits[i].ttl_ms = is_delete ? 0 : ttl_ms_of(request, bulk->items[i].expires_ms);
        bulk->unknown_count += is_delete && !is_sharded && !is_there(request, edits[i].key);
    }
    options.level = request->level;
    options.may_split = true;
    options.as_of = bulk->writing.as_of;
    if (err == 0)
        err = counters_write_documents(request, edits, bulk->count, &options);
    free(edits);
    return err;
}

static void flush(request_t *request, bulk_t *bulk)
{
    if (!http_enter(request->http)) {
        give_up(request, bulk, CAKE_ECLOSED);
        return;
    }
    bulk->is_flushing = true;
    request_suspend(request);
    int err = write_batch(request, bulk);
    if (err != 0)
        request_not_started(request, err);
    http_leave(request->http);
}

/* Puts the key of the rejected write in front of the error message. */
static void name_rejected_key(request_t *request, const bulk_t *bulk)
{
    const cake_slice_t key = key_of_item(bulk, bulk->from);
    text_t text = TEXT_INIT(0);
    text_add(&text, "cannot write \"");
    line_escape(&text, key);
    if (text.len > KEY_SHOWN_MAX) {
        text.len = KEY_SHOWN_MAX;
        while (!is_utf8(text.data, text.len))
            text.len--;
        text_add(&text, "...");
    }
    text_printf(&text, "\": %s", request->answer.message);
    if (!text.failed)
        snprintf(request->answer.message, sizeof(request->answer.message), "%s", text.data);
    text_free(&text);
}

/* Returns true if the batch needs another write. */
static bool advance_stage(request_t *request, bulk_t *bulk)
{
    const int err = request->answer.err;
    const bool has_documents = bulk->holds == BATCH_PUTS || bulk->holds == BATCH_DELETES;
    if (bulk->stage == STAGE_WHOLE && err == CAKE_EINVAL && (!has_documents || request->is_consistent)) {
        bulk->stage = STAGE_BY_KEY;
    } else if (bulk->stage == STAGE_BY_KEY && err == 0 && bulk->to < bulk->count) {
        bulk->put += bulk->to - bulk->from;
        bulk->from = bulk->to;
        bulk->batch_line = bulk->items[bulk->from].line;
    } else {
        return false;
    }
    return true;
}

static void take_result(request_t *request, bulk_t *bulk)
{
    bulk->is_flushing = false;
    if (advance_stage(request, bulk))
        return;
    if (request->answer.err == CAKE_EINVAL && bulk->stage == STAGE_BY_KEY)
        name_rejected_key(request, bulk);
    if (request->answer.err != 0)
        bulk->is_over = true;
    else if (bulk->holds == BATCH_DELETES)
        bulk->deleted += bulk->count;
    else
        bulk->put += bulk->count - bulk->from;
    for (size_t i = 0; bulk->holds == BATCH_DELETES && request->result != NULL && i < request->result->count; i++)
        bulk->unknown_count += request->result->outcomes[i].count == 0;
    bulk->unknown += request->answer.err == 0 ? bulk->unknown_count : 0;
    bulk->unknown_count = 0;
    bulk->count = bulk->from = 0;
    bulk->stage = STAGE_WHOLE;
    text_clear(&bulk->arena);
}

/* What was begun when it was called last. */
static void go_on(request_t *request, bulk_t *bulk)
{
    if (bulk->is_flushing)
        take_result(request, bulk);
    if (bulk->is_held && !bulk->is_over && bulk->stage == STAGE_WHOLE)
        end_line(request, bulk);
}

/* False: it waits for the store or for room, and is called again; or it is over. */
static bool may_take_more(request_t *request, bulk_t *bulk)
{
    if (bulk->is_over)
        return false;
    if (!request_take_room(request, bulk->cutter.piece.size + bulk->arena.size + plain_memory(bulk->plain))) {
        if (request->refusal != 0)
            give_up(request, bulk, CAKE_EBUSY);
        request->refusal = 0; /* the answer is of the lines, too */
        return false;
    }
    bool is_full =
        bulk->stage != STAGE_WHOLE || bulk->is_held || bulk->count == BATCH_ITEMS || bulk->arena.len >= BATCH_BYTES;
    if (is_full)
        flush(request, bulk);
    return !is_full;
}

/* Gets more text from the body. False: more of it has to come first, or it is over. */
static bool read_text(request_t *request, bulk_t *bulk, const char **data, size_t *len, bool is_end)
{
    size_t line_max = LINE_ESCAPE_MAX * request->http->options.max_value_bytes + LINE_SLACK_BYTES;
    int err = plain_step(bulk->plain, data, len, is_end, bulk->text, sizeof(bulk->text), &bulk->text_left);
    bulk->text_at = bulk->text;
    bulk->is_whole = is_end && bulk->text_left < sizeof(bulk->text);
    if (err != 0) {
        give_up(request, bulk, err);
        snprintf(request->answer.message, sizeof(request->answer.message), "%s",
                 err == CAKE_EPARSE ? plain_message(bulk->plain) : cake_strerror(err));
        return false;
    }
    if (!bulk->has_begun && (bulk->text_left > 0 || is_end)) {
        const char *type = httpd_header(request->connection, "Content-Type");
        bool is_told = type != NULL && strcasecmp(type, "application/x-ndjson") == 0; /* as of a part of a file */
        bulk->format.kind = is_told ? FORMAT_JSON : format_guess_json(bulk->text, bulk->text_left);
        cutter_begin(&bulk->cutter, is_told ? CUT_LINES : cutter_kind_of_json(bulk->text, bulk->text_left), line_max);
        bulk->format.is_guess = !is_told;
        bulk->format.is_list = bulk->cutter.kind == CUT_VALUES;
        bulk->has_begun = true;
    }
    return bulk->text_left > 0;
}

/* Takes lines until the store, room or more of the body has to be waited for. True: there are no more. */
static bool take_lines(request_t *request, bulk_t *bulk, const char **data, size_t *len, bool is_end)
{
    while (may_take_more(request, bulk)) {
        bool has_line =
            bulk->has_begun && (format_has_more(&bulk->format) ||
                                cutter_step(&bulk->cutter, &bulk->text_at, &bulk->text_left, bulk->is_whole));
        if (has_line)
            end_line(request, bulk);
        else if (bulk->is_whole)
            return true;
        else if (!read_text(request, bulk, data, len, is_end) && !bulk->is_whole)
            return false;
        if (bulk->cutter.piece.failed || bulk->converted.failed)
            give_up(request, bulk, CAKE_ENOMEM);
    }
    return false;
}

void bulk_body(request_t *request, const char *data, size_t *len)
{
    bulk_t *bulk = request->own;
    go_on(request, bulk);
    take_lines(request, bulk, &data, len, false);
    if (bulk->is_over)
        *len = 0; /* read, so that the client gets to see the answer */
}

static httpd_next_t answer_bulk(request_t *request, bulk_t *bulk)
{
    unsigned status = 200;
    free_text(bulk);
    request_give_back(request);
    json_t *body = request->answer.err == 0 ? json_object() : request_error_body(request, &status);
    json_object_set_new(body, "put", json_integer((json_int_t)bulk->put));
    json_object_set_new(body, "deleted", json_integer((json_int_t)bulk->deleted));
    json_object_set_new(body, "unknown", json_integer((json_int_t)bulk->unknown));
    json_object_set_new(body, "failed", json_integer((json_int_t)bulk->failed));
    json_object_set(body, "errors", bulk->errors);
    if (request->answer.err != 0)
        json_object_set_new(body, "line", json_integer((json_int_t)bulk->batch_line));
    return request_json(request, status, body, request->answer.timestamp);
}

httpd_next_t bulk_finish(request_t *request)
{
    bulk_t *bulk = request->own;
    const char *data = "";
    size_t len = 0;
    go_on(request, bulk);
    if (!take_lines(request, bulk, &data, &len, true))
        return bulk->is_over ? answer_bulk(request, bulk) : HTTPD_GO_ON;
    const char *complaint = cutter_complaint(&bulk->cutter);
    if (complaint != NULL && !bulk->has_complained)
        note_bad_line(bulk, "invalid_argument", complaint);
    bulk->has_complained = true;
    if (bulk->count > 0)
        flush(request, bulk);
    return bulk->is_flushing ? HTTPD_GO_ON : answer_bulk(request, bulk);
}
