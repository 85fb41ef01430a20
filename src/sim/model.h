/* model.h: the merge rules of docs/concepts/collections.md, as the set of results that a read of one key may return.
 *
 * The clients of the C API (kinds.c) and of the Redis port (redis.h) record each operation as an act in the history of
 * its key. Values identify their acts: a put writes a unique number, and each increment adds its own bit. The model can
 * therefore derive three sets from a history:
 *
 *   for each write     whether the read may show it, and whether the read may lack it
 *   for each put       the expiry times that its version may have
 *   for the key        the expiry times that it may have as a whole, including "never"
 *
 * A client cannot observe everything. A timestamp is known only as a range, an act may have an unknown outcome, and a
 * node may have received more than it has shown. A result is allowed if any of these possibilities gives it.
 * resp/spec_test.h has the stricter rules for the final result of commands that are known to be concurrent. */
#ifndef CAKE_SIM_MODEL_H
#define CAKE_SIM_MODEL_H

#include "sim/sim.h"

#define CAKE__NEVER_MS    UINT64_MAX
#define CAKE__ACTS_MAX    4096u
#define CAKE__MODEL_NAMES 3u   /* A collection has at most this many elements. */
#define CAKE__MODEL_ITEMS 72u  /* A list has at most this many items. */
#define CAKE__ANY_PUT     (-1) /* A member of a set has no value that could identify its put. */
#define CAKE__WHY_BYTES   160u

/* If a Redis key has several types, the first one hides the others. */
typedef enum cake__model_type {
    CAKE__MODEL_STRING, /* A string is a document. In a Redis database, it can also have increments. */
    CAKE__MODEL_HASH,
    CAKE__MODEL_SET,
    CAKE__MODEL_SORTED,
    CAKE__MODEL_LIST,
    CAKE__MODEL_NONE,
    CAKE__MODEL_COUNTER /* A counter of the C API has no document. */
} cake__model_type_t;

typedef enum cake__verb {
    CAKE__VERB_PUT,    /* SET, HSET, SADD, ZADD, RPUSH, or setting a counter */
    CAKE__VERB_ADD,    /* INCRBY, HINCRBY, ZINCRBY */
    CAKE__VERB_REMOVE, /* HDEL, SREM, ZREM */
    CAKE__VERB_DEL,    /* DEL, or deleting a document or counter */
    CAKE__VERB_EXPIRE, /* EXPIRE or PERSIST of the whole key */
    CAKE__VERB_FLUSH,  /* FLUSHDB, or a keyspace drop */
    CAKE__VERB_CLEAR,  /* clearing a collection in C */
    CAKE__VERB_EXTEND, /* changing the TTL of one document or element in C */
    CAKE__VERB_LOOK,   /* reading a key */
    CAKE__VERB_PAGE    /* one page of a SCAN */
} cake__verb_t;

typedef enum cake__fate {
    CAKE__MAY_BE, /* The act is still running, or its outcome is unknown. */
    CAKE__IS_DONE,
    CAKE__IS_REFUSED
} cake__fate_t;

/* A span is one request to one node, from sending to completion. The acts of a span run in the order of their
 * numbers. */
typedef struct cake__span {
    uint16_t node_id;
    uint32_t starts;          /* The node had started this often when the request was sent. */
    uint64_t asked_ns;        /* The request was sent at this virtual time. */
    uint64_t asked, ended;    /* Both are numbers of the workload's events. `ended` is 0 while an act may still run. */
    cake_hlc_t least, most;   /* The timestamps of the acts are in this range. */
    uint64_t from_ms, to_ms;  /* An expiry time below this range has passed for the node, and one above it has not. */
    uint64_t jumps;           /* Clocks had jumped this often when the request was sent. */
    cake_hlc_t dropped_below; /* The node had received the keyspace drops below this timestamp. */
    bool has_restarted;       /* The node has restarted during the span. */
    bool is_final;            /* All replicas are equal. */
    bool is_forwarded;        /* The keyspace is sharded, so the request may have run on any other node. */
    bool reads_quorum;        /* The span is a read at consistency level quorum. */
    bool has_format_2;        /* The node knew that all replicas support CAKE__FEATURE_FORMAT_2. */
    bool has_only_format_2;   /* No node of the run can have doubted that so far. */
    bool may_lose_writes;     /* The faults so far may have lost writes, or a repair may have rewritten them. */
} cake__span_t;

/* A read has found this in one place, which is an element, or the value of a string or counter. */
typedef struct cake__shown {
    bool exists;
    int64_t put;          /* This is the value of the put, CAKE__ANY_PUT, or 0 if no put is shown. */
    int64_t increments;   /* Each increment that is shown has set its bit. */
    cake_hlc_t hlc;       /* This is the timestamp of the put, or 0 if the interface does not report it. */
    uint64_t ends_ms;     /* The value expires at this time, apart from any TTL of the whole key. */
    uint64_t key_ends_ms; /* The final reads note the expiry time of the whole key here, or 0 if it has none. */
} cake__shown_t;

typedef struct cake__sight {
    cake__model_type_t type;
    uint32_t names; /* Each place that was read has set its bit. */
    cake__shown_t places[CAKE__MODEL_NAMES];
    uint64_t ends_ms; /* This is the expiry time of the key. It is 0 if it was not read, or if there is no key. */
    uint32_t item_count;
    int64_t items[CAKE__MODEL_ITEMS];
} cake__sight_t;

typedef struct cake__act {
    const cake__span_t *span;
    uint32_t number; /* The first act has the number 1. */
    cake__verb_t verb;
    cake__model_type_t type; /* For EXPIRE, this is the type that the key had, or NONE if that is unknown. */
    cake__fate_t fate;
    uint8_t name;
    int64_t value;
    uint64_t ends_ms, ttl_ms; /* An act sets an expiry time, or a TTL from its timestamp, or neither. */
    bool has_quorum;          /* A majority has acknowledged the act. */
    bool has_target;          /* A TTL change is known to have found `target`. */
    cake__shown_t target;
    bool has_found_no_key; /* A write is known to have created its key. */
    bool has_kept_ttl;     /* A write is known not to have removed a TTL by creating its key again. */
    cake_hlc_t since;      /* The counter share that holds the increment began after this timestamp. */
    struct {
        uint64_t since; /* A read that ended at this event has shown the act. 0 means that none has. */
        uint32_t starts;
    } shown[CAKE__TRIAL_NODES_MAX / 4]; /* The index is the node ID minus 1. */

    /* Only the Redis clients use the remaining members. */
    uint8_t key;
    uint8_t together; /* A transaction of this many acts begins here. */
    bool is_queued;   /* The act is part of a transaction. */
} cake__act_t;

/* A history holds the acts that may change one key, in the order in which they were sent. */
typedef struct cake__history {
    cake__act_t *acts[CAKE__ACTS_MAX];
    uint32_t count;
} cake__history_t;

/* ---- span.c ---- */

/* The node must be up. */
void cake__span_begin(cake__span_t *span, const cake__trial_node_t *node, uint64_t event);
void cake__span_end(cake__span_t *span, const cake__trial_node_t *node, uint64_t event);

/* ---- model.c ---- */

/* Leaves `why` empty if the history allows the sight, and otherwise describes the result, as in "lacks write 7". Also
 * records in the history which acts the node has now shown. */
void cake__model_check(const cake__history_t *history, const cake__act_t *read, const cake__sight_t *sight,
                       char why[CAKE__WHY_BYTES]);
/* Returns a write that has kept the key in existence from the first page of a scan to the last, or NULL. */
const cake__act_t *cake__model_stayed(const cake__history_t *history, const cake__act_t *first,
                                      const cake__act_t *last);

#endif
