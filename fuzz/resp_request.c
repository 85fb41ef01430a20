/* Commands of a client of Redis come out the same at once and in pieces. The first byte says how large these are. */
#include <stdlib.h>

#include "resp/protocol/request.h"

static const cake__resp_limits_t limits = {.argc = 1000, .arg_bytes = 1 << 16, .bytes = 1 << 17};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Each piece is at the end of a block, so that a byte read behind it is noticed. */
static int read_in_pieces(cake__resp_request_t *request, const uint8_t *data, size_t size, size_t piece, size_t *used)
{
    int err = CAKE_EBUSY;
    static uint8_t *here;
    for (size_t len = cake__min_u64(piece, size); err == CAKE_EBUSY; len = cake__min_u64(len + piece, size)) {
        free(here);
        here = malloc(len + (len == 0));
        if (here == NULL)
            abort();
        memcpy(here, data, len);
        err = cake__resp_read(request, &limits, cake__slice(here, len), used);
        if (len == size)
            break;
    }
    return err;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    cake__resp_request_t whole = {.alloc = &cake__libc_alloc}, pieces = {.alloc = &cake__libc_alloc};
    int err = 0;
    size_t piece = size == 0 ? 1 : 1 + data[0];
    for (size_t at = 1; at < size && err == 0;) {
        size_t used = 0, again = 0;
        cake_slice_t first[CAKE__RESP_PEEKED];
        size_t peeked = cake__resp_peek(cake__slice(data + at, size - at), first);
        err = cake__resp_read(&whole, &limits, cake__slice(data + at, size - at), &used);
        CAKE_ASSERT(peeked == 0 || err != 0 || peeked == used);
        int other = read_in_pieces(&pieces, data + at, size - at, piece, &again);
        CAKE_ASSERT(err == other && used == again);
        if (err != 0)
            break;
        CAKE_ASSERT(used > 0 && used <= size - at && whole.argc == pieces.argc);
        for (size_t i = 0; i < whole.argc; i++)
            CAKE_ASSERT(cake__slice_equal(whole.argv[i], pieces.argv[i]));
        at += used;
    }
    cake__resp_free(&whole);
    cake__resp_free(&pieces);
    return 0;
}
