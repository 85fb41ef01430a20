/* redis.h: clients of Redis on all nodes, which send pipelines and transactions on a few keys of one database.
 *
 *   redis.c          what they ask, and when            redis_talk.c     their connections, from a host of their own
 *   check_redis.c    reads the answers                  redis_model.c    which acts allow what a node shows
 *
 * Each value tells which act has written it, and which increments it has. No answer tells a timestamp, so a talk has
 * the first and the last that its acts may have. The model objects only if no order of the acts gives what is shown,
 * those of unknown outcome done or not. */
#ifndef CAKE_SIM_REDIS_H
#define CAKE_SIM_REDIS_H

#include "sim/kinds.h"

#define CAKE__REDIS_KEYSPACE  "redis"
#define CAKE__REDIS_PORT      6379u
#define CAKE__REDIS_KEYS      6u
#define CAKE__REDIS_NAMES     3u    /* fields or members of a key */
#define CAKE__REDIS_ACTS      4096u /* so a value has the number of its act, and above that a bit for each increment */
#define CAKE__REDIS_ADDITIONS 36u   /* to one string, field or score; and items of a list */
#define CAKE__REDIS_ABSENT    (-1)

/* Of several that a key is, the first hides the others. */
typedef enum cake__redis_type {
    CAKE__REDIS_STRING,
    CAKE__REDIS_HASH,
    CAKE__REDIS_SET,
    CAKE__REDIS_SORTED,
    CAKE__REDIS_LIST,
    CAKE__REDIS_NONE
} cake__redis_type_t;

typedef enum cake__verb {
    CAKE__VERB_PUT,    /* SET, HSET, SADD, ZADD, RPUSH */
    CAKE__VERB_ADD,    /* INCRBY, HINCRBY, ZINCRBY */
    CAKE__VERB_REMOVE, /* HDEL, SREM, ZREM */
    CAKE__VERB_DEL,
    CAKE__VERB_EXPIRE, /* or PERSIST; a look at its key comes before it, in one transaction */
    CAKE__VERB_FLUSH,
    CAKE__VERB_LOOK, /* all that can be read of a key, in one transaction */
    CAKE__VERB_PAGE  /* of a SCAN */
} cake__verb_t;

/* The commands of a look, in their order. */
typedef enum cake__look_part {
    CAKE__LOOK_TYPE,
    CAKE__LOOK_ENDS,
    CAKE__LOOK_GET,
    CAKE__LOOK_HGETALL,
    CAKE__LOOK_SMEMBERS,
    CAKE__LOOK_ZSCAN,
    CAKE__LOOK_LRANGE,
    CAKE__LOOK_HLEN,
    CAKE__LOOK_SCARD,
    CAKE__LOOK_ZCARD,
    CAKE__LOOK_LLEN,
    CAKE__LOOK_ZRANGE,
    CAKE__LOOK_KEYS,
    CAKE__LOOK_DBSIZE,
    CAKE__LOOK_PARTS
} cake__look_part_t;

/* One connection: commands are sent at once, and it ends when all are answered. */
typedef struct cake__talk {
    cake__list_t link;
    cake__trial_node_t *node;
    uint32_t starts;         /* of the node */
    uint32_t first, count;   /* its acts */
    uint32_t commands;       /* that it sends */
    bool is_final;           /* all replicas are equal */
    uint64_t asked, ended;   /* by redis->events; ended 0: some of it may still run */
    cake_hlc_t least, most;  /* the timestamps of its acts are among these */
    uint64_t from_ms, to_ms; /* for its node what ends before the first is gone, what ends after the last is there */
    uint64_t changes, jumps; /* when it began: those that came to its node from others; of clocks */
    bool is_calm;            /* meanwhile nothing was on its way from the disk to the watches */
    uint64_t hash;           /* of the answers */
    void (*check)(struct cake__talk *talk); /* This function checks the replies. Default: cake__check_answers. */
    void *arg;
    cake_post_t post;
    cake_stream_t *stream;
    bool is_sent, is_answered;
    cake__buf_t in, out;
} cake__talk_t;

typedef struct cake__redis_act {
    const cake__talk_t *talk;
    uint32_t number; /* from 1 */
    cake__verb_t verb;
    cake__redis_type_t type; /* EXPIRE: what the key was; none: unknown */
    cake__fate_t fate;
    uint8_t key, name;
    uint8_t together; /* a transaction of so many acts begins with this one */
    bool is_queued;   /* it is in one */
    int64_t value;    /* PUT, ADD; EXPIRE: that the string had */
    uint64_t ends_ms; /* SET, EXPIRE; 0: never */
    struct {
        uint64_t since;
        uint32_t starts;
    } shown[CAKE__TRIAL_NODES_MAX / 4]; /* PUT, ADD: by the first nodes, since this event; 0: not by this process */
} cake__redis_act_t;

/* What a look has found. */
typedef struct cake__sight {
    cake__redis_type_t type;
    uint64_t ends_ms;
    int64_t values[CAKE__REDIS_NAMES]; /* a string has the first; a member of a set is 0 */
    uint32_t item_count;
    int64_t items[2 * CAKE__REDIS_ADDITIONS];
} cake__sight_t;

/* The acts that may change one key, in the order in which they were asked. */
typedef struct cake__history {
    cake__redis_act_t *acts[CAKE__REDIS_ACTS];
    uint32_t count;
} cake__history_t;

struct cake__redis {
    cake__host_t *host; /* of the clients */
    cake_consistency_t level;
    uint32_t allowed; /* bits of verbs; a run has not all of them */
    bool is_mixed;    /* a key is used for several types */
    uint64_t events;
    cake__list_t talks;
    uint32_t open; /* talks that have not ended */
    cake__redis_act_t *acts[CAKE__REDIS_ACTS];
    uint32_t count; /* and one more: 0 is no act */
    cake__history_t keys[CAKE__REDIS_KEYS];
    uint32_t busy; /* a key that many work on just now */
    uint8_t additions[CAKE__REDIS_KEYS][CAKE__REDIS_NONE][CAKE__REDIS_NAMES];
    uint64_t changes[CAKE__TRIAL_NODES_MAX + 1]; /* that each node was told of, and has not made itself */
    struct {
        const cake__redis_act_t *began; /* NULL: none is under way */
        bool is_asking;
        char cursor[24];
        uint32_t told; /* bits of keys */
    } scan;
};

extern const char *const cake__redis_keys[CAKE__REDIS_KEYS];
extern const char *const cake__redis_names[CAKE__REDIS_NAMES];

/* ---- redis_talk.c ---- */
typedef struct cake__answer {
    char kind; /* its first byte */
    int64_t number;
    cake_slice_t text;
} cake__answer_t;

/* Appends a command in RESP. Spaces separate its words. */
void cake__put_redis_command(cake__buf_t *out, const char *line);
cake__talk_t *cake__talk_new(cake__trial_node_t *node);
void cake__talk_add(cake__talk_t *talk, const char *format, ...) CAKE_PRINTF(2, 3); /* words, and spaces between */
void cake__talk_begin(cake__talk_t *talk);
/* Of an array only its length. False: it is not all there. */
bool cake__answer_next(cake_slice_t *bytes, cake__answer_t *out);

/* ---- check_redis.c ---- */
void cake__check_answers(cake__talk_t *talk);
void cake__check_unanswered(const cake__talk_t *talk);

/* ---- redis_model.c: these say what is wrong in `why`, or leave it empty ---- */
void cake__model_check(const cake__history_t *history, const cake__redis_act_t *look, const cake__sight_t *sight,
                       char why[160]);
/* An act because of which the key was there from the first page of a scan to the last. NULL: it may not have been. */
const cake__redis_act_t *cake__model_stayed(const cake__history_t *history, const cake__redis_act_t *first,
                                            const cake__redis_act_t *last);

#endif
