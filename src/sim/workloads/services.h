/* services.h is the built-in workload that tests shard services. It extends the workload of store_shards.h.
 *
 *   services.c          the service, whose callbacks fail, are slow or hang, and whose states get lost
 *   service_clients.c   the calls, and the writes to two further keyspaces with hot keys, TTLs and drops
 *   service_operator.c  the moves, restarts and drains of the checker "availability"
 *   check_services.c    the checkers "answers" and "states"
 *
 * Every node runs the service on every keyspace of the run. A state and its answer list keys and timestamps. */
#ifndef CAKE_SIM_WORKLOADS_SERVICES_H
#define CAKE_SIM_WORKLOADS_SERVICES_H

#include <stdio.h>

#include <datacake/services.h>

#include "sim/workloads/store_shards.h"

#define CAKE__SERVICE_NAME   "list"
#define CAKE__HOT_KEYSPACE   "hot"   /* This keyspace is sharded. */
#define CAKE__PLAIN_KEYSPACE "plain" /* This keyspace is not sharded, and follows the observed spaces in all arrays. */
#define CAKE__SERVED_MAX     (CAKE__OBSERVED_SPACES_MAX + 1)
#define CAKE__HOT_KEYS       12u

typedef struct cake__listed_key {
    cake_hlc_t timestamp;
    uint8_t len;
    char bytes[119];
} cake__listed_key_t;

/* The keys are in ascending order. */
typedef struct cake__key_list {
    cake__listed_key_t *keys;
    size_t count, capacity;
    cake__buf_t position;
} cake__key_list_t;

/* A listing is the state of one shard on one machine. It outlives the processes of that machine. */
typedef struct cake__listing {
    struct cake__served *served;
    cake__key_list_t latest, synced; /* A crash may fall back to the second list. */
    bool exists, is_open, is_inside;
    cake_gate_t *sleeper; /* A callback waits at this gate, unless the pointer is NULL. */
} cake__listing_t;

typedef struct cake__served {
    cake__trial_node_t *node;
    cake__listing_t shards[CAKE__SPACE_SHARDS_MAX];
} cake__served_t;

struct cake__service_host {
    bool has_service;
    cake__served_t spaces[CAKE__SERVED_MAX];
};

/* This struct holds what the clients know about a key of their own keyspaces. */
typedef struct cake__hot_key {
    cake_hlc_t floor;   /* A quorum has acknowledged this timestamp. */
    cake_hlc_t removed; /* This is the greatest timestamp of a delete, a drop or a write with a TTL. */
    unsigned removing;  /* This many such writes are running, or have an unknown timestamp. */
} cake__hot_key_t;

typedef struct cake__service_call {
    cake__list_t link;
    cake__trial_node_t *node;
    uint32_t starts; /* The node had started this often. */
    uint32_t space;
    uint8_t center;
    uint64_t issued_ns;
    cake_shard_call_t spec;
    int key; /* The call goes to the shard of this key, unless the number is -1. */
    bool is_running, must_succeed;
    cake_hlc_t floors[]; /* The answers must have at least these timestamps of the keys. */
} cake__service_call_t;

/* A call counts as a read of each key. */
static inline void cake__call_as_read(const cake__service_call_t *call, uint32_t key, cake__op_t *out)
{
    *out = (cake__op_t){.trial = call->node->trial,
                        .level = (uint8_t)call->spec.level,
                        .center = call->center,
                        .keyspace = (uint16_t)call->space,
                        .keys = {(uint16_t)key},
                        .issued_ns = call->issued_ns};
}

struct cake__trial_services {
    uint32_t hot_space, plain_space;
    uint32_t version, threads;
    bool has_keys, has_drops;
    double failure_rate, slow_rate, hang_rate; /* These are the chances for each callback during the faults. */
    uint32_t lacking_share, loss_share;        /* These percentages of the starts lack the service, or lose a state. */
    uint32_t write_ms, call_ms;
    bool is_calm; /* The checker "availability" is running. */
    cake__hot_key_t keys[2][CAKE__HOT_KEYS];
    cake__list_t calls, writes;
};

static inline uint32_t cake__services_below(cake__trial_t *trial, uint64_t bound)
{
    return (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_WORKLOAD, bound);
}

/* Returns the number of keys that a call to this space checks. */
static inline uint32_t cake__served_key_count(const cake__trial_t *trial, uint32_t space)
{
    return space >= trial->services->hot_space ? CAKE__HOT_KEYS : space < trial->plan.keyspaces ? trial->plan.keys : 0;
}

/* Every third hot key is too long for its ID, so that its expiry needs a read. */
static inline cake_slice_t cake__served_key(const cake__trial_t *trial, uint32_t space, uint32_t key, char out[64])
{
    if (space < trial->services->hot_space)
        return cake__slice(out, cake__key_text(trial, key, out));
    return cake__slice(out,
                       (size_t)snprintf(out, 64, key % 3 == 0 ? "%u-longer-than-an-id-can-hold" : "%u", (unsigned)key));
}

static inline const char *cake__served_keyspace(const cake__trial_t *trial, uint32_t space)
{
    return space == trial->services->plain_space ? CAKE__PLAIN_KEYSPACE : trial->shards->spaces[space].name;
}

static inline unsigned cake__served_shards(const cake__trial_t *trial, uint32_t space)
{
    return space == trial->services->plain_space ? 1 : trial->shards->spaces[space].shard_count;
}

/* ---- services.c. These functions do nothing in other workloads, unless a comment says otherwise. ---- */

void cake__services_plan(cake__trial_t *trial); /* The keyspace CAKE__HOT_KEYSPACE is the last observed space. */
int cake__services_open(cake__trial_node_t *node);
void cake__services_heal(cake__trial_node_t *node); /* Adds the service to a node that lacks it. Time passes. */
/* The process is about to crash. In a user's workload, the function closes the open states. */
void cake__services_crash(cake__trial_node_t *node);
void cake__services_free_node(cake__trial_node_t *node);
void cake__services_free(cake__trial_t *trial);

/* ---- service_clients.c ---- */

/* The clients run during the faults, or while is_calm is set. */
void cake__service_clients_start(cake__trial_t *trial);
void cake__service_clients_free(cake__trial_t *trial);

/* ---- check_services.c ---- */

void cake__check_shard_answers(const cake__service_call_t *call, int err, const char *message,
                               const cake_shard_answer_t *const *answers, size_t count);
bool cake__are_states_equal(cake__trial_t *trial, char *why, size_t size);

/* ---- service_operator.c ---- */

/* Moves shards, restarts nodes and drains one node while clients call the service. Time passes. */
void cake__check_service_availability(cake__trial_t *trial);

#endif
