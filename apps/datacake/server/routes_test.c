/* openapi.json, from which people make clients, has each route, method and name in a query, and nothing else; and says
 * which of them need no token. */
#include "server/http/request.h"
#include "server/routes.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

extern const char openapi_json[];
extern const size_t openapi_json_len;

static const char *text_at(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

static void add_queries(json_t *names, const json_t *description, const json_t *parameters)
{
    size_t i;
    json_t *parameter, *shared = json_object_get(json_object_get(description, "components"), "parameters");
    json_array_foreach(parameters, i, parameter)
    {
        const char *reference = text_at(parameter, "$ref");
        if (reference != NULL)
            parameter = json_object_get(shared, strrchr(reference, '/') + 1);
        if (strcmp(text_at(parameter, "in"), "query") == 0)
            json_object_set_new(names, text_at(parameter, "name"), json_true());
    }
}

/* {"get /kv/{}": {"prefix": true, ..., "(needs a token)": true}, ...} */
static json_t *routes_described(void)
{
    json_t *routes = json_object(), *item, *operation;
    json_t *description = json_loadb(openapi_json, openapi_json_len, 0, NULL);
    const char *path, *method;
    assert_non_null(description);
    json_object_foreach(json_object_get(description, "paths"), path, item)
    {
        json_object_foreach(item, method, operation)
        {
            if (strcmp(method, "parameters") == 0)
                continue;
            text_t name = TEXT_INIT(0);
            text_printf(&name, "%s ", method);
            for (const char *at = path; *at != 0; at++) {
                text_append(&name, at, 1);
                if (*at == '{') /* what the part is called is not the route's */
                    at += strcspn(at, "}") - 1;
            }
            json_t *queries = json_object();
            add_queries(queries, description, json_object_get(item, "parameters"));
            add_queries(queries, description, json_object_get(operation, "parameters"));
            bool is_open = json_object_get(operation, "security") != NULL;
            json_object_set_new(queries, "(needs a token)", json_boolean(!is_open));
            json_object_set_new(routes, name.data, queries);
            text_free(&name);
        }
    }
    json_decref(description);
    return routes;
}

static json_t *routes_served(void)
{
    static const char *const methods[HTTP_METHOD_COUNT] = {"get", "put", "post", "delete",
                                                           "patch"}; /* in the order of their bits */
    json_t *routes = json_object();
    for (size_t i = 0; i < http_route_count * HTTP_METHOD_COUNT; i++) {
        const route_t *route = &http_routes[i / HTTP_METHOD_COUNT];
        char name[64];
        if ((route->method & 1u << i % HTTP_METHOD_COUNT) == 0)
            continue;
        json_t *queries = json_object();
        for (const char *const *query = route->queries; query != NULL && *query != NULL; query++)
            json_object_set_new(queries, *query, json_true());
        json_object_set_new(queries, "(needs a token)", json_boolean(!route->is_open));
        snprintf(name, sizeof(name), "%s %s", methods[i % HTTP_METHOD_COUNT], route->path);
        json_object_set_new(routes, name, queries);
    }
    return routes;
}

static void the_description_has_what_is_served(void **state)
{
    json_t *described = routes_described(), *served = routes_served();
    char *left = json_dumps(described, JSON_SORT_KEYS | JSON_INDENT(1));
    char *right = json_dumps(served, JSON_SORT_KEYS | JSON_INDENT(1));
    assert_string_equal(left, right);
    free(left);
    free(right);
    json_decref(described);
    json_decref(served);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(the_description_has_what_is_served)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
