/* calls.h: a call for one register, from its beginning to its result.
 *
 *                     ┌─> ASKING ──they differ──┐                (read.c)
 *   PAUSED <──> route ┤                         v
 *                     └───────────────> FORWARDED ──silence──> QUEUED ──> TAKEN      (forward.c, key.c)
 *
 * Whatever state it is in, it has its result by its deadline. */
#ifndef CAKE_REGISTER_CALLS_H
#define CAKE_REGISTER_CALLS_H

#include "paxos/proposer.h"
#include "register/link.h"

#define CAKE__CALLS_BYTES (256u << 20) /* of all that are under way; above: CAKE_EBUSY */

typedef enum cake__call_state {
    CAKE__CALL_PAUSED,
    CAKE__CALL_ASKING,
    CAKE__CALL_FORWARDED,
    CAKE__CALL_QUEUED
} cake__call_state_t;

typedef enum cake__call_kind {
    CAKE__CALL_PLAIN,
    CAKE__CALL_REWRITE, /* This read always runs a round, which writes the row to all acceptors. */
    CAKE__CALL_WAIT,    /* reads until the version is not change.expected */
    CAKE__CALL_HERE,    /* by a round of this node, also if it is a read */
    CAKE__CALL_COLLECT, /* removes a deleted row, if it may */
    /* This call runs a round on this node, and needs only a majority of the old voters of a joint epoch. It is safe
     * only for the register of the next configuration (controller.h). */
    CAKE__CALL_REVERT,
} cake__call_kind_t;

typedef struct cake__register_call {
    cake_registers_t *registers;
    cake__list_t all_link;
    cake__list_t link;      /* QUEUED: in its key; FORWARDED: in its peer */
    cake__list_t wait_link; /* in its key */
    cake_post_t post;
    cake_timer_t timer;
    uint64_t deadline_ns;
    cake__call_kind_t kind;
    cake__call_state_t state;
    bool is_counted;       /* a caller's */
    bool has_future_id;    /* The time in the caller's ID is far ahead of most clocks of the cluster. */
    bool ends_with_rescue; /* See cake__register_extras_t. */
    bool awaits_outcome;   /* See cake__register_extras_t. */
    unsigned forwards;
    uint64_t pause_ms; /* the next one */
    bool has_read;     /* a wait, once at least */

    cake_slice_t name;
    cake__paxos_change_t change;
    struct cake__register_key *key; /* QUEUED, and all waits */
    cake__register_peer_t *peer;    /* FORWARDED: who has it; afterwards: who had it */
    uint64_t ticket;                /* FORWARDED */

    cake__question_t question;
    cake__poll_t poll;
    uint64_t *floors; /* COLLECT */

    cake_register_fn fn;
    void *arg;
    bool (*is_abandoned)(void *arg); /* The function may be NULL. */
    uint64_t delayed_ns;             /* From this time on, abandon_timer calls is_abandoned. */
    cake_timer_t abandon_timer;
    cake__register_peer_t *sender; /* in place of fn: it was forwarded to this node */
    uint64_t sender_ticket;
    bool is_alone; /* so were the last calls for its key, and of the same node */
    size_t size;
    char bytes[]; /* name and value */
} cake__register_call_t;

/* A key that calls wait for, that has a promise for the next round, or that was handed over. */
typedef struct cake__register_key {
    cake_registers_t *registers;
    cake__list_t link;          /* among those that are due, or idle */
    cake__list_t queued, taken; /* for the next round; in this one */
    cake__list_t waits;
    cake__proposer_t proposer;
    cake__question_t question;
    cake_timer_t again;
    bool is_running;
    bool is_handed_over; /* to this node, which proposes for it until a round has to begin anew */
    bool is_reverting;   /* The latest call has the kind CAKE__CALL_REVERT. */
    unsigned attempts;
    uint16_t caller;     /* the node that has forwarded the last call; 0: this one */
    unsigned lone_calls; /* of that node in a row, none of which has met another */
    uint64_t asked_ns, idle_since_ns;
    cake_slice_t name;
    char bytes[];
} cake__register_key_t;

typedef struct cake__register_calls {
    cake__list_t all;
    atomic_size_t bytes;
    cake__map_t keys;       /* by name */
    cake__list_t due, idle; /* keys: for a round at the end of this turn; the oldest first */
    size_t idle_count, wait_count;
    cake_deferred_t start;
    cake__buf_t spare;
    cake__map_t forwarded; /* by ticket */
    cake__list_t mailing;  /* peers that have letters */
    cake_deferred_t mail;
    uint64_t last_id;
} cake__register_calls_t;

/* What a read has found. */
typedef struct cake__found {
    uint64_t version;
    cake_slice_t value;
    uint64_t ends_ms;
} cake__found_t;

static inline cake__found_t cake__found_in(const cake__paxos_row_t *row)
{
    return (cake__found_t){row->version, row->value, row->lease.ends_ms};
}

/* call.c. cake__register_new: any thread; copies name and value. CAKE_EBUSY, CAKE_ENOMEM. A change without twins gets
 * an id when it begins. Its result never comes inside cake__register_begin. */
int cake__register_new(cake_registers_t *registers, cake_slice_t name, const cake__paxos_change_t *change,
                       uint64_t timeout_ms, cake__register_call_t **out);
void cake__register_begin(cake__register_call_t *call);
/* Both, for the registers' own purposes. */
int cake__register_own(cake_registers_t *registers, cake__call_kind_t kind, cake_slice_t name,
                       const cake__paxos_change_t *change, cake_register_fn fn, void *arg);
void cake__register_pause(cake__register_call_t *call, uint64_t ms);   /* then it is routed again */
void cake__register_wake_at(cake__register_call_t *call, uint64_t ms); /* the same, but it stays as it is until then */
void cake__register_propose(cake__register_call_t *call);              /* here, or at the key's proposer */
void cake__register_end(cake__register_call_t *call, const cake__found_t *found); /* with change.outcome; or a read's */
void cake__register_fail(cake__register_call_t *call, int err);
void cake__register_calls_init(cake_registers_t *registers);
void cake__register_calls_stop(cake_registers_t *registers);
/* Ends the changes that must not outlast a rescue of the acceptors. */
void cake__register_calls_on_rescue(cake_registers_t *registers);

/* read.c */
void cake__read_ask(cake__register_call_t *call);
void cake__wait_go_on(cake__register_call_t *call);                    /* it has found the version that it knows */
void cake__waits_wake(cake_registers_t *registers, cake_slice_t name); /* this node has heard of a change */

/* key.c */
cake__register_key_t *cake__key_get(cake_registers_t *registers, cake_slice_t name); /* NULL: no memory */
void cake__key_queue(cake__register_key_t *key, cake__register_call_t *call);
void cake__key_let_go(cake__register_key_t *key);                         /* a call has left it */
void cake__key_hand_over(cake_registers_t *registers, cake_slice_t name); /* to this node */
bool cake__key_is_handed_over(const cake_registers_t *registers, cake_slice_t name);
void cake__keys_start(void *registers);
void cake__keys_tick(cake_registers_t *registers); /* idle ones go; all, if the registers stop */

/* forward.c */
void cake__forward_init(cake__register_peer_t *peer);
bool cake__forward(cake__register_call_t *call); /* false: it is for this node to propose */
void cake__forward_forget(cake__register_call_t *call);
void cake__forward_take_back(cake__register_call_t *call);
void cake__forward_receive(cake__register_peer_t *peer, cake__reader_t letters);
void cake__forward_result(const cake__register_call_t *call, const cake__found_t *found);
void cake__forward_send(void *registers);
/* The place of a voter in the order in which nodes are asked to propose for this name; 0: the first. */
unsigned cake__proposer_rank(const cake__configuration_t *configuration, cake_slice_t name, unsigned voter);

#endif
