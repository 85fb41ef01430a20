/* admin/settings.h serves the routes below /cluster/settings. The host (host.h) makes the changes. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SETTINGS_H
#define DATACAKE_APP_SERVER_ADMIN_SETTINGS_H

#include "cluster/for_server.h"
#include "server/http/request.h"

/* This function serves GET, PUT and DELETE. Each response describes the settings as node_settings_describe does. */
httpd_next_t settings_finish(request_t *request);
void settings_end(request_t *request);

/* These two functions enclose each request. The first one returns false, with the reason, if too many are running. */
bool settings_begin_job(http_t *http, char why[ARGS_MESSAGE_MAX]);
void settings_end_job(http_t *http);

/* Checks, makes and logs a change. The caller must be inside http_enter. A change of a mode may set *moved_keys.
 * Returns 0, or an error whose reason is in `why` unless that text is empty. */
int settings_run_change(http_t *http, const cake__settings_request_t *request, int64_t *moved_keys,
                        char why[ARGS_MESSAGE_MAX]);

#endif
