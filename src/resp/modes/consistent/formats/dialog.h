/* dialog.h: the messages of an exclusive run (routing/exclusive_run.h), which bypass the groups.
 *
 * Each leader holds a *dialog* with the client's node. The leader sends a message, and waits for the answer:
 *
 *      owner   sends nothing, and then the result of each call    receives a call, or the final order to prepare
 *      host    sends nothing, then each call, and a final nothing receives nothing, each result, and the final order to
 *                                                                 decide, which has a u8 cake__transcript_state_t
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

#endif
