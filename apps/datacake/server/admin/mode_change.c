#include "server/admin/mode_change.h"

#include "common/json_fields.h"
#include "conversion/prefixes.h"
#include "conversion/reader.h"
#include "conversion/record.h"
#include "conversion/unsharding.h"
#include "server/admin/collect.h"
#include "server/admin/diagnosis.h"
#include "server/admin/settings_change.h"

#include <stdio.h>

#define VOTERS_MS       30000u  /* A change waits this long for the voters of a new group. */
#define CONVERSION_MS   600000u /* A change waits this long for the end of another conversion. */
#define SURVEY_PAUSE_NS 250000000
#define PAUSE_NS        50000000
#define KEYSPACE_OPTION ",keyspace="

typedef struct db_mode {
    key_storage_t storage;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
} db_mode_t;

typedef struct db_change {
    http_t *http;
    const cluster_setting_t *setting;
    unsigned db;
    json_t *stored;   /* The change has last seen or written this value of the setting. NULL means none. */
    bool can_go_back; /* The database had no unfinished conversion before the change. */
    bool has_changed; /* The database is no longer as the change has found it. */
    bool has_lock;    /* The change has set is_converting, which lets a node run only one conversion at a time. */
    bool is_closed;   /* The dataset has all keys, and stays closed to clients for the conversion that follows. */
    bool has_failed;  /* A check or a conversion has failed, for the reason in `why`. */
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
    const int err =
        settings_change_step(http, setting_of(db), json_string_value(stored), &(mode_step_t){.expected = stored}, why);
    json_decref(stored);
    if (err != 0)
        (void)snprintf(problem->message, sizeof problem->message,
                       "the keys have moved, but the last step of the change has failed: %.500s",
                       why[0] != '\0' ? why : cake_strerror(err));
    return err == 0;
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

static key_storage_t storage_of(const char *value)
{
    const size_t len = strcspn(value, ",");
    if (len == 0)
        return STORAGE_NONE;
    if (strncmp(value, "consistent", len) == 0)
        return STORAGE_DATASET;
    return strncmp(value, "strong", len) == 0 ? STORAGE_REGISTERS : STORAGE_STORE;
}

static const char *mode_of(key_storage_t storage)
{
    return storage == STORAGE_REGISTERS ? "strong" : storage == STORAGE_STORE ? "data" : NULL;
}

static bool is_default_keyspace(unsigned db, const char *keyspace)
{
    char name[CAKE_KEYSPACE_NAME_MAX + 1];
    return strcmp(keyspace, redis_default_keyspace(db, name)) == 0;
}

/* The result means nothing unless the value passes the check of the nodes. */
static db_mode_t read_mode(unsigned db, const char *value)
{
    db_mode_t mode = {storage_of(value)};
    (void)redis_default_keyspace(db, mode.keyspace);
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
    db_mode_t mode = {running_storage(modes, db)};
    (void)snprintf(mode.keyspace, sizeof mode.keyspace, "%s", db == NULL ? "" : db->keyspace);
    return mode;
}

/* Returns the value that applies on this node if `stored` is the stored value, or NULL if there is no memory. */
static const char *read_effective(const http_t *http, const cluster_setting_t *setting, const char *stored, text_t *out)
{
    if (stored != NULL)
        text_add(out, stored);
    else
        (void)cluster_setting_read(setting, http->options.settings->flags, out);
    return out->failed ? NULL : out->len == 0 ? "" : out->data;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

static int refuse(db_change_t *change, const char *reason)
{
    (void)snprintf(change->why, ARGS_MESSAGE_MAX, "%.400s", reason);
    change->has_failed = true;
    return CAKE_ECONFLICT;
}

/* The other nodes start no conversion while the report of this node shows the lock. */
static int take_lock(db_change_t *change)
{
    change->has_lock = change->has_lock || !atomic_exchange(&change->http->options.diagnosis->is_converting, true);
    return change->has_lock ? 0 : refuse(change, "this node has just begun another conversion; try again");
}

static int store_value(db_change_t *change, const char *value, mode_step_t step)
{
    json_t *next = value == NULL ? NULL : json_string(value);
    step.expected = change->stored;
    const int err = value != NULL && next == NULL
                        ? CAKE_ENOMEM
                        : settings_change_step(change->http, change->setting, value, &step, change->why);
    const bool is_stored = err == 0 && !step.is_preview;
    json_decref(is_stored ? change->stored : next);
    change->stored = is_stored ? next : change->stored;
    change->has_changed |= is_stored;
    return err;
}

/* A conversion finds the keys of the other mode in the keyspace of the consistent database. */
static int store_consistent(db_change_t *change, const char *keyspace, key_storage_t from)
{
    char value[CAKE_KEYSPACE_NAME_MAX + 32];
    const bool is_default = is_default_keyspace(change->db, keyspace);
    (void)snprintf(value, sizeof value, "consistent%s%s", is_default ? "" : KEYSPACE_OPTION,
                   is_default ? "" : keyspace);
    return store_value(change, value, (mode_step_t){.old_mode = mode_of(from)});
}

static conversion_request_t request_for(const db_change_t *change, bool is_to_consistent, key_storage_t other)
{
    conversion_request_t request = {change->db, is_to_consistent, .may_take_over = true};
    (void)snprintf(request.mode, sizeof request.mode, "%s", mode_of(other));
    return request;
}

static int convert(db_change_t *change, conversion_request_t request)
{
    conversion_result_t result = {0};
    const int err = take_lock(change);
    if (err != 0)
        return err;
    const bool has_succeeded = mode_change_convert(change->http, &request, &result);
    change->has_changed |= has_succeeded || result.is_unfinished;
    change->is_closed |= has_succeeded && request.stays_closed;
    if (change->can_go_back) /* A conversion that continues another one does not count the earlier keys. */
        change->moved_keys = (int64_t)result.copied;
    return has_succeeded ? 0 : refuse(change, result.problem.message);
}

/* The first consistent database needs its group, and no group can be created while a member is down. The nodes would
 * be unready until then, and could not remove the database again. */
static int check_first_database(db_change_t *change)
{
    survey_t survey = {0};
    int err = change->http->options.redis_modes->consistent_dbs != 0 ? 0 : survey_take(change->http, &survey);
    for (size_t i = 0; err == 0 && i < survey.count; i++) {
        char reason[160];
        (void)snprintf(reason, sizeof reason,
                       "the first consistent database requires all nodes, but node %u is down or does not respond; "
                       "start it, or remove it with datacake forget",
                       survey.nodes[i].member.node_id);
        if (survey.nodes[i].outcome == SURVEY_DOWN || survey.nodes[i].outcome == SURVEY_FAILED)
            err = refuse(change, reason);
    }
    survey_free(&survey);
    return err;
}

static int enter_dataset(db_change_t *change, const db_mode_t *current, const db_mode_t *target)
{
    const conversion_host_t host = host_of(change->http);
    problem_t problem;
    if (current->storage == STORAGE_NONE) {
        const int err = check_first_database(change);
        return err != 0 ? err : store_consistent(change, target->keyspace, STORAGE_NONE);
    }
    const conversion_request_t request = request_for(change, true, current->storage);
    const int err = take_lock(change);
    if (err != 0)
        return err;
    return conversion_check(&host, &request, &problem) ? store_consistent(change, current->keyspace, current->storage)
                                                       : refuse(change, problem.message);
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

/* The group may have started with too few nodes, and must have its voters when the old keys are deleted. */
static int await_voters(db_change_t *change)
{
    const uint64_t deadline_ms = monotonic_ms() + VOTERS_MS;
    bool has_voters = false;
    while (cake_groups_inspect(change->http->options.node, CAKE_REDIS_GROUP, note_leader, &has_voters) == 0 &&
           !has_voters && monotonic_ms() < deadline_ms && !atomic_load(&change->http->is_stopping))
        nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    return has_voters ? 0 : refuse(change, "the consistent databases lack some of their voters; see datacake groups");
}

/* Runs the conversion into the dataset if the keys of a consistent database are still in another storage, because the
 * change has just begun or an earlier change was interrupted. The conversion is skipped if that storage is the target
 * and can keep the keys. For example, a return to data during the copy from data only discards the partial copy. */
static int complete_dataset(db_change_t *change, const db_mode_t *target, bool was_consistent)
{
    const conversion_host_t host = host_of(change->http);
    unfinished_conversion_t unfinished;
    problem_t problem;
    const bool is_known = conversion_find_unfinished(&host, change->db, &unfinished, &problem);
    change->has_changed |= unfinished.mode != NULL;
    change->can_go_back &= unfinished.mode == NULL || !was_consistent;
    if (!is_known)
        return refuse(change, problem.message);
    if (unfinished.mode == NULL || (unfinished.is_closed && change->is_closed))
        return 0;
    const key_storage_t other = storage_of(unfinished.mode);
    const bool stays = other == target->storage && strcmp(running_mode(change).keyspace, target->keyspace) == 0;
    if (stays && unfinished.can_end_outside)
        return 0;
    conversion_request_t request = request_for(change, true, other);
    request.stays_closed = target->storage != STORAGE_DATASET;
    const int err = stays ? 0 : await_voters(change);
    return err != 0 ? err : convert(change, request);
}

static int leave_dataset(db_change_t *change, const db_mode_t *target)
{
    const bool has_keyspace = strcmp(running_mode(change).keyspace, target->keyspace) == 0;
    const int err = has_keyspace ? 0 : store_consistent(change, target->keyspace, STORAGE_NONE);
    return err != 0 ? err : convert(change, request_for(change, false, target->storage));
}

/* The return to the home group takes long, so this function predicts the failures of the conversion that follows. */
static int check_sharded(db_change_t *change, const db_mode_t *target)
{
    const conversion_host_t host = host_of(change->http);
    const conversion_request_t request = request_for(change, false, target->storage);
    problem_t problem;
    const int err = take_lock(change);
    if (err != 0 || (conversion_check(&host, &request, &problem) && unsharding_check(&host, change->db, &problem) &&
                     conversion_check_keys(&host, &request, target->keyspace, &problem)))
        return err;
    return refuse(change, problem.message);
}

/* Turns sharding off, and waits until the keys are in the home group. The layout follows the setting with a delay in
 * both directions, so either of them can show that the database is sharded. */
static int unshard(db_change_t *change, const db_mode_t *current, const db_mode_t *target)
{
    const conversion_host_t host = host_of(change->http);
    text_t text = TEXT_INIT(0);
    const char *value = read_effective(change->http, change->setting, json_string_value(change->stored), &text);
    const bool has_option = value != NULL && strstr(value, ",sharded") != NULL;
    int err = value == NULL ? CAKE_ENOMEM : 0;
    problem_t problem;
    bool is_sharded = false;
    text_free(&text);
    if (err == 0 && !unsharding_is_needed(&host, change->db, &is_sharded, &problem))
        err = refuse(change, problem.message);
    if (err == 0 && is_sharded)
        err = check_sharded(change, target);
    if (err == 0 && has_option)
        err = store_consistent(change, current->keyspace, STORAGE_NONE);
    return err != 0 || unsharding_await(&host, change->db, &problem) ? err : refuse(change, problem.message);
}

static int move_keys(db_change_t *change, const db_mode_t *current, const db_mode_t *target)
{
    int err = 0;
    if (current->storage != STORAGE_DATASET)
        err = enter_dataset(change, current, target);
    else if (target->storage != STORAGE_DATASET)
        err = unshard(change, current, target);
    if (err == 0)
        err = complete_dataset(change, target, current->storage == STORAGE_DATASET);
    return err != 0 || target->storage == STORAGE_DATASET ? err : leave_dataset(change, target);
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

/* A keyspace with a name of its own stays visible to the other interfaces when its database is removed. */
static int check_empty(db_change_t *change, const db_mode_t *current, const db_mode_t *target)
{
    const conversion_host_t host = host_of(change->http);
    const bool is_removed = target->storage == STORAGE_NONE;
    const bool is_named = !is_default_keyspace(change->db, current->keyspace);
    const bool hides = is_removed ? current->storage != STORAGE_STORE || !is_named
                                  : current->storage == target->storage && current->storage != STORAGE_DATASET &&
                                        strcmp(current->keyspace, target->keyspace) != 0;
    bool has_keys = false;
    problem_t problem;
    if (current->storage == STORAGE_NONE || !hides)
        return 0;
    if (!conversion_find_key(&host, change->db, &has_keys, &problem))
        return refuse(change, problem.message);
    (void)snprintf(problem.message, sizeof problem.message,
                   "the change would hide the keys of database %u; %s%s%sdelete them with: datacake drop --db %u",
                   change->db, is_removed ? "" : "keep them by adding " KEYSPACE_OPTION,
                   is_removed ? "" : current->keyspace, is_removed ? "" : ", or ", change->db);
    return has_keys ? refuse(change, problem.message) : 0;
}

static int change_to(db_change_t *change, const char *value)
{
    text_t text = TEXT_INIT(0);
    const char *effective = read_effective(change->http, change->setting, value, &text);
    const db_mode_t current = running_mode(change);
    db_mode_t target = read_mode(change->db, effective == NULL ? "" : effective);
    text_free(&text);
    const bool leaves = current.storage == STORAGE_DATASET && target.storage != STORAGE_DATASET;
    int err = effective == NULL ? CAKE_ENOMEM
                                : store_value(change, value, (mode_step_t){.is_preview = true, .keeps_groups = leaves});
    if (err == 0)
        err = check_empty(change, &current, &target);
    if (leaves && target.storage == STORAGE_NONE) /* The conversion of no keys deletes the records of the mode. */
        target.storage = STORAGE_STORE;
    const bool moves =
        target.storage == STORAGE_DATASET ||
        (target.storage != STORAGE_NONE && current.storage != STORAGE_NONE && current.storage != target.storage);
    if (err == 0 && moves)
        err = move_keys(change, &current, &target);
    const bool keeps_groups = running_mode(change).storage == STORAGE_DATASET && target.storage != STORAGE_DATASET;
    return err != 0 ? err : store_value(change, value, (mode_step_t){.keeps_groups = keeps_groups});
}

/* Returns whether the database is as the change has found it. A write that has failed may be another operator's
 * success, so only a failed conversion is undone. */
static bool go_back(db_change_t *change, const char *value)
{
    char reason[ARGS_MESSAGE_MAX] = "", *why = change->why;
    if (!change->has_changed || !change->has_failed || !change->can_go_back)
        return !change->has_changed;
    change->why = reason;
    const int err = change_to(change, value);
    change->why = why;
    if (err != 0)
        log_line(change->http->options.log, CAKE_LOG_WARN, "Redis database %u could not return to its mode: %s",
                 change->db, reason[0] != '\0' ? reason : cake_strerror(err));
    return err == 0;
}

static void add_consequence(char why[ARGS_MESSAGE_MAX], int err, const char *consequence)
{
    const size_t len = strlen(why);
    (void)snprintf(why + len, ARGS_MESSAGE_MAX - len, "%s; %s", len == 0 ? cake_strerror(err) : "", consequence);
}

/* Sets *node_id to a node that reports a conversion, or to 0. A conversion itself checks the nodes that are down. */
static int find_converting_node(http_t *http, unsigned *node_id)
{
    survey_t survey;
    const int err = survey_take(http, &survey);
    *node_id = 0;
    for (size_t i = 0; err == 0 && i < survey.count; i++) {
        if (is_so(survey_section(&survey.nodes[i], "modes"), "is_converting"))
            *node_id = survey.nodes[i].member.node_id;
    }
    survey_free(&survey);
    return err;
}

/* Waits until no node runs a conversion. The waiting requests leave half of the jobs to the other settings. */
static int await_conversions(http_t *http, const cluster_setting_t *setting, char why[ARGS_MESSAGE_MAX])
{
    if (http->options.redis == NULL) {
        (void)snprintf(why, ARGS_MESSAGE_MAX, "%s belongs to the Redis port, and this node has none", setting->name);
        return CAKE_ECONFLICT;
    }
    const bool may_wait = atomic_load(&http->settings_jobs) <= HTTP_SETTINGS_JOBS_MAX / 2;
    const uint64_t deadline_ms = monotonic_ms() + (may_wait ? CONVERSION_MS : 0);
    for (unsigned node_id; !atomic_load(&http->is_stopping);) {
        const int err = find_converting_node(http, &node_id);
        if (err != 0 || node_id == 0)
            return err;
        if (monotonic_ms() >= deadline_ms) {
            (void)snprintf(why, ARGS_MESSAGE_MAX,
                           "node %u is still running a conversion; repeat the command to keep waiting", node_id);
            return CAKE_EBUSY;
        }
        nanosleep(&(struct timespec){.tv_nsec = SURVEY_PAUSE_NS}, NULL);
    }
    return CAKE_ECLOSED;
}

static db_change_t begin_change(http_t *http, const cluster_setting_t *setting, char why[ARGS_MESSAGE_MAX])
{
    json_t *stored = node_settings_find_stored(http->options.settings, setting->name);
    return (db_change_t){http, setting, .stored = stored, .can_go_back = true, .moved_keys = -1, .why = why};
}

static void end_change(const db_change_t *change)
{
    json_decref(change->stored);
    if (change->has_lock)
        atomic_store(&change->http->options.diagnosis->is_converting, false);
}

int mode_change_run(http_t *http, const cluster_setting_t *setting, const char *value, int64_t *moved_keys,
                    char why[ARGS_MESSAGE_MAX])
{
    int err = await_conversions(http, setting, why);
    if (err != 0)
        return err;
    db_change_t change = begin_change(http, setting, why);
    json_t *before = json_incref(change.stored);
    change.db = cluster_setting_db(setting);
    err = change_to(&change, value);
    *moved_keys = change.moved_keys;
    if (err != 0 && (change.has_failed || change.has_changed))
        add_consequence(why, err,
                        go_back(&change, json_string_value(before))
                            ? "nothing was changed"
                            : "no key is lost, but the database may reject commands until you repeat the command, or "
                              "set the previous mode");
    json_decref(before);
    end_change(&change);
    return err;
}

/* ---- The strong prefixes ----------------------------------------------------------------------------------------- */

static int check_prefixes(db_change_t *change, const char *value)
{
    const conversion_host_t host = host_of(change->http);
    text_t text = TEXT_INIT(0);
    problem_t problem;
    const char *prefixes = read_effective(change->http, change->setting, value, &text);
    const int err = prefixes == NULL                            ? CAKE_ENOMEM
                    : prefixes_check(&host, prefixes, &problem) ? 0
                                                                : refuse(change, problem.message);
    text_free(&text);
    return err;
}

/* The first check spares the clients an interruption in the usual case of a refusal. */
static int change_prefixes(db_change_t *change, const char *value, const char *before)
{
    int err = store_value(change, value, (mode_step_t){.is_preview = true});
    if (err == 0)
        err = take_lock(change);
    if (err == 0)
        err = check_prefixes(change, value);
    if (err == 0)
        err = store_value(change, before, (mode_step_t){.checks_prefixes = true});
    if (err == 0)
        err = check_prefixes(change, value);
    return err != 0 ? err : store_value(change, value, (mode_step_t){0});
}

int mode_change_set_prefixes(http_t *http, const cluster_setting_t *setting, const char *value,
                             char why[ARGS_MESSAGE_MAX])
{
    char ignored[ARGS_MESSAGE_MAX];
    int err = await_conversions(http, setting, why);
    if (err != 0)
        return err;
    db_change_t change = begin_change(http, setting, why);
    json_t *before = json_incref(change.stored);
    err = change_prefixes(&change, value, json_string_value(before));
    change.why = ignored;
    if (err != 0 && change.has_changed && store_value(&change, json_string_value(before), (mode_step_t){0}) != 0)
        add_consequence(why, err, "the databases may reject commands until you repeat the command");
    json_decref(before);
    end_change(&change);
    return err;
}
