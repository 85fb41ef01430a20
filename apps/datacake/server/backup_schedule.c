/* backup_schedule.c decides when this node makes a backup, and makes it, as backup_schedule.h describes. */
#include "server/backup_schedule.h"

#include "backup/catalog.h"
#include "common/clock.h"
#include "common/output.h"
#include "server/admin/backup.h"

#include <errno.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <xxhash.h>

#define INTERVAL_MAX_MS (UINT64_C(366) * 24 * 3600 * 1000)
#define TICK_MS         250u
/* A node announces a backup this long before it begins, so that gossip can reveal a node with a better claim. */
#define ANNOUNCE_MS 1000u
/* The pause after a failure doubles between these limits, but never exceeds the interval. The pause after a partial
 * backup grows up to the interval, because each partial backup is stored. */
#define RETRY_MIN_S 15u
#define RETRY_MAX_S 1800u
/* A node that has been busy for an interval and for this long may hang, and no longer holds back the other nodes. */
#define BUSY_MAX_S 3600u
/* A backup that is dated further ahead comes from a wrong clock, and must not suppress the next backups. */
#define FUTURE_MAX_S 300u
#define STOP_WAIT_S  30
#define STATUS_NAME  "backup"
#define STATUS_MAX   96u

typedef enum role { ROLE_UNAVAILABLE, ROLE_AVAILABLE, ROLE_BUSY } role_t;

/* A status is published as its four numbers in decimal. */
typedef struct status {
    /* The scope is a hash of the location and the cluster's UUID. Nodes with different scopes ignore each other. */
    uint64_t scope;
    role_t role;
    uint64_t busy_since_s;
    /* The latest complete backup that the node knows began at this time, or the member is 0. */
    uint64_t latest_s;
} status_t;

struct backup_schedule {
    http_t *http;
    backup_settings_t wanted; /* The lock of the HTTP server protects these settings. */
    pthread_t thread;
    /* Only the thread uses the following members. */
    backup_settings_t settings;
    char uuid[CAKE_UUID_TEXT_MAX];
    status_t status;
    char published[STATUS_MAX];
    bool has_listed;
    /* After a failure or a partial backup, the node is unavailable until retry_ms of the monotonic clock. */
    uint64_t retry_ms, retry_pause_s;
};

/* ---- Flags ------------------------------------------------------------------------------------------------------- */

int backup_schedule_read(const args_t *args, backup_settings_t *settings)
{
    uint64_t interval_ms = 0;
    *settings = (backup_settings_t){0};
    snprintf(settings->path, sizeof settings->path, "%s", args_value(args, "backup-to", ""));
    if (args_time(args, "backup-every", 1000, INTERVAL_MAX_MS, &interval_ms) != 0 ||
        args_setting_number(args, "backup-keep", &settings->keep) != 0)
        return EXIT_USAGE;
    settings->interval_s = interval_ms / 1000;
    return 0;
}

int backup_schedule_check(const args_t *args, bool is_in_memory)
{
    const char *path = args_value(args, "backup-to", NULL);
    location_t location;
    if (path == NULL)
        return 0;
    if (is_in_memory)
        return fail(args, EXIT_USAGE, "--backup-to requires --storage sqlite or lmdb; use datacake export instead");
    const int status = location_open(&location, path);
    location_close(&location);
    return status == 0 ? 0 : fail(args, status, "--backup-to: %s", location.message);
}

/* The first backup creates the directory, but not its parent. The suffix makes `access` fail for a file. */
int backup_schedule_check_directory(const args_t *args)
{
    const char *path = args_value(args, "backup-to", NULL);
    char own[LOCATION_PATH_MAX + 2];
    if (path == NULL || location_is_url(path))
        return 0;
    snprintf(own, sizeof own, "%s/", path);
    if (access(own, W_OK | X_OK) == 0 || (errno == ENOENT && access(dirname(own), W_OK | X_OK) == 0))
        return 0;
    return fail(args, EXIT_USAGE, "cannot write to %s: %s; create that directory on every node", path, strerror(errno));
}

/* ---- Choosing the node ------------------------------------------------------------------------------------------- */

static uint64_t now_s(void)
{
    return wall_ms() / 1000;
}

static bool is_stopping(void *arg)
{
    const backup_schedule_t *schedule = arg;
    return atomic_load(&schedule->http->is_stopping);
}

static void pause_for(backup_schedule_t *schedule, uint64_t duration_ms)
{
    const uint64_t step_ms = 50;
    for (uint64_t waited_ms = 0; waited_ms < duration_ms && !is_stopping(schedule); waited_ms += step_ms)
        nanosleep(&(struct timespec){.tv_nsec = (long)step_ms * 1000000}, NULL);
}

static bool is_in_this_interval(const backup_schedule_t *schedule, uint64_t time_s)
{
    const uint64_t now = now_s();
    return time_s >= now - now % schedule->settings.interval_s && time_s <= now + FUTURE_MAX_S;
}

static void note_backup(backup_schedule_t *schedule, uint64_t created_s)
{
    const uint64_t limit_s = now_s() + FUTURE_MAX_S;
    uint64_t *latest_s = &schedule->status.latest_s;
    if (created_s <= limit_s && (created_s > *latest_s || *latest_s > limit_s))
        *latest_s = created_s;
    atomic_store(&schedule->http->backups.latest_s, *latest_s);
}

static void publish_role(backup_schedule_t *schedule, role_t role)
{
    status_t *status = &schedule->status;
    char text[STATUS_MAX];
    status->role = role;
    status->busy_since_s = role == ROLE_BUSY ? now_s() : 0;
    snprintf(text, sizeof text, "%" PRIu64 " %u %" PRIu64 " %" PRIu64, status->scope, (unsigned)role,
             status->busy_since_s, status->latest_s);
    if (strcmp(text, schedule->published) != 0 &&
        cake_node_publish(schedule->http->options.node, STATUS_NAME, text, strlen(text)) == 0)
        memcpy(schedule->published, text, sizeof text);
}

static bool read_status(const backup_schedule_t *schedule, uint16_t node_id, status_t *status)
{
    char text[STATUS_MAX] = "", *rest = text;
    size_t len = sizeof text - 1;
    if (cake_node_published(schedule->http->options.node, node_id, STATUS_NAME, text, &len) != 0)
        return false;
    status->scope = strtoull(rest, &rest, 10);
    status->role = (role_t)strtoull(rest, &rest, 10);
    status->busy_since_s = strtoull(rest, &rest, 10);
    status->latest_s = strtoull(rest, &rest, 10);
    return status->scope == schedule->status.scope;
}

/* Learns the backups of the other nodes, and returns whether none of those nodes has a better claim. Of two nodes that
 * have announced a backup concurrently, the node with the lower ID continues. */
static bool has_turn(backup_schedule_t *schedule)
{
    const uint64_t interval_s = schedule->settings.interval_s;
    const uint64_t busy_max_s = interval_s > BUSY_MAX_S ? interval_s : BUSY_MAX_S;
    cake_member_t *members = NULL;
    size_t count = 0;
    bool is_first = cake_node_members(schedule->http->options.node, &members, &count) == 0;
    for (size_t i = 0; i < count; i++) {
        const cake_member_t *member = &members[i];
        status_t other;
        if (member->is_self || !read_status(schedule, member->node_id, &other))
            continue;
        note_backup(schedule, other.latest_s);
        if (member->status != CAKE_ALIVE && member->status != CAKE_SUSPECT)
            continue;
        const bool is_busy = other.role == ROLE_BUSY && other.busy_since_s + busy_max_s > now_s();
        if (member->node_id < schedule->http->node_id ? is_busy || other.role == ROLE_AVAILABLE
                                                      : is_busy && schedule->status.role != ROLE_BUSY)
            is_first = false;
    }
    cake_members_free(members);
    return is_first;
}

/* A recovery changes the UUID. The earlier backups then belong to another cluster. */
static bool read_identity(backup_schedule_t *schedule)
{
    char uuid[CAKE_UUID_TEXT_MAX];
    if (cake_node_cluster_uuid(schedule->http->options.node, uuid) != 0)
        return false;
    if (strcmp(uuid, schedule->uuid) != 0) {
        const char *path = schedule->settings.path;
        memcpy(schedule->uuid, uuid, sizeof uuid);
        schedule->status = (status_t){.scope = XXH64(path, strlen(path), XXH64(uuid, strlen(uuid), 0))};
        schedule->has_listed = false;
    }
    return true;
}

/* ---- Making a backup --------------------------------------------------------------------------------------------- */

static void back_off(backup_schedule_t *schedule, uint64_t limit_s)
{
    const uint64_t longest_s = schedule->settings.interval_s < limit_s ? schedule->settings.interval_s : limit_s;
    const uint64_t pause_s = schedule->retry_pause_s == 0 ? RETRY_MIN_S : 2 * schedule->retry_pause_s;
    schedule->retry_pause_s = pause_s < longest_s ? pause_s : longest_s;
    schedule->retry_ms = monotonic_ms() + 1000 * schedule->retry_pause_s;
}

static void report_failure(backup_schedule_t *schedule, const char *message)
{
    if (is_stopping(schedule))
        return;
    back_off(schedule, RETRY_MAX_S);
    log_line(schedule->http->options.log, CAKE_LOG_ERROR, "a scheduled backup failed: %s", message);
    atomic_store(&schedule->http->backups.failed_s, now_s());
    atomic_fetch_add(&schedule->http->backups.failures, 1);
}

static void report_delay(void *arg, const char *message)
{
    const backup_schedule_t *schedule = arg;
    log_line(schedule->http->options.log, CAKE_LOG_WARN, "a scheduled backup is waiting: %s", message);
}

/* Sets *latest to the newest complete backup of this cluster, and leaves it unchanged if there is none. */
static int read_location(backup_schedule_t *schedule, location_t *location, catalog_entry_t *latest)
{
    catalog_t catalog;
    const int status = catalog_list(location, &catalog);
    for (size_t i = 0; i < catalog.count && status == 0; i++) {
        const catalog_entry_t *entry = &catalog.entries[i];
        if (!catalog_is_verified(entry) || entry->is_partial || strcmp(entry->owner, schedule->uuid) != 0)
            continue;
        note_backup(schedule, entry->created_s);
        if (entry->created_s <= now_s())
            *latest = *entry;
    }
    catalog_free(&catalog);
    schedule->has_listed |= status == 0;
    return status;
}

static void prune_backups(backup_schedule_t *schedule, location_t *location, const catalog_entry_t *latest)
{
    if (catalog_prune(location, latest, schedule->settings.keep) == 0 || is_stopping(schedule))
        return;
    log_line(schedule->http->options.log, CAKE_LOG_WARN, "old backups were not deleted: %s", location->message);
    atomic_fetch_add(&schedule->http->backups.failures, 1);
}

static void finish_backup(backup_schedule_t *schedule, location_t *location, const catalog_entry_t *entry,
                          const char *warnings)
{
    const log_t *log = schedule->http->options.log;
    char name[LOCATION_NAME_MAX];
    prune_backups(schedule, location, entry);
    if (entry->is_partial) {
        back_off(schedule, UINT64_MAX);
    } else {
        schedule->retry_pause_s = 0;
        note_backup(schedule, entry->created_s);
    }
    catalog_format_name(entry, name);
    log_line(log, CAKE_LOG_INFO, "stored and verified the backup %s/%s", location->path, name);
    for (const char *line = warnings, *end; (end = strchr(line, '\n')) != NULL; line = end + 1)
        log_line(log, CAKE_LOG_WARN, "the scheduled backup is partial: %.*s", (int)(end - line), line);
}

/* A running GET /backup postpones the scheduled backup. */
static int make_backup(backup_schedule_t *schedule, location_t *location)
{
    http_t *http = schedule->http;
    backup_job_t job = {0};
    catalog_entry_t entry = {.created_s = now_s(), .node_id = http->node_id};
    memcpy(entry.owner, schedule->uuid, sizeof entry.owner);
    if (atomic_exchange(&http->is_backing_up, true))
        return 0;
    int err = CAKE_ECLOSED;
    if (http_enter(http)) {
        err = backup_prepare(http, &job, is_stopping, schedule);
        http_leave(http);
    }
    entry.is_partial = *job.warnings != 0;
    const int status = err != 0 ? location_fail(location, EXIT_OTHER, "%s", job.staging.message)
                                : catalog_add(location, &entry, job.archive);
    backup_close(&job);
    atomic_store(&http->is_backing_up, false);
    if (status == 0)
        finish_backup(schedule, location, &entry, job.warnings);
    return status;
}

/* The location is opened for each attempt, so that a changed credentials file needs no restart. */
static void visit_location(backup_schedule_t *schedule, bool may_back_up)
{
    location_t location;
    catalog_entry_t latest = {0};
    int status = location_open(&location, schedule->settings.path);
    location.is_canceled = is_stopping;
    location.on_delay = report_delay;
    location.arg = schedule;
    if (status == 0)
        status = read_location(schedule, &location, &latest);
    const bool is_due = status == 0 && may_back_up && !is_in_this_interval(schedule, schedule->status.latest_s);
    /* After --backup-keep was lowered, the surplus backups may occupy the room that the new backup needs. */
    if (is_due && latest.has_archive)
        prune_backups(schedule, &location, &latest);
    if (is_due)
        status = make_backup(schedule, &location);
    if (status != 0)
        report_failure(schedule, location.message);
    location_close(&location);
}

/* The backups and the failures at a previous location say nothing about the next one. */
static void take_settings(backup_schedule_t *schedule)
{
    http_t *http = schedule->http;
    pthread_mutex_lock(&http->lock);
    const bool has_moved = strcmp(schedule->wanted.path, schedule->settings.path) != 0 ||
                           strcmp(schedule->wanted.owner, schedule->settings.owner) != 0;
    schedule->settings = schedule->wanted;
    pthread_mutex_unlock(&http->lock);
    if (!has_moved)
        return;
    if (schedule->published[0] != '\0')
        publish_role(schedule, ROLE_UNAVAILABLE);
    schedule->uuid[0] = '\0';
    schedule->retry_ms = schedule->retry_pause_s = 0;
    atomic_store(&http->backups.latest_s, 0);
    atomic_store(&http->backups.failed_s, 0);
}

/* A node that has never been ready may still be empty, and its backup must not displace a good one. */
static void run_tick(backup_schedule_t *schedule)
{
    take_settings(schedule);
    if (schedule->settings.path[0] == '\0' || !atomic_load(&schedule->http->was_ready))
        return;
    const bool is_resting = monotonic_ms() < schedule->retry_ms;
    if (!read_identity(schedule)) {
        if (!is_resting && monotonic_ms() - schedule->http->started_ms > RETRY_MIN_S * UINT64_C(1000))
            report_failure(schedule,
                           "the cluster has no UUID yet; upgrade all nodes, and check with datacake acceptors "
                           "that the cluster has voters");
        return;
    }
    if (schedule->settings.owner[0] != '\0' && strcmp(schedule->settings.owner, schedule->uuid) != 0) {
        if (!is_resting)
            report_failure(schedule, "backup-to was stored before a restore or a recovery, so this cluster may be a "
                                     "copy; to resume the backups, run: datacake config set backup-to LOCATION");
        return;
    }
    const bool is_available = !is_resting && !atomic_load(&schedule->http->is_backing_up);
    publish_role(schedule, is_available ? ROLE_AVAILABLE : ROLE_UNAVAILABLE);
    if (has_turn(schedule) && is_available && !is_in_this_interval(schedule, schedule->status.latest_s)) {
        publish_role(schedule, ROLE_BUSY);
        pause_for(schedule, ANNOUNCE_MS);
        if (has_turn(schedule))
            visit_location(schedule, true);
    } else if (is_available && !schedule->has_listed) {
        visit_location(schedule, false); /* Wrong credentials then show at the start, and not when the turn comes. */
    }
}

static void *run_schedule(void *arg)
{
    backup_schedule_t *schedule = arg;
    for (; !is_stopping(schedule); pause_for(schedule, TICK_MS))
        run_tick(schedule);
    return NULL;
}

/* ---- Starting and stopping --------------------------------------------------------------------------------------- */

int backup_schedule_set(http_t *http, const backup_settings_t *settings, backup_schedule_t **schedule)
{
    backup_schedule_t *own = *schedule;
    if (own == NULL && settings->path[0] == '\0')
        return 0;
    if (own == NULL && (own = calloc(1, sizeof *own)) == NULL)
        return CAKE_ENOMEM;
    pthread_mutex_lock(&http->lock);
    if (strcmp(own->wanted.path, settings->path) != 0)
        atomic_store(&http->backups.since_ms, monotonic_ms());
    own->wanted = *settings;
    pthread_mutex_unlock(&http->lock);
    atomic_store(&http->backups.interval_s, settings->path[0] == '\0' ? 0 : settings->interval_s);
    if (*schedule != NULL)
        return 0;
    own->http = http;
    if (pthread_create(&own->thread, NULL, run_schedule, own) != 0) {
        free(own);
        return CAKE_ENOMEM;
    }
    *schedule = own;
    return 0;
}

/* Nothing can interrupt a call into a network file system that hangs. The data is closed by now, so the process exits
 * without the thread. */
void backup_schedule_stop(backup_schedule_t *schedule)
{
    if (schedule == NULL)
        return;
    const struct timespec deadline = {.tv_sec = (time_t)now_s() + STOP_WAIT_S};
    if (pthread_timedjoin_np(schedule->thread, NULL, &deadline) != 0) {
        log_line(schedule->http->options.log, CAKE_LOG_ERROR,
                 "exiting although %s does not respond; check that storage", schedule->wanted.path);
        output_end();
        _exit(EXIT_OTHER);
    }
    free(schedule);
}
