/* This target passes arbitrary bytes to the decoders of the records and RPC messages that groups exchange. */
#include "group/executor/references.h"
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

/* Every name is also its own value. */
static int find_value(void *state, cake_slice_t query, cake_output_t *result)
{
    return cake_output_write(result, query.data, query.len);
}

static void check_references(cake_slice_t results)
{
    cake__buf_t resolved = {.alloc = &cake__libc_alloc};
    cake__references_resolve(results, &(cake_machine_t){.query = find_value}, NULL, &resolved);
    CAKE_ASSERT(resolved.len <= results.len && !cake__results_have_references(cake__buf_slice(&resolved)));
    cake__buf_free(&resolved);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    (void)check_group_records(cake__slice(data, size));
    (void)check_remote_messages(cake__slice(data, size));
    check_checksums_message(cake__slice(data, size));
    check_references(cake__slice(data, size));
    return 0;
}
