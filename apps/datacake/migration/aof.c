#include "migration/aof.h"

#include "common/escape.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define LINE_BYTES    1024u
#define WORDS_MAX     (UINT64_C(1) << 26)
#define COMMAND_BYTES (UINT64_C(1) << 30) /* Redis limits the query buffer of a client to this size. */

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

typedef struct aof_reader {
    const aof_input_t *input;
    problem_t *problem;
    cake_slice_t unread;
    uint64_t offset;       /* This many bytes of the file have been parsed. */
    uint64_t valid_offset; /* The last whole command outside of a transaction ends here. */
    bool is_in_transaction;
    text_t bytes; /* The words of the current command follow each other here. */
    text_t words; /* This is an array of cake_slice_t. Only their lengths are set until the command is whole. */
    char line[LINE_BYTES];
    char block[64u << 10];
} aof_reader_t;

bool aof_is_file(cake_slice_t start)
{
    const unsigned char *text = start.data;
    return start.len >= 4 && (memcmp(text, "#TS:", 4) == 0 ||
                              (text[0] == '*' && isdigit(text[1]) && (isdigit(text[2]) || text[2] == '\r')));
}

static bool reader_truncated(const aof_reader_t *reader)
{
    return problem_set(reader->problem, PROBLEM_FATAL,
                       "the append-only file %s is truncated inside the %s at byte %llu; stop Redis and copy the file "
                       "again, or remove the incomplete end with \"redis-check-aof --fix\"",
                       reader->input->name, reader->is_in_transaction ? "transaction" : "command",
                       (unsigned long long)reader->valid_offset);
}

static bool reader_damaged(const aof_reader_t *reader)
{
    return problem_set(reader->problem, PROBLEM_FATAL,
                       "the append-only file %s is damaged after byte %llu; copy the file again, or discard all "
                       "writes from there on with \"redis-check-aof --fix\"",
                       reader->input->name, (unsigned long long)reader->valid_offset);
}

/* Afterward, reader->unread is empty only at the end of the file. */
static bool reader_fill(aof_reader_t *reader)
{
    if (reader->unread.len > 0)
        return true;
    reader->unread.data = reader->block;
    return reader->input->read(reader->input->read_arg, reader->block, sizeof(reader->block), &reader->unread.len) == 0;
}

/* Consumes between 1 and `most` bytes. */
static bool reader_take(aof_reader_t *reader, uint64_t most, cake_slice_t *out)
{
    if (!reader_fill(reader))
        return false;
    *out = (cake_slice_t){reader->unread.data, most < reader->unread.len ? (size_t)most : reader->unread.len};
    reader->unread = (cake_slice_t){(const char *)out->data + out->len, reader->unread.len - out->len};
    reader->offset += out->len;
    return out->len > 0 || reader_truncated(reader);
}

/* Reads a line that ends with CRLF into reader->line, without that ending. */
static bool reader_line(aof_reader_t *reader)
{
    for (size_t len = 0; len < LINE_BYTES; len++) {
        cake_slice_t byte = {"", 0};
        if (!reader_take(reader, 1, &byte))
            return false;
        reader->line[len] = *(const char *)byte.data;
        if (reader->line[len] == '\n' && len > 0 && reader->line[len - 1] == '\r') {
            reader->line[len - 1] = 0;
            return true;
        }
        if (reader->line[len] == '\n' || reader->line[len] == 0)
            break;
    }
    return reader_damaged(reader);
}

static bool reader_word(aof_reader_t *reader)
{
    uint64_t len = 0;
    if (!reader_line(reader))
        return false;
    if (reader->line[0] != '$' || parse_number(reader->line + 1, 0, COMMAND_BYTES - reader->bytes.len, &len) != 0)
        return reader_damaged(reader);
    text_append(&reader->words, &(cake_slice_t){NULL, (size_t)len}, sizeof(cake_slice_t));
    for (cake_slice_t piece = {"", 0}; len > 0; len -= piece.len) {
        if (!reader_take(reader, len, &piece))
            return false;
        text_append(&reader->bytes, piece.data, piece.len);
    }
    if (reader->bytes.failed || reader->words.failed)
        return problem_no_memory(reader->problem);
    return reader_line(reader) && (reader->line[0] == 0 || reader_damaged(reader));
}

/* The header of the command is in reader->line. */
static bool reader_command(aof_reader_t *reader, aof_command_fn on_command, void *arg)
{
    uint64_t count = 0;
    if (reader->line[0] != '*' || parse_number(reader->line + 1, 1, WORDS_MAX, &count) != 0)
        return reader_damaged(reader);
    text_clear(&reader->bytes);
    text_clear(&reader->words);
    for (uint64_t i = 0; i < count; i++)
        if (!reader_word(reader))
            return false;
    cake_slice_t *words = (void *)reader->words.data;
    if (words == NULL || words[0].len == 0)
        return reader_damaged(reader);
    for (size_t i = 0, start = 0; i < count; start += words[i++].len)
        words[i].data = reader->bytes.data + start;
    if (!word_is_among(words[0], "MULTI EXEC"))
        return on_command(arg, (resp_words_t){words, (size_t)count});
    if (reader->is_in_transaction != word_is_among(words[0], "EXEC"))
        return reader_damaged(reader);
    reader->is_in_transaction = !reader->is_in_transaction;
    return true;
}

bool aof_read(const aof_input_t *input, aof_command_fn on_command, void *arg, problem_t *problem)
{
    aof_reader_t reader = {.input = input, .problem = problem, .unread = input->first};
    bool is_ok = true;
    reader.offset = reader.valid_offset = input->offset;
    while (is_ok && (is_ok = reader_fill(&reader)) && reader.unread.len > 0) {
        is_ok = reader_line(&reader) && (reader.line[0] == '#' || reader_command(&reader, on_command, arg));
        if (!reader.is_in_transaction)
            reader.valid_offset = reader.offset;
    }
    text_free(&reader.bytes);
    text_free(&reader.words);
    return is_ok && (!reader.is_in_transaction || reader_truncated(&reader));
}

/* ---- The manifest ------------------------------------------------------------------------------------------------ */

/* A line of a manifest consists of pairs of a field and its value. Unknown fields are ignored, as in Redis. */
typedef struct manifest_entry {
    char name[AOF_NAME_MAX];
    uint64_t sequence;
    char type; /* The types are b (base), i (incremental) and h (history, which Redis is about to delete). */
} manifest_entry_t;

static const char *skip_blanks(const char *at, const char *end)
{
    while (at < end && isspace((unsigned char)*at))
        at++;
    return at;
}

/* Redis writes a name with spaces or other special bytes in double quotes, with escapes. */
static bool read_token(const char **at, const char *end, char out[AOF_NAME_MAX])
{
    const bool is_quoted = *at < end && **at == '"';
    size_t len = 0;
    for (*at += is_quoted; *at < end && (is_quoted ? **at != '"' : !isspace((unsigned char)**at)); len++) {
        out[len] = *(*at)++;
        if (is_quoted && out[len] == '\\' && *at < end)
            out[len] = redis_unescape(at, end);
        if (out[len] == 0 || len == AOF_NAME_MAX - 1)
            return false;
    }
    out[len] = 0;
    if (is_quoted && *at == end)
        return false;
    *at = skip_blanks(*at + is_quoted, end);
    return len > 0;
}

static bool entry_parse(const char *at, const char *end, manifest_entry_t *entry)
{
    while (at < end) {
        char field[AOF_NAME_MAX], value[AOF_NAME_MAX];
        if (!read_token(&at, end, field) || !read_token(&at, end, value))
            return false;
        if (strcasecmp(field, "file") == 0 && *entry->name != 0)
            return false;
        if (strcasecmp(field, "file") == 0)
            memcpy(entry->name, value, strlen(value) + 1);
        else if (strcasecmp(field, "type") == 0 && value[1] == 0)
            entry->type = value[0];
        else if (strcasecmp(field, "seq") == 0 && parse_number(value, 1, INT64_MAX, &entry->sequence) != 0)
            return false;
    }
    return *entry->name != 0 && entry->sequence != 0 && entry->type != 0 && strchr("bih", entry->type) != NULL;
}

/* Returns NULL, or what is wrong with the line. */
static const char *manifest_add_line(aof_manifest_t *manifest, const char *at, const char *end, bool *has_base)
{
    manifest_entry_t entry = {.sequence = 0};
    if (!entry_parse(at, end, &entry))
        return "does not have the form \"file NAME seq NUMBER type b|i|h\"";
    if (strchr(entry.name, '/') != NULL)
        return "names a file outside of the directory";
    if (entry.type == 'h')
        return NULL;
    if (manifest->count == AOF_FILES_MAX)
        return "exceeds the limit of 256 files";
    for (size_t i = 0; i < manifest->count; i++)
        if (strcmp(manifest->names[i], entry.name) == 0)
            return "repeats a file";
    if (entry.type == 'b' && *has_base)
        return "names a second base file";
    if (entry.type == 'i' && manifest->last_sequence != 0 && entry.sequence != manifest->last_sequence + 1)
        return "does not continue the sequence of the incremental files";
    if (entry.type == 'b') {
        memmove(manifest->names[1], manifest->names[0], manifest->count * AOF_NAME_MAX);
        *has_base = true;
    } else {
        manifest->last_sequence = entry.sequence;
    }
    memcpy(manifest->names[entry.type == 'b' ? 0 : manifest->count], entry.name, AOF_NAME_MAX);
    manifest->count++;
    return NULL;
}

bool aof_manifest_parse(cake_slice_t text, const char *name, aof_manifest_t *out, problem_t *problem)
{
    const char *at = text.len == 0 ? "" : text.data, *end = at + text.len;
    bool has_base = false;
    out->count = 0;
    out->last_sequence = 0;
    if (text.len >= 3 && memcmp(at, "\xef\xbb\xbf", 3) == 0)
        at += 3;
    for (size_t number = 1; at < end; number++) {
        const char *newline = memchr(at, '\n', (size_t)(end - at)), *line_end = newline == NULL ? end : newline;
        at = skip_blanks(at, line_end);
        const char *flaw = at == line_end || *at == '#' ? NULL : manifest_add_line(out, at, line_end, &has_base);
        if (flaw != NULL)
            return problem_set(problem, PROBLEM_FATAL,
                               "line %zu of the manifest %s %s; copy the append-only directory again, unchanged",
                               number, name, flaw);
        at = newline == NULL ? end : newline + 1;
    }
    return out->count > 0 || problem_set(problem, PROBLEM_FATAL,
                                         "the manifest %s lists no files; copy the append-only directory again", name);
}
