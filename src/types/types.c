/* Opening and closing, the table of counters, and how their shares get into it. */
#include "types/types.h"

#include <inttypes.h>
#include <stdio.h>

#include "env/env.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/reading/read.h"
#include "store/store.h"
#include "types/life.h"
#include "types/record.h"
#include "types/sorted.h"

#define CACHED     65536u
#define SHARES_MAX 65536u /* of one counter */
#define RETRY_MS   1000u
#define CALLERS_MS 1u

cake_hlc_t cake__counter_gone(const cake__counter_t *counter)
{
    cake_hlc_t dropped = cake__cleared_below(counter->types->store, cake__slice_str(counter->types->keyspace));
    return cake__max_u64(dropped, counter->wiped);
}

cake_hlc_t cake__counter_below(const cake__counter_t *counter)
{
    bool is_over = counter->ends_ms != 0 && cake__is_over(counter->types->store, counter->ends_ms);
    return cake__max_u64(cake__counter_gone(counter), is_over ? cake_hlc_from_parts(counter->ends_ms, 0) : 0);
}

/* ---- the table ----------------------------------------------------------------------------------------------------*/

static void free_counter(cake__counter_t *counter)
{
    const cake_alloc_t *alloc = counter->types->alloc;
    cake__shares_free(alloc, &counter->shares);
    cake__list_remove(&counter->used_link);
    cake__list_remove(&counter->refused_link);
    cake__free(alloc, counter);
}

bool cake__share_is_stored(const cake__counter_t *counter, const cake__share_t *share)
{
    return !cake__is_our_run(counter->types, share->part.run) || share->stored == share->part.writes ||
           cake__share_is_dropped(share, cake__counter_gone(counter));
}

bool cake__counter_is_stored(const cake__counter_t *counter)
{
    for (size_t i = 0; i < counter->shares.count; i++) {
        if (!cake__share_is_stored(counter, counter->shares.items[i]))
            return false;
    }
    return true;
}

/* Forgets the counters that were not used for the longest time. */
static void drop_unused(cake_types_t *types)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &types->used)
    {
        cake__counter_t *counter = CAKE_CONTAINER_OF(link, cake__counter_t, used_link);
        if (types->counters.count <= types->cached || counter->calls > 0)
            return;
        if (!cake__counter_is_stored(counter))
            continue;
        cake__map_remove(&types->counters, counter->key);
        free_counter(counter);
    }
}

static cake__counter_t *new_counter(cake_types_t *types, cake_slice_t key)
{
    cake__counter_t *counter = cake__calloc(types->alloc, 1, sizeof *counter + key.len);
    if (counter == NULL)
        return NULL;
    memcpy(counter + 1, key.data, key.len);
    counter->key = cake__slice(counter + 1, key.len);
    counter->types = types;
    cake__list_init(&counter->waiting);
    cake__list_init(&counter->used_link);
    cake__list_init(&counter->refused_link);
    if (cake__map_put(&types->counters, counter->key, counter) == 0)
        return counter;
    cake__free(types->alloc, counter);
    return NULL;
}

int cake__counter_hold(cake_types_t *types, cake_slice_t key, cake__counter_t **out)
{
    cake__counter_t *counter = cake__map_get(&types->counters, key);
    if (counter == NULL)
        counter = new_counter(types, key);
    *out = counter;
    if (counter == NULL)
        return CAKE_ENOMEM;
    cake__list_remove(&counter->used_link);
    cake__list_push_back(&types->used, &counter->used_link);
    counter->calls++;
    counter->is_loaded &= counter->untold == types->store->documents->untold;
    return 0;
}

void cake__counter_release(cake__counter_t *counter)
{
    counter->calls--;
    drop_unused(counter->types);
}

/* ---- shares of other runs -----------------------------------------------------------------------------------------*/

/* Takes the share, unless a later one of its run is here. */
static int take_share(cake__counter_t *counter, cake__share_t *share)
{
    const cake_alloc_t *alloc = counter->types->alloc;
    cake__share_t **last = cake__shares_find(&counter->shares, share->part.run);
    bool is_late = last != NULL && share->written < (*last)->written;
    int err = is_late ? 0 : cake__shares_put(alloc, &counter->shares, share);
    counter->summed.writes = 0;
    if (is_late || err != 0)
        cake__free(alloc, share);
    return err;
}

static bool parse_key(cake_slice_t record, uint8_t key[CAKE_KEY_MAX], size_t *len, uint64_t *run)
{
    cake_slice_t rest;
    if (!cake__record_parse(CAKE__RECORD_SHARE, record, key, len, &rest) || rest.len != sizeof *run)
        return false;
    *run = cake__load_be(rest.data, sizeof *run);
    return true;
}

/* The store has a record of ours: one that was just written, or that our storage had refused and another node has
 * brought, or an older one, as after an import. */
static void note_own(cake__counter_t *counter, uint64_t run, cake_slice_t record)
{
    (*cake__shares_find(&counter->shares, run))->stored = cake__share_number(record);
    if (counter->changes == 0)
        cake__counter_write(counter);
}

/* A wipe or a lease of a counter. */
static void note_life(cake_types_t *types, const cake_change_t *change)
{
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    cake_slice_t rest;
    bool is_wipe = cake__record_parse(CAKE__WIPE_KIND, change->key, key, &len, &rest);
    if (!is_wipe && !cake__record_parse(CAKE__LEASE_KIND, change->key, key, &len, &rest))
        return;
    cake__counter_t *counter =
        key[0] == CAKE__RECORD_SHARE ? cake__map_get(&types->counters, cake__slice(key + 1, len - 1)) : NULL;
    if (counter == NULL)
        return;
    if (is_wipe) {
        counter->wiped = cake__max_u64(counter->wiped, change->timestamp);
    } else {
        counter->leased = change->timestamp;
        counter->ends_ms = change->is_delete ? 0 : cake__lease_at(change->key, change->value);
    }
    if (counter->leased < counter->wiped)
        counter->ends_ms = 0;
}

static void read_again(cake__counter_t *counter) /* when it is needed */
{
    counter->is_loaded = false;
    counter->has_missed = counter->is_loading;
}

/* A share has ended. If by a wipe that never came here, only the store knows what is left. */
static void note_ended(cake__counter_t *counter, uint64_t run)
{
    cake__share_t **share = cake__shares_find(&counter->shares, run);
    if (share == NULL ? counter->is_loading : !cake__share_is_dropped(*share, cake__counter_gone(counter)))
        read_again(counter);
}

static cake_hlc_t began_at(const cake_change_t *share)
{
    return cake__wipe_age(&(cake__value_t){.key = share->key, .value = share->value},
                          &(cake_record_t){.hlc = share->timestamp});
}

static void on_change(void *arg, const cake_change_t *change)
{
    cake_types_t *types = arg;
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    uint64_t run;
    cake__share_t *share;
    if (cake__is_element_share(change->key))
        __atomic_store_n(&types->has_sums, true, __ATOMIC_RELAXED);
    if (types->sorted.count > 0)
        cake__sorted_changed(types, change);
    if (types->counters.count == 0)
        return;
    note_life(types, change);
    if (!parse_key(change->key, key, &len, &run))
        return;
    cake__counter_t *counter = cake__map_get(&types->counters, cake__slice(key, len));
    if (counter == NULL)
        return;
    if (change->is_delete || change->expires_ms == CAKE__GONE_MS) {
        note_ended(counter, run);
        return;
    }
    if (began_at(change) < counter->wiped) { /* the store may have dropped that wipe: then the share counts */
        read_again(counter);
        return;
    }
    if (cake__is_our_run(types, run) && cake__shares_find(&counter->shares, run) != NULL) {
        note_own(counter, run, change->value);
        return;
    }
    int err = cake__share_parse(types->alloc, run, change->value, &share);
    if (err == 0) {
        share->written = change->timestamp;
        share->stored = share->part.writes;
        err = take_share(counter, share);
        cake__counter_seen(counter);
    }
    if (err != 0) /* then a call gets the error */
        read_again(counter);
}

/* ---- reading ------------------------------------------------------------------------------------------------------*/

typedef struct load {
    cake_work_t work;
    cake__counter_t *counter;
    cake__record_key_t prefix;
    cake__share_t **shares;
    size_t count, capacity;
    cake__life_t life;
    bool is_first; /* nobody has looked yet whether the keyspace is fit for types */
    bool has_life; /* the keyspace may have wipes or leases. The watch tells those that come later */
    int err;
} load_t;

static int on_record(void *arg, const cake_doc_t *doc)
{
    load_t *load = arg;
    const cake_alloc_t *alloc = load->counter->types->alloc;
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    uint64_t run;
    if (!parse_key(cake_doc_key(doc), key, &len, &run))
        return 0;
    cake__share_t **shares = cake__grow(alloc, load->shares, load->count, &load->capacity, sizeof(void *));
    if (shares == NULL)
        return CAKE_ENOMEM;
    load->shares = shares;
    if (load->count == SHARES_MAX)
        return CAKE_ETOOBIG;
    int err = cake__share_parse(alloc, run, cake_doc_value(doc), &shares[load->count]);
    if (err == 0)
        shares[load->count++]->written = cake_doc_timestamp(doc);
    return err;
}

static int stop_at_stranger(void *arg, const cake_doc_t *doc)
{
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    uint64_t run;
    cake_slice_t rest;
    bool is_ours = parse_key(cake_doc_key(doc), key, &len, &run);
    (void)arg;
    for (const char *kind = CAKE__RECORD_KINDS; *kind != '\0' && !is_ours; kind++)
        is_ours =
            *kind != CAKE__RECORD_SHARE && cake__record_parse((uint8_t)*kind, cake_doc_key(doc), key, &len, &rest);
    return is_ours ? 0 : CAKE_ECONFLICT;
}

typedef int (*scan_fn)(cake_store_t *store, const char *keyspace, const cake_scan_t *range, cake_doc_fn fn, void *arg);

/* Documents from before the keyspace had types: one comes first among the keys that begin with FF, or behind all of a
 * kind of ours. */
static int find_strangers(cake_store_t *store, const char *keyspace, scan_fn scan)
{
    uint8_t behind[CAKE_KEY_MAX];
    memset(behind, CAKE__RECORD_MARK, sizeof behind);
    cake_scan_t range = {.prefix = cake__slice(behind, 1), .limit = 1, .keys_only = true};
    int err = scan(store, keyspace, &range, stop_at_stranger, NULL);
    for (const char *kind = CAKE__RECORD_KINDS; *kind != '\0' && err == 0; kind++) {
        behind[1] = (uint8_t)*kind;
        range.after = cake__slice(behind, sizeof behind);
        err = scan(store, keyspace, &range, stop_at_stranger, NULL);
    }
    return err;
}

int cake_types_allowed(cake_store_t *store, const char *keyspace)
{
    return find_strangers(store, keyspace, cake_store_scan);
}

static int check(cake_types_t *types)
{
    if (__atomic_load_n(&types->is_checked, __ATOMIC_RELAXED))
        return 0;
    int err = cake_types_allowed(types->store, types->keyspace);
    if (err == 0)
        __atomic_store_n(&types->is_checked, true, __ATOMIC_RELAXED);
    return err;
}

static void on_nothing(const cake_result_t *result, int64_t value, void *arg)
{
    (void)result, (void)value, (void)arg;
}

/* On the loop it may not be read from files, but a counter may ask. */
int cake__types_are_fit(cake_types_t *types)
{
    int err = check(types);
    if (err != CAKE_EDEADLK)
        return err;
    (void)cake_counter_get_async(types, cake_key_str("?"), on_nothing, NULL);
    return CAKE_ENOTJOINED;
}

/* On the thread that reads. */
static void run_load(void *arg)
{
    load_t *load = arg;
    const cake_types_t *types = load->counter->types;
    const cake_scan_t range = {.prefix = cake__slice(load->prefix.data, load->prefix.len)};
    load->err = load->is_first ? find_strangers(types->store, types->keyspace, cake__store_scan) : 0;
    if (load->err == 0 && load->has_life)
        load->err = cake__life_read(types, &load->prefix, true, &load->life);
    if (load->err == 0)
        load->err = cake__store_scan(types->store, types->keyspace, &range, on_record, load);
}

/* The watch may have told something later meanwhile. */
static void take_life(cake__counter_t *counter, const cake__life_t *life)
{
    counter->wiped = cake__max_u64(counter->wiped, life->wiped);
    if (life->leased > counter->leased) {
        counter->leased = life->leased;
        counter->ends_ms = life->leased_ms;
    }
    if (counter->leased < counter->wiped)
        counter->ends_ms = 0;
}

/* A repair may have removed some of it. */
static void forget_stored(cake__counter_t *counter)
{
    cake__shares_t *shares = &counter->shares;
    size_t kept = 0;
    for (size_t i = 0; i < shares->count; i++) {
        if (cake__share_is_stored(counter, shares->items[i]))
            cake__free(counter->types->alloc, shares->items[i]);
        else
            shares->items[kept++] = shares->items[i];
    }
    shares->count = kept;
    counter->wiped = counter->leased = counter->ends_ms = counter->summed.writes = 0;
    counter->untold = counter->types->store->documents->untold;
}

static void end_load(void *arg)
{
    load_t *load = arg;
    cake__counter_t *counter = load->counter;
    const cake_alloc_t *alloc = counter->types->alloc;
    int err = load->err;
    if (err == 0)
        __atomic_store_n(&counter->types->is_checked, true, __ATOMIC_RELAXED);
    if (err == 0)
        take_life(counter, &load->life);
    for (size_t i = 0; i < load->count; i++) {
        uint64_t run = load->shares[i]->part.run;
        bool is_ours = cake__is_our_run(counter->types, run);
        if (err != 0 || (is_ours && cake__shares_find(&counter->shares, run) != NULL)) {
            cake__free(alloc, load->shares[i]);
            continue;
        }
        load->shares[i]->stored = load->shares[i]->part.writes;
        err = take_share(counter, load->shares[i]);
    }
    cake__free(alloc, load->shares);
    cake__free(alloc, load);
    counter->is_loading = false;
    counter->is_loaded =
        err == 0 && !counter->has_missed && counter->untold == counter->types->store->documents->untold;
    counter->has_missed = false;
    cake__counter_loaded(counter, err);
}

static bool has_deadlines(const cake_types_t *types)
{
    cake__held_t *keyspace;
    return cake__keyspace_find(types->store, cake__slice_str(types->keyspace), false, &keyspace) == 0 &&
           keyspace->has_deadlines;
}

void cake__counter_load(cake__counter_t *counter)
{
    cake_types_t *types = counter->types;
    load_t *load = cake__calloc(types->alloc, 1, sizeof *load);
    if (load == NULL) {
        cake__counter_loaded(counter, CAKE_ENOMEM);
        return;
    }
    forget_stored(counter);
    load->counter = counter;
    load->is_first = !__atomic_load_n(&types->is_checked, __ATOMIC_RELAXED);
    load->has_life = has_deadlines(types);
    load->work = (cake_work_t){.run = run_load, .done = end_load, .arg = load};
    counter->is_loading = true;
    int err = cake__record_prefix(CAKE__RECORD_SHARE, counter->key, sizeof types->run, &load->prefix);
    CAKE_ASSERT(err == 0); /* checked when the call was made */
    cake__store_read(types->store, cake__slice_str(types->keyspace), &load->work);
}

/* ---- opening and closing ------------------------------------------------------------------------------------------*/

static void free_types(cake_types_t *types)
{
    const cake_alloc_t *alloc = types->alloc;
    CAKE_LIST_FOR_EACH_SAFE(link, &types->used)
    free_counter(CAKE_CONTAINER_OF(link, cake__counter_t, used_link));
    cake__map_free(&types->counters);
    cake__sorted_free(types);
    cake__free(alloc, types);
}

static void on_retry(void *arg)
{
    cake_types_t *types = arg;
    cake__list_t refused;
    cake__list_init(&refused);
    cake__list_splice(&refused, &types->refused);
    while (!cake__list_is_empty(&refused)) {
        cake__counter_t *counter = CAKE_CONTAINER_OF(cake__list_pop_front(&refused), cake__counter_t, refused_link);
        if (counter->changes == 0)
            cake__counter_write(counter);
    }
}

void cake__counter_write_later(cake__counter_t *counter)
{
    cake_types_t *types = counter->types;
    if (types->ended != NULL || cake__list_is_linked(&counter->refused_link))
        return;
    cake__list_push_back(&types->refused, &counter->refused_link);
    if (!types->retry.is_armed)
        cake__timer_arm_ms(types->store->env, &types->retry, RETRY_MS);
}

/* On the loop. */
static int begin(cake_node_t *node, void *arg)
{
    cake_types_t *types = arg;
    cake__held_t *keyspace;
    (void)node;
    if (cake__keyspace_find(types->store, cake__slice_str(types->keyspace), false, &keyspace) == 0)
        types->has_sums = keyspace->has_sums;
    int err = cake_store_watch(types->store, types->keyspace, on_change, types, &types->watch);
    if (err == 0)
        cake__store_lend(types->store);
    return err;
}

static void check_ended(void *arg)
{
    cake_types_t *types = arg;
    cake_event_fn ended = types->ended;
    void *ended_arg = types->ended_arg;
    if (!cake__callers_shut(&types->callers)) {
        cake__timer_arm_ms(types->store->env, &types->retry, CALLERS_MS); /* nothing tells when they leave */
        return;
    }
    cake_watch_stop(types->watch);
    types->store->env->ops->defer_cancel(types->store->env, &types->flush);
    cake__store_take_back(types->store);
    free_types(types);
    ended(ended_arg);
}

static void end(cake_node_t *node, void *arg, cake_event_fn ended, void *ended_arg)
{
    cake_types_t *types = arg;
    (void)node;
    types->store->env->ops->timer_cancel(types->store->env, &types->retry);
    on_retry(types); /* once more */
    types->ended = ended;
    types->ended_arg = ended_arg;
    types->store->env->ops->timer_cancel(types->store->env, &types->retry);
    types->retry = CAKE_TIMER_INIT(check_ended, types);
    check_ended(types);
}

/* Between enter and leave. */
static int open_types(cake_store_t *store, const char *keyspace, size_t cached, cake_types_t **out)
{
    cake_types_t *types = cake__calloc(store->alloc, 1, sizeof *types);
    if (types == NULL)
        return CAKE_ENOMEM;
    types->store = store;
    types->alloc = store->alloc;
    types->callers.is_here = store->callers.is_here;
    types->cached = cached != 0 ? cached : CACHED;
    memcpy(types->keyspace, keyspace, strlen(keyspace));
    store->env->ops->random(store->env, &types->run, sizeof types->run);
    snprintf(types->name, sizeof types->name, "datacake.types.%016" PRIx64, types->run);
    cake__map_init(&types->counters, types->alloc);
    cake__list_init(&types->used);
    cake__map_init(&types->sorted, types->alloc);
    cake__list_init(&types->sorted_used);
    cake__list_init(&types->refused);
    for (size_t i = 0; i < CAKE_COUNT_OF(types->staged); i++)
        cake__list_init(&types->staged[i]);
    types->flush = CAKE_DEFERRED_INIT(cake__batches_write, types);
    types->retry = CAKE_TIMER_INIT(on_retry, types);
    const cake_extension_t extension = {types->name, begin, end};
    int err = cake_node_add_extension(store->node, &extension, types);
    if (err == 0)
        *out = types;
    else
        cake__free(types->alloc, types);
    return err;
}

int cake_types_open(cake_store_t *store, const char *keyspace, const cake_types_options_t *given, cake_types_t **types)
{
    cake_types_options_t options = {0};
    if (types == NULL)
        return CAKE_EINVAL;
    *types = NULL;
    int err = given == NULL ? 0 : cake__options_copy(&options, sizeof options, given);
    if (err == 0 && (keyspace == NULL || !cake__is_name(cake__slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX)))
        err = CAKE_EINVAL;
    if (err == 0)
        err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = open_types(store, keyspace, options.cached, types);
    cake__store_leave(store);
    return err;
}

int cake_types_close(cake_types_t *types)
{
    return types == NULL ? 0 : cake_node_remove_extension(types->store->node, types->name);
}
