#include "resp/protocol/reply_reader.h"

#include "resp/protocol/request.h"

/* Returns the type of the next line, and stores the number that follows the type, or -1. */
static uint8_t take_line(cake__reader_t *reader, int64_t *number)
{
    const uint8_t type = cake__get_u8(reader);
    const uint8_t *end = reader->err != 0 ? NULL : memchr(reader->at, '\r', cake__reader_left(reader));
    const cake_slice_t text =
        cake__slice(reader->at, end == NULL ? cake__reader_left(reader) : (size_t)(end - reader->at));
    (void)cake__get_bytes(reader, text.len + 2);
    if (reader->err != 0 || !cake__resp_integer(text, number))
        *number = -1;
    return type;
}

cake_slice_t cake__reply_take(cake__reader_t *reader)
{
    const uint8_t *start = reader->at;
    for (uint64_t left = 1; left > 0 && reader->err == 0; left--) {
        int64_t number;
        const uint8_t type = take_line(reader, &number);
        if (number >= 0 && (type == '$' || type == '=' || type == '!'))
            (void)cake__get_bytes(reader, (size_t)number + 2);
        else if (number >= 0 && (type == '*' || type == '~' || type == '>' || type == '%' || type == '|'))
            left += (uint64_t)cake__min_u64((uint64_t)number, cake__reader_left(reader) + 1) *
                    (type == '%' || type == '|' ? 2 : 1);
        left += type == '|'; /* An attribute precedes its reply. */
    }
    return cake__slice(start, reader->err == 0 ? (size_t)(reader->at - start) : 0);
}

int64_t cake__reply_take_number(cake__reader_t *reader)
{
    int64_t number;
    (void)take_line(reader, &number);
    return reader->err == 0 ? number : 0;
}

cake_slice_t cake__reply_take_bulk(cake__reader_t *reader)
{
    int64_t len;
    const uint8_t *text = take_line(reader, &len) == '$' && len >= 0 ? cake__get_bytes(reader, (size_t)len + 2) : NULL;
    return cake__slice(text, text == NULL ? 0 : (size_t)len);
}
