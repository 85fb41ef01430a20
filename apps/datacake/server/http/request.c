/* http/request.c: the life of a request: parsed, routed, given its body, suspended, answered, freed. */
#include "server/http/consistent.h"

#include "command.h"
#include "server/http/relay.h"

#include <arpa/inet.h>
#include <assert.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <datacake/shards.h>

#define PARTS 3u /* {} in a route */

/* ---- what the request line and the headers say ------------------------------------------------------------------- */

void request_refuse(request_t *request, unsigned status, const char *code, const char *format, ...)
{
    if (request->refusal != 0)
        return;
    request->refusal = (int)status;
    request->refusal_code = code;
    va_list list;
    va_start(list, format);
    vsnprintf(request->refusal_message, sizeof(request->refusal_message), format, list);
    va_end(list);
}

static const char *header(const request_t *request, const char *name)
{
    return httpd_header(request->connection, name);
}

static void split_query(request_t *request)
{
    char *at = strchr(request->uri, '?');
    if (at == NULL)
        return;
    *at++ = 0;
    for (char *next; at != NULL && *at != 0; at = next) {
        next = strchr(at, '&');
        if (next != NULL)
            *next++ = 0;
        if (request->query_count == HTTP_QUERY_MAX) {
            request_refuse(request, 400, "invalid_argument", "too many query parameters; the maximum is %u",
                           HTTP_QUERY_MAX);
            return;
        }
        char *value = strchr(at, '=');
        if (value != NULL)
            *value++ = 0;
        request->query[request->query_count].name = at;
        request->query[request->query_count].value = value == NULL ? "" : value;
        request->query_count++;
    }
}

const char *request_query(const request_t *request, const char *name)
{
    for (size_t i = 0; i < request->query_count; i++)
        if (strcmp(request->query[i].name, name) == 0)
            return request->query[i].value;
    return NULL;
}

int request_query_bytes(request_t *request, const char *name, text_t *out)
{
    unsigned char bytes[CAKE_KEY_MAX];
    char form[3 * sizeof(bytes)]; /* where a plus is a space */
    size_t len = 0;
    const char *raw = request_query(request, name);
    if (raw == NULL)
        return 0;
    size_t raw_len = strlen(raw);
    for (size_t i = 0; i < raw_len && i < sizeof(form); i++)
        form[i] = raw[i] == '+' ? ' ' : raw[i];
    int err = raw_len > sizeof(form) ? CAKE_ETOOBIG : percent_decode(form, raw_len, bytes, sizeof(bytes), &len);
    if (err != 0) {
        request_refuse(request, 400, "invalid_argument", "%s must be percent-encoded and at most 511 bytes long", name);
        return err;
    }
    text_append(out, bytes, len);
    return out->failed ? CAKE_ENOMEM : 0;
}

bool request_query_flag(request_t *request, const char *name)
{
    const char *value = request_query(request, name);
    if (value != NULL && strcmp(value, "0") != 0 && strcmp(value, "1") != 0)
        request_refuse(request, 400, "invalid_argument", "%s must be 0 or 1", name);
    return value != NULL && strcmp(value, "1") == 0;
}

/* "http://host:port/kv" is "/kv", written as to a proxy. */
static const char *path_of(const char *target)
{
    if (target[0] == '/')
        return target;
    size_t scheme_len = strncasecmp(target, "http://", 7) == 0 ? 7 : strncasecmp(target, "https://", 8) == 0 ? 8 : 0;
    if (scheme_len == 0)
        return target;
    target += scheme_len + strcspn(target + scheme_len, "/");
    return *target == 0 ? "/" : target;
}

/* Whether the route fits path. Parts of path that stand for {} come out raw. */
static bool path_fits(const route_t *route, const char *path, cake_slice_t parts[PARTS])
{
    const char *pattern = route->path;
    size_t count = 0;
    if (route->keyspace != NULL)
        parts[count++] = cake_slice_str(route->keyspace);
    while (*pattern != 0) {
        if (*pattern != '{') {
            if (*pattern++ != *path++)
                return false;
            continue;
        }
        pattern += 2;
        size_t len = *pattern == 0 && count > 0 ? strlen(path) : strcspn(path, "/");
        assert(count < PARTS);
        parts[count++] = (cake_slice_t){path, len};
        path += len;
    }
    return *path == 0;
}

void request_list_methods(const request_t *request, char out[HTTP_METHODS_MAX])
{
    /* The names are in the order of their bits. */
    static const char *const names[HTTP_METHOD_COUNT] = {"GET, HEAD", "PUT", "POST", "DELETE", "PATCH"};
    cake_slice_t parts[PARTS];
    unsigned methods = 0;
    size_t len = 0;
    for (size_t i = 0; i < request->http->options.route_count; i++)
        if (path_fits(&request->http->options.routes[i], request->path, parts))
            methods |= request->http->options.routes[i].method;
    out[0] = 0;
    for (unsigned i = 0; i < HTTP_METHOD_COUNT; i++)
        if ((methods & 1u << i) != 0)
            len += (size_t)snprintf(out + len, HTTP_METHODS_MAX - len, "%s%s", len > 0 ? ", " : "", names[i]);
}

static void find_route(request_t *request, cake_slice_t parts[PARTS])
{
    for (size_t i = 0; i < request->http->options.route_count; i++) {
        const route_t *route = &request->http->options.routes[i];
        cake_slice_t found[PARTS] = {{NULL, 0}};
        if (!path_fits(route, request->path, found))
            continue;
        if ((route->method & request->method) != 0) {
            request->route = route;
            memcpy(parts, found, sizeof(found));
            return;
        }
    }
    char methods[HTTP_METHODS_MAX];
    request_list_methods(request, methods);
    if (methods[0] == 0)
        request_refuse(request, 404, "not_found", "no such path: %.100s", request->path);
    else
        request_refuse(request, 405, "method_not_allowed", "method not allowed; %.100s accepts %s", request->path,
                       methods);
}

static void take_key(request_t *request, cake_slice_t part, unsigned char key[CAKE_KEY_MAX], size_t *len)
{
    if (part.data == NULL)
        return;
    int err = percent_decode(part.data, part.len, key, CAKE_KEY_MAX, len);
    if (err == CAKE_EPARSE)
        request_refuse(request, 400, "invalid_argument",
                       "the key contains a %% that is not followed by two hex digits");
    else if (err != 0 || *len == 0)
        request_refuse(request, 400, "invalid_argument", "a key must be 1 to 511 bytes long");
}

static void take_names(request_t *request, const cake_slice_t parts[PARTS])
{
    size_t len = 0;
    if (parts[0].data != NULL) {
        int err = percent_decode(parts[0].data, parts[0].len, request->keyspace, CAKE_KEYSPACE_NAME_MAX, &len);
        if (err != 0 || len == 0 || !is_utf8_name(request->keyspace, len))
            request_refuse(request, 400, "invalid_argument",
                           "a keyspace name must be 1 to 127 bytes of UTF-8 without control characters");
        else if (len >= strlen(CAKE_SHARD_PREFIX) &&
                 memcmp(request->keyspace, CAKE_SHARD_PREFIX, strlen(CAKE_SHARD_PREFIX)) == 0)
            request_refuse(request, 400, "invalid_argument",
                           "keyspace names that begin with U+FDD0 are reserved for shards");
        else
            request->keyspace[len] = 0;
    }
    bool is_collected = request->route != NULL && request->route->collection != COLLECTION_NONE;
    if (is_collected)
        take_key(request, parts[1], request->collection, &request->collection_len);
    take_key(request, parts[is_collected ? 2 : 1], request->key, &request->key_len);
}

static void take_ttl(request_t *request)
{
    const char *ttl = request_query(request, "ttl");
    uint64_t seconds = 0;
    bool is_none = request->method == METHOD_PATCH && ttl != NULL && strcmp(ttl, "none") == 0;
    if (ttl != NULL && !is_none && parse_number(ttl, 1, CAKE_TTL_MAX_MS / 1000, &seconds) != 0)
        request_refuse(request, 400, "invalid_argument", "ttl must be a number of seconds from 1 to %llu (100 years)",
                       (unsigned long long)CAKE_TTL_MAX_MS / 1000);
    request->ttl_ms = seconds * 1000;
}

static void check_query(request_t *request)
{
    for (size_t i = 0; i < request->query_count; i++) {
        bool is_known = false;
        for (const char *const *name = request->route->queries; name != NULL && *name != NULL; name++)
            is_known = is_known || strcmp(*name, request->query[i].name) == 0;
        if (!is_known)
            request_refuse(request, 400, "invalid_argument", "unknown query parameter: %.60s", request->query[i].name);
        if (request_query(request, request->query[i].name) != request->query[i].value)
            request_refuse(request, 400, "invalid_argument", "the query parameter %.60s is given twice",
                           request->query[i].name);
    }
    take_ttl(request);
    const char *level = request_query(request, "consistency");
    if (level == NULL)
        return;
    request->has_level = true;
    if (cake_consistency_parse(level, &request->level) != 0)
        request_refuse(request, 400, "invalid_argument",
                       "consistency must be none, one, two, three, quorum, local_quorum, each_quorum or all");
    else if (request->method == METHOD_GET)
        request->read_level = request->level;
}

/* An address, a name that no stranger can give out (one without a dot, or of .localhost), or one of the operator. */
static bool is_name_of_ours(const http_t *http, const char *host)
{
    char name[256];
    struct in_addr numeric;
    size_t len = strcspn(host, ":");
    if (host[0] == '[')
        return true;
    if (len >= sizeof(name))
        return false;
    snprintf(name, sizeof(name), "%.*s", (int)len, host);
    bool is_ours = strchr(name, '.') == NULL || inet_pton(AF_INET, name, &numeric) == 1 ||
                   (len > 10 && strcasecmp(name + len - 10, ".localhost") == 0);
    for (const char *const *given = http->options.names; !is_ours && *given != NULL; given++)
        is_ours = strlen(*given) >= len && strncasecmp(*given, name, len) == 0 &&
                  ((*given)[len] == 0 || (*given)[len] == ':');
    return is_ours;
}

static bool came_over_loopback(const request_t *request)
{
    struct sockaddr_storage local = {0};
    socklen_t len = sizeof(local);
    int socket = httpd_socket(request->connection);
    const struct sockaddr_in *v4 = (const void *)&local;
    const struct sockaddr_in6 *v6 = (const void *)&local;
    if (getsockname(socket, (struct sockaddr *)&local, &len) != 0)
        return false;
    if (local.ss_family == AF_INET)
        return ntohl(v4->sin_addr.s_addr) >> 24 == 127;
    return local.ss_family == AF_INET6 && (IN6_IS_ADDR_LOOPBACK(&v6->sin6_addr) ||
                                           (IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr) && v6->sin6_addr.s6_addr[12] == 127));
}

/* Of the pages of other sites that are open in a browser which reaches this node, two kinds are refused:
 *
 *   - one that writes. It cannot read the answers, but its user would know nothing of it;
 *   - any whose name has been made to lead to this machine (DNS rebinding), so that it and we look like one site.
 *     All browsers send Accept-Language, and Sec-Fetch-* only by https, where such a name has no certificate (Node.js,
 *     which is none, sends Accept-Language and Sec-Fetch-Mode).
 *     Where a token or password is asked for, the page does not know it. */
static void check_site(request_t *request)
{
    const char *site = header(request, "Sec-Fetch-Site"), *origin = header(request, "Origin");
    const char *host = header(request, "Host"), *scheme_end = origin == NULL ? NULL : strstr(origin, "://");
    bool is_own = origin == NULL || (host != NULL && scheme_end != NULL && strcasecmp(scheme_end + 3, host) == 0);
    if (site != NULL)
        is_own = strcmp(site, "same-origin") == 0 || strcmp(site, "none") == 0;
    if (request->method != METHOD_GET && !is_own)
        request_refuse(request, 403, "forbidden", "cross-origin writes from a browser are not allowed");
    bool has_language = header(request, "Accept-Language") != NULL && header(request, "Sec-Fetch-Mode") == NULL;
    bool is_of_browser = origin != NULL || has_language;
    if (is_of_browser && site == NULL && host != NULL && !request->http->asks_token && !request->http->has_users &&
        !is_name_of_ours(request->http, host) && came_over_loopback(request))
        request_refuse(request, 403, "forbidden",
                       "the host name %.100s is not allowed; to allow it, start the node with --http-name", host);
}

static void observe_stamp(request_t *request)
{
    const char *text = header(request, "X-Datacake-Timestamp");
    if (text == NULL)
        return;
    cake_hlc_t stamp;
    if (cake_hlc_parse(text, &stamp) != 0) {
        request_refuse(request, 400, "invalid_argument",
                       "X-Datacake-Timestamp is invalid; send the value from an earlier response unchanged");
        return;
    }
    if (cake_node_observe(request->http->options.node, stamp) != 0)
        request_refuse(
            request, 503, "clock_drift",
            "X-Datacake-Timestamp is too far ahead of this machine's clock; check the clocks of the cluster");
    else
        request->seen = stamp;
}

static http_method_t parse_method(const char *method)
{
    if (strcmp(method, "GET") == 0 || strcmp(method, "HEAD") == 0)
        return METHOD_GET;
    if (strcmp(method, "PUT") == 0)
        return METHOD_PUT;
    if (strcmp(method, "POST") == 0)
        return METHOD_POST;
    if (strcmp(method, "PATCH") == 0)
        return METHOD_PATCH;
    return strcmp(method, "DELETE") == 0 ? METHOD_DELETE : 0;
}

static request_t *request_new(http_t *http, http_method_t method, const char *target, cake_slice_t parts[PARTS])
{
    size_t uri_size = strlen(target) + 1;
    request_t *request = malloc(sizeof(*request) + uri_size);
    if (request == NULL)
        return NULL;
    *request = (request_t){.http = http, .method = method, .level = CAKE_QUORUM, .began_us = monotonic_us()};
    memcpy(request->uri, target, uri_size);
    split_query(request);
    request->path = path_of(request->uri);
    find_route(request, parts);
    return request;
}

request_t *request_begin_relayed(http_t *http, struct relayed *relayed, http_method_t method, const char *target,
                                 const char *user)
{
    cake_slice_t parts[PARTS] = {{NULL, 0}};
    request_t *request = request_new(http, method, target, parts);
    if (request == NULL)
        return NULL;
    request->relayed = relayed;
    if (request->route == NULL || request->route->relay_timeout_ms == 0) {
        request->route = NULL;
        request_refuse(request, 501, "not_understood", "node %u cannot run this request for another node",
                       http->node_id);
        return request;
    }
    if (user != NULL)
        access_assume_user(request, user);
    if (request->refusal == 0)
        check_query(request);
    if (request->refusal == 0)
        access_check(request);
    return request;
}

static httpd_next_t request_begin(void *http, httpd_connection_t *connection, void **own)
{
    cake_slice_t parts[PARTS] = {{NULL, 0}};
    request_t *request = *own =
        request_new(http, parse_method(httpd_method(connection)), httpd_target(connection), parts);
    if (request == NULL)
        return HTTPD_CUT;
    request->connection = connection;
    const char *length = header(request, "Content-Length");
    request->announced = length == NULL ? 0 : strtoull(length, NULL, 10);
    if (request->route == NULL || !request->route->is_open)
        access_log_in(request);
    if (request->refusal == 0)
        check_site(request);
    if (request->refusal == 0)
        take_names(request, parts);
    if (request->refusal == 0)
        check_query(request);
    if (request->refusal == 0)
        access_check(request);
    if (request->refusal == 0)
        consistent_check_keyspace(request);
    if (request->refusal == 0)
        conditions_check_write(request);
    if (request->refusal == 0 && !http_enter(request->http)) {
        request_refuse(request, 503, "closing", "this node is stopping");
    } else if (request->refusal == 0) {
        observe_stamp(request);
        if (request->refusal == 0 && request->route->begin != NULL)
            request->route->begin(request);
        http_leave(request->http);
    }
    /* A client that sends its body only when told to must not be told to; an endless one is not read to its end. */
    if (request->refusal != 0 && (header(request, "Expect") != NULL || request->announced > HTTP_DRAIN_MAX))
        return request_error(request, 0, NULL);
    return HTTPD_GO_ON;
}

/* ---- body and answer --------------------------------------------------------------------------------------------- */

static httpd_next_t request_take_body(void *own, const char *data, size_t *len)
{
    request_t *request = own;
    uint64_t spent_ms = monotonic_ms() - request->began_us / 1000 - request->paused_ms;
    uint64_t allowed_ms = request->http->options.idle_s * 1000u + request->body_len / HTTP_BODY_LEAST_RATE;
    bool is_drained = request->refusal != 0 || request->route->body == NULL;
    if (spent_ms > allowed_ms || (is_drained && request->body_len > HTTP_DRAIN_MAX))
        return HTTPD_CUT;
    size_t left = 0;
    if (!is_drained) {
        left = *len;
        if (http_enter(request->http)) {
            request->route->body(request, data, &left);
            http_leave(request->http);
        } else {
            request_refuse(request, 503, "closing", "this node is stopping");
            left = 0;
        }
    }
    assert(left <= *len);
    request->body_len += *len - left;
    atomic_fetch_add(&request->http->received_bytes, *len - left);
    *len = left;
    return HTTPD_GO_ON;
}

static httpd_next_t request_finish(void *own)
{
    request_t *request = own;
    if (request->refusal != 0)
        return request_error(request, 0, NULL);
    bool is_inside = http_enter(request->http);
    if (!is_inside && !request->is_started) { /* one that was started has an answer to give */
        request_refuse(request, 503, "closing", "this node is stopping");
        return request_error(request, 0, NULL);
    }
    httpd_next_t result = relay_is_requested(request) ? relay_finish(request) : request->route->finish(request);
    if (is_inside)
        http_leave(request->http);
    return result;
}

static void request_end(void *own)
{
    request_t *request = own;
    if (request->free_own != NULL)
        request->free_own(request->own);
    if (request->route != NULL && request->route->end != NULL)
        request->route->end(request);
    cake_doc_free(request->answer.doc);
    cake_consistent_result_free(request->result);
    request_drop_body(request);
    cake_users_release(request->users);
    free(request);
}

const httpd_handlers_t request_handlers = {request_begin, request_take_body, request_finish, request_end, gather_send};

/* ---- waiting ----------------------------------------------------------------------------------------------------- */

void request_pause(request_t *request)
{
    request->paused_ms -= monotonic_ms(); /* request_resume adds the end of it */
    if (request->relayed == NULL)
        httpd_suspend(request->connection);
}

void request_suspend(request_t *request)
{
    request->is_started = true;
    request_pause(request);
}

void request_resume(request_t *request)
{
    request->paused_ms += monotonic_ms();
    if (request->relayed != NULL)
        relay_resume(request->relayed);
    else
        httpd_resume(request->connection);
}

void request_note(request_t *request, const cake_result_t *result)
{
    answer_t *answer = &request->answer;
    answer->err = result->err;
    answer->timestamp = result->timestamp;
    answer->live = result->live;
    answer->responses = result->responses;
    answer->required = result->required;
    answer->timeout_ms = result->timeout_ms;
    for (size_t i = 0; i < result->doc_count; i++) {
        if (i == 0)
            answer->doc = result->docs[0];
        else
            cake_doc_free(result->docs[i]);
    }
    answer->message[0] = 0;
    if (result->err != 0 && result->message != NULL)
        snprintf(answer->message, sizeof(answer->message), "%s", result->message);
}

void request_done(const cake_result_t *result, void *arg)
{
    request_note(arg, result);
    request_resume(arg);
}

bool request_is_abandoned(void *arg)
{
    const request_t *request = arg;
    return request->relayed != NULL ? relay_is_abandoned(request->relayed) : httpd_has_gone(request->connection);
}

void request_not_started(request_t *request, int err)
{
    request->answer.err = err;
    snprintf(request->answer.message, sizeof(request->answer.message), "%s", cake_strerror(err));
    request_resume(request);
}
