/* client.h: a connection, and what it has said of itself.
 *
 *      in       bytes that have arrived: commands that are done | under way | not looked at yet
 *      out      answers: of steps that are written | of the step under way
 *
 * A step takes commands of all clients that have some. If it cannot be written, these run again: so what changes a
 * connection itself has a step of its own. */
#ifndef CAKE_RESP_CLIENT_H
#define CAKE_RESP_CLIENT_H

#include "resp/commands/command.h"
#include "resp/protocol/request.h"

#define CAKE__CLIENT_NAME_MAX 64u

typedef struct cake__resp_client {
    struct cake__resp_server *server;
    cake__list_t link;       /* in server->clients */
    cake__list_t ready_link; /* in server->ready, or in the step */
    cake_stream_t *stream;
    uint64_t id, since_ms;
    cake__resp_request_t request;
    cake__buf_t in, more;                         /* more: what arrives while a step reads `in` */
    size_t done, at;                              /* in `in` */
    cake__buf_t out, sent;                        /* sent: what the stream is writing */
    size_t kept;                                  /* of out: answers of steps that are written */
    bool is_in_step, is_writing, is_closed, ends; /* ends: once all answers are out */
    bool is_half;                                 /* the next command, until more arrives */
    bool is_silent;                               /* CLIENT REPLY OFF */
    /* A command that waits for something to take: it runs again after each write, until its time is over. */
    bool wants_to_wait, is_waiting;
    uint64_t waits_until_ms; /* 0: none */
    unsigned skips;          /* SKIP: this command, and the next one */
    unsigned version;        /* of the protocol */
    unsigned db;
    char name[CAKE__CLIENT_NAME_MAX], library[CAKE__CLIENT_NAME_MAX], library_version[CAKE__CLIENT_NAME_MAX];
    struct cake__watched_key *watched; /* WATCH */
    bool has_changed;                  /* one of these */
    struct cake__subscription *subscribed;
    size_t subscriptions;
    struct cake__listing *listing; /* of its command that has paused */
    /* MULTI: the words of the commands so far */
    bool is_in_multi, has_refused, has_executed;
    cake__buf_t queued;
    size_t queued_count;
} cake__resp_client_t;

#endif
