/* types.h: the counters of one keyspace, as a program has opened them.
 *
 *   any thread    a call ──post──┐
 *   loop                         └─▶ is its counter in the table?  no: its shares are read (types.c), and calls wait
 *                                    yes: the call is answered, or changes our share (counter.c)
 *        end of the turn: the shares that have changed are written in one batch (batch.c)
 *
 * A watch keeps the counters of the table up to date. Each is some shares (share.h), whose records have the key that
 * record.h describes.
 *
 * What fails is taken back, and must not have taken effect by way of what succeeds. So each level has a run, and
 * shares, of its own, as the store may write at one level while another has to wait. And while a call sets or deletes a
 * counter, no other changes it. */
#ifndef CAKE_TYPES_TYPES_H
#define CAKE_TYPES_TYPES_H

#include "base/callers.h"
#include "base/list.h"
#include "base/map.h"
#include "store/documents/lease.h"
#include "types/record.h"
#include "types/share.h"

#include <datacake/types.h>

/* The value after an addition of ours, as long as nothing else has changed: so the next one need not look at all
 * shares. Zeroes: none. */
typedef struct cake__summed {
    uint64_t writes; /* its number */
    cake_hlc_t below;
    int64_t value;
} cake__summed_t;

/* Invariant: it stays in the table while calls use it, and while a share of ours is not as the store has it. */
typedef struct cake__counter {
    cake_types_t *types;
    cake__list_t used_link, refused_link; /* in types->used, types->refused */
    cake__list_t waiting;                 /* calls, until the shares are read, or changes before them have ended */
    bool is_loaded, is_loading, is_setting;
    bool has_missed;         /* a change that it could not follow, while it was read */
    uint64_t untold;         /* as the store had it when it was read (store/documents/keyspace.h) */
    uint32_t calls, changes; /* under way */
    cake__shares_t shares;
    cake__summed_t summed;
    cake_hlc_t wiped, leased; /* its wipe and its lease (store/documents/lease.h) */
    uint64_t ends_ms;         /* what the lease says, also when that is over: another one may put it off. 0: never */
    cake_slice_t key;         /* behind the struct */
} cake__counter_t;

typedef enum cake__counter_kind {
    CAKE__COUNTER_GET,
    CAKE__COUNTER_ADD,
    CAKE__COUNTER_SET,
    CAKE__COUNTER_DEL
} cake__counter_kind_t;

typedef struct cake__counter_call {
    cake_post_t post;
    cake__list_t link; /* in counter->waiting, then in a batch */
    uint64_t run;      /* whose share it changes */
    cake_types_t *types;
    cake__counter_t *counter;
    cake__counter_kind_t kind;
    int64_t number; /* what to add, or to set */
    cake_consistency_t level;
    cake_counter_fn fn; /* NULL: the call is ours */
    void *arg;
    int64_t value;         /* afterwards */
    uint64_t was, writes;  /* the number of our share before this change, and of the change */
    cake__share_t *before; /* SET, DEL: our share until then */
    size_t size;           /* of the block */
    cake_slice_t key;      /* behind the struct */
} cake__counter_call_t;

/* An extension of the node, so that it ends before the store, and when its calls have ended. */
struct cake_types {
    cake_store_t *store;
    const cake_alloc_t *alloc;
    uint64_t run;    /* a random number, and the run of CAKE_NONE. Other levels follow it */
    uint64_t writes; /* changes of counters. Their numbers are used once, also if a counter was forgotten meanwhile */
    size_t cached;
    cake__map_t counters; /* key -> cake__counter_t */
    cake__list_t used;    /* all, the least recently used first */
    cake__map_t sorted;   /* key -> sets whose order is known (sorted.c) */
    cake__list_t sorted_used;
    size_t sorted_members;
    cake_watch_t *watch;
    cake__callers_t callers;           /* calls under way */
    size_t bytes;                      /* atomic: their memory */
    cake__list_t refused;              /* counters whose share the store does not have: it is written again */
    cake_timer_t retry;                /* then: until all calls have ended */
    bool is_checked;                   /* atomic: the keyspace has no keys of others that begin with FF */
    bool has_sums;                     /* atomic: fields or scores of the keyspace may have shares (element.h) */
    cake__list_t staged[CAKE_ALL + 1]; /* by level: calls whose changes are written at the end of this turn */
    uint32_t staged_count;
    cake_deferred_t flush;
    cake_event_fn ended; /* NULL: it is open */
    void *ended_arg;
    char name[32]; /* of the extension */
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
};

static inline bool cake__is_our_run(const cake_types_t *types, uint64_t run)
{
    return (run - types->run) % CAKE__SUCCESSOR <= CAKE_ALL;
}

static inline bool cake__may_have_sums(const cake_types_t *types, uint8_t kind)
{
    return kind != CAKE__RECORD_MEMBER && __atomic_load_n(&types->has_sums, __ATOMIC_RELAXED);
}

/* Whether the keyspace is fit for types: CAKE_ECONFLICT, CAKE_ENOTJOINED and others as reads of the
 * store. Any thread, between enter and leave. */
int cake__types_are_fit(cake_types_t *types);

/* Loop thread, as all that follows. Shares that have begun before this are gone (share.h): with a drop of the keyspace,
 * or because the counter has ended. */
cake_hlc_t cake__counter_below(const cake__counter_t *counter);
cake_hlc_t cake__counter_gone(const cake__counter_t *counter); /* for good: without an end that may be put off */
/* The counter stays until it is released. CAKE_ENOMEM */
int cake__counter_hold(cake_types_t *types, cake_slice_t key, cake__counter_t **out);
void cake__counter_release(cake__counter_t *counter);
bool cake__share_is_stored(const cake__counter_t *counter, const cake__share_t *share); /* or need not be */
bool cake__counter_is_stored(const cake__counter_t *counter);                           /* all of its shares */
void cake__counter_load(cake__counter_t *counter); /* without changes under way; cake__counter_loaded follows */
void cake__counter_loaded(cake__counter_t *counter, int err);
/* The store has other records than our shares say: calls have failed, or old ones came back. */
void cake__counter_write(cake__counter_t *counter); /* those that differ */
void cake__counter_write_later(cake__counter_t *counter);
void cake__counter_seen(cake__counter_t *counter);             /* there is a share of others, which may be a setting */
void cake__counter_changed(cake__counter_t *counter, int err); /* a change of it has ended, or was taken back */
void cake__batch_add(cake__counter_call_t *call); /* it has changed our share, which is written soon; then it ends */
void cake__batches_write(void *types);            /* what is staged, now */
void cake__call_end(cake__counter_call_t *call, const cake_result_t *result);

#endif
