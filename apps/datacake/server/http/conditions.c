/* http/conditions.c applies the rules of RFC 9110 for conditional requests to all routes. A route that supports
 * conditional writes evaluates their conditions itself, because the check and the write must be atomic. */
#include "server/http/request.h"

#include <string.h>

static bool is_any(const char *tags)
{
    return strcmp(tags, "*") == 0;
}

/* A server must not ignore the condition of a write (13.1), or store part of a value as the whole value (14.5). */
void conditions_check_write(request_t *request)
{
    const route_t *route = request->route;
    if (request->method == METHOD_GET)
        return;
    if ((route->method & METHOD_PUT) != 0 && httpd_header(request->connection, "Content-Range") != NULL)
        request_refuse(request, 400, "invalid_argument", "Content-Range is not supported; send the whole value");
    if (route->conditions == CONDITIONS_EVALUATED)
        return;
    const char *match = httpd_header(request->connection, "If-Match");
    const char *none = httpd_header(request->connection, "If-None-Match");
    if ((match != NULL && !(route->conditions == CONDITIONS_MUST_EXIST && is_any(match))) ||
        (none != NULL && !(route->conditions == CONDITIONS_MUST_BE_NEW && is_any(none))))
        request_refuse(request, 400, "invalid_argument",
                       "%s %.100s does not support this If-Match or If-None-Match condition; nothing was written",
                       httpd_method(request->connection), request->path);
}

/* An ETag includes its quotes, so it cannot match a part of another tag in the list. */
static bool matches_response(const char *tags, const httpd_answer_t *response)
{
    for (size_t i = 0; i < response->header_count; i++)
        if (strcmp(response->headers[i].name.data, "ETag") == 0 &&
            strstr(tags, response->headers[i].value.data) != NULL)
            return true;
    return is_any(tags);
}

static bool matches_timestamp(const char *tags, cake_hlc_t stamp)
{
    char text[CAKE_HLC_TEXT_MAX];
    return stamp != 0 && cake_hlc_format(stamp, text, sizeof(text)) > 0 && strstr(tags, text) != NULL;
}

/* Errors take precedence over conditions (13.2.1), and If-Match takes precedence over If-None-Match (13.2.2). */
void conditions_apply_to_read(const request_t *request, httpd_answer_t *response, cake_hlc_t stamp)
{
    static const char failed[] =
        "{\"error\":{\"code\":\"conflict\",\"message\":\"the current version does not match If-Match\"}}\n";
    if (request->method != METHOD_GET || (response->status != 200 && response->status != 304))
        return;
    const char *match = httpd_header(request->connection, "If-Match");
    const char *none = httpd_header(request->connection, "If-None-Match");
    if (match != NULL && !matches_response(match, response) && !matches_timestamp(match, stamp)) {
        *response = (httpd_answer_t){
            .status = 412, .body = cake_slice_str(failed), .release = response->release, .arg = response->arg};
        httpd_add_header(response, "Content-Type", "application/json");
    } else if (none != NULL && matches_response(none, response)) {
        response->status = 304;
    }
}
