/* world.h: one register on the real steps of src/paxos, driven as src/register drives them, without clocks: whatever
 * may happen next is a function here, and schedule.c, directed.c or explore.c says which does.
 *
 *   acceptors.c   their disks, and what they answer        nodes.c   calls, rounds, forwarding, the collector
 *   mover.c       changes of the acceptors                 check.c   what has to hold
 *   successor.c   the decision to complete or revert them
 *
 * A world has no pointer to anything that changes, so it can be copied. Rows and configurations are numbers in it. */
#ifndef CAKE_PAXOS_MODEL_WORLD_H
#define CAKE_PAXOS_MODEL_WORLD_H

#include "paxos/acceptor.h"
#include "paxos/proposer.h"

#define ACCEPTORS    5u
#define CLIENTS      3u /* nodes that operations begin at */
#define COLLECTOR    3u
#define MOVER        4u
#define NODES        5u
#define OPS_MAX      40u
#define CALLS_MAX    200u
#define MESSAGES_MAX 400u
#define EPOCHS_MAX   16u
#define NOBODY       255u

typedef uint32_t row_id_t; /* 0: no row */

/* What a client has asked, and was told. Operation i puts or adds 2 to the i: so a value says what it was made of. */
typedef struct op {
    cake__paxos_change_t change;
    uint64_t expected_value; /* that belongs to the expected version */
    uint64_t before;         /* bit i: operation i had its answer when this one began */
    cake__paxos_outcome_t outcome;
    uint64_t value;            /* that a read has got, like the next; 0: none */
    cake__paxos_lease_t lease; /* the search knows it by its length: i + 1 of operation i. An END has that, too */
} op_t;

static inline bool keeps_value(cake__paxos_verb_t verb)
{
    return verb == CAKE__PAXOS_RENEW || verb == CAKE__PAXOS_TOUCH;
}

typedef enum call_state { ENDED, ASKING, QUEUED, TAKEN, FORWARDED, MAILED } call_state_t;

typedef struct call {
    call_state_t state;
    uint8_t op, node;     /* op NOBODY: a read of the collector or the mover */
    uint8_t sender, twin; /* the call that has forwarded it; the one that it was last forwarded as */
    uint8_t peer, forwards;
    uint16_t question;
    row_id_t row;
    cake__paxos_change_t change;
    cake__poll_t poll;
} call_t;

typedef struct node {
    uint64_t run, highest, epoch;
    uint64_t promised_in; /* the epoch of its last prepare */
    uint32_t question;
    row_id_t row; /* between steps it stands for that of the proposer */
    cake__proposer_t proposer;
} node_t;

typedef struct disk {
    uint64_t bound, gone, row;
} disk_t;

typedef struct acceptor {
    uint64_t epoch, since;
    cake__acceptor_t all;
    cake__key_state_t key_state;
    disk_t disk, failed; /* failed: a write that may turn up after a crash */
    bool has_failed;
} acceptor_t;

typedef enum kind { ASK, PREPARE, ACCEPT, COLLECT, LIST, COPY, LETTER, RESULT } kind_t;
typedef enum verdict { QUESTION, YES, NO, LATER_EPOCH } verdict_t;

typedef struct message {
    uint8_t kind, verdict, acceptor, node, call, epoch;
    uint16_t question;
    uint64_t row, floor, gone;
    cake__ballot_t ballot;
} message_t;

typedef enum stage { RESTING, LISTING, COPYING } stage_t;

typedef struct mover {
    stage_t stage;
    uint16_t question, read; /* read: the call that it waits for, or NOBODY */
    cake__voters_t answered;
    row_id_t rows[ACCEPTORS];
    uint64_t floor, gone;
} mover_t;

typedef enum proposal { UNDECIDED, COMPLETION, REVERT } proposal_t;

/* This register decides how the latest joint epoch ends. It outlives that epoch, because a coordinator may be late. */
typedef struct successor {
    uint64_t epoch; /* This is the joint epoch, or 0 before the first change. */
    uint64_t rounds;
    bool has_moved; /* The new acceptors have all rows, so a coordinator may propose the completion. */
    proposal_t chosen;
    row_id_t rows[ACCEPTORS];
    unsigned missing_prepares, missing_accepts; /* If bit i is set, acceptor i does not receive these requests. */
} successor_t;

typedef struct world {
    const char *broken;     /* the first promise that was */
    uint64_t epoch;         /* the last that was chosen */
    uint64_t answered;      /* bit i: operation i has its outcome */
    uint64_t void_ops;      /* it was told that nothing has changed */
    uint64_t chosen;        /* the last row of which a proposer knows that */
    cake__ballot_t removed; /* the greatest of a row that was collected */
    cake__ballot_t deleted; /* what the collector asks about */
    uint64_t floors[CAKE__VOTERS_MAX];
    mover_t mover;
    successor_t successor;
    unsigned reverts;
    acceptor_t acceptors[ACCEPTORS];
    unsigned retries; /* so many more rounds may begin again */
    unsigned op_count, call_count, message_count;
    node_t nodes[NODES];
    op_t ops[OPS_MAX];
    call_t calls[CALLS_MAX];
    message_t messages[MESSAGES_MAX];
} world_t;

/* ---- world.c ---- */

typedef struct known_row {
    cake_slice_t bytes;
    cake__paxos_row_t is;
    row_id_t base; /* that it was made of */
} known_row_t;

void world_init(world_t *world, unsigned acceptors); /* forgets the rows and configurations of all worlds before */
const known_row_t *row_at(uint64_t id);
row_id_t row_id(cake_slice_t bytes, row_id_t base);
uint64_t value_of(uint64_t row);
cake__configuration_t *configuration_at(uint64_t epoch);
int voter_in(uint64_t epoch, unsigned acceptor); /* -1: none */
void post(world_t *world, message_t message);    /* lost if there is no room */
void post_to(world_t *world, cake__voters_t voters, message_t message);
message_t take_message(world_t *world, unsigned at);
void deliver(world_t *world, const message_t *message, bool write_fails);

/* ---- acceptors.c ---- */

void acceptor_receive(world_t *world, const message_t *message, bool write_fails);
void acceptor_crash(world_t *world, unsigned at, bool failed_turns_up);
void acceptor_make_room(world_t *world, unsigned at, uint64_t gone); /* gone: of rows of other keys */

/* ---- nodes.c ---- */

unsigned op_new(world_t *world, cake__paxos_change_t change, uint64_t expected_value);
/* via: the node that it is forwarded to, or NOBODY. Returns the call, or NOBODY if there is no room. */
unsigned call_begin(world_t *world, unsigned op, unsigned node, unsigned via);
unsigned call_begin_move(world_t *world, bool needs_row);  /* Starts the mover's read of the row. */
void call_wake(world_t *world, unsigned at, unsigned via); /* it has waited long enough for what it waits for */
void call_fail(world_t *world, unsigned at);
void collect_begin(world_t *world, unsigned acceptor);
void node_receive(world_t *world, const message_t *message);
void node_learn(world_t *world, unsigned at, uint64_t epoch);
void node_again(world_t *world, unsigned at);
void node_crash(world_t *world, unsigned at, uint64_t clock);

/* ---- mover.c ---- */

void mover_begin(world_t *world, unsigned wanted); /* bit i: acceptor i */
void mover_list(world_t *world);
void mover_receive(world_t *world, const message_t *message);
void mover_go_on(world_t *world);

/* ---- successor.c ---- */

/* Runs one round. The epoch ends if that round is the first to learn a decision. */
void successor_propose(world_t *world, proposal_t proposal);

/* ---- check.c ---- */

void expect(world_t *world, bool holds, const char *otherwise);
void check_acceptor(world_t *world, const acceptor_t *before, const acceptor_t *after);
void check_chosen(world_t *world, row_id_t row);
void check_outcome(world_t *world, const call_t *call);
void check_history(world_t *world);

/* ---- schedule.c, directed.c, explore.c: each returns what was broken, or NULL ---- */

typedef struct totals {
    uint64_t ops, answered, collected, changes, reverts, overflowed, states;
} totals_t;

extern bool is_traced;
const char *run_schedule(uint64_t seed, totals_t *totals);
extern const unsigned directed_count;
const char *run_directed(unsigned number);
const char *case_name(unsigned number); /* NULL: there are no more */
const char *explore(unsigned number, totals_t *totals);

#endif
