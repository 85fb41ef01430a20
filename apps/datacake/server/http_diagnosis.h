/* PLACEHOLDER */
#ifndef DATACAKE_APP_HTTP_DIAGNOSIS_H
#define DATACAKE_APP_HTTP_DIAGNOSIS_H

#include "server/http_request.h"

httpd_next_t diagnosis_get(request_t *request);

#endif
