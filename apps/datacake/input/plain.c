/* plain.c: see plain.h.
 *
 *   bytes -> unpacked -> raw[] -> converted[] (if not in UTF-8) -> line ends -> out
 *
 * What the bytes are is decided once raw is full or all have come: by a mark, or by where their zeros lie. */
#include "input/plain.h"

#include "input/unpack.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <iconv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RAW_BYTES       (16u << 10)
#define CONVERTED_BYTES (16u << 10)

struct plain {
    unpack_t unpack;
    bool is_known;    /* what the bytes are */
    bool is_ended;    /* nothing follows raw */
    bool is_mac;      /* lines end with "\r" alone */
    bool has_text;    /* some was converted */
    bool has_return;  /* the last byte was "\r", and is not written yet */
    iconv_t encoding; /* NO_ENCODING: the bytes are text */
    const char *encoding_name;
    size_t raw_at, raw_len, converted_at, converted_len;
    char kind[64], message[PLAIN_MESSAGE_MAX];
    char raw[RAW_BYTES], converted[CONVERTED_BYTES];
};

#define NO_ENCODING ((iconv_t)-1)

plain_t *plain_new(const char *encoding)
{
    plain_t *plain = calloc(1, sizeof(*plain));
    if (plain == NULL)
        return NULL;
    plain->encoding = encoding == NULL ? NO_ENCODING : iconv_open("UTF-8", encoding);
    plain->encoding_name = encoding;
    if (encoding != NULL && plain->encoding == NO_ENCODING) {
        free(plain);
        return NULL;
    }
    return plain;
}

void plain_free(plain_t *plain)
{
    if (plain == NULL)
        return;
    if (plain->encoding != NO_ENCODING)
        iconv_close(plain->encoding);
    unpack_end(&plain->unpack);
    free(plain);
}

size_t plain_memory(const plain_t *plain)
{
    return sizeof(*plain) + ZSTD_sizeof_DCtx(plain->unpack.zstd);
}

const char *plain_message(const plain_t *plain)
{
    return plain->message;
}

const char *plain_kind(const plain_t *plain)
{
    return plain->kind;
}

bool plain_is_from_spreadsheet(const plain_t *plain)
{
    return plain->encoding_name != NULL && strncmp(plain->encoding_name, "UTF-16", 6) == 0;
}

static int refuse(plain_t *plain, const char *message)
{
    snprintf(plain->message, sizeof(plain->message), "%s", message);
    return CAKE_EPARSE;
}

/* ---- what the bytes are ------------------------------------------------------------------------------------------ */

static const struct {
    const char *mark;
    size_t len;
    const char *encoding; /* NULL: UTF-8 */
} marks[] = {
    {"\xff\xfe\0\0", 4, "UTF-32LE"}, {"\0\0\xfe\xff", 4, "UTF-32BE"}, {"\xef\xbb\xbf", 3, NULL},
    {"\xff\xfe", 2, "UTF-16LE"},     {"\xfe\xff", 2, "UTF-16BE"},
};

/* Text in UTF-16 without a mark: every second byte of most characters is a zero, and none of the others is. */
static const char *encoding_by_zeros(const char *bytes, size_t len)
{
    size_t zeros[2] = {0, 0};
    for (size_t i = 0; i < len; i++)
        zeros[i % 2] += bytes[i] == 0;
    if (len < 4 || (zeros[0] > 0) == (zeros[1] > 0) || 10 * (zeros[0] + zeros[1]) < 3 * len)
        return NULL;
    return zeros[1] > 0 ? "UTF-16LE" : "UTF-16BE";
}

static int find_encoding(plain_t *plain)
{
    const char *found = NULL;
    size_t i = 0, count = sizeof(marks) / sizeof(marks[0]);
    while (i < count && (plain->raw_len < marks[i].len || memcmp(plain->raw, marks[i].mark, marks[i].len) != 0))
        i++;
    if (i < count) {
        plain->raw_at = marks[i].len;
        found = marks[i].encoding;
    } else {
        found = encoding_by_zeros(plain->raw, plain->raw_len);
    }
    if (found == NULL || plain->encoding_name != NULL)
        return 0;
    plain->encoding_name = found;
    plain->encoding = iconv_open("UTF-8", found);
    if (plain->encoding == NO_ENCODING)
        return errno == ENOMEM
                   ? CAKE_ENOMEM
                   : refuse(plain, "the input is UTF-16 or UTF-32, which iconv on this system cannot convert");
    return 0;
}

/* By the first bytes of text: a file from an old Mac has no "\n" at all. */
static void find_line_ends(plain_t *plain, const char *text, size_t len)
{
    size_t sure = len > 0 ? len - 1 : 0; /* a "\n" may follow the last one */
    plain->is_mac = memchr(text, '\r', sure) != NULL && memchr(text, '\n', len) == NULL;
}

static int find_kind(plain_t *plain)
{
    static const char *const packed[] = {"", "", "gzip", "Zstandard"};
    int err = find_encoding(plain);
    bool is_text = plain->encoding == NO_ENCODING;
    const char *kind = packed[plain->unpack.kind];
    snprintf(plain->kind, sizeof(plain->kind), "%s%s%s", kind, *kind != 0 && !is_text ? ", " : "",
             is_text ? "" : plain->encoding_name);
    if (is_text)
        find_line_ends(plain, plain->raw + plain->raw_at, plain->raw_len - plain->raw_at);
    plain->is_known = err == 0;
    return err;
}

/* Fills raw up. */
static int take_bytes(plain_t *plain, const char **data, size_t *len, bool is_end)
{
    size_t left = plain->raw_len - plain->raw_at, taken = 0;
    memmove(plain->raw, plain->raw + plain->raw_at, left);
    int err = unpack_step(&plain->unpack, data, len, is_end, plain->raw + left, sizeof(plain->raw) - left, &taken);
    plain->raw_at = 0;
    plain->raw_len = left + taken;
    plain->is_ended = err == 0 && is_end && plain->raw_len < sizeof(plain->raw);
    return err == CAKE_EPARSE ? refuse(plain, plain->unpack.message) : err;
}

/* ---- text -------------------------------------------------------------------------------------------------------- */

/* Fills converted from raw, and leaves there a character whose end has not come. */
static int convert(plain_t *plain)
{
    char *from = plain->raw + plain->raw_at, *to = plain->converted;
    size_t left = plain->raw_len - plain->raw_at, all = left, room = sizeof(plain->converted);
    bool is_bad = false;
    if (left > 0 && iconv(plain->encoding, &from, &left, &to, &room) == (size_t)-1)
        is_bad = errno == EILSEQ || (errno == EINVAL && plain->is_ended);
    plain->raw_at += all - left;
    plain->converted_at = 0;
    plain->converted_len = sizeof(plain->converted) - room;
    if (!plain->has_text)
        find_line_ends(plain, plain->converted, plain->converted_len);
    plain->has_text = plain->has_text || plain->converted_len > 0;
    if (!is_bad || plain->converted_len > 0) /* what precedes it is text */
        return 0;
    snprintf(plain->message, sizeof(plain->message),
             "the input contains a character that is incomplete or not valid in %s", plain->encoding_name);
    return CAKE_EPARSE;
}

/* Copies text with "\n" for each line end. Returns how many bytes it took. */
static size_t copy_lines(plain_t *plain, const char *from, size_t len, char *out, size_t size, size_t *out_len)
{
    size_t taken = 0;
    while (taken < len && *out_len < size) {
        if (plain->has_return) {
            bool is_end = from[taken] == '\n' || plain->is_mac;
            taken += from[taken] == '\n';
            out[(*out_len)++] = is_end ? '\n' : '\r';
            plain->has_return = false;
            continue;
        }
        size_t piece = len - taken < size - *out_len ? len - taken : size - *out_len;
        const char *ret = memchr(from + taken, '\r', piece);
        size_t whole = ret == NULL ? piece : (size_t)(ret - (from + taken));
        memcpy(out + *out_len, from + taken, whole);
        *out_len += whole;
        taken += whole + (ret != NULL);
        plain->has_return = ret != NULL;
    }
    return taken;
}

/* Copies what is there, and gets more when there is none. False: there is none. */
static bool move(plain_t *plain, const char **data, size_t *len, bool is_end, char *out, size_t size, size_t *out_len,
                 int *err)
{
    bool is_text = plain->encoding == NO_ENCODING;
    const char *from = is_text ? plain->raw : plain->converted;
    size_t *at = is_text ? &plain->raw_at : &plain->converted_at;
    size_t left = (is_text ? plain->raw_len : plain->converted_len) - *at;
    if (left > 0) {
        *at += copy_lines(plain, from + *at, left, out, size, out_len);
        return true;
    }
    size_t before = plain->raw_len - plain->raw_at;
    if (!plain->is_ended)
        *err = take_bytes(plain, data, len, is_end);
    if (*err == 0 && !is_text)
        *err = convert(plain);
    return *err == 0 && (is_text ? plain->raw_len - plain->raw_at > before : plain->converted_len > 0);
}

int plain_step(plain_t *plain, const char **data, size_t *len, bool is_end, char *out, size_t size, size_t *out_len)
{
    *out_len = 0;
    int err = 0;
    if (!plain->is_known) {
        err = take_bytes(plain, data, len, is_end);
        if (err == 0 && (plain->is_ended || plain->raw_len == sizeof(plain->raw)))
            err = find_kind(plain);
    }
    while (plain->is_known && *out_len < size && move(plain, data, len, is_end, out, size, out_len, &err)) {
    }
    if (err == 0 && plain->is_ended && plain->has_return && *out_len < size) {
        out[(*out_len)++] = '\n';
        plain->has_return = false;
    }
    return err;
}

int plain_read_file(const char *path, size_t max, text_t *out, char message[PLAIN_MESSAGE_MAX])
{
    int file = strcmp(path, "-") == 0 ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC);
    plain_t *plain = file < 0 ? NULL : plain_new(NULL);
    int err = file < 0 ? CAKE_EIO : plain == NULL ? CAKE_ENOMEM : 0;
    char block[4096], text[4096];
    message[0] = 0;
    if (file < 0)
        snprintf(message, PLAIN_MESSAGE_MAX, "%s", strerror(errno));
    for (bool is_end = false; err == 0 && !is_end;) {
        ssize_t got = read(file, block, sizeof(block));
        if (got < 0 && errno == EINTR)
            continue;
        if (got < 0) {
            err = CAKE_EIO;
            snprintf(message, PLAIN_MESSAGE_MAX, "%s", strerror(errno));
        }
        is_end = got == 0;
        const char *data = block;
        size_t len = got < 0 ? 0 : (size_t)got;
        for (size_t written = sizeof(text); err == 0 && written == sizeof(text) && out->len <= max;) {
            err = plain_step(plain, &data, &len, is_end, text, sizeof(text), &written);
            text_append(out, text, written);
        }
        if (err == CAKE_EPARSE)
            snprintf(message, PLAIN_MESSAGE_MAX, "%s", plain->message);
        else if (err == 0 && out->len > max) {
            err = CAKE_ETOOBIG;
            snprintf(message, PLAIN_MESSAGE_MAX, "the file is longer than %zu bytes", max);
        }
    }
    if (err == 0 && out->failed)
        err = CAKE_ENOMEM;
    if (err == CAKE_ENOMEM)
        snprintf(message, PLAIN_MESSAGE_MAX, "out of memory");
    plain_free(plain);
    if (file > STDIN_FILENO)
        close(file);
    return err;
}

size_t plain_space(const char *text)
{
    static const char no_break[] = "\xc2\xa0";
    bool is_plain = *text == ' ' || *text == '\t' || *text == '\r';
    return is_plain ? 1 : strncmp(text, no_break, strlen(no_break)) == 0 ? strlen(no_break) : 0;
}

char *plain_trim(char *text)
{
    while (plain_space(text) > 0)
        text += plain_space(text);
    char *end = text;
    for (char *at = text; *at != 0;) {
        size_t space = plain_space(at);
        at += space > 0 ? space : 1;
        end = space > 0 ? end : at;
    }
    *end = 0;
    return text;
}
