/* forward.h: the item that a client has in flight. Only the files of this directory include this header. */
#ifndef CAKE_RESP_MODES_CONSISTENT_NODE_FORWARD_H
#define CAKE_RESP_MODES_CONSISTENT_NODE_FORWARD_H

#include "resp/modes/consistent/node/consistent.h"
#include "resp/modes/consistent/routing/route.h"

#define DRAIN_MS 1000u /* A client waits at most this long until this node has received the effects of a write. */

typedef enum forward_stage {
    FORWARD_IDLE,
    FORWARD_IN_FLIGHT,
    FORWARD_HELD,
    FORWARD_HAS_RESULT,
    FORWARD_PREPARING, /* The item is out, and its command will run on this node. */
    FORWARD_PREPARED,
} forward_stage_t;

typedef struct cake__forward {
    cake__consistent_t *consistent;
    cake__session_t *session; /* The session is NULL if the client has gone while the item was in flight. */
    forward_stage_t stage;
    uint64_t blocked_ns; /* The item counts as a blocked command from this time on, which may be CAKE_NEVER. */
    bool is_optional;    /* The command can run without the result of the item. */
    bool awaits_leader;  /* An optional item is dropped only when it is delayed, even if no leader is known. */
    bool is_overtaking;  /* The first command blocks even if there are elements, because other clients wait for them. */
    bool is_unverified;  /* The client has not logged in, and this node did not know whether the cluster has users. */
    bool is_transaction; /* The item is a single transaction, whose reply may have gaps. */
    bool is_overdue;     /* The previous item has timed out while this one was waiting. */
    bool has_timed_out;  /* A command of the latest item has timed out, and further commands are waiting. */
    bool only_reads;     /* Any replica can run the item. */
    bool has_yielded;    /* A PING within the item has let the node deliver its invalidations. */
    bool may_miss_writes; /* This node could not confirm that it has all writes that preceded the item. */
    bool needs_route;     /* The home group has refused the current command, because it involves a sharded database. */
    cake__routing_t *route;     /* The latest item has taken this route, or else has gone directly to the home group. */
    forward_stage_t held_stage; /* This stage follows FORWARD_HELD. */
    uint64_t sent_ns;
    int err;
    /* The command with this number, counting from 1, would take an element for which other clients wait. */
    uint64_t yielding_command;
    uint64_t pushed;       /* The commands before that command have pushed about this many elements. */
    uint64_t count;        /* The error applies to this many further units (lookahead.h). */
    uint64_t last_command; /* The item ends with the command that has this number, counting from 1. */
    uint64_t history;      /* The effects had this history when the item was sent (group/executor/executor.h). */
    /* The command with this number, counting from 1, waits for the effects up to drain_number. */
    uint64_t draining_command;
    uint64_t drain_number; /* The number is UINT64_MAX until the leader has reported it. */
    uint64_t drain_until_ns;
    uint64_t hold_ms; /* The reply waits at most this long for the node to apply the write. */
    cake_timer_t hold_timer;
    cake__list_t hold_link;
    struct {
        cake__buf_t invalidations;
        cake_timer_t timer; /* The timer runs until the postponement ends. */
        cake__list_t link;
        bool flushes; /* An invalidation of all keys is due. */
    } postponement;
    cake__buf_t bytes;
    cake__item_result_t result;
    cake__reader_t replies;
    cake__reader_t traces;
} forward_t;

static inline bool is_in_stage(const cake__session_t *session, forward_stage_t stage)
{
    return session->consistent->forward != NULL && session->consistent->forward->stage == stage;
}

/* Sends an item, after which the session has this stage. Returns 0 or an error. */
int cake__forward_item(cake__session_t *session, const cake__item_t *item, forward_stage_t stage);

/* postponement.c. The forward must have a session. */
void cake__postponement_init(forward_t *forward);
void cake__postponement_begin(forward_t *forward);
/* The invalidations follow the next turn of the session. The function does nothing if none are being postponed. */
void cake__postponement_end(forward_t *forward);
/* Invalidates the whole cache of the client after the current turn. */
void cake__postponement_flush(forward_t *forward);
void cake__postponement_cancel(forward_t *forward);

#endif
