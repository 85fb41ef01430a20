/* binary_json.c: see binary_json.h. */
#include "input/binary_json.h"

#include <stdio.h>

#define ESCAPE_LEN 6u /* This is the length of an escape with four hexadecimal digits. */

static void encode_bytes(const text_t *text, text_t *out)
{
    size_t copied = 0;
    for (size_t i = 0; i < text->len; i++) {
        const char *at = text->data + i;
        char byte = *at;
        size_t len = 1;
        if (byte == '\\' && (strncmp(at + 1, "u0000", 5) == 0 || strncmp(at + 1, "u0025", 5) == 0)) {
            byte = at[ESCAPE_LEN - 1] == '0' ? 0 : '%';
            len = ESCAPE_LEN;
        } else if (byte != '%' && (unsigned char)byte < 0x80) {
            i += byte == '\\';
            continue;
        }
        text_append(out, text->data + copied, i - copied);
        percent_encode(out, &byte, 1);
        copied = i + len;
        i = copied - 1;
    }
    text_append(out, text->len == 0 ? "" : text->data + copied, text->len - copied);
}

json_t *binary_json_load(const text_t *text, size_t flags, json_error_t *error)
{
    text_t encoded = TEXT_INIT(0);
    encode_bytes(text, &encoded);
    json_t *root = encoded.failed ? NULL : json_loadb(encoded.data, encoded.len, flags, error);
    if (encoded.failed && error != NULL)
        snprintf(error->text, sizeof(error->text), "%s", cake_strerror(CAKE_ENOMEM));
    text_free(&encoded);
    return root;
}

cake_slice_t binary_json_decode(const char *string, text_t *out)
{
    size_t len = strlen(string);
    text_clear(out);
    if (!text_reserve(out, len) || percent_decode(string, len, out->data, len, &out->len) != 0) {
        out->failed = true;
        return (cake_slice_t){"", 0};
    }
    out->data[out->len] = 0;
    return (cake_slice_t){out->data, out->len};
}
