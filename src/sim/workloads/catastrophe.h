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
 * The *strike* is the moment at which the disks are destroyed, and the *victims* are their nodes. A *witness*
 * is a key that the clients of this phase write and read, and a *testimony* is the record of one such request.
 *
 * The other clients have stopped, because their histories cannot express a partial loss. In a set of nodes, bit i
 * stands for the ID i + 1. */
#ifndef CAKE_SIM_WORKLOADS_CATASTROPHE_H
#define CAKE_SIM_WORKLOADS_CATASTROPHE_H

#include "sim/workloads/operator.h"
#include "sim/workloads/store_shards.h"

#define CAKE__DATABASE_WITNESSES 32u /* The first keys are in the database. A write appends its number. */
#define CAKE__PAIRED_WITNESSES   12u /* Transactions use only this many keys, so the others are never locked. */
#define CAKE__WITNESSES          48u /* The other keys are hash tags in the store. A write adds a document. */
#define CAKE__TESTIMONIES_MAX    6000u
#define CAKE__UNITS_MAX          64u

typedef struct cake__observed_unit {
    uint64_t voters;       /* These nodes were the voters when the writes had settled. */
    uint64_t holders;      /* These nodes were voters or learners at some time between then and the strike. */
    bool has_other_voters; /* The set of voters has changed in that period. */
    /* The strike may destroy the unit's majority, because at least half of its voters were victims at some time in that
     * period. The checker then allows the unit to lose writes. */
    bool may_lose_majority;
} cake__observed_unit_t;

typedef struct cake__witness_key {
    char key[16];
    unsigned slot;
    uint32_t epoch; /* The bucket of the key had this epoch when the writes settled. */
    uint64_t units; /* Bit N is set if shard N has owned the key since then, or was about to receive it. */
    bool has_moved; /* The bucket has moved to another shard since then, or has begun to move. */
} cake__witness_key_t;

/* This struct describes one request. A *tick* is a position in the real-time order of all requests and replies. */
typedef struct cake__testimony {
    struct cake__catastrophe *catastrophe;
    uint32_t number;
    unsigned witnesses[2]; /* The two keys differ only in a transaction. */
    bool is_write;
    uint32_t document; /* A read of the store looks for the document of this write. */
    cake__trial_node_t *node;
    uint32_t starts; /* The node had started this many times. Another count means that it has restarted. */
    uint32_t sent_tick;
    /* A write has one entry in these two arrays for each of its keys. The value 0 means "not yet". */
    uint32_t known_ticks[2];  /* At this tick, the write was first acknowledged, or was first returned by a read. */
    uint32_t missed_ticks[2]; /* At this tick, a later read first returned the key without the write. */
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
    uint32_t ticks;         /* This is the latest tick. */
    uint32_t settled_tick;  /* All replicas had all writes at this tick. The value 0 means "not yet". */
    uint32_t strike_tick;   /* The disks were destroyed at this tick. The value 0 means "not yet". */
    cake__buf_t listings;   /* This string has the lists of losses that the operator has confirmed. */
    bool has_lost_shard;    /* A read has missed a write in a shard that has lost all its replicas. */
    cake_post_t orders[CAKE__TRIAL_NODES_MAX]; /* Each post starts a move of buckets on the event loop of its node. */
    /* While a post is waiting, its entry is the start count of the node. Otherwise, the entry is 0. */
    uint32_t ordering_starts[CAKE__TRIAL_NODES_MAX];
} cake__catastrophe_t;

static inline bool cake__is_database_witness(unsigned witness)
{
    return witness < CAKE__DATABASE_WITNESSES;
}

/* witnesses.c */
/* Names the keys, and starts the timer of the clients. */
void cake__witnesses_start(cake__catastrophe_t *catastrophe);
/* Writes or reads every key once through the node, and waits for the replies. Returns the number of the first of these
 * requests. The next function returns such a number too. */
uint32_t cake__witnesses_probe(cake__catastrophe_t *catastrophe, cake__trial_node_t *node, bool is_write);
/* Reads every document through a random member, and waits for the replies. */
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
