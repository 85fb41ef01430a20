#include "migration/events.h"

#include <stdio.h>
#include <stdlib.h>

#define SETTING "notify-keyspace-events"

/* Afterward, *value is NULL if the source forbids CONFIG GET or hides the setting. */
static bool setting_get(redis_link_t *source, const char **value)
{
    link_queue(source, WORDS(WORD("CONFIG"), WORD("GET"), WORD(SETTING)));
    if (!link_next(source))
        return false;
    *value = reply_at(source->reply, 1)->str;
    return true;
}

static bool has_all_events(const char *value)
{
    return value != NULL && strchr(value, 'E') != NULL && strchr(value, 'A') != NULL;
}

bool events_confirm(redis_link_t *source, bool *is_enabled)
{
    const char *value = NULL;
    const bool is_ok = setting_get(source, &value);
    *is_enabled = has_all_events(value);
    return is_ok;
}

/* Returns false if further events could reach the subscribers of the source's own events. A keyspace channel carries
 * all events of its key, and a pattern may match the channels of new events. */
static bool check_subscribers(redis_link_t *source, const char *value)
{
    if (strpbrk(value, "KE") == NULL)
        return true;
    link_queue(source, WORDS(WORD("PUBSUB"), WORD("NUMPAT")));
    if (!link_next(source))
        return false;
    const bool may_have_patterns = source->reply->type != REDIS_REPLY_INTEGER || source->reply->integer > 0;
    const bool adds_to_keyspace = strchr(value, 'K') != NULL && strchr(value, 'A') == NULL;
    return (!may_have_patterns && !adds_to_keyspace) ||
           problem_set(source->problem, PROBLEM_FATAL,
                       "the source %s uses " SETTING " \"%s\", and a scan needs further events, which the subscribers "
                       "might receive too; if they ignore such events, add EA to that setting yourself, or else use "
                       "--method replicate",
                       source->address->name, value);
}

bool events_enable(redis_link_t *source, events_setting_t *setting, bool *is_enabled)
{
    const char *value = NULL;
    char wanted[sizeof(setting->original) + 2];
    if (!setting_get(source, &value))
        return false;
    *is_enabled = value != NULL;
    if (value == NULL || has_all_events(value))
        return true;
    snprintf(setting->original, sizeof(setting->original), "%s", value);
    if (!check_subscribers(source, setting->original))
        return false;
    snprintf(wanted, sizeof(wanted), "%sEA", setting->original);
    link_queue(source, WORDS(WORD("CONFIG"), WORD("SET"), WORD(SETTING), WORD(wanted)));
    if (!link_next(source))
        return false;
    setting->is_changed = source->reply->type != REDIS_REPLY_ERROR;
    return setting->is_changed ||
           problem_set(source->problem, PROBLEM_FATAL,
                       "the source %s does not publish all keyspace events, and forbids CONFIG SET; " EVENTS_ADVICE,
                       source->address->name);
}

bool events_restore(redis_link_t *source, const events_setting_t *setting)
{
    return link_call(source, WORDS(WORD("CONFIG"), WORD("SET"), WORD(SETTING), WORD(setting->original)));
}

static uint64_t count_calls(const redisReply *statistics, const char *name)
{
    const char *field = info_field(statistics, name);
    return strncmp(field, "calls=", strlen("calls=")) == 0 ? strtoull(field + strlen("calls="), NULL, 10) : 0;
}

source_counters_t source_counters_read(const redisReply *statistics, const redisReply *persistence)
{
    const char *changes = info_field(persistence, "rdb_changes_since_last_save");
    return (source_counters_t){
        .are_known = *changes != 0 && strstr(reply_text(statistics), "cmdstat_") != NULL,
        .flushes = count_calls(statistics, "cmdstat_flushdb") + count_calls(statistics, "cmdstat_flushall") +
                   count_calls(statistics, "cmdstat_swapdb"),
        .library_changes =
            count_calls(statistics, "cmdstat_function|load") + count_calls(statistics, "cmdstat_function|delete") +
            count_calls(statistics, "cmdstat_function|flush") + count_calls(statistics, "cmdstat_function|restore"),
        .changes = strtoull(changes, NULL, 10),
        .saved_s = strtoull(info_field(persistence, "rdb_last_save_time"), NULL, 10)};
}
