/* Purging: drops what every known replica has acknowledged.
 *
 *   tombstones (model, rule 4)  once they are old enough. One batch drops a bounded number, so that a purge delays no
 *                               write for long
 *   actors (rule 8)             where the context of a keyspace lists many more than there are replicas. Those of runs
 *                               that have ended are folded into a table that all replicas share, so that contexts do
 *                               not grow with every restart */
#include "store/documents/purge.h"

#include "storage/storage.h"
#include "store/documents/expiry.h"
#include "store/documents/gaps.h"
#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/settled.h"
#include "store/documents/stamps.h"
#include "store/documents/task.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/store.h"

#define CROWDED_PER_TICK 64u     /* keyspaces looked at */
#define CROWDED_AGAIN_MS 10000u  /* until the same one again: perhaps all is acknowledged then */
#define MORE_MS          0u      /* until the next part of a purge */
#define ON_LOOP_COUNT    100u    /* tombstones in such a part, if it is the loop that erases their rows, too */
#define BUSY_MS          1000u   /* until a keyspace is looked at again that a session or a watch holds up */
#define YOUNG_MAX_MS     10000u  /* the same if its tombstones are too young: the clock may be put right meanwhile */
#define IDLE_MIN_MS      10000u  /* the same if nothing could be dropped; eight times as long each time, up to */
#define IDLE_MAX_MS      600000u /* this */

typedef struct {
    cake__task_t task; /* first */
    cake__held_t *keyspace;
    size_t dropped, pinned;
    bool was_held;
} purge_t;

static const cake__context_t nothing_acked = {0};

/* Tombstones wait for it. So they do for one that was forgotten, until that is on disk: after a restart this node would
 * count it again, with documents whose delete nobody could tell it of. One that has been silent for too long is left
 * out: it knows that. */
bool cake__purges_wait_for(const cake__peer_t *peer)
{
    bool is_stored = peer->settling.stored % 2 == 1;
    return cake__peer_counts(peer) || (is_stored && !cake__peer_is_silent(peer));
}

/* What each replica has acknowledged of this keyspace. There is room for one more. */
static int gather_acked(cake__held_t *keyspace, const cake__context_t ***out, size_t *count)
{
    cake_store_t *store = keyspace->store;
    const cake__context_t **acked = cake__calloc(store->alloc, store->peers->count + 1, sizeof(void *));
    if (acked == NULL)
        return CAKE_ENOMEM;
    *count = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const cake__acked_t *row = cake__keyspace_acked(keyspace, peer->node_id, false);
        if (!keyspace->replica_set->awaits(keyspace, peer))
            continue;
        if (peer->equal_version != 0 && keyspace->changed_version <= peer->equal_version)
            acked[(*count)++] = cake__keyspace_context(keyspace);
        else
            acked[(*count)++] = row == NULL ? &nothing_acked : &row->context;
    }
    *out = acked;
    return 0;
}

/* A drop would end a session, or a watch would miss it. A copy of a shard that takes no writes is never told who has
 * seen its tombstones. */
static bool is_held(const cake__held_t *keyspace)
{
    if (!keyspace->replica_set->may_purge(keyspace))
        return true;
    return keyspace->pull != NULL || keyspace->serving_count > 0 || keyspace->store->hooks->holds_purges(keyspace);
}

/* When a document with a long key expires, the store reads the key from the row in order to notify watches. The row
 * must stay until that read finishes. Under steady load some read is always running, so a purge skips only the rows
 * that are being read. */
static bool is_pinned(void *arg, const cake_id_t *id)
{
    purge_t *purge = arg;
    const bool is_read = cake__expiry_is_reading_key(purge->keyspace, id);
    purge->pinned += is_read;
    return is_read;
}

static size_t part_count(const cake_store_t *store)
{
    return store->is_inline ? ON_LOOP_COUNT : CAKE__PURGE_COUNT;
}

static int stage_purge(cake__task_t *task, cake__set_change_t *change)
{
    purge_t *purge = CAKE_CONTAINER_OF(task, purge_t, task);
    cake__held_t *keyspace = purge->keyspace;
    const cake_store_options_t *options = &keyspace->store->options;
    const cake__context_t **acked;
    size_t count;
    purge->was_held = is_held(keyspace);
    if (purge->was_held)
        return 0;
    int err = gather_acked(keyspace, &acked, &count);
    if (err != 0)
        return err;
    if (keyspace->has_wipes)
        acked[count++] = keyspace->settled == NULL ? &nothing_acked : &keyspace->settled->all;
    const cake__purge_t policy = {.peers = acked,
                                  .peer_count = count,
                                  .min_age_ms = options->tombstone_min_age_ms,
                                  .hole_age_ms = options->hole_age_ms,
                                  .max_count = part_count(keyspace->store),
                                  .is_pinned = is_pinned,
                                  .arg = purge,
                                  .final_gaps = cake__gaps_final(keyspace)};
    err = cake__change_purge(change, &policy, &purge->dropped);
    cake__free(keyspace->store->alloc, acked);
    return err;
}

/* ---- when ---------------------------------------------------------------------------------------------------------*/

static uint64_t due_ns_of(const cake__heap_node_t *node)
{
    const void *purging = (const char *)node - offsetof(cake__purging_t, node);
    return ((const cake__purging_t *)purging)->due_ns;
}

static bool is_before(const cake__heap_node_t *a, const cake__heap_node_t *b)
{
    return due_ns_of(a) < due_ns_of(b);
}

static void look_after(cake__held_t *keyspace, uint64_t delay_ms)
{
    cake__purging_t *purging = &keyspace->purging;
    if (purging->is_waiting)
        cake__heap_remove(&keyspace->store->purges->due, &purging->node);
    purging->is_waiting = true;
    purging->due_ns = cake__now_ns(keyspace->store->env) + delay_ms * CAKE_NS_PER_MS;
    cake__heap_insert(&keyspace->store->purges->due, &purging->node);
}

void cake__purge_again(cake__held_t *keyspace)
{
    if (!cake__list_is_linked(&keyspace->tombstone_link))
        return;
    keyspace->purging.idle_looks = 0;
    keyspace->purging.is_due_again = keyspace->purging.is_running;
    if (!keyspace->purging.is_running)
        look_after(keyspace, 0);
}

static uint64_t idle_ms(const cake__held_t *keyspace)
{
    uint64_t delay_ms = (uint64_t)IDLE_MIN_MS << 3 * cake__min_u64(keyspace->purging.idle_looks - 1, 4);
    return cake__min_u64(delay_ms, cake__min_u64(IDLE_MAX_MS, keyspace->store->options.hole_age_ms));
}

/* The shards of a keyspace share one limit, and therefore one sum. */
static uint64_t *tombstone_sum_of(cake__held_t *keyspace)
{
    return &(keyspace->shard != NULL ? keyspace->first_shard : keyspace)->tombstone_sum;
}

bool cake__purges_are_full(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->purges->with_tombstones)
    {
        *tombstone_sum_of(CAKE_CONTAINER_OF(link, cake__held_t, tombstone_link)) = 0;
    }
    CAKE_LIST_FOR_EACH(link, &store->purges->with_tombstones)
    {
        cake__held_t *keyspace = CAKE_CONTAINER_OF(link, cake__held_t, tombstone_link);
        if ((*tombstone_sum_of(keyspace) += cake_orswot_tombstones(keyspace->set)) > store->options.max_tombstones)
            return true;
    }
    return cake__memory_has_tombstones(store->storage, CAKE__MANY_TOMBSTONES_PERCENT);
}

/* ---- tombstones ---------------------------------------------------------------------------------------------------*/

static void finish_purge(cake__task_t *task, int err)
{
    purge_t *purge = CAKE_CONTAINER_OF(task, purge_t, task);
    cake__held_t *keyspace = purge->keyspace;
    cake__purging_t *purging = &keyspace->purging;
    size_t dropped = err == 0 ? purge->dropped : 0;
    const bool is_busy =
        err != 0 || purge->was_held || (dropped == 0 && (purge->pinned > 0 || cake__gaps_need_poll(keyspace)));
    const bool has_more = dropped > 0 && dropped + purge->pinned >= part_count(keyspace->store);
    purging->is_running = false;
    purging->idle_looks = dropped > 0 || purging->is_due_again || is_busy ? 0 : purging->idle_looks + 1;
    keyspace->store->stats.tombstones_purged += dropped;
    cake__free(keyspace->store->alloc, purge);
    if (keyspace->store->state != CAKE__STORE_RUNNING || !cake__list_is_linked(&keyspace->tombstone_link))
        return;
    look_after(keyspace, is_busy ? BUSY_MS : purging->idle_looks == 0 ? 0 : idle_ms(keyspace));
    /* in another turn: with a storage in memory all would be done in this one */
    if (has_more)
        cake__timer_arm_ms(keyspace->store->env, &keyspace->store->purges->timer, MORE_MS);
}

static void start_purge(cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    purge_t *purge = cake__calloc(store->alloc, 1, sizeof *purge);
    if (purge == NULL) {
        look_after(keyspace, BUSY_MS);
        return;
    }
    purge->keyspace = keyspace;
    purge->task = (cake__task_t){.keyspace = keyspace, .stage = stage_purge, .finish = finish_purge};
    keyspace->purging.is_running = true;
    keyspace->purging.is_due_again = false;
    cake__lane_submit(keyspace->lane, &purge->task);
}

static void look_at(cake__held_t *keyspace, uint64_t wall_ms)
{
    uint64_t oldest_ms = cake_hlc_unix_ms(cake__orswot_oldest_tombstone(keyspace->set));
    uint64_t old_ms = oldest_ms + keyspace->store->options.tombstone_min_age_ms;
    if (!cake__list_is_linked(&keyspace->tombstone_link) || keyspace->purging.is_running)
        return;
    if (keyspace->has_wipes && cake__settled_look(keyspace))
        keyspace->purging.idle_looks = 0;
    if (old_ms <= wall_ms && !is_held(keyspace))
        cake__gaps_poll(keyspace);
    if (old_ms > wall_ms)
        look_after(keyspace, cake__min_u64(old_ms - wall_ms, YOUNG_MAX_MS));
    else if (is_held(keyspace))
        look_after(keyspace, BUSY_MS);
    else
        start_purge(keyspace);
}

/* store->documents->changed is ordered by changed_version. */
static void note_changes(cake_store_t *store)
{
    cake__purges_t *purges = store->purges;
    uint64_t replicas = 0;
    for (cake__list_t *at = store->documents->changed.prev; at != &store->documents->changed; at = at->prev) {
        cake__held_t *keyspace = CAKE_CONTAINER_OF(at, cake__held_t, changed_link);
        if (keyspace->changed_version <= purges->seen_version)
            break;
        cake__purge_again(keyspace);
    }
    purges->seen_version = store->documents->version;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        replicas += cake__purges_wait_for(peer) ? cake__mix64(peer->node_id) : 0;
    }
    if (replicas == purges->seen_replicas)
        return;
    purges->seen_replicas = replicas;
    CAKE_LIST_FOR_EACH(link, &store->purges->with_tombstones)
    cake__purge_again(CAKE_CONTAINER_OF(link, cake__held_t, tombstone_link));
}

static void look_at_due(cake_store_t *store)
{
    uint64_t now_ns = cake__now_ns(store->env), wall_ms = cake__stamps_wall_ms(store);
    cake__heap_node_t *node;
    while ((node = cake__heap_least(&store->purges->due)) != NULL) {
        cake__purging_t *purging = CAKE_CONTAINER_OF(node, cake__purging_t, node);
        if (purging->due_ns > now_ns)
            return;
        cake__heap_remove(&store->purges->due, node);
        purging->is_waiting = false;
        look_at(CAKE_CONTAINER_OF(purging, cake__held_t, purging), wall_ms);
    }
}

/* ---- actors -------------------------------------------------------------------------------------------------------*/

/* The actors that may still write: that of this run, that of the set if a batch has failed, and those of the peers. A
 * peer's may be missing here after a failed batch there; then it is just listed again. */
static int gather_living(const cake__held_t *keyspace, uint64_t **out, size_t *count)
{
    cake_store_t *store = keyspace->store;
    uint64_t *living = cake__malloc(store->alloc, (2 + store->peers->count) * sizeof *living);
    if (living == NULL)
        return CAKE_ENOMEM;
    living[0] = store->actor;
    living[1] = keyspace->actor;
    *count = 2;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    living[(*count)++] = CAKE_CONTAINER_OF(link, cake__peer_t, link)->actor;
    *out = living;
    return 0;
}

/* What retiring has to know of the replicas: first for a try on a copy, then for the change itself. */
typedef struct {
    const cake__context_t **acked;
    uint64_t *living;
    size_t acked_count, living_count;
} replicas_t;

static int gather_replicas(cake__held_t *keyspace, replicas_t *out)
{
    *out = (replicas_t){0};
    int err = gather_acked(keyspace, &out->acked, &out->acked_count);
    return err != 0 ? err : gather_living(keyspace, &out->living, &out->living_count);
}

static void free_replicas(const cake__held_t *keyspace, replicas_t *replicas)
{
    cake__free(keyspace->store->alloc, replicas->living);
    cake__free(keyspace->store->alloc, replicas->acked);
}

static int stage_retire(cake__task_t *task, cake__set_change_t *change)
{
    cake__held_t *keyspace = task->keyspace;
    replicas_t replicas;
    size_t folded;
    if (keyspace->pull != NULL || keyspace->serving_count > 0 || (keyspace->is_unlisted && is_held(keyspace)))
        return 0; /* the session has told the peer what was dropped here */
    int err = gather_replicas(keyspace, &replicas);
    if (err == 0)
        err = cake__change_retire(change, replicas.living, replicas.living_count, replicas.acked, replicas.acked_count,
                                  &folded);
    free_replicas(keyspace, &replicas);
    return err;
}

static void finish_retire(cake__task_t *task, int err)
{
    (void)err; /* it is tried again */
    cake__free(task->keyspace->store->alloc, task);
}

/* Tried on a copy, so that nothing is written where nothing retires. */
static bool may_retire(cake__held_t *keyspace)
{
    cake__summary_t copy;
    replicas_t replicas;
    size_t folded = 0;
    cake__summary_init(&copy, keyspace->store->alloc);
    int err = gather_replicas(keyspace, &replicas);
    if (err == 0)
        err = cake__summary_copy(&copy, cake__orswot_summary(keyspace->set));
    if (err == 0)
        (void)cake__summary_retire(&copy, replicas.living, replicas.living_count, replicas.acked, replicas.acked_count,
                                   &folded);
    free_replicas(keyspace, &replicas);
    cake__summary_free(&copy);
    return folded > 0;
}

static void start_retire(cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    cake__task_t *task = may_retire(keyspace) ? cake__calloc(store->alloc, 1, sizeof *task) : NULL;
    if (task == NULL)
        return;
    *task = (cake__task_t){.keyspace = keyspace, .stage = stage_retire, .finish = finish_retire};
    cake__lane_submit(keyspace->lane, task);
}

/* store->purges->crowded is ordered by when a keyspace may be looked at (again). */
static void look_at_crowded(cake_store_t *store)
{
    uint64_t now_ns = cake__now_ns(store->env);
    for (uint32_t i = 0; i < CROWDED_PER_TICK && !cake__list_is_empty(&store->purges->crowded); i++) {
        cake__held_t *keyspace = CAKE_CONTAINER_OF(store->purges->crowded.next, cake__held_t, crowded_link);
        if (keyspace->crowded_until_ns > now_ns)
            return;
        keyspace->crowded_until_ns = now_ns + CROWDED_AGAIN_MS * CAKE_NS_PER_MS;
        cake__list_remove(&keyspace->crowded_link);
        cake__list_push_back(&store->purges->crowded, &keyspace->crowded_link);
        if (keyspace->change == NULL)
            start_retire(keyspace);
    }
}

/* A node that is alone (join.c) does not know who else has to see a delete. If it dropped one, it could later not tell
 * whether it has deleted what others bring, and that would stay (rule 5). */
static void on_purge_timer(void *arg)
{
    cake_store_t *store = arg;
    cake__timer_arm_ms(store->env, &store->purges->timer, CAKE__PURGE_TICK_MS);
    if (!store->is_alone) {
        cake__settled_review_peers(store);
        look_at_crowded(store);
        note_changes(store);
        look_at_due(store);
    }
}

void cake__purge_start(cake_store_t *store)
{
    cake__heap_init(&store->purges->due, is_before);
    store->purges->timer = CAKE_TIMER_INIT(on_purge_timer, store);
    cake__timer_arm_ms(store->env, &store->purges->timer, CAKE__PURGE_TICK_MS);
}
