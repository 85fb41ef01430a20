/* verify.h: looking for damage, and mending it from a replica.
 *
 *   verify.c         the call: one keyspace after the other; this node's storage against its set
 *   copies.c         finding the row of a record
 *   values.c         the values of the rows, against their checksums and against the replicas
 *   repairs.c        the repair of a row whose checksum has failed in any read
 *   verify_peers.c   this node's set against that of each replica, by ranges
 *   differences.c    the documents that differ there
 *   compare.c        what other nodes are asked for that, and how they answer
 *
 * All but answering runs on the caller's thread. For what belongs to the loop or to a lane it has a function run there,
 * and waits. */
#ifndef CAKE_STORE_VERIFY_H
#define CAKE_STORE_VERIFY_H

#include "store/documents/task.h"
#include "store/store.h"

#define CAKE__COMPARE_RANGES   256u   /* that differ, of one keyspace and replica; more are found by the next call */
#define CAKE__DIFFERENCES_MAX  65536u /* of one keyspace and replica; more are found by the next call */
#define CAKE__VERIFY_PEERS_MAX 256u
#define CAKE__COMPARE_BITS     12u
#define CAKE__COMPARE_RECORDS  65536u /* of one range */

typedef enum cake__compare_kind {
    CAKE__COMPARE_SUMS,
    CAKE__COMPARE_LIST,
    CAKE__COMPARE_ROW,
    CAKE__COMPARE_VALUES
} cake__compare_kind_t;

/* A call of verify. The store outlives it, as every call of the application (cake__store_enter). */
typedef struct cake__verifying {
    cake_store_t *store;
    cake_verify_options_t options;
    cake_verify_report_t *report;
    cake__held_t *keyspace;                 /* the one that is looked at; keyspaces live as long as the store */
    uint16_t peers[CAKE__VERIFY_PEERS_MAX]; /* live replicas of the keyspace */
    size_t peer_count;
    int values_errs[CAKE__VERIFY_PEERS_MAX]; /* This error has ended the comparison of the values with that peer. */
    bool has_damaged_rows;                   /* A row has failed its checksum, and was not repaired. */
    struct cake__store_shard *shard;         /* The keyspace is this pinned shard, unless it is NULL. */
    uint64_t epoch;                          /* The peers of a shard were chosen in this epoch. */
    bool has_all;                            /* no replica was left out so far (cake__verify_note_absent) */
    bool has_forgotten;                      /* a former one is, and may come back */
    cake__buf_t own;                         /* key and value of a row of this node */
    /* The last copy that was written again in this keyspace, and what it had to be above. They have old stamps, and the
     * stamps of an actor rise with its seqs: so they get actors of their own. 0: none yet. */
    cake_dot_t renewed;
    cake_hlc_t renewed_hlc, renewed_above;
} cake__verifying_t;

/* One row as a replica has it; borrows from the answer. */
typedef struct cake__compared_row {
    cake_record_t record;
    cake__value_t value;
} cake__compared_row_t;

/* An answer: what follows its hail. */
typedef struct cake__compare_answer {
    cake_reply_t *reply;
    cake__reader_t reader;
} cake__compare_answer_t;

/* For sorting records. */
static inline int cake__by_id(const void *a, const void *b)
{
    return memcmp(&((const cake_record_t *)a)->id, &((const cake_record_t *)b)->id, sizeof(cake_id_t));
}

/* ---- verify.c -----------------------------------------------------------------------------------------------------*/
void cake__verify_tell(cake__verifying_t *verifying, cake_damage_kind_t kind, uint16_t node_id, const cake_id_t *id,
                       cake_slice_t key, bool is_healed);
/* Brings has_all and has_forgotten up to date: a replica may come, and go again, during the call. On the loop. */
int cake__verify_note_absent(void *verifying);
/* Runs a read of the backend between two batches of the keyspace's lane, and waits for it. */
int cake__verify_run_in_lane(cake__held_t *keyspace, void (*read)(void *arg), void *arg);
/* Works likewise, but reads on this thread if the backend allows that. */
int cake__verify_run_read(cake__held_t *keyspace, void (*read)(void *arg), void *arg);
/* Reports and repairs the row of a document, unless it is intact. */
int cake__verify_document(cake__verifying_t *verifying, const cake_id_t *id);
/* Repairs a row outside a verification, and never removes a document. Returns CAKE_ENOTFOUND if the row is intact or
 * gone. */
int cake__verify_repair(cake_store_t *store, const char *keyspace, const cake_id_t *id);

/* ---- copies.c ---------------------------------------------------------------------------------------------------- */
bool cake__is_same_record(const cake_record_t *a, const cake_record_t *b);
/* A row stays as it is when its deadline comes, or its keyspace is dropped (expiry.h, clearing.h). This function makes
 * the row a tombstone if its record has become one in that way. */
void cake__follow_record(const cake__held_t *keyspace, bool has_deadline, const cake_record_t *record,
                         cake_record_t *row);
/* Returns whether each replica says that it has no intact copy of this write or of a later one. */
bool cake__verify_is_nowhere(cake__verifying_t *verifying, const cake_record_t *record);
/* Fetches the row of this record from a replica that has exactly this record. *out borrows from *answer, which has to
 * be ended (cake__compare_end). CAKE_ENOTFOUND: no replica has it. */
int cake__verify_fetch(cake__verifying_t *verifying, const cake_record_t *record, cake__compare_answer_t *answer,
                       cake__compared_row_t *out);

/* The same from this node's own storage; *out borrows from verifying->own. */
int cake__verify_read(cake__verifying_t *verifying, const cake_record_t *record, cake__compared_row_t *out);

/* ---- verify_peers.c -----------------------------------------------------------------------------------------------*/
int cake__verify_peers(cake__verifying_t *verifying);

/* ---- differences.c ------------------------------------------------------------------------------------------------*/
typedef struct cake__difference {
    cake_id_t id;
    cake_dot_t live[2]; /* of what each side has listed; no actor: nothing */
    cake_hlc_t version; /* of the newest copy, once they are put in order */
} cake__difference_t;

typedef struct cake__differences {
    cake__verifying_t *verifying;
    cake__context_t seen; /* Both sides had these writes when the differences were found. */
    cake__difference_t *items;
    size_t count, capacity;
    cake_hlc_t cleared_below; /* by the last drop that any replica knows of, if documents differ */
    bool may_heal;            /* it is asked for, and all have answered about that drop */
} cake__differences_t;

/* Drops the difference if there are too many for one verification. Returns 0 or CAKE_ENOMEM. */
int cake__differences_add(cake__differences_t *differences, const cake__difference_t *difference);
/* Reports and repairs the differences that later writes do not explain. Returns CAKE_EUNAVAILABLE if one of them cannot
 * be judged, because no replica with that document has replied. */
int cake__differences_report(cake__differences_t *differences, uint16_t node_id);

/* ---- compare.c ----------------------------------------------------------------------------------------------------*/
/* Sends a request and waits for the answer. The request begins with cake__compare_put_head; what follows depends on its
 * kind. */
int cake__compare_ask(cake_store_t *store, uint16_t node_id, const cake__buf_t *request, cake__compare_answer_t *out);
void cake__compare_put_head(cake__buf_t *out, const char *keyspace, cake__compare_kind_t kind, uint32_t bits);
/* Reads the answer to ROW. False: the node has no such row, or the answer is invalid. */
bool cake__compare_get_row(cake__compare_answer_t *comparison, cake__compared_row_t *out);
void cake__compare_end(cake__compare_answer_t *comparison);
/* Whether the sums, which are complete, stand for the context of the keyspace as it is now. On the loop. */
bool cake__sums_are_final(const cake__held_t *keyspace, const cake_ranges_t *ranges);
/* Returns whether the set shows the effects of all writes in the bound. *last_wipe begins as UINT64_MAX for each
 * bound, and keeps later calls from waiting for wipes that have arrived since. Call the function on the loop. */
bool cake__has_applied(const cake__held_t *keyspace, const cake__context_t *bound, cake_hlc_t *last_wipe);
/* Whether a wipe of this key may have been dropped since the set had this epoch. Then nothing tells any more that it
 * takes a row which was read before. On the loop. */
bool cake__wipe_may_have_passed(const cake__held_t *keyspace, cake_slice_t key, uint64_t epoch);
/* Whether the row says that its write has ended, whatever the time is. */
bool cake__compare_is_gone(const cake_record_t *record, const cake__value_t *value);

/* All records in a range of a set. It is walked through in pieces: call step until it returns 0. On the loop. */
typedef struct cake__range_list {
    cake_ranges_t *ranges;
    cake_record_t *records;
    size_t count, capacity;
    const cake_alloc_t *alloc;
} cake__range_list_t;
/* Unless `bound` is NULL, the list has only the records of that context. */
int cake__range_list_init(cake__range_list_t *list, cake__held_t *keyspace, const cake__context_t *bound, uint32_t bits,
                          uint32_t index);
int cake__range_list_step(cake__range_list_t *list); /* 1: there is more; 0; CAKE_ENOMEM, CAKE_ETOOBIG */
void cake__range_list_free(cake__range_list_t *list);

void cake__handle_compare(cake_rpc_call_t *call, void *store);

#endif
