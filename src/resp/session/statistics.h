/* statistics.h: the counters of commands, SLOWLOG and MONITOR. A command whose step is rolled back counts each time
 * that it runs. */
#ifndef CAKE_RESP_SESSION_STATISTICS_H
#define CAKE_RESP_SESSION_STATISTICS_H

#include "resp/session/session.h"

#define CAKE__ERROR_CODES 32u /* Further codes count only in the total, because scripts can invent codes. */

typedef struct cake__statistics {
    uint64_t commands;
    uint64_t errors;
    uint64_t expired_keys;                   /* The event loop counts the keys of the store that expire. */
    uint64_t keyspace_hits, keyspace_misses; /* The leader's runner counts those of the consistent databases. */
    struct cake__error_count {
        char code[16];
        uint64_t count;
    } codes[CAKE__ERROR_CODES];
    cake__list_t slow; /* The newest entry of SLOWLOG comes first. */
    uint64_t slow_count, slow_id;
    int64_t slow_us; /* SLOWLOG keeps commands that take this long. A negative value turns it off. */
    int64_t slow_max;
} cake__statistics_t;

/* The next two functions access counters that a step may increase on another thread while the event loop reads them.
 * Only one thread writes at a time, so the addition needs no locked instruction. */
static inline void cake__stat_add(uint64_t *counter, uint64_t count) /* NOLINT(readability-non-const-parameter) */
{
    __atomic_store_n(counter, *counter + count, __ATOMIC_RELAXED);
}

static inline uint64_t cake__stat_read(const uint64_t *counter)
{
    return __atomic_load_n(counter, __ATOMIC_RELAXED);
}

void cake__statistics_init(cake__statistics_t *statistics);
/* Resets the counters, but keeps SLOWLOG. */
void cake__statistics_reset(struct cake__resp_context *context);
void cake__slowlog_trim(struct cake__resp_context *context, uint64_t count);

/* Counts a command that has run, and advances phase.now_ns. */
void cake__count_command(cake__resp_call_t *call, cake__command_slot_t *slot, size_t reply_start);
/* Counts the reply if it is an error, and returns whether it is. */
bool cake__count_error(struct cake__resp_context *context, const cake__buf_t *out, size_t reply_start);
/* Shows a command to the sessions that have sent MONITOR. */
void cake__monitor(cake__resp_call_t *call);

/* Returns whether the arguments of INFO select this section. */
bool cake__info_includes(const cake__resp_call_t *call, const char *section);
/* The next two functions append a field of INFO. The second adds a copy for humans. */
void cake__info_put(cake__buf_t *text, const char *name, uint64_t number);
void cake__info_put_size(cake__buf_t *text, const char *name, uint64_t bytes);

extern const cake__command_t cake__statistics_commands[];

#endif
