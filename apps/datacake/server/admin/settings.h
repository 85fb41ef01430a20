/* admin/settings.h serves the routes below /cluster/settings. settings_change.h makes the changes. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SETTINGS_H
#define DATACAKE_APP_SERVER_ADMIN_SETTINGS_H

#include "server/http/request.h"

/* This function serves GET, PUT and DELETE. Each response describes the settings as node_settings_describe does. */
httpd_next_t settings_finish(request_t *request);
void settings_end(request_t *request);

#endif
