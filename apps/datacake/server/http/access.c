/* http/access.c: who asks, and whether they may. A token may everything; a user what its line says.
 *
 * A request holds the set of users that it began with. Watches last, and so go over to each new set. */
#include "server/http/request.h"

#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define BASIC_MAX (4 * (CAKE_USER_NAME_MAX + 1 + CAKE_PASSWORD_MAX) / 3 + 4) /* "NAME:PASSWORD" in base64 */

void http_set_tokens(http_t *http, const tokens_t *tokens)
{
    pthread_mutex_lock(&http->lock);
    http->tokens = *tokens;
    pthread_mutex_unlock(&http->lock);
}

void http_set_users(http_t *http, cake_users_t *users)
{
    pthread_mutex_lock(&http->lock);
    cake_users_t *before = http->users;
    http->users = cake_users_retain(users);
    watch_renew_users(http);
    pthread_mutex_unlock(&http->lock);
    cake_users_release(before);
}

/* ---- who asks ---------------------------------------------------------------------------------------------------- */

static int check_token(http_t *http, const char *token)
{
    pthread_mutex_lock(&http->lock);
    bool is_right = tokens_have(&http->tokens, token);
    pthread_mutex_unlock(&http->lock);
    return is_right ? 0 : CAKE_EUNAUTHENTICATED;
}

static int check_password(request_t *request, const char *encoded)
{
    http_t *http = request->http;
    text_t plain = TEXT_INIT(0);
    size_t len = strlen(encoded);
    pthread_mutex_lock(&http->lock);
    request->users = cake_users_retain(http->users);
    pthread_mutex_unlock(&http->lock);
    bool is_decoded = len <= BASIC_MAX && base64_decode(&plain, encoded, len) == 0 && plain.len > 0;
    const char *colon = is_decoded ? memchr(plain.data, ':', plain.len) : NULL;
    int err = plain.failed ? CAKE_ENOMEM : CAKE_EUNAUTHENTICATED;
    if (colon != NULL) {
        cake_slice_t name = {plain.data, (size_t)(colon - plain.data)};
        err =
            cake_users_login(request->users, name, (cake_slice_t){colon + 1, plain.len - name.len - 1}, &request->user);
    }
    text_free_secret(&plain);
    return err;
}

static void count_wrong(request_t *request)
{
    http_t *http = request->http;
    struct sockaddr_storage peer;
    struct sockaddr *address = (struct sockaddr *)&peer;
    socklen_t len = sizeof(peer);
    bool is_known = getpeername(httpd_socket(request->connection), address, &len) == 0;
    pthread_mutex_lock(&http->lock);
    http->wrong_tokens++;
    if (!is_known || getnameinfo(address, len, http->wrong_token_from, HTTPD_ADDRESS_MAX, NULL, 0, NI_NUMERICHOST) != 0)
        snprintf(http->wrong_token_from, HTTPD_ADDRESS_MAX, "an unknown address");
    pthread_mutex_unlock(&http->lock);
}

void access_log_in(request_t *request)
{
    http_t *http = request->http;
    if (!http->asks_token && !http->has_users)
        return;
    const char *given = httpd_header(request->connection, "Authorization");
    int err = CAKE_EUNAUTHENTICATED;
    if (given != NULL && strncasecmp(given, "Bearer ", 7) == 0)
        err = check_token(http, given + 7);
    else if (given != NULL && http->has_users && strncasecmp(given, "Basic ", 6) == 0)
        err = check_password(request, given + 6);
    if (err == CAKE_EUNAUTHENTICATED && given != NULL)
        count_wrong(request);
    if (err == CAKE_ENOMEM)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    else if (err != 0 && http->has_users)
        request_refuse(request, 401, "unauthorized",
                       "authentication failed; send a user name and password (Authorization: Basic)%s",
                       http->asks_token ? " or a token (Authorization: Bearer TOKEN)" : "");
    else if (err != 0)
        request_refuse(request, 401, "unauthorized",
                       "authentication failed; send a valid token (Authorization: Bearer TOKEN)");
}

void access_assume_user(request_t *request, const char *name)
{
    http_t *http = request->http;
    if (!http->asks_token && !http->has_users)
        return;
    pthread_mutex_lock(&http->lock);
    request->users = cake_users_retain(http->users);
    pthread_mutex_unlock(&http->lock);
    request->user = request->users == NULL ? NULL : cake_users_find(request->users, cake_slice_str(name));
    if (request->user == NULL)
        request_refuse(request, 403, "not_permitted", "node %u has no user %.64s; install the users file on every node",
                       http->node_id, name);
}

/* A browser that is offered Basic opens a dialog. Pages with a form of their own say so by this header. */
void access_challenge(const request_t *request, httpd_answer_t *response)
{
    bool is_of_page = httpd_header(request->connection, "X-Requested-With") != NULL;
    if (request->http->has_users && !is_of_page)
        httpd_add_header(response, "WWW-Authenticate", "Basic realm=\"datacake\", charset=\"UTF-8\"");
    if (request->http->asks_token || is_of_page)
        httpd_add_header(response, "WWW-Authenticate", "Bearer");
}

void http_tell_tokens(http_t *http)
{
    char from[HTTPD_ADDRESS_MAX] = "";
    uint64_t count = 0, now_ms = monotonic_ms();
    pthread_mutex_lock(&http->lock);
    if (http->wrong_tokens > 0 && now_ms >= http->wrong_tokens_next_ms) {
        count = http->wrong_tokens;
        memcpy(from, http->wrong_token_from, sizeof(from));
        http->wrong_tokens = 0;
        http->wrong_tokens_next_ms = now_ms + HTTP_WRONG_TOKENS_MS;
    }
    pthread_mutex_unlock(&http->lock);
    if (count > 0)
        log_line(http->options.log, CAKE_LOG_WARN, "HTTP requests with a wrong token%s: %llu, the last one from %s",
                 http->has_users ? " or password" : "", (unsigned long long)count, from);
}

/* ---- what a user may --------------------------------------------------------------------------------------------- */

/* The key that the request is about, or what all its keys begin with. */
static cake_slice_t keys_of(request_t *request, text_t *prefix)
{
    if (request->collection_len > 0)
        return (cake_slice_t){request->collection, request->collection_len};
    if (request->key_len > 0)
        return (cake_slice_t){request->key, request->key_len};
    if (request_query_bytes(request, "prefix", prefix) == CAKE_ENOMEM)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    return (cake_slice_t){prefix->data, prefix->len};
}

static void refuse_key(request_t *request)
{
    const cake_user_t *user = request->user;
    text_t own = TEXT_INIT(0);
    for (size_t i = 0; cake_user_prefix(user, i).len > 0; i++) {
        text_add(&own, i == 0 ? "" : " or ");
        percent_encode(&own, cake_user_prefix(user, i).data, cake_user_prefix(user, i).len);
    }
    bool is_listing = request->method == METHOD_GET && request->key_len + request->collection_len == 0;
    request_refuse(request, 403, "not_permitted", "user %s may use only keys that start with %.120s%s",
                   cake_user_name(user), own.len > 0 ? own.data : "its prefixes",
                   is_listing ? "; list with an allowed prefix" : "");
    text_free(&own);
}

static void refuse_access(request_t *request, cake_permission_t denial)
{
    const char *name = cake_user_name(request->user);
    if (denial == CAKE_DENIED_KEY)
        refuse_key(request);
    else if (denial == CAKE_DENIED_KEYSPACE)
        request_refuse(request, 403, "not_permitted", "user %s may not use this keyspace", name);
    else if (denial == CAKE_DENIED_NODE)
        request_refuse(request, 403, "not_permitted",
                       "this request covers the whole node, but user %s is restricted to certain keyspaces or prefixes",
                       name);
    else
        request_refuse(request, 403, "not_permitted", "this request requires the %s right, which user %s does not have",
                       denial == CAKE_DENIED_ADMIN   ? "admin"
                       : denial == CAKE_DENIED_WRITE ? "write"
                                                     : "read",
                       name);
}

void access_check(request_t *request)
{
    if (request->user == NULL)
        return;
    text_t prefix = TEXT_INIT(0);
    cake_access_t kind = request->route->access;
    if (kind == 0)
        kind = request->method == METHOD_GET ? CAKE_ACCESS_READ : CAKE_ACCESS_WRITE;
    cake_permission_t permission = cake_user_check(request->user, kind, request->keyspace, keys_of(request, &prefix));
    if (permission != CAKE_PERMITTED)
        refuse_access(request, permission);
    text_free(&prefix);
}

void access_check_key(request_t *request, cake_access_t kind, cake_slice_t key)
{
    const cake_permission_t permission =
        request->user == NULL ? CAKE_PERMITTED : cake_user_check(request->user, kind, request->keyspace, key);
    if (permission != CAKE_PERMITTED)
        refuse_access(request, permission);
}
