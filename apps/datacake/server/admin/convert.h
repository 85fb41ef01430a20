/* admin/convert.h serves POST /cluster/convert, which runs a conversion (conversion/conversion.h) on its own thread. */
#ifndef DATACAKE_APP_SERVER_ADMIN_CONVERT_H
#define DATACAKE_APP_SERVER_ADMIN_CONVERT_H

#include "server/http/request.h"

httpd_next_t convert_finish(request_t *request);
void convert_end(request_t *request);

/* Serves GET /cluster/convert, which reports the progress of the conversion that runs on this node. */
httpd_next_t convert_get(request_t *request);

#endif
