/* listing.h: keys or elements that a command has collected in order to return, store or remove them. A listing holds
 * copies, so the command may change the collection that they came from.
 *
 * A long listing is read in several transactions (transaction.h). While the command is paused, its caller keeps the
 * listing, and the next run of the command continues with it. The result has every element that has existed from the
 * first transaction to the last. */
#ifndef CAKE_RESP_COMMANDS_LISTING_H
#define CAKE_RESP_COMMANDS_LISTING_H

#include "resp/commands/call.h"

typedef struct cake__entry {
    cake_slice_t name, value; /* The name of a list item is its sort key. */
    double score;
    uint64_t expires_ms;
} cake__entry_t;

/* Invariant: `bytes` holds the names and values of the entries, in the order in which they were added. */
typedef struct cake__listing {
    cake__txn_t *txn; /* A failure of the listing fails this transaction. */
    cake__entry_t *entries;
    size_t count, capacity;
    cake__buf_t bytes;
    size_t replied;    /* The earlier replies of a MULTI have this size, and count toward the limit of the result. */
    bool has_dataset;  /* The orders of a dataset have the values, and reading them uses up budget. */
    bool omits_values; /* Fields and items are added from the order without their values. */
    /* The remaining members record the progress of a command that may pause. */
    cake__cursor_t cursor;
    uint64_t records; /* The command has examined at most this many records. */
    size_t source;    /* A command with several keys notes here which key it is reading. */
    uint64_t total;   /* A command that counts keeps its count here. */
    bool has_read;    /* The command has read as much as one transaction allows. */
    cake__scan_state_t scan;
} cake__listing_t;

void cake__listing_init(cake__listing_t *listing, const cake__resp_call_t *call);
void cake__listing_free(cake__listing_t *listing);
/* Returns false if the transaction fails. */
bool cake__listing_add(cake__listing_t *listing, const cake__entry_t *entry);
/* Sorts by name, or by score and then by name. No entry may be added afterward. */
void cake__listing_sort(cake__listing_t *listing, bool by_score);

cake__entry_t cake__entry_of(cake__key_kind_t kind, const cake__element_t *element);

/* ---- Ranges of a collection -------------------------------------------------------------------------------------- */

/* A span is a range of ranks in a collection. The ranks of a descending span count from the end. */
typedef struct cake__span {
    size_t first, count;
    bool is_descending;
} cake__span_t;

/* Converts the indexes of a command such as LRANGE to a span. A negative index counts from the end. */
cake__span_t cake__span_of(size_t count, int64_t from, int64_t to);

/* Fields and items are read with their values, unless omits_values is set. */
bool cake__listing_add_member(cake__listing_t *listing, cake__key_kind_t kind, cake_slice_t key,
                              const cake__scored_t *member);
void cake__listing_add_span(cake__listing_t *listing, cake__key_kind_t kind, cake_slice_t key, cake__span_t span);

/* ---- Listings that pause ----------------------------------------------------------------------------------------- */

/* Use this function instead of cake__listing_init. Returns true if the command continues an earlier listing. */
bool cake__listing_resume(cake__listing_t *listing, cake__resp_call_t *call);
/* Returns how many records to read next, so that the total stays within `most`. Returns 0 if the listing is complete,
 * has failed or must pause. */
size_t cake__listing_next(cake__listing_t *listing, uint64_t most);
/* Use this function instead of cake__listing_free. It hands the listing to the caller if the command has paused. */
void cake__listing_leave(cake__listing_t *listing, cake__resp_call_t *call);
/* Frees a paused listing, if there is one. Call this when its command has ended or failed, or its client has left. */
void cake__listing_drop(cake__listing_t **paused);

/* ---- Using a listing --------------------------------------------------------------------------------------------- */

typedef enum cake__listing_format {
    CAKE__WITH_NAMES = 1,
    CAKE__WITH_VALUES = 2,
    CAKE__WITH_SCORES = 4,
    CAKE__AS_PAIRS = 8,        /* Each entry is an array. */
    CAKE__AS_RESP3_PAIRS = 16, /* Each entry is an array, but only in RESP3. */
    CAKE__AS_MAP = 32,
    CAKE__AS_SET = 64,
    CAKE__AS_BARE = 128 /* The reply has no array header, and is null if there is no entry. */
} cake__listing_format_t;

void cake__listing_reply(const cake__listing_t *listing, const cake__reply_t *reply, unsigned format);
/* Replies with a span of a collection, if possible without a listing. */
void cake__reply_span(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__span_t span,
                      unsigned format);
void cake__entry_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, const cake__entry_t *entry);
/* Both functions send the event if anything changes. The first replaces the key, and replies with the count. */
void cake__listing_store(const cake__listing_t *listing, cake__resp_call_t *call, cake__key_kind_t kind,
                         cake_slice_t key, const char *event);
void cake__listing_remove(const cake__listing_t *listing, cake__resp_call_t *call, cake__key_kind_t kind,
                          cake_slice_t key, const char *event);

#endif
