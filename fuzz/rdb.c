/* An RDB file is rejected with a one-line error, or can be read in pieces and as payloads with the same result. The
 * writer accepts the contents of such a file, and produces a valid file. The corpus has files without a checksum,
 * because the fuzzer could not guess one. */
#include "rdb/transcript_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_copy(const rdb_reading_t *first)
{
    cake__buf_t file = {.alloc = &cake__libc_alloc};
    rdb_reading_t second = {first->file, .piece = 7, .dump_limit = 100};
    const cake_rdb_dialect_t dialect = first->file.len % 2 == 0 ? CAKE_RDB_REDIS : CAKE_RDB_VALKEY;
    CAKE_ASSERT(cake_rdb_writer_open(append_to_buffer, &file, dialect, NULL, &second.copy) == 0);
    CAKE_ASSERT(read_file(&second) == 0);
    CAKE_ASSERT(cake__slice_equal(cake__buf_slice(&first->transcript), cake__buf_slice(&second.transcript)));
    rdb_reading_t third = {cake__buf_slice(&file), .piece = SIZE_MAX};
    CAKE_ASSERT(read_file(&third) == 0);
    cake_rdb_writer_close(second.copy);
    cake__buf_free(&second.transcript);
    cake__buf_free(&third.transcript);
    cake__buf_free(&file);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    rdb_reading_t reading = {cake__slice(data, size), .piece = SIZE_MAX};
    rdb_reading_t as_payloads = {cake__slice(data, size), .piece = SIZE_MAX, .dump_limit = SIZE_MAX};
    const int err = read_file(&reading);
    CAKE_ASSERT((err == 0) == (reading.error[0] == '\0') && strchr(reading.error, '\n') == NULL);
    CAKE_ASSERT((err == 0) == (read_file(&as_payloads) == 0));
    if (err == 0 && reading.transcript.len < 1u << 20)
        check_copy(&reading);
    cake__buf_free(&reading.transcript);
    cake__buf_free(&as_payloads.transcript);
    return 0;
}
