/* outline.c: the inline constructors of the public headers as symbols, for bindings of other languages. */
#include <datacake/key.h>

cake_slice_t cake_slice_from_str(const char *text)
{
    return cake_slice_str(text);
}

cake_key_t cake_key_from_u64(uint64_t n)
{
    return cake_key_u64(n);
}

cake_key_t cake_key_from_bytes(const void *data, size_t len)
{
    return cake_key_bytes(data, len);
}

cake_key_t cake_key_from_str(const char *text)
{
    return cake_key_str(text);
}

cake_slice_t cake_key_to_slice(const cake_key_t *key)
{
    return cake_key_slice(key);
}
