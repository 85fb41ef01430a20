#include "redis_client/link.h"

#include "common/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#define CONNECT_TIMEOUT_MS 5000u

/* The decoder moves its unread bytes after every kilobyte that it has parsed, so larger reads would be slower. */
#define READ_BYTES (16u << 10)

/* Errors with these codes end without the user's help. */
#define TEMPORARY_CODES "LOADING BUSY TRYAGAIN NOREPLICAS UNCERTAIN MASTERDOWN NOMASTERLINK CLUSTERDOWN"

static const char *link_side(const redis_link_t *link)
{
    return link->address->is_source ? "the source" : "the node";
}

static problem_kind_t link_down_kind(const redis_link_t *link)
{
    return link->address->is_source ? PROBLEM_SOURCE_DOWN : PROBLEM_NODE_DOWN;
}

/* A TLS port closes the connection without a word if the client uses no TLS, or has no acceptable certificate. */
static const char *link_tls_advice(const redis_link_t *link)
{
    const redis_address_t *address = link->address;
    if (link->has_replied || link->has_timed_out)
        return "";
    if (!address->uses_tls)
        return "; if the port uses TLS, write its address as rediss://HOST:PORT";
    if (!address->is_source)
        return "";
    return address->certificate_file == NULL
               ? "; if the source requires a client certificate, use --source-cert and --source-key"
               : "; check that the source trusts the certificate in --source-cert";
}

bool link_lost(redis_link_t *link, const char *reason)
{
    return problem_set(link->problem, link_down_kind(link), "lost the connection to %s %s: %s%s", link_side(link),
                       link->address->name, reason, link_tls_advice(link));
}

bool link_refused(redis_link_t *link, const redisReply *error)
{
    const char *flag = link->address->is_source ? "source" : "redis", *name = link->address->name;
    if (reply_has_code(error, "NOAUTH WRONGPASS"))
        return problem_set(
            link->problem, PROBLEM_FATAL, "%s %s %s; use --%s-password FILE, and --%s-user NAME for a named user",
            link_side(link), name,
            reply_has_code(error, "NOAUTH") ? "requires a login" : "rejected the user name or password", flag, flag);
    if (reply_has_code(error, "OOM") && link->address->is_source)
        return problem_set(link->problem, PROBLEM_SOURCE_DOWN,
                           "the source %s is out of memory, and then rejects even transactions that only read; raise "
                           "its limit with CONFIG SET maxmemory",
                           name);
    if (reply_has_code(error, "OOM"))
        return problem_set(link->problem, PROBLEM_FATAL, "the node %s is out of memory; " RAISE_MEMORY_LIMIT, name);
    if (reply_has_code(error, "MOVED ASK") && link->address->is_source)
        return problem_set(link->problem, PROBLEM_NEW_HISTORY, "the source %s has given a slot to another node (%s)",
                           name, error->str);
    if (reply_has_code(error, TEMPORARY_CODES))
        return problem_set(link->problem, link_down_kind(link), "%s %s is not ready: %s", link_side(link), name,
                           error->str);
    return problem_set(link->problem, PROBLEM_FATAL, "%s %s rejected a command: %s", link_side(link), name, error->str);
}

/* ---- Waiting ----------------------------------------------------------------------------------------------------- */

typedef enum wait_result { WAIT_READY, WAIT_TIMED_OUT, WAIT_ENDED_BY_OWNER } wait_result_t;

bool link_may_wait(redis_link_t *link, uint64_t silent_ms)
{
    const redis_address_t *address = link->address;
    return address->on_wait == NULL || address->on_wait(address->wait_arg, link, silent_ms);
}

/* Only the time in poll counts as silence, so a pause of this process is not blamed on the server. */
static wait_result_t link_wait(redis_link_t *link, short events, uint64_t limit_ms)
{
    for (uint64_t silent_ms = 0; silent_ms < limit_ms;) {
        struct pollfd wanted = {.fd = link->socket, .events = events};
        const uint64_t started_ms = monotonic_ms();
        const uint64_t step_ms = limit_ms - silent_ms < LINK_WAIT_MS ? limit_ms - silent_ms : LINK_WAIT_MS;
        if (poll(&wanted, 1, (int)step_ms) > 0)
            return WAIT_READY;
        const uint64_t elapsed_ms = monotonic_ms() - started_ms;
        silent_ms += elapsed_ms < step_ms ? elapsed_ms : step_ms;
        if (!link_may_wait(link, silent_ms))
            return WAIT_ENDED_BY_OWNER;
    }
    return WAIT_TIMED_OUT;
}

/* ---- Connecting -------------------------------------------------------------------------------------------------- */

static uint64_t link_connect_timeout_ms(const redis_link_t *link)
{
    const redis_address_t *address = link->address;
    return address->is_source && address->silence_ms < CONNECT_TIMEOUT_MS ? address->silence_ms : CONNECT_TIMEOUT_MS;
}

/* Returns 0 or an error number, which is ECANCELED if on_wait has set the problem. */
static int link_connect_to(redis_link_t *link, const struct addrinfo *peer)
{
    link->socket = socket(peer->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (link->socket < 0)
        return errno;
    int err = connect(link->socket, peer->ai_addr, peer->ai_addrlen) == 0 ? 0 : errno;
    if (err == EINPROGRESS) {
        const wait_result_t result = link_wait(link, POLLOUT, link_connect_timeout_ms(link));
        if (result != WAIT_READY)
            err = result == WAIT_TIMED_OUT ? ETIMEDOUT : ECANCELED;
        else if (getsockopt(link->socket, SOL_SOCKET, SO_ERROR, &err, &(socklen_t){sizeof(err)}) != 0)
            err = errno;
    }
    link->has_socket = err == 0;
    if (!link->has_socket)
        close(link->socket);
    return err;
}

static bool link_unreachable(redis_link_t *link, const char *reason)
{
    return problem_set(link->problem, link_down_kind(link), "cannot reach %s %s: %s; check that %s", link_side(link),
                       link->address->name, reason,
                       link->address->is_source
                           ? "Redis is running at this address"
                           : "the node is running and that --redis is the address of its Redis port");
}

static bool link_connect(redis_link_t *link)
{
    struct addrinfo *found = NULL, hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    const int lookup_err = getaddrinfo(link->address->host, link->address->port, &hints, &found);
    if (lookup_err != 0)
        return link_unreachable(link, gai_strerror(lookup_err));
    int err = EHOSTUNREACH;
    for (const struct addrinfo *at = found; at != NULL && err != 0 && err != ECANCELED; at = at->ai_next)
        err = link_connect_to(link, at);
    freeaddrinfo(found);
    return err == 0 || (err != ECANCELED && link_unreachable(link, strerror(err)));
}

/* client_tls_begin requires a blocking socket. Returns NULL, or why the handshake has failed. */
static const char *link_shake_hands(redis_link_t *link)
{
    const uint64_t ms = link_connect_timeout_ms(link);
    const struct timeval time = {.tv_sec = (time_t)(ms / 1000), .tv_usec = (suseconds_t)(ms % 1000 * 1000)};
    setsockopt(link->socket, SOL_SOCKET, SO_SNDTIMEO, &time, sizeof(time));
    setsockopt(link->socket, SOL_SOCKET, SO_RCVTIMEO, &time, sizeof(time));
    if (fcntl(link->socket, F_SETFL, 0) != 0)
        return strerror(errno);
    const char *failure = client_tls_begin(link->tls, link->socket, link->address->host);
    return failure != NULL || fcntl(link->socket, F_SETFL, O_NONBLOCK) == 0 ? failure : strerror(errno);
}

static bool link_prepare_tls(redis_link_t *link)
{
    const redis_address_t *address = link->address;
    const int err = client_tls_new(address->ca_file, &link->tls);
    if (err == CAKE_ENOMEM)
        return problem_no_memory(link->problem);
    if (err != 0)
        return problem_set(link->problem, PROBLEM_FATAL, "cannot read a CA certificate from %s",
                           address->ca_file != NULL ? address->ca_file : "the system");
    client_tls_set_advice(link->tls, address->is_source ? "--source-ca" : "--redis-ca", "redis://");
    if (address->certificate_file != NULL &&
        client_tls_use_certificate(link->tls, address->certificate_file, address->key_file) != 0)
        return problem_set(link->problem, PROBLEM_FATAL,
                           "cannot read a certificate from %s and its private key from %s", address->certificate_file,
                           address->key_file);
    return true;
}

static bool link_log_in(redis_link_t *link)
{
    const redis_address_t *address = link->address;
    if (*address->password == 0)
        return true;
    if (*address->user == 0)
        return link_call(link, WORDS(WORD("AUTH"), WORD(address->password)));
    return link_call(link, WORDS(WORD("AUTH"), WORD(address->user), WORD(address->password)));
}

bool link_open(redis_link_t *link, const redis_address_t *address, problem_t *problem)
{
    const int on = 1;
    link_close(link);
    *link = (redis_link_t){.address = address, .problem = problem, .decoder = resp_decoder_new()};
    if (link->decoder == NULL)
        return problem_no_memory(problem);
    if (address->uses_tls && !link_prepare_tls(link))
        return false;
    if (!link_connect(link))
        return false;
    setsockopt(link->socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
    const char *failure = address->uses_tls ? link_shake_hands(link) : NULL;
    if (failure != NULL)
        return problem_set(problem, link_down_kind(link), "cannot reach %s %s: %s%s", link_side(link), address->name,
                           failure, strstr(failure, "alert") != NULL ? link_tls_advice(link) : "");
    return link_log_in(link);
}

void link_close(redis_link_t *link)
{
    client_tls_free(link->tls);
    if (link->has_socket)
        close(link->socket);
    if (link->decoder != NULL)
        redisReaderFree(link->decoder);
    freeReplyObject(link->reply);
    text_free(&link->commands);
    *link = (redis_link_t){0};
}

/* ---- Bytes ------------------------------------------------------------------------------------------------------- */

/* Handles the errno of a transfer that has failed. Returns true when the transfer can be tried again. */
static bool link_await_retry(redis_link_t *link, short events)
{
    int err = errno;
    if (err == EAGAIN || err == EINTR) {
        const wait_result_t result = link_wait(link, events, link->address->silence_ms);
        if (result != WAIT_TIMED_OUT)
            return result == WAIT_READY;
        err = ETIMEDOUT;
    }
    link->has_timed_out = err == ETIMEDOUT;
    return link_lost(link, strerror(err));
}

bool link_send(redis_link_t *link, const void *data, size_t len)
{
    for (const char *at = data; len > 0;) {
        const ssize_t sent =
            link->tls != NULL ? client_tls_send(link->tls, at, len) : send(link->socket, at, len, MSG_NOSIGNAL);
        if (sent == 0)
            return link_lost(link, "the server closed the connection");
        if (sent < 0 && !link_await_retry(link, POLLOUT))
            return false;
        if (sent < 0)
            continue;
        at += sent;
        len -= (size_t)sent;
    }
    return true;
}

bool link_receive(redis_link_t *link, void *data, size_t capacity, size_t *len)
{
    ssize_t got = 0;
    do
        got = link->tls != NULL ? client_tls_receive(link->tls, data, capacity) : recv(link->socket, data, capacity, 0);
    while (got < 0 && link_await_retry(link, POLLIN));
    *len = got > 0 ? (size_t)got : 0;
    link->has_replied |= got > 0;
    return got > 0 || (got == 0 && link_lost(link, "the server closed the connection"));
}

bool link_is_readable(const redis_link_t *link, int timeout_ms)
{
    struct pollfd wanted = {.fd = link->socket, .events = POLLIN};
    return (link->tls != NULL && client_tls_has_unread(link->tls)) || poll(&wanted, 1, timeout_ms) > 0;
}

/* ---- Commands and replies ---------------------------------------------------------------------------------------- */

void link_queue(redis_link_t *link, resp_words_t command)
{
    resp_add_command(&link->commands, command);
}

redisReply *link_take_reply(redis_link_t *link)
{
    redisReply *reply = link->reply;
    link->reply = NULL;
    return reply;
}

static bool link_decode(redis_link_t *link)
{
    for (;;) {
        char block[READ_BYTES];
        void *reply = NULL;
        size_t len = 0;
        if (redisReaderGetReply(link->decoder, &reply) != REDIS_OK)
            break;
        link->reply = reply;
        if (reply != NULL)
            return true;
        if (!link_receive(link, block, sizeof(block), &len))
            return false;
        if (redisReaderFeed(link->decoder, block, len) != REDIS_OK)
            break;
    }
    if (link->decoder->err == REDIS_ERR_OOM)
        return problem_no_memory(link->problem);
    return problem_set(link->problem, PROBLEM_FATAL,
                       "%s %s does not reply in the Redis protocol; check the port, and use rediss:// for TLS",
                       link_side(link), link->address->name);
}

bool link_flush(redis_link_t *link)
{
    if (link->commands.failed)
        return problem_no_memory(link->problem);
    const bool is_sent = link_send(link, link->commands.data, link->commands.len);
    text_clear(&link->commands);
    return is_sent;
}

bool link_next(redis_link_t *link)
{
    freeReplyObject(link_take_reply(link));
    return link_flush(link) && link_decode(link) &&
           (!reply_has_code(link->reply, "NOAUTH " TEMPORARY_CODES) || link_refused(link, link->reply));
}

bool link_expect(redis_link_t *link)
{
    return link_next(link) && (link->reply->type != REDIS_REPLY_ERROR || link_refused(link, link->reply));
}

bool link_call(redis_link_t *link, resp_words_t command)
{
    link_queue(link, command);
    return link_expect(link);
}
