/* shard_watch.c implements shard_watch.h.
 *
 * A watch of all shards of a sharded keyspace passes on the events of a feed (feed.h). Any other watch has a *part* for
 * each shard, which follows the local copy with a *source* (from_watch.h). The sources share the credit. A live source
 * may always use it, whereas a source that is behind needs one of a few *turns*, which bounds the memory.
 *
 * Events other than changes are *owed* until there is credit. A source reports nothing while its part owes an event
 * that invalidates the reader's state.
 *
 *     position   version u8, keyspace u32 (of its name's hash), shard u16, created u64, fingerprint u64, inner position
 *
 * `created` identifies the sharded keyspace (plan.h), and is 0 for an unsharded one. A position without an inner
 * position (position.h) causes a reset. */
#include "store/watching/shard_watch.h"

#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/sharding/erase.h"
#include "store/sharding/poll.h"
#include "store/watching/feed.h"
#include "store/watching/from_watch.h"
#include "store/watching/position.h"
#include "store/watching/watch.h"

#define TURNS_MAX    8u
#define TURN_CHANGES 8192u        /* A turn ends after this many changes. */
#define FETCH_BYTES  (256u << 10) /* A source reads this much at a time. */
#define CHECK_MS     100u         /* A part that has not caught up checks again after this time. */
#define HEAD_BYTES   23u          /* The inner position follows this many bytes. */

typedef struct shard_watch shard_watch_t;

typedef struct {
    shard_watch_t *watch;
    unsigned index;
    cake__list_t turn_link;  /* The part is in watch->turns, watch->lagging or watch->starting, or in no list. */
    cake__list_t owing_link; /* The part is in watch->owing if it owes an event. */
    unsigned owed;           /* Bit N stands for the event of kind N. */
    cake__from_watch_t *source;
    cake__store_shard_t *shard; /* The source pins this shard. The member is NULL in an unsharded keyspace. */
    /* The reader has this inner position. The buffer is empty while the part has a source. */
    cake__buf_t given;
    uint64_t created, fingerprint; /* These members belong to the reader's state and to the given position. */
    uint64_t started_ns;           /* The part has caught up when it has reported the writes from before this time. */
    unsigned turn_changes;
    bool is_known; /* The reader has state of the shard, or will have it after the owed events. */
    bool has_turn, is_awaiting, is_caught_up;
    bool lacks_fingerprint; /* The last position that the reader has received has no fingerprint. */
    cake_deferred_t step;
    cake_timer_t timer;
} part_t;

struct shard_watch {
    cake_watch_t base;
    cake__list_t link;
    cake_store_t *store;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    uint32_t name_hash;
    cake_shard_event_fn fn;
    void *arg;
    uint64_t credit;
    uint64_t created;   /* The feed follows this keyspace. */
    unsigned fed_count; /* The reader may have state of this many shards that the parts do not know of. */
    cake__feed_t *feed;
    cake__list_t owing, turns, lagging, starting; /* The last two lists have the parts that wait for a turn. */
    unsigned turn_count;
    bool only_local, only_new, is_stopped, has_new_credit;
    cake__buf_t position; /* This is scratch space. */
    cake_deferred_t pump;
    part_t *parts[CAKE__KEYSPACE_SHARDS_MAX]; /* A part is allocated when it is first needed. */
};

static void pump_later(shard_watch_t *watch)
{
    watch->store->env->ops->defer(watch->store->env, &watch->pump);
}

/* ---- Events ------------------------------------------------------------------------------------------------------ */

static uint8_t *store_number(uint8_t *at, uint64_t number, size_t size)
{
    for (size_t i = 0; i < size; i++)
        at[i] = (uint8_t)(number >> 8 * i);
    return at + size;
}

/* Starts a position in the scratch space. The caller appends the inner position. */
static cake__buf_t *begin_position(shard_watch_t *watch)
{
    cake__buf_clear(&watch->position);
    (void)cake__buf_extend(&watch->position, HEAD_BYTES);
    return &watch->position;
}

/* Completes the position in the scratch space, and reports the event. Without memory, the position is only a head. */
static void report(shard_watch_t *watch, cake_shard_event_t event, uint64_t created, uint64_t fingerprint)
{
    uint8_t head[HEAD_BYTES];
    const bool is_whole = watch->position.err == 0;
    uint8_t *bytes = is_whole ? watch->position.data : head;
    uint8_t *at = store_number(bytes, CAKE__POSITION_OF_SHARD, sizeof(uint8_t));
    at = store_number(at, watch->name_hash, sizeof(uint32_t));
    at = store_number(at, event.shard, sizeof(uint16_t));
    at = store_number(at, created, sizeof(uint64_t));
    (void)store_number(at, fingerprint, sizeof(uint64_t));
    event.position = cake__slice(bytes, event.kind == CAKE_WATCH_LOST ? 0
                                        : is_whole                    ? watch->position.len
                                                                      : HEAD_BYTES);
    watch->fn(watch->arg, &event);
}

static void on_feed_event(void *arg, const cake_shard_event_t *event, uint64_t fingerprint)
{
    shard_watch_t *watch = arg;
    cake__put_bytes(begin_position(watch), event->position.data, event->position.len);
    report(watch, *event, watch->created, fingerprint);
}

static void report_part(part_t *part, cake_shard_event_kind_t kind, const cake_change_t *change)
{
    shard_watch_t *watch = part->watch;
    cake__buf_t *position = begin_position(watch);
    const bool is_at_rest = kind == CAKE_WATCH_CAUGHT_UP || kind == CAKE_WATCH_PROGRESS;
    const uint64_t fingerprint = part->source != NULL && is_at_rest ? cake__from_watch_fingerprint(part->source) : 0;
    if (part->source != NULL)
        cake__from_watch_position(part->source, position);
    CAKE_ASSERT(watch->credit > 0);
    watch->credit--;
    part->lacks_fingerprint = fingerprint == 0;
    report(watch, (cake_shard_event_t){.kind = kind, .shard = part->index, .change = change}, part->created,
           fingerprint);
}

static unsigned bit_of(cake_shard_event_kind_t kind)
{
    return 1u << kind;
}

static void owe(part_t *part, cake_shard_event_kind_t kind)
{
    part->owed |= bit_of(kind);
    if (!cake__list_is_linked(&part->owing_link))
        cake__list_push_back(&part->watch->owing, &part->owing_link);
    pump_later(part->watch);
}

static void report_owed(shard_watch_t *watch)
{
    static const cake_shard_event_kind_t order[] = {CAKE_WATCH_LOST, CAKE_WATCH_GAINED, CAKE_WATCH_RESET,
                                                    CAKE_WATCH_CAUGHT_UP, CAKE_WATCH_PROGRESS};
    while (!watch->is_stopped && watch->credit > 0 && !cake__list_is_empty(&watch->owing)) {
        part_t *part = CAKE_CONTAINER_OF(watch->owing.next, part_t, owing_link);
        size_t i = 0;
        while (i < CAKE_COUNT_OF(order) && (part->owed & bit_of(order[i])) == 0)
            i++;
        if (i == CAKE_COUNT_OF(order)) {
            cake__list_remove(&part->owing_link);
            continue;
        }
        part->owed &= ~bit_of(order[i]);
        watch->has_new_credit = true; /* The source may have waited for this event. */
        report_part(part, order[i], NULL);
    }
}

/* ---- Sources ----------------------------------------------------------------------------------------------------- */

static uint64_t credit_of(void *arg)
{
    const part_t *part = arg;
    const unsigned blocking = bit_of(CAKE_WATCH_LOST) | bit_of(CAKE_WATCH_GAINED) | bit_of(CAKE_WATCH_RESET);
    const bool may_report = part->has_turn || part->source->state == CAKE__WATCH_LIVE;
    return may_report && (part->owed & blocking) == 0 ? part->watch->credit : 0;
}

static void end_turn(part_t *part)
{
    part->watch->turn_count -= part->has_turn;
    part->has_turn = false;
    cake__list_remove(&part->turn_link);
    pump_later(part->watch);
}

/* Parts that have caught up get their turns first, and under steady writes some of them are always waiting. One turn is
 * therefore reserved for the other parts. Returns whether those parts are waiting for that turn. */
static bool owes_reserved_turn(const shard_watch_t *watch)
{
    if (cake__list_is_empty(&watch->starting))
        return false;
    CAKE_LIST_FOR_EACH(link, &watch->turns)
    {
        if (!CAKE_CONTAINER_OF(link, part_t, turn_link)->is_caught_up)
            return false;
    }
    return true;
}

static void start_over(part_t *part)
{
    part->owed &= ~(bit_of(CAKE_WATCH_CAUGHT_UP) | bit_of(CAKE_WATCH_PROGRESS));
    part->is_caught_up = part->is_awaiting = false;
    part->started_ns = cake__now_ns(part->watch->store->env);
}

/* A reader with a backlog must learn of a lost shard soon, so a source that has a turn yields to the owed events. */
static void on_change(void *arg, const cake_change_t *given)
{
    part_t *part = arg;
    cake__from_watch_t *source = part->source;
    cake_change_t change = *given;
    change.keyspace = part->watch->keyspace;
    change.is_local &= part->shard == NULL;
    if (change.is_reset) {
        start_over(part);
        owe(part, CAKE_WATCH_RESET);
    } else {
        report_part(part, CAKE_WATCH_CHANGE, &change);
    }
    if (part->source == NULL) /* The callback has stopped the watch. */
        return;
    if (part->has_turn && (++part->turn_changes == TURN_CHANGES || owes_reserved_turn(part->watch)))
        end_turn(part);
    const bool yields = !source->tells_commit && part->has_turn && !cake__list_is_empty(&part->watch->owing);
    source->credit = yields ? 0 : credit_of(part);
    part->watch->has_new_credit |= yields;
    if (yields)
        pump_later(part->watch);
}

/* Without a quorum, the copy of an unsharded keyspace counts as current when it has the writes of all live replicas. As
 * in a shard (poll.h), a node that hears nobody may be the one that is cut off. */
static bool has_earlier_writes(const part_t *part)
{
    cake_store_t *store = part->watch->store;
    if (part->shard != NULL)
        return !cake__shard_lags(part->shard, part->started_ns);
    unsigned replicas = 1, live = 0, heard = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const bool is_live = cake__peer_has_vote(peer) && cake__peer_is_there(peer);
        replicas += cake__peer_has_vote(peer);
        live += is_live;
        heard += is_live && cake__peer_catch_up(peer, part->started_ns);
    }
    return 2 * (heard + 1) > replicas || (heard > 0 && heard == live);
}

static void check_caught_up(part_t *part)
{
    cake__from_watch_t *source = part->source;
    if (part->is_caught_up || source->state <= CAKE__WATCH_RESUMED || source->is_lost)
        return;
    if (!part->is_awaiting && has_earlier_writes(part)) {
        part->is_awaiting = true;
        cake__from_watch_mark(source);
    }
    part->is_caught_up = part->is_awaiting && cake__from_watch_has_passed_mark(source);
    if (part->is_caught_up)
        owe(part, CAKE_WATCH_CAUGHT_UP);
    else
        cake__timer_arm_ms(part->watch->store->env, &part->timer, CHECK_MS);
}

/* Runs after each turn of the source. */
static void step(void *arg)
{
    part_t *part = arg;
    shard_watch_t *watch = part->watch;
    if (watch->store->state != CAKE__STORE_RUNNING)
        return;
    check_caught_up(part);
    if (part->source->state != CAKE__WATCH_BEHIND && cake__list_is_linked(&part->turn_link)) {
        end_turn(part);
    } else if (part->source->state == CAKE__WATCH_BEHIND && !cake__list_is_linked(&part->turn_link)) {
        cake__list_push_back(part->is_caught_up ? &watch->lagging : &watch->starting, &part->turn_link);
        pump_later(watch);
    }
}

static void close_source(part_t *part)
{
    cake_env_t *env = part->watch->store->env;
    if (part->source == NULL)
        return;
    part->source->owner.step = NULL;
    part->source->base.stop(&part->source->base);
    part->source = NULL;
    env->ops->defer_cancel(env, &part->step);
    env->ops->timer_cancel(env, &part->timer);
    if (part->shard != NULL)
        cake__shard_unpin(part->shard);
    end_turn(part);
}

/* `shard` is NULL in an unsharded keyspace. Returns 0 or an error, after which the next tick tries again. */
static int open_source(part_t *part, cake__store_shard_t *shard)
{
    shard_watch_t *watch = part->watch;
    const cake_watch_options_t options = {.position = cake__buf_slice(&part->given), .only_new = watch->only_new};
    cake__held_t *held = shard != NULL ? shard->held : NULL;
    int err = shard != NULL ? 0 : cake__keyspace_find(watch->store, cake__slice_str(watch->keyspace), true, &held);
    err = err != 0 ? err : cake__from_watch_open(held, &options, on_change, part, &part->source);
    if (err != 0)
        return err;
    part->source->fingerprint = part->fingerprint;
    part->source->owner.step = &part->step;
    part->source->owner.credit = credit_of;
    part->source->owner.bytes = FETCH_BYTES;
    part->shard = shard;
    part->started_ns = cake__now_ns(watch->store->env);
    if (shard != NULL) {
        cake__shard_retain(shard);
        cake__polls_hasten(watch->store);
    }
    part->created = shard != NULL ? shard->keyspace->definition.created : 0;
    cake__buf_free(&part->given);
    if (!part->is_known && watch->only_local)
        owe(part, CAKE_WATCH_GAINED);
    part->is_known = true;
    return 0;
}

static void start_turns(shard_watch_t *watch)
{
    while (watch->turn_count < TURNS_MAX) {
        const bool is_start = cake__list_is_empty(&watch->lagging) || owes_reserved_turn(watch);
        cake__list_t *queue = is_start ? &watch->starting : &watch->lagging;
        if (cake__list_is_empty(queue))
            break;
        part_t *part = CAKE_CONTAINER_OF(cake__list_pop_front(queue), part_t, turn_link);
        part->has_turn = watch->has_new_credit = true;
        part->turn_changes = 0;
        watch->turn_count++;
        cake__list_push_back(&watch->turns, &part->turn_link);
    }
    if (!watch->has_new_credit)
        return;
    watch->has_new_credit = false;
    CAKE_LIST_FOR_EACH(link, &watch->turns)
    cake__from_watch_wake(CAKE_CONTAINER_OF(link, part_t, turn_link)->source);
    if (!cake__list_is_empty(&watch->turns)) /* The first source may use all the credit, so the order rotates. */
        cake__list_push_back(&watch->turns, cake__list_pop_front(&watch->turns));
}

/* ---- Following the plan ------------------------------------------------------------------------------------------ */

/* Returns NULL without memory. */
static part_t *part_at(shard_watch_t *watch, unsigned index)
{
    const cake_alloc_t *alloc = watch->store->alloc;
    part_t *part = watch->parts[index];
    if (part != NULL || (part = cake__malloc(alloc, sizeof *part)) == NULL)
        return part;
    *part = (part_t){.watch = watch, .index = index, .given.alloc = alloc, .step = CAKE_DEFERRED_INIT(step, part)};
    cake__list_init(&part->turn_link);
    cake__list_init(&part->owing_link);
    part->timer = CAKE_TIMER_INIT(step, part);
    watch->parts[index] = part;
    return part;
}

/* Tells the reader to discard its state of the shard, by a loss or a reset. */
static void discard(part_t *part, cake_shard_event_kind_t kind)
{
    const bool is_unannounced = (part->owed & bit_of(CAKE_WATCH_GAINED)) != 0 && kind == CAKE_WATCH_LOST;
    close_source(part);
    start_over(part);
    cake__buf_free(&part->given);
    part->is_known = kind == CAKE_WATCH_RESET;
    part->owed &= part->is_known ? part->owed : bit_of(CAKE_WATCH_LOST);
    if (!is_unannounced)
        owe(part, kind);
}

/* A node that has just started does not know its disk, and therefore serves none of its shards yet. */
static bool has_left(const cake__store_shard_t *shard)
{
    const cake__layout_t *layout = &shard->layout;
    const bool is_listed = (cake__layout_voters(layout) & cake__layout_find(layout, shard->store->node->id)) != 0;
    return !cake__shard_is_local(shard) && (!is_listed || shard->store->sharding->disk != 0);
}

/* An unsharded keyspace has one shard, and a keyspace that is being deleted has none. */
static unsigned count_shards(const shard_watch_t *watch, const cake__sharded_t *sharded)
{
    if (sharded != NULL)
        return cake__sharded_is_deleted(sharded) ? 0 : sharded->definition.shard_count;
    return cake__name_is_orphaned(watch->store, cake__slice_str(watch->keyspace)) ? 0 : 1;
}

/* Only a copy of the shard can resolve an inner position, but any node can parse it. */
static int check_inner_position(shard_watch_t *watch, const part_t *part)
{
    const cake_slice_t name = cake__slice_str(watch->keyspace);
    const cake__sharded_t *sharded = cake__sharded_find(watch->store, name);
    cake__held_t *held = NULL;
    int err = 0;
    if (sharded == NULL && part->created == 0 && part->index == 0)
        err = cake__keyspace_find(watch->store, name, true, &held);
    else if (sharded != NULL && part->created == sharded->definition.created &&
             part->index < sharded->definition.shard_count)
        held = sharded->shards[part->index].held;
    if (err != 0 || held == NULL)
        return err;
    cake__read_position_t position;
    cake__position_init(&position, watch->store->alloc);
    err = cake__position_take(held, cake__buf_slice(&part->given), &position);
    if (err == 0)
        cake__position_free(&position);
    return err == CAKE_EBUSY ? 0 : err;
}

/* A new node has accepted the positions before it knew the keyspace, and no replica could ever use a damaged one. */
static bool has_damaged_position(shard_watch_t *watch, const part_t *part)
{
    const int err = part->given.len == 0 ? 0 : check_inner_position(watch, part);
    return err != 0 && err != CAKE_ENOMEM;
}

/* Discards the state that the reader has of shards which have left, or which belong to an earlier keyspace. */
static void discard_obsolete(shard_watch_t *watch, const cake__sharded_t *sharded, unsigned count)
{
    const uint64_t created = sharded == NULL ? 0 : sharded->definition.created;
    for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
        part_t *part = watch->parts[i];
        if (part == NULL || !part->is_known)
            continue;
        const bool is_earlier = part->created != created;
        if (i >= count || (watch->only_local && (is_earlier || (sharded != NULL && has_left(&sharded->shards[i])))))
            discard(part, CAKE_WATCH_LOST);
        else if (is_earlier || has_damaged_position(watch, part))
            discard(part, CAKE_WATCH_RESET);
        part->created = created;
    }
}

static void on_deleted(void *owner, uint64_t credit)
{
    shard_watch_t *watch = owner;
    watch->feed = NULL;
    watch->credit = credit;
}

/* Notes which state the reader has received from a feed that has ended. Returns 0 or CAKE_ENOMEM. */
static int take_over_feed(shard_watch_t *watch)
{
    for (; watch->fed_count > 0; watch->fed_count--) {
        part_t *part = part_at(watch, watch->fed_count - 1);
        if (part == NULL)
            return CAKE_ENOMEM;
        part->is_known = true;
        part->created = watch->created;
    }
    return 0;
}

static int open_feed(shard_watch_t *watch, cake__sharded_t *sharded, unsigned flags)
{
    const cake__feed_options_t options = {.owner = watch,
                                          .on_deleted = on_deleted,
                                          .on_shard_event = on_feed_event,
                                          .arg = watch,
                                          .credit = watch->credit,
                                          .flags = flags,
                                          .since = watch->only_new ? cake__feed_now(watch->store) : 0};
    cake__feed_t *feed = NULL;
    int err = cake__feed_open(sharded, &options, &feed);
    for (unsigned i = 0; err == 0 && i < sharded->definition.shard_count; i++) {
        const part_t *part = watch->parts[i];
        err = part == NULL ? 0 : cake__feed_resume_shard(feed, i, cake__buf_slice(&part->given), part->fingerprint);
    }
    if (err != 0) {
        cake__feeds_stop(watch->store, watch);
        return err;
    }
    watch->feed = feed;
    watch->created = sharded->definition.created;
    watch->fed_count = sharded->definition.shard_count;
    return 0;
}

/* `flags` apply to a new feed. After an error, the next tick tries again. */
static int review(shard_watch_t *watch, unsigned flags)
{
    cake__sharded_t *sharded = cake__sharded_find(watch->store, cake__slice_str(watch->keyspace));
    /* A new node learns which keyspaces are sharded before it joins. */
    if (watch->is_stopped || watch->feed != NULL || (sharded == NULL && !watch->store->is_joined))
        return 0;
    int err = take_over_feed(watch);
    if (err != 0)
        return err;
    const unsigned count = count_shards(watch, sharded);
    discard_obsolete(watch, sharded, count);
    if (sharded != NULL && count > 0 && !watch->only_local)
        return cake__list_is_empty(&watch->owing) ? open_feed(watch, sharded, flags) : 0;
    for (unsigned i = 0; err == 0 && i < count; i++) {
        cake__store_shard_t *shard = sharded == NULL ? NULL : &sharded->shards[i];
        if (shard != NULL && !cake__shard_is_local(shard))
            continue;
        part_t *part = part_at(watch, i);
        err = part == NULL ? CAKE_ENOMEM : part->source == NULL ? open_source(part, shard) : 0;
    }
    return err;
}

void cake__shard_watches_review(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->watching->by_shard)
    {
        (void)review(CAKE_CONTAINER_OF(link, shard_watch_t, link), 0);
    }
}

void cake__shard_watches_tick(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->watching->by_shard)
    {
        const shard_watch_t *watch = CAKE_CONTAINER_OF(link, shard_watch_t, link);
        for (unsigned i = 0; watch->feed == NULL && i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
            part_t *part = watch->parts[i];
            if (part == NULL || part->source == NULL)
                continue;
            if (part->is_caught_up && part->owed == 0 && part->lacks_fingerprint &&
                cake__from_watch_fingerprint(part->source) != 0)
                owe(part, CAKE_WATCH_PROGRESS);
        }
    }
}

/* ---- Opening and stopping ---------------------------------------------------------------------------------------- */

/* A source that is still open belongs to a store that is being freed, and its keyspace frees it. */
static void free_watch(shard_watch_t *watch)
{
    cake_store_t *store = watch->store;
    cake__feeds_stop(store, watch);
    for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
        part_t *part = watch->parts[i];
        if (part == NULL)
            continue;
        store->env->ops->defer_cancel(store->env, &part->step);
        cake__buf_free(&part->given);
        store->env->ops->timer_cancel(store->env, &part->timer);
        cake__free(store->alloc, part);
    }
    store->env->ops->defer_cancel(store->env, &watch->pump);
    cake__list_remove(&watch->link);
    cake__buf_free(&watch->position);
    cake__free(store->alloc, watch);
}

void cake__shard_watches_free(cake_store_t *store)
{
    if (store->watching->by_shard.next == NULL) /* The store has failed to open before it initialized the list. */
        return;
    CAKE_LIST_FOR_EACH_SAFE(link, &store->watching->by_shard)
    free_watch(CAKE_CONTAINER_OF(link, shard_watch_t, link));
}

static void pump(void *arg)
{
    shard_watch_t *watch = arg;
    if (watch->is_stopped) {
        free_watch(watch);
    } else if (watch->store->state == CAKE__STORE_RUNNING) {
        report_owed(watch);
        start_turns(watch);
    }
}

/* The callback may stop its own watch, so the pump frees the watch later. */
static void stop_watch(cake_watch_t *base)
{
    shard_watch_t *watch = CAKE_CONTAINER_OF(base, shard_watch_t, base);
    watch->is_stopped = true;
    cake__feeds_stop(watch->store, watch);
    watch->feed = NULL;
    for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
        if (watch->parts[i] != NULL)
            close_source(watch->parts[i]);
    }
    pump_later(watch);
}

static int take_position(shard_watch_t *watch, cake_slice_t bytes)
{
    if (bytes.data == NULL || bytes.len < HEAD_BYTES)
        return CAKE_EPARSE;
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    if (cake__get_u8(&reader) != CAKE__POSITION_OF_SHARD)
        return CAKE_EVERSION;
    if (cake__get_u32(&reader) != watch->name_hash)
        return CAKE_EINVAL;
    const unsigned index = cake__get_u16(&reader);
    if (index >= CAKE__KEYSPACE_SHARDS_MAX)
        return CAKE_EPARSE;
    part_t *part = part_at(watch, index);
    if (part == NULL || part->is_known)
        return part == NULL ? CAKE_ENOMEM : CAKE_EINVAL;
    part->is_known = true;
    part->created = cake__get_u64(&reader);
    part->fingerprint = cake__get_u64(&reader);
    if (cake__reader_left(&reader) == 0) {
        owe(part, CAKE_WATCH_RESET);
        return 0;
    }
    cake__put_bytes(&part->given, reader.at, cake__reader_left(&reader));
    return part->given.err != 0 ? part->given.err : check_inner_position(watch, part);
}

typedef struct {
    cake_store_t *store;
    cake_shard_watch_options_t options;
    cake_shard_event_fn fn;
    void *arg;
    bool waits; /* The caller waits until a feed has tried all shards. */
    shard_watch_t *watch;
    cake_watch_t **out;
} opening_t;

static int add_watch(void *arg)
{
    opening_t *opening = arg;
    cake_store_t *store = opening->store;
    const cake_shard_watch_options_t *options = &opening->options;
    const cake_slice_t name = cake__slice_str(options->keyspace);
    if (cake__store_is_stopping(store))
        return CAKE_ECLOSED;
    shard_watch_t *watch = cake__calloc(store->alloc, 1, sizeof *watch);
    if (watch == NULL)
        return CAKE_ENOMEM;
    watch->base = (cake_watch_t){store->env, stop_watch};
    watch->store = store;
    memcpy(watch->keyspace, name.data, name.len);
    watch->name_hash = (uint32_t)cake__hash_bytes(name.data, name.len);
    watch->fn = opening->fn;
    watch->arg = opening->arg;
    watch->credit = options->credit != 0 ? options->credit : CAKE__CREDIT_DEFAULT;
    watch->only_local = options->only_local;
    watch->only_new = options->only_new;
    watch->position.alloc = store->alloc;
    watch->pump = CAKE_DEFERRED_INIT(pump, watch);
    cake__list_t *lists[] = {&watch->link, &watch->owing, &watch->turns, &watch->lagging, &watch->starting};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    cake__list_push_back(&store->watching->by_shard, &watch->link);
    int err = 0;
    for (size_t i = 0; err == 0 && i < options->position_count; i++)
        err = take_position(watch, options->positions[i]);
    err = err != 0 ? err : review(watch, opening->waits ? CAKE__FETCH_ONLY_NEW : 0);
    watch->only_new = false;
    if (err != 0) {
        stop_watch(&watch->base);
        return err;
    }
    cake__watching_keep_up(store);
    opening->watch = watch;
    *opening->out = &watch->base;
    return 0;
}

int cake_store_watch_shards(cake_store_t *store, const cake_shard_watch_options_t *options, cake_shard_event_fn fn,
                            void *arg, cake_watch_t **watch)
{
    if (watch == NULL)
        return CAKE_EINVAL;
    *watch = NULL;
    opening_t opening = {.store = store, .fn = fn, .arg = arg, .out = watch};
    cake_shard_watch_options_t *own = &opening.options;
    if (store == NULL || fn == NULL || options == NULL || cake__options_copy(own, sizeof *own, options) != 0 ||
        own->keyspace == NULL || !cake__is_name(cake__slice_str(own->keyspace), CAKE_KEYSPACE_NAME_MAX) ||
        cake__is_shard_keyspace(cake__slice_str(own->keyspace)) || (own->positions == NULL && own->position_count > 0))
        return CAKE_EINVAL;
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    own->only_new &= own->position_count == 0;
    opening.waits = own->only_new && !store->env->ops->on_loop(store->env);
    err = cake__store_run(store, add_watch, &opening);
    if (err == 0 && opening.waits)
        cake__feeds_await(store, opening.watch);
    cake__store_leave(store);
    return err;
}

typedef struct {
    shard_watch_t *watch;
    uint64_t events;
} grant_t;

static int add_credit(void *arg)
{
    const grant_t *grant = arg;
    shard_watch_t *watch = grant->watch;
    if (watch->feed != NULL) {
        cake__feed_grant(watch->feed, grant->events);
        return 0;
    }
    watch->credit += cake__min_u64(grant->events, UINT64_MAX - watch->credit);
    watch->has_new_credit = true;
    pump_later(watch);
    return 0;
}

int cake__shard_watch_grant(cake_watch_t *base, uint64_t events)
{
    if (base == NULL || base->stop != stop_watch)
        return CAKE_EINVAL;
    grant_t grant = {CAKE_CONTAINER_OF(base, shard_watch_t, base), events};
    return cake__run_on_loop(base->env, add_credit, &grant);
}
