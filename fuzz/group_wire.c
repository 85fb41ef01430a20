/* This target passes arbitrary bytes to the decoders of the records and RPC messages that groups exchange. */
#include "group/remote_test.h"
#include "group/wire_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    (void)check_group_records(cake__slice(data, size));
    (void)check_remote_messages(cake__slice(data, size));
    return 0;
}
