/* capacity.c finds out how much a node can store, and whether it has room for another shard. */
#include "node/domain.h"
#include "storage/space.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/frontend.h"
#include "store/sharding/survey.h"

#define MEASURE_MS     1000u
#define RESERVE_SHARE  20u /* A disk with less than this part free accepts no shards. */
#define RESERVE_BYTES  (UINT64_C(1) << 30)
#define DECLINE_MS     5000u
#define DOUBLINGS_MAX  7u
#define FAILED_BATCHES 2u

void cake__capacity_init(cake_store_t *store)
{
    store->sharding->capacity->machine = cake__machine_hash(store->options.machine_name);
    store->options.machine_name = NULL; /* The string belongs to the caller of cake_store_open. */
}

static void measure(void *arg)
{
    cake_store_t *store = arg;
    cake__space_t space;
    const bool is_known = cake__storage_space_of_all_lanes(store->storage, &space) == 0;
    store->sharding->capacity->found_total_bytes = is_known ? space.total_bytes : 0;
    store->sharding->capacity->found_room =
        (cake__node_room_t){is_known, space.held_bytes - cake__min_u64(space.held_bytes, space.reusable_bytes),
                            space.free_bytes + space.reusable_bytes, is_known};
}

static void on_measured(void *arg)
{
    cake_store_t *store = arg;
    cake__capacity_t *capacity = store->sharding->capacity;
    capacity->total_bytes = capacity->found_total_bytes;
    capacity->room = capacity->found_room;
    const uint64_t reserve = cake__min_u64(capacity->total_bytes / RESERVE_SHARE, RESERVE_BYTES);
    capacity->is_nearly_full = capacity->room.free_bytes < reserve;
    capacity->room.free_bytes -= cake__min_u64(capacity->room.free_bytes, reserve);
    capacity->due_ns = cake__deadline_ns(store->env, MEASURE_MS);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

/* Only a session resets the count of refusals, so that count means nothing after its pause has ended. */
static bool is_short_of_room(const cake_store_t *store)
{
    return store->sharding->capacity->is_nearly_full || cake__lanes_refuse(store) ||
           (store->wants->refusals >= FAILED_BATCHES && cake__now_ns(store->env) < store->wants->refused_until_ns);
}

/* The planner cancels the copies of a full node, which then erases them and has room again. Without a growing pause,
 * the node would fill its disk over and over. The function returns whether this node is copying any shard. */
static bool note_failed_copies(cake_store_t *store)
{
    if (cake__shards_are_steady(store))
        return false;
    bool is_copying = false;
    cake__store_sharding_t *sharding = store->sharding;
    cake__capacity_t *capacity = sharding->capacity;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        const cake__store_shard_t *shard = sharding->shards[number];
        if (!cake__shard_receives(shard) || cake__shard_is_voter(shard))
            continue;
        is_copying = true;
        if (shard->layout.phase == CAKE__SHARD_JOINT)
            capacity->failed_copies = 0;
        if (!is_short_of_room(store) || cake__now_ns(store->env) < capacity->full_until_ns)
            continue;
        const uint64_t pause_ms = (uint64_t)DECLINE_MS << cake__min_u64(capacity->failed_copies++, DOUBLINGS_MAX);
        char text[CAKE__SHARD_TEXT_MAX];
        capacity->full_until_ns = cake__deadline_ns(store->env, pause_ms);
        cake__log(store->log, CAKE_LOG_WARN, "%s",
                  cake__shard_say(shard, text,
                                  "this node's storage backend is full or failing, so the shard stays on its present "
                                  "replicas; free disk space or add a node; the next attempt is in %u s",
                                  (unsigned)(pause_ms / 1000)));
    }
    return is_copying;
}

/* A copy fills the disk quickly, and the planner must not promise the same room to a further shard. */
void cake__capacity_update(cake_store_t *store)
{
    cake__capacity_t *capacity = store->sharding->capacity;
    const bool is_urgent = note_failed_copies(store) && capacity->due_ns != CAKE_NEVER;
    if (!is_urgent && cake__now_ns(store->env) < capacity->due_ns)
        return;
    capacity->due_ns = CAKE_NEVER;
    capacity->work = (cake_work_t){.run = measure, .done = on_measured, .arg = store};
    store->lanes->reads_running++;
    cake__store_read(store, cake__slice_str(CAKE__SHARD_MARK), &capacity->work);
}

void cake__capacity_report(cake_store_t *store, cake__node_report_t *report)
{
    const cake__capacity_t *capacity = store->sharding->capacity;
    cake__capacity_update(store);
    const uint64_t limit = cake__memory_limit(store->storage), used = cake__memory_bytes(store->storage);
    const uint64_t measured = capacity->total_bytes != 0 ? capacity->total_bytes : limit;
    report->capacity_bytes = store->options.capacity_bytes != 0 ? store->options.capacity_bytes : measured;
    report->room = limit == 0 ? capacity->room : (cake__node_room_t){true, used, limit - cake__min_u64(limit, used)};
    report->machine = capacity->machine;
    report->is_full =
        capacity->is_nearly_full || cake__lanes_refuse(store) || cake__now_ns(store->env) < capacity->full_until_ns;
}
