/* register: the registers of a node, an extension beside the store. It drives the steps of src/paxos, for all keys at
 * once. docs/internals/paxos.md has the rules.
 *
 *   a call        api.c ──> call.c ──┬─> read.c      asks all acceptors; waits for a change
 *                                    ├─> forward.c   to the key's proposer, if that is another node
 *                                    └─> key.c       rounds, for all changes that wait for a key
 *   between nodes link.c (outboxes, questions), exchange.c (one call and its answer), wire.c, rollback_guard.c
 *   an acceptor   serve.c (takes requests) ──lane──> disk.c (rules, rows, one sync for all), cleanups.c (leases,
 *                 deletes), acceptor_status.c (its place in the set)
 *   the set       view.c (which nodes are up, which configuration holds), forming.c, moving.c, controller.c, choice.c,
 *                 orders.c (of operators), repair.c (catching up), record.c and decommission.c (operators' intents)
 *   on top        lock.c, list.c (the keys of a keyspace), shard_planner.c (the shards of the store)
 *
 * All of it runs on the loop, but for disk.c. */
#ifndef CAKE_REGISTER_REGISTERS_H
#define CAKE_REGISTER_REGISTERS_H

#include <datacake/registers.h>

#include "node/node.h"
#include "register/wire.h"

#define CAKE__REGISTERS "datacake.registers" /* the extension, its service, and what it publishes */

/* Healthy acceptors and groups respond within this time. A slower call may be dropped if its caller has gone. */
#define CAKE__DELAYED_MS 1000u

/* What this node is to the set. It is on disk before an acceptor's answer rests on it. */
typedef struct cake__acceptor_status {
    uint64_t storage; /* random; another one for a copy */
    uint64_t since;   /* of the voter whose rows the storage has, which it may only be a copy of; 0: it has none */
    bool is_stopped;  /* it has met an earlier set */
    cake__configuration_t configuration; /* the latest that it knows to be chosen */
    /* The storage ID is not on disk yet. Only the acceptor status of another node has this information. */
    bool is_unstored;
} cake__acceptor_status_t;

struct cake_registers {
    cake_node_t *node;
    cake_env_t *env;
    const cake_alloc_t *alloc;
    cake_registers_options_t options;
    bool has_patience; /* The program has set options.patience_ms. */
    cake__callers_t callers;

    cake__acceptor_status_t acceptor_status;
    uint64_t run;     /* of ballots */
    uint64_t highest; /* the greatest number of a ballot that it has used or heard of */

    struct cake__register_calls *calls;
    struct cake__links *links;
    struct cake__serving *serving;
    struct cake__cleanups *cleanups;
    struct cake__controller *controller;
    struct cake__shard_planner *shard_planner;
    cake__list_t locks;
    cake_registers_state_t counts;

    bool is_repair_disabled; /* Tests set this member to keep the acceptors different (repair.h). */
    bool was_forming;        /* The node stopped after it had accepted the first voters, and before their commit. */
    bool is_founder;         /* This run of the node has been asked to form the first acceptors. */
    bool has_replicas;       /* The groups of this node had replicas at their last report. This member is stored. */
    bool is_stopping;
    size_t pending; /* callbacks that are still to come: calls to other nodes, work on lanes, the service */
};

static inline const cake__configuration_t *cake__configuration(const cake_registers_t *registers)
{
    return &registers->acceptor_status.configuration;
}

/* This node among the voters; -1: it is none. */
static inline int cake__own_voter(const cake_registers_t *registers)
{
    return cake__voter_find(cake__configuration(registers), registers->node->id, registers->acceptor_status.storage);
}

/* Any thread. It leaves no trace in the node's clock. */
static inline uint64_t cake__registers_time(const cake_registers_t *registers)
{
    uint64_t wall = cake_hlc_from_parts(cake__wall_ms(registers->env), 0);
    uint64_t last = cake_clock_last(&registers->node->clock);
    if (cake_clock_is_too_far_ahead(&registers->node->clock, cake_hlc_unix_ms(wall), last))
        last = 0; /* A document was once written with a wrong clock. */
    return cake__min_u64(cake__max_u64(wall, last), CAKE__PAXOS_CLOCK);
}

static inline cake__ballot_t cake__next_ballot(cake_registers_t *registers)
{
    registers->highest = cake__max_u64(registers->highest + 1, cake__registers_time(registers));
    return (cake__ballot_t){registers->highest, registers->run};
}

/* Runs fn on the loop, unless the registers are closing. */
int cake__registers_run(cake_registers_t *registers, cake__loop_fn fn, void *arg);
void cake__locks_free(cake_registers_t *registers);

/* The library's own layers can set these options in addition to those of a request. */
typedef struct cake__register_extras {
    /* A rescue can empty a register, after which an older compare-and-set would succeed although it has already lost.
     * A call with this flag ends with a rescue, and is never forwarded, because another node could run it afterward. */
    bool ends_with_rescue;
    /* The name of the keyspace may begin with the byte 2, so that no client can read, list or change the register. The
     * statistics omit such a call. */
    bool is_private;
    /* Once the change has been sent, the call ignores is_abandoned, so that its caller learns the outcome. */
    bool awaits_outcome;
    uint64_t delayed_ns; /* The first call of is_abandoned is at this time. Default: after CAKE__DELAYED_MS. */
} cake__register_extras_t;

/* Works like cake_register_async. */
int cake__register_start(cake_registers_t *registers, const cake_register_request_t *request,
                         cake__register_extras_t extras, cake_register_fn fn, void *arg);
/* Works like cake_register_call, but the event loop thread polls is_canceled, which may be NULL. The result true ends
 * the call with CAKE_ENOTENOUGHNODES, unless its change has been sent. */
int cake__register_call_cancelable(cake_registers_t *registers, const cake_register_request_t *request,
                                   bool (*is_canceled)(void *arg), void *arg, cake_register_result_t *result);

#endif
