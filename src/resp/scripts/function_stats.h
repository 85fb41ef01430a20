/* function_stats.h: the reply of FUNCTION STATS, which a busy leader also provides without running the command. */
#ifndef CAKE_RESP_SCRIPTS_FUNCTION_STATS_H
#define CAKE_RESP_SCRIPTS_FUNCTION_STATS_H

#include "resp/protocol/reply.h"
#include "types/dataset/dataset.h"

/* The names of the stored records begin with these prefixes. */
#define CAKE__LIBRARY_PREFIX  "library/"
#define CAKE__FUNCTION_PREFIX "function/"

typedef struct cake__function_stats {
    uint64_t libraries;
    uint64_t functions;
    char running[256]; /* The name of the running function is empty if none runs. */
    bool is_read_only; /* FCALL_RO has called the function. */
    uint64_t duration_ms;
} cake__function_stats_t;

/* Sets the first two members. */
void cake__function_stats_count(const cake__dataset_t *dataset, cake__function_stats_t *stats);
/* The reply omits the keys and arguments of the call, because they may belong to another user. */
void cake__function_stats_reply(const cake__reply_t *reply, const cake__function_stats_t *stats);
void cake__function_stats_encode(const cake__function_stats_t *stats, cake__buf_t *out);
/* Leaves the name empty if the bytes are missing or malformed. */
void cake__function_stats_decode(cake__reader_t *reader, cake__function_stats_t *out);

#endif
