#include "types/engine/direct.h"

#include "storage/storage.h"
#include "types/engine/engine.h"

#define PATCH_MIN 128u /* A string that keeps at least this many bytes is logged as a patch. */

/* Writing an effect compares its key, which takes as long as an operation for every so many bytes. */
#define KEY_BYTES_PER_OPERATION 8192u

static const cake__order_t empty_order = {0};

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

void cake__direct_check_size(cake__txn_t *txn, uint64_t string_len, uint64_t effect_bytes)
{
    if (string_len > 0 && string_len > txn->store->options.max_value_bytes)
        cake__txn_refuse(txn, "string exceeds maximum allowed size (--max-value-mib)");
    if (txn->direct->effects.bytes.len - txn->direct->command_start + effect_bytes > CAKE__EFFECTS_MAX)
        cake__txn_refuse(txn, "the write is too large: a command, transaction or script can write at most 256 MiB");
}

static void change_in(cake__txn_t *txn, const cake__effect_t *effect)
{
    cake__direct_t *direct = txn->direct;
    if (!cake__direct_spend(txn, 1 + effect->key.len / KEY_BYTES_PER_OPERATION))
        return;
    cake__effect_write(&direct->effects, effect);
    cake__txn_fail(txn, direct->effects.bytes.err);
    cake__direct_check_size(txn, 0, 0);
    if (txn->err == 0)
        cake__txn_fail(txn, cake__dataset_change(direct->dataset, effect));
    direct->changes++;
}

void cake__direct_change(cake__txn_t *txn, cake__effect_t effect)
{
    effect.db = txn->direct->db;
    change_in(txn, &effect);
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

static cake__object_t *find_stored(const cake__txn_t *txn, cake_slice_t key)
{
    return txn->err != 0 ? NULL : cake__dataset_find(txn->direct->dataset, txn->direct->db, key);
}

static bool is_due(const cake__txn_t *txn, const cake__object_t *object)
{
    const uint64_t due_ms = object == NULL ? 0 : cake__object_due_ms(object);
    return due_ms != 0 && due_ms <= txn->now_ms;
}

cake__object_t *cake__direct_peek(cake__txn_t *txn, cake_slice_t key)
{
    cake__object_t *object = spend_budget(txn) ? find_stored(txn, key) : NULL;
    if (object == NULL || !is_due(txn, object))
        return object;
    const bool are_fields = object->expires_ms == 0 || object->expires_ms > txn->now_ms;
    const uint64_t changes = txn->direct->changes;
    if (!are_fields)
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = key});
    while (is_due(txn, object = find_stored(txn, key)))
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = key,
                                                  .name = cake__order_at(&object->collection->by_rank, 0).name});
    txn->direct->expiries += txn->direct->changes - changes;
    if (txn->err == 0)
        txn->direct->on_expired(txn->direct, key, are_fields);
    return object;
}

cake__object_t *cake__direct_find(cake__txn_t *txn, cake_slice_t key)
{
    cake__object_t *object = cake__direct_peek(txn, key);
    if (object != NULL && !txn->direct->keeps_idle_times)
        object->used_ms = txn->now_ms;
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
    *expires_ms = object == NULL ? 0 : object->expires_ms;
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
    out->expires_ms = out->exists ? object->expires_ms : 0;
    out->counted = 0;
}

/* Commands such as APPEND and SETBIT write a whole string, but the log needs only the part that has changed. */
static void reduce_to_patch(cake__effect_t *set, cake_slice_t old_value)
{
    const uint8_t *before = old_value.data, *after = set->value.data;
    const size_t len = set->value.len, common = (size_t)cake__min_u64(old_value.len, len);
    size_t head = 0, tail = 0;
    while (head + PATCH_MIN <= common && memcmp(before + head, after + head, PATCH_MIN) == 0)
        head += PATCH_MIN;
    while (head + tail + PATCH_MIN <= common &&
           memcmp(before + old_value.len - tail - PATCH_MIN, after + len - tail - PATCH_MIN, PATCH_MIN) == 0)
        tail += PATCH_MIN;
    if (head + tail == 0)
        return;
    set->type = CAKE__EFFECT_PATCH;
    set->head = head;
    set->tail = tail;
    set->value = cake__slice(after + head, len - head - tail);
}

static void mark_used(const cake__txn_t *txn, cake_slice_t key)
{
    cake__object_t *object = find_stored(txn, key);
    if (object != NULL)
        object->used_ms = txn->now_ms;
}

void cake__direct_set_string(cake__txn_t *txn, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    cake__effect_t set = {CAKE__EFFECT_SET, .key = key, .value = value, .expires_ms = expires_ms};
    cake__direct_check_size(txn, value.len, 0);
    if (object != NULL && object->kind == CAKE__KEY_STRING)
        reduce_to_patch(&set, cake__object_string(object));
    cake__direct_change(txn, set);
    if (object == NULL)
        mark_used(txn, key);
}

static cake__added_t add_to_string(cake__txn_t *txn, cake_slice_t key, int64_t by, int64_t *sum)
{
    cake__string_t string;
    *sum = 0;
    get_string(txn, key, &string);
    return cake__string_add_in_place(txn, key, &string, by, sum);
}

/* ---- Members ----------------------------------------------------------------------------------------------------- */

static cake__collection_t *find_collection(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    const cake__object_t *object = cake__direct_find(txn, key);
    return object != NULL && object->kind == kind ? object->collection : NULL;
}

static void describe_member(const cake__scored_t *member, cake__element_t *out)
{
    *out = (cake__element_t){.name = member->name, .value = member->value, .expires_ms = member->expires_ms};
}

static bool find_member(const cake__collection_t *collection, cake_slice_t name, cake__scored_t *out)
{
    return collection != NULL && cake__order_find(&collection->by_name, 0, name, out);
}

bool cake__direct_get(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                      cake__element_t *out)
{
    cake__scored_t member;
    const bool exists = find_member(find_collection(txn, kind, key), name, &member);
    if (exists)
        describe_member(&member, out);
    return exists;
}

/* As in Redis, adding an existing member to a set changes nothing, but writing a field always counts as a change.
 * A field that already exceeds the limit on values can still get a new TTL. */
void cake__direct_put(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name, cake_slice_t value,
                      uint64_t expires_ms)
{
    const cake__collection_t *collection = find_collection(txn, kind, key);
    const bool is_set = kind == CAKE__KEY_SET || kind == CAKE__KEY_SORTED;
    cake__scored_t member;
    if (is_set && find_member(collection, name, &member) && cake__slice_equal(member.value, value))
        return;
    if (kind == CAKE__KEY_HASH && value.len > txn->store->options.max_value_bytes &&
        !(find_member(collection, name, &member) && cake__slice_equal(member.value, value)))
        cake__direct_check_size(txn, value.len, 0);
    cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_PUT, .key = key, .name = name, .value = value,
                                              .expires_ms = kind == CAKE__KEY_HASH ? expires_ms : 0, .kind = kind});
    if (collection == NULL)
        mark_used(txn, key);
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

static void remove_member(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name)
{
    cake__scored_t member;
    if (find_member(find_collection(txn, kind, key), name, &member))
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_REMOVE, .key = key, .name = name});
}

const cake__order_t *cake__direct_order(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key)
{
    const cake__collection_t *collection = find_collection(txn, kind, key);
    return collection == NULL ? &empty_order : kind == CAKE__KEY_SORTED ? &collection->by_rank : &collection->by_name;
}

/* ---- Iteration --------------------------------------------------------------------------------------------------- */

typedef struct iteration {
    cake__txn_t *txn;
    cake__key_kind_t kind; /* This is CAKE__KEY_NONE for the keys of a database. */
    cake_slice_t key;
    cake__key_fn key_fn;
    cake__element_fn element_fn;
    void *arg;
} iteration_t;

static const cake__order_t *order_of(const iteration_t *iteration)
{
    const cake__direct_t *direct = iteration->txn->direct;
    if (iteration->kind == CAKE__KEY_NONE)
        return &direct->dataset->dbs[direct->db]->by_name;
    const cake__collection_t *collection = find_collection(iteration->txn, iteration->kind, iteration->key);
    return collection == NULL ? &empty_order : &collection->by_name;
}

/* Starts after the name. With is_prefix, the walk also skips all longer names that begin with the name. */
static cake__order_walk_t walk_after(const cake__order_t *order, cake_slice_t name, bool is_prefix)
{
    size_t rank = cake__name_rank(order, name);
    for (; rank < order->count; rank++) {
        const cake_slice_t next = cake__order_at(order, rank).name;
        if (!(is_prefix ? cake__slice_has_prefix(next, name) : cake__slice_equal(next, name)))
            break;
    }
    return cake__order_from(order, rank, false);
}

static bool report_entry(const iteration_t *iteration, const cake__scored_t *entry)
{
    cake__element_t element;
    if (iteration->key_fn == NULL) {
        CAKE_ASSERT(iteration->element_fn != NULL);
        describe_member(entry, &element);
        return iteration->element_fn(iteration->arg, &element);
    }
    const cake__object_t *object = cake__order_pointer(entry);
    if (is_due(iteration->txn, object))
        object = cake__direct_peek(iteration->txn, entry->name);
    return object == NULL || iteration->key_fn(iteration->arg, entry->name, object->kind);
}

/* A cursor holds only the beginning of a long name, and cannot hold the empty name. A page therefore ends only before
 * a name that the cursor can tell from the last one. */
static bool can_end_between(cake_slice_t last, cake_slice_t next)
{
    return last.len > 0 &&
           (last.len < CAKE_KEY_MAX || !cake__slice_has_prefix(next, cake__slice(last.data, CAKE_KEY_MAX)));
}

static void iterate(const iteration_t *iteration, cake__cursor_t *cursor, size_t most)
{
    cake__txn_t *txn = iteration->txn;
    const cake__order_t *order = order_of(iteration);
    const cake_slice_t after = cake__slice(cursor->after, cursor->len);
    cake__order_walk_t walk =
        after.len == 0 ? cake__order_from(order, 0, false) : walk_after(order, after, after.len == CAKE_KEY_MAX);
    cake_slice_t last = cake__slice("", 0);
    const cake__scored_t *entry = NULL;
    for (size_t count = 0; spend_budget(txn) && (entry = cake__order_next(&walk)) != NULL; count++) {
        const uint64_t changes = txn->direct->changes;
        if (most != 0 && count >= most && can_end_between(last, entry->name))
            break;
        last = entry->name;
        if (!report_entry(iteration, entry) || txn->err != 0)
            break;
        if (txn->direct->changes != changes)
            walk = walk_after(order_of(iteration), last, false);
    }
    cursor->is_over |= entry == NULL && txn->err == 0;
    if (last.len > 0) {
        cursor->len = (size_t)cake__min_u64(last.len, CAKE_KEY_MAX);
        memcpy(cursor->after, last.data, cursor->len);
    }
}

static void walk_keys(cake__txn_t *txn, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                      void *arg)
{
    iterate(&(iteration_t){txn, CAKE__KEY_NONE, .key_fn = fn, .arg = arg}, cursor, most);
}

/* A key of a dataset keeps its position when its type changes. */
static bool is_walk_complete(const cake__txn_t *txn, uint64_t since_ms)
{
    return true;
}

static void walk_members(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                         cake__range_t range, cake__element_fn fn, void *arg)
{
    iterate(&(iteration_t){txn, kind, key, .element_fn = fn, .arg = arg}, cursor, range.most);
}

/* ---- Raw records, which are the strings of the hidden database --------------------------------------------------- */

static cake__found_t describe_record(const cake__object_t *object)
{
    return (cake__found_t){.key = cake__object_key(object), .value = cake__object_string(object)};
}

static bool get_record(cake__txn_t *txn, cake_slice_t key, cake__found_t *out)
{
    const cake__object_t *object =
        txn->err != 0 ? NULL : cake__dataset_find(txn->direct->dataset, CAKE__DATASET_META, key);
    if (object != NULL)
        *out = describe_record(object);
    return object != NULL;
}

static void put_record(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *value)
{
    cake__found_t found;
    const bool exists = get_record(txn, key, &found);
    if (value == NULL && exists)
        change_in(txn, &(cake__effect_t){CAKE__EFFECT_DELETE, CAKE__DATASET_META, key});
    else if (value != NULL && !(exists && cake__slice_equal(found.value, *value)))
        change_in(txn, &(cake__effect_t){CAKE__EFFECT_SET, CAKE__DATASET_META, key, .value = *value});
}

static void scan_records(cake__txn_t *txn, const cake__range_t *range, cake__found_fn fn, void *arg)
{
    const cake_slice_t prefix = range->prefix;
    const cake__order_t *order = &txn->direct->dataset->dbs[CAKE__DATASET_META]->by_name;
    cake__order_walk_t walk = cake__order_from(order, cake__name_rank(order, prefix), false);
    for (const cake__scored_t *entry; txn->err == 0 && (entry = cake__order_next(&walk)) != NULL;) {
        const cake__found_t found = describe_record(cake__order_pointer(entry));
        const uint64_t changes = txn->direct->changes;
        if (!cake__slice_has_prefix(found.key, prefix) || !fn(arg, &found) || txn->err != 0)
            return;
        if (txn->direct->changes != changes)
            walk = walk_after(order, found.key, false);
    }
}

/* ---- The engine -------------------------------------------------------------------------------------------------- */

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
    .keys_walk = walk_keys,
    .keys_walk_is_complete = is_walk_complete,
    .string_get = get_string,
    .string_set = cake__direct_set_string,
    .string_add = add_to_string,
    .elements_find = open_members,
    .elements_open = open_members,
    .elements_get = get_member,
    .elements_put = put_member,
    .element_delete = remove_member,
    .elements_order = cake__direct_order,
    .elements_walk = walk_members,
    .has_room = has_room,
    .raw_get = get_record,
    .raw_put = put_record,
    .raw_scan = scan_records,
};

void cake__direct_attach(cake__txn_t *txn, cake__direct_t *direct)
{
    txn->engine = &cake__direct_engine;
    txn->direct = direct;
}
