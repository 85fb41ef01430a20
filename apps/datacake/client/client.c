/* client.c: see client.h. Reads what RFC 9112 lets a server send: a length, chunks, or a body up to the end. */
#include "client/client.h"

#include "client/client_tls.h"
#include "common/address.h"
#include "input/token.h"
#include "input/users_file.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include <datacake/hlc.h>
#include <datacake/store.h>

#define BUFFER_BYTES       (64u << 10)
#define CONNECT_TIMEOUT_MS 5000

struct client {
    char url[300], host[256], port[8];
    const char *address; /* url behind its scheme */
    char *authorization;
    client_tls_t *tls; /* NULL: plain HTTP */
    int socket;        /* -1: not connected */
    bool is_reused;
    bool has_answered; /* ever */
    bool is_patient;   /* waits as long as the connection is there */
    uint64_t timeout_ms;
    const char *headers;
    unsigned unanswered;
    size_t at, len; /* unread bytes of buffer */
    char message[256];
    char buffer[BUFFER_BYTES];
};

typedef struct head {
    uint64_t length;
    bool has_length, is_chunked, is_closing;
} head_t;

typedef struct sink {
    client_body_fn take;
    void *arg;
    text_t *body;
} sink_t;

/* ---- making and ending ------------------------------------------------------------------------------------------- */

/* "host:port", or with a scheme, whose port it has without one of its own. A host can be [::1]. */
static int parse_url(client_t *client, const char *url)
{
    static const char *const schemes[] = {"http://", "https://"};
    bool is_secure = strncasecmp(url, schemes[1], strlen(schemes[1])) == 0;
    const char *scheme = schemes[is_secure];
    bool has_scheme = strncasecmp(url, scheme, strlen(scheme)) == 0;
    url += has_scheme ? strlen(scheme) : 0;
    size_t len = strcspn(url, "/");
    if (url[len] != 0 && url[len + 1] != 0)
        return CAKE_EPARSE; /* a path would be dropped silently */
    bool is_v6 = url[0] == '[';
    size_t host_len = is_v6 ? strcspn(url, "]/") : strcspn(url, ":/");
    const char *end = url + host_len + is_v6; /* of the host */
    if (host_len <= (size_t)is_v6 || host_len >= sizeof(client->host) || (is_v6 && url[host_len] != ']'))
        return CAKE_EPARSE;
    snprintf(client->host, sizeof(client->host), "%.*s", (int)(host_len - is_v6), url + is_v6);
    bool has_port = *end == ':';
    if (has_port ? end + 1 == url + len : !has_scheme || end != url + len)
        return CAKE_EPARSE;
    int port_len = has_port ? (int)(url + len - end) - 1 : 0;
    uint64_t port;
    snprintf(client->port, sizeof(client->port), "%.*s", port_len < 7 ? port_len : 7, end + has_port);
    if (!has_port)
        snprintf(client->port, sizeof(client->port), is_secure ? "443" : "80");
    if (parse_number(client->port, 1, 65535, &port) != 0)
        return CAKE_EPARSE;
    snprintf(client->url, sizeof(client->url), "%s%.*s", scheme, (int)len, url);
    client->address = client->url + strlen(scheme);
    return 0;
}

int client_open(const char *url, const char *authorization, const char *ca_file, client_t **out)
{
    *out = NULL;
    client_t *client = calloc(1, sizeof(*client));
    if (client == NULL)
        return CAKE_ENOMEM;
    client->socket = -1;
    client->timeout_ms = CLIENT_TIMEOUT_MS;
    int err = parse_url(client, url);
    if (err == 0 && authorization != NULL && (client->authorization = strdup(authorization)) == NULL)
        err = CAKE_ENOMEM;
    if (err == 0 && strncmp(client->url, "https", 5) == 0)
        err = client_tls_new(ca_file, &client->tls);
    if (err != 0) {
        client_close(client);
        return err;
    }
    *out = client;
    return 0;
}

static void disconnect(client_t *client)
{
    if (client->tls != NULL)
        client_tls_end(client->tls);
    if (client->socket >= 0)
        close(client->socket);
    client->socket = -1;
    client->at = client->len = 0;
}

void client_close(client_t *client)
{
    if (client == NULL)
        return;
    disconnect(client);
    client_tls_free(client->tls);
    free(client->authorization);
    free(client);
}

const char *client_url(const client_t *client)
{
    return client->url;
}

const char *client_message(const client_t *client)
{
    return client->message;
}

unsigned client_unanswered(const client_t *client)
{
    return client->unanswered;
}

void client_set_headers(client_t *client, const char *lines)
{
    client->headers = lines;
}

static void limit_wait(const client_t *client, int option, uint64_t ms) /* 0: no limit */
{
    struct timeval time = {.tv_sec = (time_t)(ms / 1000), .tv_usec = (suseconds_t)(ms % 1000 * 1000)};
    setsockopt(client->socket, SOL_SOCKET, option, &time, sizeof(time));
}

void client_set_timeout(client_t *client, uint64_t ms)
{
    client->timeout_ms = ms;
    if (client->socket < 0)
        return;
    limit_wait(client, SO_SNDTIMEO, ms);
    limit_wait(client, SO_RCVTIMEO, ms);
}

void response_free(response_t *response)
{
    text_free(&response->body);
}

/* ---- bytes ------------------------------------------------------------------------------------------------------- */

static int lose(client_t *client, int err, const char *message)
{
    snprintf(client->message, sizeof(client->message), "%s", message);
    disconnect(client);
    return err;
}

static int lose_by_errno(client_t *client)
{
    bool is_timeout = errno == EAGAIN || errno == EWOULDBLOCK || errno == ETIMEDOUT;
    return lose(client, is_timeout ? CAKE_ETIMEDOUT : CAKE_ECONNECTION,
                is_timeout ? "the request timed out" : strerror(errno));
}

static int try_connect(client_t *client, const struct addrinfo *where)
{
    int on = 1, keepalive_s = CLIENT_TIMEOUT_MS / 1000;
    client->socket = socket(where->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (client->socket < 0)
        return lose_by_errno(client);
    limit_wait(client, SO_SNDTIMEO, client->timeout_ms < CONNECT_TIMEOUT_MS ? client->timeout_ms : CONNECT_TIMEOUT_MS);
    if (connect(client->socket, where->ai_addr, where->ai_addrlen) != 0) {
        if (errno == EINPROGRESS)
            errno = ETIMEDOUT;
        return lose_by_errno(client);
    }
    client_set_timeout(client, client->timeout_ms);
    setsockopt(client->socket, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
    setsockopt(client->socket, IPPROTO_TCP, TCP_KEEPIDLE, &keepalive_s, sizeof(keepalive_s));
    setsockopt(client->socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
    const char *failure = client->tls == NULL ? NULL : client_tls_begin(client->tls, client->socket, client->host);
    if (failure != NULL)
        return lose(client, CAKE_ECONNECTION, failure);
    if (client->is_patient)
        limit_wait(client, SO_RCVTIMEO, 0);
    return 0;
}

static int connect_to(client_t *client)
{
    struct addrinfo *found = NULL, hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    int err = getaddrinfo(client->host, client->port, &hints, &found);
    if (err != 0)
        return lose(client, CAKE_ECONNECTION, gai_strerror(err));
    err = CAKE_ECONNECTION;
    for (const struct addrinfo *where = found; where != NULL && err != 0; where = where->ai_next)
        err = try_connect(client, where);
    freeaddrinfo(found);
    client->is_reused = false;
    return err;
}

static int send_all(client_t *client, struct iovec *parts, int count)
{
    while (count > 0) {
        struct msghdr message = {.msg_iov = parts, .msg_iovlen = (size_t)count};
        ssize_t sent = client->tls == NULL ? sendmsg(client->socket, &message, MSG_NOSIGNAL)
                                           : client_tls_send(client->tls, parts->iov_base, parts->iov_len);
        if (sent < 0 && errno == EINTR)
            continue;
        if (sent < 0)
            return lose_by_errno(client);
        size_t left = (size_t)sent;
        while (count > 0 && left >= parts->iov_len) {
            left -= parts->iov_len;
            parts++;
            count--;
        }
        if (count > 0) {
            parts->iov_base = (char *)parts->iov_base + left;
            parts->iov_len -= left;
        }
    }
    return 0;
}

/* Fills the empty buffer. CAKE_ECLOSED: the server sent its end. */
static int receive(client_t *client)
{
    client->at = client->len = 0;
    for (;;) {
        ssize_t len = client->tls == NULL ? recv(client->socket, client->buffer, BUFFER_BYTES, 0)
                                          : client_tls_receive(client->tls, client->buffer, BUFFER_BYTES);
        if (len < 0 && errno == EINTR)
            continue;
        if (len < 0)
            return lose_by_errno(client);
        client->len = (size_t)len;
        return len == 0 ? CAKE_ECLOSED : 0;
    }
}

/* One line without its end. */
static int read_line(client_t *client, text_t *line)
{
    text_clear(line);
    for (;;) {
        if (client->at == client->len) {
            int err = receive(client);
            if (err != 0)
                return err;
        }
        const char *from = client->buffer + client->at;
        const char *newline = memchr(from, '\n', client->len - client->at);
        size_t len = newline == NULL ? client->len - client->at : (size_t)(newline - from);
        text_append(line, from, len);
        client->at += newline == NULL ? len : len + 1;
        if (line->failed)
            return CAKE_ETOOBIG;
        if (newline == NULL)
            continue;
        if (line->len > 0 && line->data[line->len - 1] == '\r')
            line->data[--line->len] = 0;
        text_append(line, "", 0);
        return 0;
    }
}

/* ---- answers ----------------------------------------------------------------------------------------------------- */

static int take_header(const char *line, head_t *head, response_t *response)
{
    const char *colon = strchr(line, ':');
    if (colon == NULL)
        return CAKE_EPARSE;
    size_t len = (size_t)(colon - line);
    const char *value = colon + 1 + strspn(colon + 1, " \t");
    if (len == 14 && strncasecmp(line, "Content-Length", len) == 0) {
        head->has_length = true;
        return parse_number(value, 0, INT64_MAX, &head->length) == 0 ? 0 : CAKE_EPARSE;
    }
    if (len == 17 && strncasecmp(line, "Transfer-Encoding", len) == 0) {
        head->is_chunked = strcasecmp(value, "chunked") == 0;
        return head->is_chunked ? 0 : CAKE_EPARSE;
    }
    if (len == 10 && strncasecmp(line, "Connection", len) == 0)
        head->is_closing = strcasecmp(value, "close") == 0;
    if (len == 20 && strncasecmp(line, "X-Datacake-Timestamp", len) == 0)
        snprintf(response->stamp, sizeof(response->stamp), "%s", value);
    if (len == 4 && strncasecmp(line, "ETag", len) == 0 && *value == '"')
        response->version = strtoull(value + 1, NULL, 10);
    if (len == 14 && strncasecmp(line, "X-Datacake-TTL", len) == 0)
        response->ttl_s = strtoull(value, NULL, 10);
    return 0;
}

static int read_head(client_t *client, text_t *line, head_t *head, response_t *response)
{
    int minor = 0;
    do { /* skips 100 Continue and its like */
        *head = (head_t){0};
        int err = read_line(client, line);
        if (err != 0)
            return err;
        if (sscanf(line->data, "HTTP/1.%1d %3d", &minor, &response->status) != 2 || response->status < 100)
            return CAKE_EPARSE;
        head->is_closing = minor == 0;
        size_t total = 0;
        while ((err = read_line(client, line)) == 0 && line->len > 0) {
            total += line->len;
            if (total > CLIENT_HEADERS_MAX)
                return CAKE_ETOOBIG;
            err = take_header(line->data, head, response);
            if (err != 0)
                return err;
        }
        if (err != 0)
            return err;
    } while (response->status < 200);
    return 0;
}

static int deliver(const sink_t *sink, const char *data, size_t len)
{
    if (sink->take != NULL)
        return sink->take(sink->arg, data, len);
    text_append(sink->body, data, len);
    return sink->body->failed ? CAKE_ETOOBIG : 0;
}

/* Exactly length bytes; or, with UINT64_MAX, all up to the end. */
static int read_bytes(client_t *client, const sink_t *sink, uint64_t length)
{
    while (length > 0) {
        if (client->at == client->len) {
            int err = receive(client);
            if (err != 0)
                return err == CAKE_ECLOSED && length == UINT64_MAX ? 0 : err;
        }
        size_t len = client->len - client->at;
        len = len < length ? len : (size_t)length;
        int err = deliver(sink, client->buffer + client->at, len);
        if (err != 0)
            return err;
        client->at += len;
        length -= length == UINT64_MAX ? 0 : len;
    }
    return 0;
}

static int read_chunks(client_t *client, text_t *line, const sink_t *sink)
{
    for (;;) {
        int err = read_line(client, line);
        if (err != 0)
            return err;
        char *end;
        uint64_t length = strtoull(line->data, &end, 16);
        if (end == line->data || (*end != 0 && *end != ';' && *end != ' ') || length > INT64_MAX)
            return CAKE_EPARSE;
        if (length == 0)
            break;
        err = read_bytes(client, sink, length);
        if (err == 0)
            err = read_line(client, line);
        if (err != 0 || line->len != 0)
            return err != 0 ? err : CAKE_EPARSE;
    }
    int err;
    while ((err = read_line(client, line)) == 0 && line->len > 0)
        continue; /* trailers */
    return err;
}

static int read_answer(client_t *client, bool is_head, client_body_fn take, void *arg, response_t *response)
{
    text_t line = TEXT_INIT(CLIENT_HEADERS_MAX);
    head_t head;
    int err = read_head(client, &line, &head, response);
    bool has_begun = err == 0;
    response->length = has_begun ? head.length : 0;
    sink_t sink = {response->status == 200 ? take : NULL, arg, &response->body};
    if (err == 0 && !is_head && response->status != 204 && response->status != 304) {
        if (head.is_chunked)
            err = read_chunks(client, &line, &sink);
        else
            err = read_bytes(client, &sink, head.has_length ? head.length : UINT64_MAX);
        head.is_closing = head.is_closing || (!head.is_chunked && !head.has_length);
    }
    bool is_empty = !has_begun && line.len == 0 && response->status == 0;
    text_free(&line);
    if (err == CAKE_ECLOSED && is_empty)
        return CAKE_ECLOSED;
    if (err == CAKE_ECLOSED)
        return lose(client, CAKE_ECONNECTION, "the connection was closed in the middle of the response");
    if (err == CAKE_EPARSE)
        return lose(client, err, "the response is not valid HTTP");
    if (err != 0 || head.is_closing)
        disconnect(client);
    return err;
}

static int send_request(client_t *client, const char *method, const char *path, const void *body, size_t len)
{
    text_t head = TEXT_INIT(0);
    text_printf(&head, "%s %s HTTP/1.1\r\nHost: %s\r\n", method, path, client->address);
    if (client->authorization != NULL)
        text_printf(&head, "Authorization: %s\r\n", client->authorization);
    if (client->headers != NULL)
        text_add(&head, client->headers);
    if (body != NULL)
        text_printf(&head, "Content-Length: %zu\r\n", len);
    if (body != NULL && strcmp(method, "POST") == 0) /* documents, a line each: nothing is to be found out */
        text_add(&head, "Content-Type: application/x-ndjson\r\n");
    text_add(&head, "\r\n");
    struct iovec parts[2] = {{head.data, head.len}, {(void *)(uintptr_t)body, body == NULL ? 0 : len}};
    int err = head.failed ? CAKE_ENOMEM : send_all(client, parts, body == NULL || len == 0 ? 1 : 2);
    text_free(&head);
    return err;
}

int client_request(client_t *client, const char *method, const char *path, const void *body, size_t len,
                   client_body_fn take, void *arg, response_t *response)
{
    int err = 0;
    client->message[0] = 0;
    client->unanswered = 0;
    for (int attempt = 0; attempt < 2; attempt++) {
        memset(response, 0, sizeof(*response));
        response->body = TEXT_INIT(CLIENT_BODY_MAX);
        err = client->socket >= 0 ? 0 : connect_to(client);
        bool was_reused = client->is_reused;
        if (err != 0)
            return err;
        err = send_request(client, method, path, body, len);
        if (err == 0)
            err = read_answer(client, strcmp(method, "HEAD") == 0, take, arg, response);
        client->unanswered += err != 0;
        client->is_reused = err == 0 && client->socket >= 0;
        client->has_answered = client->has_answered || response->status != 0;
        bool is_stale = was_reused && response->status == 0 && (err == CAKE_ECLOSED || err == CAKE_ECONNECTION);
        if (!is_stale)
            break;
        disconnect(client);
        response_free(response);
    }
    if (err == CAKE_ECLOSED)
        err = lose(client, CAKE_ECONNECTION, "the node closed the connection");
    if (err == CAKE_ECONNECTION && client->tls == NULL && !client->has_answered)
        return lose(client, err, "the server closed the connection without a response; if it uses TLS, try https://");
    return err;
}

/* ---- for commands ------------------------------------------------------------------------------------------------ */

/* A flag, or else the variable. NULL: neither. */
static const char *setting(const args_t *args, const char *flag, const char *variable)
{
    const char *value = args_value(args, flag, getenv(variable));
    return value != NULL && *value != 0 ? value : NULL;
}

/* DATACAKE_HTTP_TOKEN names a file, too. Who puts the token itself there does not want to see it in a message. */
static int read_token(const args_t *args, text_t *authorization)
{
    const char *path = setting(args, "http-token", "DATACAKE_HTTP_TOKEN");
    char message[PLAIN_MESSAGE_MAX];
    tokens_t tokens;
    if (path == NULL)
        return 0;
    if (tokens_read(path, &tokens, message) == 0) {
        text_printf(authorization, "Bearer %s", tokens.tokens[0]);
        return 0;
    }
    if (args_has(args, "http-token"))
        return fail(args, EXIT_USAGE, "--http-token %s: %s", path, message);
    return fail(args, EXIT_USAGE, "DATACAKE_HTTP_TOKEN must be the path of a file that contains the token: %s",
                message);
}

/* Commands that open several clients read it for each, which standard input does not allow. */
static int read_password(const args_t *args, const char *user, text_t *authorization)
{
    const char *path = setting(args, "http-password", "DATACAKE_HTTP_PASSWORD");
    char message[PLAIN_MESSAGE_MAX] = "no file was given", password[CAKE_PASSWORD_MAX + 1];
    text_t both = TEXT_INIT(0);
    if (path == NULL || strcmp(path, "-") == 0 || password_read(path, password, message) != 0)
        return fail(args, EXIT_USAGE,
                    "--http-password or DATACAKE_HTTP_PASSWORD must be the path of a file that contains the user's "
                    "password: %s",
                    message);
    text_printf(&both, "%s:%s", user, password);
    text_add(authorization, "Basic ");
    base64_encode(authorization, both.data, both.len);
    authorization->failed |= both.failed;
    text_free(&both);
    return 0;
}

/* A flag goes before a variable, and a user before a token. */
static int read_authorization(const args_t *args, text_t *authorization)
{
    const char *user = setting(args, "http-user", "DATACAKE_HTTP_USER");
    if (user == NULL && args_has(args, "http-password"))
        return fail(args, EXIT_USAGE, "--http-password requires --http-user NAME");
    if (user == NULL || (args_has(args, "http-token") && !args_has(args, "http-user")))
        return read_token(args, authorization);
    return read_password(args, user, authorization);
}

int client_to(const args_t *args, const char *url, client_t **out)
{
    text_t authorization = TEXT_INIT(0);
    const char *ca_file = setting(args, "http-ca", "DATACAKE_HTTP_CA");
    *out = NULL;
    if (strchr(url, '@') != NULL) /* The other errors would show the password. */
        return fail(args, EXIT_USAGE,
                    "a node address must not contain a user name or password; use --http-user and --http-password");
    int status = read_authorization(args, &authorization);
    if (status != 0)
        return status;
    char expanded[SHORT_ADDRESS_MAX];
    url = address_expand(url, expanded);
    int err = authorization.failed ? CAKE_ENOMEM : client_open(url, authorization.data, ca_file, out);
    text_free(&authorization);
    if (err == CAKE_EPARSE)
        return fail(args, EXIT_USAGE,
                    "\"%s\" is not a valid node address; --http and " CLIENT_ENVIRONMENT
                    " accept http://HOST:PORT or https://HOST:PORT",
                    url);
    if (err == CAKE_EINVAL)
        return fail(args, EXIT_USAGE, "cannot read a CA certificate from %s", ca_file);
    if (err != 0)
        return fail(args, EXIT_OTHER, "%s", cake_strerror(err));
    return 0;
}

int client_read_stdin(const args_t *args, const char *what, text_t *value)
{
    char piece[64 << 10];
    ssize_t len = 0;
    while (!value->failed && (len = read(STDIN_FILENO, piece, sizeof(piece))) > 0)
        text_append(value, piece, (size_t)len);
    if (value->failed) /* an endless one, too */
        return fail(args, EXIT_OTHER, "standard input is too large for %s", what);
    return len < 0 ? fail(args, EXIT_OTHER, "cannot read standard input: %s", strerror(errno)) : 0;
}

int client_ttl(const args_t *args, uint64_t *seconds)
{
    *seconds = 0;
    return args_number(args, "ttl", 1, CAKE_TTL_MAX_MS / 1000, seconds);
}

int client_for_command(const args_t *args, const char *url, client_t **out)
{
    const int status = client_to(args, url, out);
    if (status == 0)
        (*out)->is_patient = args->command->is_patient;
    return status;
}

int client_from_args(const args_t *args, client_t **out)
{
    const char *environment = getenv(CLIENT_ENVIRONMENT);
    const char *otherwise = environment != NULL && *environment != 0 ? environment : "http://127.0.0.1:8001";
    return client_for_command(args, args_value(args, "http", otherwise), out);
}

int client_explain(const response_t *response, char *message, size_t size)
{
    json_t *body = json_loadb(response->body.data == NULL ? "" : response->body.data, response->body.len, 0, NULL);
    const json_t *error = json_object_get(body, "error");
    const char *code = json_string_value(json_object_get(error, "code"));
    const char *text = json_string_value(json_object_get(error, "message"));
    int status = EXIT_OTHER;
    if (response->status == 401)
        snprintf(message, size, "%s",
                 text != NULL && strstr(text, "Basic") != NULL
                     ? "authentication failed: the node requires a valid user name and password; use --http-user NAME "
                       "and --http-password FILE"
                     : "authentication failed: the node requires a valid token; use --http-token FILE");
    else if (text != NULL)
        snprintf(message, size, "%s", text);
    else
        snprintf(message, size, "the node responded with HTTP status %d", response->status);
    if (response->status == 404)
        status = EXIT_NOT_FOUND;
    else if (response->status == 400)
        status = EXIT_USAGE;
    else if (code != NULL && (strcmp(code, "not_enough_nodes") == 0 || strcmp(code, "consistency_failed") == 0))
        status = EXIT_CONSISTENCY;
    else if (code != NULL && strcmp(code, "uncertain") == 0)
        status = EXIT_UNCERTAIN;
    json_decref(body);
    return status;
}

int client_fail(const args_t *args, const client_t *client, int err, const response_t *response)
{
    char message[512];
    if (err == CAKE_ECONNECTION && response->status == 200)
        return fail(args, EXIT_UNREACHABLE,
                    "the response of %s is incomplete: %s; the node has stopped, or the data is no longer available; "
                    "run the command again",
                    client->url, client->message);
    if (err == CAKE_ECONNECTION || err == CAKE_ETIMEDOUT || err == CAKE_EPARSE)
        return fail(args, EXIT_UNREACHABLE,
                    "cannot reach %s: %s; check that the node is running and that --http is its address", client->url,
                    client->message);
    if (err == CAKE_EIO)
        return fail(args, EXIT_OTHER, "cannot write to standard output");
    if (err != 0)
        return fail(args, EXIT_OTHER, "%s", cake_strerror(err));
    int status = client_explain(response, message, sizeof(message));
    return fail(args, status, "%s", message);
}

int client_ask(const args_t *args, const char *method, const text_t *path, const text_t *body, client_body_fn take,
               void *arg, response_t *response)
{
    client_t *client = NULL;
    *response = (response_t){0};
    if (path->failed)
        return fail(args, EXIT_OTHER, "out of memory");
    int status = client_from_args(args, &client);
    if (status != 0)
        return status;
    const void *data = body == NULL ? NULL : body->len == 0 ? "" : body->data;
    int err = client_request(client, method, path->data, data, body == NULL ? 0 : body->len, take, arg, response);
    if (err != 0 || response->status != 200)
        status = client_fail(args, client, err, response);
    client_close(client);
    return status;
}

int client_print(void *arg, const char *data, size_t len)
{
    if (fwrite(data, 1, len, stdout) == len)
        return 0;
    end_without_reader();
    return CAKE_EIO;
}
