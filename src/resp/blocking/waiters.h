/* waiters.h: the blocked commands of one node, and which of them run again when a key changes.
 *
 *      key ──▶ queue ──▶ place, place, ...      in the order of arrival
 *      waiter ─────────▶ place, place, ...      one for each key of its command
 *
 * A *queue* holds the waiters that compete for the same elements: those of a list, a sorted set or a consumer group.
 * Each new element adds a *token* to the queue. The first waiters receive the tokens, and make another *attempt*:
 *
 *   - An attempt that takes from the key uses up its tokens.
 *   - An attempt that finds nothing voids all tokens that are older than the attempt. The waiter keeps its place.
 *   - After any other outcome, such as an error or a disconnect, the tokens return to the queue.
 *
 * A queue therefore has at least as many tokens as its key has elements, so no wake-up is lost. A change whose number
 * of elements is unknown, such as RENAME, raises a *doubt*. The queue then wakes 1, 2, 4, ... waiters until an attempt
 * finds nothing.
 *
 * A queue that *expects* a push wakes its first waiter without a token, so that the push and the pop share one commit.
 * If that attempt takes an element, it uses up a token that has arrived meanwhile.
 *
 * A queue wakes its waiters in *rounds*. A round hands out all tokens, but cannot pass a waiter of an earlier round,
 * which may find nothing and must then receive the next element. XREAD takes nothing away, so its queue wakes everyone.
 *
 * Attempts on the same *path* run in the order in which they start. A pop across shards takes longer than others, so a
 * round also ends before a waiter whose path differs from that of an awake waiter ahead of it.
 *
 * The module belongs to the thread that runs commands, except where a function says otherwise. */
#ifndef CAKE_RESP_BLOCKING_WAITERS_H
#define CAKE_RESP_BLOCKING_WAITERS_H

#include "base/list.h"
#include "base/map.h"
#include "resp/commands/command.h"

/* A node leaves an element to the nodes that rank before it (rotation.h) for this long. */
#define CAKE__DEFERRAL_MS 20u

typedef enum cake__waiter_state {
    CAKE__WAITER_IDLE,    /* The waiter is in no queue. */
    CAKE__WAITER_ASLEEP,  /* The waiter may receive tokens. */
    CAKE__WAITER_AWAKE,   /* An attempt is due or running. */
    CAKE__WAITER_STALLED, /* An attempt is due, but may be long in coming, so rounds pass the waiter. */
} cake__waiter_state_t;

/* A client embeds this struct, and calls cake__waiter_init. */
typedef struct cake__waiter {
    cake__waiter_state_t state;
    struct cake__place *places;
    size_t place_count;
    uint64_t appetite; /* An attempt takes at most this many elements from a key. */
    uint64_t round;    /* The waiter was last woken in this round. */
    bool is_early;     /* That round has woken the waiter for an expected push, whose token has yet to arrive. */
    cake__list_t stall_link;
    /* Returns the path of the next attempt. The caller may set the function after joining. The default path is 0. */
    uint64_t (*find_path)(struct cake__waiter *waiter);
} cake__waiter_t;

typedef struct cake__waiters {
    const cake_alloc_t *alloc;
    void (*wake)(cake__waiter_t *waiter); /* The callback schedules an attempt. It may only call cake__waiter_stall. */
    cake__map_t by_name;                  /* The values are the keys. Equal names in several databases share a key. */
    cake__list_t keys;
    cake__list_t ready;     /* These queues may be able to start a round. */
    cake__list_t deferring; /* These queues have deferred tokens. The first queue is due first. */
    cake__list_t stalling;  /* These waiters have to return their tokens. The list belongs to the event loop thread. */
    bool needs_early_dispatch; /* An early attempt is due or has ended, so no other command may run first. */
    uint64_t round;
    uint64_t wakeups; /* The callback has been called this many times. */
} cake__waiters_t;

typedef enum cake__signal_type {
    CAKE__SIGNAL_ELEMENTS, /* The key has received at most `count` elements. The kind NONE means any kind. */
    CAKE__SIGNAL_REPLACED, /* The key may have any contents. */
    CAKE__SIGNAL_DELETED,  /* The key, or one of its consumer groups, is gone. */
    CAKE__SIGNAL_CURSOR,   /* The last delivered ID of `group` is now `cursor`. */
} cake__signal_type_t;

/* A signal describes a change of a key. */
typedef struct cake__signal {
    cake__signal_type_t type;
    unsigned db;
    cake_slice_t key;
    cake__key_kind_t kind;
    uint64_t count;
    bool is_urgent; /* The node does not defer these elements. */
    cake_slice_t group;
    uint64_t cursor[2];
} cake__signal_t;

void cake__waiters_init(cake__waiters_t *waiters, const cake_alloc_t *alloc, void (*wake)(cake__waiter_t *waiter));
void cake__waiters_free(cake__waiters_t *waiters); /* All waiters must have left. */

static inline bool cake__waiters_exist(const cake__waiters_t *waiters)
{
    return waiters->by_name.count > 0;
}

static inline bool cake__is_key_awaited(const cake__waiters_t *waiters, cake_slice_t key)
{
    return cake__waiters_exist(waiters) && cake__map_get(&waiters->by_name, key) != NULL;
}

/* Returns a copy of an awaited key, which is valid until a waiter leaves. */
cake_slice_t cake__awaited_key(const cake__waiters_t *waiters, cake_slice_t key);
/* Returns whether every queue of a new command ends with a sleeping waiter. The command must then not take an element
 * in its first attempt. Nobody sleeps while elements outnumber waiters, so a backlog costs no further attempts. */
bool cake__waiters_precede(const cake__waiters_t *waiters, unsigned db, const cake__wait_t *wait);
/* Counts the keys for which a consumer of a group waits. */
size_t cake__waiters_count_group_keys(const cake__waiters_t *waiters);

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

void cake__waiters_signal(cake__waiters_t *waiters, const cake__signal_t *signal);
/* Announces a push that will run before any later attempt. */
void cake__waiters_expect(cake__waiters_t *waiters, unsigned db, cake_slice_t key);
/* Treats all keys of the databases in the mask as replaced. */
void cake__waiters_doubt_all(cake__waiters_t *waiters, uint32_t dbs);

static inline bool cake__waiters_need_dispatch(const cake__waiters_t *waiters)
{
    return !cake__list_is_empty(&waiters->ready) || !cake__list_is_empty(&waiters->stalling);
}

/* Starts the rounds that are possible. Call this function on the event loop thread while no command runs. Returns the
 * time at which deferred tokens need another call, or UINT64_MAX. */
uint64_t cake__waiters_dispatch(cake__waiters_t *waiters, uint64_t now_ns);

/* ---- Waiters. Except for cake__waiter_join, the functions do nothing with an idle waiter. ------------------------ */

void cake__waiter_init(cake__waiter_t *waiter);
/* Adds an idle waiter whose first attempt has found nothing. is_stale means that the attempt may have left elements
 * that have already been signaled. Returns false without memory. After this function and after cake__waiter_sleep, a
 * waiter that is not asleep has to make another attempt. */
bool cake__waiter_join(cake__waiters_t *waiters, cake__waiter_t *waiter, unsigned db, const cake__wait_t *wait,
                       bool is_stale);
/* Call this function before each further attempt, whatever has caused the attempt. */
void cake__waiter_begin_attempt(cake__waiter_t *waiter);
/* The attempt has found nothing. */
void cake__waiter_sleep(cake__waiters_t *waiters, cake__waiter_t *waiter);
/* The command has ended with this reply, which is empty if there is none. */
void cake__waiter_leave(cake__waiters_t *waiters, cake__waiter_t *waiter, cake_slice_t reply);
/* The waiter cannot make its attempt for now. The event loop thread may call this function while other clients run. */
void cake__waiter_stall(cake__waiters_t *waiters, cake__waiter_t *waiter);
/* Returns the key of a place. The waiter must not be idle, and the index must be below place_count. */
cake_slice_t cake__waiter_key(const cake__waiter_t *waiter, size_t index);
/* Stores the ranks that the leader has reported, which are one byte for each of the first keys. */
void cake__waiter_set_ranks(const cake__waiter_t *waiter, cake_slice_t ranks);

/* Returns whether this reply of a blocking command carries elements of one of the command's keys. */
bool cake__reply_has_elements(cake_slice_t reply, cake__key_kind_t kind, size_t key_count, cake_slice_t key);

#endif
