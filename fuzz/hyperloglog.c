/* A string is rejected as a HyperLogLog, or can be counted and encoded again without a change. */
#include "types/encoding/hyperloglog.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    cake__hll_t hll = {0}, again = {0};
    uint8_t string[CAKE__HLL_STRING_MAX];
    if (cake__hll_merge_string(&hll, cake__slice(data, size)) == CAKE__HLL_WRONG_HEADER)
        return 0;
    CAKE_ASSERT(cake__hll_count(&hll) >= 0);
    CAKE_ASSERT(cake__hll_merge_string(&again, cake__slice(string, cake__hll_encode(&hll, string))) == CAKE__HLL_VALID);
    CAKE_ASSERT(memcmp(&hll, &again, sizeof hll) == 0);
    return 0;
}
