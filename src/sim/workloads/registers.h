/* Registers in a trial: each node has them beside its store, and clients call them on all nodes.
 *
 *   registers.c        the clients, and what they were told      votes.c             the storages of acceptors
 *   acceptors.c        the set: watched, changed, and rescued    check_registers.c   whether a history can have been
 *   locks.c            clients that take, renew and release one
 *
 * All values are numbers, drawn from so many that no two changes lead to the same one. So a value tells which changes
 * have made it, and a condition on a version is one on the value that came with it. 0: there is none.
 * Only a touch gives a value another version. */
#ifndef CAKE_SIM_WORKLOADS_REGISTERS_H
#define CAKE_SIM_WORKLOADS_REGISTERS_H

#include "register/controller.h"
#include "sim/workloads/scenes.h"

#define CAKE__HISTORY_CALLS 64u /* of one key, at most */
#define CAKE__TRIES_MAX     3u
#define CAKE__KEYS_IN_USE   8u

typedef struct cake__shown {
    int64_t value;
    uint64_t version;
} cake__shown_t;

typedef struct cake__try {
    struct cake__wish *wish;
    cake__trial_node_t *node; /* NULL: it has ended */
} cake__try_t;

/* What a client wants of a register. With an id it may ask for that several times, on any nodes. */
typedef struct cake__wish {
    struct cake__history *history;
    uint32_t number;
    uint16_t node_id; /* of the last try */
    cake_register_request_t request;
    int64_t expected; /* the value that came with request.expected */
    uint8_t id[CAKE_REGISTER_ID_LEN];
    cake__try_t tries[CAKE__TRIES_MAX];
    unsigned try_count, under_way;
    bool may_happen;             /* a try has ended, and nobody can tell how */
    uint64_t began_ns, ended_ns; /* the first try; the first answer, or 0 */
    int err;                     /* of that answer; without one, of the last try */
    cake__shown_t shown;
} cake__wish_t;

typedef struct cake__history {
    cake__trial_t *trial;
    uint32_t key;
    bool is_lock, has_touches;
    bool is_void;             /* a rescue may have taken changes back */
    unsigned checked_answers; /* The checker had seen this many answered calls when the history became void. */
    cake__shown_t last;
    unsigned count;
    cake__wish_t wishes[CAKE__HISTORY_CALLS];
} cake__history_t;

typedef struct cake__acceptors {
    cake__configuration_t *seen; /* all that any node has known */
    size_t count, capacity;
    uint64_t formed_ns;  /* A node has learned the first of these configurations at this time. */
    uint64_t changed_ns; /* A node has learned the latest configuration at this time. */
    size_t lost_count;   /* This many configurations were known when the acceptors lost their registers. */
    bool has_two_sets;
} cake__acceptors_t;

struct cake__trial_registers {
    uint64_t patience_ms, timeout_ms;
    bool is_first_use_forming; /* else an order is, before the faults */
    uint32_t keys, mean_ms, order_ms, wishes_left;
    uint32_t id_share, ttl_share, delete_share, touch_share; /* percent */
    size_t cleanups_max;
    cake__map_t leases; /* all that were written, by id: the end that each tells */
    cake__history_t **histories, *in_use[CAKE__KEYS_IN_USE];
    size_t count, capacity;
    cake__history_t *lock; /* the one in use */
    uint32_t lease_ms, lock_calls_left;
    uint32_t wish_count;
    uint32_t round_from; /* the first wish of this last round */
    cake__acceptors_t acceptors;
};

/* The storage of a node's registers, WAL or snapshots. It shares the fate of the node's disk. */
typedef struct cake__votes {
    cake_storage_t base;
    cake__disk_t *disk;
    const char *rows; /* The trace uses this name for the rows. */
    cake_storage_t *kept, *backup;
    cake__pending_t pending;
    bool is_open;
    /* These members describe a WAL that has lost its tail. */
    uint64_t hidden_from;       /* The rows from this number on are unreadable at the next start, unless it is 0. */
    uint64_t forfeited_storage; /* The node must not start with this storage ID while the rows are missing. */
    cake__order_t order;        /* of an operator at this node */
    cake_post_t order_post;
    bool is_ordering;
} cake__votes_t;

static inline uint64_t cake__register_below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_REGISTERS, bound);
}

static inline bool cake__do_registers_rest(const cake__trial_t *trial)
{
    return trial->scenes != NULL && trial->scenes->is_line_slow;
}

static inline bool cake__is_reading(const cake__wish_t *wish)
{
    return wish->request.verb == CAKE_REGISTER_GET || wish->request.verb == CAKE_REGISTER_WAIT;
}

cake__history_t *cake__history_with_room(cake__trial_t *trial, cake__history_t *history); /* it, or a new one */
cake__wish_t *cake__wish_new(cake__history_t *history, cake_register_verb_t verb);
void cake__wish_try(cake__wish_t *wish, cake__trial_node_t *node);
void cake__locks_start(cake__trial_t *trial);
void cake__check_lock(const cake__history_t *history);
void cake__registers_ask_any(cake__trial_node_t *node); /* a read */
cake__votes_t *cake__votes_create(cake__disk_t *disk, const char *rows);
void cake__votes_open(cake__votes_t *votes); /* draws whether a refused batch turns up */
/* Erases a range of rows of a WAL. If is_lasting is false, the rows are only hidden until after the next start. */
void cake__votes_lose_tail(cake__votes_t *wal, uint64_t first_row, uint64_t last_row, bool is_lasting);
void cake__acceptors_start(cake__trial_t *trial);
void cake__acceptors_see(const cake__trial_node_t *node);
void cake__check_history(const cake__history_t *history);

#endif
