/* route.c encodes the results of forwarded calls.
 *
 *     result     error u8 (negated), timestamp u64, live, responses, required, timeout, conflict varint, message string
 *     document   exists u8, then key string, timestamp u64, actor u64, seq varint, value string (with its TTL header)
 */
#include "store/sharding/route.h"

#include "base/deadline.h"
#include "store/documents/task.h"
#include "store/sharding/scan.h"
#include "store/sharding/records.h"
#include "store/writing/write.h"

void cake__put_doc(cake__buf_t *out, const cake_doc_t *doc)
{
    const bool expires = cake_doc_expires(doc) != 0;
    const cake_slice_t value = cake_doc_value(doc);
    cake__put_u8(out, doc != NULL);
    if (doc == NULL)
        return;
    cake__put_string(out, cake_doc_key(doc));
    cake__put_u64(out, cake_doc_timestamp(doc));
    cake__put_u64(out, cake_doc_dot(doc).actor);
    cake__put_varint(out, cake__row_seq(cake_doc_dot(doc).seq, expires));
    cake__put_varint(out, value.len + (expires ? CAKE__DEADLINE_BYTES : 0));
    uint8_t *header = expires ? cake__buf_extend(out, CAKE__DEADLINE_BYTES) : NULL;
    if (header != NULL)
        cake__deadline_put(header, cake_doc_expires(doc), 0);
    cake__put_bytes(out, value.data, value.len);
}

int cake__get_doc(cake__reader_t *reader, cake_doc_t **doc)
{
    *doc = NULL;
    if (cake__get_u8(reader) == 0)
        return reader->err;
    const cake_slice_t key = cake__get_string(reader, CAKE_KEY_MAX);
    const cake_hlc_t timestamp = cake__get_u64(reader);
    cake_dot_t dot = {.actor = cake__get_u64(reader)};
    dot.seq = cake__get_varint(reader);
    const cake_slice_t value = cake__get_string(reader, CAKE__FORWARD_BYTES_MAX);
    if (reader->err != 0)
        return reader->err;
    *doc = cake_doc_new(NULL, key, value, timestamp, dot);
    return *doc == NULL ? CAKE_ENOMEM : 0;
}

void cake__put_result(cake__buf_t *out, const cake_result_t *result)
{
    const cake_slice_t message = cake__slice_str(result->err == 0 ? "" : result->message);
    cake__put_u8(out, (uint8_t)-result->err);
    cake__put_u64(out, result->timestamp);
    cake__put_varint(out, result->live);
    cake__put_varint(out, result->responses);
    cake__put_varint(out, result->required);
    cake__put_varint(out, result->timeout_ms);
    cake__put_varint(out, result->conflict);
    cake__put_string(out, cake__slice(message.data, (size_t)cake__min_u64(message.len, CAKE__SHARD_TEXT_MAX - 1)));
}

void cake__get_result(cake__reader_t *reader, cake_result_t *out, char text[CAKE__SHARD_TEXT_MAX])
{
    *out = (cake_result_t){.err = -(int)cake__get_u8(reader)};
    out->timestamp = cake__get_u64(reader);
    out->live = (uint32_t)cake__get_varint(reader);
    out->responses = (uint32_t)cake__get_varint(reader);
    out->required = (uint32_t)cake__get_varint(reader);
    out->timeout_ms = cake__get_varint(reader);
    out->conflict = (size_t)cake__get_varint(reader);
    const cake_slice_t message = cake__get_string(reader, CAKE__SHARD_TEXT_MAX - 1);
    if (reader->err != 0)
        *out = (cake_result_t){.err = CAKE_EPARSE};
    out->message = cake_strerror(out->err);
    if (message.len == 0)
        return;
    memcpy(text, message.data, message.len);
    text[message.len] = '\0';
    out->message = text;
}

bool cake__is_refusal(const cake_result_t *result)
{
    return result->err == CAKE_ENOTJOINED || result->err == CAKE_EDUPLICATE || result->err == CAKE_EDRIFT ||
           result->err == CAKE_EUNAVAILABLE || (result->err == CAKE_ECONFLICT && result->conflict == CAKE__STALE_READS);
}

/* A write that the voter's shutdown has interrupted may already be on its disk. */
void cake__reply_with_result(const cake_result_t *result, void *arg)
{
    cake__forwarded_t *request = arg;
    cake__buf_t out = {.alloc = request->shard->store->alloc, .max = CAKE__FORWARD_BYTES_MAX};
    char text[CAKE__SHARD_TEXT_MAX];
    if (result->err == CAKE_ECLOSED)
        cake__put_result(&out, &(cake_result_t){.err = CAKE_EUNCERTAIN, .message = ""});
    else
        cake__put_result(&out, result);
    for (size_t i = 0; i < result->doc_count; i++) {
        cake__put_doc(&out, result->docs[i]);
        cake_doc_free(result->docs[i]);
    }
    if (out.err == CAKE_ETOOBIG) {
        cake__buf_clear(&out);
        cake__shard_say(request->shard, text, "the documents are too large for one reply; read fewer at once");
        cake__put_result(&out, &(cake_result_t){.err = CAKE_ETOOBIG, .message = text});
    }
    if (cake__is_refusal(result))
        cake__forwarded_refuse(request, result->err == CAKE_ECONFLICT ? CAKE_EBUSY : result->err);
    else
        cake__forwarded_reply(request, &out);
    cake__buf_free(&out);
}

void cake__open_result(const cake__forward_outcome_t *forwarded, cake__reader_t *reader, cake_result_t *out,
                       char text[CAKE__SHARD_TEXT_MAX])
{
    *reader = cake__reader(forwarded->body.data, forwarded->body.len);
    if (forwarded->err == 0)
        cake__get_result(reader, out, text);
    else
        *out = (cake_result_t){.err = forwarded->err,
                               .live = forwarded->live,
                               .required = forwarded->required != 0 ? forwarded->required : 1,
                               .message = forwarded->message};
    /* The other errors would promise that nothing was written. */
    if (forwarded->has_met_full_disk && out->err != 0 && out->err != CAKE_ECONSISTENCY && out->err != CAKE_ENOSPC)
        out->err = CAKE_EUNCERTAIN;
}

void cake__route_add_handlers(cake_store_t *store)
{
    cake__forward_handle(store, CAKE__FORWARD_WRITE, cake__serve_write, NULL);
    cake__forward_handle(store, CAKE__FORWARD_EXPIRE, cake__serve_keys, NULL);
    cake__forward_handle(store, CAKE__FORWARD_GET, cake__serve_keys, NULL);
    cake__forward_handle(store, CAKE__FORWARD_GET_AT, cake__serve_keys, NULL);
    cake__forward_handle(store, CAKE__FORWARD_SCAN, cake__serve_scan, NULL);
    cake__forward_handle(store, CAKE__FORWARD_EXPORT, cake__serve_page, NULL);
}
