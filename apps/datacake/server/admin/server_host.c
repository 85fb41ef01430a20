/* admin/server_host.c implements admin/host.h for the server, which has flags and can change the modes of databases. */
#include "server/admin/server_host.h"

#include "common/json_fields.h"
#include "resp/server/for_server.h"
#include "server/admin/backup_catch_up.h"
#include "server/admin/diagnosis.h"
#include "server/admin/mode_change.h"
#include "server/admin/settings_change.h"

#include <stdio.h>

#include <datacake/shards.h>

/* ---- The report -------------------------------------------------------------------------------------------------- */

/* Every user may read a diagnosis, so the report has only the names of the settings. */
static json_t *report_settings(const http_options_t *options)
{
    json_t *description = node_settings_describe(options->settings, options->redis), *setting;
    json_t *overridden = json_array(), *stored = json_array();
    bool is_rotating = false;
    size_t i;
    json_array_foreach(json_object_get(description, "settings"), i, setting)
    {
        if (json_object_get(setting, "configured") != NULL)
            json_array_append(overridden, json_object_get(setting, "name"));
        if (strcmp(text_of(setting, "source"), "cluster") == 0)
            json_array_append(stored, json_object_get(setting, "name"));
        is_rotating |= strcmp(text_of(setting, "name"), "previous-" PASSWORD_SETTING) == 0;
    }
    json_t *report = json_pack("{s:o,s:o,s:b,s:b}", "stored", stored, "overridden", overridden, "is_rotating",
                               is_rotating, "has_problem", json_object_get(description, "problem") != NULL);
    json_decref(description);
    return report;
}

static json_t *report_configuration(const http_options_t *options)
{
    pthread_mutex_lock(&options->settings->lock);
    json_t *report = json_deep_copy(options->diagnosis->configuration);
    pthread_mutex_unlock(&options->settings->lock);
    return report;
}

static json_t *report(http_t *http)
{
    const http_options_t *options = &http->options;
    return json_pack("{s:o,s:o,s:o}", "configuration", report_configuration(options), "settings",
                     report_settings(options), "modes",
                     record_report(options, atomic_load(&options->diagnosis->is_converting)));
}

/* ---- Settings ---------------------------------------------------------------------------------------------------- */

_Static_assert(ARGS_MESSAGE_MAX == CAKE__SETTINGS_REASON_TEXT, "The library and the server share these buffers.");

static int change_dataset(const http_options_t *options, const char *name, const char *value,
                          char why[ARGS_MESSAGE_MAX])
{
    const int err = options->redis == NULL ? CAKE_ENOTFOUND : cake__redis_set_shared(options->redis, name, value, why);
    if (err != CAKE_ENOTFOUND)
        return err;
    (void)snprintf(why, ARGS_MESSAGE_MAX,
                   "%s belongs to the consistent databases, and this node has none; to create one, run: datacake "
                   "config set db.N consistent",
                   name);
    return CAKE_ECONFLICT;
}

static int change_value(http_t *http, const cluster_setting_t *setting, const char *value, int64_t *moved_keys,
                        char why[ARGS_MESSAGE_MAX])
{
    switch (setting->kind) {
    case CAKE__FLAG_DATASET:
        return change_dataset(&http->options, setting->name, value, why);
    case CAKE__FLAG_DATABASE:
        return mode_change_run(http, setting, value, moved_keys, why);
    case CAKE__FLAG_PREFIXES:
        return mode_change_set_prefixes(http, setting, value, why);
    default:
        return settings_change(http, setting, value, why);
    }
}

static int change_setting(http_t *http, const cake__settings_request_t *request, int64_t *moved_keys,
                          char why[ARGS_MESSAGE_MAX])
{
    const cluster_setting_t *setting = cluster_setting_find(request->name);
    const char *value = request->value;
    if (setting == NULL) {
        (void)snprintf(why, ARGS_MESSAGE_MAX,
                       "the cluster has no setting %.60s; to list its settings, run: datacake config", request->name);
        return CAKE_ENOTFOUND;
    }
    const int err = change_value(http, setting, value, moved_keys, why);
    if (err != 0)
        return err;
    const bool shows_value =
        value != NULL && setting->kind == CAKE__FLAG_DATASET; /* Each node logs the other values. */
    log_line(http->options.log, CAKE_LOG_INFO, "%s has %s the setting %s%s%s", request->author,
             value != NULL ? "set" : "unset", setting->name, shows_value ? " to " : "", shows_value ? value : "");
    return 0;
}

static json_t *describe_settings(http_t *http)
{
    if (http->options.redis != NULL)
        cake__redis_refresh_shared(http->options.redis);
    return node_settings_describe(http->options.settings, http->options.redis);
}

/* ---- Backups ----------------------------------------------------------------------------------------------------- */

static const char *explain_export(backup_job_t *job)
{
    snprintf(job->staging.message, sizeof job->staging.message, "cannot back up the sharded keyspaces: %.1000s",
             job->outcome.message);
    return job->staging.message;
}

static const char *next_chunk(void *arg, uint64_t number, cake_slice_t *chunk)
{
    backup_job_t *job = arg;
    (void)number;
    if (!http_enter(job->http))
        return "the node is stopping; run the backup again later, or back up another node";
    const int err = cake_shard_export_next(job->shards, chunk, &job->outcome);
    http_leave(job->http);
    return err == 0 ? NULL : explain_export(job);
}

/* The snapshot must not name a sharded keyspace that the export lacks. An export checks that itself. */
static int add_shards(backup_job_t *job)
{
    if (job->shards != NULL)
        tar_packer_add_chunks(job->archive, next_chunk, job);
    if (job->shards != NULL || cake_store_shard_count(job->http->options.store, NULL) == 0)
        return 0;
    snprintf(job->staging.message, sizeof job->staging.message,
             "a sharded keyspace was created during the backup; run the backup again");
    return CAKE_ECONFLICT;
}

/* The node catches up (backup_catch_up.h), and a child process then takes the snapshot (backup_staging.h). */
static int take_backup(backup_job_t *job)
{
    const http_t *http = job->http;
    const unsigned deletions = atomic_load(&http->options.modes->deletions);
    int err = cake_shard_export_open(http->options.node, job->staging.is_canceled, job->staging.arg, &job->shards,
                                     &job->outcome);
    if (err != 0)
        (void)explain_export(job);
    if (err == 0)
        err = backup_catch_up(&http->options, &job->staging, job->warnings);
    if (err == 0)
        err = staging_take_snapshot(&job->staging, &job->archive);
    if (err == 0)
        err = add_shards(job);
    cake__datadir_remove_staging(job->staging.data_dir, job->staging.node_id);
    if (err != 0 || deletions == atomic_load(&http->options.modes->deletions))
        return err;
    snprintf(job->staging.message, sizeof job->staging.message,
             "datacake convert has moved keys during the snapshot, which may lack them; run the backup again");
    return CAKE_ECONFLICT;
}

const http_host_t server_host = {.report = report,
                                 .describe_settings = describe_settings,
                                 .change_setting = change_setting,
                                 .take_backup = take_backup,
                                 .convert = mode_change_convert,
                                 .record_change = record_change,
                                 .check_settings = settings_serve_check};
