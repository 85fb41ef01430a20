/* admin/host.h lists the work that the routes leave to their *host*, which is either the server (server_host.c) or a
 * program with an instance (endpoint/program_host.c). The functions block, and their caller is inside http_enter. */
#ifndef DATACAKE_APP_SERVER_ADMIN_HOST_H
#define DATACAKE_APP_SERVER_ADMIN_HOST_H

#include "conversion/conversion.h"
#include "conversion/record.h"
#include "server/admin/backup.h"

typedef struct http_host {
    /* Returns the members "configuration", "settings" and "modes" of a report (report.h), or NULL if the process is
     * out of memory. The function contacts no other node. */
    json_t *(*report)(http_t *http);
    /* Returns the settings in the format of node_settings_describe, or NULL if the process is out of memory. */
    json_t *(*describe_settings)(http_t *http);
    /* Implements settings_run_change (settings.h) for a value that is valid text. */
    int (*change_setting)(http_t *http, const cake__settings_request_t *request, int64_t *moved_keys,
                          char why[ARGS_MESSAGE_MAX]);
    /* Sets job->archive and job->warnings. Returns 0, CAKE_ECLOSED if the job was canceled, or another error whose
     * reason is in job->staging.message. */
    int (*take_backup)(backup_job_t *job);

    /* Only the server has these functions, which are mode_change_convert, record_change and settings_serve_check. */
    bool (*convert)(http_t *http, const conversion_request_t *request, conversion_result_t *result);
    int (*record_change)(const http_options_t *node, mode_change_t change, unsigned db);
    json_t *(*check_settings)(http_t *http, const json_t *body);
} http_host_t;

#endif
