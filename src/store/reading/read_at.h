/* read_at.h declares the state of a read with a consistency level, which read_at.c, read_repair.c and the replica sets
 * share. */
#ifndef CAKE_STORE_READ_AT_H
#define CAKE_STORE_READ_AT_H

#include "node/level.h"
#include "store/documents/task.h"
#include "store/sending/origin.h"
#include "store/common/replica_set.h"

typedef struct {
    cake_record_t record;
    cake__value_t value; /* the value itself is allocated */
    uint16_t node_id;    /* who answered so */
    bool is_known;
} cake__newest_t;

typedef struct cake__read_at {
    cake_post_t post;
    cake_work_t work;
    cake__task_t repair; /* of this node's own copy */
    cake_timer_t timer, again_timer, slow_timer;
    cake_store_t *store;
    const cake__read_quorum_t *quorum;
    /* If this is set, the place of an asked node is its position in the layout of `epoch`. */
    struct cake__store_shard *shard;
    uint64_t epoch;
    cake_consistency_t level;
    cake_done_fn done;
    void *arg;
    int err;
    bool is_over; /* atomic: the thread that reads looks, too */
    bool is_late, has_doubted;
    bool is_early;   /* A member has not yet learned that its responses count. */
    bool is_drifted; /* a replica has answered with a stamp that is too far ahead */
    bool is_current; /* this node could count (settle.h) when it read its own copy */
    bool lacks_data; /* it had not caught up with its cluster: only at level none */
    bool is_reading; /* from this node's storage: meanwhile what follows belongs to the thread that reads */
    bool is_here;    /* best is on this node now; false if it was refused, as before joining */
    uint32_t running, responses, required;
    uint32_t registry; /* hash of the replicas that the nodes were chosen from */
    uint32_t round;    /* how many times nodes were chosen */
    cake_id_t id;
    cake__newest_t best;
    cake__origin_t origin; /* of best, when this node's own copy is repaired */
    struct asked {
        uint16_t node_id;
        bool has_answered, has_failed;
        bool has_nothing;  /* of the document, not even a tombstone */
        size_t place;      /* in the tally: others with the same one may answer instead */
        bool is_outside;   /* as it said with its answer */
        uint32_t registry; /* hash of the replicas that it knew when it answered */
        cake_dot_t dot;
    } * asked;          /* [0] is this node */
    size_t asked_count; /* first as many as the level takes, then those asked in the place of others */
    size_t asked_capacity;
    cake__tally_t tally; /* of the answers of others */
    size_t size;         /* of the block */
    size_t keyspace_len, key_len;
    char names[]; /* keyspace, then key */
} cake__read_at_t;

static inline cake_slice_t cake__read_at_keyspace(const cake__read_at_t *read)
{
    return cake__slice(read->names, read->keyspace_len);
}

static inline bool cake__read_at_is_barrier(const cake__read_at_t *read)
{
    return read->key_len == 0;
}

/* Drops one of the references that `running` counts, and frees the read with the last one. */
void cake__read_at_release(cake__read_at_t *read);

/* Writes the newest response to the replicas that have responded with an older version. */
void cake__read_repair(cake__read_at_t *read);

extern const cake__read_quorum_t cake__all_nodes_read; /* quorum.c */

/* The next functions connect read_at.c and read_answer.c with barrier.c. */

void cake__barrier_put_context(cake_store_t *store, cake_slice_t keyspace, cake__buf_t *out);
/* Returns 0 if the local copy covers the context of the node at this index of read->asked, or an error. After
 * CAKE__BARRIER_WAITS, *context is empty, and cake__read_at_take_context follows unless the round ends first. */
#define CAKE__BARRIER_WAITS 1
int cake__barrier_await(cake__read_at_t *read, size_t index, cake__context_t *context);
void cake__read_at_take_context(cake__read_at_t *read, size_t index, int err);
/* Works like `explain` of a replica set, for a barrier on an unsharded keyspace. */
void cake__barrier_explain(const cake__read_at_t *read, cake_result_t *result, char text[CAKE__SHARD_TEXT_MAX]);

/* The replica sets use the remaining functions. */

/* Sends the question to the node at this index of read->asked. Returns 0 or an error. */
int cake__read_at_ask(cake__read_at_t *read, size_t index);
/* Returns NULL if the round has not asked this other node. */
struct asked *cake__read_at_find_asked(const cake__read_at_t *read, uint16_t node_id);
/* Starts another round after a short pause. */
void cake__read_at_ask_again(cake__read_at_t *read);
/* Calls `widen` of the quorum after a part of the timeout. */
void cake__read_at_watch_slow(cake__read_at_t *read);
/* Returns whether a response counts toward the level. */
bool cake__read_at_takes_answer(const cake__read_at_t *read, uint32_t registry, bool is_outside);
/* Returns whether the newest response is a document that another replica does not know. */
bool cake__read_at_is_contested(const cake__read_at_t *read);
/* Reports the newest response or the error to the caller, unless the read has already ended. It may free the read,
 * unless the caller holds a reference. */
void cake__read_at_finish(cake__read_at_t *read, int err);

#endif
