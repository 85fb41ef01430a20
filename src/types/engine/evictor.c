#include "types/engine/evictor.h"

#include "types/engine/key.h"
#include "types/engine/parts.h"
#include "crdt/replica.h"
#include "storage/storage.h"
#include "store/documents/agent.h"
#include "store/documents/keyspace.h"
#include "store/frontend.h"
#include "store/sharding/shards.h"

#define SERVICE     "datacake.redis.cache"
#define ROUND_KEYS  1000u
#define WEIGHED_MAX 256u /* A collection with more records counts as large. */
#define TICK_MS     100u
#define ASK_MS      200u
#define BITS_LEAST  (UINT64_C(1) << 12)
#define BITS_MAX    (UINT64_C(1) << 27)
#define URGENT_KEYS 16384u /* A transaction examines this many records to make room. */

/* These macros compute the two thresholds from the limit. */
#define ROUNDS_ABOVE(bytes) ((bytes) / 100 * 90)
#define STEPS_ABOVE(bytes)  ((bytes) / 100 * 97)
/* The TTLs of evicted keys may occupy about this part of the limit. */
#define LEASE_BUDGET(bytes) ((bytes) / 16)

struct cake__evictor {
    cake_store_t *store;
    uint64_t limit, count;
    bool counts_overhead;
    uint8_t *periods[2]; /* The current and the previous period share one allocation. */
    uint64_t bits, written;
    cake_timer_t timer;
    bool is_serving;
    cake_event_fn ended;
    void *ended_arg;

    /* These members describe the current round. */
    cake__db_t *db;             /* This is NULL between rounds. */
    cake__store_shard_t *shard; /* If the database is a shard, the round pins it. */
    cake__txn_t txn;
    uint8_t hashes[8 * ROUND_KEYS];   /* The other nodes are asked about these hashes. */
    uint8_t are_used[ROUND_KEYS / 8]; /* Their replies are combined in this bitmap. */
    size_t key_count, calls;
    size_t turn, cache_count, cache_capacity;
    size_t barren_shards; /* The hands of so many shards have gone round since a round last found a key. */
    cake__db_t **caches;
};

/* ---- recent use ---------------------------------------------------------------------------------------------------*/

/* The hash of a key is the same on all nodes. */
static uint64_t hash_of(const cake__db_t *db, cake_slice_t key)
{
    return cake__mix64(cake__hash_bytes(key.data, key.len) ^ cake__hash_bytes(db->name.data, db->name.len));
}

static bool has_bit(const uint8_t *bits, uint64_t at)
{
    return (bits[at / 8] >> at % 8 & 1) != 0;
}

static void set_bit(uint8_t *bits, uint64_t at)
{
    bits[at / 8] |= (uint8_t)(1u << at % 8);
}

static bool was_used(const cake__evictor_t *evictor, uint64_t hash)
{
    return has_bit(evictor->periods[0], hash % evictor->bits) || has_bit(evictor->periods[1], hash % evictor->bits);
}

static void end_period(cake__evictor_t *evictor)
{
    uint8_t *next = evictor->periods[1];
    evictor->periods[1] = evictor->periods[0];
    evictor->periods[0] = memset(next, 0, evictor->bits / 8);
    evictor->written = 0;
    evictor->barren_shards = 0;
}

void cake__evictor_used(const cake__db_t *db, cake_slice_t key)
{
    set_bit(db->evictor->periods[0], hash_of(db, key) % db->evictor->bits);
}

static uint64_t bytes_of(const cake__evictor_t *evictor)
{
    return cake__memory_bytes(evictor->store->storage);
}

/* Returns what a record counts toward the limit in addition to its key and value. */
static uint64_t overhead_of(const cake__evictor_t *evictor, cake_slice_t record)
{
    return evictor->counts_overhead ? cake__row_overhead(record) : 0;
}

static uint64_t weigh_record(const cake__txn_t *txn, const cake__found_t *found)
{
    return found->key.len + found->value.len + overhead_of(txn->db->evictor, found->key);
}

typedef struct {
    cake__txn_t *txn;
    uint64_t bytes;
} scale_t;

static bool on_weighed(void *arg, const cake__found_t *found)
{
    scale_t *scale = arg;
    scale->bytes += weigh_record(scale->txn, found);
    return true;
}

/* Returns about how many bytes deleting the key frees, or UINT64_MAX for a large collection. */
static uint64_t weigh_key(cake__txn_t *txn, cake_slice_t key)
{
    cake__string_t string;
    cake__parts_t parts;
    cake__string_get_document(txn, key, &string);
    scale_t scale = {txn, string.has_document ? weigh_record(txn, &string.document) : 0};
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        cake__cursor_t cursor = {0};
        if (!cake__parts_find(txn, kind, key, &parts))
            continue;
        const cake__range_t range = {.prefix = cake__record_bytes(&parts.prefix), .most = WEIGHED_MAX};
        cake__txn_scan(txn, &range, &cursor, on_weighed, &scale);
        if (!cursor.is_over)
            return UINT64_MAX;
    }
    return scale.bytes;
}

static void look_after(cake__evictor_t *evictor, uint64_t ms)
{
    cake__timer_arm_ms(evictor->store->env, &evictor->timer, ms);
}

void cake__evictor_written(const cake__db_t *db, cake_slice_t key, size_t bytes)
{
    cake__evictor_t *evictor = db->evictor;
    uint64_t part = evictor->limit / 128 + 1;
    bytes += overhead_of(evictor, key);
    if (evictor->written / part != (evictor->written + bytes) / part && evictor->db == NULL)
        look_after(evictor, 0);
    evictor->written += bytes;
    if (evictor->written > evictor->limit / 8)
        end_period(evictor);
    cake__evictor_used(db, key);
}

static void on_question(cake_rpc_call_t *call, void *arg)
{
    const cake_slice_t hashes = cake_rpc_body(call);
    uint8_t are_used[ROUND_KEYS / 8] = {0};
    if (hashes.len % 8 != 0 || hashes.len / 8 > ROUND_KEYS) {
        (void)cake_rpc_fail(call, CAKE_EPARSE, NULL);
        return;
    }
    for (size_t i = 0; i < hashes.len / 8; i++) {
        if (was_used(arg, cake__load_le((const uint8_t *)hashes.data + 8 * i, 8)))
            set_bit(are_used, i);
    }
    (void)cake_rpc_reply(call, are_used, sizeof are_used);
}

/* ---- the hand -----------------------------------------------------------------------------------------------------*/

/* Returns whether the cache has keys that this node may evict. A cache that is being swept or synchronized is skipped,
 * because it may soon free memory. */
static bool may_evict_from(const cake__db_t *db)
{
    cake__held_t *keyspace = cake__keyspace_get(db->store, db->name);
    return keyspace != NULL && cake_orswot_live(keyspace->set) > 0 && keyspace->pull == NULL &&
           !cake__wipes_are_taking(keyspace, UINT64_MAX) &&
           (keyspace->shard == NULL || cake__shard_is_local(keyspace->shard));
}

/* A shard may have only keys in use while other shards have many unused ones. */
static bool is_last_barren_shard(cake__evictor_t *evictor)
{
    size_t count = 0;
    for (size_t i = 0; i < evictor->cache_count; i++)
        count += may_evict_from(evictor->caches[i]);
    return ++evictor->barren_shards >= count;
}

static void move_hand(cake__txn_t *txn, size_t most, cake__key_fn fn, void *arg)
{
    cake__db_t *db = txn->db;
    const size_t candidate_bytes = db->candidates.len;
    cake__keys_walk(txn, &db->hand, most, 0, fn, arg);
    if (!db->hand.is_over)
        return;
    bool has_keys = db->hand.len > 0;
    db->hand = (cake__cursor_t){0};
    const bool is_round_on_shard = txn == &db->evictor->txn && db->evictor->shard != NULL;
    if (has_keys && !db->has_evicted && db->candidates.len == candidate_bytes &&
        (!is_round_on_shard || is_last_barren_shard(db->evictor)))
        end_period(db->evictor);
    db->has_evicted = false;
}

static bool is_repairing(const cake__db_t *db)
{
    const cake__held_t *keyspace = cake__keyspace_get(db->store, db->name);
    return keyspace != NULL && cake__orswot_floor(keyspace->set) != 0;
}

/* Returns whether the parts have a TTL that should stay for a concurrent write of another node (parts.h). Such leases
 * wait for the reclaimer, which cannot remove them on a node that is cut off, so their memory has a budget. Each
 * waiting compaction and each pending edit counts as one lease. During a repair, the store may reject the deletes. */
static bool keeps_ttl(const cake__parts_t *parts)
{
    const cake__txn_t *txn = parts->txn;
    const cake__agent_t *reclaimer = cake__agent_find(txn->store, txn->db->keyspace);
    if (parts->expires_ms == 0 || !txn->has_peers || !txn->writes_format_2 || reclaimer == NULL ||
        txn->count > CAKE__MANY_MAX / 8 || is_repairing(txn->db))
        return false;
    const cake__evictor_t *evictor = txn->db->evictor;
    const uint64_t lease_bytes = weigh_record(txn, &parts->lease_record);
    return (reclaimer->backlog(reclaimer) + txn->count) * lease_bytes <=
           LEASE_BUDGET(evictor->limit) / evictor->cache_count;
}

static bool keeps_any_ttl(cake__txn_t *txn, cake_slice_t key)
{
    cake__parts_t parts;
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        if (cake__parts_are_left(txn, kind, key, &parts) && keeps_ttl(&parts))
            return true;
    }
    return false;
}

/* A small key that keeps its TTL is deleted as by DEL. Other keys leave no resets for concurrent increments, because
 * the resets would occupy the freed memory. A full cache would even reject the resets of a large collection, because a
 * collection tombstone frees no memory immediately. */
static void evict(cake__txn_t *txn, cake_slice_t key)
{
    cake__record_key_t room;
    cake_slice_t document;
    cake__parts_t parts;
    txn->db->has_evicted = true;
    if (keeps_any_ttl(txn, key) && weigh_key(txn, key) != UINT64_MAX) {
        txn->db->evictor->count += cake__key_delete(txn, key);
        return;
    }
    txn->db->evictor->count += cake__key_kind(txn, key) != CAKE__KEY_NONE;
    if (cake__document_of(key, &room, &document))
        cake__txn_delete(txn, document);
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        if (!cake__parts_are_left(txn, kind, key, &parts))
            continue;
        cake__txn_wipe(txn, cake__record_bytes(&parts.prefix), CAKE__PENDING, CAKE__WIPE_WHOLE_SHARES);
        if (kind != CAKE__KEY_STRING && keeps_ttl(&parts))
            cake__parts_restore_expiry(&parts, CAKE__PENDING);
    }
}

typedef struct {
    cake__txn_t *txn;
    uint64_t lacking; /* So many bytes still have to be freed. */
} urgent_t;

static bool has_pending_parts(const cake__parts_t *parts)
{
    const cake__range_t range = {.prefix = cake__record_bytes(&parts->prefix), .only_pending = true};
    return cake__txn_has_any(parts->txn, &range);
}

/* A counter without a document is deleted as by DEL, because a collection tombstone frees no memory immediately. */
static void free_string(urgent_t *urgent, cake_slice_t key)
{
    cake__txn_t *txn = urgent->txn;
    cake__string_t string;
    cake__parts_t shares;
    cake__string_get_document(txn, key, &string);
    if (string.has_document && string.document.hlc != CAKE__PENDING) {
        urgent->lacking -= cake__min_u64(urgent->lacking, weigh_record(txn, &string.document));
        evict(txn, key);
    } else if (!string.has_document && cake__parts_find(txn, CAKE__KEY_STRING, key, &shares) &&
               !has_pending_parts(&shares)) {
        urgent->lacking -= cake__min_u64(urgent->lacking, weigh_key(txn, key));
        txn->db->evictor->count += cake__key_delete(txn, key);
        txn->db->has_evicted = true;
    }
}

static bool on_freed(void *arg, const cake__found_t *found)
{
    urgent_t *urgent = arg;
    urgent->lacking -= cake__min_u64(urgent->lacking, weigh_record(urgent->txn, found));
    cake__txn_delete(urgent->txn, found->key);
    return true;
}

/* Deletes a small collection record by record, because a collection tombstone frees no memory immediately. */
static void free_collection(urgent_t *urgent, cake_slice_t key, cake__key_kind_t kind)
{
    cake__txn_t *txn = urgent->txn;
    cake__parts_t parts;
    cake__record_key_t room;
    cake_slice_t document;
    if (!cake__parts_find(txn, kind, key, &parts) || has_pending_parts(&parts) || weigh_key(txn, key) == UINT64_MAX)
        return;
    cake__txn_scan(txn, &(cake__range_t){.prefix = cake__record_bytes(&parts.prefix)}, NULL, on_freed, urgent);
    if (keeps_ttl(&parts))
        cake__parts_leave_expiry(&parts);
    else
        cake__parts_set_expiry(&parts, 0);
    if (cake__key_kind(txn, key) != CAKE__KEY_NONE) /* The collection was hiding a value of another type. */
        (void)cake__key_delete(txn, key);
    else if (cake__document_of(key, &room, &document)) /* This deletes elements that arrive later (conflicts.c). */
        cake__txn_delete(txn, document);
    txn->db->evictor->count++;
    txn->db->has_evicted = true;
}

static bool on_urgent(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    urgent_t *urgent = arg;
    cake__txn_t *txn = urgent->txn;
    if (was_used(txn->db->evictor, hash_of(txn->db, key)))
        return true;
    if (kind == CAKE__KEY_STRING)
        free_string(urgent, key);
    else
        free_collection(urgent, key, kind);
    return urgent->lacking > 0 && txn->count < CAKE__MANY_MAX - ROUND_KEYS;
}

void cake__evictor_make_room(cake__txn_t *txn)
{
    cake__evictor_t *evictor = txn->count == 0 || txn->err != 0 ? NULL : txn->db->evictor;
    if (evictor == NULL || txn->bytes > evictor->limit / 2) /* The cache is not emptied for one large value. */
        return;
    const uint64_t added = txn->bytes + (evictor->counts_overhead ? txn->count * CAKE__PART_OVERHEAD : 0);
    uint64_t needed = bytes_of(evictor) + added, most = STEPS_ABOVE(evictor->limit);
    urgent_t urgent = {txn, cake__min_u64(needed - cake__min_u64(needed, most), 2 * added)};
    txn->is_only_looking = true;
    /* The hand may need four moves: to the end, two rounds that each end a period, and a round that finds keys. */
    for (int i = 0; i < 4 && urgent.lacking > 0 && txn->count < CAKE__MANY_MAX - ROUND_KEYS; i++)
        move_hand(txn, URGENT_KEYS / 4, on_urgent, &urgent);
    txn->is_only_looking = false;
    cake__txn_release(txn);
}

/* ---- rounds -------------------------------------------------------------------------------------------------------*/

/* Returns how many bytes the rounds have to free. */
static uint64_t excess_bytes(const cake__evictor_t *evictor)
{
    uint64_t bytes = bytes_of(evictor);
    return bytes - cake__min_u64(bytes, ROUNDS_ABOVE(evictor->limit));
}

static void end_round(cake__evictor_t *evictor, bool goes_on)
{
    if (evictor->shard != NULL)
        cake__shard_unpin(evictor->shard);
    evictor->shard = NULL;
    evictor->db = NULL;
    look_after(evictor, goes_on || evictor->ended != NULL ? 0 : TICK_MS);
}

/* Returns false if the directory of the database is not complete yet, or is in use on another thread. */
static bool begin_transaction(cake__evictor_t *evictor)
{
    cake__txn_begin(&evictor->txn);
    if (evictor->db->is_off_loop)
        cake__txn_fail(&evictor->txn, CAKE_EBUSY);
    else
        cake__db_open(evictor->db, &evictor->txn);
    evictor->txn.is_only_looking = true;
    return evictor->txn.err == 0;
}

static void on_written(const cake_result_t *result, void *arg)
{
    cake__evictor_t *evictor = arg;
    evictor->txn.has_directory &= !evictor->db->is_off_loop;
    cake__txn_end(&evictor->txn, result->err == 0);
    end_round(evictor, result->err == 0);
}

/* A round usually needs only a few candidates, and leaves the rest for the next round. Every unused key is therefore
 * evicted within one revolution of the hand, whatever its size and its position are. */
static void evict_candidates(cake__evictor_t *evictor)
{
    cake__buf_t *candidates = &evictor->db->candidates;
    cake__reader_t reader = cake__reader(candidates->data, candidates->len);
    uint64_t lacking = excess_bytes(evictor);
    for (size_t i = 0; lacking > 0 && i < evictor->key_count; i++) {
        const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        const bool is_used = has_bit(evictor->are_used, i) || was_used(evictor, hash_of(evictor->db, key));
        const uint64_t bytes = is_used ? 0 : weigh_key(&evictor->txn, key);
        lacking -= cake__min_u64(lacking, bytes);
        evictor->db->has_evicted |= !is_used; /* Another node may have evicted the key first. */
        if (bytes > 0)
            evict(&evictor->txn, key);
        cake__txn_release(&evictor->txn);
    }
    const size_t left = cake__reader_left(&reader);
    memmove(candidates->data, candidates->data + candidates->len - left, left);
    candidates->len = left;
}

static void evict_unused(cake__evictor_t *evictor)
{
    cake__txn_t *txn = &evictor->txn;
    if (begin_transaction(evictor) && evictor->ended == NULL)
        evict_candidates(evictor);
    if (txn->err != 0 || txn->count == 0 || cake__txn_write(txn, CAKE_NONE, on_written, evictor) != 0) {
        cake__txn_end(txn, false);
        end_round(evictor, false);
    }
}

/* A node that does not respond is assumed to have used none of the keys. */
static void on_answer(cake_reply_t *reply, void *arg)
{
    cake__evictor_t *evictor = arg;
    const cake_slice_t are_used = cake_reply_body(reply);
    for (size_t i = 0; cake_reply_err(reply) == 0 && are_used.len == sizeof evictor->are_used && i < are_used.len; i++)
        evictor->are_used[i] |= ((const uint8_t *)are_used.data)[i];
    cake_reply_free(reply);
    if (--evictor->calls == 0)
        evict_unused(evictor);
}

static void ask_others(cake__evictor_t *evictor)
{
    cake__reader_t keys = cake__reader(evictor->db->candidates.data, evictor->db->candidates.len);
    for (evictor->key_count = 0; cake__reader_left(&keys) > 0; evictor->key_count++)
        cake__store_le(evictor->hashes + 8 * evictor->key_count,
                       hash_of(evictor->db, cake__get_string(&keys, CAKE_KEY_MAX)), 8);
    const cake_slice_t question = cake__slice(evictor->hashes, 8 * evictor->key_count);
    memset(evictor->are_used, 0, sizeof evictor->are_used);
    for (cake__peer_view_t view = {0}; cake__store_next_peer(evictor->store, &view);) {
        if (evictor->shard != NULL && cake__layout_find(&evictor->shard->layout, view.node_id) == 0)
            continue;
        evictor->calls += view.is_up && cake__store_call_path(evictor->store, view.node_id, "/" SERVICE "/used",
                                                              &question, 1, ASK_MS, on_answer, evictor, NULL) == 0;
    }
    if (evictor->calls == 0)
        evict_unused(evictor);
}

static bool on_candidate(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    cake__evictor_t *evictor = arg;
    if (was_used(evictor, hash_of(evictor->db, key)))
        return true;
    cake__put_string(&evictor->db->candidates, key);
    return ++evictor->key_count < ROUND_KEYS;
}

static cake__db_t *next_cache(cake__evictor_t *evictor)
{
    for (size_t i = 0; i < evictor->cache_count; i++) {
        cake__db_t *db = evictor->caches[evictor->turn++ % evictor->cache_count];
        if (may_evict_from(db))
            return db;
    }
    return NULL;
}

static void begin_round(cake__evictor_t *evictor)
{
    evictor->db = excess_bytes(evictor) > 0 ? next_cache(evictor) : NULL;
    if (evictor->db == NULL) {
        look_after(evictor, TICK_MS);
        return;
    }
    evictor->shard = cake__shard_named(evictor->store, evictor->db->name);
    if (evictor->shard != NULL)
        cake__shard_retain(evictor->shard);
    cake__buf_t *candidates = &evictor->db->candidates;
    evictor->key_count = 0;
    if (begin_transaction(evictor) && candidates->len == 0)
        move_hand(&evictor->txn, CAKE__STEP_RECORDS, on_candidate, evictor);
    int err = evictor->txn.err != 0 ? evictor->txn.err : candidates->err;
    cake__txn_end(&evictor->txn, false);
    if (err != 0)
        cake__buf_clear(candidates);
    if (candidates->len > 0) {
        evictor->barren_shards = 0;
        ask_others(evictor);
    } else {
        end_round(evictor,
                  err == CAKE__PAUSED || (err == 0 && (evictor->db->hand.len > 0 || evictor->barren_shards > 0)));
    }
}

/* ---- beginning and end --------------------------------------------------------------------------------------------*/

static void free_evictor(cake__evictor_t *evictor)
{
    const cake_alloc_t *alloc = evictor->store->alloc;
    cake__txn_free(&evictor->txn);
    cake__free(alloc, evictor->periods[evictor->periods[1] < evictor->periods[0]]);
    cake__free(alloc, evictor->caches);
    cake__free(alloc, evictor);
}

static void on_timer(void *arg)
{
    cake__evictor_t *evictor = arg;
    cake_event_fn ended = evictor->ended;
    void *ended_arg = evictor->ended_arg;
    if (evictor->db != NULL || (ended != NULL && evictor->is_serving))
        return; /* The timer fires again when the round or the service has ended. */
    if (ended == NULL) {
        begin_round(evictor);
        return;
    }
    for (size_t i = 0; i < evictor->cache_count; i++)
        evictor->caches[i]->evictor = NULL;
    free_evictor(evictor);
    ended(ended_arg);
}

static void on_removed(void *arg)
{
    cake__evictor_t *evictor = arg;
    evictor->is_serving = false;
    look_after(evictor, 0);
}

int cake__evictor_start(cake_store_t *store, cake__db_t *const *caches, size_t count, cake__evictor_t **out)
{
    static const cake_rpc_method_t methods[] = {{"used", on_question, 0}};
    uint64_t limit = cake__memory_limit(store->storage);
    *out = NULL;
    if (limit == 0 || count == 0)
        return 0;
    cake__evictor_t *evictor = cake__calloc(store->alloc, 1, sizeof *evictor);
    if (evictor == NULL)
        return CAKE_ENOMEM;
    evictor->store = store;
    evictor->limit = limit;
    evictor->counts_overhead = cake__memory_counts_overhead(store->storage);
    evictor->timer = CAKE_TIMER_INIT(on_timer, evictor);
    evictor->cache_count = evictor->cache_capacity = count;
    evictor->caches = cake__calloc(store->alloc, count, sizeof(cake__db_t *));
    cake__txn_init(&evictor->txn, store);
    evictor->txn.ignores_ranks = true;
    evictor->bits = cake__min_u64(cake__max_u64(limit / 128 * 8, BITS_LEAST), BITS_MAX);
    evictor->periods[0] = evictor->periods[1] = cake__calloc(store->alloc, 2, evictor->bits / 8);
    const cake_rpc_service_t service = {SERVICE, methods, CAKE_COUNT_OF(methods), evictor, on_removed};
    int err = evictor->periods[0] == NULL || evictor->caches == NULL ? CAKE_ENOMEM
                                                                     : cake_node_add_service(store->node, &service);
    if (err != 0) {
        free_evictor(evictor);
        return err;
    }
    evictor->periods[1] += evictor->bits / 8;
    evictor->is_serving = true;
    for (size_t i = 0; i < count; i++) {
        evictor->caches[i] = caches[i];
        caches[i]->evictor = evictor;
    }
    look_after(evictor, TICK_MS);
    *out = evictor;
    return 0;
}

int cake__evictor_add(cake__evictor_t *evictor, cake__db_t *cache)
{
    cake__db_t **caches = cake__grow(evictor->store->alloc, evictor->caches, evictor->cache_count,
                                     &evictor->cache_capacity, sizeof(cake__db_t *));
    if (caches == NULL)
        return CAKE_ENOMEM;
    evictor->caches = caches;
    caches[evictor->cache_count++] = cache;
    cache->evictor = evictor;
    return 0;
}

void cake__evictor_stop(cake__evictor_t *evictor, cake_event_fn ended, void *arg)
{
    evictor->ended = ended;
    evictor->ended_arg = arg;
    if (!evictor->is_serving || cake_node_remove_service(evictor->store->node, SERVICE) != 0)
        on_removed(evictor);
}

uint64_t cake__evictor_count(const cake__evictor_t *evictor)
{
    return evictor == NULL ? 0 : evictor->count;
}
