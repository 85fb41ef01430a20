/* log.c: see log.h. */
#include "common/log.h"

#include "common/clock.h"
#include "common/output.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

#include <jansson.h>

#define LINE_MAX_BYTES 4096
#define KIND_LINES_MAX 10u /* in KIND_PERIOD_MS */
#define KIND_PERIOD_MS 60000u

static const char *const level_names[] = {"debug", "info", "warn", "error"};

int log_level_parse(const char *text, cake_log_level_t *out)
{
    for (int i = CAKE_LOG_DEBUG; i <= CAKE_LOG_ERROR; i++) {
        if (strcasecmp(text, level_names[i]) == 0) {
            *out = (cake_log_level_t)i;
            return 0;
        }
    }
    return CAKE_EPARSE;
}

static void format_time(char *out, size_t size)
{
    struct timespec now;
    struct tm parts;
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &parts);
    size_t len = strftime(out, size, "%Y-%m-%dT%H:%M:%S", &parts);
    snprintf(out + len, size - len, ".%03ldZ", now.tv_nsec / 1000000);
}

static uint64_t hash_kind(const char *message)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325); /* FNV-1a */
    for (; *message != 0; message++)
        if (*message < '0' || *message > '9')
            hash = (hash ^ (unsigned char)*message) * UINT64_C(0x100000001b3);
    return hash;
}

/* How many of its kind there were in this period, this one included. With the lock. */
static unsigned count_kind(log_t *log, const char *message)
{
    uint64_t hash = hash_kind(message), now_ms = monotonic_ms();
    log_kind_t *kind = log->kinds;
    for (size_t i = 0; i < LOG_KINDS_MAX && kind->hash != hash; i++)
        if (log->kinds[i].hash == hash || log->kinds[i].since_ms < kind->since_ms)
            kind = &log->kinds[i]; /* the oldest one, if it is none of them */
    if (kind->hash != hash || now_ms - kind->since_ms >= KIND_PERIOD_MS)
        *kind = (log_kind_t){.hash = hash, .since_ms = now_ms};
    return ++kind->count;
}

static void write_line(void *ctx, cake_log_level_t level, const char *message)
{
    log_t *log = ctx;
    char last[LINE_MAX_BYTES / 2];
    if (level >= CAKE_LOG_WARN) {
        pthread_mutex_lock(&log->lock);
        if (level == CAKE_LOG_ERROR)
            snprintf(log->kept, sizeof(log->kept), "%s", message);
        bool is_kept = level == CAKE_LOG_ERROR && atomic_load(&log->keeps_errors);
        if (is_kept && log->held_count++ < LOG_HELD_MAX)
            memcpy(log->held[log->held_count - 1], log->kept, LOG_KEPT_MAX);
        unsigned count = is_kept ? 0 : count_kind(log, message);
        pthread_mutex_unlock(&log->lock);
        if (is_kept || count > KIND_LINES_MAX)
            return;
        if (count == KIND_LINES_MAX) {
            snprintf(last, sizeof(last), "%.1900s (similar messages are suppressed for up to a minute)", message);
            message = last;
        }
    }
    if (log->target != NULL) {
        if (log->target->write != NULL)
            log->target->write(log->target->ctx, level, message);
        return;
    }
    char when[40], line[LINE_MAX_BYTES];
    format_time(when, sizeof(when));
    size_t len = 0;
    if (log->is_json) {
        json_t *entry =
            json_pack("{s:s,s:s,s:s%}", "time", when, "level", level_names[level], "message", message, strlen(message));
        len = entry == NULL ? 0 : json_dumpb(entry, line, sizeof(line) - 1, JSON_COMPACT);
        json_decref(entry);
        if (len > sizeof(line) - 1)
            len = 0;
    }
    if (len == 0) {
        int wanted = snprintf(line, sizeof(line) - 1, "%s %-5s %s", when, level_names[level], message);
        len = wanted < 0 ? 0 : (size_t)wanted < sizeof(line) - 1 ? (size_t)wanted : sizeof(line) - 2;
    }
    line[len++] = '\n';
    output_line(STDERR_FILENO, line, len);
}

void log_line(const log_t *log, cake_log_level_t level, const char *format, ...)
{
    if (level < log->least)
        return;
    char message[LINE_MAX_BYTES / 2];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof(message), format, list);
    va_end(list);
    write_line((void *)(uintptr_t)log, level, message);
}

void log_kept(log_t *log, const char *otherwise, char out[LOG_KEPT_MAX])
{
    pthread_mutex_lock(&log->lock);
    snprintf(out, LOG_KEPT_MAX, "%s", log->kept[0] != 0 ? log->kept : otherwise);
    pthread_mutex_unlock(&log->lock);
}

void log_release_errors(log_t *log)
{
    pthread_mutex_lock(&log->lock);
    atomic_store(&log->keeps_errors, false);
    const size_t count = log->held_count;
    pthread_mutex_unlock(&log->lock);
    for (size_t i = 0; i < count && i < LOG_HELD_MAX; i++)
        write_line(log, CAKE_LOG_ERROR, log->held[i]);
    if (count > LOG_HELD_MAX)
        log_line(log, CAKE_LOG_ERROR, "%zu further errors occurred during the start; run: datacake doctor",
                 count - LOG_HELD_MAX);
}

cake_log_t log_hook(log_t *log)
{
    return (cake_log_t){.write = write_line, .ctx = log, .least = log->least};
}
