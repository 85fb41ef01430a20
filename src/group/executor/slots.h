/* slots.h: the requests that the leader of an executor's group has received in its term, and their replies.
 *
 * A *slot* belongs to one run of one node. A plain request replaces everything in its slot. In a *window* (client.c),
 * each call has a number, and the slot looks like this:
 *
 *      oldest                                              end
 *      | reply | reply | reply | running | queued | queued |
 *
 * The slot accepts only the request that starts at `end`, so the calls run in their order and at most once. If a
 * request stops early, its remaining calls return to the front of the queue. A reply stays until the client has
 * acknowledged it. The slots with a queued request take turns. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_EXECUTOR_SLOTS_H
#define CAKE_GROUP_EXECUTOR_SLOTS_H

#include "group/replica.h"

typedef struct cake__queued_request {
    cake__list_t link;
    cake__group_request_t request; /* Its sequence and its items advance while the calls of a window run. */
    uint64_t end;                  /* The next request of a window has this sequence. */
    uint8_t items[];
} cake__queued_request_t;

typedef struct cake__kept_reply {
    cake__list_t link;
    uint64_t sequence;
    uint64_t end;
    uint64_t generation;
    cake__raft_barrier_t barrier;
    cake__buf_t results;
    cake__buf_t abridged; /* This version replaces large results at abridge_ns, so an idle node does not keep them. */
    uint64_t abridge_ns;
    uint64_t resend_ns; /* A large reply may be on its way until this time. */
    bool is_sent;
    bool is_unlogged; /* The calls have run in a window without effects, and no entry has their results yet. */
} cake__kept_reply_t;

typedef struct cake__group_slot {
    struct cake__group_slot *next;
    cake__list_t ready_link; /* The first queued request may run when this slot has its turn. */
    uint16_t node_id;
    uint64_t run;
    uint64_t oldest; /* The client needs no reply to the calls before this number. */
    uint64_t end;    /* The calls before this number have arrived, or are obsolete. */
    cake__list_t requests;
    const cake__queued_request_t *running; /* An attempt owns this request. It may be NULL. */
    cake__list_t replies;
    size_t reply_bytes;
    uint64_t turn; /* The latest attempt in a window has started in this turn of the groups. */
} cake__group_slot_t;

/* Queues a new request, or repeats the replies to a known one. The request must name the leader's term. */
void cake__slots_receive(cake__group_replica_t *replica, const cake__group_request_t *request);
/* Returns the number of slots that are ready. */
size_t cake__slots_count_ready(const cake__group_replica_t *replica);
/* Returns the ready slot that has waited longest. If its window has run in this turn already, the slot moves to the end
 * instead, and the result is NULL. A turn thus runs one request of each node, and the event loop stays responsive. */
cake__group_slot_t *cake__slots_next_ready(const cake__group_replica_t *replica);
/* Returns the slot that waits for the outcome of this request, or NULL. */
cake__group_slot_t *cake__slots_find_running(const cake__group_replica_t *replica,
                                             const cake__queued_request_t *queued);
/* Sends the replies that have passed their barriers. */
void cake__slots_send_replies(cake__group_replica_t *replica);

/* Gives the first queued request to the caller, who frees it unless cake__slot_finish takes it back. */
cake__queued_request_t *cake__slot_start(cake__group_slot_t *slot);
/* Takes the request back, together with the reply to its first calls. If reply is NULL, no call has run. */
void cake__slot_finish(cake__group_replica_t *replica, cake__group_slot_t *slot, cake__queued_request_t *queued,
                       cake__kept_reply_t *reply);
/* Appends the abridged results of the unlogged replies, and returns the number of their calls. Those calls directly
 * precede the running request. */
uint64_t cake__slot_list_unlogged(const cake__group_slot_t *slot, cake__buf_t *out);
void cake__slot_mark_logged(cake__group_slot_t *slot);

#endif
