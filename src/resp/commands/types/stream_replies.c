/* stream_replies.c writes the replies, errors and events that several stream commands share. */
#include "resp/commands/types/stream.h"

#define ID_TEXT_MAX 41u  /* An ID has two numbers of at most 20 digits, and a dash. */
#define MOVED_MAX   128u /* An ID and the headers of two arrays fit into this many bytes. */

/* Writes the digits so that they end before `end`, and returns their start. */
static char *prepend_digits(char *end, uint64_t number)
{
    do
        *--end = (char)('0' + number % 10);
    while ((number /= 10) != 0);
    return end;
}

void cake__stream_reply_id(const cake__reply_t *reply, cake__stream_id_t id)
{
    char text[ID_TEXT_MAX], *start = prepend_digits(text + sizeof text, id.seq);
    *--start = '-';
    start = prepend_digits(start, id.ms);
    cake__reply_bulk(reply, cake__slice(start, (size_t)(text + sizeof text - start)));
}

void cake__stream_reply_entry(cake__resp_call_t *call, cake__stream_id_t id, cake_slice_t fields)
{
    cake__reader_t reader = cake__reader(fields.data, fields.len);
    const size_t count = (size_t)cake__get_varint(&reader);
    if (!cake__reply_fits(call, fields.len))
        return;
    cake__reply_array(&call->reply, 2);
    cake__stream_reply_id(&call->reply, id);
    cake__reply_array(&call->reply, count);
    for (size_t i = 0; i < count && reader.err == 0; i++)
        cake__reply_bulk(&call->reply, cake__get_string(&reader, SIZE_MAX));
}

void cake__stream_reply_entries(cake__stream_scan_t scan, uint64_t most)
{
    cake__resp_call_t *call = scan.stream->call;
    scan.left = (size_t)cake__min_u64(scan.left, most);
    cake__reply_array(&call->reply, scan.left);
    while (cake__stream_scan_next(&scan))
        cake__stream_reply_entry(call, cake__stream_id_decode(scan.suffix), scan.value);
}

void cake__stream_reply_move(const cake__reply_t *reply, size_t from, size_t to)
{
    cake__buf_t *out = reply->out;
    uint8_t moved[MOVED_MAX];
    if (out->err != 0)
        return;
    const size_t len = out->len - from;
    CAKE_ASSERT(to <= from && len <= sizeof moved);
    memcpy(moved, out->data + from, len);
    memmove(out->data + to + len, out->data + to, from - to);
    memcpy(out->data + to, moved, len);
}

void cake__stream_reply_wrap(const cake__reply_t *reply, size_t start, size_t count)
{
    const size_t end = reply->out->len;
    cake__reply_array(reply, count);
    cake__stream_reply_move(reply, end, start);
}

bool cake__stream_reply_no_group(const cake__stream_t *stream, cake_slice_t name)
{
    cake__reply_error(&stream->call->reply, "NOGROUP No such consumer group '%.*s' for key name '%.*s'",
                      CAKE__QUOTED(name), CAKE__QUOTED(stream->key));
    return false;
}

bool cake__stream_reply_bad_options(cake__resp_call_t *call, const char *command)
{
    cake__reply_error(&call->reply, "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s HELP.",
                      CAKE__QUOTED(call->argv[1]), command);
    return false;
}

void cake__stream_notify(const cake__stream_t *stream, const char *event)
{
    cake__notify_change(stream->call, CAKE__KEY_STREAM, event, stream->key);
}
