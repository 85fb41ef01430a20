/* feed.c is the watcher's side of a feed (feed.h). A feed has one *part* for each shard.
 *
 *     idle ──▶ queued ──▶ fetching ──▶ ready, while its batch is being reported ──▶ idle, or queued if there is more
 *
 * Only a few parts are fetching or ready at a time, and a slow reader's large batches are discarded, which bounds the
 * memory. Even fewer parts are catching up for the first time, so that the others do not fall far behind again.
 *
 * Unless the watcher follows single shards, a reset of one shard restarts all shards, because the watcher discards its
 * whole copy of the keyspace.
 *
 *     position   version u8, keyspace u32 (of its name's hash), since u64, count varint, a position string per shard
 *
 * The position of a shard is empty if the shard starts at `since`. The count is 0 if a reset is yet to be reported. */
#include "store/watching/feed.h"

#include "base/bits.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/shard_frontend.h"
#include "store/sharding/levels.h"
#include "store/watching/position.h"
#include "store/watching/watch.h"

#define BUSY_MAX     16u
#define STARTING_MAX 8u
#define READY_BYTES  (8u << 20)   /* A feed without credit keeps no further batch above this size. */
#define KEPT_BYTES   (512u << 10) /* A batch up to this size is never discarded. */
#define RENEW_MS     5000u
#define KEEP_MS      15000u
#define WARN_MS      60000u
#define TIMEOUTS     4u /* A fetch may take this multiple of the store's timeout, to leave time for other voters. */

typedef enum { IS_IDLE, IS_QUEUED, IS_FETCHING, IS_READY } state_t;

typedef struct {
    cake__list_t link; /* The part is in feed->queue or feed->ready, according to its state. */
    cake__feed_t *feed;
    state_t state;
    cake__buf_t position; /* The position follows the last change that was reported. */
    cake__buf_t batch;
    cake__reader_t reader;
    uint64_t token;
    uint64_t fingerprint; /* The fingerprint belongs to the position, unless it is 0. */
    uint64_t run;         /* This is the actor of the voter's process. */
    uint64_t renew_ns;
    uint64_t unanswered_ns; /* No voter has replied since a fetch at this time, unless it is 0. */
    cake_hlc_t since;       /* The part was up to date at this time. */
    cake_hlc_t asked_at;    /* The last fetch was sent at this time. */
    cake_hlc_t started_at;  /* The part was first queued at this time. */
    uint16_t voter;
    bool is_due;   /* The part has to fetch again after its current batch. */
    bool is_stale; /* The reply to the running fetch must be ignored. */
    bool is_starting;
    bool was_tried;
    bool is_opening;                 /* A request is opening the relay in advance. */
    bool is_caught_up, has_progress; /* The watcher of single shards has had that event, or lacks a fingerprint. */
    bool is_confirming;   /* The fetch requires a voter with the writes that a quorum had acknowledged at opened_ns. */
    uint64_t progress_ns; /* The next event of progress may follow at this time. */
} part_t;

struct cake__feed {
    cake__list_t link;
    cake_store_t *store;
    cake__sharded_t *keyspace;
    cake__feed_options_t options; /* The members credit, since and starts_with_reset are kept current. */
    uint64_t id;
    cake__list_t queue, ready;
    unsigned count;
    unsigned started; /* The parts before this index have been queued at least once. */
    unsigned starting, busy, in_flight, tried;
    uint64_t opening_ends_ns; /* This is 0 after all shards have been tried. */
    uint64_t opened_ns, warn_ns, keep_ns;
    bool is_pumping, is_stopped;
    cake_deferred_t pump;
    part_t parts[];
};

typedef struct {
    cake__list_t link;
    cake_store_t *store;
    const void *owner;
    cake_gate_t gate;
} waiter_t;

static cake__store_shard_t *shard_of(const part_t *part)
{
    return &part->feed->keyspace->shards[part - part->feed->parts];
}

static void pump_later(cake__feed_t *feed)
{
    feed->store->env->ops->defer(feed->store->env, &feed->pump);
}

cake_hlc_t cake__feed_now(const cake_store_t *store)
{
    return cake__max_u64(cake_hlc_from_parts(cake__wall_ms(store->env), 0), cake_clock_last(&store->node->clock) + 1);
}

/* ---- Opening and stopping ---------------------------------------------------------------------------------------- */

static bool is_opening(cake_store_t *store, const void *owner)
{
    CAKE_LIST_FOR_EACH(link, &store->watching->feeds)
    {
        const cake__feed_t *feed = CAKE_CONTAINER_OF(link, cake__feed_t, link);
        if (feed->options.owner == owner && feed->opening_ends_ns != 0)
            return true;
    }
    return false;
}

static void release_waiters(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->watching->waiters)
    {
        waiter_t *waiter = CAKE_CONTAINER_OF(link, waiter_t, link);
        if (is_opening(store, waiter->owner))
            continue;
        cake__list_remove(link);
        store->env->ops->gate_open(store->env, &waiter->gate);
    }
}

static int add_waiter(void *arg)
{
    waiter_t *waiter = arg;
    cake__list_init(&waiter->link);
    cake__list_push_back(&waiter->store->watching->waiters, &waiter->link);
    release_waiters(waiter->store);
    return 0;
}

void cake__feeds_await(cake_store_t *store, const void *owner)
{
    waiter_t waiter = {.store = store, .owner = owner};
    if (cake__sharded_first(store) != NULL)
        (void)cake__run_and_wait(store->env, add_waiter, &waiter, &waiter.gate);
}

/* The caller may write as soon as it is released, so a relay that opens later must not skip the existing changes. */
static void end_opening(cake__feed_t *feed)
{
    if (feed->opening_ends_ns == 0)
        return;
    for (unsigned i = 0; i < feed->count; i++)
        feed->parts[i].is_stale |= feed->parts[i].state == IS_FETCHING && !feed->parts[i].was_tried;
    feed->options.flags &= ~(unsigned)CAKE__FETCH_ONLY_NEW;
    feed->opening_ends_ns = 0;
    release_waiters(feed->store);
}

static void signal_node(const cake__feed_t *feed, uint16_t node_id, cake__signal_kind_t kind)
{
    unsigned i = 0;
    while (i < feed->count && feed->parts[i].voter != node_id)
        i++;
    if (i < feed->count)
        cake__watch_signal(feed->store, node_id, kind, feed->id, CAKE__ALL_SHARDS);
}

static void signal_relays(const cake__feed_t *feed, cake__signal_kind_t kind)
{
    signal_node(feed, feed->store->node->id, kind);
    CAKE_LIST_FOR_EACH(link, &feed->store->peers->all)
    signal_node(feed, CAKE_CONTAINER_OF(link, cake__peer_t, link)->node_id, kind);
}

static void free_if_unused(cake__feed_t *feed)
{
    cake_store_t *store = feed->store;
    if (!feed->is_stopped || feed->is_pumping || feed->in_flight > 0)
        return;
    if (store->state == CAKE__STORE_RUNNING)
        signal_relays(feed, CAKE__SIGNAL_CLOSE);
    for (unsigned i = 0; i < feed->count; i++) {
        cake__buf_free(&feed->parts[i].position);
        cake__buf_free(&feed->parts[i].batch);
    }
    store->env->ops->defer_cancel(store->env, &feed->pump);
    cake__free(store->alloc, feed);
}

static void stop_feed(cake__feed_t *feed)
{
    feed->is_stopped = true;
    cake__list_remove(&feed->link);
    end_opening(feed);
    free_if_unused(feed);
}

void cake__feeds_stop(cake_store_t *store, const void *owner)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->watching->feeds)
    {
        cake__feed_t *feed = CAKE_CONTAINER_OF(link, cake__feed_t, link);
        if (feed->options.owner == owner)
            stop_feed(feed);
    }
}

void cake__feeds_end_deleted(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->watching->feeds)
    {
        cake__feed_t *feed = CAKE_CONTAINER_OF(link, cake__feed_t, link);
        if (!cake__sharded_is_deleted(feed->keyspace))
            continue;
        if (feed->options.on_deleted != NULL)
            feed->options.on_deleted(feed->options.owner, feed->options.credit);
        stop_feed(feed);
    }
}

/* ---- Parts ------------------------------------------------------------------------------------------------------- */

static void make_due(part_t *part)
{
    part->is_due = part->state == IS_FETCHING || part->state == IS_READY;
    if (part->state != IS_IDLE)
        return;
    part->state = IS_QUEUED;
    cake__list_push_back(&part->feed->queue, &part->link);
    pump_later(part->feed);
}

static void end_start(part_t *part)
{
    part->feed->starting -= part->is_starting;
    part->is_starting = false;
}

/* Makes a part that is fetching or ready idle, unless it is due. */
static void end_batch(part_t *part)
{
    cake__list_remove(&part->link);
    cake__buf_free(&part->batch);
    part->state = IS_IDLE;
    part->feed->busy--;
    if (part->is_due)
        make_due(part);
    pump_later(part->feed);
}

/* The next tick tries again. */
static void fail(part_t *part, int err, const char *message)
{
    cake__feed_t *feed = part->feed;
    char text[CAKE__SHARD_TEXT_MAX];
    if (err != CAKE_ECLOSED && cake__now_ns(feed->store->env) >= feed->warn_ns) {
        feed->warn_ns = cake__deadline_ns(feed->store->env, WARN_MS);
        cake__log(feed->store->log, CAKE_LOG_WARN, "a watch is waiting for %s",
                  message != NULL ? message : cake__shard_say(shard_of(part), text, "%s", cake_strerror(err)));
    }
    part->is_due = part->is_confirming = false;
    part->renew_ns = 0;
    end_start(part);
    end_batch(part);
}

static int set_position(part_t *part, cake_slice_t position)
{
    cake__buf_t copy = {.alloc = part->position.alloc};
    if (!cake__slice_equal(position, cake__buf_slice(&part->position)))
        part->fingerprint = 0;
    if (position.len == part->position.len && position.len > 0) {
        memcpy(part->position.data, position.data, position.len);
        return 0;
    }
    cake__put_bytes(&copy, position.data, position.len);
    if (copy.err != 0)
        return copy.err;
    cake__buf_free(&part->position);
    part->position = copy;
    return 0;
}

static void report_event(part_t *part, cake_shard_event_kind_t kind, const cake_change_t *change)
{
    cake__feed_options_t *options = &part->feed->options;
    const cake_shard_event_t event = {kind, shard_of(part)->index, cake__buf_slice(&part->position), change};
    CAKE_ASSERT(options->credit > 0);
    options->credit--;
    part->has_progress = part->fingerprint == 0;
    part->is_caught_up = kind == CAKE_WATCH_CAUGHT_UP || (part->is_caught_up && kind != CAKE_WATCH_RESET);
    options->on_shard_event(options->arg, &event, part->fingerprint);
}

/* Runs when the watcher of single shards has all changes of the shard. A busy shard reports its progress rarely.
 * The voter that sends the documents may lag, so a shard with a quorum has caught up only after a further fetch. */
static void report_progress(part_t *part)
{
    cake_env_t *env = part->feed->store->env;
    const cake__store_shard_t *shard = shard_of(part);
    const bool has_quorum = cake__shard_suffices(shard, CAKE_QUORUM, cake__shard_live_members(shard));
    part->is_confirming = !part->is_caught_up && !part->is_confirming && has_quorum;
    if (part->is_confirming) {
        make_due(part);
    } else if (!part->is_caught_up) {
        report_event(part, CAKE_WATCH_CAUGHT_UP, NULL);
    } else if (part->has_progress && part->fingerprint != 0 && cake__now_ns(env) >= part->progress_ns) {
        part->progress_ns = cake__deadline_ns(env, RENEW_MS);
        report_event(part, CAKE_WATCH_PROGRESS, NULL);
    }
}

static void take_trailer(part_t *part)
{
    const uint64_t token = cake__get_u64(&part->reader);
    const bool has_more = cake__get_u8(&part->reader) != 0;
    const cake_slice_t position = cake__get_string(&part->reader, CAKE__FORWARD_BYTES_MAX);
    const uint64_t fingerprint = cake__reader_left(&part->reader) > 0 ? cake__get_u64(&part->reader) : 0;
    const int err = cake__reader_done(&part->reader) ? set_position(part, position) : CAKE_EPARSE;
    if (err != 0) {
        fail(part, err, NULL);
        return;
    }
    part->token = token;
    part->fingerprint = fingerprint != 0 ? fingerprint : part->fingerprint;
    part->since = has_more ? part->since : part->asked_at;
    part->is_due |= has_more;
    part->renew_ns = cake__deadline_ns(part->feed->store->env, RENEW_MS);
    if (!has_more)
        end_start(part);
    end_batch(part);
    if (!has_more && part->feed->options.on_shard_event != NULL)
        report_progress(part);
}

static bool is_saturated(const cake__feed_t *feed)
{
    size_t bytes = 0;
    CAKE_LIST_FOR_EACH(link, &feed->ready)
    bytes += CAKE_CONTAINER_OF(link, part_t, link)->batch.len;
    return feed->options.credit == 0 && bytes > READY_BYTES;
}

/* A batch without changes needs no credit, unless it can cause an event of its shard. If it has more, its relay is
 * waiting, and other parts may start. */
static void take_batch(part_t *part, const cake__forward_outcome_t *outcome)
{
    const cake__peer_t *peer = cake__peer_find(part->feed->store, outcome->node_id);
    part->run = peer != NULL ? peer->actor : 0;
    part->token = 0; /* If the batch is abandoned halfway, the position is ahead of the previous relay. */
    cake__put_bytes(&part->batch, outcome->body.data, outcome->body.len);
    part->reader = cake__reader(part->batch.data, part->batch.len);
    if (part->batch.len == 0) {
        fail(part, part->batch.err != 0 ? part->batch.err : CAKE_EPARSE, NULL);
    } else if (part->batch.data[0] == 0 && part->feed->options.on_shard_event == NULL) {
        (void)cake__get_u8(&part->reader);
        end_start(part);
        take_trailer(part);
    } else if (part->batch.len > KEPT_BYTES && is_saturated(part->feed)) {
        part->is_due = true; /* The next fetch has an outdated token, so a new relay starts at the position. */
        end_batch(part);
    } else {
        if (part->batch.data[0] == 0)
            end_start(part);
        part->state = IS_READY;
        cake__list_push_back(&part->feed->ready, &part->link);
        pump_later(part->feed);
    }
}

static void note_try(part_t *part)
{
    part->feed->tried += !part->was_tried;
    part->was_tried = true;
    if (part->feed->tried == part->feed->count)
        end_opening(part->feed);
}

static void on_fetched(const cake__forward_outcome_t *outcome, void *arg)
{
    part_t *part = arg;
    cake__feed_t *feed = part->feed;
    feed->in_flight--;
    part->voter = outcome->err == 0 ? outcome->node_id : part->voter;
    part->unanswered_ns = outcome->err == 0 ? 0 : part->unanswered_ns;
    if (feed->is_stopped) {
        free_if_unused(feed);
        return;
    }
    note_try(part);
    if (part->is_stale) {
        part->is_stale = false;
        part->is_due = part < feed->parts + feed->started;
        end_batch(part);
    } else if (outcome->err != 0) {
        fail(part, outcome->err, outcome->message);
    } else {
        take_batch(part, outcome);
    }
}

static int send_fetch(part_t *part, unsigned flags, cake__forward_fn done)
{
    cake__feed_t *feed = part->feed;
    const bool has_fingerprint = (flags & CAKE__FETCH_NEVER_REPLAYS) == 0;
    const uint64_t timeout_ms = feed->store->options.timeout_ms + 2 * CAKE__RELAY_WAIT_MS;
    cake__buf_t out = {.alloc = feed->store->alloc};
    cake__put_u64(&out, feed->id);
    cake__put_u64(&out, part->token);
    cake__put_u8(&out, (uint8_t)(flags | (has_fingerprint ? CAKE__FETCH_HAS_FINGERPRINT : 0)));
    cake__put_u64(&out, has_fingerprint && part->position.len > 0 ? part->fingerprint : part->since);
    cake__put_string(&out, cake__buf_slice(&part->position));
    const cake__forward_request_t request = {.kind = CAKE__FORWARD_WATCH,
                                             .body = cake__buf_slice(&out),
                                             .timeout_ms = TIMEOUTS * timeout_ms,
                                             .is_repeatable = true,
                                             .patience_ms = timeout_ms / 2 + 1,
                                             .preferred = part->voter,
                                             .quorum_ns = part->is_confirming ? feed->opened_ns : 0};
    const int err = out.err != 0 ? out.err : cake__shard_forward(shard_of(part), &request, done, part);
    cake__buf_free(&out);
    feed->in_flight += err == 0;
    return err;
}

static void fetch(part_t *part)
{
    cake__feed_t *feed = part->feed;
    const int err = send_fetch(part, feed->options.flags, on_fetched);
    part->state = IS_FETCHING;
    part->asked_at = cake__feed_now(feed->store);
    part->unanswered_ns = part->unanswered_ns != 0 ? part->unanswered_ns : cake__now_ns(feed->store->env);
    feed->busy++;
    if (err != 0) {
        note_try(part);
        fail(part, err, NULL);
    }
}

static void on_opened(const cake__forward_outcome_t *outcome, void *arg)
{
    part_t *part = arg;
    cake__feed_t *feed = part->feed;
    feed->in_flight--;
    part->is_opening = false;
    if (outcome->err == 0 && part->voter == 0)
        part->voter = outcome->node_id;
    if (feed->is_stopped)
        free_if_unused(feed);
    else
        pump_later(feed);
}

/* Opens the relay of a part that waits for its first turn. A part that starts with all documents can miss nothing. */
static void open_in_advance(part_t *part)
{
    const bool waits = part->state == IS_QUEUED || part >= part->feed->parts + part->feed->started;
    if (!waits || part->voter != 0 || part->is_opening || (part->position.len == 0 && part->since == 0))
        return;
    part->token = cake__draw_u64(part->feed->store->env) >> 1;
    part->is_opening = send_fetch(part, CAKE__FETCH_ONLY_OPENS, on_opened) == 0;
}

/* ---- Reporting --------------------------------------------------------------------------------------------------- */

static void reset(cake__feed_t *feed)
{
    for (unsigned i = 0; i < feed->count; i++) {
        part_t *part = &feed->parts[i];
        part->is_due = part->is_starting = false;
        part->is_stale = part->state == IS_FETCHING;
        part->token = part->since = part->fingerprint = 0;
        cake__buf_free(&part->position);
        if (part->state == IS_READY)
            end_batch(part);
        cake__list_remove(&part->link);
        part->state = part->is_stale ? IS_FETCHING : IS_IDLE;
    }
    end_opening(feed);
    feed->started = feed->starting = 0;
    feed->options.since = 0;
    feed->options.starts_with_reset = false;
    feed->options.fn(feed->options.arg,
                     &(cake_change_t){.keyspace = feed->keyspace->definition.name, .is_reset = true});
}

static void report_change(part_t *part)
{
    cake__feed_options_t *options = &part->feed->options;
    cake__reader_t *reader = &part->reader;
    const unsigned flags = cake__get_u8(reader);
    cake_change_t change = {.keyspace = part->feed->keyspace->definition.name,
                            .is_delete = (flags & CAKE__FED_DELETE) != 0,
                            .is_expired = (flags & CAKE__FED_EXPIRED) != 0};
    change.timestamp = cake__get_u64(reader);
    change.expires_ms = cake__get_varint(reader);
    change.key = cake__get_string(reader, CAKE_KEY_MAX);
    change.value = cake__get_string(reader, CAKE__FORWARD_BYTES_MAX);
    const cake_slice_t position = cake__get_string(reader, CAKE__FORWARD_BYTES_MAX);
    const bool is_reset = (flags & CAKE__FED_RESET) != 0;
    const bool is_by_shard = options->on_shard_event != NULL;
    const int err = reader->err != 0 ? CAKE_EPARSE : is_reset && !is_by_shard ? 0 : set_position(part, position);
    if (change.timestamp >= part->started_at) /* A busy shard may never run out of changes, but its backlog is over. */
        end_start(part);
    if (err != 0) {
        fail(part, err, NULL);
    } else if (is_by_shard) {
        part->fingerprint = 0;
        part->since = is_reset ? 0 : part->since;
        report_event(part, is_reset ? CAKE_WATCH_RESET : CAKE_WATCH_CHANGE, is_reset ? NULL : &change);
    } else if (!is_reset) {
        part->fingerprint = 0;
        options->credit--;
        options->fn(options->arg, &change);
    } else if ((options->flags & CAKE__FETCH_NEVER_REPLAYS) == 0) {
        reset(part->feed);
    } else if (options->on_gap != NULL) {
        options->on_gap(options->arg, shard_of(part)->index);
    }
}

static void report(cake__feed_t *feed)
{
    if (feed->options.starts_with_reset)
        reset(feed);
    while (!feed->is_stopped && !cake__list_is_empty(&feed->ready)) {
        part_t *part = CAKE_CONTAINER_OF(feed->ready.next, part_t, link);
        if (feed->options.credit == 0 && feed->options.on_shard_event != NULL)
            return;
        if (cake__reader_left(&part->reader) == 0 || *part->reader.at == 0) {
            (void)cake__get_u8(&part->reader);
            take_trailer(part);
        } else if (feed->options.credit > 0) {
            report_change(part);
        } else {
            return;
        }
    }
}

/* Without credit, concurrent fetches could bring batches that have to be discarded. */
static bool wants_batches(const cake__feed_t *feed)
{
    return feed->options.credit > 0 || (feed->in_flight == 0 && !is_saturated(feed));
}

static void pump(void *arg)
{
    cake__feed_t *feed = arg;
    if (feed->store->state != CAKE__STORE_RUNNING || feed->is_stopped)
        return;
    feed->is_pumping = true;
    report(feed);
    while (!feed->is_stopped && feed->starting < STARTING_MAX && feed->started < feed->count) {
        part_t *part = &feed->parts[feed->started++];
        part->is_starting = true;
        part->started_at = cake__feed_now(feed->store);
        feed->starting++;
        make_due(part);
    }
    while (!feed->is_stopped && feed->busy < BUSY_MAX && !cake__list_is_empty(&feed->queue) && wants_batches(feed))
        fetch(CAKE_CONTAINER_OF(cake__list_pop_front(&feed->queue), part_t, link));
    feed->is_pumping = false;
    free_if_unused(feed);
}

void cake__feed_grant(cake__feed_t *feed, uint64_t changes)
{
    feed->options.credit += cake__min_u64(changes, UINT64_MAX - feed->options.credit);
    pump_later(feed);
}

/* ---- Rings and renewals ------------------------------------------------------------------------------------------ */

bool cake__feeds_ring(cake_store_t *store, uint16_t voter, uint64_t feed_id, unsigned shard)
{
    CAKE_LIST_FOR_EACH(link, &store->watching->feeds)
    {
        cake__feed_t *feed = CAKE_CONTAINER_OF(link, cake__feed_t, link);
        if (feed->id != feed_id || shard >= feed->count)
            continue;
        part_t *part = &feed->parts[shard];
        if (shard >= feed->started && part->token == 0)
            return false;
        if (shard < feed->started)
            make_due(part);
        return part->voter == voter || part->state == IS_FETCHING || part->is_opening;
    }
    return false;
}

static bool may_have_lost_relay(const part_t *part)
{
    const cake__layout_t *layout = &shard_of(part)->layout;
    const cake__peer_t *peer = cake__peer_find(part->feed->store, part->voter);
    return (cake__layout_voters(layout) & cake__layout_find(layout, part->voter)) == 0 ||
           (peer != NULL && (peer->status != CAKE_ALIVE || !peer->has_store || peer->actor != part->run));
}

static void keep_relays(cake__feed_t *feed)
{
    cake_env_t *env = feed->store->env;
    const bool is_waiting =
        feed->started < feed->count || !cake__list_is_empty(&feed->queue) || !cake__list_is_empty(&feed->ready);
    if (!is_waiting || (feed->options.flags & CAKE__FETCH_NEVER_REPLAYS) != 0 || cake__store_is_stopping(feed->store))
        return;
    for (unsigned i = 0; i < feed->count; i++)
        open_in_advance(&feed->parts[i]);
    if (cake__now_ns(env) < feed->keep_ns)
        return;
    feed->keep_ns = cake__deadline_ns(env, KEEP_MS);
    signal_relays(feed, CAKE__SIGNAL_KEEP);
}

void cake__feeds_tick(cake_store_t *store)
{
    const uint64_t now_ns = cake__now_ns(store->env);
    CAKE_LIST_FOR_EACH(link, &store->watching->feeds)
    {
        cake__feed_t *feed = CAKE_CONTAINER_OF(link, cake__feed_t, link);
        if (now_ns >= feed->opening_ends_ns || cake__store_is_stopping(store))
            end_opening(feed);
        keep_relays(feed);
        for (part_t *part = feed->parts; part < feed->parts + feed->started; part++) {
            if (part->state == IS_IDLE && (now_ns >= part->renew_ns || may_have_lost_relay(part)))
                make_due(part);
        }
    }
}

cake__shard_set_t cake__watch_silent_shards(cake_store_t *store, const cake_watch_t *watch, uint64_t silent_ms)
{
    const uint64_t now_ns = cake__now_ns(store->env);
    cake__shard_set_t silent = {0};
    CAKE_LIST_FOR_EACH(link, &store->watching->feeds)
    {
        const cake__feed_t *feed = CAKE_CONTAINER_OF(link, cake__feed_t, link);
        for (unsigned i = 0; feed->options.owner == watch && i < feed->count; i++) {
            const uint64_t since_ns = feed->parts[i].unanswered_ns;
            if (since_ns != 0 && now_ns - since_ns >= silent_ms * CAKE_NS_PER_MS)
                cake__bits_set(silent.words, i, true);
        }
    }
    return silent;
}

/* ---- Positions --------------------------------------------------------------------------------------------------- */

void cake__feed_position(const cake__feed_t *feed, cake__buf_t *out)
{
    const cake_slice_t name = cake__slice_str(feed->keyspace->definition.name);
    const unsigned count = feed->options.starts_with_reset ? 0 : feed->count;
    cake__put_u8(out, CAKE__POSITION_SHARDED);
    cake__put_u32(out, (uint32_t)cake__hash_bytes(name.data, name.len));
    cake__put_u64(out, feed->options.since);
    cake__put_varint(out, count);
    for (unsigned i = 0; i < count; i++)
        cake__put_string(out, cake__buf_slice(&feed->parts[i].position));
}

int cake__feed_resume_shard(cake__feed_t *feed, unsigned shard, cake_slice_t position, uint64_t fingerprint)
{
    CAKE_ASSERT(shard < feed->count && feed->started == 0);
    const int err = set_position(&feed->parts[shard], position);
    feed->parts[shard].fingerprint = fingerprint;
    return err;
}

/* Only a voter can resolve the position of a shard, but any node can parse it. */
static int take_shard_position(part_t *part, cake_slice_t bytes)
{
    cake__read_position_t position;
    cake__position_init(&position, part->feed->store->alloc);
    const int err = bytes.len == 0 ? 0 : cake__position_take(shard_of(part)->held, bytes, &position);
    if (err == 0)
        cake__position_free(&position);
    return err != 0 && err != CAKE_EBUSY ? err : set_position(part, bytes);
}

/* The caller has checked the version and the name. Another count of shards stems from an earlier keyspace. */
static int take_position(cake__feed_t *feed, cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    (void)cake__get_bytes(&reader, sizeof(uint8_t) + sizeof(uint32_t));
    feed->options.since = cake__get_u64(&reader);
    const uint64_t count = cake__get_varint(&reader);
    int err = 0;
    feed->options.starts_with_reset = count != feed->count;
    for (uint64_t i = 0; i < count && err == 0 && reader.err == 0; i++) {
        const cake_slice_t position = cake__get_string(&reader, CAKE__FORWARD_BYTES_MAX);
        err = count == feed->count ? take_shard_position(&feed->parts[i], position) : 0;
    }
    return err != 0 ? err : cake__reader_done(&reader) ? 0 : CAKE_EPARSE;
}

int cake__feed_open(cake__sharded_t *keyspace, const cake__feed_options_t *options, cake__feed_t **out)
{
    cake_store_t *store = keyspace->shards[0].store;
    const unsigned count = keyspace->definition.shard_count;
    cake__feed_t *feed = cake__calloc(store->alloc, 1, sizeof *feed + count * sizeof(part_t));
    if (feed == NULL)
        return CAKE_ENOMEM;
    *feed = (cake__feed_t){.store = store,
                           .keyspace = keyspace,
                           .options = *options,
                           .id = cake__draw_u64(store->env),
                           .count = count,
                           .opened_ns = cake__now_ns(store->env),
                           .opening_ends_ns = cake__deadline_ns(store->env, store->options.timeout_ms),
                           .pump = CAKE_DEFERRED_INIT(pump, feed)};
    cake__list_init(&feed->link);
    cake__list_init(&feed->queue);
    cake__list_init(&feed->ready);
    for (unsigned i = 0; i < count; i++) {
        feed->parts[i] = (part_t){.feed = feed, .position.alloc = store->alloc, .batch.alloc = store->alloc};
        cake__list_init(&feed->parts[i].link);
    }
    const int err = options->position.len == 0 ? 0 : take_position(feed, options->position);
    if (err != 0) {
        stop_feed(feed);
        return err;
    }
    for (unsigned i = 0; i < count; i++)
        feed->parts[i].since = feed->options.since;
    cake__list_push_back(&store->watching->feeds, &feed->link);
    cake__watching_keep_up(store);
    pump_later(feed);
    *out = feed;
    return 0;
}
