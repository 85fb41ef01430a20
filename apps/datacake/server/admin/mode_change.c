#include "server/admin/mode_change.h"

#include "conversion/prefixes.h"
#include "conversion/record.h"
#include "server/admin/collect.h"
#include "server/admin/diagnosis.h"
#include "server/admin/settings_change.h"

#include <stdio.h>

#define VOTERS_MS       30000u /* A change waits this long for the voters of a new group. */
#define PAUSE_NS        50000000
#define KEYSPACE_OPTION ",keyspace="

/* A mode keeps its keys in one of these places. */
typedef enum home { HOME_NONE, HOME_STORE, HOME_REGISTERS, HOME_DATASET } home_t;

typedef struct db_mode {
    home_t home;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
} db_mode_t;

typedef struct db_change {
    http_t *http;
    const cluster_setting_t *setting;
    unsigned db;
    json_t *stored;   /* The change has last seen or written this value of the setting. NULL means none. */
    bool can_go_back; /* The database had no unfinished conversion before the change. */
    bool has_changed; /* The database is no longer as the change has found it. */
    bool has_failed;  /* A conversion has failed, for the reason in `why`. */
    int64_t moved_keys;
    char *why;
} db_change_t;

/* ---- Conversions ------------------------------------------------------------------------------------------------- */

static int take_survey(void *http, survey_t *survey)
{
    return survey_take(http, survey);
}

static conversion_host_t host_of(http_t *http)
{
    return (conversion_host_t){&http->options, &http->is_stopping, take_survey, http};
}

static const cluster_setting_t *setting_of(unsigned db)
{
    char name[16];
    (void)snprintf(name, sizeof name, "db.%u", db);
    return cluster_setting_find(name);
}

/* Without this step, a node that joins later would wait for the keys forever. */
static bool forget_old_mode(http_t *http, unsigned db, problem_t *problem)
{
    char why[ARGS_MESSAGE_MAX] = "";
    if (record_stored_mode(http->options.modes, db) == NULL)
        return true;
    json_t *stored = node_settings_find_stored(http->options.settings, setting_of(db)->name);
    const int err = settings_change_database(http, setting_of(db), json_string_value(stored),
                                             &(database_step_t){.expected = stored}, why);
    json_decref(stored);
    return err == 0 || problem_set(problem, PROBLEM_FATAL, "the keys have moved, but the settings do not say so: %s",
                                   why[0] != '\0' ? why : cake_strerror(err));
}

bool mode_change_convert(http_t *http, const conversion_request_t *request, conversion_result_t *result)
{
    const char *direction = request->is_to_consistent ? "from" : "to";
    const conversion_host_t host = host_of(http);
    log_line(http->options.log, CAKE_LOG_INFO, "converting Redis database %u %s mode %s", request->db, direction,
             request->mode);
    const bool has_moved = conversion_run(&host, request, result);
    const bool has_succeeded =
        has_moved && (!request->is_to_consistent || forget_old_mode(http, request->db, &result->problem));
    result->is_unfinished |= has_moved && !has_succeeded;
    if (has_succeeded)
        log_line(http->options.log, CAKE_LOG_INFO, "converted %llu keys of Redis database %u %s mode %s",
                 (unsigned long long)result->copied, request->db, direction, request->mode);
    else
        log_line(http->options.log, CAKE_LOG_WARN, "the conversion of Redis database %u failed: %s", request->db,
                 result->problem.message);
    return has_succeeded;
}

/* ---- Modes ------------------------------------------------------------------------------------------------------- */

static home_t home_of(const char *value)
{
    const size_t len = strcspn(value, ",");
    if (len == 0)
        return HOME_NONE;
    if (strncmp(value, "consistent", len) == 0)
        return HOME_DATASET;
    return strncmp(value, "strong", len) == 0 ? HOME_REGISTERS : HOME_STORE;
}

static const char *mode_of(home_t home)
{
    return home == HOME_REGISTERS ? "strong" : home == HOME_STORE ? "data" : NULL;
}

/* The value has passed the check of the nodes. */
static db_mode_t read_mode(unsigned db, const char *value)
{
    db_mode_t mode = {home_of(value)};
    (void)snprintf(mode.keyspace, sizeof mode.keyspace, "redis-%u", db);
    for (const char *name = value; (name = strstr(name, KEYSPACE_OPTION)) != NULL;) {
        name += strlen(KEYSPACE_OPTION);
        (void)snprintf(mode.keyspace, sizeof mode.keyspace, "%.*s", (int)strcspn(name, ","), name);
    }
    return mode;
}

static db_mode_t running_mode(const db_change_t *change)
{
    const redis_modes_t *modes = change->http->options.redis_modes;
    const cake_redis_db_t *db = redis_modes_find(modes, change->db);
    db_mode_t mode = {db == NULL ? HOME_NONE : home_of(redis_modes_name(modes, db))};
    (void)snprintf(mode.keyspace, sizeof mode.keyspace, "%s", db == NULL ? "" : db->keyspace);
    return mode;
}

/* Appends the value that applies on this node if `stored` is the stored value. */
static const char *read_effective(const http_t *http, const cluster_setting_t *setting, const char *stored, text_t *out)
{
    if (stored != NULL)
        text_add(out, stored);
    else
        (void)cluster_setting_read(setting, http->options.settings->flags, out);
    return out->failed ? NULL : out->len == 0 ? "" : out->data;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

static int refuse(db_change_t *change, const problem_t *problem)
{
    (void)snprintf(change->why, ARGS_MESSAGE_MAX, "%.400s", problem->message);
    change->has_failed = true;
    return CAKE_ECONFLICT;
}

static int store_value(db_change_t *change, const char *value, database_step_t step)
{
    json_t *next = value == NULL ? NULL : json_string(value);
    step.expected = change->stored;
    const int err = value != NULL && next == NULL
                        ? CAKE_ENOMEM
                        : settings_change_database(change->http, change->setting, value, &step, change->why);
    const bool is_stored = err == 0 && !step.is_preview;
    json_decref(is_stored ? change->stored : next);
    change->stored = is_stored ? next : change->stored;
    change->has_changed |= is_stored;
    return err;
}

/* A conversion finds the keys of the other mode in the keyspace of the consistent database. */
static int store_consistent(db_change_t *change, const char *keyspace, home_t from)
{
    char value[CAKE_KEYSPACE_NAME_MAX + 32];
    const bool is_default = strcmp(keyspace, read_mode(change->db, "").keyspace) == 0;
    (void)snprintf(value, sizeof value, "consistent%s%s", is_default ? "" : KEYSPACE_OPTION,
                   is_default ? "" : keyspace);
    return store_value(change, value, (database_step_t){.old_mode = mode_of(from)});
}

static conversion_request_t request_for(const db_change_t *change, bool is_to_consistent, home_t other)
{
    conversion_request_t request = {change->db, is_to_consistent, .may_cancel = true};
    (void)snprintf(request.mode, sizeof request.mode, "%s", mode_of(other));
    return request;
}

static int convert(db_change_t *change, bool is_to_consistent, home_t other)
{
    const conversion_request_t request = request_for(change, is_to_consistent, other);
    conversion_result_t result = {0};
    const bool has_succeeded = mode_change_convert(change->http, &request, &result);
    change->has_changed |= has_succeeded || result.is_unfinished;
    change->moved_keys = (int64_t)result.copied;
    return has_succeeded ? 0 : refuse(change, &result.problem);
}

static int enter_dataset(db_change_t *change, const db_mode_t *current, const db_mode_t *target)
{
    const conversion_host_t host = host_of(change->http);
    problem_t problem;
    if (current->home == HOME_NONE)
        return store_consistent(change, target->keyspace, HOME_NONE);
    const conversion_request_t request = request_for(change, true, current->home);
    return conversion_check(&host, &request, &problem) ? store_consistent(change, current->keyspace, current->home)
                                                       : refuse(change, &problem);
}

static void note_leader(const cake_groups_report_t *report, void *has_voters)
{
    const cake_group_state_t *state = report->replica;
    if (state == NULL || strcmp(state->name, CAKE_REDIS_GROUP) != 0 || state->leader != report->node_id)
        return;
    bool is_complete = !state->lacks_voters;
    for (size_t i = 0; i < state->member_count; i++)
        is_complete &= state->members[i].is_voter;
    *(bool *)has_voters = is_complete;
}

/* One node creates the group alone. Its disk must not have the only copy of the keys when the old ones are deleted. */
static int await_voters(db_change_t *change)
{
    const uint64_t deadline_ms = monotonic_ms() + VOTERS_MS;
    bool has_voters = false;
    problem_t problem;
    while (cake_groups_inspect(change->http->options.node, CAKE_REDIS_GROUP, note_leader, &has_voters) == 0 &&
           !has_voters && monotonic_ms() < deadline_ms && !atomic_load(&change->http->is_stopping))
        nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    if (has_voters)
        return 0;
    problem_set(&problem, PROBLEM_FATAL, "the consistent databases do not have all their voters; see datacake groups");
    return refuse(change, &problem);
}

/* Moves any keys that are missing into the dataset, unless they are already where the target wants them. */
static int complete_dataset(db_change_t *change, const db_mode_t *target, bool was_consistent)
{
    const conversion_host_t host = host_of(change->http);
    unfinished_conversion_t unfinished;
    problem_t problem;
    if (!conversion_find_unfinished(&host, change->db, &unfinished, &problem))
        return refuse(change, &problem);
    if (unfinished.mode == NULL)
        return 0;
    change->can_go_back &= !was_consistent;
    change->has_changed = true;
    const home_t other = home_of(unfinished.mode);
    const bool stays = other == target->home && strcmp(running_mode(change).keyspace, target->keyspace) == 0;
    if (stays && unfinished.can_end_outside)
        return 0;
    const int err = stays ? 0 : await_voters(change);
    return err != 0 ? err : convert(change, true, other);
}

static int leave_dataset(db_change_t *change, const db_mode_t *target)
{
    const bool has_keyspace = strcmp(running_mode(change).keyspace, target->keyspace) == 0;
    const int err = has_keyspace ? 0 : store_consistent(change, target->keyspace, HOME_NONE);
    return err != 0 ? err : convert(change, false, target->home);
}

static int move_keys(db_change_t *change, const db_mode_t *current, const db_mode_t *target)
{
    int err = current->home == HOME_DATASET ? 0 : enter_dataset(change, current, target);
    if (err == 0)
        err = complete_dataset(change, target, current->home == HOME_DATASET);
    return err != 0 || target->home == HOME_DATASET ? err : leave_dataset(change, target);
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static int check_unsharded(db_change_t *change)
{
    text_t text = TEXT_INIT(0);
    const char *value = read_effective(change->http, change->setting, json_string_value(change->stored), &text);
    const int err = value == NULL ? CAKE_ENOMEM : strstr(value, ",sharded") != NULL ? CAKE_ECONFLICT : 0;
    if (err == CAKE_ECONFLICT)
        (void)snprintf(change->why, ARGS_MESSAGE_MAX,
                       "database %u is sharded; first run: datacake config set db.%u consistent", change->db,
                       change->db);
    text_free(&text);
    return err;
}

static int change_to(db_change_t *change, const char *value)
{
    text_t text = TEXT_INIT(0);
    const char *effective = read_effective(change->http, change->setting, value, &text);
    const db_mode_t current = running_mode(change), target = read_mode(change->db, effective == NULL ? "" : effective);
    text_free(&text);
    const bool leaves = current.home == HOME_DATASET && target.home != HOME_DATASET;
    const bool moves = target.home == HOME_DATASET ||
                       (target.home != HOME_NONE && current.home != HOME_NONE && current.home != target.home);
    int err = effective == NULL ? CAKE_ENOMEM : leaves ? check_unsharded(change) : 0;
    if (err == 0 && moves)
        err = store_value(change, value, (database_step_t){.is_preview = true, .keeps_groups = leaves});
    if (err == 0 && moves)
        err = move_keys(change, &current, &target);
    const bool keeps_groups = running_mode(change).home == HOME_DATASET && target.home != HOME_DATASET;
    return err != 0 ? err : store_value(change, value, (database_step_t){.keeps_groups = keeps_groups});
}

/* Completes the message about a failed conversion. */
static void go_back(db_change_t *change, const char *value)
{
    char ignored[ARGS_MESSAGE_MAX], *why = change->why;
    const size_t len = strlen(why);
    change->why = ignored;
    const bool is_back = !change->has_changed || (change->can_go_back && change_to(change, value) == 0);
    (void)snprintf(why + len, ARGS_MESSAGE_MAX - len, "; %s",
                   is_back ? "nothing was changed"
                           : "no key is lost, but the database may reject commands until you repeat the command, or "
                             "set the previous mode");
}

int mode_change_run(http_t *http, const cluster_setting_t *setting, const char *value, int64_t *moved_keys,
                    char why[ARGS_MESSAGE_MAX])
{
    atomic_bool *is_converting = &http->options.diagnosis->is_converting;
    if (http->options.redis == NULL)
        return settings_change(http, setting, value, why);
    while (atomic_exchange(is_converting, true)) {
        if (atomic_load(&http->is_stopping))
            return CAKE_ECLOSED;
        nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    }
    json_t *before = node_settings_find_stored(http->options.settings, setting->name);
    db_change_t change = {
        http, setting, cluster_setting_db(setting), json_incref(before), .can_go_back = true, .moved_keys = *moved_keys,
        why};
    const int err = change_to(&change, value);
    *moved_keys = change.moved_keys;
    if (change.has_failed)
        go_back(&change, json_string_value(before));
    json_decref(change.stored);
    json_decref(before);
    atomic_store(is_converting, false);
    return err;
}

int mode_change_set_prefixes(http_t *http, const cluster_setting_t *setting, const char *value,
                             char why[ARGS_MESSAGE_MAX])
{
    const conversion_host_t host = host_of(http);
    text_t text = TEXT_INIT(0);
    problem_t problem;
    const char *prefixes = read_effective(http, setting, value, &text);
    const bool is_fit = prefixes == NULL ? problem_no_memory(&problem) : prefixes_check(&host, prefixes, &problem);
    text_free(&text);
    if (is_fit)
        return settings_change(http, setting, value, why);
    (void)snprintf(why, ARGS_MESSAGE_MAX, "%.500s", problem.message);
    return CAKE_ECONFLICT;
}
