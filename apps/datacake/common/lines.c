/* lines.c: see lines.h. */
#include "common/lines.h"

#include "common/clock.h"
#include "common/shape.h"

#include <math.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include <datacake/hlc.h>
#include <datacake/key.h>
#include <datacake/types.h>

#define JSON_SPACE " \t\r\n"
#define DIGITS     "0123456789"
#define TTL_MAX_S  1e9 /* A larger "ttl" is probably a Unix time. */

static const char *const member_names[] = {"key",     "value",  "map",     "field", "set",      "member",
                                           "sorted",  "score",  "counter", "list",  "position", "ttl",
                                           "expires", "delete", "dump",    NULL};

static int refuse(line_t *line, int err, const char *message)
{
    snprintf(line->message, sizeof(line->message), "%s", message);
    return err;
}

/* "key", or the name of a member that stands for one. */
static int take_name(line_t *line, const char *member, text_t *decoded, cake_slice_t *out)
{
    const json_view_t key = json_view_get(&line->members, member);
    int err = key.data == NULL ? CAKE_EPARSE : json_view_bytes(key, decoded, out);
    if (json_view_is_number(key)) {
        *out = (cake_slice_t){key.data, key.len};
        err = 0;
    }
    bool is_key = out == &line->key, is_fit = out->len > 0 && (!is_key || out->len <= CAKE_KEY_MAX);
    if (key.data == NULL)
        snprintf(line->message, sizeof(line->message), "\"%s\" is missing", member);
    else if (err == CAKE_ENOTFOUND)
        snprintf(line->message, sizeof(line->message), "\"%s\" must be a string, a number or {\"base64\": \"...\"}",
                 member);
    else if (err == CAKE_ENOMEM)
        refuse(line, err, cake_strerror(err));
    else if (err != 0)
        snprintf(line->message, sizeof(line->message), "\"%s\" is not valid base64", member);
    else if (!is_fit)
        snprintf(line->message, sizeof(line->message), "\"%s\" %s", member,
                 is_key ? "must be 1 to 511 bytes long" : "must not be empty");
    if (err == 0 && !is_fit)
        return CAKE_EINVAL;
    return err == CAKE_ENOTFOUND ? CAKE_EPARSE : err;
}

static bool begins_with_date(json_view_t value)
{
    char text[JSON_VIEW_SHORT_MAX];
    (void)json_view_short_string(value, text);
    return strspn(text, DIGITS) >= 4 && text[strspn(text, DIGITS)] == '-';
}

/* Returns the Unix time in ms of a text such as "2026-12-24T11:20:30.5+01:00", or 0 if it is not a time after 1970. */
static uint64_t parse_time(const char *text)
{
    char stamp[CAKE_HLC_TEXT_MAX + 16], millis[] = "000";
    const size_t date_len = strcspn(text, "Tt "), len = date_len + strlen("T10:20:30");
    struct tm zone = {0};
    cake_hlc_t local;
    if (date_len > strlen("10000-12-24") || strlen(text) < len)
        return 0;
    const char *rest = text + len;
    if (*rest == '.') {
        size_t digits = strspn(++rest, DIGITS);
        memcpy(millis, rest, digits < 3 ? digits : 3);
        rest += digits;
    }
    rest = strptime(rest, "%z", &zone);
    snprintf(stamp, sizeof(stamp), "%.*sT%.8s.%sZ+0000", (int)date_len, text, text + date_len + 1, millis);
    if (rest == NULL || *rest != 0 || cake_hlc_parse(stamp, &local) != 0)
        return 0;
    int64_t unix_ms = (int64_t)cake_hlc_unix_ms(local) - zone.tm_gmtoff * 1000;
    return unix_ms > 0 ? (uint64_t)unix_ms : 0;
}

/* As in Redis, -1 means that there is no TTL. */
static int take_ttl(line_t *line)
{
    char copy[JSON_VIEW_SHORT_MAX];
    const json_view_t ttl = json_view_get(&line->members, "ttl");
    const cake_slice_t text = json_view_short_string(ttl, copy);
    double seconds = json_view_number(ttl);
    if (text.data != NULL && !read_score(text.data, text.len, &seconds))
        seconds = 0;
    if (ttl.data == NULL || json_view_is(ttl, JSON_NULL) || seconds == -1)
        return 0;
    if (!(seconds > 0 && seconds <= TTL_MAX_S))
        return refuse(line, CAKE_EINVAL,
                      "\"ttl\" must be a number of seconds above 0 and up to 1000000000, or -1 for no TTL; for a point "
                      "in time, use \"expires\"");
    line->expires_ms = wall_ms() + (uint64_t)(seconds * 1000);
    return 0;
}

/* The first release ignored "expires", so a document may have a member of that name that is not a date. */
static int take_expires(line_t *line)
{
    char text[JSON_VIEW_SHORT_MAX];
    const json_view_t expires = json_view_get(&line->members, "expires");
    if (expires.data == NULL || json_view_is(expires, JSON_NULL) ||
        (line->kind == LINE_DOCUMENT && !begins_with_date(expires)))
        return take_ttl(line);
    line->expires_ms = json_view_short_string(expires, text).data == NULL ? 0 : parse_time(text);
    if (line->expires_ms == 0)
        return refuse(line, CAKE_EINVAL, "\"expires\" must be a time like 2026-12-24T10:20:30.123Z, with a time zone");
    return 0;
}

static int take_value(line_t *line, size_t max_value_bytes)
{
    const json_view_t is_delete = json_view_get(&line->members, "delete");
    if (is_delete.data != NULL && !json_view_is(is_delete, JSON_TRUE))
        return refuse(line, CAKE_EPARSE, "\"delete\" can only be true");
    line->is_delete = is_delete.data != NULL;
    if (line->is_delete)
        return 0;
    const json_view_t value = json_view_get(&line->members, "value");
    if (value.data == NULL && json_view_has(&line->members, "dump"))
        return refuse(line, CAKE_EPARSE, "a line with \"dump\" can be imported only into a consistent Redis database");
    if (value.data == NULL)
        return refuse(line, CAKE_EPARSE, "\"value\" is missing");
    int err = json_view_bytes(value, &line->decoded_value, &line->value);
    if (err == CAKE_ENOTFOUND) {
        line->value = (cake_slice_t){value.data, value.len};
        err = 0;
    }
    if (err != 0)
        return refuse(line, err, err == CAKE_EPARSE ? "\"value\" is not valid base64" : cake_strerror(err));
    if (line->value.len > max_value_bytes) {
        snprintf(line->message, sizeof(line->message), "the value has %zu bytes; the limit is %zu", line->value.len,
                 max_value_bytes);
        return CAKE_ETOOBIG;
    }
    return line->kind == LINE_DOCUMENT ? take_expires(line) : 0;
}

void line_explain(const char *text, size_t len, const char *said, char *out, size_t size)
{
    size_t from = 0;
    while (from < len && strchr(JSON_SPACE, text[from]) != NULL)
        from++;
    const char *newline = memchr(text + from, '\n', len - from);
    size_t end = newline == NULL ? len : (size_t)(newline - text), shown = end - from < 40 ? end - from : 40;
    while (shown > 0 && from + shown < len && ((unsigned char)text[from + shown] & 0xc0) == 0x80) /* within a letter */
        shown--;
    if (from == len || text[from] == '{' || text[from] == '[')
        snprintf(out, size, "invalid JSON: %.120s", said);
    else
        snprintf(out, size, "the text is not JSON: \"%.*s\"", (int)shown, text + from);
}

static int take_root(line_t *line, const char *text, size_t len)
{
    memset(line, 0, sizeof(*line));
    json_error_t error;
    /* No number is looked at, so that one of any length may be there. */
    const int err = json_view_open(&line->root, text, len, JSON_REJECT_DUPLICATES | JSON_DECODE_INT_AS_REAL, &error);
    if (err == CAKE_ENOMEM)
        return refuse(line, err, error.text);
    if (err != 0) {
        line_explain(text, len, error.text, line->message, sizeof(line->message));
        return err;
    }
    line->members = json_view_find(line->root, member_names);
    if (!json_view_is(line->root, JSON_OBJECT))
        return refuse(line, CAKE_EPARSE, "a line must be an object with \"key\" and \"value\"");
    return 0;
}

int line_parse_key(line_t *line, const char *text, size_t len)
{
    int err = take_root(line, text, len);
    return err != 0 ? err : take_name(line, "key", &line->decoded_key, &line->key);
}

/* ---- fields, members and counters -------------------------------------------------------------------------------- */

const line_names_t line_names[LINE_KINDS] = {
    [LINE_DOCUMENT] = {"key", NULL, NULL},       [LINE_FIELD] = {"map", "field", NULL},
    [LINE_MEMBER] = {"set", "member", NULL},     [LINE_SCORED] = {"sorted", "member", "score"},
    [LINE_COUNTER] = {"counter", NULL, "value"}, [LINE_ITEM] = {"list", "position", NULL},
};

static line_kind_t kind_of_members(const json_view_members_t *members)
{
    line_kind_t kind = LINE_DOCUMENT;
    while (kind < LINE_KINDS && !json_view_has(members, line_names[kind].key))
        kind++;
    return kind;
}

line_kind_t line_kind_of(json_view_t object)
{
    const json_view_members_t members = json_view_find(object, member_names);
    return kind_of_members(&members);
}

json_view_t line_ignored_member(json_view_t object)
{
    const json_view_members_t members = json_view_find(object, member_names);
    const line_kind_t kind = kind_of_members(&members);
    if (kind == LINE_KINDS)
        return (json_view_t){0};
    const line_names_t *names = &line_names[kind];
    const char *const known[] = {names->key,
                                 names->name,
                                 names->number,
                                 "ttl",
                                 "delete",
                                 "timestamp",
                                 json_view_has(&members, "value") ? NULL : "dump",
                                 kind == LINE_MEMBER || kind == LINE_SCORED ? NULL : "value"};
    for (json_view_iterator_t member = json_view_iterate(object); json_view_next(&member);) {
        bool is_known =
            json_view_is(member.value, JSON_NULL) ||
            (json_view_equals(member.name, "expires") && (kind != LINE_DOCUMENT || begins_with_date(member.value)));
        for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++)
            is_known = is_known || (known[i] != NULL && json_view_equals(member.name, known[i]));
        if (!is_known)
            return member.name;
    }
    return (json_view_t){0};
}

/* The number as it was written, or in quotes: doubles don't hold all whole ones. */
static int take_number(line_t *line)
{
    const char *name = line_names[line->kind].number;
    char copy[JSON_VIEW_SHORT_MAX];
    const json_view_t value = json_view_get(&line->members, name);
    const cake_slice_t number =
        json_view_is_number(value) ? (cake_slice_t){value.data, value.len} : json_view_short_string(value, copy);
    bool is_read =
        number.data != NULL && (line->kind == LINE_COUNTER ? read_integer(number.data, number.len, &line->number)
                                                           : read_score(number.data, number.len, &line->score));
    if (!is_read)
        snprintf(line->message, sizeof(line->message), "\"%s\" must be a %s", name,
                 line->kind == LINE_COUNTER ? "whole number that fits in 64 bits" : "number");
    return is_read ? 0 : CAKE_EPARSE;
}

/* As they are stored together: each zero byte of the key takes two, a counter needs eight more, and a digest stands
 * for a long name. */
static bool is_name_short(const line_t *line)
{
    const size_t digest = 40;
    size_t len = line->key.len + (line->kind == LINE_COUNTER ? 8 : line->name.len < digest ? line->name.len : digest);
    for (size_t i = 0; i < line->key.len; i++)
        len += ((const char *)line->key.data)[i] == 0;
    return len <= CAKE_KEY_MAX - 4;
}

static int take_element(line_t *line, size_t max_value_bytes)
{
    if (json_view_has(&line->members, "delete"))
        return refuse(line, CAKE_EPARSE,
                      "\"delete\" applies only to documents; collections and counters cannot be deleted this way");
    int err = take_name(line, line_names[line->kind].key, &line->decoded_key, &line->key);
    const char *content = line->kind == LINE_COUNTER ? "value" : line_names[line->kind].name;
    if (err == 0)
        err = take_expires(line);
    line->is_end = line->expires_ms != 0 && !json_view_has(&line->members, content);
    if (err == 0 && line->kind == LINE_COUNTER && line->expires_ms != 0 && !line->is_end)
        return refuse(line, CAKE_EINVAL, "the expiry time of a counter must be on a separate line, without \"value\"");
    if (err == 0 && line->is_end)
        return is_name_short(line)
                   ? 0
                   : refuse(line, CAKE_EINVAL,
                            "the key is too long; the limit for a map, set or counter is about 490 bytes");
    if (err == 0 && line_names[line->kind].name != NULL)
        err = take_name(line, line_names[line->kind].name, &line->decoded_name, &line->name);
    if (err == 0 && !is_name_short(line))
        return refuse(line, CAKE_EINVAL, "the key is too long; the limit for a map, set or counter is about 450 bytes");
    if (err == 0 && line->kind == LINE_ITEM && !cake_list_is_position(line->name))
        return refuse(line, CAKE_EINVAL, "\"position\" must be the position of a list item, as export prints it");
    if (err == 0 && line->kind == LINE_ITEM && line->expires_ms != 0)
        return refuse(line, CAKE_EINVAL, "the expiry time of a list must be on a separate line, without \"position\"");
    if (err == 0 && (line->kind == LINE_FIELD || line->kind == LINE_ITEM))
        return take_value(line, max_value_bytes);
    if (err == 0 && line_names[line->kind].number != NULL)
        err = take_number(line);
    return err;
}

/* As export and most programs write it. What is wrong with any other is for line_parse to say. */
static bool take_usual(line_t *line, const char *text, size_t len, size_t max_value_bytes)
{
    static const char *const shapes[] = {[LINE_DOCUMENT] = "{\"key\":\"$\",\"value\":\"$\"",
                                         [LINE_FIELD] = "{\"map\":\"$\",\"field\":\"$\",\"value\":\"$\"",
                                         [LINE_MEMBER] = "{\"set\":\"$\",\"member\":\"$\""};
    cake_slice_t rest = {text, len}, parts[3] = {{0}}, stamp;
    line_kind_t kind = len < 3 || text[2] == 'k' ? LINE_DOCUMENT : text[2] == 'm' ? LINE_FIELD : LINE_MEMBER;
    bool is_usual = shape_skip(&rest, shapes[kind], parts) &&
                    (shape_skip(&rest, "}", NULL) || shape_skip(&rest, ",\"timestamp\":\"$\"}", &stamp));
    if (!is_usual || rest.len > 0 || parts[0].len == 0 || parts[0].len > CAKE_KEY_MAX)
        return false;
    *line = (line_t){.kind = kind, .key = parts[0], .value = parts[kind == LINE_DOCUMENT ? 1 : 2]};
    if (kind != LINE_DOCUMENT)
        line->name = parts[1];
    return line->value.len <= max_value_bytes && (kind == LINE_DOCUMENT || (line->name.len > 0 && is_name_short(line)));
}

int line_parse(line_t *line, const char *text, size_t len, size_t max_value_bytes)
{
    if (take_usual(line, text, len, max_value_bytes))
        return 0;
    int err = take_root(line, text, len);
    line->kind = err != 0 ? LINE_DOCUMENT : kind_of_members(&line->members);
    if (err == 0 && line->kind != LINE_DOCUMENT && line->kind != LINE_KINDS)
        return take_element(line, max_value_bytes);
    line->kind = LINE_DOCUMENT;
    if (err == 0)
        err = take_name(line, "key", &line->decoded_key, &line->key);
    return err != 0 ? err : take_value(line, max_value_bytes);
}

int line_parse_consistent(line_t *line, const char *text, size_t len, size_t max_value_bytes)
{
    int err = take_root(line, text, len);
    if (err != 0)
        return err;
    const line_kind_t kind = kind_of_members(&line->members);
    if (kind != LINE_DOCUMENT && kind != LINE_KINDS)
        return refuse(line, CAKE_EINVAL,
                      "a consistent database can import collections and counters only from the export of a "
                      "consistent database; write this key with a Redis client");
    err = take_name(line, "key", &line->decoded_key, &line->key);
    if (err != 0 && err != CAKE_EINVAL) /* CAKE_EINVAL concerns only the length of the key. */
        return err;
    const json_view_t dump = json_view_get(&line->members, "dump");
    if (dump.data == NULL || json_view_has(&line->members, "value") || json_view_has(&line->members, "delete"))
        return take_value(line, max_value_bytes);
    err = json_view_base64(dump, &line->decoded_value, &line->value);
    if (err != 0)
        return refuse(line, err, err == CAKE_EPARSE ? "\"dump\" is not valid base64" : cake_strerror(err));
    line->is_dump = true;
    return take_expires(line);
}

void line_free(line_t *line)
{
    text_free(&line->decoded_key);
    text_free(&line->decoded_name);
    text_free(&line->decoded_value);
}

/* ---- escapes ----------------------------------------------------------------------------------------------------- */

static const char escapes[] = "t\tn\nr\r\\\\"; /* the letter, and what it stands for */

/* The byte that the escape at text stands for, and in *used how long that is; -1: it is none. */
static int escaped_byte(const char *text, size_t len, size_t *used)
{
    unsigned char byte;
    size_t ignored;
    if (len < 2 || text[0] != '\\')
        return -1;
    *used = 2;
    for (size_t i = 0; i < sizeof(escapes) - 1; i += 2)
        if (escapes[i] == text[1])
            return (unsigned char)escapes[i + 1];
    char percent[3] = {'%', len > 2 ? text[2] : 0, len > 3 ? text[3] : 0};
    *used = 4;
    return text[1] == 'x' && len >= 4 && percent_decode(percent, sizeof(percent), &byte, 1, &ignored) == 0 ? byte : -1;
}

void line_unescape(text_t *out, const char *text, size_t len)
{
    for (size_t i = 0, used; i < len; i += used) {
        int byte = escaped_byte(text + i, len - i, &used);
        if (byte >= 0) {
            text_append(out, &(char){(char)byte}, 1);
        } else {
            const char *next = memchr(text + i + 1, '\\', len - i - 1);
            used = next == NULL ? len - i : (size_t)(next - (text + i));
            text_append(out, text + i, used);
        }
    }
}

static char escape_letter(unsigned char byte)
{
    for (size_t i = 0; i < sizeof(escapes) - 1; i += 2)
        if ((unsigned char)escapes[i + 1] == byte)
            return escapes[i];
    return 0;
}

/* U+0000 to U+001F, U+007F, and U+0080 to U+009F, which have two bytes. */
static bool is_of_control(const unsigned char *data, size_t i, size_t len)
{
    bool is_lead = data[i] == 0xc2 && i + 1 < len && data[i + 1] < 0xa0;
    bool is_second = data[i] >= 0x80 && data[i] < 0xa0 && i > 0 && data[i - 1] == 0xc2;
    return data[i] < 0x20 || data[i] == 0x7f || is_lead || is_second;
}

void line_escape(text_t *out, cake_slice_t bytes)
{
    const unsigned char *data = bytes.data;
    json_t *string = json_stringn(bytes.data, bytes.len);
    bool is_utf8 = string != NULL;
    size_t mark_len = strlen(BYTE_ORDER_MARK);
    bool has_mark = bytes.len >= mark_len && memcmp(data, BYTE_ORDER_MARK, mark_len) == 0;
    for (size_t i = 0; i < bytes.len; i++) {
        char letter = escape_letter(data[i]);
        if (letter != 0)
            text_printf(out, "\\%c", letter);
        else if (data[i] == ' ' && (i == 0 || i == bytes.len - 1)) /* what editors add or drop */
            text_add(out, "\\x20");
        else if (is_of_control(data, i, bytes.len) || (data[i] >= 0x80 && !is_utf8) || (i < mark_len && has_mark))
            text_printf(out, "\\x%02x", data[i]);
        else
            text_append(out, &data[i], 1);
    }
    json_decref(string);
}

int line_from_tsv(text_t *out, const char *text, size_t len)
{
    const char *tab = memchr(text, '\t', len);
    if (tab == NULL)
        return CAKE_EPARSE;
    text_t key = TEXT_INIT(0), value = TEXT_INIT(0);
    line_unescape(&key, text, (size_t)(tab - text));
    line_unescape(&value, tab + 1, len - (size_t)(tab + 1 - text));
    cake_slice_t value_slice = {value.data, value.len};
    if (key.failed || value.failed)
        out->failed = true;
    else
        line_write(out, (cake_slice_t){key.data, key.len}, &value_slice, 0, 0);
    text_free(&key);
    text_free(&value);
    return out->failed ? CAKE_ENOMEM : 0;
}

int line_from_key(text_t *out, const char *text, size_t len)
{
    text_t key = TEXT_INIT(0);
    line_unescape(&key, text, len);
    json_t *line = key.failed ? NULL : json_pack("{s:o,s:b}", "key", bytes_to_json(key.data, key.len), "delete", 1);
    text_json(out, line);
    text_append(out, "\n", 1);
    json_decref(line);
    text_free(&key);
    return out->failed ? CAKE_ENOMEM : 0;
}

const char *line_time(uint64_t unix_ms, char out[CAKE_HLC_TEXT_MAX])
{
    cake_hlc_format(cake_hlc_from_parts(unix_ms, 0), out, CAKE_HLC_TEXT_MAX);
    out[strcspn(out, "+")] = 0; /* the counter */
    return out;
}

/* ,"timestamp":"...","expires":"..."} */
static void end_line(text_t *out, uint64_t timestamp, uint64_t expires_ms)
{
    char stamp[CAKE_HLC_TEXT_MAX];
    if (timestamp != 0 && cake_hlc_format(timestamp, stamp, sizeof(stamp)) > 0)
        text_printf(out, ",\"timestamp\":\"%s\"", stamp);
    if (expires_ms != 0)
        text_printf(out, ",\"expires\":\"%s\"", line_time(expires_ms, stamp));
    text_add(out, "}\n");
}

void line_write(text_t *out, cake_slice_t key, const cake_slice_t *value, uint64_t timestamp, uint64_t expires_ms)
{
    text_add(out, "{\"key\":");
    text_json_bytes(out, key);
    if (value != NULL) {
        text_add(out, ",\"value\":");
        text_json_bytes(out, *value);
    }
    end_line(out, timestamp, expires_ms);
}

void line_write_dump(text_t *out, cake_slice_t key, cake_slice_t dump, uint64_t expires_ms)
{
    text_add(out, "{\"key\":");
    text_json_bytes(out, key);
    text_add(out, ",\"dump\":\"");
    base64_encode(out, dump.data, dump.len);
    text_add(out, "\"");
    end_line(out, 0, expires_ms);
}

void line_write_element(text_t *out, const line_t *line, uint64_t timestamp)
{
    char score[SCORE_TEXT_MAX];
    text_printf(out, "{\"%s\":", line_names[line->kind].key);
    text_json_bytes(out, line->key);
    if (line->is_end) {
        end_line(out, 0, line->expires_ms);
        return;
    }
    if (line_names[line->kind].name != NULL) {
        text_printf(out, ",\"%s\":", line_names[line->kind].name);
        text_json_bytes(out, line->name);
    }
    if (line->kind == LINE_FIELD || line->kind == LINE_ITEM) {
        text_add(out, ",\"value\":");
        text_json_bytes(out, line->value);
    } else if (line->kind == LINE_COUNTER) {
        text_printf(out, ",\"value\":%lld", (long long)line->number);
    } else if (line->kind == LINE_SCORED) { /* JSON has no infinity */
        text_printf(out, isinf(line->score) ? ",\"score\":\"%s\"" : ",\"score\":%s", score_text(line->score, score));
    }
    end_line(out, timestamp, line->expires_ms);
}
