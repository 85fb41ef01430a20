/* The payload of RESTORE is rejected, or creates a value that can be dumped and opened again. The input gets a valid
 * header and checksum, because the fuzzer could not guess them. The input is also read as a HyperLogLog. */
#include "resp/commands/stream.h"
#include "types/dataset/dump.h"
#include "types/encoding/hyperloglog.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void restore_and_dump(cake__reader_t effects, cake__buf_t *dump)
{
    cake__dataset_t *dataset = cake__dataset_new(dump->alloc);
    (void)cake__stream_check(dump->alloc, effects);
    for (cake__effect_t effect = {0}; cake__effect_read(&effects, &effect);) {
        effect.key = cake__slice_str("key");
        CAKE_ASSERT(cake__dataset_change(dataset, &effect) == 0);
    }
    cake__dataset_commit(dataset);
    cake__dump_write(cake__dataset_find(dataset, 0, cake__slice_str("key")), dump);
    CAKE_ASSERT(cake__dump_open(cake__buf_slice(dump), &effects) == 0);
    cake__dataset_free(dataset);
}

static void read_hyperloglog(const uint8_t *data, size_t size)
{
    cake__hll_t hll = {0}, again = {0};
    uint8_t string[CAKE__HLL_STRING_MAX];
    if (cake__hll_merge_string(&hll, cake__slice(data, size)) == CAKE__HLL_WRONG_HEADER)
        return;
    CAKE_ASSERT(cake__hll_count(&hll) >= 0);
    CAKE_ASSERT(cake__hll_merge_string(&again, cake__slice(string, cake__hll_encode(&hll, string))) == CAKE__HLL_VALID);
    CAKE_ASSERT(memcmp(&hll, &again, sizeof hll) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    cake__buf_t dump = {.alloc = &cake__libc_alloc};
    cake__reader_t effects;
    (void)cake__dump_open(cake__slice(data, size), &effects);
    cake__put_bytes(&dump, "CAKE\1", 5);
    cake__put_bytes(&dump, data, size);
    cake__dump_seal(&dump);
    if (cake__dump_open(cake__buf_slice(&dump), &effects) == 0)
        restore_and_dump(effects, &dump);
    cake__buf_free(&dump);
    read_hyperloglog(data, size);
    return 0;
}
