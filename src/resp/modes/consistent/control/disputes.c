/* disputes.c finds and resolves buckets with two owners, which a recovery of version 0.4.0 could leave behind. That
 * version omitted surviving shards from the new plan, and handed their buckets out again with the same epochs. If the
 * new planner knew no shard at all, it even chose a new seed, which has made all surviving shards strays (plan.h).
 *
 * The home group's map names the owner that serves clients. The other shard keeps its copy until an operator confirms a
 * recovery, which restores each key of the copy that the owner lacks, and only then takes the buckets from that shard.
 * RESTORE replaces no key, so an interrupted recovery can start over. */
#include "node/features.h"
#include "resp/modes/consistent/control/control.h"
#include "resp/protocol/reply_reader.h"
#include "storage/storage.h"
#include "store/frontend.h"

#include <inttypes.h>
#include <stdio.h>

#define PAGE_KEYS  "16"
#define HELD_BYTES (4u << 20) /* The node holds values of this size in memory, or a single larger value. */
#define COPYING_MS 1000u

/* A key is measured, dumped and restored with this struct. */
typedef struct cake__salvaged_key {
    cake__consistent_t *consistent;
    struct cake__salvaged_key *next;
    cake__routing_t *route;
    uint64_t bytes; /* The value has this size, which is 0 until it is known. */
    size_t len;
    uint8_t key[];
} salvaged_key_t;

bool cake__bucket_is_disputed(const cake__shard_t *shard, const cake__bucket_maps_t *claims, unsigned db,
                              unsigned bucket)
{
    const cake__sharding_t *sharding = &shard->consistent->sharding;
    return shard->number != CAKE__HOME && cake__bucket_owner(claims, db, bucket) == cake__shard_own_number(shard) &&
           cake__bucket_owner(&sharding->maps, db, bucket) != shard->number &&
           (cake__plan_has_deleted(&sharding->plan, shard->number) ||
            cake__bucket_epoch(claims, db, bucket) == cake__bucket_epoch(&sharding->maps, db, bucket));
}

static cake__bucket_set_t find_disputed(const cake__shard_t *shard, const cake__bucket_maps_t *claims, unsigned db)
{
    cake__bucket_set_t buckets = {0};
    for (unsigned bucket = 0; claims->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
        if (cake__bucket_is_disputed(shard, claims, db, bucket))
            cake__bucket_set_add(&buckets, bucket);
    }
    return buckets;
}

unsigned cake__count_disputed(const cake__shard_t *shard, const cake__bucket_maps_t *claims)
{
    unsigned count = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t buckets = find_disputed(shard, claims, db);
        count += cake__bucket_set_count(&buckets);
    }
    return count;
}

/* ---- Copying the keys -------------------------------------------------------------------------------------------- */

static void start_page(cake__consistent_t *consistent);
static void dump_waiting_keys(cake__consistent_t *consistent);

static bool is_source(const cake__salvage_t *salvage, const cake__shard_t *shard)
{
    return shard->seed == salvage->seed && shard->own_number == salvage->own_number;
}

/* Another stray can inherit the number of a deleted one, so the search uses the name. */
static cake__shard_t *find_source(const cake__consistent_t *consistent)
{
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (is_source(&consistent->sharding.owners->salvage, shard))
            return shard;
    }
    return NULL;
}

static void put_command(cake__buf_t *body, const cake_slice_t *args, size_t count)
{
    const cake__reply_t to = {body, 2};
    cake__reply_array(&to, count);
    for (size_t i = 0; i < count; i++)
        cake__reply_bulk(&to, args[i]);
}

/* Ends one callback of the page. `failure` is empty if the callback has succeeded. A failed page is repeated. */
static void end_call(cake__consistent_t *consistent, cake_slice_t failure)
{
    cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    CAKE_ASSERT(salvage->pending > 0);
    if (failure.len > 0)
        (void)snprintf(salvage->failure, sizeof salvage->failure, "%.*s", (int)failure.len, (const char *)failure.data);
    if (--salvage->pending > 0 || salvage->failure[0] != 0)
        return;
    salvage->cursor = salvage->next_cursor;
    salvage->is_complete = salvage->cursor == 0;
    if (!salvage->is_complete && cake__now_ns(consistent->store->env) < salvage->until_ns)
        start_page(consistent);
}

static void end_key(salvaged_key_t *key, cake_slice_t failure)
{
    cake__consistent_t *consistent = key->consistent;
    cake__routing_t *route = key->route;
    consistent->sharding.owners->salvage.held_bytes -= key->bytes;
    cake__free(consistent->alloc, key);
    dump_waiting_keys(consistent);
    end_call(consistent, failure);
    cake__route_release(route);
}

static cake_slice_t describe_error(int err)
{
    return cake__slice_str(err == 0 ? "" : cake_strerror(err));
}

/* Finds the only reply of a result. Returns the text of the failure, which is empty if there is none. */
static cake_slice_t take_reply(int err, cake_slice_t bytes, cake__reader_t *reader)
{
    cake__item_result_t result;
    if (err != 0 || !cake__item_result_decode(bytes, &result))
        return describe_error(err != 0 ? err : CAKE_EPARSE);
    *reader = cake__reader(result.replies.data, result.replies.len);
    const cake_slice_t reply = cake__get_string(reader, SIZE_MAX);
    *reader = cake__reader(reply.data, reply.len);
    if (reply.len < sizeof "-\r\n")
        return describe_error(CAKE_EPARSE);
    return cake__reply_is_error(reply) ? cake__slice((const char *)reply.data + 1, reply.len - 3) : describe_error(0);
}

static cake_slice_t take_verdict(int err, const cake__shard_verdict_t *verdict, cake__reader_t *reader)
{
    if (err != 0 || verdict->refusal != CAKE__ACCEPTED)
        return describe_error(err != 0 ? err : CAKE_EBUSY);
    return take_reply(0, verdict->result, reader);
}

static void on_restored(int err, cake_slice_t bytes, void *arg)
{
    cake__reader_t reader;
    const cake_slice_t failure = take_reply(err, bytes, &reader);
    end_key(arg, cake__slice_has_prefix(failure, cake__slice_str("BUSYKEY")) ? describe_error(0) : failure);
}

static int restore_key(salvaged_key_t *key, cake_slice_t dump, int64_t expiry_ms)
{
    cake__consistent_t *consistent = key->consistent;
    cake__buf_t body = {.alloc = consistent->alloc};
    char expiry[24];
    (void)snprintf(expiry, sizeof expiry, "%" PRId64, expiry_ms < 0 ? 0 : expiry_ms);
    const cake_slice_t args[] = {cake__slice_str("RESTORE"), cake__slice(key->key, key->len), cake__slice_str(expiry),
                                 dump, cake__slice_str("ABSTTL")};
    put_command(&body, args, CAKE_COUNT_OF(args));
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .db = consistent->sharding.owners->salvage.db, .protocol = 2,
                               .count = 1, .body = cake__buf_slice(&body)};
    const cake__route_caller_t caller = {.fn = on_restored, .arg = key};
    const int err = body.err != 0 ? body.err : cake__route_start(consistent, &item, &caller, &key->route);
    cake__buf_free(&body);
    return err;
}

static void on_dumped(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__reader_t reader = cake__reader(NULL, 0);
    const cake_slice_t failure = take_verdict(err, verdict, &reader);
    if (failure.len > 0) {
        end_key(arg, failure);
        return;
    }
    (void)cake__reply_take_number(&reader);
    cake__reader_t first = reader;
    if (cake__get_u8(&first) == '-') { /* A rejected DUMP does not show that the key is gone. */
        end_key(arg, describe_error(CAKE_EBUSY));
        return;
    }
    const cake_slice_t dump = cake__reply_take_bulk(&reader);
    const int64_t expiry_ms = cake__reply_take_number(&reader);
    if (reader.err != 0 || dump.data == NULL) /* The key may have expired. */
        end_key(arg, describe_error(reader.err));
    else if ((err = restore_key(arg, dump, expiry_ms)) != 0)
        end_key(arg, describe_error(err));
}

/* Sends commands to the shard with the copy, and frees their buffer. */
static int read_copy(cake__consistent_t *consistent, cake__item_t item, cake__buf_t *body, cake__verdict_fn fn,
                     void *arg)
{
    const cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    const cake__envelope_t envelope = {CAKE__VERB_RUN, .dbs = 1u << salvage->db,
                                       .sets = cake__slice(&salvage->buckets, sizeof salvage->buckets)};
    item.db = salvage->db;
    item.protocol = 2;
    item.body = cake__buf_slice(body);
    const int err =
        body->err != 0 ? body->err : cake__shard_send(find_source(consistent), &envelope, &item, fn, NULL, arg);
    cake__buf_free(body);
    return err;
}

static int dump_key(salvaged_key_t *key)
{
    const cake_slice_t name = cake__slice(key->key, key->len);
    cake__buf_t body = {.alloc = key->consistent->alloc};
    put_command(&body, (const cake_slice_t[]){cake__slice_str("DUMP"), name}, 2);
    put_command(&body, (const cake_slice_t[]){cake__slice_str("PEXPIRETIME"), name}, 2);
    return read_copy(key->consistent, (cake__item_t){CAKE__ITEM_TRANSACTION, .count = 2}, &body, on_dumped, key);
}

/* The caller has yet to end its own callback, so the page cannot end here. */
static void dump_waiting_keys(cake__consistent_t *consistent)
{
    cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    for (salvaged_key_t *key; (key = salvage->waiting) != NULL &&
                              (salvage->held_bytes == 0 || salvage->held_bytes + key->bytes <= HELD_BYTES);) {
        salvage->waiting = key->next;
        const int err = dump_key(key);
        if (err == 0) {
            salvage->held_bytes += key->bytes;
            continue;
        }
        cake__free(consistent->alloc, key);
        end_call(consistent, describe_error(err));
    }
}

/* A key that has expired has no size, and DUMP does not find it either. */
static void on_measured(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    salvaged_key_t *key = arg;
    cake__consistent_t *consistent = key->consistent;
    cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    cake__reader_t reader = cake__reader(NULL, 0);
    const cake_slice_t failure = take_verdict(err, verdict, &reader);
    if (failure.len > 0) {
        end_key(key, failure);
        return;
    }
    const int64_t bytes = cake__reply_take_number(&reader);
    key->bytes = bytes < 0 ? 0 : (uint64_t)bytes;
    key->next = salvage->waiting;
    salvage->waiting = key;
    salvage->pending++;
    dump_waiting_keys(consistent);
    end_call(consistent, describe_error(0));
}

static int measure_key(cake__consistent_t *consistent, cake_slice_t name)
{
    cake__buf_t body = {.alloc = consistent->alloc};
    salvaged_key_t *key = cake__malloc(consistent->alloc, sizeof *key + name.len);
    if (key == NULL)
        return CAKE_ENOMEM;
    *key = (salvaged_key_t){consistent, .len = name.len};
    if (name.len > 0)
        memcpy(key->key, name.data, name.len);
    put_command(&body, (const cake_slice_t[]){cake__slice_str("MEMORY"), cake__slice_str("USAGE"), name}, 3);
    const int err = read_copy(consistent, (cake__item_t){CAKE__ITEM_COMMANDS, .count = 1}, &body, on_measured, key);
    if (err != 0)
        cake__free(consistent->alloc, key);
    consistent->sharding.owners->salvage.pending += err == 0;
    return err;
}

static void on_page(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__consistent_t *consistent = arg;
    cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    cake__reader_t reader = cake__reader(NULL, 0);
    const cake_slice_t failure = take_verdict(err, verdict, &reader);
    if (failure.len > 0) {
        end_call(consistent, failure);
        return;
    }
    (void)cake__reply_take_number(&reader);
    const cake_slice_t cursor = cake__reply_take_bulk(&reader);
    salvage->next_cursor = 0;
    for (size_t i = 0; i < cursor.len; i++)
        salvage->next_cursor = 10 * salvage->next_cursor + (uint8_t)(((const char *)cursor.data)[i] - '0');
    for (int64_t left = cake__reply_take_number(&reader); left > 0 && err == 0 && reader.err == 0; left--) {
        const cake_slice_t name = cake__reply_take_bulk(&reader);
        err = reader.err != 0 ? reader.err : measure_key(consistent, name);
        salvage->key_count++;
    }
    end_call(consistent, describe_error(err != 0 ? err : reader.err));
}

static void start_page(cake__consistent_t *consistent)
{
    cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    cake__buf_t body = {.alloc = consistent->alloc};
    char cursor[24];
    (void)snprintf(cursor, sizeof cursor, "%" PRIu64, salvage->cursor);
    const cake_slice_t args[] = {cake__slice_str("SCAN"), cake__slice_str(cursor), cake__slice_str("COUNT"),
                                 cake__slice_str(PAGE_KEYS)};
    put_command(&body, args, CAKE_COUNT_OF(args));
    salvage->failure[0] = 0;
    salvage->pending =
        read_copy(consistent, (cake__item_t){CAKE__ITEM_COMMANDS, .count = 1}, &body, on_page, consistent) == 0;
}

/* ---- The steps of a recovery ------------------------------------------------------------------------------------- */

/* The shard then deletes its copy, as the source of a move does. */
static void take_buckets(cake__shard_t *shard, unsigned db, const cake__bucket_set_t *buckets)
{
    cake__bucket_map_t change = {{0}};
    cake__buf_t encoded = {.alloc = shard->consistent->alloc};
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (!cake__bucket_set_has(buckets, bucket))
            continue;
        if (shard->number < CAKE__STRAY) /* The numbers of the plan mean nothing to a stray. */
            change.owners[bucket] = cake__bucket_owner(&shard->consistent->sharding.maps, db, bucket);
        change.epochs[bucket] = cake__epoch_after(cake__bucket_epoch(&shard->holdings.claims, db, bucket));
        CAKE_ASSERT(change.owners[bucket] != cake__shard_own_number(shard));
    }
    cake__bucket_map_encode(&change, db, &encoded);
    const cake__envelope_t envelope = {CAKE__VERB_RECONCILE, CAKE__KEEPS_LOSSES, .data = cake__buf_slice(&encoded)};
    if (encoded.err == 0)
        (void)cake__shard_call(shard, &envelope, NULL, NULL);
    cake__buf_free(&encoded);
}

static void resolve_db(cake__shard_t *shard, unsigned db, const cake__bucket_set_t *buckets,
                       cake__operation_t *operation)
{
    cake__consistent_t *consistent = shard->consistent;
    cake__salvage_t *salvage = &consistent->sharding.owners->salvage;
    if (!cake__store_understands(consistent->store, CAKE__FEATURE_OWNERS)) { /* Such a node may write to the copy. */
        cake__operation_wait(operation, "waiting until all nodes run version 0.5.0 or later");
        return;
    }
    if (salvage->pending == 0 &&
        (!is_source(salvage, shard) || salvage->db != db || memcmp(&salvage->buckets, buckets, sizeof *buckets) != 0))
        *salvage = (cake__salvage_t){shard->seed, shard->own_number, db, *buckets};
    cake__operation_wait(operation, "bringing back the keys of shard %u, of which %" PRIu64 " have been read%s%s",
                         salvage->own_number, salvage->key_count, salvage->failure[0] != 0 ? ": " : "",
                         salvage->failure);
    salvage->until_ns = cake__deadline_ns(consistent->store->env, COPYING_MS);
    if (salvage->is_complete)
        take_buckets(shard, db, buckets);
    else if (salvage->pending == 0)
        start_page(consistent);
    if (salvage->is_complete && !salvage->is_reported)
        cake__operation_say(operation, 0, "The missing keys of database %u have returned from shard %u.", db,
                            cake__shard_own_number(shard));
    salvage->is_reported = salvage->is_complete;
}

/* The resolver deletes a shard that has retired and is not in the plan. */
bool cake__disputes_resolve(cake__consistent_t *consistent, cake__operation_t *operation)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        const bool is_current = shard->holdings.claimed_ns >= sharding->owners->roll.started_ns;
        for (unsigned db = 0; is_current && db < CAKE_REDIS_DBS_MAX; db++) {
            const cake__bucket_set_t buckets = find_disputed(shard, &shard->holdings.claims, db);
            if (cake__bucket_set_count(&buckets) == 0)
                continue;
            resolve_db(shard, db, &buckets, operation);
            return false;
        }
        if (!cake__shard_has_replica(shard) || !cake__shard_is_outside(shard) || shard->report.is_retired)
            continue;
        if (is_current && cake__plan_has_deleted(&sharding->plan, shard->number))
            (void)cake__shard_call(shard, &(cake__envelope_t){CAKE__VERB_RETIRE}, NULL, NULL);
        cake__operation_wait(operation, "retiring shard %u, which is not in the plan", cake__shard_own_number(shard));
        return false;
    }
    if (sharding->owners->salvage.pending == 0)
        sharding->owners->salvage.seed = 0;
    return true;
}
