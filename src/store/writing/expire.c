/* Changing the deadline of a document: it is read, and written again in the place of its version. If it has changed in
 * between, all that begins anew. If it has not, the storage has another write than the one that this node knows, and it
 * would begin anew for ever. */
#include "store/common/router.h"
#include "store/documents/keyspace.h"
#include "store/store.h"
#include "store/writing/write.h"

typedef struct {
    cake_store_t *store;
    uint64_t ttl_ms, deadline_ns;
    cake_write_options_t options;
    cake_hlc_t stamp_limit;
    cake_done_fn done;
    void *arg;
    size_t size;
    cake_key_t key; /* its bytes, and then the name of the keyspace, are behind the struct */
    const char *keyspace;
    cake_dot_t found; /* what was read last */
} expire_t;

static void free_expire(expire_t *expire)
{
    __atomic_fetch_sub(&expire->store->writing->bytes, expire->size, __ATOMIC_RELAXED);
    cake__free(expire->store->alloc, expire);
}

static void end(expire_t *expire, const cake_result_t *result)
{
    expire->done(result, expire->arg);
    free_expire(expire);
}

static void fail(expire_t *expire, int err)
{
    end(expire, &(cake_result_t){.err = err, .message = cake_strerror(err)});
}

static void on_read(const cake_result_t *result, void *arg);

static void on_written(const cake_result_t *result, void *arg)
{
    expire_t *expire = arg;
    int err = result->err;
    if (err == CAKE_ECONFLICT) {
        err = cake__now_ns(expire->store->env) >= expire->deadline_ns
                  ? CAKE_EBUSY
                  : cake_store_get_async(expire->store, expire->keyspace, expire->key, on_read, expire);
        if (err != 0)
            fail(expire, err);
        return;
    }
    end(expire, result);
}

static void on_read(const cake_result_t *result, void *arg)
{
    expire_t *expire = arg;
    if (result->err != 0) {
        fail(expire, result->err);
        return;
    }
    cake_doc_t *doc = result->docs[0];
    if (cake_clock_last(&expire->store->node->clock) >= expire->stamp_limit) {
        cake_doc_free(doc);
        end(expire, &(cake_result_t){.err = CAKE_ECONFLICT, .conflict = CAKE__STALE_READS, .message = ""});
        return;
    }
    bool has_changed = !cake__dot_equal(cake_doc_dot(doc), expire->found);
    expire->found = cake_doc_dot(doc);
    int err = !has_changed ? CAKE_ECORRUPT
                           : cake__extend_async(expire->store, expire->keyspace, doc, expire->ttl_ms, &expire->options,
                                                on_written, expire);
    cake_doc_free(doc);
    if (err != 0)
        fail(expire, err);
}

static int begin(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                 const cake_write_options_t *options, cake_hlc_t stamp_limit, cake_done_fn fn, void *arg)
{
    const cake_slice_t bytes = cake_key_slice(&key);
    size_t name_size = strlen(keyspace) + 1, size = sizeof(expire_t) + key.len + name_size;
    int err = 0;
    expire_t *expire = cake__call_new(store, &store->writing->bytes, size, &err);
    if (expire == NULL)
        return err;
    uint8_t *at = (uint8_t *)(expire + 1);
    *expire = (expire_t){.store = store,
                         .ttl_ms = ttl_ms,
                         .options = *options,
                         .stamp_limit = stamp_limit,
                         .done = fn,
                         .arg = arg,
                         .size = size,
                         .key = cake_key_bytes(at, key.len),
                         .keyspace = (const char *)at + key.len};
    memcpy(at, bytes.data, key.len);
    memcpy(at + key.len, keyspace, name_size);
    expire->deadline_ns =
        cake__deadline_ns(store->env, options->timeout_ms != 0 ? options->timeout_ms : store->options.timeout_ms);
    err = cake_store_get_async(store, keyspace, key, on_read, expire);
    if (err != 0)
        free_expire(expire);
    return err;
}

int cake__expire_async(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                       const cake_write_options_t *options, cake_hlc_t stamp_limit, cake_done_fn fn, void *arg)
{
    cake_write_options_t chosen = CAKE_WRITE_OPTIONS_INIT;
    int err = options == NULL ? 0 : cake__options_copy(&chosen, sizeof chosen, options);
    if (err != 0)
        return err;
    if (store == NULL || keyspace == NULL || fn == NULL || key.len == 0 || key.len > CAKE_KEY_MAX ||
        ttl_ms > CAKE_TTL_MAX_MS || cake_consistency_name(chosen.level) == NULL)
        return CAKE_EINVAL;
    err = cake__store_enter(store);
    if (err != 0)
        return err;
    struct cake__sharded *sharded = cake__router_find(store, cake__slice_str(keyspace));
    const cake__keyed_call_t call = {CAKE__FORWARD_EXPIRE, &key, 1, chosen.level, chosen.timeout_ms, ttl_ms, fn, arg};
    err = sharded != NULL ? store->router->call_keys(sharded, &call)
                          : begin(store, keyspace, key, ttl_ms, &chosen, stamp_limit, fn, arg);
    cake__store_leave(store);
    return err;
}

int cake_store_expire_async(cake_store_t *store, const char *keyspace, cake_key_t key, uint64_t ttl_ms,
                            const cake_write_options_t *options, cake_done_fn fn, void *arg)
{
    return cake__expire_async(store, keyspace, key, ttl_ms, options, UINT64_MAX, fn, arg);
}
