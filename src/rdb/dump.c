/* dump.c handles the frame of a DUMP payload, which rdb.h shows. The version also tells Redis and Valkey apart. */
#include "rdb/decode.h"

#define VERSION_BYTES  2u
#define CHECKSUM_BYTES 8u

void cake__rdb_dump_seal(cake__buf_t *dump, unsigned version)
{
    cake__put_le(dump, version, VERSION_BYTES);
    cake__put_le(dump, cake__rdb_crc64(0, dump->data, dump->len), CHECKSUM_BYTES);
}

void cake__rdb_dump_unseal(cake__rdb_input_t *input, cake_slice_t dump, const cake_alloc_t *alloc)
{
    cake__rdb_input_init(input, dump, alloc);
    if (dump.len < VERSION_BYTES + CHECKSUM_BYTES || cake__load_le(input->end - CHECKSUM_BYTES, CHECKSUM_BYTES) !=
                                                         cake__rdb_crc64(0, dump.data, dump.len - CHECKSUM_BYTES)) {
        cake__rdb_check(input, CAKE_ECORRUPT);
        return;
    }
    input->end -= VERSION_BYTES + CHECKSUM_BYTES;
    const unsigned version = input->version = (unsigned)cake__load_le(input->end, VERSION_BYTES);
    if (!cake__rdb_is_known_version(version, CAKE_RDB_REDIS) && !cake__rdb_is_known_version(version, CAKE_RDB_VALKEY))
        cake__rdb_fail(input, CAKE_EVERSION, "RDB version %u is not supported; copy the key with commands", version);
}

cake_rdb_type_t cake__rdb_dump_open(cake__rdb_input_t *input, cake_slice_t dump, const cake_alloc_t *alloc)
{
    cake__rdb_dump_unseal(input, dump, alloc);
    return input->err != 0 ? CAKE_RDB_STRING : cake__rdb_type_of(input, (unsigned)cake__rdb_get_le(input, 1));
}

void cake__rdb_dump_decode(cake__rdb_input_t *input, cake_rdb_visit_fn visit, void *arg)
{
    if (input->err == 0)
        cake__rdb_decode(&(cake__rdb_decoder_t){input, input->start[0], visit, arg});
    if (input->at != input->end)
        cake__rdb_malformed(input, "the end of the value");
}

int cake_rdb_dump_type(cake_slice_t dump, cake_rdb_type_t *type)
{
    cake__rdb_input_t input;
    if (type == NULL)
        return CAKE_EINVAL;
    *type = cake__rdb_dump_open(&input, dump, &cake__libc_alloc);
    cake__rdb_input_free(&input);
    return input.err;
}

int cake_rdb_dump_visit(cake_slice_t dump, const cake_alloc_t *alloc, cake_rdb_visit_fn visit, void *arg)
{
    cake__rdb_input_t input;
    (void)cake__rdb_dump_open(&input, dump, cake__alloc_or_default(alloc));
    cake__rdb_dump_decode(&input, visit, arg);
    cake__rdb_input_free(&input);
    return input.err;
}
