/* program_host.c implements admin/host.h with the functions of <datacake/instance.h>. */
#include "endpoint/endpoint.h"

#include "common/address.h"
#include "server/metrics/resources.h"

#include <errno.h>

static endpoint_t *endpoint_of(const http_t *http)
{
    return http->options.arg;
}

/* ---- The report -------------------------------------------------------------------------------------------------- */

static void add_port(json_t *ports, const char *name, const char *address, bool is_authenticated, bool is_encrypted)
{
    if (address[0] != '\0' && !address_is_loopback(address))
        json_object_set_new(ports, name,
                            json_pack("{s:s,s:b,s:b}", "address", address, "is_authenticated", is_authenticated,
                                      "is_encrypted", is_encrypted));
}

/* The result has the format of server/configuration.h, so the options have the names of the server's flags. */
static json_t *report_configuration(const http_t *http)
{
    const endpoint_t *endpoint = endpoint_of(http);
    const cake__node_setup_t *node = &endpoint->node;
    cake__cluster_options_t options;
    if (cake__cluster_get_options(http->options.node, &options) != 0)
        return NULL;
    json_t *ports = json_object();
    add_port(ports, "listen", node->listen_address, node->has_cluster_key || node->cert_file != NULL,
             node->has_cluster_key);
    add_port(ports, "http", endpoint->address, http->asks_token, endpoint->cert_file != NULL);
    const char *token = endpoint->address[0] == '\0' ? NULL : http->asks_token ? "set" : "not set";
    return json_pack("{s:{s:o,s:s,s:s*},s:o,s:i,s:i}", "settings", "--max-value-mib",
                     json_sprintf("%zu", options.max_value_bytes >> 20), "--acceptors",
                     options.has_manual_voters ? "manual" : "auto", "--http-token", token, "ports", ports, "seeds",
                     (int)node->seeds, "other_seeds", (int)node->other_seeds);
}

static int add_stored_names(cake__settings_copy_t copy, void *names)
{
    json_t *values = copy.revision == 0 ? NULL : json_loadb(copy.body.data, copy.body.len, 0, NULL);
    for (void *at = json_object_iter(values); at != NULL; at = json_object_iter_next(values, at))
        json_array_append_new(names, json_string(json_object_iter_key(at)));
    json_decref(values);
    return 0;
}

/* cake_instance_list_settings may wait for another node, so a report reads the local copy of the settings itself. The
 * lack of "modes" tells a server that no database can be converted. */
static json_t *report(http_t *http)
{
    json_t *stored = json_array();
    (void)cake__cluster_settings_read(endpoint_of(http)->instance->follower.replica, add_stored_names, stored);
    return json_pack("{s:o,s:{s:o}}", "configuration", report_configuration(http), "settings", "stored", stored);
}

/* ---- Settings ---------------------------------------------------------------------------------------------------- */

static void add_setting(const cake_setting_t *setting, void *list)
{
    json_array_append_new(list, json_pack("{s:s,s:s,s:s}", "name", setting->name, "value", setting->value, "source",
                                          setting->is_stored ? "cluster" : "program"));
}

static json_t *describe_settings(http_t *http)
{
    json_t *list = json_array();
    if (cake_instance_list_settings(&endpoint_of(http)->instance->parts, add_setting, list) == 0)
        return json_pack("{s:o}", "settings", list);
    json_decref(list);
    return NULL;
}

static int change_setting(http_t *http, const cake__settings_request_t *request, int64_t *moved_keys,
                          char why[ARGS_MESSAGE_MAX])
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    const int err =
        cake_instance_set_setting(&endpoint_of(http)->instance->parts, request->name, request->value, &outcome);
    (void)snprintf(why, ARGS_MESSAGE_MAX, "%s", outcome.message);
    if (err == 0)
        log_line(http->options.log, CAKE_LOG_INFO, "%s has %s the setting %s", request->author,
                 request->value != NULL ? "set" : "unset", request->name);
    return err;
}

/* ---- Backups ----------------------------------------------------------------------------------------------------- */

typedef struct staged_backup {
    const staging_t *staging;
    pthread_t thread;
    bool lacks_room;
    char dir[CAKE__DATADIR_STAGING_MAX];
} staged_backup_t;

/* The event loop thread calls this function too, and must not wait for the disk. */
static bool must_stop(void *arg)
{
    staged_backup_t *backup = arg;
    if (pthread_equal(pthread_self(), backup->thread) && staging_lacks_room(backup->dir, 0)) {
        backup->lacks_room = true;
        return true;
    }
    return backup->staging->is_canceled(backup->staging->arg);
}

static const char *read_chunk(void *arg, uint64_t number, cake_slice_t *chunk)
{
    backup_job_t *job = arg;
    char dir[CAKE__DATADIR_STAGING_MAX];
    cake__datadir_find_staging(job->staging.data_dir, job->staging.node_id, dir);
    if (cake__chunks_read_file(dir, number, &job->chunk)) {
        *chunk = (cake_slice_t){job->chunk.data, job->chunk.len};
        return NULL;
    }
    snprintf(job->staging.message, sizeof job->staging.message, "the node cannot read its snapshot: %s",
             strerror(errno));
    return job->staging.message;
}

/* The copy of a built-in backend cannot be interrupted, so the disk must have room for it in advance. */
static int take_backup(backup_job_t *job)
{
    const cake__instance_t *instance = endpoint_of(job->http)->instance;
    staging_t *staging = &job->staging;
    staged_backup_t backup = {.staging = staging, .thread = pthread_self()};
    cake_instance_job_t copy = {.size = sizeof copy, .backup = backup.dir, .is_canceled = must_stop, .arg = &backup};
    cake__datadir_find_staging(staging->data_dir, staging->node_id, backup.dir);
    if (staging_lacks_room(backup.dir, directory_size(instance->directory.store_path)))
        return staging_report_no_room(staging);
    job->keeps_staging = true;
    const int err = cake__instance_stage_backup(instance, &copy, &job->outcome);
    if (err == CAKE_ECANCELED)
        return backup.lacks_room ? staging_report_no_room(staging) : CAKE_ECLOSED;
    if (err != 0 || (job->archive = tar_packer_open(backup.dir)) == NULL) {
        snprintf(staging->message, sizeof staging->message, "the node cannot take a snapshot: %s",
                 err != 0 ? job->outcome.message : strerror(errno));
        return err != 0 ? err : CAKE_EIO;
    }
    snprintf(job->warnings, sizeof job->warnings, "%s", copy.warnings);
    if (cake__datadir_has(backup.dir, CAKE__CHUNKS_DIR))
        tar_packer_add_chunks(job->archive, read_chunk, job);
    return 0;
}

const http_host_t program_host = {.report = report,
                                  .describe_settings = describe_settings,
                                  .change_setting = change_setting,
                                  .take_backup = take_backup};
