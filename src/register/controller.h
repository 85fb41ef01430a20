/* controller.h: forms the set of acceptors and changes it, automatically or on request.
 *
 * The configuration of epoch e + 1 is the value of a register that is written once, by the acceptors of epoch e. That
 * of the first epoch is written by all nodes.
 *
 *   none --forming.c--> {old} --propose--> {old, new} --moving.c, propose--> {new}
 *
 * If the new voters lose their majority, the joint epoch is *reverted*: its successor is {old} again. A majority of the
 * old voters may decide that alone, because every quorum of the joint epoch contains such a majority. For the same
 * reason, the old voters have every chosen row, and their round finds {new} if that successor has been chosen already.
 *
 * Any number of nodes may be at it at once, and any may die at it: the next one goes on. */
#ifndef CAKE_REGISTER_CONTROLLER_H
#define CAKE_REGISTER_CONTROLLER_H

#include "register/link.h"
#include "register/repair.h"
#include "register/voters.h"

/* Waits are counted in ticks, not by a clock: a node that was paused has not watched anybody meanwhile. */
#define CAKE__PATIENCE_TICKS 60u

#define CAKE__SUCCESSOR_NAME_LEN 14u
#define CAKE__GROUPS_KEY         "datacake.groups" /* A node with groups publishes this name. */

typedef struct cake__wanted {
    cake__voter_entry_t voters[CAKE__ACCEPTORS_MAX];
    unsigned count;
} cake__wanted_t;

/* Of an operator. */
typedef struct cake__order {
    cake__wanted_t wanted;
    uint64_t moved_ns;
    int err;
    char message[CAKE_REGISTER_MESSAGE_MAX];
    void (*ended)(struct cake__order *order); /* may be NULL */
} cake__order_t;

typedef struct cake__forming {
    cake__voter_entry_t *nodes; /* all that have registers; NULL: it is not at it */
    size_t count, under_way;
    bool is_accepting, has_failed, is_refused;
    cake__ballot_t ballot, newest;
    cake__configuration_t configuration;
} cake__forming_t;

/* What one voter has of a page of rows, and then what it gets. */
typedef struct cake__load {
    cake_registers_t *registers;
    cake__buf_t bytes;
    size_t count; /* of the items */
} cake__load_t;

typedef struct cake__moving {
    uint64_t epoch; /* that the rest is of */
    char after[CAKE__NAME_MAX], until[CAKE__NAME_MAX];
    size_t after_len, until_len; /* of the page; until 0: it is the last */
    bool is_done, is_copying, has_failed;
    size_t under_way;
    cake__voters_t answered;
    cake__voters_t listed; /* These voters have listed the current page. */
    uint64_t floor, gone;
    cake__load_t loads[CAKE__VOTERS_MAX];
} cake__moving_t;

typedef struct cake__choice {
    unsigned calm_ticks; /* This counts the ticks since the configuration changed. */
    unsigned away_ticks[CAKE__VOTERS_MAX], lost_ticks[CAKE__VOTERS_MAX];
    uint64_t joint_epoch; /* This is the latest joint epoch that the node has seen. */
    unsigned count;       /* This is the number of voters after the latest change. */
    /* If that change added no voter, it may have left nodes out deliberately. The hold lasts while the record has the
     * same counts. */
    bool is_held;
    unsigned held_ticks, held_counts;
    uint64_t own_epoch; /* This node has proposed this epoch as the coordinator, so the change is no order. */
} cake__choice_t;

typedef struct cake__leaving {
    cake_timer_t timer;
    bool have_groups_reported; /* The groups have reported their replicas since the registers were opened. */
    bool has_left;
} cake__leaving_t;

typedef struct cake__controller {
    cake_watch_t *membership;
    cake_deferred_t renew;
    cake__voters_t alive, dead, lost; /* view.c; who is in none of them may be there */
    bool is_published;

    cake_timer_t tick, step;
    bool is_wanted, is_busy;
    bool has_client; /* A call that is not private has found no acceptors. */
    cake__record_copy_t copy;
    cake__choice_t choice;
    cake__leaving_t leaving;
    cake__order_t *order;
    cake__order_t suggestion; /* The node gives this order itself, and an operator's order replaces it. */
    uint64_t suggested_epoch; /* The suggestion applies only to the configuration with this epoch. */
    uint64_t proposed_epoch;
    bool is_reverting;      /* The latest proposal reverts a joint epoch. */
    bool may_have_proposal; /* This node or an earlier coordinator may have left a proposal undecided. */
    unsigned rivals_met;    /* tries to form a set that were refused */
    cake__repair_t repair;
    cake__forming_t forming;
    cake__moving_t moving;
} cake__controller_t;

static inline uint64_t cake__controller_tick_ms(const cake_registers_t *registers)
{
    return cake__max_u64(1, registers->options.patience_ms / CAKE__PATIENCE_TICKS);
}

/* A rescue starts a new range of epochs, which is above every epoch that the lost acceptors can have reached. */
static inline uint64_t cake__rescue_epoch(uint64_t lost_epoch, uint16_t node_id)
{
    return ((lost_epoch >> 32) + 1) << 32 | (uint64_t)node_id << 16;
}

/* Returns a number that identifies the latest rescue up to an epoch, by its count and its node. */
static inline uint64_t cake__rescue_of(uint64_t epoch)
{
    return epoch >> 16;
}

static inline bool cake__is_rescue_epoch(uint64_t epoch)
{
    return epoch >> 32 != 0 && (uint16_t)epoch == 0;
}

int cake__controller_start(cake_registers_t *registers);
void cake__controller_stop(cake_registers_t *registers);
void cake__controller_renew(cake_registers_t *registers);                 /* the configuration is another */
void cake__controller_go_on(cake_registers_t *registers, bool has_moved); /* what it was busy with has ended */
cake_slice_t cake__successor_name(uint64_t epoch, char out[CAKE__SUCCESSOR_NAME_LEN]);
cake__wanted_t cake__acceptors_at_once(cake_registers_t *registers); /* that it would choose; count 0: no memory */

/* orders.c: cake_registers_change on the loop, without its wait. After 0 the order is borrowed until it has ended. */
int cake__order_give(cake_registers_t *registers, const uint16_t *ids, size_t count, cake__order_t *order);

/* forming.c applies the rule of node/bootstrap.h to registers that have no voters and are not manual. */
cake__bootstrap_status_t cake__forming_status(cake_registers_t *registers);
/* Returns whether this node should choose the first voters now. If it must wait, the controller's next step is
 * armed. */
bool cake__forming_is_due(cake_registers_t *registers);

/* Both end with cake__controller_go_on, maybe at once. */
void cake__forming_begin(cake_registers_t *registers, const cake__wanted_t *wanted);
void cake__moving_page(cake_registers_t *registers);

/* choice.c decides which nodes should vote. A result with the count 0 means that nothing is to be done. */
bool cake__is_coordinator(const cake_registers_t *registers);
cake__wanted_t cake__choose_voters(cake_registers_t *registers);
/* Returns whether the node could take a vote that shares a failure domain with other votes. */
bool cake__may_relieve_voter(cake_registers_t *registers, uint16_t node_id);
/* Returns whether the current joint epoch should be reverted, and its old voters are able to do that. */
bool cake__should_revert(const cake_registers_t *registers);
void cake__choice_tick(cake_registers_t *registers);
void cake__choice_renew(cake_registers_t *registers); /* The configuration has changed. */

/* decommission.c carries out the decommissions of the record. The function is also the callback of its own timer. */
void cake__decommissions_advance(void *arg);

#endif
