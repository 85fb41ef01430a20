/* Reading: from this node's own storage, on the caller's thread where the storage allows it. */
#include "store/reading/read.h"

#include <stdio.h>

#include "storage/storage.h"
#include "store/common/router.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/documents/wipe.h"
#include "store/reading/barrier.h"
#include "store/store.h"
#include "store/writing/write.h"

typedef struct {
    cake_work_t work;
    cake_post_t post;
    cake_store_t *store;
    cake_done_fn done;
    void *arg;
    int err;
    cake_doc_t **docs;
    bool tells_wipes;
    size_t count, size;           /* size: of the block */
    cake_slice_t keyspace, *keys; /* behind the struct */
} read_t;

static int check(const cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count)
{
    if (store == NULL || (keys == NULL && count > 0) || keyspace == NULL ||
        !cake__is_name(cake__slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX))
        return CAKE_EINVAL;
    if (count > CAKE__MANY_MAX)
        return CAKE_ETOOBIG;
    for (size_t i = 0; i < count; i++) {
        if (keys[i].len == 0 || keys[i].len > CAKE_KEY_MAX)
            return CAKE_EINVAL;
    }
    return 0;
}

static void count_reads(cake_store_t *store, size_t count)
{
    __atomic_fetch_add(&store->reading->count, count, __ATOMIC_RELAXED);
}

/* Until a node has caught up for the first time, what is not here may be in the cluster all the same. Asked before a
 * read begins, as the node may catch up meanwhile. Any thread. */
static bool lacks_data(const cake_store_t *store)
{
    return __atomic_load_n(&store->lacks_data, __ATOMIC_ACQUIRE);
}

/* What a read returns that has ended with err. */
static int err_of(bool lacked_data, int err, bool is_missing)
{
    return lacked_data && is_missing && (err == 0 || err == CAKE_ENOTFOUND) ? CAKE_ENOTJOINED : err;
}

/* Whether this thread may read the storage itself: on the loop only if the storage never blocks. */
static bool may_read_here(const cake_store_t *store)
{
    bool is_on_loop = store->env->ops->on_loop(store->env);
    return store->reads_anywhere && (store->is_inline || !is_on_loop);
}

/* Rows come in the order of ids, without those that are not there. */
typedef struct {
    const cake_store_t *store;
    cake_hlc_t cleared_below;
    bool tells_wipes;
    const cake_id_t *ids;
    cake_doc_t **docs;
    size_t count, at;
} fetch_t;

static bool is_hidden(const cake_store_t *store, cake_hlc_t cleared_below, bool tells_wipes, uint64_t as_of_ms,
                      const cake_row_t *row)
{
    const cake__value_t value = cake__row_value(row);
    const cake_record_t record = cake__row_record(row);
    if (cake__version_hlc(&record) < cleared_below)
        return true;
    return cake__is_wipe(&value) || cake__lease_of(&value) != 0
               ? !tells_wipes
               : value.expires && cake__was_over(store, cake__value_expires_ms(&value), as_of_ms);
}

static int on_row(void *arg, const cake_row_t *row)
{
    fetch_t *fetch = arg;
    while (fetch->at < fetch->count && memcmp(fetch->ids[fetch->at].bytes, row->id.bytes, sizeof row->id.bytes) != 0)
        fetch->at++;
    if (fetch->at == fetch->count)
        return CAKE_ECORRUPT;
    cake_doc_t **doc = &fetch->docs[fetch->at++];
    if (row->is_tombstone || is_hidden(fetch->store, fetch->cleared_below, fetch->tells_wipes, 0, row))
        return 0;
    *doc = cake_doc_new(NULL, row->key, row->value, row->hlc, row->dot);
    return *doc != NULL ? 0 : CAKE_ENOMEM;
}

static int read_doc(const cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms,
                    cake_doc_t **doc)
{
    bool lacked_data = lacks_data(store);
    cake_hlc_t cleared_below = cake__cleared_below(store, keyspace);
    int err = store->storage->ops->get(store->storage, keyspace, key, doc);
    if (err == 0 &&
        (cake_doc_timestamp(*doc) < cleared_below || cake__was_over(store, cake_doc_expires(*doc), as_of_ms))) {
        cake_doc_free(*doc);
        *doc = NULL;
        err = CAKE_ENOTFOUND;
    }
    return err_of(lacked_data, err, *doc == NULL);
}

/* Several documents are read by one call of the storage: so they are of one instant, and of a batch all or nothing is
 * there. */
static int read_docs(const cake_store_t *store, cake_slice_t keyspace, const cake_slice_t *keys, size_t count,
                     bool tells_wipes, cake_doc_t **docs)
{
    if (count == 1 && !tells_wipes)
        return read_doc(store, keyspace, keys[0], 0, docs);
    cake_storage_t *storage = store->storage;
    bool lacked_data = lacks_data(store);
    cake_hlc_t cleared_below = cake__cleared_below(store, keyspace);
    cake_id_t *ids = cake__malloc(store->alloc, count * sizeof *ids);
    int err = ids == NULL ? CAKE_ENOMEM : 0;
    cake__key_hasher_t hasher = {0};
    for (size_t i = 0; i < count && err == 0; i++)
        err = cake__stored_key_id(store, &hasher, keyspace, keys[i], &ids[i]);
    cake__key_hasher_free(&hasher);
    fetch_t fetch = {.store = store,
                     .cleared_below = cleared_below,
                     .tells_wipes = tells_wipes,
                     .ids = ids,
                     .docs = docs,
                     .count = count};
    if (err == 0)
        err = storage->ops->fetch(storage, keyspace, ids, count, on_row, &fetch);
    cake__free(store->alloc, ids);
    size_t there = 0;
    for (size_t i = 0; i < count; i++)
        there += docs[i] != NULL;
    err = err_of(lacked_data, err, there < count);
    for (size_t i = 0; i < count && err != 0; i++) {
        cake_doc_free(docs[i]);
        docs[i] = NULL;
    }
    return err;
}

/* ---- asynchronous -------------------------------------------------------------------------------------------------*/

static void run_read(void *arg)
{
    read_t *read = arg;
    read->err = read_docs(read->store, read->keyspace, read->keys, read->count, read->tells_wipes, read->docs);
}

static void end_read(void *arg)
{
    read_t *read = arg;
    cake_store_t *store = read->store;
    bool is_missing = read->err == 0 && read->count == 1 && read->docs[0] == NULL;
    cake_result_t result = {
        .err = is_missing ? CAKE_ENOTFOUND : read->err, .docs = read->docs, .doc_count = read->count};
    if (result.err == 0 && read->docs[0] != NULL)
        result.timestamp = cake_doc_timestamp(read->docs[0]);
    result.message = cake_strerror(result.err);
    read->done(&result, read->arg);
    __atomic_fetch_sub(&store->reading->bytes, read->size, __ATOMIC_RELAXED);
    cake__free(store->alloc, read);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

static void on_read_posted(void *arg)
{
    read_t *read = arg;
    cake_store_t *store = read->store;
    store->lanes->reads_running++;
    cake__store_leave(store);
    if (cake__store_is_stopping(store)) {
        read->err = CAKE_ECLOSED;
        end_read(read);
        return;
    }
    read->work = (cake_work_t){.run = run_read, .done = end_read, .arg = read};
    cake__store_read(store, read->keyspace, &read->work);
}

static int post_read(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count, bool tells_wipes,
                     cake_done_fn fn, void *arg)
{
    cake_slice_t name = cake__slice_str(keyspace);
    size_t bytes = name.len;
    for (size_t i = 0; i < count; i++)
        bytes += keys[i].len;
    size_t size = sizeof(read_t) + count * (sizeof(cake_slice_t) + sizeof(cake_doc_t *)) + bytes;
    int err;
    read_t *read = cake__call_new(store, &store->reading->bytes, size, &err);
    if (read == NULL)
        return err;
    memset(read, 0, size);
    read->size = size;
    read->store = store;
    read->done = fn;
    read->arg = arg;
    read->count = count;
    read->tells_wipes = tells_wipes;
    read->keys = (cake_slice_t *)(read + 1);
    read->docs = (cake_doc_t **)(read->keys + count);
    uint8_t *at = (uint8_t *)(read->docs + count);
    memcpy(at, name.data, name.len);
    read->keyspace = cake__slice(at, name.len);
    at += name.len;
    for (size_t i = 0; i < count; i++) {
        cake_slice_t key = cake_key_slice(&keys[i]);
        memcpy(at, key.data, key.len);
        read->keys[i] = cake__slice(at, key.len);
        at += key.len;
    }
    count_reads(store, count);
    read->post = (cake_post_t){.fn = on_read_posted, .arg = read};
    store->env->ops->post(store->env, &read->post);
    return 0;
}

static int read_many_async(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                           bool tells_wipes, cake_done_fn fn, void *arg)
{
    int err = count == 0 || fn == NULL ? CAKE_EINVAL : check(store, keyspace, keys, count);
    if (err == 0)
        err = cake__store_enter(store);
    if (err != 0)
        return err;
    struct cake__sharded *sharded = cake__router_find(store, cake__slice_str(keyspace));
    const cake__keyed_call_t call = {.kind = CAKE__FORWARD_GET, .keys = keys, .count = count, .done = fn, .arg = arg};
    err = sharded != NULL ? store->router->call_keys(sharded, &call)
                          : post_read(store, keyspace, keys, count, tells_wipes, fn, arg);
    if (err != 0 || sharded != NULL)
        cake__store_leave(store); /* else on_read_posted does */
    return err;
}

int cake_store_get_many_async(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                              cake_done_fn fn, void *arg)
{
    return read_many_async(store, keyspace, keys, count, false, fn, arg);
}

int cake_store_get_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_done_fn fn, void *arg)
{
    return cake_store_get_many_async(store, keyspace, &key, 1, fn, arg);
}

/* ---- blocking -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_store_t *store;
    cake_gate_t gate;
    int err;
    cake_doc_t **docs;
} waiting_t;

static void on_waited(const cake_result_t *result, void *arg)
{
    waiting_t *waiting = arg;
    waiting->err = result->err;
    for (size_t i = 0; i < result->doc_count; i++)
        waiting->docs[i] = result->docs[i];
    if (cake__has_sharded_keyspaces(waiting->store))
        cake__store_note_failure(waiting->store, result);
    waiting->store->env->ops->gate_open(waiting->store->env, &waiting->gate);
}

static int read_elsewhere(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                          bool tells_wipes, cake_doc_t **docs)
{
    cake_env_t *env = store->env;
    waiting_t waiting = {.store = store, .docs = docs};
    if (env->ops->on_loop(env))
        return CAKE_EDEADLK;
    env->ops->gate_init(env, &waiting.gate);
    int err = read_many_async(store, keyspace, keys, count, tells_wipes, on_waited, &waiting);
    if (err == 0)
        env->ops->gate_wait(env, &waiting.gate);
    env->ops->gate_destroy(env, &waiting.gate);
    return err != 0 ? err : waiting.err;
}

/* The event loop thread gets CAKE_EDEADLK for every key, so that a program does not work only by luck of placement. */
static int get_sharded(cake_store_t *store, const char *keyspace, struct cake__sharded *sharded, cake_key_t key,
                       cake_doc_t **doc)
{
    const cake_slice_t slice = cake_key_slice(&key);
    cake_slice_t name;
    const bool may_read = may_read_here(store) && !store->env->ops->on_loop(store->env);
    struct cake__store_shard *shard = may_read ? store->router->pin_key(sharded, slice, &name) : NULL;
    if (shard == NULL)
        return read_elsewhere(store, keyspace, &key, 1, false, doc);
    count_reads(store, 1);
    const int err = read_doc(store, name, slice, 0, doc);
    store->router->unpin(shard);
    return err;
}

static struct cake__sharded *find_sharded(const cake_store_t *store, const char *keyspace)
{
    return cake__has_sharded_keyspaces(store) ? store->router->find(store, cake__slice_str(keyspace)) : NULL;
}

int cake_store_get(cake_store_t *store, const char *keyspace, cake_key_t key, cake_doc_t **doc)
{
    if (doc == NULL)
        return CAKE_EINVAL;
    *doc = NULL;
    int err = check(store, keyspace, &key, 1);
    if (err == 0)
        err = cake__store_enter(store);
    if (err != 0)
        return err;
    struct cake__sharded *sharded = find_sharded(store, keyspace);
    if (sharded != NULL) {
        err = get_sharded(store, keyspace, sharded, key, doc);
    } else if (may_read_here(store)) {
        const cake_slice_t slice = cake_key_slice(&key);
        count_reads(store, 1);
        err = read_docs(store, cake__slice_str(keyspace), &slice, 1, false, doc);
    } else {
        err = read_elsewhere(store, keyspace, &key, 1, false, doc);
    }
    cake__store_leave(store);
    return err;
}

static int read_many_here(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                          bool tells_wipes, cake_doc_t **docs)
{
    count_reads(store, count);
    cake_slice_t *slices = cake__malloc(store->alloc, count * sizeof *slices);
    if (slices == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < count; i++)
        slices[i] = cake_key_slice(&keys[i]);
    int err = read_docs(store, cake__slice_str(keyspace), slices, count, tells_wipes, docs);
    cake__free(store->alloc, slices);
    return err;
}

static int read_many(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count, bool tells_wipes,
                     cake_doc_t **docs)
{
    if (docs == NULL && count > 0)
        return CAKE_EINVAL;
    for (size_t i = 0; i < count; i++)
        docs[i] = NULL;
    int err = check(store, keyspace, keys, count);
    if (err == 0 && count > 0)
        err = cake__store_enter(store);
    if (err != 0 || count == 0)
        return err;
    err = may_read_here(store) && find_sharded(store, keyspace) == NULL
              ? read_many_here(store, keyspace, keys, count, tells_wipes, docs)
              : read_elsewhere(store, keyspace, keys, count, tells_wipes, docs);
    cake__store_leave(store);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

int cake_store_get_many(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                        cake_doc_t **docs)
{
    return read_many(store, keyspace, keys, count, false, docs);
}

int cake__store_get_with_wipes(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                               cake_doc_t **docs)
{
    return read_many(store, keyspace, keys, count, true, docs);
}

int cake__store_get_in_work(cake_store_t *store, const char *keyspace, const cake_key_t *keys, size_t count,
                            cake_doc_t **docs)
{
    memset(docs, 0, count * sizeof(cake_doc_t *));
    return read_many_here(store, keyspace, keys, count, true, docs);
}

bool cake__is_wipe_or_lease(cake_slice_t key)
{
    uint8_t kind = cake__may_be_collected(key) ? ((const uint8_t *)key.data)[1] : 0;
    return kind == CAKE__WIPE_KIND || kind == CAKE__LEASE_KIND;
}

int cake__store_get_one(cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms,
                        cake_doc_t **doc)
{
    *doc = NULL;
    count_reads(store, 1);
    int err = cake__is_wipe_or_lease(key) ? read_docs(store, keyspace, &key, 1, true, doc)
                                          : read_doc(store, keyspace, key, as_of_ms, doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

int cake__store_peek(cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms, cake_row_t *out)
{
    count_reads(store, 1);
    if (cake__memory_peek(store->storage, keyspace, key, out) &&
        !is_hidden(store, cake__cleared_below(store, keyspace), true, as_of_ms, out))
        return 0;
    return err_of(lacks_data(store), CAKE_ENOTFOUND, true);
}

typedef struct {
    const cake_store_t *store;
    cake_hlc_t cleared_below;
    uint64_t as_of_ms;
    cake__visit_fn fn;
    void *arg;
    bool is_found;
} visit_t;

static int visit_row(void *arg, const cake_row_t *row)
{
    visit_t *visit = arg;
    const cake__value_t value = cake__row_value(row);
    visit->is_found = !row->is_tombstone && !is_hidden(visit->store, visit->cleared_below, false, visit->as_of_ms, row);
    if (visit->is_found)
        visit->fn(visit->arg, cake__value_plain(&value), cake__value_expires_ms(&value));
    return 0;
}

int cake__store_visit(cake_store_t *store, cake_slice_t keyspace, cake_slice_t key, uint64_t as_of_ms,
                      cake__visit_fn fn, void *arg)
{
    const bool lacked_data = lacks_data(store);
    visit_t visit = {store, cake__cleared_below(store, keyspace), as_of_ms, fn, arg, false};
    cake_id_t id;
    count_reads(store, 1);
    cake__key_hasher_t hasher = {0};
    int err = cake__stored_key_id(store, &hasher, keyspace, key, &id);
    cake__key_hasher_free(&hasher);
    if (err == 0)
        err = store->storage->ops->fetch(store->storage, keyspace, &id, 1, visit_row, &visit);
    return err_of(lacked_data, err == 0 && !visit.is_found ? CAKE_ENOTFOUND : err, !visit.is_found);
}

/* ---- scans --------------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_work_t work;
    cake_post_t post;
    cake_store_t *store;
    cake_slice_t keyspace;
    cake_hlc_t cleared_below;
    uint64_t as_of_ms;
    cake_scan_t range; /* what is left of it */
    bool tells_wipes;
    cake_doc_fn fn;
    cake_row_fn row_fn; /* If this is set, it is called instead of fn. */
    void *arg;
    int err;
    cake_gate_t gate;
    size_t hidden, told;                       /* by the present call of the storage */
    size_t left;                               /* how many may still be told; 0: any number */
    bool lacks_deadline, is_full, was_stopped; /* was_stopped: by one of the others */
    uint8_t last[CAKE_KEY_MAX];                /* key */
    size_t last_len;
    uint8_t after[CAKE_KEY_MAX]; /* of the range: the storage looks at that while `last` changes */
    cake__dead_scan_t *dead;
} scan_t;

/* A lease is hidden from some scans, but it is not dead. */
static void note_hidden(const scan_t *scan, const cake_row_t *row)
{
    const cake__value_t value = cake__row_value(row);
    const cake_record_t record = cake__row_record(row);
    if (cake__version_hlc(&record) < scan->cleared_below)
        cake__dead_scan_note_dead(scan->dead, row->key, (cake__dead_if_t){0});
    else if (cake__is_wipe(&value))
        cake__dead_scan_note_dead(scan->dead, row->key, (cake__dead_if_t){.hides_wipes = true});
    else if (cake__lease_of(&value) == 0)
        cake__dead_scan_note_dead(scan->dead, row->key,
                                  (cake__dead_if_t){.expires_ms = cake__value_expires_ms(&value)});
    else
        cake__dead_scan_note_live(scan->dead);
}

static int on_scanned(void *arg, const cake_row_t *row)
{
    scan_t *scan = arg;
    if (row->is_tombstone && !scan->is_full) {
        cake__dead_scan_note_dead(scan->dead, row->key, (cake__dead_if_t){0});
        return 0;
    }
    bool expires = (row->dot.seq & CAKE__SEQ_EXPIRES) != 0;
    scan->lacks_deadline = scan->range.keys_only && expires && row->value.len < CAKE__DEADLINE_BYTES;
    scan->was_stopped = scan->lacks_deadline || scan->is_full;
    if (scan->was_stopped)
        return CAKE_EBUSY;
    if (scan->range.keys_only || scan->left != 0) {
        memcpy(scan->last, row->key.data, row->key.len);
        scan->last_len = row->key.len;
    }
    if (is_hidden(scan->store, scan->cleared_below, scan->tells_wipes, scan->as_of_ms, row)) {
        scan->hidden++;
        note_hidden(scan, row);
        return 0;
    }
    cake__dead_scan_note_live(scan->dead);
    scan->is_full = ++scan->told == scan->left;
    if (scan->row_fn != NULL)
        return scan->row_fn(scan->arg, row);
    cake_doc_t *doc = cake_doc_new(NULL, row->key, row->value, row->hlc, row->dot);
    if (doc == NULL)
        return CAKE_ENOMEM;
    int err = scan->fn(scan->arg, doc);
    cake_doc_free(doc);
    return err;
}

/* The storage counts what is hidden, and may leave out values, which begin with the deadlines. Then the scan goes on
 * behind the last key, to the end or until enough is told: far more may be hidden than shown, as after a drop. True: it
 * has to. */
static bool scan_on(scan_t *scan)
{
    size_t limit = scan->range.limit;
    scan->hidden = scan->told = 0;
    scan->lacks_deadline = scan->was_stopped = false;
    scan->err = cake__dead_scan_run(scan->dead, &scan->range, on_scanned, scan);
    if (scan->was_stopped)
        scan->err = 0;
    scan->range.keys_only &= !scan->lacks_deadline;
    scan->left -= scan->left == 0 ? 0 : scan->told;
    if (scan->last_len > 0)
        scan->range.after = cake__slice(memcpy(scan->after, scan->last, scan->last_len), scan->last_len);
    bool is_short = limit != 0 && scan->hidden > 0 && scan->hidden + scan->told == limit;
    scan->range.limit = 0;
    return scan->err == 0 && !scan->is_full && (scan->lacks_deadline || is_short);
}

static void run_scan(void *arg)
{
    scan_t *scan = arg;
    cake__dead_scan_t dead;
    scan->dead = &dead;
    cake__dead_scan_begin(&dead, scan->store, scan->keyspace, scan->as_of_ms, !scan->tells_wipes);
    scan->err = lacks_data(scan->store) ? CAKE_ENOTJOINED : 0; /* it would be a part that looks like the whole */
    scan->cleared_below = dead.cleared_below;
    scan->left = scan->range.limit;
    while (scan->err == 0 && scan_on(scan))
        ;
    cake__dead_scan_end(&dead);
    scan->dead = NULL;
}

static void end_scan(void *arg)
{
    scan_t *scan = arg;
    cake_store_t *store = scan->store;
    store->lanes->reads_running--;
    /* the scan belongs to the waiting thread, and may be gone now */
    store->env->ops->gate_open(store->env, &scan->gate);
    cake__store_check_stopped(store);
}

static void on_scan_posted(void *arg)
{
    scan_t *scan = arg;
    cake_store_t *store = scan->store;
    store->lanes->reads_running++;
    if (cake__store_is_stopping(store)) {
        scan->err = CAKE_ECLOSED;
        end_scan(scan);
        return;
    }
    scan->work = (cake_work_t){.run = run_scan, .done = end_scan, .arg = scan};
    cake__store_read(store, scan->keyspace, &scan->work);
}

static int scan_elsewhere(scan_t *scan)
{
    cake_env_t *env = scan->store->env;
    if (env->ops->on_loop(env))
        return CAKE_EDEADLK;
    env->ops->gate_init(env, &scan->gate);
    scan->post = (cake_post_t){.fn = on_scan_posted, .arg = scan};
    env->ops->post(env, &scan->post);
    env->ops->gate_wait(env, &scan->gate);
    env->ops->gate_destroy(env, &scan->gate);
    return scan->err;
}

int cake__store_scan(cake_store_t *store, const char *keyspace, const cake_scan_t *range, uint64_t as_of_ms,
                     cake_doc_fn fn, void *arg)
{
    scan_t scan = {.store = store,
                   .keyspace = cake__slice_str(keyspace),
                   .range = *range,
                   .as_of_ms = as_of_ms,
                   .tells_wipes = true,
                   .fn = fn,
                   .arg = arg};
    run_scan(&scan);
    return scan.err;
}

int cake__store_scan_rows(cake_store_t *store, cake_slice_t keyspace, const cake_scan_t *range, uint64_t as_of_ms,
                          cake_row_fn fn, void *arg)
{
    scan_t scan = {.store = store,
                   .keyspace = keyspace,
                   .range = *range,
                   .as_of_ms = as_of_ms,
                   .tells_wipes = true,
                   .row_fn = fn,
                   .arg = arg};
    run_scan(&scan);
    return scan.err;
}

int cake__store_scan_visible(cake_store_t *store, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                             void *arg)
{
    scan_t scan = {.store = store, .keyspace = keyspace, .range = *range, .row_fn = fn, .arg = arg};
    run_scan(&scan);
    return scan.err;
}

static bool is_there(cake_slice_t slice)
{
    return slice.data != NULL || slice.len == 0;
}

static int scan_anywhere(scan_t *scan)
{
    if (!may_read_here(scan->store))
        return scan_elsewhere(scan);
    run_scan(scan);
    return scan->err;
}

int cake__store_scan_copy(cake_store_t *store, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                          void *arg)
{
    scan_t scan = {.store = store, .keyspace = keyspace, .range = *range, .row_fn = fn, .arg = arg};
    return scan_anywhere(&scan);
}

static int scan_unsharded(cake_store_t *store, const char *keyspace, const cake_scan_t *range, cake_doc_fn fn,
                          void *arg)
{
    scan_t scan = {.store = store, .keyspace = cake__slice_str(keyspace), .range = *range, .fn = fn, .arg = arg};
    return scan_anywhere(&scan);
}

int cake_store_scan_at(cake_store_t *store, const char *keyspace, const cake_scan_t *range, cake_consistency_t level,
                       cake_doc_fn fn, void *arg, char *why, size_t why_size)
{
    static const cake_scan_t everything = {0};
    char text[CAKE__SHARD_TEXT_MAX];
    text[0] = '\0';
    range = range == NULL ? &everything : range;
    bool is_whole =
        fn != NULL && is_there(range->prefix) && is_there(range->after) && cake_consistency_name(level) != NULL;
    int err = is_whole ? check(store, keyspace, NULL, 0) : CAKE_EINVAL;
    if (err == 0)
        err = cake__store_enter(store);
    if (err == 0) {
        struct cake__sharded *sharded = find_sharded(store, keyspace);
        if (sharded != NULL)
            err = store->router->scan(sharded, range, level, fn, arg, text);
        else if ((err = cake__read_barrier_wait(store, cake__slice_str(keyspace), level, text)) == 0)
            err = scan_unsharded(store, keyspace, range, fn, arg);
        if (sharded != NULL && text[0] != '\0')
            cake__store_note_failure(store, &(cake_result_t){.err = err, .message = text});
        cake__store_leave(store);
    }
    if (why != NULL && why_size > 0)
        (void)snprintf(why, why_size, "%s", text);
    return err;
}

int cake_store_scan_explained(cake_store_t *store, const char *keyspace, const cake_scan_t *range, cake_doc_fn fn,
                              void *arg, char *why, size_t why_size)
{
    return cake_store_scan_at(store, keyspace, range, CAKE_NONE, fn, arg, why, why_size);
}

int cake_store_scan(cake_store_t *store, const char *keyspace, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    return cake_store_scan_explained(store, keyspace, range, fn, arg, NULL, 0);
}
