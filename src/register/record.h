/* record.h declares the cluster record, one register that holds the intents of the operators.
 *
 * The record changes only by compare-and-set. A node that has read or written it publishes its copy by gossip, and the
 * other nodes adopt the latest copy. The coordinator also reads the register regularly, because the writer may have
 * crashed before it could publish. All functions run on the event loop thread. */
#ifndef CAKE_REGISTER_RECORD_H
#define CAKE_REGISTER_RECORD_H

#include "node/features.h"
#include "register/registers.h"

#define CAKE__DECOMMISSIONS_MAX 64u

typedef enum cake__decommission_stage {
    CAKE__IS_DRAINING,  /* The node is running, gives up its votes, and then delivers its writes. */
    CAKE__IS_REMOVED,   /* The node has been drained, and must never use that disk again. */
    CAKE__IS_FORGOTTEN, /* The node was removed while it was down, and joins again if it returns. */
} cake__decommission_stage_t;

typedef struct cake__decommission {
    uint64_t storage; /* This number identifies the disk of the node's registers, unless the node is forgotten. */
    cake__decommission_stage_t stage;
    uint16_t node_id;
    bool may_shrink; /* The node's votes end even if no other node can take them. */
} cake__decommission_t;

/* In a recovery, the registers or a Raft group can lose nothing, their latest writes, or all of their data. */
typedef enum cake__extent { CAKE__LOST_NOTHING, CAKE__LOST_WRITES, CAKE__LOST_ALL } cake__extent_t;

/* The plans of the shards record their own losses, with the hash slots. */
typedef struct cake__recorded_losses {
    uint64_t time_ms;            /* The latest recovery has recorded a loss at this Unix time, unless it is 0. */
    uint8_t registers, database; /* Each is a cake__extent_t. The database is the home group. */
    uint16_t rescued_groups;     /* This many other groups or shards have continued from one replica. */
    uint16_t emptied_groups;     /* This many groups of programs have started again empty. */
} cake__recorded_losses_t;

typedef struct cake__record {
    uint8_t replicas;          /* An operator has chosen this number of voters, unless it is 0. */
    uint8_t database_replicas; /* The database was created with this count. If it is not 0, it follows the voters. */
    bool is_paused;            /* An operator has stopped the moves that only improve the placement of data. */
    cake__recorded_losses_t losses;
    uint8_t count;
    cake__decommission_t decommissions[CAKE__DECOMMISSIONS_MAX]; /* The oldest decommission is first. */
} cake__record_t;

/* This struct is a node's copy of the record. */
typedef struct cake__record_copy {
    cake__record_t record;
    uint64_t set, rescue; /* Versions are comparable only within one set of voters, and between two rescues. */
    uint64_t version;
    uint64_t read_ns; /* This node's latest successful read began at this time, or 0. */
    unsigned call_count;
    bool is_known, is_unpublished;
} cake__record_copy_t;

typedef void (*cake__record_fn)(int err, void *arg);

/* Returns this node's copy, which is empty while the record is unknown. */
const cake__record_t *cake__record(const cake_registers_t *registers);
bool cake__record_is_known(const cake_registers_t *registers);

/* Both functions update this node's copy, and then call fn, unless they return an error. */
int cake__record_read(cake_registers_t *registers, cake__record_fn fn, void *arg);
/* fn receives CAKE_ECONFLICT if this node's copy was outdated. */
int cake__record_write(cake_registers_t *registers, const cake__record_t *next, cake__record_fn fn, void *arg);
/* Reads the record in the background if next is NULL, and otherwise writes it. A running call prevents both. */
void cake__record_sync(cake_registers_t *registers, const cake__record_t *next);
/* Adopts the copies that other nodes have published, and discards a copy from before a rescue. */
void cake__record_hear(cake_registers_t *registers);
/* Returns a live member with registers that has not published this node's copy or a newer one, or 0. */
uint16_t cake__record_find_lagging_node(const cake_registers_t *registers);

/* Decodes the value of the register. Returns false if it is invalid. */
bool cake__record_decode(cake_slice_t value, cake__record_t *record);

/* Returns NULL if the record has no decommission of the node. */
const cake__decommission_t *cake__record_find(const cake__record_t *record, uint16_t node_id);
void cake__record_remove(cake__record_t *record, uint16_t node_id);
/* A full record drops its oldest finished decommission. Returns false if all decommissions are draining. */
bool cake__record_put(cake__record_t *record, cake__decommission_t decommission);

#define CAKE__RECORD_NAME           "\1record\0r" /* No keyspace has such a name. */
#define CAKE__RECORD_OBSTACLE_BYTES 128u
/* Returns whether a member is too old to honor the record, and then writes the reason to why. */
bool cake__record_needs_upgrade(const cake_registers_t *registers, char why[CAKE__RECORD_OBSTACLE_BYTES]);
/* Does the same for a part of the record that requires a later feature. */
bool cake__record_lacks_feature(const cake_registers_t *registers, cake__feature_t feature,
                                char why[CAKE__RECORD_OBSTACLE_BYTES]);

#endif
