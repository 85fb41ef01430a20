#include "store/documents/clearing.h"

#include "crdt/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/task.h"

#define STEP     1000u /* documents: the loop has other things to do */
#define AGAIN_MS 1u
#define RETRY_MS 100u /* without memory, or while many keys are read for watches */

/* ---- reading ------------------------------------------------------------------------------------------------------*/

cake_hlc_t cake__cleared_below(const cake_store_t *store, cake_slice_t keyspace)
{
    const cake__clearings_t *clearings = store->clearings;
    if (!__atomic_load_n(&clearings->has_any, __ATOMIC_ACQUIRE))
        return 0;
    uint64_t hash = cake__hash_bytes(keyspace.data, keyspace.len);
    const cake__held_t *held = __atomic_load_n(&clearings->lists[hash % CAKE__CLEARED_LISTS], __ATOMIC_ACQUIRE);
    while (held != NULL && !cake__slice_equal(cake__slice_str(held->name), keyspace))
        held = held->next_cleared;
    return held == NULL ? 0 : __atomic_load_n(&held->cleared_below, __ATOMIC_ACQUIRE);
}

typedef struct {
    cake_row_t clearing;
    bool has_clearing, is_told;
    cake_row_fn fn;
    void *arg;
} newest_t;

static int on_clearing(void *arg, const cake_row_t *row)
{
    newest_t *newest = arg;
    newest->clearing = *row;
    newest->clearing.key = cake__clearing_key();
    newest->clearing.value = cake__slice(NULL, 0);
    newest->has_clearing = true;
    return 0;
}

static int on_document(void *arg, const cake_row_t *row)
{
    newest_t *newest = arg;
    const cake_record_t record = cake__row_record(row), clearing = cake__row_record(&newest->clearing);
    newest->is_told = !newest->has_clearing || cake__version_hlc(&record) > clearing.hlc;
    return newest->is_told ? newest->fn(newest->arg, row) : 0;
}

int cake__fetch_newest(cake_store_t *store, cake_slice_t keyspace, const cake_id_t *id, cake_row_fn fn, void *arg)
{
    cake_storage_t *storage = store->storage;
    const cake_id_t clearing = cake__clearing_id();
    newest_t newest = {.fn = fn, .arg = arg};
    int err = 0;
    if (cake__cleared_below(store, keyspace) != 0)
        err = storage->ops->fetch(storage, keyspace, &clearing, 1, on_clearing, &newest);
    if (err == 0)
        err = storage->ops->fetch(storage, keyspace, id, 1, on_document, &newest);
    return err == 0 && newest.has_clearing && !newest.is_told ? fn(arg, &newest.clearing) : err;
}

/* ---- burying ------------------------------------------------------------------------------------------------------*/

static void on_timer(void *arg)
{
    cake_store_t *store = arg;
    cake__clearings_t *clearings = store->clearings;
    if (cake__list_is_empty(&clearings->burying) || store->state != CAKE__STORE_RUNNING)
        return;
    cake__held_t *keyspace = CAKE_CONTAINER_OF(clearings->burying.next, cake__held_t, clearing_link);
    bool has_more = true, may_go_on = cake__expiry_has_room(store);
    int err = may_go_on ? cake__orswot_bury(keyspace->set, STEP, &has_more) : 0;
    if (err == 0 && !has_more)
        cake__list_remove(&keyspace->clearing_link);
    if (!cake__list_is_empty(&clearings->burying))
        cake__timer_arm_ms(store->env, &clearings->timer, err == 0 && may_go_on ? AGAIN_MS : RETRY_MS);
}

static void publish(cake__held_t *keyspace)
{
    cake__clearings_t *clearings = keyspace->store->clearings;
    cake__held_t **list = &clearings->lists[keyspace->name_hash % CAKE__CLEARED_LISTS];
    keyspace->is_listed_cleared = true;
    keyspace->next_cleared = *list;
    __atomic_store_n(list, keyspace, __ATOMIC_RELEASE);
    __atomic_store_n(&clearings->has_any, true, __ATOMIC_RELEASE);
}

void cake__clearing_look(cake__held_t *keyspace)
{
    cake__clearings_t *clearings = keyspace->store->clearings;
    cake_hlc_t below = cake__orswot_cleared_below(keyspace->set), before = keyspace->cleared_below;
    if (below == before)
        return;
    __atomic_store_n(&keyspace->cleared_below, below, __ATOMIC_RELEASE);
    if (!keyspace->is_listed_cleared)
        publish(keyspace);
    if (keyspace->store->state != CAKE__STORE_RUNNING) /* loading buries all */
        return;
    if (!cake__list_is_linked(&keyspace->clearing_link))
        cake__list_push_back(&clearings->burying, &keyspace->clearing_link);
    if (!clearings->timer.is_armed)
        cake__timer_arm_ms(keyspace->store->env, &clearings->timer, AGAIN_MS);
}

void cake__clearings_start(cake_store_t *store)
{
    store->clearings->timer = CAKE_TIMER_INIT(on_timer, store);
}
