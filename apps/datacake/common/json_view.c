/* json_view.c follows the brackets, commas and colons of a text itself, and gives one scalar at a time to Jansson for
 * validation. Jansson also describes the syntax errors. */
#include "common/json_view.h"

#include "common/shape.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#define DEPTH_MAX      2048u /* Jansson has the same limit. */
#define PIECE_BYTES    4096u /* Jansson makes several copies of a string, so it receives a long one in pieces. */
#define PAIR_BYTES     12u   /* The longest character is a surrogate pair, which has two escapes. */
#define SHOWN_NAME_MAX 18u
#define ESCAPE_LETTERS "\"\\/bfnrt"
#define ESCAPED_BYTES  "\"\\/\b\f\n\r\t"

static bool is_space(char c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

static const char *skip_space(const char *at, const char *end)
{
    while (at < end && is_space(*at))
        at++;
    return at;
}

/* ---- The bytes of a valid string --------------------------------------------------------------------------------- */

typedef struct string_reader {
    const char *at;
    uint32_t code_point;    /* This character of a \u escape is being returned as UTF-8. */
    unsigned continuations; /* This many of its bytes are still to come. */
} string_reader_t;

static uint32_t read_code_unit(string_reader_t *reader)
{
    uint32_t unit = 0;
    for (size_t i = 2; i < 6; i++) {
        const char digit = reader->at[i];
        unit = unit << 4 | (uint32_t)(digit <= '9' ? digit - '0' : (digit | 0x20) - 'a' + 10);
    }
    reader->at += 6;
    return unit;
}

/* Reads a \u escape or a surrogate pair, and returns the first byte of the character. */
static int read_code_point(string_reader_t *reader)
{
    static const unsigned char lead_bits[] = {0, 0xc0, 0xe0, 0xf0};
    uint32_t code = read_code_unit(reader);
    if (code >= 0xd800 && code < 0xdc00)
        code = 0x10000 + ((code - 0xd800) << 10) + (read_code_unit(reader) - 0xdc00);
    reader->code_point = code;
    reader->continuations = code < 0x80 ? 0 : code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
    return (int)(lead_bits[reader->continuations] | code >> 6 * reader->continuations);
}

/* Returns -1 at the closing quote. */
static int read_byte(string_reader_t *reader)
{
    if (reader->continuations > 0)
        return (int)(0x80 | (reader->code_point >> 6 * --reader->continuations & 0x3f));
    if (*reader->at != '\\')
        return *reader->at == '"' ? -1 : (unsigned char)*reader->at++;
    if (reader->at[1] == 'u')
        return read_code_point(reader);
    static const char letters[] = ESCAPE_LETTERS, bytes[] = ESCAPED_BYTES;
    reader->at += 2;
    return bytes[strchr(letters, reader->at[-1]) - letters];
}

/* Copies up to `size` bytes, and returns their number. */
static size_t read_bytes(json_view_t string, char *out, size_t size)
{
    string_reader_t reader = {string.data + 1};
    size_t len = 0;
    for (int byte; len < size && (byte = read_byte(&reader)) >= 0;)
        out[len++] = (char)byte;
    return len;
}

/* ---- Validation -------------------------------------------------------------------------------------------------- */

typedef struct validator {
    const char *at;
    const char *end;
    size_t flags;
    text_t names; /* This is a stack of pointers to the member names of the open objects. */
    json_error_t error;
} validator_t;

/* Jansson reads the parts as one text. */
typedef struct text_parts {
    cake_slice_t parts[3];
    size_t next;
} text_parts_t;

static size_t deliver_part(void *buffer, size_t size, void *arg)
{
    text_parts_t *text = arg;
    for (; text->next < sizeof(text->parts) / sizeof(text->parts[0]); text->next++) {
        cake_slice_t *part = &text->parts[text->next];
        const size_t len = part->len < size ? part->len : size;
        if (len == 0)
            continue;
        memcpy(buffer, part->data, len);
        *part = (cake_slice_t){(const char *)part->data + len, part->len - len};
        return len;
    }
    return 0;
}

static bool jansson_accepts(validator_t *validator, text_parts_t *text, size_t flags)
{
    flags |= JSON_ALLOW_NUL | (validator->flags & JSON_DECODE_INT_AS_REAL);
    json_t *value = json_load_callback(deliver_part, text, flags, &validator->error);
    json_decref(value);
    return value != NULL;
}

/* Reports that the next token is unexpected. `context` is a short text that puts Jansson into the validator's state. */
static bool reject_token(validator_t *validator, const char *context)
{
    text_parts_t text = {{cake_slice_str(context), {validator->at, (size_t)(validator->end - validator->at)}}};
    (void)jansson_accepts(validator, &text, 0);
    return false;
}

static bool reject_text(validator_t *validator, const char *reason)
{
    snprintf(validator->error.text, sizeof(validator->error.text), "%s", reason);
    return false;
}

static bool is_next(validator_t *validator, char c)
{
    validator->at = skip_space(validator->at, validator->end);
    return validator->at < validator->end && *validator->at == c;
}

static bool accept_char(validator_t *validator, char c)
{
    const bool is_found = is_next(validator, c);
    validator->at += is_found;
    return is_found;
}

/* Returns whether the text begins with a later byte of a UTF-8 sequence, or with a low surrogate. */
static bool is_inside_character(const char *at, const char *end)
{
    return ((unsigned char)*at & 0xc0) == 0x80 ||
           (end - at > 3 && at[0] == '\\' && at[1] == 'u' && (at[2] | 0x20) == 'd' && (at[3] | 0x20) >= 'c');
}

/* Returns the end of the next piece of a string. A simple piece has only ASCII and one-letter escapes, and is valid. */
static const char *find_piece_end(const validator_t *validator, bool *is_simple)
{
    const char *at = validator->at, *end = validator->end;
    const bool is_binary = (validator->flags & JSON_VIEW_BINARY) != 0;
    *is_simple = true;
    while (at < end && *at != '"' && !(is_binary && (unsigned char)*at >= 0x80)) {
        const size_t len = (size_t)(at - validator->at), left = (size_t)(end - at);
        if (len >= PIECE_BYTES && (len >= PIECE_BYTES + PAIR_BYTES || !is_inside_character(at, end)))
            break;
        size_t step = shape_plain(at, left < PIECE_BYTES ? left : PIECE_BYTES);
        if (step == 0) {
            step = *at != '\\' || left < 2 ? 1 : at[1] == 'u' ? 6 : 2;
            *is_simple &= step == 2 && at[1] != 0 && strchr(ESCAPE_LETTERS, at[1]) != NULL;
        }
        at += step < left ? step : left;
    }
    return at;
}

static bool validate_string(validator_t *validator)
{
    for (validator->at++;;) {
        bool is_simple;
        const char *piece = validator->at, *at = find_piece_end(validator, &is_simple);
        const bool is_truncated = at == validator->end;
        text_parts_t text = {{{"\"", 1}, {piece, (size_t)(at - piece)}, {"\"", is_truncated ? 0 : 1}}};
        if ((!is_simple || is_truncated) && !jansson_accepts(validator, &text, JSON_DECODE_ANY))
            return false;
        while ((validator->flags & JSON_VIEW_BINARY) != 0 && at < validator->end && (unsigned char)*at >= 0x80)
            at++;
        const bool is_closed = at < validator->end && *at == '"';
        validator->at = at + is_closed;
        if (is_closed)
            return true;
    }
}

/* Validates a number, true, false or null. */
static bool validate_word(validator_t *validator)
{
    const size_t flags = JSON_DECODE_ANY | JSON_DISABLE_EOF_CHECK | (validator->flags & JSON_DECODE_INT_AS_REAL);
    json_t *value = json_loadb(validator->at, (size_t)(validator->end - validator->at), flags, &validator->error);
    json_decref(value);
    if (value == NULL || validator->error.position <= 0)
        return false;
    validator->at += validator->error.position;
    return true;
}

static bool validate_name(validator_t *validator)
{
    if (!is_next(validator, '"'))
        return reject_token(validator, "{\"\":0,");
    const char *name = validator->at + 1;
    if (!validate_string(validator))
        return false;
    string_reader_t reader = {name};
    for (int byte; (validator->flags & JSON_VIEW_BINARY) == 0 && (byte = read_byte(&reader)) >= 0;)
        if (byte == 0)
            return reject_text(validator, "NUL byte in object key not supported");
    if ((validator->flags & JSON_REJECT_DUPLICATES) != 0)
        text_append(&validator->names, (const void *)&name, sizeof(name));
    return !validator->names.failed || reject_text(validator, "");
}

static int compare_names(const void *a, const void *b)
{
    string_reader_t first = {*(const char *const *)a}, second = {*(const char *const *)b};
    for (;;) {
        const int byte = read_byte(&first), order = byte - read_byte(&second);
        if (order != 0 || byte < 0)
            return order;
    }
}

/* Removes the names of an object from the stack, where they begin at offset `from`, and rejects duplicates. */
static bool pop_names(validator_t *validator, size_t from)
{
    const size_t count = (validator->names.len - from) / sizeof(const char *);
    validator->names.len = from;
    if (count < 2)
        return true;
    void *bytes = validator->names.data + from;
    const char **names = (const char **)bytes;
    qsort(bytes, count, sizeof(*names), compare_names);
    for (size_t i = 1; i < count; i++) {
        if (compare_names((const void *)&names[i - 1], (const void *)&names[i]) != 0)
            continue;
        const size_t len = shape_plain(names[i], (size_t)(validator->end - names[i]));
        if (len > SHOWN_NAME_MAX || names[i][len] != '"')
            return reject_text(validator, "duplicate object key");
        snprintf(validator->error.text, sizeof(validator->error.text), "duplicate object key near '\"%.*s\"'", (int)len,
                 names[i]);
        return false;
    }
    return true;
}

static bool validate_value(validator_t *validator, unsigned depth);

static bool validate_object(validator_t *validator, unsigned depth)
{
    const size_t names_from = validator->names.len;
    if (accept_char(validator, '}'))
        return true;
    do {
        if (!validate_name(validator))
            return false;
        if (!accept_char(validator, ':'))
            return reject_token(validator, "{\"\"");
        if (!validate_value(validator, depth + 1))
            return false;
    } while (accept_char(validator, ','));
    return accept_char(validator, '}') ? pop_names(validator, names_from) : reject_token(validator, "{\"\":0 ");
}

static bool validate_array(validator_t *validator, unsigned depth)
{
    if (accept_char(validator, ']'))
        return true;
    while (skip_space(validator->at, validator->end) < validator->end) {
        if (!validate_value(validator, depth + 1))
            return false;
        if (!accept_char(validator, ','))
            return accept_char(validator, ']') || reject_token(validator, "[0 ");
    }
    return reject_token(validator, "[");
}

static bool validate_value(validator_t *validator, unsigned depth)
{
    if (depth > DEPTH_MAX)
        return reject_text(validator, "maximum parsing depth reached");
    if (is_next(validator, '"'))
        return validate_string(validator);
    if (accept_char(validator, '{'))
        return validate_object(validator, depth);
    return accept_char(validator, '[') ? validate_array(validator, depth) : validate_word(validator);
}

int json_view_open(json_view_t *root, const char *text, size_t len, size_t flags, json_error_t *error)
{
    text = len == 0 ? "" : text;
    validator_t validator = {text, text + len, flags};
    const bool is_container = is_next(&validator, '{') || is_next(&validator, '[');
    const char *start = validator.at;
    bool is_valid = is_container ? validate_value(&validator, 1) : reject_token(&validator, "");
    if (is_valid && skip_space(validator.at, validator.end) < validator.end)
        is_valid = reject_token(&validator, "[]");
    text_free(&validator.names);
    *root = is_valid ? (json_view_t){start, (size_t)(validator.at - start)} : (json_view_t){0};
    if (is_valid)
        return 0;
    const bool has_reason = validator.error.text[0] != 0; /* A failed allocation leaves no description. */
    if (error != NULL)
        snprintf(error->text, sizeof(error->text), "%s",
                 has_reason ? validator.error.text : cake_strerror(CAKE_ENOMEM));
    return has_reason ? CAKE_EPARSE : CAKE_ENOMEM;
}

/* ---- Scalars ----------------------------------------------------------------------------------------------------- */

bool json_view_is_number(json_view_t value)
{
    return value.data != NULL && (*value.data == '-' || (*value.data >= '0' && *value.data <= '9'));
}

bool json_view_is(json_view_t value, json_type type)
{
    static const char first_chars[] = {[JSON_OBJECT] = '{', [JSON_ARRAY] = '[', [JSON_STRING] = '"',
                                       [JSON_TRUE] = 't',   [JSON_FALSE] = 'f', [JSON_NULL] = 'n'};
    if (!json_view_is_number(value))
        return value.data != NULL && *value.data == first_chars[type];
    for (size_t i = 1; i < value.len; i++) {
        if (value.data[i] < '0' || value.data[i] > '9')
            return type == JSON_REAL;
    }
    return type == JSON_INTEGER;
}

/* A number is inside a container, so a delimiter follows it. */
double json_view_number(json_view_t value)
{
    return json_view_is_number(value) ? strtod(value.data, NULL) : 0;
}

cake_slice_t json_view_string(json_view_t value, text_t *storage)
{
    if (value.data == NULL || !json_view_is(value, JSON_STRING))
        return (cake_slice_t){"", 0};
    if (memchr(value.data, '\\', value.len) == NULL)
        return (cake_slice_t){value.data + 1, value.len - 2};
    if (!text_reserve(storage, value.len))
        return (cake_slice_t){"", 0};
    char *out = storage->data + storage->len;
    const size_t len = read_bytes(value, out, value.len);
    storage->len += len;
    out[len] = 0;
    return (cake_slice_t){out, len};
}

cake_slice_t json_view_short_string(json_view_t value, char out[JSON_VIEW_SHORT_MAX])
{
    const bool is_string = json_view_is(value, JSON_STRING);
    const size_t len = is_string ? read_bytes(value, out, JSON_VIEW_SHORT_MAX) : 0;
    out[len < JSON_VIEW_SHORT_MAX ? len : JSON_VIEW_SHORT_MAX - 1] = 0;
    return is_string && len < JSON_VIEW_SHORT_MAX ? (cake_slice_t){out, len} : (cake_slice_t){0};
}

bool json_view_equals(json_view_t value, const char *text)
{
    if (value.data == NULL || *value.data != '"' || (value.data[1] != *text && value.data[1] != '\\' && *text != 0))
        return false;
    string_reader_t reader = {value.data + 1};
    while (*text != 0 && read_byte(&reader) == (unsigned char)*text)
        text++;
    return *text == 0 && read_byte(&reader) < 0;
}

int json_view_base64(json_view_t value, text_t *storage, cake_slice_t *out)
{
    if (!json_view_is(value, JSON_STRING))
        return CAKE_EPARSE;
    text_t unescaped = TEXT_INIT(0);
    const size_t from = storage->len;
    const cake_slice_t digits = json_view_string(value, &unescaped);
    int err = unescaped.failed ? CAKE_ENOMEM : base64_decode(storage, digits.data, digits.len);
    text_free(&unescaped);
    if (err == 0)
        *out = (cake_slice_t){storage->data + from, storage->len - from};
    return storage->failed ? CAKE_ENOMEM : err;
}

int json_view_bytes(json_view_t value, text_t *storage, cake_slice_t *out)
{
    static const char *const names[] = {"base64", NULL};
    if (json_view_is(value, JSON_STRING)) {
        *out = json_view_string(value, storage);
        return storage->failed ? CAKE_ENOMEM : 0;
    }
    const json_view_members_t members = json_view_find(value, names);
    const json_view_t digits = json_view_get(&members, "base64");
    return members.size == 1 && json_view_is(digits, JSON_STRING) ? json_view_base64(digits, storage, out)
                                                                  : CAKE_ENOTFOUND;
}

/* ---- Arrays and objects ------------------------------------------------------------------------------------------ */

/* A quote closes the string unless an odd number of backslashes precedes it. */
static const char *skip_string(const char *at, const char *end)
{
    for (;;) {
        at = memchr(at + 1, '"', (size_t)(end - at - 1));
        assert(at != NULL);
        const char *backslashes = at;
        while (backslashes[-1] == '\\')
            backslashes--;
        if ((at - backslashes) % 2 == 0)
            return at + 1;
    }
}

/* Returns the next name or value, and moves past the comma or colon that follows it. */
static json_view_t take_value(json_view_iterator_t *iterator)
{
    const char *start = iterator->at, *at = start, *end = iterator->end;
    for (size_t depth = 0; at < end && (depth > 0 || (*at != ',' && *at != ':' && !is_space(*at)));) {
        depth += *at == '{' || *at == '[';
        depth -= *at == '}' || *at == ']';
        at = *at == '"' ? skip_string(at, end) : at + 1;
    }
    const char *delimiter = skip_space(at, end);
    iterator->at = delimiter == end ? end : skip_space(delimiter + 1, end);
    return (json_view_t){start, (size_t)(at - start)};
}

json_view_iterator_t json_view_iterate(json_view_t container)
{
    const bool is_object = json_view_is(container, JSON_OBJECT);
    if (!is_object && !json_view_is(container, JSON_ARRAY))
        return (json_view_iterator_t){0};
    const char *end = container.data + container.len - 1;
    return (json_view_iterator_t){.at = skip_space(container.data + 1, end), .end = end, .has_names = is_object};
}

bool json_view_next(json_view_iterator_t *iterator)
{
    if (iterator->at == iterator->end)
        return false;
    if (iterator->has_names)
        iterator->name = take_value(iterator);
    iterator->value = take_value(iterator);
    return true;
}

size_t json_view_size(json_view_t container)
{
    size_t size = 0;
    for (json_view_iterator_t items = json_view_iterate(container); json_view_next(&items);)
        size++;
    return size;
}

/* Returns found_count if the member has not been found. */
static size_t index_of_member(const json_view_members_t *members, const char *name)
{
    size_t i = 0;
    while (i < members->found_count && (*members->found[i].name != *name || strcmp(members->found[i].name, name) != 0))
        i++;
    return i;
}

/* As in Jansson, the last of two members with the same name counts. */
json_view_members_t json_view_find(json_view_t object, const char *const *names)
{
    json_view_members_t members = {0};
    json_view_iterator_t member = json_view_iterate(object);
    for (; member.has_names && json_view_next(&member); members.size++) {
        const char *const *wanted = names;
        while (*wanted != NULL && !json_view_equals(member.name, *wanted))
            wanted++;
        if (*wanted == NULL)
            continue;
        const size_t i = index_of_member(&members, *wanted);
        assert(i < JSON_VIEW_NAMES_MAX);
        members.found_count += i == members.found_count;
        members.found[i].name = *wanted;
        members.found[i].value = member.value;
    }
    return members;
}

json_view_t json_view_get(const json_view_members_t *members, const char *name)
{
    const size_t i = index_of_member(members, name);
    return i < members->found_count ? members->found[i].value : (json_view_t){0};
}
