/* queue.h: the calls of a handle that need a transaction.
 *
 *      any thread     a call is created and posted
 *      event loop     it waits until the earlier calls for its key that conflict with it are on the local disk
 *      reader thread  it runs in a transaction, which starts a write
 *      event loop     its callback receives the result
 *
 * Each call gets a write of its own, with its own level, timeout and conditions, and the store's group commit combines
 * the writes. Only increments are merged here: all increments of one batch with the same level share one write. */
#ifndef CAKE_TYPES_QUEUE_H
#define CAKE_TYPES_QUEUE_H

#include "types/engine/db.h"

#include <datacake/types.h>

/* These values say what a call does to its key. A lower value is the consistency level of an increment. Each level has
 * its own run, so an increment that waits for other nodes does not delay increments at another level. */
typedef enum cake__access {
    CAKE__ACCESS_PUT = CAKE_ALL + 1, /* The call only adds or changes elements. */
    CAKE__ACCESS_DELETE,             /* The call only deletes elements. */
    CAKE__ACCESS_EXCLUSIVE,          /* The call depends on everything before it, and later calls depend on it. */
    CAKE__ACCESS_READ,               /* The call sees the results of all earlier calls. */
    CAKE__ACCESS_UNORDERED,          /* The call does not wait for other calls. */
    CAKE__ACCESS_COUNT
} cake__access_t;

/* A call that writes documents uses this run, counted from that of level CAKE_NONE. No increment uses it, so its resets
 * treat the increments of this handle like those of any other writer, and the call need not wait for them. */
#define CAKE__RUN_OF_DOCUMENTS (CAKE_ALL + 1u)

struct cake__call;
typedef void (*cake__run_fn)(struct cake__call *call, cake__txn_t *txn);

typedef struct cake__call {
    /* The public function that creates the call sets the members of this first group. */

    /* This function performs the operation. If it rejects the call, it sets result.err and adds no edit. */
    cake__run_fn run;
    cake__access_t access;
    bool uses_directory;
    /* The call stands in for a write of the store. It works in any keyspace, and waits until the node has joined. */
    bool writes_documents;
    cake_write_options_t options;
    cake_done_fn on_done; /* One of the two callbacks is set. */
    cake_counter_fn on_value;
    void *arg;
    int64_t number; /* This is an amount, a value, a TTL or the length of `context`, depending on `run`. */
    void *context;  /* This points to the edits of a write, or to the input of a query (query.h). */
    struct cake__store_shard *shard; /* If this is set, the call goes to this shard regardless of its key. */
    cake_hlc_t stamp_limit; /* A call that a voter serves must write below this timestamp. Other calls have 0. */

    /* The function `run` stores its results in these members. */
    cake_result_t result;
    int64_t value;
    cake__buf_t *output;      /* A query appends to this buffer, which its caller owns. */
    const cake_edit_t *edits; /* These edits are appended to the transaction. */
    size_t edit_count;

    cake_types_t *types;
    cake__key_kind_t kind;
    cake_slice_t key;    /* The bytes are in the same block as the struct. */
    cake__list_t merged; /* These later increments of the same counter run together with this one. */
    cake__list_t link;
    cake_post_t post;
    struct cake__key_queue *queue;
    int txn_err; /* The transaction has failed with this error. */
    unsigned tries;
    uint64_t waited_ms;   /* The call has waited this long for the node to join. */
    uint64_t deadline_ns; /* A call on a sharded keyspace fails at this time. */
    cake_timer_t timer;
    size_t size;
} cake__call_t;

typedef struct cake__queue {
    cake_types_t *types;
    cake__map_t keys;   /* This maps a type and a key to the calls for them. */
    cake__list_t ready; /* These keys may have a call that can start. */
    size_t bytes;       /* The calls occupy this much memory. Access is atomic. */
    uint64_t run;       /* This is the run of level CAKE_NONE, and the runs of the other levels follow it. */
    cake_post_t post;
    bool is_wanted;  /* The post is pending. */
    bool is_reading; /* The reader thread owns the following members and the handle's database. */
    cake_work_t work;
    cake__txn_t txn;
    uint64_t batch_run;
    bool was_joined; /* The node had joined its cluster when the batch began. */
    cake__list_t increments[CAKE_ALL + 1];
    cake__list_t others;
    cake__list_t unwritten; /* These calls have run without starting a write. */
} cake__queue_t;

void cake__queue_init(cake__queue_t *queue, cake_types_t *types);
bool cake__queue_is_idle(const cake__queue_t *queue);
void cake__queue_free(cake__queue_t *queue);

/* Works like cake__call_post, on the event loop thread. */
void cake__call_enqueue(cake__call_t *call);
/* Calls the callback of a call that has been forwarded, and frees the call. */
void cake__call_end_forwarding(cake__call_t *call, const cake_result_t *result);

/* Creates a call, with `extra` bytes at call->context. Returns 0, CAKE_EINVAL for an invalid key or level, CAKE_EBUSY,
 * CAKE_ENOMEM or CAKE_ECLOSED. Any thread may call this function and the following ones. */
int cake__call_create(cake_types_t *types, cake__key_kind_t kind, const cake_key_t *key, cake_consistency_t level,
                      size_t extra, cake__call_t **out);
void cake__call_post(cake__call_t *call);
/* Posts the call and waits for its result. Returns CAKE_EDEADLK on the event loop thread. The pointers may be NULL. */
int cake__call_wait(cake__call_t *call, cake_result_t *result, int64_t *value);

#endif
