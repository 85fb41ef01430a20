/* listing.h: keys or elements that a command has gathered, to answer with them, to store them or to remove them. They
 * are copies, so the command may change what they came from.
 *
 * A long listing is read in steps (transaction.h): while its command pauses it waits in client->listing, and the next
 * run of that command continues with it. So it has all that was there from its first step to its last. */
#ifndef CAKE_RESP_COMMANDS_LISTING_H
#define CAKE_RESP_COMMANDS_LISTING_H

#include "resp/commands/command.h"
#include "resp/commands/cursors.h"

typedef struct cake__entry {
    cake_slice_t name, value; /* of an item of a list the name is its place */
    double score;
    uint64_t expires_ms;
} cake__entry_t;

/* Invariant: the bytes of the entries stand in `bytes`, in the order in which they were added. */
typedef struct cake__listing {
    cake__txn_t *txn; /* its failures are the transaction's */
    cake__entry_t *all;
    size_t count, capacity;
    cake__buf_t bytes;
    size_t replied;    /* The earlier replies of a MULTI have this size, and count toward the limit of the result. */
    bool omits_values; /* Fields and items are added from the order without their values. */
    /* how far it has come */
    cake__cursor_t cursor;
    uint64_t records; /* that were looked at, at most */
    size_t source;    /* for its command: which of several keys it reads */
    uint64_t total;   /* for its command: what it has counted */
    bool has_read;    /* as much as it may in this step */
    cake__scan_place_t place;
} cake__listing_t;

void cake__listing_init(cake__listing_t *listing, const cake__resp_call_t *call);
void cake__listing_free(cake__listing_t *listing);
bool cake__listing_add(cake__listing_t *listing, const cake__entry_t *entry); /* false: the transaction has failed */
void cake__listing_sort(cake__listing_t *listing, bool by_score);             /* then by name; nothing is added after */

cake__entry_t cake__entry_of(cake__key_kind_t kind, const cake__element_t *element);

/* ---- from the order of a collection -------------------------------------------------------------------------------*/

/* Places in that order; from its end if it is descending. */
typedef struct cake__span {
    size_t first, count;
    bool is_descending;
} cake__span_t;

/* The places from..to that a command names, of `count`: from the end if they are negative. */
cake__span_t cake__span_of(size_t count, int64_t from, int64_t to);

/* Fields and items are read with their values, unless omits_values is set. */
bool cake__listing_add_member(cake__listing_t *listing, cake__key_kind_t kind, cake_slice_t key,
                              const cake__scored_t *member);
void cake__listing_add_span(cake__listing_t *listing, cake__key_kind_t kind, cake_slice_t key, cake__span_t span);

/* ---- in steps -----------------------------------------------------------------------------------------------------*/

/* In place of _init. True: it continues. */
bool cake__listing_resume(cake__listing_t *listing, cake__resp_call_t *call);
/* How many records to read next, of `most` in all; 0: none, as it is complete, has failed or pauses. */
size_t cake__listing_next(cake__listing_t *listing, uint64_t most);
/* In place of _free. */
void cake__listing_leave(cake__listing_t *listing, cake__resp_call_t *call);
/* For the server: the command has ended without a pause, its step has failed, or its client has gone. */
void cake__listing_drop(cake__listing_t **waiting);

/* ---- what is done with one ----------------------------------------------------------------------------------------*/

typedef enum cake__shown {
    CAKE__SHOW_NAMES = 1,
    CAKE__SHOW_VALUES = 2,
    CAKE__SHOW_SCORES = 4,
    CAKE__SHOW_PAIRS = 8,    /* each entry is an array */
    CAKE__SHOW_PAIRS_3 = 16, /* the same, in RESP3 only */
    CAKE__SHOW_MAP = 32,
    CAKE__SHOW_SET = 64,
    CAKE__SHOW_BARE = 128 /* within another answer, or as the only one: nothing says how many there are */
} cake__shown_t;

void cake__listing_reply(const cake__listing_t *listing, const cake__reply_t *reply, unsigned shown);
/* Replies with a span of a collection, if possible without a listing. */
void cake__reply_span(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__span_t span,
                      unsigned shown);
void cake__entry_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, const cake__entry_t *entry);
/* These also tell of the event, if anything changes. _store: in place of the key; it answers with the count. */
void cake__listing_store(const cake__listing_t *listing, cake__resp_call_t *call, cake__key_kind_t kind,
                         cake_slice_t key, const char *event);
void cake__listing_remove(const cake__listing_t *listing, cake__resp_call_t *call, cake__key_kind_t kind,
                          cake_slice_t key, const char *event);

#endif
