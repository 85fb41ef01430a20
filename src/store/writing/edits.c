/* The calls that write. What a program passes in, in whichever form, becomes one block of memory (write.h), and is
 * posted to the loop. */
#include "storage/storage.h"
#include "store/documents/clearing.h"
#include "store/documents/keyspace.h"
#include "store/documents/lease.h"
#include "store/documents/wipe.h"
#include "store/store.h"
#include "store/value_limit.h"
#include "store/writing/write.h"

/* The documents of a call: edits, or their short forms. */
typedef struct {
    const cake_edit_t *edits; /* or */
    const cake_item_t *items; /* to put, or */
    const cake_key_t *keys;   /* to delete */
    size_t count;
    const cake__edit_terms_t *terms; /* for each; or NULL */
    bool is_drop;                    /* the one edit is that of clearing.h */
    cake_hlc_t as_of;                /* This timestamp applies to all edits if `terms` is NULL. */
} documents_t;

static cake_edit_t edit_at(const documents_t *documents, size_t i)
{
    if (documents->edits != NULL)
        return documents->edits[i];
    if (documents->keys != NULL)
        return (cake_edit_t){.key = documents->keys[i], .is_delete = true};
    CAKE_ASSERT(documents->items != NULL);
    const cake_item_t *item = &documents->items[i];
    return (cake_edit_t){.key = item->key, .value = item->value, .len = item->len};
}

static cake_slice_t value_of(const cake_edit_t *edit)
{
    return edit->is_delete ? cake__slice(NULL, 0) : cake__slice(edit->value, edit->len);
}

static cake__edit_terms_t terms_at(const documents_t *documents, size_t i)
{
    return documents->terms == NULL ? (cake__edit_terms_t){.as_of = documents->as_of} : documents->terms[i];
}

static size_t head_len(const documents_t *documents, size_t i, const cake_edit_t *edit)
{
    const cake__edit_terms_t terms = terms_at(documents, i);
    if (terms.extended.seq != 0 && terms.lineage.dot.seq != 0)
        return cake__head_len(cake__lineage_follows(&terms.lineage));
    bool has_head = edit->ttl_ms != 0 || terms.ends_ms != 0 || terms.extended.seq != 0 || terms.as_of != 0 ||
                    cake__is_lease(cake_key_slice(&edit->key), value_of(edit));
    return has_head ? CAKE__DEADLINE_BYTES : 0;
}

static int measure(cake_store_t *store, const char *keyspace, const documents_t *documents, size_t *bytes)
{
    if (keyspace == NULL || !cake__is_name(cake__slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX))
        return CAKE_EINVAL;
    if (documents->count > CAKE__MANY_MAX)
        return CAKE_ETOOBIG;
    *bytes = strlen(keyspace) + 1;
    for (size_t i = 0; i < documents->count; i++) {
        const cake_edit_t edit = edit_at(documents, i);
        cake_slice_t value = value_of(&edit);
        if (edit.ttl_ms > CAKE_TTL_MAX_MS ||
            (edit.is_delete && (edit.ttl_ms != 0 || terms_at(documents, i).as_of != 0)))
            return CAKE_EINVAL;
        if (edit.key.len == 0 || edit.key.len > CAKE_KEY_MAX || (value.len > 0 && value.data == NULL))
            return CAKE_EINVAL;
        if (cake__slice_equal(cake_key_slice(&edit.key), cake__clearing_key()) != documents->is_drop)
            return CAKE_EINVAL;
        size_t head = head_len(documents, i, &edit);
        if (value.len > cake__store_value_limit(store) ||
            *bytes + edit.key.len + head + value.len > CAKE__UNIT_BYTES_MAX)
            return CAKE_ETOOBIG;
        *bytes += edit.key.len + head + value.len;
    }
    return 0;
}

static uint8_t *copy_slice(uint8_t *at, cake_slice_t from, cake_slice_t *to)
{
    if (from.len > 0)
        memcpy(at, from.data, from.len);
    *to = cake__slice(at, from.len);
    return at + from.len;
}

static int copy_documents(cake__write_call_t *write, const char *keyspace, const documents_t *documents)
{
    uint8_t *at = (uint8_t *)&write->items[write->count];
    cake__key_hasher_t hasher = {0};
    int err = 0;
    at = copy_slice(at, cake__slice_str(keyspace), &write->keyspace_name);
    for (size_t i = 0; i < write->count && err == 0; i++) {
        cake__write_item_t *item = &write->items[i];
        const cake_edit_t edit = edit_at(documents, i);
        const cake__edit_terms_t terms = terms_at(documents, i);
        at = copy_slice(at, cake_key_slice(&edit.key), &item->value.key);
        uint8_t *head = at;
        const size_t head_bytes = head_len(documents, i, &edit);
        at = copy_slice(at + head_bytes, value_of(&edit), &item->value.value);
        item->value.value = cake__slice(head, (size_t)(at - head)); /* the deadline follows from the stamp */
        item->value.expires = head_bytes > 0;
        if (item->value.expires)
            cake__deadline_put(head, 0, 0);
        if (head_bytes > CAKE__DEADLINE_BYTES)
            cake__deadline_add(head, &terms.lineage);
        item->ttl_ms = edit.ttl_ms;
        item->ends_ms = terms.ends_ms;
        item->extended = terms.extended;
        item->as_of = terms.as_of;
        write->has_deadlines |= item->value.expires;
        item->is_wipe = cake__is_wipe(&item->value);
        write->clears |= item->is_wipe;
        write->has_sums |= cake__is_element_share(item->value.key);
        item->is_delete = edit.is_delete;
        item->has_condition = edit.has_condition;
        item->expected = edit.expected;
        err = cake__stored_key_id(write->store, &hasher, write->keyspace_name, item->value.key, &item->id);
    }
    cake__key_hasher_free(&hasher);
    return err;
}

/* What a call asks for beside its documents. */
typedef struct {
    cake_consistency_t level;
    uint64_t timeout_ms; /* 0: that of the store */
    cake_hlc_t stamp_limit;
    cake_event_fn committed;
    bool may_split, is_immediate;
} terms_t;

static int post_write(cake_store_t *store, const char *keyspace, const documents_t *documents, const terms_t *terms,
                      cake_done_fn done, void *arg)
{
    size_t bytes;
    int err = measure(store, keyspace, documents, &bytes);
    if (err != 0 || cake_consistency_name(terms->level) == NULL || documents->count == 0)
        return err != 0 ? err : CAKE_EINVAL;
    size_t size = sizeof(cake__write_call_t) + documents->count * sizeof(cake__write_item_t) + bytes;
    cake__write_call_t *write = cake__call_new(store, &store->writing->bytes, size, &err);
    if (write == NULL)
        return err;
    memset(write, 0, sizeof *write + documents->count * sizeof(cake__write_item_t));
    write->store = store;
    write->size = size;
    write->count = documents->count;
    err = copy_documents(write, keyspace, documents);
    if (err != 0) {
        __atomic_fetch_sub(&store->writing->bytes, size, __ATOMIC_RELAXED);
        cake__free(store->alloc, write);
        return err;
    }
    write->level = terms->level;
    write->timeout_ms = terms->timeout_ms != 0 ? terms->timeout_ms : store->options.timeout_ms;
    write->stamp_limit = terms->stamp_limit;
    write->committed = terms->committed;
    write->done = done;
    write->arg = arg;
    write->task.bytes = bytes;
    write->clears |= documents->is_drop;
    write->is_drop = documents->is_drop;
    write->may_split = terms->may_split;
    cake__write_post(write, terms->is_immediate);
    return 0;
}

static int write_documents(cake_store_t *store, const char *keyspace, const documents_t *documents,
                           const terms_t *terms, cake_done_fn done, void *arg)
{
    bool has_documents = documents->edits != NULL || documents->items != NULL || documents->keys != NULL;
    if (store == NULL || done == NULL || !has_documents)
        return CAKE_EINVAL;
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = post_write(store, keyspace, documents, terms, done, arg);
    if (err != 0)
        cake__store_leave(store); /* else on_posted does */
    return err;
}

int cake_store_write_async(cake_store_t *store, const char *keyspace, const cake_edit_t *edits, size_t count,
                           const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    cake_write_options_t chosen = CAKE_WRITE_OPTIONS_INIT;
    int err = options == NULL ? 0 : cake__options_copy(&chosen, sizeof chosen, options);
    const documents_t documents = {.edits = edits, .count = count, .as_of = chosen.as_of};
    const terms_t terms = {.level = chosen.level, .timeout_ms = chosen.timeout_ms, .may_split = chosen.may_split};
    return err != 0 ? err : write_documents(store, keyspace, &documents, &terms, fn, arg);
}

int cake__extend_async(cake_store_t *store, const char *keyspace, const cake_doc_t *doc, uint64_t ttl_ms,
                       const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    const cake_slice_t value = cake_doc_value(doc);
    const cake_edit_t edit = {.key = cake_key_bytes(cake_doc_key(doc).data, cake_doc_key(doc).len),
                              .value = value.data,
                              .len = value.len,
                              .ttl_ms = ttl_ms};
    const cake__edit_terms_t extends = {.extended = cake_doc_dot(doc),
                                        .lineage = cake__doc_next_lineage(doc, cake__wall_ms(store->env))};
    const documents_t documents = {.edits = &edit, .count = 1, .terms = &extends};
    const terms_t terms = {.level = options->level, .timeout_ms = options->timeout_ms};
    return write_documents(store, keyspace, &documents, &terms, fn, arg);
}

int cake__transaction_write(cake_store_t *store, const char *keyspace, const cake__transaction_t *transaction,
                            cake_done_fn fn, void *arg)
{
    const documents_t documents = {.edits = transaction->edits,
                                   .count = transaction->count,
                                   .terms = transaction->terms,
                                   .is_drop = transaction->is_drop};
    const terms_t terms = {.level = transaction->options.level,
                           .timeout_ms = transaction->options.timeout_ms,
                           .stamp_limit = transaction->stamp_limit,
                           .committed = transaction->committed,
                           .may_split = transaction->options.may_split,
                           .is_immediate = transaction->is_immediate};
    return write_documents(store, keyspace, &documents, &terms, fn, arg);
}

int cake__wipe_as_of_async(cake_store_t *store, const char *keyspace, const cake__wipe_key_t *wipe, cake_hlc_t as_of,
                           cake_done_fn fn, void *arg)
{
    const cake_edit_t edit = {
        .key = cake_key_bytes(wipe->data, wipe->len), .value = CAKE__WIPE_VALUE, .len = strlen(CAKE__WIPE_VALUE)};
    const documents_t documents = {.edits = &edit, .count = 1, .terms = &(cake__edit_terms_t){.as_of = as_of}};
    return write_documents(store, keyspace, &documents, &(terms_t){.level = CAKE_NONE}, fn, arg);
}

int cake_store_drop_async(cake_store_t *store, const char *keyspace, const cake_write_options_t *options,
                          cake_done_fn fn, void *arg)
{
    const cake_slice_t key = cake__clearing_key();
    const cake_edit_t edit = {.key = cake_key_bytes(key.data, key.len), .is_delete = true};
    cake_write_options_t chosen = CAKE_WRITE_OPTIONS_INIT;
    int err = options == NULL ? 0 : cake__options_copy(&chosen, sizeof chosen, options);
    const documents_t documents = {.edits = &edit, .count = 1, .is_drop = true};
    const terms_t terms = {.level = chosen.level, .timeout_ms = chosen.timeout_ms};
    return err != 0 ? err : write_documents(store, keyspace, &documents, &terms, fn, arg);
}

int cake_store_put_many_async(cake_store_t *store, const char *keyspace, const cake_item_t *items, size_t count,
                              cake_consistency_t level, cake_done_fn fn, void *arg)
{
    const documents_t documents = {.items = items, .count = count};
    return write_documents(store, keyspace, &documents, &(terms_t){.level = level}, fn, arg);
}

int cake_store_del_many_async(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                              cake_consistency_t level, cake_done_fn fn, void *arg)
{
    const documents_t documents = {.keys = keys, .count = count};
    return write_documents(store, keyspace, &documents, &(terms_t){.level = level}, fn, arg);
}

static int write_one(cake_store_t *store, const char *keyspace, const cake_edit_t *edit, cake_consistency_t level,
                     cake_done_fn fn, void *arg)
{
    const documents_t documents = {.edits = edit, .count = 1};
    return write_documents(store, keyspace, &documents, &(terms_t){.level = level}, fn, arg);
}

int cake_store_put_async(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value, size_t len,
                         cake_consistency_t level, cake_done_fn fn, void *arg)
{
    return write_one(store, keyspace, &(cake_edit_t){.key = key, .value = value, .len = len}, level, fn, arg);
}

int cake_store_del_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level,
                         cake_done_fn fn, void *arg)
{
    return write_one(store, keyspace, &(cake_edit_t){.key = key, .is_delete = true}, level, fn, arg);
}

int cake_store_put_if_async(cake_store_t *store, const char *keyspace, cake_key_t key, const void *value, size_t len,
                            cake_hlc_t expected, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    const cake_edit_t edit = {.key = key, .value = value, .len = len, .has_condition = true, .expected = expected};
    return write_one(store, keyspace, &edit, level, fn, arg);
}

int cake_store_del_if_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_hlc_t expected,
                            cake_consistency_t level, cake_done_fn fn, void *arg)
{
    const cake_edit_t edit = {.key = key, .is_delete = true, .has_condition = true, .expected = expected};
    return write_one(store, keyspace, &edit, level, fn, arg);
}
