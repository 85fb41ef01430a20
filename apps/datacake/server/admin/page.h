/* admin/page.h: the files that are built into the program (embed.cmake), and the routes that the web UI starts with. */
#ifndef DATACAKE_APP_SERVER_ADMIN_PAGE_H
#define DATACAKE_APP_SERVER_ADMIN_PAGE_H

#include "server/http/request.h"

typedef struct page_file {
    const char *name;
    cake_slice_t content;
} page_file_t;

/* This array has the files of the folder page/, and ends with a NULL name. */
extern const page_file_t page_files[];
extern const char openapi_json[];
extern const size_t openapi_json_len;

httpd_next_t page_get_file(request_t *request);
/* Describes the rights of the user, and the Redis databases that the user may select. */
httpd_next_t page_get_session(request_t *request);

httpd_next_t info_page(request_t *request);
httpd_next_t info_description(request_t *request);

#endif
