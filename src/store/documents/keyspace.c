/* Keyspaces: made on first use, loaded at the start, and what they add to the store's digest. */

#include "store/documents/keyspace.h"

#include <openssl/evp.h>

#include "crdt/stored.h"
#include "storage/storage.h"
#include "store/common/router.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/gaps.h"
#include "store/documents/hooks.h"
#include "store/documents/lane.h"
#include "store/documents/settled.h"
#include "store/documents/stamps.h"
#include "store/documents/wipe.h"
#include "store/documents/dead_ranges.h"
#include "store/replicas/peers.h"
#include "store/store.h"

enum { IS_JOINED = 1, IS_PART = 2, HAS_DEADLINES = 4 }; /* first byte of the first meta */

/* To look the algorithm up takes longer than the digest: so that is done once for each hasher. */
static bool digest_key(cake__key_hasher_t *hasher, cake_slice_t key, uint8_t digest[EVP_MAX_MD_SIZE])
{
    const EVP_MD *algorithm = hasher->context == NULL ? EVP_blake2s256() : NULL;
    if (hasher->context == NULL && (hasher->context = EVP_MD_CTX_new()) == NULL)
        return false;
    return EVP_DigestInit_ex2(hasher->context, algorithm, NULL) == 1 &&
           EVP_DigestUpdate(hasher->context, key.data, key.len) == 1 &&
           EVP_DigestFinal_ex(hasher->context, digest, NULL) == 1;
}

int cake__key_hasher_id(cake__key_hasher_t *hasher, cake_slice_t key, cake_id_t *out)
{
    memset(out, 0, sizeof *out);
    if (key.len == 0 || key.len > CAKE_KEY_MAX)
        return CAKE_EINVAL;
    if (cake_id_of_key(key, out))
        return 0;
    uint8_t digest[EVP_MAX_MD_SIZE];
    if (!digest_key(hasher, key, digest))
        return CAKE_EINTERNAL;
    memcpy(out->bytes, digest, 15);
    out->bytes[15] = 0xff;
    return 0;
}

void cake__key_hasher_free(cake__key_hasher_t *hasher)
{
    if (hasher->context != NULL)
        EVP_MD_CTX_free(hasher->context);
    hasher->context = NULL;
}

int cake__key_id(cake_slice_t key, cake_id_t *out)
{
    cake__key_hasher_t hasher = {0};
    int err = cake__key_hasher_id(&hasher, key, out);
    cake__key_hasher_free(&hasher);
    return err;
}

/* An id of zeroes counts as holding a key, and such an id is cheap to compute again. */
int cake__scanned_row_id(const cake_row_t *row, cake_id_t *out)
{
    *out = row->id;
    return cake_id_holds_key(out) ? cake__key_id(row->key, out) : 0;
}

/* Other threads hash the key, because they would have to wait for the lock while the loop writes a batch. */
int cake__stored_key_id(const cake_store_t *store, cake__key_hasher_t *hasher, cake_slice_t keyspace, cake_slice_t key,
                        cake_id_t *out)
{
    if (cake_id_of_key(key, out))
        return 0;
    const bool may_ask = store->is_inline && store->env->ops->on_loop(store->env);
    return may_ask && cake__memory_recall_id(store->storage, keyspace, key, out)
               ? 0
               : cake__key_hasher_id(hasher, key, out);
}

/* ---- making and freeing -------------------------------------------------------------------------------------------*/

static bool takes_others(const void *tag)
{
    return cake__is_wipe(tag);
}

static bool may_be_taken(const void *tag)
{
    cake__wipe_key_t wipe;
    return cake__wipe_key(((const cake__value_t *)tag)->key, &wipe);
}

static bool is_taken(const void *arg, const cake_record_t *record, const void *tag)
{
    const cake__held_t *keyspace = arg;
    const cake__value_t *document = tag;
    return keyspace->has_wipes && cake__may_be_collected(document->key) &&
           cake__wipe_takes(keyspace, keyspace->change, document->key,
                            &(cake_record_t){.hlc = cake__wipe_age(document, record)});
}

static bool has_expired(const void *keyspace, const void *tag)
{
    const cake_store_t *store = ((const cake__held_t *)keyspace)->store;
    uint64_t expires_ms = cake__value_expires_ms(tag);
    return expires_ms == CAKE__GONE_MS ||
           (cake__is_over(store, expires_ms) && cake__majority_has_reached(store, expires_ms));
}

int cake__keyspace_make_set(cake__held_t *keyspace, uint64_t actor, bool is_joined, cake_orswot_t **out)
{
    static const cake__set_owner_t owner = {cake__expiry_cleared,   takes_others, may_be_taken, is_taken,
                                            cake__wipes_are_taking, has_expired};
    cake_store_t *store = keyspace->store;
    cake_orswot_config_t config = CAKE_ORSWOT_CONFIG_INIT;
    config.alloc = store->alloc;
    config.clock = cake_node_clock(store->node);
    config.actor = actor;
    config.seed = store->documents->seed;
    config.is_joined = is_joined;
    int err = cake_orswot_new(&config, out);
    if (err == 0)
        cake__orswot_set_owner(*out, &owner, keyspace);
    return err;
}

static int make_keyspace(cake_store_t *store, cake_slice_t name, cake__held_t **out)
{
    if (store->documents->keyspaces.count >= CAKE__KEYSPACES_MAX)
        return CAKE_ETOOBIG;
    cake__held_t *keyspace = cake__calloc(store->alloc, 1, sizeof *keyspace + name.len + 1);
    if (keyspace == NULL)
        return CAKE_ENOMEM;
    keyspace->store = store;
    keyspace->name = (char *)(keyspace + 1);
    memcpy(keyspace->name, name.data, name.len);
    keyspace->name_hash = cake__hash_bytes(name.data, name.len);
    cake__list_init(&keyspace->changed_link);
    cake__list_init(&keyspace->tombstone_link);
    cake__list_init(&keyspace->crowded_link);
    cake__list_init(&keyspace->clearing_link);
    keyspace->actor = store->actor;
    keyspace->replica_set = store->all_nodes;
    cake__list_init(&keyspace->key_reads);
    cake__list_init(&keyspace->writes);
    cake__list_init(&keyspace->watches);
    if (cake__is_shard_keyspace(name) || cake__router_find(store, name) != NULL)
        cake__keyspace_unlist(keyspace);
    int err =
        cake__keyspace_make_set(keyspace, store->actor, store->is_joined && !keyspace->is_unlisted, &keyspace->set);
    if (err == 0)
        err = cake__map_put(&store->documents->keyspaces, cake__slice(keyspace->name, name.len), keyspace);
    if (err != 0) {
        cake_orswot_free(keyspace->set);
        cake__free(store->alloc, keyspace);
        return err;
    }
    *out = keyspace;
    return 0;
}

int cake__keyspace_find(cake_store_t *store, cake_slice_t name, bool may_create, cake__held_t **out)
{
    *out = cake__map_get(&store->documents->keyspaces, name);
    if (*out != NULL)
        return 0;
    if (!cake__is_name(name, CAKE_KEYSPACE_NAME_MAX))
        return CAKE_EINVAL;
    if (!may_create)
        return CAKE_ENOTFOUND;
    int err = make_keyspace(store, name, out);
    if (err == 0)
        (*out)->lane = &store->lanes->all[store->storage->ops->lane_of(store->storage, name)];
    return err;
}

int cake__keyspace_for_peer(cake_store_t *store, cake_slice_t name, cake__held_t **out)
{
    *out = cake__map_get(&store->documents->keyspaces, name);
    if (*out != NULL)
        return (*out)->is_unlisted && (*out)->shard == NULL ? CAKE_ENOTJOINED : 0;
    const bool is_sharded = cake__is_shard_keyspace(name) || cake__router_find(store, name) != NULL;
    return is_sharded ? CAKE_ENOTJOINED : cake__keyspace_find(store, name, true, out);
}

static void init_acked(cake__acked_t *acked, const cake_alloc_t *alloc)
{
    cake__context_init(&acked->context, alloc);
    cake__context_init(&acked->awaited, alloc);
}

static void free_acked(cake__acked_t *acked)
{
    cake__context_free(&acked->context);
    cake__context_free(&acked->awaited);
}

void cake__keyspace_free(cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    CAKE_ASSERT(keyspace->change == NULL && keyspace->pull == NULL);
    store->hooks->on_freeing(keyspace);
    cake__keyspace_forget_all_acked(keyspace);
    cake__settled_free(keyspace);
    cake__gaps_free(keyspace);
    cake__retired_release(keyspace->loaded_table);
    cake__free(store->alloc, keyspace->acked);
    cake_orswot_free(keyspace->set);
    cake__free(store->alloc, keyspace);
}

/* ---- digest -------------------------------------------------------------------------------------------------------*/

static uint64_t digest_part(const cake__held_t *keyspace)
{
    uint64_t hash = cake__context_hash(&cake__orswot_summary(keyspace->set)->context);
    return hash == 0 ? 0 : cake__mix64(keyspace->name_hash ^ hash);
}

void cake__keyspace_unlist(cake__held_t *keyspace)
{
    keyspace->store->documents->digest -= keyspace->digest_part;
    keyspace->digest_part = 0;
    keyspace->changed_version = UINT64_MAX;
    keyspace->is_unlisted = true;
    cake__list_remove(&keyspace->changed_link);
}

void cake__keyspace_relist(cake__held_t *keyspace)
{
    CAKE_ASSERT(keyspace->is_unlisted && keyspace->shard == NULL && !keyspace->is_erasing);
    keyspace->is_unlisted = false;
    keyspace->changed_version = 0;
    cake__orswot_set_joined(keyspace->set, keyspace->store->is_joined);
    cake__keyspace_committed(keyspace);
    keyspace->store->hooks->on_relisted(keyspace);
}

bool cake__keyspace_is_hidden(const cake__held_t *keyspace)
{
    return keyspace->is_unlisted && !cake__is_shard_keyspace(cake__slice_str(keyspace->name));
}

void cake__keyspace_buried(cake__held_t *keyspace)
{
    bool has_tombstones = cake_orswot_tombstones(keyspace->set) > 0;
    if (has_tombstones && !cake__list_is_linked(&keyspace->tombstone_link))
        cake__list_push_back(&keyspace->store->purges->with_tombstones, &keyspace->tombstone_link);
    else if (!has_tombstones)
        cake__list_remove(&keyspace->tombstone_link);
}

void cake__keyspace_committed(cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    uint64_t part = keyspace->is_unlisted ? 0 : digest_part(keyspace);
    cake__keyspace_note_shard_change(keyspace);
    if (part != keyspace->digest_part) {
        store->documents->digest += part - keyspace->digest_part;
        keyspace->digest_part = part;
        keyspace->changed_version = ++store->documents->version;
        cake__list_remove(&keyspace->changed_link);
        cake__list_push_back(&store->documents->changed, &keyspace->changed_link);
    }
    const cake__context_t *context = cake__keyspace_context(keyspace);
    keyspace->stored_table = context->retired == NULL ? 0 : context->retired->hash;
    bool is_crowded = context->count > CAKE__CROWDED_ACTORS + store->peers->count;
    if (is_crowded && !cake__list_is_linked(&keyspace->crowded_link))
        cake__list_push_back(&store->purges->crowded, &keyspace->crowded_link);
    else if (!is_crowded)
        cake__list_remove(&keyspace->crowded_link);
    cake__keyspace_buried(keyspace);
    cake__dead_ranges_trim(keyspace);
    cake__clearing_look(keyspace);
}

/* ---- what peers have acknowledged ---------------------------------------------------------------------------------*/

cake__acked_t *cake__keyspace_acked(cake__held_t *keyspace, uint16_t node_id, bool may_create)
{
    for (uint32_t i = 0; i < keyspace->acked_count; i++) {
        if (keyspace->acked[i].node_id == node_id)
            return &keyspace->acked[i];
    }
    if (!may_create)
        return NULL;
    cake__acked_t *acked =
        cake__realloc(keyspace->store->alloc, keyspace->acked, (keyspace->acked_count + 1) * sizeof *acked);
    if (acked == NULL)
        return NULL;
    keyspace->acked = acked;
    acked = &keyspace->acked[keyspace->acked_count++];
    *acked = (cake__acked_t){.node_id = node_id};
    init_acked(acked, keyspace->store->alloc);
    return acked;
}

/* Whether the peer still lacks one of the writes in `missed`. Later writes may arrive before earlier ones, so it has to
 * have all up to there. */
bool cake__acked_lacks_missed(const cake__acked_t *acked)
{
    bool lacks = false;
    for (size_t i = 0; i < CAKE_COUNT_OF(acked->missed); i++)
        lacks |= cake__context_base(&acked->context, acked->missed[i].actor) < acked->missed[i].seq;
    return acked->missed_ns != 0 && lacks;
}

void cake__keyspace_forget_all_acked(cake__held_t *keyspace)
{
    while (keyspace->acked_count > 0)
        free_acked(&keyspace->acked[--keyspace->acked_count]);
}

/* Forgets what the peer has acknowledged, but not what it still has to get. */
void cake__keyspace_forget_acked(cake__held_t *keyspace, uint16_t node_id)
{
    cake__acked_t *acked = cake__keyspace_acked(keyspace, node_id, false);
    if (acked == NULL)
        return;
    cake__keyspace_note_shard_change(keyspace);
    cake__acked_t kept = {.node_id = node_id, .missed_ns = cake__acked_lacks_missed(acked) ? acked->missed_ns : 0};
    memcpy(kept.missed, acked->missed, sizeof kept.missed);
    free_acked(acked);
    *acked = kept;
    init_acked(acked, keyspace->store->alloc);
}

/* ---- persistence ----------------------------------------------------------------------------------------------------
 * Meta "ks/NAME": one byte that says whether the keyspace has joined, and had deadlines; then the summary as it will be
 * after the change under way. Every batch writes this meta. So the table of retired actors is kept apart, in
 * "retired/NAME", and the summary has only its hash.
 *
 * Where C has many runs, the byte says that this is a part of it, which is seldom written. "later/NAME" then is another
 * part, with g and H, and the rest are the dots of the rows (stored.h). Once the first part has it all, the other says
 * nothing new, and may stay: it becomes empty with the next batch that has room for it. */

static const cake__retired_t *next_table(const cake__held_t *keyspace)
{
    return cake__change_summary(keyspace->change)->context.retired;
}

static void put_name(const cake__held_t *keyspace, const char *prefix, cake__buf_t *out, size_t *name_len)
{
    cake__put_bytes(out, prefix, strlen(prefix));
    cake__put_bytes(out, keyspace->name, strlen(keyspace->name));
    *name_len = strlen(prefix) + strlen(keyspace->name);
}

/* part: what is written of C; NULL: all. */
static void put_summary(const cake__held_t *keyspace, const cake__context_t *part, cake__buf_t *out)
{
    const cake__retired_t *table = next_table(keyspace);
    cake__summary_t summary = *cake__change_summary(keyspace->change); /* borrowed */
    if (part != NULL)
        summary.context = *part;
    cake__summary_encode_known(&summary, table == NULL ? 0 : table->hash, out);
}

void cake__keyspace_meta(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len)
{
    int err = cake__stored_plan(keyspace->change);
    const cake__stored_t *stored = *cake__orswot_stored(keyspace->set);
    cake__stored_part_t part = cake__stored_part(stored);
    bool is_joined = cake__orswot_is_joined(keyspace->set) || cake__change_joins(keyspace->change);
    bool is_part = part != CAKE__STORED_ALL;
    if (err != 0)
        out->err = err;
    if (err != 0 || part == CAKE__STORED_NOTHING)
        return;
    put_name(keyspace, part == CAKE__STORED_LATER ? CAKE__LATER_META : CAKE__KEYSPACE_META, out, name_len);
    if (part != CAKE__STORED_LATER)
        cake__put_u8(out, (uint8_t)((is_joined ? IS_JOINED : 0) | (is_part ? IS_PART : 0) |
                                    (keyspace->has_deadlines ? HAS_DEADLINES : 0)));
    put_summary(keyspace, is_part ? &stored->next : NULL, out);
}

void cake__keyspace_retired_meta(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len)
{
    const cake__retired_t *table = next_table(keyspace);
    const cake__stored_t *stored = *cake__orswot_stored(keyspace->set);
    if (table != NULL && table->hash != keyspace->stored_table) {
        put_name(keyspace, CAKE__RETIRED_ACTORS_META, out, name_len);
        cake__retired_encode(table, out);
    } else if (stored != NULL && (stored->part == CAKE__STORED_ALL || stored->part == CAKE__STORED_BASE) &&
               !cake__context_is_empty(&stored->later)) {
        put_name(keyspace, CAKE__LATER_META, out, name_len); /* and no value */
    }
}

/* Keys are not read at the start. So this says that fields may have shares, which else nobody needs to look for. */
void cake__keyspace_sums_meta(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len)
{
    if (!keyspace->writes_sums)
        return;
    keyspace->writes_sums = false;
    put_name(keyspace, CAKE__SUMS_META, out, name_len);
    cake__put_u8(out, 1);
}

#define DEADLINES_LOADED 1024u /* looked up at a time */

typedef struct {
    cake_store_t *store;
    cake__held_t *keyspace;
    cake_id_t *expiring; /* documents that have a deadline */
    size_t expiring_count, expiring_capacity;
    int err; /* why a callback stopped the scan; the storage may return only that one did */
} loading_t;

static int found_name(loading_t *loading, cake_slice_t name)
{
    cake__held_t *keyspace;
    if (!cake__is_name(name, CAKE_KEYSPACE_NAME_MAX))
        return loading->err = CAKE_ECORRUPT;
    if (cake__map_get(&loading->store->documents->keyspaces, name) != NULL)
        return 0;
    return loading->err = make_keyspace(loading->store, name, &keyspace);
}

static int on_name(void *arg, const char *name)
{
    return found_name(arg, cake__slice_str(name));
}

static cake_slice_t meta_keyspace(cake_slice_t name, const char *of)
{
    size_t prefix = strlen(of);
    return cake__slice((const char *)name.data + prefix, name.len - prefix);
}

static int on_meta_name(void *arg, cake_slice_t name, cake_slice_t value)
{
    (void)value;
    return found_name(arg, meta_keyspace(name, CAKE__KEYSPACE_META));
}

static int on_erasing(void *arg, cake_slice_t name, cake_slice_t value)
{
    loading_t *loading = arg;
    const cake_slice_t keyspace = meta_keyspace(name, CAKE__ERASING_META);
    if (found_name(loading, keyspace) == 0)
        cake__keyspace_get(loading->store, keyspace)->is_erasing = true;
    return loading->err;
}

static int on_row(void *arg, const cake_row_t *row)
{
    loading_t *loading = arg;
    const cake_record_t record = cake__row_record(row);
    if ((row->dot.seq & CAKE__SEQ_EXPIRES) != 0) { /* its value says what the record is */
        loading->keyspace->has_deadlines = true;
        cake_id_t *ids = cake__grow(loading->store->alloc, loading->expiring, loading->expiring_count,
                                    &loading->expiring_capacity, sizeof *ids);
        if (ids == NULL)
            return loading->err = CAKE_ENOMEM;
        loading->expiring = ids;
        ids[loading->expiring_count++] = row->id;
        return 0;
    }
    return loading->err = cake__orswot_load_record(loading->keyspace->set, &record);
}

/* Rows are listed without values, and these begin with the deadlines. */
static int load_deadlines(loading_t *loading)
{
    int err = 0;
    for (size_t i = 0; err == 0 && i < loading->expiring_count; i += DEADLINES_LOADED)
        err = cake__expiry_load(loading->keyspace, loading->expiring + i,
                                (size_t)cake__min_u64(DEADLINES_LOADED, loading->expiring_count - i));
    loading->expiring_count = 0;
    return err;
}

/* Tables are read before the summaries, which name them by their hash. */
static int on_retired(void *arg, cake_slice_t name, cake_slice_t value)
{
    loading_t *loading = arg;
    cake__held_t *keyspace =
        cake__map_get(&loading->store->documents->keyspaces, meta_keyspace(name, CAKE__RETIRED_ACTORS_META));
    cake__reader_t reader = cake__reader(value.data, value.len);
    int err = keyspace == NULL || keyspace->loaded_table != NULL
                  ? CAKE_ECORRUPT
                  : cake__retired_decode(loading->store->alloc, &reader, UINT32_MAX, &keyspace->loaded_table);
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_ECORRUPT;
    return loading->err = err == CAKE_EPARSE || err == CAKE_ETOOBIG ? CAKE_ECORRUPT : err;
}

/* *out is what was read, and added to the set. */
static int load_summary(cake__held_t *keyspace, cake__reader_t *reader, cake__summary_t *out)
{
    int err = cake__summary_decode_stored(out, reader);
    if (err == 0 && !cake__reader_done(reader))
        err = CAKE_ECORRUPT;
    if (err == 0 && cake__context_resolve(&out->context, keyspace->loaded_table) != 0)
        err = CAKE_ECORRUPT;
    if (err == 0)
        err = cake__orswot_load_summary(keyspace->set, out);
    return err == CAKE_EPARSE || err == CAKE_ETOOBIG ? CAKE_ECORRUPT : err;
}

static int on_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    loading_t *loading = arg;
    cake__held_t *keyspace =
        cake__map_get(&loading->store->documents->keyspaces, meta_keyspace(name, CAKE__KEYSPACE_META));
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__summary_t summary;
    cake__context_t later;
    cake__summary_init(&summary, loading->store->alloc);
    cake__context_init(&later, loading->store->alloc);
    uint8_t flags = cake__get_u8(&reader);
    bool is_known = flags <= (IS_JOINED | IS_PART | HAS_DEADLINES) && keyspace != NULL;
    int err = is_known ? load_summary(keyspace, &reader, &summary) : CAKE_ECORRUPT;
    if (err == 0)
        cake__orswot_set_joined(keyspace->set,
                                (flags & IS_JOINED) != 0 || (loading->store->is_joined && !keyspace->is_unlisted));
    if (is_known)
        keyspace->has_deadlines |= (flags & HAS_DEADLINES) != 0;
    if (err == 0 && (flags & IS_PART) != 0)
        err = cake__stored_found(cake__orswot_stored(keyspace->set), &summary.context, &later);
    cake__summary_free(&summary);
    return loading->err = err;
}

/* After the first parts. */
static int on_later(void *arg, cake_slice_t name, cake_slice_t value)
{
    loading_t *loading = arg;
    cake__held_t *keyspace =
        cake__map_get(&loading->store->documents->keyspaces, meta_keyspace(name, CAKE__LATER_META));
    cake__reader_t reader = cake__reader(value.data, value.len);
    cake__summary_t summary;
    if (value.len == 0)
        return 0;
    if (keyspace == NULL)
        return loading->err = CAKE_ECORRUPT;
    cake__stored_t *stored = *cake__orswot_stored(keyspace->set);
    if (stored == NULL) /* left over */
        return 0;
    cake__summary_init(&summary, loading->store->alloc);
    int err = load_summary(keyspace, &reader, &summary);
    if (err == 0)
        cake__context_swap(&stored->later, &summary.context);
    cake__summary_free(&summary);
    return loading->err = err;
}

static int on_sums(void *arg, cake_slice_t name, cake_slice_t value)
{
    const loading_t *loading = arg;
    cake__held_t *keyspace = cake__map_get(&loading->store->documents->keyspaces, meta_keyspace(name, CAKE__SUMS_META));
    (void)value;
    if (keyspace != NULL)
        keyspace->has_sums = true;
    return 0;
}

int cake__keyspaces_load(cake_store_t *store)
{
    cake_storage_t *storage = store->storage;
    loading_t loading = {.store = store};
    int err = storage->ops->keyspaces(storage, on_name, &loading);
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__KEYSPACE_META), on_meta_name, &loading);
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__ERASING_META), on_erasing, &loading);
    size_t cursor = 0;
    while (err == 0 && (loading.keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL) {
        cake_slice_t name = cake__slice_str(loading.keyspace->name);
        loading.keyspace->lane = &store->lanes->all[storage->ops->lane_of(storage, name)];
        err = loading.keyspace->is_erasing ? 0 : storage->ops->metadata(storage, name, on_row, &loading);
        if (err == 0)
            err = load_deadlines(&loading);
    }
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__RETIRED_ACTORS_META), on_retired, &loading);
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__KEYSPACE_META), on_meta, &loading);
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__LATER_META), on_later, &loading);
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = storage->ops->metas(storage, lane, cake__slice_str(CAKE__SUMS_META), on_sums, &loading);
    const cake__summary_t nothing = {.horizon = 0}; /* more than that is known, unless the meta is lost */
    cursor = 0;
    while (err == 0 && (loading.keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL) {
        err = cake__orswot_load_summary(loading.keyspace->set, &nothing);
        cake__retired_release(loading.keyspace->loaded_table);
        loading.keyspace->loaded_table = NULL;
        cake__keyspace_committed(loading.keyspace);
    }
    cake__free(store->alloc, loading.expiring);
    return loading.err != 0 ? loading.err : err;
}
