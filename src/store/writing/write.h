/* write.h: one call that writes, from the caller to its answer.
 *
 *   posted -> (held until the node has joined) -> staged in a lane -> committed -> waiting for its level -> done
 *                                                 └─ sent ahead ──────────┴─ or sent now
 *
 * One block of memory: the struct, its items, then their keys and values. */
#ifndef CAKE_STORE_WRITE_H
#define CAKE_STORE_WRITE_H

#include "node/level.h"
#include "store/common/replica_set.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/sending/distributor.h"
#include "store/store.h"

typedef struct cake__write_item {
    cake_id_t id;
    cake__value_t value;
    cake_record_t record;
    cake_hlc_t expected;
    uint64_t ttl_ms, ends_ms; /* from its stamp on, or the Unix time; both 0: it has no deadline */
    cake_dot_t extended;      /* what it takes key and value from; seq 0: this is no extension */
    cake_hlc_t as_of;         /* See cake__edit_terms_t. */
    bool is_delete, is_wipe, has_condition;
} cake__write_item_t;

#define CAKE__WRITE_HERE 8u /* so many nodes fit into the struct */

typedef enum cake__write_phase {
    CAKE__WRITE_POSTED,
    CAKE__WRITE_HELD,
    CAKE__WRITE_FORWARDED, /* The write runs on the voters of its shards (sharding/route.h). */
    CAKE__WRITE_STAGED,
    CAKE__WRITE_WAITING,
    CAKE__WRITE_DONE
} cake__write_phase_t;

struct cake__write_call {
    cake__task_t task;          /* first */
    cake__list_t link;          /* in store->writing->calls until done */
    cake__list_t keyspace_link; /* in keyspace->writes from when it was sent: STAGED or WAITING */
    cake_store_t *store;
    cake_post_t post;
    cake_timer_t timer;
    cake__write_phase_t phase;
    cake_consistency_t level;
    cake_done_fn done;
    cake_event_fn committed; /* See cake__transaction_t. */
    void *arg;
    cake_hlc_t stamp_limit; /* See cake__transaction_t. Other writes have 0. */
    uint64_t timeout_ms, deadline_ns;
    int stage_err;
    cake_hlc_t found; /* the document whose condition does not hold, and its item */
    size_t conflict;
    cake_hlc_t stamp; /* this node's last one when the write was staged, and when that was */
    uint64_t stamped_ns;
    bool is_doubted; /* an answer was not counted since its replica has far newer stamps */
    bool has_lost_peer;
    bool is_overdue;   /* The write has been held as long as possible, and waits for no replica of this keyspace. */
    bool was_declined; /* A peer has responded that it has not taken the write. */
    bool has_new_peer; /* a peer has come since it was sent ahead: sent again with the commit */

    const cake__write_quorum_t *quorum; /* This table tracks the responses from the moment the loop has the write. */
    uint16_t *selected;                 /* nodes that the level waits for */
    size_t selected_count;
    uint16_t *answered; /* nodes that have it; they count if they know the same replicas (registry.c) */
    size_t answered_count, answered_capacity;
    uint16_t selected_here[CAKE__WRITE_HERE], answered_here[CAKE__WRITE_HERE];
    cake__tally_t tally; /* of those answers that count */
    cake__unit_t *unit;

    bool has_deadlines, has_sums, clears; /* the keyspace, or a collection */
    bool is_drop, may_split;
    /* A write to a shard uses these sets of members instead of `selected`, `answered` and `tally`. */
    struct cake__store_shard *shard;
    uint32_t chosen, responded;
    cake_slice_t keyspace_name;
    size_t size; /* of the block */
    size_t count;
    cake__write_item_t items[];
};

extern const cake__write_quorum_t cake__all_nodes_write; /* quorum.c */

/* Begins a write whose documents, store, level, time-out and `done` are filled in. Any thread. */
void cake__write_post(cake__write_call_t *write, bool is_immediate);

/* Extends a document that was read: CAKE_ENOTFOUND, and CAKE_ECONFLICT if it is another one by now. Else as
 * cake_store_write_async (edits.c). */
int cake__extend_async(cake_store_t *store, const char *keyspace, const cake_doc_t *doc, uint64_t ttl_ms,
                       const cake_write_options_t *options, cake_done_fn fn, void *arg);

/* Works like cake_store_expire_async, but fails with CAKE__STALE_READS once the clock has reached stamp_limit. */
int cake__expire_async(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                       const cake_write_options_t *options, cake_hlc_t stamp_limit, cake_done_fn fn, void *arg);
/* What an edit may say beyond cake_edit_t. Zeroes: nothing. */
typedef struct cake__edit_terms {
    cake_dot_t extended;     /* the document as it was read, which it extends, as above */
    cake__lineage_t lineage; /* of that extension: cake__doc_next_lineage */
    /* The edit replaces the version with this timestamp, and loses against every newer version. A collection tombstone
     * deletes the records that are older than this timestamp. */
    cake_hlc_t as_of;
    uint64_t ends_ms; /* Unix: its deadline, in place of a time to live */
} cake__edit_terms_t;

/* These edits are written atomically. A document that is extended must not have another edit. */
typedef struct cake__transaction {
    const cake_edit_t *edits;
    const cake__edit_terms_t *terms; /* There is one for each edit. */
    size_t count;
    cake_write_options_t options;
    cake_hlc_t stamp_limit;  /* All timestamps of the write must be below this one. UINT64_MAX sets no limit. */
    cake_event_fn committed; /* If set, this runs when the write is on this node and has to wait for its level. */
    bool is_drop;            /* The only edit is that of documents/clearing.h. */
    bool is_immediate;       /* The caller is the loop thread. The write begins, and may end, inside the call. */
} cake__transaction_t;

/* result->conflict has this value if the write was prepared from reads that are out of date by now. */
#define CAKE__STALE_READS SIZE_MAX

/* Works like cake_store_write_async. The result is CAKE_ECONFLICT if an extended document has changed or the reads are
 * stale, and CAKE_EBUSY if a repair session may remove a version that the write replaces. */
int cake__transaction_write(cake_store_t *store, const char *keyspace, const cake__transaction_t *transaction,
                            cake_done_fn fn, void *arg);

/* Writes a wipe (documents/wipe.h) that takes what is older than as_of, at level none. */
int cake__wipe_as_of_async(cake_store_t *store, const char *keyspace, const cake__wipe_key_t *wipe, cake_hlc_t as_of,
                           cake_done_fn fn, void *arg);

/* For writes that are on this node's disk, or will be: when, and by how many replicas. */
cake_result_t cake__write_result(const cake__write_call_t *write, int err);

/* Calls the callback of the write, and frees the write. */
void cake__write_complete(cake__write_call_t *write, const cake_result_t *result);
/* NULL: another task, or nothing was staged. */
cake__write_call_t *cake__staged_write(cake__task_t *task);

/* Of a store. */
typedef struct cake__writing {
    cake__list_t calls;   /* waiting for their level, or until this node has joined */
    unsigned held_levels; /* A level has its bit if a write at that level has had to wait for this node's start. */
    size_t bytes;         /* atomic: memory of calls that are not done */
    cake__lock_t failure_lock;
    cake_result_t last_failure;
    char last_message[384]; /* The size is CAKE_STORE_MESSAGE_MAX. */
} cake__writing_t;

/* Keeps the result of a blocking call for cake_store_last_failure, if the call has failed. */
void cake__store_note_failure(cake_store_t *store, const cake_result_t *result);

void cake__write_acked(cake__write_call_t *write, uint16_t node_id);
void cake__writes_check_context(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *context);
/* The node's digest was equal to ours of this version: it has all that was committed up to then. Nothing is known of
 * later writes. */
void cake__writes_acked_all(cake_store_t *store, uint16_t node_id, uint64_t version);
/* Sends the writes of a batch that the storage is still writing, and may refuse. */
void cake__writes_send_ahead(cake_store_t *store, cake__list_t *batch);
/* Sends the writes under way, or one of them, to a peer that was not there when they were first sent. */
void cake__writes_send_again(cake__peer_t *peer);
void cake__write_send_again(cake__write_call_t *write, cake__peer_t *peer);
bool cake__writes_may_begin(const cake_store_t *store, cake_consistency_t level); /* or else they are held */
void cake__writes_release_held(cake_store_t *store); /* the node has joined, or heard what time it is */
void cake__writes_fail_all(cake_store_t *store, int err);
bool cake__writes_are_staged(const cake_store_t *store); /* some are not committed yet */
void cake__writes_recount(cake_store_t *store); /* our registry has changed, or a peer's has become equal to it */
void cake__writes_drop_answers(cake_store_t *store, uint16_t node_id);   /* of a run that has ended */
void cake__writes_forget_answers(cake_store_t *store, uint16_t node_id); /* the same, and a recount follows */
void cake__write_lost_peer(cake__write_call_t *write);
bool cake__write_wants(const cake__write_call_t *write, uint16_t node_id); /* it waits for that node's answer */

/* True: the task is a write at level none that a blocked thread waits for. That thread has been woken, and runs
 * lane->work itself. */
bool cake__caller_takes(cake__task_t *task, cake__commit_lane_t *lane);

#endif
