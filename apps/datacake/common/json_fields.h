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

/* Returns whether the member is an array that contains the number. */
static inline bool lists_number(const json_t *object, const char *name, long long number)
{
    const json_t *list = json_object_get(object, name);
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (json_integer_value(json_array_get(list, i)) == number)
            return true;
    }
    return false;
}

#endif
