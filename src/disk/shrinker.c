/* shrinker.c implements shrinker.h. */
#include "disk/shrinker.h"

#include <inttypes.h>
#include <signal.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define FILE_BYTES_MIN  (UINT64_C(8) << 20) /* A smaller file gets no thread. */
#define FREED_BYTES_MIN (UINT64_C(4) << 20)
#define FREED_SHARE     10u /* A pass requires that this fraction of the file has been freed. */
#define FALL_SHARE      64u /* A further fall by this fraction of the file restarts the delay. */
#define MEASURE_MS      1000u
#define BUSY_MS         250u
#define BUSY_WARN_MS    60000u
#define RETRY_MS        30000u
#define DELAY_MS_MIN    3000u
#define DELAY_MS_MAX    600000u
#define BYTES_PER_MS    (UINT64_C(128) << 10) /* The delay grows by a second for every 128 MiB of the file. */
#define PENALTY_MS_MIN  60000u
#define PENALTY_MS_MAX  3600000u

static uint64_t minus(uint64_t a, uint64_t b)
{
    return a - cake__min_u64(a, b);
}

/* ---- The policy -------------------------------------------------------------------------------------------------- */

static uint64_t next_penalty_ms(const cake__shrinker_t *shrinker, uint64_t file_bytes, uint64_t now_ms)
{
    const bool has_regrown = shrinker->after_bytes < shrinker->before_bytes &&
                             file_bytes >= (shrinker->before_bytes + shrinker->after_bytes) / 2;
    if (!has_regrown || now_ms - shrinker->finished_ms >= PENALTY_MS_MAX)
        return 0;
    return cake__max_u64(4 * shrinker->penalty_ms, PENALTY_MS_MIN);
}

/* The size of the file reveals a peak that lay between two measurements, and the growth during a long read. */
static uint64_t freed_bytes(cake__shrinker_t *shrinker, const cake__file_usage_t *usage)
{
    const uint64_t excused_bytes = shrinker->is_inherited ? 0 : usage->working_bytes + shrinker->leftover_bytes;
    const uint64_t peak_bytes = cake__max_u64(usage->used_bytes, minus(usage->file_bytes, excused_bytes));
    shrinker->is_inherited = false;
    shrinker->peak_bytes = cake__min_u64(cake__max_u64(shrinker->peak_bytes, peak_bytes), usage->file_bytes);
    return minus(shrinker->peak_bytes, usage->used_bytes);
}

static uint64_t consider_pass(cake__shrinker_t *shrinker, const cake__file_usage_t *usage, uint64_t now_ms)
{
    if (freed_bytes(shrinker, usage) < cake__max_u64(usage->file_bytes / FREED_SHARE, FREED_BYTES_MIN)) {
        shrinker->low_bytes = 0;
        return usage->is_outdated ? MEASURE_MS : CAKE__SHRINKER_IDLE;
    }
    if (shrinker->low_bytes == 0 || usage->used_bytes + usage->file_bytes / FALL_SHARE < shrinker->low_bytes) {
        shrinker->low_bytes = cake__max_u64(usage->used_bytes, 1);
        shrinker->low_since_ms = now_ms;
    }
    const uint64_t delay_ms = cake__min_u64(DELAY_MS_MIN + usage->file_bytes / BYTES_PER_MS, DELAY_MS_MAX);
    const uint64_t penalty_ms = next_penalty_ms(shrinker, usage->file_bytes, now_ms);
    if (now_ms - shrinker->low_since_ms < delay_ms + penalty_ms)
        return MEASURE_MS;
    shrinker->penalty_ms = penalty_ms;
    shrinker->before_bytes = shrinker->after_bytes = usage->file_bytes;
    shrinker->phase = CAKE__SHRINKER_FIRST_STEP;
    cake__log(shrinker->log, CAKE_LOG_INFO, "shrinking %s, which occupies %" PRIu64 " MiB and uses %" PRIu64 " MiB",
              shrinker->path, usage->file_bytes >> 20, usage->used_bytes >> 20);
    return 0;
}

/* Rows that were erased during the pass may lie behind its position, so they count toward the next pass. */
static void finish_pass(cake__shrinker_t *shrinker, const cake__file_usage_t *usage, uint64_t now_ms)
{
    shrinker->peak_bytes = cake__min_u64(cake__max_u64(usage->used_bytes, shrinker->low_bytes), usage->file_bytes);
    shrinker->leftover_bytes = usage->file_bytes - shrinker->peak_bytes;
    shrinker->after_bytes = usage->file_bytes;
    shrinker->finished_ms = now_ms;
    shrinker->low_bytes = 0;
    shrinker->phase = CAKE__SHRINKER_MEASURING;
    cake__log(shrinker->log, CAKE_LOG_INFO, "%s occupied %" PRIu64 " MiB, and now occupies %" PRIu64 " MiB",
              shrinker->path, shrinker->before_bytes >> 20, usage->file_bytes >> 20);
}

static int take_step(cake__shrinker_t *shrinker)
{
    bool is_done = false;
    const int err = shrinker->ops->step(shrinker->lane, shrinker->phase == CAKE__SHRINKER_FIRST_STEP, &is_done);
    if (err != 0 && err != CAKE_EBUSY)
        shrinker->phase = CAKE__SHRINKER_MEASURING;
    else
        shrinker->phase = err == 0 && is_done ? CAKE__SHRINKER_FINISHING : CAKE__SHRINKER_STEPPING;
    return err;
}

/* Logs one warning for each long run of turns that have returned CAKE_EBUSY. */
static void track_busy(cake__shrinker_t *shrinker, bool is_busy, uint64_t now_ms)
{
    if (!shrinker->is_busy) {
        shrinker->busy_since_ms = now_ms;
        shrinker->has_logged_busy = false;
    }
    shrinker->is_busy = is_busy;
    if (!is_busy || shrinker->has_logged_busy || now_ms - shrinker->busy_since_ms < BUSY_WARN_MS)
        return;
    shrinker->has_logged_busy = true;
    cake__log(shrinker->log, CAKE_LOG_WARN,
              "cannot return the unused space of %s: a backup, a long read or another program has been using the file "
              "for %u s; the work resumes when that use ends",
              shrinker->path, BUSY_WARN_MS / 1000);
}

void cake__shrinker_note_unsupported(cake__shrinker_t *shrinker, const char *cause)
{
    if (!shrinker->has_logged_unsupported)
        cake__log(shrinker->log, CAKE_LOG_WARN, "cannot return the unused space of %s: %s; new writes reuse that space",
                  shrinker->path, cause);
    shrinker->has_logged_unsupported = true;
}

uint64_t cake__shrinker_turn(cake__shrinker_t *shrinker, uint64_t now_ms)
{
    cake__file_usage_t usage = {0};
    const bool is_stepping = shrinker->phase == CAKE__SHRINKER_FIRST_STEP || shrinker->phase == CAKE__SHRINKER_STEPPING;
    const int err = is_stepping ? take_step(shrinker) : shrinker->ops->measure(shrinker->lane, &usage);
    track_busy(shrinker, err == CAKE_EBUSY, now_ms);
    if (err == CAKE_EBUSY)
        return is_stepping ? BUSY_MS : MEASURE_MS;
    if (err != 0) {
        cake__log(shrinker->log, CAKE_LOG_WARN, "cannot return the unused space of %s: %s; the next attempt is in %u s",
                  shrinker->path, cake_strerror(err), RETRY_MS / 1000);
        return RETRY_MS;
    }
    if (is_stepping)
        return 0;
    if (shrinker->phase == CAKE__SHRINKER_FINISHING)
        finish_pass(shrinker, &usage, now_ms);
    return consider_pass(shrinker, &usage, now_ms);
}

/* ---- The thread -------------------------------------------------------------------------------------------------- */

static uint64_t monotonic_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

/* Releases the lock until that time. Returns false if the shrinker has been stopped. */
static bool pause_until(cake__shrinker_t *shrinker, uint64_t until_ms)
{
    const struct timespec until = {(time_t)(until_ms / 1000), (long)(until_ms % 1000) * 1000000};
    while (!shrinker->is_stopped && pthread_cond_timedwait(&shrinker->wake, &shrinker->lock.mutex, &until) == 0)
        continue;
    return !shrinker->is_stopped;
}

/* Each pause is longer than the turn before it, so the writes keep at least half of the time. */
static void *run_thread(void *arg)
{
    cake__shrinker_t *shrinker = arg;
    uint64_t pause_ms = MEASURE_MS;
    cake__lock_take(&shrinker->lock);
    while (pause_until(shrinker, monotonic_ms() + pause_ms)) {
        const uint64_t start_ms = monotonic_ms();
        pause_ms = cake__shrinker_turn(shrinker, start_ms);
        shrinker->is_idle = pause_ms == CAKE__SHRINKER_IDLE;
        pause_ms = shrinker->is_idle ? MEASURE_MS : cake__max_u64(pause_ms, monotonic_ms() - start_ms + 2);
        while (shrinker->is_idle && !shrinker->is_stopped)
            pthread_cond_wait(&shrinker->wake, &shrinker->lock.mutex);
    }
    cake__lock_give(&shrinker->lock);
    return NULL;
}

/* The thread blocks all signals, because they belong to the program. After a failure, the next batch tries again. */
static void start_thread(cake__shrinker_t *shrinker)
{
    sigset_t all, previous;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    if (pthread_create(&shrinker->thread, NULL, run_thread, shrinker) == 0)
        shrinker->process = getpid();
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
}

void cake__shrinker_note_write(cake__shrinker_t *shrinker, uint64_t file_bytes)
{
    if (shrinker->ops == NULL || shrinker->is_stopped)
        return;
    if (shrinker->process == 0 && file_bytes >= FILE_BYTES_MIN)
        start_thread(shrinker);
    if (shrinker->is_idle)
        pthread_cond_signal(&shrinker->wake);
    shrinker->is_idle = false;
}

void cake__shrinker_init(cake__shrinker_t *shrinker)
{
    pthread_condattr_t attributes;
    *shrinker = (cake__shrinker_t){.phase = CAKE__SHRINKER_MEASURING};
    cake__lock_init(&shrinker->lock);
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    const int err = pthread_cond_init(&shrinker->wake, &attributes);
    CAKE_ASSERT(err == 0);
    pthread_condattr_destroy(&attributes);
}

void cake__shrinker_start(cake__shrinker_t *shrinker, const cake__shrinker_ops_t *ops, void *lane, const char *path,
                          const cake_log_t *log)
{
    struct stat file;
    const uint64_t file_bytes = stat(path, &file) == 0 ? (uint64_t)file.st_size : 0;
    cake__lock_take(&shrinker->lock);
    shrinker->ops = ops;
    shrinker->lane = lane;
    shrinker->path = path;
    shrinker->log = log;
    shrinker->is_inherited = file_bytes >= FILE_BYTES_MIN;
    cake__shrinker_note_write(shrinker, file_bytes);
    cake__lock_give(&shrinker->lock);
}

/* A forked child has no thread, and its copy of the lock may be held forever. */
static bool is_forked(const cake__shrinker_t *shrinker)
{
    return shrinker->process != 0 && shrinker->process != getpid();
}

void cake__shrinker_stop(cake__shrinker_t *shrinker)
{
    cake__lock_take(&shrinker->lock);
    shrinker->is_stopped = true;
    pthread_cond_signal(&shrinker->wake);
    cake__lock_give(&shrinker->lock);
    if (shrinker->process != 0)
        pthread_join(shrinker->thread, NULL);
    shrinker->process = 0;
}

void cake__shrinker_destroy(cake__shrinker_t *shrinker)
{
    if (is_forked(shrinker))
        return;
    cake__shrinker_stop(shrinker);
    pthread_cond_destroy(&shrinker->wake);
    cake__lock_destroy(&shrinker->lock);
}
