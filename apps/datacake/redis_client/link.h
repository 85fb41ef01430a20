/* link.h is a blocking connection to a Redis port, with TLS and a login. Every wait has a timeout, which a signal does
 * not change, and the owner of the address can end a wait earlier.
 *
 * Replies are decoded by hiredis. The socket is not that of hiredis, which has no TLS in Debian 12. */
#ifndef DATACAKE_APP_REDIS_CLIENT_LINK_H
#define DATACAKE_APP_REDIS_CLIENT_LINK_H

#include "client/client_tls.h"
#include "redis_client/problem.h"
#include "redis_client/resp.h"
#include <datacake/users.h>

#define LINK_WAIT_MS 100

typedef struct redis_link redis_link_t;

/* A link calls this function every LINK_WAIT_MS while its server is silent. To end the wait, the function sets the
 * problem and returns false. The link must then be opened again. */
typedef bool (*link_wait_fn)(void *arg, redis_link_t *link, uint64_t silent_ms);

typedef struct redis_address {
    bool is_source; /* The server is the source of a migration. Otherwise, it is a Datacake node. */
    bool uses_tls;
    char host[256];
    char port[8];
    char name[272]; /* Messages show this HOST:PORT, because the URL may contain a password. */
    char user[256];
    char password[CAKE_PASSWORD_MAX + 1];
    uint64_t silence_ms; /* The server counts as down after this long without a byte. */
    const char *ca_file; /* The three files may be NULL. */
    const char *certificate_file;
    const char *key_file;
    link_wait_fn on_wait; /* This function may be NULL. */
    void *wait_arg;
} redis_address_t;

#define RAISE_MEMORY_LIMIT                                                                                             \
    "raise --redis-maxmemory for consistent databases, or --max-process-memory-mib for the others"

/* A link whose members are all zero is closed. */
struct redis_link {
    const redis_address_t *address;
    problem_t *problem; /* Every function that returns false has filled in this problem. */
    bool has_socket;
    bool has_replied;   /* The server has sent a byte of the Redis protocol. */
    bool has_timed_out; /* The server has been silent, but has not closed the connection. */
    int socket;
    client_tls_t *tls;
    redisReader *decoder;
    redisReply *reply; /* This is the latest reply. The link frees it when the next reply arrives. */
    text_t commands;   /* These commands have not been sent yet. */
};

/* Closes the link if it is open, and then connects and logs in. Call link_close in any case. */
bool link_open(redis_link_t *link, const redis_address_t *address, problem_t *problem);
void link_close(redis_link_t *link);

/* Queues a command. The next call of link_next or link_expect sends the queue. */
void link_queue(redis_link_t *link, resp_words_t command);

/* Sends the queue without waiting for a reply. */
bool link_flush(redis_link_t *link);

/* Reads the next reply into link->reply. An error reply is a problem only if it concerns the whole server or the user,
 * as LOADING and NOAUTH do. */
bool link_next(redis_link_t *link);

/* Works like link_next, but treats every error reply as a problem. */
bool link_expect(redis_link_t *link);

/* Sends a command and works like link_expect. No other replies may be outstanding. */
bool link_call(redis_link_t *link, resp_words_t command);

/* Turns an error reply into a problem, and returns false. */
bool link_refused(redis_link_t *link, const redisReply *error);

/* Transfers the ownership of link->reply to the caller, who frees the reply with freeReplyObject. */
redisReply *link_take_reply(redis_link_t *link);

/* These functions bypass the queue and the decoder. link_receive waits for at least one byte. */
bool link_send(redis_link_t *link, const void *data, size_t len);
bool link_receive(redis_link_t *link, void *data, size_t capacity, size_t *len);

/* Waits up to timeout_ms, and returns whether link_receive has something to report. */
bool link_is_readable(const redis_link_t *link, int timeout_ms);

/* Calls the on_wait function of the address. A caller that waits for the server by other means calls this function. */
bool link_may_wait(redis_link_t *link, uint64_t silent_ms);

/* Reports that the server is down for this reason, and returns false. */
bool link_lost(redis_link_t *link, const char *reason);

#endif
