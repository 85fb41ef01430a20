/* http/register_list.h: the route that lists the keys of the registers in a keyspace, such as the names of locks. */
#ifndef DATACAKE_APP_HTTP_REGISTER_LIST_H
#define DATACAKE_APP_HTTP_REGISTER_LIST_H

#include "server/http/request.h"

httpd_next_t register_list_keys(request_t *request);

#endif
