/* events.h prepares a source for a migration that follows keyspace events, and detects the writes that cause no event.
 *
 * FLUSHDB, FLUSHALL, SWAPDB and FUNCTION have no event, but INFO commandstats counts their calls. Consumers change a
 * stream without an event, but INFO persistence counts all changes. A hosted service may hide either section. */
#ifndef DATACAKE_APP_EVENTS_H
#define DATACAKE_APP_EVENTS_H

#include "redis_client/link.h"

#define EVENTS_ADVICE "set notify-keyspace-events to EA in the configuration of the source"

/* A setting whose members are all zero has not been changed. */
typedef struct events_setting {
    bool is_changed;
    char original[32];
} events_setting_t;

/* Sets *is_enabled to true if the source confirms that it publishes all events. */
bool events_confirm(redis_link_t *source, bool *is_enabled);

/* Enables all events if necessary, unless that would disturb subscribers. *is_enabled is false afterward only if the
 * source forbids CONFIG GET. */
bool events_enable(redis_link_t *source, events_setting_t *setting, bool *is_enabled);

/* Restores the setting that events_enable has found. */
bool events_restore(redis_link_t *source, const events_setting_t *setting);

/* Only a change of these counters has a meaning, because a snapshot or CONFIG RESETSTAT resets them. */
typedef struct source_counters {
    bool are_known;
    uint64_t flushes; /* The count includes SWAPDB. */
    uint64_t library_changes;
    uint64_t changes; /* Data that reaches its expiry time does not count. */
    uint64_t saved_s; /* A snapshot has last reset `changes` at this time. */
} source_counters_t;

/* Reads the replies to INFO commandstats and INFO persistence. */
source_counters_t source_counters_read(const redisReply *statistics, const redisReply *persistence);

#endif
