/* route.h: an item on its way to the shards that own its keys. The caller gets one result, as from a single group.
 *
 *   route.c         parts, rounds and the result       split_commands.c   dividing commands and MULTI by their keys
 *   pipeline.h      several commands at a time         split_database.c   commands on whole databases, and broadcasts
 *   coordinator.c   one command, atomically            split_transfer.c   RENAME, COPY and MOVE
 *   hosted.c        any command, through a host        split_request.c    the requests of the C API
 *   waits.c         delays and claims                  wakeups.h          ending the delays
 *   exclusive_run.h a unit whose rounds do not pay     stops.h            counting those runs
 *
 * A route consists of *parts*, one for each shard, and works in rounds: it sends some parts, and takes its next step
 * when all of them have their verdicts. A refused command has not run, so it can be sent again. A part that has timed
 * out is never sent again. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_ROUTE_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_ROUTE_H

#include "resp/modes/consistent/shards/shards.h"

typedef struct cake__routing cake__routing_t;

typedef struct cake__route_caller {
    cake_group_fn fn; /* The function receives an encoded cake__item_result_t or an error, never during the start. */
    cake__group_abandoned_fn is_abandoned; /* The function may be NULL. */
    void *arg;
    /* This optional function is called when cake__route_early_bytes has grown. It must not release the route. */
    void (*on_early_replies)(void *arg);
    bool is_unverified;   /* The item may have to be abandoned at any time, so it shares no bundle. */
    bool awaits_commit;   /* The result waits until every shard has applied the transaction. */
    bool sees_all_shards; /* The first result includes the acknowledged writes of all shards that reply. */
    bool awaits_leaders;  /* A broadcast also goes to each shard without a known leader whose keys may be cached. */
    bool has_scope;       /* Listings cover only the buckets in `scope`. */
    cake__bucket_set_t scope;
} cake__route_caller_t;

/* Starts a route, which the caller releases after its result. The result may cover only the first units of a pipeline,
 * and may repeat the `uses` of an earlier result. Returns 0, CAKE_ENOMEM or CAKE_ECLOSED. */
int cake__route_start(cake__consistent_t *consistent, const cake__item_t *item, const cake__route_caller_t *caller,
                      cake__routing_t **out);
/* The route calls none of the caller's functions afterwards. route may be NULL. */
void cake__route_release(cake__routing_t *route);
/* Returns how many units the route has taken on but not answered. They may have run, so the caller has to ask for
 * their replies with cake__route_continue, which returns 0 or CAKE_ECLOSED. */
size_t cake__route_unanswered(const cake__routing_t *route);
int cake__route_continue(cake__routing_t *route);
/* Returns how many replies of a pipeline the latest result has. */
size_t cake__route_answered(const cake__routing_t *route);
/* Returns the size of the replies that have arrived early, and wait in the route for the replies before them. */
size_t cake__route_early_bytes(const cake__routing_t *route);
/* Frees the early replies, and keeps no further ones. The next result is an error. route may be NULL. */
void cake__route_discard_replies(cake__routing_t *route);
/* Returns the shard that has caused the route's error. */
uint16_t cake__route_failed_shard(const cake__routing_t *route);

/* If one shard of a pipeline fails, each of its commands has this struct in place of a reply. */
typedef struct cake__failed_reply {
    uint8_t zero; /* No reply begins with this byte. */
    uint8_t negated_err;
    uint16_t shard;
} cake__failed_reply_t;

/* Each shard numbers its effects separately, so the next functions replace the number in the result. */
/* Returns whether this node has received all effects that the result includes. */
bool cake__route_is_applied(const cake__routing_t *route);
/* Returns whether the caller has set sees_all_shards, and a shard whose keys may be cached has not replied. */
bool cake__route_misses_shards(const cake__routing_t *route);
/* Returns whether this node may already have reported changes that the result does not include. */
bool cake__route_is_overtaken(const cake__routing_t *route);
/* Asks the route's shards for their effects. With is_first_subscription, earlier messages are of no interest, and the
 * next messages of a shard that has not replied are undated (shards.h). */
void cake__route_listen(const cake__routing_t *route, bool is_first_subscription);

/* Commits a transaction on the shards in `others`, and then deletes its commit record on the shard `decider`. The
 * decider has already committed. `others` is a sequence of 16-bit shard numbers. */
void cake__route_complete(cake__consistent_t *consistent, uint64_t id, uint16_t decider, cake_slice_t others);

/* Returns whether the decider may have committed, although its envelope has ended with this error. */
static inline bool cake__may_have_decided(int err)
{
    return err != 0 && err != CAKE_ENOTENOUGHNODES && err != CAKE_ENOTFOUND && err != CAKE_EDRIFT;
}

/* A backup locks the home group and all shards with buckets, so that their snapshots show one point in time. The lock
 * expires after patience_ms. If the function returns 0, fn later receives the lock, or an error and NULL. */
typedef void (*cake__lock_fn)(int err, cake__routing_t *lock, void *arg);
int cake__shards_lock(cake__consistent_t *consistent, uint64_t patience_ms, cake__lock_fn fn, void *arg);
/* Frees the lock. fn receives 0 if the lock has held without interruption, and may be called immediately. */
void cake__shards_unlock(cake__routing_t *lock, cake__lock_fn fn, void *arg);

/* Handles the request of a leader in an exclusive run (formats/dialog.h). */
void cake__routes_serve_dialog(cake_rpc_call_t *call, cake__consistent_t *consistent);

/* Fails all routes, after the shards have been detached. */
void cake__routes_stop(cake__consistent_t *consistent);

/* locker.c */
extern const cake__shard_locker_t cake__shard_locker;

#endif
