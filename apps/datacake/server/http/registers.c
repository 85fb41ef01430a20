/* http/registers.c: registers, and the locks that are made of them.
 *
 * A request is one call. With ?wait= it is that call, and while its result is not the one that the client waits for, a
 * wait for the next version and the call again. */
#include "server/http/request.h"

#include "command.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define WAIT_MAX_MS  (UINT64_C(3600) * 1000)
#define LEASE_MAX_MS (UINT64_C(365) * 24 * 3600 * 1000)
#define PIECE_MS     5000u /* of a wait: so often it looks whether its client is still there */
#define NUMBER_MAX   24u   /* a version as text, in quotes */

static bool is_of_lock(const request_t *request)
{
    return request->route->keyspace != NULL;
}

/* ---- what the request says --------------------------------------------------------------------------------------- */

/* "1.5" is 1,500. */
static bool parse_seconds(const char *text, uint64_t most_ms, uint64_t *ms)
{
    char digits[NUMBER_MAX];
    size_t whole = strcspn(text, ".");
    const char *fraction = text[whole] == 0 ? "0" : text + whole + 1;
    size_t places = strspn(fraction, "0123456789");
    if (whole == 0 || whole + 4 > sizeof(digits) || places == 0 || fraction[places] != 0)
        return false;
    memcpy(digits, text, whole);
    memcpy(digits + whole, "000", 4);
    memcpy(digits + whole, fraction, places < 3 ? places : 3);
    return parse_number(digits, 0, most_ms, ms) == 0;
}

static bool parse_tag(const char *tag, uint64_t *version)
{
    char digits[NUMBER_MAX - 1];
    return kv_unquote_tag(tag, digits, sizeof(digits)) && parse_number(digits, 0, UINT64_MAX, version) == 0;
}

/* A UUID of version 7; in quotes too, as the header's standard has it. */
static bool parse_id(const char *text, uint8_t id[CAKE_REGISTER_ID_LEN])
{
    const char *quote = *text == '"' ? "\"" : "";
    text += strlen(quote);
    for (size_t i = 0; i < CAKE_REGISTER_ID_LEN; i++, text += 2) {
        if ((i == 4 || i == 6 || i == 8 || i == 10) && *text++ != '-')
            return false;
        if (!isxdigit((unsigned char)text[0]) || !isxdigit((unsigned char)text[1]))
            return false;
        id[i] = (uint8_t)strtoul((const char[]){text[0], text[1], 0}, NULL, 16);
    }
    return strcmp(text, quote) == 0 && id[6] >> 4 == 7;
}

static void refuse(request_t *request, const char *message)
{
    request_refuse(request, 400, "invalid_argument", "%s", message);
}

static void take_name_and_wait(request_t *request)
{
    const char *wait = request_query(request, "wait");
    size_t most = CAKE_REGISTER_NAME_MAX - strlen(request->keyspace);
    acceptors_begin(request);
    if (request->key_len > most)
        request_refuse(request, 400, "invalid_argument", "%s must be at most %zu bytes long",
                       is_of_lock(request) ? "a lock name" : "a register key in this keyspace", most);
    if (wait != NULL && !parse_seconds(wait, WAIT_MAX_MS, &request->call.wait_ms))
        refuse(request, "wait must be a number of seconds, at most 3600");
}

static void begin_change(request_t *request, cake_register_verb_t verb)
{
    register_call_t *call = &request->call;
    const char *id = httpd_header(request->connection, "Idempotency-Key");
    take_name_and_wait(request);
    kv_expect_body(request);
    call->verb = verb;
    call->has_id = id != NULL;
    if (id != NULL && !parse_id(id, call->id))
        refuse(request, "Idempotency-Key must be a version 7 UUID, such as 019b76da-a800-7c3e-9f41-5b0e8a6d2c17; "
                        "generate a new one for each change");
    if (id != NULL && call->wait_ms > 0)
        refuse(request, "Idempotency-Key cannot be combined with wait, which makes several attempts; omit one of them");
}

void register_begin_get(request_t *request)
{
    const char *known = httpd_header(request->connection, "If-None-Match");
    take_name_and_wait(request);
    request->has_expected = known != NULL && parse_tag(known, &request->expected);
    if (request_query(request, "wait") != NULL && !request->has_expected)
        refuse(request, "wait requires If-None-Match with the last version that you saw, in quotes, or \"0\" if the "
                        "register did not exist");
}

void register_begin_change(request_t *request)
{
    static const cake_register_verb_t verbs[] = {[METHOD_PUT] = CAKE_REGISTER_PUT,
                                                 [METHOD_POST] = CAKE_REGISTER_ADD,
                                                 [METHOD_DELETE] = CAKE_REGISTER_DEL,
                                                 [METHOD_PATCH] = CAKE_REGISTER_EXPIRE};
    const char *match = httpd_header(request->connection, "If-Match");
    const char *none = httpd_header(request->connection, "If-None-Match"), *add = request_query(request, "add");
    begin_change(request, verbs[request->method]);
    request->has_expected = match != NULL || none != NULL;
    request->expects_any = match != NULL && strcmp(match, "*") == 0;
    if (none != NULL ? match != NULL || strcmp(none, "*") != 0
                     : match != NULL && !request->expects_any && !parse_tag(match, &request->expected))
        refuse(request, "invalid condition; use If-Match with * or with one version (a decimal number in quotes), or "
                        "use If-None-Match: *");
    request->number = 1;
    if (add != NULL && !read_integer(add, strlen(add), &request->number))
        refuse(request, "add must be a whole number that fits in 64 bits");
    if (request->method == METHOD_PATCH && request_query(request, "ttl") == NULL)
        refuse(request, "PATCH changes the TTL of a register and requires ttl=SECONDS or ttl=none");
}

/* It ends a tenth later than its holder thinks: clocks differ in speed. */
void lock_begin_change(request_t *request)
{
    static const cake_register_verb_t verbs[] = {
        [METHOD_POST] = CAKE_REGISTER_PUT, [METHOD_DELETE] = CAKE_REGISTER_DEL, [METHOD_PATCH] = CAKE_REGISTER_EXPIRE};
    const char *lease = request_query(request, "lease"), *token = request_query(request, "token");
    uint64_t *lease_ms = &request->call.lease_ms;
    begin_change(request, verbs[request->method]);
    request->has_expected = true;
    if (request->method != METHOD_DELETE &&
        (lease == NULL || !parse_seconds(lease, LEASE_MAX_MS, lease_ms) || *lease_ms == 0))
        refuse(request, "lease=SECONDS is required, from 0.001 seconds to one year; the lock expires after that time "
                        "unless it is renewed");
    request->ttl_ms = *lease_ms + (*lease_ms + 9) / 10;
    if (request->method != METHOD_POST &&
        (token == NULL || parse_number(token, 1, UINT64_MAX, &request->expected) != 0))
        refuse(request, "token=NUMBER is required; use the fencing token that you received when you acquired the lock");
}

/* ---- the call ---------------------------------------------------------------------------------------------------- */

static void on_result(const cake_register_result_t *result, void *arg)
{
    request_t *request = arg;
    request->call.version = result->version;
    request->number = result->number;
    request->answer.err = result->err;
    request->answer.doc = result->doc;
    request->answer.expires_ms = result->ends_ms;
    if (result->err != 0)
        snprintf(request->answer.message, sizeof(request->answer.message), "%s", result->message);
    request_resume(request);
}

static void call_registers(request_t *request)
{
    const register_call_t *call = &request->call;
    cake_register_request_t asked = CAKE_REGISTER_REQUEST_INIT;
    asked.keyspace = request->keyspace;
    asked.key = cake_key_bytes(request->key, request->key_len);
    if (call->piece_ms != 0) {
        asked.verb = CAKE_REGISTER_WAIT;
        asked.expected = call->version;
        asked.timeout_ms = call->piece_ms;
    } else if (call->verb != CAKE_REGISTER_GET) {
        asked.verb = call->verb;
        asked.condition = request->expects_any    ? CAKE_REGISTER_IF_EXISTS
                          : request->has_expected ? CAKE_REGISTER_IF_VERSION
                                                  : CAKE_REGISTER_ALWAYS;
        asked.expected = request->expected;
        asked.value = (cake_slice_t){request->body.data, request->body.len};
        asked.number = request->number;
        asked.ttl_ms = request->ttl_ms;
        asked.keeps_ttl = call->verb == CAKE_REGISTER_ADD;
        asked.id = call->has_id ? call->id : NULL;
        asked.is_abandoned = request_is_abandoned;
    }
    int err = cake_register_async(request->http->options.registers, &asked, on_result, request);
    if (err != 0)
        request_not_started(request, err);
}

/* piece_ms 0: what the request asks for; else a wait for so long. */
static httpd_next_t start(request_t *request, uint64_t piece_ms)
{
    if (atomic_load(&request->http->is_stopping))
        return request_error(request, CAKE_ECLOSED, NULL);
    cake_doc_free(request->answer.doc);
    request->answer.doc = NULL;
    request->call.piece_ms = piece_ms;
    request_suspend(request);
    if (!gather_add(request, call_registers))
        call_registers(request);
    return HTTPD_GO_ON;
}

static bool is_unchanged(const request_t *request)
{
    int err = request->answer.err;
    return request->has_expected && (err == 0 || err == CAKE_ENOTFOUND) && request->call.version == request->expected;
}

/* ---- answers ----------------------------------------------------------------------------------------------------- */

/* In quotes, which makes it an ETag, and a string of JSON. */
static const char *quote(uint64_t number, char out[NUMBER_MAX])
{
    char *end = out + NUMBER_MAX - 2, *at = digits_before(end, number);
    memcpy(end, "\"", 2);
    *--at = '"';
    return at;
}

static httpd_next_t answer_conflict(request_t *request)
{
    char version[NUMBER_MAX];
    if (is_of_lock(request))
        return request_error(
            request, CAKE_ECONFLICT,
            request->method == METHOD_POST
                ? "the lock is held; try again, or use wait=SECONDS"
                : "this token does not hold the lock, or its lease has expired; stop the work that the lock protects");
    snprintf(version, sizeof(version), "%" PRIu64, request->call.version);
    const char *message = request->call.version == 0
                              ? "there is no such register, so nothing was changed; to create it, use If-None-Match: *"
                              : "the register exists and does not match the condition, so nothing was changed";
    return request_json(
        request, 412,
        json_pack("{s:{s:s,s:s,s:s}}", "error", "code", "conflict", "message", message, "version", version), 0);
}

static httpd_next_t answer_error(request_t *request)
{
    const int err = request->answer.err;
    const char *message = request->answer.message;
    if (err == CAKE_ECONFLICT || (err == CAKE_ENOTFOUND && is_of_lock(request) && request->method != METHOD_GET))
        return answer_conflict(request);
    if (err == CAKE_ENOTFOUND && is_of_lock(request))
        message = "nobody holds this lock";
    else if (err == CAKE_EUNCERTAIN && request->call.has_id)
        message = "the outcome is unknown: the change may have been applied, or may still be; retry with the same "
                  "Idempotency-Key, or read the register if that key is too old";
    else if (err == CAKE_EUNCERTAIN)
        message = "the outcome is unknown: the change may have been applied, or may still be; read the register to "
                  "find out, and use an Idempotency-Key to make retries safe";
    else if (err == CAKE_EDRIFT)
        message = "the time in the Idempotency-Key is too far ahead of this node's clock; check the clocks of the "
                  "client and the node";
    return request_error(request, err, err == CAKE_ECLOSED ? NULL : message);
}

static void describe_lock(const request_t *request, uint64_t token, text_t *body)
{
    const register_call_t *call = &request->call;
    char number[NUMBER_MAX];
    text_add(body, "{\"lock\":");
    text_json_bytes(body, (cake_slice_t){request->key, request->key_len});
    text_add(body, ",\"token\":");
    text_add(body, quote(token, number));
    if (request->answer.doc != NULL) {
        text_add(body, ",\"holder\":");
        text_json_bytes(body, cake_doc_value(request->answer.doc));
    }
    if (call->lease_ms != 0)
        text_printf(body, ",\"lease_ms\":%" PRIu64, call->lease_ms);
    if (request->method == METHOD_POST && request_query(request, "wait") != NULL)
        text_printf(body, ",\"waited_ms\":%" PRIu64, call->waited_ms);
}

static void describe_change(const request_t *request, const char *version, text_t *body)
{
    text_add(body, "{\"keyspace\":");
    text_json_bytes(body, cake_slice_str(request->keyspace));
    text_add(body, ",\"key\":");
    text_json_bytes(body, (cake_slice_t){request->key, request->key_len});
    text_add(body, ",\"version\":");
    text_add(body, version);
    if (request->call.verb == CAKE_REGISTER_ADD)
        text_printf(body, ",\"value\":%" PRId64, request->number);
}

static httpd_next_t answer_json(request_t *request)
{
    const bool is_release = is_of_lock(request) && request->method == METHOD_DELETE;
    const uint64_t version = is_release ? request->expected : request->call.version;
    char number[NUMBER_MAX];
    const char *tag = quote(version, number);
    text_t body = TEXT_INIT(0);
    if (is_of_lock(request))
        describe_lock(request, version, &body);
    else
        describe_change(request, tag, &body);
    text_add(&body, "}\n");
    httpd_answer_t response = {.status = 200};
    httpd_add_header(&response, "ETag", tag);
    return request_respond_text(request, &response, "application/json", &body, 0);
}

static httpd_next_t answer_read(request_t *request)
{
    const bool is_known = is_unchanged(request);
    if (!is_known && request->answer.err != 0)
        return answer_error(request);
    if (!is_known && !request_take_room(request, cake_doc_value(request->answer.doc).len))
        return request_read_again(request);
    if (!is_known && is_of_lock(request))
        return answer_json(request);
    char tag[NUMBER_MAX];
    return kv_answer_value(request, is_known, quote(request->call.version, tag), request->answer.expires_ms, 0);
}

httpd_next_t register_finish(request_t *request)
{
    register_call_t *call = &request->call;
    const int err = request->answer.err;
    const bool is_read = call->verb == CAKE_REGISTER_GET;
    if (!request->is_started && call->verb == CAKE_REGISTER_ADD && request->body_len > 0)
        return request_error(request, CAKE_EINVAL,
                             "POST adds the number in ?add= and does not accept a body; use PUT to set a value");
    if (!request->is_started && is_read && !request_take_room(request, 0))
        return request_wait_or_refuse(request);
    if (!request->is_started)
        return start(request, 0);
    const uint64_t spent_ms = call->wait_ms == 0 ? 0 : (monotonic_us() - request->began_us) / 1000;
    if (call->piece_ms != 0 && (err == 0 || err == CAKE_ETIMEDOUT || err == CAKE_ENOTENOUGHNODES)) {
        call->waited_ms = spent_ms;
        return httpd_has_gone(request->connection) ? HTTPD_CUT
                                                   : start(request, 0); /* no lock for one who would never know */
    }
    if (spent_ms < call->wait_ms && (is_read ? is_unchanged(request) : err == CAKE_ECONFLICT))
        return start(request, call->wait_ms - spent_ms < PIECE_MS ? call->wait_ms - spent_ms : PIECE_MS);
    if (is_read)
        return answer_read(request);
    request_drop_body(request); /* before the client can send the next */
    return err == 0 ? answer_json(request) : answer_error(request);
}
