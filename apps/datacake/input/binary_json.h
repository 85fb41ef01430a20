/* binary_json.h: JSON whose strings contain arbitrary bytes, as redis-dump prints it.
 *
 * The JSON library accepts only UTF-8, and no zero byte in a member name. The other bytes are therefore percent-encoded
 * before the text is parsed, and the caller decodes each string that it uses. */
#ifndef DATACAKE_APP_BINARY_JSON_H
#define DATACAKE_APP_BINARY_JSON_H

#include "common/text.h"

/* Works like json_loadb, but the strings and member names of the result are encoded. error may be NULL. */
json_t *binary_json_load(const text_t *text, size_t flags, json_error_t *error);
/* Replaces the contents of out with the bytes of an encoded string, and returns them. Check out->failed afterward. */
cake_slice_t binary_json_decode(const char *string, text_t *out);

#endif
