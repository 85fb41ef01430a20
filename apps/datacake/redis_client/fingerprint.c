#include "redis_client/fingerprint.h"

#include <xxhash.h>

/* Redis before version 7 reports and replicates only relative TTLs, so expiry times may differ by this much. */
#define EXPIRY_TOLERANCE_MS 1000u

/* The modes data and cache reduce a TTL to 100 years, so all expiry times this far ahead count as equal. */
#define FOREVER_MS (UINT64_C(99) * 365 * 86400000)

typedef struct hashing {
    fingerprint_t *out;
    cake_rdb_type_t type;
    uint64_t horizon_ms;
    uint64_t group; /* This is the hash of the current consumer group. */
} hashing_t;

static uint64_t hash_number(uint64_t hash, uint64_t number)
{
    hash = (hash ^ number) * UINT64_C(0x9e3779b97f4a7c15);
    return (hash ^ hash >> 29) + 1;
}

static uint64_t hash_bytes(uint64_t hash, cake_slice_t bytes)
{
    return XXH3_64bits_withSeed(bytes.data, bytes.len, hash);
}

/* The hashes of the elements are added up, so only the position in a list depends on their order. Redis does not
 * replicate all changes of consumers, delivery times and counters, so those parts of a stream are left out. */
static int hash_element(void *arg, const cake_rdb_element_t *element)
{
    hashing_t *hashing = arg;
    if (element->kind == CAKE_RDB_CONSUMER || (element->expires_ms != 0 && element->expires_ms <= hashing->horizon_ms))
        return 0;
    const double score = element->score == 0 ? 0 : element->score; /* -0 becomes 0. */
    uint64_t score_bits = 0;
    memcpy(&score_bits, &score, sizeof(score));
    const uint64_t numbers[] = {hashing->type,
                                element->kind,
                                hashing->type == CAKE_RDB_LIST ? hashing->out->elements : 0,
                                element->kind == CAKE_RDB_PENDING ? hashing->group : 0,
                                score_bits,
                                element->expires_ms,
                                element->id.ms,
                                element->id.seq};
    uint64_t hash = hash_bytes(hash_bytes(0, element->name), element->value);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++)
        hash = hash_number(hash, numbers[i]);
    for (size_t i = 0; i < 2 * element->field_count; i++)
        hash = hash_bytes(hash, element->fields[i]);
    if (element->kind == CAKE_RDB_GROUP)
        hashing->group = hash;
    hashing->out->hash += hash;
    hashing->out->elements++;
    return 0;
}

int fingerprint_value(const redisReply *value, value_form_t form, cake_rdb_type_t type, uint64_t horizon_ms,
                      fingerprint_t *out)
{
    hashing_t hashing = {.out = out, .type = type, .horizon_ms = horizon_ms};
    *out = (fingerprint_t){0};
    if (value->type == REDIS_REPLY_NIL || value->type == REDIS_REPLY_ERROR)
        return 0;
    if (form == VALUE_LENGTH) {
        out->elements = (uint64_t)value->integer;
        return 0;
    }
    if (form == VALUE_ELEMENTS)
        return value_visit(value, type, hash_element, &hashing);
    const int err = cake_rdb_dump_type(reply_bytes(value), &hashing.type);
    return err != 0 ? err : cake_rdb_dump_visit(reply_bytes(value), NULL, hash_element, &hashing);
}

void fingerprint_add(fingerprint_t *fingerprint, cake_rdb_type_t type, const redisReply *chunk)
{
    hashing_t hashing = {.out = fingerprint, .type = type};
    if (chunk->type != REDIS_REPLY_NIL && chunk->type != REDIS_REPLY_ERROR)
        (void)value_visit(chunk, type, hash_element, &hashing);
}

static bool is_gone_by(const fingerprint_t *key, uint64_t time_ms)
{
    return key->elements == 0 || (key->expires_ms != 0 && key->expires_ms <= time_ms);
}

bool fingerprints_match(const fingerprint_t *first, const fingerprint_t *second, uint64_t horizon_ms)
{
    if (is_gone_by(first, horizon_ms) && is_gone_by(second, horizon_ms))
        return true;
    const uint64_t earlier_ms = first->expires_ms < second->expires_ms ? first->expires_ms : second->expires_ms;
    const uint64_t later_ms = first->expires_ms < second->expires_ms ? second->expires_ms : first->expires_ms;
    return first->elements == second->elements && first->hash == second->hash &&
           (later_ms - earlier_ms <= EXPIRY_TOLERANCE_MS || earlier_ms > horizon_ms + FOREVER_MS);
}
