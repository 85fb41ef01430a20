#include "server/admin/settings_change.h"

#include "backup/catalog.h"
#include "common/json_fields.h"
#include "conversion/record.h"
#include "resp/server/for_server.h"
#include "server/admin/collect.h"

#include <assert.h>
#include <stdio.h>

#define PATIENCE_MS 20000u /* A change waits this long for the checks of the nodes. */
#define PAUSE_NS    50000000

typedef struct {
    http_t *http;
    const cluster_setting_t *setting;
    const char *value;
    char *why;
    uint64_t deadline_ms;
    const mode_step_t *step;  /* The pointer may be NULL. */
    credential_t credential;  /* The credential belongs to a new password. */
    stored_settings_t stored; /* These are the newest values, which the change edits. */
    bool has_next_step;       /* The end of a rotation needs two writes. */
} change_t;

static int refuse(const change_t *change, int err, const char *format, ...) __attribute__((format(printf, 3, 4)));

static int refuse(const change_t *change, int err, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    (void)vsnprintf(change->why, ARGS_MESSAGE_MAX, format, list);
    va_end(list);
    return err;
}

static bool is_late(void *arg)
{
    const change_t *change = arg;
    return monotonic_ms() >= change->deadline_ms || atomic_load(&change->http->is_stopping);
}

static bool ends_rotation(const change_t *change)
{
    return change->setting->kind == CAKE__FLAG_PREVIOUS_PASSWORD;
}

/* Both passwords are stored under one name. */
static const char *stored_name(const change_t *change)
{
    return ends_rotation(change) ? PASSWORD_SETTING : change->setting->name;
}

/* ---- Editing ----------------------------------------------------------------------------------------------------- */

/* Naming the previous password again turns the rotation around. */
static int add_password(const change_t *change, password_ring_t *ring)
{
    const int index = ring_find(ring, &change->credential);
    if (index < 0 && ring->count == RING_MAX)
        return refuse(change, CAKE_ECONFLICT,
                      "two passwords are valid already; end that rotation first with: datacake config unset "
                      "previous-" PASSWORD_SETTING);
    if (index < 0)
        ring->credentials[ring->count++] = change->credential;
    ring->previous = ring->count == RING_MAX && index == 0;
    return 0;
}

/* All nodes must encrypt with the new key before any node rejects the previous one. */
static void retire_password(change_t *change, password_ring_t *ring)
{
    change->has_next_step = ring->count == RING_MAX && ring->previous == 0;
    if (change->has_next_step)
        *ring = (password_ring_t){RING_MAX, 1, {ring->credentials[1], ring->credentials[0]}};
    else
        *ring = (password_ring_t){1, 0, {ring->credentials[0]}};
}

static int edit_passwords(change_t *change)
{
    const char *current = json_string_value(json_object_get(change->stored.values, PASSWORD_SETTING));
    text_t sealed = TEXT_INIT(0);
    password_ring_t ring;
    int err = 0;
    if (current == NULL && ends_rotation(change))
        return 0;
    (void)node_settings_read_ring(change->http->options.settings, &ring);
    if (current != NULL)
        (void)ring_follow(&ring, current); /* After a lost password, the node's own password starts a new ring. */
    if (ends_rotation(change))
        retire_password(change, &ring);
    else
        err = add_password(change, &ring);
    if (err == 0 && (!ring_seal(&ring, &sealed) ||
                     json_object_set_new(change->stored.values, PASSWORD_SETTING, json_string(sealed.data)) != 0))
        err = CAKE_ENOMEM;
    explicit_bzero(&ring, sizeof ring);
    text_free(&sealed);
    return err;
}

/* A restored copy of the cluster has the same settings, and must not fill the location of the original. */
static int note_backup_owner(const change_t *change)
{
    char uuid[CAKE_UUID_TEXT_MAX];
    (void)json_object_del(change->stored.values, BACKUP_OWNER);
    if (change->value == NULL)
        return 0;
    if (cake_node_cluster_uuid(change->http->options.node, uuid) != 0)
        return refuse(change, CAKE_ENOTJOINED, "the cluster has no UUID yet; run datacake wait, and try again");
    return json_object_set_new(change->stored.values, BACKUP_OWNER, json_string(uuid)) == 0 ? 0 : CAKE_ENOMEM;
}

static bool note_step(const change_t *change)
{
    json_t *values = change->stored.values;
    if (change->setting->kind == CAKE__FLAG_PREFIXES) {
        (void)json_object_del(values, CHECKS_PREFIXES);
        return !change->step->checks_prefixes || json_object_set_new(values, CHECKS_PREFIXES, json_string("yes")) == 0;
    }
    return record_store_mode(values, cluster_setting_db(change->setting), change->step->old_mode) &&
           (!change->step->keeps_groups || json_object_set_new(values, KEEPS_GROUPS, json_string("yes")) == 0);
}

static bool is_preview(const change_t *change)
{
    return change->step != NULL && change->step->is_preview;
}

static int edit_values(change_t *change)
{
    if (change->setting->flag == NULL)
        return edit_passwords(change);
    if (change->step != NULL && !note_step(change))
        return CAKE_ENOMEM;
    const int err = strcmp(change->setting->name, "backup-to") == 0 ? note_backup_owner(change) : 0;
    if (err != 0)
        return err;
    if (change->value != NULL)
        return json_object_set_new(change->stored.values, change->setting->name, json_string(change->value)) == 0
                   ? 0
                   : CAKE_ENOMEM;
    (void)json_object_del(change->stored.values, change->setting->name);
    return 0;
}

/* ---- Checking ---------------------------------------------------------------------------------------------------- */

json_t *settings_serve_check(http_t *http, const json_t *body)
{
    node_settings_t *settings = http->options.settings;
    const cluster_setting_t *setting = cluster_setting_find(text_of(body, "name"));
    const json_t *values = json_object_get(body, "values");
    const char *sealed = json_string_value(json_object_get(values, PASSWORD_SETTING));
    char why[ARGS_MESSAGE_MAX] = "its version does not know this setting; finish the upgrade first";
    password_ring_t ring;
    const uint64_t revision = node_settings_read_ring(settings, &ring);
    bool is_fit = false;
    if (setting != NULL && setting->flag != NULL) {
        is_fit = settings->check(settings->arg, setting, values, is_so(body, "is_preview"), why);
    } else if (setting != NULL && settings->has_fixed_password) {
        (void)snprintf(why, sizeof why,
                       "its aclfile or user line gives the user default a password; replace that password with nopass, "
                       "so that " PASSWORD_SETTING " applies, and restart the node");
    } else if (setting != NULL) {
        is_fit = ring.count == 0 || sealed == NULL || ring_follow(&ring, sealed);
        (void)snprintf(why, sizeof why, "it has another password; restart it with the current " PASSWORD_SETTING);
    }
    explicit_bzero(&ring, sizeof ring);
    const char *problem = is_utf8(why, strlen(why)) ? why : "see its flags";
    return json_pack("{s:I,s:s*}", "revision", (json_int_t)revision, "problem", is_fit ? NULL : problem);
}

/* Every server publishes this name from its start on. A server of version 0.4.0 does not, and passes for a program. */
static bool is_program(cake_node_t *node, uint16_t node_id)
{
    return cake_node_published(node, node_id, CAKE__SETTINGS_SERVER, NULL, &(size_t){0}) == CAKE_ENOTFOUND;
}

/* Names the mode of a value as cake__redis_published_mode does. */
static const char *name_mode(const char *value)
{
    if (strncmp(value, "consistent", strlen("consistent")) == 0)
        return strstr(value, ",sharded") != NULL ? "consistent,sharded" : "consistent";
    return strncmp(value, "strong", strlen("strong")) == 0 ? "strong" : "data";
}

/* The Redis port of a program keeps the modes of its options, and would stop serving beside another mode. */
static int judge_program(const change_t *change, uint16_t node_id)
{
    const http_options_t *options = &change->http->options;
    if (change->setting->kind != CAKE__FLAG_DATABASE || !is_program(options->node, node_id))
        return 0;
    const unsigned db = cluster_setting_db(change->setting);
    const char *served = cake__redis_published_mode(options->node, node_id, db);
    text_t value = TEXT_INIT(0);
    if (change->value != NULL)
        text_add(&value, change->value);
    else
        (void)cluster_setting_read(change->setting, options->settings->flags, &value);
    const bool differs = served != NULL && value.len > 0 && strcmp(served, name_mode(value.data)) != 0;
    int err = value.failed ? CAKE_ENOMEM : 0;
    text_free(&value);
    if (err == 0 && differs) /* The node may be an old server, which needs an upgrade instead of other options. */
        err = cake__cluster_settings_check_versions(options->settings->replica, change->why);
    if (err != 0 || !differs)
        return err;
    return refuse(change, CAKE_ECONFLICT,
                  "node %u is a program whose options give database %u the mode %s, so nothing has changed; first "
                  "restart that program with the new mode, or without that database",
                  node_id, db, served);
}

/* Returns CAKE_EBUSY if the node may still pass. A node that misses the end of a rotation could not return. A node
 * without the check is starting, is a program, or runs an old version, and the write refuses the last case. */
static int judge_node(const change_t *change, const survey_node_t *node)
{
    const unsigned id = node->member.node_id;
    const http_options_t *options = &change->http->options;
    char published;
    size_t len = sizeof published;
    const bool needs_key =
        ends_rotation(change) &&
        (options->settings->has_derived_key ||
         cake_node_published(options->node, node->member.node_id, HAS_PASSWORD_PUBLISHED, &published, &len) == 0);
    if (node->outcome == SURVEY_DOWN && ends_rotation(change))
        return refuse(change, CAKE_ENOTENOUGHNODES,
                      "node %u is down, and would be locked out; start it, or remove it with: datacake forget %u", id,
                      id);
    if (node->outcome == SURVEY_DOWN)
        return 0;
    if (node->outcome == SURVEY_UNSUPPORTED && !needs_key)
        return judge_program(change, node->member.node_id);
    if (node->outcome != SURVEY_RECEIVED)
        return refuse(change, CAKE_EBUSY,
                      "node %u has not checked the change, so it was not made; run: datacake doctor", id);
    if (change->setting->flag == NULL && (uint64_t)number_of(node->report, "revision") < change->stored.revision)
        return refuse(change, CAKE_EBUSY, "node %u has not applied the previous change; check its log and its disk",
                      id);
    if (json_object_get(node->report, "problem") != NULL)
        return refuse(change, CAKE_EINVAL, "node %u refuses the change: %s", id, text_of(node->report, "problem"));
    return 0;
}

static int check_nodes(change_t *change)
{
    json_t *body = json_pack("{s:s,s:O,s:b}", "name", change->setting->name, "values", change->stored.values,
                             "is_preview", is_preview(change));
    int err = body == NULL ? CAKE_ENOMEM : CAKE_EBUSY;
    for (bool is_first = true; err == CAKE_EBUSY && (is_first || !is_late(change)); is_first = false) {
        survey_t survey;
        if (!is_first)
            nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
        err = survey_ask(change->http, SETTINGS_CHECK_PATH, body, settings_serve_check, &survey);
        for (size_t i = 0; err == 0 && i < survey.count; i++)
            err = judge_node(change, &survey.nodes[i]);
        survey_free(&survey);
    }
    json_decref(body);
    return err;
}

/* The nodes only check their credentials, because a request to S3 can take longer than they have. */
static int check_bucket(change_t *change)
{
    location_t location;
    catalog_t catalog = {0};
    int status = location_open(&location, change->value);
    location.is_canceled = is_late;
    location.arg = change;
    if (status == 0)
        status = catalog_list(&location, &catalog);
    catalog_free(&catalog);
    location_close(&location);
    change->deadline_ms = monotonic_ms() + PATIENCE_MS;
    return status == 0 ? 0 : refuse(change, CAKE_EINVAL, "cannot use %s: %s", change->value, location.message);
}

static int check_password(change_t *change)
{
    const bool is_set = change->value != NULL;
    if (change->http->options.settings->own == NULL)
        return refuse(change, CAKE_ECONFLICT,
                      "this node was started without " PASSWORD_SETTING "; to change the password of another user, use "
                      "ACL SETUSER or datacake user");
    if (is_set == ends_rotation(change))
        return refuse(change, CAKE_EINVAL,
                      "to change the password, set " PASSWORD_SETTING ", and later unset previous-" PASSWORD_SETTING);
    if (is_set && (*change->value == '\0' || strlen(change->value) > CAKE_PASSWORD_MAX))
        return refuse(change, CAKE_EINVAL, "a password must have 1 to %u bytes", CAKE_PASSWORD_MAX);
    return !is_set || credential_derive(change->value, &change->credential) ? 0 : CAKE_ENOMEM;
}

static int check_value(change_t *change)
{
    const cluster_setting_t *setting = change->setting;
    if (setting->flag == NULL)
        return check_password(change);
    if (change->value == NULL)
        return 0;
    if (!cluster_setting_applies(setting, change->http->options.settings->flags))
        return refuse(change, CAKE_ECONFLICT, "%s belongs to the Redis port, and this node has none", setting->name);
    if (strcmp(setting->name, "backup-to") != 0 || *change->value == '\0' || *change->value == '/')
        return 0;
    return location_is_url(change->value)
               ? check_bucket(change)
               : refuse(change, CAKE_EINVAL, "backup-to must be an absolute path or s3://BUCKET/PREFIX");
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

static int write_values(const change_t *change)
{
    char why[CAKE__CLUSTER_SETTINGS_WHY_TEXT];
    text_t body = TEXT_INIT(0);
    text_json(&body, change->stored.values);
    const cake__settings_copy_t next = {change->stored.revision, {body.data, body.len}};
    const int err =
        body.failed ? CAKE_ENOMEM : cake__cluster_settings_write(change->http->options.settings->replica, next, why);
    if (err != 0 && !body.failed)
        (void)refuse(change, err, "%s", why);
    text_free(&body);
    return err;
}

/* Sealed passwords cannot be compared with the wanted password, so any other value is a concurrent change. */
static bool is_contested(const change_t *change, const char *seen, const char *current)
{
    const char *wanted = change->setting->flag != NULL ? change->value : seen;
    return cake__setting_is_contested(stored_name(change), seen, current, wanted, change->why);
}

/* `expected` has the setting's value as the change last saw or wrote it, and is empty before the first attempt. Sets
 * *must_repeat after a conflict about another setting, and before the second step of a change. */
static int attempt_change(change_t *change, json_t *expected, bool *must_repeat)
{
    *must_repeat = false;
    int err =
        cake__cluster_settings_read(change->http->options.settings->replica, stored_settings_decode, &change->stored);
    if (err != 0)
        return err;
    json_t *current = json_object_get(change->stored.values, stored_name(change));
    current = current != NULL ? current : json_null();
    if (json_array_size(expected) > 0 &&
        is_contested(change, json_string_value(json_array_get(expected, 0)), json_string_value(current)))
        return CAKE_ECONFLICT;
    json_array_clear(expected);
    err = json_array_append(expected, current) == 0 ? edit_values(change) : CAKE_ENOMEM;
    if (err == 0)
        err = check_nodes(change);
    if (err != 0 || is_preview(change))
        return err;
    err = write_values(change);
    if (err == 0 && change->has_next_step)
        (void)json_array_set(expected, 0, json_object_get(change->stored.values, stored_name(change)));
    *must_repeat = err == CAKE_ECONFLICT ? !is_late(change) : err == 0 && change->has_next_step;
    return err;
}

int settings_change(http_t *http, const cluster_setting_t *setting, const char *value, char why[ARGS_MESSAGE_MAX])
{
    return settings_change_step(http, setting, value, NULL, why);
}

int settings_change_step(http_t *http, const cluster_setting_t *setting, const char *value, const mode_step_t *step,
                         char why[ARGS_MESSAGE_MAX])
{
    assert(setting->kind != CAKE__FLAG_DATASET);
    change_t change = {http, setting, value, why, monotonic_ms() + PATIENCE_MS, step};
    json_t *expected = step == NULL ? json_array() : json_pack("[O?]", step->expected);
    int err = expected == NULL ? CAKE_ENOMEM : check_value(&change);
    for (bool must_repeat = err == 0; must_repeat;) {
        why[0] = '\0';
        err = attempt_change(&change, expected, &must_repeat);
    }
    json_decref(expected);
    json_decref(change.stored.values);
    explicit_bzero(&change.credential, sizeof change.credential);
    return err;
}
