/* statistics.h: commands that have run: counted, kept if they were slow, and shown to who monitors. One whose step
 * fails counts each time that it runs. */
#ifndef CAKE_RESP_STATISTICS_H
#define CAKE_RESP_STATISTICS_H

#include "resp/clients/client.h"

#define CAKE__ERROR_CODES 32u /* further ones count in the sum only: scripts may make them up */

typedef struct cake__statistics {
    uint64_t commands, errors;
    uint64_t keyspace_hits, keyspace_misses; /* The leader's runner counts those of the consistent databases. */
    struct cake__error_count {
        char code[16];
        uint64_t count;
    } codes[CAKE__ERROR_CODES];
    cake__list_t slow; /* the newest first */
    uint64_t slow_count, slow_id;
    int64_t slow_us, slow_max; /* from when on a command is kept, or never if negative; how many */
} cake__statistics_t;

/* These functions access the counters that a step may increase on another thread while the event loop reads them. Only
 * one thread writes at a time, so the addition needs no locked instruction. */
static inline void cake__stat_add(uint64_t *counter, uint64_t count) /* NOLINT(readability-non-const-parameter) */
{
    __atomic_store_n(counter, *counter + count, __ATOMIC_RELAXED);
}

static inline uint64_t cake__stat_read(const uint64_t *counter)
{
    return __atomic_load_n(counter, __ATOMIC_RELAXED);
}

void cake__statistics_init(cake__statistics_t *statistics);
void cake__statistics_reset(struct cake__resp_server *server); /* the counts */
void cake__slow_keep(struct cake__resp_server *server, uint64_t count);

/* It has run, and its answer begins there. Moves step.now_ns on. */
void cake__count_command(cake__resp_call_t *call, cake__command_slot_t *slot, size_t answer);
bool cake__count_error(struct cake__resp_server *server, const cake__buf_t *out, size_t answer); /* if it is one */
/* Counts the keys of a read command on a consistent database as hits or misses, before the command runs. */
void cake__count_lookups(const cake__resp_call_t *call);
/* Starts the latency measurement, unless it is running. Call this function when bytes of a client have arrived. */
void cake__latency_start(cake__resp_client_t *client);
/* Records the latency of the commands that have been answered since the last call. The client must not be in a step. */
void cake__latency_record(cake__resp_client_t *client);
void cake__monitor(cake__resp_call_t *call);

#endif
