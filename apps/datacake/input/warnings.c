/* warnings.c: see warnings.h. */
#include "input/warnings.h"

#include "common/lines.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <xxhash.h>

#define EXAMINED_MAX       100u
#define EXAMINED_BYTES_MAX (1u << 20)
#define ROWS_MAX           500000u
#define ROW_SLOTS          (1u << 20)

void warnings_examine_row(warnings_t *warnings, cake_slice_t key, cake_slice_t value)
{
    static const char *const columns[] = {"id",   "key",   "name",     "sku",  "code",
                                          "uuid", "email", "username", "path", "url"};
    const char *text = key.data;
    if (warnings->examined > 0)
        return;
    warnings->examined++;
    if (value.len == 0)
        warnings->found |= WARNING_HEADER;
    while (key.len > 0 && text[key.len - 1] == ' ')
        key.len--;
    size_t word = key.len; /* The last word decides, as in "user_id" or "Product code". */
    while (word > 0 && text[word - 1] != '_' && text[word - 1] != ' ')
        word--;
    for (size_t i = 0; i < sizeof(columns) / sizeof(columns[0]); i++)
        if (key.len - word == strlen(columns[i]) && strncasecmp(text + word, columns[i], key.len - word) == 0)
            warnings->found |= WARNING_HEADER;
}

static bool is_base64(json_view_t value)
{
    text_t decoded = TEXT_INIT(0);
    cake_slice_t bytes;
    const bool is_valid = json_view_base64(value, &decoded, &bytes) == 0;
    text_free(&decoded);
    return is_valid;
}

void warnings_examine_json(warnings_t *warnings, const text_t *document)
{
    if (warnings->examined == EXAMINED_MAX || document->len > EXAMINED_BYTES_MAX)
        return;
    warnings->examined++;
    static const char *const names[] = {"flags", "value", NULL};
    json_view_t object;
    (void)json_view_open(&object, document->data, document->len, JSON_DECODE_INT_AS_REAL, NULL);
    const json_view_members_t members = json_view_find(object, names);
    const json_view_t name = line_ignored_member(object);
    if (json_view_has(&members, "flags") && is_base64(json_view_get(&members, "value"))) {
        warnings->found |= WARNING_CONSUL;
    } else if (name.data != NULL) {
        char ignored[JSON_VIEW_SHORT_MAX];
        (void)json_view_short_string(name, ignored);
        warnings->found |= WARNING_FIELD;
        snprintf(warnings->field, sizeof(warnings->field), "the field \"%.60s\" is ignored; %s",
                 is_utf8_name(ignored, strlen(ignored)) ? ignored : "?",
                 strcmp(ignored, "expires") == 0 ? "an expiry time must look like 2026-12-24T10:20:30Z"
                                                 : "to store whole objects, use --key-field NAME");
    }
}

bool warnings_examine_key(warnings_t *warnings, cake_slice_t key, const text_t *row)
{
    if (warnings->rows == NULL && (warnings->rows = calloc(ROW_SLOTS, sizeof(*warnings->rows))) == NULL)
        return false;
    const row_hashes_t hashes = {XXH3_64bits(key.data, key.len) | UINT64_C(1) << 63, XXH3_64bits(row->data, row->len)};
    size_t slot = hashes.key % ROW_SLOTS;
    while (warnings->rows[slot].key != 0 && warnings->rows[slot].key != hashes.key)
        slot = (slot + 1) % ROW_SLOTS;
    if (warnings->rows[slot].key == hashes.key && warnings->rows[slot].row != hashes.row)
        warnings->found |= WARNING_DUPLICATE;
    if (warnings->rows[slot].key == 0 && warnings->row_count < ROWS_MAX) {
        warnings->rows[slot] = hashes;
        warnings->row_count++;
    }
    return true;
}

void warnings_free(warnings_t *warnings)
{
    free(warnings->rows);
    warnings->rows = NULL;
}

const char *warnings_next(warnings_t *warnings)
{
    const struct {
        warning_t warning;
        const char *text;
    } texts[] = {
        {WARNING_HEADER, "the first row looks like a header, but is stored as a document; to omit it, use --skip 1"},
        {WARNING_ESCAPES,
         "backslash escapes such as \\t and \\n were decoded; to keep backslashes, use --tsv-cells literal"},
        {WARNING_QUOTES,
         "the quotes are stored as part of the data; for a file from a spreadsheet, use --tsv-cells quoted"},
        {WARNING_CONSUL,
         "the values look like Consul's base64, but are stored as written; to decode them, use --format consul"},
        {WARNING_FIELD, warnings->field},
        {WARNING_DUPLICATE, "an earlier row has the same key, so only one of the rows is kept; choose a unique key"},
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        if ((warnings->found & ~warnings->reported & texts[i].warning) != 0) {
            warnings->reported |= texts[i].warning;
            return texts[i].text;
        }
    }
    return NULL;
}
