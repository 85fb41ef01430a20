/* log.h: the server's log: one line per entry on standard error, as text or as JSON. Any thread may write. Of warnings
 * and errors of one kind only ten a minute are logged, since a full disk fails every write. */
#ifndef DATACAKE_APP_COMMON_LOG_H
#define DATACAKE_APP_COMMON_LOG_H

#include <pthread.h>
#include <stdatomic.h>

#include <datacake/base.h>

#define LOG_KEPT_MAX  512
#define LOG_KINDS_MAX 16u
#define LOG_HELD_MAX  32u

/* Warnings and errors that differ only in their numbers are of one kind. */
typedef struct log_kind {
    uint64_t hash, since_ms;
    unsigned count; /* since then */
} log_kind_t;

typedef struct log {
    cake_log_level_t least;
    bool is_json;
    const cake_log_t *target; /* If this hook is set, it gets the entries instead of standard error. */
    atomic_bool keeps_errors; /* while starting: errors only go to `kept`, for the one line that says why it failed */
    pthread_mutex_t lock;
    char kept[LOG_KEPT_MAX];         /* the last error, or empty; under the lock, as is the next */
    log_kind_t kinds[LOG_KINDS_MAX]; /* those logged last */
    /* The first errors of the start wait here for log_release_errors. held_count also counts the later ones. */
    char held[LOG_HELD_MAX][LOG_KEPT_MAX];
    size_t held_count;
} log_t;

#define LOG_INIT ((log_t){.least = CAKE_LOG_INFO, .lock = PTHREAD_MUTEX_INITIALIZER})

int log_level_parse(const char *text, cake_log_level_t *out);
void log_line(const log_t *log, cake_log_level_t level, const char *format, ...) __attribute__((format(printf, 3, 4)));
/* Copies the last error, or `otherwise` if there was none. */
void log_kept(log_t *log, const char *otherwise, char out[LOG_KEPT_MAX]);
/* Ends keeps_errors after a successful start, and logs the errors that were held back, such as a split group. */
void log_release_errors(log_t *log);
cake_log_t log_hook(log_t *log); /* for environments and storages; borrows log */

#endif
