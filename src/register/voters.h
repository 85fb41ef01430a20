/* voters.h tells the layers above which nodes vote, and which nodes are leaving. choice.c and decommission.c implement
 * the functions, which run on the event loop thread. */
#ifndef CAKE_REGISTER_VOTERS_H
#define CAKE_REGISTER_VOTERS_H

#include "register/record.h"

/* The name of the consistent Redis databases, which follow the voters. */
#define CAKE__DATABASE_GROUP   "datacake.redis"
#define CAKE__SHARD_PREFIX     "datacake.shard." /* The group name of every shard begins with this text. */
#define CAKE__REPLACE_AFTER_MS 300000u

/* Returns how long a voter may be down, or 0 if the timers of version 0.3.0 apply. */
static inline uint64_t cake__replace_after_ms(const cake_registers_t *registers)
{
    const uint64_t chosen_ms = cake__min_u64(registers->options.replace_after_ms, CAKE__TIME_MAX_MS);
    return registers->has_patience ? 0 : chosen_ms != 0 ? chosen_ms : CAKE__REPLACE_AFTER_MS;
}

typedef struct cake__voter_facts {
    bool is_voter;
    bool awaits_vote;       /* The node is joining the voters, or the coordinator is about to add it. */
    bool has_previous_disk; /* The quorum still counts a previous disk of this node. */
    bool is_draining;       /* An operator is removing the node, which still serves. */
    bool is_removed;        /* The node has left the cluster, and its data must not be used again. */
    unsigned count;         /* This many voters exist. A change counts once it is complete. */
    unsigned wanted;        /* This many voters would exist if the cluster had enough nodes. */
    unsigned possible;      /* The coordinator wants this many voters on the present nodes. */
    unsigned replicas;      /* An operator has set this count with datacake replicas, unless it is 0. */
} cake__voter_facts_t;

cake__voter_facts_t cake__voter_facts(cake_registers_t *registers);

/* Returns whether the node is a voter, or will be one after the change that is running. */
bool cake__is_voter(const cake_registers_t *registers, uint16_t node_id);
bool cake__has_majority(const cake_registers_t *registers);
/* Returns whether the voters are changing, or may have to because a voter is down. */
bool cake__voters_are_unsettled(cake_registers_t *registers);
/* Returns a number that changes whenever the voters, their liveness or the decommissions change. */
uint64_t cake__voters_stamp(const cake_registers_t *registers);

typedef struct cake__voter_forecast {
    unsigned count, alive;
} cake__voter_forecast_t;

/* Returns the voters that would remain without the node and without those that are already leaving. */
cake__voter_forecast_t cake__voters_without(cake_registers_t *registers, uint16_t node_id);
/* Returns the number of live nodes that could vote immediately. */
unsigned cake__voter_candidates(cake_registers_t *registers);

/* Returns the node's decommission, or NULL if the record has none or the node has joined again. */
const cake__decommission_t *cake__decommission_of(const cake_registers_t *registers, uint16_t node_id);
/* Returns whether the node is draining or has been removed, by the record or by the store. */
bool cake__is_departing(const cake_registers_t *registers, uint16_t node_id);
bool cake__may_shrink(const cake_registers_t *registers, uint16_t node_id);
/* Starts a change to these voters, unless this node is carrying out another one. An operator's order replaces it. */
void cake__order_suggest(cake_registers_t *registers, const uint16_t *ids, size_t count);
/* Lets the votes of all removed nodes end without successors, and returns whether that has changed the record. A quorum
 * that shrinks must drop those nodes, because its remaining voters could otherwise lack a live majority. */
bool cake__confirm_removals(const cake_registers_t *registers, cake__record_t *record);
/* The groups report regularly whether this node has replicas, which keep a draining node in the cluster. */
void cake__decommission_note_replicas(cake_registers_t *registers, bool has_replicas);

#endif
