/* migrate.c implements `datacake migrate`, which copies a running Redis server or cluster and follows its writes.
 *
 *   DOWNLOADING -> LOADING -> CATCHING_UP -> VERIFYING -> IN_SYNC -> the user finishes
 *        ^            ^                          ^           |
 *        |            |                          +-----------+  A node has failed, so writes may be missing.
 *        |            +-- A node has failed during the load.
 *        +-- The source cannot resume its stream, or the slots of a cluster have new owners.
 *
 * This file decides what to do next and tells the user. sources.h finds the servers, replica.h receives their data,
 * snapshot.h loads the snapshots, follower.h applies the streams, and verifier.h compares the result. All writes go
 * through target.h.
 * If the source forbids replication, scanner.h makes the snapshot, and the stream consists of keyspace events. */
#include "client/client.h"
#include "common/clock.h"
#include "migration/capacity.h"
#include "migration/scanner.h"
#include "migration/verifier.h"

#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define IDLE_POLL_MS    50
#define RETRY_MS        300
#define PAUSE_MAX_S     32u    /* This is the longest pause between two requests for a snapshot. */
#define CAUGHT_UP_MS    1000u  /* With less lag than this, the target has caught up. */
#define QUIET_MS        1000u  /* A finish requires that the source has had no writes for this long. */
#define SILENT_MS       3000u  /* A server is reported after this long without a reply. */
#define GIVE_UP_MS      10000u /* A finish fails after this long without a reply from the source. */
#define PASSES_MAX      5u     /* The migration fails if this many passes in a row find differences. */
#define BAR_PERIOD_MS   200u
#define LINE_PERIOD_MS  5000u
#define NODE_TIMEOUT_MS 20000u /* A node that is up replies to every command within 10 seconds. */
#define DAY_MS          UINT64_C(86400000)
#define MIB             (1024.0 * 1024.0)

typedef enum migration_phase { DOWNLOADING, LOADING, CATCHING_UP, VERIFYING, IN_SYNC, FINISHED } migration_phase_t;

typedef struct migration {
    const args_t *args;
    node_addresses_t node_addresses;
    uint64_t timeout_ms;
    uint64_t disk_free_bytes;
    bool may_scan;    /* The migration scans if the source forbids replication. */
    uint64_t idle_ms; /* The migration finishes after this long without writes, or never if the value is UINT64_MAX. */

    problem_t problem;
    sources_t sources;
    follower_t follower;
    verifier_t verifier;
    const source_t *checked; /* The snapshot of this source is being checked. */
    migration_phase_t phase;
    bool shares_clock;      /* Another application uses a consistent database, so the clock must not be held. */
    bool has_written;       /* The target has been changed. */
    bool is_verified;       /* The last pass has found no differences, and nothing has been lost since. */
    bool was_in_sync;       /* The user has been told to switch, so an interrupt now means "finish". */
    uint64_t finishing_ms;  /* The user has asked to finish at this monotonic time, or the value is 0. */
    unsigned failed_passes; /* This many passes in a row have found differences. */
    uint64_t down_since_ms; /* A server has been down since this monotonic time, or the value is 0. */
    uint64_t silence_ms;    /* A reported silence has lasted until this monotonic time, or the value is 0. */
    bool has_given_up;      /* The finish has waited GIVE_UP_MS for the source, and does not reconnect. */
    bool has_ended;         /* Only the cleanup remains. */
    unsigned pause_s;       /* The pause after the last lost snapshot had this length, or the value is 0. */
    char histories[PRIMARIES_MAX][REPLICATION_ID_BYTES + 1]; /* The data in the target has these replication IDs. */

    events_setting_t events;
    uint64_t settled_ms; /* The silent changes were last collected after the write of this monotonic time. */

    progress_t progress;
    uint64_t status_ms;     /* The status was last shown at this monotonic time. */
    uint64_t status_writes; /* The follower had then applied this many writes. */
    uint64_t downloaded;
    uint64_t earlier_bytes; /* The snapshots that are complete have this size. */
} migration_t;

/* The first signal finishes a migration that is ready, and the second aborts it. SIGHUP always aborts. After an abort,
 * the next signal kills the process. The handler may run on any thread. */
static atomic_int signal_count;

static void on_signal(int number)
{
    signal_count = number == SIGHUP || signal_count > 0 ? 2 : 1;
    if (signal_count == 2 && number != SIGHUP)
        signal(number, SIG_DFL);
}

static void listen_for_signals(void)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    if (signal(SIGHUP, SIG_IGN) != SIG_IGN) /* Under nohup, the signal stays ignored. */
        sigaction(SIGHUP, &action, NULL);
}

/* ---- Output ------------------------------------------------------------------------------------------------------ */

__attribute__((format(printf, 2, 3))) static void announce(migration_t *migration, const char *format, ...)
{
    va_list list;
    progress_clear(&migration->progress);
    va_start(list, format);
    vprintf(format, list);
    va_end(list);
    printf("\n");
    fflush(stdout);
}

static void warn(void *arg, const char *message)
{
    migration_t *migration = arg;
    progress_clear(&migration->progress);
    fprintf(stderr, "warning: %s\n", message);
}

static void show_status(migration_t *migration)
{
    const progress_kind_t kind = migration->progress.kind;
    const uint64_t now_ms = monotonic_ms(), elapsed_ms = now_ms - migration->status_ms;
    char lag[100] = "", line[200];
    if (kind == PROGRESS_NONE || migration->phase == LOADING ||
        elapsed_ms < (kind == PROGRESS_BAR ? BAR_PERIOD_MS : LINE_PERIOD_MS))
        return;
    if (migration->phase != DOWNLOADING)
        follower_describe_lag(&migration->follower,
                              (migration->follower.writes - migration->status_writes) * 1000 / elapsed_ms, lag,
                              sizeof(lag));
    if (migration->phase == DOWNLOADING && migration->downloaded == 0 && !migration->follower.uses_events)
        snprintf(line, sizeof(line), "waiting for the source to make a snapshot");
    else if (migration->phase == DOWNLOADING)
        snprintf(line, sizeof(line), "downloading: %.1f MiB", (double)migration->downloaded / MIB);
    else if (migration->phase == VERIFYING)
        snprintf(line, sizeof(line), "verifying: %llu keys of the source, %llu of Datacake, %s",
                 (unsigned long long)migration->verifier.checked, (unsigned long long)migration->verifier.searched,
                 lag);
    else
        snprintf(line, sizeof(line), "%s: %s",
                 migration->down_since_ms != 0 || migration->silence_ms != 0 ? "waiting for a server"
                 : migration->phase == IN_SYNC                               ? "following"
                                                                             : "catching up",
                 lag);
    fprintf(stderr, kind == PROGRESS_BAR ? "\r\033[K%s" : "%s\n", line);
    migration->progress.shown_ms = migration->status_ms = now_ms;
    migration->status_writes = migration->follower.writes;
}

/* All long work calls this function regularly. */
static bool migration_poll(void *arg)
{
    migration_t *migration = arg;
    if (signal_count > (migration->was_in_sync ? 1 : 0))
        return problem_set(&migration->problem, PROBLEM_FATAL, "interrupted");
    if (signal_count > 0 && migration->finishing_ms == 0) {
        migration->finishing_ms = monotonic_ms();
        announce(migration, "finishing as soon as the writes to the source have stopped; press Ctrl-C again to abort");
    }
    show_status(migration);
    return true;
}

/* A silent server may only be slow, so the wait continues unless the user or the server's cluster has decided. */
static bool on_wait(void *arg, redis_link_t *link, uint64_t silent_ms)
{
    migration_t *migration = arg;
    const redis_address_t *address = link->address;
    const bool is_patient = migration->phase == FINISHED ? signal_count < 2 : !address->is_source && signal_count == 0;
    if (migration->has_ended)
        return silent_ms < SILENT_MS || is_patient || link_lost(link, "no response");
    if (!migration_poll(migration))
        return false;
    if (silent_ms < SILENT_MS || (!address->is_source && migration->phase != IN_SYNC))
        return true;
    if (migration->silence_ms == 0)
        announce(migration, "the %s %s has not responded for %u s, so do not switch yet",
                 address->is_source ? "source" : "node", address->name, SILENT_MS / 1000);
    migration->silence_ms = monotonic_ms();
    if (!address->is_source)
        return true;
    migration->has_given_up = migration->finishing_ms != 0 && silent_ms >= GIVE_UP_MS;
    link->has_timed_out = migration->has_given_up || sources_have_new_layout(&migration->sources, address);
    return !link->has_timed_out || link_lost(link, "no response");
}

static bool on_download(void *arg, uint64_t bytes)
{
    migration_t *migration = arg;
    migration->downloaded = migration->earlier_bytes + bytes;
    return migration_poll(migration);
}

/* ---- Checks before the copy -------------------------------------------------------------------------------------- */

/* The migration may use the databases that are empty. With --replace, it may also use those in which the source has
 * keys. Any other database belongs to someone else, and is left alone. */
static bool choose_databases(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        char text[120];
        uint64_t keys = 0;
        snprintf(text, sizeof(text), "db%u", db);
        bool is_in_source = false;
        for (size_t i = 0; i < migration->sources.count; i++)
            is_in_source |= *info_field(migration->sources.all[i].link.reply, text) != 0;
        if (!inventory_count(follower->target, db, &keys))
            return false;
        if (keys == 0 || (is_in_source && args_has(migration->args, "replace")))
            follower->allowed_dbs |= 1u << db;
        if (is_in_source && !follower_use_db(follower, db))
            return false;
        snprintf(text, sizeof(text), "database %u is empty in the source, and keeps its %llu keys in Datacake", db,
                 (unsigned long long)keys);
        if (keys == 0 || is_in_source)
            continue;
        warn(migration, text);
        migration->shares_clock |= target_mode(follower->target, db) == DB_CONSISTENT;
    }
    if (follower->target->hides_strong_keys && follower->target->has_strong_prefixes)
        warn(migration, "the node does not list the keys with a strong prefix, so --replace and FLUSHDB leave them in "
                        "place; use a node of version 0.5.0 or later, and a user with the right admin");
    return true;
}

/* A source without persistence restarts empty. The target then has the only copy, which must not be overwritten. */
static bool check_source_kept_data(migration_t *migration, const source_t *source, uint64_t source_keys)
{
    replica_status_t status;
    uint64_t keys = 0;
    replica_wait(source->replica, 0, &status);
    for (size_t i = 0; i < PRIMARIES_MAX; i++)
        if (strcmp(status.id, migration->histories[i]) == 0)
            return true;
    if (migration->has_written && !follower_count_keys(&migration->follower, source, &keys))
        return false;
    return source_keys * 2 >= keys ||
           problem_set(&migration->problem, PROBLEM_FATAL,
                       "the source %s has restarted with only %llu keys, so the %llu keys in Datacake were kept",
                       source->address.name, (unsigned long long)source_keys, (unsigned long long)keys);
}

/* The stale copy of a key that an interrupted resharding has left could overwrite or delete the real key. */
static bool check_key_owner(void *arg, cake_slice_t name)
{
    migration_t *migration = arg;
    const source_t *owner = sources_owner(&migration->sources, name);
    return owner == migration->checked ||
           problem_set(&migration->problem, PROBLEM_FATAL,
                       "the source %s has the key %s, whose slot belongs to %s; wait until resharding has finished, or "
                       "run \"redis-cli --cluster fix --cluster-search-multiple-owners\"",
                       migration->checked->address.name, QUOTED(name), owner->address.name);
}

/* ---- Phases ------------------------------------------------------------------------------------------------------ */

/* The subscription begins before the scan, so every key that changes after it has been read is copied again. */
static bool scan(migration_t *migration, source_t *source)
{
    follower_t *follower = &migration->follower;
    const bool was_changed = migration->events.is_changed;
    bool is_enabled = false;
    if (migration->sources.layout != NULL)
        return problem_set(&migration->problem, PROBLEM_FATAL,
                           "a Redis Cluster cannot be scanned; allow PSYNC and omit --method scan, or stop the writes "
                           "and load the RDB file of each primary with \"datacake import\"");
    announce(migration, "scanning %s, and following its keyspace events", source->address.name);
    if (!events_enable(&source->link, &migration->events, &is_enabled))
        return false;
    if (migration->events.is_changed && !was_changed)
        announce(migration, "enabled notify-keyspace-events in the source until the migration exits");
    if (!is_enabled)
        warn(migration, "the source forbids CONFIG, so the finish has to verify all keys again; unless you have done "
                        "so, " EVENTS_ADVICE);
    migration->settled_ms = 0;
    if (!link_call(&source->link, WORDS(WORD("INFO"))) || !follower_subscribe(follower, source) ||
        !scanner_run(follower, source, &migration->downloaded))
        return false;
    follower->may_miss_writes |= !is_enabled;
    return true;
}

/* The source's time is read first, so the import clock is not later than the snapshot. */
static bool download_from(migration_t *migration, source_t *source)
{
    if (!sources_connect(&migration->sources, source))
        return false;
    follower_check_min_replicas(&migration->follower, source);
    source->synced_ms = migration->follower.last_write_ms = monotonic_ms();
    if (!link_call(&source->link, WORDS(WORD("TIME"))))
        return false;
    source->time_ms = reply_time_ms(source->link.reply);
    if (migration->follower.uses_events)
        return scan(migration, source);
    announce(migration, "requesting a snapshot from %s", source->address.name);
    migration->earlier_bytes = migration->downloaded;
    return replica_open(&source->address, on_download, migration, &migration->problem, &source->replica);
}

/* A server with the setting `timeout` closes a link that is idle during a snapshot, so the links are opened again. */
static bool download(migration_t *migration)
{
    follower_reset(&migration->follower);
    migration->downloaded = 0;
    if (!sources_open(&migration->sources))
        return false;
    for (size_t i = 0; i < migration->sources.count; i++)
        if (!download_from(migration, &migration->sources.all[i]))
            return false;
    if (migration->sources.layout != NULL &&
        !(sources_reconnect(&migration->sources) && sources_check_layout(&migration->sources)))
        return false;
    migration->pause_s = 0;
    migration->phase = LOADING;
    return true;
}

static snapshot_t source_snapshot(migration_t *migration, const source_t *source)
{
    return (snapshot_t){.file = replica_snapshot(source->replica),
                        .name = "the snapshot of the source",
                        .only_db = SNAPSHOT_ALL_DBS,
                        .progress = &migration->progress,
                        .poll = migration_poll,
                        .check_key = check_key_owner,
                        .arg = migration};
}

static void add_size(data_size_t *sum, const data_size_t *size)
{
    *sum = (data_size_t){sum->keys + size->keys, sum->elements + size->elements, sum->bytes + size->bytes};
}

static bool check_snapshots(migration_t *migration, uint64_t *keys)
{
    follower_t *follower = &migration->follower;
    snapshot_t total = {0};
    for (size_t i = 0; i < migration->sources.count; i++) {
        const source_t *source = migration->checked = &migration->sources.all[i];
        snapshot_t snapshot = source_snapshot(migration, source);
        if (!snapshot_check(&snapshot, follower->target))
            return false;
        for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
            if ((snapshot.dbs >> db & 1) != 0 && !follower_use_db(follower, db))
                return false;
        if (!check_source_kept_data(migration, source, snapshot.keys))
            return false;
        *keys += snapshot.keys;
        add_size(&total.consistent_size, &snapshot.consistent_size);
        add_size(&total.other_size, &snapshot.other_size);
    }
    return capacity_check(follower->target, &total,
                          migration->has_written ? CAPACITY_UNKNOWN : migration->disk_free_bytes, warn, migration);
}

/* The files are dropped only at the end, because the load starts again if a node fails. */
static bool load_snapshots(migration_t *migration)
{
    uint64_t bytes = 0, keys = 0;
    for (size_t i = 0; i < migration->sources.count; i++) {
        source_t *source = &migration->sources.all[i];
        snapshot_t snapshot = source_snapshot(migration, source);
        snapshot.earlier_bytes = bytes;
        snapshot.earlier_keys = keys;
        if (!snapshot_load(&snapshot, migration->follower.target))
            return false;
        source->db = snapshot.stream_db;
        bytes += (uint64_t)lseek(snapshot.file, 0, SEEK_END);
        keys += snapshot.keys;
    }
    for (size_t i = 0; i < migration->sources.count; i++)
        replica_drop_snapshot(migration->sources.all[i].replica);
    return true;
}

static void note_histories(migration_t *migration)
{
    for (size_t i = 0; i < migration->sources.count; i++) {
        source_t *source = &migration->sources.all[i];
        replica_status_t status;
        replica_wait(source->replica, 0, &status);
        if (status.resumptions != source->resumptions)
            announce(migration, "resumed the replication stream without a new snapshot");
        source->resumptions = status.resumptions;
        memcpy(migration->histories[i], status.id, sizeof(status.id));
    }
}

static bool hold_clock(migration_t *migration)
{
    target_t *target = migration->follower.target;
    if (migration->shares_clock || migration->follower.uses_events) /* An event brings back a key that has expired. */
        return true;
    if (!target_hold_clock(target, sources_time_ms(&migration->sources) - 1))
        return false;
    const bool is_requested = target->clock_ms != 0;
    if (!target_drain(target))
        return false;
    if (is_requested && target->clock_ms == 0)
        warn(migration, "the node did not pause expiry, so a key can expire shortly before its new TTL arrives; use a "
                        "user with the right admin, and upgrade all nodes");
    target->has_clock_lapsed = false;
    return true;
}

static bool load(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    uint64_t keys = 0;
    progress_clear(&migration->progress);
    if (!check_snapshots(migration, &keys) || !hold_clock(migration))
        return false;
    migration->has_written = true;
    migration->is_verified = false;
    note_histories(migration);
    announce(migration, "copying %llu keys to %s", (unsigned long long)keys, follower->target->link.address->name);
    (void)progress_start(&migration->progress, args_value(migration->args, "progress", NULL), "copy",
                         migration->downloaded);
    migration->progress.unit = "keys";
    if (!follower_flush_dbs(follower) || !load_snapshots(migration))
        return false;
    follower->needs_libraries = true;
    follower->has_lost_writes = false;
    migration->verifier.stage = PASS_DONE;
    migration->phase = CATCHING_UP;
    announce(migration, "copied the snapshot in %.1f s; applying the writes since then",
             (double)(monotonic_ms() - migration->progress.started_ms) / 1000);
    return true;
}

static void begin_verifying(migration_t *migration)
{
    migration->follower.needs_full_check = migration->follower.target->has_clock_lapsed = false;
    verifier_begin_pass(&migration->verifier);
    migration->is_verified = false;
    migration->phase = VERIFYING;
}

static void announce_ready(migration_t *migration)
{
    migration->silence_ms = 0;
    if (migration->settled_ms != migration->follower.last_write_ms)
        announce(migration, "ready to switch: stop the writes to the source%s",
                 migration->idle_ms == UINT64_MAX ? ", and then press Ctrl-C to finish"
                                                  : "; the migration then finishes");
}

static bool end_pass(migration_t *migration, bool needs_another)
{
    const verifier_t *verifier = &migration->verifier;
    const unsigned long long checked = verifier->checked, differences = verifier->differences;
    if (!target_check_evictions(migration->follower.target))
        return false;
    const bool uses_events = migration->follower.uses_events;
    migration->failed_passes = differences == 0 || (uses_events && needs_another) ? 0 : migration->failed_passes + 1;
    if (migration->failed_passes == PASSES_MAX)
        return problem_set(&migration->problem, PROBLEM_FATAL,
                           "%u verifications in a row found differences, the last in %s; check that no other client "
                           "writes to Datacake, and that Datacake does not evict keys%s",
                           PASSES_MAX, verifier->difference, uses_events ? "; " EVENTS_ADVICE : "");
    if (differences > 0)
        announce(migration, "checked %llu keys and copied %llu again, including %s; verifying once more", checked,
                 differences, verifier->difference);
    if (differences > 0 || needs_another) {
        begin_verifying(migration);
        return true;
    }
    announce(migration, "verified %llu keys: no differences", checked);
    if (verifier->large > 0)
        announce(migration, "keys of more than 64 MiB, compared only by type, length and TTL: %llu",
                 (unsigned long long)verifier->large);
    announce_ready(migration);
    migration->follower.has_lost_writes = false;
    migration->is_verified = migration->was_in_sync = true;
    migration->phase = IN_SYNC;
    return true;
}

/* Only checkpoints after the request to finish are certain to cover the last writes. */
static bool can_finish(const migration_t *migration)
{
    const follower_t *follower = &migration->follower;
    const uint64_t synced_ms = sources_synced_ms(&migration->sources);
    const uint64_t quiet_ms = synced_ms > follower->last_write_ms ? synced_ms - follower->last_write_ms : 0;
    return quiet_ms >= (migration->finishing_ms != 0 ? QUIET_MS : migration->idle_ms) &&
           synced_ms > migration->finishing_ms && follower->dirty_bytes == 0 && !follower->needs_libraries;
}

/* Collects the changes that cause no keyspace event, after the writes have stopped. */
static bool settle(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    bool is_enabled = false;
    if (!events_confirm(&migration->sources.all[0].link, &is_enabled))
        return false;
    migration->settled_ms = follower->last_write_ms;
    follower_mark_streams_dirty(follower);
    if (!is_enabled || follower->may_miss_writes) {
        announce(migration, "the writes have stopped; verifying all keys for the last time");
        follower->needs_libraries |= !follower->counters.are_known;
        begin_verifying(migration);
    }
    return true;
}

static bool finish(migration_t *migration)
{
    target_t *target = migration->follower.target;
    const bool uses_events = migration->follower.uses_events;
    if (uses_events && migration->settled_ms != migration->follower.last_write_ms)
        return settle(migration);
    migration->is_verified = target_check_evictions(target);
    if (!migration->is_verified || (!uses_events && !verifier_copy_group_counters(&migration->verifier)) ||
        (target->clock_ms != 0 && !target_hold_clock(target, 0)) || !target_drain(target))
        return false;
    migration->phase = FINISHED;
    return true;
}

static bool follow(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    const uint64_t started_ms = monotonic_ms();
    if ((!follower->uses_events && !sources_check_shutdown(&migration->sources)) ||
        !verifier_step(&migration->verifier))
        return false;
    note_histories(migration);
    const bool needs_pass = follower->needs_full_check || follower->target->has_clock_lapsed;
    if (migration->phase == VERIFYING)
        return migration->verifier.stage != PASS_DONE || end_pass(migration, needs_pass);
    const uint64_t lag_ms = monotonic_ms() - sources_synced_ms(&migration->sources);
    if (migration->phase == CATCHING_UP ? lag_ms < CAUGHT_UP_MS : needs_pass) {
        announce(migration, migration->phase == IN_SYNC ? "do not switch yet: verifying all keys again"
                                                        : "caught up; verifying all keys");
        begin_verifying(migration);
    } else if (migration->phase == IN_SYNC && can_finish(migration)) {
        return finish(migration);
    } else if (migration->phase == IN_SYNC && migration->silence_ms != 0 &&
               sources_synced_ms(&migration->sources) > migration->silence_ms) {
        announce_ready(migration);
    } else if (monotonic_ms() - started_ms < IDLE_POLL_MS) {
        poll(NULL, 0, IDLE_POLL_MS);
    }
    return true;
}

/* ---- Failures ---------------------------------------------------------------------------------------------------- */

/* Commands without a reply may or may not have run, and a node without a disk loses even those that it confirmed. A
 * pass finds both. */
static bool recover_node(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    follower->needs_full_check = follower->needs_libraries = follower->has_lost_writes = true;
    migration->is_verified = false;
    migration->failed_passes = 0;
    if (!target_reconnect(follower->target))
        return false;
    announce(migration, "continuing on the node %s", follower->target->link.address->name);
    if (migration->phase == VERIFYING)
        begin_verifying(migration);
    return true;
}

/* The target receives the writes that have arrived, because the source may never return. */
static bool recover_source(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    target_t *target = follower->target;
    if (migration->phase < CATCHING_UP)
        return !migration->has_given_up;
    if (!follower_apply_received(follower) ||
        (target->clock_ms != 0 && (!target_hold_clock(target, target->clock_ms) || !target_drain(target))))
        return false;
    if (migration->phase == VERIFYING)
        begin_verifying(migration);
    return !migration->has_given_up && sources_reconnect(&migration->sources);
}

/* Each snapshot makes the source fork, which stalls its clients. The pause therefore doubles with each failure. */
static bool pause_before_retry(migration_t *migration)
{
    uint64_t end_ms = 0;
    if (migration->phase == DOWNLOADING && sources_have_begun(&migration->sources)) {
        unsigned *seconds = &migration->pause_s;
        *seconds = *seconds == 0 ? 1 : *seconds < PAUSE_MAX_S ? *seconds * 2 : *seconds;
        announce(migration, "requesting the next snapshot in %u s", *seconds);
        end_ms = monotonic_ms() + *seconds * UINT64_C(1000);
    }
    do {
        poll(NULL, 0, RETRY_MS);
        if (!migration_poll(migration))
            return false;
    } while (monotonic_ms() < end_ms && monotonic_ms() - migration->down_since_ms < migration->timeout_ms);
    return true;
}

/* Returns true when the current phase can be tried again. */
static bool recover(migration_t *migration)
{
    problem_t *problem = &migration->problem;
    for (;;) {
        const problem_kind_t kind = problem->kind;
        if (kind == PROBLEM_NO_REPLICATION && migration->may_scan && migration->sources.layout == NULL) {
            announce(migration,
                     "the source does not allow replication, so the migration scans instead; the copy is then "
                     "consistent only after the writes have stopped");
            migration->follower.uses_events = true;
            return true;
        }
        if (kind == PROBLEM_FATAL || kind == PROBLEM_NO_REPLICATION)
            return false;
        if (kind == PROBLEM_NODE_DOWN && target_has_stalled(migration->follower.target))
            return problem_set(problem, kind,
                               "the node %s has stopped replying, and could apply old writes when it resumes; kill or "
                               "restart that node first",
                               migration->follower.target->link.address->name);
        if ((migration->down_since_ms == 0 && !migration->has_given_up) || kind == PROBLEM_NEW_HISTORY)
            announce(migration, "%s; %s", problem->message,
                     kind == PROBLEM_NEW_HISTORY ? "copying all keys again, so do not switch yet" : "retrying");
        if (kind == PROBLEM_NEW_HISTORY) {
            migration->was_in_sync = migration->finishing_ms != 0;
            migration->is_verified &= migration->sources.layout == NULL; /* A move may have deleted keys in the copy. */
            migration->phase = DOWNLOADING;
            return true;
        }
        if (migration->down_since_ms == 0)
            migration->down_since_ms = monotonic_ms();
        if (monotonic_ms() - migration->down_since_ms >= migration->timeout_ms || !pause_before_retry(migration))
            return false;
        if (kind == PROBLEM_NODE_DOWN ? recover_node(migration) : recover_source(migration))
            return true;
        if (migration->finishing_ms != 0 && kind == PROBLEM_SOURCE_DOWN && problem->kind == PROBLEM_SOURCE_DOWN)
            return false;
    }
}

/* ---- The command ------------------------------------------------------------------------------------------------- */

static bool migration_run(migration_t *migration)
{
    follower_t *follower = &migration->follower;
    if (!target_open(&migration->node_addresses, &migration->problem, &follower->target) ||
        !sources_open(&migration->sources) || !choose_databases(migration))
        return false;
    for (size_t i = 0; i < migration->sources.count; i++)
        if (!follower_check_clock(follower, &migration->sources.all[i].link))
            return false;
    follower->target->fences = migration->node_addresses.count > 1;
    while (migration->phase != FINISHED) {
        const migration_phase_t phase = migration->phase;
        if (phase == DOWNLOADING ? download(migration) : phase == LOADING ? load(migration) : follow(migration))
            migration->down_since_ms = 0;
        else if (!recover(migration))
            return false;
        migration->has_given_up = false;
        if (migration->phase != IN_SYNC) /* The end of the next pass announces that the copy is ready. */
            migration->silence_ms = 0;
    }
    return true;
}

static void migration_restore_events(migration_t *migration)
{
    redis_link_t source = {0};
    char message[200];
    snprintf(message, sizeof(message),
             "keyspace events may still be enabled in the source; run CONFIG SET notify-keyspace-events \"%s\" there",
             migration->events.original);
    if (migration->events.is_changed && !(link_open(&source, &migration->sources.address, &migration->problem) &&
                                          events_restore(&source, &migration->events)))
        warn(migration, message);
    link_close(&source);
}

static int migration_report_failure(migration_t *migration)
{
    const problem_t problem = migration->problem;
    progress_clear(&migration->progress);
    target_abandon_clock(migration->follower.target);
    if (!migration->has_written)
        return problem_report(migration->args, &problem, "nothing was changed");
    if (migration->is_verified)
        return problem_report(migration->args, &problem,
                              "Datacake has a verified copy, which may lack the latest writes; switch to it, or if the "
                              "source has all of its data, start over with --replace");
    return problem_report(
        migration->args, &problem,
        "the copy in Datacake is unfinished; if the source has all of its data, start over with --replace");
}

static int migration_read_flags(migration_t *migration)
{
    const args_t *args = migration->args;
    const char *method = args_value(args, "method", "auto");
    uint64_t silence_ms = NODE_TIMEOUT_MS;
    migration->may_scan = strcmp(method, "auto") == 0;
    migration->follower.uses_events = strcmp(method, "scan") == 0;
    if (!migration->may_scan && !migration->follower.uses_events && strcmp(method, "replicate") != 0)
        return fail(args, EXIT_USAGE, "--method must be auto, replicate or scan");
    if (source_address_read(args, args->operands[0], &migration->sources.address) != 0 ||
        node_addresses_read(args, &migration->node_addresses) != 0 ||
        args_time(args, "timeout", 1, 7 * DAY_MS, &migration->timeout_ms) != 0 ||
        args_time(args, "finish-when-idle", 0, DAY_MS, &migration->idle_ms) != 0 ||
        args_time(args, "node-timeout", 1, DAY_MS, &silence_ms) != 0)
        return EXIT_USAGE;
    migration->sources.address.on_wait = on_wait;
    migration->sources.address.wait_arg = migration;
    for (size_t i = 0; i < migration->node_addresses.count; i++) {
        redis_address_t *node = &migration->node_addresses.nodes[i];
        node->on_wait = on_wait;
        node->wait_arg = migration;
        if (migration->node_addresses.count > 1 || args_has(args, "node-timeout"))
            node->silence_ms = silence_ms;
    }
    if (progress_start(&migration->progress, args_value(args, "progress", NULL), "copy", 0) != 0)
        return fail(args, EXIT_USAGE, "--progress must be bar, lines or none");
    return capacity_read_disk(args, &migration->disk_free_bytes);
}

static int run_migrate(const args_t *args)
{
    migration_t migration = {.args = args, .timeout_ms = 300000, .idle_ms = UINT64_MAX, .status_ms = monotonic_ms()};
    migration.follower =
        (follower_t){.sources = &migration.sources, .poll = migration_poll, .warn = warn, .arg = &migration};
    migration.sources.problem = &migration.problem;
    migration.verifier.follower = &migration.follower;
    const int flags_status = migration_read_flags(&migration);
    if (flags_status != 0)
        return flags_status;
    listen_for_signals();
    const bool is_complete = migration_run(&migration);
    migration.has_ended = true;
    const int status = is_complete ? 0 : migration_report_failure(&migration);
    migration_restore_events(&migration);
    if (status == 0)
        announce(&migration, "migration complete: Datacake has all writes of the source; switch your application now");
    verifier_free(&migration.verifier);
    follower_reset(&migration.follower);
    sources_free(&migration.sources);
    target_close(migration.follower.target);
    return status;
}

static const flag_t migrate_flags[] = {
    REDIS_PORT_FLAGS,
    {"method", "METHOD",
     "Selects how the source is read: auto, replicate or scan. Default: auto, which scans only if the source forbids "
     "PSYNC."},
    {"source-user", "NAME", "Logs in to the source as this user. Default: default."},
    {"source-password", "FILE", "Reads the password for the source from this file."},
    {"source-ca", "FILE",
     "Verifies the certificate of the source with the CA certificates in this file. Default: the system's CA "
     "certificates."},
    {"source-cert", "FILE", "Presents this client certificate to the source."},
    {"source-key", "FILE", "Reads the private key of the client certificate from this file."},
    {"replace", NULL, "Deletes the existing keys in the Datacake databases that the source uses."},
    {"finish-when-idle", "TIME",
     "Finishes when the copy is verified and the source has had no writes for this long, in seconds or with a unit "
     "(500ms, 30m). Default: finish on Ctrl-C or SIGTERM."},
    {"timeout", "TIME", "Gives up when the source or all nodes have been down for this long. Default: 5m."},
    {"node-timeout", "TIME",
     "Treats a node as stalled after this long without a reply. Default: 20s with several nodes, otherwise 60s."},
    {"progress", "KIND",
     "Selects the progress display: bar, lines or none. Default: bar on a terminal, otherwise lines."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

const command_t migrate_command = {
    .name = "migrate",
    .operands = "redis://HOST[:PORT]",
    .least = 1,
    .most = 1,
    .summary = "copy a running Redis or Valkey server, and follow its writes until you switch",
    .details = "Connects to the source as a replica, and copies each database to the Datacake database with the\n"
               "same number. The command then applies new writes, compares every key, and prints \"ready to switch\".\n"
               "Stop the writes to the source, and press Ctrl-C. Switch the application when the command has\n"
               "exited with status 0.\n\n"
               "For a Redis Cluster, name any of its nodes. The command then follows every primary.\n"
               "If a single server forbids PSYNC, the command scans the keys and follows keyspace events instead.\n"
               "With --http, the command also checks the free disk space of that node before it copies.\n\n"
               "Use rediss:// for TLS. The snapshot and the writes that are not yet applied are kept in temporary\n"
               "files in $TMPDIR, or otherwise in /var/tmp.",
    .flags = migrate_flags,
    .run = run_migrate,
};
