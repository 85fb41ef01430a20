/* This target passes arbitrary bytes to the decoders of the records that groups exchange. */
#include "group/wire_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    (void)check_group_records(cake__slice(data, size));
    return 0;
}
