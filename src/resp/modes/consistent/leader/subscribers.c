/* subscribers.c keeps the number of subscribers of every node in the dataset, so that PUBLISH can return their sum.
 * The delivery of messages does not depend on these records.
 *
 *      item     u16 node | u64 epoch | for each topic: u8 kind, name, varint count
 *      records  "lease/" node ──▶ u64 epoch, u64 expiry time
 *               "subscribers/" kind, name, node ──▶ u64 count
 *
 * The subscribers of a node count only while it renews its lease. A new epoch deletes all of its earlier records. */
#include "resp/modes/consistent/leader/runner.h"

#define LEASE       "lease/"
#define SUBSCRIBERS "subscribers/"
#define LEASE_MS    15000u

typedef struct record_visit {
    cake__txn_t *txn;
    uint16_t node_id;
    const cake_slice_t *channel; /* If this is set, the names are patterns that must match it. */
    uint64_t count;
} record_visit_t;

static uint16_t node_of(const cake__found_t *record)
{
    return (uint16_t)cake__load_le((const uint8_t *)record->key.data + record->key.len - 2, 2);
}

static cake_slice_t lease_key(uint16_t node_id, uint8_t key[sizeof LEASE + 1])
{
    memcpy(key, LEASE, sizeof LEASE);
    cake__store_le(key + sizeof LEASE - 1, node_id, 2);
    return cake__slice(key, sizeof LEASE + 1);
}

/* Returns the expiry time of the lease, or 0. */
static uint64_t read_lease(cake__txn_t *txn, uint16_t node_id, uint64_t *epoch)
{
    uint8_t key[sizeof LEASE + 1];
    cake__found_t found = {.value = {NULL, 0}};
    (void)cake__raw_get(txn, lease_key(node_id, key), &found);
    cake__reader_t reader = cake__reader(found.value.data, found.value.len);
    *epoch = cake__get_u64(&reader);
    return cake__get_u64(&reader);
}

static bool delete_if_of_node(void *arg, const cake__found_t *record)
{
    const record_visit_t *visit = arg;
    if (node_of(record) == visit->node_id)
        cake__raw_delete(visit->txn, record->key);
    return true;
}

static void renew_lease(cake__txn_t *txn, uint16_t node_id, uint64_t epoch)
{
    uint8_t key[sizeof LEASE + 1], value[16];
    uint64_t old_epoch;
    const uint64_t expires_ms = read_lease(txn, node_id, &old_epoch);
    if (old_epoch != epoch)
        cake__raw_scan(txn, &(cake__range_t){.prefix = cake__slice_str(SUBSCRIBERS)}, delete_if_of_node,
                       &(record_visit_t){.txn = txn, .node_id = node_id});
    cake__store_le(value, epoch, 8);
    cake__store_le(value + 8, txn->now_ms + LEASE_MS, 8);
    if (old_epoch != epoch || expires_ms < txn->now_ms + LEASE_MS - CAKE__SUBSCRIBERS_RENEWAL_MS / 2)
        cake__raw_put(txn, lease_key(node_id, key), cake__slice(value, sizeof value));
}

static void begin_key(cake__buf_t *key, unsigned kind)
{
    cake__buf_clear(key);
    cake__put_bytes(key, SUBSCRIBERS, strlen(SUBSCRIBERS));
    cake__put_u8(key, (uint8_t)kind);
}

void cake__subscriptions_store(cake__txn_t *txn, cake_slice_t body)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake__buf_t key = {.alloc = txn->alloc};
    const uint16_t node_id = cake__get_u16(&reader);
    renew_lease(txn, node_id, cake__get_u64(&reader));
    while (cake__reader_left(&reader) > 0 && txn->err == 0) {
        uint8_t value[8];
        begin_key(&key, cake__get_u8(&reader));
        cake__put_string(&key, cake__get_string(&reader, SIZE_MAX));
        cake__put_u16(&key, node_id);
        const uint64_t count = cake__get_varint(&reader);
        cake__store_le(value, count, sizeof value);
        cake__txn_fail(txn, reader.err != 0 ? reader.err : key.err);
        if (count == 0)
            cake__raw_delete(txn, cake__buf_slice(&key));
        else
            cake__raw_put(txn, cake__buf_slice(&key), cake__slice(value, sizeof value));
    }
    cake__buf_free(&key);
}

static bool add_subscribers(void *arg, const cake__found_t *record)
{
    record_visit_t *visit = arg;
    cake__reader_t key = cake__reader(record->key.data, record->key.len);
    uint64_t epoch;
    (void)cake__get_bytes(&key, strlen(SUBSCRIBERS) + 1);
    if ((visit->channel == NULL || cake__glob_match(cake__get_string(&key, SIZE_MAX), *visit->channel)) &&
        read_lease(visit->txn, node_of(record), &epoch) > visit->txn->now_ms)
        visit->count += cake__load_le(record->value.data, 8);
    return true;
}

uint64_t cake__subscriptions_count(cake__txn_t *txn, const cake__message_t *message)
{
    record_visit_t visit = {.txn = txn};
    cake__buf_t prefix = {.alloc = txn->alloc};
    begin_key(&prefix, message->kind);
    cake__put_string(&prefix, message->channel);
    cake__txn_fail(txn, prefix.err);
    cake__raw_scan(txn, &(cake__range_t){.prefix = cake__buf_slice(&prefix)}, add_subscribers, &visit);
    begin_key(&prefix, CAKE__PATTERN);
    visit.channel = &message->channel;
    if (message->kind == CAKE__CHANNEL)
        cake__raw_scan(txn, &(cake__range_t){.prefix = cake__buf_slice(&prefix)}, add_subscribers, &visit);
    cake__buf_free(&prefix);
    return visit.count;
}

static bool is_record_of(cake_slice_t key, const char *prefix)
{
    return key.len >= strlen(prefix) && memcmp(key.data, prefix, strlen(prefix)) == 0;
}

bool cake__is_client_write(cake_slice_t effects)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    for (cake__effect_t effect = {0}; cake__effect_read(&reader, &effect);) {
        if (!cake__effect_changes_keys(&effect))
            continue;
        if (effect.db != CAKE__DATASET_META ||
            !(is_record_of(effect.key, LEASE) || is_record_of(effect.key, SUBSCRIBERS) ||
              is_record_of(effect.key, CAKE__SHARD_STATE_RECORDS) || is_record_of(effect.key, CAKE__SHARE_RECORD)))
            return true;
    }
    return false;
}
