/* This target passes any bytes to the decoders of small records, which nodes store or send to each other. */
#include "group/remote/export.h"
#include "node/identity_rules.h"
#include "register/acceptor_status.h"
#include "register/record.h"
#include "resp/commands/types/stream.h"
#include "resp/modes/consistent/formats/request.h"
#include "resp/modes/consistent/shards/sampler.h"
#include "resp/scripts/function_stats.h"
#include "store/documents/lease.h"
#include "store/wire/pack.h"
#include "types/encoding/owner.h"
#include "types/encoding/share.h"

#define UNPACKED_MAX_BYTES (1u << 20)

static void check_identity(cake_slice_t bytes)
{
    cake__buf_t encoded = {.alloc = &cake__libc_alloc};
    cake__identity_t identity;
    cake__card_t card;
    if (cake__identity_decode(bytes, &identity) == 0) {
        cake__identity_encode(&identity, &encoded);
        CAKE_ASSERT(cake__identity_decode(cake__buf_slice(&encoded), &identity) == 0);
        cake__buf_clear(&encoded);
    }
    if (cake__card_decode(bytes, &card)) {
        cake__card_encode(&card, &encoded);
        CAKE_ASSERT(cake__card_decode(cake__buf_slice(&encoded), &card));
    }
    cake__buf_free(&encoded);
}

static void check_share(cake_slice_t bytes)
{
    cake__buf_t encoded = {.alloc = &cake__libc_alloc};
    cake__share_t *share, *again;
    if (cake__share_parse(&cake__libc_alloc, 1, bytes, 1, &share) != 0)
        return;
    cake__share_write(share, &encoded);
    const int err = cake__share_parse(&cake__libc_alloc, 1, cake__buf_slice(&encoded), 1, &again);
    CAKE_ASSERT(err == 0);
    cake__free(&cake__libc_alloc, share);
    cake__free(&cake__libc_alloc, again);
    cake__buf_free(&encoded);
}

/* The first byte is the length of the key, and the value follows the key. */
static void check_document(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
    const cake_slice_t value = cake__slice(reader.at, cake__reader_left(&reader));
    cake__owner_t owner;
    if (reader.err != 0)
        return;
    if (cake__owner_of(key, &owner))
        CAKE_ASSERT(owner.key.len <= key.len);
    (void)cake__lease_decode(key, value, &(cake__lease_t){0});
    const cake__stream_group_t group = cake__stream_group_decode(key, value);
    (void)cake__stream_consumer_decode(&group, key, value);
    (void)cake__stream_pending_decode(cake__stream_id_decode(key), value);
}

static void check_readers(const cake__reader_t start)
{
    cake__buf_t unpacked = {.alloc = &cake__libc_alloc, .max = UNPACKED_MAX_BYTES};
    cake__function_stats_t stats = {0};
    cake__reader_t reader = start;
    (void)cake__unpack(&reader, &unpacked);
    cake__buf_free(&unpacked);
    reader = start;
    cake__acceptor_status_decode(&reader, &(cake__saved_acceptor_status_t){0});
    reader = start;
    cake__function_stats_decode(&reader, &stats);
    CAKE_ASSERT(memchr(stats.running, '\0', sizeof stats.running) != NULL);
    reader = start;
    (void)cake__sample_decode(&reader, &(cake__footprint_t){0});
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const cake_slice_t bytes = cake__slice(data, size);
    cake_consistent_result_t *result = NULL;
    check_identity(bytes);
    check_share(bytes);
    check_document(bytes);
    check_readers(cake__reader(data, size));
    (void)cake__record_decode(bytes, &(cake__record_t){0});
    (void)cake__export_position_decode(bytes, &(cake__export_request_t){0});
    (void)cake__request_decode_reply(&cake__libc_alloc, bytes, &result);
    cake_consistent_result_free(result);
    return 0;
}
