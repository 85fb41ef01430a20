/* catastrophe.h is the last phase of an operator's run (operator.h) if the faults include CAKE_SIM_CATASTROPHE.
 *
 *   catastrophe.c    destroys disks at a critical moment, and performs the recovery that the manual describes
 *   witnesses.c      has the clients, which write and read before, during and after the recovery
 *   check_absence.c  implements the checker "absence": no read misses an acknowledged write in silence
 *
 *      settled writes | further writes, moves and a storm | strike | outage | recover --confirm | final reads
 *
 * A *unit* is a set of replicas that keeps or loses its majority as a whole: the home group, a shard of the database, a
 * shard of the keyspace, or the unsharded store. A write is *settled* if all replicas had it before the storm began.
 *
 * The other clients have stopped, because their histories cannot express a partial loss. In a set of nodes, bit i
 * stands for the ID i + 1. */
#ifndef CAKE_SIM_CATASTROPHE_H
#define CAKE_SIM_CATASTROPHE_H

#include "sim/operator.h"
#include "sim/store_shards.h"

#define CAKE__DATABASE_WITNESSES 32u /* These keys come first. Clients append the numbers of their writes to them. */
#define CAKE__PAIRED_WITNESSES   12u /* Transactions use only the first keys, so no lock remains on the other keys. */
#define CAKE__WITNESSES          48u /* Each further key is a hash tag, and each write to it adds a document. */
#define CAKE__TESTIMONIES_MAX    6000u
#define CAKE__UNITS_MAX          64u

typedef struct cake__observed_unit {
    uint64_t voters;        /* These nodes were the voters at the first observation. */
    uint64_t holders;       /* These nodes were members at some time before the strike. */
    bool has_other_voters;  /* The voters have changed before the strike. */
    bool may_lose_majority; /* The victims were at least half of the voters at some time. */
} cake__observed_unit_t;

typedef struct cake__witness_key {
    char key[16];
    unsigned slot;
    uint32_t epoch; /* The bucket of the key had this epoch when the writes settled. */
    uint64_t units; /* This set has a bit for each shard that has owned the key since then. */
    bool has_moved;
} cake__witness_key_t;

/* This struct describes one request. A *tick* is a position in the real-time order of all requests and replies. */
typedef struct cake__testimony {
    struct cake__catastrophe *catastrophe;
    uint32_t number;
    unsigned witnesses[2]; /* The two keys differ only in a transaction. */
    bool is_write;
    uint32_t document; /* A read of the store looks for the document of this write. */
    cake__trial_node_t *node;
    uint32_t starts; /* This number identifies the process of the node. */
    uint32_t sent_tick;
    uint32_t known_ticks[2];  /* A reply has shown at this tick that the key has the write, unless the tick is 0. */
    uint32_t missed_ticks[2]; /* A reply has shown at this tick that the key has lost the write. */
    bool is_pending;
    char error[80]; /* The text is empty if the request has succeeded. */
    cake__pipeline_t *pipeline;
    cake__batch_t batch;
} cake__testimony_t;

typedef struct cake__catastrophe {
    cake__operator_run_t *run;
    cake__trial_t *trial;
    uint64_t gone;    /* These victims never return. */
    uint64_t erased;  /* These victims restart with empty disks. */
    uint64_t damaged; /* These victims lose the last rows of their WAL, but keep their stores. */

    cake__witness_key_t witnesses[CAKE__WITNESSES];
    cake__observed_unit_t database_units[CAKE__UNITS_MAX]; /* The index is the number of the shard. */
    cake__observed_unit_t store_units[CAKE__SPACE_SHARDS_MAX];
    cake__testimony_t *testimonies[CAKE__TESTIMONIES_MAX];
    uint32_t testimony_count;
    uint32_t first_pending; /* All earlier requests have ended. */
    uint32_t client_ms;     /* This is the mean time between two random requests. The value 0 pauses the clients. */
    uint32_t ticks;
    uint32_t settled_tick; /* This member and the next one are 0 until that moment. */
    uint32_t strike_tick;
    bool has_lost_names;  /* The survivors have restarted, and the registers have no majority to look up a group. */
    cake__buf_t listings; /* This string has the lists of losses that the operator has confirmed. */
    bool has_lost_shard;  /* A read has missed a write in a shard that has lost all its replicas. */
    cake_post_t orders[CAKE__TRIAL_NODES_MAX];
    uint32_t ordering_starts[CAKE__TRIAL_NODES_MAX]; /* This process of the node has not run its order yet. */
} cake__catastrophe_t;

static inline uint64_t cake__node_bit(uint16_t node_id)
{
    return UINT64_C(1) << (node_id - 1);
}

static inline bool cake__is_database_witness(unsigned witness)
{
    return witness < CAKE__DATABASE_WITNESSES;
}

/* witnesses.c */
/* Names the keys, and starts the timer of the clients. */
void cake__witnesses_start(cake__catastrophe_t *catastrophe);
/* Writes or reads every key once through the node, and waits for the replies. Returns the first request. */
uint32_t cake__witnesses_probe(cake__catastrophe_t *catastrophe, cake__trial_node_t *node, bool is_write);
/* Reads every document through a random member, and waits for the replies. Returns the first request. */
uint32_t cake__witnesses_read_documents(cake__catastrophe_t *catastrophe);
void cake__witnesses_free(cake__catastrophe_t *catastrophe);

/* check_absence.c */
/* Records which units own the keys, and which nodes hold those units, from the settled writes until the strike. */
void cake__observe_units(cake__catastrophe_t *catastrophe);
/* Returns whether every unit that may have the key has kept its majority. */
bool cake__has_kept_majority(const cake__catastrophe_t *catastrophe, unsigned witness);
/* Checks a read that has or has not found an earlier write to its key. */
void cake__check_presence(const cake__testimony_t *read, cake__testimony_t *write, bool is_found);

#endif
