#include "resp/keys/kinds.h"

bool cake__kinds_hash(cake_slice_t record, uint64_t *hash)
{
    const uint8_t *key = record.data;
    size_t len = 4;
    if (record.len < 5 || key[0] != 0xff)
        return false;
    while (len <= record.len && (key[len - 2] != 0 || key[len - 1] != 0))
        len++;
    *hash = len > record.len ? 0 : cake__hash_bytes(key, len) | 1;
    return *hash != 0;
}

bool cake__kinds_have(const cake__kinds_t *kinds, cake_slice_t record)
{
    uint64_t hash;
    return kinds->hashes.count > 0 && cake__kinds_hash(record, &hash) &&
           cake__map_get_u64(&kinds->hashes, hash) != NULL;
}

int cake__kinds_add_hash(cake__kinds_t *kinds, uint64_t hash)
{
    return cake__map_put_u64(&kinds->hashes, hash, kinds); /* any value will do */
}

int cake__kinds_add(cake__kinds_t *kinds, cake_slice_t record)
{
    uint64_t hash;
    return cake__kinds_hash(record, &hash) ? cake__kinds_add_hash(kinds, hash) : 0;
}
