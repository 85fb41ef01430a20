/* This target passes arbitrary bytes to the decoders of the records and RPC messages that groups exchange. */
#include "group/executor/state_checksum.h"
#include "group/remote/remote_test.h"
#include "group/wire_test.h"

static void check_checksums_message(cake_slice_t bytes)
{
    cake__state_checksum_message_t first, second;
    cake__buf_t encoded = {.alloc = &cake__libc_alloc};
    if (!cake__state_checksum_message_decode(bytes, &first))
        return;
    cake__state_checksum_message_encode(&first, &encoded);
    CAKE_ASSERT(encoded.len == bytes.len && cake__state_checksum_message_decode(cake__buf_slice(&encoded), &second));
    CAKE_ASSERT(first.checksum == second.checksum && cake__slice_equal(first.rest, second.rest));
    cake__buf_free(&encoded);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    (void)check_group_records(cake__slice(data, size));
    (void)check_remote_messages(cake__slice(data, size));
    check_checksums_message(cake__slice(data, size));
    return 0;
}
