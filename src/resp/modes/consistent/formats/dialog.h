/* dialog.h: the messages of an exclusive run (routing/exclusive_run.h), which bypass the groups.
 *
 * The leader of each shard holds a *dialog* with the client's node. The leader sends a message, and waits for the
 * answer. Its first message is empty, and says that the shard has stopped all other work.
 *
 *      An owner then receives a call, and sends its result. A final answer without bytes orders the owner to prepare.
 *      The host receives an empty answer, and runs the script. It sends each call, and receives its result. After the
 *      script, the host sends a final message without bytes. The final answer, a u8 cake__transcript_state_t, allows
 *      the host to commit.
 *
 * The leader makes the RPCs, so their timeout detects a node that has failed. Each request and each response carries a
 * piece of a message. An empty partial piece only shows that its sender is alive. A failed RPC ends the dialog.
 *
 *      request     u64 the ID of the run | u16 shard | u64 sequence | piece
 *      response    piece
 *      piece       u8 cake__piece_kind_t | bytes */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_DIALOG_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_DIALOG_H

#include "resp/modes/consistent/formats/item.h"

#define CAKE__DIALOG_METHOD "dialog"

typedef enum cake__piece_kind {
    CAKE__PIECE_PARTIAL,
    CAKE__PIECE_COMPLETE, /* The piece ends a message. */
    CAKE__PIECE_FINAL,    /* The piece ends the last message of its sender. */
} cake__piece_kind_t;

typedef struct cake__piece {
    cake__piece_kind_t kind;
    cake_slice_t bytes;
} cake__piece_t;

typedef struct cake__dialog_request {
    uint64_t id;
    uint16_t shard;
    uint64_t sequence; /* The leader has sent this many earlier requests since it began to run the item. */
    cake__piece_t piece;
} cake__dialog_request_t;

/* Takes the next piece of a message from *rest, and leaves an empty partial piece there after the last one. */
static inline cake__piece_t cake__piece_take(cake__piece_t *rest, size_t most_bytes)
{
    const cake__piece_t whole = *rest;
    if (whole.bytes.len <= most_bytes) {
        *rest = (cake__piece_t){CAKE__PIECE_PARTIAL};
        return whole;
    }
    rest->bytes = cake__slice((const uint8_t *)whole.bytes.data + most_bytes, whole.bytes.len - most_bytes);
    return (cake__piece_t){CAKE__PIECE_PARTIAL, cake__slice(whole.bytes.data, most_bytes)};
}

static inline bool cake__piece_is_blank(const cake__piece_t *piece)
{
    return piece->kind == CAKE__PIECE_PARTIAL && piece->bytes.len == 0;
}

/* Reads the rest of the reader, and sets its error if the bytes are malformed. */
static inline cake__piece_t cake__piece_read(cake__reader_t *reader)
{
    const cake__piece_kind_t kind = (cake__piece_kind_t)cake__get_at_most(reader, CAKE__PIECE_FINAL);
    return (cake__piece_t){kind, cake__get_rest(reader)};
}

/* The bytes of the piece have to follow. */
static inline void cake__dialog_request_begin(const cake__dialog_request_t *request, cake__buf_t *out)
{
    cake__put_u64(out, request->id);
    cake__put_u16(out, request->shard);
    cake__put_u64(out, request->sequence);
    cake__put_u8(out, (uint8_t)request->piece.kind);
}

/* Returns false if the bytes are malformed. The result points into those bytes. */
static inline bool cake__dialog_request_decode(cake_slice_t bytes, cake__dialog_request_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->id = cake__get_u64(&reader);
    out->shard = cake__get_u16(&reader);
    out->sequence = cake__get_u64(&reader);
    out->piece = cake__piece_read(&reader);
    return reader.err == 0;
}

#endif
