#include "base/bytes.h"

void cake__buf_release(cake__buf_t *buf)
{
    if (buf->alloc != NULL)
        cake__free(buf->alloc, buf->data);
    *buf = (cake__buf_t){.alloc = buf->alloc, .max = buf->max};
}

bool cake__buf_reserve(cake__buf_t *buf, size_t more)
{
    size_t need;
    if (buf->err != 0)
        return false;
    if (__builtin_add_overflow(buf->len, more, &need) || need > SIZE_MAX / 2 || (buf->max != 0 && need > buf->max)) {
        buf->err = CAKE_ETOOBIG;
        return false;
    }
    if (need <= buf->capacity && buf->data != NULL)
        return true;
    size_t capacity = buf->capacity < 64 ? 64 : buf->capacity;
    while (capacity < need)
        capacity += capacity / 2;
    uint8_t *data = cake__realloc(buf->alloc, buf->data, capacity);
    if (data == NULL) {
        buf->err = CAKE_ENOMEM;
        return false;
    }
    buf->data = data;
    buf->capacity = capacity;
    return true;
}

static size_t varint_bytes(uint64_t value)
{
    return (size_t)(70 - __builtin_clzll(value | 1)) / 7;
}

void cake__put_long_varint(cake__buf_t *buf, uint64_t value)
{
    uint8_t *to = cake__buf_extend(buf, varint_bytes(value));
    if (to != NULL)
        (void)cake__store_varint(to, value);
}

void cake__put_string(cake__buf_t *buf, cake_slice_t text)
{
    uint8_t *to = cake__buf_extend(buf, varint_bytes(text.len) + text.len);
    if (to != NULL)
        (void)cake__store_string(to, text);
}

uint64_t cake__get_long_varint(cake__reader_t *reader)
{
    const uint8_t *at = reader->at;
    uint64_t value = 0;
    for (unsigned shift = 0; reader->err == 0 && at < reader->end && shift < 64; shift += 7) {
        const uint8_t byte = *at++;
        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte >= 0x80)
            continue;
        if ((byte == 0 && shift > 0) || (shift == 63 && byte > 1)) /* The number is padded, or overflows. */
            break;
        reader->at = at;
        return value;
    }
    reader->err = CAKE_EPARSE;
    reader->at = reader->end;
    return 0;
}

static CAKE__NOINLINE cake_slice_t get_long_string(cake__reader_t *reader, size_t max_len)
{
    uint64_t len = cake__get_varint(reader);
    if (len > max_len)
        reader->err = CAKE_EPARSE;
    const uint8_t *from = cake__get_bytes(reader, reader->err != 0 ? SIZE_MAX : (size_t)len);
    return cake__slice(from, from == NULL ? 0 : (size_t)len);
}

cake_slice_t cake__get_string(cake__reader_t *reader, size_t max_len)
{
    const uint8_t *at = reader->at;
    if (reader->err != 0 || at == reader->end || *at >= 0x80 || *at >= cake__reader_left(reader) || *at > max_len)
        return get_long_string(reader, max_len);
    reader->at = at + 1 + *at;
    return cake__slice(at + 1, *at);
}
