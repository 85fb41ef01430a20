/* from_watch.h declares the state of a watch from a position. watch_from.c runs such a watch, watch_calls.c has its
 * public calls, and relay.c and shard_watch.c own such watches for single shards. */
#ifndef CAKE_STORE_FROM_WATCH_H
#define CAKE_STORE_FROM_WATCH_H

#include "store/store.h"
#include "store/watching/round.h"

#define CAKE__FETCH_RECORDS 256u

typedef struct {
    size_t index;         /* in the round */
    cake_record_t record; /* The row has this record, which may be later than that of the round. */
    size_t key_at, key_len, value_at, value_len;
    bool expires;
} cake__fetched_t;

/* In this order, but a watch that was live falls behind again. The first two: it resumes from a position. */
typedef enum {
    CAKE__WATCH_UNREAD,  /* which is not understood yet: perhaps this node does not have all that it knows */
    CAKE__WATCH_RESUMED, /* which was not held against G yet */
    CAKE__WATCH_BEHIND,
    CAKE__WATCH_LIVE
} cake__watch_state_t;

/* Invariant: while CAKE__WATCH_LIVE, everything in the set's context has been reported, and `seen` is not kept. */
typedef struct cake__from_watch {
    cake_watch_t base; /* first */
    cake__list_t link; /* in keyspace->watches */
    cake__held_t *keyspace;
    cake_change_fn fn;
    void *arg;
    uint64_t credit;
    uint64_t behind_since_ns, moved_ns; /* moved: when it began, fell behind, or told something last */
    cake__watch_state_t state;
    bool is_lost, is_fetching, is_telling, is_stopped;
    bool tells_commit;     /* live: its round is the change under way */
    bool is_next;          /* others are being told of the end of a document, and this one is not yet */
    cake__buf_t given;     /* that position */
    uint64_t tag;          /* the same, of that position */
    bool has_deadlines;    /* the same */
    uint64_t dropped_hash; /* the same, until the round ends */
    uint64_t fingerprint;  /* This fingerprint belongs to the given position, unless it is 0. */
    uint64_t last;         /* the actor of the last reported change */
    cake__buf_t expired;   /* documents, to be told: whether by a deadline, stamp, key. Live: there are none */
    size_t expired_at;
    cake__round_t round; /* live: of the commit that is being told */

    uint64_t round_count;    /* This many rounds have begun. */
    uint64_t complete_round; /* This is the number of the latest round without gaps, or 0. */
    bool awaits_commit;      /* The round has omitted a row that the running commit may have written. */
    struct {
        uint64_t sweeps; /* The mark first waits until this many sweeps of the keyspace have ended. */
        uint64_t round;  /* It then waits for a complete round with at least this number, unless the number is 0. */
    } mark;

    cake__fetched_t *rows; /* This block also holds the ids. It is NULL while the watch rests. */
    size_t row_count, row_at, fetch_from, fetch_count; /* fetch_count 0: nothing is fetched */
    bool is_fetch_cut;
    cake_id_t *ids;
    cake__buf_t bytes;
    int result;
    cake_work_t work;
    cake_deferred_t pump;
    cake_timer_t timer; /* when a position that is ahead is given up, what failed is tried again, or it rests */

    struct cake__feed *feed; /* If the keyspace is sharded, this feed does all the work (feed.h). */
    struct {
        cake_deferred_t *step; /* This runs after each turn of the watch. It is NULL unless the watch has an owner. */
        /* If this callback is set, the watch shares its credit with others, and asks for it before each turn. */
        uint64_t (*credit)(void *arg);
        bool holds_purges;  /* The reader may have to resume from an earlier position. */
        size_t bytes;       /* The watch falls behind at a larger commit, and fetches this much at a time. */
        bool never_replays; /* After a reset, the watch continues where it was, or else at `since`. */
        bool finds_deletes; /* The reader finds missed deletes itself, so a reset keeps a usable position. */
        cake_hlc_t since;
    } owner;
} cake__from_watch_t;

/* Opens a watch of a keyspace that the caller has found. Returns the errors of cake_store_watch_from. */
int cake__from_watch_open(cake__held_t *keyspace, const cake_watch_options_t *options, cake_change_fn fn, void *arg,
                          cake__from_watch_t **out);

/* ---- watch_from.c ------------------------------------------------------------------------------------------------ */

void cake__from_watch_pump(void *watch);
void cake__from_watch_wake(cake__from_watch_t *watch); /* The pump runs at the end of this turn. */
void cake__from_watch_free(cake__from_watch_t *watch);
int cake__from_watch_read_given(cake__from_watch_t *watch);

/* ---- resume.c ---------------------------------------------------------------------------------------------------- */

/* Returns whether a resumed watch may have missed a delete whose tombstone is gone. This node must already have all
 * changes that the position knows. */
bool cake__from_watch_has_missed(const cake__from_watch_t *watch);

/* Appends nothing if the watch of a relay starts at a timestamp, and has not begun its first round. */
void cake__from_watch_position(const cake__from_watch_t *watch, cake__buf_t *out);

/* Returns the *fingerprint* of the documents that the reader has at the current position. A watch that resumes with it
 * can prove that it has missed no expiry. The result is 0 if that proof is unnecessary or impossible. The callback of a
 * watch must not call this function. */
uint64_t cake__from_watch_fingerprint(const cake__from_watch_t *watch);

/* ---- mark.c ------------------------------------------------------------------------------------------------------ */

/* Sets the *mark* of the watch to the present content of the local copy. A reset requires a new mark. */
void cake__from_watch_mark(cake__from_watch_t *watch);

/* Returns whether the reader has every document at least as new as it was at the mark. Only expiries may be missing.
 * Not every step toward the mark runs the owner's step, so the owner also polls. The callback of a watch must not call
 * this function. */
bool cake__from_watch_has_passed_mark(cake__from_watch_t *watch);

/* Returns whether the rounds should report the later version of a document that has changed again. */
bool cake__from_watch_must_close_gaps(const cake__from_watch_t *watch);

/* ---- watch_calls.c ----------------------------------------------------------------------------------------------- */

/* Returns whether the reader of a watch without a feed may have documents. */
bool cake__from_watch_has_reported(const cake__from_watch_t *watch);

/* Gives the watch a feed if its keyspace has become sharded. Returns 0 or CAKE_ENOMEM. */
int cake__from_watch_follow_shards(cake__from_watch_t *watch);

#endif
