/* redis.h: clients of Redis on all nodes, which send pipelines and transactions on a few keys of one database.
 *
 *   redis.c          what they ask, and when            redis_talk.c     their connections, from a host of their own
 *   check_redis.c    reads the answers                  model.h          which results are allowed
 *
 * A value is the number of the act that has written it, plus one bit above CAKE__ACTS_MAX for each increment.
 * No answer tells a timestamp, so a talk has
 * the first and the last that its acts may have. */
#ifndef CAKE_SIM_WORKLOADS_REDIS_H
#define CAKE_SIM_WORKLOADS_REDIS_H

#include "sim/model.h"

#define CAKE__REDIS_KEYSPACE  "redis"
#define CAKE__REDIS_PORT      6379u
#define CAKE__REDIS_KEYS      6u
#define CAKE__REDIS_ADDITIONS (CAKE__MODEL_ITEMS / 2) /* to one string, field or score; and items of a list */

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
    cake__span_t span;
    uint32_t first, count; /* its acts */
    uint32_t commands;     /* that it sends */
    uint64_t changes;      /* When the talk began, its node had received this many changes from other nodes. */
    bool is_calm;          /* meanwhile nothing was on its way from the disk to the watches */
    uint64_t hash;         /* of the answers */
    void (*check)(struct cake__talk *talk); /* This function checks the replies. Default: cake__check_answers. */
    void *arg;
    cake_post_t post;
    cake_stream_t *stream;
    bool is_sent, is_answered;
    cake__buf_t in, out;
} cake__talk_t;

static inline const cake__talk_t *cake__talk_of(const cake__act_t *act)
{
    return (const cake__talk_t *)(const void *)((const char *)act->span - offsetof(cake__talk_t, span));
}

/* A write on one node races with a delete on another. The nodes are NULL until they are chosen. */
typedef struct cake__race {
    uint8_t key;
    cake__trial_node_t *writer, *deleter;
    bool has_run;
} cake__race_t;

struct cake__redis {
    cake__host_t *host; /* of the clients */
    cake_consistency_t level;
    uint32_t allowed; /* bits of verbs; a run has not all of them */
    bool is_mixed;    /* a key is used for several types */
    uint64_t events;
    cake__list_t talks;
    uint32_t open; /* talks that have not ended */
    cake__act_t *acts[CAKE__ACTS_MAX];
    uint32_t failures; /* This many acts have received an error. */
    uint32_t count;    /* and one more: 0 is no act */
    cake__history_t keys[CAKE__REDIS_KEYS];
    uint32_t busy; /* a key that many work on just now */
    uint8_t additions[CAKE__REDIS_KEYS][CAKE__MODEL_NONE][CAKE__MODEL_NAMES];
    uint64_t changes[CAKE__TRIAL_NODES_MAX + 1]; /* that each node was told of, and has not made itself */
    struct {
        const cake__act_t *began; /* NULL: none is under way */
        bool is_asking;
        char cursor[24];
        uint32_t told; /* bits of keys */
    } scan;
    cake__race_t race;
};

extern const char *const cake__redis_keys[CAKE__REDIS_KEYS];
extern const char *const cake__redis_names[CAKE__MODEL_NAMES];

/* ---- redis_talk.c ---- */
typedef struct cake__answer {
    char kind; /* its first byte */
    int64_t number;
    cake_slice_t text;
} cake__answer_t;

/* Connects a client in the given environment to the Redis port of a node. */
int cake__dial_redis(cake_env_t *env, const cake__trial_node_t *node, const cake_stream_handlers_t *handlers, void *arg,
                     cake_stream_t **stream);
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

#endif
