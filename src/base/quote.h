/* quote.h writes a key as text for a message. */
#ifndef CAKE_BASE_QUOTE_H
#define CAKE_BASE_QUOTE_H

#include <stdio.h>

#include "base/base.h"

#define CAKE__SHOWN_KEY_BYTES 64u

typedef struct cake__quoted_key {
    char text[4 * CAKE__SHOWN_KEY_BYTES + sizeof "..."];
} cake__quoted_key_t;

/* Returns the start of the key, with escapes for the bytes that must not appear between double quotes. */
static inline cake__quoted_key_t cake__quote_key(cake_slice_t key)
{
    const uint8_t *bytes = key.data;
    cake__quoted_key_t quoted;
    size_t len = 0;
    for (size_t i = 0; i < key.len && i < CAKE__SHOWN_KEY_BYTES; i++) {
        const bool is_plain = bytes[i] >= ' ' && bytes[i] <= '~' && bytes[i] != '"' && bytes[i] != '\\';
        len += (size_t)snprintf(quoted.text + len, sizeof quoted.text - len, is_plain ? "%c" : "\\x%02x", bytes[i]);
    }
    (void)snprintf(quoted.text + len, sizeof quoted.text - len, "%s", key.len > CAKE__SHOWN_KEY_BYTES ? "..." : "");
    return quoted;
}

#endif
