/* Maps and sets: each field and member is a document of the store, with a key as record.h and element.h say. */
#include "store/store.h"
#include "types/element.h"
#include "types/order.h"
#include "types/shown.h"
#include "types/types.h"

/* ---- writing ------------------------------------------------------------------------------------------------------*/

typedef struct elements {
    uint8_t kind;
    cake_key_t key; /* of the collection */
    const cake_edit_t *all;
    size_t count;
} elements_t;

/* Members of a set have none, and those of a sorted set a score, for which there is room at `at`. */
static int put_value(uint8_t kind, cake_edit_t *edit, uint8_t *at)
{
    double score;
    uint64_t sortable;
    if (kind == CAKE__RECORD_FIELD || edit->is_delete)
        return 0;
    if (kind == CAKE__RECORD_MEMBER)
        return edit->len == 0 ? 0 : CAKE_EINVAL;
    if (edit->len != sizeof score || edit->value == NULL)
        return CAKE_EINVAL;
    memcpy(&score, edit->value, sizeof score);
    if (!cake__score_sortable(score, &sortable))
        return CAKE_EINVAL;
    cake__store_be(at, sortable, sizeof sortable);
    edit->value = at;
    return 0;
}

/* What the store is to write. */
typedef struct writing {
    cake_edit_t *edits; /* one block, with room for a share of each, and with their keys and scores */
    size_t count;
    cake__buf_t values; /* of those that have long names */
    cake__buf_t shares;
} writing_t;

/* Its bytes may still move, so the edit has the length only. */
static int join_name(const cake_types_t *types, cake_edit_t *edit, cake_slice_t name, cake__buf_t *values)
{
    size_t at = values->len;
    if (edit->value == NULL && edit->len > 0)
        return CAKE_EINVAL;
    if (edit->len > types->store->options.max_value_bytes)
        return CAKE_ETOOBIG;
    cake__element_join(cake__slice(edit->value, edit->len), name, values);
    edit->value = values;
    edit->len = values->len - at;
    return values->err;
}

static int make_edits(const cake_types_t *types, const elements_t *elements, cake__record_key_t *record, size_t most,
                      writing_t *out)
{
    const size_t prefix_len = record->len, score_len = elements->kind == CAKE__RECORD_SCORED ? sizeof(double) : 0;
    size_t bytes = most * sizeof *out->edits;
    for (size_t i = 0; i < elements->count; i++)
        bytes += prefix_len + CAKE__ELEMENT_LONG_BYTES + (size_t)cake__min_u64(elements->all[i].key.len, CAKE_KEY_MAX) +
                 score_len;
    out->edits = cake__malloc(types->alloc, bytes);
    if (out->edits == NULL)
        return CAKE_ENOMEM;
    for (uint8_t *at = (uint8_t *)(out->edits + most); out->count < elements->count; out->count++) {
        const cake_slice_t name = cake_key_slice(&elements->all[out->count].key);
        cake_edit_t *edit = &out->edits[out->count];
        *edit = elements->all[out->count];
        record->len = prefix_len;
        int err = cake__record_of_name(record, name);
        if (err == 0)
            err = put_value(elements->kind, edit, at);
        if (err == 0 && !edit->is_delete && cake__element_takes_digest(prefix_len, name))
            err = join_name(types, edit, name, &out->values);
        if (err != 0)
            return err;
        edit->key = cake_key_bytes(memcpy(at + score_len, record->data, record->len), record->len);
        at += score_len + record->len;
    }
    record->len = prefix_len;
    for (size_t i = 0, at = 0; at < out->values.len; i++) {
        if (out->edits[i].value == &out->values) {
            out->edits[i].value = out->values.data + at;
            at += out->edits[i].len;
        }
    }
    return 0;
}

static void end_write(cake_types_t *types, writing_t *writing)
{
    cake__free(types->alloc, writing->edits);
    cake__buf_free(&writing->values);
    cake__buf_free(&writing->shares);
    cake__callers_leave(&types->callers);
}

static int begin_write(cake_types_t *types, const elements_t *elements, writing_t *out)
{
    cake__record_key_t prefix;
    if (types == NULL || elements->all == NULL || elements->count == 0 ||
        cake__record_prefix(elements->kind, cake_key_slice(&elements->key), 1, &prefix) != 0)
        return CAKE_EINVAL;
    int err = elements->count > CAKE__MANY_MAX ? CAKE_ETOOBIG : cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    bool has_sums = cake__may_have_sums(types, elements->kind);
    *out = (writing_t){0};
    cake__buf_init(&out->values, types->alloc);
    cake__buf_init(&out->shares, types->alloc);
    err = cake__types_are_fit(types);
    if (err == 0)
        err = make_edits(types, elements, &prefix, elements->count * (has_sums ? 2 : 1), out);
    if (err == 0 && has_sums)
        err = cake__sums_take(types, &prefix, out->edits, &out->count, &out->shares);
    if (err != 0)
        end_write(types, out);
    return err;
}

static int write(cake_types_t *types, const elements_t *elements, const cake_write_options_t *options,
                 cake_result_t *result)
{
    writing_t writing;
    int err = begin_write(types, elements, &writing);
    if (err != 0 && result != NULL)
        *result = (cake_result_t){.err = err};
    if (err != 0)
        return err;
    err = cake_store_write(types->store, types->keyspace, writing.edits, writing.count, options, result);
    end_write(types, &writing);
    return err;
}

static int write_async(cake_types_t *types, const elements_t *elements, const cake_write_options_t *options,
                       cake_done_fn fn, void *arg)
{
    writing_t writing;
    int err = begin_write(types, elements, &writing);
    if (err != 0)
        return err;
    err = cake_store_write_async(types->store, types->keyspace, writing.edits, writing.count, options, fn, arg);
    end_write(types, &writing);
    return err;
}

static cake_write_options_t at_level(cake_consistency_t level)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    return options;
}

static int write_one(cake_types_t *types, uint8_t kind, cake_key_t key, const cake_edit_t *element,
                     cake_consistency_t level)
{
    const elements_t elements = {kind, key, element, 1};
    const cake_write_options_t options = at_level(level);
    return write(types, &elements, &options, NULL);
}

/* ---- when elements end --------------------------------------------------------------------------------------------*/

typedef struct element {
    uint8_t kind;
    cake_key_t key, name;
} element_t;

static int begin_expire(cake_types_t *types, const element_t *element, cake__record_key_t *room, cake_key_t *out)
{
    if (types == NULL || cake__record_prefix(element->kind, cake_key_slice(&element->key), 1, room) != 0)
        return CAKE_EINVAL;
    int err = cake__record_of_name(room, cake_key_slice(&element->name));
    *out = cake_key_bytes(room->data, room->len);
    return err != 0 ? err : cake__callers_enter(&types->callers);
}

static int expire(cake_types_t *types, const element_t *element, uint64_t ttl_ms, const cake_write_options_t *options,
                  cake_result_t *result)
{
    cake__record_key_t room;
    cake_key_t key;
    int err = begin_expire(types, element, &room, &key);
    if (err != 0 && result != NULL)
        *result = (cake_result_t){.err = err};
    if (err != 0)
        return err;
    err = cake_store_expire(types->store, types->keyspace, key, ttl_ms, options, result);
    cake__callers_leave(&types->callers);
    return err;
}

static int expire_async(cake_types_t *types, const element_t *element, uint64_t ttl_ms,
                        const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    cake__record_key_t room;
    cake_key_t key;
    int err = begin_expire(types, element, &room, &key);
    if (err != 0)
        return err;
    err = cake_store_expire_async(types->store, types->keyspace, key, ttl_ms, options, fn, arg);
    cake__callers_leave(&types->callers);
    return err;
}

/* ---- clearing -----------------------------------------------------------------------------------------------------*/

static int begin_clear(cake_types_t *types, uint8_t kind, cake_key_t key, cake__wipe_key_t *wipe, cake_edit_t *edit)
{
    cake__record_key_t prefix;
    if (types == NULL || cake__record_prefix(kind, cake_key_slice(&key), 1, &prefix) != 0 ||
        !cake__wipe_key(cake__slice(prefix.data, prefix.len), wipe))
        return CAKE_EINVAL;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    err = cake__types_are_fit(types);
    if (err != 0)
        cake__callers_leave(&types->callers);
    *edit = (cake_edit_t){.key = cake_key_bytes(wipe->data, wipe->len),
                          .value = CAKE__WIPE_VALUE,
                          .len = strlen(CAKE__WIPE_VALUE),
                          .ttl_ms = 1};
    return err;
}

static int clear(cake_types_t *types, uint8_t kind, cake_key_t key, cake_consistency_t level)
{
    const cake_write_options_t options = at_level(level);
    cake__wipe_key_t wipe;
    cake_edit_t edit;
    int err = begin_clear(types, kind, key, &wipe, &edit);
    if (err != 0)
        return err;
    err = cake_store_write(types->store, types->keyspace, &edit, 1, &options, NULL);
    cake__callers_leave(&types->callers);
    return err;
}

static int clear_async(cake_types_t *types, uint8_t kind, cake_key_t key, cake_consistency_t level, cake_done_fn fn,
                       void *arg)
{
    const cake_write_options_t options = at_level(level);
    cake__wipe_key_t wipe;
    cake_edit_t edit;
    int err = begin_clear(types, kind, key, &wipe, &edit);
    if (err != 0)
        return err;
    err = cake_store_write_async(types->store, types->keyspace, &edit, 1, &options, fn, arg);
    cake__callers_leave(&types->callers);
    return err;
}

/* ---- counting -----------------------------------------------------------------------------------------------------*/

static int count(void *arg, const cake_doc_t *doc)
{
    (void)doc;
    ++*(uint64_t *)arg;
    return 0;
}

static int measure(cake_types_t *types, uint8_t kind, cake_key_t key, uint64_t *size)
{
    const cake_scan_t names = {.keys_only = true};
    if (size == NULL)
        return CAKE_EINVAL;
    *size = 0;
    return cake__collection_scan(types, kind, key, &names, count, size);
}

/* ---- maps ---------------------------------------------------------------------------------------------------------*/

int cake_map_write(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                   const cake_write_options_t *options, cake_result_t *result)
{
    const elements_t elements = {CAKE__RECORD_FIELD, map, fields, count};
    return write(types, &elements, options, result);
}

int cake_map_write_async(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                         const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__RECORD_FIELD, map, fields, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_map_put(cake_types_t *types, cake_key_t map, cake_key_t field, const void *value, size_t len,
                 cake_consistency_t level)
{
    const cake_edit_t element = {.key = field, .value = value, .len = len};
    return write_one(types, CAKE__RECORD_FIELD, map, &element, level);
}

int cake_map_del(cake_types_t *types, cake_key_t map, cake_key_t field, cake_consistency_t level)
{
    const cake_edit_t element = {.key = field, .is_delete = true};
    return write_one(types, CAKE__RECORD_FIELD, map, &element, level);
}

int cake_map_get(cake_types_t *types, cake_key_t map, cake_key_t field, cake_doc_t **doc)
{
    if (doc == NULL)
        return CAKE_EINVAL;
    *doc = NULL;
    return cake__collection_get(types, CAKE__RECORD_FIELD, map, field, doc);
}

int cake_map_expire(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                    const cake_write_options_t *options, cake_result_t *result)
{
    const element_t element = {CAKE__RECORD_FIELD, map, field};
    return expire(types, &element, ttl_ms, options, result);
}

int cake_map_expire_async(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                          const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const element_t element = {CAKE__RECORD_FIELD, map, field};
    return expire_async(types, &element, ttl_ms, options, fn, arg);
}

int cake_map_scan(cake_types_t *types, cake_key_t map, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake__collection_scan(types, CAKE__RECORD_FIELD, map, range, fn, arg);
}

int cake_map_size(cake_types_t *types, cake_key_t map, uint64_t *size)
{
    return measure(types, CAKE__RECORD_FIELD, map, size);
}

int cake_map_clear(cake_types_t *types, cake_key_t map, cake_consistency_t level)
{
    return clear(types, CAKE__RECORD_FIELD, map, level);
}

int cake_map_clear_async(cake_types_t *types, cake_key_t map, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__RECORD_FIELD, map, level, fn, arg);
}

/* ---- sets ---------------------------------------------------------------------------------------------------------*/

int cake_set_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                   const cake_write_options_t *options, cake_result_t *result)
{
    const elements_t elements = {CAKE__RECORD_MEMBER, set, members, count};
    return write(types, &elements, options, result);
}

int cake_set_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                         const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__RECORD_MEMBER, set, members, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_set_add(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member};
    return write_one(types, CAKE__RECORD_MEMBER, set, &element, level);
}

int cake_set_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member, .is_delete = true};
    return write_one(types, CAKE__RECORD_MEMBER, set, &element, level);
}

int cake_set_has(cake_types_t *types, cake_key_t set, cake_key_t member)
{
    return cake__collection_get(types, CAKE__RECORD_MEMBER, set, member, NULL);
}

int cake_set_get(cake_types_t *types, cake_key_t set, cake_key_t member, cake_doc_t **doc)
{
    if (doc == NULL)
        return CAKE_EINVAL;
    *doc = NULL;
    return cake__collection_get(types, CAKE__RECORD_MEMBER, set, member, doc);
}

int cake_set_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                    const cake_write_options_t *options, cake_result_t *result)
{
    const element_t element = {CAKE__RECORD_MEMBER, set, member};
    return expire(types, &element, ttl_ms, options, result);
}

int cake_set_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                          const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const element_t element = {CAKE__RECORD_MEMBER, set, member};
    return expire_async(types, &element, ttl_ms, options, fn, arg);
}

int cake_set_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake__collection_scan(types, CAKE__RECORD_MEMBER, set, range, fn, arg);
}

int cake_set_size(cake_types_t *types, cake_key_t set, uint64_t *size)
{
    return measure(types, CAKE__RECORD_MEMBER, set, size);
}

int cake_set_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level)
{
    return clear(types, CAKE__RECORD_MEMBER, set, level);
}

int cake_set_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__RECORD_MEMBER, set, level, fn, arg);
}

/* ---- sorted sets: their order is in sorted.c ----------------------------------------------------------------------*/

int cake_sorted_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                      const cake_write_options_t *options, cake_result_t *result)
{
    const elements_t elements = {CAKE__RECORD_SCORED, set, members, count};
    return write(types, &elements, options, result);
}

int cake_sorted_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                            const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__RECORD_SCORED, set, members, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_sorted_put(cake_types_t *types, cake_key_t set, cake_key_t member, double score, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member, .value = &score, .len = sizeof score};
    return write_one(types, CAKE__RECORD_SCORED, set, &element, level);
}

int cake_sorted_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member, .is_delete = true};
    return write_one(types, CAKE__RECORD_SCORED, set, &element, level);
}

int cake_sorted_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                       const cake_write_options_t *options, cake_result_t *result)
{
    const element_t element = {CAKE__RECORD_SCORED, set, member};
    return expire(types, &element, ttl_ms, options, result);
}

int cake_sorted_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                             const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const element_t element = {CAKE__RECORD_SCORED, set, member};
    return expire_async(types, &element, ttl_ms, options, fn, arg);
}

int cake_sorted_get_doc(cake_types_t *types, cake_key_t set, cake_key_t member, double *score, cake_doc_t **doc)
{
    if (score == NULL || doc == NULL)
        return CAKE_EINVAL;
    *score = 0;
    *doc = NULL;
    int err = cake__collection_get(types, CAKE__RECORD_SCORED, set, member, doc);
    if (err == 0 && cake_doc_value(*doc).len == sizeof(uint64_t))
        *score = cake__score_of(cake__load_be(cake_doc_value(*doc).data, sizeof(uint64_t)));
    return err;
}

int cake_sorted_get(cake_types_t *types, cake_key_t set, cake_key_t member, double *score)
{
    cake_doc_t *doc = NULL;
    int err = cake_sorted_get_doc(types, set, member, score, &doc);
    cake_doc_free(doc);
    return err;
}

int cake_sorted_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake__collection_scan(types, CAKE__RECORD_SCORED, set, range, fn, arg);
}

int cake_sorted_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level)
{
    return clear(types, CAKE__RECORD_SCORED, set, level);
}

int cake_sorted_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__RECORD_SCORED, set, level, fn, arg);
}
