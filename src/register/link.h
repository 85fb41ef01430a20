/* link.h: the way to each node, this one included. Items wait in an outbox until the end of the loop's turn, and leave
 * as one call. A *question* is an item for several acceptors, whose owner hears each answer. */
#ifndef CAKE_REGISTER_LINK_H
#define CAKE_REGISTER_LINK_H

#include "register/serve.h"

typedef struct cake__question {
    cake__list_t link; /* while it is open */
    uint64_t ticket;   /* 0: it is not */
    /* Once for each voter that was reached, with "not now" if the call failed; the row is well-formed. */
    void (*answered)(struct cake__question *question, unsigned voter, const cake__register_answer_t *answer,
                     const cake__paxos_row_t *row);
    cake_timer_t *again; /* fires at once, when a new configuration has closed the question */
} cake__question_t;

typedef struct cake__outbox {
    cake__buf_t items;
    cake__buf_t tickets; /* u64 each */
    unsigned under_way;  /* calls */
} cake__outbox_t;

/* Of a node. Outboxes for reads and writes are those of voters, since a node may be two of them. */
typedef struct cake__register_peer {
    cake_registers_t *registers;
    uint16_t node_id;
    cake__progress_t heard; /* rollback_guard.c */
    uint64_t heard_ns;      /* its last reply */
    unsigned up_ticks;      /* controller.c: it has been there, in this generation */
    uint64_t generation;
    cake__outbox_t mail; /* forward.c, like all below */
    cake__list_t mail_link;
    cake__list_t forwarded; /* calls of this node, which it has */
    cake_timer_t probe;
    uint64_t awaited_ns;              /* since then it has had calls */
    uint64_t timed_ns, round_trip_ns; /* when the oldest mail left that is under way; how long one takes */
    uint64_t shunned_until_ns;
} cake__register_peer_t;

typedef struct cake__links {
    cake__map_t peers;     /* by node id */
    cake__map_t questions; /* by ticket */
    cake__list_t open;     /* the same */
    uint64_t last_ticket;
    cake__outbox_t outboxes[CAKE__VOTERS_MAX][CAKE__WAY_MAIL];
    uint64_t generation; /* of the configuration that they are for */
    cake_deferred_t flush;
    cake__list_t exchanges; /* calls under way */
} cake__links_t;

#define CAKE__OUTBOX_BYTES (16u << 20)
#define CAKE__OUTBOX_CALLS 4u

void cake__links_init(cake_registers_t *registers);
void cake__links_reset(cake_registers_t *registers); /* the configuration is another */
void cake__links_free(cake_registers_t *registers);
cake__register_peer_t *cake__register_peer(cake_registers_t *registers, uint16_t node_id); /* NULL: no memory */

/* Sends the item to all voters, in place of what the question asked before. Returns those that will not answer.
 * question NULL: nobody waits for the answers. */
cake__voters_t cake__question_ask(cake_registers_t *registers, cake__question_t *question,
                                  const cake__register_item_t *item);
void cake__question_close(cake_registers_t *registers, cake__question_t *question);

/* exchange.c: one call to a node, in the present configuration. Takes the bytes of `items`, also after an error. done
 * runs once, later, unless this fails; after the end of the registers or a change of the configuration with no
 * answers.
 *
 * A write with storage 0 is an inquiry, which succeeds only if the node has no registers. A node with registers rejects
 * the inquiry, and its reply carries the configuration that it knows. */
typedef void (*cake__exchanged_fn)(void *arg, bool has_come, cake__reader_t *answers);
int cake__exchange(cake_registers_t *registers, uint16_t node_id, uint64_t storage, cake__way_t way, cake__buf_t *items,
                   cake__exchanged_fn done, void *arg);
int cake__exchanges_start(cake_registers_t *registers);
void cake__exchanges_stop(cake_registers_t *registers);

/* rollback_guard.c. False: the sender's disk has gone back, so nothing of it counts. */
bool cake__rollback_guard_hear(cake_registers_t *registers, cake__register_peer_t *peer,
                               const cake__register_head_t *head);
/* The saved form has one entry per voter. A node cannot detect its own rollback, so its own entry holds the ID and the
 * reading of its uptime clock (serve.h) as run and serial. Version 0.2.0 preserves that entry without using it. */
void cake__rollback_guard_save(const cake_registers_t *registers, const cake__progress_t *own, cake__buf_t *out);
int cake__rollback_guard_load(cake_registers_t *registers, cake__reader_t *reader, cake__progress_t *own);

#endif
