/* unpack.c: see unpack.h. Files of other kinds that people take for text are known by their first bytes, too, so that
 * they are refused with what to do instead. */
#include "input/unpack.h"

#include <string.h>

#include <datacake/base.h>

#define WINDOW_LOG_MAX 23 /* 8 MiB, which every reader of Zstandard takes (RFC 8878) */

static const struct {
    const char *mark;
    size_t len;
    const char *advice;
} others[] = {
    {"PK\3\4", 4, "the input is a ZIP archive or a spreadsheet; extract it, or save the table as CSV"},
    {"\xfd"
     "7zXZ",
     5, "the input is compressed with xz; decompress it first (xz -dc FILE | ...)"},
    {"BZh", 3, "the input is compressed with bzip2; decompress it first (bzip2 -dc FILE | ...)"},
    {"7z\xbc\xaf", 4, "the input is a 7-Zip archive; extract it first"},
    {"\x04\x22\x4d\x18", 4, "the input is compressed with LZ4; decompress it first (lz4 -dc FILE | ...)"},
    {"\xd0\xcf\x11\xe0", 4, "the input is a legacy Microsoft Office file; save the table as CSV"},
    {"%PDF-", 5, "the input is a PDF file, not text"},
    {"SQLite f", 8, "the input is an SQLite database, not text"},
};

static bool has_mark(const unpack_t *unpack, const char *mark, size_t len)
{
    return unpack->head_len >= len && memcmp(unpack->head, mark, len) == 0;
}

static int refuse(unpack_t *unpack, const char *message)
{
    unpack->message = message;
    return CAKE_EPARSE;
}

static int find_kind(unpack_t *unpack)
{
    unpack->kind = UNPACK_NOTHING;
    if (has_mark(unpack, "\x1f\x8b\x08", 3)) {
        if (inflateInit2(&unpack->gzip, 16 + MAX_WBITS) != Z_OK)
            return CAKE_ENOMEM;
        unpack->kind = UNPACK_GZIP;
    } else if (has_mark(unpack, "\x28\xb5\x2f\xfd", 4)) {
        unpack->zstd = ZSTD_createDCtx();
        if (unpack->zstd == NULL)
            return CAKE_ENOMEM;
        ZSTD_DCtx_setParameter(unpack->zstd, ZSTD_d_windowLogMax, WINDOW_LOG_MAX);
        unpack->kind = UNPACK_ZSTD;
    }
    if (!unpack->accepts_rdb && (has_mark(unpack, "REDIS0", 6) || has_mark(unpack, "VALKEY0", 7)))
        return refuse(unpack, "the input is an RDB file; import it without a keyspace: datacake import FILE");
    if (!unpack->accepts_rdb && (has_mark(unpack, "*2\r\n$6\r\n", 8) || has_mark(unpack, "#TS:", 4)))
        return refuse(unpack, "the input is an append-only file; import it without a keyspace: datacake import FILE");
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++)
        if (has_mark(unpack, others[i].mark, others[i].len))
            return refuse(unpack, others[i].advice);
    return 0;
}

void unpack_end(unpack_t *unpack)
{
    if (unpack->kind == UNPACK_GZIP)
        inflateEnd(&unpack->gzip);
    ZSTD_freeDCtx(unpack->zstd);
    unpack->zstd = NULL;
    unpack->kind = UNPACK_NOTHING;
}

/* The functions below take bytes from *in and write some to out, both of which may have no room or bytes. */

static int copy(cake_slice_t *in, char *out, size_t size, size_t *written)
{
    *written = in->len < size ? in->len : size;
    if (*written > 0)
        memcpy(out, in->data, *written);
    *in = (cake_slice_t){(const char *)in->data + *written, in->len - *written};
    return 0;
}

static int unpack_gzip(unpack_t *unpack, cake_slice_t *in, char *out, size_t size, size_t *written)
{
    const char *bytes = in->data;
    while (unpack->is_whole && in->len > 0 && *bytes == 0) { /* tapes and some servers fill up with zeros */
        *in = (cake_slice_t){++bytes, in->len - 1};
    }
    if (unpack->is_whole && in->len == 0)
        return 0;
    if (unpack->is_whole) /* another part follows, as of files that were put together */
        inflateReset(&unpack->gzip);
    z_stream *gzip = &unpack->gzip;
    gzip->next_in = (Bytef *)(uintptr_t)bytes;
    gzip->avail_in = in->len < UINT32_MAX ? (uInt)in->len : UINT32_MAX;
    gzip->next_out = (Bytef *)out;
    gzip->avail_out = size < UINT32_MAX ? (uInt)size : UINT32_MAX;
    int err = inflate(gzip, Z_NO_FLUSH);
    *written = (size_t)((char *)gzip->next_out - out);
    *in = (cake_slice_t){gzip->next_in, in->len - (size_t)((const char *)gzip->next_in - bytes)};
    unpack->is_whole = err == Z_STREAM_END;
    if (err == Z_MEM_ERROR)
        return CAKE_ENOMEM;
    return err == Z_OK || err == Z_BUF_ERROR || err == Z_STREAM_END ? 0 : refuse(unpack, "the gzip archive is damaged");
}

static int unpack_zstd(unpack_t *unpack, cake_slice_t *in, char *out, size_t size, size_t *written)
{
    ZSTD_inBuffer from = {in->data, in->len, 0};
    ZSTD_outBuffer to = {out, size, 0};
    if (unpack->is_whole && in->len == 0)
        return 0;
    size_t left = ZSTD_decompressStream(unpack->zstd, &to, &from);
    *written = to.pos;
    *in = (cake_slice_t){(const char *)in->data + from.pos, in->len - from.pos};
    unpack->is_whole = left == 0;
    if (!ZSTD_isError(left))
        return 0;
    if (ZSTD_getErrorCode(left) == ZSTD_error_memory_allocation)
        return CAKE_ENOMEM;
    return refuse(
        unpack,
        ZSTD_getErrorCode(left) == ZSTD_error_frameParameter_windowTooLarge
            ? "the Zstandard archive needs a window of more than 8 MiB; decompress it first (zstd -dc FILE | ...)"
            : "the Zstandard archive is damaged");
}

/* False: more bytes are needed to tell. */
static bool take_head(unpack_t *unpack, const char **data, size_t *len, bool is_end)
{
    while (unpack->head_len < sizeof(unpack->head) && *len > 0) {
        unpack->head[unpack->head_len++] = *(*data)++;
        --*len;
    }
    return unpack->head_len == sizeof(unpack->head) || is_end;
}

int unpack_step(unpack_t *unpack, const char **data, size_t *len, bool is_end, char *out, size_t size, size_t *out_len)
{
    *out_len = 0;
    if (unpack->kind == UNPACK_UNKNOWN && !take_head(unpack, data, len, is_end))
        return 0;
    int err = unpack->kind == UNPACK_UNKNOWN ? find_kind(unpack) : 0;
    for (bool has_moved = true; err == 0 && has_moved && *out_len < size;) {
        bool is_head = unpack->head_at < unpack->head_len;
        cake_slice_t in = {*data, *len};
        if (is_head)
            in = (cake_slice_t){unpack->head + unpack->head_at, unpack->head_len - unpack->head_at};
        size_t before = in.len, written = 0;
        if (unpack->kind == UNPACK_NOTHING)
            err = copy(&in, out + *out_len, size - *out_len, &written);
        else if (unpack->kind == UNPACK_GZIP)
            err = unpack_gzip(unpack, &in, out + *out_len, size - *out_len, &written);
        else
            err = unpack_zstd(unpack, &in, out + *out_len, size - *out_len, &written);
        has_moved = in.len < before || written > 0;
        *out_len += written;
        if (is_head)
            unpack->head_at += before - in.len;
        else
            *data = in.data, *len = in.len;
    }
    if (err == 0 && *out_len < size && is_end && unpack->kind > UNPACK_NOTHING && !unpack->is_whole)
        return refuse(unpack, "the compressed data ends too early; it is probably truncated");
    return err;
}
