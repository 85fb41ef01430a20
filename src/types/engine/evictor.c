#include "types/engine/evictor.h"

#include "types/engine/key.h"
#include "types/engine/parts.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"

#define SERVICE     "datacake.redis.cache"
#define ROUND_KEYS  1000u
#define TICK_MS     100u
#define ASK_MS      200u
#define BITS_LEAST  (UINT64_C(1) << 12)
#define BITS_MAX    (UINT64_C(1) << 27)
#define URGENT_KEYS 16384u /* records that a step looks at */

/* Of the limit. */
#define ROUNDS_ABOVE(bytes) ((bytes) / 100 * 90)
#define STEPS_ABOVE(bytes)  ((bytes) / 100 * 97)

struct cake__evictor {
    cake_store_t *store;
    uint64_t limit, count;
    uint8_t *periods[2]; /* this one, the last one; one block */
    uint64_t bits, written;
    cake_timer_t timer;
    bool is_serving;
    cake_event_fn ended;
    void *ended_arg;
    /* the round under way */
    cake__db_t *db; /* NULL: there is none */
    cake__txn_t txn;
    cake__buf_t keys;                 /* strings */
    uint8_t hashes[8 * ROUND_KEYS];   /* the question */
    uint8_t are_used[ROUND_KEYS / 8]; /* its answers */
    size_t key_count, calls;
    size_t turn, cache_count;
    cake__db_t *caches[];
};

/* ---- what was used lately -----------------------------------------------------------------------------------------*/

/* The same on all nodes. */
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
}

void cake__evictor_used(const cake__db_t *db, cake_slice_t key)
{
    set_bit(db->evictor->periods[0], hash_of(db, key) % db->evictor->bits);
}

static uint64_t bytes_of(const cake__evictor_t *evictor)
{
    return cake__memory_bytes(evictor->store->storage);
}

static void look_after(cake__evictor_t *evictor, uint64_t ms)
{
    cake__timer_arm_ms(evictor->store->env, &evictor->timer, ms);
}

void cake__evictor_written(const cake__db_t *db, cake_slice_t key, size_t bytes)
{
    cake__evictor_t *evictor = db->evictor;
    uint64_t part = evictor->limit / 128 + 1;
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

static void move_hand(cake__txn_t *txn, size_t most, cake__key_fn fn, void *arg)
{
    cake__db_t *db = txn->db;
    cake__keys_walk(txn, &db->hand, most, 0, fn, arg);
    if (!db->hand.is_over)
        return;
    bool has_keys = db->hand.len > 0;
    db->hand = (cake__cursor_t){0};
    if (has_keys && !db->has_evicted)
        end_period(db->evictor);
    db->has_evicted = false;
}

/* Unlike DEL, an eviction keeps no resets for concurrent increments, because the resets would occupy the freed memory. */
static void evict(cake__txn_t *txn, cake_slice_t key)
{
    cake__record_key_t room;
    cake_slice_t document;
    cake__parts_t parts;
    txn->db->evictor->count += cake__key_kind(txn, key) != CAKE__KEY_NONE;
    if (cake__document_of(key, &room, &document))
        cake__txn_delete(txn, document);
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST; kind++) {
        if (cake__parts_are_left(txn, kind, key, &parts))
            cake__txn_wipe(txn, cake__record_bytes(&parts.prefix), CAKE__PENDING, CAKE__WIPE_WHOLE_SHARES);
    }
    txn->db->has_evicted = true;
}

typedef struct {
    cake__txn_t *txn;
    uint64_t lacking; /* bytes */
} urgent_t;

static void free_string(urgent_t *urgent, cake_slice_t key)
{
    cake__string_t string;
    cake__string_get(urgent->txn, key, &string);
    if (!string.has_document || string.document.hlc == CAKE__PENDING)
        return;
    urgent->lacking -= cake__min_u64(urgent->lacking, key.len + string.document.value.len);
    evict(urgent->txn, key);
}

static bool on_pending(void *arg, const cake__found_t *found)
{
    (void)found;
    *(bool *)arg = true;
    return false;
}

static bool on_freed(void *arg, const cake__found_t *found)
{
    urgent_t *urgent = arg;
    urgent->lacking -= cake__min_u64(urgent->lacking, found->key.len + found->value.len);
    cake__txn_delete(urgent->txn, found->key);
    return true;
}

/* Record by record, since a wipe frees nothing at once. So it has to be small. */
static void free_collection(urgent_t *urgent, cake_slice_t key, cake__key_kind_t kind)
{
    cake__txn_t *txn = urgent->txn;
    cake__parts_t parts;
    cake__record_key_t room;
    cake_slice_t document;
    bool is_pending = false;
    if (!cake__parts_find(txn, kind, key, &parts))
        return;
    const cake_slice_t prefix = cake__record_bytes(&parts.prefix);
    cake__txn_scan(txn, &(cake__range_t){.prefix = prefix, .only_pending = true}, NULL, on_pending, &is_pending);
    if (is_pending || cake__key_weight(txn, key) == UINT64_MAX)
        return;
    cake__txn_scan(txn, &(cake__range_t){.prefix = prefix}, NULL, on_freed, urgent);
    cake__parts_set_expiry(&parts, 0);
    if (cake__key_kind(txn, key) != CAKE__KEY_NONE) /* one of another kind that was hidden behind it */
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
    if (evictor == NULL || txn->bytes > evictor->limit / 2) /* no cache is emptied for one value */
        return;
    uint64_t needed = bytes_of(evictor) + txn->bytes, most = STEPS_ABOVE(evictor->limit);
    urgent_t urgent = {txn, cake__min_u64(needed - cake__min_u64(needed, most), 2 * txn->bytes)};
    txn->is_only_looking = true;
    /* to the end; then round, which may end this period, and round again, which may end the last one; and once more */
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
    evictor->db = NULL;
    cake__buf_free(&evictor->keys);
    look_after(evictor, goes_on || evictor->ended != NULL ? 0 : TICK_MS);
}

/* False: its catalog is not whole yet. */
static bool begin_plan(cake__evictor_t *evictor)
{
    cake__txn_begin(&evictor->txn);
    cake__db_open(evictor->db, &evictor->txn);
    evictor->txn.is_only_looking = true;
    return evictor->txn.err == 0;
}

static void on_written(const cake_result_t *result, void *arg)
{
    cake__evictor_t *evictor = arg;
    cake__txn_end(&evictor->txn, result->err == 0);
    end_round(evictor, result->err == 0);
}

/* Evicts unused candidates with an index from `first` up to `end`, until `lacking` bytes are freed. Returns how many
 * bytes are still lacking. */
static uint64_t evict_candidates(cake__evictor_t *evictor, size_t first, size_t end, uint64_t lacking)
{
    cake__reader_t reader = cake__reader(evictor->keys.data, evictor->keys.len);
    for (size_t i = 0; lacking > 0 && i < end; i++) {
        const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        if (i < first || has_bit(evictor->are_used, i) || was_used(evictor, hash_of(evictor->db, key)))
            continue;
        lacking -= cake__min_u64(lacking, cake__key_weight(&evictor->txn, key));
        evict(&evictor->txn, key);
        cake__txn_release(&evictor->txn);
    }
    return lacking;
}

/* A round usually needs only a few of its candidates. It starts at a random one, or the last keys in the hand's order
 * would never be evicted. */
static void evict_unused(cake__evictor_t *evictor)
{
    cake__txn_t *txn = &evictor->txn;
    if (begin_plan(evictor) && evictor->ended == NULL) {
        size_t first = (size_t)(cake__draw_u64(evictor->store->env) % evictor->key_count);
        (void)evict_candidates(evictor, 0, first,
                               evict_candidates(evictor, first, evictor->key_count, excess_bytes(evictor)));
    }
    if (txn->err != 0 || txn->count == 0 || cake__txn_write(txn, CAKE_NONE, on_written, evictor) != 0) {
        cake__txn_end(txn, false);
        end_round(evictor, false);
    }
}

/* A node that does not answer has used nothing. */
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
    const cake_slice_t question = cake__slice(evictor->hashes, 8 * evictor->key_count);
    memset(evictor->are_used, 0, sizeof evictor->are_used);
    CAKE_LIST_FOR_EACH(link, &evictor->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        evictor->calls +=
            cake__peer_is_there(peer) && cake__store_call_path(evictor->store, peer->node_id, "/" SERVICE "/used",
                                                               &question, 1, ASK_MS, on_answer, evictor, NULL) == 0;
    }
    if (evictor->calls == 0)
        evict_unused(evictor);
}

static bool on_candidate(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    cake__evictor_t *evictor = arg;
    uint64_t hash = hash_of(evictor->db, key);
    (void)kind;
    if (was_used(evictor, hash))
        return true;
    cake__put_string(&evictor->keys, key);
    cake__store_le(evictor->hashes + 8 * evictor->key_count, hash, 8);
    return ++evictor->key_count < ROUND_KEYS;
}

/* The next cache in turn that has something. What is being wiped there is not free yet, but will be soon. */
static cake__db_t *next_cache(cake__evictor_t *evictor)
{
    for (size_t i = 0; i < evictor->cache_count; i++) {
        cake__db_t *db = evictor->caches[evictor->turn++ % evictor->cache_count];
        cake__held_t *keyspace;
        if (cake__keyspace_find(evictor->store, db->name, false, &keyspace) == 0 &&
            cake_orswot_live(keyspace->set) > 0 && !cake__wipes_are_taking(keyspace, UINT64_MAX))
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
    evictor->key_count = 0;
    if (begin_plan(evictor))
        move_hand(&evictor->txn, CAKE__STEP_RECORDS, on_candidate, evictor);
    int err = evictor->txn.err != 0 ? evictor->txn.err : evictor->keys.err;
    cake__txn_end(&evictor->txn, false);
    if (err == 0 && evictor->key_count > 0)
        ask_others(evictor);
    else
        end_round(evictor, err == CAKE__PAUSED || (err == 0 && evictor->db->hand.len > 0));
}

/* ---- beginning and end --------------------------------------------------------------------------------------------*/

static void free_evictor(cake__evictor_t *evictor)
{
    const cake_alloc_t *alloc = evictor->store->alloc;
    cake__txn_free(&evictor->txn);
    cake__free(alloc, evictor->periods[evictor->periods[1] < evictor->periods[0]]);
    cake__free(alloc, evictor);
}

static void on_timer(void *arg)
{
    cake__evictor_t *evictor = arg;
    cake_event_fn ended = evictor->ended;
    void *ended_arg = evictor->ended_arg;
    if (evictor->db != NULL || (ended != NULL && evictor->is_serving))
        return; /* their ends come here again */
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
    cake__evictor_t *evictor = cake__calloc(store->alloc, 1, sizeof *evictor + count * sizeof(void *));
    if (evictor == NULL)
        return CAKE_ENOMEM;
    evictor->store = store;
    evictor->limit = limit;
    evictor->timer = CAKE_TIMER_INIT(on_timer, evictor);
    evictor->cache_count = count;
    cake__txn_init(&evictor->txn, store);
    evictor->txn.ignores_ranks = true;
    cake__buf_init(&evictor->keys, store->alloc);
    evictor->bits = cake__min_u64(cake__max_u64(limit / 128 * 8, BITS_LEAST), BITS_MAX);
    evictor->periods[0] = evictor->periods[1] = cake__calloc(store->alloc, 2, evictor->bits / 8);
    const cake_rpc_service_t service = {SERVICE, methods, CAKE_COUNT_OF(methods), evictor, on_removed};
    int err = evictor->periods[0] == NULL ? CAKE_ENOMEM : cake_node_add_service(store->node, &service);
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
