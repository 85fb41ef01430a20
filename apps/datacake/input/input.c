/* input.c: see input.h. */
#include "input/input.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int refuse(input_t *input, int err, const char *message)
{
    snprintf(input->message, sizeof(input->message), "%s", message);
    return err;
}

/* Waits for more of the file. */
static int read_block(input_t *input, const volatile sig_atomic_t *is_stopped)
{
    for (;;) {
        if (is_stopped != NULL && *is_stopped)
            return CAKE_ECANCELED;
        ssize_t got = read(input->file, input->block, sizeof(input->block));
        if (got < 0 && errno == EINTR)
            continue;
        if (got < 0)
            return refuse(input, CAKE_EIO, strerror(errno));
        input->is_read = got == 0;
        input->block_at = input->block;
        input->block_left = (size_t)got;
        input->bytes += (uint64_t)got;
        return 0;
    }
}

/* Fills text, as far as the file goes. An error is for the next call if some text precedes it. */
static int read_text(input_t *input, const volatile sig_atomic_t *is_stopped)
{
    int err = input->read_err;
    input->text_at = input->text;
    input->text_left = 0;
    while (err == 0 && !input->is_over && input->text_left < sizeof(input->text)) {
        size_t written = 0, room = sizeof(input->text) - input->text_left;
        if (input->block_left == 0 && !input->is_read)
            err = read_block(input, is_stopped);
        if (err == 0)
            err = plain_step(input->plain, &input->block_at, &input->block_left, input->is_read,
                             input->text + input->text_left, room, &written);
        if (err == CAKE_EPARSE)
            err = refuse(input, CAKE_EINVAL, plain_message(input->plain));
        input->text_left += written;
        input->is_over = input->is_read && written < room;
    }
    if (input->read_err != 0)
        return refuse(input, err, input->read_message);
    if (err == 0 || err == CAKE_ECANCELED || input->text_left == 0)
        return err;
    input->read_err = err;
    input->is_over = false;
    snprintf(input->read_message, sizeof(input->read_message), "%s", input->message);
    return 0;
}

/* Tabs in a value are part of it, unless somebody has forgotten that there are more columns. */
static bool has_columns(const char *text, size_t len)
{
    const char *end = text + len;
    for (const char *tab; (tab = memchr(text, '\t', (size_t)(end - text))) != NULL;) {
        const char *newline = memchr(tab, '\n', (size_t)(end - tab));
        text = newline == NULL ? end : newline;
        if (memchr(tab + 1, '\t', (size_t)(text - tab - 1)) != NULL)
            return true;
    }
    return false;
}

static bool needs_survey(const format_t *format)
{
    return format->kind == FORMAT_TSV || format->kind == FORMAT_REDIS;
}

/* A pipe cannot be read twice, so at least its first block is surveyed before a document is sent. */
static int survey_first_block(input_t *input)
{
    const char *text = input->text_at;
    size_t left = input->text_left;
    cutter_t cutter;
    int err = 0;
    cutter_begin(&cutter, input->cutter.kind, sizeof(input->text));
    cutter.delimiter = input->cutter.delimiter;
    while (err == 0 && cutter_step(&cutter, &text, &left, input->is_over))
        err = cutter.piece.failed ? CAKE_ENOMEM : format_survey(&input->format, &cutter.piece);
    if (err != 0)
        input->line = cutter.line;
    cutter_free(&cutter);
    return err == 0 ? 0 : refuse(input, err, input->format.message);
}

static int begin(input_t *input)
{
    format_t *format = &input->format;
    input->line = 1;
    errno = 0;
    input->plain = plain_new(input->encoding);
    if (input->plain == NULL && errno != EINVAL)
        return CAKE_ENOMEM;
    if (input->plain == NULL) {
        snprintf(input->message, sizeof(input->message), "unknown encoding \"%.60s\"; run \"iconv -l\" for a list",
                 input->encoding);
        return CAKE_EINVAL;
    }
    int err = read_text(input, NULL);
    if (err != 0)
        return err;
    format->is_guess |= format->kind == FORMAT_UNKNOWN;
    if (format->kind == FORMAT_UNKNOWN)
        format->kind = format_guess(input->path, input->text_at, input->text_left);
    if (format->kind == FORMAT_TSV && (format->key_field != NULL || format->value_field != NULL))
        format->kind = FORMAT_CSV; /* with names of columns it is a table */
    if (format->kind == FORMAT_UNKNOWN)
        return refuse(input, CAKE_EINVAL,
                      "cannot detect the file format; specify it with --format (see: datacake help import)");
    bool is_json = format->kind != FORMAT_TSV && format->kind != FORMAT_CSV && format->kind != FORMAT_KEYS;
    if (is_json && !format_may_be_json(input->text_at, input->text_left)) {
        const char *newline = memchr(input->text_at, '\n', input->text_left);
        size_t len = newline == NULL ? input->text_left : (size_t)(newline - input->text_at);
        snprintf(input->message, sizeof(input->message), "the file is not JSON: it begins with \"%.*s\"",
                 (int)(len < 40 ? len : 40), input->text_at);
        return CAKE_EINVAL;
    }
    cutter_begin(&input->cutter, format_cut(format->kind, input->text_at, input->text_left), input->max_piece);
    format->is_list = input->cutter.kind == CUT_VALUES;
    format->delimiter = format->kind == FORMAT_TSV ? '\t' : table_delimiter(input->text_at, input->text_left);
    input->cutter.delimiter = format->delimiter;
    format->is_quoted =
        format->kind == FORMAT_TSV &&
        (format->cells == TSV_AUTO ? plain_is_from_spreadsheet(input->plain) : format->cells == TSV_QUOTED);
    if (format->is_quoted)
        input->cutter.kind = CUT_ROWS;
    input->has_columns = format->kind == FORMAT_TSV && has_columns(input->text_at, input->text_left);
    return needs_survey(format) ? survey_first_block(input) : 0;
}

int input_open(input_t *input, const char *path)
{
    struct stat info;
    input->path = path;
    input->file = strcmp(path, "-") == 0 ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC);
    if (input->file < 0 || fstat(input->file, &info) != 0)
        return refuse(input, CAKE_EIO, strerror(errno));
    if (S_ISDIR(info.st_mode))
        return refuse(input, CAKE_EIO, strerror(EISDIR));
    input->size = S_ISREG(info.st_mode) ? (uint64_t)info.st_size : 0;
    input->start = lseek(input->file, 0, SEEK_CUR); /* a shell may have read some of standard input */
    return begin(input);
}

static void end(input_t *input)
{
    plain_free(input->plain);
    cutter_free(&input->cutter);
    format_free(&input->format);
    input->plain = NULL;
}

void input_close(input_t *input)
{
    end(input);
    if (input->file > STDIN_FILENO)
        close(input->file);
    input->file = -1;
}

bool input_can_rewind(const input_t *input)
{
    return input->size > 0 && input->start >= 0;
}

int input_rewind(input_t *input)
{
    format_t format = {.kind = input->format.kind,
                       .is_guess = input->format.is_guess,
                       .cells = input->format.cells,
                       .has_quoted_cells = input->format.has_quoted_cells,
                       .db = input->format.db,
                       .key_field = input->format.key_field,
                       .value_field = input->format.value_field};
    end(input);
    input->format = format;
    input->is_read = input->is_over = false;
    input->read_err = 0;
    input->bytes = input->block_left = input->text_left = 0;
    return lseek(input->file, input->start, SEEK_SET) < 0 ? refuse(input, CAKE_EIO, strerror(errno)) : begin(input);
}

static int at_end(input_t *input)
{
    const char *complaint = cutter_complaint(&input->cutter);
    if (complaint == NULL && input->format.kind == FORMAT_CSV && !input->format.has_header && input->cutter.count > 0)
        complaint = "the table has no header row with a key column; name the column with --key-field NAME";
    if (complaint == NULL && input->format.db.is_selected && !input->format.db.is_seen)
        complaint = "the file has no keys in the Redis database that --db selects";
    return complaint == NULL ? CAKE_ENOTFOUND : refuse(input, CAKE_EINVAL, complaint);
}

int input_next(input_t *input, text_t *line, const volatile sig_atomic_t *is_stopped)
{
    for (;;) {
        bool is_end = input->is_over;
        bool is_table = input->format.kind == FORMAT_CSV, is_table_head = is_table && !input->format.has_header;
        int err = 0;
        input->cutter.is_counting = line == NULL && !is_table && !needs_survey(&input->format);
        bool has_piece = (line != NULL && format_has_more(&input->format)) ||
                         cutter_step(&input->cutter, &input->text_at, &input->text_left, is_end);
        input->line = has_piece || input->cutter.has_piece ? input->cutter.line : input->cutter.lines + 1;
        if (input->cutter.is_too_long) /* it may have no end */
            return refuse(input, CAKE_ETOOBIG,
                          input->cutter.kind == CUT_LINES ? "the line is too long" : "the document is too long");
        if (!has_piece) {
            err = is_end ? at_end(input) : read_text(input, is_stopped);
            if (err != 0)
                return err;
            continue;
        }
        if (input->cutter.piece.failed)
            return CAKE_ENOMEM;
        if (is_table && !is_utf8(input->cutter.piece.data, input->cutter.piece.len))
            return refuse(input, CAKE_EINVAL,
                          "the text is not valid UTF-8; specify its encoding, for example --encoding windows-1252");
        err = line != NULL || is_table_head ? format_line(&input->format, &input->cutter.piece, line)
                                            : format_survey(&input->format, &input->cutter.piece);
        if (err == CAKE_EPARSE || err == CAKE_EINVAL)
            refuse(input, err, input->format.message);
        if (err != CAKE_ENOTFOUND)
            return err;
    }
}

bool input_is_special(const input_t *input)
{
    format_kind_t kind = input->format.kind;
    bool is_usual =
        kind == FORMAT_TSV || kind == FORMAT_KEYS || (kind == FORMAT_JSON && input->cutter.kind == CUT_LINES);
    return !is_usual || input->has_columns || *plain_kind(input->plain) != 0;
}

void input_describe(const input_t *input, char *out, size_t size)
{
    const char *kind = plain_kind(input->plain);
    bool is_list = input->format.kind == FORMAT_JSON && input->cutter.kind == CUT_VALUES;
    snprintf(out, size, "%s%s%s%s", kind, *kind == 0 ? "" : ", ",
             is_list ? "JSON documents that span several lines or are in an array" : format_name(input->format.kind),
             input->has_columns
                 ? "; extra tabs become part of the values (for a table with a header row, use --key-field NAME)"
                 : "");
}
