/* format.c: see format.h. */
#include "input/format.h"

#include "common/clock.h"
#include "common/shape.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define FIRST_LINE_MAX (32u << 10)
#define SHOWN_KEY_MAX  100u
#define TTL_MAX_S      3e9 /* 95 years */

/* ---- which one --------------------------------------------------------------------------------------------------- */

static const struct {
    const char *name, *text;
} names[] = {
    [FORMAT_UNKNOWN] = {"auto", "an unknown format"},        [FORMAT_JSON] = {"ndjson", "JSON documents"},
    [FORMAT_TSV] = {"tsv", "tab-separated keys and values"}, [FORMAT_CSV] = {"csv", "a table with a header row"},
    [FORMAT_ETCD] = {"etcd", "etcdctl JSON output"},         [FORMAT_CONSUL] = {"consul", "a Consul export"},
    [FORMAT_REDIS] = {"redis", "redis-dump output"},         [FORMAT_KEYS] = {"keys", "a list of keys"},
};

format_kind_t format_parse(const char *name)
{
    if (strcasecmp(name, "json") == 0)
        return FORMAT_JSON;
    for (size_t i = FORMAT_JSON; i < FORMAT_KEYS; i++)
        if (strcasecmp(name, names[i].name) == 0)
            return (format_kind_t)i;
    return FORMAT_UNKNOWN;
}

const char *format_name(format_kind_t kind)
{
    return names[kind].text;
}

/* Of "shop.tsv.gz": is it so in front of .gz and .zst, in any case? */
static bool is_named(const char *path, const char *ending)
{
    static const char *const packed[] = {".gz", ".zst", ".txt"};
    size_t len = strlen(path), end_len = strlen(ending);
    for (size_t i = 0; i < sizeof(packed) / sizeof(packed[0]); i++) {
        size_t packed_len = strlen(packed[i]);
        if (len > packed_len && strcasecmp(path + len - packed_len, packed[i]) == 0)
            len -= packed_len;
    }
    return len > end_len && strncasecmp(path + len - end_len, ending, end_len) == 0;
}

/* The documents of etcd, Consul and redis-dump have these members. */
static const char *const member_names[] = {
    "key", "value", "header", "kvs", "create_revision", "mod_revision", "lease", "flags", "db", "type", "ttl", NULL};

/* A number, also one that other programs have written again as text; absent if there is none, and NAN if it is none. */
static double number_of(json_view_t value, double absent)
{
    char text[JSON_VIEW_SHORT_MAX], *end = NULL;
    if (value.data == NULL || json_view_is(value, JSON_NULL))
        return absent;
    if (json_view_short_string(value, text).data == NULL)
        return json_view_is_number(value) ? json_view_number(value) : NAN;
    const double number = strtod(text, &end);
    return end != text && *end == 0 ? number : NAN;
}

/* What etcdctl prints where there is no key: only {"header": {"cluster_id": ...}}. */
static bool is_empty_answer(const json_view_members_t *object)
{
    static const char *const header_names[] = {"cluster_id", NULL};
    return json_view_find(json_view_get(object, "header"), header_names).found_count > 0 &&
           !json_view_has(object, "key") && !json_view_has(object, "kvs");
}

/* Reads a piece that may be from any program. Invalid JSON gives a missing value. */
static json_view_t view_leniently(const text_t *piece)
{
    json_view_t root;
    (void)json_view_open(&root, piece->data, piece->len, JSON_VIEW_BINARY | JSON_DECODE_INT_AS_REAL, NULL);
    return root;
}

/* Files of others are told by members that ours don't have. UNKNOWN: this is no document. */
static format_kind_t guess_object(const text_t *piece)
{
    const json_view_t root = view_leniently(piece);
    const json_view_members_t object = json_view_find(root, member_names);
    if (is_empty_answer(&object) ||
        (json_view_has(&object, "create_revision") && json_view_has(&object, "mod_revision")))
        return FORMAT_ETCD;
    if (line_kind_of(root) == LINE_KINDS)
        return FORMAT_UNKNOWN;
    if (json_view_has(&object, "value") && json_view_has(&object, "flags") &&
        (object.size == 3 || !isnan(number_of(json_view_get(&object, "flags"), 0))))
        return FORMAT_CONSUL;
    return json_view_has(&object, "db") && json_view_has(&object, "type") && json_view_has(&object, "ttl")
               ? FORMAT_REDIS
               : FORMAT_JSON;
}

/* Ends an object that was cut off behind the name of its last member. */
static void close_object(text_t *piece)
{
    size_t depth = 0, end = 0;
    bool in_string = false;
    for (size_t i = 0; i < piece->len; i++) {
        char c = piece->data[i];
        if (in_string && c == '\\')
            i++;
        else if (c == '"')
            in_string = !in_string;
        else if (!in_string && (c == '{' || c == '['))
            depth++;
        else if (!in_string && (c == '}' || c == ']'))
            depth--;
        else if (!in_string && c == ':' && depth == 1)
            end = i + 1;
    }
    piece->len = end;
    text_add(piece, "null}");
}

/* UNKNOWN: no piece is a document. */
static format_kind_t guess_pieces(cutter_kind_t cut, const char *text, size_t len)
{
    cutter_t cutter;
    cutter_begin(&cutter, cut, len + strlen("null}"));
    format_kind_t kind = FORMAT_UNKNOWN;
    while (kind == FORMAT_UNKNOWN && cutter_step(&cutter, &text, &len, false)) /* the first lines may be bad ones */
        kind = guess_object(&cutter.piece);
    if (kind == FORMAT_UNKNOWN && cutter.has_piece) { /* the text, or only its beginning, ends within a document */
        kind = guess_object(&cutter.piece);
        close_object(&cutter.piece);
        kind = kind == FORMAT_UNKNOWN ? guess_object(&cutter.piece) : kind;
    }
    cutter_free(&cutter);
    return kind;
}

format_kind_t format_guess_json(const char *text, size_t len)
{
    cutter_kind_t cut = cutter_kind_of_json(text, len);
    format_kind_t kind = cut == CUT_KVS ? FORMAT_ETCD : guess_pieces(cut, text, len);
    /* Consul prints an array; documents of ours may have flags */
    return kind == FORMAT_UNKNOWN || (kind == FORMAT_CONSUL && cut != CUT_VALUES) ? FORMAT_JSON : kind;
}

/* Whether lines with tabs are a table, whose columns are named. Titles may stand above the names. */
static bool has_names(const char *text, size_t len)
{
    table_row_t row = {0};
    const char *end = text + len;
    bool is_table = false;
    for (size_t filled = 0; filled < 2 && text < end;) {
        const char *newline = memchr(text, '\n', (size_t)(end - text));
        const char *line_end = newline == NULL ? end : newline;
        if (!table_split(&row, text, (size_t)(line_end - text), '\t'))
            break;
        filled = table_filled(&row);
        is_table = table_find(&row, "key") != SIZE_MAX && table_find(&row, "value") != SIZE_MAX;
        text = newline == NULL ? end : newline + 1;
    }
    table_free(&row);
    return is_table;
}

format_kind_t format_guess(const char *path, const char *text, size_t len)
{
    size_t at = 0;
    while (at < len && strchr(" \t\n", text[at]) != NULL && text[at] != 0)
        at++;
    const char *newline = memchr(text + at, '\n', len - at);
    size_t line_len = newline == NULL ? len - at : (size_t)(newline - (text + at));
    bool is_long = newline == NULL && len > FIRST_LINE_MAX; /* what has no end is refused as a line, not as a format */
    if (is_named(path, ".csv") || has_names(text, len))
        return FORMAT_CSV;
    if (is_named(path, ".tsv"))
        return FORMAT_TSV;
    if (at == len || is_long || text[at] == '{' || text[at] == '[' || is_named(path, ".json") ||
        is_named(path, ".ndjson") || is_named(path, ".jsonl"))
        return format_guess_json(text, len);
    if (memchr(text + at, '\t', line_len) != NULL)
        return FORMAT_TSV;
    bool is_table = memchr(text + at, ',', line_len) != NULL || memchr(text + at, ';', line_len) != NULL;
    return is_table ? FORMAT_CSV : FORMAT_UNKNOWN;
}

bool format_may_be_json(const char *text, size_t len)
{
    const char *end = text + len;
    while (text < end && (*text == ' ' || *text == '\t' || *text == '\n'))
        text++;
    if (text == end || *text == '{' || *text == '[' || memchr(text, '\n', (size_t)(end - text)) == NULL)
        return true;
    /* a bad line of many: others are whole objects */
    if (cutter_kind_of_json(text, (size_t)(end - text)) != CUT_LINES)
        return false;
    for (const char *line = text, *next; line < end; line = next) {
        next = memchr(line, '\n', (size_t)(end - line));
        next = next == NULL ? end : next + 1;
        if (next - line > 3 && *line == '{' && next[-2] == '}')
            return true;
    }
    return false;
}

cutter_kind_t format_cut(format_kind_t kind, const char *text, size_t len)
{
    if (kind == FORMAT_CSV || kind == FORMAT_TSV)
        return kind == FORMAT_CSV ? CUT_ROWS : CUT_LINES;
    cutter_kind_t cut = cutter_kind_of_json(text, len);
    if (kind != FORMAT_KEYS)
        return cut;
    /* any line can be a key, unless these are the documents of an array, say */
    bool is_json = len > 0 && (*text == '{' || *text == '[') && guess_pieces(cut, text, len) != FORMAT_UNKNOWN;
    return is_json && cut == CUT_VALUES ? CUT_VALUES : CUT_LINES;
}

/* ---- documents --------------------------------------------------------------------------------------------------- */

static int refuse(format_t *format, int err, const char *message)
{
    snprintf(format->message, sizeof(format->message), "%s", message);
    return err;
}

static int write_line(text_t *out, cake_slice_t key, cake_slice_t value)
{
    line_write(out, key, &value, 0, 0);
    return out->failed ? CAKE_ENOMEM : 0;
}

/* Rows with the same key overwrite each other. In a table, an empty cell is a missing key, although a consistent
 * database would accept the empty key. */
static int check_row_key(format_t *format, cake_slice_t key, const text_t *row)
{
    if (key.len == 0)
        return refuse(format, CAKE_EPARSE, "the key is empty; fill it in, or remove the row");
    return warnings_examine_key(&format->warnings, key, row) ? 0 : CAKE_ENOMEM;
}

/* Returns the bytes of a string, which may replace the contents of `room`. If there is no memory, `out` fails. */
static cake_slice_t decode_string(json_view_t string, text_t *room, text_t *out)
{
    text_clear(room);
    const cake_slice_t bytes = json_view_string(string, room);
    out->failed |= room->failed;
    return bytes;
}

/* A value that is not a string stands for its exact text. */
static cake_slice_t decode_field(json_view_t value, text_t *room, text_t *out)
{
    return json_view_is(value, JSON_STRING) ? decode_string(value, room, out) : (cake_slice_t){value.data, value.len};
}

/* {"sku": "a1", "name": "Mug"}: the key is a field of the document. */
static int take_fields(format_t *format, json_view_t root, const text_t *piece, text_t *out)
{
    const json_view_members_t object =
        json_view_find(root, (const char *[]){format->key_field, format->value_field, NULL});
    const json_view_t key = json_view_get(&object, format->key_field);
    const json_view_t value = format->value_field == NULL ? root : json_view_get(&object, format->value_field);
    if ((!json_view_is(key, JSON_STRING) && !json_view_is_number(key)) || value.data == NULL) {
        snprintf(format->message, sizeof(format->message),
                 "field \"%.100s\" is missing, or is not a string or a number",
                 key.data == NULL || value.data != NULL ? format->key_field : format->value_field);
        return CAKE_EPARSE;
    }
    const cake_slice_t name = decode_field(key, &format->key, out);
    const int err = out->failed ? CAKE_ENOMEM : check_row_key(format, name, piece);
    if (err != 0)
        return err;
    return write_line(out, name,
                      format->value_field == NULL ? (cake_slice_t){piece->data, piece->len}
                                                  : decode_field(value, &format->made, out));
}

/* The strings of a document of another program. */
static int take_strings(format_t *format, cake_slice_t key, cake_slice_t value, text_t *out)
{
    text_t *made = &format->made;
    int err = 0;
    text_clear(made);
    if (format->kind == FORMAT_ETCD)
        err = base64_decode(made, key.data, key.len);
    size_t key_len = made->len;
    if (err == 0 && format->kind != FORMAT_REDIS)
        err = base64_decode(made, value.data, value.len);
    if (err != 0)
        return err == CAKE_EPARSE ? refuse(format, err, "\"key\" or \"value\" is not valid base64") : CAKE_ENOMEM;
    if (format->kind == FORMAT_ETCD)
        key = (cake_slice_t){made->data, key_len};
    if (format->kind != FORMAT_REDIS)
        value = (cake_slice_t){made->data + key_len, made->len - key_len};
    return write_line(out, key, value);
}

static int take_entry(format_t *format, const json_view_members_t *object, text_t *out)
{
    const json_view_t key = json_view_get(object, "key"), value = json_view_get(object, "value");
    if (is_empty_answer(object))
        return CAKE_ENOTFOUND;
    if (number_of(json_view_get(object, "lease"), 0) != 0)
        return refuse(format, CAKE_EPARSE, "the key has an etcd lease, and the file does not contain its expiry time");
    if (isnan(number_of(json_view_get(object, "flags"), 0)))
        return refuse(
            format, CAKE_EPARSE,
            "\"flags\" must be a number in a Consul export; if this file is not from Consul, use --format ndjson");
    if (key.data == NULL)
        return refuse(format, CAKE_EPARSE, "\"key\" is missing");
    if (!json_view_is(key, JSON_STRING) ||
        (value.data != NULL && !json_view_is(value, JSON_STRING) && !json_view_is(value, JSON_NULL)))
        return refuse(format, CAKE_EPARSE, "\"key\" and \"value\" must be strings");
    return take_strings(format, decode_string(key, &format->key, out), decode_string(value, &format->name, out), out);
}

/* ---- what redis-dump prints -------------------------------------------------------------------------------------- */

bool format_has_more(const format_t *format)
{
    return format->rest.has_element || format->rest.ends_ms != 0;
}

/* Returns CAKE_ENOTFOUND if the key is to be skipped, and CAKE_EINVAL if the user has to choose a database. */
static int check_database(format_t *format, const text_t *piece)
{
    static const char start[] = "{\"db\":";
    cake_slice_t rest = {piece->data, piece->len};
    format_db_t *db = &format->db;
    double number;
    if (shape_skip(&rest, "{\"db\":#,", NULL)) {
        number = (double)strtoull(piece->data + strlen(start), NULL, 10);
    } else {
        const json_view_members_t object = json_view_find(view_leniently(piece), member_names);
        if (!json_view_has(&object, "db"))
            return 0;
        number = number_of(json_view_get(&object, "db"), NAN);
    }
    if (!(number >= 0 && number <= UINT32_MAX))
        return refuse(format, CAKE_EPARSE, "\"db\" must be the number of a Redis database");
    if (!db->is_selected && !db->is_seen)
        db->number = (uint64_t)number;
    if (db->number == (uint64_t)number) {
        db->is_seen = true;
        return 0;
    }
    if (db->is_selected)
        return CAKE_ENOTFOUND;
    snprintf(format->message, sizeof(format->message),
             "the dump contains Redis databases %u and %u, which cannot share a keyspace; import one at a time with "
             "\"datacake import --db N\"",
             (unsigned)db->number, (unsigned)number);
    return CAKE_EINVAL;
}

/* {"NAME": "VALUE", ...}, ["MEMBER", ...] or [["MEMBER", SCORE], ...]; and then when it ends. */
static int take_rest(format_t *format, text_t *out)
{
    json_view_t value = format->rest.elements.value;
    line_t line = format->rest.line;
    if (!format->rest.has_element) {
        line.expires_ms = format->rest.ends_ms;
        line.is_end = true;
        line_write_element(out, &line, 0);
        format->rest.ends_ms = 0;
        return out->failed ? CAKE_ENOMEM : 0;
    }
    if (line.kind == LINE_SCORED) {
        json_view_iterator_t pair = json_view_iterate(value);
        value = !pair.has_names && json_view_next(&pair) ? pair.value : (json_view_t){0};
        line.score = json_view_next(&pair) ? number_of(pair.value, NAN) : NAN;
    }
    line.name = decode_string(line.kind == LINE_FIELD ? format->rest.elements.name : value, &format->name, out);
    if (line.kind == LINE_FIELD)
        line.value = decode_string(value, &format->made, out);
    bool is_good = json_view_is(value, JSON_STRING) && !isnan(line.score);
    if (is_good)
        line_write_element(out, &line, 0);
    format->rest.has_element = json_view_next(&format->rest.elements);
    if (!is_good)
        return refuse(format, CAKE_EPARSE,
                      "invalid redis-dump line: a field value or member is not a string, or a score is not a number");
    return out->failed ? CAKE_ENOMEM : 0;
}

/* LINE_KINDS: there is no such thing here. */
static line_kind_t kind_of_redis(const char *type)
{
    static const char *const types[] = {"string", "hash", "set", "zset"};
    line_kind_t kind = LINE_DOCUMENT;
    while (kind <= LINE_SCORED && strcasecmp(type, types[kind]) != 0)
        kind++;
    return kind <= LINE_SCORED ? kind : LINE_KINDS;
}

/* The elements are read from a copy, because the caller may replace the piece before the last one has been taken. */
static int begin_rest(format_t *format, line_kind_t kind, cake_slice_t key, json_view_t value, uint64_t expires_ms,
                      text_t *out)
{
    text_t *text = &format->rest.text;
    text_clear(text);
    text_append(text, key.data, key.len);
    text_append(text, value.data, value.len);
    out->failed |= text->failed;
    if (out->failed)
        return CAKE_ENOMEM;
    format->rest.elements = json_view_iterate((json_view_t){text->data + key.len, value.len});
    format->rest.has_element = json_view_next(&format->rest.elements);
    if (!format->rest.has_element)
        return CAKE_ENOTFOUND;
    format->rest.line = (line_t){.kind = kind, .key = {text->data, key.len}};
    format->rest.ends_ms = expires_ms;
    return take_rest(format, out);
}

static int refuse_type(format_t *format, cake_slice_t key, const char *type)
{
    const size_t shown = key.len < SHOWN_KEY_MAX ? key.len : SHOWN_KEY_MAX;
    text_t name = TEXT_INIT(0);
    if (is_utf8_name(key.data, key.len))
        text_append(&name, key.data, shown);
    else
        percent_encode(&name, key.data, shown);
    snprintf(format->message, sizeof(format->message),
             "\"%.100s\" is a %.20s; only strings, hashes, sets and sorted sets can be imported",
             name.data == NULL ? "" : name.data, type);
    text_free(&name);
    return CAKE_EPARSE;
}

static int take_redis(format_t *format, const json_view_members_t *object, text_t *out)
{
    char type[JSON_VIEW_SHORT_MAX];
    const json_view_t key = json_view_get(object, "key"), value = json_view_get(object, "value");
    const bool has_type = json_view_short_string(json_view_get(object, "type"), type).data != NULL;
    double ttl = number_of(json_view_get(object, "ttl"), -1);
    line_kind_t kind = kind_of_redis(type);
    if (ttl == -2 || strcmp(type, "none") == 0) /* it was gone when its value was asked for */
        return CAKE_ENOTFOUND;
    cake_slice_t key_bytes = decode_string(key, &format->key, out);
    if (json_view_is(key, JSON_STRING) && has_type && kind == LINE_KINDS)
        return refuse_type(format, key_bytes, type);
    bool is_whole = json_view_is(value, kind == LINE_DOCUMENT ? JSON_STRING
                                        : kind == LINE_FIELD  ? JSON_OBJECT
                                                              : JSON_ARRAY);
    if (!json_view_is(key, JSON_STRING) || !has_type || !is_whole)
        return refuse(format, CAKE_EPARSE,
                      "invalid redis-dump line: it must have a \"key\", a \"type\" and a \"value\" of that type");
    if (isnan(ttl))
        return refuse(format, CAKE_EPARSE, "\"ttl\" must be a number of seconds");
    /* It counts from now on: the file does not say when it was made. */
    format->now_ms = format->now_ms == 0 ? wall_ms() : format->now_ms;
    uint64_t expires_ms = ttl < 0 ? 0 : format->now_ms + (uint64_t)((ttl < TTL_MAX_S ? ttl : TTL_MAX_S) * 1000);
    if (kind == LINE_DOCUMENT) {
        cake_slice_t bytes = decode_string(value, &format->made, out);
        line_write(out, key_bytes, &bytes, 0, expires_ms);
        return out->failed ? CAKE_ENOMEM : 0;
    }
    return begin_rest(format, kind, key_bytes, value, expires_ms, out);
}

/* ---- objects ----------------------------------------------------------------------------------------------------- */

/* How the programs write most documents: without a lease, an end or escapes. */
static const char *const usual[] = {
    [FORMAT_ETCD] = "{\"key\":\"$\",\"create_revision\":#,\"mod_revision\":#,\"version\":#,\"value\":\"$\"}",
    [FORMAT_CONSUL] = "{\"key\":\"$\",\"flags\":#,\"value\":\"$\"}",
    [FORMAT_REDIS] = "{\"db\":#,\"key\":\"$\",\"ttl\":-1,\"type\":\"string\",\"value\":\"$\",\"size\":#}",
};

static int take_object(format_t *format, const text_t *piece, text_t *out)
{
    cake_slice_t rest = {piece->data, piece->len}, parts[2];
    int err = format->kind == FORMAT_REDIS ? check_database(format, piece) : 0;
    if (err != 0)
        return err;
    if (format->key_field == NULL && format->value_field != NULL && strcmp(format->value_field, "value") != 0)
        format->key_field = "key";
    if (format->kind == FORMAT_JSON && format->key_field == NULL) {
        warnings_examine_json(&format->warnings, piece);
        text_append(out, piece->data, piece->len);
        text_append(out, "\n", 1);
        return out->failed ? CAKE_ENOMEM : 0;
    }
    if (usual[format->kind] != NULL && shape_skip(&rest, usual[format->kind], parts) && rest.len == 0)
        return take_strings(format, parts[0], parts[1], out);
    json_error_t error; /* numbers may be of any length */
    json_view_t root;
    const size_t flags =
        JSON_REJECT_DUPLICATES | JSON_DECODE_INT_AS_REAL | (format->kind == FORMAT_REDIS ? JSON_VIEW_BINARY : 0);
    err = json_view_open(&root, piece->data, piece->len, flags, &error);
    if (!json_view_is(root, JSON_OBJECT)) {
        line_explain(piece->data, piece->len, err != 0 ? error.text : "expected an object", format->message,
                     sizeof(format->message));
        return CAKE_EPARSE;
    }
    if (format->kind == FORMAT_JSON)
        return take_fields(format, root, piece, out);
    const json_view_members_t object = json_view_find(root, member_names);
    return format->kind == FORMAT_REDIS ? take_redis(format, &object, out) : take_entry(format, &object, out);
}

/* ---- lines ------------------------------------------------------------------------------------------------------- */

static bool is_json(const char *text, size_t len)
{
    bool may_be = len > 1 && strchr("{[\"", *text) != NULL && *text != 0;
    json_t *value =
        may_be ? json_loadb(text, len, JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL, NULL) : NULL;
    json_decref(value);
    return value != NULL;
}

/* A value that is JSON as it stands is kept so, unless it also is without its escapes: those of the JSON would be
 * lost. */
static bool is_json_by_escapes(const char *text, size_t len)
{
    if (memchr(text, '\\', len) == NULL || !is_json(text, len))
        return false;
    text_t plain = TEXT_INIT(0);
    line_unescape(&plain, text, len);
    bool is_same = !plain.failed && is_json(plain.data, plain.len);
    text_free(&plain);
    return !is_same;
}

/* "Blue, ""large""": in quotes, as tables have cells. */
static bool is_cell(const char *text, size_t len)
{
    if (len < 2 || text[0] != '"' || text[len - 1] != '"')
        return false;
    for (size_t i = 1; i < len - 1; i++)
        if (text[i] == '"' && (++i == len - 1 || text[i] != '"'))
            return false;
    return true;
}

/* The value "blue" may be a JSON string or a quoted cell. Only a spreadsheet writes "27"" screen", or quotes a key. */
static void survey_tsv(format_t *format, const text_t *piece)
{
    const char *tab = format->has_quoted_cells ? NULL : memchr(piece->data, '\t', piece->len);
    if (tab == NULL)
        return;
    size_t key_len = (size_t)(tab - piece->data), value_len = piece->len - key_len - 1;
    format->has_quoted_cells =
        is_cell(piece->data, key_len) || (is_cell(tab + 1, value_len) && !is_json(tab + 1, value_len));
}

/* Returns the bytes that a cell stands for, which are either the cell itself or the new contents of `room`. */
static cake_slice_t decode_cell(format_t *format, const char *text, size_t len, bool is_value, text_t *room)
{
    text_clear(room);
    if (format->has_quoted_cells && is_cell(text, len)) {
        for (size_t i = 1; i < len - 1; i += text[i] == '"' ? 2 : 1)
            text_append(room, text + i, 1);
        return (cake_slice_t){room->len == 0 ? "" : room->data, room->len};
    }
    if (len > 0 && *text == '"')
        format->warnings.found |= WARNING_QUOTES;
    if (memchr(text, '\\', len) == NULL || (is_value && is_json_by_escapes(text, len)))
        return (cake_slice_t){text, len};
    line_unescape(room, text, len);
    if (room->len != len)
        format->warnings.found |= WARNING_ESCAPES;
    return (cake_slice_t){room->data, room->len};
}

static int take_tsv(format_t *format, const text_t *piece, text_t *out)
{
    const char *tab = memchr(piece->data, '\t', piece->len);
    if (strspn(piece->data, " \t") == piece->len) /* an empty row */
        return CAKE_ENOTFOUND;
    if (tab == NULL)
        return refuse(format, CAKE_EPARSE, "the line has no tab between the key and the value");
    size_t key_len = (size_t)(tab - piece->data), value_len = piece->len - key_len - 1;
    cake_slice_t key = {piece->data, key_len}, value = {tab + 1, value_len};
    if (format->is_quoted) {
        if (!table_split(&format->row, piece->data, piece->len, '\t') || format->row.count != 2)
            return refuse(format, CAKE_EPARSE,
                          "the line has more than two columns; for a table with a header row, use --format csv");
        key = table_cell(&format->row, 0);
        value = table_cell(&format->row, 1);
    } else if (format->cells == TSV_AUTO) {
        survey_tsv(format, piece);
        key = decode_cell(format, piece->data, key_len, false, &format->key);
        value = decode_cell(format, tab + 1, value_len, true, &format->made);
        if (format->key.failed || format->made.failed)
            return CAKE_ENOMEM;
    }
    const int err = check_row_key(format, key, piece);
    if (err != 0)
        return err;
    warnings_examine_row(&format->warnings, key, value);
    return format->cells == TSV_ESCAPED ? line_from_tsv(out, piece->data, piece->len) : write_line(out, key, value);
}

/* A key as `ls` prints it, or the "key" of a document, as `export` does. */
static int take_key(format_t *format, const text_t *piece, text_t *out)
{
    line_t line = {0};
    size_t from = strspn(piece->data, " "), to = piece->len;
    while (to > from && piece->data[to - 1] == ' ') /* those of a key are escaped */
        to--;
    if (from == to)
        return CAKE_ENOTFOUND;
    if (piece->data[from] != '{' || line_parse_key(&line, piece->data, piece->len) != 0) {
        bool is_element = line_kind_of(line.root) < LINE_KINDS; /* as export prints it, too */
        line_free(&line);
        return is_element ? refuse(format, CAKE_EPARSE,
                                   "only documents can be deleted with --from, not collections or counters")
                          : line_from_key(out, piece->data + from, to - from);
    }
    text_t escaped = TEXT_INIT(0);
    line_escape(&escaped, line.key);
    int err = escaped.failed ? CAKE_ENOMEM : line_from_key(out, escaped.data, escaped.len);
    text_free(&escaped);
    line_free(&line);
    return err;
}

/* ---- tables ------------------------------------------------------------------------------------------------------ */

static int refuse_header(format_t *format, const char *message)
{
    text_t columns = TEXT_INIT(0);
    for (size_t i = 0; i < format->row.count && columns.len < 120; i++) {
        text_add(&columns, i == 0 ? "" : ", ");
        text_add(&columns, table_cell(&format->row, i).data);
    }
    snprintf(format->message, sizeof(format->message), "%s; the columns are: %.120s", message,
             columns.failed ? "" : columns.data);
    text_free(&columns);
    return CAKE_EINVAL;
}

/* Titles and empty rows may stand above the header: they have one cell. */
static int take_header(format_t *format)
{
    const table_row_t *row = &format->row;
    size_t filled = table_filled(row);
    format->key_column = table_find(row, format->key_field == NULL ? "key" : format->key_field);
    if (format->key_column == SIZE_MAX)
        return filled < 2 ? CAKE_ENOTFOUND
                          : refuse_header(format, "the key column was not found; name it with --key-field NAME");
    bool is_whole = format->value_field != NULL && strcmp(format->value_field, "*") == 0;
    format->value_column =
        is_whole ? SIZE_MAX : table_find(row, format->value_field == NULL ? "value" : format->value_field);
    if (format->value_column == SIZE_MAX && format->value_field != NULL && !is_whole)
        return refuse_header(format, "the column named by --value-field was not found");
    if (format->value_field == NULL && filled == 1)
        return refuse_header(format, "the table has no column for the value");
    if (format->value_column != SIZE_MAX && format->value_field == NULL && filled != 2)
        return refuse_header(
            format, "use --value-field value to store one column, or --value-field '*' to store the whole row");
    format->row.skips_space = table_has_space(row);
    for (size_t i = 0; i < row->count; i++)
        if (table_cell(row, i).len > 0 && table_find(row, table_cell(row, i).data) < i)
            return refuse_header(format, "two columns have the same name");
    table_row_t header = format->row;
    format->row = format->header;
    format->row.skips_space = header.skips_space;
    format->header = header;
    format->has_header = true;
    return CAKE_ENOTFOUND;
}

/* {"sku": "a1", "name": "Mug"} */
static void write_row(const format_t *format, text_t *out)
{
    const char *before = "{";
    for (size_t i = 0; i < format->header.count; i++) {
        cake_slice_t name = table_name(&format->header, i);
        if (name.len == 0)
            continue;
        text_add(out, before);
        text_json_bytes(out, name);
        text_add(out, ":");
        text_json_bytes(out, table_cell(&format->row, i));
        before = ",";
    }
    text_add(out, "}");
}

static int take_row(format_t *format, const text_t *piece, text_t *out)
{
    if (format->header.count == 0 && piece->len == 5 && strncasecmp(piece->data, "sep=", 4) == 0)
        return CAKE_ENOTFOUND;
    if (!table_split(&format->row, piece->data, piece->len, format->delimiter))
        return format->row.cells.failed ? CAKE_ENOMEM : refuse(format, CAKE_EPARSE, "the row has too many columns");
    if (table_filled(&format->row) == 0)
        return CAKE_ENOTFOUND;
    if (!format->has_header)
        return take_header(format);
    if (format->row.count != format->header.count && !table_is_padded(&format->row, format->header.count)) {
        snprintf(format->message, sizeof(format->message), "the row has %zu columns, but the header has %zu",
                 format->row.count, format->header.count);
        return CAKE_EPARSE;
    }
    cake_slice_t key = table_cell(&format->row, format->key_column);
    const int err = check_row_key(format, key, piece);
    if (err != 0)
        return err;
    if (format->value_column != SIZE_MAX)
        return write_line(out, key, table_cell(&format->row, format->value_column));
    text_clear(&format->made);
    write_row(format, &format->made);
    if (format->made.failed)
        return CAKE_ENOMEM;
    return write_line(out, key, (cake_slice_t){format->made.data, format->made.len});
}

/* The text by which the kind was guessed may have ended within the first document. */
static void guess_again(format_t *format, const text_t *piece)
{
    format_kind_t kind = guess_object(piece);
    format->is_guess = kind == FORMAT_UNKNOWN && format->key_field == NULL;
    if (kind == FORMAT_ETCD || kind == FORMAT_REDIS || (kind == FORMAT_CONSUL && format->is_list))
        format->kind = kind;
}

int format_survey(format_t *format, const text_t *piece)
{
    if (format->kind == FORMAT_TSV)
        survey_tsv(format, piece);
    return format->kind == FORMAT_REDIS && check_database(format, piece) == CAKE_EINVAL ? CAKE_EINVAL : 0;
}

int format_line(format_t *format, const text_t *piece, text_t *out)
{
    format->warnings.found = 0;
    if (format_has_more(format))
        return take_rest(format, out);
    if (format->is_guess && format->kind == FORMAT_JSON)
        guess_again(format, piece);
    switch (format->kind) {
    case FORMAT_TSV:
        return take_tsv(format, piece, out);
    case FORMAT_CSV:
        return take_row(format, piece, out);
    case FORMAT_KEYS:
        return take_key(format, piece, out);
    case FORMAT_UNKNOWN:
    case FORMAT_JSON:
    case FORMAT_ETCD:
    case FORMAT_CONSUL:
    case FORMAT_REDIS:
        break;
    }
    return strspn(piece->data, " \t") == piece->len ? CAKE_ENOTFOUND : take_object(format, piece, out);
}

void format_free(format_t *format)
{
    text_free(&format->rest.text);
    format->rest.has_element = false;
    format->rest.ends_ms = 0;
    text_free(&format->made);
    text_free(&format->key);
    text_free(&format->name);
    warnings_free(&format->warnings);
    table_free(&format->header);
    table_free(&format->row);
}
