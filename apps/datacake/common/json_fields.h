/* json_fields.h reads the members of a JSON object, which may be NULL. */
#ifndef DATACAKE_APP_COMMON_JSON_FIELDS_H
#define DATACAKE_APP_COMMON_JSON_FIELDS_H

#include <jansson.h>
#include <stdbool.h>

static inline const char *text_of(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text == NULL ? "-" : text;
}

static inline long long number_of(const json_t *object, const char *name)
{
    return (long long)json_integer_value(json_object_get(object, name));
}

static inline bool is_so(const json_t *object, const char *name)
{
    return json_is_true(json_object_get(object, name));
}

#endif
