/* want.h: what this node lacks and a peer has, and who is asked for it next. A want is of one keyspace and one peer; a
 * pull (sync.c) fulfils it.
 *
 *   cake__want ──> waiting: in a heap, until it is due <───────────────┐
 *                     │                                                │ failed, or not all of it has come
 *                     ├─> ready: in its source's line ──> pulled: a pull of its keyspace from its source runs
 *                     └─> held: a pull of its keyspace from another source runs; ready after that, if still lacking
 *
 * Sources (peers with wants or pulls) share the places for pulls: each may have max_sessions / sources of them, at
 * least one, however many the others have, and more while fewer than max_sessions are taken. So a peer that hangs, is
 * slow or far away keeps nobody from catching up with another.
 *
 * A pull takes a place once its first answer is here and was not the last: that one is small (serve.c). Of those that
 * wait for it, a source may have up to `width`, which grows while one answer is enough. So a long way does not cost a
 * round trip for every few keyspaces. With a node whose first answers may be large, each pull takes a place. */
#ifndef CAKE_STORE_WANT_H
#define CAKE_STORE_WANT_H

#include "base/heap.h"
#include "base/list.h"
#include "crdt/context.h"
#include "store/catching_up/throttle.h"
#include "store/store.h"

struct cake__held;
struct cake_store;

/* Invariants: it is freed when it has neither wants nor pulls; want_count is the length of `ready` and `others`, and
 * listed_count says how many of these are listed. */
typedef struct cake__want_source {
    cake__list_t link; /* in store->wants->sources, the one that was asked last at the end */
    uint16_t node_id;
    uint32_t want_count, listed_count, pull_count;
    uint32_t place_count, width; /* pulls that take a place; how many there may be */
    cake__list_t ready, others;  /* wants that only need a place; all others */
    bool is_failing;             /* the last pull has failed, like several of its keyspace before it */
} cake__want_source_t;

typedef enum cake__want_state {
    CAKE__WANT_WAITING, /* in wants->waiting */
    CAKE__WANT_READY,   /* in source->ready */
    CAKE__WANT_HELD     /* its keyspace is being pulled, from its source or another one */
} cake__want_state_t;

typedef struct cake__want {
    struct cake__want *next; /* of the same keyspace */
    struct cake__held *keyspace;
    cake__want_source_t *source;
    cake__list_t link;
    cake__heap_node_t node;
    cake__want_state_t state;
    uint32_t failures, waits; /* in a row; for a writer that may bring it */
    uint64_t due_ns;
    cake__context_t context; /* what the peer had; empty: whatever it has */
    cake__context_t listed;  /* what it had when it was asked for all that it has; empty unless is_listed */
    bool is_forced;          /* run a session even if the context is covered */
    bool is_listed;          /* some of what it had then is not here; writes that have come since are no part of that */
    bool is_urgent;          /* A read (CAKE__WANT_URGENT) or a declined write waits for this want. */
    bool is_deferred;        /* The source was busy at the last pull, so not even a read shortens the pause. */
    bool has_declined;       /* A write of the source may be waiting for this want (cake__want_declined). */
} cake__want_t;

/* Of a store. A storage that refuses what comes (a full disk) refuses it in all keyspaces: then one pull at a time
 * tries again, after a pause that grows, and the peers need not send everything in vain. */
typedef struct cake__wants {
    cake__heap_t waiting;
    uint32_t place_count; /* of all sources */
    uint32_t refusals;    /* in a row */
    uint64_t refused_until_ns;
    cake__list_t sources;
    cake_timer_t timer;
    uint32_t pulls_running;
    uint64_t next_session_id;
    uint64_t stuck_told_ns; /* when it was last logged that sessions with a node keep failing; 0: never */
    cake__throttle_t throttle;
} cake__wants_t;

void cake__wants_free(struct cake__held *keyspace);
/* Some of what the node has does not get here, again and again, and not because this node's disk refuses it. */
bool cake__wants_fail(const struct cake_store *store, uint16_t node_id);

typedef enum cake__pull_end {
    CAKE__PULL_FINISHED,
    CAKE__PULL_YIELDED, /* to another source of the same keyspace; it goes on later, where it was */
    CAKE__PULL_BUSY,    /* the source has no place for it */
    CAKE__PULL_FAILED
} cake__pull_end_t;

/* sync.c: begins a pull, which holds the source until cake__want_pulled. After an error (CAKE_ENOMEM) there is none. */
int cake__pull_start(struct cake__held *keyspace, cake__want_source_t *source);
void cake__pull_hasten(struct cake__held *keyspace); /* another source waits now (cake__want_patience_ms) */
void cake__want_takes_place(struct cake_store *store,
                            cake__want_source_t *source); /* a pull needs more than one answer */
/* The pull is over, and keyspace->pull is NULL. Returns how often the want has failed in a row; 0: not, or it is not
 * wanted any more. */
uint32_t cake__want_pulled(struct cake__held *keyspace, cake__want_source_t *source, bool has_place,
                           cake__pull_end_t end);
void cake__want_stored(struct cake_store *store, bool is_refused); /* what a pull has brought */
/* Whether another source waits until this pull of the keyspace is over. */
bool cake__want_holds_others(const struct cake__held *keyspace, const cake__want_source_t *source);
/* How long the source may stand still. Less if another one may have the same; then more with each failure, so that
 * sources that are all slow get their time. */
uint64_t cake__want_patience_ms(const struct cake__held *keyspace, const cake__want_source_t *source);

typedef enum cake__want_kind {
    CAKE__WANT_TOLD,   /* the peer has said by itself what it has */
    CAKE__WANT_LISTED, /* it was asked for all that it has */
    CAKE__WANT_FORCED, /* the same, and a session is run even if nothing is lacking */
    CAKE__WANT_COPY,   /* A session runs in any case, because it is the first one of a shard. */
    CAKE__WANT_URGENT  /* A read waits, so the session does not wait for the nodes that have made the writes. */
} cake__want_kind_t;

/* Catches up with a peer by a session, unless our context covers its context after delay_ms. */
int cake__want(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *context, uint64_t delay_ms,
               cake__want_kind_t kind);
/* Prepares a prompt session, because this node has declined a write of the peer (sending/receive.c). The write may be
 * waiting for its level, and two periodic pulses with the usual delay between them would outlast its timeout.
 *
 *   1. The peer sends a pulse as soon as it has both the refusal and the write on its disk. Until then, a session would
 *      not bring the write, and the peer's disk may still reject it.
 *   2. That pulse starts the session immediately.
 *   3. This node sends a pulse after the session, and the context in that pulse acknowledges the write. */
void cake__want_declined(cake__held_t *keyspace, uint16_t node_id);
void cake__want_tick(void *store);
void cake__drop_wants(cake_store_t *store, uint16_t node_id);
bool cake__has_wants(const cake_store_t *store, uint16_t node_id); /* also a pull under way */
/* Some of what the peer had when it was last asked for all is not here. That ends while writes go on, and has_wants may
 * not. */
bool cake__lacks_listed(const cake_store_t *store, uint16_t node_id);

#endif
