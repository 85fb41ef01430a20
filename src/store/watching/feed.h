/* feed.h follows a sharded keyspace from any node.
 *
 *     the watcher's node                                a voter of each shard
 *     feed (feed.c)  ── fetch: token, position ──▶      relay (relay.c), which has an ordinary watch of the shard
 *                    ◀── changes and their positions ──
 *                    ◀── ring: there are changes ──
 *
 * A fetch is a forwarded request, so it finds another voter after a move or a failure. A voter that does not know the
 * token opens a new relay at the position. No request waits for changes. Instead, an idle relay rings once, and an idle
 * feed renews its relays every few seconds. A relay that is not fetched rings again, and is closed if its feed has
 * ended or uses another voter, because it would delay purges.
 *
 * A slow reader keeps shards waiting for their turn. Its feed opens their relays in advance, and keeps them by signals,
 * so that no delete is purged meanwhile. A voter of version 0.4.0 ignores both, and knows no fingerprints.
 *
 *     fetch     feed ID u64, token u64, flags u8, since u64, position string
 *     batch     changes, 0 u8, token u64, has_more u8, position string, fingerprint u64?
 *     change    flags u8, timestamp u64, expiry time varint, key string, value string, position string
 *     signal    hail, kind u8, feed ID u64, shard index varint */
#ifndef CAKE_STORE_FEED_H
#define CAKE_STORE_FEED_H

#include "store/sharding/forward.h"

#define CAKE__RELAY_WAIT_MS 100u /* A relay replies after this time, even if it is still reading. */

enum {
    CAKE__FETCH_ONLY_NEW = 1,      /* Without a position, the relay starts now and ignores `since`. */
    CAKE__FETCH_NEVER_REPLAYS = 2, /* A reset only marks a gap, and the documents are not reported again. */
    CAKE__FETCH_OMITS_VALUES = 4,
    /* The batch ends with the fingerprint of its position (from_watch.h). If the fetch has a position, `since` is the
     * fingerprint of that position. */
    CAKE__FETCH_HAS_FINGERPRINT = 8,
    CAKE__FETCH_ONLY_OPENS = 16, /* The voter opens a relay with this token unless it has one, and sends no batch. */
};

enum { CAKE__FED_CHANGE = 1, CAKE__FED_DELETE = 2, CAKE__FED_EXPIRED = 4, CAKE__FED_RESET = 8 };

typedef enum cake__signal_kind { CAKE__SIGNAL_RING, CAKE__SIGNAL_CLOSE, CAKE__SIGNAL_KEEP } cake__signal_kind_t;

/* ---- feed.c ------------------------------------------------------------------------------------------------------ */

typedef struct cake__feed cake__feed_t;

typedef struct cake__feed_options {
    void *owner; /* This is the watch to which the feed belongs. */
    /* The keyspace was deleted, and the feed has ended with this unused credit. The callback is optional, and must
     * not call the program. */
    void (*on_deleted)(void *owner, uint64_t credit);
    cake_change_fn fn;
    void (*on_gap)(void *arg, unsigned shard); /* This optional callback requires CAKE__FETCH_NEVER_REPLAYS. */
    /* If this callback is set, it replaces fn, and each shard has its own resets. Every event then uses credit, and has
     * the position that a voter has sent. */
    void (*on_shard_event)(void *arg, const cake_shard_event_t *event, uint64_t fingerprint);
    void *arg;
    uint64_t credit;
    unsigned flags;        /* CAKE__FETCH_ONLY_NEW promises that the caller continues with cake__feeds_await. */
    cake_slice_t position; /* This is a result of cake__feed_position, or empty. */
    cake_hlc_t since; /* Without a position, the feed starts at this timestamp, or with all documents if it is 0. */
    bool starts_with_reset;
} cake__feed_options_t;

/* Returns 0, CAKE_ENOMEM, or an error of cake__position_take. Callbacks run later. */
int cake__feed_open(cake__sharded_t *keyspace, const cake__feed_options_t *options, cake__feed_t **out);
/* Sets the position of a shard before the first callback. Returns 0 or CAKE_ENOMEM. */
int cake__feed_resume_shard(cake__feed_t *feed, unsigned shard, cake_slice_t position, uint64_t fingerprint);
void cake__feed_grant(cake__feed_t *feed, uint64_t changes);
void cake__feed_position(const cake__feed_t *feed, cake__buf_t *out);

/* Ends all feeds of the owner. Their callbacks may call this function. */
void cake__feeds_stop(cake_store_t *store, const void *owner);

/* Ends the feeds of deleted keyspaces. */
void cake__feeds_end_deleted(cake_store_t *store);

/* Waits until the owner's feeds have tried all shards, for about the store's timeout at most. On the event loop thread,
 * it returns immediately. */
void cake__feeds_await(cake_store_t *store, const void *owner);

/* Returns a value for `since` that is later than all timestamps that this node knows. */
cake_hlc_t cake__feed_now(const cake_store_t *store);

void cake__feeds_tick(cake_store_t *store);

/* Returns false if the voter's relay is no longer needed. */
bool cake__feeds_ring(cake_store_t *store, uint16_t voter, uint64_t feed_id, unsigned shard);

/* ---- relay.c ----------------------------------------------------------------------------------------------------- */

void cake__serve_fetch(cake__forwarded_t *request, void *arg);

/* Closes the relays that have expired, whose shard has left or whose origin is down, or all if the store stops. */
void cake__relays_sweep(cake_store_t *store);

/* Lets a relay of a feed expire, or all of them with CAKE__ALL_SHARDS. */
#define CAKE__ALL_SHARDS CAKE__KEYSPACE_SHARDS_MAX
void cake__relays_expire(cake_store_t *store, uint64_t feed_id, unsigned shard);

/* Extends the leases of a feed's relays. */
void cake__relays_renew(cake_store_t *store, uint64_t feed_id);

/* ---- maintenance.c ----------------------------------------------------------------------------------------------- */

/* Sends a signal to a node, which may be this one. A signal may be lost. */
void cake__watch_signal(cake_store_t *store, uint16_t node_id, cake__signal_kind_t kind, uint64_t feed_id,
                        unsigned shard);

/* Starts the timer that runs once a second while there are feeds, relays or watches of single shards. */
void cake__watching_keep_up(cake_store_t *store);

#endif
