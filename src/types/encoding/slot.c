#include "types/encoding/slot.h"

unsigned cake__bucket_set_count(const cake__bucket_set_t *set)
{
    unsigned count = 0;
    for (size_t i = 0; i < sizeof set->bits; i += sizeof(uint64_t))
        count += (unsigned)__builtin_popcountll(cake__load_le(set->bits + i, sizeof(uint64_t)));
    return count;
}
