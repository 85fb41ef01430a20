/* cutter.c: see cutter.h. */
#include "input/cutter.h"

#include "common/shape.h"

#include <string.h>

void cutter_begin(cutter_t *cutter, cutter_kind_t kind, size_t max_piece)
{
    *cutter = (cutter_t){.kind = kind, .delimiter = ',', .piece = TEXT_INIT(max_piece)};
}

void cutter_free(cutter_t *cutter)
{
    text_free(&cutter->piece);
}

static void begin_piece(cutter_t *cutter)
{
    text_clear(&cutter->piece);
    cutter->piece_len = 0;
    cutter->is_too_long = false;
    cutter->has_piece = true;
    cutter->line = cutter->lines + 1;
}

/* Takes so many bytes of text. */
static void take(cutter_t *cutter, const char **text, size_t *len, size_t taken)
{
    bool is_kept = !cutter->is_counting || (cutter->kind == CUT_KVS && !cutter->json.in_list);
    cutter->piece_len += taken;
    if (cutter->has_piece && !cutter->is_too_long) {
        cutter->is_too_long = cutter->piece_len > cutter->piece.max;
        if (cutter->is_too_long)
            text_free(&cutter->piece);
        else if (is_kept)
            text_append(&cutter->piece, *text, taken);
    }
    *text += taken;
    *len -= taken;
}

static bool give(cutter_t *cutter)
{
    cutter->has_piece = false;
    cutter->count++;
    return true;
}

/* ---- lines and rows ---------------------------------------------------------------------------------------------- */

static uint64_t count_lines(const char *text, size_t len)
{
    uint64_t count = 0;
    for (const char *end = text + len; (text = memchr(text, '\n', (size_t)(end - text))) != NULL; text++)
        count++;
    return count;
}

/* The "\n" that ends the row, or NULL. Quotes count where a column begins, and "" inside of them is none. */
static const char *row_end(cutter_t *cutter, const char *text, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        if (cutter->in_string) {
            const char *quote = memchr(text + i, '"', len - i);
            size_t inside = quote == NULL ? len - i : (size_t)(quote - (text + i));
            cutter->lines += count_lines(text + i, inside);
            cutter->in_string = quote == NULL;
            cutter->last = '"';
            i += inside;
            continue;
        }
        char c = text[i], last = cutter->last;
        bool begins_column = last == 0 || last == cutter->delimiter;
        if (c == '\n')
            return text + i;
        if (c == '"')
            cutter->in_string = begins_column || last == '"';
        cutter->last = c == ' ' && begins_column ? last : c; /* some put a space behind each delimiter */
    }
    return NULL;
}

static bool step_line(cutter_t *cutter, const char **text, size_t *len, bool is_end)
{
    while (*len > 0) {
        if (!cutter->has_piece)
            begin_piece(cutter);
        const char *end = cutter->kind == CUT_ROWS ? row_end(cutter, *text, *len) : memchr(*text, '\n', *len);
        take(cutter, text, len, end == NULL ? *len : (size_t)(end - *text));
        if (end == NULL)
            break;
        ++*text, --*len;
        cutter->lines++;
        cutter->last = 0;
        if (cutter->piece_len > 0)
            return give(cutter);
        cutter->has_piece = false;
    }
    return is_end && cutter->has_piece && !cutter->in_string && give(cutter);
}

/* ---- JSON values ------------------------------------------------------------------------------------------------- */

static bool is_space(char c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

/* How much of text belongs to the value that has begun. *is_over: it ends there. Before a list "kvs" it returns early,
 * behind each bracket that may be its first. */
static size_t value_len(cutter_t *cutter, const char *text, size_t len, bool *is_over)
{
    *is_over = true;
    for (size_t i = 0; i < len; i++) {
        if (cutter->in_string && !cutter->json.is_escaped)
            i += shape_plain(text + i, len - i);
        if (i == len)
            break;
        char c = text[i];
        if (cutter->in_string) {
            cutter->in_string = c != '"' || cutter->json.is_escaped;
            cutter->json.is_escaped = c == '\\' && !cutter->json.is_escaped;
        } else if (c == '"') {
            cutter->in_string = true;
        } else if (c == '{' || c == '[') {
            if (cutter->json.depth++ == 1 && c == '[' && cutter->kind == CUT_KVS && !cutter->json.in_list) {
                *is_over = false;
                return i + 1;
            }
        } else if (cutter->json.depth == 0 && (c == '}' || c == ']' || c == ',' || is_space(c))) {
            return i > 0 || cutter->piece_len > 0 ? i : 1; /* behind a number, say; or it is all by itself */
        } else if ((c == '}' || c == ']') && --cutter->json.depth == 0) {
            return i + 1;
        }
    }
    *is_over = false;
    return len;
}

/* Text around JSON is a piece up to its line's end, or up to where JSON begins: one error, not one for each word. */
static size_t stray_len(const char *text, size_t len, bool *is_over)
{
    size_t i = 0;
    while (i < len && text[i] != '\n' && text[i] != '{' && text[i] != '[')
        i++;
    *is_over = i < len;
    return i;
}

/* What etcdctl prints is {"header": ..., "kvs": [...], ...}. Its members may have been sorted, and written over several
 * lines, as by jq. */
static bool has_begun_kvs(const cutter_t *cutter)
{
    static const char name[] = "\"kvs\":[";
    const text_t *piece = &cutter->piece;
    size_t at = piece->len, left = strlen(name);
    if (cutter->kind != CUT_KVS || cutter->json.in_list || cutter->json.depth != 2)
        return false;
    for (; at > 0 && left > 0 && (is_space(piece->data[at - 1]) || piece->data[at - 1] == name[left - 1]); at--)
        left -= !is_space(piece->data[at - 1]);
    return left == 0;
}

/* Takes what is between two values. False: there is nothing more. */
static bool find_value(cutter_t *cutter, const char **text, size_t *len)
{
    for (; *len > 0; ++*text, --*len) {
        char c = **text;
        if (c == '[' && !cutter->json.in_list && cutter->kind == CUT_VALUES) {
            cutter->json.in_list = true;
        } else if (c == ']' && cutter->json.in_list) {
            cutter->json.in_list = false;
            cutter->json.is_skipping = cutter->kind == CUT_KVS;
            cutter->json.depth = 1; /* of the object around the list */
        } else if (!is_space(c) && c != ',') {
            return true;
        }
        cutter->lines += c == '\n';
    }
    return false;
}

/* Takes the space out of a value over several lines, which is one line then. In a string a line end is wrong, and stays
 * so as a tab. */
static void join_lines(text_t *piece)
{
    size_t to = 0;
    bool in_string = false, is_escaped = false;
    if (piece->len == 0 || memchr(piece->data, '\n', piece->len) == NULL)
        return;
    for (size_t i = 0; i < piece->len; i++) {
        char c = piece->data[i];
        if (!in_string && is_space(c))
            continue;
        in_string = c == '"' && !is_escaped ? !in_string : in_string;
        is_escaped = in_string && c == '\\' && !is_escaped;
        piece->data[to++] = c == '\n' ? '\t' : c;
    }
    piece->len = to;
    piece->data[to] = 0;
}

static bool step_value(cutter_t *cutter, const char **text, size_t *len, bool is_end)
{
    while (*len > 0) {
        if (!cutter->has_piece && !cutter->json.is_skipping) {
            if (!find_value(cutter, text, len))
                break;
            if (cutter->json.is_skipping)
                continue;
            begin_piece(cutter);
            cutter->json.depth = 0;
            cutter->json.is_stray = !cutter->json.in_list && strchr("{}[]", **text) == NULL;
        }
        bool is_over = false;
        size_t taken =
            cutter->json.is_stray ? stray_len(*text, *len, &is_over) : value_len(cutter, *text, *len, &is_over);
        cutter->lines += count_lines(*text, taken);
        take(cutter, text, len, taken);
        if (is_over && cutter->json.is_skipping) {
            cutter->json.is_skipping = false;
        } else if (is_over) {
            join_lines(&cutter->piece);
            return give(cutter);
        }
        if (cutter->has_piece && has_begun_kvs(cutter)) {
            cutter->json.has_kvs = cutter->json.in_list = true;
            cutter->has_piece = false;
        }
    }
    return is_end && cutter->has_piece && cutter->json.depth == 0 && !cutter->in_string && give(cutter);
}

static bool has(const char *text, size_t len, const char *name)
{
    return memmem(text, len, name, strlen(name)) != NULL;
}

/* A whole object with a key, on a line of its own: what precedes it is a line, too, good or bad. */
static bool is_document(const char *text, size_t len)
{
    cutter_t cutter = {0};
    bool is_over = false;
    const char *newline = memchr(text, '\n', len);
    size_t line = newline == NULL ? len : (size_t)(newline - text);
    size_t value = *text == '{' ? value_len(&cutter, text, line, &is_over) : 0;
    while (value < line && is_space(text[value]))
        value++;
    return is_over && value == line && has(text, line, "\"key\"");
}

/* The text ends within a value in base64, which may be long and come first. */
static bool is_cut_in_base64(const cutter_t *cutter)
{
    static const char letters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const text_t *piece = &cutter->piece;
    const char *quote = cutter->has_piece && cutter->in_string ? memrchr(piece->data, '"', piece->len) : NULL;
    return quote != NULL && has(piece->data, piece->len, "\"value\"") &&
           strspn(quote + 1, letters) == strlen(quote + 1);
}

/* Whether etcdctl has printed this. Other lines, such as those of a log, may come first. */
static bool is_of_etcdctl(const char *text, size_t len)
{
    cutter_t cutter;
    const char *at = text;
    size_t left = len;
    cutter_begin(&cutter, CUT_KVS, len);
    while (cutter_step(&cutter, &at, &left, false) && !cutter.json.has_kvs)
        if (has(cutter.piece.data, cutter.piece.len, "\"key\""))
            break;
    bool is_cut = is_cut_in_base64(&cutter);
    cutter_free(&cutter);
    len -= left;
    return cutter.json.has_kvs && (is_cut || has(text, len, "\"cluster_id\"") || has(text, len, "\"create_revision\""));
}

/* Behind a line that is no document, as of a log, an array or an object over several lines begins. */
static bool is_before_values(const char *text, size_t line, size_t len)
{
    size_t next = line;
    while (next < len && is_space(text[next]))
        next++;
    bool is_alone = next + 1 < len && text[next] == '{' && text[next + 1] == '\n';
    return next < len && (text[next] == '[' || is_alone) && !has(text, line, "\"key\"");
}

/* Moves on to the first line that begins as documents do. */
static void skip_to_json(const char **text, size_t *len)
{
    const char *end = *text + *len, *at = *text;
    for (const char *newline; at < end; at = newline == NULL ? end : newline + 1) {
        while (at < end && is_space(*at))
            at++;
        if (at < end && (*at == '{' || *at == '['))
            break;
        newline = memchr(at, '\n', (size_t)(end - at));
    }
    *text = at;
    *len = (size_t)(end - at);
}

cutter_kind_t cutter_kind_of_json(const char *text, size_t len)
{
    skip_to_json(&text, &len);
    if (len == 0)
        return CUT_LINES;
    if (*text == '[')
        return CUT_VALUES;
    if (is_of_etcdctl(text, len))
        return CUT_KVS;
    cutter_t cutter = {0};
    bool is_over;
    const char *newline = memchr(text, '\n', len);
    size_t line = newline == NULL ? len : (size_t)(newline - text);
    size_t value = value_len(&cutter, text, line, &is_over);
    if (is_over) {
        while (value < line && is_space(text[value]))
            value++;
        return value == line && !is_before_values(text, line, len) ? CUT_LINES : CUT_VALUES;
    }
    /* The value goes on after its first line, or that line is a bad one of many. */
    size_t next = line, last = line;
    while (next < len && is_space(text[next]))
        next++;
    while (is_space(text[last - 1]))
        last--;
    if (next < len && is_document(text + next, len - next))
        return CUT_LINES;
    bool goes_on = strchr("{[,:", text[last - 1]) != NULL || (next < len && strchr(",:]}", text[next]) != NULL);
    return newline != NULL && !cutter.in_string && goes_on ? CUT_VALUES : CUT_LINES;
}

/* ---- both -------------------------------------------------------------------------------------------------------- */

bool cutter_step(cutter_t *cutter, const char **text, size_t *len, bool is_end)
{
    bool is_json = cutter->kind == CUT_VALUES || cutter->kind == CUT_KVS;
    return is_json ? step_value(cutter, text, len, is_end) : step_line(cutter, text, len, is_end);
}

const char *cutter_complaint(const cutter_t *cutter)
{
    if (cutter->kind == CUT_ROWS && cutter->has_piece)
        return "a quoted cell has no closing quote";
    if (cutter->has_piece || cutter->json.in_list || cutter->json.is_skipping)
        return "the input ends in the middle of a JSON value; it is probably truncated";
    return NULL;
}
