/* admin/page.c serves the web UI and the OpenAPI description. page/main.js is a guide to the files of the web UI. */
#include "server/admin/page.h"

/* The browser runs only the node's own files, and rejects every assignment of a string as HTML (Trusted Types). A
 * stored value therefore cannot become markup or code, even through a mistake in the web UI. */
#define SECURITY_POLICY                                                                                                \
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "   \
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

static httpd_next_t answer_embedded(request_t *request, cake_slice_t content, const char *type)
{
    httpd_answer_t response = {.status = 200, .body = content};
    httpd_add_header(&response, "Content-Type", type);
    httpd_add_header(&response, "Content-Security-Policy", SECURITY_POLICY);
    return request_respond(request, &response, 0);
}

static const char *media_type_of(const char *name)
{
    if (strstr(name, ".js") != NULL)
        return "text/javascript; charset=utf-8";
    if (strstr(name, ".css") != NULL)
        return "text/css; charset=utf-8";
    return strstr(name, ".svg") != NULL ? "image/svg+xml" : "text/html; charset=utf-8";
}

static httpd_next_t answer_file(request_t *request, const char *name)
{
    for (const page_file_t *file = page_files; file->name != NULL; file++)
        if (strcmp(file->name, name) == 0)
            return answer_embedded(request, file->content, media_type_of(name));
    return request_error(request, CAKE_ENOTFOUND, "the web UI has no such file; reload the page");
}

httpd_next_t info_page(request_t *request)
{
    return answer_file(request, "index.html");
}

httpd_next_t page_get_file(request_t *request)
{
    return answer_file(request, request->keyspace);
}

httpd_next_t info_description(request_t *request)
{
    return answer_embedded(request, (cake_slice_t){openapi_json, openapi_json_len}, "application/json");
}

/* ---- The session ------------------------------------------------------------------------------------------------- */

static json_t *databases_json(const redis_modes_t *modes, const cake_user_t *user)
{
    json_t *databases = json_array();
    for (size_t i = 0; i < modes->db_count; i++) {
        const cake_redis_db_t *db = &modes->dbs[i];
        if (user == NULL || cake_user_has_keyspace(user, db->keyspace))
            json_array_append_new(databases, json_pack("{s:i,s:s,s:s}", "number", (int)db->number, "keyspace",
                                                       db->keyspace, "mode", redis_modes_name(modes, db)));
    }
    return databases;
}

httpd_next_t page_get_session(request_t *request)
{
    const redis_modes_t *modes = request->http->options.redis_modes;
    const cake_user_t *user = request->user;
    const unsigned rights = user == NULL ? CAKE_MAY_WRITE | CAKE_MAY_ADMIN : cake_user_rights(user);
    json_t *keyspaces = json_array(), *prefixes = json_array(), *strong_prefixes = json_array();
    for (size_t i = 0; user != NULL && cake_user_keyspace(user, i) != NULL; i++)
        json_array_append_new(keyspaces, json_string(cake_user_keyspace(user, i)));
    for (size_t i = 0; user != NULL && cake_user_prefix(user, i).len > 0; i++)
        json_array_append_new(prefixes, bytes_to_json(cake_user_prefix(user, i).data, cake_user_prefix(user, i).len));
    for (size_t i = 0; i < modes->prefix_count; i++)
        json_array_append_new(strong_prefixes, bytes_to_json(modes->prefixes[i], strlen(modes->prefixes[i])));
    json_t *session =
        json_pack("{s:s*,s:b,s:b,s:o,s:o,s:o,s:o}", "user", user == NULL ? NULL : cake_user_name(user), "write",
                  (rights & CAKE_MAY_WRITE) != 0, "admin", (rights & CAKE_MAY_ADMIN) != 0, "keyspaces", keyspaces,
                  "prefixes", prefixes, "databases", databases_json(modes, user), "strong_prefixes", strong_prefixes);
    return session == NULL ? request_error(request, CAKE_ENOMEM, NULL) : request_json(request, 200, session, 0);
}
