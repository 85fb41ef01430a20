/* json_view.h: JSON that is validated once, and then read in place.
 *
 * A Jansson tree uses up to 75 times the size of its text, so the server builds no tree from a large request. A view is
 * only the text of one value. Validation allocates a pointer for each member of the objects that are open, and the
 * functions that read allocate only the strings that they return. */
#ifndef DATACAKE_APP_JSON_VIEW_H
#define DATACAKE_APP_JSON_VIEW_H

#include "common/text.h"

#define JSON_VIEW_BINARY    0x10000u /* Strings may contain bytes that are not UTF-8, and names may contain zeros. */
#define JSON_VIEW_SHORT_MAX 128u
#define JSON_VIEW_NAMES_MAX 16u

/* A view points into the validated text. A zeroed view stands for a missing value, and every function accepts it. */
typedef struct json_view {
    const char *data;
    size_t len;
} json_view_t;

/* Validates an object or an array by the rules of json_loadb with JSON_ALLOW_NUL. The flags are JSON_REJECT_DUPLICATES,
 * JSON_DECODE_INT_AS_REAL and JSON_VIEW_BINARY. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. After an error, *root is a
 * missing value, and error->text has the reason, unless error is NULL. */
int json_view_open(json_view_t *root, const char *text, size_t len, size_t flags, json_error_t *error);

/* ---- Scalars ----------------------------------------------------------------------------------------------------- */

/* Returns whether the value exists and has this type. */
bool json_view_is(json_view_t value, json_type type);
bool json_view_is_number(json_view_t value);
/* Returns 0 for a value that is not a number. */
double json_view_number(json_view_t value);

/* Returns the bytes of a string, or no bytes for another value. A string with escapes is appended to `storage`, which
 * grows by at most value.len bytes; check storage->failed afterward. Any other string stays in the text. */
cake_slice_t json_view_string(json_view_t value, text_t *storage);
/* Copies as much of a string as fits, followed by a zero. The data of the result is NULL unless the copy is whole. */
cake_slice_t json_view_short_string(json_view_t value, char out[JSON_VIEW_SHORT_MAX]);
/* Returns whether the value is a string with this text. */
bool json_view_equals(json_view_t value, const char *text);
/* Appends the bytes that a string in base64 encodes. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. */
int json_view_base64(json_view_t value, text_t *storage, cake_slice_t *out);
/* Reads a string or {"base64": "..."}, and uses `storage` as json_view_string does. Returns 0, CAKE_ENOTFOUND for other
 * values, CAKE_EPARSE or CAKE_ENOMEM. */
int json_view_bytes(json_view_t value, text_t *storage, cake_slice_t *out);

/* ---- Arrays and objects ------------------------------------------------------------------------------------------ */

/* An iterator visits the items of an array or the members of an object, in the order of the text. */
typedef struct json_view_iterator {
    json_view_t name; /* The name is missing in an array. */
    json_view_t value;
    const char *at;
    const char *end;
    bool has_names;
} json_view_iterator_t;

/* Returns an iterator before the first item. A scalar has no items. */
json_view_iterator_t json_view_iterate(json_view_t container);
/* Moves to the next item, or returns false. */
bool json_view_next(json_view_iterator_t *iterator);
/* Counts the items of an array or the members of an object. */
size_t json_view_size(json_view_t container);

/* This struct holds the members of an object that have one of the requested names. */
typedef struct json_view_members {
    size_t size; /* The object has this many members, with any name. */
    size_t found_count;
    struct {
        const char *name;
        json_view_t value;
    } found[JSON_VIEW_NAMES_MAX];
} json_view_members_t;

/* Finds several members in one pass. `names` ends with NULL. A value that is not an object has no members. */
json_view_members_t json_view_find(json_view_t object, const char *const *names);
/* Returns a member whose name was passed to json_view_find, or a missing value. */
json_view_t json_view_get(const json_view_members_t *members, const char *name);

static inline bool json_view_has(const json_view_members_t *members, const char *name)
{
    return json_view_get(members, name).data != NULL;
}

#endif
