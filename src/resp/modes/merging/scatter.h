/* scatter.h: the commands of one session that are on their way to the shards.
 *
 *      command ──▶ piece, piece, ...     A command has one piece, or one for each key, or one for each shard.
 *      part    ──▶ piece, piece, ...     A part has the pieces of one shard in their order, and is sent as a batch.
 *
 * A voter may run only the first pieces of a batch, because their replies are large or the shard has moved. The rest is
 * sent when its replies are needed, which also bounds the memory of a scatter. A voter that is still working on a read
 * at its timeout reports that it is busy, and the read is then sent again with a longer timeout. */
#ifndef CAKE_RESP_MODES_MERGING_SCATTER_H
#define CAKE_RESP_MODES_MERGING_SCATTER_H

#include "resp/modes/merging/shard_batch.h"
#include "resp/session/context.h"
#include "store/shard_frontend.h"

typedef struct cake__scatter_part {
    cake__list_t link;
    struct cake__scatter *scatter;
    cake__store_shard_t *shard;
    cake__shard_task_t task;
    bool has_nested; /* The part has a script or a transaction. */
    bool is_in_flight;
    bool is_awaited;     /* The current command needs a reply that is in flight. */
    unsigned extensions; /* The timeout has been extended this often. */
    cake_dot_t dot;
    uint16_t voter; /* This node has replied last, and is asked first. */
    cake__buf_t commands;
    size_t pieces;
    size_t replied; /* So many pieces have received their replies. */
    cake__buf_t replies;
    size_t taken;                /* The replies before this offset have been taken. */
    cake__shard_result_t result; /* The slices are empty. */
    int err;                     /* All further pieces fail with this error, whose message is `problem`. */
    cake__buf_t problem;
} cake__scatter_part_t;

typedef struct cake__scatter_piece {
    cake__scatter_part_t *part;
    size_t at;       /* The piece starts at this offset in part->commands. */
    size_t position; /* So many pieces of the part come first. */
    bool is_last;    /* The piece is the last one of its command. */
} cake__scatter_piece_t;

typedef struct cake__scatter {
    cake__resp_context_t *context;
    cake__session_t *session;  /* The session is NULL once it has been freed. */
    cake__shard_batch_t batch; /* All parts share these settings. */
    bool is_probe;             /* The scatter collects numbers for WAIT or INFO, and has no commands. */
    int err;                   /* The scatter could not be assembled, and must not be sent. */
    cake__list_t parts;
    cake__map_t by_shard;
    cake__scatter_piece_t *pieces;
    size_t count, capacity;
    size_t next; /* The current command starts with this piece. */
    size_t in_flight;
    size_t reply_bytes;  /* The replies that have not been taken have this size. */
    cake__buf_t watches; /* EXEC sends these watches, and WATCH receives them. */
    cake__buf_t cached;  /* The client caches the keys in these strings. */
    uint64_t invalidations;
} cake__scatter_t;

/* Starts the scatter of a session that has none. Returns NULL if there is no memory. */
cake__scatter_t *cake__scatter_begin(cake__session_t *session);
/* Detaches the scatter of the session, if there is one. The scatter is freed once nothing is in flight. */
void cake__scatter_end(cake__session_t *session);

/* The next two functions return NULL and set scatter->err if there is no memory. The second one reuses a part. */
cake__scatter_part_t *cake__scatter_add_part(cake__scatter_t *scatter, cake__store_shard_t *shard);
cake__scatter_part_t *cake__scatter_part(cake__scatter_t *scatter, cake__store_shard_t *shard);
/* Starts a piece, whose bytes the caller appends to part->commands. The part may be NULL. Returns false on failure. */
bool cake__scatter_add_piece(cake__scatter_t *scatter, cake__scatter_part_t *part);

/* Sends all parts, unless scatter->err is set or a buffer has failed. Returns 0 or that error. */
int cake__scatter_send(cake__scatter_t *scatter);
/* Returns the number of pieces of the current command once all have a reply or an error. Otherwise, sends what is
 * missing and returns 0. */
size_t cake__scatter_collect(cake__scatter_t *scatter);
/* Returns the reply of the next piece, which is empty if its part has failed. */
cake_slice_t cake__scatter_take(cake__scatter_t *scatter);

#endif
