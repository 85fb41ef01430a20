/* Opens and closes a handle, and finds the keys of the application among the records of the data types. */
#include "types/api/handle.h"

#include <inttypes.h>
#include <stdio.h>

#include "store/documents/keyspace.h"
#include "store/reading/barrier.h"
#include "store/reading/read.h"
#include "types/api/service.h"
#include "types/engine/elements.h"
#include "types/engine/reclaimer.h"

#define CALLERS_MS 1u

cake__key_kind_t cake__key_kind_of(cake_kind_t kind)
{
    static const cake__key_kind_t kinds[] = {[CAKE_COUNTER] = CAKE__KEY_STRING,
                                             [CAKE_MAP] = CAKE__KEY_HASH,
                                             [CAKE_SET] = CAKE__KEY_SET,
                                             [CAKE_SORTED] = CAKE__KEY_SORTED,
                                             [CAKE_LIST] = CAKE__KEY_LIST};
    return (size_t)kind < CAKE_COUNT_OF(kinds) ? kinds[kind] : CAKE__KEY_NONE;
}

int cake__types_begin_read(cake_types_t *types, cake__txn_t *txn)
{
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    if (types->read_level != CAKE_NONE && cake__types_sharded(types) == NULL)
        err = cake__read_barrier_wait(types->store, types->db.name, types->read_level, NULL);
    if (err == 0)
        cake__txn_open_foreign(txn, &types->db);
    else
        cake__callers_leave(&types->callers);
    return err;
}

int cake__types_end_read(cake_types_t *types, cake__txn_t *txn, int err)
{
    int txn_err = cake__txn_close(txn);
    cake__callers_leave(&types->callers);
    return txn_err != 0 ? txn_err : err;
}

/* A key that has had several types since before it was served to Redis clients stays writable. */
bool cake__call_fits_key(cake__call_t *call, cake__txn_t *txn)
{
    cake__parts_t parts;
    if (!cake__reclaimer_has_one_type_per_key(txn->db->reclaimer) ||
        (cake__parts_find(txn, call->kind, call->key, &parts) && call->kind != CAKE__KEY_STRING &&
         cake__elements_exist(&parts)) ||
        cake__key_fits(txn, call->key, call->kind))
        return true;
    call->result = (cake_result_t){.err = CAKE_EINVAL,
                                   .message = "the key holds a value of another type, and a key of a Redis database "
                                              "has only one type: delete the key first"};
    return false;
}

/* ---- application keys that begin with 0xFF ------------------------------------------------------------------------*/

/* Stores the kind of the record in *arg. */
static int stop_at_application_key(void *arg, const cake_doc_t *doc)
{
    const cake_slice_t record = cake_doc_key(doc);
    const char kind = record.len < 2 ? 0 : ((const char *)record.data)[1];
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    cake_slice_t rest;
    bool is_ours = kind != 0 && strchr(CAKE__RECORD_KINDS, kind) != NULL &&
                   cake__record_parse((uint8_t)kind, record, key, &len, &rest) &&
                   (kind != CAKE__RECORD_SHARE || rest.len == sizeof(uint64_t));
    *(uint8_t *)arg = (uint8_t)kind;
    return is_ours ? 0 : CAKE_ECONFLICT;
}

/* The function examines the first key that begins with 0xFF, and the first key after each kind of our records that
 * the keyspace has. A keyspace without such keys therefore needs only one scan. */
int cake_types_allowed(cake_store_t *store, const char *keyspace)
{
    uint8_t behind[CAKE_KEY_MAX];
    memset(behind, CAKE__RECORD_MARK, sizeof behind);
    cake_scan_t range = {.prefix = cake__slice(behind, 1), .limit = 1, .keys_only = true};
    for (;;) {
        uint8_t kind = 0;
        const int err = cake_store_scan(store, keyspace, &range, stop_at_application_key, &kind);
        if (err != 0 || kind == 0)
            return err;
        behind[1] = kind;
        range.after = cake__slice(behind, sizeof behind);
    }
}

/* ---- opening and closing ------------------------------------------------------------------------------------------*/

static void assume(cake_types_t *types, unsigned has)
{
    if ((__atomic_load_n(&types->db.assumed, __ATOMIC_RELAXED) & has) != has)
        __atomic_fetch_or(&types->db.assumed, has, __ATOMIC_RELAXED);
}

/* Once the keyspace is sharded, a watch would bring the changes of all shards to this node. */
static void on_change(void *arg, const cake_change_t *change)
{
    cake_types_t *types = arg;
    if (cake__types_sharded(types) != NULL) {
        cake_watch_stop(types->watch);
        types->watch = NULL;
    }
    if (types->watch == NULL || !cake__may_be_collected(change->key))
        return;
    if (cake__is_wipe_or_lease(change->key))
        assume(types, CAKE__HAS_ANY_LIFE);
    else if (cake__is_element_share(change->key))
        assume(types, CAKE__HAS_SUMS);
    if (((const uint8_t *)change->key.data)[1] == CAKE__LEASE_KIND)
        __atomic_store_n(&types->has_leases, true, __ATOMIC_RELAXED);
    cake__db_changed(&types->db, change, types->queue.is_reading ? CAKE__CHANGED_DURING_READ : 0);
}

void cake__types_free(cake_types_t *types)
{
    cake_watch_stop(types->watch);
    cake__queue_free(&types->queue);
    cake__db_free(&types->db);
    cake__free(types->alloc, types);
}

static int attach(cake_types_t *types)
{
    const cake__held_t *keyspace = cake__keyspace_get(types->store, types->db.name);
    if (keyspace != NULL) {
        types->has_leases = keyspace->has_deadlines;
        assume(types, (keyspace->has_sums ? CAKE__HAS_SUMS : 0) | (keyspace->has_deadlines ? CAKE__HAS_ANY_LIFE : 0));
    }
    int err = cake__reclaimer_attach(&types->db, false);
    if (err == 0 && cake__types_sharded(types) == NULL)
        err = cake_store_watch(types->store, types->db.keyspace, on_change, types, &types->watch);
    if (err != 0 && types->db.reclaimer != NULL)
        cake__reclaimer_detach(&types->db);
    return err;
}

static int start_types(cake_node_t *node, void *arg)
{
    cake_types_t *types = arg;
    int err = cake__types_serve(types->store);
    if (err == 0)
        err = attach(types);
    if (err == 0)
        cake__store_lend(types->store);
    return err;
}

/* No event reports that the last caller has left, so the function polls. */
static void finish_closing(void *arg)
{
    cake_types_t *types = arg;
    cake_event_fn closed = types->closed;
    void *closed_arg = types->closed_arg;
    if (!cake__callers_shut(&types->callers) || !cake__queue_is_idle(&types->queue)) {
        cake__timer_arm_ms(types->store->env, &types->timer, CALLERS_MS);
        return;
    }
    cake__store_take_back(types->store);
    cake__types_free(types);
    closed(closed_arg);
}

static void stop_types(cake_node_t *node, void *arg, cake_event_fn closed, void *closed_arg)
{
    cake_types_t *types = arg;
    types->closed = closed;
    types->closed_arg = closed_arg;
    types->timer = CAKE_TIMER_INIT(finish_closing, types);
    finish_closing(types);
}

static cake_types_t *new_types(cake_store_t *store, const char *keyspace)
{
    cake_types_t *types = cake__calloc(store->alloc, 1, sizeof *types);
    if (types == NULL)
        return NULL;
    types->store = store;
    types->alloc = store->alloc;
    types->callers.is_here = store->callers.is_here;
    cake__queue_init(&types->queue, types);
    cake__db_init(&types->db, store, keyspace, types->queue.run);
    types->db.directory.is_partial = true;
    types->db.assumed = CAKE__HAS_ANY_PARTS;
    return types;
}

int cake__types_open_shard(cake__store_shard_t *shard, cake_types_t **out)
{
    *out = new_types(shard->store, shard->name);
    if (*out == NULL)
        return CAKE_ENOMEM;
    (*out)->is_shard = true;
    (*out)->generation = shard->generation;
    const int err = attach(*out);
    if (err != 0)
        cake__types_free(*out);
    return err;
}

static int open_types(cake_store_t *store, const char *keyspace, cake_consistency_t read_level, cake_types_t **out)
{
    cake_types_t *types = new_types(store, keyspace);
    if (types == NULL)
        return CAKE_ENOMEM;
    types->read_level = read_level;
    snprintf(types->name, sizeof types->name, "datacake.types.%016" PRIx64, cake__draw_u64(store->env));
    const cake_extension_t extension = {types->name, start_types, stop_types};
    int err = cake_node_add_extension(store->node, &extension, types);
    if (err == 0)
        *out = types;
    else
        cake__types_free(types);
    return err;
}

int cake_types_open(cake_store_t *store, const char *keyspace, const cake_types_options_t *given, cake_types_t **types)
{
    cake_types_options_t options = {0};
    if (types == NULL)
        return CAKE_EINVAL;
    *types = NULL;
    int err = given == NULL ? 0 : cake__options_copy(&options, sizeof options, given);
    if (err == 0 && (keyspace == NULL || !cake__is_name(cake__slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX) ||
                     cake_consistency_name(options.read_level) == NULL))
        err = CAKE_EINVAL;
    if (err == 0)
        err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = open_types(store, keyspace, options.read_level, types);
    cake__store_leave(store);
    return err;
}

int cake_types_close(cake_types_t *types)
{
    return types == NULL ? 0 : cake_node_remove_extension(types->store->node, types->name);
}
