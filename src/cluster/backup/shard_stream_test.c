/* These tests check chunks that no export would write. transfer_test.c tests exports and loads. */
#include <datacake/backup.h>

#include "base/bytes.h"
#include "base/map.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define MAGIC "DCSHARD1"

/* Checks a chunk that has this many zero bytes between its magic number and a correct hash. */
static int check_zeros(size_t count)
{
    cake_shard_progress_t progress = CAKE_SHARD_PROGRESS_INIT;
    cake__buf_t chunk = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&chunk, MAGIC, strlen(MAGIC));
    for (size_t i = 0; i < count; i++)
        cake__put_u8(&chunk, 0);
    cake__put_u64(&chunk, cake__hash_bytes(chunk.data, chunk.len));
    const int err = cake_shard_check(cake__buf_slice(&chunk), &progress, NULL);
    cake__buf_free(&chunk);
    return err;
}

static void a_chunk_needs_its_stream_and_its_number(void **state)
{
    for (size_t count = 0; count < 2 * sizeof(uint64_t); count++)
        assert_int_equal(check_zeros(count), CAKE_ECORRUPT);
    assert_int_equal(check_zeros(2 * sizeof(uint64_t)), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_chunk_needs_its_stream_and_its_number)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
