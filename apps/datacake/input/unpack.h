/* unpack.h: the bytes of a file before it was packed: by gzip or Zstandard, or not at all. */
#ifndef DATACAKE_APP_UNPACK_H
#define DATACAKE_APP_UNPACK_H

#include <stdbool.h>
#include <stddef.h>
#include <zlib.h>
#include <zstd.h>
#include <zstd_errors.h>

#define UNPACK_MARK_BYTES 8u /* by which a kind of file is told */

typedef struct unpack {
    enum { UNPACK_UNKNOWN, UNPACK_NOTHING, UNPACK_GZIP, UNPACK_ZSTD } kind;
    bool accepts_rdb; /* The caller reads RDB files, which are otherwise rejected. */
    bool is_whole;    /* what came so far ends where a packed part ends */
    char head[UNPACK_MARK_BYTES];
    size_t head_at, head_len;
    z_stream gzip;
    ZSTD_DCtx *zstd;
    const char *message; /* why the file is refused, in one line */
} unpack_t;

/* Begins with a struct of zeros. Takes bytes from *data and writes up to size bytes to out; if it writes fewer, it has
 * taken all, and with is_end that was the end. CAKE_EPARSE: see message. CAKE_ENOMEM. */
int unpack_step(unpack_t *unpack, const char **data, size_t *len, bool is_end, char *out, size_t size, size_t *out_len);
void unpack_end(unpack_t *unpack);

#endif
