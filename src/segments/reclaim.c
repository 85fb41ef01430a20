/* reclaim.c deletes the first segment, after moving its remaining live rows to the last one. It does so in three cases:
 *
 * - The segment has no live rows. A log or a snapshot that is erased in order needs nothing else.
 * - A few long-lived rows hold up many dead ones. Each write then moves rows in proportion to its own size.
 * - No rows have been erased for a while, so the survivors are likely to stay. A thread then *purges* the segments that
 *   have erased values, unless it would have to move too much. */
#include "segments/segments.h"

#include <errno.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>

#define STEP_FRAMES    4096u
#define CREDIT_FACTOR  2u /* A write may move this many times its own size. */
#define PURGE_FACTOR   4u /* A purge may move this many times the erased bytes, plus PURGE_SEGMENTS full segments. */
#define PURGE_SEGMENTS 3u
#define QUIET_MS       2000u
#define STEP_PAUSE_MS  2u /* Writes can take the lock during this pause between the steps of a purge. */
#define RETRY_MS       10000u

static uint64_t step_bytes(const cake__segments_t *segments)
{
    return segments->settings.segment_bytes / 2;
}

static uint64_t dead_bytes(const cake__segment_file_t *file)
{
    return file->end - cake__min_u64(file->live_bytes, file->end);
}

/* Updates is_crowded and held_bytes. Returns the last segment that is worth purging, or 0. */
static uint64_t survey(cake__segments_t *segments)
{
    const uint64_t allowance = PURGE_SEGMENTS * cake__segments_full_size(segments);
    uint64_t live = 0, erased = 0, dead = 0, purged = 0, until = 0;
    segments->reclaimer.is_crowded = false;
    for (const cake__segment_file_t *file = segments->first; file != NULL; file = file->next) {
        live += file->live_bytes;
        erased += file->erased_bytes;
        dead += dead_bytes(file);
        if (file->next != NULL && dead - dead_bytes(segments->first) >= cake__max_u64(live, step_bytes(segments)))
            segments->reclaimer.is_crowded = true;
        if (file->erased_bytes > 0 && live <= PURGE_FACTOR * erased + allowance) {
            until = file->number;
            purged = erased;
        }
    }
    atomic_store_explicit(&segments->held_bytes, live + purged, memory_order_relaxed);
    return until;
}

/* ---- Moving rows ------------------------------------------------------------------------------------------------- */

/* A moved value keeps its checksum, so damage stays visible. */
static void add_live_records(cake__segments_t *segments, const cake__segments_frame_t *frame, uint64_t frame_offset)
{
    cake__reader_t reader = cake__reader(frame->records.data, frame->records.len);
    uint64_t offset = frame_offset + CAKE__SEGMENTS_FRAME_BYTES + frame->records.len;
    for (cake__segments_record_t record; cake__segments_record_decode(&reader, &record); offset += record.value_len) {
        cake__segments_location_t location = {.file = NULL};
        if (cake__segments_is_stored(record.kind))
            cake__segments_locate(segments, &record, &location);
        if (location.file == segments->first && location.offset == offset)
            cake__segments_draft_add(&segments->appender.draft, &record, (cake__segments_source_t){NULL, location});
    }
}

/* Moves the live rows of the next frames of the first segment, which must not be the last one. Moving frees no space
 * until the segment is empty, so only its last rows may use the reserve that erasures need on a full disk. */
static int move_rows(cake__segments_t *segments, uint64_t bytes)
{
    const cake__segment_file_t *file = segments->first;
    cake__segments_draft_t *draft = &segments->appender.draft;
    cake__segments_window_t window = cake__segments_window(segments);
    uint64_t offset = cake__max_u64(segments->reclaimer.offset, CAKE__SEGMENTS_HEADER_BYTES);
    int err = 0;
    for (unsigned count = 0; err == 0 && count < STEP_FRAMES && draft->records.len + draft->value_bytes < bytes;
         count++) {
        cake__segments_frame_t frame;
        if (count > 0 && offset == file->end)
            break;
        err = cake__segments_view_frame(&window, file, offset, file->end, &frame);
        if (err == 0) {
            add_live_records(segments, &frame, offset);
            offset += cake__segments_frame_size(&frame);
        }
    }
    cake__buf_free(&window.bytes);
    if (err == 0 && (draft->records.len > 0 || draft->records.err != 0))
        err = cake__segments_commit(segments, file->number, file->live_bytes <= CAKE__SEGMENTS_RESERVE_BYTES / 2);
    cake__segments_draft_clear(draft);
    if (err == 0)
        segments->reclaimer.offset = offset;
    return err == CAKE_ENOTFOUND ? cake__segments_report(segments, file->number, "a frame is invalid", offset) : err;
}

/* ---- Deleting segments ------------------------------------------------------------------------------------------- */

static int add_keyspace(void *draft, const char *name)
{
    const cake__segments_record_t record = {.kind = CAKE__RECORD_KEYSPACE, .keyspace = cake__slice_str(name)};
    cake__segments_draft_add(draft, &record, (cake__segments_source_t){.data = NULL});
    return 0;
}

/* A durable frame first declares the segments unnecessary. Any other missing segment is damage. */
static int delete_dead_segments(cake__segments_t *segments)
{
    cake__segment_file_t *dead = segments->first, *kept = dead;
    while (kept->next != NULL && kept->live_bytes == 0)
        kept = kept->next;
    if (kept == dead)
        return 0;
    (void)segments->index->ops->keyspaces(segments->index, add_keyspace, &segments->appender.draft);
    const int err = cake__segments_commit(segments, kept->number, true);
    if (err != 0)
        return err;
    for (const cake__segment_file_t *file = dead; file != kept; file = file->next) {
        char path[CAKE__PATH_MAX];
        cake__segments_path(segments->dir, file->number, path);
        (void)unlink(path);
    }
    atomic_fetch_add(&kept->references, 1);
    cake__lock_take(&segments->first_lock);
    segments->first = kept;
    cake__lock_give(&segments->first_lock);
    cake__segments_release(segments, dead);
    segments->reclaimer.offset = 0;
    if (segments->appender.reserve.path[0] != '\0')
        (void)cake__reserve_hold(&segments->appender.reserve);
    return 0;
}

static void note_result(cake__segments_t *segments, int err)
{
    if (err != 0 && !segments->reclaimer.has_failed)
        cake__log(&segments->log, CAKE_LOG_WARN, "cannot free the space of erased rows in %s: %s", segments->dir,
                  cake_strerror(err));
    segments->reclaimer.has_failed = err != 0;
}

static int take_step(cake__segments_t *segments, uint64_t bytes)
{
    int err = segments->first == segments->last ? cake__segments_roll(segments) : 0;
    if (err == 0 && segments->first->live_bytes > 0)
        err = move_rows(segments, bytes);
    return err != 0 ? err : delete_dead_segments(segments);
}

void cake__segments_reclaim(cake__segments_t *segments, uint64_t written_bytes)
{
    cake__segments_reclaimer_t *reclaimer = &segments->reclaimer;
    const bool has_rolled = segments->last->end <= CAKE__SEGMENTS_HEADER_BYTES + written_bytes;
    if (!segments->has_erased && !has_rolled && !reclaimer->is_crowded) {
        atomic_fetch_add_explicit(&segments->held_bytes, written_bytes, memory_order_relaxed);
        return;
    }
    reclaimer->erasures += segments->has_erased;
    if (segments->has_erased && !reclaimer->is_purge_due) {
        reclaimer->is_purge_due = true;
        pthread_cond_signal(&reclaimer->wake);
    }
    reclaimer->credit = reclaimer->is_crowded ? reclaimer->credit + CREDIT_FACTOR * written_bytes : 0;
    if (reclaimer->credit >= step_bytes(segments)) {
        note_result(segments, take_step(segments, cake__min_u64(reclaimer->credit, 16 * step_bytes(segments))));
        reclaimer->credit = 0;
    } else if (segments->first->live_bytes == 0) {
        note_result(segments, delete_dead_segments(segments));
    }
    (void)survey(segments);
}

bool cake__segments_purge(cake__segments_t *segments)
{
    cake__segments_reclaimer_t *reclaimer = &segments->reclaimer;
    if (reclaimer->purge_until == 0)
        reclaimer->purge_until = survey(segments);
    const int err = segments->first->number <= reclaimer->purge_until ? take_step(segments, step_bytes(segments)) : 0;
    note_result(segments, err);
    if (err != 0 || segments->first->number > reclaimer->purge_until)
        reclaimer->purge_until = 0;
    (void)survey(segments);
    return reclaimer->purge_until != 0;
}

/* ---- The thread -------------------------------------------------------------------------------------------------- */

/* Releases the writer's lock for this long. Returns whether the backend stays open, and has not erased more rows. */
static bool stays_quiet(cake__segments_t *segments, unsigned ms)
{
    cake__segments_reclaimer_t *reclaimer = &segments->reclaimer;
    const uint64_t erasures = reclaimer->erasures;
    struct timespec until;
    (void)clock_gettime(CLOCK_MONOTONIC, &until);
    const long ns = until.tv_nsec + (long)(ms % 1000) * 1000000;
    until = (struct timespec){until.tv_sec + ms / 1000 + ns / 1000000000, ns % 1000000000};
    while (!reclaimer->is_closing && pthread_cond_timedwait(&reclaimer->wake, &segments->write_lock.mutex, &until) == 0)
        continue;
    return !reclaimer->is_closing && reclaimer->erasures == erasures;
}

static void *run_reclaimer(void *arg)
{
    cake__segments_t *segments = arg;
    cake__segments_reclaimer_t *reclaimer = &segments->reclaimer;
    cake__lock_take(&segments->write_lock);
    while (!reclaimer->is_closing) {
        if (!reclaimer->is_purge_due) {
            pthread_cond_wait(&reclaimer->wake, &segments->write_lock.mutex);
            continue;
        }
        bool is_quiet = stays_quiet(segments, reclaimer->has_failed ? RETRY_MS : QUIET_MS);
        reclaimer->purge_until = 0;
        while (is_quiet && cake__segments_purge(segments))
            is_quiet = stays_quiet(segments, STEP_PAUSE_MS);
        reclaimer->is_purge_due = !is_quiet || reclaimer->has_failed;
    }
    cake__lock_give(&segments->write_lock);
    return NULL;
}

/* The thread blocks all signals, because they belong to the program. */
int cake__segments_start_reclaimer(cake__segments_t *segments)
{
    cake__segments_reclaimer_t *reclaimer = &segments->reclaimer;
    sigset_t all, previous;
    reclaimer->is_purge_due = survey(segments) != 0;
    if (segments->settings.has_no_thread)
        return 0;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    reclaimer->has_thread = pthread_create(&reclaimer->thread, NULL, run_reclaimer, segments) == 0;
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    return reclaimer->has_thread ? 0 : CAKE_ENOMEM;
}

void cake__segments_stop_reclaimer(cake__segments_t *segments)
{
    cake__segments_reclaimer_t *reclaimer = &segments->reclaimer;
    if (!reclaimer->has_thread)
        return;
    cake__lock_take(&segments->write_lock);
    reclaimer->is_closing = true;
    pthread_cond_signal(&reclaimer->wake);
    cake__lock_give(&segments->write_lock);
    pthread_join(reclaimer->thread, NULL);
}
