#include "types/engine/direct.h"

#include "storage/storage.h"
#include "store/value_limit.h"
#include "types/dataset/expiry_index.h"
#include "types/engine/engine.h"

#define PATCH_MIN 128u /* A revised string is compared in pieces of this size. */

#define SKIPPED_MAX 256u /* Expiry looks past this many keys that are locked or belong to other shards. */

/* Copying, comparing or hashing this many bytes takes about as long as an operation. */
#define BYTES_PER_OPERATION      1024u
#define TRIMMED_PER_OPERATION    4u   /* Trimming this many items of a list or a stream takes about as long. */
#define FLAT_BYTES_PER_OPERATION 256u /* Searching and copying this much of a flat collection takes about as long. */

bool cake__direct_spend(cake__txn_t *txn, size_t operations)
{
    if (txn->direct->budget < operations)
        cake__txn_fail(txn, CAKE__PAUSED);
    else
        txn->direct->budget -= operations;
    return txn->err == 0;
}

static bool spend_budget(cake__txn_t *txn)
{
    return cake__direct_spend(txn, 1);
}

uint64_t cake__txn_random(cake__txn_t *txn)
{
    if (txn->direct == NULL || txn->direct->random_state == 0)
        return cake__draw_u64(txn->store->env);
    return cake__mix64(txn->direct->random_state += 2);
}

uint64_t cake__max_string_bytes(const cake__txn_t *txn)
{
    return txn->direct != NULL && txn->direct->max_string_bytes != 0 ? txn->direct->max_string_bytes
                                                                     : cake__store_value_limit(txn->store);
}

void cake__direct_check_size(cake__txn_t *txn, uint64_t string_len, uint64_t effect_bytes)
{
    if (string_len > 0 && string_len > cake__max_string_bytes(txn))
        cake__txn_refuse(txn, "string exceeds maximum allowed size (--max-value-mib)");
    const uint64_t logged_bytes = txn->direct->effects.bytes.len - txn->direct->command_start + effect_bytes;
    if (cake__max_u64(logged_bytes, txn->direct->dataset->wasted_bytes) >
        cake__max_u64(CAKE__EFFECTS_MAX, txn->direct->max_string_bytes + CAKE__STRING_SLACK))
        cake__txn_refuse(txn, "the write is too large: a command, transaction or script can write at most 256 MiB, "
                              "or one string of the maximum size");
}

/* Charges operations that the followers also need, although the log does not show them. */
static bool spend_unlogged(cake__txn_t *txn, size_t operations)
{
    txn->direct->unlogged_work += operations;
    return cake__direct_spend(txn, operations);
}

/* A commit visits the keys of a small database that has been flushed or swapped. */
static size_t count_stamps(const cake__database_t *database)
{
    return database->bytes > CAKE__STAMPED_BYTES ? 1 : database->objects.count / 4;
}

void cake__direct_apply(cake__txn_t *txn, const cake__effect_t *effect)
{
    cake__direct_t *direct = txn->direct;
    cake__dataset_t *dataset = direct->dataset;
    if (!cake__direct_spend(txn, 1 + (effect->key.len + effect->name.len + effect->value.len) / BYTES_PER_OPERATION))
        return;
    cake__effect_write(&direct->effects, effect);
    cake__txn_fail(txn, direct->effects.bytes.err);
    cake__direct_check_size(txn, 0, 0);
    if (effect->type == CAKE__EFFECT_FLUSH || effect->type == CAKE__EFFECT_SWAP)
        (void)spend_unlogged(txn,
                             count_stamps(dataset->dbs[effect->db]) + count_stamps(dataset->dbs[effect->other_db]));
    const uint64_t unlogged_bytes = dataset->unlogged_bytes;
    if (txn->err == 0)
        cake__txn_fail(txn, cake__dataset_change(dataset, effect));
    if (dataset->unlogged_bytes != unlogged_bytes)
        (void)spend_unlogged(txn, (size_t)(dataset->unlogged_bytes - unlogged_bytes) / BYTES_PER_OPERATION);
    direct->changes++;
}

void cake__direct_change(cake__txn_t *txn, cake__effect_t effect)
{
    effect.db = txn->direct->db;
    cake__direct_apply(txn, &effect);
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

static cake__object_t *find_stored(const cake__txn_t *txn, cake_slice_t key)
{
    return txn->err != 0 ? NULL : cake__dataset_find(txn->direct->dataset, txn->direct->db, key);
}

/* Deletes a key that has expired, or at most `most` of its fields that have. Returns the number of deletions. */
static size_t expire_key(cake__txn_t *txn, cake_slice_t key, const cake__object_t *object, size_t most)
{
    uint64_t expires_ms = cake__object_expiry(object);
    const bool are_fields = !cake__has_expired(expires_ms, txn->now_ms);
    const uint64_t changes = txn->direct->changes;
    if (!are_fields)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = key});
    while (txn->direct->changes - changes < most && (object = find_stored(txn, key)) != NULL &&
           cake__direct_is_due(txn, object)) {
        const cake__scored_t field = cake__order_at(&cake__object_collection(object)->by_rank, 0);
        expires_ms = field.score;
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = key, .name = field.name});
    }
    const size_t count = (size_t)(txn->direct->changes - changes);
    txn->direct->expiries += count;
    if (txn->err == 0)
        txn->direct->on_expired(txn->direct, key, are_fields, expires_ms);
    return count;
}

/* Finds the first key of an order that is due and that the guard releases. *rank skips the other keys. */
static bool find_due(cake__txn_t *txn, const cake__order_t *order, size_t *rank, cake_slice_t *key)
{
    const cake__database_t *database = txn->direct->dataset->dbs[txn->direct->db];
    for (; *rank < SKIPPED_MAX; ++*rank) {
        const cake__scored_t due = cake__order_at(order, *rank);
        if (!cake__has_expired(due.score, txn->now_ms))
            return false;
        *key = cake__object_key(cake__expiry_index_object(database, order, &due));
        if (cake__direct_may_drop(txn->direct, txn->direct->db, *key))
            return true;
    }
    return false;
}

size_t cake__direct_expire_due(cake__txn_t *txn, size_t most, size_t most_operations)
{
    const cake__database_t *database = txn->direct->dataset->dbs[txn->direct->db];
    const size_t budget = txn->direct->budget;
    size_t count = 0, key_rank = 0, field_rank = 0;
    cake_slice_t key;
    while (count < most && txn->err == 0 && budget - txn->direct->budget < most_operations &&
           (find_due(txn, &database->by_expiry, &key_rank, &key) ||
            find_due(txn, &database->by_field_expiry, &field_rank, &key))) {
        const cake__object_t *object = find_stored(txn, key);
        CAKE_ASSERT(object != NULL);
        count += expire_key(txn, key, object, most - count);
    }
    return count;
}

static bool is_overdue(const cake__txn_t *txn, const cake__object_t *object)
{
    const cake__collection_t *hash = cake__object_collection(object);
    const size_t most = txn->direct->expired_fields_max;
    return most != 0 && !cake__has_expired(cake__object_expiry(object), txn->now_ms) &&
           cake__has_expired(cake__order_at(&hash->by_rank, most).score, txn->now_ms);
}

cake__object_t *cake__direct_peek(cake__txn_t *txn, cake_slice_t key)
{
    const cake__guard_t *guard = txn->direct->guard;
    cake__object_t *object =
        spend_budget(txn) && (guard == NULL || guard->admits(txn, key)) ? find_stored(txn, key) : NULL;
    if (object == NULL || !cake__direct_is_due(txn, object))
        return object;
    /* A command normally waits while the expired fields of a large hash are deleted in small steps. A temporary copy
     * from another shard exists only during the command, so that wait would never end. */
    txn->direct->is_overdue = is_overdue(txn, object) && !cake__direct_is_copy(txn->direct, txn->direct->db, key);
    if (txn->direct->is_overdue)
        cake__txn_fail(txn, CAKE__PAUSED);
    else
        (void)expire_key(txn, key, object, SIZE_MAX);
    return find_stored(txn, key);
}

void cake__direct_touch(cake__txn_t *txn, cake__object_t *object)
{
    if (txn->direct->counts_uses)
        cake__usage_count(object, txn->now_ms, cake__mix64(++txn->direct->use_count));
    else
        cake__usage_set_time(object, txn->now_ms);
}

/* A command looks up its key several times, which is one use. */
static void note_use(cake__txn_t *txn, cake_slice_t key, cake__object_t *object)
{
    if (object == NULL || (key.data == txn->direct->used_key && cake__usage_of(object) != 0))
        return;
    txn->direct->used_key = key.data;
    cake__direct_touch(txn, object);
}

cake__object_t *cake__direct_find(cake__txn_t *txn, cake_slice_t key)
{
    cake__object_t *object = cake__direct_peek(txn, key);
    if (!txn->direct->keeps_idle_times)
        note_use(txn, key, object);
    return object;
}

static cake__key_kind_t key_kind(cake__txn_t *txn, cake_slice_t key)
{
    const cake__object_t *object = cake__direct_peek(txn, key);
    return object == NULL ? CAKE__KEY_NONE : object->kind;
}

static bool key_fits(cake__txn_t *txn, cake_slice_t key, cake__key_kind_t kind)
{
    const cake__object_t *object = cake__direct_peek(txn, key);
    return object == NULL || object->kind == kind;
}

static bool key_expires(cake__txn_t *txn, cake_slice_t key, uint64_t *expires_ms)
{
    const cake__object_t *object = cake__direct_peek(txn, key);
    *expires_ms = object == NULL ? 0 : cake__object_expiry(object);
    return object != NULL;
}

bool cake__direct_delete(cake__txn_t *txn, cake_slice_t key)
{
    const bool exists = cake__direct_peek(txn, key) != NULL;
    if (exists)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = key});
    return exists;
}

void cake__direct_expire(cake__txn_t *txn, cake_slice_t key, uint64_t expires_ms)
{
    if (cake__direct_find(txn, key) != NULL)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_EXPIRE, .key = key, .expires_ms = expires_ms});
}

static void get_string(cake__txn_t *txn, cake_slice_t key, cake__string_t *out)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    out->exists = object != NULL && object->kind == CAKE__KEY_STRING;
    out->has_document = false;
    out->text = out->exists ? cake__object_string(object) : cake__slice("", 0);
    out->expires_ms = out->exists ? cake__object_expiry(object) : 0;
    out->counted = 0;
}

void cake__direct_set_string(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    cake__direct_check_size(txn, value.len, 0);
    cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_SET, .key = key, .value = value, .expires_ms = expires_ms});
    if (object == NULL)
        note_use(txn, key, find_stored(txn, key));
}

/* Writes after the end of a string of this length. Without the effect EXTEND, the log has to hold the zeros. */
static void write_padded(cake__txn_t *txn, cake__effect_t write, size_t len)
{
    const size_t padding = (size_t)write.head - len;
    if (!spend_unlogged(txn, padding / BYTES_PER_OPERATION))
        return;
    if (txn->direct->has_ranges) {
        write.type = CAKE__EFFECT_EXTEND;
        cake__direct_change(txn, write);
        return;
    }
    uint8_t *bytes = cake__calloc(txn->alloc, 1, padding + write.value.len);
    if (bytes == NULL) {
        cake__txn_fail(txn, CAKE_ENOMEM);
        return;
    }
    memcpy(bytes + padding, write.value.data, write.value.len);
    write.value = cake__slice(bytes, padding + write.value.len);
    write.head = len;
    cake__direct_change(txn, write);
    cake__free(txn->alloc, bytes);
}

void cake__direct_write_at(cake__txn_t *txn, cake_slice_t key, uint64_t at, cake_slice_t part)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    const size_t len = object == NULL ? 0 : cake__object_string(object).len;
    cake__effect_t write = {object == NULL ? CAKE__EFFECT_SET : CAKE__EFFECT_PATCH,
                            .key = key,
                            .value = part,
                            .expires_ms = object == NULL ? 0 : cake__object_expiry(object),
                            .head = at,
                            .tail = len - cake__min_u64(len, at + part.len)};
    cake__direct_check_size(txn, cake__max_u64(len, at + part.len), 0);
    if (at > len)
        write_padded(txn, write, len);
    else
        cake__direct_change(txn, write);
    if (object == NULL)
        note_use(txn, key, find_stored(txn, key));
}

void cake__direct_revise_string(cake__txn_t *txn, cake_slice_t key, cake_slice_t value)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    if (object == NULL) {
        cake__direct_set_string(txn, key, value, 0);
        return;
    }
    const cake_slice_t old = cake__object_string(object);
    const uint8_t *before = old.data, *after = value.data;
    const size_t common = (size_t)cake__min_u64(old.len, value.len);
    size_t head = 0, tail = 0;
    while (head + PATCH_MIN <= common && memcmp(before + head, after + head, PATCH_MIN) == 0)
        head += PATCH_MIN;
    while (head + tail + PATCH_MIN <= common &&
           memcmp(before + old.len - tail - PATCH_MIN, after + value.len - tail - PATCH_MIN, PATCH_MIN) == 0)
        tail += PATCH_MIN;
    cake__direct_check_size(txn, value.len, 0);
    (void)cake__direct_spend(txn, common / BYTES_PER_OPERATION);
    cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_PATCH, .key = key,
                                              .value = cake__slice(after + head, value.len - head - tail),
                                              .expires_ms = cake__object_expiry(object), .head = head, .tail = tail});
}

static cake__added_t add_to_string(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum)
{
    cake__string_t string;
    *sum = 0;
    get_string(txn, key, &string);
    return cake__string_add_in_place(txn, key, &string, by, sum);
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

static const cake__object_t *find_collection(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    if (object == NULL || object->kind != kind)
        return NULL;
    return cake__direct_spend(txn, cake__object_value(object).len / FLAT_BYTES_PER_OPERATION) ? object : NULL;
}

static bool find_member(const cake__object_t *collection, cake_slice_t name, cake__scored_t *out)
{
    if (collection == NULL)
        return false;
    const cake__order_t members = cake__object_members(collection);
    return cake__order_find(&members, 0, name, out);
}

bool cake__direct_get(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                      cake__element_t *out)
{
    cake__scored_t member;
    const bool exists = find_member(find_collection(txn, kind, key), name, &member);
    if (exists)
        *out = (cake__element_t){.name = member.name, .value = member.value, .expires_ms = member.expires_ms};
    return exists;
}

/* As in Redis, adding an existing member to a set changes nothing, but writing a field always counts as a change.
 * A field that already exceeds the limit on values can still get a new TTL. */
static void put_into(cake__txn_t *txn, const cake__object_t *collection, cake__key_kind_t kind, cake_slice_t key,
                     cake_slice_t name, cake_slice_t value, uint64_t expires_ms)
{
    const bool is_set = kind == CAKE__KEY_SET || kind == CAKE__KEY_SORTED;
    cake__scored_t member;
    if (is_set && find_member(collection, name, &member) && cake__slice_equal(member.value, value))
        return;
    if (kind == CAKE__KEY_HASH && value.len > cake__store_value_limit(txn->store) &&
        !(find_member(collection, name, &member) && cake__slice_equal(member.value, value)))
        cake__direct_check_size(txn, value.len, 0);
    cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_PUT, .key = key, .name = name, .value = value,
                                              .expires_ms = kind == CAKE__KEY_HASH ? expires_ms : 0, .kind = kind});
    if (collection == NULL)
        note_use(txn, key, find_stored(txn, key));
}

void cake__direct_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name, cake_slice_t value,
                      uint64_t expires_ms)
{
    put_into(txn, find_collection(txn, kind, key), kind, key, name, value, expires_ms);
}

/* Opening a collection only notes its key, because the first put creates the collection. */
static bool open_members(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out)
{
    out->txn = txn;
    out->kind = kind;
    out->key = key;
    return true;
}

static bool get_member(cake__parts_t *parts, cake_slice_t name, cake__element_t *out)
{
    return cake__direct_get(parts->txn, parts->kind, parts->key, name, out);
}

static void put_member(cake__parts_t *parts, cake_slice_t name, cake_slice_t value, uint64_t expires_ms)
{
    cake__direct_put(parts->txn, parts->kind, parts->key, name, value, expires_ms);
}

static size_t count_members(const cake__object_t *collection)
{
    return collection == NULL ? 0 : cake__object_members(collection).count;
}

/* The number of members shows whether the member is new, which saves a search. */
static bool add_member(cake__parts_t *parts, cake_slice_t name, cake_slice_t value)
{
    const cake__object_t *collection = find_collection(parts->txn, parts->kind, parts->key);
    const size_t count = count_members(collection);
    put_into(parts->txn, collection, parts->kind, parts->key, name, value, 0);
    return count_members(find_stored(parts->txn, parts->key)) > count;
}

static void remove_member(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name)
{
    cake__scored_t member;
    if (find_member(find_collection(txn, kind, key), name, &member))
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = key, .name = name});
}

const cake__order_t *cake__direct_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    const cake__object_t *object = find_collection(txn, kind, key);
    const cake__collection_t *collection = object == NULL ? NULL : cake__object_collection(object);
    if (collection != NULL)
        return kind == CAKE__KEY_SORTED ? &collection->by_rank : &collection->by_name;
    txn->direct->members = object == NULL ? (cake__order_t){0} : cake__object_members(object);
    return &txn->direct->members;
}

static void copy_members(cake__txn_t *txn, const cake__object_t *source, cake_slice_t key)
{
    cake__order_walk_t walk = cake__object_walk(source);
    while (txn->err == 0 && walk.left > 0) {
        cake__effect_t put = cake__member_effect(cake__order_next(&walk), source->kind);
        put.key = key;
        cake__direct_change(txn, put);
    }
    if (cake__object_expiry(source) != 0)
        cake__direct_expire(txn, key, cake__object_expiry(source));
}

void cake__direct_copy(cake__txn_t *txn, const cake__object_t *source, unsigned source_db, cake_slice_t key)
{
    cake__direct_t *direct = txn->direct;
    const uint64_t bytes = cake__object_bytes(source);
    if (bytes >= direct->clone_min_bytes && bytes <= direct->clone_max_bytes) {
        direct->clone_max_bytes -= bytes;
        if (spend_unlogged(txn, (size_t)(bytes / CAKE__CLONED_BYTES_PER_STEP)))
            cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_COPY, .key = key, .name = cake__object_key(source),
                                                      .other_db = source_db});
    } else if (source->kind == CAKE__KEY_STRING) {
        cake__direct_set_string(txn, key, cake__object_string(source), cake__object_expiry(source));
    } else {
        copy_members(txn, source, key);
    }
}

void cake__direct_trim(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, size_t first, size_t count)
{
    const cake__object_t *object = count == 0 ? NULL : find_collection(txn, kind, key);
    if (object == NULL)
        return;
    const size_t total = cake__object_members(object).count;
    const size_t operations = (kind == CAKE__KEY_SORTED ? count : count / TRIMMED_PER_OPERATION) +
                              (size_t)(cake__object_bytes(object) / total * count / BYTES_PER_OPERATION);
    if (count == total) {
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = key});
    } else if (!txn->direct->has_ranges) {
        for (; count > 0 && txn->err == 0; count--) {
            cake__order_walk_t walk = cake__order_from(cake__direct_order(txn, kind, key), first, false);
            if (cake__order_next(&walk) != NULL)
                cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = key, .name = walk.entry.name});
        }
    } else if (spend_unlogged(txn, operations)) {
        cake__direct_change(
            txn, (cake__effect_t){CAKE__EFFECT_TRIM, .key = key, .head = first, .tail = total - first - count});
    }
}

/* ---- Raw records, which are the strings of the hidden database --------------------------------------------------- */

static bool get_record(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    const cake__object_t *object =
        txn->err != 0 ? NULL : cake__dataset_find(txn->direct->dataset, CAKE__DATASET_META, key);
    if (object != NULL)
        *out = (cake__found_t){.key = cake__object_key(object), .value = cake__object_string(object)};
    return object != NULL;
}

static void put_record(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *value)
{
    cake__found_t found;
    const bool exists = get_record(txn, key, &found);
    if (value == NULL && exists)
        cake__direct_apply(txn, &(cake__effect_t){CAKE__EFFECT_DELETE, CAKE__DATASET_META, key});
    else if (value != NULL && !(exists && cake__slice_equal(found.value, *value)))
        cake__direct_apply(txn, &(cake__effect_t){CAKE__EFFECT_SET, CAKE__DATASET_META, key, .value = *value});
}

/* ---- The engine -------------------------------------------------------------------------------------------------- */

/* A key of a dataset keeps its position when its type changes. */
static bool is_walk_complete(const cake__txn_t *txn, uint64_t since_ms)
{
    return true;
}

/* The limit of a dataset is CAKE__EFFECTS_MAX, which each change checks. */
static bool has_room(cake__txn_t *txn, size_t edits, size_t bytes)
{
    return txn->err == 0;
}

const cake__engine_t cake__direct_engine = {
    .key_kind = key_kind,
    .key_fits = key_fits,
    .key_delete = cake__direct_delete,
    .key_expires = key_expires,
    .key_expire = cake__direct_expire,
    .keys_walk = cake__direct_walk_keys,
    .keys_walk_is_complete = is_walk_complete,
    .string_get = get_string,
    .string_set = cake__direct_set_string,
    .string_add = add_to_string,
    .elements_find = open_members,
    .elements_open = open_members,
    .elements_get = get_member,
    .elements_put = put_member,
    .elements_add = add_member,
    .element_delete = remove_member,
    .elements_order = cake__direct_order,
    .elements_walk = cake__direct_walk_members,
    .has_room = has_room,
    .raw_get = get_record,
    .raw_put = put_record,
    .raw_scan = cake__direct_scan_records,
};

void cake__direct_attach(cake__txn_t *txn, cake__direct_t *direct)
{
    txn->engine = &cake__direct_engine;
    txn->direct = direct;
}
