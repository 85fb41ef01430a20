#include "store/catching_up/want.h"

#include "store/catching_up/pulse.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/store.h"

#define BACKOFF_MIN_MS  100u
#define BACKOFF_MAX_MS  5000u
#define JOINING_MAX_MS  800u /* A joining node retries sooner, because it serves no client until it has joined. */
#define BUSY_MS         500u
#define WAITS_MAX       20u                      /* for a writer that does not say that it has something */
#define FAILURES_MAX    4u                       /* of a want in a row, which take some three seconds at least */
#define SILENT_NS       (5000u * CAKE_NS_PER_MS) /* a node that was not heard of for so long may send nothing, either */
#define WIDTH_FACTOR    32u                      /* of max_sessions, at most */
#define PATIENCE_MIN_MS 2000u
#define PATIENCE_MS     10000u

static uint64_t due_ns_of(const cake__heap_node_t *node)
{
    const void *want = (const char *)node - offsetof(cake__want_t, node);
    return ((const cake__want_t *)want)->due_ns;
}

static bool is_before(const cake__heap_node_t *a, const cake__heap_node_t *b)
{
    return due_ns_of(a) < due_ns_of(b);
}

static uint64_t backoff_ns(const cake_store_t *store, uint32_t failures)
{
    uint64_t delay_ms = (uint64_t)BACKOFF_MIN_MS << cake__min_u64(failures, 8);
    return cake__min_u64(delay_ms, store->is_joined ? BACKOFF_MAX_MS : JOINING_MAX_MS) * CAKE_NS_PER_MS;
}

/* The timer runs in a turn of its own, once for all wants of this turn. */
static void arm_timer(cake_store_t *store, uint64_t at_ns)
{
    if (store->state != CAKE__STORE_RUNNING)
        return;
    if (!store->wants->timer.is_armed || store->wants->timer.deadline_ns > at_ns)
        store->env->ops->timer_arm(store->env, &store->wants->timer, at_ns);
}

/* ---- sources ------------------------------------------------------------------------------------------------------*/

static cake__want_source_t *find_source(const cake_store_t *store, uint16_t node_id)
{
    CAKE_LIST_FOR_EACH(link, &store->wants->sources)
    {
        cake__want_source_t *source = CAKE_CONTAINER_OF(link, cake__want_source_t, link);
        if (source->node_id == node_id)
            return source;
    }
    return NULL;
}

static cake__want_source_t *make_source(cake_store_t *store, uint16_t node_id)
{
    cake__want_source_t *source = cake__calloc(store->alloc, 1, sizeof *source);
    if (source == NULL)
        return NULL;
    source->node_id = node_id;
    source->width = store->options.max_sessions;
    cake__list_init(&source->link);
    cake__list_init(&source->ready);
    cake__list_init(&source->others);
    if (cake__list_is_empty(&store->wants->sources))
        cake__heap_init(&store->wants->waiting, is_before); /* nothing is in it */
    cake__list_push_back(&store->wants->sources, &source->link);
    return source;
}

static void leave_source(cake_store_t *store, cake__want_source_t *source)
{
    if (source->want_count > 0 || source->pull_count > 0)
        return;
    cake__list_remove(&source->link);
    cake__free(store->alloc, source);
}

/* ---- wants --------------------------------------------------------------------------------------------------------*/

static void take_out(cake__want_t *want)
{
    if (want->state == CAKE__WANT_WAITING)
        cake__heap_remove(&want->keyspace->store->wants->waiting, &want->node);
    cake__list_remove(&want->link);
}

static void set_state(cake__want_t *want, cake__want_state_t state)
{
    want->state = state;
    cake__list_push_back(state == CAKE__WANT_READY ? &want->source->ready : &want->source->others, &want->link);
    if (state == CAKE__WANT_WAITING)
        cake__heap_insert(&want->keyspace->store->wants->waiting, &want->node);
}

static void wait_for(cake__want_t *want, uint64_t delay_ns)
{
    cake_store_t *store = want->keyspace->store;
    want->due_ns = cake__now_ns(store->env) + delay_ns;
    set_state(want, CAKE__WANT_WAITING);
    arm_timer(store, want->due_ns);
}

static void postpone(cake__want_t *want, uint64_t delay_ns)
{
    take_out(want);
    wait_for(want, delay_ns);
}

static void end_listed(cake__want_t *want)
{
    want->source->listed_count -= want->is_listed;
    want->is_listed = false;
    cake__context_free(&want->listed);
}

static void free_want(cake__want_t *want)
{
    cake_store_t *store = want->keyspace->store;
    cake__want_t **at = &want->keyspace->wants;
    while (*at != want)
        at = &(*at)->next;
    *at = want->next;
    take_out(want);
    end_listed(want);
    cake__context_free(&want->context);
    want->source->want_count--;
    leave_source(store, want->source);
    cake__free(store->alloc, want);
}

/* Some of what the peer had is not here, and will not come now. So this node has to be compared with the peer again
 * (cake_store_wait_for). */
static void give_up(cake__want_t *want)
{
    cake__peer_t *peer = cake__peer_find(want->keyspace->store, want->source->node_id);
    if (peer != NULL && !want->keyspace->is_unlisted) {
        peer->is_compared = false;
        peer->listed_registry = 0;
    }
    free_want(want);
}

/* Also notes that all that was listed is here. */
static bool is_fulfilled(cake__want_t *want)
{
    const cake__context_t *ours = cake__keyspace_context(want->keyspace);
    if (want->is_listed && !want->is_forced && cake__context_covers(ours, &want->listed))
        end_listed(want);
    return !want->is_forced && cake__context_covers(ours, &want->context);
}

static void acknowledge_declined(const cake__want_t *want)
{
    cake__peer_t *peer = want->has_declined ? cake__peer_find(want->keyspace->store, want->source->node_id) : NULL;
    if (peer != NULL)
        cake__pulse_peer(peer);
}

/* A session with another source may have brought the declined write. */
static void end_fulfilled(cake__want_t *want)
{
    acknowledge_declined(want);
    free_want(want);
}

static cake__want_t *find_want(const cake__held_t *keyspace, uint16_t node_id)
{
    cake__want_t *want = keyspace->wants;
    while (want != NULL && want->source->node_id != node_id)
        want = want->next;
    return want;
}

static const cake__peer_t *find_writer(const cake_store_t *store, uint64_t actor)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->actor == actor)
            return peer;
    }
    return NULL;
}

/* Whether a node that is there sends its own writes of this keyspace, and will say so when it is asked for them
 * (cake__peer_gets_rest). */
static bool is_bringing(cake__want_t *want, const cake__peer_t *writer)
{
    const cake__want_t *its = writer == NULL ? NULL : find_want(want->keyspace, writer->node_id);
    if (writer == NULL || !cake__peer_is_there(writer) || writer->node_id == want->source->node_id)
        return false;
    if (want->keyspace->shard != NULL && its == NULL)
        return false; /* The writer may no longer have the shard. */
    bool is_silent = cake__now_ns(writer->store->env) - writer->heard_ns > SILENT_NS;
    want->waits = its == NULL ? want->waits + 1 : 0;
    return !is_silent && (its == NULL ? want->waits < WAITS_MAX : its->failures == 0);
}

/* Whether all that is lacking comes from the nodes that wrote it. */
static bool comes_from_others(cake__want_t *want)
{
    const cake_store_t *store = want->keyspace->store;
    const cake__context_t *ours = cake__keyspace_context(want->keyspace);
    const cake__actor_dots_t *theirs;
    cake__actor_dots_t spare, our_spare;
    cake__run_t gap;
    if (want->is_forced || want->is_urgent || !store->is_joined)
        return false;
    for (uint32_t index = 0; (theirs = cake__context_actor(&want->context, &index, &spare)) != NULL; index++) {
        if (!cake__actor_dots_gap(theirs, cake__context_view(ours, theirs->actor, &our_spare), 1, &gap))
            continue;
        if (!is_bringing(want, find_writer(store, theirs->actor)))
            return false;
    }
    return true;
}

static cake__want_t *make_want(cake__held_t *keyspace, uint16_t node_id, uint64_t delay_ms)
{
    cake_store_t *store = keyspace->store;
    cake__want_source_t *source = find_source(store, node_id);
    if (source == NULL)
        source = make_source(store, node_id);
    if (source == NULL)
        return NULL;
    cake__want_t *want = cake__calloc(store->alloc, 1, sizeof *want);
    if (want == NULL) {
        leave_source(store, source);
        return NULL;
    }
    *want = (cake__want_t){.next = keyspace->wants, .keyspace = keyspace, .source = source};
    keyspace->wants = want;
    source->want_count++;
    cake__list_init(&want->link);
    cake__context_init(&want->context, store->alloc);
    cake__context_init(&want->listed, store->alloc);
    wait_for(want, delay_ms * CAKE_NS_PER_MS);
    return want;
}

static void make_urgent(cake__want_t *want)
{
    if (want->state == CAKE__WANT_WAITING && want->failures == 0 && !want->is_deferred)
        postpone(want, 0);
    want->is_urgent = true;
}

int cake__want(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *context, uint64_t delay_ms,
               cake__want_kind_t kind)
{
    cake__want_t *want = find_want(keyspace, node_id);
    if (want == NULL)
        want = make_want(keyspace, node_id, delay_ms);
    if (want == NULL)
        return CAKE_ENOMEM;
    const bool is_listed = kind == CAKE__WANT_LISTED || kind == CAKE__WANT_FORCED;
    want->is_forced |= kind == CAKE__WANT_FORCED || kind == CAKE__WANT_COPY;
    if (kind == CAKE__WANT_URGENT || want->has_declined)
        make_urgent(want);
    want->source->listed_count += is_listed && !want->is_listed;
    want->is_listed |= is_listed;
    int err = is_listed ? cake__context_join(&want->listed, context) : 0;
    return err != 0 ? err : cake__context_join(&want->context, context);
}

/* A new want is empty, so it ends without a session unless a pulse follows. Without memory, the write arrives late. */
void cake__want_declined(cake__held_t *keyspace, uint16_t node_id)
{
    if (keyspace->replica_set->on_declined != NULL)
        keyspace->replica_set->on_declined(keyspace, node_id);
    if (keyspace->is_unlisted || !cake__orswot_is_joined(keyspace->set))
        return;
    cake__want_t *want = find_want(keyspace, node_id);
    if (want == NULL)
        want = make_want(keyspace, node_id, CAKE__WANT_DELAY_MS);
    if (want == NULL)
        return;
    want->has_declined = true;
    if (!is_fulfilled(want)) /* The pulse may have arrived before the write. */
        make_urgent(want);
}

void cake__drop_wants(cake_store_t *store, uint16_t node_id)
{
    cake__want_source_t *source = find_source(store, node_id);
    for (uint32_t count = source == NULL ? 0 : source->want_count; count > 0; count--) { /* the last one frees it */
        cake__list_t *link = cake__list_is_empty(&source->ready) ? source->others.next : source->ready.next;
        give_up(CAKE_CONTAINER_OF(link, cake__want_t, link));
    }
}

bool cake__has_wants(const cake_store_t *store, uint16_t node_id)
{
    const cake__want_source_t *source = find_source(store, node_id);
    return source != NULL && source->want_count > 0;
}

bool cake__lacks_listed(const cake_store_t *store, uint16_t node_id)
{
    const cake__want_source_t *source = find_source(store, node_id);
    return source != NULL && source->listed_count > 0;
}

bool cake__wants_fail(const cake_store_t *store, uint16_t node_id)
{
    const cake__want_source_t *source = find_source(store, node_id);
    return source != NULL && source->is_failing && store->wants->refusals == 0;
}

void cake__wants_free(cake__held_t *keyspace)
{
    while (keyspace->wants != NULL)
        free_want(keyspace->wants);
}

/* ---- pulls --------------------------------------------------------------------------------------------------------*/

bool cake__want_holds_others(const cake__held_t *keyspace, const cake__want_source_t *source)
{
    bool holds = false;
    for (const cake__want_t *want = keyspace->wants; want != NULL; want = want->next)
        holds |= want->source != source && want->state == CAKE__WANT_HELD;
    return holds;
}

uint64_t cake__want_patience_ms(const cake__held_t *keyspace, const cake__want_source_t *source)
{
    const cake__want_t *want = find_want(keyspace, source->node_id);
    bool has_others = keyspace->wants != NULL && (keyspace->wants != want || want->next != NULL);
    uint32_t failures = want == NULL ? 0 : want->failures;
    return has_others ? cake__min_u64((uint64_t)PATIENCE_MIN_MS << cake__min_u64(failures, 8), PATIENCE_MS)
                      : PATIENCE_MS;
}

/* What another source has is likely to have come with this pull. */
static void release_held(cake__held_t *keyspace)
{
    for (cake__want_t *want = keyspace->wants, *next; want != NULL; want = next) {
        next = want->next;
        if (is_fulfilled(want)) {
            end_fulfilled(want);
        } else if (want->state == CAKE__WANT_HELD) {
            take_out(want);
            set_state(want, CAKE__WANT_READY);
        }
    }
}

void cake__want_takes_place(cake_store_t *store, cake__want_source_t *source)
{
    store->wants->place_count++;
    source->place_count++;
    source->width = (uint32_t)cake__max_u64(source->width - source->width / 4, store->options.max_sessions);
}

uint32_t cake__want_pulled(cake__held_t *keyspace, cake__want_source_t *source, bool has_place, cake__pull_end_t end)
{
    cake_store_t *store = keyspace->store;
    store->wants->place_count -= has_place;
    source->place_count -= has_place;
    if (end == CAKE__PULL_BUSY)
        source->width = (uint32_t)cake__max_u64(source->width / 2, store->options.max_sessions);
    else if (end == CAKE__PULL_FINISHED && !has_place && source->width < store->options.max_sessions * WIDTH_FACTOR)
        source->width++;
    cake__want_t *want = find_want(keyspace, source->node_id);
    uint32_t failures = 0;
    if (want != NULL) {
        want->is_forced &= end != CAKE__PULL_FINISHED;
        want->is_urgent &= end != CAKE__PULL_FINISHED;
        want->is_deferred = end == CAKE__PULL_BUSY;
        want->failures = failures = end == CAKE__PULL_FAILED ? want->failures + 1 : 0;
        postpone(want, end == CAKE__PULL_BUSY ? BUSY_MS * CAKE_NS_PER_MS : backoff_ns(store, failures));
        if (end == CAKE__PULL_FINISHED && !is_fulfilled(want)) /* Later writes must not delay the acknowledgment. */
            acknowledge_declined(want);
    }
    source->is_failing = failures >= FAILURES_MAX;
    release_held(keyspace);
    source->pull_count--;
    leave_source(store, source);
    arm_timer(store, cake__now_ns(store->env)); /* a place is free */
    return failures;
}

void cake__want_stored(cake_store_t *store, bool is_refused)
{
    cake__wants_t *wants = store->wants;
    wants->refusals = is_refused ? wants->refusals + 1 : 0;
    wants->refused_until_ns = is_refused ? cake__now_ns(store->env) + backoff_ns(store, wants->refusals) : 0;
}

/* ---- who is next --------------------------------------------------------------------------------------------------*/

static void take_due(cake_store_t *store, uint64_t now_ns)
{
    cake__heap_node_t *node;
    while ((node = cake__heap_least(&store->wants->waiting)) != NULL) {
        cake__want_t *want = CAKE_CONTAINER_OF(node, cake__want_t, node);
        if (want->due_ns > now_ns)
            return;
        bool is_held = want->keyspace->pull != NULL;
        take_out(want);
        set_state(want, is_held ? CAKE__WANT_HELD : CAKE__WANT_READY);
        if (is_held)
            cake__pull_hasten(want->keyspace);
    }
}

/* Of the sources with something ready the one with the fewest places, if it may have another pull; NULL: none. */
static cake__want_source_t *next_source(const cake_store_t *store, uint64_t now_ns)
{
    const cake__wants_t *wants = store->wants;
    cake__want_source_t *found = NULL;
    uint32_t source_count = 0;
    CAKE_LIST_FOR_EACH(link, &store->wants->sources)
    {
        cake__want_source_t *source = CAKE_CONTAINER_OF(link, cake__want_source_t, link);
        source_count++;
        bool is_usable = !cake__list_is_empty(&source->ready) && source->pull_count < source->width;
        if (is_usable && (found == NULL || source->place_count < found->place_count))
            found = source;
    }
    if (found == NULL || (wants->refusals > 0 && (store->wants->pulls_running > 0 || now_ns < wants->refused_until_ns)))
        return NULL;
    uint32_t share = (uint32_t)cake__max_u64(store->options.max_sessions / source_count, 1);
    bool has_place = wants->place_count < store->options.max_sessions || found->place_count < share;
    return has_place ? found : NULL;
}

/* Whether another source has the same keyspace ready, and has failed less often. */
static bool has_better(const cake__want_t *want)
{
    const cake__want_t *other = want->keyspace->wants;
    while (other != NULL && (other->state != CAKE__WANT_READY || other->failures >= want->failures))
        other = other->next;
    return other != NULL;
}

static void start_next(cake_store_t *store, cake__want_source_t *source)
{
    cake__want_t *want = CAKE_CONTAINER_OF(source->ready.next, cake__want_t, link);
    cake__held_t *keyspace = want->keyspace;
    const cake__peer_t *peer = cake__peer_find(store, source->node_id);
    cake__list_remove(&source->link);
    cake__list_push_back(&store->wants->sources, &source->link);
    take_out(want);
    set_state(want, CAKE__WANT_HELD);
    if (keyspace->pull != NULL)
        return;
    if (is_fulfilled(want))
        end_fulfilled(want);
    else if (peer == NULL || !cake__peer_is_there(peer))
        give_up(want); /* when the peer comes back, its pulse leads to a new want */
    else if (keyspace->sweeps_ended < keyspace->sweeps_first || comes_from_others(want) || has_better(want))
        postpone(want, BUSY_MS * CAKE_NS_PER_MS);
    else if (cake__pull_start(keyspace, source) != 0)
        postpone(want, backoff_ns(keyspace->store, ++want->failures));
}

void cake__want_tick(void *arg)
{
    cake_store_t *store = arg;
    uint64_t now_ns = cake__now_ns(store->env);
    cake__want_source_t *source;
    if (store->state != CAKE__STORE_RUNNING)
        return;
    take_due(store, now_ns);
    while ((source = next_source(store, now_ns)) != NULL)
        start_next(store, source);
    const cake__heap_node_t *node = cake__heap_least(&store->wants->waiting);
    if (node != NULL)
        arm_timer(store, due_ns_of(node));
    if (store->wants->refused_until_ns > now_ns)
        arm_timer(store, store->wants->refused_until_ns);
}
