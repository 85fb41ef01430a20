/* admin/server_host.h declares the functions of admin/host.h for `datacake serve`. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SERVER_HOST_H
#define DATACAKE_APP_SERVER_ADMIN_SERVER_HOST_H

#include "server/admin/host.h"

extern const http_host_t server_host;

#endif
