/* watch_calls.c has the public calls of a watch from a position. In a sharded keyspace, they go to a feed (feed.h). */
#include "store/documents/keyspace.h"
#include "store/watching/feed.h"
#include "store/watching/from_watch.h"
#include "store/watching/position.h"
#include "store/watching/shard_watch.h"
#include "store/watching/watch.h"

/* Freed at the end of the turn: this may be called in the callback of another watch, while the list of watches is being
 * walked through. */
static void stop_watch(cake_watch_t *base)
{
    cake__from_watch_t *watch = CAKE_CONTAINER_OF(base, cake__from_watch_t, base);
    if (watch->feed != NULL)
        cake__feeds_stop(watch->keyspace->store, watch);
    watch->feed = NULL;
    watch->is_stopped = true;
    cake__from_watch_wake(watch);
}

static cake__from_watch_t *watch_of(cake_watch_t *base)
{
    return base != NULL && base->stop == stop_watch ? CAKE_CONTAINER_OF(base, cake__from_watch_t, base) : NULL;
}

/* ---- Sharded keyspaces ------------------------------------------------------------------------------------------- */

bool cake__from_watch_has_reported(const cake__from_watch_t *watch)
{
    if (watch->state == CAKE__WATCH_LIVE)
        return cake_orswot_live(watch->keyspace->set) > 0;
    return watch->given.len > 0 || watch->is_lost || !cake__round_knows_nothing(&watch->round);
}

static void on_deleted(void *owner, uint64_t credit)
{
    cake__from_watch_t *watch = owner;
    watch->feed = NULL;
    watch->credit = credit;
    watch->state = CAKE__WATCH_BEHIND;
    watch->is_lost = true;
    cake__from_watch_wake(watch);
}

static int open_feed(cake__from_watch_t *watch, cake__feed_options_t *options)
{
    cake__sharded_t *sharded = cake__sharded_find(watch->keyspace->store, cake__slice_str(watch->keyspace->name));
    if (sharded == NULL || cake__sharded_is_deleted(sharded) || watch->feed != NULL)
        return 0;
    options->owner = watch;
    options->on_deleted = on_deleted;
    options->fn = watch->fn;
    options->arg = watch->arg;
    options->credit = watch->credit;
    const int err = cake__feed_open(sharded, options, &watch->feed);
    if (err != 0)
        return err;
    watch->state = CAKE__WATCH_UNREAD; /* In this state, no change of the hidden keyspace reaches the reader. */
    cake__buf_free(&watch->given);
    return 0;
}

static cake__feed_options_t resume_feed(const cake__from_watch_t *watch)
{
    if (watch->given.len > 0 && watch->given.data[0] == CAKE__POSITION_SHARDED)
        return (cake__feed_options_t){.position = cake__buf_slice(&watch->given)};
    return (cake__feed_options_t){.starts_with_reset = cake__from_watch_has_reported(watch)};
}

int cake__from_watch_follow_shards(cake__from_watch_t *watch)
{
    cake__feed_options_t options = resume_feed(watch);
    const int err = open_feed(watch, &options);
    return err == 0 || err == CAKE_ENOMEM ? err : open_feed(watch, &(cake__feed_options_t){.starts_with_reset = true});
}

/* ---- Opening ----------------------------------------------------------------------------------------------------- */

/* Takes ownership of a zeroed watch, and frees it after an error. */
static int start_watch(cake__from_watch_t *watch, cake__held_t *keyspace, const cake_watch_options_t *options,
                       cake_change_fn fn, void *arg)
{
    cake_store_t *store = keyspace->store;
    watch->base = (cake_watch_t){store->env, stop_watch};
    watch->keyspace = keyspace;
    watch->state = CAKE__WATCH_BEHIND;
    watch->fn = fn;
    watch->arg = arg;
    watch->credit = options->credit != 0 ? options->credit : CAKE__CREDIT_DEFAULT;
    watch->pump = CAKE_DEFERRED_INIT(cake__from_watch_pump, watch);
    watch->timer = CAKE_TIMER_INIT(cake__from_watch_pump, watch);
    watch->behind_since_ns = watch->moved_ns = cake__now_ns(store->env);
    watch->bytes.alloc = watch->given.alloc = watch->expired.alloc = store->alloc;
    cake__list_init(&watch->link);
    cake__round_init(&watch->round, store->alloc);
    int err = 0;
    if (options->position.len > 0) {
        cake__put_bytes(&watch->given, options->position.data, options->position.len);
        err = watch->given.err != 0 ? watch->given.err : cake__from_watch_read_given(watch);
    } else if (options->only_new) {
        err = cake__context_copy(&watch->round.seen, cake__keyspace_context(keyspace));
    }
    if (err != 0) {
        cake__from_watch_free(watch);
        return err;
    }
    cake__list_push_back(&keyspace->watches, &watch->link);
    cake__from_watch_wake(watch);
    return 0;
}

int cake__from_watch_open(cake__held_t *keyspace, const cake_watch_options_t *options, cake_change_fn fn, void *arg,
                          cake__from_watch_t **out)
{
    cake__from_watch_t *watch = cake__calloc(keyspace->store->alloc, 1, sizeof *watch);
    const int err = watch == NULL ? CAKE_ENOMEM : start_watch(watch, keyspace, options, fn, arg);
    if (err == 0)
        *out = watch;
    return err;
}

typedef struct {
    cake_store_t *store;
    cake_watch_options_t options;
    cake_change_fn fn;
    void *arg;
    bool may_wait, is_started;
    cake__from_watch_t *watch;
    cake_watch_t **out;
} opening_t;

static int add_watch(void *arg)
{
    opening_t *opening = arg;
    cake_store_t *store = opening->store;
    cake__held_t *keyspace;
    if (cake__store_is_stopping(store))
        return CAKE_ECLOSED;
    int err = cake__keyspace_find(store, cake__slice_str(opening->options.keyspace), true, &keyspace);
    opening->is_started = err == 0;
    if (err == 0)
        err = start_watch(opening->watch, keyspace, &opening->options, opening->fn, opening->arg);
    if (err != 0)
        return err;
    cake__feed_options_t options = resume_feed(opening->watch);
    if (opening->options.only_new)
        options = (cake__feed_options_t){.flags = opening->may_wait ? CAKE__FETCH_ONLY_NEW : 0,
                                         .since = cake__feed_now(store)};
    err = open_feed(opening->watch, &options);
    if (err != 0)
        cake__from_watch_free(opening->watch);
    else
        *opening->out = &opening->watch->base; /* before the first callback */
    return err;
}

int cake_store_watch_from(cake_store_t *store, const cake_watch_options_t *given, cake_change_fn fn, void *arg,
                          cake_watch_t **out)
{
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    opening_t opening = {.store = store, .fn = fn, .arg = arg, .out = out};
    cake_watch_options_t *options = &opening.options;
    if (fn == NULL || given == NULL || cake__options_copy(options, sizeof *options, given) != 0 ||
        options->keyspace == NULL || !cake__is_name(cake__slice_str(options->keyspace), CAKE_KEYSPACE_NAME_MAX))
        return CAKE_EINVAL;
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    options->only_new &= options->position.len == 0;
    opening.may_wait = !store->env->ops->on_loop(store->env);
    opening.watch = cake__calloc(store->alloc, 1, sizeof *opening.watch);
    err = opening.watch == NULL ? CAKE_ENOMEM : cake__store_run(store, add_watch, &opening);
    if (!opening.is_started)
        cake__free(store->alloc, opening.watch);
    else if (err == 0 && options->only_new)
        cake__feeds_await(store, opening.watch);
    cake__store_leave(store);
    return err;
}

/* ---- Credit and positions ---------------------------------------------------------------------------------------- */

typedef struct {
    cake__from_watch_t *watch;
    uint64_t credit;
    cake__buf_t out;
} request_t;

static int grant(void *arg)
{
    request_t *request = arg;
    cake__from_watch_t *watch = request->watch;
    if (watch->feed != NULL) {
        cake__feed_grant(watch->feed, request->credit);
        return 0;
    }
    watch->credit += cake__min_u64(request->credit, UINT64_MAX - watch->credit);
    cake__from_watch_wake(watch);
    return 0;
}

int cake_watch_grant(cake_watch_t *base, uint64_t changes)
{
    request_t request = {.watch = watch_of(base), .credit = changes};
    return request.watch == NULL ? cake__shard_watch_grant(base, changes)
                                 : cake__run_on_loop(base->env, grant, &request);
}

static int put_position(void *arg)
{
    request_t *request = arg;
    if (request->watch->feed != NULL)
        cake__feed_position(request->watch->feed, &request->out);
    else
        cake__from_watch_position(request->watch, &request->out);
    return request->out.err;
}

int cake_watch_position(cake_watch_t *base, cake_position_t *out)
{
    request_t request = {.watch = watch_of(base), .out.alloc = &cake__libc_alloc};
    *out = (cake_position_t){0};
    if (request.watch == NULL)
        return CAKE_EINVAL;
    int err = cake__run_on_loop(base->env, put_position, &request);
    if (err != 0)
        cake__buf_free(&request.out);
    else
        *out = (cake_position_t){request.out.data, request.out.len};
    return err;
}
