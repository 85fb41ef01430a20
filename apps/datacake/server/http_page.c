/* http_page.c serves the files that are built into the program: the web UI and the OpenAPI description. */
#include "server/http_request.h"

extern const char index_html[], openapi_json[];
extern const size_t index_html_len, openapi_json_len;

static httpd_next_t answer_embedded(request_t *request, const char *text, size_t len, const char *type)
{
    httpd_answer_t response = {.status = 200, .body = {text, len}};
    httpd_add_header(&response, "Content-Type", type);
    httpd_add_header(&response, "Content-Security-Policy",
                     "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; "
                     "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; "
                     "frame-ancestors 'none'");
    return request_respond(request, &response, 0);
}

httpd_next_t info_page(request_t *request)
{
    return answer_embedded(request, index_html, index_html_len, "text/html; charset=utf-8");
}

httpd_next_t info_description(request_t *request)
{
    return answer_embedded(request, openapi_json, openapi_json_len, "application/json");
}
