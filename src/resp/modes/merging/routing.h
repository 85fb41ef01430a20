/* routing.h: how the client's node runs commands on a database whose keyspace is sharded.
 *
 *      routing.c   the mode: which commands it claims, and when   split.c    commands become pieces of a scatter
 *      scatter.h   batches on their way to the shards             gather.c   the replies of pieces become one reply
 *      probes.c    the numbers that WAIT and INFO need
 *
 * Every command on keys is forwarded, even if this node is a voter of the shard (shard_dbs.h). The client's node checks
 * the commands and counts them. The voter checks only the commands within scripts and transactions.
 *
 * A session has at most one scatter. The scatter starts with the current command, and includes the following commands
 * of the pipeline. Each of them later passes through the dispatcher, and only takes its reply. */
#ifndef CAKE_RESP_MODES_MERGING_ROUTING_H
#define CAKE_RESP_MODES_MERGING_ROUTING_H

#include "resp/modes/merging/scatter.h"

typedef struct cake__routing_session {
    cake__scatter_t *scatter;
    uint64_t copy_id;    /* The watched keys have been read from this copy of their shard. */
    cake__map_t writes;  /* The map has the last write through each voter of each shard, until all voters have it. */
    cake__list_t by_age; /* The list has the same writes, and starts with the oldest one. */
    bool has_lost_write; /* There was no memory to remember a write. */
    bool is_uninformed;  /* The session depends on a silent or lost shard, and is closed after its scatter. */
    int64_t replicas;    /* So many replicas, besides one, are known to have all those writes. */
} cake__routing_session_t;

extern const cake__mode_t cake__routing_mode;

/* ---- routing.c --------------------------------------------------------------------------------------------------- */

/* Returns the keyspace if the database is sharded, and otherwise NULL. The number may be CAKE__NO_DB. */
cake__sharded_t *cake__sharded_db(const cake__resp_context_t *context, unsigned db);
/* Returns whether a command other than EXEC has to run on the shards. */
bool cake__is_routed(const cake__resp_call_t *call);

/* ---- split.c. A function that returns false has replied with an error. ------------------------------------------- */

/* Adds the current command to the scatter, and as many of the following ones as possible. */
bool cake__split_pipeline(cake__scatter_t *scatter, cake__resp_call_t *call);
bool cake__split_transaction(cake__scatter_t *scatter, cake__resp_call_t *exec);
/* Checks a command that is about to run within a script or transaction of a sharded database. */
bool cake__fits_slot(cake__resp_call_t *call);

/* ---- gather.c ---------------------------------------------------------------------------------------------------- */

/* Takes the pieces of the current command, and replies. */
void cake__gather_replies(cake__scatter_t *scatter, cake__resp_call_t *call, size_t pieces);

/* ---- probes.c ---------------------------------------------------------------------------------------------------- */

/* Implements `prepare` of cake__mode_t. */
bool cake__probes_prepare(const cake__resp_call_t *call);
/* Remembers a write for WAIT. */
void cake__probes_note_write(cake__session_t *session, cake__store_shard_t *shard, cake_dot_t dot, uint16_t voter);
void cake__probes_note_flush(cake__session_t *session, cake__sharded_t *keyspace);
/* Returns the highest number that WAIT may report. */
int64_t cake__probes_replicas(const cake__session_t *session);
void cake__probes_free(cake__session_t *session);

#endif
