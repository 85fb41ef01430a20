/* The public functions for collections. The four types differ only in the values of their elements. */
#include "types/api/collection.h"

typedef cake__element_edits_t elements_t;

static int write(cake_types_t *types, const elements_t *elements, const cake_write_options_t *options,
                 cake_result_t *result)
{
    return cake__collection_write(types, elements, options, &(cake__completion_t){.result = result});
}

static int write_async(cake_types_t *types, const elements_t *elements, const cake_write_options_t *options,
                       cake_done_fn fn, void *arg)
{
    return fn == NULL ? CAKE_EINVAL
                      : cake__collection_write(types, elements, options, &(cake__completion_t){.fn = fn, .arg = arg});
}

static cake_write_options_t at_level(cake_consistency_t level)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    return options;
}

static int write_one(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, const cake_edit_t *element,
                     cake_consistency_t level)
{
    const elements_t elements = {kind, key, element, 1};
    const cake_write_options_t options = at_level(level);
    return write(types, &elements, &options, NULL);
}

/* ---- TTLs of elements ---------------------------------------------------------------------------------------------*/

typedef struct element {
    cake__key_kind_t kind;
    cake_key_t key, name;
} element_t;

static int begin_expire(cake_types_t *types, const element_t *element, cake__record_key_t *room, cake_key_t *out)
{
    if (types == NULL || !cake__prefix_of(element->kind, cake_key_slice(&element->key), room))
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
    err = cake_store_expire(types->store, types->db.keyspace, key, ttl_ms, options, result);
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
    err = cake_store_expire_async(types->store, types->db.keyspace, key, ttl_ms, options, fn, arg);
    cake__callers_leave(&types->callers);
    return err;
}

/* ---- clearing -----------------------------------------------------------------------------------------------------*/

static int clear(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_consistency_t level)
{
    return cake__collection_clear(types, kind, key, level, &(cake__completion_t){0});
}

static int clear_async(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, cake_consistency_t level,
                       cake_done_fn fn, void *arg)
{
    return fn == NULL ? CAKE_EINVAL
                      : cake__collection_clear(types, kind, key, level, &(cake__completion_t){.fn = fn, .arg = arg});
}

/* ---- counting -----------------------------------------------------------------------------------------------------*/

static int count(void *arg, const cake_doc_t *doc)
{
    (void)doc;
    ++*(uint64_t *)arg;
    return 0;
}

static int measure(cake_types_t *types, cake__key_kind_t kind, cake_key_t key, uint64_t *size)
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
    const elements_t elements = {CAKE__KEY_HASH, map, fields, count};
    return write(types, &elements, options, result);
}

int cake_map_write_async(cake_types_t *types, cake_key_t map, const cake_edit_t *fields, size_t count,
                         const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__KEY_HASH, map, fields, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_map_put(cake_types_t *types, cake_key_t map, cake_key_t field, const void *value, size_t len,
                 cake_consistency_t level)
{
    const cake_edit_t element = {.key = field, .value = value, .len = len};
    return write_one(types, CAKE__KEY_HASH, map, &element, level);
}

int cake_map_del(cake_types_t *types, cake_key_t map, cake_key_t field, cake_consistency_t level)
{
    const cake_edit_t element = {.key = field, .is_delete = true};
    return write_one(types, CAKE__KEY_HASH, map, &element, level);
}

int cake_map_get(cake_types_t *types, cake_key_t map, cake_key_t field, cake_doc_t **doc)
{
    if (doc == NULL)
        return CAKE_EINVAL;
    *doc = NULL;
    return cake__collection_get(types, CAKE__KEY_HASH, map, field, doc);
}

int cake_map_expire(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                    const cake_write_options_t *options, cake_result_t *result)
{
    const element_t element = {CAKE__KEY_HASH, map, field};
    return expire(types, &element, ttl_ms, options, result);
}

int cake_map_expire_async(cake_types_t *types, cake_key_t map, cake_key_t field, uint64_t ttl_ms,
                          const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const element_t element = {CAKE__KEY_HASH, map, field};
    return expire_async(types, &element, ttl_ms, options, fn, arg);
}

int cake_map_scan(cake_types_t *types, cake_key_t map, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake__collection_scan(types, CAKE__KEY_HASH, map, range, fn, arg);
}

int cake_map_size(cake_types_t *types, cake_key_t map, uint64_t *size)
{
    return measure(types, CAKE__KEY_HASH, map, size);
}

int cake_map_clear(cake_types_t *types, cake_key_t map, cake_consistency_t level)
{
    return clear(types, CAKE__KEY_HASH, map, level);
}

int cake_map_clear_async(cake_types_t *types, cake_key_t map, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__KEY_HASH, map, level, fn, arg);
}

/* ---- sets ---------------------------------------------------------------------------------------------------------*/

int cake_set_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                   const cake_write_options_t *options, cake_result_t *result)
{
    const elements_t elements = {CAKE__KEY_SET, set, members, count};
    return write(types, &elements, options, result);
}

int cake_set_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                         const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__KEY_SET, set, members, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_set_add(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member};
    return write_one(types, CAKE__KEY_SET, set, &element, level);
}

int cake_set_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member, .is_delete = true};
    return write_one(types, CAKE__KEY_SET, set, &element, level);
}

int cake_set_has(cake_types_t *types, cake_key_t set, cake_key_t member)
{
    return cake__collection_get(types, CAKE__KEY_SET, set, member, NULL);
}

int cake_set_get(cake_types_t *types, cake_key_t set, cake_key_t member, cake_doc_t **doc)
{
    if (doc == NULL)
        return CAKE_EINVAL;
    *doc = NULL;
    return cake__collection_get(types, CAKE__KEY_SET, set, member, doc);
}

int cake_set_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                    const cake_write_options_t *options, cake_result_t *result)
{
    const element_t element = {CAKE__KEY_SET, set, member};
    return expire(types, &element, ttl_ms, options, result);
}

int cake_set_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                          const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const element_t element = {CAKE__KEY_SET, set, member};
    return expire_async(types, &element, ttl_ms, options, fn, arg);
}

int cake_set_scan(cake_types_t *types, cake_key_t set, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake__collection_scan(types, CAKE__KEY_SET, set, range, fn, arg);
}

int cake_set_size(cake_types_t *types, cake_key_t set, uint64_t *size)
{
    return measure(types, CAKE__KEY_SET, set, size);
}

int cake_set_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level)
{
    return clear(types, CAKE__KEY_SET, set, level);
}

int cake_set_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__KEY_SET, set, level, fn, arg);
}

/* ---- sorted sets: their order is in sorted.c ----------------------------------------------------------------------*/

int cake_sorted_write(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                      const cake_write_options_t *options, cake_result_t *result)
{
    const elements_t elements = {CAKE__KEY_SORTED, set, members, count};
    return write(types, &elements, options, result);
}

int cake_sorted_write_async(cake_types_t *types, cake_key_t set, const cake_edit_t *members, size_t count,
                            const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__KEY_SORTED, set, members, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_sorted_put(cake_types_t *types, cake_key_t set, cake_key_t member, double score, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member, .value = &score, .len = sizeof score};
    return write_one(types, CAKE__KEY_SORTED, set, &element, level);
}

int cake_sorted_del(cake_types_t *types, cake_key_t set, cake_key_t member, cake_consistency_t level)
{
    const cake_edit_t element = {.key = member, .is_delete = true};
    return write_one(types, CAKE__KEY_SORTED, set, &element, level);
}

int cake_sorted_expire(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                       const cake_write_options_t *options, cake_result_t *result)
{
    const element_t element = {CAKE__KEY_SORTED, set, member};
    return expire(types, &element, ttl_ms, options, result);
}

int cake_sorted_expire_async(cake_types_t *types, cake_key_t set, cake_key_t member, uint64_t ttl_ms,
                             const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const element_t element = {CAKE__KEY_SORTED, set, member};
    return expire_async(types, &element, ttl_ms, options, fn, arg);
}

int cake_sorted_get_doc(cake_types_t *types, cake_key_t set, cake_key_t member, double *score, cake_doc_t **doc)
{
    if (score == NULL || doc == NULL)
        return CAKE_EINVAL;
    *score = 0;
    *doc = NULL;
    int err = cake__collection_get(types, CAKE__KEY_SORTED, set, member, doc);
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
    return cake__collection_scan(types, CAKE__KEY_SORTED, set, range, fn, arg);
}

int cake_sorted_clear(cake_types_t *types, cake_key_t set, cake_consistency_t level)
{
    return clear(types, CAKE__KEY_SORTED, set, level);
}

int cake_sorted_clear_async(cake_types_t *types, cake_key_t set, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__KEY_SORTED, set, level, fn, arg);
}

/* ---- lists --------------------------------------------------------------------------------------------------------*/

/* A position begins near the middle of the range of bytes, which leaves room to push at both ends. It ends with a tag
 * of eight bytes. The last byte is not zero, which leaves room to insert before the position
 * (resp/commands/types/list.c). */
bool cake_list_is_position(cake_slice_t bytes)
{
    const uint8_t *data = bytes.data;
    return bytes.len > sizeof(uint64_t) && data != NULL && data[0] >= 0x40 && data[0] < 0xc0 &&
           data[bytes.len - 1] != 0;
}

int cake_list_write(cake_types_t *types, cake_key_t list, const cake_edit_t *items, size_t count,
                    const cake_write_options_t *options, cake_result_t *result)
{
    const elements_t elements = {CAKE__KEY_LIST, list, items, count};
    return write(types, &elements, options, result);
}

int cake_list_write_async(cake_types_t *types, cake_key_t list, const cake_edit_t *items, size_t count,
                          const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const elements_t elements = {CAKE__KEY_LIST, list, items, count};
    return write_async(types, &elements, options, fn, arg);
}

int cake_list_scan(cake_types_t *types, cake_key_t list, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake__collection_scan(types, CAKE__KEY_LIST, list, range, fn, arg);
}

int cake_list_size(cake_types_t *types, cake_key_t list, uint64_t *size)
{
    return measure(types, CAKE__KEY_LIST, list, size);
}

int cake_list_clear(cake_types_t *types, cake_key_t list, cake_consistency_t level)
{
    return clear(types, CAKE__KEY_LIST, list, level);
}

int cake_list_clear_async(cake_types_t *types, cake_key_t list, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return clear_async(types, CAKE__KEY_LIST, list, level, fn, arg);
}
