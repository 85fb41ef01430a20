/* client.h: a client of the port, which is a session, its connection, and its state in each mode. */
#ifndef CAKE_RESP_SERVER_CLIENT_H
#define CAKE_RESP_SERVER_CLIENT_H

#include "resp/modes/consistent/node/consistent.h"
#include "resp/modes/merging/merging.h"

/* A connection always belongs to the event loop. */
typedef struct cake__connection {
    cake_stream_t *stream;
    struct cake__batch *batch;   /* The client of a batch has no stream (batch.h). */
    cake__buf_t sent;            /* The stream is writing these replies. */
    size_t sent_messages;        /* So many bytes of `sent` are pushed messages. */
    uint64_t over_soft_limit_ns; /* The output has exceeded its soft limit since this time, unless it is 0. */
    bool is_writing;
    bool is_stopped;          /* The stream is not read, because too many commands are waiting. */
    bool has_ended;           /* No more bytes will arrive. */
    cake_timer_t timer;       /* The timer runs until the client has logged in, and while it is blocked. */
    cake_timer_t stall_timer; /* The timer runs while both the commands and the replies are backed up. */
    uint64_t taken;           /* The client had received so many bytes when stall_timer was started. */
    uint64_t bytes_in;
    uint64_t bytes_out;
    size_t pending_bytes;    /* At the last measurement, replies of this size were not yet in the output (mode.h). */
    size_t buffered;         /* The buffers had this size when they were last measured (protection.h). */
    uint64_t arrived_ns;     /* The oldest command without a reply arrived at this time. It is 0 if none is timed. */
    uint64_t timed_commands; /* The session had finished this many commands when latencies were last recorded. */
} cake__connection_t;

typedef struct cake__resp_client {
    cake__session_t session;
    cake__connection_t connection;
    cake__merging_session_t merging;
    cake__consistent_session_t consistent;
    struct cake__resp_server *server;

    /* The next group of members has the same owner as the session. */
    struct cake__query *query; /* The command collects the responses of other nodes here (query.h). */
    uint64_t unblocked_until;  /* CLIENT UNBLOCK ends the first command that blocks, up to this number from 1 on. */
    bool is_unblocked_with_error;
    size_t replies_end;   /* The output after this offset consists of pushed messages. */
    bool is_overdue;      /* The timer has already woken the blocked command. */
    bool avoids_eviction; /* CLIENT NO-EVICT is on. */
    bool wants_rdb_only;  /* REPLCONF sets this member and the next one, and SYNC requires both. */
    bool accepts_eof_mark;
    bool reads_from_replicas;     /* A client of the Cluster port has sent READONLY. */
    uint64_t redirected_until_ns; /* The client counts as redirected by MOVED until this time. */

    /* CLIENT LIST shows these members. */
    uint64_t since_ms;
    uint64_t active_ms;
    const char *last_command; /* The name is NULL before the first command, and after an unknown one. */
    char library[CAKE__CLIENT_NAME_MAX];
    char library_version[CAKE__CLIENT_NAME_MAX];
} cake__resp_client_t;

/* The session of the runner has no client. A command that scripts or transactions can run there must not need one. */
static inline bool cake__has_client(const cake__session_t *session)
{
    return session->context->host != NULL;
}

static inline cake__resp_client_t *cake__client_of_session(const cake__session_t *session)
{
    CAKE_ASSERT(cake__has_client(session));
    return CAKE_CONTAINER_OF((uintptr_t)session, cake__resp_client_t, session);
}

static inline cake__resp_client_t *cake__client_of(const cake__resp_call_t *call)
{
    return cake__client_of_session(cake__session_of(call));
}

/* Returns the size of the pushed messages that the stream has not been given yet. */
static inline size_t cake__client_waiting_messages(const cake__resp_client_t *client)
{
    return client->session.out.len - (size_t)cake__min_u64(client->session.out.len, client->replies_end);
}

/* ---- connection.c. All functions run on the event loop. ---------------------------------------------------------- */

uint64_t cake__next_client_id(struct cake__resp_server *server);
/* Returns NULL unless the ID belongs to an open connection of this node. */
cake__resp_client_t *cake__client_find(const struct cake__resp_server *server, uint64_t id);
/* Returns a client without a stream, or NULL if there is no memory. */
cake__resp_client_t *cake__client_new(struct cake__resp_server *server);
void cake__client_accept(void *server, cake_stream_t *stream);
void cake__client_accept_cluster(void *server, cake_stream_t *stream);
/* Starts to close the connection. The client is freed later, between steps. */
void cake__client_close(cake__resp_client_t *client);
/* The stream or batch calls this function after the close. */
void cake__client_closed(void *client);
void cake__client_free(cake__resp_client_t *client);
/* The next four functions implement the members of cake__host_t that have these names. */
void cake__client_resume(cake__resp_client_t *client);
void cake__client_wake(cake__resp_client_t *client);
void cake__client_pushed(cake__resp_client_t *client);
bool cake__client_has_gone(const cake__resp_client_t *client);
/* Starts the latency measurement, unless it is running. Call this function when bytes have arrived. */
void cake__latency_start(cake__resp_client_t *client);

#endif
