/* Subscriptions to changes, told in the order in which they take effect. A watch has a feed (feed.h) for each sharded
 * keyspace that it covers. */
#include "store/watching/watch.h"

#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/task.h"
#include "store/frontend.h"
#include "store/store.h"
#include "store/watching/feed.h"
#include "store/watching/shard_watch.h"

typedef struct {
    cake_watch_t base; /* first */
    cake__list_t link;
    cake__list_t *list; /* The watch is in this list. */
    cake_store_t *store;
    cake_change_fn fn;
    void (*on_gap)(void *arg, unsigned shard); /* If this is set, feeds omit the values. */
    void *arg;
    cake_hlc_t since; /* The watch was opened at this time. */
    uint64_t serial;  /* The watch has its feeds for the sharded keyspaces up to this serial number. */
    bool is_stopped, takes_all;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
} change_watch_t;

static void free_watch(change_watch_t *watch)
{
    cake__feeds_stop(watch->store, watch);
    cake__list_remove(&watch->link);
    cake__free(watch->store->alloc, watch);
}

cake_change_t cake__change_of(const cake__held_t *keyspace, const cake_record_t *record, const cake__value_t *value)
{
    return (cake_change_t){.keyspace = keyspace->name,
                           .key = value->key,
                           .value = record->is_tombstone ? cake__slice(NULL, 0) : cake__value_plain(value),
                           .timestamp = cake__version_hlc(record),
                           .is_delete = record->is_tombstone,
                           .is_local = value->origin == NULL,
                           .expires_ms = record->is_tombstone ? 0 : cake__value_expires_ms(value)};
}

/* It may be older than a drop of the keyspace. */
cake_change_t cake__change_of_staged(const cake__held_t *keyspace, const cake__staged_t *staged)
{
    cake_record_t record = staged->record;
    record.is_tombstone |= cake__change_clears(keyspace->change, &record);
    return cake__change_of(keyspace, &record, staged->tag);
}

/* Only a watch with the name of a shard follows the local copy of that shard. */
static cake__list_t *watches_of(const cake__held_t *keyspace)
{
    cake__watching_t *watching = keyspace->store->watching;
    return keyspace->is_unlisted ? &watching->of_shards[keyspace->name_hash % CAKE__SHARD_WATCH_LISTS] : &watching->all;
}

bool cake__has_watches(const cake__held_t *keyspace)
{
    return !cake__list_is_empty(watches_of(keyspace)) || !cake__list_is_empty(&keyspace->watches);
}

void cake__tell_change(cake__held_t *keyspace, const cake__staged_t *staged)
{
    if (cake__list_is_empty(watches_of(keyspace)) || !cake__is_to_tell(staged))
        return;
    const cake_change_t change = cake__change_of_staged(keyspace, staged);
    cake__tell_all(keyspace, &change);
}

void cake__tell_all(cake__held_t *keyspace, const cake_change_t *change)
{
    cake_store_t *store = keyspace->store;
    cake__list_t *watches = watches_of(keyspace);
    store->watching->telling = watches;
    CAKE_LIST_FOR_EACH(link, watches)
    {
        change_watch_t *watch = CAKE_CONTAINER_OF(link, change_watch_t, link);
        bool is_for_it = watch->takes_all || strcmp(watch->keyspace, keyspace->name) == 0;
        if (is_for_it && !watch->is_stopped)
            watch->fn(watch->arg, change);
    }
    store->watching->telling = NULL;
    CAKE_LIST_FOR_EACH_SAFE(link, watches)
    {
        change_watch_t *watch = CAKE_CONTAINER_OF(link, change_watch_t, link);
        if (watch->is_stopped)
            free_watch(watch);
    }
}

static void stop_watch(cake_watch_t *base)
{
    change_watch_t *watch = CAKE_CONTAINER_OF(base, change_watch_t, base);
    watch->is_stopped = true;
    if (watch->store->watching->telling != watch->list)
        free_watch(watch);
}

/* New keyspaces are at the front of the list, so this function starts with the oldest one that the watch lacks. */
static int add_feeds(change_watch_t *watch)
{
    const cake__feed_options_t options = {.owner = watch,
                                          .fn = watch->fn,
                                          .on_gap = watch->on_gap,
                                          .arg = watch->arg,
                                          .credit = UINT64_MAX,
                                          .flags = CAKE__FETCH_NEVER_REPLAYS |
                                                   (watch->on_gap != NULL ? CAKE__FETCH_OMITS_VALUES : 0),
                                          .since = watch->since};
    cake__sharded_t *newest = watch->store->sharded;
    while (newest != NULL && newest->serial > watch->serial) {
        cake__sharded_t *keyspace = newest;
        cake__feed_t *feed;
        while (keyspace->next != NULL && keyspace->next->serial > watch->serial)
            keyspace = keyspace->next;
        const bool is_covered = watch->takes_all || strcmp(watch->keyspace, keyspace->definition.name) == 0;
        const int err = is_covered ? cake__feed_open(keyspace, &options, &feed) : 0;
        if (err != 0)
            return err;
        watch->serial = keyspace->serial;
    }
    return 0;
}

int cake__watches_add_feeds(cake_store_t *store)
{
    int err = 0;
    for (cake__list_t *link = store->watching->all.next; err == 0 && link != &store->watching->all; link = link->next)
        err = add_feeds(CAKE_CONTAINER_OF(link, change_watch_t, link));
    return err;
}

static int add_watch(void *arg)
{
    change_watch_t *watch = arg;
    if (cake__store_is_stopping(watch->store))
        return CAKE_ECLOSED;
    cake__watching_t *watching = watch->store->watching;
    const cake_slice_t name = cake__slice_str(watch->keyspace);
    watch->list = cake__is_shard_keyspace(name)
                      ? &watching->of_shards[cake__hash_bytes(name.data, name.len) % CAKE__SHARD_WATCH_LISTS]
                      : &watching->all;
    watch->since = cake__feed_now(watch->store);
    const int err = add_feeds(watch);
    if (err != 0)
        cake__feeds_stop(watch->store, watch);
    else
        cake__list_push_back(watch->list, &watch->link);
    return err;
}

/* Between enter and leave. */
static int open_watch(const change_watch_t *model, const char *keyspace, cake_watch_t **out)
{
    cake_store_t *store = model->store;
    change_watch_t *watch = cake__memdup(store->alloc, model, sizeof *model);
    if (watch == NULL)
        return CAKE_ENOMEM;
    watch->base = (cake_watch_t){store->env, stop_watch};
    watch->takes_all = keyspace == NULL;
    if (keyspace != NULL)
        memcpy(watch->keyspace, keyspace, strlen(keyspace));
    cake__list_init(&watch->link);
    *out = &watch->base; /* fn may end it at once */
    int err = cake__store_run(store, add_watch, watch);
    if (err != 0) {
        *out = NULL;
        cake__free(store->alloc, watch);
        return err;
    }
    cake__feeds_await(store, watch);
    return 0;
}

int cake__store_watch_keys(cake_store_t *store, const char *keyspace, cake_change_fn fn,
                           void (*on_gap)(void *arg, unsigned shard), void *arg, cake_watch_t **out)
{
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    if (fn == NULL || (keyspace != NULL && !cake__is_name(cake__slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX)))
        return CAKE_EINVAL;
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    err = open_watch(&(change_watch_t){.store = store, .fn = fn, .on_gap = on_gap, .arg = arg}, keyspace, out);
    cake__store_leave(store);
    return err;
}

int cake_store_watch(cake_store_t *store, const char *keyspace, cake_change_fn fn, void *arg, cake_watch_t **out)
{
    return cake__store_watch_keys(store, keyspace, fn, NULL, arg, out);
}

static void free_watches(cake__list_t *watches)
{
    if (watches->next == NULL) /* The store has failed to open before it initialized the list. */
        return;
    CAKE_LIST_FOR_EACH_SAFE(link, watches)
    free_watch(CAKE_CONTAINER_OF(link, change_watch_t, link));
}

void cake__watches_free(cake_store_t *store)
{
    cake__shard_watches_free(store);
    free_watches(&store->watching->all);
    for (size_t i = 0; i < CAKE__SHARD_WATCH_LISTS; i++)
        free_watches(&store->watching->of_shards[i]);
}
